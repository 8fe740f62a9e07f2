"""test_expiring.py KLUISD KLUIS: the report, the metrics, the status and the log show what expires."""
import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from signing import sign  # noqa: E402
from three_nodes import NODES, Cluster, free_ports, run, until  # noqa: E402

DAY_S = 86400
SECRETS = 130  # This is more than a page of a list, and more than a step of the count.


class Nodes(Cluster):
    """Only node 1 serves metrics. A day lasts a second for certificates and revocation lists."""

    cluster_settings = "test_cluster = yes\nday_ms = 1000\n"
    metrics = f"127.0.0.1:{free_ports(1)[0]}"

    def configuration(self, n, token_sha256):
        listen = f"listen_metrics = {self.metrics}\n" if n == 1 else ""
        return super().configuration(n, token_sha256).replace("[this]\n", f"[this]\n{listen}")

    def counts(self, metric):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.metrics}/metrics") as scrape:
            found = re.findall(metric + r'{group="\d+",kind="(\w+)"} (\d+)', scrape.read().decode())
        return {kind: int(n) for kind, n in found if n != "0"}

    def await_counts(self, metric, **wanted):
        until(f"{metric} {wanted}", lambda: self.counts(metric) == wanted, lambda: self.counts(metric))

    def expiring(self, options, code, env=None):
        """Returns the rows and the messages of a report that must end with this exit code."""
        done = subprocess.run([self.kluis_path, "expiring", *options.split(), "-o", "json"], text=True,
                              env=env or self.env, stdin=subprocess.DEVNULL, capture_output=True)
        assert done.returncode == code and "hush" not in done.stdout + done.stderr, done
        return json.loads(done.stdout or "null"), done.stderr

    def login(self, service):
        env = self.env | {"KLUIS_CLIENT_ID": service["appId"], "KLUIS_CLIENT_SECRET": service["password"]}
        del env["KLUIS_TOKEN_FILE"]
        return env


def date(from_now_s):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + from_now_s))


def names(rows):
    return [f"{row['kind']}/{row['name']}" for row in rows]


def create_certificate(c, name, months, ca):
    policy = {"issuerParameters": {"name": "Self"},
              "keyProperties": {"keyType": "EC", "exportable": False, "reuseKey": True},
              "x509CertificateProperties": {"subject": f"CN={name}", "validityInMonths": months,
                                            "basicConstraints": {"ca": ca}}}
    c.kluis(f"certificate create --vault-name pki --name {name} --policy", json.dumps(policy))


def check_report(c):
    c.kluis("operator init --name admin")
    assert c.expiring("", 0)[0] == []
    for vault in "team", "pki":
        c.kluis(f"vault create --name {vault}")
    for name, days in ("late", 60), ("soon", 9), ("past", -2), ("replaced", -3), ("deleted", -4):
        c.kluis(f"secret set --vault-name team --name {name} --value hush --expires {date(days * DAY_S)}")
    c.kluis("secret set --vault-name team --name replaced --value hush")
    c.kluis("secret delete --vault-name team --name deleted")
    c.kluis(f"key create --vault-name pki --name old --kty EC --expires {date(-DAY_S)}")
    create_certificate(c, "web", 1200, False)
    app = c.kluis(f"principal create --name app --expires {date(5 * DAY_S)}")

    rows, _ = c.expiring("", 0, c.env | {"KLUIS_VAULT": "team"})
    assert names(rows) == ["secret/past", "key/old", "certificate/web", "credential/app", "secret/soon"], rows
    assert [row["expired"] for row in rows] == [True, True, False, False, False], rows
    assert (rows[3]["principalId"], rows[3]["id"]) == (app["id"], app["credentials"][0]["keyId"]), rows
    rows, _ = c.expiring("--within 3700d", 0)
    assert names(rows[5:]) == ["secret/late", "credential/admin", "ca-file/ca/ca.crt"], rows
    assert names(c.expiring("--within 1h --vault-name team", 0)[0]) == ["secret/past"]
    assert "--within" in c.expiring("--within soon", 2)[1]
    assert c.expiring("--vault-name missing", 3)[0] is None
    return app


def check_gaps(c, app):
    """The report names each list that is denied, and a certificate's secret then stands in for it."""
    assert c.expiring("--vault-name pki", 5, c.login(app))[0] is None
    c.kluis(f"vault set-policy --name pki --spn {app['appId']} --secret-permissions list")
    scope = c.kluis("vault show --name pki")["id"]
    c.kluis(f"role assignment create --assignee {app['id']} --role Reader --scope {scope}")
    rows, messages = c.expiring("", 10, c.login(app))
    assert names(rows) == ["secret/web"] and "1 vault that you can list" in messages, (rows, messages)
    for what in "certificates of pki", "keys of pki", "credentials of principals":
        assert f"could not read the {what}: FORBIDDEN" in messages, messages


