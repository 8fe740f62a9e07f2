"""test_memory.py KLUISD KLUIS: searches the nodes' memory for the secrets of finished HTTPS calls.

A service principal logs in, stores and reads secrets, and signs with an imported EC key, through the leader and
through a follower. Afterwards no buffer or cache that a core dump would contain may hold the values, the private key,
the client secret or the access token. A purged key must also leave the locked memory of every node that used it.
"""
import os
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, Cluster, base64url, run, until  # noqa: E402

CHUNK = 1 << 20
OVERLAP = 128
LOCKED_MAX = 32 << 20  # Larger mappings that core dumps exclude belong to a sanitizer.
ZEROS = bytes(CHUNK + OVERLAP)


def found_in(pid, needles, locked=False):
    """Returns the names of the needles that a core dump would contain or, with `locked`, that key memory contains."""
    found = set()
    mappings = re.findall(r"^([0-9a-f]+)-([0-9a-f]+) (?:.*\n)*?VmFlags: (.*)", Path(f"/proc/{pid}/smaps").read_text(),
                          re.MULTILINE)
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        for start, end, flags in mappings:
            if not {"rd", "wr"} <= set(flags.split()) or ("dd" in flags.split()) != locked:
                continue
            if locked and int(end, 16) - int(start, 16) > LOCKED_MAX:
                continue
            for at in range(int(start, 16), int(end, 16), CHUNK):
                try:
                    data = os.pread(memory.fileno(), min(CHUNK + OVERLAP, int(end, 16) - at), at)
                except OSError:  # The node has unmapped it meanwhile.
                    break
                if data != ZEROS:
                    found.update(name for name, needle in needles.items() if needle in data)
    return found


def new_ec_key(bits=256):
    """Returns a P-256 or P-384 key as a JWK, and its private number."""
    run("openssl", "ecparam", "-name", f"P-{bits}", "-genkey", "-noout", "-outform", "DER", "-out", "key.der")
    der = Path("key.der").read_bytes()  # The ECPrivateKey of RFC 5915 has a fixed layout for each curve.
    size, start = bits // 8, {256: 7, 384: 8}[bits]
    d, x, y = der[start:start + size], der[-2 * size:-size], der[-size:]
    return {"kty": "EC", "crv": f"P-{bits}", "d": base64url(d), "x": base64url(x), "y": base64url(y)}, d


def check_purged_key(cluster, token):
    """Signs on each node with a P-384 key, which followers use themselves, and then purges the key."""
    def holders(locked):
        needles = {"bytes": d[8:24], "number": d[8:24][::-1]}
        return {n for n in NODES if found_in(cluster.processes[n].pid, needles, locked)}

    def sign():
        for vault in vaults:
            vault.ask("POST", "/keys/purged/sign", {"alg": "ES384", "value": base64url(bytes(48))})
        return holders(locked=True) == set(NODES)

    jwk, d = new_ec_key(384)
    vaults = [cluster.vault("scanned", n) for n in NODES]
    for vault in vaults:
        vault.headers["Authorization"] = f"Bearer {token}"
    vaults[0].ask("PUT", "/keys/purged", {"key": jwk})
    until("the key in the locked memory of each node", sign)
    until("the key in no other memory", lambda: not holders(locked=False))
    cluster.kluis("key delete --vault-name scanned --name purged")
    cluster.kluis("key purge --vault-name scanned --name purged")
    until("the purged key to be wiped", lambda: not holders(locked=True))
    print("ok a purged key leaves the locked memory")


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
        check_purged_key(cluster, token)


main()
