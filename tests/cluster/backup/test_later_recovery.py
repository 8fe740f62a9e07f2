"""test_later_recovery.py KLUISD KLUIS: lets the old majority return after kluisd recover.

Each case without a witness begins with copies of the same three stopped data directories.
"""
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, PATIENCE_S, Cluster, free_ports, run, until  # noqa: E402

USAGE, CHECK, CORRUPT, GIVEN_UP, REFUSED = 2, 3, 5, 8, 9


def copy_tree(source, target):
    """Skips the zeros of the reserved space, which is most of a data directory."""
    run("cp", "-a", "--sparse=always", str(source), target)


class Recovering(Cluster):
    cluster_settings = "election_timeout_ms = 300\n"

    def stop(self):
        for n in list(self.processes):
            self.kill(n)

    def put_back(self, *nodes):
        for n in nodes:
            shutil.rmtree(f"data-{n}")
            copy_tree(f"saved-{n}", f"data-{n}")
            Path(f"n{n}.log").write_text("")

    def launch(self, *nodes):
        for n in nodes:
            self.restart(n)
        self.env["KLUIS_ENDPOINT"] = ",".join(map(self.endpoint, nodes))

    def serve(self, *nodes):
        self.launch(*nodes)
        self.await_service()

    def await_service(self):
        until("a write", lambda: self.succeeds("secret set --vault-name team --name probe --value x"),
              self.last_log_lines)

    def offline(self, n, command, code=0):
        done = subprocess.run([self.kluisd_path, *command.split(), "--config", f"n{n}.conf"],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def recover(self, n, options=""):
        lost = ",".join(str(other) for other in NODES if other != n)
        return self.offline(n, f"recover --lost {lost} --accept-data-loss {options}")

    def logs(self, n, text):
        until(f"n{n} to log: {text}", lambda: text in Path(f"n{n}.log").read_text(), self.last_log_lines)

    def given_up(self, *nodes):
        """Waits until the nodes have exited because of one recovery, and returns its id."""
        until("the old nodes to exit", lambda: all(self.processes[n].poll() == GIVEN_UP for n in nodes),
              self.last_log_lines)
        (recovery,) = {re.findall(r"--override (\w{32})", Path(f"n{n}.log").read_text())[-1] for n in nodes}
        return recovery

    def reseal(self):
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))
        self.kluis("operator reseal --provider file --file other --proof-file proof")


class WithWitness(Recovering):
    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        text = text.replace("id = 3\nregion = west", "id = 3\nregion = hill\nwitness = yes")
        return re.sub(r"(seal_file|listen_https) = .*\n", "", text) if n == 3 else text


def record_of_a_witness_is_copied(c):
    c.create()
    until("all nodes to catch up", lambda: "all is well" in c.attempt("cluster status").stdout)
    c.stop()
    assert "data-3/recoveries" in c.recover(3)
    Path("n3.log").write_text("")
    c.start(3)
    c.logs(3, "main started")
    shutil.rmtree("data-1")
    c.offline(1, "--join")
    shutil.copy("data-3/recoveries", "data-1")
    c.start(1)
    c.kluis("cluster replace-node --node-id 1")
    c.start(2)
    c.given_up(2)


def stops_remembers_and_overrides(c):
    c.recover(3)
    c.serve(1, 2)
    c.kluis("secret set --vault-name team --name late --value kept")
    c.serve(3)
    first = c.given_up(1, 2)
    c.stop()
    assert first in c.offline(1, "", GIVEN_UP)
    assert first in c.offline(1, "--check", CHECK)
    assert first in c.offline(1, "recover --lost 2,3 --accept-data-loss", REFUSED)

    override = f"recover --override {first}"
    c.offline(1, "recover --override all", USAGE)
    c.offline(1, f"{override} --lost 3", USAGE)
    assert "does not know" in c.offline(1, f"recover --override {'0' * 32}", REFUSED)
    assert "replace this node" in c.offline(3, override, REFUSED)
    shutil.move("seal", "real")
    c.offline(1, override, REFUSED)
    shutil.copy("other", "seal")
    assert "does not open" in c.offline(1, override, REFUSED)
    shutil.move("real", "seal")
    c.offline(1, "", GIVEN_UP)
    for n in 1, 2:
        c.offline(n, override)
    c.start(3)
    c.serve(1, 2)
    assert c.kluis("secret show --vault-name team --name late")["value"] == "kept"

    # The override does not cover another recovery.
    c.kill(3)
    c.put_back(3)
    c.recover(3)
    c.start(3)
    assert c.given_up(1, 2) != first

    file = Path("data-1/recoveries")
    file.write_bytes(file.read_bytes().replace(bytes.fromhex(first), bytes(16)))
    assert "recoveries is damaged" in c.offline(1, "", CORRUPT)


