/*
 * Converts protobuf messages to the public secret and vault structs. Each result is one allocation
 * that holds the struct, then its tags, then its strings, so freeing it can wipe everything.
 */
#include "client/lib/request.h"

#include <assert.h>

struct secret_block {
    struct kluis_secret secret; /* must be the first member */
    size_t size;
    struct kluis_tag tags[];
};

struct vault_block {
    struct kluis_vault vault; /* must be the first member */
    size_t size;
    struct kluis_backup_schedule schedule;
    struct kluis_firewall firewall;
    struct kluis_tag tags[];
};

/* Allocates tags and strings from the space that follows a result struct. */
struct tail {
    char *next;
    const char *end;
};

static const char *copy_text(struct tail *tail, const char *text)
{
    size_t n = strlen(text) + 1;
    char *at = tail->next;

    assert(tail->end - at >= (ptrdiff_t)n);
    memcpy(at, text, n);
    tail->next += n;
    return at;
}

static size_t tags_size(Kluis__V1__Tag *const *tags, size_t n)
{
    size_t size = n * sizeof(struct kluis_tag);

    for (size_t i = 0; i < n; i++) {
        size += strlen(tags[i]->key) + strlen(tags[i]->value) + 2;
    }
    return size;
}

static void copy_tags(struct tail *tail, Kluis__V1__Tag *const *from, size_t n,
                      struct kluis_tag *to)
{
    for (size_t i = 0; i < n; i++) {
        to[i].key = copy_text(tail, from[i]->key);
        to[i].value = copy_text(tail, from[i]->value);
    }
}

/* Converts a secret. Protobuf cannot tell an empty value from a missing one, so the caller says
 * with `with_value` whether this response carries a value. Lists and Set do not. */
enum kl_status kl_secret_out(const Kluis__V1__Secret *from, bool with_value,
                             struct kluis_secret **out)
{
    static const Kluis__V1__Attributes none = KLUIS__V1__ATTRIBUTES__INIT;
    const Kluis__V1__Attributes *a = from->attributes == NULL ? &none : from->attributes;
    size_t size = sizeof(struct secret_block) + tags_size(from->tags, from->n_tags) +
                  strlen(from->vault) + strlen(from->name) + strlen(from->version) +
                  strlen(from->content_type) + strlen(a->recovery_level) + 5 + from->value.len + 1;
    struct secret_block *block = kl_calloc(1, size);
    struct kluis_secret *s;
    struct tail tail;

    if (block == NULL) {
        return KL_NO_MEMORY;
    }
    block->size = size;
    s = &block->secret;
    tail = (struct tail){(char *)(block->tags + from->n_tags), (char *)block + size};
    copy_tags(&tail, from->tags, from->n_tags, block->tags);
    s->vault = copy_text(&tail, from->vault);
    s->name = copy_text(&tail, from->name);
    s->version = copy_text(&tail, from->version);
    s->content_type = copy_text(&tail, from->content_type);
    s->recovery_level = copy_text(&tail, a->recovery_level);
    s->tags = from->n_tags == 0 ? NULL : block->tags;
    s->tags_n = from->n_tags;
    if (with_value) {
        /* An uncounted NUL follows the value, so text values can be used as C strings. */
        memcpy(tail.next, from->value.data == NULL ? (const uint8_t *)"" : from->value.data,
               from->value.len);
        s->value = (const uint8_t *)tail.next;
        s->value_len = from->value.len;
    }
    s->enabled = a->enabled;
    s->not_before_s = a->not_before_s;
    s->expires_s = a->expires_s;
    s->created_ms = a->created_ms;
    s->updated_ms = a->updated_ms;
    s->recoverable_days = a->recoverable_days;
    s->deleted_ms = from->deleted_ms;
    s->scheduled_purge_ms = from->scheduled_purge_ms;
    s->managed = from->managed;
    *out = s;
    return KL_OK;
}

size_t kl_secret_size(const struct kluis_secret *secret)
{
    return ((const struct secret_block *)secret)->size;
}

static const void *moved(const void *pointer, const void *copy, uintptr_t from)
{
    return pointer == NULL ? NULL : (const char *)copy + ((uintptr_t)pointer - from);
}

struct kluis_secret *kl_secret_moved(void *copy, uintptr_t from)
{
    struct secret_block *block = copy;
    struct kluis_secret *s = &block->secret;

    s->vault = moved(s->vault, copy, from);
    s->name = moved(s->name, copy, from);
    s->version = moved(s->version, copy, from);
    s->value = moved(s->value, copy, from);
    s->content_type = moved(s->content_type, copy, from);
    s->recovery_level = moved(s->recovery_level, copy, from);
    s->tags = moved(s->tags, copy, from);
    for (size_t i = 0; i < s->tags_n; i++) {
        block->tags[i].key = moved(block->tags[i].key, copy, from);
        block->tags[i].value = moved(block->tags[i].value, copy, from);
    }
    return s;
}

