"""test_revocation.py KLUISD KLUIS [--long]: revokes certificates of an internal CA on three real nodes, and checks the
revocation lists with openssl. --long adds the slow cases; tests/applications/test_revocation.sh runs them."""
import concurrent.futures
import http.client
import json
import re
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, NODES, PATIENCE_S, Cluster, free_ports, run, until  # noqa: E402

USAGE, NOT_FOUND, INVALID = 2, 3, 7
ENTRIES_MAX, KEYS_MAX = 3000, 32
CA = {"issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC", "exportable": False, "reuseKey": False},
      "x509CertificateProperties": {"subject": "CN=Example CA", "validityInMonths": 120, "basicConstraints": {"ca": True}}}
LEAF = {"issuerParameters": {"name": "internal"}, "keyProperties": {"keyType": "EC"},
        "x509CertificateProperties": {"subject": "CN=www.example.com"}}


class Pki(Cluster):
    """A cluster with the vault pki and its CA. Only n1 and n2 have crl_url."""

    def __init__(self, kluisd, kluis, settings=""):
        super().__init__(kluisd, kluis)
        self.settings = settings
        for n, port in zip(NODES, free_ports(len(NODES))):
            self.ports[n]["metrics"] = port

    def configuration(self, n, token_sha256):
        this = f"[this]\nlisten_metrics = 127.0.0.1:{self.ports[n]['metrics']}\n"
        if n != 3:
            this += f"crl_url = http://127.0.0.1:{self.ports[1]['metrics']}/\n"
        return super().configuration(n, token_sha256).replace("[this]\n", self.settings + this)

    def prepare(self, lifetime="P30D"):
        self.create()
        self.kluis("vault create --name pki --enable-rbac-authorization true")
        self.kluis("certificate create --vault-name pki --name root --policy @ca.json")
        self.kluis("certificate issuer create --vault-name pki --issuer-name internal --provider-name Kluis --ca root "
                   f"--dns-names www.example.com --max-lifetime {lifetime}")
        self.download("root", "root.crt")

    def __enter__(self):
        super().__enter__()
        Path("ca.json").write_text(json.dumps(CA))
        Path("leaf.json").write_text(json.dumps(LEAF))
        return self

    def download(self, name, file):
        self.kluis(f"certificate download --vault-name pki --name {name} --file {file} --force")

    def lead(self, n):
        super().lead(n)
        if "shards" in self.settings:
            until(f"node {n} to lead", lambda: self.succeeds(f"cluster move-leader --group 17 --to n{n}"))

    def issue(self, name):
        """Creates a certificate, writes it to NAME.crt and returns its serial number."""
        self.kluis(f"certificate create --vault-name pki --name {name} --policy @leaf.json")
        self.download(name, f"{name}.crt")
        return self.serial(name)

    @staticmethod
    def serial(name):
        return run("openssl", "x509", "-noout", "-serial", "-in", f"{name}.crt").strip().split("=")[1]

    def revoke(self, options):
        return self.kluis(f"certificate revoke --vault-name pki --ca root {options}")

    def revoke_unknown(self, serial, options="--vault-name pki --ca root"):
        """Stores an entry for a serial number that names no key of the CA."""
        done = self.attempt(f"certificate revoke {options} --serial {serial}")
        assert (done.returncode, done.stdout) == (10, "") and "names no key" in done.stderr, done

    def refusal(self, *words, env=None):
        done = subprocess.run([self.kluis_path, "certificate", "revoke", "--vault-name", "pki", *words],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, env=env or self.env)
        assert done.returncode != 0, words
        return done.returncode, done.stderr

    def get(self, n, path, method="GET", secure=False):
        """Sends a request without a token, and returns the status, the content type and the body."""
        connection = (self.vault("pki", n).connection if secure else
                      http.client.HTTPConnection("127.0.0.1", self.ports[n]["metrics"], timeout=PATIENCE_S))
        connection.request(method, path)
        response = connection.getresponse()
        answer = response.status, response.getheader("Content-Type"), response.read()
        connection.close()
        return answer

    def crl(self, path="/crl/pki/root.crl", n=1):
        """Writes the list to list.crl, and returns it as text. Only an unavailable list is tried again."""
        status, kind, body = until("the list", lambda: (answer := self.get(n, path))[0] != 503 and answer)
        assert (status, kind) == (200, "application/pkix-crl"), (status, body)
        Path("list.crl").write_bytes(body)
        return run("openssl", "crl", "-inform", "DER", "-noout", "-text", "-in", "list.crl")

    def verdict(self, name, ca="root.crt", n=1):
        """Verifies NAME.crt against the list at its own distribution point."""
        self.crl(re.sub(r"^(/crl)(/pki)?/", r"\1/pki/", urllib.parse.urlsplit(point(name)).path), n)
        done = subprocess.run(["openssl", "verify", "-crl_check", "-CAfile", ca, "-CRLfile", "list.crl", f"{name}.crt"],
                              capture_output=True, text=True)
        return "OK" if done.returncode == 0 else re.search(r"lookup: (.*)", done.stderr).group(1)


