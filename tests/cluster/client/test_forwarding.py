"""test_forwarding.py KLUISD KLUIS: tests RPC clients that cannot reach the nodes' own addresses.

The client_address of node 1 refuses connections, that of node 2 accepts them and stays silent, and
that of node 3 is a name that cannot be resolved.
"""
import contextlib
import json
import os
import selectors
import socket
import ssl
import struct
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, PATIENCE_S, STEADY_LEADER, Cluster, until  # noqa: E402

CLIENT_HOST = "127.0.0.77"
FORWARD, CAN_FORWARD = 210, 210
FRAME_LEN = 1 << 16


class Hidden(Cluster):
    def __init__(self, *programs):
        super().__init__(*programs)
        self.refusing, self.silent = socket.socket(), socket.create_server(("127.0.0.1", 0), backlog=256)
        self.refusing.bind(("127.0.0.1", 0))
        self.addresses = {1: "127.0.0.1:%d" % self.refusing.getsockname()[1],
                          2: "127.0.0.1:%d" % self.silent.getsockname()[1],
                          3: "n" * 64 + ".invalid:7400"}  # The label is too long to be sent to a name server.

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        for i in NODES:
            text = text.replace(f"client_address = {self.endpoint(i)}", f"client_address = {self.addresses[i]}")
        return text.replace("[this]\n", f"[this]\nlisten_client = {self.endpoint(n)}\n")

    def through(self, n):
        return dict(self.env, KLUIS_ENDPOINT=self.endpoint(n))

    def output(self, command, env):
        done = subprocess.run([self.kluis_path, *command.split()], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, env=env)
        return done.stdout + done.stderr


# ---- calls without the library ----

def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def pack(*fields):
    out = b""
    for number, value in fields:
        value = value.encode() if isinstance(value, str) else value
        out += (varint(number << 3) + varint(value) if isinstance(value, int)
                else varint(number << 3 | 2) + varint(len(value)) + value)
    return out


def unpack(data):
    rest, fields = iter(data), {}

    def number(byte):
        return byte if byte < 128 else byte & 127 | number(next(rest)) << 7

    for first in rest:
        key, value = number(first), number(next(rest))
        fields[key >> 3] = bytes(next(rest) for _ in range(value)) if key & 7 == 2 else value
    return fields


def call(cluster, n, method, request, *more, token=None):
    """Sends one Call from CLIENT_HOST, and returns the status and the fields of the Reply."""
    token = token or Path("token").read_text().strip()
    body = pack((1, f"/kluis.v1.{method}"), (4, pack((1, "authorization"), (2, f"Bearer {token}"))), (5, request), *more)
    plain = socket.create_connection(("127.0.0.1", cluster.ports[n]["client"]), PATIENCE_S, (CLIENT_HOST, 0))
    with ssl.create_default_context(cafile="ca/ca.crt").wrap_socket(plain, server_hostname="127.0.0.1") as tls:
        while body:
            frame, body = body[:FRAME_LEN], body[FRAME_LEN:]
            tls.sendall(struct.pack(">IBBHI", len(frame), 1, bool(body), 0, 1) + frame)
        with tls.makefile("rb") as stream:
            reply = unpack(stream.read(struct.unpack(">I8x", stream.read(12))[0]))
    return reply[2].decode(), reply


def served(cluster, *words):
    """Repeats a call like a client, because a new leader needs a moment before it serves."""
    def attempt():
        status, reply = call(cluster, *words)
        return status not in ("NOT_LEADER", "UNAVAILABLE") and (status, reply)
    return until("a leader to answer", attempt)


def records(n, request_id):
    lines = Path(f"data-{n}/audit.log").read_text().splitlines()
    return [json.loads(line) for line in lines if request_id.hex() in line]


