/*
 * Brings one object of the target up to date with its source. The final comparison takes the same
 * steps, but also compares the values, and reports the first change that it would have to make.
 */
#include "client/cli/migrate/migrate.h"
#include "client/cli/util/times.h"
#include "common/names.h"

#include <string.h>

struct copy {
    struct kl_migrate_worker *w;
    struct kl_migrate_versions source, target;
    bool force, dry_run;
    const char *head_key;            /* The target's current version, or NULL. */
    const char *head_id;             /* The id of its original, or NULL. */
    uint64_t serial;                 /* The highest serial in the target. */
    struct kl_migrate_versions held; /* The copies that this run has written disabled, for now. */
    bool changed;
};

static bool is_certificate(const struct copy *c)
{
    return c->w->object->kind == KL_MIGRATE_CERTIFICATE;
}

static bool differs(const struct copy *c, const struct kl_migrate_version *v, const char *how)
{
    c->w->object->result = KL_MIGRATE_DIFFERS;
    return kl_migrate_fail(c->w, KL_CLI_CONFLICT,
                           "%s%s %s; if the source changed meanwhile, run the command again",
                           v == NULL ? "the policy" : "version ", v == NULL ? "" : v->key, how);
}

/* Reads the value of a source version, unless that has been tried. */
static bool load(const struct copy *c, struct kl_migrate_version *v)
{
    return v->unreadable != NULL || v->value.ptr != NULL || c->w->run->source.read(c->w, v);
}

/* Sets *same to whether both values can be read and are equal. */
static bool same_value(const struct copy *c, struct kl_migrate_version *from,
                       struct kl_migrate_version *to, bool *same)
{
    *same = false;
    if (is_certificate(c)) {
        *same = memcmp(from->thumbprint, to->thumbprint, sizeof to->thumbprint) == 0;
        return true;
    }
    if (!to->enabled) {
        return true;
    }
    if (!load(c, from) || (to->value.ptr == NULL && !kl_migrate_target_read(c->w, to))) {
        return false;
    }
    *same = from->unreadable == NULL && from->value.len == to->value.len &&
            memcmp(from->value.ptr, to->value.ptr, to->value.len) == 0;
    return true;
}

/* ---------------------------------------------------------------- matching versions */

static void pair(struct kl_migrate_version *from, struct kl_migrate_version *to)
{
    from->copy = to;
    to->original = from;
    to->id = from->id;
}

/* Finds the original of a version whose own tags left no room for KL_MIGRATE_TAG. It compares
 * values, and tags if a value cannot be read. Only the value can vouch for an enabled current
 * version, which may be another writer's. */
static bool match_untagged(struct copy *c, struct kl_migrate_version *to)
{
    const bool is_head = to == &c->target.at[c->target.n - 1];
    struct kl_migrate_version *by_tags = NULL, *again = NULL;

    for (size_t i = 0; i < c->source.n; i++) {
        struct kl_migrate_version *from = &c->source.at[i];
        bool same = false;

        if (!same_value(c, from, to, &same)) {
            return false;
        }
        if (same && from->copy == NULL) {
            pair(from, to);
            return true;
        }
        again = same ? from : again;
        if (!is_certificate(c) && from->copy == NULL && kl_migrate_same_tags(from, to) &&
            (!to->enabled || (from->unreadable != NULL && !is_head)) &&
            (by_tags == NULL || (by_tags->enabled && !from->enabled))) {
            by_tags = from;
        }
    }
    if (again != NULL || by_tags != NULL) {
        pair(again != NULL ? again : by_tags, to);
        /* Without a checksum, a disabled copy of an enabled version may be a user's decision. */
        to->edited = !to->enabled && to->original->enabled;
    }
    return true;
}

