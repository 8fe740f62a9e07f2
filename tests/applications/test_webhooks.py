#!/usr/bin/env python3
"""test_webhooks.py PREFIX: checks on three real nodes that webhooks get their events in order and at
least once through leader kills, moves and key rotations, and what happens after an expiry or a restore."""
import itertools
import os
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from three_nodes import NODES, until  # noqa: E402
from events.webhook_parts import DENIED, INVALID, UNAVAILABLE, Posting, Receiver  # noqa: E402

PROGRAMS = (f"{sys.argv[1]}/sbin/kluisd", f"{sys.argv[1]}/bin/kluis")
SHARDS = (1, 17)  # The ids that the configuration gives to the two groups of west.
OK = lambda hook, event: (200, {})  # noqa: E731


class Shards(Posting):
    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256) + f"""[region west]
shards = 2
[principal manager]
token_sha256 = {Path("manager.sha256").read_text().strip()}
rights = vaults/get, vaults/update, secrets/list, keys/list
"""

    def create(self):
        Path("manager.sha256").write_text(self.kluisd("--make-token", "manager"))
        super().create()
        until("the regions to be stored", lambda: self.succeeds("region add --name spare --dry-run"))

    def lead(self, n):
        for group in SHARDS:
            until(f"node {n} to lead", lambda: self.succeeds(f"cluster move-leader --group {group} --to n{n}"))


class ShortDays(Posting):
    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace("[this]\n", "test_cluster = yes\nday_ms = 1000\n[this]\n")


def write(cluster, vault, name):
    cluster.kluis(f"secret set --vault-name {vault} --name {name} --value x")


def check_against_the_feed(cluster, receiver, vault, hook):
    """Waits for the backlog. Deliveries may go back to an earlier event, but never skip one."""
    feed = [(e["type"], e["name"], e["version"]) for e in cluster.kluis(f"events --vault-name {vault}")][1:]
    until("the backlog", lambda: cluster.hook(vault, hook)["backlog"] == 0)
    events = receiver.accepted(hook)
    places = [feed.index((e["eventType"], e["subject"], e["data"]["Version"])) for e in events]
    assert set(places) == set(range(len(feed))), (len(feed), places)
    assert places[0] == 0 and all(b <= a + 1 for a, b in zip(places, places[1:])), places
    assert len({e["id"] for e in events}) == len(set(zip(places, (e["id"] for e in events)))) == len(feed)
    print(f"  {len(feed)} events, {len(events) - len(feed)} repeated")


def during_writes(cluster, vault, action):
    stop, errors = threading.Event(), []

    def repeat():
        try:
            for i in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                write(cluster, vault, f"s{i}")
        except AssertionError as error:
            errors.append(error)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    action()
    stop.set()
    thread.join()
    assert not errors, errors


def await_more(receiver, hook):
    before = len(receiver.accepted(hook))
    until("more events", lambda: len(receiver.accepted(hook)) > before + 10)


def survives_leader_kills(cluster, receiver):
    def kill_each_leader():
        for n in NODES:
            cluster.lead(n)
            await_more(receiver, "kills")
            cluster.kill(n)
            await_more(receiver, "kills")
            cluster.start(n)

    cluster.add_vault("kills")
    cluster.add_hook("kills", "kills", receiver.url)
    during_writes(cluster, "kills", kill_each_leader)
    check_against_the_feed(cluster, receiver, "kills", "kills")
    # The cursor is in the log, so no leader starts again from the first event.
    assert receiver.subjects("kills").count("s0") < len(NODES) + 1


def repeats_an_event_whose_answer_was_lost(cluster, receiver):
    def kill_before_answering(hook, event):
        receiver.answer = OK
        cluster.kill(1)
        return 200, {}

    cluster.add_vault("lost")
    cluster.add_hook("lost", "lost", receiver.url)
    cluster.lead(1)
    receiver.answer = lambda hook, event: (kill_before_answering if hook == "lost" else OK)(hook, event)
    write(cluster, "lost", "once")
    until("the repeat", lambda: len(receiver.accepted("lost")) >= 2)
    first, second = receiver.accepted("lost")[:2]
    assert first["id"] == second["id"]
    cluster.start(1)