def check_warnings(c):
    for months in 600, 1200:
        create_certificate(c, "root", months, True)
    until("a revocation list", lambda: [r for r in c.expiring("", 0)[0] if r["kind"] == "crl"])
    assert [r["note"] for r in c.expiring("", 0)[0] if r["kind"] == "ca"] == ["older version", None]
    c.kluis("certificate delete --vault-name pki --name root")
    rows, _ = c.expiring("--vault-name pki", 0)
    assert [r["note"] for r in rows if r["name"] == "root"] == ["the CA is deleted"], rows
    # No write accompanies the expiry of this credential.
    until("a brief credential", lambda: c.succeeds(f"principal create --name brief --expires {date(4)}"))
    c.kluis("vault create --name many")
    https = c.vault("many", 1)
    for i in range(SECRETS):
        https.ask("PUT", f"/secrets/s{i}", {"value": "hush", "attributes": {"exp": 1000000 - i}})
    assert names(c.expiring("--vault-name many", 0)[0]) == [f"secret/s{i}" for i in range(SECRETS)][::-1]
    for metric in "kluis_expired", "kluis_expiring":
        c.await_counts(metric, secret=SECRETS + 1, key=1, credential=1, crl=1)

    def status_warns():
        text = run(c.kluis_path, "cluster", "status", env=c.env)
        return text.startswith("all is well\n") and f"at least {SECRETS + 4}. Run kluis expiring." in text

    until("the note in the status", status_warns)
    until("every node to count", lambda: all(node["expiring"] == SECRETS + 4
                                             for node in c.kluis("cluster status")["nodes"]))
    assert Path("n2.log").read_text().count("kind=credential count=1 first=brief") == 1


def check_clearing(c):
    brief = next(row for row in c.expiring("", 0)[0] if row["name"] == "brief")
    c.kluis(f"principal credential remove --id {brief['principalId']} --key-id {brief['id']}")
    c.kluis("vault delete --name many")
    c.kluis("secret set --vault-name team --name past --value hush")
    c.kluis("key set-attributes --vault-name pki --name old --enabled false")
    c.kluis("certificate recover --vault-name pki --name root")
    c.await_counts("kluis_expiring")
    c.kluis("secret recover --vault-name team --name deleted")
    c.await_counts("kluis_expired", secret=1)


def check_chains(c):
    """A certificate ends with its chain, also after a restore, which brings no record of that end."""
    def expect(**counts):
        c.await_counts("kluis_expired", secret=1, **counts)
        if counts:
            until("the event", lambda: "Expired" in str(c.kluis("events --vault-name chains")[seen:]))
            rows, _ = c.expiring("--vault-name chains", 0)
            assert [(r["name"], r["expired"], r["note"]) for r in rows] == [
                ("www", True, "an issuer in its chain ends first")], rows
            assert c.vault("chains", 1).ask("GET", "/certificates/www")["attributes"]["exp"] > time.time() + 299 * DAY_S
            assert c.kluis("secret show --vault-name chains --name www")["value"]

    c.kluis("vault create --name chains")
    root, old = sign("root", "root"), sign("issuing", "root", days=(-9, -2))
    own = sign("www", "issuing", "basicConstraints = CA:FALSE\n", (-5, 300)) + Path("www.key").read_text()
    Path("www.pem").write_text(own + old + root)
    seen = 0
    c.kluis("certificate import --vault-name chains --name www --file www.pem")
    expect(certificate=1)
    for verb in "backup --file www.blob", "delete", "purge":
        c.kluis(f"certificate {verb} --vault-name chains --name www")
    expect()
    seen = len(c.kluis("events --vault-name chains"))
    c.kluis("certificate restore --vault-name chains --file www.blob")
    expect(certificate=1)
    # A renewed copy of the issuer stands in for the expired one.
    Path("www.pem").write_text(own + old + sign("issuing", "root") + root)
    c.kluis("certificate import --vault-name chains --name www --file www.pem")
    expect()
    assert c.expiring("--vault-name chains", 0)[0] == []


def check_long_shutdown(c):
    """Ten days later, the cluster time is behind. The counts follow the clocks, and a revocation
    list that was just signed causes no warning. Neither does the certificate, which is renewed."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    assert library, "libfaketime is not installed: apt-get install faketime"
    with mock.patch.dict(os.environ, LD_PRELOAD=str(library), FAKETIME="+10d",
                         FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_FORCE_MONOTONIC_FIX="0",
                         ASAN_OPTIONS=os.getenv("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"):
        for n in NODES:
            c.start(n)
    until("a write", lambda: c.succeeds("secret set --vault-name team --name now --value hush"))
    until("node 1", lambda: c.succeeds(f"vault list --endpoint {c.endpoint(1)}"))
    created_s = c.vault("team", 1).ask("GET", "/secrets/now")["attributes"]["created"]
    assert created_s < time.time() + DAY_S, "the cluster time has followed the clocks"
    for metric in "kluis_expired", "kluis_expiring":
        c.await_counts(metric, secret=2, credential=1, ca=2)


def main():
    with Nodes(*sys.argv[1:]) as c:
        c.create()
        check_gaps(c, check_report(c))
        check_warnings(c)
        check_clearing(c)
        check_chains(c)
        for n in NODES:
            c.kill(n)
        assert c.expiring("--timeout 1", 6)[0] is None
        check_long_shutdown(c)


if __name__ == "__main__":
    main()
