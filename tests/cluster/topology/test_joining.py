"""Tests nodes that join with the address of one member, the configuration files before and after the cluster stores
its regions, and the backup and recovery of a cluster whose regions have changed.

Usage: test_joining.py KLUISD KLUIS
"""
import os
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, Cluster, until  # noqa: E402

EXIT_CONFIG, EXIT_NETWORK, EXIT_REFUSED = 3, 6, 9
REGIONS = {1: "west", 2: "east", 3: "hill"}
WITNESS = 3


def edit(path, old, new):
    text = Path(path).read_text()
    assert old in text, f"{path} lacks {old}"
    Path(path).write_text(text.replace(old, new))


def logged(n, text):
    until(f"n{n} to log: {text}", lambda: text in Path(f"n{n}.log").read_text())


def expect(process, code, text):
    output = process.communicate()[0]
    assert process.returncode == code and text in output, f"{process.args}: {process.returncode}, {output}"


class Nodes(Cluster):
    def make_files(self):
        self.kluisd("--make-ca", "ca", "--cluster", "example")
        self.kluisd("--make-seal", "seal")
        self.token_sha256 = self.kluisd("--make-token", "token").strip()
        for n in range(1, 5):
            self.kluisd("--issue", "ca", "--name", f"n{n}", "--cluster", "example", "--node-id", str(n),
                        "--hosts", "127.0.0.1")

    def peer(self, n):
        return f"127.0.0.1:{self.ports[n]['peer']}"

    def spawn(self, *words):
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                text=True, env=self.env)

    def daemon(self, *words):
        return self.spawn(self.kluisd_path, *words)

    def joiner(self, n, member, region, path=None, ports=None):
        """Writes the shortest file of a node that joins, and returns its path."""
        path, ports = path or f"n{n}.conf", ports or n
        Path(path).write_text(f"""[cluster]
name = example
[this]
node = n{n}
join = {member}
data_dir = data-{n}
ca_file = ca/ca.crt
cert_file = ca/n{n}.crt
key_file = ca/n{n}.key
{'' if region == 'hill' else 'seal_file = seal'}
[node n{n}]
id = {n}
region = {region}
client_address = {self.endpoint(ports)}
peer_address = {self.peer(ports)}
witness = {'yes' if region == 'hill' else 'no'}
[principal operator]
token_sha256 = {self.token_sha256}
rights = *
""")
        return path

    def add_node(self, n):
        self.kluis(f"cluster add-node --node-id {n} --name n{n} --region {REGIONS[n]}",
                   "--client-address", self.endpoint(n), "--peer-address", self.peer(n), *["--witness"] * (n == WITNESS))

    def value(self, vault):
        return self.kluis(f"secret show --vault-name {vault} --name s --timeout 60")["value"]


def files_govern(c):
    """Until the upgrade a file cannot change the regions, and the upgrade needs files that agree."""
    c.make_files()
    for n in REGIONS:
        Path(f"n{n}.conf").write_text(c.configuration(n, c.token_sha256) + "[region west]\nshards = 1\n")
        c.kluisd("--init", "--config", f"n{n}.conf")
    edit("n3.conf", "shards = 1", "geography = asia")
    for n in REGIONS:
        c.start(n)
    until("the registration", lambda: all(Path(f"data-{n}/regions").exists() for n in REGIONS))
    early = c.daemon("--join", "--config", c.joiner(4, c.peer(1), "west", ports=1))
    expect(c.spawn(c.kluis_path, "cluster", "upgrade"), 4, "differ in geography in a [region]")

    c.kill(3)
    edit("n3.conf", "geography = asia", "shards = 2")
    expect(c.daemon("--config", "n3.conf"), EXIT_CONFIG, "shards = 2, but the cluster was made with 1")
    edit("n3.conf", "shards = 2", "shards = 1")
    edit("n3.conf", "west", "north")
    expect(c.daemon("--config", "n3.conf"), EXIT_CONFIG, "belongs to region west, but the configuration assigns it")
    expect(early, EXIT_CONFIG, "does not store its regions yet")
    edit("n3.conf", "north", "west")
    c.start(3)
    until("the upgrade", lambda: c.succeeds("cluster upgrade") and Path("data-3/cluster").exists())


def files_only_warn(c):
    """After the upgrade the same files start, and the warnings name the commands."""
    edit("n3.conf", "shards = 1", "shards = 2")
    c.processes[3].send_signal(signal.SIGHUP)
    logged(3, "run kluis region update --name west --shards 2")
    c.processes[3].send_signal(signal.SIGHUP)  # The first reload has ended when the second is logged.
    until("two reloads", lambda: Path("n3.log").read_text().count("configuration reloaded") == 2)
    assert "only after a restart" not in Path("n3.log").read_text()
    c.kill(3)
    edit("n3.conf", "west", "north")
    expect(c.daemon("--check", "--config", "n3.conf"), 0, "run kluis region add --name north")
    c.start(3)
    logged(3, "[node n3] differs from the cluster, which has it as a node of region west")
    until("n3 to lead the vaults of west", lambda: c.succeeds("cluster move-leader --group 1 --to n3"))


