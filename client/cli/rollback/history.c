/*
 * Collects what the cluster knows about the past of a vault. Timestamps show overwrites and
 * deletions. Only the event feed shows purges, recoveries and restores.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/rollback/rollback.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/names.h"

#include <strings.h>

enum { CLOCK_DIFFERENCE_MAX_MS = 5000 }; /* A greater difference causes a warning. */

const char *const kl_rollback_kinds[KL_ROLLBACK_KINDS] = {"secret", "key", "certificate"};

struct history {
    struct kl_rollback *r;
    json_t *index; /* Maps the kind and the lower-case name to a position in r->objects. */
    bool readable[KL_ROLLBACK_KINDS];
    bool too_many, any_purged;
    bool overtaken;     /* Events were removed before they could be read. */
    bool from_creation; /* The feed starts with the creation of the vault. */
    bool found_current; /* The feed has the creation of r->secret's version. */
    uint64_t first_event_ms;
    /* The cluster time at which this machine's clock showed --to; 0 if the clocks agree. */
    uint64_t local_to_ms;
    const char *clock_warning;
    uint64_t oldest_ms; /* The earliest creation time of any listed object. */
};

static void warn(struct kl_rollback *r, const char *text)
{
    kl_cli_append(r->warnings, kl_cli_text(text));
}

static void copy_id(struct kl_rollback_version *to, const char *id)
{
    (void)snprintf(to->id, sizeof to->id, "%s", id);
}

struct kl_rollback_version kl_rollback_version_of(const struct kluis_secret *secret)
{
    struct kl_rollback_version v = {"", secret->enabled, secret->created_ms, secret->updated_ms};

    copy_id(&v, secret->version);
    return v;
}

/* Finds or adds an object, which stays valid until the next call. Returns NULL if it is not part of
 * the rollback. */
static struct kl_rollback_object *object_named(struct history *h, enum kl_rollback_kind kind,
                                               const char *name)
{
    struct kl_rollback *r = h->r;
    const char *prefix = kl_cli_prefix(r->cli);
    char key[KL_OBJECT_NAME_MAX + 2] = {kl_rollback_kinds[kind][0]};
    const json_t *position;

    if (!h->readable[kind] || strlen(name) > KL_OBJECT_NAME_MAX ||
        strncasecmp(name, prefix, strlen(prefix)) != 0 ||
        (r->secret != NULL && strcasecmp(name, r->secret) != 0)) {
        return NULL;
    }
    kl_name_fold(name, key + 1, sizeof key - 1);
    position = json_object_get(h->index, key);
    if (position != NULL) {
        return &r->objects[json_integer_value(position)];
    }
    if (r->n == KL_ROLLBACK_OBJECTS_MAX) {
        h->too_many = true;
        return NULL;
    }
    if (r->n == r->cap) {
        r->cap = r->cap == 0 ? 16 : 2 * r->cap;
        r->objects = kl_cli_must(kl_realloc(r->objects, r->cap * sizeof *r->objects));
    }
    kl_cli_put(h->index, key, json_integer((json_int_t)r->n));
    r->objects[r->n] =
        (struct kl_rollback_object){.name = kl_cli_strdup(r->cli, name), .kind = kind};
    return &r->objects[r->n++];
}

/* ---------------------------------------------------------------- the event feed */

/* Returns true for an event such as "Kluis.SecretDeleted" if `change` is "Deleted". */
static bool is(const Kluis__V1__Event *e, const char *change)
{
    const char *dot = strrchr(e->type, '.');
    const size_t n = strlen(e->kind);

    return dot != NULL && strncasecmp(dot + 1, e->kind, n) == 0 && strcmp(dot + 1 + n, change) == 0;
}

static void note_earlier(struct kl_rollback_object *o, const Kluis__V1__Event *e)
{
    if (is(e, "NewVersionCreated") || is(e, "Recovered") || is(e, "Restored")) {
        o->was = KL_WAS_LIVE;
        copy_id(&o->target, e->version);
    } else if (is(e, "Deleted") || is(e, "Purged")) {
        o->was = is(e, "Deleted") ? KL_WAS_DELETED : KL_WAS_ABSENT;
        copy_id(&o->target, "");
    }
}

