"""test_as_root.py KLUISD KLUIS: runs each mode of kluisd as root on the data of another user, who can still use it."""
import os
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from checked_nodes import AS_NODE, NOBODY, PIN, edit, hand_over, write  # noqa: E402
from three_nodes import PATIENCE_S, Cluster, run, until  # noqa: E402

SKIPPED = 77
IPC_LOCK = 1 << 14


def capabilities(pid):
    return int(Path(f"/proc/{pid}/status").read_text().split("CapPrm:")[1].split()[0], 16)


class OneNode(Cluster):
    def prepare(self):
        self.kluisd_path = shutil.copy(self.kluisd_path, os.getcwd())
        self.env["KLUIS_ENDPOINT"] = self.endpoint(1)
        self.kluisd("--make-ca", "ca", "--cluster", "example")
        self.kluisd("--make-seal", "seal")
        self.kluisd(*"--issue ca --name n1 --cluster example --node-id 1 --hosts 127.0.0.1".split())
        text = self.configuration(1, self.kluisd("--make-token", "token").strip()).split("[node n2]")[0]
        Path("n1.conf").write_text(text.replace("[this]\n", "[this]\nlog_to = file\nlog_file = node.log\n"))
        hand_over(".")

    def daemon(self, command, code=0, before=()):
        done = subprocess.run([*before, self.kluisd_path, *command.split(), "--config", "n1.conf"], env=self.env,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S)
        assert done.returncode == code, done
        return done

    def serve(self, command, **user):
        """Runs the node until the command has succeeded, and returns its capabilities."""
        with open("n1.log", "a") as log:
            hand_over("n1.log")
            node = self.processes[1] = subprocess.Popen([self.kluisd_path, "--config", "n1.conf"],
                                                        stdin=subprocess.DEVNULL, stdout=log, stderr=log, **user)
        until(command, lambda: node.poll() is not None or self.succeeds(command), self.last_log_lines)
        assert node.poll() is None, self.last_log_lines()
        kept = capabilities(node.pid)
        self.kill(1)
        return kept


def owners(folder="."):
    return {path.lstat().st_uid for path in Path(folder).rglob("*")}


def refuses_a_folder_of_root(c):
    os.mkdir("data-1", 0o700)
    assert "chown" in c.daemon("--init", code=4).stderr
    assert "chown" in c.daemon("--check", code=3).stderr
    os.rmdir("data-1")


def leaves_no_files_of_root(c):
    assert "running as the user nobody" in c.daemon("--init").stderr
    assert c.serve("cluster backup --file backup") == capabilities("self") & IPC_LOCK
    hand_over("backup")
    c.serve("operator export-recovery --directory .")
    assert owners() == {NOBODY}
    os.remove("data-1/lock")
    c.daemon("recover --report")
    assert owners() == {NOBODY}
    shutil.rmtree("data-1")
    c.daemon("--join")
    assert owners() == {NOBODY}
    shutil.rmtree("data-1")
    c.daemon("restore --from backup")
    assert owners() == {NOBODY}
    c.serve("vault list", **AS_NODE)


def names_files_of_root(c):
    for name in "n1.conf", "data-1/identity", "data-1/long-term-audit/records.log", "data-1/g0/log/metadata1":
        os.chmod(name, 0o600)
        os.chown(name, 0, 0)
        assert name in c.daemon("--check", code=3).stderr
        if "g0" in name:
            assert "chown" in c.daemon("", code=4).stderr
        hand_over(name)
    plain = Path("n1.conf").read_text()
    os.mkdir("logs")
    os.chmod("logs", 0o755)
    write("logs/audit.log", "")
    write("n1.conf", plain.replace("[this]\n", "[this]\naudit_file = logs/audit.log\n"))
    assert "cannot rotate audit_file" in c.daemon("--check").stdout
    edit("n1.conf", "[this]\n", "[this]\naudit_format = azure\n")
    assert "audit.log.chain" in c.daemon("--check", code=3).stderr
    shutil.rmtree("logs")
    write("n1.conf", plain)


def checks_a_backup_of_root(c):
    os.chown("backup", 0, 0)
    c.daemon("restore --check --from backup")
    os.remove("backup")


def makes_hsm_keys_for_the_node(c):
    plain = Path("n1.conf").read_text()
    write("n1.conf", plain.replace("[this]\n", "[this]\npkcs11_module = /usr/lib/softhsm/libsofthsm2.so\n"
                                   "pkcs11_token = kluis\npkcs11_pin_file = pin\n"))
    write("pin", PIN)
    write("softhsm.conf", "directories.tokendir = tokens\n")
    os.mkdir("tokens")
    c.env["SOFTHSM2_CONF"] = "softhsm.conf"
    run("softhsm2-util", "--init-token", "--free", "--label", "kluis", "--so-pin", "example-so", "--pin", PIN,
        env=c.env)
    hand_over("tokens")
    assert "created" in c.daemon("--make-hsm-keys").stdout
    assert owners() == {NOBODY}
    write("n1.conf", plain)


def refuses_if_it_must_stay_root(c):
    done = c.daemon("", code=4, before=("setpriv", "--bounding-set", "-setuid"))
    assert "run kluisd as that user" in done.stderr, done


def follows_the_files_on_a_volume(c):
    """A Kubernetes volume belongs to root and has a user's files. A bind mount can be the reverse."""
    os.chown("data-1", 0, NOBODY)
    os.chmod("data-1", 0o2770)
    os.remove("data-1/lock")
    c.daemon("recover --report")
    assert owners("data-1") == {NOBODY}
    run("chown", "-R", "0:0", "data-1", "seal")
    os.chown("data-1", NOBODY, NOBODY)
    c.serve("vault list")
    assert owners("data-1") == {0}


def main():
    if not AS_NODE:
        sys.exit(SKIPPED)
    with OneNode(*sys.argv[1:]) as c:
        c.prepare()
        refuses_a_folder_of_root(c)
        leaves_no_files_of_root(c)
        names_files_of_root(c)
        checks_a_backup_of_root(c)
        makes_hsm_keys_for_the_node(c)
        refuses_if_it_must_stay_root(c)
        follows_the_files_on_a_volume(c)


if __name__ == "__main__":
    main()
