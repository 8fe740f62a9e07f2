"""signatures.py KLUISD KLUIS: signs through old and new leaders and followers of a mixed cluster.

The earlier release is the build of feature level 15 in KLUIS_PREVIOUS_15. The test exits with 77
without it.
"""
import base64
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from replication.test_followers import (DIGEST, Signers, check_changes_hold_at_once, sign,  # noqa: E402
                                        sign_records)
from three_nodes import NODES, run, until  # noqa: E402


def check_commands(c, program):
    for n in NODES:
        run(program, *"key sign --vault-name app --name rsa --algorithm RS256".split(), "--digest",
            base64.b64encode(DIGEST).decode(), "--endpoint", c.endpoint(n), env=c.env)


def main():
    previous = os.environ.get("KLUIS_PREVIOUS_15") or sys.exit(77)
    with Signers(*sys.argv[1:3]) as c:
        current, c.kluisd_path = c.kluisd_path, f"{previous}/server/kluisd"
        c.prepare()
        c.kluisd_path = current
        for n in 2, 3:
            c.restart(n)
            until(f"node {n} to serve", lambda: c.succeeds(f"health --endpoint {c.endpoint(n)}"))
        for leader in 1, 2, 1:  # Only node 1 is old.
            c.lead(leader)
            if leader == 2:
                until("the new follower to sign", lambda: c.signs_itself(3))
            else:
                assert not c.signs_itself(2) and not c.signs_itself(3)
            assert len({sign(c.as_service(n))[1]["value"] for n in NODES}) == 1
            check_changes_hold_at_once(c, NODES)
            check_commands(c, c.kluis_path)
            before = sign_records(3, "OK")
            check_commands(c, f"{previous}/client/cli/kluis")
            assert sign_records(3, "OK") == before, "an old library was served by a follower"
        assert "could not be decoded" not in Path("n1.log").read_text()


if __name__ == "__main__":
    main()
