"""test_restores.py KLUISD KLUIS: checks that a restore gives nothing away and revives nothing silently."""
import json
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from certificates.test_revocation import LEAF, Pki, public_key  # noqa: E402
from three_nodes import NODES, SUBSCRIPTION, until  # noqa: E402

CONFLICT, REFUSED, PARTIAL = 4, 5, 10


def expect(cluster, code, command):
    """Checks the exit code, and returns standard error."""
    done = cluster.attempt(command)
    assert done.returncode == code, done
    return done.stderr


def purge(cluster, kind, options):
    for verb in "delete", "purge":
        cluster.kluis(f"{kind} {verb} {options}")


def test_namesakes(cluster):
    whole = "vault restore --file prod.vault"
    one = f"{whole} --objects secret/db"
    shop = cluster.kluis("principal create --name shop")
    cluster.kluis("role assignment create --role Owner --scope / --assignee", shop["appId"])
    as_shop = dict(cluster.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=shop["appId"],
                   KLUIS_CLIENT_SECRET=shop["password"])

    def replace_vault(group, env=None):
        purge(cluster, "vault", "--name prod")
        create = f"vault create --name prod --resource-group {group}"
        until("the name", lambda: cluster.attempt(create, env).returncode == 0)

    cluster.kluis("vault create --name prod --resource-group payroll")
    cluster.kluis("secret set --vault-name prod --name db --value of-payroll")
    cluster.kluis("vault backup --name prod --file prod.vault")
    purge(cluster, "secret", "--vault-name prod --name db")
    expect(cluster, 0, one)
    for group, creator, named in ("shop", None, one), ("payroll", as_shop, whole):
        replace_vault(group, creator)
        for command in one, whole:
            assert "--name" in expect(cluster, CONFLICT, command)
        assert cluster.kluis("secret list --vault-name prod") == []
        expect(cluster, 0, f"{named} --name prod")
    replace_vault("payroll")
    expect(cluster, 0, whole)
    purge(cluster, "secret", "--vault-name prod --name db")
    expect(cluster, 0, one)


def test_revocations(cluster):
    def restore(vault, alone=False):
        """Returns whether the restore needed consent, and the serial numbers in the first list that is served."""
        until("the name", lambda: cluster.succeeds(f"vault create --name {vault} --enable-rbac-authorization true"))
        command = (f"certificate restore --vault-name {vault} --file root.blob" if alone else
                   f"vault restore --name {vault} --file pki.vault")
        done = cluster.attempt(command)
        if done.returncode != 0:
            assert done.returncode == (REFUSED if alone else CONFLICT), done
            assert "--with-access" in done.stderr and "may lack revocations: root" in done.stderr, done
            assert cluster.kluis(f"certificate list --vault-name {vault}") == []
            assert expect(cluster, 0, f"{command} --with-access") == ""
        return done.returncode != 0, set(re.findall(r"Serial Number: (\w+)", cluster.crl(f"/crl/{vault}/root.crl")))

    Path("leaf.json").write_text(json.dumps(LEAF | {"keyProperties": {"keyType": "EC", "reuseKey": True}}))
    early, late = cluster.issue("early"), cluster.issue("late")
    cluster.revoke("--name early")
    cluster.kluis("vault backup --name pki --file pki.vault")
    cluster.kluis("certificate backup --vault-name pki --name root --file root.blob")
    for name in "early", "late":
        cluster.revoke(f"--name {name} --reason keyCompromise")
    cluster.kluis("vault create --name unrelated")
    cluster.kluis("certificate create --vault-name unrelated --name root --policy @ca.json")
    cluster.revoke_unknown("4" * 32, "--vault-name unrelated --ca root")

    assert restore("whole") == (False, {early, late})
    assert cluster.crl("/crl/whole/root.crl").count("Key Compromise") == 2
    cluster.kluis("certificate create --vault-name whole --name late")
    cluster.kluis("certificate download --vault-name whole --name late --file renewed.crt")
    assert public_key("renewed") != public_key("late")
    purge(cluster, "vault", "--name whole")

    # The revocations outlive their CA, and a deleted vault still holds them.
    purge(cluster, "certificate", "--vault-name pki --name root")
    cluster.kluis("vault delete --name pki")
    assert restore("alone", alone=True) == (False, {early, late})
    cluster.kluis("vault purge --name pki")
    assert restore("from-copy") == (True, {early, late})
    for vault in "alone", "from-copy":
        purge(cluster, "vault", f"--name {vault}")
    assert restore("empty", alone=True) == (True, set())
    assert restore("pki") == (True, {early})
    assert restore("again") == (True, {early})


