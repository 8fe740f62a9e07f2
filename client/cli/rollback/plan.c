/* Decides what a rollback does with each object. In doubt, it only gives a reason. */
#include "client/cli/rollback/rollback.h"

#include <string.h>

enum { RECENT_VERSIONS = 8 }; /* The target is usually among this many of the newest versions. */

static bool is_superseded(const struct kl_rollback *r, const struct kl_rollback_object *o)
{
    return o->current.created_ms > r->to_ms ||
           (o->since.purged && strcmp(o->target.id, o->current.id) != 0);
}

/* Returns the reason for a name that the feed has, but neither list. */
static enum kl_rollback_reason why_missing(const struct kl_rollback_object *o)
{
    if (o->since.purged && o->was != KL_WAS_ABSENT) {
        return o->was == KL_WAS_DELETED ? KL_ROLLBACK_ALREADY_DELETED : KL_ROLLBACK_PURGED;
    }
    /* The lists also omit a certificate whose first version is not signed yet. */
    return o->was == KL_WAS_LIVE && o->kind != KL_ROLLBACK_CERTIFICATE ? KL_ROLLBACK_CHANGED
                                                                       : KL_ROLLBACK_NO_REASON;
}

/* Returns a reason unless the listed object is one that was in use at the requested time. */
static enum kl_rollback_reason why_excluded(const struct kl_rollback *r,
                                            const struct kl_rollback_object *o)
{
    /* The search for a live secret's target shows whether it has a version of that time. */
    const bool verifiable =
        !is_superseded(r, o) || (o->kind == KL_ROLLBACK_SECRET && o->deleted_ms == 0);

    if (o->was == KL_WAS_ABSENT) {
        return KL_ROLLBACK_CREATED;
    }
    if (o->was == KL_WAS_DELETED) {
        return o->since.purged ? KL_ROLLBACK_CREATED : KL_ROLLBACK_ALREADY_DELETED;
    }
    if (o->since.restored) {
        return o->target.id[0] != '\0' && verifiable ? KL_ROLLBACK_NO_REASON : KL_ROLLBACK_RESTORED;
    }
    if (o->since.purged) {
        return KL_ROLLBACK_PURGED;
    }
    return o->first_created_ms > r->to_ms ? KL_ROLLBACK_CREATED : KL_ROLLBACK_NO_REASON;
}

static void decide(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    const bool superseded = is_superseded(r, o);

    if (o->deleted_ms != 0 && o->deleted_ms <= r->to_ms) {
        return;
    }
    o->reason = o->current.id[0] == '\0' ? why_missing(o) : why_excluded(r, o);
    if (o->current.id[0] == '\0' || o->reason != KL_ROLLBACK_NO_REASON) {
        return;
    }
    o->recover = o->deleted_ms != 0;
    o->revert = superseded && o->kind == KL_ROLLBACK_SECRET;
    if (o->since.revoked) {
        o->reason = KL_ROLLBACK_REVOKED;
    } else if (superseded && !o->revert) {
        o->reason = KL_ROLLBACK_NEWER_VERSION;
    } else if (!superseded && o->current.updated_ms > r->to_ms) {
        o->reason = o->current.enabled ? KL_ROLLBACK_ATTRIBUTES_CHANGED : KL_ROLLBACK_DISABLED;
    } else if (o->since.versions_missing != 0) {
        o->reason = KL_ROLLBACK_OTHER_VERSION_DELETED;
    }
}

void kl_rollback_decide(struct kl_rollback *r)
{
    size_t kept = 0;

    for (size_t i = 0; i < r->n; i++) {
        struct kl_rollback_object o = r->objects[i];

        decide(r, &o);
        kl_rollback_note_change(r, &o, o.current.updated_ms);
        kl_rollback_note_change(r, &o, o.deleted_ms);
        if (o.recover || o.revert || o.reason != KL_ROLLBACK_NO_REASON || o.kept_ms != 0 ||
            kl_rollback_has_older_versions(r, &o)) {
            r->objects[kept++] = o;
        }
    }
    r->n = kept;
}

/* ---------------------------------------------------------------- the target of a secret */

struct search {
    const struct kl_rollback *r;
    struct kl_rollback_object *o;
    struct kl_rollback_version best; /* The newest live version that can be the target. */
    bool tied;    /* Another one has the same creation time, and their order is not known. */
    bool deleted; /* A deleted version is at least as good. */
};

static bool can_be_target(const struct search *s, const char *id, uint64_t created_ms)
{
    if (s->o->target.id[0] != '\0') {
        return strcmp(id, s->o->target.id) == 0;
    }
    return created_ms <= s->r->to_ms && created_ms >= s->best.created_ms &&
           strcmp(id, s->o->current.id) != 0;
}

/* Searches the newest n versions, whose order is known even within one millisecond. Sets *more if
 * the search must continue among older ones. */
