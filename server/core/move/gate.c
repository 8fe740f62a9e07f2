/* Decides whether a command may change a moving vault, and tells the journal what it addresses. */
#include "server/core/move/parts.h"

#define OP(name) KLUIS__LOG__COMMAND__OP_##name

struct address {
    const char *vault; /* NULL if the command names none */
    uint32_t kind;     /* KL_KIND_VAULT if the command names no object */
    const char *name;
};

#define OBJECT(op)  ((struct address){cmd->op->vault, cmd->op->kind, cmd->op->name})
#define VAULT(name) ((struct address){(name), KL_KIND_VAULT, ""})

static struct address address_of(const Kluis__Log__Command *cmd)
{
    switch (cmd->op_case) {
    case OP(OBJECT_SET):
        return OBJECT(object_set);
    case OP(OBJECT_UPDATE):
        return OBJECT(object_update);
    case OP(OBJECT_DELETE):
        return OBJECT(object_delete);
    case OP(OBJECT_RECOVER):
        return OBJECT(object_recover);
    case OP(OBJECT_PURGE):
        return OBJECT(object_purge);
    case OP(OBJECT_POLICY):
        return OBJECT(object_policy);
    case OP(OBJECT_ACTED):
        return OBJECT(object_acted);
    case OP(VERSIONS_DELETE):
        return OBJECT(versions_delete);
    case OP(VERSION_RECOVER):
        return OBJECT(version_recover);
    case OP(VERSION_PURGE):
        return OBJECT(version_purge);
    case OP(RESTORE_COMMIT):
        return OBJECT(restore_commit);
    case OP(ITEM_PUT):
        return VAULT(cmd->item_put->vault);
    case OP(ITEM_DELETE):
        return VAULT(cmd->item_delete->vault);
    case OP(ITEMS_CHANGE):
        return VAULT(cmd->items_change->vault[0] == 0 ? NULL : cmd->items_change->vault);
    case OP(VAULT_CREATE):
        return VAULT(cmd->vault_create->vault == NULL ? NULL : cmd->vault_create->vault->name);
    case OP(VAULT_UPDATE):
        return VAULT(cmd->vault_update->name);
    case OP(VAULT_DELETE):
        return VAULT(cmd->vault_delete->name);
    case OP(VAULT_RECOVER):
        return VAULT(cmd->vault_recover->name);
    case OP(VAULT_PURGE):
        return VAULT(cmd->vault_purge->name);
    case OP(VAULT_REKEY):
        return VAULT(cmd->vault_rekey->vault);
    case OP(VAULT_STAGE):
        return VAULT(cmd->vault_stage->vault);
    case OP(VAULT_SWAP):
        return VAULT(cmd->vault_swap->vault);
    case OP(BACKUP_FAILED):
        return VAULT(cmd->backup_failed->vault);
    default:
        return VAULT(NULL);
    }
}

const char *kl_command_vault(const Kluis__Log__Command *cmd)
{
    return address_of(cmd).vault;
}

void kl_move_address(struct kl_txn *txn, Kluis__Log__MoveState *move, uint32_t kind,
                     const char *name)
{
    txn->moving = move != NULL && move->phase == KL_MOVE_PHASE(COPYING) ? move : NULL;
    txn->moving_object.len = 0;
    if (txn->moving != NULL && kl_check_kind(kind) && kl_object_name_check(name, NULL) == KL_OK) {
        struct kl_key *key = &txn->moving_object;

        key->bytes[0] = kl_move_objects.letter;
        key->bytes[1] = (uint8_t)kind;
        kl_name_fold(name, (char *)key->bytes + 2, sizeof key->bytes - 2);
        key->len = 2 + strlen(name) + 1;
    }
}

/* Returns true if a root key rotation would rewrite the record of a frozen vault. */
static bool rewraps_frozen(const struct kl_txn *txn, const Kluis__Log__Rewrap *op)
{
    for (size_t m = 0; m < txn->moves->n_moves; m++) {
        const Kluis__Log__MoveState *move = txn->moves->moves[m];
        const struct kl_key key = kl_key_vault(move->vault);

        for (size_t i = 0; move->phase == KL_MOVE_PHASE(COPYING) && i < op->n_ciphertexts; i++) {
            if (kl_move_is_still(move, txn->time_ms) &&
                kl_bytes_eq(kl_pb_bytes(op->ciphertexts[i]->key), kl_key_bytes(&key))) {
                return true;
            }
        }
    }
    return false;
}

