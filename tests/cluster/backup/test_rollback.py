"""Tests `kluis vault rollback` and `kluis secret rollback` with one example of each kind of change."""
import concurrent.futures
import contextlib
import datetime
import fcntl
import json
import os
import pty
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, STEADY_LEADER, Cluster, until  # noqa: E402

GOOD = {"value": "good-value", "contentType": "text/plain", "tags": {"a": "1", "b": "2"},
        "attributes": {"nbf": 1000000000, "exp": 4000000000}}
DISABLE, RETAG = {"attributes": {"enabled": False}}, {"tags": {"a": "changed"}}
POLICY = {"policy": {"issuer": {"name": "Self"}, "key_props": {"kty": "EC", "crv": "P-256"},
                     "x509_props": {"subject": "CN=example"}}}
REVERTED, RECOVERED = ("revert", "done", None), ("recover", "done", None)
CREATED = ("none", "left alone", "created")


def cannot(reason):
    return "none", "cannot undo", reason


class Nodes(Cluster):
    cluster_settings = STEADY_LEADER

    def add_service(self):
        self.service = self.kluis("principal create --name repair")
        self.service_env = dict(self.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=self.service["appId"],
                                KLUIS_CLIENT_SECRET=self.service["password"])

    def start_command(self, command, stdin=subprocess.DEVNULL, **env):
        return subprocess.Popen([self.kluis_path, *command.split()], stdin=stdin, stdout=subprocess.PIPE,
                                stderr=subprocess.PIPE, pipesize=4096, text=True, env=self.service_env | env)

    def expect(self, code, command, **env):
        return finish(self.start_command(command, **env), code)


def finish(process, code):
    """Checks the exit code, and returns standard output and standard error."""
    out, err = process.communicate()
    assert process.returncode == code, (process.args, process.returncode, out, err)
    assert "-value" not in out + err, out + err
    return out, err


def read_until(process, text):
    """Reads standard error through a pipe of the smallest size, so that the command cannot run far ahead."""
    shown = b""
    while text.encode() not in shown:
        shown = shown[-1000:] + (more := os.read(process.stderr.fileno(), 4096))
        assert more, shown


def check(result, expected):
    found = {o["name"]: (o["action"], o["result"], o["reason"]) for o in result["objects"]}
    assert found == expected, sorted(found.items() ^ expected.items(), key=str)
    assert len(found) == len(result["objects"])


class Vault:
    """A vault that the operator changes over HTTPS, and that a service with few permissions rolls back."""

    def __init__(self, cluster, name, backup=None):
        self.cluster, self.name = cluster, name
        cluster.kluis(f"vault restore --file {backup}" if backup else "vault create --enable-rbac-authorization false",
                      "--name", name)
        cluster.kluis(f"vault update --name {name} --enable-version-deletion")
        self.permit("--secret-permissions list get set recover --key-permissions list get recover "
                    "--certificate-permissions list get recover")
        self.ask = cluster.vault(name, 1).ask

    def permit(self, permissions):
        self.cluster.kluis(f"vault set-policy --name {self.name} --spn {self.cluster.service['appId']} {permissions}")

    def set(self, name, body=None):
        return self.ask("PUT", f"/secrets/{name}", body or {"value": "bad-value"})["id"].rsplit("/", 1)[1]

    def value(self, name):
        return self.ask("GET", f"/secrets/{name}")["value"]

    def delete(self, name, purge=False):
        self.ask("DELETE", f"/secrets/{name}")
        if purge:
            self.ask("DELETE", f"/deletedsecrets/{name}")

    def version(self, verbs, name, version):
        for verb in verbs.split():
            self.cluster.kluis(f"secret version {verb} --vault-name {self.name} --name {name} --version {version}")

    def import_many(self, n, value):
        Path("many.env").write_text("".join(f"s{i}={value}\n" for i in range(n)))
        self.cluster.kluis(f"secret import --vault-name {self.name} --file many.env")

    def events(self):
        return self.cluster.kluis(f"events --vault-name {self.name}")

    def now(self):
        """Returns a time on the cluster's clock that is between the earlier changes and the later ones."""
        time.sleep(0.01)
        error = self.cluster.expect(7, f"vault rollback --name {self.name} --to 2999-01-01")[1]
        time.sleep(0.01)
        return error.split("the time is now ")[1].strip()

    def command(self, to, options):
        return f"vault rollback --name {self.name} --to {to} {options}"

    def roll_back(self, code, to, options="--yes"):
        return json.loads(self.cluster.expect(code, self.command(to, f"{options} -o json"))[0])

    def step_through_plan(self, to, after_line):
        """Returns the exit code of a dry run. Its trace goes through a pipe that holds only one write."""
        reader, writer = os.pipe2(os.O_DIRECT | os.O_CLOEXEC)
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
        process = subprocess.Popen([self.cluster.kluis_path, *self.command(to, "--dry-run --debug").split()],
                                   stdout=subprocess.DEVNULL, stderr=writer, env=self.cluster.service_env)
        os.close(writer)
        with open(reader) as trace:
            for line in trace:
                after_line(line)
        return process.wait()

    @contextlib.contextmanager
    def question(self, to, answer, options=""):
        """Runs the block while the command waits at its question."""
        keyboard, terminal = pty.openpty()
        process = self.cluster.start_command(self.command(to, f"-o json {options}"), terminal)
        read_until(process, "Continue? [y/N] ")
        yield process
        os.write(keyboard, answer)
        os.close(terminal)


