/* Declares the helpers of the commands that manage vaults and their access policies. */
#ifndef KL_CLI_VAULTS_H
#define KL_CLI_VAULTS_H

#include "client/cli/cli.h"

/* ---- vaults/access_policy.c ---- */
/* Sets *list to the vault's access policies; the caller releases it. */
enum kluis_status kl_cli_policies(struct kl_cli *cli, const char *vault, json_t **list);
/* Gives the creator of a new vault an access policy with every permission except purge. Does
 * nothing for a static token from the node configuration. A failure gives KL_CLI_PARTIAL. */
void kl_cli_policy_of_creator(struct kl_cli *cli, const char *vault);

/* ---- vault.c ---- */
/* Adds the fields of the vault that `to` lacks, as az prints them, if the output is JSON, YAML or a query. */
void kl_cli_vault_add(struct kl_cli *cli, const char *name, json_t *to);
/* Prints the vault that a library call returned and frees it, or reports the call's error. Returns
 * the exit code. */
int kl_cli_vault_print(struct kl_cli *cli, enum kluis_status status, struct kluis_vault *vault);

/* ---- walk.c ---- */
/* The position in a list of all vaults. It starts zeroed, except for `deleted`. */
struct kl_cli_vault_walk {
    bool deleted;
    bool done;
    bool answered; /* At least one page has arrived. */
    const char *token;
    uint32_t timeout_ms; /* The timeout for the next page; 0 is the default. */
    size_t gaps_n;       /* The number of groups that did not answer. */
    struct {
        uint32_t group;
        const char *location;
        enum kluis_status status;
    } gaps[KL_GROUPS_MAX];
};
/* Fetches the next page of up to `size` vaults, which the caller frees; *page is NULL at the end.
 * Groups that are unavailable are noted and left out, but the call fails if no group answers. */
enum kluis_status kl_cli_vault_walk_next(struct kl_cli *cli, struct kl_cli_vault_walk *w,
                                         uint32_t size, struct kluis_vault_list **page);
/* Adds a name to the JSON object `seen`, and returns false if it was there. A vault that moves to
 * another group during a list can be on two pages. */
bool kl_cli_vault_is_new(json_t *seen, const char *name);
/* Prints a line for each group of the region `location` (NULL = any) that was left out, and returns
 * KL_CLI_PARTIAL if there is one. `consequence` completes the sentence "so its vaults ...". */
int kl_cli_vault_walk_report(struct kl_cli *cli, const struct kl_cli_vault_walk *w,
                             const char *location, const char *consequence);

#endif
