/*
 * Implements a PKCS#11 module that wraps SoftHSM and simulates the faults of real HSMs. A test
 * enables a fault by creating a file of that name in the directory that FAULTY_TOKEN names:
 *
 *   crash       signing kills the process
 *   removed     signing finds that the token has been pulled out
 *   hang        signing makes the file `signing`, and does not return while this one is there
 *   hang-make   nor does making a pair of keys; it makes the file `making` first
 *   hang-login  nor does a login
 *   own-code    a wrong PIN is answered with a code of the vendor's
 *   readable    keys are unwrapped as ones that can be read
 *   last-try    the PIN has one try left
 *   vendor-wrap RFC 5649 has the number 0x8000216f, and the standard numbers are refused
 *   own-iv      encrypting with AES-GCM takes only an IV of zeros, and replaces it
 *
 * Each login adds a byte to the file `logins`, and each closed session one to `logouts`.
 *
 * At each login, SoftHSM 2.6 truncates the token's file, unlocks it, and only then writes it again.
 * Another process can find no token in between, and a kill at that moment destroys the token. This
 * module therefore serialises logins, and restores an empty file from a copy.
 */
#include <dlfcn.h>
#include <fcntl.h>
#include <glob.h>
#include <p11-kit/pkcs11.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <unistd.h>

enum { PATH_LEN = 1024 };

static CK_FUNCTION_LIST *real;
static CK_FUNCTION_LIST faulty;

static bool is_there(const char *name)
{
    char path[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/%s", getenv("FAULTY_TOKEN"), name);
    return access(path, F_OK) == 0;
}

static void add_byte(const char *name)
{
    char path[PATH_LEN];
    int fd;

    (void)snprintf(path, sizeof path, "%s/%s", getenv("FAULTY_TOKEN"), name);
    fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0 || write(fd, "x", 1) != 1 || close(fd) != 0) {
        abort();
    }
}

static void hang_while(const char *name)
{
    while (is_there(name)) {
        (void)poll(NULL, 0, 5);
    }
}

/* Returns a descriptor that holds the lock until it is closed. */
static int lock_token(void)
{
    const char *dir = getenv("FAULTY_TOKEN");
    const int fd = dir == NULL ? -1 : open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0 || flock(fd, LOCK_EX) != 0) {
        abort();
    }
    return fd;
}

/* Copies a small file, and returns false if it is empty or cannot be read. */
static bool copy_file(const char *from, const char *to)
{
    char bytes[4096];
    int fd = open(from, O_RDONLY | O_CLOEXEC);
    const ssize_t n = fd < 0 ? -1 : read(fd, bytes, sizeof bytes);

    if (fd >= 0) {
        (void)close(fd);
    }
    /* A test may remove the token at any time, so a failure to write is no error. */
    fd = n > 0 ? open(to, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600) : -1;
    if (fd >= 0) {
        (void)!write(fd, bytes, (size_t)n);
        (void)close(fd);
    }
    return n > 0;
}

static CK_RV initialize(void *how)
{
    const int lock = lock_token();
    char path[PATH_LEN];
    glob_t found = {0};
    CK_RV rv;

    (void)snprintf(path, sizeof path, "%s/tokens/*/token.object", getenv("FAULTY_TOKEN"));
    if (glob(path, 0, NULL, &found) == 0) {
        (void)snprintf(path, sizeof path, "%s.copy", found.gl_pathv[0]);
        if (!copy_file(found.gl_pathv[0], path)) {
            (void)copy_file(path, found.gl_pathv[0]);
        }
    }
    globfree(&found);
    rv = real->C_Initialize(how);
    (void)close(lock);
    return rv;
}

static CK_RV log_in(CK_SESSION_HANDLE session, CK_USER_TYPE user, CK_BYTE *pin, CK_ULONG len)
{
    const int lock = lock_token();
    const CK_RV rv = real->C_Login(session, user, pin, len);

    (void)close(lock);
    add_byte("logins");
    hang_while("hang-login");
    return rv == CKR_PIN_INCORRECT && is_there("own-code") ? CKR_VENDOR_DEFINED : rv;
}

static CK_RV close_session(CK_SESSION_HANDLE session)
{
    add_byte("logouts");
    return real->C_CloseSession(session);
}

/* Returns the mechanism as SoftHSM knows it; one that is refused becomes one that SoftHSM lacks. */
static CK_MECHANISM translated(const CK_MECHANISM *how)
{
    CK_MECHANISM out = *how;

    if (is_there("vendor-wrap") && how->mechanism == 0x8000216f) {
        out.mechanism = CKM_AES_KEY_WRAP_PAD;
    } else if (is_there("vendor-wrap") && how->mechanism == CKM_AES_KEY_WRAP_PAD) {
        out.mechanism = CKM_VENDOR_DEFINED;
    }
    return out;
}