static bool match(struct copy *c)
{
    json_t *ids = kl_cli_must(json_object());
    json_t *tags = kl_cli_must(json_object());
    bool ok = true;

    for (size_t i = 0; i < c->source.n; i++) {
        kl_cli_put(ids, c->source.at[i].id, json_integer((json_int_t)i));
    }
    for (size_t i = 0; i < c->target.n; i++) {
        struct kl_migrate_version *to = &c->target.at[i];
        const char *tag;

        if (to->id == NULL) {
            continue;
        }
        tag = kl_cli_format(&c->w->cli, "%s %llu", to->id, (unsigned long long)to->serial);
        c->serial = to->serial > c->serial ? to->serial : c->serial;
        if (json_object_get(tags, tag) != NULL) {
            to->id = NULL; /* Another writer inherited the tag from the previous version. */
        } else if (!c->w->run->unversioned && json_object_get(ids, to->id) != NULL) {
            pair(&c->source.at[json_integer_value(json_object_get(ids, to->id))], to);
        }
        kl_cli_put(tags, tag, json_true());
    }
    json_decref(ids);
    json_decref(tags);
    for (size_t i = 0; ok && i < c->target.n; i++) {
        struct kl_migrate_version *to = &c->target.at[i];

        ok = to->tagged || to->tags_n < KL_TAGS_MAX || match_untagged(c, to);
    }
    return ok;
}

/* Decides whether the target's current version has the value of a source without versions. */
static bool match_unversioned(struct copy *c)
{
    struct kl_migrate_version *head = &c->target.at[c->target.n - 1];
    bool same = false;

    if (head->id != NULL && !same_value(c, &c->source.at[0], head, &same)) {
        return false;
    }
    if (same) {
        pair(&c->source.at[0], head);
    }
    c->head_id = same ? head->id : NULL;
    return true;
}

/* Refuses to write over the work of another writer. */
static bool check_conflicts(const struct copy *c)
{
    const struct kl_migrate_version *head = &c->target.at[c->target.n - 1];
    const char *why = head->id != NULL ? NULL
                      : c->serial != 0 ? "the target has a newer version from another writer"
                                       : "the target has an object of this name from elsewhere";

    for (size_t i = 0; why == NULL && i < c->target.n; i++) {
        const struct kl_migrate_version *to = &c->target.at[i];

        if (to->edited &&
            (to->original == NULL ? to == head : !kl_migrate_same_attributes(to->original, to))) {
            why = kl_cli_format(&c->w->cli, "version %s was changed in the target", to->key);
        }
    }
    if (why == NULL) {
        return true;
    }
    c->w->object->result = KL_MIGRATE_CONFLICT;
    return kl_migrate_fail(c->w, KL_CLI_CONFLICT, "%s; use --force to make it follow the source",
                           why);
}

/* ---------------------------------------------------------------- writing */

static bool add(struct copy *c, struct kl_migrate_version *v)
{
    if (c->w->run->comparing) {
        return differs(c, v, v->copy == NULL ? "is not in the target" : "is not current there");
    }
    if (!kl_migrate_target_write(c->w, v, ++c->serial, &c->head_key)) {
        return false;
    }
    c->head_id = v->id;
    c->w->object->written++;
    c->changed = true;
    return true;
}

static void leave_out(const struct copy *c, const struct kl_migrate_version *v, const char *why)
{
    c->w->object->left_out++;
    c->w->object->incomplete |= !v->removed;
    kl_migrate_remark(c->w->object, kl_cli_format(&c->w->cli, "version %s %s", v->key, why));
}

/* Adds an old version. It is the current one until the next is written, and stays so if the run
 * ends. With `hold` it is therefore disabled, until release_held() enables it. */
static bool add_old(struct copy *c, struct kl_migrate_version *v, bool hold)
{
    struct kl_migrate_version disabled = *v;

    if (!hold || !v->enabled || c->dry_run) {
        return add(c, v);
    }
    disabled.enabled = false;
    if (!add(c, &disabled)) {
        return false;
    }
    *kl_migrate_version_add(&c->w->cli, &c->held) =
        (struct kl_migrate_version){.key = c->head_key, .serial = c->serial, .original = v};
    return true;
}

