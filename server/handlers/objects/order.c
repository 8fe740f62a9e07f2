/*
 * Lists versions in creation order. The store indexes versions by their random ids, but each
 * version holds the id of its predecessor (VersionRecord.previous). Following that chain reads the
 * newest versions without scanning the others. A restore rebuilds the chain from the creation
 * times.
 */
#include "server/handlers/objects/objects.h"

#include <stdlib.h>

static const uint8_t none[KL_ID_LEN];

/* ---- listing versions newest first ---- */

/* A position in the version chain. A page token holds `next` and `left`. */
struct place {
    uint8_t next[KL_ID_LEN]; /* The id of the next version to list; all zeros if it is unknown. */
    uint32_t left;           /* The number of versions not listed yet; 0 at the end of the list. */
    /* The position came from a page token, possibly from a replica that is ahead of this one. */
    bool from_token;
    size_t skips_left; /* The number of deleted versions that may still be skipped for this page. */
};
enum { PLACE_LEN = KL_ID_LEN + 4 };

static enum kl_status place_begin(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                  const char *token, struct place *p)
{
    struct kl_page from;
    enum kl_status st = kl_field_page_token(call, kl_pb_view(object->object_id), token, &from);

    if (st != KL_OK) {
        return st;
    }
    p->skips_left = KL_LIST_SCAN_MAX;
    if (from.after_len == PLACE_LEN) {
        memcpy(p->next, from.after, KL_ID_LEN);
        p->left = kl_get_be32(from.after + KL_ID_LEN);
        p->from_token = true;
        return KL_OK;
    }
    if (from.after_len != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                             "the page token must come from the previous page of this list, with "
                             "the same sort order");
    }
    if (object->current_version.len != KL_ID_LEN || object->version_count > KL_VERSIONS_MAX) {
        return KL_CORRUPT;
    }
    memcpy(p->next, object->current_version.data, KL_ID_LEN);
    p->left = (uint32_t)object->version_count;
    p->from_token = false;
    return KL_OK;
}

/* Advances the position from the version just listed to its predecessor. */
static enum kl_status place_move(struct place *p, ProtobufCBinaryData previous)
{
    if (previous.len != 0 && previous.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    memcpy(p->next, previous.len == 0 ? none : previous.data, KL_ID_LEN);
    p->left--;
    p->from_token = false;
    if (previous.len != 0 && memcmp(p->next, none, KL_ID_LEN) == 0) {
        p->left = 0; /* An all-zero predecessor marks the object's first version. */
    }
    return KL_OK;
}

static enum kl_status place_token(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                  const struct place *p, char **out)
{
    uint8_t bytes[PLACE_LEN];

    memcpy(bytes, p->next, KL_ID_LEN);
    kl_put_be32(bytes + KL_ID_LEN, p->left);
    return p->left == 0 ? KL_OK
                        : kl_next_page(call, kl_pb_view(object->object_id),
                                       kl_bytes_of(bytes, PLACE_LEN), out);
}

static enum kl_status not_there(struct kl_call *call, const struct place *p)
{
    if (!p->from_token) {
        return KL_CORRUPT;
    }
    return call->stale
               ? kl_call_field(call, KL_TOO_OLD, "page_token",
                               "the page token came from a node with newer data than this node has")
               : kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                               "the page token refers to a purged version; start the list again");
}

/* Advances *p, whose version is missing, past individually deleted versions to the next live
 * one. */
static enum kl_status pass_deleted(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                   struct place *p)
{
    struct kl_version_place at = {.known = true};
    enum kl_status st;

    memcpy(at.id, p->next, KL_ID_LEN);
    st = kl_core_version_place(&call->read->view, kl_pb_view(object->object_id), false,
                               &p->skips_left, &at);
    if (st == KL_OK && memcmp(at.id, p->next, KL_ID_LEN) == 0) {
        return not_there(call, p);
    }
    memcpy(p->next, at.id, KL_ID_LEN); /* The id is all zeros if the next version is unknown. */
    p->left = kl_version_place_is_end(&at) ? 0 : p->left;
    return st;
}

/* Converts the version at *p into *out and advances *p. If that version is deleted, *out is left
 * unchanged. */
static enum kl_status list_one(struct kl_call *call, const struct kl_object_records *records,
                               const char *name, struct place *p, ProtobufCMessage **out)
{
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_arena scratch; /* A page must not keep the ciphertexts of all its versions. */
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_core_version(&call->read->view, &scratch, kl_pb_view(records->object->object_id),
                         kl_bytes_of(p->next, KL_ID_LEN), &version);
    st = st == KL_OK ? place_move(p, version->previous) : st;
    if (st == KL_OK) {
        st = kl_object_message(call, records->vault, name, version->meta, records->object, out);
    }
    kl_arena_done(&scratch);
    return st == KL_NOT_FOUND ? pass_deleted(call, records->object, p) : st;
}

