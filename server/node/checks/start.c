/* Predicts whether a node would start and serve with a configuration; see start.h. */
#include "server/node/checks/start.h"

#include "common/alloc.h"
#include "server/node/datadir/recoveries.h"
#include "server/node/node_parts.h"
#include "server/peers/peers_incarnation.h"

#include <sys/stat.h>
#include <unistd.h>

static const char refusal_note[] = "pin-refused";
static const char suspension_note[] = "pin-suspended";

/* ---- files ---- */

/* OpenSSL loads certificates that every handshake would then reject. */
static enum kl_status check_certificates(const struct kl_node *trial,
                                         struct kl_start_demands demands,
                                         char why[KL_START_WHY_LEN])
{
    const struct kl_config *c = &trial->config;
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);
    char https[KL_START_WHY_LEN];
    const enum kl_status st = kl_certificates_check(&trial->certificates, c->cert_file, c->ca_file,
                                                    now_ms, why, KL_START_WHY_LEN);

    if (st != KL_OK || (demands.certificate && !trial->certificate_is_accepted)) {
        return KL_FORBIDDEN;
    }
    if (trial->web_tls != NULL && kl_validity_check(&trial->https, c->https_cert_file, now_ms,
                                                    https, sizeof https) != KL_OK) {
        memcpy(why, https, sizeof https);
        return demands.https ? KL_FORBIDDEN : KL_OK;
    }
    return KL_OK;
}

static enum kl_status check_credentials(const struct kl_config *config,
                                        struct kl_start_demands demands, char why[KL_START_WHY_LEN])
{
    struct kl_node *trial = kl_calloc(1, sizeof *trial);
    enum kl_status st;

    if (trial == NULL) {
        (void)snprintf(why, KL_START_WHY_LEN, "out of memory");
        return KL_NO_MEMORY;
    }
    trial->config = *config;
    st = kl_node_open_credentials(trial, why, KL_START_WHY_LEN);
    st = st == KL_OK ? check_certificates(trial, demands, why) : st;
    kl_node_close_credentials(trial);
    kl_free(trial);
    return st;
}

static enum kl_status check_recoveries(const struct kl_config *c, const struct kl_datadir *data,
                                       char why[KL_START_WHY_LEN])
{
    const struct kl_named_directory own = kl_directory_name(kl_config_self(c)->id, data->uuid);
    struct kl_recoveries list;
    const enum kl_status st = kl_recoveries_read(c->data_dir, &list, why, KL_START_WHY_LEN);

    return st == KL_OK ? kl_recoveries_check(&list, own, why, KL_START_WHY_LEN) : st;
}

static enum kl_status check_groups(const struct kl_config *c, const struct kl_datadir *data,
                                   char why[KL_START_WHY_LEN])
{
    const enum kl_status st = kl_datadir_check(c->data_dir, data, why, KL_START_WHY_LEN);

    if (st == KL_IO) {
        const size_t n = strlen(why);

        (void)snprintf(why + n, KL_START_WHY_LEN - n, "; %s", KL_START_OWNER_HINT);
    }
    return st;
}

bool kl_start_lacks_access(const struct kl_config *config, char why[KL_START_WHY_LEN])
{
    struct kl_datadir data = {.lock_fd = -1};
    char found[KL_START_WHY_LEN] = "";

    if (kl_datadir_peek(config->data_dir, config->cluster, kl_config_self(config)->id, &data, found,
                        sizeof found) != KL_OK ||
        check_groups(config, &data, found) != KL_IO) {
        return false;
    }
    memcpy(why, found, sizeof found);
    return true;
}

