/*
 * Counts failed logins in "accounts". Each pair of address and name has an account of its failures,
 * and each address has an account of the different names for which it failed. A client secret
 * or certificate has a third account, which alone counts its repetitions. Every full minute without
 * a failure removes one from a count.
 * A table has no locks: an account is two words, each updated atomically. Its owner is identified
 * by 64 bits of a digest in the first word and 16 more in the second. A lookup during the
 * reassignment of an account finds nothing, so a failure may be missed, but it is never charged to
 * another owner.
 */
#include "server/auth/login_throttle.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "common/limits.h"
#include "common/names.h"
#include "common/proxies.h"

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/x509v3.h>
#include <stdatomic.h>
#include <stdio.h>

enum {
    ACCOUNTS = 4096, /* At 16 bytes each, a table takes 64 KiB. */
    FREE_TRIES = 5,  /* Failures of one address for one name before delays begin. */
    FREE_NAMES = 50, /* Different names for which one address may fail before delays begin. */
    STEPS = 7,       /* The delay doubles in this many steps, from 1 s to WAIT_MAX_S. */
    WAIT_MAX_S = 60,
    FORGIVE_MS = 60000,
    /* Time reserved for one attempt in progress; concurrent attempts wait this long. */
    TRY_MS = 1000,
    HOST_MAX = 64,
    DIGEST_LEN = 32,
};

struct account {
    _Atomic uint64_t id;
    _Atomic uint64_t state;
};
struct kl_login_throttle {
    struct account accounts[ACCOUNTS];
    struct account credentials[ACCOUNTS]; /* separate, so that they evict none of the above */
};

/* The digest that identifies the owner of an account. */
struct owner {
    uint64_t id;
    uint16_t check;
};

/* The unpacked second word of an account. The members take 16, 6 and 42 bits; 42 bits of
 * milliseconds last 139 years. */
struct state {
    uint16_t check;
    unsigned wrong;
    uint64_t until_ms; /* Earliest time of the next attempt. */
};

static uint64_t pack(struct state s)
{
    return (uint64_t)s.check << 48 | (uint64_t)s.wrong << 42 | (s.until_ms & ((1ull << 42) - 1));
}

static struct state unpack(uint64_t word)
{
    return (struct state){(uint16_t)(word >> 48), (unsigned)(word >> 42 & 63),
                          word & ((1ull << 42) - 1)};
}

enum kl_status kl_login_throttle_new(struct kl_login_throttle **out)
{
    struct kl_login_throttle *login_throttle = kl_calloc(1, sizeof *login_throttle);

    if (login_throttle == NULL) {
        return KL_NO_MEMORY;
    }
    *out = login_throttle;
    return KL_OK;
}

void kl_login_throttle_free(struct kl_login_throttle *login_throttle)
{
    kl_free(login_throttle);
}

/* ---- identifying the owner of an account ---- */

/* Extracts the host from an address such as "1.2.3.4:5", "[::1]:5" or "::1", dropping the port,
 * brackets and zone. */
static void host_of(const char *address, char out[HOST_MAX])
{
    const char *colon = strchr(address, ':');
    size_t n;

    if (address[0] == '[') {
        address++;
        n = strcspn(address, "]%");
    } else if (colon != NULL && strchr(colon + 1, ':') == NULL) {
        n = (size_t)(colon - address);
    } else {
        n = strcspn(address, "%");
    }
    (void)snprintf(out, HOST_MAX, "%.*s", (int)(n < HOST_MAX ? n : HOST_MAX - 1), address);
}

/* Writes the bytes that identify a client's network, and returns their number. These are the whole
 * IPv4 address (even if mapped into IPv6), or the /64 prefix of IPv6, which usually belongs to one
 * customer. Text that is not an IP address is used unchanged. */
static size_t place_of(const char *address, uint8_t out[HOST_MAX])
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    char host[HOST_MAX];
    ASN1_OCTET_STRING *ip;
    struct kl_bytes part;

    host_of(kl_proxies_last_known(address), host);
    ip = a2i_IPADDRESS(host);
    part = ip == NULL ? kl_bytes_str(host)
                      : kl_bytes_of(ASN1_STRING_get0_data(ip), (size_t)ASN1_STRING_length(ip));
    if (ip != NULL && part.len == 16) {
        part = kl_bytes_eq(kl_bytes_of(part.ptr, 12), kl_bytes_of(mapped, 12))
                   ? kl_bytes_of(part.ptr + 12, 4)
                   : kl_bytes_of(part.ptr, 8);
    }
    memcpy(out, part.ptr, part.len);
    ASN1_OCTET_STRING_free(ip);
    ERR_clear_error();
    return part.len;
}

