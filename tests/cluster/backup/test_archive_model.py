"""test_archive_model.py KLUISD KLUIS: archives a cluster through faults and changes, restores it to random times, and
compares each result with the test's own record of the writes. KLUIS_SEED repeats the choices of a run."""
import concurrent.futures
import os
import random
import shutil
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived, seconds, stamp  # noqa: E402
from three_nodes import NODES, until  # noqa: E402

CLOCKS_S = 0.1  # The nodes estimate each other's clocks over a busy network.


class History:
    """The states of one vault, whose writes follow each other. A state maps each secret to its values, oldest first,
    or to "deleted". It is None while the vault does not exist."""

    def __init__(self, c, name, seed):
        self.c, self.name, self.random = c, name, random.Random(seed)
        self.steps = [(0, 0, None)]
        self.change(f"vault create --name {name}", {})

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

    def possible_at(self, moment):
        first = max(i for i, (_, ended, _) in enumerate(self.steps) if ended < moment - CLOCKS_S)
        return [state for began, _, state in self.steps[first:] if began <= moment + CLOCKS_S]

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
    def __init__(self, c):
        seed = int(os.environ.get("KLUIS_SEED") or random.randrange(2**32))
        print("KLUIS_SEED =", seed, flush=True)
        self.c, self.random, self.histories = c, random.Random(seed), []

    def create_vault(self):
        self.histories.append(History(self.c, f"vault{len(self.histories)}", self.random.random()))

    def change_leaders(self):
        self.c.lead(self.random.choice(NODES))

    def kill_leader(self):
        n = self.random.choice(NODES)
        self.c.lead(n)
        self.c.restart(n)

    def kill_all_nodes(self):
        for n in NODES:
            self.c.kill(n)
        for n in NODES:
            self.c.start(n)
        self.c.lead(1)

    def kill_archiver(self):
        self.c.kill_archiver()
        self.c.start_archiver()

    def rotate_vault_key(self):
        self.c.kluis("vault rotate-key --name vault1")

    def move_vault(self):
        moved = [self.c.succeeds(f"vault move --name vault0 --group {group}") for group in (1, 17)]
        assert moved[1] and self.c.kluis("vault list-moves")

    def rotate_root_key(self):
        self.c.kluis("operator rotate")

    def reseal(self):
        shutil.copy("seal", "old-seal")
        self.c.kluisd("--make-seal", "new-seal")
        Path("proof").write_text(self.c.kluisd("--operator-token", "seal"))
        self.c.kluis("operator reseal --provider file --file new-seal --proof-file proof")
        shutil.copy("new-seal", "seal")

    def keep_writing(self, stop):
        while not stop.wait(0.1):
            for history in list(self.histories):
                history.write()

    def play(self, events, ending_a_chain):
        for event in events:
            print(stamp(time.time()), event.__name__, flush=True)
            began = time.time()
            event()
            if event in ending_a_chain:
                self.c.await_archived(time.time())
                self.breaks.append((began, time.time()))
            time.sleep(1 + self.random.random())

    def run(self, *upgrades):
        c, stop, self.breaks = self.c, threading.Event(), []
        events = [self.create_vault, self.change_leaders, self.kill_leader, self.kill_all_nodes, self.kill_archiver,
                  self.kill_archiver, self.rotate_vault_key, self.move_vault, self.rotate_root_key, self.reseal,
                  *upgrades]
        self.random.shuffle(events)
        # After a reseal, an upgrade to feature level 20 gives the archive a new key.
        ending_a_chain = [self.move_vault, self.rotate_root_key, self.reseal,
                          *(event for event in upgrades if events.index(event) > events.index(self.reseal))]
        c.create_archiver()
        self.create_vault()
        c.start_archiver()
        self.create_vault()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writer = pool.submit(self.keep_writing, stop)
            try:
                self.play(events, ending_a_chain)
            finally:
                stop.set()
            writer.result()
        c.check_digests()
        self.compare()

    def compare(self):
        c, periods = self.c, self.c.periods()
        print(c.attempt("archive list --from archive").stdout)
        assert len({row["seal"] for row in periods}) == 2 and len(periods) >= 4, periods
        for row in periods[1:]:
            assert any(began <= seconds(row["from"]) <= ended + 10 for began, ended in self.breaks), row
        c.restore()
        assert [history.read() for history in self.histories] == [history.steps[-1][2] for history in self.histories]
        for row in periods:
            shutil.copy("old-seal" if row["seal"] == periods[0]["seal"] else "new-seal", "seal")
            first, last = seconds(row["from"]), seconds(row["until"])
            if first == last:  # A base without segments has each group at another moment.
                continue
            for moment in stamp(self.random.uniform(first + 0.001, last)), row[self.random.choice(("from", "until"))]:
                assert f"reached {moment[:23]}Z" in c.restore("--to", moment)
                for history in self.histories:
                    found, possible = history.read(), history.possible_at(seconds(moment))
                    assert found in possible, (history.name, moment, found, possible)
                until("writes", lambda: c.succeeds("secret set --vault-name vault0 --name later --value 1"))


def main():
    with Archived(*sys.argv[1:3]) as c:
        c.create()
        Model(c).run()


if __name__ == "__main__":
    main()
