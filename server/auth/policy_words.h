/* Edits the lists of permission names in an access policy. */
#ifndef KL_AUTH_POLICY_WORDS_H
#define KL_AUTH_POLICY_WORDS_H

#include "common/arena.h"

/* Replaces *words with a list in the arena that lacks the permissions in the mask `gone`. If "all"
 * loses a permission, it is expanded into the remaining ones. `kind` is "keys", "secrets" or
 * "certificates". If memory runs out, the list is empty and the arena records the failure. */
void kl_policy_words_remove(struct kl_arena *arena, const char *kind, uint64_t gone, size_t *n,
                            char ***words);

#endif
