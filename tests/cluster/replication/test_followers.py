"""Tests key operations on followers with a service principal, over HTTPS and RPC.

Usage: test_followers.py KLUISD KLUIS PKCS11_MODULE
"""
import contextlib
import http.client
import json
import shutil
import signal
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import softhsm  # noqa: E402
from three_nodes import NODES, STEADY_LEADER, Cluster, base64url, free_ports, pause, until  # noqa: E402

DIGEST = bytes(range(32))
QUORUM = 1


class Signers(Cluster):
    """Has a vault with an RSA key that a service may use. Node 1 leads."""

    cluster_settings = STEADY_LEADER

    def configuration(self, n, token_sha256):
        self.ports[n]["metrics"] = port = free_ports(1)[0]
        text = super().configuration(n, token_sha256)
        return text.replace("[this]\n", f"[this]\nlisten_metrics = 127.0.0.1:{port}\n")

    def prepare(self, bits=2048):
        self.create()
        self.lead(1)
        self.service = self.kluis("principal create --name shop")
        self.scope = self.kluis("vault create --name app --enable-rbac-authorization")["id"]
        self.kluis(f"key create --vault-name app --name rsa --size {bits}")
        self.role("create")
        self.token = until("a login", lambda: self.access_token(self.service, 1))

    def role(self, action, scope=None):
        self.kluis(f"role assignment {action} --assignee {self.service['appId']}",
                   "--scope", scope or self.scope, "--role", "Key Vault Crypto User")

    def as_service(self, n):
        https = self.vault("app", n)
        https.headers["Authorization"] = f"Bearer {self.token}"
        return https

    def metric(self, n, name):
        """Returns a counter about followers, or 0 if there is none. It can lag a little."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[n]["metrics"])
        with contextlib.closing(connection):
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return sum(int(line.split()[1]) for line in lines
                   if line.startswith(f"kluis_follower_{name}_total "))

    def signs_itself(self, n, https=None):
        """Signs through the node, and returns True if its own audit log has the signature."""
        before = len(sign_records(n, "OK"))
        status, body = sign(https or self.as_service(n))
        assert status == 200, body
        return len(sign_records(n, "OK")) > before

    def rpc(self, n, method="Sign", request=None, **envelope):
        """Makes one call with the operator's token, and returns the Reply."""
        request = {"vault": "app", "name": "rsa",
                   **(request or {"algorithm": "RS256", "digest": DIGEST})}
        return self.call_node(n, f"Keys/{method}", request, **{"allow_follower": True, **envelope})


class HsmSigners(Signers):
    """Nodes 1 and 2 have SoftHSM tokens with different wrap keys, and node 3 has none."""

    def __init__(self, kluisd, kluis, module):
        super().__init__(kluisd, kluis)
        self.hsm_settings = softhsm.settings(module)

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        return text if n == 3 else text.replace("[this]\n", f"[this]\n{self.hsm_settings}")

    def start(self, n):
        if n != 3:
            softhsm.use(self, n, f"hsm-{n}")
        super().start(n)


def sign(https):
    return https.send("POST", "/keys/rsa/sign", {"alg": "RS256", "value": base64url(DIGEST)})


def sign_records(n="*", status=None):
    records = [json.loads(line) for path in Path().glob(f"data-{n}/audit*.log")
               for line in path.read_text().splitlines() if "/kluis.v1.Keys/Sign" in line]
    return [record for record in records if status in (None, record["status"])]


def check_one_record(c):
    before = len(sign_records())
    assert len({sign(c.as_service(n))[1]["value"] for n in NODES}) == 1
    assert len(sign_records()) == before + len(NODES)


def check_changes_hold_at_once(c, nodes=(2, 3)):
    """The connections are open, so a request arrives before the heartbeat after the change."""
    operator, followers = c.vault("app", 1), [c.as_service(n) for n in nodes]

    def expect(status):
        for https in followers:
            answer = sign(https)
            assert answer[0] == status, answer

    expect(200)
    for attributes, status in 3 * [({"enabled": False}, 403), ({"enabled": True}, 200),
                                   ({"exp": 1000}, 403), ({"exp": 4000000000}, 200)]:
        operator.ask("PATCH", "/keys/rsa", {"attributes": attributes})
        expect(status)
    version = operator.ask("POST", "/keys/rsa/create", {"kty": "RSA"})["key"]["kid"][-32:]
    assert all(sign(https)[1]["kid"].endswith(version) for https in followers)
    operator.ask("DELETE", "/keys/rsa")
    expect(404)
    operator.ask("POST", "/deletedkeys/rsa/recover")
    expect(200)
    for action, scope in ("delete", None), ("create", "/"), ("delete", "/"), ("create", None):
        c.role(action, scope)
        expect(200 if action == "create" else 403)
    for action, status in ("Deny", 403), ("Allow", 200):
        c.kluis(f"vault update --name app --default-action {action}")
        expect(status)


