"""test_archive.py KLUISD KLUIS: tests the archive with wrong input, damaged files, a failing destination and a lost
region."""
import contextlib
import os
import re
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions, checksum, replace_file, stamp  # noqa: E402
from three_nodes import until  # noqa: E402

NOT_FOUND, DENIED, UNAVAILABLE, INVALID, LOCAL_IO = 3, 5, 6, 7, 8


class Site(TwoRegions):
    cluster_settings = "shred_within = 10s\n"

    def write(self, value):
        self.kluis(f"secret set --vault-name team --name database --value {value}")

    def value(self):
        return self.kluis("secret show --vault-name team --name database")["value"]

    def refuses(self, command, code, text, **env):
        done = self.attempt(command, dict(self.login, **env))
        assert done.returncode == code and text in done.stderr, done
        return done

    def restore_fails(self, *options, says, source=None):
        """Returns the time that the message suggests, if any."""
        done = self.try_restore(*options, source=source)
        assert done.returncode > 1 and all(text in done.stderr for text in says), done
        assert not os.path.exists("data-1")
        return "".join(re.findall(r"--to (2\S+Z)", done.stderr))


def wrong_setups_fail_at_once(c):
    c.refuses("archive run --to nowhere", LOCAL_IO, "give an existing directory")
    c.refuses("archive run --to rclone:unknown:x", LOCAL_IO, "config file")
    c.refuses("archive run --to rclone:far:archive", LOCAL_IO, "install the package rclone", PATH="/nowhere")
    assert "hunter2" not in c.refuses("archive run --to rclone:far,pass=hunter2:x", LOCAL_IO, "parameters").stderr
    c.refuses("archive run --to archive", LOCAL_IO, "TMPDIR", TMPDIR="/nowhere")
    other = c.kluis("principal create --name other")
    c.refuses("archive run --to archive", DENIED, "cluster/", KLUIS_CLIENT_ID=other["appId"],
              KLUIS_CLIENT_SECRET=other["password"])
    c.refuses("archive list --from archive", NOT_FOUND, "no complete chain")
    c.refuses("archive verify --from archive", NOT_FOUND, "no complete chain")
    assert [name.split("-")[0] for name in os.listdir("archive")] == ["destination"]


def what_the_storage_lacks_is_named(c):
    os.mkdir("limited")
    for refused, text in ("lsf", "ListBucket"), ("copyto", "PutObject"), ("cat", "GetObject"):
        Path("limited/rclone").write_text(f'#!/bin/sh\ncase "$*" in *" {refused} "*) exit 1 ;; esac\n'
                                          f'exec {shutil.which("rclone")} "$@"\n')
        os.chmod("limited/rclone", 0o700)
        for _ in range(2):  # The second start finds the marker of the first.
            c.refuses("archive run --to rclone:far:bucket", LOCAL_IO, text, PATH="limited")
    Path("limited/rclone").write_text(f'#!/bin/sh\ncase "$*" in *cluster-none*) exit 1 ;; esac\n'
                                      f'exec {shutil.which("rclone")} "$@"\n')
    c.refuses("archive run --to rclone:far:bucket", LOCAL_IO, "cannot ask for a missing file", PATH="limited")
    Path("limited/rclone").write_text('#!/bin/sh\necho "Error: unknown flag: $6" >&2; exit 1\n')
    c.refuses("archive list --from rclone:far:bucket", LOCAL_IO, "needs rclone 1.60", PATH="limited",
              RCLONE_S3_VERSION_AT="2026-01-02")


def an_outage_delays_neither_writes_nor_shredding(c):
    # A file in the place of the cluster's folder blocks the first base.
    tenant = c.kluis("vault show --name team")["properties"]["tenantId"]
    blocker = Path("archive", "cluster-" + tenant.replace("-", ""))
    blocker.touch()
    c.start_archiver(wait=False)
    until("the failure", lambda: "Not a directory" in c.said())
    until("the finding", lambda: "has not yet stored group" in c.attempt("cluster check").stdout)
    blocker.unlink()
    c.await_chain(0)
    os.rename("archive", "away")
    for verb in "set --value x", "delete", "purge":
        c.kluis(f"secret {verb} --vault-name team --name leaked")
    until("shredding", lambda: all("shredded purged data" in Path(f"n{n}.log").read_text() for n in (1, 2)))
    os.mkdir("archive")  # This is the folder below a mount point.
    until("the failure", lambda: "is not mounted" in c.said())
    c.archiver.terminate()
    assert c.archiver.wait() != 0 and "waits in" in c.said()
    c.start_archiver(wait=False)
    until("the failure after a restart", lambda: c.said().count("is not mounted") == 2)
    os.rename("away", "archive")  # This fails unless the folder is still empty.
    c.await_chain(1)
    c.stop_archiver()
    assert "the destination works again" in c.said() and len(c.rows()) == 1


