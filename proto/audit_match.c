/* Decides whether an audit record concerns what a filter names. */
#include "proto/audit_search.h"

#include "common/os/datetime.h"

#include <string.h>
#include <strings.h>

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

/* ---- the parts of a record ---- */

uint64_t kl_audit_time_ms(const char *text)
{
    uint64_t ms;

    return kl_datetime_parse_ms(text, &ms) ? ms : 0;
}

/* A value cannot imitate a key, because its quotes are escaped. */
char *kl_audit_detail_of(const Kluis__V1__AuditRecord *r, const char *key,
                         char out[KL_AUDIT_DETAIL_SIZE])
{
    static const char colon[] = "\":\"";
    const size_t len = strlen(key);
    const char *at = strstr(r->details, key);
    bool escaped = false;
    size_t n = 0;

    while (at != NULL &&
           (at == r->details || at[-1] != '"' || strncmp(at + len, colon, strlen(colon)) != 0)) {
        at = strstr(at + 1, key);
    }
    at = at == NULL ? "" : at + len + strlen(colon);
    for (; at[n] != '\0' && (escaped || at[n] != '"') && n < KL_AUDIT_DETAIL_SIZE - 1; n++) {
        escaped = !escaped && at[n] == '\\';
        out[n] = at[n];
    }
    out[n] = '\0';
    return out;
}

const char *kl_audit_scope_in_vault(const char *scope)
{
    static const char before[] = "/providers/Microsoft.KeyVault/vaults/";

    for (const char *at = strchr(scope, '/'); at != NULL; at = strchr(at + 1, '/')) {
        if (strncasecmp(at, before, strlen(before)) == 0) {
            return at + strlen(before);
        }
    }
    return "";
}

/* Removes the first word from a list with commas and returns it, or NULL at the end. */
static char *take_word(char **list)
{
    char *word = *list;
    const size_t n = strcspn(word, ",");

    if (word[0] == '\0') {
        return NULL;
    }
    *list += n + (word[n] == ',');
    word[n] = '\0';
    return word;
}

static bool is_summary(const Kluis__V1__AuditRecord *r)
{
    return strstr(r->details, "{\"repeated\":\"") == r->details;
}

bool kl_audit_is_mixed(const Kluis__V1__AuditRecord *r)
{
    return is_summary(r) && strstr(r->details, "\"operations\":\"") != NULL;
}

bool kl_audit_period(const Kluis__V1__AuditRecord *r, uint64_t *from_ms, uint64_t *until_ms)
{
    const bool summary = is_summary(r);
    char text[KL_AUDIT_DETAIL_SIZE];

    *from_ms = kl_audit_time_ms(summary ? kl_audit_detail_of(r, "since", text) : r->time);
    *until_ms = summary ? kl_audit_time_ms(kl_audit_detail_of(r, "until", text)) : *from_ms;
    return summary;
}

/* ---- operations ---- */

/* Each row says that a search for `name` also finds `variant`, if that has the detail. A value of
 * NULL stands for any value. */
static const struct variant {
    const char *name, *variant, *key, *value;
} variants[] = {
/* clang-format off */
#define VARIANTS_OF(prefix, kind)                                \
    {prefix "Delete", prefix "DeleteVersion", NULL, NULL},       \
    {prefix "Recover", prefix "RecoverVersion", NULL, NULL},     \
    {prefix "Purge", prefix "PurgeVersion", NULL, NULL},         \
    {prefix "Purge", prefix "PurgeWithBackups", NULL, NULL},     \
    {prefix "Delete", "VaultDelete", NULL, NULL},                \
    {prefix "Recover", "VaultRecover", NULL, NULL},              \
    {prefix "Purge", "VaultPurge", NULL, NULL},                  \
    {prefix "Backup", "BackupsBegin", NULL, NULL},               \
    {prefix "Restore", "BackupsRestore", NULL, NULL},            \
    {prefix "Restore", "BackupsRestoreObject", "kind", kind}
    /* clang-format on */
    VARIANTS_OF("Secret", "secret"),
    VARIANTS_OF("Key", "key"),
    VARIANTS_OF("Certificate", "certificate"),
    {"KeyRotate", "InternalAct", "effect", "KeyRotate"},
    {"CertificateCreate", "InternalAct", "effect", "CertificateCreate"},
    {"BackupsRestore", "BackupsRestoreObject", NULL, NULL},
    {"VaultAccessPolicyDelete", "VaultAccessPolicySet", "removed", "true"},
    {"VaultAccessPolicyDelete", "VaultPatch", "removed", "true"},
    {"VaultAccessPolicySet", "VaultPatch", "assignee_id", NULL},
    {"ClusterBackupBegin", "ClusterArchiveBegin", NULL, NULL},
    {"IdentityToken", "IdentityUserToken", NULL, NULL},
    {"IdentityToken", "IdentityAuthorize", NULL, NULL},
    {"IdentityToken", "IdentitySignOnEnd", NULL, NULL},
    {"PrincipalRemoveCredential", "PrincipalRevokeCredential", NULL, NULL},
    {"PrincipalUpdate", "PrincipalChangePassword", NULL, NULL},
    {"PrincipalCreate", "IdentityFirstAdministrator", NULL, NULL},
    {"PrincipalCreate", "IdentitySignOnEnd", "created", "true"},
};

