/* Carries revocations from other vaults to a restored CA; see crl_inherit.h. */
#include "server/handlers/certificates/crl_inherit.h"

#include "common/hash.h"
#include "server/core/move/departed.h"
#include "server/handlers/backup/revocations.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl_item.h"
#include "server/handlers/objects/objects.h"

#include <stdio.h>
#include <strings.h>

enum {
    AUTHORITIES_MAX = 1024, /* Further CAs of one restore are only counted, as lacking. */
    NAMED_MAX = 10,         /* The most CAs that the report names. */
    NAMES_SIZE = NAMED_MAX * (KL_OBJECT_NAME_MAX + 2) + 32,
    RESTARTS_MAX = 3,  /* How often vault moves may restart the search for one CA. */
    GRANTS_MAX = 8192, /* A CA whose issuers have more DNS names counts as changed. */
    COMPROMISED_MAX = 2 * KL_CRL_COMPROMISED_MAX,
    /* These stay below the sizes that VaultSwap accepts (server/core/apply/stage.c). */
    ITEM_BYTES_MAX = 220 << 10,
    VAULT_BYTES_MAX = 3 << 20,
    ENTRY_BYTES_MIN = 33, /* The packed size of an inherited entry without a reason. */
};

/* ---- sets of revocations ---- */

struct set {
    struct kl_call *call;
    struct member {
        struct kl_crl_entry entry;
        uint64_t expires_s;
        bool known; /* The restored CA has this entry already, or has no room for it. */
    } members[KL_CRL_ENTRIES_MAX];
    size_t n;
    uint64_t compromised[COMPROMISED_MAX];
    size_t compromised_n, compromised_known;
    bool incomplete;
};

static struct set *set_new(struct kl_call *call)
{
    struct set *s = kl_arena_alloc(call->arena, sizeof *s);

    if (s != NULL) {
        s->call = call;
    }
    return s;
}

/* Gives a revocation for keyCompromise the place of a new one with another reason, if any. */
static void displace(struct set *s, const struct kl_crl_entry *entry, uint64_t expires_s)
{
    for (struct member *m = s->members; m < s->members + s->n; m++) {
        if (!m->known && m->entry.reason != KL_CRL_KEY_COMPROMISE) {
            *m = (struct member){*entry, expires_s, false};
            return;
        }
    }
}

static void add_entry(struct set *s, const struct kl_crl_entry *entry, uint64_t expires_s)
{
    size_t i = 0;

    if (expires_s + KL_CRL_VALID_DAYS * KL_DAY_MS / 1000 < kl_call_earlier_ms(s->call) / 1000) {
        return;
    }
    while (i < s->n && memcmp(s->members[i].entry.serial, entry->serial, KL_SERIAL_LEN) != 0) {
        i++;
    }
    if (i == KL_CRL_ENTRIES_MAX) {
        s->incomplete = true;
        if (entry->reason == KL_CRL_KEY_COMPROMISE) {
            displace(s, entry, expires_s);
        }
    } else if (i == s->n) {
        s->members[s->n++] = (struct member){*entry, expires_s, false};
    } else if (entry->reason == KL_CRL_KEY_COMPROMISE &&
               s->members[i].entry.reason != KL_CRL_KEY_COMPROMISE) {
        s->members[i] = (struct member){*entry, expires_s, false};
    }
}

static void add_compromised(struct set *s, uint64_t fingerprint)
{
    size_t i = 0;

    while (i < s->compromised_n && s->compromised[i] != fingerprint) {
        i++;
    }
    if (i == COMPROMISED_MAX) {
        s->incomplete = true;
    } else if (i == s->compromised_n) {
        s->compromised[s->compromised_n++] = fingerprint;
    }
}

static enum kl_status add_crls(struct set *s, const Kluis__Item__Crls *crls)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < crls->n_lists; i++) {
        struct kl_crl_entry *entries = NULL;

        st = kl_crls_entries(s->call->arena, crls->lists[i], &entries);
        for (size_t k = 0; st == KL_OK && k < crls->lists[i]->n_expires_s; k++) {
            add_entry(s, &entries[k], crls->lists[i]->expires_s[k]);
        }
    }
    for (size_t i = 0; st == KL_OK && i < crls->n_inherited; i++) {
        struct kl_crl_entry entry;

        st = kl_crls_inherited(crls->inherited[i], &entry);
        if (st == KL_OK) {
            add_entry(s, &entry, crls->inherited[i]->expires_s);
        }
    }
    for (size_t i = 0; i < crls->n_compromised; i++) {
        add_compromised(s, crls->compromised[i]);
    }
    return st;
}

