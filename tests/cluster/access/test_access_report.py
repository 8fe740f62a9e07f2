"""test_access_report.py KLUISD KLUIS [ROUNDS]: compares `kluis vault access` with real calls.

Each round changes roles, groups and policies at random. Every caller then tries every permission
over HTTPS, and must be refused exactly where the report lists none. KLUIS_SEED repeats a run.
"""
import collections
import contextlib
import json
import os
import random
import subprocess
import sys
import urllib.parse
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_issuers import Key  # noqa: E402
from three_nodes import DOMAIN, SUBSCRIPTION, Cluster, Https, base64url, until  # noqa: E402

USAGE, NOT_FOUND, DENIED, BAD_INPUT, PARTIAL = 2, 3, 5, 7, 10
ISSUER = "urn:corp"
SUB = f"/subscriptions/{SUBSCRIPTION}"
GROUP = f"{SUB}/resourceGroups/shop"
VAULT = f"{GROUP}/providers/Microsoft.KeyVault/vaults/team"
OBJECTS = ["secret/db", "secret/db2", "key/db", "certificate/web"]
PARTS = ["secret/web", "key/web"]  # These belong to the certificate.
UNKNOWN = "11111111-1111-4111-8111-111111111111"
ACTIONS = ["Microsoft.KeyVault/vaults/" + action for action in (
    "* */read */delete secrets/* keys/* certificates/* secrets/getSecret/action keys/sign/action "
    "secrets/setSecret/action secrets/update/action */purge/action keyrotationpolicies/*").split()]
MANAGEMENT = ["Microsoft.KeyVault/*"] + [f"Microsoft.Authorization/{kind}/*" for kind in (
    "roleAssignments", "roleDefinitions", "principals")]
POLICY = {"key_props": {"kty": "EC", "crv": "P-256"}, "x509_props": {"subject": "CN=web"},
          "issuer": {"name": "Self"}}
DATA = base64url(bytes(32))
KINDS = ("secrets", "keys", "certificates")

# One call for each permission. "{}" is an object's name; the other calls concern the whole vault.
CALLS = {f"{kind}/{word}": call for kind in KINDS for word, call in {
    "get": ("GET", f"/{kind}/{{}}"),
    "list": ("GET", f"/{kind}/{{}}/versions"),
    "update": ("PATCH", f"/{kind}/{{}}/{'0' * 32}", {"tags": {}}),
    "delete": ("DELETE", f"/{kind}/{{}}"),
    "recover": ("POST", f"/deleted{kind}/{{}}/recover"),
    "purge": ("DELETE", f"/deleted{kind}/{{}}"),
    "backup": ("POST", f"/{kind}/{{}}/backup"),
    "restore": ("POST", f"/{kind}/restore", {"value": DATA}),
}.items()} | {
    f"keys/{word}": ("POST", f"/keys/{{}}/{word}", {"alg": "RSA-OAEP", "value": DATA})
    for word in ("encrypt", "decrypt", "wrapkey", "unwrapkey")
} | {
    "secrets/set": ("PUT", "/secrets/{}", {"value": "hunter2"}),
    "keys/create": ("POST", "/keys/{}/create", {"kty": "EC"}),
    "keys/import": ("PUT", "/keys/{}",
                    {"key": {"kty": "EC", "crv": "P-256", "x": DATA, "y": DATA, "d": DATA}}),
    "keys/sign": ("POST", "/keys/{}/sign", {"alg": "ES256", "value": DATA}),
    "keys/verify": ("POST", "/keys/{}/verify", {"alg": "ES256", "digest": DATA, "value": DATA}),
    "keys/rotate": ("POST", "/keys/{}/rotate"),
    "keys/getrotationpolicy": ("GET", "/keys/{}/rotationpolicy"),
    "keys/setrotationpolicy": ("PUT", "/keys/{}/rotationpolicy", {"lifetimeActions": []}),
    "certificates/create": ("POST", "/certificates/{}/create", {"policy": POLICY}),
    "certificates/import": ("POST", "/certificates/{}/import", {"value": "AAAA"}),
    "certificates/managecontacts": ("GET", "/certificates/contacts"),
    "certificates/getissuers": ("GET", "/certificates/issuers/web"),
    "certificates/listissuers": ("GET", "/certificates/issuers"),
    # Without a password, the call would need getissuers too.
    "certificates/setissuers": ("PUT", "/certificates/issuers/web",
                                {"provider": "Test", "credentials": {"pwd": "hunter2"}}),
    "certificates/deleteissuers": ("DELETE", "/certificates/issuers/web"),
}

