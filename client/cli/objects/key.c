/*
 * Implements the `kluis key` commands that manage keys, and the key descriptor for object.c. The
 * cryptographic operations are in key_use.c.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/kind_calls.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/objects/policy_json.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include "common/json_reader.h"
#include "common/key_types.h"

#include <fnmatch.h>
#include <limits.h>
#include <string.h>

enum { RSA_BITS_MIN = 2048 };

static const struct kl_cli_column one[] = {
    {"Name", "name"},
    {"Vault", "vault"},
    {"Version", "version"},
    {"Type", "key.kty"},
    {"Curve", "key.crv"},
    {"Size", "key.keySize"},
    {"Operations", "key.keyOps"},
    KL_CLI_LIFECYCLE_COLUMNS,
    {"Managed", "managed"},
    {"Tags", "tags"},
};
static const struct kl_cli_column rows[] = {
    {"NAME", "name"},
    {"VERSION", "version"},
    {"TYPE", "key.kty"},
    {"SIZE", "key.keySize"},
    {"ENABLED", "attributes.enabled"},
    {"EXPIRES", "attributes.expires"},
    {"UPDATED", "attributes.updated"},
};
static const struct kl_cli_column version_rows[] = {
    {"VERSION", "version"},
    {"TYPE", "key.kty"},
    {"SIZE", "key.keySize"},
    {"ENABLED", "attributes.enabled"},
    {"EXPIRES", "attributes.expires"},
    {"CREATED", "attributes.created"},
};

/* ---------------------------------------------------------------- descriptor for object.c */

static json_t *key_json(struct kl_cli *cli, const struct kluis_key *k)
{
    const struct kl_cli_lifecycle life = KL_CLI_LIFECYCLE(k);
    json_t *out = kl_cli_must(json_object());
    json_t *key = kl_cli_must(json_object());
    json_t *attributes;
    bool hsm = false;

    kl_cli_put(key, "crv", kl_cli_text(k->curve));
    kl_cli_put(key, "e", kl_cli_base64_json(cli, k->e, k->e_len));
    kl_cli_put(key, "keyOps", kl_cli_texts(k->operations, k->operations_n));
    kl_cli_put(key, "keySize", json_integer(k->bits));
    kl_cli_put(key, "kid", kl_cli_id(k->vault, "keys", k->name, k->version));
    kl_cli_put(key, "kty", kl_cli_text(k->type));
    kl_cli_put(key, "n", kl_cli_base64_json(cli, k->n, k->n_len));
    kl_cli_put(key, "x", kl_cli_base64_json(cli, k->x, k->x_len));
    kl_cli_put(key, "y", kl_cli_base64_json(cli, k->y, k->y_len));
    /* The private JWK members are always null, because the cluster never returns them. */
    kl_cli_put_nulls(key, "d dp dq k p q qi t");
    kl_cli_put(out, "id", kl_cli_id(k->vault, "keys", k->name, k->version));
    kl_cli_put(out, "name", kl_cli_text(k->name));
    kl_cli_put(out, "vault", kl_cli_text(k->vault));
    kl_cli_put(out, "version", kl_cli_text(k->version));
    kl_cli_put(out, "key", key);
    kl_cli_put(out, "managed", json_boolean(k->managed));
    kl_cli_put_lifecycle(out, &life);
    kl_cli_put(out, "kid", kl_cli_id(k->vault, "keys", k->name, k->version));
    kl_cli_put(out, "releasePolicy", json_null());
    kl_cli_put_recovery_id(out, k->vault, "keys", k->name);
    (void)kl_key_type_of(k->type, &hsm);
    attributes = json_object_get(out, "attributes");
    kl_cli_put(attributes, "exportable", json_false());
    kl_cli_put(attributes, "hsmPlatform", json_string(hsm ? "1" : "0"));
    return out;
}

static json_t *sample(struct kl_cli *cli, bool whole, bool deleted)
{
    const struct kluis_key key = {.vault = "v",
                                  .name = "n",
                                  .version = "0",
                                  .type = "",
                                  .curve = "",
                                  .deleted_ms = deleted,
                                  .recovery_level = ""};

    (void)whole;
    return key_json(cli, &key);
}

KL_CLI_KIND_CALLS(key, key_json, key_json, kluis_key_list_versions)