/* Infers the state at the requested time from the first change after it. */
static void note_first_change(const struct history *h, struct kl_rollback_object *o,
                              const Kluis__V1__Event *e)
{
    if (is(e, "Deleted")) {
        o->was = KL_WAS_LIVE;
        copy_id(&o->target, e->version);
    } else if (is(e, "Recovered") || is(e, "Purged")) {
        o->was = KL_WAS_DELETED;
    } else if (is(e, "Restored") || h->from_creation) {
        o->was = KL_WAS_ABSENT;
    }
}

static void note_later(const struct history *h, struct kl_rollback_object *o,
                       const Kluis__V1__Event *e)
{
    if (o->was == KL_WAS_UNKNOWN && !o->since.changed && h->r->feed_ms <= h->r->to_ms) {
        note_first_change(h, o, e);
    }
    o->since.changed |= is(e, "NewVersionCreated");
    o->since.purged |= is(e, "Purged");
    o->since.restored |= is(e, "Restored");
    o->since.revoked |= is(e, "Revoked") || is(e, "SerialRevoked");
    o->since.version_deleted |= is(e, "VersionDeleted");
    o->since.version_purged |= is(e, "VersionPurged");
    o->since.versions_missing += is(e, "VersionDeleted");
    o->since.versions_missing -= is(e, "VersionRecovered") && o->since.versions_missing != 0;
}

static void note_event(struct history *h, const Kluis__V1__Event *e)
{
    struct kl_rollback *r = h->r;
    struct kl_rollback_object *o = NULL;

    if (h->first_event_ms == 0) {
        h->first_event_ms = e->time_ms;
        h->from_creation = strcmp(e->type, "Kluis.VaultCreated") == 0;
        if (h->from_creation || strcmp(e->type, "Kluis.VaultRestored") == 0 ||
            e->time_ms < r->feed_ms) {
            r->feed_ms = e->time_ms;
        }
    }
    r->now_ms = e->time_ms > r->now_ms ? e->time_ms : r->now_ms;
    for (enum kl_rollback_kind kind = 0; kind < KL_ROLLBACK_KINDS; kind++) {
        o = strcmp(e->kind, kl_rollback_kinds[kind]) == 0 ? object_named(h, kind, e->name) : o;
    }
    if (o == NULL) {
        return;
    }
    /* The user may have meant to undo this change, which is after --to on the local clock. */
    if (h->local_to_ms != 0 && e->time_ms > h->local_to_ms && e->time_ms <= r->to_ms) {
        r->complete = false;
    }
    if (!is(e, "NearExpiry") && !is(e, "Expired")) {
        kl_rollback_note_change(r, o, e->time_ms);
    }
    h->any_purged |= is(e, "Purged");
    h->found_current |= is(e, "NewVersionCreated") && strcmp(e->version, o->current.id) == 0;
    if (e->time_ms <= r->to_ms && !h->found_current) {
        note_earlier(o, e);
    } else {
        note_later(h, o, e);
    }
}

/* Adopts the cluster's clock, on which all timestamps are, from the first page of the feed. */
static void set_clock(struct history *h, const Kluis__V1__EventListResponse *page)
{
    struct kl_rollback *r = h->r;
    const char *to = r->cli->args.text[KL_OPT_TO_TIME];
    const uint64_t local_ms = kl_cli_wall_ms();
    struct kl_user_time time;
    uint64_t difference_ms;

    r->now_ms = page->time_ms;
    r->feed_ms = page->time_ms - page->keep_ms;
    difference_ms = local_ms > r->now_ms ? local_ms - r->now_ms : r->now_ms - local_ms;
    if (r->secret != NULL) {
        return;
    }
    if (kl_cli_past_time_read(to, r->now_ms, &time) == NULL) {
        r->to_ms = time.ms;
    }
    if (difference_ms > CLOCK_DIFFERENCE_MAX_MS) {
        const uint64_t sum_ms = r->cli->args.number[KL_OPT_TO_TIME] + r->now_ms;
        uint64_t age_ms;

        if (!kl_cli_span_parse(to, UINT64_MAX, &age_ms) && sum_ms > local_ms) {
            h->local_to_ms = sum_ms - local_ms;
        }
        h->clock_warning =
            kl_cli_format(r->cli,
                          "this machine's clock is %llu s %s the cluster's; --to is a time on "
                          "the cluster's clock, which kluis events shows, or an age such as 2h",
                          (unsigned long long)(difference_ms + 500) / 1000,
                          local_ms > r->now_ms ? "ahead of" : "behind");
        warn(r, h->clock_warning);
    } else if (r->to_ms < page->differed_ms) {
        r->complete = false;
        warn(r, kl_cli_format(
                    r->cli,
                    "the cluster time differed from the clocks until %s, so changes until then "
                    "may bear a wrong time and stay; take --to from kluis events or from the "
                    "versions' dates",
                    kl_cli_describe_time(r->cli, page->differed_ms, r->now_ms)));
    }
}

