"""test_rebuild.py KLUISD KLUIS [TEST...]: rebuilds a lost cluster, and restores a vault through a temporary node."""
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import time
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import await_stored_regions, stamp  # noqa: E402
from three_nodes import DOMAIN, NODES, Cluster, free_ports, until  # noqa: E402

KLUISD, KLUIS = (os.path.realpath(sys.argv.pop(1)) for _ in range(2))
THREE = [f"--node=n{n},west,127.0.0.1{n}" for n in NODES]
FIVE = ["--witness=n1,hill,127.0.0.11", "--node=n2,west,127.0.0.12", "--node=n3,west,127.0.0.13",
        "--node=n4,east,127.0.0.14", "--node=n5,east,127.0.0.15"]
FROM = ["--restore-from", "all.cluster", "--seal", "seal"]
EXIT_DUPLICATE = 8


def kluisd(*words, stdin=""):
    return subprocess.run([KLUISD, *words], input=stdin, capture_output=True, text=True, timeout=120)


def edit(path, old, new):
    Path(path).write_text(Path(path).read_text().replace(old, new))


class Case(unittest.TestCase):
    def setUp(self):
        self.c = self.enterContext(Cluster(KLUISD, KLUIS))

    def healthy(self):
        def status():
            return self.c.attempt("cluster status").stdout
        until("a healthy cluster", lambda: "all is well" in status(), lambda: f"{status()} {self.c.last_log_lines()}")

    def add_vault(self, name, *words):
        self.c.kluis(f"vault create --name {name}", *words)
        self.c.kluis(f"secret set --vault-name {name} --name db --value of-{name}")

    def has_vault(self, name):
        self.assertEqual(self.c.kluis(f"secret show --vault-name {name} --name db")["value"], f"of-{name}")

    def kill_all(self):
        for n in list(self.c.processes):
            self.c.kill(n)

    def make(self, folder, *words, stdin=""):
        """Runs --make-cluster, moves its nodes to free ports, and points the client at them."""
        done = kluisd("--make-cluster", folder, *words, stdin=stdin)
        self.assertEqual(done.returncode, 0, done.stderr)
        for old, new in zip((7400, 7401, 7402, 7443, 7490), free_ports(5)):
            for path in *Path(folder).glob("*/kluisd.conf"), f"{folder}/env":
                edit(path, f":{old}", f":{new}")
        self.use(folder)
        return done

    def use(self, folder):
        self.c.env.update(re.findall(r"export (\w+)='?([^'\n]*)", Path(folder, "env").read_text()))

    def start(self, node):
        name = str(node).replace("/", "-")
        shutil.copy(f"{node}/kluisd.conf", f"n{name}.conf")
        self.c.start(name)

    def install(self, folder, stdin=""):
        """Follows the README.txt of each node, the last node first."""
        for note in sorted(Path(folder).glob("*/README.txt"), reverse=True):
            done = kluisd(*shlex.split(re.search(r"^  kluisd (.*)", note.read_text(), re.M)[1]), stdin=stdin)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertNotIn("warning", done.stderr)
            self.start(note.parent)

    def old_cluster(self, nodes, *edits):
        self.make("old", "--domain", DOMAIN, "--microsoft-names", "--cluster", "prod", *nodes)
        for config in Path("old").glob("*/kluisd.conf"):
            for old, new in (("rights = *", "rights = *, vaults/purge"), *edits):
                edit(config, old, new)
        self.install("old")
        until("the feature level to rise", lambda: self.c.succeeds("vault list-moves"))
        self.healthy()
        shutil.copy("old/seal", "seal")

    def back_up(self):
        await_stored_regions()
        until("a backup", lambda: self.c.succeeds("cluster backup --file all.cluster"))

    def nodes(self):
        return {node["name"]: node["nodeId"] for node in self.c.kluis("cluster status")["nodes"]}


