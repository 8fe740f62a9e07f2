/*
 * Recognises the entries of notActions and notDataActions that are mistakes, such as "secrets/purge"
 * for Microsoft.KeyVault/vaults/secrets/purge/action. Read as Azure reads them, they exclude nothing.
 *
 * A new role with such an entry is refused. Earlier releases stored them, so in a stored role a
 * mistaken entry excludes the actions that it evidently means, whichever list it is in.
 */
#ifndef KL_EXCLUSIONS_H
#define KL_EXCLUSIONS_H

#include <stdbool.h>

/* Returns true if an entry of notActions (or, with `data`, of notDataActions) matches no action of
 * its list, and cannot be meant for another Azure provider or for an action that kluis lacks. */
bool kl_exclusion_is_void(const char *entry, bool data);

/* Returns true if the entry is void, and evidently means the action. */
bool kl_void_exclusion_means(const char *entry, bool data, const char *action);

#endif
