/*
 * Loads libcurl when it is first needed. It brings about 30 other libraries, which would slow down
 * every command, and which a node without outgoing requests should not have beside its keys.
 */
#ifndef KL_FETCH_LIBCURL_H
#define KL_FETCH_LIBCURL_H

#include <curl/curl.h>

/* clang-format off */
#define KL_CURL_FUNCTIONS(X) \
    X(easy_cleanup) X(easy_getinfo) X(easy_init) X(easy_setopt) X(easy_strerror) X(free) \
    X(global_init_mem) X(multi_add_handle) X(multi_cleanup) X(multi_info_read) X(multi_init) \
    X(multi_perform) X(multi_poll) X(multi_remove_handle) X(slist_append) X(slist_free_all) \
    X(url) X(url_cleanup) X(url_get) X(url_set) X(version_info)
/* clang-format on */

struct kl_curl {
#define KL_CURL_MEMBER(name) __typeof__ (&curl_##name)(name);
    KL_CURL_FUNCTIONS(KL_CURL_MEMBER)
#undef KL_CURL_MEMBER
};

/* The functions of libcurl. They may be called once kl_fetch_load() has succeeded. */
extern const struct kl_curl *const kl_curl;

#endif
