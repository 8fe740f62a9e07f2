"""test_withdrawals.py KLUISD KLUIS: a restore of the archive to an earlier time lists the access that was withdrawn
since, and keeps or undoes the withdrawals as the operator chooses."""
import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_issuers import Key, Server  # noqa: E402
from archived_nodes import Archived, stamp  # noqa: E402
from three_nodes import NODES, run, until  # noqa: E402

DATA = "Microsoft.KeyVault/vaults/secrets/"
READER = "Key Vault Secrets User"
EMPTY = "11111111-2222-4333-8444-555555555555"  # A subscription without vaults.
SERVICES = "stolen fired deleted narrowed member assigned custom shrunk again federated moved tenant gained sleeper"


class Site(Archived):
    def configuration(self, n, token_sha256):
        this = f"[this]\nwebhook_destinations = http://127.0.0.1:{self.unused_port}\naudit_file = audit-{n}.log\n"
        return super().configuration(n, token_sha256).replace("[this]\n", this)

    def moment(self):
        """Returns a time that lies between the changes so far and all later ones."""
        time.sleep(0.3)
        now = time.time()
        time.sleep(0.3)
        return stamp(now)

    def archive_everything(self):
        """Ends with a write, because the archiver of an idle cluster seldom stores a file."""
        now = time.time()
        self.kluis(f"group create --name written-{time.monotonic_ns()}")
        self.await_archived(now)

    def prove_seal(self):
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))
        return "--proof-file proof"

    def scope(self, vault):
        return self.kluis(f"vault show --name {vault}")["id"]

    def assign(self, who, role, vault):
        """Also assigns a role that has no effect in a vault with access policies."""
        done = subprocess.run([self.kluis_path, "role", "assignment", "create", "--assignee", who, "--role", role,
                               "--scope", self.scope(vault)], capture_output=True, text=True, env=self.env)
        assert done.returncode == 0 or "uses access policies" in done.stderr, done

    def unassign(self, who, role, vault):
        self.kluis(f"role assignment delete --assignee {who} --scope {self.scope(vault)} --role", role)

    def define(self, verb, name, *actions):
        self.kluis(f"role definition {verb} --role-definition", json.dumps({"Name": name, "DataActions": actions}))

    def trust(self, name, *keys, options=""):
        Path("jwks.json").write_text(json.dumps({"keys": [key.jwk for key in keys]}))
        self.kluis(f"trust set --name {name} --issuer urn:{name} --audience vault --jwks jwks.json {options}")

    def accepts_login(self, options):
        env = dict(self.env, KLUIS_TOKEN_FILE="", XDG_CONFIG_HOME=os.path.abspath("sessions"))
        return self.attempt(f"login {options} --timeout 50", env).returncode == 0

    def logs_in(self, key, issuer, **claims):
        Path("foreign").write_text(key.token(f"urn:{issuer}", **claims))
        return self.accepts_login("--federated-token-file foreign")

    def status(self, token, vault, method="GET", path="/secrets/db", body=None):
        https = self.vault(vault, 1)
        https.headers["Authorization"] = f"Bearer {token}"
        with contextlib.closing(https.connection):
            return https.send(method, path, body)[0]

    def may(self, name, vault, *request):
        token = self.access_token(self.services[name], 1)
        return token is not None and self.status(token, vault, *request) == 200

    def certify(self, name, issuer, **properties):
        policy = {"issuerParameters": {"name": issuer}, "keyProperties": {"keyType": "EC", "exportable": False},
                  "x509CertificateProperties": {"subject": f"CN={name}.example.com", **properties}}
        self.kluis(f"certificate create --vault-name team --name {name} --policy", json.dumps(policy))
        self.kluis(f"certificate download --vault-name team --name {name} --file {name}.crt")

    def verifies(self, name):
        """Has OpenSSL check a certificate against the list that the node serves."""
        def fetch():
            with contextlib.closing(self.vault("team", 1).connection) as connection:
                connection.request("GET", "/crl/root.crl")
                response = connection.getresponse()
                return response.status == 200 and response.read()

        Path("list.crl").write_bytes(until("the revocation list", fetch))
        done = subprocess.run(["openssl", "verify", "-crl_check", "-CAfile", "root.crt", "-CRLfile", "list.crl",
                               f"{name}.crt"], capture_output=True, text=True)
        assert done.returncode == 0 or "certificate revoked" in done.stderr, done
        return done.returncode == 0

    def purge(self, vault, name, options="--with-backups"):
        self.kluis(f"secret delete --vault-name {vault} --name {name}")
        self.kluis(f"secret purge --vault-name {vault} --name {name} {options}")

    def has_secret(self, vault, name):
        return self.succeeds(f"secret show --vault-name {vault} --name {name}")

    def revive(self, *options):
        said = self.restore(*options)
        until("logins", lambda: self.may("again", "rbac"))
        return said

    def audited(self):
        return [line for line in Path("audit-1.log").read_text().splitlines() if "kluisd/Restore" in line][-1]