/* Enables the held copies. After an interruption, update_versions() of the next run does that. */
static bool release_held(const struct copy *c)
{
    for (size_t i = 0; i < c->held.n; i++) {
        if (!kl_migrate_target_update(c->w, &c->held.at[i], c->held.at[i].original)) {
            return false;
        }
    }
    return true;
}

/* Adds an old version, or leaves it out if the target refuses it against the prediction. */
static bool add_or_leave_out(struct copy *c, struct kl_migrate_version *v, bool hold)
{
    struct kl_migrate_object *object = c->w->object;

    if (add_old(c, v, hold)) {
        return true;
    }
    if (c->w->code != KL_CLI_BAD_INPUT) {
        return false;
    }
    /* The comparison must know that this version is missing on purpose. */
    object->refused = object->refused == NULL ? kl_cli_must(json_object()) : object->refused;
    kl_cli_put(object->refused, v->id,
               json_string_nocheck(kl_cli_format(&c->w->cli, "was refused (%s)", c->w->why)));
    leave_out(c, v, kl_migrate_text(object->refused, v->id));
    return true;
}

/* Adds the missing versions before the current one. Such a version may be read meanwhile only if it
 * is newer than an earlier copy that applications can read already. */
static bool add_older(struct copy *c)
{
    const struct kl_migrate_version *head =
        c->target.n == 0 ? NULL : &c->target.at[c->target.n - 1];
    const bool in_use = head != NULL && head->id != NULL && head->enabled;
    uint64_t copied_up_to = 0;

    for (size_t i = 0; i < c->source.n; i++) {
        copied_up_to = c->source.at[i].copy != NULL ? c->source.at[i].order : copied_up_to;
    }
    for (size_t i = 0; i + 1 < c->source.n; i++) {
        struct kl_migrate_version *v = &c->source.at[i];
        const char *why;

        if (v->copy != NULL) {
            continue;
        }
        if (!load(c, v)) {
            return false;
        }
        why = v->unreadable != NULL
                  ? v->unreadable
                  : json_string_value(json_object_get(c->w->object->refused, v->id));
        if (why == NULL && !kl_migrate_target_would_refuse(c->w, v, &why)) {
            return false;
        }
        if (why == NULL && v->order < copied_up_to && !c->force) {
            /* Adding it makes the reads of applications fail for a moment. */
            why = "is older than the copied versions, so only --force adds it";
        }
        if (why != NULL) {
            leave_out(c, v, why);
        } else if (!add_or_leave_out(c, v, !in_use || v->order < copied_up_to)) {
            return false;
        }
    }
    return true;
}

static bool head_is(const struct copy *c, const char *id)
{
    return c->head_id != NULL && strcmp(c->head_id, id) == 0;
}

/* Reads and checks the current version, unless the target has it already. This comes before any
 * write, so that an old value never stays current in its place. */
static bool check_current(struct copy *c, struct kl_migrate_version *current)
{
    const char *why = NULL;

    if ((!head_is(c, current->id) && !load(c, current)) ||
        (current->unreadable == NULL && !kl_migrate_target_would_refuse(c->w, current, &why))) {
        return false;
    }
    return why == NULL || kl_migrate_fail(c->w, KL_CLI_BAD_INPUT,
                                          "the current version %s; change it in the source", why);
}

static bool add_versions(struct copy *c)
{
    struct kl_migrate_version *current = &c->source.at[c->source.n - 1];
    struct kl_migrate_version placeholder = {
        .key = current->key,
        .id = kl_cli_format(&c->w->cli, "%s:unreadable", current->id),
        .content_type = "",
        .value = kl_bytes_str("")};

    if (!check_current(c, current)) {
        return false;
    }
    if (is_certificate(c) && current->unreadable != NULL) {
        for (size_t i = 0; i < c->source.n; i++) {
            const struct kl_migrate_version *v = &c->source.at[i];

            if (v->copy == NULL) {
                leave_out(c, v, v == current ? v->unreadable : "precedes an unreadable version");
            }
        }
        if (c->head_key != NULL && !head_is(c, current->id)) {
            kl_migrate_note(c->w->object, "another version stays current in the target");
        }
        return true;
    }
    if (!add_older(c) || (!head_is(c, current->id) && !load(c, current))) {
        return false;
    }
    if (head_is(c, current->id)) {
        return true;
    }
    if (current->unreadable == NULL) {
        return add(c, current);
    }
    if (current->copy == NULL) {
        leave_out(c, current, current->unreadable);
    }
    if (c->head_key == NULL) {
        return true;
    }
    kl_migrate_remark(c->w->object, "an empty, disabled version stands for the current version");
    return head_is(c, placeholder.id) || add(c, &placeholder);
}