def follows_moves_and_rotations(cluster, receiver):
    def move_and_rotate():
        for group in SHARDS * 2:
            cluster.succeeds(f"vault move --name moves --group {group}")  # The first may be the vault's own.
            await_more(receiver, "moves")
        assert cluster.kluis("vault move-status --name moves")["phase"] == "done"
        for rotation in ("vault rotate-key --name moves", "operator rotate", "vault rotate-key --name moves"):
            cluster.kluis(rotation)
            await_more(receiver, "moves")

    cluster.add_vault("moves")
    cluster.add_hook("moves", "moves", receiver.url)
    during_writes(cluster, "moves", move_and_rotate)
    check_against_the_feed(cluster, receiver, "moves", "moves")
    until("one entry for each webhook", lambda: cluster.metric('kluis_webhooks{state="active"}') == 3)


def backs_off_without_delaying_others(cluster, receiver):
    release = threading.Event()

    def answer(hook, event):
        if hook.startswith("slow"):
            release.wait()
        return (429, {"Retry-After": "3"}) if hook == "busy" else (500 if hook == "broken" else 200, {})

    def attempts(hook):
        return [r for r in list(receiver.requests) if r["hook"] == hook]

    cluster.add_vault("many")
    for name in ["busy", "broken", "quick"] + [f"slow{i}" for i in range(13)]:
        cluster.add_hook("many", name, receiver.url)
    cluster.refused(DENIED, "at most 16", "webhook create --vault-name many --name more --url", receiver.url)
    receiver.answer = answer
    for name in "abc":
        write(cluster, "many", name)
    until("the quick webhook", lambda: receiver.subjects("quick") == list("abc"))
    release.set()
    until("the retries", lambda: len(attempts("broken")) >= 4 and len(attempts("busy")) >= 2)
    for hook, pauses in (("broken", (1, 2, 4)), ("busy", (3,))):
        for i, (pause, a, b) in enumerate(zip(pauses, attempts(hook), attempts(hook)[1:])):
            assert b["time"] - a["time"] >= pause and b["event"] == a["event"], (hook, a, b)
            assert b["headers"]["aeg-delivery-count"] == str(i + 1)
    assert cluster.metric("kluis_webhook_backlog_age_seconds") >= 6
    until("the backlog metric", lambda: cluster.metric("kluis_webhook_backlog_events") == 6)
    receiver.answer = OK


def ends_with_its_vault(cluster, receiver):
    cluster.kluis("vault delete --name many")
    until("the pause", lambda: cluster.metric('kluis_webhooks{state="active"}') == 3)
    cluster.kluis("vault recover --name many")
    until("the deliveries", lambda: receiver.subjects("quick")[-2:] == ["many", "many"])
    assert [e["eventType"] for e in receiver.accepted("quick")[-2:]] == ["Kluis.VaultDeleted", "Kluis.VaultRecovered"]
    cluster.kluis("vault backup --name many --file many.backup")
    cluster.kluis("vault delete --name many")
    cluster.kluis("vault purge --name many")
    until("the name", lambda: cluster.succeeds("vault restore --name many --file many.backup --with-access"))
    assert cluster.kluis("webhook list --vault-name many") == []
    until("the entries to go", lambda: cluster.metric('kluis_webhooks{state="active"}') == 3)


def verifies_the_destination(cluster, receiver, secure):
    secure.serve("ca/n1.crt", "ca/n1.key")
    url = secure.url.replace("http:", "https:")
    cluster.refused(INVALID, "allow-list", "webhook create --vault-name lost --name tls --url", url)
    cluster.allow(f"{receiver.url}, {url}/")
    cluster.refused(DENIED, "certificates/list", "webhook create --vault-name lost --name tls --url", url,
                    KLUIS_TOKEN_FILE="manager")
    cluster.add_hook("lost", "untrusted", url)
    cluster.refused(UNAVAILABLE, "certificate", "webhook test --vault-name lost --name untrusted")
    cluster.kluis("webhook delete --vault-name lost --name untrusted")
    created = cluster.kluis("webhook create --vault-name lost --name tls --destination-ca ca/ca.crt --url", url)
    secure.secrets["tls"] = created["secret"]
    cluster.kluis("webhook test --vault-name lost --name tls")
    cluster.allow(receiver.url)
    write(cluster, "lost", "held")
    until("the refusal", lambda: "webhook_destinations" in (cluster.hook("lost", "tls")["error"] or ""))
    cluster.refused(UNAVAILABLE, "webhook_destinations", "webhook test --vault-name lost --name tls")
    assert secure.subjects("tls") == []
    cluster.allow(f"{receiver.url} {url}")
    until("the held event", lambda: secure.subjects("tls") == ["held"])


