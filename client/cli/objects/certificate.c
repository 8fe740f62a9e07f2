/*
 * Implements the `kluis certificate` commands and the certificate descriptor for object.c. The
 * contact and issuer commands are in contacts.c.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/kind_calls.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include "common/key_types.h"

#include <string.h>
#include <strings.h>

enum { THUMBPRINT_LEN = 20, NAMES_MAX = 100, DAY_S = 86400, MEAN_MONTH_S = 2629746 };

static const struct kl_cli_column one[] = {
    {"Name", "name"},
    {"Vault", "vault"},
    {"Version", "version"},
    {"Subject", "subject"},
    {"Thumbprint", "x509ThumbprintHex"},
    {"Key", "kid"},
    {"Secret", "sid"},
    {"ContentType", "contentType"},
    KL_CLI_LIFECYCLE_COLUMNS,
    {"Tags", "tags"},
};
static const struct kl_cli_column rows[] = {
    {"NAME", "name"},
    {"SUBJECT", "subject"},
    {"THUMBPRINT", "x509ThumbprintHex"},
    {"ENABLED", "attributes.enabled"},
    {"EXPIRES", "attributes.expires"},
};
static const struct kl_cli_column version_rows[] = {
    {"VERSION", "version"},
    {"THUMBPRINT", "x509ThumbprintHex"},
    {"ENABLED", "attributes.enabled"},
    {"NOTBEFORE", "attributes.notBefore"},
    {"EXPIRES", "attributes.expires"},
};

/* ---------------------------------------------------------------- descriptor for object.c */

static json_t *thumbprint_json(struct kl_cli *cli, const uint8_t *thumbprint)
{
    char *hex = thumbprint == NULL ? NULL : kl_cli_hex(cli, thumbprint, THUMBPRINT_LEN);

    for (char *p = hex; p != NULL && *p != '\0'; p++) {
        *p = (char)(*p >= 'a' ? *p - 0x20 : *p);
    }
    return kl_cli_text(hex);
}

static json_t *policy_json(const struct kluis_certificate *c,
                           const struct kluis_policy_extras *extras, bool ca)
{
    json_t *out = kl_cli_certificate_policy_json(c->policy, extras);
    json_t *attributes = kl_cli_must(
        json_pack("{s:o,s:b,s:o}", "created", kl_cli_date(c->policy->created_ms / 1000), "enabled",
                  true, "updated", kl_cli_date(c->policy->updated_ms / 1000)));

    if (ca) {
        kl_cli_put(json_object_get(out, "x509CertificateProperties"), "basicConstraints",
                   json_pack("{s:b}", "ca", true));
    }
    kl_cli_put_nulls(attributes, "expires notBefore recoveryLevel");
    kl_cli_put(out, "attributes", attributes);
    kl_cli_put(out, "id", kl_cli_id(c->vault, "certificates", c->name, "policy"));
    return out;
}

static json_t *certificate_json(struct kl_cli *cli, const struct kluis_certificate *c, bool whole)
{
    const struct kl_cli_lifecycle life = KL_CLI_LIFECYCLE(c);
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "id", kl_cli_id(c->vault, "certificates", c->name, c->version));
    kl_cli_put(out, "name", kl_cli_text(c->name));
    kl_cli_put(out, "vault", kl_cli_text(c->vault));
    kl_cli_put(out, "version", kl_cli_text(c->version));
    kl_cli_put(out, "subject", kl_cli_text(c->subject));
    kl_cli_put(out, "x509Thumbprint",
               c->thumbprint == NULL
                   ? json_null()
                   : kl_cli_text(kl_cli_base64(cli, c->thumbprint, THUMBPRINT_LEN)));
    kl_cli_put(out, "x509ThumbprintHex", thumbprint_json(cli, c->thumbprint));
    kl_cli_put(out, "contentType", kl_cli_text(c->content_type));
    kl_cli_put_lifecycle(out, &life);
    kl_cli_put_recovery_id(out, c->vault, "certificates", c->name);
    if (whole) {
        kl_cli_put(out, "cer", kl_cli_base64_json(cli, c->der, c->der_len));
        kl_cli_put(out, "kid", kl_cli_id(c->vault, "keys", c->name, c->version));
        kl_cli_put(out, "sid", kl_cli_id(c->vault, "secrets", c->name, c->version));
        kl_cli_put(out, "policy",
                   c->policy == NULL ? json_null()
                                     : policy_json(c, kluis_certificate_policy_extras(c->policy),
                                                   kluis_certificate_policy_is_ca(c->policy)));
    }
    return out;
}

