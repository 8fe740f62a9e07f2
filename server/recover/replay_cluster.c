/* Implements replay_cluster.h. */
#include "server/recover/replay_cluster.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/core/records/store_keys.h"
#include "server/core/topology.h"
#include "server/recover/settle_moves.h"

#define GROUP_STATE(name) KLUIS__STORE__TOPOLOGY_GROUP__STATE__##name

/* ---- the chains ---- */

/* Returns true if at least the base has arrived, because an earlier time needs no later file. */
static bool download(struct kl_open_archive *archive, const struct kl_archive_chain *listed,
                     struct kl_why *why)
{
    struct kl_scratch_dir *to = &archive->downloads;
    struct kl_why ignored;
    int64_t bytes = -1;

    why->text[0] = '\0';
    return (to->path[0] != '\0' || kl_scratch_dir_create(to, why)) &&
           (kl_destination_download(archive->from, listed->folder.text, to->path, why) ||
            (kl_destination_size(to->path, listed->folder.text, KL_ARCHIVE_BASE_NAME, &bytes,
                                 &ignored) &&
             (uint64_t)bytes == listed->base_bytes));
}

enum kl_status kl_open_archive_chain(struct kl_open_archive *archive,
                                     const struct kl_archive_chain *listed,
                                     struct kl_checked_chain **out, struct kl_why *why)
{
    const bool remote = kl_destination_is_remote(archive->from);
    struct kl_checked_chain *chain;

    if (archive->chains == NULL) {
        archive->chains = kl_calloc(archive->catalog.n, sizeof *archive->chains);
    }
    if (archive->chains == NULL) {
        return KL_NO_MEMORY;
    }
    chain = &archive->chains[listed - archive->catalog.chains];
    if (listed->usable_n == 0 && !kl_archive_is_intact(listed, why)) {
        return KL_BLOB_TRUNCATED;
    }
    if (remote && chain->listed == NULL && !download(archive, listed, &chain->undelivered)) {
        (void)kl_explain(
            why,
            "cannot download the chain to %s: %s; if that is full, set TMPDIR to another directory",
            kl_os_temporary_dir(), chain->undelivered.text);
        return KL_IO;
    }
    chain->directory = remote ? archive->downloads.path : archive->from;
    chain->listed = listed;
    chain->keys = &archive->keys;
    *out = chain;
    return KL_OK;
}

void kl_open_archive_done(struct kl_open_archive *archive)
{
    for (size_t i = 0; archive->chains != NULL && i < archive->catalog.n; i++) {
        kl_checked_chain_done(&archive->chains[i]);
    }
    kl_free(archive->chains);
    kl_scratch_dir_remove(&archive->downloads);
    kl_archive_keys_done(&archive->keys);
    kl_archive_catalog_done(&archive->catalog);
}

/* ---- the sources of the groups ---- */

/* Checks as much of a chain as is intact. */
static enum kl_status open_intact(struct kl_open_archive *archive,
                                  const struct kl_archive_chain *listed,
                                  struct kl_checked_chain **out, struct kl_why *why)
{
    enum kl_status st = kl_open_archive_chain(archive, listed, out, why);

    if (st == KL_OK) {
        st = kl_check_archive_chain(*out, listed->usable_n, why);
    }
    return st == KL_IO || st == KL_NO_MEMORY || st == KL_UNAVAILABLE ? st : KL_OK;
}

/* Takes all that a group's earlier chain has, if the clocks were set back between that chain and the
 * chosen one. It ended first, whatever its clocks showed. */
static void ignore_wrong_times(struct kl_cluster_replay *r, uint16_t group)
{
    struct kl_replay *replay = &r->groups[group];
    const struct kl_archive_chain *earlier = replay->chain->listed;
    const struct kl_archive_chain *next = kl_archive_set_back(&r->archive->catalog, earlier);
    const struct kl_archive_file *last = &earlier->files[earlier->files_n - 1];

    if (next == NULL || next > r->chain->listed) {
        return;
    }
    replay->to_ms = UINT64_MAX;
    replay->run = *kl_checked_run(replay->chain, group, UINT64_MAX);
    if (replay->run.until_ms > next->start_ms) {
        /* The cluster time was not set back, so it converts the old calendar time into the new one. */
        const uint64_t cluster_ms = replay->run.until_ms + last->cluster_ms - last->newest_ms;

        replay->run.until_ms = cluster_ms + next->files[0].newest_ms - next->files[0].cluster_ms;
    }
}