def check_which_calls(c):
    def served(*call):
        return until("a follower's answer", lambda: (r := c.rpc(2, *call)).get("by_follower") and r)

    reply = served()
    assert reply["followers_serve"] and reply["node_id"] == 2 and "age_ms" not in reply, reply
    reply = c.rpc(1)
    assert reply["followers_serve"] and "by_follower" not in reply, reply
    assert c.rpc(2, allow_follower=False)["status"] == "NOT_LEADER"
    assert c.rpc(2, consistency=QUORUM)["status"] == "NOT_LEADER"
    assert c.rpc(2, "Sign", {"algorithm": "ES256"})["status"] == "NOT_LEADER"
    assert served("Sign", {"algorithm": "es384", "name": "absent"})["status"] == "NOT_FOUND"
    plain = {"algorithm": "RSA-OAEP", "value": DIGEST}
    for cheap, expensive in ("Encrypt", "Decrypt"), ("WrapKey", "UnwrapKey"):
        assert c.rpc(2, cheap, plain)["status"] == "NOT_LEADER"
        value = c.schema.unpack("KeyCryptResponse", c.rpc(1, cheap, plain)["payload"])["value"]
        assert DIGEST in served(expensive, dict(plain, value=value))["payload"]


def check_shortcut_is_not_taken(c):
    """A get makes the gateway send the connection's next calls straight to the leader."""
    https = c.as_service(2)
    until("node 2 to sign", lambda: https.ask("GET", "/keys/rsa") and c.signs_itself(2, https))


def check_missing_vault(c):
    """The vault could be in another group without the follower's knowledge."""
    c.kluis("vault create --name gone")
    c.kluis("vault delete --name gone")
    request = {"vault": "gone", "algorithm": "RS256", "digest": DIGEST}
    assert c.rpc(2, "Sign", request)["status"] == "NOT_LEADER"
    before = len(sign_records())
    assert sign(c.vault("gone", 2))[0] == 404
    assert len(sign_records()) == before + 1


def check_pauses(c):
    c.vault("app", 1).ask("POST", "/keys/rsa/create", {"kty": "RSA"})
    https = c.as_service(3)
    assert sign(https)[0] == 200
    pause(c.processes[3])
    c.vault("app", 1).ask("PATCH", "/keys/rsa", {"attributes": {"enabled": False}})
    c.processes[3].send_signal(signal.SIGCONT)
    assert sign(https)[0] == 403
    c.vault("app", 1).ask("PATCH", "/keys/rsa", {"attributes": {"enabled": True}})

    for n in 1, 3:
        pause(c.processes[n])
    status = c.rpc(2)["status"]
    for n in 1, 3:
        c.processes[n].send_signal(signal.SIGCONT)
    assert status in ("NOT_LEADER", "UNAVAILABLE"), status


def restart_follower(c, setting=""):
    c.restart(2, "[this]\n", f"[this]\n{setting}")
    until("node 2 to serve", lambda: c.succeeds(f"health --endpoint {c.endpoint(2)}"))
    c.lead(1)
    until("node 2 to follow", lambda: c.rpc(2, allow_follower=False)["status"] == "NOT_LEADER")


def check_hsm_keys(c):
    c.vault("app", 1).ask("POST", "/keys/rsa/create", {"kty": "RSA-HSM"})
    assert not c.signs_itself(2) and not c.signs_itself(3)
    check_one_record(c)
    assert c.rpc(2, forward=True)["leader"]["node_id"] == 1
    until("the metrics", lambda: c.metric(3, "operations") and c.metric(3, "fallbacks"))
    c.kill(2)
    shutil.rmtree("hsm-2")
    shutil.copytree("hsm-1", "hsm-2")
    restart_follower(c)
    until("node 2 to use its HSM", lambda: c.signs_itself(2))


def check_azure_throttle(c):
    restart_follower(c, "throttle = azure\n")
    assert not c.signs_itself(2)
    reply = c.rpc(2, forward=True)
    assert reply["leader"]["node_id"] == 1 and "followers_serve" not in reply, reply


def check_sealed_follower(c):
    c.kluisd("--make-seal", "wrong")
    c.restart(3, "seal_file = seal", "seal_file = wrong")
    until("node 3 to be sealed", lambda: c.problem("sealed"))
    until("node 3 to forward", lambda: "payload" in c.rpc(3, forward=True))
    reply = c.rpc(3)
    assert reply["status"] == "SEALED" and "by_follower" not in reply, reply
    assert not c.signs_itself(3)


def main():
    with HsmSigners(*sys.argv[1:]) as c:
        c.prepare()
        until("both followers to sign", lambda: c.signs_itself(2) and c.signs_itself(3))
        check_one_record(c)
        check_changes_hold_at_once(c)
        check_which_calls(c)
        check_shortcut_is_not_taken(c)
        check_missing_vault(c)
        check_hsm_keys(c)
        check_pauses(c)
        check_azure_throttle(c)
        check_sealed_follower(c)


if __name__ == "__main__":
    main()
