"""conditions.py KLUISD KLUIS: tests conditional writes during a rolling upgrade, and after it through a failover.

The earlier release is the build of feature level 14 in KLUIS_PREVIOUS_14. The test exits with 77 without it.
"""
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from client.test_forwarding import Hidden
from three_nodes import NODES, until

COUNTER = "--vault-name app --name counter"
WRITERS, INCREMENTS = 4, 10


def put(cluster, n, header, tag):
    https = cluster.vault("app", n)
    https.headers[header] = tag
    return https.send("PUT", "/secrets/counter", {"value": "lost"})[0]


def etag(cluster, n):
    https = cluster.vault("app", n)
    https.connection.request("GET", "/secrets/counter?api-version=7.4", None, https.headers)
    response = https.connection.getresponse()
    return response.status == 200 and (response.getheader("ETag") or "none")


def upgrade(cluster, n):
    cluster.kill(n)
    cluster.start(n)
    until(f"node {n} to serve", lambda: cluster.attempt("vault list", cluster.through(n)).returncode == 0)


def check_mixed(cluster, version):
    """Node 1 runs this release. Whichever node leads or forwards, no conditional write is performed."""
    for leader, error in ((2, "UNIMPLEMENTED"), (1, "level 15")):
        cluster.lead(leader)
        done = cluster.attempt(f"secret set {COUNTER} --value lost --if-version {version}", cluster.through(leader))
        assert error in done.stderr, done.stderr
        for n in NODES:
            for condition in ("--if-missing", f"--if-version {version}"):
                done = cluster.attempt(f"secret set {COUNTER} --value lost {condition}", cluster.through(n))
                assert "UNIMPLEMENTED" in done.stderr or "level 15" in done.stderr, done.stderr
        assert put(cluster, 1, "If-None-Match", "*") == 409
        assert until("a read", lambda: etag(cluster, 1)) == "none"
        assert cluster.kluis(f"secret generate --vault-name app --name drawn-{leader} --if-missing")["version"]
    assert len(cluster.kluis(f"secret list-versions {COUNTER}")) == 1


def check_upgrade_refused(cluster):
    """The command names the old nodes, even if the leader is old and knows no higher level."""
    for leader in (2, 1):
        cluster.lead(leader)
        done = cluster.attempt("cluster upgrade --no-wait", cluster.through(leader))
        assert done.returncode == 4 and "n2" in done.stderr and "n3" in done.stderr, done


def increment(cluster, n):
    """Adds 1 to the counter, INCREMENTS times. Only the nodes' listening addresses work, so calls are forwarded."""
    env = dict(cluster.env, KLUIS_ENDPOINT=",".join(cluster.endpoint((n + i) % 3 + 1) for i in NODES))
    done = 0
    while done < INCREMENTS:
        seen = cluster.kluis(f"secret show {COUNTER} --timeout 60", env=env)
        write = cluster.attempt(f"secret set {COUNTER} --timeout 60 --value {int(seen['value']) + 1} "
                                f"--if-version {seen['version']}", env)
        assert write.returncode == 0 or (write.returncode == 4 and "CONDITION_FAILED" in write.stderr), write.stderr
        done += write.returncode == 0


def check_upgraded(cluster, first):
    cluster.lead(1)
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(increment, cluster, n) for n in range(WRITERS)]
        until("some increments", lambda: int(cluster.kluis(f"secret show {COUNTER}")["value"]) >= WRITERS)
        cluster.kill(1)
        for writer in writers:
            writer.result()
        drawn = pool.map(lambda _: cluster.kluis("secret generate --vault-name app --name once --if-missing"),
                         range(WRITERS))
        assert len({secret["version"] for secret in drawn}) == 1
    last = cluster.kluis(f"secret show {COUNTER}")
    assert int(last["value"]) == WRITERS * INCREMENTS, last
    assert len(cluster.kluis(f"secret list-versions {COUNTER}")) == WRITERS * INCREMENTS + 1
    for n in (2, 3):  # One of them is a follower, which passes the condition to the leader.
        assert etag(cluster, n) == f'"{last["version"]}"'
        assert put(cluster, n, "If-Match", f'"{first}"') == 412
        assert put(cluster, n, "If-None-Match", "*") == 412


def main():
    if "KLUIS_PREVIOUS_14" not in os.environ:
        sys.exit(77)
    with Hidden(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, os.environ["KLUIS_PREVIOUS_14"] + "/server/kluisd"
        cluster.create()
        cluster.kluis("vault create --name app")
        first = cluster.kluis(f"secret set {COUNTER} --value 0")["version"]
        cluster.kluisd_path = current
        upgrade(cluster, 1)
        check_mixed(cluster, first)
        check_upgrade_refused(cluster)
        upgrade(cluster, 2)
        upgrade(cluster, 3)
        # The command could not wait for the nodes, because their addresses are hidden.
        until("the upgrade", lambda: cluster.succeeds("cluster upgrade --no-wait --timeout 2"))
        until("level 15", lambda: cluster.succeeds("secret set --vault-name app --name ready --value 1 --if-missing"))
        check_upgraded(cluster, first)


if __name__ == "__main__":
    main()
