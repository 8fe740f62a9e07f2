"""test_lost_reseal.py KLUISD KLUIS: recovers a node whose metadata group has missed a reseal, and whose vault group
has a later version. Only the same reseal may then succeed, because any other would make that version unreadable.
"""
import shutil
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, Cluster, until  # noqa: E402

READ = "secret show --vault-name team --name later"


def reseal(cluster, old, new, option=""):
    Path("proof").write_text(cluster.kluisd("--operator-token", old))
    return cluster.attempt(f"operator reseal --provider file --file {new} --proof-file proof {option}")


def start_from(cluster, copy):
    shutil.rmtree("data-1")
    shutil.copytree(copy, "data-1")
    cluster.start(1)
    until("the survivor to serve", lambda: cluster.succeeds("secret show --vault-name team --name earlier"))


with Cluster(*sys.argv[1:]) as c:
    c.create()
    for name in "lost", "other":
        c.kluisd("--make-seal", name)
    c.lead(1)
    c.kluis("vault create --name team")
    c.kluis("secret set --vault-name team --name earlier --value one")
    c.kill(1)
    shutil.copytree("data-1/g0", "metadata")
    c.start(1)
    c.lead(1)
    assert reseal(c, "seal", "lost").returncode == 0
    c.kluis("secret set --vault-name team --name later --value two")
    c.kluis("secret delete --vault-name team --name later")
    for n in NODES:
        c.kill(n)
    shutil.rmtree("data-1/g0")
    shutil.move("metadata", "data-1/g0")
    c.kluisd("recover", "--config", "n1.conf", "--lost", "2,3", "--accept-data-loss")
    shutil.copytree("data-1", "recovered")

    start_from(c, "recovered")
    refused = reseal(c, "seal", "other")
    assert refused.returncode == 7 and "the vault team has versions" in refused.stderr, refused
    assert reseal(c, "seal", "lost").returncode == 0
    assert reseal(c, "lost", "other").returncode == 0
    c.kluis("secret recover --vault-name team --name later")
    assert c.kluis(READ)["value"] == "two"
    c.kill(1)

    start_from(c, "recovered")
    assert reseal(c, "seal", "other", "--force").returncode == 0
    c.kluis("secret recover --vault-name team --name later")
    assert not c.succeeds(READ), "the refusal was needless"
