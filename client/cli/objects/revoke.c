/* Implements `kluis certificate revoke`. */
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

/* Reports the other versions with a compromised key, and returns the exit code. */
static int report_same_key(struct kl_cli *cli, const struct kluis_crl_entry *entry)
{
    if (entry->same_key_revoked != 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "other versions with the same key are revoked too (%u in all); if "
                              "one is in use, replace it with kluis certificate create",
                              (unsigned)entry->same_key_revoked);
    }
    if (entry->same_key_versions == 0) {
        return KL_CLI_OK;
    }
    return kl_cli_complain(cli, KL_CLI_PARTIAL,
                           "other versions with the same key are still valid (%u in all)%s%s; "
                           "have their issuers revoke them, or remove the cause and repeat this "
                           "command",
                           (unsigned)entry->same_key_versions,
                           entry->same_key_details[0] == '\0' ? "" : ": ", entry->same_key_details);
}

/* Reports a copy of the CA that lacks the entry, and returns the exit code. */
static int report_copies(struct kl_cli *cli, const struct kluis_crl_entry *entry)
{
    if (entry->copy_vault[0] != '\0') {
        return kl_cli_complain(cli, KL_CLI_PARTIAL,
                               "the vault %s has a copy of this CA, whose list lacks the "
                               "revocation; repeat it there with --serial %s --reason %s, or "
                               "delete that copy",
                               entry->copy_vault, entry->serial, entry->reason);
    }
    if (!entry->copies_unknown) {
        return KL_CLI_OK;
    }
    return kl_cli_complain(cli, KL_CLI_PARTIAL,
                           "this CA's list has the entry, but a Raft group did not answer whether "
                           "another vault has a copy of the CA; repeat this command when kluis "
                           "cluster status shows a leader for each group");
}

int kl_cli_certificate_revoke(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"Serial number", "serialNumber"}, {"Reason", "reason"}, {"Revoked", "revoked"}};
    const char *ca = cli->args.text[KL_OPT_CA];
    const char *name = cli->args.text[KL_OPT_NAME];
    const char *version = cli->args.text[KL_OPT_VERSION];
    const char *serial = cli->args.text[KL_OPT_SERIAL];
    const char *reason = cli->args.text[KL_OPT_REASON];
    struct kluis_crl_entry *entry = NULL;
    enum kluis_status st;
    json_t *result;
    int code, printed;

    if ((name == NULL) == (serial == NULL) || (serial != NULL && version != NULL)) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give either --name, with an optional --version, or --serial");
    }
    st = name != NULL ? kluis_certificate_revoke(cli->client, kl_cli_vault_of(cli), ca, name,
                                                 version, reason, 0, &entry)
                      : kluis_certificate_revoke_serial(cli->client, kl_cli_vault_of(cli), ca,
                                                        serial, reason, 0, &entry);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    cli->committed = true;
    code = report_same_key(cli, entry);
    if (entry->unknown_signer) {
        kluis_crl_entry_free(entry);
        return kl_cli_complain(
            cli, KL_CLI_PARTIAL,
            "the entry is stored, but the serial number names no key of the CA %s, so the "
            "certificate stays valid unless this CA signed it below feature level 17; check the "
            "number and --ca",
            ca);
    }
    code = report_copies(cli, entry) == KL_CLI_OK ? code : KL_CLI_PARTIAL;
    result = kl_cli_must(json_pack("{s:o,s:o,s:o}", "serialNumber", kl_cli_text(entry->serial),
                                   "reason", kl_cli_text(entry->reason), "revoked",
                                   kl_cli_date(entry->revoked_s)));
    kluis_crl_entry_free(entry);
    printed = kl_cli_print(cli, result, KL_CLI_COLUMNS(rows));
    return printed != KL_CLI_OK ? printed : code;
}
