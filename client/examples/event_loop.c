/*
 * Signs digests and verifies the signatures from a libuv loop. All callbacks run on the loop's
 * thread, so the program needs no locks.
 *
 *   event_loop VAULT KEY [COUNT]
 *
 * It uses the same settings as the kluis command. The key must exist, with the curve P-256.
 */
#define _POSIX_C_SOURCE 200809L /* uv.h needs the POSIX types with -std=c17. */

#include <kluis.h>

#include <stdio.h>
#include <stdlib.h>
#include <uv.h>

enum { AT_ONCE = 16 };

struct service {
    struct kluis_client *client;
    const char *vault, *key;
    uv_poll_t poll;
    unsigned long to_start, in_progress, verified, failed;
};

/* A real service would pass the SHA-256 digest of its message. */
static const uint8_t digest[32] = {1, 2, 3};

static void finish(struct service *s, const char *error)
{
    s->in_progress--;
    if (error == NULL) {
        s->verified++;
    } else if (s->failed++ == 0) {
        fprintf(stderr, "%s\n", error);
    }
}

static void on_verdict(void *arg, enum kluis_status status, bool valid, const char *message)
{
    if (status != KLUIS_OK) {
        finish(arg, message);
    } else {
        finish(arg, valid ? NULL : "the signature is not valid");
    }
}

static void on_signature(void *arg, enum kluis_status status, struct kluis_crypted *signature,
                         const char *message)
{
    struct service *s = arg;

    if (status != KLUIS_OK) {
        finish(s, message);
        return;
    }
    /* A callback may start another call. The library copies the arguments. */
    if (kluis_key_verify_async(s->client, s->vault, s->key, signature->version, "ES256", digest,
                               sizeof digest, signature->value, signature->value_len, NULL, 0,
                               on_verdict, s) != KLUIS_OK) {
        finish(s, kluis_last_error());
    }
    kluis_crypted_free(signature);
}

/* Keeps AT_ONCE signatures in progress, and lets the loop end after the last one. */
static void proceed(struct service *s)
{
    while (s->to_start != 0 && s->in_progress < AT_ONCE) {
        s->to_start--;
        s->in_progress++;
        if (kluis_key_sign_async(s->client, s->vault, s->key, NULL, "ES256", digest, sizeof digest,
                                 NULL, 0, on_signature, s) != KLUIS_OK) {
            finish(s, kluis_last_error()); /* The callback does not run for this call. */
        }
    }
    if (s->in_progress == 0) {
        uv_close((uv_handle_t *)&s->poll, NULL);
    }
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct service *s = poll->data;

    (void)events;
    if (status != 0 || kluis_loop_dispatch(s->client) != KLUIS_OK) {
        fprintf(stderr, "%s\n", status != 0 ? uv_strerror(status) : kluis_last_error());
        uv_close((uv_handle_t *)poll, NULL);
        return;
    }
    proceed(s);
}

/* Runs a loop that watches the client's descriptor, until all work is done. */
static void serve(struct service *s, int fd)
{
    uv_loop_t loop;
    int error = uv_loop_init(&loop);

    if (error == 0) {
        error = uv_poll_init(&loop, &s->poll, fd);
        if (error == 0) {
            s->poll.data = s;
            error = uv_poll_start(&s->poll, UV_READABLE, on_readable);
            proceed(s);
            uv_run(&loop, UV_RUN_DEFAULT);
        }
        uv_loop_close(&loop);
    }
    if (error != 0) {
        fprintf(stderr, "libuv: %s\n", uv_strerror(error));
    }
}

int main(int argc, char **argv)
{
    const unsigned long count = argc > 3 ? strtoul(argv[3], NULL, 10) : 100;
    struct service s = {.to_start = count};
    char err[512];
    int fd;

    if (argc < 3) {
        fprintf(stderr, "usage: event_loop VAULT KEY [COUNT]\n");
        return 2;
    }
    s.vault = argv[1];
    s.key = argv[2];
    if (kluis_open_default(NULL, &s.client, err, sizeof err) != KLUIS_OK) {
        fprintf(stderr, "%s\n", err);
        return 1;
    }
    if (kluis_loop_fd(s.client, &fd) == KLUIS_OK) {
        serve(&s, fd);
    } else {
        fprintf(stderr, "%s\n", kluis_last_error());
    }
    /* The loop no longer watches the descriptor, so the client may close it. Any calls that are
     * still in progress end here, with KLUIS_CANCELLED. */
    kluis_close(s.client);
    printf("%lu signatures verified, %lu failed\n", s.verified, s.failed);
    return s.verified == count ? 0 : 1;
}
