"""test_issuers.py KLUISD KLUIS: tests trusted issuers whose keys the cluster fetches, against HTTPS servers on loopback."""
import base64
import collections
import contextlib
import http.server
import json
import multiprocessing
import os
import select
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, NODES, PATIENCE_S, STEADY_LEADER, Cluster, Https, base64url, free_ports, run, until  # noqa: E402

DISCOVERY = "/.well-known/openid-configuration"
PAUSE_S = 3  # The least time between two refreshes of an issuer.
TOKEN_MAX = 16384
PORTAL_ID = "6b6c7569-7300-4000-8000-706f7274616c"
SECRET = "the-client-secret-7f3a9c"
# Keys that real issuers publish and kluis cannot use: another type, one for encryption, a weak one and a broken one.
UNUSABLE = [{"kty": "OKP", "crv": "Ed25519", "kid": "okp", "x": "AA"}, {"kty": "RSA", "use": "enc", "kid": "enc"},
            {"kty": "RSA", "kid": "weak", "e": "AQAB", "n": "w" + "A" * 169 + "E"}, {"kty": "EC", "crv": "P-256"}]


class Key:
    def __init__(self, kid):
        self.kid = kid
        run("openssl", "genrsa", "-out", f"{kid}.pem", "2048")
        modulus = run("openssl", "rsa", "-in", f"{kid}.pem", "-noout", "-modulus").strip().split("=")[1]
        self.jwk = {"kty": "RSA", "kid": kid, "use": "sig", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}

    def token(self, issuer, kid=None, **claims):
        """Signs a token. With an empty `kid`, its header has only the algorithm."""
        header = {"alg": "RS256"} if kid == "" else {"alg": "RS256", "kid": kid or self.kid}
        claims = {"iss": issuer, "aud": "vault", "sub": "pod", "exp": int(time.time()) + 3600, **claims}
        text = ".".join(base64url(json.dumps(p).encode()) for p in (header, claims))
        signed = subprocess.run(["openssl", "dgst", "-sha256", "-sign", f"{self.kid}.pem"], input=text.encode(),
                                capture_output=True, check=True)
        return f"{text}.{base64url(signed.stdout)}"


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests[self.path] += 1
        route = self.server.routes.get(self.path, lambda h: h.reply(404))
        with contextlib.suppress(OSError):  # The node closes the connection at its limits.
            route(self) if callable(route) else self.reply(200, route)

    do_POST = do_GET

    def reply(self, status, body=None, **headers):
        """Announces the length, because Python closes without the TLS alert that some versions of libcurl demand."""
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    """Serves issuers below its own URL. A route is a JSON document or a function of the request."""
    request_queue_size = 64

    def __init__(self, name, host="IP:127.0.0.1"):
        super().__init__(("127.0.0.1", 0), Handler)
        self.ca = f"{name}.crt"
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
            f"/CN={name}", "-addext", f"subjectAltName={host}", "-keyout", f"{name}.key", "-out", self.ca)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.ca, f"{name}.key")
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.host = f"127.0.0.1:{self.server_address[1]}"
        self.url = f"https://{self.host}"
        self.routes, self.requests = {}, collections.Counter()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """Ignores the handshakes that a node ends because of the certificate."""

    def issuer(self, name, keys, **document):
        url = f"{self.url}/{name}"
        self.routes[f"/{name}{DISCOVERY}"] = {"issuer": url, "jwks_uri": f"{url}/keys", **document}
        self.publish(name, keys)
        return url

    def publish(self, name, keys):
        self.routes[f"/{name}/keys"] = {"keys": UNUSABLE + [key.jwk for key in keys]}

    def hold(self, name, keys):
        """Delays the issuer's keys. Returns events for the arrival of a request and for releasing it."""
        arrived, release = threading.Event(), threading.Event()

        def route(handler):
            arrived.set()
            release.wait(PATIENCE_S)
            handler.reply(200, {"keys": [key.jwk for key in keys]})
        self.routes[f"/{name}/keys"] = route
        return arrived, release


