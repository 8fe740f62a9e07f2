"""accident.py KLUISD KLUIS: repairs and investigates an accident during a rolling upgrade, and after it.

The earlier release is the build of feature level 15 in KLUIS_PREVIOUS_15. The test exits with 77 without it.
"""
import json
import os
import sys
import time
from datetime import datetime, timezone
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from resources.test_neighbours import Application, Steady  # noqa: E402
from three_nodes import until  # noqa: E402

PARTIAL = 10
RESTORE = "vault restore --name app --file app.backup --objects secret/purged"


def upgrade(cluster, n):
    cluster.restart(n)
    until(f"node {n} to serve", lambda: cluster.succeeds(f"health --endpoint {cluster.endpoint(n)}"))


def damage_and_roll_back(cluster, app, leader):
    cluster.lead(leader)
    time.sleep(1)
    before = datetime.now(timezone.utc).isoformat()
    time.sleep(1)
    https = app.connect(leader)
    https.ask("PUT", "/secrets/db", {"value": "bad"})
    https.ask("DELETE", "/secrets/db")
    cluster.kluis("vault rollback --name app --yes --to", before)
    assert https.ask("GET", "/secrets/db")["value"] == "good"


def check_answers(cluster, deletions, code):
    done = cluster.attempt("audit search --vault-name app --object secret/db --operation SecretDelete -o json")
    assert done.returncode == code, done.stderr
    assert [record["principal"] for record in json.loads(done.stdout)] == ["app"] * deletions, done.stdout
    assert [row["name"] for row in cluster.kluis("expiring --vault-name app")] == ["db"]
    done = cluster.attempt("vault access --name app -o json")
    assert done.returncode == code, done.stderr
    assert {row["principalName"] for row in json.loads(done.stdout)} == {"app", "operator"}


def main():
    if "KLUIS_PREVIOUS_15" not in os.environ:
        sys.exit(77)
    with Steady(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, os.environ["KLUIS_PREVIOUS_15"] + "/server/kluisd"
        cluster.create()
        app = Application(cluster, "app")
        for name in ("db", "purged"):
            cluster.kluis(f"secret set --vault-name app --name {name} --value good --expires 2020-01-01")
        cluster.kluis("vault backup --name app --file app.backup")
        for verb in ("delete", "purge"):
            cluster.kluis(f"secret {verb} --vault-name app --name purged")

        cluster.kluisd_path = current
        upgrade(cluster, 1)
        damage_and_roll_back(cluster, app, 2)
        for command in RESTORE, "vault access --name app":
            done = cluster.attempt(command)
            assert done.returncode != 0 and "upgrade" in done.stderr, done.stderr
        damage_and_roll_back(cluster, app, 1)
        # An old follower refuses the new methods too.
        cluster.env["KLUIS_ENDPOINT"] = cluster.endpoint(1)
        check_answers(cluster, 2, PARTIAL)

        cluster.kluis(RESTORE)
        cluster.lead(2)
        assert app.connect(2).ask("GET", "/secrets/purged")["value"] == "good"
        cluster.kluis("secret delete --vault-name app --name purged")
        upgrade(cluster, 2)
        upgrade(cluster, 3)
        damage_and_roll_back(cluster, app, 3)
        check_answers(cluster, 3, 0)


if __name__ == "__main__":
    main()
