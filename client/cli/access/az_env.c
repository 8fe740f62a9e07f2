/*
 * Implements `kluis az-env`, which prints the settings that point az, the Azure SDKs and Terraform
 * at a cluster that serves HTTPS. It asks a node for the domain, port, tenant and subscription.
 * With --domain it also works without a node, and warns about the missing values.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/fetch/served_chain.h"
#include "common/limits.h"

#include <limits.h>
#include <netdb.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { ADDRESSES_MAX = 2 * KL_CLI_ENDPOINTS_MAX, DOMAIN_MAX = 200, HTTPS_PORT = 443 };

struct places {
    struct kl_cli *cli;
    const char *domain;
    const char *port;     /* a suffix such as ":8443", or "" for port 443 */
    unsigned port_number; /* 0 means 443 */
    const char *ca;       /* the absolute path of the CA file for HTTPS, or NULL if there is none */
    const char *vault;
    struct { /* The settings that a node reported; all NULL or 0 if no node answered. */
        const char *domain, *tenant, *subscription, *location;
        unsigned port;
    } node;
    struct {
        const char *text;
        bool v6;
    } addresses[ADDRESSES_MAX];
    size_t addresses_n;
    bool lacks_variables; /* A warning has named a variable that is missing or does not work. */
};

/* Returns the URL of one of the cluster's hosts, such as "https://login.DOMAIN:PORT". */
static const char *host(const struct places *p, const char *name)
{
    return kl_cli_format(p->cli, "https://%s.%s%s", name, p->domain, p->port);
}

/* ---------------------------------------------------------------- asking a node */

/* Returns the values of --endpoint joined by commas, as in KLUIS_ENDPOINT, or NULL if there are
 * none. */
static const char *given_endpoints(struct kl_cli *cli)
{
    const char *all = NULL;

    for (size_t i = 0; i < cli->args.list_n; i++) {
        all = all == NULL ? cli->args.list[i] : kl_cli_format(cli, "%s,%s", all, cli->args.list[i]);
    }
    return all;
}

/* Reads the environment for kluis_settings_load(). Options take precedence over variables. */
static const char *settings_env(void *ctx, const char *name)
{
    struct kl_cli *cli = ctx;
    const char *value = NULL;

    if (strcmp(name, "KLUIS_CA_FILE") == 0) {
        value = cli->args.text[KL_OPT_CA_FILE];
    } else if (strcmp(name, "KLUIS_PROFILE") == 0) {
        value = cli->args.text[KL_OPT_PROFILE];
    } else if (strcmp(name, "KLUIS_ENDPOINT") == 0) {
        value = given_endpoints(cli);
    } else if (strcmp(name, "KLUIS_TOKEN_FILE") == 0) {
        value = cli->args.text[KL_OPT_TOKEN_FILE];
    } else if (kl_cli_hides_variable(cli, name)) {
        return NULL;
    }
    value = value == NULL ? cli->world->env(cli->world->ctx, name) : value;
    return value == NULL || value[0] == '\0' ? NULL : value;
}

/* Reads the environment like settings_env(), but hides credentials, so that an unreadable token
 * file does not stop the command. */
static const char *settings_env_anonymous(void *ctx, const char *name)
{
    const bool credential =
        strncmp(name, "KLUIS_TOKEN", 11) == 0 || strncmp(name, "KLUIS_CLIENT", 12) == 0;

    return credential ? NULL : settings_env(ctx, name);
}

/* Opens cli->client and logs in. Returns NULL, or the reason why that failed. */
static const char *connect_quietly(struct kl_cli *cli, const struct kluis_settings *found)
{
    const struct kluis_options options = {.endpoints = found->endpoints,
                                          .endpoints_n = found->endpoints_n,
                                          .ca_file = found->ca_file,
                                          .token = found->token,
                                          .timeout_ms = cli->settings.timeout_ms,
                                          .brief = true};
    const struct kluis_credentials credentials = {.client_id = found->client_id,
                                                  .secret = found->client_secret,
                                                  .certificate_file =
                                                      found->client_certificate_file};
    char err[KL_CLIENT_MESSAGE_MAX] = "";

    if (found->token == NULL && found->client_id == NULL) {
        return "you are not logged in";
    }
    if (kluis_open(&options, &cli->client, err, sizeof err) != KLUIS_OK) {
        return kl_cli_format(cli, "%s", err);
    }
    if (found->token == NULL && kluis_login(cli->client, &credentials, 0, NULL) != KLUIS_OK) {
        return kl_cli_format(cli, "%s", kluis_last_error());
    }
    return NULL;
}

