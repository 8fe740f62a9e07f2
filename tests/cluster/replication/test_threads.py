"""test_threads.py KLUISD KLUIS SERVICE: keeps the threads of real nodes busy, so that ThreadSanitizer sees their races.

Clients log in over RPC and HTTPS, and keep calling through each of STEPS and through a shutdown. Other tests check the
answers. Here a call may fail, but every client must succeed again after each step.
"""
import contextlib
import http.client
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, PATIENCE_S, STEADY_LEADER, Cluster, base64url, free_ports, until  # noqa: E402

PAUSE_S = 0.3  # The pause between the calls of each thread of a client.
BURST_SESSIONS = 8
SERVICE_THREADS = 5  # See client/lasting_service.c.


class Nodes(Cluster):
    """Also serves metrics, makes scheduled backups, and shreds old data while the test runs."""

    cluster_settings = STEADY_LEADER + "shred_within = 10s\n"

    def configuration(self, n, token_sha256):
        self.ports[n]["metrics"], = free_ports(1)
        os.makedirs("backups", exist_ok=True)
        return super().configuration(n, token_sha256).replace("[this]\n", f"""[this]
audit_file = audit-{n}.log
backup_dir = {os.getcwd()}/backups
listen_metrics = 127.0.0.1:{self.ports[n]['metrics']}
""")

    def start(self, n):
        # A node runs kluis for a scheduled backup.
        super().start(n, env=dict(os.environ, PATH=f"{Path(self.kluis_path).parent}:{os.environ['PATH']}"))

    def kluis(self, command, *words, env=None):
        return super().kluis(command, *words, "--timeout", "60", env=env)

    def check_running(self):
        assert all(process.poll() is None for process in self.processes.values()), self.last_log_lines()


class HttpsClient(threading.Thread):
    """Repeats a session with one node: a login, calls for secrets and keys, and a request for the metrics."""

    def __init__(self, cluster, principal, n):
        super().__init__(daemon=True)
        self.cluster, self.principal, self.n = cluster, principal, n
        self.value, self.failure, self.stopping = None, None, False

    def session(self, pause_s):
        """Returns the value of the secret db."""
        vault = self.cluster.vault("team", self.n)
        vault.headers["Authorization"] = f"Bearer {self.cluster.access_token(self.principal, self.n)}"
        with contextlib.closing(vault.connection):
            for request in (("PUT", f"/secrets/of-node-{self.n}", {"value": "x" * 2000}),
                            ("POST", "/keys/signer/sign", {"alg": "ES256", "value": base64url(bytes(32))}),
                            ("GET", "/secrets"), ("GET", "/secrets/db")):
                time.sleep(pause_s)
                answer = vault.ask(*request)
        metrics = http.client.HTTPConnection("127.0.0.1", self.cluster.ports[self.n]["metrics"], PATIENCE_S)
        with contextlib.closing(metrics):
            metrics.request("GET", "/metrics")
            assert b"kluis_" in metrics.getresponse().read()
        return answer["value"]

    def attempt(self, pause_s=0):
        try:
            self.value = self.session(pause_s)
        except (AssertionError, OSError, ValueError, http.client.HTTPException) as failure:
            self.failure = failure
            time.sleep(pause_s)

    def run(self):
        while not self.stopping:
            self.attempt(PAUSE_S)


