"""The JSON documents that kluis accepts, for members.py.

Each case is a function that prepares an object of the given name and returns the request. Its
document has every member that kluis reads, with a value other than the default where there is
one, and the read-only members that clients send back. Paths are patterns such as "/properties/*".
"""
import base64
import collections
import http.client
import json
import os
import socket
import ssl
import subprocess
import uuid

Answer = collections.namedtuple("Answer", "ok refused value text warning")
Request = collections.namedtuple("Request", "document send look")
Case = collections.namedtuple("Case", "name make strict maps varies command exact_case fails")
CASES = []
ALL = ["*"]
# Objects whose member names are data, or that are harmless as a whole.
MAPS = ["*/tags", "/systemData"]
# Members of answers whose values differ between two equal requests.
VARIES = {"created", "updated", "createdAt", "lastModifiedAt", "createdOn", "updatedOn", "x", "y",
          "cer", "csr", "x5t", "x509Thumbprint", "x509ThumbprintHex", "startDateTime", "hint",
          "secretText", "createdDateTime", "timestamp", "duration"}

SUB = "/subscriptions/{subscription}"
GROUP = SUB + "/resourceGroups/{group}"
KV = "/providers/Microsoft.KeyVault"
VAULT = GROUP + KV + "/vaults/{vault}"
AUTH = "/providers/Microsoft.Authorization"
DEPLOYMENT = GROUP + "/providers/Microsoft.Resources/deployments/{name}"
KINDS = ("secrets", "keys", "certificates")

# Routes that read no JSON: they take a form, or nothing.
NO_DOCUMENT = [
    *(f"POST /{kind}/{{name}}/backup" for kind in KINDS),
    *(f"POST /deleted{kind}/{{name}}/recover" for kind in KINDS),
    "POST /secrets/{name}/{version}/rollback",
    "POST /keys/{name}/rotate",
    "POST /keys/{name}/release",  # always refused
    f"POST {SUB}/providers/{{namespace}}/register",
    f"POST {SUB}{KV}/locations/{{location}}/deletedVaults/{{vault}}/purge",
    "POST /{tenant}/oauth2/token",
    "POST /{tenant}/oauth2/authorize",
    "POST /{tenant}/oauth2/devicecode",
    "POST /device",
]
# Files of the command line that parse JSON. Those without a case have no members to drop: every
# member of an imported file is a secret (forms.c), and a query has literals (jmespath_value.c).
PARSERS = {"documents.c", "key.c", "role.c", "trust.c", "forms.c", "jmespath_value.c"}

S = "/subscriptions/00000000-0000-0000-0000-000000000000"
G = S + "/resourceGroups/default"
VAULTS = G + KV + "/vaults"
TEAM = VAULTS + "/team"
SOMEONE = "bbbbbbbb-0000-4000-8000-00000000000b"
TAGS = {"tags": {"a": "b", "A": "c"}}
ATTRIBUTES = {"enabled": False, "nbf": 1700000000, "exp": 4000000000}
connections = {}
shared = {}


# ---- asking

def ask(host, method, path, document=None):
    if host not in connections:
        name = f"{host}.kluis.localhost"
        context = ssl.create_default_context(cafile=os.environ["KLUIS_CA_FILE"])
        plain = socket.create_connection(("127.0.0.1", shared["port"]), timeout=120)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connections[host] = http.client.HTTPConnection(name, shared["port"])
        connections[host].auto_open = False
        connections[host].sock = context.wrap_socket(plain, server_hostname=name)
    version = "7.4" if host == "team.vault" else "2023-07-01"
    join = "&" if "?" in path else "?"
    connections[host].request(
        method, f"{path}{join}api-version={version}",
        None if document is None else json.dumps(document).encode(),
        {"Authorization": "Bearer " + shared["token"], "Content-Type": "application/json"})
    response = connections[host].getresponse()
    text = response.read().decode()
    if response.will_close:
        del connections[host]
    return Answer(response.status < 300, response.status == 400, json.loads(text or "null"), text, "")


