/* Creates bearer token files and the files of a `kluisd --dev` node; see dev.h. */
#include "server/node/dev/dev.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/text.h"
#include "server/auth/auth.h"
#include "server/crypto/files.h"
#include "server/crypto/keyring/keyring.h"
#include "server/crypto/x509/ca.h"
#include "server/node/datadir/datadir.h"
#include "server/node/dev/dev_impl.h"
#include "server/node/node_parts.h"
#include "server/runtime/log.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 1200, TOKEN_BYTES = 32, TOKEN_HEX = 64, CERT_DAYS = 3650 };
/* kl_dev_announce() gives up on the principals at this attempt, which is after 30 s or more. */
enum { ATTEMPTS_MAX = 600 };

static const char dev_cluster[] = "dev";

static struct kl_host_names dev_hosts(const struct kl_dev_options *o)
{
    struct kl_host_names names = {.domain = KL_DEV_DOMAIN};

    if (o->microsoft_names) {
        kl_host_names_add_microsoft(&names);
    }
    return names;
}

/* Returns the name of the HTTPS certificate's files. The certificate with Microsoft's names has its
 * own files, so that the option can be added to or dropped from an existing directory. */
static const char *https_files(const struct kl_dev_options *o)
{
    return o->microsoft_names ? "https-microsoft" : "https";
}

static void hash_hex(const char *token, char sha256_hex[65])
{
    uint8_t digest[32];

    kl_auth_token_hash(kl_bytes_str(token), digest);
    kl_hex_encode(digest, sizeof digest, sha256_hex);
}

enum kl_status kl_token_file_create(const char *path, char sha256_hex[65], char *err,
                                    size_t err_len)
{
    uint8_t bytes[TOKEN_BYTES];
    char text[TOKEN_HEX + 2];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, bytes, sizeof bytes);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "cannot get random bytes for the token");
        return st;
    }
    kl_hex_encode(bytes, sizeof bytes, text);
    hash_hex(text, sha256_hex);
    text[TOKEN_HEX] = '\n';
    text[TOKEN_HEX + 1] = 0;
    st = kl_file_write(path, kl_bytes_str(text), 0600, false, err, err_len);
    kl_wipe(bytes, sizeof bytes);
    kl_wipe(text, sizeof text);
    return st;
}

static enum kl_status join_path(char out[PATH_LEN], const char *dir, const char *name)
{
    int n = snprintf(out, PATH_LEN, "%s/%s", dir, name);

    return n > 0 && n < PATH_LEN ? KL_OK : KL_TOO_LARGE;
}

/* Computes the SHA-256 of the token in DIR/admin.token, creating the file if it is missing. */
static enum kl_status dev_token(const char *dir, char sha256_hex[65], char *err, size_t err_len)
{
    char path[PATH_LEN];
    char text[2 * TOKEN_HEX] = {0};
    enum kl_status st = join_path(path, dir, "admin.token");
    char *line;
    ssize_t n;
    int fd;

    if (st != KL_OK) {
        return st;
    }
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        return kl_token_file_create(path, sha256_hex, err, err_len);
    }
    n = fd < 0 ? -1 : read(fd, text, sizeof text - 1);
    if (n < 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        st = KL_IO;
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    if (st == KL_OK && kl_text_is_wide(kl_bytes_of(text, (size_t)n))) {
        (void)snprintf(err, err_len, "%s: the file " KL_TEXT_WIDE, path);
        st = KL_CORRUPT;
    }
    line = kl_file_line(text);
    if (st == KL_OK && strlen(line) != TOKEN_HEX) {
        (void)snprintf(
            err, err_len,
            "%s: the file does not hold a token of %d hex digits; remove it to get a new one", path,
            TOKEN_HEX);
        st = KL_CORRUPT;
    }
    if (st == KL_OK) {
        hash_hex(line, sha256_hex);
    }
    kl_wipe(text, sizeof text);
    return st;
}

/*
 * ---- the CA and its certificates ----
 *
 * Users put the CA into their browsers, so its key is deleted as soon as it has signed the node's
 * certificates. If a later start needs another certificate, it makes a new CA. Name constraints
 * would be weaker: some verifiers ignore those of a root, and Go rejects the node's URI under them.
 */

