"""seals.py KLUISD KLUIS: restarts clusters whose seal is in a TPM or in a PKCS#11 token. Start it with tests/seals/run.

Each case reads a secret after a restart of all nodes, and checks that a node without the right device cannot unseal.
"""
import os
import socket
import subprocess
import sys
import sysconfig
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster"))
from three_nodes import NODES, Cluster, free_ports, run, until  # noqa: E402

LIBRARIES = Path("/usr/lib", sysconfig.get_config_var("MULTIARCH"))
PIN, SO_PIN = "test-pin", "87654321"


class Tpm:
    """Runs swtpm. Its state is in a folder, so that it survives a restart as that of a real TPM does."""

    def __init__(self, folder):
        self.folder = folder
        self.port = next(port for port in iter(lambda: free_ports(2), None) if port[1] == port[0] + 1)[0]
        self.address = f"swtpm:host=127.0.0.1,port={self.port}"
        os.makedirs(folder, exist_ok=True)
        self.start()

    def start(self):
        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        self.process = subprocess.Popen(
            ["swtpm", "socket", "--tpm2", "--tpmstate", f"dir={self.folder}", "--flags", "not-need-init,startup-clear",
             "--server", f"type=tcp,port={self.port}", "--ctrl", f"type=tcp,port={self.port + 1}"])
        until("swtpm to listen", listens)

    def stop(self):
        run("tpm2_shutdown", "--clear", "--tcti", self.address)
        self.process.terminate()
        self.process.wait()


class Sealed(Cluster):
    """The nodes get more settings, and the environment variables of the command line."""

    settings = ""

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace("[this]\n", f"[this]\n{self.settings}")

    def start(self, n):
        super().start(n, env=self.env)

    def create_with_secret(self):
        self.create()
        self.kluis("vault create --name team")
        self.kluis("secret set --vault-name team --name db --value s3cret")

    def kill_all(self):
        for n in NODES:
            self.kill(n)

    def await_state(self, n, state):
        def status():
            done = self.attempt(f"operator seal-status --endpoint {self.endpoint(n)} -o table")
            return done.stdout + done.stderr

        until(f"node {n} to be {state}", lambda: any({f"n{n}", state} <= set(line.split())
                                                     for line in status().splitlines()), status)

    def check_start(self, old, new):
        """Starts all nodes, after replacing a text in their configurations, and reads the secret."""
        for n in NODES:
            self.restart(n, old, new.format(n=n))
        for n in NODES:
            self.await_state(n, "unsealed")
        until("the secret", lambda: "s3cret" in self.attempt("secret show --vault-name team --name db").stdout)

    def use_module(self, module, token):
        Path("pin").write_text(PIN)
        os.chmod("pin", 0o600)
        self.settings = (f"pkcs11_module = {LIBRARIES / module}\npkcs11_token = {token}\npkcs11_pin_file = pin\n"
                         "pkcs11_wrap_key = off\n")

    def make_keys(self):
        run(self.kluisd_path, "--make-hsm-keys", "--config", "n1.conf", env=self.env)

    def check_hsm_seal(self):
        Path("proof").write_text(self.kluisd("--operator-token", "seal"))
        self.kluis("operator reseal --provider pkcs11 --proof-file proof")
        self.kill_all()
        os.remove("seal")
        self.check_start("seal_file = seal", "seal_file = off")
        self.restart(1, "pkcs11_token = ", "pkcs11_token = no ")
        until("the node to miss its token", lambda: "no token" in Path("n1.log").read_text())
        self.await_state(1, "sealed")


