/* Starts the clients of a drill, and follows their histories while the drill runs. */
#include "common/names.h"
#include "tests/drills/drill.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define ROLE  "Key Vault Secrets Officer"
#define SCOPE "/subscriptions/00000000-0000-0000-0000-000000000001"

enum {
    BOTH = (1u << SITE_CLIENTS) - 1,
    WAIT_MS = 30000,
    CLIENT_TIMEOUT_MS = 10000,
    POLL_MS = 20,
    CALLS = 3, /* The number of answered calls that show that a stream works. */
    LINE_LEN = 512,
    PATH_LEN = 512
};

/* ---- principals ---- */

static void login_path(const struct drill *d, unsigned site, char path[PATH_LEN])
{
    (void)snprintf(path, PATH_LEN, "%s/%s.login", cluster_dir(d->cluster), site_name(site));
}

static void make_principal(struct drill *d, unsigned site)
{
    char name[32];
    char login[LINE_LEN];
    char path[PATH_LEN];
    FILE *f;

    (void)snprintf(name, sizeof name, "service-%s", site_name(site));
    if (cluster_cli(d->cluster,
                    (const char *[]){"principal", "create", "--name", name, "--query",
                                     "[appId, password]", "-o", "tsv", "--only-show-errors", NULL},
                    login, sizeof login) != 0) {
        (void)fprintf(stderr, "drill: cannot create the principal %s: %s\n", name, login);
        exit(1);
    }
    login_path(d, site, path);
    f = fopen(path, "w");
    /* The clients in containers run as another user. The cluster's directory is private. */
    if (f == NULL || fputs(login, f) < 0 || fclose(f) != 0 || chmod(path, 0644) != 0) {
        perror(path);
        exit(1);
    }
    login[strcspn(login, "\n")] = 0;
    if (kluis_role_assign(d->client, login, ROLE, SCOPE, WAIT_MS, NULL) != KLUIS_OK) {
        (void)fprintf(stderr, "drill: cannot give %s its role: %s\n", name, kluis_last_error());
        exit(1);
    }
}

void drill_make_principals(struct drill *d)
{
    for (unsigned site = 0; site < SITE_CLIENTS; site++) {
        make_principal(d, site);
    }
}

/* ---- starting ---- */

static void start_client(struct drill *d, unsigned site)
{
    char endpoints[PATH_LEN];
    char login[PATH_LEN];
    char first[32];
    char timeout[32];
    char retention[32];

    if (d->site->balancers != NULL) {
        (void)snprintf(endpoints, sizeof endpoints, "%s", d->site->balancers[site]);
    } else {
        site_endpoints(d->site, site, endpoints, sizeof endpoints);
    }
    login_path(d, site, login);
    (void)snprintf(first, sizeof first, "%u", site * DRILL_CLIENT_NUMBERS);
    (void)snprintf(timeout, sizeof timeout, "%u",
                   d->kind->call_ms != 0 ? d->kind->call_ms : (unsigned)CLIENT_TIMEOUT_MS);
    (void)snprintf(retention, sizeof retention, "%u", DRILL_GARDEN_DAYS * drill_day_ms(d));
    (void)snprintf(d->out[site], sizeof d->out[site], "%s/clients/%s%.0u.history",
                   cluster_dir(d->cluster), site_name(site), d->round);
    d->clients[site] = d->site->client(site, "kluis-drill-client",
                                       (const char *[]){"--endpoints",
                                                        endpoints,
                                                        "--ca",
                                                        cluster_ca(d->cluster),
                                                        "--login",
                                                        login,
                                                        "--out",
                                                        d->out[site],
                                                        "--first",
                                                        first,
                                                        "--timeout-ms",
                                                        timeout,
                                                        "--retention-ms",
                                                        retention,
                                                        "--west",
                                                        d->vaults[SITE_WEST],
                                                        "--east",
                                                        d->vaults[SITE_EAST],
                                                        "--garden",
                                                        d->garden,
                                                        "--pairs",
                                                        d->pairs ? "1" : "0",
                                                        NULL});
}

void drill_start_clients(struct drill *d)
{
    const char *dir = cluster_dir(d->cluster);
    char path[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/clients", dir);
    (void)mkdir(path, 0777);
    (void)chmod(path, 0777); /* The clients in containers run as another user. */
    (void)snprintf(d->all, sizeof d->all, "%s/all%.0u.history", dir, d->round);
    (void)snprintf(d->probes, sizeof d->probes, "%s/probes%.0u.log", dir, d->round);
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        start_client(d, s);
    }
    if (!drill_writes(d, BOTH, d->pairs ? DRILL_RECOVERY_MS : WAIT_MS)) {
        drill_broken(d, "the clients do not get to work");
    }
}

