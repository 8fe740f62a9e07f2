/*
 * Reports writes whose outcome is unknown: the request may have reached a leader, but no answer
 * came back. For irreversible commands, the advice says what to keep and how to check the result.
 */
#include "client/cli/cli.h"

#include <string.h>

static const struct irreversible {
    const char *group; /* NULL matches any group. */
    const char *name;
    const char *advice;
} irreversible[] = {
    {"operator", "reseal",
     "keep BOTH the old and the new seal (file, shares or HSM key) until you know. To find out, "
     "write a token of the new seal to FILE with kluisd --operator-token, and run kluis operator "
     "seal-status --token-file FILE. The token is accepted only if the new seal is in effect"},
    {"operator", "retire",
     "assume that the key is destroyed, and keep the older recovery files until you know. The key "
     "still exists if kluis operator key-status lists it"},
    {"operator", "rotate",
     "check the current keys with kluis operator key-status before you rotate again. If the backup "
     "key is new, save it with kluis operator export-recovery"},
    {"operator", "import-recovery",
     "keep the recovery file and its seal. Run kluis operator key-status to list the keys; it is "
     "safe to repeat the import"},
    {"operator", "rotate-key",
     "with --revoke, assume that old tokens are still valid: log in again and repeat the command"},
    {"operator", "init",
     "check with kluis principal list. If the administrator exists, its secret cannot be shown "
     "again; add another with kluis principal credential add"},
    {"principal", "create",
     "check with kluis principal list. If the principal exists, its secret cannot be shown again; "
     "add another with kluis principal credential add"},
    {"principal", "delete", "check with kluis principal list"},
    {"principal credential", "add",
     "check with kluis principal show, and remove a new credential whose secret you did not get"},
    {"principal credential", "remove",
     "assume that the credential still works until kluis principal show no longer lists it"},
    {"vault", "rotate-key", "check with kluis vault key-status before you rotate again"},
    {"vault", "update", "check with kluis vault show; purge protection cannot be turned off again"},
    {"vault", "move",
     "check with kluis vault move-status; the cluster continues a move that it has accepted"},
    {"webhook", "create",
     "check with kluis webhook list. If the webhook exists, a generated secret cannot be shown "
     "again; delete the webhook and create it again"},
    {"region", "add", "check with kluis region list"},
    {"region", "update",
     "check with kluis region list; the cluster continues a change that it has accepted"},
    {"region", "evacuate",
     "check with kluis region list; the cluster continues an evacuation that it has accepted"},
    {"region", "remove",
     "keep the region's nodes and their data directories until kluis region list no longer shows "
     "the region"},
    {"subscription", "set", "check with kluis subscription list"},
    {"cluster", "remove-node",
     "keep the node and its data directory until kluis cluster status shows that it was removed"},
    {"cluster", "replace-node",
     "keep the new data directory and do not start the old one; check with kluis cluster status"},
    {"cluster", "upgrade",
     "do not go back to an older release until kluis cluster status shows the old feature level"},
    {"cluster", "confirm-time", "check with kluis cluster status whether purges are still held"},
    {NULL, "purge",
     "keep any backups until you know; the purge did not happen if list-deleted still shows the "
     "name"},
};

static const char *advice_of(const struct kl_cli_command *command)
{
    for (size_t i = 0; command != NULL && i < sizeof irreversible / sizeof irreversible[0]; i++) {
        const struct irreversible *row = &irreversible[i];

        if ((row->group == NULL || strcmp(row->group, command->group) == 0) &&
            strcmp(row->name, command->name) == 0) {
            return row->advice;
        }
    }
    return NULL;
}

const char *kl_cli_unknown_outcome(const struct kl_cli *cli, enum kluis_status status,
                                   const struct kl_cli_cause *cause)
{
    const char *advice = advice_of(cli->command);

    if (advice != NULL) {
        return cause->outcome_unknown || status == KLUIS_TIMEOUT ? advice : NULL;
    }
    return cause->outcome_unknown && status == KLUIS_TIMEOUT
               ? "check the current state before you try again with a longer --timeout; run kluis "
                 "health to see which nodes are serving"
               : NULL;
}