/* Fills p->node. Returns NULL, or the reason why no node reported its settings. */
static const char *ask_node(struct places *p)
{
    const Kluis__V1__DiscoveryNodesRequest request = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    const uint32_t timeout_ms = (uint32_t)p->cli->args.number[KL_OPT_TIMEOUT] * 1000;
    struct kl_cli *cli = p->cli;
    struct kluis_settings *found = NULL;
    const Kluis__V1__DiscoveryHttps *https;
    char err[KL_CLIENT_MESSAGE_MAX] = "";
    void *response = NULL;
    const char *why;

    cli->settings.timeout_ms = timeout_ms == 0 ? KL_CLI_PROBE_MS : timeout_ms;
    if (kluis_settings_load(settings_env, cli, &found, err, sizeof err) != KLUIS_OK) {
        return kl_cli_format(cli, "%s", err);
    }
    kl_cli_warn_of_settings(cli, found);
    why = connect_quietly(cli, found);
    kluis_settings_free(found);
    if (why != NULL) {
        return why;
    }
    if (kl_cli_rpc(cli, KL_RPC(Discovery, Nodes), &request, NULL, 0, &response) != KLUIS_OK) {
        return kl_cli_format(cli, "%s", kluis_last_error());
    }
    https = ((const Kluis__V1__DiscoveryNodesResponse *)response)->https;
    if (https == NULL) {
        why = "the node serves no HTTPS";
    } else {
        p->node.domain = kl_cli_format(cli, "%s", https->domain);
        p->node.port = https->port;
        p->node.tenant = kl_cli_format(cli, "%s", https->tenant);
        p->node.subscription = kl_cli_format(cli, "%s", https->subscription);
        p->node.location = kl_cli_format(cli, "%s", https->location);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return why;
}

/* ---------------------------------------------------------------- the CA for HTTPS */

/* The HTTPS certificate may come from another CA than the one that the kluis command trusts. It is
 * fetched with a TLS handshake, over which nothing else is sent. */
struct https_ca {
    const char *file;   /* NULL if no file on this machine verifies the certificate. */
    const char *issuer; /* The name of the CA at which the server's chain ends. */
};

enum { ISSUER_LEN = 256 };

/* Returns the first CA file that verifies the chain, or NULL. */
static const char *verifying_file(struct kl_cli *cli, const char *cluster_ca,
                                  const struct kl_served_chain *chain)
{
    const char *const files[] = {
        cluster_ca,
        kl_cli_env(cli, "SSL_CERT_FILE"),
        kl_cli_env(cli, "REQUESTS_CA_BUNDLE"),
        kl_cli_env(cli, "NODE_EXTRA_CA_CERTS"),
        "/etc/ssl/certs/ca-certificates.crt", /* Debian, Ubuntu, Alpine and Arch */
        "/etc/pki/tls/certs/ca-bundle.crt",   /* Fedora and Red Hat */
        "/etc/ssl/ca-bundle.pem",             /* SUSE */
        "/etc/ssl/cert.pem",
    };

    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        if (files[i] != NULL && kl_served_chain_ends_in(chain, files[i])) {
            return files[i];
        }
    }
    return NULL;
}

static char *login_host(struct kl_cli *cli, const char *domain)
{
    return kl_cli_format(cli, "login.%s", domain);
}

static bool covers_login_or_vaults(struct kl_cli *cli, const struct kl_served_chain *chain,
                                   const char *domain)
{
    return kl_served_chain_is_for(chain, login_host(cli, domain)) ||
           kl_served_chain_is_for(chain, kl_cli_format(cli, "any.vault.%s", domain));
}

