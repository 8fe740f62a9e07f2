/*
 * Chooses the variables of `kluis exec`, so that a rotation takes no variable away from a program.
 *
 * The spelling of a variable is a tag of one version, and most tools write a new version without
 * it. A version without the tag therefore sets both its default variable and the one of the newest
 * version that has the tag. A caller that may not list versions takes that spelling from an
 * inherited variable instead. With --watch, a secret keeps the variables of its first read.
 */
#include "client/cli/bulk/bulk.h"
#include "client/cli/bulk/items.h"
#include "client/cli/objects/objects.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <strings.h>
#include <unistd.h>

enum { VERSIONS_MAX = 1000, THREADS_MAX = 16, KEYS_MAX = 3 };

/* ---------------------------------------------------------------- earlier versions */

struct question {
    const struct kl_cli_item *item;
    char tag[KL_OBJECT_NAME_MAX + 1]; /* the answer; "" if no version has the tag */
};

struct search {
    struct kluis_client *client;
    struct question *questions;
    size_t n;
    atomic_size_t next;
    atomic_int failure; /* a kluis_status; no question is asked after a failure */
};

/* Answers the next question. Returns false if there is none left. */
static bool answer_next(struct search *s)
{
    const size_t nth = atomic_fetch_add(&s->next, 1);
    struct kluis_secret_list *versions = NULL;
    const char *tag = NULL;
    struct question *q;
    enum kluis_status st;

    if (nth >= s->n || atomic_load(&s->failure) != KLUIS_OK) {
        return false;
    }
    q = &s->questions[nth];
    st = kluis_secret_list_newest(s->client, q->item->vault, q->item->name, VERSIONS_MAX, 0,
                                  &versions);
    for (size_t i = 0; st == KLUIS_OK && i < versions->n && tag == NULL; i++) {
        tag = kl_cli_tag_of(versions->items[i], KL_CLI_KEY_TAG);
    }
    if (tag != NULL && kl_cli_is_key(tag)) {
        (void)snprintf(q->tag, sizeof q->tag, "%s", tag);
    } else if (st != KLUIS_OK && st != KLUIS_NOT_FOUND) {
        atomic_store(&s->failure, (int)st);
    }
    kluis_secret_list_free(versions);
    return true;
}

static void *answer_rest(void *search)
{
    while (answer_next(search)) {
        /* Each thread takes the next question that is open. */
    }
    return NULL;
}

/* Answers all questions. The first is asked alone, so that a caller that may not list versions is
 * refused only once. Such a caller gets the default spellings; any other failure is an error. */
static int answer_all(struct kl_cli *cli, struct search *s)
{
    pthread_t threads[THREADS_MAX];
    size_t started = 0;
    enum kluis_status failure;

    (void)answer_next(s);
    while (started < THREADS_MAX && started + 2 < s->n &&
           pthread_create(&threads[started], NULL, answer_rest, s) == 0) {
        started++;
    }
    (void)answer_rest(s);
    while (started != 0) {
        (void)pthread_join(threads[--started], NULL);
    }
    failure = (enum kluis_status)atomic_load(&s->failure);
    if (failure != KLUIS_OK && kl_cli_exit_of(failure) != KL_CLI_DENIED) {
        return kl_cli_complain(
            cli, kl_cli_exit_of(failure),
            "cannot list the earlier versions of the secrets, which may have the "
            "spelling of a variable: %s; try again, or name each variable with "
            "--secrets VARIABLE=NAME",
            kluis_status_text(failure));
    }
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- variables */

static const char *key_of(struct kl_cli *cli, const struct kl_cli_item *item, const char *tag)
{
    return kl_cli_key_of(cli, item->found->name, tag, KL_FORM_ENV);
}

/* Appends a key to a JSON array, unless the array has it. */
static void add_key(json_t *keys, const char *key)
{
    for (size_t i = 0; i < json_array_size(keys); i++) {
        if (strcmp(json_string_value(json_array_get(keys, i)), key) == 0) {
            return;
        }
    }
    kl_cli_append(keys, kl_cli_text(key));
}

/* Returns the key of an inherited variable that differs from the item's default one only in case, or
 * NULL. The program would otherwise keep the value from before the rotation in it. */
static const char *inherited_key(struct kl_cli *cli, const struct kl_cli_item *item)
{
    const char *prefix = kl_cli_pb(cli->args.text[KL_OPT_ENV_PREFIX]);
    const char *key = key_of(cli, item, NULL);
    const size_t n = strlen(key);

    for (char **entry = environ; *entry != NULL; entry++) {
        const char *rest = *entry;

        if (kl_cli_skip(&rest, prefix) && strncasecmp(rest, key, n) == 0 && rest[n] == '=' &&
            strncmp(rest, key, n) != 0) {
            return kl_cli_copy_text(cli, rest, n);
        }
    }
    return NULL;
}

/* Records the keys of the secrets that are read for the first time. */
static int note_new(struct kl_cli *cli, const struct kl_cli_items *items, json_t *known)
{
    struct search s = {.client = cli->client,
                       .questions = kl_cli_alloc(cli, items->n * sizeof *s.questions)};
    int code;

    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];
        const char *tag = kl_cli_tag_of(item->found, KL_CLI_KEY_TAG);
        const char *id = kl_cli_folded(cli, item->name);

        if (!item->chosen && json_object_get(known, id) == NULL) {
            kl_cli_put(known, id, kl_cli_must(json_pack("[s]", key_of(cli, item, tag))));
            if (tag == NULL) {
                s.questions[s.n++].item = item;
            }
        }
    }
    code = answer_all(cli, &s);
    for (const struct question *q = s.questions; q < s.questions + s.n; q++) {
        const char *id = kl_cli_folded(cli, q->item->name);

        if (code == KL_CLI_OK) {
            const bool denied = q->tag[0] == '\0' && atomic_load(&s.failure) != KLUIS_OK;
            const char *tag = denied ? inherited_key(cli, q->item) : q->tag;

            add_key(json_object_get(known, id), key_of(cli, q->item, tag));
        } else {
            (void)json_object_del(known, id); /* The next attempt of --watch must ask again. */
        }
    }
    return code;
}