def host_of(path):
    return "graph" if path.startswith("/v1.0") else "management" if path.startswith(S) else "team.vault"


def must(method, path, document=None):
    answer = ask(host_of(path), method, path, document)
    assert answer.ok, f"{method} {path}: {answer.text}"
    return answer.value


def looker(paths):
    return lambda: [ask(host_of(path), "GET", path).value for path in paths]


def request(method, path, document, *look):
    return Request(document, lambda d: ask(host_of(path), method, path, d), looker(look))


def command(words, document, *look):
    def send(variant):
        with open("document.json", "w") as file:
            json.dump(variant, file)
        done = subprocess.run(["kluis", *words.split(), "-o", "json"], capture_output=True, text=True)
        warning = "".join(line for line in done.stderr.splitlines() if "warning" in line)
        return Answer(done.returncode == 0, done.returncode != 0, json.loads(done.stdout or "null"),
                      done.stderr, warning)
    return Request(document, send, looker(look))


def openssl(words, data=None):
    return subprocess.run(["openssl", *words.split()], input=data, capture_output=True, check=True).stdout


def b64(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def case(name, strict=(), maps=(), varies=(), exact_case=False, fails=False):
    def add(make):
        CASES.append(Case(name, make, strict, list(maps), varies, name.startswith("kluis "), exact_case, fails))
        return make
    return add


def start(port):
    with open(os.environ["KLUIS_TOKEN_FILE"]) as file:
        shared.update(port=port, token=file.read().strip())
    openssl("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -days 9000"
            " -keyout ca.key -out ca.crt")
    shared["certificate"] = base64.b64encode(openssl("x509 -in ca.crt -outform DER")).decode()
    shared["pfx"] = base64.b64encode(openssl("pkcs12 -export -in ca.crt -inkey ca.key -passout pass:pw")).decode()
    shared["ec"] = must("POST", "/keys/ec/create", {"kty": "EC"})["key"]
    must("PUT", "/keys/aes", {"key": {"kty": "oct", "k": b64(bytes(32))}})


# ---- secrets and keys

SECRET = {"contentType": "text", "attributes": ATTRIBUTES, **TAGS}
ROTATION = {"lifetimeActions": [{"trigger": {"timeAfterCreate": "P90D"}, "action": {"type": "Rotate"}},
                                {"trigger": {"timeBeforeExpiry": "P20D"}, "action": {"type": "Notify"}}],
            "attributes": {"expiryTime": "P2Y", "created": 1, "updated": 1}}
JWK = {"kty": "oct", "k": b64(bytes(32)), "key_ops": ["wrapKey"]}


def new_secret(n):
    must("PUT", f"/secrets/{n}", {"value": "a"})


def new_key(n):
    must("POST", f"/keys/{n}/create", {"kty": "EC"})


@case("PUT /secrets/{name}")
def _(n):
    return request("PUT", f"/secrets/{n}", {"value": "a", **SECRET}, f"/secrets/{n}/versions")


@case("PATCH /secrets/{name}/{version?}")
def _(n):
    new_secret(n)
    return request("PATCH", f"/secrets/{n}", SECRET, f"/secrets/{n}/versions")


@case("POST /keys/{name}/create")
def _(n):
    document = {"kty": "EC", "crv": "P-384", "key_ops": ["sign"], "public_exponent": 65537,
                "attributes": {**ATTRIBUTES, "exportable": False}, **TAGS}
    return request("POST", f"/keys/{n}/create", document, f"/keys/{n}/versions")


@case("PUT /keys/{name}")
def _(n):
    document = {"key": JWK, "Hsm": False, "attributes": ATTRIBUTES, **TAGS}
    return request("PUT", f"/keys/{n}", document, f"/keys/{n}/versions")


@case("PATCH /keys/{name}/{version?}")
def _(n):
    new_key(n)
    return request("PATCH", f"/keys/{n}", {"key_ops": ["sign"], "attributes": ATTRIBUTES, **TAGS}, f"/keys/{n}")


@case("PUT /keys/{name}/rotationpolicy", strict=ALL)
def _(n):
    new_key(n)
    return request("PUT", f"/keys/{n}/rotationpolicy", {"id": "a", **ROTATION}, f"/keys/{n}/rotationpolicy")


PLAIN = {"alg": "A256GCM", "value": b64(b"text"), "aad": b64(b"more")}
WRAP = {"alg": "A256KW", "value": b64(bytes(16))}
DIGEST = {"alg": "ES256", "value": b64(bytes(32))}


def key_use(key, operation, document, varies=()):
    case(f"POST /keys/{{name}}/{operation}", varies=varies)(
        lambda n: request("POST", f"/keys/{key}/{operation}", document()))


def result_of(path, document, *members):
    answer = must("POST", path, document)
    return {**document, **{member: answer[member] for member in members}}


key_use("aes", "encrypt", lambda: PLAIN, ["value", "iv", "tag"])
key_use("aes", "decrypt", lambda: result_of("/keys/aes/encrypt", PLAIN, "value", "iv", "tag"))
key_use("aes", "wrapkey", lambda: WRAP)
key_use("aes", "unwrapkey", lambda: result_of("/keys/aes/wrapkey", WRAP, "value"))
key_use("ec", "sign", lambda: DIGEST, ["value"])
key_use("ec", "verify", lambda: {**result_of("/keys/ec/sign", DIGEST, "value"), "digest": DIGEST["value"]})
case("POST /rng", varies=["value"])(lambda n: request("POST", "/rng", {"count": 8}))


# ---- certificates

POLICY = {
    "id": "a",
    "key_props": {"kty": "EC", "crv": "P-384", "exportable": False, "reuse_key": True},
    "secret_props": {"contentType": "application/x-pem-file"},
    "x509_props": {"subject": "CN=one", "validity_months": 6, "key_usage": ["digitalSignature"],
                   "ekus": ["1.3.6.1.5.5.7.3.1"], "basic_constraints": {"ca": False},
                   "sans": {"dns_names": ["a.example"], "emails": ["a@a.example"], "upns": ["b@a.example"]}},
    "lifetime_actions": [{"trigger": {"days_before_expiry": 9}, "action": {"action_type": "AutoRenew"}},
                         {"trigger": {"lifetime_percentage": 50}, "action": {"action_type": "EmailContacts"}}],
    "issuer": {"name": "Self", "cty": "OV-SSL", "cert_transparency": True},
    "attributes": {"enabled": True, "created": 1, "updated": 1},
}
VERSION = {"attributes": {"enabled": False}, **TAGS}
DATES = ["nbf", "exp", "notBefore", "expires"]
ISSUER = {"provider": "Test", "credentials": {"account_id": "a", "pwd": "b"}, "attributes": {"enabled": False},
          "org_details": {"id": "c", "admin_details": [
              {"first_name": "d", "last_name": "e", "email": "f@a.example", "phone": "1"}]}}


def new_certificate(n, issuer="Self"):
    policy = {"key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=a"}, "issuer": {"name": issuer}}
    return must("POST", f"/certificates/{n}/create", {"policy": policy})


