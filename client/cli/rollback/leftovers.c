/*
 * Looks for damage that neither the event feed nor the lists show as a change after --to: changed
 * attributes of older versions, and a change whose audit record is dated --to. A node writes that
 * record when the call ends, so the change itself is a little older and stays.
 */
#include "client/cli/rollback/rollback.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <strings.h>

enum {
    CALL_MAX_MS = 30000, /* An audit record is assumed to follow its change within this time. */
    CLOSE_MS = 1000,     /* Without the audit log, a change this close to --to is mentioned. */
    NODE_TIMEOUT_MS = 2000,
    AUDIT_PAGES_MAX = 32,
};

void kl_rollback_note_change(const struct kl_rollback *r, struct kl_rollback_object *o, uint64_t ms)
{
    if (ms <= r->to_ms && r->to_ms - ms <= CALL_MAX_MS && ms > o->kept_ms) {
        o->kept_ms = ms;
    }
}

/* ---------------------------------------------------------------- older versions */

bool kl_rollback_has_older_versions(const struct kl_rollback *r, const struct kl_rollback_object *o)
{
    return r->secret == NULL && o->reason == KL_ROLLBACK_NO_REASON && o->current.id[0] != '\0' &&
           (o->deleted_ms == 0 || o->recovered) && o->first_created_ms != o->current.created_ms;
}

void kl_rollback_note_version(const struct kl_rollback *r, struct kl_rollback_object *o,
                              const char *id, uint64_t created_ms, uint64_t updated_ms)
{
    kl_rollback_note_change(r, o, updated_ms);
    if (created_ms <= r->to_ms && updated_ms > r->to_ms && o->reason == KL_ROLLBACK_NO_REASON) {
        o->reason = KL_ROLLBACK_OTHER_VERSION_CHANGED;
        (void)snprintf(o->changed_id, sizeof o->changed_id, "%s", id);
    }
}

/* Passes all versions of `o` to kl_rollback_note_version(), and sets `st`. The library's functions
 * for the three kinds differ only in their types, and in the arguments before the page token. */
#define NOTE_VERSIONS(kind, r, o, st, ...)                                                         \
    do {                                                                                           \
        struct kluis_##kind##_list *page = NULL;                                                   \
                                                                                                   \
        do {                                                                                       \
            struct kluis_##kind##_list *last = page;                                               \
                                                                                                   \
            page = NULL;                                                                           \
            (st) =                                                                                 \
                kluis_##kind##_list_versions((r)->cli->client, (r)->vault, (o)->name, __VA_ARGS__, \
                                             last == NULL ? NULL : last->next, 0, &page);          \
            kluis_##kind##_list_free(last);                                                        \
            for (size_t i = 0; (st) == KLUIS_OK && i < page->n; i++) {                             \
                kl_rollback_note_version(r, o, page->items[i]->version,                            \
                                         page->items[i]->created_ms, page->items[i]->updated_ms);  \
            }                                                                                      \
        } while ((st) == KLUIS_OK && page->next != NULL);                                          \
        kluis_##kind##_list_free(page);                                                            \
    } while (0)

enum kluis_status kl_rollback_check_older(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    enum kluis_status st;

    if (o->versions_noted || !kl_rollback_has_older_versions(r, o)) {
        return KLUIS_OK;
    }
    if (o->kind == KL_ROLLBACK_SECRET) {
        NOTE_VERSIONS(secret, r, o, st, KL_PAGE_MAX);
    } else if (o->kind == KL_ROLLBACK_KEY) {
        NOTE_VERSIONS(key, r, o, st, false, KL_PAGE_MAX);
    } else {
        NOTE_VERSIONS(certificate, r, o, st, false, KL_PAGE_MAX);
    }
    o->versions_noted = st == KLUIS_OK;
    return st;
}

/* ---------------------------------------------------------------- a time from the audit log */

struct lookup {
    struct kl_rollback *r;
    Kluis__V1__AuditListRequest request;
    const struct kl_rollback_object *found; /* The earliest change with a record at --to. */
    bool complete;                          /* Every node has searched all its records. */
};

/* Returns true for a write other than a recovery, which no rollback undoes. */
static bool may_be_damage(const char *operation)
{
    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        if (kl_method_writes(m) && strcmp(m->audit_name, operation) == 0) {
            return m != KL_RPC(Secrets, Recover) && m != KL_RPC(Keys, Recover) &&
                   m != KL_RPC(Certificates, Recover);
        }
    }
    return false;
}

