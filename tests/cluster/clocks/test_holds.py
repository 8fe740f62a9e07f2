"""test_holds.py KLUISD KLUIS SHIFTED_CLOCK: tests on real nodes that restores and restarts hasten no purge."""
import os
import shutil
import signal
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from clocks.simulated_time import DAY, HOUR, ShiftedCluster, preload  # noqa: E402
from three_nodes import NODES, pause, until  # noqa: E402

SCHEDULER_S = 1.5  # A leader looks for due purges once a second.


class Deletions(ShiftedCluster):
    """A cluster with a deleted secret that has seven days of retention."""

    def create(self):
        super().create()
        self.kluis("vault create --name team --retention-days 7 --enable-purge-protection")
        self.delete_secret()

    def delete_secret(self):
        self.kluis("secret set --vault-name team --name db --value precious")
        self.kluis("secret delete --vault-name team --name db")

    def await_hold(self, held):
        def reports(n):
            clock = self.clock(n)
            return clock.get("timeMs") and clock["heard"] == len(NODES) and clock["purgesHeld"] == held

        for n in NODES:
            until(f"node {n} to report purgesHeld={held}", lambda: reports(n), lambda: self.clock(n))

    def check_recoverable(self, held):
        self.await_hold(held)
        self.kluis("vault show --name team")
        time.sleep(SCHEDULER_S)
        assert self.kluis("secret list-deleted --vault-name team"), "the secret was purged early"

    def await_purge(self):
        until("the purge", lambda: not self.kluis("secret list-deleted --vault-name team"))

    def outage(self, duration_s):
        for n in NODES:
            self.kill(n)
        self.skip(duration_s)
        for n in NODES:
            self.start(n)

    def restore(self, file, idle_s, leader=1):
        """Loses all nodes. The empty nodes form a majority of the clocks before the restored one starts."""
        for n in NODES:
            self.kill(n)
            shutil.rmtree(f"data-{n}")
        self.kluisd("restore", "--config", "n1.conf", "--from", file)
        self.skip(idle_s)  # This time must not count towards the day of grace.
        for n in NODES[1:]:
            self.kluisd("--join", "--config", f"n{n}.conf")
            self.start(n)
        for n in NODES[1:]:
            until(f"node {n} to choose a time", lambda: self.clock(n).get("timeMs"))
        pause(self.processes[2])  # Node 3 then connects before node 1 has a time.
        self.start(1)
        time.sleep(2)
        self.processes[2].send_signal(signal.SIGCONT)
        for n in NODES[1:]:
            self.replace(n)
        self.lead(leader)  # Every leader must know that the nodes have only just joined.
        self.replace(3)

    def replace(self, n):
        command = f"cluster replace-node --node-id {n}"
        until(f"node {n} to be let in", lambda: self.succeeds(command),
              lambda: (self.attempt(f"{command} --no-wait").stderr, self.attempt("cluster status").stdout))

    def check_day_of_grace(self):
        self.check_recoverable(held=False)
        assert "PURGE_PROTECTED" in self.attempt("secret purge --vault-name team --name db").stderr
        self.skip(23 * HOUR)
        self.check_recoverable(held=False)
        self.skip(2 * HOUR)
        self.await_purge()


def main():
    preload(sys.argv[3])
    os.umask(0o077)
    with Deletions(*sys.argv[1:3]) as cluster:
        cluster.create()
        cluster.skip(6 * DAY)
        cluster.kluis("cluster backup --file old.cluster")

        print("A restart does not end a hold, although it would trust a gap of this size.")
        cluster.set_clock_error(2 * DAY)
        cluster.check_recoverable(held=True)
        cluster.outage(0)
        cluster.check_recoverable(held=True)

        print("After wrong clocks were confirmed and then corrected, --step keeps the allowance.")
        cluster.kluis("cluster confirm-time")
        cluster.await_audit_copies("Cluster/ConfirmTime", 1)
        cluster.await_hold(False)
        cluster.set_clock_error(0)
        cluster.await_hold(True)
        cluster.kluis("cluster confirm-time --step")
        cluster.check_recoverable(held=False)

        print("A recent backup causes no hold, and its overdue deletion gets a day.")
        cluster.restore("old.cluster", 2 * DAY, leader=2)
        cluster.check_day_of_grace()
        done = cluster.attempt("cluster replace-node --node-id 3 --no-wait")
        assert "not waiting with a new data directory" in done.stderr, done

        print("Empty nodes do not end the hold, and --step after a confirmation leaves only that day.")
        cluster.delete_secret()
        cluster.kluis("cluster backup --file older.cluster")
        cluster.restore("older.cluster", 10 * DAY, leader=3)
        cluster.check_recoverable(held=True)
        assert cluster.kluis("cluster confirm-time")["after"]["timeMs"] / 1000 > time.time() - HOUR
        cluster.kluis("cluster confirm-time --step")
        cluster.await_audit_copies("Cluster/ConfirmTime", 2)
        done = cluster.attempt("vault rollback --name team --to 1h --dry-run")
        assert done.returncode == 10 and "differed from the clocks" in done.stdout, done
        cluster.check_day_of_grace()


if __name__ == "__main__":
    main()