static CK_RV wrap(CK_SESSION_HANDLE session, CK_MECHANISM *how, CK_OBJECT_HANDLE by,
                  CK_OBJECT_HANDLE key, CK_BYTE *out, CK_ULONG *n)
{
    CK_MECHANISM known = translated(how);

    return real->C_WrapKey(session, &known, by, key, out, n);
}

static CK_RV begin_encrypting(CK_SESSION_HANDLE session, CK_MECHANISM *how, CK_OBJECT_HANDLE key)
{
    static const CK_BYTE zeros[12];

    if (how->mechanism == CKM_AES_GCM && is_there("own-iv")) {
        const CK_GCM_PARAMS *gcm = how->pParameter;

        if (gcm->ulIvLen != sizeof zeros || memcmp(gcm->pIv, zeros, sizeof zeros) != 0 ||
            getrandom(gcm->pIv, sizeof zeros, 0) != sizeof zeros) {
            return CKR_MECHANISM_PARAM_INVALID;
        }
    }
    return real->C_EncryptInit(session, how, key);
}

static CK_RV unwrap(CK_SESSION_HANDLE session, CK_MECHANISM *how, CK_OBJECT_HANDLE by,
                    CK_BYTE *bytes, CK_ULONG len, CK_ATTRIBUTE *as, CK_ULONG n,
                    CK_OBJECT_HANDLE *out)
{
    static CK_BBOOL yes = CK_TRUE;
    static CK_BBOOL no = CK_FALSE;
    CK_MECHANISM known = translated(how);

    for (CK_ULONG i = 0; i < n && is_there("readable"); i++) {
        as[i].pValue = as[i].type == CKA_SENSITIVE     ? &no
                       : as[i].type == CKA_EXTRACTABLE ? &yes
                                                       : as[i].pValue;
    }
    return real->C_UnwrapKey(session, &known, by, bytes, len, as, n, out);
}

static CK_RV token_info(CK_SLOT_ID slot, CK_TOKEN_INFO *info)
{
    const CK_RV rv = real->C_GetTokenInfo(slot, info);

    if (rv == CKR_OK && is_there("last-try")) {
        info->flags |= CKF_USER_PIN_FINAL_TRY;
    }
    return rv;
}

static CK_RV sign(CK_SESSION_HANDLE session, CK_BYTE *data, CK_ULONG len, CK_BYTE *out, CK_ULONG *n)
{
    if (is_there("crash")) {
        (void)raise(SIGKILL);
    }
    if (is_there("hang")) {
        add_byte("signing");
        hang_while("hang");
    }
    return is_there("removed") ? CKR_DEVICE_REMOVED : real->C_Sign(session, data, len, out, n);
}

static CK_RV make_pair(CK_SESSION_HANDLE session, CK_MECHANISM *how, CK_ATTRIBUTE *public,
                       CK_ULONG public_n, CK_ATTRIBUTE *secret, CK_ULONG secret_n,
                       CK_OBJECT_HANDLE *public_out, CK_OBJECT_HANDLE *secret_out)
{
    if (is_there("hang-make")) {
        add_byte("making");
        hang_while("hang-make");
    }
    return real->C_GenerateKeyPair(session, how, public, public_n, secret, secret_n, public_out,
                                   secret_out);
}

CK_RV C_GetFunctionList(CK_FUNCTION_LIST **out)
{
    void *library = dlopen(SOFTHSM_MODULE, RTLD_NOW | RTLD_LOCAL);
    void *symbol = library == NULL ? NULL : dlsym(library, "C_GetFunctionList");
    CK_C_GetFunctionList list = NULL;

    memcpy(&list, &symbol, sizeof list);
    if (list == NULL || list(&real) != CKR_OK) {
        return CKR_GENERAL_ERROR;
    }
    faulty = *real;
    faulty.C_Initialize = initialize;
    faulty.C_Login = log_in;
    faulty.C_CloseSession = close_session;
    faulty.C_GetTokenInfo = token_info;
    faulty.C_WrapKey = wrap;
    faulty.C_EncryptInit = begin_encrypting;
    faulty.C_UnwrapKey = unwrap;
    faulty.C_Sign = sign;
    faulty.C_GenerateKeyPair = make_pair;
    *out = &faulty;
    return CKR_OK;
}
