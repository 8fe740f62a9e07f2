/*
 * The C service of test_spreading.py. It keeps one client, with settings from the environment, and
 * makes a round of calls for each character on its standard input:
 *   a  signs with concurrent asynchronous calls     l  signs with one call at a time
 *   b  signs with blocking calls on many threads    g  gets the key once
 * Each call prints its status and "ADDRESS=STATUS" for each attempt. An empty line ends a round.
 */
#include "client/include/kluis.h"

#include <assert.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <string.h>

enum { TIMEOUT_MS = 60000, CONCURRENT = 9, CALLS_EACH = 20 };

static const uint8_t digest[32];

static void print_trace(void *arg, const struct kluis_trace *trace)
{
    (void)arg;
    if (strstr(trace->method, ".Keys/") == NULL) {
        return;
    }
    flockfile(stdout);
    (void)printf("%s", kluis_status_name(trace->status));
    for (size_t i = 0; i < trace->tries_n; i++) {
        (void)printf(" %s=%s", trace->tries[i]->address,
                     kluis_status_name(trace->tries[i]->status));
    }
    (void)printf("\n");
    funlockfile(stdout);
}

static void *sign_in_sequence(void *client)
{
    for (int i = 0; i < CALLS_EACH; i++) {
        struct kluis_crypted *signature = NULL;

        if (kluis_key_sign(client, "team", "rsa", NULL, "RS256", digest, sizeof digest, TIMEOUT_MS,
                           &signature) == KLUIS_OK) {
            kluis_crypted_free(signature);
        }
    }
    return NULL;
}

static void sign_on_threads(struct kluis_client *client)
{
    pthread_t threads[CONCURRENT];

    for (int i = 0; i < CONCURRENT; i++) {
        const int error = pthread_create(&threads[i], NULL, sign_in_sequence, client);

        assert(error == 0);
    }
    for (int i = 0; i < CONCURRENT; i++) {
        (void)pthread_join(threads[i], NULL);
    }
}

static void on_signed(void *ended, enum kluis_status status, struct kluis_crypted *signature,
                      const char *message)
{
    (void)status;
    (void)message;
    kluis_crypted_free(signature);
    (void)sem_post(ended);
}

static void sign_asynchronously(struct kluis_client *client, sem_t *ended)
{
    for (int i = 0; i < CONCURRENT * (CALLS_EACH + 1); i++) {
        if (i >= CONCURRENT) {
            (void)sem_wait(ended);
        }
        if (i < CONCURRENT * CALLS_EACH) {
            const enum kluis_status st =
                kluis_key_sign_async(client, "team", "rsa", NULL, "RS256", digest, sizeof digest,
                                     NULL, TIMEOUT_MS, on_signed, ended);

            assert(st == KLUIS_OK);
        }
    }
}

int main(void)
{
    const struct kluis_open_options options = {.size = sizeof options,
                                               .base = {.timeout_ms = TIMEOUT_MS},
                                               .flags = KLUIS_OPEN_USE_ENVIRONMENT};
    struct kluis_client *client = NULL;
    sem_t ended;

    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    if (sem_init(&ended, 0, 0) != 0 || kluis_open_with(&options, &client, NULL, 0) != KLUIS_OK) {
        (void)fprintf(stderr, "cannot start: %s\n", kluis_last_error());
        return 1;
    }
    kluis_on_trace(client, print_trace, NULL);
    for (int round = getchar(); round != EOF; round = getchar()) {
        struct kluis_key *key = NULL;

        if (round == 'a') {
            sign_asynchronously(client, &ended);
        } else if (round == 'b') {
            sign_on_threads(client);
        } else if (round == 'l') {
            (void)sign_in_sequence(client);
        } else if (kluis_key_get(client, "team", "rsa", NULL, 0, &key) == KLUIS_OK) {
            kluis_key_free(key);
        }
        (void)printf("\n");
    }
    kluis_close(client);
    return 0;
}