/* Returns true if kl_cli_items_key() would refuse the variable, because it needs --allow or because
 * --secrets gives it to another secret. */
static bool is_refused(struct kl_cli *cli, const struct kl_cli_items *items, const char *key)
{
    const char *prefix = cli->args.text[KL_OPT_ENV_PREFIX];
    const struct kl_cli_item variable = {
        .key = kl_cli_format(cli, "%s%s", prefix == NULL ? "" : prefix, key)};

    for (size_t i = 0; cli->args.given[KL_OPT_SECRETS] && i < items->n; i++) {
        if (items->at[i].chosen && strcmp(items->at[i].key, variable.key) == 0) {
            return true;
        }
    }
    return prefix == NULL && kl_cli_variable_steers(key) && !kl_cli_is_allowed(cli, &variable);
}

/* Returns a copy of the item whose secret has `key` as its spelling. */
static struct kl_cli_item spelled(struct kl_cli *cli, struct kl_cli_item item, const char *key)
{
    struct kluis_secret *secret = kl_cli_alloc(cli, sizeof *secret);
    struct kluis_tag *tag = kl_cli_alloc(cli, sizeof *tag);

    *tag = (struct kluis_tag){KL_CLI_KEY_TAG, kl_cli_format(cli, "%s", key)};
    *secret = (struct kluis_secret){.name = item.found->name, .tags = tag, .tags_n = 1};
    item.found = secret;
    return item;
}

int kl_cli_variables_of(struct kl_cli *cli, const struct kl_cli_items *items, json_t *known,
                        struct kl_cli_items *out)
{
    const int code = note_new(cli, items, known);

    if (code != KL_CLI_OK) {
        return code;
    }
    *out = (struct kl_cli_items){.at = kl_cli_alloc(cli, KEYS_MAX * items->n * sizeof *out->at)};
    for (size_t nth = 0; nth < items->n; nth++) {
        const struct kl_cli_item *item = &items->at[nth];
        const char *tag = kl_cli_tag_of(item->found, KL_CLI_KEY_TAG);
        const size_t before = out->n;
        json_t *keys =
            item->chosen ? NULL : json_copy(json_object_get(known, kl_cli_folded(cli, item->name)));

        if (keys != NULL && tag != NULL) {
            add_key(keys, key_of(cli, item, tag));
        }
        assert(json_array_size(keys) <= KEYS_MAX);
        for (size_t i = 0; i < json_array_size(keys); i++) {
            const char *key = json_string_value(json_array_get(keys, i));

            if (!is_refused(cli, items, key)) {
                out->at[out->n++] = spelled(cli, *item, key);
            }
        }
        if (out->n == before) {
            out->at[out->n++] = *item; /* The user chose its variable, or gets the refusal. */
        }
        json_decref(keys);
    }
    return kl_cli_items_key(cli, out, KL_FORM_ENV);
}
