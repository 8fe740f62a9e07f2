"""Recovers groups that have lost moves of vaults, and gives up regions that are lost.

Usage: test_disasters.py KLUISD KLUIS [CASE...]
"""
import json
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, SUBSCRIPTION, Cluster, Link, pause, until  # noqa: E402

PROGRAMS = [Path(path).resolve() for path in sys.argv[1:3]]  # Each case changes the current directory.
NOT_FOUND, CONFLICT, DENIED = 3, 4, 5


class Regions(Cluster):
    """Has the three nodes in the given regions."""

    def __init__(self, *regions, sections="[region west]\n[region east]\n", election_ms=500):
        super().__init__(*PROGRAMS)
        self.regions, self.sections = dict(zip(NODES, regions)), sections
        self.links = {}  # Maps (from, to) to the Link that those connections pass through.
        self.cluster_settings = f"election_timeout_ms = {election_ms}\n"

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        for i, region in self.regions.items():
            text = text.replace(f"id = {i}\nregion = west\n", f"id = {i}\nregion = {region}\n")
        for (source, _), link in self.links.items():
            if source == n:
                text = text.replace(f"peer_address = 127.0.0.1:{link.port}\n", f"peer_address = {link.address}\n")
        return text.replace("[node n1]", self.sections + "[node n1]")

    def create(self):
        super().create()
        until("feature level 16", lambda: "not lost" in self.attempt("region remove --name east --lost").stderr)
        self.await_health()
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))

    def ask(self, *nodes):
        self.env["KLUIS_ENDPOINT"] = ",".join(map(self.endpoint, nodes))

    def background(self, command):
        return subprocess.Popen([self.kluis_path, *command.split()], stdin=subprocess.DEVNULL,
                                stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=self.env)

    def refuses(self, command, code, text):
        """Checks that a command fails with this text, and with this exit code unless that is None."""
        done = self.attempt(command)
        assert done.returncode != 0 and code in (None, done.returncode) and text in done.stderr, done
        return done

    def keeps_refusing(self, command, text):
        """Checks that a call is retried until its timeout with this reason. A slow answer has no reason."""
        def names_the_reason():
            return text in self.refuses(f"{command} --timeout 1", None, "").stderr

        until(f"the reason '{text}'", names_the_reason)

    def vault(self, name, place):
        """Creates a vault with the secret `db`, whose value is the vault's name."""
        self.kluis(f"vault create --name {name} --location {place}")
        self.kluis(f"secret set --vault-name {name} --name db --value {name}")

    def serves(self, vault):
        return self.kluis(f"secret show --vault-name {vault} --name db")["value"] == vault

    def status(self):
        return json.loads(self.attempt("cluster status --timeout 3 -o json").stdout or "{}")

    def problems(self, n):
        """Returns the messages of the node's health problems, by their kinds."""
        return {problem["kind"]: problem["message"] for node in self.status().get("nodes", [])
                if node["name"] == f"n{n}" for problem in node.get("problems") or []}

    def await_health(self):
        until("all to be well", lambda: self.status().get("health") == "all is well")

    def copies(self):
        """Returns the groups and contents of each vault's fenced copies."""
        found = {}
        for copy in sorted(self.kluis("vault list-copies"), key=lambda copy: copy["group"]):
            found.setdefault(copy["vault"], []).append((copy["group"], copy["content"]))
        return found

    def remember(self, *groups):
        """Keeps the state of these replicas of n1, as a node that is down from now on would."""
        self.kill(1)
        for group in groups:
            shutil.copytree(f"data-1/g{group}", f"outdated-g{group}")
        self.start(1)
        self.await_health()

    def recover(self, *groups, lost):
        """Kills all nodes, and recovers the groups from the remembered replicas. n1 is started again."""
        for n in NODES:
            self.kill(n)
        for group in groups:
            shutil.rmtree(f"data-1/g{group}")
            shutil.move(f"outdated-g{group}", f"data-1/g{group}")
        self.kluisd("recover", "--config", "n1.conf", "--lost", lost, "--groups", ",".join(map(str, groups)),
                    "--accept-data-loss")
        self.start(1)
        self.ask(1)