class Tunnel(Handler):
    """Acts as an HTTPS proxy that reaches only loopback."""

    def do_CONNECT(self):
        self.server.targets.add(self.path)
        with socket.create_connection(("127.0.0.1", int(self.path.split(":")[1]))) as far, contextlib.suppress(OSError):
            self.reply(200, b"")
            other = {far: self.connection, self.connection: far}
            while data := (ready := select.select(list(other), [], [])[0][0]).recv(65536):
                other[ready].sendall(data)


def start_proxy():
    """Starts a proxy and gives it to the nodes that start later."""
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tunnel)
    proxy.targets = set()
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    os.environ.update(https_proxy=f"http://127.0.0.1:{proxy.server_address[1]}", no_proxy="", NO_PROXY="")
    return proxy


class Nodes(Cluster):
    def __init__(self, programs, day_ms=86400000):
        super().__init__(*programs)
        self.day_ms = day_ms
        self.metrics = dict(zip(NODES, free_ports(len(NODES))))

    def start(self, n):
        with mock.patch.dict(os.environ, SSLKEYLOGFILE="tls-keys"):
            super().start(n)

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]", f"test_cluster = yes\nday_ms = {self.day_ms}\n[this]\nlisten_metrics = 127.0.0.1:{self.metrics[n]}")

    def create(self):
        super().create()
        until("the newest feature level", lambda: self.succeeds("cluster upgrade"))
        self.app = self.kluis("principal create --name pod --no-secret")["appId"]

    def trust(self, name, issuer, options):
        shown = self.kluis(f"trust set --name {name} --issuer {issuer} --audience vault {options}")
        self.kluis(f"principal credential add --id {self.app} --issuer {name} --subject pod")
        return shown

    def listed(self, name):
        return next((issuer for issuer in self.kluis("trust list") if issuer["name"] == name), None)

    def log_in(self, n, token):
        """Logs in over HTTPS, which nothing retries. Returns the status and the error's description."""
        connection = Https("login", self.ports[n]["https"], None).connection
        form = {"grant_type": "client_credentials", "client_id": self.app, "client_assertion": token,
                "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                "scope": f"https://vault.{DOMAIN}/.default"}
        with contextlib.closing(connection):
            connection.request("POST", "/adfs/oauth2/token", urllib.parse.urlencode(form),
                               {"Content-Type": "application/x-www-form-urlencoded"})
            response = connection.getresponse()
            return response.status, json.loads(response.read()).get("error_description", "")

    def failing(self, n):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        lines = opener.open(f"http://127.0.0.1:{self.metrics[n]}/metrics").read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("kluis_issuer_refreshes_failing "))


def kids(issuer):
    return sorted(key["kid"] for key in issuer["jwks"]["keys"])


def trickle(handler):
    handler.reply(200, b"{", **{"Content-Length": 100000})
    for _ in range(PATIENCE_S * 5):
        time.sleep(0.2)
        handler.wfile.write(b" ")


