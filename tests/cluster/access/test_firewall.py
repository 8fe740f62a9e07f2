"""test_firewall.py KLUISD KLUIS: tests the firewall of vaults on three nodes, over RPC and HTTPS.

The command line and the nodes connect from 127.0.0.1. HTTPS clients choose other loopback addresses.
"""
import json
import os
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from client.test_forwarding import CLIENT_HOST, FORWARD, pack, served  # noqa: E402
from three_nodes import NODES, PATIENCE_S, SUBSCRIPTION, Cluster, until  # noqa: E402

GROUP = f"/subscriptions/{SUBSCRIPTION}/resourceGroups/default"
VAULTS = f"{GROUP}/providers/Microsoft.KeyVault/vaults"
INSIDE, OUTSIDE = "127.0.8.5", "127.0.9.5"
PROXY = "127.0.8.200"  # A trusted proxy in the same network as INSIDE.
SHOW = "secret show --vault-name app --name db"


class WithBackups(Cluster):
    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]\n", f"[this]\nbackup_dir = {os.getcwd()}/backups\ntrusted_proxies = {PROXY} x-forwarded-for\n")


def coming_from(address, https):
    connection = https.connection
    plain = socket.create_connection(("127.0.0.1", connection.port), PATIENCE_S, (address, 0))
    connection.sock = ssl.create_default_context(cafile="ca/ca.crt").wrap_socket(plain, server_hostname=connection.host)
    return https


def fails(cluster, command, code, text):
    done = cluster.attempt(command)
    assert done.returncode == code and text in done.stderr, f"{command}: {done.returncode} {done.stderr}"


def check_refused(https, address, inner="ForbiddenByFirewall", method="GET", path="/secrets/db", body=None):
    status, answer = https.send(method, path, body)
    assert status == 403 and answer["error"]["innererror"]["code"] == inner, answer
    assert f"Client address: {address}\r\n" in answer["error"]["message"], answer


def acls(action, *rules, bypass="AzureServices"):
    return {"bypass": bypass, "defaultAction": action, "ipRules": [{"value": rule} for rule in rules],
            "virtualNetworkRules": []}


def patch(cluster, **properties):
    return cluster.management(2).ask("PATCH", f"{VAULTS}/app", {"properties": properties})["properties"]


def records():
    return [json.loads(line) for path in Path().glob("data-*/audit*.log") for line in path.read_text().splitlines()]


def every_node_checks_the_client(cluster):
    closed = acls("deny", "127.0.8.0/24", "2001:DB8::/32")
    assert patch(cluster, networkAcls=closed)["networkAcls"] == closed
    for n in NODES:
        assert coming_from(INSIDE, cluster.vault("app", n)).ask("GET", "/secrets/db")["value"] == "x"
        check_refused(coming_from(OUTSIDE, cluster.vault("app", n)), OUTSIDE)
    forged = coming_from(OUTSIDE, cluster.vault("app", 2))
    forged.headers["X-Forwarded-For"] = INSIDE
    check_refused(forged, OUTSIDE, method="DELETE")
    fails(cluster, SHOW, 5, "the client address 127.0.0.1 is refused")
    fails(cluster, "events --vault-name app", 5, "network-rule add")
    stale = f"{SHOW} --consistency stale --endpoint {cluster.endpoint(3)}"
    until("the follower to refuse a stale read", lambda: "127.0.0.1 is refused" in cluster.attempt(stale).stderr)

    # A rule for the nodes' own address admits the command line, but no client that they forward for.
    cluster.kluis("vault network-rule add --name app --ip-address 127.0.0.1")
    assert cluster.kluis(SHOW)["value"] == "x"
    check_refused(coming_from(OUTSIDE, cluster.vault("app", 2)), OUTSIDE)
    cluster.kluis("vault update --name app --public-network-access Disabled")
    check_refused(coming_from(INSIDE, cluster.vault("app", 2)), INSIDE, "ForbiddenByConnection")
    fails(cluster, SHOW, 5, "public network access to the vault is disabled")
    assert patch(cluster, publicNetworkAccess="Enabled")["networkAcls"]["defaultAction"] == "deny"
    cluster.kluis("vault network-rule remove --name app --ip-address 127.0.0.1/32")
    cluster.kluis("vault network-rule remove --name app --ip-address 127.0.0.1")  # A repeat is harmless.
    fails(cluster, f"vault network-rule remove --name app --ip-address {INSIDE}", 10, "127.0.8.0/24 still admits")
    assert cluster.kluis("vault network-rule list --name app") == closed

    lines = [json.dumps(record) for record in records()]
    assert any(OUTSIDE in line and "FIREWALL_DENIED" in line and "app/db" in line for line in lines)
    assert any("UpdateWithFirewall" in line and "127.0.8.0/24,2001:DB8::/32" in line for line in lines)


