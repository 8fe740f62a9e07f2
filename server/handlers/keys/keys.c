/*
 * Creates, imports and rotates keys, and manages their rotation policies. objects.h describes the
 * shared object lifecycle, and key_use.c has the cryptographic operations.
 */
#include "server/handlers/keys/keys.h"

#include "common/key_types.h"
#include "server/crypto/private.h"

#include <limits.h>
#include <stdio.h>
#include <strings.h>

enum { EXCHANGE_KEY_VALIDITY_S = 2 * 86400, RSA_BITS_MIN = 1024 };

/* ---- struct kl_kind for keys ---- */

static void fill_part(struct kl_arena *arena, const Kluis__Store__KeyPart *part, Kluis__V1__Key *k)
{
    char *names[sizeof part->operations * CHAR_BIT] = {NULL};
    size_t n = 0;

    for (; kl_key_operation_name(part->operations, n) != NULL; n++) {
        names[n] = kl_pb_text(kl_key_order_name(part->operations, part->operation_order, n));
    }
    k->operations = kl_arena_texts(arena, n, names, &k->n_operations);
    k->key_type = kl_arena_text(arena, part->hsm ? kl_key_hsm_type_name(part->type)
                                                 : kl_key_type_name(part->type));
    k->key_size = part->bits;
    k->curve = kl_arena_text(arena, kl_key_curve_name(part->curve));
    k->curve_alias = part->curve_alias;
    k->n = kl_arena_bytes(arena, kl_pb_view(part->n));
    k->e = kl_arena_bytes(arena, kl_pb_view(part->e));
    k->x = kl_arena_bytes(arena, kl_pb_view(part->x));
    k->y = kl_arena_bytes(arena, kl_pb_view(part->y));
}

static enum kl_status fill(struct kl_arena *arena, const Kluis__Store__VaultRecord *vault,
                           const char *name, const Kluis__Store__VersionMeta *meta,
                           const Kluis__Store__ObjectRecord *object, ProtobufCMessage *message)
{
    Kluis__V1__Key *k = (void *)message;

    k->vault = kl_arena_text(arena, vault->name);
    k->name = kl_arena_text(arena, name);
    k->attributes = kl_attributes_message(arena, vault, meta);
    if (object != NULL) {
        k->deleted_ms = object->deleted_ms;
        k->scheduled_purge_ms = object->purge_ms;
        k->managed = object->managed;
    }
    if (meta == NULL) {
        return KL_OK;
    }
    if (meta->key != NULL) {
        fill_part(arena, meta->key, k);
    }
    k->tags = kl_tag_messages(arena, meta->n_tags, meta->tags, &k->n_tags);
    return kl_id_text(arena, meta->version_id, &k->version);
}

static bool is_import_alone(size_t n, char *const *operations)
{
    return n == 1 && kl_key_operation_of(operations[0]) == KL_KEY_IMPORT;
}

/* Returns the order of a list of operations as KeyPart stores it. */
static uint32_t order_of(size_t n, char *const *operations)
{
    uint32_t order = 0;

    for (size_t i = 0; i < n; i++) {
        order = kl_key_order_add(order, kl_key_operation_of(operations[i]));
    }
    return kl_key_order_reduce(order);
}

/* Validates a key update. The permitted operations depend on the key type, so the version is read
 * if they change. */
static enum kl_status check_update(struct kl_call *call, const Kluis__V1__SecretUpdateRequest *same,
                                   Kluis__Log__ObjectUpdate *op)
{
    const Kluis__V1__KeyUpdateRequest *req = (const void *)same;
    struct kl_object_records found;
    const Kluis__Store__KeyPart *key;
    enum kl_status st;

    if (req->set_content_type) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "content_type",
                             "a key has no content type");
    }
    if (req->n_operations == 0) {
        return KL_OK;
    }
    st = kl_requested_version(call, req->version, &found);
    if (st != KL_OK) {
        return st;
    }
    key = found.version->meta->key;
    if (key == NULL) {
        return KL_CORRUPT;
    }
    if (key->operations == KL_KEY_IMPORT) {
        return is_import_alone(req->n_operations, req->operations)
                   ? KL_OK
                   : kl_call_field(call, KL_INVALID_ARGUMENT, "operations",
                                   "the operations of a key exchange key cannot be changed; it "
                                   "permits only import");
    }
    op->operation_order = order_of(req->n_operations, req->operations);
    return kl_field_operations(call, key->type, req->n_operations, req->operations, 0,
                               &op->operations);
}

