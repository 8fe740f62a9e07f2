/*
 * Builds the audit record of a call: the caller, the operation and the object. The record is
 * derived from the route, the request and the response; a handler adds at most a subject.
 * A call that needs no token counts as unauthenticated unless identify() recognizes it as proof of
 * a credential. Its record then has no principal and never the status OK, so the audit log
 * aggregates it with the other refused calls from its address.
 */
#include "server/rpc/call.h"

#include "common/names.h"
#include "server/core/level.h"
#include "server/handlers/parts.h"
#include "server/identity/metadata.h"
#include "server/rpc/details.h"
#include "server/rpc/permission_check.h"

#include <stdio.h>

/* Maximum size of a denied call that is unpacked just for its audit record. */
enum { DENIED_BYTES_MAX = 64 << 10 };
/* The copy of a longer record is marked as truncated. */
enum { COPY_BYTES_MAX = 64 << 10 };

static bool is_recorded(const struct kl_work *w)
{
    return w->call.route != NULL && w->call.route->audit != KL_AUDIT_NONE &&
           w->d->o.audit != NULL && kl_audit_is_on(w->d->o.audit);
}

/* Returns the name of the vault that the request is about, or "". */
static const char *vault_of(const struct kl_call *call)
{
    const struct kl_route *route = call->route;

    if (route->scope == KL_SCOPE_VAULT) {
        return kl_message_text(call->request, route->key_field);
    }
    return kl_message_text(call->request,
                           route->permission == KL_PERMISSION_VAULT_CREATE ? "name" : "vault");
}

/* ---- while the call is served ---- */

void kl_record_vault(struct kl_work *w, const Kluis__Store__VaultRecord *vault)
{
    if (vault->vault_id.len == KL_ID_LEN) {
        kl_hex_encode(vault->vault_id.data, KL_ID_LEN, w->resolved.vault_id);
    }
}

static void resolve_principal(struct kl_work *w, const struct kl_view *view, const char *field)
{
    struct kl_metadata_entry found = {NULL, NULL};

    if (kl_principal_lookup(view, &w->arena, kl_message_text(w->call.request, field), &found) ==
            KL_OK &&
        found.value != NULL) {
        (void)snprintf(w->resolved.principal_id, sizeof w->resolved.principal_id, "%s",
                       kl_message_text(found.value, "id"));
        (void)snprintf(w->resolved.principal, sizeof w->resolved.principal, "%s",
                       kl_message_text(found.value, "name"));
    }
}

/* A failed lookup leaves the id out. It fails the call only if memory has run out. */
void kl_record_resolve(struct kl_work *w, const struct kl_view *view, enum kl_status planned)
{
    const struct kl_route *route = w->call.route;
    Kluis__Store__VaultRecord *vault = NULL;

    if (!is_recorded(w)) {
        return;
    }
    if (planned == KL_OK && route->method->request == &kluis__v1__authorize_request__descriptor) {
        resolve_principal(w, view, "name");
    } else if (route->method->request == &kluis__v1__principal_delete_request__descriptor) {
        resolve_principal(w, view, "id");
    } else if (route->scope != KL_SCOPE_METADATA && w->resolved.vault_id[0] == '\0' &&
               kl_core_vault(view, &w->arena, vault_of(&w->call), KL_WANT_ANY, &vault) == KL_OK) {
        kl_record_vault(w, vault);
    }
}

void kl_record_denied(struct kl_work *w)
{
    /* A malformed request must not change the reply, which names the missing permission. */
    struct kl_call scratch = {.route = w->call.route, .arena = &w->arena};

    if (is_recorded(w) && w->size <= DENIED_BYTES_MAX &&
        w->front->request(w->front_state, &scratch) == KL_OK) {
        w->call.request = scratch.request;
    }
}

/* ---- the caller ---- */

/* Fills in the caller's identity. Returns false if the caller has not authenticated. */
static bool identify(const struct kl_work *w, enum kl_status status, struct kl_audit_record *record)
{
    const struct kl_call *call = &w->call;
    const ProtobufCMessageDescriptor *asked = call->route->method->request;

    if (call->who != NULL) {
        record->principal = call->who->name;
        record->principal_id = call->who->id;
        record->app_id = call->who->app_id;
        return true;
    }
    if (call->principal != NULL) {
        record->principal = call->principal->name;
        return true;
    }
    if (call->route->permission == KL_PERMISSION_NODE) {
        return true; /* The node was authenticated by its certificate. */
    }
    if (status != KL_OK) {
        return false;
    }
    /* A device code that is pending, expired or made up gets a reply without a token. */
    if ((asked == &kluis__v1__token_request__descriptor &&
         kl_message_text(call->response, "access_token")[0] != '\0') ||
        asked == &kluis__v1__sign_on_end_request__descriptor) {
        record->principal = kl_message_text(call->response, "name");
        record->principal_id = kl_message_text(call->response, "principal_id");
        record->app_id = kl_message_text(call->response, "app_id");
        return true;
    }
    if (asked == &kluis__v1__authorize_request__descriptor) {
        record->principal = w->resolved.principal;
        record->principal_id = w->resolved.principal_id;
        return true;
    }
    /* An Unseal call without a key share only asks whether the node is sealed, and proves
     * nothing. */
    return asked == &kluis__v1__unseal_request__descriptor &&
           kl_message_text(call->request, "share")[0] != '\0';
}