def purge_vault(c, name):
    c.kluis(f"vault delete --name {name}")
    c.kluis(f"vault purge --name {name}")


def recovered_vault_group():
    """West's group forgets that one vault has left, that another has arrived, and that a third was purged."""
    with Regions("west", "west", "east") as c:
        c.create()
        for name, place in (("stays", "west"), ("left", "west"), ("purged", "west"), ("came", "east")):
            c.vault(name, place)
        c.kluis("secret set --vault-name left --name leaked --value x")
        c.remember(1)
        c.kluis("vault move --name left --location east")
        c.kluis("secret delete --vault-name left --name leaked")
        c.kluis("secret purge --vault-name left --name leaked")
        c.kluis("vault move --name came --location west")
        c.kluis("vault backup --name came --file came.vault")
        purge_vault(c, "purged")
        until("the free name", lambda: c.kluis("region show --name west")["vaults"] == 2)
        c.recover(1, lost="2")

        # Alone, n1 leads the group but cannot ask the others. That also holds after a restart.
        c.kill(1)
        c.start(1)
        until("the report", lambda: "does not answer" in c.problems(1).get("group_unchecked", ""))
        c.keeps_refusing("secret set --vault-name stays --name new --value x", "was recovered")
        c.start(3)
        until("the check", lambda: "group_unchecked" not in c.problems(1) and "copy_fenced" in c.problems(1))
        assert c.copies() == {"left": [(1, "complete")], "purged": [(1, "complete")], "came": [(1, "missing")]}
        assert "fenced copy" in c.status()["health"]
        # The gateway retries this write until its deadline of 30 s.
        put = ThreadPoolExecutor(1).submit(Cluster.vault(c, "came", 3).send, "PUT", "/secrets/new", {"value": "x"})
        state = c.kluis("vault purge-status")[0]
        assert (state["state"], state["purgedBefore"]) == ("holds a fenced copy", None), state

        assert c.serves("stays") and c.serves("left")
        assert sorted(vault["name"] for vault in c.kluis("vault list")) == ["left", "stays"]
        c.refuses("secret show --vault-name left --name leaked", NOT_FOUND, "")
        c.refuses("vault create --name purged --location west", CONFLICT, "fenced copy")
        c.refuses("secret show --vault-name purged --name db", NOT_FOUND, "")
        c.keeps_refusing("secret show --vault-name came --name db", "the vault is fenced")
        c.refuses("vault move --name left --location west", CONFLICT, "fenced copy")
        c.kluis("cluster backup --file fenced.cluster")

        status, answer = put.result()
        assert status == 504 and "the vault is fenced" in answer["error"]["message"], answer

        Path("no-proof").write_text(Path("token").read_text())
        c.refuses("vault resolve --name left --group 1 --discard --proof-file no-proof", DENIED, "operator-token")
        c.refuses("vault resolve --name left --group 1 --keep --proof-file proof", DENIED, "group 2 serves")
        c.refuses("vault resolve --name came --group 1 --keep --proof-file proof", DENIED, "whole vault")
        c.refuses("vault resolve --name stays --group 1 --discard --proof-file proof", NOT_FOUND, "no fenced copy")
        c.kluis("vault resolve --name left --group 1 --discard --proof-file proof")
        c.kluis("vault resolve --name purged --group 1 --keep --proof-file proof")
        c.kluis("vault resolve --name came --group 1 --discard --proof-file proof")
        c.await_audit_copies("Moves/Resolve", 3)
        until("the restore", lambda: c.succeeds("vault restore --file came.vault --with-access --timeout 2"))
        assert c.copies() == {} and all(map(c.serves, ("stays", "left", "purged", "came")))
        c.kluis("vault move --name left --location west")
        c.refuses("secret show --vault-name left --name leaked", NOT_FOUND, "")
        until("the end of the problem", lambda: "copy_fenced" not in c.problems(1))


