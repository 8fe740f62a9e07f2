/* Tests parsing and comparing configuration files, and the messages for invalid ones. */
#include "tests/lib/test.h"

#include "common/alloc.h"
#include "common/buf.h"
#include "server/config/config.h"

#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#define CLUSTER                                                                                    \
    "[cluster]\nname = c\ngeography = g\nsubscription = 0A000000-0000-4000-8000-000000000001\n"
#define THIS                                                                                       \
    "[this]\nnode = n1\ndata_dir = /d\nca_file = /ca\ncert_file = /crt\nkey_file = /key\n"         \
    "seal_file = /seal\n"
#define NODE1                                                                                      \
    "[node n1]\nid = 1\nregion = west\nclient_address = 127.0.0.1:1\npeer_address = 127.0.0.1:2\n"
#define NODE2                                                                                      \
    "[node n2]\nid = 2\nregion = west\nclient_address = 127.0.0.1:3\npeer_address = 127.0.0.1:4\n"
#define DIGEST_A  "00000000000000000000000000000000000000000000000000000000000000aa"
#define DIGEST_B  "00000000000000000000000000000000000000000000000000000000000000bB"
#define PRINCIPAL "[principal ops]\ntoken_sha256 = " DIGEST_A "\nrights = *\n"
#define WHOLE     CLUSTER THIS NODE1 PRINCIPAL

/* Parses a valid configuration into `out`, which callers keep static because it is large. */
static struct kl_config *parse(const char *text, struct kl_config *out)
{
    char err[1024] = "";
    enum kl_status st = kl_config_parse("f.conf", text, out, err, sizeof err);

    if (st != KL_OK) {
        fail_msg("%s", err);
    }
    return out;
}

/* Every omitted key has its documented default. */
TEST(config, defaults)
{
    static struct kl_config storage;
    const struct kl_config *c = parse(WHOLE, &storage);

    CHECK_STR(c->cluster, "c");
    CHECK_STR(c->geography, "g");
    CHECK_STR(c->subscription, "0a000000-0000-4000-8000-000000000001"); /* lower-cased */
    CHECK_EQ(c->day_ms, 86400000);
    CHECK(!c->test_cluster);
    CHECK_EQ(c->election_timeout_ms, 800);
    CHECK_EQ(c->failback_after_ms, 30000);
    CHECK_EQ(c->shred_within_ms, 3600000);
    CHECK_EQ(c->verify_interval_ms, 86400000);
    CHECK_EQ(c->emergency_reads_ms, 0);
    CHECK_STR(c->listen_client, "127.0.0.1:1");
    CHECK_STR(c->listen_peer, "127.0.0.1:2");
    CHECK_STR(c->geography_key_file, "");
    CHECK_STR(c->audit_file, "/d/audit.log");
    CHECK_EQ(c->workers, 4);
    CHECK_EQ(c->cache_bytes, 32 << 20);
    CHECK_EQ(c->audit_file_bytes, 64 << 20);
    CHECK_EQ(c->audit_files, 8);
    CHECK_EQ(c->log_level, KL_LOG_INFO);
    CHECK_EQ(c->log_to, KL_LOG_TO_STDERR);
    CHECK_EQ(c->log_format, KL_LOG_TEXT);
    CHECK_EQ(c->slow_call_ms, 1000);
    CHECK_STR(c->listen_metrics, "");
    CHECK_EQ(c->nodes_n, 1);
    CHECK_EQ(c->principals_n, 1);
    CHECK(kl_config_self(c) == &c->nodes[0]);
    CHECK_STR(c->principals[0].name, "ops");
    CHECK_EQ(c->principals[0].token_sha256[31], 0xaa);
}

/* Every key is stored in the correct field. */
TEST(config, every_key)
{
    static struct kl_config storage;
    const struct kl_config *c = parse(
        "[cluster]\nname = prod\ngeography = europe\n"
        "subscription = 00000000-0000-4000-8000-000000000001\n"
        "test_cluster = yes\nday_ms = 2s\nelection_timeout_ms = 1500ms\n"
        "failback_after = 90s\nshred_within = 2 h\n"
        "[this]\nnode = n2\ndata_dir = /var/lib/kluis\nlisten_client = 0.0.0.0:7400\n"
        "listen_peer = [::]:7401\nca_file = /etc/ca.crt\ncert_file = /etc/n.crt\n"
        "key_file = /etc/n.key\nseal_file = /etc/seal\ngeography_key_file = /etc/geo\n"
        "backup_dir = /srv/b\nbackup_command = /usr/bin/b\n"
        "audit_file = off\nworkers = 64\ncache_bytes = 2 GiB\nlog_level = debug\n" NODE1
        "[node n2]\nid = 65535\nregion = east\nclient_address = n2.example.net:7400\n"
        "peer_address = [2001:db8::2]:7401\n" PRINCIPAL
        "[principal a.b_c@d-E]\ntoken_sha256 = " DIGEST_B "\nrights = secrets/get, secrets/purge\n",
        &storage);

    CHECK_STR(c->cluster, "prod");
    CHECK_STR(c->geography, "europe");
    CHECK(c->test_cluster);
    CHECK_EQ(c->day_ms, 2000);
    CHECK_EQ(c->election_timeout_ms, 1500);
    CHECK_EQ(c->failback_after_ms, 90000);
    CHECK_EQ(c->shred_within_ms, 7200000);
    CHECK_STR(c->self, "n2");
    CHECK_STR(c->data_dir, "/var/lib/kluis");
    CHECK_STR(c->listen_client, "0.0.0.0:7400");
    CHECK_STR(c->listen_peer, "[::]:7401");
    CHECK_STR(c->ca_file, "/etc/ca.crt");
    CHECK_STR(c->cert_file, "/etc/n.crt");
    CHECK_STR(c->key_file, "/etc/n.key");
    CHECK_STR(c->seal_file, "/etc/seal");
    CHECK_STR(c->geography_key_file, "/etc/geo");
    CHECK_STR(c->backup_dir, "/srv/b");
    CHECK_STR(c->backup_command, "/usr/bin/b");
    CHECK_STR(c->audit_file, "off");
    CHECK_EQ(c->workers, 64);
    CHECK_EQ(c->cache_bytes, 2ull << 30);
    CHECK_EQ(c->log_level, KL_LOG_DEBUG);
    CHECK_EQ(c->nodes[1].id, 65535);
    CHECK_STR(c->nodes[1].region, "east");
    CHECK_STR(c->nodes[1].client_address, "n2.example.net:7400");
    CHECK_STR(c->nodes[1].peer_address, "[2001:db8::2]:7401");
    CHECK(kl_config_self(c) == &c->nodes[1]);
    CHECK_STR(c->principals[1].name, "a.b_c@d-E");
    CHECK_EQ(c->principals[1].permission_mask,
             1ull << KL_PERMISSION_SECRET_GET | 1ull << KL_PERMISSION_SECRET_PURGE);
    CHECK_EQ(c->principals[1].token_sha256[31], 0xbb);
}

