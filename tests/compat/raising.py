"""raising.py KLUISD KLUIS: tests `kluis cluster upgrade` in a cluster whose nodes run different releases.

The earlier releases are the builds in KLUIS_PREVIOUS_15 and KLUIS_PREVIOUS_17. The test exits with 77 without them.
"""
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from three_nodes import STEADY_LEADER, Cluster, until  # noqa: E402


def install(cluster, kluisd, *nodes):
    cluster.kluisd_path = kluisd
    for n in nodes:
        cluster.restart(n)
        cluster.lead(n)


def upgrade(cluster):
    """Returns the result of the command, once the leader is connected to all nodes."""
    def attempt():
        done = cluster.attempt("cluster upgrade")
        return "not connected" not in done.stderr and done

    return until("all nodes to connect", attempt)


def main():
    if not {"KLUIS_PREVIOUS_15", "KLUIS_PREVIOUS_17"} <= os.environ.keys():
        sys.exit(77)
    with Cluster(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, os.environ["KLUIS_PREVIOUS_15"] + "/server/kluisd"
        cluster.cluster_settings = STEADY_LEADER
        cluster.create()
        install(cluster, current, 1)
        install(cluster, os.environ["KLUIS_PREVIOUS_17"] + "/server/kluisd", 2, 3)
        # The old leader raises the level as far as it can, which does not complete the upgrade.
        for raised in True, False:
            done = upgrade(cluster)
            assert done.returncode == 4 and "older release: n2, n3;" in done.stderr, done
            assert ("from level 15 to 17" in done.stderr) == raised, done
        install(cluster, current, 2, 3)
        done = upgrade(cluster)
        assert done.returncode == 0 and "raised from level 17" in done.stdout, done


if __name__ == "__main__":
    main()
