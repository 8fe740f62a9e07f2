"""authority.py PORT: certificate authorities and issuers with the provider Kluis, over HTTPS and
with the command line. OpenSSL verifies what they sign. Renewals are in
tests/unit/rpc/objects/test_lifetimes.c.
"""
import base64
import json
import os
import ssl
import subprocess
import sys
import time
from pathlib import Path

from members_cases import TEAM, ask, b64, must, openssl, start

DAY = 86400
CA = {"basic_constraints": {"ca": True}, "subject": "CN=Example CA", "validity_months": 120}
NAMES = ["localhost", "*.example.com"]


def policy(issuer, key=None, **x509):
    return {"issuer": {"name": issuer}, "key_props": {"kty": "EC", **(key or {})},
            "secret_props": {"contentType": "application/x-pem-file"}, "x509_props": x509}


def ca_policy(issuer="Self", key=None, **x509):
    return policy(issuer, {"exportable": False, **(key or {})}, **{**CA, **x509})


def create(name, document):
    return must("POST", f"/certificates/{name}/create", {"policy": document})


def refused(text, method, path, document):
    answer = ask("team.vault", method, path, document)
    assert not answer.ok and text in answer.text, f"{method} {path} {document}: {answer.text}"


def refused_create(text, name, document):
    refused(text, "POST", f"/certificates/{name}/create", {"policy": document})


def issuer(ca, **changes):
    return {"provider": "Kluis", "authority": {"ca": ca, "dns_names": NAMES, "max_lifetime": "P90D", **changes}}


def write(path, text):
    with open(path, "w") as file:
        file.write(text)


def pem(name):
    return ssl.DER_cert_to_PEM_cert(base64.b64decode(must("GET", f"/certificates/{name}")["cer"]))


def text_of(name):
    return openssl("x509 -noout -text", pem(name).encode()).decode()


def verify(name, root, host):
    """Verifies the certificate strictly, with the chain in its secret. Returns the secret."""
    secret = must("GET", f"/secrets/{name}")["value"]
    write("leaf.pem", secret)
    openssl(f"verify -x509_strict -purpose sslserver -CAfile {root} -untrusted leaf.pem -verify_hostname {host} leaf.pem")
    return secret


def kluis(words, code=0, text="", env=None):
    done = subprocess.run(["kluis", *words.split(), "-o", "json"], capture_output=True, text=True, env=env)
    assert done.returncode == code and text in done.stderr, f"kluis {words}: {done.returncode} {done.stderr}"
    return json.loads(done.stdout or "null")


def authorities():
    refused_create("cannot be exportable", "top", policy("Self", **CA))
    refused_create("needs a subject", "top", ca_policy(subject="", sans={"dns_names": ["a.example"]}))
    renew = [{"trigger": {"lifetime_percentage": 80}, "action": {"action_type": "AutoRenew"}}]
    refused_create("reuse_key", "top", {**ca_policy(), "lifetime_actions": renew})
    create("ordinary", policy("Self", {"exportable": False, "reuse_key": True}, subject="CN=a"))
    refused_create("cannot become a CA", "ordinary", ca_policy(key={"reuse_key": True}))
    refused("cannot become a CA", "PATCH", "/certificates/ordinary/policy", ca_policy())

    create("top", ca_policy(key={"kty": "RSA", "reuse_key": True}))
    # A client that does not know the property cannot make it an ordinary certificate.
    create("top", policy("Self", {"kty": "RSA", "exportable": False, "reuse_key": True},
                         subject=CA["subject"], validity_months=120))
    shown = text_of("top")
    assert "CA:TRUE, pathlen:0" in shown and "Certificate Sign, CRL Sign" in shown and "Extended" not in shown, shown
    write("top.crt", pem("top"))
    assert "PRIVATE" not in must("GET", "/secrets/top")["value"]
    refused_create("cannot be exportable", "top", policy("Self", subject="CN=a"))
    refused("cannot be exportable", "PATCH", "/certificates/top/policy", {"key_props": {"exportable": True}})
    with open("outside.key") as key, open("outside.crt") as certificate:
        imported = {"value": key.read() + certificate.read()}
    refused("is a CA", "POST", "/certificates/top/import", imported)
    must("POST", "/certificates/outside/import", imported)

    blob = must("POST", "/certificates/top/backup")
    must("DELETE", "/certificates/top")
    must("DELETE", "/deletedcertificates/top")
    # Unless the scheduler has signed the CA's first list by now, nothing shows that this vault is its original.
    if not (answer := ask("team.vault", "POST", "/certificates/restore", blob)).ok:
        assert "may lack revocations" in answer.text, answer.text
        Path("top.blob").write_bytes(base64.urlsafe_b64decode(blob["value"] + "=="))
        kluis("certificate restore --vault-name team --file top.blob --with-access")
    refused("certificate", "PATCH", "/keys/top/", {"key_ops": ["sign"]})
    versions = must("GET", "/keys/top/versions")["value"]
    assert len(versions) == 2
    for version in versions:
        path = "/keys/top/" + version["kid"].split("/")[-1]
        refused("key of a CA", "POST", path + "/sign", {"alg": "RS256", "value": b64(bytes(32))})
        for operation in ("decrypt", "unwrapkey"):
            refused("key of a CA", "POST", f"{path}/{operation}", {"alg": "RSA-OAEP", "value": b64(bytes(256))})


