"""The scenario for HTTPS: the vault, management, Graph and login hosts.

The requests with a body are those of tests/integration/gateway/members_cases.py.
"""
import json
import os
import re
import urllib.parse

import members_cases as cases
from members_cases import AUTH, KINDS, KV, SOMEONE, TEAM, VAULTS, G, S
from over_rpc import BAD_TEXTS, PASSWORD
from recorder import WEAK_TOKEN
from three_nodes import DOMAIN, SUBSCRIPTION

VAULT = "team.vault"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class Client:
    def __init__(self, recorder):
        self.recorder, self.no_role = recorder, {}

    def send(self, method, path, body=None, host=None, **options):
        """Sends a request that is written for a development node."""
        def adapt(text):
            return text.replace(S, f"/subscriptions/{SUBSCRIPTION}").replace('"local"', '"west"')
        host = host or cases.host_of(path)
        if "api-version" not in path:
            path += f"{'&' if '?' in path else '?'}api-version={'7.5' if host.endswith('vault') else '2023-07-01'}"
        if isinstance(body, dict):
            body = json.loads(adapt(json.dumps(body)))
        if re.search("/(rng|encrypt)", path):
            options["varies"] = r'(?<="value":")[^"]+'
        return self.recorder.request(host, method, adapt(path), body, **options)

    def ask(self, host, method, path, document=None):
        """Takes the place of members_cases.ask()."""
        status, value = self.send(method, path, document, host)
        return cases.Answer(status < 300, status == 400, value, str(value), "")

    def guarded(self, method, path, body=None, host=None):
        """Sends a request from callers who may not make it, and then from the operator."""
        tokens = {"no token": "", "a wrong token": "wrong", "a weak token": WEAK_TOKEN,
                  "no role": self.no_role[(host or cases.host_of(path)).split(".")[-1]]}
        for note, token in tokens.items():
            self.send(method, path, body, host, note=f"with {note}", token=token)
        return self.send(method, path, body, host)[1]

    def pages(self, path):
        page = self.guarded("GET", path)
        while page.get("nextLink"):
            link = urllib.parse.urlsplit(page["nextLink"])
            page = self.send("GET", f"{link.path}?{link.query}", host=cases.host_of(path))[1]

    def form(self, path, **fields):
        body = urllib.parse.urlencode(fields, errors="surrogateescape").encode()
        return self.recorder.request("login", "POST", path, body, " ".join(fields), "", FORM,
                                     varies=r"\b[A-Z0-9]{4}-?[A-Z0-9]{4,5}\b(?=[ \"])")[1]


def logins(client):
    recorder, token = client.recorder, "/adfs/oauth2/v2.0/token"
    created = recorder.call("Principals/Create", {"kind": "service", "name": "no-roles", "with_secret": True})
    recorder.call("Principals/Create", {"kind": "user", "name": "ann@a.example", "password": PASSWORD})
    recorder.wait_for_replicas()
    service = {"grant_type": "client_credentials", "client_id": created["principal"]["app_id"],
               "client_secret": created["secret"]}
    for host in "vault", "management", "graph":
        client.no_role[host] = client.form(token, **service, scope=f"https://{host}.{DOMAIN}/.default")["access_token"]
    client.form("/adfs/oauth2/token", **service, resource=f"https://vault.{DOMAIN}")
    app = {"client_id": SOMEONE, "scope": f"https://graph.{DOMAIN}/.default openid offline_access"}
    user = client.form(token, **app, grant_type="password", username="ann@a.example", password=PASSWORD)
    client.form(token, **app, grant_type="refresh_token", refresh_token=user["refresh_token"])
    for path in "/v1.0/me", "/secrets":
        client.send("GET", path, token=user["access_token"])
    code = client.form("/adfs/oauth2/v2.0/devicecode", **app)["device_code"]
    client.form(token, **app, grant_type="urn:ietf:params:oauth:grant-type:device_code", device_code=code)
    for bad in {"client_secret": "wrong"}, {"grant_type": "x"}, {"scope": "x\0"}, {"client_id": "\udcff"}:
        client.form(token, **app | service | bad)
    for path in ("/sso /sso/none /device /adfs/.well-known/openid-configuration /adfs/discovery/keys /none "
                 "/common/discovery/instance /common/userrealm/ann /adfs/oauth2/authorize").split():
        recorder.request("login", "GET", path, token="")


def bad_documents(value):
    """Yields a description and a document for each bad value of each member."""
    if isinstance(value, dict):
        for name, member in value.items():
            if name == "tags":
                for n in 16, 2000:
                    yield f"{n} tags", {**value, name: {f"k{i}": "" for i in range(n)}}
            if name != "template":
                yield from ((f"{name} {note}", {**value, name: bad}) for note, bad in bad_documents(member))
    elif isinstance(value, list) and value:
        yield "70 times", value[:1] * 70
        yield from ((note, [bad]) for note, bad in bad_documents(value[0]))
    elif isinstance(value, str):
        yield from ((note, text) for note, text in BAD_TEXTS.items() if text)
    else:
        yield "negative", -1