const struct kl_kind kl_kind_key = {
    .number = KL_KIND_KEY,
    .service = KL_SERVICE_Keys,
    .name = "key",
    .message = &kluis__v1__key__descriptor,
    .fill = fill,
    .check_update = check_update,
};

/* ---- fields ---- */

enum kl_status kl_call_flaw(struct kl_call *call, enum kl_status status, const struct kl_flaw *flaw)
{
    return status == KL_INVALID_ARGUMENT || status == KL_TOO_LARGE
               ? kl_call_field(call, status, flaw->field, flaw->limit)
               : status;
}

enum kl_status kl_call_curve_allowed(struct kl_call *call, const Kluis__Store__KeyPart *key)
{
    struct kl_flaw flaw;

    return kl_call_flaw(call, kl_curve_allowed(key->curve, &flaw), &flaw);
}

enum kl_status kl_field_key_type(struct kl_call *call, const char *type, uint32_t key_size,
                                 const char *curve, Kluis__Store__KeyPart *out)
{
    struct kl_flaw flaw = {.field = ""};
    bool hsm = false;

    *out = (Kluis__Store__KeyPart)KLUIS__STORE__KEY_PART__INIT;
    out->type = kl_key_type_of(type, &hsm);
    /* Some clients send their default RSA size for every type of key, and Azure ignores it. A
     * smaller size may be meant to choose a curve, so it must still agree with the curve. */
    out->bits = out->type == KL_KEY_EC && key_size >= RSA_BITS_MIN ? 0 : key_size;
    out->curve = kl_key_curve_of(curve);
    out->hsm = hsm && out->type != 0;
    if (curve[0] != 0 && out->curve == KL_CURVE_NONE) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "curve",
                             "the curve must be P-256, P-384, P-521 or P-256K");
    }
    return kl_call_flaw(call, kl_pkey_check(out, &flaw), &flaw);
}

enum kl_status kl_field_operations(struct kl_call *call, uint32_t type, size_t n,
                                   char *const *names, uint32_t otherwise, uint32_t *out)
{
    const uint32_t possible = kl_key_operations_of(type);
    char supported[160] = "";
    size_t at = 0;

    *out = n == 0 ? otherwise : 0;
    for (size_t i = 0; i < n; i++) {
        *out |= kl_key_operation_of(names[i]);
        if (kl_key_operation_of(names[i]) == 0) {
            *out = UINT32_MAX;
            break;
        }
    }
    if ((*out & ~possible) == 0) {
        return KL_OK;
    }
    if ((*out & ~possible) == KL_KEY_IMPORT) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "operations",
                             "the import operation is allowed only when an RSA-HSM key is created "
                             "with no other operation");
    }
    for (size_t i = 0; kl_key_operation_name(possible, i) != NULL; i++) {
        at += (size_t)snprintf(supported + at, sizeof supported - at, "%s%s", i == 0 ? "" : ", ",
                               kl_key_operation_name(possible, i));
    }
    return kl_object_refuse(call, KL_INVALID_ARGUMENT, "operations",
                            "this type of key supports only %s", supported);
}

/* ---- a new key ---- */

static void key_call_release(void *state)
{
    struct kl_key_call *k = state;

    kl_pkey_free(k->key);
    kl_hsm_key_end(&k->held);
    kl_private_free(k->packed, k->packed_n);
}

struct kl_key_call *kl_key_call(struct kl_call *call)
{
    if (call->state == NULL) {
        struct kl_key_call *k = kl_arena_alloc(call->arena, sizeof *k);

        if (k != NULL && kl_arena_defer(call->arena, key_call_release, k) == KL_OK) {
            call->state = k;
        }
    }
    return call->state;
}

static bool is_awaited(void *arg)
{
    return kl_call_awaited(arg) == KL_OK;
}

enum kl_status kl_call_new_key(struct kl_call *call, const Kluis__Store__KeyPart *wanted)
{
    struct kl_key_call *k = kl_key_call(call);
    enum kl_status st = k == NULL ? KL_NO_MEMORY : kl_call_curve_allowed(call, wanted);