def issuers():
    path = "/certificates/issuers/internal"
    for text, document in [
            ("needs the name of a CA", {"provider": "kluis"}), ("is missing", issuer("none")),
            ("not created as a CA", issuer("ordinary")), ("not created as a CA", issuer("outside")),
            ("needs the provider Kluis", {**issuer("top"), "provider": "DigiCert"}),
            *(("authority.dns_names", issuer("top", dns_names=names)) for names in (
                [], ["*"], ["a.*.com"], ["192.0.2.1"], ["example.com."], ["a.example"] * 101)),
            *(("authority.max_lifetime", issuer("top", max_lifetime=span)) for span in ("", "90", "PT1H", "P101Y"))]:
        refused(text, "PUT", path, document)
    assert not ask("team.vault", "GET", path).ok
    assert must("PUT", path, issuer("top"))["authority"] == issuer("top")["authority"]
    changed = must("PATCH", path, {"org_details": {"id": "shop"}})
    assert changed["provider"] == "Kluis" and changed["authority"] == issuer("top")["authority"], changed


def issuing():
    create("www", policy("internal", subject="CN=WWW.example.com, O=Shop", key_usage=["digitalSignature", "keyCertSign"]))
    assert must("GET", "/certificates/www/pending")["status"] == "completed"
    secret = verify("www", "top.crt", "www.example.com")
    assert "PRIVATE KEY" in secret and secret.count("BEGIN CERTIFICATE") == 2
    shown = text_of("www")
    assert "CA:FALSE" in shown and "Certificate Sign" not in shown and "DNS:WWW.example.com" in shown, shown
    made = must("GET", "/certificates/www")
    assert made["attributes"]["exp"] - made["attributes"]["nbf"] == 90 * DAY, made
    assert made["policy"]["lifetime_actions"][0]["action"]["action_type"] == "AutoRenew", made
    create("wild", policy("internal", {"exportable": False}, subject="", sans={"dns_names": NAMES}, validity_months=1))
    assert "PRIVATE" not in verify("wild", "top.crt", "a.example.com")
    dates = must("GET", "/certificates/wild")["attributes"]
    assert dates["exp"] - dates["nbf"] < 32 * DAY, dates

    outside = ["example.com", "a.b.example.com", "*.a.example.com", "aexample.com", "a.example.com.test", "*.com",
               "a.localhost", "a.example.com.", "127.0.0.1"]
    for text, x509 in [
            *(("dns_names", {"sans": {"dns_names": ["localhost", name]}}) for name in outside),
            *(("subject", {"subject": f"CN={name}"}) for name in [*outside, "a b.example.com", "a*.example.com"]),
            *(("subject", {"subject": subject}) for subject in (
                "CN=localhost, CN=other", "CN=other, CN=localhost", "CN=localhost\\00.test",
                "CN=localhost, E=a@example.com", "CN=localhost, OID.0.9.2342.19200300.100.1.1=root")),
            ("needs a DNS name", {"subject": "O=Shop"}),
            *((kind, {"sans": {kind: [name]}}) for kind, name in (
                ("ipAddresses", "127.0.0.1"), ("uris", "https://a.example.com/"), ("emails", "a@a.example.com"),
                ("upns", "a@a.example.com"))),
            ("ekus", {"ekus": ["1.3.6.1.5.5.7.3.9"]}),
            ("does not sign CA", {"basic_constraints": {"ca": True}})]:
        document = policy("internal", {"exportable": False}, **{"subject": "CN=localhost", **x509})
        refused_create(text, "bad", document)
        refused(text, "PATCH", "/certificates/www/policy", document)
    assert not ask("team.vault", "GET", "/certificates/bad/pending").ok
    assert must("GET", "/certificates/www")["policy"] == made["policy"]
    refused("does not sign CA", "PATCH", "/certificates/top/policy", {"issuer": {"name": "internal"}})

    for path in ("/certificates/issuers/internal", "/certificates/top/"):
        must("PATCH", path, {"attributes": {"enabled": False}})
        refused("is disabled", "POST", "/certificates/www/create", {})
        must("PATCH", path, {"attributes": {"enabled": True}})


