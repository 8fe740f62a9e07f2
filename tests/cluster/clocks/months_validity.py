"""Checks for test_months.py that credentials, keys and certificates are judged by the true time."""
import contextlib
import json
import os
import re
import subprocess
import time
import urllib.parse
from dataclasses import dataclass
from pathlib import Path

from clocks.simulated_time import DAY, HOUR, MINUTE, date
from three_nodes import DOMAIN, Https, base64url, run, until

ISSUER = "https://pods.kluis.test"
USER = {"client_id": "04b07795-8ddb-461a-bbee-02f9e1bf7b46", "username": "ann", "password": "a-long-password"}
TOKEN_PATH = "/common/oauth2/v2.0/token"
DENIED = 5
# Near its end, a credential may be accepted or refused, because the checks allow for differences between clocks.
LEEWAY_S = 6 * MINUTE


@dataclass
class Credential:
    kind: str
    ends: float
    works: object  # A function that tries the credential at a node.
    header: str = ""  # The header of an access token, which names its signing key.


def openssl(command, data=b""):
    return subprocess.run(["openssl", *command.split()], input=data, capture_output=True, check=True).stdout


def header_of(tokens):
    return tokens["access_token"].partition(".")[0]


def signed_token(header, issued, life_s, **claims):
    claims.update(iat=int(issued), nbf=int(issued), exp=int(issued) + life_s, jti=os.urandom(8).hex())
    text = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", **header}, claims))
    return text + "." + base64url(openssl("dgst -sha256 -sign app.key", text.encode()))