/* Returns the cluster time, or UINT64_MAX if the call fails. */
static uint64_t cluster_time_ms(struct kl_cli *cli, Kluis__V1__EventListRequest request)
{
    void *answer = NULL;
    uint64_t ms = UINT64_MAX;

    request.after = kl_cli_pb("");
    request.now = true;
    if (kl_cli_rpc(cli, KL_RPC(Events, List), &request, NULL, 0, &answer) == KLUIS_OK) {
        ms = ((const Kluis__V1__EventListResponse *)answer)->time_ms;
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    }
    return ms;
}

/* Reports a failed call and returns its exit code. */
static int failed(const struct history *h, enum kluis_status st)
{
    return h->overtaken ? kl_cli_complain(h->r->cli, KL_CLI_UNAVAILABLE,
                                          "nothing was changed, because old events were removed "
                                          "while the feed was being read; run the command again")
                        : kl_cli_failed(h->r->cli, st);
}

/* Passes the events after r->position to `note`. Ends at the time at which it began, because a fast
 * writer can extend the feed forever. If the cluster refuses to list events at all, sets r->feed_ms
 * to UINT64_MAX. */
static enum kluis_status read_feed(struct history *h,
                                   void (*note)(struct history *h, const Kluis__V1__Event *e))
{
    struct kl_rollback *r = h->r;
    Kluis__V1__EventListRequest request = KLUIS__V1__EVENT_LIST_REQUEST__INIT;
    Kluis__V1__EventFilter filters[KL_ROLLBACK_KINDS], *chosen[KL_ROLLBACK_KINDS];
    enum kluis_status st = KLUIS_OK;
    uint64_t end_ms = 0;

    request.vault = kl_cli_pb(r->vault);
    request.page_size = KL_PAGE_MAX;
    request.filters = chosen;
    request.after = kl_cli_pb(r->position == NULL ? "" : r->position);
    for (size_t kind = 0; kind < KL_ROLLBACK_KINDS; kind++) {
        kluis__v1__event_filter__init(&filters[kind]);
        filters[kind].kind = kl_cli_pb(kl_rollback_kinds[kind]);
        filters[kind].name = kl_cli_pb(r->secret == NULL ? "" : r->secret);
        chosen[request.n_filters] = &filters[kind];
        request.n_filters += h->readable[kind];
    }
    for (bool more = true; more;) {
        const Kluis__V1__EventListResponse *page;
        void *answer = NULL;

        st = kl_cli_rpc(r->cli, KL_RPC(Events, List), &request, NULL, 0, &answer);
        if (st != KLUIS_OK) {
            break;
        }
        page = answer;
        if (r->position == NULL) {
            set_clock(h, page);
        }
        for (size_t i = 0; i < page->n_events; i++) {
            note(h, page->events[i]);
        }
        request.after = kl_cli_strdup(r->cli, page->position);
        r->position = request.after;
        end_ms = page->more && end_ms == 0 ? cluster_time_ms(r->cli, request) : end_ms;
        more = page->more && (page->n_events == 0 || page->events[0]->time_ms <= end_ms);
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    }
    if (r->position == NULL && st == KLUIS_FORBIDDEN) {
        r->feed_ms = UINT64_MAX;
        return KLUIS_OK;
    }
    h->overtaken = st == KLUIS_NOT_FOUND;
    return st;
}

