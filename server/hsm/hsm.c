/*
 * Schedules tasks on the HSM helper processes. Short tasks share two helpers and slow tasks use a
 * third, so that key generation does not delay signatures. Callers wait for a helper only while the
 * HSM makes progress. After a timeout, only one caller at a time probes whether the HSM has
 * recovered.
 */
#include "server/hsm/ask.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "common/os/os.h"
#include "server/crypto/memory.h"
#include "server/hsm/lane.h"
#include "server/hsm/pin.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

enum {
    SHORT_LANES = 2,
    LANES = SHORT_LANES + 1,
    ANSWER_MS = 5000,
    OPEN_TIMES = 3,  /* Loading the module and logging in may take this many answer timeouts. */
    SLOW_TIMES = 12, /* Generating a key may take this many answer timeouts. */
    /* A helper counts as stuck once its task has used 1/STUCK_PART of its timeout. */
    STUCK_PART = 2,
    POLL_MS = 50,
    /* A helper is restarted after this many tasks, because modules leak a little memory per
     * session object until they are unloaded. */
    TASKS_MAX = 100000,
    PATH_LEN = 1024,
    LABEL_LEN = 128,
};

struct place {
    struct kl_lane lane; /* Only the thread that has taken this slot may use the helper. */
    unsigned tasks;      /* Tasks run so far; also private to that thread. */
    uint64_t taken_us;   /* When the slot was taken, or 0 if it is free. */
};

/* The whole struct is allocated in locked key memory, because it holds PINs. */
struct kl_hsm {
    char module[PATH_LEN], pin_file[PATH_LEN], program[PATH_LEN];
    char token[LABEL_LEN], seal_key[LABEL_LEN], wrap_key[LABEL_LEN];
    uint64_t slot, wrap_mechanism;
    bool token_iv;
    unsigned answer_ms;
    pthread_mutex_t lock; /* Guards places[] and hung. */
    pthread_cond_t freed;
    struct place places[LANES];
    bool hung;             /* The most recently finished task timed out. */
    pthread_mutex_t login; /* Guards the PINs below, and allows one login attempt at a time. */
    struct kl_pin pin;     /* The PIN of the login that is in progress. */
    struct kl_pin refused;
    /* The PIN of the last login, if that failed and may have counted as a wrong PIN. */
    struct kl_pin doubted;
    bool counted;         /* The HSM reports a wrong PIN since the login with `doubted`. */
    struct kl_lane trial; /* The helper of kl_hsm_try(). */
    atomic_bool has_refused;
    atomic_bool suspect; /* A task has failed in a way that the HSM may be to blame for. */
};

static bool copy(char *to, size_t len, const char *text)
{
    return text != NULL && (size_t)snprintf(to, len, "%s", text) < len;
}

enum kl_status kl_hsm_new(const struct kl_hsm_options *o, struct kl_hsm **out, char *err,
                          size_t err_len)
{
    struct kl_hsm *h;
    void *p = NULL;

    if (kl_key_memory_new(sizeof *h, &p) != KL_OK) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    h = p;
    /* /proc/self/exe refers to the running program even after an upgrade has replaced its file. */
    if (!copy(h->program, PATH_LEN, o->program != NULL ? o->program : "/proc/self/exe") ||
        !copy(h->module, PATH_LEN, o->module) || !copy(h->pin_file, PATH_LEN, o->pin_file) ||
        !copy(h->token, LABEL_LEN, o->token) || !copy(h->seal_key, LABEL_LEN, o->seal_key) ||
        !copy(h->wrap_key, LABEL_LEN, o->wrap_key)) {
        kl_key_memory_free(h, sizeof *h);
        (void)snprintf(err, err_len, "an HSM path or label is missing or too long");
        return KL_INVALID_ARGUMENT;
    }
    h->slot = o->slot;
    h->wrap_mechanism = o->wrap_mechanism;
    h->token_iv = o->token_iv;
    h->answer_ms = o->answer_ms != 0 ? o->answer_ms : ANSWER_MS;
    (void)pthread_mutex_init(&h->lock, NULL);
    (void)pthread_mutex_init(&h->login, NULL);
    (void)pthread_cond_init(&h->freed, NULL);
    *out = h;
    return KL_OK;
}

void kl_hsm_free(struct kl_hsm *hsm)
{
    if (hsm == NULL) {
        return;
    }
    for (size_t i = 0; i < LANES; i++) {
        kl_lane_stop(&hsm->places[i].lane);
    }
    (void)pthread_cond_destroy(&hsm->freed);
    (void)pthread_mutex_destroy(&hsm->login);
    (void)pthread_mutex_destroy(&hsm->lock);
    kl_key_memory_free(hsm, sizeof *hsm);
}

