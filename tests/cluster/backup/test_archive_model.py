"""test_archive_model.py KLUISD KLUIS [SHIFTED_CLOCK]: archives a cluster through pairs of faults and changes, restores
it to random times, and compares each result with the test's own record of the writes. It also keeps copies of the
archive with what the monitoring said of them. KLUIS_SEED repeats the choices of a run."""
import collections
import concurrent.futures
import contextlib
import json
import os
import random
import re
import shutil
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions, seconds, stamp  # noqa: E402
from clocks.simulated_time import HOUR, ShiftedCluster, preload  # noqa: E402
from three_nodes import until  # noqa: E402

CLOCKS_S = 0.1  # The nodes estimate each other's clocks over a busy network.
PROMISED_S = 30  # After this time, a write of a reachable group can be restored.
ROUNDING_S = 3  # The monitoring and the restore print whole seconds, and the groups are read one after another.
EAST = 2  # The group of the region east.

# A copy of the archive, and the age of the oldest write that the monitoring missed in it; None if it reported trouble.
Sample = collections.namedtuple("Sample", "moment lag_s folder")


class History:
    """The states of one vault, whose writes follow each other. A state maps each secret to its values, oldest first,
    or to "deleted". It is None while the vault does not exist."""

    def __init__(self, c, name, seed, options=""):
        self.c, self.name, self.random = c, name, random.Random(seed)
        self.steps, self.lock = [(0, 0, None)], threading.Lock()
        self.change(f"vault create --name {name} {options}", {})

    def change(self, command, state):
        began = time.time()
        self.c.kluis(command + " --timeout 60")
        self.steps.append((began, time.time(), state))

    def write(self):
        name, state = f"s{self.random.randrange(5)}", dict(self.steps[-1][2])
        if state.get(name) == "deleted":
            del state[name]
            verb = "purge"
        elif name in state and self.random.random() < 0.25:
            state[name], verb = "deleted", "delete"
        else:
            state[name] = state.get(name, []) + [len(self.steps)]
            verb = f"set --value {len(self.steps)}"
        self.change(f"secret {verb} --vault-name {self.name} --name {name}", state)

    def last_acknowledged(self, moment):
        return max(i for i, (_, ended, _) in enumerate(self.steps) if ended < max(moment - CLOCKS_S, 1))

    def check(self, earliest, latest):
        """Asserts that the restored vault is as it was at some moment between the two."""
        found = self.read()
        possible = [state for began, _, state in self.steps[self.last_acknowledged(earliest):]
                    if began <= latest + CLOCKS_S]
        assert found in possible, (self.name, stamp(earliest), stamp(latest), found, possible[0], possible[-1])

    def read(self):
        if self.name not in [vault["name"] for vault in self.c.kluis("vault list")]:
            return None
        vault = self.c.vault(self.name, 1)
        state = {item["id"].split("/")[4]: "deleted" for item in vault.list("/deletedsecrets")}
        for name in (item["id"].split("/")[4] for item in vault.list("/secrets")):
            state[name] = sorted(int(vault.ask("GET", "/" + item["id"].split("/", 3)[3])["value"])
                                 for item in vault.list(f"/secrets/{name}/versions"))
        return state