def grant_access(c):
    c.services = {name: c.kluis(f"principal create --name {name}") for name in SERVICES.split()}
    for vault in "team", "moving", "reused", "strict", "fenced", "asleep", "rbac", "lost":
        c.kluis(f"vault create --name {vault} --enable-rbac-authorization {str(vault in ('rbac', 'lost')).lower()}")
        c.kluis(f"secret set --vault-name {vault} --name db --value hidden-value")
    for name, vault in (("stolen", "team"), ("fired", "team"), ("deleted", "team"), ("narrowed", "team"),
                        ("moved", "moving"), ("tenant", "reused"), ("tenant", "strict"), ("sleeper", "asleep")):
        c.kluis(f"vault set-policy --name {vault} --spn {name} --secret-permissions get list")
    c.kluis("vault delete --name asleep")
    c.kluis("vault network-rule add --name fenced --ip-address 127.0.0.1 10.0.0.0/8")
    for group in "staff", "former":
        c.kluis(f"group create --name {group}")
        for member in "member", "deleted", "again":
            c.kluis(f"group member add --group {group} --member {member}")
    c.define("create", "Custom", DATA + "get*", DATA + "readMetadata/action")
    c.define("create", "Shrunk", DATA + "*")
    c.define("create", "Unused", DATA + "*")
    for who, role in (("staff", READER), ("assigned", READER), ("again", READER), ("custom", "Custom"),
                      ("shrunk", "Shrunk")):
        c.assign(who, role, "rbac")
    c.assign("tenant", READER, "lost")
    c.keys = {name: Key(name) for name in ("kept", "leaked", "added")}
    for issuer in "corp", "gone", "hijacked":
        c.trust(issuer, c.keys["kept"], c.keys["leaked"])
    for issuer, subject in ("corp", "pod"), ("corp", "old"), ("hijacked", "pod"):
        c.kluis(f"principal credential add --id federated --issuer {issuer} --subject {subject}")


def add_users(c):
    for name in "old", "new":
        Path(name).write_text(f"the {name} password\n")
    c.kluis("principal create --kind user --name ann --password-file old --timeout 50")
    c.provider = Server("provider")
    url = c.provider.issuer("people", [c.keys["kept"]], authorization_endpoint="https://pages.test/authorize",
                            token_endpoint=f"{c.provider.url}/people/token")
    c.kluis(f"trust set --name people --issuer {url} --issuer-ca {c.provider.ca} --client-id kluis")


def store_objects(c):
    for name in "leaked", "ordinary", "stopped":
        c.kluis(f"secret set --vault-name team --name {name} --value hidden-value")
    for name in "stopped", "narrowed":
        c.kluis(f"key create --vault-name team --name {name} --kty EC")
    c.kluis("secret backup --vault-name team --name leaked --file leaked.blob")
    for vault in "moving", "strict":
        c.kluis(f"secret restore --vault-name {vault} --file leaked.blob")
    for name in "root", "spare":
        c.certify(name, "Self", basicConstraints={"ca": True})
    for issuer in "web", "closed":
        c.kluis(f"certificate issuer create --vault-name team --issuer-name {issuer} --provider-name Kluis --ca root "
                "--dns-names *.example.com *.example.org --max-lifetime P90D")
    for name in "early", "revoked", "good":
        c.certify(name, "web")
    c.kluis("certificate revoke --vault-name team --ca root --name early")
    c.kluis(f"webhook create --vault-name team --name hook --url http://127.0.0.1:{c.unused_port}/hidden-value")


