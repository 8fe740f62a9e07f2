/*
 * Implements `kluis expiring`. It uses only the ordinary list calls, so it shows what the caller
 * may list, and never reads a value.
 */
#include "client/cli/agent/certificate.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <string.h>

enum { DAY_S = 86400 };

struct report {
    struct kl_cli *cli;
    uint64_t now_s, until_s;
    struct kl_cli_found found;
    struct kl_cli_progress *progress;
    json_t *gaps;              /* A message for each list that could not be read. */
    enum kluis_status failure; /* The status of the last of those lists. */
    bool answered;             /* At least one list of objects or principals was read. */
    uint32_t timeout_ms;       /* The timeout of the next call; 0 is the default. */
    size_t vaults;
    size_t unread_chains; /* The number of certificates whose chain the node did not read. */
    const char *vault;    /* The vault that is being read, or NULL. */
    /* The certificates of the vault are unknown, so their secrets and keys stand in for them. */
    bool with_managed;
    const char *current_ca; /* The current version of the CA whose versions are being read. */
};

struct entry {
    const char *kind, *name;
    const char *id; /* A version, or the key id of a credential. */
    const char *principal_id, *note;
    uint64_t expires_s;
    bool enabled;
};

static void add(struct report *r, struct entry e)
{
    json_t *row;

    if (e.expires_s == 0 || e.expires_s > r->until_s) {
        return;
    }
    row = kl_cli_must(json_object());
    kl_cli_put(row, "expires", kl_cli_date(e.expires_s));
    kl_cli_put(row, "expired", json_boolean(e.expires_s <= r->now_s));
    kl_cli_put(row, "enabled", json_boolean(e.enabled));
    kl_cli_put(row, "kind", kl_cli_text(e.kind));
    kl_cli_put(row, "vault", kl_cli_text(r->vault));
    kl_cli_put(row, "name", kl_cli_text(e.name));
    kl_cli_put(row, "id", kl_cli_text(e.id));
    kl_cli_put(row, "principalId", kl_cli_text(e.principal_id));
    kl_cli_put(row, "note", kl_cli_text(e.note));
    kl_cli_found_add(&r->found, row, e.expires_s * 1000);
}

static void add_version(struct report *r, struct entry e, const Kluis__V1__Attributes *attributes)
{
    if (attributes != NULL) {
        e.expires_s = attributes->expires_s;
        e.enabled = attributes->enabled;
        if (attributes->chain_end_s != 0 && attributes->chain_end_s < e.expires_s) {
            e.expires_s = attributes->chain_end_s;
            e.note = "an issuer in its chain ends first";
        }
        add(r, e);
    }
}

/* Notes that the last call could not read `what`, which belongs to `owner` unless that is NULL. */
static void note_gap(struct report *r, enum kluis_status st, const char *what, const char *owner)
{
    struct kl_cli *cli = r->cli;
    const char *why = cli->failure != NULL ? cli->failure : kluis_last_error();

    kl_cli_append(r->gaps,
                  kl_cli_text(kl_cli_format(cli, "could not read the %s%s%s: %s: %s", what,
                                            owner == NULL ? "" : " of ", owner == NULL ? "" : owner,
                                            kluis_status_name(st),
                                            why[0] == '\0' ? kluis_status_text(st) : why)));
    cli->failure = NULL;
    r->failure = st;
}

static enum kluis_status ask(struct report *r, const struct kl_method *method, const void *request,
                             void **out)
{
    const enum kluis_status st = kl_cli_rpc(r->cli, method, request, NULL, r->timeout_ms, out);

    /* During an outage, only the first list waits for the whole timeout. */
    r->timeout_ms = kl_cli_exit_of(st) == KL_CLI_UNAVAILABLE ? kl_cli_probe_ms(r->cli) : 0;
    r->answered = r->answered || st == KLUIS_OK;
    return st;
}

/* Adds the entries of a response, and returns its token for the next page. */
typedef const char *(*page_fn)(struct report *r, const void *page);

