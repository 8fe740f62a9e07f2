"""test_last_copy.py KLUISD KLUIS [TEST...]: tests that no backup is replaced or removed while it
may be the last copy, and that monitoring and revocations judge backups correctly."""
import json
import os
import shutil
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, SUBSCRIPTION, Cluster, until  # noqa: E402

DAY_MS = 86400000
TIME = slice(216, 224)  # The position of the time in the header of a vault backup.
# The backup program leaves its token for the test, and then runs the file VAULT.job.
PROGRAM = '#!/bin/sh\ncd "{}" && echo "$KLUIS_TOKEN" >scheduler.token && . "./$1.job"\n'


class Site(Cluster):
    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]\n", f"[this]\nbackup_command = {os.getcwd()}/program\n")

    def create(self):
        os.umask(0o077)
        os.environ["PATH"] = f"{Path(self.kluis_path).parent}:{os.environ['PATH']}"
        Path("program").write_text(PROGRAM.format(os.getcwd()))
        Path("program").chmod(0o700)
        super().create()

    def new_vault(self, name):
        """Creates a vault, and a directory of the same name for its backups."""
        self.kluis(f"vault create --name {name}")
        os.mkdir(name)

    def back_up(self, words, env=None):
        return Path(self.kluis(f"backup run {words}", env=env)[-1]["file"])

    def properties(self, vault):
        return self.kluis(f"vault show --name {vault}")["properties"]

    def failure(self, vault):
        return self.properties(vault)["backupSchedule"].get("failure")

    def schedule(self, vault, job, options=""):
        Path(f"{vault}.job").write_text(job)
        self.kluis(f"vault schedule-backup --name {vault} --every 24h {options}")

    def start_alone(self):
        self.start(1)
        self.env["KLUIS_ENDPOINT"] = self.endpoint(1)
        until("the node to serve", lambda: self.succeeds("vault list"))

    def restore(self, file):
        for n in list(self.processes):
            self.kill(n)
        shutil.rmtree("data-1")
        self.kluisd("restore", "--config", "n1.conf", "--from", str(file))
        self.start_alone()


def origin(file):
    return file.with_name(f".origin-{file.name}.json")


def an_empty_run_says_so(c):
    done = c.attempt("backup run -d .")
    assert done.returncode == 0 and "nothing was backed up" in done.stderr, done
    job = c.kluis("principal create --name misplaced")
    c.kluis(f"role assignment create --assignee {job['id']} --role Owner --scope",
            f"/subscriptions/{SUBSCRIPTION}/resourceGroups/mistyped")
    done = c.attempt("backup run -d .", dict(c.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=job["appId"],
                                             KLUIS_CLIENT_SECRET=job["password"]))
    assert done.returncode == 10 and "nothing was backed up" in done.stderr, done


def no_file_is_replaced(c):
    c.new_vault("names")
    for subject in "names", "--cluster":
        first = c.back_up(f"{subject} -d names")
        stem = str(first).rpartition("-")[0]
        stamps = [time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() + i)) for i in range(-2, 90)]
        content = first.read_bytes()
        taken = [Path(f"{stem}-{stamp}{first.suffix}") for stamp in stamps]
        for file in taken:
            file.write_bytes(content)
        c.back_up(f"{subject} -d names")
        assert all(file.read_bytes() == content for file in taken)
    # A killed run has left a backup that this cluster cannot decrypt.
    foreign = bytearray(c.back_up("names -d names").read_bytes())
    foreign[32] ^= 1
    Path("names/.kluis-names").write_bytes(foreign)
    c.back_up("names -d names --keep 1")
    assert foreign in [file.read_bytes() for file in Path("names").glob("*.vault")]