@case("POST /certificates/{name}/create", strict=ALL, varies=DATES)
def _(n):
    document = {"policy": POLICY, "preserveCertOrder": False, **VERSION}
    return request("POST", f"/certificates/{n}/create", document, f"/certificates/{n}")


@case("POST /certificates/{name}/import", strict=ALL)
def _(n):
    document = {"value": shared["pfx"], "pwd": "pw", "policy": {"key_props": {"exportable": False}},
                "attributes": {"enabled": False, "nbf": 1, "exp": 2}, **TAGS}
    return request("POST", f"/certificates/{n}/import", document, f"/certificates/{n}")


@case("PATCH /certificates/{name}/policy", strict=ALL)
def _(n):
    new_certificate(n)
    return request("PATCH", f"/certificates/{n}/policy", POLICY, f"/certificates/{n}/policy")


@case("PATCH /certificates/{name}/{version?}", strict=ALL, varies=DATES)
def _(n):
    new_certificate(n)
    document = {"policy": {"key_props": {"exportable": False}}, **VERSION}
    return request("PATCH", f"/certificates/{n}", document, f"/certificates/{n}")


@case("PATCH /certificates/{name}/pending")
def _(n):
    new_certificate(n, "Unknown")
    path = f"/certificates/{n}/pending"
    return request("PATCH", path, {"cancellation_requested": True}, path)


