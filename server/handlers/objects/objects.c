/* Implements the lookups, decryption and message conversion that all object kinds share. */
#include "server/handlers/objects/objects.h"

#include "server/crypto/private.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>

static const struct kl_kind *const kinds[] = {&kl_kind_secret, &kl_kind_key, &kl_kind_certificate};

const struct kl_kind *kl_kind_of(const struct kl_call *call)
{
    if (call->route->plan == kl_plan_internal_act) {
        const Kluis__V1__ActRequest *req = (const void *)call->request;

        return req->kind == KL_KIND_KEY ? &kl_kind_key : &kl_kind_certificate;
    }
    if (call->route->method->request == &kluis__v1__backup_restore_object_request__descriptor) {
        const Kluis__V1__BackupRestoreObjectRequest *req = (const void *)call->request;

        return strcmp(req->kind, kl_kind_key.name) == 0           ? &kl_kind_key
               : strcmp(req->kind, kl_kind_certificate.name) == 0 ? &kl_kind_certificate
                                                                  : &kl_kind_secret;
    }
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        if (call->route->method->service == kinds[i]->service) {
            return kinds[i];
        }
    }
    assert(!"an object handler is routed from a service that has no object kind");
    return NULL;
}

uint32_t kl_object_kind(const struct kl_call *call, const Kluis__Store__ObjectRecord *object)
{
    return object->managed ? KL_KIND_CERTIFICATE : kl_kind_of(call)->number;
}

enum kl_status kl_object_own_status(struct kl_call *call, enum kl_status status)
{
    return status != KL_NOT_ALLOWED
               ? status
               : kl_object_refuse(call, status, "name",
                                  "this %s belongs to the certificate of the same name; apply the "
                                  "operation to the certificate instead",
                                  kl_kind_of(call)->name);
}

enum kl_status kl_object_own(struct kl_call *call, const Kluis__Store__ObjectRecord *object)
{
    return kl_object_own_status(call, object->managed ? KL_NOT_ALLOWED : KL_OK);
}

enum kl_status kl_object_disabled(struct kl_call *call, const Kluis__Store__ObjectRecord *object)
{
    return !object->managed
               ? KL_DISABLED
               : kl_call_reason(call, KL_REASON_CERTIFICATE_DISABLED,
                                kl_object_refuse(call, KL_DISABLED, "version",
                                                 "this version belongs to the certificate of the "
                                                 "same name; enable it on the certificate"));
}

enum kl_reason kl_deleted_reason(uint32_t kind)
{
    return kind == KL_KIND_SECRET ? KL_REASON_DELETED_SECRET_EXISTS
           : kind == KL_KIND_KEY  ? KL_REASON_DELETED_KEY_EXISTS
                                  : KL_REASON_DELETED_CERTIFICATE_EXISTS;
}

enum kl_status kl_object_refuse(struct kl_call *call, enum kl_status status, const char *field,
                                const char *format, ...)
{
    char explanation[sizeof call->explanation];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(explanation, sizeof explanation, format, args);
    va_end(args);
    return kl_call_field(call, status, field, explanation);
}

enum kl_status kl_object_read(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                              const char *name, enum kl_want want, Kluis__Store__ObjectRecord **out)
{
    const struct kl_kind *kind = kl_kind_of(call);
    enum kl_status st = kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                                       kind->number, name, want, out);

    return st == KL_NOT_FOUND
               ? kl_object_refuse(call, st, "name", "no %s%s has this name",
                                  want == KL_WANT_DELETED ? "deleted " : "", kind->name)
               : st;
}

enum kl_status kl_object_version(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                 const uint8_t *id, Kluis__Store__VersionRecord **out)
{
    enum kl_status st = kl_core_version(
        &call->read->view, call->arena, kl_pb_view(object->object_id),
        id != NULL ? kl_bytes_of(id, KL_ID_LEN) : kl_pb_view(object->current_version), out);

