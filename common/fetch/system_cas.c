/* Keeps the parsed certificates of the system's CA bundle; see system_cas.h. */
#include "common/fetch/system_cas.h"

#include <openssl/pem.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/stat.h>

static struct {
    pthread_mutex_t lock;
    STACK_OF(X509_INFO) * parsed;
    struct stat file; /* The state of the file before it was parsed. */
} system_cas = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Compares the change time, because a copy can preserve the modification time. */
static bool is_same_file(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_size == b->st_size &&
           a->st_ctim.tv_sec == b->st_ctim.tv_sec && a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

bool kl_system_cas_refresh(const char *path)
{
    char no_password[] = "";
    struct stat now = {0};
    bool usable;

    (void)pthread_mutex_lock(&system_cas.lock);
    if (stat(path, &now) != 0 || system_cas.parsed == NULL ||
        !is_same_file(&now, &system_cas.file)) {
        FILE *file = fopen(path, "re");

        sk_X509_INFO_pop_free(system_cas.parsed, X509_INFO_free);
        system_cas.parsed = NULL;
        system_cas.file = now;
        if (file != NULL) {
            system_cas.parsed = PEM_X509_INFO_read(file, NULL, NULL, no_password);
            (void)fclose(file);
        }
    }
    usable = sk_X509_INFO_num(system_cas.parsed) > 0;
    (void)pthread_mutex_unlock(&system_cas.lock);
    return usable;
}

bool kl_system_cas_add(X509_STORE *store)
{
    bool added = true;

    (void)pthread_mutex_lock(&system_cas.lock);
    for (int i = 0; added && i < sk_X509_INFO_num(system_cas.parsed); i++) {
        X509 *certificate = sk_X509_INFO_value(system_cas.parsed, i)->x509;

        added = certificate == NULL || X509_STORE_add_cert(store, certificate) == 1;
    }
    (void)pthread_mutex_unlock(&system_cas.lock);
    return added;
}
