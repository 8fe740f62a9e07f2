"""test_level.py KLUISD KLUIS SHIFTED_CLOCK LEVEL [PART...]: opens all that the release with a feature level has stored.

The script `record` describes the recording. Each part starts from a new copy of it.
"""
import fcntl
import glob
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from recording import FLOOR, Recording, preload
from archived_nodes import await_stored_regions
from certificates.test_revocation import Pki, public_key, serials
from clocks.simulated_time import DAY
from three_nodes import NODES, Cluster, until

# The members of answers that later releases compute differently from the same data.
CORRECTED = {1: {"recoveryLevel"}}


def differences(found, recorded, ignored, path=""):
    """Yields the places at which two answers differ. A later release may add members."""
    if isinstance(recorded, dict) and isinstance(found, dict):
        for name in recorded.keys() - ignored:
            yield from differences(found.get(name, "(missing)"), recorded[name], ignored, f"{path}.{name}")
    elif isinstance(recorded, list) and isinstance(found, list) and len(found) == len(recorded):
        for i, pair in enumerate(zip(found, recorded)):
            yield from differences(*pair, ignored, f"{path}[{i}]")
    elif found != recorded:
        yield f"{path} is {json.dumps(found)}, but was {json.dumps(recorded)}"


def check_answers(c, answers):
    ignored = CORRECTED.get(c.level, set()) | {"vaultUri"}  # The URI has the port of the answering node.
    wrong = []
    for question, recorded in answers.items():
        found = c.kluis(question)
        if question == "vault list":  # The crash decides about this vault.
            found = [vault for vault in found if vault["name"] != "tail"]
        wrong += differences(found, recorded, ignored, f"{question}: ")
    assert not wrong, "\n".join(wrong)


def check_ledger(c, keeps_tail):
    """Every acknowledged write is there, and so is every other write in the log of the new leader."""
    done = c.attempt("secret export --vault-name load --format json --file -")
    assert done.returncode == 0, done
    stored = json.loads(done.stdout)
    assert set(c.expected["acknowledged"]) <= stored.keys(), stored
    assert stored == {name: name for name in c.expected["logged"] + (c.expected["tail"] if keeps_tail else [])}, stored


def check_logins(c):
    def status(token, vault="early"):
        https = c.vault(vault, 1)
        https.headers["Authorization"] = f"Bearer {token}"
        return until("an answer", lambda: (code := https.send("GET", "/secrets")[0]) < 500 and code)

    assert status(c.expected["token"]) == 200 and status(c.expected["token"], "late") == 403
    assert status(c.access_token(c.expected["services"]["late"], 3), "late") == 200
    user = c.expected["user"]
    for token in user, c.refresh(2, user["refresh_token"])[1], c.log_in_user(3)[1]:
        assert (status(token["access_token"], "roles"), status(token["access_token"])) == (200, 403)
    c.kluis("vault list", env=c.as_app())


def check_audit_logs(c):
    """The search finds the old records, and the old chain of records continues."""
    def operations(vault):
        records = c.kluis(f"audit search --vault-name {vault} --object secret/purged --result OK")
        return sorted((record["operation"], record["principal"]) for record in records)

    for vault in "early", "late":
        assert operations(vault) == [(f"Secret{verb}", "operator") for verb in ("Backup", "Delete", "Purge", "Set")]
    logs = [key.removesuffix(".key") for key in glob.glob("data-*/**/*.log.key", recursive=True)]
    assert len(logs) >= len(NODES) * (c.level > 1), logs
    for log in logs:
        c.kluis(f"audit verify --key-file {log}.key {log}")