static json_t *sample(struct kl_cli *cli, bool whole, bool deleted)
{
    static const struct kluis_certificate_policy policy = {.issuer = "",
                                                           .key_type = "",
                                                           .curve = "",
                                                           .content_type = "",
                                                           .subject = "",
                                                           .certificate_type = ""};
    static const struct kluis_policy_extras extras;
    struct kluis_certificate certificate = {.vault = "v",
                                            .name = "n",
                                            .version = "0",
                                            .subject = "",
                                            .content_type = "",
                                            .deleted_ms = deleted,
                                            .recovery_level = ""};
    const bool with_policy = whole || !cli->command->result.list;
    json_t *out = certificate_json(cli, &certificate, with_policy);

    /* The policy is added by hand, because only policies allocated by the library have extras. */
    if (with_policy) {
        certificate.policy = &policy;
        kl_cli_put(out, "policy", policy_json(&certificate, &extras, true));
    }
    return out;
}

static json_t *one_json(struct kl_cli *cli, const struct kluis_certificate *certificate)
{
    return certificate_json(cli, certificate, true);
}

static json_t *row_json(struct kl_cli *cli, const struct kluis_certificate *certificate)
{
    return certificate_json(cli, certificate, false);
}

KL_CLI_KIND_CALLS(certificate, one_json, row_json, kluis_certificate_list_versions)

/* Works like run(), and gives a restore the option --with-access. */
static enum kluis_status run_with_options(struct kl_cli *cli, enum kl_cli_object_call call,
                                          struct kl_bytes blob, json_t **out)
{
    const struct kluis_call_options options = kl_cli_restore_options(cli);
    struct kluis_certificate *c = NULL;
    enum kluis_status st;

    if (call != KL_CLI_RESTORE) {
        return run(cli, call, blob, out);
    }
    st = kluis_certificate_restore_ex(cli->client, kl_cli_vault_of(cli), blob.ptr, blob.len,
                                      &options, 0, &c);
    if (st != KLUIS_OK) {
        return st;
    }
    *out = one_json(cli, c);
    kluis_certificate_free(c);
    return KLUIS_OK;
}

const struct kl_cli_object_kind kl_cli_certificates = {
    .name = "certificate",
    .collection = "certificates",
    .one = {KL_CLI_COLUMNS(one)},
    .rows = {KL_CLI_COLUMNS(rows)},
    .version_rows = {KL_CLI_COLUMNS(version_rows)},
    .sample = sample,
    .run = run_with_options,
    .list_page = list_page,
    .purge = kluis_certificate_purge,
    .backup = kluis_certificate_backup,
};

/* ---------------------------------------------------------------- pending signing requests */

static const struct kl_cli_column request_columns[] = {
    {"Name", "name"},
    {"Status", "status"},
    {"Details", "statusDetails"},
    {"Issuer", "issuerParameters.name"},
    {"Request", "requestId"},
    {"Csr", "csr"},
    {"Certificate", "target"},
};

