/* Reads the stored topology and the claims of all vaults. */
#include "server/core/topology.h"

#include "common/alloc.h"
#include "server/core/query/query.h"

enum kl_status kl_core_topology(const struct kl_view *view, Kluis__Store__TopologyRecord **out)
{
    return kl_query_load(view, kl_key_topology(), &kluis__store__topology_record__descriptor, out);
}

struct claims {
    kl_claim_fn fn;
    void *arg;
    enum kl_status st;
};

static bool one_claim(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct claims *w = arg;
    Kluis__Store__ClaimRecord *claim = NULL;
    bool more;

    (void)key;
    w->st = kl_query_unpack(&kluis__store__claim_record__descriptor, value, &claim);
    more = w->st == KL_OK && w->fn(w->arg, claim);
    kl_pb_wipe_free((ProtobufCMessage *)claim, &kl_pb_allocator);
    return more;
}

enum kl_status kl_core_all_claims(const struct kl_view *view, kl_claim_fn fn, void *arg)
{
    const struct kl_key from = kl_key_family('d');
    const struct kl_key to = kl_key_prefix_end(&from);
    struct claims w = {.fn = fn, .arg = arg};
    enum kl_status st =
        view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), one_claim, &w);

    return st != KL_OK ? st : w.st;
}
