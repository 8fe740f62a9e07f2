/* Reads the trusted issuers and their client secrets; see trust.h. */
#include "server/identity/trust.h"

#include "server/auth/jwt.h"
#include "server/identity/cluster_key.h"

#include <stdio.h>

struct search {
    const char *iss;
    char name[KL_ISSUER_NAME_MAX + 1]; /* The name of the issuer that was found, or "". */
};

static bool visit_issuer(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__TrustedIssuer *issuer = value;
    struct search *s = arg;

    if (strcmp(issuer->issuer, s->iss) == 0) {
        (void)snprintf(s->name, sizeof s->name, "%s", record->name);
    }
    return s->name[0] == '\0';
}

enum kl_status kl_trust_find(const struct kl_view *view, struct kl_arena *arena, const char *iss,
                             struct kl_metadata_entry *out)
{
    struct search s = {.iss = iss};
    enum kl_status st = kl_item_scan(view, kl_metadata_id(), KL_ITEM_TRUST, "", visit_issuer, &s);

    *out = (struct kl_metadata_entry){NULL, NULL};
    st = st == KL_OK && s.name[0] != '\0' ? kl_metadata_get(view, arena, KL_ITEM_TRUST, s.name, out)
                                          : st;
    return st == KL_OK && out->record == NULL ? KL_NOT_FOUND : st;
}

const char *kl_verification_of(const char *claim)
{
    return strcmp(claim, "email") == 0          ? "email_verified"
           : strcmp(claim, "phone_number") == 0 ? "phone_number_verified"
                                                : NULL;
}

bool kl_trust_vouches(const Kluis__Item__TrustedIssuer *issuer, const struct kl_jwt *jwt,
                      const char *claim)
{
    const char *verified = kl_verification_of(claim);

    return verified == NULL || kl_jwt_flag(jwt, verified, issuer->controls_addresses);
}

enum kl_status kl_trust_secret(const struct kl_view *view, struct kl_arena *arena,
                               struct kl_keyring *ring, const Kluis__Item__TrustedIssuer *issuer,
                               struct kl_buf *out)
{
    struct kl_metadata_entry e;
    enum kl_status st;

    if (issuer->secret_key[0] == '\0') {
        return KL_OK;
    }
    st = kl_metadata_get(view, arena, KL_ITEM_KEY, issuer->secret_key, &e);
    st = st == KL_OK && e.record == NULL ? KL_CORRUPT : st;
    return st == KL_OK ? kl_cluster_key_open(ring, e.value, out) : st;
}