const struct kl_cli_object_kind kl_cli_keys = {
    .name = "key",
    .collection = "keys",
    .one = {KL_CLI_COLUMNS(one)},
    .rows = {KL_CLI_COLUMNS(rows)},
    .version_rows = {KL_CLI_COLUMNS(version_rows)},
    .sample = sample,
    .run = run,
    .list_page = list_page,
    .purge = kluis_key_purge,
    .backup = kluis_key_backup,
};

/* ---------------------------------------------------------------- commands specific to keys */

static int finish(struct kl_cli *cli, enum kluis_status st, struct kluis_key *key)
{
    int code = st == KLUIS_OK ? kl_cli_print(cli, key_json(cli, key), KL_CLI_COLUMNS(one))
                              : kl_cli_failed(cli, st);

    kluis_key_free(key);
    return code;
}

/* Returns the key type with "-HSM" appended. The cluster validates it. */
static const char *in_hsm(struct kl_cli *cli, const char *type)
{
    return strcasestr(type, "-HSM") != NULL ? type : kl_cli_format(cli, "%s-HSM", type);
}

/* Returns the key type from --kty and --protection. */
static const char *type_of(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const char *type = a->text[KL_OPT_KTY] == NULL ? "RSA" : a->text[KL_OPT_KTY];
    const char *protection = a->text[KL_OPT_PROTECTION];

    return protection == NULL || strcmp(protection, "hsm") != 0 ? type : in_hsm(cli, type);
}

static struct kluis_key_options options_of(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;

    return (struct kluis_key_options){
        .type = type_of(cli),
        .bits = (uint32_t)a->number[KL_OPT_SIZE],
        .curve = a->text[KL_OPT_CURVE],
        .operations = a->words,
        .operations_n = a->words_n,
        .tags = a->tags,
        .tags_n = a->tags_n,
        .disabled = a->number[KL_OPT_DISABLED] != 0,
        .not_before_s = a->number[KL_OPT_NOT_BEFORE],
        .expires_s = a->number[KL_OPT_EXPIRES],
    };
}

/* Returns the flags with which a new version is no weaker than the current one, unless an option
 * says so. `generated` is false for an import, whose file decides the type. */
static struct kluis_call_options keep_flags(const struct kl_cli *cli, bool generated)
{
    const bool *given = cli->args.given;

    return (struct kluis_call_options){
        .size = sizeof(struct kluis_call_options),
        .flags = (given[KL_OPT_PROTECTION] ? 0 : KLUIS_CALL_KEEP_HSM) |
                 (given[KL_OPT_OPS] ? 0 : KLUIS_CALL_KEEP_OPERATIONS) |
                 (generated && !given[KL_OPT_KTY] ? KLUIS_CALL_KEEP_TYPE : 0) |
                 (generated ? KLUIS_CALL_KEEP_SIZE : 0)};
}

/* Gives a new version the operations of the current one, if those are restricted. */
static void keep_operations(struct kl_cli *cli, const struct kluis_key *current,
                            enum kl_key_type type, struct kluis_key_options *options)
{
    const char **names = kl_cli_alloc(cli, (current->operations_n + 1) * sizeof *names);
    uint32_t operations = 0;

    for (size_t i = 0; i < current->operations_n; i++) {
        names[i] = kl_cli_strdup(cli, current->operations[i]);
        operations |= kl_key_operation_of(names[i]);
    }
    if (options->operations_n == 0 && operations != kl_key_operations_of(type)) {
        options->operations = names;
        options->operations_n = current->operations_n;
    }
}

/* Reads the options of a new version. Nodes of release 0.19 ignore keep_flags(), so the options
 * repeat what those keep, if the caller may read the key. Returns an exit code. */
