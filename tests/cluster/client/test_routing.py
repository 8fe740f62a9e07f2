"""test_routing.py KLUISD KLUIS: tests that calls reach the leader through a sealed node, and that
they move away from a paused node.
"""
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import Cluster, pause, until  # noqa: E402


def https_leaves_paused_leader(cluster):
    """A forwarded request is answered before its node gives up the connection to the paused leader."""
    vault = cluster.vault("app", 2)
    log = Path("n2.log")
    # A slow election can outlast the connection, so one round without that is enough.
    for _ in range(5):
        cluster.lead(1)
        assert vault.ask("GET", "/secrets/db")["value"] == "x"
        start = len(log.read_text())
        pause(cluster.processes[1])
        assert vault.ask("GET", "/secrets/db")["value"] == "x"
        closed = "connection to a node closed node=1" in log.read_text()[start:]
        cluster.processes[1].send_signal(signal.SIGCONT)
        if not closed:
            return
    raise AssertionError("every request waited until the connection to the paused leader was closed")


def sealed_node_is_the_only_endpoint(cluster):
    """Both a client with a token and one that must log in first find the nodes that serve."""
    principal = cluster.kluis("principal create --name shop")
    cluster.kluis("vault set-policy --name app --secret-permissions get --spn", principal["appId"])
    cluster.lead(3)
    cluster.kill(1)
    cluster.kluisd("--make-seal", "wrong")
    config = Path("n1.conf")
    config.write_text(config.read_text().replace("seal_file = seal", "seal_file = wrong"))
    cluster.start(1)
    until("node 1 to report its seal", lambda: "sealed" in Path("n1.log").read_text())

    with_token = dict(cluster.env, KLUIS_ENDPOINT=cluster.endpoint(1))
    with_secret = dict(with_token, KLUIS_CLIENT_ID=principal["appId"], KLUIS_CLIENT_SECRET=principal["password"])
    del with_secret["KLUIS_TOKEN_FILE"]
    for env in (with_token, with_secret):
        assert cluster.kluis("secret show --vault-name app --name db", env=env)["value"] == "x"


def main():
    with Cluster(*sys.argv[1:]) as cluster:
        cluster.create()
        cluster.kluis("vault create --name app")
        cluster.kluis("secret set --vault-name app --name db --value x")
        https_leaves_paused_leader(cluster)
        sealed_node_is_the_only_endpoint(cluster)


if __name__ == "__main__":
    main()