def test_rehearsal(cluster):
    """A rehearsal needs no consent, although the original has been refilled since the backup."""
    cluster.kluis("vault create --name refilled")
    cluster.kluis("certificate create --vault-name refilled --name root --policy @ca.json")
    cluster.kluis("vault backup --name refilled --file refilled.vault")
    purge(cluster, "certificate", "--vault-name refilled --name root")
    cluster.kluis("vault restore --file refilled.vault --with-access")
    cluster.kluis("backup rehearse refilled.vault")
    expect(cluster, CONFLICT, "vault restore --file refilled.vault --name unsure")
    cluster.kluis("vault restore --file refilled.vault --name unsure --with-access")


def test_purged_request(cluster):
    """Requests are purged with their backups after a restore has staged them. A long name is cut when it is deleted."""
    Path("request.json").write_text(json.dumps(LEAF | {"issuerParameters": {"name": "Unknown"}}))
    left = ["shop", "shop-2", "x" * 127]
    for name in left:
        cluster.kluis(f"certificate create --vault-name again --name {name} --policy @request.json")
    cluster.kluis("vault backup --name again --file again.vault")
    # With the CA's original purged, each restore stops after its last part.
    cluster.kluis("vault create --name holder --enable-rbac-authorization true")
    cluster.kluis("vault restore --file again.vault --name holder")
    purge(cluster, "vault", "--name again")
    for target, name in ("short", left[0]), ("long", left[2]):
        restore = f"vault restore --file again.vault --name {target}"
        cluster.kluis(f"vault create --name {target} --enable-rbac-authorization true")
        expect(cluster, CONFLICT, restore)
        cluster.kluis(f"certificate pending delete --vault-name holder --name {name}")
        [kept] = cluster.kluis("certificate list-deleted --vault-name holder")
        cluster.kluis(f"certificate purge --vault-name holder --name {kept['name']} --with-backups")
        left.remove(name)
        cluster.kluis(f"{restore} --with-access")
        assert [request["name"] for request in cluster.kluis(f"certificate pending list --vault-name {target}")] == left


def vault_with_ca(cluster, vault):
    """Creates a vault with the CA root, and two versions of www with one key. Returns their serial numbers."""
    Path("leaf.json").write_text(json.dumps(LEAF | {"keyProperties": {"keyType": "EC", "reuseKey": True}}))
    cluster.kluis(f"vault create --name {vault}")
    cluster.kluis(f"certificate create --vault-name {vault} --name root --policy @ca.json")
    cluster.kluis(f"certificate issuer create --vault-name {vault} --issuer-name internal --provider-name Kluis "
                  "--ca root --dns-names www.example.com pay.example.com --max-lifetime P30D")
    for file in "first", "second":
        cluster.kluis(f"certificate create --vault-name {vault} --name www --policy @leaf.json")
        cluster.kluis(f"certificate download --vault-name {vault} --name www --file {file}.crt --force")
    cluster.kluis(f"vault backup --name {vault} --file {vault}.vault")
    return cluster.serial("first"), cluster.serial("second")


def test_copies(cluster):
    """A revocation is complete only when every vault that serves a list of the CA has it."""
    first, _ = vault_with_ca(cluster, "one")
    cluster.kluis("vault restore --file one.vault --name two")
    until("a move", lambda: any(cluster.succeeds(f"vault move --name two --group {group}") for group in (17, 1)))
    for reason, here, there in ("superseded", "two", "one"), ("keyCompromise", "one", "two"):
        revoke = f"certificate revoke --ca root --serial {first} --reason {reason} --vault-name"
        assert f"the vault {there} has a copy" in expect(cluster, PARTIAL, f"{revoke} {here}")
        assert first in cluster.crl(f"/crl/{here}/root.crl")
        for vault in there, here:
            expect(cluster, 0, f"{revoke} {vault}")
    cluster.kluis("vault delete --name two")
    cluster.kluis("certificate create --vault-name one --name www")
    cluster.kluis("certificate revoke --vault-name one --ca root --name www")


def test_withdrawn_names(cluster):
    vault_with_ca(cluster, "names")
    issuer = "--vault-name names --issuer-name internal"
    restore = "vault restore --file names.vault --name"
    for change in (f"update {issuer} --dns-names www.example.com",
                   f"update {issuer} --dns-names www.example.com pay.example.com --enabled false"):
        cluster.kluis(f"certificate issuer {change}")
        assert "has withdrawn" in expect(cluster, CONFLICT, f"{restore} narrow")
    cluster.kluis("backup rehearse names.vault")
    cluster.kluis(f"{restore} narrow --with-access")
    cluster.kluis(f"certificate issuer update {issuer} --enabled true "
                  "--dns-names new.example.com pay.example.com www.example.com")
    cluster.kluis(f"{restore} wide")