def a_damaged_chain_is_not_continued(c):
    shutil.copytree("archive", "first")
    assert [row["state"] for row in c.kluis("archive verify --from archive")] == ["intact"]
    until("an old archive", lambda: not c.succeeds("archive verify --from archive --max-age 1s"))
    c.refuses("archive verify --from archive --max-age 1s", UNAVAILABLE, "more than 1 s ago")
    flip(Path("archive", c.chains()[-1], "base"), -100)
    c.destination = "rclone:far:archive"
    assert "damaged" in c.refuses(f"archive verify --from {c.destination}", INVALID, "/base is damaged").stdout
    c.start_archiver()
    until("a new chain", lambda: len(set(c.chains())) == 2)
    c.stop_archiver()
    assert c.succeeds("archive verify --from archive --newest 1") and not c.succeeds("archive verify --from archive")
    for i in range(3):
        c.start_archiver()
        c.write(f"plaintext-{i}")
        c.stop_archiver()
    assert len(set(c.chains())) == 2
    shutil.copytree("first", "archive", dirs_exist_ok=True)
    assert [row["state"] for row in c.kluis("archive list --from archive")] == ["restorable", "gap", "restorable"]
    for file in Path("archive").glob("*/*/*"):
        assert not re.search(b"plaintext|database", file.read_bytes()), file
    shutil.copytree("archive", "intact")


def an_interrupted_upload_and_a_failed_read_leave_no_gap(c):
    os.truncate(max(Path("archive", c.chains()[-1]).glob("*.segments")), 200)
    done = c.try_restore("--check")
    assert done.returncode == 0 and "is ignored" in done.stdout and "--withdrawals" in done.stdout, done
    c.lose_spool()
    os.mkdir("bin")
    Path("bin/rclone").write_text('#!/bin/sh\ncase "$*" in *" cat "*cluster-*) rm "$0"; exit 0 ;; esac\n'
                                  f'exec {shutil.which("rclone")} "$@"\n')
    os.chmod("bin/rclone", 0o700)
    c.start_archiver(PATH=f"{os.path.abspath('bin')}:{os.environ['PATH']}")
    c.stop_archiver()
    assert len(set(c.chains())) == 2 and not os.listdir("bin")


def a_lost_region_needs_a_decision(c):
    c.start_archiver()
    c.kill(3)
    c.write("east-is-lost")
    # Nothing more is written, and a restore must still not go back to east's time without asking.
    until("the lag to show", lambda: c.rows()[-1]["state"] == "partial")
    time.sleep(0.3)
    before = time.time()
    time.sleep(0.3)
    c.write("without-east")
    c.archiver.terminate()
    assert c.archiver.wait() != 0 and "cannot read the log of group 2" in c.said()
    c.lose_all_nodes()
    assert c.rows()[-1]["state"] == "partial"
    c.restore("--to", c.restore_fails(says=["group 2 lags", "--newest-per-group"]))
    assert c.value() == "plaintext-2"
    c.lose_all_nodes()
    c.restore_fails("--to", stamp(before), says=["1 of the groups", "--newest-per-group"])
    assert "group 2 falls short" in c.restore("--to", stamp(before), "--newest-per-group")
    assert c.value() == "east-is-lost"
    c.restore("--newest-per-group")
    assert c.value() == "without-east"


def a_restored_cluster_is_another_cluster(c):
    old = c.periods()
    c.login["KLUIS_ENDPOINT"] = c.endpoint(1)
    c.start_archiver("--keep", "1s")
    c.write("restored")
    time.sleep(3)
    c.stop_archiver()
    assert [row for row in c.periods() if row["cluster"] == old[0]["cluster"]] == old
    c.lose_all_nodes()
    new = c.periods()[-1]["cluster"]
    c.restore_fails(says=["several clusters", "--cluster", f"the newest is {new}"])
    older = "--newest-per-group", "--cluster", old[0]["cluster"]
    assert f"cluster {new} is newer" in c.try_restore("--check", *older).stdout
    c.restore_fails(*older, says=["may give back access", "--withdrawals"])
    c.refuses("archive verify --from archive", INVALID, "choose one with --cluster")
    assert all(new in row["folder"] for row in c.kluis(f"archive verify --from archive --cluster {new}"))
    c.refuses(f"archive verify --from archive --max-age 2s --cluster {old[0]['cluster']}", UNAVAILABLE, "2 s ago")
    c.restore_fails("--cluster", "typo", says=["no complete chain of cluster typo"])
    c.restore("--cluster", new)
    assert c.value() == "restored"