static enum kl_status add_packed(struct set *s, ProtobufCBinaryData packed)
{
    Kluis__Item__Crls *crls = NULL;
    const enum kl_status st =
        kl_arena_unpack(s->call->arena, &kluis__item__crls__descriptor, kl_pb_view(packed), &crls);

    return st == KL_OK ? add_crls(s, crls) : st;
}

/* Packs the members that are not marked as known into a Crls message. */
static enum kl_status pack_news(struct set *s, struct kl_bytes *out)
{
    Kluis__Item__Crls crls = KLUIS__ITEM__CRLS__INIT;

    crls.inherited = kl_arena_messages(s->call->arena, &kluis__item__crls__entry__descriptor, s->n);
    if (crls.inherited == NULL) {
        return KL_NO_MEMORY;
    }
    for (const struct member *m = s->members; m < s->members + s->n; m++) {
        if (!m->known) {
            Kluis__Item__Crls__Entry *to = crls.inherited[crls.n_inherited++];

            to->serial = kl_pb_data(kl_bytes_of(m->entry.serial, KL_SERIAL_LEN));
            to->revoked_s = m->entry.revoked_s;
            to->reason = (uint32_t)m->entry.reason;
            to->expires_s = m->expires_s;
        }
    }
    crls.compromised = s->compromised + s->compromised_known;
    crls.n_compromised = s->compromised_n - s->compromised_known;
    return kl_arena_pack(s->call->arena, &crls.base, out);
}

/* Leaves up to n members out of the news. Revocations for keyCompromise are the last to go. */
static void drop_news(struct set *s, size_t n)
{
    for (int pass = 0; pass < 2; pass++) {
        for (struct member *m = s->members; n != 0 && m < s->members + s->n; m++) {
            if (!m->known && (pass == 1 || m->entry.reason != KL_CRL_KEY_COMPROMISE)) {
                m->known = true;
                n--;
            }
        }
    }
    s->incomplete = true;
}

/* ---- the names that a CA signs ---- */

/* The hashes of FindRevocationsRequest.grants. */
struct grants {
    struct kl_arena *arena;
    const char *ca;
    uint32_t hashes[GRANTS_MAX];
    size_t n;
    enum kl_status st;
};

static bool visit_issuer(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct grants *g = arg;
    const struct kl_arena_mark mark = kl_arena_mark(g->arena);
    Kluis__Item__Issuer *issuer = NULL;

    g->st = kl_item_unpack(g->arena, item, &issuer);
    if (g->st == KL_OK && !issuer->disabled && strcasecmp(issuer->ca, g->ca) == 0) {
        for (size_t i = 0; i < issuer->n_dns_names && g->n < GRANTS_MAX; i++) {
            const char *name = issuer->dns_names[i];

            g->hashes[g->n++] = kl_hash(kl_hash(KL_HASH_START, item->name, strlen(item->name) + 1),
                                        name, strlen(name));
        }
    }
    kl_arena_rewind(g->arena, mark);
    return g->st == KL_OK;
}

static enum kl_status read_grants(struct kl_arena *arena, const struct kl_view *view,
                                  struct kl_bytes vault_id, const char *ca, struct grants **out)
{
    struct grants *g = kl_arena_alloc(arena, sizeof *g);
    enum kl_status st;

    if (g == NULL) {
        return KL_NO_MEMORY;
    }
    g->arena = arena;
    g->ca = ca;
    *out = g;
    st = kl_core_items(view, vault_id, KL_ITEM_ISSUER, "", visit_issuer, g);
    return st == KL_OK ? g->st : st;
}

static bool has_grants(const struct grants *g, const uint32_t *hashes, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        size_t k = 0;

        while (k < g->n && g->hashes[k] != hashes[i]) {
            k++;
        }
        if (k == g->n) {
            return false;
        }
    }
    return n < GRANTS_MAX;
}

/* ---- the search in one group ---- */

struct search {
    const Kluis__V1__FindRevocationsRequest *request;
    struct set *found;
    bool has_original, withdrawn;
    enum kl_status st;
};

/* Returns true if a vault's CA of the requested name is the restored one. Its lists show that even
 * after a purge, and its record even after all keys of the backup were replaced. */
