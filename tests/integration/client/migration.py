"""Starts development nodes for the tests of kluis migrate, and reads them independently of it."""
import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import threading
import time

TAG = "migrated-from"


def same(got, want):
    assert got == want, f"got {got!r}, not {want!r}"


def wait_for(condition, what, seconds=300):
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return found


def write(path, text, encoding="utf-8"):
    with open(path, "w", encoding=encoding, newline="") as file:
        file.write(text)
    return path


def read(path):
    with open(path, encoding="utf-8") as file:
        return file.read()


class Node(contextlib.AbstractContextManager):
    def __init__(self, kluisd, kluis, folder):
        self.program, self.folder, self.local = kluis, os.path.abspath(folder), threading.local()
        with open(f"{folder}.log", "w") as log:
            self.process = subprocess.Popen([kluisd, "--dev", "--dir", self.folder, "--listen", "127.0.0.1:0"],
                                            stdout=log, stderr=log)
        self.ca, self.token_file = f"{self.folder}/ca.crt", f"{self.folder}/admin.token"

    def ready(self):
        wait_for(lambda: "kluis is ready" in read(f"{self.folder}.log") or self.process.poll() is not None,
                 "the node")
        assert self.process.poll() is None, read(f"{self.folder}.log")
        self.settings = dict(re.findall(r"(\w+)='?([^'\s]*)", read(f"{self.folder}/env")))
        self.port = int(self.settings["AZURE_AUTHORITY_HOST"].rsplit(":", 1)[1].strip("/"))
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("KLUIS_", "VAULT_"))}
        self.env.update({k: v for k, v in self.settings.items() if k.startswith("KLUIS_")},
                        HOME=self.folder, no_proxy="*")
        self.token = read(self.token_file).strip()
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def url(self, vault):
        return f"https://{vault}.vault.kluis.localhost:{self.port}"

    def kluis(self, *args, code=0):
        done = subprocess.run([self.program, *args], env=self.env, capture_output=True, text=True, timeout=1500)
        allowed = code if isinstance(code, tuple) else (code,)
        assert done.returncode in allowed, f"{args}: exit {done.returncode}\n{done.stdout[-3000:]}{done.stderr}"
        return done

    @contextlib.contextmanager
    def environment(self, **variables):
        """Changes the environment of the commands in a block. None removes a variable."""
        before = self.env
        self.env = {name: value for name, value in {**before, **variables}.items() if value is not None}
        try:
            yield
        finally:
            self.env = before

    @contextlib.contextmanager
    def as_holder_of(self, role, vault):
        """Runs the commands in a block as a new principal that has one role in one vault."""
        made = json.loads(self.kluis("principal", "create", "--name", f"user-of-{vault}", "-o", "json").stdout)
        scope = self.kluis("vault", "show", "--name", vault, "--query", "id", "-o", "tsv").stdout.strip()
        self.kluis("role", "assignment", "create", "--role", role, "--assignee", made["appId"], "--scope", scope)
        with self.environment(KLUIS_TOKEN_FILE=None, KLUIS_CLIENT_ID=made["appId"],
                              KLUIS_CLIENT_SECRET=made["password"]):
            yield

    def migrate(self, *args, code=0):
        """Returns the rows of the result by their path in the source."""
        done = self.kluis("migrate", *args, "-o", "json", code=code)
        self.said, self.code = done.stderr, done.returncode
        return {row["from"]: row for row in json.loads(done.stdout or "[]")}

    def ask(self, vault, method, path, body=None, status=200):
        host = f"{vault}.vault.kluis.localhost"
        link = self.local.__dict__.get(vault)
        if link is None or time.monotonic() - link.used > 5:
            link = self.local.__dict__[vault] = http.client.HTTPConnection(host, self.port)
            plain = socket.create_connection(("127.0.0.1", self.port), timeout=120)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.sock = ssl.create_default_context(cafile=self.ca).wrap_socket(plain, server_hostname=host)
        link.request(method, path if "api-version" in path else f"{path}?api-version=7.4",
                     None if body is None else json.dumps(body).encode(),
                     {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"})
        answer = link.getresponse()
        text = answer.read()
        link.used = time.monotonic()
        assert answer.status == status, f"{method} {path}: {answer.status} {text}"
        return json.loads(text or "null")

    def items(self, vault, path):
        while path:
            page = self.ask(vault, "GET", path)
            yield from page["value"]
            path = page["nextLink"] and "/" + page["nextLink"].split("/", 3)[3]

    def history(self, vault, name):
        """Returns the versions of a secret in the order of its migration, without the migration's tag."""
        found = []
        for item in self.items(vault, f"/secrets/{name}/versions"):
            tags, facts = dict(item.get("tags") or {}), item["attributes"]
            serial = int(tags.pop(TAG).split()[-2]) if TAG in tags else 0
            path = "/" + item["id"].split("/", 3)[3]
            found.append((serial, {"value": self.ask(vault, "GET", path)["value"] if facts["enabled"] else None,
                                   "tags": tags, "type": item.get("contentType"),
                                   "nbf": facts.get("nbf"), "exp": facts.get("exp")}))
        return [version for _, version in sorted(found, key=lambda pair: pair[0])]

    def values(self, vault, name):
        return [version["value"] for version in self.history(vault, name)]

    def current(self, vault, name):
        return self.ask(vault, "GET", f"/secrets/{name}")["value"]


def results(rows):
    return {path: row["result"] for path, row in rows.items()}


def predicted(target, *args, code=0):
    """Migrates after a dry run, which must have the same outcome and change nothing. Returns the rows."""
    def outcome(rows):
        return {path: (row["result"], row["versionsWritten"], row["versionsLeftOut"]) for path, row in rows.items()}

    def stored():
        vault = args[args.index("--vault-name") + 1]
        return [list(target.items(vault, "/" + item["id"].split("/", 3)[3] + "/versions"))
                for item in target.items(vault, "/secrets")]

    before = stored()
    prediction = target.migrate(*args, "--dry-run", code=code)
    same(stored(), before)
    rows = target.migrate(*args, code=target.code)
    same(outcome(prediction), outcome(rows))
    return rows