static enum kl_status check_data(const struct kl_config *c, bool demanded,
                                 char why[KL_START_WHY_LEN])
{
    struct kl_datadir data = {.lock_fd = -1};
    char error[KL_START_WHY_LEN] = "";
    enum kl_status st =
        kl_datadir_peek(c->data_dir, c->cluster, kl_config_self(c)->id, &data, error, sizeof error);

    if (st == KL_OK) {
        st = check_groups(c, &data, why);
        st = st == KL_OK ? check_recoveries(c, &data, why) : st;
    } else if (demanded) {
        memcpy(why, error, sizeof error);
    } else {
        st = KL_OK;
    }
    return st == KL_OK ? kl_node_check_data(c, why, KL_START_WHY_LEN) : st;
}

/* Only a directory that has run needs its counter, and only if another node remembers it. */
static enum kl_status check_counter(const struct kl_config *c, bool demanded,
                                    char why[KL_START_WHY_LEN])
{
    struct kl_incarnations stored;

    if ((!demanded && !kl_needed_seal_read(c->data_dir).known) ||
        kl_incarnations_peek(c->data_dir, &stored)) {
        return KL_OK;
    }
    (void)snprintf(why, KL_START_WHY_LEN,
                   "%.700s/lives is missing or damaged, so other nodes would refuse this data "
                   "directory as an old copy; replace the node",
                   c->data_dir);
    return demanded ? KL_CORRUPT : KL_OK;
}

enum kl_status kl_start_check_files(const struct kl_config *config, struct kl_start_demands demands,
                                    char why[KL_START_WHY_LEN])
{
    const struct kl_hsm_options hsm = kl_node_hsm_options(config);
    enum kl_status st =
        hsm.module[0] == '\0' ? KL_OK : kl_hsm_check_files(&hsm, why, KL_START_WHY_LEN);

    st = st == KL_OK ? check_credentials(config, demands, why) : st;
    st = st == KL_OK ? kl_node_check_audit(config, why, KL_START_WHY_LEN) : st;
    st = st == KL_OK ? kl_log_sink_check(kl_config_log(config), why, KL_START_WHY_LEN) : st;
    st = st == KL_OK ? check_data(config, demands.data, why) : st;
    return st == KL_OK ? check_counter(config, demands.counter, why) : st;
}

/* ---- the seal ---- */

static bool is_needed(const struct kl_seal *seal, const struct kl_needed_seal *needed)
{
    return seal != NULL && memcmp(kl_seal_id(seal), needed->id, sizeof needed->id) == 0;
}

enum kl_status kl_start_check_seal_file(const struct kl_config *config,
                                        const struct kl_needed_seal *needed,
                                        char why[KL_START_WHY_LEN])
{
    struct kl_seal *seal = NULL;
    bool opens;

    if (!needed->known || needed->provider != KL_SEAL_FILE) {
        return KL_OK;
    }
    if (kl_seal_provided(KL_SEAL_FILE, config->seal_file, NULL, "", &seal, why, KL_START_WHY_LEN) !=
        KL_OK) {
        return KL_CRYPTO;
    }
    opens = is_needed(seal, needed);
    kl_seal_free(seal);
    if (!opens) {
        (void)snprintf(why, KL_START_WHY_LEN, "the node's seal_file is not the cluster's seal");
    }
    return opens ? KL_OK : KL_CRYPTO;
}

/* ---- the HSM ---- */

void kl_start_file_version(const char *path, char out[KL_FILE_VERSION_LEN])
{
    struct stat s;

    if (stat(path, &s) != 0) {
        s = (struct stat){.st_ino = 0};
    }
    (void)snprintf(out, KL_FILE_VERSION_LEN, "%llu %lld.%09ld\n", (unsigned long long)s.st_ino,
                   (long long)s.st_mtim.tv_sec, s.st_mtim.tv_nsec);
}

bool kl_start_pin_is_refused(const struct kl_config *config)
{
    char noted[KL_FILE_VERSION_LEN];
    char version[KL_FILE_VERSION_LEN];

    kl_start_file_version(config->pkcs11_pin_file, version);
    return kl_datadir_note_read(config->data_dir, refusal_note, noted, sizeof noted) == KL_OK &&
           strcmp(noted, version) == 0;
}

