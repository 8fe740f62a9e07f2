/*
 * Fuzzes the request parser of the managed identity endpoint. A request without the secret must
 * never be accepted, and an accepted one must name an HTTPS host as its audience.
 */
#include "client/cli/identity/request.h"
#include "common/alloc.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void must(bool ok)
{
    if (!ok) {
        abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char *text = kl_calloc(1, size + 1);
    struct kl_identity_request request;
    const char *why = NULL;
    bool has_secret;

    must(text != NULL);
    if (size != 0) {
        memcpy(text, data, size);
    }
    has_secret = strstr(text, "s3cret") != NULL;
    if (kl_identity_request_parse(text, "s3cret", &request, &why) == 200) {
        must(has_secret && strncmp(request.audience, "https://", 8) == 0);
        must(strpbrk(request.audience + 8, ":/") == NULL);
        for (const char *c = request.resource; *c != '\0'; c++) {
            must(*c >= ' ' && *c <= '~');
        }
    } else {
        must(why != NULL);
    }
    kl_free(text);
    return 0;
}
