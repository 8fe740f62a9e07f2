/* Loads the PKCS#11 module, logs in, and manages the HSM's seal key and wrap key. */
#include "server/hsm/token.h"

#include "common/bytes.h"
#include "server/crypto/private.h"
#include "server/hsm/hsm.h"

#include <dlfcn.h>
#include <stdarg.h>
#include <stdio.h>

enum { SLOTS_MAX = 1024, AES_BLOCK = 16, AES_256 = 32 };

enum kl_status kl_token_fail(struct kl_token *t, enum kl_status status, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(t->why, sizeof t->why, format, args);
    va_end(args);
    return status;
}

#define NAMED(rv, status)                                                                          \
    {                                                                                              \
#rv, rv, status                                                                            \
    }

enum kl_status kl_token_check(struct kl_token *t, CK_RV rv, const char *doing)
{
    static const struct {
        const char *name;
        CK_RV rv;
        enum kl_status status;
    } known[] = {
        NAMED(CKR_GENERAL_ERROR, KL_UNAVAILABLE),
        NAMED(CKR_FUNCTION_FAILED, KL_UNAVAILABLE),
        NAMED(CKR_DEVICE_ERROR, KL_UNAVAILABLE),
        NAMED(CKR_DEVICE_MEMORY, KL_UNAVAILABLE),
        NAMED(CKR_DEVICE_REMOVED, KL_UNAVAILABLE),
        NAMED(CKR_TOKEN_NOT_PRESENT, KL_UNAVAILABLE),
        NAMED(CKR_TOKEN_NOT_RECOGNIZED, KL_UNAVAILABLE),
        NAMED(CKR_SLOT_ID_INVALID, KL_UNAVAILABLE),
        NAMED(CKR_SESSION_CLOSED, KL_UNAVAILABLE),
        NAMED(CKR_SESSION_HANDLE_INVALID, KL_UNAVAILABLE),
        NAMED(CKR_OBJECT_HANDLE_INVALID, KL_UNAVAILABLE),
        NAMED(CKR_USER_NOT_LOGGED_IN, KL_UNAVAILABLE),
        NAMED(CKR_USER_PIN_NOT_INITIALIZED, KL_FORBIDDEN),
        NAMED(CKR_PIN_EXPIRED, KL_FORBIDDEN),
        NAMED(CKR_PIN_LOCKED, KL_FORBIDDEN),
        NAMED(CKR_ARGUMENTS_BAD, KL_UNIMPLEMENTED),
        NAMED(CKR_FUNCTION_NOT_SUPPORTED, KL_UNIMPLEMENTED),
        NAMED(CKR_MECHANISM_INVALID, KL_UNIMPLEMENTED),
        NAMED(CKR_MECHANISM_PARAM_INVALID, KL_UNIMPLEMENTED),
        NAMED(CKR_CURVE_NOT_SUPPORTED, KL_UNIMPLEMENTED),
        NAMED(CKR_DOMAIN_PARAMS_INVALID, KL_UNIMPLEMENTED),
        NAMED(CKR_KEY_SIZE_RANGE, KL_UNIMPLEMENTED),
        NAMED(CKR_KEY_FUNCTION_NOT_PERMITTED, KL_UNIMPLEMENTED),
        NAMED(CKR_KEY_NOT_WRAPPABLE, KL_UNIMPLEMENTED),
        NAMED(CKR_KEY_UNEXTRACTABLE, KL_UNIMPLEMENTED),
        NAMED(CKR_ATTRIBUTE_VALUE_INVALID, KL_UNIMPLEMENTED),
        NAMED(CKR_TEMPLATE_INCONSISTENT, KL_UNIMPLEMENTED),
        NAMED(CKR_TOKEN_WRITE_PROTECTED, KL_UNIMPLEMENTED),
    };

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        if (known[i].rv == rv) {
            return kl_token_fail(t, known[i].status, "the HSM %s %s (%s)",
                                 known[i].status == KL_UNIMPLEMENTED ? "cannot" : "failed to",
                                 doing, known[i].name);
        }
    }
    return rv == CKR_OK ? KL_OK
                        : kl_token_fail(t, KL_UNAVAILABLE,
                                        "the HSM failed to %s (PKCS#11 error 0x%lx)", doing, rv);
}