static void note_version_deletion(struct history *h, const Kluis__V1__Event *e)
{
    if (strcmp(e->type, "Kluis.SecretVersionDeleted") == 0) {
        kl_cli_put(h->index, kl_cli_folded(h->r->cli, e->name), json_true());
    }
}

int kl_rollback_check_versions(struct kl_rollback *r)
{
    struct history h = {
        .r = r, .index = kl_cli_must(json_object()), .readable[KL_ROLLBACK_SECRET] = true};
    enum kluis_status st = KLUIS_OK;
    bool reverts = false;

    for (size_t i = 0; i < r->n; i++) {
        reverts |= r->objects[i].revert;
    }
    if (reverts && r->position != NULL) {
        st = read_feed(&h, note_version_deletion);
    }
    for (size_t i = 0; i < r->n && json_object_size(h.index) != 0; i++) {
        struct kl_rollback_object *o = &r->objects[i];

        if (o->revert && json_object_get(h.index, kl_cli_folded(r->cli, o->name)) != NULL) {
            o->reason = KL_ROLLBACK_CHANGED;
        }
    }
    json_decref(h.index);
    if (st == KLUIS_OK) {
        return KL_CLI_OK;
    }
    r->cli->failure = NULL; /* This replaces the message about a single object. */
    return failed(&h, st);
}

/* ---------------------------------------------------------------- the lists */

/* The fields that the messages of the three kinds share. */
struct listed {
    const char *name, *version;
    const Kluis__V1__Attributes *attributes;
    uint64_t deleted_ms;
    bool managed;
};

static struct listed listed_of(enum kl_rollback_kind kind, const void *message)
{
    const Kluis__V1__Secret *s = message;
    const Kluis__V1__Key *k = message;
    const Kluis__V1__Certificate *c = message;

    if (kind == KL_ROLLBACK_SECRET) {
        return (struct listed){s->name, s->version, s->attributes, s->deleted_ms, s->managed};
    }
    return kind == KL_ROLLBACK_KEY
               ? (struct listed){k->name, k->version, k->attributes, k->deleted_ms, k->managed}
               : (struct listed){c->name, c->version, c->attributes, c->deleted_ms, false};
}

static void note_listed(struct history *h, enum kl_rollback_kind kind, struct listed from)
{
    const Kluis__V1__Attributes *a = from.attributes;
    struct kl_rollback_object *o;

    /* The secret and the key of a certificate follow that certificate. */
    if (from.managed || a == NULL) {
        return;
    }
    h->oldest_ms = a->first_created_ms < h->oldest_ms ? a->first_created_ms : h->oldest_ms;
    o = object_named(h, kind, from.name);
    if (o == NULL) {
        return;
    }
    o->current = (struct kl_rollback_version){"", a->enabled, a->created_ms, a->updated_ms};
    copy_id(&o->current, from.version);
    o->first_created_ms = a->first_created_ms;
    o->deleted_ms = from.deleted_ms;
}

enum list { PERMISSION_ONLY, LIVE, DELETED };

/* Reads a list. The requests and responses of all six methods have the same layout. */
static enum kluis_status read_list(struct history *h, enum kl_rollback_kind kind, enum list list)
{
    static const struct kl_method *const methods[][KL_ROLLBACK_KINDS] = {
        {KL_OBJECT_RPCS(List)}, {KL_OBJECT_RPCS(ListDeleted)}};
    Kluis__V1__SecretListRequest request = KLUIS__V1__SECRET_LIST_REQUEST__INIT;

    request.vault = kl_cli_pb(h->r->vault);
    request.page_size = list == PERMISSION_ONLY ? 1 : KL_PAGE_MAX;
    do {
        void *answer = NULL;
        const enum kluis_status st =
            kl_cli_rpc(h->r->cli, methods[list == DELETED][kind], &request, NULL, 0, &answer);
        const Kluis__V1__SecretListResponse *page = answer;

        if (st != KLUIS_OK) {
            return st;
        }
        for (size_t i = 0; list != PERMISSION_ONLY && i < page->n_secrets; i++) {
            note_listed(h, kind, listed_of(kind, page->secrets[i]));
        }
        request.page_token = kl_cli_strdup(h->r->cli, page->next_page_token);
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    } while (list != PERMISSION_ONLY && request.page_token[0] != '\0' && !h->too_many);
    return KLUIS_OK;
}

