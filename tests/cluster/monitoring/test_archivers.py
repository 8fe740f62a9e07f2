"""test_archivers.py KLUISD KLUIS SHIFTED_CLOCK: checks that the cluster monitors each archiver until it is retired.
Real archivers run for simulated weeks. The test itself makes the calls of release 0.19, and those that are faulty."""
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import Archived  # noqa: E402
from clocks.simulated_time import DAY, MINUTE, ShiftedCluster, preload  # noqa: E402
from three_nodes import NODES, free_ports, until  # noqa: E402

NOT_FOUND, DENIED = 3, 5  # Exit codes of kluis, and below of kluisd.
BAD_CONFIGURATION, REFUSED = 3, 9
ARCHIVERS_MAX = 8


class Site(Archived, ShiftedCluster):
    metrics_ports = dict(zip(NODES, free_ports(len(NODES))))

    def configuration(self, n, token_sha256):
        listen = f"[this]\nlisten_metrics = 127.0.0.1:{self.metrics_ports[n]}\n"
        return super().configuration(n, token_sha256).replace("[this]\n", listen)

    def findings(self, check="archive"):
        return sorted(f"{f['result']}: {f['message']}. {f['advice'] or ''}"
                      for f in json.loads(self.attempt("cluster check -o json").stdout or "[]") if f["check"] == check)

    def expect(self, *patterns, check="archive", meanwhile=lambda: None):
        """Waits until the check has one finding for each pattern, with the failures first."""
        def matches():
            meanwhile()
            found = self.findings(check)
            return len(found) == len(patterns) and all(map(re.match, patterns, found)) and [found]

        return until(f"the findings {patterns}", matches, lambda: self.findings(check))[0]

    def metric(self, n, name, principal):
        """Returns the node's values for the archivers of a principal."""
        try:
            text = urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_ports[n]}/metrics").read().decode()
        except OSError:
            return []
        return [float(value) for value in
                re.findall(rf'^kluis_archive_destination_{name}{{.*principal="{principal}".*}} (\S+)', text, re.M)]

    def retire(self, finding):
        return self.kluis(f"archive retire --id {id_in(finding)}")


class Caller:
    """Calls like an archiver, with the operator's token, and claims to have stored all that it has read."""

    def __init__(self, c, **fields):
        self.c, self.fields = c, fields
        self.marks = {group: self.ask("ArchiveBegin", group=group, id=bytes(16))["mark"] for group in c.group_ids}
        for group in c.group_ids:
            self.ask("BackupEnd", group=group, id=bytes(16))

    def reply(self, method, **request):
        def served():
            replies = (self.c.call_node(n, f"Cluster/{method}", request, request_id=os.urandom(16)) for n in NODES)
            return next((r for r in replies if r.get("status") not in ("NOT_LEADER", "UNAVAILABLE")), None)

        return until(method, served)

    def ask(self, method, **request):
        reply = self.reply(method, **request)
        assert not reply.get("code"), reply
        return self.c.schema.unpack(self.c.schema.methods[f"Cluster/{method}"][1], reply.get("payload", b""))

    def call(self):
        for group, mark in self.marks.items():
            self.marks[group] = self.ask("ArchiveRead", group=group, mark=mark, stored=mark, **self.fields)["mark"]


def id_in(finding):
    return re.search(r"\(archiver (\w+),", finding)[1]


def an_archive_replaces_the_backups_that_do_not_exist(c):
    c.expect("failed: the vault team has no backup", check="vault_backups")
    c.expect("failed", check="recovery_file")
    c.start_archiver()
    c.expect("passed: the archive is current.*principal archiver")
    c.expect("passed", check="vault_backups")
    c.expect("passed", check="recovery_file")
    c.kluis("vault create --name saved --location west")
    c.kluis("vault backup --name saved --file saved.backup")
    c.kluis("operator rotate --backup-key")
    c.expect("passed: the archive is current")
    c.expect("failed", check="recovery_file")
    c.expect("passed", check="vault_backups")


def a_second_archiver_hides_no_dead_one(c):
    os.mkdir("scratch")
    with subprocess.Popen([c.kluis_path, "archive", "run", "--to", "scratch"], env=c.env) as trial:
        try:
            c.expect("passed", "passed")
            c.kill_archiver()
            c.kluis("secret set --vault-name team --name db --value lost")
            for _ in range(3):
                c.skip(3 * DAY)
                dead = c.expect("failed: the archiver has stopped.*principal archiver", "passed.*principal operator")[0]
            c.expect("passed: the cluster has a current archive", check="cluster_backup")
            c.expect("failed: the vault saved has no recent backup", check="vault_backups")
            for n in NODES:
                c.kill(n)
            for n in NODES:
                c.start(n)
            for n in NODES:
                c.lead(n)
                c.expect("failed: the archiver has stopped.*principal archiver", "passed.*principal operator")
                until("the silence", lambda: min(c.metric(n, "silent_seconds", "archiver"), default=0) > 8 * DAY)
                until("the lag", lambda: max(c.metric(n, "lag_seconds", "archiver"), default=0) > 8 * DAY)
            assert c.attempt(f"archive retire --id {id_in(dead)}", c.login).returncode == DENIED
            assert c.retire(dead)["principal"] == "archiver"
            assert c.attempt(f"archive retire --id {id_in(dead)}").returncode == NOT_FOUND
            assert "16 hex digits" in c.attempt("archive retire --id archiver").stderr
            assert id_in(dead) in json.dumps(c.kluis("audit search --operation ClusterArchiveRetire --result OK"))
            last = c.expect("passed.*principal operator")[0]
            until("the metrics to end", lambda: not c.metric(1, "silent_seconds", "archiver"))
        finally:
            trial.kill()
    c.retire(last)
    c.expect()


