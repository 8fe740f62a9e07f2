"""test_archive_moves.py KLUISD KLUIS: restores archives in which the log of one group ends before a vault move, a key
rotation or the group's own base, as it does when the archiver cannot reach that group."""
import os
import shutil
import struct
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions, replace_file, seconds, stamp  # noqa: E402
from three_nodes import until  # noqa: E402

SOURCE, TARGET, NEW = 1, 2, 18
MARK_LEN, RECORD_HEAD = 144, 56


class Site(TwoRegions):
    def write(self, value):
        """Returns a time at which the secret had this value, once the archiver has read that far."""
        self.kluis(f"secret set --vault-name team --name db --value {value}")
        time.sleep(2.5)
        return time.time()

    def check(self, value, location):
        """The vault must be served once, take writes, and be able to move again."""
        assert self.kluis("secret show --vault-name team --name db")["value"] == value
        assert [(vault["name"], vault["location"]) for vault in self.kluis("vault list")] == [("team", location)]
        assert not self.kluis("vault list-copies")
        assert all(move["phase"] in ("done", "cancelled") for move in self.kluis("vault list-moves"))
        until("the end of a rotation", lambda: not self.kluis("operator key-status")["olderRootKeys"])
        until("a move", lambda: self.succeeds("vault move --name team --group 17"))
        self.kluis("secret set --vault-name team --name db --value again")


def records(data):
    """Yields the group, the time or None, and the bytes of each record (common/archive/records.h)."""
    while data:
        is_segment = data.startswith(b"KLUISSEG")
        size = struct.unpack_from(">I", data, 12)[0] + (MARK_LEN if is_segment else RECORD_HEAD)
        group, = struct.unpack_from(">I", data, 48 if is_segment else 32)
        yield group, struct.unpack_from(">Q", data, 80)[0] / 1000 if is_segment else None, data[:size]
        data = data[size:]


def restore_without(c, group, after, *options):
    """Restores a copy of the archive that lacks the group from a time on; with the time 0, its base too."""
    shutil.rmtree("copy", ignore_errors=True)
    shutil.copytree("archive", "copy")
    for file in list(Path("copy").glob("*/*/*.segments")):
        replace_file(file, b"".join(record for of, moment, record in records(file.read_bytes())
                                    if of != group or (moment or 1) < after))
    c.lose_all_nodes()
    done = c.try_restore(*options, source="copy")
    assert done.returncode != 0 and "--newest-per-group" in done.stderr and not os.path.exists("data-1"), done
    return c.restore(*options, "--newest-per-group", source="copy")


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
        c.kluis(f"vault move --name team --group {TARGET}")
        switched = time.time()
        c.write("after-move")
        c.kluis("region update --name west --shards 3")
        c.kluis("operator rotate")
        late = c.write("late")
        c.stop_archiver()
        assert len({row["folder"] for row in c.rows()}) == 1 and seconds(c.rows()[-1]["until"]) >= late
        to_late = "--to", stamp(late), "--withdrawals", "undo"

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


if __name__ == "__main__":
    main()