@case("POST /certificates/{name}/pending/merge", varies=DATES)
def _(n):
    csr = base64.b64decode(new_certificate(n, "Unknown")["csr"])
    signed = openssl("x509 -req -inform DER -outform DER -CA ca.crt -CAkey ca.key -set_serial 2", csr)
    document = {"x5c": [base64.b64encode(signed).decode()], **VERSION}
    return request("POST", f"/certificates/{n}/pending/merge", document, f"/certificates/{n}/pending")


@case("PUT /certificates/contacts")
def _(n):
    document = {"contacts": [{"email": "a@a.example", "name": n, "phone": "1"}]}
    return request("PUT", "/certificates/contacts", document, "/certificates/contacts")


@case("PUT /certificates/issuers/{name}")
def _(n):
    return request("PUT", f"/certificates/issuers/{n}", ISSUER, f"/certificates/issuers/{n}")


@case("PATCH /certificates/issuers/{name}")
def _(n):
    must("PUT", f"/certificates/issuers/{n}", {"provider": "Other"})
    return request("PATCH", f"/certificates/issuers/{n}", ISSUER, f"/certificates/issuers/{n}")


def restore(kind, make):
    @case(f"POST /{kind}/restore", varies=DATES)
    def _(n):
        make(n)
        backup = must("POST", f"/{kind}/{n}/backup")
        must("DELETE", f"/{kind}/{n}")
        must("DELETE", f"/deleted{kind}/{n}")
        return request("POST", f"/{kind}/restore", backup, f"/{kind}/{n}")


for pair in zip(KINDS, (new_secret, new_key, new_certificate)):
    restore(*pair)


# ---- the resource manager

ACCESS = [{"tenantId": SOMEONE, "objectId": SOMEONE, "applicationId": None, "permissions": {
    "keys": ["get"], "secrets": ["list"], "certificates": ["create"], "storage": ["get"]}}]
PROPERTIES = {
    "tenantId": SOMEONE, "vaultUri": "https://a", "provisioningState": "Succeeded", "createMode": "default",
    "sku": {"family": "A", "name": "standard"}, "accessPolicies": ACCESS, "enabledForDeployment": True,
    "enabledForDiskEncryption": True, "enabledForTemplateDeployment": True, "enableSoftDelete": True,
    "softDeleteRetentionInDays": 7, "enablePurgeProtection": True, "enableRbacAuthorization": True,
    "publicNetworkAccess": "Enabled",
    "networkAcls": {"bypass": "AzureServices", "defaultAction": "Allow", "ipRules": [{"value": "10.0.0.0/8"}],
                    "virtualNetworkRules": []},
}
WHOLE_VAULT = {"id": "a", "name": "a", "type": "a", "systemData": {"createdAt": "a"}, "location": "local",
               "properties": PROPERTIES, **TAGS}
ARM_SECRET = {"properties": {"value": "a", "contentType": "text", "attributes": ATTRIBUTES}, **TAGS}
ARM_KEY = {"properties": {"kty": "EC", "curveName": "P-384", "keyOps": ["sign"], "attributes": ATTRIBUTES,
                          "rotationPolicy": ROTATION}, **TAGS}
