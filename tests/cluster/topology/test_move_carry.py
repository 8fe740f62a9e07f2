"""test_move_carry.py KLUISD KLUIS: checks on three real nodes what must hold while a vault moves
between two shards: the event feed, vault lists, the vault's name, purge approvals, its backup
schedule, and its key under a root key rotation."""
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import Cluster, until  # noqa: E402

CONFLICT, INVALID, NEEDS_APPROVAL = 4, 7, 9
SHARDS = (1, 17)  # The ids that the configuration gives to the two groups of west.


class Shards(Cluster):
    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256).replace("[this]\n", "[this]\nbackup_dir = backups\n")
        return text + f"""[region west]
shards = 2
[principal approver]
token_sha256 = {Path("approver.sha256").read_text().strip()}
rights = *, secrets/purge
"""

    def create(self):
        os.environ["PATH"] = os.path.dirname(self.kluis_path) + os.pathsep + os.environ["PATH"]
        os.mkdir("backups", 0o700)
        Path("approver.sha256").write_text(self.kluisd("--make-token", "approver"))
        super().create()
        until("the regions to be stored", lambda: self.succeeds("region add --name spare --dry-run"))

    def exit_code(self, command, **env):
        return subprocess.run([self.kluis_path, *command.split()], stdin=subprocess.DEVNULL, capture_output=True,
                              env=dict(self.env, **env)).returncode

    def move(self, options=""):
        """Moves the vault to the shard that it is not in."""
        code = self.exit_code(f"vault move --name app --group {SHARDS[0]} {options}")
        assert code in (0, INVALID), code
        if code == INVALID:
            self.kluis(f"vault move --name app --group {SHARDS[1]} {options}")


def observers_never_lose_the_vault(cluster):
    stop, errors, events, written = threading.Event(), [], [], []

    def poll():
        after = ("--after", events[-1]["position"]) if events else ()
        events.extend(cluster.kluis("events --vault-name app", *after))

    def write():
        cluster.kluis(f"secret set --vault-name app --name s{len(written)} --value x")
        written.append(f"s{len(written)}")

    def list_vaults():
        assert "app" in [vault["name"] for vault in cluster.kluis("vault list")]

    def create_again():
        assert cluster.exit_code("vault create --name app") == CONFLICT

    def repeat(action):
        try:
            action()
            while not stop.is_set():
                action()
        except Exception as error:
            errors.append((action.__name__, error))

    threads = [threading.Thread(target=repeat, args=(action,), daemon=True)
               for action in (poll, write, list_vaults, create_again)]
    for thread in threads:
        thread.start()
    for _ in range(3):
        before = len(written)
        cluster.move()
        until("a write", lambda: errors or len(written) > before)
    stop.set()
    for thread in threads:
        thread.join()
    assert not errors, errors
    poll()
    assert events == cluster.kluis("events --vault-name app"), "the events must keep their positions"
    assert [event["name"] for event in events if (event["name"] or "").startswith("s")] == written
    assert [vault["name"] for vault in cluster.kluis("vault list")] == ["app"]


def an_approval_and_a_schedule_move_along(cluster):
    def schedule():
        """Returns false if the time passed during the command, which puts the first backup off by a day."""
        soon = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3))
        vault = cluster.kluis(f"vault schedule-backup --name app --every 24h --first {soon}")
        return vault["properties"]["backupSchedule"]["next"] == soon

    purge = "secret purge --vault-name app --name db"
    cluster.kluis("secret set --vault-name app --name db --value x")
    cluster.kluis("secret delete --vault-name app --name db")
    assert cluster.exit_code(purge) == NEEDS_APPROVAL
    until("a backup that is due soon", schedule)
    cluster.move()
    assert cluster.exit_code(purge) == NEEDS_APPROVAL
    assert cluster.exit_code(purge, KLUIS_TOKEN_FILE="approver") == 0
    assert cluster.kluis("secret list-deleted --vault-name app") == []
    until("the scheduled backup", lambda: cluster.kluis("vault show --name app")["properties"].get("lastBackup"))


def a_rotation_races_with_a_move(cluster):
    cluster.move("--no-wait")
    assert cluster.kluis("operator rotate")["olderRootKeys"] == 0
    until("the move to end", lambda: cluster.kluis("vault list-moves")[-1]["phase"] in ("done", "failed"))
    assert cluster.kluis("secret show --vault-name app --name s0")["value"] == "x"


def main():
    with Shards(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.kluis("vault create --name app --purge-approvals 1")
        observers_never_lose_the_vault(cluster)
        an_approval_and_a_schedule_move_along(cluster)
        a_rotation_races_with_a_move(cluster)


if __name__ == "__main__":
    main()
