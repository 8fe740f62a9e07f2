"""Journeys through single sign-on with a real provider. Each continues where the previous one ended."""
import base64
import hashlib
import json
import os
import re
import ssl
import subprocess
import sys
import time
import traceback
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

from browser import Browser
from nodes import DOMAIN, PATIENCE_S, PORT, Nodes, kluis, run, until

PORTAL = f"https://management.{DOMAIN}:{PORT}/portal/"
LOGIN = f"https://login.{DOMAIN}:{PORT}"
ISSUER = "https://127.0.0.9:9443"
SECRET = "a secret: with + and %"
REFUSED = "You do not have the list permission for secrets"
AZ_ROOT = sys.argv[2]


def set_accounts(**groups):
    Path("accounts.json").write_text(json.dumps({name: {"groups": values} for name, values in groups.items()}))


def start_provider():
    run("kluisd", "--issue", "ca", "--name", "provider", "--cluster", "example", "--node-id", "9", "--hosts", "127.0.0.9")
    set_accounts(ann=["vault-readers"], bob=[], load=[])
    with open("provider.log", "w") as log:
        provider = subprocess.Popen(["node", "provider.mjs", ISSUER, f"{LOGIN}/sso/corp", SECRET], stdin=subprocess.PIPE, stdout=log, stderr=log)
    until("the provider", lambda: "listening" in Path("provider.log").read_text(), 0.1)
    return provider


def prepare():
    Path("secret").touch(0o600)
    Path("secret").write_text(SECRET)
    kluis(f"trust set --name corp --issuer {ISSUER} --issuer-ca ca/ca.crt --client-id vault --client-secret-file secret --groups-claim groups")
    kluis("vault create --name shop --enable-rbac-authorization true")
    kluis("secret set --vault-name shop --name database --value hunter2")
    kluis("group create --name readers --issuer corp --claim-value vault-readers")
    kluis("group create --name developers")
    for group in "readers", "developers":
        for role in "Reader", "Key Vault Secrets User":
            kluis(f"role assignment create --assignee {group} --scope / --role", role)


def arrives(b, text):
    """Waits for a text across navigations, during which a script may fail."""
    def shows():
        try:
            return text in b.evaluate("document.readyState === 'complete' ? document.body.innerText : ''")
        except AssertionError:
            return False

    until(f"the text '{text}'", shows, 0.1)


def log_in_at_provider(b, name, button="Log in at the company"):
    arrives(b, "Company account")
    b.fill({"Company account": name})
    b.click(button)


def open_portal(b, place=""):
    b.open("about:blank")
    b.send("Network.clearBrowserCookies")
    b.open(PORTAL + place)
    b.click("Sign in with corp")


def sign_in(b, name):
    open_portal(b, "#/vaults/shop/secrets")
    log_in_at_provider(b, name)
    arrives(b, f"{name}@corp")


def user_environment():
    return {name: value for name, value in os.environ.items() if name != "KLUIS_TOKEN_FILE"}


class Waiting:
    """A command that prints a URL or a code and then waits for the browser."""

    def __init__(self, *words):
        with open("command.log", "w") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=user_environment())

    def find(self, pattern, file="command.log"):
        def found():
            assert self.process.poll() is None, Path("command.log").read_text()
            return Path(file).exists() and re.search(pattern, Path(file).read_text())

        return until(pattern, found, 0.1)[1]

    def succeeds(self, text):
        assert self.process.wait(3 * PATIENCE_S) == 0 and text in Path("command.log").read_text(), Path("command.log").read_text()


def allow_device(b, command):
    code = command.find(r"enter the code ([A-Z-]+)")
    b.open(command.find(r"(https://\S+/device)"))
    b.fill({"Code": code})
    b.click("Next")
    arrives(b, "Let a program act as you?")
    b.click("Allow with corp")
    arrives(b, "Login complete")


