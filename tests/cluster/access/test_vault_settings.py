"""test_vault_settings.py KLUISD KLUIS: checks that no restore or outdated write gives back withdrawn access."""
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_firewall import VAULTS, fails  # noqa: E402
from three_nodes import DOMAIN, Cluster, Https, until  # noqa: E402

GONE, LESS, SAME, LATER = (f"00000000-0000-4000-8000-00000000000{n}" for n in range(1, 5))
CONFLICT, FORBIDDEN, PARTIAL = 4, 5, 10


def grant(c, vault, principal, permissions):
    c.kluis(f"vault set-policy --name {vault} --object-id {principal} --secret-permissions {permissions}")


def access(c, vault):
    """Returns the secret permissions of each principal, the default action and the rules."""
    properties = c.kluis(f"vault show --name {vault}")["properties"]
    acls = properties["networkAcls"]
    return ({policy["objectId"]: policy["permissions"]["secrets"] for policy in properties["accessPolicies"]},
            acls["defaultAction"], sorted(rule["value"] for rule in acls["ipRules"]))


def a_restore_grants_nothing_that_was_withdrawn(c):
    def restored(name, options=""):
        c.kluis(f"vault restore --file team.vault --name {name} {options}")
        assert c.kluis(f"secret show --vault-name {name} --name db")["value"] == "x"
        return access(c, name)

    c.kluis("vault create --name team --tags a=b --retention-days 30 "
            "--network-acls-ips 127.0.0.1 192.0.2.0/24 10.0.0.0/8 172.16.1.0/24")
    c.kluis("vault update --name team --enable-version-deletion true")
    c.kluis("secret set --vault-name team --name db --value x")
    for principal, permissions in (GONE, "get"), (LESS, "all purge"), (SAME, "get"):
        grant(c, "team", principal, permissions)
    c.kluis("vault backup --name team --file team.vault")
    backed_up = access(c, "team")
    assert restored("same") == backed_up
    copy = c.kluis("vault show --name same")
    assert copy["tags"] == {"a": "b"} and copy["properties"]["softDeleteRetentionInDays"] == 30
    assert copy["properties"]["enableVersionDeletion"]

    c.kluis(f"vault delete-policy --name team --object-id {GONE}")
    for principal, permissions in (LESS, "list"), (SAME, "all"), (LATER, "get"):
        grant(c, "team", principal, permissions)
    c.kluis("vault update --name team --network-acls-ips 127.0.0.1 10.1.0.0/16 172.16.0.0/12 198.51.100.7")
    common = ({LESS: ["list"], SAME: ["get"]}, "Deny", ["10.1.0.0/16", "127.0.0.1", "172.16.1.0/24"])
    assert restored("of-live") == common
    assert restored("chosen", "--with-access") == backed_up
    c.kluis("backup rehearse team.vault")

    c.kluis("vault create --name prepared --network-acls-ips 127.0.0.0/8")
    grant(c, "prepared", LATER, "list")
    assert restored("prepared", "--with-access") == ({LATER: ["list"]}, "Deny", ["127.0.0.0/8"])

    c.kluis("vault delete --name team")
    assert restored("of-deleted") == common

    # Another vault with the original's name says nothing about the original.
    c.kluis("vault purge --name team")
    fails(c, "vault restore --file team.vault --name of-purged", CONFLICT, "--with-access")
    until("the name", lambda: c.succeeds("vault create --name team"))
    grant(c, "team", GONE, "get")
    fails(c, "vault restore --file team.vault --name of-purged", CONFLICT, "--with-access")
    fails(c, "backup rehearse team.vault", CONFLICT, "--with-access")
    assert not c.succeeds("vault show --name of-purged")
    assert restored("of-purged", "--with-access") == backed_up
    c.kluis("backup rehearse --with-access team.vault")