    if (st == KL_OK && k->key == NULL) {
        st = kl_pkey_new(wanted, is_awaited, call, &k->key);
        st = st == KL_CANCELLED ? kl_call_awaited(call) : st;
    }
    return st;
}

/* The requested properties of a new key version, whether it is generated, imported or rotated. */
struct key_spec {
    size_t n_tags;
    Kluis__V1__Tag **tags;
    bool disabled;
    uint64_t not_before_s, expires_s;
    size_t n_operations;
    char **operations;
    const char *curve; /* The curve name as spelled in the request; NULL for a rotation. */
    /* The key to generate. The type is 0 for an import from a file or transfer blob. */
    Kluis__Store__KeyPart wanted;
    bool to_hsm; /* The key is imported into the HSM. */
    uint64_t if_updated_ms;
    bool keep_operations;
    /* The current key, if the request keeps any of its settings; otherwise NULL. */
    const Kluis__Store__KeyPart *kept;
    /* The remaining members hold the data that make_key() returns pointers to. */
    Kluis__Store__Attributes attributes;
    Kluis__Store__KeyPart part;
    Kluis__Store__VersionRecord *current; /* The current version of the key, during a rotation. */
};

/* Sets the expiry from the key's rotation policy if the new version has no expiry of its own. */
static enum kl_status set_expiry(struct kl_call *call, struct key_spec *spec,
                                 const Kluis__Store__ObjectRecord *object)
{
    uint64_t day_ms = 0;
    enum kl_status st;

    if (spec->attributes.expires_s != 0 || object == NULL || object->lifetime == NULL ||
        object->lifetime->expires_after == NULL) {
        return KL_OK;
    }
    st = kl_call_day(call, &day_ms);
    if (st == KL_OK) {
        spec->attributes.expires_s =
            kl_span_after(call->calendar_ms, object->lifetime->expires_after, day_ms) / 1000;
    }
    return st;
}

/* Makes a key exchange key without an expiry expire after two days, as Azure does. Rotating a
 * version that never expires gives another version that never expires. */
static void limit_exchange_key(const struct kl_call *call, struct key_spec *spec)
{
    if (spec->attributes.expires_s == 0 &&
        (spec->current == NULL || spec->current->meta->attributes->expires_s != 0)) {
        const uint64_t now_s = call->calendar_ms / 1000;

        spec->attributes.expires_s =
            (spec->not_before_s > now_s ? spec->not_before_s : now_s) + EXCHANGE_KEY_VALIDITY_S;
    }
}

/* Sets the order of the operations and the name of the curve in spec->part. They come from the
 * request, or else from the imported file or the version that is rotated. */
static void set_spelling(struct key_spec *spec, const struct kl_key_call *k)
{
    static const Kluis__Store__KeyPart usual = KLUIS__STORE__KEY_PART__INIT;
    const Kluis__Store__KeyPart *source = spec->current != NULL ? spec->current->meta->key
                                          : k->key != NULL      ? kl_pkey_public(k->key)
                                                                : &usual;
    const uint32_t order = spec->n_operations != 0 ? order_of(spec->n_operations, spec->operations)
                                                   : kl_key_order_reduce(source->operation_order);
    const bool alias = source->curve_alias ||
                       (spec->curve != NULL && strcasecmp(spec->curve, KL_CURVE_ALIAS) == 0);

    spec->part.operation_order = order;
    spec->part.curve_alias = alias && spec->part.curve == KL_CURVE_P256K;
}

/* Copies the key type, tags and operations from the current version, for a rotation. */
static enum kl_status copy_current(struct kl_call *call, struct key_spec *spec,
                                   const Kluis__Store__ObjectRecord *object,
                                   Kluis__Store__VersionMeta *meta)
{
    const Kluis__Store__KeyPart *key;
    enum kl_status st;

    if (object == NULL) {
        return kl_object_refuse(call, KL_NOT_FOUND, "name", "no key has this name");
    }
    st = kl_object_version(call, object, NULL, &spec->current);
    if (st != KL_OK || spec->current->meta->key == NULL) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    key = spec->current->meta->key;
    spec->wanted = (Kluis__Store__KeyPart)KLUIS__STORE__KEY_PART__INIT;
    spec->wanted.type = key->type;
    spec->wanted.bits = key->bits;
    spec->wanted.curve = key->curve;
    spec->wanted.hsm = key->hsm;
    kl_key_call(call)->operations = key->operations;
    meta->tags = spec->current->meta->tags;
    meta->n_tags = spec->current->meta->n_tags;
    return KL_OK;
}

