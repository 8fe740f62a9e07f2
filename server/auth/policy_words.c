/* Edits the lists of permission names in an access policy (policy_words.h). */
#include "server/auth/policy_words.h"

#include "server/auth/roles.h"

#include <string.h>

void kl_policy_words_remove(struct kl_arena *arena, const char *kind, uint64_t gone, size_t *n,
                            char ***words)
{
    char **kept = kl_arena_array(arena, *n + 64, sizeof *kept);
    uint64_t expanded = 0;
    size_t kept_n = 0;

    for (size_t i = 0; kept != NULL && i < *n; i++) {
        const uint64_t permission_mask = kl_policy_word_permissions(kind, (*words)[i]);
        const uint64_t left = permission_mask & ~gone & ~expanded;

        if ((permission_mask & gone) == 0) {
            kept[kept_n++] = (*words)[i];
            continue;
        }
        for (unsigned permission = 1; permission < 64; permission++) {
            if ((left >> permission & 1) != 0) {
                kept[kept_n++] = kl_arena_text(
                    arena, kl_permission_name((enum kl_permission)permission) + strlen(kind) + 1);
            }
        }
        expanded |= left;
    }
    *words = kept;
    *n = kept_n;
}
