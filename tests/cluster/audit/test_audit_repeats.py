"""test_audit_repeats.py KLUISD KLUIS: tests the audit log while a principal repeats refused calls.

Every call must be recorded or counted, and only repeated calls without effect may be counted.
"""
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_firewall import records  # noqa: E402
from three_nodes import STEADY_LEADER, Cluster, until  # noqa: E402

BURST, CALLS = 1000, 100


class Steady(Cluster):
    cluster_settings = STEADY_LEADER


def connect(cluster, service, vault):
    https = cluster.vault(vault, 1)
    https.headers["Authorization"] = f"Bearer {cluster.access_token(service, 1)}"
    return https


def repeat(https, times, expected, method="GET", body=None):
    for i in range(times):
        status, answer = https.send(method, f"/secrets/s{i}", body)
        assert status == expected, answer


def check(principal, vault, calls, summarized):
    found = [r.get("details", {}) for r in records()
             if r["principal"] == principal and r["subject"].split("/")[0] == vault]
    assert sum(int(details.get("repeated", 1)) for details in found) == calls, (vault, found[-3:])
    assert (len(found) < calls) == summarized, (principal, vault, len(found))
    return found[-1]


def main():
    with Steady(*sys.argv[1:3]) as cluster:
        cluster.create()
        cluster.lead(1)
        noisy, quiet = (cluster.kluis("principal create --name", n) for n in ("noisy", "quiet"))
        for vault in "team", "own", "closed --default-action Deny":
            cluster.kluis(f"vault create --name {vault}")
        cluster.kluis(f"vault set-policy --name own --object-id {noisy['id']} "
                      "--secret-permissions get set delete")
        repeat(connect(cluster, noisy, "team"), BURST + CALLS, 403)
        repeat(connect(cluster, noisy, "closed"), CALLS, 403, "DELETE")
        repeat(connect(cluster, noisy, "missing"), CALLS, 404)
        repeat(connect(cluster, quiet, "team"), CALLS, 403)
        own = connect(cluster, noisy, "own")
        repeat(own, 5, 404)
        repeat(own, 5, 404, "DELETE")
        repeat(own, 5, 200, "PUT", {"value": "x"})
        repeat(own, 5, 200)
        limited = until("status to name the caller", lambda: cluster.problem("caller_limited"))
        assert "noisy" in limited and "quiet" not in limited, limited

        cluster.processes[1].terminate()  # A node writes its summaries when it stops.
        cluster.processes[1].wait()
        assert check("noisy", "team", BURST + CALLS, True)["addresses"] == "127.0.0.1"
        assert "firewall" in check("noisy", "closed", CALLS, True)["reason"].lower()
        assert check("noisy", "missing", CALLS, True)["subjects"].startswith("missing/s")
        check("quiet", "team", CALLS, False)
        check("noisy", "own", 20, False)


if __name__ == "__main__":
    main()
