"""Defines the cluster of a recording, which the script `record` fills and the tests open again.

A recording is the working directory of that cluster: its configuration, CA, seal, data directories and backups, and
the file expected.json. Its large files lack the zeros at their ends, and expected.json has their sizes.
"""
import contextlib
import json
import os
import shutil
import socket
import sys
import tarfile
import time
import urllib.parse
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "cluster"))
from archived_nodes import Archived  # noqa: E402
from clocks import simulated_time  # noqa: E402
from clocks.test_holds import Deletions  # noqa: E402
from three_nodes import DOMAIN, NODES, STEADY_LEADER, Https, until  # noqa: E402

FLOOR = 19  # The feature level to which a cluster of an earlier release rises automatically.
PASSWORD = "an example password"
DIGEST = "n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg="
PUBLIC_CLIENT = "04b07795-8ddb-461a-bbee-02f9e1bf7b46"
GROUPS = 3
SCRIPT_CLOCK = 7  # The slot of shifted_clock.c for the script and its commands.
# The nodes store their addresses, so each recording has fixed ports, below those of free_ports().
FIRST_PORTS = {name: 19000 + 20 * i for i, name in enumerate(
    ("level-1", "level-10", "level-15", "level-17", "level-19", "behind-17"))}


def preload(library):
    os.environ["SHIFTED_CLOCK_NODE"] = str(SCRIPT_CLOCK)
    simulated_time.preload(library)
    os.umask(0o077)


class Recording(Deletions, Archived):
    """Nodes 1 and 2 are in the region west. Node 3 is in its pair, east, which is the home of group 2."""

    group_ids = (0, 1)
    cluster_settings = STEADY_LEADER

    def __init__(self, name, kluisd, kluis):
        super().__init__(kluisd, kluis)
        self.file, self.level, self.expected = HERE / f"{name}.tar.xz", int(name.split("-")[1]), {}
        first = FIRST_PORTS[name]
        self.ports = {n: {use: first + 4 * n + i for i, use in enumerate(("client", "peer", "https", "metrics"))}
                      for n in NODES}
        self.use(*NODES)
        self.env["TMPDIR"] = f"{self.directory.name}/tmp"
        # Webhooks post to this port, which refuses them. Binding it also keeps out a second user of the recording.
        self.reservation, self.webhook_origin = socket.socket(), f"https://127.0.0.1:{first}"
        while self.is_taken(first):
            time.sleep(1)

    def is_taken(self, port):
        with contextlib.suppress(OSError):
            return self.reservation.bind(("127.0.0.1", port))
        return True

    def __enter__(self):
        super().__enter__()
        Path("archiver.log").touch()
        return self

    def __exit__(self, *failure):
        super().__exit__(*failure)
        self.reservation.close()

    def unused_address(self, i):
        """Returns one of three addresses, from 1 on, that belong to the recording but to none of its nodes."""
        return f"127.0.0.1:{self.reservation.getsockname()[1] + i}"

    def use(self, *nodes):
        """Sends the commands to these nodes."""
        self.env["KLUIS_ENDPOINT"] = ",".join(map(self.endpoint, nodes))

    def set_time(self, moment):
        """Sets the wall clock of this script, and of all nodes and commands."""
        self.set_clock_error(self.shifts[SCRIPT_CLOCK] + round(moment - time.time()), (*NODES, SCRIPT_CLOCK))

    def kill(self, n):
        if n in self.processes:
            super().kill(n)

    def kill_all(self):
        for n in NODES:
            self.kill(n)

    def unpack(self):
        """Returns the directory and the clocks to the end of the recording. No node runs afterwards."""
        self.kill_all()
        for path in Path().iterdir():
            if path.is_dir():
                shutil.rmtree(path)
        for n in NODES:
            Path(f"n{n}.log").write_text("")
        with tarfile.open(self.file) as tar:
            tar.extraction_filter = lambda member, _: member
            tar.extractall()
        self.expected = json.loads(Path("expected.json").read_text())
        for path, size in self.expected["sizes"].items():
            os.truncate(path, size)
        self.set_time(self.expected["time"] + 10)

    def serve(self, *nodes):
        """Starts these nodes, and waits until the groups of west answer."""
        for n in nodes:
            self.start(n)
        self.use(*self.processes)
        until("the nodes to serve", lambda: self.succeeds("vault list --timeout 5") and self.succeeds(
            "secret list --vault-name team --timeout 5"), self.last_log_lines)

    def groups(self, n):
        """Returns the node's own view of each of its groups."""
        payload = b""
        with contextlib.suppress(OSError):
            payload = self.call_node(n, "Cluster/Status", {}).get("payload", b"")
        groups = self.schema.unpack("ClusterStatusResponse", payload).get("groups", [])
        return {group.get("group", 0): group for group in groups}

    def levels(self):
        """Returns the feature levels of all replicas on the running nodes. That of a node without an answer is 0."""
        return {group.get("level", 0) for n in self.processes for group in self.groups(n).values() or [{}]}

    def await_floor(self):
        until(f"level {FLOOR}", lambda: self.levels() == {FLOOR}, self.levels)

    def upgrade(self):
        until("the upgrade", lambda: self.succeeds("cluster upgrade"))
        until("the new level", lambda: len(levels := self.levels()) == 1 and min(levels) > FLOOR, self.levels)

    def await_agreement(self):
        """Waits until all replicas of each group are at the same index, where they must hold the same data."""
        def compared():
            rows = [row for row in json.loads(self.attempt("cluster digest -o json").stdout or "[]") if "sha256" in row]
            places = {(row["group"], row["appliedIndex"]) for row in rows}
            assert len({(row["group"], row["appliedIndex"], row["sha256"]) for row in rows}) == len(places), rows
            return len(rows) == GROUPS * len(NODES) and len(places) == GROUPS

        until("the replicas to reach the same index", compared)

    def lose_data(self):
        self.kill_all()
        for path in Path().glob("data-*"):
            shutil.rmtree(path)

    def request_token(self, n, **form):
        """Returns the status and the body of the token endpoint's response."""
        with contextlib.closing(Https("login", self.ports[n]["https"], None).connection) as connection:
            connection.request("POST", "/common/oauth2/v2.0/token",
                               urllib.parse.urlencode(form | {"scope": f"https://vault.{DOMAIN}/.default"}),
                               {"Content-Type": "application/x-www-form-urlencoded"})
            response = connection.getresponse()
            return response.status, json.load(response)

    def log_in_user(self, n):
        return self.request_token(n, grant_type="password", client_id=PUBLIC_CLIENT, username="ann", password=PASSWORD)

    def refresh(self, n, token):
        return self.request_token(n, grant_type="refresh_token", client_id=PUBLIC_CLIENT, refresh_token=token)

    def as_app(self):
        """Returns the environment of the service that logs in with a certificate."""
        return self.env | {"KLUIS_TOKEN_FILE": "", "KLUIS_CLIENT_ID": self.expected["app"],
                           "KLUIS_CLIENT_CERTIFICATE_FILE": "app.pem"}

    def contents(self, vault):
        """Returns what proves that a vault holds the values and the private keys of the objects that have blobs."""
        found = {"db": self.kluis(f"secret show --vault-name {vault} --name db")["value"]}
        if self.level >= 10:
            found["www"] = self.kluis(f"secret show --vault-name {vault} --name www")["value"]
            found["signing"] = self.kluis(f"key sign --vault-name {vault} --name signing --algorithm RS256",
                                          "--digest", DIGEST)["signature"]
        return found