def systemd_credential(cluster):
    """Follows seal.md. No service manager runs here, so systemd-creds decrypts the credential in its place."""
    def decrypt(n, tpm):
        return subprocess.run(["systemd-creds", "decrypt", f"--tpm2-device={tpm.address}", "--name=seal",
                               f"seal-{n}.cred", f"credential-{n}"], capture_output=True, umask=0o277).returncode == 0

    tpms = {n: Tpm(f"tpm-{n}") for n in NODES}
    cluster.create_with_secret()
    cluster.kill_all()
    for n, tpm in tpms.items():
        run("systemd-creds", "encrypt", f"--tpm2-device={tpm.address}", "--with-key=tpm2", "--name=seal", "seal",
            f"seal-{n}.cred")
        tpm.stop()
        tpm.start()
    os.remove("seal")
    assert not decrypt(1, tpms[2])
    assert all(decrypt(n, tpm) for n, tpm in tpms.items())
    cluster.check_start("seal_file = seal", "seal_file = credential-{n}")
    # PCR 7 changes with the machine's Secure Boot settings.
    os.remove("credential-1")
    run("tpm2_pcrextend", "--tcti", tpms[1].address, f"7:sha256={'1' * 64}")
    assert not decrypt(1, tpms[1])


def nss(cluster):
    """NSS needs an argument of its own to initialise, which p11-kit supplies."""
    cluster.use_module("p11-kit-proxy.so", "NSS Certificate DB")
    os.mkdir("nss")
    run("certutil", "-N", "-d", "sql:nss", "-f", "pin")
    Path("/usr/share/p11-kit/modules/nss.module").write_text(
        f"module: {LIBRARIES}/libsoftokn3.so\nx-init-reserved: configdir='sql:{os.getcwd()}/nss'\n")
    cluster.create_with_secret()
    cluster.make_keys()
    cluster.check_hsm_seal()


def opencryptoki(cluster):
    def configure(*words, label=""):
        subprocess.run(["pkcsconf", "-c", "0", *words], input=label, text=True, check=True, stdout=subprocess.DEVNULL)

    Path("/etc/opencryptoki/opencryptoki.conf").write_text(
        "version opencryptoki-3.1\nslot 0\n{\nstdll = libpkcs11_sw.so\n}\n")
    for folder in "/run/lock/opencryptoki/swtok", "/var/lib/opencryptoki/swtok/TOK_OBJ":
        os.makedirs(folder)
    run("chgrp", "-R", "pkcs11", "/run/lock/opencryptoki", "/var/lib/opencryptoki")
    subprocess.run(["pkcsslotd"], check=True)
    configure("-I", "-S", SO_PIN, label="kluis\n")
    configure("-u", "-S", SO_PIN, "-n", PIN)
    cluster.use_module("pkcs11/libopencryptoki.so", "kluis")
    cluster.create_with_secret()
    cluster.make_keys()
    cluster.check_hsm_seal()


def tpm2_pkcs11(cluster):
    """The module can neither import nor export an AES key, so the nodes share one TPM through a resource manager."""
    tpm, manager = Tpm("tpm"), "tabrmd:bus_type=session"
    bus = run("dbus-daemon", "--session", "--fork", "--print-address").strip()
    os.mkdir("store")
    cluster.env.update(DBUS_SESSION_BUS_ADDRESS=bus, TPM2_PKCS11_STORE="store", TPM2_PKCS11_TCTI=manager,
                       TPM2TOOLS_TCTI=manager)
    subprocess.Popen(["tpm2-abrmd", "--allow-root", "--session", f"--tcti={tpm.address}"], env=cluster.env)
    until("the resource manager",
          lambda: subprocess.run(["tpm2_getrandom", "1"], env=cluster.env, capture_output=True).returncode == 0)
    for command in ("init", f"addtoken --pid 1 --label kluis --sopin {SO_PIN} --userpin {PIN}",
                    f"addkey --label kluis --key-label kluis-seal --userpin {PIN} --algorithm aes256"):
        run("tpm2_ptool", *command.split(), env=cluster.env)
    cluster.use_module("libtpm2_pkcs11.so.1", "kluis")
    cluster.create_with_secret()
    cluster.check_hsm_seal()


PROGRAMS = [os.path.realpath(path) for path in sys.argv[1:3]]
for case in systemd_credential, nss, opencryptoki, tpm2_pkcs11:
    with Sealed(*PROGRAMS) as nodes:
        case(nodes)
    print(f"ok {case.__name__}", flush=True)