def a_withdrawal_during_a_restore_counts(c):
    c.kluis("vault create --name slow --network-acls-ips 127.0.0.1 192.0.2.0/24")
    for principal in GONE, SAME:
        grant(c, "slow", principal, "get")
    Path("value").write_text("x" * 25000)
    for n in range(24):
        c.kluis(f"secret set --vault-name slow --name s{n} --file value")
    c.kluis("vault backup --name slow --file slow.vault")
    Path("cut.vault").write_bytes(Path("slow.vault").read_bytes()[:-1])
    for name in "resumed", "edited":
        fails(c, f"vault restore --file cut.vault --name {name}", 7, "the file ends")
        assert c.kluis(f"vault show --name {name}")["properties"]["restore"]["objects"] > 0
    c.kluis(f"vault delete-policy --name slow --object-id {GONE}")
    c.kluis("vault network-rule remove --name slow --ip-address 192.0.2.0/24")
    grant(c, "edited", GONE, "list")
    c.kluis("vault update --name edited --network-acls-ips 127.0.0.0/8")
    for name in "resumed", "edited":
        c.kluis(f"vault restore --file slow.vault --name {name}")
    assert access(c, "resumed") == ({SAME: ["get"]}, "Deny", ["127.0.0.1"])
    assert access(c, "edited") == ({GONE: ["list"], SAME: ["get"]}, "Deny", ["127.0.0.0/8"])


def each_run_needs_its_own_consent(c):
    """Continues with the cut backup of `slow`."""
    fails(c, "vault restore --file cut.vault --name consented --with-access", 7, "the file ends")
    fails(c, "vault restore --file cut.vault --name orphaned", 7, "the file ends")
    for command in "delete", "purge":
        c.kluis(f"vault {command} --name slow")
    for name in "consented", "orphaned":
        fails(c, f"vault restore --file slow.vault --name {name}", CONFLICT, "--with-access")
        c.kluis(f"vault restore --file slow.vault --name {name} --with-access")
        assert access(c, name)[0] == {GONE: ["get"], SAME: ["get"]}


def a_copy_is_as_strict_as_its_original(c):
    c.kluis("vault create --name lax")
    c.kluis("vault backup --name lax --file lax.vault")
    c.kluis("vault update --name lax --enable-rbac-authorization true --enable-purge-protection "
            "--network-acls-ips 127.0.0.1")
    properties = c.kluis("vault restore --file lax.vault --name strict")["properties"]
    assert properties["enableRbacAuthorization"] and properties["enablePurgeProtection"]
    assert access(c, "strict") == ({}, "Deny", ["127.0.0.1"])


def leaving_rbac_withdraws_the_roles(c):
    c.kluis("vault create --name roles --enable-rbac-authorization true")
    for n in range(24):
        c.kluis(f"secret set --vault-name roles --name s{n} --value", "x" * 25000)
    c.kluis("vault backup --name roles --file roles.vault")
    Path("cut.vault").write_bytes(Path("roles.vault").read_bytes()[:-1])
    fails(c, "vault restore --file cut.vault --name begun", 7, "the file ends")
    c.kluis("vault update --name roles --enable-rbac-authorization false")
    for command in "vault restore --name begun --file", "vault restore --name revived --file", "backup rehearse":
        fails(c, f"{command} roles.vault", CONFLICT, "no longer uses RBAC")
    assert not c.succeeds("vault show --name revived") and c.kluis("secret list --vault-name begun") == []
    for name in "begun", "revived":
        restored = c.kluis(f"vault restore --file roles.vault --name {name} --with-access")
        assert restored["properties"]["enableRbacAuthorization"]


def a_lost_original_may_have_been_stricter(c):
    c.kluis("vault create --name open")
    c.kluis("vault backup --name open --file open.vault")
    for command in "update --default-action Deny", "delete", "purge":
        c.kluis(f"vault {command} --name open")
    for command in "vault restore --name reopened --file", "backup rehearse":
        fails(c, f"{command} open.vault", CONFLICT, "--with-access")
    c.kluis("vault restore --name reopened --file open.vault --with-access")


