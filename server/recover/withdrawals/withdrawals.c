/* Runs the comparison, demands the choice and records it; see withdrawals.h. */
#include "server/recover/withdrawals/withdrawals.h"

#include "common/os/datetime.h"
#include "server/auth/auth.h"
#include "server/crypto/keyring/change.h"
#include "server/recover/withdrawals/comparison.h"

#include "archive.pb-c.h"

/* ---- the saved settings ---- */

/* Returns NULL below feature level 18. */
static Kluis__Archive__Settings *read_settings(struct kl_state_pair *c,
                                               const struct kl_scratch_cluster *of)
{
    Kluis__Archive__Settings *settings = NULL;

    if (of != NULL && of->settings.len != 0) {
        (void)kl_compare_ok(c, kl_arena_unpack(&c->arena, &kluis__archive__settings__descriptor,
                                               kl_buf_bytes(&of->settings), &settings));
    }
    return settings;
}

static uint64_t permissions_of(const Kluis__Archive__Settings *settings, struct kl_bytes digest)
{
    for (size_t i = 0; i < settings->n_static_tokens; i++) {
        if (kl_bytes_eq(kl_pb_view(settings->static_tokens[i]->token_sha256), digest)) {
            return kl_permissions_with_implied(settings->static_tokens[i]->permission_mask);
        }
    }
    return 0;
}

/* A node takes its static tokens from the configuration, which the restore cannot correct. */
static void check_configuration(const struct kl_config *config, struct kl_bytes digest,
                                uint64_t lost, struct kl_why *refusal)
{
    for (size_t i = 0; i < config->principals_n; i++) {
        const struct kl_principal *own = &config->principals[i];

        if (kl_bytes_eq(kl_bytes_of(own->token_sha256, sizeof own->token_sha256), digest) &&
            (own->permission_mask & lost) != 0) {
            (void)kl_explain(refusal,
                             "the withdrawal of a static token cannot be kept, because [principal "
                             "%s] of the configuration still grants it; remove or reduce that "
                             "section in the file of every node",
                             own->name);
        }
    }
}

static void compare_static_tokens(struct kl_state_pair *c, const struct kl_config *config,
                                  Kluis__Archive__Settings *then, struct kl_why *refusal)
{
    const Kluis__Archive__Settings *later = read_settings(c, c->restored->later.state);
    size_t n = 0;

    if (then == NULL || later == NULL) {
        return;
    }
    for (size_t i = 0; i < then->n_static_tokens; i++) {
        Kluis__Archive__Settings__StaticToken *token = then->static_tokens[i];
        const struct kl_bytes digest = kl_pb_view(token->token_sha256);
        const uint64_t left = permissions_of(later, digest);
        const uint64_t lost = token->permission_mask & ~left;

        if (lost != 0 && kl_withdrawn(c, "static token %s: %s%s", token->name,
                                      left == 0 ? "removed or replaced" : "lost ",
                                      left == 0 ? "" : kl_compare_permissions(c, lost))) {
            check_configuration(config, digest, lost, refusal);
            token->permission_mask &= left;
        }
        if (lost == 0 || token->permission_mask != 0) {
            then->static_tokens[n++] = token;
        }
    }
    then->n_static_tokens = n;
}

/* Stores what a later step must know, which may run on another machine. */
static void save_settings(struct kl_state_pair *c, const char *choice,
                          Kluis__Archive__Settings *settings)
{
    struct kl_scratch_cluster *state = c->restored->state;
    const struct kl_later_history *later = &c->restored->later;
    const bool has_later =
        later->state != NULL && c->unknown_vaults == 0 && (c->keep || c->listed == 0);

    settings->withdrawals = kl_pb_text(choice == NULL ? "" : choice);
    settings->revocations_until_ms = has_later ? later->until_ms : state->groups[0].head.time_ms;
    kl_buf_clear(&state->settings);
    (void)kl_compare_ok(c, kl_pb_pack(&settings->base, &state->settings));
}

/* ---- the seal ---- */

