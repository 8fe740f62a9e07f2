"""test_check.py KLUISD KLUIS CLOCK_LIBRARY: sets up two regions and a witness as the manual describes, behind HAProxy,
and provokes each finding of kluis cluster check. The nodes' own client addresses refuse connections, so every command
depends on relaying. It needs root, for its own network, a small disk and the nodes' user.
"""
import contextlib
import json
import os
import re
import resource
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from checked_nodes import AS_NODE, edit, hand_over  # noqa: E402
from three_nodes import TOP, run, until  # noqa: E402

HOSTS = {"n1": "127.0.0.11", "n2": "127.0.0.12", "w": "127.0.0.13"}
HAPROXY = """defaults
    mode tcp
    timeout connect 1s
    timeout client 10m
    timeout server 10m
    option redispatch 1
listen rpc
    bind 127.0.0.10:7400
    server n1 127.0.0.11:7500
    server n2 127.0.0.12:7500
listen alias
    bind 127.0.0.10:7410
    server n2 127.0.0.12:7400
"""
processes, provoked = {}, set()


def attempt(command):
    return subprocess.run([KLUIS, *command.split()], stdin=subprocess.DEVNULL, capture_output=True, text=True)


def kluis(command):
    done = attempt(f"{command} -o json")
    assert done.returncode == 0, done
    return json.loads(done.stdout or "null")


def stop(name):
    process = processes.pop(name)
    process.terminate()
    process.wait()


def start(name, user=AS_NODE, **env):
    if name in processes:
        stop(name)
    with open(f"{name}.log", "a") as log:
        processes[name] = subprocess.Popen([KLUISD, "--config", f"{name}/kluisd.conf"], stderr=log,
                                           env={**os.environ, **env}, **user)


def reload(name):
    run(KLUISD, "--reload", str(processes[name].pid))


def expect(code, **wanted):
    """Waits until exactly these checks fail, each with a text in its nodes or message. Returns all findings."""
    done = None

    def matches():
        nonlocal done
        done = attempt("cluster check -o json")
        findings = json.loads(done.stdout or "[]")
        failed = [f for f in findings if f["result"] == "failed"]
        return (done.returncode == code and {f["check"] for f in failed} == set(wanted)
                and all(any(f["check"] == check and text in f"{' '.join(f['nodes'])}: {f['message']}" and f["advice"]
                            for f in failed) for check, text in wanted.items()) and findings)

    provoked.update(wanted)
    return until(f"the findings {wanted}", matches, lambda: attempt("cluster check").stdout + done.stderr)


def create():
    run(KLUISD, "--make-cluster", "c", "--domain", "kluis.test", "--pair", "west,north", "--hosts", "127.0.0.10",
        "--node", f"n1,west,{HOSTS['n1']}", "--node", f"n2,north,{HOSTS['n2']}", "--witness", f"w,south,{HOSTS['w']}")
    os.chdir("c")
    for name, host in HOSTS.items():
        edit(f"{name}/kluisd.conf", f"listen_client = {host}:7400", f"listen_client = {host}:7500")
        run(KLUISD, "--init", "--config", f"{name}/kluisd.conf")
    edit("w/kluisd.conf", re.search("token_sha256 = .*", Path("w/kluisd.conf").read_text())[0],
         "token_sha256 = " + "1" * 64)  # The witness would refuse the token if it were sent there.
    hand_over("..")
    with contextlib.suppress(ValueError):  # A container may forbid this, which matters only on a machine with swap.
        resource.setrlimit(resource.RLIMIT_MEMLOCK, (64 << 20, 64 << 20))
    for name in HOSTS:
        start(name)
    Path("haproxy.cfg").write_text(HAPROXY)
    processes["haproxy"] = subprocess.Popen(["/usr/sbin/haproxy", "-f", "haproxy.cfg"])
    os.environ.update(KLUIS_ENDPOINT="127.0.0.10:7400", KLUIS_CA_FILE="ca/ca.crt", KLUIS_TOKEN_FILE="operator.token")
    until("the cluster", lambda: attempt("cluster status --query health").stdout == "all is well\n"
          and attempt("vault list-moves").returncode == 0)


def following_the_manual_passes_every_check():
    kluis("vault create --name team")
    kluis(f"secret set --vault-name team --name db --value s3cret --expires {time.strftime('%Y-%m-%d')}")
    expect(4, static_tokens="n1 n2 w: the static token operator", vault_backups="team", cluster_backup="26 hours",
           recovery_file="no copy", expiring="objects")
    kluis("secret set --vault-name team --name db --value s3cret")
    os.mkdir("backups")
    kluis("backup run --directory backups")
    kluis("backup run --cluster --directory backups")
    owner = kluis("operator init")
    for name in HOSTS:
        edit(f"{name}/kluisd.conf", "rights = *", "rights = cluster/read")
        reload(name)
    assert {f["check"] for f in expect(0) if f["result"] == "passed"} == CHECKS
    assert attempt("audit search").returncode == 5
    del os.environ["KLUIS_TOKEN_FILE"]
    os.environ.update(KLUIS_CLIENT_ID=owner["appId"], KLUIS_CLIENT_SECRET=owner["password"])
    expect(0)