/* Returns true if the new version is a key exchange key. `before` holds the operations that apply
 * if the request lists none. */
static bool is_exchange_key(const struct key_spec *spec, uint32_t before)
{
    return spec->wanted.hsm && spec->wanted.type == KL_KEY_RSA &&
           (spec->n_operations == 0 ? before == KL_KEY_IMPORT
                                    : is_import_alone(spec->n_operations, spec->operations));
}

/* Checks that the imported key has the type and curve that the request states. */
static enum kl_status check_imported(struct kl_call *call, const Kluis__Store__KeyPart *is)
{
    const Kluis__V1__KeyImportRequest *req = (const void *)call->request;
    bool hsm = false;

    if (req->key_type[0] != '\0' && kl_key_type_of(req->key_type, &hsm) != is->type) {
        return kl_object_refuse(call, KL_INVALID_ARGUMENT, "key_type",
                                "the key type does not match the imported key, whose type is %s",
                                hsm ? kl_key_hsm_type_name(is->type) : kl_key_type_name(is->type));
    }
    if (req->curve[0] != '\0' &&
        (is->curve == KL_CURVE_NONE || kl_key_curve_of(req->curve) != is->curve)) {
        return kl_object_refuse(call, KL_INVALID_ARGUMENT, "curve",
                                "the curve does not match the imported key, whose curve is %s",
                                is->curve == KL_CURVE_NONE ? "none" : kl_key_curve_name(is->curve));
    }
    return KL_OK;
}

/* Generates the key in the HSM or imports it there, and stores it in k->held. */
static enum kl_status make_in_hsm(struct kl_call *call, const struct key_spec *spec,
                                  const Kluis__Store__VaultRecord *vault, struct kl_key_call *k)
{
    struct kl_hsm *hsm = call->node->hsm;
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st;

    if (!spec->to_hsm) {
        return kl_call_hsm(call, kl_hsm_key_make(hsm, &spec->wanted, &k->held, &flaw), &k->held,
                           &flaw);
    }
    st = k->key == NULL
             ? kl_call_transfer(call, vault, &k->held)
             : kl_call_hsm(call, kl_hsm_key_import(hsm, k->key, &k->held, &flaw), &k->held, &flaw);
    return st == KL_OK ? check_imported(call, kl_pkey_public(k->held.key)) : st;
}

/* Generates the key if necessary and returns the payload to encrypt. Stores the public part in
 * spec->part. */
static enum kl_status make_payload(struct kl_call *call, struct key_spec *spec,
                                   const Kluis__Store__VaultRecord *vault, struct kl_key_call *k,
                                   struct kl_bytes *payload)
{
    const bool held = spec->wanted.hsm || spec->to_hsm;
    enum kl_status st = KL_OK;

    if (held && k->held.key == NULL) {
        st = make_in_hsm(call, spec, vault, k);
    } else if (!held && spec->wanted.type != 0) {
        st = kl_call_new_key(call, &spec->wanted);
    }
    if (st == KL_OK && !held && k->packed == NULL) {
        st = kl_pkey_pack(k->key, &k->packed, &k->packed_n);
    }
    if (st == KL_OK) {
        spec->part = *kl_pkey_public(held ? k->held.key : k->key);
        *payload = held ? kl_buf_bytes(&k->held.wrapped) : kl_bytes_of(k->packed, k->packed_n);
    }
    return st;
}

