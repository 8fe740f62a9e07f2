"""test_moves.py KLUISD KLUIS PKCS11_MODULE [--all]: moves vaults between the groups of three real nodes.

Node 1 alone holds the two groups of the region west, node 2 that of east, and node 3 that of south,
which is in another geography. Stopping node 2 therefore holds up a move without stopping the
metadata group. Nodes 1 and 2 have SoftHSM tokens with different wrap keys.

With --all, the slow cases run too. They mount a small disk, so run them under `unshare --mount`.
"""
import contextlib
import json
import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import softhsm  # noqa: E402
from client.test_forwarding import FORWARD, call, pack, served, unpack  # noqa: E402
from three_nodes import NODES, Cluster, run, until  # noqa: E402

REGIONS = {1: "west", 2: "east", 3: "south"}
NOT_FOUND, CONFLICT, REFUSED, INVALID = 3, 4, 5, 7
WEST, EAST = {1, 17}, 2
STALE = (7, 2)
ALL = "--all" in sys.argv


class Regions(Cluster):
    def __init__(self, kluisd, kluis, module):
        super().__init__(kluisd, kluis)
        self.hsm_settings = softhsm.settings(module)

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        for i in NODES:
            text = text.replace(f"id = {i}\nregion = west", f"id = {i}\nregion = {REGIONS[i]}")
        text = text.replace("data_dir = data-2", "data_dir = small/data-2")
        if n != 3:
            text = text.replace("[this]\n", "[this]\n" + self.hsm_settings)
        return text + f"""[region west]
shards = 2
[region east]
[region south]
geography = africa
[principal writer]
token_sha256 = {Path("writer.sha256").read_text().strip()}
rights = vaults/get, vaults/update, vaults/create, secrets/, cluster/
"""

    def create(self):
        Path("writer.sha256").write_text(self.kluisd("--make-token", "writer"))
        super().create()
        until("the regions to be stored", lambda: self.succeeds("region add --name spare --dry-run"))

    def start(self, n):
        if n != 3:
            softhsm.use(self, n, f"hsm-{n}")
        super().start(n)

    def refuses(self, command, code, text, **env):
        done = subprocess.run([self.kluis_path, *command.split()], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, env=dict(self.env, **env))
        assert done.returncode == code and text in done.stderr, f"{command}: {done.returncode} {done.stderr}"

    def move_of(self, vault):
        return [move for move in self.kluis("vault list-moves") if move["vault"] == vault][-1]

    def location(self, vault):
        return self.kluis(f"vault show --name {vault}")["location"]


@contextlib.contextmanager
def writers(cluster, vault):
    """Writes and reads back over HTTPS through each node, without retries. Afterwards every
    acknowledged write must exist exactly once."""
    stop, counts, errors = threading.Event(), dict.fromkeys(NODES, 0), []
    prefix = os.urandom(4).hex()

    def write(n):
        https = cluster.vault(vault, n)
        try:
            while not stop.is_set():
                https.ask("PUT", f"/secrets/{prefix}-{n}", {"value": str(counts[n])})
                assert https.ask("GET", f"/secrets/{prefix}-{n}")["value"] == str(counts[n]), "a stale read"
                counts[n] += 1
                stale = call(cluster, n, "Secrets/Get", pack((1, vault), (2, "once")), STALE)[0]
                assert stale in ("OK", "NOT_LEADER"), stale
        except Exception as error:
            errors.append(error)

    def progress():
        before = dict(counts)
        until("every writer to write", lambda: errors or all(counts[n] > before[n] + 1 for n in NODES))

    threads = [threading.Thread(target=write, args=(n,), daemon=True) for n in NODES]
    for thread in threads:
        thread.start()
    progress()
    yield
    progress()
    stop.set()
    for thread in threads:
        thread.join()
    assert not errors, errors
    for n in NODES:
        assert len(cluster.vault(vault, n).list(f"/secrets/{prefix}-{n}/versions")) == counts[n]


