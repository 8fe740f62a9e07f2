#!/usr/bin/env python3
"""test_waiting.py PREFIX: follows the event feed of three real nodes with `kluis events --follow`.

The follower is a service principal that may only get secrets. It must print each version of its
secret exactly once, and be woken by it, through kills, freezes, shutdowns, moves and forwarding.
"""
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from three_nodes import NODES, Cluster, free_ports, pause, until  # noqa: E402

# A call waits for 50 s, so an event that arrives within this time has ended the wait.
WOKEN_S = 35


class Watched(Cluster):
    def __init__(self, prefix, hidden=False):
        super().__init__(f"{prefix}/sbin/kluisd", f"{prefix}/bin/kluis")
        self.metrics = dict(zip(NODES, free_ports(len(NODES))))
        self.hidden, self.refusing = hidden, socket.socket()
        self.refusing.bind(("127.0.0.1", 0))

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        if self.hidden:
            text = text.replace(f"client_address = {self.endpoint(1)}",
                                "client_address = 127.0.0.1:%d" % self.refusing.getsockname()[1])
        return text.replace("[this]\n", f"[this]\nlisten_metrics = 127.0.0.1:{self.metrics[n]}\n"
                                        f"listen_client = {self.endpoint(n)}\n") + "[region west]\nshards = 2\n"

    def metric(self, n, name):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.metrics[n]}/metrics", timeout=60) as page:
            return sum(float(line.split()[-1]) for line in page.read().decode().splitlines()
                       if line.startswith((f"{name} ", f"{name}{{")))

    def waiting_at(self):
        """Returns the node at which the follower's call waits."""
        return until("a call to wait",
                     lambda: next((n for n in self.processes if self.metric(n, "kluis_event_waits")), None))

    def stop(self, n):
        process = self.processes.pop(n)
        process.terminate()
        assert process.wait(60) == 0

    def rejoin(self, n):
        self.start(n)
        until("all nodes to serve", lambda: self.succeeds("health"))


class Follower:
    def __init__(self, cluster, env):
        self.cluster, self.versions = cluster, []
        with open("followed", "w") as out, open("errors", "w") as errors:
            self.process = subprocess.Popen(
                [cluster.kluis_path, *"events --vault-name app --after now --follow --objects secret/db".split(),
                 "--query", "version"], stdin=subprocess.DEVNULL, stdout=out, stderr=errors, env=env)

    def sees_a_change(self, env=None):
        self.cluster.kluis("secret set --vault-name app --name unrelated --value x", env=env)
        secret = self.cluster.kluis("secret set --vault-name app --name db --value x", env=env)
        self.versions.append(secret["id"].rsplit("/", 1)[1])
        end = time.monotonic() + WOKEN_S
        while (printed := Path("followed").read_text().split()) != self.versions:
            assert time.monotonic() < end and self.process.poll() is None, (printed, Path("errors").read_text())
            time.sleep(0.05)


@contextlib.contextmanager
def following(cluster, env):
    until("earlier calls to end", lambda: not any(cluster.metric(n, "kluis_event_waits") for n in cluster.processes))
    follower = Follower(cluster, env)
    try:
        cluster.waiting_at()
        yield follower
    finally:
        follower.process.kill()
        follower.process.wait()


def feed_records(n):
    return [line for line in Path(f"data-{n}/audit.log").read_text().splitlines() if "Events/List" in line]


def a_wait_writes_one_audit_record(cluster, follower):
    n = cluster.waiting_at()
    before = len(feed_records(n))
    for _ in range(3):
        cluster.kluis("secret set --vault-name app --name unrelated --value x")
        time.sleep(1)
    follower.sees_a_change()
    assert len(feed_records(n)) == before + 1, feed_records(n)[before:]


def the_leader_is_killed(cluster, follower):
    n = cluster.waiting_at()
    cluster.kill(n)
    follower.sees_a_change()
    cluster.rejoin(n)


