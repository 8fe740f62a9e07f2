"""test_audit_copies.py KLUISD KLUIS: tests that the record of a change survives the node that served the call."""
import contextlib
import json
import sys
from pathlib import Path

from test_audit_search import NODES, NOT_FOUND, Audited, column, now, path_of
from three_nodes import STEADY_LEADER, Link, until

CHANGES = ["SecretDelete", "SecretPurge", "VaultPatch", "RoleAssignmentSet"]
BURST = 120  # These deletions need several pages over HTTPS.
ATTEMPTS = 5


class ShortDays(Audited):
    """The nodes reach each other through links."""

    cluster_settings = STEADY_LEADER + "test_cluster = yes\nday_ms = 2000\n"

    def __init__(self, *programs):
        super().__init__(*programs)
        self.links = {n: Link(self.ports[n]["peer"]) for n in NODES}

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        for link in self.links.values():
            text = text.replace(f"peer_address = 127.0.0.1:{link.port}\n", f"peer_address = {link.address}\n")
        return text.replace("[this]\n", f"[this]\nlisten_peer = 127.0.0.1:{self.links[n].port}\n")

    def before_peer_data(self, function):
        for link in self.links.values():
            link.before_data = function

    def as_owner(self, vault, n):
        https = self.vault(vault, n)
        https.headers["Authorization"] = "Bearer " + until("a login", lambda: self.access_token(self.owner, n))
        return https

    def await_search(self, who=None):
        until("a search", lambda: self.try_search("--vault-name team --maxresults 1", who).stdout)


def essence(records):
    keys = "operation", "object", "principal", "address", "status"
    return sorted([record[key] for key in keys] for record in records)


def make_changes(c):
    for command in "create", "delete", "purge", "create --retention-days 7 --enable-rbac-authorization":
        c.kluis(f"vault {command} --name brief")
    c.kluis("secret set --vault-name brief --name old --value v")
    c.kluis("secret delete --vault-name brief --name old")
    https = c.as_owner("team", 1)
    for i in range(BURST):
        https.ask("PUT", f"/secrets/s{i}", {"value": "v"})
        https.ask("DELETE", f"/secrets/s{i}")
    assert https.send("DELETE", "/deletedsecrets/s0")[0] == 204
    assert https.send("DELETE", "/deletedsecrets/missing")[0] == 404
    c.kluis("vault create --name approved --purge-approvals 1")
    for command in "set --value v", "delete":
        c.kluis(f"secret {command} --vault-name approved --name db")
    assert "approval" in c.attempt("secret purge --vault-name approved --name db").stderr
    c.kluis("vault update --name team --tags stage=live")
    until("the scheduled purge", lambda: any(
        "copied_from" not in r["details"] for r in c.search("--vault-name brief --operation SecretPurge")))


def records_outlive_their_node(c):
    def changes(gaps=()):
        """Leaves out the refused purge, and the scheduled purges that a slow machine reaches."""
        return [r for r in c.search(f"--operation {' '.join(CHANGES)}", gaps=gaps)
                if r["status"] in ("OK", "NOT_ALLOWED") and (r["principal"] or r["vault"] == "brief")]

    path = path_of("operation eq 'SecretDelete,SecretPurge' and status eq 'OK' and principal eq 'owner'")
    unknown = c.vault("team", 1)
    unknown.headers["Authorization"] = "Bearer wrong"
    listed = c.vault("team", 2).list(path)
    for _ in range(2):  # The total of these calls is out of time order.
        assert unknown.send("GET", "/secrets/s1")[0] == 401
    c.kluis("vault update --name team --tags stage=later")
    before = changes()
    assert set(column(before, "operation")) >= set(CHANGES), set(column(before, "operation"))
    assert not (copies := [r for r in before if "copied_from" in r["details"]]), copies
    assert len(listed) == BURST + 1
    c.kill(1)
    c.await_search()
    after = changes(["n1 unreachable"])
    assert essence(after) == essence(before), after
    assert essence(c.vault("team", 2).list(path)) == essence(listed)
    creation = "--vault-name brief --operation VaultPut --result OK"
    assert all(len(c.search(creation, who, ["n1 unreachable"])) == 1 for who in (c.owner, None))
    assert len(c.vault("brief", 2).list(path_of("operation eq 'VaultPut' and status eq 'OK'"))) == 1
    c.start(1)
    c.await_node(1)
    assert changes() == before


def written_part(path):
    """Leaves out the megabytes of zeros in an open segment, because reading them would stall the links."""
    data = b""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        while (block := file.read(1 << 16)).count(0) < len(block):
            data += block
    return data


def kill_leader_during(c, name, method, path, body=None):
    """Kills n1 when another node has logged a change, before the acknowledgement passes a link.

    Pausing the others would not do, because they must first confirm the caller's permissions.
    """
    def logged(n):
        return sum(written_part(path).count(name.encode()) for path in Path(f"data-{n}/g1/log").iterdir())

    def kill_once_logged():
        if any(logged(n) > before for n in NODES[1:]):
            leader.kill()

    c.lead(1)
    until("all logs to have the earlier changes", lambda: len({logged(n) for n in NODES}) == 1)
    https, before, leader = c.as_owner("team", 1), logged(1), c.processes[1]
    c.before_peer_data(kill_once_logged)
    with contextlib.suppress(OSError):
        https.send(method, path, body)
    c.before_peer_data(lambda: None)
    c.kill(1)
    c.await_search()


def has_own_record(c, options):
    """On a busy machine, n1 can lose its leadership and finish the call before it is killed."""
    return any("copied_from" not in r["details"] for r in json.loads(c.try_search(options).stdout))


def a_set_leaves_a_gap(c):
    for name in (f"unrecorded-{i}" for i in range(ATTEMPTS)):
        options = f"--object secret/{name} --operation SecretSet --since {now()}"
        kill_leader_during(c, name, "PUT", f"/secrets/{name}", {"value": "v"})
        c.start(1)
        c.await_node(1)
        if not has_own_record(c, options):
            c.kluis(f"secret show --vault-name team --name {name}")
            c.search(options, gaps=["n1 dropped"])
            return
    raise AssertionError("n1 was never killed during a set")


def a_purge_has_one_record(c):
    for name in (f"purged-{i}" for i in range(ATTEMPTS)):
        for command in "set --value v", "delete":
            c.kluis(f"secret {command} --vault-name team --name {name}")
        options = f"--vault-name team --object secret/{name} --operation SecretPurge --since {now()}"
        kill_leader_during(c, name, "DELETE", f"/deletedsecrets/{name}")
        found = c.search(f"{options} --result OK", c.owner, ["n1 unreachable"])
        c.start(1)
        c.await_node(1)
        if not has_own_record(c, options):
            assert c.attempt(f"secret show-deleted --vault-name team --name {name}").returncode == NOT_FOUND
            assert column(found, "principal") == ["owner"], found
            assert essence(c.search(options, c.owner, ["n1 dropped"])) == essence(found)
            return
    raise AssertionError("n1 was never killed during a purge")


def changes_of_the_cluster_have_copies(c):
    c.kluis("operator export-recovery --directory .")
    c.await_audit_copies("Recovery/Export", 1)
    c.replace(3, keep_log=False)
    c.await_audit_copies("Cluster/ReplaceNode", 1)


def main():
    with ShortDays(*sys.argv[1:3]) as cluster:
        cluster.prepare()
        cluster.lead(1)
        for step in (make_changes, records_outlive_their_node, a_set_leaves_a_gap, a_purge_has_one_record,
                     changes_of_the_cluster_have_copies):
            step(cluster)


if __name__ == "__main__":
    main()