static enum kl_status not_known(struct kl_call *call)
{
    return kl_call_field(call, KL_UNIMPLEMENTED, "newest_first",
                         "the order of versions created before feature level 3 is unknown; list "
                         "all versions and sort them by created_ms");
}

enum kl_status kl_list_newest(struct kl_call *call, const struct kl_object_records *records,
                              size_t size)
{
    const Kluis__V1__SecretListVersionsRequest *req = (const void *)call->request;
    Kluis__V1__SecretListVersionsResponse *r = kl_response(call);
    ProtobufCMessage **objects = kl_arena_array(call->arena, size, sizeof *objects);
    struct place p;
    enum kl_status st = place_begin(call, records->object, req->page_token, &p);

    if (st != KL_OK) {
        return st;
    }
    if (r == NULL || objects == NULL) {
        return KL_NO_MEMORY;
    }
    r->newest_first = true;
    r->secrets = (void *)objects;
    while (st == KL_OK && r->n_secrets < size && p.left != 0 && p.skips_left != 0) {
        st = memcmp(p.next, none, KL_ID_LEN) == 0
                 ? not_known(call)
                 : list_one(call, records, req->name, &p, &objects[r->n_secrets]);
        r->n_secrets += objects[r->n_secrets] != NULL;
    }
    return st == KL_OK ? place_token(call, records->object, &p, &r->next_page_token) : st;
}

/* ---- rebuilding the order for a restore ---- */

struct kl_version_order {
    size_t n;
    struct dated {
        bool current; /* The current version sorts last, regardless of its creation time. */
        uint64_t created_ms;
        uint8_t id[KL_ID_LEN];
    } at[]; /* The versions, sorted oldest first. */
};

/* Compares versions by creation time. A blob does not record the order within one millisecond, so
 * the id breaks ties. */
static int older_first(const void *a, const void *b)
{
    const struct dated *x = a;
    const struct dated *y = b;

    if (x->current != y->current) {
        return x->current ? 1 : -1;
    }
    if (x->created_ms != y->created_ms) {
        return x->created_ms < y->created_ms ? -1 : 1;
    }
    return memcmp(x->id, y->id, KL_ID_LEN);
}

static struct dated dated_of(const struct kl_blob_head *head, const Kluis__Store__VersionMeta *meta)
{
    struct dated d = {.created_ms = meta->attributes->created_ms};

    memcpy(d.id, meta->version_id.data, KL_ID_LEN);
    d.current = memcmp(d.id, head->current_version, KL_ID_LEN) == 0;
    return d;
}

enum kl_status kl_version_order_new(struct kl_call *call, struct kl_blob_reader *reader,
                                    struct kl_version_order **out)
{
    const struct kl_blob_head *head = kl_blob_reader_head(reader);
    const size_t size =
        sizeof(struct kl_version_order) + head->version_count * sizeof(struct dated);
    struct kl_buf plain = KL_BUF(KL_PAYLOAD_MAX);
    struct kl_version_order *order = NULL;
    enum kl_status st = call->charge(call, size);

    if (st != KL_OK) {
        return st;
    }
    order = kl_arena_alloc(call->arena, size);
    if (order == NULL) {
        return KL_NO_MEMORY;
    }
    while (st == KL_OK && order->n < head->version_count) {
        const struct kl_arena_mark mark = kl_arena_mark(call->arena);
        Kluis__Store__VersionMeta *meta = NULL;

        st = kl_blob_reader_next(reader, &meta, &plain);
        st = st == KL_OK ? kl_arena_adopt(call->arena, meta) : st;
        if (st == KL_OK) {
            order->at[order->n++] = dated_of(head, meta);
        }
        kl_arena_rewind(call->arena, mark);
    }
    kl_buf_wipe(&plain);
    kl_blob_reader_rewind(reader);
    if (st != KL_OK) {
        return st;
    }
    qsort(order->at, order->n, sizeof(struct dated), older_first);
    *out = order;
    return KL_OK;
}

struct kl_bytes kl_version_order_previous(const struct kl_version_order *order,
                                          const struct kl_blob_head *head,
                                          const Kluis__Store__VersionMeta *meta)
{
    const struct dated key = dated_of(head, meta);
    const struct dated *found =
        bsearch(&key, order->at, order->n, sizeof(struct dated), older_first);

    return kl_bytes_of(found == NULL || found == order->at ? none : found[-1].id, KL_ID_LEN);
}
