"""archive.py KLUISD KLUIS: runs the archive's model test on a cluster of the last release, whose feature level is
raised within a chain."""
import sys

from releases import LAST, LastRelease, install_at_once, upgrade
from archived_nodes import TwoRegions
from backup.test_archive_model import Model


def main():
    old = LastRelease()
    with TwoRegions(*sys.argv[1:3]) as c:
        def raise_level():
            model.follows_changes = 3 in c.processes and f"raised from level {LAST}" in upgrade(c).stdout
            return model.follows_changes

        current, c.kluisd_path = c.kluisd_path, old.kluisd
        c.create()
        install_at_once(c, current)
        model = Model(c)
        model.follows_changes = False
        model.run(raise_level)


if __name__ == "__main__":
    main()