EXAMPLES = {
    "Overwritten": REVERTED, "many-times": REVERTED, "other-tags": REVERTED, "new-disabled": REVERTED,
    "purged-restored": REVERTED, "deleted": RECOVERED, "deleted-key": RECOVERED, "deleted-certificate": RECOVERED,
    "overwritten-deleted": ("recover and revert", "done", None),
    "new": CREATED, "new-deleted": CREATED, "new-key": CREATED, "restored": CREATED,
    "recovered": ("none", "left alone", "already-deleted"),
    "purged": cannot("purged"), "purged-created": cannot("purged"),
    "disabled": cannot("disabled"), "old-disabled": cannot("disabled"),
    "retagged": cannot("attributes-changed"), "old-retagged": ("revert", "partly done", "attributes-changed"),
    "version-deleted": cannot("version-deleted"), "version-purged": cannot("version-deleted"),
    "older-deleted": cannot("other-version-deleted"),
    "rotated-key": cannot("newer-version"), "renewed-certificate": cannot("newer-version"),
}


def fill(v):
    """Returns the ids of the two versions of each secret."""
    names = [n for n in EXAMPLES if not n.endswith(("-key", "-certificate")) and n not in ("new", "new-deleted")]
    versions = {}
    for name in *names, "untouched", "same-again", "long-deleted":
        older = v.set(name, {"value": "older-value"})
        time.sleep(0.002)  # A backup does not keep the order within one millisecond.
        versions[name] = older, v.set(name, GOOD)
    for name in "deleted-key", "rotated-key":
        v.ask("POST", f"/keys/{name}/create", {"kty": "EC"})
    for name in "deleted-certificate", "renewed-certificate":
        v.ask("POST", f"/certificates/{name}/create", POLICY)
    return versions