/* Finds the kinds that the caller may list. If there is none, fails with the error for secrets. */
static enum kluis_status choose_kinds(struct history *h)
{
    bool any = false;

    for (enum kl_rollback_kind kind = KL_ROLLBACK_KINDS; kind-- > 0;) {
        const enum kluis_status st = read_list(h, kind, PERMISSION_ONLY);

        if (st == KLUIS_OK) {
            h->readable[kind] = any = true;
        } else if (st == KLUIS_FORBIDDEN) {
            h->r->complete = false;
            warn(h->r,
                 kl_cli_format(h->r->cli, "%ss were not examined, because you may not list them",
                               kl_rollback_kinds[kind]));
        } else {
            return st;
        }
    }
    return any ? KLUIS_OK : KLUIS_FORBIDDEN;
}

/* ---------------------------------------------------------------- a vault */

/* Returns the vault's creation time if that is after the requested time, and otherwise 0. A vault
 * that was restored from a backup has a past from before its creation. */
static uint64_t created_later_ms(const struct history *h)
{
    const struct kl_rollback *r = h->r;
    struct kluis_vault *vault = NULL;
    uint64_t ms = 0;

    if (h->from_creation) {
        ms = h->first_event_ms;
    } else if (h->oldest_ms > r->to_ms &&
               kluis_vault_get(r->cli->client, r->vault, 0, &vault) == KLUIS_OK) {
        ms = vault->created_ms;
    }
    kluis_vault_free(vault);
    return ms > r->to_ms ? ms : 0;
}

static int check_request(const struct history *h)
{
    const struct kl_rollback *r = h->r;
    struct kl_cli *cli = r->cli;
    const char *to = kl_cli_describe_time(cli, r->to_ms, r->now_ms);
    const uint64_t created_ms = created_later_ms(h);

    if (r->to_ms > r->now_ms) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--to: %s is in the future; the time is now %s", to,
                               kl_cli_exact_time(cli, r->now_ms));
    }
    if (created_ms != 0) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--to: %s is before the vault %s was created, at %s", to, r->vault,
                               kl_cli_exact_time(cli, created_ms));
    }
    /* This catches the same mistake if the caller may not read the vault's properties. */
    if (r->position != NULL && r->feed_ms > r->to_ms && h->oldest_ms > r->to_ms &&
        h->oldest_ms != UINT64_MAX && !h->any_purged) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--to: %s is before the vault's oldest object was created, at %s",
                               to, kl_cli_exact_time(cli, h->oldest_ms));
    }
    if (h->too_many) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "one rollback can examine at most %d objects; use --prefix",
                               KL_ROLLBACK_OBJECTS_MAX);
    }
    return r->n == 0 && cli->args.given[KL_OPT_PREFIX]
               ? kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                                 "no object in the vault %s has a name that begins with %s",
                                 r->vault, kl_cli_prefix(cli))
               : KL_CLI_OK;
}

static void warn_of_gap(struct kl_rollback *r, const char *consequence)
{
    const bool refused = r->feed_ms == UINT64_MAX;

    r->complete = false;
    warn(r, kl_cli_format(r->cli, "the history is incomplete, because the event feed %s%s; %s",
                          refused ? "cannot be read" : "reaches back only to ",
                          refused ? "" : kl_cli_exact_time(r->cli, r->feed_ms), consequence));
}

