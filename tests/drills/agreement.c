/*
 * Compares the results of /readyz and `kluis cluster status` (see watch.c) with what the clients
 * saw. A probe needs time to notice a change, and can meet a short election that the clients hardly
 * notice. The measure is therefore the longest time for which successive results of one probe
 * contradict the clients.
 *
 * A vault counts as served while it answers some client at least every 1.5 s. A drill fails if a
 * probe breaks one of these rules for more than 3 s, or 5 s in vault-moved:
 * - While both vaults accept writes, some node is ready. The status answers, and reports no missing
 *   leader or majority, and no stopped writes.
 * - While one vault accepts writes, some node passes /readyz or /emergencyz.
 * - While a vault accepts no writes, the status says neither "all is well" nor "writes go on".
 * - While neither vault answers ordinary reads, no node is ready.
 */
#include "common/names.h"
#include "tests/drills/drill.h"

#include <string.h>

enum {
    OUTAGE_US = 1500000, /* A vault that answers no client for longer than this is not served. */
    PROBES = SITE_CLIENTS + 1,
    LINE_LEN = 2048
};

/* The numbers of vaults that were served, and that were not served, during a whole probe. */
struct service {
    unsigned up, down;
};

struct result {
    unsigned probe; /* The site that the status asked first, or SITE_CLIENTS for /readyz. */
    uint64_t begun_us, ended_us;
    const char *text;
};

static struct service service_during(const struct drill *d, const struct drill_answers *vaults,
                                     const struct result *r)
{
    struct service s = {0, 0};

    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        uint64_t from = d->begun_us;
        bool interrupted = false;

        for (size_t i = 0; i <= vaults[v].n && from < r->ended_us; i++) {
            const uint64_t to = i == vaults[v].n ? d->ended_us : vaults[v].at_us[i];

            if (to > from + OUTAGE_US && to > r->begun_us) {
                interrupted = true;
                s.down += from <= r->begun_us && to >= r->ended_us;
            }
            from = to;
        }
        s.up += !interrupted;
    }
    return s;
}

static bool claims_outage(const char *summary)
{
    static const char *const claims[] = {"no leader in", "no majority in", "writes in ",
                                         "no keys for"};

    for (size_t i = 0; i < sizeof claims / sizeof claims[0]; i++) {
        if (strstr(summary, claims[i]) != NULL) {
            return true;
        }
    }
    return false;
}

/* Returns how a result contradicts the clients, or NULL if it does not. */
static const char *contradiction(const struct result *r, struct service sets, struct service reads)
{
    if (r->probe == SITE_CLIENTS) {
        const bool ready = r->text[0] != '0';

        if (!ready && sets.up == DRILL_VAULTS) {
            return "no node was ready while clients were served";
        }
        if (strcmp(r->text, "0 0") == 0 && sets.up != 0) {
            return "no node passed /readyz or /emergencyz while a vault was served";
        }
        return ready && reads.down == DRILL_VAULTS ? "a node was ready while no client was served"
                                                   : NULL;
    }
    if (sets.up == DRILL_VAULTS && r->text[0] == 0) {
        return "the status got no answer while both vaults accepted writes";
    }
    if (sets.up == DRILL_VAULTS && claims_outage(r->text)) {
        return "both vaults accepted writes, but the status was";
    }
    if (sets.down != 0 &&
        (strstr(r->text, "all is well") != NULL || strstr(r->text, "writes go on") != NULL)) {
        return "a vault accepted no writes, but the status was";
    }
    return NULL;
}

static bool parse_result(char *line, struct result *r)
{
    char *save = NULL;
    const char *probe = strtok_r(line, " ", &save);
    const char *begun = strtok_r(NULL, " ", &save);
    const char *ended = strtok_r(NULL, " \n", &save);
    const char *text = strtok_r(NULL, "\n", &save);

    if (probe == NULL || begun == NULL || ended == NULL) {
        return false;
    }
    r->probe = 0;
    while (r->probe < SITE_CLIENTS && strcmp(probe, site_name(r->probe)) != 0) {
        r->probe++;
    }
    r->text = text == NULL ? "" : text;
    return kl_number_parse(begun, 0, UINT64_MAX, &r->begun_us) == KL_OK &&
           kl_number_parse(ended, 0, UINT64_MAX, &r->ended_us) == KL_OK;
}

void drill_compare_probes(struct drill *d, const struct drill_answers *sets,
                          const struct drill_answers *reads)
{
    uint64_t since_us[PROBES] = {0}; /* The end of the first result in a contradicting series. */
    struct drill_cost *c = &d->cost;
    FILE *f = fopen(d->probes, "r");
    char line[LINE_LEN];
    struct result r;

    while (f != NULL && fgets(line, sizeof line, f) != NULL && parse_result(line, &r)) {
        const char *how =
            contradiction(&r, service_during(d, sets, &r), service_during(d, reads, &r));
        const bool quote = r.probe != SITE_CLIENTS && r.text[0] != 0;

        c->ready_probes += r.probe == SITE_CLIENTS;
        c->status_probes += r.probe != SITE_CLIENTS && r.text[0] != 0;
        if (how == NULL) {
            since_us[r.probe] = 0;
        } else if (since_us[r.probe] == 0) {
            since_us[r.probe] = r.ended_us;
        } else if (r.begun_us > since_us[r.probe] + c->disagreement_ms * 1000) {
            c->disagreement_ms = (r.begun_us - since_us[r.probe]) / 1000;
            (void)snprintf(c->disagreement, sizeof c->disagreement, "%s%s%.120s", how,
                           quote ? ": " : "", quote ? r.text : "");
        }
    }
    if (f != NULL) {
        (void)fclose(f);
    }
}