def damage(v, versions):
    """Returns the time before the damage."""
    backups = [v.ask("POST", f"/secrets/{name}/backup") for name in ("restored", "purged-restored")]
    for name in "recovered", "long-deleted", "restored":
        v.delete(name, purge=name == "restored")
    before = v.now()
    for name in "purged", "purged-created", "purged-restored":
        v.delete(name, purge=True)
    for backup in backups:
        v.ask("POST", "/secrets/restore", backup)
    v.ask("POST", "/deletedsecrets/recovered/recover")
    for name in ("overwritten overwritten-deleted new new-deleted purged-created purged-restored recovered "
                 "old-disabled old-retagged version-deleted version-purged").split() + ["many-times"] * 105:
        v.set(name)
    v.set("same-again", GOOD)
    v.set("other-tags", GOOD | {"tags": {"a": "1", "b": "3"}})
    v.set("new-disabled", GOOD | DISABLE)
    for name in "deleted", "overwritten-deleted", "new-deleted":
        v.delete(name)
    for name in "disabled", "old-disabled", "retagged", "old-retagged":
        v.ask("PATCH", f"/secrets/{name}/{versions[name][1]}", DISABLE if "disabled" in name else RETAG)
    v.version("delete", "version-deleted", versions["version-deleted"][1])
    v.version("delete purge", "version-purged", versions["version-purged"][1])
    v.version("delete", "older-deleted", versions["older-deleted"][0])
    v.ask("DELETE", "/keys/deleted-key")
    v.ask("DELETE", "/certificates/deleted-certificate")
    for name in "rotated-key", "new-key":
        v.ask("POST", f"/keys/{name}/create", {"kty": "EC"})
    v.ask("POST", "/certificates/renewed-certificate/create", POLICY)
    return before


def check_examples(v, versions, expected):
    before = damage(v, versions)
    events = v.events()
    check(v.roll_back(10, before, "--dry-run --yes"),
          {n: (a, result if a == "none" else "planned", why) for n, (a, result, why) in expected.items()})
    assert v.events() == events
    result = v.roll_back(10, before)
    check(result, expected)
    assert result["complete"] and result["to"] == before
    for name in "overwritten overwritten-deleted many-times other-tags new-disabled purged-restored deleted".split():
        secret = v.ask("GET", f"/secrets/{name}")
        secret["attributes"] = {key: secret["attributes"][key] for key in GOOD["attributes"]}
        assert {key: secret[key] for key in GOOD} == GOOD, secret
    for name in "new", "recovered", "purged-created", "old-disabled", "version-deleted", "version-purged":
        assert v.value(name) == "bad-value"
    v.ask("GET", "/keys/deleted-key")
    v.ask("GET", "/secrets/deleted-certificate")
    v.ask("GET", "/deletedsecrets/new-deleted")

    events = v.events()
    for options in "--yes", "":
        assert {o["action"] for o in v.roll_back(10, before, options)["objects"]} == {"none"}
    assert v.events() == events

    check(v.roll_back(0, result["undoTo"], "--yes --prefix OVERW"),
          {"Overwritten": REVERTED, "overwritten-deleted": REVERTED})
    assert v.value("overwritten") == v.value("overwritten-deleted") == "bad-value"
    v.version("recover", "version-deleted", versions["version-deleted"][1])
    check(v.roll_back(0, before, "--yes --prefix version-deleted"), {"version-deleted": REVERTED})


def test_examples(cluster):
    """The feed of the restored vault lacks the objects' earlier events, like that of an old vault."""
    v = Vault(cluster, "examples")
    versions = fill(v)
    early = v.now()
    v.set("untouched")
    cluster.kluis("vault backup --name examples --file examples.vault")
    check_examples(v, versions, EXAMPLES)
    error = cluster.expect(5, "secret rollback --vault-name examples --name renewed-certificate --yes")[1]
    assert "belongs to a certificate" in error

    v = Vault(cluster, "restored", "examples.vault")
    assert "before the vault" in cluster.expect(7, v.command("2h", "--yes"))[1]
    result = v.roll_back(10, early)
    check(result, {"untouched": REVERTED})
    assert not result["complete"] and "reaches back only to" in result["warnings"][0]
    check_examples(v, versions, EXAMPLES | {"version-purged": cannot("version-unknown")})