def unreported_clients_match_no_rule(cluster):
    for n in (1, 2):
        proxy = coming_from(PROXY, cluster.vault("app", n))
        check_refused(proxy, "unknown")
        for reported in "unknown", f"{INSIDE}, unix:":
            proxy.headers["X-Forwarded-For"] = reported
            check_refused(proxy, "unknown")
        proxy.headers["X-Forwarded-For"] = INSIDE
        assert proxy.ask("GET", "/secrets/db")["value"] == "x"
    assert any(record["remote"].startswith(f"via {PROXY}:") for record in records() if "remote" in record)


def forwarded_rpc_keeps_the_address(cluster):
    def get(n, *metadata):
        more = [(4, pack((1, key), (2, value))) for key, value in metadata]
        return served(cluster, n, "Secrets/Get", pack((1, "app"), (2, "db")), (FORWARD, 1), *more)[0]

    cluster.kluis("vault network-rule add --name app --ip-address 127.0.0.1")
    for n in (1, 2):
        assert get(n) == "FORBIDDEN"
        assert get(n, ("remote", f"{INSIDE}:1"), ("audience", "https://management.kluis.test")) == "FORBIDDEN"
    cluster.kluis("vault network-rule add --name app --ip-address", CLIENT_HOST)
    assert get(2) == "OK"
    cluster.kluis("vault network-rule remove --name app --ip-address 127.0.0.1", CLIENT_HOST)
    assert get(2) == "FORBIDDEN"


def other_changes_keep_it(cluster):
    before = patch(cluster, networkAcls={"bypass": "None"})["networkAcls"]
    assert before == acls("deny", "127.0.8.0/24", "2001:DB8::/32", bypass="None")
    cluster.management(3).ask("PUT", f"{VAULTS}/app", {"location": "west", "properties": {}})
    cluster.kluis("vault update --name app --tags a=b")
    cluster.kluis("vault delete --name app")
    recover = {"createMode": "recover", "networkAcls": acls("Allow"), "publicNetworkAccess": "Enabled"}
    cluster.management(3).ask("PUT", f"{VAULTS}/app", {"location": "west", "properties": recover})
    for wrong in ({"ipRules": [{"value": "10.0.0.0/33"}]}, {"ipRules": ["10.0.0.1"]}, {"defaultAction": "Drop"},
                  {"virtualNetworkRules": [{"id": "subnet"}]}, {"ipRules": [{"value": "10.0.0.1"}] * 1001},
                  {"bypass": "Nothing"}):
        status, answer = cluster.management(2).send("PATCH", f"{VAULTS}/app", {"properties": {"networkAcls": wrong}})
        assert status == 400 and next(iter(wrong)) in answer["error"]["message"], answer
    fails(cluster, "vault network-rule add --name app --ip-address 10.0.0.1 example.com", 7, "rule 2 is not")
    assert cluster.kluis("vault show --name app")["properties"]["networkAcls"] == before
    fails(cluster, SHOW, 5, "is refused")


def templates_are_management(cluster):
    def deploy(resources, **parameters):
        template = {"$schema": "https://schema.management.azure.com/schemas/2019-04-01/deploymentTemplate.json#",
                    "contentVersion": "1.0.0.0", "resources": resources,
                    "parameters": {name: {"type": "securestring"} for name in parameters}}
        return coming_from(OUTSIDE, cluster.management(2)).send(
            "PUT", f"{GROUP}/providers/Microsoft.Resources/deployments/d",
            {"properties": {"mode": "Incremental", "template": template, "parameters": parameters}})

    secret = {"type": "secrets", "apiVersion": "2023-07-01", "name": "db", "properties": {"value": "deployed"}}
    status, answer = deploy([{"type": "Microsoft.KeyVault/vaults", "apiVersion": "2023-07-01", "name": "made",
                              "location": "west", "properties": {"networkAcls": acls("Deny", INSIDE)},
                              "resources": [secret]}])
    assert status < 300, answer
    assert coming_from(INSIDE, cluster.vault("made", 2)).ask("GET", "/secrets/db")["value"] == "deployed"
    check_refused(coming_from(OUTSIDE, cluster.vault("made", 2)), OUTSIDE)
    # Only the first of these vaults has the bypass.
    for name, wanted in (("made", '"Succeeded"'), ("app", f"address {OUTSIDE} is refused")):
        _, answer = deploy([], p={"reference": {"keyVault": {"id": f"{VAULTS}/{name}"}, "secretName": "db"}})
        assert wanted in json.dumps(answer), answer

    # A principal that cannot change the firewall does not pass it through the management host.
    officer = cluster.kluis("principal create --name officer")
    cluster.kluis("vault update --name made --enable-rbac-authorization true")
    cluster.kluis(f"role assignment create --assignee {officer['appId']} --scope {VAULTS}/made --role",
                  "Key Vault Secrets Officer")
    login = cluster.management(2).connection
    login.host = "login.kluis.test"
    login.request("POST", "/adfs/oauth2/token",
                  f"grant_type=client_credentials&client_id={officer['appId']}&client_secret={officer['password']}"
                  "&resource=https://management.kluis.test", {"Content-Type": "application/x-www-form-urlencoded"})
    token = json.load(login.getresponse())["access_token"]
    outside, inside = (coming_from(address, cluster.management(2)) for address in (OUTSIDE, INSIDE))
    outside.headers["Authorization"] = inside.headers["Authorization"] = f"Bearer {token}"
    body = {"properties": {"value": "y"}}
    check_refused(outside, OUTSIDE, method="PUT", path=f"{VAULTS}/made/secrets/db", body=body)
    inside.ask("PUT", f"{VAULTS}/made/secrets/db", body)


