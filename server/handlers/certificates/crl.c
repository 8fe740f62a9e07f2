/* Serves the revocation lists, and signs them again on schedule; see crl.h. */
#include "server/handlers/certificates/crl.h"

#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl_item.h"

#include <stdio.h>

enum {
    RETRIES_A_DAY = 24,
    RETRY_MIN_MS = 1000,
    DUE_MARGIN_MS = 60000, /* A call may read a change that is younger than the call itself. */
};

/* ---- GetCrl ---- */

/* Reads the id of the current version's key. */
static enum kl_status current_key(const struct kl_crls *a, uint8_t id[KL_CRL_KEY_ID_LEN])
{
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st =
        a->object->pending ? KL_NOT_FOUND : kl_object_version(a->call, a->object, NULL, &version);

    return st == KL_OK ? kl_crl_key_id(kl_pb_view(version->meta->certificate), id) : st;
}

/* Appends the list of a key, unless it may lack a revocation. Returns KL_UNAVAILABLE if the
 * authority has that key, because its next action signs the list, normally within a second. */
static enum kl_status read_list(struct kl_crls *a, const uint8_t *id, struct kl_buf *der)
{
    bool outdated = false;
    const Kluis__Item__Crls__List *list = kl_crls_list_of(a, id, &outdated);
    enum kl_status st;

    if (list != NULL && !outdated) {
        return kl_crls_der(list, id, der);
    }
    /* The call needs no token, so it scans the versions only when a signature may be missing. */
    st = a->object->deleted_ms == 0 &&
                 a->object->due_ms <= kl_call_schedule_ms(a->call) + DUE_MARGIN_MS
             ? kl_crls_read_keys(a)
             : KL_OK;
    for (size_t i = 0; st == KL_OK && i < a->keys_n; i++) {
        st = memcmp(a->keys[i].id, id, KL_CRL_KEY_ID_LEN) == 0 ? KL_UNAVAILABLE : KL_OK;
    }
    return st == KL_OK ? KL_NOT_FOUND : st;
}

enum kl_status kl_plan_certificate_get_crl(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetCrlRequest *req = (const void *)call->request;
    Kluis__V1__CertificateGetCrlResponse *r = kl_response(call);
    struct kl_buf der = KL_BUF(KL_RECORD_MAX);
    struct kl_crls a = {.call = call, .name = req->name};
    uint8_t id[KL_CRL_KEY_ID_LEN];
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && req->key_id[0] != '\0' &&
        kl_hex_decode(req->key_id, id, sizeof id) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "key_id",
                           "the key id must be 32 hexadecimal digits");
    }
    st = st == KL_OK ? kl_crls_read(&a, req->vault, KL_WANT_ANY) : st;
    st = st == KL_OK && req->key_id[0] == '\0' ? current_key(&a, id) : st;
    st = st == KL_OK ? read_list(&a, id, &der) : st;
    if (st == KL_OK) {
        r->der = kl_arena_take(call->arena, &der);
    } else if (st == KL_NOT_FOUND) {
        /* One answer for all cases hides the names of other certificates from the caller. */
        st = kl_call_field(call, st, "name", "no revocation list has this name");
    }
    kl_buf_wipe(&der);
    return st;
}

enum kl_status kl_crl_url(const struct kl_call *call, const char *vault, const char *authority,
                          struct kl_bytes certificate, char url[KL_CRL_URL_SIZE])
{
    const struct kl_node_view *node = call->node;
    const unsigned https_port = atomic_load(&node->https_port);
    uint8_t id[KL_CRL_KEY_ID_LEN];
    char hex[2 * KL_CRL_KEY_ID_LEN + 1];
    char port[8] = "";
    enum kl_status st = kl_crl_key_id(certificate, id);

    if (st != KL_OK) {
        return st;
    }
    kl_hex_encode(id, sizeof id, hex);
    url[0] = '\0';
    if (node->crl_url != NULL && node->crl_url[0] != '\0') {
        const bool slash = node->crl_url[strlen(node->crl_url) - 1] == '/';

        (void)snprintf(url, KL_CRL_URL_SIZE, "%s%scrl/%s/%s/%s.crl", node->crl_url,
                       slash ? "" : "/", vault, authority, hex);
    } else if (https_port != 0) {
        if (https_port != 443) {
            (void)snprintf(port, sizeof port, ":%u", https_port);
        }
        (void)snprintf(url, KL_CRL_URL_SIZE, "https://%s.vault.%s%s/crl/%s/%s.crl", vault,
                       node->hosts.domain, port, authority, hex);
    }
    return KL_OK;
}

/* ---- the scheduled signature ---- */

/* Returns how long the lists need no new signature, which is 0 if one is missing or outdated. */
static uint64_t lists_wait_ms(const struct kl_crls *a)
{
    const uint64_t now_ms = a->call->calendar_ms;
    uint64_t wait_ms = a->period_ms;

    for (size_t i = 0; i < a->keys_n; i++) {
        bool outdated = false;
        const Kluis__Item__Crls__List *list = kl_crls_list_of(a, a->keys[i].id, &outdated);

        /* A list from the future was signed before the clocks were corrected. */
        if (list == NULL || outdated || list->signed_ms > now_ms + DUE_MARGIN_MS ||
            list->signed_ms + a->period_ms <= now_ms) {
            return 0;
        }
        if (list->signed_ms + a->period_ms - now_ms < wait_ms) {
            wait_ms = list->signed_ms + a->period_ms - now_ms;
        }
    }
    return wait_ms;
}