static bool is_same_ca(const struct kl_crls *a, const Kluis__V1__FindRevocationsRequest *req)
{
    bool outdated = false;

    for (size_t at = 0; at + KL_CRL_KEY_ID_LEN <= req->key_ids.len; at += KL_CRL_KEY_ID_LEN) {
        if (kl_crls_list_of(a, req->key_ids.data + at, &outdated) != NULL) {
            return true;
        }
    }
    return kl_is_ca(a->object) && a->object->created_ms == req->created_ms;
}

static enum kl_status search_vault(struct search *s, const Kluis__Store__VaultRecord *vault)
{
    const Kluis__V1__FindRevocationsRequest *req = s->request;
    struct kl_call *call = s->found->call;
    const struct kl_view *view = &call->read->view;
    const struct kl_bytes id = kl_pb_view(vault->vault_id);
    struct kl_crls a = {.call = call, .name = req->name};
    enum kl_status st = kl_core_item(view, call->arena, id, KL_ITEM_CRL, a.name, &a.item.record);

    st = st == KL_OK ? kl_item_unpack(call->arena, a.item.record, &a.item.value) : st;
    if (st == KL_OK || st == KL_NOT_FOUND) {
        st = kl_core_object(view, call->arena, id, KL_KIND_CERTIFICATE, a.name, KL_WANT_ANY,
                            &a.object);
    }
    st = st == KL_NOT_FOUND ? KL_OK : st;
    if (st != KL_OK || !is_same_ca(&a, req)) {
        return st;
    }
    /* A vault that was created or filled after the backup is itself only a copy. */
    if (kl_vault_tag(vault->name) == req->vault_tag && vault->created_ms <= req->backup_ms &&
        vault->restored_ms <= req->backup_ms) {
        struct grants *now = NULL;

        st = read_grants(call->arena, view, id, a.name, &now);
        if (st != KL_OK) {
            return st;
        }
        s->has_original = true;
        s->withdrawn |= !has_grants(now, req->grants, req->n_grants);
    }
    return add_crls(s->found, kl_crls_stored(&a));
}

static bool visit_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct search *s = arg;
    struct kl_call *call = s->found->call;
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);

    s->st = kl_call_awaited(call);
    if (s->st == KL_OK && strcasecmp(vault->subscription, s->request->subscription) == 0) {
        s->st = search_vault(s, vault);
    }
    kl_arena_rewind(call->arena, mark);
    return s->st == KL_OK;
}

enum kl_status kl_plan_internal_find_revocations(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__FindRevocationsResponse *r = kl_response(call);
    struct search s = {.request = (const void *)call->request, .found = set_new(call)};
    const struct kl_departed departed = {call->read->view, kl_group_id(call->group),
                                         s.request->since_ms};
    struct kl_bytes packed = {NULL, 0};
    const char *why = "";
    enum kl_status st = kl_object_name_check(s.request->name, &why);

    if (st != KL_OK) {
        return kl_call_field(call, st, "name", why);
    }
    if (r == NULL || s.found == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_departed_search(&departed, false, visit_vault, &s);
    st = st == KL_OK ? s.st : st;
    st = st == KL_OK ? pack_news(s.found, &packed) : st;
    r->revocations = kl_pb_data(packed);
    r->has_original = s.has_original;
    r->withdrawn = s.withdrawn;
    r->truncated = s.found->incomplete;
    return st == KL_OK ? kl_answer_ok(call, plan) : st;
}

/* ---- the restored CAs ---- */

struct authority {
    struct authority *next;
    char name[KL_OBJECT_NAME_MAX + 1];
    uint64_t created_ms;
    uint8_t key_ids[KL_CRL_KEYS_MAX][KL_CRL_KEY_ID_LEN];
    size_t keys_n;
    bool kept; /* It has all revocations of the original. */
};

struct kl_inheritance {
    struct kl_call *call;
    Kluis__Store__VaultRecord *target;
    struct kl_bytes staged_id; /* Empty for the restore of one object. */
    uint32_t vault_tag;
    uint64_t backup_ms;
    struct authority *authorities; /* The one that was added last comes first. */
    size_t n, left_out;
    enum kl_status st; /* The result of a scan's callback. */

    bool may_undo;
    kl_inherited_fn then;
    void *callers_state;
    uint64_t give_up_us;
    bool failed[KL_GROUPS_MAX]; /* The group has not answered, and is not asked again. */
    size_t vault_bytes;         /* The size of the lists that the restore has to join. */

    /* The remaining members belong to the CA whose search is in progress. */
    struct authority *current;
    struct kl_arena_mark mark;
    uint16_t group;    /* The group that was asked last. */
    uint64_t since_ms; /* As in FindRevocationsRequest. */
    unsigned restarts;
    struct set *set;
    struct grants *grants;         /* Those of the backup, or NULL if they need no comparison. */
    Kluis__Store__ItemRecord *own; /* The target's item, or NULL. */
    size_t item_bytes;
};

struct kl_inheritance *kl_inheritance_new(struct kl_call *call, Kluis__Store__VaultRecord *target,
                                          uint32_t vault_tag, uint64_t backup_ms)
{
    struct kl_inheritance *h = kl_arena_alloc(call->arena, sizeof *h);

    if (h != NULL) {
        *h = (struct kl_inheritance){
            .call = call, .target = target, .vault_tag = vault_tag, .backup_ms = backup_ms};
    }
    return h;
}

enum kl_status kl_inheritance_add(struct kl_inheritance *h, const char *name, uint64_t created_ms)
{
    struct authority *a = kl_arena_alloc(h->call->arena, sizeof *a);

    if (a == NULL) {
        return KL_NO_MEMORY;
    }
    (void)snprintf(a->name, sizeof a->name, "%s", name);
    a->created_ms = created_ms;
    a->next = h->authorities;
    h->authorities = a;
    h->n++;
    return KL_OK;
}

enum kl_status kl_inheritance_add_key(struct kl_inheritance *h,
                                      const Kluis__Store__VersionMeta *version)
{
    struct authority *a = h->authorities;
    enum kl_status st;
    size_t i = 0;

    if (a->keys_n == KL_CRL_KEYS_MAX || version->certificate.len == 0) {
        return KL_OK;
    }
    st = kl_crl_key_id(kl_pb_view(version->certificate), a->key_ids[a->keys_n]);
    while (memcmp(a->key_ids[i], a->key_ids[a->keys_n], KL_CRL_KEY_ID_LEN) != 0) {
        i++;
    }
    a->keys_n += st == KL_OK && i == a->keys_n;
    return st;
}

static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct kl_inheritance *h = arg;

    h->st = kl_inheritance_add_key(h, version->meta);
    return h->st == KL_OK;
}

