"""Changes the release that a test cluster runs. `previous` builds the last release."""
import os
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from three_nodes import NODES, PATIENCE_S, until  # noqa: E402

LAST = 19  # The feature level of the last release. Only its nodes and programs may work with this release.


class LastRelease:
    """The build of the last release. The test exits with 77 without it."""

    def __init__(self):
        build = os.environ.get("KLUIS_PREVIOUS")
        if not build:
            print("SKIPPED: KLUIS_PREVIOUS names no build of the last release")
            sys.exit(77)
        self.source, self.kluisd, self.kluis = (os.path.realpath(f"{build}/{path}")
                                                for path in ("source", "server/kluisd", "client/cli/kluis"))


def stop(cluster, n):
    process = cluster.processes.pop(n)
    process.send_signal(signal.SIGTERM)
    assert process.wait(PATIENCE_S) == 0, f"node {n} did not stop cleanly"


def await_serving(cluster, n):
    until(f"node {n} to serve", lambda: cluster.succeeds(f"health --endpoint {cluster.endpoint(n)}"))


def install(cluster, kluisd, *nodes):
    """Restarts these nodes with another release, one at a time."""
    cluster.kluisd_path = kluisd
    for n in nodes:
        stop(cluster, n)
        cluster.start(n)
        await_serving(cluster, n)


def install_at_once(cluster, kluisd):
    """Kills all nodes, and starts another release on their data directories."""
    cluster.kluisd_path = kluisd
    for n in NODES:
        cluster.kill(n)
    for n in NODES:
        cluster.start(n)
    for n in NODES:
        await_serving(cluster, n)


def upgrade(cluster):
    """Returns the result of `kluis cluster upgrade`, once the leader is connected to all nodes."""
    def attempt():
        done = cluster.attempt("cluster upgrade")
        return "not connected" not in done.stderr and done

    return until("all nodes to connect", attempt)
