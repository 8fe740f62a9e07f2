"""test_ca_change.py KLUISD KLUIS: replaces the cluster's CA as deploy/docs/tls.md says, but overlooks node 3,
and then the HTTPS certificate.
"""
import os
import shutil
import signal
import ssl
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, NODES, Cluster, run, until  # noqa: E402

CHANGED, OVERLOOKED = (1, 2), 3
WITHDRAWN = "the CA of the other side's certificate is no longer trusted"
FORMER_CA = "comes from a cluster CA that is no longer in"
KLUIS_RESTART = Path(__file__).resolve().parents[3] / "deploy/systemd/kluis-restart"


def log(n):
    return Path(f"n{n}.log").read_text()


def reload(cluster, nodes):
    for n in nodes:
        before = log(n).count("certificate in use")
        cluster.processes[n].send_signal(signal.SIGHUP)
        until(f"node {n} to reload", lambda: log(n).count("certificate in use") > before, cluster.last_log_lines)


def write(cluster, value):
    cluster.kluis(f"secret set --vault-name app --name db --value {value} --endpoint",
                  ",".join(map(cluster.endpoint, CHANGED)))


def stored_at(cluster, n):
    """Returns the value in the node's own replica, or "" if the node does not answer."""
    words = (f"secret show --vault-name app --name db --consistency stale --endpoint {cluster.endpoint(n)} "
             "--ca-file both.crt --timeout 5 --query value --output tsv").split()
    return subprocess.run([cluster.kluis_path, *words], capture_output=True, text=True, env=cluster.env).stdout.strip()