/* Chooses the operations that the request, the imported file and the current version all permit. */
static enum kl_status keep_operations(struct kl_call *call, const struct key_spec *spec,
                                      uint32_t of_file, uint32_t *out)
{
    const Kluis__Store__KeyPart *kept = spec->kept;
    const bool restricted = kept->operations != kl_key_operations_of(kept->type);
    uint32_t asked = spec->n_operations == 0 ? UINT32_MAX : 0;

    for (size_t i = 0; i < spec->n_operations; i++) {
        asked |= kl_key_operation_of(spec->operations[i]);
    }
    *out = asked & kl_key_operations_of(spec->part.type) & (of_file != 0 ? of_file : UINT32_MAX) &
           (restricted ? kept->operations : UINT32_MAX);
    return *out != 0
               ? KL_OK
               : kl_object_refuse(call, KL_INVALID_ARGUMENT, "operations",
                                  "the new key can do none of the operations that %s permits; "
                                  "name its operations, as with --ops",
                                  restricted ? "the current version" : "its file");
}

static enum kl_status make_key(struct kl_call *call, void *arg,
                               const Kluis__Store__VaultRecord *vault,
                               const Kluis__Store__ObjectRecord *object, struct kl_version_new *out)
{
    struct key_spec *spec = arg;
    struct kl_key_call *k = kl_key_call(call);
    enum kl_status st =
        k == NULL ? KL_NO_MEMORY : make_payload(call, spec, vault, k, &out->payload);
    uint32_t operations = KL_KEY_IMPORT;

    if (st == KL_OK && !is_exchange_key(spec, k->operations)) {
        const uint32_t otherwise =
            k->operations != 0 ? k->operations : kl_key_operations_of(spec->part.type);

        st = spec->keep_operations && spec->kept != NULL
                 ? keep_operations(call, spec, k->operations, &operations)
                 : kl_field_operations(call, spec->part.type, spec->n_operations, spec->operations,
                                       otherwise, &operations);
    }
    if (st == KL_OK) {
        spec->attributes = (Kluis__Store__Attributes)KLUIS__STORE__ATTRIBUTES__INIT;
        spec->attributes.enabled = !spec->disabled;
        spec->attributes.not_before_s = spec->not_before_s;
        spec->attributes.expires_s = spec->expires_s;
        st = set_expiry(call, spec, object);
    }
    if (st != KL_OK) {
        return st;
    }
    if (operations == KL_KEY_IMPORT) {
        limit_exchange_key(call, spec);
    }
    spec->part.operations = operations;
    set_spelling(spec, k);
    out->meta.attributes = &spec->attributes;
    out->meta.key = &spec->part;
    return KL_OK;
}

static enum kl_status make_requested(struct kl_call *call, void *arg,
                                     const Kluis__Store__VaultRecord *vault,
                                     const Kluis__Store__ObjectRecord *object,
                                     struct kl_version_new *out)
{
    struct key_spec *spec = arg;

    kl_version_set_tags(out, spec->n_tags, spec->tags);
    out->if_updated_ms = spec->if_updated_ms;
    return make_key(call, spec, vault, object, out);
}

static enum kl_status check_spec(struct kl_call *call, const char *vault, const char *name,
                                 const struct key_spec *spec)
{
    enum kl_status st = kl_field_object(call, vault, name);

    if (st == KL_OK) {
        st = kl_field_tags(call, KL_TAGS_OF_SECRET, spec->n_tags, spec->tags);
    }
    if (st == KL_OK) {
        st = kl_field_times(call, spec->not_before_s, spec->expires_s);
    }
    return st == KL_OK && kl_key_call(call) == NULL ? KL_NO_MEMORY : st;
}

/* Reads the current version of the requested key. *out is NULL if there is no such key. */
static enum kl_status read_current(struct kl_call *call, const Kluis__Store__VersionMeta **out)
{
    struct kl_object_records found;
    enum kl_status st = kl_requested_object_in(call, &call->read->view, KL_WANT_LIVE, &found);

    st = st == KL_OK ? kl_object_version(call, found.object, NULL, &found.version) : st;
    *out = st == KL_OK ? found.version->meta : NULL;
    return st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

static enum kl_status read_kept(struct kl_call *call, struct key_spec *spec)
{
    const Kluis__Store__VersionMeta *current = NULL;
    const enum kl_status st = read_current(call, &current);

    spec->kept = current == NULL ? NULL : current->key;
    return st;
}

/* Sets spec->wanted from the request, and from the settings that it keeps. */
static enum kl_status choose_type(struct kl_call *call, const Kluis__V1__KeyCreateRequest *req,
                                  struct key_spec *spec)
{
    const Kluis__Store__KeyPart *kept = spec->kept;
    const char *curve = req->curve;
    uint32_t bits = req->key_size;
    bool hsm = false;
    uint32_t type = kl_key_type_of(req->key_type, &hsm);