/* Comments, blank lines, blanks, carriage returns and a missing last newline do not matter. */
TEST(config, layout_is_free)
{
    static struct kl_config storage;
    const struct kl_config *c = parse(
        "# a comment\r\n; another\r\n\r\n  [ cluster ]\t# behind a head\r\n"
        "name=c\r\n"
        "\tgeography \t=\t g \t; behind a value\r\n"
        "subscription = 0A000000-0000-4000-8000-000000000001\n" THIS "audit_file = /var/log/a#b;c\n"
        "[node\t n1]\nid = 1\nregion = west\nclient_address = 127.0.0.1:1\n"
        "peer_address = 127.0.0.1:2\n"
        "[principal ops]\ntoken_sha256 = " DIGEST_A "\nrights = *",
        &storage);

    CHECK_STR(c->geography, "g");
    CHECK_STR(c->audit_file, "/var/log/a#b;c"); /* a comment starts only after a blank */
}

/* An invalid file and the start of its expected error message. */
struct bad {
    const char *text;
    const char *want; /* the text after "f.conf:" */
};

static const struct bad bad[] = {
    /* syntax */
    {"", "1: cluster: the section [cluster] is missing"},
    {"name = c\n", "1: name: this key appears before any section"},
    {"\n\nnonsense\n", "3: line: the line must be `key = value`"},
    {"= c\n", "1: line: the line must be `key = value`"},
    {"[cluster\n", "1: [cluster: a section header must have the form [NAME]"},
    {"[]\n", "1: section: unknown section: [cluster], [this], [region NAME], [node NAME] and "
             "[principal NAME]"},
    {"[clusters]\n", "1: clusters: unknown section"},
    {"[cluster x]\n", "1: cluster x: unknown section"},
    {"[cluster]\nname = \x01\n", "2: line: the line must be UTF-8 without control characters"},
    {"[cluster]\nname = \xff\n", "2: line: the line must be UTF-8"},
    {"[cluster]\nnane = c\n",
     "2: nane: unknown key in [cluster]; the allowed keys are name, geography, subscription, "
     "day_ms, test_cluster, "
     "election_timeout_ms, failback_after, shred_within, verify_interval, emergency_reads, "
     "read_leases, rsa1_5"},
    {CLUSTER "workers = 3\n", "5: workers: unknown key in [cluster]"},
    {CLUSTER "name = d\n", "5: name: this key appears twice in [cluster]"},
    {CLUSTER CLUSTER, "5: cluster: this section appears twice"},
    {WHOLE NODE1, "20: node n1: this section appears twice"},
    {WHOLE PRINCIPAL, "20: principal ops: this section appears twice"},
    /* missing sections, keys and values */
    {"[cluster]\nname = c\ngeography = g\n" THIS,
     "1: subscription: this required key is missing in [cluster]"},
    {CLUSTER NODE1 PRINCIPAL, "12: this: the section [this] is missing"},
    {CLUSTER THIS PRINCIPAL, "14: node: the section [node NAME] is missing"},
    {CLUSTER THIS NODE1, "16: principal: the section [principal NAME] is missing"},
    {CLUSTER "[this]\nnode = n1\n" NODE1, "5: data_dir: this required key is missing in [this]"},
    {CLUSTER THIS "[node n1]\nid = 1\n" PRINCIPAL,
     "12: region: this required key is missing in [node n1]"},
    {CLUSTER THIS NODE1 "[principal ops]\nrights = *\n",
     "17: token_sha256: this required key is missing in [principal ops]"},
    {"[cluster]\nname =\n", "2: name: this key has no value"},
    {"[cluster]\nname = # c\n", "2: name: this key has no value"},
    /* values */
    {"[cluster]\nname = Prod\n",
     "2: name: \"Prod\" is not allowed: the name must have 1 to 64 lower-case letters"},
    {"[cluster]\nsubscription = 1\n",
     "2: subscription: \"1\" is not allowed: the value must be a UUID"},
    {"[cluster]\ntest_cluster = true\n",
     "2: test_cluster: \"true\" is not allowed: the value must be yes or no"},
    {"[cluster]\nelection_timeout_ms = 199\n",
     "2: election_timeout_ms: \"199\" is not allowed: the value must be 200 to 60000 milliseconds, "
     "written like 800, 800ms, "
     "1s or 1h"},
    {"[cluster]\nelection_timeout_ms = 61s\n", "2: election_timeout_ms: \"61s\" is not allowed"},
    {"[cluster]\nelection_timeout_ms = 1m\n", "2: election_timeout_ms: \"1m\" is not allowed"},
    {"[cluster]\nelection_timeout_ms = -1\n", "2: election_timeout_ms: \"-1\" is not allowed"},
    {"[cluster]\nelection_timeout_ms = 18446744073709551615s\n",
     "2: election_timeout_ms: \"18446744073709551615s\" is not allowed"},
    {"[cluster]\nelection_timeout_ms = 99999999999999999999999999\n",
     "2: election_timeout_ms: \"99999999999999999999999999\" is not allowed"},
    {"[cluster]\nelection_timeout_ms = ms\n", "2: election_timeout_ms: \"ms\" is not allowed"},
    {"[cluster]\nday_ms = 0\n",
     "2: day_ms: \"0\" is not allowed: the value must be 1 to 86400000 milliseconds"},
    {"[cluster]\nday_ms = 86400001\n", "2: day_ms: \"86400001\" is not allowed"},
    {"[this]\nworkers = 0\n", "2: workers: \"0\" is not allowed: the value must be 1 to 64"},
    {"[this]\nworkers = 65\n", "2: workers: \"65\" is not allowed: the value must be 1 to 64"},
    {"[this]\nworkers = 4 threads\n",
     "2: workers: \"4 threads\" is not allowed: the value must be 1 to 64"},
    {"[this]\ncache_bytes = 1023KiB\n",
     "2: cache_bytes: \"1023KiB\" is not allowed: the value must be 1 MiB to 65536 MiB, written "
     "like 33554432, 32MiB or 1GiB"},
    {"[this]\ncache_bytes = 32MB\n", "2: cache_bytes: \"32MB\" is not allowed"},
    {"[this]\nlog_level = trace\n",
     "2: log_level: \"trace\" is not allowed: the value must be error, warn, info or debug"},
    {"[this]\nlog_to = syslog\n",
     "2: log_to: \"syslog\" is not allowed: the value must be stderr, file or journald"},
    {"[this]\nlog_format = xml\n",
     "2: log_format: \"xml\" is not allowed: the value must be text or json"},
    {CLUSTER THIS "log_to = file\n" NODE1 PRINCIPAL,
     "12: log_file: set both log_file and log_to = file"},
    {CLUSTER THIS "log_file = /l\n" NODE1 PRINCIPAL,
     "12: log_file: set both log_file and log_to = file"},
    {CLUSTER THIS "log_file = /l\nlog_to = file\naudit_file = /l\n" NODE1 PRINCIPAL,
     "12: log_file: the path is the same as audit_file"},
    {"[cluster]\nemergency_reads = 30d\n",
     "2: emergency_reads: \"30d\" is not allowed: the value must be 0 to 2592000000 milliseconds, "
     "written like 800, 800ms, 1s or 1h; the longest is 720h"},
    {"[cluster]\nemergency_reads = 721h\n", "2: emergency_reads: \"721h\" is not allowed"},
    {CLUSTER "emergency_reads = 60\n" THIS NODE1 PRINCIPAL,
     "5: emergency_reads: the duration must exceed the 10000 ms after which"},
    {"[cluster]\nshred_within = off\n", "2: shred_within: \"off\" is not allowed"},
    {"[this]\nslow_call = 1h\n",
     "2: slow_call: \"1h\" is not allowed: the value must be 0 to 60000 milliseconds"},
    {"[this]\ntrusted_proxies = ::1 proxy-protocol, 10.0.0.0/33\n",
     "2: trusted_proxies: \"10.0.0.0/33\" is not allowed: an entry must be an IP address"},
    {"[this]\nwebhook_destinations = https://a.example/, https://b.example/in\n",
     "2: webhook_destinations: \"https://b.example/in\" is not allowed: an entry must be https://"},
    {"[this]\nwebhook_destinations = https://*.example\n",
     "2: webhook_destinations: \"https://*.example\" is not allowed"},
    {"[this]\nwebhook_destinations = a.example:443\n",
     "2: webhook_destinations: \"a.example:443\" is not allowed"},
    {"[this]\ncrl_url = crl.example.org\n",
     "2: crl_url: \"crl.example.org\" is not allowed: the value must be a URL such as "
     "http://crl.example.org:7402"},
    {"[this]\ncrl_url = http://a,URI:b\n",
     "2: crl_url: \"http://a,URI:b\" is not allowed: the value must be a URL such as "
     "http://crl.example.org:7402"},
    {"[this]\nlisten_metrics = 7402\n",
     "2: listen_metrics: \"7402\" is not allowed: the value must be HOST:PORT"},
    {"[this]\nlisten_client = 7400\n",
     "2: listen_client: \"7400\" is not allowed: the value must be HOST:PORT"},
    {"[this]\nlisten_client = :7400\n", "2: listen_client: \":7400\" is not allowed"},
    {"[this]\nlisten_client = host:\n", "2: listen_client: \"host:\" is not allowed"},
    {"[this]\nlisten_client = host:65536\n", "2: listen_client: \"host:65536\" is not allowed"},
    {"[this]\nlisten_client = 2001:db8::1:7400\n", "2: listen_client: \"2001:db8::1:7400\" is not"},
    {"[this]\nlisten_client = a b:1\n", "2: listen_client: \"a b:1\" is not allowed"},
    {"[this]\nlisten_client = [x]:1\n", "2: listen_client: \"[x]:1\" is not allowed"},
    {"[this]\nnode = N1\n", "2: node: \"N1\" is not allowed"},
    {"[node N1]\n", "1: node N1: invalid node name: the name must have 1 to 64 lower-case"},
    {"[node]\n", "1: node: invalid node name: "},
    {"[node n1]\nid = 0\n", "2: id: \"0\" is not allowed: the value must be 1 to 65535"},
    {"[node n1]\nid = 65536\n", "2: id: \"65536\" is not allowed: the value must be 1 to 65535"},
    {"[principal a b]\n", "1: principal a b: the name of a principal must have 1 to 63 letters"},
    {"[principal]\n", "1: principal: the name of a principal must have"},
    {"[principal ops]\ntoken_sha256 = 12\n",
     "2: token_sha256: the value must be the SHA-256 of a bearer token, as 64 hex digits"},
    {"[principal ops]\ntoken_sha256 = "
     "0000000000000000000000000000000000000000000000000000000000000000\n",
     "2: token_sha256: the value must be the SHA-256 of a bearer token"},
    {"[principal ops]\nrights = everything\n",
     "2: rights: \"everything\" is not allowed: the value must be permissions separated by commas"},
    {"[principal ops]\nrights = *, node\n", "2: rights: \"*, node\" is not allowed"},
    /* across sections */
    {CLUSTER "[this]\nnode = n9\ndata_dir = /d\nca_file = /ca\ncert_file = /crt\nkey_file = /k\n"
             "seal_file = /seal\n" NODE1 PRINCIPAL,
     "6: node: there is no [node NAME] section for node n9"},
    {CLUSTER "day_ms = 1s\n" THIS NODE1 PRINCIPAL, "5: day_ms: only test clusters may shorten"},
    {CLUSTER "day_ms = 1s\ntest_cluster = no\n" THIS NODE1 PRINCIPAL, "5: day_ms: only test"},
    {WHOLE "[node n2]\nid = 1\nregion = west\nclient_address = h:1\npeer_address = h:2\n",
     "20: id: 1 is also the id of node n1"},
    {WHOLE "[node n2]\nid = 2\nregion = west\nclient_address = 127.0.0.1:1\npeer_address = h:2\n",
     "20: client_address: 127.0.0.1:1 is also the client_address of node n1"},
    {WHOLE "[node n2]\nid = 2\nregion = west\nclient_address = h:1\npeer_address = 127.0.0.1:2\n",
     "20: peer_address: 127.0.0.1:2 is also the peer_address of node n1"},
    {WHOLE "[node n2]\nid = 2\nregion = west\nclient_address = 127.0.0.1:2\npeer_address = h:2\n",
     "20: client_address: 127.0.0.1:2 is also the peer_address of node n1"},
    {WHOLE "[node n2]\nid = 2\nregion = west\nclient_address = h:1\npeer_address = 127.0.0.1:1\n",
     "20: peer_address: 127.0.0.1:1 is also the client_address of node n1"},
    {WHOLE "[node n2]\nid = 2\nregion = west\nclient_address = h:0\npeer_address = h:2\n",
     "24: n2: port 0 is allowed only in a single-node cluster"},
    {WHOLE "[principal eve]\ntoken_sha256 = " DIGEST_A "\nrights = *\n",
     "20: token_sha256: principal ops has the same digest"},
};