def recovered_metadata_group():
    """The metadata group forgets a move, a new vault and the reuse of a name, and the other region is lost."""
    with Regions("west", "east", "east", sections="[region west]\nshards = 2\n[region east]\n") as c:
        c.create()
        c.vault("moved", "west")
        empty = min(c.kluis("region show --name west")["groups"], key=lambda group: group["vaults"])["group"]
        scope = c.kluis("vault create --name reused --location west")["id"]
        service = c.kluis("principal create --name service")["appId"]
        c.kluis(f"role assignment create --assignee {service} --role Reader --scope {scope}")
        c.remember(0)
        c.kluis(f"vault move --name moved --group {empty}")
        c.vault("new", "west")
        purge_vault(c, "reused")
        c.vault("reused", "west")
        c.recover(0, lost="2,3")

        # The check needs every group, so it ends only when east is given up.
        until("the report", lambda: "region east does not answer" in c.problems(1).get("group_unchecked", ""))
        c.kluis("region remove --name east --lost --accept-data-loss --proof-file proof")
        c.await_health()
        assert all(map(c.serves, ("moved", "new", "reused"))) and c.copies() == {}
        assert c.kluis(f"role assignment list --assignee {service}") == []
        c.kluis("cluster backup --file all.cluster")


def recovered_source_and_target():
    """Only the metadata group remembers a move, so the source's fenced copy is all that is left of the vault."""
    with Regions("west", "west", "east", sections="[region west]\nshards = 2\n[region east]\n") as c:
        c.create()
        c.vault("app", "west")
        target, source = (group["group"] for group in sorted(c.kluis("region show --name west")["groups"],
                                                             key=lambda group: group["vaults"]))
        c.remember(source, target)
        c.kluis(f"vault move --name app --group {target}")
        c.recover(source, target, lost="2")
        c.start(3)
        until("the check", lambda: not {"group_unchecked", "no_leader"} & set(c.problems(1))
              and "copy_fenced" in c.problems(1))
        assert c.copies() == {"app": sorted([(source, "complete"), (target, "missing")])}

        c.refuses("vault create --name app --location east", CONFLICT, "is fenced")
        resolve = "vault resolve --name app --proof-file proof --group"
        for group in source, target:
            c.refuses(f"{resolve} {group} --discard", DENIED, f"the complete copy in group {source} may be its last")
        c.kluis(f"{resolve} {source} --keep")
        c.kluis(f"{resolve} {target} --discard")
        assert c.serves("app") and c.copies() == {}


def move_until_switch(c, vault, location, source, target):
    """Runs two nodes in turns, so that only one side of a move can commit, and ends with the target paused.

    On a busy machine the switch can be committed too late to be seen. The vault is then moved back for another try.
    """
    (bystander,) = set(NODES) - {source, target}
    source, target = c.processes[source], c.processes[target]
    home = c.kluis(f"vault show --name {vault}")["location"]

    def stage():
        """Returns how far the move has come, or None if the answer was too slow to have a reason."""
        shown = c.attempt(f"secret show --vault-name {vault} --name db --timeout 1")
        latest = max(c.kluis("vault list-moves"), key=lambda move: move["epoch"], default={})
        if latest.get("toLocation") == location and latest["phase"] in ("cleaning", "done"):
            return "arrived"
        return "copying" if shown.returncode == 0 else "switched" if "switching" in shown.stderr else None

    def stage_after_turns():
        for paused, running in (source, target), (target, source):
            pause(paused)
            running.send_signal(signal.SIGCONT)
            time.sleep(0.1)
        # On a busy machine, the commands of stage() keep the target paused until the source's calls to it time out.
        reply = c.call_node(bystander, "Secrets/Get", {"vault": vault, "name": "db"}, forward=True, deadline_ms=2000)
        if "code" not in reply:
            return None
        reached = until("the stage of the move", stage)
        return None if reached == "copying" else reached

    for _ in range(5):
        pause(target)
        with c.background(f"vault move --name {vault} --location {location} --no-wait") as start:
            reached = until("the switch", stage_after_turns)
            start.kill()
        if reached == "switched":
            return
        target.send_signal(signal.SIGCONT)
        c.kluis(f"vault move-status --name {vault} --wait")
        c.kluis(f"vault move --name {vault} --location {home}")
    raise AssertionError("the vault arrived five times before its switch was seen")