def test_changes_after_the_plan(cluster):
    v = Vault(cluster, "racing")
    names = "quiet written deleted old-disabled old-retagged new-disabled new-retagged deleted-again".split()
    old = {name: v.set(name, GOOD) for name in names}
    before = v.now()
    new = {name: v.set(name) for name in names}
    v.delete("deleted-again")
    with v.question(before, b"\n") as process:
        pass
    assert "nothing was changed" in finish(process, 2)[1]
    error = cluster.expect(2, v.command(before, ""))[1]
    assert "7 planned: revert" in error and "add --yes" in error and v.value("quiet") == "bad-value"
    with v.question(before, b"y\n") as process:
        v.set("written", {"value": "later-value"})
        v.delete("deleted")
        for name in "old-disabled", "old-retagged", "new-disabled", "new-retagged":
            v.ask("PATCH", f"/secrets/{name}/{(old if 'old' in name else new)[name]}",
                  DISABLE if "disabled" in name else RETAG)
        v.ask("POST", "/deletedsecrets/deleted-again/recover")
        v.delete("deleted-again")
        events = v.events()
    check(json.loads(finish(process, 10)[0]), dict.fromkeys(names, ("revert", "skipped", "changed")) |
          {"quiet": REVERTED, "deleted-again": ("recover and revert", "skipped", "changed")})
    assert [e["name"] for e in v.events()[len(events):]] == ["quiet"]


def test_versions_of_one_millisecond(cluster):
    """Concurrent writes share a log entry, and therefore a time."""
    v = Vault(cluster, "burst")
    connections = [cluster.vault("burst", 1) for _ in range(8)]
    for https in connections:
        https.ask("GET", "/secrets")
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda i: connections[i].ask("PUT", "/secrets/db", {"value": str(i)}), range(8)))
    newest = [e["version"] for e in v.events()[-2:]]
    plan = json.loads(cluster.expect(0, "secret rollback --vault-name burst --name db --dry-run -o json")[0])
    assert plan["to"] == newest[0]
    before = v.now()
    v.set("db")
    assert v.roll_back(0, before)["objects"][0]["toVersion"] == newest[1]


def test_one_secret(cluster):
    v = Vault(cluster, "single")
    command = "secret rollback --vault-name single --yes --name"
    first = v.set("db", {"value": "first-value"})
    assert "no previous version" in cluster.expect(3, f"{command} db")[1]
    v.set("db", GOOD)
    bad = v.set("db")
    assert f"--version {bad}" in cluster.expect(0, f"{command} db")[0] and v.value("db") == "good-value"
    for verb in "delete", "purge":
        v.version(verb, "db", bad)
        assert "deleted or purged" in cluster.expect(10, f"{command} db")[0]
    cluster.expect(0, f"{command} db --version {first.upper()}")
    assert "nothing to undo" in cluster.expect(0, f"{command} db --version {first}")[0]
    assert "has no version" in cluster.expect(3, f"{command} db --version {bad}")[1]
    assert "32 hex digits" in cluster.expect(7, f"{command} db --version 12")[1]
    cluster.expect(3, f"{command} missing")
    cluster.expect(7, f"{command} {'x' * 128}")
    v.delete("db")
    assert "recover it first" in cluster.expect(4, f"{command} db --version {first}")[1]
    cluster.expect(0, f"{command} db")
    assert v.value("db") == "first-value"


def test_repeated_bad_write(cluster):
    v = Vault(cluster, "retried")
    good = v.set("db", GOOD)
    v.set("db")
    v.set("db")
    command = "secret rollback --vault-name retried --name db"
    for option in "--yes", "--dry-run":
        assert "--version" in cluster.expect(10, f"{command} {option}")[0]
    cluster.expect(0, f"{command} --yes --version {good}")
    assert v.value("db") == "good-value"


