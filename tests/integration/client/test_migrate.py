#!/usr/bin/env python3
"""Usage: test_migrate.py KLUISD KLUIS
Tests kluis migrate azure against a second node, and both sources against a mock for the answers that
real servers seldom give. tests/applications/test_migration.py uses a real Vault."""
import base64
import hashlib
import http.server
import itertools
import json
import os
import select
import socket
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
from migration import TAG, Node, predicted, read, results, same, write  # noqa: E402


def fill(source):
    def put(name, value, **more):
        return source.ask("old", "PUT", f"/secrets/{name}", {"value": value, **more})["id"].rsplit("/", 1)[1]

    def certificate(name, exportable, kind):
        trigger = {"days_before_expiry": 20} if name == "web" else {"lifetime_percentage": 70}
        source.ask("old", "POST", f"/certificates/{name}/create", {"tags": {"site": name}, "policy": {
            "issuer": {"name": "Self"}, "secret_props": {"contentType": kind},
            "key_props": {"kty": "EC", "crv": "P-256", "exportable": exportable},
            "x509_props": {"subject": f"CN={name}", "validity_months": 7, "sans": {"dns_names": ["a.example"]}},
            "lifetime_actions": [{"action": {"action_type": "AutoRenew"}, "trigger": trigger}],
        }}, status=202)

    put("db", "one", tags={"a": "1"}, contentType="text/plain", attributes={"nbf": 1000, "exp": 4000000000})
    hidden = put("db", "hidden", attributes={"enabled": False})
    put("revoked", "leaked")
    put("full", "x", tags=FULL)
    certificate("web", True, "application/x-pkcs12")
    time.sleep(1)  # Azure's dates have no fractions, so only another second orders the versions.
    put("db", "dré\n\"", tags={"b": ""})
    put("revoked", "off", attributes={"enabled": False})
    put("full", "y", tags=FULL)
    for i in range(6):
        put("burst", str(i))
    certificate("web", True, "application/x-pkcs12")
    certificate("pem", True, "application/x-pem-file")
    certificate("sealed", False, "application/x-pkcs12")
    source.ask("old", "POST", "/keys/signer/create", {"kty": "EC"})
    return put, hidden


FULL = {f"tag{i}": str(i) for i in range(15)}


