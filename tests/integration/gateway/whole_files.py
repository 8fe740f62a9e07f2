"""whole_files.py PORT: an import or a merge uses every key and certificate of its file, or names what is left
over. A new version that the command makes keeps the protection of the current one.
"""
import base64
import json
import os
import ssl
import subprocess
import sys
from pathlib import Path

from members_cases import ask, must, shared

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))
from signing import sign  # noqa: E402

LEAF = "basicConstraints = CA:FALSE\n"


def openssl(words, data=None):
    return subprocess.run(["openssl", *words.split()], input=data, check=True, capture_output=True).stdout


def kluis(words, *more, code=0, says="", data=None, env=None):
    """Runs a command, with `data` in the file `input`. It must print `says` as a message, or else none."""
    if data is not None:
        Path("input").write_bytes(data)
    done = subprocess.run(["kluis", *words.split(), *more, "--vault-name", "team", "-o", "json"], text=True,
                          capture_output=True, env=env)
    assert done.returncode == code and (says in done.stderr if says else not done.stderr), done
    return json.loads(done.stdout or "null")


def service(name, actions):
    """Returns the environment of a principal that has only these actions on keys."""
    def run(words, *more):
        return json.loads(subprocess.check_output(["kluis", *words.split(), *more, "-o", "json", "--only-show-errors"]))

    made = run(f"principal create --name {name}")
    role = {"Name": name, "DataActions": [f"Microsoft.KeyVault/vaults/{action}" for action in actions.split()]}
    run("role definition create --role-definition", json.dumps(role))
    run(f"role assignment create --assignee {name} --role {name} --scope /")
    return dict(os.environ, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=made["appId"], KLUIS_CLIENT_SECRET=made["password"])


def b64(data):
    return base64.b64encode(data).decode()


def der(pem):
    return ssl.PEM_cert_to_DER_cert(pem.decode())


def key(name):
    return Path(f"{name}.key").read_bytes()


def pkcs7(*pems, form="PEM"):
    Path("list.pem").write_bytes(b"".join(pems))
    return openssl(f"crl2pkcs7 -nocrl -certfile list.pem -outform {form}")


def pkcs12(*pems):
    Path("store.pem").write_bytes(b"".join(pems))
    return openssl("pkcs12 -export -in store.pem -passout pass: -nomac -keypbe NONE -certpbe NONE")


def content(element):
    """Splits DER into the content of its first element and what follows that element."""
    n = element[1] - 128 if element[1] > 128 else 0
    length = int.from_bytes(element[2:2 + n], "big") if n else element[1]
    return element[2 + n:2 + n + length], element[2 + n + length:]


def key_store(*files):
    """Joins PKCS#12 files that have no MAC, because openssl writes only one key into a file."""
    def wrap(tag, data):
        return bytes([tag, 0x82]) + len(data).to_bytes(2, "big") + data

    safes = b""
    for file in files:
        info = content(content(content(file)[0])[1])[0]
        explicit = content(info)[1]
        safes += content(content(content(explicit)[0])[0])[0]
    return wrap(0x30, b"\2\1\3" + wrap(0x30, info[:-len(explicit)] + wrap(0xa0, wrap(4, wrap(0x30, safes)))))


