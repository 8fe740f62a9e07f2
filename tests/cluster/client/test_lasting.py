"""test_lasting.py KLUISD KLUIS SERVICE: keeps three clients running through the manual's maintenance procedures.

The clients are a C service (lasting_service.c), `kluis agent` and an HTTPS client. They start once, and log in as a
service principal. After each of STEPS the test writes a new value, which every client must see.

The test also fails if a call of the service fails, or if the agent prints anything except `ready` and `wrote`. The
HTTPS client logs in after status 401, and tries the next node after 503 or a lost connection. It must get no other
error, and an answer at least every two minutes.
"""
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, NODES, PATIENCE_S, Cluster, free_ports, until  # noqa: E402

ACTIVITIES = ("read", "stale", "write", "events", "cached")
LATER_NODES = (4, 5, 6)


def text(path):
    with contextlib.suppress(FileNotFoundError):
        return Path(path).read_text()
    return ""


def replace(path, content):
    Path("new-file").touch(0o600)
    Path("new-file").write_text(content)
    os.rename("new-file", path)


class Trial(Cluster):
    """The trial cluster of deploy/docs/installing.md, on free ports. Each node has its own folder."""

    def __init__(self, kluisd, kluis):
        super().__init__(kluisd, kluis)
        self.ports.update({n: dict(zip(("client", "peer", "https"), free_ports(3))) for n in LATER_NODES})
        self.env["KLUIS_TOKEN_FILE"] = "operator.token"

    def endpoint(self, n):
        return f"127.0.0.1{n}:{self.ports[n]['client']}"

    def peer(self, n):
        return f"127.0.0.1{n}:{self.ports[n]['peer']}"

    def create(self):
        self.kluisd("--make-cluster", os.path.abspath("trial"), "--cluster", "example", "--domain", DOMAIN,
                    *(word for n in NODES for word in ("--node", f"n{n},west,127.0.0.1{n}")))
        os.chdir("trial")
        shutil.copy("operator.token", "token")
        for n in NODES:
            config = re.sub(r"listen_metrics.*\n", "", text(f"n{n}/kluisd.conf"))
            config = config.replace(f"127.0.0.1{n}:7443", f"127.0.0.1:{self.ports[n]['https']}")
            for i in NODES:
                config = config.replace(f"127.0.0.1{i}:7400", self.endpoint(i))
                config = config.replace(f"127.0.0.1{i}:7401", self.peer(i))
            Path(f"n{n}.conf").write_text(config)
            self.kluisd("--init", "--config", f"n{n}.conf")
            self.start(n)
        self.await_level()
        self.healthy()

    def healthy(self):
        def health():
            return subprocess.run([self.kluis_path, "cluster", "status", "--query", "health"], env=self.env,
                                  stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout.strip()
        until("the cluster to be healthy", lambda: health() == "all is well", health)

    def stop(self, n):
        self.processes[n].terminate()
        assert self.processes.pop(n).wait() == 0

    def reload(self, nodes=NODES):
        for n in nodes:
            before = text(f"n{n}.log").count("certificate in use")
            self.processes[n].send_signal(signal.SIGHUP)
            until(f"node {n} to reload", lambda: text(f"n{n}.log").count("certificate in use") > before)

    def reissue(self, ca, name, nodes):
        """Renews a certificate with that CA, and installs it on the nodes."""
        if ca != "ca":
            shutil.copy(f"ca/{name}.crt", ca)
        self.kluisd("--issue", ca, "--name", name, "--renew")
        for n in nodes:
            for suffix in "crt", "key":
                shutil.copy(f"{ca}/{name}.{suffix}", f"n{n}")
        self.reload(nodes)


class HttpsClient(threading.Thread):
    """Reads the secret as an SDK behind a load balancer does. It logs in after a 401, and repeats a request at the next
    node after a lost connection or a 503. It reads its files for each login and each connection."""

    def __init__(self, cluster, client_id):
        super().__init__(daemon=True)
        self.cluster, self.client_id = cluster, client_id
        self.value, self.failure, self.stopping = None, None, False
        self.node, self.session, self.token = 0, None, None

    def attempt(self):
        if self.session is None:
            nodes = sorted(self.cluster.processes.copy())
            self.node = next((n for n in nodes if n > self.node), nodes[0])
            self.session = self.cluster.vault("team", self.node)
        if self.token is None:
            self.token = self.cluster.access_token({"appId": self.client_id, "password": text("app.secret")}, self.node)
        self.session.headers["Authorization"] = f"Bearer {self.token}"
        status, answer = self.session.send("GET", "/secrets/db")
        assert status in (200, 401, 503), f"{status} {answer}"
        self.token = None if status == 401 else self.token
        return answer["value"] if status == 200 else None

    def read(self):
        with contextlib.suppress(OSError, http.client.HTTPException):
            if value := self.attempt():
                return value
        self.session.connection.close()
        self.session = None
        return None

    def run(self):
        try:
            while not self.stopping:
                self.value = until("an answer over HTTPS", self.read)
                time.sleep(0.05)
        except Exception as failure:
            self.failure = failure


class Clients(contextlib.AbstractContextManager):
    def __init__(self, cluster, service):
        self.cluster, self.writes = cluster, 0
        scope = cluster.kluis("vault create --name team --enable-rbac-authorization")["id"]
        self.write()
        made = cluster.kluis("principal create --name app")
        self.id = made["appId"]
        cluster.kluis(f"role assignment create --assignee {self.id} --scope {scope} --role",
                      "Key Vault Secrets Officer")
        replace("app.secret", made["password"])
        Path("agent.json").write_text(json.dumps({"vault": "team", "files": [{"secret": "db", "path": "db.txt"}]}))
        env = cluster.env | {"KLUIS_CLIENT_ID": self.id, "KLUIS_CLIENT_SECRET_FILE": "app.secret"}
        del env["KLUIS_TOKEN_FILE"]
        with open("service.log", "w") as log:
            self.service = subprocess.Popen([service], env=env, stdin=subprocess.PIPE, stdout=log, stderr=log)
        with open("agent.log", "w") as log:
            self.agent = subprocess.Popen([cluster.kluis_path, "agent", "--config", "agent.json", "--timeout", "60"],
                                          env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.https = HttpsClient(cluster, self.id)
        self.https.start()

    def __exit__(self, *_):
        self.https.stopping = True
        for process in self.service, self.agent:
            process.kill()
            process.wait()

    def write(self):
        self.writes += 1
        self.cluster.kluis(f"secret set --vault-name team --name db --value value-{self.writes}")
        return f"value-{self.writes}"

    def check_no_failure(self):
        assert "FAILED" not in text("service.log"), text("service.log")[-2000:]
        for line in text("agent.log").splitlines():
            assert re.fullmatch(r"kluis agent: (ready|wrote \S*db.txt)", line), f"the agent printed: {line}"
        assert self.https.failure is None, f"the HTTPS client failed: {self.https.failure}"

    def behind(self, value):
        """Returns the clients that have not seen the value yet."""
        self.check_no_failure()
        assert self.service.poll() is None and self.agent.poll() is None, "the service or the agent has ended"
        lines = text("service.log").splitlines()
        seen = {name: f"{name} {value}" in lines for name in ACTIVITIES}
        seen.update(agent=text("db.txt") == value, https=self.https.value == value)
        return [name for name in seen if not seen[name]]

    def see_a_new_value(self):
        value = self.write()
        until(f"{value} to reach", lambda: not self.behind(value), lambda: self.behind(value))

    def stop(self):
        self.https.stopping = True
        self.https.join()
        self.service.stdin.close()
        self.agent.terminate()
        assert (self.service.wait(PATIENCE_S), self.agent.wait(PATIENCE_S)) == (0, 0)
        self.check_no_failure()


def certificate_renewal(cluster, _):
    cluster.kluisd("--make-ca", "ca", "--renew")
    for n in NODES:
        shutil.copy("ca/ca.crt", f"n{n}")
        cluster.reissue("ca", f"n{n}", [n])
    cluster.reissue("ca", "https", NODES)


def change_of_the_ca(cluster, clients):
    cluster.kluisd("--make-ca", "new-ca", "--cluster", "example")
    for folder in ("ca", *(f"n{n}" for n in NODES)):
        with open(f"{folder}/ca.crt", "a") as file:
            file.write(text("new-ca/ca.crt"))
    cluster.reload()
    for n in NODES:
        cluster.reissue("new-ca", f"n{n}", [n])
    cluster.reissue("new-ca", "https", NODES)
    clients.see_a_new_value()
    for n in NODES:
        shutil.copy("new-ca/ca.crt", f"n{n}")
    cluster.reload()
    shutil.copytree("new-ca", "ca", dirs_exist_ok=True)  # This rewrites the clients' file in place.


def new_client_secret(cluster, clients):
    old, = cluster.kluis(f"principal show --id {clients.id}")["credentials"]
    replace("app.secret", cluster.kluis(f"principal credential add --id {clients.id}")["password"])
    cluster.kluis(f"principal credential remove --id {clients.id} --key-id {old['keyId']} --keep-tokens")


def revoked_tokens(cluster, clients):
    for _ in range(2):
        before = clients.https.token
        cluster.kluis("operator rotate-key --revoke")
        clients.see_a_new_value()
        assert clients.https.token != before


def reseal(cluster, _):
    cluster.kluisd("--make-seal", "new-seal")
    replace("proof", cluster.kluisd("--operator-token", "seal"))
    cluster.kluis("operator reseal --provider file --file new-seal --proof-file proof")
    for n in NODES:
        shutil.copy("new-seal", f"n{n}/seal")
    cluster.reload()


def rolling_restart(cluster, _):
    for n in NODES:
        cluster.stop(n)
        cluster.start(n)
        cluster.healthy()


def vault_move(cluster, _):
    cluster.kluis("region update --name west --shards 2")
    assert cluster.kluis("vault move --name team --group 2")["phase"] == "done"


def replacement_of_every_node(cluster, clients):
    for n in NODES:
        cluster.stop(n)
        shutil.rmtree(f"n{n}/data")
        cluster.kluisd("--join", "--config", f"n{n}.conf")
        cluster.start(n)
        cluster.kluis(f"cluster replace-node --node-id {n}")
        cluster.healthy()
        clients.see_a_new_value()


def add_node(cluster, n, member):
    shutil.copytree(f"n{member}", f"n{n}", ignore=shutil.ignore_patterns("data"))
    cluster.kluisd("--issue", "ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                   "--hosts", f"127.0.0.1{n}")
    Path(f"n{n}.conf").write_text(f"""[cluster]
name = example
domain = {DOMAIN}
[this]
node = n{n}
join = {cluster.peer(member)}
data_dir = n{n}/data
ca_file = n{n}/ca.crt
cert_file = ca/n{n}.crt
key_file = ca/n{n}.key
seal_file = n{n}/seal
https_cert_file = n{n}/https.crt
https_key_file = n{n}/https.key
listen_https = 127.0.0.1:{cluster.ports[n]['https']}
[node n{n}]
id = {n}
region = west
client_address = {cluster.endpoint(n)}
peer_address = {cluster.peer(n)}
[principal{text("n1.conf").split("[principal")[1]}""")
    cluster.kluisd("--join", "--config", f"n{n}.conf")
    cluster.start(n)
    cluster.kluis(f"cluster add-node --node-id {n} --name n{n} --region west --client-address {cluster.endpoint(n)} "
                  f"--peer-address {cluster.peer(n)}")


def new_addresses_for_every_node(cluster, _):
    """Leaves none of the endpoints that the service and the agent were configured with."""
    for old, new in zip(NODES, LATER_NODES):
        add_node(cluster, new, old)
        cluster.env["KLUIS_ENDPOINT"] = ",".join(cluster.endpoint(n) for n in cluster.processes if n != old)
        cluster.kluis(f"cluster remove-node --node-id {old}")
        assert cluster.processes[old].wait(PATIENCE_S) == 8
        del cluster.processes[old]
        cluster.healthy()


STEPS = (certificate_renewal, change_of_the_ca, new_client_secret, revoked_tokens, reseal, rolling_restart, vault_move,
         replacement_of_every_node, new_addresses_for_every_node)


def main():
    service = os.path.realpath(sys.argv[3])
    with Trial(*sys.argv[1:3]) as cluster:
        cluster.create()
        with Clients(cluster, service) as clients:
            clients.see_a_new_value()
            for step in STEPS:
                began = time.monotonic()
                step(cluster, clients)
                cluster.healthy()
                clients.see_a_new_value()
                print(f"{step.__name__.replace('_', ' ')}: passed in {time.monotonic() - began:.1f} s", flush=True)
            clients.stop()


if __name__ == "__main__":
    main()