class Joining(Case):
    def join(self, n):
        self.c.kluisd("--join", "--config", f"n{n}.conf")
        self.c.start(n)

    def lose_and_restore(self, kept_as):
        self.kill_all()
        for n in NODES:
            os.rename(f"data-{n}", f"{kept_as}-{n}")
        self.c.kluisd("restore", "--config", "n1.conf", "--from", "all.cluster")
        Path("n1.log").unlink()
        self.c.start(1)

    def is_rejected(self, n=2):
        self.c.start(n)
        self.assertEqual(until(f"node {n} to exit", self.c.processes[n].poll), EXIT_DUPLICATE)
        self.assertNotIn("data directory registered", Path("n1.log").read_text())
        shutil.rmtree(f"data-{n}")

    def test_a_node_that_is_newer_than_the_backup(self):
        c = self.c
        c.create()
        self.back_up()
        c.ports[4] = dict(zip(c.ports[1], free_ports(3)))
        client, peer = c.endpoint(4), f"127.0.0.1:{c.ports[4]['peer']}"
        section = f"[node n4]\nid = 4\nregion = west\nclient_address = {client}\npeer_address = {peer}\n"
        Path("n4.conf").write_text(c.configuration(4, re.search("sha256 = (.*)", Path("n1.conf").read_text())[1]))
        for n in *NODES, 4:
            edit(f"n{n}.conf", "[node n1]", section + "[node n1]")
        c.kluisd("--issue", "ca", "--name", "n4", "--cluster", "example", "--node-id", "4", "--hosts", "127.0.0.1")
        self.join(4)
        c.kluis(f"cluster add-node --node-id 4 --name n4 --region west --client-address {client} --peer-address {peer}")
        until("node 4 to apply its registration", lambda: "seal unsealed" in Path("n4.log").read_text())

        edit("n1.conf", "id = 4\nregion = west", "id = 4\nregion = typo")  # The restore must not store this.
        self.lose_and_restore("original")
        self.is_rejected(4)
        c.restart(1, "typo", "west")
        for n in 2, 3, 4:
            self.join(n)
        self.healthy()
        c.kluis("cluster replace-node --node-id 4")

    def test_only_an_empty_directory_is_admitted_and_only_once(self):
        self.c.create()
        self.add_vault("team")
        self.back_up()
        self.lose_and_restore("original")
        for n in 2, 3:  # The released procedure.
            self.join(n)
            self.c.kluis(f"cluster replace-node --node-id {n}")
        self.healthy()

        self.lose_and_restore("sibling")
        for kept in "original-2", "sibling-2":
            os.rename(kept, "data-2")
            self.is_rejected()
        self.c.kluisd("--init", "--config", "n2.conf")
        self.is_rejected()
        self.join(2)
        self.join(3)
        self.healthy()
        self.has_vault("team")
        self.c.kluis("cluster replace-node --node-id 2")

        self.c.kill(3)
        shutil.rmtree("data-3")
        self.join(3)
        time.sleep(4)  # The node tries to connect every second.
        self.assertNotIn("all is well", self.c.attempt("cluster status").stdout)
        self.c.kluis("cluster replace-node --node-id 3")
        self.healthy()


