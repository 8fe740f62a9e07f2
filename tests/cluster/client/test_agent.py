"""test_agent.py KLUISD KLUIS [--outage]: tests kluis agent, template --watch and exec --watch against one node.

--outage adds the slower tests, which kill the node and wait for a SIGKILL; tests/applications/test_agent gives it.
The agents refresh every five minutes, so a change that arrives within the test's patience came from an event.
"""
import base64
import contextlib
import json
import os
import pty
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import PATIENCE_S, free_ports, run, until  # noqa: E402

KLUISD, KLUIS = map(os.path.realpath, sys.argv[1:3])
RPC_PORT, HTTPS_PORT = free_ports(2)
ENV = {"PATH": os.environ["PATH"], "KLUIS_ENDPOINT": f"127.0.0.1:{RPC_PORT}",
       **{name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}}
ADMIN = {"KLUIS_TOKEN_FILE": "node/admin.token", "KLUIS_VAULT": "team"}
PROCESSES = []
HIDDEN = "hunter"  # Part of every secret value; no message may contain it.


def kluis(command, *words):
    return json.loads(run(KLUIS, *command.split(), *words, "-o", "json", env=ENV | ADMIN) or "null")


def put(name, value):
    kluis(f"secret set --name {name}", f"--value={value}")


def text(path):
    with contextlib.suppress(FileNotFoundError):
        return Path(path).read_text()
    return ""


def holds(path, content):
    until(f"{path} to hold {content!r}", lambda: text(path) == content)


def start(log, *words, env):
    with open(log, "w") as out:
        PROCESSES.append(subprocess.Popen(words, env=ENV | env, stdin=subprocess.DEVNULL, stdout=out, stderr=out))
    return PROCESSES[-1]


def start_node():
    node = start("node.out", KLUISD, "--dev", "--dir", os.path.abspath("node"), "--listen", ENV["KLUIS_ENDPOINT"],
                 "--https", f"127.0.0.1:{HTTPS_PORT}", env={})
    until("the node to serve", lambda: "kluis is ready" in text("node.out"))
    return node


def stop(process, status=0):
    process.terminate()
    assert process.wait(PATIENCE_S) == status, process.returncode


def ends(status, *words, through=()):
    """Runs kluis, checks its exit status, and returns its messages."""
    done = subprocess.run([*through, KLUIS, *words], env=ENV | ADMIN, stdin=subprocess.DEVNULL, capture_output=True,
                          text=True, timeout=PATIENCE_S)
    assert done.returncode == status and HIDDEN not in done.stderr, (words, done)
    return done.stderr


def once(status, *files, through=()):
    Path("once/agent.json").write_text(json.dumps({"files": files}, indent=1), encoding="utf-8-sig", newline="\r\n")
    return ends(status, "agent", "--config", "once/agent.json", "--once", through=through)


def test_mistakes_are_refused_before_the_first_write():
    good = {"secret": "db", "path": "good"}
    for entry, message in (
            ({"secret": "db", "path": "x", "mod": "0600"}, 'files[1]: the member "mod"'),
            ({"secret": "db", "path": "x", "mode": 600}, '"mode" must be a string'),
            ({"secret": "db", "path": "x", "mode": "4755"}, "mode must be an octal number"),
            ({"secret": "db", "path": "x", "command": "true"}, '"command" must be a list'),
            ({"secret": "db", "path": "x", "signal": "HUP"}, "must be given together"),
            ({"secret": "db", "path": "./good"}, "already in use as a file to write"),
            ({"template": "x", "path": "x"}, "already in use"),
            ({"secret": "d b", "path": "x"}, "write NAME"),
            ({"secret": "db"}, '"path" is missing'),
            ({"secret": "db", "path": "x", "decode": "hex"}, '"decode" must be "base64"'),
            ({"certificate": "web"}, "a certificate needs"),
            ([], "exactly one of")):
        assert message in once(7, good, entry), message
    os.symlink("once/good", "link")
    assert "already in use" in once(7, good, {"secret": "other", "path": "../link"})
    assert os.listdir("once") == ["agent.json"]
    assert "needs a file" in ends(2, "template", "--file", "x", "--watch")
    assert "requires --watch" in ends(2, "template", "--file", "x", "--", "true")
    assert "requires --watch" in ends(2, "exec", "--signal", "HUP", "--", "true")
    assert "requires --watch" in ends(2, "template", "--file", "x", "--reload-delay", "1s")
    assert "from 1ms to 1h" in ends(2, "exec", "--watch", "--reload-delay", "61m", "--", "true")
    Path("late.json").write_text(json.dumps({"reload_delay": "61m", "files": [good]}))
    assert "from 1ms to 1h" in ends(7, "agent", "--config", "late.json")


