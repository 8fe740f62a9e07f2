/* Determines the feature level that a command needs, from the fields that it sets (see level.h). */
#include "server/core/level.h"

#include "server/core/core.h"

#include "common/alloc.h"

/* The fields that were added after feature level 1, with their levels. A command counts as a field
 * of Command. Fields of stored records are listed if a command can carry them. */
static const struct newer {
    const ProtobufCMessageDescriptor *message;
    uint32_t field;
    uint32_t level;
} newer[] = {
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_LEVEL_RAISE, KL_LEVEL_2},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_NODE_LEVEL, KL_LEVEL_2},
    {&kluis__store__group_record__descriptor, 5 /* level */, KL_LEVEL_2},
    {&kluis__store__node_record__descriptor, 13 /* level */, KL_LEVEL_2},
    {&kluis__store__object_record__descriptor, 8 /* name */, KL_LEVEL_3},
    {&kluis__store__version_record__descriptor, 3 /* previous */, KL_LEVEL_3},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_OBJECT_POLICY, KL_LEVEL_5},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_OBJECT_ACTED, KL_LEVEL_5},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_ITEM_PUT, KL_LEVEL_5},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_ITEM_DELETE, KL_LEVEL_5},
    {&kluis__log__object_set__descriptor, 8 /* expected_version */, KL_LEVEL_5},
    {&kluis__log__object_set__descriptor, 9 /* certificate */, KL_LEVEL_5},
    {&kluis__log__object_set__descriptor, 10 /* lifetime */, KL_LEVEL_5},
    {&kluis__log__object_set__descriptor, 11 /* ends_item */, KL_LEVEL_5},
    {&kluis__log__object_set__descriptor, 12 /* policy_ms */, KL_LEVEL_5},
    {&kluis__log__object_update__descriptor, 15 /* operations */, KL_LEVEL_5},
    {&kluis__store__object_record__descriptor, 9 /* lifetime */, KL_LEVEL_5},
    {&kluis__store__object_record__descriptor, 10 /* certificate */, KL_LEVEL_5},
    {&kluis__store__object_record__descriptor, 11 /* due_ms */, KL_LEVEL_5},
    {&kluis__store__object_record__descriptor, 12 /* noted_ms */, KL_LEVEL_5},
    {&kluis__store__object_record__descriptor, 13 /* managed */, KL_LEVEL_5},
    {&kluis__store__version_meta__descriptor, 5 /* key */, KL_LEVEL_5},
    {&kluis__store__version_meta__descriptor, 6 /* certificate */, KL_LEVEL_5},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE, KL_LEVEL_6},
    {&kluis__store__vault_record__descriptor, 14 /* role_based */, KL_LEVEL_6},
    {&kluis__store__vault_record__descriptor, 15 /* purge_approvals */, KL_LEVEL_6},
    {&kluis__log__vault_update__descriptor, 5 /* set_role_based */, KL_LEVEL_6},
    {&kluis__log__vault_update__descriptor, 6 /* role_based */, KL_LEVEL_6},
    {&kluis__log__vault_update__descriptor, 7 /* purge_approvals */, KL_LEVEL_6},
    {&kluis__log__object_purge__descriptor, 4 /* deleted_ms */, KL_LEVEL_6},
    {&kluis__log__vault_purge__descriptor, 2 /* deleted_ms */, KL_LEVEL_6},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_STATE_PIN, KL_LEVEL_7},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VAULT_STAGE, KL_LEVEL_7},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VAULT_SWAP, KL_LEVEL_7},
    {&kluis__store__vault_record__descriptor, 16 /* claim_id */, KL_LEVEL_7},
    {&kluis__store__vault_record__descriptor, 17 /* restored_from */, KL_LEVEL_7},
    {&kluis__store__vault_record__descriptor, 18 /* restored_ms */, KL_LEVEL_7},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_EXPIRY_DUE, KL_LEVEL_8},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VERSIONS_DELETE, KL_LEVEL_8},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VERSION_RECOVER, KL_LEVEL_8},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VERSION_PURGE, KL_LEVEL_8},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_BACKUP_FAILED, KL_LEVEL_8},
    {&kluis__log__vault_update__descriptor, 10 /* set_backup */, KL_LEVEL_8},
    {&kluis__log__vault_update__descriptor, 11 /* backup */, KL_LEVEL_8},
    {&kluis__store__vault_record__descriptor, 21 /* backup */, KL_LEVEL_8},
    {&kluis__log__vault_update__descriptor, 8 /* set_version_deletion */, KL_LEVEL_8},
    {&kluis__log__vault_update__descriptor, 9 /* version_deletion */, KL_LEVEL_8},
    {&kluis__log__vault_stage__version__descriptor, 3 /* deleted_ms */, KL_LEVEL_8},
    {&kluis__log__vault_stage__version__descriptor, 4 /* purge_ms */, KL_LEVEL_8},
    {&kluis__store__object_record__descriptor, 14 /* expiry_ms */, KL_LEVEL_8},
    {&kluis__store__object_record__descriptor, 15 /* expiry_s */, KL_LEVEL_8},
    {&kluis__store__object_record__descriptor, 16 /* versions_apart */, KL_LEVEL_8},
    {&kluis__store__vault_record__descriptor, 20 /* version_deletion */, KL_LEVEL_8},
    {&kluis__store__purge_record__descriptor, 5 /* version_id */, KL_LEVEL_8},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_KEY_USED, KL_LEVEL_10},
    {&kluis__store__key_part__descriptor, 9 /* hsm */, KL_LEVEL_10},
    {&kluis__log__vault_stage__descriptor, 13 /* left_out */, KL_LEVEL_9},
    {&kluis__store__vault_record__descriptor, 25 /* restore_left_out */, KL_LEVEL_9},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_KEYRING_CHANGE, KL_LEVEL_10},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_REWRAP, KL_LEVEL_10},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_VAULT_REKEY, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 4 /* revision */, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 5 /* seal */, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 6 /* handovers */, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 7 /* older_geography_roots */, KL_LEVEL_10},
    {&kluis__store__group_record__descriptor, 6 /* root_floor */, KL_LEVEL_10},
    {&kluis__store__group_record__descriptor, 7 /* rewrapped_index */, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 8 /* retired_geography_ids */, KL_LEVEL_10},
    {&kluis__store__keyring_record__descriptor, 121 /* value_keys */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 175 /* subject_last_first */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 176 /* ip_addresses */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 177 /* uris */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 178 /* key_usage_written */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 179 /* issuer_written */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 180 /* curve_written */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 181 /* written_empty */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 182 /* ca */, KL_LEVEL_12},
    {&kluis__store__certificate_policy__descriptor, 183 /* preserve_order */, KL_LEVEL_12},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_RESTORE_FENCE, KL_LEVEL_11},
    {&kluis__log__vault_swap__descriptor, 60 /* fence */, KL_LEVEL_11},
    {&kluis__log__restore_commit__descriptor, 60 /* fence */, KL_LEVEL_11},
    {&kluis__store__group_record__descriptor, 60 /* restore_fence */, KL_LEVEL_11},
    {&kluis__store__vault_record__descriptor, 155 /* written */, KL_LEVEL_12},
    {&kluis__store__vault_record__descriptor, 156 /* created_by */, KL_LEVEL_12},
    {&kluis__store__vault_record__descriptor, 157 /* updated_by */, KL_LEVEL_12},
    {&kluis__log__vault_update__descriptor, 155 /* written */, KL_LEVEL_12},
    {&kluis__log__vault_update__descriptor, 156 /* set_written */, KL_LEVEL_12},
    {&kluis__log__vault_update__descriptor, 157 /* author */, KL_LEVEL_12},
    {&kluis__store__span__descriptor, 200 /* text */, KL_LEVEL_12},
    {&kluis__store__key_part__descriptor, 200 /* operation_order */, KL_LEVEL_12},
    {&kluis__store__key_part__descriptor, 201 /* curve_alias */, KL_LEVEL_12},
    {&kluis__log__object_update__descriptor, 200 /* operation_order */, KL_LEVEL_12},
    {&kluis__log__object_delete__descriptor, 190 /* placeholder */, KL_LEVEL_12},
    {&kluis__log__object_policy__descriptor, 190 /* request_deleted */, KL_LEVEL_12},
    {&kluis__store__object_record__descriptor, 190 /* pending */, KL_LEVEL_12},
    {&kluis__store__object_record__descriptor, 191 /* request_deleted */, KL_LEVEL_12},
    {&kluis__log__vault_stage__descriptor, 105 /* needs_roles */, KL_LEVEL_12},
    {&kluis__store__keyring_record__descriptor, 120 /* earlier_seal_ids */, KL_LEVEL_12},
    {&kluis__log__command__descriptor, 100 /* guard */, KL_LEVEL_12},
    {&kluis__log__command__descriptor, 640 /* audit */, KL_LEVEL_20},
    {&kluis__store__vault_record__descriptor, 230 /* firewall */, KL_LEVEL_13},
    {&kluis__log__vault_update__descriptor, 230 /* firewall */, KL_LEVEL_13},
    {&kluis__log__vault_update__descriptor, 231 /* replace_ip_rules */, KL_LEVEL_13},
    {&kluis__log__vault_update__descriptor, 232 /* remove_ip_rules */, KL_LEVEL_13},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_MOVE_STEP, KL_LEVEL_14},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_TOPOLOGY_PUT, KL_LEVEL_14},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_MOVE_UPDATE, KL_LEVEL_14},
    {&kluis__store__certificate_policy__descriptor, 380 /* authority */, KL_LEVEL_15},
    {&kluis__store__certificate_policy__descriptor, 381 /* internal_issuer */, KL_LEVEL_15},
    {&kluis__log__object_set__descriptor, 380 /* signer */, KL_LEVEL_15},
    {&kluis__log__object_set__descriptor, 381 /* supersedes_item */, KL_LEVEL_15},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_COPY_STEP, KL_LEVEL_16},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR, KL_LEVEL_16},
    {&kluis__log__move_step__descriptor, 440 /* return_to */, KL_LEVEL_16},
    {&kluis__store__topology_region__descriptor, 440 /* lost */, KL_LEVEL_16},
    {&kluis__log__items_change__descriptor, 460 /* event */, KL_LEVEL_17},
    {&kluis__log__object_set__descriptor, 460 /* signer_crls */, KL_LEVEL_17},
    {&kluis__log__object_set__descriptor, 640 /* key_fingerprint */, KL_LEVEL_20},
    {&kluis__log__items_change__descriptor, 650 /* same_key_events */, KL_LEVEL_20},
    {&kluis__log__object_acted__descriptor, 460 /* failure */, KL_LEVEL_17},
    {&kluis__store__due_record__descriptor, 460 /* failure */, KL_LEVEL_17},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE, KL_LEVEL_18},
    {&kluis__store__object_record__descriptor, 500 /* allowance */, KL_LEVEL_18},
    {&kluis__store__object_record__descriptor, 501 /* dated_ms */, KL_LEVEL_18},
    {&kluis__store__object_record__descriptor, 502 /* misdated */, KL_LEVEL_18},
    {&kluis__store__vault_record__descriptor, 500 /* allowance */, KL_LEVEL_18},
    {&kluis__log__command__descriptor, KLUIS__LOG__COMMAND__OP_CLEANUP, KL_LEVEL_18},
    {&kluis__log__state_pin__descriptor, 510 /* key_id */, KL_LEVEL_18},
    {&kluis__log__state_pin__descriptor, 511 /* scheduled */, KL_LEVEL_18},
    {&kluis__log__backup_failed__descriptor, 510 /* resolved */, KL_LEVEL_18},
    {&kluis__log__backup_failed__descriptor, 511 /* retired_key_id */, KL_LEVEL_18},
    {&kluis__store__vault_record__descriptor, 510 /* backup_key_id */, KL_LEVEL_18},
    {&kluis__store__vault_record__descriptor, 511 /* scheduled_key_id */, KL_LEVEL_18},
    {&kluis__store__vault_record__descriptor, 640 /* revision */, KL_LEVEL_20},
    {&kluis__store__vault_record__descriptor, 641 /* restore_source */, KL_LEVEL_20},
    {&kluis__log__vault_update__descriptor, 640 /* if_match */, KL_LEVEL_20},
    {&kluis__log__vault_update__descriptor, 660 /* policies */, KL_LEVEL_20},
    {&kluis__log__vault_delete__descriptor, 640 /* if_match */, KL_LEVEL_20},
    {&kluis__log__items_change__descriptor, 640 /* if_match */, KL_LEVEL_20},
    {&kluis__log__object_policy__descriptor, 640 /* if_updated_ms */, KL_LEVEL_20},
    {&kluis__log__object_set__descriptor, 660 /* if_updated_ms */, KL_LEVEL_20},
    {&kluis__log__object_set__descriptor, 661 /* chain_end_s */, KL_LEVEL_20},
    {&kluis__log__object_acted__descriptor, 640 /* chain_end_s */, KL_LEVEL_20},
    {&kluis__log__object_acted__descriptor, 641 /* chain_version */, KL_LEVEL_20},
    {&kluis__store__object_record__descriptor, 640 /* chain_end_s */, KL_LEVEL_20},
    {&kluis__log__object_update__descriptor, 640 /* previous */, KL_LEVEL_20},
    {&kluis__log__vault_swap__descriptor, 640 /* narrowed_policies */, KL_LEVEL_20},
    {&kluis__log__vault_swap__descriptor, 641 /* narrowed_firewall */, KL_LEVEL_20},
    {&kluis__store__group_record__descriptor, 510 /* history_id */, KL_LEVEL_18},
    {&kluis__store__claim_repair__descriptor, 510 /* history_id */, KL_LEVEL_18},
};