def backups_keep_it(cluster):
    def schedule():
        cluster.kluis("vault schedule-backup --name app --every 1h")

    def failure():
        return cluster.kluis("vault show --name app")["properties"]["backupSchedule"]["failure"]

    schedule()
    assert "is refused" in until("the backup without a bypass to fail", failure)
    cluster.kluis("vault update --name app --bypass AzureServices")
    schedule()
    file = until("the scheduled backup", lambda: list(Path("backups").glob("app-*.vault")))[0]

    cluster.kluis("vault create --name open")
    fails(cluster, f"vault restore --file {file} --name open", 4, "admits every address")
    copy = cluster.kluis(f"vault restore --file {file} --name copy")
    assert copy["properties"]["networkAcls"] == cluster.kluis("vault network-rule list --name app")
    assert coming_from(INSIDE, cluster.vault("copy", 2)).ask("GET", "/secrets/db")["value"] == "x"
    check_refused(coming_from(OUTSIDE, cluster.vault("copy", 2)), OUTSIDE)
    fails(cluster, f"backup rehearse {file}", 5, "127.0.0.1 is refused")

    fails(cluster, "vault backup --name app --file own.vault", 5, "127.0.0.1 is refused")
    cluster.kluis("vault network-rule add --name app --ip-address 127.0.0.1")
    cluster.kluis("vault backup --name app --file own.vault")
    cluster.kluis("backup rehearse own.vault")


def concurrent_rules_and_the_limit(cluster):
    def rules():
        return {rule["value"] for rule in cluster.kluis("vault network-rule list --name busy")["ipRules"]}

    first = [f"2001:db8:1111:2222:3333:4444:5555:{i:04x}/128" for i in range(994)]
    cluster.kluis("vault create --name busy --default-action Deny --network-acls-ips", *first)
    added = [f"10.0.0.{i}" for i in range(7)]
    changes = [f"add --ip-address {rule}" for rule in added[:6]] + [f"remove --ip-address {first[0]}"]
    with ThreadPoolExecutor(len(changes)) as pool:
        list(pool.map(lambda change: cluster.kluis(f"vault network-rule {change} --name busy"), changes))
    fails(cluster, "vault network-rule add --name busy --ip-address 10.1.0.1 10.1.0.2", 7, "at most 1000 rules")
    cluster.kluis("vault network-rule add --name busy --ip-address 10.0.0.0/32 10.0.0.6")
    cluster.kill(1)
    assert rules() == {*first[1:], *added}
    fails(cluster, "secret list --vault-name busy", 5, "is refused")
    cluster.kluis("vault update --name busy --network-acls-ips 127.0.0.0/8")
    assert rules() == {"127.0.0.0/8"} and cluster.kluis("secret list --vault-name busy") == []


def main():
    # The nodes start the command line for scheduled backups.
    os.environ["PATH"] = os.path.dirname(os.path.realpath(sys.argv[2])) + os.pathsep + os.environ["PATH"]
    with WithBackups(*sys.argv[1:]) as cluster:
        os.mkdir("backups", 0o700)
        cluster.create()
        cluster.kluis("vault create --name app")
        cluster.kluis("secret set --vault-name app --name db --value x")
        cluster.lead(1)
        every_node_checks_the_client(cluster)
        unreported_clients_match_no_rule(cluster)
        forwarded_rpc_keeps_the_address(cluster)
        other_changes_keep_it(cluster)
        templates_are_management(cluster)
        backups_keep_it(cluster)
        concurrent_rules_and_the_limit(cluster)


if __name__ == "__main__":
    main()