def start_alone(c):
    c.make_files()
    text = c.configuration(1, c.token_sha256)
    Path("n1.conf").write_text(text[:text.index("[node n2]")].replace("[this]", "failback_after = 1h\n[this]"))
    c.kluisd("--init", "--config", "n1.conf")
    c.start(1)
    until("the stored topology", lambda: Path("data-1/cluster").exists())
    for name in ("first", "second", "third"):
        c.kluis(f"vault create --name {name}")
        c.kluis(f"secret set --vault-name {name} --name s --value {name}")


def refusals(c):
    """Returns the running commands that must fail, with their exit codes and messages."""
    closed = c.joiner(4, f"127.0.0.1:{c.ports[WITNESS]['https']}", "west", "closed.conf", 2)
    client_port = c.joiner(4, c.endpoint(1), "west", "client.conf", 2)
    unknown = c.joiner(4, c.peer(1), "nowhere", "unknown.conf", 2)
    taken = c.joiner(1, c.peer(1), "east", "taken.conf", 2)
    short_day = c.joiner(4, c.peer(1), "west", "day.conf", 2)
    edit(short_day, "[this]", "test_cluster = yes\nday_ms = 1000\n[this]")
    c.kluisd("--make-ca", "other", "--cluster", "example")
    c.kluisd("--issue", "other", "--name", "n4", "--cluster", "example", "--node-id", "4", "--hosts", "127.0.0.1")
    other_ca = c.joiner(4, c.peer(1), "west", "other.conf", 2)
    edit(other_ca, "ca/", "other/")
    return [(c.daemon("--join", "--config", short_day), EXIT_CONFIG, "day_ms in [cluster] differs"),
            (c.daemon("--join", "--config", other_ca), EXIT_CONFIG, "check that ca_file is the cluster's CA"),
            (c.daemon("--join", "--config", closed), EXIT_NETWORK, "the peer_address of a running member"),
            (c.daemon("--join", "--config", client_port), EXIT_NETWORK, "the peer_address of a running member"),
            (c.daemon("--join", "--config", unknown), EXIT_CONFIG, "run kluis region add --name nowhere first"),
            (c.daemon("--join", "--config", taken), EXIT_CONFIG, "the cluster knows id 1 as node n1 of region west"),
            (c.daemon("--init", "--config", unknown), EXIT_CONFIG, "use --join"),
            (c.daemon("restore", "--from", "none", "--config", unknown), EXIT_REFUSED, "the key join")]


def grow(c):
    """Two nodes join in regions that no file names. The witness has not heard of the leader that admits it."""
    c.kluis("region add --name east --shards 2")
    c.kluis("region add --name hill")
    c.kluisd("--join", "--config", c.joiner(WITNESS, c.peer(1), "hill"))
    said = c.kluisd("--join", "--config", c.joiner(2, f"{c.endpoint(3)}, {c.peer(1)}", "east"))
    assert f"domain = {DOMAIN}\n" in said and "failback_after = 3600000\n" in said, said
    c.start(2)
    c.add_node(2)
    until("n2 to lead", lambda: c.succeeds("cluster move-leader --group 0 --to n2"))
    c.start(WITNESS)
    c.add_node(WITNESS)
    c.kluis("region update --name west --pair east")
    assert not any("differs from that of node" in Path(f"n{n}.log").read_text() for n in REGIONS)


def lose_first_node(c):
    """A joined node restarts without its member, and the first node comes back with an empty disk."""
    c.kill(1)
    c.kill(2)
    c.start(2)
    assert c.value("first") == "first"
    shutil.rmtree("data-1")
    shutil.copy("n1.conf", "alone.conf")
    edit("n1.conf", "[this]", f"[this]\njoin = {c.peer(WITNESS)}")
    c.kluisd("--join", "--config", "n1.conf")
    stored = Path("data-1/cluster")  # The node asks again when it starts with a damaged file.
    stored.write_bytes(stored.read_bytes().replace(b"europe", b"eurnpe", 1))
    expect(c.daemon("--check", "--config", "n1.conf"), 0, "the file cluster in data_dir is damaged")
    c.start(1)
    c.kluis("cluster replace-node --node-id 1")