enum kl_status kl_token_room(struct kl_token *t, size_t n, ProtobufCBinaryData *out)
{
    out->data = n > KL_HSM_MESSAGE_MAX ? NULL : kl_private_alloc(n + 1);
    out->len = out->data == NULL ? 0 : n;
    return out->data == NULL ? kl_token_fail(t, KL_NO_MEMORY, "out of memory") : KL_OK;
}

/* ---- opening ---- */

static enum kl_status load(struct kl_token *t, const char *path)
{
    CK_C_INITIALIZE_ARGS how = {.flags = CKF_OS_LOCKING_OK};
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    void *symbol = library == NULL ? NULL : dlsym(library, "C_GetFunctionList");
    CK_C_GetFunctionList list = NULL;
    CK_FUNCTION_LIST *p11 = NULL;
    enum kl_status st;

    if (library == NULL) {
        return kl_token_fail(t, KL_UNAVAILABLE, "pkcs11_module: %s", dlerror());
    }
    memcpy(&list, &symbol, sizeof list);
    if (list == NULL || list(&p11) != CKR_OK || p11 == NULL) {
        return kl_token_fail(t, KL_UNAVAILABLE, "pkcs11_module: %s is not a PKCS#11 module", path);
    }
    st = kl_token_check(t, p11->C_Initialize(&how),
                        "initialise; check the PKCS#11 module's own settings");
    t->p11 = st == KL_OK ? p11 : NULL;
    return st;
}

/* Compares a token's label, which PKCS#11 pads with spaces, with `label`. */
static bool has_label(const CK_TOKEN_INFO *info, const char *label)
{
    size_t n = sizeof info->label;

    while (n != 0 && (info->label[n - 1] == ' ' || info->label[n - 1] == '\0')) {
        n--;
    }
    return kl_bytes_eq(kl_bytes_of(info->label, n), kl_bytes_str(label));
}

static enum kl_status find_token(struct kl_token *t, const Kluis__Hsm__Request *r, CK_FLAGS *flags)
{
    CK_SLOT_ID slots[SLOTS_MAX];
    CK_ULONG n = 0;
    unsigned found = 0;
    /* Asking for the number of slots makes the module rescan for new ones. */
    enum kl_status st = kl_token_check(t, t->p11->C_GetSlotList(CK_TRUE, NULL, &n), "list slots");

    n = SLOTS_MAX;
    st = st == KL_OK ? kl_token_check(t, t->p11->C_GetSlotList(CK_TRUE, slots, &n), "list slots")
                     : st;
    for (CK_ULONG i = 0; st == KL_OK && i < n && i < SLOTS_MAX; i++) {
        CK_TOKEN_INFO info;

        if (t->p11->C_GetTokenInfo(slots[i], &info) == CKR_OK &&
            (r->token[0] != '\0' ? has_label(&info, r->token) : slots[i] == r->slot)) {
            t->slot = slots[i];
            *flags = info.flags;
            found++;
        }
    }
    if (st != KL_OK || found == 1) {
        return st;
    }
    if (r->token[0] == '\0') {
        return kl_token_fail(t, KL_UNAVAILABLE, "the HSM has no token in slot %llu (pkcs11_slot)",
                             (unsigned long long)r->slot);
    }
    return kl_token_fail(
        t, KL_UNAVAILABLE,
        found == 0 ? "the HSM has no token with the label %s (pkcs11_token)"
                   : "several PKCS#11 tokens have the label %s; select one with pkcs11_slot",
        r->token);
}