def point(name):
    text = run("openssl", "x509", "-noout", "-ext", "crlDistributionPoints", "-in", f"{name}.crt")
    return re.search(r"URI:(\S+)", text).group(1)


def public_key(name):
    return run("openssl", "x509", "-noout", "-pubkey", "-in", f"{name}.crt")


def serials(text):
    return re.findall(r"Serial Number: (\w+)", text)


def number(text):
    return int(re.search(r"CRL Number: *\n *(\w+)", text).group(1), 0)


def a_revoked_certificate_fails(pki):
    serial = pki.issue("www")
    before = pki.crl()
    assert "Version 2" in before and "Authority Key Identifier" in before and serials(before) == [], before
    assert pki.verdict("www") == "OK"
    entry = pki.revoke("--name www --reason keyCompromise")
    assert (entry["serialNumber"], entry["reason"]) == (serial, "keyCompromise"), entry
    assert pki.verdict("www") == "certificate revoked"
    after = pki.crl(n=2)
    assert serials(after) == [serial] and "Key Compromise" in after and number(after) > number(before), after
    assert pki.revoke(f"--serial {':'.join(re.findall('..', serial.lower()))} --reason superseded") == entry
    assert pki.crl() == after, "a repeated revocation must change nothing"
    pki.revoke_unknown("4" * 32)
    events = [(event["type"], event["name"], bool(event["version"])) for event in pki.kluis("events --vault-name pki")]
    assert events[-3:] == [("Microsoft.KeyVault.CertificateNewVersionCreated", "www", True),
                           ("Kluis.CertificateRevoked", "www", True), ("Kluis.CertificateSerialRevoked", "root", False)]


def both_listeners_serve_without_a_token(pki):
    pki.crl()
    wanted = (200, "application/pkix-crl", Path("list.crl").read_bytes())
    key = point("www").rsplit("/", 1)[1]
    assert pki.get(3, "/crl/root.crl", secure=True) == pki.get(2, f"/crl/root/{key}", secure=True) == wanted
    assert pki.get(2, "/crl/pki/root.crl", "HEAD") == (200, "application/pkix-crl", b"")
    assert pki.get(3, "/crl/pki/root.crl")[0] == 404, "without crl_url, the metrics port serves no list"
    for path in ("www.crl", "none.crl", "root", "root.pem", ".crl", "root/.crl", "root/00.crl", f"root/{'0' * 32}.crl",
                 f"{'a' * 300}.crl"):
        assert pki.get(1, f"/crl/pki/{path}")[0] == pki.get(1, f"/crl/{path}", secure=True)[0] == 404, path
    for path in ("/crl/", "/crl/root.crl", "/crl/none/root.crl", "/crl//root.crl", f"/crl/pki/root/x/{key}"):
        assert pki.get(2, path)[0] == 404, path


def bad_input_changes_nothing(pki):
    before = pki.crl()
    for words, code, text in (
            (("--ca", "root"), USAGE, "either --name"),
            (("--ca", "root", "--name", "www", "--version", ""), USAGE, "--version"),
            (("--ca", "www", "--name", "www"), NOT_FOUND, "no certificate authority"),
            (("--ca", "root", "--name", "none"), NOT_FOUND, "serial number"),
            (("--ca", "root", "--name", "root"), INVALID, "cannot revoke a certificate authority"),
            (("--ca", "root", "--serial", "4" * 33), INVALID, "32 hexadecimal digits")):
        answer = pki.refusal(*words)
        assert answer[0] == code and text in answer[1], (words, answer)
    assert pki.crl() == before


def the_distribution_point_follows_the_leader(pki):
    pki.lead(3)
    pki.issue("secure")
    pki.lead(1)
    pki.issue("plain")
    key = point("www").rsplit("/", 1)[1]
    assert point("secure") == f"https://pki.vault.{DOMAIN}:{pki.ports[3]['https']}/crl/root/{key}", point("secure")
    assert point("plain") == f"http://127.0.0.1:{pki.ports[1]['metrics']}/crl/pki/root/{key}", point("plain")