def the_envelope_reaches_the_leader(cluster):
    cluster.lead(1)
    write, read = pack((1, "app"), (2, "raw"), (3, "v")), pack((1, "app"), (2, "raw"))
    assert served(cluster, 2, "Secrets/Get", read, (FORWARD, 1))[0] == "NOT_FOUND"
    status, reply = call(cluster, 2, "Secrets/Set", write, (2, os.urandom(16)))
    assert status == "NOT_LEADER" and reply[CAN_FORWARD] == 1, "a call without the flag must be redirected"

    request_id = os.urandom(16)
    forged = (4, pack((1, "remote"), (2, "192.0.2.1:1")))
    status, first = served(cluster, 2, "Secrets/Set", write, (2, request_id), (FORWARD, 1), forged)
    assert status == "OK" and unpack(first[5])[3].decode() == cluster.addresses[1], first
    assert [len(records(n, request_id)) for n in NODES] == [1, 0, 0]
    assert records(1, request_id)[0]["remote"].startswith(f"{CLIENT_HOST}:"), records(1, request_id)

    status, again = served(cluster, 3, "Secrets/Set", write, (2, request_id), (FORWARD, 1))
    assert status == "OK" and again[6] == first[6]
    late = (6, first[7] - 1000)
    assert served(cluster, 2, "Secrets/Set", write, (2, os.urandom(16)), (FORWARD, 1), late)[0] == "EXPIRED"
    assert len(cluster.kluis("secret list-versions --vault-name app --name raw", env=cluster.through(3))) == 1

    answered_by = 10
    assert served(cluster, 2, "Secrets/Get", read, (FORWARD, 1), (7, 1))[1][answered_by] == 1, "a quorum read"
    assert served(cluster, 2, "Secrets/Get", read, (FORWARD, 1), (7, 2))[1][answered_by] == 2, "a stale read"
    assert call(cluster, 2, "Health/Check", b"", (FORWARD, 1))[1][answered_by] == 2

    request_id = os.urandom(16)
    assert call(cluster, 2, "Secrets/Set", write, (2, request_id), (FORWARD, 1), token="x" * 43)[0] == "UNAUTHENTICATED"
    assert not records(1, request_id), "a call with a wrong token must not reach the leader"


# ---- the command line ----

def every_kind_of_address_falls_back(cluster):
    for leader in NODES:
        cluster.lead(leader)
        env = cluster.through(leader % 3 + 1)
        cluster.kluis(f"secret set --vault-name app --name db --value v{leader}", env=env)
        assert cluster.kluis("secret show --vault-name app --name db", env=env)["value"] == f"v{leader}"


def logins_and_backups_are_forwarded(cluster):
    env = cluster.through(1)
    principal = cluster.kluis("principal create --name shop", env=env)
    cluster.kluis("vault set-policy --name app --secret-permissions get --spn", principal["appId"], env=env)
    service = dict(env, KLUIS_CLIENT_ID=principal["appId"], KLUIS_CLIENT_SECRET=principal["password"])
    del service["KLUIS_TOKEN_FILE"]
    assert cluster.kluis("secret show --vault-name app --name db", env=service)["value"] == "v3"

    vault = cluster.vault("app", 3)
    for _ in range(50):
        value = os.urandom(12000).hex()
        vault.ask("PUT", "/secrets/large", {"value": value})
    cluster.kluis("secret backup --vault-name app --name large --file large.blob", env=env)
    assert Path("large.blob").stat().st_size > 1 << 20, "the backup must need several frames"
    cluster.kluis("vault create --name copy", env=env)
    cluster.kluis("secret restore --vault-name copy --file large.blob", env=env)
    assert cluster.kluis("secret show --vault-name copy --name large", env=env)["value"] == value

    # The request id follows the backup here. The second call is a retry of the first.
    cluster.kluis("vault create --name raw", env=env)
    restore = pack((1, "raw"), (2, Path("large.blob").read_bytes())), (2, os.urandom(16)), (FORWARD, 1)
    for n in (1, 3):
        status, reply = served(cluster, n, "Secrets/Restore", *restore)
        assert status == "OK", reply

    # The vault may also follow the backup, although the node then cannot check the permission early.
    blob = Path("large.blob").read_bytes()
    cluster.kluis("vault create --name late", env=env)
    for backup, expected in (bytes(3 << 20), "BLOB_MALFORMED"), (bytes(3 << 20), "BLOB_MALFORMED"), (blob, "OK"):
        restore = pack((2, backup), (1, "late")), (2, os.urandom(16)), (FORWARD, 1)
        status, reply = served(cluster, 1, "Secrets/Restore", *restore)
        assert status == expected, reply

    cluster.kluis("vault backup --name app --file app.backup", env=env)
    cluster.kluis("vault restore --name second --file app.backup", env=env)
    assert cluster.kluis("secret show --vault-name second --name large", env=env)["value"] == value
    cluster.kluis("cluster backup --file cluster.backup", env=env)
    assert Path("cluster.backup").stat().st_size > 3 << 20


