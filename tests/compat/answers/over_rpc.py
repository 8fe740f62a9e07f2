"""The scenario for the RPC interface.

The first call of each method is preceded by the same call from callers who may not make it. At the end, it is
repeated with a bad value in each field.
"""
import itertools
import json
import os
from pathlib import Path

from members_cases import SOMEONE, b64, openssl
from recorder import FOLLOWER, SPARE_TOKENS, WEAK_TOKEN
from three_nodes import SUBSCRIPTION

TEAM = {"vault": "team"}
TAGS = [{"key": "b", "value": "é\"\\"}, {"key": "a", "value": ""}]
DATES = {"not_before_s": 1700000000, "expires_s": 4000000000}
POLICY = {"issuer": "Self", "key_type": "EC", "subject": "CN=a.example", "dns_names": ["a.example"],
          "content_type": "application/x-pem-file", "validity_months": 1,
          "actions": [{"action": "AutoRenew", "percent": 80}]}
PASSWORD = "correct horse battery staple"
BAD_TEXTS = {"empty": "", "with a zero byte": "x\0y", "not UTF-8": "x\udcff", "long": "x" * 1100}
# The status of a node consists of measurements and its version. The measurements of a clock may be absent.
VARIES = {"Cluster/Status": r'"groups":\[\{.*\}|(?<="uptime_ms":)\d+|(,"clock_\w+":\d+)*,(?="certificate_ends_ms")'
                            r'|(?<="version":")0\.\d+\.\d+',
          "Cluster/ConfirmTime": r'"clock":\{.*?\}', "Cluster/Digest": r'"applied_index":\d+|"records":\d+',
          "Cluster/BackupRead": r'"records":\d+', "Webhooks/Test": r"after \d+ ms"}


class Caller:
    def __init__(self, recorder):
        self.recorder, self.first_requests = recorder, {}
        service = self.once("Principals/Create", kind="service", name="no-roles", with_secret=True)
        login = self.once("Identity/Token", client_id=service["principal"]["app_id"], secret=service["secret"])
        self.tokens = {"no token": "", "a wrong token": "wrong", "a weak token": WEAK_TOKEN,
                       "no role": login["access_token"]}
        recorder.wait_for_replicas()

    def once(self, method, **request):
        """Makes a call without variants."""
        return self.recorder.call(method, request, varies=VARIES.get(method))

    def refusals(self, method, request):
        for note, token in self.tokens.items():
            self.recorder.call(method, request, f"with {note}", token=token)
        self.recorder.call(method, {}, "with a malformed payload", payload=b"\x0a\x7f")

    def guarded(self, method, **request):
        """Makes a call whose fields must not be varied, because a success would start background work."""
        self.refusals(method, request)
        return self.once(method, **request)

    def __call__(self, method, **request):
        if method not in self.first_requests:
            self.first_requests[method] = request
            self.refusals(method, request)
        return self.once(method, **request)

    def pages(self, method, **request):
        self(method, **request)
        page = self(method, **request, page_size=1)
        while "next_page_token" in page:
            page = self(method, **request, page_size=2, page_token=page["next_page_token"])


def vaults(call):
    call("Subscriptions/Set", id=SUBSCRIPTION, name="main")
    call("Subscriptions/SetGroup", group={"subscription": SUBSCRIPTION, "name": "g", "location": "west", "tags": TAGS})
    call.pages("Subscriptions/List")
    call.pages("Subscriptions/ListGroups", subscription=SUBSCRIPTION)
    call("Subscriptions/DeleteGroup", subscription=SUBSCRIPTION, name="g")
    for name in "team", "other", "gone", "team":
        call("Vaults/Create", name=name, retention_days=7, tags=TAGS)
    call("Vaults/Update", name="other", set_tags=True, tags=TAGS[:1])
    call("Vaults/Update", name="team", set_version_deletion=True, version_deletion=True)
    call("Vaults/CreateWithFirewall", name="walled", firewall={"default_action": "Deny", "ip_rules": ["10.0.0.0/8"]})
    call.once("Secrets/List", vault="walled")
    call("Vaults/UpdateWithFirewall", name="walled", firewall={"settings": {"ip_rules": ["127.0.0.1"]}})
    call.once("Secrets/List", vault="walled")
    call.pages("Vaults/List")
    call("Vaults/ListSkip")
    call("Vaults/Random", name="team", count=32)
    call("Vaults/HsmUsage", **TEAM)
    for verb in "Get", "Delete", "Get", "Create", "GetDeleted", "Recover", "Purge", "Delete":
        call(f"Vaults/{verb}", name="gone")
    call.pages("Vaults/ListDeleted")
    call("Vaults/Purge", name="gone")
    call("Vaults/Create", name="careful", purge_approvals=2)
    for verb in "Set", "Delete", "Purge":
        call.once(f"Secrets/{verb}", vault="careful", name="s")
    call.pages("Purges/List", vault="careful")