def intermediate():
    with open("sub.der", "wb") as file:
        file.write(base64.b64decode(create("sub", ca_policy("Unknown", subject="CN=Sub CA"))["csr"]))
    refused("not merged yet", "PUT", "/certificates/issuers/sub", issuer("sub"))
    sign = "x509 -req -inform DER -in sub.der -CA outside.crt -CAkey outside.key -days 30 -outform DER"
    root = base64.b64encode(openssl("x509 -in outside.crt -outform DER")).decode()
    refused("needs CA:TRUE", "POST", "/certificates/sub/pending/merge", {"x5c": [base64.b64encode(openssl(sign)).decode()]})
    openssl("req -x509 -key outside.key -subj /CN=Last -addext basicConstraints=CA:TRUE,pathlen:0 -out last.crt")
    deep = [openssl(sign.replace("outside.crt", "last.crt") + " -copy_extensions copy"), openssl("x509 -in last.crt -outform DER")]
    refused("path length", "POST", "/certificates/sub/pending/merge", {"x5c": [base64.b64encode(der).decode() for der in deep]})
    write("sub.ext", "nameConstraints=critical,permitted;DNS:example.com\n")
    signed = base64.b64encode(openssl(sign + " -copy_extensions copy -extfile sub.ext")).decode()
    ca = must("POST", "/certificates/sub/pending/merge", {"x5c": [root, signed]})
    refused("key of a CA", "POST", "/keys/sub//sign", {"alg": "ES256", "value": b64(bytes(32))})

    shown = kluis("certificate issuer create --vault-name team --issuer-name sub --provider-name Kluis --ca sub "
                  "--dns-names localhost *.example.com --max-lifetime P1Y")
    assert shown["authority"] == {"ca": "sub", "dnsNames": NAMES, "maxLifetime": "P1Y"}, shown
    shown = kluis("certificate issuer update --vault-name team --issuer-name sub --max-lifetime P60D")
    assert shown["authority"] == {"ca": "sub", "dnsNames": NAMES, "maxLifetime": "P60D"}, shown
    create("shop", policy("sub", subject="CN=shop.example.com"))
    assert verify("shop", "outside.crt", "shop.example.com").count("BEGIN CERTIFICATE") == 3
    assert must("GET", "/certificates/shop")["attributes"]["exp"] == ca["attributes"]["exp"]
    refused_create("name constraints", "bad", policy("sub", subject="CN=localhost"))


def merge_under(name, roots, refusal=None, signing=""):
    """Has a root sign the CA `name` for 100 days, and merges it with a certificate of that root for each of the
    options in `roots`. The issuer of that name then signs with it."""
    with open("sub.der", "wb") as file:
        file.write(base64.b64decode(create(name, ca_policy("Unknown", subject=f"CN={name}"))["csr"]))
    chain = []
    for options in roots:
        usage = "" if "keyUsage" in options else "-addext keyUsage=critical,keyCertSign"
        openssl(f"req -x509 -key outside.key -subj /CN=Above {usage} {options} -out above.crt")
        chain.append(openssl("x509 -in above.crt -outform DER"))
    chain.append(openssl("x509 -req -inform DER -in sub.der -CA above.crt -CAkey outside.key -days 100 -outform DER "
                         f"-copy_extensions copy {signing}"))
    merge = "POST", f"/certificates/{name}/pending/merge", {"x5c": [base64.b64encode(der).decode() for der in chain]}
    if refusal:
        return refused(refusal, *merge)
    must(*merge)
    return must("PUT", f"/certificates/issuers/{name}", issuer(name))


def whole_chain():
    """A certificate claims no date and no usage that a certificate above it denies."""
    merge_under("brief", ["-days 10 -addext extendedKeyUsage=serverAuth"])
    create("short", policy("brief", subject="CN=short.example.com"))
    verify("short", "above.crt", "short.example.com")
    dates = must("GET", "/certificates/short")["attributes"]
    for moment in (dates["nbf"], dates["exp"] - 1):
        openssl(f"verify -attime {moment} -CAfile above.crt -untrusted leaf.pem leaf.pem")
    assert "Server Authentication" in text_of("short") and "Client Authentication" not in text_of("short")
    refused_create("permits none", "bad", policy("brief", subject="CN=localhost", ekus=["1.3.6.1.5.5.7.3.2"]))
    for i, options in enumerate(("basicConstraints=CA:FALSE", "keyUsage=cRLSign", "extendedKeyUsage=anyExtendedKeyUsage")):
        merge_under(f"orphan-{i}", [f"-addext {options}"], "verifiers would reject the chain")
    merge_under("weak", [""], "digest algorithm too weak", "-sha1")
    # Of two certificates of the root, the one that lasts longer counts.
    merge_under("renewed", ["-days 1", "-days 1000"])
    create("long", policy("renewed", subject="CN=localhost"))
    dates = must("GET", "/certificates/long")["attributes"]
    assert dates["exp"] - dates["nbf"] == 90 * DAY, dates


