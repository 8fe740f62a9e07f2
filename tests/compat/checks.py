"""checks.py KLUISD KLUIS: tests the self-checks with the nodes, the command and kluis-restart of the last release."""
import json
import os
import subprocess
import sys
from pathlib import Path

from releases import LastRelease
from three_nodes import NODES, STEADY_LEADER, TOP, Cluster, until


def findings(result):
    done = cluster.attempt(f"cluster check -o json --endpoint {cluster.endpoint(1)}")
    return {(f["check"], *f["nodes"]) for f in json.loads(done.stdout or "[]") if f["result"] == result}


def start_rolling_restart(source, kluis, seconds):
    """Returns whether kluis-restart ran its command, which then fails, and the errors that it printed."""
    Path("ran").unlink(missing_ok=True)
    done = subprocess.run([f"{source}/deploy/systemd/kluis-restart", "--timeout", str(seconds), "sh", "-c",
                           "echo {name} >ran; false"], capture_output=True, text=True,
                          env=dict(cluster.env, PATH=f"{os.path.dirname(kluis)}:{os.environ['PATH']}"))
    return Path("ran").exists(), done.stderr


def an_old_node_hides_nothing():
    """The command makes up for what the old node leaves out of its answers, or exits with 10."""
    def falls_short(command, text):
        done = cluster.attempt(command)
        assert done.returncode == 10 and text in done.stderr, done

    for vault, change in ("added", "network-rule add --ip-address"), ("team", "update --network-acls-ips"):
        cluster.kluis(f"vault create --name {vault}")
        falls_short(f"vault {change} 192.0.2.1 --name {vault}", "has left the vault open")
    web = "--vault-name team --name web"
    policy = {"keyProperties": {"keyType": "EC"}, "x509CertificateProperties": {"subject": "CN=web"}}
    cluster.kluis(f"certificate create {web} --policy", json.dumps(policy | {"issuerParameters": {"name": "Self"}}))
    cluster.kluis(f"certificate backup {web} --file web.blob")
    assert list(Path().glob("cluster-*.recovery"))
    cluster.kluis(f"certificate create {web} --policy", json.dumps(policy | {"issuerParameters": {"name": "Unknown"}}))
    falls_short(f"certificate backup {web} --file pending.blob", "pending request")


def the_old_level_is_reported():
    until("the level to be reported", lambda: ("feature_level",) in findings("failed"))
    until("all nodes to be checked", lambda: ("restart",) in findings("passed"))


def a_harmless_warning_stops_no_restart():
    os.rename("n1.conf", "moved")
    assert subprocess.run([KLUISD, "--reload", str(cluster.processes[1].pid)]).returncode == 3
    os.rename("moved", "n1.conf")
    until("the node to find its file again", lambda: ("restart", "n1") not in findings("failed"))
    assert cluster.problem("reload_refused")
    for release in RESTARTERS:
        ran, errors = start_rolling_restart(*release, 60)
        assert ran, (release, errors)


def a_lost_key_stops_every_restart():
    os.rename("ca/n1.key", "moved")
    assert ("restart", "n1") in findings("failed")
    for release in RESTARTERS:
        ran, errors = start_rolling_restart(*release, 1)
        assert not ran and "would not survive a restart" in errors, (release, errors)
    os.rename("moved", "ca/n1.key")


def the_new_unit_reloads_an_old_node():
    """A package upgrade installs the unit while the old node still runs."""
    cluster.kluisd("--reload", str(cluster.processes[2].pid))
    until("the reload", lambda: "reload" in Path("n2.log").read_text())


def the_upgrade_clears_the_findings():
    for n in NODES[1:]:
        cluster.restart(n)
    until("the upgrade", lambda: cluster.succeeds("cluster upgrade"))
    until("the checks to pass", lambda: {("restart",), ("feature_level",)} <= findings("passed"))


OLD = LastRelease()
with Cluster(*sys.argv[1:3]) as cluster:
    KLUISD, cluster.kluisd_path = cluster.kluisd_path, OLD.kluisd
    RESTARTERS = [(OLD.source, OLD.kluis), (TOP, cluster.kluis_path)]
    cluster.cluster_settings = STEADY_LEADER
    cluster.create()
    an_old_node_hides_nothing()
    cluster.kluisd_path = KLUISD
    cluster.restart(1)
    cluster.lead(1)
    for step in (the_old_level_is_reported, a_harmless_warning_stops_no_restart, a_lost_key_stops_every_restart,
                 the_new_unit_reloads_an_old_node, the_upgrade_clears_the_findings):
        print(step.__name__, flush=True)
        step()