static bool disable(struct copy *c, const struct kl_migrate_version *to)
{
    struct kl_migrate_version disabled = *to;

    disabled.enabled = false;
    c->changed = true;
    return kl_migrate_target_update(c->w, to, &disabled);
}

/* Disables the copies whose original is gone, because a source removes a leaked value in this way.
 * It names the other versions that can be read in the target and not in the source. */
static bool disable_orphans(struct copy *c)
{
    size_t foreign = 0;

    for (size_t i = 0; i < c->target.n; i++) {
        const struct kl_migrate_version *to = &c->target.at[i];

        if (to->original != NULL || !to->enabled) {
            continue;
        }
        if (to->id == NULL) {
            foreign++;
        } else if (to->edited && !c->force) {
            kl_migrate_note(c->w->object,
                            kl_cli_format(&c->w->cli,
                                          "the source no longer has the target's version %s, which "
                                          "was changed there, so only --force disables it",
                                          to->key));
        } else if (c->w->run->comparing) {
            return differs(c, to, "of the target is no longer in the source");
        } else if (disable(c, to)) {
            c->w->object->disabled++;
        } else {
            return false;
        }
    }
    if (foreign != 0) {
        kl_migrate_remark(
            c->w->object,
            kl_cli_format(&c->w->cli,
                          "enabled versions in the target that match no version of the source: %zu",
                          foreign));
    }
    return true;
}

/* Names a copy that stays readable although the source no longer releases its value. */
static void note_withdrawn(const struct copy *c)
{
    const char *newest = NULL;
    size_t n = 0;

    for (size_t i = 0; i < c->target.n; i++) {
        const struct kl_migrate_version *to = &c->target.at[i];

        if (to->enabled && to->id != NULL && (to->original == NULL || !to->original->enabled)) {
            newest = to->key;
            n++;
        }
    }
    if (n != 0) {
        kl_migrate_note(c->w->object,
                        kl_cli_format(&c->w->cli,
                                      "copies that stay enabled although the source no longer "
                                      "releases them: %zu, such as %s",
                                      n, newest));
    }
}

/* Gives a copy the attributes of its original. */
static bool update_version(struct copy *c, const struct kl_migrate_version *to)
{
    const struct kl_migrate_version *from = to->original;
    const char *why;

    /* An edit that the source has made too only needs a new checksum. */
    if (kl_migrate_same_attributes(from, to) && (!to->edited || c->w->run->comparing)) {
        return true;
    }
    why = kl_migrate_target_bad_attributes(c->w, from);
    if (why != NULL) {
        kl_migrate_note(c->w->object,
                        kl_cli_format(&c->w->cli, "version %s %s, so its copy keeps its attributes",
                                      from->key, why));
        return from->enabled || !to->enabled || disable(c, to);
    }
    if (c->w->run->comparing) {
        return differs(c, from, "has other attributes in the target");
    }
    c->changed = true;
    return kl_migrate_target_update(c->w, to, from);
}

static bool update_versions(struct copy *c)
{
    /* A dry run has no second pass, so it compares the values now. */
    const bool compare = c->w->run->comparing || c->dry_run;

    for (size_t i = 0; i < c->target.n; i++) {
        struct kl_migrate_version *to = &c->target.at[i];
        struct kl_migrate_version *from = to->original;
        bool same = true;

        if (from == NULL) {
            continue;
        }
        if (!update_version(c, to) ||
            (compare && to->enabled && from->enabled && !same_value(c, from, to, &same))) {
            return false;
        }
        if (!same) {
            return differs(c, from, "has another value in the target");
        }
    }
    return true;
}