/* Every error names the file, line, key and allowed values, and leaves the output unchanged. */
TEST(config, bad_files)
{
    static struct kl_config out;

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        char err[1024] = "";
        char want[1024];

        (void)snprintf(want, sizeof want, "f.conf:%s", bad[i].want);
        out.workers = 12345;
        CHECK_STATUS(kl_config_parse("f.conf", bad[i].text, &out, err, sizeof err),
                     KL_INVALID_ARGUMENT);
        CHECK_EQ(out.workers, 12345);
        if (strncmp(err, want, strlen(want)) != 0) {
            fail_msg("row %zu: \"%s\" should begin with \"%s\"", i, err, want);
        }
    }
}

/* Only the first error in a file is reported. */
TEST(config, first_error_wins)
{
    static struct kl_config out;
    char err[1024] = "";

    CHECK_STATUS(
        kl_config_parse("f.conf", "[cluster]\nname = X\nbad\n[nope]\n", &out, err, sizeof err),
        KL_INVALID_ARGUMENT);
    CHECK(strncmp(err, "f.conf:2: name:", 15) == 0);
}

/* An error message shortens a long invalid value and never quotes a token_sha256 value. */
TEST(config, errors_are_short)
{
    static struct kl_config out;
    char text[1200] = "[cluster]\nname = ";
    char err[1024] = "";
    size_t n = strlen(text);

    for (size_t i = 0; i < 1000; i++) {
        text[n + i] = 'A';
    }
    CHECK_STATUS(kl_config_parse("f.conf", text, &out, err, sizeof err), KL_INVALID_ARGUMENT);
    CHECK(strlen(err) < 250);
    CHECK_STATUS(kl_config_parse("f.conf", "[principal x]\ntoken_sha256 = my-token\n", &out, err,
                                 sizeof err),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "my-token") == NULL);
    CHECK_STATUS(kl_config_parse("f.conf", "[oops]", &out, err, 10), KL_INVALID_ARGUMENT);
    CHECK_EQ(strlen(err), 9); /* cut, never overrun */
}

