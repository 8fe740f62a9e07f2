"""test_purged_vaults.py KLUISD KLUIS: a restore of the archive to an earlier time finds the access that was withdrawn
from a vault between that time and the vault's purge."""
import contextlib
import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from backup.test_withdrawals import READER, Site, listed  # noqa: E402
from three_nodes import SUBSCRIPTION, until  # noqa: E402

WITH_POLICIES = "team", "moved", "filled", "expired", "plain"
EXPECTED = sorted([*(f"vault {vault}: access policy of service leaver removed" for vault in WITH_POLICIES[:-1]),
                   "vault team: CA root revoked the certificate with serial (unspecified)",
                   "vault team: firewall rule 10.0.0.0/8 removed or narrowed",
                   *(f"service leaver: role {READER} at SCOPE/{vault} removed" for vault in ("rbac", "grouped"))])


class Purging(Site):
    cluster_settings = "test_cluster = yes\nday_ms = 2000\n"  # Certificates age as fast as deleted vaults.
    unused_port = 1  # No webhook is created.

    def purge_vault(self, vault):
        self.kluis(f"vault delete --name {vault}")
        self.kluis(f"vault purge --name {vault}")

    def reuse_names(self, *vaults):
        """Waits for the end of the purges, which frees the names."""
        for vault in vaults:
            until(f"the name {vault}", lambda: self.succeeds(f"vault create --name {vault}"))

    def end_chain(self):
        self.archive_everything()
        self.stop_archiver()

    def start_chain(self, destination):
        self.destination = destination
        os.mkdir(destination)
        self.start_archiver()

    def join_chains(self, joined, *destinations):
        for destination in destinations:
            for cluster in Path(destination).glob("cluster-*"):
                shutil.copytree(cluster, Path(joined, cluster.name), dirs_exist_ok=True)
        self.destination = joined


def grant_access(c):
    c.services = {name: c.kluis(f"principal create --name {name}") for name in ("leaver", "again")}
    for vault in *WITH_POLICIES, "rbac":
        c.kluis(f"vault create --name {vault} --enable-rbac-authorization {str(vault == 'rbac').lower()} "
                f"--retention-days {7 if vault == 'expired' else 90}")
        if vault != "filled":
            c.kluis(f"secret set --vault-name {vault} --name db --value x")
    for name in c.services:
        for vault in WITH_POLICIES:
            c.kluis(f"vault set-policy --name {vault} --spn {name} --secret-permissions get list")
        for vault in "rbac", "plain":
            c.assign(name, READER, vault)
    c.kluis("vault create --name grouped --resource-group shop")
    c.assign("leaver", READER, "grouped")
    c.kluis("vault network-rule add --name team --ip-address 127.0.0.1 10.0.0.0/8")
    c.kluis("vault update --name team --default-action Deny")
    c.certify("root", "Self", basicConstraints={"ca": True}, validityInMonths=240)
    c.kluis("certificate issuer create --vault-name team --issuer-name web --provider-name Kluis --ca root "
            "--dns-names *.example.com --max-lifetime P20Y")
    for name in "revoked", "good":
        c.certify(name, "web", validityInMonths=120)
    c.kluis("vault backup --name plain --file plain.vault")


def purge_in_the_restored_chain(c):
    c.kluis("vault delete-policy --name expired --spn leaver")
    c.kluis("vault delete --name expired")
    c.kluis("vault delete-policy --name team --spn leaver")
    c.kluis("vault network-rule remove --name team --ip-address 10.0.0.0/8")
    c.kluis("certificate revoke --vault-name team --ca root --name revoked")
    c.purge_vault("team")
    for name in c.services:
        c.unassign(name, READER, "rbac")
    c.assign("again", READER, "rbac")
    c.reuse_names("team", "expired")


def purge_in_the_middle_chain(c):
    """The assignment at the next vault with the name gives no access to the purged one."""
    assert any(c.succeeds(f"vault move --name moved --group {group}") for group in c.group_ids[1:])
    c.kluis("vault restore --name filled --file plain.vault")
    for vault in "moved", "filled":
        c.kluis(f"vault delete-policy --name {vault} --spn leaver")
    for vault in "moved", "filled", "rbac":
        c.purge_vault(vault)
    c.kluis("vault delete --name grouped")
    https = c.management(1)
    with contextlib.closing(https.connection):  # This removes the assignment before the purge does.
        https.ask("DELETE", f"/subscriptions/{SUBSCRIPTION}/resourcegroups/shop?api-version=2021-04-01")
    c.kluis("vault purge --name grouped")
    c.reuse_names("moved", "filled", "rbac", "grouped")
    c.assign("leaver", READER, "rbac")


def a_gap_needs_the_choice(c, moment):
    c.join_chains("gap", "archive", "newest")
    done = c.try_restore("--to", moment)
    readable = [line for line in EXPECTED if line.startswith(("vault team", "vault expired"))]
    assert done.returncode != 0 and listed(done.stdout) == readable, done
    for vault in *WITH_POLICIES, "rbac":
        assert (f"of the vault {vault} cannot be read" in done.stdout) == (vault in ("moved", "filled", "rbac")), done


def withdrawals_are_kept(c, moment):
    done = c.try_restore("--to", moment)
    assert done.returncode != 0 and listed(done.stdout) == EXPECTED and "cannot be read" not in done.stdout, done
    c.revive("--to", moment, "--withdrawals", "keep")
    for vault in *WITH_POLICIES, "rbac":
        assert c.may("again", vault, "GET", "/secrets"), vault
        assert c.may("leaver", vault, "GET", "/secrets") == (vault == "plain"), vault
    assert "10.0.0.0/8" not in str(c.kluis("vault show --name team"))
    assert c.verifies("good") and not c.verifies("revoked")


def main():
    with Purging(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        grant_access(c)
        c.start_archiver()
        moment = c.moment()
        purge_in_the_restored_chain(c)
        c.end_chain()
        c.start_chain("middle")
        purge_in_the_middle_chain(c)
        c.end_chain()
        c.start_chain("newest")
        last = c.moment()
        c.purge_vault("plain")
        c.end_chain()
        c.lose_all_nodes()
        a_gap_needs_the_choice(c, moment)
        c.join_chains("whole", "archive", "middle", "newest")
        withdrawals_are_kept(c, moment)
        assert listed(c.restore("--to", last)) == []
        assert len(c.kluis("role assignment list --scope", c.scope("plain"))) == len(c.services)


if __name__ == "__main__":
    main()