static bool has_expired(const struct kl_migrate_version *v)
{
    const uint64_t until_s = v->copy != NULL ? v->copy->valid_until_s : v->valid_until_s;

    return until_s != 0 && until_s <= kl_cli_wall_ms() / 1000;
}

static bool update_policy(struct copy *c)
{
    const struct kl_migrate_version *current = &c->source.at[c->source.n - 1];
    struct kl_migrate_worker *w = c->w;
    const char *text = NULL;
    bool same = false;

    if (!is_certificate(c) || !head_is(c, current->id)) {
        return true;
    }
    if (!w->run->source.policy(w, &text) ||
        !kl_migrate_target_policy(w, text, has_expired(current), &same)) {
        return false;
    }
    c->changed = c->changed || !same;
    return same || !w->run->comparing || differs(c, NULL, "is not the same in the target");
}

static bool copy_object(struct copy *c)
{
    struct kl_migrate_worker *w = c->w;

    if (!w->run->source.versions(w, &c->source) || !kl_migrate_target_versions(w, &c->target) ||
        !match(c)) {
        return false;
    }
    if (c->source.n == 0) {
        kl_migrate_remark(w->object, "the source has no version with a value");
        if (is_certificate(c)) { /* A missing list is no proof that its versions are gone. */
            w->object->incomplete = true;
            note_withdrawn(c);
            return true;
        }
        return disable_orphans(c);
    }
    if (c->target.n != 0) {
        const struct kl_migrate_version *head = &c->target.at[c->target.n - 1];

        c->head_key = head->key;
        c->head_id = head->edited && head->original == NULL ? NULL : head->id;
        if ((w->run->unversioned && !match_unversioned(c)) || (!c->force && !check_conflicts(c))) {
            note_withdrawn(c);
            return false;
        }
    }
    /* New versions come first, so that a rotation does not disable the old value too early. */
    if (!add_versions(c)) {
        note_withdrawn(c);
        return false;
    }
    return release_held(c) && disable_orphans(c) && update_versions(c) && update_policy(c);
}

static void record_failure(struct kl_migrate_worker *w)
{
    struct kl_migrate_object *object = w->object;

    if (object->result != KL_MIGRATE_CONFLICT && object->result != KL_MIGRATE_DIFFERS) {
        /* The end of the run is no fault of an object, unless it is left half written. */
        if (atomic_load(&w->run->stop) && (w->run->comparing || object->written == 0)) {
            kl_migrate_note(object, "the run ended before this object was compared");
            return;
        }
        object->result = KL_MIGRATE_FAILED;
    }
    object->code = w->code;
    kl_migrate_note(object, w->why);
}

void kl_migrate_copy(struct kl_migrate_worker *w)
{
    struct kl_migrate_object *object = w->object;
    struct copy c = {.w = w,
                     .force = w->cli.args.given[KL_OPT_FORCE],
                     .dry_run = w->cli.args.given[KL_OPT_DRY_RUN]};

    kl_buf_clear(&object->detail);
    object->left_out = 0;
    object->incomplete = false;
    if (!copy_object(&c)) {
        record_failure(w);
    } else if (!w->run->comparing || object->result == KL_MIGRATE_NOT_TRIED) {
        object->result = c.head_key == NULL ? KL_MIGRATE_UNREADABLE
                         : c.target.n == 0  ? KL_MIGRATE_CREATED
                         : c.changed        ? KL_MIGRATE_UPDATED
                                            : KL_MIGRATE_UNCHANGED;
    }
    if (object->disabled != 0) {
        kl_migrate_remark(
            object,
            kl_cli_format(&w->cli, "versions disabled because the source no longer has them: %zu",
                          object->disabled));
    }
}