def flip(file, at):
    data = bytearray(file.read_bytes())
    data[at] ^= 1
    file.write_bytes(data)


def replace_base(base, data):
    base.write_bytes(data)
    for file in list(base.parent.glob("*.segments")):
        replace_file(file, file.read_bytes(), base_bytes=len(data), base_sum=checksum(data))


def forge(file, at):
    data = bytearray(file.read_bytes())
    data[at] ^= 1
    replace_file(file, data)


@contextlib.contextmanager
def copy():
    shutil.copytree("intact", "copy")
    yield
    shutil.rmtree("copy")


def damage_is_named_with_the_last_good_time(c):
    c.lose_all_nodes()
    c.destination = "copy"
    with copy():
        older, newer = c.periods()
        *files, base = sorted(Path("copy", newer["folder"]).iterdir())
        *foreign, foreign_base = sorted(Path("copy", older["folder"]).iterdir())
    first, second = files[:2]
    for file, damage, text in (
            (second, second.unlink, "is missing"),
            (second, lambda: flip(second, 60), "is damaged"),
            (second, lambda: forge(second, 140), "not written by this cluster"),
            (second, lambda: os.truncate(second, 0), "is truncated"),
            (second, lambda: replace_file(second, second.read_bytes()[:-144]), "is truncated"),
            (second, lambda: replace_file(second, files[-1].read_bytes()), "out of order"),
            (second, lambda: replace_file(second, first.read_bytes()), "out of order"),
            (second, lambda: replace_file(second, foreign[1].read_bytes()), "another chain"),
            (first, lambda: replace_file(first, foreign[0].read_bytes()), "does not start the chain"),
            (base, base.unlink, "is missing"),
            (base, lambda: flip(base, -20), "changed"),
            (base, lambda: os.truncate(base, 1000), "truncated"),
            (base, lambda: replace_base(base, foreign_base.read_bytes()), "another chain")):
        with copy():
            damage()
            last = c.restore_fails(says=[f"{newer['folder']}/{file.name[:8]}", text])
            assert re.sub("[-:]", "", last) in first.name if file == second else last == older["until"], (text, last)
            done = c.try_restore("--check", "--cluster", older["folder"])
            assert f"reached {older['until']}" in done.stdout and "--withdrawals" in done.stdout, done
            assert f"reached {last}" in c.try_restore("--check", "--to", last).stdout
            if text == "is missing":
                assert "damaged" in c.refuses("archive list --from copy", INVALID, text).stdout
    with copy():
        base.with_name("notes\x1b[2J").touch()
        assert "notes?[2J" in c.try_restore("--check").stdout
        assert c.restore_fails("--to", "2099-01-01", says=["no period"]) == newer["until"]
        c.restore_fails("--to", "2001-01-01", says=["no earlier time"])
        c.restore_fails("--to", "2026-01-01T12:00", says=["it has no zone"])
        c.restore_fails("--to", newer["until"], source=base, says=["need an archive"])
        shutil.copytree("intact", "copy/kluis-archive")
        c.restore_fails(says=["another copy", "kluis-archive"])
        c.refuses("archive list --from copy", INVALID, "another copy")
        shutil.rmtree("copy/kluis-archive")
        os.unlink("seal")
        c.kluisd("--make-seal", "seal")
        c.restore_fails(says=["seal cannot decrypt", newer["seal"]])


def main():
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team --location west")
        for case in (wrong_setups_fail_at_once, what_the_storage_lacks_is_named,
                     an_outage_delays_neither_writes_nor_shredding,
                     a_damaged_chain_is_not_continued, an_interrupted_upload_and_a_failed_read_leave_no_gap,
                     a_lost_region_needs_a_decision, a_restored_cluster_is_another_cluster,
                     damage_is_named_with_the_last_good_time):
            print(case.__name__, flush=True)
            case(c)


if __name__ == "__main__":
    main()
