"""Runs three nodes without privileges, each with files and an HSM of its own, for the tests of their self-checks."""
import contextlib
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from signing import sign
from three_nodes import DOMAIN, NODES, STEADY_LEADER, Cluster, free_ports, run, until

NOBODY = 65534
AS_NODE = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}
PIN = "example-pin"
HTTPS_NAMES = ", ".join(f"DNS:{name}.{DOMAIN}" for name in ("*.vault", "management", "login", "graph"))
SET_PIN = """
import ctypes, sys
old, new = (pin.encode() for pin in sys.argv[1:])
hsm, number = ctypes.CDLL("/usr/lib/softhsm/libsofthsm2.so"), ctypes.c_ulong
slots, session, read_write = (number * 8)(), number(), number(6)
assert hsm.C_Initialize(None) == 0 and hsm.C_GetSlotList(1, slots, ctypes.byref(number(8))) == 0
assert hsm.C_OpenSession(number(slots[0]), read_write, None, None, ctypes.byref(session)) == 0
assert hsm.C_SetPIN(session, old, number(len(old)), new, number(len(new))) == 0
"""


def hand_over(*paths):
    """Gives files to the nodes' user. Files of a running node may vanish meanwhile."""
    if AS_NODE:
        os.chmod(tempfile.gettempdir(), os.stat(tempfile.gettempdir()).st_mode | 0o011)  # tests/run makes it private.
        subprocess.run(["chown", "-Rf", f"{NOBODY}:{NOBODY}", *paths])


def write(path, text):
    """Replaces a private file of a node atomically."""
    new = Path(f"{path}.new")
    new.write_text(text)
    new.chmod(0o600)
    hand_over(new)
    new.replace(path)


def edit(path, old, new):
    text = Path(path).read_text()
    assert old in text, f"{path} lacks {old}"
    write(path, text.replace(old, new))


def issue(name, names, days, issuer="ca/ca", chain=""):
    """Replaces NAME.crt with a certificate that ends after `days`."""
    write(f"{name}.crt", sign(name, issuer, f"subjectAltName = {names}\n", (-2, days)) + chain)


def node_names(n):
    return f"URI:kluis:node:example:{n}, IP:127.0.0.1"


class CheckedCluster(Cluster):
    """Node N has its files in the folder nN. Its PKCS#11 module, tests/lib/faulty_token.c, counts its logins there."""

    cluster_settings = "test_cluster = yes\n" + STEADY_LEADER

    def __init__(self, kluisd, kluis, module):
        super().__init__(kluisd, kluis)
        self.kluisd_path = shutil.copy(self.kluisd_path, self.directory.name)
        self.module = os.path.realpath(module)
        for n, port in zip(NODES, free_ports(len(NODES))):
            self.ports[n]["metrics"] = port

    def configuration(self, n, token_sha256):
        """Also creates the files that the configuration names."""
        if n == 1:
            self.kluisd("--make-seal", "geography")
        for folder in "tokens", "audit", "log":
            Path(f"n{n}/{folder}").mkdir(parents=True)
        for file in "seal", "geography", "ca/ca.crt":
            shutil.copy(file, f"n{n}")
        shutil.copy(self.module, f"n{n}/module.so")
        issue(f"n{n}/https", HTTPS_NAMES, 200)
        write(f"n{n}/pin", PIN)
        write(f"n{n}/softhsm.conf", f"directories.tokendir = n{n}/tokens\n")
        text = super().configuration(n, token_sha256).replace("ca/ca.crt", f"n{n}/ca.crt")
        return text.replace("seal_file = seal\n", f"""seal_file = n{n}/seal
geography_key_file = n{n}/geography
https_cert_file = n{n}/https.crt
https_key_file = n{n}/https.key
audit_file = n{n}/audit/audit.log
audit_format = azure
log_to = file
log_file = n{n}/log/node.log
listen_metrics = 127.0.0.1:{self.ports[n]['metrics']}
pkcs11_module = n{n}/module.so
pkcs11_token = kluis
pkcs11_pin_file = n{n}/pin
""")

    def node_env(self, n):
        return dict(self.env, SOFTHSM2_CONF=f"n{n}/softhsm.conf", FAULTY_TOKEN=f"n{n}")

    def daemon(self, n, *words):
        """Runs kluisd, which may fail, with the configuration and the environment of a node."""
        return subprocess.run([self.kluisd_path, *words, "--config", f"n{n}.conf"], env=self.node_env(n),
                              capture_output=True, text=True)

    def new_hsm(self, n, *options):
        """Gives the node an HSM with new keys, and returns the completed kluisd."""
        shutil.rmtree(f"n{n}/tokens")
        os.mkdir(f"n{n}/tokens")
        run("softhsm2-util", "--init-token", "--free", "--label", "kluis", "--so-pin", "example-so", "--pin", PIN,
            env=self.node_env(n))
        hand_over(f"n{n}")
        done = self.daemon(n, "--make-hsm-keys", *options)
        assert done.returncode == 0, done.stderr
        hand_over(f"n{n}")
        return done

    def change_pin(self, n, pin):
        """Changes the PIN in the node's HSM, for which SoftHSM has no command."""
        run(sys.executable, "-c", SET_PIN, PIN, pin, env=self.node_env(n))
        hand_over(f"n{n}")

    def clone_hsm(self, n):
        """Gives the node an HSM with the cluster's keys."""
        if not Path("tokens").exists():
            self.new_hsm(n)
            shutil.copytree(f"n{n}/tokens", "tokens")
        # A running node can create lock files in its folder, so the folders are exchanged as a whole.
        spare = tempfile.mkdtemp(dir=".")
        hand_over(shutil.copytree("tokens", f"{spare}/new"))
        with contextlib.suppress(FileNotFoundError):
            os.rename(f"n{n}/tokens", f"{spare}/old")
        os.rename(f"{spare}/new", f"n{n}/tokens")

    def start(self, n):
        if not Path(f"n{n}.log").exists():
            self.clone_hsm(n)
            hand_over(".")
        with open(f"n{n}.log", "a") as log:
            self.processes[n] = subprocess.Popen([self.kluisd_path, "--config", f"n{n}.conf"], env=self.node_env(n),
                                                 stdin=subprocess.DEVNULL, stdout=log, stderr=log, **AS_NODE)

    def reload(self, n):
        return subprocess.run([self.kluisd_path, "--reload", str(self.processes[n].pid)], capture_output=True,
                              text=True)

    def reseal_to_hsm(self, options=""):
        """First gives the nodes a new backup key, as the manual asks."""
        key = os.urandom(32).hex()
        for n in NODES:
            Path(f"n{n}/geography").write_text(key + "\n")
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))
        return self.attempt(f"operator reseal --provider pkcs11 --proof-file proof {options}")

    def health(self):
        return self.attempt("cluster status --query health").stdout.strip()

    def await_health(self, text="all is well"):
        until(f"the health to include '{text}'", lambda: text in self.health(), self.health)

    def restart_findings(self):
        """Returns the result and the message of the check `restart` for each node that has not passed it."""
        return {node: (finding["result"], finding["message"])
                for finding in json.loads(self.attempt("cluster check -o json").stdout)
                if finding["check"] == "restart" for node in finding["nodes"]}

    def probe(self, n, path="/readyz"):
        """Returns the status and the text from the metrics port, or status 0 if that is closed."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[n]["metrics"], timeout=10)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError:
            return 0, ""
        finally:
            connection.close()