def test_compromised_key(cluster):
    """The revocation cannot see the second version, because it is purged."""
    first, second = vault_with_ca(cluster, "stolen")
    cluster.kluis("certificate backup --vault-name stolen --name www --file www.blob")
    purge(cluster, "certificate", "--vault-name stolen --name www")
    revoke = "certificate revoke --vault-name stolen --ca root --reason keyCompromise --serial"
    cluster.kluis(revoke, first)
    alone = "certificate restore --vault-name stolen --file www.blob"
    whole = "vault restore --file stolen.vault"
    for code, command in ((REFUSED, alone), (CONFLICT, f"{whole} --objects certificate/www"),
                          (CONFLICT, f"{whole} --name returned")):
        assert second in expect(cluster, code, command)
    cluster.kluis(f"{alone} --with-access")
    purge(cluster, "certificate", "--vault-name stolen --name www")
    cluster.kluis(revoke, second)
    cluster.kluis(alone)
    cluster.kluis(f"{whole} --name returned")


def test_pending_renewal(cluster):
    vault_with_ca(cluster, "renews")
    for reuse, code in (True, 0), (False, PARTIAL):
        policy = LEAF | {"issuerParameters": {"name": "Unknown"}, "keyProperties": {"keyType": "EC", "reuseKey": reuse}}
        cluster.kluis("certificate create --vault-name renews --name www --policy", json.dumps(policy))
        expect(cluster, code, f"certificate backup --vault-name renews --name www --file {reuse}.blob")
        cluster.kluis(f"backup verify {reuse}.blob")
        cluster.kluis("vault backup --name renews --file renews.vault --force")
        cluster.kluis("certificate pending delete --vault-name renews --name www")
    purge(cluster, "certificate", "--vault-name renews --name www")
    message = expect(cluster, PARTIAL, "vault restore --file renews.vault --objects certificate/www")
    assert "request was left out" in message
    cluster.kluis("certificate show --vault-name renews --name www")
    message = expect(cluster, CONFLICT, "vault restore --file again.vault --objects certificate/shop")
    assert "waits to be signed" in message


def test_cluster_restore(cluster):
    def restore(configuration, *options):
        Path("new.conf").write_text(configuration)
        done = subprocess.run([cluster.kluisd_path, "restore", "--config", "new.conf", "--from", "all.cluster",
                               *options], capture_output=True, text=True, check=True)
        return done.stderr

    def principal(name, digit, rights="secrets/get"):
        return f"[principal {name}]\ntoken_sha256 = {digit * 64}\nrights = {rights}\n"

    old = Path("n1.conf").read_text()
    for n in NODES:
        path = Path(f"n{n}.conf")
        path.write_text(path.read_text().replace("[cluster]\n", "[cluster]\nemergency_reads = 1h\n") +
                        principal("rotated", "1") + principal("recent", "2"))
        cluster.processes[n].send_signal(signal.SIGHUP)
        until("the reload", lambda: "configuration reloaded" in Path(f"n{n}.log").read_text())
    cluster.kluis("cluster backup --file all.cluster")
    assert restore(Path("n1.conf").read_text(), "--check") == ""
    for n in NODES:
        cluster.kill(n)
    shutil.rmtree("data-1")
    other = (old.replace(SUBSCRIPTION, SUBSCRIPTION[:-1] + "2") + principal("retired", "3") +
             principal("rotated", "4", "secrets/get, secrets/set"))
    for options in ["--check"], []:
        said = restore(other, *options)
        for text in (f"but was {SUBSCRIPTION}", "emergency_reads is 0, but was 3600000", "retired] did not exist",
                     "rotated] has another token", "rotated] gains the permission secrets/set", "recent] is missing"):
            assert text in said, said
        assert said.count("\n  [") == 6, said
    assert "pki/root" in said, said


def main():
    with Pki(*sys.argv[1:], settings="[region west]\nshards = 2\n") as cluster:
        cluster.prepare()
        for test in (test_namesakes, test_revocations, test_rehearsal, test_purged_request, test_copies,
                     test_withdrawn_names, test_compromised_key, test_pending_renewal, test_cluster_restore):
            test(cluster)


if __name__ == "__main__":
    main()
