#!/usr/bin/env python3
"""Usage: test_migration_random.py PREFIX [SEEDS]
Changes a real Vault at random between runs of kluis migrate vault. After each run, the test reads
both sides through their own APIs and compares them. It uses neither the tag migrated-from nor the
command's comparison for that: every value is unique, and so identifies its version.
KLUIS_SEED repeats one seed."""
import contextlib
import datetime
import itertools
import json
import os
import random
import subprocess
import sys
import tempfile
import urllib.parse

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../integration/client"))
from migration import TAG, Node, predicted, same  # noqa: E402
from vault_server import Vault  # noqa: E402

ROUNDS = 25
VALUE_MAX = 25600
# Maps each path to its name in the target. The path "eu" is also a folder.
NAMES = {"db": "db", "api_key": "api-key", "eu": "eu", "eu/db": "eu--db", "eu/west/a b": "eu--west--a-b",
         "us/db": "us--db"}
FOLDERS = ["eu/", "eu/west/", "us/"]


class Source:
    """Is a KV engine of its own in the Vault."""

    def __init__(self, vault, mount, chance):
        self.vault, self.mount, self.chance, self.serials = vault, mount, chance, itertools.count()
        self.versioned = chance.random() < 0.8
        vault.ask("POST", f"sys/mounts/{mount}", {"type": "kv", "options": {"version": str(1 + self.versioned)}})
        if self.versioned:
            vault.insist("GET", f"{mount}/config")

    def place(self, part, path):
        return f"{self.mount}/{part}/{path}" if self.versioned else f"{self.mount}/{path}"

    def ask(self, method, part, path, body=None, query=""):
        return self.vault.ask(method, urllib.parse.quote(self.place(part, path)) + query, body, missing_ok=True)

    def put(self, path):
        size = VALUE_MAX if self.chance.random() < 0.04 else self.chance.randrange(20)
        value = {"serial": next(self.serials), "text": "é" + "x" * size, "number": 10 ** 30}
        self.ask("POST", "data", path, {"data": value} if self.versioned else value)

    def remove(self, path):
        self.ask("DELETE", "metadata", path)

    def recreate(self, path):
        self.remove(path)
        self.put(path)

    def change_a_version(self, path):
        found = self.ask("GET", "metadata", path)
        numbers = sorted(map(int, found["data"]["versions"])) if found else []
        if numbers:
            self.ask("POST", self.chance.choice(["delete", "delete", "undelete", "undelete", "destroy"]), path,
                     {"versions": [self.chance.choice([*numbers, numbers[-1]])]})

    def change_metadata(self, path):
        self.ask("POST", "metadata", path, self.chance.choice([
            {"max_versions": self.chance.randint(1, 4)},
            {"delete_version_after": self.chance.choice(["0s", "48h"])},
            {"custom_metadata": {f"key{self.chance.randrange(3)}": str(next(self.serials))}}]))

    def change(self):
        changes = {self.put: 8, self.remove: 1, self.recreate: 1}
        if self.versioned:
            changes.update({self.change_a_version: 6, self.change_metadata: 3})
        self.chance.choices(list(changes), list(changes.values()))[0](self.chance.choice(list(NAMES)))

    def versions(self, path):
        """Returns None for a missing secret. Otherwise it returns all versions, with None for an unreadable one."""
        found = self.ask("GET", "metadata", path)
        if found is None or not self.versioned:
            return found and [{"value": found["data"], "tags": {}, "exp": None}]
        versions = []
        for number in sorted(found["data"]["versions"], key=int):
            read = self.ask("GET", "data", path, query=f"?version={number}")
            end = read and read["data"]["metadata"]["deletion_time"]
            versions.append(read and {
                "value": read["data"]["data"], "tags": found["data"]["custom_metadata"] or {},
                "exp": int(datetime.datetime.fromisoformat(end[:19] + "+00:00").timestamp()) if end else None})
        return versions


def is_too_large(version):
    return version is not None and len(version["value"]["text"]) > VALUE_MAX


def target_versions(target, vault, name):
    """Returns the readable versions of a secret by their serials, and the serial of the current one or None."""
    listed = {item["id"].rsplit("/", 1)[1]: item for item in target.items(vault, "/secrets")}
    if name not in listed:
        return {}, None
    readable = {}
    for item in target.items(vault, f"/secrets/{name}/versions"):
        if item["attributes"]["enabled"]:
            value = json.loads(target.ask(vault, "GET", "/" + item["id"].split("/", 3)[3])["value"])
            tags = {key: text for key, text in item["tags"].items() if key != TAG}
            version = {"value": value, "tags": tags, "exp": item["attributes"].get("exp")}
            same(readable.setdefault(value["serial"], version), version)
    enabled = listed[name]["attributes"]["enabled"]
    return readable, json.loads(target.current(vault, name))["serial"] if enabled else None