def many_names_are_audited():
    names = [f"{i:02}{'n' * 58}.example.com" for i in range(100)]
    create("many", policy("internal", subject="", sans={"dns_names": names}))
    serial = openssl("x509 -noout -serial", pem("many").encode()).decode().strip().split("=")[1]
    deadline = time.monotonic() + 60
    while True:
        lines = next(Path().rglob("audit.log")).read_text().split("\n")[:-1]
        parts = [record.get("details", {}) for record in map(json.loads, lines) if record.get("subject") == "team/many"]
        if ",".join(part["dns_names"] for part in parts if "dns_names" in part) == ",".join(names):
            assert (parts[0]["serial"], parts[0]["ca"]) == (serial, "top"), parts[0]
            return
        assert time.monotonic() < deadline, parts
        time.sleep(0.1)


def audited():
    """The audit log says which certificate was revoked, and which names an issuer may sign."""
    version = must("GET", "/certificates/www")["id"].split("/")[-1]
    revoke = f"certificate revoke --vault-name team --ca top -n www --reason superseded --version {version}"
    serial = kluis(revoke)["serialNumber"]
    must("POST", "/certificates/www/create", {})
    kluis("vault update -n team --enable-version-deletion true")
    kluis(f"certificate version delete --vault-name team -n www --version {version}")
    kluis(revoke, 3, "revoke a deleted version by its serial number")
    wanted = [{"certificate": "www", "version": version, "reason": "superseded", "serial": serial},
              {"ca": "top", "dns_names": ",".join(NAMES), "max_lifetime": "P90D"}]
    deadline = time.monotonic() + 60
    while True:
        lines = next(Path().rglob("audit.log")).read_text().split("\n")[:-1]
        details = [json.loads(line).get("details", {}) for line in lines]
        if all(any(one.items() <= found.items() for found in details) for one in wanted):
            return
        assert time.monotonic() < deadline, wanted
        time.sleep(0.1)


def permissions():
    """An officer needs keys/sign on the CA for every call that makes the CA sign, now or later."""
    kluis("vault update -n team --enable-rbac-authorization true")
    who = kluis("principal create --name officer")
    kluis(f"role assignment create --assignee {who['appId']} --scope {TEAM} --role a4417e6f-fecd-4de8-b567-7b0420556985")
    env = {**os.environ, "HOME": os.path.abspath("officer")}
    os.mkdir("officer")
    del env["KLUIS_TOKEN_FILE"]
    kluis(f"login --service-principal -u {who['appId']} --password={who['password']}", env=env)
    write("www.json", json.dumps(policy("internal", subject="CN=localhost")))
    openssl("req -x509 -key outside.key -subj /CN=localhost -addext basicConstraints=CA:FALSE -out own.crt")
    with open("outside.key") as key, open("own.crt") as certificate:
        write("own.pem", key.read() + certificate.read())
    calls = [f"certificate {words} --vault-name team" for words in (
        "create -n mine --policy @www.json", "create -n www", "set-attributes -n shop --policy @www.json",
        "backup -n top --file top.backup",
        "import -n own --file own.pem --policy @www.json", "issuer update --issuer-name internal --dns-names localhost",
        "issuer create --issuer-name mine --provider-name Kluis --ca top --dns-names a.test --max-lifetime P1D")]
    grant = f"role assignment create --assignee {who['appId']} --role 12338af0-0e69-4776-bea7-57ae8d297424 --scope {TEAM}/keys/"
    kluis(grant + "sub")
    for words in calls:
        kluis(words, 5, "using the CA top needs the permission keys/sign", env)
    kluis(grant + "top")
    for words in calls:
        kluis(words, env=env)


start(int(sys.argv[1]))
openssl("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=Company "
        "-addext keyUsage=critical,keyCertSign,cRLSign -keyout outside.key -out outside.crt")
authorities()
issuers()
issuing()
intermediate()
whole_chain()
many_names_are_audited()
audited()
permissions()
