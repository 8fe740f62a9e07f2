/*
 * Implements `kluis certificate contact` and `kluis certificate issuer`, which manage a vault's
 * certificate contacts and its certificate authorities.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

/* ---------------------------------------------------------------- contacts */

static int finish_contacts(struct kl_cli *cli, enum kluis_status st,
                           struct kluis_contacts *contacts)
{
    static const struct kl_cli_column rows[] = {
        {"EMAIL", "email"}, {"NAME", "name"}, {"PHONE", "phone"}};
    json_t *list;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    list = kl_cli_must(json_array());
    for (size_t i = 0; contacts != NULL && i < contacts->n; i++) {
        const struct kluis_contact *c = &contacts->items[i];

        kl_cli_append(list, json_pack("{s:o,s:o,s:o,s:o}", "email", kl_cli_text(c->email),
                                      "emailAddress", kl_cli_text(c->email), "name",
                                      kl_cli_text(c->name), "phone", kl_cli_text(c->phone)));
    }
    kluis_contacts_free(contacts);
    return kl_cli_print(cli, list, KL_CLI_COLUMNS(rows));
}

int kl_cli_contact_add(struct kl_cli *cli)
{
    const struct kluis_contact contact = {cli->args.text[KL_OPT_EMAIL], cli->args.text[KL_OPT_NAME],
                                          cli->args.text[KL_OPT_PHONE]};
    struct kluis_contacts *all = NULL;
    enum kluis_status st = kluis_contacts_add(cli->client, kl_cli_vault_of(cli), &contact, 0, &all);

    return finish_contacts(cli, st, all);
}

int kl_cli_contact_delete(struct kl_cli *cli)
{
    struct kluis_contacts *left = NULL;
    enum kluis_status st = kluis_contacts_delete(cli->client, kl_cli_vault_of(cli),
                                                 cli->args.text[KL_OPT_EMAIL], 0, &left);

    return finish_contacts(cli, st, left);
}

/* Lists the contacts. A vault without contacts gives an empty list, not an error. */
int kl_cli_contact_list(struct kl_cli *cli)
{
    struct kluis_contacts *all = NULL;
    enum kluis_status st = kluis_contacts_get(cli->client, kl_cli_vault_of(cli), 0, &all);

    return finish_contacts(cli, st == KLUIS_NOT_FOUND ? KLUIS_OK : st, all);
}

/* ---------------------------------------------------------------- issuers */

static const struct kl_cli_column issuer_columns[] = {
    {"Name", "name"},
    {"Provider", "provider"},
    {"CA", "authority.ca"},
    {"DnsNames", "authority.dnsNames"},
    {"MaxLifetime", "authority.maxLifetime"},
    {"Account", "credentials.accountId"},
    {"Organization", "organizationDetails.id"},
    {"Enabled", "attributes.enabled"},
    {"Created", "attributes.created"},
    {"Updated", "attributes.updated"},
};

static json_t *admins_json(const struct kluis_issuer *i)
{
    json_t *list = kl_cli_must(json_array());

    for (size_t k = 0; k < i->admins_n; k++) {
        const struct kluis_issuer_admin *a = &i->admins[k];

        kl_cli_append(list, json_pack("{s:o,s:o,s:o,s:o}", "emailAddress", kl_cli_text(a->email),
                                      "firstName", kl_cli_text(a->first_name), "lastName",
                                      kl_cli_text(a->last_name), "phone", kl_cli_text(a->phone)));
    }
    return list;
}

/* Returns the settings of the provider Kluis, or NULL for another provider. */
static json_t *authority_json(const struct kluis_issuer_authority *a)
{
    return a->ca[0] == '\0'
               ? NULL
               : kl_cli_must(json_pack("{s:o,s:o,s:o}", "ca", kl_cli_text(a->ca), "dnsNames",
                                       kl_cli_texts(a->dns_names, a->dns_names_n), "maxLifetime",
                                       kl_cli_text(a->max_lifetime)));
}

static json_t *issuer_json(const struct kluis_issuer *i)
{
    return kl_cli_must(json_pack(
        "{s:o,s:o,s:o,s:o*,s:{s:o,s:b,s:n},s:{s:o,s:o},s:{s:b,s:o,s:o}}", "id",
        kl_cli_id(i->vault, "certificates/issuers", i->name, NULL), "name", kl_cli_text(i->name),
        "provider", kl_cli_text(i->provider), "authority", authority_json(&i->authority),
        "credentials", "accountId", kl_cli_text(i->account_id), "hasPassword", i->has_password,
        "password", "organizationDetails", "id", kl_cli_text(i->organization), "adminDetails",
        admins_json(i), "attributes", "enabled", i->enabled, "created",
        kl_cli_date(i->created_ms / 1000), "updated", kl_cli_date(i->updated_ms / 1000)));
}

static int finish_issuer(struct kl_cli *cli, enum kluis_status st, struct kluis_issuer *issuer)
{
    const int code = st == KLUIS_OK
                         ? kl_cli_print(cli, issuer_json(issuer), KL_CLI_COLUMNS(issuer_columns))
                         : kl_cli_failed(cli, st);

    kluis_issuer_free(issuer);
    return code;
}

static bool enabled(const struct kl_cli *cli)
{
    return cli->args.number[KL_OPT_DISABLED] == 0 &&
           (!cli->args.given[KL_OPT_ENABLED] || cli->args.number[KL_OPT_ENABLED] != 0);
}

/* Returns the options of the provider Kluis. */
static struct kluis_issuer_authority authority_of(const struct kl_cli *cli)
{
    const struct kl_cli_words names = cli->args.words_of[KL_OPT_ISSUER_DNS_NAMES];

