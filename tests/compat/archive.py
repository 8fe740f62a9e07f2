"""archive.py KLUISD KLUIS: runs the archive's model test on a cluster of an earlier release, whose feature level is
raised within a chain."""
import sys

from releases import Release, install_at_once, upgrade
from archived_nodes import TwoRegions
from backup.test_archive_model import Model


def main():
    old = Release(17)
    with TwoRegions(*sys.argv[1:3]) as c:
        def raise_level():
            model.follows_changes = 3 in c.processes and "raised from level 17" in upgrade(c).stdout
            return model.follows_changes

        current, c.kluisd_path = c.kluisd_path, old.kluisd
        c.action = "Kluis.Cluster/nodes/write"  # The narrower action needs level 18.
        c.create()
        install_at_once(c, current)
        model = Model(c)
        model.follows_changes = False
        model.run(raise_level)


if __name__ == "__main__":
    main()