struct kluis_secret *kl_secret_copy(const struct kluis_secret *secret)
{
    const size_t size = kl_secret_size(secret);
    void *copy = kl_malloc(size);

    return copy == NULL ? NULL : kl_secret_moved(memcpy(copy, secret, size), (uintptr_t)secret);
}

static size_t firewall_size(const Kluis__V1__Firewall *from)
{
    size_t size;

    if (from == NULL) {
        return 0;
    }
    size = strlen(from->default_action) + strlen(from->bypass) +
           strlen(from->public_network_access) + 3;
    for (size_t i = 0; i < from->n_ip_rules; i++) {
        size += sizeof(char *) + strlen(from->ip_rules[i]) + 1;
    }
    return size;
}

/* Copies the firewall and returns `to`, or NULL if there is none. The tail must still be aligned
 * for pointers. */
static const struct kluis_firewall *
copy_firewall(struct tail *tail, const Kluis__V1__Firewall *from, struct kluis_firewall *to)
{
    const char **rules = (const char **)(void *)tail->next;

    if (from == NULL) {
        return NULL;
    }
    tail->next += from->n_ip_rules * sizeof *rules;
    for (size_t i = 0; i < from->n_ip_rules; i++) {
        rules[i] = copy_text(tail, from->ip_rules[i]);
    }
    to->ip_rules = from->n_ip_rules == 0 ? NULL : rules;
    to->ip_rules_n = from->n_ip_rules;
    to->default_action = copy_text(tail, from->default_action);
    to->bypass = copy_text(tail, from->bypass);
    to->public_network_access = copy_text(tail, from->public_network_access);
    return to;
}

enum kl_status kl_vault_out(const Kluis__V1__Vault *from, struct kluis_vault **out)
{
    size_t size = sizeof(struct vault_block) + tags_size(from->tags, from->n_tags) +
                  strlen(from->name) + strlen(from->id) + strlen(from->subscription) +
                  strlen(from->resource_group) + strlen(from->location) + strlen(from->mirror) +
                  strlen(from->leader_region) + strlen(from->cas_lacking_revocations) + 8 +
                  firewall_size(from->firewall) +
                  (from->backup == NULL ? 0 : strlen(from->backup->failure) + 1);
    struct vault_block *block = kl_calloc(1, size);
    struct kluis_vault *v;
    struct tail tail;

    if (block == NULL) {
        return KL_NO_MEMORY;
    }
    block->size = size;
    v = &block->vault;
    tail = (struct tail){(char *)(block->tags + from->n_tags), (char *)block + size};
    v->firewall = copy_firewall(&tail, from->firewall, &block->firewall);
    copy_tags(&tail, from->tags, from->n_tags, block->tags);
    v->name = copy_text(&tail, from->name);
    v->id = copy_text(&tail, from->id);
    v->subscription = copy_text(&tail, from->subscription);
    v->resource_group = copy_text(&tail, from->resource_group);
    v->location = copy_text(&tail, from->location);
    v->mirror = copy_text(&tail, from->mirror);
    v->leader_region = copy_text(&tail, from->leader_region);
    v->cas_lacking_revocations = copy_text(&tail, from->cas_lacking_revocations);
    v->mirror_current = from->mirror_current;
    v->mirror_lag = from->mirror_lag;
    v->tags = from->n_tags == 0 ? NULL : block->tags;
    v->tags_n = from->n_tags;
    v->retention_days = from->retention_days;
    v->purge_protection = from->purge_protection;
    v->role_based = from->role_based;
    v->purge_approvals = from->purge_approvals;
    v->version_deletion = from->version_deletion;
    v->last_backup_ms = from->last_backup_ms;
    v->restore_left_out = from->restore_left_out;
    v->size_bytes = from->size_bytes;
    if (from->restore != NULL) {
        v->restore_objects = from->restore->objects;
        v->restore_updated_ms = from->restore->updated_ms;
        v->restore_expires_ms = from->restore->expires_ms;
    }
    if (from->backup != NULL) {
        block->schedule = (struct kluis_backup_schedule){
            .every_s = from->backup->every_s,
            .first_s = from->backup->first_s,
            .keep = from->backup->keep,
            .next_ms = from->backup->next_ms,
            .failed_ms = from->backup->failed_ms,
            .failure = copy_text(&tail, from->backup->failure),
        };
        v->backup_schedule = &block->schedule;
    }
    v->created_ms = from->created_ms;
    v->updated_ms = from->updated_ms;
    v->deleted_ms = from->deleted_ms;
    v->scheduled_purge_ms = from->scheduled_purge_ms;
    *out = v;
    return KL_OK;
}