static bool owner_of(const uint8_t *text, size_t n, struct owner *out)
{
    uint8_t digest[DIGEST_LEN];

    if (EVP_Digest(text, n, digest, NULL, EVP_sha256(), NULL) != 1) {
        return false;
    }
    out->id = kl_get_be64(digest);
    out->check = (uint16_t)(digest[8] << 8 | digest[9]);
    return true;
}

/* The owners of the accounts that one attempt concerns. */
struct owners {
    struct owner address;
    struct owner name;       /* the address with the case-folded name */
    struct owner credential; /* both with the credential; set only if the attempt has one */
};

/* Computes the owners for an attempt. Returns false if hashing fails. */
static bool owners_of(const struct kl_login_attempt *attempt, struct owners *out)
{
    /* The digest of the name, followed by the network address. */
    uint8_t text[DIGEST_LEN + HOST_MAX];
    const size_t n = place_of(attempt->address, text + DIGEST_LEN);
    const struct kl_bytes credential = attempt->credential;
    char begin[KL_OBJECT_NAME_MAX + 1]; /* Longer names are truncated; no principal can have one. */
    char folded[KL_OBJECT_NAME_MAX + 1];

    (void)snprintf(begin, sizeof begin, "%s", attempt->name);
    kl_name_fold(begin, folded, sizeof folded);
    if (EVP_Digest(folded, strlen(folded), text, NULL, EVP_sha256(), NULL) != 1 ||
        !owner_of(text, DIGEST_LEN + n, &out->name) ||
        !owner_of(text + DIGEST_LEN, n, &out->address)) {
        return false;
    }
    /* The buffer now takes the digest of the credential, followed by the id of the name's owner. */
    kl_put_be64(text + DIGEST_LEN, out->name.id);
    return credential.len == 0 ||
           (EVP_Digest(credential.ptr, credential.len, text, NULL, EVP_sha256(), NULL) == 1 &&
            owner_of(text, DIGEST_LEN + sizeof out->name.id, &out->credential));
}

/* ---- accounts ---- */

/* Returns the owner's account and stores its state word in *was, or returns NULL if there is
 * none. */
static struct account *find(struct account *table, const struct owner *owner, uint64_t *was)
{
    for (size_t i = 0; i < ACCOUNTS; i++) {
        struct account *account = &table[i];

        if (atomic_load(&account->id) == owner->id) {
            *was = atomic_load(&account->state);
            if (unpack(*was).check == owner->check) {
                return account;
            }
        }
    }
    return NULL;
}

/* Returns the account to reuse: an unused one, or the one whose delay ends first. */
static struct account *oldest(struct account *table, uint64_t *was)
{
    struct account *found = &table[0];

    *was = atomic_load(&found->state);
    for (size_t i = 1; i < ACCOUNTS; i++) {
        uint64_t word = atomic_load(&table[i].state);

        if (unpack(word).until_ms < unpack(*was).until_ms) {
            found = &table[i];
            *was = word;
        }
    }
    return found;
}

static struct state forgiven(struct state s, uint64_t now_ms)
{
    uint64_t minutes = now_ms > s.until_ms ? (now_ms - s.until_ms) / FORGIVE_MS : 0;

    s.wrong -= minutes < s.wrong ? (unsigned)minutes : s.wrong;
    return s;
}

static uint64_t wait_after(unsigned wrong, unsigned free_of)
{
    uint64_t s = wrong <= free_of ? 0 : 1ull << (wrong - free_of - 1);

    return 1000 * (s < WAIT_MAX_S ? s : WAIT_MAX_S);
}

/* Records a failed attempt and sets the next delay. Returns true if the account had no remembered
 * failure before. */
