/*
 * Creates the service principal and the portal user of `kluisd --dev`. It makes ordinary calls with
 * the node's static token, so they are validated and audited like those of any client.
 * A principal's file is written after the principal has all its roles. While that principal exists,
 * later starts leave it unchanged.
 */
#include "server/node/dev/dev_impl.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/crypto/files.h"
#include "server/node/membership/level.h"
#include "server/rpc/transport/envelope.h"

#include <errno.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    PATH_LEN = 1200,
    CALL_MS = 20000,
    PASSWORD_BYTES = 12,
    SECRET_DAYS = 3650,
    NAMES_MAX = 9 /* The number of user names to try: kluis-dev, kluis-dev2 and so on. */
};

struct setup {
    struct kl_node *node;
    const char *dir;
    char authorization[KL_DEV_LINE_LEN + 8];
    char *err;
    size_t err_len;
};

/* ---- calls ---- */

struct pending {
    sem_t answered;
    enum kl_status status;
    const ProtobufCMessageDescriptor *type; /* NULL if the response is not needed. */
    ProtobufCMessage *response;
};

static void take_response(void *arg, enum kl_status status, struct kl_bytes packed, uint64_t leader)
{
    struct pending *p = arg;

    (void)leader;
    p->status = status;
    if (status == KL_OK && p->type != NULL) {
        p->response = protobuf_c_message_unpack(p->type, &kl_pb_allocator, packed.len, packed.ptr);
        p->status = p->response == NULL ? KL_NO_MEMORY : KL_OK;
    }
}

static void take_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    struct pending *p = arg;

    (void)stream;
    kl_reply_open(reply, take_response, p);
    (void)sem_post(&p->answered);
}

/* Makes a call and waits for its answer. If `type` is not NULL, *response receives a message to
 * free with kl_pb_wipe_free(). Failures that pass by themselves become KL_UNAVAILABLE. */
static enum kl_status call(struct setup *s, const struct kl_method *method,
                           const ProtobufCMessage *request, const ProtobufCMessageDescriptor *type,
                           ProtobufCMessage **response)
{
    uint8_t id[KL_ID_LEN] = {0};
    struct pending p = {.type = type};
    const struct kl_origin origin = {.remote = "self", .reply = take_reply, .arg = &p};
    const struct kl_call_head head = {.method = method->path,
                                      .deadline_ms = CALL_MS,
                                      .request_id = kl_bytes_of(id, sizeof id),
                                      .authorization = s->authorization};
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, id, sizeof id);

    (void)sem_init(&p.answered, 0, 0);
    st = st == KL_OK ? kl_dispatch_message(s->node->dispatch, &origin, &head, request) : st;
    if (st == KL_OK) {
        while (sem_wait(&p.answered) != 0) {
            /* The wait was interrupted. The dispatcher always answers by the deadline. */
        }
        st = p.status;
    }
    (void)sem_destroy(&p.answered);
    if (st != KL_OK) {
        (void)snprintf(s->err, s->err_len, "%s failed: %s", method->path, kl_status_info(st)->text);
    } else if (type != NULL) {
        *response = p.response;
    }
    return st == KL_NOT_LEADER || st == KL_EXHAUSTED || st == KL_SEALED ? KL_UNAVAILABLE : st;
}

/* ---- files ---- */

/* Copies the next line of *text to `out` and advances *text. Returns false if it is too long. */
static bool take_line(char **text, char out[KL_DEV_LINE_LEN])
{
    const size_t n = strcspn(*text, "\r\n");

    if (n >= KL_DEV_LINE_LEN) {
        return false;
    }
    memcpy(out, *text, n);
    out[n] = '\0';
    *text += n + strspn(*text + n, "\r\n");
    return true;
}

/* Reads the first two lines of a file; a missing line is "". Fails with KL_NOT_FOUND, KL_IO or
 * KL_CORRUPT. */
