"""tokens.py KLUISD KLUIS: revokes the tokens that the release of level 17 has issued."""
import sys

from releases import Release, install_at_once
from access.test_revoked_tokens import Holder, create_service
from three_nodes import Cluster, until


def main():
    earlier = Release(17)
    with Cluster(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, earlier.kluisd
        cluster.create()
        app = create_service(cluster)
        old = Holder(cluster, app)
        install_at_once(cluster, current)
        assert not cluster.succeeds(f"{old.removal} --revoke-tokens")
        new = Holder(cluster, app)
        until("the upgrade", lambda: cluster.succeeds("cluster upgrade"))
        old.connect()
        until("the old token to work", lambda: old.statuses() == {200})
        cluster.kluis(old.removal, "--revoke-tokens")
        assert old.statuses() == {401} and new.statuses() == {200}


if __name__ == "__main__":
    main()
