/*
 * Produces the content of the agent's files from secrets. A certificate's key and chain both come
 * from one read of its secret, so they always match.
 */
#include "client/cli/agent/agent.h"
#include "client/cli/bulk/bulk.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <time.h>

static int render_template(struct kl_cli *cli, struct kl_agent_file *file)
{
    struct kl_buf out = KL_BUF(SIZE_MAX);
    const int code = kl_cli_template_walk(cli, file->template_path, file->text, &file->items, &out);

    file->content = kl_bytes_of(
        kl_cli_copy_text(cli, out.len == 0 ? "" : (const char *)out.ptr, out.len), out.len);
    kl_buf_wipe(&out);
    return code;
}

/* Sets the content of a file that holds one secret. Returns an error message, or NULL. */
static const char *render_secret(struct kl_cli *cli, struct kl_agent_file *file)
{
    const struct kl_bytes value = file->items.at->value;
    const char *wrong;

    file->content =
        kl_bytes_of(kl_cli_copy_text(cli, (const char *)value.ptr, value.len), value.len);
    wrong = file->member == NULL ? NULL : kl_cli_member_take(cli, file->member, &file->content);
    if (wrong == NULL && file->base64 && !kl_cli_from_base64(cli, file->content, &file->content)) {
        wrong = "the value is not base64 with the standard alphabet and padding; correct the "
                "value, or remove \"decode\"";
    }
    return wrong;
}

/* Sets the file's content. `managed` is true if its secret belongs to a certificate object. */
static int render_file(struct kl_cli *cli, struct kl_agent_file *file, bool managed)
{
    const struct kl_cli_item *item = file->items.at;
    const char *wrong = NULL;

    if (file->source == KL_AGENT_TEMPLATE) {
        return render_template(cli, file);
    }
    if (file->source == KL_AGENT_IDENTITY) {
        file->content = kl_bytes_str(file->text);
    } else if (file->source == KL_AGENT_SECRET) {
        wrong = render_secret(cli, file);
    } else {
        wrong = kl_agent_certificate_render(cli, file, managed);
    }
    return wrong == NULL ? KL_CLI_OK
                         : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", file->path,
                                           item->name, wrong);
}

/* Notes how current the secrets are that have just been read for the group. */
static void note_age(struct kl_cli *cli, struct kl_agent_group *group)
{
    const uint64_t now_ms = kl_cli_wall_ms();
    uint64_t age_ms = 0;

    if (kluis_emergency_seen(cli->client, &age_ms)) {
        group->emergency_ms = age_ms < now_ms ? now_ms - age_ms : 1;
    } else {
        group->emergency_ms = 0;
        group->current_ms = now_ms;
    }
}

int kl_agent_render(struct kl_cli *cli, struct kl_agent_group *group)
{
    json_t *seen = kl_cli_must(json_object());
    struct kl_cli_items all = {0};
    int code = KL_CLI_OK;

    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        for (size_t i = 0; i < file->items.n && code == KL_CLI_OK; i++) {
            if (kl_cli_secret_index(cli, seen, &file->items.at[i]) == all.n) {
                code = kl_cli_items_add(cli, &all, &file->items.at[i]);
            }
        }
    }
    kluis_emergency_forget(cli->client);
    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &all) : code;
    if (code == KL_CLI_OK) {
        note_age(cli, group);
    }
    for (struct kl_agent_file *file = group->files; file != NULL && code == KL_CLI_OK;
         file = file->next) {
        bool managed = false;

        for (size_t i = 0; i < file->items.n; i++) {
            const struct kl_cli_item *got =
                &all.at[kl_cli_secret_index(cli, seen, &file->items.at[i])];

            file->items.at[i].value = got->value;
            managed = got->found->managed;
        }
        code = render_file(cli, file, managed);
    }
    code = code == KL_CLI_OK ? kl_agent_check_dates(cli, group) : code;
    kl_cli_items_done(&all);
    json_decref(seen);
    return code;
}
