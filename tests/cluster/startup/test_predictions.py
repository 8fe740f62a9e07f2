"""test_predictions.py KLUISD KLUIS MODULE: damages each file and device that a running node's configuration names, and
compares the predictions of the node and of kluisd --check with a real restart.
"""
import contextlib
import os
import re
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from checked_nodes import HTTPS_NAMES, CheckedCluster, edit, hand_over, issue, node_names, write  # noqa: E402
from signing import sign  # noqa: E402
from three_nodes import PATIENCE_S, TOP, run, until  # noqa: E402

# A node that stays alive must fail to serve for this long. A sound one serves within a second or two.
FAILING_S = 5


# ---- Each kind of damage gets a copy of the original, except for a mode, which is changed in place. ----

def remove(path):
    (shutil.rmtree if os.path.isdir(path) else os.remove)(path)


def corrupt(path):
    write(path, "damaged\n")


def forbid(path):
    os.chmod(path, 0)


def expose(path):
    os.chmod(path, 0o644)


def expire(path):
    if path == "n1/ca.crt":
        write(path, run("openssl", "x509", "-in", path, "-key", "ca/ca.key", "-days", "0"))
    else:
        issue(path[:-4], HTTPS_NAMES if "https" in path else node_names(1), -1)


def expire_its_ca(path):
    chain = sign("intermediate", "ca/ca", days=(-2, -1))
    issue(path[:-4], HTTPS_NAMES if "https" in path else node_names(1), 200, "intermediate", chain)


def exchange(path):
    """Puts a valid one of the same kind in its place."""
    if path == "n1/tokens":
        cluster.new_hsm(1)
    elif path == "n1/ca.crt":
        write(path, sign("stranger", "stranger"))
    else:
        write(path, Path("ca/n2.key").read_text() if path.endswith(".key") else os.urandom(32).hex())


@contextlib.contextmanager
def damaged(path, damage):
    if damage in (forbid, expose):
        mode = os.stat(path).st_mode
        damage(path)
        yield
        os.chmod(path, mode)
        return
    os.rename(path, "original")
    if damage is not remove:
        (shutil.copytree if os.path.isdir("original") else shutil.copy)("original", path)
        hand_over(path)
        damage(path)
    yield
    if os.path.exists(path):
        remove(path)
    os.rename("original", path)


ANY = remove, corrupt, forbid
# Each row has a key of the configuration, a path, the damage that stops a restart, and the damage that does not.
WITH_SEAL_FILE = [
    ("", "n1.conf", ANY, [expose]),
    ("ca_file", "n1/ca.crt", [*ANY, expire, exchange], []),
    ("cert_file", "ca/n1.crt", [*ANY, expire, expire_its_ca], []),
    ("key_file", "ca/n1.key", [*ANY, exchange], [expose]),
    ("https_cert_file", "n1/https.crt", [*ANY, expire, expire_its_ca], []),
    ("https_key_file", "n1/https.key", [*ANY, exchange], []),
    ("seal_file", "n1/seal", [*ANY, expose, exchange], []),
    ("geography_key_file", "n1/geography", [*ANY, expose], [exchange]),
    ("audit_file", "n1/audit", [remove, forbid], []),
    ("audit_file", "n1/audit/audit.log", [forbid], [remove, corrupt]),
    ("audit_file", "n1/audit/audit.log.chain", ANY, []),
    ("log_file", "n1/log", [remove, forbid], []),
    ("log_file", "n1/log/node.log", [forbid], [remove, corrupt]),
    ("backup_dir", "n1/backups", [], [remove]),
    ("backup_command", "n1/back-up", [], [remove]),
    ("data_dir", "data-1", [remove, forbid], []),
    ("data_dir", "data-1/identity", ANY, []),
    ("data_dir", "data-1/lock", [forbid], [remove]),
    ("data_dir", "data-1/lives", ANY, []),
    ("data_dir", "data-1/g1/state", [remove, forbid], []),
    ("data_dir", "data-1/g1/state/CURRENT", [forbid], []),
    ("data_dir", "data-1/g1/log/metadata1", [forbid], []),
    ("data_dir", "data-1/g1/log", [remove, forbid], []),
]
WITH_SEAL_IN_HSM = [
    ("pkcs11_module", "n1/module.so", ANY, []),
    ("pkcs11_pin_file", "n1/pin", [*ANY, expose], []),
    ("pkcs11_token", "n1/tokens", [remove, forbid, exchange], []),
]


def serves():
    if cluster.probe(1)[0] != 200:
        return False
    with contextlib.suppress(OSError), contextlib.closing((vault := cluster.vault("team", 1)).connection):
        return (vault.send("GET", "/secrets/db")[1].get("value") == "s3cret"
                and cluster.succeeds(f"health --endpoint {cluster.endpoint(1)}"))


def survives_restart(seconds):
    cluster.kill(1)
    cluster.start(1)
    end = time.monotonic() + seconds
    while cluster.processes[1].poll() is None and time.monotonic() < end:
        if serves():
            return True
        time.sleep(0.1)
    return False


def compare(path, damage, harmless):
    case = f"{damage.__name__} {path}"
    with damaged(path, damage):
        said = cluster.call_node(1, "Seal/Status", {})
        obstacle = cluster.schema.unpack("SealStatusResponse", said["payload"]).get("at_restart", "")
        print(f"{case}: {obstacle or 'no obstacle'}", flush=True)
        reported = bool(cluster.problem("restart_unsafe") or cluster.problem("seal_file_stale"))
        offline = cluster.daemon(1, "--check")
        survived = survives_restart(PATIENCE_S if harmless else FAILING_S)
        cluster.kill(1)
    assert survived == harmless, f"{case}: the table is wrong about the restart"
    assert bool(obstacle) != survived and reported != survived, f"{case}: the node's prediction was wrong"
    assert offline.returncode == 0 if survived else offline.returncode == 3 or "warning" in offline.stdout, offline
    cluster.start(1)
    until(f"node 1 to serve after: {case}", serves, cluster.last_log_lines)


def compare_all(table):
    assert cluster.daemon(1, "--check").stdout == "n1.conf: ok\n"
    for _, path, fatal, harmless in table:
        for damage in *fatal, *harmless:
            compare(path, damage, damage in harmless)


def the_table_is_complete():
    """The socket of journald is left to the unit test of the log's destinations, since a node has only one."""
    paths = set(re.findall(r'"(\w+)", KIND_PATH', (TOP / "server/config/config.c").read_text()))
    labels = {"pkcs11_seal_key", "pkcs11_wrap_key", "pkcs11_wrap_mechanism"}
    assert paths - labels - {row[0] for row in WITH_SEAL_FILE + WITH_SEAL_IN_HSM} == {"log_socket"}, paths


the_table_is_complete()
with CheckedCluster(*sys.argv[1:]) as cluster:
    cluster.create()
    cluster.kluis("vault create --name team")
    cluster.kluis("secret set --vault-name team --name db --value s3cret")
    cluster.kluis("cluster drain-node --node-id 1")  # No restart then has to wait for an election.
    os.mkdir("n1/backups")
    shutil.copy("/bin/true", "n1/back-up")
    hand_over("n1")
    edit("n1.conf", "[this]\n", "[this]\nbackup_dir = n1/backups\nbackup_command = n1/back-up\n")
    compare_all(WITH_SEAL_FILE)
    resealed = cluster.reseal_to_hsm("--timeout 50")
    assert resealed.returncode == 0, resealed.stderr
    compare_all(WITH_SEAL_IN_HSM)