static void demand_reseal(struct kl_state_pair *c)
{
    const struct kl_key key = kl_key_keyring();
    Kluis__Store__KeyringRecord *record = NULL;

    (void)fputs("kluisd restore: warning: this seal was replaced later, and its holder can "
                "become an Owner of the restored cluster; run kluis operator reseal with a new "
                "seal as soon as the cluster serves\n",
                stderr);
    if (kl_compare_ok(c, kl_core_keyring(&c->metadata.then.view, NULL, &record)) &&
        kl_compare_ok(c,
                      kl_keyring_demand_reseal(record, kl_restore_file_seal(c->restored->file)))) {
        (void)kl_compare_ok(
            c, kl_scratch_put(c->restored->state, 0, kl_key_bytes(&key), &record->base));
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

/* ---- the choice ---- */

static void compare(struct kl_state_pair *c, const struct kl_config *config,
                    Kluis__Archive__Settings *settings, struct kl_why *refusal)
{
    if (!kl_compare_ok(c, kl_scratch_view(c->restored->later.state, 0, &c->metadata.later.view))) {
        return;
    }
    kl_compare_revocations(c);
    kl_compare_vaults(c);
    kl_compare_roles(c);
    kl_compare_principals(c);
    if (c->vault == NULL) {
        kl_compare_keys(c);
        compare_static_tokens(c, config, settings, refusal);
    }
}

/* Prints what the choice does, or explains in `refusal` that it is missing. */
static void conclude(const struct kl_state_pair *c, const char *choice, struct kl_why *refusal)
{
    const struct kl_later_history *later = &c->restored->later;
    const bool unread = later->unread.text[0] != '\0';

    if (unread) {
        (void)printf("withdrawals after %s are unknown, because the rest of the archive cannot be "
                     "read: %s\n",
                     later->state == NULL ? "the restored time"
                                          : kl_exact_time(later->until_ms).text,
                     later->unread.text);
    }
    if (c->listed != 0 && choice == NULL) {
        (void)kl_explain(refusal,
                         "the restore would give back access that was withdrawn later, as listed; "
                         "give --withdrawals keep to leave it withdrawn, or --withdrawals undo if "
                         "the withdrawals were a mistake or the work of an intruder");
    } else if (c->listed != 0) {
        (void)printf("--withdrawals %s: this access %s\n", choice,
                     c->keep
                         ? "stays withdrawn; add any replacements again, such as new credentials"
                         : "is given back");
    } else if ((unread || c->unknown_vaults != 0) && choice == NULL) {
        (void)kl_explain(
            refusal, "the restore may give back access that was withdrawn later, because a part "
                     "of the archive cannot be read; give --withdrawals undo to accept that, "
                     "and repeat the withdrawals that the old audit logs show");
    }
}

enum kl_status kl_withdrawals_decide(const struct kl_restore_source *source,
                                     const struct kl_config *config,
                                     struct kl_restored_state *restored, struct kl_why *why)
{
    const char *choice = source->withdrawals;
    struct kl_state_pair c = {
        .restored = restored,
        .keep = choice != NULL && strcmp(choice, "keep") == 0,
        .vault = source->vault,
        .ids = KL_BUF(KL_BATCH_MAX),
        .purged = KL_BUF(SIZE_MAX),
        .why = why,
        .metadata = {.then.id = kl_metadata_id(), .later.id = kl_metadata_id()}};
    struct kl_why refusal = {""};
    Kluis__Archive__Settings *settings;

    kl_arena_init(&c.arena);
    settings = read_settings(&c, restored->state);
    if (kl_compare_ok(&c, kl_scratch_view(restored->state, 0, &c.metadata.then.view)) &&
        restored->later.state != NULL) {
        compare(&c, config, settings, &refusal);
    }
    if (c.st == KL_OK) {
        conclude(&c, choice, &refusal);
    }
    (void)fflush(stdout);
    if (c.st == KL_OK && restored->later.seal_replaced && c.vault == NULL) {
        demand_reseal(&c);
    }
    if (c.st == KL_OK && settings != NULL) {
        save_settings(&c, choice, settings);
    }
    kl_buf_wipe(&c.ids);
    kl_buf_wipe(&c.purged);
    kl_kv_close(c.released.kv);
    kl_arena_done(&c.arena);
    if (c.st != KL_OK || refusal.text[0] == '\0') {
        return c.st;
    }
    if (source->check_only) {
        (void)printf("%s\n", refusal.text);
        return KL_OK;
    }
    *why = refusal;
    return KL_INVALID_ARGUMENT;
}
