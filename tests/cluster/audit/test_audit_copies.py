"""test_audit_copies.py KLUISD KLUIS: tests that the record of a change survives the node that served the call."""
import contextlib
import json
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from test_audit_search import NODES, Audited, column, path_of
from three_nodes import pause, until

CHANGES = ["SecretDelete", "SecretPurge", "VaultPatch", "RoleAssignmentSet"]
BURST = 120  # These deletions need several pages over HTTPS.


class ShortDays(Audited):
    cluster_settings = "election_timeout_ms = 1500\ntest_cluster = yes\nday_ms = 1000\n"

    def as_owner(self, vault, n):
        https = self.vault(vault, n)
        https.headers["Authorization"] = f"Bearer {self.access_token(self.owner, n)}"
        return https

    def await_search(self, who=None):
        until("a search", lambda: self.try_search("--vault-name team --maxresults 1", who).stdout)


def essence(records):
    keys = "operation", "object", "principal", "address", "status"
    return sorted([record[key] for key in keys] for record in records)


def make_changes(c):
    c.kluis("vault create --name brief --retention-days 7")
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
    assert set(column(before, "operation")) == set(CHANGES), set(column(before, "operation"))
    assert not (copies := [r for r in before if "copied_from" in r["details"]]), copies
    assert len(listed) == BURST + 1
    c.kill(1)
    c.await_search()
    after = changes(["n1 unreachable"])
    assert essence(after) == essence(before), after
    assert essence(c.vault("team", 2).list(path)) == essence(listed)
    c.start(1)
    c.await_node(1)
    assert changes() == before


def kill_leader_during(c, name, method, path, body=None):
    """Kills n1 when it has sent a change to the other nodes, but has not heard their answer."""
    def logged(n):
        count = 0
        for file in Path(f"data-{n}/g1/log").iterdir():
            with contextlib.suppress(FileNotFoundError):
                count += file.read_bytes().count(name.encode())
        return count

    def has_other_leader():
        status = c.attempt(f"cluster status -o json --node {c.endpoint(2)} --timeout 1").stdout
        return any(group["leaderId"] in NODES[1:] for group in json.loads(status or "{}").get("groups", ()))

    def send():
        with contextlib.suppress(OSError):
            https.send(method, path, body)

    c.lead(1)
    until("all logs to have the earlier changes", lambda: len({logged(n) for n in NODES}) == 1)
    https, before = c.as_owner("team", 1), logged(1)
    followers = [c.processes[n] for n in NODES[1:]]
    for follower in followers:
        pause(follower)
    with ThreadPoolExecutor() as pool:
        sent = pool.submit(send)
        until("the proposal", lambda: logged(1) > before or sent.done())
        # A kill would reset the connections, and discard the messages that the others have not read.
        pause(c.processes[1])
        for follower in followers:
            follower.send_signal(signal.SIGCONT)
        until("the others to read them", lambda: logged(2) > before or has_other_leader())
        c.kill(1)
    c.await_search()


def a_set_leaves_a_gap(c):
    kill_leader_during(c, "unrecorded", "PUT", "/secrets/unrecorded", {"value": "v"})
    c.start(1)
    c.await_node(1)
    c.search("--object secret/unrecorded --operation SecretSet", gaps=["n1 dropped"])


def a_purge_has_one_record(c):
    for name in "first", "second", "third":
        for command in "set --value v", "delete":
            c.kluis(f"secret {command} --vault-name team --name {name}")
        options = f"--vault-name team --object secret/{name} --operation SecretPurge --result OK"
        kill_leader_during(c, name, "DELETE", f"/deletedsecrets/{name}")
        found = c.search(options, c.owner, ["n1 unreachable"])
        c.start(1)
        c.await_node(1)
        if not c.succeeds(f"secret show-deleted --vault-name team --name {name}"):
            assert column(found, "principal") == ["owner"], found
            assert essence(c.search(options, c.owner, ["n1 dropped"])) == essence(found)
            return
    raise AssertionError("no purge reached the other nodes")


def main():
    with ShortDays(*sys.argv[1:3]) as cluster:
        cluster.prepare()
        cluster.lead(1)
        for step in make_changes, records_outlive_their_node, a_set_leaves_a_gap, a_purge_has_one_record:
            step(cluster)


if __name__ == "__main__":
    main()
