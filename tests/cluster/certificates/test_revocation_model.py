"""test_revocation_model.py KLUISD KLUIS [STEPS]: changes an internal CA and its certificates at random on three real
nodes. After each step, OpenSSL and GnuTLS must reject exactly the revoked certificates with each list that is served.

KLUIS_SEED repeats a run. The model knows only what an operator knows: the files that it has downloaded.
"""
import dataclasses
import json
import os
import random
import re
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from certificates.test_revocation import CA, LEAF, Pki, serials  # noqa: E402
from three_nodes import NODES, run, until  # noqa: E402

NAMES = ("web", "api", "mail")
KEYS_MAX = 12  # The model stays below the limit of 32 keys.
SAMPLE = 2  # After each step, the verifiers see the newest revocation and this many other certificates.


@dataclasses.dataclass(frozen=True)
class Leaf:
    file: str
    serial: str
    key: str
    signer: str  # The public key of the CA version that signed it.
    point: str  # The path of its distribution point on the metrics port.


@dataclasses.dataclass
class Vault:
    """The contents of the vault, which a restore replaces."""
    cas: dict  # The public key of each version of the CA, oldest first.
    leaves: dict  # For each name, the Leaf of each version.
    deleted: set
    revoked: set  # The serial number and the reason of each revocation that the vault holds.

    def copy(self):
        return Vault(dict(self.cas), {name: dict(versions) for name, versions in self.leaves.items()},
                     set(self.deleted), set(self.revoked))


