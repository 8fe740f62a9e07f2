"""stuck_time.py KLUISD KLUIS SHIFTED_CLOCK: upgrades a cluster of level 17 that lives in the past.

It also restores a backup of that level, and uses an idle client of that release while the cluster time runs slower.
The earlier release is the build in KLUIS_PREVIOUS_17. The test exits with 77 without it.
"""
import ctypes
import os
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from clocks.simulated_time import DAY, HOUR, MINUTE, preload  # noqa: E402
from clocks.test_holds import Deletions  # noqa: E402
from three_nodes import NODES, run, until  # noqa: E402

LONGEST_TIMEOUT_MS = 60000
IDLE_S = 56  # With that timeout, a client may overestimate the cluster time by 5 s, which it loses in 50 s.


def accepts_operator(cluster):
    token = cluster.kluisd("--operator-token", "seal").strip()
    return cluster.attempt("operator seal-status", cluster.env | {"KLUIS_TOKEN": token}).returncode == 0


def check_rolling_upgrade(cluster, current):
    """The released command logs in with a certificate, and so dates its assertion by the cluster time."""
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

    cluster.lead(3)
    cluster.kluisd_path = current
    for n in NODES:
        cluster.restart(n)
        cluster.await_hold(False)
        until(f"node {n} to lead the vaults", lambda: cluster.succeeds(f"cluster move-leader --group 1 --to n{n}"))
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


def check_idle_client(cluster, library_path):
    os.environ.update(cluster.env)
    library, client = ctypes.CDLL(library_path), ctypes.c_void_p()
    assert library.kluis_open_default(None, ctypes.byref(client), None, ctypes.c_size_t(0)) == 0
    cluster.set_clock_error(-HOUR)
    cluster.await_hold(True)
    for pause_s in 0, IDLE_S:
        time.sleep(pause_s)
        assert library.kluis_secret_set(client, b"team", b"idle", b"x", ctypes.c_size_t(1), None, LONGEST_TIMEOUT_MS,
                                        None) == 0
    assert time.time() - cluster.clock(1)["timeMs"] / 1000 > 5, "the cluster time did not run slower"
    library.kluis_close(client)
    cluster.set_clock_error(0)


def check_revocation(cluster):
    """The lost cluster's backup bears a later time than the restored cluster has."""
    cluster.kluis("secret delete --vault-name open --name leaked")
    cluster.kluis("secret purge --vault-name open --name leaked --with-backups")
    done = cluster.attempt("secret restore --vault-name open --file later.blob")
    assert done.returncode == 5 and "revo" in done.stderr, done


def main():
    if "KLUIS_PREVIOUS_17" not in os.environ:
        print("SKIPPED: KLUIS_PREVIOUS_17 names no build of an earlier release")
        sys.exit(77)
    preload(sys.argv[3])
    os.umask(0o077)
    previous, kluisd, kluis = map(os.path.realpath, (os.environ["KLUIS_PREVIOUS_17"], *sys.argv[1:3]))
    with Deletions(f"{previous}/server/kluisd", f"{previous}/client/cli/kluis") as cluster:
        cluster.create()
        cluster.kluis("vault create --name open")
        cluster.kluis("secret set --vault-name open --name leaked --value x")
        cluster.skip(6 * DAY)
        cluster.kluis("cluster backup --file old.cluster")
        check_rolling_upgrade(cluster, kluisd)
        cluster.kluis_path = kluis
        check_step(cluster)
        check_idle_client(cluster, f"{previous}/client/lib/libkluis.so")
        cluster.kluis("secret backup --vault-name open --name leaked --file later.blob")
        cluster.restore("old.cluster", 2 * DAY)
        cluster.check_recoverable(held=True)
        check_revocation(cluster)
        cluster.kluis("cluster confirm-time --step")
        cluster.check_day_of_grace()


if __name__ == "__main__":
    main()
