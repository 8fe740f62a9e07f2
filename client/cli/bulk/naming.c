/* Maps keys (variable, member and file names) to secret names, and back. */
#include "client/cli/bulk/items.h"
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"
#include "common/names.h"

const char *kl_cli_prefix(const struct kl_cli *cli)
{
    return cli->args.given[KL_OPT_PREFIX] ? cli->args.text[KL_OPT_PREFIX] : "";
}

/* Validates --prefix. An empty prefix, as from an unset shell variable, must not select all
 * secrets. */
int kl_cli_prefix_check(struct kl_cli *cli)
{
    return !cli->args.given[KL_OPT_PREFIX] ||
                   kl_object_name_check(kl_cli_prefix(cli), NULL) == KL_OK
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_USAGE,
                                 "--prefix must have 1 to %d letters, digits or dashes",
                                 KL_OBJECT_NAME_MAX);
}

const char *kl_cli_folded(struct kl_cli *cli, const char *name)
{
    const size_t n = strlen(name) + 1;
    char *out = kl_cli_alloc(cli, n);

    kl_name_fold(name, out, n);
    return out;
}

bool kl_cli_is_key(const char *text)
{
    const size_t n = strspn(text, KL_CLI_ALPHANUMERIC "_.-");

    return n != 0 && n <= KL_OBJECT_NAME_MAX && text[n] == '\0';
}

const char *kl_cli_name_for(struct kl_cli *cli, const char *key)
{
    char *name = kl_cli_format(cli, "%s%s", kl_cli_prefix(cli), key);

    for (char *p = strpbrk(name, "_."); p != NULL; p = strpbrk(p, "_.")) {
        *p = '-';
    }
    return name;
}

const char *kl_cli_sections_joined(struct kl_cli *cli, const char *key)
{
    char *joined = kl_cli_alloc(cli, 2 * strlen(key) + 1);

    for (char *to = joined; *key != '\0'; key++) {
        if (*key == ':') {
            *to++ = '-';
        }
        *to++ = (char)(*key == ':' ? '-' : *key);
    }
    return joined;
}

/* Returns the earlier item that already uses `word`. If there is none, records item `nth` as its
 * user and returns NULL. */
static const struct kl_cli_item *claim(json_t *seen, const char *word,
                                       const struct kl_cli_items *items, size_t nth)
{
    const json_t *first = json_object_get(seen, word);

    if (first != NULL) {
        return &items->at[json_integer_value(first)];
    }
    kl_cli_put(seen, word, json_integer((json_int_t)nth));
    return NULL;
}

int kl_cli_items_name(struct kl_cli *cli, struct kl_cli_items *items)
{
    json_t *seen = kl_cli_must(json_object());
    int code = kl_cli_prefix_check(cli);

    for (size_t i = 0; i < items->n && code == KL_CLI_OK; i++) {
        struct kl_cli_item *item = &items->at[i];
        const struct kl_cli_item *other;

        item->vault = kl_cli_vault_of(cli);
        item->name = kl_cli_name_for(cli, item->key);
        if (!kl_cli_is_key(item->key) || kl_object_name_check(item->name, NULL) != KL_OK) {
            code = kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "%s: a name must have 1 to %zu letters, digits, underscores, dots or dashes",
                item->place, KL_OBJECT_NAME_MAX - strlen(kl_cli_prefix(cli)));
        } else if (item->value.len > KL_SECRET_VALUE_MAX) {
            code =
                kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                "TOO_LARGE: %s: %s: the value may have at most %d bytes, not %zu",
                                item->place, item->key, KL_SECRET_VALUE_MAX, item->value.len);
        } else if ((other = claim(seen, kl_cli_folded(cli, item->name), items, i)) != NULL) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s: %s would be the same secret as %s at %s; keep one of them",
                                   item->place, item->key, other->key, other->place);
        }
    }
    json_decref(seen);
    return code;
}

/* Returns true if the key is valid in this format. A file name must not begin with a dot, because
 * shells and tools load hidden files automatically, or with a dash, because * would expand it to an
 * option. */
