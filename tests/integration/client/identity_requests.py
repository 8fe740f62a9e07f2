"""Sends requests to the managed identity endpoint for test_identity.sh. The arguments name the checks to run."""
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import time
import urllib.parse

URL = urllib.parse.urlsplit(os.environ["IDENTITY_ENDPOINT"])
SECRET = os.environ["IDENTITY_HEADER"]
VAULT = "https://vault.kluis.localhost"
PATIENCE_S = 60
assert URL.hostname == "127.0.0.1"


def connect():
    return socket.create_connection((URL.hostname, URL.port), PATIENCE_S)


def send(*parts):
    with connect() as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for part in parts:
            connection.sendall(part.encode())
        response = http.client.HTTPResponse(connection)
        response.begin()
        return response.status, json.load(response)


def ask(secret=SECRET, method="GET", path=URL.path, **changes):
    query = urllib.parse.urlencode({"api-version": "2019-08-01", "resource": VAULT, **changes})
    header = "" if secret is None else f"x-identity-header: {secret}\r\n"
    return send(f"{method} {path}?{query} HTTP/1.1\r\n", f"Host: localhost\r\n{header}\r", "\n")


def token(**changes):
    status, body = ask(**changes)
    assert status == 200, body
    assert body["resource"] == changes.get("resource", VAULT) and body["token_type"] == "Bearer", body
    assert body["client_id"] == os.environ["CLIENT_ID"], body
    assert time.time() < int(body["expires_on"]) < time.time() + 3700, body
    return body["access_token"]


def get_secret(bearer):
    host = "shop.vault.kluis.localhost"
    connection = http.client.HTTPConnection(host)
    plain = socket.create_connection(("127.0.0.1", int(os.environ["HTTPS_PORT"])), PATIENCE_S)
    connection.sock = ssl.create_default_context(cafile="node/ca.crt").wrap_socket(plain, server_hostname=host)
    connection.request("GET", "/secrets/db?api-version=7.4", headers={"Authorization": f"Bearer {bearer}"})
    response = connection.getresponse()
    return response.status, json.load(response).get("value")


def admin(*words):
    return subprocess.check_output(["kluis", *words, "--token-file", os.environ["ADMIN_TOKEN_FILE"]], text=True).strip()


def refused(want, text, answer):
    status, body = answer
    assert status == want == body["statusCode"] and text in body["message"] and "access_token" not in body, answer


def read():
    assert get_secret(token()) == (200, "s3cret")


def refusals():
    principal = admin("principal", "show", "--id", os.environ["CLIENT_ID"], "--query", "id")
    token(resource="https://Vault.kluis.localhost:7443/", client_id=os.environ["CLIENT_ID"].upper(), object_id=principal)
    assert get_secret(token(resource="https://management.kluis.localhost/"))[0] == 401
    for secret in (None, "", SECRET[:-1], SECRET[:-1] + "x", SECRET + "0", SECRET + " 0"):
        refused(401, "X-IDENTITY-HEADER", ask(secret))
    refused(404, "IDENTITY_ENDPOINT", ask(path="/other"))
    refused(405, "GET", ask(method="POST"))
    refused(400, "api-version", ask(**{"api-version": "2017-09-01"}))
    for resource in ("", "kluis", VAULT + "/" * 300):
        refused(400, "resource must be a URL", ask(resource=resource))
    refused(400, "audience must be", ask(resource="https://vault.other.test"))
    refused(400, "printable", ask(resource=VAULT + "\0"))
    refused(400, "does not serve", ask(client_id=principal))
    refused(400, "does not serve", ask(principal_id=os.environ["CLIENT_ID"]))
    refused(400, "no resource id", ask(mi_res_id="/subscriptions/x"))
    refused(400, "not HTTP", send("hello\r\n\r\n"))
    refused(431, "8192", send("x" * 8192))
    idle = [connect() for _ in range(100)]
    read()
    for connection in idle:
        connection.close()


def replaced():
    os.replace("next.secret", "shop.secret")
    admin("principal", "credential", "remove", "--id", os.environ["CLIENT_ID"], "--key-id", os.environ["OLD_KEY"])
    read()


def disabled():
    admin("principal", "update", "--id", os.environ["CLIENT_ID"], "--enabled", "false")
    refused(403, "cannot get a token", ask())


for check in sys.argv[1:]:
    {"read": read, "replaced": replaced, "refusals": refusals, "disabled": disabled}[check]()