def scripted_login():
    """Logs in without Chromium, and returns once the program's code has been redeemed."""
    opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(), urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="ca/ca.crt")))
    opener.addheaders = [("Origin", LOGIN)]

    def go(url, **form):
        with opener.open(url, urllib.parse.urlencode(form).encode() or None, PATIENCE_S) as response:
            return response.headers.get("Refresh", "").removeprefix("0; url=") or response.url, response.read().decode()

    program = {"client_id": "04b07795-8ddb-461a-bbee-02f9e1bf7b46", "redirect_uri": "http://localhost:1/"}
    challenge = base64.urlsafe_b64encode(hashlib.sha256(b"v" * 43).digest()).decode().rstrip("=")
    url, page = go(f"{LOGIN}/common/oauth2/v2.0/authorize?response_type=code&code_challenge_method=S256&code_challenge={challenge}&{urllib.parse.urlencode(program)}")
    url, _ = go(url, token=re.search(r'name="token" value="([^"]*)"', page)[1], provider="corp")
    url, _ = go(go(url)[0], name="load", answer="yes")
    _, tokens = go(f"{LOGIN}/common/oauth2/v2.0/token", grant_type="authorization_code", code=url.split("code=")[1], code_verifier="v" * 43, **program)
    assert "access_token" in json.loads(tokens)


def write_program(name, text):
    Path(name).write_text(f"#!/bin/sh\n{text}\n")
    os.chmod(name, 0o700)


def bring_az():
    """Makes az a command that runs in its own root directory, with this directory as /mnt."""
    run("mount", "--bind", ".", f"{AZ_ROOT}/mnt")
    run("mount", "--bind", "hosts", f"{AZ_ROOT}/etc/hosts")
    run("mount", "-t", "proc", "proc", f"{AZ_ROOT}/proc")
    write_program("browser", 'echo "$1" >/mnt/opened')
    write_program("az", f"""eval "$(KLUIS_TOKEN_FILE=token kluis az-env --shell)"
        export HOME=/mnt TMPDIR=/mnt BROWSER=/mnt/browser REQUESTS_CA_BUNDLE=/mnt/ca/ca.crt PYTHONWARNINGS=ignore PYTHONUNBUFFERED=1
        export AZURE_CONFIG_DIR=/mnt/azure AZURE_CORE_COLLECT_TELEMETRY=false AZURE_CORE_SURVEY_MESSAGE=false AZURE_CORE_LOGIN_EXPERIENCE_V2=off
        exec chroot {AZ_ROOT} /usr/bin/az "$@" """)
    Path("cloud.json").write_text(json.dumps(kluis("az-env --query cloud")))
    run(*"az cloud register -n kluis --cloud-config @/mnt/cloud.json".split())
    run(*"az cloud set -n kluis".split())