def withdraw_from_principals(c):
    key_id = c.services["stolen"]["credentials"][0]["keyId"]
    c.kluis(f"principal credential remove --id stolen --key-id {key_id}")
    c.replacement = c.kluis("principal credential add --id stolen")
    c.kluis("principal update --id fired --enabled false")
    c.kluis("principal delete --id deleted")
    c.kluis("principal update --id ann --password-file new --timeout 50")
    c.kluis("principal create --kind user --name bob --password-file new --timeout 50")
    c.kluis("principal credential add --id bob --issuer people --subject bob")
    c.kluis("principal update --id bob --enabled false")
    c.kluis("group member remove --group staff --member member")
    c.kluis("group delete --group former")
    for who in "assigned", "again":
        c.unassign(who, READER, "rbac")
    for who in "again", "gained":
        c.assign(who, READER, "rbac")
    c.define("update", "Custom", DATA + "readMetadata/action", DATA + "setSecret/action")
    c.define("update", "Shrunk", DATA + "readMetadata/action")
    c.kluis("role definition delete --name Unused")
    c.kluis("principal credential remove --id federated --issuer corp --subject old")
    c.trust("corp", c.keys["kept"], c.keys["added"])
    c.trust("hijacked", c.keys["added"], options="--replace-keys")
    c.kluis("trust delete --name gone")
    c.kluis(f"subscription set --subscription {EMPTY} --not-deletable true")


def withdraw_in_vaults(c):
    assert any(c.succeeds(f"vault move --name moving --group {group}") for group in c.group_ids[1:])
    c.kluis("vault set-policy --name team --spn narrowed --secret-permissions list set")
    c.kluis("certificate revoke --vault-name team --ca root --name revoked --reason keyCompromise")
    c.kluis("certificate set-attributes --vault-name team --name spare --enabled false")
    c.kluis("certificate issuer update --vault-name team --issuer-name web --dns-names a.example.com b.example.net "
            "--max-lifetime P30D")
    c.kluis("certificate issuer delete --vault-name team --issuer-name closed")
    c.kluis("webhook delete --vault-name team --name hook")
    for kind in "secret", "key":
        c.kluis(f"{kind} set-attributes --vault-name team --name stopped --enabled false")
    c.kluis("key set-attributes --vault-name team --name narrowed --ops verify")
    c.purge("team", "leaked")
    c.purge("team", "ordinary", "")
    c.purge("strict", "leaked", "")
    c.kluis("vault update --name strict --enable-rbac-authorization true --enable-purge-protection true "
            "--purge-approvals 1")
    c.kluis("vault update --name fenced --network-acls-ips 127.0.0.0/8 10.1.0.0/16")
    c.kluis("vault recover --name asleep")
    c.kluis("vault delete-policy --name asleep --spn sleeper")
    for vault in "reused", "lost":
        c.kluis(f"vault delete --name {vault}")
        c.kluis(f"vault purge --name {vault}")
    until("the name to be free", lambda: c.succeeds("vault create --name reused --enable-purge-protection true"))
    c.kluis("vault delete-policy --name moving --spn moved")