/* The maximum numbers of nodes and principals are accepted, and one more is refused. */
TEST(config, limits)
{
    static struct kl_config out;
    struct kl_buf text = KL_BUF(1 << 20);
    char err[1024] = "";

    CHECK_OK(kl_buf_printf(&text, "%s", CLUSTER THIS));
    for (unsigned i = 1; i <= KL_NODES_MAX; i++) {
        CHECK_OK(kl_buf_printf(&text,
                               "[node n%u]\nid = %u\nregion = r\nclient_address = h:%u\n"
                               "peer_address = p:%u\n",
                               i, i, i, i));
    }
    for (unsigned i = 1; i <= KL_PRINCIPALS_MAX; i++) {
        CHECK_OK(kl_buf_printf(&text, "[principal p%u]\ntoken_sha256 = %064x\nrights = *\n", i, i));
    }
    CHECK_OK(kl_buf_put_u8(&text, 0));
    (void)parse((const char *)text.ptr, &out);
    CHECK_EQ(out.nodes_n, KL_NODES_MAX);
    CHECK_EQ(out.principals_n, KL_PRINCIPALS_MAX);
    text.len--;
    CHECK_OK(kl_buf_printf(&text, "[principal p0]\ntoken_sha256 = %064x\nrights = *\n%c", 999, 0));
    CHECK_STATUS(kl_config_parse("f.conf", (const char *)text.ptr, &out, err, sizeof err),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "principal p0: at most 256 principals are allowed") != NULL);
    kl_buf_clear(&text);
    for (unsigned i = 1; i <= KL_NODES_MAX + 1; i++) {
        CHECK_OK(kl_buf_printf(&text,
                               "[node n%u]\nid = %u\nregion = r\nclient_address = h:%u\n"
                               "peer_address = p:%u\n",
                               i, i, i, i));
    }
    CHECK_OK(kl_buf_put_u8(&text, 0));
    CHECK_STATUS(kl_config_parse("f.conf", (const char *)text.ptr, &out, err, sizeof err),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "f.conf:161: node n33: at most 32 nodes are allowed") == err);
    kl_buf_wipe(&text);
}