/* Writes the path of DIR/NAME with a suffix. kl_dev_prepare() has checked the length of DIR. */
static const char *file_in(char out[PATH_LEN], const char *dir, const char *name,
                           const char *suffix)
{
    (void)snprintf(out, PATH_LEN, "%s/%s%s", dir, name, suffix);
    return out;
}

static bool has_file(const char *dir, const char *name, const char *suffix)
{
    char path[PATH_LEN];

    return access(file_in(path, dir, name, suffix), F_OK) == 0;
}

/* Creates the seal, which from then on marks the directory as that of a development node. */
static enum kl_status dev_seal(const char *dir, char *err, size_t err_len)
{
    char path[PATH_LEN];

    if (has_file(dir, "seal", ".key")) {
        return KL_OK;
    }
    if (has_file(dir, "ca", ".key") && kl_ca_was_made_for(dir, dev_cluster)) {
        (void)snprintf(err, err_len,
                       "%s holds the key of a CA but no development node, and --dev would delete "
                       "that key; use another directory",
                       dir);
        return KL_ALREADY_EXISTS;
    }
    return kl_seal_file_create(file_in(path, dir, "seal", ".key"), &kl_real_entropy, err, err_len);
}

/* Renames the certificates to NAME.crt.old. The CA is last, so that a crash repeats this step. */
static enum kl_status set_certificates_aside(const char *dir, char *err, size_t err_len)
{
    static const char *const names[] = {"node", "https", "https-microsoft", "ca"};
    char from[PATH_LEN], to[PATH_LEN];

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (rename(file_in(from, dir, names[i], ".crt"), file_in(to, dir, names[i], ".crt.old")) !=
                0 &&
            errno != ENOENT) {
            (void)snprintf(err, err_len, "%s: %s", from, strerrordesc_np(errno));
            return KL_IO;
        }
    }
    return KL_OK;
}

/* Makes sure that there is a CA, with its key if a certificate is missing. */
static enum kl_status dev_ca(const struct kl_dev_options *o, char *err, size_t err_len)
{
    const char *dir = o->dir;
    const bool complete = has_file(dir, "node", ".crt") && has_file(dir, https_files(o), ".crt");
    enum kl_status st;

    if (has_file(dir, "ca", ".crt")) {
        if (complete || has_file(dir, "ca", ".key") || !kl_ca_was_made_for(dir, dev_cluster)) {
            return KL_OK;
        }
        kl_log(
            KL_LOG_WARN, "main",
            "the node needs another certificate, so it replaces its CA; clients that have a copy "
            "of ca.crt must trust the new one dir=%s",
            dir);
    }
    st = set_certificates_aside(dir, err, err_len);
    return st == KL_OK ? kl_ca_create(dir, dev_cluster, CERT_DAYS, err, err_len) : st;
}

static enum kl_status issue_https(const struct kl_dev_options *o, char *err, size_t err_len)
{
    const struct kl_host_names names = dev_hosts(o);
    char hosts[KL_HOST_LIST_SIZE];

    if (has_file(o->dir, https_files(o), ".crt")) {
        return KL_OK;
    }
    kl_host_names_list(&names, hosts);
    return kl_ca_issue(o->dir, https_files(o), dev_cluster, 0, hosts, CERT_DAYS, err, err_len);
}

static enum kl_status dev_certificates(const struct kl_dev_options *o, char *err, size_t err_len)
{
    const struct kl_dev_options plain = {.dir = o->dir};
    char key[PATH_LEN];
    enum kl_status st = dev_ca(o, err, err_len);

    if (st == KL_OK && !has_file(o->dir, "node", ".crt")) {
        st = kl_ca_issue(o->dir, "node", dev_cluster, 1, "localhost,127.0.0.1,::1", CERT_DAYS, err,
                         err_len);
    }
    if (st == KL_OK) {
        st = issue_https(o, err, err_len);
    }
    /* A CA that the user has supplied keeps its key. */
    if (st != KL_OK || !has_file(o->dir, "ca", ".key") ||
        !kl_ca_was_made_for(o->dir, dev_cluster)) {
        return st;
    }
    /* Dropping --microsoft-names then needs no new CA. The reverse must need one, because a browser
     * that trusts this CA would accept the certificate for Microsoft's names. */
    st = issue_https(&plain, err, err_len);
    if (st == KL_OK && unlink(file_in(key, o->dir, "ca", ".key")) != 0) {
        (void)snprintf(err, err_len, "cannot delete the CA's key %s: %s", key,
                       strerrordesc_np(errno));
        return KL_IO;
    }
    return st;
}