def bad_requests_change_nothing(cluster):
    move = "vault move --name app"
    cluster.refuses(f"{move} --location north", NOT_FOUND, "no region north")
    cluster.refuses(f"{move} --location south", REFUSED, "cannot leave its geography europe")
    cluster.refuses(f"{move} --location west", INVALID, "already in group")
    cluster.refuses(f"{move} --location west --group {EAST}", INVALID, "belongs to region east")
    cluster.refuses(f"{move} --group 99", NOT_FOUND, "no vault group 99")
    cluster.refuses(f"{move} --cancel", REFUSED, "is not being moved")
    cluster.refuses(f"{move} --location east", REFUSED, "vaults/move", KLUIS_TOKEN_FILE="writer")
    cluster.refuses("vault move --name none --location east", NOT_FOUND, "vault")
    cluster.refuses("vault move-status --name app", NOT_FOUND, "is not being moved")
    cluster.kluis("region add --name north")
    cluster.refuses(f"{move} --location north", REFUSED, "north has no nodes")
    cluster.refuses("vault move --name hard --location east", REFUSED, "cannot use the vault's HSM key signing")
    assert cluster.kluis("vault list-moves") == []


def clients_see_only_a_slow_call(cluster):
    cluster.kluis("secret set --vault-name app --name gone --value x")
    cluster.kluis("secret delete --vault-name app --name gone")
    deleted = cluster.kluis("secret show-deleted --vault-name app --name gone")
    write = ("Secrets/Set", pack((1, "app"), (2, "once"), (3, "v")), (2, os.urandom(16)), (FORWARD, 1))
    start = ("Moves/Start", pack((1, "app"), (2, "east")), (2, os.urandom(16)), (FORWARD, 1))
    written = served(cluster, 3, *write)[1][6]
    with writers(cluster, "app"):
        epoch = unpack(unpack(served(cluster, 3, *start)[1][6])[1])[2]
        move = cluster.kluis("vault move-status --name app --wait")
    assert (move["phase"], move["epoch"], move["toGroup"]) == ("done", epoch, EAST) and move["pausedMs"] > 0, move
    assert cluster.location("app") == "east"
    until("the log line", lambda: any("vault=app result=done" in Path(f"n{n}.log").read_text() for n in NODES))
    assert served(cluster, 1, *write)[1][6] == written, "a repeated write must get its first answer"
    assert unpack(unpack(served(cluster, 1, *start)[1][6])[1])[2] == epoch, "a repeated start must find its move"
    assert len(cluster.kluis("secret list-versions --vault-name app --name once")) == 1
    assert cluster.kluis("secret show-deleted --vault-name app --name gone") == deleted
    assert call(cluster, 1, "Secrets/Get", pack((1, "app"), (2, "once")), STALE)[0] == "NOT_LEADER"
    audited = [json.loads(line) for log in Path().rglob("audit.log") for line in log.read_text().splitlines()
               if "Moves/Start" in line]
    assert {("operator", "OK"), ("writer", "FORBIDDEN")} <= {(r["principal"], r["status"]) for r in audited}, audited

    with writers(cluster, "app"):  # The second move returns to a group that the vault has left before.
        for group in (*WEST - {move["fromGroup"]}, move["fromGroup"]):
            assert cluster.kluis(f"vault move --name app --group {group}")["phase"] == "done"


def east_bytes():
    """Returns the size of east's store. du skips the files that disappear meanwhile."""
    return int(subprocess.run(["du", "-sb", f"small/data-2/g{EAST}/state"], capture_output=True).stdout.split()[0])


