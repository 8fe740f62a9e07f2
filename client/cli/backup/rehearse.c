/*
 * Implements `kluis backup rehearse`, which tests that a backup can be restored. It restores the
 * file into a temporary vault, then reads the file again and looks up each object in that vault.
 * For a live object it checks the current version and the number of versions; for a deleted one,
 * the purge date.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/backup/job.h"
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <inttypes.h>
#include <string.h>
#include <sys/random.h>

enum { REPORTED_MAX = 10 };

struct rehearsal {
    struct kl_cli *cli;
    struct kl_cli_progress *progress;
    struct kl_cli_job job;
    char vault[KL_VAULT_NAME_MAX + 1];
    bool made;
    uint64_t seen, wrong, revoked;
    /* the exit code of a lookup that failed for an unrelated reason; it stops further lookups */
    int code;
};

/* ---- the kinds ---- */

#define OLDEST_FIRST false,

/*
 * Defines three checks for a kind of object: open_KIND() reads the current version (a disabled one
 * counts as readable), count_KIND() counts the versions, and purge_of_KIND() gets the purge date of
 * a deleted object.
 */
#define FUNCTIONS_OF(kind, order)                                                                  \
    static enum kluis_status open_##kind(struct kluis_client *client, const char *vault,           \
                                         const char *name)                                         \
    {                                                                                              \
        struct kluis_##kind *object = NULL;                                                        \
        const enum kluis_status st = kluis_##kind##_get(client, vault, name, NULL, 0, &object);    \
                                                                                                   \
        kluis_##kind##_free(object);                                                               \
        return st == KLUIS_DISABLED ? KLUIS_OK : st;                                               \
    }                                                                                              \
    static enum kluis_status count_##kind(struct kluis_client *client, const char *vault,          \
                                          const char *name, uint64_t *n)                           \
    {                                                                                              \
        struct kluis_##kind##_list *page = NULL;                                                   \
        enum kluis_status st;                                                                      \
                                                                                                   \
        do {                                                                                       \
            struct kluis_##kind##_list *next = NULL;                                               \
                                                                                                   \
            st = kluis_##kind##_list_versions(client, vault, name, order KL_PAGE_MAX,              \
                                              page == NULL ? NULL : page->next, 0, &next);         \
            kluis_##kind##_list_free(page);                                                        \
            page = next;                                                                           \
            *n += page == NULL ? 0 : page->n;                                                      \
        } while (page != NULL && page->next != NULL);                                              \
        kluis_##kind##_list_free(page);                                                            \
        return st;                                                                                 \
    }                                                                                              \
    static enum kluis_status purge_of_##kind(struct kluis_client *client, const char *vault,       \
                                             const char *name, uint64_t *ms)                       \
    {                                                                                              \
        struct kluis_##kind *object = NULL;                                                        \
        const enum kluis_status st = kluis_##kind##_get_deleted(client, vault, name, 0, &object);  \
                                                                                                   \
        *ms = object == NULL ? 0 : object->scheduled_purge_ms;                                     \
        kluis_##kind##_free(object);                                                               \
        return st;                                                                                 \
    }
FUNCTIONS_OF(secret, )
FUNCTIONS_OF(key, OLDEST_FIRST)
FUNCTIONS_OF(certificate, OLDEST_FIRST)

static const struct kind {
    const char *name;
    enum kluis_status (*open)(struct kluis_client *client, const char *vault, const char *name);
    enum kluis_status (*count)(struct kluis_client *client, const char *vault, const char *name,
                               uint64_t *n);
    enum kluis_status (*purge_of)(struct kluis_client *client, const char *vault, const char *name,
                                  uint64_t *ms);
} kinds[] = {
    {"secret", open_secret, count_secret, purge_of_secret},
    {"key", open_key, count_key, purge_of_key},
    {"certificate", open_certificate, count_certificate, purge_of_certificate},
};

