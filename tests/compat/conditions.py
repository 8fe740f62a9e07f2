"""conditions.py KLUISD KLUIS: tests conditional writes through a failover during an upgrade from the last release."""
import sys
from concurrent.futures import ThreadPoolExecutor

from releases import LastRelease
from client.test_forwarding import Hidden
from three_nodes import NODES, SUBSCRIPTION, until

COUNTER = "--vault-name app --name counter"
WRITERS, INCREMENTS = 4, 10


def put(cluster, n, header, tag):
    https = cluster.vault("app", n)
    https.headers[header] = tag
    return https.send("PUT", "/secrets/counter", {"value": "lost"})[0]


def etag(cluster, n):
    https = cluster.vault("app", n)
    https.connection.request("GET", "/secrets/counter?api-version=7.4", None, https.headers)
    response = https.connection.getresponse()
    return response.status == 200 and (response.getheader("ETag") or "none")


def upgrade(cluster, n):
    cluster.kill(n)
    cluster.start(n)
    until(f"node {n} to serve", lambda: cluster.attempt("vault list", cluster.through(n)).returncode == 0)


def increment(cluster, n):
    """Adds 1 to the counter, INCREMENTS times. Only the nodes' listening addresses work, so calls are forwarded."""
    env = dict(cluster.env, KLUIS_ENDPOINT=",".join(cluster.endpoint((n + i) % 3 + 1) for i in NODES))
    done = 0
    while done < INCREMENTS:
        seen = cluster.kluis(f"secret show {COUNTER} --timeout 60", env=env)
        write = cluster.attempt(f"secret set {COUNTER} --timeout 60 --value {int(seen['value']) + 1} "
                                f"--if-version {seen['version']}", env)
        assert write.returncode == 0 or (write.returncode == 4 and "CONDITION_FAILED" in write.stderr), write.stderr
        done += write.returncode == 0


def check_failover(cluster, first):
    cluster.lead(1)
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(increment, cluster, n) for n in range(WRITERS)]
        until("some increments", lambda: int(cluster.kluis(f"secret show {COUNTER}")["value"]) >= WRITERS)
        cluster.kill(1)
        for writer in writers:
            writer.result()
        drawn = pool.map(lambda _: cluster.kluis("secret generate --vault-name app --name once --if-missing"),
                         range(WRITERS))
        assert len({secret["version"] for secret in drawn}) == 1
    last = cluster.kluis(f"secret show {COUNTER}")
    assert int(last["value"]) == WRITERS * INCREMENTS, last
    assert len(cluster.kluis(f"secret list-versions {COUNTER}")) == WRITERS * INCREMENTS + 1
    for n in (2, 3):  # One of them is a follower, which passes the condition to the leader.
        assert etag(cluster, n) == f'"{last["version"]}"'
        assert put(cluster, n, "If-Match", f'"{first}"') == 412
        assert put(cluster, n, "If-None-Match", "*") == 412


def check_vault_put(cluster):
    """Below level 20 a PUT is two writes. If its policies are refused, the old ones gain nothing."""
    def put_vault(default_action, roles, permissions):
        properties = {"networkAcls": {"defaultAction": default_action}, "enableRbacAuthorization": roles,
                      "accessPolicies": [{"objectId": SUBSCRIPTION, "permissions": {"secrets": permissions}}]}
        return arm.send("PUT", path, {"location": "west", "properties": properties})[0]

    def state():
        now = arm.ask("GET", path)["properties"]
        return (now["networkAcls"]["defaultAction"], now["enableRbacAuthorization"],
                now["accessPolicies"][0]["permissions"]["secrets"])

    arm = cluster.management(1)
    for leader in 1, 3:  # Node 3 runs the last release.
        cluster.lead(leader)
        path = cluster.kluis(f"vault create --name led-by-{leader}")["id"]
        for wanted in ("Allow", True, ["get"]), ("Deny", False, ["list"]):
            assert put_vault(*wanted) == 200 and state() == wanted
            assert put_vault("Allow", False, ["get"] * 65) == 400 and state() == wanted
        assert put_vault("Allow", False, ["set"]) == 200 and state() == ("Allow", False, ["set"])


def main():
    old = LastRelease()
    with Hidden(*sys.argv[1:3]) as cluster:
        current, cluster.kluisd_path = cluster.kluisd_path, old.kluisd
        cluster.create()
        cluster.kluis("vault create --name app")
        first = cluster.kluis(f"secret set {COUNTER} --value 0")["version"]
        cluster.kluisd_path = current
        upgrade(cluster, 1)
        upgrade(cluster, 2)
        check_vault_put(cluster)
        check_failover(cluster, first)


if __name__ == "__main__":
    main()
