/* Raises the feature levels of groups and records those of nodes; see server/node/membership/level.h. */
#include "server/node/tasks/reconciler/reconciler_parts.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/runtime/log.h"

/* A log command that raises a group's feature level or records a node's level. It contains pointers
 * to its own members, so it must not be copied or moved. */
struct level_command {
    Kluis__Log__Command command;
    Kluis__Log__LevelRaise raise;
    Kluis__Log__NodeLevel note;
};

static bool raise_to(struct level_command *out, uint32_t level)
{
    out->raise = (Kluis__Log__LevelRaise)KLUIS__LOG__LEVEL_RAISE__INIT;
    out->raise.level = level;
    out->command.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    out->command.level_raise = &out->raise;
    return true;
}

/* Returns true if this process created the cluster and every node is connected, supports the newest
 * level and has the same regions. An older node disables the automatic upgrade permanently. */
static bool all_new(const struct kl_task_env *env, atomic_bool *new_cluster)
{
    const size_t n = env->view->nodes_n;
    char why[256];
    bool all = true;

    for (size_t i = 0; i < n && atomic_load(new_cluster); i++) {
        uint32_t level = env->handshake_level(env->ctx, i);

        if ((env->view->nodes[i].marks & KL_NODE_REMOVED) != 0) {
            continue;
        }
        if (level != 0 && level < KL_LEVEL_NEWEST) {
            atomic_store(new_cluster, false);
        }
        all = all && level != 0 && kl_env_reaches(env, env->view->nodes[i].node_id);
    }
    return all && atomic_load(new_cluster) &&
           (env->view->files_agree == NULL ||
            env->view->files_agree(env->view->ctx, why, sizeof why));
}

/* Fills `out` with a command to record the level of a connected node whose level differs from its
 * record. Returns false if all records are current. */
static bool note_node(const struct kl_task_env *env, const struct kl_view *metadata,
                      struct level_command *out)
{
    const size_t n = env->view->nodes_n;

    for (size_t i = 0; i < n; i++) {
        uint64_t id = env->view->nodes[i].node_id;
        uint32_t level = kl_env_reaches(env, id) ? env->handshake_level(env->ctx, i) : 0;
        Kluis__Store__NodeRecord *record = NULL;
        bool differs = level != 0 && kl_core_node(metadata, NULL, id, &record) == KL_OK &&
                       !record->removed && record->level != level;

        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
        if (differs) {
            out->note = (Kluis__Log__NodeLevel)KLUIS__LOG__NODE_LEVEL__INIT;
            out->note.node_id = id;
            out->note.level = level;
            out->command.op_case = KLUIS__LOG__COMMAND__OP_NODE_LEVEL;
            out->command.node_level = &out->note;
            return true;
        }
    }
    return false;
}

/* Fills `out` with the next command for the group. Returns false if none is needed. */
static bool next_command(const struct kl_reconciler_options *o, uint16_t group,
                         const struct kl_view *view, struct level_command *out)
{
    uint32_t level;

    out->command = (Kluis__Log__Command)KLUIS__LOG__COMMAND__INIT;
    if (kl_core_level(view, &level) != KL_OK) {
        return false;
    }
    if (group != 0) {
        uint32_t metadata = kl_env_level(o->env, 0);

        return metadata > level && raise_to(out, metadata);
    }
    if (level < KL_LEVEL_NEWEST && all_new(o->env, o->new_cluster)) {
        return raise_to(out, KL_LEVEL_NEWEST);
    }
    /* This needs only a majority, because nodes below the floor cannot connect. */
    if (level < KL_LEVEL_FLOOR) {
        return raise_to(out, KL_LEVEL_FLOOR);
    }
    return note_node(o->env, view, out);
}

void kl_reconcile_level(struct kl_group_work *w, const struct kl_view *view)
{
    struct level_command c;
    uint64_t what;
    bool rises;

    if (!next_command(&w->reconciler->o, w->id, view, &c)) {
        return;
    }
    rises = c.command.op_case == KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    /* Node ids are never 0, so the two kinds of value cannot collide. */
    what = rises ? c.raise.level : c.note.node_id << 32 | c.note.level;

    /* A rejected command is proposed again in the next round, so log each one only once. */
    if (!kl_reconciler_propose(w, &c.command, NULL, NULL) || what == w->said_level) {
        return;
    }
    w->said_level = what;
    if (rises) {
        kl_log(KL_LOG_INFO, "reconciler", "raising the feature level group=%u level=%u",
               (unsigned)w->id, (unsigned)c.raise.level);
    } else {
        kl_log(KL_LOG_INFO, "reconciler",
               "recording the feature level of a node node=%llu level=%u",
               (unsigned long long)c.note.node_id, (unsigned)c.note.level);
    }
}