def commands_reach_every_node_through_the_balancer():
    assert [row["state"] for row in kluis("cluster status")["nodes"]] == ["up", "up", "witness"]
    assert [row["afterRestart"] for row in kluis("operator seal-status")] == ["unseals itself"] * 2
    assert "unreachable" not in [row["state"] for row in kluis("vault purge-status")]
    assert len(kluis("cluster digest --group 0")) == 3
    assert len(kluis("audit search --vault-name team --operation SecretSet --result OK")) == 2
    kluis("audit search")
    records = kluis("audit search --operation AuditSearch --result OK")
    assert {row["node"] for row in records} == set(HOSTS) and len({row["principal"] for row in records}) == 1, records
    kluis("vault access --name team")
    assert all(row["done"] for row in kluis("cluster drain-node --node-id 1"))
    kluis("cluster undrain-node --node-id 1")


def files_cause_findings():
    shutil.copy("ca/ca.key", "w")
    os.rename("n1/seal", "moved")
    os.chmod("n2/n2.key", 0o644)
    for folder in ".", "..", "n2":
        os.chmod(folder, 0o755)
    with open("filler", "w") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(".").free - shutil.disk_usage(".").total // 11)
    expect(4, ca_key="w: ", restart="n1: ", configuration="n2.key", disk="n1 n2 w: ")
    for path in "w/ca.key", "filler":
        os.remove(path)
    os.rename("moved", "n1/seal")
    os.chmod("n2/n2.key", 0o600)
    expect(0)


def a_closed_folder_is_unchecked():
    os.mkdir("w/ca", 0o700)
    assert {f["check"] for f in expect(10) if f["result"] == "unchecked"} == {"ca_key"}
    os.rmdir("w/ca")


def a_closed_client_port_is_reported_to_a_direct_client():
    edit("n2/kluisd.conf", ":7500", ":7400")
    start("n2")
    until("the closed ports to be reported", lambda: "n1 and w do not answer here" in attempt(
        "cluster status --endpoint 127.0.0.10:7410").stdout)
    edit("n2/kluisd.conf", f"listen_client = {HOSTS['n2']}:7400", f"listen_client = {HOSTS['n2']}:7500")
    start("n2")


def settings_cause_findings():
    run(KLUISD, "--issue", "ca", "--name", "w", "--renew", "--days", "20")
    for name in "w.crt", "w.key":
        shutil.copy(f"ca/{name}", "w")
    edit("w/kluisd.conf", "listen_metrics", "audit_format = azure\naudit_files = 0\n# listen_metrics")
    Path("shift").write_bytes(struct.pack("8q", 0, 8, 0, 0, 0, 0, 0, 0))
    stop("w")
    os.chown("w/data/identity", 0, 0)  # kluisd continues as the owner of this file.
    start("w", user={}, LD_PRELOAD=CLOCK, SHIFTED_CLOCK_FILE="shift", SHIFTED_CLOCK_NODE="1")
    until("the witness to write a record", lambda: attempt("audit search") and Path("w/data/audit.log").stat().st_size)
    expect(4, certificates="w: ", metrics="w: ", audit="reach back", audit_key="w: ", hardening="root", clocks="ahead")


def a_silent_node_passes_nothing():
    stop("w")
    findings = expect(4, health="w: the node does not answer")
    assert not {f["check"] for f in findings if f["result"] == "passed"} & NODE_CHECKS, findings


def a_new_voter_can_spoil_the_layout():
    added = attempt("cluster add-node --no-wait --node-id 4 --name n4 --region west "
                    f"--client-address {HOSTS['n1']}:7600 --peer-address {HOSTS['n1']}:7601")
    assert added.returncode == 0 and "the site west has 2 of the 4 voters" in added.stderr, added
    findings = expect(4, health="n4", voters="is 4", machines="n1 n4: ", sites="west")
    assert {f["check"] for f in findings if "voters is not complete" in f["message"]} == {"voters", "sites"}, findings


if os.geteuid() != 0:
    print("SKIPPED: the test needs root")
    sys.exit(77)
if sys.argv[1] != "--isolated":
    os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, "-B", __file__, "--isolated", *sys.argv[1:]])
SCOPES = dict(re.findall(r'^CHECK\(\w+, "(\w+)", (\w+)',
                         (TOP / "server/handlers/cluster/findings.def").read_text(), re.M))
del SCOPES["archive"]  # Only a cluster with an archiver has this check: see test_archive_status.py.
CHECKS, NODE_CHECKS = set(SCOPES), {name for name, scope in SCOPES.items() if scope == "NODES"}
with tempfile.TemporaryDirectory() as top, contextlib.ExitStack() as cleanup:
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "-o", "size=1500M,mode=700", "tmpfs", top)
    cleanup.callback(run, "umount", "--lazy", top)
    cleanup.callback(lambda: [stop(name) for name in list(processes)])
    KLUISD, KLUIS, CLOCK = (shutil.copy(path, top) for path in sys.argv[2:])
    os.chdir(top)
    os.environ["HOME"] = top
    for step in (create, following_the_manual_passes_every_check, commands_reach_every_node_through_the_balancer,
                 files_cause_findings, a_closed_folder_is_unchecked,
                 a_closed_client_port_is_reported_to_a_direct_client, settings_cause_findings,
                 a_silent_node_passes_nothing, a_new_voter_can_spoil_the_layout):
        print(step.__name__, flush=True)
        step()
# Only a cluster of an earlier release has a lower feature level, so tests/compat provokes that finding.
assert CHECKS - provoked == {"feature_level"}, CHECKS - provoked