class Prepared(Case):
    def test_five_nodes_return_from_the_backup_and_the_seal(self):
        self.old_cluster(FIVE, ("[cluster]", "[cluster]\nrsa1_5 = yes\nfailback_after = 1s"),
                         ("[region east]", "[region east]\nshards = 2"))
        for region in "west", "east":
            self.add_vault(region, "--location", region)
        self.back_up()
        self.kill_all()
        os.rename("old/operator.token", "earlier.token")
        shutil.rmtree("old")

        for words, expected in (
                ([*FROM, *FIVE[:3]], "region east holds vaults"),
                ([*FROM, *FIVE, "--node=n6,north,127.0.0.16"], "no region north"),
                (FROM, "--witness n1,hill,127.0.0.11"),  # The old nodes did not use the standard ports.
                ([*FROM, *FIVE, "--domain", "other.test"], "omit --domain"),
                ([*FROM, *FIVE, "--pair", "west,east"], "omit --geography and --pair"),
                ([*FROM, *FIVE, "--to", "2027-01-01T00:00Z"], "archive"),
                ([*FROM, *FIVE, "--temporary"], "omit --node"),
                ([*FROM[:2], *FIVE], "--seal FILE"),
                ([*FROM[:3], "wrong", *FIVE], "cannot decrypt"),
                (["--restore-from", "cut", *FROM[2:], *FIVE], "cut: "),
                ([*FROM[2:], *FIVE, "--domain", DOMAIN], "need --restore-from")):
            with self.subTest(expected):
                kluisd("--make-seal", "wrong")
                Path("cut").write_bytes(Path("all.cluster").read_bytes()[:-10])
                done = kluisd("--make-cluster", "new", *words)
                self.assertIn(expected, done.stderr)
                self.assertIn(done.returncode, (2, 3))
                self.assertFalse(Path("new").exists())

        self.make("new", *FROM, *reversed(FIVE))
        os.remove("all.cluster")
        self.assertFalse(Path("new/n1/seal").exists())
        for config in Path("new").glob("*/kluisd.conf"):
            text, enabled = re.subn(r"^#(?=\[principal operator|token_sha|rights)", "", config.read_text(), flags=re.M)
            self.assertEqual(enabled, 3)
            config.write_text(text)
        self.install("new")
        self.healthy()
        self.assertEqual(self.nodes(), {f"n{n}": n for n in range(1, 6)})
        for config in Path("new").glob("*/kluisd.conf"):
            done = kluisd("--check", "--config", config)
            self.assertEqual(done.stdout + done.stderr, f"{config}: ok\n")
        self.c.kill("new-n5")  # This node restored the backup.
        self.c.env["KLUIS_TOKEN_FILE"] = "earlier.token"
        for region in "west", "east":
            self.has_vault(region)

    def test_other_nodes_and_a_seal_of_shares(self):
        self.old_cluster(THREE)
        self.add_vault("team")
        self.c.kluisd("--make-shares", "shares", "--shares", "2", "--threshold", "2")
        Path("proof").touch(0o600)
        Path("proof").write_text(self.c.kluisd("--operator-token", "seal"))
        self.c.kluis("operator reseal --provider shares --directory shares --proof-file proof")
        self.back_up()
        self.kill_all()
        shares = "".join(Path(f"shares/share-{i}").read_text() for i in (1, 2))
        self.assertIn("--seal is not used", self.make("wrong", *FROM, *THREE, stdin=shares).stderr)
        self.assertEqual(list(Path("wrong").glob("**/seal")), [])
        self.make("new", *FROM[:2], "--node=a,west,127.0.0.21", THREE[1], "--node=b,west,127.0.0.22", stdin=shares)
        self.install("new", stdin=shares)

        def unsealed():
            for i in 1, 2:
                self.c.attempt(f"operator unseal --file shares/share-{i}")
            return "all is well" in self.c.attempt("cluster status").stdout
        until("the nodes to be unsealed", unsealed, self.c.last_log_lines)
        self.assertEqual(self.nodes(), {"a": 4, "n2": 2, "b": 5})
        self.has_vault("team")