def start_held_up(cluster, vault="app", copied=0):
    """Starts a move to east, and kills that region before the switch, once its store has grown by `copied` bytes."""
    while True:
        before = east_bytes() if copied else 0
        started = served(cluster, 1, "Moves/Start", pack((1, vault), (2, "east")), (2, os.urandom(16)))
        if copied:
            until("the copy to begin", lambda: east_bytes() >= before + copied or cluster.move_of(vault)["ended"])
        cluster.kill(2)
        assert started[0] == "OK", started
        until("the move to wait", lambda: (m := cluster.move_of(vault))["ended"] or "waiting" in (m["detail"] or ""))
        if call(cluster, 1, "Secrets/Get", pack((1, vault), (2, "once")), (3, 2000))[0] == "OK":
            return
        cluster.start(2)  # The switch was faster than the kill.
        cluster.kluis(f"vault move-status --name {vault} --wait")
        cluster.kluis(f"vault move --name {vault} --location west")


def a_move_can_be_cancelled(cluster):
    start_held_up(cluster)
    cluster.refuses("vault move --name app --location east", REFUSED, "already being moved")
    assert cluster.kluis("vault move --name app --cancel --no-wait")["phase"] == "cancelling"
    cluster.kluis("secret set --vault-name app --name once --value meanwhile")
    cluster.refuses("vault move --name hard --location east", REFUSED, "east has no running node")
    cluster.start(2)
    until("the cancellation", lambda: cluster.move_of("app")["phase"] == "cancelled")
    assert cluster.location("app") == "west"


def a_move_outlasts_the_crash_of_all_nodes(cluster):
    start_held_up(cluster)
    cluster.kill(1)
    cluster.kill(3)
    for n in NODES:
        cluster.start(n)
    assert cluster.kluis("vault move-status --name app --wait")["phase"] == "done"
    assert cluster.kluis("secret show --vault-name app --name once")["value"] == "meanwhile"


def an_evacuation_passes_a_vault_that_cannot_move(cluster):
    for name in ("live", "old"):
        cluster.kluis(f"vault create --name {name} --location west")
        cluster.kluis(f"secret set --vault-name {name} --name db --value {name}")
    cluster.kluis("vault delete --name old")
    cluster.refuses("region evacuate --name west --to east", CONFLICT, "HSM key signing")
    assert [cluster.move_of(name)["phase"] for name in ("hard", "live", "old")] == ["failed", "done", "done"]
    cluster.refuses("vault move --name app --location west", REFUSED, "being evacuated")

    cluster.kill(2)
    shutil.rmtree("hsm-2")
    shutil.copytree("hsm-1", "hsm-2")
    cluster.start(2)
    until("east to take the vault", lambda: cluster.succeeds("vault move --name hard --location east"))
    cluster.kill(1)  # Node 3 must not keep asking the group that it has cached for the vaults.
    cluster.kluis("vault recover --name old")
    for name in ("live", "old"):
        assert cluster.vault(name, 3).ask("GET", "/secrets/db")["value"] == name
    cluster.vault("hard", 3).ask("POST", "/keys/signing/sign", {"alg": "ES256", "value": "A" * 43})


def a_moved_name_can_be_used_again(cluster):
    cluster.start(1)
    until("node 1 to serve", lambda: cluster.succeeds("health"))
    cluster.kluis("region evacuate --name west --cancel")
    cluster.kluis("vault delete --name live")
    cluster.kluis("vault purge --name live")
    until("the name to be free", lambda: served(cluster, 1, "Vaults/Get", pack((1, "live")), (FORWARD, 1))[0] ==
          "VAULT_NOT_FOUND" and cluster.succeeds("vault create --name live --location west"))
    cluster.refuses("vault move-status --name live", NOT_FOUND, "is not being moved")
    assert cluster.kluis("vault move --name live --location east")["phase"] == "done"
    assert cluster.kluis("secret list --vault-name live") == []