/* Marks the name that the caller tried as unverified. A refused call also has it as its subject, as in earlier releases. */
static void describe_unproved(const struct kl_work *w, enum kl_status status,
                              struct kl_record_writer *out)
{
    char claimed[KL_OBJECT_NAME_MAX + 1];

    (void)snprintf(claimed, sizeof claimed, "%.*s", KL_OBJECT_NAME_MAX, w->call.subject);
    kl_details_add(out, "unverified", claimed);
    if (status == KL_OK) {
        out->record.status = kl_status_name(KL_UNAUTHENTICATED);
        kl_details_add(out, "answered", "true");
    } else {
        out->record.subject = w->call.subject;
    }
}

/* ---- the object of the call ---- */

/* Returns the object name from the request or, for a restore, from the response. */
static const char *object_of(const struct kl_call *call)
{
    static const char *const kinds[] = {"secret", "key", "certificate"};
    const char *name = kl_message_text(call->request, "name");

    for (size_t i = 0; name[0] == '\0' && i < sizeof kinds / sizeof kinds[0]; i++) {
        name = kl_message_text(kl_message_child(call->response, kinds[i]), "name");
    }
    return name;
}

/* Completes the subject of a call that ended before its handler named one. Invalid names are left out. */
static void complete_subject(struct kl_call *call, const char *vault)
{
    const char *object;

    if (strchr(call->subject, '/') != NULL || kl_vault_name_check(vault, NULL) != KL_OK) {
        return;
    }
    object = object_of(call);
    if (object != vault && kl_object_name_check(object, NULL) == KL_OK) {
        (void)snprintf(call->subject, sizeof call->subject, "%.*s/%.*s", KL_VAULT_NAME_MAX, vault,
                       KL_OBJECT_NAME_MAX, object);
    } else if (call->subject[0] == '\0') {
        (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, vault);
    }
}

static bool has_created_user(const struct kl_call *call)
{
    return call->route->method->request == &kluis__v1__sign_on_end_request__descriptor &&
           call->response != NULL &&
           ((const Kluis__V1__SignOnEndResponse *)call->response)->created;
}

static void describe(struct kl_work *w, struct kl_record_writer *out)
{
    struct kl_call *call = &w->call;
    const ProtobufCMessage *answered = kl_message_child(call->response, "vault");
    const char *vault = vault_of(call);

    complete_subject(call, vault);
    out->record.subject = call->subject;
    /* A restore gives the vault the id of the backup, so the response comes first. */
    out->record.vault_id =
        answered != NULL ? kl_message_text(answered, "id") : w->resolved.vault_id;
    if (vault[0] == '\0') {
        kl_details_add(out, "vault", kl_message_text(answered, "name"));
    }
    if (call->route->method->request == &kluis__v1__principal_delete_request__descriptor) {
        kl_details_add(out, "target", w->resolved.principal);
        kl_details_add(out, "target_id", w->resolved.principal_id);
    }
    if (call->reason == KL_REASON_FIREWALL_DENIED ||
        call->reason == KL_REASON_PUBLIC_ACCESS_DISABLED) {
        out->record.reason = kl_reason_name(KL_FORBIDDEN, call->reason);
        kl_details_add(out, "reason", out->record.reason);
    }
    if (w->resolved.authorized_by != NULL) {
        kl_details_add(out, "authorized_by", w->resolved.authorized_by);
        if (call->response != NULL && w->attempt.proposal.done == NULL) {
            kl_details_add(out, "unchanged", "true");
        }
    }
    if (call->effect != NULL) {
        kl_details_add(out, "effect", call->effect->audit_name);
    }
    if (has_created_user(call)) {
        kl_details_add(out, "created", "true");
    }
    kl_details_of_response(out, call->response, call->route->audited_response);
    if (call->issued != NULL && (call->response != NULL || w->attempt.proposal.done != NULL)) {
        /* No name may be cut off, even in the record of a renewal or of a retry. */
        out->may_continue = true;
        kl_details_of_request(out, &call->issued->base,
                              "serial version ca certificate_subject dns_names", false);
    }
    kl_details_of_request(out, call->request, call->route->audited_request, vault[0] != '\0');
    for (size_t i = 0; out->record.long_term && i < call->removed_policies_n; i++) {
        kl_details_next_line(out);
        kl_details_add(out, "assignee_id", call->removed_policies[i]);
        kl_details_add(out, "removed", "true");
    }
}

