"""test_audit_search.py KLUISD KLUIS: tests `kluis audit search` and /auditrecords.

Each search must return exactly the matching records, and report exactly the gaps that exist.
"""
import datetime
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.parse
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, STEADY_LEADER, Cluster, until  # noqa: E402

USAGE, NOT_FOUND, DENIED, PARTIAL = 2, 3, 5, 10
BURST = 1000


def now():
    return datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")


def column(records, name):
    return [record[name] for record in records]


def path_of(odata):
    return "/auditrecords?$filter=" + urllib.parse.quote(odata)


class Audited(Cluster):
    cluster_settings = STEADY_LEADER

    def configuration(self, n, token_sha256):
        setting = f"[this]\naudit_format = {'azure' if n == 2 else 'kluis'}\n"
        return super().configuration(n, token_sha256).replace("[this]\n", setting)

    def principal(self, name, *roles):
        service = self.kluis("principal create --name", name)
        for role in roles:
            self.kluis(f"role assignment create --scope / --assignee {service['id']} --role", role)
        service["env"] = dict(self.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=service["appId"],
                              KLUIS_CLIENT_SECRET=service["password"])
        return service

    def prepare(self):
        self.create()
        self.owner = self.principal("owner", "Key Vault Administrator", "Key Vault Contributor")
        self.admin = self.principal("admin", "Owner")
        self.kluis("vault create --name team --enable-rbac-authorization true")

    def try_search(self, options, who=None):
        return self.attempt(f"audit search -o json {options}", who["env"] if who else None)

    def search(self, options, who=None, gaps=()):
        done = self.try_search(options, who)
        reported = re.findall(r"^kluis.*records of (.+) may be.*\((\w+)\)$", done.stderr, re.M)
        assert sorted(map(" ".join, reported)) == sorted(gaps), (options, done.stderr)
        assert done.returncode == (PARTIAL if gaps else 0), (options, done.stderr)
        return json.loads(done.stdout)

    def await_node(self, n):
        until("the node to serve", lambda: self.succeeds(
            f"vault show --name team --consistency stale --endpoint {self.endpoint(n)}")
            and self.succeeds(f"health --endpoint {self.endpoint(n)}"))

    def replace(self, n, keep_log):
        self.kill(n)
        old = Path(f"data-{n}").rename("old")
        self.kluisd("--join", "--config", f"n{n}.conf")
        for path in [*old.glob("audit.log*"), old / "search-coverage"] if keep_log else ():
            shutil.copy2(path, f"data-{n}")
        shutil.rmtree(old)
        self.start(n)
        self.kluis(f"cluster replace-node --node-id {n}")
        self.await_node(n)


class Regions(Audited):
    cluster_settings = ""

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        return (re.sub(r"id = (\d)\nregion = west", r"id = \1\nregion = r\1", text)
                + "".join(f"[region r{i}]\n" for i in NODES))


def filters(c):
    assert not c.vault("team", 1).ask("GET", "/auditrecords")["missing"]
    assert column(c.search("--vault-name team", c.owner), "operation")[-1] == "VaultPut"
    assert not c.search("--vault-name team --result FORBIDDEN", c.admin)
    for n in 3, 2, 1:
        c.lead(n)
        for name in "db", "db2":
            c.kluis(f"secret set --vault-name team --name {name} --value v", env=c.owner["env"])
        assert not c.succeeds("key show --vault-name team --name db")
    for who in c.owner, c.admin, None:
        sets = c.search("--vault-name TEAM --object secret/DB", who)
        assert column(sets, "node") == ["n1", "n2", "n3"], sets
    for name in "Owner", c.owner["id"], c.owner["appId"]:
        assert c.search(f"--object db --principal {name}") == sets
    assert column(c.search("--object db --result failed"), "operation") == 3 * ["KeyGet"]
    assert len(c.search("--operation secretset KeyGet --maxresults 8")) == 8
    time = sets[1]["time"]
    assert c.search(f"--object secret/db --since {time} --until {time}") == sets[1:2]
    everything = c.search("", c.admin)
    assert {"IdentityToken", "RoleAssignmentSet"} <= set(column(everything, "operation"))
    page = c.vault("team", 3).ask("GET", path_of(
        f"object eq 'db' and principal eq 'owner' and operation eq 'KeyGet,SecretSet' and "
        f"status eq 'OK' and time ge {time} and time le {time}"))
    assert column(page["value"], "node") == ["n2"] and not page["missing"], page


def bad_input(c):
    for options, text in (("--operation SecretSte", "SecretSet?"), ("--result FORBIDEN", "DDEN?"),
                          ("--operation HealthCheck", "audited"), ("--object pin/a", "key/NAME"),
                          ("--since 1h --until 2h", "period"), ("--since 9000-01-01", "future"),
                          ("--principal=", "principal")):
        done = c.try_search(options)
        assert done.returncode == USAGE and text in done.stderr, (options, done.stderr)
    assert c.try_search("--vault-name taem").returncode == NOT_FOUND
    assert c.try_search("", c.owner).returncode == DENIED
    https = c.vault("team", 1)
    for odata in ("node eq 'n1'", "status eq 'fine'", "operation eq 'SecretGet,'", "time ge now",
                  "object eq ''", "object eq 'a' and object eq 'b'", "object ge 'a'",
                  "object eq 'a' or object eq 'b'"):
        assert https.send("GET", path_of(odata))[0] == 400, odata