static bool visit_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct kl_inheritance *h = arg;
    enum kl_status st = KL_OK;

    if (kl_is_ca(object) && h->n == AUTHORITIES_MAX) {
        h->left_out++;
    } else if (kl_is_ca(object)) {
        st = kl_inheritance_add(h, kl_object_name(object, name), object->created_ms);
        st = st == KL_OK ? kl_ca_each_version(h->call, object, visit_version, h) : st;
    }
    h->st = st == KL_OK ? h->st : st;
    return h->st == KL_OK;
}

enum kl_status kl_inheritance_add_vault(struct kl_inheritance *h, struct kl_bytes staged_id)
{
    enum kl_status st = KL_OK;

    h->staged_id = staged_id;
    for (enum kl_want want = KL_WANT_LIVE; st == KL_OK && want <= KL_WANT_DELETED; want++) {
        st = kl_core_objects(&h->call->read->view, staged_id, KL_KIND_CERTIFICATE, want, "",
                             visit_object, h);
        st = st == KL_OK ? h->st : st;
    }
    return st;
}

/* Writes the names of the CAs that may lack revocations. Returns false if there are none. */
static bool name_lacking(const struct kl_inheritance *h, char names[NAMES_SIZE])
{
    size_t len = 0, named = 0, more = h->left_out;

    for (const struct authority *a = h->authorities; a != NULL; a = a->next) {
        if (!a->kept && named == NAMED_MAX) {
            more++;
        } else if (!a->kept) {
            len += (size_t)snprintf(names + len, NAMES_SIZE - len, "%s%s", named++ == 0 ? "" : ", ",
                                    a->name);
        }
    }
    if (more != 0) {
        (void)snprintf(names + len, NAMES_SIZE - len, "%s%zu others", named == 0 ? "" : " and ",
                       more);
    }
    return named + more != 0;
}

char *kl_inheritance_report(const struct kl_inheritance *h)
{
    char names[NAMES_SIZE] = "";

    if (name_lacking(h, names)) {
        h->call->alarming = true;
        (void)snprintf(h->call->note, sizeof h->call->note,
                       "a restored CA may lack revocations vault=%s authorities=\"%.300s\"",
                       h->target->name, names);
    }
    return kl_arena_text(h->call->arena, names);
}

/* ---- the steps of the restore ---- */