def lost_source():
    """East is lost after its vault has switched to west, and no other node knows of the switch."""
    with Regions("west", "north", "east", sections="[region west]\n[region east]\n[region north]\n",
                 election_ms=2000) as c:
        c.create()
        c.vault("app", "east")
        until("n2 to lead", lambda: c.succeeds("cluster move-leader --group 0 --to n2"))
        c.ask(2)
        move_until_switch(c, "app", "west", source=3, target=1)
        for n in NODES:
            c.kill(n)
        c.start(1)
        c.start(2)

        preview = c.kluis("region remove --name east --lost --dry-run")
        assert preview["lostVaults"] == ["app"] and "list-copies" in preview["warnings"][0], preview
        c.kluis("region remove --name east --lost --accept-data-loss --proof-file proof")
        move = c.kluis("vault list-moves")[0]
        assert move["phase"] == "failed" and "list-copies" in move["detail"], move
        assert c.copies() == {"app": [(1, "complete")]}
        assert move["started"] <= c.kluis("vault list-copies")[0]["copied"] <= move["ended"] and move["records"] > 0
        c.kluis("vault resolve --name app --group 1 --keep --proof-file proof")
        assert c.serves("app") and c.kluis("vault show --name app")["location"] == "west"
        c.await_health()


def lost_region():
    """East has no pair. It is lost with a vault of its own, and just after another has switched to it."""
    with Regions("west", "west", "east", election_ms=2000) as c:
        c.create()
        c.lead(1)
        c.ask(1)
        c.vault("moving", "west")
        c.vault("lost", "east")
        c.vault("other", "west")
        c.kluis("secret delete --vault-name other --name db")
        c.kluis("vault backup --name lost --file lost.vault")
        service = c.kluis("principal create --name service")
        scope = f"/subscriptions/{SUBSCRIPTION}/resourceGroups/default/providers/Microsoft.KeyVault/vaults/lost"
        assert c.kluis("vault show --name lost")["id"] == scope
        c.kluis(f"role assignment create --assignee {service['appId']} --role Reader --scope {scope}")
        give_up = "region remove --name east --lost --accept-data-loss --proof-file"
        c.refuses(f"{give_up} proof", DENIED, "its node n3 answers")

        move_until_switch(c, "moving", "east", source=2, target=3)
        c.kill(3)
        c.ask(1, 2)

        # Everything that waits for east says so.
        revoking_purge = "secret purge --vault-name other --name db --with-backups"
        with c.background("operator rotate") as rotation, c.background("cluster backup --file all.cluster") as backup:
            silence = "group 2 of region east does not answer"
            until("the move's reason", lambda: silence in (c.kluis("vault list-moves")[0]["detail"] or ""))
            c.refuses("region remove --name east", DENIED, "--lost")
            assert "waiting for group 2, whose nodes are not connected" in backup.stderr.readline()
            backup.kill()
            until("the rotation's reason", lambda: "node n3 is behind in group 0 and is not connected"
                  in (c.kluis("operator key-status")["rotation"] or ""))
            rotation.kill()
        until("the purge's reason",
              lambda: "group 2 of region east" in c.attempt(f"{revoking_purge} --timeout 2").stderr)

        preview = json.loads(c.refuses("region remove --name east --lost -o json", CONFLICT, "nothing was").stdout)
        assert (preview["lostVaults"], preview["returnedVaults"], preview["fencedNodes"]) == (
            ["lost"], ["moving"], ["n3"])
        assert "accepted after the switch" in preview["warnings"][0]
        c.refuses(f"{give_up} token", DENIED, "operator-token")
        assert c.kluis("region show --name east")["state"] == "active"
        c.kluis(f"{give_up} proof")

        assert [region["name"] for region in c.kluis("region list")] == ["west"]
        assert c.serves("moving") and c.kluis("vault list-moves")[0]["phase"] == "failed"
        assert c.kluis(f"role assignment list --assignee {service['appId']}") == []
        c.kluis("vault restore --file lost.vault --with-access")
        assert c.serves("lost")
        assert c.kluis("operator key-status --wait")["olderRootKeys"] == 0
        c.kluis(revoking_purge)
        c.kluis("cluster backup --file all.cluster")
        c.kluis("region update --name west --shards 2")
        shard = c.kluis("region show --name west")["groups"][1]["group"]
        c.kluis(f"vault move --name moving --group {shard}")

        c.start(3)
        assert c.processes[3].wait(60) != 0 and "refused" in Path("n3.log").read_text()
        assert any(Path("data-3/g2/log").iterdir())
        c.await_health()


