"""test_certificate_chains.py KLUISD KLUIS: gives the nodes certificates from a CA with intermediates. A reload must
accept the chains that a TLS handshake accepts, and refuse the others.
"""
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from signing import CA, sign  # noqa: E402
from three_nodes import NODES, Cluster, until  # noqa: E402


def install(n, issuer, intermediates, usages="serverAuth, clientAuth"):
    extensions = f"subjectAltName = URI:kluis:node:example:{n}, IP:127.0.0.1\nextendedKeyUsage = {usages}\n"
    Path(f"ca/n{n}.crt").write_text(sign(f"n{n}", issuer, extensions, (-1, 200)) + intermediates)
    Path(f"ca/n{n}.key").write_text(Path(f"n{n}.key").read_text())


def install_below(intermediates_n):
    issuer, chain = "root", ""
    for i in range(intermediates_n):
        chain = sign(f"level-{i}", issuer) + chain
        issuer = f"level-{i}"
    install(1, issuer, chain)


def reload(cluster, n):
    """Returns the line of the log that gives the result."""
    def results():
        return [line for line in Path(f"n{n}.log").read_text().splitlines()
                if "configuration reloaded" in line or "configuration reload refused" in line]

    before = len(results())
    cluster.processes[n].send_signal(signal.SIGHUP)
    return until(f"node {n} to reload", lambda: results()[before:], cluster.last_log_lines)[0]


def serves(cluster):
    return cluster.succeeds(f"health --endpoint {cluster.endpoint(1)}")


def expect_accepted(cluster):
    """Node 1 accepts its files. So do a client, and a peer that needs node 1 for a majority."""
    result = reload(cluster, 1)
    assert "configuration reloaded" in result, result
    cluster.restart(2)
    until("a write through node 1 and node 2",
          lambda: cluster.succeeds(f"secret set --vault-name app --name db --value x --endpoint {cluster.endpoint(1)}"),
          cluster.last_log_lines)
    until("node 1 to answer a client itself", lambda: serves(cluster), cluster.last_log_lines)
    cluster.restart(1)  # The log leaves out a line that has been repeated too often since the start.
    until("node 1 to serve", lambda: serves(cluster), cluster.last_log_lines)


def expect_refused(cluster, cause):
    result = reload(cluster, 1)
    assert "reload refused" in result and cause in result, result


def change_to_own_ca(cluster):
    root = sign("root", "root", days=(-30, 900))
    intermediate = sign("issuing", "root")
    Path("ca/ca.crt").write_text(Path("ca/ca.crt").read_text() + root)
    for n in NODES:
        assert "configuration reloaded" in reload(cluster, n)
    for n in NODES:
        install(n, "issuing", intermediate)
        assert "configuration reloaded" in reload(cluster, n)
    Path("ca/ca.crt").write_text(root)
    return root, intermediate


def check_refusals(cluster, root, intermediate):
    Path("ca/ca.crt").write_text(intermediate)
    expect_refused(cluster, "unable to get issuer certificate")
    Path("ca/ca.crt").write_text(root)
    for usage in "serverAuth", "clientAuth":
        install(1, "issuing", intermediate, usage)
        expect_refused(cluster, "certificate purpose")
    for days, cause in ((2, 400), "is not valid before"), ((-9, -2), "has expired"):
        install(1, "dated", sign("dated", "root", days=days))
        expect_refused(cluster, f"an intermediate CA of certificate file ca/n1.crt {cause}")
    install(1, "limited", sign("limited", "root", f"{CA}extendedKeyUsage = serverAuth\n"))
    expect_refused(cluster, "certificate purpose")
    install_below(5)
    expect_refused(cluster, "certificate chain too long")


def check_expiring_intermediate(cluster, root):
    """The warnings must not blame the root, whichever file holds the intermediate."""
    expiring = sign("expiring", "root", days=(-1, 9))
    for in_cert_file, in_ca_file in (expiring, ""), ("", expiring):
        install(1, "expiring", in_cert_file)
        Path("ca/ca.crt").write_text(root + in_ca_file)
        warnings = cluster.kluisd("--check", "--config", "n1.conf")
        assert "an intermediate CA of certificate file ca/n1.crt expires" in warnings, warnings
        assert "--make-ca" not in warnings, warnings
        assert "configuration reloaded" in reload(cluster, 1)
        until("the status to report it", lambda: "intermediate CA" in cluster.problem("certificate_expiring"))


def main():
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.kluis("vault create --name app")
        root, intermediate = change_to_own_ca(cluster)
        cluster.kill(3)
        expect_accepted(cluster)
        check_refusals(cluster, root, intermediate)
        install_below(4)
        expect_accepted(cluster)
        # A chain may hold the successor of an intermediate before that becomes valid.
        install(1, "issuing", sign("issuing", "root", days=(2, 800)) + intermediate)
        expect_accepted(cluster)
        check_expiring_intermediate(cluster, root)


if __name__ == "__main__":
    main()