int kl_rollback_read_vault(struct kl_rollback *r)
{
    struct history h = {.r = r, .index = kl_cli_must(json_object()), .oldest_ms = UINT64_MAX};
    struct kl_cli_progress *progress = kl_cli_progress_start(r->cli, "listing");
    enum kluis_status st = choose_kinds(&h);
    int code;

    r->now_ms = kl_cli_wall_ms();
    r->to_ms = r->cli->args.number[KL_OPT_TO_TIME];
    st = st == KLUIS_OK ? read_feed(&h, note_event) : st;
    for (enum kl_rollback_kind kind = 0; kind < KL_ROLLBACK_KINDS; kind++) {
        st = st == KLUIS_OK && h.readable[kind] ? read_list(&h, kind, LIVE) : st;
        st = st == KLUIS_OK && h.readable[kind] ? read_list(&h, kind, DELETED) : st;
    }
    kl_cli_progress_end(progress);
    json_decref(h.index);
    if (r->feed_ms > r->to_ms) {
        warn_of_gap(r, "purges, recoveries and restores may be missed, and if the version of that "
                       "time was purged, an older one is used");
    }
    code = st == KLUIS_OK ? check_request(&h) : failed(&h, st);
    return code == KL_CLI_BAD_INPUT && h.clock_warning != NULL
               ? kl_cli_complain(r->cli, code, "%s", h.clock_warning)
               : code;
}

/* ---------------------------------------------------------------- one secret */

/* Looks in the feed for the version before the current one, which may have been purged. */
static enum kluis_status read_previous(struct history *h, struct kl_rollback_object *o)
{
    struct kl_rollback *r = h->r;
    struct kluis_vault *vault = NULL;
    const enum kluis_status st = read_feed(h, note_event);

    if (st != KLUIS_OK || h->found_current) {
        return st;
    }
    copy_id(&o->target, "");
    if (kluis_vault_get(r->cli->client, r->vault, 0, &vault) != KLUIS_OK ||
        vault->version_deletion) {
        warn_of_gap(r, "if the previous version was purged, an older one is used");
    }
    kluis_vault_free(vault);
    return KLUIS_OK;
}

static int note_secret(struct history *h, const struct kluis_secret *secret)
{
    struct kl_rollback *r = h->r;
    const char *version = r->cli->args.text[KL_OPT_VERSION];
    struct kl_rollback_object *o = kl_cli_must(object_named(h, KL_ROLLBACK_SECRET, r->secret));
    enum kluis_status st = KLUIS_OK;

    if (secret->managed) {
        return kl_cli_complain(r->cli, KL_CLI_DENIED,
                               "the secret %s belongs to a certificate and changes only with it",
                               r->secret);
    }
    o->current = kl_rollback_version_of(secret);
    o->deleted_ms = secret->deleted_ms;
    o->recover = secret->deleted_ms != 0;
    o->revert = version == NULL ? !o->recover : strcasecmp(version, secret->version) != 0;
    r->to_ms = secret->created_ms;
    if (o->recover && o->revert) {
        return kl_cli_complain(r->cli, KL_CLI_CONFLICT,
                               "the secret %s is deleted, so its versions cannot be read; recover "
                               "it first with kluis secret recover --vault-name %s --name %s",
                               r->secret, r->vault, r->secret);
    }
    if (version != NULL) {
        copy_id(&o->target, kl_cli_folded(r->cli, version));
    } else if (o->revert) {
        st = read_previous(h, o);
    }
    return st == KLUIS_OK ? KL_CLI_OK : failed(h, st);
}

int kl_rollback_read_secret(struct kl_rollback *r)
{
    struct kl_cli *cli = r->cli;
    struct history h = {
        .r = r, .index = kl_cli_must(json_object()), .readable[KL_ROLLBACK_SECRET] = true};
    struct kluis_secret_list *newest = NULL;
    struct kluis_secret *deleted = NULL;
    enum kluis_status st = kluis_secret_get_deleted(cli->client, r->vault, r->secret, 0, &deleted);
    int code;

    if (st == KLUIS_NOT_FOUND) {
        st = kluis_secret_list_newest(cli->client, r->vault, r->secret, 1, 0, &newest);
        st = st == KLUIS_OK && newest->n == 0 ? KLUIS_NOT_FOUND : st;
    }
    code = st == KLUIS_OK ? note_secret(&h, newest != NULL ? newest->items[0] : deleted)
                          : kl_cli_failed(cli, st);
    kluis_secret_list_free(newest);
    kluis_secret_free(deleted);
    json_decref(h.index);
    return code;
}
