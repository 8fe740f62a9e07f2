/*
 * Serves the files of client/portal at https://management.DOMAIN/portal/. The portal's scripts are
 * ordinary API clients. Their origin is the only one from which browsers may call the gateway's
 * other hosts (CORS).
 */
#ifndef KL_PORTAL_H
#define KL_PORTAL_H

#include <stdbool.h>

struct kl_exchange;

struct kl_portal_file {
    const char *name; /* The file name; NULL marks the end of the list. */
    const char *type;
    const unsigned char *text; /* The file's content, NUL-terminated. */
};
/* The list of files, generated at build time by embed.cmake. */
extern const struct kl_portal_file kl_portal_files[];

/* Returns the portal's origin, which is the management host under the domain and never an alias. */
const char *kl_portal_origin(struct kl_exchange *x);
/* Returns true if the request's Origin header is the portal's origin. */
bool kl_portal_is_origin(struct kl_exchange *x);
/* Answers a CORS preflight (OPTIONS) request with the methods and headers that the portal may
 * use. */
void kl_portal_preflight(struct kl_exchange *x);

#endif