static enum kl_status read_lines(struct setup *s, const char *path, struct kl_dev_login *out)
{
    char text[4 * KL_DEV_LINE_LEN] = {0};
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t n = fd < 0 ? -1 : read(fd, text, sizeof text - 1);
    char *at = strncmp(text, "\xEF\xBB\xBF", 3) == 0 ? text + 3 : text;
    enum kl_status st = KL_OK;

    if (n < 0) {
        st = errno == ENOENT ? KL_NOT_FOUND : KL_IO;
        (void)snprintf(s->err, s->err_len, "%s: %s", path, strerrordesc_np(errno));
    } else if (!take_line(&at, out->name) || !take_line(&at, out->secret)) {
        st = KL_CORRUPT;
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    kl_wipe(text, sizeof text);
    return st;
}

static enum kl_status write_login(struct setup *s, const char *path, const struct kl_dev_login *in)
{
    char text[2 * KL_DEV_LINE_LEN + 1];
    enum kl_status st;

    (void)snprintf(text, sizeof text, "%s\n%s\n", in->name, in->secret);
    st = kl_file_write(path, kl_bytes_str(text), 0600, true, s->err, s->err_len);
    kl_wipe(text, sizeof text);
    return st;
}

/* ---- principals ---- */

static enum kl_status create_service(struct setup *s, struct kl_dev_login *out)
{
    Kluis__V1__PrincipalCreateRequest r = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    r.name = kl_pb_text("kluis-dev-service");
    r.with_secret = true;
    r.secret_expires_ms =
        kl_real_clock.wall_ms(kl_real_clock.ctx) + (uint64_t)SECRET_DAYS * KL_DAY_MS;
    st = call(s, KL_RPC(Principals, Create), &r.base,
              &kluis__v1__principal_create_response__descriptor, &response);
    if (st == KL_OK) {
        const Kluis__V1__PrincipalCreateResponse *made = (void *)response;

        (void)snprintf(out->name, sizeof out->name, "%s", made->principal->app_id);
        (void)snprintf(out->secret, sizeof out->secret, "%s", made->secret);
        kl_pb_wipe_free(response, &kl_pb_allocator);
    }
    return st;
}

/* Creates the user under the first free name. An existing user is never taken over. */
static enum kl_status create_user(struct setup *s, struct kl_dev_login *out)
{
    Kluis__V1__PrincipalCreateRequest r = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    uint8_t bytes[PASSWORD_BYTES];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, bytes, sizeof bytes);

    if (st != KL_OK) {
        (void)snprintf(s->err, s->err_len, "cannot get random bytes for the password");
        return st;
    }
    kl_hex_encode(bytes, sizeof bytes, out->secret);
    kl_wipe(bytes, sizeof bytes);
    r.kind = kl_pb_text("user");
    r.name = out->name;
    r.password = out->secret;
    (void)snprintf(out->name, sizeof out->name, "kluis-dev");
    st = call(s, KL_RPC(Principals, Create), &r.base, NULL, NULL);
    for (unsigned n = 2; st == KL_ALREADY_EXISTS && n <= NAMES_MAX; n++) {
        (void)snprintf(out->name, sizeof out->name, "kluis-dev%u", n);
        st = call(s, KL_RPC(Principals, Create), &r.base, NULL, NULL);
    }
    return st;
}

/* Assigns the roles. Owner is not assigned at "/", because `kluis operator init` would then refuse
 * to create the first administrator. Reader shows the cluster's status and the principals. */
static enum kl_status assign_roles(struct setup *s, const char *principal)
{
    static const char *const roles[][2] = {
        {"Owner", "/subscriptions/" KL_DEV_SUBSCRIPTION},
        {"Key Vault Administrator", "/subscriptions/" KL_DEV_SUBSCRIPTION},
        {"Reader", "/"},
    };
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < sizeof roles / sizeof roles[0]; i++) {
        Kluis__V1__RoleAssignRequest r = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;

        r.principal_id = kl_pb_text(principal);
        r.role = kl_pb_text(roles[i][0]);
        r.scope = kl_pb_text(roles[i][1]);
        st = call(s, KL_RPC(Roles, Assign), &r.base, NULL, NULL);
    }
    return st;
}