enum kl_status kl_token_open(struct kl_token *t, const Kluis__Hsm__Request *request,
                             Kluis__Hsm__Answer *answer)
{
    CK_TOKEN_INFO info;
    CK_FLAGS flags = 0;
    enum kl_status st = load(t, request->module);
    CK_RV rv;

    t->wrap_mechanism = request->wrap_mechanism;
    t->token_iv = request->token_iv;
    st = st == KL_OK ? find_token(t, request, &flags) : st;
    if (st != KL_OK) {
        return st;
    }
    if ((flags & (CKF_USER_PIN_LOCKED | CKF_USER_PIN_FINAL_TRY)) != 0) {
        return kl_token_fail(
            t, KL_FORBIDDEN, "%s",
            (flags & CKF_USER_PIN_LOCKED) != 0
                ? "the HSM has locked its PIN; ask its security officer to set a new one"
                : "the HSM has only one try left for its PIN, and kluis will not risk it; log in "
                  "once with the vendor's tools to reset the counter");
    }
    if (request->doubted && (flags & CKF_USER_PIN_COUNT_LOW) != 0) {
        answer->pin_counted = true;
        return kl_token_fail(
            t, KL_FORBIDDEN,
            "the HSM counted the last login as a wrong PIN; no further login is attempted until "
            "pkcs11_pin_file holds a different PIN or another login succeeds");
    }
    flags = CKF_SERIAL_SESSION | ((flags & CKF_WRITE_PROTECTED) != 0 ? 0 : CKF_RW_SESSION);
    st = kl_token_check(t, t->p11->C_OpenSession(t->slot, flags, NULL, NULL, &t->session),
                        "open a session");
    if (st != KL_OK) {
        return st;
    }
    rv = t->p11->C_Login(t->session, CKU_USER, request->pin.data, request->pin.len);
    answer->pin_tried = true;
    if (rv == CKR_PIN_INCORRECT || rv == CKR_PIN_INVALID || rv == CKR_PIN_LEN_RANGE) {
        answer->pin_refused = true;
        return kl_token_fail(t, KL_FORBIDDEN,
                             "the HSM refused the PIN; no further login is attempted until "
                             "pkcs11_pin_file holds a different PIN");
    }
    rv = rv == CKR_USER_ALREADY_LOGGED_IN ? CKR_OK : rv;
    answer->pin_counted = rv != CKR_OK && t->p11->C_GetTokenInfo(t->slot, &info) == CKR_OK &&
                          (info.flags & CKF_USER_PIN_COUNT_LOW) != 0;
    return kl_token_check(t, rv, "log in");
}

void kl_token_close(struct kl_token *t)
{
    if (t->p11 != NULL) {
        /* Yubico's C_Finalize() leaves the session open on the device, which has only 16. */
        if (t->session != CK_INVALID_HANDLE) {
            (void)t->p11->C_CloseSession(t->session);
        }
        (void)t->p11->C_Finalize(NULL);
        t->p11 = NULL;
    }
}

/* ---- the seal key and the wrap key ---- */

/* Finds the AES keys with that label. *n receives the number found, which is at most two. */
static enum kl_status search(struct kl_token *t, char *label, CK_OBJECT_HANDLE found[2],
                             CK_ULONG *n)
{
    CK_OBJECT_CLASS class = CKO_SECRET_KEY;
    CK_KEY_TYPE type = CKK_AES;
    CK_BBOOL yes = CK_TRUE;
    CK_ATTRIBUTE like[] = {KL_ATTRIBUTE(CKA_CLASS, class),
                           KL_ATTRIBUTE(CKA_KEY_TYPE, type),
                           KL_ATTRIBUTE(CKA_TOKEN, yes),
                           {CKA_LABEL, label, strlen(label)}};
    CK_RV rv = t->p11->C_FindObjectsInit(t->session, like, sizeof like / sizeof like[0]);

    if (rv == CKR_OK) {
        rv = t->p11->C_FindObjects(t->session, found, 2, n);
        (void)t->p11->C_FindObjectsFinal(t->session);
    }
    return kl_token_check(t, rv, "look for a key");
}

enum kl_status kl_token_own_key(struct kl_token *t, char *label, CK_OBJECT_HANDLE *out)
{
    CK_OBJECT_HANDLE found[2] = {0};
    CK_ULONG n = 0;
    enum kl_status st = search(t, label, found, &n);

    if (st == KL_OK && n != 1) {
        return kl_token_fail(
            t, KL_NOT_FOUND,
            n == 0 ? "the HSM has no AES key with the label %s; clone the token of another node "
                     "or, on the first node, run kluisd --make-hsm-keys"
                   : "the HSM has several AES keys with the label %s; the label must be unique",
            label);
    }
    *out = found[0];
    return st;
}

