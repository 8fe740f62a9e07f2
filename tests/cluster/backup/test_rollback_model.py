"""test_rollback_model.py KLUISD KLUIS: compares vault rollbacks after random changes with a model.

An application makes the changes over HTTPS, and the command logs in as that application. KLUIS_SEED repeats a run.
"""
import contextlib
import copy
import http.client
import json
import os
import pty
import random
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from resources.test_neighbours import Application, Steady  # noqa: E402
from three_nodes import PATIENCE_S, pause, until  # noqa: E402

OBJECTS = [f"secrets/s{i}" for i in range(150)] + [f"{kind}/{kind}{i}" for kind in ("keys", "certificates")
                                                   for i in range(8)]
CHANGES = 900
PARTIAL = 10
POLICY = {"key_props": {"kty": "EC", "crv": "P-256"}, "x509_props": {"subject": "CN=a"}, "issuer": {"name": "Self"}}


@dataclass
class Version:
    id: str
    content: dict
    updates: int = 0
    deleted: bool = False


@dataclass
class Object:
    versions: list = field(default_factory=list)
    deleted: bool = False

    def deleted_versions(self):
        return [v.id for v in self.versions if v.deleted]

    def find(self, version):
        return next((v for v in self.versions if v.id == version.id), None)


def version_of(bundle):
    return (bundle.get("id") or bundle.get("kid") or bundle["key"]["kid"]).rsplit("/", 1)[1]


def content_of(bundle):
    return {"value": bundle.get("value"), "contentType": bundle.get("contentType"), "tags": bundle.get("tags") or {},
            "attributes": {name: bundle["attributes"].get(name) for name in ("enabled", "nbf", "exp")}}