/* Returns the common fields of a certificate operation, as az prints it. `policy` may be NULL. */
static json_t *operation_json(const char *vault, const char *name, json_t *issuer,
                              const struct kluis_certificate_policy *policy)
{
    json_t *out = kl_cli_must(json_object());
    json_t *parameters = kl_cli_must(json_object());

    kl_cli_put(out, "id", kl_cli_id(vault, "certificates", name, "pending"));
    kl_cli_put(out, "name", kl_cli_text(name));
    kl_cli_put(parameters, "name", issuer);
    kl_cli_put(parameters, "certificateTransparency",
               policy == NULL ? json_null() : json_boolean(policy->transparency));
    kl_cli_put(parameters, "certificateType",
               kl_cli_text(policy == NULL ? NULL : policy->certificate_type));
    kl_cli_put(out, "issuerParameters", parameters);
    kl_cli_put(out, "error", json_null());
    return out;
}

static json_t *request_json(struct kl_cli *cli, const struct kluis_certificate_request *r,
                            const struct kluis_certificate_policy *policy)
{
    /* The id of a completed request is the id of the certificate version that it produced. */
    const bool completed = strcmp(r->status, "completed") == 0;
    json_t *out = operation_json(r->vault, r->name, kl_cli_text(r->issuer), policy);

    kl_cli_put(out, "cancellationRequested", json_boolean(r->cancelled));
    kl_cli_put(out, "csr", kl_cli_base64_json(cli, r->csr, r->csr_len));
    kl_cli_put(out, "requestId", completed ? json_null() : kl_cli_text(r->id));
    kl_cli_put(out, "status", kl_cli_text(r->status));
    kl_cli_put(out, "statusDetails", kl_cli_text(r->status_details));
    kl_cli_put(out, "target",
               completed ? kl_cli_id(r->vault, "certificates", r->name, r->id) : json_null());
    return out;
}

static int finish_request(struct kl_cli *cli, enum kluis_status st,
                          struct kluis_certificate_request *request)
{
    int code = st == KLUIS_OK ? kl_cli_print(cli, request_json(cli, request, NULL),
                                             KL_CLI_COLUMNS(request_columns))
                              : kl_cli_failed(cli, st);

    kluis_certificate_request_free(request);
    return code;
}

/* Writes the certificate signing request (CSR) to the file of `pending show --file`. */
static int write_csr(struct kl_cli *cli, const struct kluis_certificate_request *request)
{
    const bool force = cli->args.given[KL_OPT_FORCE];
    const char *path = cli->args.text[KL_OPT_FILE];
    int code = kl_cli_may_write(cli, path, force);

    if (code == KL_CLI_OK && request->csr_len == 0) {
        code = kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                               "the request is already completed, so it has no certificate signing "
                               "request (CSR) to write");
    }
    return code == KL_CLI_OK
               ? kl_cli_write_encoded(cli, path, "CERTIFICATE REQUEST",
                                      kl_bytes_of(request->csr, request->csr_len), force)
               : code;
}

int kl_cli_pending_show(struct kl_cli *cli)
{
    struct kluis_certificate_request *request = NULL;
    enum kluis_status st = kluis_certificate_get_request(cli->client, kl_cli_vault_of(cli),
                                                         kl_cli_name_of(cli), 0, &request);
    int code;

    if (st != KLUIS_OK || !cli->args.given[KL_OPT_FILE]) {
        return finish_request(cli, st, request);
    }
    code = write_csr(cli, request);
    kluis_certificate_request_free(request);
    return code;
}

int kl_cli_pending_list(struct kl_cli *cli)
{
    static const struct kl_cli_column waiting[] = {
        {"NAME", "name"}, {"STATUS", "status"}, {"ISSUER", "issuerParameters.name"}};
    json_t *out = kl_cli_must(json_array());
    char *token = NULL;
    enum kluis_status st = KLUIS_OK;

    do {
        struct kluis_certificate_request_list *page = NULL;

        st = kluis_certificate_list_requests(cli->client, kl_cli_vault_of(cli), 0, token, 0, &page);
        kl_free(token);
        token = NULL;
        if (st == KLUIS_OK) {
            for (size_t i = 0; i < page->n; i++) {
                kl_cli_append(out, request_json(cli, page->items[i], NULL));
            }
            token = page->next;
            page->next = NULL;
            kluis_certificate_request_list_free(page);
        }
    } while (token != NULL);
    if (st != KLUIS_OK) {
        json_decref(out);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(waiting));
}