def with_pbmac1(file, rounds=2048):
    """Adds a MAC that names the algorithm PBMAC1, which openssl writes only from version 3.4 on."""
    def part(tag, *parts):
        return bytes([tag, sum(map(len, parts))]) + b"".join(parts)

    pbmac1, pbkdf2, hmac = (part(6, bytes.fromhex("2a864886f70d" + end)) for end in ("01050e", "01050c", "0209"))
    salt, count = part(4, b"salt"), part(2, rounds.to_bytes(rounds.bit_length() // 8 + 1, "big"))
    algorithm = part(0x30, pbmac1, part(0x30, part(0x30, pbkdf2, part(0x30, salt, count)), part(0x30, hmac)))
    body = content(file)[0] + part(0x30, part(0x30, algorithm, part(4, b"mac")), salt)
    return b"\x30\x82" + len(body).to_bytes(2, "big") + body


def count(name):
    return must("GET", f"/secrets/{name}?outContentType=application/x-pem-file")["value"].count("BEGIN CERTIFICATE")


def refused_over_https(path, document, says):
    answer = ask("team.vault", "POST", path, document)
    assert answer.refused and says in answer.text, (says, answer.text)


def certificate_imports(c):
    own = key("www") + c["www"]
    path = "/certificates/WildcardContoso/0123456789abcdef0123456789abcdef/Current"
    must("POST", "/certificates/noted/import", {"value": f"From https://a.example{path} or {path}\n{own.decode()}"})
    public = openssl("pkey -pubout -in www.key")
    for data, says in (
        (key("www") + c["expired"] + c["www"], "a second certificate for the key (CN=www, valid until"),
        (own + key("shop") + c["shop"], "PEM block 3 is a second private key"),
        (own + c["shop"], "not part of the chain (CN=shop,"),
        (key("root") + c["root"] + c["other"], "not part of the chain (CN=other,"),
        (own + pkcs7(c["issuing"]) + pkcs7(c["shop"]), "(CN=shop,"),
        (own + openssl("x509 -trustout -addtrust serverAuth", c["shop"]), "(CN=shop,"),
        (own + openssl("pkey -pubout -in shop.key"), "PEM block 3 (PUBLIC KEY) belongs to another key"),
        (own + openssl("req -new -key shop.key -subj /CN=shop"), "(CERTIFICATE REQUEST) would not be stored"),
        (own + der(c["issuing"]), "binary data"),
        (own + c["issuing"][:200], "damaged"),
        (own + c["issuing"][1:], "damaged PEM block"),
        (own + c["issuing"].replace(b"-----", "\u2014\u2013".encode()), "damaged PEM block"),
        (own + base64.encodebytes(der(c["issuing"])), "base64 outside a block"),
        (own + der(c["issuing"]) + b"\xff\xfe", "binary data"),
        (own + bytes.fromhex("308204a40201000282010100c5"), "binary data"),  # The start of an RSA key in PKCS#1.
        (key("www") + c["backwards"], "ends before it begins"),
        (pkcs12(own)[:-9], "cut off"),
        (with_pbmac1(pkcs12(own)), "PBMAC1" if ssl.OPENSSL_VERSION_INFO < (3, 4) else "password"),
        (with_pbmac1(pkcs12(own), rounds=10**9), "rounds of key derivation"),
        (bytes.fromhex("feedfeed00000002"), "Java key store"),
        (pkcs12(own, c["shop"]), "(CN=shop,"),
        (pkcs12(own) + der(c["issuing"]), "other data after its PKCS#12 part"),
        (key_store(pkcs12(own), pkcs12(key("shop"), c["shop"])), "a second private key"),
    ):
        kluis("certificate import --name whole --file input", code=7, says=says, data=data)
        refused_over_https("/certificates/whole/import", {"value": b64(data)}, says)
    assert not ask("team.vault", "GET", "/certificates/whole").ok
    for data, stored in (
        (b"# -----BEGIN is next\n" + openssl("ecparam -name prime256v1") + own + public + own, 1),
        (own + openssl("ec -in www.key"), 1),
        (b"Copy -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----\n" + own, 1),
        (openssl("pkey -text -in www.key") + openssl("x509 -text -fingerprint -sha512", c["www"]), 1),
        (own + c["issuing"].decode().replace("\n", "\r\n").encode("utf-16le"), 2),
        (("\u041a\u043b\u044e\u0447\n" + own.decode()).encode("utf-16") + c["issuing"], 2),
        (c["cross"] + c["root"] + own + c["other"] + c["issuing"], 5),
        (own + pkcs7(c["issuing"]) + pkcs7(c["root"]), 3),
        (own + openssl("x509 -trustout -addtrust serverAuth", c["issuing"]), 2),
        (openssl("pkcs12 -nodes -passin pass:", pkcs12(own, c["issuing"])), 2),
        (key_store(pkcs12(own), pkcs12(own, c["issuing"])) + b"\n", 2),
    ):
        assert kluis("certificate import --name whole --file input", data=data)["cer"] == b64(der(c["www"]))
        assert count("whole") == stored, data
        must("POST", "/certificates/whole/import", {"value": b64(data)})
        assert count("whole") == stored, data


def merges(c):
    policy = {"issuer": {"name": "Unknown"}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=asked"}}
    csr = base64.b64decode(must("POST", "/certificates/asked/create", {"policy": policy})["csr"])
    leaf, second = (openssl("x509 -req -inform DER -CA issuing.crt -CAkey issuing.key", csr) for _ in range(2))
    for data, says in (
        (leaf + second, "a second certificate for the key"),
        (pkcs7(leaf, c["shop"], form="DER"), "not part of the chain (CN=shop,"),
        (leaf + key("shop"), "PEM block 2 (PRIVATE KEY) would not be stored"),
        (der(leaf) + c["issuing"], "binary data"),
        (der(leaf) + b"more", "other data after a certificate"),
    ):
        kluis("certificate pending merge --name asked --file input", code=7, says=says, data=data)
        refused_over_https("/certificates/asked/pending/merge", {"x5c": [b64(data)]}, says)
    kluis("certificate pending merge --name asked --file input", data=der(c["root"]) + der(leaf) + der(c["issuing"]))
    assert count("asked") == 3


def key_imports(c):
    bare = openssl("pkey -outform DER -in www.key")
    jwk = {"kty": "oct", "k": "A" * 43}
    for data, says in (
        (key("www") + key("shop"), "PEM block 2 is a second private key"),
        (key("www") + openssl("pkey -aes256 -passout pass:other -in shop.key"), "second private key"),
        (c["www"] + key("www"), "PEM block 1 is a certificate"),
        (key("www") + openssl("pkey -pubout -in shop.key"), "belongs to another key"),
        (bare + openssl("pkey -outform DER -in shop.key"), "further data follows the private key"),
        (json.dumps(jwk | {"exp": 1}).encode(), 'the member "exp" of the key is not supported'),
        (json.dumps(jwk | {"x5c": [b64(der(c["www"]))]}).encode(), "holds a certificate"),
        (json.dumps(jwk | {"alg": "HS256"}).encode(), "none of the operations of this type"),
        (json.dumps(jwk | {"use": "sig"}).encode(), "none of the operations of this type"),
    ):
        kluis("key import --name bare --pem-file input", code=7, says=says, data=data)
    assert not ask("team.vault", "GET", "/keys/bare").ok
    public = openssl("pkey -pubout -in www.key")
    for data in bare + b"\n", public + openssl("ec -conv_form compressed -in www.key"), public + key("www") * 2:
        kluis("key import --name bare --pem-file input", data=data)
    for more, operations in (
        ({"use": "enc"}, ["encrypt", "decrypt", "wrapKey", "unwrapKey"]),
        ({"alg": "A256KW"}, ["wrapKey", "unwrapKey"]),
        ({"use": "enc", "key_ops": ["decrypt", "unwrapKey"]}, ["unwrapKey"]),
    ):
        made = kluis("key import --name aes --pem-file input", data=json.dumps(jwk | more).encode())
        assert made["key"]["keyOps"] == operations, made


def plaintexts():
    kluis("key create --name text --kty oct")
    use = "--name text --algorithm A256KW"
    sealed = kluis(f"key wrap {use} --file input", data=b"\xe4" * 16)["result"]
    kluis(f"key unwrap {use} --data-type plaintext --value {sealed}", code=7, says="not UTF-8")
    assert kluis(f"key unwrap {use} --value {sealed}")["result"] == b64(b"\xe4" * 16)


def new_certificate_versions(c):
    def summary(_made):
        policy = kluis("certificate show --name kept")["policy"]
        exported = "PRIVATE KEY" in must("GET", "/secrets/kept")["value"]
        assert exported == policy["keyProperties"]["exportable"], policy
        return exported, policy["issuerParameters"]["name"], policy["lifetimeActions"][0]["trigger"]["daysBeforeExpiry"]

    policy = {"key_props": {"kty": "EC"}, "secret_props": {"contentType": "application/x-pem-file"},
              "x509_props": {"subject": "CN=kept"},
              "lifetime_actions": [{"action": "AutoRenew", "trigger": {"days_before_expiry": 9}}]}
    silent, closed, opened = (json.dumps(policy | {"key_props": {"kty": "EC", "exportable": exportable}})
                              for exportable in (None, False, True))
    new = "certificate import --name kept --file input"
    kluis("certificate create --name kept --policy", closed)
    assert summary(kluis("certificate set-attributes --name kept --policy", silent)) == (False, "Self", 9)
    assert summary(kluis("certificate create --name kept --policy", silent)) == (False, "Self", 9)
    assert summary(kluis(new, data=pkcs12(key("other"), c["other"]))) == (False, "Self", 9)
    assert summary(kluis(new, data=key("www") + c["www"])) == (False, "Unknown", 9)
    assert summary(kluis(new, "--policy", silent, data=key("root") + c["root"])) == (False, "Unknown", 9)
    assert summary(kluis(new, "--policy", opened, data=key("shop") + c["shop"])) == (True, "Unknown", 9)
    kluis("certificate create --name kept --policy", closed)
    assert summary(must("POST", "/certificates/kept/import", {"value": b64(key("www") + c["www"])})) == (
        True, "Unknown", None), "REST has Azure's defaults"

    before = must("GET", "/certificates/kept/policy")
    kluis("certificate set-attributes --name kept --policy", json.dumps(policy | {"preserveCertOrder": True}), code=7,
          says="preserveCertOrder changes only with")
    for kty, says in ("ECDSA", "must be RSA or EC"), ("oct", "must be RSA or EC"), (None, "set the key type to EC"):
        wrong = json.dumps(policy | {"key_props": {"kty": kty, "crv": "P-256"}})
        kluis("certificate create --name kept --policy", wrong, code=7, says=says)
    assert must("GET", "/certificates/kept/policy") == before


def pending_certificates(c):
    policy = {"issuer": {"name": "Unknown"}, "key_props": {"kty": "EC", "exportable": False},
              "x509_props": {"subject": "CN=waits"},
              "lifetime_actions": [{"action": "EmailContacts", "trigger": {"days_before_expiry": 9}}]}
    for name in "waits", "waits-too":
        kluis(f"certificate create --name {name} --policy", json.dumps(policy))
    changed = kluis("certificate set-attributes --name waits --policy", json.dumps({"key_props": {"reuse_key": True}}))
    assert changed["cer"] is None and changed["policy"]["keyProperties"]["reuseKey"], changed
    kept = kluis("certificate import --name waits --file input", data=key("www") + c["www"])["policy"]
    assert not kept["keyProperties"]["exportable"] and kept["lifetimeActions"][0]["trigger"]["daysBeforeExpiry"] == 9
    silent = policy | {"issuer": {"name": "Self"}, "key_props": {"kty": "EC"}}
    kluis("certificate create --name waits-too --policy", json.dumps(silent))
    assert not must("GET", "/certificates/waits-too/policy")["key_props"]["exportable"]


def imported_policies(c):
    def key_of(policy):
        return [policy["keyProperties"][name] for name in ("keyType", "keySize", "curve")]

    def change(policy, **expected):
        return kluis("certificate set-attributes --name hosts --policy", json.dumps(policy), **expected)

    for given, stored in (
        ({"keySize": 3072}, ["RSA", 3072, None]), ({"keyType": "EC", "curve": "P-384"}, ["EC", None, "P-384"]),
        ({"exportable": True}, ["EC", None, "P-256"]), ({"keySize": 2048, "reuseKey": True}, ["EC", None, "P-256"]),
    ):
        made = kluis("certificate import --name future --file input --policy", json.dumps({"keyProperties": given}),
                     data=key("www") + c["www"])
        assert key_of(made["policy"]) == stored, made

    names = ",".join(f"DNS:h{i}.example" for i in range(101))
    many = sign("many", "issuing", f"{LEAF}subjectAltName = {names}\n").encode()
    before = kluis("certificate import --name hosts --file input", data=key("many") + many)["policy"]
    csr = base64.b64decode(kluis("certificate create --name hosts")["csr"])
    assert openssl("req -inform DER -noout -text", csr).count(b"DNS:") == 101

    after = change({"x509_props": {"subject": "CN=b"}})["policy"]
    before["x509CertificateProperties"] |= {"subject": "CN=b", "keyUsage": ["digitalSignature"]}
    assert after | {"attributes": 0} == before | {"attributes": 0}, (before, after)
    assert key_of(change({"key_props": {"kty": "RSA"}})["policy"]) == ["RSA", 2048, None]
    for names in {"dns_names": []}, {"dns_names": None}, None:
        cleared = change({"x509_props": {"sans": names}})["policy"]["x509CertificateProperties"]
        assert not (cleared["subjectAlternativeNames"] or {}).get("dnsNames"), names
        change({"x509_props": {"sans": {"dns_names": ["b.example"]}}})
    change({"issuer": {"name": "absent"}}, code=7, says="an issuer of this vault")


def kept_internal_issuer(c):
    ca = {"key_props": {"kty": "EC", "exportable": False},
          "x509_props": {"subject": "CN=whole", "basic_constraints": {"ca": True}}}
    kluis("certificate create --name whole-ca --policy", json.dumps(ca))
    kluis("certificate issuer create --issuer-name whole --provider-name Kluis --ca whole-ca --dns-names www "
          "--max-lifetime P90D")
    policy = {"issuer": {"name": "whole"}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=www"}}
    kluis("certificate create --name issued --policy", json.dumps(policy))
    new = "certificate import --name issued --file input"
    kluis(new, code=7, says="cannot keep its issuer", data=key("shop") + c["shop"])
    assert kluis(new, data=key("www") + c["www"])["policy"]["issuerParameters"]["name"] == "whole"
    made = kluis("certificate create --name issued")
    assert (made["status"], made["issuerParameters"]["name"]) == ("completed", "whole")
    kluis("certificate create --name issued --validity 2 --policy", json.dumps(policy))
    kluis("certificate create --name issued --validity 4 --policy", json.dumps(policy), code=10, says="only 90 days")


def new_key_versions(name, env):
    def summary(words, **expected):
        made = kluis(f"key {words} --name {name}", env=env, **expected)
        return made and (made["key"]["kty"], made["key"]["crv"], made["key"]["keyOps"])

    summary("create --kty ECDSA --curve P-256", code=7, says="must be RSA, EC or oct")
    assert summary("create --kty EC --curve P-384 --ops verify") == summary("create") == ("EC", "P-384", ["verify"])
    kluis(f"key set-attributes --name {name} --enabled false")
    summary("create --size 4096", code=7, says="current version is an EC key")
    summary("create --kty oct", code=7, says="operations that the current version permits")
    assert summary("create --kty EC --size 2048") == ("EC", "P-384", ["verify"])
    assert summary("import --pem-file www.key") == ("EC", "P-256", ["verify"])
    assert summary("create --curve P-521 --ops sign verify") == ("EC", "P-521", ["sign", "verify"])
    assert "wrapKey" in summary("create --kty oct")[2]
    assert summary("import --pem-file pss.key --ops decrypt sign")[2] == ["decrypt", "sign"]
    assert summary("import --pem-file pss.key")[2] == ["sign"]
    summary("create --kty EC")

    policy = {"expiresIn": "P90D", "lifetimeActions": [{"action": "Rotate", "timeBeforeExpiry": "P30D"}]}
    kluis(f"key rotation-policy update --name {name} --value", json.dumps(policy), env=env, code=10,
          says="never rotates")
    kluis(f"key rotation-policy show --name {name}", env=env, says="never rotates")
    kluis(f"key rotate --name {name}")
    kluis(f"key rotation-policy show --name {name}", env=env)
    kluis(f"key rotation-policy update --name {name} --value", json.dumps(policy), env=env)


def key_sets():
    public = {name: value for name, value in must("GET", "/keys/bare")["key"].items() if name in "kty crv x y".split()}
    for member, code in ("issuer", 0), ("exp", 10):
        Path("input").write_text(json.dumps({"keys": [public | {"kid": "a", "use": "sig", member: 1}]}))
        words = "kluis trust set --name whole --issuer https://whole.example --audience a --jwks input"
        done = subprocess.run(words.split(), text=True, capture_output=True)
        assert done.returncode == code and member in done.stderr, done


def main():
    shared.update(port=int(sys.argv[1]), token=Path(os.environ["KLUIS_TOKEN_FILE"]).read_text().strip())
    os.mkdir("whole")
    os.chdir("whole")
    c = {name: sign(*how).encode() for name, how in {
        "other": ("other", "other"), "cross": ("root", "other"), "root": ("root", "root"),
        "issuing": ("issuing", "root"), "expired": ("www", "issuing", LEAF, (-9, -2)),
        "backwards": ("www", "issuing", LEAF, (2, -2)), "www": ("www", "issuing", LEAF),
        "shop": ("shop", "issuing", LEAF)}.items()}
    certificate_imports(c)
    merges(c)
    key_imports(c)
    new_certificate_versions(c)
    pending_certificates(c)
    imported_policies(c)
    kept_internal_issuer(c)
    plaintexts()
    openssl("genpkey -algorithm RSA-PSS -out pss.key")
    new_key_versions("narrow", None)
    rotator = service("rotator", "keys/create/action keys/import/action keyrotationpolicies/*")
    new_key_versions("unread", rotator)
    kluis("key show --name unread", env=rotator, code=5, says="FORBIDDEN")
    key_sets()


main()
