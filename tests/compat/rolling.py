"""rolling.py KLUISD KLUIS: upgrades a cluster of the last release one node at a time, while services log in, write and
read over RPC and HTTPS. Old and new nodes lead each group in turn, the cluster returns to the old release once, and
then its feature level is raised. No command may fail, and a withdrawal must hold on every node at once.
"""
import contextlib
import http.client
import itertools
import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from releases import LAST, LastRelease, install, upgrade
from signing import sign
from three_nodes import NODES, STEADY_LEADER, Cluster, run, until

PAUSE_S = 0.3


class Load:
    """Each writer logs in again for each call, and reads every secret that it has written."""

    def __init__(self, cluster, commands):
        self.cluster, self.stop = cluster, threading.Event()
        self.service = cluster.kluis("principal create --name writer")
        cluster.kluis(f"role assignment create --assignee {self.service['appId']} --scope / --role",
                      "Key Vault Secrets Officer")
        until("the first login", lambda: cluster.access_token(self.service, 1))
        self.nodes = itertools.cycle(NODES)
        self.writers = {"https": self.over_https, **{name: self.over_rpc(path) for name, path in commands.items()}}
        self.written = dict.fromkeys(self.writers, 0)

    def over_rpc(self, kluis):
        env = dict(self.cluster.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=self.service["appId"],
                   KLUIS_CLIENT_SECRET=self.service["password"])

        def write(name):
            secret = f"--vault-name team --name {name} --timeout 60".split()
            run(kluis, "secret", "set", *secret, "--value", name, env=env)
            assert run(kluis, "secret", "show", *secret, "--query", "value", env=env).strip() == name

        return write

    def request(self, *request):
        """Sends a request to the next node. Returns None if a client would repeat it."""
        n = next(self.nodes)
        https = self.cluster.vault("team", n)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(https.connection):
            if token := self.cluster.access_token(self.service, n):
                https.headers["Authorization"] = f"Bearer {token}"
                status, body = https.send(*request)
                assert status in (200, 503, 504), (n, request, status, body)
                return body.get("value")
        return None

    def over_https(self, name):
        until("a write", lambda: self.request("PUT", f"/secrets/{name}", {"value": name}))
        assert until("a read", lambda: self.request("GET", f"/secrets/{name}")) == name

    def keep_writing(self, writer):
        while not self.stop.wait(PAUSE_S):
            self.writers[writer](f"{writer}-{self.written[writer]}")
            self.written[writer] += 1

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor() as pool:
            self.threads = [pool.submit(self.keep_writing, writer) for writer in self.writers]
            try:
                yield
            finally:
                self.stop.set()
        for thread in self.threads:
            thread.result()

    def await_progress(self):
        """Waits until each writer has begun and finished another secret."""
        goal = {writer: count + 2 for writer, count in self.written.items()}
        until("the writers", lambda: any(thread.done() and thread.result() for thread in self.threads)
              or all(self.written[writer] >= count for writer, count in goal.items()))

    def check_nothing_is_lost(self):
        stored = {item["id"].rsplit("/", 1)[1] for item in self.cluster.vault("team", 1).list("/secrets")}
        assert stored == {"db"} | {f"{writer}-{i}" for writer, count in self.written.items() for i in range(count)}


def check_withdrawals(cluster, reader):
    def read(n):
        https = cluster.vault("team", n)
        https.headers["Authorization"] = f"Bearer {token}"
        status = https.send("GET", "/secrets/db")[0]
        return status < 500 and status

    def logs_in(n):
        """A node that does not lead the metadata group passes the call on."""
        login = {"client_id": reader["appId"], "secret": reader["password"]}
        status = cluster.call_node(n, "Identity/Token", login, metadata=[], forward=True).get("status", "OK")
        return status in ("OK", "UNAUTHENTICATED") and status

    def expect(answer, call):
        for n in NODES:
            assert until("an answer", lambda: call(n)) == answer, (n, answer)

    token = until("a login", lambda: cluster.access_token(reader, 1))
    for verb, status in ("create", 200), ("delete", 403):
        cluster.kluis(f"role assignment {verb} --assignee reader --scope / --role", "Key Vault Secrets User")
        expect(status, read)
    for enabled, result in ("false", "UNAUTHENTICATED"), ("true", "OK"):
        cluster.kluis(f"principal update --id reader --enabled {enabled}")
        expect(result, logs_in)