def test_related_files_change_together_and_a_failed_reload_is_remembered():
    command = ["sh", "-c", "test -e allowed && echo $(cat user) $(cat port) $KLUIS_TOKEN_FILE >>reloads"]
    user = {"secret": "db", "member": "user", "path": "user", "command": command}
    port = {"secret": "team/db", "member": "port", "path": "port", "command": command, "mode": "0640"}
    alone = {"secret": "other", "path": "alone"}
    for status, broken in ((3, port | {"secret": "missing"}), (7, port | {"member": "missing"}),
                           (8, port | {"path": "missing/port"})):
        once(status, user, broken, alone)
        assert sorted(os.listdir("once")) == ["agent.json", "alone"]
    assert "cannot run" in once(8, alone | {"path": "../unreloaded", "command": ["./missing"]})
    assert "failed with exit status 1" in once(8, user, port)
    Path("once/allowed").touch()
    assert "wrote" not in once(0, user, port)
    assert once(0, user, port) == ""
    assert os.stat("once/user").st_mode & 0o777 == 0o600 and os.stat("once/port").st_mode & 0o777 == 0o640

    # A new owner or mode is applied without a reload. Only root can give a file away.
    owner = (12345, 12346) if os.getuid() == 0 else (os.getuid(), os.getgid())
    once(0, user, port | {"mode": "0444", "owner": "%d:%d" % owner})
    found = os.stat("once/port")
    assert (found.st_mode & 0o777, found.st_uid, found.st_gid) == (0o444, *owner)
    assert text("once/reloads") == "app 5432\n"

    # Without "owner", the file returns to the agent's user. The temporary file of a killed agent is removed.
    Path("once/.port.kluis-aB3dE9").write_text("5432")
    Path("once/.port.backup").touch()
    once(0, user, port | {"mode": "0444"})
    assert os.stat("once/port").st_uid == os.getuid()
    assert [path.name for path in Path("once").glob(".*")] == [".port.backup"]


def test_files_of_other_users_do_not_direct_root():
    entry = {"secret": "other", "path": "signalled", "signal": "TERM", "pid_file": "pid"}
    PROCESSES.extend(subprocess.Popen(["sleep", "600"], user=user) for user in (0, 12345))
    of_root, of_user = PROCESSES[-2:]
    Path("once/pid").write_text(f"{of_root.pid}\n")
    os.symlink("pid", "once/link")
    os.lchown("once/link", 12345, 12345)
    assert "belongs to another user" in once(8, entry | {"path": "link"})
    assert "cannot send SIGTERM" in once(8, entry | {"pid_file": "link"})
    os.chown("once/pid", 12345, 12345)
    assert "does not run as the owner" in once(8, entry)
    Path("once/pid").write_text(f"{of_user.pid}\n")
    once(0, entry)
    assert of_user.wait(PATIENCE_S) == -signal.SIGTERM and of_root.poll() is None


def test_only_the_process_of_the_pid_file_is_signalled():
    entry = {"secret": "other", "path": "stale", "signal": "TERM", "pid_file": "stale.pid"}
    pid_file = Path("once/stale.pid")
    bystander = start("bystander.log", "sleep", "600", env={})
    pid = str(bystander.pid)

    def reload(status, **options):
        Path("once/stale").unlink(missing_ok=True)
        return once(status, entry, **options)

    pid_file.write_text(pid)
    os.utime(pid_file, (0, time.time() - 60))
    assert "started after once/stale.pid was written" in reload(0)
    for content in "", f"{pid}x", f"{pid}\0" "7\0", f"{pid:>31}x", f"{pid:>256}x":
        pid_file.write_text(content)
        assert "does not begin with a process id" in reload(8), content
    assert "is not running" in reload(0, through=("sh", "-c", f'echo $$ >{pid_file}; exec "$@"', "sh"))
    assert bystander.poll() is None
    pid_file.write_text(f" {pid}\r\n/var/lib/postgresql\n")
    assert "sent SIGTERM" in reload(0)
    os.waitid(os.P_PID, bystander.pid, os.WEXITED | os.WNOWAIT)
    assert "is not running" in reload(0)


def certificate(name, content_type, exportable=True):
    policy = kluis("certificate get-default-policy")
    policy["keyProperties"] = {"keyType": "EC", "curve": "P-256", "exportable": exportable, "reuseKey": False}
    policy["secretProperties"] = {"contentType": content_type}
    policy["x509CertificateProperties"]["keyUsage"] = ["digitalSignature"]
    kluis(f"certificate create --name {name} --policy", json.dumps(policy))