def life_cycle(call, kind, create, **content):
    service = f"{kind.title()}s"
    kept, gone = ({**TEAM, "name": f"{kind}{suffix}"} for suffix in ("", "-gone"))
    versions = [call(f"{service}/{create}", **which, **content, tags=TAGS)[kind]["version"]
                for which in (kept, kept, kept, gone)]
    for enabled in False, True:
        call(f"{service}/Update", **kept, set_enabled=True, enabled=enabled, set_tags=True, tags=TAGS[:1])
        call(f"{service}/Get", **kept)
    call.pages(f"{service}/List", **TEAM)
    call.pages(f"{service}/ListVersions", **kept, newest_first=True)
    call(f"{service}/ListVersions", **kept)
    for verb in "Get", "DeleteVersion", "Get", "RecoverVersion", "DeleteVersion":
        call(f"{service}/{verb}", **kept, version=versions[0])
    call.pages(f"{service}/ListDeletedVersions", **kept)
    call(f"{service}/PurgeVersion", **kept, version=versions[0])
    blob = call(f"{service}/Backup", **gone)["blob"]
    call("Backups/Check", blob=blob)
    for verb in "Purge", "Delete", "Get", "Update", "Backup", "GetDeleted", "Recover", "Delete":
        call(f"{service}/{verb}", **gone)
    call(f"{service}/{create}", **gone, **content)
    call.pages(f"{service}/ListDeleted", **TEAM)
    call(f"{service}/Purge", **gone)
    for data in blob, blob, blob[:-1]:
        call(f"{service}/Restore", **TEAM, blob=data)
    call(f"{service}/Delete", **gone)
    call(f"{service}/PurgeWithBackups", **gone)
    call(f"{service}/Restore", **TEAM, blob=blob)
    for revocation in call("Backups/ListRevocations", subscription=SUBSCRIPTION)["revocations"]:
        call("Backups/DeleteRevocation", subscription=SUBSCRIPTION, id=revocation["id"])


def secrets(call):
    life_cycle(call, "secret", "Set", value=b"plain\0\xff", content_type="text", **DATES)
    secret = {**TEAM, "name": "conditional", "value": b"plain"}
    version = call("Secrets/SetIf", **secret, if_missing=True)["secret"]["version"]
    request_id = os.urandom(16)
    for _ in range(2):
        call("Secrets/SetIf", **secret, if_version=version)
        call.recorder.call("Secrets/Set", secret, "with a repeated request id", request_id=request_id)
    for size in 25600, 25601:
        call("Secrets/Set", **TEAM, name="large", value=bytes(size))
    for envelope in {"expires_ms": 1}, {"deadline_ms": 60001}, {"consistency": 9}, {"metadata": TAGS * 9}:
        call.recorder.call("Secrets/Set", secret, str(envelope), **envelope)
    call.once("Secrets/Unknown")