    return st != KL_NOT_FOUND ? st
           : id == NULL
               ? KL_CORRUPT
               : kl_call_reason(call, KL_REASON_VERSION_NOT_FOUND,
                                kl_object_refuse(call, st, "version", "no such version of this %s",
                                                 kl_kind_of(call)->name));
}

enum kl_status kl_object_exists(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                const char *name, enum kl_want want)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    Kluis__Store__ObjectRecord *object = NULL;
    const enum kl_status st =
        kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                       kl_kind_of(call)->number, name, want, &object);

    kl_arena_rewind(call->arena, mark);
    return st;
}

enum kl_status kl_requested_object(struct kl_call *call, enum kl_want want,
                                   struct kl_object_records *out)
{
    const Kluis__V1__SecretDeleteRequest *req = (const void *)call->request;
    enum kl_status st;

    *out = (struct kl_object_records){NULL, NULL, NULL};
    st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &out->vault);
    return st == KL_OK ? kl_object_read(call, out->vault, req->name, want, &out->object) : st;
}

enum kl_status kl_requested_object_in(struct kl_call *call, const struct kl_view *view,
                                      enum kl_want want, struct kl_object_records *out)
{
    const Kluis__V1__SecretDeleteRequest *req = (const void *)call->request;
    enum kl_status st;

    *out = (struct kl_object_records){NULL, NULL, NULL};
    st = kl_core_vault(view, call->arena, req->vault, KL_WANT_LIVE, &out->vault);
    if (st != KL_OK) {
        return st;
    }
    return kl_core_object(view, call->arena, kl_pb_view(out->vault->vault_id),
                          kl_kind_of(call)->number, req->name, want, &out->object);
}

enum kl_status kl_requested_version(struct kl_call *call, const char *version,
                                    struct kl_object_records *out)
{
    const Kluis__V1__SecretDeleteRequest *req = (const void *)call->request;
    uint8_t id[KL_ID_LEN];
    bool given = false;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    st = st == KL_OK ? kl_field_version(call, version, id, &given) : st;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, out) : st;
    if (st != KL_OK) {
        return st;
    }
    return kl_object_version(call, out->object, given ? id : NULL, &out->version);
}

static struct kl_identity identity_of(const struct kl_call *call,
                                      const Kluis__Store__VaultRecord *vault,
                                      const Kluis__Store__ObjectRecord *object,
                                      const Kluis__Store__VersionRecord *version)
{
    return (struct kl_identity){
        .vault_id = kl_pb_view(vault->vault_id),
        .object_id = kl_pb_view(object->object_id),
        .version_id = kl_pb_view(version->meta->version_id),
        .kind = kl_object_kind(call, object),
    };
}

enum kl_status kl_object_open(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                              const Kluis__Store__ObjectRecord *object,
                              const Kluis__Store__VersionRecord *version, struct kl_buf *plain)
{
    const struct kl_identity id = identity_of(call, vault, object, version);

    return kl_payload_open(call->keyring, &id, kl_pb_view(vault->wrapped_key),
                           kl_pb_view(object->wrapped_key), kl_pb_view(version->sealed), plain);
}

