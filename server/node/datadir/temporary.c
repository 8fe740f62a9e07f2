/* Implements temporary.h. */
#include "server/node/datadir/temporary.h"

#include "server/node/datadir/datadir.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

static const char marker[] = "temporary";

enum kl_status kl_temporary_mark(const char *data_dir)
{
    return kl_datadir_note_write(data_dir, marker, "created by kluisd restore --temporary\n");
}

bool kl_temporary_is_marked(const char *data_dir)
{
    char path[KL_PATH_MAX + sizeof marker];

    (void)snprintf(path, sizeof path, "%s/%s", data_dir, marker);
    return access(path, F_OK) == 0;
}

enum kl_status kl_temporary_check(const struct kl_config *config, char *err, size_t err_len)
{
    if (config->nodes_n != 1 || kl_config_joins(config)) {
        (void)snprintf(err, err_len,
                       "the configuration of a temporary node must list no other node; delete the "
                       "other [node] sections, all [region] sections and the key join");
        return KL_INVALID_ARGUMENT;
    }
    if (strcmp(config->listen_client, kl_config_self(config)->client_address) != 0) {
        (void)snprintf(err, err_len,
                       "a temporary node must listen on its client_address, so that no client is "
                       "sent to a real node; delete listen_client, and set client_address to an "
                       "address of this machine");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}
