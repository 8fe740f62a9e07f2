"""test_behind.py KLUISD KLUIS SHIFTED_CLOCK: opens a cluster of level 17 whose time is ten days behind the clocks.

It also restores the backup that this cluster has written before its outage.
"""
import sys
import time

from recording import Recording, preload
from clocks.simulated_time import DAY, HOUR, MINUTE
from three_nodes import NODES, until


def accepts_operator(c):
    token = c.kluisd("--operator-token", "seal").strip()
    return c.attempt("operator seal-status", c.env | {"KLUIS_TOKEN": token}).returncode == 0


def check_start(c):
    """Operator tokens and logins with a certificate depend on the time."""
    c.serve(*NODES)
    c.await_floor()
    c.check_recoverable(held=True)  # The old level has not stored the confirmation.
    c.kluis("cluster confirm-time")
    c.await_hold(False)
    c.kluis("vault list", env=c.as_app())
    until("the calendar time to judge tokens", lambda: accepts_operator(c))
    for n in NODES:
        until(f"node {n} to step", lambda: c.clock(n)["timeMs"] / 1000 > time.time() - MINUTE)
    c.skip(23 * HOUR)
    c.check_recoverable(held=False)


def check_revocation(c):
    """The lost cluster's backup bears a later time than the restored cluster has."""
    c.kluis("secret delete --vault-name open --name leaked")
    c.kluis("secret purge --vault-name open --name leaked --with-backups")
    done = c.attempt("secret restore --vault-name open --file later.blob")
    assert done.returncode == 5 and "revo" in done.stderr, done


def main():
    preload(sys.argv[3])
    with Recording("behind-17", *sys.argv[1:3]) as c:
        c.unpack()
        check_start(c)
        c.kluis("secret backup --vault-name open --name leaked --file later.blob")
        c.restore("old.cluster", 2 * DAY)
        c.check_recoverable(held=True)
        check_revocation(c)
        c.kluis("cluster confirm-time --step")
        c.check_day_of_grace()


if __name__ == "__main__":
    main()
