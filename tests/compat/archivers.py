"""archivers.py KLUISD KLUIS: checks that an archiver of the last release is monitored through a rolling upgrade, and
that its own upgrade leaves no entry behind."""
import json
import re
import sys

from releases import LastRelease, install, upgrade
from archived_nodes import Archived
from three_nodes import NODES, until


def expect(c, pattern, nodes=NODES):
    """Waits until each node has exactly one finding about the archive, which has passed."""
    def findings(n):
        done = c.attempt(f"cluster check -o json --endpoint {c.endpoint(n)}")
        return "\n".join(f"{f['result']}: {f['message']}" for f in json.loads(done.stdout or "[]")
                         if f["check"] == "archive")

    for n in nodes:
        until(pattern, lambda: re.fullmatch(f"passed: the archive is current{pattern}", findings(n)),
              lambda: findings(n))


def main():
    old = LastRelease()
    with Archived(*sys.argv[1:3]) as c:
        kluisd, kluis = c.kluisd_path, c.kluis_path
        c.kluisd_path, c.kluis_path = old.kluisd, old.kluis
        c.create()
        c.create_archiver()
        c.start_archiver()
        c.kluis_path = kluis
        install(c, kluisd, 1)
        for leader in 2, 1:
            c.lead(leader)
            expect(c, ".* s ago", (1, 2))
        install(c, kluisd, 2, 3)
        assert "needs level 20" in c.attempt("archive retire --id 0123456789abcdef").stderr
        assert upgrade(c).returncode == 0
        expect(c, r".*principal archiver, destination not reported\)")
        c.stop_archiver()
        c.start_archiver()
        expect(c, r".*principal archiver, destination \S*archive\)")


if __name__ == "__main__":
    main()
