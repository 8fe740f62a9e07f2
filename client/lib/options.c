/*
 * Reads the option structs that start with their size (kluis_options.h).
 *
 * To add an option, define a flag or append a member, list it in check_use(), and accept it in a
 * function that calls kl_begin_explicit(). Zero must mean the previous behaviour. New members must
 * leave no padding, because callers need not clear padding and a later release could not tell it
 * from an option.
 */
#include "client/lib/client.h"

#include <stdio.h>

enum { STRUCT_SIZE_MAX = 4096 }; /* A larger size is taken for an uninitialized one. */

#define OPEN_FLAGS KLUIS_OPEN_USE_ENVIRONMENT
#define CALL_FLAGS                                                                                 \
    (KLUIS_CALL_INCLUDE_PENDING | KLUIS_CALL_DELETE_COMPLETED | KLUIS_CALL_REPLACE_IP_RULES |      \
     KLUIS_CALL_CA | KLUIS_CALL_REMOVE_IP_RULES | KLUIS_CALL_IF_MISSING | KLUIS_CALL_WITH_ACCESS | \
     KLUIS_CALL_HSM | KLUIS_CALL_BYOK | KLUIS_CALL_KEEP_NOT_EXPORTABLE | KLUIS_CALL_KEEP_POLICY |  \
     KLUIS_CALL_STRICT_POLICY | KLUIS_CALL_KEEP_HSM | KLUIS_CALL_KEEP_OPERATIONS |                 \
     KLUIS_CALL_KEEP_TYPE | KLUIS_CALL_KEEP_SIZE)

static _Thread_local struct kluis_call_options next;    /* for this thread's next call */
static _Thread_local struct kluis_call_options current; /* for the call in progress */

enum kl_status kl_options_copy(const void *from, size_t size_min, void *to, size_t to_size)
{
    const uint8_t *bytes = from;
    size_t size;

    memcpy(&size, from, sizeof size);
    if (size < size_min || size > STRUCT_SIZE_MAX || size % sizeof size != 0) {
        kl_client_refuse("size", "must be the sizeof of the options struct, but is %zu", size);
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = to_size; i < size; i++) {
        if (bytes[i] != 0) {
            kl_client_refuse(
                "options", "libkluis %s does not know the option at byte %zu; upgrade the library",
                KLUIS_VERSION, i);
            return KL_UNIMPLEMENTED;
        }
    }
    memcpy(to, from, size < to_size ? size : to_size);
    return KL_OK;
}

static enum kl_status check_flags(uint64_t flags, uint64_t known)
{
    if ((flags & ~known) != 0) {
        kl_client_refuse("flags", "libkluis %s does not know the flags 0x%llx; upgrade the library",
                         KLUIS_VERSION, (unsigned long long)(flags & ~known));
        return KL_UNIMPLEMENTED;
    }
    return KL_OK;
}

enum kluis_status kluis_open_with(const struct kluis_open_options *options,
                                  struct kluis_client **out, char *err, size_t err_len)
{
    struct kluis_open_options own = {0};
    char message[KL_CLIENT_MESSAGE_MAX] = "";
    enum kl_status st;

    kl_failure_clear();
    st = kl_require(options, "options");
    if (st == KL_OK) {
        st = kl_options_copy(options, offsetof(struct kluis_open_options, flags), &own, sizeof own);
    }
    st = st == KL_OK ? check_flags(own.flags, OPEN_FLAGS) : st;
    if (st == KL_OK) {
        st = (enum kl_status)((own.flags & KLUIS_OPEN_USE_ENVIRONMENT) != 0
                                  ? kluis_open_default(&own.base, out, message, sizeof message)
                                  : kluis_open(&own.base, out, message, sizeof message));
    }
    /* The two older functions report most errors only in their message. */
    if (st != KL_OK && kluis_last_error()[0] == '\0') {
        kl_client_explain("%s", message);
    }
    kl_failure_finish(st);
    if (err != NULL) { /* After a success, the message may hold a warning. */
        (void)snprintf(err, err_len, "%s", st == KL_OK ? message : kluis_last_error());
    }
    return (enum kluis_status)st;
}

/* Refuses the first option that is set but not accepted, and an invalid consistency. */
static enum kl_status check_use(const struct kluis_call_options *o, uint64_t accepted)
{
    const struct {
        const char *name;
        uint64_t bit;
        bool is_set;
    } members[] = {
        {"firewall", KL_CALL_FIREWALL, o->firewall != NULL},
        {"if_version", KL_CALL_IF_VERSION, o->if_version != NULL},
        {"authority", KL_CALL_AUTHORITY, o->authority != NULL},
        {"read", KL_CALL_READ,
         o->read.consistency != KLUIS_READ_DEFAULT || o->read.max_age_ms != 0},
    };
    char err[KL_CLIENT_MESSAGE_MAX] = "";

    if ((o->flags & ~accepted) != 0) {
        kl_client_refuse("flags", "the flags 0x%llx do not apply to this function",
                         (unsigned long long)(o->flags & ~accepted));
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++) {
        if (members[i].is_set && (accepted & members[i].bit) == 0) {
            kl_client_refuse(members[i].name, "the option does not apply to this function");
            return KL_INVALID_ARGUMENT;
        }
    }
    if (kl_read_check(&o->read, err, sizeof err) != KL_OK) {
        kl_client_refuse("read", "%s", err);
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

enum kl_status kl_begin_explicit(const struct kluis_call_options *given, uint64_t accepted,
                                 struct kluis_call_options *out)
{
    enum kl_status st;

    kl_failure_clear();
    *out = (struct kluis_call_options){0};
    st = given == NULL ? KL_OK : kl_options_copy(given, sizeof out->size, out, sizeof *out);
    st = st == KL_OK ? check_flags(out->flags, CALL_FLAGS) : st;
    return st == KL_OK ? check_use(out, accepted) : st;
}

struct kluis_read kl_read_explicit(const struct kluis_client *client,
                                   const struct kluis_call_options *options)
{
    return options->read.consistency == KLUIS_READ_DEFAULT ? client->read : options->read;
}

enum kluis_status kluis_options_next(const struct kluis_call_options *options)
{
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(options, ~KL_CALL_READ, &own);

    next = st == KL_OK ? own : (struct kluis_call_options){0};
    return kl_finish(st);
}

void kl_call_options_begin(void)
{
    current = next;
    next = (struct kluis_call_options){0};
}

const struct kluis_call_options *kl_call_options(void)
{
    return &current;
}
