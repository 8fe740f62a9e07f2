"""test_audit_pages.py KLUISD KLUIS: tests that the pages of /auditrecords show each change once, also beside a gap."""
import datetime
import json
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from test_audit_search import NODES, Audited, column, path_of, until

NAMES = [f"s{i}" for i in range(250)]
DELETIONS = path_of("operation eq 'SecretDelete' and status eq 'OK'")


def copies(n):
    return Path(f"data-{n}/long-term-audit/copies.log")


def check_listed(c, names):
    """Returns the records, which must be one for each name."""
    def reaches_the_running_nodes():
        status, page = c.vault("team", 2).send("GET", DELETIONS)
        return status == 200 and not any(
            gap["code"] in ("unreachable", "failed") and int(gap["node"][1:]) in c.processes for gap in page["missing"])

    until("a search", reaches_the_running_nodes)
    records = c.vault("team", 2).list(DELETIONS)
    found, wanted = Counter(column(records, "object")), Counter(names)
    assert found == wanted, f"repeated: {list(found - wanted)}, missing: {list(wanted - found)}"
    return records


def delete_in_a_burst(c):
    """Returns whether n1 has served all deletions. On a busy machine, it can lose its leadership meanwhile."""
    def delete(names):
        https = c.vault("team", 1)
        for name in names:
            https.ask("PUT", f"/secrets/{name}", {"value": "v"})
            https.ask("DELETE", f"/secrets/{name}")

    c.lead(1)
    with ThreadPoolExecutor(10) as pool:
        list(pool.map(delete, [NAMES[i::10] for i in range(10)]))
    lines = Path("data-1/audit.log").read_text().splitlines()
    return [json.loads(line)["status"] for line in lines if "Secrets/Delete" in line] == ["OK"] * len(NAMES)


def give_the_copies_one_time(c):
    """The copies get the time that they would have if all calls had been proposed together."""
    for n in NODES:
        until("the copies", lambda: len(copies(n).read_text().split("Secrets/Delete")) > len(NAMES))
    for n in NODES:
        c.kill(n)
    for n in NODES:
        lines = [json.loads(line) for line in copies(n).read_text().splitlines()]
        deletions = [line for line in lines if line["method"].endswith("Secrets/Delete")]
        first = min(column(deletions, "time"))
        for line in deletions:
            line["time"] = first
        copies(n).write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))
    for n in NODES:
        c.start(n)
    for n in NODES:
        c.await_node(n)


def without(c, n):
    c.kill(n)
    records = check_listed(c, NAMES)
    c.start(n)
    c.await_node(n)
    return ["copied_from" in record["details"] for record in records]


def another_node_is_down(c):
    assert not any(without(c, 3))


def the_serving_node_is_down(c):
    assert all(without(c, 1))


def the_serving_node_lost_a_record(c):
    """Gives n1 the files that it has after a crash between a deletion and its record."""
    c.lead(1)
    for command in "set --value v", "delete":
        c.kluis(f"secret {command} --vault-name team --name last")
    until("the copy", lambda: "team/last" in copies(2).read_text())
    c.kill(1)
    now = datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")[:23] + "Z"
    for file in "audit.log", "long-term-audit/records.log":
        path = Path("data-1", file)
        lines = path.read_text().splitlines(keepends=True)
        lines.remove(next(line for line in lines if "Secrets/Delete" in line and "team/last" in line))
        loss = {"time": now, "lost": 1, "since": json.loads(lines[0])["time"]}
        path.write_text("".join(lines) + json.dumps(loss, separators=(",", ":")) + "\n")
    c.start(1)
    c.await_node(1)
    assert [r["object"] for r in check_listed(c, [*NAMES, "last"]) if "copied_from" in r["details"]] == ["last"]


def main():
    programs = [Path(path).resolve() for path in sys.argv[1:3]]  # Each cluster changes the current directory.
    for _ in range(3):
        with Audited(*programs) as cluster:
            cluster.prepare()
            if delete_in_a_burst(cluster):
                for step in (give_the_copies_one_time, another_node_is_down, the_serving_node_is_down,
                             the_serving_node_lost_a_record):
                    step(cluster)
                return
    raise AssertionError("n1 never served a whole burst")


if __name__ == "__main__":
    main()
