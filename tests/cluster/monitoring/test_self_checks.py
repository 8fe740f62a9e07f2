"""test_self_checks.py KLUISD KLUIS MODULE: tests what running nodes do about a refused reload, a lost seal, a failed
HSM, a wrong PIN and an expired certificate.
"""
import os
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from checked_nodes import HTTPS_NAMES, PIN, CheckedCluster, edit, hand_over, issue, node_names, write  # noqa: E402
from signing import sign  # noqa: E402
from three_nodes import NODES, TOP, free_ports, until  # noqa: E402

SIGN = "key sign --vault-name team --name k --algorithm ES256 --digest " + "1" * 64
READ = "secret show --vault-name team --name db"
TWO_CYCLES_S = 7  # Each node of a test cluster tries its HSM every 3 s.
SOON_DAYS = 8 / 86400


def leadership(cluster):
    group = cluster.kluis("cluster status")["groups"][1]
    return group["leader"], group["term"]


def reload(cluster, n):
    done = cluster.reload(n)
    assert done.returncode == 0, done.stderr


def rolling_restart(cluster, seconds, *command):
    path = f"{Path(cluster.kluis_path).parent}:{os.environ['PATH']}"
    return subprocess.Popen([TOP / "deploy/systemd/kluis-restart", "--timeout", str(seconds), *command],
                            env=dict(cluster.env, PATH=path), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def would_restart(cluster, seconds):
    """Returns whether kluis-restart runs its command, and what it says."""
    out, said = rolling_restart(cluster, seconds, "false", "{name}").communicate()
    return "n1: false" in out, said


def a_reload_spares_another_program(cluster):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        done = subprocess.run([cluster.kluisd_path, "--reload", str(other.pid)], capture_output=True, text=True)
    assert done.returncode == 2 and "is not kluisd" in done.stderr and other.returncode == 0, done


def a_refused_reload_is_reported_until_one_succeeds(cluster):
    edit("n1.conf", "rights = *", "rights = raed")
    refused = cluster.reload(1)
    assert refused.returncode == 3 and "rights" in refused.stderr, refused
    cluster.await_health("n1: the node would not survive a restart: n1.conf")
    edit("n1.conf", "rights = raed", "rights = *")
    until("a warning", lambda: cluster.health().startswith("n1: the last reload"))
    assert would_restart(cluster, 60)[0], "a restart is safe now, and would apply the file"
    reload(cluster, 1)
    cluster.await_health()


def a_lost_seal_stops_a_rolling_restart(cluster):
    os.rename("n2/seal", "moved")
    until("the metric", lambda: 'kind="restart_unsafe",level="notice"} 1' in cluster.probe(2, "/metrics")[1])
    restarts, said = would_restart(cluster, 1)
    assert not restarts and "n2/seal" in said, said
    assert cluster.probe(2)[0] == 200
    os.rename("moved", "n2/seal")
    cluster.await_health()


def kill_helpers(cluster, n):
    subprocess.run(["pkill", "-KILL", "-P", str(cluster.processes[n].pid)])


def break_hsm(cluster, n):
    shutil.rmtree(f"n{n}/tokens")
    kill_helpers(cluster, n)


def a_failed_hsm_moves_leadership_only_to_a_working_one(cluster):
    cluster.lead(1)
    cluster.kluis(SIGN)
    break_hsm(cluster, 1)
    until("another node to sign", lambda: cluster.succeeds(SIGN))
    cluster.await_health("n1: the HSM has failed")
    for n in 2, 3:
        break_hsm(cluster, n)
    until("all HSMs to fail", lambda: cluster.problem("hsm_failed").count("hsm_failed") == 3)
    cluster.kluis(READ)
    before = leadership(cluster)
    time.sleep(3)
    assert leadership(cluster) == before and all(cluster.probe(n)[0] == 200 for n in NODES)
    for n in NODES:
        cluster.clone_hsm(n)
    cluster.await_health()
    cluster.kluis(SIGN)


def an_hsm_that_only_fails_to_sign_moves_leadership(cluster):
    cluster.lead(1)
    write("n1/removed", "")
    cluster.await_health("n1: the HSM has failed: the HSM failed to sign")
    until("another node to sign", lambda: cluster.succeeds(SIGN))
    os.remove("n1/removed")
    cluster.await_health()


def another_wrap_key_moves_leadership(cluster):
    cluster.lead(1)
    cluster.new_hsm(1)
    kill_helpers(cluster, 1)
    cluster.await_health("its wrap key has changed")
    os.remove("data-1/wrap-key-check")  # The node is now like a new one, which can only compare with its peers.
    until("only node 1 to be blamed", lambda: cluster.problem("hsm_failed").count("another wrap key") == 1)
    until("another node to sign", lambda: cluster.succeeds(SIGN))
    cluster.clone_hsm(1)
    kill_helpers(cluster, 1)
    cluster.await_health()


def a_majority_with_a_new_wrap_key_is_blamed(cluster):
    cluster.new_hsm(2)
    shutil.rmtree("n3/tokens")
    hand_over(shutil.copytree("n2/tokens", "n3/tokens"))
    for n in 2, 3:
        kill_helpers(cluster, n)
    until("both to be blamed", lambda: cluster.problem("hsm_failed").count("its wrap key has changed") == 2)
    until("node 1 to sign", lambda: leadership(cluster)[0] == "n1" and cluster.succeeds(SIGN))
    for n in 2, 3:
        cluster.clone_hsm(n)
        kill_helpers(cluster, n)
    cluster.await_health()


def an_hsm_that_works_only_in_open_sessions_stops_a_rolling_restart(cluster):
    os.rename("n2/softhsm.conf", "moved")
    cluster.await_health("n2: the node would not survive a restart")
    assert not would_restart(cluster, 3)[0] and not cluster.problem("hsm_failed")
    os.rename("moved", "n2/softhsm.conf")
    cluster.await_health()


def a_rolling_restart_stops_after_a_node_that_loses_its_hsm(cluster):
    setting = "pkcs11_wrap_mechanism = 0x80000171\n"
    edit("n1.conf", "[this]\n", "[this]\n" + setting)
    script = rolling_restart(cluster, 15, "true", "{name}")
    assert script.stdout.readline().startswith("n1: ")
    cluster.kill(1)
    cluster.start(1)
    out, said = script.communicate()
    assert not out and "the HSM of n1 has failed since its restart" in said, (out, said)
    edit("n1.conf", setting, "")
    cluster.kill(1)
    cluster.start(1)
    cluster.await_health()


def a_typo_in_the_hsm_settings_stops_a_rolling_restart(cluster):
    edit("n2.conf", "pkcs11_token = kluis", "pkcs11_token = typo")
    restarts, said = would_restart(cluster, 5)
    assert not restarts and "label typo" in said, said
    edit("n2.conf", "pkcs11_token = typo", "pkcs11_token = kluis")
    cluster.await_health()


def a_reseal_needs_answers_from_most_nodes(cluster):
    """Standbys that were never started are absent, but do not cost the groups their majority."""
    for n in 4, 5, 6:
        client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        cluster.kluis(f"cluster add-node --no-wait --standby --node-id {n} --name n{n} --region west "
                      f"--client-address {client} --peer-address {peer}")
    refused = cluster.reseal_to_hsm()
    assert refused.returncode == 4 and "n6 has not confirmed the new one" in refused.stderr, refused
    for n in 4, 5, 6:
        cluster.kluis(f"cluster remove-node --node-id {n}")
    cluster.await_health()


def a_reseal_needs_the_key_on_every_node(cluster):
    cluster.lead(1)
    assert "kluis-seal is replicable" in cluster.new_hsm(3, "--replicable").stderr
    refused = cluster.reseal_to_hsm()
    assert refused.returncode == 7 and "n3 cannot obtain" in refused.stderr, refused
    cluster.clone_hsm(3)
    kill_helpers(cluster, 3)
    write("n3/hang-login", "")
    refused = cluster.reseal_to_hsm()
    assert refused.returncode in (4, 7) and "the seal is unchanged, because n3" in refused.stderr, refused
    os.remove("n3/hang-login")
    cluster.await_health()
    assert {row["seal"] for row in cluster.kluis("operator seal-status")} == {"file"}
    assert "changed the seal" not in Path("n1/log/node.log").read_text()
    assert cluster.reseal_to_hsm().stdout.count("unseals itself") == 3


def an_answer_never_uses_a_trial_that_began_before_the_question(cluster):
    count = Path("n1/logins")
    write("n1/hang-login", "")
    before = count.stat().st_size
    until("a scheduled trial to load the module", lambda: count.stat().st_size > before)
    write("n1/module.so", "damaged\n")
    with ThreadPoolExecutor() as pool:
        reply = pool.submit(cluster.call_node, 1, "Seal/Status", {})
        time.sleep(1)  # The request now waits for that trial, which will succeed.
        os.remove("n1/hang-login")
    said = cluster.schema.unpack("SealStatusResponse", reply.result()["payload"])
    assert "pkcs11_module" in said.get("at_restart", ""), said
    hand_over(shutil.copy(cluster.module, "n1/module.new"))
    os.replace("n1/module.new", "n1/module.so")
    cluster.await_health()


def logins():
    return sum(Path(f"n{n}/logins").stat().st_size for n in NODES)


def a_wrong_pin_is_tried_once_in_the_whole_cluster(cluster):
    for n in NODES:
        write(f"n{n}/pin", "wrong-pin")
    cluster.await_health("the HSM refused the PIN")
    before = logins()
    time.sleep(TWO_CYCLES_S)
    assert "unseals itself" not in cluster.attempt("operator seal-status").stdout
    results = {node: result for node, (result, _) in cluster.restart_findings().items()}
    assert sorted(results.values()) == ["failed", "unchecked", "unchecked"], results
    for n in NODES:
        done = cluster.daemon(n, "--check")
        assert "PIN" in done.stdout + done.stderr, done
    assert logins() == before, "the trials continued after a refusal"
    for n in NODES:
        write(f"n{n}/pin", PIN)
    until("all nodes to pass again", lambda: not cluster.restart_findings(), cluster.restart_findings)
    cluster.await_health()


def a_pin_that_was_tried_too_early_gets_another_try(cluster):
    write("n2/own-code", "")  # The HSM also refuses a wrong PIN with a code of its own.
    write("n2/pin", "next-pin")
    cluster.await_health("the HSM refused the PIN")
    before = Path("n2/logins").stat().st_size
    reload(cluster, 2)
    assert cluster.daemon(2, "--check").returncode == 3 and Path("n2/logins").stat().st_size == before
    cluster.change_pin(2, "next-pin")
    write("n2/pin", "next-pin")
    reload(cluster, 2)
    cluster.await_health()


def a_hanging_hsm_stops_a_rolling_restart(cluster):
    write("n1/hang-login", "")
    assert not would_restart(cluster, 5)[0]
    os.remove("n1/hang-login")
    cluster.await_health()


def a_node_with_an_expired_certificate_hands_over(cluster):
    cluster.lead(1)
    issue("ca/n1", node_names(1), SOON_DAYS)
    reload(cluster, 1)
    until("node 1 to be unready", lambda: "expired" in cluster.probe(1)[1] and cluster.probe(1)[0] == 503)
    until("another leader", lambda: leadership(cluster)[0] in ("n2", "n3"))
    cluster.kluis(READ)
    issue("ca/n1", node_names(1), 200)
    reload(cluster, 1)
    cluster.await_health()


def an_expired_https_chain_never_stops_all_nodes(cluster):
    issue("n1/https", HTTPS_NAMES, -1)
    assert cluster.reload(1).returncode == 3
    chain = sign("intermediate", "ca/ca", days=(-2, SOON_DAYS))
    for n in NODES:
        issue(f"n{n}/https", HTTPS_NAMES, 200, "intermediate", chain)
        reload(cluster, n)
    assert "HTTPS certificate" in cluster.problem("certificate_expiring")
    cluster.await_health("n1, n2 and n3: the HTTPS certificate has expired")
    assert [cluster.probe(n)[0] for n in NODES] == [200, 200, 200]
    issue("n2/https", HTTPS_NAMES, 200)
    reload(cluster, 2)
    until("only the renewed node to be ready", lambda: [cluster.probe(n)[0] for n in NODES] == [503, 200, 503])


with CheckedCluster(*sys.argv[1:]) as nodes:
    nodes.create()
    nodes.kluis("vault create --name team")
    nodes.kluis("secret set --vault-name team --name db --value s3cret")
    nodes.kluis("key create --vault-name team --name k --kty EC-HSM")
    until("the wrap key to be noted", lambda: all(Path(f"data-{n}/wrap-key-check").exists() for n in NODES))
    for test in (a_reload_spares_another_program, a_refused_reload_is_reported_until_one_succeeds,
                 a_lost_seal_stops_a_rolling_restart, a_failed_hsm_moves_leadership_only_to_a_working_one,
                 an_hsm_that_only_fails_to_sign_moves_leadership, another_wrap_key_moves_leadership,
                 a_majority_with_a_new_wrap_key_is_blamed,
                 an_hsm_that_works_only_in_open_sessions_stops_a_rolling_restart,
                 a_rolling_restart_stops_after_a_node_that_loses_its_hsm,
                 a_typo_in_the_hsm_settings_stops_a_rolling_restart, a_reseal_needs_answers_from_most_nodes,
                 a_reseal_needs_the_key_on_every_node, an_answer_never_uses_a_trial_that_began_before_the_question,
                 a_wrong_pin_is_tried_once_in_the_whole_cluster,
                 a_pin_that_was_tried_too_early_gets_another_try, a_hanging_hsm_stops_a_rolling_restart,
                 a_node_with_an_expired_certificate_hands_over, an_expired_https_chain_never_stops_all_nodes):
        print(test.__name__, flush=True)
        test(nodes)
