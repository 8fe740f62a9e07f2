"""User journeys through the portal. Each continues where the previous one ended, and the kluis command verifies the results."""
import base64
import json
import re
import subprocess
import time
from pathlib import Path

from nodes import DOMAIN, PORT, kluis, run, until

PORTAL = f"https://management.{DOMAIN}:{PORT}/portal/"
USER, PASSWORD = "ann@example.org", "correct horse + battery"
MARKUP = "<img src=x onerror=alert(1)>"
VALUE = f"pässword 🔑\n{MARKUP}"
SETTINGS = "\ufeffuser=shop\r\nport=5432\r\n"
MANY = 110
LARGE = 5000
VAULTS = {1280: ("shop", "shop-spare"), 360: ("payments-of-the-web-shop", "payments-spare")}


def create_user():
    kluis(f"principal create --kind user --name {USER} --password", PASSWORD)
    for role in "Owner", "Key Vault Administrator":
        kluis(f"role assignment create --assignee {USER} --scope / --role", role)


def prepare():
    """Returns a service principal that has no permissions yet, after creating the test data."""
    kluis("vault create --name archive --enable-rbac-authorization true")
    for i in range(MANY):
        kluis(f"secret set --vault-name archive --name old-{i:03} --value x")
    kluis("vault create --name large --enable-rbac-authorization true")
    Path("large.json").write_text(json.dumps({f"item-{i:04}": "x" for i in range(LARGE)}))
    kluis("secret import --vault-name large --file large.json --force")
    Path("binary").write_bytes(bytes(range(256)) * 100)
    Path("settings.txt").write_bytes(SETTINGS.encode())
    Path("utf16.txt").write_bytes(SETTINGS.encode("utf-16-le"))
    Path("unmarked.txt").write_bytes("user=shop".encode("utf-16-le"))
    Path("long.txt").write_text("x" * 25601)
    for command in ("req -x509 -newkey rsa:2048 -nodes -keyout pkcs8.pem -out mail.crt -subj /CN=mail.example.org",
                    "req -x509 -key pkcs8.pem -out office.crt -utf8 -subj "
                    "/jurisdictionC=NL/C=NL/O=<i>Büro+OU=a;b/street=Main/initials=J/CN=#1",
                    "pkcs12 -export -inkey pkcs8.pem -in mail.crt -out mail.pfx -passout pass:sesame",
                    "rsa -in pkcs8.pem -traditional -out pkcs1.pem", "ecparam -name secp384r1 -genkey -out sec1.pem"):
        run("openssl", *command.split())
    for _ in range(2):
        kluis("principal create --name twin")
    return kluis("principal create --name robot")


def submit(b, opener, fields, button, *outcome):
    b.click(opener)
    b.fill(fields)
    b.click(button)
    b.sees(*outcome)


def accept(b, button, *outcome):
    """Answers the question of a form for a new version."""
    b.click("Accept these changes", button)
    b.sees(*outcome)


def refresh_until(b, text):
    def has_text():
        until("the checks", lambda: "Checking the cluster" not in b.text())
        return text in b.text()

    until(f"'{text}' after a refresh", lambda: has_text() or b.click("Refresh"), 0.2)


def search_audit(b, words):
    def is_whole():
        if "missing" not in b.text():
            b.fill({"Filter audit records": words})
        return "missing" not in b.text() or b.click("Refresh")

    b.click("Audit")
    until("the records of all nodes", is_whole, 0.2)


def first_column(b):
    return [row[0] for row in b.rows()]


def sign_in(b):
    b.fill({"User name": USER, "Password": PASSWORD})
    b.click("Sign in")
    b.sees("Sign out")


