/* Loads and initialises libcurl; see libcurl.h. */
#include "common/fetch/libcurl.h"

#include "common/alloc.h"
#include "common/fetch/fetch.h"

#include <dlfcn.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdalign.h>
#include <stdio.h>
#include <string.h>

enum { BLOCK_HEAD = alignof(max_align_t), VERSION_MIN = CURL_VERSION_BITS(7, 76, 0) };

static struct {
    pthread_mutex_t lock;
    bool loaded;
    struct kl_curl functions;
} libcurl = {.lock = PTHREAD_MUTEX_INITIALIZER};

const struct kl_curl *const kl_curl = &libcurl.functions;

/* ---- libcurl's memory ---- */

/* libcurl copies passwords and bodies, and does not wipe the copies. Each of its blocks therefore
 * starts with its size, so that block_free() can wipe it. */
static void *block_calloc(size_t count, size_t size)
{
    const size_t n = count * size;
    uint8_t *block =
        size != 0 && count > (SIZE_MAX - BLOCK_HEAD) / size ? NULL : kl_calloc(1, BLOCK_HEAD + n);

    if (block == NULL) {
        return NULL;
    }
    memcpy(block, &n, sizeof n);
    return block + BLOCK_HEAD;
}

static void *block_malloc(size_t n)
{
    return block_calloc(1, n);
}

static size_t block_size(const void *p)
{
    size_t n;

    memcpy(&n, (const uint8_t *)p - BLOCK_HEAD, sizeof n);
    return n;
}

static void block_free(void *p)
{
    if (p != NULL) {
        kl_wipe(p, block_size(p));
        kl_free((uint8_t *)p - BLOCK_HEAD);
    }
}

static void *block_realloc(void *p, size_t n)
{
    void *to = block_malloc(n);

    if (to != NULL && p != NULL) {
        memcpy(to, p, n < block_size(p) ? n : block_size(p));
        block_free(p);
    }
    return to;
}

static char *block_strdup(const char *text)
{
    const size_t n = strlen(text) + 1;
    char *to = block_malloc(n);

    return to == NULL ? NULL : memcpy(to, text, n);
}

/* ---- loading ---- */

/* Returns NULL, or why this libcurl is unusable. fetch.c passes libcurl's TLS contexts to our
 * OpenSSL, so both must be the same library. */
static const char *check_version(const curl_version_info_data *info)
{
    char ours[32];

    if (info->version_num < VERSION_MIN) {
        return "it is too old";
    }
    (void)snprintf(ours, sizeof ours, "OpenSSL/%u.", OPENSSL_version_major());
    return info->ssl_version == NULL || strstr(info->ssl_version, ours) == NULL
               ? "it is not built with the same major version of OpenSSL as kluis"
               : NULL;
}

/* Returns NULL, or the cause of the failure. The library is never unloaded. */
static const char *load(void)
{
#define SYMBOL(name) {"curl_" #name, offsetof(struct kl_curl, name)},
    static const struct {
        const char *name;
        size_t offset;
    } symbols[] = {KL_CURL_FUNCTIONS(SYMBOL)};
#undef SYMBOL
    void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
    const curl_version_info_data *info;
    const char *cause;

    if (library == NULL) {
        cause = dlerror();
        return cause == NULL ? "the cause is unknown" : cause;
    }
    for (size_t i = 0; i < sizeof symbols / sizeof symbols[0]; i++) {
        const void *function = dlsym(library, symbols[i].name);

        if (function == NULL) {
            return "it lacks a function";
        }
        memcpy((char *)&libcurl.functions + symbols[i].offset, (const void *)&function,
               sizeof function);
    }
    if (kl_curl->global_init_mem(CURL_GLOBAL_DEFAULT, block_malloc, block_free, block_realloc,
                                 block_strdup, block_calloc) != CURLE_OK) {
        return "its initialisation failed";
    }
    info = kl_curl->version_info(CURLVERSION_NOW); /* In 7.76, this is not thread-safe. */
    cause = check_version(info);
    libcurl.functions.ca_file = cause == NULL ? info->cainfo : NULL;
    return cause;
}

bool kl_fetch_load(char *why, size_t why_len)
{
    const char *cause;

    (void)pthread_mutex_lock(&libcurl.lock);
    cause = libcurl.loaded ? NULL : load();
    libcurl.loaded = cause == NULL;
    (void)pthread_mutex_unlock(&libcurl.lock);
    if (cause != NULL && why != NULL) {
        (void)snprintf(why, why_len, "cannot load libcurl (%.120s); install libcurl 7.76 or later",
                       cause);
    }
    return cause == NULL;
}
