"""Runs three real nodes through simulated months of writes, backups, outages, wrong clocks and restores.

After each step, no backup may have vanished or changed before its time, nothing may have been purged early, every
kind of login must be judged by the true time, and OpenSSL must accept a new certificate. At the end, all deleted
secrets must be purged without further writes, and their tags must have left the disks.

A round takes every kind of step once, in random order. KLUIS_SEED or --seed repeats the steps of a run.
"""
import argparse
import copy
import math
import os
import random
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from clocks.months_validity import Validity  # noqa: E402
from clocks.simulated_time import DAY, HOUR, MINUTE, ShiftedCluster, date, preload  # noqa: E402
from three_nodes import NODES, until  # noqa: E402

RETENTION_S = 7 * DAY
SLACK_S = 5 * MINUTE  # Covers the real time that passes between an action and the test's note of it.
SCHEDULER_S = 1.2  # A leader looks for due purges once a second.
DOOMED_TAG = "Jq4xW9zKv7Yb"  # Only deleted secrets have this tag, which compression cannot hide.


@dataclass
class Deletion:
    safe_until: float  # The true time before which the secret must not be purged.
    purge_date: float  # The date that the cluster named, which counts after confirm-time --step.
    grace_until: float = 0  # The end of the day after a restore that brought the deleted secret back.


@dataclass
class Contents:
    """The expected contents of the vault, which a cluster restore takes back."""
    values: dict = field(default_factory=dict)
    deleted: dict = field(default_factory=dict)
    every_s: int = DAY
    keep: int = 4


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