static const struct kind *kind_of(const char *name)
{
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        if (strcmp(kinds[i].name, name) == 0) {
            return &kinds[i];
        }
    }
    return NULL;
}

/* ---- one object ---- */

/* Checks a restored deleted object. Returns how it differs from the backup, or NULL if it matches
 * or the lookup failed (see *st). */
static const char *check_deleted(const struct rehearsal *r, const struct kind *kind,
                                 const struct kluis_backup_object *object, enum kluis_status *st)
{
    uint64_t purge_ms = 0;

    *st = kind->purge_of(r->cli->client, r->vault, object->name, &purge_ms);
    return *st == KLUIS_OK && purge_ms < object->scheduled_purge_ms
               ? "is scheduled to be purged earlier than in the backup"
               : NULL;
}

static const char *check_live(const struct rehearsal *r, const struct kind *kind,
                              const struct kluis_backup_object *object, enum kluis_status *st)
{
    struct kluis_client *client = r->cli->client;
    uint64_t n = 0;

    *st = kind->open(client, r->vault, object->name);
    /* also check the certificate's private key */
    if (*st == KLUIS_OK && kind->open == open_certificate) {
        *st = open_secret(client, r->vault, object->name);
    }
    *st = *st == KLUIS_OK ? kind->count(client, r->vault, object->name, &n) : *st;
    return *st == KLUIS_OK && n != object->versions
               ? "has a different number of versions than in the backup"
               : NULL;
}

static void check_object(void *arg, const struct kluis_backup_object *object)
{
    struct rehearsal *r = arg;
    const struct kind *kind = kind_of(object->kind);
    const char *wrong =
        kind == NULL ? "has an object type that this release does not support" : NULL;
    enum kluis_status st = KLUIS_OK;

    if (r->code != KL_CLI_OK || kl_cli_job_cancelled(&r->job)) {
        return;
    }
    if (object->revocation[0] != '\0') {
        r->revoked++;
    } else if (kind != NULL) {
        wrong = (object->deleted_ms != 0 ? check_deleted : check_live)(r, kind, object, &st);
    }
    if (st == KLUIS_NOT_FOUND || st == KLUIS_DELETED || st == KLUIS_CORRUPT || st == KLUIS_CRYPTO) {
        wrong = st == KLUIS_NOT_FOUND || st == KLUIS_DELETED ? "is missing" : "cannot be opened";
    } else if (st != KLUIS_OK) {
        r->code = kl_cli_backup_failed(r->cli, st);
        (void)fprintf(r->cli->world->err, "kluis: the failure occurred while checking the %s %s\n",
                      object->kind, object->name);
    }
    if (wrong != NULL && r->wrong++ < REPORTED_MAX) {
        (void)kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "after the restore %s %s %s", object->kind,
                              object->name, wrong);
    }
    kl_cli_progress_at(r->progress, "%" PRIu64 " objects looked up", ++r->seen);
}

/* ---- a whole backup ---- */

#define REHEARSAL "rehearsal-" /* followed by 12 hex digits */

bool kl_cli_is_rehearsal(const char *vault)
{
    const size_t n = strlen(REHEARSAL);

    return strncmp(vault, REHEARSAL, n) == 0 && strlen(vault) == n + 12 &&
           strspn(vault + n, "0123456789abcdef") == 12;
}

static bool restored(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    struct rehearsal *r = arg;

    (void)versions;
    kl_cli_progress_at(r->progress, "%" PRIu64 " objects, %" PRIu64 " MiB restored", objects,
                       bytes >> 20);
    return kl_cli_job_continues(&r->job);
}

static void made(void *arg, const char *vault)
{
    struct rehearsal *r = arg;

    r->made = true;
    kl_cli_policy_of_creator(r->cli, vault);
}

