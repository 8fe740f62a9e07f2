"""Signs in to the portal of `kluisd --dev`, and runs the commands that the portal shows after a refusal. See dev_node.sh."""
import os
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "portal"))
from browser import Browser
from nodes import run

DEV = Path.home() / "kluis-dev"
PASSWORD = "a long password"


def shell(command):
    return run("sh", "-ec", f". ~/kluis-dev/env; {command}")


def sign_in(name, password):
    b.sees("Sign in")
    b.fill({"User name": name, "Password": password})
    b.click("Sign in")
    b.sees("Sign out")


def follow_advice(verb):
    b.sees(f"kluis {verb}")
    shell("\n".join(re.findall(rf"^kluis {verb} .*", b.text(), re.MULTILINE)))


def open_vault(name):
    b.click("Vaults", "Open by name")
    b.fill({"Name": name})
    b.click("Open")


shell(f"""kluis vault create --name by-roles --enable-rbac-authorization
kluis vault create --name by-policies
for vault in by-roles by-policies; do kluis secret set --vault-name $vault --name in-$vault --value x; done
kluis principal create --kind user --name newcomer --password '{PASSWORD}'""")
os.chdir(Path.home())  # Browser puts the trusted CA into the current directory.
b = Browser(str(DEV / "ca.crt"), ".")
b.resize(1280)
b.open("https://management.kluis.localhost:7443/")

sign_in(*(DEV / "portal.login").read_text().split())
b.click("by-roles")
b.sees("in-by-roles")
b.click("Cluster")
b.sees("The nodes report no problem")
b.click("Vaults", "Sign out")

sign_in("newcomer", PASSWORD)
b.sees("no vaults that you have permission to view", "choose Open by name")
for vault, verb in ("by-roles", "role assignment create"), ("by-policies", "vault set-policy"):
    open_vault(vault)
    follow_advice(verb)
    open_vault(vault)
    b.sees(f"in-{vault}")
b.click("Cluster")
follow_advice("role assignment create")
b.click("Refresh")
b.sees("The nodes report no problem")
b.click("Vaults", "by-roles", "Audit")
follow_advice("role assignment create")
b.click("Secrets", "Audit")
b.sees("SecretSet")
assert not b.complaints, b.complaints
b.process.terminate()
b.process.wait()