def keys(call):
    life_cycle(call, "key", "Create", key_type="EC", curve="P-256", **DATES)
    key, aes = {**TEAM, "name": "key"}, {**TEAM, "name": "aes"}
    call("Keys/Import", **TEAM, name="imported", file=Path("ca.key").read_bytes())
    call("Keys/ImportHsm", **TEAM, name="hsm", key_hsm=b"{}", key_type="EC-HSM")
    call("Keys/SetPolicy", **key,
         policy={"expires_after": "P2Y", "actions": [{"action": "Rotate", "after_create": "P90D"}]})
    call("Keys/GetPolicy", **key)
    call("Keys/Rotate", **key)
    digest = {**key, "algorithm": "ES256", "digest": bytes(32)}
    call("Keys/Verify", **digest, **call("Keys/Sign", **digest))
    call("Keys/Create", **aes, key_type="oct", key_size=256)
    for there, back, algorithm in ("Encrypt", "Decrypt", "A256GCM"), ("WrapKey", "UnwrapKey", "A256KW"):
        result = call(f"Keys/{there}", **aes, algorithm=algorithm, value=b"plain" * 8)
        call(f"Keys/{back}", **aes, algorithm=algorithm, **result)


def certificates(call):
    life_cycle(call, "certificate", "Create", policy=POLICY)
    own, pending, root = ({**TEAM, "name": name} for name in ("certificate", "pending", "root"))
    call("Certificates/SetPolicy", **own, policy={**POLICY, "emails": ["a@a.example"]})
    for method in "Certificates/GetPolicy", "Secrets/Get", "Keys/Get", "Secrets/Delete", "Keys/Rotate":
        call(method, **own)
    pem = Path("ca.key").read_bytes() + Path("ca.crt").read_bytes()
    call("Certificates/Import", **TEAM, name="foreign", file=pem)
    call("Certificates/Create", **root, policy={"issuer": "Self", "key_type": "EC", "subject": "CN=root", "ca": True,
                                                "not_exportable": True, "validity_months": 24})
    csr = call("Certificates/Create", **pending, policy={**POLICY, "issuer": "Unknown"})["request"]["csr"]
    call.pages("Certificates/ListRequests", **TEAM)
    call("Certificates/Merge", **pending, files=[openssl("x509 -req -inform DER -CA ca.crt -CAkey ca.key", csr)])
    call("Certificates/Create", **pending, policy={**POLICY, "issuer": "Unknown"})
    for verb in "Get", "Cancel", "Delete", "Get":
        call(f"Certificates/{verb}Request", **pending)
    call("Contacts/Set", **TEAM, contacts=[{"email": "a@a.example", "name": "A", "phone": "1"}])
    call("Contacts/Get", **TEAM)
    call("Contacts/Delete", **TEAM)
    call("Issuers/Set", **TEAM, name="outer", provider="Test", account_id="a", password="b", organization="c",
         administrators=[{"first_name": "d", "last_name": "e", "email": "f@a.example", "phone": "1"}])
    call("Issuers/Set", **TEAM, name="inner", provider="Kluis", ca="root", dns_names=["a.example"], max_lifetime="P90D")
    call.pages("Issuers/List", **TEAM)
    for verb in "Get", "Delete", "Get":
        call(f"Issuers/{verb}", **TEAM, name="outer")
    call("Certificates/Create", **TEAM, name="leaf", policy={**POLICY, "issuer": "inner"})
    call("Certificates/Revoke", **root, certificate="leaf", reason="keyCompromise")
    call("Certificates/GetCrl", **root)


