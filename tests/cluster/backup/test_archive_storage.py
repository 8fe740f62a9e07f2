"""test_archive_storage.py KLUISD KLUIS: tests the archive on storage that refuses some requests, and on a copy."""
import os
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived  # noqa: E402
from three_nodes import until  # noqa: E402

REMOTE = "rclone:far:archive"


class Site(Archived):
    def files(self):
        return sorted(Path("archive", self.chains()[-1]).glob("*.segments"))

    def with_rclone(self, rule):
        """Returns a PATH whose rclone logs each call, and runs a shell command before the real one."""
        Path("bin").mkdir(exist_ok=True)
        Path("bin/rclone").write_text(f'#!/bin/sh\ninput=$(cat)\necho "$* $input" >>calls\n{rule}\n'
                                      f'printf %s "$input" | {shutil.which("rclone")} "$@"\n')
        os.chmod("bin/rclone", 0o700)
        Path("calls").write_text("")
        return f"{os.path.abspath('bin')}:{os.environ['PATH']}"


def a_torn_base_on_write_once_storage_is_replaced(c):
    c.use_fallible_storage()
    Path("fault-torn-base").touch()
    c.start_archiver()
    c.stop_archiver()
    assert len(list(Path("archive").glob("*/*/base"))) == 2 and len(c.periods()) == 1


def one_rclone_verifies_a_chain(c):
    for value in range(3):
        c.start_archiver()
        c.kluis(f"secret set --vault-name team --name database --value {value}")
        c.stop_archiver()
    env = dict(c.env, PATH=c.with_rclone(":"), RCLONE_VERBOSE="1", RCLONE_PROGRESS="true")
    assert [row["state"] for row in c.kluis(f"archive verify --from {REMOTE}", env=env)] == ["intact"]
    assert ".segments" not in Path("calls").read_text()
    last = c.files()[-1]
    intact = last.read_bytes()
    last.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
    assert "does not match its checksum" in c.attempt(f"archive verify --from {REMOTE}").stderr
    last.write_bytes(intact)


def an_unreadable_file_blocks_no_earlier_time(c):
    """The stand-in also fails if it must compare ETags, as rclone does on a bucket that encrypts with KMS."""
    last = c.files()[-1].name
    path, c.env["PATH"] = c.env["PATH"], c.with_rclone(
        f'case "$*" in *" copy "*--ignore-checksum*) {shutil.which("rclone")} --exclude={last} "$@"; exit 1 ;;\n'
        '*" copy "*) exit 1 ;; esac')
    done = c.try_restore("--check", source=REMOTE)
    assert done.returncode != 0 and f"{last} cannot be downloaded" in done.stderr, done
    earlier = done.stderr.split("--to ")[-1].strip()
    done = c.try_restore("--check", "--to", earlier, source=REMOTE)
    assert done.returncode == 0 and f"reached {earlier}" in done.stdout and "are unknown" in done.stdout, done
    c.env["PATH"] = path


def the_next_restore_removes_what_a_killed_one_left(c):
    os.makedirs("tmp/kluis-restore-killed/group-1")
    assert c.try_restore("--check").returncode == 0 and not os.path.exists("tmp/kluis-restore-killed")


def an_unreadable_file_ends_its_chain_which_expires_whole(c):
    damaged, files = c.chains()[-1], c.files()
    c.start_archiver("--keep", "1s", PATH=c.with_rclone(
        f'case "$* $input" in *" cat "*{files[1].name} | *" deletefile "*) exit 1 ;; esac'))
    until("the failure", lambda: "cannot check the destination" in c.said())
    time.sleep(30)  # The archiver tries four times, 15 s apart.
    until("a new chain", lambda: c.chains()[-1] != damaged)
    assert f"{files[1].name} cannot be read" in c.said()
    until("a refused removal", lambda: f"the expired chain {damaged} stays" in c.said())
    time.sleep(8)
    assert Path("calls").read_text().count(" deletefile ") == 1 and all(file.exists() for file in files)
    c.stop_archiver()


def a_copy_hides_no_dead_archiver(c):
    def findings():
        return c.attempt("cluster check").stdout

    shutil.copytree("archive", "offsite")
    c.archiver_destination = "offsite"
    c.start_archiver()
    until("both archivers in the check", lambda: "offsite" in (text := findings()) and REMOTE in text, findings)


def main():
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team")
        for case in (a_torn_base_on_write_once_storage_is_replaced, one_rclone_verifies_a_chain,
                     an_unreadable_file_blocks_no_earlier_time, the_next_restore_removes_what_a_killed_one_left,
                     an_unreadable_file_ends_its_chain_which_expires_whole, a_copy_hides_no_dead_archiver):
            print(case.__name__, flush=True)
            case(c)


if __name__ == "__main__":
    main()
