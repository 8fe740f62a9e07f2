/*
 * Reads principals and role assignments from the metadata group, and derives their item names and
 * ids.
 */
#include "server/identity/metadata.h"

#include "common/alloc.h"
#include "common/names.h"

#include <openssl/evp.h>
#include <stdio.h>

/* ---- reading ---- */

enum kl_status kl_item_unpack(struct kl_arena *arena, const Kluis__Store__ItemRecord *record,
                              void *out)
{
    const ProtobufCMessageDescriptor *type = kl_item_rules(record->kind)->message;

    return type == NULL ? KL_CORRUPT : kl_arena_unpack(arena, type, kl_pb_view(record->value), out);
}

enum kl_status kl_metadata_get(const struct kl_view *view, struct kl_arena *arena,
                               enum kl_item_kind kind, const char *name,
                               struct kl_metadata_entry *out)
{
    enum kl_status st;

    *out = (struct kl_metadata_entry){NULL, NULL};
    st = kl_core_item(view, arena, kl_metadata_id(), kind, name, &out->record);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    return kl_item_unpack(arena, out->record, &out->value);
}

static void named(const char *kind, const char *name, char *out)
{
    char folded[KL_OBJECT_NAME_MAX + 1];
    const size_t n = strnlen(name, sizeof folded);

    out[0] = '\0';
    /* A longer name cannot exist, so `out` stays empty. */
    if (n + strlen(kind) <= KL_OBJECT_NAME_MAX) {
        kl_name_fold(name, folded, sizeof folded);
        (void)snprintf(out, KL_OBJECT_NAME_MAX + 1, "%s%s", kind, folded);
    }
}

void kl_principal_app_name(const char *app_id, char *out)
{
    named("app/", app_id, out);
}

void kl_principal_user_name(const char *name, char *out)
{
    named("user/", name, out);
}

void kl_federated_claims(const char *issuer, char *out)
{
    named("claim/", issuer, out);
    (void)snprintf(out + strlen(out), 2, "/");
}

enum kl_status kl_federated_name(const char *issuer, const char *claim, const char *value,
                                 char *out)
{
    enum { SHOWN = 20 }; /* Bytes of the digest that go into the name. */
    const bool subject = claim[0] == '\0' || strcmp(claim, "sub") == 0;
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    uint8_t digest[EVP_MAX_MD_SIZE];
    const bool ok = md != NULL && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1 &&
                    EVP_DigestUpdate(md, claim, subject ? 0 : strlen(claim)) == 1 &&
                    EVP_DigestUpdate(md, "", 1) == 1 &&
                    EVP_DigestUpdate(md, value, strlen(value)) == 1 &&
                    EVP_DigestFinal_ex(md, digest, NULL) == 1;

    EVP_MD_CTX_free(md);
    if (!ok) {
        return KL_CRYPTO;
    }
    if (subject) {
        named("sub/", issuer, out);
        (void)snprintf(out + strlen(out), 2, "/");
    } else {
        kl_federated_claims(issuer, out);
    }
    kl_hex_encode(digest, SHOWN, out + strlen(out));
    return KL_OK;
}

static enum kl_status find_by_name(const struct kl_view *view, struct kl_arena *arena,
                                   const char *name, struct kl_metadata_entry *out)
{
    struct kl_metadata_entry e;
    const enum kl_status st = kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL_NAME, name, &e);
    const Kluis__Item__PrincipalName *index = e.value;

    return index == NULL
               ? st
               : kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL, index->principal_id, out);
}

enum kl_status kl_principal_lookup(const struct kl_view *view, struct kl_arena *arena,
                                   const char *who, struct kl_metadata_entry *out)
{
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL, who, out);

    if (st == KL_OK && out->record == NULL) {
        kl_principal_app_name(who, name);
        st = find_by_name(view, arena, name, out);
    }
    if (st == KL_OK && out->record == NULL) {
        kl_principal_user_name(who, name);
        st = find_by_name(view, arena, name, out);
    }
    return st;
}

/* ---- scans ---- */

void kl_unpack_init(struct kl_unpack_scan *scan, const char *prefix, kl_value_fn fn, void *arg)
{
    *scan = (struct kl_unpack_scan){.prefix = prefix, .fn = fn, .arg = arg, .st = KL_OK};
    kl_arena_init(&scan->scratch);
}

bool kl_unpack_visit(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct kl_unpack_scan *scan = arg;
    void *value = NULL;

    if (strncmp(record->name, scan->prefix, strlen(scan->prefix)) != 0) {
        return false;
    }
    kl_arena_reset(&scan->scratch);
    scan->st = kl_item_unpack(&scan->scratch, record, &value);
    return scan->st == KL_OK && scan->fn(scan->arg, value, record);
}

enum kl_status kl_unpack_done(struct kl_unpack_scan *scan, enum kl_status st)
{
    kl_arena_done(&scan->scratch);
    return st == KL_OK ? scan->st : st;
}

enum kl_status kl_item_scan(const struct kl_view *view, struct kl_bytes owner,
                            enum kl_item_kind kind, const char *prefix, kl_value_fn fn, void *arg)
{
    struct kl_unpack_scan scan;

    kl_unpack_init(&scan, prefix, fn, arg);
    return kl_unpack_done(&scan, kl_core_items(view, owner, kind, prefix, kl_unpack_visit, &scan));
}

enum kl_status kl_assignments(const struct kl_view *view, const char *principal_id, kl_value_fn fn,
                              void *arg)
{
    char prefix[KL_UUID_LEN + 2];

    if (strlen(principal_id) != KL_UUID_LEN) {
        return KL_OK;
    }
    (void)snprintf(prefix, sizeof prefix, "%s/", principal_id);
    return kl_item_scan(view, kl_metadata_id(), KL_ITEM_ASSIGNMENT, prefix, fn, arg);
}

/* ---- ids ---- */

void kl_uuid_format(const uint8_t id[KL_ID_LEN], char out[KL_UUID_LEN + 1])
{
    static const uint8_t ends[] = {4, 6, 8, 10, 16};
    size_t at = 0;

    for (size_t i = 0, part = 0; i < KL_ID_LEN; i++) {
        kl_hex_encode(id + i, 1, out + at);
        at += 2;
        if (i + 1 == ends[part]) {
            out[at] = part + 1 == sizeof ends ? '\0' : '-';
            at += part + 1 == sizeof ends ? 0 : 1;
            part++;
        }
    }
}

enum kl_status kl_uuid_derive(const char *label, struct kl_bytes from, char out[KL_UUID_LEN + 1])
{
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    uint8_t digest[EVP_MAX_MD_SIZE];
    const bool ok = md != NULL && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1 &&
                    EVP_DigestUpdate(md, label, strlen(label) + 1) == 1 &&
                    EVP_DigestUpdate(md, from.ptr, from.len) == 1 &&
                    EVP_DigestFinal_ex(md, digest, NULL) == 1;

    EVP_MD_CTX_free(md);
    if (!ok) {
        return KL_CRYPTO;
    }
    digest[6] = (uint8_t)((digest[6] & 0x0f) | 0x80);
    digest[8] = (uint8_t)((digest[8] & 0x3f) | 0x80);
    kl_uuid_format(digest, out);
    return KL_OK;
}