def only_proven_files_count(c):
    c.new_vault("proof")
    for subject in "proof", "--cluster":
        files = [c.back_up(f"{subject} -d proof") for _ in range(6)]
        oldest, good, bare, damaged, swapped, cut = files
        origin(bare).unlink()
        origin(damaged).write_text("{")
        swapped.write_bytes(bare.read_bytes())
        cut.write_bytes(cut.read_bytes()[:-1])
        done = c.attempt(f"backup run {subject} -d proof --keep 2")
        assert done.returncode == 0 and "leaves 4 files" in done.stderr, done
        assert [file for file in files if not file.exists()] == [oldest] and not origin(oldest).exists()
        orphan = origin(good).rename(origin(good.with_stem("gone-20200101T000000Z")))
        c.back_up("-d proof")
        assert not orphan.exists() and origin(cut).exists()


def a_schedule_keeps_its_promise(c):
    def jump(days, wall_clock=True):
        """Makes all backups that much older, and then makes a scheduled one."""
        for file in Path("daily").glob("*.vault"):
            data, facts = bytearray(file.read_bytes()), json.loads(origin(file).read_text())
            data[TIME] = (int.from_bytes(data[TIME], "big") - days * DAY_MS).to_bytes(8, "big")
            facts["written"] -= days * DAY_MS if wall_clock and facts["written"] else 0
            file.write_bytes(data)
            origin(file).write_text(json.dumps(facts))
        c.back_up("daily -d daily --keep 1", scheduler)

    def change(keep):
        c.schedule("daily", ":", f"--first 2099-01-01T00:00Z {keep}")

    c.new_vault("daily")
    c.schedule("daily", "exit 1")
    until("the scheduler's token", lambda: c.failure("daily"))
    scheduler = dict(c.env, KLUIS_TOKEN_FILE="scheduler.token")
    lasting = [c.back_up("daily -d daily", env) for env in (None, scheduler)]
    change("--keep 3")
    promised = c.back_up("daily -d daily --keep 3", scheduler)
    change("--keep 1")
    time.sleep(1)
    c.back_up("daily -d daily --keep 1", scheduler)
    assert promised.exists()
    jump(100, wall_clock=False)  # A step of the cluster time counts for nothing,
    jump(100)  # and a jump of all clocks for one interval.
    jump(1)
    assert promised.exists()
    jump(1)
    assert not promised.exists() and all(file.exists() for file in lasting)
    assert [c.back_up("daily -d daily --keep 1")] == list(Path("daily").glob("*.vault"))
    c.kluis("vault schedule-backup --name daily --never")


def a_retired_key_does_not_count(c):
    c.new_vault("manual")
    c.back_up("manual -d manual")
    c.new_vault("keys")
    c.schedule("keys", "kluis backup run keys -d keys")
    (old,) = until("the first backup", lambda: set(Path("keys").glob("*.vault")))
    key = c.kluis("operator key-status")["backupKey"]
    c.kluis("operator rotate --backup-key")
    c.back_up("keys -d manual")  # This one does not stand in for the scheduled backup.
    Path("seal.token").write_text(c.kluisd("--operator-token", "seal"))
    c.kluis(f"operator retire --key-id {key} --force --proof-file seal.token")
    (new,) = until("another backup", lambda: set(Path("keys").glob("*.vault")) - {old})
    c.kluis(f"backup verify {new}")
    until("the records", lambda: not c.properties("manual").get("lastBackup") and not c.failure("keys"))


def a_recovered_cluster_is_another(c):
    c.new_vault("lost")
    runs = [f"{subject} -d lost --keep 1" for subject in ("lost", "--cluster")]
    c.lead(1)
    files = {file: file.read_bytes() for file in map(c.back_up, runs)}
    for n in NODES:
        c.kill(n)
    c.kluisd("recover", "--config", "n1.conf", "--lost", "2,3", "--accept-data-loss")
    c.start_alone()
    for words in runs * 2:
        c.back_up(words)
    assert all(file.read_bytes() == content for file, content in files.items())
    assert [len(list(Path("lost").glob(f"*.{kind}"))) for kind in ("vault", "cluster", "recovery")] == [2] * 3