/* A line as long as allowed is read, one byte more is not. */
TEST(config, line_length)
{
    static struct kl_config out;
    char text[KL_CONFIG_LINE_MAX + 32];
    char err[1024] = "";

    for (size_t extra = 0; extra < 2; extra++) {
        for (size_t i = 0; i < KL_CONFIG_LINE_MAX + extra; i++) {
            text[i] = '#';
        }
        (void)snprintf(text + KL_CONFIG_LINE_MAX + extra, 32 - extra, "\n[x]\n");
        CHECK_STATUS(kl_config_parse("f.conf", text, &out, err, sizeof err), KL_INVALID_ARGUMENT);
        CHECK(strstr(err, extra == 0
                              ? "f.conf:2: x: unknown section"
                              : "f.conf:1: line: the line is longer than 8192 bytes") == err);
    }
}

/* The path length limit also applies to the default audit log path, derived from data_dir. */
TEST(config, path_length)
{
    static struct kl_config out;
    char text[4096];
    char path[KL_PATH_MAX + 2];
    char err[1024] = "";

    for (size_t len = KL_PATH_MAX - 12; len <= KL_PATH_MAX; len++) {
        for (size_t i = 0; i < len; i++) {
            path[i] = '/';
        }
        path[len] = '\0';
        (void)snprintf(text, sizeof text,
                       CLUSTER
                       "[this]\nnode = n1\nca_file = /ca\ncert_file = /crt\n"
                       "key_file = /key\nseal_file = /seal\ndata_dir = %s\n" NODE1 PRINCIPAL,
                       path);
        CHECK_STATUS(kl_config_parse("f.conf", text, &out, err, sizeof err),
                     len + strlen("/audit.log") < KL_PATH_MAX ? KL_OK : KL_INVALID_ARGUMENT);
    }
    CHECK(strstr(err, "data_dir: the value is longer than 1023 bytes") != NULL);
}

static void write_file(const char *path, const char *text, size_t n)
{
    FILE *f = fopen(path, "w");

    CHECK(f != NULL);
    CHECK_EQ(fwrite(text, 1, n, f), n);
    CHECK_EQ(fclose(f), 0);
}

/* Loads a configuration with these extra lines in [this]. It must fail with `why`, or load if that
 * is NULL. */
static void check_files(const char *lines, const char *why)
{
    static struct kl_config out;
    char text[2000];
    char err[1024] = "";
    enum kl_status st;

    (void)snprintf(text, sizeof text,
                   CLUSTER NODE1 PRINCIPAL
                   "[this]\nnode = n1\ndata_dir = data\nca_file = ca.crt\n"
                   "cert_file = n1.crt\nkey_file = n1.key\nseal_file = seal\n%s\n",
                   lines);
    write_file("kluisd.conf", text, strlen(text));
    st = kl_config_load("kluisd.conf", &out, err, sizeof err);
    if (why == NULL ? st != KL_OK : st != KL_INVALID_ARGUMENT || strstr(err, why) == NULL) {
        fail_msg("%s: \"%s\"", lines, err);
    }
}

