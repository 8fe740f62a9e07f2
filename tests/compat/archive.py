"""archive.py KLUISD KLUIS: runs the archive's model test on a cluster of an earlier release, whose feature level is
raised within a chain. That release is the build in KLUIS_PREVIOUS_17. The test exits with 77 without it."""
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from archived_nodes import Archived  # noqa: E402
from backup.test_archive_model import Model  # noqa: E402
from raising import install, upgrade  # noqa: E402
from three_nodes import NODES  # noqa: E402


def main():
    if "KLUIS_PREVIOUS_17" not in os.environ:
        sys.exit(77)
    with Archived(*sys.argv[1:3]) as c:
        def raise_level():
            assert "raised from level 17" in upgrade(c).stdout

        current, c.kluisd_path = c.kluisd_path, os.environ["KLUIS_PREVIOUS_17"] + "/server/kluisd"
        c.action = "Kluis.Cluster/nodes/write"  # The narrower action needs level 18.
        c.create()
        done = c.attempt("archive run --to archive")
        assert done.returncode == 1 and "release" in done.stderr, done
        install(c, current, *NODES)
        Model(c).run(raise_level)


if __name__ == "__main__":
    main()
