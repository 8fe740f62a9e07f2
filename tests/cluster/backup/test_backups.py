"""test_backups.py KLUISD KLUIS PKCS11_MODULE: restores single objects from a vault backup, and
restores a cluster from a file that the command line of the systemd service has kept."""
import json
import os
import re
import shutil
import signal
import string
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import softhsm  # noqa: E402
from client.test_forwarding import FORWARD, pack, served  # noqa: E402
from three_nodes import NODES, PATIENCE_S, Cluster, free_ports, until  # noqa: E402

USAGE, NOT_FOUND, CONFLICT, DENIED, INVALID, LOCAL_IO = 2, 3, 4, 5, 7, 8
SERVICE = Path(__file__).resolve().parents[3] / "deploy/systemd/kluis-cluster-backup.service"
CA = {"issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC", "exportable": False},
      "x509CertificateProperties": {"subject": "CN=CA", "validityInMonths": 120,
                                    "basicConstraints": {"ca": True}}}
LEAF = {"issuerParameters": {"name": "internal"},
        "keyProperties": {"keyType": "EC", "reuseKey": True},
        "x509CertificateProperties": {"subject": "CN=www.example.com"}}
MANY = [f"secret/many-{i}" for i in range(100)]
RESTORE = "vault restore --file team.vault"


class Site(Cluster):
    """A cluster with metrics, whose nodes share one SoftHSM token."""

    def __init__(self, kluisd, kluis, module):
        super().__init__(kluisd, kluis)
        self.hsm_settings = softhsm.settings(module)
        self.metrics = dict(zip(NODES, free_ports(len(NODES))))

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]\n", f"[this]\nlisten_metrics = 127.0.0.1:{self.metrics[n]}\n{self.hsm_settings}")

    def create(self):
        os.umask(0o077)
        super().create()

    def start(self, n):
        softhsm.use(self, n, "hsm")
        super().start(n)

    def principal(self, name, actions, data_actions=()):
        """Returns the environment of a new principal that has only these actions."""
        role = {"Name": name, "Actions": actions, "DataActions": data_actions}
        self.kluis("role definition create --role-definition", json.dumps(role))
        made = self.kluis(f"principal create --name {name}")
        self.kluis(f"role assignment create --role {name} --scope / --assignee", made["appId"])
        Path(f"{name}.secret").write_text(made["password"])
        return dict(self.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=made["appId"],
                    KLUIS_CLIENT_SECRET_FILE=f"{name}.secret")

    def spawn(self, command, env=None, wrapper=()):
        return subprocess.Popen([*wrapper, self.kluis_path, *command.split()], env=env or self.env,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                stderr=subprocess.PIPE, text=True)

    def refuses(self, command, code, text, **options):
        process = self.spawn(command, **options)
        errors = process.communicate()[1]
        assert process.returncode == code and text in errors, (command, process.returncode, errors)

    def purge(self, kind, name, options=""):
        self.kluis(f"{kind} delete --vault-name team --name {name}")
        self.kluis(f"{kind} purge --vault-name team --name {name} {options}")

    def names(self, vault):
        return {f"secret/{s['name']}" for s in self.kluis(f"secret list --vault-name {vault}")}

    def age(self, n):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        text = direct.open(f"http://127.0.0.1:{self.metrics[n]}/metrics").read().decode()
        found = re.search(r"^kluis_cluster_backup_age_seconds (\S+)", text, re.M)
        return found and float(found[1])

    def await_node(self, n):
        until(f"node {n}", lambda: self.succeeds(f"health --endpoint {self.endpoint(n)}"))


def fill(c):
    for vault in "team", "other", "third":
        c.kluis(f"vault create --name {vault} --enable-rbac-authorization true")
    c.kluis("vault update --name team --enable-version-deletion true")
    team = c.vault("team", 1)
    for name in ["db", "db", "db", "gone", "leaked"] + [word.split("/")[1] for word in MANY]:
        team.ask("PUT", f"/secrets/{name}", {"value": name, "tags": {"owner": "ops"}})
    for i in range(60):  # These versions fill several parts, commands and RPC frames.
        team.ask("PUT", "/secrets/long", {"value": f"{i:20000}"})
    team.ask("POST", "/keys/hard/create", {"kty": "RSA-HSM"})
    c.kluis("secret version delete --vault-name team --name db --keep-newest 2")
    c.kluis("secret delete --vault-name team --name gone")
    c.kluis("certificate create --vault-name team --name root --policy", json.dumps(CA))
    c.kluis("certificate issuer create --vault-name team --issuer-name internal "
            "--provider-name Kluis --ca root --dns-names www.example.com --max-lifetime P30D")
    c.kluis("certificate create --vault-name team --name web --policy", json.dumps(LEAF))
    c.kluis("vault backup --name team --file team.vault")


