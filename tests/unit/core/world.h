/*
 * A test fixture for a group's state machine: a store, a clock that the test advances, and builders
 * for commands. Each applied entry is committed to the store, as in a real group.
 */
#ifndef KL_TEST_WORLD_H
#define KL_TEST_WORLD_H

#include "common/alloc.h"
#include "server/core/core.h"
#include "server/core/entry.h"
#include "server/core/records/store_keys.h"
#include "server/store/kv.h"
#include "tests/lib/test.h"

enum { DAY_MS = 1000, KEEP_MS = 5000 };

struct world {
    struct kl_kv *kv;
    struct kl_kv_view over;
    struct kl_view view;
    uint64_t index;
    uint64_t now;                      /* the time of the next log entry */
    struct kl_buf entry;               /* the log entry being built */
    struct kl_results results;         /* the results of the last entry */
    Kluis__Log__CommandResult *result; /* the unpacked result of the last command */
};

void world_init(struct world *w); /* uses a memory store and time 1,000,000; applies no GroupInit */
void world_init_on(struct world *w, struct kl_kv *kv);
void world_done(struct world *w);  /* closes the store */
void world_group(struct world *w); /* applies GroupInit with a day length of DAY_MS */

/* Returns a 16-byte id derived from n. Its storage is reused, so keep only a few at a time. */
struct kl_bytes id_of(unsigned n);
ProtobufCBinaryData pb_id(unsigned n);
ProtobufCBinaryData pb_text(const char *text);
uint8_t *packed_of(const ProtobufCMessage *m, size_t *len); /* free the result with kl_free() */

/* Applies an entry with one command and returns its status. w->result holds the full result. */
enum kl_status world_apply(struct world *w, const Kluis__Log__Command *cmd);
/* Applies arbitrary bytes as a packed command. */
enum kl_status world_apply_bytes(struct world *w, struct kl_bytes command);
/* Works like world_apply_bytes(), but returns false and changes nothing if the bytes look like a
 * newer release's command. */
bool world_try_bytes(struct world *w, struct kl_bytes command);
/* To apply several commands in one entry, call world_add() for each and then world_commit().
 * world_result() returns the status of command i. */
void world_add(struct world *w, const Kluis__Log__Command *cmd);
void world_commit(struct world *w);
enum kl_status world_result(struct world *w, size_t i);

/* Computes a SHA-256 over the store, except the key families 'a', 'e' and 'q', which track entries
 * and requests. */
void world_digest(struct world *w, uint8_t out[32]);
/* Returns the number of records in a key family. */
size_t world_count(struct world *w, char family);

/* ---- Command builders. They allocate from a static ring that is large enough for one entry.
 * ---- */

Kluis__Store__VaultRecord *a_vault(const char *name, unsigned id);
Kluis__Store__VersionRecord *a_version(unsigned id, const char *sealed);
Kluis__Log__Command *with_request(Kluis__Log__Command *cmd, unsigned id, uint64_t expires_ms);

Kluis__Log__Command *group_init(uint64_t day_ms);
Kluis__Log__Command *level_raise(uint32_t level);
Kluis__Log__Command *node_register(uint64_t node, unsigned uuid, bool replace);
/* These two build commands with a node's name, region and addresses: a NodeRegister and a
 * NodeAdd. */
Kluis__Log__Command *node_seed(uint64_t node, unsigned uuid, const char *name);
Kluis__Log__Command *node_add(uint64_t node, const char *name, const char *region, bool standby);
/* Builds a NodeMark for nodes a and b, or only for a if b is 0. */
Kluis__Log__Command *node_mark(uint64_t a, uint64_t b, int mark);
Kluis__Log__Command *keyring_put(uint32_t roots, uint32_t expected);
Kluis__Log__Command *vault_claim(const char *name, unsigned id, uint32_t group);
Kluis__Log__Command *vault_confirm(const char *name, unsigned id);
Kluis__Log__Command *vault_release(const char *name, unsigned id);
Kluis__Log__Command *vault_create(const char *name, unsigned id);
Kluis__Log__Command *vault_update(const char *name);
Kluis__Log__Command *vault_delete(const char *name);
Kluis__Log__Command *vault_recover(const char *name);
Kluis__Log__Command *vault_purge(const char *name);
Kluis__Log__Command *outbox_done(unsigned id);
Kluis__Log__Command *object_set(const char *vault, unsigned vault_id, const char *name,
                                unsigned object_id, unsigned version_id);
Kluis__Log__Command *object_update(const char *vault, const char *name);
Kluis__Log__Command *object_delete(const char *vault, const char *name);
Kluis__Log__Command *object_recover(const char *vault, const char *name);
Kluis__Log__Command *object_purge(const char *vault, const char *name);
/* Builds a VersionsDelete for versions a and b, or only for a if b is 0. */
Kluis__Log__Command *versions_delete(const char *vault, const char *name, unsigned a, unsigned b);
Kluis__Log__Command *version_recover(const char *vault, const char *name, unsigned version_id);
Kluis__Log__Command *version_purge(const char *vault, const char *name, unsigned version_id);
Kluis__Log__Command *restore_stage(unsigned vault_id, unsigned object_id, unsigned first_version,
                                   size_t versions);
Kluis__Log__Command *restore_commit(const char *vault, unsigned vault_id, const char *name,
                                    unsigned object_id, unsigned current, uint64_t versions);
Kluis__Log__Command *purge_due(uint32_t kind, unsigned vault_id, const char *name,
                               unsigned object_id, uint64_t due_ms);
/* Builds a ClockUpdate for a step of the cluster time by skip_ms. */
Kluis__Log__Command *time_step(uint64_t from_ms, uint64_t skip_ms, bool give_up);
Kluis__Log__Command *clock_update(uint64_t calendar_ms);
Kluis__Log__Command *collect(uint64_t not_before_ms, unsigned vault_id, unsigned object_id,
                             uint32_t budget);

/* every_command() builds one command of each kind, for the vault "vault", its object "db" and a
 * second vault. */
enum { EVERY_N = 24 };
void every_command(Kluis__Log__Command *cmds[EVERY_N], unsigned vault_id, unsigned object_id);

/* Applies the commands from find_due_work() until nothing is due, and returns their number. */
unsigned world_work(struct world *w);

#endif
