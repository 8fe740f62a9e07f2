"""test_shares.py KLUISD KLUIS LIBRARY: makes every kind of backup on shares that lack features or are write-once."""
import os
import shutil
import stat
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import Cluster, run, until  # noqa: E402

LIBRARY = os.path.realpath(sys.argv[3])
BARE = "modes links sync locks"


class OnShare(Cluster):
    """The nodes write their scheduled backups to the poorest share."""

    def configuration(self, n, token_sha256):
        setting = f"backup_dir = {os.getcwd()}/nodes/share\n"
        return super().configuration(n, token_sha256).replace("[this]\n", "[this]\n" + setting)

    def create(self):
        # A node gives its backup program no variables of its own, so this stand-in for kluis sets them.
        os.makedirs("nodes/share")
        os.environ["PATH"] = f"{os.getcwd()}:{os.environ['PATH']}"
        Path("kluis").write_text(f'#!/bin/sh\nexport LD_PRELOAD={LIBRARY} SHARE_LACKS="{BARE} changes"\n'
                                 f'exec {self.kluis_path} "$@"\n')
        os.chmod("kluis", 0o700)
        super().create()

    def mount(self, lacks):
        shutil.rmtree("share", ignore_errors=True)
        os.mkdir("share")
        self.env.update(LD_PRELOAD=LIBRARY, SHARE_LACKS=lacks)

    def back_up_everything(self, stem):
        self.kluis(f"vault backup --name team --file share/{stem}.vault")
        self.kluis(f"secret backup --vault-name team --name db --file share/{stem}.blob")
        self.kluis(f"cluster backup --file share/{stem}.cluster")
        run(self.kluisd_path, "extract-vault", "--from", f"share/{stem}.cluster", "--seal", "seal", "--name", "team",
            "--file", f"share/{stem}.extracted", env=self.env)
        for choice in "", "team", "--cluster":
            self.kluis(f"backup run --directory share --keep 1 {choice}")
        self.kluis(f"backup verify share/{stem}.extracted share/{stem}.blob", *map(str, Path("share").glob("*.vault")))
        return Path(self.kluis("operator export-recovery --directory share")["file"])


def contents():
    return {path.name: path.read_bytes() for path in Path("share").iterdir()}


def leave_work_files(stem):
    """Returns the files that killed commands would have left."""
    (recovery,) = Path("share").glob("cluster-" + "?" * 32 + ".recovery")
    names = (f"{stem}.vault.part", f"{stem}.vault.part.at", f"{stem}.cluster.part", f"{stem}.extracted.extracting",
             f"{recovery.stem}.part", f".{recovery.stem}.new", ".kluis-team.part", ".lock-team")
    for name in names:
        Path("share", name).touch(0o600)
        Path("share", name).write_bytes(Path("share/first.vault").read_bytes()[:300])
    return {name: Path("share", name).read_bytes() for name in names}


def files_are_private_and_never_replaced(c):
    before = contents()
    for command in ("vault backup --name team --file share/first.vault", "cluster backup --file share/first.cluster",
                    "secret backup --vault-name team --name db --file share/first.blob"):
        assert "already exists" in c.attempt(command).stderr
    assert contents() == before
    assert all(stat.S_IMODE(path.stat().st_mode) == 0o600 for path in Path("share").iterdir())


def missing_features_stop_no_backup(c):
    c.mount(BARE)
    c.back_up_everything("first")
    assert not [name for name in contents() if name.endswith((".part", ".at", ".new")) or name.startswith(".lock")]
    assert len(list(Path("share").glob("team-*.vault"))) == 1
    files_are_private_and_never_replaced(c)
    c.kluis("vault backup --name team --file share/first.vault --force")
    # Without locks, another command may still be writing these files.
    left = leave_work_files("second")
    c.back_up_everything("second")
    assert all(contents()[name] == data for name, data in left.items() if name != "second.vault.part.at")


def leftovers_are_taken_over_with_locks(c):
    c.mount("modes links sync")
    c.back_up_everything("first")
    left = leave_work_files("second")
    os.chmod("share/second.cluster.part", 0o666)
    c.back_up_everything("second")
    assert not left.keys() & contents().keys()
    files_are_private_and_never_replaced(c)


def written_files_never_change(c, lacks):
    c.mount(lacks)
    first = c.back_up_everything("first")
    leave_work_files("second")
    shutil.copy("share/first.vault", "share/.kluis-team")
    before = contents()
    c.kluis("operator rotate --backup-key")
    second = c.back_up_everything("second")
    assert second != first and second == c.back_up_everything("third")
    assert before.items() <= contents().items()
    assert len(list(Path("share").glob(f"{first.stem}-*.cluster"))) == 3
    assert "forbids removing" in c.attempt("backup run --directory share --keep 1").stderr
    Path("proof").write_text(c.kluisd("--operator-token", "seal"))
    c.kluis(f"operator import-recovery --file {second} --proof-file proof")


def nodes_follow_a_rotation(c):
    until("a recovery file with the rotated key", lambda: list(Path("nodes/share").glob("cluster-*.*.recovery")))
    c.kluis("backup verify", *map(str, Path("nodes/share").glob("team-*.vault")))


with OnShare(*sys.argv[1:3]) as cluster:
    cluster.create()
    cluster.kluis("vault create --name team")
    cluster.kluis("secret set --vault-name team --name db --value s3cret")
    cluster.kluis("vault schedule-backup --name team --every 24h")
    until("a scheduled backup", lambda: list(Path("nodes/share").glob(".origin-team-*")), cluster.last_log_lines)
    until("the first recovery file", lambda: list(Path("nodes/share").glob("*.recovery")), cluster.last_log_lines)
    missing_features_stop_no_backup(cluster)
    leftovers_are_taken_over_with_locks(cluster)
    written_files_never_change(cluster, "changes")
    written_files_never_change(cluster, f"{BARE} changes")
    nodes_follow_a_rotation(cluster)
