"""accident.py KLUISD KLUIS: repairs and investigates an accident that happened under the release of level 15."""
import sys
import time
from datetime import datetime, timezone

from releases import Release, install_at_once
from resources.test_neighbours import Application, Steady


def damage(cluster, app, leader):
    """Overwrites and deletes a secret, and returns a time before that."""
    cluster.lead(leader)
    time.sleep(1)
    before = datetime.now(timezone.utc).isoformat()
    time.sleep(1)
    https = app.connect(leader)
    https.ask("PUT", "/secrets/db", {"value": "bad"})
    https.ask("DELETE", "/secrets/db")
    return before


def roll_back(cluster, app, before, deletions):
    cluster.lead(1)
    cluster.kluis("vault rollback --name app --yes --to", before)
    assert app.connect(1).ask("GET", "/secrets/db")["value"] == "good"
    records = cluster.kluis("audit search --vault-name app --object secret/db --operation SecretDelete")
    assert [record["principal"] for record in records] == ["app"] * deletions, records
    assert [row["name"] for row in cluster.kluis("expiring --vault-name app")] == ["db"]
    assert {row["principalName"] for row in cluster.kluis("vault access --name app")} == {"app", "operator"}


def main():
    old = Release(15)
    with Steady(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, old.kluisd
        cluster.create()
        app = Application(cluster, "app")
        for name in ("db", "purged"):
            cluster.kluis(f"secret set --vault-name app --name {name} --value good --expires 2020-01-01")
        cluster.kluis("vault backup --name app --file app.backup")
        for verb in ("delete", "purge"):
            cluster.kluis(f"secret {verb} --vault-name app --name purged")
        before = damage(cluster, app, 2)

        install_at_once(cluster, current)
        roll_back(cluster, app, before, 1)
        roll_back(cluster, app, damage(cluster, app, 3), 2)
        cluster.kluis("vault restore --name app --file app.backup --objects secret/purged")
        assert app.connect(1).ask("GET", "/secrets/purged")["value"] == "good"


if __name__ == "__main__":
    main()
