/* Implements settings.h. */
#include "server/handlers/backup/settings.h"

#include "server/handlers/backup/backups.h"

static enum kl_status pack_settings(struct kl_call *call, struct kl_bytes *out)
{
    Kluis__Archive__Settings settings = KLUIS__ARCHIVE__SETTINGS__INIT;
    const struct kl_principal *tokens =
        kl_auth_principals(call->static_tokens, &settings.n_static_tokens);

    settings.shared = call->node->shared_settings(call->node->ctx, call->arena);
    settings.static_tokens = kl_arena_messages(
        call->arena, &kluis__archive__settings__static_token__descriptor, settings.n_static_tokens);
    if (settings.static_tokens == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < settings.n_static_tokens; i++) {
        Kluis__Archive__Settings__StaticToken *to = settings.static_tokens[i];

        to->name = kl_pb_text(tokens[i].name);
        to->token_sha256 =
            kl_pb_data(kl_bytes_of(tokens[i].token_sha256, sizeof tokens[i].token_sha256));
        to->permission_mask = tokens[i].permission_mask;
    }
    return kl_arena_pack(call->arena, &settings.base, out);
}

enum kl_status kl_backup_put_settings(struct kl_call *call, struct kl_buf *plain)
{
    struct kl_bytes value = {NULL, 0};
    enum kl_status st;

    if (kl_group_id(call->group) != 0 || call->node->shared_settings == NULL) {
        return KL_OK;
    }
    st = pack_settings(call, &value);
    return st == KL_OK ? kl_backup_add_record(plain, kl_bytes_str(KL_BACKUP_SETTINGS_KEY), value)
                       : st;
}
