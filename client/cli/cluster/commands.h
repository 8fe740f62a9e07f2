/* Declares the commands that operate the cluster, its seal and its audit log. */
#ifndef KL_CLI_CLUSTER_COMMANDS_H
#define KL_CLI_CLUSTER_COMMANDS_H

#include "client/cli/cli.h"

/* ---- seal.c ---- */
int kl_cli_operator_unseal(struct kl_cli *cli);
int kl_cli_operator_seal_status(struct kl_cli *cli);
int kl_cli_operator_reseal(struct kl_cli *cli);
int kl_cli_operator_rotate_root(struct kl_cli *cli);
int kl_cli_operator_key_status(struct kl_cli *cli);
int kl_cli_operator_retire(struct kl_cli *cli);
int kl_cli_operator_import_recovery(struct kl_cli *cli);
int kl_cli_vault_rotate_key(struct kl_cli *cli);
int kl_cli_vault_key_status(struct kl_cli *cli);

/* ---- region.c, move.c ---- */
int kl_cli_region_list(struct kl_cli *cli);
int kl_cli_region_show(struct kl_cli *cli);
/* Runs `region add`, `update`, `evacuate` or `remove`; the command's name is the action. */
int kl_cli_region_change(struct kl_cli *cli);
int kl_cli_vault_move(struct kl_cli *cli);
int kl_cli_vault_move_status(struct kl_cli *cli);
int kl_cli_vault_list_moves(struct kl_cli *cli);

/* ---- copies.c ---- */
int kl_cli_vault_list_copies(struct kl_cli *cli);
int kl_cli_vault_resolve(struct kl_cli *cli);

/* ---- commands ---- */
int kl_cli_cluster_status(struct kl_cli *cli);
int kl_cli_cluster_digest(struct kl_cli *cli);
int kl_cli_cluster_transfer(struct kl_cli *cli);
int kl_cli_cluster_replace_node(struct kl_cli *cli);
int kl_cli_cluster_add_node(struct kl_cli *cli);
int kl_cli_cluster_promote(struct kl_cli *cli);
int kl_cli_cluster_remove_node(struct kl_cli *cli);
int kl_cli_cluster_drain(struct kl_cli *cli);
int kl_cli_cluster_undrain(struct kl_cli *cli);
int kl_cli_cluster_confirm_time(struct kl_cli *cli);
int kl_cli_cluster_upgrade(struct kl_cli *cli);
int kl_cli_audit_verify(struct kl_cli *cli);
int kl_cli_health(struct kl_cli *cli);

#endif
