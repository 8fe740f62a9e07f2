"""Journeys which check that no form succeeds with a wrong result, and that advice and indicators are true."""
import json
import re
import subprocess
from pathlib import Path

from journeys import PASSWORD, PORTAL, USER, accept, first_column, refresh_until, submit
from nodes import kluis, run, until

RESULT_VAULTS = ("forms", "by-roles", "by-policies")
FORMS = "--vault-name forms"
POLICY = {
    "issuerParameters": {"name": "Self"},
    "keyProperties": {"keyType": "EC", "curve": "P-384", "exportable": False},
    "secretProperties": {"contentType": "application/x-pem-file"},
    "x509CertificateProperties": {
        "subject": "CN=shop, O=Example", "validityInMonths": 120, "ekus": ["1.3.6.1.5.5.7.3.2"],
        "keyUsage": ["digitalSignature"],
        "subjectAlternativeNames": {"dnsNames": ["a.example.org", "b.example.org"], "emails": ["a@example.org"]}},
    "lifetimeActions": [{"trigger": {"daysBeforeExpiry": 400}, "action": {"actionType": "AutoRenew"}}]}
OUTSIDE = POLICY | {"issuerParameters": {"name": "Unknown"}}
DATES = "--not-before 2020-01-01 --expires 2090-01-01"
INSTEAD = "If the vault uses access policies"


def go(b, page):
    b.text()
    b.evaluate(f"history.pushState(null, '', '#/{page}'); dispatchEvent(new Event('hashchange'))")
    b.text()


def sign_out(b):
    go(b, "vaults")
    if "Sign out" in b.text():
        b.click("Sign out")


def enter(b, page, user=USER):
    """Opens a page as this user, whatever the last journey has left."""
    if f"\n{user}\n" not in b.text():
        sign_out(b)
        b.fill({"User name": user, "Password": PASSWORD})
        b.click("Sign in")
        b.sees("Sign out")
    go(b, page)


def enter_as_new(b, user, page):
    kluis(f"principal create --kind user --name {user} --password", PASSWORD)
    enter(b, page, user)


def show(kind, name):
    return kluis(f"{kind} show {FORMS} --name {name}")


def versions(kind, name):
    return len(kluis(f"{kind} list-versions {FORMS} --name {name}"))


def kept(kind, name):
    """Returns the properties that a new version of a secret or key must keep."""
    newest = max(kluis(f"{kind} list-versions {FORMS} --name {name}"), key=lambda each: each["attributes"]["created"])
    return [newest["tags"], newest.get("contentType"),
            *(newest["attributes"].get(member) for member in ("enabled", "notBefore", "expires"))]


def create_certificate(name, policy):
    kluis(f"certificate create {FORMS} --name {name} --tags team=shop --policy", json.dumps(policy))


def policy_of(name):
    policy = show("certificate", name)["policy"]
    return {member: policy[member] for member in POLICY}


def secret_of(name):
    return show("secret", name)["value"]


def follow(b, by_policies=False):
    """Runs the commands of the advice on the page, as the operator."""
    b.sees("ask an administrator to run")
    for_roles, _, for_policies = b.text().partition(INSTEAD)
    commands = re.findall(r"^kluis .*", by_policies and for_policies or for_roles, re.MULTILINE)
    assert commands
    run("sh", "-ec", "\n".join(commands))


def roles_of(user):
    """Returns the user's roles, each with the end of its scope, and takes them away."""
    found = kluis(f"role assignment list --all --assignee {user}")
    for each in found:
        kluis(f"role assignment delete --assignee {user} --scope", each["scope"], "--role", each["roleDefinitionName"])
    return sorted((each["roleDefinitionName"], "/".join(each["scope"].lower().split("/")[-2:])) for each in found)


def green(b):
    b.text()
    return b.evaluate("[...document.querySelectorAll('main .good')].map((each) => each.textContent)")