enum kl_status kl_cluster_replay_find(struct kl_cluster_replay *r, uint16_t group,
                                      struct kl_why *why)
{
    const struct kl_archive_chain *first = r->archive->catalog.chains;
    const struct kl_archive_chain *listed = r->chain->listed;
    struct kl_checked_chain *chain = r->chain;
    const struct kl_archive_run *run;

    r->groups[group] =
        (struct kl_replay){.to_ms = r->to_ms, .into = r->into, .replayed = r->replayed};
    /* A group that a chain did not start with is in no earlier one. */
    while ((run = kl_checked_run(chain, group, r->to_ms)) == NULL &&
           (chain->files_n == 0 || chain->active_first[group]) && listed != first &&
           strcmp(listed[-1].cluster, listed->cluster) == 0) {
        const enum kl_status st =
            (--listed)->usable_n == 0 ? KL_OK : open_intact(r->archive, listed, &chain, why);

        if (st != KL_OK) {
            return st;
        }
    }
    if (run != NULL) {
        r->groups[group].chain = chain;
        r->groups[group].run = *run;
    }
    if (run != NULL && chain != r->chain) {
        ignore_wrong_times(r, group);
    }
    return KL_OK;
}

static enum kl_status load_topology(struct kl_scratch_cluster *cluster,
                                    Kluis__Store__TopologyRecord **out)
{
    struct kl_view view;
    const enum kl_status st = kl_scratch_view(cluster, 0, &view);

    return st == KL_OK ? kl_core_topology(&view, out) : st;
}