/* A log path may not refer to another file of the node under any name, even one not yet created. */
TEST(config, logs_are_no_other_file)
{
#define LOG "log_to = file\nlog_file = "
    char before[PATH_MAX];

    CHECK(getcwd(before, sizeof before) != NULL);
    CHECK_EQ(chdir(test_dir()), 0);
    check_files(LOG "seal", "kluisd.conf: log_file: the node would write to seal_file");
    check_files("audit_file = data/../n1.key", "audit_file: the node would write to key_file");
    check_files(LOG "data/identity", "log_file: the node would write to a file of data_dir");
    check_files(LOG "./data//audit.log", "log_file: the node would write to the audit log");
    write_file("seal", "x", 1);
    CHECK_EQ(mkdir("data", 0700), 0);
    CHECK_EQ(symlink("seal", "soft"), 0);
    CHECK_EQ(link("seal", "hard"), 0);
    CHECK_EQ(symlink("data", "other"), 0);
    check_files("audit_file = soft", "audit_file: the node would write to seal_file");
    check_files(LOG "hard", "log_file: the node would write to seal_file");
    check_files(LOG "kluisd.conf", "log_file: the node would write to this configuration file");
    check_files("audit_file = other/g1/state/CURRENT",
                "audit_file: the node would write to a file of data_dir");
    check_files("audit_file = other/lives", "a file of data_dir");
    check_files("audit_file = geo\ngeography_key_file = geo.1",
                "would write to geography_key_file");
    check_files("audit_file = run\nbackup_command = run", "would write to backup_command");
    check_files(LOG "data/audit.log.2", "the audit log");
    check_files(LOG "data/audit.log.key", "the audit log");
    check_files(LOG "data/audit.log.chain", "the audit log");

    check_files(LOG "data/kluisd.log", NULL);
    check_files(LOG "data/g1.log\naudit_file = data/lock.log", NULL);
    check_files(LOG "data2/lock\naudit_file = seal.log", NULL);
    check_files(LOG "data/audit.log.txt", NULL);
    check_files(LOG "./off\naudit_file = off", NULL);
    check_files(LOG "/dev/null\nbackup_command = /dev/null", NULL);
    CHECK_EQ(chdir(before), 0);
#undef LOG
}

/* Loading reports a file that is missing, empty, too large, not text, or a directory. */
TEST(config, load)
{
    static struct kl_config out;
    static char big[KL_CONFIG_FILE_MAX + 1];
    char path[300];
    char err[1024] = "";

    (void)snprintf(path, sizeof path, "%s/kluisd.conf", test_dir());
    CHECK_STATUS(kl_config_load(path, &out, err, sizeof err), KL_IO);
    CHECK(strstr(err, "No such file") != NULL);
    write_file(path, WHOLE, strlen(WHOLE));
    CHECK_OK(kl_config_load(path, &out, err, sizeof err));
    CHECK_STR(out.cluster, "c");
    write_file(path, WHOLE "\0", strlen(WHOLE) + 1);
    CHECK_STATUS(kl_config_load(path, &out, err, sizeof err), KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "NUL byte") != NULL);
    write_file(path, "", 0);
    CHECK_STATUS(kl_config_load(path, &out, err, sizeof err), KL_INVALID_ARGUMENT);
    memcpy(big, WHOLE, strlen(WHOLE));
    for (size_t i = strlen(WHOLE); i < sizeof big; i++) {
        big[i] = '\n';
    }
    write_file(path, big, sizeof big - 1);
    CHECK_OK(kl_config_load(path, &out, err, sizeof err));
    write_file(path, big, sizeof big);
    CHECK_STATUS(kl_config_load(path, &out, err, sizeof err), KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "is larger than 1048576 bytes") != NULL);
    CHECK_STATUS(kl_config_load(test_dir(), &out, err, sizeof err), KL_IO);
}

/* A single node may use port 0, and two nodes with real ports are accepted. */
TEST(config, one_node_may_draw_its_ports)
{
    static struct kl_config out;

    (void)parse(CLUSTER THIS "[node n1]\nid = 1\nregion = west\nclient_address = 127.0.0.1:0\n"
                             "peer_address = 127.0.0.1:0\n" PRINCIPAL,
                &out);
    CHECK_STR(out.listen_peer, "127.0.0.1:0");
    (void)parse(WHOLE NODE2, &out);
    CHECK_EQ(out.nodes_n, 2);
}

/* With any single allocation failing there is no configuration and no leak. */
TEST(config, allocation_torture)
{
    static struct kl_config out;
    char path[300];
    bool struck = true;

    (void)snprintf(path, sizeof path, "%s/kluisd.conf", test_dir());
    write_file(path, WHOLE, strlen(WHOLE));
    for (unsigned long n = 1; struck; n++) {
        char err[1024] = "";
        enum kl_status st;

        kl_alloc_fail_at(n);
        st = kl_config_load(path, &out, err, sizeof err);
        struck = kl_alloc_failed() != 0;
        kl_alloc_fail_at(0);
        CHECK_STATUS(st, struck ? KL_NO_MEMORY : KL_OK);
        CHECK_EQ(strstr(err, "no memory") != NULL, struck);
    }
}

/* A secret or a command line in place of a path is refused, and is not quoted. */
TEST(config, secrets_are_no_paths)
{
    static const char *const wrong[][2] = {
        {"geography_key_file = 0x314159265358979323846264338327950288", "looks like a key"},
        {"https_key_file = -----BEGIN PRIVATE KEY----- a/314159", "looks like a key"},
        {"backup_command = /bin/true --password 314159", "cannot have arguments"},
    };
    static struct kl_config storage;
    char path[512], err[512];

    (void)snprintf(path, sizeof path, "%s/pasted.conf", test_dir());
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        FILE *f = fopen(path, "we");

        CHECK(f != NULL && fprintf(f, CLUSTER THIS "%s\n" NODE1 PRINCIPAL, wrong[i][0]) > 0);
        CHECK_EQ(fclose(f), 0);
        CHECK_STATUS(kl_config_load(path, &storage, err, sizeof err), KL_INVALID_ARGUMENT);
        if (strstr(err, wrong[i][1]) == NULL || strstr(err + strlen(path), "314159") != NULL) {
            fail_msg("%s: %s", wrong[i][0], err);
        }
    }
}

