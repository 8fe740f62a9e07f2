/*
 * Makes the changes of a rollback. The condition of a write covers only the id of the current
 * version, so each step first checks that the attributes, or the deletion, are those of the plan.
 * These checks are separate calls, so they miss a change that is made while the write is in flight.
 */
#include "client/cli/objects/objects.h"
#include "client/cli/rollback/rollback.h"

/* Skips the object if a status means that another client has changed it since the plan. */
static enum kluis_status skip_if_changed(struct kl_rollback_object *o, enum kluis_status st)
{
    if (st != KLUIS_CHANGED && st != KLUIS_CONDITION_FAILED && st != KLUIS_NOT_FOUND &&
        st != KLUIS_DELETED && st != KLUIS_DISABLED) {
        return st;
    }
    o->reason = KL_ROLLBACK_CHANGED;
    return KLUIS_OK;
}

static bool is_as_planned(const struct kluis_secret *s, const struct kl_rollback_version *planned)
{
    return strcmp(s->version, planned->id) == 0 && s->updated_ms == planned->updated_ms &&
           s->enabled == planned->enabled;
}

/* Compares two enabled versions. The time does not depend on the bytes of the values. */
static bool have_same_content(const struct kluis_secret *a, const struct kluis_secret *b)
{
    volatile uint8_t difference = 0;
    bool same = a->value_len == b->value_len && strcmp(a->content_type, b->content_type) == 0 &&
                a->not_before_s == b->not_before_s && a->expires_s == b->expires_s &&
                a->tags_n == b->tags_n;

    for (size_t i = 0; same && i < a->tags_n; i++) {
        const char *value = kl_cli_tag_of(b, a->tags[i].key);

        same = value != NULL && strcmp(value, a->tags[i].value) == 0;
    }
    for (size_t i = 0; same && i < a->value_len; i++) {
        difference |= (uint8_t)(a->value[i] ^ b->value[i]);
    }
    return same && difference == 0;
}

/* Checks the current version, and reads it into *out unless it is disabled. */
static enum kluis_status read_current(const struct kl_rollback *r,
                                      const struct kl_rollback_object *o, struct kluis_secret **out)
{
    struct kluis_secret_list *list = NULL;
    enum kluis_status st;

    if (o->current.enabled) {
        st = kluis_secret_get(r->cli->client, r->vault, o->name, NULL, 0, out);
        return st == KLUIS_OK && !is_as_planned(*out, &o->current) ? KLUIS_CHANGED : st;
    }
    st = kluis_secret_list_newest(r->cli->client, r->vault, o->name, 1, 0, &list);
    if (st == KLUIS_OK && (list->n == 0 || !is_as_planned(list->items[0], &o->current))) {
        st = KLUIS_CHANGED;
    }
    kluis_secret_list_free(list);
    return st;
}

static enum kluis_status write_copy(const struct kl_rollback *r, struct kl_rollback_object *o,
                                    const struct kluis_secret *target)
{
    const struct kluis_call_options call = {.size = sizeof call, .if_version = o->current.id};
    const struct kluis_secret_options options = {.content_type = target->content_type,
                                                 .tags = target->tags,
                                                 .tags_n = target->tags_n,
                                                 .not_before_s = target->not_before_s,
                                                 .expires_s = target->expires_s};
    struct kluis_secret *written = NULL;
    const enum kluis_status st =
        kluis_secret_set_ex(r->cli->client, r->vault, o->name, target->value, target->value_len,
                            &options, &call, 0, &written);

    if (st == KLUIS_OK) {
        o->written = kl_rollback_version_of(written);
    }
    kluis_secret_free(written);
    return st;
}

/* Reads both versions, and clears o->revert if they are alike. Otherwise copies the target, if the
 * plan is being applied. */
static enum kluis_status compare_and_write(const struct kl_rollback *r,
                                           struct kl_rollback_object *o)
{
    struct kluis_secret *current = NULL, *target = NULL;
    enum kluis_status st = read_current(r, o, &current);

    if (st == KLUIS_OK) {
        st = kluis_secret_get(r->cli->client, r->vault, o->name, o->target.id, 0, &target);
    }
    st = st == KLUIS_OK && !is_as_planned(target, &o->target) ? KLUIS_CHANGED : st;
    if (st == KLUIS_OK && current != NULL && have_same_content(current, target)) {
        o->revert = false;
        /* A bad write that was repeated has left the same bad content in the previous version. */
        if (r->secret != NULL && r->cli->args.text[KL_OPT_VERSION] == NULL) {
            o->reason = KL_ROLLBACK_SAME_CONTENT;
        }
    } else if (st == KLUIS_OK && r->applying) {
        st = write_copy(r, o, target);
    }
    kluis_secret_free(current);
    kluis_secret_free(target);
    return st;
}

enum kluis_status kl_rollback_prepare(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    const bool *given = r->cli->args.given;
    enum kluis_status st;

    /* The versions of a deleted secret cannot be listed until it is recovered. */
    if (o->recover) {
        return KLUIS_OK;
    }
    st = o->revert ? kl_rollback_find_target(r, o) : KLUIS_OK;
    st = st == KLUIS_OK ? kl_rollback_check_older(r, o) : st;
    /* The values are compared before the write in any case, so only a shown plan needs them. */
    if (st == KLUIS_OK && o->revert && (given[KL_OPT_DRY_RUN] || !given[KL_OPT_YES])) {
        st = compare_and_write(r, o);
    }
    return skip_if_changed(o, st);
}

/* Sets `st` to the result of recovering `o`, provided that its deletion is the planned one. The
 * library's functions for the three kinds differ only in their types. */
#define RECOVER(kind, r, o, st)                                                                    \
    do {                                                                                           \
        struct kluis_##kind *found = NULL;                                                         \
                                                                                                   \
        (st) = kluis_##kind##_get_deleted((r)->cli->client, (r)->vault, (o)->name, 0, &found);     \
        if ((st) == KLUIS_OK) {                                                                    \
            (st) = found->deleted_ms == (o)->deleted_ms                                            \
                       ? kluis_##kind##_recover((r)->cli->client, (r)->vault, (o)->name, 0, NULL)  \
                       : KLUIS_CHANGED;                                                            \
        }                                                                                          \
        kluis_##kind##_free(found);                                                                \
    } while (0)

enum kluis_status kl_rollback_recover(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    enum kluis_status st;

    if (!o->recover || o->reason == KL_ROLLBACK_CHANGED) {
        return KLUIS_OK;
    }
    if (o->kind == KL_ROLLBACK_SECRET) {
        RECOVER(secret, r, o, st);
    } else if (o->kind == KL_ROLLBACK_KEY) {
        RECOVER(key, r, o, st);
    } else {
        RECOVER(certificate, r, o, st);
    }
    o->recovered = st == KLUIS_OK;
    return skip_if_changed(o, st);
}

enum kluis_status kl_rollback_revert(const struct kl_rollback *r, struct kl_rollback_object *o)
{
    enum kluis_status st = KLUIS_OK;

    if (o->reason == KL_ROLLBACK_CHANGED) {
        return KLUIS_OK;
    }
    if (o->recovered && o->revert) {
        st = kl_rollback_find_target(r, o);
        /* A deleted secret cannot change, so this change was made after the plan. */
        st = st == KLUIS_OK && o->target.updated_ms > o->deleted_ms ? KLUIS_CHANGED : st;
    }
    st = st == KLUIS_OK && o->recovered ? kl_rollback_check_older(r, o) : st;
    return skip_if_changed(o, st == KLUIS_OK && o->revert ? compare_and_write(r, o) : st);
}