static bool names_operation(const struct kl_audit_query *q, const char *operation)
{
    for (size_t i = 0; i < q->filter.n_operations; i++) {
        if (strcasecmp(q->filter.operations[i], operation) == 0) {
            return true;
        }
    }
    return q->filter.n_operations == 0;
}

static bool has_detail(const Kluis__V1__AuditRecord *r, const struct variant *v)
{
    char text[KL_AUDIT_DETAIL_SIZE];

    (void)kl_audit_detail_of(r, v->key, text);
    return v->value == NULL ? text[0] != '\0' : strcasecmp(text, v->value) == 0;
}

/* Without a record, every condition on its details counts as met. */
static bool selects_operation(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r,
                              const char *operation)
{
    bool selected = names_operation(q, operation);

    for (const struct variant *v = variants; !selected && v < variants + COUNT(variants); v++) {
        selected = strcmp(v->variant, operation) == 0 && names_operation(q, v->name) &&
                   (r == NULL || v->key == NULL || has_detail(r, v));
    }
    return selected;
}

bool kl_audit_selects_operation(const struct kl_audit_query *q, const char *operation)
{
    return selects_operation(q, NULL, operation);
}

bool kl_audit_selects_only_long_term(const struct kl_audit_query *q)
{
    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        if (!kl_method_has(m, KL_METHOD_LONG_TERM) &&
            kl_audit_selects_operation(q, m->audit_name)) {
            return false;
        }
    }
    return strcasecmp(q->filter.result, "OK") == 0;
}

/* A redirected call appears only on request, because the leader has its own record of it. */
bool kl_audit_selects_status(const struct kl_audit_query *q, const char *status)
{
    const char *result = q->filter.result;

    return strcasecmp(result, status) == 0 ||
           (strcmp(status, "NOT_LEADER") != 0 &&
            (result[0] == '\0' ||
             (strcasecmp(result, "Failed") == 0 && strcmp(status, "OK") != 0)));
}

/* ---- objects ---- */

/* Returns true if an operation on the kind of object that `text` starts with concerns the query's
 * kind. A certificate has a secret and a key with its name: a use of those is a use of the
 * certificate, and a change of the certificate changes them. */
static bool selects_collection(const struct kl_audit_query *q, const char *text, bool changes)
{
    const size_t n = strcspn(text, "/");

    if (q->collection == NULL || strncasecmp(q->collection, text, n) == 0) {
        return true;
    }
    return changes ? strncasecmp("certificates", text, n) == 0
                   : strcmp(q->collection, "certificates") == 0;
}

/* Returns true if the operation's subject is of the kind of object that the query names. */
static bool selects_kind(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r,
                         const char *operation)
{
    char text[KL_AUDIT_DETAIL_SIZE];

    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        const char *kind = kl_services[m->service].collection;

        if (strcmp(m->audit_name, operation) != 0) {
            continue;
        }
        /* The restore of one object from a vault's backup has the kind in its details, and a
         * lifetime action has its number. */
        if (m->service == KL_SERVICE_Backups) {
            kind = kl_audit_detail_of(r, "kind", text);
        } else if (m == KL_RPC(Internal, Act)) {
            kind = strcmp(kl_audit_detail_of(r, "kind", text), "2") == 0 ? "keys" : "certificates";
        } else if (kind == NULL || kind[0] == '\0' || m->service == KL_SERVICE_Issuers) {
            return kind != NULL && q->collection == NULL;
        }
        return selects_collection(q, kind,
                                  m->effect != KL_EFFECT_READS || m->rate == KL_RATE_BACKUP);
    }
    return true; /* The operation belongs to a later release. */
}

/* Returns true if a text such as "secrets/db" names the query's object. */
static bool selects_path(const struct kl_audit_query *q, const char *path)
{
    const char *slash = strchr(path, '/');

    return slash != NULL && strcasecmp(slash + 1, q->name) == 0 &&
           selects_collection(q, path, false);
}

static bool has_object_in_details(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    char text[KL_AUDIT_DETAIL_SIZE];
    const char *below_vault =
        strchr(kl_audit_scope_in_vault(kl_audit_detail_of(r, "scope", text)), '/');

    return (below_vault != NULL && selects_path(q, below_vault + 1)) ||
           selects_path(q, kl_audit_detail_of(r, "object", text)) ||
           strcasecmp(kl_audit_detail_of(r, "ca", text), q->name) == 0 ||
           strcasecmp(kl_audit_detail_of(r, "certificate", text), q->name) == 0;
}