/* Fetches the certificate for the login host from an IP address. Returns false if no TLS server
 * answers there, or if its certificate is for neither the clients' domain nor the node's. */
static bool ask_address(const struct places *p, const char *address, unsigned port,
                        struct https_ca *out)
{
    struct kl_cli *cli = p->cli;
    void (*const before)(int) = signal(SIGPIPE, SIG_IGN);
    struct kl_served_chain *chain = kl_served_chain_new(address, port, login_host(cli, p->domain));
    char *issuer = kl_cli_alloc(cli, ISSUER_LEN);
    bool ours;

    (void)signal(SIGPIPE, before);
    if (chain == NULL) {
        return false;
    }
    ours = covers_login_or_vaults(cli, chain, p->domain) ||
           covers_login_or_vaults(cli, chain, p->node.domain);
    if (ours) {
        kl_served_chain_issuer(chain, issuer, ISSUER_LEN);
        *out = (struct https_ca){verifying_file(cli, p->ca, chain), issuer};
    }
    kl_served_chain_free(chain);
    return ours;
}

/* Asks the first endpoints for the HTTPS certificate, at the clients' port and at the node's. */
static bool ask_https(const struct places *p, struct https_ca *out)
{
    enum { ASKED_MAX = 3 };
    const unsigned ports[] = {p->port_number == 0 ? HTTPS_PORT : p->port_number, p->node.port};
    const size_t ports_n = ports[0] == ports[1] ? 1 : 2;

    for (size_t i = 0; i < p->addresses_n && i < ASKED_MAX; i++) {
        for (size_t k = 0; k < ports_n; k++) {
            if (ask_address(p, p->addresses[i].text, ports[k], out)) {
                return true;
            }
        }
    }
    return false;
}

/* Replaces the cluster's CA file with the one that verifies the HTTPS certificate. */
static void choose_ca(struct places *p)
{
    struct https_ca found;
    char absolute[PATH_MAX];

    if (!ask_https(p, &found)) {
        kl_cli_warn(p->cli,
                    "kluis: warning: no endpoint presents a certificate for login.%s on the HTTPS "
                    "port, so that certificate is assumed to come from the cluster's CA. Check "
                    "that this machine can reach the port, and run kluisd --check on a node to see "
                    "whether its certificate lacks that name.\n",
                    p->domain);
    } else if (found.file == NULL && !kl_ca_file_is_plain(p->ca)) {
        kl_cli_warn(p->cli,
                    "kluis: warning: other programs cannot read %s; save it as UTF-8 with LF line "
                    "ends.\n",
                    p->ca);
        p->lacks_variables = true;
    } else if (found.file == NULL) {
        kl_cli_warn(
            p->cli,
            "kluis: warning: the HTTPS certificate comes from the CA %s, which is neither "
            "in %s nor trusted by this machine, so the CA variables are left out. Add that "
            "CA to the system's, or set SSL_CERT_FILE to its PEM file, and run this command "
            "again. If it is an intermediate CA, append it to the nodes' https_cert_file.\n",
            found.issuer, p->ca);
        p->ca = NULL;
        p->lacks_variables = true;
    } else {
        p->ca = found.file[0] == '/' || realpath(found.file, absolute) == NULL
                    ? found.file
                    : kl_cli_strdup(p->cli, absolute);
    }
}

/* ---------------------------------------------------------------- domain and addresses */

static bool is_domain(const char *s)
{
    static const char letters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.";
    const size_t n = strlen(s);

    return n != 0 && n <= DOMAIN_MAX && strspn(s, letters) == n && s[0] != '.' && s[0] != '-' &&
           s[n - 1] != '.' && s[n - 1] != '-' && strstr(s, "..") == NULL;
}

static void add_address(struct places *p, const struct sockaddr *address, socklen_t len)
{
    char found[NI_MAXHOST];

    if (getnameinfo(address, len, found, sizeof found, NULL, 0, NI_NUMERICHOST) != 0) {
        return;
    }
    for (size_t i = 0; i < p->addresses_n; i++) {
        if (strcmp(p->addresses[i].text, found) == 0) {
            return;
        }
    }
    if (p->addresses_n < ADDRESSES_MAX) {
        p->addresses[p->addresses_n].v6 = address->sa_family == AF_INET6;
        p->addresses[p->addresses_n++].text = kl_cli_strdup(p->cli, found);
    }
}

