"""Runs three nodes under a paced, mixed load, and checks that memory, descriptors, threads and disk use level off.

The live data is bounded. These settings let everything that a node keeps by design reach its limit during the warm-up:

    Kept by design                   Until                                   Here
    events, deleted objects          7 days, or the vault's retention        day_ms = 30 s, so 3.5 minutes
    purged data, Raft log            shredding or the next snapshot          shred_within = 4 minutes
    request ids                      the request has expired                 unchanged
    audit log                        audit_file_bytes * (audit_files + 2)    3 MiB
    block cache                      cache_bytes in each group               1 MiB
    scheduled backups                --keep                                  3 files

The cache of records and the removed entries of the assignment index have fixed limits, which the paced load would reach
only after hours. So the test first creates and purges 6,000 vaults, each with a principal, a role and a secret.

Memory has two figures. The bytes that malloc has allocated show a leak there at once. Resident memory also shows
fragmentation, but settles more slowly, because it rises whenever a free page of the heap is first used again.

Two kinds of LevelDB file cannot level off within this run, and have their own rules. Each LOG is rotated after 1,000
lines, so the test checks that limit. The manifests grow with each compaction until they are compacted themselves
(server/store/leveldb/manifest.h), so the test bounds their rate. On a quiet node, the long-term audit log also fills
too slowly to level off, so the test checks that it stays within audit_long_term_bytes.

The run has twelve periods, of which the first six are the warm-up. A figure grows if its median rises by more than its
tolerance in at least three of the five steps between the other periods. Medians ignore the sawtooth of compactions, and
a single step is not a leak. A failed call, a node that ends, or a load that falls far behind also fails the test.
"""
import argparse
import collections
import contextlib
import functools
import http.client
import itertools
import os
import random
import socket
import statistics
import struct
import subprocess
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import (NODES, PATIENCE_S, STEADY_LEADER, SUBSCRIPTION, Channel, Cluster,  # noqa: E402
                         base64url, free_ports, run, until)

PERIODS, WARM_UP, SAMPLE_S = 12, 6, 2
JUDGED_FROM_MINUTES = 120
SECRETS = 500
EARLY_VAULTS, EARLY_THREADS = 6000, 18
VAULTS = f"/subscriptions/{SUBSCRIPTION}/resourceGroups/default/providers/Microsoft.KeyVault/vaults"
# The rise from one period to the next that counts as noise. Sizes are in KiB; "resident" is RssAnon plus swap.
TOLERANCE = {"allocated": 256, "resident": 512, "descriptors": 1, "threads": 0, "raft log": 512, "store": 256,
             "audit": 256, "other files": 16, "backups": 256}
COLUMNS = (*TOLERANCE, "LevelDB LOG", "manifests", "long-term")
LOG_LINES, MANIFEST_KIB_PER_MINUTE = 1000, 8
# The long-term audit log has many small files, and each occupies whole blocks. Its folder also holds the copies.
LONG_TERM_KIB, LONG_TERM_OVERHEAD_KIB = 1024, 512 + 512


