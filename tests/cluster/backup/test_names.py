"""test_names.py KLUISD KLUIS: tests that a vault does not prune the backups of another vault with
the same name, and that HTTPS listings hide the objects that the caller may not list.
"""
import contextlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.parse
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import PATIENCE_S, free_ports, run, until  # noqa: E402

KLUISD, KLUIS = map(os.path.realpath, sys.argv[1:3])
RPC_PORT, HTTPS_PORT = free_ports(2)
DOMAIN = "kluis.localhost"
HOME, OTHER = "00000000-0000-0000-0000-000000000000", "11111111-1111-1111-1111-111111111111"
VAULTS = "providers/Microsoft.KeyVault/vaults"
TEAM = f"/subscriptions/{HOME}/resourceGroups/team"
HIDDEN = "hidden"  # Part of every name that the callers may not list.
ENV = {"PATH": os.environ["PATH"], "KLUIS_ENDPOINT": f"127.0.0.1:{RPC_PORT}", "KLUIS_CA_FILE": "node/ca.crt",
       **{name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}}
ADMIN = {"KLUIS_TOKEN_FILE": "node/admin.token"}
CONNECTIONS = {}


def kluis(command, *words, who=ADMIN):
    return json.loads(run(KLUIS, *command.split(), *words, "-o", "json", env=ENV | who) or "null")


def service(name, role=None, scope=None):
    """Creates a principal and returns the environment that logs it in."""
    made = kluis(f"principal create --name {name}")
    if role:
        kluis(f"role assignment create --assignee {made['appId']} --scope {scope} --role", role)
    return {"KLUIS_CLIENT_ID": made["appId"], "KLUIS_CLIENT_SECRET": made["password"]}