def an_upgraded_archiver_leaves_no_entry_behind(c):
    old = Caller(c)
    c.expect("passed.*destination not reported", meanwhile=old.call)
    new = Caller(c, destination_id=b"1" * 16, destination="/srv/archive")
    c.expect("passed", "passed", meanwhile=lambda: (old.call(), new.call()))
    c.skip(10)
    c.expect("passed.*destination /srv/archive", meanwhile=new.call)
    return new


def a_problem_is_shown_while_nothing_is_written(c, caller):
    caller.fields["problem"] = 'not "mounted"\x1b[2J' + "x" * 300
    caller.call()
    c.expect(r'failed: the archive cannot be restored: not "mounted"\?\[2Jx{238} \(.*/srv/archive')
    c.expect("failed", check="cluster_backup")
    for n in NODES:
        until("the metric", lambda: c.metric(n, "broken", "operator") == [1] * len(c.group_ids))
    groups = c.management(1).ask("GET", "/providers/Kluis.Cluster/status")["groups"]
    [archiver] = groups[0]["archive"]["archivers"]
    assert archiver["problem"].startswith("not ") and archiver["destination"] == "/srv/archive", archiver
    del caller.fields["problem"]
    c.skip(5)
    c.expect("passed", meanwhile=caller.call)


def an_archiver_that_stores_nothing_falls_behind(c, caller):
    c.kluis("secret set --vault-name team --name db --value late")
    c.skip(2 * MINUTE)
    marks = dict(caller.marks)
    c.expect("failed: the archive is behind", meanwhile=lambda: (caller.call(), caller.marks.update(marks)))


def a_silent_metadata_group_is_named(c, caller):
    metadata = caller.marks.pop(0)
    c.skip(2 * MINUTE)
    c.expect("failed: the archiver has not read the metadata group", meanwhile=caller.call)
    caller.marks[0] = metadata


def archivers_are_limited(c, caller):
    def read(destination_id):
        return caller.reply("ArchiveRead", group=0, mark=caller.marks[0], destination_id=destination_id)

    assert read(b"short")["status"] == "INVALID_ARGUMENT"
    for i in range(ARCHIVERS_MAX - 1):
        assert not read(bytes([i]) * 16).get("code")
    assert "limit of 8 archivers" in str(read(b"9" * 16))
    *empty, _ = c.expect(*["failed: the archiver has not yet stored"] * (ARCHIVERS_MAX - 1), "passed",
                         meanwhile=caller.call)
    for finding in empty:
        c.retire(finding)


def recover_needs_consent_to_ignore_the_archive(c):
    def recover(*options):
        return subprocess.run([c.kluisd_path, "recover", "--config", "n1.conf", "--lost", "2,3", *options],
                              capture_output=True, text=True)

    c.start_archiver()
    until("an archive", lambda: any(f.startswith("passed") and "principal archiver" in f for f in c.findings()))
    c.stop_archiver()
    for n in NODES:
        c.kill(n)
    for options in (), ("--accept-data-loss",), ("--ignore-archive",):
        done = recover(*options)
        assert done.returncode == REFUSED and not list(Path("data-1").glob("recover-*")), done
        assert re.search(r"newer writes.*/srv/archive.*reaches 2\d+-.*archive list.*kluisd restore", done.stdout, re.S)
    assert recover("--accept-data-loss", "--ignore-archive").returncode == 0


def the_id_of_the_seal_is_that_of_the_archive(c):
    assert c.kluisd("--seal-id", "seal") == c.periods()[-1]["seal"] + "\n"
    done = subprocess.run([c.kluisd_path, "--seal-id", "n1.conf"], capture_output=True, text=True)
    assert done.returncode == BAD_CONFIGURATION and "n1.conf" in done.stderr and not done.stdout, done


def a_restored_cluster_names_the_archivers_to_retire(c):
    shutil.rmtree("data-1")
    c.restore()
    for finding in c.expect(*["failed: .* has not called this cluster.*kluis archive retire --id"] * 2):
        c.retire(finding)
    c.expect()


def main():
    preload(sys.argv[3])
    with Site(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team --location west")
        an_archive_replaces_the_backups_that_do_not_exist(c)
        a_second_archiver_hides_no_dead_one(c)
        caller = an_upgraded_archiver_leaves_no_entry_behind(c)
        a_problem_is_shown_while_nothing_is_written(c, caller)
        an_archiver_that_stores_nothing_falls_behind(c, caller)
        a_silent_metadata_group_is_named(c, caller)
        archivers_are_limited(c, caller)
        recover_needs_consent_to_ignore_the_archive(c)
        the_id_of_the_seal_is_that_of_the_archive(c)
        a_restored_cluster_names_the_archivers_to_retire(c)


if __name__ == "__main__":
    main()