def stops_during_a_request(cluster, receiver):
    arrived, release = threading.Event(), threading.Event()
    receiver.answer = lambda hook, event: (arrived.set(), release.wait(), OK(hook, event))[-1]
    cluster.kluis("cluster backup --file all.cluster")
    write(cluster, "kills", "last")
    until("the request", arrived.is_set)
    for n in NODES:
        cluster.processes[n].terminate()
    assert [cluster.processes.pop(n).wait() for n in NODES] == [0, 0, 0]
    release.set()
    receiver.answer = OK


def is_suspended_in_a_restored_cluster(cluster, receiver):
    os.rename("data-1", "gone-1")
    cluster.kluisd("restore", "--config", "n1.conf", "--from", "all.cluster")
    cluster.start(1)
    for vault in ("kills", "moves"):
        until("the restored vault", lambda: cluster.succeeds(f"webhook list --vault-name {vault}"))
        assert cluster.hook(vault, vault)["state"] == "suspended"
        cluster.refused(DENIED, "restored from a backup", f"webhook test --vault-name {vault} --name {vault}")
        cluster.add_hook(vault, f"new-{vault}", receiver.url)
        write(cluster, vault, "restored")
        until("the new webhook", lambda: receiver.subjects(f"new-{vault}") == ["restored"])
        assert "restored" not in receiver.subjects(vault)
    until("the metric", lambda: cluster.metric('kluis_webhooks{state="suspended"}') == 4)


def reports_expired_events(cluster, receiver):
    def has_expired():
        write(cluster, "other", "tick")  # The log's next entry removes the expired events.
        return cluster.hook("gap", "gap")["gaps"] == 1

    def reports():
        return [r["event"]["id"] for r in list(receiver.requests) if r["event"]["eventType"] == "Kluis.EventsMissed"]

    cluster.add_vault("gap")
    cluster.add_vault("other")
    receiver.answer = lambda hook, event: (503, {})
    cluster.add_hook("gap", "gap", receiver.url)
    write(cluster, "gap", "expires")
    until("the expiry", has_expired)
    until("a failed report", reports)
    receiver.answer = OK
    write(cluster, "gap", "kept")
    cluster.kluis("webhook test --vault-name gap --name gap")
    until("the deliveries", lambda: receiver.subjects("gap") == ["gap", "kept"])
    assert "Kluis.EventsMissed" in [event["eventType"] for event in receiver.accepted("gap")]
    assert len(set(reports())) == 1, reports()
    assert cluster.hook("gap", "gap")["gaps"] == 1 and cluster.metric("kluis_webhook_gaps_total") == 1


def run(test, *arguments):
    start = time.monotonic()
    test(*arguments)
    print(f"ok {test.__name__} ({time.monotonic() - start:.0f} s)", flush=True)


def main():
    receiver, secure = Receiver().serve(), Receiver()
    with Shards(*PROGRAMS, receiver.url) as cluster:
        cluster.create()
        for test in (survives_leader_kills, repeats_an_event_whose_answer_was_lost, follows_moves_and_rotations,
                     backs_off_without_delaying_others, ends_with_its_vault):
            run(test, cluster, receiver)
        run(verifies_the_destination, cluster, receiver, secure)
        run(stops_during_a_request, cluster, receiver)
        run(is_suspended_in_a_restored_cluster, cluster, receiver)
    with ShortDays(*PROGRAMS, receiver.url) as cluster:
        cluster.create()
        run(reports_expired_events, cluster, receiver)


main()
