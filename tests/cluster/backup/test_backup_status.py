"""test_backup_status.py KLUISD KLUIS: checks that the nodes raise no false alarms about scheduled backups."""
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, Cluster, until  # noqa: E402

GROUPS = {"first": 1, "second": 17}


class Site(Cluster):
    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]\n", f"[region west]\nshards = 2\n[this]\nbackup_dir = {os.getcwd()}/backups\n")

    def start(self, n):
        super().start(n, env=dict(os.environ, PATH=f"{Path(self.kluis_path).parent}:{os.environ['PATH']}"))

    def back_up(self, vault, fails):
        self.kluis(f"vault schedule-backup --name {vault} --every 24h")
        until("the backup", lambda: fails == bool(
            self.kluis(f"vault show --name {vault}")["properties"]["backupSchedule"]["failure"]))


def failures_in_two_groups_end(c):
    for vault, group in GROUPS.items():
        c.kluis(f"vault create --name {vault}")
        c.attempt(f"vault move --name {vault} --group {group}")
        until("n1 to lead", lambda: c.succeeds(f"cluster move-leader --group {group} --to n1"))
    for turn, vaults in enumerate([list(GROUPS), list(GROUPS)[::-1]]):
        for vault in vaults:
            c.back_up(vault, fails=True)
        os.mkdir("backups")
        for vault in vaults:
            c.back_up(vault, fails=False)
        until("the problem to end", lambda: "backups fail" not in c.kluis("cluster status")["health"])
        os.rename("backups", f"backups-{turn}")


def the_recovery_file_waits_for_the_time(c):
    for n in NODES:
        c.kill(n)
    os.mkdir("backups")
    # Without the other clocks, the survivor needs some seconds to choose a time.
    c.kluisd(*"recover --config n1.conf --lost 2,3 --accept-data-loss".split())
    c.start(1)
    until("the recovery file", lambda: list(Path("backups").glob("*.recovery")))
    assert "UNAUTHENTICATED" not in Path("n1.log").read_text()


def main():
    with Site(*sys.argv[1:]) as c:
        c.create()
        failures_in_two_groups_end(c)
        the_recovery_file_waits_for_the_time(c)


if __name__ == "__main__":
    main()