def test_changed_older_versions(cluster):
    v = Vault(cluster, "older")
    secrets = "plain", "overwritten", "deleted"

    def add_versions():
        time.sleep(0.002)
        v.ask("POST", "/certificates/www/create", POLICY)
        key = v.ask("POST", "/keys/signing/create", {"kty": "EC"})["key"]
        ids = key["kid"], v.ask("GET", "/certificates/www")["id"]
        return ["/" + i.split("/", 3)[3] for i in ids] + [f"/secrets/{name}/{v.set(name, GOOD)}" for name in secrets]

    older = add_versions()
    add_versions()
    before = v.now()
    for path in older:
        v.ask("PATCH", path, DISABLE)
    after = v.now()
    v.set("overwritten")
    v.delete("deleted")
    reason = "other-version-changed"
    check(v.roll_back(10, before), dict.fromkeys(("plain", "signing", "www"), cannot(reason)) |
          {"overwritten": ("revert", "partly done", reason), "deleted": ("recover", "partly done", reason)})
    check(v.roll_back(0, after), {})


def test_time_from_the_audit_log(cluster):
    v = Vault(cluster, "audited")
    v.set("db", GOOD)
    time.sleep(0.01)
    v.set("db")
    v.now()
    recorded = cluster.kluis("audit search --vault-name audited --operation SecretSet")[0]["time"]
    done = cluster.attempt(v.command(recorded, "--yes -o json"))
    if v.value("db") == "bad-value":  # If the cluster time is a little ahead, the write was undone.
        assert done.returncode == 10 and "secret/db" in done.stderr, done
        check(v.roll_back(0, json.loads(done.stdout)["warnings"][0].split()[-1]), {"db": REVERTED})


def test_bad_input_and_permissions(cluster):
    v = Vault(cluster, "limited")
    for name in "db", "gone":
        v.set(name, GOOD)
    before = v.now()
    v.set("db")
    v.delete("gone")
    for code, to, options, text in ((7, "2999-01-01", "", "is in the future"), (7, "2h", "", "before the vault"),
                                    (2, "noon", "", "--to"), (2, before, "--prefix a/b", "--prefix must"),
                                    (3, before, "--prefix other", "begins with other")):
        assert text in cluster.expect(code, v.command(to, f"--yes {options}"))[1]
    local = datetime.datetime.fromisoformat(before[:-1]) + datetime.timedelta(hours=9)
    plan = cluster.expect(0, v.command(local.isoformat(timespec="milliseconds"), "--dry-run"), TZ="JST-9")[0]
    assert before in plan and "JST" in plan and v.value("db") == "bad-value"

    cluster.kluis("vault delete-policy --name limited --spn", cluster.service["appId"])
    cluster.expect(5, v.command(before, "--yes"))
    v.permit("--secret-permissions list get set")
    result = v.roll_back(5, before)
    check(result, {"db": REVERTED, "gone": ("recover", "failed", "FORBIDDEN")})
    assert not result["complete"] and len(result["warnings"]) == 2
    v.permit("--secret-permissions list get set recover")
    check(v.roll_back(10, before), {"gone": RECOVERED})
    cluster.kluis("vault delete --name limited")
    assert "vault recover" in cluster.expect(3, v.command(before, "--yes"))[1]


def test_plan_without_a_question(cluster):
    v = Vault(cluster, "unasked")
    v.set("db", GOOD)
    before = v.now()
    v.set("db")
    assert "JST" in cluster.expect(0, v.command(before, "--dry-run -o json"), TZ="JST-9")[1]
    trace = cluster.expect(0, v.command(before, "--yes --debug -o json"), TZ="JST-9")[1]
    assert trace.index("JST") < trace.index("0 to recover, up to 1 to revert") < trace.index("SetIf")
    assert cluster.expect(0, v.command(before, "--yes --only-show-errors -o json"))[1] == ""


