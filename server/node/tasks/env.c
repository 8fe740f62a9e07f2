/* Implements the queries that several background tasks share; see env.h. */
#include "server/node/tasks/env.h"

#include "server/core/core.h"
#include "server/core/level.h"

uint32_t kl_env_level(const struct kl_task_env *env, uint16_t group)
{
    struct kl_group *replica = kl_env_replica(env, group);
    uint32_t level = KL_LEVEL_1;
    struct kl_read read;

    if (replica != NULL && kl_group_read_local(replica, &read) == KL_OK) {
        if (kl_core_level(&read.view, &level) != KL_OK) {
            level = KL_LEVEL_1;
        }
        kl_group_read_local_end(replica, &read);
    }
    return level;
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
