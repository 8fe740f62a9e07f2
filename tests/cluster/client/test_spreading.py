"""test_spreading.py KLUISD KLUIS SIGNING_SERVICE: checks which nodes get the key operations of a running client."""
import re
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from three_nodes import NODES, STEADY_LEADER, Cluster, Link, pause, until  # noqa: E402

ASYNC, BLOCKING, LIGHT, GET = "ablg"


class OneRegion(Cluster):
    """The nodes advertise the addresses of their entrances, which are relays to their client ports."""
    cluster_settings = STEADY_LEADER

    def __init__(self):
        super().__init__(*sys.argv[1:3])
        self.service_path = Path(sys.argv[3]).resolve()
        self.entrances = {n: Link(self.ports[n]["client"]) for n in NODES}

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        for i in NODES:
            text = text.replace(self.endpoint(i), self.entrances[i].address)
        return text.replace("[this]\n", f"[this]\nlisten_client = {self.endpoint(n)}\n")

    def create(self):
        super().create()
        self.lead(1)
        scope = self.kluis("vault create --name team --location west --enable-rbac-authorization true")["id"]
        self.kluis("key create --vault-name team --name rsa --kty RSA --size 2048")
        self.principal = self.kluis("principal create --name signer")
        self.kluis(f"role assignment create --assignee {self.principal['appId']} --scope {scope} --role",
                   "Key Vault Crypto User")

    def connections(self, *nodes):
        return [self.entrances[n].connections for n in nodes]


class TwoRegions(OneRegion):
    """Node 2 is in the paired region, and node 3 is the witness."""

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256).replace("id = 2\nregion = west", "id = 2\nregion = east")
        text = text.replace("id = 3\nregion = west", "id = 3\nregion = hill\nwitness = yes")
        text += "[region west]\npair = east\n[region east]\npair = west\n[region hill]\n"
        return re.sub("(seal_file|listen_https) = .*\n", "", text) if n == 3 else text


class Service(subprocess.Popen):
    def __init__(self, cluster, endpoint):
        env = dict(cluster.env, KLUIS_ENDPOINT=endpoint, KLUIS_CLIENT_ID=cluster.principal["appId"],
                   KLUIS_CLIENT_SECRET=cluster.principal["password"], KLUIS_TOKEN_FILE="")
        super().__init__([cluster.service_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)
        self.nodes = {address: n for n in NODES for address in (cluster.endpoint(n), cluster.entrances[n].address)}

    def __exit__(self, failure, *rest):
        if failure:
            self.kill()
        super().__exit__(failure, *rest)
        assert failure or self.returncode == 0

    def round(self, kind, meanwhile=lambda: None, expected="OK"):
        """Returns the nodes that each call of a round has tried. Calls `meanwhile` after the first result."""
        print(kind, end="", file=self.stdin, flush=True)
        calls = []
        while words := self.stdout.readline().split():
            assert words[0] == expected, words
            if not calls:
                meanwhile()
            calls.append([self.nodes[word.split("=")[0]] for word in words[1:]])
        assert calls, "the service has ended"
        return calls

    def tries(self, kind):
        return {n for call in self.round(kind) for n in call}

    def settles_on(self, *nodes, kind=ASYNC):
        """Waits for a round that these nodes share, and in which no call needs a second attempt."""
        def shared():
            self.last = self.round(kind)
            counts = [self.last.count([n]) for n in nodes]
            return sum(counts) == len(self.last) and min(counts) >= len(self.last) / 10
        until(f"nodes {nodes} to share the calls", shared, lambda: self.last)


def spreads_only_a_busy_caller(cluster, service):
    before = cluster.connections(2, 3)
    for _ in range(5):
        assert service.tries(LIGHT) == {1}
    assert cluster.connections(2, 3) == before
    for kind in ASYNC, BLOCKING:
        service.settles_on(1, 2, 3, kind=kind)
        assert service.tries(GET) == service.tries(LIGHT) == {1}


def accepts_the_refusal_of_a_follower(cluster, service):
    cluster.kluis("key set-attributes --vault-name team --name rsa --enabled false")
    until("a follower to refuse", lambda: [2] in service.round(ASYNC, expected="DISABLED"))
    cluster.kluis("key set-attributes --vault-name team --name rsa --enabled true")
    assert service.tries(GET) == {1}


def finds_a_new_leader(cluster, service):
    service.round(ASYNC, lambda: cluster.lead(2))
    service.settles_on(1, 2, 3)
    assert service.tries(GET) == service.tries(LIGHT) == {2}


def leaves_a_paused_follower(cluster, service):
    service.round(BLOCKING, lambda: pause(cluster.processes[3]))
    service.settles_on(1, 2)
    cluster.processes[3].send_signal(signal.SIGCONT)
    service.settles_on(1, 2, 3)


def leaves_a_dead_or_sealed_follower(cluster, service):
    service.round(ASYNC, lambda: cluster.kill(3))
    service.settles_on(1, 2)
    cluster.kluisd("--make-seal", "wrong")
    cluster.restart(3, "seal_file = seal", "seal_file = wrong")
    until("the sealed node to be tried", lambda: [3, 2] in service.round(ASYNC))
    service.settles_on(1, 2)


def leaves_a_slow_follower(cluster, service):
    cluster.entrances[1].delay_s = 0.1
    service.settles_on(2)
    cluster.entrances[1].delay_s = 0


def works_behind_a_balancer(cluster):
    for entrance in cluster.entrances.values():
        entrance.cut = True
    for n in 1, 2:
        with Service(cluster, cluster.endpoint(n)) as service:
            service.round(ASYNC)
            assert service.tries(BLOCKING) == {n}


def main():
    one, two = OneRegion(), TwoRegions()
    with one as cluster:
        cluster.create()
        with Service(cluster, cluster.entrances[1].address) as service:
            for check in (spreads_only_a_busy_caller, accepts_the_refusal_of_a_follower, finds_a_new_leader,
                          leaves_a_paused_follower, leaves_a_dead_or_sealed_follower, leaves_a_slow_follower):
                print(check.__name__, flush=True)
                check(cluster, service)
        works_behind_a_balancer(cluster)
    with two as cluster:
        cluster.create()
        with Service(cluster, cluster.entrances[1].address) as service:
            service.settles_on(1)
            assert service.tries(ASYNC) == service.tries(BLOCKING) == {1}


main()
