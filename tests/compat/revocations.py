"""revocations.py KLUISD KLUIS: tests that the revocations of the release of level 15 hold after an upgrade."""
import json
import sys
from pathlib import Path

from releases import Release, install_at_once
from certificates.test_revocation import LEAF, Pki, public_key, serials
from three_nodes import STEADY_LEADER, until


def check_key_is_replaced(pki, name):
    stolen = public_key(name)
    pki.issue(name)
    assert public_key(name) != stolen


def main():
    old = Release(15)
    with Pki(*sys.argv[1:3]) as pki:
        pki.cluster_settings = STEADY_LEADER
        current, pki.kluisd_path = pki.kluisd_path, old.kluisd
        Path("leaf.json").write_text(json.dumps(dict(LEAF, keyProperties={"keyType": "EC", "reuseKey": True})))
        pki.prepare()
        revoked = [pki.issue(name) for name in ("named", "numbered", "later")]
        pki.revoke("--name named --reason keyCompromise")
        pki.revoke(f"--serial {revoked[1]} --reason keyCompromise")
        pki.kluis("certificate create --vault-name pki --name root")
        pki.download("root", "root2.crt")

        install_at_once(pki, current)
        pki.lead(1)
        pki.revoke("--name named")  # A repeated revocation completes the lists.
        assert serials(pki.crl()) == revoked[:2] and pki.verdict("named") == "certificate revoked"
        check_key_is_replaced(pki, "named")
        pki.lead(2)
        pki.revoke("--name later")
        assert pki.verdict("later", n=2) == pki.verdict("numbered", n=2) == "certificate revoked"
        assert pki.verdict("named", "root2.crt", n=2) == "OK"

        until("the upgrade", lambda: pki.succeeds("cluster upgrade"))
        revoked.append(pki.issue("last"))
        pki.revoke("--name last")
        assert sorted(serials(pki.crl())) == sorted(revoked)
        assert pki.kluis("events --vault-name pki")[-1]["type"] == "Kluis.CertificateRevoked"
        check_key_is_replaced(pki, "numbered")


if __name__ == "__main__":
    main()