static void note_record(struct lookup *l, const Kluis__V1__AuditRecord *record)
{
    if (!may_be_damage(record->operation)) {
        return;
    }
    for (const struct kl_rollback_object *o = l->r->objects; o < l->r->objects + l->r->n; o++) {
        if (o->kept_ms == 0 || strcasecmp(o->name, record->object) != 0) {
            continue;
        }
        /* If the node's clock is behind, the record may be that of a write which is undone. */
        if (o->current.created_ms > l->r->to_ms && strstr(record->details, o->current.id) != NULL) {
            continue;
        }
        if (l->found == NULL || o->kept_ms < l->found->kept_ms) {
            l->found = o;
        }
    }
}

static void search_node(struct lookup *l, const char *address)
{
    Kluis__V1__AuditListRequest request = l->request;

    for (unsigned pages = 0; pages < AUDIT_PAGES_MAX; pages++) {
        const Kluis__V1__AuditListResponse *page;
        void *answer = NULL;

        if (kl_cli_rpc(l->r->cli, KL_RPC(Audit, List), &request, address, NODE_TIMEOUT_MS,
                       &answer) != KLUIS_OK) {
            break;
        }
        page = answer;
        for (size_t i = 0; i < page->n_records; i++) {
            note_record(l, page->records[i]);
        }
        l->complete &= page->n_gaps == 0 && !page->no_file;
        request.page_token = kl_cli_strdup(l->r->cli, page->next_page_token);
        kl_pb_wipe_free(answer, &kl_pb_allocator);
        if (request.page_token[0] == '\0') {
            return;
        }
    }
    l->complete = false;
}

static void search_nodes(struct lookup *l)
{
    Kluis__V1__AuditListRequest request = l->request;
    const Kluis__V1__AuditListResponse *list;
    struct kl_cli_nodes nodes = {.n = 0};
    void *answer = NULL;

    request.list_nodes = true;
    if (kl_cli_rpc(l->r->cli, KL_RPC(Audit, List), &request, NULL, NODE_TIMEOUT_MS, &answer) !=
        KLUIS_OK) {
        return;
    }
    list = answer;
    l->complete = true;
    for (size_t i = 0; i < list->n_nodes; i++) {
        kl_cli_nodes_add(&nodes, list->nodes[i]->client_address);
    }
    kl_cli_relay_consider(l->r->cli, &nodes);
    for (size_t i = 0; i < list->n_nodes && l->found == NULL; i++) {
        if (list->nodes[i]->gap == NULL) {
            search_node(l, list->nodes[i]->client_address);
        } else {
            l->complete = false;
        }
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
}

static const char *describe_kept(const struct kl_rollback *r, const struct kl_rollback_object *o)
{
    return kl_cli_format(r->cli,
                         "%s/%s was changed %llu ms before --to, and that change stays; to undo it "
                         "too, use --to %s",
                         kl_rollback_kinds[o->kind], o->name,
                         (unsigned long long)(r->to_ms - o->kept_ms),
                         kl_cli_exact_time(r->cli, o->kept_ms - 1));
}

void kl_rollback_check_time(struct kl_rollback *r)
{
    Kluis__V1__AuditFilter filter = KLUIS__V1__AUDIT_FILTER__INIT;
    struct lookup l = {.r = r, .request = KLUIS__V1__AUDIT_LIST_REQUEST__INIT};
    const struct kl_rollback_object *last = NULL;
    uint64_t age_ms;

    for (size_t i = 0; i < r->n; i++) {
        last = r->objects[i].kept_ms > (last == NULL ? 0 : last->kept_ms) ? &r->objects[i] : last;
    }
    if (last == NULL || kl_cli_span_parse(r->cli->args.text[KL_OPT_TO_TIME], UINT64_MAX, &age_ms)) {
        return;
    }
    filter.since_ms = filter.until_ms = r->to_ms;
    filter.result = kl_cli_pb("OK");
    l.request.vault = kl_cli_pb(r->vault);
    l.request.filter = &filter;
    l.request.large_page = true;
    search_nodes(&l);
    if (l.found != NULL) {
        r->complete = false;
        kl_cli_append(
            r->warnings,
            kl_cli_text(kl_cli_format(
                r->cli, "--to is the time of an audit record, which follows its change: %s",
                describe_kept(r, l.found))));
    } else if (!l.complete && r->to_ms - last->kept_ms <= CLOSE_MS) {
        kl_cli_warn(r->cli, "kluis: %s\n", describe_kept(r, last));
    }
}