def refuses_bad_issuers(cluster, server, key):
    other, misnamed = Server("other"), Server("misnamed", "DNS:another.test")
    good, ca = server.issuer("good", [key]), f"--issuer-ca {server.ca}"
    other.publish("far", [key])
    Path("both.crt").write_text(Path(server.ca).read_text() + Path(other.ca).read_text())
    Path("empty").write_text("\n")
    Path("jwks.json").write_text(json.dumps({"keys": [key.jwk]}))

    def serving(name, route):
        url = server.issuer(name, [])
        server.routes[f"/{name}/keys"] = route
        return f"{url} {ca}"
    far = server.issuer("far", [], jwks_uri=f"{other.url}/far/keys")
    endpoints = {"authorization_endpoint": f"{other.url}/authorize", "token_endpoint": f"{other.url}/token"}
    cases = {
        serving("slow", trickle): "no complete response arrived within 5000 ms",
        serving("large", lambda h: h.reply(200, b" " * 300000)): "larger than 262144 bytes",
        serving("moved", lambda h: h.reply(302, Location=f"{other.url}/far/keys")): "redirect (HTTP 302)",
        serving("closed", lambda h: h.reply(403)): "HTTP 403; allow anonymous access",
        serving("page", lambda h: h.reply(200, b"<html>")): "not a JSON object",
        serving("useless", {"keys": UNUSABLE}): "has no signature key",
        good: "certificate is not accepted",
        f"{good} --issuer-ca {other.ca}": "certificate is not accepted",
        f"{misnamed.issuer('good', [key])} --issuer-ca {misnamed.ca}": "certificate is not accepted",
        f"{good}/ {ca}": f"is for the issuer {good};",
        f"{far} --issuer-ca both.crt": f"jwks_uri is on another host, {other.host}",
        f"{server.issuer('plain', [], jwks_uri=f'http://{other.host}/far/keys')} {ca}": "not an https:// URL",
        f"{server.issuer('sso', [key], **endpoints)} {ca} --client-id c": "token_endpoint is on another host",
        f"{good} {ca} --client-id c": "authorization_endpoint is missing",
        f"http://{other.host}": "must be an https:// URL",
        f"{good} --jwks-url https://user@{other.host}/far/keys": "no user name",
        f"{good} --issuer-ca other.key": "without a private key",
        f"{good} --jwks empty": "empty is empty",
        f"{good} --jwks jwks.json {ca}": "never contacted",
        f"{good} --allowed-hosts {other.url}": "HOST or HOST:PORT",
        f"{good} --client-id c --scopes email": "must include openid",
        f"{good} --user-claim email": "needs a client id",
    }
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(lambda case: cluster.attempt(f"trust set --name bad --audience vault --issuer {case}"), cases)
        for (case, text), done in zip(cases.items(), results):
            assert done.returncode == 7 and text in done.stderr, (case, done.returncode, done.stderr)
    assert cluster.kluis("trust list") == [] and not other.requests and not misnamed.requests

    assert kids(cluster.trust("far", far, f"--issuer-ca both.crt --allowed-hosts {other.host}")) == [key.kid]
    cluster.trust("direct", "urn:direct", f"--jwks-url {other.url}/far/keys --issuer-ca {other.ca}")
    assert [cluster.log_in(1, key.token(issuer))[0] for issuer in (far, "urn:direct")] == [200, 200]


def uses_proxy(cluster, proxy, key):
    """Only the requests for a host other than loopback go through the proxy."""
    server = Server("proxied", "DNS:proxied.localhost")
    server.publish("proxied", [key])
    host = f"proxied.localhost:{server.server_address[1]}"
    cluster.trust("proxied", "urn:proxied", f"--jwks-url https://{host}/proxied/keys --issuer-ca {server.ca}")
    assert proxy.targets == {host}


def logs_no_session_keys(cluster, server):
    """The nodes have fetched keys with SSLKEYLOGFILE set. A migration makes the command line's HTTPS requests."""
    assert not Path("tls-keys").exists()
    cluster.kluis("vault create --name copy")
    cluster.attempt(f"migrate vault --from {server.url} --from-ca-file {server.ca} --from-token-file token --path kv/ "
                    "--vault-name copy", env=dict(cluster.env, SSLKEYLOGFILE="tls-keys"))
    assert any(path.startswith("/v1/") for path in server.requests), server.requests
    assert not Path("tls-keys").exists() or Path("tls-keys").read_text() == ""


def hides_client_secret(cluster, server, key):
    url = server.issuer("people", [key], authorization_endpoint="https://pages.test/authorize",
                        token_endpoint=f"{server.url}/people/token")
    Path("secret").write_text(f"{SECRET}\r\n", encoding="utf-16")
    shown = cluster.kluis(f"trust set --name people --issuer {url} --issuer-ca {server.ca} --client-id kluis "
                          "--client-secret-file secret")
    assert (shown["hasClientSecret"], shown["scopes"], shown["tokenEndpoint"]) == \
        (True, "openid profile email", f"{url}/token")
    assert SECRET not in json.dumps([shown, cluster.listed("people")])
    for path in [*Path().glob("data-*/**/*"), *Path().glob("*.log")]:
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            assert SECRET.encode() not in path.read_bytes(), path
    # An issuer without an audience serves only for single sign-on.
    cluster.kluis(f"principal credential add --id {cluster.app} --issuer people --subject pod")
    assert [cluster.log_in(1, key.token(url, aud=audience))[0] for audience in ("", "kluis")] == [401, 401]


