"""picture.py FILE: saves the README's screenshot of the portal. tests/pictures runs this in its own namespaces."""
import base64
import datetime
import json
import sys
from pathlib import Path

from browser import Browser
from journeys import PASSWORD, PORTAL, USER, sign_in
from nodes import Nodes, kluis

WIDTH, HEIGHT, BYTES_MAX = 1120, 447, 65000


def prepare():
    kluis("vault create --name shop --enable-rbac-authorization true")
    kluis(f"principal create --kind user --name {USER} --password", PASSWORD)
    kluis(f"role assignment create --assignee {USER} --scope / --role", "Key Vault Administrator")
    expires = datetime.date.today() + datetime.timedelta(days=90)
    for secret in (f"database-password --content-type text/plain --tags team=orders --expires {expires}T10:00Z",
                   "old-api-key --tags team=billing --disabled true"):
        kluis(f"secret set --vault-name shop --value example --name {secret}")
    policy = json.dumps(kluis("certificate get-default-policy"))
    kluis("certificate create --vault-name shop --name www --policy", policy)


def main():
    Nodes(["shop"]).wait_until_well()
    prepare()
    b = Browser("ca/ca.crt", ".")
    b.resize(WIDTH)
    b.open(PORTAL)
    sign_in(b)
    b.click("shop", "Secrets")
    b.sees("3 of 3")
    clip = {"x": 0, "y": 0, "width": WIDTH, "height": HEIGHT, "scale": 1}
    picture = base64.b64decode(b.send("Page.captureScreenshot", clip=clip)["data"])
    assert len(picture) <= BYTES_MAX, f"the screenshot has {len(picture)} bytes"
    Path(sys.argv[1]).write_bytes(picture)


main()
