"""test_archive_list.py KLUISD KLUIS: lists archives whose clocks have jumped. The command reads only the names."""
import json
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import seconds  # noqa: E402
from three_nodes import run  # noqa: E402

ORIGIN = 1800000000  # The times below are seconds after this one.


def compact(moment):
    return time.strftime("%Y%m%dT%H%M%S.000Z", time.gmtime(ORIGIN + moment))


def ms(moment):
    return 1000 * (ORIGIN + moment)


def rows(*chains):
    """A chain is its start, followed by the calendar time and the cluster time at the end of each file."""
    with tempfile.TemporaryDirectory() as archive:
        for start, *files in chains:
            folder = Path(archive, f"cluster-{1:032x}", f"{compact(start)}-{1:016x}-{1:08x}")
            folder.mkdir(parents=True)
            (folder / "base").write_text("x")
            previous = 0
            for number, (calendar, cluster) in enumerate(files, 1):
                (folder / f"{number:08}-{compact(calendar)}-{ms(cluster)}-1-1-{ms(start)}-{ms(calendar)}"
                          f"-{1:016x}-{1:016x}-0-{previous}.segments").write_text("x")
                previous = ms(cluster)
        return [(row["state"], *(round(seconds(row[end]) - ORIGIN, 3) for end in ("from", "until")))
                for row in json.loads(run(sys.argv[2], "archive", "list", "--from", archive, "-o", "json"))]


def main():
    # A cluster that was off for an hour can be restored to each moment of that hour.
    assert (found := rows((0, (10, 10), (3620, 20)))) == [("restorable", 0, 3620)], found

    # After a gap, the clocks are an hour behind for a while.
    before = (0, (10, 10)), (50, (60, 60), (100, 100))
    listed = [("restorable", 0, 10), ("gap", 10, 50), ("restorable", 50, 100),
              ("restorable", -3500, -3495), ("skipped", -3494.999, 130)]
    assert (found := rows(*before, (-3500, (-3495, 110), (130, 130)))) == listed, found
    found = rows(*before, (-3500, (-3495, 110), (130, 130), (140, 140)))
    assert found == [*listed, ("restorable", 130.001, 140)], found

    # The clocks are an hour ahead for a while.
    found = rows((0, (10, 10), (3620, 20), (3630, 30)), (40, (50, 50)))
    assert found == [("restorable", 0, 10), ("skipped", 10.001, 3620), ("restorable", 3620.001, 3630),
                     ("restorable", 40, 50)], found


if __name__ == "__main__":
    main()