def check_backups(c, suffix):
    c.kluis(f"vault create --name parts-{suffix}")
    for file in glob.glob("early.*"):
        if (kind := file.split(".")[1]) != "vault":
            c.kluis(f"{kind} restore --vault-name parts-{suffix} --file {file}")
    assert c.contents(f"parts-{suffix}") == c.expected["contents"]
    if c.level == 1:
        return
    if suffix == "floor":  # A restore creates the vault only from level 20 on.
        c.kluis("vault create --name whole-floor --default-action Deny --network-acls-ips 127.0.0.1")
    c.kluis(f"vault restore --name whole-{suffix} --file early.vault --with-access")
    assert c.contents(f"whole-{suffix}") == c.expected["contents"]
    for vault in "early", "late":
        assert "purged with its backups" in c.attempt(
            f"secret restore --vault-name {vault} --file {vault}-revoked.blob").stderr


def check_single_restore(c):
    """Brings an object back from a vault backup, into the vault from which it was purged."""
    for verb in "delete", "purge":
        c.kluis(f"secret {verb} --vault-name early --name recovered")
    c.kluis("vault restore --name early --file early.vault --objects secret/recovered")
    assert c.kluis("secret show --vault-name early --name recovered")["value"] == "x"


def check_rollback(c):
    """Undoes a deletion that the old release has made."""
    backup, = c.kluis("audit search --vault-name late --object secret/deleted --operation SecretBackup")
    c.kluis("vault rollback --name late --prefix deleted --yes --to", backup["time"])
    assert c.kluis("secret show --vault-name late --name deleted")["value"] == "x"


def check_chain(c):
    assert [row["name"] for row in c.kluis("expiring --vault-name chain")] == ["www"]


def as_pki(c):
    """Returns the helpers for a CA, which use the same nodes."""
    pki = Pki.__new__(Pki)
    vars(pki).update(vars(c), settings="")
    return pki


def check_key_is_replaced(pki, name):
    stolen = public_key(name)
    pki.issue(name)
    assert public_key(name) != stolen


def check_revocations(pki):
    """Returns the serial numbers that are revoked afterwards."""
    revoked = [pki.serial(name) for name in ("named", "numbered", "later")]
    pki.revoke("--name named")  # A repeated revocation completes the lists.
    assert sorted(serials(pki.crl())) == sorted(revoked[:2]) and pki.verdict("named") == "certificate revoked"
    assert pki.verdict("later") == "OK"
    check_key_is_replaced(pki, "named")
    pki.revoke("--name later")
    assert pki.verdict("later", n=2) == pki.verdict("numbered", n=2) == "certificate revoked"
    assert pki.verdict("named", "root2.crt", n=2) == "OK"
    return revoked


def check_new_revocation(pki, revoked):
    revoked.append(pki.issue("last"))
    pki.revoke("--name last")
    assert sorted(serials(pki.crl())) == sorted(revoked)
    assert pki.kluis("events --vault-name pki")[-1]["type"] == "Kluis.CertificateRevoked"
    check_key_is_replaced(pki, "numbered")


def check_revoked_tokens(c):
    """Removing a credential ends the old release's token, but no token of a new credential."""
    def status(token):
        https = c.vault("early", 2)
        https.headers["Authorization"] = f"Bearer {token}"
        return https.send("GET", "/secrets")[0]

    service = c.expected["services"]["early"]
    old_key = c.kluis(f"principal show --id {service['appId']}")["credentials"][0]["keyId"]
    new_token = c.access_token(c.kluis(f"principal credential add --id {service['appId']}"), 1)
    c.kluis(f"principal credential remove --id {service['appId']} --key-id {old_key} --revoke-tokens")
    assert (status(c.expected["token"]), status(new_token)) == (401, 200)


def check_reseal(c):
    """The old credentials outlast a reseal. Revoking the signing key ends the tokens, but no client secret."""
    c.kluisd("--make-seal", "new.seal")
    Path("proof").write_text(c.kluisd("--operator-token", "seal"))
    c.kluis("operator reseal --provider file --file new.seal --proof-file proof")
    c.kluis("operator rotate")
    token = c.expected["user"]["refresh_token"]
    assert c.refresh(1, token)[0] == 200 and c.contents("early") == c.expected["contents"]
    c.kluis("operator rotate-key --revoke")
    assert c.refresh(1, token)[0] == 400 and c.access_token(c.expected["services"]["late"], 1)