def compare(versions, copies, current, row, forced):
    """Checks a secret that the run could copy. A row only excuses a missing version that it names."""
    readable = {v["value"]["serial"]: v for v in versions if v is not None and not is_too_large(v)}
    same(copies, {serial: version for serial, version in readable.items() if serial in copies})
    same(current, versions[-1]["value"]["serial"] if versions and versions[-1] else None)
    # A version that becomes readable after a newer one was copied needs --force.
    missing = readable.keys() - copies.keys()
    same(len(missing), 0 if forced else (row["detail"] or "").count("only --force adds it"))


class Model:
    def __init__(self, vault, target, seed):
        self.vault, self.target, self.name, self.chance = vault, target, f"seed-{seed}", random.Random(seed)
        self.source = Source(vault, self.name, self.chance)
        target.kluis("vault", "create", "-n", self.name)

    def interrupt(self, command):
        delay = self.chance.uniform(0.02, 0.3)
        with subprocess.Popen([self.target.program, "migrate", *command, "-o", "none", "--only-show-errors"],
                              env=self.target.env, stderr=subprocess.DEVNULL) as run:
            with contextlib.suppress(subprocess.TimeoutExpired):
                run.wait(delay)
            run.kill()
        # The node may still be applying writes of the killed run. Later writes of the vault wait for them.
        for _ in range(2):
            self.target.kluis("secret", "set", "--vault-name", self.name, "--name", "barrier", "--value", "x")

    def token_without(self, folder):
        """Returns a token that may list and read everything but the folder, which may be None."""
        rules = [(self.source.place(part, path), "read" if path in NAMES else "list")
                 for part in ("metadata", "data")[:1 + self.source.versioned] for path in ["", *FOLDERS, *NAMES]
                 if not folder or not path.startswith(folder)]
        return self.vault.token_for("\n".join(f'path "{path}" {{ capabilities = ["{capability}"] }}'
                                              for path, capability in rules))

    def round(self):
        for _ in range(self.chance.randint(1, 10)):
            self.source.change()
        wanted = {path: self.source.versions(path) for path in NAMES}
        while not any(versions is not None for versions in wanted.values()):
            self.source.put("db")
            wanted["db"] = self.source.versions("db")
        folder = self.chance.choice([None] * 12 + FOLDERS)
        hidden = {path for path in NAMES if folder and path.startswith(folder)}
        denied = any(wanted[path] is not None for path in hidden)
        failing = {path for path in NAMES.keys() - hidden if wanted[path] and is_too_large(wanted[path][-1])}
        forced = self.chance.random() < 0.2
        command = (*self.vault.source(self.name, self.name, self.token_without(folder)), *["--force"] * forced)
        if self.chance.random() < 0.15:
            self.interrupt(command)
        before = {path: target_versions(self.target, self.name, name) for path, name in NAMES.items()}
        # The exit code is that of the first problem, in the order of the paths.
        problems = sorted([(path, 7) for path in failing] + [(folder, 5)] * denied)
        rows = predicted(self.target, *command, code=problems[0][1] if problems else (0, 10))
        same("no difference" in self.target.said, self.target.code == 0)
        equal = True
        for path, name in NAMES.items():
            row, after = rows.get(f"{self.name}/{path}"), target_versions(self.target, self.name, name)
            equal &= path in hidden or after[0].keys() == {v["value"]["serial"] for v in wanted[path] or [] if v}
            if wanted[path] is not None and path not in hidden | failing:
                compare(wanted[path], *after, row, forced)
                continue
            same(after, before[path])
            if path in failing:
                same(row["result"], "failed")
            elif path in hidden and denied:
                same((row, rows[f"{self.name}/{folder}"]["result"]), (None, "failed"))
            elif after[0]:
                same(row["result"], "only in target")
        assert equal or self.target.code != 0, self.target.said
        assert not equal or self.target.code != 10 or any(row["detail"] for row in rows.values()), self.target.said


def main():
    prefix = os.path.abspath(sys.argv[1])
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 10
    seeds = [int(os.environ["KLUIS_SEED"])] if "KLUIS_SEED" in os.environ else random.sample(range(10 ** 9), count)
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        with Node(f"{prefix}/sbin/kluisd", f"{prefix}/bin/kluis", "target") as target, Vault() as vault:
            target.ready()
            vault.ready()
            for seed in seeds:
                print(f"KLUIS_SEED={seed}", flush=True)
                model = Model(vault, target, seed)
                for _ in range(ROUNDS):
                    model.round()


main()