def officer(pki, name):
    """Returns the environment of a new principal, and a function that gives it a role on one certificate."""
    def grant(certificate):
        pki.kluis(f"role assignment create --assignee {principal['appId']}", "--role", "Key Vault Certificates Officer",
                  "--scope", f"{vault}/certificates/{certificate}")

    principal = pki.kluis(f"principal create --name {name}")
    Path(name).touch(0o600)
    Path(name).write_text(principal["password"])
    env = {key: value for key, value in pki.env.items() if key != "KLUIS_TOKEN_FILE"}
    env.update(KLUIS_CLIENT_ID=principal["appId"], KLUIS_CLIENT_SECRET_FILE=name)
    vault = pki.kluis("vault show --name pki")["id"]
    return env, grant


def revoking_needs_the_permission_on_the_ca(pki):
    env, grant = officer(pki, "officer")
    grant("secure")
    assert "certificates/update" in pki.refusal("--ca", "root", "--name", "secure", env=env)[1]
    grant("root")
    pki.kluis("certificate revoke --vault-name pki --ca root --name secure", env=env)
    assert pki.verdict("secure") == "certificate revoked"


def each_key_has_its_own_list(pki):
    pki.kluis("certificate create --vault-name pki --name root")
    pki.download("root", "root2.crt")
    serial = pki.issue("newer")
    assert point("newer") != point("plain") and pki.verdict("newer", "root2.crt") == "OK"
    pki.kluis("certificate delete --vault-name pki --name plain")
    pki.revoke("--name plain")
    pki.kluis("certificate purge --vault-name pki --name plain")
    assert pki.verdict("plain") == "certificate revoked" and pki.serial("plain") in serials(pki.crl())
    pki.revoke(f"--serial {serial}")
    assert pki.verdict("newer", "root2.crt") == "certificate revoked"
    pki.kluis("certificate create --vault-name pki --name other --policy @ca.json")
    assert "name the authority that did" in pki.refusal("--ca", "other", "--name", "www")[1]


def revoke_at_once(pki, wanted, options="--ca root", callers=8):
    with concurrent.futures.ThreadPoolExecutor(callers) as pool:
        list(pool.map(lambda serial: pki.revoke_unknown(serial, f"--vault-name pki {options}"), wanted))


def no_revocation_is_lost(pki):
    """Revocations compete with each other, and the leader dies among them."""
    wanted = [f"4{i:031X}" for i in range(40)]
    pki.lead(1)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        revoking = pool.submit(revoke_at_once, pki, wanted)
        until("some revocations", lambda: revoking.done() or len(serials(pki.crl())) > 5)
        pki.kill(1)
        revoking.result()
    assert sorted(serial for serial in serials(pki.crl(n=2)) if serial in wanted) == wanted
    pki.start(1)
    until("n1", lambda: pki.succeeds(f"health --endpoint {pki.endpoint(1)}"))


def restore_a_copy(pki):
    """Restores the vault as `copy`, and returns its list."""
    pki.kluis("vault backup --name pki --file pki.vault")
    pki.kluis("vault create --name copy --enable-rbac-authorization true")
    pki.kluis("vault restore --name copy --file pki.vault")
    return pki.crl("/crl/copy/root.crl")


def revocations_outlive_moves_and_restores(pki):
    wanted = serials(pki.crl())
    until("a move", lambda: pki.succeeds("vault move --name pki --group 17") or
          pki.succeeds("vault move --name pki --group 1"))
    assert serials(pki.crl()) == wanted
    pki.kluis("certificate backup --vault-name pki --name root --file root.blob")
    pki.kluis("certificate delete --vault-name pki --name root")
    assert serials(pki.crl()) == wanted
    pki.kluis("certificate purge --vault-name pki --name root")
    assert pki.get(1, "/crl/pki/root.crl")[0] == 404
    pki.kluis("certificate restore --vault-name pki --file root.blob")
    assert serials(pki.crl()) == wanted and pki.verdict("www") == "certificate revoked"
    assert serials(restore_a_copy(pki)) == wanted
    pki.kluis("vault delete --name copy")