def access(call):
    service = call("Principals/Create", kind="service", name="app")["principal"]
    who = service["id"]
    added = call("Principals/AddCredential", id=who, name="second")
    call("Principals/Get", id=who)
    call("Principals/List")
    call("PrincipalGroups/Create", name="staff", description="All")
    call("PrincipalGroups/AddMember", group="staff", member=who)
    call("PrincipalGroups/Get", group="staff")
    call("PrincipalGroups/ListMembers", group="staff")
    call("PrincipalGroups/List", member=who)
    role = {"name": "Getter", "data_actions": ["Microsoft.KeyVault/vaults/secrets/*"], "assignable_scopes": ["/"]}
    role = call("Roles/SetDefinition", role=role)["role"]
    call("Roles/SetLimitedDefinition", role={**role, "assignable_scopes": [f"/subscriptions/{SUBSCRIPTION}"]})
    call.guarded("Roles/ListDefinitions", page_size=100)
    assignment = call("Roles/Assign", principal_id=who, role="Reader", scope="/")["assignment"]
    call("Roles/ListAssignments", principal_id=who)
    call("AccessPolicies/Set", **TEAM, policies=[{"principal_id": who, "secrets": ["get", "list"], "keys": ["sign"]}])
    call("AccessPolicies/List", **TEAM)
    token = call.once("Identity/Token", client_id=service["app_id"], secret=added["secret"])["access_token"]
    call("Identity/Whoami")
    call.recorder.wait_for_replicas()
    for method, request in call.first_requests.items():
        call.recorder.call(method, request, "as a reader with an access policy", token=token)
    call("AccessPolicies/Delete", **TEAM, principal_id=who)
    call("Roles/Unassign", id=assignment["id"])
    call("Roles/DeleteDefinition", id=role["id"])
    call("PrincipalGroups/RemoveMember", group="staff", member=who)
    call("PrincipalGroups/Delete", group="staff")
    call("Principals/RemoveCredential", id=who, credential_id=added["credential"]["id"])
    call("Principals/Update", id=who, set_disabled=True, disabled=True)
    call.recorder.wait_for_replicas()
    call.recorder.call("Vaults/List", {}, "as a disabled principal", token=token)
    call("Principals/Delete", id=who)


def logins(call):
    """Makes few failed logins, because their throttling depends on time."""
    key = call("Keys/Get", **TEAM, name="key")["key"]
    jwks = json.dumps({"keys": [{"kid": "a", "kty": "EC", "crv": "P-256", "x": b64(key["x"]), "y": b64(key["y"])}]})
    call.guarded("Trust/Set", issuer={"name": "corp", "issuer": f"https://{call.recorder.closed_address}",
                                      "audience": "a", "jwks": jwks})
    call.pages("Trust/List")
    call("Trust/Delete", name="corp")
    call("Principals/Create", kind="user", name="ann@a.example", password=PASSWORD)
    codes = call.once("Identity/DeviceCode", app=SOMEONE)
    call.once("Identity/FindDeviceCode", user_code=codes["user_code"])
    call.once("Identity/Authorize", name="ann@a.example", password=PASSWORD, user_code=codes["user_code"])
    login = call.once("Identity/Token", app=SOMEONE, device_code=codes["device_code"])
    call.once("Identity/Token", app=SOMEONE, refresh_token=login["refresh_token"])
    for password in PASSWORD, "wrong":
        call.once("Identity/UserToken", client_id="ann@a.example", password=password)
    for verb in "Keys", "Providers", "SignOnBegin", "SignOnRedeem", "SignOnEnd":
        call.once(f"Identity/{verb}")


def backups_and_feeds(call):
    other = {"vault": "other"}
    call("Secrets/Set", **other, name="s", value=b"plain")
    begun = call.guarded("Backups/Begin", **other)
    head, cursor, parts = begun["head"], begun["cursor"], b""
    call.recorder.wait_for_replicas()  # A follower serves the reads once it has applied the beginning.
    while cursor:
        read = call("Backups/Read", **other, head=head, cursor=cursor)
        cursor, parts = read.get("cursor"), parts + read["parts"]
    call("Backups/End", **other, head=head)
    Path("other.vault").write_bytes(head + parts)
    call.recorder.shell("kluis vault restore --file other.vault --name restored")
    call("Vaults/Create", name="begun")
    first_part = parts[:36 + int.from_bytes(parts[:4], "big")]  # See common/formats/archive.h.
    call.guarded("Backups/Restore", vault="begun", head=head, part=first_part)
    call("Events/List", **TEAM, page_size=10)
    call.guarded("Audit/List", **other, page_size=2)
    call.guarded("Webhooks/Create", **other, name="hook", url=f"https://{call.recorder.closed_address}/a?b",
                 secret="s" * 32)
    call.guarded("Webhooks/List", **other)
    call.guarded("Webhooks/Test", **other, name="hook")
    call("Webhooks/Delete", **other, name="hook")