/* ---- the configuration ---- */

static enum kl_status dev_config(const struct kl_dev_options *o, const char *path,
                                 const char *token_hash, char *err, size_t err_len)
{
    const struct kl_host_names names = dev_hosts(o);
    struct kl_buf text = KL_BUF(16384);
    const char *dir = o->dir;
    /* A node in a container listens on every address, but its certificate names only loopback. */
    const bool anywhere = strncmp(o->listen, "0.0.0.0:", 8) == 0;
    enum kl_status st;

    st = kl_buf_printf(&text,
                       "# One node for development, written by kluisd --dev.\n"
                       "[cluster]\n"
                       "name = %s\n"
                       "geography = dev\n"
                       "subscription = " KL_DEV_SUBSCRIPTION "\n",
                       dev_cluster);
    st = st == KL_OK ? kl_host_names_config(&names, &text) : st;
    if (st == KL_OK && o->day_ms != 0) {
        st = kl_buf_printf(&text, "test_cluster = yes\nday_ms = %llu\n",
                           (unsigned long long)o->day_ms);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(
            &text,
            "\n[this]\n"
            "node = n1\n"
            "data_dir = %s/data\n"
            "listen_client = %s\n"
            "listen_peer = 127.0.0.1:0\n"
            "listen_https = %s\n"
            "https_cert_file = %s/%s.crt\n"
            "https_key_file = %s/%s.key\n"
            "ca_file = %s/ca.crt\n"
            "cert_file = %s/node.crt\n"
            "key_file = %s/node.key\n"
            "seal_file = %s/seal.key\n"
            "\n[node n1]\n"
            "id = 1\n"
            "region = local\n"
            "client_address = %s%s\n"
            "peer_address = 127.0.0.1:0\n"
            "\n[principal admin]\n"
            "token_sha256 = %s\n"
            "rights = *, vaults/purge, secrets/purge, keys/purge, certificates/purge\n",
            dir, o->listen, o->https, dir, https_files(o), dir, https_files(o), dir, dir, dir, dir,
            anywhere ? "127.0.0.1" : "", anywhere ? strchr(o->listen, ':') : o->listen, token_hash);
    }
    /* The configuration is rewritten on every start, because the listen addresses may have
     * changed. */
    if (st == KL_OK) {
        st = kl_file_write(path, kl_buf_bytes(&text), 0600, true, err, err_len);
    } else {
        (void)snprintf(err, err_len, "cannot write %s: out of memory", path);
    }
    kl_buf_wipe(&text);
    return st;
}

/* Refuses a directory whose files another user could read or replace. The admin token grants full
 * access, and a substituted CA or seal would expose all secrets stored afterwards. */
static enum kl_status dev_guard(const char *dir, char *err, size_t err_len)
{
    static const struct {
        const char *name;
        enum kl_guard guard;
    } files[] = {
        {".", KL_GUARD_CHANGE},
        {"ca.crt", KL_GUARD_CHANGE},
        {"ca.key", KL_GUARD_READ},
        {"https.crt", KL_GUARD_CHANGE},
        {"https.key", KL_GUARD_READ},
        {"https-microsoft.crt", KL_GUARD_CHANGE},
        {"https-microsoft.key", KL_GUARD_READ},
        {"node.crt", KL_GUARD_CHANGE},
        {"node.key", KL_GUARD_READ},
        {"seal.key", KL_GUARD_READ},
        {"admin.token", KL_GUARD_READ},
        {"data", KL_GUARD_READ},
        {KL_DEV_SERVICE_FILE, KL_GUARD_READ},
        {KL_DEV_USER_FILE, KL_GUARD_READ},
    };
    char path[PATH_LEN];
    char why[PATH_LEN + 128];

    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        enum kl_status st = join_path(path, dir, files[i].name);

        if (st == KL_OK) {
            st = kl_file_guard(path, files[i].guard, geteuid(), why, sizeof why);
        }
        if (st != KL_OK && st != KL_NOT_FOUND) {
            (void)snprintf(err, err_len,
                           "%s: other users could read or replace the files of --dev in %s; fix "
                           "the permissions (chown, chmod), or use a directory of your own, such "
                           "as --dir ~/kluis-dev",
                           why, dir);
            return st;
        }
    }
    return KL_OK;
}