class Loaded(Cluster):
    cluster_settings = (STEADY_LEADER + "test_cluster = yes\nday_ms = 30000\n"
                        "shred_within = 240s\nverify_interval = 300s\n")

    def __init__(self, kluisd, kluis, preload):
        super().__init__(kluisd, kluis)
        self.preload, self.heap_sockets = preload, {}

    def start(self, n):
        self.heap_sockets[n], inherited = socket.socketpair()
        self.heap_sockets[n].settimeout(PATIENCE_S)
        with inherited:
            super().start(n, inherited, dict(os.environ, LD_PRELOAD=self.preload))

    def allocated_kib(self, n):
        self.heap_sockets[n].sendall(b"?")
        return struct.unpack("Q", self.heap_sockets[n].recv(8))[0] // 1024

    def configuration(self, n, token_sha256):
        self.ports[n]["metrics"] = port = free_ports(1)[0]
        os.makedirs("backups", exist_ok=True)
        return super().configuration(n, token_sha256).replace("[this]\n", f"""[this]
listen_metrics = 127.0.0.1:{port}
backup_dir = {os.path.abspath("backups")}
audit_file_bytes = 1MiB
audit_files = 1
audit_long_term_bytes = {LONG_TERM_KIB}KiB
cache_bytes = 1MiB
""")

    def calls(self, n):
        """Scrapes the node's metrics, and returns its count of calls."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[n]["metrics"], PATIENCE_S)) as plain:
            plain.request("GET", "/metrics")
            response = plain.getresponse()
            assert response.status == 200, f"/metrics of node {n}: {response.status}"
            return sum(int(line.split()[-1]) for line in response if line.startswith(b"kluis_requests_total"))

    def sample(self, n):
        process = self.processes[n]
        assert process.poll() is None, f"node {n} ended with {process.returncode}"
        status = dict(line.split(":", 1) for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
        figures = collections.Counter(resident=sum(int(status[key].split()[0]) for key in ("RssAnon", "VmSwap")),
                                      descriptors=len(os.listdir(f"/proc/{process.pid}/fd")),
                                      threads=int(status["Threads"]), allocated=self.allocated_kib(n))
        for folder, _, names in (*os.walk(f"data-{n}"), *os.walk("backups")):
            for path in (Path(folder, name) for name in names):
                with contextlib.suppress(FileNotFoundError):
                    figures[part_of(path)] += path.stat().st_blocks // 2
        return figures


def part_of(path):
    if path.parts[0] == "backups":
        return "backups"
    if path.parent.name == "long-term-audit":
        return "long-term"
    if path.name.startswith("audit.log"):
        return "audit"
    if path.parent.name == "log":
        return "raft log"
    if path.name.startswith(("LOG", "MANIFEST")):
        return "LevelDB LOG" if path.name.startswith("LOG") else "manifests"
    return "store" if path.suffix in (".ldb", ".log") else "other files"


class Load:
    """Each activity is a generator that runs on its own thread and yields after each round."""

    SECONDS_PER_ROUND = {"rpc_reads": 0.05, "https_reads": 0.05, "secrets": 0.4, "keys_and_certificates": 3,
                         "short_connections": 0.5, "commands": 3, "vaults_and_principals": 10, "followers": 5,
                         "backups": 60, "scrapes": 2}
    # These threads share their activity's rounds, so that latency does not set the pace.
    THREADS = {"rpc_reads": 6, "https_reads": 4, "short_connections": 3}

    def __init__(self, cluster):
        self.cluster, self.rounds, self.failures, self.shortfalls = cluster, collections.Counter(), [], []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.pace, args=(name, seconds * self.THREADS.get(name, 1)))
                        for name, seconds in self.SECONDS_PER_ROUND.items() for _ in range(self.THREADS.get(name, 1))]
        self.schema = cluster.schema
        with ThreadPoolExecutor(EARLY_THREADS) as pool:
            list(pool.map(self.fill_caches, range(EARLY_THREADS)))
        cluster.kluis("vault create --name app --enable-rbac-authorization --retention-days 7")
        self.service = cluster.kluis("principal create --name shop")
        cluster.kluis(f"role assignment create --assignee {self.service['appId']} --scope / --role",
                      "Key Vault Administrator")
        Path("shop.secret").touch(0o600)
        Path("shop.secret").write_text(self.service["password"])
        self.env = cluster.env | {"KLUIS_CLIENT_ID": self.service["appId"], "KLUIS_CLIENT_SECRET_FILE": "shop.secret"}
        del self.env["KLUIS_TOKEN_FILE"]
        self.headers = {"Content-Type": "application/json"}  # All sessions share these, and so the newest token.
        self.log_in(1)
        self.values = [(f"fixed-{i}", os.urandom(16 + 4 * i).hex()) for i in range(SECRETS)]
        https = self.https(1)
        for name, value in self.values:
            https.ask("PUT", f"/secrets/{name}", {"value": value})
        https.ask("POST", "/keys/rsa/create", {"kty": "RSA"})
        cluster.kluis("vault schedule-backup --name app --every 96h --keep 3")

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def pace(self, name, seconds):
        due = time.monotonic()
        try:
            with contextlib.closing(getattr(self, name)()) as rounds:
                for _ in rounds:
                    self.rounds[name] += 1
                    due = max(due + seconds, time.monotonic() - 5)
                    if self.stopping.wait(due - time.monotonic()):
                        return
        except Exception:
            self.failures.append(traceback.format_exc())

    def log_in(self, n):
        token = self.cluster.access_token(self.service, n)
        assert token, f"node {n} refused the login"
        self.headers["Authorization"] = f"Bearer {token}"

    def https(self, n):
        session = self.cluster.vault("app", n)
        session.headers = self.headers
        return session

    def lasting_sessions(self):
        return enumerate(itertools.cycle([self.https(n) for n in NODES]))

    def rpc(self, channel, token, method, **request):
        request_type, response_type = self.schema.methods[method]
        call = {"method": f"/kluis.v1.{method}", "forward": True, "deadline_ms": 30000,
                "metadata": [{"key": "authorization", "value": f"Bearer {token}"}] if token else [],
                "request_id": os.urandom(16), "payload": self.schema.pack(request_type, request)}
        reply = self.schema.unpack("Reply", channel.exchange(self.schema.pack("Call", call)))
        assert "code" not in reply, (method, reply)
        return self.schema.unpack(response_type, reply.get("payload", b""))

    def fill_caches(self, thread):
        """Makes one thread's share of the short-lived vaults, as vaults_and_principals does, but without pauses."""
        channel = Channel(self.cluster.ports[NODES[thread % len(NODES)]]["client"])
        ask = functools.partial(self.rpc, channel, Path("token").read_text().strip())
        for i in range(thread, EARLY_VAULTS, EARLY_THREADS):
            name = f"early-{i}"
            ask("Vaults/Create", name=name, role_based=True)
            principal = ask("Principals/Create", name=name, with_secret=True)["principal"]["id"]
            ask("Roles/Assign", principal_id=principal, role="Reader", scope=f"{VAULTS}/{name}")
            ask("Secrets/Set", vault=name, name="db", value=b"x")
            ask("Vaults/Delete", name=name)
            ask("Vaults/Purge", name=name)
            ask("Principals/Delete", id=principal)

    def rpc_reads(self):
        for i, channel in enumerate(itertools.cycle([Channel(self.cluster.ports[n]["client"]) for n in NODES])):
            if i % 100 == 0:
                token = self.rpc(channel, None, "Identity/Token", client_id=self.service["appId"],
                                 secret=self.service["password"])["access_token"]
            for name, value in random.sample(self.values, 4):
                answer = self.rpc(channel, token, "Secrets/Get", vault="app", name=name)
                assert answer["secret"]["value"] == value.encode()
            yield

    def https_reads(self):
        for i, https in self.lasting_sessions():
            for name, value in random.sample(self.values, 2):
                assert https.ask("GET", f"/secrets/{name}")["value"] == value
            if i % 200 == 0:
                assert len(https.list("/secrets")) >= SECRETS
            yield

    def secrets(self):
        """Uses each name once, so that anything that outlives a secret adds up. A quarter await the automatic purge."""
        for i, https in self.lasting_sessions():
            live, deleted = f"/secrets/s-{i}", f"/deletedsecrets/s-{i}"
            for _, value in random.sample(self.values, 2):
                https.ask("PUT", live, {"value": value, "tags": {"round": str(i)}})
            https.ask("DELETE", live)
            https.ask("POST", f"{deleted}/recover")
            assert https.ask("GET", live)["value"] == value
            https.ask("DELETE", live)
            if i % 4:
                https.ask("DELETE", deleted)
            yield

    def keys_and_certificates(self):
        curve = {"kty": "EC", "crv": "P-256"}
        policy = {"key_props": curve, "issuer": {"name": "Self"}, "x509_props": {"subject": "CN=shop"}}
        for i, https in self.lasting_sessions():
            https.ask("POST", f"/keys/k-{i}/create", curve)
            for key, algorithm in (f"k-{i}", "ES256"), ("rsa", "PS256"):
                digest = base64url(os.urandom(32))
                signature = https.ask("POST", f"/keys/{key}/sign", {"alg": algorithm, "value": digest})["value"]
                claim = {"alg": algorithm, "digest": digest, "value": signature}
                assert https.ask("POST", f"/keys/{key}/verify", claim)["value"]
            https.ask("POST", f"/certificates/c-{i}/create", {"policy": policy})
            https.ask("GET", f"/secrets/c-{i}")
            for path in f"keys/k-{i}", f"certificates/c-{i}":
                https.ask("DELETE", f"/{path}")
                https.ask("DELETE", f"/deleted{path}")
            yield

    def short_connections(self):
        """Logs in, and is refused for a missing secret, a missing permission and an invalid token."""
        guest = self.cluster.kluis(f"principal create --name guest-{threading.get_native_id()}")
        for i, n in enumerate(itertools.cycle(NODES)):
            self.log_in(n)
            https = self.https(n)
            with contextlib.closing(https.connection):
                for status, token in (404, None), (403, self.cluster.access_token(guest, n)), (401, f"wrong-{i}"):
                    https.headers = {"Authorization": f"Bearer {token}"} if token else self.headers
                    answer = https.send("GET", f"/secrets/missing-{i}")
                    assert answer[0] == status, answer
            yield

    def commands(self):
        for i in itertools.count():
            for verb in "set --value x", "show", "list-versions", "delete", "purge":
                self.cluster.kluis(f"secret {verb} --vault-name app --name command-{i}", env=self.env)
            yield

    def vaults_and_principals(self):
        kluis = self.cluster.kluis
        for i in itertools.count():
            scope = kluis(f"vault create --name team-{i} --enable-rbac-authorization")["id"]
            principal = kluis(f"principal create --name team-{i}")["appId"]
            kluis(f"role assignment create --assignee {principal} --scope {scope} --role Reader")
            kluis(f"secret set --vault-name team-{i} --name db --value x", env=self.env)
            kluis(f"vault delete --name team-{i}")
            kluis(f"vault purge --name team-{i}")
            kluis(f"principal delete --id {principal}")
            yield

    @contextlib.contextmanager
    def follower(self, file, *options):
        command = [self.cluster.kluis_path, *"events --vault-name app --follow --after now".split(), *options]
        with open(file, "w") as out, subprocess.Popen(command, env=self.env, stdout=out) as process:
            try:
                yield
            finally:
                code = process.poll()
                process.kill()
                assert code is None, f"an event follower ended with {code}"

    def followers(self):
        """Keeps one follower for the whole run, and kills another in each round while its call waits."""
        with self.follower("events"):
            while True:
                size = os.path.getsize("events")
                until("new events", lambda: os.path.getsize("events") > size or self.stopping.is_set())
                with self.follower("no-events", "--objects", "secret/never"):
                    yield

    def backups(self):
        while True:
            self.cluster.kluis("vault backup --name app --file app.vault")
            self.cluster.kluis("backup verify app.vault")
            os.remove("app.vault")
            self.cluster.kluis("backup run --cluster --directory . --keep 1")
            yield

    def scrapes(self):
        for n in itertools.cycle(NODES):
            self.cluster.calls(n)
            assert "backup has failed" not in Path(f"n{n}.log").read_text(), f"a scheduled backup failed on node {n}"
            yield


