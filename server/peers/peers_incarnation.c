/*
 * Compares incarnation counters, and reads and writes the file that holds them; see
 * peers_incarnation.h.
 */
#include "server/peers/peers_incarnation.h"

#include "common/bytes.h"
#include "common/os/replace.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    HEAD_LEN = 32,
    INCARNATION_LEN = 48,
    DIGEST_LEN = 32,
    DIGEST_AT = KL_INCARNATIONS_SLOT - DIGEST_LEN,
    PATH_LEN = 1200,
};

_Static_assert(HEAD_LEN + KL_INCARNATIONS_MAX * INCARNATION_LEN <= DIGEST_AT,
               "a slot must have room for all remembered nodes");

static const char magic[] = "kluislv1";

/* ---- checking and remembering the peers' counters ---- */

bool kl_incarnation_is_stale(const struct kl_incarnation *known, const uint8_t uuid[KL_ID_LEN],
                             uint64_t instance, uint64_t found)
{
    return found != 0 && known != NULL && known->instance != instance &&
           found < known->incarnation && memcmp(known->uuid, uuid, KL_ID_LEN) == 0;
}

const struct kl_incarnation *kl_incarnations_of(const struct kl_incarnations *l, uint64_t node)
{
    for (size_t i = 0; i < l->known_n; i++) {
        if (l->known[i].node == node) {
            return &l->known[i];
        }
    }
    return NULL;
}

void kl_incarnations_admit(struct kl_incarnations *l, uint64_t node, const uint8_t uuid[KL_ID_LEN],
                           uint64_t instance, uint64_t found)
{
    const struct kl_incarnation *known = kl_incarnations_of(l, node);
    struct kl_incarnation incarnation = {.node = node, .instance = instance, .incarnation = found};
    size_t at = known == NULL ? 0 : (size_t)(known - l->known);

    memcpy(incarnation.uuid, uuid, KL_ID_LEN);
    if (known != NULL && memcmp(known->uuid, uuid, KL_ID_LEN) == 0 && known->incarnation > found) {
        incarnation.incarnation = known->incarnation;
    }
    /* Remove the node's old entry or, if the table is full, the least recently admitted one. */
    if (known != NULL || l->known_n == KL_INCARNATIONS_MAX) {
        memmove(&l->known[at], &l->known[at + 1], (l->known_n - at - 1) * sizeof l->known[0]);
        l->known_n--;
    }
    l->known[l->known_n++] = incarnation;
}

void kl_incarnations_outdate(struct kl_incarnations *l, uint64_t node)
{
    for (size_t i = 0; i < l->known_n; i++) {
        if (l->known[i].node == node) {
            l->known[i].instance = 0;
            l->known[i].incarnation = UINT64_MAX;
        }
    }
}

bool kl_incarnations_heard(struct kl_incarnations *l, uint64_t node, uint64_t instance,
                           uint64_t incarnation)
{
    for (size_t i = 0; i < l->known_n; i++) {
        struct kl_incarnation *k = &l->known[i];

        if (k->node == node && k->instance == instance && k->incarnation < incarnation) {
            k->incarnation = incarnation;
            return true;
        }
    }
    return false;
}

/* ---- the file ---- */

static bool digest_of(const uint8_t slot[KL_INCARNATIONS_SLOT], uint8_t out[DIGEST_LEN])
{
    return EVP_Digest(slot, DIGEST_AT, out, NULL, EVP_sha256(), NULL) == 1;
}

void kl_incarnations_pack(const struct kl_incarnations *l, uint64_t incarnation,
                          uint8_t slot[KL_INCARNATIONS_SLOT])
{
    uint8_t *p = slot + HEAD_LEN;

    memset(slot, 0, KL_INCARNATIONS_SLOT);
    memcpy(slot, magic, 8);
    kl_put_be64(slot + 8, l->writes + 1);
    kl_put_be64(slot + 16, incarnation);
    kl_put_be32(slot + 24, l->timeout_ms);
    kl_put_be32(slot + 28, (uint32_t)l->known_n);
    for (size_t i = 0; i < l->known_n; i++, p += INCARNATION_LEN) {
        kl_put_be64(p, l->known[i].node);
        kl_put_be64(p + 8, l->known[i].instance);
        kl_put_be64(p + 16, l->known[i].incarnation);
        memcpy(p + 32, l->known[i].uuid, KL_ID_LEN);
    }
    /* If hashing fails, the slot has no valid digest and is ignored when the file is read. */
    (void)!digest_of(slot, slot + DIGEST_AT);
}

/* Maps errno after a failed write to KL_NO_SPACE or KL_IO. */
static enum kl_status failed(void)
{
    return errno == ENOSPC || errno == EDQUOT ? KL_NO_SPACE : KL_IO;
}

enum kl_status kl_incarnations_write(int fd, const uint8_t slot[KL_INCARNATIONS_SLOT])
{
    off_t at = (off_t)(kl_get_be64(slot + 8) % 2) * KL_INCARNATIONS_SLOT;

    errno = ENOSPC; /* A short write does not set errno; treat it as a full disk. */
    if (pwrite(fd, slot, KL_INCARNATIONS_SLOT, at) != KL_INCARNATIONS_SLOT || fdatasync(fd) != 0) {
        return failed();
    }
    return KL_OK;
}

void kl_incarnations_written(struct kl_incarnations *l, uint64_t incarnation)
{
    l->writes++;
    l->incarnation = incarnation;
}