def many_keys_have_all_entries(pki, entries=100):
    """The list of each key has all entries, also when they are so many that the vault stores them only once."""
    pki.kluis("certificate create --vault-name pki --name large --policy @ca.json")
    pki.kluis("certificate issuer update --vault-name pki --issuer-name internal --ca large")
    pki.download("large", "oldest.crt")
    wanted = [pki.issue("first"), *(f"5{i:031X}" for i in range(entries - 1))]
    pki.kluis(f"certificate revoke --vault-name pki --ca large --reason keyCompromise --serial {wanted[0]}")
    revoke_at_once(pki, wanted[1:-1], "--ca large --reason keyCompromise", 1)
    for _ in range(KEYS_MAX - 1):
        pki.kluis("certificate create --vault-name pki --name large")
    pki.download("large", "newest.crt")
    pki.issue("good")
    revoke_at_once(pki, wanted[-1:], "--ca large")
    assert (pki.verdict("first", "oldest.crt"), pki.verdict("good", "newest.crt")) == ("certificate revoked", "OK")
    assert serials(pki.crl("/crl/pki/large.crl")) == wanted


def the_limits_hold(pki):
    many_keys_have_all_entries(pki, ENTRIES_MAX)
    assert f"limit of {ENTRIES_MAX} revocations" in pki.refusal("--ca", "large", "--serial", "6" * 32)[1]
    pki.kluis("certificate create --vault-name pki --name large")
    assert len(serials(pki.crl("/crl/pki/large.crl"))) == ENTRIES_MAX
    until("the problem", lambda: "more than 32 unexpired keys" in pki.problem("lifetime_actions_failing"))


def a_revocation_by_the_wrong_ca_fails(pki):
    serial = pki.issue("doubtful")
    pki.kluis("certificate create --vault-name pki --name wrong --policy @ca.json")
    for reason in "superseded", "keyCompromise":
        pki.revoke_unknown(serial, f"--vault-name pki --ca wrong --reason {reason}")
    assert pki.revoke(f"--serial {serial}")["serialNumber"] == serial


def a_compromised_key_loses_all_certificates(pki):
    """Its versions belong to two certificates and two CAs, and are purged, deleted or live."""
    def certificate(command, *words):
        return pki.kluis(f"certificate {command}", *words, "--vault-name", "pki")

    def renew(name, file):
        certificate(f"create --name {name} --policy", policy)
        pki.download(name, f"{file}.crt")
        return certificate(f"show --name {name}")["version"]

    policy = json.dumps(dict(LEAF, keyProperties={"keyType": "EC", "reuseKey": True}))
    pki.kluis("vault update --name pki --enable-version-deletion")
    pki.issue("bystander")
    purged, deleted = renew("shared", "purged"), renew("shared", "deleted")
    renew("shared", "current")
    pki.kluis("secret download --vault-name pki --name shared --file shared.secret")
    certificate("import --name copy --file shared.secret")
    certificate("create --name other --policy", json.dumps(CA).replace("CN=", "CN=Other "))
    certificate("issuer update --issuer-name internal --ca other")
    elsewhere = renew("copy", "elsewhere")
    certificate("issuer update --issuer-name internal --ca root")
    certificate("delete --name copy")
    for action, version in ("delete", deleted), ("delete", purged), ("purge", purged):
        certificate(f"version {action} --name shared --version {version}")

    options = f"--serial {pki.serial('purged')} --reason keyCompromise"
    env, grant = officer(pki, "root-officer")
    grant("root")
    code, said = pki.refusal("--ca", "root", *options.split(), env=env)
    assert code == 10 and f"(1 in all): copy/{elsewhere} (you may not update its CA)" in said, said
    assert [pki.verdict(file) for file in ("purged", "deleted", "current")] == ["certificate revoked"] * 3
    assert pki.verdict("bystander") == "OK" and serials(pki.crl("/crl/pki/other.crl")) == []
    pki.revoke(options)
    assert serials(pki.crl("/crl/pki/other.crl")) == [pki.serial("elsewhere")]
    assert elsewhere in json.dumps([e for e in pki.kluis("events --vault-name pki") if e["type"] == "Kluis.CertificateRevoked"])


def a_compromised_key_has_no_other_form(pki):
    pki.issue("point")
    pki.kluis("secret download --vault-name pki --name point --file point.pfx")
    pki.revoke("--name point --reason keyCompromise")
    run("openssl", *"pkcs12 -in point.pfx -passin pass: -nodes -nocerts -out point.key".split())
    for form in "compressed", "hybrid":
        run("openssl", *f"ec -in point.key -conv_form {form} -out form.key".split())
        certificate = run("openssl", *"req -x509 -key form.key -subj /CN=www.example.com".split())
        Path("form.pem").write_text(Path("form.key").read_text() + certificate)
        done = pki.attempt(f"certificate import --vault-name pki --name {form} --file form.pem")
        assert "revoked as compromised" in done.stderr, done


