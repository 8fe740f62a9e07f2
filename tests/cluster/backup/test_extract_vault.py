"""test_extract_vault.py KLUISD KLUIS: brings back purged vaults by running what kluisd extract-vault prints."""
import json
import os
import shutil
import stat
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived, stamp  # noqa: E402
from three_nodes import run, until  # noqa: E402

USAGE, CONFIG, FATAL, REFUSED = 2, 3, 7, 9
VALUE = "plaintext-of-the-purged-vault"
ODD_FILE = "it's a $(touch executed) file"


class Extracting(Archived):
    def extract(self, *words, source="archive", seal=("--seal", "seal"), file="out.vault", shares=""):
        done = subprocess.run([self.kluisd_path, "extract-vault", "--from", source, *seal, "--file", file, *words],
                              env=self.env, input=shares, capture_output=True, text=True)
        assert not list(Path("tmp").glob("kluis-restore-*")) and not list(Path().glob("*.extracting*"))
        return done

    def refuses(self, code, text, *words, **options):
        done = self.extract(*words, **options)
        assert done.returncode == code and text in done.stderr, done
        return done.stderr

    def follow(self, done, knows_purge=True):
        """Runs the printed commands, with their comments, in a shell."""
        assert done.returncode == 0 and ("restore --with-access" in done.stdout) == knows_purge, done
        text = done.stdout.replace("restore --file", "restore --with-access --file")
        script = [line for line in text.splitlines() if line.startswith(("kluis ", "#"))]
        path = f"{Path(self.kluis_path).parent}:{self.env['PATH']}"
        run("sh", "-ec", "\n".join(script), env=dict(self.env, PATH=path))

    def moment(self):
        """Returns a time between the previous call and the next."""
        time.sleep(0.3)
        now = time.time()
        time.sleep(0.3)
        return stamp(now)

    def flush(self):
        """Waits until the archive has all earlier writes."""
        now = time.time()
        self.kluis("secret set --vault-name other --name tick --value x")
        self.await_archived(now)

    def purge(self, vault):
        self.kluis(f"vault delete --name {vault}")
        self.kluis(f"vault purge --name {vault}")

    def assignments(self):
        return sorted((row["principalId"], row["roleDefinitionId"], row["scope"])
                      for row in self.kluis("role assignment list"))

    def state(self):
        lists = ("secret list", "secret list-deleted", "key list", "certificate list", "secret list-versions --name db")
        return [self.kluis(f"{command} --vault-name billing --query [].[id,name]") for command in lists]

    def value(self, vault):
        return self.kluis(f"secret show --vault-name {vault} --name db")["value"]

    def prove(self):
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))


def fill(c):
    scope = c.kluis("vault create --name billing --enable-rbac-authorization")["id"]
    for name, value in ("db", "first"), ("db", VALUE), ("deleted", "x"), ("leaked", "x"):
        c.kluis(f"secret set --vault-name billing --name {name} --value {value}")
    c.kluis("secret delete --vault-name billing --name deleted")
    c.kluis("key create --vault-name billing --name signing --kty EC")
    Path("large").write_text("x" * 25000)
    for _ in range(60):  # These fill more than one page.
        c.kluis("secret set --vault-name billing --name large --file large")
    app = c.kluis("principal create --name app")["appId"]
    role = c.kluis("role definition create --role-definition", json.dumps(
        {"Name": "Bob's `touch executed` role", "DataActions": ["Microsoft.KeyVault/vaults/secrets/getSecret/action"]}))
    c.kluis(f"role assignment create --assignee {app} --scope {scope}/secrets/db --role", role["name"])
    c.kluis(f"role assignment create --assignee {app} --scope {scope} --role Reader")
    c.kluis(f"role assignment create --assignee {app} --role Reader --scope", c.kluis("vault show --name other")["id"])
    leaver = c.kluis("principal create --name leaver")["appId"]
    c.kluis(f"role assignment create --assignee {leaver} --scope {scope} --role Reader")
    return leaver


def vault_returns_with_its_assignments(c, leaver):
    """The cluster has meanwhile revoked a secret, deleted a principal, and retired the backup key of that time."""
    before = c.moment()
    c.kluis("secret delete --vault-name billing --name leaked")
    c.kluis("secret purge --vault-name billing --name leaked --with-backups")
    c.kluis(f"principal delete --id {leaver}")
    state, assignments = c.state(), c.assignments()
    c.kluis("cluster backup --file early.cluster")
    c.kluis("vault delete --name billing")
    deleted = c.moment()
    c.kluis("vault purge --name billing")
    c.flush()
    key = c.kluis("operator key-status")["backupKey"]
    c.kluis("operator rotate --backup-key")
    c.prove()
    c.kluis(f"operator retire --key-id {key} --force --proof-file proof")
    c.flush()

    advice = c.refuses(REFUSED, "no vault billing", "--name", "billing")
    search = advice[advice.index("audit search"):advice.index(" shows")]
    until("the purge in the audit log", lambda: "VaultPurge" in c.attempt(search).stdout)
    c.refuses(REFUSED, "--withdrawals keep", "--name", "billing", "--to", before)
    undone = c.extract("--name", "billing", "--to", before, "--withdrawals", "undo")
    assert undone.stdout.count("\nkluis role assignment create") == 3, undone
    for moment in before, deleted:
        done = c.extract("--name", "BILLING", "--to", moment, "--withdrawals", "keep", "--force", file=ODD_FILE)
        assert ("will be live" in done.stdout) == (moment == deleted), done
        assert stat.S_IMODE(os.stat(ODD_FILE).st_mode) == 0o600 and VALUE.encode() not in Path(ODD_FILE).read_bytes()
        c.follow(done)
        assert (c.state(), c.assignments(), c.value("billing")) == (state, assignments, VALUE)
        assert not Path("executed").exists()
        c.purge("billing")