class Results:
    """Each public method is one journey, which does not depend on the others. The last one signs out."""

    def __init__(self, b, nodes):
        self.nodes = nodes
        b.resize(360, 700)
        b.open(PORTAL)
        for name in RESULT_VAULTS:
            kluis(f"vault create --name {name} --enable-rbac-authorization", json.dumps(name != "by-policies"))
        run("openssl", *"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout new.key -out new.crt "
                        "-days 400 -subj /CN=new -addext subjectAltName=DNS:new.example.org".split())
        run("openssl", *"pkcs12 -export -inkey new.key -in new.crt -out new.pfx -passout pass:sesame".split())
        Path("new.pem").write_text(Path("new.key").read_text() + Path("new.crt").read_text())
        run("openssl", *"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout leaf.key -out leaf.crt "
                        "-subj /CN=leaf -CA new.crt -CAkey new.key -days 300".split())
        Path("chain.pem").write_text("".join(Path(name).read_text() for name in ("leaf.key", "leaf.crt", "new.crt")))

    def the_error_bar_takes_clicks(self, b):
        Path("not-text").write_bytes(b"\xff\xfe")
        kluis(f"secret set {FORMS} --name bar --file not-text")
        enter(b, "vaults/forms/secrets/bar")
        b.click("Show value…")
        b.sees("is not text")
        b.look("error-bar")
        # Scroll until the bar covers the button, as far as the length of the page allows.
        point = b.evaluate("""{
          const box = () => probe.find('Disable…').getBoundingClientRect();
          const bar = document.querySelector('#news span').getBoundingClientRect();
          scrollBy(0, box().top - bar.top);
          const point = { x: box().x + 15, y: box().y + 10 };
          point.x > bar.left && point.x < bar.right && point.y > bar.top && point.y < bar.bottom && point;
        }""")
        assert point, "the bar does not cover the button"
        b.click_at(point)
        b.click_at(point, clicks=3)
        assert "is not text" in b.evaluate("getSelection().toString()")
        b.click("Close the message")
        assert "is not text" not in b.text()
        assert kept("secret", "bar")[2] is True
        b.evaluate(f"import('./dom.js').then((dom) => dom.announce({json.dumps('A long message. ' * 60)}, 'bad'))")
        top = "document.querySelector('{}').getBoundingClientRect().top"
        assert b.evaluate(f"{top.format('#news span')} >= {top.format('#news')}")
        b.look("long-error-bar")

    def a_generated_certificate_keeps_its_policy(self, b):
        create_certificate("site", POLICY)
        before = policy_of("site")
        enter(b, "vaults/forms/certificates/site")
        submit(b, "Generate version", {}, "Generate", "2 of 2", "Private key\nNot exportable", "team: shop")
        assert policy_of("site") == before and "has changed" not in b.text()
        Path("site.pem").write_text(secret_of("site"))
        made = run("openssl", "x509", "-in", "site.pem", "-text", "-checkend", str(119 * 30 * 86400))
        assert "DNS:a.example.org, DNS:b.example.org" in made and "email:a@example.org" in made
        submit(b, "Generate version", {"DNS names": "c.example.org"}, "Generate", "b.example.org → c.example.org")
        b.look("consent")
        b.click("Accept these changes")
        b.fill({"Valid for (months)": "60"})  # The consent does not cover this change.
        b.click("Generate")
        b.sees("120 → 60")
        assert versions("certificate", "site") == 2
        accept(b, "Generate", "3 of 3")
        before["x509CertificateProperties"]["subjectAlternativeNames"]["dnsNames"] = ["c.example.org"]
        before["x509CertificateProperties"]["validityInMonths"] = 60
        assert policy_of("site") == before

    def a_certificate_keeps_its_internal_issuer(self, b):
        kluis(f"certificate create {FORMS} --name root --policy", json.dumps({
            "issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC", "exportable": False},
            "x509CertificateProperties": {"subject": "CN=Root", "basicConstraints": {"ca": True}}}))
        kluis(f"certificate issuer create {FORMS} --issuer-name internal --provider-name Kluis --ca root "
              "--dns-names example.org --max-lifetime P90D")
        create_certificate("inner", {"issuerParameters": {"name": "internal"}, "keyProperties": {"keyType": "EC"},
                                     "x509CertificateProperties": {"subject": "CN=example.org"}})
        before = policy_of("inner")
        enter(b, "vaults/forms/certificates/inner")
        submit(b, "Generate version", {}, "Generate", "2 of 2", "Issuer\nCN=Root")
        assert policy_of("inner") == before
        go(b, "vaults/forms/certificates/root")
        submit(b, "Import version", {"File": "new.pem"}, "Import", "This certificate is a CA")
        enter_as_new(b, "carl", "vaults")
        scope = kluis("vault show --name forms")["id"]
        for name, opener, button, outcome in (("root", "Download Backup", "Download", "Downloaded"),
                                              ("inner", "Generate version", "Generate", "3 of 3")):
            kluis(f"role assignment create --assignee carl --scope {scope} --role", "Key Vault Certificates Officer")
            go(b, f"vaults/forms/certificates/{name}")
            submit(b, opener, {}, button, "sign permission for the key of the CA root")
            b.look("advice-for-a-ca")
            follow(b)
            b.click(button)
            b.sees(outcome)
            assert ("Key Vault Crypto User", "keys/root") in roles_of("carl")

    def a_user_who_may_not_read_loses_nothing_unasked(self, b):
        vault = "--vault-name by-policies"
        kluis(f"certificate create {vault} --name blind --policy", json.dumps(POLICY))
        kluis(f"secret set {vault} --name unseen --value 1 {DATES}")
        enter_as_new(b, "uma", "vaults")
        kluis("vault set-policy --name by-policies --upn uma --secret-permissions set "
              "--certificate-permissions list create import")
        go(b, "vaults/by-policies/certificates/blind")
        submit(b, "Generate version", {}, "Generate", "2 of 2")
        policy = kluis(f"certificate show {vault} --name blind")["policy"]
        assert policy["x509CertificateProperties"]["validityInMonths"] == 120
        submit(b, "Import version", {"File": "new.pem"}, "Import", "Settings that you may not read are replaced")
        accept(b, "Import", "3 of 3")
        assert not kluis(f"certificate show {vault} --name blind")["policy"]["keyProperties"]["exportable"]
        # An import keeps the issuer Self without the permission update.
        kluis(f"certificate create {vault} --name seen --policy", json.dumps(POLICY))
        kluis(f"key create {vault} --name ending --kty EC {DATES}")
        kluis("vault set-policy --name by-policies --upn uma --certificate-permissions get list import "
              "--key-permissions get list create")
        go(b, "vaults/by-policies/certificates/seen")
        submit(b, "Import version", {"File": "new.pem"}, "Import")
        accept(b, "Import", "2 of 2", "Issuer in the policy\nSelf")
        go(b, "vaults/by-policies/keys/ending")
        b.click("Generate version")
        b.sees("This is the expiry of the current version")
        b.look("unknown-rotation")
        b.click("Cancel", "Secrets")
        submit(b, "Set secret", {"Name": "unseen", "Value": "2"}, "Set", "You may not list secrets")
        assert kluis(f"secret show {vault} --name unseen")["value"] == "1"

    def an_imported_certificate_stays_unexportable(self, b):
        create_certificate("locked", POLICY)
        before = policy_of("locked")
        enter(b, "vaults/forms/certificates/locked")
        submit(b, "Import version", {"File": "new.pfx", "Password": "wrong"}, "Import", "Password: ")
        assert "Property" not in b.text()
        b.fill({"Password": "sesame"})
        b.click("Import")
        b.sees("→ CN=new", "names: a.example.org, a@example.org, b.example.org → new.example.org", "Expires: ")
        assert versions("certificate", "locked") == 1
        accept(b, "Import", "2 of 2", "Private key\nNot exportable", "Automatic, 400 days before expiry")
        assert "BEGIN CERTIFICATE" in secret_of("locked") and "PRIVATE KEY" not in secret_of("locked")
        after = policy_of("locked")
        assert after["x509CertificateProperties"]["subjectAlternativeNames"]["dnsNames"] == ["new.example.org"]
        assert all(after[part] == before[part] for part in ("issuerParameters", "secretProperties", "lifetimeActions"))
        submit(b, "Generate version", {}, "Generate", "Is a CA: Yes → No")
        accept(b, "Generate", "3 of 3")
        b.click("Import version", "Private key can be read…")
        b.fill({"File": "new.pem", "Issuer of renewals": "Unknown (signed outside kluis)"})
        b.click("Import")
        b.sees("Private key can be read: No → Yes", "Issuer: Self (self-signed) → Unknown")
        accept(b, "Import", "4 of 4", "Private key\nExportable")
        assert "PRIVATE KEY" in secret_of("locked")
        kluis(f"certificate set-attributes {FORMS} --name locked --policy", json.dumps(OUTSIDE))
        b.click("Refresh")
        b.sees("May be exportable", "The policy makes new keys non-exportable")
        b.probe("point", "Check the private key")
        b.look("may-be-exportable")
        b.click("Check the private key")
        b.sees("Private key\nExportable")
        assert not b.holds("PRIVATE KEY")
        submit(b, "Generate version", {}, "Generate")
        accept(b, "Generate", "Signing request\nWaiting")
        submit(b, "Download Backup", {}, "Download", "lacks the signing request and its private key")
        b.look("backup-without-request")
        b.click("Download it without the request", "Download")
        b.sees("without the signing request")
        b.click("Certificates", "Import certificate", "Private key can be read…")
        b.fill({"Name": "first", "File": "new.pem"})
        b.click("Import")
        b.sees("1 of 1", "Private key\nNot exportable")
        assert "PRIVATE KEY" not in secret_of("first")

    def a_renewal_never_replaces_the_certificate_of_a_ca(self, b):
        create_certificate("bought", POLICY)
        enter(b, "vaults/forms/certificates/bought")
        submit(b, "Import version", {"File": "chain.pem"}, "Import", "Issuer: Self (self-signed) → Unknown")
        b.look("import-changes")
        accept(b, "Import", "2 of 2", "Issuer\nCN=new", "Not exportable")
        assert policy_of("bought")["issuerParameters"]["name"] == "Unknown"

    def a_new_certificate_lists_the_names_that_it_loses(self, b):
        run("openssl", *"req -x509 -key new.key -out odd.crt -subj /CN=odd -addext basicConstraints=CA:false -addext "
                        "subjectAltName=DNS:a.test,IP:::1,RID:1.2.3,otherName:1.2.3.4;UTF8:<img>".split())
        for name, cipher in ("plain", "NONE"), ("legacy", "PBE-SHA1-3DES"):
            run("openssl", *f"pkcs12 -export -inkey new.key -in odd.crt -out {name}.pfx -certpbe {cipher} "
                            "-passout pass:".split())
        kluis(f"certificate import {FORMS} --name odd --file plain.pfx")
        enter(b, "vaults/forms/certificates/odd")
        submit(b, "Import version", {"File": "legacy.pfx"}, "Import", "cannot read this file before the import")
        b.fill({"File": "plain.pfx"})
        b.click("Import")
        b.sees("2 of 2")
        submit(b, "Generate version", {"DNS names": "b.test"}, "Generate",
               "Other alternative names: registered ID 1.2.3, other name 1.2.3.4 (<img>) → None")
        b.look("lost-names")

    def a_certificate_ends_with_its_chain(self, b):
        run("openssl", *"req -x509 -key leaf.key -out long.crt -subj /CN=long -CA new.crt -CAkey new.key "
                        "-days 4000".split())
        Path("long.pem").write_text("".join(Path(name).read_text() for name in ("leaf.key", "long.crt", "new.crt")))
        kluis(f"certificate import {FORMS} --name chained --file long.pem")
        end = run("openssl", *"x509 -in new.crt -noout -enddate -dateopt iso_8601".split()).split("=")[1][:10]
        enter(b, "vaults/forms/certificates")
        row = "probe.find('chained').closest('tr')"
        assert b.evaluate(f"{row}.querySelector('[data-title=Expires] time').dateTime").startswith(end)
        b.click("chained")
        b.sees("Its chain ends before the certificate")

    def a_new_version_keeps_dates_tags_and_state(self, b):
        kluis(f"secret set {FORMS} --name dated --value 1 --content-type text/plain --tags team=shop {DATES}")
        kluis(f"key create {FORMS} --name dated --kty EC --tags team=shop --disabled true {DATES}")
        enter(b, "vaults/forms/overview")
        for kind, ways in (("secret", {"Set": {"Value": "2"}, "Import": {"File": "new.crt"}}),
                           ("key", {"Generate": {}, "Import": {"File": "new.key"}})):
            before = kept(kind, "dated")
            go(b, f"vaults/forms/{kind}s/dated")
            for n, (verb, fields) in enumerate(ways.items(), 2):
                submit(b, f"{verb} version", fields, verb, f"{n} of {n}")
            for version in kluis(f"{kind} list-versions {FORMS} --name dated"):
                dates = [version["attributes"].get(member) for member in ("enabled", "notBefore", "expires")]
                assert [version["tags"], version.get("contentType"), *dates] == before
        b.click("Generate version", "Enable the new version…", "Generate")
        b.sees("4 of 4")
        assert show("key", "dated")["attributes"]["enabled"]
        submit(b, "Import version", {"File": "new.pem"}, "Import", "holds PRIVATE KEY, CERTIFICATE")
        Path("signs.json").write_text('{"kty": "oct", "k": "AAAA", "use": "sig"}')
        b.fill({"File": "signs.json"})
        b.click("Import")
        b.sees("the member use of signs.json would not be stored. Remove it, and give the operations as key_ops.")
        Path("dated.json").write_text('{"kty": "oct", "k": "AAAA", "exp": 1}')
        b.fill({"File": "dated.json"})
        b.click("Import")
        b.sees("the member exp of dated.json would not be stored. Remove it.")
        run("openssl", *"pkey -in leaf.key -outform der -out leaf.der".split())
        path = b"/certificates/WildcardContoso/0123456789abcdef0123456789abcdef/Current"
        for n, (rest, outcome) in enumerate(((Path("leaf.der").read_bytes(), "holds binary data"),
                                             (b'{"kty": "oct", "k": "AAAA"}', "holds a JSON Web Key"),
                                             (b"MIGHAgEA" * 8, "holds data in base64"),
                                             (b"# From https://a.example%s or %s\n" % (path, path), "5 of 5"))):
            Path(f"rest-{n}").write_bytes(Path("new.key").read_bytes() + rest)
            b.fill({"File": f"rest-{n}"})
            b.click("Import")
            b.sees(outcome)

        go(b, "vaults/forms/secrets/dated")
        b.click("Set version", "Clear Expires", "Remove tag team")
        b.fill({"Value": "3"})
        b.click("Set", "Set")
        b.sees("Expires: Jan 1, 2090", "Tag team: “shop” → None", "Nothing has been saved")
        assert versions("secret", "dated") == 3
        accept(b, "Set", "4 of 4", "Expires\nNever")
        b.click("Set version")
        kluis(f"secret set-attributes {FORMS} --name dated --expires 2021-01-01")
        b.fill({"Value": "4"})
        b.click("Set")
        b.sees("has changed since this page was loaded")
        b.click("Cancel", "Refresh")
        submit(b, "Set version", {"Value": "4"}, "Set", "Expires: this time has passed")

    def a_name_that_exists_needs_consent(self, b):
        kluis(f"secret set {FORMS} --name taken --value 1 --tags team=shop {DATES}")
        kluis(f"key create {FORMS} --name taken --kty EC --ops sign --tags team=shop")
        create_certificate("taken-too", POLICY)
        enter(b, "vaults/forms/secrets")
        submit(b, "Set secret", {"Name": "TAKEN", "Value": "2"}, "Set", "“TAKEN” exists", "Expires: Jan", "Tag team")
        assert secret_of("taken") == "1"
        accept(b, "Set", "2 of 2", "Valid from\nJan 1, 2020")
        b.click("Keys")
        submit(b, "Generate key", {"Name": "taken"}, "Generate", "“taken” exists", "EC P-256 → RSA 2048", "Tag team")
        assert versions("key", "taken") == 1
        accept(b, "Generate", "2 of 2", "Operations\nSign\n")
        b.click("Certificates")
        submit(b, "Import certificate", {"Name": "taken-too", "File": "new.pem"}, "Import", "can be read: No → Yes")
        b.click("Cancel")
        submit(b, "Generate certificate", {"Name": "taken-too", "Subject": "CN=a"}, "Generate", "120 → 12", "DNS names")
        assert versions("certificate", "taken-too") == 1
        b.click("Cancel", "Secrets")
        submit(b, "Set secret", {"Name": "taken-too", "Value": "2"}, "Set", "belongs to the certificate “taken-too”")
        # The name is taken while the form waits for the answer that it is free.
        b.fill({"Name": "raced"})
        b.evaluate("probe.held = []")
        b.click("Set")
        until("the answer", lambda: b.evaluate("probe.held.length"))
        kluis(f"secret set {FORMS} --name raced --value theirs")
        b.evaluate("probe.held.forEach((go) => go()); probe.held = null")
        b.sees("“raced” exists")
        assert secret_of("raced") == "theirs"

    def a_lost_answer_is_no_failure(self, b):
        kluis(f"secret set {FORMS} --name lost --value 1")
        enter(b, "vaults/forms/secrets/lost")
        b.evaluate("probe.lose = 'PUT'")
        submit(b, "Set version", {"Value": "2"}, "Set", "The change may have been saved")
        b.evaluate("probe.lose = null")
        b.look("lost-answer")
        b.click("Set")
        b.sees("your earlier attempt may have been saved")
        assert secret_of("lost") == "2" and versions("secret", "lost") == 2

    def a_grant_without_effect_is_not_saved(self, b):
        service = kluis("principal create --name granted")
        holder = kluis("principal show --id granted")["id"]
        enter(b, "vaults/by-policies/access")
        b.click("Add policy", "list")
        for principal, outcome in ("00000000" + holder[8:], "has this id"), (service["appId"], "Saved the policy"):
            b.fill({"Principal": principal})
            b.click("Save")
            b.sees(outcome)
        assert holder in [each["objectId"] for each in kluis("vault list-policies --name by-policies")]
        submit(b, "Assign role", {"Principal": "granted", "Role": "Key Vault Secrets User"}, "Assign", "has no effect")
        b.look("role-without-effect")
        assert "Purge Operator" not in b.evaluate("document.querySelector('dialog').textContent")
        assert roles_of("granted") == []
        b.click("Assign it for a later switch to roles", "Assign")
        b.sees("Assigned the role")
        enter_as_new(b, "paula", "vaults")
        scope = kluis("vault show --name by-policies")["id"]
        kluis(f"role assignment create --assignee paula --scope {scope} --role", "Key Vault Contributor")
        go(b, "vaults/by-policies/access")
        b.click("Add policy", "get")
        b.fill({"Principal": holder})
        b.click("Save")
        b.sees("You may not look up principals")
        b.look("unchecked-id")
        b.click("This is the object id", "Save")
        b.sees("Saved the policy")

    def a_key_without_an_expiry_never_rotates(self, b):
        kluis(f"key create {FORMS} --name still --kty EC {DATES}")
        kluis(f"key rotation-policy update {FORMS} --name still --value", json.dumps({
            "lifetimeActions": [{"trigger": {"timeBeforeExpiry": "P30D"}, "action": {"type": "Rotate"}}],
            "attributes": {"expiryTime": "P1Y"}}))
        enter(b, "vaults/forms/keys/still")
        b.click("Edit dates…", "Clear Expires", "Save")
        b.sees("Never rotates", "has no expiry")
        assert "Automatic" not in b.text()
        submit(b, "Edit dates…", {"Expires": "2090-01-01T12:00"}, "Save", "Automatic, 30 days before expiry")
        submit(b, "Generate version", {}, "Generate", "2 of 2", "Automatic, 30 days before expiry")
        assert show("key", "still")["attributes"]["expires"] < "2090"  # The policy has given the date.
        for span, warns in ("P11M", False), ("P13M", True):
            kluis(f"key rotation-policy update {FORMS} --name still --value", json.dumps({
                "lifetimeActions": [{"trigger": {"timeAfterCreate": span}, "action": {"type": "Rotate"}}]}))
            b.click("Refresh")
            b.sees("months after creation")
            assert ("expires before its rotation" in b.text()) == warns
        b.evaluate("document.querySelector('dd .warn').scrollIntoView({ block: 'center' })")
        b.look("expires-first")

    def pending_and_hidden_certificates_are_listed_and_open(self, b):
        create_certificate("waiting", OUTSIDE)
        enter(b, "vaults/forms/certificates")
        assert ["waiting", "Pending"] in [row[:2] for row in b.rows()]
        b.click("waiting")
        b.sees("Signing request\nWaiting")
        b.click("Download Backup")
        b.sees("has only a signing request")
        for kind, verb, fields in ("secret", "Set", {"Value": "x"}), ("key", "Generate", {"Key type": "EC P-256"}):
            go(b, f"vaults/forms/{kind}s")
            submit(b, f"{verb} {kind}", {"Name": "waiting"} | fields, verb, "a certificate has this name")
            b.click("Cancel")
        kluis(f"certificate contact add {FORMS} --email ann@example.org")
        for name in "issuers", "Contacts":
            b.click("Certificates")
            submit(b, "Generate certificate", {"Name": name, "Subject": "CN=a"}, "Generate", "Choose another name")
            create_certificate(name, POLICY)
            b.click("Cancel", "Keys", "Certificates", name)
            submit(b, "Generate version", {}, "Generate", "2 of 2", "Issuer in the policy\nSelf")
            b.click("Disable…")
            b.sees("Paused while disabled")
            submit(b, "Generate version", {}, "Generate", "3 of 3")
            b.click("Delete", "Delete")
            b.sees("Restore Backup")
            assert kluis(f"certificate show-deleted {FORMS} --name {name}")
        assert "ann@example.org" in str(kluis(f"certificate contact list {FORMS}"))

    def a_filter_finds_a_whole_tag(self, b):
        tags = {"a": "team=orders", "b": "team=orders-eu", "c": "subteam=orders", "d": "team=orders eu"}
        for name, tag in tags.items():
            kluis(f"secret set --vault-name by-roles --name tag-{name} --value x --tags", tag)
        for n in range(6):  # A short list has no filter.
            kluis(f"secret set --vault-name by-roles --name plain-{n} --value x")
        enter(b, "vaults/by-roles/secrets")
        for text, found in (("team: orders", "a"), ("team=orders-eu", "b"), ("tag TEAM: orders eu", "d"),
                            ("team:", "abd"), ("orders", "abcd")):
            b.fill({"Filter secrets": text})
            assert first_column(b) == [f"tag-{name}" for name in found], text

    def enter_in_a_tag_saves_the_form(self, b):
        kluis(f"secret set {FORMS} --name entered --value x")
        enter(b, "vaults/forms/secrets/entered")
        b.click("Edit tags…", "Add tag")
        b.fill({"Tag name": "team", "Tag value": "shop"})
        b.press("Enter")
        b.sees("team: shop")
        assert show("secret", "entered")["tags"] == {"team": "shop"}

    def an_aes_key_has_no_public_key(self, b):
        kluis(f"key create {FORMS} --name aes --kty oct")
        enter(b, "vaults/forms/keys/aes")
        b.sees("oct (AES)", "Edit tags")
        assert "Show public key" not in b.text()
        submit(b, "Generate version", {"Key type": "EC P-256"}, "Generate", "AES 256 → EC P-256")
        accept(b, "Generate", "2 of 2", "Show public key")

    def errors_are_in_the_words_of_the_portal(self, b):
        for name in "gone", "here":
            kluis(f"secret set {FORMS} --name {name} --value x")
        kluis(f"secret backup {FORMS} --name here --file here.backup")
        enter(b, "vaults/forms/secrets/gone")
        kluis(f"secret delete {FORMS} --name gone")
        b.click("Show value…")
        b.sees("does not exist. If it was deleted, recover it under Deleted.")
        b.click("Secrets")
        submit(b, "Set secret", {"Name": "gone", "Value": "x"}, "Set", "Secret gone is deleted, and keeps its name.")
        b.click("Cancel")
        submit(b, "Restore Backup", {"File": "here.backup"}, "OK", "already has a secret with the name in the backup")
        b.click("Cancel", "Certificates")
        fields = {"Name": "wrong", "Subject": "CN=a", "DNS names": "a..b"}
        submit(b, "Generate certificate", fields, "Generate", "DNS names: entry 1")
        Path("two.pem").write_text(Path("new.pem").read_text() + Path("leaf.key").read_text())
        b.click("Cancel")
        submit(b, "Import certificate", {"Name": "wrong", "File": "two.pem"}, "Import", "File: ")
        kluis("vault create --name approved --enable-rbac-authorization --purge-approvals 1")
        for command in "set --value x", "delete":
            kluis(f"secret {command} --vault-name approved --name old")
        go(b, "vaults/approved/deleted")
        submit(b, "Purge old", {"Name": "old"}, "Purge", "old is not purged yet", "\nThe purge is requested")
        b.look("purge-requested")
        b.click("Close")

    def advice_for_groups_and_the_cluster_works(self, b):
        enter_as_new(b, "grace", "groups")
        for page, text in ("groups", "There are no groups"), ("cluster", "Replication"):
            go(b, page)
            b.sees("You do not have permission to do this.")
            follow(b)
            go(b, page)
            b.sees(text)
            assert roles_of("grace") == [("Reader", "/")]
        kluis("role assignment create --assignee grace --role Reader --scope /")
        b.click("Groups")
        submit(b, "Create group", {"Name": "advised"}, "Create")
        follow(b)
        b.click("Create")
        submit(b, "Add member", {"Principal": "grace"}, "Add", "Remove")
        submit(b, "Add member", {"Principal": "grace"}, "Add", "already a member")
        b.click("Cancel", "Delete", "Delete")
        b.sees("There are no groups")
        assert roles_of("grace") == [("Reader", "/"), ("User Access Administrator", "/")]

    def advice_for_objects_works(self, b):
        def advised(page, clicks, outcome, role, scope):
            go(b, f"vaults/{vault}/{page}")
            b.click(*clicks)
            follow(b, vault == "by-policies")
            if clicks:
                b.click(clicks[-1])
            else:
                go(b, f"vaults/{vault}/{page}")
            b.sees(outcome)
            if vault == "by-roles":
                reader = ("Key Vault Reader", "vaults/by-roles")
                assert set(roles_of("olga")) == {reader, (f"Key Vault {role}", scope)}
                kluis(f"role assignment create --assignee olga --scope {vault_id} --role", reader[0])

        enter_as_new(b, "olga", "vaults")
        vault_id = kluis("vault show --name by-roles")["id"]
        for vault in "by-roles", "by-policies":
            if vault == "by-policies":
                kluis("vault set-policy --name by-policies --upn olga --key-permissions list "
                      "--certificate-permissions list")
            for command in "secret set --value old --name db", "secret set --value new --name db", "key create -n k":
                kluis(f"{command} --vault-name {vault}", *(["--kty", "EC"] if "key" in command else []))
            advised("secrets", [], "db", "Reader", "vaults/by-roles")
            advised("secrets/db", ["Show value…"], "hidden again", "Secrets User", "secrets/db")
            advised("secrets/db", ["Roll back…", "Roll back"], "3 of 3", "Secrets Officer", "secrets/db")
            advised("keys/k", ["Disable…"], "Disabled\n", "Crypto User", "keys/k")
            advised("keys/k", ["Delete", "Delete"], "Restore Backup", "Crypto Officer", "keys/k")
            advised("deleted", ["Recover k"], "No deleted keys", "Crypto Officer", "vaults/by-roles")
            advised("audit", [], "SecretSet", "Contributor", "vaults/by-roles")
        olga = kluis("principal show --id olga")["id"]
        policy, = (each for each in kluis("vault list-policies --name by-policies") if each["objectId"] == olga)
        assert {kind: sorted(words) for kind, words in policy["permissions"].items() if words} == {
            "secrets": ["get", "list", "set"], "keys": ["delete", "list", "recover", "update"],
            "certificates": ["list"]}
        enter_as_new(b, "otto", "vaults")
        for vault in "by-roles", "by-policies":
            go(b, f"vaults/{vault}/audit")
            follow(b, vault == "by-policies")
            b.click("Refresh")
            b.sees("SecretSet")

    def advice_for_vaults_works(self, b):
        def advised(button, outcome, *roles):
            follow(b)
            b.click(button)
            b.sees(outcome)
            assert roles_of("vera") == sorted(roles)

        def as_reader(page, scope):
            kluis(f"role assignment create --assignee vera --role Reader --scope {scope}")
            go(b, page)

        here, group = "vaults/advised", "resourcegroups/default"
        enter_as_new(b, "vera", "vaults")
        b.click("Create vault")
        follow(b)
        submit(b, "Create vault", {"Name": "advised"}, "Create", "Home region")
        assert roles_of("vera") == [("Key Vault Contributor", group)]
        vault_id = kluis("vault show --name advised")["id"]
        b.click("Access")
        advised("Refresh", "Assign role", ("Reader", here))
        for role, needed in (("Key Vault Secrets User", "Key Vault Data Access Administrator"),
                             ("Contributor", "Role Based Access Control Administrator")):
            as_reader(f"{here}/access", vault_id)
            submit(b, "Assign role", {"Principal": kluis(f"principal show --id {USER}")["id"], "Role": role}, "Assign")
            advised("Assign", "Assigned the role", ("Reader", here), (needed, here))
        as_reader(f"{here}/overview", vault_id)
        submit(b, "Edit", {}, "Save")
        advised("Save", "Saved advised", ("Reader", here), ("Key Vault Contributor", here))
        everywhere = ("Reader", "/")
        kluis("vault delete --name advised")
        as_reader("deleted", "/")
        b.click("Recover advised")
        advised("Recover advised", "Recovered advised", everywhere, ("Key Vault Contributor", here))
        kluis("vault delete --name advised")
        as_reader("deleted", "/")
        submit(b, "Purge advised", {"Name": "advised"}, "Purge")
        subscription = "/".join(vault_id.split("/")[1:3])
        advised("Purge", "no deleted vaults", everywhere, ("Key Vault Purge Operator", subscription))
        as_reader("vaults", "/")
        submit(b, "Create vault", {"Name": "advised", "Resource group": "team"}, "Create")
        advised("Create", "Created advised", everywhere, ("Key Vault Contributor", "resourcegroups/team"))

    def the_reader_of_one_vault_finds_it(self, b):
        kluis(f"secret set {FORMS} --name readable --value x")
        enter_as_new(b, "rita", "vaults")
        scope = kluis("vault show --name forms")["id"]
        kluis(f"role assignment create --assignee rita --scope {scope} --role", "Key Vault Secrets User")
        go(b, "vaults")
        b.sees("choose Open by name")
        submit(b, "Open by name", {"Name": "forms"}, "Open", "readable")

    def green_only_when_it_is_true(self, b):
        enter(b, "cluster")
        refresh_until(b, "The nodes report no problem")
        failed = {row[0] for row in b.rows() if row[1] == "Failed"}
        b.sees(f"{len(failed)} checks failed: ")
        assert not any("healthy" in text for text in green(b))
        b.evaluate("""probe.reword = [/"result":"\\w+"/g, '"result":"passed"']""")
        refresh_until(b, "All nodes are healthy")
        assert "All nodes are healthy, and all checks have passed." in green(b)
        b.evaluate("probe.reword = null")
        go(b, "vaults/forms/overview")
        refresh_until(b, "east Up to date")
        self.nodes.kill("n2")
        refresh_until(b, "east Not connected")
        assert green(b) == []
        b.click("Cluster")
        refresh_until(b, "Paired with")
        assert ["east", "No answer"] in [row[:2] for row in b.rows()]
        self.nodes.start("n2")
        self.nodes.wait_until_well()

    def a_lost_majority_is_explained(self, b):
        sign_out(b)
        b.fill({"User name": USER, "Password": PASSWORD})
        for name in "n2", "n3":
            self.nodes.kill(name)
        b.click("Sign in")
        until("the advice", lambda: "kluis cluster status" in b.evaluate("document.body.innerText"))
        assert "Working…" in b.evaluate("document.body.innerText")  # The advice does not wait for the request's end.
        status = subprocess.run(["kluis", "cluster", "status"], capture_output=True, text=True)
        assert "no leader" in status.stdout + status.stderr, status
        for name in "n2", "n3":
            self.nodes.start(name)
        self.nodes.wait_until_well()
        b.open("about:blank")
        b.open(PORTAL)
