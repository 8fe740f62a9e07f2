"""sign_on.py HTTPS_PORT: tests single sign-on against a mock provider that can send wrong answers."""
import base64
import hashlib
import html
import http.client
import http.server
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse as parse
from pathlib import Path

PORT = int(sys.argv[1])
LOGIN = f"login.kluis.localhost:{PORT}"
APP = "04b07795-8ddb-461a-bbee-02f9e1bf7b46"
PORTAL_ID = "6b6c7569-7300-4000-8000-706f7274616c"
REDIRECT, VERIFIER = "http://localhost:1234/", "v" * 43
SECRET = "s3cret: with+signs%"


def run(*words, data=None):
    done = subprocess.run(words, input=data, capture_output=True)
    assert done.returncode == 0, f"{words}: {done.stderr.decode()}"
    return done.stdout


def kluis(command, *words):
    return json.loads(run("kluis", *command.split(), *words, "-o", "json") or "null")


def b64(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def s256(text):
    return b64(hashlib.sha256(text.encode()).digest())


def claims_of(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def query_of(url):
    return dict(parse.parse_qsl(parse.urlsplit(url).query))


# ---- the provider, which serves one issuer for each first path segment

class Provider(http.server.BaseHTTPRequestHandler):
    codes = {}  # code: (the authorization request, the token response's body)
    published = ["one"]
    redeemed = 0
    arrived, release = threading.Semaphore(0), threading.Event()

    def log_message(self, *_):
        pass

    def answer(self, status, body):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self):
        name = self.path.split("/")[1]
        base = f"{ORIGIN}/{name}"
        if self.path.endswith("/keys"):
            return self.answer(200, {"keys": [KEYS[kid] for kid in self.published]})
        return self.answer(200, {
            "issuer": base, "jwks_uri": f"{base}/keys", "token_endpoint": f"{base}/token",
            "authorization_endpoint": f"{base}/authorize?policy=1", "response_types_supported": ["code"],
            "token_endpoint_auth_methods_supported": ["client_secret_post" if name == "other" else "client_secret_basic"],
            "authorization_response_iss_parameter_supported": name != "other"})

    def do_POST(self):
        form = dict(parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        Provider.redeemed += 1
        if form["code"] == "down":
            return self.answer(503, {})
        if form["code"] == "slow":
            self.arrived.release()
            self.release.wait()
        client = [form.get("client_id"), form.get("client_secret")]
        name = self.path.split("/")[1]
        if name != "other" and "Authorization" in self.headers:
            client = [parse.unquote_plus(part) for part in base64.b64decode(self.headers["Authorization"][6:]).decode().split(":")]
        request, body = self.codes.pop(form["code"], (None, None))
        if form["code"] == "echo":
            return self.answer(401, {"error": "invalid_client", "error_description": f"{client[1]} is wrong"})
        if client != ["vault", None if name == "public" else SECRET] or (name == "corp" and "client_secret" in form):
            return self.answer(401, {"error": "invalid_client"})
        if not request or s256(form["code_verifier"]) != request["code_challenge"] or form["redirect_uri"] != request["redirect_uri"]:
            return self.answer(400, {"error": "invalid_grant", "error_description": "no such\ncode"})
        return self.answer(200, body)


def make_key(kid):
    run("openssl", "genrsa", "-out", f"{kid}.pem", "2048")
    modulus = run("openssl", "rsa", "-in", f"{kid}.pem", "-noout", "-modulus").decode().strip().split("=")[1]
    return {"kty": "RSA", "kid": kid, "n": b64(bytes.fromhex(modulus)), "e": "AQAB"}


def sign(claims, kid="one", key=None):
    text = ".".join(b64(json.dumps(part).encode()) for part in ({"alg": "RS256"} | ({"kid": kid} if kid else {}), claims))
    return f"{text}.{b64(run('openssl', 'dgst', '-sha256', '-sign', f'{key or kid}.pem', data=text.encode()))}"


def approve(url, kid="one", key=None, body=None, **changes):
    """Returns the URL to which the provider sends the browser back. A claim of None is left out."""
    request = query_of(url)
    assert (request["policy"], request["response_type"], request["code_challenge_method"]) == ("1", "code", "S256"), url
    assert "openid" in request["scope"].split(), url
    issuer, now, code = url.split("/authorize")[0], int(time.time()), b64(os.urandom(12))
    claims = {"iss": issuer, "aud": "vault", "sub": "id-ann", "preferred_username": "ann", "nonce": request["nonce"],
              "iat": now, "exp": now + 600} | changes
    token = sign({name: value for name, value in claims.items() if value is not None}, kid, key)
    Provider.codes[code] = (request, body or {"id_token": token, "access_token": "unused", "token_type": "Bearer"})
    return f"{request['redirect_uri']}?{parse.urlencode({'code': code, 'state': request['state'], 'iss': issuer})}"


def trust(name, path=None, *more):
    kluis(f"trust set --name {name} --issuer {ORIGIN}/{path or name} --issuer-ca provider.crt --groups-claim groups "
          "--client-id vault --client-secret-file secret", *more)


# ---- a browser without scripts

class Browser:
    tls = ssl.create_default_context(cafile=os.environ["KLUIS_CA_FILE"])

    def __init__(self):
        self.cookie = self.text = self.status = self.headers = None

    def go(self, url, form=None):
        """Returns the URL to which the page sends the browser, or None."""
        parts = parse.urlsplit(url)
        assert parts.netloc in ("", LOGIN), url
        connection = http.client.HTTPConnection(LOGIN)
        connection.sock = self.tls.wrap_socket(socket.create_connection(("127.0.0.1", PORT), 120), server_hostname=LOGIN.split(":")[0])
        headers = {"Origin": f"https://{LOGIN}"} | ({"Cookie": self.cookie} if self.cookie else {})
        connection.request("POST" if form else "GET", f"{parts.path}?{parts.query}", form and parse.urlencode(form), headers)
        response = connection.getresponse()
        self.status, self.headers, self.text = response.status, response.headers, response.read().decode()
        connection.close()
        self.cookie = response.getheader("Set-Cookie", "").split(";")[0] or self.cookie
        return response.getheader("Refresh", "").removeprefix("0; url=") or None

    def submit(self, url, **fields):
        return self.go(url, {"token": re.search(r'name="token" value="([^"]*)"', self.text)[1]} | fields)

    def begin(self, provider="corp", url=None):
        url = url or authorize_url()
        assert self.go(url) is None and f"Sign in with {provider}" in self.text, self.text
        return self.submit(url, provider=provider)

    def is_refused(self, url, why):
        assert self.go(url) is None and self.status == 400 and why.lower() in html.unescape(self.text).lower(), (why, self.text)

    def token(self, **form):
        self.go("/common/oauth2/v2.0/token", {"client_id": APP, "scope": "https://vault.kluis.localhost/.default"} | form)
        return json.loads(self.text)

    def log_in(self, provider="corp", **changes):
        back = self.go(approve(self.begin(provider), **changes))
        assert back and back.startswith(f"{REDIRECT}?") and query_of(back)["state"] == "s&<1", self.text
        for _ in range(600):  # A new cluster may still be creating its signing key.
            tokens = self.token(grant_type="authorization_code", code=query_of(back)["code"], redirect_uri=REDIRECT, code_verifier=VERIFIER)
            if self.status != 503:
                break
            time.sleep(0.1)
        assert self.status == 200, tokens
        return tokens

    def refresh(self, tokens):
        return self.token(grant_type="refresh_token", refresh_token=tokens["refresh_token"])


def authorize_url(**changes):
    return "/common/oauth2/v2.0/authorize?" + parse.urlencode({
        "client_id": APP, "response_type": "code", "redirect_uri": REDIRECT, "state": "s&<1", "nonce": "n1",
        "code_challenge": s256(VERIFIER), "code_challenge_method": "S256"} | changes)


def changed(url, **changes):
    return f"{url.split('?')[0]}?{parse.urlencode(query_of(url) | changes)}"


def name_of(tokens):
    return claims_of(tokens["id_token"])["name"]


def account(name, **changes):
    return {"sub": f"id-{name}", "preferred_username": name, "email": f"{name}@example.org", "email_verified": True} | changes


def link(name, claim="email", value=None):
    """Creates a user who is linked to an account of the provider "staff"."""
    kluis(f"principal create --kind user --name {name}")
    kluis(f"principal credential add --id {name} --issuer staff --claim {claim} --subject {value or name + '@example.org'}")


def federated(claims):
    """Logs in with a federated token. Returns the principal's name, or the error."""
    claims = {"iss": f"{ORIGIN}/staff", "aud": "vault", "exp": int(time.time()) + 600} | claims
    token = sign({name: value for name, value in claims.items() if value is not None})
    done = subprocess.run(["kluis", "login", "--federated-token", token, "--query", "name", "-o", "tsv"], capture_output=True,
                          text=True, env=os.environ | {"XDG_CONFIG_HOME": os.path.abspath("federated")})
    return done.stdout.strip() or done.stderr


def duplicates():
    """Returns the pairs of names about which the list of principals warns."""
    done = subprocess.run(["kluis", "principal", "list", "-o", "json"], capture_output=True, text=True, check=True)
    pairs = {(each["name"], f["duplicate"]) for each in json.loads(done.stdout) for f in each["federated"] if "duplicate" in f}
    assert set(re.findall(r"warning: (\S+) and (\S+) appear to be the same account", done.stderr)) == pairs, done.stderr
    return pairs


def log_in_service(b, service):
    b.token(grant_type="client_credentials", client_id=service["appId"], client_secret=service["password"])
    assert b.status == 200, b.text


# ---- the tests, which run in the order of definition

def test_the_first_login_creates_a_user_without_permissions(b):
    first = b.log_in()
    assert (name_of(first), claims_of(first["id_token"])["nonce"]) == ("ann@corp", "n1")
    assert kluis("role assignment list --assignee ann@corp") == []
    renamed = b.log_in(preferred_username="anne")
    assert claims_of(renamed["access_token"])["oid"] == claims_of(first["access_token"])["oid"]
    assert "access_token" in b.refresh(first)
    # A refresh token holds its expiry as a varint in field 4, and no refresh extends it.
    data = base64.urlsafe_b64decode(json.loads(b.text)["refresh_token"] + "==")[32 + 3 * 38:]
    ends_ms = sum((byte & 127) << 7 * i for i, byte in enumerate(data[1:7]))
    assert data[0] == 0x20 and abs(ends_ms / 1000 - claims_of(first["access_token"])["iat"] - 8 * 3600) < 2


def test_a_name_never_leads_to_another_user(b):
    local = kluis("principal create --kind user --name bob@corp")["id"]
    bob = b.log_in(sub="id-bob", preferred_username="bob")
    assert re.fullmatch(r"bob-[0-9a-f]{8}@corp", name_of(bob)) and claims_of(bob["access_token"])["oid"] != local
    assert re.fullmatch(r"ann-[0-9a-f]{8}@corp", name_of(b.log_in(sub="id-ann-2")))
    assert name_of(b.log_in("other")) == "ann@other"  # The subject is the same, but the issuer is not.
    assert name_of(b.log_in(sub="3", preferred_username="-<b>é" + "x" * 200)) == "__b__" + "x" * 101 + "@corp"
    assert name_of(b.log_in(sub="4", preferred_username=None, email="d@example.org", email_verified=True)) == "d@example.org@corp"


def test_a_public_client_sends_no_secret(b):
    kluis(f"trust set --name public --issuer {ORIGIN}/public --issuer-ca provider.crt --client-id vault")
    assert name_of(b.log_in("public")) == "ann@public"


def test_claimed_groups_reach_every_token(b):
    group = kluis("group create --name ops --issuer corp --claim-value operators")["id"]
    tokens = b.log_in(groups=["staff", "operators"])
    assert claims_of(tokens["access_token"])["grp"] == claims_of(b.refresh(tokens)["access_token"])["grp"] == group
    assert "grp" not in claims_of(b.log_in("other", groups=["operators"])["access_token"])
    b.go("/common/oauth2/v2.0/devicecode", {"client_id": APP})
    device = json.loads(b.text)
    b.go("/device")
    b.submit("/device", user_code=device["user_code"])
    assert "Allow with corp" in b.text
    assert b.go(approve(b.submit("/device", user_code=device["user_code"], provider="corp"), groups="operators")) is None
    assert "Login complete" in b.text, b.text
    assert claims_of(b.token(grant_type="device_code", device_code=device["device_code"])["access_token"])["grp"] == group


def test_a_linked_account_is_one_principal(b):
    link("cleo")
    tokens = b.log_in("staff", **account("cleo"))
    assert name_of(tokens) == name_of(b.refresh(tokens)) == federated(account("cleo")) == "cleo"
    kluis("principal credential add --id cleo --issuer other --subject id-cleo")  # This stores all her credentials again.
    assert kluis("principal show --id cleo")["federated"][0]["linkedSubject"] == "id-cleo"
    renamed = account("cleo", email="new@example.org")
    assert name_of(b.log_in("staff", **renamed)) == federated(renamed) == "cleo"
    assert name_of(b.log_in("corp", **account("cleo"))) == "cleo@corp"  # A link belongs to one issuer.
    b.is_refused(approve(b.begin("staff"), **account("cleo", sub="id-successor")), "has another account")
    for verified in True, None:
        assert "no principal has" in federated(account("cleo", sub="id-successor", email_verified=verified))

    kluis("principal update --id cleo --enabled false")
    b.is_refused(approve(b.begin("staff"), **renamed), "disabled")
    kluis("principal update --id cleo --enabled true")
    kluis("principal credential remove --id cleo --issuer staff --claim email --subject cleo@example.org")
    assert "has changed" in b.refresh(tokens)["error_description"]
    assert "no principal has" in federated(account("cleo"))

    link("dirk", "oid", "1234")
    for _ in range(2):  # Microsoft Entra ID gives an account another subject in each application.
        assert federated(account("dirk", oid="1234", sub="id-elsewhere")) == "dirk"
        assert name_of(b.log_in("staff", **account("dirk", oid="1234"))) == "dirk"


def test_revoked_tokens_stay_revoked_when_the_credential_returns(b):
    def whoami():
        env = {name: value for name, value in os.environ.items() if name != "KLUIS_TOKEN_FILE"}
        return subprocess.run(["kluis", "whoami"], capture_output=True, text=True,
                              env=env | {"XDG_CONFIG_HOME": os.path.abspath("federated")})

    kluis("principal create --kind user --name rita")
    for credential in "--subject id-rita", "--claim email --subject rita@example.org":
        options, revoked = f"--id rita --issuer staff {credential}", None
        for _ in range(2):
            kluis(f"principal credential add {options}")
            tokens = b.refresh(b.log_in("staff", **account("rita")))
            if revoked:
                assert "has changed" in b.refresh(revoked)["error_description"] and "was revoked" in whoami().stderr
            assert federated(account("rita")) == "rita" and whoami().returncode == 0
            b.go("/common/oauth2/v2.0/devicecode", {"client_id": APP})
            device = json.loads(b.text)
            b.go("/device")
            b.submit("/device", user_code=device["user_code"])
            b.go(approve(b.submit("/device", user_code=device["user_code"], provider="staff"), **account("rita")))
            assert name_of(b.token(grant_type="device_code", device_code=device["device_code"])) == "rita"
            assert kluis(f"principal credential remove {options}")["federated"] == []
            assert "was revoked" in whoami().stderr and "no principal has" in federated(account("rita"))
            revoked = tokens


def test_a_successor_is_no_duplicate(b):
    b.log_in("staff", **account("ivy", sub="id-second", email="second@example.org"))
    link("iris", value="ivy@example.org")
    assert name_of(b.log_in("staff", **account("ivy", sub="id-first"))) == "iris"
    kluis("principal update --id iris --enabled false")
    assert name_of(b.log_in("staff", **account("ivy", sub="id-second"))) == "ivy@staff"
    assert duplicates() == set()


def test_an_unverified_address_leads_to_no_user(b):
    link("erin")
    for changes in {"email_verified": False}, {"email_verified": "false"}, {"email_verified": None}, {"email": "Erin@example.org"}:
        b.is_refused(approve(b.begin("staff"), **account("erin", **changes)), "add the subject id-erin")
    assert "has not verified it" in federated(account("erin", email_verified=False))
    assert "has not verified it" in federated(account("erin", sub="id-other", email_verified=None))
    assert name_of(b.log_in("staff", **account("erin", email_verified="true"))) == "erin"
    assert "erin@staff" not in [each["name"] for each in kluis("principal list")]


def test_an_issuer_may_control_its_addresses(b):
    link("paul", "phone_number", "+15550100")
    link("nora")
    caller = {"sub": "id-paul", "phone_number": "+15550100"}
    assert "has not verified it" in federated(caller)
    assert federated(caller | {"phone_number_verified": True}) == "paul"
    trust("staff", "staff", "--audience", "vault", "--controls-addresses")
    assert federated(caller) == "paul"
    assert "has not verified it" in federated(caller | {"phone_number_verified": False})
    unverified = b.log_in("staff", **account("nora", email_verified=None))
    assert name_of(unverified) == name_of(b.refresh(unverified)) == "nora"
    trust("staff", "staff", "--audience", "vault")
    assert "has not verified it" in federated(caller)
    assert "has changed" in b.refresh(unverified).get("error_description", "")
    assert name_of(b.refresh(b.log_in("staff", **account("nora")))) == "nora"
    b.go("/common/oauth2/v2.0/devicecode", {"client_id": APP})
    device = json.loads(b.text)
    b.go("/device")
    b.submit("/device", user_code=device["user_code"])
    b.go(approve(b.submit("/device", user_code=device["user_code"], provider="staff"), **account("nora")))
    assert name_of(b.token(grant_type="device_code", device_code=device["device_code"])) == "nora"


def test_an_unverified_address_gives_no_name_and_no_group(b):
    kluis(f"trust set --name mail --issuer {ORIGIN}/mail --issuer-ca provider.crt --groups-claim email --client-id vault "
          "--client-secret-file secret")
    group = kluis("group create --name bosses --issuer mail --claim-value boss@example.org")["id"]
    for subject, verified, name in ("id-1", None, "id-1"), ("id-2", False, "id-2"), ("id-3", True, "boss@example.org"):
        tokens = b.log_in("mail", **account("boss", sub=subject, preferred_username=None, email_verified=verified))
        assert name_of(tokens) == f"{name}@mail"
        assert (group in str(claims_of(tokens["access_token"]))) == bool(verified)


def test_shared_credentials_identify_no_person(b):
    link("shift", "groups", "night")
    job = kluis("principal create --name job --no-secret")["appId"]
    kluis(f"principal credential add --id {job} --issuer staff --claim tid --subject company")
    assert federated(account("finn", groups=["night"])) == "shift"
    link("dba", "role", "dba")
    assert federated(account("finn", role="dba")) == "dba"
    assert "no principal has" in federated(account("finn", role="intern"))
    assert name_of(b.log_in("staff", **account("finn", groups="night", tid="company", role="dba"))) == "finn@staff"
    assert duplicates() == set()


def test_claims_of_two_principals_lead_to_neither(_):
    link("builders", "groups", "build")
    link("releasers", "groups", "release")
    assert federated(account("jo", groups=["release"])) == "releasers"
    assert "two principals" in federated(account("jo", groups=["build", "release"]))


def test_a_service_cannot_sign_on(b):
    robot = kluis("principal create --name robot --no-secret")["appId"]
    kluis(f"principal credential add --id {robot} --issuer staff --subject id-robot")
    b.is_refused(approve(b.begin("staff"), **account("robot")), "belongs to a service principal")


def test_existing_duplicates_are_reported_and_not_merged(b):
    b.log_in("staff", **account("gus"))
    b.log_in("staff", **account("hal", preferred_username=None))
    link("gus")
    link("hal")
    assert duplicates() == {("hal", "hal@example.org@staff")}  # Only this name shows the address without a login.
    assert name_of(b.log_in("staff", **account("gus"))) == federated(account("gus")) == "gus@staff"
    assert duplicates() == {("hal", "hal@example.org@staff"), ("gus", "gus@staff")}
    assert f"duplicate={kluis('principal show --id gus')['id']}" in Path("log").read_text()
    kluis("principal update --id gus --enabled false")
    b.is_refused(approve(b.begin("staff"), **account("gus")), "also belongs to a disabled principal")
    assert "also belongs to a disabled principal" in federated(account("gus"))
    kluis("principal update --id gus --enabled true")
    kluis("principal delete --id gus@staff")
    kluis("principal delete --id hal")
    assert name_of(b.log_in("staff", **account("gus"))) == "gus" and duplicates() == set()


def test_a_large_id_token_needs_no_key_id(b):
    assert name_of(b.log_in(kid=None, key="one", groups=[f"{i:036}" for i in range(290)])) == "ann@corp"


def test_wrong_id_tokens_are_refused(b):
    now = int(time.time())
    for why, changes in [
        ('"nonce"', {"nonce": "0" * 40}), ('"nonce"', {"nonce": None}), ('"iss"', {"iss": f"{ORIGIN}/other"}),
        ('"aud"', {"aud": "another"}), ("additional audience", {"aud": ["vault", "another"]}), ('"azp"', {"azp": "another"}),
        ("expired", {"exp": now - 400}), ('"exp"', {"exp": None}), ('"iat"', {"iat": None}), ('"sub"', {"sub": ""}),
        ("signature", {"key": "two"}), ("did not confirm", {"body": b"<html>"}), ("did not confirm", {"body": {"access_token": "x"}}),
    ]:
        b.is_refused(approve(b.begin(), **({"sub": "id-eve", "preferred_username": "eve"} | changes)), why)
    assert "eve@corp" not in [each["name"] for each in kluis("principal list")]


def test_wrong_responses_never_reach_the_token_endpoint(b):
    back, before = approve(b.begin()), Provider.redeemed
    state, other = query_of(back)["state"], Browser()
    other.is_refused(back, "another browser")
    other.begin()
    other.is_refused(back, "another browser")
    for wrong in "", state[:-8], ("B" if state[0] == "A" else "A") + state[1:]:
        b.is_refused(changed(back, state=wrong), "does not come from this cluster")
    b.is_refused(back.replace("/sso/corp", "/sso/other"), "another provider")
    b.is_refused(changed(back, iss=f"{ORIGIN}/other"), '"iss"')
    b.is_refused(changed(back, iss=""), '"iss"')
    assert Provider.redeemed == before
    assert b.go(back), b.text
    b.is_refused(back, "already completed")
    assert Provider.redeemed == before + 1
    assert b.go(changed(approve(b.begin("other")), iss="")), b.text  # This provider does not promise to send "iss".


def test_a_code_of_another_login_fails_pkce(b):
    stolen = query_of(approve(Browser().begin()))["code"]
    b.is_refused(changed(approve(b.begin()), code=stolen), "did not confirm")
    assert "status 400: invalid_grant no such code" in Path("log").read_text()


def test_provider_errors_stay_text(b):
    b.is_refused(changed(approve(b.begin()), code="", error="access_denied", error_description="<b>No.\r\nTrace: 1"), "access_denied: <b>No.")
    assert "<b>" not in b.text and "provider=corp failed: the provider refused the login: access_denied" in Path("log").read_text()
    # These lines have their own format, so that a flood of them uses up no other line's share of the log.
    assert "Trace: 1 status=UNAUTHENTICATED from=127.0.0.1:" in Path("log").read_text()


def test_a_provider_cannot_put_the_client_secret_into_the_log(b):
    b.is_refused(changed(approve(b.begin()), code="echo"), "did not confirm")
    assert "status 401: invalid_client (hidden" in Path("log").read_text()


def test_only_the_portal_skips_the_login_page(b):
    portal = f"https://management.kluis.localhost:{PORT}/portal/"
    assert b.go(authorize_url(domain_hint="corp")) is None
    assert b.go(approve(b.go(authorize_url(client_id=PORTAL_ID, redirect_uri=portal, domain_hint="corp")))).startswith(f"{portal}?code=")
    b.is_refused(authorize_url(redirect_uri=portal), "redirect_uri")
    b.is_refused(authorize_url(client_id=PORTAL_ID, redirect_uri=portal + "x"), "redirect_uri")
    b.is_refused(authorize_url(client_id=PORTAL_ID, redirect_uri=portal, domain_hint="nobody"), "no trusted issuer")
    b.is_refused(authorize_url(client_id=PORTAL_ID, redirect_uri=portal, domain_hint="corp", state="x" * 1025), "1024")


def test_a_slow_provider_blocks_no_other_call(b):
    browsers = [Browser() for _ in range(12)]
    threads = [threading.Thread(target=each.go, args=[changed(approve(each.begin()), code="slow")]) for each in browsers]
    for thread in threads:
        thread.start()
    for _ in range(8):
        assert Provider.arrived.acquire(timeout=60)
    kluis("secret set --vault-name team --name meanwhile --value x")
    assert any(thread.is_alive() for thread in threads)
    Provider.release.set()
    for thread in threads:
        thread.join()
    assert all("did not confirm" in each.text for each in browsers)


def test_a_new_key_is_fetched_during_the_login(b):
    Provider.published.append("two")
    b.log_in(kid="two")


def test_the_command_logs_in_with_a_browser(b):
    without_token = {name: value for name, value in os.environ.items() if name not in ("KLUIS_TOKEN_FILE", "DISPLAY", "WAYLAND_DISPLAY", "BROWSER")}
    with subprocess.Popen(["kluis", "login", "--sso", "-o", "json"], env=without_token, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as command:
        try:
            back = b.go(approve(b.begin(url=next(line for line in command.stderr if line.startswith("https://")).strip())))
            here = parse.urlsplit(back)
            with socket.create_connection((here.hostname, here.port)):  # Browsers leave connections idle.
                for url, status in (changed(back, state="wrong"), 404), (back, 200):
                    connection = http.client.HTTPConnection(here.netloc, timeout=60)
                    connection.request("GET", f"/?{parse.urlsplit(url).query}")
                    assert connection.getresponse().status == status
            assert json.loads(command.communicate(timeout=60)[0])["name"] == "ann@corp"
        finally:
            command.kill()
    assert b"ann@corp" in subprocess.run(["kluis", "whoami"], env=without_token, capture_output=True).stdout
    assert subprocess.run(["kluis", "login", "--sso", "-u", "ann"], capture_output=True).returncode == 2


def test_administrators_end_sessions(b):
    tokens = b.log_in()
    kluis("principal update --id ann@corp --enabled false")
    b.is_refused(approve(b.begin()), "disabled")
    assert "disabled" in b.refresh(tokens)["error_description"]
    for option in [], ["--keep-tokens"]:  # Without her credential, she would log in as a new user.
        done = subprocess.run(["kluis", *"principal credential remove --id ann@corp --issuer corp --subject id-ann".split(), *option],
                              capture_output=True, text=True)
        assert done.returncode != 0 and "could sign in again as a new user" in done.stderr, done.stderr
    kluis("principal update --id ann@corp --enabled true")
    assert "log in again" in b.refresh(tokens)["error_description"]
    tokens = b.log_in()
    trust("corp")
    assert "access_token" in b.refresh(tokens)
    trust("corp", None, "--replace-keys")  # The cluster may have fetched the new keys already.
    assert "log in again" in b.refresh(tokens)["error_description"]
    tokens = b.log_in()
    begun = approve(b.begin())
    kluis("principal create --kind user --name linked")
    kluis("principal credential add --id linked --issuer corp --subject id-linked")
    done = subprocess.run(["kluis", *f"trust set --name corp --issuer {ORIGIN}/moved --issuer-ca provider.crt --client-id vault".split()],
                          capture_output=True, text=True)
    assert done.returncode != 0 and "while external groups use this issuer" in done.stderr, done.stderr
    kluis("group delete --group ops")
    trust("corp", "moved")  # The name now belongs to another issuer, whose subjects are other people.
    assert "has changed" in b.refresh(tokens)["error_description"]
    b.is_refused(begun, "settings have changed")
    kluis("principal credential add --id ann@corp --issuer other --subject spare")  # This stores all her credentials again.
    for subject in "id-ann", "id-linked":
        b.is_refused(approve(b.begin(), sub=subject), "earlier URL")
    for action in "remove", "add":
        kluis(f"principal credential {action} --id linked --issuer corp --subject id-linked")
    assert name_of(b.log_in(sub="id-linked")) == "linked"
    assert subprocess.run(["kluis", "trust", "delete", "--name", "other"], capture_output=True).returncode != 0
    old = kluis("principal show --id ann@other")["id"]
    kluis("principal delete --id ann@other")
    assert claims_of(b.log_in("other")["access_token"])["oid"] != old


def test_an_id_token_is_no_federated_token(_):
    Path("id-token").write_text(sign({"iss": f"{ORIGIN}/other", "aud": ["vault", ""], "sub": "id-ann", "exp": int(time.time()) + 600}))
    done = subprocess.run(["kluis", "login", "--federated-token-file", "id-token"], capture_output=True, text=True)
    assert done.returncode != 0 and "only for single sign-on" in done.stderr, done.stderr


def test_logins_are_audited_without_secrets(_):
    files = "".join(path.read_text() for path in Path("node").rglob("audit*") if path.is_file())
    ends = [line for line in files.splitlines() if "SignOnEnd" in line and '"ann@corp"' in line]
    assert len(ends) > 1 and ["created" in line for line in ends] == [True] + [False] * (len(ends) - 1), ends
    assert all('"credential_id":"' in line and '"credential_kind":"federated"' in line for line in ends), ends
    assert '"client_id":"vault"' in next(line for line in files.splitlines() if "Trust/Set" in line)
    assert not re.search(r"s3cret|eyJ", files + Path("log").read_text())


def test_an_outage_of_the_provider_delays_no_login(b):
    service, started = kluis("principal create --name rescue"), authorize_url()
    b.go(started)
    page = b.text
    for changes in [{"code": "down"}, {"error": "temporarily_unavailable"}] * 30:  # An address may fail for 50 names.
        b.text = page
        asked = query_of(b.submit(started, provider="other"))
        b.is_refused(f"{asked['redirect_uri']}?{parse.urlencode({'state': asked['state']} | changes)}", "the provider")
    log_in_service(b, service)
    b.log_in("other")


def test_made_up_codes_delay_only_single_sign_on(b):
    service = kluis("principal create --name bystander")
    for _ in range(100):
        asked = query_of(b.begin("other"))
        b.go(f"{asked['redirect_uri']}?{parse.urlencode({'state': asked['state'], 'code': 'made-up'})}")
        if b.status == 429:
            break
    assert b.status == 429, b.text
    log_in_service(b, service)


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 64


run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout provider.key -out provider.crt -subj /CN=provider "
     "-addext subjectAltName=IP:127.0.0.1".split())
KEYS = {kid: make_key(kid) for kid in ("one", "two")}
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("provider.crt", "provider.key")
server = Server(("127.0.0.1", 0), Provider)
server.socket = context.wrap_socket(server.socket, server_side=True)
ORIGIN = f"https://127.0.0.1:{server.server_port}"
threading.Thread(target=server.serve_forever, daemon=True).start()
Path("secret").write_text(SECRET + "\n")
os.chmod("secret", 0o600)
trust("corp")
trust("other")
trust("staff", "staff", "--audience", "vault")
for title, test in list(globals().items()):
    if title.startswith("test_"):
        test(Browser())
        print("ok", title, flush=True)