/* Returns when the next action of the authority's lifetime policy is due, or UINT64_MAX. */
static enum kl_status policy_due_ms(const struct kl_crls *a, uint64_t *out)
{
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_lifetime_action action = KL_LIFETIME_NONE;
    enum kl_status st = kl_object_version(a->call, a->object, NULL, &version);

    if (st == KL_OK) {
        const uint64_t due_ms =
            kl_lifetime_due(a->object, version->meta->attributes, a->day_ms, &action);

        *out = due_ms == 0 ? UINT64_MAX : due_ms;
    }
    return st;
}

/* Continues the action once the lists are stored, or once a revocation has replaced them. */
static enum kl_status act_again(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan)
{
    const enum kl_status st = kl_result_status(call, status, packed);

    plan->step = st == KL_OK || st == KL_CHANGED ? KL_STEP_AGAIN : KL_STEP_REPLY;
    return st == KL_CHANGED ? KL_OK : st;
}

static void note_failure(const struct kl_crls *a, const char *why, struct kl_action_failure *out)
{
    a->call->alarming = true;
    (void)snprintf(a->call->note, sizeof a->call->note,
                   "a revocation list cannot be renewed vault=%s authority=%s why=\"%s\"",
                   a->item.vault->name, a->name, why);
    kl_action_failed(out, "a revocation list cannot be signed", why);
}

static enum kl_status act(struct kl_crls *a, struct kl_action_failure *failure,
                          struct kl_plan *plan, bool *planned)
{
    struct kl_call *call = a->call;
    uint64_t policy_ms = UINT64_MAX;
    enum kl_status st = kl_crls_read_keys(a);
    const uint64_t now_ms = kl_call_schedule_ms(call);
    uint64_t next_ms = now_ms + lists_wait_ms(a);

    if (a->too_many) {
        note_failure(
            a,
            "the authority has more than 32 unexpired keys; only the newest 32 are served, "
            "so purge its oldest versions",
            failure);
    }
    if (st == KL_OK && next_ms <= now_ms) {
        st = kl_crls_keys_allowed(a);
        st = st == KL_OK ? kl_crls_merge(a) : st;
        st = st == KL_OK ? kl_crls_plan(a, NULL, act_again, plan) : st;
        *planned = st == KL_OK;
    }
    if (*planned || (st != KL_OK && kl_status_info(st)->retry_safe)) {
        return st;
    }
    if (st != KL_OK) {
        note_failure(a, call->explanation[0] != '\0' ? call->explanation : kl_status_name(st),
                     failure);
        call->field[0] = call->explanation[0] = '\0';
        next_ms = now_ms + a->period_ms / RETRIES_A_DAY;
    }
    st = policy_due_ms(a, &policy_ms);
    *planned = st == KL_OK && policy_ms > now_ms;
    return *planned ? kl_plan_acted(call, policy_ms < next_ms ? policy_ms : next_ms, failure, plan)
                    : st;
}

/* Postpones the action of an authority in a deleted vault by only an hour, because its lists may
 * have expired by the time that the vault is recovered. */
static enum kl_status await_recovery(struct kl_call *call, struct kl_plan *plan, bool *planned)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Store__ObjectRecord *object = NULL;
    uint64_t day_ms = 0;
    enum kl_status st = kl_call_day(call, &day_ms);

    call->field[0] = call->explanation[0] = '\0';
    if (st == KL_OK && req->vault_id.len == KL_ID_LEN) {
        st = kl_core_object(&call->read->view, call->arena, kl_pb_view(req->vault_id), req->kind,
                            req->name, KL_WANT_LIVE, &object);
    }
    *planned = kl_is_ca(object);
    return *planned
               ? kl_plan_acted(call,
                               kl_call_schedule_ms(call) + day_ms / RETRIES_A_DAY + RETRY_MIN_MS,
                               NULL, plan)
               : st;
}

enum kl_status kl_crl_act(struct kl_call *call, struct kl_action_failure *failure,
                          struct kl_plan *plan, bool *planned)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    struct kl_crls a = {.call = call, .name = req->name};
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    enum kl_status st = req->kind == KL_KIND_CERTIFICATE
                            ? kl_crls_read(&a, req->vault, KL_WANT_LIVE)
                            : KL_NOT_FOUND;

    *planned = false;
    if (st == KL_VAULT_NOT_FOUND) {
        st = await_recovery(call, plan, planned);
    } else if (st == KL_OK && a.object->due_ms == req->due_ms &&
               req->due_ms <= kl_call_schedule_ms(call)) {
        st = act(&a, failure, plan, planned);
    }
    kl_arena_rewind(call->arena, mark);
    /* The caller deals with an outdated request. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}
