"""Tests `kluisd --make-cluster`. The manual's pages start the nodes that it sets up.

Usage: test_make_cluster.py KLUISD
"""
import configparser
import os
import resource
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

KLUISD = os.path.abspath(sys.argv.pop(1))
DOMAIN = ["--domain", "kv.example.net"]
ONE = [*DOMAIN, "--node", "n1,west,n1.example.net"]
FIVE = [*ONE, "--node", "n2,west,192.0.2.12,n2.example.net", "--node", "n3,east,2001:db8::3",
        "--node", "n4,east,n4.example.net", "--witness", "n5,hill,n5.example.net"]


def make(folder, *words, **options):
    return subprocess.run([KLUISD, "--make-cluster", folder, *words], capture_output=True, text=True, **options)


def config(path):
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(Path(path).read_text())
    return parser


def hosts(certificate):
    return subprocess.run(["openssl", "x509", "-noout", "-ext", "subjectAltName", "-in", certificate],
                          capture_output=True, text=True, check=True).stdout


class MakeCluster(unittest.TestCase):
    def setUp(self):
        os.chdir(self.enterContext(tempfile.TemporaryDirectory()))
        self.addCleanup(os.chdir, "/")

    def test_each_node_gets_what_it_needs_and_no_more(self):
        done = make("c", *FIVE, "--hosts", "lb.example.net")
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        for name in ("n1", "n2", "n3", "n4", "n5"):
            witness = name == "n5"
            files = {"README.txt", "kluisd.conf", "ca.crt", f"{name}.crt", f"{name}.key"}
            self.assertEqual(set(os.listdir(f"c/{name}")),
                             files if witness else files | {"seal", "https.crt", "https.key"})
            self.assertEqual("lb.example.net" in hosts(f"c/{name}/{name}.crt"), not witness)
            self.assertTrue(witness or Path(f"c/{name}/seal").read_bytes() == Path("c/seal").read_bytes())
            text = Path(f"c/{name}/kluisd.conf").read_text()
            Path("moved.conf").write_text(text.replace("/etc/kluis", f"c/{name}").replace("/var/lib/kluis", name))
            os.mkdir(name, 0o700)
            subprocess.run([KLUISD, "--init", "--config", "moved.conf"], capture_output=True, check=True)
            checked = subprocess.run([KLUISD, "--check", "--config", "moved.conf"], capture_output=True, text=True)
            self.assertEqual(checked.stdout + checked.stderr, "moved.conf: ok\n")
        for path in (Path("c"), Path("c/n1"), Path("c/operator.token"), *Path("c").rglob("seal"),
                     *Path("c").rglob("*.key")):
            self.assertEqual(path.stat().st_mode & 0o077, 0, path)
        n3 = config("c/n3/kluisd.conf")
        self.assertEqual((n3["region west"]["pair"], n3["region east"]["pair"]), ("east", "west"))
        self.assertEqual(n3["this"]["listen_https"], "[2001:db8::3]:7443")
        self.assertEqual(config("c/n1/kluisd.conf")["this"]["listen_peer"], "0.0.0.0:7401")
        self.assertIn("n2.example.net", hosts("c/n2/n2.crt"))
        self.assertNotIn("n5.example.net", Path("c/env").read_text())

    def test_microsoft_names_are_configured_and_certified(self):
        for folder, words in ("without", []), ("with", ["--microsoft-names"]):
            self.assertEqual(make(folder, *ONE, *words).returncode, 0)
            cluster, names = config(f"{folder}/n1/kluisd.conf")["cluster"], hosts(f"{folder}/n1/https.crt")
            self.assertEqual(cluster.get("vault_aliases"), "vault.azure.net" if words else None)
            for name in "*.vault.azure.net", "login.microsoftonline.com", "management.azure.com", "graph.microsoft.com":
                self.assertEqual(name in names, bool(words), name)
            self.assertIn("*.vault.kv.example.net", names)

    def test_a_new_https_certificate_does_not_identify_a_node(self):
        self.assertEqual(make("c", *ONE).returncode, 0)
        subprocess.run([KLUISD, "--issue", "c/ca", "--name", "https", "--cluster", "kluis", "--node-id", "none",
                        "--hosts", "*.vault.azure.net"], capture_output=True, check=True)
        self.assertEqual(hosts("c/ca/https.crt").split("\n")[1].strip(), "DNS:*.vault.azure.net")

    def test_the_path_stays_text_in_env(self):
        folder = "it's $(touch run) `here`"
        self.assertEqual(make(folder, *ONE).returncode, 0)
        shown = subprocess.run(["sh", "-c", '. "./$1/env"; echo "$KLUIS_CA_FILE"', "sh", folder],
                               capture_output=True, text=True)
        self.assertEqual(shown.stdout, f"{os.getcwd()}/{folder}/ca/ca.crt\n")
        self.assertEqual(os.listdir(), [folder])

    def test_the_token_in_env_yields_to_a_login(self):
        self.assertEqual(make("c", *ONE).returncode, 0)
        subprocess.run(["sh", "-ec", '. c/env; test "$KLUIS_TOKEN_FILE" = "$KLUIS_TOKEN_FALLBACK"; '
                        'test "$KLUIS_TOKEN_FILE" -ef c/operator.token'], check=True)

    def test_a_layout_without_failover_gets_a_warning(self):
        done = make("c", *FIVE[:-2])
        self.assertEqual(done.returncode, 0)
        self.assertIn("add a witness", done.stderr)
        self.assertIn("odd number", done.stderr)

    def test_bad_input_is_named_and_writes_nothing(self):
        third = ["--node", "n6,north,n6.example.net"]
        for words, expected in (
                (DOMAIN, "needs --node"),
                (ONE[2:], "needs --domain"),
                ([*ONE[2:], "--domain", "kv.example.net\nrsa1_5 = yes"], "give a DNS name"),
                ([*ONE, "--node", "n2,west"], "give NAME,REGION,HOST"),
                ([*ONE, "--node", "../n2,west,b"], "must begin with a letter"),
                ([*ONE, "--node", "seal,west,b"], "used for files"),
                ([*ONE, "--node", "n1,west,b"], "another node has this name"),
                ([*ONE, "--node", "n2,west,N1.example.net"], "another node has this host"),
                ([*ONE, "--node", "n2,west,b:7400"], "without a port"),
                ([*ONE, "--node", "n2,west,192.0.2.300"], "DNS name or an IP address"),
                ([*ONE, "--node", "n2,west,127.0.0.2"], "loopback address"),
                ([*ONE, "--node", "n2,west,localhost"], "cannot have one at localhost"),
                ([*ONE, "--witness", "n2,west,b"], "region of its own"),
                ([*ONE, "n2,west,b"], "give --node before each node"),
                ([*ONE, "--cluster", "Prod"], "--cluster Prod"),
                ([*ONE, "--hosts", ",".join(f"h{i}" for i in range(40))], "1 to 32 host"),
                ([*DOMAIN, *(f"--node=n{i},west,h{i}" for i in range(33))], "at most 32 nodes"),
                ([*FIVE, *third], "--pair REGION,REGION"),
                ([*FIVE, "--pair", "west,hill"], "two different regions"),
                ([*FIVE, *third, "--pair", "west,east", "--pair", "north,east"], "east already has a pair")):
            with self.subTest(expected):
                done = make("c", *words)
                self.assertIn(done.returncode, (2, 3))
                self.assertIn(expected, done.stderr)
                self.assertEqual(os.listdir(), [])

    def test_an_existing_folder_is_left_alone(self):
        self.assertEqual(make("c", *ONE).returncode, 0)
        seal = Path("c/seal").read_bytes()
        self.assertIn("c already exists", make("c", *ONE).stderr)
        self.assertEqual(Path("c/seal").read_bytes(), seal)

    def test_a_failed_write_leaves_nothing_behind(self):
        def small_files():  # The keys and certificates fit, and a configuration does not.
            signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
            resource.setrlimit(resource.RLIMIT_FSIZE, (1100, 1100))

        make("c")  # A coverage build creates its file of counters in the first run, which the limit would truncate.
        done = make("c", *FIVE, preexec_fn=small_files)
        self.assertEqual(done.returncode, 3)
        self.assertIn("kluisd.conf", done.stderr)
        self.assertEqual(os.listdir(), [])


unittest.main()