/* Passes each page of a list to `fn`. `token` points to the page token in `request`. */
static enum kluis_status read_pages(struct report *r, const struct kl_method *method,
                                    const void *request, char **token, page_fn fn)
{
    enum kluis_status st;

    do {
        void *page = NULL;

        st = ask(r, method, request, &page);
        if (st == KLUIS_OK) {
            *token = kl_cli_strdup(r->cli, fn(r, page));
        }
        kl_pb_wipe_free(page, &kl_pb_allocator);
    } while (st == KLUIS_OK && (*token)[0] != '\0');
    return st;
}

/* ---- certificates and certificate authorities ---- */

/* Decides from the certificate itself, because a list has no policies. */
static bool is_ca(const Kluis__V1__Certificate *c)
{
    return kl_cli_is_ca(kl_pb_view(c->der));
}

/* Adds the revocation list of a CA if its daily signature is overdue. An imported CA has none. */
static void read_crl(struct report *r, const Kluis__V1__Certificate *ca)
{
    Kluis__V1__CertificateGetCrlRequest request = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;
    const bool live = ca->deleted_ms == 0;
    struct entry e = {.kind = "crl",
                      .name = ca->name,
                      .note = live ? "signature overdue" : "the CA is deleted",
                      .enabled = live || (ca->attributes != NULL && ca->attributes->enabled)};
    void *response = NULL;
    enum kluis_status st;

    request.vault = kl_cli_pb(r->vault);
    request.name = ca->name;
    st = ask(r, KL_RPC(Certificates, GetCrl), &request, &response);
    if (st == KLUIS_OK) {
        const Kluis__V1__CertificateGetCrlResponse *list = response;

        e.expires_s = kl_cli_crl_expiry_s(kl_pb_view(list->der));
        st = e.expires_s == 0 ? KLUIS_PROTOCOL : KLUIS_OK;
    }
    if (st != KLUIS_OK && st != KLUIS_NOT_FOUND) {
        note_gap(r, st, kl_cli_format(r->cli, "revocation list %s", ca->name), r->vault);
    } else if (!live || e.expires_s <= r->now_s + KL_CRL_WARN_DAYS * (uint64_t)DAY_S) {
        add(r, e);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
}

static const char *add_older_cas(struct report *r, const void *page)
{
    const Kluis__V1__CertificateListVersionsResponse *p = page;

    for (size_t i = 0; i < p->n_certificates; i++) {
        const Kluis__V1__Certificate *c = p->certificates[i];

        if (strcmp(c->version, r->current_ca) != 0) {
            add_version(r, (struct entry){"ca", c->name, c->version, .note = "older version"},
                        c->attributes);
        }
    }
    return p->next_page_token;
}

/* Adds the older versions of a CA, which clients may still have in their trust stores. */
static void read_older_cas(struct report *r, const Kluis__V1__Certificate *ca)
{
    Kluis__V1__CertificateListVersionsRequest request =
        KLUIS__V1__CERTIFICATE_LIST_VERSIONS_REQUEST__INIT;
    enum kluis_status st;

    request.vault = kl_cli_pb(r->vault);
    request.name = ca->name;
    request.page_size = KL_PAGE_MAX;
    r->current_ca = ca->version;
    st = read_pages(r, KL_RPC(Certificates, ListVersions), &request, &request.page_token,
                    add_older_cas);
    if (st != KLUIS_OK) {
        note_gap(r, st, kl_cli_format(r->cli, "versions of the CA %s", ca->name), r->vault);
    }
}

static const char *add_certificates(struct report *r, const void *page)
{
    const Kluis__V1__CertificateListResponse *p = page;

    for (size_t i = 0; i < p->n_certificates; i++) {
        const Kluis__V1__Certificate *c = p->certificates[i];
        const bool ca = is_ca(c);

        add_version(r, (struct entry){ca ? "ca" : "certificate", c->name, .id = c->version},
                    c->attributes);
        r->unread_chains += c->attributes != NULL && c->attributes->chain_end_s == 0 &&
                            !kl_cli_is_self_issued(kl_pb_view(c->der));
        if (ca) {
            read_older_cas(r, c);
            read_crl(r, c);
        }
    }
    return p->next_page_token;
}

/* Adds the revocation lists of deleted CAs, which are still served but no longer signed. */
static const char *add_deleted_cas(struct report *r, const void *page)
{
    const Kluis__V1__CertificateListDeletedResponse *p = page;

    for (size_t i = 0; i < p->n_certificates; i++) {
        if (is_ca(p->certificates[i])) {
            read_crl(r, p->certificates[i]);
        }
    }
    return p->next_page_token;
}

/* Adds this client's CA file, which the renewal of the cluster's CA may have missed. The file works
 * at most until its last certificate expires. */
static void read_ca_file(struct report *r)
{
    struct entry e = {.kind = "ca-file",
                      .name = r->cli->settings.ca_file,
                      .note = "on this machine",
                      .enabled = true};

    e.expires_s = e.name == NULL ? 0 : kl_cli_pem_file_expiry_s(e.name);
    add(r, e);
}

/* ---- vaults ---- */

static const char *add_secrets(struct report *r, const void *page)
{
    const Kluis__V1__SecretListResponse *p = page;

    for (size_t i = 0; i < p->n_secrets; i++) {
        const Kluis__V1__Secret *s = p->secrets[i];

        if (!s->managed || r->with_managed) {
            add_version(r, (struct entry){"secret", s->name, .id = s->version}, s->attributes);
        }
    }
    return p->next_page_token;
}

static const char *add_keys(struct report *r, const void *page)
{
    const Kluis__V1__KeyListResponse *p = page;

    for (size_t i = 0; i < p->n_keys; i++) {
        const Kluis__V1__Key *k = p->keys[i];

        if (!k->managed || r->with_managed) {
            add_version(r, (struct entry){"key", k->name, .id = k->version}, k->attributes);
        }
    }
    return p->next_page_token;
}

static enum kluis_status read_objects(struct report *r, const struct kl_method *method,
                                      const char *what, page_fn fn)
{
    /* The list requests of all kinds have these fields, with the same numbers. */
    Kluis__V1__SecretListRequest request = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    enum kluis_status st;

    request.vault = kl_cli_pb(r->vault);
    request.page_size = KL_PAGE_MAX;
    st = read_pages(r, method, &request, &request.page_token, fn);
    if (st != KLUIS_OK) {
        note_gap(r, st, what, r->vault);
    }
    return st;
}

static void read_vault(struct report *r, const char *vault)
{
    r->vault = vault;
    kl_cli_progress_at(r->progress, "vault %zu, %s", ++r->vaults, vault);
    r->with_managed =
        read_objects(r, KL_RPC(Certificates, List), "certificates", add_certificates) != KLUIS_OK;
    if (!r->with_managed) {
        (void)read_objects(r, KL_RPC(Certificates, ListDeleted), "deleted CAs", add_deleted_cas);
    }
    (void)read_objects(r, KL_RPC(Secrets, List), "secrets", add_secrets);
    (void)read_objects(r, KL_RPC(Keys, List), "keys", add_keys);
    r->vault = NULL;
}

static void read_vaults(struct report *r, struct kl_cli_vault_walk *walk)
{
    json_t *seen = kl_cli_must(json_object());
    struct kluis_vault_list *page = NULL;
    enum kluis_status st;

    while ((st = kl_cli_vault_walk_next(r->cli, walk, KL_PAGE_MAX, &page)) == KLUIS_OK &&
           page != NULL) {
        for (size_t i = 0; i < page->n; i++) {
            if (kl_cli_vault_is_new(seen, page->items[i]->name)) {
                read_vault(r, page->items[i]->name);
            }
        }
        kluis_vault_list_free(page);
    }
    if (st != KLUIS_OK) {
        note_gap(r, st, "list of vaults (--vault-name does not need it)", NULL);
        r->timeout_ms = kl_cli_probe_ms(r->cli);
    }
    json_decref(seen);
}

/* ---- principals ---- */

static const char *add_credentials(struct report *r, const void *page)
{
    const Kluis__V1__PrincipalListResponse *list = page;

    for (size_t i = 0; i < list->n_principals; i++) {
        const Kluis__V1__Principal *p = list->principals[i];

        for (size_t k = 0; k < p->n_credentials; k++) {
            const Kluis__V1__Credential *c = p->credentials[k];

            add(r, (struct entry){.kind = "credential",
                                  .name = p->name,
                                  .id = c->id,
                                  .principal_id = p->id,
                                  .note = c->kind,
                                  .expires_s = c->expires_ms / 1000,
                                  .enabled = !p->disabled});
        }
    }
    return list->next_page_token;
}

static void read_principals(struct report *r)
{
    Kluis__V1__PrincipalListRequest request = KLUIS__V1__PRINCIPAL_LIST_REQUEST__INIT;
    enum kluis_status st;

    request.page_size = KL_PAGE_MAX;
    st = read_pages(r, KL_RPC(Principals, List), &request, &request.page_token, add_credentials);
    if (st != KLUIS_OK) {
        note_gap(r, st, "credentials", "principals");
    }
}

/* ---- the command ---- */

static int print_report(struct report *r, json_t *rows, const struct kl_cli_vault_walk *walk)
{
    static const struct kl_cli_column columns[] = {
        {"EXPIRES", "expires"}, {"EXPIRED", "expired"}, {"ENABLED", "enabled"}, {"KIND", "kind"},
        {"VAULT", "vault"},     {"NAME", "name"},       {"ID", "id"},           {"NOTE", "note"},
    };
    struct kl_cli *cli = r->cli;
    const size_t n = json_array_size(rows);
    const int printed = kl_cli_print(cli, json_incref(rows), KL_CLI_COLUMNS(columns));
    int code;

    (void)fflush(cli->world->out);
    /* The list of vaults omits those that the caller may not see, so state the report's scope. */
    (void)kl_cli_complain(cli, KL_CLI_OK,
                          "found %zu with an expiry up to %s; searched %zu vault%s%s", n,
                          kl_cli_exact_time(cli, r->until_s * 1000), r->vaults,
                          r->vaults == 1 ? "" : "s", walk->answered ? " that you can list" : "");
    code = kl_cli_vault_walk_report(cli, walk, NULL, "are missing from this report");
    return printed != KL_CLI_OK ? printed : code;
}

int kl_cli_expiring(struct kl_cli *cli)
{
    const char *vault = cli->args.text[KL_OPT_VAULT_NAME];
    struct report r = {.cli = cli, .now_s = kl_cli_wall_ms() / 1000, .found = {.max = SIZE_MAX}};
    struct kl_cli_vault_walk walk = {.deleted = false};
    json_t *rows;
    int code;

    r.until_s =
        r.now_s + (cli->args.given[KL_OPT_WITHIN] ? cli->args.number[KL_OPT_WITHIN] / 1000
                                                  : KL_EXPIRY_NOTICE_DAYS * (uint64_t)DAY_S);
    r.gaps = kl_cli_must(json_array());
    r.progress = kl_cli_progress_start(cli, "searching");
    if (vault != NULL) {
        read_vault(&r, vault);
    } else {
        read_vaults(&r, &walk);
        read_principals(&r);
        read_ca_file(&r);
    }
    kl_cli_progress_end(r.progress);
    if (r.unread_chains != 0) {
        kl_cli_append(
            r.gaps,
            kl_cli_text(kl_cli_format(
                cli,
                "could not check the issuers of %zu certificate%s, because a node is sealed or "
                "runs an earlier release; unseal or upgrade it",
                r.unread_chains, r.unread_chains == 1 ? "" : "s")));
    }
    kl_cli_found_sort(&r.found);
    rows = kl_cli_found_take(&r.found);
    code = r.answered ? print_report(&r, rows, &walk) : KL_CLI_OK;
    /* If one named vault gives no answer at all, the ordinary error says it best. */
    for (size_t i = 0; (r.answered || vault == NULL) && i < json_array_size(r.gaps); i++) {
        (void)kl_cli_complain(cli, KL_CLI_PARTIAL, "%s",
                              json_string_value(json_array_get(r.gaps, i)));
        code = code == KL_CLI_OK ? KL_CLI_PARTIAL : code;
    }
    json_decref(rows);
    json_decref(r.gaps);
    return r.answered ? code : kl_cli_failed(cli, r.failure);
}
