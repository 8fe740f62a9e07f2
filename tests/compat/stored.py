"""stored.py KLUISD KLUIS: opens the audit logs, the archive and the backup folder that the last release has written.

The script level-10 covers its data directory and its other backups.
"""
import glob
import os
import shutil
import sys
import time
from pathlib import Path

from releases import LAST, Release, install_at_once, upgrade
from archived_nodes import Archived, stamp
from signing import sign
from three_nodes import STEADY_LEADER, Cluster, until


class Audited(Archived):
    """Writes audit logs that can be verified."""

    cluster_settings = STEADY_LEADER

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace("[this]\n", "[this]\naudit_format = azure\n")

    def value(self):
        return self.kluis("secret show --vault-name team --name db")["value"]

    def set_value(self, value):
        """Returns a time at which the secret had this value, once the archive covers that time."""
        self.kluis(f"secret set --vault-name team --name db --value {value}")
        moment = time.time() + 0.5  # The nodes' estimates of the time differ a little.
        self.await_archived(moment)
        return stamp(moment)

    def purge(self, name):
        self.lead(1)
        for verb in "set --value x", "delete", "purge":
            self.kluis(f"secret {verb} --vault-name team --name {name}")

    def changes(self, name):
        return [(record["time"], record["operation"], record["principal"])
                for record in self.kluis(f"audit search --vault-name team --object secret/{name}")]


def check_audit_logs(c, recorded):
    assert c.changes("before") == recorded
    c.purge("after")
    until("the new records", lambda: len(c.changes("after")) == len(recorded))
    for log in "data-1/audit.log", "data-1/long-term-audit/records.log":
        c.kluis(f"audit verify --key-file {log}.key {log}")


def store_certificate(c):
    """The issuer of this certificate ends first. Its file has a stray certificate, which is now refused."""
    leaf = "basicConstraints = CA:FALSE\n"
    pem = sign("root", "root", days=(-400, 5)) + sign("www", "root", leaf, (-60, 300)) + sign("stray", "root", leaf)
    Path("www.pem").write_text(pem + Path("www.key").read_text())
    c.kluis("certificate import --vault-name team --name www --file www.pem")


def check_certificate(c, upgraded):
    assert [row["name"] for row in c.kluis("expiring --vault-name team")] == ["www"]
    assert c.kluis("secret show --vault-name team --name www")["value"].count("BEGIN CERTIFICATE") == 3
    if upgraded:
        until("the event", lambda: any("NearExpiry" in event["type"] for event in c.kluis("events --vault-name team")))


def check_archive(c, old_moment):
    """The new archiver takes over, and the level rises. The copy has only files of the earlier release."""
    c.start_archiver()
    assert upgrade(c).returncode == 0
    check_certificate(c, True)
    c.set_value("third")
    c.check_digests()
    assert [row["state"] for row in c.rows()] == ["restorable"], c.rows()
    assert [row["state"] for row in c.kluis("archive verify --from archive")] == ["unchecked"]
    for options, source, value in ((), "copy", "second"), (("--to", old_moment), None, "first"), ((), None, "third"):
        c.restore(*options, source=source)
        assert c.value() == value, (options, source)


def check_backup_folder(lost):
    """Restores a vault into an unrelated cluster, from nothing but the folder and the seal."""
    with Cluster(*PROGRAMS) as c:
        c.create()
        with open("proof", "w") as proof:
            proof.write(c.kluisd("--operator-token", "seal"))
        c.kluis(f"operator import-recovery --seal-file {lost}/seal --proof-file proof --file",
                *glob.glob(f"{lost}/backups/*.recovery"))
        c.kluis("vault restore --with-access --file", *glob.glob(f"{lost}/backups/team-*.vault"))
        assert c.kluis("secret show --vault-name team --name db")["value"] == "second"


def main():
    old = Release(LAST)
    with Audited(old.kluisd, old.kluis) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team")
        store_certificate(c)
        c.start_archiver()
        c.purge("before")
        old_moment = c.set_value("first")
        c.set_value("second")
        os.mkdir("backups")
        c.kluis("backup run team --directory backups")
        c.stop_archiver()
        shutil.copytree("archive", "copy")
        recorded = c.changes("before")
        assert len(recorded) == 3, recorded

        kluisd, c.kluis_path = PROGRAMS
        install_at_once(c, kluisd)
        check_audit_logs(c, recorded)
        check_certificate(c, False)
        check_archive(c, old_moment)
        check_backup_folder(os.getcwd())


PROGRAMS = [os.path.realpath(path) for path in sys.argv[1:3]]
main()