class Journeys:
    """Each public method is one journey. They run in the order of definition."""

    def __init__(self, nodes, robot, vault, spare):
        self.nodes, self.robot, self.vault, self.spare = nodes, robot, vault, spare

    def _show(self, kind, name):
        return kluis(f"{kind} show --vault-name {self.vault} --name {name}")

    def sign_in_with_a_password(self, b):
        b.open(PORTAL)
        b.fill({"User name": USER, "Password": "not the right one"})
        b.click("Sign in")
        b.sees("The name or the password is wrong")
        b.look("sign-in")
        sign_in(b)

    def create_vaults(self, b):
        b.click("Create vault", "Add tag", "Purge protection…")
        b.fill({"Retention (days)": "30", "Tag name": MARKUP, "Tag value": MARKUP, "Name": "archive"})
        b.look("create-vault")
        b.click("Create")
        b.sees("archive is taken")
        b.fill({"Name": self.vault})
        b.click("Create")
        b.sees("30 days", "Home region\nwest", "Mirror region\neast", "Purge protection\nOn", f"{MARKUP}: {MARKUP}")
        refresh_until(b, "n1 in west")
        b.sees("Size\nAbout ", "Last backup\nNone", "Backup schedule\nNone")
        submit(b, "Edit", {"Tag name": "team"}, "Save", f"team: {MARKUP}")
        b.look("overview")
        b.click("Vaults")
        fields = {"Name": self.spare, "Home region": "east", "Access by": "Access policies, with one for me"}
        submit(b, "Create vault", fields, "Create", "90 days", "Purge protection\nOff")
        b.click("Vaults")
        b.sees(self.vault, self.spare)
        dates = b.evaluate("[...document.querySelectorAll('[data-title=Updated] time')].map((t) => t.dateTime)")
        changed = kluis(f"vault show --name {self.vault}")["systemData"]["lastModifiedAt"]
        assert changed[:19] in [date[:19] for date in dates]
        b.look("vaults")
        # This backup will fail, because the nodes have no backup_dir. A later journey looks at it.
        kluis(f"vault schedule-backup --name {self.vault} --every 36h --keep 14")

    def set_a_secret_with_the_keyboard(self, b):
        for name in self.vault, "Set secret":
            b.tab_to(name)
            b.press("Enter")
        b.press("Escape")
        until("the focus to come back", lambda: b.probe("focused") == "Set secret")
        b.press("Enter")
        for name, text in ("Name", "db"), ("Value", "first"), ("Content type", MARKUP):
            b.tab_to(name)
            b.type(text)
        b.look("set-secret")
        b.press("Enter")
        b.sees("Versions", MARKUP)
        assert b.probe("focused") == "db"

    def show_and_hide_a_value(self, b):
        submit(b, "Set version", {"Value": VALUE, "Expires": "2099-01-02T03:04"}, "Set", "2 of 2", "2099", MARKUP)
        assert self._show("secret", "db")["value"] == VALUE
        assert not any(method == "GET" and re.search(r"/secrets/db(/\w{32})?\?", url) for method, url in b.requests)
        b.click("Show value…")
        b.sees(VALUE)
        b.click("Hide")
        assert not b.holds("pässword")
        b.click("Show value…")
        b.look("value")
        b.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
        assert not b.holds("pässword")

    def disable_tag_and_enable(self, b):
        b.click("Disable…", "Edit tags…")
        submit(b, "Add tag", {"Tag name": "__proto__", "Tag value": MARKUP}, "Save", f"__proto__: {MARKUP}")
        assert [row[1] for row in b.rows()] == ["Disabled", "Enabled"]
        b.look("secret")
        b.click("Enable…", "Secrets")
        secret = self._show("secret", "db")
        assert secret["tags"] == {"__proto__": MARKUP}
        b.text()
        updated = b.evaluate("document.querySelector('[data-title=Updated] time').dateTime")
        assert updated[:19] == secret["attributes"]["updated"][:19]

    def import_a_secret(self, b):
        b.click("Import secret")
        for file, outcome in ("utf16.txt", "must be text in UTF-8"), ("long.txt", "1 to 25,600 bytes"), ("settings.txt", "Versions"):
            b.fill({"Name": "settings", "File": file})
            b.click("Import")
            b.sees(outcome)
        assert self._show("secret", "settings")["value"] == SETTINGS

    def generate_and_import_keys(self, b):
        b.click("Keys")
        submit(b, "Generate key", {"Name": "signing", "Key type": "EC P-256"}, "Generate", "1 of 1")
        b.sees("Key type\nEC\nCurve\nP-256\nOperations\nSign, Verify\nRotation\nNot automatic")
        kluis(f"key rotation-policy update --vault-name {self.vault} -n signing --value", json.dumps({
            "lifetimeActions": [{"trigger": {"timeAfterCreate": "P1Y6MT1M"}, "action": {"type": "Rotate"}}],
            "attributes": {"expiryTime": "P2Y"}}))
        for file in "mail.crt", "mail.pfx":
            submit(b, "Import version", {"File": file}, "Import", "must be a JSON Web Key")
            b.click("Cancel")
        for n, file, change in (2, "sec1.pem", "EC P-256 → EC P-384"), (3, "pkcs8.pem", "EC P-384 → RSA 2048"):
            submit(b, "Import version", {"File": file}, "Import", f"Key type: {change}")
            accept(b, "Import", f"{n} of {n}")
        submit(b, "Import version", {"File": "pkcs1.pem"}, "Import", "4 of 4")
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", "pkcs8.pem", "-noout", "-modulus").split("=")[1])
        b.click("Show public key…")
        b.sees(base64.urlsafe_b64encode(modulus).decode().rstrip("="))
        b.click("Hide")
        b.sees("Key type\nRSA\nSize\n2048 bits", "Wrap key, Unwrap key", "expire after 2 years",
               "Automatic, 1 year, 6 months and 1 minute after creation")
        b.look("key")
        b.click("Disable…")
        b.sees("Paused", "Key type\nRSA")
        b.click("Enable…")
        kluis(f"key create --vault-name {self.vault} --name aes --kty oct --size 192 --ops wrapKey")
        b.click("Keys", "aes")
        b.sees("Key type\noct (AES)\nSize\n192 bits\nOperations\nWrap key\n")

    def generate_and_import_certificates(self, b):
        b.click("Certificates")
        fields = {"Name": "web", "Subject": "CN=example.org", "DNS names": "example.org, www.example.org", "Key type": "EC P-256"}
        submit(b, "Generate certificate", fields, "Generate", "Thumbprint", "CN=example.org")
        b.sees("Issuer\nCN=example.org", "Issuer in the policy\nSelf", "Automatic, at 80% of the lifetime")
        submit(b, "Import version", {"File": "mail.pfx", "Password": "sesame"}, "Import",
               "Subject: CN=example.org → CN=mail.example.org", "Key type: EC P-256 → RSA 2048")
        accept(b, "Import", "2 of 2")
        b.click("Show certificate…")
        b.sees(Path("mail.crt").read_text().strip())
        b.click("Hide", "Disable…", "Enable…")
        b.look("certificate")
        b.click("Secrets")
        b.look("secrets")

    def follow_a_certificate_that_is_signed_elsewhere(self, b):
        def request():
            kluis(f"certificate create {certificate} --policy", json.dumps({
                "issuerParameters": {"name": "Unknown"}, "keyProperties": {"keyType": "EC"},
                "x509CertificateProperties": {"subject": "CN=outside"},
                "lifetimeActions": [{"trigger": {"daysBeforeExpiry": 30},
                                     "action": {"actionType": "AutoRenew"}}]}))

        certificate = f"--vault-name {self.vault} --name outside"
        request()
        b.evaluate(f"location.hash = '#/vaults/{self.vault}/certificates/outside'")
        b.sees("Signing request\nWaiting", "Issuer in the policy\nUnknown (signed", "30 days before expiry")
        assert [row[1] for row in b.rows()] == ["Pending"] and "Expires" not in b.text()
        b.look("certificate-pending")
        kluis(f"certificate pending show {certificate} --file {b.width}.csr")
        run("openssl", *f"x509 -req -in {b.width}.csr -CA office.crt -CAkey pkcs8.pem -days 365 -out signed.crt".split())
        kluis(f"certificate pending merge {certificate} --file signed.crt")
        b.click("Refresh")
        b.sees("Issuer\n" + r"CN=\#1, initials=J, street=Main, O=\<i\>Büro + OU=a\;b, C=NL, jurisdictionC=NL")
        assert "Signing request" not in b.text() and "Private key\nExportable" in b.text()
        request()
        b.click("Refresh")
        b.sees("Signing request\nWaiting", "Thumbprint")

    def see_the_backups_of_a_vault(self, b):
        Path(f"backups-{b.width}").mkdir()
        b.click("Overview")
        refresh_until(b, "there is no backup_dir")
        b.sees("Every 36 hours, keeping the newest 14", "Next backup")
        b.look("overview-backup")
        kluis(f"vault schedule-backup --name {self.vault} --never")
        kluis(f"backup run --directory backups-{b.width} {self.vault}")
        b.click("Refresh")
        assert re.search(r"Last backup\n\w+ \d+, \d{4}", b.text()) and "Failed" not in b.text()

    def download_and_restore_backups(self, b):
        objects = ("secret", "db"), ("key", "signing"), ("certificate", "web")
        for kind, name in objects:
            b.click(f"{kind.title()}s", name, "Download Backup")
            if kind == "key":
                b.look("download-backup")
            b.click("Download")
            file = Path(f"{self.vault}-{name}.{kind}backup")
            until(file, lambda: file.exists() and file.stat().st_size)
        b.click("Vaults", self.spare)
        submit(b, "Restore Backup", {"File": "mail.crt"}, "OK", "This is not a kluis backup file.")
        b.look("restore-backup")
        b.click("Cancel")
        kluis(f"secret backup --vault-name {self.vault} --name settings --file {self.vault}-settings.secretbackup")
        for kind, name in *objects, ("secret", "settings"):
            b.click(f"{kind.title()}s")
            submit(b, "Restore Backup", {"File": f"{self.vault}-{name}.{kind}backup"}, "OK", name)
            here, there = ({(each.get("id") or each["kid"])[-32:] for each in kluis(f"{kind} list-versions --vault-name {vault} -n {name}")}
                           for vault in (self.vault, self.spare))
            assert here == there

    def delete_recover_and_purge(self, b):
        b.click("settings", "Delete", "Delete", "Keys", "signing", "Delete", "Delete", "Deleted")
        b.sees("Purge date")
        b.look("deleted")
        b.click("Recover signing")
        b.sees("No deleted keys")
        submit(b, "Purge settings", {"Name": "setting"}, "Purge", "type “settings” to purge")
        b.look("purge")
        b.fill({"Name": "settings"})
        b.click("Purge")
        b.sees("purge permission")  # the permission "all" does not include purge
        b.click("Cancel", "Access", f"Edit the policy of {USER}", "purge", "Save", "Deleted")
        b.sees("Purge date")
        for command in "recover", "set --value later --tags shown=never", "delete":
            kluis(f"secret {command} --vault-name {self.spare} --name settings")
        submit(b, "Purge settings", {"Name": "settings"}, "Purge", "has changed since this page was loaded")
        b.click("Cancel", "Refresh")
        b.sees("never")
        submit(b, "Purge settings", {"Name": "settings"}, "Purge", "No deleted secrets")
        assert kluis(f"secret list-deleted --vault-name {self.spare}") == []

    def give_rights(self, b):
        b.click("Access", "Add policy", "list")
        b.fill({"Principal": "robot"})
        b.look("policy")
        b.click("Save")
        submit(b, "Assign role", {"Principal": "twin", "Role": "Reader"}, "Assign", "2 principals are named twin")
        b.click("Cancel")
        submit(b, "Assign role", {"Principal": "robot", "Role": "Reader"}, "Assign", "This vault")
        b.look("access")
        b.click("Remove Reader of robot", "Remove")
        assert "This vault" not in b.text()

    def manage_a_group(self, b):
        name = f"Ann's {MARKUP}"
        b.click("Groups")
        submit(b, "Create group", {"Name": name, "Description": "The shop"}, "Create", name, "no members")
        submit(b, "Add member", {"Principal": "robot"}, "Add", "Service principal")
        b.look("group")
        assert [member["name"] for member in kluis("group member list --group", name)] == ["robot"]
        b.click("Vaults", self.spare, "Access")
        submit(b, "Assign role", {"Principal": name, "Role": "Reader"}, "Assign", "This vault")
        b.look("access-group")
        assert len(kluis("role assignment list --assignee", name)) == 1
        b.click(name, "Remove robot", "Remove")
        b.sees("no members")
        b.click("Delete", "Delete")
        b.sees("There are no groups")
        assert kluis("group list") == []

    def a_service_has_its_own_rights(self, b):
        b.click("Vaults", "Sign out")
        fields = {"Client id": self.robot["appId"], "Client secret": self.robot["password"]}
        submit(b, "Use a client secret", fields, "Sign in", "no vaults that you have permission to view")
        submit(b, "Open by name", {"Name": self.spare}, "Open", "Restore Backup")
        b.click("db", "Show value…")
        b.sees("get permission")
        b.click("Keys")
        b.sees("list permission")
        b.look("forbidden")
        policy = f"vault set-policy --name {self.spare} --spn {self.robot['appId']}"
        kluis(f"{policy} --key-permissions get list --certificate-permissions list")
        kluis(f"key create --vault-name {self.spare} --name aes --kty oct")
        for page, name, *texts in (
                ("Certificates", "web", "Thumbprint", "Issuer and renewal\nNeeds the permission get"),
                ("Keys", "aes", "oct (AES)", "Size\nNeeds a role"),
                ("Keys", "signing", "2048 bits", "Rotation\nNeeds the permission getrotationpolicy")):
            b.click(page, name)
            b.sees(*texts)
            assert not b.holds('role="alert"')
        kluis(f"{policy} --key-permissions list create")
        b.click("Generate version")
        b.sees("does not inherit them")
        assert b.evaluate("document.querySelector('dialog select').value") == ""
        b.click("Cancel", "Keys")
        submit(b, "Generate key", {"Name": "signing"}, "Generate", "“signing” exists", "Settings that you may not read")
        b.click("Cancel")
        submit(b, "Generate key", {"Name": "fresh"}, "Generate", "1 of 1")
        kluis("principal update --enabled false --id", self.robot["appId"])
        b.click("Access")
        b.sees("Your session has ended")
        kluis("principal update --enabled true --id", self.robot["appId"])
        sign_in(b)
        b.click("Remove the policy of robot", "Remove")
        assert "robot" not in str(b.rows())

    def delete_recover_and_purge_a_vault(self, b):
        b.click("Overview", "Delete", "Delete", "Deleted vaults")
        b.look("deleted-vaults")
        b.click(f"Recover {self.spare}", "Vaults", self.spare, "Overview", "Delete", "Delete", "Deleted vaults")
        b.sees("Purge date")
        time.sleep(1)  # Dates of deletion have whole seconds.
        for command in "recover", "delete":
            kluis(f"vault {command} --name {self.spare}")
        submit(b, f"Purge {self.spare}", {"Name": self.spare}, "Purge", "has changed since this page was loaded")
        b.click("Cancel", "Refresh")
        submit(b, f"Purge {self.spare}", {"Name": self.spare}, "Purge", "no deleted vaults")

    def long_lists(self, b):
        b.click("Vaults", "archive", "Show more")
        b.sees(f"{MANY} of {MANY}")
        search_audit(b, "SecretSet")
        b.click("Show more")
        b.sees("old-001")
        names = [row[2] for row in b.rows() if row[4] == "OK"]
        assert list(dict.fromkeys(reversed(names))) == [f"old-{i:03}" for i in range(MANY)]

    def search_on_the_server(self, b):
        kluis("secret set-attributes --vault-name large -n item-4998 --tags",
              "Büro=İZMİR R&D+ ΝΗΣΙ", "Cost Center=EU:a=1")
        kluis("secret set-attributes --vault-name large -n item-4996 --tags Büro=Ankara to=İZMİR")
        b.click("Vaults", "large")
        for text, found in (("nowhere", []), ("M-4999", ["item-4999"]),
                            ("BÜRO r&d+ izmir ΝΗΣ", ["item-4998"]),
                            ("Büro: İZMİR R&D+ ΝΗΣΙ", ["item-4998"]), ("büro=ankara", ["item-4996"]),
                            ("Cost Center: EU:a=1", ["item-4998"]),
                            ("büro:", ["item-4996", "item-4998"])):
            b.text()
            before = len(b.requests)
            b.fill({"Filter secrets": text})
            assert first_column(b) == found
            assert [method for method, _ in b.requests[before:]].count("GET") == 1
        b.look("search")
        b.fill({"Filter secrets": "item-49 " * 8 + "97"})  # more words than the server accepts
        assert first_column(b) == [f"item-{i}" for i in (*range(4970, 4980), 4997)]
        b.click("item-4997", "Delete", "Delete")
        assert first_column(b) == [f"item-{i}" for i in range(4970, 4980)]
        kluis("secret recover --vault-name large --name item-4997")

    def recover_several_objects(self, b):
        names = [f"item-{i:04}" for i in range(10, 21)]
        for name in names:
            kluis(f"secret delete --vault-name large --name {name}")
        b.click("Vaults", "large", "Deleted", "Recover selected secrets")
        b.sees("Select the secrets to recover first")
        b.fill({"Filter deleted secrets": "item-001"})
        b.click("Select all shown secrets")
        b.tab_to("item-0010")
        b.press(" ")
        b.sees("9 selected")
        b.look("select-deleted")
        kluis("secret recover --vault-name large --name item-0015")  # Another user is faster.
        b.click("Recover selected secrets")
        b.look("recover")
        b.click("Recover")
        b.sees("Recovered 8 of 9 secrets", "Failed It has already been recovered")
        b.look("recovered")
        assert b.probe("focused") == "Results"
        b.press("Escape")
        until("the list with its filter", lambda: first_column(b) == ["item-0010"])
        left = [each["name"] for each in kluis("secret list-deleted --vault-name large")]
        assert left == ["item-0010", "item-0020"]
        assert kluis("secret show --vault-name large --name item-0019")["value"] == "x"
        b.fill({"Filter deleted secrets": ""})
        b.click("Select all shown secrets", "Recover selected secrets", "Recover", "Close")
        b.sees("No deleted secrets")
        kluis(f"certificate delete --vault-name {self.vault} --name web")
        b.click("Vaults", self.vault, "Deleted", "web", "Recover selected certificates", "Recover")
        b.click("Close")
        assert self._show("certificate", "web")

    def roll_back_a_secret(self, b):
        name = f"item-{b.width:04}"
        secret = f"--vault-name large --name {name}"
        good = kluis(f"secret set {secret} --file binary --not-before 2020-01-01 --expires "
                     "2021-01-01 --tags team=shop --content-type", MARKUP)
        button = f"Roll back to version {good['id'][-32:][:8]}"
        kluis(f"secret set {secret} --value damaged --tags by=script")
        b.click("Vaults", "large")
        b.fill({"Filter secrets": name})
        b.click(name)
        b.look("versions")
        b.tab_to(button)
        b.press("Enter")
        b.sees("This version has expired")
        b.look("roll-back")
        kluis(f"secret set {secret} --value meanwhile")
        b.click("Roll back")
        b.sees("has changed since this page was loaded")
        assert kluis(f"secret show {secret}")["value"] == "meanwhile"
        b.click("Cancel", "Refresh", button, "Roll back")
        b.sees("5 of 5")
        kluis(f"secret download {secret} --file {name}")
        assert Path(name).read_bytes() == Path("binary").read_bytes()
        new = kluis(f"secret set-attributes {secret} --enabled true")
        assert new["id"] != good["id"]
        assert (new["tags"], new["contentType"]) == (good["tags"], MARKUP)
        for date in "notBefore", "expires":
            assert new["attributes"][date] == good["attributes"][date]

    def edit_and_remove_dates(self, b):
        def dates():
            attributes = self._show(kind, name)["attributes"]
            return [(attributes.get(date) or "")[:19] for date in ("notBefore", "expires")]

        twice = "2040-10-28T01:30:07"  # The clocks in Amsterdam show 02:30 for the second time.
        for kind, name in ("secret", "db"), ("key", "signing"):
            kluis(f"{kind} set-attributes --vault-name {self.vault} -n {name} --expires {twice}Z")
            b.click("Vaults", self.vault, f"{kind.title()}s", name, "Edit dates…")
            b.sees("Time zone: Europe/Amsterdam")
            if kind == "secret":
                for start, error in (("1970-01-01T01:00", "after the start of 1970"),
                                     ("2020-03-29T02:30", "does not exist in Europe/Amsterdam"),
                                     ("2041-01-01T00:00", "must be after “Valid from”")):
                    b.fill({"Valid from": start})
                    b.click("Save")
                    b.sees(error)
                b.look("dates")
            b.fill({"Valid from": "2020-07-01T12:00"})
            b.click("Save")
            b.sees("GMT+2")
            assert dates() == ["2020-07-01T10:00:00", twice]
            b.click("Edit dates…", "Clear Valid from", "Clear Expires", "Save")
            b.sees("Expires\nNever")
            assert dates() == ["", ""]

    def edit_the_firewall(self, b):
        def stored():
            acls = kluis(f"vault network-rule list --name {self.vault}")
            return acls["defaultAction"], [rule["value"] for rule in acls["ipRules"]]

        b.click("Vaults", self.vault, "Firewall")
        b.sees("All addresses", "127.0.0.1 Admitted", "no rules")
        fields = {"Admit": "Only addresses with a rule", "Rules": "10.0.0.0/33"}
        submit(b, "Edit", fields, "Save", "“10.0.0.0/33” must be an IP address")
        b.fill({"Rules": "127.0.0.2/31\n::/0"})
        b.click("Save", "Save")
        b.sees("refuse your address, 127.0.0.1")
        b.look("firewall-warning")
        assert stored() == ("Allow", [])
        b.press(" ")
        b.click("Save")
        b.sees("127.0.0.1 Refused")
        assert stored() == ("Deny", ["127.0.0.2/31", "::/0"])
        b.click("Secrets")
        b.sees("firewall refuses your address, 127.0.0.1")
        b.click("Firewall", "Edit")
        kluis(f"vault network-rule add --name {self.vault} --ip-address 10.1.0.0/16")
        b.fill({"Rules": "127.0.0.0/8"})
        b.click("Save")
        b.sees("has changed since this page was loaded")
        b.click("Cancel", "Refresh")
        submit(b, "Edit", {"Rules": "10.1.0.0/16, 127.0.0.0/8"}, "Save", "Matches your address")
        b.look("firewall")
        assert self._show("secret", "db")
        submit(b, "Edit", {"Admit": "No address"}, "Save", "refuse your address")
        b.click("Save even…", "Also admit trusted…", "Save")
        b.sees("These rules have no effect", "Treated like other clients")
        vault = kluis(f"vault show --name {self.vault}")
        assert vault["properties"]["publicNetworkAccess"] == "Disabled" and vault["tags"]
        submit(b, "Edit", {"Admit": "All addresses", "Rules": ""}, "Save", "no rules")
        assert stored() == ("Allow", [])

    def no_form_undoes_a_change(self, b):
        def refused(change, fields, button="Save"):
            """Runs a command while a form is open, and checks that the form then saves nothing."""
            b.fill(fields)
            kluis(change)
            b.click(button)
            b.sees("has changed since this page was loaded")
            b.click("Cancel")

        name = f"stale-{b.width}"
        policy = f"vault set-policy --name {name} --object-id {self.robot['id']} --secret-permissions"
        secret = f"--vault-name {name} --name db"
        kluis(f"vault create --name {name} --tags team=a")
        kluis(f"{policy} get list")
        kluis(f"secret set {secret} --value one --tags team=a")
        b.click("Vaults", name, "Access", "Edit the policy of robot")
        refused(f"{policy} list", {})
        b.click("Remove the policy of robot")
        refused(f"{policy} list set", {}, "Remove")
        assert kluis(f"vault list-policies --name {name}")[0]["permissions"]["secrets"] == ["list", "set"]
        kluis(f"vault set-policy --name {name} --upn {USER} --secret-permissions all")

        b.click("Overview", "Edit")
        refused(f"vault update --name {name} --tags team=b", {"Tag value": "c"})
        assert kluis(f"vault show --name {name}")["tags"] == {"team": "b"}
        b.click("Firewall")
        submit(b, "Edit", {"Rules": "127.0.0.1"}, "Save", "new rules have no effect")
        b.click("Cancel", "Secrets", "db", "Edit tags…")
        refused(f"secret set-attributes {secret} --tags team=b", {"Tag value": "c"})
        b.click("Edit dates…")
        refused(f"secret set-attributes {secret} --expires 2040-01-01T00:00:00Z", {"Expires": "2050-01-01T00:00"})
        b.click("Refresh")
        b.sees("team: b", "2040")
        b.click("Set version")
        refused(f"secret set {secret} --value two", {"Value": "three"}, "Set")
        assert kluis(f"secret show {secret}")["value"] == "two"

    def a_reader_cannot_repair(self, b):
        role = f"--assignee {self.robot['appId']} --scope / --role"
        kluis(f"role assignment create {role}", "Key Vault Reader")
        kluis("secret delete --vault-name large --name item-0000")
        b.click("Vaults", "Sign out")
        fields = {"Client id": self.robot["appId"], "Client secret": self.robot["password"]}
        submit(b, "Use a client secret", fields, "Sign in", "Sign out")
        b.click("large")
        b.sees("item-0001")  # The filter of the previous user is gone.
        b.click("Deleted", "item-0000", "Recover selected secrets", "Recover")
        b.sees("Recovered 0 of 1", "recover permission", "Key Vault Secrets Officer")
        b.look("recover-forbidden")
        b.click("Close", "Firewall", "Edit", "Save")
        b.sees("Key Vault Contributor")
        b.click("Cancel", "Vaults", self.vault, "db", "Roll back…", "Roll back")
        b.sees("get permission")
        b.click("Cancel", "Edit dates…", "Save")
        b.sees("set permission")
        b.click("Cancel", "Sign out")
        kluis(f"role assignment delete {role}", "Key Vault Reader")
        kluis("secret recover --vault-name large --name item-0000")
        sign_in(b)

    def utf16_without_a_mark_is_refused(self, b):
        b.click("Vaults", "archive")
        submit(b, "Import secret", {"Name": "old-000", "File": "unmarked.txt"}, "Import", "must be text in UTF-8")
        b.click("Cancel")

    def a_new_version_asks_about_the_encoding(self, b):
        old = "--vault-name archive --name old-000"
        kluis(f"secret set-attributes {old} --tags file-encoding=base64 team=shop")
        b.click("Vaults", "archive", "old-000")
        b.click("Set version", "The new value has the same encoding…")
        b.fill({"Value": "/wAC"})
        b.click("Set")
        b.sees("Saved old-000")
        assert kluis(f"secret show {old}")["tags"] == {"file-encoding": "base64", "team": "shop"}
        submit(b, "Set version", {"Value": "word"}, "Set", "Tag file-encoding: “base64” → None")
        b.look("encoding")
        accept(b, "Set", "Versions")
        assert kluis(f"secret show {old}")["tags"] == {"team": "shop"}

    def a_new_version_of_a_ca_keeps_its_key(self, b):
        def public_key():
            return self._show("key", name)["key"]["x"]

        name, subject = "root", {"Subject": "CN=Example CA"}
        kluis(f"certificate create --vault-name {self.vault} --name {name} --policy", json.dumps({
            "issuerParameters": {"name": "Self"},
            "keyProperties": {"keyType": "EC", "curve": "P-384", "exportable": False, "reuseKey": True},
            "x509CertificateProperties": {"subject": "CN=Example CA", "basicConstraints": {"ca": True}}}))
        first = public_key()
        b.click("Vaults", self.vault, "Certificates")
        submit(b, "Generate certificate", {"Name": name, **subject}, "Generate", "Reuses its key: Yes → No")
        b.click("Cancel", name)
        submit(b, "Generate version", {}, "Generate", "2 of 2")
        assert public_key() == first
        b.click("Generate version", "Reuse the current key…")
        b.look("generate-version")
        b.click("Generate")
        accept(b, "Generate", "3 of 3")
        assert public_key() != first

    def a_new_version_of_a_key_is_no_weaker(self, b):
        def create(name, options):
            kluis(f"key create --vault-name {self.vault} --name {name} {options}")
            b.click("Keys", name)

        def properties(name):
            shown = self._show("key", name)
            assert not shown["attributes"].get("exportable")
            return [shown["key"][member] for member in ("kty", "crv", "keyOps")]

        b.click("Vaults", self.vault)
        create("held", "--kty EC --curve P-384 --ops sign")
        submit(b, "Generate version", {}, "Generate", "2 of 2")
        assert properties("held") == ["EC", "P-384", ["sign"]]
        submit(b, "Import version", {"File": "sec1.pem"}, "Import", "3 of 3")
        assert properties("held") == ["EC", "P-384", ["sign"]]
        # These nodes have no HSM, so their refusal shows that the form asks for one.
        b.evaluate("""probe.reword = ['"EC"', '"EC-HSM"']""")
        submit(b, "Import version", {"File": "sec1.pem"}, "Import", "configured for HSM keys")
        b.click("Cancel", "Keys")
        submit(b, "Generate key", {"Name": "held"}, "Generate", "Protected by an HSM: Yes → No")
        b.click("Cancel", "held")
        submit(b, "Generate version", {}, "Generate", "configured for HSM keys")
        b.evaluate("probe.reword = null")
        b.look("generate-key-version")
        b.click("Cancel", "Generate version", "Allow all operations…", "Generate")
        b.sees("Operations: Sign → All")
        accept(b, "Generate", "4 of 4")
        assert properties("held") == ["EC", "P-384", ["sign", "verify"]]
        # The form's own comparison sees the old operations, as if they had been limited just after it.
        b.click("Generate version")
        b.sees("Key type", "Protect the key with an HSM")
        kluis(f"key set-attributes --vault-name {self.vault} --name held --ops sign")
        b.evaluate("""probe.reword = ['["sign"]', '["sign","verify"]']""")
        b.click("Generate")
        b.sees("has changed since this page was loaded")
        b.evaluate("probe.reword = null")
        b.click("Cancel")
        assert properties("held") == ["EC", "P-384", ["sign"]]
        create("held-aes", "--kty oct --size 192 --ops wrapKey")
        submit(b, "Generate version", {}, "Generate", "2 of 2", "oct (AES)\nSize\n192 bits\nOperations\nWrap key\n")

    def late_answers_open_no_dialog(self, b):
        for *way, last in ("Vaults", "archive", "old-000", "Show value…"), ("Vaults", "Create vault"):
            b.click(*way)
            b.click_and_leave(last, "location.hash = '#/deleted'")
            assert not b.holds("<dialog")

    def a_late_success_leads_nowhere(self, b):
        b.click("Vaults", "archive", "old-000", "Set version")
        b.fill({"Value": "late"})
        b.click_and_leave("Set", "history.back()")
        assert b.evaluate("location.hash") == "#/vaults/archive/secrets"

    def a_late_failure_is_told(self, b):
        b.click("Vaults", "archive", "Restore Backup")
        b.fill({"File": "mail.crt"})
        b.click_and_leave("OK", "history.back()")
        b.sees("Restore Backup: ", "not a kluis backup file")

    def no_answer_is_used_after_signing_out(self, b):
        b.click("Vaults", "archive", "old-000", "Download Backup")
        b.click_and_leave("Download", "dispatchEvent(new Event('pagehide'))")
        sign_in(b)
        assert not Path("archive-old-000.secretbackup").exists()

    def the_leader_is_killed_between_two_clicks(self, b):
        b.click("Vaults", self.vault, "Overview")
        refresh_until(b, "n1 in west")
        b.click("Secrets", "Set secret")
        b.fill({"Name": "afterwards", "Value": "still there"})
        self.nodes.kill("n1")
        b.click("Set")
        b.sees("Versions", "1 of 1")
        b.click("Overview")
        refresh_until(b, "n2 in east Failed over")
        b.click("Audit")
        b.sees("Records of n1 are missing")
        period = {"Since": "2020-01-02T03:04", "Until": "2099-01-02T03:04"}
        submit(b, "Search", period, "Search", "missing from Jan 2, 2020", "until Jan 2, 2099")
        b.look("audit-gap")
        b.click("Clear search", "Cluster")
        refresh_until(b, "n1 in west does not answer")
        refresh_until(b, "n1: not connected")
        refresh_until(b, "Failed over")
        until("the findings", lambda: ["restart", "Not checked", "n1"] in [row[:3] for row in b.rows()], 0.2)
        assert ["health", "Failed", "n1"] in [row[:3] for row in b.rows()]
        b.look("cluster-failed-over")
        self.nodes.start("n1")
        refresh_until(b, "The nodes report no problem")
        until("the failback", lambda: "Failed over" not in b.text() or b.click("Refresh"), 0.2)
        until("the findings", lambda: ["restart", "Passed"] in [row[:2] for row in b.rows()], 0.2)
        b.look("cluster")

    def the_audit_has_the_records_of_all_nodes(self, b):
        b.click("Vaults", self.vault)
        search_audit(b, "SecretSet")
        b.look("audit")
        b.evaluate("document.querySelectorAll('summary').forEach((summary) => summary.click())")
        b.sees("version: ", "caller ID: ", "vault ID: ")
        assert {(row[2], row[3]) for row in b.rows() if row[4] == "OK"} == {(name, USER) for name in ("db", "settings", "afterwards")}

    def search_the_audit_records(self, b):
        b.fill({"Filter audit records": ""})
        submit(b, "Search", {"Operation": "SecretSit"}, "Search", "SecretSit")
        b.fill({"Since": "2099-01-01T00:00"})
        b.click("Search")
        b.sees("must not be in the future")
        b.fill({"Object": "secret/db", "Principal": USER, "Operation": "SecretSet, SecretGet",
                "Result": "OK", "Since": "2020-01-01T00:00"})
        b.look("audit-search")
        b.click("Search", "Refresh")
        b.look("audit-found")
        records = kluis(f"audit search --vault-name {self.vault} --object secret/db --result OK "
                        f"--principal {USER} --operation SecretSet SecretGet")
        assert records
        assert [row[1:3] for row in b.rows()] == [[r["operation"], "db"] for r in records]
        submit(b, "Search", {"Principal": "O'Neil and co"}, "Search", "No audit record matches")
        b.click("Clear search")
        b.sees("afterwards")

    def the_cluster_page_shows_regions_and_moves(self, b):
        kluis("region add --name north")
        b.click("Cluster")
        refresh_until(b, "Paired with")  # The page has no regions while the metadata group changes its leader.
        assert ["north", "No nodes yet", "europe", "None", "0"] in b.rows()
        kluis("region remove --name north")
        moved = f"moved-{b.width}"
        kluis(f"vault create --name {moved} --location east")
        kluis(f"vault move --name {moved} --location west")
        # The page may already show the move that this journey made at another width.
        until("the finished move", lambda: any(row[:2] == [moved, "Done"] and row[3] == "west (group 1)"
                                               for row in b.rows()) or b.click("Refresh"), 0.2)
        b.sees("writes paused for")
        assert "north" not in b.text()
        b.look("cluster-moves")
        b.click("Vaults", moved, "Overview")
        b.sees("Home region\nwest")
        b.click("Vaults", self.vault)

    def tokens_are_renewed(self, b):
        before = len(b.requests)
        b.evaluate("{ const now = Date.now; Date.now = () => now() + 3_600_000; }")
        b.click("Deleted")  # three lists at once
        b.sees("No deleted secrets", "No deleted keys", "No deleted certificates")
        assert any(url.endswith("/token") for _, url in b.requests[before:])

    def nothing_stays_and_nothing_leaves(self, b):
        assert b.evaluate("localStorage.length + sessionStorage.length + document.cookie.length") == 0
        assert [url for _, url in b.requests if not re.match(rf"data:|(blob:)?https://[\w.-]+\.{DOMAIN}:{PORT}/", url)] == []
        b.open(PORTAL)
        b.sees("Sign in")


