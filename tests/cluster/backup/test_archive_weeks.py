"""test_archive_weeks.py KLUISD KLUIS SHIFTED_CLOCK: runs an archiver for simulated weeks, also with wrong clocks."""
import os
import re
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived, seconds, stamp  # noqa: E402
from clocks.simulated_time import DAY, HOUR, ShiftedCluster, preload  # noqa: E402
from three_nodes import NODES, PATIENCE_S, until  # noqa: E402

ARCHIVER = 4  # The number of the archiver's clock.


class Site(Archived, ShiftedCluster):
    def write(self, value):
        """Returns a time at which the secret had this value."""
        self.kluis(f"secret set --vault-name team --name db --value {value}")
        time.sleep(0.3)
        moment = time.time()
        time.sleep(2)
        return moment

    def value(self):
        return self.kluis("secret show --vault-name team --name db")["value"]


def hold(folder, quick=False):
    """Makes rclone wait with the files of one folder, until a later call names another. `quick` stores the other
    files with cp: on a busy machine, two starts of rclone outlast the seconds that a stopping archiver waits."""
    copy = '*copyto*) to=${!#}; exec cp "${@: -2:1}" "${to#far:}" ;;' if quick else ""
    Path("rclone.new").write_text(f'#!/bin/bash\ncase "$*" in *"{folder}"*) sleep 0.1; exec "$0" "$@" ;; {copy} esac\n'
                                  f'exec {shutil.which("rclone")} "$@"\n')
    os.chmod("rclone.new", 0o700)
    os.rename("rclone.new", "rclone")


def weekly_chains_overlap(c):
    """Leaves the archiver running, with the end of the previous chain still to be stored."""
    c.destination = "rclone:far:archive"
    c.start_archiver(PATH=f"{os.getcwd()}:{os.environ['PATH']}")
    c.destination = "archive"
    for week in range(3):
        if week == 2:
            hold(c.chains()[week])
        for _ in range(2):  # The nodes would forget an archiver that is silent for a whole week.
            c.write(week)
            c.skip(3.5 * DAY + HOUR)
        c.await_chain(week + 1)


def the_previous_chain_does_not_hide_a_lost_write(c):
    hold(c.chains()[-1].split("/")[0])  # This is the folder of all chains.
    c.write("not-stored")
    c.archiver.terminate()
    time.sleep(0.3)
    hold(c.chains()[-1], quick=True)
    assert c.archiver.wait(PATIENCE_S) != 0 and "stopped before the newest writes" in c.said()
    assert [row["state"] for row in c.rows()] == ["restorable"] * 4, c.rows()
    shutil.rmtree(Path("archive", c.chains()[-1]))
    c.start_archiver()  # It continues the previous chain, and then replaces the one that failed.
    c.await_chain(5)
    c.stop_archiver()
    assert [row["state"] for row in c.kluis("archive list --from archive")] == ["restorable"] * 4


def keep_needs_clocks_that_agree(c):
    folders = [row["folder"] for row in c.periods()]
    c.set_clock_error(HOUR, [ARCHIVER])
    c.start_archiver("--keep", "10d", SHIFTED_CLOCK_NODE=str(ARCHIVER))
    until("the warning", lambda: "--keep removes nothing" in c.said())
    c.stop_archiver()
    assert len(c.periods()) == 4
    c.start_archiver("--keep", "10d")
    until("the removal", lambda: "removed the expired chain" in c.said())
    c.stop_archiver()
    assert [row["folder"] for row in c.periods()] == folders[1:] and not Path("archive", folders[0]).exists()
    shutil.copytree("archive", "weeks")


def a_chain_that_stays_does_not_keep_later_ones(c):
    first, second, *_ = (row["folder"] for row in c.periods())
    obstacle = Path("archive", first, ".folder.part")
    obstacle.mkdir()
    c.start_archiver("--keep", "2s")
    until("the removal", lambda: f"removed the expired chain {second}" in c.said())
    assert f"the expired chain {first} stays" in c.said()
    obstacle.rmdir()


def an_emptied_destination_gets_a_new_chain(c):
    until("the removal", lambda: len(c.periods()) == 1)
    before = len(c.chains())
    next(Path("archive").glob("cluster-*")).rename("lost")
    c.await_chain(before)
    c.stop_archiver()


def times_are_calendar_times(c):
    """Returns the moment of a write while the cluster time was five days behind."""
    for n in NODES:
        c.kill(n)
    c.skip(5 * DAY)
    c.start_archiver(wait=False)
    for n in NODES:
        c.start(n)
    until("the hold", lambda: "behind" in c.attempt("cluster status").stdout)
    c.await_archived(time.time() - HOUR)
    c.write("early")
    moment = c.write("behind")
    c.write("late")
    return moment


def wrong_clocks_do_not_hide_later_writes(c):
    before = len(c.chains())
    c.set_clock_error(DAY)
    c.await_archived(time.time() + HOUR)
    c.await_archived(c.write("ahead") + DAY)
    c.set_clock_error(0)
    c.await_chain(before)
    c.write("newest")
    c.stop_archiver()


def a_group_without_its_new_base_keeps_writes_under_wrong_clocks(c):
    folder = c.chains()[-1]
    start = seconds(folder.split("/")[1].split("-")[0])
    said = c.restore("--to", stamp(start + 0.0011), "--cluster", folder, "--newest-per-group")
    assert c.value() == "ahead", said
    listed = [(seconds(since), seconds(end)) for since, end in re.findall(r"^  (\S+Z) to (\S+Z),", said, re.M)]
    assert listed and not any(since <= start + DAY / 2 <= end for since, end in listed), said
    reached = [seconds(text) for text in re.findall(r"falls short: its vaults are as of (\S+)", said)]
    assert reached and all(start - PATIENCE_S < moment < start for moment in reached), said


def main():
    preload(sys.argv[3])
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team")
        weekly_chains_overlap(c)
        the_previous_chain_does_not_hide_a_lost_write(c)
        keep_needs_clocks_that_agree(c)
        kept_since = seconds(c.periods()[-1]["until"]) - 10 * DAY
        a_chain_that_stays_does_not_keep_later_ones(c)
        an_emptied_destination_gets_a_new_chain(c)
        behind = times_are_calendar_times(c)
        wrong_clocks_do_not_hide_later_writes(c)
        c.skip(30 * DAY)
        for value, source, options in (("newest", "archive", ()), ("behind", "archive", ("--to", stamp(behind))),
                                       ("1", "weeks", ("--to", stamp(kept_since)))):
            c.restore(*options, source=source)
            assert c.value() == value, (c.value(), value)
        a_group_without_its_new_base_keeps_writes_under_wrong_clocks(c)


if __name__ == "__main__":
    main()