EXPECTED = """backups of the secret team/leaked revoked
vault team: secret leaked purged with its backups
vault strict: secret leaked purged with its backups
vault team: access policy of service narrowed lost secrets/get
vault team: webhook hook removed
vault team: CA spare disabled
vault team: secret stopped disabled
vault team: key stopped disabled
vault team: key narrowed lost operations
vault team: issuer closed of CA root removed
vault team: maximum lifetime of issuer web reduced to P30D
vault team: issuer web no longer signs *.example.com
vault team: issuer web no longer signs *.example.org
vault team: CA root revoked the certificate with serial (keyCompromise)
vault team: CA root marked 1 key as compromised
vault strict: switched from access policies to RBAC
vault strict: purge protection turned on
vault strict: approvals for a purge raised to 1
vault fenced: firewall rule 10.0.0.0/8 removed or narrowed
vault asleep: access policy of service sleeper removed
vault moving: access policy of service moved removed
service assigned: role Key Vault Secrets User at SCOPE/rbac removed
role Custom: lost secrets/get
role Shrunk: lost secrets/get, ...
role Unused: deleted
subscription: marked as not deletable
service member: removed from group staff
service deleted: removed from group staff
service member: removed from group former
service deleted: removed from group former
service again: removed from group former
group former: deleted
service stolen: client secret removed
service stolen: tokens revoked
service fired: disabled
service deleted: deleted
user ann: password changed or removed
user ann: tokens revoked
user bob: single sign-on through issuer people blocked
service federated: federated credential sub=old of issuer corp removed
service federated: tokens revoked
trusted issuer corp: keys removed or replaced
trusted issuer gone: deleted
trusted issuer hijacked: keys removed or replaced
trusted issuer hijacked: tokens revoked"""


def listed(output):
    """Returns the sorted withdrawals without their ids."""
    found = re.search(r"access withdrawn .*\n((?:  .*\n)*)", output)
    text = re.sub(r" \(?[0-9a-f-]{32,36}\)?|/[0-9a-f]{32}\b", "", found[1] if found else "")
    text = re.sub(r"/subscriptions/\S*/", "SCOPE/", re.sub(r"(secrets/get), .*", r"\1, ...", text))
    return sorted(line.strip() for line in text.splitlines())


def what_works(c):
    def issuer(name):
        return c.attempt(f"certificate issuer show --vault-name team --issuer-name {name} -o json").stdout

    def vault(name):
        return c.kluis(f"vault show --name {name}")["properties"]

    c.kluis("vault recover --name asleep")
    reads = (("stolen", "team"), ("fired", "team"), ("deleted", "team"), ("narrowed", "team"), ("member", "rbac"),
             ("assigned", "rbac"), ("custom", "rbac"), ("shrunk", "rbac"), ("moved", "moving"), ("tenant", "strict"),
             ("sleeper", "asleep"))
    return {**{f"{name} reads {where}": c.may(name, where) for name, where in reads},
            **{f"the token of {name}": c.status(token, "team") == 200 for name, token in c.tokens.items()},
            "the old password": c.accepts_login("-u ann --password-file old"),
            "the blocked account": not c.succeeds("principal show --id bob"),
            "the removed subject": c.logs_in(c.keys["kept"], "corp", sub="old"),
            "the removed key": c.logs_in(c.keys["leaked"], "corp"),
            "the replaced keys": c.logs_in(c.keys["kept"], "hijacked"),
            "the deleted issuer": "gone" in str(c.kluis("trust list")),
            "the deleted role": "Unused" in str(c.kluis("role definition list")),
            "the deleted group": c.succeeds("group show --group former"),
            "the subscription": "true" not in json.dumps(c.kluis("subscription list")),
            "the revoked certificate": c.verifies("revoked"),
            "the disabled CA": c.kluis("certificate show --vault-name team --name spare")["attributes"]["enabled"],
            "the disabled secret": c.has_secret("team", "stopped"),
            **{f"the {name} key": c.succeeds(f"key sign --vault-name team --name {name} --algorithm ES256 "
                                             f"--digest {'A' * 43}=") for name in ("stopped", "narrowed")},
            "the removed issuer": "root" in issuer("closed"),
            "the issuer's names": "*.example" in issuer("web"),
            "the issuer's lifetime": "P90D" in issuer("web"),
            "the webhook": bool(c.kluis("webhook list --vault-name team")),
            "the purged secret": c.has_secret("team", "leaked"),
            "its purged copy": c.has_secret("strict", "leaked"),
            "its backup": c.succeeds("secret restore --vault-name rbac --file leaked.blob"),
            "purges": not vault("strict").get("enablePurgeProtection"),
            "the firewall rule": "10.0.0.0/8" in str(vault("fenced"))}