/* Loads the state of the move that took the named vault away. Sets *out to NULL if there is none,
 * or if the group has a vault of that name again. */
static enum kl_status load_marker(struct kl_txn *txn, const char *vault,
                                  Kluis__Log__MoveState **out)
{
    struct kl_bytes value;
    enum kl_status st;

    *out = NULL;
    if (vault == NULL || kl_vault_name_check(vault, NULL) != KL_OK) {
        return KL_OK;
    }
    st = kl_txn_get(txn, kl_key_vault(vault), &value);
    st = st == KL_NOT_FOUND ? kl_move_load(txn, vault, out) : st;
    *out = st == KL_OK && *out != NULL && kl_move_is_elsewhere(*out) ? *out : NULL;
    return st;
}

/* Refuses a late duplicate of the command that created a vault which has moved away since. */
static enum kl_status check_create(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out)
{
    Kluis__Log__MoveState *marker;
    enum kl_status st = load_marker(txn, kl_command_vault(cmd), &marker);

    return st == KL_OK && marker != NULL &&
                   kl_pb_eq(marker->claim_id, cmd->vault_create->vault->vault_id)
               ? kl_refuse(out, KL_UNAVAILABLE, KL_MOVE_FIELD_MOVED)
               : st;
}

enum kl_status kl_move_before_command(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out)
{
    const struct address address = address_of(cmd);
    Kluis__Log__MoveState *move = cmd->op_case == OP(KEY_USED)
                                      ? kl_move_of(txn, kl_pb_bytes(cmd->key_used->claim_id))
                                      : kl_move_named(txn, address.vault);
    const Kluis__Log__MoveState__Phase phase = move == NULL ? KL_MOVE_PHASE(NONE) : move->phase;

    if (cmd->op_case == OP(VAULT_CREATE) && move != NULL && move->fenced) {
        return kl_refuse(out, KL_ALREADY_EXISTS, KL_MOVE_FIELD_FENCED);
    }
    /* The name of a MOVED or DISCARDED vault may belong to a new vault already. */
    if (phase == KL_MOVE_PHASE(SWITCHED) || phase == KL_MOVE_PHASE(STAGING)) {
        return kl_refuse(out, KL_UNAVAILABLE, KL_MOVE_FIELD_MOVED);
    }
    if (phase == KL_MOVE_PHASE(COPYING) && kl_move_is_still(move, txn->time_ms)) {
        return kl_refuse(out, KL_UNAVAILABLE, KL_MOVE_FIELD_FROZEN);
    }
    if (phase == KL_MOVE_PHASE(COPYING) &&
        (cmd->op_case == OP(VAULT_REKEY) || cmd->op_case == OP(VAULT_STAGE) ||
         cmd->op_case == OP(VAULT_SWAP))) {
        return kl_refuse(out, KL_NOT_ALLOWED, KL_MOVE_FIELD_MOVING);
    }
    if (cmd->op_case == OP(REWRAP) && txn->moves != NULL && rewraps_frozen(txn, cmd->rewrap)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    kl_move_address(txn, move, address.kind, address.name);
    return cmd->op_case == OP(VAULT_CREATE) ? check_create(txn, cmd, out) : KL_OK;
}

enum kl_status kl_move_after_command(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    Kluis__Log__MoveState *marker = NULL;
    enum kl_status st = KL_OK;

    /* The versions of a restored object were written before they belonged to the vault. */
    if (cmd->op_case == OP(RESTORE_COMMIT) && out->status == KL_OK && txn->moving != NULL) {
        struct kl_key all = txn->moving_object;

        all.bytes[all.len++] = KL_MOVE_ALL_VERSIONS;
        kl_move_note(txn, txn->moving, kl_key_bytes(&all));
    }
    kl_move_address(txn, NULL, KL_KIND_VAULT, "");
    for (size_t i = 0; st == KL_OK && txn->moves != NULL && i < txn->moves->n_moves; i++) {
        Kluis__Log__MoveState *move = txn->moves->moves[i];

        if (move->phase == KL_MOVE_PHASE(COPYING) &&
            move->journal - move->trimmed > KL_MOVE_JOURNAL_MAX) {
            st = kl_move_cancel(txn, move, KL_MOVE_FAILED_JOURNAL);
        }
    }
    if (st == KL_OK && out->status == KL_VAULT_NOT_FOUND) {
        st = load_marker(txn, kl_command_vault(cmd), &marker);
    }
    return st == KL_OK && marker != NULL ? kl_refuse(out, KL_UNAVAILABLE, KL_MOVE_FIELD_MOVED) : st;
}