def check_new_writes(c):
    for vault in "early", "late", "far":
        before = c.kluis(f"secret list-versions --vault-name {vault} --name db")
        c.kluis(f"secret set --vault-name {vault} --name db --value new")
        assert c.kluis(f"secret show --vault-name {vault} --name db")["value"] == "new"
        assert len(c.kluis(f"secret list-versions --vault-name {vault} --name db")) == len(before) + 1
    for verb in "delete", "purge --with-backups":
        c.kluis(f"secret {verb} --vault-name early --name db")
    done = c.attempt("secret restore --vault-name early --file early.secret")
    assert "purged with its backups" in done.stderr, done


def whole(c):
    """Nodes 1 and 3 start first, so the tail of node 1 is committed. Then all is used, before and after the upgrade."""
    c.start(3)
    for group, indexes in c.expected["indexes"].items():
        found = until("node 3 to answer", lambda: c.groups(3))[int(group)]
        assert found["applied_index"] <= indexes["node_3_at_most"] < indexes["committed"] < indexes["last"], found
    c.serve(1)
    c.serve(2)
    c.await_floor()
    c.lead(3)  # This node has applied the most entries with today's program.
    check_answers(c, c.expected["answers"])
    check_ledger(c, keeps_tail=True)
    c.await_agreement()
    check_audit_logs(c)
    check_backups(c, "floor")
    if c.level >= 10:
        check_logins(c)
        check_chain(c)
        check_rollback(c)
    revoked = c.level >= 15 and check_revocations(as_pki(c))
    await_stored_regions()
    assert c.levels() == {FLOOR}, "the level has risen without `cluster upgrade`"

    c.upgrade()
    check_backups(c, "newest")
    if revoked:
        check_new_revocation(as_pki(c), revoked)
    if c.level >= 10:
        until("the event", lambda: any("NearExpiry" in event["type"] for event in c.kluis("events --vault-name chain")))
        check_single_restore(c)
        check_revoked_tokens(c)
        check_reseal(c)
    check_new_writes(c)
    c.await_agreement()