def keeps_client_secret(cluster, server):
    """A cluster that is restored from the backup still presents the secret in a sign-on."""
    for n in NODES:
        cluster.kill(n)
    shutil.rmtree("data-1")
    cluster.kluisd("restore", "--config", "n1.conf", "--from", "all.cluster")
    cluster.start(1)
    until("the restored node to accept a write",
          lambda: cluster.succeeds(f"principal update --id {cluster.app} --enabled true"))

    presented, port = [], cluster.ports[1]["https"]
    server.routes["/people/token"] = lambda h: (presented.append(h.headers["Authorization"]), h.reply(400, {}))
    browser = Https("login", port, None).connection
    browser.request("GET", "/adfs/oauth2/authorize?" + urllib.parse.urlencode({
        "client_id": PORTAL_ID, "redirect_uri": f"https://management.{DOMAIN}:{port}/portal/", "domain_hint": "people",
        "response_type": "code", "code_challenge": "A" * 43, "code_challenge_method": "S256", "scope": "openid"}))
    page = browser.getresponse()
    assert page.getheader("Refresh"), page.read()
    page.read()
    state = urllib.parse.parse_qs(page.getheader("Refresh").split("?")[1])["state"][0]
    browser.request("GET", f"/sso/people?code=x&state={state}", None, {"Cookie": page.getheader("Set-Cookie").split(";")[0]})
    text = browser.getresponse().read()
    assert presented == ["Basic " + base64.b64encode(f"kluis:{SECRET}".encode()).decode()], text.split(b"</style>")[-1]


def rotates_under_load(cluster, server, keys):
    """The issuer signs with each new key as soon as it publishes it, and no login fails."""
    url = server.issuer("pods", keys[:1])
    cluster.trust("pods", url, f"--issuer-ca {server.ca}")
    tokens = [key.token(url) for key in keys]
    for i, token in enumerate(tokens):
        Path(f"token-{i}").write_text(token)
    current, logins, stop = 0, collections.Counter(), threading.Event()

    def load(n, https):
        env = dict(cluster.env, KLUIS_ENDPOINT=cluster.endpoint(n), HOME=str(Path(f"home-{n}").absolute()))
        del env["KLUIS_TOKEN_FILE"]
        Path(env["HOME"]).mkdir(exist_ok=True)
        while not stop.is_set():
            i = current
            if https:
                assert (answer := cluster.log_in(n, tokens[i])) == (200, ""), answer
            else:
                cluster.kluis(f"login --federated-token-file token-{i}", env=env)
            logins[i, n, https] += 1

    clients = [(n, https) for n in NODES for https in (True, False)]
    with ThreadPoolExecutor(len(clients)) as pool:
        loads = [pool.submit(load, *client) for client in clients]
        try:
            for i in range(len(keys)):
                server.publish("pods", keys[:i + 1])
                current = i
                if i == 2:
                    cluster.lead(2)
                until("logins with the new key", lambda: any(one.done() for one in loads) or
                      all(logins[i, n, https] >= 3 for n, https in clients))
        finally:
            stop.set()
        for one in loads:
            one.result()
    print(f"{sum(logins.values())} logins during {len(keys) - 1} rotations")
    return url


def limits_refreshes(cluster, server, url, keys):
    """Unknown key ids share few refreshes, and the same keys in another order are not stored again."""
    server.publish("pods", keys[::-1])
    tokens = [keys[0].token(url, kid=f"unknown-{i}") for i in range(24)]
    updated, before, start = cluster.listed("pods")["updated"], server.requests["/pods/keys"], time.monotonic()
    with ThreadPoolExecutor(len(tokens)) as pool:
        for status, text in pool.map(lambda token: cluster.log_in(3, token), tokens):
            assert status == 401 and "matches no key" in text, (status, text)
    assert 1 <= server.requests["/pods/keys"] - before <= 2 + (time.monotonic() - start) / PAUSE_S
    assert cluster.listed("pods")["updated"] == updated


