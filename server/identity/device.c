/* Stores, approves and completes pending device logins. */
#include "server/identity/device.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "server/identity/cluster_key.h"
#include "server/identity/ticket.h"

#include <ctype.h>
#include <stdio.h>

/* The alphabet of user codes. It has no vowels, so that codes never spell words, and no easily
 * confused letters. */
static const char letters[] = "BCDFGHJKLMNPQRSTVWXZ";
enum { LETTERS = sizeof letters - 1, SWEEP_MAX = 32 };

static const char prefix[] = "device/";

/* ---- names ---- */

/* Normalizes a user code to its capital letters, without dashes or spaces. Returns false if the
 * text is not a valid user code. */
static bool read_code(const char *text, char out[KL_USER_CODE_LEN + 1])
{
    size_t n = 0;

    for (; *text != '\0'; text++) {
        const char c = (char)toupper((unsigned char)*text);

        if (c == '-' || c == ' ') {
            continue;
        }
        if (n == KL_USER_CODE_LEN || strchr(letters, c) == NULL) {
            return false;
        }
        out[n++] = c;
    }
    out[n] = '\0';
    return n == KL_USER_CODE_LEN;
}

static enum kl_status name_of(const uint8_t key[32], const char *code,
                              char name[KL_OBJECT_NAME_MAX + 1])
{
    char digest[KL_DIGEST_HEX_LEN + 1];
    enum kl_status st = kl_short_digest(key, 'u', code, digest);

    if (st == KL_OK) {
        (void)snprintf(name, KL_OBJECT_NAME_MAX + 1, "%s%s", prefix, digest);
    }
    return st;
}

static enum kl_status read_waiting(const struct kl_login *l, const char *name,
                                   struct kl_metadata_entry *out)
{
    const Kluis__Item__Assertion *a;
    enum kl_status st = kl_metadata_get(l->view, l->arena, KL_ITEM_ASSERTION, name, out);

    a = out->value;
    return st == KL_OK && (a == NULL || a->device == NULL || a->expires_ms <= l->now_ms)
               ? KL_NOT_FOUND
               : st;
}

/* ---- starting a device login ---- */

struct pending_count {
    uint64_t now_ms;
    struct kl_changes *changes;
    size_t n, swept;
};

/* Counts the pending device logins and deletes some expired ones, so that they do not pile up under
 * heavy use. */
static bool visit_pending(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__Assertion *a = value;
    struct pending_count *w = arg;

    if (a->expires_ms <= w->now_ms && w->swept < SWEEP_MAX) {
        kl_changes_delete(w->changes, record);
        w->swept++;
    } else {
        w->n++;
    }
    return true;
}

static enum kl_status draw(const struct kl_login *l, char code[KL_USER_CODE_LEN + 1])
{
    uint8_t random[8];
    uint64_t left;
    enum kl_status st = l->entropy->fill(l->entropy->ctx, random, sizeof random);

    /* There are only 20^8 codes, so the modulo bias of a 64-bit number is negligible. */
    left = kl_get_be64(random);
    for (size_t i = 0; i < KL_USER_CODE_LEN; i++, left /= LETTERS) {
        code[i] = letters[left % LETTERS];
    }
    code[KL_USER_CODE_LEN] = '\0';
    return st;
}