/* Returns the host of an endpoint: "n1.example" for "n1.example:7400", "::1" for "[::1]:7400".
 * Returns NULL if the text is not HOST:PORT. */
static const char *host_of(struct kl_cli *cli, const char *endpoint)
{
    const char *colon = strrchr(endpoint, ':');
    const bool bracketed = endpoint[0] == '[' && colon != NULL && colon[-1] == ']';

    if (colon == NULL || colon == endpoint) {
        return NULL;
    }
    return kl_cli_copy_text(cli, endpoint + bracketed,
                            (size_t)(colon - endpoint) - 2 * (size_t)bracketed);
}

/* Resolves an endpoint's host and adds its IP addresses to p->addresses. */
static int resolve(struct places *p, const char *endpoint)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    const char *name = host_of(p->cli, endpoint);
    struct addrinfo *found;
    int code;

    if (name == NULL) {
        return kl_cli_complain(p->cli, KL_CLI_USAGE, "the endpoint \"%s\" is not HOST:PORT",
                               endpoint);
    }
    code = getaddrinfo(name, NULL, &hints, &found);
    if (code != 0) {
        return kl_cli_complain(p->cli, KL_CLI_UNAVAILABLE, "cannot resolve %s: %s", name,
                               gai_strerror(code));
    }
    for (const struct addrinfo *a = found; a != NULL; a = a->ai_next) {
        add_address(p, a->ai_addr, a->ai_addrlen);
    }
    freeaddrinfo(found);
    return KL_CLI_OK;
}

static int take_settings(struct places *p, const struct kluis_settings *found)
{
    struct kl_cli *cli = p->cli;
    const bool given = cli->args.list_n != 0;
    const size_t n = given ? cli->args.list_n : found->endpoints_n;
    char absolute[PATH_MAX];
    int code = KL_CLI_OK;

    if (found->ca_file == NULL || n == 0) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               n == 0 ? "no endpoint is set; give --endpoint HOST:PORT, or set "
                                        "KLUIS_ENDPOINT or endpoint in the profile"
                                      : "no CA file is set; give --ca-file FILE, or set "
                                        "KLUIS_CA_FILE or ca_file in the profile");
    }
    if (realpath(found->ca_file, absolute) == NULL) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "the CA file %s cannot be read",
                               found->ca_file);
    }
    p->ca = kl_cli_strdup(cli, absolute);
    for (size_t i = 0; code == KL_CLI_OK && i < n; i++) {
        code = resolve(p, given ? cli->args.list[i] : found->endpoints[i]);
    }
    return code;
}

/* Warns if the options disagree with the node's settings, or if no node answered (`unknown` says
 * why). */
static void warn_of_assumptions(struct places *p, const char *unknown)
{
    const bool assumes_port = !p->cli->args.given[KL_OPT_HTTPS_PORT];

    if (unknown != NULL) {
        kl_cli_warn(p->cli,
                    "kluis: warning: cannot ask a node for its settings: %s. Terraform's "
                    "ARM_TENANT_ID and ARM_SUBSCRIPTION_ID are left out.%s\n",
                    unknown,
                    assumes_port ? " Port 443 is assumed; give --https-port for another." : "");
        p->lacks_variables = true;
        return;
    }
    if (strcasecmp(p->domain, p->node.domain) != 0) {
        kl_cli_fall_short(p->cli, "the node serves %s, not %s; check --domain", p->node.domain,
                          p->domain);
    }
    if (assumes_port && p->port[0] == '\0' && p->node.port != HTTPS_PORT) {
        kl_cli_warn(p->cli,
                    "kluis: warning: --domain alone means port 443, but the node listens on port "
                    "%u. Give --https-port %u, or --https-port 443 for a load balancer.\n",
                    p->node.port, p->node.port);
    }
}

