/* Recognises mistaken exclusions of roles; see exclusions.h. */
#include "server/auth/exclusions.h"

#include "common/distance.h"
#include "common/names.h"
#include "server/auth/roles.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

enum {
    TEXT_SIZE = 208,    /* This is more than any stored entry needs. */
    PROVIDER_SLIPS = 2, /* No other provider of Azure is this close to one that kluis has. */
};

/* An entry or an action in lower case, without blanks. */
struct parts {
    char provider[TEXT_SIZE]; /* "" if the first segment is no provider's name. */
    char path[TEXT_SIZE];     /* The rest in the singular, without a final "/action". */
    bool has_verb;            /* It ends as every action of Azure does, or with a wildcard. */
};

static bool ends_with(const char *text, const char *end)
{
    const size_t n = strlen(text), end_n = strlen(end);

    return n >= end_n && strcasecmp(text + n - end_n, end) == 0; /* not secret */
}

/* Puts each word of a path in the singular, so that "accessPolicy" equals "accessPolicies". */
static void drop_plurals(char *path)
{
    char *to = path;

    for (const char *at = path; *at != '\0'; at++) {
        const size_t left = strcspn(at, "/*");

        if (left == 3 && at[0] == 'i' && at[1] == 'e' && at[2] == 's') {
            *to++ = 'y';
            at += 2;
        } else if (left != 1 || *at != 's') {
            *to++ = *at;
        }
    }
    *to = '\0';
}

static void split(const char *text, struct parts *out)
{
    char plain[TEXT_SIZE];
    const char *rest = plain;
    size_t n = 0;

    for (; *text != '\0' && n < sizeof plain - 1; text++) {
        plain[n] = *text;
        n += *text != ' ' && *text != '\t';
    }
    plain[n] = '\0';
    out->has_verb = ends_with(plain, "/action") || ends_with(plain, "/read") ||
                    ends_with(plain, "/write") || ends_with(plain, "/delete") ||
                    ends_with(plain, "*");
    if (ends_with(plain, "/action")) {
        plain[n - strlen("/action")] = '\0';
    }
    kl_name_fold(plain, out->provider, sizeof out->provider);
    n = strcspn(plain, "/");
    out->provider[n] = '\0';
    if (strchr(out->provider, '.') != NULL || ends_with(out->provider, "keyvault")) {
        rest += n + (plain[n] == '/');
    } else {
        out->provider[0] = '\0';
    }
    kl_name_fold(rest, out->path, sizeof out->path);
    drop_plurals(out->path);
}

static bool is_near(const char *a, const char *b, unsigned edits)
{
    return strlen(a) <= strlen(b) + edits && strlen(b) <= strlen(a) + edits &&
           kl_edit_distance(a, b) <= edits;
}

static bool means_provider(const struct parts *entry, const struct parts *action)
{
    return entry->provider[0] == '\0' || kl_action_matches(entry->provider, action->provider) ||
           is_near(entry->provider, action->provider, PROVIDER_SLIPS) ||
           (strstr(entry->provider, "vault") != NULL && ends_with(action->provider, "keyvault"));
}

/* Returns true if the entry's path matches the last segments of `path`. */
static bool means_path(const struct parts *entry, const char *path)
{
    for (const char *at = path; at != NULL; at = strchr(at, '/')) {
        at += *at == '/';
        if (kl_action_matches(entry->path, at)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the entry has the name that Azure's other actions suggest for this path. */
static bool means_by_analogy(const struct parts *entry, const char *path)
{
    static const struct {
        const char *guess, *path;
    } guesses[] = {
        {"vault/secret/read", "vault/secret/getsecret"},
        {"vault/secret/write", "vault/secret/setsecret"},
        {"vault/key/write", "vault/key/create"},
        {"vault/key/write", "vault/key/import"},
        {"vault/certificate/write", "vault/certificate/create"},
        {"vault/certificate/write", "vault/certificate/import"},
        {"vault/deletedvault/purge", "location/deletedvault/purge"},
    };

    for (size_t i = 0; i < sizeof guesses / sizeof guesses[0]; i++) {
        if (kl_action_matches(guesses[i].path, path) && means_path(entry, guesses[i].guess)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the entry is a short or mistyped form of the action, or names its permission. */
static bool means(const struct parts *entry, const struct kl_action *action)
{
    char permission[TEXT_SIZE];
    struct parts of;

    split(action->text, &of);
    (void)snprintf(permission, sizeof permission, "vaults/%s", action->permission_name);
    drop_plurals(permission);
    /* One letter tells some data actions apart, such as getSecret and setSecret. */
    return (means_path(entry, of.path) || (!action->data && is_near(entry->path, of.path, 1)) ||
            (action->permission_name[0] != '\0' && means_path(entry, permission)) ||
            means_by_analogy(entry, of.path)) &&
           means_provider(entry, &of);
}

/* Returns true for a data action of Azure that kluis does not implement. */
static bool is_unimplemented(const struct parts *entry)
{
    static const char *const paths[] = {"vault/key/release*", "vault/storageaccount/*",
                                        "managedhsm*"};

    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        if (kl_action_matches(paths[i], entry->path)) {
            return true;
        }
    }
    return false;
}

bool kl_exclusion_is_void(const char *text, bool data)
{
    /* A pattern that starts with a wildcard is also meant for the actions of other providers. */
    bool spelled = text[0] == '*';
    bool ours = false, meant = false, in_other_list = false;
    struct kl_action action;
    struct parts entry, of;

    if (strpbrk(text, " \t") != NULL) {
        return true;
    }
    split(text, &entry);
    for (size_t i = 0; kl_action_at(i, &action); i++) {
        const bool matches = kl_action_matches(text, action.text);

        if (matches && action.data == data) {
            return false;
        }
        split(action.text, &of);
        in_other_list = in_other_list || matches;
        ours = ours || means_provider(&entry, &of);
        spelled = spelled || kl_action_matches(entry.provider, of.provider);
        meant = meant || (action.data == data && means(&entry, &action));
    }
    if (!ours) {
        return false;
    }
    if (!spelled || meant || !entry.has_verb || kl_action_matches("kluis.*", entry.provider)) {
        return true;
    }
    if (data) {
        return text[0] != '*' && !is_unimplemented(&entry);
    }
    /* Azure has many more management actions than kluis, and has keys/read in both lists. */
    return in_other_list && strchr(text, '*') == NULL && !ends_with(text, "/keys/read");
}

bool kl_void_exclusion_means(const char *text, bool data, const char *wanted)
{
    struct kl_action action;
    struct parts entry;

    split(text, &entry);
    for (size_t i = 0; kl_action_at(i, &action); i++) {
        if (strcmp(action.text, wanted) == 0 && means(&entry, &action)) { /* not secret */
            return kl_exclusion_is_void(text, data);
        }
    }
    return false;
}