int kl_cli_pending_cancel(struct kl_cli *cli)
{
    struct kluis_certificate_request *request = NULL;
    enum kluis_status st = kluis_certificate_cancel_request(cli->client, kl_cli_vault_of(cli),
                                                            kl_cli_name_of(cli), 0, &request);

    return finish_request(cli, st, request);
}

int kl_cli_pending_delete(struct kl_cli *cli)
{
    struct kluis_certificate_request *request = NULL;
    enum kluis_status st = kluis_certificate_delete_request(cli->client, kl_cli_vault_of(cli),
                                                            kl_cli_name_of(cli), 0, &request);

    return finish_request(cli, st, request);
}

/* ---------------------------------------------------------------- create, import, merge */

static int finish(struct kl_cli *cli, enum kluis_status st, struct kluis_certificate *certificate)
{
    int code = st == KLUIS_OK ? kl_cli_print(cli, certificate_json(cli, certificate, true),
                                             KL_CLI_COLUMNS(one))
                              : kl_cli_failed(cli, st);

    kluis_certificate_free(certificate);
    return code;
}

static struct kluis_certificate_options options_of(const struct kl_cli *cli)
{
    return (struct kluis_certificate_options){
        .tags = cli->args.tags,
        .tags_n = cli->args.tags_n,
        .disabled = cli->args.number[KL_OPT_DISABLED] != 0,
    };
}

/* Returns the completed operation of a certificate that kluis signed, which needs no request. */
static json_t *completed_json(const struct kluis_certificate *certificate)
{
    json_t *out = operation_json(
        certificate->vault, certificate->name,
        kl_cli_text(certificate->policy == NULL ? NULL : certificate->policy->issuer),
        certificate->policy);

    kl_cli_put(out, "cancellationRequested", json_false());
    kl_cli_put(out, "csr", json_null());
    kl_cli_put(out, "requestId", json_null());
    kl_cli_put(out, "status", json_string("completed"));
    kl_cli_put(out, "statusDetails", json_null());
    kl_cli_put(
        out, "target",
        kl_cli_id(certificate->vault, "certificates", certificate->name, certificate->version));
    return out;
}

/* The stored policy. Nodes of release 0.19 ignore the flags that keep its settings, so the request
 * repeats those settings. */
struct kept {
    struct kluis_certificate_policy *stored; /* NULL for a first version, or if `forbidden` */
    bool forbidden;
    struct kluis_certificate_policy for_import;
};

/* Adds to *policy what the flags of the call keep. Returns an exit code. Free kept->stored. */
static int repeat_kept(struct kl_cli *cli, const struct kluis_call_options *call,
                       struct kluis_certificate_policy **policy, struct kept *kept)
{
    const struct kluis_certificate_policy *stored;
    enum kluis_status st;

    if ((call->flags & (KLUIS_CALL_KEEP_POLICY | KLUIS_CALL_KEEP_NOT_EXPORTABLE)) == 0) {
        return KL_CLI_OK;
    }
    st = kluis_certificate_get_policy(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), 0,
                                      &kept->stored);
    kept->forbidden = st == KLUIS_FORBIDDEN;
    if (st != KLUIS_OK) {
        return st == KLUIS_NOT_FOUND || kept->forbidden ? KL_CLI_OK : kl_cli_failed(cli, st);
    }
    stored = kept->stored;
    /* Such a node would refuse any policy for a certificate with more names than a policy may list. */
    if (*policy == NULL && stored->dns_names_n > NAMES_MAX && !stored->not_exportable) {
        return KL_CLI_OK;
    }
    if (*policy == NULL) {
        kept->for_import = (struct kluis_certificate_policy){
            /* A renewal must not replace the certificate of a CA with a self-signed one. */
            .issuer = strcasecmp(stored->issuer, "Self") == 0 ? NULL : stored->issuer,
            .reuse_key = stored->reuse_key,
            .content_type = stored->content_type,
            .certificate_type = stored->certificate_type,
            .transparency = stored->transparency,
            .actions = stored->actions,
            .actions_n = stored->actions_n,
        };
        *policy = &kept->for_import;
    }
    (*policy)->not_exportable = stored->not_exportable;
    return KL_CLI_OK;
}

