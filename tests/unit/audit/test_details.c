/* Tests that unique ids and details are written, verified and read back in both audit formats. */
#include "tests/unit/audit/trail_files.h"

#include "server/audit/line.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

static const enum kl_audit_format formats[] = {KL_AUDIT_KLUIS, KL_AUDIT_AZURE};

static const struct kl_audit_record example = {.time_ms = 1767323045678,
                                               .principal = "shop",
                                               .remote = "192.0.2.7:5000",
                                               .method = "/kluis.v1.Secrets/Get",
                                               .subject = "team/db",
                                               .status = "OK",
                                               .principal_id = "the-object-id",
                                               .app_id = "the-client-id",
                                               .vault_id = "the-vault-id"};

static bool see(void *arg, const struct kl_audit_found *found)
{
    ++*(unsigned *)arg;
    CHECK_STR(found->record.object, "db");
    CHECK_STR(found->record.principal_id, example.principal_id);
    CHECK_STR(found->record.app_id, example.app_id);
    CHECK_STR(found->record.vault_id, example.vault_id);
    CHECK_STR(found->record.details,
              "{\"id\":\"other\",\"role\":\"\\\",\\\"subject\\\":\\\"other\"}");
    return true;
}

/* A detail cannot make a search attribute its record to another vault, and a repeated key keeps its
 * first value. */
TEST(details, are_found_and_verified)
{
    struct kl_audit_details details = {.len = 0};
    struct kl_audit_record record = example;
    char path[TRAIL_PATH_LEN];
    char said[512];

    CHECK(kl_audit_detail(&details, "id", "other", 0));
    CHECK(kl_audit_detail(&details, "role", "\",\"subject\":\"other", 0));
    CHECK(kl_audit_detail(&details, "id", "later", 0));
    record.details = &details;
    for (size_t i = 0; i < 2; i++) {
        unsigned seen = 0;
        struct kl_audit_query query;
        const struct kl_audit_search first = {
            .query = &query, .bytes_max = 5000, .see = see, .arg = &seen};
        struct kl_audit_search search = first;
        struct kl_audit_options o;
        struct kl_audit *audit;

        trail_path(path);
        o = trail_options(path);
        o.format = formats[i];
        audit = trail_open(&o);
        kl_audit_write(audit, &record);
        CHECK(kl_audit_query_read("other", NULL, &query));
        CHECK_OK(kl_audit_search(audit, &search));
        CHECK_EQ(seen, 0);
        search = first;
        CHECK(kl_audit_query_read("team", NULL, &query));
        CHECK_OK(kl_audit_search(audit, &search));
        CHECK_EQ(seen, 1);
        kl_audit_free(audit);
    }
    CHECK_EQ(trail_verify(path, said, sizeof said), 0);
}

static size_t details_in_line(enum kl_audit_format format, const struct kl_audit_record *record)
{
    kl_audit_line line;
    json_t *json = json_loadb(line, kl_line_record(format, record, line), 0, NULL);
    const json_t *holder = format == KL_AUDIT_AZURE ? json_object_get(json, "properties") : json;
    const size_t n = json_object_size(json_object_get(holder, "details"));

    json_decref(json);
    return n;
}

/* Details of the maximum size fit next to the longest valid names. With even longer fields, the
 * line is still valid JSON. */
TEST(details, never_overflow_a_line)
{
    struct kl_audit_details details = {.len = 0};
    struct kl_audit_record r = example;
    char quotes[1000] = "";
    char key[16] = "k0";
    unsigned n = 0;

    memset(quotes, '"', sizeof quotes - 1);
    while (kl_audit_detail(&details, key, n < 2 ? quotes : "x", 0)) {
        (void)snprintf(key, sizeof key, "k%u", ++n);
    }
    CHECK(details.len > KL_AUDIT_DETAILS_MAX - 16);
    r.details = &details;
    r.principal = r.subject = quotes;
    for (size_t i = 0; i < 2; i++) {
        CHECK_EQ(details_in_line(formats[i], &r), n);
    }
    r.remote = r.method = r.status = r.client_info = quotes;
    r.principal_id = r.app_id = r.vault_id = quotes;
    for (size_t i = 0; i < 2; i++) {
        CHECK(details_in_line(formats[i], &r) >= 1);
    }
}

/* Refused calls are also summarized when the client's address is unknown and has no port. */
TEST(details, refusals_from_an_unknown_address_are_summed_up)
{
    struct kl_audit_record refused = {
        .remote = "unknown", .method = example.method, .status = "UNAUTHENTICATED"};
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    audit = trail_open(&o);
    for (int i = 0; i < 10; i++) {
        kl_audit_write(audit, &refused);
    }
    CHECK_EQ(kl_audit_records(audit), 1);
    refused.remote = "self"; /* The node's own failed calls are never summarized. */
    kl_audit_write(audit, &refused);
    kl_audit_write(audit, &refused);
    CHECK_EQ(kl_audit_records(audit), 3);
    kl_audit_free(audit);
}