# `names` are those under which the report lists the caller: its own and its external groups'.
Caller = collections.namedtuple("Caller", "names token env")


def scope_of(name):
    return f"{VAULT}/{name.replace('/', 's/')}"


def together(function, items):
    """Overlaps changes, because each one waits until every node has seen it."""
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(function, items))


class Site(Cluster):
    rights = script_sha256 = manager_sha256 = None

    def configuration(self, n, token_sha256):
        """Adds static tokens: a random one, one for vaults, and one that differs on node 3."""
        self.script_sha256 = self.script_sha256 or self.kluisd("--make-token", "script").strip()
        self.manager_sha256 = self.manager_sha256 or self.kluisd("--make-token", "manager").strip()
        return super().configuration(n, token_sha256) + (
            f"[principal manager]\ntoken_sha256 = {self.manager_sha256}\nrights = vaults/\n"
            f"[principal script]\ntoken_sha256 = {self.script_sha256}\nrights = {self.rights}\n"
            f"[principal uneven]\ntoken_sha256 = {'1' * 64}\n"
            f"rights = {'secrets/get' if n == 3 else 'keys/get'}\n")

    def attempt(self, command, *words, env=None):
        return subprocess.run([self.kluis_path, *command.split(), *words], text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, env=env or self.env)

    def expect(self, code, text, command, *words, env=None):
        done = self.attempt(command, *words, "-o", "json", env=env)
        assert done.returncode == code and text in done.stderr, done
        return json.loads(done.stdout or "null")

    def change_assignment(self, options, *words):
        """Also accepts a change that has no effect now, because the report must show that too."""
        done = self.attempt(f"role assignment {options}", *words, "-o", "json")
        assert done.returncode in (0, PARTIAL), done
        return json.loads(done.stdout or "null")

    def assign(self, assignee, role, scope):
        return self.change_assignment(f"create --assignee {assignee} --scope {scope} --role", role)["id"]

    def log_in(self, service, key=None, groups=()):
        """Logs in with the client secret, or with a token that the issuer's key signs."""
        env = {**self.env, "XDG_CONFIG_HOME": os.path.abspath(str(uuid.uuid4()))}
        del env["KLUIS_TOKEN_FILE"]
        if not key:
            env.update(KLUIS_CLIENT_ID=service["appId"], KLUIS_CLIENT_SECRET=service["password"])
            token = until("a login", lambda: self.access_token(service, 1))
            return Caller([service["name"]], token, env)
        external = key.token(ISSUER, groups=groups)
        Path("external").write_text(external)
        self.kluis("login --federated-token-file external", env=env)
        form = {"grant_type": "client_credentials", "client_id": service["appId"],
                "client_assertion": external, "scope": f"https://vault.{DOMAIN}/.default"}
        with contextlib.closing(Https("login", self.ports[1]["https"], None).connection) as login:
            login.request("POST", "/adfs/oauth2/token", urllib.parse.urlencode(form),
                          {"Content-Type": "application/x-www-form-urlencoded"})
            token = json.load(login.getresponse())["access_token"]
        return Caller([service["name"], *groups], token, env)