def a_purge_ends_a_move_whose_target_is_down(cluster):
    Path("bulk.json").write_text(json.dumps({"once": "x", **{f"s{i}": "x" * 20000 for i in range(500)}}))
    cluster.kluis("vault create --name doomed --location west")
    cluster.kluis("secret import --vault-name doomed --file bulk.json --force")
    # A change of the metadata leader would restart the move's driver, which would hide a fault.
    until("node 1 to lead", lambda: cluster.succeeds("cluster move-leader --group 0 --to n1"))
    start_held_up(cluster, "doomed", 500_000)
    cluster.refuses("vault rotate-key --name doomed", REFUSED, "the vault is being moved")
    with subprocess.Popen([cluster.kluis_path, *"vault move-status --name doomed --wait".split()], env=cluster.env,
                          stderr=subprocess.PIPE, text=True) as waiting:
        waiting.stderr.readline()
        cluster.kluis("vault delete --name doomed")
        cluster.kluis("vault purge --name doomed")
        assert "purged during its move" in waiting.stderr.read() and waiting.wait() == NOT_FOUND
    until("the move to be given up", lambda: cluster.move_of("doomed")["detail"] == "the vault was purged")
    cluster.start(2)
    until("the move to end", lambda: cluster.move_of("doomed")["phase"] == "failed")


def start_refused(cluster, vault):
    """Returns the message with which a move to east is refused, or None if the move starts."""
    status, reply = served(cluster, 1, "Moves/Start", pack((1, vault), (2, "east")), (2, os.urandom(16)))
    return None if status == "OK" else reply[3].decode()


def restores_and_rotations_prevent_a_move(cluster):
    Path("many.json").write_text(json.dumps({f"s{i}": "x" * 2000 for i in range(1000)}))
    for name in ("large", "copy"):
        cluster.kluis(f"vault create --name {name} --location west")
    cluster.kluis("secret import --vault-name large --file many.json --force")
    begun = unpack(served(cluster, 1, "Backups/Begin", pack((1, "large")), (2, os.urandom(16)))[1][6])
    parts = unpack(served(cluster, 1, "Backups/Read", pack((1, "large"), (2, begun[1]), (3, begun[2])))[1][6])[1]
    first = parts[:20 + int.from_bytes(parts[:4], "big") + 16]  # A part has a head and a tag.
    restore = pack((1, "copy"), (2, begun[1]), (4, first))
    assert served(cluster, 1, "Backups/Restore", restore, (2, os.urandom(16)))[0] == "OK"
    assert "a restore into the vault is in progress" in start_refused(cluster, "copy")

    while True:
        assert served(cluster, 1, "Seal/RotateVault", pack((1, "large")), (2, os.urandom(16)))[0] == "OK"
        if message := start_refused(cluster, "large"):
            break
        cluster.kluis("vault move-status --name large --wait")  # The rotation had already finished.
        cluster.kluis("vault move --name large --location west")
    assert "a key rotation is in progress" in message, message


def a_full_disk_prevents_a_move(cluster):
    with open("small/ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage("small").free - (32 << 20))
    until("the rotation to end", lambda: "rotation" not in start_refused(cluster, "large"))
    assert "east has less than 64 MiB of free disk space" in start_refused(cluster, "large")
    os.remove("small/ballast")
    assert cluster.kluis("vault move --name large --location east")["records"] >= 2000


def main():
    with Regions(*sys.argv[1:4]) as cluster, contextlib.ExitStack() as cleanup:
        os.mkdir("small")
        if ALL:
            run("mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", "small")
            cleanup.callback(run, "umount", "--lazy", "small")
        cluster.create()
        until("node 3 to lead", lambda: cluster.succeeds("cluster move-leader --group 0 --to n3"))
        for name in ("app", "hard"):
            cluster.kluis(f"vault create --name {name} --location west")
        cluster.vault("hard", 1).ask("POST", "/keys/signing/create", {"kty": "EC-HSM"})
        bad_requests_change_nothing(cluster)
        clients_see_only_a_slow_call(cluster)
        a_move_can_be_cancelled(cluster)
        if ALL:
            a_move_outlasts_the_crash_of_all_nodes(cluster)
            an_evacuation_passes_a_vault_that_cannot_move(cluster)
            a_moved_name_can_be_used_again(cluster)
            a_purge_ends_a_move_whose_target_is_down(cluster)
            restores_and_rotations_prevent_a_move(cluster)
            a_full_disk_prevents_a_move(cluster)


if __name__ == "__main__":
    main()