static enum kl_status read_known(struct kl_inheritance *h, const struct kl_view *view,
                                 struct kl_bytes vault_id, Kluis__Store__ItemRecord **item)
{
    const enum kl_status st =
        kl_core_item(view, h->call->arena, vault_id, KL_ITEM_CRL, h->current->name, item);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    h->item_bytes += (*item)->value.len;
    return add_packed(h->set, (*item)->value);
}

/* Starts the set of the current CA with the revocations of the target and of the backup. */
static enum kl_status begin_search(struct kl_inheritance *h)
{
    Kluis__Store__ItemRecord *staged = NULL;
    struct kl_read read;
    enum kl_status st;

    h->mark = kl_arena_mark(h->call->arena);
    h->set = set_new(h->call);
    h->own = NULL;
    h->grants = NULL;
    h->group = 0;
    h->since_ms = kl_clock_wall_ms(h->call->clock);
    h->restarts = 0;
    h->item_bytes = 0;
    st = h->set == NULL ? KL_NO_MEMORY : kl_group_read_local(h->call->group, &read);
    if (st != KL_OK) {
        return st;
    }
    st = read_known(h, &read.view, kl_pb_view(h->target->vault_id), &h->own);
    if (st == KL_OK && h->staged_id.len != 0) {
        st = read_known(h, &read.view, h->staged_id, &staged);
    }
    if (st == KL_OK && h->staged_id.len != 0 && !h->may_undo) {
        st = read_grants(h->call->arena, &read.view, h->staged_id, h->current->name, &h->grants);
    }
    kl_group_read_local_end(h->call->group, &read);
    for (size_t i = 0; i < h->set->n; i++) {
        h->set->members[i].known = true;
    }
    h->set->compromised_known = h->set->compromised_n;
    h->vault_bytes += h->own == NULL ? 0 : h->item_bytes;
    return st;
}

static enum kl_status next_step(struct kl_inheritance *h, struct kl_plan *plan);

static enum kl_status answered(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    struct kl_inheritance *h = call->state;
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    Kluis__V1__FindRevocationsResponse *r = NULL;
    enum kl_status st = status;

    if (st == KL_CHANGED && h->since_ms != 0) {
        /* The last search takes what it finds, and marks the CA as lacking. */
        h->since_ms = ++h->restarts < RESTARTS_MAX ? kl_clock_wall_ms(call->clock) : 0;
        h->set->incomplete |= h->since_ms == 0;
        h->group = 0;
        return next_step(h, plan);
    }
    if (st == KL_OK) {
        st = kl_arena_unpack(call->arena, &kluis__v1__find_revocations_response__descriptor, packed,
                             &r);
    }
    if (st == KL_OK && r->withdrawn) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "with_access",
                                "an issuer in the backup signs a DNS name that the backed-up vault "
                                "has withdrawn; use --with-access, and then update the issuers of "
                                "the CA %s",
                                h->current->name);
    }
    st = st == KL_OK ? add_packed(h->set, r->revocations) : st;
    h->failed[h->group] = st != KL_OK;
    h->set->incomplete |= st != KL_OK || r->truncated;
    h->current->kept |= st == KL_OK && r->has_original;
    kl_arena_rewind(call->arena, mark);
    return next_step(h, plan);
}

/* Advances h->group to the next group to ask. Returns false if there is none. */
static bool choose_group(struct kl_inheritance *h, uint64_t now_us)
{
    const struct kl_node_view *node = h->call->node;
    const char *geography = kl_call_placement(h->call).geography;

    while ((h->group = kl_node_group_after(node, h->group)) != 0) {
        if (strcmp(node->placement(node->ctx, h->group).geography, geography) != 0) {
            continue;
        }
        if (!h->failed[h->group] && now_us < h->give_up_us) {
            return true;
        }
        h->set->incomplete = true;
    }
    return false;
}

static enum kl_status ask_group(struct kl_inheritance *h, uint64_t now_us, struct kl_plan *plan)
{
    Kluis__V1__FindRevocationsRequest ask = KLUIS__V1__FIND_REVOCATIONS_REQUEST__INIT;
    struct authority *a = h->current;
    enum kl_status st;

    ask.group = h->group;
    ask.subscription = h->target->subscription;
    ask.name = a->name;
    ask.created_ms = a->created_ms;
    ask.key_ids = kl_pb_data(kl_bytes_of(a->key_ids, a->keys_n * KL_CRL_KEY_ID_LEN));
    ask.vault_tag = h->vault_tag;
    ask.backup_ms = h->backup_ms;
    ask.since_ms = h->since_ms;
    if (h->grants != NULL) {
        ask.grants = h->grants->hashes;
        ask.n_grants = h->grants->n;
    }
    st = kl_plan_remote(KL_RPC(Internal, FindRevocations), h->group, &ask.base, answered, plan);
    /* A group that hangs leaves time for the others. */
    plan->give_up_us = now_us + (h->give_up_us - now_us) / 2;
    return st;
}

