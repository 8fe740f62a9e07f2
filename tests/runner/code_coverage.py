"""The suite coverage: prepares its tests, and reports the lines and branches of the product that they ran.

As a program, it reports the counts that build/coverage holds now, also while the suite is still running.
"""
import json
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

from ctest_files import TOP, Job
from report import Result

BUILD = TOP / "build/coverage"
# common/cmake/warnings.cmake compiles this folder's path into the programs, for tests that clear the environment.
COUNTS = BUILD / "counts"
ANNOTATED = BUILD / "annotated"
PROGRAMS = ["server/kluisd", "client/cli/kluis", "client/lib/libkluis.so"]
SOURCES = ["client", "common", "server"]

# These arguments replace those of the CMake files, because more seeds mostly repeat the same lines.
FEWER_REPETITIONS = {
    "coverage.sim": ["--seeds", "30"],
    "coverage.sim_cuts": ["--cuts", "--seeds", "16"],
    "coverage.sim_four_regions": ["--four-regions", "--seeds", "8"],
    "coverage.sim_bad_links": ["--bad-links", "--seeds", "8"],
    "coverage.sim_joining": ["--joining", "--seeds", "8"],
}


def adapt(job: Job) -> None:
    """Shortens a test, and makes it wait until the counts of earlier runs are removed."""
    job.command[1:] = FEWER_REPETITIONS.get(job.name, job.command[1:])
    # Test programs that link the same objects in another order have the same %m, but cannot share a file.
    job.environment["LLVM_PROFILE_FILE"] = f"{COUNTS}/{job.name}.%m%c.profraw"
    job.after.append(Job("coverage.reset", ["rm", "-rf", str(COUNTS), str(ANNOTATED)], 300, preset="coverage"))


def table(files: list[dict[str, Any]]) -> str:
    """Adds up the files of an llvm-cov export by folder. Each folder includes the folders below it."""
    sums: dict[str, Counter[str]] = defaultdict(Counter)
    for file in files:
        parts = Path(file["filename"]).relative_to(TOP).parent.parts
        for folder in {"total", parts[0], "/".join(parts[:2])}:
            for kind in "lines", "branches":
                sums[folder][kind] += file["summary"][kind]["count"]
                sums[folder][f"covered {kind}"] += file["summary"][kind]["covered"]
    rows = [f"{'folder':20}{'lines':>10}{'covered':>9}{'branches':>10}{'covered':>9}"]
    for folder, own in sorted(sums.items()):
        rows.append(f"{folder:20}" + "".join(
            f"{own[kind]:10,}{own[f'covered {kind}'] / own[kind]:9.1%}" if own[kind] else f"{0:10}{'-':>9}"
            for kind in ("lines", "branches")))
    return "\n".join(rows)


def llvm(*command: str | Path) -> str:
    done = subprocess.run(command, cwd=BUILD, capture_output=True, text=True)
    if done.returncode != 0:
        raise LookupError(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout


def measure() -> str:
    """Writes the annotated sources, and returns the figures. Raises LookupError if counts are missing or damaged."""
    counts = sorted(COUNTS.glob("*.profraw"))
    if not counts:
        raise LookupError(f"{COUNTS} has no counts; run tests/run --only coverage")
    llvm("llvm-profdata-22", "merge", "--failure-mode=any", "-o", "merged.profdata", *counts)
    inputs = ["--instr-profile=merged.profdata", PROGRAMS[0], *(f"--object={name}" for name in PROGRAMS[1:]),
              *(str(TOP / folder) for folder in SOURCES)]
    shutil.rmtree(ANNOTATED, ignore_errors=True)
    llvm("llvm-cov-22", "show", "--show-branches=count", "--show-instantiations=false", f"-o={ANNOTATED}", *inputs)
    for folder in SOURCES:  # llvm-cov repeats the absolute path of each source below its output folder.
        Path(f"{ANNOTATED}/coverage{TOP}", folder).rename(ANNOTATED / folder)
    shutil.rmtree(ANNOTATED / "coverage")
    files = json.loads(llvm("llvm-cov-22", "export", "--summary-only", *inputs))["data"][0]["files"]
    return f"{table(files)}\nThe annotated sources are in build/coverage/annotated, where index.txt lists each file."


def print_report(results: list[Result], logs: Path) -> Result:
    """Prints the figures of a run, and returns the report's own result. It fails if a test failed or lost counts."""
    own = [result for result in results if result.job.suite == "coverage"]
    failed = [result.job.name for result in own if result.failed]
    lost = [result.job.name for result in own if result.log.exists() and b"LLVM Profile " in result.log.read_bytes()]
    skipped = [result.job.name for result in own if result.skipped]
    code = int(bool(failed or lost))
    try:
        if "coverage.reset" in failed:
            raise LookupError("the build failed, or the counts of an earlier run could not be removed")
        text = measure()
        for verb, names in ("skipped cases", skipped), ("could not write their counts", lost), ("failed", failed):
            if names:
                text += f"\nThe figures are incomplete, because these tests {verb}: {' '.join(names)}"
    except (LookupError, OSError) as error:
        code, text = 1, f"The coverage is unknown: {error}"
    print(f"\n{text}")
    log = logs / "coverage.report.log"
    log.write_text(f"{text}\n")
    return Result(Job("coverage.report", [], 0), log, code, passed=1 - code, failed=code)


if __name__ == "__main__":
    try:
        print(measure())
    except (LookupError, OSError) as problem:
        sys.exit(f"The coverage is unknown: {problem}")
