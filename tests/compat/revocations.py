"""revocations.py KLUISD KLUIS: tests that the revocations of an earlier release hold through a rolling upgrade.

The earlier release is the build of feature level 15 in KLUIS_PREVIOUS_15. The test exits with 77 without it.
"""
import json
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from certificates.test_revocation import LEAF, Pki, public_key, serials  # noqa: E402
from three_nodes import STEADY_LEADER, until  # noqa: E402


def upgrade(pki, n):
    pki.restart(n)
    until(f"node {n} to serve", lambda: pki.succeeds(f"health --endpoint {pki.endpoint(n)}"))


def check_key_is_replaced(pki, name):
    stolen = public_key(name)
    pki.issue(name)
    assert public_key(name) != stolen


def main():
    if "KLUIS_PREVIOUS_15" not in os.environ:
        sys.exit(77)
    with Pki(*sys.argv[1:3]) as pki:
        pki.cluster_settings = STEADY_LEADER
        current, pki.kluisd_path = pki.kluisd_path, os.environ["KLUIS_PREVIOUS_15"] + "/server/kluisd"
        Path("leaf.json").write_text(json.dumps(dict(LEAF, keyProperties={"keyType": "EC", "reuseKey": True})))
        pki.prepare()
        revoked = [pki.issue(name) for name in ("named", "numbered", "later")]
        pki.revoke("--name named --reason keyCompromise")
        pki.revoke(f"--serial {revoked[1]} --reason keyCompromise")
        pki.kluis("certificate create --vault-name pki --name root")
        pki.download("root", "root2.crt")
        pki.kluisd_path = current

        upgrade(pki, 1)
        pki.lead(1)
        pki.revoke("--name named")  # A repeated revocation completes the lists.
        assert serials(pki.crl()) == revoked[:2] and pki.verdict("named") == "certificate revoked"
        check_key_is_replaced(pki, "named")
        pki.lead(2)
        pki.revoke("--name later")
        assert pki.verdict("later", n=2) == pki.verdict("numbered", n=2) == "certificate revoked"
        assert pki.verdict("named", "root2.crt", n=2) == "OK"

        upgrade(pki, 2)
        upgrade(pki, 3)
        until("the upgrade", lambda: pki.succeeds("cluster upgrade"))
        revoked.append(pki.issue("last"))
        pki.revoke("--name last")
        assert sorted(serials(pki.crl())) == sorted(revoked)
        assert pki.kluis("events --vault-name pki")[-1]["type"] == "Kluis.CertificateRevoked"
        check_key_is_replaced(pki, "numbered")


if __name__ == "__main__":
    main()