static enum kl_status mark_active(const struct kl_cluster_replay *r)
{
    Kluis__Store__TopologyRecord *topology = NULL;
    const enum kl_status st = load_topology(r->into, &topology);

    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        r->into->groups[id].active = id == 0 || (st == KL_NOT_FOUND && r->chain->active_first[id]);
    }
    for (size_t i = 0; st == KL_OK && i < topology->n_groups; i++) {
        r->into->groups[topology->groups[i]->id % KL_GROUPS_MAX].active =
            topology->groups[i]->state == GROUP_STATE(ACTIVE);
    }
    kl_pb_wipe_free((ProtobufCMessage *)topology, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_cluster_replay_begin(struct kl_cluster_replay *r, struct kl_why *why)
{
    enum kl_status st = kl_cluster_replay_find(r, 0, why);

    if (st != KL_OK || (st = kl_replay(&r->groups[0], why)) != KL_OK) {
        return st;
    }
    st = mark_active(r);
    for (uint16_t id = 1; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        st = r->into->groups[id].active ? kl_cluster_replay_find(r, id, why) : KL_OK;
    }
    return st;
}

/* ---- the vault groups ---- */

/* Takes the groups that the archive lacks out of service. The restored cluster creates new ones. */
static enum kl_status retire_missing(struct kl_scratch_cluster *cluster)
{
    const struct kl_key key = kl_key_family('T');
    Kluis__Store__TopologyRecord *topology = NULL;
    enum kl_status st = load_topology(cluster, &topology);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    for (size_t i = 0; i < topology->n_groups; i++) {
        Kluis__Store__TopologyGroup *group = topology->groups[i];

        if (group->state == GROUP_STATE(ACTIVE) &&
            !cluster->groups[group->id % KL_GROUPS_MAX].present) {
            group->state = GROUP_STATE(RETIRING);
        }
    }
    st = kl_scratch_put(cluster, 0, kl_key_bytes(&key), &topology->base);
    kl_pb_wipe_free(&topology->base, &kl_pb_allocator);
    return st;
}

/* Replays every vault group or, with returns, only their sources. */
static enum kl_status replay_vault_groups(struct kl_cluster_replay *r, struct kl_bytes returns,
                                          struct kl_why *why)
{
    enum kl_status st = KL_OK;

    for (uint16_t id = 1; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        struct kl_replay *group = &r->groups[id];

        if (!r->into->groups[id].active || group->chain == NULL ||
            (returns.len != 0 && !kl_moves_return_to(returns, id))) {
            continue;
        }
        group->returns = returns;
        st = kl_replay(group, why);
        group->replayed = NULL;
    }
    return st;
}

enum kl_status kl_cluster_replay_finish(struct kl_cluster_replay *r, struct kl_buf *notes,
                                        struct kl_why *why)
{
    struct kl_buf returns = KL_BUF(SIZE_MAX);
    enum kl_status st = replay_vault_groups(r, kl_bytes_of(NULL, 0), why);

    if (st == KL_OK) {
        why->text[0] = '\0';
        st = kl_moves_find_returns(r->into, &returns);
    }
    if (st == KL_OK && returns.len != 0) {
        st = replay_vault_groups(r, kl_buf_bytes(&returns), why);
    }
    /* Settling hides the vaults that it fences, and shows those that it activates. Both need their keys. */
    st = st == KL_OK ? kl_archive_keys_supply(&r->archive->keys, r->into) : st;
    if (st == KL_OK && (st = kl_moves_settle(r->into, kl_buf_bytes(&returns), notes)) == KL_OK &&
        (st = retire_missing(r->into)) == KL_OK) {
        st = kl_archive_keys_supply(&r->archive->keys, r->into);
    }
    kl_buf_wipe(&returns);
    return st;
}

/* ---- the entries after a state ---- */

/* Replays each run of r->chain that goes beyond `state`. A chain has several runs of a group that
 * got a new base. */
static enum kl_status watch_chain(struct kl_replay *r, const struct kl_scratch_cluster *state,
                                  bool metadata, struct kl_why *why)
{
    const struct kl_archive_run *runs = (const void *)r->chain->runs.ptr;

    for (size_t i = 0; !r->watch->ended && i < r->chain->runs.len / sizeof *runs; i++) {
        enum kl_status st;

        r->run = runs[i];
        if (r->run.through <= state->groups[r->run.group].head.index) {
            continue;
        }
        r->watch->continued[r->run.group] = true;
        if ((r->run.group == 0) != metadata || r->run.base == 0 ||
            r->run.chunk_bytes != r->run.base_bytes) {
            continue;
        }
        st = kl_replay(r, why);
        if (st == KL_IO || st == KL_NO_SPACE || st == KL_NO_MEMORY) {
            return st;
        }
    }
    return KL_OK;
}

/* An earlier chain can overlap the one from which the state was replayed. */
static bool may_continue(const struct kl_archive_chain *c, const struct kl_archive_chain *chain,
                         uint64_t time_ms)
{
    return c->usable_n != 0 && strcmp(c->cluster, chain->cluster) == 0 &&
           strcmp(c->seal, chain->seal) == 0 &&
           (c >= chain || c->files[c->usable_n - 1].newest_ms > time_ms);
}

enum kl_status kl_watch_later_entries(struct kl_open_archive *archive,
                                      const struct kl_archive_chain *chain,
                                      const struct kl_scratch_cluster *state, bool metadata,
                                      struct kl_replay_watch *watch, struct kl_why *why)
{
    struct kl_replay r = {.to_ms = UINT64_MAX, .into = kl_scratch_new(why), .watch = watch};
    enum kl_status st = r.into == NULL ? KL_IO : KL_OK;

    for (size_t i = 0; st == KL_OK && !watch->ended && i < archive->catalog.n; i++) {
        const struct kl_archive_chain *listed = &archive->catalog.chains[i];
        struct kl_checked_chain *checked = NULL;

        if (may_continue(listed, chain, state->groups[0].head.time_ms)) {
            st = open_intact(archive, listed, &checked, why);
            st = st == KL_UNAVAILABLE ? KL_OK : st; /* The caller reports what it has not seen. */
        }
        if (st == KL_OK && checked != NULL && checked->files_n != 0) {
            r.chain = checked;
            st = watch_chain(&r, state, metadata, why);
        }
    }
    kl_scratch_free(r.into);
    if (st == KL_OK) {
        why->text[0] = '\0';
    }
    return st;
}