def test_certificates():
    for name, content_type in (("pem", "application/x-pem-file"), ("pfx", "application/x-pkcs12")):
        certificate(name, content_type)
        once(0, {"certificate": name, "key": "key", "chain": "chain", "path": "both"})
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain("once/chain", "once/key")
        assert text("once/both") == text("once/key") + text("once/chain") and "PRIVATE" not in text("once/chain")
    certificate("kept", "application/x-pkcs12", exportable=False)
    assert "not exportable" in once(7, {"certificate": "kept", "key": "key"})
    assert "wrote once/chain" in once(0, {"certificate": "kept", "chain": "chain"})
    assert "holds no certificate" in once(7, {"certificate": "other", "chain": "chain"})

    # An imported chain keeps its order.
    for name, issuer in (("root", None), ("middle", "root"), ("leaf", "middle")):
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
            f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt",
            *(("-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key") if issuer else ()))
    Path("chain").write_text(text("leaf.crt") + text("middle.crt") + text("root.crt"))
    run("openssl", "pkcs12", "-export", "-inkey", "leaf.key", "-in", "chain", "-passout", "pass:", "-out", "leaf.pfx")
    kluis("certificate import --name imported --file leaf.pfx")
    once(0, {"certificate": "imported", "key": "key", "chain": "chain"})
    assert text("once/chain") == text("chain") and text("once/key") == text("leaf.key")

    # A chain that does not begin with its leaf is put in order.
    put("reversed", text("root.crt") + text("leaf.key") + text("leaf.crt") + text("middle.crt"))
    once(0, {"certificate": "reversed", "key": "ordered.key", "chain": "ordered.crt"})
    assert text("once/ordered.crt") == text("chain") and text("once/ordered.key") == text("leaf.key")
    put("reversed", text("root.crt") + text("leaf.key"))
    assert "none of the certificates" in once(7, {"certificate": "reversed", "key": "ordered.key"})


def test_binary_files():
    for name in "pem", "pfx":
        entry = {"certificate": name, "pfx": "web.pfx", "key": "key", "chain": "chain"}
        assert "wrote once/web.pfx" in once(0, entry)
        assert once(0, entry) == ""
        content = run("openssl", "pkcs12", "-in", "once/web.pfx", "-passin", "pass:", "-nodes")
        assert text("once/key") in content and text("once/chain") in content
    assert Path("once/web.pfx").read_bytes() == base64.b64decode(kluis("secret show --name pfx")["value"])
    assert "not exportable" in once(7, {"certificate": "kept", "pfx": "web.pfx"})

    put("binary", json.dumps({"keytab": base64.encodebytes(bytes(range(256))).decode(), "text": "hunter!"}))
    entry = {"secret": "binary", "member": "keytab", "decode": "base64", "path": "keytab"}
    once(0, entry)
    assert "is not base64" in once(7, entry | {"member": "text"})
    assert Path("once/keytab").read_bytes() == bytes(range(256))


def dated(name, first_day, last_day, issuer=None):
    """Creates NAME.key and NAME.crt, which is valid between two days from now."""
    Path("index").write_text("")
    Path("ca.cnf").write_text("[ca]\ndefault_ca = ca\ndatabase = index\nnew_certs_dir = .\nrand_serial = yes\n"
                              "default_md = sha256\npolicy = names\n[names]\ncommonName = supplied\n")
    start_date, end_date = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + day * 86400))
                            for day in (first_day, last_day))
    run("openssl", "req", "-new", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
        f"/CN={name}", "-keyout", f"{name}.key", "-out", "request")
    run("openssl", "ca", "-batch", "-notext", "-config", "ca.cnf", "-in", "request", "-out", f"{name}.crt",
        "-startdate", start_date, "-enddate", end_date, "-keyfile", f"{issuer or name}.key",
        *(("-cert", f"{issuer}.crt") if issuer else ("-selfsign",)))


def store_dated(first_day, last_day, issuer=None):
    dated("dated", first_day, last_day, issuer)
    put("dated", text("dated.key") + text("dated.crt") + (text(f"{issuer}.crt") if issuer else ""))


def pair():
    return text("once/dated.key"), text("once/dated.crt")


