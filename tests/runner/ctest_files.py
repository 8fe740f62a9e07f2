"""Reads the tests of a configured build, and writes the single queue that CTest runs."""
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from supervise import SKIPPED

HERE = Path(__file__).resolve().parent
TOP = HERE.parent.parent
CORES = len(os.sched_getaffinity(0))
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
# Between sessions, Linux uses the nice value of the autogroup instead of that of each process.
LOW_PRIORITY = ["sh", "-c", '{ echo 10 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh"]

# The number of jobs of each kind that run at once. A background job uses every core at low priority.
SLOTS = {"background": 1, "computing": 2 * CORES, "waiting": 2 * CORES}
# A job counts as waiting if its recorded CPU time is less than this part of its wall time.
WAITING_BELOW = 0.11
# The wall time and CPU time that are assumed for a job without recorded times.
UNKNOWN_TIMES = (5.0, 5.0)


@dataclass
class Job:
    """A test or a build. Its name has the form SUITE.NAME."""
    name: str
    command: list[str]
    timeout_s: int
    directory: Path = TOP
    environment: dict[str, str] = field(default_factory=dict)
    labels: set[str] = field(default_factory=set)
    preset: str = ""                                  # The build that the job uses, if any.
    targets: list[str] = field(default_factory=list)  # The Ninja targets that it needs in that build.
    after: list["Job"] = field(default_factory=list)  # It is not run if one of these fails.
    may_skip: bool = True                             # Exit code 77 means skipped instead of failed.
    own_network: bool = False
    alone: bool = False                               # It has time limits, so no other job runs beside it.
    background: bool = False

    @property
    def suite(self) -> str:
        return self.name.partition(".")[0]


def arguments(text: str) -> list[str]:
    """Splits the arguments of a command that CMake has generated."""
    words = re.findall(r'\[(=*)\[(.*?)\]\1\]|"((?:[^"\\]|\\.)*)"|(\S+)', text)
    return [bracketed or bare or re.sub(r"\\(.)", r"\1", quoted) for _, bracketed, quoted, bare in words]


def set_property(test: Job, name: str, value: str) -> None:
    if name == "LABELS":
        test.labels = set(value.split(";"))
    elif name == "TIMEOUT":
        test.timeout_s = int(value)
    elif name == "WORKING_DIRECTORY":
        test.directory = Path(value)
    elif (name, value) == ("RUN_SERIAL", "ON"):
        test.alone = True
    elif (name, value) == ("SKIP_RETURN_CODE", str(SKIPPED)):
        test.may_skip = True
    elif name != "_BACKTRACE_TRIPLES":
        raise LookupError(f"the test {test.name} has the unsupported property {name} {value}; "
                          "remove it, or handle it in tests/runner/ctest_files.py")


def configured_tests(build: Path, folder: str = ".") -> Iterator[Job]:
    """Yields the tests of a build. CTest's own listing omits the commands of programs that are not built yet."""
    file = build / folder / "CTestTestfile.cmake"
    tests: dict[str, Job] = {}
    for line in file.read_text().splitlines() if file.exists() else ():
        if not line or line.startswith("#"):
            continue
        call = re.fullmatch(r"(add_test|set_tests_properties|subdirs)\((.*)\)", line)
        if not call:
            raise LookupError(f"{file} has a line that tests/runner/ctest_files.py cannot read: {line}")
        name, *words = arguments(call[2])
        if call[1] == "subdirs":
            yield from configured_tests(build, f"{folder}/{name}")
        elif call[1] == "add_test":
            targets = [os.path.relpath(word, build) for word in words
                       if word.startswith(f"{build}/tests/") and not os.path.isdir(word)]
            tests[name] = Job(name, words, 1500, file.parent, targets=targets, may_skip=False)
        else:
            for key, value in zip(words[1::2], words[2::2]):
                set_property(tests[name], key, value)
    yield from tests.values()


def recorded_times() -> dict[str, tuple[float, float]]:
    rows = [line.split() for line in (HERE / "times.txt").read_text().splitlines() if not line.startswith("#")]
    return {name: (float(wall), float(cpu)) for wall, cpu, name in rows}


def write_queue(jobs: list[Job], queue: Path, logs: Path) -> list[str]:
    """Writes the jobs as a CTest directory, and returns the command that runs them, longest first."""
    times = recorded_times()
    has_networks = subprocess.run([*OWN_NETWORK, "true"], capture_output=True).returncode == 0
    if not has_networks:
        print("Network namespaces need root, so the tests share this machine's loopback addresses.")
    lines = []
    for job in jobs:
        wall, cpu = times.get(job.name, UNKNOWN_TIMES)
        kind = "background" if job.background else "waiting" if cpu < WAITING_BELOW * wall else "computing"
        # A build is as urgent as the jobs that wait for it.
        wall += sum(times.get(later.name, UNKNOWN_TIMES)[0] for later in jobs
                    if any(earlier.name == job.name for earlier in later.after))
        command = [sys.executable, "-IS", HERE / "supervise.py", logs / job.name, job.timeout_s,
                   # The suites' own scripts install packages in a chroot, which lacks the job's TMPDIR.
                   *([] if job.labels else ["env", f"TMPDIR={tempfile.gettempdir()}"]),
                   *(LOW_PRIORITY if job.background else []),
                   *(OWN_NETWORK if job.own_network and has_networks else []), *job.command]
        properties = {
            "COST": wall, "RESOURCE_GROUPS": f"{kind}:1", "RUN_SERIAL": job.alone, "LABELS": job.suite,
            "WORKING_DIRECTORY": job.directory, "SKIP_RETURN_CODE": job.may_skip and SKIPPED,
            "ENVIRONMENT": ";".join(f"{name}={value}" for name, value in job.environment.items()),
            "FIXTURES_SETUP": job.name, "FIXTURES_REQUIRED": ";".join(earlier.name for earlier in job.after),
        }
        lines.append(f"add_test({job.name} " + " ".join(f"[==[{word}]==]" for word in command) + ")\n")
        lines.append(f"set_tests_properties({job.name} PROPERTIES "
                     + " ".join(f"{name} [==[{value}]==]" for name, value in properties.items() if value) + ")\n")
    queue.mkdir(parents=True, exist_ok=True)
    (queue / "CTestTestfile.cmake").write_text("".join(lines))
    slots = {kind: [{"id": "0", "slots": n}] for kind, n in SLOTS.items()}
    (queue / "slots.json").write_text(json.dumps({"version": {"major": 1, "minor": 0}, "local": [slots]}))
    # With this file, CTest would start the failures of the last run first.
    (queue / "Testing/Temporary/CTestCostData.txt").unlink(missing_ok=True)
    return ["ctest", "--test-dir", str(queue), "--resource-spec-file", str(queue / "slots.json"),
            "-j", str(sum(SLOTS.values())), "--no-tests=error"]