def the_leader_freezes(cluster, follower):
    n = cluster.waiting_at()
    time.sleep(2)  # The client pings once after it has sent a call, and then only rarely.
    pause(cluster.processes[n])
    follower.sees_a_change(dict(cluster.env, KLUIS_ENDPOINT=",".join(cluster.endpoint(i) for i in NODES if i != n)))
    cluster.processes[n].send_signal(signal.SIGCONT)
    until("the thawed node to end the call", lambda: not cluster.metric(n, "kluis_event_waits"))


def the_leader_shuts_down(cluster, follower):
    n = cluster.waiting_at()
    cluster.stop(n)
    follower.sees_a_change()
    cluster.rejoin(n)


def the_vault_moves(cluster, follower):
    for group in (17, 1):
        cluster.waiting_at()
        assert cluster.kluis(f"vault move --name app --group {group}")["phase"] == "done"
        follower.sees_a_change()


def the_permission_is_revoked(cluster, follower, app_id):
    cluster.waiting_at()
    cluster.kluis("vault delete-policy --name app --spn", app_id)
    cluster.kluis("secret set --vault-name app --name db --value x")
    assert follower.process.wait(WOKEN_S) != 0 and "secrets/get" in Path("errors").read_text()
    assert Path("followed").read_text().split() == follower.versions
    cluster.kluis("vault set-policy --name app --secret-permissions get --spn", app_id)


def the_follower_leaves(cluster, service):
    with following(cluster, service):
        n = cluster.waiting_at()
    began = time.monotonic()
    until("the node to end the call", lambda: json.loads(feed_records(n)[-1]).get("caller_gone"))
    assert time.monotonic() - began < WOKEN_S


def the_call_is_forwarded(cluster, service):
    """The follower uses node 2, because the leader's client_address refuses connections."""
    until("node 1 to lead", lambda: cluster.succeeds("cluster move-leader --group 1 --to n1"))
    with following(cluster, dict(service, KLUIS_ENDPOINT=cluster.endpoint(2))) as follower:
        follower.sees_a_change()
        assert cluster.waiting_at() == 1
        assert cluster.metric(2, "kluis_requests_in_flight") + cluster.metric(3, "kluis_requests_in_flight") > 0
        began = time.monotonic()
        cluster.stop(2)
        print(f"node 2 stopped in {time.monotonic() - began:.1f} s")
        cluster.rejoin(2)
        follower.sees_a_change()


def set_up(cluster):
    """Creates the cluster and a vault in group 1, and returns the environment of the follower."""
    cluster.create()
    until("the regions to be stored", lambda: cluster.succeeds("region add --name spare --dry-run"))
    cluster.kluis("vault create --name app")
    cluster.succeeds("vault move --name app --group 1")  # This fails if the vault is there already.
    principal = cluster.kluis("principal create --name shop")
    cluster.kluis("vault set-policy --name app --secret-permissions get --spn", principal["appId"])
    service = dict(cluster.env, KLUIS_CLIENT_ID=principal["appId"], KLUIS_CLIENT_SECRET=principal["password"])
    del service["KLUIS_TOKEN_FILE"]
    return service


def check(case, *arguments):
    began = time.monotonic()
    case(*arguments)
    print(f"ok {case.__name__} ({time.monotonic() - began:.1f} s)", flush=True)


def main():
    prefix = os.path.abspath(sys.argv[1])
    with Watched(prefix) as cluster:
        service = set_up(cluster)
        with following(cluster, service) as follower:
            for case in (a_wait_writes_one_audit_record, the_leader_is_killed, the_leader_freezes,
                         the_leader_shuts_down, the_vault_moves):
                check(case, cluster, follower)
            check(the_permission_is_revoked, cluster, follower, service["KLUIS_CLIENT_ID"])
        check(the_follower_leaves, cluster, service)
    with Watched(prefix, hidden=True) as cluster:
        check(the_call_is_forwarded, cluster, set_up(cluster))


if __name__ == "__main__":
    main()
