/*
 * Suggests a replacement for a mistyped word. It uses the edit distance. It also has a table of
 * synonyms, because "get" is spelled more like "set" but means "show".
 */
#include "client/cli/util/base.h"

#include "common/distance.h"

#include <string.h>

void kl_cli_nearest_init(struct kl_cli_nearest *n, const char *wrong)
{
    *n = (struct kl_cli_nearest){.wrong = wrong, .best = NULL, .distance = KL_DISTANCE_MAX};
}

void kl_cli_nearest_add(struct kl_cli_nearest *n, const char *word)
{
    size_t typed = strlen(n->wrong);
    unsigned far = kl_edit_distance(n->wrong, word);

    /* A prefix of three or more characters counts as a single typing error. */
    if (typed >= 3 && strncmp(n->wrong, word, typed) == 0 && far > 1) {
        far = 1;
    }
    if (far < n->distance) {
        n->distance = far;
        n->best = word;
    }
}

const char *kl_cli_nearest(const struct kl_cli_nearest *n)
{
    size_t allowed = strlen(n->wrong) / 3;

    allowed = allowed < 1 ? 1 : allowed > 3 ? 3 : allowed;
    return n->distance <= allowed ? n->best : NULL;
}

const char *kl_cli_other_word(const char *word, size_t nth)
{
    static const char *const words[][2] = {
        {"get", "show"},
        {"read", "show"},
        {"view", "show"},
        {"cat", "show"},
        {"ls", "list"},
        {"rm", "delete"},
        {"remove", "delete"},
        {"create", "set"},
        {"add", "set"},
        {"add", "create"},
        {"new", "set"},
        {"new", "create"},
        {"put", "set"},
        {"write", "set"},
        {"import", "set"},
        {"run", "exec"},
        {"cp", "copy"},
        {"set", "update"},
        {"undelete", "recover"},
        {"update", "set-attributes"},
        {"versions", "list-versions"},
        {"history", "list-versions"},
        {"show", "status"},
        {"keyvault", "vault"},
        {"vaults", "vault"},
        {"secrets", "secret"},
        {"--vault-name", "--name"},
        {"--json", "--output"},
    };

    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        if (strcmp(words[i][0], word) == 0 && nth-- == 0) {
            return words[i][1];
        }
    }
    return NULL;
}
