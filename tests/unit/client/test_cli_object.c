/*
 * Tests that the life cycle commands work for any kind of object, using a made-up kind called
 * "thing".
 */
#include "tests/unit/client/cli_run.h"

#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#define COLUMNS(array) array, sizeof array / sizeof array[0]

/* The versions of the test's only object, in the order of their ids. */
static const struct {
    const char *version;
    uint64_t created_ms;
} versions[] = {{"a1", 3000}, {"b2", 1000}, {"c3", 2000}};
enum { VERSIONS_N = 3, NEWEST = 0 };

static const char *done; /* The name of the last operation that changed the object. */

static json_t *thing(size_t nth)
{
    json_t *out = json_object();

    kl_cli_put(out, "name", json_string("clock"));
    kl_cli_put(out, "version", json_string(versions[nth].version));
    return out;
}

static enum kluis_status change(struct kl_cli *cli, enum kl_cli_object_call call,
                                struct kl_bytes blob, json_t **out)
{
    CHECK_STR(kl_cli_vault_of(cli), "team");
    if (call == KL_CLI_RECOVER) {
        return KLUIS_NOT_FOUND;
    }
    if (call != KL_CLI_GET_DELETED) {
        done = call == KL_CLI_DELETE ? "deleted" : "restored";
    }
    if (call == KL_CLI_RESTORE) {
        CHECK(kl_bytes_eq(blob, kl_bytes_str("a blob")));
    }
    *out = thing(NEWEST);
    return KLUIS_OK;
}

/* Lists the test's entries, two on each page. */
static enum kluis_status list_page(struct kl_cli *cli, enum kl_cli_object_list which, uint32_t n,
                                   const char **token, struct kl_cli_found *found)
{
    size_t at = *token == NULL ? 0 : 2;

    CHECK_STR(kl_cli_vault_of(cli), "team");
    if (which == KL_CLI_LIST_NEWEST) {
        CHECK_EQ(n, 1);
        kl_cli_found_add(found, thing(NEWEST), versions[NEWEST].created_ms);
        return KLUIS_OK;
    }
    for (size_t i = at; i < at + 2 && i < VERSIONS_N; i++) {
        kl_cli_found_add(found, thing(i), versions[i].created_ms);
    }
    *token = at == 0 ? "more" : NULL;
    return KLUIS_OK;
}

static enum kluis_status purge(struct kluis_client *client, const char *vault, const char *name,
                               uint32_t timeout_ms)
{
    (void)client;
    (void)timeout_ms;
    CHECK_STR(vault, "team");
    CHECK_STR(name, "clock");
    done = "purged";
    return KLUIS_OK;
}

static enum kluis_status backup(struct kluis_client *client, const char *vault, const char *name,
                                uint32_t timeout_ms, struct kluis_blob **out)
{
    struct kluis_blob *blob = kl_calloc(1, sizeof *blob);

    CHECK(blob != NULL);
    blob->len = strlen("a blob");
    blob->data = kl_malloc(blob->len);
    CHECK(blob->data != NULL);
    memcpy(blob->data, "a blob", blob->len);
    blob->version_count = VERSIONS_N;
    *out = blob;
    return purge(client, vault, name, timeout_ms);
}

static const struct kl_cli_column rows[] = {{"NAME", "name"}, {"VERSION", "version"}};
static const struct kl_cli_object_kind things = {
    .name = "thing",
    .collection = "things",
    .one = {COLUMNS(rows)},
    .rows = {COLUMNS(rows)},
    .version_rows = {COLUMNS(rows)},
    .run = change,
    .list_page = list_page,
    .purge = purge,
    .backup = backup,
};

