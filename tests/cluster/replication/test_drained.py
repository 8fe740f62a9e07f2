"""Tests that a drained node serves when only a witness and sealed nodes are left, and that it hands over afterwards.

Usage: test_drained.py KLUISD KLUIS
"""
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from replication.test_emergency import Sites  # noqa: E402
from three_nodes import PATIENCE_S, free_ports, until  # noqa: E402

CONFLICT, FORBIDDEN = 4, 5
SEAL, WRONG_SEAL = "seal_file = seal", "seal_file = wrong"


def await_status(c, *texts):
    def agrees():
        status = c.attempt("cluster status --timeout 3", c.env).stdout
        return all(text in status for text in texts)

    until(f"the status {texts}", agrees)


def await_writes(c):
    for vault in "west", "east":
        write = f"secret set --vault-name {vault} --name db --value next --timeout 5"
        until(f"a write to {vault}", lambda: c.attempt(write, c.as_service(1, 2)).returncode == 0)


def await_leader(c, n):
    until(f"n{n} to lead", lambda: all(f'kluis_raft_is_leader{{group="{group}"}} 1' in c.monitor(n, "/metrics")[1]
                                       for group in range(3)))


def await_refusal(c, command):
    """Every attempt must be refused. While a voter lags, the refusal names the missing majority instead."""
    def names_the_sealed_node():
        refused = c.attempt(f"cluster {command} --node-id 2", c.env)
        assert refused.returncode == CONFLICT and "unseal" in refused.stderr, refused
        if "no majority" in refused.stderr:
            return False
        assert "do not count" in refused.stderr, refused
        return True

    until(f"the refusal of {command}", names_the_sealed_node)


def check_wait_without_permission(c):
    """A caller that may change the cluster but not read its status gets an error instead of an endless wait."""
    digest = c.kluisd("--make-token", "admin").strip()
    section = f"[principal admin]\ntoken_sha256 = {digest}\nrights = cluster/admin\n"
    for n in c.regions:
        c.restart(n, "[region west]", section + "[region west]")

    def fails_to_wait(command):
        done = subprocess.run([c.kluis_path, *command.split(), "--token-file", "admin"], stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, env=c.env, timeout=PATIENCE_S)
        return done.returncode == FORBIDDEN and "cluster/read" in done.stderr and "waiting failed" in done.stderr

    for command in "cluster drain-node --node-id 2", "cluster upgrade":
        until(f"{command} to name the permission", lambda: fails_to_wait(command))
        until(f"{command} --no-wait", lambda: c.succeeds(f"{command} --no-wait --token-file admin"))


def check_revocation_during_wait(c):
    """The wait for a node that never starts ends when the caller's principal is deleted."""
    client, peer = free_ports(2)
    command = (f"cluster add-node --node-id 4 --name n4 --region west --client-address 127.0.0.1:{client} "
               f"--peer-address 127.0.0.1:{peer}")
    progress = Path("progress")
    with progress.open("w") as out, subprocess.Popen([c.kluis_path, *command.split()], stdin=subprocess.DEVNULL,
                                                     stderr=out, env=c.as_service(1, 2)) as waiting:
        try:
            until("the wait to begin", lambda: "n4 is not connected" in progress.read_text(), progress.read_text)
            c.kluis(f"principal delete --id {c.service['appId']}")
            until("the wait to end", lambda: waiting.poll() is not None, progress.read_text)
        finally:
            waiting.kill()
    assert waiting.returncode == FORBIDDEN and "waiting failed" in progress.read_text(), progress.read_text()


def main():
    with Sites(sys.argv[1:3], witness=True) as c:
        c.create()
        c.kluisd("--make-seal", "wrong")
        until("the drain", lambda: c.succeeds("cluster drain-node --node-id 2"))
        c.kill(1)
        await_writes(c)
        await_leader(c, 2)
        transfers = c.log(2).count("handing leadership over")
        time.sleep(4)  # Ten election timeouts.
        assert c.log(2).count("handing leadership over") == transfers, c.log(2)

        c.restart(1, SEAL, WRONG_SEAL)
        c.restart(2, SEAL, WRONG_SEAL)
        await_status(c, "no keys for the vaults of west and east", "n1 and n2 are sealed")
        c.restart(2, WRONG_SEAL, SEAL)
        await_status(c, "n1 is sealed", "writes go on")
        await_writes(c)
        await_leader(c, 2)
        c.kluis("cluster undrain-node --node-id 2")
        for command in "drain-node", "remove-node":
            await_refusal(c, command)

        c.restart(1, WRONG_SEAL, SEAL)
        until("the drain", lambda: c.succeeds("cluster drain-node --node-id 2"))
        c.kill(1)
        await_leader(c, 2)
        c.start(1)
        until("n1 to start", lambda: c.probes(1))
        await_leader(c, 1)
        await_writes(c)
        check_wait_without_permission(c)
        check_revocation_during_wait(c)
    print("passed")


if __name__ == "__main__":
    main()
