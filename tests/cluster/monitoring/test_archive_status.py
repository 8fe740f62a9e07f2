"""test_archive_status.py KLUISD KLUIS: runs an archiver with only cluster/backup against two regions and a witness, and
checks what the metrics, kluis cluster check and the REST API report while it works, falls behind and is dead."""
import json
import os
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from replication.test_emergency import Sites  # noqa: E402
from three_nodes import NODES, until  # noqa: E402

LAG, SILENT = "kluis_archive_lag_seconds", "kluis_archiver_silent_seconds"
DENIED, GROUPS, LIMIT_S = 5, 3, 60


def ages(c, n, metric):
    """Returns the node's values, in the order of the groups."""
    text = c.monitor(n, "/metrics")[1] if c.probes(n) else ""
    return [float(value) for value in re.findall(rf"^{metric}{{.*}} (\S+)", text, re.M)]


def findings(c):
    return {f["check"]: f"{f['result']}: {f['message']}. {f['advice']}"
            for f in json.loads(c.attempt("cluster check -o json").stdout or "[]")}


def await_finding(c, text):
    return until(text, lambda: text in (found := findings(c)).get("archive", "") and found, lambda: findings(c))


def over_https(c):
    return [group["archive"] for group in c.management(2).ask("GET", "/providers/Kluis.Cluster/status")["groups"]]


def await_current(c, nodes=NODES):
    found = await_finding(c, "passed: the archive is current: every write is archived")
    assert "passed: the cluster has a current archive" in found["cluster_backup"], found
    for n in nodes:
        until(f"current metrics on node {n}", lambda: ages(c, n, LAG) == [0] * GROUPS
              and max(ages(c, n, SILENT), default=LIMIT_S) < LIMIT_S, lambda: (ages(c, n, LAG), ages(c, n, SILENT)))


def make_principal(c):
    role = {"Name": "Archiver", "Actions": ["Kluis.Cluster/nodes/backup/action"]}
    c.kluis("role definition create --role-definition", json.dumps(role))
    made = c.kluis("principal create --name archiver")
    c.kluis("role assignment create --role Archiver --scope / --assignee", made["appId"])
    return dict(c.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=made["appId"], KLUIS_CLIENT_SECRET=made["password"])


def no_archiver_no_report(c):
    found = findings(c)
    assert "archive" not in found and "kluis archive run" in found["cluster_backup"], found
    assert ages(c, 1, LAG) == ages(c, 1, SILENT) == [] and over_https(c) == [None] * GROUPS


def cut_off_replica_reports_nothing(c):
    c.cut_off_west()
    c.env["KLUIS_ENDPOINT"] = c.endpoint(2)
    until("a write", lambda: c.succeeds("secret set --vault-name west --name db --value cut"))
    until("node 1 to drop the metrics", lambda: ages(c, 1, LAG) == ages(c, 1, SILENT) == [])
    await_current(c, (2, 3))
    c.cut_off_west(False)
    await_current(c)


def lost_destination_is_reported(c):
    os.rename("archive", "away")
    await_finding(c, "failed: the archive cannot be restored: the destination ")
    c.kluis("secret set --vault-name west --name db --value late")
    until("the lag to grow", lambda: max(ages(c, 2, LAG), default=0) > LIMIT_S)
    # The leadership returns to the west at about this time, and the group can report nothing meanwhile.
    until("the REST API", lambda: (group := over_https(c)[1]) and group["lagMs"] > LIMIT_S * 1000)
    os.rename("away", "archive")
    await_current(c)


def dead_archiver_is_noticed_and_blocks_no_restart(c):
    until("the silence to grow", lambda: min(ages(c, 2, SILENT), default=0) > LIMIT_S)
    for n in NODES:
        c.restart(n)
    until("a healthy cluster", lambda: c.attempt("cluster status --query health").stdout == "all is well\n")
    for n in NODES:
        silences = until(f"the metrics of node {n}", lambda: len(found := ages(c, n, SILENT)) == GROUPS and found)
        assert min(silences) > LIMIT_S
    found = await_finding(c, "failed: the archiver has stopped calling")
    assert "has a current archive" not in found["cluster_backup"], found
    until("the REST API", lambda: all(group and group["silentMs"] > LIMIT_S * 1000 for group in over_https(c)))


def permission_allows_only_backups(c, env):
    os.mkdir("backups")
    c.kluis("backup run --cluster --directory backups --keep 1", env=env)
    assert {".cluster", ".recovery"} <= {path.suffix for path in Path("backups").iterdir()}
    assert findings(c)["cluster_backup"].startswith("passed: a cluster backup was made")
    for command in "cluster status", "operator rotate", "principal list", "secret show --vault-name west --name db":
        assert c.attempt(command, env).returncode == DENIED, command


def main():
    with Sites(sys.argv[1:3], witness=True) as c:
        c.create()
        env = make_principal(c)
        no_archiver_no_report(c)
        os.makedirs("archive/lost+found")  # The Helm chart's destination is the root of a volume.
        with subprocess.Popen([c.kluis_path, "archive", "run", "--to", "archive"], env=env) as archiver:
            try:
                await_current(c)
                cut_off_replica_reports_nothing(c)
                lost_destination_is_reported(c)
            finally:
                archiver.kill()
        dead_archiver_is_noticed_and_blocks_no_restart(c)
        permission_allows_only_backups(c, env)


if __name__ == "__main__":
    main()