/* Runs a command function with --id and one other option. */
static struct run run_on(int (*command)(struct kl_cli *cli), const char *id, enum kl_cli_opt option,
                         const char *value)
{
    static const struct kl_cli_use uses[] = {{.option = KL_OPT_NAME, .required = true},
                                             {.option = KL_OPT_ID}};
    const struct kl_cli_command row = {
        .group = "thing", .name = "do", .uses = uses, .uses_n = 2, .run = command};
    struct run r = {.code = -1};
    struct kl_cli_world world = {.in = stdin};
    struct kl_cli cli = {.world = &world, .command = &row, .kind = &things};

    done = "nothing";
    world.out = open_memstream(&r.out, &r.out_len);
    world.err = open_memstream(&r.err, &r.err_len);
    CHECK(world.out != NULL && world.err != NULL);
    cli.settings.output = KL_OUTPUT_TSV;
    cli.args.given[option] = true;
    cli.args.text[option] = value;
    cli.args.number[option] = strtoull(value, NULL, 10);
    cli.args.given[KL_OPT_ID] = true;
    cli.args.text[KL_OPT_ID] = id;
    r.code = kl_cli_id_take(&cli);
    r.code = r.code == KL_CLI_OK ? command(&cli) : r.code;
    kl_cli_free_all(&cli);
    CHECK_EQ(fclose(world.out) + fclose(world.err), 0);
    return r;
}

static void check(int (*command)(struct kl_cli *cli), const char *id, int code, const char *out,
                  const char *err)
{
    struct run r = run_on(command, id, KL_OPT_ID, id);

    CHECK_EQ(r.code, code);
    CHECK_STR(r.out, out);
    CHECK(strstr(r.err, err) != NULL);
    run_free(&r);
}

/* List commands join the pages, sort versions by creation time, and apply a limit across pages. */
TEST(cli_object, lists)
{
    struct run r;

    check(kl_cli_object_list, "kluis://team/things/clock", KL_CLI_OK,
          "clock\ta1\nclock\tb2\nclock\tc3\n", "");
    check(kl_cli_object_list_versions, "kluis://team/things/clock", KL_CLI_OK,
          "clock\tb2\nclock\tc3\nclock\ta1\n", "");
    r = run_on(kl_cli_object_list, "kluis://team/things/clock", KL_OPT_MAXRESULTS, "1");
    CHECK_STR(r.out, "clock\ta1\n");
    run_free(&r);
    r = run_on(kl_cli_object_list_versions, "kluis://team/things/clock", KL_OPT_NEWEST, "1");
    CHECK_STR(r.out, "clock\ta1\n");
    run_free(&r);
}

/* The name of the object kind appears in ids and in messages. */
TEST(cli_object, words)
{
    check(kl_cli_object_list, "kluis://team/secrets/clock", KL_CLI_USAGE, "",
          "--id must be kluis://VAULT/things/NAME or kluis://VAULT/things/NAME/VERSION, as kluis "
          "prints it, not \"kluis://team/secrets/clock\"");
    check(kl_cli_object_recover, "kluis://team/things/clock", KL_CLI_NOT_FOUND, "",
          "look for a deleted thing with kluis thing list-deleted --vault-name team");
}

/* A command that affects all versions rejects the id of an old version. */
TEST(cli_object, old_version)
{
    check(kl_cli_object_delete, "kluis://team/things/clock/b2", KL_CLI_BAD_INPUT, "",
          "all versions would be deleted");
    CHECK_STR(done, "nothing");
    check(kl_cli_object_delete, "kluis://team/things/clock/a1", KL_CLI_OK, "clock\ta1\n", "");
    CHECK_STR(done, "deleted");
    check(kl_cli_object_purge, "kluis://team/things/clock/b2", KL_CLI_BAD_INPUT, "",
          "all versions would be destroyed");
    CHECK_STR(done, "nothing");
    check(kl_cli_object_purge, "kluis://team/things/clock", KL_CLI_OK, "", "");
    CHECK_STR(done, "purged");
}

/* The restore command passes on exactly the bytes that the backup command wrote. */
TEST(cli_object, files)
{
    char path[300];
    struct run r;

    (void)snprintf(path, sizeof path, "%s/clock.blob", test_dir());
    r = run_on(kl_cli_object_backup, "kluis://team/things/clock", KL_OPT_FILE, path);
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK(strstr(r.out, "clock.blob\t6\t3\n") != NULL);
    run_free(&r);
    r = run_on(kl_cli_object_restore, "kluis://team/things/clock", KL_OPT_FILE, path);
    CHECK_EQ(r.code, KL_CLI_OK);
    CHECK_STR(done, "restored");
    run_free(&r);
}
