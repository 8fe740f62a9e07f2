/*
 * Implements feature levels for handlers: refuses an operation that needs a higher level, names the
 * nodes that block an upgrade, and raises the level.
 */
#include "server/core/level.h"
#include "server/handlers/parts.h"
#include "server/topology/topology.h"

#include <assert.h>
#include <stdio.h>

/* ---- nodes that block an upgrade ---- */

/* NAMES_LEN is chosen so that both lists of node names and the text around them fit into
 * call->explanation. Truncation could split a UTF-8 character. */
enum { NAMES_LEN = 79, LEVEL_LEN = sizeof "this operation needs level 4294967295: " - 1 };
static_assert(LEVEL_LEN + sizeof "install this release on ; not connected: " + 2 * NAMES_LEN <=
                  sizeof((struct kl_call *)NULL)->explanation,
              "nothing is cut off");

struct names {
    char text[NAMES_LEN + 1];
    size_t n;
};

static void add_name(struct names *names, const char *name)
{
    size_t used = strlen(names->text);
    size_t room = sizeof names->text - used;

    if (strlen(name) + sizeof ", …" < room) {
        (void)snprintf(names->text + used, room, "%s%s", names->n == 0 ? "" : ", ", name);
    } else if (strstr(names->text, "…") == NULL) {
        (void)snprintf(names->text + used, room, "…");
    }
    names->n++;
}

/* Writes to `why` the names of the nodes that do not support the level or are not connected.
 * Returns false if there are none. */
static bool in_the_way(const struct kl_node_view *node, uint32_t level, char *why, size_t why_len)
{
    const size_t n = node->nodes_n;
    struct names old = {"", 0};
    struct names away = {"", 0};

    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *info = &node->nodes[i];
        uint32_t can = node->level == NULL ? 0 : node->level(node->ctx, info->node_id);

        if ((info->marks & KL_NODE_REMOVED) != 0 || can >= level) {
            continue;
        }
        add_name(can == 0 ? &away : &old, info->name);
    }
    if (old.n != 0 || away.n != 0) {
        (void)snprintf(why, why_len, "%s%s%s%s%s", old.n == 0 ? "" : "install this release on ",
                       old.text, old.n != 0 && away.n != 0 ? "; " : "",
                       away.n == 0 ? "" : "not connected: ", away.text);
    }
    return old.n != 0 || away.n != 0;
}

/* ---- refusing operations that need a higher level ---- */

static enum kl_status level_here(struct kl_group *group, uint32_t *level)
{
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st == KL_OK) {
        st = kl_core_level(&read.view, level);
        kl_group_read_local_end(group, &read);
    }
    return st;
}

enum kl_status kl_call_level(struct kl_call *call, uint32_t *level)
{
    return call->read != NULL ? kl_core_level(&call->read->view, level)
                              : level_here(call->group, level);
}

/* Returns true if the metadata group already has the needed level. Every other group, including a
 * new one, follows it automatically after a moment. */
static bool is_about_to_reach(const struct kl_call *call, uint32_t needs)
{
    struct kl_group *metadata =
        call->node->group == NULL ? NULL : call->node->group(call->node->ctx, 0);
    uint32_t level;

    return metadata != NULL && metadata != call->group && level_here(metadata, &level) == KL_OK &&
           level >= needs;
}

enum kl_status kl_call_needs_level(struct kl_call *call, uint32_t needs)
{
    char why[sizeof call->explanation - LEVEL_LEN] = "run kluis cluster upgrade";
    char explanation[sizeof call->explanation];
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = needs <= KL_LEVEL_1 ? KL_OK : kl_call_level(call, &level);

    if (st != KL_OK || needs <= level) {
        /* KL_NOT_FOUND means that the group has not applied its first log entry yet. */
        return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
    }
    if (needs > KL_LEVEL_NEWEST) {
        return kl_call_field(call, KL_QUORUM, "level",
                             "the request needs a feature level that this node's release does not "
                             "support; upgrade the node");
    }
    if (is_about_to_reach(call, needs)) {
        return KL_UNAVAILABLE;
    }
    (void)in_the_way(call->node, needs, why, sizeof why);
    (void)snprintf(explanation, sizeof explanation, "this operation needs level %u: %s",
                   (unsigned)needs, why);
    return kl_call_field(call, KL_QUORUM, "level", explanation);
}

enum kl_status kl_call_may_propose(struct kl_call *call, const Kluis__Log__Command *command)
{
    return command->op_case == KLUIS__LOG__COMMAND__OP_LEVEL_RAISE
               ? KL_OK
               : kl_call_needs_level(call, kl_level_of(command));
}

/* ---- raising the level ---- */

enum kl_status kl_plan_cluster_upgrade(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterUpgradeRequest *req = (const void *)call->request;
    const uint32_t level = req->level == 0 ? KL_LEVEL_NEWEST : req->level;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__LevelRaise op = KLUIS__LOG__LEVEL_RAISE__INIT;
    char why[sizeof call->explanation] = "";
    uint32_t before = KL_LEVEL_1;
    Kluis__V1__ClusterUpgradeResponse *r = kl_response(call);
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_call_level(call, &before);

    (void)snprintf(call->subject, sizeof call->subject, "level %u", (unsigned)level);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
    }
    if (level > KL_LEVEL_NEWEST) {
        (void)snprintf(
            why, sizeof why,
            "the level must be 1 to %d, the highest that the metadata leader's release supports",
            KL_LEVEL_NEWEST);
        return kl_call_field(call, KL_INVALID_ARGUMENT, "level", why);
    }
    r->before = r->level = before;
    if (level <= before) {
        return kl_answer_ok(call, plan);
    }
    if (in_the_way(call->node, level, why, sizeof why)) {
        return kl_call_field(call, KL_QUORUM, "level", why);
    }
    /* The operator must learn why the regions of the configuration cannot be stored. */
    if (call->node->files_agree != NULL && kl_node_layout(call->node)->topology->revision == 0 &&
        !call->node->files_agree(call->node->ctx, why, sizeof why)) {
        return kl_call_field(call, KL_QUORUM, "level", why);
    }
    r->level = op.level = level;
    command.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    command.level_raise = &op;
    return kl_plan_propose(call, &command, false, kl_answer_done, plan);
}
