"""tokens.py KLUISD KLUIS: tests --revoke-tokens during an upgrade, and with the tokens of an earlier release.

The earlier release is the build of feature level 17 in KLUIS_PREVIOUS_17. The test exits with 77 without it.
"""
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from access.test_revoked_tokens import Holder, create_service  # noqa: E402
from raising import install  # noqa: E402
from three_nodes import Cluster, until  # noqa: E402


def main():
    if "KLUIS_PREVIOUS_17" not in os.environ:
        sys.exit(77)
    with Cluster(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, os.environ["KLUIS_PREVIOUS_17"] + "/server/kluisd"
        cluster.create()
        app = create_service(cluster)
        old = Holder(cluster, app)
        assert not cluster.succeeds(f"{old.removal} --revoke-tokens")
        install(cluster, current, 1)
        assert not cluster.succeeds(f"{old.removal} --revoke-tokens")
        new = Holder(cluster, app)
        cluster.lead(2)
        until("an old leader to accept the new token", lambda: new.statuses() == {200})
        install(cluster, current, 3, 2)
        until("the upgrade", lambda: cluster.succeeds("cluster upgrade"))
        old.connect()
        new.connect()
        until("the old token to work", lambda: old.statuses() == {200})
        cluster.kluis(old.removal, "--revoke-tokens")
        assert old.statuses() == {401} and new.statuses() == {200}


if __name__ == "__main__":
    main()