/* Takes domain and port from the options, or else from a node. --domain alone means port 443. */
static int choose_domain(struct places *p)
{
    struct kl_cli *cli = p->cli;
    const char *unknown = ask_node(p);
    uint64_t port = cli->args.number[KL_OPT_HTTPS_PORT];

    if (p->domain == NULL && (unknown != NULL || !is_domain(p->node.domain))) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "cannot learn the domain from a node: %s. Give --domain DOMAIN, and "
                               "--https-port PORT unless it is 443",
                               unknown == NULL ? "the node's answer is not a valid domain"
                                               : unknown);
    }
    if (p->domain == NULL) {
        p->domain = p->node.domain;
        port = port == 0 ? p->node.port : port;
    }
    p->port = port == 0 || port == HTTPS_PORT ? "" : kl_cli_format(cli, ":%u", (unsigned)port);
    p->port_number = (unsigned)port;
    warn_of_assumptions(p, unknown);
    if (unknown == NULL) {
        choose_ca(p);
    }
    return KL_CLI_OK;
}

static int find_places(struct places *p)
{
    struct kl_cli *cli = p->cli;
    struct kluis_settings *found = NULL;
    char err[KL_CLIENT_MESSAGE_MAX];
    int code;

    p->domain = cli->args.text[KL_OPT_DOMAIN];
    if (p->domain != NULL && !is_domain(p->domain)) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "\"%s\" is not a domain; --domain takes a name such as kluis.example", p->domain);
    }
    p->vault =
        cli->args.text[KL_OPT_VAULT_NAME] == NULL ? "VAULT" : cli->args.text[KL_OPT_VAULT_NAME];
    if (kluis_settings_load(settings_env_anonymous, cli, &found, err, sizeof err) != KLUIS_OK) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "%s", err);
    }
    code = take_settings(p, found);
    kluis_settings_free(found);
    return code == KL_CLI_OK ? choose_domain(p) : code;
}

/* ---------------------------------------------------------------- client settings */

/* Returns the cloud definition for `az cloud register`. It uses an ADFS authority, because every
 * version of az logs in to one without contacting Microsoft first. */
static json_t *cloud(const struct places *p)
{
    const char *management = host(p, "management");
    const char *graph = kl_cli_format(p->cli, "%s/", host(p, "graph"));

    return kl_cli_must(json_pack(
        "{s:{s:s, s:s, s:s, s:s, s:s, s:s}, s:{s:s, s:s}}", "endpoints", "activeDirectory",
        kl_cli_format(p->cli, "%s/adfs", host(p, "login")), "resourceManager", management,
        "activeDirectoryResourceId", kl_cli_format(p->cli, "%s/", management),
        "activeDirectoryGraphResourceId", graph, "microsoftGraphResourceId", graph, "management",
        kl_cli_format(p->cli, "%s/", management), "suffixes", "keyvaultDns",
        kl_cli_format(p->cli, ".vault.%s%s", p->domain, p->port), "mhsmDns",
        ".managedhsm.invalid"));
}

static json_t *variables(const struct places *p)
{
    json_t *out = kl_cli_must(
        json_pack("{s:s*, s:s*, s:s*, s:s, s:s, s:s}", "REQUESTS_CA_BUNDLE", p->ca,
                  "NODE_EXTRA_CA_CERTS", p->ca, "SSL_CERT_FILE", p->ca, "AZURE_AUTHORITY_HOST",
                  host(p, "login"), "AZURE_TENANT_ID", "adfs", "ARM_METADATA_HOSTNAME",
                  kl_cli_format(p->cli, "management.%s%s", p->domain, p->port)));

    if (p->node.tenant != NULL && p->node.tenant[0] != '\0') {
        kl_cli_put(out, "ARM_TENANT_ID", kl_cli_text(p->node.tenant));
    }
    if (p->node.subscription != NULL) {
        kl_cli_put(out, "ARM_SUBSCRIPTION_ID", kl_cli_text(p->node.subscription));
    }
    return out;
}

static json_t *hosts(const struct places *p)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < p->addresses_n; i++) {
        kl_cli_append(
            out, kl_cli_text(kl_cli_format(p->cli, "%s login.%s management.%s graph.%s %s.vault.%s",
                                           p->addresses[i].text, p->domain, p->domain, p->domain,
                                           p->vault, p->domain)));
    }
    return out;
}