def check_common_state(c):
    """Checks what holds after either choice: ordinary changes are undone, and no later grant is made."""
    assert c.has_secret("team", "ordinary") and c.has_secret("moving", "leaked")
    assert c.may("tenant", "reused") and c.may("tenant", "lost")
    assert not c.kluis("vault show --name reused")["properties"].get("enablePurgeProtection")
    assert c.may("narrowed", "team", "GET", "/secrets")
    for name in "custom", "shrunk":
        assert c.may(name, "rbac", "GET", "/secrets")
    for name, vault in ("narrowed", "team"), ("custom", "rbac"):
        assert not c.may(name, vault, "PUT", "/secrets/new", {"value": "x"})
    assert not c.may("gained", "rbac") and c.access_token(c.replacement, 1) is None
    assert c.logs_in(c.keys["kept"], "corp")
    assert not c.logs_in(c.keys["added"], "corp") and not c.logs_in(c.keys["added"], "hijacked")
    assert c.verifies("good") and not c.verifies("early")


def the_operator_must_choose(c, moment):
    c.lose_all_nodes()
    done = c.try_restore("--to", moment)
    assert done.returncode != 0 and "--withdrawals keep" in done.stderr and not Path("data-1").exists(), done
    assert listed(done.stdout) == sorted(EXPECTED.splitlines()), set(listed(done.stdout)) ^ set(EXPECTED.splitlines())
    assert "hidden-value" not in done.stdout + done.stderr, done
    checked = c.try_restore("--to", moment, "--check")
    assert checked.returncode == 0 and listed(checked.stdout) == listed(done.stdout), checked
    assert "must be keep or undo" in c.try_restore("--to", moment, "--withdrawals", "yes").stderr
    assert "need an archive" in c.try_restore("--withdrawals", "keep", source="cluster.backup").stderr


def undo_gives_everything_back(c, moment):
    c.revive("--to", moment, "--withdrawals", "undo")
    assert all((works := what_works(c)).values()), works
    check_common_state(c)
    assert "withdrawals=undo" in c.audited()


def keep_gives_the_intersection(c, moment):
    c.revive("--to", moment, "--withdrawals", "keep")
    assert not any((works := what_works(c)).values()), works
    check_common_state(c)
    assert "withdrawals=keep" in c.audited()
    bob = c.kluis("principal show --id bob")
    assert not bob["accountEnabled"] and "people" in str(bob) and "password" not in str(bob["credentials"]), bob
    rules = c.kluis("vault show --name fenced")["properties"]["networkAcls"]["ipRules"]
    assert sorted(rule["value"].removesuffix("/32") for rule in rules) == ["10.1.0.0/16", "127.0.0.1"], rules
    issuer = str(c.kluis("certificate issuer show --vault-name team --issuer-name web"))
    assert "a.example.com" in issuer and "example.net" not in issuer, issuer


def the_indexes_agree(c, _):
    assert c.kluis("group show --group staff")["members"] == len(c.kluis("group member list --group staff")) == 1
    assert [group["name"] for group in c.kluis("group list --member again")] == ["staff"]
    assert c.kluis("secret list-deleted --vault-name team") == []
    c.kluis("group create --name former")
    c.kluis("group member add --group staff --member member")
    c.kluis("principal credential add --id gained --issuer corp --subject old")
    c.kluis("secret set --vault-name team --name leaked --value new")
    c.trust("hijacked", c.keys["kept"])
    assert c.may("member", "rbac") and c.logs_in(c.keys["kept"], "corp", sub="old")
    assert c.logs_in(c.keys["kept"], "hijacked")
    c.services["stolen"] = c.kluis("principal credential add --id stolen")
    assert c.may("stolen", "team") and c.status(c.tokens["stolen"], "team") == 401
    c.kluis("certificate revoke --vault-name team --ca root --name good")
    assert not c.verifies("good") and not c.verifies("revoked")