static enum kluis_status search_newest(struct search *s, uint32_t n, bool *more)
{
    struct kluis_secret_list *list = NULL;
    const enum kluis_status st =
        kluis_secret_list_newest(s->r->cli->client, s->r->vault, s->o->name, n, 0, &list);

    for (size_t i = 0; st == KLUIS_OK && i < list->n && s->best.id[0] == '\0'; i++) {
        if (can_be_target(s, list->items[i]->version, list->items[i]->created_ms)) {
            s->best = kl_rollback_version_of(list->items[i]);
        }
    }
    /* A short list has all versions, which saves the call of kl_rollback_check_older(). */
    s->o->versions_noted = st == KLUIS_OK && list->n < n && s->r->secret == NULL;
    for (size_t i = 0; s->o->versions_noted && i < list->n; i++) {
        kl_rollback_note_version(s->r, s->o, list->items[i]->version, list->items[i]->created_ms,
                                 list->items[i]->updated_ms);
    }
    *more = st == KLUIS_OK && list->n == n && s->best.id[0] == '\0';
    kluis_secret_list_free(list);
    return st;
}

/* Searches all versions, which come in no particular order. */
static enum kluis_status search_all(struct search *s)
{
    struct kluis_secret_list *page = NULL;
    enum kluis_status st;

    do {
        struct kluis_secret_list *last = page;

        page = NULL;
        st = kluis_secret_list_versions(s->r->cli->client, s->r->vault, s->o->name, KL_PAGE_MAX,
                                        last == NULL ? NULL : last->next, 0, &page);
        kluis_secret_list_free(last);
        for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
            if (can_be_target(s, page->items[i]->version, page->items[i]->created_ms)) {
                s->tied = page->items[i]->created_ms == s->best.created_ms;
                s->best = kl_rollback_version_of(page->items[i]);
            }
        }
    } while (st == KLUIS_OK && page->next != NULL);
    kluis_secret_list_free(page);
    return st;
}

static enum kluis_status search_deleted(struct search *s)
{
    struct kluis_deleted_version_list *page = NULL;
    enum kluis_status st;

    do {
        struct kluis_deleted_version_list *last = page;

        page = NULL;
        st = kluis_version_list_deleted(s->r->cli->client, "secret", s->r->vault, s->o->name,
                                        KL_PAGE_MAX, last == NULL ? NULL : last->next, 0, &page);
        kluis_deleted_version_list_free(last);
        for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
            s->deleted |= can_be_target(s, page->items[i].version, page->items[i].created_ms);
        }
    } while (st == KLUIS_OK && page->next != NULL);
    kluis_deleted_version_list_free(page);
    return st;
}

/* Returns a reason unless the search has found the target beyond doubt. */
static enum kl_rollback_reason why_not_found(const struct search *s)
{
    const struct kl_rollback_object *o = s->o;
    const bool found = s->best.id[0] != '\0';

    if (o->target.id[0] != '\0') {
        return found               ? KL_ROLLBACK_NO_REASON
               : o->since.restored ? KL_ROLLBACK_RESTORED
                                   : KL_ROLLBACK_VERSION_DELETED;
    }
    if (s->deleted || (!found && o->first_created_ms != 0)) {
        return KL_ROLLBACK_VERSION_DELETED;
    }
    if (s->tied || o->since.version_purged) {
        return KL_ROLLBACK_VERSION_UNKNOWN;
    }
    return found ? KL_ROLLBACK_NO_REASON : KL_ROLLBACK_CREATED;
}

enum kluis_status kl_rollback_find_target(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    struct search s = {.r = r, .o = o};
    enum kl_rollback_reason reason;
    bool more = false;
    enum kluis_status st = search_newest(&s, RECENT_VERSIONS, &more);

    st = more ? search_newest(&s, KL_PAGE_MAX, &more) : st;
    st = more ? search_all(&s) : st;
    /* The plan of a vault saves this call if a complete feed shows no deleted version. */
    if (st == KLUIS_OK && o->target.id[0] == '\0' &&
        (o->since.version_deleted || r->feed_ms > r->to_ms || r->applying || r->secret != NULL)) {
        st = search_deleted(&s);
    }
    if (st != KLUIS_OK) {
        return st;
    }
    reason = why_not_found(&s);
    if (reason == KL_ROLLBACK_NO_REASON) {
        o->target = s.best;
        reason = s.best.enabled ? reason : KL_ROLLBACK_DISABLED;
    }
    if (reason != KL_ROLLBACK_NO_REASON) {
        o->revert = false;
        o->reason = reason;
    } else if (r->secret == NULL && s.best.updated_ms > r->to_ms) {
        o->reason = KL_ROLLBACK_ATTRIBUTES_CHANGED;
    }
    return KLUIS_OK;
}