class Journeys:
    """Each public method is one journey. They run in the order of definition."""

    def __init__(self, nodes, provider):
        self.nodes, self.provider = nodes, provider

    def a_claimed_group_gives_a_role(self, b):
        b.open(PORTAL)
        b.sees("Sign in with corp")
        b.look("sign-in")
        sign_in(b, "ann")
        b.sees("database")
        assert b.evaluate("location.href") == f"{PORTAL}#/vaults/shop/secrets"
        assert b.evaluate("localStorage.length + sessionStorage.length + document.cookie.length") == 0

    def a_local_group_gives_a_role_until_the_user_is_removed(self, b):
        sign_in(b, "bob")
        b.sees(REFUSED)
        kluis("group member add --group developers --member bob@corp")
        b.click("Overview", "Secrets")
        b.sees("database")
        kluis("group member remove --group developers --member bob@corp")
        b.click("Overview", "Secrets")
        b.sees(REFUSED)
        b.photograph("removed")

    def the_provider_refuses(self, b):
        open_portal(b)
        log_in_at_provider(b, "ann", "Refuse")
        arrives(b, "access_denied: Not <b>today</b>")

    def the_portal_refuses_a_code_that_it_did_not_ask_for(self, b):
        b.open(f"{PORTAL}?code=x&state=y")
        b.sees("was not started in this tab")

    def kluis_login_in_a_browser(self, b):
        command = Waiting("kluis", "login", "--sso")
        b.open(command.find(r"(https://\S+)\n"))
        b.photograph("login-page")
        b.click("Sign in with corp")
        log_in_at_provider(b, "ann")
        arrives(b, "has received your login")
        command.succeeds("ann@corp")
        Waiting(*"kluis secret show --vault-name shop --name database --query value".split()).succeeds("hunter2")

    def kluis_login_with_a_device_code(self, b):
        command = Waiting("kluis", "login", "--use-device-code")
        allow_device(b, command)
        command.succeeds("ann@corp")

    def az_login_in_a_browser(self, b):
        bring_az()
        command = Waiting("az", "login")
        b.open(command.find(r"(https://\S+)\n", "opened"))
        b.click("Sign in with corp")
        until("az to get the code", lambda: command.process.poll() is not None or self._go_back_to_program(b), 0.2)
        command.succeeds("ann@corp")
        Waiting(*"az keyvault secret show --vault-name shop --name database".split()).succeeds("hunter2")

    def _go_back_to_program(self, b):
        """Submits the page for response_mode=form_post, which newer versions of az ask for."""
        try:
            b.evaluate("document.querySelector('form[action]')?.submit()")
        except AssertionError:
            pass  # The page is still loading.

    def az_login_with_a_device_code(self, b):
        command = Waiting("az", "login", "--use-device-code")
        allow_device(b, command)
        command.succeeds("ann@corp")

    def the_key_rotates_under_load(self, b):
        logins, stop = [], Event()

        def load():
            while not stop.is_set():
                logins.append(scripted_login())

        def wait_for_logins(n):
            until("more logins", lambda: len(logins) >= n or any(each.done() for each in workers), 0.1)

        with ThreadPoolExecutor() as pool:
            workers = [pool.submit(load) for _ in range(4)]
            try:
                for keys in 2, 3:
                    wait_for_logins(len(logins) + 12)
                    self.provider.stdin.write(b"\n")
                    self.provider.stdin.flush()
                    until("the new key", lambda: Path("provider.log").read_text().count("signing with") == keys)
                wait_for_logins(len(logins) + 12)
            finally:
                stop.set()
            for each in workers:
                each.result()
        assert re.findall(r"signing with (\S+)", Path("provider.log").read_text())[-1] in json.dumps(kluis("trust list"))
        print(f"{len(logins)} logins during two rotations, none failed")
        sign_in(b, "ann")

    def the_leader_dies_while_the_user_is_at_the_provider(self, b):
        open_portal(b, "#/vaults/shop/secrets")
        arrives(b, "Company account")
        self.nodes.kill(f"n{kluis('cluster status --query groups[0].leaderId')}")
        log_in_at_provider(b, "ann")
        arrives(b, "database")

    def a_group_removed_at_the_provider_ends_with_the_next_login(self, b):
        set_accounts(ann=[])
        sign_in(b, "ann")
        b.sees(REFUSED)


def main():
    passed = 0
    b = None
    try:
        nodes = Nodes(["shop"])
        with open("hosts", "a") as hosts:
            hosts.write("127.0.0.1 localhost\n")
        journeys = Journeys(nodes, start_provider())
        b = Browser("ca/ca.crt", sys.argv[1])
        b.resize(1280)
        nodes.wait_until_well()
        prepare()
        for name in (name for name in vars(Journeys) if not name.startswith("_")):
            began = time.monotonic()
            getattr(journeys, name)(b)
            assert not b.complaints, b.complaints
            print(f"ok: {name.replace('_', ' ')} ({time.monotonic() - began:.1f} s)")
            passed += 1
    except Exception:
        print(f"FAILED\n{traceback.format_exc()}\n{b and b.evaluate('location.href + document.body.innerText')[-2000:]}")
        print(run("sh", "-c", "tail -n 5 n?.log provider.log || true"))
        print(f"{passed} passed, 1 failed")
        return 1
    print(f"{passed} passed, 0 failed")
    return 0


sys.exit(main())
