"""Tests with openssl s_client that every port of a node obeys openssl.cnf, and that key exchange is post-quantum.

Usage: handshakes.py KLUISD KLUIS, on a machine with OpenSSL 3.5.
"""
import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster"))
from three_nodes import NODES, Cluster, until  # noqa: E402

HYBRID = "X25519MLKEM768"
MANUAL = (Path(__file__).resolve().parents[2] / "deploy/docs/crypto-policy.md").read_text()


def policy(cluster, settings):
    """Restarts the nodes with the manual's TLS settings and these, and gives them to the command too."""
    Path("tls.cnf").write_text(Path("/etc/ssl/openssl.cnf").read_text() + MANUAL.split("```ini")[1].split("```")[0]
                               + settings)
    cluster.env["OPENSSL_CONF"] = os.path.abspath("tls.cnf")
    for n in NODES:
        cluster.kill(n)
    for n in NODES:
        cluster.start(n, env=cluster.env)
    until("a write", lambda: cluster.succeeds("secret set --vault-name team --name s --value v"))


def handshake(port, options=""):
    """Returns the report of s_client, or "" if the handshake fails."""
    command = f"openssl s_client -connect 127.0.0.1:{port} -cert ca/n2.crt -key ca/n2.key {options}"
    text = subprocess.run(command.split(), stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout
    return text if "Cipher is " in text and "Cipher is (NONE)" not in text else ""


with Cluster(*sys.argv[1:3]) as nodes:
    nodes.create()
    nodes.kluis("vault create --name team")
    ports = nodes.ports[1]
    narrower = "-ciphersuites TLS_AES_128_GCM_SHA256 -tls1_3", "-groups X25519"
    assert handshake(ports["https"], "-tls1_2")
    for port in ports.values():
        assert f"Negotiated TLS1.3 group: {HYBRID}" in handshake(port)
        assert all(handshake(port, options) for options in narrower)
    print("ok: all ports prefer", HYBRID)

    policy(nodes, "MinProtocol = TLSv1.3\nCiphersuites = TLS_AES_256_GCM_SHA384\n")
    for port in ports.values():
        assert handshake(port)
        assert not any(handshake(port, options) for options in (*narrower, "-tls1_2"))
    print("ok: the cluster works when the policy allows only", HYBRID, "and AES-256")
