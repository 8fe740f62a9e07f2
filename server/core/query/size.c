/* Estimates the size of a vault; see size.h. */
#include "server/core/query/size.h"

#include "server/core/query/query.h"

enum {
    STEP_RECORDS = 100,
    SAMPLE_MAX = 128,
    VERSION_KEYS_BYTES = 58, /* The key of a version record, and its 'o' record. */
    VERSION_ID_AT = 1 + KL_ID_LEN,
    EVENT_KEYS_BYTES = 77, /* The key of an event record, and its entry in the index by age. */
    EVENT_PART = 8,
};
enum range { OBJECTS, ITEMS, EVENTS, STAGED_OBJECTS };

struct step {
    struct kl_size_pass *pass;
    const struct kl_view *view;
    struct kl_arena arena;
    struct kl_buf record;
    unsigned records;
    enum kl_status st;
};

/* The first versions of an object in the order of their ids, which are random. */
struct sample {
    struct step *step;
    bool deleted;
    uint64_t wanted, n, bytes;
    uint32_t last_id; /* The first four bytes of the last version id. */
};

void kl_vault_size_note_versions(struct kl_vault_size *size,
                                 const Kluis__Store__ObjectRecord *object)
{
    if (object->deleted_ms == 0 && object->version_count > size->versions) {
        const size_t len = strlen(object->name);

        size->versions = object->version_count;
        memcpy(size->object, object->name, len < sizeof size->object ? len + 1 : 0);
    }
}