PERMISSIONS = {"actions": ["Microsoft.KeyVault/vaults/*"], "notActions": ["Microsoft.KeyVault/vaults/delete"],
               "dataActions": ["Microsoft.KeyVault/vaults/secrets/*"],
               "notDataActions": ["Microsoft.KeyVault/vaults/secrets/delete"]}
READER = AUTH + "/roleDefinitions/acdd72a7-3385-48ef-bd42-f606fba81ae7"


def new_vault(n):
    must("PUT", f"{VAULTS}/{n}", {"location": "local", "properties": {"softDeleteRetentionInDays": 7}})


def new_service(n):
    return must("POST", "/v1.0/applications", {"displayName": n})


@case(f"PUT {GROUP}")
def _(n):
    return request("PUT", f"{S}/resourceGroups/{n}", {"location": "local", **TAGS}, f"{S}/resourceGroups/{n}")


@case(f"PATCH {GROUP}")
def _(n):
    must("PUT", f"{S}/resourceGroups/{n}", {"location": "local"})
    return request("PATCH", f"{S}/resourceGroups/{n}", {"managedBy": "a", **TAGS}, f"{S}/resourceGroups/{n}")


@case(f"PUT {VAULT}", strict=ALL)
def _(n):
    return request("PUT", f"{VAULTS}/{n}", WHOLE_VAULT, f"{VAULTS}/{n}")


@case(f"PATCH {VAULT}", strict=ALL)
def _(n):
    new_vault(n)
    return request("PATCH", f"{VAULTS}/{n}", WHOLE_VAULT, f"{VAULTS}/{n}")


@case(f"PUT {VAULT}/accessPolicies/{{operation}}", strict=ALL)
def _(n):
    new_vault(n)
    document = {"id": "a", "location": "local", "properties": {"accessPolicies": ACCESS}}
    return request("PUT", f"{VAULTS}/{n}/accessPolicies/add", document, f"{VAULTS}/{n}")


@case(f"POST {SUB}{KV}/checkNameAvailability")
def _(n):
    return request("POST", f"{S}{KV}/checkNameAvailability", {"name": "team"})


@case(f"PUT {VAULT}/secrets/{{name}}")
def _(n):
    return request("PUT", f"{TEAM}/secrets/{n}", ARM_SECRET, f"/secrets/{n}/versions")


@case(f"PATCH {VAULT}/secrets/{{name}}")
def _(n):
    new_secret(n)
    return request("PATCH", f"{TEAM}/secrets/{n}", ARM_SECRET, f"{TEAM}/secrets/{n}")


@case(f"PUT {VAULT}/keys/{{name}}", strict=["/properties/rotationPolicy*"])
def _(n):
    return request("PUT", f"{TEAM}/keys/{n}", ARM_KEY, f"/keys/{n}/rotationpolicy")


def roles_named(n):
    return [role for role in must("GET", f"{S}{AUTH}/roleDefinitions")["value"]
            if role["properties"]["roleName"] == n]


@case(f"PUT {AUTH}/roleDefinitions/{{id}}", strict=ALL)
def _(n):
    document = {"id": "a", "name": "a", "type": "a", "properties": {
        "roleName": n, "description": "b", "type": "CustomRole", "assignableScopes": [G],
        "permissions": [{**PERMISSIONS, "condition": None}]}}
    return request("PUT", f"{S}{AUTH}/roleDefinitions/{uuid.uuid4()}", document)._replace(
        look=lambda: roles_named(n))


@case(f"PUT {AUTH}/roleAssignments/{{id}}", strict=ALL)
def _(n):
    path = f"{TEAM}{AUTH}/roleAssignments/{uuid.uuid4()}"
    document = {"properties": {"roleDefinitionId": READER, "principalId": new_service(n)["id"],
                               "principalType": "ServicePrincipal", "description": "a", "condition": None}}
    return request("PUT", path, document, path)