    return (struct kluis_issuer_authority){cli->args.text[KL_OPT_CA], cli->args.words + names.at,
                                           names.n, cli->args.text[KL_OPT_MAX_LIFETIME]};
}

int kl_cli_issuer_create(struct kl_cli *cli)
{
    struct kluis_issuer_options options = {
        .provider = cli->args.text[KL_OPT_PROVIDER_NAME],
        .account_id = cli->args.text[KL_OPT_ACCOUNT_ID],
        .organization = cli->args.text[KL_OPT_ORGANIZATION_ID],
        .disabled = !enabled(cli),
    };
    const struct kluis_issuer_authority authority = authority_of(cli);
    const struct kluis_call_options call = {.size = sizeof call, .authority = &authority};
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st;
    int code = kl_cli_password(cli, &options.password);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_issuer_set_ex(cli->client, kl_cli_vault_of(cli), cli->args.text[KL_OPT_ISSUER_NAME],
                             &options, &call, 0, &issuer);
    return finish_issuer(cli, st, issuer);
}

static enum kluis_status update(struct kl_cli *cli, const struct kluis_issuer_update *change,
                                struct kluis_issuer **out)
{
    return kluis_issuer_update(cli->client, kl_cli_vault_of(cli),
                               cli->args.text[KL_OPT_ISSUER_NAME], change, 0, out);
}

int kl_cli_issuer_update(struct kl_cli *cli)
{
    struct kluis_issuer_update change = {
        .provider = cli->args.text[KL_OPT_PROVIDER_NAME],
        .account_id = cli->args.text[KL_OPT_ACCOUNT_ID],
        .organization = cli->args.text[KL_OPT_ORGANIZATION_ID],
        .set_enabled = cli->args.given[KL_OPT_DISABLED] || cli->args.given[KL_OPT_ENABLED],
        .enabled = enabled(cli),
    };
    const struct kluis_issuer_authority authority = authority_of(cli);
    const struct kluis_call_options call = {.size = sizeof call, .authority = &authority};
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st;
    int code = kl_cli_password(cli, &change.password);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_issuer_update_ex(cli->client, kl_cli_vault_of(cli),
                                cli->args.text[KL_OPT_ISSUER_NAME], &change, &call, 0, &issuer);
    return finish_issuer(cli, st, issuer);
}

int kl_cli_issuer_show(struct kl_cli *cli)
{
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st = kluis_issuer_get(cli->client, kl_cli_vault_of(cli),
                                            cli->args.text[KL_OPT_ISSUER_NAME], 0, &issuer);

    return finish_issuer(cli, st, issuer);
}

int kl_cli_issuer_delete(struct kl_cli *cli)
{
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st = kluis_issuer_delete(cli->client, kl_cli_vault_of(cli),
                                               cli->args.text[KL_OPT_ISSUER_NAME], 0, &issuer);

    return finish_issuer(cli, st, issuer);
}

int kl_cli_issuer_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "name"}, {"PROVIDER", "provider"}, {"ENABLED", "attributes.enabled"}};
    json_t *out = kl_cli_must(json_array());
    char *token = NULL;
    enum kluis_status st = KLUIS_OK;

    do {
        struct kluis_issuer_list *page = NULL;

        st = kluis_issuer_list(cli->client, kl_cli_vault_of(cli), 0, token, 0, &page);
        kl_free(token);
        token = NULL;
        if (st == KLUIS_OK) {
            for (size_t i = 0; i < page->n; i++) {
                kl_cli_append(out, issuer_json(page->items[i]));
            }
            token = page->next;
            page->next = NULL;
            kluis_issuer_list_free(page);
        }
    } while (token != NULL);
    if (st != KLUIS_OK) {
        json_decref(out);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(rows));
}

/* ---------------------------------------------------------------- an issuer's administrators */

static int finish_admins(struct kl_cli *cli, enum kluis_status st, struct kluis_issuer *issuer)
{
    static const struct kl_cli_column rows[] = {{"EMAIL", "emailAddress"},
                                                {"FIRSTNAME", "firstName"},
                                                {"LASTNAME", "lastName"},
                                                {"PHONE", "phone"}};
    const int code = st == KLUIS_OK ? kl_cli_print(cli, admins_json(issuer), KL_CLI_COLUMNS(rows))
                                    : kl_cli_failed(cli, st);

    kluis_issuer_free(issuer);
    return code;
}

int kl_cli_admin_add(struct kl_cli *cli)
{
    const struct kluis_issuer_admin admin = {
        .email = cli->args.text[KL_OPT_EMAIL],
        .first_name = cli->args.text[KL_OPT_FIRST_NAME],
        .last_name = cli->args.text[KL_OPT_LAST_NAME],
        .phone = cli->args.text[KL_OPT_PHONE],
    };
    const struct kluis_issuer_update change = {.add_admin = &admin};
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st = update(cli, &change, &issuer);

    return finish_admins(cli, st, issuer);
}

int kl_cli_admin_delete(struct kl_cli *cli)
{
    const struct kluis_issuer_update change = {.remove_admin = cli->args.text[KL_OPT_EMAIL]};
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st = update(cli, &change, &issuer);

    return finish_admins(cli, st, issuer);
}

int kl_cli_admin_list(struct kl_cli *cli)
{
    struct kluis_issuer *issuer = NULL;
    enum kluis_status st = kluis_issuer_get(cli->client, kl_cli_vault_of(cli),
                                            cli->args.text[KL_OPT_ISSUER_NAME], 0, &issuer);

    return finish_admins(cli, st, issuer);
}