static void mark_emergency(const struct kl_work *w, struct kl_record_writer *out)
{
    char age_ms[24];

    (void)snprintf(age_ms, sizeof age_ms, "%llu", (unsigned long long)((w->age_us + 999) / 1000));
    kl_details_add(out, "emergency", "true");
    kl_details_add(out, "age_ms", age_ms);
}

/* Returns true if a summary may replace the record of a principal's call. */
static bool is_repeatable(const struct kl_work *w, enum kl_status status)
{
    const struct kl_route *route = w->call.route;

    if (status == KL_OK) {
        /* Logins and Whoami need no permission. A single sign-on can change its user. */
        return route->permission == KL_PERMISSION_NONE &&
               (w->attempt.index == 0 ||
                route->method->request == &kluis__v1__token_request__descriptor);
    }
    if (w->then == NULL) {
        /* No step was started. Only a permitted caller learns that an object is missing. */
        return status != KL_NOT_FOUND || route->scope != KL_SCOPE_VAULT;
    }
    /* The group rejected the command. A privileged call may have changed another group before. */
    return (status == KL_NO_SPACE || status == KL_EXHAUSTED) && w->attempt.index == 0 &&
           w->attempt.proposal.done != NULL && w->call.issued == NULL &&
           route->audit != KL_AUDIT_PRIVILEGED && route->audit != KL_AUDIT_LOGIN;
}

/* Returns true for a read, list or key operation on a vault's contents. */
static bool is_ordinary_read(const struct kl_work *w)
{
    const struct kl_route *route = w->call.route;

    return route->audit == KL_AUDIT_READ && kl_permission_is_data(route->permission) &&
           route->permission != KL_PERMISSION_SECRET_BACKUP && !w->emergency;
}

/* Returns true if the long-term log keeps the record: the call is of a rare kind, and has had an
 * effect or may have had one. */
static bool is_long_term(const struct kl_work *w, enum kl_status status)
{
    const struct kl_call *call = &w->call;

    if (!kl_method_has(call->route->method, KL_METHOD_LONG_TERM) && !has_created_user(call)) {
        return false;
    }
    if (status == KL_OK) {
        return true;
    }
    return (w->then != NULL || w->attempt.proposal.done != NULL) &&
           (call->reason == KL_REASON_PURGE_NEEDS_APPROVAL ||
            (kl_status_info(status)->http_code >= kl_status_info(KL_CANCELLED)->http_code &&
             status != KL_NOT_LEADER && status != KL_NO_SPACE));
}

/* Returns true if the reply to a successful call has a value, a backup or the result of a key
 * operation. The other reads stay possible without a record, because purging and revoking need
 * them. */
static bool discloses(const struct kl_route *route)
{
    switch (route->permission) {
    case KL_PERMISSION_SECRET_GET:
        return route->method != KL_RPC(Secrets, GetDeleted);
    case KL_PERMISSION_SECRET_BACKUP:
    case KL_PERMISSION_KEY_BACKUP:
    case KL_PERMISSION_CERTIFICATE_BACKUP:
    case KL_PERMISSION_CLUSTER_BACKUP:
        return !kl_method_writes(route->method) && route->method != KL_RPC(Backups, Prune) &&
               route->method != KL_RPC(Cluster, BackupPrune);
    case KL_PERMISSION_KEY_ENCRYPT:
    case KL_PERMISSION_KEY_DECRYPT:
    case KL_PERMISSION_KEY_SIGN:
    case KL_PERMISSION_KEY_VERIFY:
    case KL_PERMISSION_KEY_WRAP:
    case KL_PERMISSION_KEY_UNWRAP:
        return true;
    default:
        return false;
    }
}

/* Empties the writer, and sets the members that a record shares with its copy. */
static void begin_record(const struct kl_work *w, enum kl_status status, uint64_t wall_ms,
                         struct kl_record_writer *out)
{
    struct kl_audit_record *record = &out->record;