def deployment(n):
    """The first resource is harmless: it must not be made when a later one is refused."""
    def resource(kind, name, more):
        return {"type": "Microsoft.KeyVault/" + kind, "apiVersion": "2023-07-01", "name": name, **more}

    vault = {"sku": {"name": "standard"}, "enablePurgeProtection": "[parameters('protect')]"}
    resources = [
        resource("vaults/secrets", f"team/{n}", {"properties": {"value": "[variables('text')]"}}),
        resource("vaults", n, {"location": "local", "properties": vault, "dependsOn": [f"team/{n}"], **TAGS}),
        resource("vaults/accessPolicies", f"{n}/add", {"properties": {"accessPolicies": [
            {"objectId": SOMEONE, "permissions": {"keys": ["get"]}}]}}),
        resource("vaults/keys", f"team/{n}", {"copy": {"name": "once", "count": 1}, "properties": {
            "kty": "EC", "rotationPolicy": {"attributes": {"expiryTime": "P2Y"}}}}),
        resource("vaults/secrets", f"team/{n}-never", {"condition": False}),
    ]
    template = {"$schema": "a", "contentVersion": "1.0.0.0", "variables": {"text": "a"}, "resources": resources,
                "parameters": {"protect": {"type": "bool", "defaultValue": False, "allowedValues": [True, False]}},
                "outputs": {"out": {"type": "string", "value": "a"}}}
    return {"properties": {"mode": "Incremental", "template": template, "parameters": {"protect": {"value": True}}}}


TEMPLATE = "/properties/template"
# A template and its resources refuse an unknown member even if it is empty.
CLOSED = [TEMPLATE, TEMPLATE + "/resources/?"]
for method, tail in (("PUT", ""), ("POST", "/validate")):
    @case(f"{method} {DEPLOYMENT}{tail}", maps=["*/parameters", "*/variables", "*/outputs"],
          strict=[*CLOSED, TEMPLATE + "/resources/[12]/*", "*/rotationPolicy*"])
    def _(n, method=method, tail=tail):
        return request(method, f"{G}/providers/Microsoft.Resources/deployments/{n}{tail}", deployment(n),
                       f"/secrets/{n}", f"{VAULTS}/{n}", f"/keys/{n}/rotationpolicy")


# ---- Graph

LIFE = {"displayName": "a", "startDateTime": "2020-01-02T03:04:05Z", "endDateTime": "2045-01-02T03:04:05Z"}


def key_credentials():
    return [{"@odata.type": "microsoft.graph.keyCredential", "key": shared["certificate"],
             "type": "AsymmetricX509Cert", "usage": "Verify", **LIFE}]


@case("POST /v1.0/applications", strict=ALL)
def _(n):
    document = {"displayName": n, "signInAudience": "AzureADMyOrg", "accountEnabled": False,
                "identifierUris": ["api://a"],
                "keyCredentials": key_credentials()}
    query = f"/v1.0/applications?$filter=displayName%20eq%20'{n}'"
    return request("POST", "/v1.0/applications", document, query)


@case("PATCH /v1.0/applications/{id}", strict=ALL, varies=["endDateTime"])
def _(n):
    path = "/v1.0/servicePrincipals/" + new_service(n)["id"]
    must("POST", path + "/addPassword", {"passwordCredential": {"displayName": "a"}})
    document = {**must("GET", path), "accountEnabled": False, "keyCredentials": key_credentials()}
    return request("PATCH", path, document, path)


@case("POST /v1.0/servicePrincipals", strict=ALL)
def _(n):
    service = new_service(n)
    return request("POST", "/v1.0/servicePrincipals", {"appId": service["appId"], "accountEnabled": False},
                   "/v1.0/applications/" + service["id"])


@case("POST /v1.0/applications/{id}/addPassword", strict=ALL)
def _(n):
    path = "/v1.0/applications/" + new_service(n)["id"]
    return request("POST", path + "/addPassword", {"passwordCredential": LIFE}, path)


