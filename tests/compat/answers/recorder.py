"""Runs a cluster, sends it calls, requests and commands, and records each answer with its audit records."""
import hashlib
import json
import os
import re
import socket
import subprocess
import traceback
from pathlib import Path

from normalise import UUID, Normaliser, compact, printable, unordered
from three_nodes import NODES, STEADY_LEADER, SUBSCRIPTION, Cluster, Https, until
from wire import Channel, Schema

LEADER, FOLLOWER = 1, 2
WEAK_TOKEN = "weak" * 12  # A static token that may only list secrets.
# Bad input is spread over these administrators, because a node summarizes one principal's records beyond 1,000.
SPARE_TOKENS = [f"spare{i}" * 8 for i in range(8)]
BACKGROUND = re.compile(r'"self".*Internal/(?!PlaceVault|ShowVault|RevokeBackups|FenceRestores|Export|MoveControl)')
ROTATION = re.compile("Internal/(Rewrap|TendKeyring)")  # A rotation may still run when its scenario ends.
# The answers of these steps are ordered by random ids.
UNORDERED = re.compile(r"Principal\w*/List|Roles/List|AccessPolicies/|Identity/(Keys|Whoami)|ListRevocations"
                       r"|GET graph /v1.0/\w+(\?|$| )|/role(Assignments|Definitions)\?"
                       r"|ListVersions (?!.*newest_first)|/versions\?api|list-versions(?!.*newest)"
                       r"|kluis (principal|group|role \w+) list")


def source_of(build):
    return Path(re.search("CMAKE_HOME_DIRECTORY:INTERNAL=(.*)", (build / "CMakeCache.txt").read_text())[1])