def the_status_of_each_node_is_relayed(cluster):
    output = cluster.output("cluster status", cluster.through(1))
    assert output.startswith("all is well") and "load balancer" not in output, output


@contextlib.contextmanager
def balancer(ports):
    """Relays each connection to the next of these ports, and all further ones to the last. Yields its address."""
    listener = socket.create_server(("127.0.0.1", 0))
    stop = threading.Event()

    def relay():
        with selectors.DefaultSelector() as selector:
            selector.register(listener, selectors.EVENT_READ)
            while not stop.is_set():
                for key, _ in selector.select(0.1):
                    if key.data is None:
                        near = listener.accept()[0]
                        far = socket.create_connection(("127.0.0.1", ports.pop(0) if len(ports) > 1 else ports[0]))
                        selector.register(near, selectors.EVENT_READ, far)
                        selector.register(far, selectors.EVENT_READ, near)
                        continue
                    with contextlib.suppress(OSError):
                        if data := key.fileobj.recv(65536):
                            key.data.sendall(data)
                            continue
                    selector.unregister(key.fileobj)

    thread = threading.Thread(target=relay)
    thread.start()
    try:
        yield "127.0.0.1:%d" % listener.getsockname()[1]
    finally:
        stop.set()
        thread.join()
        listener.close()


def the_client_leaves_useless_nodes_behind_a_balancer(cluster):
    """The first connection hangs, and the second leads to a node that its peers cannot reach."""
    cluster.lead(1)
    cluster.restart(3, "[this]\n", f"[this]\nlisten_peer = 127.0.0.2:{cluster.ports[3]['peer']}\n")
    until("node 3 to listen", lambda: "NOT_SERVING" in cluster.output("health -o json", cluster.through(3)))
    ports = [cluster.silent.getsockname()[1], cluster.ports[3]["client"], cluster.ports[2]["client"]]
    with balancer(ports) as address:
        cluster.kluis("secret set --vault-name app --name db --value last", env=dict(cluster.env, KLUIS_ENDPOINT=address))
    assert len(ports) == 1


def a_sealed_node_forwards(cluster):
    cluster.kluisd("--make-seal", "wrong")
    cluster.restart(3, f"listen_peer = 127.0.0.2:{cluster.ports[3]['peer']}\n", "")
    cluster.restart(3, "seal_file = seal", "seal_file = wrong")
    assert cluster.kluis("secret show --vault-name app --name db", env=cluster.through(3))["value"] == "last"
    assert call(cluster, 3, "Secrets/Get", pack((1, "app"), (2, "db")))[0] == "SEALED"


def main():
    with Hidden(*sys.argv[1:]) as cluster:
        cluster.cluster_settings = STEADY_LEADER
        cluster.create()
        cluster.kluis("vault create --name app")
        the_envelope_reaches_the_leader(cluster)
        every_kind_of_address_falls_back(cluster)
        with ThreadPoolExecutor() as pool:  # This check mostly waits for timeouts.
            status = pool.submit(the_status_of_each_node_is_relayed, cluster)
            logins_and_backups_are_forwarded(cluster)
            status.result()
        the_client_leaves_useless_nodes_behind_a_balancer(cluster)
        a_sealed_node_forwards(cluster)


if __name__ == "__main__":
    main()