static bool fits(const char *key, enum kl_cli_form form)
{
    return form == KL_FORM_ENV
               ? kl_cli_is_variable(key)
               : kl_cli_is_key(key) && (form != KL_FORM_FOLDER || strchr(".-", key[0]) == NULL);
}

/* The tag is used only if it maps back to the secret's own name. A principal that can write one
 * secret therefore cannot make it pose as another. */
const char *kl_cli_key_of(struct kl_cli *cli, const char *name, const char *tag,
                          enum kl_cli_form form)
{
    char *key;

    if (tag != NULL && form != KL_FORM_RECORDS && fits(tag, form) &&
        strcmp(kl_cli_folded(cli, kl_cli_name_for(cli, tag)), kl_cli_folded(cli, name)) == 0) {
        return tag;
    }
    key = kl_cli_format(cli, "%s", name + strnlen(name, strlen(kl_cli_prefix(cli))));
    for (char *p = key; form == KL_FORM_ENV && *p != '\0'; p++) {
        *p = (char)(*p == '-' ? '_' : *p >= 'a' && *p <= 'z' ? *p - 'a' + 'A' : *p);
    }
    return key;
}

bool kl_cli_is_allowed(const struct kl_cli *cli, const struct kl_cli_item *item)
{
    const struct kl_cli_words *words = &cli->args.words_of[KL_OPT_ALLOW];

    for (size_t i = 0; i < words->n; i++) {
        if (strcmp(cli->args.words[words->at + i], item->key) == 0) {
            return true;
        }
    }
    return item->chosen;
}

static int check_key(struct kl_cli *cli, const struct kl_cli_item *item, enum kl_cli_form form)
{
    if (!fits(item->key, form)) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s: \"%s\" cannot be the name of a %s; choose another with --secrets KEY=NAME",
            item->name, item->key,
            form == KL_FORM_ENV       ? "variable"
            : form == KL_FORM_JSON    ? "member"
            : form == KL_FORM_RECORDS ? "secret"
                                      : "file");
    }
    if (form != KL_FORM_ENV) {
        return KL_CLI_OK;
    }
    if (memchr(item->value.ptr, 0, item->value.len) != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: the value has a NUL byte, which an environment variable cannot "
                               "hold; leave this secret out by using --secrets or --prefix",
                               item->name);
    }
    if (!cli->args.given[KL_OPT_ENV_PREFIX] && !kl_cli_is_allowed(cli, item) &&
        kl_cli_variable_steers(item->key)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: the variable %s can control what programs load, run or trust; "
                               "if you trust everyone who can write this secret, give --allow %s",
                               item->name, item->key, item->key);
    }
    return KL_CLI_OK;
}

int kl_cli_items_key(struct kl_cli *cli, struct kl_cli_items *items, enum kl_cli_form form)
{
    const char *before = cli->args.text[KL_OPT_ENV_PREFIX];
    int code = KL_CLI_OK;
    json_t *seen;

    if (before != NULL &&
        (!kl_cli_is_variable(before) || before[0] == '_' || before[strlen(before) - 1] != '_')) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--env-prefix must consist of letters, digits and _, begin with a "
                               "letter and end with _, such as APP_");
    }
    seen = kl_cli_must(json_object());
    for (size_t i = 0; i < items->n; i++) {
        struct kl_cli_item *item = &items->at[i];
        const char *tag = kl_cli_tag_of(item->found, KL_CLI_KEY_TAG);
        const struct kl_cli_item *other;

        if (!item->chosen) {
            item->key = kl_cli_format(cli, "%s%s", before == NULL ? "" : before,
                                      kl_cli_key_of(cli, item->found->name, tag, form));
        }
        if (check_key(cli, item, form) != KL_CLI_OK) {
            /* Continue, so that all invalid keys are reported in one run. */
            code = KL_CLI_BAD_INPUT;
        } else if ((other = claim(seen, item->key, items, i)) != NULL) {
            code = kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "the secrets %s and %s would both be named %s; rename one with --secrets KEY=NAME",
                other->name, item->name, item->key);
        }
    }
    json_decref(seen);
    return code;
}