def check_audit_pages(cluster):
    """Sends each page to another node, as a load balancer would."""
    https = cluster.vault("team", 1)
    for _ in range(400):
        https.ask("GET", "/secrets/db")
    path = "/auditrecords"
    for n in 1, 3, 2, 3:
        link = urlsplit(cluster.vault("team", n).ask("GET", path)["nextLink"])
        path = f"{link.path}?{link.query}"


def check_new_versions(cluster):
    """A new version keeps its protection, although old nodes ignore the flags for that."""
    def policy(name):
        kept = cluster.kluis(f"certificate show --vault-name pki --name {name}")["policy"]
        return kept["keyProperties"]["exportable"], kept["lifetimeActions"][0]["trigger"]["daysBeforeExpiry"]

    def add(words, name, env=None):
        return cluster.attempt(f"certificate {words} --vault-name pki --name {name}", env).returncode

    cluster.kluis("vault create --name pki")
    sign("root", "root")
    for name in "www", "root":
        Path(f"{name}.pem").write_text(sign(name, "root") + Path(f"{name}.key").read_text())
    for name, exportable in ("closed", False), ("silent", None):
        Path(f"{name}.json").write_text(json.dumps({
            "key_props": {"kty": "EC", "exportable": exportable}, "x509_props": {"subject": "CN=www"},
            "lifetime_actions": [{"action": "AutoRenew", "trigger": {"days_before_expiry": 9}}]}))
    for words in ("create -p closed.json", "create -p silent.json", "import -f www.pem",
                  "import -f root.pem -p silent.json"):
        assert (add(words, "kept"), policy("kept")) == (0, (False, 9)), words
    assert add('import -f www.pem -p {"key_props":{"kty":"RSA"}}', "other-key") == 10

    job = cluster.kluis("principal create --name importer")
    cluster.kluis("vault set-policy --name pki --spn importer --certificate-permissions import")
    env = dict(cluster.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=job["appId"], KLUIS_CLIENT_SECRET=job["password"])
    until("the first login", lambda: cluster.access_token(job, 1))
    assert (add("import -f www.pem", "first", env), add("import -f www.pem", "kept", env)) == (0, 10)

    for options in "--kty EC --curve P-384 --ops sign", "":
        key = cluster.kluis(f"key create --vault-name pki --name key {options}")["key"]
        assert (key["crv"], key["keyOps"]) == ("P-384", ["sign"]), key


def main():
    old = LastRelease()
    with Cluster(*sys.argv[1:3]) as cluster:
        def serve(*leaders):
            """Takes the leaders of the metadata group and of the vault's group."""
            print("leaders:", leaders, flush=True)
            for group, n in enumerate(leaders):
                until(f"node {n} to lead", lambda: cluster.succeeds(f"cluster move-leader --group {group} --to n{n}"))
            check_withdrawals(cluster, reader)
            load.await_progress()

        new, cluster.kluisd_path = cluster.kluisd_path, old.kluisd
        cluster.cluster_settings = STEADY_LEADER
        cluster.create()
        cluster.kluis("vault create --name team --enable-rbac-authorization")
        cluster.kluis("secret set --vault-name team --name db --value x")
        reader = cluster.kluis("principal create --name reader")
        check_new_versions(cluster)
        load = Load(cluster, {"old": old.kluis, "new": cluster.kluis_path})
        with load.running():
            install(cluster, new, 1)
            for leaders in (1, 1), (1, 2), (2, 1):
                serve(*leaders)
            install(cluster, new, 2)
            for leaders in (3, 3), (3, 1), (1, 3):
                serve(*leaders)
                done = upgrade(cluster)
                assert done.returncode == 4 and "n3" in done.stderr, done
            check_audit_pages(cluster)
            install(cluster, new, 3)
            serve(1, 2)
            install(cluster, old.kluisd, *NODES)
            serve(1, 2)
            install(cluster, new, *NODES)
            done = upgrade(cluster)
            assert done.returncode == 0 and f"raised from level {LAST}" in done.stdout, done
            serve(1, 2)
        load.check_nothing_is_lost()


if __name__ == "__main__":
    main()
