"""The main program of tests/run, whose opening comment describes the options."""
import argparse
import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import code_coverage
import report
import suites
from ctest_files import CORES, TOP, Job, write_queue
from suites import Tier
from supervise import STOP_SIGNALS

LOGS = TOP / "build/logs"
DISK_MIB = 10000
CANNOT_INSTALL = 3  # An exit code of deploy/install.
# ThreadSanitizer's options are in tests/lib/tsan.c.
SANITIZER_OPTIONS = {
    "ASAN_OPTIONS": "detect_stack_use_after_return=1",
    "UBSAN_OPTIONS": "print_stacktrace=1",
}


def select(arguments: list[str]) -> tuple[list[str], Tier]:
    """Returns the suites that the options ask for, and the tier that sets their depth."""
    parser = argparse.ArgumentParser(prog="tests/run", allow_abbrev=False)
    breadth = parser.add_mutually_exclusive_group()
    breadth.add_argument("--quick", action="store_true")
    breadth.add_argument("--full", action="store_true")
    parser.add_argument("--soak", action="store_true")
    parser.add_argument("--only", action="append", default=[], metavar="SUITE",
                        choices=sorted({*suites.SUITES, *suites.ALIASES}))
    options = parser.parse_args(arguments)
    tier = Tier.SOAK if options.soak else Tier.FULL if options.full else Tier.SOAK if options.only else Tier.DEFAULT
    chosen = [suite for name in options.only for suite in suites.ALIASES.get(name, [name])]
    for name in options.only:
        if tier == Tier.FULL and set(suites.ALIASES.get(name, [name])) & set(suites.TIERS[Tier.SOAK]):
            parser.error(f"--only {name} has tests that are not part of --full; leave out --full")
    if not chosen:
        chosen = suites.QUICK if options.quick else [s for t in Tier if t <= tier for s in suites.TIERS[t]]
    if options.soak:
        chosen = [*chosen, "az", *suites.TIERS[Tier.SOAK]]
    return list(dict.fromkeys(chosen)), tier


def run_queue(jobs: list[Job], queue: Path, logs: Path) -> list[report.Result]:
    """Runs the jobs, and prints a line for each one as it ends."""
    if not jobs:
        raise LookupError("these options select no test")
    by_name = {job.name: job for job in jobs}
    for job in jobs:
        for suffix in "log", "result":
            (logs / f"{job.name}.{suffix}").unlink(missing_ok=True)
    command = ["setpriv", "--pdeathsig", "TERM", *write_queue(jobs, queue, logs)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, process_group=0) as ctest, open(logs / "ctest.log", "w", buffering=1) as log:
        # The supervisors are in CTest's process group, and each one stops its own job.
        handlers = {number: signal.signal(number, lambda *_: os.killpg(ctest.pid, signal.SIGTERM))
                    for number in STOP_SIGNALS if signal.getsignal(number) != signal.SIG_IGN}
        try:
            for line in ctest.stdout or ():
                log.write(line)
                if ended := re.match(r" *(\d+/\d+) +Test +#\d+: (\S+)", line):
                    result = report.read_result(by_name[ended[2]], logs)
                    if result.code is not None:
                        report.print_progress(ended[1], result)
        except OSError:
            os.killpg(ctest.pid, signal.SIGTERM)
            raise
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
    if ctest.returncode == -signal.SIGTERM:
        raise KeyboardInterrupt
    return [report.read_result(job, logs) for job in jobs]


def packages(chosen: list[str]) -> str:
    """Returns the use in deploy/packages that these suites need, besides build and run."""
    return "test-base" if set(chosen) <= {*suites.TIERS[Tier.DEFAULT], "fuzz"} else "test"


def use_container_if_needed(use: str) -> None:
    """Replaces this process with deploy/container if a package is missing and cannot be installed."""
    if subprocess.run(["deploy/install", "--check", "build", "run", use]).returncode == CANNOT_INSTALL:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, and the script would inherit that.
        os.execv("deploy/container", ["deploy/container", "--with", use, "tests/run", *sys.argv[1:]])


def preparation(chosen: list[str], tier: Tier) -> list[Job]:
    """Returns the jobs that must finish before the tests can be listed."""
    install = Job("prepare.packages", ["deploy/install", "build", "run", packages(chosen)], 1800)
    # The default tier configures as deploy/demo does. Any other option would compile the product again.
    options = [] if tier == Tier.DEFAULT else ["-DKLUIS_WERROR=ON"]
    return [install, *(Job(f"prepare.{preset}", ["cmake", "--preset", preset, *options], 900, after=[install])
                       for preset in sorted(suites.presets(chosen, tier)))]


def seed_environment(tier: Tier) -> dict[str, str]:
    """Returns the variable that fixes the tests' seeds. Without it, each test chooses a new seed and prints it."""
    seed = os.environ.get("KLUIS_SEED") or (suites.FIXED_SEED if tier < Tier.SOAK else "")
    if seed and not (seed.isascii() and seed.isdigit() and 0 < int(seed) < 2 ** 64):
        raise LookupError(f"KLUIS_SEED is '{seed}', but must be a number from 1 to {2 ** 64 - 1}")
    return {"KLUIS_SEED": seed} if seed else {}


def main() -> int:
    start = time.monotonic() - int(os.environ.pop("KLUIS_ELAPSED_S", 0))
    chosen, tier = select(sys.argv[1:])
    seed = seed_environment(tier)
    use_container_if_needed(packages(chosen))
    os.environ.update(seed)
    for name, value in SANITIZER_OPTIONS.items():
        os.environ[name] = os.environ.get(name) or value
    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        fcntl.flock(os.open(LOGS, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit("tests/run: another run is using the folder build; wait for it to end, or use another clone")
    print(f"kluis tests on {CORES} cores: {' '.join(chosen)}")
    for folder in str(TOP), tempfile.gettempdir():
        if (free := shutil.disk_usage(folder).free >> 20) < DISK_MIB:
            print(f"Only {free:,} MiB are free in {folder}. A full run needs {DISK_MIB:,} MiB, including its builds.")

    results = run_queue(preparation(chosen, tier), TOP / "build/queue", LOGS)
    if not any(result.failed for result in results):
        jobs = suites.plan(chosen, tier)
        print(f"Running {len(jobs)} jobs. In a fresh clone, the first build takes several minutes.")
        results += run_queue(jobs, TOP / "build/queue", LOGS)
        if "coverage" in chosen:
            results.append(code_coverage.print_report(results, LOGS))
    report.print_summary(results, LOGS, time.monotonic() - start)
    return int(any(result.failed for result in results))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as error:
        sys.exit(f"tests/run: {error}; the run writes to {TOP}/build and {tempfile.gettempdir()}")
    except LookupError as error:
        sys.exit(f"tests/run: {error}")
    except KeyboardInterrupt:
        sys.exit("tests/run: interrupted; the running jobs are being stopped")