class Model:
    """Faults are context managers, and changes are functions that return false if the cluster has refused them."""

    follows_changes = True  # False below feature level 20, where each change ends the chain.

    def __init__(self, c):
        seed = int(os.environ.get("KLUIS_SEED") or random.randrange(2**32))
        print("KLUIS_SEED =", seed, flush=True)
        self.c, self.random, self.histories, self.samples, self.changed = c, random.Random(seed), [], [], []
        self.shards, self.archiver_lock, self.stop = 2, threading.Lock(), threading.Event()
        self.pool, self.tasks = concurrent.futures.ThreadPoolExecutor(16), []
        # The periods in which the promise does not hold: for all groups, or for the one in the east.
        self.periods = {"interrupted": [], "delayed": [], "mislabelled": [], "east": []}

    @contextlib.contextmanager
    def period(self, *kinds):
        period = [time.time(), float("inf")]
        for kind in kinds:
            self.periods[kind].append(period)
        yield
        period[1] = time.time()

    def stored_until(self):
        return min(time.time(), seconds(self.c.rows()[-1]["until"]))

    def within(self, kind, moment, after_s=0):
        return any(began - 2 <= moment <= ended + after_s for began, ended in self.periods[kind])

    # ---- faults ----

    @contextlib.contextmanager
    def lost_region(self):
        """The two vaults that can be in the east are not written, so that the outcome of each write is known."""
        with self.histories[1].lock, self.histories[2].lock, self.period("east"):
            self.c.kill(3)
            yield
            self.c.start(3)

    @contextlib.contextmanager
    def long_lost_region(self):
        with self.lost_region():
            yield
            time.sleep(PROMISED_S)

    @contextlib.contextmanager
    def storage(self, fault):
        Path(f"fault-{fault}").touch()
        yield
        if fault in ("lost-answer", "torn-upload"):
            until("an upload", lambda: not os.path.exists(f"fault-{fault}"))
        else:
            os.unlink(f"fault-{fault}")

    @contextlib.contextmanager
    def outage(self):
        with self.period("delayed"), self.storage("outage"):
            yield
            time.sleep(10)

    def lost_answer(self):
        return self.storage("lost-answer")

    def torn_upload(self):
        return self.storage("torn-upload")

    def late_listing(self):
        return self.storage("late-listing")

    @contextlib.contextmanager
    def absent_archiver(self):
        with self.period("delayed"), self.archiver_lock:
            self.c.kill_archiver()
            yield

    @contextlib.contextmanager
    def wrong_clocks(self):
        with self.period("interrupted", "delayed", "mislabelled"):
            # An archiver that reads earlier entries only after the jump gives them wrong times too.
            self.periods["interrupted"][-1][0] = self.stored_until()
            self.c.set_clock_error(self.random.choice((-HOUR, HOUR)))
            yield
            time.sleep(5)
            self.c.set_clock_error(0)
            time.sleep(5)

    # ---- changes ----

    def create_vault(self, options="--location west"):
        self.histories.append(History(self.c, f"vault{len(self.histories)}", self.random.random(), options))
        self.tasks.append(self.pool.submit(self.keep_writing, self.histories[-1]))
        return True

    def move_vault(self):
        """The first vault never moves."""
        groups = self.random.sample((1, EAST, 17), 3)
        return any(self.c.succeeds(f"vault move --name vault1 --group {group} --no-wait") for group in groups)

    def evacuate(self):
        def is_empty():
            return all(vault["location"] == "west" for vault in self.c.kluis("vault list"))

        if 3 not in self.c.processes or not self.c.succeeds("region evacuate --name east --to west --no-wait"):
            return False
        until("the evacuation", is_empty)
        until("its end", lambda: self.c.succeeds("region evacuate --name east --cancel"))
        until("a move back", lambda: self.c.succeeds(f"vault move --name vault2 --group {EAST} --no-wait"))
        return True

    def add_shard(self):
        added = self.c.succeeds(f"region update --name west --shards {self.shards + 1} --no-wait")
        self.shards += added
        return added

    def rotate_vault_key(self):
        return self.c.succeeds("vault rotate-key --name vault0")

    def rotate_root_key(self):
        return self.c.succeeds("operator rotate --no-wait")

    def reseal(self):
        Path("proof").write_text(self.c.kluisd("--operator-token", "seal"))
        with self.period("interrupted", "delayed"):
            if not self.c.succeeds("operator reseal --provider file --file new-seal --proof-file proof"):
                return False
            shutil.copy("new-seal", "seal")
            time.sleep(12)  # No base is made while the nodes hand the seal over.
        return True

    def change_leader(self):
        return self.c.succeeds(f"cluster move-leader --group {self.random.choice((0, 1))} --to n2")

    def kill_all_nodes(self):
        with self.period("delayed"):
            running = list(self.c.processes)
            for n in running:
                self.c.kill(n)
            for n in running:
                self.c.start(n)
            until("the nodes", lambda: self.c.succeeds("secret list --vault-name vault0"))
        return True

    def kill_archiver(self):
        self.c.kill_archiver()
        return True

    def replace_archiver(self):
        if not self.archiver_lock.acquire(timeout=2):
            return False
        self.c.kill_archiver()
        self.c.lose_spool(keep_marker=True)
        self.archiver_lock.release()
        return True

    # ---- the run ----

    def keep_writing(self, history):
        while not self.stop.wait(0.3):
            with history.lock:
                history.write()

    def keep_archiving(self):
        while not self.stop.wait(0.5):
            with self.archiver_lock:
                if self.c.archiver.poll() is not None:
                    self.c.start_archiver(wait=False)

    def keep_sampling(self):
        while not self.stop.wait(4):
            moment = time.time()
            findings = json.loads(self.c.attempt("cluster check --timeout 5 -o json").stdout or "[]")
            said = [finding["message"] for finding in findings
                    if finding["check"] == "archive" and finding["result"] == "passed"]
            lag_s = int([*re.findall(r"is (\d+) s old", said[0]), 0][0]) if said else None
            self.samples.append(Sample(moment, lag_s, f"sample-{len(self.samples)}"))
            shutil.copytree("archive", self.samples[-1].folder, copy_function=os.link)

    def choose_pairs(self, upgrades):
        faults = [self.lost_region, self.long_lost_region, self.outage, self.outage, self.lost_answer, self.torn_upload,
                  self.late_listing, self.absent_archiver, self.absent_archiver]
        faults += [self.wrong_clocks] if isinstance(self.c, ShiftedCluster) else []
        changes = [self.create_vault, self.move_vault, self.move_vault, self.evacuate, self.add_shard,
                   self.rotate_vault_key, self.rotate_root_key, self.rotate_root_key, self.reseal, self.change_leader,
                   self.kill_all_nodes, self.kill_archiver, self.kill_archiver, self.replace_archiver, *upgrades]
        self.random.shuffle(faults)
        self.random.shuffle(changes)
        return [(fault, changes[i::len(faults)]) for i, fault in enumerate(faults)]

    def play(self, fault, changes):
        print(stamp(time.time()), fault.__name__, *(change.__name__ for change in changes), flush=True)
        interruptions = len(self.periods["interrupted"])
        # After a reseal, the archiver cannot read again what it has missed or lost while it was stopped.
        stops = {self.absent_archiver, self.kill_archiver, self.replace_archiver} & {fault, *changes}
        missed_from = self.stored_until() if stops and self.reseal in changes else float("inf")
        with self.period(*(() if self.follows_changes else ("interrupted", "delayed"))):
            with fault():
                time.sleep(2 * self.random.random())
                self.changed.append(time.time())
                refused = [change for change in changes if not change()]
                time.sleep(1 + 2 * self.random.random())
            for change in refused:
                until(change.__name__, change)
        for period in self.periods["interrupted"][interruptions:]:
            self.catch_up()
            period[:] = min(period[0], missed_from), time.time()

    def catch_up(self):
        moment = time.time()
        until("the archive", lambda: any(moment <= seconds(row["until"]) < time.time() + 1 for row in self.c.periods()))

    def run(self, *upgrades):
        c = self.c
        shutil.copy("seal", "old-seal")
        c.kluisd("--make-seal", "new-seal")
        c.create_archiver()
        c.use_fallible_storage()
        c.start_archiver()
        self.began = time.time()
        try:
            for location in "west", "west", "east":
                self.create_vault(f"--location {location}")
            self.tasks += [self.pool.submit(task) for task in (self.keep_archiving, self.keep_sampling)]
            for fault, changes in self.choose_pairs(upgrades):
                self.play(fault, changes)
            until("the moves", lambda: c.succeeds("secret list --vault-name vault1"))
            self.catch_up()
        finally:
            self.stop.set()
            self.pool.shutdown()
        for task in self.tasks:
            task.result()
        self.ended = time.time()
        c.check_digests()
        print(c.attempt("archive list --from archive").stdout)
        assert c.succeeds("archive verify --from archive")
        c.lose_all_nodes()
        self.compare_chains()
        self.compare_samples()
        self.compare_times()

    # ---- the comparisons ----

    def compare_chains(self):
        rows = [row for row in self.c.rows() if row["folder"]]
        assert len({row["seal"] for row in rows}) == 2, rows
        for folder in {row["folder"] for row in rows[1:]} - {rows[0]["folder"]}:
            start = seconds(folder.split("/")[1].split("-")[0])
            assert any(self.within("interrupted", start + error) for error in (0, -HOUR, HOUR)), (folder, self.periods)
        self.c.restore()
        for history in self.histories:
            history.check(self.ended + 1, self.ended + 1)
        self.c.lose_all_nodes()

    def with_either_seal(self, *options, source=None):
        for seal in "new-seal", "old-seal":
            shutil.copy(seal, "seal")
            if "needs the seal" not in (done := self.c.try_restore(*options, source=source)).stderr:
                break
        return done

    def check_restored(self, earliest, latest, first_earliest=None):
        """The vault that never moves can have a limit of its own."""
        self.c.serve_restored()
        for history in self.histories:
            history.check(first_earliest or earliest if history is self.histories[0] else earliest, latest)
        until("writes", lambda: self.c.succeeds("vault create --name later --location west"))
        for history in self.histories[1:3]:
            if history.read() is not None:
                self.c.kluis(f"secret set --vault-name {history.name} --name later --value 1")
        self.c.lose_all_nodes()

    def compare_samples(self):
        """Compares the monitoring and the promise with the time that each group's restore reaches."""
        east_behind = []
        for sample in self.samples:
            done = self.with_either_seal("--check", "--newest-per-group", source=sample.folder)
            assert done.returncode == 0, (sample, done)
            if self.within("mislabelled", sample.moment, PROMISED_S):
                continue
            reached = {int(group): seconds(text) for group, text in re.findall(r"group (\d+): .* (\S+Z)", done.stdout)}
            if sample.lag_s is not None:
                limit = sample.moment - sample.lag_s
                archived = max(h.steps[h.last_acknowledged(limit - 1)][1] for h in self.histories)
                behind = {group for group, moment in reached.items() if moment < archived - ROUNDING_S}
                # A region that has just returned ends at its loss. A restore shows whether it lacks a write.
                if behind == {EAST} and self.within("east", sample.moment, PROMISED_S):
                    east_behind.append(sample)
                else:
                    assert reached and not behind, (stamp(sample.moment), sample, done.stdout)
            for group, moment in reached.items() if not self.within("delayed", sample.moment, PROMISED_S) else ():
                assert (moment >= sample.moment - PROMISED_S
                        or group == EAST and self.within("east", sample.moment, PROMISED_S)), (sample, done.stdout)
        trusted = [sample for sample in self.samples if sample.lag_s is not None]
        assert len(trusted) >= 3, self.samples
        for sample in self.random.sample(trusted, 3) + east_behind:
            print(stamp(sample.moment), sample, "with the east behind" if sample in east_behind else "", flush=True)
            done = self.with_either_seal("--newest-per-group", source=sample.folder)
            if done.returncode != 0:  # The sample was taken after a torn upload.
                assert "is truncated or still being uploaded" in done.stdout and "--withdrawals" in done.stderr, done
                done = self.with_either_seal("--newest-per-group", "--withdrawals", "undo", source=sample.folder)
            assert done.returncode == 0, done
            self.check_restored(sample.moment - sample.lag_s - 1, self.ended)

    def compare_time(self, moment):
        options = "--to", stamp(moment), "--withdrawals", "undo"
        done = self.with_either_seal(*options)
        print(stamp(moment), done.stderr.strip() or "restored", flush=True)
        if done.returncode == 0:
            assert f"reached {stamp(moment)[:23]}Z\n" in done.stdout, done
            self.check_restored(moment, moment)
        elif "--newest-per-group" in done.stderr:
            done = self.with_either_seal(*options, "--newest-per-group")
            assert done.returncode == 0, done
            short = {int(group): seconds(text) if text else 0 for group, text in
                     re.findall(r"group (\d+) (?:falls short.* (\S+Z)|is not in the archive)", done.stdout)}
            # A new group has no base for a moment.
            assert (self.within("interrupted", moment) or all(group > 17 for group in short if group != EAST)
                    and (EAST not in short or self.within("east", moment, PROMISED_S))), done.stdout
            self.check_restored(min(short.values()), moment, None if short.keys() & {1, 17} else moment)
        else:
            assert self.within("interrupted", moment), done

    def compare_times(self):
        moments = [self.random.uniform(self.began, self.ended) for _ in range(6)]
        moments += [self.random.uniform(began, began + 2) for began in self.random.sample(self.changed, 6)]
        for moment in moments:
            self.compare_time(round(min(moment, self.ended - 1), 3))


class Shifted(TwoRegions, ShiftedCluster):
    pass


def main():
    if sys.argv[3:]:
        preload(sys.argv[3])
    with (Shifted if sys.argv[3:] else TwoRegions)(*sys.argv[1:3]) as c:
        c.create()
        Model(c).run()


if __name__ == "__main__":
    main()