def a_failure_stays_until_the_job_succeeds(c):
    c.new_vault("job")
    c.schedule("job", "exit 1")
    until("the failure", lambda: c.failure("job"))
    before = c.properties("job")["backupSchedule"]
    c.back_up("job -d job")
    assert c.properties("job")["backupSchedule"] == before
    c.kill(1)
    c.start_alone()
    until("the problem after a restart", lambda: c.problem("backups_failing"))
    c.schedule("job", "kluis backup run job -d job; touch made; while [ -e made ]; do sleep 0.1; done")
    until("the backup", Path("made").exists)
    assert c.failure("job")
    Path("made").unlink()
    until("the success", lambda: not c.failure("job") and not c.problem("backups_failing"))
    # A program that logs in by itself also advances the schedule.
    c.schedule("job", "kluis backup run job -d job --token-file token")
    later = time.strftime("%Y-%m-%dT%H", time.gmtime(time.time() + 7200))
    until("the next due time", lambda: c.properties("job")["backupSchedule"]["next"] > later)


def a_reseal_is_the_cause_of_a_failure(c):
    """A backup by hand in the meantime does not count as the scheduled one."""
    c.new_vault("resealed")
    c.kluisd("--make-seal", "new-seal")
    Path("seal.proof").write_text(c.kluisd("--operator-token", "seal"))
    c.schedule("resealed", "touch begun; while [ -e begun ]; do sleep 0.1; done; kluis backup run resealed -d resealed")
    until("the program", Path("begun").exists)
    c.back_up("resealed -d resealed")
    c.kluis("operator reseal --provider file --file new-seal --proof-file seal.proof")
    Path("begun").unlink()
    assert "the seal or a key" in str(until("the failure", lambda: c.failure("resealed")))
    assert not any("backup was made vault=resealed" in Path(f"n{n}.log").read_text() for n in NODES)


def a_restored_cluster_is_another(c):
    def save(vault, name):
        c.kluis(f"vault backup --name {vault} --file {name}.vault")
        c.kluis(f"secret backup --vault-name {vault} --name db --file {name}.blob")

    def revoked(name):
        return [row["revoked"] for row in c.kluis(f"backup verify {name}.vault {name}.blob")]

    for vault in "team", "copy":
        c.new_vault(vault)
    c.kluis("secret set --vault-name team --name db --value v")
    save("team", "first")
    c.kluis("secret restore --vault-name copy --file first.blob")
    before = c.back_up("--cluster -d team")
    c.kluis("secret delete --vault-name team --name db")
    c.kluis("secret purge --vault-name team --name db --with-backups")
    save("copy", "survivor")
    after = c.back_up("--cluster -d copy")

    # This cluster never sees the revocation, but its backups bear a later time.
    c.restore(before)
    save("team", "other")
    only = c.back_up("team -d team")
    c.restore(after)
    save("copy", "heir")
    assert [revoked(name) for name in ("other", "survivor", "heir")] == [[1, 1], [0, 0], [0, 0]]
    assert "revocation" in c.attempt("vault restore --file other.vault --objects secret/db").stderr
    assert c.back_up("team -d team --keep 1") != only and only.exists()


# The recovery leaves one node, which the later tests restart.
TESTS = [an_empty_run_says_so, no_file_is_replaced, only_proven_files_count, a_schedule_keeps_its_promise,
         a_retired_key_does_not_count, a_recovered_cluster_is_another, a_failure_stays_until_the_job_succeeds,
         a_restored_cluster_is_another, a_reseal_is_the_cause_of_a_failure]


def main():
    with Site(*sys.argv[1:3]) as c:
        c.create()
        for test in TESTS:
            if test.__name__ in sys.argv[3:] or not sys.argv[3:]:
                began = time.monotonic()
                test(c)
                print(f"{test.__name__}: {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
