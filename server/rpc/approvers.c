/* Repeats the authorization of a purge for a principal that approved it earlier. */
#include "server/rpc/approvers.h"

#include "server/rpc/call.h"

#include <stdio.h>

/* Makes the approver the caller of `as`. A principal's id may be followed by a slash and the claimed
 * groups with which it approved. Returns KL_UNAUTHENTICATED if the approver is gone or disabled. */
static enum kl_status find_approver(const struct kl_work *w, const char *approver,
                                    struct kl_work *as)
{
    const size_t prefix_len = strlen(KL_APPROVER_TOKEN);
    struct kl_who *who = NULL;
    enum kl_status st = KL_UNAUTHENTICATED;

    if (strncmp(approver, KL_APPROVER_TOKEN, prefix_len) == 0) {
        if (w->auth != NULL && w->auth->auth != NULL) {
            as->call.principal = kl_auth_named(w->auth->auth, approver + prefix_len);
        }
        return as->call.principal == NULL ? KL_UNAUTHENTICATED : KL_OK;
    }
    if (w->d->o.authority != NULL) {
        const char *slash = strchr(approver, '/');
        char id[KL_UUID_LEN + 1];

        (void)snprintf(id, sizeof id, "%.*s", KL_UUID_LEN, approver);
        st = kl_authority_principal(w->d->o.authority, id, slash == NULL ? "" : slash + 1, &who);
    }
    as->call.who = who;
    return st;
}

/* Authorizes the same request for the approver, so that both decisions follow the same rules. */
enum kl_status kl_approver_may(const struct kl_call *call, const char *approver, uint64_t serial,
                               bool *yes)
{
    const struct kl_work *w = (const struct kl_work *)call;
    struct kl_work as = {.call = {.route = call->route, .request = call->request}, .d = w->d};
    enum kl_status st = find_approver(w, approver, &as);

    if (as.call.who != NULL && as.call.who->revocation_serial > serial) {
        st = KL_UNAUTHENTICATED;
    }
    kl_arena_init(&as.arena);
    as.call.arena = &as.arena;
    st = st == KL_OK ? kl_authorise(&as) : st;
    st = st == KL_OK ? kl_work_load_vault(&as, call->read) : st;
    st = st == KL_OK ? kl_authorise_here(&as, call->read) : st;
    kl_arena_done(&as.arena);
    kl_who_release((struct kl_who *)(uintptr_t)as.call.who);
    *yes = st == KL_OK;
    return st == KL_UNAUTHENTICATED || st == KL_FORBIDDEN ? KL_OK : st;
}
