/* Implements the queries that several background tasks share; see env.h. */
#include "server/node/tasks/env.h"

#include "server/core/level.h"

uint32_t kl_env_level(const struct kl_task_env *env, uint16_t group)
{
    struct kl_group *replica = kl_env_replica(env, group);

    return kl_level_said(replica == NULL ? 0 : kl_group_level(replica));
}

bool kl_env_may_work(const struct kl_task_env *env, uint16_t group)
{
    return kl_env_level(env, 0) >= KL_LEVEL_FLOOR && kl_env_level(env, group) >= KL_LEVEL_FLOOR &&
           !kl_node_is_held(env->view, group);
}

bool kl_env_has_caught_up(const struct kl_task_env *env)
{
    struct kl_group *replica = kl_env_replica(env, 0);
    uint64_t applied;
    uint64_t age_us;

    return replica != NULL && kl_group_age(replica, &applied, &age_us) == KL_OK;
}

enum kl_status kl_env_ask_group(const struct kl_task_env *env, uint16_t group,
                                kl_vault_reconciler_reply_fn done, void *arg)
{
    Kluis__V1__GroupStateRequest request = KLUIS__V1__GROUP_STATE_REQUEST__INIT;
    uint8_t packed[8];

    request.group = group;
    return env->call_leader(
        env->ctx, group, KL_RPC(Internal, GroupState),
        kl_bytes_of(packed, kluis__v1__group_state_request__pack(&request, packed)), done, arg);
}
