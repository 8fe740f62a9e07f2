/* Declares the CAs that a client trusts, which follow the content of its CA file. */
#ifndef KL_LIB_ACCESS_TRUST_H
#define KL_LIB_ACCESS_TRUST_H

#include "client/lib/client.h"

/* One state of the CA file. It never changes; client->trust is replaced under the client's lock. */
struct kl_trust {
    atomic_uint refs;
    struct kl_tls *tls;
    /* The trusted certificates: `kept` bytes of earlier content, followed by the file's content. */
    struct kl_buf pem;
    size_t kept;
    uint64_t read_us;
    unsigned withdrawals; /* Increases whenever a CA may have stopped being trusted. */
    char path[];          /* "" if the file cannot be read again */
};

/* Loads the CA file into client->trust. Fails as kl_tls_new() does. */
KL_MUST_USE enum kl_status kl_trust_open(struct kluis_client *client, const char *path, char *err,
                                         size_t err_len);
/* Reads the CA file again, and returns a reference to the client's CAs. An unusable file leaves
 * them unchanged. The caller must not hold the lock. */
struct kl_trust *kl_trust_current(struct kluis_client *client);
void kl_trust_release(struct kl_trust *trust); /* NULL is allowed. */
/* Reads the CA file again if that is due, and returns true if it has done so. The caller holds the
 * lock, which is released meanwhile. */
bool kl_trust_check(struct kluis_client *client);

#endif
