/* Compares the faults of this node with those of its peers; see conditions.h. */
#include "server/node/checks/conditions.h"

#include "server/hsm/keys.h"
#include "server/node/node_parts.h"

unsigned kl_node_conditions(void *ctx)
{
    struct kl_node *node = ctx;
    const uint64_t now_ms = kl_clock_wall_ms(node->env.calendar); /* 0 while it is unknown */
    const uint64_t https_ms = node->view.witness ? 0 : atomic_load(&node->https_ends_ms);
    unsigned conditions = atomic_load(&node->pin_refused) ? KL_PIN_REFUSED : 0;

    if (now_ms >= atomic_load(&node->certificate_ends_ms)) {
        conditions |= KL_CERTIFICATE_EXPIRED;
    }
    if (https_ms != 0) {
        conditions |= now_ms >= https_ms ? KL_HTTPS_EXPIRED : KL_HTTPS_VALID;
    }
    if (kl_hsm_holds_keys(node->hsm)) {
        conditions |= atomic_load(&node->hsm_failed) ? KL_HSM_FAILED : KL_HSM_WORKS;
        conditions |= atomic_load(&node->wrap_check) << KL_WRAP_CHECK_SHIFT;
    }
    if (!kl_audit_takes_values(node->audit)) {
        conditions |= KL_AUDIT_FAILED;
    }
    /* The groups' threads read this copy, which the seal manager refreshes in every round. */
    atomic_store(&node->conditions[kl_node_position(node, node->view.node_id)], conditions);
    return conditions;
}

static bool can_serve(struct kl_node *node, size_t i)
{
    const struct kl_node_info *info = &node->infos[i];

    return !info->witness && (info->marks & KL_NODE_REMOVED) == 0 &&
           (atomic_load(&node->conditions[i]) & KL_CERTIFICATE_EXPIRED) == 0 &&
           !kl_node_is_known_unable(node, info->node_id) &&
           kl_env_reaches(&node->env, info->node_id);
}

bool kl_node_serving_peer_has(struct kl_node *node, enum kl_condition condition)
{
    for (size_t i = 0; i < node->view.nodes_n; i++) {
        if (node->infos[i].node_id != node->view.node_id &&
            (atomic_load(&node->conditions[i]) & condition) != 0 && can_serve(node, i)) {
            return true;
        }
    }
    return false;
}

const char *kl_node_peer_that_reported(const struct kl_node *node, enum kl_condition condition)
{
    for (size_t i = 0; i < node->view.nodes_n; i++) {
        const struct kl_node_info *info = &node->infos[i];

        if (info->node_id != node->view.node_id && (info->marks & KL_NODE_REMOVED) == 0 &&
            (atomic_load(&node->conditions[i]) & condition) != 0) {
            return info->name;
        }
    }
    return NULL;
}

/* Returns the check value of the wrap key of node i, or 0 if that node does not serve the group. */
static unsigned wrap_check_in(struct kl_node *node, uint16_t group, size_t i)
{
    const uint64_t id = node->infos[i].node_id;

    if (!node->view.votes(node, group, id)) {
        return 0;
    }
    if (id == node->view.node_id) {
        return atomic_load(&node->wrap_check);
    }
    return can_serve(node, i) ? atomic_load(&node->conditions[i]) >> KL_WRAP_CHECK_SHIFT : 0;
}

static size_t count_holders(struct kl_node *node, uint16_t group, unsigned check)
{
    size_t n = 0;

    for (size_t i = 0; i < node->view.nodes_n; i++) {
        n += wrap_check_in(node, group, i) == check;
    }
    return n;
}

const char *kl_node_peer_with_other_wrap_key(struct kl_node *node)
{
    const struct kl_node_layout *layout = kl_node_layout(&node->view);
    const unsigned own = atomic_load(&node->wrap_check);

    for (size_t g = 0; own != 0 && g < layout->groups_n; g++) {
        const uint16_t group = layout->groups[g];
        const bool holds_keys = group != 0 && node->view.votes(node, group, node->view.node_id);

        for (size_t i = 0; holds_keys && i < node->view.nodes_n; i++) {
            const unsigned other = wrap_check_in(node, group, i);

            if (other != 0 && other != own &&
                count_holders(node, group, other) >= count_holders(node, group, own)) {
                return node->infos[i].name;
            }
        }
    }
    return NULL;
}

bool kl_node_shares_wrap_key(struct kl_node *node, unsigned check)
{
    bool alone = true;

    for (size_t i = 0; i < node->view.nodes_n; i++) {
        const struct kl_node_info *info = &node->infos[i];

        if (info->node_id != node->view.node_id && !info->witness &&
            (info->marks & KL_NODE_REMOVED) == 0) {
            if (atomic_load(&node->conditions[i]) >> KL_WRAP_CHECK_SHIFT == check) {
                return true;
            }
            alone = false;
        }
    }
    return alone;
}

bool kl_node_should_yield(struct kl_node *node, uint16_t group, uint64_t node_id)
{
    const int at = kl_node_position(node, node_id);
    const unsigned own = at < 0 ? 0 : atomic_load(&node->conditions[at]);
    const bool expired = (own & KL_CERTIFICATE_EXPIRED) != 0;
    const bool withholds = (own & KL_AUDIT_FAILED) != 0;

    /* The metadata group holds no HSM keys. */
    if (at < 0 || node->infos[at].witness ||
        (!expired && !withholds && (group == 0 || (own & KL_HSM_FAILED) == 0))) {
        return false;
    }
    for (size_t i = 0; i < node->view.nodes_n; i++) {
        const unsigned other = atomic_load(&node->conditions[i]);

        /* A node that returns no values is worse than one without its HSM. */
        if ((expired ||
             ((other & KL_AUDIT_FAILED) == 0 && (withholds || (other & KL_HSM_WORKS) != 0))) &&
            node->infos[i].marks == 0 && can_serve(node, i) &&
            node->view.votes(node, group, node->infos[i].node_id)) {
            return true;
        }
    }
    return false;
}
