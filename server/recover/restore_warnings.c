/* Implements restore_warnings.h. */
#include "server/recover/restore_warnings.h"

#include "common/alloc.h"
#include "common/os/datetime.h"
#include "server/core/records/store_keys.h"
#include "server/recover/saved_cluster.h"

#include <stdio.h>
#include <string.h>

#define WARNING "kluisd restore: warning: "

enum { KIND_AT = 1 + KL_ID_LEN, NAME_AT = KIND_AT + 1 }; /* Offsets in the key of an object. */

/* ---- records ---- */

static void note_certificate(struct kl_restore_warnings *w, struct kl_bytes key,
                             struct kl_bytes value)
{
    Kluis__Store__ObjectRecord *object =
        kluis__store__object_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    const bool is_ca =
        object != NULL && object->certificate != NULL && object->certificate->authority;

    if (is_ca && w->cas_n == KL_RESTORE_CAS_NAMED_MAX) {
        w->cas_unnamed++;
    } else if (is_ca) {
        struct kl_restored_ca *ca = &w->cas[w->cas_n++];

        memcpy(ca->vault_id, key.ptr + 1, KL_ID_LEN);
        (void)snprintf(ca->name, sizeof ca->name, "%.*s", (int)(key.len - NAME_AT),
                       (const char *)key.ptr + NAME_AT);
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
}

/* Completes the CAs of a vault. Its record follows those of its objects. */
static void note_vault(struct kl_restore_warnings *w, struct kl_bytes value)
{
    Kluis__Store__VaultRecord *vault =
        kluis__store__vault_record__unpack(&kl_pb_allocator, value.len, value.ptr);

    for (size_t i = 0; vault != NULL && i < w->cas_n; i++) {
        if (kl_bytes_eq(kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                        kl_bytes_of(w->cas[i].vault_id, KL_ID_LEN))) {
            (void)snprintf(w->cas[i].vault, sizeof w->cas[i].vault, "%s", vault->name);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
}

bool kl_restore_warnings_note(struct kl_restore_warnings *w, struct kl_bytes key,
                              struct kl_bytes value)
{
    if (kl_bytes_eq(key, kl_bytes_str(KL_BACKUP_SETTINGS_KEY))) {
        kl_restore_warnings_done(w);
        w->settings = kluis__archive__settings__unpack(&kl_pb_allocator, value.len, value.ptr);
        return false;
    }
    if (key.len > NAME_AT && key.ptr[0] == 's' && key.ptr[KIND_AT] == KL_KIND_CERTIFICATE) {
        note_certificate(w, key, value);
    } else if (key.len != 0 && key.ptr[0] == 'v') {
        note_vault(w, value);
    }
    return true;
}

void kl_restore_warnings_done(struct kl_restore_warnings *w)
{
    kl_pb_wipe_free((ProtobufCMessage *)w->settings, &kl_pb_allocator);
    w->settings = NULL;
}

void kl_restore_warn_of_missing_vault(const char *name)
{
    (void)fprintf(stderr,
                  WARNING "the backup lacks the vault %s, which was being moved or purged; if you "
                          "need that vault, use another backup\n",
                  name);
}

/* ---- settings ---- */

static void begin_difference(size_t *differences)
{
    if ((*differences)++ == 0) {
        (void)fputs(WARNING "the configuration differs from that of the backed-up cluster:\n",
                    stderr);
    }
}

static void print_setting(void *differences, const char *key, const char *own, const char *saved)
{
    begin_difference(differences);
    (void)fprintf(stderr, "  [cluster] %s is %s, but was %s\n", key,
                  own[0] == '\0' ? "not set" : own, saved[0] == '\0' ? "not set" : saved);
}

static void print_token(size_t *differences, const char *name, const char *how, const char *what)
{
    begin_difference(differences);
    (void)fprintf(stderr, "  [principal %s] %s%s\n", name, how, what);
}

static void compare_token(const struct kl_principal *own,
                          const Kluis__Archive__Settings__StaticToken *saved, size_t *differences)
{
    /* The mask in an older backup lacks the implied permissions. */
    const uint64_t changed =
        own->permission_mask ^ kl_permissions_with_implied(saved->permission_mask);

    if (!kl_bytes_eq(kl_bytes_of(saved->token_sha256.data, saved->token_sha256.len),
                     kl_bytes_of(own->token_sha256, sizeof own->token_sha256))) {
        print_token(differences, own->name, "has another token; a retired one would work again",
                    "");
    }
    for (unsigned bit = 0; bit < 64; bit++) {
        if ((changed >> bit & 1) != 0) {
            print_token(differences, own->name,
                        (own->permission_mask >> bit & 1) != 0 ? "gains the permission "
                                                               : "loses the permission ",
                        kl_permission_name((enum kl_permission)bit));
        }
    }
}

static bool is_expected(const struct kl_restore_warnings *w, const char *name)
{
    return w->expects_new_operator && strcmp(name, KL_RESTORE_PRINCIPAL) == 0;
}

static void compare_tokens(const struct kl_restore_warnings *w, const struct kl_config *config,
                           size_t *differences)
{
    const Kluis__Archive__Settings *saved = w->settings;
    bool was_saved[KL_PRINCIPALS_MAX] = {false};

    for (size_t k = 0; k < saved->n_static_tokens; k++) {
        const Kluis__Archive__Settings__StaticToken *token = saved->static_tokens[k];
        size_t i = 0;

        while (i < config->principals_n && strcmp(config->principals[i].name, token->name) != 0) {
            i++;
        }
        /* --make-cluster puts its own token first, and has listed those that it left out. */
        if (i == config->principals_n && !is_expected(w, config->principals[0].name)) {
            print_token(differences, token->name, "is missing, so its token will be refused", "");
        } else if (i != config->principals_n && !is_expected(w, token->name)) {
            was_saved[i] = true;
            compare_token(&config->principals[i], token, differences);
        }
    }
    for (size_t i = 0; i < config->principals_n; i++) {
        if (!was_saved[i] && !is_expected(w, config->principals[i].name)) {
            print_token(differences, config->principals[i].name,
                        "did not exist; if its token was retired, it would work again", "");
        }
    }
}

static void print_differences(const struct kl_restore_warnings *w, const struct kl_config *config)
{
    size_t differences = 0;

    if (w->settings != NULL) {
        kl_config_compare_shared(config, w->settings->shared, false, print_setting, &differences);
        compare_tokens(w, config, &differences);
    } else {
        char known[KL_CONFIG_SHARED_LEN];

        (void)fputs(WARNING "a backup below feature level 18 records only geography and "
                            "subscription; check the other keys of [cluster], and that no "
                            "[principal] has a retired token\n",
                    stderr);
        (void)snprintf(known, sizeof known, "geography = %s\nsubscription = %s\n",
                       w->head.geography, w->head.subscription);
        kl_config_compare_shared(config, known, true, print_setting, &differences);
    }
    if (differences != 0) {
        (void)fputs("  Correct any unintended difference in the file of every node before you "
                    "start that node.\n",
                    stderr);
    }
}

/* ---- certificate authorities ---- */

static void print_authorities(const struct kl_restore_warnings *w)
{
    const uint64_t until_ms = w->settings == NULL ? 0 : w->settings->revocations_until_ms;
    const struct kl_exact_time until = kl_exact_time(until_ms);
    char text[256];
    const char *heading = text;

    (void)snprintf(
        text, sizeof text,
        WARNING "these CAs lack any revocations that were made since %s; find them in the "
                "old nodes' audit logs, and repeat them with kluis certificate revoke --serial:\n",
        until_ms == 0 ? "the backup" : until.text);
    for (size_t i = 0; i < w->cas_n; i++) {
        /* A CA without a vault belongs to a purged vault or to an unfinished restore. */
        if (w->cas[i].vault[0] != '\0') {
            (void)fprintf(stderr, "%s  %s/%s\n", heading, w->cas[i].vault, w->cas[i].name);
            heading = "";
        }
    }
    if (w->cas_unnamed != 0) {
        (void)fprintf(stderr, "%s  %zu others\n", heading, w->cas_unnamed);
    }
}

void kl_restore_warnings_print(const struct kl_restore_warnings *w, const struct kl_config *config,
                               bool check_only)
{
    print_differences(w, config);
    if (!check_only) {
        print_authorities(w);
    }
}
