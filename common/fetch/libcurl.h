/*
 * Loads libcurl when it is first needed. It brings about 30 other libraries, which would slow down
 * every command, and which a node without outgoing requests should not have beside its keys.
 */
#ifndef KL_FETCH_LIBCURL_H
#define KL_FETCH_LIBCURL_H

/* CURLOPT_PROTOCOLS is deprecated, but libcurl 7.76 lacks its replacement. */
#define CURL_DISABLE_DEPRECATION
#include <curl/curl.h>

#if !CURL_AT_LEAST_VERSION(7, 87, 0)
/* The program may run with a newer libcurl than it was compiled with. */
#define CURLOPT_CA_CACHE_TIMEOUT ((CURLoption)(CURLOPTTYPE_LONG + 321))
#define CURLOPT_QUICK_EXIT       ((CURLoption)(CURLOPTTYPE_LONG + 322))
#endif
#if !CURL_AT_LEAST_VERSION(8, 20, 0)
#define CURLMOPT_QUICK_EXIT ((CURLMoption)(CURLOPTTYPE_LONG + 21))
#endif

/* clang-format off */
#define KL_CURL_FUNCTIONS(X) \
    X(easy_cleanup) X(easy_getinfo) X(easy_init) X(easy_setopt) X(easy_strerror) X(free) \
    X(global_init_mem) X(multi_add_handle) X(multi_cleanup) X(multi_info_read) X(multi_init) \
    X(multi_perform) X(multi_poll) X(multi_remove_handle) X(multi_setopt) X(slist_append) \
    X(slist_free_all) X(url) X(url_cleanup) X(url_get) X(url_set) X(version_info)
/* clang-format on */

struct kl_curl {
#define KL_CURL_MEMBER(name) __typeof__ (&curl_##name)(name);
    KL_CURL_FUNCTIONS(KL_CURL_MEMBER)
#undef KL_CURL_MEMBER
    const char *ca_file; /* The system's CA file, or NULL if libcurl was built without one. */
};

/* The functions of libcurl. They may be called once kl_fetch_load() has succeeded. */
extern const struct kl_curl *const kl_curl;

#endif