static bool enum_has(const ProtobufCEnumDescriptor *type, int value)
{
    for (unsigned i = 0; i < type->n_values; i++) {
        if (type->values[i].value == value) {
            return true;
        }
    }
    return false;
}

/* Returns true if the field would be encoded. Protobuf omits fields that are zero or empty. */
static bool is_set(const ProtobufCFieldDescriptor *f, const uint8_t *value)
{
    switch (f->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        return *(ProtobufCMessage *const *)(const void *)value != NULL;
    case PROTOBUF_C_TYPE_STRING:
        return *(char *const *)(const void *)value != NULL &&
               (*(char *const *)(const void *)value)[0] != 0;
    case PROTOBUF_C_TYPE_BYTES:
        return ((const ProtobufCBinaryData *)(const void *)value)->len != 0;
    case PROTOBUF_C_TYPE_UINT64:
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_SINT64:
    case PROTOBUF_C_TYPE_FIXED64:
    case PROTOBUF_C_TYPE_SFIXED64:
    case PROTOBUF_C_TYPE_DOUBLE:
        return *(const uint64_t *)(const void *)value != 0;
    default:
        return *(const uint32_t *)(const void *)value != 0;
    }
}

/* Returns the number of values that a message has in field f, and points *value at the first. */
static inline size_t items_of(const ProtobufCMessage *m, const ProtobufCFieldDescriptor *f,
                              const uint8_t **value)
{
    const uint8_t *base = (const uint8_t *)m;

    *value = base + f->offset;
    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        size_t n = *(const size_t *)(const void *)(base + f->quantifier_offset);

        *value = *(const uint8_t *const *)(const void *)*value;
        return n;
    }
    if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
        *(const uint32_t *)(const void *)(base + f->quantifier_offset) != f->id) {
        return 0; /* another member of the oneof is set */
    }
    return is_set(f, *value) ? 1 : 0;
}