def bad_values(schema, kind, request):
    """Yields a description and a request for each bad value of each field."""
    for name, field in schema.messages[kind].items():
        nested = field.type in schema.messages
        if nested and name in request:
            values = dict(bad_values(schema, field.type, request[name][0] if field.repeated else request[name]))
        else:
            values = {"string": BAD_TEXTS, "bytes": {"empty": b"", "long": bytes(3000)},
                      "uint32": {"huge": 2**32 - 1}, "uint64": {"huge": 2**64 - 1}}.get(field.type, {})
        for note, value in values.items():
            if value or name in request:
                yield f"{name} {note}", {**request, name: [value] if field.repeated else value}
        if field.repeated:
            for n in 70, 2000:
                items = [{"key": f"k{i}"} if field.type == "Tag" else {} if nested else "x" for i in range(n)]
                yield f"{n} {name}", {**request, name: items}


def bad_input(call):
    recorder = call.recorder
    for (method, request), token in zip(call.first_requests.items(), itertools.cycle(SPARE_TOKENS)):
        kind = recorder.schema.methods[method][0]
        for note, bad in bad_values(recorder.schema, kind, request):
            recorder.call(method, bad, f"with {note}", token=token)
        recorder.call(method, request, "without a request id", request_id=b"")
        recorder.call(method, request, "with a quorum", consistency=1)
        for size in 5000, 70000, 300000:
            recorder.call(method, {}, f"with {size} zero bytes", payload=bytes(size), token=token)
    recorder.wait_for_replicas()
    for method, request in call.first_requests.items():
        for consistency in 0, 2:
            recorder.call(method, request, f"not forwarded, consistency {consistency}", node=FOLLOWER, forward=False,
                          consistency=consistency)


def administration(call):
    recorder = call.recorder
    proof = recorder.kluisd("--operator-token", "seal").strip()
    for method in recorder.schema.methods:
        if method.startswith("Internal/"):
            call.guarded(method)
    for method in ("Health/Check Discovery/Nodes Cluster/Status Cluster/Digest Cluster/Upgrade Cluster/ConfirmTime "
                   "Cluster/AddNode Regions/List Moves/List Moves/ListCopies Seal/Status Seal/Unseal").split():
        call.guarded(method)
    for verb in "ReplaceNode", "PromoteNode", "RemoveNode", "Drain":
        call.guarded(f"Cluster/{verb}", node_id=9)
    call.once("Cluster/Drain", node_id=3, undrain=True)
    call.guarded("Cluster/Transfer", group=1, to_node_id=1)
    call.guarded("Regions/Change", action="update", name="west", shards=2, dry_run=True)
    for verb in "Start", "Show", "Cancel", "Resolve":
        call.guarded(f"Moves/{verb}", **TEAM)
    backup_id = os.urandom(16)
    begun = call.guarded("Cluster/BackupBegin", id=backup_id)
    recorder.wait_for_replicas()
    call.guarded("Cluster/BackupRead", head=begun["head"], cursor=begun["cursor"])
    call.guarded("Cluster/BackupEnd", id=backup_id)
    call.guarded("Recovery/ExportForVault", **TEAM, with_file=True)
    call.guarded("Recovery/Import", file=call.guarded("Recovery/Export", with_file=True)["file"], proof=proof)
    call.guarded("Identity/FirstAdministrator", name="first")
    recorder.call("Identity/FirstAdministrator", {"name": "first"}, token=proof)
    call.guarded("Seal/VaultKey", name="other")
    call.guarded("Seal/Retire", id="0" * 32, proof=proof)
    call.guarded("Seal/Reseal", provider="file", proof=proof)
    call.guarded("Identity/RotateKey")
    call.guarded("Seal/Rotate", backup_key=True)
    call.guarded("Seal/RotateVault", name="other")


def play(recorder):
    openssl("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -days 900"
            " -keyout ca.key -out ca.crt")
    call = Caller(recorder)
    for part in vaults, secrets, keys, certificates, access, logins, backups_and_feeds:
        part(call)
    if recorder.node != FOLLOWER:  # This part takes longest, and a follower forwards a payload unchanged.
        bad_input(call)
    administration(call)