/* Deletes a principal whose setup failed, so that the next attempt leaves no duplicate. The message
 * of the first failure is kept. */
static void discard(const struct setup *s, const char *principal)
{
    Kluis__V1__PrincipalDeleteRequest r = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    struct setup quiet = *s;

    quiet.err_len = 0;
    r.id = kl_pb_text(principal);
    (void)call(&quiet, KL_RPC(Principals, Delete), &r.base, NULL, NULL);
    kl_wipe(&quiet, sizeof quiet);
}

/* Reads the login from `file`, or creates it if the file or its principal is missing. */
static enum kl_status ensure(struct setup *s, const char *file,
                             enum kl_status (*create)(struct setup *, struct kl_dev_login *),
                             struct kl_dev_login *out)
{
    Kluis__V1__PrincipalGetRequest get = KLUIS__V1__PRINCIPAL_GET_REQUEST__INIT;
    char path[PATH_LEN];
    enum kl_status st;

    (void)snprintf(path, sizeof path, "%s/%s", s->dir, file);
    st = read_lines(s, path, out);
    if (st == KL_OK) {
        get.id = out->name;
        st = out->secret[0] == '\0' ? KL_CORRUPT
                                    : call(s, KL_RPC(Principals, Get), &get.base, NULL, NULL);
    }
    if (st == KL_CORRUPT || st == KL_INVALID_ARGUMENT) {
        (void)snprintf(s->err, s->err_len,
                       "%s does not hold a name and a secret on two lines; remove the file to get "
                       "a new principal",
                       path);
    }
    if (st != KL_NOT_FOUND) {
        return st;
    }
    st = create(s, out);
    if (st != KL_OK) {
        return st;
    }
    st = assign_roles(s, out->name);
    st = st == KL_OK ? write_login(s, path, out) : st;
    if (st != KL_OK) {
        discard(s, out->name);
    }
    return st;
}

static enum kl_status read_tenant(struct setup *s, char tenant[KL_UUID_LEN + 1])
{
    const Kluis__V1__WhoamiRequest r = KLUIS__V1__WHOAMI_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    const enum kl_status st = call(s, KL_RPC(Identity, Whoami), &r.base,
                                   &kluis__v1__whoami_response__descriptor, &response);

    if (st == KL_OK) {
        const Kluis__V1__WhoamiResponse *who = (void *)response;

        (void)snprintf(tenant, KL_UUID_LEN + 1, "%s", who->tenant);
        kl_pb_wipe_free(response, &kl_pb_allocator);
    }
    return st;
}

/* Makes a new cluster wait for the newest feature level, which it reaches automatically. */
static enum kl_status check_level(struct setup *s)
{
    if (kl_env_level(&s->node->env, 0) < KL_LEVEL_NEWEST && atomic_load(&s->node->newborn)) {
        (void)snprintf(s->err, s->err_len, "the new cluster has not raised its feature level");
        return KL_UNAVAILABLE;
    }
    return KL_OK;
}

enum kl_status kl_dev_ensure_access(struct kl_node *node, const char *dir,
                                    struct kl_dev_access *out, char *err, size_t err_len)
{
    struct setup s = {.node = node, .dir = dir, .err = err, .err_len = err_len};
    struct kl_dev_login other = {.name = ""};
    char path[PATH_LEN];
    enum kl_status st = check_level(&s);

    (void)snprintf(path, sizeof path, "%s/admin.token", dir);
    st = st == KL_OK ? read_lines(&s, path, &other) : st;
    (void)snprintf(s.authorization, sizeof s.authorization, "Bearer %s", kl_file_line(other.name));
    st = st == KL_OK ? ensure(&s, KL_DEV_SERVICE_FILE, create_service, &out->service) : st;
    st = st == KL_OK ? ensure(&s, KL_DEV_USER_FILE, create_user, &other) : st;
    st = st == KL_OK ? read_tenant(&s, out->tenant) : st;
    kl_wipe(&other, sizeof other);
    kl_wipe(&s, sizeof s);
    return st;
}
