"""test_memory.py KLUISD KLUIS: searches the nodes' memory for the secrets of finished HTTPS calls.

A service principal logs in, stores and reads secrets, and signs with an imported EC key, through the leader and
through a follower. Afterwards no buffer or cache that a core dump would contain may hold the values, the private key,
the client secret or the access token.
"""
import os
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, Cluster, base64url, run, until  # noqa: E402

CHUNK = 1 << 20
OVERLAP = 128
ZEROS = bytes(CHUNK + OVERLAP)


def found_in(pid, needles):
    """Returns the names of the needles that are in the readable memory that is not excluded from core dumps."""
    found = set()
    mappings = re.findall(r"^([0-9a-f]+)-([0-9a-f]+) (?:.*\n)*?VmFlags: (.*)", Path(f"/proc/{pid}/smaps").read_text(),
                          re.MULTILINE)
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for start, end, flags in mappings:
            if not {"rd", "wr"} <= set(flags.split()) or "dd" in flags.split():
                continue
            for at in range(int(start, 16), int(end, 16), CHUNK):
                try:
                    data = os.pread(memory.fileno(), min(CHUNK + OVERLAP, int(end, 16) - at), at)
                except OSError:  # The node has unmapped it meanwhile.
                    break
                if data != ZEROS:
                    found.update(name for name, needle in needles.items() if needle in data)
    return found


def new_ec_key():
    """Returns a P-256 key as a JWK, and its private number."""
    run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-outform", "DER", "-out", "key.der")
    der = Path("key.der").read_bytes()  # The ECPrivateKey of RFC 5915 has a fixed layout for this curve.
    d, x, y = der[7:39], der[-64:-32], der[-32:]
    return {"kty": "EC", "crv": "P-256", "d": base64url(d), "x": base64url(x), "y": base64url(y)}, d


def main():
    with Cluster(*sys.argv[1:3]) as cluster:
        cluster.create()
        cluster.lead(1)
        scope = cluster.kluis("vault create --name scanned --enable-rbac-authorization true")["id"]
        service = cluster.kluis("principal create --name service")
        cluster.kluis("role assignment create", "--assignee", service["appId"], "--role", "Key Vault Administrator",
                      "--scope", scope)
        token = until("a login", lambda: cluster.access_token(service, 2))
        jwk, d = new_ec_key()
        mark = os.urandom(12).hex()
        # The values are short and long, and with and without characters that JSON escapes.
        values = [mark, mark * 500, f'"{mark}\n\u00e9\x01' * 300]
        for n in (1, 2):
            https = cluster.vault("scanned", n)
            https.headers["Authorization"] = f"Bearer {token}"
            until("the role", lambda: https.send("GET", "/secrets")[0] == 200)
            https.ask("PUT", "/keys/signer", {"key": jwk})
            for value in values * 3:
                assert https.ask("PUT", "/secrets/name", {"value": value})["value"] == value
                assert https.ask("GET", "/secrets/name")["value"] == value
                https.ask("POST", "/keys/signer/sign", {"alg": "ES256", "value": base64url(bytes(32))})
            https.connection.close()
        needles = {"a value": mark.encode(), "the token": token[-60:-30].encode(),
                   "the client secret": service["password"][-24:].encode(), "the key as text": jwk["d"][:24].encode(),
                   "the key": d[8:24], "the key as a number": d[8:24][::-1], "the vault's name": b"scanned"}
        for n in NODES:
            # Finding the vault's name shows that the search works. A node may still be closing the connections.
            try:
                until("wiped memory", lambda: found_in(cluster.processes[n].pid, needles) == {"the vault's name"})
            except AssertionError:
                sys.exit(f"FAIL node {n} has {sorted(found_in(cluster.processes[n].pid, needles))}")
        print("ok no secret is left in memory")


main()