class Clients(contextlib.AbstractContextManager):
    """A C service that uses RPC, and an HTTPS client for each node."""

    def __init__(self, cluster, service):
        self.cluster = cluster
        scope = cluster.kluis("vault create --name team --enable-rbac-authorization")["id"]
        cluster.kluis("secret set --vault-name team --name db --value first")
        cluster.kluis("key create --vault-name team --name signer --kty EC")
        app = cluster.kluis("principal create --name app")
        cluster.kluis(f"role assignment create --assignee {app['appId']} --scope {scope} --role",
                      "Key Vault Administrator")
        Path("app.secret").touch(0o600)
        Path("app.secret").write_text(app["password"])
        env = cluster.env | {"KLUIS_CLIENT_ID": app["appId"], "KLUIS_CLIENT_SECRET_FILE": "app.secret"}
        del env["KLUIS_TOKEN_FILE"]
        with open("service.log", "w") as log:
            self.service = subprocess.Popen([service, str(int(PAUSE_S * 1000))],
                                            env=env, stdin=subprocess.PIPE, stdout=log)
        self.https = [HttpsClient(cluster, app, n) for n in NODES]
        for client in self.https:
            client.start()

    def __exit__(self, *_):
        for client in self.https:
            client.stopping = True
        self.service.kill()
        self.service.wait()

    def burst(self):
        """Runs many sessions at once. The dispatcher's lock orders calls that do not overlap, and hides their races."""
        for client in self.https:
            with ThreadPoolExecutor(BURST_SESSIONS) as pool:
                list(pool.map(HttpsClient.attempt, [client] * BURST_SESSIONS))

    def have_seen(self, value):
        self.cluster.check_running()
        assert self.service.poll() is None, "the service has ended"
        return (len({line for line in Path("service.log").read_text().splitlines() if line.endswith(f" {value}")})
                == SERVICE_THREADS and all(c.value == value for c in self.https if c.n in self.cluster.processes))

    def see(self, value):
        self.cluster.kluis(f"secret set --vault-name team --name db --value {value}")
        until(f"the clients to see {value}", lambda: self.have_seen(value),
              lambda: ([(c.value, c.failure) for c in self.https], Path("service.log").read_text()[-1000:]))


def failover(cluster):
    cluster.lead(1)
    cluster.kill(1)


def rejoin(cluster):
    cluster.start(1)


def reload(cluster):
    def reloads(n):
        return Path(f"n{n}.log").read_text().count("certificate in use")

    for n in NODES:
        before = reloads(n)
        cluster.kluisd("--issue", "ca", "--name", f"n{n}", "--renew")
        os.rename(f"audit-{n}.log", f"audit-{n}.old")
        cluster.processes[n].send_signal(signal.SIGHUP)
        until(f"node {n} to reload", lambda: reloads(n) > before, cluster.last_log_lines)


def backup(cluster):
    def has_ended():
        return (list(Path("backups").glob("*.vault"))
                or cluster.kluis("vault show --name team")["properties"]["backupSchedule"]["failure"])

    cluster.kluis("vault schedule-backup --name team --every 24h")
    cluster.kluis("cluster backup --file example.cluster")
    outcome = until("the scheduled backup", has_ended)
    assert list(Path("backups").glob("*.vault")), outcome


def rotation(cluster):
    cluster.kluis("key rotate --vault-name team --name signer")
    cluster.kluis("vault rotate-key --name team")
    cluster.kluis("operator rotate")
    cluster.kluis("operator rotate-key --revoke")  # The service must log in again.


def move(cluster):
    cluster.kluis("region update --name west --shards 2")
    assert cluster.kluis("vault move --name team --group 2")["phase"] == "done"


def shut_down(cluster):
    """Stops one node that can hand over to the others, and then both of those at once."""
    for nodes in NODES[:1], NODES[1:]:
        for n in nodes:
            cluster.processes[n].terminate()
        for n in nodes:
            assert cluster.processes[n].wait(PATIENCE_S) == 0, cluster.last_log_lines()


STEPS = (failover, rejoin, reload, backup, rotation, move)


def main():
    service = os.path.realpath(sys.argv[3])
    with Nodes(*sys.argv[1:3]) as cluster:
        cluster.create()
        with Clients(cluster, service) as clients:
            clients.see("at-the-start")
            clients.burst()
            for step in STEPS:
                began = time.monotonic()
                step(cluster)
                clients.see(f"after-the-{step.__name__}")
                print(f"{step.__name__}: passed in {time.monotonic() - began:.1f} s", flush=True)
            shut_down(cluster)


if __name__ == "__main__":
    main()