static bool charge(struct account *table, const struct owner *owner, unsigned free_of,
                   uint64_t now_ms)
{
    for (;;) {
        uint64_t was = 0;
        struct account *account = find(table, owner, &was);
        const bool known = account != NULL;
        struct state s = {.check = owner->check};
        bool first;

        if (known) {
            s = forgiven(unpack(was), now_ms);
        } else {
            account = oldest(table, &was);
        }
        first = s.wrong == 0;
        s.wrong += s.wrong < free_of + STEPS;
        s.until_ms = now_ms + wait_after(s.wrong, free_of);
        if (atomic_compare_exchange_strong(&account->state, &was, pack(s))) {
            if (!known) {
                atomic_store(&account->id, owner->id);
            }
            return first;
        }
    }
}

/* Returns the milliseconds to wait, or 0 if an attempt may start now. Once the free failures are
 * used up, only one attempt is admitted at a time, so that parallel guesses gain nothing. */
static uint32_t enter(struct account *table, const struct owner *owner, unsigned free_of,
                      uint64_t now_ms)
{
    uint64_t was = 0;
    struct account *account = find(table, owner, &was);
    struct state s = unpack(was);

    if (account == NULL) {
        return 0;
    }
    if (s.until_ms > now_ms) {
        return (uint32_t)(s.until_ms - now_ms);
    }
    s = forgiven(s, now_ms);
    if (s.wrong < free_of) {
        return 0;
    }
    s.until_ms = now_ms + TRY_MS;
    return atomic_compare_exchange_strong(&account->state, &was, pack(s)) ? 0 : TRY_MS;
}

/* Ends the reservation for an attempt after a successful login, so that other attempts need not
 * wait. Earlier failures still count. */
static void leave(struct account *table, const struct owner *owner, uint64_t now_ms)
{
    uint64_t was = 0;
    struct account *account = find(table, owner, &was);
    struct state s = unpack(was);

    if (account != NULL && s.until_ms > now_ms && s.until_ms - now_ms <= TRY_MS) {
        s.until_ms = now_ms;
        (void)atomic_compare_exchange_strong(&account->state, &was, pack(s));
    }
}

static void clear(struct account *table, const struct owner *owner)
{
    uint64_t was = 0;
    struct account *account = find(table, owner, &was);

    if (account != NULL) {
        (void)atomic_compare_exchange_strong(&account->state, &was, 0);
    }
}

/* ---- login attempts ---- */

uint32_t kl_login_wait_ms(struct kl_login_throttle *login_throttle,
                          const struct kl_login_attempt *attempt, uint64_t now_ms)
{
    struct owners owners;
    uint64_t was = 0;
    uint32_t wait;

    if (!owners_of(attempt, &owners)) {
        return TRY_MS;
    }
    /* A repetition is no guess, so it must not take the one attempt that its name may have. */
    if (attempt->credential.len != 0 &&
        find(login_throttle->credentials, &owners.credential, &was) != NULL &&
        forgiven(unpack(was), now_ms).wrong != 0) {
        return enter(login_throttle->credentials, &owners.credential, FREE_TRIES, now_ms);
    }
    wait = enter(login_throttle->accounts, &owners.name, FREE_TRIES, now_ms);
    return wait != 0 ? wait : enter(login_throttle->accounts, &owners.address, FREE_NAMES, now_ms);
}

void kl_login_attempt_ended(struct kl_login_throttle *login_throttle,
                            const struct kl_login_attempt *attempt, bool right, uint64_t now_ms)
{
    const bool has_credential = attempt->credential.len != 0;
    struct owners owners;

    if (!owners_of(attempt, &owners)) {
        return;
    }
    if (right) {
        if (has_credential) {
            clear(login_throttle->credentials, &owners.credential);
        }
        clear(login_throttle->accounts, &owners.name);
        leave(login_throttle->accounts, &owners.address, now_ms);
        return;
    }
    /* Only the first failure of a credential counts for its name, and only the first failure of a
     * name counts for its address. */
    if (has_credential &&
        !charge(login_throttle->credentials, &owners.credential, FREE_TRIES, now_ms)) {
        return;
    }
    if (charge(login_throttle->accounts, &owners.name, FREE_TRIES, now_ms)) {
        (void)charge(login_throttle->accounts, &owners.address, FREE_NAMES, now_ms);
    }
}