static json_t *zone(const struct places *p)
{
    static const char *const names[] = {"login", "management", "graph", "*.vault"};
    json_t *out = kl_cli_must(json_array());

    for (size_t k = 0; k < sizeof names / sizeof names[0]; k++) {
        for (size_t i = 0; i < p->addresses_n; i++) {
            kl_cli_append(out, kl_cli_text(kl_cli_format(
                                   p->cli, "%s.%s. 300 IN %s %s", names[k], p->domain,
                                   p->addresses[i].v6 ? "AAAA" : "A", p->addresses[i].text)));
        }
    }
    return out;
}

/* Returns lines for dnsmasq, whose `address` option also covers every name below the given ones. */
static json_t *dnsmasq(const struct places *p)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < p->addresses_n; i++) {
        kl_cli_append(out, kl_cli_text(kl_cli_format(
                               p->cli, "address=/login.%s/management.%s/graph.%s/vault.%s/%s",
                               p->domain, p->domain, p->domain, p->domain, p->addresses[i].text)));
    }
    return out;
}

/* ---------------------------------------------------------------- printing */

/* Writes a string in single quotes, escaped for a POSIX shell. */
static void put_quoted(FILE *out, const char *s)
{
    (void)fputc('\'', out);
    for (; *s != '\0'; s++) {
        if (*s == '\'') {
            (void)fputs("'\\''", out);
        } else {
            (void)fputc(*s, out);
        }
    }
    (void)fputc('\'', out);
}

static void put_exports(FILE *out, json_t *all)
{
    const char *name;
    json_t *value;

    json_object_foreach(all, name, value)
    {
        (void)fprintf(out, "export %s=", name);
        put_quoted(out, json_string_value(value));
        (void)fputc('\n', out);
    }
}

static void put_lines(FILE *out, json_t *lines)
{
    for (size_t i = 0; i < json_array_size(lines); i++) {
        (void)fprintf(out, "%s\n", json_string_value(json_array_get(lines, i)));
    }
}

static void put_terraform(FILE *out, const struct places *p)
{
    (void)fputs("\n# ---- Terraform (azurerm) reads SSL_CERT_FILE and the ARM_ variables above.\n"
                "# Also set ARM_CLIENT_ID and ARM_CLIENT_SECRET.\n"
                "# A vault's name must resolve before Terraform creates the vault.\n",
                out);
    if (p->node.location != NULL) {
        (void)fprintf(out, "# Give resources location = \"%s\".\n", p->node.location);
    } else {
        (void)fputs("# No node reported ARM_TENANT_ID and ARM_SUBSCRIPTION_ID: set them too.\n",
                    out);
    }
    if (p->port[0] != '\0') {
        (void)fputs("# azurerm_key_vault_certificate_contacts only works on port 443.\n", out);
    }
}

static const char *tenant_id(const struct places *p)
{
    return p->node.tenant != NULL && p->node.tenant[0] != '\0' ? p->node.tenant : "TENANT_ID";
}

static void put_dotnet(FILE *out, const struct places *p)
{
    (void)fputs(
        "\n# ---- .NET reads the AZURE_ variables above, and on Linux also SSL_CERT_FILE.\n", out);
    if (p->port[0] != '\0') {
        (void)fputs("# It checks the login host on port 443. For this port, set "
                    "DisableInstanceDiscovery = true in the\n"
                    "# options of the credential, or run the program under "
                    "kluis exec --managed-identity.\n",
                    out);
    }
}

static void put_java(FILE *out, const struct places *p)
{
    (void)fprintf(out,
                  "\n# ---- Java needs the CA in its trust store. The AZURE_ variables above "
                  "suffice if the cluster\n"
                  "# has adfs_challenge = yes. Otherwise call disableInstanceDiscovery() on the "
                  "credential's builder,\n"
                  "# and set AZURE_TENANT_ID=%s for the Java program.\n",
                  tenant_id(p));
}