enum kl_status kl_device_begin(const struct kl_login *l, const char *app, const char *audience,
                               const char *address, struct kl_changes *changes,
                               struct kl_buf *device_code, char user_code[KL_USER_CODE_LEN + 2],
                               uint64_t *expires_ms)
{
    Kluis__Item__Assertion waits = KLUIS__ITEM__ASSERTION__INIT;
    Kluis__Item__Device device = KLUIS__ITEM__DEVICE__INIT;
    Kluis__Item__Ticket ticket = KLUIS__ITEM__TICKET__INIT;
    struct pending_count w = {.now_ms = l->now_ms, .changes = changes};
    char code[KL_USER_CODE_LEN + 1];
    char name[KL_OBJECT_NAME_MAX + 1];
    uint8_t key[32];
    enum kl_status st =
        kl_item_scan(l->view, kl_metadata_id(), KL_ITEM_ASSERTION, prefix, visit_pending, &w);

    if (st == KL_OK && w.n >= KL_DEVICES_MAX) {
        st = KL_EXHAUSTED;
    }
    st = st == KL_OK ? kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, changes, key) : st;
    st = st == KL_OK ? draw(l, code) : st;
    st = st == KL_OK ? name_of(key, code, name) : st;
    if (st == KL_OK) {
        *expires_ms = l->now_ms + KL_DEVICE_LIFE_MS;
        device.app = ticket.app = kl_pb_text(app);
        device.address = kl_pb_text(address);
        ticket.audience = kl_pb_text(audience);
        waits.device = &device;
        waits.expires_ms = ticket.ends_ms = *expires_ms;
        ticket.id = name;
        kl_changes_put(changes, KL_ITEM_ASSERTION, name, NULL, &waits.base);
        (void)snprintf(user_code, KL_USER_CODE_LEN + 2, "%.4s-%.4s", code, code + 4);
        st = kl_ticket_write(key, KL_TICKET_DEVICE, &ticket, device_code);
    }
    kl_wipe(key, sizeof key);
    return st;
}

/* ---- approving and completing a device login ---- */

enum kl_status kl_device_find(const struct kl_login *l, const char *user_code,
                              struct kl_metadata_entry *out)
{
    char code[KL_USER_CODE_LEN + 1];
    char name[KL_OBJECT_NAME_MAX + 1];
    uint8_t key[32];
    enum kl_status st;

    *out = (struct kl_metadata_entry){NULL, NULL};
    if (!read_code(user_code, code)) {
        return KL_NOT_FOUND;
    }
    st = kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, NULL, key);
    st = st == KL_OK ? name_of(key, code, name) : st;
    kl_wipe(key, sizeof key);
    return st == KL_OK ? kl_device_read(l, name, out) : st;
}

enum kl_status kl_device_read(const struct kl_login *l, const char *name,
                              struct kl_metadata_entry *out)
{
    enum kl_status st = read_waiting(l, name, out);

    return st == KL_OK && ((const Kluis__Item__Assertion *)out->value)->device->principal_id[0] != 0
               ? KL_NOT_FOUND /* A user has already approved this login. */
               : st;
}

enum kl_status kl_device_allow(const struct kl_login *l, const struct kl_metadata_entry *pending,
                               const struct kl_session *session, struct kl_changes *changes)
{
    Kluis__Item__Assertion now = *(const Kluis__Item__Assertion *)pending->value;
    Kluis__Item__Device device = *now.device;
    const enum kl_status st = kl_session_serial(l, session, &device.revocation_serial);

    if (st != KL_OK) {
        return st;
    }
    device.principal_id = ((const Kluis__Item__Principal *)session->who.value)->id;
    device.credential_id = kl_pb_text(session->credential_id);
    device.groups = kl_pb_text(session->groups);
    now.device = &device;
    kl_changes_put(changes, KL_ITEM_ASSERTION, pending->record->name, pending->record, &now.base);
    return KL_OK;
}

enum kl_status kl_device_take(const struct kl_login *l, const Kluis__Item__Ticket *ticket,
                              struct kl_changes *changes, struct kl_session *session,
                              char principal_id[KL_UUID_LEN + 1])
{
    struct kl_metadata_entry e;
    enum kl_status st = read_waiting(l, ticket->id, &e);

    if (st == KL_NOT_FOUND) {
        session->device = KL_DEVICE_EXPIRED;
        st = KL_OK;
    } else if (st == KL_OK) {
        const Kluis__Item__Device *d = ((const Kluis__Item__Assertion *)e.value)->device;

        session->device = d->principal_id[0] == '\0' ? KL_DEVICE_PENDING : KL_DEVICE_NONE;
        (void)snprintf(principal_id, KL_UUID_LEN + 1, "%s", d->principal_id);
        (void)snprintf(session->credential_id, sizeof session->credential_id, "%s",
                       d->credential_id);
        (void)snprintf(session->groups, sizeof session->groups, "%s", d->groups);
        session->revocation_serial = d->revocation_serial;
        if (session->device == KL_DEVICE_NONE) {
            kl_changes_delete(changes, e.record);
        }
    }
    return st;
}