/* ---- principals ---- */

static bool is_principal(const struct kl_audit_query *q, const char *text)
{
    for (size_t i = 0; i < q->ids_n; i++) {
        if (strcasecmp(q->ids[i], text) == 0) {
            return true;
        }
    }
    return strcasecmp(q->filter.principal, text) == 0;
}

/* Returns true if the principal made the call, or if the call was about the principal. */
static bool selects_principal(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    /* The last three name a principal only in the calls that manage principals and their groups. */
    static const char *const keys[] = {"target",      "target_id", "target_app_id", "assignee",
                                       "assignee_id", "member",    "member_id",     "group_id",
                                       "unverified",  "id",        "name",          "group"};
    const size_t n = COUNT(keys) - (strstr(r->operation, "Principal") == r->operation ? 0 : 3);
    char text[KL_AUDIT_DETAIL_SIZE];
    bool selected = q->filter.principal[0] == '\0' || is_principal(q, r->principal) ||
                    is_principal(q, r->principal_id) || is_principal(q, r->app_id);

    /* A total of unauthenticated calls has no names, so it may count anyone's failed logins. */
    if (r->principal[0] == '\0' && is_summary(r) && q->filter.n_operations != 0) {
        return selected || kl_audit_selects_operation(q, KL_RPC(Identity, UserToken)->audit_name) ||
               kl_audit_selects_operation(q, KL_RPC(Identity, Authorize)->audit_name);
    }
    for (size_t i = 0; !selected && i < n; i++) {
        selected = is_principal(q, kl_audit_detail_of(r, keys[i], text));
    }
    return selected || (q->user_name != NULL &&
                        strcasecmp(q->user_name, kl_audit_detail_of(r, "unverified", text)) == 0);
}

/* ---- whole records ---- */

/* Decides for the calls of one operation in a summary, which has none of their details. */
static bool selects_call(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r,
                         const char *operation)
{
    return kl_audit_selects_operation(q, operation) &&
           (q->name[0] == '\0' || selects_kind(q, r, operation));
}

/* A mixed summary shows one of its statuses, but never combines successes with failures. */
static bool selects_mixed(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    const char *result = q->filter.result;
    char text[KL_AUDIT_DETAIL_SIZE];
    char *list = kl_audit_detail_of(r, "operations", text);

    if (result[0] != '\0' && (strcasecmp(result, "OK") == 0) != (strcmp(r->status, "OK") == 0)) {
        return false;
    }
    for (const char *word = take_word(&list); word != NULL; word = take_word(&list)) {
        if (strcmp(word, "...") == 0 || selects_call(q, r, word)) {
            return true;
        }
    }
    return false;
}

static bool selects_text(const char *wanted, const char *text)
{
    return wanted[0] == '\0' || strcasecmp(wanted, text) == 0;
}

static enum kl_audit_match match_subjects(const struct kl_audit_query *q,
                                          const Kluis__V1__AuditRecord *r)
{
    char text[KL_AUDIT_DETAIL_SIZE];
    char *list = kl_audit_detail_of(r, "subjects", text);
    const bool cut = strstr(list, "...") != NULL;

    for (char *vault = take_word(&list); vault != NULL; vault = take_word(&list)) {
        char *name = vault + strcspn(vault, "/");

        if (*name == '/') {
            *name++ = '\0';
        }
        if (selects_text(q->vault, vault) && selects_text(q->name, name)) {
            return KL_AUDIT_MATCH;
        }
    }
    return cut ? KL_AUDIT_MAY_MATCH : KL_AUDIT_NO_MATCH;
}

static bool selects_single(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    return selects_operation(q, r, r->operation) &&
           (kl_audit_selects_status(q, r->status) ||
            (kl_audit_selects_status(q, "OK") &&
             strstr(r->details, KL_AUDIT_UNKNOWN_OUTCOME) != NULL)) &&
           (q->name[0] == '\0' ||
            (strcasecmp(q->name, r->object) == 0 && selects_kind(q, r, r->operation)) ||
            has_object_in_details(q, r));
}

static bool selects_summary(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    return kl_audit_is_mixed(r)
               ? selects_mixed(q, r)
               : selects_call(q, r, r->operation) && kl_audit_selects_status(q, r->status);
}

enum kl_audit_match kl_audit_match(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    const Kluis__V1__AuditFilter *f = &q->filter;
    uint64_t from_ms, until_ms;
    const bool summary = kl_audit_period(r, &from_ms, &until_ms);
    const bool in_period = until_ms >= f->since_ms && (f->until_ms == 0 || from_ms <= f->until_ms);

    if (!in_period || !selects_principal(q, r) ||
        !(summary ? selects_summary(q, r) : selects_single(q, r))) {
        return KL_AUDIT_NO_MATCH;
    }
    return summary && (q->vault[0] != '\0' || q->name[0] != '\0') ? match_subjects(q, r)
                                                                  : KL_AUDIT_MATCH;
}