static bool has_other_key(const struct kluis_certificate_policy *is,
                          const struct kluis_certificate_policy *sent)
{
    return (sent->key_type != NULL && sent->key_type[0] != '\0' &&
            strcasecmp(sent->key_type, is->key_type) != 0) ||
           (sent->key_size != 0 && is->key_size != 0 && sent->key_size != is->key_size) ||
           (sent->curve != NULL && sent->curve[0] != '\0' &&
            kl_key_curve_of(sent->curve) != kl_key_curve_of(is->curve));
}

/* Reports what a node of release 0.19 has not kept. `sent` and `c` may be NULL. */
static void check_kept(struct kl_cli *cli, const struct kept *kept,
                       const struct kluis_certificate_policy *sent,
                       const struct kluis_certificate *c)
{
    if (c == NULL || !c->from_old_node) {
        return;
    }
    if (kept->forbidden && c->policy->created_ms != c->policy->updated_ms &&
        !c->policy->not_exportable) {
        kl_cli_fall_short(
            cli, "the new version is exportable, whatever the earlier one was: the node runs an "
                 "earlier release, and the caller may not read the policy; grant "
                 "certificates/get, or give --policy with exportable");
    } else if (sent != NULL && !sent->reuse_key && has_other_key(c->policy, sent)) {
        kl_cli_fall_short(
            cli, "--policy: the key properties are those of the file, because the node runs an "
                 "earlier release; set them with kluis certificate set-attributes --policy");
    }
}

/* Reports a shortfall if an internal issuer has shortened the validity that --validity asked for. */
static void check_validity(struct kl_cli *cli, const struct kluis_certificate *c)
{
    const uint64_t months = cli->args.number[KL_OPT_VALIDITY];

    /* Any run of months is at most three days shorter than as many mean months. */
    if (c != NULL && c->policy != NULL && strcasecmp(c->policy->issuer, "Self") != 0 &&
        c->expires_s + 4 * DAY_S < c->not_before_s + months * MEAN_MONTH_S) {
        kl_cli_fall_short(
            cli,
            "--validity: the certificate was created, but is valid for only %llu days, because of "
            "the issuer's maximum lifetime or the expiry of its CA; see kluis certificate issuer "
            "show",
            (unsigned long long)((c->expires_s - c->not_before_s) / DAY_S));
    }
}

int kl_cli_certificate_create(struct kl_cli *cli)
{
    const struct kluis_certificate_options options = options_of(cli);
    struct kluis_certificate_policy *policy = NULL;
    struct kluis_policy_extras extras = {0};
    struct kluis_call_options call = {.size = sizeof call};
    struct kluis_certificate_request *request = NULL;
    struct kluis_certificate *certificate = NULL;
    struct kept kept = {.stored = NULL};
    enum kluis_status st;
    int code = KL_CLI_OK;

    if (cli->args.given[KL_OPT_POLICY]) {
        code = kl_cli_certificate_policy(cli, KL_OPT_POLICY, &policy, &extras, &call);
    } else if (cli->args.given[KL_OPT_VALIDITY]) {
        code = kl_cli_complain(
            cli, KL_CLI_USAGE,
            "--validity requires --policy, because it overrides the validity in that policy");
    }
    code = code == KL_CLI_OK ? repeat_kept(cli, &call, &policy, &kept) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    if (cli->args.given[KL_OPT_VALIDITY]) {
        policy->validity_months = (uint32_t)cli->args.number[KL_OPT_VALIDITY];
    }
    st = kluis_certificate_create_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), policy,
                                     &extras, &options, &call, 0, &certificate, &request);
    if (st != KLUIS_OK) {
        code = kl_cli_failed(cli, st);
    } else {
        check_kept(cli, &kept, policy, certificate);
        check_validity(cli, certificate);
        code = kl_cli_print(cli,
                            certificate == NULL ? request_json(cli, request, policy)
                                                : completed_json(certificate),
                            KL_CLI_COLUMNS(request_columns));
    }
    kluis_certificate_policy_free(kept.stored);
    kluis_certificate_request_free(request);
    kluis_certificate_free(certificate);
    return code;
}

