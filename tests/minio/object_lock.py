"""Archives a cluster to a MinIO bucket with object lock, damages the bucket, and restores the cluster from it."""
import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster"))
from archived_nodes import Archived, seconds, stamp  # noqa: E402
from three_nodes import free_ports, run, until  # noqa: E402

BUCKET = "kluis-archive"
REMOTE = f"offsite:{BUCKET}"
APPEND = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:AbortMultipartUpload"]
POLICIES = {
    "appender": APPEND,
    "archiver": [*APPEND, "s3:DeleteObject"],
    "restorer": ["s3:ListBucket", "s3:ListBucketVersions", "s3:GetObject", "s3:GetObjectVersion"],
}


class Locked(Archived):
    """Adds MinIO, with one user and one configuration of rclone for each policy."""

    destination = f"rclone:{REMOTE}"
    minio = None

    def __exit__(self, *failure):
        if self.minio:
            self.kill_minio()
        super().__exit__(*failure)

    def create(self):
        self.address, password = f"127.0.0.1:{free_ports(1)[0]}", secrets.token_hex()
        self.env = {name: value for name, value in self.env.items()
                    if not name.startswith(("AWS_", "RCLONE_", "MINIO_", "MC_"))}
        self.owner = dict(self.env, MINIO_ROOT_USER="owner", MINIO_ROOT_PASSWORD=password, MINIO_UPDATE="off",
                          MINIO_BROWSER="off", MC_HOST_store=f"http://owner:{password}@{self.address}")
        self.env["RCLONE_CONFIG"] = "restorer.conf"
        self.values = {}
        super().create()
        self.create_archiver()
        self.kluis("vault create --name team")
        self.start_minio()
        self.mc(f"mb --with-lock store/{BUCKET}")
        self.mc(f"retention set --default compliance 30d store/{BUCKET}")
        for user in POLICIES:
            self.create_user(user)

    def start_minio(self):
        with open("minio.log", "a") as log:
            self.minio = subprocess.Popen(["minio", "server", "--address", self.address, "objects"], env=self.owner,
                                          stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until("MinIO", lambda: self.try_mc("ls store").returncode == 0, Path("minio.log").read_text)

    def kill_minio(self):
        self.minio.kill()
        self.minio.wait()

    def try_mc(self, command):
        return subprocess.run(["mc", "--json", *command.split()], env=self.owner, capture_output=True, text=True)

    def mc(self, command):
        done = self.try_mc(command)
        assert done.returncode == 0, done
        return [json.loads(line) for line in done.stdout.splitlines()]

    def create_user(self, user):
        key = secrets.token_hex(16)
        Path("policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Action": POLICIES[user],
            "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"]}]}))
        self.mc(f"admin user add store {user} {key}")
        self.mc(f"admin policy create store {user} policy.json")
        self.mc(f"admin policy attach store {user} --user {user}")
        self.owner[f"MC_HOST_{user}"] = f"http://{user}:{key}@{self.address}"
        Path(f"{user}.conf").write_text(f"""[offsite]
type = s3
provider = Minio
endpoint = http://{self.address}
access_key_id = {user}
secret_access_key = {key}
no_check_bucket = true
""")

    def rclone(self, *words):
        """Runs rclone with the archiver's credentials."""
        return run("rclone", "--config", "archiver.conf", *words, env=self.env)

    def files(self):
        return self.rclone("lsf", "--recursive", "--files-only", REMOTE).split()

    def await_message(self, text):
        until(f"the message '{text}'", lambda: text in self.said())

    def write(self, prefix, count=1, size=32):
        vault = self.vault("team", 1)
        for name in (f"{prefix}-{i}" for i in range(count)):
            self.values[name] = secrets.token_hex(size // 2)
            vault.ask("PUT", f"/secrets/{name}", {"value": self.values[name]})

    def check_restore(self, values, *options):
        self.restore(*options)
        vault = self.vault("team", 1)
        names = [item["id"].rpartition("/")[2] for item in vault.list("/secrets")]
        assert {name: vault.ask("GET", f"/secrets/{name}")["value"] for name in names} == values


def multipart_base(c):
    c.write("large", 900, 24000)
    c.start_archiver(RCLONE_CONFIG="appender.conf", RCLONE_S3_UPLOAD_CUTOFF="5M")
    largest = max(c.mc(f"ls store/{BUCKET}/{c.chains()[0]}/"), key=lambda file: file["size"])
    file, = c.mc(f"stat store/{BUCKET}/{c.chains()[0]}/{largest['key']}")
    assert int(file["etag"].partition("-")[2]) >= 2, file  # The suffix is the number of parts.
    assert file["metadata"]["X-Amz-Object-Lock-Mode"] == "COMPLIANCE", file


def outage(c):
    """The cluster accepts writes while MinIO is down, and the same chain continues afterwards."""
    c.kill_minio()
    c.write("outage", 20)
    c.await_message("cannot write to the destination")
    c.write("late-in-outage", 20)
    c.early = time.time(), dict(c.values)
    c.start_minio()
    c.await_message("the destination works again")
    c.await_archived(c.early[0])
    assert len(c.chains()) == 1


def keep_without_permission(c):
    """A refused removal does not stop the archiver."""
    c.stop_archiver()
    before = set(c.files())
    shutil.copy("seal", "old-seal")
    c.kluisd("--make-seal", "new-seal")
    Path("proof").write_text(c.kluisd("--operator-token", "seal"))
    c.kluis("operator reseal --provider file --file new-seal --proof-file proof")
    shutil.copy("new-seal", "seal")
    c.start_archiver("--keep", "2s", RCLONE_CONFIG="appender.conf")
    c.await_message(f"the expired chain {c.chains()[0]} stays for now")
    c.write("refused")
    c.await_archived(time.time())
    c.stop_archiver()
    assert before <= set(c.files())


def keep_on_locked_bucket(c):
    """The removal only hides the files; restore_expired_chain() reads them."""
    c.before_removal = time.time()
    c.start_archiver("--keep", "2s", RCLONE_CONFIG="archiver.conf")
    c.await_message(f"removed the expired chain {c.chains()[0]}")
    assert not any(name.startswith(c.chains()[0]) for name in c.files())
    c.write("last", 20, 24000)
    c.stop_archiver()


def overwrite_and_delete(c):
    c.before_damage = time.time()
    Path("junk").write_bytes(os.urandom(1000))
    for name in c.files():
        c.rclone("copyto", "--ignore-times", "junk", f"{REMOTE}/{name}")
    assert c.try_restore("--check").returncode != 0
    c.rclone("delete", REMOTE)
    for version in c.mc(f"ls --recursive --versions store/{BUCKET}"):
        for alias in () if version.get("isDeleteMarker") else ("archiver", "store"):
            done = c.try_mc(f"rm --version-id {version['versionId']} {alias}/{BUCKET}/{version['key']}")
            assert done.returncode != 0 and ("WORM" in done.stdout or alias == "archiver"), done
    assert c.files() == []
    done = c.try_restore("--check")
    assert done.returncode != 0 and "holds no complete chain" in done.stderr, done


def restore_earlier_versions(c):
    c.env["RCLONE_S3_VERSION_AT"] = stamp(c.before_damage)
    assert seconds(c.periods()[-1]["until"]) > c.before_removal
    c.check_restore(c.values)


def restore_expired_chain(c):
    c.env["RCLONE_S3_VERSION_AT"] = stamp(c.before_removal)
    moment, values = c.early
    c.lose_all_nodes()
    shutil.copy("old-seal", "seal")
    c.check_restore(values, "--to", stamp(moment), "--withdrawals", "undo")


if __name__ == "__main__":
    with Locked(*sys.argv[1:3]) as cluster:
        cluster.create()
        for step in (multipart_base, outage, keep_without_permission, keep_on_locked_bucket, overwrite_and_delete,
                     restore_earlier_versions, restore_expired_chain):
            step(cluster)
            print("ok", step.__name__, flush=True)
