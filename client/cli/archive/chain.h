/*
 * Extends one chain of an archive, with two threads. The reader collects the groups' new segments in
 * a temporary file, and the writer stores that file in the destination. A slow destination therefore
 * does not make the reader miss entries that the nodes keep only briefly.
 */
#ifndef KL_CLI_ARCHIVE_CHAIN_H
#define KL_CLI_ARCHIVE_CHAIN_H

#include "client/cli/rpc/rpc.h"
#include "common/archive/catalog.h"

struct kl_cli_chain;

struct kl_cli_chain_state {
    struct kl_archive_name folder;
    uint64_t start_ms;
    uint64_t base_bytes, segment_bytes, files; /* What the destination has. */
    uint64_t calendar_ms, cluster_ms; /* The cluster's times, counted on from its last answer. */
    bool caught_up; /* The reader has last reached the end of every group's log. */
    bool ended;     /* No further entries will be read. */
    bool failing;   /* The last attempt to store a file has failed. */
    bool finished;  /* The chain has ended, and the destination has all of it. */
};

/* Starts to read after a base that has just been captured. Returns NULL on failure. */
struct kl_cli_chain *kl_cli_chain_start(struct kl_cli *cli,
                                        Kluis__V1__ClusterBackupBeginResponse *const *begun,
                                        size_t n, struct kl_why *why);
/* Hands over the complete file of that base, which is stored before all segments. */
void kl_cli_chain_give_base(struct kl_cli_chain *chain, FILE *base);
/* Continues a chain of the destination that has files. Returns KLUIS_CHANGED if it has ended or is
 * damaged, KLUIS_IO if it could not be read, or the error of the cluster. */
enum kluis_status kl_cli_chain_resume(struct kl_cli *cli, const struct kl_archive_chain *listed,
                                      struct kl_cli_chain **out, struct kl_why *why);
struct kl_cli_chain_state kl_cli_chain_state(struct kl_cli_chain *chain);
/* Ends the chain after the entries that are committed now. Does not block. */
void kl_cli_chain_end(struct kl_cli_chain *chain);
/* Waits for the calls in progress, and discards what is not stored. Accepts NULL. */
void kl_cli_chain_free(struct kl_cli_chain *chain);

/* Prints a line on standard error, from any thread. --only-show-errors hides all but failures. */
enum kl_cli_archive_level { KL_CLI_ARCHIVE_NOTE, KL_CLI_ARCHIVE_FAILURE };
void kl_cli_archive_log(const struct kl_cli *cli, enum kl_cli_archive_level level,
                        const char *format, ...) __attribute__((format(printf, 3, 4)));

#endif