def withdrawals_before_the_purge_are_kept(c):
    scope = c.kluis("vault create --name shop")["id"]
    c.kluis("secret set --vault-name shop --name db --value x")
    stays, leaves = (c.kluis(f"principal create --name {name}")["id"] for name in ("stays", "leaves"))
    for who in stays, leaves:
        c.kluis(f"vault set-policy --name shop --object-id {who} --secret-permissions get")
        c.kluis(f"role assignment create --assignee {who} --scope {scope} --role Reader")
    before = c.moment()
    c.kluis(f"vault delete-policy --name shop --object-id {leaves}")
    c.kluis(f"role assignment delete --assignee {leaves} --scope {scope} --role Reader")
    after = c.moment()
    c.purge("shop")
    until("the purge to remove the assignment", lambda: stays not in str(c.assignments()))
    c.flush()

    done = c.extract("--name", "shop", "--to", before, file="shop.vault")
    assert done.returncode == REFUSED and done.stdout.count(" removed\n") == 2 and "stays" not in done.stdout, done
    done = c.extract("--name", "shop", "--to", after, file="shop.vault")
    assert done.returncode == 0 and stays in done.stdout and not done.stderr, done
    c.follow(c.extract("--name", "shop", "--to", before, "--withdrawals", "keep", "--force", file="shop.vault"))
    for access in str(c.kluis("vault show --name shop")), str(c.assignments()):
        assert stays in access and leaves not in access, access

    # The vault that came back has another id. Its withdrawals count too, also after its own purge.
    c.kluis(f"vault delete-policy --name shop --object-id {stays}")
    for is_purged in False, True:
        if is_purged:
            c.purge("shop")
        c.flush()
        done = c.extract("--name", "shop", "--to", after, "--force", file="shop.vault")
        assert done.returncode == REFUSED and "access policy of service stays" in done.stdout, done


def mistakes_change_nothing(c, start):
    Path("out.vault").write_text("mine")
    c.refuses(REFUSED, "--force", "--name", "other")
    c.refuses(REFUSED, "no vault missing", "--name", "missing", "--force")
    c.refuses(REFUSED, "was created later", "--name", "other", "--force", "--to", start, "--withdrawals", "keep")
    c.refuses(REFUSED, "single backup", "--name", "other", "--force", "--to", start, source="early.cluster")
    c.kluisd("--make-seal", "wrong")
    c.refuses(CONFIG, "cannot decrypt", "--name", "other", "--force", seal=("--seal", "wrong"))
    c.refuses(CONFIG, "--seal FILE", "--name", "other", "--force", seal=())
    c.refuses(FATAL, "cannot write", "--name", "other", file="absent/out.vault")
    c.refuses(FATAL, "not a regular file", "--name", "other", "--force", file="tmp")
    c.refuses(REFUSED, "names the seal", "--name", "other", "--force", file="seal")
    c.refuses(USAGE, "--name VAULT")
    c.refuses(USAGE, "not a valid vault name", "--name", "a b")
    assert Path("out.vault").read_text() == "mine"
    os.remove("out.vault")


def vault_returns_after_a_reseal(c):
    """The key of the cluster backup is retired, so the file needs one of its own."""
    shutil.copy("seal", "old-seal")
    before = c.moment()
    c.flush()
    c.kluisd("--make-shares", "shares", "--shares", "2", "--threshold", "2")
    c.prove()
    c.kluis("operator reseal --provider shares --directory shares --proof-file proof")
    shares = "".join(path.read_text() for path in sorted(Path("shares").glob("share-*")))
    until("a chain under the new seal", lambda: len({row["seal"] for row in c.periods()}) == 2)
    done = c.extract("--name", "other", "--to", before, "--withdrawals", "undo", seal=("--seal", "old-seal"), file="o")
    assert "a replaced seal opens" in done.stdout and c.succeeds("backup verify o"), done
    options = {"source": "early.cluster", "seal": ("--seal", "old-seal")}
    assert "--new-backup-key" in c.extract("--name", "billing", **options).stdout
    assert not c.succeeds("backup verify out.vault")
    Path("proof").write_bytes(subprocess.check_output([c.kluisd_path, "--operator-token", "-"], input=shares.encode()))
    c.follow(c.extract("--name", "billing", "--force", "--new-backup-key", **options), knows_purge=False)
    assert c.value("billing") == VALUE

    until("a cluster backup", lambda: c.succeeds("cluster backup --file late.cluster"))
    c.purge("billing")
    c.follow(c.extract("--name", "billing", "--force", source="late.cluster", seal=(), shares=shares),
             knows_purge=False)
    assert c.value("billing") == VALUE


with Extracting(*sys.argv[1:]) as cluster:
    cluster.create()
    cluster.create_archiver()
    cluster.start_archiver()
    until("a restorable chain", cluster.periods)
    started = cluster.moment()
    cluster.kluis("vault create --name other")
    vault_returns_with_its_assignments(cluster, fill(cluster))
    withdrawals_before_the_purge_are_kept(cluster)
    mistakes_change_nothing(cluster, started)
    assert cluster.extract("--name", "other", seal=("--config", "n1.conf"), file="other.vault").returncode == 0
    vault_returns_after_a_reseal(cluster)