def from_a_node(source, target):
    source.kluis("vault", "create", "-n", "old", "--enable-rbac-authorization")
    put, hidden = fill(source)
    place = ("azure", "--from", source.url("old"), "--from-ca-file", source.ca, "--vault-name", "new")
    token = (*place, "--from-token-file", write("token", f"{source.token}\r\n", "utf-16"))
    first = {"secrets/db": "created", "secrets/revoked": "created", "secrets/full": "created",
             "secrets/burst": "created", "certificates/web": "created", "certificates/pem": "created",
             "certificates/sealed": "unreadable", "keys/signer": "unreadable"}

    same(results(target.migrate(*token, "--dry-run", code=10)), first)
    same(list(target.items("new", "/secrets")), [])
    rows = target.migrate(*token, code=10)
    same(results(rows), first)
    same(rows["secrets/db"]["detail"], f"version {hidden} is disabled")
    assert "not exportable" in rows["certificates/sealed"]["detail"]
    same(target.history("new", "db"), [
        {"value": "one", "tags": {"a": "1"}, "type": "text/plain", "nbf": 1000, "exp": 4000000000},
        {"value": "dré\n\"", "tags": {"b": ""}, "type": None, "nbf": None, "exp": None}])
    same(target.values("new", "revoked"), ["leaked", None])
    target.ask("new", "GET", "/secrets/revoked", status=403)
    same((target.current("new", "burst"), sorted(target.values("new", "burst"))), ("5", list("012345")))
    same((target.current("new", "full"), target.ask("new", "GET", "/secrets/full")["tags"]), ("y", FULL))
    for name in "web", "pem":
        a, b = source.ask("old", "GET", f"/certificates/{name}"), target.ask("new", "GET", f"/certificates/{name}")
        for part in "issuer", "key_props", "secret_props", "x509_props", "lifetime_actions":
            same(b["policy"][part], a["policy"][part])
        same((b["cer"], b["tags"]["site"]), (a["cer"], name))
    same([item["attributes"]["enabled"] for kind in ("certificates", "secrets", "keys")
          for item in target.items("new", f"/{kind}/web/versions")], 6 * [True])

    # A service principal picks up later changes. Changes in the target are reported and kept.
    login = (*place, "--tenant", source.settings["ARM_TENANT_ID"], "--from-authority",
             source.settings["AZURE_AUTHORITY_HOST"], "--from-client-id", source.settings["AZURE_CLIENT_ID"],
             "--from-client-secret-file")
    target.migrate(*login, write("wrong", "not-the-secret"), code=5)
    assert "cannot log in" in target.said and "not-the-secret" not in target.said, target.said
    login += (write("secret", source.settings["AZURE_CLIENT_SECRET"]),)
    source.ask("old", "PATCH", f"/secrets/db/{hidden}", {"attributes": {"enabled": True}})
    source.ask("old", "PATCH", "/secrets/db/", {"tags": {"b": "2"}})
    source.ask("old", "DELETE", "/certificates/pem")
    put("full", "z", tags=FULL)
    put("revoked", "fresh")
    put("taken", "theirs")
    target.ask("new", "PUT", "/secrets/taken", {"value": "ours"})
    inherited = target.ask("new", "GET", "/secrets/burst")["tags"]
    target.ask("new", "PUT", "/secrets/burst", {"value": "rotated", "tags": inherited})
    target.ask("new", "PATCH", "/certificates/web/", {"attributes": {"enabled": False}})
    rows = target.migrate(*login, code=4)
    same(results(rows), {**first, "secrets/db": "updated", "secrets/full": "updated", "secrets/revoked": "updated",
                         "secrets/taken": "conflict", "secrets/burst": "conflict", "certificates/web": "conflict",
                         "certificates/pem": "only in target"})
    assert "only --force adds it" in rows["secrets/db"]["detail"]
    same([target.current("new", name) for name in ("full", "revoked", "taken", "burst")],
         ["z", "fresh", "ours", "rotated"])
    same(target.history("new", "db")[-1]["tags"], {"b": "2"})

    target.migrate(*login, "--force", code=10)
    same([target.current("new", name) for name in ("taken", "burst")], ["theirs", "5"])
    same(target.values("new", "db"), ["one", "dré\n\"", "hidden", "dré\n\""])
    rows = target.migrate(*token, code=10)
    same({(row["result"], row["versionsWritten"]) for row in rows.values()},
         {("unchanged", 0), ("unreadable", 0), ("only in target", 0)})
    assert "match no version of the source: 1" in rows["secrets/taken"]["detail"], rows

    # The source gets rid of values with a purge. Their copies are disabled, unless a user has changed them.
    for kind, name in ("secret", "revoked"), ("secret", "db"), ("certificate", "web"):
        source.kluis(kind, "delete", "--vault-name", "old", "--name", name)
        source.kluis(kind, "purge", "--vault-name", "old", "--name", name)
    put("revoked", "again")
    put("db", "again")
    source.ask("old", "POST", "/certificates/web/create", {"policy": {
        "issuer": {"name": "Self"}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=again"}}}, status=202)
    kept = next(item for item in target.items("new", "/secrets/db/versions") if "a" in item["tags"])
    target.ask("new", "PATCH", "/" + kept["id"].split("/", 3)[3], {"contentType": "ours"})
    rows = predicted(target, *token, code=10)
    same(target.values("new", "revoked"), [None, None, None, "again"])
    same(rows["secrets/revoked"]["detail"], "versions disabled because the source no longer has them: 2")
    same(sorted(item["attributes"]["enabled"] for item in target.items("new", "/certificates/web/versions")),
         [False, False, True])
    same(target.values("new", "db"), ["one", None, None, None, "again"])
    assert "only --force disables it" in rows["secrets/db"]["detail"], rows
    target.migrate(*token, "--force", code=10)
    same(target.values("new", "db"), [None, None, None, None, "again"])

    # The list of versions does not show a renewal that is at its CA.
    source.ask("old", "POST", "/certificates/web/create", {"policy": {
        "issuer": {"name": "Unknown"}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=again"}}}, status=202)
    assert "a request waits to be signed" in target.migrate(*token, code=10)["certificates/web"]["detail"]


class Mock(http.server.ThreadingHTTPServer):
    """Answers each path with the next entry of its list, and repeats the last entry. `first` may answer
    any request before that. The mock is also a proxy for connections to the loopback address."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.seen.append((self.path, time.monotonic(), self.headers))
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            queue = self.server.answers.get(self.path.split("?api-version")[0], [(404, {"errors": []})])
            status, body, *headers = self.server.first(self) or (queue.pop(0) if len(queue) > 1 else queue[0])
            text = (body if isinstance(body, str) else json.dumps(body)).encode()
            self.send_response(status)
            for header in [("Content-Length", len(text)), *headers]:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(text)

        do_POST = do_GET

        def do_CONNECT(self):
            self.server.seen.append((self.path, time.monotonic(), self.headers))
            with socket.create_connection(("127.0.0.1", int(self.path.split(":")[1]))) as server:
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
                other = {server: self.connection, self.connection: server}
                while data := (ready := select.select(other, [], [])[0][0]).recv(65536):
                    other[ready].sendall(data)

        def log_message(self, *_):
            pass

    def __init__(self, tls=None, path=None):
        self.address_family = socket.AF_UNIX if path else socket.AF_INET
        super().__init__(path or ("127.0.0.1", 0), self.Handler)
        self.url = f"unix://{path}" if path else f"http{'s' if tls else ''}://127.0.0.1:{self.server_address[1]}"
        self.answers, self.seen, self.first = {}, [], lambda request: None
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_bind(self):
        socketserver.TCPServer.server_bind(self)  # HTTPServer would look up the name of the address.

    def handle_error(self, *_):
        pass  # The command closes its connections without notice when a run ends.


def from_a_mock_of_azure(target):
    mock, other = Mock(), Mock()
    place = ("azure", "--from", mock.url, "--vault-name", "new", "--prefix", "m-")
    token = (*place, "--from-token-file", write("token", "t0ken\n"))

    def item(path, created=1):
        return {"id": f"{other.url}/secrets/{path}", "attributes": {"enabled": True, "created": created}}

    mock.answers = {
        "/t/oauth2/v2.0/token": [(200, {"access_token": "first"}), (200, {"access_token": "second"})],
        "/secrets": [(429, {}, ("Retry-After", "2")), (200, {"value": [], "nextLink": f"{mock.url}/page2"})],
        "/page2": [(401, {}), (200, {"value": [item("a")], "nextLink": None})],
        "/certificates": [(200, {"value": []})],
        "/keys": [(403, {"error": {"message": "no \x1b[2Jlist permission"}})],
        "/secrets/a/versions": [(200, {"value": [item("a/v3", 30), item("a/v1", 10), item("a/v2", 20)]})],
        "/secrets/a/v1": [(503, ""), (200, {"value": "1"})],
        "/secrets/a/v2": [(200, {"value": "2"})],
        "/secrets/a/v3": [(200, {"value": "3"})] * 2 + [(200, {"value": "changed"})],
    }
    rows = target.migrate(*place, "--tenant", "t", "--from-authority", mock.url, "--from-client-id", "c",
                          "--from-client-secret-file", "token", code=10)
    same(results(rows), {"secrets/a": "created", "keys": "unreadable"})
    assert "HTTP 403: no  [2Jlist permission" in rows["keys"]["detail"], rows
    same(target.values("new", "m-a"), ["1", "2", "3"])
    assert mock.seen[2][1] - mock.seen[1][1] >= 2, "the request was repeated before Retry-After"
    same([seen[2]["Authorization"] for seen in (mock.seen[1], mock.seen[-1])], ["Bearer first", "Bearer second"])
    same(target.migrate(*token, code=4)["secrets/a"]["result"], "differs")

    # A version that the target would refuse must not leave an older value current, and a dry run
    # must report the same failures as a real one.
    odd = {"old": [{}, {"tags": {"note": "a\nb"}}, {}], "new": [{}, {"attributes": {"created": 2, "nbf": 9, "exp": 8}}],
           "gone": [{}]}
    mock.answers["/page2"] = [(200, {"value": [item(name) for name in odd]})]
    for name, versions in odd.items():
        mock.answers[f"/secrets/{name}/versions"] = [
            (200, {"value": [{**item(f"{name}/v{i}", i), **more} for i, more in enumerate(versions, 1)]})]
        mock.answers.update({f"/secrets/{name}/v{i}": [(200, {"value": str(i)})] for i in (1, 2, 3)})
    target.ask("new", "PUT", "/secrets/m-gone", {"value": "x"})
    target.ask("new", "DELETE", "/secrets/m-gone")
    for more in ["--dry-run"], []:
        rows = target.migrate(*token, *more, code=4)
        same([rows[f"secrets/{name}"]["result"] for name in odd], ["created", "failed", "failed"])
    same(target.values("new", "m-old"), ["1", "3"])
    target.ask("new", "GET", "/secrets/m-new", status=404)

    for answer, code, text in [
        ((200, {"value": [], "nextLink": f"{other.url}/secrets"}), 7, "the token is sent only to"),
        ((200, {"value": [], "nextLink": f"{mock.url}/page2"}), 7, "nextLink repeats"),
        ((307, "", ("Location", f"{other.url}/secrets")), 6, "redirect"),
        ((429, {}, ("Retry-After", "86400")), 6, "asks to wait 86400 s"),
        ((200, "<html>"), 7, "documented format"),
        ((401, {}), 5, "may have expired"),
    ]:
        mock.answers["/page2"] = [answer]
        target.migrate(*token, code=code)
        assert text in target.said, target.said
    same(other.seen, [])


def with_an_interruption(target):
    """A run that ends between two versions must not leave a replaced value readable as the current one."""
    mock = Mock()
    command = ("azure", "--from", mock.url, "--vault-name", "new", "--from-token-file", "token")

    def offer(*versions, refused=None):
        items = [{"id": f"{mock.url}/secrets/cut/v{i}", "attributes": {"enabled": True, "created": i}}
                 for i in versions]
        mock.answers = {path: [(200, {"value": found})] for path, found in [
            ("/secrets", items[-1:]), ("/secrets/cut/versions", items), ("/certificates", []), ("/keys", [])]}
        for i in versions:
            mock.answers[f"/secrets/cut/v{i}"] = [(401, {}) if i == refused else (200, {"value": str(i)})]

    offer(2, 3, 4, refused=3)
    target.migrate(*command, code=5)
    target.ask("new", "GET", "/secrets/cut", status=403)
    offer(2, 3, 4)
    target.migrate(*command)
    same(target.values("new", "cut"), ["2", "3", "4"])

    # Applications use the vault by now, so later versions must not interrupt their reads.
    offer(2, 3, 4, 5, 6, 7, refused=6)
    target.migrate(*command, code=5)
    same(target.current("new", "cut"), "5")
    offer(2, 3, 4, 5, 6, 7)
    target.migrate(*command)

    offer(*range(1, 8), refused=7)
    target.migrate(*command, "--force", code=5)
    target.ask("new", "GET", "/secrets/cut", status=403)
    offer(*range(1, 8))
    target.migrate(*command)
    same(target.values("new", "cut"), list("23456717"))


def certificate_file(*options, key=("ec", "-pkeyopt", "ec_paramgen_curve:P-256"), until="2099"):
    """Returns a new certificate that is valid from 2020, with its key in PEM, and its thumbprint."""
    def openssl(*args):
        return subprocess.run(["openssl", *args], capture_output=True, check=True).stdout

    config = write("ca.conf", f"[self]\ndatabase = {write('ca.index', '')}\nserial = ca.serial\npolicy = any\n"
                              "copy_extensions = copy\n[any]\ncommonName = supplied\n")
    openssl("req", "-new", "-nodes", "-subj", "/CN=web", "-keyout", "web.key", "-out", "web.csr", "-newkey", *key,
            *options)
    openssl("ca", "-batch", "-config", config, "-name", "self", "-selfsign", "-rand_serial", "-md", "sha256", "-notext",
            "-outdir", ".", "-keyfile", "web.key", "-in", "web.csr", "-out", "web.crt",
            "-startdate", "20200101000000Z", "-enddate", f"{until}0101000000Z")
    digest = hashlib.sha1(openssl("x509", "-in", "web.crt", "-outform", "DER")).digest()
    return read("web.key") + read("web.crt"), base64.urlsafe_b64encode(digest).decode().rstrip("=")


def certificates_from_a_mock(target):
    mock = Mock()
    command = ("azure", "--from", mock.url, "--vault-name", "certificates", "--from-token-file", "token")

    def offer(name, *files, issuer="Unknown", action=None, expired=False, **x509):
        items = [{"id": f"{mock.url}/certificates/{name}/v{i}", "x5t": thumbprint,
                  "attributes": {"created": i, "exp": int(time.time()) + (-1 if expired else 1) * 86400}}
                 for i, (_, thumbprint) in enumerate(files, 1)]
        actions = [{"action": {"action_type": action}, "trigger": {"days_before_expiry": 9}}] if action else []
        mock.answers["/certificates"][0][1]["value"].append(items[0])
        mock.answers[f"/certificates/{name}/versions"] = [(200, {"value": items})]
        mock.answers[f"/certificates/{name}/policy"] = [(200, {
            "issuer": {"name": issuer}, "key_props": {"kty": "EC", "crv": "P-256"}, "lifetime_actions": actions,
            "x509_props": {"subject": "CN=web", **x509}})]
        mock.answers.update({f"/secrets/{name}/v{i}": [(200, {"value": file})] for i, (file, _) in enumerate(files, 1)})

    def thumbprints(name):
        items = sorted(target.items("certificates", f"/certificates/{name}/versions"),
                       key=lambda item: int(item["tags"][TAG].split()[-2]))
        same(target.ask("certificates", "GET", f"/certificates/{name}")["x5t"], items[-1]["x5t"])
        return [item["x5t"] for item in items]

    def start_again():
        mock.answers = {path: [(200, {"value": []})] for path in ("/secrets", "/certificates", "/keys")}

    target.kluis("vault", "create", "-n", "certificates")
    first, last, expired = certificate_file(), certificate_file(), certificate_file(until="2021")
    weak = certificate_file(key=["rsa:1024"])
    crowded = certificate_file("-addext", "subjectAltName=" + ",".join(f"DNS:h{i}.example" for i in range(101)))
    start_again()
    offer("history", first, weak, crowded, last)
    offer("mesh", certificate_file("-addext", "subjectAltName=DNS:a.example,URI:spiffe://example/web"),
          sans={"dns_names": ["a.example"]})
    offer("expired", expired, issuer="Self", action="AutoRenew", expired=True)
    offer("expired-default", expired, issuer="Self", expired=True)
    offer("valid", last, issuer="Self", action="AutoRenew")
    rows = predicted(target, *command, code=10)
    same(thumbprints("history"), [first[1], crowded[1], last[1]])
    assert "version v2 cannot be imported" in rows["certificates/history"]["detail"], rows
    for name, action in ("expired", "EmailContacts"), ("expired-default", "EmailContacts"), ("valid", "AutoRenew"):
        policy = target.ask("certificates", "GET", f"/certificates/{name}/policy")
        same([entry["action"]["action_type"] for entry in policy["lifetime_actions"]], [action])
        same("has expired" in (rows[f"certificates/{name}"]["detail"] or ""), name != "valid")
    same(set(results(predicted(target, *command, code=10)).values()), {"unchanged"})
    same(thumbprints("expired"), [expired[1]])

    # A missing list of versions may be the answer of a gateway, so it disables nothing.
    mock.answers["/certificates/valid/versions"] = [(404, "<html>")]
    assert "stay enabled" in target.migrate(*command, code=10)["certificates/valid"]["detail"]
    assert target.ask("certificates", "GET", "/certificates/valid")["attributes"]["enabled"]

    # The target also refuses a certificate that is never valid, which the mock's attributes do not show.
    start_again()
    offer("never", first, certificate_file(until="2020"), last)
    rows = target.migrate(*command, code=10)
    assert "version v2 was refused" in rows["certificates/never"]["detail"], rows
    same(thumbprints("never"), [first[1], last[1]])

    # A dry run predicts each refusal, and a refused current version leaves no older one in its place.
    target.ask("certificates", "PUT", "/secrets/a-secret", {"value": "x"})
    target.ask("certificates", "POST", "/keys/a-key/create", {"kty": "EC"})
    target.ask("certificates", "DELETE", "/certificates/valid")
    for code, name, files, policy in [(7, "weak", (first, weak), {}), (7, "long", (last,), {"validity_months": 1201}),
                                      (4, "a-secret", (last,), {}), (4, "a-key", (last,), {}),
                                      (4, "valid", (last,), {})]:
        start_again()
        offer(name, *files, **policy)
        same(predicted(target, *command, code=code)[f"certificates/{name}"]["result"], "failed")
    target.ask("certificates", "GET", "/certificates/weak", status=404)
    start_again()
    mock.answers.update({"/secrets": [(200, {"value": [{"id": f"{mock.url}/secrets/mesh"}]})],
                         "/secrets/mesh/versions": [(200, {"value": [{"id": f"{mock.url}/secrets/mesh/v1",
                                                                      "attributes": {}}]})],
                         "/secrets/mesh/v1": [(200, {"value": "x"})]})
    same(predicted(target, *command, "--force", code=5)["secrets/mesh"]["result"], "failed")


def mock_of_vault(*keys, **how):
    """Starts a mock with KV version 1 at kv/, and with these secrets in the folder kv/shop/."""
    mock = Mock(**how)
    mock.answers = {"/v1/sys/internal/ui/mounts/kv/shop": [(200, {"data": {"path": "kv/", "type": "kv"}})],
                    "/v1/kv/shop/?list=true": [(200, {"data": {"keys": keys}})],
                    **{f"/v1/kv/shop/{key}": [(200, {"data": {"v": key}})] for key in keys}}
    return mock


def as_the_vault_command(target):
    prefixes = (f"route{i}-" for i in itertools.count())

    def copies(code=0, **variables):
        with target.environment(**variables):
            rows = target.migrate("vault", "--path", "kv/shop", "--vault-name", "new", "--prefix", next(prefixes),
                                  code=code)
        same(results(rows), {} if code else {"kv/shop/db": "created"})

    def sent(mock, header):
        """Returns the values of a header in the requests about secrets since the last call."""
        values = {headers[header] for path, _, headers in mock.seen if "/kv/" in path}
        mock.seen.clear()
        return values

    # Vault's proxy listens on a socket, demands a header, and adds the token itself.
    active, proxy = mock_of_vault("db"), mock_of_vault("db", path=os.path.abspath("proxy.sock"))
    proxy.first = lambda request: request.headers["X-Vault-Request"] != "true" and (400, "missing header")
    copies(VAULT_ADDR=active.url, VAULT_AGENT_ADDR=proxy.url)
    same((sent(proxy, "X-Vault-Token"), active.seen), ({None}, []))
    os.mkdir("home")
    write("home/.vault-token", "saved")
    copies(VAULT_ADDR=active.url, HOME=os.path.abspath("home"))
    same(sent(active, "X-Vault-Token"), {"saved"})
    copies(VAULT_ADDR=active.url, VAULT_HEADERS='{"Gate": "open"}')
    same(sent(active, "Gate"), {"open"})
    copies(2, VAULT_ADDR=active.url, VAULT_HEADERS='{"Gate": "hunter2", "X-Vault-Token": "hunter2"}')
    assert "VAULT_HEADERS must" in target.said and "hunter2" not in target.said, target.said
    copies(2)
    assert "set VAULT_ADDR" in target.said, target.said

    # A standby node behind a gateway's path redirects each request. The mount comes with its namespace.
    standby, elsewhere = Mock(), Mock()
    elsewhere.first = lambda request: (302, "", ("Location", active.url + request.path))
    standby.first = lambda request: (307, "", ("Location", active.url + request.path.removeprefix("/vault")))
    active.answers["/v1/sys/internal/ui/mounts/kv/shop"] = [(200, {"data": {"path": "team/kv/", "type": "kv"}})]
    copies(VAULT_ADDR=f"{standby.url}/vault/", VAULT_TOKEN="given")
    same(sent(active, "X-Vault-Token"), {"given"})
    copies(6, VAULT_ADDR=f"{standby.url}/vault", VAULT_DISABLE_REDIRECTS="true")
    copies(6, VAULT_ADDR=elsewhere.url, VAULT_TOKEN="given")
    same(sent(active, "X-Vault-Token"), set())
    active.first = lambda request: (403, {"errors": ["permission denied"]})
    copies(2, VAULT_ADDR=active.url)
    assert "needs a token" in target.said, target.said

    # This server has another name than its address, and demands a client certificate.
    os.mkdir("trusted")
    pem = write("trusted/vault.pem", certificate_file("-addext", "subjectAltName=DNS:vault.test")[0])
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pem)
    tls.load_cert_chain(pem)
    tls.verify_mode = ssl.CERT_REQUIRED
    secure, tunnel = mock_of_vault("db", tls=tls), Mock()
    settings = {"VAULT_ADDR": secure.url, "VAULT_CLIENT_CERT": pem, "VAULT_CLIENT_KEY": pem,
                "VAULT_TLS_SERVER_NAME": "vault.test"}
    copies(**settings, VAULT_CACERT=pem)
    same(sent(secure, "Host"), {secure.url.removeprefix("https://")})
    copies(**settings, VAULT_CAPATH="trusted")
    copies(**settings, VAULT_CACERT_BYTES=read(pem), VAULT_PROXY_ADDR=tunnel.url)
    same({path for path, _, _ in tunnel.seen}, {secure.url.removeprefix("https://")})
    copies(6, **{**settings, "VAULT_TLS_SERVER_NAME": "other.test"}, VAULT_CACERT=pem, VAULT_SKIP_VERIFY="true")
    assert "ignores VAULT_SKIP_VERIFY" in target.said, target.said
    sent(active, "Host")
    secure.first = standby.first
    copies(6, **settings, VAULT_CACERT=pem)
    assert "would send the token unencrypted" in target.said and not sent(active, "Host"), target.said


def with_a_short_token(target):
    mock, renewals = mock_of_vault("a", "b"), threading.Semaphore(0)
    command = ("vault", "--from", mock.url, "--vault-name", "new", "--prefix", "short-", "--path", "kv/shop",
               "--from-token-file", write("short.token", "renewable"))

    def slow(request):
        """Holds the first value back until the token has been renewed twice."""
        if (request.command, request.path) == ("POST", "/v1/auth/token/renew-self"):
            renewals.release()
            return 200, {"auth": {"renewable": True, "lease_duration": 1}}
        if request.path == "/v1/kv/shop/a" and not held:
            held.extend(renewals.acquire(timeout=30) for _ in range(2))

    def expire_in_comparison(successor):
        """Refuses the token from the second request for the value of a. A successor goes into the token's file."""
        reads = []

        def answer(request):
            if request.path == "/v1/kv/shop/a":
                if len(reads) == 1 and successor:
                    os.replace(write("next.token", successor), "short.token")
                reads.append(request)
            return len(reads) >= 2 and request.headers["X-Vault-Token"] == "first" and (403, {"errors": ["expired"]})

        mock.first = answer

    held, mock.first = [], slow
    mock.answers["/v1/auth/token/lookup-self"] = [(429, {}), (200, {"data": {"renewable": True, "ttl": 1}})]
    target.migrate(*command)
    same(held, [True, True])

    mock.answers["/v1/auth/token/lookup-self"] = [(200, {"data": {"renewable": False, "ttl": 1}})]
    write("short.token", "first")
    expire_in_comparison(None)
    same(results(target.migrate(*command, code=5)), {"kv/shop/a": "unchanged", "kv/shop/b": "unchanged"})
    assert "no longer accepts the token" in target.said, target.said
    expire_in_comparison("second")
    target.migrate(*command)
    same({headers["X-Vault-Token"] for path, _, headers in mock.seen if "renew" in path}, {"renewable"})


def with_few_permissions(target):
    mock, denied = mock_of_vault("prod"), [(403, {"errors": ["permission denied"]})]
    command = ("vault", "--from", mock.url, "--vault-name", "few", "--from-token-file", "token", "--path", "kv/shop")
    target.kluis("vault", "create", "-n", "few", "--enable-rbac-authorization")
    mock.answers["/v1/kv/shop"] = [(200, {"data": {}})]
    same(results(target.migrate(*command)), {"kv/shop": "created", "kv/shop/prod": "created"})

    # The path is a secret and a folder, and the token may see only one of them.
    readable, mock.answers["/v1/kv/shop"] = mock.answers["/v1/kv/shop"], denied
    mock.answers["/v1/kv/?list=true"] = denied
    same(results(target.migrate(*command, code=10)), {"kv/shop/prod": "unchanged"})
    assert "whether kv/shop is also a secret" in target.said, target.said
    mock.answers["/v1/kv/?list=true"] = [(200, {"data": {"keys": ["shop", "shop/"]}})]
    same(results(predicted(target, *command, code=5)), {"kv/shop": "failed", "kv/shop/prod": "unchanged"})
    listed, mock.answers["/v1/kv/shop/?list=true"] = mock.answers["/v1/kv/shop/?list=true"], denied
    mock.answers["/v1/kv/shop"] = readable
    same(results(target.migrate(*command, code=5)), {"kv/shop": "unchanged", "kv/shop/": "failed"})
    mock.answers["/v1/kv/?list=true"] = denied
    same(results(target.migrate(*command, code=10)), {"kv/shop": "unchanged", "kv/shop/": "unreadable"})
    assert "comparison is incomplete" in target.said and "no difference" not in target.said, target.said
    mock.answers["/v1/kv/shop/?list=true"] = [(404, "a gateway's page")]
    target.migrate(*command, code=3)

    # A dry run predicts that the target refuses a caller who may only read.
    mock.answers["/v1/kv/shop/?list=true"] = listed
    mock.answers["/v1/kv/shop/prod"] = [(200, {"data": {"v": "changed"}})]
    with target.as_holder_of("Key Vault Secrets User", "few"):
        same(results(predicted(target, *command, code=5)), {"kv/shop": "unchanged", "kv/shop/prod": "failed"})


def from_a_mock_of_vault(target):
    mock = Mock()
    place = ("vault", "--from", mock.url, "--vault-name", "new", "--from-token-file", "token", "--path", "kv/app/",
             "--namespace", "team")
    value = '{"big":123456789012345678901234567890,"data":0.1}'
    mock.answers = {
        "/v1/sys/internal/ui/mounts/kv/app": [(200, {"data": {"path": "kv/", "type": "kv", "options": None}})],
        "/v1/kv/app/?list=true": [(200, {"data": {"keys": ["a_b", "A.b", "x" * 128]}}),
                                  (200, {"data": {"keys": ["eu west/"]}})],
        "/v1/kv/app/eu%20west/?list=true": [(200, {"data": {"keys": ["d_b"]}})],
        "/v1/kv/app/eu%20west/d_b": [(200, f'{{"wrap": {{"data": 1}}, "n": 5, "data" : {value} }}')],
    }
    target.migrate(*place, code=7)
    assert "kv/app/a_b and kv/app/A.b would both be named" in target.said and "128 characters" in target.said
    target.ask("new", "GET", "/secrets/a-b", status=404)
    same(results(target.migrate(*place)), {"kv/app/eu west/d_b": "created"})
    copy = target.ask("new", "GET", "/secrets/eu-west--d-b")
    same(copy["value"], value)
    assert "/team/kv/app/eu west/d_b " in copy["tags"][TAG]
    same({(seen[2]["X-Vault-Token"], seen[2]["X-Vault-Namespace"]) for seen in mock.seen}, {("t0ken", "team")})

    # OpenBao shortens a list to the pagination_limit of the policy. Vault ignores "after".
    for query, keys in ("", ["a", "b&"]), ("&after=b%26", ["c"]), ("&after=c", ["a", "b&", "c"]):
        mock.answers[f"/v1/kv/app/?list=true{query}"] = [(200, {"data": {"keys": keys}})]
    mock.answers.update({f"/v1/kv/app/{key}": [(200, {"data": {}})] for key in ("a", "b%26", "c")})
    same([path for path, row in target.migrate(*place, code=10).items() if row["result"] == "created"],
         ["kv/app/a", "kv/app/b&", "kv/app/c"])
    assert "only letters, digits and dashes: 1." in target.said, target.said

    # A run that cannot copy the new value says that the withdrawn one stays readable.
    mock.answers["/v1/kv/app/c"] = [(200, {"data": {"v": "x" * 30000}})]
    with target.environment(VAULT_CACERT="missing.pem"):  # A source without TLS does not need this file.
        assert "stay enabled" in predicted(target, *place, code=7)["kv/app/c"]["detail"]

    # The tag that keeps the path cannot hold a control character.
    mock.answers["/v1/kv/app/?list=true"] = [(200, {"data": {"keys": ["line\nend"]}})]
    mock.answers["/v1/kv/app/line%0Aend"] = [(200, {"data": {}})]
    assert "path with control characters" in predicted(target, *place, code=7)["kv/app/line end"]["detail"]


def main():
    kluisd, kluis = map(os.path.abspath, sys.argv[1:3])
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        with Node(kluisd, kluis, "source") as source, Node(kluisd, kluis, "target") as target:
            target.ready().kluis("vault", "create", "-n", "new")
            from_a_node(source.ready(), target)
            from_a_mock_of_azure(target)
            with_an_interruption(target)
            certificates_from_a_mock(target)
            from_a_mock_of_vault(target)
            with_few_permissions(target)
            as_the_vault_command(target)
            with_a_short_token(target)
            # The address is checked before the token file is opened, so nothing could be sent.
            target.migrate("azure", "--from", "http://source.invalid", "--vault-name", "new",
                           "--from-token-file", "missing", code=2)
            assert "unencrypted" in target.said
            assert "leaked" not in read("target.log")


main()