/* A value that would silently mean something else is refused, with the way to say it. */
TEST(config, words_are_no_names)
{
    static const char *const wrong[][2] = {
        {"[this]\naudit_file = none",
         "f:2: audit_file: \"none\" is not allowed: it would be used as "
         "a name; to turn this setting off, write off"},
        {"[this]\naudit_file = OFF", "write off"},
        {"[this]\nseal_file = no", "write off"},
        {"[this]\npkcs11_wrap_key = false", "write off"},
        {"[this]\npkcs11_seal_key = off", "remove this line"},
        {"[this]\nbackup_dir = off", "remove this line"},
        {"[cluster]\ndomain = none", "remove this line"},
        {"[this]\ndata_dir = none", "cannot be turned off"},
        {"[this]\naudit_file = stdout", "set audit_to"},
        {"[this]\nlog_file = -", "set log_to"},
        {"[this]\nbackup_command = true", "write a path"},
        {"[this]\naudit_file = \"\"", "must not be in quotes"},
        {"[this]\nbackup_dir = ~/backups", "not expanded"},
        {"[this]\nlog_file = $LOG", "not expanded"},
        {"[this]\naudit_file = /log/audit-${HOSTNAME}.log", "not expanded"},
        {"[this]\nbackup_dir = s3://bucket/kluis", "not a URL"},
        {"[this]\naudit_file = audit.log, syslog", "set audit_to"},
        {CLUSTER THIS "audit_file = /a\naudit_to = syslog\n" NODE1 PRINCIPAL,
         "audit_to lacks file"},
    };
    static struct kl_config storage;
    char err[512];

    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        CHECK_STATUS(kl_config_parse("f", wrong[i][0], &storage, err, sizeof err),
                     KL_INVALID_ARGUMENT);
        if (strstr(err, wrong[i][1]) == NULL) {
            fail_msg("%s: %s", wrong[i][0], err);
        }
    }
    CHECK_STR(parse(CLUSTER THIS "audit_file = ./none\n" NODE1 PRINCIPAL, &storage)->audit_file,
              "./none");
    CHECK_STR(parse(CLUSTER THIS "audit_file = off\naudit_to = syslog\n" NODE1 PRINCIPAL, &storage)
                  ->audit_file,
              "off");
    CHECK_STR(
        parse(CLUSTER THIS
              "pkcs11_module = /m\npkcs11_token = default\npkcs11_pin_file = /p\n" NODE1 PRINCIPAL,
              &storage)
            ->pkcs11_token,
        "default");
}

/* The audit format, destination and loss policy accept only fixed keywords, which errors list. */
TEST(config, audit_words)
{
    static const char *const wrong[][2] = {
        {"audit_format = json\n",
         "audit_format: \"json\" is not allowed: the value must be kluis or azure"},
        {"audit_to = file, journal\n", "file, syslog or stdout"},
        {"audit_to = file,\n", "file, syslog or stdout"},
        {"audit_on_loss = count, refuse\n", "count or refuse"},
        {"throttle = off\n", "generous or azure"},
    };
    static struct kl_config storage;
    const struct kl_config *c = parse(WHOLE, &storage);
    char text[2000];
    char err[512];

    CHECK_EQ(c->audit_format, KL_CONFIG_AUDIT_KLUIS);
    CHECK_EQ(c->audit_to, KL_CONFIG_AUDIT_FILE);
    CHECK_EQ(c->audit_on_loss, KL_CONFIG_AUDIT_WITHHOLD);
    c = parse(
        CLUSTER THIS
        "audit_format = azure\naudit_to = stdout , file\naudit_on_loss = refuse\n" NODE1 PRINCIPAL,
        &storage);
    CHECK_EQ(c->audit_format, KL_CONFIG_AUDIT_AZURE);
    CHECK_EQ(c->audit_to, KL_CONFIG_AUDIT_FILE | KL_CONFIG_AUDIT_STDOUT);
    CHECK_EQ(c->audit_on_loss, KL_CONFIG_AUDIT_REFUSE);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        (void)snprintf(text, sizeof text, "%s%s%s%s%s", CLUSTER, THIS, wrong[i][0], NODE1,
                       PRINCIPAL);
        CHECK_STATUS(kl_config_parse("f", text, &storage, err, sizeof err), KL_INVALID_ARGUMENT);
        if (strstr(err, wrong[i][1]) == NULL) {
            fail_msg("no \"%s\" in: %s", wrong[i][1], err);
        }
    }
}

/* The audit log's retention settings have limits, which the error messages state. */
TEST(config, audit_retention)
{
    static struct kl_config storage;
    const struct kl_config *c =
        parse(CLUSTER THIS "audit_file_bytes = 2GiB\naudit_files = 0\n" NODE1 PRINCIPAL, &storage);
    char err[512] = "";

    CHECK_EQ(c->audit_file_bytes, 2ull << 30);
    CHECK_EQ(c->audit_files, 0);
    CHECK_STATUS(kl_config_parse("f", CLUSTER THIS "audit_file_bytes = 1000\n" NODE1 PRINCIPAL,
                                 &storage, err, sizeof err),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "audit_file_bytes") != NULL && strstr(err, "1 MiB to 65536 MiB") != NULL);
    CHECK_STATUS(kl_config_parse("f", CLUSTER THIS "audit_files = 101\n" NODE1 PRINCIPAL, &storage,
                                 err, sizeof err),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "0 to 100") != NULL);
}

/* A UTF-8 byte order mark is ignored, and a UTF-16 file is refused with a message that says so. */
TEST(config, as_people_save_it)
{
    static const char marked[] = "\xef\xbb\xbf" CLUSTER THIS NODE1 PRINCIPAL;
    static struct kl_config storage;
    static struct kl_config plain;
    char path[256];
    char err[512] = "";
    FILE *f;

    (void)parse(WHOLE, &plain);
    CHECK_MEM(parse(marked, &storage), &plain, sizeof plain);
    (void)snprintf(path, sizeof path, "%s/utf16.conf", test_dir());
    f = fopen(path, "w");
    CHECK(f != NULL && fwrite("\xff\xfe[\0c\0", 1, 6, f) == 6 && fclose(f) == 0);
    CHECK_STATUS(kl_config_load(path, &storage, err, sizeof err), KL_INVALID_ARGUMENT);
    CHECK(strstr(err, "UTF-16") != NULL);
    CHECK_STATUS(
        kl_config_parse("f", "# c\r[this]\r\ndata_dir = \"/d\"\r", &storage, err, sizeof err),
        KL_INVALID_ARGUMENT);
    CHECK_STR(err, "f:3: data_dir: the path must not be in quotes; remove them");
}