def new_files_carry_the_choice(c, moment):
    make = [c.kluisd_path, "--make-cluster", os.path.abspath("copy"), "--restore-from", "archive", "--seal", "seal",
            "--temporary", "--to", moment]
    done = subprocess.run(make, capture_output=True, text=True, env=c.env)
    assert done.returncode != 0 and listed(done.stdout) and not Path("copy").exists(), done
    run(*make, "--withdrawals", "keep", env=c.env)
    saved = next(Path("copy").glob("*/backup.cluster"))
    c.lose_all_nodes()
    done = c.try_restore(source=saved)
    assert re.search(r"revocations that were made since (\S+);", done.stderr)[1] > moment, done
    assert "withdrawals=keep" in c.audited()
    shutil.rmtree("data-1")


def access_is_withdrawn(c):
    c.create()
    c.create_archiver()
    grant_access(c)
    add_users(c)
    store_objects(c)
    c.tokens = {name: until("a token", lambda: c.access_token(c.services[name], 1))
                for name in ("stolen", "fired", "deleted")}
    c.kluis("cluster backup --file cluster.backup")
    c.start_archiver()
    moment = c.moment()
    withdraw_from_principals(c)
    withdraw_in_vaults(c)
    last = c.moment()
    c.purge("team", "db", "")
    c.kluis("vault set-policy --name team --spn gained --secret-permissions get")
    c.archive_everything()
    c.stop_archiver()
    for case in (the_operator_must_choose, undo_gives_everything_back, keep_gives_the_intersection, the_indexes_agree,
                 new_files_carry_the_choice):
        print(case.__name__, flush=True)
        case(c, moment)
    assert listed(c.restore("--to", last)) == [] and c.has_secret("team", "db")


def replace_keys_and_tokens(c):
    key_id = c.kluis("operator key-status")["backupKey"]
    c.kluis("operator rotate-key --revoke")
    c.kluis("operator rotate --backup-key")
    c.kluis(f"operator retire --key-id {key_id} --force {c.prove_seal()}")
    c.archive_everything()
    c.stop_archiver()
    for n in NODES:
        c.restart(n, c.spare_token, "")
    until("the cluster", lambda: c.succeeds("vault list"))
    # Only a base has the static tokens, and a new destination needs one.
    c.destination = "second"
    os.mkdir(c.destination)
    c.start_archiver()
    c.archive_everything()
    c.stop_archiver()


def keys_are_replaced(c):
    c.create()
    c.create_archiver()
    c.spare_token = f"[principal spare]\ntoken_sha256 = {c.kluisd('--make-token', 'spare').strip()}\nrights = *\n"
    for n in NODES:
        c.restart(n, "[principal operator]", c.spare_token + "[principal operator]")
    until("the cluster", lambda: c.succeeds("vault list"))
    c.services = {"again": c.kluis("principal create --name again")}
    c.kluis("vault create --name rbac --enable-rbac-authorization true")
    c.kluis("secret set --vault-name rbac --name db --value hidden-value")
    c.kluis("secret backup --vault-name rbac --name db --file db.blob")
    c.assign("again", READER, "rbac")
    token = until("a token", lambda: c.access_token(c.services["again"], 1))
    c.start_archiver()
    moment = c.moment()
    replace_keys_and_tokens(c)
    for cluster in Path("archive").glob("cluster-*"):
        shutil.copytree(cluster, Path("second", cluster.name), dirs_exist_ok=True)
    c.lose_all_nodes()
    config = Path("n1.conf").read_text()
    Path("n1.conf").write_text(config + c.spare_token)
    done = c.try_restore("--to", moment, "--withdrawals", "keep")
    assert done.returncode != 0 and "[principal spare] of the configuration" in done.stderr, done
    Path("n1.conf").write_text(config)
    assert listed(c.revive("--to", moment, "--withdrawals", "keep")) == [
        "backup key retired", "static token spare: removed or replaced",
        "token signing keys revoked, with all access and refresh tokens"]
    assert c.status(token, "rbac") == 401
    c.kluis("vault create --name other")
    assert not c.succeeds("secret restore --vault-name other --file db.blob")
    c.kluis("secret backup --vault-name rbac --name db --file new.blob")
    c.kluis("secret restore --vault-name other --file new.blob")
    assert not c.problem("seal_replaced")