enum kl_status kl_dev_prepare(const struct kl_dev_options *o, char *config_path,
                              size_t config_path_len, char *err, size_t err_len)
{
    char data[PATH_LEN];
    char token_hash[65];
    enum kl_status st;
    bool made;

    if (strstr(o->dir, " #") != NULL) {
        (void)snprintf(err, err_len,
                       "%s: the configuration would read the # after a blank as a comment; give "
                       "--dir another directory",
                       o->dir);
        return KL_INVALID_ARGUMENT;
    }
    made = mkdir(o->dir, 0700) == 0;
    if (!made && errno != EEXIST) {
        (void)snprintf(err, err_len, "%s: %s", o->dir, strerrordesc_np(errno));
        return KL_IO;
    }
    st = dev_guard(o->dir, err, err_len);
    if (st != KL_OK) {
        if (made) {
            (void)rmdir(o->dir);
        }
        return st;
    }
    if (snprintf(config_path, config_path_len, "%s/kluisd.conf", o->dir) >= (int)config_path_len ||
        join_path(data, o->dir, "https-microsoft.crt.old") != KL_OK) {
        (void)snprintf(err, err_len, "%s: path too long", o->dir);
        return KL_TOO_LARGE;
    }
    st = dev_seal(o->dir, err, err_len);
    if (st == KL_OK) {
        st = dev_certificates(o, err, err_len);
    }
    if (st == KL_OK) {
        st = dev_token(o->dir, token_hash, err, err_len);
    }
    if (st == KL_OK) {
        st = dev_config(o, config_path, token_hash, err, err_len);
    }
    if (st == KL_OK) {
        st = join_path(data, o->dir, "data");
    }
    if (st == KL_OK) {
        st = kl_datadir_create(data, dev_cluster, 1, true, &kl_real_entropy, err, err_len);
        if (st == KL_ALREADY_EXISTS) {
            st = KL_OK;
        }
    }
    return st;
}

/* ---- the settings for clients ---- */

/* Returns the loopback address at which clients reach the node. */
static const char *client_host(const struct kl_node *node)
{
    return strncmp(node->config.listen_client, "[::1]:", 6) == 0 ? "[::1]" : "127.0.0.1";
}

static bool has_microsoft_names(const struct kl_node *node)
{
    return node->config.hosts.aliases[KL_FRONT_LOGIN][0] != '\0';
}

/* Appends the variables that tell Azure's clients where to log in. Under Microsoft's names they
 * need only the tenant, and the variables of an earlier start must not stay set. */
static enum kl_status put_cloud(struct kl_buf *out, const struct kl_node *node, const char *tenant)
{
    const unsigned https = kl_node_https_port(node);
    char port[8] = "";

    if (has_microsoft_names(node)) {
        return kl_buf_printf(out,
                             "unset AZURE_CLOUD_NAME AZURE_AUTHORITY_HOST ARM_METADATA_HOSTNAME\n"
                             "export AZURE_TENANT_ID=%s\n",
                             tenant);
    }
    if (https != 443) {
        (void)snprintf(port, sizeof port, ":%u", https);
    }
    return kl_buf_printf(out,
                         "export AZURE_CLOUD_NAME=kluis\n"
                         "export AZURE_AUTHORITY_HOST=https://login." KL_DEV_DOMAIN "%s\n"
                         "export AZURE_TENANT_ID=adfs\n"
                         "export ARM_METADATA_HOSTNAME=management." KL_DEV_DOMAIN "%s\n",
                         port, port);
}

/* Appends the lines of DIR/env. `dir` is already quoted. Without a service principal, only the
 * variables of kluis are set, so that no credentials for Azure are sent to this node.
 * client/lib/settings.c explains the "/./" in the token's path. */