def documents(client):
    """Sends the document of each case. Returns the requests."""
    os.environ["KLUIS_TOKEN_FILE"] = "token"
    cases.ask = client.ask
    cases.request = lambda method, path, document, *look: cases.Request(document, (method, path), cases.looker(look))
    cases.start(None)
    requests = []
    for i, case in enumerate(cases.CASES):
        if not case.command:
            requests.append(request := case.make(f"case{i}"))
            client.guarded(*request.send, request.document)
            request.look()
    return requests


def objects(client):
    for kind, create in zip(KINDS, (cases.new_secret, cases.new_key, cases.new_certificate)):
        live, deleted = f"/{kind}/{kind}", f"/deleted{kind}/{kind}"
        for _ in range(3):
            create(kind)
        client.pages(f"/{kind}?maxresults=3")
        client.pages(f"{live}/versions?maxresults=2&$orderby=created%20desc")
        for tail in ("?maxresults=26", "?$skiptoken=x", "/x%00y", "/x%ff", "/" + "x" * 128, f"/{kind}/{'0' * 32}",
                     f"/{kind}?api-version=7.0", "?api-version=1", f"/{kind}/versions"):
            client.send("GET", f"/{kind}{tail}")
        client.guarded("GET", live)
        client.send("PATCH", live, {"attributes": {"enabled": False}})
        for request in (f"GET {live},HEAD {live},POST {live},POST {live}/backup,DELETE {live},GET {live},GET {deleted},"
                        f"GET /deleted{kind},POST {deleted}/recover,DELETE {live},DELETE {deleted}").split(","):
            client.guarded(*request.split())
    for headers in ({"If-None-Match": "*"}, {"If-Match": "*"}, {"If-Match": f'"{"0" * 32}"'},
                    {"x-ms-client-request-id": SOMEONE}, {"Content-Type": "text/plain"}):
        for _ in range(2):
            client.send("PUT", "/secrets/twice", {"value": "é\n"}, note=str(headers), headers=headers)
    for size in 25600, 25601:
        client.send("PUT", "/secrets/large", {"value": "x" * size})
    cases.new_certificate("pending", "Unknown")
    for request in ("POST /keys/ec/rotate,POST /keys/ec/release,GET /certificates/issuers,GET /crl/none.crl,"
                    "DELETE /certificates/issuers/none,DELETE /certificates/contacts,"
                    "DELETE /certificates/pending/pending").split(","):
        client.guarded(*request.split())
    client.guarded("GET", "/secrets", host="none.vault")


def management(client):
    for path in f"{VAULTS}?$top=2", f"{TEAM}/secrets?$top=4", f"{TEAM}/keys?$top=4":
        client.pages(path)
    for path in (f"/subscriptions /tenants /providers /metadata/endpoints {KV}/operations {S} {S}/locations {G} "
                 f"{S}/resourceGroups {S}/resources {S}{KV}/vaults {TEAM} {TEAM}/keys/ec {TEAM}/keys/ec/versions "
                 f"{TEAM}{AUTH}/roleAssignments {cases.READER} /none").split():
        client.guarded("GET", path, host="management")
    cases.new_vault("gone")
    deleted = f"{S}{KV}/locations/west/deletedVaults/gone"
    for request in (f"DELETE {VAULTS}/gone,GET {S}{KV}/deletedVaults,GET {deleted},POST {deleted}/purge,DELETE {G},"
                    f"DELETE {S}{AUTH}/roleAssignments/{SOMEONE}").split(","):
        client.guarded(*request.split())
    # Release 0.1.0 answers 204 instead of 403 to a caller that may not read roles. gateway_roles tests that refusal.
    client.send("DELETE", f"{S}{AUTH}/roleDefinitions/{SOMEONE}")


def graph(client):
    service, group = cases.new_service("member")["id"], cases.new_principal_group("staff")
    client.send("POST", f"/v1.0/groups/{group}/members/$ref", {"@odata.id": f"https://a/directoryObjects/{service}"})
    for path in "users", "applications", "servicePrincipals", "groups", f"directoryObjects/{service}", "me":
        client.guarded("GET", f"/v1.0/{path}")
    for path in f"groups/{group}/members/{service}/$ref", f"groups/{group}", f"applications/{service}":
        client.guarded("DELETE", f"/v1.0/{path}")
        client.send("GET", f"/v1.0/{path}")


def play(recorder):
    client = Client(recorder)
    recorder.call("Vaults/Create", {"name": "team"})
    client.send("PUT", G, {"location": "west"})
    logins(client)
    requests = documents(client)
    for part in objects, management, graph:
        part(client)
    for request in requests:
        # A certificate has a random length, which moves the column of an error behind it.
        varies = r"column \d+" if re.search("'MI[GHI]", str(request.document)) else None
        for note, document in [*bad_documents(request.document), ("broken JSON", b"{"), ("an array", b"[]"),
                               ("a large body", b" " * 200000)]:
            client.send(*request.send, document, note=f"with {note}", varies=varies)
        client.send(*request.send, note="announcing 1 GB", headers={"Content-Length": "1000000000"})