/* Raises `level` to the highest level of the fields that a message sets, without looking into their
 * values. */
static uint32_t level_of_fields(const ProtobufCMessage *m, uint32_t level)
{
    if (level >= KL_LEVEL_NEWEST) {
        return level;
    }
    for (size_t i = 0; i < sizeof newer / sizeof newer[0]; i++) {
        const ProtobufCFieldDescriptor *f;
        const uint8_t *value;

        if (newer[i].message != m->descriptor || newer[i].level <= level) {
            continue;
        }
        f = protobuf_c_message_descriptor_get_field(m->descriptor, newer[i].field);
        if (f != NULL && items_of(m, f, &value) != 0) {
            level = newer[i].level;
        }
    }
    return level;
}

/* Raises `level` to the feature level that a message needs. The recursion is bounded, because no
 * message type contains itself. */
static uint32_t level_of_message(const ProtobufCMessage *m, uint32_t level)
{
    const ProtobufCMessageDescriptor *type = m->descriptor;

    level = m->n_unknown_fields != 0 ? KL_LEVEL_UNKNOWN : level_of_fields(m, level);
    for (unsigned field = 0; field < type->n_fields; field++) {
        const ProtobufCFieldDescriptor *f = &type->fields[field];
        const uint8_t *value;
        size_t n;

        if (f->type != PROTOBUF_C_TYPE_MESSAGE && f->type != PROTOBUF_C_TYPE_ENUM) {
            continue;
        }
        n = items_of(m, f, &value);
        for (size_t i = 0; i < n; i++) {
            if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
                level =
                    level_of_message(((ProtobufCMessage *const *)(const void *)value)[i], level);
            } else if (!enum_has(f->descriptor, ((const int *)(const void *)value)[i])) {
                level = KL_LEVEL_UNKNOWN;
            }
        }
    }
    return level;
}

uint32_t kl_level_of(const Kluis__Log__Command *command)
{
    return level_of_message(&command->base, KL_LEVEL_1);
}

uint32_t kl_level_with(const Kluis__Log__Command *command, uint32_t level)
{
    return level_of_message(&command->base, level);
}

enum kl_status kl_core_level(const struct kl_view *view, uint32_t *level)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(view, NULL, &group);

    if (st == KL_OK) {
        *level = kl_level_said(group->level);
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    return st;
}