static enum kl_status put_env(struct kl_buf *out, const struct kl_node *node, const char *dir,
                              const struct kl_dev_access *access)
{
    enum kl_status st =
        kl_buf_printf(out,
                      "# Source this file in a shell. It holds a client secret. kluisd --dev "
                      "rewrites it at every "
                      "start.\n"
                      "unset KLUIS_TOKEN KLUIS_CLIENT_ID\n"
                      "export KLUIS_ENDPOINT='%s:%u'\n"
                      "export KLUIS_CA_FILE=%s/ca.crt\n"
                      "# While these two are equal, kluis login takes precedence over the token.\n"
                      "export KLUIS_TOKEN_FILE=%s/./admin.token\n"
                      "export KLUIS_TOKEN_FALLBACK=%s/./admin.token\n",
                      client_host(node), (unsigned)kl_node_client_port(node), dir, dir, dir);

    if (st != KL_OK || access == NULL) {
        return st;
    }
    st = kl_buf_printf(out,
                       "\n# az, the Azure SDKs and Terraform\n"
                       "export REQUESTS_CA_BUNDLE=\"$KLUIS_CA_FILE\"\n"
                       "export NODE_EXTRA_CA_CERTS=\"$KLUIS_CA_FILE\"\n"
                       "export SSL_CERT_FILE=\"$KLUIS_CA_FILE\"\n"
                       "export AZURE_CONFIG_DIR=%s/azure\n",
                       dir);
    st = st == KL_OK ? put_cloud(out, node, access->tenant) : st;
    st = st == KL_OK ? kl_buf_printf(out, "export AZURE_CLIENT_ID=") : st;
    st = st == KL_OK ? kl_text_put_shell_word(out, access->service.name) : st;
    st = st == KL_OK ? kl_buf_printf(out, "\nexport AZURE_CLIENT_SECRET=") : st;
    st = st == KL_OK ? kl_text_put_shell_word(out, access->service.secret) : st;
    return st != KL_OK ? st
                       : kl_buf_printf(out,
                                       "\nexport ARM_TENANT_ID=%s\n"
                                       "export ARM_SUBSCRIPTION_ID=" KL_DEV_SUBSCRIPTION "\n"
                                       "export ARM_CLIENT_ID=\"$AZURE_CLIENT_ID\"\n"
                                       "export ARM_CLIENT_SECRET=\"$AZURE_CLIENT_SECRET\"\n",
                                       access->tenant);
}

/* Writes DIR/azure/clouds.config, the file in which `az cloud register` would store this node. */
static enum kl_status write_cloud(const struct kl_node *node, const char *dir, char *err,
                                  size_t err_len)
{
    const unsigned https = kl_node_https_port(node);
    struct kl_buf text = KL_BUF(4096);
    char domain[sizeof KL_DEV_DOMAIN + 8] = KL_DEV_DOMAIN;
    char path[PATH_LEN];
    enum kl_status st = join_path(path, dir, "azure");

    if (st == KL_OK && mkdir(path, 0700) != 0 && errno != EEXIST) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    if (https != 443) {
        (void)snprintf(domain, sizeof domain, KL_DEV_DOMAIN ":%u", https);
    }
    st = st == KL_OK ? join_path(path, dir, "azure/clouds.config") : st;
    if (st == KL_OK) {
        st = kl_buf_printf(&text,
                           "[kluis]\n"
                           "endpoint_active_directory = https://login.%s/adfs\n"
                           "endpoint_resource_manager = https://management.%s\n"
                           "endpoint_management = https://management.%s/\n"
                           "endpoint_active_directory_resource_id = https://management.%s/\n"
                           "endpoint_active_directory_graph_resource_id = https://graph.%s/\n"
                           "endpoint_microsoft_graph_resource_id = https://graph.%s/\n"
                           "suffix_keyvault_dns = .vault.%s\n"
                           "suffix_mhsm_dns = .managedhsm.invalid\n",
                           domain, domain, domain, domain, domain, domain, domain);
    }
    st = st == KL_OK ? kl_file_write(path, kl_buf_bytes(&text), 0600, true, err, err_len) : st;
    kl_buf_wipe(&text);
    return st;
}

/* Writes the files for clients. DIR/env comes last, so that a script can wait for it. */
static enum kl_status write_env(const struct kl_node *node, const char *dir, const char *quoted,
                                const struct kl_dev_access *access, char *err, size_t err_len)
{
    struct kl_buf text = KL_BUF(32768);
    char path[PATH_LEN];
    enum kl_status st = access == NULL ? KL_OK : write_cloud(node, dir, err, err_len);

    st = st == KL_OK ? join_path(path, dir, "env") : st;
    st = st == KL_OK ? put_env(&text, node, quoted, access) : st;
    if (st == KL_OK) {
        /* A replacement would keep the permissions that the old file gives to its group. */
        (void)chmod(path, 0600);
        st = kl_file_write(path, kl_buf_bytes(&text), 0600, true, err, err_len);
    }
    kl_buf_wipe(&text);
    return st;
}

