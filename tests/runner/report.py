"""Reads the results of the jobs, and prints the failures, the slowest jobs and the totals."""
import os
import re
from dataclasses import dataclass
from pathlib import Path

from ctest_files import TOP, Job
from supervise import SKIPPED

SLOWEST = 15
FINDING = re.compile(r"^KLUIS_SEED|^FAIL|FAILED|error:|undefined reference|Sanitizer|^\[  ERROR |^\w+Error")
# A sanitizer's report begins with the stacks of the faulty accesses.
SANITIZER_REPORT = re.compile(r"(WARNING|ERROR): \w+Sanitizer")
SANITIZER_LINES = 30


@dataclass
class Result:
    job: Job
    log: Path
    code: int | None = None  # None if the job did not run.
    wall_s: float = 0
    cpu_s: float = 0
    passed: int = 0
    failed: int = 0
    skipped: tuple[str, ...] = ()


def read_result(job: Job, logs: Path) -> Result:
    """Counts a job as one test, unless it is a drill or a script that prints its number of checks."""
    log, measured = logs / f"{job.name}.log", logs / f"{job.name}.result"
    if not measured.exists() or not measured.read_text():
        return Result(job, log, failed=1)
    code, wall, cpu = measured.read_text().split()
    result = Result(job, log, int(code), float(wall), float(cpu))
    output = log.read_text(errors="replace")
    if not job.labels:
        totals = re.findall(r"^(\d+) passed, (\d+) failed$", output, re.M)
        result.passed = len(re.findall("^PASSED ", output, re.M)) + sum(int(passed) for passed, _ in totals)
        result.failed = len(re.findall("^FAILED ", output, re.M)) + sum(int(failed) for _, failed in totals)
    if result.code == SKIPPED and job.may_skip and not result.failed:
        result.skipped = (output.strip().rpartition("\n")[2] or "it cannot run on this machine",)
        return result
    if result.code != 0 or output.endswith("0 passed, 0 failed\n") and not result.passed:
        result.failed = result.failed or 1
    elif not result.failed:
        result.passed = result.passed or 1
    # A cmocka program passes even if it skips cases.
    result.skipped = tuple(sorted(set(re.findall(r"^\[  SKIPPED \] (\S+)$", output, re.M))))
    return result


def print_failure(result: Result, last_lines: int) -> None:
    """Prints the lines of a log that report a failure, the start of a sanitizer's report, and the end of the log."""
    lines = result.log.read_text(errors="replace").splitlines()
    earlier = lines[:-last_lines]
    findings = [i for i, line in enumerate(earlier) if FINDING.search(line)][:12]
    start = next((i for i, line in enumerate(earlier) if SANITIZER_REPORT.search(line)), len(earlier))
    shown = [line for i, line in enumerate(earlier) if i in findings or start <= i < start + SANITIZER_LINES]
    if start + SANITIZER_LINES < len(earlier):
        shown.append("...")
    print(f"---- {result.job.name} failed with exit code {result.code}; see {os.path.relpath(result.log, TOP)}")
    for line in shown + lines[-last_lines:]:
        print(line[:300])


def print_progress(position: str, result: Result) -> None:
    verdict = "FAILED" if result.failed else "passed" if result.passed else "skipped"
    print(f"{position:>7} {verdict:7} {result.wall_s:5.0f} s  {result.job.name}")
    if result.failed:
        print_failure(result, 40)


def counts(results: list[Result]) -> tuple[int, int, int]:
    return sum(r.passed for r in results), sum(r.failed for r in results), sum(len(r.skipped) for r in results)


def print_summary(results: list[Result], logs: Path, wall_s: float) -> None:
    """Also writes the times of all jobs to times.txt among the logs."""
    ran = sorted((result for result in results if result.code is not None), key=lambda result: -result.wall_s)
    times = ["# wall s   CPU s  job\n", *(f"{r.wall_s:8.1f}{r.cpu_s:8.1f}  {r.job.name}\n" for r in ran)]
    (logs / "times.txt").write_text("".join(times))
    print("\nThe slowest jobs (build/logs/times.txt lists all):\n" + "".join(times[:SLOWEST + 1]))
    for suite in dict.fromkeys(result.job.suite for result in results):
        own = [result for result in results if result.job.suite == suite]
        passed, failed, skipped = counts(own)
        print(f"{suite:14}{passed:5} passed{failed:5} failed{skipped:5} skipped"
              f"{sum(result.cpu_s for result in own):7.0f} s of CPU")
    for result in ran:
        for reason in result.skipped:
            print(f"SKIPPED: {result.job.name}: {reason}")
        if result.failed:  # The failures are repeated, in case only the end of the output is read.
            print_failure(result, 5)
    if missing := [result.job.name for result in results if result.code is None]:
        print(f"---- {len(missing)} jobs count as failed because they have no result, for example {missing[0]}. "
              "A build that they need failed, the disk is full, or the run was interrupted.")
    print(f"total {wall_s:.0f} s")
    print("{} passed, {} failed, {} skipped".format(*counts(results)))