enum kl_status kl_object_open_private(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      const Kluis__Store__ObjectRecord *object,
                                      const Kluis__Store__VersionRecord *version, uint8_t **plain,
                                      size_t *n)
{
    const struct kl_identity id = identity_of(call, vault, object, version);
    enum kl_status st;

    if (version->sealed.len <= KL_CIPHERTEXT_OVERHEAD) {
        return KL_CORRUPT;
    }
    *n = version->sealed.len - KL_CIPHERTEXT_OVERHEAD;
    *plain = kl_private_alloc(*n);
    if (*plain == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_payload_open_at(call->keyring, &id, kl_pb_view(vault->wrapped_key),
                            kl_pb_view(object->wrapped_key), kl_pb_view(version->sealed), *plain);
    if (st != KL_OK) {
        kl_private_free(*plain, *n);
        *plain = NULL;
    }
    return st;
}

/* ---- conversion to API messages ---- */

/*
 * Returns Azure's name for the vault's recovery level. A retention below the maximum is
 * "Customized". Azure's "+ProtectedSubscription" suffix is never added, because subscriptions
 * cannot be cancelled here.
 */
static const char *recovery_level(const Kluis__Store__VaultRecord *vault)
{
    if (vault->retention_days < KL_RETENTION_DAYS_MAX) {
        return vault->purge_protection ? "CustomizedRecoverable"
                                       : "CustomizedRecoverable+Purgeable";
    }
    return vault->purge_protection ? "Recoverable" : "Recoverable+Purgeable";
}

Kluis__V1__Attributes *kl_attributes_message(struct kl_arena *arena,
                                             const Kluis__Store__VaultRecord *vault,
                                             const Kluis__Store__VersionMeta *meta)
{
    Kluis__V1__Attributes *a = kl_arena_message(arena, &kluis__v1__attributes__descriptor);

    if (a == NULL) {
        return NULL;
    }
    if (meta != NULL && meta->attributes != NULL) {
        a->enabled = meta->attributes->enabled;
        a->not_before_s = meta->attributes->not_before_s;
        a->expires_s = meta->attributes->expires_s;
        a->created_ms = meta->attributes->created_ms;
        a->updated_ms = meta->attributes->updated_ms;
    }
    if (vault->retention_days != 0) {
        a->recoverable_days = vault->retention_days;
        a->recovery_level = kl_arena_text(arena, recovery_level(vault));
    }
    return a;
}

const char *kl_object_name(const Kluis__Store__ObjectRecord *object, const char *asked)
{
    return object != NULL && object->name[0] != 0 ? object->name : asked;
}

enum kl_status kl_object_message(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 const char *name, const Kluis__Store__VersionMeta *meta,
                                 const Kluis__Store__ObjectRecord *object, ProtobufCMessage **out)
{
    const struct kl_kind *kind = kl_kind_of(call);
    enum kl_status st;

    *out = kl_arena_message(call->arena, kind->message);
    if (*out == NULL) {
        return KL_NO_MEMORY;
    }
    st = kind->fill(call->arena, vault, kl_object_name(object, name), meta, object, *out);
    return call->arena->no_memory ? KL_NO_MEMORY : st;
}

enum kl_status kl_object_respond(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 const char *name, const Kluis__Store__VersionMeta *meta,
                                 const Kluis__Store__ObjectRecord *object)
{
    ProtobufCMessage *message = NULL;
    const enum kl_status st = kl_object_message(call, vault, name, meta, object, &message);

    return st == KL_OK ? kl_respond(call, kl_kind_of(call)->name, message) : st;
}

enum kl_status kl_object_keep_vault(struct kl_call *call)
{
    const Kluis__V1__SecretDeleteRequest *req = (const void *)call->request;
    struct kl_object_call *state =
        call->state != NULL ? call->state : kl_arena_alloc(call->arena, sizeof *state);
    Kluis__Store__VaultRecord *vault = call->vault;
    enum kl_status st = KL_OK;

    if (state == NULL) {
        return KL_NO_MEMORY;
    }
    if (vault == NULL) {
        st = kl_core_vault(&call->read->view, call->arena, req->vault, KL_WANT_ANY, &vault);
    }
    if (st == KL_VAULT_NOT_FOUND) {
        /* The call continues: the state machine will refuse it, or will answer a retry from its
         * stored result. */
        vault = kl_arena_message(call->arena, &kluis__store__vault_record__descriptor);
        if (vault == NULL) {
            return KL_NO_MEMORY;
        }
        vault->name = req->vault;
        st = KL_OK;
    }
    state->vault = vault;
    call->state = state;
    return st;
}