def configuration_check(c):
    """`kluisd --check` warns of the rise to the floor, but never opens the store of a running node."""
    def warns():
        done = subprocess.run([c.kluisd_path, "--check", "--config", "n1.conf"], capture_output=True, text=True)
        assert done.returncode == 0, done
        return "cannot be undone" in done.stdout

    with open("data-1/lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert not warns()
    assert warns() == (c.level < FLOOR)


def without_leader(c):
    """The old leader is missing. When it returns, it drops its tail."""
    c.serve(2, 3)
    c.await_floor()
    check_ledger(c, keeps_tail=False)
    c.kluis("vault create --name tail")
    c.kluis("secret set --vault-name tail --name db --value x")
    c.serve(1)
    c.await_agreement()
    c.lead(1)
    check_ledger(c, keeps_tail=False)


def check_disagreement(c):
    """The release has not stored the regions. They are stored only when all nodes are there and their files agree."""
    def await_step(text):
        until(text, lambda: any(text in Path(f"n{n}.log").read_text() for n in c.processes), c.last_log_lines)
        assert not glob.glob("data-*/cluster")

    await_step("the regions are stored once n3 is connected")
    further = (f"[region north]\n[node n4]\nid = 4\nregion = north\nclient_address = {c.unused_address(1)}\n"
               f"peer_address = {c.unused_address(2)}\n[region east]\n")
    c.restart(3, "[region east]\n", further)
    await_step("make them equal, and restart the changed nodes")
    until("node 3 to reach the floor", lambda: c.groups(3).get(1, {}).get("level") == FLOOR, lambda: c.groups(3))
    c.kluis("secret set --vault-name early --name new --value x")
    assert not glob.glob("data-*/cluster")
    c.restart(3, further, "[region east]\n")


def without_region(c):
    """The region east is missing. Its vault is served by the pair."""
    c.serve(1, 2)
    c.await_floor()
    assert c.kluis("secret show --vault-name far --name db")["value"] == "far"
    c.kluis("secret set --vault-name far --name new --value x")
    if c.level < 14:
        check_disagreement(c)
    else:
        c.start(3)
    await_stored_regions()
    c.await_agreement()
    assert c.levels() == {FLOOR}


def cluster_backup(c):
    """A restored cluster starts a new event feed."""
    c.lose_data()
    c.kluisd("restore", "--config", "n1.conf", "--from", "old.cluster")
    c.serve(1)
    c.await_floor()
    check_answers(c, {question: answer for question, answer in c.expected["backed_up"].items()
                      if not question.startswith("events")})


def late_restore(c):
    """Two days after the backup, a purge and a rotation are overdue. The purge gets a day of grace."""
    def key_versions():
        return len(c.kluis("key list-versions --vault-name team --name rotated"))

    c.use(*NODES)
    c.restore("old.cluster", 2 * DAY)
    c.await_floor()
    until("the rotation", lambda: key_versions() > 1)
    c.check_day_of_grace()
    assert key_versions() == 2


def backup_folder(c):
    """Restores a vault into an unrelated cluster, from nothing but the folder and the seal."""
    lost = os.getcwd()
    with Cluster(c.kluisd_path, c.kluis_path) as other:
        other.create()
        Path("proof").write_text(other.kluisd("--operator-token", "seal"))
        other.kluis(f"operator import-recovery --seal-file {lost}/seal --proof-file proof --file",
                    *glob.glob(f"{lost}/backups/*.recovery"))
        other.kluis("vault restore --with-access --file", *glob.glob(f"{lost}/backups/early-*.vault"))
        other.level = c.level
        assert Recording.contents(other, "early") == c.expected["contents"]
    os.chdir(lost)


def restore_archive(c, *options):
    c.lose_data()
    done = c.try_restore(*options)
    assert done.returncode == 0, done
    c.serve(1)


def archive(c):
    """The release of level 19 has written the archives. That of level 17 spans the rise of the level."""
    assert c.periods() == c.rows() != [], c.rows()
    assert {row["state"] for row in c.kluis("archive verify --from archive")} == {"unchecked"}
    moments = c.expected["archived"]
    first, *_, last = moments
    for options, value in (("--to", first), moments[first]), ((), moments[last]):
        restore_archive(c, *options)
        c.await_floor()
        assert c.kluis("secret show --vault-name archived --name db")["value"] == value
        assert c.contents("early") == c.expected["contents"]


def continued_archive(c):
    """Today's archiver takes over the old destination, and the level rises."""
    c.serve(*NODES)
    c.login = c.env
    c.start_archiver()
    c.upgrade()
    c.kluis("secret set --vault-name archived --name db --value new")
    c.await_archived(time.time() + 1)
    c.check_digests()
    restore_archive(c)
    assert c.kluis("secret show --vault-name archived --name db")["value"] == "new"


# Each part, and the levels whose recordings it opens.
PARTS = {whole: (1, 10, 15, 17, 19), without_leader: (1, 10, 15, 17, 19), without_region: (1, 10, 17),
         cluster_backup: (10, 15, 17, 19), late_restore: (10, 15, 17, 19), backup_folder: (15, 17, 19),
         configuration_check: (1, 17, 19), archive: (17, 19), continued_archive: (19,)}


def main():
    preload(sys.argv[3])
    with Recording(f"level-{sys.argv[4]}", *sys.argv[1:3]) as c:
        parts = [part for part, levels in PARTS.items() if c.level in levels and part.__name__ in (
            sys.argv[5:] or [part.__name__])]
        assert parts, "no part has that name at this level"
        for part in parts:
            print(part.__name__, flush=True)
            c.unpack()
            part(c)


if __name__ == "__main__":
    main()