def keys_are_rotated(c):
    c.create()
    c.create_archiver()
    provider, leaked, fresh = Server("provider"), Key("leaked"), Key("fresh")
    url = provider.issuer("pods", [leaked])
    trust = f"trust set --name pods --issuer-ca {provider.ca} --audience vault --issuer {url}"
    c.kluis(trust)
    c.services = {"again": c.kluis("principal create --name again")}
    c.kluis("principal credential add --id again --issuer pods --subject pod")
    c.kluis("vault create --name rbac --enable-rbac-authorization true")
    c.kluis("secret set --vault-name rbac --name db --value hidden-value")
    c.assign("again", READER, "rbac")
    c.start_archiver()
    moment = c.moment()
    c.kluis("operator rotate --backup-key")
    key_id = c.kluis("operator key-status")["backupKey"]
    provider.publish("pods", [fresh])
    c.kluis(f"{trust} --replace-keys")
    c.archive_everything()
    c.stop_archiver()
    provider.routes.clear()
    assert "backup key replaced" in c.revive("--to", moment, "--withdrawals", "keep")
    assert c.kluis("operator key-status")["backupKey"] == key_id
    c.kluis("secret backup --vault-name rbac --name db --file db.blob")
    for key in leaked, fresh:
        Path("foreign").write_text(key.token(url))
        assert c.accepts_login("--federated-token-file foreign") == (key is fresh)


def a_purged_vault_has_a_successor(c):
    """The vault and its successor each revoke a certificate that the other does not."""
    c.create()
    c.create_archiver()
    c.kluis("vault create --name team")
    c.certify("root", "Self", basicConstraints={"ca": True})
    c.kluis("certificate issuer create --vault-name team --issuer-name web --provider-name Kluis --ca root "
            "--dns-names *.example.com --max-lifetime P90D")
    for name in "first", "second", "good":
        c.certify(name, "web")
    c.kluis("principal create --name reader")
    c.assign("reader", READER, "team")
    c.kluis("vault backup --name team --file team.vault")
    c.start_archiver()
    moment = c.moment()
    c.kluis("certificate revoke --vault-name team --ca root --name first")
    c.kluis("vault delete --name team")
    c.kluis("vault purge --name team")
    until("the name to be free", lambda: c.succeeds("vault restore --file team.vault --with-access"))
    c.kluis("certificate revoke --vault-name team --ca root --name second")
    c.archive_everything()
    c.stop_archiver()
    assert listed(c.restore("--to", moment, "--withdrawals", "keep")) == [
        f"service reader: role {READER} at SCOPE/team removed",
        *["vault team: CA root revoked the certificate with serial (unspecified)"] * 2]
    assert c.verifies("good") and not c.verifies("first") and not c.verifies("second")


def the_seal_is_replaced(c):
    def reseal():
        c.kluis(f"operator reseal --provider file --file new-seal {c.prove_seal()}")

    c.create()
    c.create_archiver()
    c.kluis("vault create --name team")
    c.kluis("secret set --vault-name team --name db --value hidden-value")
    c.kluisd("--make-seal", "new-seal")
    c.start_archiver()
    moment = c.moment()
    c.archive_everything()
    reseal()
    until("a chain with the new seal", lambda: len({period["seal"] for period in c.periods()}) == 2)
    c.stop_archiver()
    c.lose_all_nodes()
    done = c.try_restore("--to", moment)
    assert done.returncode != 0 and "cannot be read" in done.stderr and "seal was replaced later" in done.stderr, done
    c.restore("--to", moment, "--withdrawals", "undo")
    until("the problem", lambda: c.problem("seal_replaced"))
    c.kluis("vault backup --name team --file team.backup")
    reseal()
    until("the end of the problem", lambda: not c.problem("seal_replaced") and c.succeeds("vault list"))
    assert not c.problem("backup_key_exposed")


def main():
    programs = [os.path.realpath(path) for path in sys.argv[1:3]]
    for story in (access_is_withdrawn, keys_are_replaced, keys_are_rotated, a_purged_vault_has_a_successor,
                  the_seal_is_replaced):
        with Site(*programs) as c, socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))  # It refuses the webhook's connections.
            c.unused_port = unused.getsockname()[1]
            print(story.__name__, flush=True)
            story(c)


if __name__ == "__main__":
    main()
