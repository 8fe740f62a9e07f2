"""test_archive_moves.py KLUISD KLUIS: restores archives in which the log of one group ends before a vault move, a key
rotation or the group's own base, as it does when the archiver cannot reach that group."""
import functools
import os
import re
import shutil
import struct
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions, replace_file, stamp  # noqa: E402
from three_nodes import until  # noqa: E402

SOURCE, TARGET, NEW = 1, 2, 18
MARK_LEN, RECORD_HEAD = 144, 56


class Site(TwoRegions):
    cluster_settings = "shred_within = 10s\n"  # The nodes keep entries for an archiver for 30 s.

    def write(self, value):
        """Returns a time at which the secret had this value, once the archiver has read that far."""
        self.kluis(f"secret set --vault-name team --name db --value {value}")
        time.sleep(2.5)
        return time.time()

    def check(self, value, *locations):
        """The vault must be served once, take writes, and be able to move again."""
        assert self.kluis("secret show --vault-name team --name db")["value"] == value
        vault, = self.kluis("vault list")
        assert vault["location"] in locations
        assert not self.kluis("vault list-copies")
        assert all(move["phase"] in ("done", "cancelled") for move in self.kluis("vault list-moves"))
        until("the end of a rotation", lambda: not self.kluis("operator key-status")["olderRootKeys"])
        until("a move", lambda: self.succeeds("vault move --name team --group 17"))
        self.kluis("secret set --vault-name team --name db --value again")


def records(data, bases):
    """Yields the group, the time and the bytes of each record (common/archive/records.h). A chunk has the time of the
    mark at the start of its base, which `bases` remembers."""
    while data:
        size, = struct.unpack_from(">I", data, 12)
        if data.startswith(b"KLUISSEG"):
            size, (group, moment) = size + MARK_LEN, struct.unpack_from(">I28xQ", data, 48)
        else:
            if data.startswith(b"KLUISSEG", RECORD_HEAD) and size:
                bases[data[16:32]], = struct.unpack_from(">Q", data, RECORD_HEAD + 80)
            size, (group,), moment = size + RECORD_HEAD, struct.unpack_from(">I", data, 32), bases.get(data[16:32], -1)
        yield group, moment / 1000, data[:size]
        data = data[size:]


def restore_without(c, group, after, *options):
    """Restores a copy of the archive that lacks the group from a time on."""
    shutil.rmtree("copy", ignore_errors=True)
    shutil.copytree("archive", "copy")
    bases = {}
    for file in sorted(Path("copy").glob("*/*/*.segments")):
        replace_file(file, b"".join(record for of, moment, record in records(file.read_bytes(), bases)
                                    if of != group or moment < after))
    c.lose_all_nodes()
    done = c.try_restore(*options, source="copy")
    assert done.returncode != 0 and "--newest-per-group" in done.stderr and not os.path.exists("data-1"), done
    return c.restore(*options, "--newest-per-group", source="copy")


def find_steps(c, first_ms, last_ms):
    """Returns each millisecond in which the source or the target has applied an entry."""
    @functools.cache
    def indexes(ms):
        done = c.try_restore("--check", "--to", stamp(ms / 1000 + 0.0001))
        found = dict(re.findall(r"of group (\d+), up to entry (\d+)", done.stdout))
        return found[str(SOURCE)], found[str(TARGET)]

    def search(first, last):
        if indexes(first) == indexes(last):
            return []
        middle = (first + last) // 2
        return [last] if middle == first else search(first, middle) + search(middle, last)

    return search(first_ms, last_ms)


def check_last_steps(c, began, ended, early):
    """These are the freeze, the switch, the activation and the removal of the source's copy."""
    steps = find_steps(c, int(1000 * began), int(1000 * ended))
    assert len(steps) >= 3, steps
    for ms in steps[-6:]:
        to = "--to", stamp(ms / 1000 + 0.0001)
        assert "left group" not in c.restore(*to)
        c.check("before-move", "west", "east")
        restore_without(c, TARGET, early, *to)
        c.check("before-move", "west")
    c.lose_all_nodes()


def miss_entries(c):
    """Keeps the archiver away while only the vault's group is written. Returns a time in that group's gap."""
    c.stop_archiver()
    for i in range(20):
        c.kluis(f"secret set --vault-name team --name large-{i} --value {'x' * 20000}")
    missed = c.write("missed")
    time.sleep(30)
    c.start_archiver()
    c.await_archived(c.write("newest"))
    c.stop_archiver()
    assert f"group {TARGET} needs a new base" in c.said() and c.said().count("needs a new base") == 1
    return missed


def main():
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team --location west")
        c.succeeds(f"vault move --name team --group {SOURCE}")
        c.start_archiver()
        early = c.write("early")
        c.kluis("operator rotate")
        c.write("before-move")
        began = time.time()
        c.kluis(f"vault move --name team --group {TARGET}")
        switched = time.time()
        c.write("after-move")
        c.kluis("region update --name west --shards 3")
        c.kluis("operator rotate")
        late = c.write("late")
        missed = miss_entries(c)
        assert len({row["folder"] for row in c.rows()}) == 1
        assert [row["state"] for row in c.rows()[-3:]] == ["restorable", "partial", "restorable"]
        to_late = "--to", stamp(late), "--withdrawals", "undo"

        c.restore()
        c.check("newest", "east")
        assert f"group {TARGET} falls short" in c.restore("--to", stamp(missed), "--newest-per-group")
        c.check("late", "east")
        c.lose_all_nodes()
        check_last_steps(c, began, switched, early)
        # The source has deleted its copy, which the restore must get back.
        assert f"left group {SOURCE}" in restore_without(c, TARGET, early, *to_late)
        c.check("before-move", "west")
        # The source still serves an old copy, under a root key that was destroyed since.
        assert "left group" not in restore_without(c, SOURCE, early, *to_late)
        c.check("late", "east")
        restore_without(c, TARGET, switched + 2.4, *to_late)
        c.check("after-move", "east")
        assert f"group {NEW} is not in the archive" in restore_without(c, NEW, 0, *to_late)
        c.check("late", "east")
        until("a new shard", lambda: len(c.kluis("region list")[0]["groups"]) == 3)
        assert "the vault team is left out" in restore_without(c, SOURCE, 0, "--to", stamp(early))
        assert not c.kluis("vault list")


if __name__ == "__main__":
    main()