enum kl_status kl_hsm_check_files(const struct kl_hsm_options *options, char *err, size_t err_len)
{
    struct kl_pin pin;
    enum kl_status st;

    if (access(options->module, R_OK) != 0) {
        (void)snprintf(err, err_len, "pkcs11_module %s: %s", options->module,
                       strerrordesc_np(errno));
        return KL_UNAVAILABLE;
    }
    st = kl_pin_read(options->pin_file, &pin, err, err_len);
    kl_wipe(&pin, sizeof pin);
    return st;
}

char *kl_hsm_wrap_label(struct kl_hsm *hsm)
{
    return hsm->wrap_key;
}

/* ---- helper slots ---- */

static struct timespec in_ms(unsigned ms)
{
    return kl_os_deadline(ms * UINT64_C(1000));
}

/* Returns a free helper slot, or NULL. *stuck is set if waiting for a slot is pointless. The caller
 * holds the lock. */
static struct place *find_place(struct kl_hsm *h, bool slow, bool *stuck)
{
    const uint64_t patience_us = h->answer_ms * 1000ull * (slow ? SLOW_TIMES : 1) / STUCK_PART;
    const uint64_t now_us = kl_hsm_now_us();
    struct place *found = NULL;
    bool asked = false;

    *stuck = true;
    for (size_t i = 0; i < LANES; i++) {
        struct place *p = &h->places[i];

        asked = asked || p->taken_us != 0;
        if (slow != (i >= SHORT_LANES)) {
            continue;
        }
        if (p->taken_us == 0) {
            found = found == NULL ? p : found;
        } else if (now_us - p->taken_us < patience_us) {
            *stuck = h->hung;
        }
    }
    return h->hung && asked ? NULL : found;
}

static enum kl_status take_place(struct kl_hsm *h, bool slow, struct place **out, char *err,
                                 size_t err_len)
{
    const uint64_t until_us = kl_hsm_now_us() + h->answer_ms * 1000ull * (slow ? SLOW_TIMES : 1);
    struct place *p;
    bool stuck = false;

    (void)pthread_mutex_lock(&h->lock);
    while ((p = find_place(h, slow, &stuck)) == NULL && !stuck && kl_hsm_now_us() < until_us) {
        const struct timespec then = in_ms(POLL_MS);

        (void)pthread_cond_clockwait(&h->freed, &h->lock, CLOCK_MONOTONIC, &then);
    }
    if (p != NULL) {
        p->taken_us = kl_hsm_now_us();
    }
    (void)pthread_mutex_unlock(&h->lock);
    if (p == NULL) {
        (void)snprintf(err, err_len, "the HSM %s",
                       stuck ? "does not answer" : "is too busy with other calls");
        return stuck ? KL_UNAVAILABLE : KL_EXHAUSTED;
    }
    *out = p;
    return KL_OK;
}

static void leave_place(struct kl_hsm *h, struct place *p, bool hung)
{
    (void)pthread_mutex_lock(&h->lock);
    p->taken_us = 0;
    h->hung = hung;
    (void)pthread_cond_broadcast(&h->freed);
    (void)pthread_mutex_unlock(&h->lock);
}

/* ---- tasks ---- */

/* Converts a helper's answer to a status, and copies its error message to err. */
static enum kl_status outcome(const Kluis__Hsm__Answer *a, char *err, size_t err_len)
{
    if (a->status == KL_OK) {
        return KL_OK;
    }
    (void)snprintf(err, err_len, "%s", a->why);
    switch (a->status) {
    case KL_FORBIDDEN:
    case KL_NOT_FOUND:
    case KL_INVALID_ARGUMENT:
    case KL_UNIMPLEMENTED:
    case KL_NO_MEMORY:
        return (enum kl_status)a->status;
    default:
        return KL_UNAVAILABLE;
    }
}

/* Starts a helper and logs it in. The caller holds h->login and has read h->pin. */
static enum kl_status log_in(struct kl_hsm *h, struct kl_lane *lane, char *err, size_t err_len)
{
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;
    Kluis__Hsm__Answer *answer = NULL;
    enum kl_status st = kl_lane_start(lane, h->program, err, err_len);