    if (kept == NULL || type == 0) {
        return kl_field_key_type(call, req->key_type, bits, curve, &spec->wanted);
    }
    type = req->keep_type ? kept->type : type;
    hsm = hsm || (req->keep_hsm && kept->hsm);
    if (req->keep_type && type == KL_KEY_EC && bits >= RSA_BITS_MIN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "key_size",
                             "the current version is an EC key, which has a curve instead of a "
                             "size; choose a curve, or another type as with --kty RSA");
    }
    if (req->keep_size && type == kept->type) {
        bits = bits == 0 && type != KL_KEY_EC ? kept->bits : bits;
        curve = curve[0] == '\0' ? kl_key_curve_name(kept->curve) : curve;
    }
    return kl_field_key_type(call, hsm ? kl_key_hsm_type_name(type) : kl_key_type_name(type), bits,
                             curve, &spec->wanted);
}

enum kl_status kl_plan_key_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeyCreateRequest *req = (const void *)call->request;
    struct key_spec spec = {.n_tags = req->n_tags,
                            .tags = req->tags,
                            .disabled = req->disabled,
                            .not_before_s = req->not_before_s,
                            .expires_s = req->expires_s,
                            .n_operations = req->n_operations,
                            .operations = req->operations,
                            .curve = req->curve,
                            .if_updated_ms = req->if_updated_ms,
                            .keep_operations = req->keep_operations};
    uint32_t operations;
    enum kl_status st = check_spec(call, req->vault, req->name, &spec);

    if (st == KL_OK &&
        (req->keep_hsm || req->keep_operations || req->keep_type || req->keep_size)) {
        st = read_kept(call, &spec);
    }
    st = st == KL_OK ? choose_type(call, req, &spec) : st;
    st = st == KL_OK && spec.wanted.hsm ? kl_call_needs_hsm(call) : st;
    if (st == KL_OK && spec.keep_operations && spec.kept != NULL) {
        kl_key_call(call)->operations = spec.kept->operations & KL_KEY_IMPORT;
    } else if (st == KL_OK && !is_exchange_key(&spec, 0)) {
        /* Validate the operations now, before the slow key generation. */
        st = kl_field_operations(call, spec.wanted.type, req->n_operations, req->operations, 0,
                                 &operations);
    }
    return st == KL_OK ? kl_object_make(call, make_requested, &spec, plan) : st;
}

static enum kl_status plan_import(struct kl_call *call, bool to_hsm, struct kl_plan *plan)
{
    const Kluis__V1__KeyImportRequest *req = (const void *)call->request;
    struct key_spec spec = {.n_tags = req->n_tags,
                            .tags = req->tags,
                            .disabled = req->disabled,
                            .not_before_s = req->not_before_s,
                            .expires_s = req->expires_s,
                            .n_operations = req->n_operations,
                            .operations = req->operations,
                            .curve = req->curve,
                            .if_updated_ms = req->if_updated_ms,
                            .keep_operations = req->keep_operations};
    const bool given = req->has_password || req->password[0] != 0;
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st = check_spec(call, req->vault, req->name, &spec);
    struct kl_key_call *k = st == KL_OK ? kl_key_call(call) : NULL;

    st = st == KL_OK && (req->keep_hsm || req->keep_operations) ? read_kept(call, &spec) : st;
    spec.to_hsm = to_hsm || (req->keep_hsm && spec.kept != NULL && spec.kept->hsm);
    st = st == KL_OK && spec.to_hsm ? kl_call_needs_hsm(call) : st;
    if (st != KL_OK) {
        return st;
    }
    if (req->key_hsm.len != 0 && (!to_hsm || req->file.len != 0)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "key_hsm",
            "a transfer blob can be imported only into an HSM, and not together with a key file");
    }
    if (k->key == NULL && req->key_hsm.len == 0) {
        st = kl_pkey_read(kl_pb_view(req->file), given ? req->password : NULL, &k->key,
                          &k->operations, &flaw);
    }
    st = kl_call_flaw(call, st, &flaw);
    st = st == KL_OK && !spec.to_hsm ? check_imported(call, kl_pkey_public(k->key)) : st;
    return st == KL_OK ? kl_object_make(call, make_requested, &spec, plan) : st;
}

