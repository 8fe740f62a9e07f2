"""test_audit_history.py KLUISD KLUIS: tests an auditor's questions, also after the audit files have rotated."""
import json
import os
import sys
import time
from pathlib import Path

from test_audit_search import STEADY_LEADER, Audited, column, path_of, until

ROTATION = {"lifetimeActions": [{"trigger": {"timeAfterCreate": "P7D"}, "action": {"type": "Rotate"}}]}
NODE = 2  # It writes the azure format, whose longer lines rotate sooner.


class ShortDays(Audited):
    cluster_settings = STEADY_LEADER + "test_cluster = yes\nday_ms = 1000\n"

    def configuration(self, n, token_sha256):
        settings = "audit_file_bytes = 1MiB\naudit_files = 0\naudit_long_term_bytes = 1MiB\nbackup_dir = backups\n"
        return super().configuration(n, token_sha256).replace("[this]\n", "[this]\n" + settings)

    def operations(self, options, who=None):
        return column(self.search(f"{options} --result OK", who), "operation")


def start_automatic_work(c):
    for vault in "auto", "gone":
        c.kluis(f"vault create --name {vault} --retention-days 7 --enable-rbac-authorization")
    c.kluis("vault update --name auto --enable-version-deletion")
    old = [c.kluis(f"secret set --vault-name auto --name {name} --value v") for name in ("db", "db", "old")][0]
    c.kluis("secret version delete --vault-name auto --name db --version", old["version"])
    c.kluis("secret delete --vault-name auto --name old")
    c.kluis("vault delete --name gone")
    c.kluis("key create --vault-name auto --name k --kty EC")
    c.kluis("key rotation-policy update --vault-name auto --name k --value", json.dumps(ROTATION))
    policy = dict(c.kluis("certificate get-default-policy"), keyProperties={"keyType": "EC"})
    del policy["x509CertificateProperties"]["keyUsage"]
    policy["x509CertificateProperties"]["validityInMonths"] = 1
    policy["lifetimeActions"] = [{"trigger": {"lifetimePercentage": 25}, "action": {"actionType": "AutoRenew"}}]
    c.kluis("certificate create --vault-name auto --name web --policy", json.dumps(policy))
    c.kluis("vault schedule-backup --name auto --every 2d --keep 1")


def questions(c):
    app, team = c.principal("app"), c.kluis("vault show --name team")["id"]
    c.kluis(f"role assignment create --assignee {app['id']} --scope {team}/secrets/web --role",
            "Key Vault Secrets User")
    c.kluis("certificate create --vault-name team --name web --policy",
            json.dumps(c.kluis("certificate get-default-policy")))
    c.kluis("secret show --vault-name team --name web", env=app["env"])
    for kind in "certificate", "secret":
        assert c.operations(f"--vault-name team --object {kind}/web", c.owner) == [
            "SecretGet", "CertificateCreate", "RoleAssignmentSet"]
    for name in "app", app["id"], app["appId"]:
        assert {"PrincipalCreate", "RoleAssignmentSet", "IdentityToken", "SecretGet"} <= set(
            c.operations(f"--principal {name} --until {time.strftime('%F')}"))
    assert c.vault("team", 1).list(path_of(f"principal eq 'app' and time le {time.strftime('%F', time.gmtime())}"))

    # The owner does not see what others attempt with the vault's name in their own resource group.
    foreign = team.replace("/providers/", "-other/providers/")
    c.attempt(f"role assignment create --assignee {app['id']} --role Reader --scope {foreign}")
    grants = "--vault-name team --operation RoleAssignmentSet"
    assert foreign in str(c.search(grants)) and foreign not in str(c.search(grants, c.owner))


def removals(c):
    vault = c.kluis("vault create --name policies")["id"]
    for name in "ann", "bob":
        c.kluis("vault set-policy --name policies --secret-permissions get --object-id", c.principal(name)["id"])
    policies = [{"objectId": c.principal(name)["id"], "permissions": {"keys": ["sign"]}} for name in ("cas", "dee")]
    c.management(NODE).ask("PATCH", vault, {"properties": {"accessPolicies": policies}})
    for name in "ann", "bob":
        assert len(c.search(f"--principal {name} --operation VaultAccessPolicyDelete --result OK")) == 1
    for name in "cas", "dee":
        granted = c.search(f"--principal {name} --operation VaultAccessPolicySet --result OK")
        assert [record["details"]["keys"] for record in granted] == ["sign"]
        assert not c.search(f"--principal {name} --operation VaultAccessPolicyDelete")
    c.kluis("vault update --name policies --tags a=b")
    assert "tags" not in c.search("--vault-name policies --operation VaultAccessPolicySet")[0]["details"]
    os.mkdir("cluster")
    for _ in range(2):
        c.kluis("backup run --cluster --keep 1 -d cluster")
        time.sleep(1)  # A file's name has the time in seconds.
    assert "operator" in column(c.search("--operation BackupsPrune --result OK"), "principal")