def etag_at(https, path):
    https.connection.request("GET", f"{path}?api-version={https.version}", headers=https.headers)
    return https.connection.getresponse().getheader("ETag")


def etag_of(c, name):
    return etag_at(c.management(2), f"{VAULTS}/{name}")


def send(https, method, path, body=None, **headers):
    https.headers.update({name.replace("_", "-"): value for name, value in headers.items()})
    return https.send(method, path, body)[0]


def an_outdated_etag_fails(c):
    policies = {"accessPolicies": [{"objectId": GONE, "permissions": {"secrets": ["get"]}}]}
    whole = {"location": "west", "properties": policies}
    writes = [("PATCH", "", {"tags": {"lost": "yes"}}), ("PUT", "", whole), ("DELETE", "", None),
              *(("PUT", f"/accessPolicies/{how}", {"properties": policies}) for how in ("add", "replace"))]

    def write(method, path, body, **headers):
        return send(c.management(3), method, f"{VAULTS}/form{path}", body, **headers)

    c.kluis("vault create --name form")
    for change in (f"set-policy --object-id {GONE} --secret-permissions get", f"delete-policy --object-id {GONE}",
                   "network-rule add --ip-address 127.0.0.1", "update --tags a=b",
                   "update --enable-version-deletion true", "schedule-backup --never"):
        old = etag_of(c, "form")
        c.kluis(f"vault {change} --name form")
        new = etag_of(c, "form")
        assert [write(*each, If_Match=old) for each in writes] == [412] * len(writes), change
        assert old != new == etag_of(c, "form"), change
    c.kluis("secret set --vault-name form --name db --value x")
    assert etag_of(c, "form") == new

    # A repeated request gets its first answer, although it has changed the ETag.
    for _ in range(2):
        assert write("PUT", "", whole, If_Match=new, x_ms_client_request_id="once") == 200
    assert access(c, "form")[0] == {GONE: ["get"]}
    assert write("PUT", "/accessPolicies/remove", {"properties": policies}, If_Match=new) == 412
    assert write("PUT", "", whole, If_None_Match="*") == 412
    now = etag_of(c, "form")
    for tags in f"W/{now}", f"{old}, {new}", f"{old}, W/{now}", f'"a,{now[1:]}':
        assert [write(*each, If_Match=tags) for each in writes] == [412] * len(writes), tags
    for tags in '""', ",", now[:-1], f"{old} {now}", f"*, {now}":
        assert write(*writes[0], If_Match=tags) == 400, tags
    for tags in "{0}, {1}", "{1},{0}", 'W/{0} ,, "a,b",\t{1},':
        tags = tags.format(old, etag_of(c, "form"))
        for _ in range(2):
            assert write(*writes[0], If_Match=tags, x_ms_client_request_id="list") == 200, tags

    old = etag_of(c, "form")
    with ThreadPoolExecutor(6) as pool:
        statuses = pool.map(lambda n: write("PATCH", "", {"tags": {"n": str(n)}}, If_Match=old), range(6))
    assert sorted(statuses) == [200] + [412] * 5
    assert write("DELETE", "", None, If_Match=etag_of(c, "form")) == 200
    c.kluis("vault purge --name form")
    assert write("PUT", "", whole, If_Match="*") == 412
    assert write("PUT", "", whole, If_None_Match="*") == 200
    assert write("DELETE", "", None, If_Match=old) == 412


