/* Decides which events a filter of the event feed selects. */
#ifndef KL_EVENT_FILTER_H
#define KL_EVENT_FILTER_H

#include <stdbool.h>
#include <string.h>
#include <strings.h>

enum {
    KL_EVENT_FILTERS_MAX = 256,
    KL_EVENT_WAIT_MAX_MS = 50000, /* This leaves 10 s of the longest deadline for the reply. */
};

/* Returns true if the filter selects an event of this kind and name. An empty filter name selects
 * all objects. A certificate's events also cover the secret and the key of its name. Every filter
 * selects the vault's own events, except for changes of its access policies. */
static inline bool kl_event_selected(const char *filter_kind, const char *filter_name,
                                     const char *type, const char *kind, const char *name)
{
    if (strcmp(kind, "vault") == 0) {
        return strcmp(type, "Microsoft.KeyVault.VaultAccessPolicyChanged") != 0;
    }
    return (filter_name[0] == '\0' || strcasecmp(filter_name, name) == 0) &&
           (strcmp(kind, filter_kind) == 0 || strcmp(kind, "certificate") == 0);
}

#endif