static void collect(void *arg, const char *what, bool live)
{
    char *text = arg;
    size_t n = strlen(text);

    (void)snprintf(text + n, 1024 - n, "%s%s\n", what, live ? "" : " (restart)");
}

/* The PKCS#11 settings are accepted only if they are complete and consistent. */
TEST(config, token)
{
#define MODULE "pkcs11_module = /m.so\npkcs11_pin_file = /pin\n"
    static const char *const wrong[][2] = {
        {"pkcs11_slot = 0\n", "pkcs11_slot: this key needs pkcs11_module"},
        {MODULE, "either pkcs11_token or pkcs11_slot"},
        {MODULE "pkcs11_slot = 0\npkcs11_token = t\n", "either pkcs11_token or pkcs11_slot"},
        {"pkcs11_module = /m.so\npkcs11_slot = 0\n", "needs pkcs11_pin_file"},
        {"pkcs11_module = m.so\n", "path of a library"},
        {MODULE "pkcs11_token = 123456789012345678901234567890123\n", "32"},
        {MODULE "pkcs11_slot = 1\npkcs11_wrap_key = kluis-seal\n", "must differ from the label"},
        {"pkcs11_token_iv = yes\n", "pkcs11_token_iv: this key needs pkcs11_module"},
        {MODULE "pkcs11_slot = 1\npkcs11_wrap_mechanism = 8559\n", "hexadecimal"},
        {MODULE "pkcs11_slot = 1\npkcs11_wrap_mechanism = 0x0\n", "hexadecimal"},
        {MODULE "pkcs11_slot = 1\npkcs11_wrap_mechanism = 0x180000171\n", "hexadecimal"},
    };
    static struct kl_config c;
    char text[1024];
    char err[1024];

    (void)parse(CLUSTER THIS MODULE "pkcs11_slot = 0\n" NODE1 PRINCIPAL, &c);
    CHECK_STR(c.pkcs11_seal_key, "kluis-seal");
    CHECK_STR(c.pkcs11_wrap_key, "kluis-wrap");
    (void)parse(CLUSTER THIS MODULE "pkcs11_token = My token\n" NODE1 PRINCIPAL, &c);
    CHECK_STR(c.pkcs11_token, "My token");
    (void)parse(CLUSTER THIS MODULE
                "pkcs11_slot = 0\npkcs11_wrap_key = off\npkcs11_token_iv = yes\n"
                "pkcs11_wrap_mechanism = 0x8000216F\n" NODE1 PRINCIPAL,
                &c);
    CHECK_STR(c.pkcs11_wrap_key, "");
    CHECK_EQ(c.pkcs11_wrap_number, 0x8000216f);
    CHECK(c.pkcs11_token_iv);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        (void)snprintf(text, sizeof text, CLUSTER THIS "%s" NODE1 PRINCIPAL, wrong[i][0]);
        CHECK_STATUS(kl_config_parse("f.conf", text, &c, err, sizeof err), KL_INVALID_ARGUMENT);
        CHECK(strstr(err, wrong[i][1]) != NULL);
    }
}

/* An operator can change emergency_reads during an outage, when a restart would end them. */
TEST(config, emergency_reads_are_reloaded)
{
    static struct kl_config old;
    static struct kl_config now;
    char text[1024] = "";

    (void)parse(CLUSTER "emergency_reads = off\n" THIS NODE1 PRINCIPAL, &old);
    (void)parse(CLUSTER "emergency_reads = 720h\n" THIS NODE1 PRINCIPAL, &now);
    CHECK_EQ(old.emergency_reads_ms, 0);
    kl_config_changes(&old, &now, collect, text);
    CHECK_STR(text, "emergency_reads\n");
    kl_config_take_live(&old, &now);
    CHECK_EQ(old.emergency_reads_ms, 30 * KL_DAY_MS);
}

/* A reload reports which settings changed and which of them need a restart. */
TEST(config, changes)
{
    static struct kl_config old;
    static struct kl_config now;
    char text[1024] = "";

    (void)parse(WHOLE, &old);
    (void)parse("# a comment moves every line\n" WHOLE, &now);
    kl_config_changes(&old, &now, collect, text);
    CHECK_STR(text, "");
    (void)parse(CLUSTER THIS "log_level = debug\nworkers = 9\n" NODE1 NODE2
                             "[principal ops]\ntoken_sha256 = " DIGEST_A
                             "\nrights = secrets/get\n[principal new]\ntoken_sha256 = " DIGEST_B
                             "\nrights = *\n",
                &now);
    kl_config_changes(&old, &now, collect, text);
    CHECK_STR(text, "workers (restart)\nlog_level\nnode n2 added (restart)\nprincipal ops changed\n"
                    "principal new added\n");
    text[0] = '\0';
    kl_config_take_live(&old, &now); /* changes that need a restart are reported again */
    kl_config_changes(&old, &now, collect, text);
    CHECK_STR(text, "workers (restart)\nnode n2 added (restart)\n");
    (void)parse(WHOLE, &old);
    text[0] = '\0';
    kl_config_changes(&now, &old, collect, text);
    CHECK(strstr(text, "principal new removed\n") != NULL);
}