class Validity:
    def __init__(self, cluster):
        self.cluster = cluster
        self.credentials = []
        self.serial = 0
        self.create_authority()
        self.create_principals()

    def create_authority(self):
        policy = {"issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC", "exportable": False},
                  "x509CertificateProperties": {"subject": "CN=Root", "validityInMonths": 240,
                                                "basicConstraints": {"ca": True}}}
        kluis = self.cluster.kluis
        kluis("vault create --name pki")
        kluis("certificate create --vault-name pki --name root --policy", json.dumps(policy))
        kluis("certificate issuer create --vault-name pki --issuer-name own --provider-name Kluis --ca root "
              "--dns-names *.kluis.test --max-lifetime P2D")
        kluis("certificate download --vault-name pki --name root --file root.crt")

    def create_principals(self):
        openssl("req -x509 -newkey rsa:2048 -noenc -subj /CN=app -days 3600 -keyout app.key -out app.crt")
        Path("app.pem").write_text(Path("app.crt").read_text() + Path("app.key").read_text())
        modulus = bytes.fromhex(openssl("rsa -in app.key -noout -modulus").decode().split("=")[1])
        key = {"kty": "RSA", "kid": "1", "n": base64url(modulus), "e": "AQAB"}
        Path("jwks").write_text(json.dumps({"keys": [key]}))
        self.thumbprint = base64url(openssl("dgst -sha1 -binary", openssl("x509 -in app.crt -outform DER")))
        kluis = self.cluster.kluis
        kluis(f"trust set --name pods --issuer {ISSUER} --audience vault --jwks jwks")
        self.app = kluis("principal create --name app --no-secret")["appId"]
        kluis(f"principal credential add --id {self.app} --issuer pods --subject pod")
        kluis(f"principal credential add --id {self.app} --certificate app.crt")
        kluis(f"principal create --kind user --name {USER['username']} --password {USER['password']}")
        until("the first signing key", lambda: self.assertion_works(1, self.federated_token(time.time())))

    def request(self, n, host, path, form=None, **headers):
        """Returns the status and the body of the first answer that does not ask for a retry."""
        def attempt():
            with contextlib.closing(Https(host, self.cluster.ports[n]["https"], None).connection) as connection:
                connection.request("POST" if form else "GET", path, form and urllib.parse.urlencode(form),
                                   {"Content-Type": "application/x-www-form-urlencoded", **headers})
                response = connection.getresponse()
                return response.status not in (429, 503) and (response.status, response.read())

        return until(f"an answer from node {n} for {path}", attempt)

    def tokens(self, n, grant_type, **form):
        """Logs in over HTTPS. Returns None if the node refuses."""
        form.update(grant_type=grant_type, scope=f"https://vault.{DOMAIN}/.default")
        status, body = self.request(n, "login", TOKEN_PATH, form)
        assert status in (200, 400, 401), body
        return json.loads(body) if status == 200 else None

    def access_token_works(self, n, token):
        """The user has no permissions, so a valid token gets the status 403."""
        status, body = self.request(n, "pki.vault", "/keys?api-version=7.4", Authorization=f"Bearer {token}")
        assert status in (401, 403), body
        return status == 403

    def assertion_works(self, n, assertion):
        return self.tokens(n, "client_credentials", client_id=self.app, client_assertion=assertion,
                           client_assertion_type="urn:ietf:params:oauth:client-assertion-type:jwt-bearer")

    def federated_token(self, issued):
        return signed_token({"kid": "1"}, issued, HOUR, iss=ISSUER, aud="vault", sub="pod")

    def certificate_assertion(self, n, issued):
        audience = f"https://login.{DOMAIN}:{self.cluster.ports[n]['https']}{TOKEN_PATH}"
        return signed_token({"x5t": self.thumbprint}, issued, 10 * MINUTE, iss=self.app, sub=self.app, aud=audience)

    def allows(self, n, command, **variables):
        env = self.cluster.env | variables
        if command.startswith("login"):
            del env["KLUIS_TOKEN_FILE"]  # It would override the login.
        done = self.cluster.attempt(f"{command} --endpoint {self.cluster.endpoint(n)}", env)
        assert done.returncode in (0, DENIED), done
        return done.returncode == 0

    def issue(self, n):
        """Returns a new credential of every kind that expires."""
        self.serial += 1
        now, name = time.time(), f"short-{self.serial}"
        service = self.cluster.kluis(f"principal create --name {name} --expires {date(now + 2 * DAY)}")
        self.cluster.kluis(f"key create --vault-name pki --name {name} --kty EC --expires {date(now + 2 * DAY)}")
        sign = f"key sign --vault-name pki --name {name} --algorithm ES256 --digest {'A' * 43}="
        operator = self.cluster.kluisd("--operator-token", "seal").strip()
        user = self.tokens(n, "password", **USER)
        assert user, f"node {n} refuses a password"
        return [Credential(kind, now + life_s, *rest) for kind, life_s, *rest in (
            ("client secret", 2 * DAY,
             lambda n: self.allows(n, f"login --service-principal -u {service['appId']} "
                                      f"--password={service['password']}")),
            ("key", 2 * DAY, lambda n: self.allows(n, sign)),
            ("operator token", 15 * MINUTE, lambda n: self.allows(n, "operator seal-status", KLUIS_TOKEN=operator)),
            ("access token", HOUR, lambda n: self.access_token_works(n, user["access_token"]), header_of(user)),
            ("refresh token", 14 * DAY, lambda n: self.tokens(n, "refresh_token", client_id=USER["client_id"],
                                                              refresh_token=user["refresh_token"])),
            ("federated token", HOUR, lambda n: self.allows(n, f"login --federated-token {self.federated_token(now)}")),
            ("certificate assertion", 10 * MINUTE,
             lambda n: self.assertion_works(n, self.certificate_assertion(n, now))),
        )]

    def forget_tokens_of_replaced_keys(self, n):
        current = header_of(self.tokens(n, "password", **USER))
        self.credentials = [c for c in self.credentials if c.header in ("", current)]

    def check_logins(self, n):
        """Tries new credentials, and of each kind the oldest valid one and the one that expired last."""
        assert self.allows(n, f"login --service-principal -u {self.app} --certificate app.pem")
        assert not self.assertion_works(n, self.federated_token(time.time() + HOUR)), "a future token is accepted"
        for new in self.issue(n):
            earlier = [c for c in self.credentials if c.kind == new.kind]
            for c in [c for c in earlier if c.ends > time.time() + LEEWAY_S][:1] + [new]:
                assert c.works(n), f"node {n} refuses a {c.kind} that is valid until {date(c.ends)}"
            for c in [c for c in earlier if c.ends < time.time() - LEEWAY_S][-1:]:
                assert not c.works(n), f"node {n} accepts a {c.kind} that expired at {date(c.ends)}"
            self.credentials.append(new)

    def check_certificate(self, n):
        """Verifies a new certificate with OpenSSL, against the revocation list at its distribution point."""
        policy = {"issuerParameters": {"name": "own"}, "keyProperties": {"keyType": "EC"}, "lifetimeActions": [],
                  "x509CertificateProperties": {"subject": "CN=web.kluis.test"}}
        Path("web.crt").unlink(missing_ok=True)
        self.cluster.kluis("certificate create --vault-name pki --name web --policy", json.dumps(policy))
        self.cluster.kluis("certificate download --vault-name pki --name web --file web.crt")
        url = urllib.parse.urlsplit(re.search(r"URI:(\S+)", openssl("x509 -noout -text -in web.crt").decode())[1])
        verify = "openssl verify -crl_check -CAfile root.crt -CRLfile root.crl web.crt".split()

        def has_present_list():
            """The scheduler replaces a list that was signed while the clocks were ahead."""
            status, crl = self.request(n, url.hostname.removesuffix(f".{DOMAIN}"), url.path)
            assert status == 200, crl
            Path("root.crl").write_bytes(crl)
            return "CRL is not yet valid" not in subprocess.run(verify, capture_output=True, text=True).stderr

        until("a revocation list that is not from the future", has_present_list)
        run(*verify)