def a_put_is_one_write(c):
    def put(default_action, policies, **headers):
        properties = {"networkAcls": {"defaultAction": default_action}, "accessPolicies": policies}
        body = {"location": "west", "properties": properties}
        return send(c.management(1), "PUT", f"{VAULTS}/whole", body, **headers)

    def tag():
        https = c.management(2)
        while not done.wait(0.02):
            https.ask("PATCH", f"{VAULTS}/whole", {"tags": {"t": str(time.time())}})

    old = [{"objectId": GONE, "permissions": {"secrets": ["get"]}}]
    before, after = ({GONE: ["get"]}, "Deny", []), ({}, "Allow", [])
    assert put("Deny", old) == 200
    # Only the leader finds this list too long.
    assert put("Allow", [{"objectId": SAME, "permissions": {"secrets": ["get"] * 65}}]) == 400
    assert access(c, "whole") == before

    done = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        tagger = pool.submit(tag)
        try:
            for _ in range(30):
                assert put("Deny", old) == 200
                status = put("Allow", [], If_Match=etag_of(c, "whole"))
                assert (status, access(c, "whole")) in ((412, before), (200, after))
        finally:
            done.set()
        tagger.result()

    # Unconditional requests that replace the same policy all succeed.
    with ThreadPoolExecutor(6) as pool:
        lists = [[{"objectId": GONE, "permissions": {"secrets": ["get"] * n}}] for n in range(1, 7)]
        assert list(pool.map(lambda policies: put("Deny", policies), lists)) == [200] * 6

    reply = c.call_node(1, "Vaults/Update", {"name": "whole", "policies": [{"principal_id": SAME}]},
                        request_id=os.urandom(16))
    assert "UpdateWithPolicies" in str(reply), reply


def log_in_writer(c, name, *more_actions):
    """Returns the authorization of a new principal that may write vaults, but not their access policies."""
    writer = c.kluis(f"principal create --name {name}")
    actions = ["Microsoft.KeyVault/vaults/read", "Microsoft.KeyVault/vaults/write", *more_actions]
    c.kluis("role definition create --role-definition", json.dumps({"Name": name, "Actions": actions}))
    c.kluis(f"role assignment create --role {name} --scope / --assignee {writer['appId']}")
    login = Https("login", c.ports[1]["https"], None).connection
    form = urlencode({"grant_type": "client_credentials", "client_id": writer["appId"],
                      "client_secret": writer["password"], "scope": f"https://management.{DOMAIN}/.default"})

    def log_in():
        login.request("POST", "/adfs/oauth2/token", form, {"Content-Type": "application/x-www-form-urlencoded"})
        return json.load(login.getresponse()).get("access_token")

    return f"Bearer {until('a login', log_in)}"


def a_put_that_may_not_change_policies_changes_nothing(c):
    def put(**properties):
        body = {"location": "west", "properties": {"networkAcls": {"defaultAction": "Allow"}, **properties}}
        return send(c.management(1), "PUT", f"{VAULTS}/half", body, Authorization=writer)

    c.kluis("vault create --name half --default-action Deny")
    grant(c, "half", GONE, "get")
    writer = log_in_writer(c, "writer")
    assert put(accessPolicies=[]) == 403
    assert access(c, "half") == ({GONE: ["get"]}, "Deny", [])
    assert put() == 200


def leaving_rbac_revives_no_replaced_policy(c):
    def patch(policies, **headers):
        body = {"tags": {"a": "b"}, "properties": {"enableRbacAuthorization": False, "accessPolicies": policies}}
        return send(c.management(1), "PATCH", f"{VAULTS}/dormant", body, **headers)

    def uses_roles():
        return c.management(1).ask("GET", f"{VAULTS}/dormant")["properties"]["enableRbacAuthorization"]

    c.kluis("vault create --name dormant")
    grant(c, "dormant", GONE, "get")
    c.kluis("vault update --name dormant --enable-rbac-authorization true")
    policy = {"objectId": SAME, "permissions": {"secrets": ["list"]}}
    switcher = log_in_writer(c, "switcher", "Microsoft.Authorization/roleAssignments/write")
    assert patch([policy], Authorization=switcher) == 403 and uses_roles()
    setter = log_in_writer(c, "setter", "Microsoft.KeyVault/vaults/accessPolicies/write")
    assert patch([policy], Authorization=setter) == 403 and uses_roles()
    assert access(c, "dormant")[0] == {GONE: ["get"]} and not c.kluis("vault show --name dormant")["tags"]
    assert patch([policy], If_Match=etag_of(c, "dormant")) == 200 and not uses_roles()
    assert access(c, "dormant")[0] == {SAME: ["list"]}
    c.kluis("vault update --name dormant --enable-rbac-authorization true")
    unchanged = c.management(1).ask("GET", f"{VAULTS}/dormant")["properties"]["accessPolicies"]
    assert patch(unchanged) == 200 and not uses_roles()


