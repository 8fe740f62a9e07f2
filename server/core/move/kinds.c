/* Lists the kinds of logical record that move with a vault (see kind.h). */
#include "server/core/move/kind.h"

const struct kl_move_kind *const kl_move_kinds[] = {
    &kl_move_events, &kl_move_uses, &kl_move_requests, &kl_move_objects, &kl_move_vault,
    &kl_move_items,  NULL};