def test_an_unusable_certificate_replaces_no_working_one():
    key, chain = {"certificate": "dated", "key": "dated.key"}, {"certificate": "dated", "chain": "dated.crt"}
    for _ in range(2):  # At first there are no files to protect, and then only expired ones.
        store_dated(-20, -10)
        assert "the certificate has expired" in once(0, key | chain)
        assert pair() == (text("dated.key"), text("dated.crt"))
    store_dated(-1, 10)
    assert "valid from" not in once(0, key | chain)
    working = pair()
    dated("lapsed", -20, -10)
    for version, message in (((-20, -10), "certificate has expired"), ((10, 20), "certificate is not valid yet"),
                             ((-1, 10, "lapsed"), "issuer has expired")):
        store_dated(*version)
        for entries in [key | chain], [key], [key, chain | {"command": ["true"]}]:
            assert message in once(7, *entries) and pair() == working, (version, entries)

    # Some clients do not need the top of a chain, so its end causes only a note.
    dated("middle", -1, 10, "lapsed")
    dated("dated", -1, 10, "middle")
    put("dated", text("dated.key") + text("dated.crt") + text("middle.crt") + text("lapsed.crt"))
    assert "a higher CA in the certificate's chain has expired" in once(0, key | chain) and pair() != working
    working = pair()

    # A key waits for its chain, even if each has its own entry.
    store_dated(-1, 10)
    once(8, key, chain | {"chain": "missing/dated.crt"})
    assert pair() == working
    apart = key | {"key": "apart.key", "command": ["true"]}, chain | {"chain": "apart.crt", "command": ["true", "too"]}
    assert "have different reloads" in once(0, *apart)


def test_a_failed_rename_leaves_the_old_files():
    entry = {"certificate": "dated", "key": "dated.key", "chain": "dated.crt", "path": "dated.new"}
    working, before = pair(), sorted(os.listdir("once"))
    mounted = ("unshare", "--mount", "sh", "-c", 'mount --bind once/dated.crt once/dated.crt && exec "$@"', "sh")
    assert "cannot write once/dated.crt" in once(8, entry, through=mounted)
    assert pair() == working and sorted(os.listdir("once")) == before

    # In a sticky folder, another user's file can be linked but not replaced. Its rename is therefore the last.
    os.mkdir("once/sticky")
    Path("once/sticky/both").touch()
    for path, mode in ("once/sticky", 0o1777), ("once/sticky/both", 0o666):
        os.chown(path, 12345, 12345)
        os.chmod(path, mode)
    plain = ("setpriv", "--bounding-set", "-fowner")
    assert "cannot write once/sticky/both" in once(8, entry | {"pfx": "sticky/both"}, through=plain)
    assert pair() == working and sorted(os.listdir("once")) == sorted([*before, "sticky"])


# Appends a line to the file in argv[1] when it starts and for each SIGHUP, and exits with 42 on SIGUSR1.
PROGRAM = """
import os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP, signal.SIGUSR1})
def say(word):
    with open(sys.argv[1], "a") as out:
        print(word, file=out)
say(os.environ.get("OTHER", "started") + os.environ.get("KLUIS_TOKEN_FILE", ""))
while signal.sigwait({signal.SIGHUP, signal.SIGUSR1}) == signal.SIGHUP:
    say("hup")
sys.exit(42)
"""


def test_short_forms():
    program = ("--", sys.executable, "-c", PROGRAM)
    Path("short.in").write_text("{{ secret other }}\n")
    template = start("template.log", KLUIS, "template", "--file", "short.in", "--out-file", "short", "--watch", "--",
                     "sh", "-c", "cat short >>copies", env=ADMIN)
    restarts = start("restarts.log", KLUIS, "exec", "--watch", "--prefix", "oth", "--secrets", "OTHER=er", *program,
                     "restarts", env=ADMIN)
    signals = start("signals.log", KLUIS, "exec", "--watch", "--signal", "HUP", *program, "signals", env=ADMIN)
    for path in ("copies", "restarts", "signals"):
        holds(path, "hunter-1\n")
    put("other", "hunter-1")  # A new version with the same value is no change.
    put("other", "hunter-2")
    holds("copies", "hunter-1\nhunter-2\n")
    holds("restarts", "hunter-1\nhunter-2\n")
    holds("signals", "hunter-1\nhup\n")
    signals.send_signal(signal.SIGUSR1)
    assert signals.wait(PATIENCE_S) == 42
    stop(restarts, 128 + signal.SIGTERM)
    stop(template)
    assert "cannot run" in ends(127, "exec", "--watch", "--secrets", "other", "--", "./missing")

    # A request to end that arrives before the program starts keeps it from starting.
    early = ("import os, signal, sys; signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT}); "
             "os.kill(os.getpid(), signal.SIGINT); os.execv(sys.argv[1], sys.argv[1:])")
    assert start("early.log", sys.executable, "-c", early, KLUIS, "exec", "--watch", "--secrets", "other", "--", "true",
                 env=ADMIN).wait(PATIENCE_S) == 128 + signal.SIGINT