    memset(out, 0, offsetof(struct kl_record_writer, details.json));
    record->time_ms = wall_ms;
    record->remote = w->origin.remote;
    record->method = w->call.route->method->path;
    record->status = kl_status_name(status == KL_OK ? w->call.effect_status : status);
    if (w->head.request_id.len == KL_ID_LEN) {
        kl_hex_encode(w->head.request_id.ptr, KL_ID_LEN, record->request_id);
    } else {
        memcpy(record->request_id, w->resolved.request_id, sizeof record->request_id);
    }
}

/* ---- before a change ---- */

/* Appends the record that the call has if its step succeeds to the packed command or request, or
 * leaves it in the call for an operation. */
static enum kl_status attach_copy(struct kl_work *w, struct kl_plan *plan)
{
    const enum kl_status status = plan->copy == KL_COPY_APPROVAL ? KL_NOT_ALLOWED : KL_OK;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__AuditCopy copy = KLUIS__LOG__AUDIT_COPY__INIT;
    const bool waits = plan->step == KL_STEP_WAIT;
    const size_t room = waits ? COPY_BYTES_MAX : (plan->command.max - plan->command.len) / 2;
    struct kl_buf lines = KL_BUF(room < COPY_BYTES_MAX ? room : COPY_BYTES_MAX);
    struct kl_record_writer out;
    enum kl_status st;

    if (plan->new_vault_id != NULL) {
        kl_hex_encode(plan->new_vault_id, KL_ID_LEN, w->resolved.vault_id);
    }
    begin_record(w, status, kl_clock_wall_ms(w->d->o.clock), &out);
    (void)identify(w, KL_OK, &out.record);
    out.record.long_term = out.may_continue = true;
    out.copy = &lines;
    out.node_id = w->d->o.node->node_id;
    describe(w, &out);
    kl_details_end(&out);
    copy.principal = kl_pb_text(out.record.principal == NULL ? "" : out.record.principal);
    copy.lines = kl_pb_data(kl_buf_bytes(&lines));
    command.audit = &copy;
    st = out.copied;
    if (st == KL_OK && waits) {
        w->call.copy = kl_arena_clone(&w->arena, &copy.base);
        st = w->call.copy == NULL ? KL_NO_MEMORY : KL_OK;
    } else if (st == KL_OK) {
        st = kl_pb_pack(&command.base, &plan->command);
    }
    kl_buf_wipe(&lines);
    return st;
}

/* Gives a call without a request id one, by which a search recognizes the copies of its record. */
static enum kl_status ensure_request_id(struct kl_work *w)
{
    uint8_t id[KL_ID_LEN];
    enum kl_status st;

    if (w->head.request_id.len == KL_ID_LEN || w->resolved.request_id[0] != '\0') {
        return KL_OK;
    }
    st = w->d->o.entropy->fill(w->d->o.entropy->ctx, id, sizeof id);
    if (st == KL_OK) {
        kl_hex_encode(id, sizeof id, w->resolved.request_id);
    }
    return st;
}

static bool lacks_space(const struct kl_work *w)
{
    struct kl_group_status group = {.no_space = false};

    if (w->call.group != NULL && !w->stopped) {
        kl_group_status(w->call.group, &group);
    }
    return group.no_space;
}

/* Refuses a purge that could get no record, and a call for the long-term log whose principal keeps
 * filling that log. A full disk is an exception, because only such calls can free it. */
static enum kl_status check_long_term(struct kl_work *w)
{
    struct kl_call *call = &w->call;
    const char *name = call->who != NULL         ? call->who->name
                       : call->principal != NULL ? call->principal->name
                                                 : NULL;

    if (kl_permission_is_purge(call->route->permission) && !kl_audit_takes_purges(w->d->o.audit) &&
        !lacks_space(w)) {
        return kl_call_field(call, KL_EXHAUSTED, "audit",
                             "this node cannot write audit records, so nothing was purged; ask an "
                             "operator to repair the audit logs (kluis cluster status)");
    }
    if (name == NULL || call->by_seal || call->by_schedule ||
        kl_audit_admits(w->d->o.audit, name) || lacks_space(w)) {
        return KL_OK;
    }
    kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_AUDIT);
    return kl_call_field(call, KL_EXHAUSTED, "audit",
                         "this principal has used up its share of the long-term audit log, so "
                         "nothing was done; use another principal, or ask an operator to enlarge "
                         "that log");
}

enum kl_status kl_record_step(struct kl_work *w, struct kl_plan *plan)
{
    const bool long_term = kl_method_has(w->call.route->method, KL_METHOD_LONG_TERM);
    const bool creates_user = plan->step == KL_STEP_PROPOSE && has_created_user(&w->call);
    uint32_t level = KL_LEVEL_20;
    enum kl_status st;