int kl_cli_certificate_import(struct kl_cli *cli)
{
    const struct kluis_certificate_options options = options_of(cli);
    struct kluis_certificate_policy *policy = NULL;
    struct kluis_policy_extras extras = {0};
    struct kluis_call_options call = {.size = sizeof call, .flags = KLUIS_CALL_KEEP_POLICY};
    struct kluis_certificate *certificate = NULL;
    struct kept kept = {.stored = NULL};
    const char *password = NULL;
    struct kl_bytes pem;
    uint8_t *file = NULL;
    size_t n = 0;
    enum kluis_status st;
    int code = kl_cli_password(cli, &password);

    if (code == KL_CLI_OK && cli->args.given[KL_OPT_POLICY]) {
        code = kl_cli_certificate_policy(cli, KL_OPT_POLICY, &policy, &extras, &call);
    }
    if (code == KL_CLI_OK) {
        code = kl_cli_read(cli, cli->args.text[KL_OPT_FILE], KL_KEY_FILE_MAX, "certificate", &file,
                           &n);
    }
    code = code == KL_CLI_OK ? repeat_kept(cli, &call, &policy, &kept) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    pem = kl_cli_saved_pem(cli, kl_bytes_of(file, n));
    st = kluis_certificate_import_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                     pem.ptr, pem.len, password, policy, &extras, &options, &call,
                                     0, &certificate);
    if (st == KLUIS_OK) {
        check_kept(cli, &kept, policy, certificate);
    }
    kluis_certificate_policy_free(kept.stored);
    return finish(cli, st, certificate);
}

int kl_cli_pending_merge(struct kl_cli *cli)
{
    const struct kluis_certificate_options options = options_of(cli);
    struct kluis_certificate *certificate = NULL;
    struct kluis_file signed_one = {NULL, 0};
    struct kl_bytes pem;
    uint8_t *file = NULL;
    enum kluis_status st;
    int code = kl_cli_read(cli, cli->args.text[KL_OPT_FILE], KL_KEY_FILE_MAX, "certificate", &file,
                           &signed_one.len);

    if (code != KL_CLI_OK) {
        return code;
    }
    pem = kl_cli_saved_pem(cli, kl_bytes_of(file, signed_one.len));
    signed_one = (struct kluis_file){pem.ptr, pem.len};
    st = kluis_certificate_merge(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                 &signed_one, 1, &options, 0, &certificate);
    return finish(cli, st, certificate);
}

/* ---------------------------------------------------------------- show, set-attributes, download */

int kl_cli_certificate_show(struct kl_cli *cli)
{
    struct kluis_certificate *certificate = NULL;
    enum kluis_status st =
        kluis_certificate_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                              cli->args.text[KL_OPT_VERSION], 0, &certificate);

    return finish(cli, st, certificate);
}

static enum kluis_status get_even_pending(struct kl_cli *cli, const char *version,
                                          struct kluis_certificate **out)
{
    static const struct kluis_call_options call = {.size = sizeof call,
                                                   .flags = KLUIS_CALL_INCLUDE_PENDING};

    return kluis_certificate_get_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli), version,
                                    &call, 0, out);
}

/* Applies --policy to the stored policy, whose preserveCertOrder cannot change. Returns an exit
 * code. */
