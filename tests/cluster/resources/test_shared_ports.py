"""test_shared_ports.py KLUISD KLUIS: tests that callers share a node's connections and buffers."""
import contextlib
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import STEADY_LEADER, Cluster, base64url, until  # noqa: E402

LEADER, FOLLOWER = 1, 2
DESCRIPTORS = 240
SLOTS = DESCRIPTORS // 3 + 1


class SmallCluster(Cluster):
    cluster_settings = STEADY_LEADER

    def start(self, n):
        with open(f"n{n}.log", "a") as log:
            self.processes[n] = subprocess.Popen(
                ["prlimit", f"--nofile={DESCRIPTORS}", self.kluisd_path, "--config", f"n{n}.conf"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def connect(cluster, vault, node, token):
    https = cluster.vault(vault, node)
    https.headers["Authorization"] = f"Bearer {token}"
    return https


def announce_restore(https, kind):
    """Returns the status that the node sends before it has received any of the body."""
    headers = {**https.headers, "Content-Length": str(60 << 20), "Expect": "100-continue"}
    with contextlib.closing(https.connection) as connection:
        connection.request("POST", f"/{kind}/restore?api-version=7.4", headers=headers)
        return int(connection.sock.recv(100).split()[1])


def restore(cluster, service, vault, node):
    """Restores the file `blob` over RPC, and returns the error message."""
    env = {**cluster.env, "KLUIS_ENDPOINT": cluster.endpoint(node),
           "KLUIS_CLIENT_ID": service["appId"], "KLUIS_CLIENT_SECRET": service["password"]}
    del env["KLUIS_TOKEN_FILE"]
    words = f"secret restore --vault-name {vault} --file blob".split()
    return subprocess.run([cluster.kluis_path, *words], capture_output=True, text=True,
                          env=env).stderr


def check_restores(cluster, service, token):
    """An access policy lets the service restore only secrets, and only into two vaults."""
    source = cluster.vault("source", LEADER)
    for _ in range(90):
        source.ask("PUT", "/secrets/s", {"value": "v" * 25600})
    cluster.kluis("secret backup --vault-name source --name s --file blob")
    for vault in ("rpc", "https"):
        cluster.kluis(f"vault create --name {vault} --no-self-perms")
        cluster.kluis(f"vault set-policy --name {vault} --secret-permissions restore --spn",
                      service["appId"])
    for node in (LEADER, FOLLOWER):
        for vault, kind, status in (("https", "secrets", 100), ("https", "keys", 403),
                                    ("https", "certificates", 403), ("source", "secrets", 403),
                                    ("missing", "secrets", 404)):
            got = announce_restore(connect(cluster, vault, node, token), kind)
            assert got == status, (node, vault, kind, got)
        assert "secrets/restore" in restore(cluster, service, "source", node)
    restore(cluster, service, "rpc", FOLLOWER)
    connect(cluster, "https", FOLLOWER, token).ask(
        "POST", "/secrets/restore", {"value": base64url(Path("blob").read_bytes())})
    for vault in ("rpc", "https"):
        cluster.vault(vault, LEADER).ask("GET", "/secrets/s")
    audit = Path(f"data-{LEADER}/audit.log").read_text()
    assert re.search("Keys/Restore.*FORBIDDEN", audit)
    assert "BLOB_MALFORMED" not in audit, "a permission check looks like a failed restore"


def check_waiting_for_threads(cluster):
    """Requests on new connections are served while all threads of the gateway are busy."""
    with ThreadPoolExecutor(24) as pool:
        list(pool.map(lambda _: cluster.management(FOLLOWER).ask("GET", "/subscriptions"),
                      range(24)))


def check_full_port(cluster, token):
    """The operator keeps the port's oldest connection, and can open another."""
    oldest = cluster.vault("source", FOLLOWER)
    oldest.ask("GET", "/secrets")
    many = [connect(cluster, "source", FOLLOWER, token) for _ in range(SLOTS + 15)]
    for https in many:
        assert https.send("GET", "/secrets")[0] == 403
    cluster.vault("source", FOLLOWER).ask("GET", "/secrets")
    assert many[0].connection.sock.recv(1) == b""
    oldest.ask("GET", "/secrets")
    until("the status to name the service",
          lambda: "app (connections)" in cluster.problem("caller_limited"))


def main():
    with SmallCluster(*sys.argv[1:3]) as cluster:
        cluster.create()
        cluster.lead(LEADER)
        cluster.kluis("vault create --name source --no-self-perms")
        service = cluster.kluis("principal create --name app")
        token = until("a login", lambda: cluster.access_token(service, FOLLOWER))
        check_restores(cluster, service, token)
        check_waiting_for_threads(cluster)
        check_full_port(cluster, token)


if __name__ == "__main__":
    main()
