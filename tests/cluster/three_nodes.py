"""Runs a cluster of three nodes on loopback, for tests that use both the command line and HTTPS."""
import base64
import contextlib
import functools
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.path.append(str(TOP / "tests/compat/answers"))
from wire import Channel, Schema  # noqa: E402

DOMAIN = "kluis.test"
SUBSCRIPTION = "00000000-0000-4000-8000-000000000001"
NODES = (1, 2, 3)
PATIENCE_S = 120
# A setting for tests that assert which node leads. With the default, a stall of a second can cause an election.
STEADY_LEADER = "election_timeout_ms = 3000\n"


def until(what, condition, explain=str):
    end = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < end, f"timed out waiting for {what} {explain()}"
        time.sleep(0.1)
    return result


def run(*words, env=None):
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=env)
    assert done.returncode == 0, f"{' '.join(words)[:200]}: {done.stderr[:1000]}"
    return done.stdout


def pause(process):
    """Returns when all threads have stopped. After the signal, they run until one of them has handled it."""
    process.send_signal(signal.SIGSTOP)
    if process.returncode is None:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def base64url(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def free_ports(n):
    """Returns unused ports below the range that the kernel gives to outgoing connections.

    An abstract Unix socket reserves each port until this process ends, so that no other call, in any process, returns
    the port while its node is not running.
    """
    ports = []
    port = 20000 + os.getpid() % 1000 * 12
    while len(ports) < n:
        with socket.socket() as probe, socket.socket(socket.AF_UNIX) as reservation, contextlib.suppress(OSError):
            reservation.bind(f"\0kluis-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            reservation.detach()
            ports.append(port)
        port += 1
    return ports


class Link:
    """Relays and counts the connections to a node's port. It can delay their data, limit its rate, or be cut."""

    def __init__(self, port, bytes_per_s=None):
        self.port, self.bytes_per_s, self.cut = port, bytes_per_s, False
        self.connections, self.delay_s = 0, 0.0
        self.before_data = lambda: None  # The data of both directions waits for this function.
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            near = self.listener.accept()[0]
            with contextlib.suppress(OSError):
                far = socket.create_connection(("127.0.0.1", self.port))
                self.connections += 1
                for pair in (near, far), (far, near):
                    pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.relay, args=pair, daemon=True).start()
                continue
            near.close()

    def relay(self, source, target):
        with source, contextlib.suppress(OSError):
            while (data := source.recv(65536)) and not self.cut:
                self.before_data()
                if self.delay_s:
                    time.sleep(self.delay_s)
                if self.bytes_per_s:
                    time.sleep(len(data) / self.bytes_per_s)
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class Connection(http.client.HTTPSConnection):
    """Connects to loopback and verifies the certificate for the given host name."""

    def connect(self):
        plain = socket.create_connection(("127.0.0.1", self.port), PATIENCE_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock = ssl.create_default_context(cafile="ca/ca.crt").wrap_socket(plain, server_hostname=self.host)


class Https:
    """One connection to one host of one node, with the operator's token."""

    def __init__(self, host, port, version):
        self.connection = Connection(f"{host}.{DOMAIN}", port, context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        self.version = version
        self.headers = {"Authorization": f"Bearer {Path('token').read_text().strip()}",
                        "Content-Type": "application/json"}

    def send(self, method, path, body=None):
        """Returns the status and the body of the response."""
        if "api-version" not in path:
            path += f"{'&' if '?' in path else '?'}api-version={self.version}"
        self.connection.request(method, path, None if body is None else json.dumps(body).encode(), self.headers)
        response = self.connection.getresponse()
        return response.status, json.loads(response.read() or "null")

    def ask(self, method, path, body=None):
        """Returns the body of the response, which must report success."""
        status, answer = self.send(method, path, body)
        assert status < 300, f"{method} {path[:200]}: {status} {str(answer)[:1000]}"
        return answer

    def pages(self, path):
        while path:
            page = self.ask("GET", path)
            yield page["value"]
            link = urllib.parse.urlsplit(page.get("nextLink") or "")
            path = link.path and f"{link.path}?{link.query}"

    def list(self, path):
        return [item for page in self.pages(path) for item in page]


class Cluster:
    """Runs in a temporary directory, which is the current one until the cluster is closed."""

    group_ids = (0, 1)
    cluster_settings = ""  # More lines for the section [cluster].

    def __init__(self, kluisd, kluis):
        self.kluisd_path, self.kluis_path = os.path.realpath(kluisd), os.path.realpath(kluis)
        self.processes = {}
        self.directory = tempfile.TemporaryDirectory(prefix="kluis-")
        ports = iter(free_ports(3 * len(NODES)))
        self.ports = {n: {use: next(ports) for use in ("client", "peer", "https")} for n in NODES}
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("KLUIS_")}
        self.env.update(HOME=self.directory.name, KLUIS_ENDPOINT=",".join(map(self.endpoint, NODES)),
                        KLUIS_CA_FILE="ca/ca.crt", KLUIS_TOKEN_FILE="token")

    def __enter__(self):
        os.chdir(self.directory.name)
        return self

    def __exit__(self, failure, *_):
        for n in list(self.processes):
            self.kill(n)
            if failure:
                print(f"--- node {n}", *Path(f"n{n}.log").read_text().splitlines()[-15:], sep="\n")
        os.chdir("/")
        self.directory.cleanup()

    def endpoint(self, n):
        return f"127.0.0.1:{self.ports[n]['client']}"

    def configuration(self, n, token_sha256):
        nodes = "".join(f"[node n{i}]\nid = {i}\nregion = west\nclient_address = {self.endpoint(i)}\n"
                        f"peer_address = 127.0.0.1:{self.ports[i]['peer']}\n" for i in NODES)
        return f"""[cluster]
name = example
geography = europe
subscription = {SUBSCRIPTION}
domain = {DOMAIN}
{self.cluster_settings}[this]
node = n{n}
data_dir = data-{n}
ca_file = ca/ca.crt
cert_file = ca/n{n}.crt
key_file = ca/n{n}.key
seal_file = seal
listen_https = 127.0.0.1:{self.ports[n]['https']}
[principal operator]
token_sha256 = {token_sha256}
rights = *, secrets/purge, keys/purge, certificates/purge, vaults/purge
{nodes}"""

    def create(self):
        hosts = ",".join(["127.0.0.1"] + [f"{name}.{DOMAIN}" for name in ("*.vault", "management", "login", "graph")])
        self.kluisd("--make-ca", "ca", "--cluster", "example")
        self.kluisd("--make-seal", "seal")
        token_sha256 = self.kluisd("--make-token", "token").strip()
        for n in NODES:
            self.kluisd("--issue", "ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                        "--hosts", hosts)
            Path(f"n{n}.conf").write_text(self.configuration(n, token_sha256))
            self.kluisd("--init", "--config", f"n{n}.conf")
            self.start(n)
        until("the cluster to serve", lambda: self.succeeds("vault list") and self.succeeds("principal list"),
              self.last_log_lines)
        self.await_level()

    def await_level(self):
        """Two nodes can serve, but a new cluster reaches the level of its release only after all have connected."""
        def has_risen():
            status = json.loads(self.attempt("cluster status -o json").stdout or "{}")
            levels = [node["level"] for node in status.get("nodes", ())]
            return levels and all(levels) and (status["level"] or 0) >= min(levels)

        until("the feature level to rise", has_risen, self.last_log_lines)

    def start(self, n, stdin=subprocess.DEVNULL, env=None):
        with open(f"n{n}.log", "a") as log:
            self.processes[n] = subprocess.Popen([self.kluisd_path, "--config", f"n{n}.conf"],
                                                 stdin=stdin, stdout=log, stderr=log, env=env)

    def kill(self, n):
        process = self.processes.pop(n)
        process.kill()
        process.wait()

    def restart(self, n, old="", new=""):
        """Starts the node again, after replacing a text in its configuration."""
        if n in self.processes:
            self.kill(n)
        config = Path(f"n{n}.conf")
        config.write_text(config.read_text().replace(old, new))
        self.start(n)

    def last_log_lines(self):
        """Returns each node's exit code, which is None while it runs, and the last line of its log."""
        return {n: (process.poll(), *Path(f"n{n}.log").read_text().splitlines()[-1:])
                for n, process in self.processes.items()}

    def kluisd(self, *words):
        return run(self.kluisd_path, *words)

    def kluis(self, command, *words, env=None):
        """Runs the command line, which must succeed, and returns its JSON output."""
        return json.loads(run(self.kluis_path, *command.split(), *words, "-o", "json", env=env or self.env) or "null")

    def attempt(self, command, env=None):
        """Runs the command line, which may fail, and returns the completed process."""
        return subprocess.run([self.kluis_path, *command.split()], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, env=env or self.env)

    def succeeds(self, command):
        return self.attempt(command).returncode == 0

    @functools.cached_property
    def schema(self):
        return Schema(TOP)

    def call_node(self, n, method, request, **envelope):
        """Sends one RPC to the node with the operator's token, without retries, and returns the Reply."""
        token = {"key": "authorization", "value": f"Bearer {Path('token').read_text().strip()}"}
        call = {"method": f"/kluis.v1.{method}", "metadata": [token],
                "payload": self.schema.pack(self.schema.methods[method][0], request), **envelope}
        return self.schema.unpack("Reply", Channel(self.ports[n]["client"]).exchange(self.schema.pack("Call", call)))

    def problem(self, kind):
        """Returns the JSON of the problems of that kind that the nodes report, or "" if there are none."""
        done = self.attempt("cluster status -o json")
        return "".join(json.dumps(problem) for node in json.loads(done.stdout or "{}").get("nodes", ())
                       for problem in node.get("problems") or () if problem["kind"] == kind)

    def await_audit_copies(self, method, count):
        """Waits until some replica has that many copies of the audit records of a method."""
        until(f"the copies of {method}", lambda: any(
            path.read_text().count(method) >= count for path in Path().glob("data-*/long-term-audit/copies.log")))

    def lead(self, n):
        """Makes the node the leader of all groups."""
        for group in self.group_ids:
            until(f"node {n} to lead", lambda: self.succeeds(f"cluster move-leader --group {group} --to n{n}"))

    def access_token(self, service, n):
        """Logs a service principal in for vaults over HTTPS. Returns None if the node refuses."""
        form = {"grant_type": "client_credentials", "client_id": service["appId"], "client_secret": service["password"],
                "scope": f"https://vault.{DOMAIN}/.default"}
        with contextlib.closing(Https("login", self.ports[n]["https"], None).connection) as connection:
            connection.request("POST", "/adfs/oauth2/token", urllib.parse.urlencode(form),
                               {"Content-Type": "application/x-www-form-urlencoded"})
            return json.load(connection.getresponse()).get("access_token")

    def vault(self, name, n):
        return Https(f"{name}.vault", self.ports[n]["https"], "7.4")

    def management(self, n):
        return Https("management", self.ports[n]["https"], "2023-07-01")