class Recorder(Cluster):
    cluster_settings = STEADY_LEADER

    def __init__(self, older, server, client, node, audit_format, began):
        super().__init__(server / "server/kluisd", client / "client/cli/kluis")
        self.older, self.source, self.node, self.audit_format = older, source_of(older), node, audit_format
        self.schema = Schema(self.source)
        self.steps, self.statuses, self.background, self.connections = [], set(), set(), {}
        # Webhooks and issuers point at this socket, which refuses connections.
        self.closed_port = socket.socket()
        self.closed_port.bind(("127.0.0.1", 0))
        self.closed_address = "127.0.0.1:%d" % self.closed_port.getsockname()[1]
        ports = {str(port): f"{use} of n{n}" for n in NODES for use, port in self.ports[n].items()}
        roles = re.findall(UUID, (self.source / "server/auth/roles.c").read_text())
        self.normalise = Normaliser(began, ports, [SUBSCRIPTION, *roles])

    def configuration(self, n, token_sha256):
        this = f"[this]\naudit_format = {self.audit_format}\nwebhook_destinations = https://{self.closed_address}\n"
        weak = hashlib.sha256(WEAK_TOKEN.encode()).hexdigest()
        spares = "".join(f"[principal spare{i}]\ntoken_sha256 = {hashlib.sha256(token.encode()).hexdigest()}\n"
                         "rights = *, secrets/purge, keys/purge, certificates/purge, vaults/purge\n"
                         for i, token in enumerate(SPARE_TOKENS))
        return (super().configuration(n, token_sha256).replace("[this]\n", this) + spares
                + f"[principal weak]\ntoken_sha256 = {weak}\nrights = secrets/list\n")

    def create(self):
        super().create()
        self.lead(LEADER)
        self.token = Path("token").read_text().strip()
        self.env.update(KLUIS_ENDPOINT=self.endpoint(self.node), N1=self.endpoint(1), TZ="UTC",
                        PATH=f"{Path(self.kluis_path).parent}:{self.env['PATH']}")
        self.logs = {n: open(f"data-{n}/audit.log", "rb") for n in NODES}
        for log in self.logs.values():
            log.seek(0, os.SEEK_END)
        # After the first principal, one background call creates the signing key and a second one activates it.
        self.kluis("principal create --name starter")
        until("the signing key", lambda: Path(f"data-{LEADER}/audit.log").read_text().count("/TendKeys") >= 2)
        self.wait_for_replicas()

    def play(self, scenario):
        """Runs a scenario. If it cannot continue, the steps so far are kept, because they show the cause."""
        try:
            scenario(self)
        except Exception:
            self.steps.append(f"{traceback.format_exc()}after: {''.join(self.steps[-1:])[:600]}")
        self.step("the distinct audit records of background tasks",
                  *sorted({self.normalise(record, "unknown") for record in self.background
                           if not ROTATION.search(record)}))
        self.step("the exit codes of the nodes", str([process.poll() for process in self.processes.values()]))

    # ---- recording

    def new_audit_records(self):
        """Returns the new records, except those of background tasks, which belong to no step."""
        records = [f"audit n{n} {line.decode(errors='backslashreplace').rstrip()}"
                   for n, log in self.logs.items() for line in log.readlines()]
        background = {record for record in records if BACKGROUND.search(record)}
        self.background |= background
        return [record for record in records if record not in background]

    def step(self, title, *texts, varies=None, any_node=False):
        """Records an answer. `varies` is a pattern for more text that is random or measured in this answer."""
        number = len(self.steps)
        texts = [self.normalise(re.sub(varies, "<varies>", text) if varies else text, number) for text in texts]
        if UNORDERED.search(title):
            texts[-1] = unordered(texts[-1])
        records = self.new_audit_records()
        if any_node:
            records = [re.sub(r"^audit n\d", "audit", record) for record in records if '"NOT_LEADER"' not in record]
        records = sorted(self.normalise(record, number) for record in records)
        self.steps.append("\n".join([f"{number}. {self.normalise(title, number)}", *texts, *records]))

    def wait_for_replicas(self):
        """Waits until all nodes have applied the same entries at the newest feature level."""
        def agree():
            nodes = [self.exchange("Cluster/Status", {}, node=n)["payload"] for n in NODES]
            states = [[(group.get("applied_index"), group.get("level")) for group in node["groups"]] for node in nodes]
            return states == [[(group["last_index"], nodes[0]["level"]) for group in nodes[0]["groups"]]] * len(NODES)
        until("the replicas to catch up", agree)
        self.new_audit_records()

    # ---- RPC

    def exchange(self, method, request, token=None, node=None, **envelope):
        """Returns the reply to a call. The token defaults to the operator's; "" sends none."""
        node, token = node or self.node, self.token if token is None else token
        request_type, response_type = self.schema.methods.get(method, (None, None))
        call = {"method": f"/kluis.v1.{method}", "request_id": os.urandom(16), "forward": True,
                "metadata": [{"key": "authorization", "value": f"Bearer {token}"}] if token else [],
                "payload": self.schema.pack(request_type, request), **envelope}
        if node not in self.connections:
            self.connections[node] = Channel(self.ports[node]["client"])
        reply = self.schema.unpack("Reply", self.connections[node].exchange(self.schema.pack("Call", call)))
        if "payload" in reply:
            reply["payload"] = self.schema.unpack(response_type, reply["payload"])
        return reply

    def call(self, method, request, note="", varies=None, **options):
        """Records a call, and returns its response."""
        reply = self.exchange(method, request, **options)
        reply.pop("age_ms", None)  # The wire omits this duration when it is 0.
        self.statuses.add((method, reply.get("status", "OK")))
        self.step(f"{method} {note or compact(printable(request))}", compact(printable(reply)), varies=varies)
        return reply.get("payload", {})

    # ---- HTTPS and programs

    def request(self, host, method, path, body=None, note="", token=None, headers=(), varies=None):
        """Records a request. Returns the status, and the body if it is JSON."""
        token = self.token if token is None else token
        headers = {"Content-Type": "application/json", **({"Authorization": f"Bearer {token}"} if token else {}),
                   **dict(headers)}
        if host not in self.connections:
            self.connections[host] = Https(host, self.ports[self.node]["https"], None).connection
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body, ensure_ascii=False).encode(errors="surrogateescape")
        self.connections[host].request(method, path, body, headers)
        response = self.connections[host].getresponse()
        text = response.read().decode(errors="backslashreplace")
        # Reading the body has checked its length, which depends on random bytes.
        head = [name if name in ("Date", "Content-Length") else f"{name}: {value}"
                for name, value in response.getheaders()]
        # A follower's gateway remembers the leader for 100 ms, so time decides which node sees a call first.
        self.step(f"{method} {host} {path} {note}", f"{response.status} {response.reason}", "\n".join(head), text,
                  varies=varies, any_node=self.node == FOLLOWER)
        try:
            return response.status, json.loads(text)
        except ValueError:
            return response.status, None

    def shell(self, line, varies=None):
        """Records a shell command, and returns its exit code."""
        done = subprocess.run(line, shell=True, env=self.env, stdin=subprocess.DEVNULL, capture_output=True,
                              timeout=120)
        out, err = (text.decode(errors="backslashreplace").replace(os.getcwd(), ".")
                    for text in (done.stdout, done.stderr))
        self.step(f"$ {line}", f"exit {done.returncode}", f"stderr: {err}", out, varies=varies)
        return done.returncode
