"""test_sandbox.py KLUISD KLUIS: checks that kluisd names a refused system call, and a missing OpenSSL provider."""
import ctypes
import errno
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import PATIENCE_S, Cluster, until  # noqa: E402

ALLOW, FAIL = 0x7fff0000, 0x50000
NEEDED = ("io_setup io_submit io_getevents io_destroy epoll_create1 epoll_ctl eventfd2 pipe2 accept accept4 getrandom "
          "fallocate flock fsync fdatasync statfs rt_sigtimedwait").split()
REPLACEABLE = ["clone3", "renameat2"]
seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p


def failing(error, *calls):
    """Returns a function that makes the calls fail in the process that runs it."""
    def load():
        rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
        for call in calls:
            number = seccomp.seccomp_syscall_resolve_name(call.encode())
            assert seccomp.seccomp_rule_add(rules, FAIL | error, number, 0) == 0
        assert seccomp.seccomp_load(rules) == 0

    return load


def refuses(cluster, command, sandbox, text, code=3):
    done = subprocess.run([cluster.kluisd_path, *command.split()], preexec_fn=sandbox, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=PATIENCE_S)
    assert done.returncode == code and text in done.stderr, done


def runs_without_optional_calls(cluster):
    with open("n1.log", "w") as log:
        cluster.processes[1] = subprocess.Popen(
            [cluster.kluisd_path, "--config", "n1.conf"], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            preexec_fn=failing(errno.ENOSYS, *REPLACEABLE, "inotify_init1", "statx"))
    until("the node to start", lambda: "main started" in Path("n1.log").read_text(), cluster.last_log_lines)


def names_a_missing_provider(cluster):
    """Requires FIPS algorithms without loading their provider."""
    Path("openssl.cnf").write_text("openssl_conf = a\n[a]\nalg_section = b\n[b]\ndefault_properties = fips=yes\n")
    log = Path("provider.log").absolute()
    Path("logs.conf").write_text(Path("n1.conf").read_text().replace(
        "[this]", f"[this]\nlog_to = file\nlog_file = {log}"))
    for command in ("--config n1.conf", "--config logs.conf", "--dev --dir dev --listen 127.0.0.1:0",
                    "--make-seal other"):
        done = subprocess.run([cluster.kluisd_path, *command.split()], env={"OPENSSL_CONF": "openssl.cnf"},
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode != 0 and "OpenSSL offers no algorithms" in done.stderr, done
    text = log.read_text()
    assert "OpenSSL offers no algorithms" in text and "FIPS provider" not in text, text


def main():
    node = "--config n1.conf"
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.kluisd("--make-ca", "ca", "--cluster", "example")
        cluster.kluisd("--make-seal", "seal")
        cluster.kluisd(*"--issue ca --name n1 --cluster example --node-id 1 --hosts 127.0.0.1".split())
        Path("n1.conf").write_text(cluster.configuration(1, cluster.kluisd("--make-token", "token").strip()))
        cluster.kluisd("--init", *node.split())
        for call in NEEDED + REPLACEABLE:
            refuses(cluster, node, failing(errno.EPERM, call), f"allow {call} ")
        refuses(cluster, node, failing(errno.ENOSYS, *NEEDED[:2]), "allow io_setup, io_submit ")
        for command in (f"--check {node}", "--dev --dir dev --listen 127.0.0.1:0", f"recover {node} --lost 2,3",
                        f"restore {node} --from backup"):
            refuses(cluster, command, failing(errno.ENOSYS, "io_setup"), "allow io_setup ")
        assert not os.path.exists("dev")
        # These errors come from a limit and from a file system.
        refuses(cluster, node, failing(errno.EAGAIN, "io_setup"), "fs.aio-max-nr", code=7)
        refuses(cluster, node, failing(errno.ENOLCK, "flock"), "supports flock", code=4)
        names_a_missing_provider(cluster)
        runs_without_optional_calls(cluster)


if __name__ == "__main__":
    main()
