"""test_archive_weeks.py KLUISD KLUIS SHIFTED_CLOCK: runs an archiver for simulated weeks, also with wrong clocks."""
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived, seconds, stamp  # noqa: E402
from clocks.simulated_time import DAY, HOUR, ShiftedCluster, preload  # noqa: E402
from three_nodes import NODES, until  # noqa: E402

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


def weekly_chains_overlap(c):
    c.start_archiver()
    for week in range(3):
        for _ in range(2):  # The nodes would forget an archiver that is silent for a whole week.
            c.write(week)
            c.skip(3.5 * DAY + HOUR)
        c.await_chain(week + 1)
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


def an_emptied_destination_gets_a_new_chain(c):
    c.start_archiver("--keep", "2s")
    until("the removal", lambda: len(c.periods()) == 1)
    before = len(c.chains())
    next(Path("archive").iterdir()).rename("lost")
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
    c.set_clock_error(0)
    c.await_chain(before)
    c.write("newest")
    c.stop_archiver()


def main():
    preload(sys.argv[3])
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team")
        weekly_chains_overlap(c)
        keep_needs_clocks_that_agree(c)
        kept_since = seconds(c.periods()[-1]["until"]) - 10 * DAY
        an_emptied_destination_gets_a_new_chain(c)
        behind = times_are_calendar_times(c)
        wrong_clocks_do_not_hide_later_writes(c)
        c.skip(30 * DAY)
        for value, source, options in (("newest", "archive", ()), ("behind", "archive", ("--to", stamp(behind))),
                                       ("1", "weeks", ("--to", stamp(kept_since)))):
            c.restore(*options, source=source)
            assert c.value() == value, (c.value(), value)


if __name__ == "__main__":
    main()