class Temporary(Case):
    def test_a_purged_vault_returns_while_the_cluster_runs(self):
        self.old_cluster(FIVE)
        await_stored_regions()
        os.mkdir("archive")
        archiver = self.enterContext(subprocess.Popen([KLUIS, "archive", "run", "--to", "archive"], env=self.c.env))
        self.addCleanup(archiver.kill)
        until("a chain", lambda: self.c.succeeds("archive list --from archive"))
        self.add_vault("team", "--location", "east")
        app = self.c.kluis("principal create --name app")
        time.sleep(0.5)
        before = stamp(time.time())
        time.sleep(0.5)
        self.c.kluis("vault delete --name team")
        self.c.kluis("vault purge --name team")
        until("the purge to be archived", lambda: self.c.kluis("archive list --from archive")[-1]["until"] > before)

        self.make("past", "--restore-from", "archive", "--to", before, *FROM[2:], "--temporary")
        self.start("past/temporary")
        until("the temporary node", lambda: self.c.succeeds("health"), self.c.last_log_lines)
        self.assertEqual(list(self.nodes()), ["temporary"])
        self.c.kluis("vault backup --name team --file team.vault")
        env = dict(self.c.env, KLUIS_TOKEN_FILE="", XDG_CONFIG_HOME=os.path.abspath("sessions"))
        login = f"login --service-principal -u {app['appId']} --password={app['password']}"
        until("a login", lambda: self.c.attempt(login, env).returncode == 0)
        Path("app.token").write_text(re.search(r"eyJ[\w.-]+", Path("sessions/kluis/session").read_text())[0])
        self.assertTrue(self.c.succeeds("whoami --token-file app.token"))
        self.use("old")
        self.assertIn("UNAUTHENTICATED", self.c.attempt("whoami --token-file app.token").stderr)
        self.c.kluis("vault restore --file team.vault --with-access")
        self.has_vault("team")
        self.healthy()

    def test_it_stays_isolated_with_the_files_of_a_real_node(self):
        c, day_s = self.c, 0.5
        c.cluster_settings = f"test_cluster = yes\nday_ms = {int(day_s * 1000)}\n"
        c.create()
        self.add_vault("team", "--retention-days", "7")
        self.back_up()
        self.kill_all()
        shutil.rmtree("data-1")
        traps = [self.enterContext(socket.create_server(("127.0.0.1", port)))
                 for port in (c.ports[1]["peer"], *c.ports[2].values(), *c.ports[3].values())]
        hook = f"https://127.0.0.1:{c.ports[2]['https']}"
        Path("program").touch(0o700)
        Path("program").write_text('#!/bin/sh\n: >"$0.ran"\n')
        edit("n1.conf", "[this]", f"[this]\nbackup_command = {os.getcwd()}/program\nwebhook_destinations = {hook}")
        shutil.copy("n1.conf", "whole.conf")
        restore = "restore", "--temporary", "--config", "n1.conf", "--from", "all.cluster"
        self.assertIn("must list no other node", kluisd(*restore).stderr)
        Path("n1.conf").write_text(Path("n1.conf").read_text().split("[node n2]")[0])
        c.kluisd(*restore)
        self.assertIn("must list no other node", kluisd("--config", "whole.conf").stderr)

        c.env["KLUIS_ENDPOINT"] = c.endpoint(1)
        for _ in range(2):
            c.restart(1)
            until("the temporary node", lambda: c.succeeds("vault list"), c.last_log_lines)
        c.kluisd("--reload", str(c.processes[1].pid))
        self.assertIn("temporary", c.attempt(f"cluster add-node --node-id 9 --name n9 --region west --client-address "
                                             f"{c.endpoint(2)} --peer-address {c.endpoint(3)}").stderr)
        self.assertIn("webhook_destinations",
                      c.attempt(f"webhook create --vault-name team --name h --url {hook}/").stderr)
        c.kluis("vault schedule-backup --name team --every 1h --first", time.strftime("%FT%TZ", time.gmtime()))
        c.kluis("key create --vault-name team --name k --kty EC")
        c.kluis("key rotation-policy update --vault-name team --name k --value",
                '{"lifetimeActions": [{"trigger": {"timeAfterCreate": "P7D"}, "action": {"type": "Rotate"}}]}')
        c.kluis("secret delete --vault-name team --name db")
        time.sleep(12 * day_s)
        self.assertEqual(len(c.kluis("key list-versions --vault-name team --name k")), 1)
        self.assertEqual(len(c.kluis("secret list-deleted --vault-name team")), 1)
        self.assertEqual(list(Path().glob("*.ran")), [])
        for trap in traps:
            trap.setblocking(False)
            self.assertRaises(BlockingIOError, trap.accept)


unittest.main()
