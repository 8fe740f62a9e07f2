/* Compares a vault with the record of the secrets that it must hold (see ledger.h). */
#include "tests/drills/ledger.h"

#include "common/alloc.h"
#include "common/names.h"
#include "tests/lib/test.h"

#include <string.h>

enum { CALL_MS = 30000, PAGE = 100 };

typedef enum kluis_status list_fn(struct kluis_client *client, const char *vault,
                                  uint32_t page_size, const char *token, uint32_t timeout_ms,
                                  struct kluis_secret_list **out);

void ledger_name(uint32_t entry, char name[LEDGER_NAME_LEN])
{
    (void)snprintf(name, LEDGER_NAME_LEN, "e%u", (unsigned)entry);
}

void ledger_value(uint32_t entry, uint8_t value[LEDGER_VALUE_LEN])
{
    uint64_t random = (uint64_t)entry + 1;

    for (size_t at = 0; at < LEDGER_VALUE_LEN; at += sizeof(uint64_t)) {
        const uint64_t word = test_random(&random);

        memcpy(value + at, &word, sizeof word);
    }
}

static void add_finding(struct ledger_findings *found, uint64_t *count, uint32_t entry,
                        const char *what)
{
    char name[LEDGER_NAME_LEN];

    (*count)++;
    if (found->first[0] == 0) {
        ledger_name(entry, name);
        (void)snprintf(found->first, sizeof found->first, "secret %s %s", name, what);
    }
}

void ledger_compare(const struct ledger *l, const struct ledger_seen *seen,
                    struct ledger_findings *found)
{
    for (uint32_t i = 0; i < l->n; i++) {
        const struct ledger_seen *s = &seen[i];

        if (l->state[i] == LEDGER_PURGED && s->live + s->deleted != 0) {
            add_finding(found, &found->resurrected, i, "was purged but is listed again");
        } else if (l->state[i] == LEDGER_LIVE && s->live == 0) {
            add_finding(found, &found->lost, i, "is missing");
        } else if (l->state[i] == LEDGER_LIVE && (s->live + s->deleted > 1 || s->versions > 1)) {
            add_finding(found, &found->doubled, i, "was set once but exists twice");
        } else if (l->state[i] == LEDGER_LIVE && !s->value_matches) {
            add_finding(found, &found->lost, i, "does not have the value that was set");
        }
    }
}

static enum kluis_status count_listed(const struct ledger *l, struct kluis_client *client,
                                      const char *vault, bool deleted, struct ledger_seen *seen)
{
    list_fn *list = deleted ? kluis_secret_list_deleted : kluis_secret_list;
    struct kluis_secret_list *page = NULL;
    enum kluis_status st;

    do {
        struct kluis_secret_list *next = NULL;

        st = list(client, vault, PAGE, page == NULL ? NULL : page->next, CALL_MS, &next);
        kluis_secret_list_free(page);
        page = next;
        for (size_t i = 0; page != NULL && i < page->n; i++) {
            uint64_t entry = 0;

            if (kl_number_parse(page->items[i]->name + 1, 0, UINT32_MAX, &entry) == KL_OK &&
                entry < l->n) {
                (*(deleted ? &seen[entry].deleted : &seen[entry].live))++;
            }
        }
    } while (page != NULL && page->next != NULL);
    kluis_secret_list_free(page);
    return st;
}

static enum kluis_status read_entry(struct kluis_client *client, const char *vault, uint32_t entry,
                                    struct ledger_seen *seen)
{
    char name[LEDGER_NAME_LEN];
    uint8_t value[LEDGER_VALUE_LEN];
    struct kluis_secret *secret = NULL;
    struct kluis_secret_list *versions = NULL;
    enum kluis_status st;

    ledger_name(entry, name);
    ledger_value(entry, value);
    st = kluis_secret_get(client, vault, name, NULL, CALL_MS, &secret);
    if (st == KLUIS_OK) {
        seen->value_matches =
            secret->value_len == sizeof value && memcmp(secret->value, value, sizeof value) == 0;
        st = kluis_secret_list_versions(client, vault, name, PAGE, NULL, CALL_MS, &versions);
    }
    if (st == KLUIS_OK) {
        seen->versions = (uint8_t)versions->n;
    }
    kluis_secret_free(secret);
    kluis_secret_list_free(versions);
    return st == KLUIS_NOT_FOUND ? KLUIS_OK : st; /* ledger_compare() reports it as lost. */
}

enum kluis_status ledger_check(const struct ledger *l, struct kluis_client *client,
                               const char *vault, struct ledger_findings *found)
{
    struct ledger_seen *seen = kl_calloc((size_t)l->n + 1, sizeof *seen);
    enum kluis_status st;

    if (seen == NULL) {
        return KLUIS_NO_MEMORY;
    }
    kluis_emergency_forget(client);
    st = count_listed(l, client, vault, false, seen);
    st = st == KLUIS_OK ? count_listed(l, client, vault, true, seen) : st;
    for (uint32_t i = 0; i < l->n && st == KLUIS_OK; i++) {
        if (l->state[i] == LEDGER_LIVE && seen[i].live != 0) {
            st = read_entry(client, vault, i, &seen[i]);
        }
    }
    if (st == KLUIS_OK && kluis_emergency_seen(client, NULL)) {
        st = KLUIS_UNAVAILABLE;
    }
    if (st == KLUIS_OK) {
        ledger_compare(l, seen, found);
    }
    kl_free(seen);
    return st;
}