void kluis_secret_free(struct kluis_secret *secret)
{
    if (secret != NULL) {
        struct secret_block *block = (struct secret_block *)secret;
        size_t size = block->size;

        kl_wipe(block, size);
        kl_free(block);
    }
}

void kluis_vault_free(struct kluis_vault *vault)
{
    if (vault != NULL) {
        struct vault_block *block = (struct vault_block *)vault;
        size_t size = block->size;

        kl_wipe(block, size);
        kl_free(block);
    }
}

void kluis_secret_list_free(struct kluis_secret_list *list)
{
    if (list != NULL) {
        for (size_t i = 0; i < list->n; i++) {
            kluis_secret_free(list->items[i]);
        }
        kl_free(list->items);
        kl_free(list->next);
        kl_free(list);
    }
}

void kluis_vault_list_free(struct kluis_vault_list *list)
{
    if (list != NULL) {
        for (size_t i = 0; i < list->n; i++) {
            kluis_vault_free(list->items[i]);
        }
        kl_free(list->items);
        kl_free(list->next);
        kl_free(list);
    }
}

void kluis_blob_free(struct kluis_blob *blob)
{
    if (blob != NULL) {
        kl_wipe(blob->data, blob->len);
        kl_free(blob->data);
        kl_free(blob->recovery_file);
        kl_free(blob);
    }
}

/* Allocates the item array of a list and copies the token of the next page. */
static enum kl_status list_parts(size_t n, const char *next, void **items, char **token)
{
    if (n != 0) {
        *items = kl_calloc(n, sizeof(void *));
        if (*items == NULL) {
            return KL_NO_MEMORY;
        }
    }
    if (next[0] != '\0') {
        *token = kl_strdup(next);
        if (*token == NULL) {
            return KL_NO_MEMORY;
        }
    }
    return KL_OK;
}

enum kl_status kl_secrets_out(Kluis__V1__Secret *const *from, size_t n, const char *next,
                              struct kluis_secret_list **out)
{
    struct kluis_secret_list *list = kl_calloc(1, sizeof *list);
    void *items = NULL;
    enum kl_status st = KL_NO_MEMORY;

    if (list != NULL) {
        st = list_parts(n, next, &items, &list->next);
        list->items = items;
    }
    for (size_t i = 0; i < n && st == KL_OK; i++) {
        st = kl_secret_out(from[i], false, &list->items[i]);
        list->n += st == KL_OK;
    }
    if (st != KL_OK) {
        kluis_secret_list_free(list);
        return st;
    }
    *out = list;
    return KL_OK;
}

enum kl_status kl_vaults_out(Kluis__V1__Vault *const *from, size_t n, const char *next,
                             struct kluis_vault_list **out)
{
    struct kluis_vault_list *list = kl_calloc(1, sizeof *list);
    void *items = NULL;
    enum kl_status st = KL_NO_MEMORY;

    if (list != NULL) {
        st = list_parts(n, next, &items, &list->next);
        list->items = items;
    }
    for (size_t i = 0; i < n && st == KL_OK; i++) {
        st = kl_vault_out(from[i], &list->items[i]);
        list->n += st == KL_OK;
    }
    if (st != KL_OK) {
        kluis_vault_list_free(list);
        return st;
    }
    *out = list;
    return KL_OK;
}

/* ---------------------------------------------------------------- public structs to messages */

enum kl_status kl_tags_in(const struct kluis_tag *tags, size_t n, unsigned max,
                          struct kl_tag_array *out)
{
    struct kl_tag_array a = {NULL, NULL};

    if (n == 0) {
        *out = a;
        return KL_OK;
    }
    if (tags == NULL) {
        return kl_require(tags, "tags");
    }
    if (n > max) {
        kl_client_refuse("tags", "at most %u tags are allowed", max);
        return KL_INVALID_ARGUMENT;
    }
    a.tags = kl_calloc(n, sizeof *a.tags);
    a.list = kl_calloc(n, sizeof(Kluis__V1__Tag *));
    if (a.tags == NULL || a.list == NULL) {
        kl_tags_done(&a);
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        if (tags[i].key == NULL || tags[i].value == NULL) {
            kl_tags_done(&a);
            kl_client_refuse("tags", "a tag's key and value must not be NULL");
            return KL_INVALID_ARGUMENT;
        }
        kluis__v1__tag__init(&a.tags[i]);
        a.tags[i].key = kl_pb_text(tags[i].key);
        a.tags[i].value = kl_pb_text(tags[i].value);
        a.list[i] = &a.tags[i];
    }
    *out = a;
    return KL_OK;
}

void kl_tags_done(struct kl_tag_array *tags)
{
    kl_free(tags->tags);
    kl_free(tags->list);
    *tags = (struct kl_tag_array){NULL, NULL};
}