static enum kl_status stored(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    const enum kl_status st = kl_result_status(call, status, packed);

    if (st == KL_CHANGED) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    return st == KL_OK ? next_step(call->state, plan) : st;
}

/* Plans to append `news` to the target's item; protobuf joins adjacent messages. */
static enum kl_status store(struct kl_inheritance *h, struct kl_bytes news, struct kl_plan *plan)
{
    const struct kl_crls a = {
        .call = h->call, .name = h->current->name, .item = {.vault = h->target, .record = h->own}};
    struct kl_buf value = KL_BUF(ITEM_BYTES_MAX);
    enum kl_status st =
        h->own == NULL ? KL_OK : kl_buf_put(&value, h->own->value.data, h->own->value.len);

    st = st == KL_OK ? kl_buf_put(&value, news.ptr, news.len) : st;
    st = st == KL_OK ? kl_crls_plan_step(&a, kl_buf_bytes(&value), stored, plan) : st;
    kl_buf_wipe(&value);
    return st;
}

/* Ends the search for the current CA. Sets *planned if there are revocations to store. */
static enum kl_status end_search(struct kl_inheritance *h, struct kl_plan *plan, bool *planned)
{
    struct kl_bytes news = {NULL, 0};
    enum kl_status st = pack_news(h->set, &news);

    if (st == KL_OK && news.len != 0 && h->item_bytes + news.len > ITEM_BYTES_MAX) {
        drop_news(h->set, (h->item_bytes + news.len - ITEM_BYTES_MAX) / ENTRY_BYTES_MIN + 1);
        st = pack_news(h->set, &news);
    }
    if (st == KL_OK && news.len != 0) {
        h->vault_bytes += news.len + (h->own == NULL ? h->item_bytes : 0);
        /* A CA that is going to be refused leaves nothing in the target. */
        *planned = (h->may_undo || (h->current->kept && !h->set->incomplete)) &&
                   h->item_bytes + news.len <= ITEM_BYTES_MAX && h->vault_bytes <= VAULT_BYTES_MAX;
        h->set->incomplete |= !*planned;
        st = *planned ? store(h, news, plan) : KL_OK;
    }
    h->current->kept &= !h->set->incomplete;
    h->current = h->current->next;
    h->set = NULL;
    kl_arena_rewind(h->call->arena, h->mark);
    return st;
}

static enum kl_status finish(const struct kl_inheritance *h, struct kl_plan *plan)
{
    char names[NAMES_SIZE] = "";

    h->call->state = h->callers_state;
    if (h->may_undo || !name_lacking(h, names)) {
        return h->then(h->call, plan);
    }
    return kl_object_refuse(h->call, KL_NOT_ALLOWED, "with_access",
                            "revoked certificates could become valid again; retry if a region was "
                            "down, or use --with-access and revoke them again; these CAs may lack "
                            "revocations: %s",
                            names);
}

static enum kl_status next_step(struct kl_inheritance *h, struct kl_plan *plan)
{
    struct kl_call *call = h->call;

    while (h->current != NULL) {
        const uint64_t now_us = call->clock->mono_us(call->clock->ctx);
        bool planned = false;
        enum kl_status st;

        if (h->set == NULL && now_us >= h->give_up_us) {
            break;
        }
        st = h->set == NULL ? begin_search(h) : KL_OK;
        if (st == KL_OK && choose_group(h, now_us)) {
            return ask_group(h, now_us, plan);
        }
        st = st == KL_OK ? end_search(h, plan, &planned) : st;
        if (st != KL_OK || planned) {
            return st;
        }
    }
    return finish(h, plan);
}

enum kl_status kl_inheritance_plan(struct kl_inheritance *h, bool may_undo, kl_inherited_fn then,
                                   struct kl_plan *plan)
{
    struct kl_call *call = h->call;

    h->may_undo = may_undo;
    h->then = then;
    h->callers_state = call->state;
    call->state = h;
    /* The restore itself needs the other half of the remaining time. */
    h->give_up_us = call->clock->mono_us(call->clock->ctx) / 2 + call->deadline_us / 2;
    h->current = h->authorities;
    return next_step(h, plan);
}