class Model:
    """Remembers the assignments and memberships, but never computes a permission."""

    def __init__(self, c, rng):
        self.c, self.rng = c, rng
        self.assignments, self.members, self.outcomes = {}, set(), collections.Counter()
        key = Key("corp")
        Path("jwks.json").write_text(json.dumps({"keys": [key.jwk]}))
        c.kluis(f"trust set --name corp --issuer {ISSUER} --audience vault --jwks jwks.json "
                "--groups-claim groups")
        services = together(c.kluis, [f"principal create --name app{i}" for i in range(6)])
        groups = [c.kluis(f"group create --name local{i}") for i in range(2)] + [
            c.kluis(f"group create --name corp{i} --issuer corp --claim-value corp{i}")
            for i in range(2)]
        self.ids = {holder["name"]: holder["id"] for holder in services + groups}
        c.kluis(f"principal credential add --id {self.ids['app0']} --issuer corp --subject pod")
        self.callers = [c.log_in(service) for service in services] + [
            c.log_in(services[0], key, claimed) for claimed in (["corp0"], ["corp0", "corp1"])]
        self.callers.append(Caller(["script"], Path("script").read_text().strip(),
                                   {**c.env, "KLUIS_TOKEN_FILE": "script"}))
        self.roles = [role["roleName"] for role in c.kluis("role definition list")]
        for i in range(3):
            self.define("create", f"custom{i}")
            self.roles += [f"custom{i}"] * 4

    def some(self, choices, least, most):
        return self.rng.sample(list(choices), self.rng.randint(least, most))

    def define(self, verb, name):
        self.c.kluis(f"role definition {verb} --role-definition", json.dumps({
            "Name": name, "Actions": ["*/read", *self.some(MANAGEMENT, 0, 1)],
            "DataActions": self.some(ACTIONS, 2, 4),
            "NotDataActions": self.some(ACTIONS[1:], 1, 3)}))

    def unassign(self, assignment):
        self.c.change_assignment(f"delete --ids {assignment}")
        del self.assignments[assignment]

    def change(self):
        c, rng = self.c, self.rng
        scopes = ["/", SUB, GROUP.upper(), VAULT] * 2 + [*map(scope_of, OBJECTS + PARTS)] + [
            f"/subscriptions/{UNKNOWN}", GROUP + "2", VAULT.replace("shop", "shop2")]
        services = [name for name in self.ids if name.startswith("app")]
        old = rng.sample(list(self.assignments), len(self.assignments) // 2)
        together(self.unassign, old)
        drawn = dict.fromkeys(
            (rng.choice(list(self.ids)), rng.choice(self.roles), rng.choice(scopes))
            for _ in range(12))
        new = [a for a in drawn if a not in self.assignments.values()]
        self.assignments.update(zip(together(lambda a: c.assign(self.ids[a[0]], *a[1:]), new), new))
        self.define("update", f"custom{rng.randrange(3)}")
        for name in rng.sample(services, 3):
            pair = f"local{rng.randrange(2)}", name
            c.kluis(f"group member {'remove' if pair in self.members else 'add'} "
                    f"--group {pair[0]} --member {self.ids[name]}")
            self.members ^= {pair}
        c.kluis("vault update --name team --enable-rbac-authorization false")
        for name in rng.sample(list(self.ids), 3):
            kind = rng.choice(KINDS)
            words = [p.split("/")[1] for p in CALLS if p.startswith(kind) and p != "secrets/update"]
            c.kluis(f"vault set-policy --name team --object-id {self.ids[name]} "
                    f"--{kind[:-1]}-permissions", *self.some(words + ["all"], 1, 5))

    def delete(self, command, name):
        """Deletes a principal or a group, whose access policy stays behind."""
        self.c.kluis("vault update --name team --enable-rbac-authorization false")
        self.c.kluis(f"vault set-policy --name team --object-id {self.ids[name]} "
                     "--secret-permissions get")
        self.c.kluis(command, self.ids.pop(name))

    def is_allowed(self, https, token, permission, name):
        method, path, *body = CALLS[permission]
        operator = https.headers
        https.headers = {**operator, "Authorization": f"Bearer {token}"}
        status, answer = https.send(method, path.format(name), *body)
        https.headers = operator
        assert status < 429, (permission, status, answer)
        if status == 200 and permission.endswith("/delete"):
            https.ask("POST", f"/deleted{path[1:].format(name)}/recover")
        # A key that does not support the operation also gives 403, but after the authorization.
        refused = status == 401 or status == 403 and any(
            text in str(answer) for text in ("ForbiddenBy", "AccessDenied", "not deletable"))
        self.outcomes[not refused] += 1
        return not refused

    def check_sources(self, rows):
        for row in rows:
            name, group = row["principalName"], row["groupName"]
            assert set(row["permissions"]) <= set(CALLS), row
            assert not group or (group, name) in self.members, row
            assert row["principalId"] == self.ids.get(name), row
            assert row["claimValue"] == (name if name.startswith("corp") else None), row
            if row["source"] == "role":
                assert self.assignments[row["assignmentId"]] == (
                    group or name, row["roleDefinitionName"], row["scope"]), row

    def check_can_grant(self, caller, rbac, rows):
        """Tries each way to grant access to secret/db, on a target that makes the call fail."""
        assign = f"role assignment create --assignee {UNKNOWN} --scope"
        ways = {"principals/write": [f"principal update --id {UNKNOWN} --enabled true"],
                "roles/define": ["role definition create --role-definition", '{"Name": "Owner"}'],
                "roles/assign": [assign, scope_of("secret/db"), "--role", "Key Vault Secrets User"]}
        if not rbac:
            ways["roles/assign"] = [assign, VAULT, "--role", "Contributor"]
            ways["vaults/setpolicy"] = [f"vault delete-policy --name team --object-id {UNKNOWN}"]
        real = {way for way, words in ways.items()
                if self.c.attempt(*words, env=caller.env).returncode != DENIED}
        assert real == {way for row in rows for way in row["canGrant"]}, (caller.names, real, rows)

    def check(self, rbac, disabled):
        c = self.c
        c.kluis(f"vault update --name team --enable-rbac-authorization {str(rbac).lower()}")
        reports = {o: c.kluis(f"vault access --name team --object {o}") for o in OBJECTS + PARTS}
        reports[None] = c.kluis("vault access --name team")
        for rows in reports.values():
            self.check_sources(rows)
        for o in OBJECTS:
            assert all("{}" in CALLS[p][1] for row in reports[o] for p in row["permissions"]), o
        https = c.vault("team", 1)
        for caller in self.callers:
            mine = {o: [row for row in rows if row["principalName"] in caller.names and
                        row["enabled"]] for o, rows in reports.items()}
            real = {o: {p for p, call in CALLS.items() if "{}" in call[1] and p[0] == o[0] and
                        self.is_allowed(https, caller.token, p, o.split("/")[1])}
                    for o in OBJECTS + PARTS}
            real[None] = {p for p, call in CALLS.items() if "{}" not in call[1] and
                          self.is_allowed(https, caller.token, p, None)}
            for o, allowed in real.items():
                listed = {p for row in mine[None] for p in row["permissions"] if (
                    "{}" in CALLS[p][1] and p[0] == o[0] and row["object"] in (None, o) if o
                    else "{}" not in CALLS[p][1])}
                assert listed == allowed, (caller.names, o, listed ^ allowed, mine[None])
            real["certificate/web"].update(*(real[o] for o in PARTS))
            for o in OBJECTS + PARTS:
                listed = {p for row in mine[o] for p in row["permissions"]}
                assert listed == real[o], (caller.names, o, listed ^ real[o], mine[o])
            # Failed logins would be throttled.
            if caller.names[0] in {*self.ids, "script"} - {disabled}:
                self.check_can_grant(caller, rbac, mine["secret/db"])

    def run(self, rounds):
        for i in range(rounds):
            self.change()
            if i == rounds - 1:
                self.delete("principal delete --id", "app5")
                self.delete("group delete --group", "corp1")
                self.c.kluis(f"subscription set --subscription {SUBSCRIPTION} --not-deletable true")
            disabled = f"app{self.rng.randint(1, 4)}"
            self.c.kluis(f"principal update --id {self.ids[disabled]} --enabled false")
            for rbac in False, True:
                self.check(rbac, disabled)
            self.c.kluis(f"principal update --id {self.ids[disabled]} --enabled true")
        print(f"ok: {self.outcomes[True]} allowed and {self.outcomes[False]} refused calls")
        together(self.unassign, [a["id"] for a in self.c.kluis("role assignment list")])


def test_switch(c):
    """A static token needs roles/assign to change the permission model, but not to repeat it."""
    env = {**c.env, "KLUIS_TOKEN_FILE": "manager"}
    https = c.management(2)
    https.headers["Authorization"] = f"Bearer {Path('manager').read_text().strip()}"
    update = "vault update --name team --enable-rbac-authorization"
    for rbac in False, True:
        c.kluis(update, json.dumps(rbac))
        for firewall in (), ("--default-action", "Allow"):
            c.expect(DENIED, "roles/assign", update, json.dumps(not rbac), *firewall, env=env)
            c.kluis(update, json.dumps(rbac), *firewall, env=env)
        for wanted, status in (rbac, 200), (not rbac, 403):
            body = {"properties": {"enableRbacAuthorization": wanted}}
            assert https.send("PATCH", VAULT, body)[0] == status
        assert https.ask("GET", VAULT)["properties"]["enableRbacAuthorization"] == rbac
        ways = [way for row in c.kluis("vault access --name team") for way in row["canGrant"]
                if row["principalName"] == "manager"]
        assert ways == ([] if rbac else ["vaults/setpolicy"]), ways


def test_bad_input(c):
    for text in "db", "secret", "secrets/db", "vault/team":
        c.expect(BAD_INPUT, "secret/NAME", "vault access --name team --object", text)
    for text in "secret/", "secret/a/b", "key/" + "x" * 128:
        c.expect(BAD_INPUT, "object", "vault access --name team --object", text)
    c.expect(NOT_FOUND, "no live or deleted object", "vault access --name team --object key/db2")
    c.expect(NOT_FOUND, "VAULT_NOT_FOUND", "vault access --name other")
    c.kluis("secret delete --vault-name team --name db2")
    assert c.kluis("vault access --name TEAM --object secret/DB2")


def test_readers(c):
    """The report and the list of assignments show only what the caller may read, and say so."""
    ann = c.kluis("principal create --name ann")
    env = c.log_in(ann).env
    c.kluis("group create --name readers")
    c.kluis(f"group member add --group readers --member {ann['id']}")
    c.assign("readers", "Key Vault Secrets User", scope_of("secret/db"))
    c.assign("readers", "Key Vault Crypto User", SUB)
    c.assign("readers", "Reader", GROUP + "2")
    c.expect(DENIED, "roles/read", "vault access --name team", env=env)
    c.assign(ann["id"], "Reader", GROUP)
    for text in "roles/read", "principals/read":
        rows = c.expect(PARTIAL, text, "vault access --name team", env=env)
        assert [(r["principalName"], r["object"]) for r in rows] == [("readers", "secret/db")], rows
    missing = "vault access --name team --object secret/missing"
    c.expect(PARTIAL, "that the object exists", missing, env=env)

    def scopes(options, code=0, text="", env=None):
        return sorted(a["scope"] for a in c.expect(code, text, f"role assignment list {options}",
                                                   env=env) or ())
    below = [GROUP, scope_of("secret/db")]
    assert scopes("") == scopes("--all") == [SUB, *below, GROUP + "2"]
    assert scopes("-g SHOP") == scopes(f"--scope {GROUP}") == below
    assert scopes(f"-g shop --subscription {UNKNOWN}") == []
    assert scopes(f"--scope {VAULT} --include-inherited") == [SUB, *below]
    assert scopes(f"--scope {VAULT} --include-inherited", PARTIAL, f"above {GROUP},", env) == below
    assert scopes(f"--assignee-object-id {ann['id']}") == [GROUP]
    assert scopes(f"--assignee {ann['id']} --include-groups -g shop") == below
    assert scopes("--assignee readers --include-groups --role Reader") == [GROUP + "2"]
    scopes(f"--assignee {ann['id']} --include-groups -g shop", DENIED, "principals/read", env)
    scopes(f"--scope {SUB} --include-inherited", DENIED, "roles/read", env)
    scopes("--all -g shop", USAGE, "only one of")
    scopes("-g a/b", BAD_INPUT, "--resource-group")
    scopes("--scope shop --include-inherited", BAD_INPUT, ": scope: ")

    c.assign(ann["id"], "Owner", "/")
    c.expect(NOT_FOUND, "no live or deleted object", missing, env=env)
    table = c.attempt("vault access --name team --object secret/db", env=env).stdout
    for text in ("Key Vault Secrets User on secret/db, as a member of readers", "secrets: get list",
                 "can grant: roles/assign", "configuration of nodes 1, 2, 3"):
        assert text in table and "hunter2" not in table, table


def test_pages(c):
    """Pages end among a group's members, and among policies that give nothing."""
    def join(name):
        c.kluis(f"principal create --kind user --name {name}")
        c.kluis(f"group member add --group staff --member {name}")
    staff = c.kluis("group create --name staff")["id"]
    names = [f"user{i:02}" for i in range(10)]
    scopes = [scope_of(f"secret/s{i:02}") for i in range(30)]
    together(join, names)
    together(lambda scope: c.assign(staff, "Key Vault Secrets User", scope), scopes)

    def rows():
        return [(row["principalName"], row["scope"]) for row in c.kluis("vault access --name team")
                if staff in (row["principalId"], row["groupId"])]
    assert rows() == [(name, scope) for name in ["staff", *names] for scope in scopes]
    c.kluis("vault update --name team --enable-rbac-authorization false")
    tenant = c.management(1).ask("GET", VAULT)["properties"]["tenantId"]
    c.management(1).ask("PUT", f"{VAULT}/accessPolicies/add", {"properties": {"accessPolicies": [
        {"tenantId": tenant, "objectId": holder, "permissions": {"secrets": ["get"]}}
        for holder in [staff] + [str(uuid.UUID(int=i + 1)) for i in range(450)]]}})
    assert rows() == [(name, None) for name in ["staff", *names]]


def test_notes(c):
    def nodes(rows):
        return sorted(row["nodes"] for row in rows if row["principalName"] == "uneven")
    assert nodes(c.expect(0, "differ between nodes", "vault access --name team")) == [[1, 2], [3]]
    assert "firewall" not in c.attempt("vault access --name team").stderr
    c.kluis("vault update --name team --default-action Deny")
    c.expect(0, "firewall also applies", "vault access --name team")
    # Not even a caller that could open the firewall learns whether an object exists.
    there, missing = (c.attempt(f"vault access --name team --object key/{n}") for n in ("db", "no"))
    assert (missing.returncode, missing.stdout, missing.stderr) == (0, there.stdout, there.stderr)
    assert "firewall hides whether the object exists" in missing.stderr, missing
    c.kill(3)
    assert nodes(c.expect(PARTIAL, "node 3", "vault access --name team")) == [[1, 2]]


def main():
    seed = int(os.environ.get("KLUIS_SEED") or random.randrange(1 << 32))
    print(f"KLUIS_SEED={seed}", flush=True)
    rng = random.Random(seed)
    with Site(*sys.argv[1:3]) as c:
        c.rights = ", ".join(rng.sample([p for p in CALLS if p != "secrets/update"], 12) +
                             ["secrets/purge", rng.choice(["roles/assign", "vaults/setpolicy"])])
        c.create()
        c.lead(1)
        c.kluis("vault create --name team --resource-group shop")
        https = c.vault("team", 1)
        for name in OBJECTS:
            kind, name = name.split("/")
            method, path, body = CALLS.get(f"{kind}s/create", CALLS["secrets/set"])
            https.ask(method, path.format(name), body)
        Model(c, rng).run(int(sys.argv[3]) if sys.argv[3:] else 2)
        for test in test_switch, test_bad_input, test_readers, test_pages, test_notes:
            test(c)
            print("ok:", test.__name__, flush=True)


if __name__ == "__main__":
    main()
