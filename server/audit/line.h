/*
 * Formats the lines of the audit log (audit.h) in both formats. It does no I/O.
 *
 * KL_AUDIT_KLUIS, keys always in this order:
 *
 *   {"time":"2026-01-02T03:04:05.678Z","principal":"ops","remote":"127.0.0.1:5000",
 *    "method":"/kluis.v1.Secrets/Get","subject":"vault/name","status":"OK","duration_us":412,
 *    "request_id":"..."}
 *
 * These members follow when they apply: "caller_gone":true if the caller had received TIMEOUT or
 * had left before the outcome was known; "principal_id", "app_id" and "vault_id"; and "details", an
 * object whose values are strings.
 *
 * After records were lost, this line precedes the next one that can be written:
 *
 *   {"time":"...","lost":17}
 *
 * It also has "since" if the loss may have begun before the previous line.
 *
 * For an address without a valid token, one refused call is written per KL_AUDIT_REFUSED_MS. Later
 * ones are summarized in one line, with the method and the status of the last:
 *
 *   {"time":"...","principal":"","remote":"192.0.2.7","method":"/kluis.v1.Secrets/Get","subject":"",
 *    "status":"UNAUTHENTICATED","refused":1234,"since":"..."}
 *
 * KL_AUDIT_AZURE: the members of Azure Key Vault's AuditEvent, on one line:
 *
 *   {"time":"2026-01-02T03:04:05.678Z","resourceId":"/PROVIDERS/MICROSOFT.KEYVAULT/VAULTS/TEAM",
 *    "operationName":"SecretGet","operationVersion":"kluis.v1","category":"AuditEvent","resultType":"Success",
 *    "resultSignature":"OK","resultDescription":"","durationMs":"0","callerIpAddress":"127.0.0.1",
 *    "correlationId":"00112233-4455-6677-8899-aabbccddeeff",
 *    "identity":{"claim":{"http://schemas.microsoft.com/identity/claims/objectidentifier":"...","appid":"...",
 *      "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn":"ops"}},
 *    "properties":{"id":"kluis://team/secrets/db","clientInfo":"","requestUri":"/kluis.v1.Secrets/Get",
 *      "httpStatusCode":200,"status":"OK","durationUs":412,"requestId":"...","group":1,"index":204}}
 *
 * The format differs from Azure's in these ways:
 *   - resourceId has no subscription or resource group, and id is a kluis URI without a version.
 *   - Operations that Azure lacks are named in its style, such as ClusterDrain.
 *   - The members after httpStatusCode exist only in kluis. They include "group" and "index" if
 *     known, "callerGone":true, "vaultId" and "details".
 *   - Separate lines have "lost" (operationName AuditRecordsLost), or "refused" with "since".
 *   - The file sink adds the number and hash of the record (common/formats/chain.h).
 */
#ifndef KL_AUDIT_LINE_H
#define KL_AUDIT_LINE_H

#include "server/audit/refused.h"

/* A buffer that fits any line. Each function below writes one line into it, ending with a brace and
 * a newline, and returns its length. */
typedef char kl_audit_line[KL_AUDIT_LINE_MAX];

size_t kl_line_record(enum kl_audit_format format, const struct kl_audit_record *record,
                      kl_audit_line out);
size_t kl_line_refused(enum kl_audit_format format, const struct kl_refused *refused,
                       kl_audit_line out);
size_t kl_line_lost(enum kl_audit_format format, uint64_t time_ms, uint64_t lost, uint64_t since_ms,
                    kl_audit_line out);

/* Copies the first of several whole lines, and returns its length, or 0 if there is none. */
size_t kl_line_first(struct kl_bytes lines, kl_audit_line out);

/* Formats a time as it appears in audit lines. */
void kl_line_time(uint64_t time_ms, char out[KL_AUDIT_TIME_LEN + 1]);

/* kl_audit_operation() writes a method's Azure-style operation name to a buffer of this size. It
 * returns the collection that the method concerns, such as "secrets"; "" for a vault itself; or
 * NULL for anything outside a vault. */
enum { KL_OPERATION_MAX = 64 };
const char *kl_audit_operation(const char *method, char name[KL_OPERATION_MAX]);

#endif