static bool visit_version(void *arg, struct kl_bytes key, struct kl_bytes position)
{
    struct sample *sample = arg;
    struct step *s = sample->step;
    Kluis__Store__DeletedVersionRecord *deleted = NULL;
    struct kl_key at;

    if (sample->deleted) {
        s->st = kl_arena_unpack(&s->arena, &kluis__store__deleted_version_record__descriptor,
                                position, &deleted);
        if (s->st != KL_OK) {
            return false;
        }
        position = kl_bytes_of(deleted->position.data, deleted->position.len);
    }
    /* A purged version keeps a record without a position. */
    if (kl_key_at(position, &at)) {
        const enum kl_status st = s->view->get(s->view->ctx, kl_key_bytes(&at), &s->record);

        sample->bytes += st == KL_OK ? s->record.len : 0;
        s->st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    sample->bytes += VERSION_KEYS_BYTES;
    sample->last_id =
        key.len == VERSION_ID_AT + KL_ID_LEN ? kl_get_be32(key.ptr + VERSION_ID_AT) : UINT32_MAX;
    s->records++;
    return ++sample->n < sample->wanted && s->st == KL_OK;
}

static void add_versions(struct step *s, const Kluis__Store__ObjectRecord *object, bool deleted)
{
    const struct kl_bytes id = kl_bytes_of(object->object_id.data, object->object_id.len);
    const struct kl_key from = deleted ? kl_key_versions_deleted_of(id) : kl_key_versions_of(id);
    const struct kl_key to = kl_key_prefix_end(&from);
    uint64_t count = object->version_count;
    struct sample sample = {.step = s,
                            .deleted = deleted,
                            .wanted = deleted || count > SAMPLE_MAX ? SAMPLE_MAX : count};
    const enum kl_status st =
        s->view->scan(s->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit_version, &sample);

    s->st = s->st == KL_OK ? st : s->st;
    if (sample.n < sample.wanted) {
        count = sample.n;
    } else if (deleted) {
        /* No record counts deleted versions, but the density of their ids shows their number. */
        count = (sample.n << 32) / ((uint64_t)sample.last_id + 1);
    }
    s->pass->size.bytes += sample.n == 0 ? 0 : sample.bytes * count / sample.n;
}

static bool visit(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct step *s = arg;
    struct kl_size_pass *pass = s->pass;
    Kluis__Store__ObjectRecord *object = NULL;

    if (s->records++ >= STEP_RECORDS && key.len <= KL_KEY_MAX) {
        memcpy(pass->next.bytes, key.ptr, key.len);
        pass->next.len = key.len;
        return false;
    }
    pass->size.bytes += value.len;
    if (pass->range == EVENTS && value.len >= sizeof(uint64_t)) {
        pass->size.bytes += EVENT_KEYS_BYTES;
        pass->size.event_bytes += value.len + EVENT_KEYS_BYTES;
        pass->last_event_ms = kl_get_be64(value.ptr);
        pass->first_event_ms =
            pass->first_event_ms == 0 ? pass->last_event_ms : pass->first_event_ms;
    }
    if (pass->range == ITEMS || pass->range == EVENTS) {
        return true;
    }
    s->st = kl_arena_unpack(&s->arena, &kluis__store__object_record__descriptor, value, &object);
    if (s->st != KL_OK) {
        return false;
    }
    kl_vault_size_note_versions(&pass->size, object);
    pass->size.may_shrink |= object->deleted_ms != 0 || object->versions_apart;
    add_versions(s, object, false);
    if (s->st == KL_OK && object->versions_apart) {
        add_versions(s, object, true);
    }
    return s->st == KL_OK;
}

static enum kl_status scan_range(struct step *s, const Kluis__Store__VaultRecord *vault)
{
    struct kl_size_pass *pass = s->pass;
    struct kl_bytes id = kl_bytes_of(vault->vault_id.data, vault->vault_id.len);
    Kluis__Store__StagedVaultRecord *staged = NULL;
    const struct kl_key next = pass->next;
    struct kl_key from, to;
    enum kl_status st;

    pass->next.len = 0;
    if (pass->range == STAGED_OBJECTS) {
        st = kl_core_staged_vault(s->view, &s->arena, id, &staged);
        if (st != KL_OK) {
            return st == KL_NOT_FOUND ? KL_OK : st;
        }
        id = kl_bytes_of(staged->staged_id.data, staged->staged_id.len);
        pass->size.may_shrink = true;
    }
    from = pass->range == ITEMS    ? kl_key_items(id)
           : pass->range == EVENTS ? kl_key_events_of(id)
                                   : kl_key_content_of(id);
    to = kl_key_prefix_end(&from);
    /* A restore between two steps gives the vault another id, and so another range. */
    if (next.len != 0 && kl_bytes_eq(kl_bytes_of(next.bytes, from.len), kl_key_bytes(&from))) {
        from = next;
    }
    st = s->view->scan(s->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit, s);
    return st == KL_OK ? s->st : st;
}

/* Notes when the oldest part of the events expires, if they are a noticeable part of the size. */
static enum kl_status note_expiry(struct step *s)
{
    struct kl_size_pass *pass = s->pass;
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st;

    if (pass->size.event_bytes <= pass->size.bytes / EVENT_PART) {
        return KL_OK;
    }
    st = kl_core_group(s->view, &s->arena, &group);
    if (st == KL_OK) {
        pass->size.outdated_ms = pass->first_event_ms - pass->first_event_ms / EVENT_PART +
                                 pass->last_event_ms / EVENT_PART +
                                 KL_EVENTS_KEEP_DAYS * group->day_ms;
    }
    return st;
}

enum kl_status kl_size_pass_step(struct kl_size_pass *pass, const struct kl_view *view,
                                 const char *name)
{
    struct step s = {.pass = pass, .view = view, .record = KL_BUF(KL_RECORD_MAX)};
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    kl_arena_init(&s.arena);
    st = kl_core_vault(view, &s.arena, name, KL_WANT_ANY, &vault);
    while (st == KL_OK && !pass->done && s.records < STEP_RECORDS) {
        st = scan_range(&s, vault);
        pass->range += pass->next.len == 0;
        pass->done = pass->range > STAGED_OBJECTS;
    }
    if (st == KL_OK && pass->done) {
        pass->size.bytes += kluis__store__vault_record__get_packed_size(vault);
        pass->size.deleted = vault->deleted_ms != 0;
        pass->size.may_shrink |= pass->size.deleted;
        st = note_expiry(&s);
    }
    kl_buf_wipe(&s.record);
    kl_arena_done(&s.arena);
    return st;
}