class Vault:
    """A real vault and its model, which maps paths such as secrets/s1 to objects."""

    def __init__(self, cluster, name, rng):
        self.cluster, self.name, self.rng, self.model = cluster, name, rng, {}
        self.application = Application(cluster, name)
        self.https = self.application.connect(2)
        self.env = {**cluster.env, "KLUIS_TOKEN_FILE": "", "KLUIS_CLIENT_ID": self.application.service["appId"],
                    "KLUIS_CLIENT_SECRET": self.application.service["password"]}
        cluster.kluis(f"vault update --name {name} --enable-version-deletion true")

    def write(self, path):
        pick, versions = self.rng.choice, self.model.setdefault(path, Object()).versions
        content = {"value": f"hunter{pick(range(9))}", "contentType": pick([None, "text/plain"]),
                   "tags": pick([{}, {"a": "1"}, {"a": "2", "\u00e9": ""}]),
                   "attributes": {"enabled": self.rng.random() < 0.93, "nbf": pick([None, 1000]),
                                  "exp": pick([None, 2000, 4000000000])}}
        if path.startswith("secrets"):
            if versions and self.rng.random() < 0.15:
                content = copy.deepcopy(pick(versions).content)
            bundle = self.https.ask("PUT", f"/{path}", content)
        else:
            self.https.ask("POST", f"/{path}/create", {"kty": "EC"} if path.startswith("keys") else {"policy": POLICY})
            bundle = self.https.ask("GET", f"/{path}")
        versions.append(Version(version_of(bundle), content))

    def update(self, path, version, disable):
        version.updates += 1
        version.content["tags"] = {"update": str(version.updates)}
        version.content["attributes"]["enabled"] = not disable
        self.https.ask("PATCH", f"/{path}/{version.id}",
                       {"tags": version.content["tags"], "attributes": {"enabled": not disable}})

    def change(self):
        path, dice = self.rng.choice(OBJECTS), self.rng.random()
        item = self.model.get(path)
        if item is None or (not item.deleted and dice < 0.65):
            self.write(path)
        elif item.deleted and dice < 0.25:
            self.https.ask("DELETE", f"/deleted{path}")
            del self.model[path]
        elif item.deleted:
            self.https.ask("POST", f"/deleted{path}/recover")
            item.deleted = False
        elif dice < 0.85 or not path.startswith("secrets"):
            self.https.ask("DELETE", f"/{path}")
            item.deleted = True
        else:
            version = self.rng.choice([v for v in item.versions if not v.deleted])
            if dice < 0.94 or version is item.versions[-1]:
                self.update(path, version, disable=self.rng.random() < 0.4)
                return
            version.deleted = True
            for verb in ("delete", "purge")[:self.rng.randint(1, 2)]:
                self.cluster.kluis(f"secret version {verb} --vault-name {self.name} --name {path.split('/')[1]}",
                                   "--version", version.id)

    def make_history(self):
        """Makes random changes. Returns a random time between two of them, and the model at that time."""
        before = self.rng.randrange(CHANGES // 4, CHANGES * 3 // 4)
        for _ in range(before):
            self.change()
        # The plan shows the time on the cluster's clock. The pause keeps the last change out of that millisecond.
        time.sleep(0.01)
        then = finish(self.rollback("1ms", "--dry-run"))["to"], copy.deepcopy(self.model)
        for _ in range(CHANGES - before):
            self.change()
        return then

    def rollback(self, to, *options, stdin=subprocess.DEVNULL):
        return subprocess.Popen([self.cluster.kluis_path, "vault", "rollback", "--name", self.name, "--to", to,
                                 "--timeout", "60", "-o", "json", *options],
                                env=self.env, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def expect(self, past):
        """Returns the paths to recover, the version to copy for each path, and the paths that cannot be undone."""
        recover, sources, impossible = set(), {}, set()
        for path, old in past.items():
            if old.deleted:
                continue
            item = self.model.get(path, Object())
            source = item.find(old.versions[-1])
            if source is None:
                impossible.add(path)
                continue
            if item.deleted:
                recover.add(path)
            updated = any(item.find(v).updates != v.updates for v in old.versions)
            if updated or item.deleted_versions() != old.deleted_versions():
                impossible.add(path)
            if source is item.versions[-1]:
                continue
            if not path.startswith("secrets") or source.deleted or not source.content["attributes"]["enabled"]:
                impossible.add(path)
            elif source.content != item.versions[-1].content:
                sources[path] = source
        return recover, sources, impossible

    def compare(self, recover, sources, ignored=()):
        """Checks that exactly these changes were made and that no version is lost, and adds them to the model."""
        for path in sorted(set(self.model) - set(ignored)):
            item = self.model[path]
            item.deleted = item.deleted and path not in recover
            if item.deleted:
                assert version_of(self.https.ask("GET", f"/deleted{path}")) == item.versions[-1].id, path
                continue
            status, bundle = self.https.send("GET", f"/{path}")
            if path in sources:
                assert status == 200, (path, bundle)
                item.versions.append(Version(version_of(bundle), copy.deepcopy(sources[path].content)))
            stored = sorted(map(version_of, self.https.list(f"/{path}/versions")))
            assert stored == sorted(v.id for v in item.versions if not v.deleted), (path, stored, item)
            if path.startswith("secrets"):
                want = item.versions[-1].content
                assert content_of(bundle) == want if want["attributes"]["enabled"] else status == 403, (bundle, item)

    def run_until_first_write(self, command, sources):
        """Runs the command for a moment at a time, so that it has most of its writes left when this returns."""
        watched = [path for path in sorted(sources) if not self.model[path].deleted][:5]
        end = time.monotonic() + PATIENCE_S
        written = False
        while not written:
            assert time.monotonic() < end, "the rollback writes nothing"
            time.sleep(0.002)
            pause(command)
            for path in watched:
                status, bundle = self.https.send("GET", f"/{path}")
                written |= status == 200 and version_of(bundle) != self.model[path].versions[-1].id
            command.send_signal(signal.SIGCONT)


def finish(command):
    out, err = command.communicate(timeout=PATIENCE_S)
    assert command.returncode in (0, PARTIAL), err[-2000:]
    assert b"hunter" not in out + err, "the output shows a value"
    report = json.loads(out)
    assert report["complete"], report["warnings"]
    assert (command.returncode == PARTIAL) == bool(having(report, "cannot undo", "partly done", "skipped"))
    return report


def having(report, *results):
    return {f"{row['kind']}s/{row['name']}" for row in report["objects"] if row["result"] in results}


def wait_for_question(command):
    plan = b""
    while not plan.endswith(b"[y/N] "):
        more = os.read(command.stderr.fileno(), 65536)
        assert more, plan
        plan += more
    assert b"hunter" not in plan, "the plan shows a value"


def overwrite(application, paths):
    """Writes each secret as another client, which tries again during an election or until the secret is recovered."""
    def put(path):
        https = application.connect(3)
        with contextlib.closing(https.connection), contextlib.suppress(OSError, http.client.HTTPException):
            return https.send("PUT", f"/{path}", {"value": "another client"})[0] == 200
        return False

    for path in paths:
        until(f"a write of {path}", lambda: put(path))


def test_interrupted_repeated_and_undone(vault):
    to, past = vault.make_history()
    recover, sources, impossible = vault.expect(past)
    before = copy.deepcopy(vault.model)
    time.sleep(0.01)
    start = finish(vault.rollback("1ms", "--dry-run"))["to"]
    finish(vault.rollback(to, "--dry-run"))
    vault.compare((), {})

    with vault.rollback(to, "--yes") as command:
        vault.run_until_first_write(command, sources)
        command.kill()
    for _ in range(2):
        report = finish(vault.rollback(to, "--yes"))
    assert having(report, "cannot undo") == impossible, having(report, "cannot undo") ^ impossible
    assert not having(report, "done", "partly done")
    vault.compare(recover, sources)

    recover, sources, _ = vault.expect(before)
    assert sources and not recover
    finish(vault.rollback(start, "--yes"))
    vault.compare(recover, sources)


def test_failover_and_another_writer(vault):
    to, past = vault.make_history()
    recover, sources, impossible = vault.expect(past)
    vault.cluster.lead(1)
    keyboard, terminal = pty.openpty()
    command = vault.rollback(to, stdin=terminal)
    wait_for_question(command)

    # These changes come between the plan and its confirmation.
    changed = vault.rng.sample(sorted(set(sources) - recover), 5)
    vault.write(changed[0])
    vault.update(changed[1], sources[changed[1]], disable=True)
    vault.update(changed[2], sources[changed[2]], disable=False)
    vault.update(changed[3], vault.model[changed[3]].versions[-1], disable=True)
    vault.update(changed[4], vault.model[changed[4]].versions[-1], disable=False)
    raced = vault.rng.sample(sorted(set(sources) - set(changed)), len(sources) // 3)
    for path in changed + raced:
        del sources[path]

    with ThreadPoolExecutor() as pool:
        os.write(keyboard, b"y\n")
        writers = pool.map(lambda i: overwrite(vault.application, raced[i::3]), range(3))
        vault.run_until_first_write(command, sources)
        vault.cluster.kill(1)
        report = finish(command)
        list(writers)
    until("a new leader", lambda: vault.https.send("GET", "/secrets")[0] == 200)
    assert having(report, "skipped") - set(raced) == set(changed)
    assert having(report, "cannot undo", "partly done") ^ impossible <= set(changed + raced)
    vault.compare(recover, sources, ignored=raced)
    for path in raced:
        assert vault.https.ask("GET", f"/{path}")["value"] == "another client", f"{path} was superseded"
    print(f"{len(recover)} recovered, {len(sources)} reverted, {len(impossible)} impossible, {len(raced)} raced")


def main():
    seed = int(os.environ.get("KLUIS_SEED") or random.randrange(1 << 32))
    print(f"KLUIS_SEED={seed}", flush=True)
    rng = random.Random(seed)
    with Steady(*sys.argv[1:]) as cluster:
        cluster.create()
        test_interrupted_repeated_and_undone(Vault(cluster, "first", rng))
        test_failover_and_another_writer(Vault(cluster, "second", rng))


if __name__ == "__main__":
    main()