    if (!is_recorded(w)) {
        return KL_OK;
    }
    if (!w->resolved.changes &&
        (plan->step == KL_STEP_PROPOSE || w->call.route->method->effect != KL_EFFECT_READS)) {
        st = long_term ? check_long_term(w) : KL_OK;
        if (st != KL_OK) {
            return st;
        }
        w->resolved.changes = true;
        kl_audit_change_begin(w->d->o.audit, long_term);
    }
    if (!creates_user && (!long_term || plan->copy == KL_COPY_NONE)) {
        return KL_OK;
    }
    /* A call without a group changes another one, whose leader checks the level. */
    st = w->call.group == NULL ? KL_OK : kl_call_level(&w->call, &level);
    if (st != KL_OK || level < KL_LEVEL_20) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = ensure_request_id(w);
    return st == KL_OK ? attach_copy(w, plan) : st;
}

/* ---- at the end of a call ---- */

static void write_record(struct kl_call_runner *r, struct kl_work *w, enum kl_status status,
                         uint64_t wall_ms)
{
    struct kl_record_writer out;
    struct kl_audit_record *record = &out.record;

    begin_record(w, status, wall_ms, &out);
    out.audit = w->d->o.audit;
    out.batch = &r->audit;
    record->duration_us = w->entered_us - w->arrived_us;
    record->caller_gone = kl_caller_gone(w);
    record->discloses = status == KL_OK && discloses(w->call.route);
    if (!w->stopped && w->call.group != NULL) {
        record->group = kl_group_id(w->call.group);
    }
    if (w->attempt.index != 0) {
        record->index = w->attempt.index;
    } else if (status == KL_OK && !kl_method_writes(w->call.route->method) &&
               w->call.route->barrier) {
        record->index = w->read.applied;
    }
    if (kl_emergency_answered(w, status)) {
        mark_emergency(w, &out);
    }
    if (identify(w, status, record)) {
        const bool named = record->principal != NULL && record->principal[0] != '\0';

        record->long_term = is_long_term(w, status);
        record->repeatable = named && !record->long_term && is_repeatable(w, status);
        record->read_only = named && is_ordinary_read(w);
        /* A write that was proposed may have been applied, whatever its status is. */
        out.may_continue = kl_method_writes(w->call.route->method) &&
                           w->attempt.proposal.done != NULL && !record->repeatable;
        if (record->long_term && status != KL_OK &&
            w->call.reason != KL_REASON_PURGE_NEEDS_APPROVAL) {
            kl_details_add(&out, "outcome", "unknown");
        }
        describe(w, &out);
    } else {
        describe_unproved(w, status, &out);
    }
    kl_details_end(&out);
    /* An outage makes the calls of every principal fail, and is not the fault of any of them. */
    if (out.summarized && record->repeatable && kl_status_info(status)->http_code < 500) {
        kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_AUDIT);
    }
}

/* Turns the success of a call that discloses something into a refusal, if it could get no record. */
static enum kl_status withhold(struct kl_work *w, enum kl_status status)
{
    if (status != KL_OK || kl_audit_takes_values(w->d->o.audit) || !discloses(w->call.route)) {
        return status;
    }
    return kl_call_field(
        &w->call, KL_UNAVAILABLE, "audit",
        "this node cannot write audit records, so it returns no values; use "
        "another node, or ask an operator to repair the audit log (kluis cluster status)");
}

enum kl_status kl_record_call(struct kl_call_runner *r, struct kl_work *w, enum kl_status status,
                              uint64_t wall_ms)
{
    bool long_term;

    if (!is_recorded(w) || kl_token_check_passed(status, w->call.field)) {
        return status;
    }
    long_term = kl_method_has(w->call.route->method, KL_METHOD_LONG_TERM);
    /* A caller that has declined an emergency read got nothing, and repeats its call. A check of
     * permissions is followed by the restore itself. */
    if (!kl_forward_is_recorded_elsewhere(w, status) && !kl_emergency_was_offered(w, status) &&
        !(status == KL_PERMISSION_CHECK_PASSED && kl_is_permission_check(&w->call))) {
        if (status == KL_OK && long_term && w->call.route->method->effect == KL_EFFECT_READS &&
            !w->resolved.changes) {
            status = check_long_term(w);
        }
        status = withhold(w, status);
        write_record(r, w, status, wall_ms);
        /* A long-term record is written at once, and may have failed. */
        status = long_term ? withhold(w, status) : status;
    }
    r->audit.changes[long_term] += w->resolved.changes;
    return status;
}