def replaced_node_proves_after_a_reseal(c):
    """The new directory of n2 keeps running. It stops n3, which has the old seal, without the survivor."""
    c.recover(1)
    c.serve(1)
    shutil.rmtree("data-2")
    c.offline(2, "--join")
    c.start(2)
    c.kluis("cluster replace-node --node-id 2")
    c.logs(2, "verified a recovery")
    c.restart(3, "seal_file = seal", "seal_file = off")
    c.reseal()
    c.logs(2, "the keyring has changed")
    assert c.processes[3].wait(PATIENCE_S) == GIVEN_UP
    assert "to rejoin" in Path("n3.log").read_text(), "a sealed node has no proof, but must give advice"
    c.kill(1)
    c.restart(3, "seal_file = off", "seal_file = seal")
    c.given_up(3)
    assert c.processes[2].poll() is None


def another_seal_proves_nothing(c):
    c.serve(1, 2)
    c.reseal()
    c.recover(3)
    c.start(3)
    for n in 1, 2:
        c.logs(n, "does not match this node's seal")
    c.await_service()


def rehearsal_stops_nothing(c):
    """A copy of n1 has the real certificate and seal, and dials the real nodes from another address."""
    copy_tree("data-1", "data-copy")
    Path("ncopy.conf").write_text(Path("n1.conf").read_text().replace(
        "data_dir = data-1", f"data_dir = data-copy\nlisten_peer = 127.0.0.1:{free_ports(1)[0]}"))
    c.offline("copy", "recover --lost 2,3 --accept-data-loss")
    c.start("copy")
    c.logs("copy", "unsealed")
    c.serve(2, 3)
    c.logs("copy", "has given up this data directory")
    until("repeated rejections", lambda: Path("n2.log").read_text().count("closed node=1") >= 12)
    c.await_service()
    assert not any(Path(f"data-{n}/recoveries").exists() for n in NODES)


def undone_recovery_stops_nothing(c):
    c.recover(1)
    for copy in Path("data-1").glob("recover-*/g*"):
        shutil.rmtree(f"data-1/{copy.name}/log")
        copy_tree(copy / "log", f"data-1/{copy.name}/log")
    c.serve(1, 2)


def vault_group_alone(c):
    """The metadata group does not record this loss. Without `lives`, the directories' ids come from the store."""
    shutil.move("data-1/lives", "lives")
    c.recover(1, "--groups 1")
    shutil.move("lives", "data-1/lives")
    c.launch(1, 2, 3)
    c.given_up(2, 3)


def later_of_two_rivals_continues(c):
    c.recover(2)
    c.recover(1)
    c.serve(2)
    c.serve(1)
    c.given_up(2)
    c.await_service()


with Recovering(*sys.argv[1:]) as cluster:
    cluster.create()
    cluster.kluisd("--make-seal", "other")
    cluster.kluis("vault create --name team")
    for node in NODES:  # A new cluster registers the data directories only after it has begun to serve.
        until(f"the registration of node {node}",
              lambda: any(f"directory registered node={node}" in Path(f"n{n}.log").read_text() for n in NODES))
    for node in NODES:  # A node that has led has applied everything.
        cluster.lead(node)
    for node in NODES:
        cluster.processes[node].terminate()
    for node in NODES:
        cluster.processes[node].wait()
        copy_tree(f"data-{node}", f"saved-{node}")
    for case in (stops_remembers_and_overrides, replaced_node_proves_after_a_reseal, another_seal_proves_nothing,
                 rehearsal_stops_nothing, undone_recovery_stops_nothing, vault_group_alone,
                 later_of_two_rivals_continues):
        print(case.__name__, flush=True)
        cluster.stop()
        cluster.put_back(*NODES)
        case(cluster)

with WithWitness(*sys.argv[1:]) as cluster:
    record_of_a_witness_is_copied(cluster)
