/*
 * Keeps the parsed certificates of the system's CA bundle, because parsing them costs many times
 * as much as a request. The functions are thread-safe.
 */
#ifndef KL_FETCH_SYSTEM_CAS_H
#define KL_FETCH_SYSTEM_CAS_H

#include <openssl/types.h>
#include <stdbool.h>

/* Parses the bundle unless it is unchanged. Returns false, and keeps no CA, if it is unusable. */
bool kl_system_cas_refresh(const char *path);
/* Adds the kept CAs to the store of one connection. Returns false if memory runs out. */
bool kl_system_cas_add(X509_STORE *store);

#endif
