/*
 * The format of a Raft log entry, which carries one timestamp and one or more commands.
 *
 *   offset  size  field
 *        0     4  magic "KLE1"; "KLE2" when a LevelRaise is among the commands
 *        4     4  length of everything after the header, without padding, big-endian
 *        8     8  time_ms, big-endian: the leader's timestamp, never decreasing along the log
 *       16     4  number of commands, big-endian, 1..KL_ENTRY_COMMANDS_MAX
 *       20     4  zero
 *       24     …  per command: be32 length, packed kluis.log.Command
 *        …  0..7  zero padding to a multiple of 8 (libraft requires it)
 *
 * The second magic protects releases that predate feature levels. They would refuse a LevelRaise
 * as an unknown command and continue, and so diverge from the other replicas permanently. An
 * unknown magic makes them stop instead.
 */
#ifndef KL_ENTRY_H
#define KL_ENTRY_H

#include "common/buf.h"
#include "common/limits.h"

#define KL_ENTRY_HEAD 24

/* To build an entry, call kl_entry_begin() on an empty buffer, kl_entry_add() for each packed
 * command, and kl_entry_end(), which writes the length and the padding. */
KL_MUST_USE enum kl_status kl_entry_begin(struct kl_buf *out, uint64_t time_ms);
KL_MUST_USE enum kl_status kl_entry_add(struct kl_buf *out, struct kl_bytes command);
KL_MUST_USE enum kl_status kl_entry_end(struct kl_buf *out);

struct kl_entry {
    uint64_t time_ms;
    uint32_t count;
    struct kl_bytes rest; /* the commands not read yet; borrowed from the parsed bytes */
};

/* Returns an entry's timestamp without checking the entry, or 0 if it is too short. */
uint64_t kl_entry_time_ms(struct kl_bytes entry);
/* Parses a log entry. Returns KL_CORRUPT if it is malformed. */
KL_MUST_USE enum kl_status kl_entry_parse(struct kl_bytes in, struct kl_entry *out);
/* Returns the entry's next packed command, or KL_CORRUPT. Call it exactly entry->count times. */
KL_MUST_USE enum kl_status kl_entry_next(struct kl_entry *entry, struct kl_bytes *command);
/* Returns true if the packed command has this op_case. It is much cheaper than unpacking. */
bool kl_command_is(struct kl_bytes command, unsigned op);

#endif