@case("POST /v1.0/applications/{id}/removePassword", strict=ALL)
def _(n):
    path = "/v1.0/applications/" + new_service(n)["id"]
    return request("POST", path + "/removePassword", {"keyId": must("POST", path + "/addPassword")["keyId"]}, path)


@case("POST /v1.0/me/changePassword", strict=ALL, fails=True)  # A static token has no password.
def _(n):
    return request("POST", "/v1.0/me/changePassword", {"currentPassword": "the old password", "newPassword": "the new password"})


@case("POST /v1.0/directoryObjects/getByIds")
def _(n):
    return request("POST", "/v1.0/directoryObjects/getByIds", {"ids": [new_service(n)["id"]]})


@case("POST /v1.0/directoryObjects/microsoft.graph.getByIds")
def _(n):
    return request("POST", "/v1.0/directoryObjects/microsoft.graph.getByIds", {"ids": [new_service(n)["id"]]})


@case("POST /v1.0/groups", strict=ALL)
def _(n):
    document = {"displayName": n, "description": "a", "mailNickname": "a", "mailEnabled": False,
                "securityEnabled": True}
    return request("POST", "/v1.0/groups", document, f"/v1.0/groups?$filter=displayName%20eq%20'{n}'")


def new_principal_group(n):
    return must("POST", "/v1.0/groups", {"displayName": n})["id"]


@case("POST /v1.0/groups/{id}/members/$ref", strict=ALL)
def _(n):
    path = f"/v1.0/groups/{new_principal_group(n)}/members"
    return request("POST", path + "/$ref", {"@odata.id": "https://a/directoryObjects/" + new_service(n)["id"]}, path)


@case("POST /v1.0/directoryObjects/{id}/checkMemberGroups")
def _(n):
    path = f"/v1.0/directoryObjects/{new_service(n)['id']}/checkMemberGroups"
    return request("POST", path, {"groupIds": [new_principal_group(n)]})


# ---- the command line

@case("kluis certificate create", strict=ALL, varies=DATES)
def _(n):
    return command(f"certificate create --vault-name team -n {n} --policy @document.json", POLICY,
                   f"/certificates/{n}/policy")


@case("kluis key rotation-policy update", strict=ALL)
def _(n):
    new_key(n)
    return command(f"key rotation-policy update --vault-name team -n {n} --value @document.json",
                   {"id": "a", **ROTATION}, f"/keys/{n}/rotationpolicy")


def role_file(name, document):
    case(name, strict=ALL)(lambda n: command("role definition create --role-definition @document.json",
                                             document(n))._replace(look=lambda: roles_named(n)))


role_file("kluis role definition create, as PowerShell writes it", lambda n: {
    "Name": n, "Description": "a", "IsCustom": True, "AssignableScopes": [G], **PERMISSIONS})
role_file("kluis role definition create, as az shows it", lambda n: {
    "roleName": n, "roleType": "CustomRole", "assignableScopes": [G], "permissions": [PERMISSIONS]})


@case("kluis key import --pem-file", strict=ALL, exact_case=True)
def _(n):
    return command(f"key import --vault-name team -n {n} --pem-file document.json", JWK, f"/keys/{n}")


# The node has no HSM token, so this import fails. The warnings come before that.
@case("kluis key import --byok-file", exact_case=True, fails=True)
def _(n):
    blob = {"schema_version": "1.0.0", "ciphertext": "AAAA", "generator": "a",
            "header": {"kid": "https://a/keys/ec", "alg": "dir", "enc": "CKM_RSA_AES_KEY_WRAP"}}
    return command(f"key import --vault-name team -n {n} --kty RSA-HSM --byok-file document.json", blob)


@case("kluis trust set", exact_case=True, varies=["jwks"])
def _(n):
    key = {"kid": "a", "use": "sig", **{name: shared["ec"][name] for name in ("kty", "crv", "x", "y")}}
    return command("trust set --name one --issuer https://a.example --audience a --jwks document.json",
                   {"keys": [key]})