/* ---- following the histories ---- */

/* What a site's clients have completed, of the calls that began at since_us or later. */
struct progress {
    uint64_t since_us;
    long offset; /* The start of the first line that has not been read. */
    unsigned sets[DRILL_STREAMS], emergency_reads[DRILL_STREAMS], starts[DRILL_PROTOCOLS];
};

/* Counts "CLIENT set NAME BEGUN ENDED ok ..." and "# TYPE CLIENT WHAT BEGUN ENDED STATUS". */
static void count_line(struct progress *p, char *line)
{
    const bool comment = line[0] == '#';
    char *words[6] = {NULL};
    char *save = NULL;
    uint64_t client = 0;
    uint64_t begun_us = 0;
    unsigned stream;

    for (size_t i = 0; i < 6; i++) {
        words[i] = strtok_r(i == 0 ? line + comment : NULL, " \n", &save);
        if (words[i] == NULL) {
            return;
        }
    }
    if (kl_number_parse(words[comment], 0, UINT32_MAX, &client) != KL_OK ||
        kl_number_parse(words[3], p->since_us, UINT64_MAX, &begun_us) != KL_OK) {
        return;
    }
    stream = drill_client_stream(client);
    if (!comment) {
        p->sets[stream] += strcmp(words[1], "set") == 0 && strcmp(words[5], "ok") == 0;
    } else if (strcmp(words[0], "emergency") == 0) {
        p->emergency_reads[stream]++;
    } else if (strcmp(words[0], "start") == 0) {
        p->starts[drill_stream_protocol(stream)] += strcmp(words[5], "OK") == 0;
    }
}

static void follow(struct progress *p, const char *path)
{
    char line[LINE_LEN];
    FILE *f = fopen(path, "r");

    if (f == NULL) {
        return;
    }
    if (fseek(f, p->offset, SEEK_SET) == 0) {
        /* The client may be in the middle of the last line. */
        while (fgets(line, sizeof line, f) != NULL && strchr(line, '\n') != NULL) {
            p->offset += (long)strlen(line);
            count_line(p, line);
        }
    }
    (void)fclose(f);
}

static bool all_reach(const unsigned *counts, size_t n, unsigned goal)
{
    for (size_t i = 0; i < n; i++) {
        if (counts[i] < goal) {
            return false;
        }
    }
    return true;
}

static bool has_written(const struct progress *p)
{
    return all_reach(p->sets, DRILL_STREAMS, CALLS);
}

static bool has_read_in_emergency(const struct progress *p)
{
    return all_reach(p->emergency_reads, DRILL_STREAMS, CALLS) &&
           all_reach(p->starts, DRILL_PROTOCOLS, 1);
}

/* Waits until the test holds for all sites in the mask, or with `any` for one of them. */
static bool await(const struct drill *d, unsigned sites, bool any,
                  bool (*test)(const struct progress *p), unsigned timeout_ms)
{
    const uint64_t now = harness_now_us();
    struct progress progress[SITE_CLIENTS] = {{.since_us = now}, {.since_us = now}};

    do {
        unsigned passing = 0;

        harness_sleep_ms(POLL_MS);
        for (unsigned s = 0; s < SITE_CLIENTS; s++) {
            follow(&progress[s], d->out[s]);
            passing |= test(&progress[s]) ? sites & 1u << s : 0;
        }
        if (any ? passing != 0 : passing == sites) {
            return true;
        }
    } while (harness_now_us() < now + timeout_ms * 1000ULL);
    return false;
}

bool drill_writes(struct drill *d, unsigned sites, unsigned timeout_ms)
{
    return await(d, sites, false, has_written, timeout_ms);
}

bool drill_writes_anywhere(struct drill *d, unsigned timeout_ms)
{
    return await(d, BOTH, true, has_written, timeout_ms);
}

bool drill_wrote_since(const struct drill *d, uint64_t since_us, bool anywhere)
{
    struct progress west = {.since_us = since_us};
    struct progress east = west;

    follow(&west, d->out[SITE_WEST]);
    follow(&east, d->out[SITE_EAST]);
    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        if ((west.sets[i] != 0) + (east.sets[i] != 0) < (anywhere ? 1 : SITE_CLIENTS)) {
            return false;
        }
    }
    return true;
}

bool drill_emergency_reads(struct drill *d, unsigned site, unsigned timeout_ms)
{
    return await(d, 1u << site, false, has_read_in_emergency, timeout_ms);
}