def test_a_rotation_keeps_the_variables():
    env = ADMIN | {"KLUIS_VAULT": "names"}
    report = ("--", "sh", "-c", 'echo $(env | grep -i -e ^db_pass= -e ^http_proxy= | LC_ALL=C sort) >>$0; $1')

    def variables(*options):
        Path("fresh").write_text("")
        ends(0, "exec", "--vault-name", "names", *options, *report, "fresh")
        return text("fresh").split()

    kluis("vault create --name names --enable-rbac-authorization")
    Path("names.env").write_text("db_pass=1\nhttp_proxy=1\n" + "".join(f"more_{i}=1\n" for i in range(4)))
    kluis("secret import --vault-name names --file names.env")
    watcher = start("names.log", KLUIS, "exec", "--watch", "--secrets", "db-pass", *report, "names", "sleep 600",
                    env=env)
    holds("names", "db_pass=1\n")
    kluis("secret set --vault-name names --name db-pass --value 2")
    holds("names", "db_pass=1\ndb_pass=2\n")
    kluis("secret set --vault-name names --name db-pass --value 3 --tags original-name=Db_Pass")
    holds("names", "db_pass=1\ndb_pass=2\nDb_Pass=3 db_pass=3\n")
    stop(watcher, 128 + signal.SIGTERM)

    # A program that starts after the rotation gets the newest stored spelling beside the default one.
    for name in "db-pass", "http-proxy", *(f"more-{i}" for i in range(4)):
        kluis(f"secret set --vault-name names --name {name} --value 4")
    assert variables("--allow", "http_proxy") == ["DB_PASS=4", "Db_Pass=4", "http_proxy=4"]
    assert variables("--allow", "HTTP_PROXY") == ["DB_PASS=4", "Db_Pass=4", "HTTP_PROXY=4"]
    assert variables("--secrets", "db-pass", "Db_Pass=more-0") == ["DB_PASS=4", "Db_Pass=4"]
    assert "--allow HTTP_PROXY" in ends(7, "exec", "--vault-name", "names", "--", "true")
    more = [f"more_{i}" for i in range(4)]
    assert run(KLUIS, "exec", "--secrets", *more, "--", "printenv", *more, env=ENV | env) == "4\n" * 4


# Holds the lock argv[1] as a server holds its port, and needs a moment to stop. It records its start and its end.
SERVER = """
import fcntl, os, signal, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
with open(sys.argv[1], "a") as out:
    fcntl.flock(out, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print("start", os.environ["TREE"], file=out, flush=True)
    if signal.sigtimedwait({signal.SIGTERM}, 120):
        time.sleep(0.3)
        print("end", file=out, flush=True)
"""


def test_a_restart_ends_all_processes_of_the_program():
    put("tree", "1")
    Path("server.py").write_text(SERVER)
    serve = f"{sys.executable} server.py"
    # The program has a child, and a daemon in another session. The second kluis inherits a child that it must spare.
    watch = (KLUIS, "exec", "--watch", "--secrets", "tree", "--", "sh", "-c")
    watchers = (start("tree.log", *watch, f"setsid --fork {serve} daemon; {serve} child; exit", env=ADMIN),
                start("heir.log", "sh", "-c", f'TREE=0 {serve} spared & echo $! >spared.pid; exec "$@"', "sh", *watch,
                      f"({serve} orphan &); setsid --wait {serve} session; exit", env=ADMIN))
    servers = ("daemon", "child", "orphan", "session")
    for path in servers:
        holds(path, "start 1\n")
    put("tree", "2")
    for path in servers:
        holds(path, "start 1\nend\nstart 2\n")
    for watcher in watchers:
        stop(watcher, 128 + signal.SIGTERM)
    for path in servers:
        assert text(path) == "start 1\nend\nstart 2\nend\n", path
    holds("spared", "start 0\n")
    os.kill(int(text("spared.pid")), signal.SIGTERM)


def test_a_restart_kills_what_ignores_sigterm():
    """The wrapper waits for its server, which must get SIGTERM from kluis. A second process ends only by SIGKILL."""
    put("tree", "1")
    script = f"""test $TREE = 2 && exec flock --nonblock deaf true
                 trap : TERM; (trap "" TERM; exec flock deaf sleep 120) & {sys.executable} server.py waited"""
    watcher = start("deaf.log", KLUIS, "exec", "--watch", "--secrets", "tree", "--", "sh", "-c", script, env=ADMIN)
    holds("waited", "start 1\n")
    put("tree", "2")
    assert watcher.wait(35 + PATIENCE_S) == 0 and "killing it" in text("deaf.log")
    assert text("waited") == "start 1\nend\n"