/* Loads a slot of the file into `l` if its digest is valid and it is newer than the slot already
 * loaded. */
static void take_slot(struct kl_incarnations *l, const uint8_t slot[KL_INCARNATIONS_SLOT])
{
    const uint8_t *p = slot + HEAD_LEN;
    uint64_t writes = kl_get_be64(slot + 8);
    uint32_t n = kl_get_be32(slot + 28);
    uint8_t digest[DIGEST_LEN];

    if (memcmp(slot, magic, 8) != 0 || !digest_of(slot, digest) ||
        memcmp(digest, slot + DIGEST_AT, DIGEST_LEN) != 0 || n > KL_INCARNATIONS_MAX ||
        writes <= l->writes) {
        return;
    }
    l->writes = writes;
    l->incarnation = kl_get_be64(slot + 16);
    l->timeout_ms = kl_get_be32(slot + 24);
    l->known_n = n;
    for (size_t i = 0; i < n; i++, p += INCARNATION_LEN) {
        l->known[i] = (struct kl_incarnation){.node = kl_get_be64(p),
                                              .instance = kl_get_be64(p + 8),
                                              .incarnation = kl_get_be64(p + 16)};
        memcpy(l->known[i].uuid, p + 32, KL_ID_LEN);
    }
}

/* Loads the newer valid slot of the file. Returns KL_CORRUPT if neither slot is valid. */
static enum kl_status load(struct kl_incarnations *l)
{
    uint8_t slot[KL_INCARNATIONS_SLOT];

    for (off_t i = 0; i < 2; i++) {
        ssize_t n = pread(l->fd, slot, sizeof slot, i * KL_INCARNATIONS_SLOT);

        if (n < 0) {
            return KL_IO;
        }
        if (n == KL_INCARNATIONS_SLOT) {
            take_slot(l, slot);
        }
    }
    return l->writes == 0 ? KL_CORRUPT : KL_OK;
}

/* Creates the incarnation file. Both slots are written at once, so that later updates need no new
 * disk space. */
static enum kl_status make(struct kl_incarnations *l, const char *dir, const char *path)
{
    uint8_t slots[2][KL_INCARNATIONS_SLOT];

    for (unsigned i = 0; i < 2; i++) {
        kl_incarnations_pack(l, KL_INCARNATIONS_UNCOUNTED, slots[(l->writes + 1) % 2]);
        kl_incarnations_written(l, KL_INCARNATIONS_UNCOUNTED);
    }
    if (!kl_os_replace(dir, strrchr(path, '/') + 1, kl_bytes_of(slots, sizeof slots))) {
        return failed();
    }
    l->fd = open(path, O_RDWR | O_CLOEXEC);
    return l->fd < 0 ? KL_IO : KL_OK;
}

/* Opens the incarnation file, or creates it if it is missing or corrupt. A file that exists but
 * cannot be opened is never replaced, because peers would then permanently reject this directory as
 * an old copy. */
static enum kl_status open_file(struct kl_incarnations *l, const char *dir, const char *path)
{
    enum kl_status st = KL_CORRUPT;

    l->fd = open(path, O_RDWR | O_CLOEXEC);
    if (l->fd < 0 && errno != ENOENT) {
        return KL_IO;
    }
    if (l->fd >= 0) {
        st = load(l);
    }
    /* The file is corrupt or missing, so restart the counter. Peers that remember a higher value
     * will reject this node. */
    if (st == KL_CORRUPT) {
        kl_incarnations_close(l);
        st = make(l, dir, path);
    }
    return st;
}

enum kl_status kl_incarnations_open(const char *dir, uint32_t timeout_ms,
                                    struct kl_incarnations *out, char *err, size_t err_len)
{
    struct kl_incarnations l = {.fd = -1, .timeout_ms = timeout_ms};
    uint8_t slot[KL_INCARNATIONS_SLOT];
    char path[PATH_LEN];
    enum kl_status st;
    int n = snprintf(path, sizeof path, "%s/lives", dir);

    *out = l;
    if (n <= 0 || (size_t)n >= sizeof path) {
        (void)snprintf(err, err_len, "%s: path too long", dir);
        return KL_IO;
    }
    st = open_file(&l, dir, path);
    if (st == KL_OK) {
        l.found = l.incarnation;
        if (l.timeout_ms < timeout_ms) {
            l.timeout_ms = timeout_ms;
        }
        *out = l;
        kl_incarnations_pack(&l, l.incarnation + 1, slot);
        st = kl_incarnations_write(l.fd, slot);
    }
    if (st == KL_OK) {
        kl_incarnations_written(out, l.incarnation + 1);
        return KL_OK;
    }
    (void)snprintf(err, err_len, "%s: %s", path, strerror(errno));
    if (out->fd < 0) {
        kl_incarnations_close(&l);
    }
    return st;
}

void kl_incarnations_close(struct kl_incarnations *l)
{
    if (l->fd >= 0) {
        (void)close(l->fd);
        l->fd = -1;
    }
}

bool kl_incarnations_peek(const char *dir, struct kl_incarnations *out)
{
    struct kl_incarnations l = {.fd = -1};
    char path[PATH_LEN];
    bool stored;

    (void)snprintf(path, sizeof path, "%s/lives", dir);
    l.fd = open(path, O_RDONLY | O_CLOEXEC);
    stored = l.fd >= 0 && load(&l) == KL_OK;
    kl_incarnations_close(&l);
    *out = l;
    return stored;
}
