"""Changes the regions of a running cluster, and checks that the nodes' replicas follow.

Usage: test_topology.py KLUISD KLUIS
"""
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import SUBSCRIPTION, Cluster, until  # noqa: E402

REGIONS = {1: "west", 2: "east", 3: "hill"}
WITNESS = 3


class Sites(Cluster):
    """Has one node in each region, and starts with the first node alone."""

    def configure(self, n):
        """Writes a node's file, which is never changed. The second lists all nodes, and the third uses `join`."""
        listed = [n] if n == WITNESS else range(1, n + 1)
        sections = "".join(f"[region {REGIONS[i]}]\n[node n{i}]\nid = {i}\nregion = {REGIONS[i]}\n"
                           f"client_address = {self.endpoint(i)}\npeer_address = {self.peer(i)}\n"
                           f"witness = {'yes' if i == WITNESS else 'no'}\n" for i in listed)
        Path(f"n{n}.conf").write_text(f"""[cluster]
name = example
geography = europe
subscription = {SUBSCRIPTION}
election_timeout_ms = 400
[this]
node = n{n}
data_dir = data-{n}
ca_file = ca/ca.crt
cert_file = ca/n{n}.crt
key_file = ca/n{n}.key
{f'join = {self.peer(1)}' if n == WITNESS else 'seal_file = seal'}
[principal operator]
token_sha256 = {self.token_sha256}
rights = *
{sections}""")
        self.kluisd("--issue", "ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                    "--hosts", "127.0.0.1")

    def peer(self, n):
        return f"127.0.0.1:{self.ports[n]['peer']}"

    def create(self):
        self.kluisd("--make-ca", "ca", "--cluster", "example")
        self.kluisd("--make-seal", "seal")
        self.token_sha256 = self.kluisd("--make-token", "token").strip()
        self.configure(1)
        self.kluisd("--init", "--config", "n1.conf")
        self.start(1)
        until("the stored topology", lambda: self.succeeds("region add --name east --dry-run"))

    def add_node(self, n):
        self.configure(n)
        self.kluisd("--join", "--config", f"n{n}.conf")
        self.start(n)
        self.kluis(f"cluster add-node --node-id {n} --name n{n} --region {REGIONS[n]}",
                   "--client-address", self.endpoint(n), "--peer-address", self.peer(n),
                   *["--witness"] * (n == WITNESS))

    def groups(self, region):
        return {g["group"]: (g["state"], g["voters"]) for g in self.kluis(f"region show --name {region}")["groups"]}

    def await_replicas(self, wanted):
        """Waits until each node has exactly the given groups, on its disk and in its identity file."""
        def holds(n):
            lines = Path(f"data-{n}/identity").read_text().splitlines()
            return (sorted(int(line.split()[1]) for line in lines if line.startswith("group ")),
                    sorted(int(path.name[1:]) for path in Path(f"data-{n}").glob("g[0-9]*")))
        until(f"the replicas {wanted}", lambda: all(holds(n) == (ids, ids) for n, ids in wanted.items()))

    def stop(self, n):
        """Stops a node in the ordinary way, so that a sanitizer can report."""
        self.processes[n].terminate()
        assert self.processes[n].wait() == 0
        del self.processes[n]


class Writer(threading.Thread):
    """Writes new secrets to a vault in the first region. No write may fail."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.done, self.names, self.errors = cluster, threading.Event(), [], []

    def run(self):
        while not self.done.wait(0.1):
            name = f"s{len(self.names)}"
            result = subprocess.run([self.cluster.kluis_path, "secret", "set", "--vault-name", "first", "--name", name,
                                     "--value", name, "--timeout", "60"],
                                    capture_output=True, text=True, env=self.cluster.env)
            self.names.append(name)
            if result.returncode != 0:
                self.errors.append(result.stderr)

    def finish(self):
        self.done.set()
        self.join()
        assert self.names and not self.errors, self.errors
        listed = [secret["name"] for secret in self.cluster.kluis("secret list --vault-name first")]
        assert sorted(listed) == sorted(self.names)


def grow(c):
    """One site becomes two paired regions and a witness. The new groups start after a key rotation."""
    c.kluis("operator rotate")
    c.kluis("region add --name east --shards 2")
    c.add_node(2)
    c.kluis("region add --name hill")
    c.add_node(WITNESS)
    c.kluis("region update --name west --pair east")
    everyone = ("active", ["n1", "n2", "n3"])
    assert c.groups("west") == {1: everyone} and c.groups("east") == {2: everyone, 3: everyone}
    c.await_replicas({n: [0, 1, 2, 3] for n in REGIONS})


def dissolve_and_pair_again(c):
    """Each region shreds the other's replicas, and gets them back although the leader is killed."""
    c.kluis("region update --name west --pair", "")
    c.await_replicas({1: [0, 1], 2: [0, 2, 3], 3: [0, 1, 2, 3]})
    assert Path("data-2/left-g1").exists()

    # A crash between the two steps of shredding leaves files that the identity file does not list.
    c.kill(2)
    Path("data-2/g1/state").mkdir(parents=True)
    c.start(2)
    c.await_replicas({2: [0, 2, 3]})

    until("the pairing", lambda: c.succeeds("region update --name west --pair east --no-wait"))
    c.kill(1)
    c.start(1)
    c.kluis("region list --wait")
    c.await_replicas({n: [0, 1, 2, 3] for n in REGIONS})


def lose_first_region(c, writer):
    """The pair serves everything that was written, from a replica that it has received twice."""
    c.kill(1)
    written = len(writer.names)
    until("a write without the first region", lambda: len(writer.names) > written + 1)
    writer.finish()
    c.start(1)


def retire(c):
    """The groups of a removed region leave every disk, and their ids are not used again."""
    until("the removal", lambda: c.succeeds("region remove --name east"))
    c.await_replicas({1: [0, 1], 3: [0, 1]})
    c.kill(2)
    c.kluis("region update --name west --shards 2")
    assert c.groups("west") == {1: ("active", ["n1", "n3"]), 4: ("active", ["n1", "n3"])}
    c.kluis("operator rotate")
    until("the end of the rotation", lambda: c.kluis("operator key-status")["olderRootKeys"] == 0)
    assert c.kluis("secret show --vault-name first --name s0")["value"] == "s0"
    for n in (1, WITNESS):
        c.stop(n)


def main():
    with Sites(*sys.argv[1:]) as c:
        c.create()
        c.kluis("vault create --name first")
        writer = Writer(c)
        writer.start()
        grow(c)
        dissolve_and_pair_again(c)
        lose_first_region(c, writer)
        retire(c)


main()
