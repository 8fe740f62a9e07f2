"""Adds an archiver, and restores from its archive, to the cluster of three nodes."""
import datetime
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from three_nodes import PATIENCE_S, Cluster, until

FALLIBLE_RCLONE = Path(__file__).resolve().parent / "backup/fallible_rclone.py"
NAME_FIELDS = "number until cluster bytes base_bytes from newest base_sum sum attempt previous".split()


def seconds(text):
    return datetime.datetime.fromisoformat(text).timestamp()


def stamp(moment):
    return datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).isoformat(timespec="milliseconds")


def checksum(data):
    return f"{int.from_bytes(hashlib.sha256(data).digest()[:8]) | 1:016x}"


def replace_file(file, data, **fields):
    """Changes a numbered file together with its name, so that only its contents can reveal that."""
    name = dict(zip(NAME_FIELDS, file.stem.split("-")), bytes=len(data), sum=checksum(data), **fields)
    file.unlink()
    file.with_name("-".join(map(str, name.values())) + file.suffix).write_bytes(data)


def await_stored_regions():
    """A new cluster stores its regions after a moment, which ends a chain of release 0.19."""
    until("the cluster to store its regions", lambda: any(Path().glob("**/data*/cluster")))


class Archived(Cluster):
    """Has two vault groups. The archiver logs in as a principal that may do nothing else."""

    group_ids = (0, 1, 17)
    archiver = None
    action = "Kluis.Cluster/nodes/backup/action"
    destination = "archive"
    archiver_destination = None  # If it is set, the archiver uses this name for the destination.

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256) + "[region west]\nshards = 2\n"

    def __exit__(self, failure, *rest):
        if self.archiver:
            self.kill_archiver()
        if failure:
            print("--- archiver", *self.said().splitlines()[-30:], sep="\n")
        super().__exit__(failure, *rest)

    def create(self):
        os.umask(0o077)
        for name in "archive", "tmp":
            os.mkdir(name)
        Path("archiver.log").touch()
        self.env.update(TMPDIR=os.path.abspath("tmp"), RCLONE_CONFIG_FAR_TYPE="local")
        super().create()
        await_stored_regions()

    def create_archiver(self):
        role = {"Name": "Archiver", "Actions": [self.action]}
        self.kluis("role definition create --role-definition", json.dumps(role))
        made = self.kluis("principal create --name archiver")
        self.kluis("role assignment create --role Archiver --scope / --assignee", made["appId"])
        self.login = dict(self.env, KLUIS_TOKEN_FILE="", KLUIS_CLIENT_ID=made["appId"],
                          KLUIS_CLIENT_SECRET=made["password"])

    def said(self):
        return Path("archiver.log").read_text()

    def chains(self):
        """Returns the folders that the archiver has reported, one for each start or continuation of a chain."""
        return re.findall(r"archiving to the chain (\S+)", self.said())

    def start_archiver(self, *options, wait=True, **env):
        before = len(self.chains())
        with open("archiver.log", "a") as log:
            destination = self.archiver_destination or self.destination
            self.archiver = subprocess.Popen([self.kluis_path, "archive", "run", "--to", destination, *options],
                                             env=dict(self.login, **env), stdin=subprocess.DEVNULL, stderr=log)
        if wait:
            self.await_chain(before)

    def await_chain(self, before):
        until("a chain", lambda: len(self.chains()) > before or self.archiver.poll() is not None)
        assert self.archiver.poll() is None

    def stop_archiver(self):
        self.archiver.terminate()
        assert self.archiver.wait(PATIENCE_S) == 0

    def kill_archiver(self):
        self.archiver.kill()
        self.archiver.wait()

    def lose_spool(self, keep_marker=False):
        """Gives the stopped archiver a new machine."""
        for spool in Path("tmp").glob("kluis-archive-*/cluster-*" if keep_marker else "kluis-archive-*"):
            shutil.rmtree(spool)

    def use_fallible_storage(self):
        """Lets the archiver write through fallible_rclone.py. Other commands read the directory."""
        os.mkdir("storage")
        Path("storage/rclone").write_text(f'#!/bin/sh\nexec {sys.executable} -BS {FALLIBLE_RCLONE} "$@"\n')
        os.chmod("storage/rclone", 0o700)
        self.login["PATH"] = f"{os.path.abspath('storage')}:{os.environ['PATH']}"
        self.archiver_destination = f"rclone:far:{self.destination}"

    def rows(self):
        return json.loads(self.attempt(f"archive list --from {self.destination} -o json").stdout or "[]")

    def periods(self):
        return [row for row in self.rows() if row["state"] == "restorable"]

    def await_archived(self, moment):
        until("the archive", lambda: any(seconds(row["until"]) >= moment for row in self.periods()))

    def lose_all_nodes(self):
        for n in list(self.processes):
            self.kill(n)
            shutil.rmtree(f"data-{n}")

    def try_restore(self, *options, source=None):
        done = subprocess.run([self.kluisd_path, "restore", "--config", "n1.conf", "--from", source or self.destination,
                               *options], env=self.env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert not list(Path("tmp").glob("kluis-restore-*")), "the restore has left temporary files"
        return done

    def restore(self, *options, source=None):
        """Replaces the cluster with one restored node, and returns the output of the restore."""
        self.lose_all_nodes()
        done = self.try_restore(*options, source=source)
        assert done.returncode == 0, done
        self.serve_restored()
        return done.stdout

    def serve_restored(self):
        self.env["KLUIS_ENDPOINT"] = self.endpoint(1)
        self.start(1)
        until("the restored node", lambda: self.succeeds("vault list"))

    def check_digests(self):
        """Stops the archiver, and compares the replayed state of each group with that of the nodes."""
        def agree():
            if self.archiver.poll() is not None:
                self.start_archiver()
            self.archiver.terminate()
            self.archiver.wait()
            live = {(row["group"], row["appliedIndex"]): row["sha256"] for row in self.kluis("cluster digest")}
            done = self.try_restore("--check", "--newest-per-group")
            replayed = {(int(group), int(index)): digest for group, index, digest in
                        re.findall(r"of group (\d+), up to entry (\d+), digest (\w+)", done.stdout)}
            assert {group for group, _ in replayed} == {group for group, _ in live}, (live, done)
            assert all(live.get(place, digest) == digest for place, digest in replayed.items()), (live, replayed)
            return replayed.keys() <= live.keys()

        until("a moment without new entries", agree)


class TwoRegions(Archived):
    """Node 3 alone holds the region east, which has group 2."""

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        return text.replace("3\nregion = west", "3\nregion = east") + "[region east]\n"