def issue(cluster, n):
    cluster.kluisd("--issue", "new-ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                   "--hosts", "127.0.0.1")
    for suffix in "crt", "key":
        shutil.copy(f"new-ca/n{n}.{suffix}", "ca")


class WithHttpsCertificate(Cluster):
    """The nodes share the HTTPS certificate of --make-cluster, and trust the CA in ca/ca.crt."""

    def configuration(self, n, token_sha256):
        if not Path("https.crt").exists():
            self.kluisd("--make-cluster", "made", "--cluster", "example", "--domain", DOMAIN,
                        "--node", "n1,west,127.0.0.1")
            renew_https(self, "made/ca/https.crt", "ca")
        files = "[this]\nhttps_cert_file = https.crt\nhttps_key_file = https.key\n"
        return super().configuration(n, token_sha256).replace("[this]\n", files)


def renew_https(cluster, old, ca):
    shutil.copy(old, ca)
    cluster.kluisd("--issue", ca, "--name", "https", "--renew")
    for suffix in "crt", "key":
        shutil.copy(f"{ca}/https.{suffix}", ".")


def https_works(cluster):
    try:
        return cluster.vault("app", 1).send("GET", "/secrets/db")[0] == 200
    except ssl.SSLCertVerificationError:
        return False


def check_warns(cluster):
    done = subprocess.run([cluster.kluisd_path, "--check", "--config", "n1.conf"], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return FORMER_CA in done.stdout


def expect_no_alarm(cluster):
    before = [log(n).count(FORMER_CA) for n in NODES]
    reload(cluster, NODES)
    until("the status to be clean", lambda: health(cluster) == "all is well", lambda: health(cluster))
    assert [log(n).count(FORMER_CA) for n in NODES] == before and not check_warns(cluster)


def health(cluster):
    return subprocess.run([cluster.kluis_path, "cluster", "status", "--query", "health", "--output", "tsv"],
                          capture_output=True, text=True, env=cluster.env).stdout.strip()


def start_kluis_restart(cluster, timeout_s):
    """Starts kluis-restart with a command that asks this test to restart a node."""
    env = {**cluster.env, "PATH": f"{Path(cluster.kluis_path).parent}:{os.environ['PATH']}"}
    return subprocess.Popen([KLUIS_RESTART, "--timeout", str(timeout_s), "touch", "restart-{name}"], env=env,
                            stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


def restart_all(cluster):
    """The HTTPS certificate does not stop a rolling restart, but a node that is down does."""
    cluster.kill(OVERLOOKED)
    until("the node to be reported", lambda: "n3 is down" in health(cluster), lambda: health(cluster))
    with start_kluis_restart(cluster, 1) as script:
        assert "n3 is down" in script.stderr.read() and script.wait() == 1
    assert not Path("restart-n1").exists()
    cluster.start(OVERLOOKED)
    with start_kluis_restart(cluster, 60) as script:
        for n in NODES:
            until(f"kluis-restart to reach node {n}", Path(f"restart-n{n}").exists, lambda: health(cluster))
            cluster.restart(n)
        assert script.wait() == 0, script.stderr.read()


def replace_https_certificate(cluster):
    assert not https_works(cluster) and check_warns(cluster)
    assert all(FORMER_CA in log(n) for n in NODES)
    until("the status to name the HTTPS certificate", lambda: "n1, n2 and n3: the HTTPS certificate" in health(cluster),
          lambda: health(cluster))
    before = log(OVERLOOKED).count(FORMER_CA)
    cluster.restart(OVERLOOKED)
    until("the restarted node to report it", lambda: cluster.problem("https_untrusted").count("https_untrusted") == 3)
    assert log(OVERLOOKED).count(FORMER_CA) == before + 1
    restart_all(cluster)

    renew_https(cluster, "https.crt", "new-ca")
    expect_no_alarm(cluster)
    until("HTTPS to work with the new CA", lambda: https_works(cluster))

    # The CA of another cluster, and a company's CA, were never this cluster's CA.
    cluster.kluisd("--make-ca", "other-ca", "--cluster", "other")
    renew_https(cluster, "https.crt", "other-ca")
    assert not check_warns(cluster)
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "90",
        "-keyout", "https.key", "-out", "https.crt", "-subj", "/O=example/CN=Company root")
    expect_no_alarm(cluster)


def refuse_invalid_chain(cluster):
    """A CA from --make-ca permits no intermediate, so a reload must keep the working certificate."""
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "90",
        "-CA", "new-ca/ca.crt", "-CAkey", "new-ca/ca.key", "-subj", "/CN=Intermediate",
        "-keyout", "intermediate.key", "-out", "intermediate.crt")
    run("openssl", "x509", "-x509toreq", "-in", "ca/n1.crt", "-key", "ca/n1.key", "-copy_extensions", "copy",
        "-ext", "subjectAltName", "-out", "n1.csr")
    leaf = run("openssl", "x509", "-req", "-in", "n1.csr", "-CA", "intermediate.crt", "-CAkey", "intermediate.key",
               "-days", "90", "-copy_extensions", "copy")
    Path("ca/n1.crt").write_text(leaf + Path("intermediate.crt").read_text())
    cause = "is invalid (path length constraint exceeded)"
    assert cause in cluster.kluisd("--check", "--config", "n1.conf")
    cluster.processes[1].send_signal(signal.SIGHUP)
    until("the reload to be refused", lambda: "reload refused" in log(1) and cause in log(1), cluster.last_log_lines)
    until("the node to answer", lambda: stored_at(cluster, 1) == "after")


def main():
    with WithHttpsCertificate(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.kluis("vault create --name app")
        cluster.lead(1)
        cluster.kluisd("--make-ca", "new-ca", "--cluster", "example")
        Path("both.crt").write_text(Path("ca/ca.crt").read_text() + Path("new-ca/ca.crt").read_text())
        shutil.copy("both.crt", "ca/ca.crt")
        reload(cluster, NODES)
        for n in CHANGED:
            issue(cluster, n)
        reload(cluster, CHANGED)
        write(cluster, "before")
        until("the overlooked node to get the value", lambda: stored_at(cluster, OVERLOOKED) == "before")
        assert not any(WITHDRAWN in log(n) or FORMER_CA in log(n) for n in NODES)
        until("HTTPS to work while both CAs are trusted", lambda: https_works(cluster))

        shutil.copy("new-ca/ca.crt", "ca/ca.crt")
        reload(cluster, CHANGED)
        write(cluster, "after")
        until("the other nodes to get the value", lambda: all(stored_at(cluster, n) == "after" for n in CHANGED))
        assert stored_at(cluster, OVERLOOKED) != "after"
        until("the nodes to name the cause", lambda: all(WITHDRAWN in log(n) for n in CHANGED))

        issue(cluster, OVERLOOKED)
        reload(cluster, [OVERLOOKED])
        until("the node to catch up with its new certificate", lambda: stored_at(cluster, OVERLOOKED) == "after")
        replace_https_certificate(cluster)
        refuse_invalid_chain(cluster)


if __name__ == "__main__":
    main()
