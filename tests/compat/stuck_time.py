"""stuck_time.py KLUISD KLUIS SHIFTED_CLOCK: upgrades a cluster of level 17 that lives in the past.

It also restores a backup of that level.
"""
import os
import sys
import time
from pathlib import Path

from releases import Release, install_at_once
from clocks.simulated_time import DAY, HOUR, MINUTE, preload
from clocks.test_holds import Deletions
from three_nodes import NODES, run, until


def accepts_operator(cluster):
    token = cluster.kluisd("--operator-token", "seal").strip()
    return cluster.attempt("operator seal-status", cluster.env | {"KLUIS_TOKEN": token}).returncode == 0


def check_upgrade(cluster, kluisd, kluis):
    """A login with a certificate depends on the time."""
    run(*"openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=app -days 300 -keyout app.key -out app.crt".split())
    Path("app.pem").write_text(Path("app.crt").read_text() + Path("app.key").read_text())
    app = cluster.kluis("principal create --name app --no-secret")["appId"]
    cluster.kluis(f"principal credential add --id {app} --certificate app.crt")
    cluster.kluis(f"role assignment create --role Reader --assignee {app} --scope /")
    service = cluster.env | {"KLUIS_TOKEN_FILE": "", "KLUIS_CLIENT_ID": app,
                             "KLUIS_CLIENT_CERTIFICATE_FILE": "app.pem"}
    until("the first login", lambda: cluster.attempt("whoami", service).returncode == 0)
    cluster.outage(10 * DAY)
    cluster.await_hold(True)
    cluster.kluis("cluster confirm-time")
    cluster.await_hold(False)
    assert not accepts_operator(cluster)

    cluster.kluis_path = kluis
    install_at_once(cluster, kluisd)
    cluster.await_hold(True)  # The old level has not stored the confirmation.
    cluster.kluis("cluster confirm-time")
    cluster.await_hold(False)
    cluster.kluis("vault list", env=service)
    until("the calendar time to judge tokens", lambda: accepts_operator(cluster))


def check_step(cluster):
    health = cluster.kluis("cluster status")["health"]
    assert "behind the clocks" in health and "kluis cluster upgrade" in health, health
    done = cluster.attempt("cluster confirm-time --step")
    assert done.returncode == 4 and "kluis cluster upgrade" in done.stderr, done
    until("the level to rise", lambda: cluster.succeeds("cluster upgrade"))
    cluster.kluis("cluster confirm-time")
    for n in NODES:
        until(f"node {n} to step", lambda: cluster.clock(n)["timeMs"] / 1000 > time.time() - MINUTE)
    cluster.skip(23 * HOUR)
    cluster.check_recoverable(held=False)


def check_revocation(cluster):
    """The lost cluster's backup bears a later time than the restored cluster has."""
    cluster.kluis("secret delete --vault-name open --name leaked")
    cluster.kluis("secret purge --vault-name open --name leaked --with-backups")
    done = cluster.attempt("secret restore --vault-name open --file later.blob")
    assert done.returncode == 5 and "revo" in done.stderr, done


def main():
    old = Release(17)
    preload(sys.argv[3])
    os.umask(0o077)
    kluisd, kluis = map(os.path.realpath, sys.argv[1:3])
    with Deletions(old.kluisd, old.kluis) as cluster:
        cluster.create()
        cluster.kluis("vault create --name open")
        cluster.kluis("secret set --vault-name open --name leaked --value x")
        cluster.skip(6 * DAY)
        cluster.kluis("cluster backup --file old.cluster")
        check_upgrade(cluster, kluisd, kluis)
        check_step(cluster)
        cluster.kluis("secret backup --vault-name open --name leaked --file later.blob")
        cluster.restore("old.cluster", 2 * DAY)
        cluster.check_recoverable(held=True)
        check_revocation(cluster)
        cluster.kluis("cluster confirm-time --step")
        cluster.check_day_of_grace()


if __name__ == "__main__":
    main()
