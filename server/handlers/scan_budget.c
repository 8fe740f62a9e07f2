/* Wraps a store view so that one list call scans a limited number of records. */
#include "server/handlers/scan_budget.h"

/* The number of records between checks that the caller is still waiting. */
enum { ASK_EVERY = 256 };

static enum kl_status get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    struct kl_scan_budget *look = ctx;
    const enum kl_status st = look->under.get(look->under.ctx, key, out);

    look->bytes += st == KL_OK ? out->len : 0;
    return st;
}

static bool visit(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct kl_scan_budget *look = arg;

    if (look->left == 0 || look->bytes >= look->bytes_max) {
        look->more = true;
        return false;
    }
    if (look->left % ASK_EVERY == 0) {
        look->st = kl_call_awaited(look->call);
    }
    if (look->st != KL_OK || key.len > sizeof look->last.bytes) {
        return false;
    }
    look->left--;
    look->bytes += value.len;
    memcpy(look->last.bytes, key.ptr, key.len);
    look->last.len = key.len;
    return look->fn(look->arg, key, value);
}

static enum kl_status scan(void *ctx, struct kl_bytes from, struct kl_bytes to, kl_scan_fn fn,
                           void *arg)
{
    struct kl_scan_budget *look = ctx;
    enum kl_status st;

    look->fn = fn;
    look->arg = arg;
    st = look->under.scan(look->under.ctx, from, to, visit, look);
    return st == KL_OK ? look->st : st;
}

struct kl_view kl_scan_budget_view(struct kl_scan_budget *look, const struct kl_call *call)
{
    *look = (struct kl_scan_budget){.call = call,
                                    .under = call->read->view,
                                    .left = KL_LIST_SCAN_MAX,
                                    .bytes_max = SIZE_MAX,
                                    .st = KL_OK};
    return (struct kl_view){.ctx = look, .get = get, .scan = scan};
}

struct kl_bytes kl_scan_budget_position(const struct kl_scan_budget *look, struct kl_key prefix)
{
    if (!look->more || look->last.len <= prefix.len) {
        return (struct kl_bytes){NULL, 0};
    }
    return kl_bytes_of(look->last.bytes + prefix.len, look->last.len - prefix.len);
}
