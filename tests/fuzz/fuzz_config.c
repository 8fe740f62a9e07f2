/*
 * Fuzzes the configuration parser. An error must name the file and line and leave the output
 * unchanged. An accepted configuration must include its own node and respect every limit.
 */
#include "common/alloc.h"
#include "server/config/config.h"

#include <assert.h>
#include <stdio.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_accepted(const struct kl_config *c)
{
    uint64_t grantable = 0;

    assert(kl_permissions_parse("*, vaults/purge, secrets/purge", &grantable) == KL_OK);
    assert(kl_config_self(c) != NULL);
    assert(c->nodes_n >= 1 && c->nodes_n <= KL_NODES_MAX);
    assert(c->principals_n >= 1 && c->principals_n <= KL_PRINCIPALS_MAX);
    assert(c->day_ms == KL_DAY_MS || c->test_cluster);
    assert(c->election_timeout_ms >= 200 && c->election_timeout_ms <= 60000);
    assert(c->workers >= 1 && c->workers <= KL_POOL_THREADS_MAX);
    assert(c->data_dir[0] != '\0' && c->audit_file[0] != '\0' && c->listen_client[0] != '\0');
    for (size_t i = 0; i < c->principals_n; i++) {
        assert((c->principals[i].permission_mask & ~grantable) == 0);
    }
}

/* Passes the file's last comment as a member's settings, with a line break for each "|". */
static void check_inherited(struct kl_config *c, char *comment)
{
    char shared[KL_CONFIG_SHARED_LEN];
    char err[1024] = "";

    for (char *at = comment; at != NULL && *at != '\0'; at++) {
        *at = *at == '|' ? '\n' : *at;
    }
    if (comment != NULL && kl_config_inherit(c, "member", comment, err, sizeof err) == KL_OK) {
        check_accepted(c);
        assert(c->geography[0] != '\0' && c->subscription[0] != '\0');
        kl_config_shared(c, false, shared);
        assert(kl_config_inherit(c, "member", shared, err, sizeof err) == KL_OK);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct kl_config config;
    char err[1024] = "";
    char *text = kl_malloc(size + 1);
    enum kl_status st;

    assert(text != NULL);
    memcpy(text, data, size);
    text[size] = '\0';
    config.workers = 0;
    st = kl_config_parse("fuzz.conf", text, &config, err, sizeof err);
    if (st == KL_OK) {
        check_accepted(&config);
        if (kl_config_joins(&config)) {
            check_inherited(&config, strrchr(text, '#'));
        }
    } else {
        assert(st == KL_INVALID_ARGUMENT && config.workers == 0);
        assert(strncmp(err, "fuzz.conf:", 10) == 0 && err[10] >= '1' && err[10] <= '9');
        assert(strchr(err, '\n') == NULL);
    }
    kl_free(text);
    return 0;
}