static int change_policy(struct kl_cli *cli, const struct kluis_certificate_policy *stored)
{
    struct kluis_certificate_policy *policy = NULL;
    struct kluis_policy_extras extras;
    struct kluis_call_options call;
    enum kluis_status st;
    const int code =
        kl_cli_certificate_policy_change(cli, KL_OPT_POLICY, stored, &policy, &extras, &call);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (extras.preserve_order != kluis_certificate_policy_extras(stored)->preserve_order) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--policy: preserveCertOrder changes only with certificate create "
                               "or certificate import; remove it from the policy");
    }
    st = kluis_certificate_set_policy_ex(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                                         policy, &extras, &call, 0, NULL);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

static int set_policy(struct kl_cli *cli)
{
    struct kluis_certificate *now = NULL;
    const enum kluis_status st = get_even_pending(cli, NULL, &now);
    const int code = st == KLUIS_OK && now->policy != NULL
                         ? change_policy(cli, now->policy)
                         : kl_cli_failed(cli, st == KLUIS_OK ? KLUIS_PROTOCOL : st);

    kluis_certificate_free(now);
    return code;
}

int kl_cli_certificate_set_attributes(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const struct kluis_certificate_update update = {
        .set_enabled = a->given[KL_OPT_ENABLED],
        .enabled = a->number[KL_OPT_ENABLED] != 0,
        .set_tags = a->given[KL_OPT_TAGS],
        .tags = a->tags,
        .tags_n = a->tags_n,
    };
    const char *vault = kl_cli_vault_of(cli);
    const char *name = kl_cli_name_of(cli);
    struct kluis_certificate *certificate = NULL;
    enum kluis_status st = KLUIS_OK;
    const int code = a->given[KL_OPT_POLICY] ? set_policy(cli) : KL_CLI_OK;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (update.set_enabled || update.set_tags) {
        st = kluis_certificate_update(cli->client, vault, name, a->text[KL_OPT_VERSION], &update, 0,
                                      NULL);
    }
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    st = get_even_pending(cli, a->text[KL_OPT_VERSION], &certificate);
    return finish(cli, st, certificate);
}

int kl_cli_certificate_download(struct kl_cli *cli)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    const bool force = cli->args.given[KL_OPT_FORCE] || cli->args.number[KL_OPT_OVERWRITE] != 0;
    struct kluis_certificate *certificate = NULL;
    enum kluis_status st;
    int code = kl_cli_may_write(cli, path, force);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_certificate_get(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                               cli->args.text[KL_OPT_VERSION], 0, &certificate);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = kl_cli_write_encoded(cli, path, "CERTIFICATE",
                                kl_bytes_of(certificate->der, certificate->der_len), force);
    kluis_certificate_free(certificate);
    return code;
}

int kl_cli_certificate_default_policy(struct kl_cli *cli)
{
    static const char *const usage[] = {"digitalSignature", "keyEncipherment"};
    static const struct kluis_lifetime_action renew = {"AutoRenew", "", "P30D", 0};
    static const struct kluis_certificate_policy policy = {
        .issuer = "Self",
        .key_type = "RSA",
        .key_size = 2048,
        .curve = "",
        .content_type = "application/x-pkcs12",
        .subject = "CN=example.com",
        .key_usage = usage,
        .key_usage_n = sizeof usage / sizeof usage[0],
        .validity_months = 12,
        .certificate_type = "",
        .actions = &renew,
        .actions_n = 1,
    };

    if (cli->args.text[KL_OPT_QUERY] == NULL && cli->settings.output != KL_OUTPUT_NONE &&
        cli->settings.output != KL_OUTPUT_YAML) {
        /* Print JSON instead of a table, because the output is meant to be saved as a policy
         * file. */
        cli->settings.output = KL_OUTPUT_JSON;
    }
    return kl_cli_print(cli, kl_cli_certificate_policy_json(&policy, NULL), NULL, 0);
}