def summaries_and_earlier_vaults(c):
    def refused(vault, names, status):
        https = c.vault(vault, 1)
        https.headers["Authorization"] = f"Bearer {c.access_token(noisy, 1)}"
        assert all(https.send("GET", f"/secrets/{name}")[0] == status for name in names)

    noisy = c.principal("noisy")
    assert c.try_search("--vault-name team", noisy).returncode == DENIED
    c.kluis("vault create --name app --enable-rbac-authorization true")
    refused("app", (BURST + 50) * ["noise"] + ["wanted"], 403)
    assert len(c.search("--vault-name app --object secret/wanted", c.owner)) == 1
    found = c.search("--vault-name app --principal noisy", c.owner)
    assert sum(int(r["details"].get("repeated", 1)) for r in found) == BURST + 51
    listed = c.vault("app", 2).list(path_of("principal eq 'noisy'"))
    assert column(listed, "time") == column(found, "time")

    for step in "delete", "purge":
        c.kluis(f"vault {step} --name app")
        assert c.search("--vault-name app --principal noisy", c.admin) == found
        assert c.try_search("--vault-name app", c.owner).returncode == NOT_FOUND
    refused("app", 50 * ["early"], 404)  # Their summary is written after the new vault exists.
    until("the name", lambda: c.succeeds("vault create --name app --enable-rbac-authorization"))
    assert not c.search("--vault-name app --principal noisy --since 1h", c.owner)
    assert len(c.search("--vault-name app --principal noisy --since 1h", c.admin)) > len(found)

    # A caller without any role is refused before its vault is read, so vaults share a summary.
    for vault in 10 * ["app", "team"]:
        subprocess.run([c.kluis_path, "vault", "delete", "--name", vault], env=noisy["env"],
                       capture_output=True)
    found = c.search("--vault-name app --operation VaultDelete", c.owner)
    assert "repeated" in str(found) and "team" not in str(found), found

    # The list of this summary is cut off, so it may include calls to any vault.
    for vault in "none", "neither":
        refused(vault, [100 * "x" + str(i) for i in range(30)], 404)
    assert not c.search("--vault-name app --operation SecretGet", c.owner, ["n1 summarized"])


def gaps(c):
    sets = "--vault-name team --object secret/db --result OK"
    c.replace(2, keep_log=True)
    assert len(c.search("--object secret/db --result OK")) == 3
    c.replace(3, keep_log=False)
    assert len(c.search(sets, c.owner, ["n3 replaced"])) == 2
    page = c.vault("team", 1).ask("GET", path_of("status eq 'OK'"))
    assert column(page["missing"], "code") == ["replaced"]
    recent = f"--since {now()}"
    c.search(recent)
    c.restart(3, "[this]\n", "[this]\naudit_file = off\n")
    c.await_node(3)
    c.search(recent, gaps=["n3 no_file"])
    c.restart(3, "audit_file = off\n", "")
    c.await_node(3)
    c.search(recent, gaps=["n3 file_missing"])
    c.kill(3)
    c.search(sets, c.owner, ["n3 unreachable"])
    c.kluis("cluster remove-node --node-id 3")
    c.search(sets, c.owner, ["n3 removed"])
    c.search(f"{sets} --since {now()}", c.owner)


def moves(c):
    sets = "--vault-name team --operation SecretSet"
    for region in "r2", "r1", "r3":
        until("the move", lambda: c.succeeds(f"vault move --name team --location {region}"))
        moved = now()
        c.kluis(f"secret set --vault-name team --name {region} --value v")
    assert column(c.search(sets), "object") == ["r3", "r1", "r2"]
    assert column(c.search(sets, c.owner, ["n1 moved", "n2 moved"]), "object") == ["r3"]
    assert column(c.search(f"{sets} --since {moved}", c.owner), "object") == ["r3"]


def long_outage(c):
    """After five days without a node, the cluster time stays behind the clocks."""
    def refused_at_n3():
        c.succeeds("cluster move-leader --group 0 --to n3")  # The command stays where it logged in.
        subprocess.run([c.kluis_path, "vault", "delete", "--name", "team"], env=refused["env"],
                       capture_output=True)
        return re.search("Vaults/Delete.*FORBIDDEN", Path("data-3/audit.log").read_text())

    refused = c.principal("refused")
    until("a refusal", refused_at_n3)
    for n in NODES:
        c.kill(n)
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    asan = os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
    with mock.patch.dict(os.environ, LD_PRELOAD=str(library), FAKETIME="+5d", ASAN_OPTIONS=asan,
                         FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_FORCE_MONOTONIC_FIX="0"):
        for n in NODES:
            c.start(n)
    until("a write", lambda: c.succeeds("secret set --vault-name team --name late --value v"))
    search, moved = "--vault-name team --operation", ["n1 moved", "n2 moved"]
    sets = f"{search} SecretSet --result OK"
    assert column(c.search(sets), "object")[-4:] == ["late", "r3", "r1", "r2"]
    assert column(c.search(sets, c.owner, moved), "object")[-2:] == ["late", "r3"]
    # The refused call has no vault id, so it could belong to an earlier vault.
    assert not c.search(f"{search} VaultDelete", c.owner, moved + ["n3 clock"])


def main():
    clusters = Audited(*sys.argv[1:3]), Regions(*sys.argv[1:3])
    parts = (filters, bad_input, summaries_and_earlier_vaults, gaps), (moves, long_outage)
    for cluster, tests in zip(clusters, parts):
        with cluster:
            cluster.prepare()
            for test in tests:
                test(cluster)


if __name__ == "__main__":
    main()