void kl_start_note_refusal(const struct kl_config *config)
{
    char version[KL_FILE_VERSION_LEN];

    kl_start_file_version(config->pkcs11_pin_file, version);
    if (!kl_start_pin_is_refused(config)) {
        /* Without the note, the node's handle of the HSM still remembers the refusal. */
        (void)!kl_datadir_note_write(config->data_dir, refusal_note, version);
    }
}

static void remove_note(const struct kl_config *config, const char *name)
{
    char path[KL_NODE_PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/%s", config->data_dir, name);
    (void)unlink(path);
}

void kl_start_forget_refusal(const struct kl_config *config)
{
    remove_note(config, refusal_note);
}

bool kl_start_is_suspended(const struct kl_config *config, char why[KL_START_WHY_LEN])
{
    return kl_datadir_note_read(config->data_dir, suspension_note, why, KL_START_WHY_LEN) == KL_OK;
}

void kl_start_note_suspension(const struct kl_config *config, const char *why)
{
    char noted[KL_START_WHY_LEN] = "";

    if (kl_start_is_suspended(config, noted) && why[0] == '\0') {
        remove_note(config, suspension_note);
    } else if (strcmp(noted, why) != 0) {
        (void)!kl_datadir_note_write(config->data_dir, suspension_note, why);
    }
}

static void try_with(const struct kl_config *config, struct kl_hsm *hsm,
                     const struct kl_needed_seal *needed, struct kl_hsm_trial *out)
{
    uint8_t key[KL_HSM_SEAL_KEY_LEN] = {0};
    struct kl_seal *seal = NULL;

    kl_hsm_try(hsm, kl_start_needs_hsm(needed) ? needed->label : NULL, key, out);
    if (kl_start_needs_hsm(needed) && out->seal == KL_OK &&
        (kl_seal_new(key, &seal) != KL_OK || !is_needed(seal, needed))) {
        out->seal = KL_CRYPTO;
        (void)snprintf(out->why, sizeof out->why,
                       "the key with the seal's label in the node's HSM is not the cluster's seal");
    }
    kl_seal_free(seal);
    kl_wipe(key, sizeof key);
    if (kl_hsm_pin_is_refused(hsm)) {
        kl_start_note_refusal(config);
    }
}

static void fail_trial(const struct kl_needed_seal *needed, enum kl_status st, const char *why,
                       struct kl_hsm_trial *out)
{
    out->login = out->wrap = st;
    out->seal = kl_start_needs_hsm(needed) ? st : KL_OK;
    (void)snprintf(out->why, sizeof out->why, "%s", why);
}

bool kl_start_may_try_hsm(const struct kl_config *config, const struct kl_needed_seal *needed,
                          struct kl_hsm_trial *out)
{
    if (config->pkcs11_module[0] == '\0') {
        fail_trial(needed, KL_NOT_FOUND, "the node's configuration has no pkcs11_module", out);
        return false;
    }
    if (kl_start_pin_is_refused(config)) {
        fail_trial(needed, KL_FORBIDDEN,
                   "the HSM refused the PIN; write the correct PIN to pkcs11_pin_file, and reload "
                   "the node",
                   out);
        return false;
    }
    return true;
}

void kl_start_try_hsm(const struct kl_config *config, struct kl_hsm *hsm,
                      const struct kl_needed_seal *needed, struct kl_hsm_trial *out)
{
    struct kl_hsm *own = NULL;
    char why[sizeof out->why];

    if (!kl_start_may_try_hsm(config, needed, out)) {
        return;
    }
    if (hsm == NULL && kl_node_hsm_new(config, &own, why, sizeof why) != KL_OK) {
        fail_trial(needed, KL_UNAVAILABLE, why, out);
        return;
    }
    try_with(config, hsm == NULL ? own : hsm, needed, out);
    kl_hsm_free(own);
}