def back_up_during_moves(c):
    """Every backup that succeeds has each vault once, although the vaults keep changing their regions."""
    done, moved = threading.Event(), []

    def shuttle(vault):
        while not done.is_set():
            moved.extend(c.succeeds(f"vault move --name {vault} --location {to}") for to in ("east", "west"))

    threads = [threading.Thread(target=shuttle, args=(vault,)) for vault in ("first", "second")]
    for thread in threads:
        thread.start()
    try:
        for _ in range(3):
            Path("backup").unlink(missing_ok=True)
            until("a backup", lambda: c.succeeds("cluster backup --file backup"))
            lines = c.kluisd("restore", "--check", "--config", "n2.conf", "--from", "backup").splitlines()
            assert lines[-2].startswith("group 0:") and ", 3 vaults," in lines[-2], lines
    finally:
        done.set()
        for thread in threads:
            thread.join()
    assert any(moved)


def recover(c):
    """A node that has joined continues alone, with the groups that were created at run time."""
    c.kluis("vault move --name third --location east")
    for n in REGIONS:
        c.kill(n)
    lines = c.kluisd("recover", "--config", "n2.conf").splitlines()[3:]
    assert [int(line.split()[0]) for line in lines] == [0, 1, 2, 3], lines
    c.kluisd("recover", "--config", "n2.conf", "--lost", "1,3", "--accept-data-loss")
    c.start(2)
    assert c.value("third") == "third"
    c.kill(2)


def restore(c):
    """The file of the first node, which names one region, restores all three."""
    shutil.rmtree("data-1")
    Path("n1.conf").write_text(Path("alone.conf").read_text().replace("west", "north"))
    expect(c.daemon("restore", "--config", "n1.conf", "--from", "backup"), EXIT_REFUSED, "to one of: west, east")
    assert not Path("data-1").exists()
    shutil.copy("alone.conf", "n1.conf")
    c.kluisd("restore", "--config", "n1.conf", "--from", "backup")
    c.start(1)
    for vault in ("first", "second", "third"):
        assert c.value(vault) == vault
    shutil.rmtree("data-2")
    c.kluisd("--join", "--config", "n2.conf")
    c.start(2)
    c.kluis("cluster replace-node --node-id 2")
    for vault in ("first", "second"):  # The backup may have caught these vaults in a move.
        to = "west" if c.kluis(f"vault show --name {vault}")["location"] == "east" else "east"
        until(f"a move of {vault}", lambda: c.succeeds(f"vault move --name {vault} --location {to}"))
        assert c.value(vault) == vault


def restore_with_two_copies(c):
    """A recovery can take a move's source back to the time before the move. Putting back the directory of a group
    with one voter has the same effect. A restore must then continue with the copy that clients were using."""
    c.kluis("region update --name west --shards 2")
    c.kill(1)
    shutil.copytree("data-1/g1", "source")
    c.start(1)
    until("the move", lambda: c.succeeds("vault move --name first --group 2"))
    c.kluis("secret set --vault-name first --name s --value moved")
    c.kill(1)
    shutil.rmtree("data-1/g1")
    os.rename("source", "data-1/g1")
    c.start(1)
    until("a backup", lambda: c.succeeds("cluster backup --file backup"))
    c.kill(1)
    shutil.rmtree("data-1")
    c.kluisd("restore", "--config", "n1.conf", "--from", "backup")
    c.start(1)
    assert c.value("first") == "moved"


def warn_of_a_missing_vault(c):
    """An earlier release could back up a move's target before the switch, and its source afterwards."""
    c.kill(1)
    shutil.copytree("data-1/g2", "target")
    c.start(1)
    until("the move", lambda: c.succeeds("vault move --name second --group 2"))
    c.kill(1)
    shutil.rmtree("data-1/g2")
    os.rename("target", "data-1/g2")
    c.start(1)
    until("a backup", lambda: c.succeeds("cluster backup --file incomplete"))
    expect(c.daemon("restore", "--check", "--config", "n1.conf", "--from", "incomplete"), 0, "lacks the vault second")
    assert "lacks" not in c.daemon("restore", "--check", "--config", "n1.conf", "--from", "backup").communicate()[0]


def main():
    programs = [os.path.realpath(path) for path in sys.argv[1:]]
    with Nodes(*programs) as c:
        files_govern(c)
        files_only_warn(c)
    with Nodes(*programs) as c:
        start_alone(c)
        failing = refusals(c)
        grow(c)
        for process, code, text in failing:
            expect(process, code, text)
        assert not Path("data-4").exists()
        lose_first_node(c)
        back_up_during_moves(c)
        recover(c)
        restore(c)
    with Nodes(*programs) as c:
        start_alone(c)
        restore_with_two_copies(c)
        warn_of_a_missing_vault(c)


main()
