"""signatures.py KLUISD KLUIS: signs through the leaders and followers of this release and the last one."""
import base64
import sys
from pathlib import Path

from releases import LastRelease, install
from replication.test_followers import DIGEST, Signers, check_changes_hold_at_once, sign
from three_nodes import NODES, run, until


def check_commands(c, program):
    for n in NODES:
        run(program, *"key sign --vault-name app --name rsa --algorithm RS256".split(), "--digest",
            base64.b64encode(DIGEST).decode(), "--endpoint", c.endpoint(n), env=c.env)


def main():
    old = LastRelease()
    with Signers(*sys.argv[1:3]) as c:
        current, c.kluisd_path = c.kluisd_path, old.kluisd
        c.prepare()
        install(c, current, 2, 3)
        for leader in 1, 2:  # Only node 1 is old.
            c.lead(leader)
            for n in set(NODES) - {leader}:
                until(f"the follower {n} to sign", lambda: c.signs_itself(n))
            assert len({sign(c.as_service(n))[1]["value"] for n in NODES}) == 1
            check_changes_hold_at_once(c, NODES)
            check_commands(c, c.kluis_path)
            check_commands(c, old.kluis)
        assert "could not be decoded" not in Path("n1.log").read_text()


if __name__ == "__main__":
    main()