static int new_version_options(struct kl_cli *cli, bool generated, struct kluis_key_options *out)
{
    const bool *given = cli->args.given;
    struct kluis_key *current = NULL;
    const enum kluis_status st =
        kluis_key_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), NULL, 0, &current);
    bool hsm = false, told_hsm = false;
    enum kl_key_type type;

    *out = options_of(cli);
    if (st != KLUIS_OK) {
        return st == KLUIS_NOT_FOUND || st == KLUIS_FORBIDDEN ? KL_CLI_OK : kl_cli_failed(cli, st);
    }
    type = kl_key_type_of(current->type, &hsm);
    (void)kl_key_type_of(out->type, &told_hsm);
    /* With a size for RSA, such a node makes an RSA key as it always has. A newer one refuses. */
    if (generated && !given[KL_OPT_KTY] && !(type == KL_KEY_EC && out->bits >= RSA_BITS_MIN)) {
        out->type = told_hsm ? kl_key_hsm_type_name(type) : kl_key_type_name(type);
    }
    if (hsm && !given[KL_OPT_PROTECTION]) {
        out->type = in_hsm(cli, out->type);
    }
    if (generated && kl_key_type_of(out->type, &hsm) == type) {
        out->bits = out->bits == 0 && type != KL_KEY_EC ? current->bits : out->bits;
        out->curve = given[KL_OPT_CURVE] ? out->curve : kl_cli_strdup(cli, current->curve);
    }
    keep_operations(cli, current, type, out);
    kluis_key_free(current);
    return KL_CLI_OK;
}

int kl_cli_key_create(struct kl_cli *cli)
{
    const struct kluis_call_options call = keep_flags(cli, true);
    struct kluis_key_options options;
    struct kluis_key *key = NULL;
    enum kluis_status st;
    const int code = new_version_options(cli, true, &options);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_key_create_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), &options,
                             &call, 0, &key);
    return finish(cli, st, key);
}

/* Returns the operations for which the member `use` or `alg` of a JSON Web Key is meant (RFC 7517,
 * 4.2 and RFC 7518, 3.1, 4.1 and 5.1), or all if it is empty. */
static uint32_t operations_meant(const json_t *member)
{
    enum { SIGNS = KL_KEY_SIGN | KL_KEY_VERIFY, CRYPTS = KL_KEY_OPERATIONS & ~SIGNS };
    static const struct {
        const char *pattern;
        uint32_t operations;
    } uses[] = {{"sig", SIGNS},
                {"[REP]S[235][0-9][0-9]*", SIGNS},
                {"enc", CRYPTS},
                {"dir", CRYPTS},
                {"RSA*", CRYPTS},
                {"A[12][0-9][0-9]*KW", KL_KEY_WRAP | KL_KEY_UNWRAP},
                {"A[12][0-9][0-9]*", CRYPTS}};

    for (size_t i = 0; json_is_string(member) && i < sizeof uses / sizeof uses[0]; i++) {
        if (fnmatch(uses[i].pattern, json_string_value(member), 0) == 0) {
            return uses[i].operations;
        }
    }
    return kl_json_is_empty(member) ? KL_KEY_OPERATIONS : 0;
}

/* Narrows the operations of a new version to the key_ops, use and alg of a JSON Web Key. Nodes read
 * only key_ops. Returns an exit code. */
static int narrow_operations(struct kl_cli *cli, struct kl_bytes file,
                             struct kluis_key_options *options)
{
    const char *text = kl_cli_text_of(cli, file);
    json_t *jwk = text == NULL ? NULL : json_loads(text, 0, NULL);
    const json_t *listed = json_object_get(jwk, "key_ops");
    const char *kty = json_string_value(json_object_get(jwk, "kty"));
    const uint32_t meant = operations_meant(json_object_get(jwk, "use")) &
                           operations_meant(json_object_get(jwk, "alg"));
    const bool inherits = options->operations_n != 0;
    const char **kept =
        kl_cli_alloc(cli, (options->operations_n + sizeof meant * CHAR_BIT) * sizeof *kept);
    bool hsm = false;
    const enum kl_key_type type = kty == NULL ? 0 : kl_key_type_of(kty, &hsm);
    uint32_t allowed = json_array_size(listed) == 0 ? KL_KEY_OPERATIONS : 0;
    size_t n = 0;

    for (size_t i = 0; i < json_array_size(listed); i++) {
        const char *name = json_string_value(json_array_get(listed, i));

        allowed |= name == NULL ? 0 : kl_key_operation_of(name);
    }
    json_decref(jwk);
    if (type == 0 || cli->args.given[KL_OPT_OPS] || (!inherits && meant == KL_KEY_OPERATIONS)) {
        return KL_CLI_OK;
    }
    allowed &= meant & kl_key_operations_of(type);
    for (size_t i = 0; i < options->operations_n; i++) {
        if ((allowed & kl_key_operation_of(options->operations[i])) != 0) {
            kept[n++] = options->operations[i];
        }
    }
    for (; !inherits && kl_key_operation_name(allowed, n) != NULL; n++) {
        kept[n] = kl_key_operation_name(allowed, n);
    }
    options->operations = kept;
    options->operations_n = n;
    return n != 0
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "the file's key_ops, use and alg allow none of the operations of "
                                 "%s; give --ops to choose them",
                                 inherits ? "the current version" : "this type of key");
}