def objects_return_unchanged(c, env):
    team = c.vault("team", 1)
    objects = ["secret/db", "secret/long", "key/hard", "certificate/web"]

    def contents():
        return [team.ask("GET", "/" + (version.get("id") or version["kid"]).split("/", 3)[3])
                for word in objects + ["secret/web", "key/web"]
                for version in team.list(f"/{word.replace('/', 's/')}/versions")]

    before = contents()
    sealed = team.ask("POST", "/keys/hard/encrypt", {"alg": "RSA-OAEP", "value": "dGV4dA"})["value"]
    revoke = "certificate revoke --vault-name team --ca root --name web --reason"
    c.kluis(revoke, "keyCompromise")
    for word in objects:
        c.purge(*word.split("/"))

    def incomplete(*words):
        done = c.attempt(" ".join((RESTORE, *words, "-o json")), env=env)
        assert done.returncode == 10, done
        return json.loads(done.stdout)

    rows = incomplete("--objects", *objects, "secret/DB")
    assert [(r["versions"], r["deletedVersionsLeftOut"]) for r in rows] == [
        (2, 1), (60, 0), (1, 0), (1, 0)] and not rows[3]["keyReuseDisabled"], rows
    assert contents() == before
    assert team.ask("POST", "/keys/hard/decrypt",
                    {"alg": "RSA-OAEP", "value": sealed})["value"] == "dGV4dA"

    # The revocation, which is newer than the backup, holds, and the key is not used again.
    assert c.kluis(revoke, "superseded")["reason"] == "keyCompromise"
    c.kluis("certificate create --vault-name team --name web")
    assert team.ask("GET", "/keys/web")["key"]["x"] != before[-1]["key"]["x"]
    rows = incomplete("--name other --objects certificate/web secret/gone")
    assert rows[0]["keyReuseDisabled"] and rows[1]["wasDeleted"], rows
    other = c.vault("other", 1)
    assert not other.ask("GET", "/certificates/web/policy")["key_props"]["reuse_key"]
    assert other.ask("GET", "/secrets/gone")["value"] == "gone"


def bad_input_changes_nothing(c, env, officer):
    # A purge of the restored copy revokes the backup of the original.
    c.purge("secret", "leaked")
    assert c.kluis(f"{RESTORE} --objects secret/leaked --query [0].name") == "leaked"
    c.purge("secret", "leaked", "--with-backups")
    c.purge("secret", "db")
    c.purge("certificate", "web")
    c.kluis("key create --vault-name team --name web --kty EC")
    for words, code, text in [
            ("db", USAGE, "secret/NAME"), ("secret/a_b", USAGE, "not valid"),
            ("key/db", NOT_FOUND, "not in the backup"), ("key/root", NOT_FOUND, "certificate/root"),
            ("secret/web", NOT_FOUND, "certificate/web"), ("secret/long", CONFLICT, "already"),
            ("secret/gone", CONFLICT, "deleted"), ("certificate/web", CONFLICT, "no key yet"),
            ("certificate/root --name other", CONFLICT, "a CA"),
            ("secret/leaked", CONFLICT, "revocation"), ("--name absent", NOT_FOUND, "vault"),
            ("secret/leaked --name other", CONFLICT, "revocation")]:
        c.refuses(f"{RESTORE} --objects secret/db {words}", code, text, env=env)
    c.kluis("secret purge --vault-name team --name gone --with-backups")
    c.refuses(f"{RESTORE} --objects secret/db secret/gone", CONFLICT, "revocation")
    c.kluis("secret backup --vault-name team --name long --file long.blob")
    good = Path("team.vault").read_bytes()
    for bad in (b"", good[:-1], good + b"x", good[:-1] + bytes([good[-1] ^ 1]),
                Path("long.blob").read_bytes()):
        Path("bad.vault").write_bytes(bad)
        c.refuses("vault restore --file bad.vault --objects secret/db", INVALID, "bad.vault")
    for name in "db", "long":  # The permission for a large call is checked before it is read.
        c.refuses(f"{RESTORE} --objects secret/{name}", DENIED, "FORBIDDEN", env=officer)
    assert "secret/db" not in c.names("team") | c.names("other")


