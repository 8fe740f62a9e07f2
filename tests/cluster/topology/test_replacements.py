"""test_replacements.py KLUISD KLUIS: replaces a node in a cluster whose other nodes have been replaced before.

The new node replays the metadata log, so for a while its replica lists the former data directories of its peers.
"""
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from startup.test_starting import held_at_start  # noqa: E402
from three_nodes import PATIENCE_S, STEADY_LEADER, SUBSCRIPTION, Cluster, Link, until  # noqa: E402

SLOW_BYTES_PER_S = 1_000_000


def lengthen_metadata_log(cluster):
    """Writes twice KL_APPEND_BYTES_MAX, so that a new node receives the log in several messages."""
    body = {"location": "west", "tags": {f"{i:0500}": 250 * "x" for i in range(15)}}

    def write(i):
        cluster.management(2).ask("PUT", f"/subscriptions/{SUBSCRIPTION}/resourceGroups/team-{i}", body)

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(write, range(190)))


def replace(cluster, n, old="", new=""):
    cluster.kill(n)
    os.rename(f"data-{n}", f"former-{n}")
    cluster.kluisd("--join", "--config", f"n{n}.conf")
    cluster.restart(n, old, new)
    cluster.kluis(f"cluster replace-node --node-id {n}")
    cluster.lead(n)


def start_former_directory(cluster):
    """It must not advise another replacement, even if its peers refuse it before it has opened its store."""
    log = Path("n1.log")
    cluster.kill(1)
    os.rename("data-1", "replacement-1")
    os.rename("former-1", "data-1")
    log.unlink()
    with held_at_start(cluster, 1, group=0):
        until("both peers to refuse", lambda: log.read_text().count("a peer refused this node's connection") >= 2)
    assert cluster.processes[1].wait(PATIENCE_S) == 8
    assert "do not start this data directory again" in log.read_text()


def main():
    with Cluster(*sys.argv[1:3]) as cluster:
        cluster.cluster_settings = STEADY_LEADER
        cluster.create()
        cluster.lead(2)
        lengthen_metadata_log(cluster)
        replace(cluster, 3)
        # Node 1 dials the leader, so its configuration decides which link the log takes.
        port = cluster.ports[3]["peer"]
        replace(cluster, 1, f"127.0.0.1:{port}", Link(port, SLOW_BYTES_PER_S).address)
        assert "disconnecting a peer" not in Path("n1.log").read_text(), "node 1 disconnected a registered peer"
        cluster.kill(2)
        until("the two replaced nodes to accept a write", lambda: cluster.succeeds("vault create --name app"))
        cluster.start(2)
        start_former_directory(cluster)


if __name__ == "__main__":
    main()
