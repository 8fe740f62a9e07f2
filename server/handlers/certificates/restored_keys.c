/* Checks the keys of restored certificates; see restored_keys.h. */
#include "server/handlers/certificates/restored_keys.h"

#include "server/handlers/certificates/crl.h"
#include "server/handlers/certificates/crl_item.h"

struct kl_known_crls {
    struct kl_known_crls *next;
    struct kl_crls crls;
};

struct scan {
    struct kl_call *call;
    const struct kl_view *view;
    struct kl_known_crls *list;
    enum kl_status st;
};

static bool visit_item(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct scan *s = arg;
    struct kl_known_crls *known = kl_arena_alloc(s->call->arena, sizeof *known);

    if (known == NULL) {
        s->st = KL_NO_MEMORY;
        return false;
    }
    *known = (struct kl_known_crls){.next = s->list, .crls = {.call = s->call}};
    s->list = known;
    s->st = kl_item_unpack(s->call->arena, item, &known->crls.item.value);
    s->st = s->st == KL_OK ? kl_crls_merge(&known->crls) : s->st;
    return s->st == KL_OK;
}

enum kl_status kl_known_crls_add(struct kl_call *call, const struct kl_view *view,
                                 struct kl_bytes vault_id, struct kl_known_crls **list)
{
    struct scan s = {.call = call, .list = *list, .st = KL_OK};
    const enum kl_status st = kl_core_items(view, vault_id, KL_ITEM_CRL, "", visit_item, &s);

    *list = s.list;
    return st == KL_OK ? s.st : st;
}

/* Returns true if the serial number may end with a compromised key's fingerprint, as those of kluis
 * do. Parsing is slow, so this only searches the first bytes, which hold that number. */
static bool may_be_compromised(const struct kl_known_crls *list, struct kl_bytes der)
{
    enum { SERIAL_END = 15 + KL_SERIAL_LEN };
    uint8_t bytes[8];

    for (; list != NULL && der.len >= SERIAL_END; list = list->next) {
        for (size_t i = 0; i < list->crls.compromised_n; i++) {
            kl_put_be64(bytes, list->crls.compromised[i]);
            if (memmem(der.ptr, SERIAL_END, bytes + sizeof bytes - KL_FINGERPRINT_LEN,
                       KL_FINGERPRINT_LEN) != NULL) {
                return true;
            }
        }
    }
    return false;
}

enum kl_status kl_restored_key_check(struct kl_call *call, const struct kl_known_crls *list,
                                     const Kluis__Store__VersionMeta *version)
{
    const struct kl_bytes der = kl_pb_view(version->certificate);
    char text[KL_SERIAL_TEXT_SIZE];
    uint8_t serial[KL_SERIAL_LEN];
    uint64_t fingerprint = 0;
    enum kl_status st;

    if (!may_be_compromised(list, der) || version->attributes == NULL ||
        version->attributes->expires_s < kl_call_earlier_ms(call) / 1000) {
        return KL_OK;
    }
    st = kl_crl_identify(der, serial, &fingerprint);
    if (st != KL_OK || fingerprint != kl_serial_fingerprint(serial)) {
        return st;
    }
    for (; list != NULL; list = list->next) {
        if (kl_crls_find(&list->crls, serial) != NULL) {
            return KL_OK;
        }
    }
    kl_serial_text(serial, text);
    return kl_object_refuse(call, KL_NOT_ALLOWED, "with_access",
                            "the backup has a valid certificate whose key was revoked as "
                            "compromised; first revoke the serial number %s for keyCompromise, or "
                            "use --with-access and revoke it afterwards",
                            text);
}

static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct scan *s = arg;

    s->st = kl_restored_key_check(s->call, s->list, version->meta);
    return s->st == KL_OK;
}

static bool visit_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct scan *s = arg;
    const enum kl_status st = kl_core_versions(s->view, kl_pb_view(object->object_id),
                                               kl_bytes_of(NULL, 0), visit_version, s);

    (void)name;
    s->st = st == KL_OK ? s->st : st;
    return s->st == KL_OK;
}

enum kl_status kl_restored_keys_check(struct kl_call *call, struct kl_bytes vault_id,
                                      struct kl_bytes staged_id)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    struct kl_read read;
    struct scan s = {.call = call, .view = &read.view, .st = KL_OK};
    enum kl_status st = kl_group_read_local(call->group, &read);

    if (st != KL_OK) {
        return st;
    }
    st = kl_known_crls_add(call, s.view, vault_id, &s.list);
    st = st == KL_OK ? kl_known_crls_add(call, s.view, staged_id, &s.list) : st;
    for (enum kl_want want = KL_WANT_LIVE; st == KL_OK && s.list != NULL && want <= KL_WANT_DELETED;
         want++) {
        st = kl_core_objects(s.view, staged_id, KL_KIND_CERTIFICATE, want, "", visit_object, &s);
        st = st == KL_OK ? s.st : st;
    }
    kl_group_read_local_end(call->group, &read);
    kl_arena_rewind(call->arena, mark);
    return st;
}
