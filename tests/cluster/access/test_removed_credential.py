"""test_removed_credential.py KLUISD KLUIS: programs that keep using a removed secret or certificate are throttled, but
a program with the same address and client id and a valid credential is not.
"""
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import Cluster, run, until  # noqa: E402


def add_secret(cluster, app, _):
    return {"KLUIS_CLIENT_SECRET": cluster.kluis(f"principal credential add --id {app}")["password"]}


def add_certificate(cluster, app, name):
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc",
        "-subj", f"/CN={name}", "-keyout", f"{name}.pem", "-out", f"{name}.crt")
    cluster.kluis(f"principal credential add --id {app} --certificate {name}.crt")
    return {"KLUIS_CLIENT_CERTIFICATE_FILE": f"{name}.pem"}


def log_in(cluster, app, credential, timeout_s):
    env = cluster.env | credential | {"KLUIS_CLIENT_ID": app}
    del env["KLUIS_TOKEN_FILE"]
    return subprocess.run([cluster.kluis_path, "whoami", "--timeout", str(timeout_s)], env=env,
                          stdin=subprocess.DEVNULL, capture_output=True, text=True)


def wait_s(cluster, app, credential):
    """Tries a wrong credential until a node answers, and returns the delay that the node demands."""
    for timeout_s in 1, 2, 4, 8, 16, 32:
        done = log_in(cluster, app, credential, timeout_s)
        assert done.returncode != 0
        if "UNAUTHENTICATED" in done.stderr:
            return 0
        if delay := re.search(r"too many wrong tries: the next one in (\d+) s", done.stderr):
            assert "logins are throttled after repeated failures" in done.stderr, done.stderr
            return int(delay[1])
    raise AssertionError(done.stderr)


def check(cluster, add):
    app = cluster.kluis(f"principal create --name {add.__name__.replace('_', '-')}")["appId"]
    removed = add(cluster, app, "removed")
    for credential in cluster.kluis(f"principal show --id {app}")["credentials"]:
        cluster.kluis(f"principal credential remove --id {app} --key-id {credential['keyId']}")
    valid = add(cluster, app, "valid")

    until("the removed credential to be throttled", lambda: wait_s(cluster, app, removed) >= 2)
    done = log_in(cluster, app, valid, 30)
    assert done.returncode == 0, done.stderr
    # If both credentials shared one count, that login would have waited and then reset it.
    assert any(wait_s(cluster, app, removed) for _ in range(3))


def main():
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.create()
        check(cluster, add_secret)
        check(cluster, add_certificate)


if __name__ == "__main__":
    main()