def test_cluster_time_behind(cluster):
    """The command's clock is a minute ahead, so the damage seems to be older than it is."""
    v = Vault(cluster, "lagging")
    v.set("db")
    ahead = {"LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))), "FAKETIME": "+60",
             "FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0",
             "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
    for code, to in (10, v.now()), (7, "2999-01-01"), (0, "1ms"):
        assert "ahead of the cluster's" in cluster.expect(code, v.command(to, "--yes -o json"), **ahead)[1]


def test_version_deleted_during_the_plan(cluster):
    """The command stalls on its trace, as in test_interruption, before it reaches the last secret."""
    v = Vault(cluster, "source")
    v.import_many(400, "good-value")
    v.set("z", {"value": "older-value"})
    good = v.set("z", GOOD)
    cluster.kluis("vault backup --name source --file source.vault")
    v = Vault(cluster, "pruned", "source.vault")
    before = v.now()
    v.import_many(400, "bad-value")
    v.set("z")
    process = cluster.start_command(v.command(before, "--dry-run --debug -o json"))
    read_until(process, "ListVersions")
    v.version("delete", "z", good)
    last = json.loads(finish(process, 10)[0])["objects"][-1]
    assert (last["name"], last["result"]) == ("z", "skipped"), last


def test_fast_writer(cluster):
    """The feed grows by a page for each page that the command reads."""
    v, pages = Vault(cluster, "growing"), []

    def extend(line):
        if "Events/List" in line:
            pages.append(line)
            assert len(pages) < 12, "the command keeps following the feed"
            v.import_many(100, len(pages))

    before = v.now()
    v.import_many(300, "bad-value")
    assert v.step_through_plan(before, extend) == 0


def test_interruption(cluster):
    """The trace of --debug fills the unread pipe, so the command cannot finish before the signal."""
    v, n = Vault(cluster, "large"), 500
    v.import_many(n, "good-value")
    before = v.now()
    v.import_many(n, "bad-value")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits an ignored SIGINT.
    with v.question(before, b"y\n", "--debug") as process:
        pass
    read_until(process, "SetIf")
    process.send_signal(signal.SIGINT)
    out, err = finish(process, -signal.SIGINT)
    results = [o["result"] for o in json.loads(out)["objects"]]
    assert set(results) == {"done", "not tried"} and f"to continue, run kluis {v.command(before, '')}".strip() in err
    out = cluster.expect(0, v.command(before, "--yes"))[0]
    assert f"{results.count('not tried')} done: revert" in out and out.count("\n") < 20, out
    assert sum(e["type"].endswith("NewVersionCreated") for e in v.events()) == 3 * n


def test_restored_cluster(cluster):
    """The rollback makes the first write after the restore. This leaves a cluster of one node."""
    v = Vault(cluster, "survivor")
    v.set("db", GOOD)
    before = v.now()
    v.set("db")
    after = v.now()
    cluster.kluis("cluster backup --file all.cluster")
    for n in NODES:
        cluster.kill(n)
    shutil.rmtree("data-1")
    cluster.kluisd("restore", "--config", "n1.conf", "--from", "all.cluster")
    cluster.start(1)
    until("the restored cluster", lambda: cluster.succeeds("secret show --vault-name survivor --name db"))
    # The end of the empty feed is a valid position. A follower with that position gets the rollback's write.
    follower = subprocess.Popen([cluster.kluis_path, *"events --vault-name survivor --follow --after now".split(),
                                 "--maxresults", "1"],
                                env=cluster.env, stdout=subprocess.PIPE, text=True)
    until("the follower's first call", lambda: "Events/List" in Path("data-1/audit.log").read_text())
    assert not cluster.succeeds(v.command(after, "--dry-run")), "the history seems complete"
    result = v.roll_back(10, before)
    check(result, {"db": REVERTED})
    assert "reaches back only to" in result["warnings"][-1]
    assert "SecretNewVersionCreated" in follower.communicate(timeout=60)[0]


def main():
    with Nodes(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.add_service()
        until("a login", lambda: cluster.access_token(cluster.service, 1))
        for test in (test_examples, test_changes_after_the_plan, test_versions_of_one_millisecond, test_one_secret,
                     test_repeated_bad_write, test_changed_older_versions, test_time_from_the_audit_log,
                     test_bad_input_and_permissions, test_plan_without_a_question, test_cluster_time_behind,
                     test_version_deleted_during_the_plan, test_fast_writer, test_interruption, test_restored_cluster):
            test(cluster)


if __name__ == "__main__":
    main()