def a_revocation_without_a_list_fails(pki):
    """The entry is stored all the same, so it takes effect if the CA's version is restored."""
    ca = "--vault-name pki --name root"
    serial = pki.issue("orphan")
    old = pki.kluis(f"certificate show {ca}")["version"]
    pki.kluis(f"certificate backup {ca} --file root.backup")
    pki.kluis("vault update --name pki --enable-version-deletion")
    pki.kluis(f"certificate create {ca}")
    pki.kluis(f"certificate version delete {ca} --version {old}")
    pki.revoke_unknown("4" * 32)
    pki.kluis(f"certificate version purge {ca} --version {old}")
    pki.revoke(f"--serial {pki.issue('current')}")
    for replace in f"create {ca} --policy @ca.json", "restore --vault-name pki --file root.backup --with-access":
        for _ in range(2):
            assert "restore the purged version" in pki.refusal("--ca", "root", "--serial", serial)[1]
        for command in f"delete {ca}", f"purge {ca}", replace:
            pki.kluis(f"certificate {command}")
    pki.revoke(f"--serial {serial}")
    assert pki.verdict("orphan") == "certificate revoked"


def a_failing_renewal_is_reported(pki):
    """The leader reports it in the status and in a metric, also after a failover."""
    def is_reported(nodes):
        failing = [re.findall(rb'kluis_lifetime_actions_failing{group="1"} (\d+)', pki.get(n, "/metrics")[2]) for n in nodes]
        return (failing.count([b"1"]) == 1 and
                "pki/www: it cannot be renewed: the issuer is disabled" in pki.problem("lifetime_actions_failing"))

    pki.issue("www")
    pki.kluis("certificate issuer update --vault-name pki --issuer-name internal --enabled false")
    pki.lead(3)
    until("the failure", lambda: is_reported(NODES))
    until("the summary", lambda: pki.kluis("cluster status")["health"].startswith("scheduled renewals or rotations fail on"))
    pki.kill(3)
    until("the new leader's report", lambda: is_reported((1, 2)))
    pki.start(3)
    pki.kluis("certificate issuer update --vault-name pki --issuer-name internal --enabled true")
    until("the renewal", lambda: pki.kluis("cluster status")["health"] == "all is well")


def the_list_is_renewed_and_forgets_expired_certificates(pki):
    """A day lasts two seconds here, so a certificate is valid for 20 s and a list for 14 s."""
    issued = time.monotonic()
    pki.issue("www")
    assert pki.revoke("--name www")["serialNumber"] in serials(pki.crl())
    pki.kluis("certificate set-attributes --vault-name pki --name root --enabled false")
    restored = restore_a_copy(pki)
    pki.lead(3)
    pki.kill(3)
    first = pki.crl()
    until("a new signature", lambda: number(pki.crl()) > number(first))
    until("the entry to leave", lambda: serials(pki.crl()) == [])
    assert time.monotonic() - issued > 20, "the entry must outlast its certificate"
    until("a new signature of the restored list", lambda: number(pki.crl("/crl/copy/root.crl")) > number(restored))
    # The expired entry of the backup leaves its room to later revocations.
    pki.revoke_unknown("4" * 32)
    pki.kluis("vault restore --name late --file pki.vault")
    assert serials(pki.crl("/crl/late/root.crl")) == ["4" * 32]


def main():
    long = sys.argv[3:] == ["--long"]
    with Pki(*sys.argv[1:3], "[region west]\nshards = 2\n" if long else "") as pki:
        pki.prepare()
        a_revoked_certificate_fails(pki)
        both_listeners_serve_without_a_token(pki)
        bad_input_changes_nothing(pki)
        for case in (the_distribution_point_follows_the_leader, revoking_needs_the_permission_on_the_ca,
                     each_key_has_its_own_list, no_revocation_is_lost, revocations_outlive_moves_and_restores,
                     the_limits_hold) if long else (
                a_revocation_by_the_wrong_ca_fails, a_compromised_key_loses_all_certificates,
                a_compromised_key_has_no_other_form, a_revocation_without_a_list_fails, many_keys_have_all_entries):
            case(pki)
            print(f"ok: {case.__name__}", flush=True)
        programs = pki.kluisd_path, pki.kluis_path
    with Pki(*programs, "test_cluster = yes\nday_ms = 2000\n") as pki:
        pki.prepare("P3D")
        a_failing_renewal_is_reported(pki)
    if not long:
        return
    with Pki(*programs, "test_cluster = yes\nday_ms = 2000\n") as pki:
        pki.prepare("P10D")
        the_list_is_renewed_and_forgets_expired_certificates(pki)
        print("ok: the list is renewed and forgets expired certificates")


if __name__ == "__main__":
    main()