class LastJourneys:
    """These run once, because the cluster remembers an archiver, and the old password stops working."""

    def the_cluster_page_shows_the_archive(self, b):
        sign_in(b)
        b.click("Cluster")
        b.sees("Replication")
        assert "Archiver called" not in b.text()
        Path("destination").mkdir()
        archiver = subprocess.Popen(["kluis", "archive", "run", "--to", "destination"])
        refresh_until(b, "Has every write")
        b.sees("Archiver called", "destination: Has every write")
        b.look("cluster-archive")
        Path("destination").rename("unmounted")
        refresh_until(b, "destination cannot be restored: ")
        b.look("cluster-archive-broken")
        archiver.kill()
        archiver.wait()

    def change_the_password(self, b):
        def change(current, new, repeated, outcome):
            b.fill({"Current password": current, "New password": new, "Repeat the new password": repeated})
            b.click("Change")
            b.sees(outcome)

        other = "another long password"
        b.click("Change password")
        change(PASSWORD, other, PASSWORD, "The two new passwords differ")
        change(other, other, other, "the current password is wrong")
        b.look("change-password")
        change(PASSWORD, other, other, "Your password was changed")
        assert not b.holds(other)
        b.evaluate("{ const now = Date.now; Date.now = () => now() + 3_600_000; }")  # The session must renew its token.
        b.click("Vaults")
        b.sees("archive", "Sign out")