static void put_powershell(FILE *out, const struct places *p)
{
    if (p->port[0] != '\0') {
        (void)fputs(
            "\n# ---- PowerShell reaches vaults only on port 443. If a load balancer serves "
            "that port, run\n# this command with --https-port 443.\n",
            out);
        return;
    }
    (void)fprintf(
        out,
        "\n# ---- PowerShell\n"
        "Add-AzEnvironment -Name kluis -EnableAdfsAuthentication -ActiveDirectoryEndpoint %s/adfs/ "
        "-ResourceManagerEndpoint %s/ -ActiveDirectoryServiceEndpointResourceId %s/ "
        "-AzureKeyVaultDnsSuffix vault.%s -AzureKeyVaultServiceEndpointResourceId %s "
        "-MicrosoftGraphUrl %s -MicrosoftGraphEndpointResourceId %s/\n"
        "Connect-AzAccount -Environment kluis -Tenant %s\n",
        host(p, "login"), host(p, "management"), host(p, "management"), p->domain, host(p, "vault"),
        host(p, "graph"), host(p, "graph"), tenant_id(p));
}

static void put_guide(const struct places *p, json_t *all)
{
    FILE *out = p->cli->world->out;

    (void)fputs("# ---- names: for /etc/hosts, which needs a name for each vault\n", out);
    put_lines(out, json_object_get(all, "hosts"));
    (void)fputs("\n# ---- or for a DNS zone, which covers every vault\n", out);
    put_lines(out, json_object_get(all, "zone"));
    (void)fputs("\n# ---- or for dnsmasq, which also covers every vault\n", out);
    put_lines(out, json_object_get(all, "dnsmasq"));
    (void)fputs("\n# ---- variables; --shell prints only these. The first is for az and Python, "
                "the second for\n# JavaScript, and the third for Go programs such as sops and "
                "Terraform.\n"
                "# To log in, SDKs also need AZURE_CLIENT_ID and AZURE_CLIENT_SECRET of a service\n"
                "# (kluis principal create) that has a role (kluis role assignment create).\n",
                out);
    put_exports(out, json_object_get(all, "environment"));
    (void)fputs("\n# ---- az\ncat >kluis-cloud.json <<'END'\n", out);
    (void)json_dumpf(json_object_get(all, "cloud"), out, JSON_INDENT(2));
    (void)fputs("\nEND\naz cloud register -n kluis --cloud-config @kluis-cloud.json\naz cloud set "
                "-n kluis\naz login\n",
                out);
    put_terraform(out, p);
    put_dotnet(out, p);
    put_java(out, p);
    put_powershell(out, p);
}

int kl_cli_az_env(struct kl_cli *cli)
{
    const bool *given = cli->args.given;
    struct places p = {.cli = cli};
    json_t *all;
    int code = find_places(&p);

    if (code != KL_CLI_OK) {
        return code;
    }
    all = kl_cli_must(json_pack("{s:o, s:o, s:o, s:o, s:o}", "cloud", cloud(&p), "environment",
                                variables(&p), "hosts", hosts(&p), "zone", zone(&p), "dnsmasq",
                                dnsmasq(&p)));
    /* A query may also ask for the very variable that is missing. */
    if (p.lacks_variables &&
        (kl_cli_prints_member(cli, all, "environment") ||
         (given[KL_OPT_QUERY] && strstr(cli->args.text[KL_OPT_QUERY], "environment") != NULL))) {
        kl_cli_fall_short(cli, "the variables are incomplete; see the warnings%s",
                          given[KL_OPT_QUIET] ? " without --only-show-errors" : "");
    }
    if (given[KL_OPT_JSON] && !given[KL_OPT_QUERY]) {
        cli->settings.output = KL_OUTPUT_JSON;
    }
    if (given[KL_OPT_QUERY] || cli->settings.output != KL_OUTPUT_TABLE) {
        return kl_cli_print(cli, all, NULL, 0);
    }
    if (given[KL_OPT_SHELL]) {
        put_exports(cli->world->out, json_object_get(all, "environment"));
    } else {
        put_guide(&p, all);
    }
    json_decref(all);
    return KL_CLI_OK;
}