enum kl_status kl_plan_key_import(struct kl_call *call, struct kl_plan *plan)
{
    return plan_import(call, false, plan);
}

enum kl_status kl_plan_key_import_hsm(struct kl_call *call, struct kl_plan *plan)
{
    return plan_import(call, true, plan);
}

/* ---- rotate ---- */

static enum kl_status make_rotated(struct kl_call *call, void *arg,
                                   const Kluis__Store__VaultRecord *vault,
                                   const Kluis__Store__ObjectRecord *object,
                                   struct kl_version_new *out)
{
    enum kl_status st = copy_current(call, arg, object, &out->meta);

    if (st == KL_OK) {
        out->expected_version = kl_pb_view(object->current_version);
        st = make_key(call, arg, vault, object, out);
    }
    return st;
}

enum kl_status kl_key_rotate(struct kl_call *call, struct kl_plan *plan)
{
    struct key_spec spec = {.current = NULL};

    return kl_key_call(call) == NULL ? KL_NO_MEMORY
                                     : kl_object_make(call, make_rotated, &spec, plan);
}

enum kl_status kl_plan_key_rotate(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeyRotateRequest *req = (const void *)call->request;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    return st == KL_OK ? kl_key_rotate(call, plan) : st;
}

/* ---- policy ---- */

static enum kl_status answer_policy(struct kl_call *call,
                                    const Kluis__Store__LifetimePolicy *policy)
{
    Kluis__V1__RotationPolicy *p =
        kl_arena_message(call->arena, &kluis__v1__rotation_policy__descriptor);

    if (p == NULL) {
        return KL_NO_MEMORY;
    }
    if (policy != NULL) {
        p->created_ms = policy->created_ms;
        p->updated_ms = policy->updated_ms;
        p->actions = kl_lifetime_action_messages(call->arena, policy, false, &p->n_actions);
        p->expires_after = kl_lifetime_span_text(call->arena, policy->expires_after);
    }
    return kl_respond(call, "policy", p);
}

/* Sets never_expires in the response of GetPolicy or SetPolicy, which have the same layout. */
static enum kl_status answer_expiry(struct kl_call *call)
{
    Kluis__V1__KeyGetPolicyResponse *r = kl_response(call);
    const Kluis__Store__VersionMeta *current = NULL;
    const enum kl_status st = r == NULL ? KL_NO_MEMORY : read_current(call, &current);

    if (current != NULL) {
        r->never_expires = current->attributes->expires_s == 0;
    }
    return st;
}

enum kl_status kl_plan_key_get_policy(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeyGetPolicyRequest *req = (const void *)call->request;
    struct kl_object_records found;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, &found) : st;
    st = st == KL_OK ? answer_expiry(call) : st;
    return st == KL_OK ? answer_policy(call, found.object->lifetime) : st;
}

static enum kl_status policy_set(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        st = result->object == NULL ? KL_CORRUPT : answer_policy(call, result->object->lifetime);
    }
    return kl_object_own_status(call, st);
}

enum kl_status kl_plan_key_set_policy(struct kl_call *call, struct kl_plan *plan)
{
    static const Kluis__V1__RotationPolicy none = KLUIS__V1__ROTATION_POLICY__INIT;
    const Kluis__V1__KeySetPolicyRequest *req = (const void *)call->request;
    const Kluis__V1__RotationPolicy *policy = req->policy == NULL ? &none : req->policy;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectPolicy op = KLUIS__LOG__OBJECT_POLICY__INIT;
    struct kl_lifetime lifetime;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_field_lifetime(call, false, policy->n_actions, policy->actions,
                               policy->expires_after, &lifetime);
    }
    st = st == KL_OK ? answer_expiry(call) : st;
    if (st != KL_OK) {
        return st;
    }
    op.kind = KL_KIND_KEY;
    op.vault = req->vault;
    op.name = req->name;
    op.lifetime = &lifetime.policy;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_POLICY;
    command.object_policy = &op;
    return kl_plan_propose(call, &command, false, policy_set, plan);
}