static void print_microsoft_names(const struct kl_node *node)
{
    const char *listen = node->config.listen_https;
    const int brackets = listen[0] == '[';
    const int host_len = (int)(strrchr(listen, ':') - listen) - 2 * brackets;
    const bool anywhere = strncmp(listen, "0.0.0.0:", 8) == 0 || strncmp(listen, "[::]:", 5) == 0;

    (void)printf(
        "This node also serves Microsoft's host names. Point them at it before you use the "
        "file env,\nor clients send its credentials to Microsoft. Add this line to "
        "/etc/hosts, with a name for each vault:\n\n"
        "  %.*s login.microsoftonline.com management.azure.com graph.microsoft.com "
        "demo.vault.azure.net\n\n",
        anywhere ? (int)strlen("127.0.0.1") : host_len, anywhere ? "127.0.0.1" : listen + brackets);
    if (kl_node_https_port(node) != 443) {
        (void)printf("Clients use these names on port 443, so forward that port to port %u.\n\n",
                     (unsigned)kl_node_https_port(node));
    }
}

/* Prints the instructions. Scripts read the first line, the `export` lines and the vault's URL. */
static void print_ready(const struct kl_node *node, const char *dir, bool has_access)
{
    const unsigned https = kl_node_https_port(node);

    (void)printf(
        "kluis is ready. In another shell:\n\n"
        "  export KLUIS_ENDPOINT=%s:%u\n"
        "  export KLUIS_CA_FILE=%s/ca.crt\n"
        "  export KLUIS_TOKEN_FILE=%s/admin.token\n"
        "  kluis vault create --name demo --enable-rbac-authorization\n"
        "  kluis secret set --vault-name demo --name greeting --value hello\n"
        "  kluis secret show --vault-name demo --name greeting\n\n"
        "  curl --cacert $KLUIS_CA_FILE -H \"Authorization: Bearer $(cat $KLUIS_TOKEN_FILE)\" "
        "\\\n"
        "    'https://demo.vault." KL_DEV_DOMAIN ":%u/secrets/greeting?api-version=7.4'\n\n",
        client_host(node), (unsigned)kl_node_client_port(node), dir, dir, https);
    if (has_access) {
        (void)printf("One file sets those variables, and the ones for az, the Azure SDKs and "
                     "Terraform:\n\n"
                     "  . %s/env\n\n"
                     "The portal is at https://management." KL_DEV_DOMAIN ":%u/portal/\n"
                     "The browser must trust %s/ca.crt. To see the user name and the password:\n\n"
                     "  cat %s/" KL_DEV_USER_FILE "\n\n",
                     dir, https, dir, dir);
    }
    if (has_microsoft_names(node)) {
        print_microsoft_names(node);
    } else {
        (void)printf("For host names and other client settings, run: kluis az-env\n\n");
    }
    (void)fflush(stdout);
}

bool kl_dev_announce(struct kl_node *node, const char *dir, unsigned attempt)
{
    struct kl_dev_access access = {.tenant = ""};
    struct kl_buf quoted = KL_BUF(4 * PATH_LEN + 3);
    char err[PATH_LEN + 256] = "";
    enum kl_status st = kl_dev_ensure_access(node, dir, &access, err, sizeof err);
    bool has_access = st == KL_OK;

    if (st == KL_UNAVAILABLE && attempt < ATTEMPTS_MAX) {
        kl_wipe(&access, sizeof access);
        return false;
    }
    if (!has_access) {
        kl_log(KL_LOG_WARN, "main",
               "cannot set up the service principal and the portal user why=\"%s\"", err);
    }
    err[0] = '\0';
    st = kl_text_put_shell_word(&quoted, dir);
    st = st == KL_OK ? kl_buf_put(&quoted, "", 1) : st;
    if (st == KL_OK) {
        const char *word = (const char *)quoted.ptr;

        st = write_env(node, dir, word, has_access ? &access : NULL, err, sizeof err);
        dir = word;
    }
    if (st != KL_OK) {
        kl_log(KL_LOG_WARN, "main", "cannot write the settings for clients why=\"%s\"",
               err[0] == '\0' ? kl_status_info(st)->text : err);
    }
    print_ready(node, dir, has_access && st == KL_OK);
    kl_buf_wipe(&quoted);
    kl_wipe(&access, sizeof access);
    return true;
}
