"""Tests emergency reads with service principals that log in, over RPC and over HTTPS.

Usage: test_emergency.py KLUISD KLUIS [CASE]
"""
import base64
import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import urllib.parse
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_issuers import Key  # noqa: E402
from three_nodes import DOMAIN, SUBSCRIPTION, Cluster, Https, Link, base64url, free_ports, run, until  # noqa: E402

AGE = "x-kluis-emergency-age-ms"
UNAVAILABLE = 6
ISSUER = "https://ci.kluis.test"


class Sites(Cluster):
    """Has two paired regions: with one node each and a witness as node 3, or with two nodes each."""

    def __init__(self, programs, witness):
        super().__init__(*programs)
        self.regions = {1: "west", 2: "east", **({3: "hill"} if witness else {4: "west", 5: "east"})}
        ports = iter(free_ports(4 * len(self.regions)))
        self.ports = {n: {use: next(ports) for use in ("client", "peer", "https", "metrics")} for n in self.regions}
        self.links = {(a, b): Link(self.ports[b]["peer"]) for a in self.regions for b in self.regions if a != b}
        self.env["KLUIS_ENDPOINT"] = f"{self.endpoint(1)},{self.endpoint(2)}"

    def configuration(self, n, token_sha256):
        nodes = "".join(
            f"[node n{i}]\nid = {i}\nregion = {region}\nclient_address = {self.endpoint(i)}\n"
            f"peer_address = {self.links[n, i].address if i != n else '127.0.0.1:%d' % self.ports[n]['peer']}\n"
            f"witness = {'yes' if i == 3 else 'no'}\n" for i, region in self.regions.items())
        serving = f"seal_file = seal\nlisten_https = 127.0.0.1:{self.ports[n]['https']}\n"
        return f"""[cluster]
name = example
geography = europe
subscription = {SUBSCRIPTION}
domain = {DOMAIN}
election_timeout_ms = 400
emergency_reads = off
[this]
node = n{n}
data_dir = data-{n}
ca_file = ca/ca.crt
cert_file = ca/n{n}.crt
key_file = ca/n{n}.key
listen_metrics = 127.0.0.1:{self.ports[n]['metrics']}
{serving if n != 3 else ''}[principal operator]
token_sha256 = {token_sha256}
rights = *
[region west]
pair = east
[region east]
pair = west
{'[region hill]' if 3 in self.regions else ''}
{nodes}"""

    def create(self):
        hosts = ",".join(["127.0.0.1"] + [f"{name}.{DOMAIN}" for name in ("*.vault", "management", "login")])
        self.kluisd("--make-ca", "ca", "--cluster", "example")
        self.kluisd("--make-seal", "seal")
        token_sha256 = self.kluisd("--make-token", "token").strip()
        for n in self.regions:
            self.kluisd("--issue", "ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                        "--hosts", hosts)
            Path(f"n{n}.conf").write_text(self.configuration(n, token_sha256))
            self.kluisd("--init", "--config", f"n{n}.conf")
            self.start(n)
        until("the cluster to serve", lambda: self.succeeds("vault list"))
        self.await_level()
        self.service = self.kluis("principal create --name shop")
        Path("secret").write_text(self.service["password"])
        os.chmod("secret", 0o600)
        for region in "west", "east":
            self.kluis(f"vault create --name {region} --location {region} --enable-rbac-authorization")
            self.kluis(f"secret set --vault-name {region} --name db --value first")
        self.kluis(f"role assignment create --assignee {self.service['appId']} --scope /",
                   "--role", "Key Vault Administrator")
        self.kluis(f"role assignment create --assignee {self.service['appId']} --scope / --role Owner")
        until("a login", lambda: self.access_token(self.service, 1))

    def set_duration(self, n, duration):
        path = Path(f"n{n}.conf")
        lines = [f"emergency_reads = {duration}" if line.startswith("emergency_reads") else line
                 for line in path.read_text().splitlines()]
        path.write_text("\n".join(lines) + "\n")
        reloads = self.log(n).count("configuration reloaded")
        self.processes[n].send_signal(signal.SIGHUP)
        until("the reload", lambda: self.log(n).count("configuration reloaded") > reloads)

    def cut_off_west(self, cut=True):
        for pair, link in self.links.items():
            link.cut = cut and [self.regions[n] for n in pair].count("west") == 1

    def log(self, n):
        return Path(f"n{n}.log").read_text()

    def monitor(self, n, path):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[n]["metrics"])) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def probes(self, n):
        with contextlib.suppress(OSError):
            return self.monitor(n, "/readyz")[0], self.monitor(n, "/emergencyz")[0]

    def metric(self, n, name):
        return next(float(line.split()[-1]) for line in self.monitor(n, "/metrics")[1].splitlines()
                    if line.startswith(name + " "))

    def as_service(self, *nodes):
        """Returns the environment of a client that logs in, and knows only these nodes."""
        env = dict(self.env, KLUIS_ENDPOINT=",".join(map(self.endpoint, nodes)),
                   KLUIS_CLIENT_ID=self.service["appId"], KLUIS_CLIENT_SECRET_FILE="secret")
        del env["KLUIS_TOKEN_FILE"]
        return env

    def refuses(self, command, env):
        done = self.attempt(f"{command} --timeout 1", env)
        assert done.returncode == UNAVAILABLE, (command, done.returncode, done.stderr)
        return done.stderr

    def federated_token(self, n, external):
        form = {"grant_type": "client_credentials", "client_id": self.service["appId"], "client_assertion": external,
                "scope": f"https://vault.{DOMAIN}/.default"}
        with contextlib.closing(Https("login", self.ports[n]["https"], None).connection) as connection:
            connection.request("POST", "/adfs/oauth2/token", urllib.parse.urlencode(form),
                               {"Content-Type": "application/x-www-form-urlencoded"})
            return json.load(connection.getresponse())["access_token"]

    def https(self, n, vault, token, path, body=None):
        """Returns the status, the age header and the body of a response."""
        with contextlib.closing(self.vault(vault, n).connection) as connection:
            connection.request("POST" if body else "GET", f"{path}?api-version=7.4", body and json.dumps(body),
                               {"Authorization": f"Bearer {token}", "Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.getheader(AGE), json.load(response)


def claims(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def trust(c, keys, env):
    Path("jwks.json").write_text(json.dumps({"keys": [key.jwk for key in keys]}))
    c.kluis(f"trust set --name ci --issuer {ISSUER} --audience vault --jwks jwks.json", env=env)


def start_agent(c, name, *nodes):
    Path(f"{name}.json").write_text(json.dumps({"vault": "west", "files": [{"secret": "db", "path": name}]}))
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen([c.kluis_path, "agent", "--config", f"{name}.json"], env=c.as_service(*nodes),
                                stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def holds(path, text):
    return Path(path).exists() and text in Path(path).read_text()


def reads_without_a_leader(c, n):
    """A client that starts now logs in, reads both regions' vaults, and is told the age."""
    token = until("an emergency login", lambda: c.access_token(c.service, n))
    assert "cred" in claims(token)
    for vault in "west", "east":
        secret = c.kluis(f"secret show --vault-name {vault} --name db", env=c.as_service(n))
        assert secret["value"] == "first" and secret["staleRead"]["ageMs"] >= 5000, secret
        status, age_ms, secret = c.https(n, vault, token, "/secrets/db")
        assert (status, secret["value"]) == (200, "first") and int(age_ms) >= 5000
    return token


def serves_reads_only(c, token):
    alone = c.as_service(1)
    assert [s["name"] for s in c.kluis("secret list --vault-name west", env=alone)] == ["db"]
    assert len(c.kluis("vault list", env=alone)) == 2
    digest = {"alg": "ES256", "value": base64url(bytes(32))}
    status, age_ms, signature = c.https(1, "west", token, "/keys/signer/sign", digest)
    assert status == 200 and age_ms and signature["value"]
    status, age_ms, _ = c.https(1, "west", token, "/secrets/missing")
    assert status == 404 and age_ms
    assert "emergency read" in c.attempt("secret show --vault-name west --name missing", alone).stderr
    done = c.attempt("exec --vault-name west --secrets DB=db -- printenv DB", alone)
    assert done.stdout == "first\n" and "without a leader" in done.stderr, done
    done = c.attempt(f"login --service-principal -u {c.service['appId']} --password-file secret",
                     dict(alone, HOME=os.path.abspath("home"), XDG_CONFIG_HOME=os.path.abspath("home")))
    assert "kluis login: stale: at most" in done.stderr, done
    Path("same.env").write_text("db=first\n")
    for command in ("secret set --vault-name west --name db --value lost",
                    "login --username ann --password a-long-password",
                    "secret backup --vault-name west --name db --file backup",
                    "secret show --vault-name west --name db --consistency quorum",
                    "secret import --vault-name west --file same.env"):
        c.refuses(command, alone)


def shows_the_mode(c):
    assert c.metric(1, "kluis_emergency_reads") == 1 and c.metric(1, "kluis_emergency_age_seconds") >= 5
    assert c.metric(1, "kluis_emergency_answers_total") > 0
    status = json.loads(c.attempt("cluster status --timeout 2 -o json", c.as_service(1)).stdout)
    assert "emergency_reads" in [problem["kind"] for problem in status["nodes"][0]["problems"]], status
    assert "emergency reads have started" in c.log(1)
    marked = [line for line in Path("data-1/audit.log").read_text().splitlines() if '"emergency"' in line]
    for method in "Identity/Token", "Secrets/Get", "Keys/Sign":
        assert any(method in line and "age_ms" in line for line in marked), method


def site_alone(programs):
    """West is cut off from east and the witness, which continue and revoke a credential. Then they fail."""
    with Sites(programs, witness=True) as c, contextlib.ExitStack() as agents:
        c.create()
        c.kluis("key create --vault-name west --name signer --kty EC")
        app = c.service["appId"]
        leaked = c.kluis(f"principal credential add --id {app} --display-name leaked")
        leaked_id = next(one["keyId"] for one in c.kluis(f"principal show --id {app}")["credentials"]
                         if one["displayName"] == "leaked")
        keys = [Key("kept"), Key("withdrawn")]
        trust(c, keys, c.env)
        for subject in "kept", "removed":
            c.kluis(f"principal credential add --id {app} --issuer ci --subject {subject}")
        c.kluis("principal create --name ann --kind user --password a-long-password")
        for n in c.regions:
            c.set_duration(n, "1h")
        until("all nodes to be ready", lambda: all(c.probes(n) == (200, 200) for n in c.regions))
        assert "cred" not in claims(c.access_token(leaked, 1))
        c.cut_off_west()
        east = dict(c.env, KLUIS_ENDPOINT=c.endpoint(2))
        c.kluis("secret set --vault-name west --name db --value second", env=east)
        c.kluis(f"principal credential remove --id {app} --key-id {leaked_id} --keep-tokens", env=east)
        c.kluis(f"principal credential remove --id {app} --issuer ci --subject removed --keep-tokens", env=east)
        trust(c, keys[:1], east)
        until("emergency reads", lambda: c.probes(1) == (503, 200))
        until("the east to be ready", lambda: c.probes(2) == (200, 200))
        assert c.metric(2, "kluis_emergency_reads") == 0

        # The library finds the node with a leader, even if it was given only the other one. It waits for
        # new connections only briefly, so a busy machine may need another attempt.
        for env in c.as_service(1, 2), c.as_service(1):
            until("a current read", lambda env=env: c.kluis("secret show --vault-name west --name db --query value",
                                                            env=env) == "second")
        # The revoked credential still works in the west, but its token does not work elsewhere.
        kept, revoked = c.access_token(c.service, 1), c.access_token(leaked, 1)
        assert c.https(1, "west", revoked, "/secrets/db")[0] == 200
        assert c.https(2, "west", revoked, "/secrets/db")[0] == 401
        assert c.https(2, "west", kept, "/secrets/db")[:2] == (200, None)
        for key, subject, status in (keys[0], "kept", 200), (keys[0], "removed", 401), (keys[1], "kept", 401):
            token = c.federated_token(1, key.token(ISSUER, sub=subject))
            assert [c.https(n, "west", token, "/secrets/db")[0] for n in (1, 2)] == [200, status], (key.kid, subject)

        agents.callback((running := start_agent(c, "running", 1, 2)).kill)
        until("the agent's file", lambda: holds("running", "second"))
        c.kill(2)
        c.kill(3)
        serves_reads_only(c, reads_without_a_leader(c, 1))
        shows_the_mode(c)

        # No agent goes back to the older value, but one without a file takes it.
        running.send_signal(signal.SIGHUP)
        Path("restarted").write_text("second")
        for name in "restarted", "new":
            agents.callback(start_agent(c, name, 1, 2).kill)
        until("the agents", lambda: holds("running.log", "is kept") and holds("restarted.log", "ready")
              and holds("new", "first"))
        assert holds("running", "second") and holds("restarted", "second")

        c.set_duration(1, "6s")
        until("the data to be too old", lambda: c.probes(1) == (503, 503))
        until("the reason", lambda: "older than emergency_reads" in c.refuses(
            "secret show --vault-name west --name db", dict(c.env, KLUIS_ENDPOINT=c.endpoint(1))))
        c.set_duration(1, "1h")

        c.cut_off_west(False)
        c.start(2)
        until("a leader", lambda: c.probes(1) == (200, 200))
        until("the agent to catch up", lambda: holds("new", "second"))
        status, age_ms, secret = c.https(1, "west", kept, "/secrets/db")
        assert (status, age_ms, secret["value"]) == (200, None, "second")
        assert c.https(1, "west", revoked, "/secrets/db")[0] == 401
        assert c.metric(1, "kluis_emergency_reads") == 0


def two_regions(programs):
    """Without a witness, neither side of a cut has a leader. Both serve reads, until a node restarts."""
    with Sites(programs, witness=False) as c:
        c.create()
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
            "/CN=shop", "-keyout", "shop.pem", "-out", "shop.crt")
        c.kluis(f"principal credential add --id {c.service['appId']} --certificate shop.crt")
        Path("shop.pem").write_text(Path("shop.pem").read_text() + Path("shop.crt").read_text())
        for n in 1, 4:
            c.set_duration(n, "1h")
        until("all nodes to be ready", lambda: all(c.probes(n) == (200, 200) for n in c.regions))
        c.cut_off_west()
        until("emergency reads", lambda: c.probes(1) == c.probes(4) == (503, 200))
        token = reads_without_a_leader(c, 1)
        signed = dict(c.as_service(1), KLUIS_CLIENT_CERTIFICATE_FILE="shop.pem")
        del signed["KLUIS_CLIENT_SECRET_FILE"]
        assert c.kluis("secret show --vault-name east --name db", env=signed)["value"] == "first"

        # The setting is off in the east, where the operator turns it on during the outage.
        assert c.probes(2) == (503, 503) and c.metric(2, "kluis_emergency_answers_total") == 0
        c.set_duration(2, "1h")
        until("emergency reads", lambda: c.probes(2) == (503, 200))
        reads_without_a_leader(c, 2)

        c.kill(1)
        c.start(1)
        until("the restarted node", lambda: "heard no leader since it started" in c.log(1))
        assert c.probes(1) == (503, 503)
        assert c.kluis("secret show --vault-name west --name db", env=c.as_service(1, 4))["staleRead"]["nodeId"] == 4
        status, age_ms, _ = c.https(1, "west", token, "/secrets/db")  # The gateway asks the other node of its site.
        assert status == 200 and age_ms and c.metric(1, "kluis_emergency_answers_total") == 0


def survivors_of_different_ages(programs):
    """Node 1 misses some changes, and then survives with node 4, which has them."""
    with Sites(programs, witness=False) as c:
        c.create()
        for n in 1, 4:
            c.set_duration(n, "1h")
        fired = c.kluis("principal create --name fired")
        fired_token = until("a login", lambda: c.access_token(fired, 1))
        until("all nodes to be ready", lambda: all(c.probes(n) == (200, 200) for n in c.regions))
        for pair, link in c.links.items():
            link.cut = 1 in pair
        c.env["KLUIS_ENDPOINT"] = c.endpoint(4)
        c.kluis("secret set --vault-name west --name db --value second")
        c.kluis(f"principal update --id {fired['appId']} --enabled false")
        hired = c.kluis("principal create --name hired")
        c.kluis(f"role assignment create --assignee {hired['appId']} --scope /", "--role", "Key Vault Administrator")
        until("node 4 to have all changes",
              lambda: c.https(4, "west", c.access_token(hired, 4), "/secrets/db")[0] == 200)
        c.kill(2)
        c.kill(5)
        until("emergency reads", lambda: all(f"out of date group={g} " in c.log(4) for g in (0, 1, 2)))
        c.links[1, 4].cut = c.links[4, 1].cut = False
        until("node 1 to defer", lambda: all(f"has newer data group={g} node=4" in c.log(1) for g in (0, 1, 2)))

        show = "secret show --vault-name west --name db"
        secret = c.kluis(show, env=c.as_service(1))
        assert (secret["value"], secret["staleRead"]["nodeId"]) == ("second", 4), secret
        status, age_ms, secret = c.https(1, "west", c.access_token(hired, 1), "/secrets/db")
        assert (status, secret["value"]) == (200, "second") and age_ms
        assert c.access_token(fired, 1) is None and c.https(1, "west", fired_token, "/secrets/db")[0] == 401
        assert c.probes(1) == c.probes(4) == (503, 200)
        assert "node 4 has newer data" in c.attempt("cluster status --timeout 2 -o json", c.as_service(1)).stdout

        c.kill(4)
        assert c.kluis(show, env=c.as_service(1))["value"] == "first"


def removed_node(programs):
    """A node is removed while it is cut off. It stops serving when it reaches one member that says so."""
    with Sites(programs, witness=False) as c:
        c.create()
        c.set_duration(1, "1h")
        until("all nodes to be ready", lambda: all(c.probes(n) == (200, 200) for n in c.regions))
        for pair, link in c.links.items():
            link.cut = 1 in pair
        others = dict(c.env, KLUIS_ENDPOINT=c.endpoint(2))
        until("emergency reads", lambda: c.metric(1, "kluis_emergency_reads") == 1)
        c.kluis("cluster remove-node --node-id 1", env=others)
        c.links[1, 2].cut = False
        until("the refusal", lambda: "was removed from the cluster" in c.log(1))
        c.links[1, 2].cut = True
        until("the end of emergency reads", lambda: c.probes(1) == (503, 503))
        assert c.metric(1, "kluis_emergency_reads") == 0
        assert "reports that this node was removed" in c.log(1)


def main():
    programs = [os.path.realpath(program) for program in sys.argv[1:3]]
    for case in site_alone, two_regions, survivors_of_different_ages, removed_node:
        if sys.argv[3:] in ([], [case.__name__]):
            case(programs)
            print(f"passed: {case.__name__}")


if __name__ == "__main__":
    main()