def test_a_restarted_program_keeps_the_terminal():
    keyboard, terminal = pty.openpty()
    script = 'trap "echo interrupted >>typed; exit 3" INT; echo $TREE >>typed; while read x; do echo $x >>typed; done'
    interactive = ("env", "--default-signal=INT", "setsid", "--ctty")  # A background job inherits an ignored SIGINT.
    PROCESSES.append(subprocess.Popen([*interactive, KLUIS, "exec", "--watch", "--secrets", "tree", "--", "sh", "-c",
                                       script], env=ENV | ADMIN, stdin=terminal, stderr=terminal))
    holds("typed", "2\n")
    put("tree", "3")
    holds("typed", "2\n3\n")
    os.write(keyboard, b"line\n")
    holds("typed", "2\n3\nline\n")
    os.write(keyboard, b"\x03")
    assert PROCESSES[-1].wait(PATIENCE_S) == 3 and text("typed") == "2\n3\nline\ninterrupted\n"
    os.close(keyboard)
    os.close(terminal)


def start_agent(log, env, *words, config="agent.json"):
    """Starts an agent as systemd does, and waits until it reports that it is ready."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"{log}.socket")
        systemd.settimeout(PATIENCE_S)
        agent = start(log, KLUIS, "agent", "--config", config, *words,
                      env=env | {"NOTIFY_SOCKET": os.path.abspath(f"{log}.socket")})
        while systemd.recv(256) != b"READY=1":
            pass
    return agent


def reader():
    """Returns the environment of a service that may read two secrets, and list nothing."""
    made = kluis("principal create --name app")
    for name in ("db", "pfx"):
        kluis(f"role assignment create --assignee {made['appId']} --scope {kluis('vault show --name team')['id']}"
              f"/secrets/{name} --role", "Key Vault Secrets User")
    Path("app.secret").touch(0o600)
    Path("app.secret").write_text(made["password"])
    return {"KLUIS_CLIENT_ID": made["appId"], "KLUIS_CLIENT_SECRET_FILE": "app.secret"}


def test_agent_follows_changes(app):
    server = start("server.log", sys.executable, "-c", PROGRAM, "server", env={})
    holds("server", "started\n")
    Path("server.pid").write_text(f"{server.pid}\n")
    Path("app.in").write_text("{{ secret db | member password | json }}\n")
    Path("agent.json").write_text(json.dumps({"vault": "team", "files": [
        {"template": "app.in", "path": "app.conf", "command": ["sh", "-c", "test -e allowed && cat app.conf >>seen"]},
        {"certificate": "pfx", "key": "web.key", "chain": "web.crt", "signal": "HUP", "pid_file": "server.pid"}]}))

    agent = start_agent("first.log", app)
    assert text("app.conf") == '"hunter-a"\n'
    until("the reload to fail", lambda: "failed with exit status 1" in text("first.log"))
    Path("allowed").touch()
    holds("seen", '"hunter-a"\n')
    holds("server", "started\nhup\n")
    with open("app.conf") as opened:
        put("db", '{"password": "hunter-b"}')
        holds("seen", '"hunter-a"\n"hunter-b"\n')
        assert opened.read() == '"hunter-a"\n'  # The file was replaced, not overwritten.
    before = text("web.key")
    kluis("certificate create --name pfx")
    holds("server", "started\nhup\nhup\n")
    assert text("web.key") != before
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain("web.crt", "web.key")
    kluis("certificate set-attributes --name pfx --enabled false")
    until("the disabled version to be reported", lambda: "DISABLED" in text("first.log"))
    kluis("certificate set-attributes --name pfx --enabled true")
    put("db", "hunter, not JSON")
    until("the value to be refused", lambda: "not a JSON object" in text("first.log"))

    # The agent logs in again with the secret that it has read, although the file is gone.
    os.rename("app.secret", "moved.secret")
    kluis("operator rotate-key --revoke")
    os.remove("app.conf")
    put("db", '{"password": "hunter-b"}')
    holds("seen", '"hunter-a"\n"hunter-b"\n"hunter-b"\n')
    os.rename("moved.secret", "app.secret")
    stop(agent)
    assert "cannot follow" not in text("first.log")


def configure(name, *files, **members):
    Path(name).write_text(json.dumps({"files": files, **members}))
    return name


def test_a_bad_entry_stops_only_its_related_files():
    os.mkdir("once/folder")
    Path("once/bad.in").write_text("{{ secret db | jsno }}")
    for status, entry, message in ((7, {"template": "bad.in", "path": "bad"}, "the filter must be"),
                                   (8, {"template": "absent.in", "path": "bad"}, "cannot read"),
                                   (7, {"secret": "other", "path": "bad", "owner": "no-such-user"}, "no user named"),
                                   (8, {"secret": "other", "path": "folder"}, "not a regular file")):
        assert once(status, entry, {"secret": "other", "path": "fine"}).count(message) == 1
        os.remove("once/fine")
        assert message in ends(status, "agent", "--config", configure("once/only.json", entry))
    assert not os.path.exists("once/bad")

    # Neither the failing entries, which have files from an earlier run, nor the hanging command hold up "quick".
    put("busy", "1")
    for path in "lost", "late":
        Path(path).write_text("earlier")
    hanging = ["sh", "-c", "cat slow >>slow.seen; until test -e released; do sleep 0.1; done"]
    agent = start_agent("bad.log", ADMIN, config=configure(
        "bad.json", {"secret": "lost", "path": "lost"}, {"template": "late.in", "path": "late"},
        {"secret": "busy", "path": "slow", "command": hanging}, {"secret": "busy", "path": "quick"}))
    holds("slow.seen", "1")
    put("busy", "2")
    holds("quick", "2")
    assert text("slow") == "1" and "was killed" not in text("bad.log")
    Path("released").touch()
    holds("slow.seen", "12")
    Path("late.new").write_text("{{ secret busy }}")
    os.rename("late.new", "late.in")
    holds("late", "2")
    put("busy", "3")
    holds("late", "3")
    stop(agent)


def test_sighup_reads_the_templates_again():
    put("added", "1")
    put("busy", "3")
    Path("edited.in").write_text("{{ secret busy }}")
    watch = (KLUIS, "template", "--watch", "--out-file")
    edited = start("edited.log", *watch, "edited", "--file", "edited.in", env=ADMIN)
    piped = start("piped.log", "bash", "-c", 'exec "$@" <(cat edited.in)', "bash", *watch, "piped", "--file", env=ADMIN)
    for path in "edited", "piped":
        holds(path, "3")
    Path("edited.in").write_text("{{ secret added }} new")
    for process in edited, piped:
        process.send_signal(signal.SIGHUP)
    holds("edited", "1 new")

    # The new secret is watched. A broken template leaves the earlier one in use, and a pipe is not read again.
    Path("edited.in").write_text("{{ secret added }} {{ secert db }}")
    edited.send_signal(signal.SIGHUP)
    until("the template to be refused", lambda: "the earlier text of edited.in stays in use" in text("edited.log"))
    assert text("edited.log").count("edited.in:1: this text looks like a placeholder") == 1
    put("added", "2")
    put("busy", "4")
    holds("edited", "2 new")
    holds("piped", "4")
    stop(edited)
    stop(piped)


def test_reloads_are_delayed_at_random():
    put("spread", "1")
    files = [{"secret": "spread", "path": f"spread-{i}", "command": ["touch", f"reloaded-{i}"]} for i in range(8)]
    agent = start_agent("spread.log", ADMIN, config=configure("spread.json", *files, reload_delay="1h"))
    put("spread", "2")
    for file in files:
        holds(file["path"], "2")  # The files do not wait.
    stop(agent)
    delays = [float(re.search(f"{file['path']} follows in (.*) s", text("spread.log"))[1]) for file in files]
    assert min(delays) < max(delays) <= 3600, delays
    assert not any(os.path.exists(f"reloaded-{i}") for i, seconds in enumerate(delays) if seconds > 600), delays

    # The next run makes up for the reloads when their delay has passed.
    agent = start_agent("short.log", ADMIN, config=configure("spread.json", *files, reload_delay="500ms"))
    until("all reloads", lambda: len(list(Path().glob("reloaded-?"))) == len(files))
    stop(agent)

    watcher = start("delayed.log", KLUIS, "exec", "--watch", "--reload-delay", "2s", "--secrets", "spread", "--", "sh",
                    "-c", "echo $SPREAD >>delayed; exec sleep 600", env=ADMIN)
    holds("delayed", "2\n")
    began = time.monotonic()
    put("spread", "3")
    holds("delayed", "2\n3\n")
    assert time.monotonic() - began >= float(re.search("waiting (.*) s", text("delayed.log"))[1])
    stop(watcher, 128 + signal.SIGTERM)


def starts_during_an_outage():
    """Readiness waits for one read only, and not for one for each file. Related files may have been mixed while their
    reload is pending, so they do not count."""
    names = [f"kept-{i}" for i in range(4)]
    for name in *names, ".kept-2.reload":
        Path(name).touch()
    files = [{"secret": "db", "path": name, "command": ["true", str(min(i, 2))]} for i, name in enumerate(names)]
    Path("kept.json").write_text(json.dumps({"vault": "team", "files": files}))
    agent = start("mixed.log", KLUIS, "agent", "--config", "kept.json", "--timeout", "1", env=ADMIN)
    until("a second round", lambda: failed_reads(text("mixed.log")) >= 3)
    assert "agent: ready" not in text("mixed.log")
    stop(agent)
    os.remove(".kept-2.reload")
    stop(start_agent("kept.log", ADMIN, "--timeout", "1", config="kept.json"))
    before = text("kept.log").split("agent: ready")[0]
    assert failed_reads(before) == 1 and before.count("from an earlier run") == 3, before


def failed_reads(log):
    return len(re.findall(r"^kluis agent: [A-Z_]+: ", log, re.M))


def test_agent_outlasts_outages(app, node):
    # An agent that starts during an outage keeps the files. It later logs in with a replaced client secret.
    password = text("app.secret")
    node.kill()
    node.wait()
    starts_during_an_outage()
    Path("app.secret").write_text("outdated")
    agent = start_agent("second.log", app, "--timeout", "1")
    assert text("app.conf") == '"hunter-b"\n' and "from an earlier run" in text("second.log")
    Path("app.secret").write_text(password)
    node = start_node()
    put("db", '{"password": "hunter-c"}')
    holds("seen", '"hunter-a"\n"hunter-b"\n"hunter-b"\n"hunter-c"\n')

    # A running agent continues after an outage, and SIGHUP makes it repair a file.
    node.kill()
    node.wait()
    start_node()
    put("db", '{"password": "hunter-d"}')
    holds("app.conf", '"hunter-d"\n')
    os.remove("web.crt")
    agent.send_signal(signal.SIGHUP)
    holds("server", "started\nhup\nhup\nhup\n")
    stop(agent)


def test_a_throttled_login_is_no_outage(app):
    wrong = {"KLUIS_CLIENT_ID": app["KLUIS_CLIENT_ID"], "KLUIS_CLIENT_SECRET": "removed"}
    for _ in range(7):
        subprocess.run([KLUIS, "vault", "list"], env=ENV | wrong, capture_output=True)
    Path("earlier").touch()
    configure("throttled.json", {"secret": "db", "path": "earlier"}, vault="team")
    agent = start("throttled.log", KLUIS, "agent", "--config", "throttled.json", "--timeout", "1", env=wrong)
    until("a login after a throttled one", lambda: failed_reads(text("throttled.log").partition("wrong tries")[2]))
    stop(agent)
    assert "agent: ready" not in text("throttled.log")


def main():
    node = start_node()
    kluis("vault create --name team --enable-rbac-authorization")
    put("db", '{"user": "app", "port": 5432, "password": "hunter-a"}')
    put("other", "hunter-1")
    os.mkdir("once")
    app = reader()
    tests = [(test_mistakes_are_refused_before_the_first_write,),
             (test_related_files_change_together_and_a_failed_reload_is_remembered,),
             (test_short_forms,), (test_certificates,), (test_agent_follows_changes, app),
             (test_a_rotation_keeps_the_variables,), (test_a_restart_ends_all_processes_of_the_program,),
             (test_a_restarted_program_keeps_the_terminal,), (test_binary_files,),
             (test_an_unusable_certificate_replaces_no_working_one,),
             (test_only_the_process_of_the_pid_file_is_signalled,), (test_a_bad_entry_stops_only_its_related_files,),
             (test_sighup_reads_the_templates_again,), (test_reloads_are_delayed_at_random,),
             (test_a_throttled_login_is_no_outage, app)]
    if os.getuid() == 0:
        tests.append((test_files_of_other_users_do_not_direct_root,))
    else:
        print("[  SKIPPED ] test_files_of_other_users_do_not_direct_root")  # It needs root.
    if os.getuid() == 0 and subprocess.run(["unshare", "--mount", "true"]).returncode == 0:
        tests.append((test_a_failed_rename_leaves_the_old_files,))
    else:
        print("[  SKIPPED ] test_a_failed_rename_leaves_the_old_files")  # It needs root and mounts.
    if "--outage" in sys.argv:
        tests += [(test_a_restart_kills_what_ignores_sigterm,), (test_agent_outlasts_outages, app, node)]
    for test, *arguments in tests:
        began = time.monotonic()
        test(*arguments)
        print(f"{test.__name__}: {time.monotonic() - began:.1f} s", flush=True)
    for log in Path().glob("*.log"):
        assert HIDDEN not in text(log) and "Sanitizer" not in text(log), log


with tempfile.TemporaryDirectory(prefix="kluis-") as directory:
    os.chdir(directory)
    ENV.update(HOME=directory, KLUIS_CA_FILE=f"{directory}/node/ca.crt")
    try:
        main()
    except BaseException:
        for path in sorted(Path().glob("*.log")):
            print(f"--- {path}", *text(path).splitlines()[-15:], sep="\n")
        raise
    finally:
        for started in PROCESSES:
            started.kill()
            started.wait()
        os.chdir("/")