def automatic_work(c):
    for options, operation in (("--object secret/old --operation SecretPurge", "SecretPurge"),
                               ("--object secret/db --operation SecretPurge", "SecretPurgeVersion"),
                               ("--object key/k --operation KeyRotate", "KeyRotate"),
                               ("--object certificate/web --operation CertificateCreate", "CertificateCreate")):
        until(options, lambda: any((r["operation"], r["address"]) == (operation, "self")
                                   for r in c.search(f"--vault-name auto --result OK {options}", c.owner)))
    until("the vault's purge", lambda: "VaultPurge" in c.operations("--operation SecretPurge"))
    pruned = until("a pruned backup", lambda: c.search("--vault-name auto --operation BackupsPrune --result OK"))[-1]
    assert pruned["principal"] == "scheduled-backup" and pruned["details"]["file"].startswith("auto-")
    until("its removal", lambda: not Path("backups", pruned["details"]["file"]).exists())
    c.kluis("vault schedule-backup --name auto --every 30d")


def reads_and_refusals_displace_nothing(c):
    c.kluis("vault update --name team --purge-approvals 1")
    for command in "set --value v", "delete":
        c.kluis(f"secret {command} --vault-name team --name db")
    assert "approval" in c.attempt("secret purge --vault-name team --name db", c.owner["env"]).stderr
    c.kluis("secret set --vault-name team --name busy --value v")
    rare = "--operation SecretPurge SecretDelete RoleAssignmentSet VaultDelete --result OK"
    before = c.search(rare)
    https = c.vault("team", NODE)
    assert https.send("DELETE", "/secrets/missing")[0] == 404
    for _ in range(1500):
        https.ask("GET", "/secrets/busy")
    assert c.search(rare) == before
    approvals = c.search("--vault-name team --operation SecretDelete SecretPurge --result Failed", c.owner,
                         ["n2 rotated"])
    assert column(approvals, "principal") == ["owner"], approvals
    c.kluis("audit verify data-2/long-term-audit/records.log")


def a_loop_is_named(c):
    assert "audit_long_term" not in c.attempt("cluster status -o json").stdout
    https = c.vault("team", NODE)
    https.headers["Authorization"] = f"Bearer {c.access_token(c.owner, NODE)}"
    for _ in range(800):
        assert https.send("POST", "/secrets/busy/backup")[0] in (200, 429)
    until("the warning", lambda: "are from owner" in c.attempt("cluster status").stdout)
    assert "long-term-audit" in c.attempt("cluster remove-node --node-id 3 --no-wait").stderr


def a_loop_hides_no_change(c):
    """The log would otherwise have to leave out the principal's records, or to drop those of others."""
    def is_refused():
        https.headers["Authorization"] = f"Bearer {c.access_token(c.owner, NODE)}"
        return any(https.send("POST", "/secrets/busy/backup")[0] == 429 for _ in range(500))

    https = c.vault("team", NODE)
    until("a refusal", is_refused)
    status, answer = https.send("DELETE", "/secrets/busy")
    assert status == 429 and "long-term audit log" in answer["error"]["message"], answer
    c.kluis("secret delete --vault-name team --name busy")
    assert c.search("--object secret/busy --operation SecretDelete --result OK", gaps=["n3 removed"])


def main():
    with ShortDays(*sys.argv[1:3]) as cluster:
        os.environ["PATH"] = os.path.dirname(cluster.kluis_path) + ":" + os.environ["PATH"]
        os.mkdir("backups")
        cluster.prepare()
        cluster.lead(NODE)
        for step in (start_automatic_work, questions, removals, automatic_work,
                     reads_and_refusals_displace_nothing, a_loop_is_named, a_loop_hides_no_change):
            step(cluster)


if __name__ == "__main__":
    main()