def split(path):
    """Returns the header and the parts of a vault backup."""
    data = Path(path).read_bytes()
    ends = [240]
    while (at := ends[-1]) < len(data):
        ends.append(at + 36 + int.from_bytes(data[at:at + 4], "big"))
    return data[:240], [data[start:end] for start, end in zip(ends, ends[1:])]


def the_node_checks_the_parts(c):
    c.kluis("vault backup --name team --file later.vault")
    (head, parts), (_, foreign) = split("team.vault"), split("later.vault")
    for first, sent, status in [(parts[0], parts[:2], "INVALID_ARGUMENT"),
                                (parts[0], [parts[0], parts[1][:-1]], "BLOB_TRUNCATED"),
                                (parts[0], [parts[0], parts[2], parts[1]], "BLOB_TAMPERED"),
                                (parts[0], [parts[0], foreign[1]], "BLOB_TAMPERED"),
                                (foreign[0], parts, "BLOB_TAMPERED"),
                                (b"", parts, "BLOB_MALFORMED"), (parts[0], parts, "OK")]:
        request = pack((1, "other"), (2, "long"), (3, "secret"), (4, head), (5, first),
                       (6, b"".join(sent)), (8, head[-16:]))
        reply = served(c, 1, "Backups/RestoreObject", request, (2, os.urandom(16)), (FORWARD, 1))
        assert reply[0] == status, (status, reply)


def protection_is_not_weakened(c):
    c.kluis("vault create --name weak --retention-days 7 --enable-rbac-authorization false")
    c.kluis("vault create --name strong --enable-rbac-authorization true "
            "--enable-purge-protection true --purge-approvals 2")
    c.kluis("vault update --name weak --default-action Allow")
    for vault in "weak", "strong":
        c.kluis(f"vault network-rule add --name {vault} --ip-address 127.0.0.1")
    c.kluis("secret set --vault-name strong --name db --value v")
    c.kluis("vault backup --name strong --file strong.vault")
    restore = "vault restore --file strong.vault --name weak --objects secret/db"
    for text, cure in [("RBAC", "--enable-rbac-authorization true"),
                       ("firewall", "--default-action Deny"),
                       ("purge protection", "--enable-purge-protection true"),
                       ("approvals", "--purge-approvals 2")]:
        c.refuses(restore, CONFLICT, text)
        c.kluis(f"vault update --name weak {cure}")
    c.kluis(restore)


def restore_survives_interruptions(c, env):
    def begin(objects):
        """Returns the command once it has restored its first object."""
        third = c.vault("third", 1)
        process = c.spawn(f"{RESTORE} --name third -o json --objects {' '.join(objects)}", env)
        while third.send("GET", "/" + objects[0].replace("/", "s/"))[0] != 200:
            assert not process.poll(), process.communicate()
        return process

    c.lead(1)
    process = begin(MANY[:50])
    process.send_signal(signal.SIGTERM)
    process.send_signal(signal.SIGHUP)  # Signals that arrive together, as those of timeout(1) do, count as one.
    output, errors = process.communicate()
    done = [f"secret/{row['name']}" for row in json.loads(output)]
    left = errors.partition("continue with --objects")[2].split()
    assert done + left == MANY[:50] and c.names("third") == set(done), errors
    process = begin(left + MANY[50:] + ["secret/long"])
    c.restart(1)
    errors = process.communicate()[1]
    assert process.returncode == 0 and c.names("third") == {*MANY, "secret/long"}, errors
    c.await_node(1)


def service_command(c):
    """Verifies the units, and returns the service's arguments and environment."""
    unit = SERVICE.read_text()
    Path(SERVICE.name).write_text(unit.replace("/usr/bin/kluis", c.kluis_path))
    timer = shutil.copy(SERVICE.with_suffix(".timer"), ".")
    if shutil.which("systemd-analyze"):
        done = subprocess.run(["systemd-analyze", "verify", "--man=no", f"./{SERVICE.name}", timer],
                              capture_output=True, text=True)
        assert done.returncode == 0 and SERVICE.stem not in done.stderr, done.stderr
    else:
        print("The units are not verified, because systemd-analyze is missing.")
    login = c.principal("backup", ["Kluis.Cluster/nodes/read", "Kluis.Cluster/nodes/write"])
    os.mkdir("kept")
    os.mkdir("credentials")
    for name, file in re.findall(r"^LoadCredential=(.*):/etc/kluis/(.*)", unit, re.M):
        shutil.copy("ca/ca.crt" if file == "ca.crt" else file, f"credentials/{name}")
    settings = re.search(r"^Environment=(.*)", unit, re.M)[1].replace("/run/credentials/%n", "credentials")
    env = dict(word.split("=") for word in settings.split())
    env.update({name: value for name, value in login.items() if name.endswith("SAN_OPTIONS")
                or name in ("KLUIS_ENDPOINT", "KLUIS_CLIENT_ID")}, STATE_DIRECTORY="kept", KEEP="2")
    return string.Template(re.search(r"^ExecStart=\S+ (.*)", unit, re.M)[1]).substitute(env), env


