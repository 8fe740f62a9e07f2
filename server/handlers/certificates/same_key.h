/*
 * Revokes the other versions in a vault that have a compromised key. They may belong to any
 * certificate, may be deleted, and may come from any authority of the vault. One command changes
 * the lists of one authority, after which the call is planned again.
 */
#ifndef KL_HANDLERS_CERTIFICATES_SAME_KEY_H
#define KL_HANDLERS_CERTIFICATES_SAME_KEY_H

#include "server/handlers/items.h"

enum { KL_SAME_KEY_DETAILS_SIZE = 768 };

struct kl_same_key {
    const Kluis__Store__VaultRecord *vault;
    const uint8_t *serial;            /* The serial number that the caller has revoked. */
    const Kluis__Store__KeyPart *key; /* Its key, or NULL to find that by the serial number. */
    bool follows;                     /* A command with the call's request id has been applied. */

    /* The results are complete if no command was planned. They count the other unexpired versions
     * with that key. */
    uint32_t revoked, valid;
    char details[KL_SAME_KEY_DETAILS_SIZE]; /* The first valid versions, each with its cause. */
};

/* Plans the next command, or leaves *plan unchanged if nothing more can be revoked. Takes memory
 * from the call's arena, which the caller may rewind. */
KL_MUST_USE enum kl_status kl_same_key_revoke(struct kl_call *call, struct kl_same_key *same,
                                              struct kl_plan *plan);

#endif
