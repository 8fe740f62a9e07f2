#!/usr/bin/env python3
"""Usage: test_migrate.py KLUISD KLUIS
Tests kluis migrate azure against a second node, and both sources against a mock for the answers that
real servers seldom give. tests/applications/test_migration.py uses a real Vault."""
import http.server
import json
import os
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
from migration import TAG, Node, read, results, same, write  # noqa: E402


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

    same(results(target.migrate(*token, "--dry-run")), first)
    same(list(target.items("new", "/secrets")), [])
    rows = target.migrate(*token)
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
    same(len(list(target.items("new", "/certificates/web/versions"))), 2)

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

    target.migrate(*login, "--force")
    same([target.current("new", name) for name in ("taken", "burst")], ["theirs", "5"])
    same(target.values("new", "db"), ["one", "dré\n\"", "hidden", "dré\n\""])
    rows = target.migrate(*token)
    same({(row["result"], row["versionsWritten"]) for row in rows.values()},
         {("unchanged", 0), ("unreadable", 0), ("only in target", 0)})


class Mock(http.server.ThreadingHTTPServer):
    """Answers each path with the next entry of its list, and repeats the last entry."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.seen.append((self.path, time.monotonic(), self.headers))
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            queue = self.server.answers.get(self.path.split("?api-version")[0], [(404, {"errors": []})])
            status, body, *headers = queue.pop(0) if len(queue) > 1 else queue[0]
            text = (body if isinstance(body, str) else json.dumps(body)).encode()
            self.send_response(status)
            for header in [("Content-Length", len(text)), *headers]:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(text)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.url, self.answers, self.seen = f"http://127.0.0.1:{self.server_port}", {}, []
        threading.Thread(target=self.serve_forever, daemon=True).start()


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
                          "--from-client-secret-file", "token")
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
    same([mock.seen[-1][2][name] for name in ("X-Vault-Token", "X-Vault-Namespace")], ["t0ken", "team"])

    # OpenBao shortens a list to the pagination_limit of the policy. Vault ignores "after".
    for query, keys in ("", ["a", "b&"]), ("&after=b%26", ["c"]), ("&after=c", ["a", "b&", "c"]):
        mock.answers[f"/v1/kv/app/?list=true{query}"] = [(200, {"data": {"keys": keys}})]
    mock.answers.update({f"/v1/kv/app/{key}": [(200, {"data": {}})] for key in ("a", "b%26", "c")})
    same([path for path, row in target.migrate(*place).items() if row["result"] == "created"],
         ["kv/app/a", "kv/app/b&", "kv/app/c"])


def main():
    kluisd, kluis = map(os.path.abspath, sys.argv[1:3])
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        with Node(kluisd, kluis, "source") as source, Node(kluisd, kluis, "target") as target:
            target.ready().kluis("vault", "create", "-n", "new")
            from_a_node(source.ready(), target)
            from_a_mock_of_azure(target)
            from_a_mock_of_vault(target)
            # The address is checked before the token file is opened, so nothing could be sent.
            target.migrate("azure", "--from", "http://source.invalid", "--vault-name", "new",
                           "--from-token-file", "missing", code=2)
            assert "unencrypted" in target.said
            assert "leaked" not in read("target.log")


main()