def region_behind_a_cut_link():
    """The metadata leader cannot reach east, but n2 can, so east cannot be given up."""
    with Regions("west", "west", "east") as c:
        c.links = {(a, b): Link(c.ports[b]["peer"]) for a, b in ((1, 3), (3, 1))}
        c.create()
        c.vault("app", "east")
        c.lead(1)
        c.ask(1)
        for link in c.links.values():
            link.cut = True
        until("the cut", lambda: "cannot reach" in c.status().get("health", ""))
        group = c.management(1).ask("GET", "/providers/Kluis.Cluster/status")["groups"][1]
        assert (group["leader"], group["unreachableLeader"]) == ("n1", None), group
        until("the portal's status in the east", lambda: [
            (group["leader"], group["unreachableLeader"])
            for group in c.management(3).ask("GET", "/providers/Kluis.Cluster/status")["groups"]
        ] == [(None, "n1"), (None, "n1"), ("n3", None)])
        give_up = "region remove --name east --lost"
        c.refuses(f"{give_up} --accept-data-loss --proof-file proof", DENIED, "its node n3 answers")
        c.kill(3)
        until("the loss", lambda: c.attempt(f"{give_up} --dry-run").returncode == 0)


def evacuation_during_rotation():
    """The rotation waits for the lost node of west, and the evacuation of west waits for the rotation."""
    with Regions("west", "east", "east", sections="[region west]\npair = east\n[region east]\npair = west\n") as c:
        c.create()
        c.vault("app", "west")
        c.kill(1)
        c.ask(2, 3)
        with c.background("operator rotate") as rotation:
            until("the rotation", lambda: c.kluis("operator key-status")["olderRootKeys"] == 1)
            rotation.kill()
        # n1 counts as alive until the other follower's next report no longer names it.
        until("the refusal because of the pair", lambda: "its pair east holds them" in
              c.refuses("region remove --name west --lost", DENIED, "not lost").stderr)
        with c.background("region evacuate --name west") as evacuation:
            step = next(line for line in evacuation.stderr if "remove-node" in line)
            assert "waiting for the root key rotation" in step and "node n1" in step, step
            c.kluis("cluster remove-node --node-id 1")
            assert evacuation.wait() == 0
        assert c.serves("app") and c.kluis("vault show --name app")["location"] == "east"


def run(case):
    started = time.monotonic()
    case()
    print(f"ok {case.__name__} ({time.monotonic() - started:.0f} s)", flush=True)


if __name__ == "__main__":
    cases = (lost_region, lost_source, recovered_vault_group, recovered_metadata_group, recovered_source_and_target,
             evacuation_during_rotation, region_behind_a_cut_link)
    # The cases mostly wait, so two of them run at a time.
    with ProcessPoolExecutor(2) as pool:
        list(pool.map(run, [case for case in cases if case.__name__ in sys.argv[3:] or not sys.argv[3:]]))