def cluster_returns_from_a_kept_file(c, officer):
    command, env = service_command(c)
    small_disk = ["sh", "-c", 'trap "" XFSZ; ulimit -f 64; exec "$@"', "-"]
    c.refuses(f"{command} team", USAGE, "vault names")
    c.refuses(command, DENIED, "FORBIDDEN", env=officer)
    c.refuses(command, LOCAL_IO, "too large", env=env, wrapper=small_disk)
    (recovery,) = Path("kept").iterdir()
    old = [f"{recovery.stem}-200{i}0101T000000Z.cluster" for i in range(3)]
    others = [f"cluster-{'0' * 32}-20000101T000000Z.cluster", "team-20000101T000000Z.vault",
              f"{recovery.stem}-29990101T000000Z.cluster", recovery.name]
    for name in old + others:
        Path("kept", name).touch()
    # Directories take the names of the next two hours, so this run fails only after it has read everything.
    now = time.time()
    stamps = (time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now + i))
              for i in range(-PATIENCE_S, 7200 + PATIENCE_S))
    obstacles = [Path(f"kept/{recovery.stem}-{stamp}.cluster") for stamp in stamps]
    for path in obstacles:
        path.mkdir()
    c.refuses(command, CONFLICT, "cannot be renamed", env=env)
    for path in obstacles:
        path.rmdir()
    good = recovery.read_bytes()
    recovery.write_bytes(good[:11] + b"\x63" + good[12:])  # This is the format of a later release.
    c.refuses(command, CONFLICT, "was not replaced", env=env)
    recovery.write_bytes(good)
    assert set(os.listdir("kept")) == {*old, *others}
    recovery.with_suffix(".part").write_text("A killed run has left this file.")
    assert [c.age(n) for n in NODES] == [None] * 3

    began = time.time()
    file = c.kluis(command, env=env)[0]["file"]
    ended = time.time()
    assert set(os.listdir("kept")) == {*old, *others, Path(file).name, f".origin-{Path(file).name}.json"}
    for n in NODES:
        c.restart(n)
    for n in NODES:
        c.await_node(n)
        assert time.time() - ended - 0.01 <= c.age(n) <= time.time() - began + 0.01

    lists = ["principal list", "role definition list", "role assignment list"]
    before = [c.kluis(words) for words in lists]
    for n in NODES:
        c.kill(n)
        shutil.rmtree(f"data-{n}")
    c.kluisd("restore", "--config", "n1.conf", "--from", file)
    c.start(1)
    c.await_node(1)
    assert [c.kluis(words) for words in lists] == before and c.age(1) is None
    show = "secret show --vault-name team --name many-0"
    assert c.kluis(show, env=officer)["value"] == "many-0"
    c.refuses(show, DENIED, "FORBIDDEN", env=env)
    c.kluis(command.replace("--keep 2", "--keep 1"), env=env)
    assert Path(file).exists() and c.age(1) is not None


def main():
    with Site(*sys.argv[1:]) as c:
        c.create()
        fill(c)
        vaults = "Microsoft.KeyVault/vaults"
        env = c.principal("restorer", [f"{vaults}/read", f"{vaults}/accessPolicies/write"], [
            f"{vaults}/{kind}/restore/action" for kind in ("secrets", "keys", "certificates")])
        officer = c.principal("officer", [f"{vaults}/read"], [f"{vaults}/secrets/*"])
        objects_return_unchanged(c, env)
        bad_input_changes_nothing(c, env, officer)
        the_node_checks_the_parts(c)
        protection_is_not_weakened(c)
        restore_survives_interruptions(c, env)
        cluster_returns_from_a_kept_file(c, officer)


if __name__ == "__main__":
    main()