def holds(document, part):
    if not isinstance(part, dict):
        return document == part
    return all(holds(document.get(name, {}), value) for name, value in part.items())


def concurrent_patches_all_stay(c):
    def race(connect, path, bodies):
        """Sends the patches at the same time, and checks that the result has all of them."""
        connections = [connect() for _ in bodies]
        for https in connections:
            https.connection.connect()
        with ThreadPoolExecutor(len(bodies)) as pool:
            list(pool.map(lambda https, body: https.ask("PATCH", path, body), connections, bodies))
        document = connections[0].ask("GET", path)
        assert all(holds(document, body) for body in bodies), (path, document)

    def vault():
        return c.vault("busy", 2)

    group = VAULTS.split("/providers")[0]  # Its first two patches also compete to store it.
    c.kluis("vault create --name busy")
    vault().ask("PUT", "/certificates/issuers/outside", {"provider": "Test"})
    for name, issuer in ("signed", "Self"), ("pending", "Unknown"):
        vault().ask("POST", f"/certificates/{name}/create", {"policy": {
            "issuer": {"name": issuer}, "key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=x"}}})
    for n in range(1, 5):
        flags = "enabledForDeployment", "enabledForDiskEncryption", "enabledForTemplateDeployment"
        race(lambda: c.management(2), f"{VAULTS}/busy",
             [{"tags": {"round": str(n)}}, *({"properties": {flag: n % 2 == 1}} for flag in flags)])
        race(lambda: c.management(2), group, [{"tags": {"round": str(n)}}, {"managedBy": str(n)}])
        race(vault, "/certificates/issuers/outside",
             [{"attributes": {"enabled": n % 2 == 0}}, {"credentials": {"account_id": str(n)}},
              {"org_details": {"id": str(n)}}])
        for name in "signed", "pending":
            race(vault, f"/certificates/{name}/policy",
                 [{"x509_props": {"subject": f"CN={n}"}}, {"x509_props": {"validity_months": n}},
                  {"key_props": {"exportable": False}}])


def outdated_previous_values_fail(c):
    https = c.vault("busy", 2)
    https.ask("PUT", "/secrets/one", {"value": "x"})
    https.ask("POST", "/keys/two/create", {"kty": "EC"})
    for path in "/secrets/one", "/keys/two", "/certificates/signed", "/certificates/pending":
        https.ask("PATCH", path, {"tags": {"a": "1", "b": "2"}, "previous": {}})
        for tags in {}, {"a": "1"}, {"a": "1", "b": "3"}:
            assert https.send("PATCH", path, {"tags": {}, "previous": {"tags": tags}})[0] == 412, (path, tags)
        https.ask("PATCH", path, {"tags": {}, "previous": {"tags": {"b": "2", "a": "1"}}})
    for path in "/secrets/one", "/keys/two":
        for date, seconds in ("exp", 4000000000), ("nbf", 1000):
            https.ask("PATCH", path, {"attributes": {date: seconds}, "previous": {}})
            assert https.send("PATCH", path, {"attributes": {date: None}, "previous": {}})[0] == 412