class Model:
    def __init__(self, pki, rng):
        self.pki, self.rng = pki, rng
        self.vault = Vault({}, {}, set(), set())
        self.issued, self.revoked, self.compromised = [], {}, set()
        self.backups, self.blobs = [], []
        self.lists, self.verdicts = {}, {}
        self.newest = None

    def certificate(self, command, *words):
        return self.pki.kluis(f"certificate {command}", *words, "--vault-name", "pki")

    def download(self, name):
        """Returns the current version's id, its file, and the serial number, key and extensions as text."""
        version = self.certificate(f"show --name {name}")["version"]
        self.pki.download(name, f"{version}.crt")
        text = run("openssl", "x509", "-noout", "-serial", "-pubkey", "-text", "-in", f"{version}.crt")
        return version, f"{version}.crt", text

    @staticmethod
    def key_in(text):
        return re.search(r"BEGIN PUBLIC KEY-----(.*?)-----END", text, re.S).group(1)

    def note_ca(self):
        version, file, text = self.download("root")
        self.vault.cas[version] = self.key_in(text)
        with open("roots.pem", "a") as roots:
            roots.write(Path(file).read_text())

    def renew_ca(self, new_key=False):
        if len(self.vault.cas) < KEYS_MAX:
            policy = dict(CA, keyProperties=dict(CA["keyProperties"], reuseKey=not new_key))
            self.certificate("create --name root --policy", json.dumps(policy))
            self.note_ca()

    def new_ca_key(self):
        self.renew_ca(new_key=True)

    def issue(self):
        """Creates a certificate, or renews one with the same key or a new one."""
        name = self.rng.choice(NAMES)
        if name in self.vault.deleted:
            self.certificate(f"recover --name {name}")
            self.vault.deleted.remove(name)
        policy = dict(LEAF, keyProperties={"keyType": "EC", "reuseKey": self.rng.random() < 0.7})
        self.certificate(f"create --name {name} --policy", json.dumps(policy))
        version, file, text = self.download(name)
        leaf = Leaf(file, re.search(r"serial=(\w+)", text).group(1), self.key_in(text),
                    list(self.vault.cas.values())[-1],
                    "/crl/pki/root/" + re.search(r"URI:\S+/(\w+\.crl)", text).group(1))
        assert leaf.key not in self.compromised, f"{file} has a key that was revoked as compromised"
        self.vault.leaves.setdefault(name, {})[version] = leaf
        self.issued.append(leaf)

    def send_revocation(self, leaf, options, reason):
        """Returns the entry, or None if it was stored for a key that the CA no longer has."""
        done = self.pki.attempt(f"certificate revoke --vault-name pki --ca root {options} --reason {reason} -o json")
        if reason == "keyCompromise" or (leaf.serial, "keyCompromise") in self.vault.revoked:
            left = self.revoke_same_key(leaf)
            assert done.returncode == 10 or not left or "the entry is stored" in done.stderr, done
            assert done.returncode != 10 or left or "the entry is stored" in done.stderr, done
        if done.stdout:
            assert done.returncode in (0, 10), done
            return json.loads(done.stdout)
        assert done.returncode != 0, done
        assert leaf.signer not in self.vault.cas.values() and "the entry is stored" in done.stderr, done
        return None

    def revoke_same_key(self, leaf):
        """Notes the other stored versions with the leaf's key, and returns those whose CA version is gone."""
        others = {other for versions in self.vault.leaves.values() for other in versions.values()
                  if other.key == leaf.key and other != leaf}
        left = {other for other in others if other.signer not in self.vault.cas.values()}
        for other in others - left:
            self.revoked[other.serial] = "keyCompromise"
            self.vault.revoked.add((other.serial, "keyCompromise"))
        return left

    def revoke(self):
        leaf = self.newest = self.rng.choice(self.issued)
        reason = self.rng.choice(("keyCompromise", "superseded"))
        names = [f"--name {name} --version {version}" for name, versions in self.vault.leaves.items()
                 for version in versions if versions[version] == leaf and leaf.signer in self.vault.cas.values()]
        entry = self.send_revocation(leaf, self.rng.choice([*names, f"--serial {leaf.serial}"]), reason)
        if self.revoked.get(leaf.serial) != "keyCompromise":
            self.revoked[leaf.serial] = reason
        assert not entry or (entry["serialNumber"], entry["reason"]) == (leaf.serial, self.revoked[leaf.serial]), entry
        self.vault.revoked.add((leaf.serial, self.revoked[leaf.serial]))
        if reason == "keyCompromise":
            self.compromised.add(leaf.key)

    def delete_or_purge(self):
        if not self.vault.leaves:
            return
        name = self.rng.choice(sorted(self.vault.leaves))
        if name in self.vault.deleted:
            self.certificate(f"purge --name {name}")
            self.vault.deleted.remove(name)
            del self.vault.leaves[name]
        else:
            self.certificate(f"delete --name {name}")
            self.vault.deleted.add(name)

    def purge_ca_version(self):
        if len(self.vault.cas) > 1:
            version = self.rng.choice(list(self.vault.cas)[:-1])
            self.certificate(f"version delete --name root --version {version}")
            self.check()
            self.certificate(f"version purge --name root --version {version}")
            del self.vault.cas[version]

    def back_up(self):
        file = f"{len(self.backups)}"
        self.pki.kluis(f"vault backup --name pki --file {file}.vault")
        self.certificate(f"backup --name root --file {file}.blob")
        self.backups.append((file, self.vault.copy()))

    def replace_ca(self):
        """Purges the CA, and then restores a backup of it or creates another CA with its name."""
        self.certificate("delete --name root")
        self.check(served=False)
        self.certificate("purge --name root")
        file, then = self.rng.choice(self.backups)
        self.vault.cas = {}
        if self.rng.random() < 0.7:
            self.certificate(f"restore --file {file}.blob --with-access")
            self.vault.cas = dict(then.cas)
        else:
            self.new_ca_key()

    def restore_vault(self):
        """Restores a backup, and repeats the later revocations by serial number as the manual says."""
        file, then = self.rng.choice(self.backups)
        self.pki.kluis("vault delete --name pki")
        self.pki.kluis("vault purge --name pki")
        until("the vault's name", lambda: self.pki.succeeds("vault create --name pki --enable-rbac-authorization true"))
        self.pki.kluis("vault update --name pki --enable-version-deletion true")
        self.pki.kluis(f"vault restore --name pki --file {file}.vault --with-access")
        self.vault = then.copy()
        for serial, reason in sorted(set(self.revoked.items()) - self.vault.revoked):
            leaf = next(leaf for leaf in self.issued if leaf.serial == serial)
            self.send_revocation(leaf, f"--serial {serial}", reason)
            self.vault.revoked.add((serial, reason))

    def fetch(self, path):
        """Returns the file of the list in PEM, or None if it is not served. It must have exactly the revocations."""
        node = self.rng.choice(NODES[:2])
        status, _, der = until("the list", lambda: (answer := self.pki.get(node, path))[0] != 503 and answer)
        assert status in (200, 404), (path, status)
        if status == 200 and der not in self.lists:
            file = f"{len(self.lists)}.crl"
            Path("list.crl").write_bytes(der)
            text = run("openssl", "crl", "-inform", "DER", "-text", "-in", "list.crl")
            Path(file).write_text(text[text.index("-----BEGIN"):])
            self.lists[der] = file, set(serials(text))
        return self.lists[der][0] if status == 200 else None

    def verify(self, leaf, verifier, files):
        if (leaf, verifier, files) not in self.verdicts:
            Path("lists.pem").write_text("".join(Path(file).read_text() for file in files))
            words = (["openssl", "verify", "-crl_check", "-CAfile", "roots.pem", "-CRLfile", "lists.pem", leaf.file]
                     if verifier == "OpenSSL" else
                     ["certtool", "--verify", "--load-ca-certificate", "roots.pem", "--load-crl", "lists.pem",
                      "--infile", leaf.file])
            done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True)
            assert done.returncode == 0 or "revoked" in done.stdout + done.stderr, done
            self.verdicts[leaf, verifier, files] = done.returncode != 0
        assert self.verdicts[leaf, verifier, files] == (leaf.serial in self.revoked), (verifier, leaf, files)

    def check(self, served=True, everything=False):
        """With `served`, each key that the CA has must have a list."""
        files = {point: self.fetch(point) for point in sorted({leaf.point for leaf in self.issued})}
        current = self.fetch("/crl/pki/root.crl")
        assert current or not served
        fetched = [file for file in {*files.values(), current} if file]
        for file, listed in self.lists.values():
            assert file not in fetched or listed == set(self.revoked), (file, listed ^ set(self.revoked))
        for leaf in self.issued:
            assert files[leaf.point] or not served or leaf.signer not in self.vault.cas.values(), leaf
        sample = self.issued if everything else self.rng.sample(self.issued, min(SAMPLE, len(self.issued)))
        for leaf in {*sample, self.newest or sample[0]}:
            if files[leaf.point]:
                self.verify(leaf, "OpenSSL", (files[leaf.point],))
                self.verify(leaf, "GnuTLS", tuple(sorted(fetched)))
            if current:  # GnuTLS takes the list of any key for that of the issuer's name.
                self.verify(leaf, "GnuTLS", (current,))

    def run(self, steps):
        self.note_ca()
        self.issue()
        self.back_up()
        # Dealing the steps from a shuffled deck puts every kind of step into even a short run.
        deck = ([self.issue] * 6 + [self.revoke] * 4 + [self.delete_or_purge] * 3 + [self.new_ca_key] * 2 +
                [self.renew_ca, self.purge_ca_version, self.back_up, self.replace_ca, self.restore_vault])
        for i in range(steps):
            if i % len(deck) == 0:
                self.rng.shuffle(deck)
            print(i, deck[i % len(deck)].__name__, flush=True)
            deck[i % len(deck)]()
            self.check(everything=i == steps - 1)


def main():
    seed = int(os.environ.get("KLUIS_SEED") or random.randrange(1 << 32))
    print(f"KLUIS_SEED={seed}", flush=True)
    with Pki(*sys.argv[1:3]) as pki:
        pki.prepare()
        pki.kluis("vault update --name pki --enable-version-deletion true")
        model = Model(pki, random.Random(seed))
        model.run(int(sys.argv[3]) if sys.argv[3:] else 40)
        print(f"ok: {len(model.issued)} certificates, {len(model.revoked)} revoked, {len(model.verdicts)} verdicts")


if __name__ == "__main__":
    main()