enum kl_status kl_token_make_own(struct kl_token *t, const Kluis__Hsm__Request *request,
                                 Kluis__Hsm__Answer *answer)
{
    CK_MECHANISM how = {CKM_AES_KEY_GEN, NULL, 0};
    CK_ULONG len = AES_256;
    CK_BBOOL yes = CK_TRUE;
    CK_BBOOL no = CK_FALSE;
    CK_BBOOL wraps = request->wraps ? CK_TRUE : CK_FALSE;
    CK_BBOOL encrypts = request->wraps ? CK_FALSE : CK_TRUE;
    CK_BBOOL extractable = request->replicable ? CK_TRUE : CK_FALSE;
    /* Without this template, anyone with the PIN could unwrap a key as extractable and read it. */
    CK_ATTRIBUTE unwrapped[] = {KL_ATTRIBUTE(CKA_SENSITIVE, yes), KL_ATTRIBUTE(CKA_EXTRACTABLE, no),
                                KL_ATTRIBUTE(CKA_DERIVE, no)};
    CK_ATTRIBUTE key[] = {
        {CKA_LABEL, request->label, strlen(request->label)},
        KL_ATTRIBUTE(CKA_VALUE_LEN, len),
        KL_ATTRIBUTE(CKA_TOKEN, yes),
        KL_ATTRIBUTE(CKA_PRIVATE, yes),
        KL_ATTRIBUTE(CKA_SENSITIVE, yes),
        KL_ATTRIBUTE(CKA_EXTRACTABLE, extractable),
        KL_ATTRIBUTE(CKA_MODIFIABLE, no),
        KL_ATTRIBUTE(CKA_ENCRYPT, encrypts),
        KL_ATTRIBUTE(CKA_DECRYPT, no),
        KL_ATTRIBUTE(CKA_WRAP, wraps),
        KL_ATTRIBUTE(CKA_UNWRAP, wraps),
        KL_ATTRIBUTE(CKA_SIGN, no),
        KL_ATTRIBUTE(CKA_VERIFY, no),
        KL_ATTRIBUTE(CKA_DERIVE, no),
        KL_ATTRIBUTE(CKA_UNWRAP_TEMPLATE,
                     unwrapped) /* Must be last: it is omitted for the seal key. */};
    CK_OBJECT_HANDLE found[2] = {0};
    CK_ULONG n = 0;
    enum kl_status st = search(t, request->label, found, &n);

    if (st != KL_OK || n != 0) {
        return st == KL_OK ? kl_token_own_key(t, request->label, found) : st;
    }
    answer->made = true;
    return kl_token_check(t,
                          t->p11->C_GenerateKey(t->session, &how, key,
                                                sizeof key / sizeof key[0] - !request->wraps,
                                                found),
                          "generate an AES key");
}

/* The text and the mechanism must never change, because stored data is sealed with the result. */
enum kl_status kl_token_seal_key(struct kl_token *t, const Kluis__Hsm__Request *request,
                                 Kluis__Hsm__Answer *answer)
{
    CK_BYTE text[KL_HSM_SEAL_KEY_LEN + 1] = "kluis seal key, from a token: v1";
    CK_BYTE iv[AES_BLOCK] = {0};
    CK_MECHANISM how = {CKM_AES_CBC, iv, sizeof iv};
    CK_OBJECT_HANDLE key = 0;
    CK_ULONG n = KL_HSM_SEAL_KEY_LEN;
    enum kl_status st = kl_token_own_key(t, request->label, &key);
    CK_RV rv;

    st = st == KL_OK ? kl_token_room(t, n, &answer->value) : st;
    if (st != KL_OK) {
        return st;
    }
    rv = t->p11->C_EncryptInit(t->session, &how, key);
    if (rv == CKR_OK) {
        rv = t->p11->C_Encrypt(t->session, text, KL_HSM_SEAL_KEY_LEN, answer->value.data, &n);
    }
    answer->value.len = n < answer->value.len ? n : answer->value.len;
    return kl_token_check(t, rv, "encrypt with the seal key");
}