def accepts_real_tokens(cluster, server, keys):
    """A token may lack "kid" and "typ", and may be as large as the limit, at the leader and through a follower."""
    url = server.issuer("terse", keys[:2])
    cluster.trust("terse", url, f"--issuer-ca {server.ca}")
    assert cluster.log_in(3, keys[1].token(url, kid="")) == (200, "")
    server.publish("terse", keys[2:])
    assert cluster.log_in(3, keys[2].token(url, kid="")) == (200, "")
    assert cluster.log_in(3, keys[1].token(url, kid=""))[0] == 401

    room = (TOKEN_MAX - len(keys[2].token(url, kid="", groups=""))) * 3 // 4 - 1
    largest, too_large = (keys[2].token(url, kid="", groups="g" * n) for n in (room, room + 4))
    assert TOKEN_MAX - 4 < len(largest) <= TOKEN_MAX < len(too_large)
    Path("largest").write_text(largest + "\n")
    for n in NODES:
        assert cluster.log_in(n, largest) == (200, "")
        env = dict(cluster.env, KLUIS_ENDPOINT=cluster.endpoint(n), KLUIS_TOKEN_FILE="")
        assert cluster.kluis("login --federated-token-file largest", env=env)["name"] == "pod"
    for _ in range(8):  # A client id is throttled after 6 wrong guesses.
        status, text = cluster.log_in(1, too_large)
        assert status == 401 and f"the limit is {TOKEN_MAX}" in text, (status, text)


def explains_clusters_with_one_issuer(cluster, keys):
    def trust(name, *published, options=""):
        Path("cluster.json").write_text(json.dumps({"keys": [key.jwk for key in published]}))
        return cluster.attempt(f"trust set --name {name} --issuer urn:kubernetes --audience vault --jwks cluster.json {options}")

    assert trust("west", keys[1]).returncode == 0
    assert trust("west", keys[0]).stderr == ""  # No principal uses the issuer yet.
    cluster.kluis(f"principal credential add --id {cluster.app} --issuer west --subject pod")
    second = trust("east", keys[1])
    assert second.returncode != 0 and "its own --service-account-issuer" in second.stderr, second
    assert trust("west", keys[0], keys[2]).stderr == ""  # A rotation keeps a key.
    reused = trust("west", keys[1])
    assert reused.returncode != 0 and "its own --name, or add --replace-keys" in reused.stderr, reused
    assert cluster.log_in(1, keys[1].token("urn:kubernetes", sub="pod"))[0] == 401
    assert trust("west", keys[1], options="--replace-keys").returncode == 0
    assert cluster.log_in(1, keys[1].token("urn:kubernetes", sub="pod"))[0] == 200


def keeps_concurrent_changes_of_credentials(cluster):
    """No command stores an outdated list, which would lose a credential or bring one back."""
    app = cluster.kluis("principal create --name crowded --no-secret")["appId"]
    options = f"--id {app} --issuer west --subject"
    cluster.kluis(f"principal credential add {options} stolen")
    added = {f"new-{i}" for i in range(6)}
    commands = [f"add {options} {subject}" for subject in added] + [f"remove {options} stolen"]
    with ThreadPoolExecutor(len(commands)) as pool:
        list(pool.map(lambda command: cluster.kluis(f"principal credential {command}"), commands))
    assert {f["subject"] for f in cluster.kluis(f"principal show --id {app}")["federated"]} == added