static enum kluis_status import_file(struct kl_cli *cli, struct kl_bytes file, const char *password,
                                     struct kluis_key_options options, struct kluis_key **out)
{
    struct kluis_call_options call = keep_flags(cli, false);
    bool hsm = false;

    (void)kl_key_type_of(options.type, &hsm);
    options.type = cli->args.given[KL_OPT_KTY] ? options.type : NULL;
    call.flags |= hsm ? KLUIS_CALL_HSM : 0;
    return kluis_key_import_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), file.ptr,
                               file.len, password, &options, &call, 0, out);
}

static int import_blob(struct kl_cli *cli, const char *path)
{
    struct kluis_call_options call = keep_flags(cli, false);
    struct kluis_key_options options;
    struct kluis_key *key = NULL;
    uint8_t *file = NULL;
    size_t n = 0;
    const char *text;
    struct kl_bytes blob;
    enum kluis_status st;
    int code = kl_cli_read(cli, path, KL_KEY_FILE_MAX, "key transfer blob", &file, &n);

    code = code == KL_CLI_OK ? new_version_options(cli, false, &options) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    text = kl_cli_text_of(cli, kl_bytes_of(file, n));
    blob = text == NULL ? kl_bytes_of(file, n) : kl_bytes_str(text);
    (void)kl_cli_warn_ignored(cli, KL_KEY_FILE_TRANSFER, blob);
    call.flags |= KLUIS_CALL_BYOK;
    st = kluis_key_import_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), blob.ptr,
                             blob.len, NULL, &options, &call, 0, &key);
    return finish(cli, st, key);
}

int kl_cli_key_import(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_PEM_FILE];
    const char *text = cli->args.text[KL_OPT_PEM_STRING];
    const char *blob = cli->args.text[KL_OPT_BYOK_FILE];
    const char *password = NULL;
    struct kluis_key_options options;
    struct kluis_key *key = NULL;
    uint8_t *file = NULL;
    size_t n = text == NULL ? 0 : strlen(text);
    struct kl_bytes bytes;
    enum kluis_status st;
    int code;

    if ((path != NULL) + (text != NULL) + (blob != NULL) != 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give exactly one of --pem-file, --pem-string and --byok-file");
    }
    if (blob != NULL) {
        return import_blob(cli, blob);
    }
    code = kl_cli_password(cli, &password);
    if (code == KL_CLI_OK && path != NULL) {
        code = kl_cli_read(cli, path, KL_KEY_FILE_MAX, "key", &file, &n);
    }
    if (code != KL_CLI_OK) {
        return code;
    }
    bytes = kl_cli_saved_pem(cli, kl_bytes_of(path == NULL ? (const void *)text : file, n));
    code = kl_cli_warn_ignored(cli, KL_KEY_FILE_JWK, bytes);
    code = code == KL_CLI_OK ? new_version_options(cli, false, &options) : code;
    code = code == KL_CLI_OK ? narrow_operations(cli, bytes, &options) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    st = import_file(cli, bytes, password, options, &key);
    return finish(cli, st, key);
}

int kl_cli_key_hsm_usage(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"Vault", "vault"},
                                                   {"VersionsUsed", "versionsUsed"}};
    uint64_t versions = 0;
    enum kluis_status st = kluis_key_hsm_usage(cli->client, kl_cli_vault_of(cli), 0, &versions);
    json_t *out;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "vault", kl_cli_text(kl_cli_vault_of(cli)));
    kl_cli_put(out, "versionsUsed", json_integer((json_int_t)versions));
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

int kl_cli_key_show(struct kl_cli *cli)
{
    struct kluis_key *key = NULL;
    enum kluis_status st = kluis_key_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                         cli->args.text[KL_OPT_VERSION], 0, &key);

    return finish(cli, st, key);
}

