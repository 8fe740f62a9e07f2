"""test_starting.py KLUISD KLUIS: forwards calls to a node that leads the metadata group while it is still starting.

A node opens the metadata group first, and creates its background tasks only after all groups are open.
"""
import contextlib
import fcntl
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import Cluster, until  # noqa: E402


@contextlib.contextmanager
def held_at_start(cluster, n, group=1):
    """Restarts the node, which waits for a lease on a file of that group until the block ends."""
    if n in cluster.processes:
        cluster.kill(n)
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    with open(f"data-{n}/g{group}/state/CURRENT") as file:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        cluster.start(n)
        yield


def forward(cluster, method, **request):
    """Sends one call through node 1, and returns the reply. Node 2 must survive it."""
    reply = cluster.call_node(1, method, request, forward=True, deadline_ms=2000)
    assert cluster.processes[2].poll() is None, f"node 2 ended with {cluster.processes[2].poll()} at {method}"
    return reply


def replacement_is_postponed(cluster):
    """Hands the metadata group to node 2, and returns true if that node tells the caller to retry."""
    forward(cluster, "Cluster/Transfer", group=0, to_node_id=2)
    return "still starting" in str(forward(cluster, "Cluster/ReplaceNode", node_id=3))


def main():
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.lead(1)
        with held_at_start(cluster, 2):
            until("the starting node to answer", lambda: replacement_is_postponed(cluster))
        until("node 2 to start", lambda: cluster.succeeds(f"health --endpoint {cluster.endpoint(2)}"))
        until("the usual refusal", lambda: "not waiting" in str(forward(cluster, "Cluster/ReplaceNode", node_id=3)))


if __name__ == "__main__":
    main()