@contextlib.contextmanager
def node():
    with tempfile.TemporaryDirectory(prefix="kluis-") as directory:
        os.chdir(directory)
        ENV["HOME"] = directory
        with open("node.log", "w") as log:
            process = subprocess.Popen([KLUISD, "--dev", "--dir", f"{directory}/node", "--listen", ENV["KLUIS_ENDPOINT"],
                                        "--https", f"127.0.0.1:{HTTPS_PORT}"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            for command in ("vault", "principal"):
                until("the node to serve", lambda: subprocess.run(
                    [KLUIS, command, "list"], env=ENV | ADMIN, capture_output=True).returncode == 0)
            yield
        finally:
            process.kill()
            process.wait()
            os.chdir("/")


def backdate(file, year):
    """Renames a backup and its origin file."""
    name = f"team-{year}0101T000000Z.vault"
    Path(f"backups/.origin-{file.name}.json").rename(f"backups/.origin-{name}.json")
    return file.rename(f"backups/{name}")


def back_up(year=None, who=ADMIN):
    """Backs up the vault "team" and returns the file. With a year, the file is renamed to look that old."""
    file = Path(kluis("backup run team --directory backups", *([] if year else ["--keep", "2"]), who=who)[-1]["file"])
    return backdate(file, year) if year else file


def replace_vault(subscription):
    kluis("vault delete --name team")
    kluis("vault purge --name team")
    kluis(f"vault create --name team --subscription {subscription}")


def backups_of_namesakes_stay():
    Path("backups").mkdir()
    kluis(f"vault create --name team --subscription {OTHER}")
    foreign = [back_up(2001)]
    replace_vault(HOME)
    foreign += [back_up(2002), back_up(2003)]
    unnamed = back_up(2004).rename("unnamed")
    replace_vault(HOME)
    oldest, older = back_up(2010), back_up(2011)

    # A killed run has left a backup of the earlier vault, and others have the name that the new one would get.
    kept = {file: file.read_bytes() for file in foreign}
    leftover = unnamed.rename("backups/.kluis-team").read_bytes()
    for second in range(20):
        file = Path(time.strftime("backups/team-%Y%m%dT%H%M%SZ.vault", time.gmtime(time.time() + second)))
        kept[file] = foreign[0].read_bytes()
        file.write_bytes(kept[file])
    newest = back_up()
    assert all(file.exists() and file.read_bytes() == content for file, content in kept.items()), "a namesake's backup is gone"
    assert leftover in [file.read_bytes() for file in Path("backups").glob("*.vault")], "the leftover is gone"
    assert not oldest.exists() and older.exists() and newest.exists(), sorted(os.listdir("backups"))

    # Pruning also works for a caller who may back up the vault but not read its properties.
    who = service("backup")
    kluis(f"vault set-policy --name team --spn {who['KLUIS_CLIENT_ID']} --secret-permissions backup "
          "--key-permissions backup --certificate-permissions backup")
    backdate(newest, 2012)
    back_up(who=who)
    assert not older.exists() and all(file.exists() for file in foreign), sorted(os.listdir("backups"))


def https(host, method, path, body=None, headers=None):
    """Returns the status and the text of the response."""
    if host not in CONNECTIONS:
        name = f"{host}.{DOMAIN}"
        plain = socket.create_connection(("127.0.0.1", HTTPS_PORT), PATIENCE_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        CONNECTIONS[host] = http.client.HTTPConnection(name, HTTPS_PORT)
        CONNECTIONS[host].auto_open = False
        CONNECTIONS[host].sock = ssl.create_default_context(cafile="node/ca.crt").wrap_socket(plain, server_hostname=name)
    CONNECTIONS[host].request(method, path, body, headers or {})
    response = CONNECTIONS[host].getresponse()
    if response.will_close:
        del CONNECTIONS[host]
    return response.status, response.read().decode()


def tokens_of(who):
    """Returns an access token for each kind of host."""
    if who is ADMIN:
        return dict.fromkeys(("management", "graph", "vault"), Path("node/admin.token").read_text().strip())
    form = {"grant_type": "client_credentials", "client_id": who["KLUIS_CLIENT_ID"], "client_secret": who["KLUIS_CLIENT_SECRET"]}
    return {kind: json.loads(https("login", "POST", "/common/oauth2/v2.0/token",
                                   urllib.parse.urlencode(form | {"scope": f"https://{kind}.{DOMAIN}/.default"}),
                                   {"Content-Type": "application/x-www-form-urlencoded"})[1])["access_token"]
            for kind in ("management", "graph", "vault")}


def send(tokens, host, method, path, body=None):
    kind = host.split(".")[-1]
    version = {"management": "?api-version=2023-07-01", "vault": "?api-version=7.4", "graph": ""}[kind]
    return https(host, method, path + version, body and json.dumps(body),
                 {"Authorization": f"Bearer {tokens[kind]}", "Content-Type": "application/json"})


def listings():
    """Yields the host and path of every listing."""
    for scope in ("", f"/subscriptions/{HOME}", f"/subscriptions/{OTHER}", TEAM, f"{TEAM}/{VAULTS}/mine"):
        for kind in ("roleAssignments", "roleDefinitions"):
            yield "management", f"{scope}/providers/Microsoft.Authorization/{kind}"
    for subscription in (HOME, OTHER):
        for rest in ("resources", "resourceGroups", VAULTS, "providers/Microsoft.KeyVault/deletedVaults",
                     "resourceGroups/team/resources", f"resourceGroups/team/{VAULTS}"):
            yield "management", f"/subscriptions/{subscription}/{rest}"
    for path in ("/tenants", "/subscriptions", "/providers/Kluis.Cluster/status", f"{TEAM}/{VAULTS}/mine",
                 f"{TEAM}/{VAULTS}/mine/secrets", f"{TEAM}/{VAULTS}/mine/keys"):
        yield "management", path
    for kind in ("users", "servicePrincipals", "applications"):
        yield "graph", f"/v1.0/{kind}"
    for kind in ("secrets", "keys", "certificates", "deletedsecrets", "deletedkeys", "deletedcertificates",
                 "certificates/issuers", "auditrecords"):
        yield "mine.vault", f"/{kind}"


def listings_showing(who, texts):
    CONNECTIONS.clear()  # The node may have closed those that were idle.
    tokens, found = tokens_of(who), []
    for host, path in listings():
        status, answer = send(tokens, host, "GET", path)
        assert status in ((200,) if who is ADMIN else (200, 403)), f"{host} {path}: {status} {answer}"
        if any(text in answer or text.encode().hex() in answer for text in texts):
            found.append(f"{host} {path}")
    return found


def listings_hide_names():
    admin = tokens_of(ADMIN)
    location = kluis("vault create --name mine --resource-group team --enable-rbac-authorization")["location"]
    for group in (TEAM, f"/subscriptions/{OTHER}/resourceGroups/{HIDDEN}-group"):
        assert send(admin, "management", "PUT", group, {"location": location})[0] < 300
    for name in ("live", "deleted"):
        kluis(f"vault create --name {HIDDEN}-{name} --subscription {OTHER} --resource-group team")
        kluis(f"secret set --vault-name mine --name {HIDDEN}-{name} --value x")
    kluis(f"vault delete --name {HIDDEN}-deleted")
    kluis(f"secret delete --vault-name mine --name {HIDDEN}-deleted")
    service(f"{HIDDEN}-principal", "Reader", f"/subscriptions/{OTHER}")
    texts = [HIDDEN, kluis("principal list --query", f"[?contains(to_string(@), '{HIDDEN}')].id")[0]]
    assert len(listings_showing(ADMIN, texts)) >= 12
    for role, scope in ((None, None), ("Owner", f"/subscriptions/{HOME}"), ("Reader", TEAM),
                        ("Key Vault Administrator", f"{TEAM}/{VAULTS}/mine/secrets/db")):
        leaks = listings_showing(service("caller", role, scope), texts)
        assert not leaks, f"{role} at {scope} sees {leaks}"


with node():
    listings_hide_names()
    backups_of_namesakes_stay()