    request.task = KLUIS__HSM__TASK__TASK_OPEN;
    request.module = h->module;
    request.token = h->token;
    request.slot = h->slot;
    request.wrap_mechanism = h->wrap_mechanism;
    request.token_iv = h->token_iv;
    request.pin = (ProtobufCBinaryData){strlen(h->pin.text), (uint8_t *)h->pin.text};
    request.doubted = CRYPTO_memcmp(&h->pin, &h->doubted, sizeof h->pin) == 0;
    if (st == KL_OK) {
        st = kl_lane_ask(lane, &request, h->answer_ms * OPEN_TIMES, &answer, err, err_len);
        if (st != KL_OK || (answer->pin_tried && answer->status != KL_OK)) {
            h->doubted = h->pin;
        } else if (answer->status == KL_OK) {
            kl_wipe(&h->doubted, sizeof h->doubted);
        }
    }
    if (st == KL_OK) {
        st = outcome(answer, err, err_len);
        h->counted = answer->pin_counted;
        if (answer->pin_refused) {
            h->refused = h->pin;
        }
        if (answer->pin_refused || answer->pin_counted) {
            atomic_store(&h->has_refused, true);
        }
    }
    if (st != KL_OK) {
        kl_lane_stop(lane);
    }
    kl_hsm_message_free(answer);
    return st;
}

static enum kl_status open_lane(struct kl_hsm *h, struct kl_lane *lane, char *err, size_t err_len)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&h->login);
    st = kl_pin_read(h->pin_file, &h->pin, err, err_len);
    if (st == KL_OK && CRYPTO_memcmp(&h->pin, &h->refused, sizeof h->pin) == 0) {
        (void)snprintf(err, err_len,
                       "the HSM refused the PIN; no further login is attempted until "
                       "pkcs11_pin_file holds a different PIN");
        st = KL_FORBIDDEN;
    }
    st = st == KL_OK ? log_in(h, lane, err, err_len) : st;
    kl_wipe(&h->pin, sizeof h->pin);
    (void)pthread_mutex_unlock(&h->login);
    return st;
}

static enum kl_status try_once(struct kl_hsm *h, struct kl_lane *lane,
                               const Kluis__Hsm__Request *request, bool slow,
                               Kluis__Hsm__Answer **out, char *err, size_t err_len)
{
    Kluis__Hsm__Answer *answer = NULL;
    enum kl_status st = kl_lane_runs(lane) ? KL_OK : open_lane(h, lane, err, err_len);

    if (st == KL_OK) {
        st = kl_lane_ask(lane, request, h->answer_ms * (slow ? SLOW_TIMES : 1), &answer, err,
                         err_len);
    }
    st = st == KL_OK ? outcome(answer, err, err_len) : st;
    if (st == KL_OK) {
        *out = answer;
        return KL_OK;
    }
    kl_hsm_message_free(answer);
    if (st == KL_UNAVAILABLE || st == KL_NOT_FOUND) {
        /* Restart the helper: some modules detect a reconnected HSM only when they are loaded. */
        kl_lane_stop(lane);
    }
    return st;
}

enum kl_status kl_hsm_ask(struct kl_hsm *hsm, const Kluis__Hsm__Request *request, bool slow,
                          Kluis__Hsm__Answer **out, char *err, size_t err_len)
{
    struct place *p = NULL;
    enum kl_status st = take_place(hsm, slow, &p, err, err_len);
    bool old;

    if (st != KL_OK) {
        return st;
    }
    old = kl_lane_runs(&p->lane);
    st = try_once(hsm, &p->lane, request, slow, out, err, err_len);
    if (old && (st == KL_UNAVAILABLE || st == KL_NOT_FOUND)) {
        /* The helper's session may have expired, so retry with a new one. All tasks are safe to
         * repeat. */
        st = try_once(hsm, &p->lane, request, slow, out, err, err_len);
    }
    /* An HSM that holds only the seal may admit one process at a time, as a YubiHSM 2 on USB does. */
    if (++p->tasks % TASKS_MAX == 0 || hsm->wrap_key[0] == '\0') {
        kl_lane_stop(&p->lane);
    }
    leave_place(hsm, p, st == KL_TIMEOUT);
    if (st != KL_OK && st != KL_INVALID_ARGUMENT && st != KL_UNIMPLEMENTED) {
        atomic_store(&hsm->suspect, true);
    }
    return st == KL_TIMEOUT ? KL_UNAVAILABLE : st;
}

enum kl_status kl_hsm_make_own_key(struct kl_hsm *hsm, const char *label, enum kl_hsm_key_kind kind,
                                   bool *made, char *err, size_t err_len)
{
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;
    Kluis__Hsm__Answer *answer = NULL;
    enum kl_status st;

    request.task = KLUIS__HSM__TASK__TASK_MAKE_OWN;
    request.label = (char *)(uintptr_t)label;
    request.wraps = kind == KL_HSM_WRAP_KEY;
    request.replicable = kind == KL_HSM_REPLICABLE_SEAL_KEY;
    st = kl_hsm_ask(hsm, &request, true, &answer, err, err_len);
    if (st == KL_OK) {
        *made = answer->made;
    }
    kl_hsm_message_free(answer);
    return st;
}