int kl_cli_key_rotate(struct kl_cli *cli)
{
    struct kluis_key *key = NULL;
    enum kluis_status st =
        kluis_key_rotate(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), 0, &key);

    return finish(cli, st, key);
}

int kl_cli_key_set_attributes(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_key_update update = {
        .set_enabled = a->given[KL_OPT_ENABLED],
        .enabled = a->number[KL_OPT_ENABLED] != 0,
        .set_not_before = a->given[KL_OPT_NOT_BEFORE],
        .not_before_s = a->number[KL_OPT_NOT_BEFORE],
        .set_expires = a->given[KL_OPT_EXPIRES],
        .expires_s = a->number[KL_OPT_EXPIRES],
        .operations = a->words,
        .operations_n = a->words_n,
        .set_tags = a->given[KL_OPT_TAGS],
        .tags = a->tags,
        .tags_n = a->tags_n,
    };
    struct kluis_key *key = NULL;
    enum kluis_status st = kluis_key_update(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                            a->text[KL_OPT_VERSION], &update, 0, &key);

    return finish(cli, st, key);
}

/* ---------------------------------------------------------------- public key download */

struct der {
    uint8_t bytes[2048];
    size_t n; /* the number of bytes used; the buffer is filled backwards from its end */
};

static void put_back(struct der *d, const void *p, size_t n)
{
    d->n += n;
    memcpy(d->bytes + sizeof d->bytes - d->n, p, n);
}

/* Prepends a DER tag and length to the bytes that were written since d->n was `from`. */
static void wrap(struct der *d, uint8_t tag, size_t from)
{
    const size_t n = d->n - from;
    const uint8_t head[] = {tag, 0x82, (uint8_t)(n >> 8), (uint8_t)n};

    if (n < 0x80) {
        put_back(d, (const uint8_t[]){tag, (uint8_t)n}, 2);
    } else if (n < 0x100) {
        put_back(d, (const uint8_t[]){tag, 0x81, (uint8_t)n}, 3);
    } else {
        put_back(d, head, sizeof head);
    }
}

static void put_integer(struct der *d, const uint8_t *p, size_t n)
{
    const size_t from = d->n;

    put_back(d, p, n);
    if (p[0] >= 0x80) {
        put_back(d, "", 1);
    }
    wrap(d, 0x02, from);
}

/* Encodes the public key as a DER SubjectPublicKeyInfo (RFC 8017 A.1, RFC 5480). Returns false if
 * the key has no public part. */
static bool public_der(const struct kluis_key *k, struct der *d)
{
    static const struct {
        const char *curve;
        uint8_t oid[12]; /* a length byte, followed by the DER encoding of the curve's OID */
    } curves[] = {
        {"P-256", {10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7}},
        {"P-384", {7, 6, 5, 0x2b, 0x81, 4, 0, 0x22}},
        {"P-521", {7, 6, 5, 0x2b, 0x81, 4, 0, 0x23}},
        {"P-256K", {7, 6, 5, 0x2b, 0x81, 4, 0, 0x0a}},
    };
    static const uint8_t rsa[] = {0x30, 13, 6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 13, 1, 1, 1, 5, 0};
    static const uint8_t ec[] = {6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1};
    size_t at;

    if (k->n_len + k->e_len + k->x_len + k->y_len + 128 > sizeof d->bytes) {
        return false;
    }
    if (k->n_len != 0 && k->e_len != 0) {
        put_integer(d, k->e, k->e_len);
        put_integer(d, k->n, k->n_len);
        wrap(d, 0x30, 0);
        put_back(d, "", 1);
        wrap(d, 0x03, 0);
        put_back(d, rsa, sizeof rsa);
        wrap(d, 0x30, 0);
        return true;
    }
    for (size_t i = 0; k->x_len != 0 && i < sizeof curves / sizeof curves[0]; i++) {
        if (strcmp(curves[i].curve, k->curve) == 0) {
            put_back(d, k->y, k->y_len);
            put_back(d, k->x, k->x_len);
            /* The BIT STRING has 0 unused bits, and 4 marks an uncompressed point (x and y). */
            put_back(d, "\0\4", 2);
            wrap(d, 0x03, 0);
            at = d->n;
            put_back(d, curves[i].oid + 1, curves[i].oid[0]);
            put_back(d, ec, sizeof ec);
            wrap(d, 0x30, at);
            wrap(d, 0x30, 0);
            return true;
        }
    }
    return false;
}

