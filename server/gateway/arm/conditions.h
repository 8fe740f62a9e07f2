/* Reads the headers If-Match and If-None-Match of a request that changes a vault. */
#ifndef KL_GATEWAY_ARM_CONDITIONS_H
#define KL_GATEWAY_ARM_CONDITIONS_H

#include "server/gateway/arm/arm.h"

struct kl_arm_condition {
    char *etag;   /* The ETag that the vault must have, without quotes; "" = any. */
    bool exists;  /* If-Match was given. */
    bool missing; /* If-None-Match: * was given. */
};

/*
 * Reads the request's condition on `now`, the vault as it was just read, or NULL if there is none.
 * Returns false after answering a condition that is invalid, or that cannot hold for any ETag.
 *
 * The caller must pass out->etag on with its write. Only the state machine compares it, which also
 * lets a repeated request get its first answer. The caller also enforces out->missing for a vault
 * that it creates; set `creates` if it can.
 */
bool kl_arm_condition_read(struct kl_exchange *x, const Kluis__V1__Vault *now, bool creates,
                           struct kl_arm_condition *out);

/* Answers 412 with the reason, which is a sentence. */
void kl_arm_condition_failed(struct kl_exchange *x, const char *why);

/* Returns the vault's ETag header line, or "" if it has no ETag. */
const char *kl_arm_etag_header(struct kl_exchange *x, const Kluis__V1__Vault *vault);

#endif