def a_new_version_replaces_only_the_settings_that_were_read(c):
    def write(method, path, body, tag):
        return send(c.vault("busy", 3), method, path, body, If_Match=tag)

    def policy(issuer):
        return {"policy": {"issuer": {"name": issuer}, "key_props": {"kty": "EC", "exportable": True},
                           "x509_props": {"subject": "CN=x"}}}

    https = c.vault("busy", 2)
    https.ask("POST", "/keys/aes/create", {"kty": "oct"})
    https.ask("POST", "/certificates/waits/create", policy("Unknown"))
    unexportable = {"key_props": {"exportable": False}}
    for settings, restriction, request in (
            ("/keys/two", {"key_ops": ["verify"]}, ("POST", "/keys/two/create", {"kty": "EC"})),
            ("/keys/aes", {"key_ops": ["wrapKey"]}, ("PUT", "/keys/aes", {"key": {"kty": "oct", "k": "A" * 43}})),
            *((f"/certificates/{name}/policy", unexportable, ("POST", f"/certificates/{name}/create", policy("Self")))
              for name in ("signed", "waits"))):
        old = etag_at(c.vault("busy", 2), settings)
        assert old, settings
        restricted = https.ask("PATCH", settings, restriction)
        assert [write(*request, tag) for tag in (old, "*", '"0"')] == [412, 400, 400], settings
        now = etag_at(c.vault("busy", 2), settings)
        assert [write(*request, tags) for tags in (f"W/{now}", f"W/{now}, {old}", f"{old}, {now}")] == [412, 412, 400]
        assert https.ask("GET", settings) == restricted
        with ThreadPoolExecutor(4) as pool:
            statuses = sorted(pool.map(lambda tag: write(*request, tag), [etag_at(c.vault("busy", 2), settings)] * 4))
        assert statuses[0] < 300 and statuses[1:] == [412] * 3, (settings, statuses)
    assert write("POST", "/keys/absent/create", {"kty": "EC"}, old) == 412
    assert write("POST", "/certificates/signed/create", policy("Unknown"), old) == 400


def rules_restrict(c):
    for name, commands in (("created", ["create --network-acls-ips 10.1.0.0/16"]),
                           ("updated", ["create", "update --network-acls-ips 10.1.0.0/16"]),
                           ("added", ["create --bypass None", "network-rule add --ip-address 10.1.0.0/16"])):
        for command in commands:
            c.kluis(f"vault {command} --name {name}")
        fails(c, f"secret list --vault-name {name}", FORBIDDEN, "is refused")
    c.kluis("vault create --name staged --default-action Allow --network-acls-ips 10.1.0.0/16")
    c.kluis("vault network-rule add --name staged --ip-address 10.2.0.0/16")
    assert access(c, "staged")[1] == "Allow"
    rules = {"networkAcls": {"ipRules": [{"value": "10.1.0.0/16"}]}}
    assert c.management(2).ask("PATCH", f"{VAULTS}/busy", {"properties": rules})["properties"]["networkAcls"][
        "defaultAction"] == "Allow"
    for name, action in ("created", "Deny"), ("staged", "Allow"), ("fresh", "Allow"):
        answer = c.management(2).ask("PUT", f"{VAULTS}/{name}", {"location": "west", "properties": rules})
        assert answer["properties"]["networkAcls"]["defaultAction"] == action, name

    remove = "vault network-rule remove --name added --ip-address"
    fails(c, f"{remove} 10.0.0.0/8", PARTIAL, "10.1.0.0/16 still admits a part")
    c.kluis("vault network-rule add --name added --ip-address 10.1.2.3 10.1.2.4")
    fails(c, f"{remove} 10.1.2.3", PARTIAL, "10.1.0.0/16 still admits")
    c.kluis(f"{remove} 10.1.0.0/16")


def main():
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.lead(1)
        for test in (a_restore_grants_nothing_that_was_withdrawn, a_withdrawal_during_a_restore_counts,
                     each_run_needs_its_own_consent, a_copy_is_as_strict_as_its_original,
                     leaving_rbac_withdraws_the_roles, a_lost_original_may_have_been_stricter,
                     an_outdated_etag_fails, a_put_is_one_write, concurrent_patches_all_stay,
                     outdated_previous_values_fail, a_new_version_replaces_only_the_settings_that_were_read,
                     rules_restrict,
                     a_put_that_may_not_change_policies_changes_nothing, leaving_rbac_revives_no_replaced_policy):
            test(cluster)


if __name__ == "__main__":
    main()
