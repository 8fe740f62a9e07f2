"""test_neighbours.py KLUISD KLUIS: tests that one application's slow calls do not hold up the other callers.

The applications log in and use HTTPS. The tests count the busy application's calls instead of measuring time.
"""
import contextlib
import statistics
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import STEADY_LEADER, Cluster, base64url, until  # noqa: E402

SIGN = ("POST", "/keys/signer/sign", {"alg": "RS256", "value": base64url(bytes(32))})


class Steady(Cluster):
    cluster_settings = STEADY_LEADER


class Application:
    """A service principal that administers a vault with the same name."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        scope = cluster.kluis(f"vault create --name {name} --enable-rbac-authorization true")["id"]
        self.service = cluster.kluis("principal create --name", name)
        cluster.kluis("role assignment create --role", "Key Vault Administrator", "--assignee", self.service["appId"],
                      "--scope", scope)
        self.token = until("a login", lambda: cluster.access_token(self.service, 1))

    def connect(self, n, vault=None):
        https = self.cluster.vault(vault or self.name, n)
        https.headers["Authorization"] = f"Bearer {self.token}"
        return https


@contextlib.contextmanager
def busy(connections, request):
    """Repeats a request on each connection, and yields the growing list of the statuses."""
    stop, statuses = threading.Event(), []

    def repeat(https):
        with contextlib.closing(https.connection):
            while not stop.is_set():
                status = https.send(*request)[0]
                statuses.append(status)
                stop.wait(0.05 if status == 429 else 0)

    with ThreadPoolExecutor(len(connections)) as pool:
        results = pool.map(repeat, connections)
        try:
            yield statuses
        finally:
            stop.set()
        list(results)


def calls_ahead(statuses, call, times):
    """Returns the median number of the busy application's calls that succeed during one call."""
    def count():
        before = len(statuses)
        call()
        return statuses[before:].count(200)

    return statistics.median(count() for _ in range(times))


def test_signatures(batch, shop):
    batch.connect(1).ask("POST", "/keys/signer/create", {"kty": "RSA", "key_size": 4096})
    quiet = shop.connect(1)
    quiet.ask("POST", "/keys/signer/create", {"kty": "RSA"})
    with busy([batch.connect(1) for _ in range(96)], SIGN) as statuses:
        until("signatures", lambda: len(statuses) > 200)
        for request in ("GET", "/keys/signer"), SIGN:
            ahead = calls_ahead(statuses, lambda: quiet.ask(*request), 15)
            assert ahead < 40, f"{request[1]} waited for {ahead} signatures"
    assert set(statuses) == {200}


def test_new_keys(cluster, batch, shop):
    """Both applications use a follower, so their calls reach the leader over one connection."""
    quiet = shop.connect(2)
    with busy([batch.connect(2) for _ in range(24)], ("POST", "/keys/new/create", {"kty": "RSA"})) as statuses:
        until("a full queue", lambda: 429 in statuses)
        ahead = calls_ahead(statuses, lambda: quiet.ask("POST", "/keys/new/create", {"kty": "EC"}), 5)
        assert ahead < 10, f"a new key waited for {ahead} others"
        problem = cluster.problem("caller_limited")
        assert "batch (slow_calls)" in problem and "shop" not in problem, problem
        cluster.kluis("operator rotate-key --revoke")
    assert quiet.send("GET", "/keys/new")[0] == 401
    until("the log", lambda: "has reached a limit principal=batch limit=slow_calls" in Path("n1.log").read_text())


def main():
    with Steady(*sys.argv[1:]) as cluster:
        cluster.create()
        batch, shop = Application(cluster, "batch"), Application(cluster, "shop")
        cluster.lead(1)
        test_signatures(batch, shop)
        test_new_keys(cluster, batch, shop)


if __name__ == "__main__":
    main()
