/*
 * Extends one chain of an archive, with two threads. The reader collects the groups' new segments in
 * the spool, and the writer stores them in the destination. A slow destination therefore does not make
 * the reader miss entries that the nodes keep only briefly.
 *
 * Each vault group has its own base. A group that is new, or whose entries were missed, gets one while
 * the others continue. The chain ends only if the metadata group's log cannot be continued.
 */
#ifndef KL_CLI_ARCHIVE_CHAIN_H
#define KL_CLI_ARCHIVE_CHAIN_H

#include "client/cli/archive/archiver.h"
#include "client/cli/backup/job.h"

/* Starts a chain with a base of the metadata group. `cli` is for this attempt. Returns an exit code. */
int kl_cli_chain_start(struct kl_cli_archiver *a, struct kl_cli *cli, struct kl_cli_job *job,
                       struct kl_cli_chain **out);
/* Continues a chain of the spool. Returns NULL if another process has it, or if it is not valid. */
struct kl_cli_chain *kl_cli_chain_reopen(struct kl_cli_archiver *a, const char *folder);
/* Continues a chain of the destination that has files. Returns KLUIS_CHANGED if it has ended or is
 * damaged, KLUIS_IO if it could not be read, or the error of the cluster. */
enum kluis_status kl_cli_chain_resume(struct kl_cli_archiver *a,
                                      const struct kl_archive_chain *listed,
                                      struct kl_cli_chain **out, struct kl_why *why);

/* Makes the base of one vault group that needs it and answers. Returns false if there is none. */
bool kl_cli_chain_add_base(struct kl_cli_chain *chain, struct kl_cli *cli, struct kl_cli_job *job);
/* Returns the status of the reader's last call to the metadata group, and copies its error. */
enum kluis_status kl_cli_chain_refusal(struct kl_cli_chain *chain, struct kl_why *why);

struct kl_cli_chain_state kl_cli_chain_state(struct kl_cli_chain *chain);
/* Stops reading after the entries that are committed now. Unless that is permanent, the next process
 * continues the chain. Does not block. */
void kl_cli_chain_end(struct kl_cli_chain *chain, bool permanently);
void kl_cli_chain_abandon(struct kl_cli_chain *chain);
/* Waits for the calls in progress. What is not stored stays in the spool, unless the chain was
 * abandoned. Accepts NULL. */
void kl_cli_chain_free(struct kl_cli_chain *chain);

#endif