int kl_cli_key_download(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    const bool force = cli->args.given[KL_OPT_FORCE] || cli->args.number[KL_OPT_OVERWRITE] != 0;
    struct kluis_key *key = NULL;
    struct der der = {.n = 0};
    enum kluis_status st;
    int code = kl_cli_may_write(cli, path, force);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_key_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                       cli->args.text[KL_OPT_VERSION], 0, &key);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code =
        public_der(key, &der)
            ? kl_cli_write_encoded(cli, path, "PUBLIC KEY",
                                   kl_bytes_of(der.bytes + sizeof der.bytes - der.n, der.n), force)
            : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                              "a key of type %s has no public part to download", key->type);
    kluis_key_free(key);
    return code;
}

/* ---------------------------------------------------------------- rotation policy */

static json_t *policy_json(const struct kl_cli *cli, const struct kluis_rotation_policy *policy)
{
    json_t *out = kl_cli_rotation_policy_json(policy);

    kl_cli_put(out, "id",
               kl_cli_id(kl_cli_vault_of(cli), "keys", kl_cli_name_of(cli), "rotationpolicy"));
    return out;
}

static int print_policy(struct kl_cli *cli, enum kluis_status st,
                        struct kluis_rotation_policy *policy)
{
    static const struct kl_cli_column columns[] = {
        {"ExpiresAfter", "attributes.expiryTime"},
        {"Actions", "lifetimeActions"},
        {"Created", "attributes.created"},
        {"Updated", "attributes.updated"},
    };
    int code;

    if (st == KLUIS_OK && policy->created_ms == 0 && cli->settings.output == KL_OUTPUT_TABLE) {
        kl_cli_warn(cli, "The key has no rotation policy.\n");
    }
    code = st == KLUIS_OK ? kl_cli_print(cli, policy_json(cli, policy), KL_CLI_COLUMNS(columns))
                          : kl_cli_failed(cli, st);

    kluis_rotation_policy_free(policy);
    return code;
}

#define NEVER_ROTATES                                                                              \
    "the key never rotates: its policy rotates it before it expires, but its current version has " \
    "no expiry; run kluis key rotate once, or set an expiry with kluis key set-attributes"

/* Returns true if the policy rotates only before an expiry that the current version lacks. */
static bool never_rotates(struct kl_cli *cli, const struct kluis_rotation_policy *policy)
{
    struct kluis_key *key = NULL;
    bool never = false;

    for (size_t i = 0; i < policy->actions_n; i++) {
        const struct kluis_lifetime_action *a = &policy->actions[i];

        never = never || (strcmp(a->action, "Rotate") == 0 && a->after_create[0] == '\0');
    }
    /* A node of release 0.19 does not tell, but the key itself does. */
    never = never && (kluis_rotation_policy_lacks_expiry(policy) ||
                      (kluis_key_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), NULL,
                                     0, &key) == KLUIS_OK &&
                       key->expires_s == 0));
    kluis_key_free(key);
    return never;
}

int kl_cli_key_policy_show(struct kl_cli *cli)
{
    struct kluis_rotation_policy *policy = NULL;
    enum kluis_status st = kluis_key_get_rotation_policy(cli->client, kl_cli_vault_of(cli),
                                                         kl_cli_name_of(cli), 0, &policy);

    if (st == KLUIS_OK && never_rotates(cli, policy)) {
        (void)kl_cli_complain(cli, KL_CLI_OK, NEVER_ROTATES);
    }
    return print_policy(cli, st, policy);
}

int kl_cli_key_policy_update(struct kl_cli *cli)
{
    struct kluis_rotation_policy *wanted = NULL;
    struct kluis_rotation_policy *policy = NULL;
    enum kluis_status st;
    int code = kl_cli_rotation_policy(cli, KL_OPT_VALUE, &wanted);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_key_set_rotation_policy(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                       wanted, 0, &policy);
    if (st == KLUIS_OK && never_rotates(cli, policy)) {
        kl_cli_fall_short(cli, "the policy is stored, but " NEVER_ROTATES);
    }
    return print_policy(cli, st, policy);
}