/* Deletes and purges the temporary vault. If that fails, tells the user what remains to be done. */
static int drop(const struct rehearsal *r)
{
    enum kluis_status st = kluis_vault_delete(r->cli->client, r->vault, 0, NULL);

    if (st != KLUIS_OK) {
        int code = kl_cli_failed(r->cli, st);

        (void)fprintf(r->cli->world->err,
                      "hint: the temporary vault %s still exists; remove it with kluis vault "
                      "delete --name %s\n",
                      r->vault, r->vault);
        return code;
    }
    st = kluis_vault_purge(r->cli->client, r->vault, 0);
    if (st != KLUIS_OK) {
        kl_cli_warn(r->cli,
                    "kluis: the temporary vault %s is deleted and will be purged automatically in "
                    "%d days; it could not be purged now: %s\n",
                    r->vault, KL_RETENTION_DAYS_MIN, kluis_status_text(st));
    }
    return KL_CLI_OK;
}

static int rehearse(struct kl_cli *cli, const char *path, json_t *all)
{
    struct rehearsal r = {.cli = cli, .code = KL_CLI_OK};
    const struct kluis_backup_options options = {
        .progress = restored, .made = made, .arg = &r, .scratch = true};
    const struct kluis_call_options call = kl_cli_restore_options(cli);
    struct kluis_backup *backup = NULL;
    uint32_t id[2];
    enum kluis_status st;
    int dropped;

    if (getrandom(id, sizeof id, 0) != sizeof id) {
        return kl_cli_complain(cli, KL_CLI_INTERNAL,
                               "cannot get random bytes for the name of the temporary vault");
    }
    (void)snprintf(r.vault, sizeof r.vault, REHEARSAL "%08" PRIx32 "%04" PRIx32, id[0],
                   id[1] & 0xffff);
    r.progress = kl_cli_progress_start(cli, "rehearsing");
    kl_cli_job_begin(&r.job, cli);
    st = kluis_vault_restore_ex(cli->client, path, r.vault, &options, &call, NULL);
    st = st == KLUIS_OK ? kluis_backup_verify(cli->client, path, check_object, &r, &backup) : st;
    kl_cli_progress_end(r.progress);
    if (kl_cli_job_cancelled(&r.job)) {
        r.code = kl_cli_complain(cli, KL_CLI_UNAVAILABLE, "cancelled: %s was not rehearsed", path);
    } else if (st != KLUIS_OK) {
        const bool by_firewall = strcmp(kluis_last_field(), "firewall") == 0;

        r.code = kl_cli_backup_failed(cli, st);
        if (st == KLUIS_FORBIDDEN && r.made && !by_firewall) {
            (void)fprintf(cli->world->err,
                          "hint: a rehearsal uses a new vault, so roles must be assigned at the "
                          "resource group or above, not at the original vault\n");
        }
    } else if (r.code == KL_CLI_OK && r.wrong != 0) {
        r.code =
            kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                            "%s: %" PRIu64 " of %" PRIu64 " objects were not restored correctly",
                            path, r.wrong, r.seen);
    } else if (r.code == KL_CLI_OK) {
        json_t *row = kl_cli_backup_json(path, backup);

        kl_cli_put(row, "revoked", json_integer((json_int_t)r.revoked));
        kl_cli_backup_revoked(cli, path, r.revoked);
        kl_cli_append(all, row);
    }
    kluis_backup_free(backup);
    dropped = r.made ? drop(&r) : KL_CLI_OK;
    kl_cli_job_end(&r.job);
    return r.code == KL_CLI_OK ? dropped : r.code;
}

int kl_cli_backup_rehearse(struct kl_cli *cli)
{
    json_t *all = kl_cli_must(json_array());
    int code = KL_CLI_OK;

    for (size_t i = 0; i < cli->args.files_n; i++) {
        const int one = rehearse(cli, cli->args.files[i], all);

        code = code == KL_CLI_OK ? one : code;
    }
    return kl_cli_backup_print_all(cli, all, code);
}