def growing(periods):
    """Returns the names of the figures that keep growing in one node's medians."""
    steps = list(itertools.pairwise(periods[WARM_UP:]))
    return [name for name, most in TOLERANCE.items() if statistics.median(b[name] - a[name] for a, b in steps) > most]


def medians(samples):
    return {name: statistics.median_low(sample[name] for sample in samples) for name in COLUMNS}


def check_the_rule():
    """Checks that a slow leak is found under a sawtooth, and that warm-up and a single step are not taken for one."""
    def verdict(name, value_at):
        return growing([medians([collections.Counter({name: value_at(period + i / 300) + 100 * (i % 30)})
                                 for i in range(300)]) for period in range(PERIODS)])

    for name, most in TOLERANCE.items():
        assert verdict(name, lambda t: (most + 1) * t) == [name]
        assert verdict(name, lambda t: 9999 * min(t, WARM_UP)) == verdict(name, lambda t: 9999 * (t >= 9)) == []


def watch(cluster, load, seconds):
    """Returns each node's medians over one period."""
    samples, before, end = {n: [] for n in NODES}, load.rounds.copy(), time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(SAMPLE_S)
        for n in NODES:
            samples[n].append(cluster.sample(n))
        assert not load.failures, "\n".join(load.failures)
    for name, pause in load.SECONDS_PER_ROUND.items():
        if (done := load.rounds[name] - before[name]) < seconds // pause // 2:
            load.shortfalls.append(f"{name} made {done} of {seconds / pause:.0f} rounds")
    for path in Path().glob("data-*/g*/state/**/LOG*"):
        with contextlib.suppress(FileNotFoundError):
            assert path.read_bytes().count(b"\n") <= LOG_LINES, f"{path} was not rotated"
    return {n: medians(samples[n]) for n in NODES}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kluisd", type=Path, help="the server in a complete build without sanitizers")
    parser.add_argument("kluis", type=Path)
    parser.add_argument("--minutes", type=float, default=JUDGED_FROM_MINUTES,
                        help="a run of less than the default, %(default)s, does not judge growth")
    options = parser.parse_args()
    if not 0 < options.minutes < float("inf"):
        parser.error("--minutes must be a positive number")
    preload = options.kluisd.resolve().parent.parent / "tests/cluster/libheap_usage.so"
    for path in options.kluisd, options.kluis, preload:
        if not path.is_file():
            parser.error(f"{path} is not a file; name the programs of a build in which all targets are built")
    check_the_rule()
    periods = []
    with Loaded(options.kluisd, options.kluis, preload) as cluster:
        assert run("stat", "-f", "-c%T", ".").strip() != "tmpfs", "this test needs a disk; set TMPDIR=/var/tmp"
        os.environ["PATH"] = f"{Path(cluster.kluis_path).parent}:{os.environ['PATH']}"  # for scheduled backups
        cluster.create()
        with Load(cluster) as load:
            print("Medians of each period; sizes in KiB.\nminute node", *(f"{name:>11}" for name in COLUMNS))
            for period in range(1, PERIODS + 1):
                periods.append(watch(cluster, load, options.minutes * 60 / PERIODS))
                for n, figures in periods[-1].items():
                    print(f"{options.minutes * period / PERIODS:6.3g}   n{n}",
                          *(f"{value:11,}" for value in figures.values()), flush=True)
        assert not load.failures, "\n".join(load.failures)
        print("Rounds:", ", ".join(f"{name} {n:,}" for name, n in load.rounds.items()))
        print(f"The nodes counted {sum(map(cluster.calls, NODES)):,} calls.")
    halfway = periods[PERIODS // 2 - 1]
    rate = max(periods[-1][n]["manifests"] - halfway[n]["manifests"] for n in NODES) / (options.minutes / 2)
    print(f"The manifests grow by {rate:.1f} KiB a minute (limit {MANIFEST_KIB_PER_MINUTE}).")
    faults = [f"the load fell behind in a period: {shortfall}" for shortfall in load.shortfalls]
    faults += [f"the long-term audit log of n{n} exceeds its limit" for n in NODES
               if max(period[n]["long-term"] for period in periods) > LONG_TERM_KIB + LONG_TERM_OVERHEAD_KIB]
    if judged := options.minutes >= JUDGED_FROM_MINUTES:
        faults += [f"still growing on n{n}: {name}" for n in NODES for name in growing([p[n] for p in periods])]
        faults += ["the manifests grow too fast"] if rate > MANIFEST_KIB_PER_MINUTE else []
    if faults:
        sys.exit("\n".join(f"FAILED: {fault}" for fault in faults))
    print("PASSED: no call failed;", "the files with their own rules kept them, and all other figures levelled off"
          if judged else "the run was too short to judge growth")


if __name__ == "__main__":
    main()