class Months(ShiftedCluster):
    cluster_settings = "election_timeout_ms = 500\n"

    def __init__(self, kluisd, kluis, seed):
        super().__init__(kluisd, kluis)
        self.random = random.Random(seed)
        self.contents = Contents()
        self.files = {}  # The contents of each backup file, and the time until which it must stay.
        self.cluster_backups = []
        self.held = False  # True while purges must wait for the operator.
        self.serial = 0

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        return text.replace("[this]\n", f"[this]\nbackup_dir = {Path.cwd()}/backups\n")

    def prepare(self):
        os.mkdir("backups")
        self.create()
        self.kluis(f"vault create --name team --retention-days {RETENTION_S // DAY} --enable-purge-protection")
        self.validity = Validity(self)
        self.set_schedule()
        self.write_and_delete()
        self.check_backups()
        self.back_up_cluster()
        self.working_days()

    # ---- Waiting

    def await_clocks(self, error_s=0):
        """Waits until every node has read all clocks, and their majority has this error."""
        def has_read(n):
            clock = self.clock(n)
            return (clock.get("timeMs") and clock["heard"] == len(NODES)
                    and abs(clock["clocksMs"] / 1000 - time.time() - error_s) < MINUTE)

        for n in NODES:
            until(f"node {n} to read the clocks", lambda: has_read(n), lambda: self.clock(n))

    def schedule(self):
        return self.kluis("vault show --name team")["properties"]["backupSchedule"]

    def await_backup(self, within_s=0):
        """Waits until no backup is due within this time. A backup under a wrong clock must not postpone the next."""
        until("the scheduled backup",
              lambda: within_s < seconds(self.schedule()["next"]) - time.time() < self.contents.every_s + SLACK_S,
              self.schedule)

    def pass_time(self, duration_s):
        self.await_backup(within_s=5)  # A backup that is running during the skip would exceed its time limit.
        self.check_backups()
        known = set(self.files)
        self.skip(duration_s)
        self.await_clocks()
        self.await_backup()
        if duration_s >= self.contents.every_s:
            until("a new backup file", lambda: set(Path("backups").glob("*.vault")) - known, self.schedule)
        self.check_backups()

    # ---- Checks

    def check_backups(self):
        for path, (content, keep_until) in list(self.files.items()):
            try:
                assert path.read_bytes() == content, f"{path} was replaced"
            except FileNotFoundError:
                assert time.time() > keep_until, f"{path} was removed {keep_until - time.time():.0f} s early"
                del self.files[path]
        # A backup can be late by almost one interval, so its successors may follow that much sooner.
        keep_until = time.time() + (self.contents.keep - 1) * self.contents.every_s - SLACK_S
        for path in set(Path("backups").glob("*.vault")) - set(self.files):
            try:
                self.files[path] = path.read_bytes(), keep_until
            except FileNotFoundError:
                assert self.contents.keep == 1, f"{path} was removed at once"

    def check_secrets(self):
        recoverable = {secret["name"] for secret in self.kluis("secret list-deleted --vault-name team")}
        for name in self.contents.deleted.keys() - recoverable:
            deletion = self.contents.deleted.pop(name)
            safe_until = max(deletion.safe_until, deletion.grace_until)
            assert not self.held, f"{name} was purged although the time was not confirmed"
            assert time.time() > safe_until - SLACK_S, f"{name} was purged before {date(safe_until)}"
        assert recoverable == self.contents.deleted.keys(), "a purged secret has returned"
        for name, value in self.contents.values.items():
            assert self.kluis(f"secret show --vault-name team --name {name}")["value"] == value, name

    def check(self):
        n = self.random.choice(NODES)
        self.await_clocks()
        scheduler_ran = time.monotonic() + SCHEDULER_S
        self.validity.check_logins(n)
        self.validity.check_certificate(n)
        self.await_backup()
        time.sleep(max(0, scheduler_ran - time.monotonic()))
        self.check_secrets()
        self.check_backups()

    # ---- Parts of steps

    def write_and_delete(self):
        self.serial += 1
        kept, doomed = f"kept-{self.random.randrange(3)}", f"doomed-{self.serial}"
        self.contents.values[kept] = str(self.serial)
        self.kluis(f"secret set --vault-name team --name {kept} --value {self.serial}")
        self.kluis(f"secret set --vault-name team --name {doomed} --value x --tags owner={DOOMED_TAG}")
        deleted = self.kluis(f"secret delete --vault-name team --name {doomed}")
        self.contents.deleted[doomed] = Deletion(time.time() + RETENTION_S, seconds(deleted["scheduledPurgeDate"]))

    def set_schedule(self):
        self.kluis(f"vault schedule-backup --name team --every {self.contents.every_s // HOUR}h "
                   f"--keep {self.contents.keep}")
        self.await_backup()

    def back_up_cluster(self):
        path = Path(f"backups/{len(self.cluster_backups)}.cluster")
        self.kluis(f"cluster backup --file {path}")
        self.check_secrets()
        self.files[path] = path.read_bytes(), math.inf
        self.cluster_backups.append((path, time.time(), copy.deepcopy(self.contents), list(self.validity.credentials)))

    def power_cut(self, duration_s, error_s=0):
        """Kills all nodes, and starts them later with this error in a majority of their clocks."""
        for n in NODES:
            self.kill(n)
        self.skip(duration_s)
        self.set_clock_error(error_s, self.random.sample(NODES, 2))
        for n in NODES:
            self.start(n)
        self.await_clocks(error_s)

    def confirm_time(self, step):
        """Checks that the cluster works while its purges are held, and then ends the hold."""
        self.held = True
        self.check()
        self.write_and_delete()
        assert all(self.clock(n)["purgesHeld"] for n in NODES), "the hold has ended without the operator"
        self.held = False
        self.kluis("cluster confirm-time" + " --step" * step)
        if step:
            for deletion in self.contents.deleted.values():
                deletion.safe_until = min(deletion.safe_until, deletion.purge_date)
        self.await_purges_resume()
        until("the cluster time to step",
              lambda: all(self.clock(n)["timeMs"] / 1000 > time.time() - MINUTE for n in NODES))

    def await_purges_resume(self):
        for n in NODES:
            until(f"node {n} to resume purges", lambda: self.clock(n).get("purgesHeld") is False, lambda: self.clock(n))

    # ---- Steps

    def working_days(self):
        for _ in range(self.random.randint(2, 3)):
            self.pass_time(DAY)
            self.write_and_delete()
        self.back_up_cluster()

    def schedule_change(self):
        """Shortens the schedule as far as possible, and then sets an ordinary one."""
        for every_s, keep in (HOUR, 1), (self.random.choice((12 * HOUR, DAY)), self.random.randint(3, 9)):
            self.contents.every_s, self.contents.keep = every_s, keep
            self.set_schedule()
            self.check_backups()
            self.pass_time(every_s)

    def eve_of_purge(self):
        """Goes to the last minutes in which the newest deleted secret must be recoverable."""
        deletion = self.contents.deleted[f"doomed-{self.serial}"]
        self.pass_time(deletion.safe_until - 2 * SLACK_S - time.time())

    def quiet_weeks(self):
        """Ends with a short restart, which must not be taken for a long outage."""
        self.pass_time(self.random.randint(14, 35) * DAY)
        self.short_outage(MINUTE)

    def short_outage(self, duration_s=None):
        self.power_cut(duration_s or self.random.randint(2, 60) * HOUR)
        self.await_purges_resume()

    def long_outage(self):
        duration_s = self.random.randint(8, 30) * DAY
        for deletion in self.contents.deleted.values():
            if deletion.safe_until > time.time() + SLACK_S:
                deletion.safe_until += duration_s
        self.power_cut(duration_s)
        self.confirm_time(step=False)
        self.eve_of_purge()

    def one_wrong_clock(self):
        """Leaves the clock wrong until the checks of this step have ended."""
        self.set_clock_error(self.random.choice((-DAY, 2 * HOUR, 30 * DAY)), [self.random.choice(NODES)])

    def clocks_jump(self):
        """Sets a majority of the clocks ahead by more than the retention period, and corrects them."""
        error_s = self.random.randint(8, 60) * DAY
        self.set_clock_error(error_s, self.random.sample(NODES, 2))
        self.await_clocks(error_s)
        time.sleep(SCHEDULER_S)
        self.write_and_delete()
        self.set_clock_error(0)
        self.await_clocks()
        self.await_purges_resume()

    def clocks_set_back(self):
        """The nodes must continue to connect, elect and commit while all clocks are behind."""
        self.set_clock_error(-HOUR)
        self.restart(2)
        self.await_clocks(-HOUR)
        self.write_and_delete()
        self.set_clock_error(0)
        self.await_purges_resume()

    def wrong_clocks_at_boot(self):
        """After a short outage the clocks are trusted, so what is due by the wrong clocks may happen.

        That includes purges, and the removal of a token signing key that was replaced just before the outage.
        """
        error_s = 2 * HOUR
        self.power_cut(MINUTE, error_s)
        for deletion in self.contents.deleted.values():
            if max(deletion.safe_until, deletion.grace_until) < time.time() + error_s + SLACK_S:
                deletion.safe_until -= error_s
                deletion.grace_until -= error_s
        self.write_and_delete()
        self.set_clock_error(0)
        self.await_clocks()
        self.validity.forget_tokens_of_replaced_keys(1)
        self.check()
        self.pass_time(12 * error_s)  # The cluster time runs 10 % slower until the clocks have caught up.
        self.await_purges_resume()

    def old_backup_restored(self):
        """Loses all nodes, and restores a cluster backup of at least four days ago beside the newer files."""
        path, made, contents, credentials = self.random.choice(self.cluster_backups[-4:-1])
        for n in NODES:
            self.kill(n)
            shutil.rmtree(f"data-{n}")
        self.check_backups()
        self.files = {file: (content, math.inf) for file, (content, _) in self.files.items()}
        self.skip(max(HOUR, made + 4 * DAY - time.time()))
        self.contents, self.validity.credentials = copy.deepcopy(contents), list(credentials)
        grace_until = time.time() + DAY
        for deletion in self.contents.deleted.values():
            deletion.grace_until = grace_until
        self.kluisd("restore", "--config", "n1.conf", "--from", str(path))
        self.start(1)
        for n in NODES[1:]:
            self.kluisd("--join", "--config", f"n{n}.conf")
            self.start(n)
            self.kluis(f"cluster replace-node --node-id {n}")
        self.confirm_time(step=True)
        self.pass_time(grace_until - 2 * SLACK_S - time.time())

    STEPS = (working_days, schedule_change, eve_of_purge, quiet_weeks, short_outage, long_outage, one_wrong_clock,
             clocks_jump, clocks_set_back, wrong_clocks_at_boot, old_backup_restored)

    def finish(self):
        """Checks that caution has only delayed the purges, and that their cleanup needs no client."""
        def files_with_tag():
            command = ["grep", "-rls", DOOMED_TAG, *(f"data-{n}" for n in NODES)]
            return subprocess.run(command, capture_output=True, text=True).stdout.split()

        def is_erased():
            self.skip(20 * MINUTE)
            time.sleep(2 * SCHEDULER_S)
            return not files_with_tag()

        self.write_and_delete()
        assert files_with_tag()
        self.pass_time(RETENTION_S + 2 * DAY)
        until("the purges", lambda: not self.kluis("secret list-deleted --vault-name team"))
        until("the tags of purged secrets to leave the disks", is_erased, files_with_tag)


def main():
    steps = {step.__name__: step for step in Months.STEPS}
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "kluisd", "kluis", "shifted_clock":
        parser.add_argument(name)
    parser.add_argument("--seed", type=int, default=os.environ.get("KLUIS_SEED") or random.getrandbits(32))
    parser.add_argument("--rounds", type=int, default=1, help="at most 20; each is about two months")
    parser.add_argument("--only", nargs="+", choices=steps, default=list(steps), help="take only these steps")
    args = parser.parse_args()
    preload(args.shifted_clock)
    print(f"KLUIS_SEED={args.seed}")
    os.umask(0o077)
    began = time.monotonic()
    with Months(args.kluisd, args.kluis, args.seed) as months:
        months.prepare()
        for _ in range(args.rounds):
            for name in months.random.sample(args.only, len(args.only)):
                print(f"{time.monotonic() - began:4.0f} s  {date(time.time())}  {name}")
                months.write_and_delete()
                steps[name](months)
                months.check()
                months.set_clock_error(0)
        months.finish()
        print(f"{time.monotonic() - began:4.0f} s  {date(time.time())}  passed")


if __name__ == "__main__":
    main()
