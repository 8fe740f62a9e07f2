"""Runs three real nodes with clocks that a test can advance or make wrong. The machine's own clock is not touched."""
import json
import mmap
import os
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from three_nodes import NODES, Cluster

MINUTE, HOUR, DAY = 60, 3600, 86400
FILE_SIZE = 64  # shifted_clock.c describes the file.


def preload(library):
    """Runs the calling script again with the library, so that it and all its children share the simulated time."""
    if "SHIFTED_CLOCK_FILE" not in os.environ:
        with tempfile.NamedTemporaryFile(prefix="kluis-clock-") as shifts:
            shifts.truncate(FILE_SIZE)
            env = dict(os.environ, LD_PRELOAD=os.path.realpath(library), SHIFTED_CLOCK_FILE=shifts.name)
            sys.exit(subprocess.call([sys.executable, "-B", "-u", *sys.argv], env=env))


def date(seconds):
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


class ShiftedCluster(Cluster):
    """A cluster for a script that has called preload(). time.time() gives the true simulated time."""

    def __init__(self, kluisd, kluis):
        super().__init__(kluisd, kluis)
        with open(os.environ["SHIFTED_CLOCK_FILE"], "r+b") as file:
            self.shifts = memoryview(mmap.mmap(file.fileno(), FILE_SIZE)).cast("q")

    def kluisd(self, *words):
        """Makes the nodes' certificates outlast any run."""
        return super().kluisd(*words, *(("--days", "3600") if words[0] == "--issue" else ()))

    def start(self, n):
        """A node gives its backup program a new environment, so a wrapper restores the node's clock there."""
        clock = {name: os.environ[name] for name in ("LD_PRELOAD", "SHIFTED_CLOCK_FILE")}
        clock["SHIFTED_CLOCK_NODE"] = str(n)
        command = shlex.join(["env", *map("=".join, clock.items()), self.kluis_path])
        wrapper = Path(f"bin-{n}/kluis").absolute()
        wrapper.parent.mkdir(exist_ok=True)
        wrapper.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        wrapper.chmod(0o700)
        super().start(n, env=dict(os.environ, PATH=f"{wrapper.parent}:{os.environ['PATH']}", **clock))

    def clock(self, n):
        done = self.attempt(f"cluster status --node {self.endpoint(n)} --timeout 2 -o json")
        return json.loads(done.stdout or "{}").get("clock") or {}

    def skip(self, seconds):
        """Lets time pass on all clocks."""
        self.shifts[0] += int(seconds)

    def set_clock_error(self, seconds, nodes=NODES):
        for n in nodes:
            self.shifts[n] = seconds