static Kluis__Hsm__Request key_request(Kluis__Hsm__Task task, const char *label)
{
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;

    request.task = task;
    request.label = (char *)(uintptr_t)label;
    return request;
}

/* Copies the seal key out of the answer to a task that has ended with `st`, and frees the answer. */
static enum kl_status take_seal_key(enum kl_status st, Kluis__Hsm__Answer *answer,
                                    uint8_t out[KL_HSM_SEAL_KEY_LEN], char *err, size_t err_len)
{
    if (st == KL_OK && answer->value.len != KL_HSM_SEAL_KEY_LEN) {
        (void)snprintf(err, err_len,
                       "the HSM encrypted %d bytes with the seal key but returned %zu bytes",
                       KL_HSM_SEAL_KEY_LEN, answer->value.len);
        st = KL_UNAVAILABLE;
    }
    if (st == KL_OK) {
        memcpy(out, answer->value.data, KL_HSM_SEAL_KEY_LEN);
    }
    kl_hsm_message_free(answer);
    return st;
}

enum kl_status kl_hsm_seal_key(struct kl_hsm *hsm, const char *label,
                               uint8_t out[KL_HSM_SEAL_KEY_LEN], char *err, size_t err_len)
{
    const Kluis__Hsm__Request request =
        key_request(KLUIS__HSM__TASK__TASK_SEAL_KEY, label == NULL ? hsm->seal_key : label);
    Kluis__Hsm__Answer *answer = NULL;
    const enum kl_status st = kl_hsm_ask(hsm, &request, false, &answer, err, err_len);

    return take_seal_key(st, answer, out, err, err_len);
}

/* ---- health ---- */

void kl_hsm_try(struct kl_hsm *hsm, const char *seal_label, uint8_t seal_key[KL_HSM_SEAL_KEY_LEN],
                struct kl_hsm_trial *out)
{
    Kluis__Hsm__Request request = key_request(KLUIS__HSM__TASK__TASK_LOOK, hsm->wrap_key);
    Kluis__Hsm__Answer *answer = NULL;

    *out = (struct kl_hsm_trial){.seal = KL_OK, .wrap = KL_OK};
    out->login = open_lane(hsm, &hsm->trial, out->why, sizeof out->why);
    if (out->login != KL_OK) {
        out->login = kl_hsm_pin_is_refused(hsm) ? KL_FORBIDDEN : out->login;
        out->seal = seal_label == NULL ? KL_OK : out->login;
        out->wrap = out->login;
        return;
    }
    if (hsm->wrap_key[0] != '\0') {
        out->wrap = try_once(hsm, &hsm->trial, &request, false, &answer, out->why, sizeof out->why);
        kl_hsm_message_free(answer);
        answer = NULL;
    }
    if (seal_label != NULL) {
        request = key_request(KLUIS__HSM__TASK__TASK_SEAL_KEY,
                              seal_label[0] == '\0' ? hsm->seal_key : seal_label);
        out->seal = try_once(hsm, &hsm->trial, &request, false, &answer, out->why, sizeof out->why);
        out->seal = take_seal_key(out->seal, answer, seal_key, out->why, sizeof out->why);
    }
    kl_lane_stop(&hsm->trial);
}

bool kl_hsm_task_has_failed(struct kl_hsm *hsm)
{
    return atomic_exchange(&hsm->suspect, false);
}

void kl_hsm_forget_refusal(struct kl_hsm *hsm)
{
    (void)pthread_mutex_lock(&hsm->login);
    kl_wipe(&hsm->refused, sizeof hsm->refused);
    kl_wipe(&hsm->doubted, sizeof hsm->doubted);
    (void)pthread_mutex_unlock(&hsm->login);
}

bool kl_hsm_pin_is_refused(struct kl_hsm *hsm)
{
    char err[KL_HSM_WHY_LEN];
    bool refused;

    if (!atomic_load(&hsm->has_refused)) {
        return false;
    }
    (void)pthread_mutex_lock(&hsm->login);
    refused = kl_pin_read(hsm->pin_file, &hsm->pin, err, sizeof err) == KL_OK &&
              (CRYPTO_memcmp(&hsm->pin, &hsm->refused, sizeof hsm->pin) == 0 ||
               (hsm->counted && CRYPTO_memcmp(&hsm->pin, &hsm->doubted, sizeof hsm->pin) == 0));
    kl_wipe(&hsm->pin, sizeof hsm->pin);
    (void)pthread_mutex_unlock(&hsm->login);
    return refused;
}
