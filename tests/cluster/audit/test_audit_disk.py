"""test_audit_disk.py KLUISD KLUIS: tests that no value leaves without a record when the audit logs' disks fill.

The test mounts small file systems, so it skips itself if it cannot have a mount namespace.
"""
import contextlib
import json
import os
import shutil
import sys
from pathlib import Path

from test_audit_search import NODES, Audited, column, until

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_containment import enter_mount_namespace  # noqa: E402
from three_nodes import run  # noqa: E402

DISK_BYTES = 2 << 20
NAMES = [f"s{i}" for i in range(20)]


class SmallAuditDisks(Audited):
    def configuration(self, n, token_sha256):
        os.mkdir(f"audit-{n}")
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", f"audit-{n}")
        setting = f"[this]\naudit_file = audit-{n}/audit.log\n"
        return super().configuration(n, token_sha256).replace("[this]\n", setting)

    def __exit__(self, *failure):
        for n in NODES:
            run("umount", "--lazy", f"audit-{n}")
        super().__exit__(*failure)

    def status(self, n, query):
        """Returns None while the node does not answer. The exit code is an error during a handover."""
        done = self.attempt(f"cluster status -o json --node {self.endpoint(n)} --query {query}")
        return json.loads(done.stdout or "null")

    def withholds(self, n):
        return self.status(n, "counters.audit_fails") == 1

    def refuses_a_value(self):
        """On a busy machine, the short timeout can end before the first refusal arrives."""
        done = self.attempt("secret show --vault-name team --name s1 --timeout 1")
        assert not done.stdout, done
        return "returns no values" in done.stderr


def fill(n):
    with contextlib.suppress(OSError):
        Path(f"audit-{n}/filler").write_bytes(bytes(DISK_BYTES))


def spend_reserve(c, n):
    """Writes secrets, because no summary replaces their records."""
    https = c.vault("team", n)
    for _ in range(100):
        if c.withholds(n):
            return
        # Only the leader writes records, and the handover can fail a call.
        c.attempt(f"cluster move-leader --group 1 --to n{n}")
        for _ in range(10):
            https.send("PUT", "/secrets/busy", {"value": "v"})
    raise AssertionError(f"n{n} still returns values")


def logs_fit_the_disk(c):
    def reads_rotate_the_log():
        c.lead(1)  # Only the leader writes records.
        for _ in range(700):
            https.ask("GET", "/secrets/s0")
        return rotated.exists()

    rotated = Path("audit-1/audit.log.1")
    https = c.vault("team", 1)
    for name in NAMES:
        https.ask("PUT", f"/secrets/{name}", {"value": "v"})
    until("a rotation", reads_rotate_the_log)
    assert 0 < rotated.stat().st_size < DISK_BYTES / 9


def reads_use_the_reserve(c):
    https = c.vault("team", 1)
    https.headers["Authorization"] = "Bearer " + until("a login", lambda: c.access_token(c.owner, 1))
    c.lead(1)
    fill(1)
    until("the warning", lambda: c.problem("audit_disk_full"))
    for name in NAMES:
        https.ask("GET", f"/secrets/{name}")
    found = json.loads(c.try_search("--principal owner --operation SecretGet").stdout)
    assert sorted(column(found, "object")) == sorted(NAMES) and set(column(found, "node")) == {"n1"}


def a_node_without_space_hands_over(c):
    spend_reserve(c, 1)
    until("the problem", lambda: "returns no values" in c.problem("audit_withholding"))
    until("another leader", lambda: c.status(1, "groups[1].leaderId") in NODES[1:])
    assert c.vault("team", 1).ask("GET", "/secrets/s1")["value"] == "v"


def a_purge_needs_a_log(c):
    """While the long-term logs fail too, the record of a deletion waits in memory, and a purge is refused."""
    def is_refused():
        """A node that has just become the leader may not have noticed the failure yet."""
        https.ask("PUT", "/secrets/last", {"value": "v"})
        https.ask("DELETE", "/secrets/last")
        status, answer = https.send("DELETE", "/deletedsecrets/last")
        return status == 429 and "audit records" in answer["error"]["message"]

    os.mkdir("unmounted")
    for n in NODES:
        shutil.copy(f"data-{n}/long-term-audit/records.log", f"unmounted/{n}")
        os.symlink(Path(f"mounted/{n}").absolute(), "link")
        os.replace("link", f"data-{n}/long-term-audit/records.log")
    https = c.vault("team", 1)
    until("a refused purge", is_refused)
    os.rename("unmounted", "mounted")


def purges_outlast_reads(c):
    for n in NODES[1:]:
        fill(n)
        spend_reserve(c, n)
    until("a refusal", c.refuses_a_value)
    status, answer = c.vault("team", 1).send("GET", "/secrets/s1")
    assert status == 503 and "returns no values" in answer["error"]["message"], answer
    for name in NAMES[:3]:
        c.kluis(f"secret delete --vault-name team --name {name}")
        c.kluis(f"secret purge --vault-name team --name {name}")
    a_purge_needs_a_log(c)
    for n in NODES:
        os.remove(f"audit-{n}/filler")
    c.kluis("secret show --vault-name team --name s5")
    until("the problem to end", lambda: not c.problem("audit_withholding") and not c.problem("audit_disk_full"))
    until("the long-term logs to work", lambda: not c.problem("audit_long_term_failing"))
    assert set(column(c.search("--operation SecretPurge --result OK"), "object")) - {"last"} == set(NAMES[:3])
    assert c.search("--object secret/last --operation SecretDelete --result OK")


def main():
    enter_mount_namespace()
    with SmallAuditDisks(*sys.argv[1:3]) as cluster:
        cluster.prepare()
        cluster.lead(1)
        for step in logs_fit_the_disk, reads_use_the_reserve, a_node_without_space_hands_over, purges_outlast_reads:
            step(cluster)


if __name__ == "__main__":
    main()
