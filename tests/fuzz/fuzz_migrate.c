/* Fuzzes the parsers of kluis migrate: the search for a JSON member, and the tag migrated-from. */
#include "client/cli/migrate/migrate.h"

#include <assert.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct kl_cli cli = {0};
    const char *text = size == 0 ? "" : kl_cli_copy_text(&cli, (const char *)data, size);
    json_t *whole = json_loads(text, JSON_REJECT_DUPLICATES, NULL);
    struct kl_migrate_version version = {.content_type = ""};
    struct kl_bytes span = {0};
    const bool found = kl_migrate_member(kl_bytes_of(text, size), "data", &span);

    /* In a valid document, the text that was found must be the member that Jansson finds. */
    if (whole != NULL && strlen(text) == size) {
        json_t *part =
            found ? json_loadb((const char *)span.ptr, span.len, JSON_DECODE_ANY, NULL) : NULL;

        assert(found ? json_equal(part, json_object_get(whole, "data"))
                     : json_object_get(whole, "data") == NULL);
        json_decref(part);
    }
    kl_migrate_read_tag(&cli, text, "host:443/kv/a b", &version);
    assert(version.id == NULL || strchr(version.id, ' ') == NULL);
    json_decref(whole);
    kl_cli_free_all(&cli);
    return 0;
}