def administrator_wins(cluster, server, keys):
    """A refresh in progress neither blocks other logins, nor undoes a change or a deletion."""
    urls = {name: server.issuer(name, keys[:1]) for name in ("changed", "deleted")}
    for name, url in urls.items():
        cluster.kluis(f"trust set --name {name} --issuer {url} --audience vault --issuer-ca {server.ca}")
        until("the first refresh", lambda: cluster.listed(name)["refreshed"])
    holds = [server.hold(name, keys) for name in urls]
    tokens = [keys[1].token(url) for url in urls.values()] * 12
    with ThreadPoolExecutor(len(tokens)) as pool:
        waiting = [pool.submit(cluster.log_in, 2, token) for token in tokens]
        assert all(arrived.wait(PATIENCE_S) for arrived, _ in holds)
        assert cluster.log_in(2, keys[0].token("urn:direct"))[0] == 200
        cluster.kluis(f"trust set --name changed --issuer {urls['changed']} --audience vault --jwks jwks.json")
        cluster.kluis("trust delete --name deleted")
        for _, release in holds:
            release.set()
        assert {one.result()[0] for one in waiting} == {401}
    changed = cluster.listed("changed")
    assert (changed["keys"], kids(changed), cluster.listed("deleted")) == ("fixed", [keys[0].kid], None)


def refreshes_in_background(cluster, server, keys):
    """Without any login, a failure is reported and keeps the keys, and a withdrawn key stops working."""
    cluster.lead(1)
    url = server.issuer("weekly", keys[:1])
    cluster.trust("weekly", url, f"--issuer-ca {server.ca}")
    server.routes["/weekly/keys"] = lambda handler: handler.reply(503)
    until("the failure", lambda: "HTTP 503" in (cluster.listed("weekly")["refreshError"] or ""))
    table = cluster.attempt("trust list -o table")
    assert "stale" in table.stdout and "HTTP 503" in table.stderr, table
    assert [cluster.failing(n) for n in NODES] == [1, 0, 0]
    assert cluster.problem("issuer_keys_stale")
    assert "the last keys stay in use issuer=weekly" in Path("n1.log").read_text()
    assert cluster.log_in(2, keys[0].token(url))[0] == 200

    server.publish("weekly", keys[1:])
    until("the new keys", lambda: kids(cluster.listed("weekly")) == [keys[1].kid] and cluster.failing(1) == 0)
    arrived, _ = server.hold("weekly", keys)
    assert arrived.wait(PATIENCE_S)
    leader = cluster.processes[1]
    leader.terminate()
    assert leader.wait(PATIENCE_S) == 0
    # The next leader has the new key from the log, because the issuer does not answer.
    until("a login at the next leader", lambda: cluster.log_in(2, keys[1].token(url))[0] == 200)
    assert kids(cluster.listed("weekly")) == [keys[1].kid]


def with_long_interval(programs):
    """Within these tests, only logins and changes cause a refresh."""
    proxy = start_proxy()
    with Nodes(programs) as cluster:
        cluster.create()
        cluster.lead(1)
        server, keys = Server("issuer"), [Key(f"key-{i}") for i in range(3)]
        refuses_bad_issuers(cluster, server, keys[0])
        uses_proxy(cluster, proxy, keys[0])
        logs_no_session_keys(cluster, server)
        limits_refreshes(cluster, server, rotates_under_load(cluster, server, keys), keys)
        administrator_wins(cluster, server, keys)
        accepts_real_tokens(cluster, server, keys)
        explains_clusters_with_one_issuer(cluster, keys)
        keeps_concurrent_changes_of_credentials(cluster)


def with_short_interval(programs):
    with Nodes(programs, day_ms=60000) as cluster:
        cluster.cluster_settings = STEADY_LEADER
        cluster.create()
        server, keys = Server("issuer"), [Key("old"), Key("new")]
        hides_client_secret(cluster, server, keys[0])
        cluster.kluis("operator rotate")
        cluster.kluis("cluster backup --file all.cluster")
        refreshes_in_background(cluster, server, keys)
        keeps_client_secret(cluster, server)


def main():
    programs = [str(Path(program).resolve()) for program in sys.argv[1:]]
    # The two clusters run side by side, because both mostly wait.
    second = multiprocessing.Process(target=with_short_interval, args=(programs,))
    second.start()
    try:
        with_long_interval(programs)
    finally:
        second.join()
    assert second.exitcode == 0


if __name__ == "__main__":
    main()
