"""Fails if a test belongs to no tier of tests/run.

Every test in the CMake files needs a label that a suite runs. Every test file must be part of a job's command, or of a
program that a job runs.
"""
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import suites
from ctest_files import TOP, configured_tests

# Benchmarks assert nothing, and canaries are input for the tidy checks.
NOT_TESTS = ("tests/bench/", "tests/tidy/canary/")
# Some tests exist only with the sanitizers, or only without them.
PRESETS = ("dev", "release", "tsan")


def sources_of(programs: set[str], build: Path) -> Iterator[Path]:
    """Yields the source files of the named programs."""
    for entry in json.loads((build / "compile_commands.json").read_text()):
        if programs.intersection(re.findall(r"CMakeFiles/([^/]+)\.dir/", entry["command"])):
            yield Path(entry["file"])


def problems(top: Path, builds: dict[str, Path]) -> Iterator[str]:
    """Yields the problems of the source tree `top`, given its configured build for each preset."""
    labels = {label for suite, (_, own) in suites.LABELLED.items() if suite in suites.SUITES for label in own}
    tests = [replace(test, preset=preset) for preset, build in builds.items() for test in configured_tests(build)]
    run = {test.name for test in tests for preset, own in suites.LABELLED.values()
           if test.preset == preset and test.labels & own}
    for test in {test.name: test for test in tests}.values():
        if not test.labels or test.labels - labels:
            yield f"the test {test.name} belongs to no tier; give it only labels from: {' '.join(sorted(labels))}"
        elif test.name not in run:
            yield (f"the test {test.name} belongs to no tier, because the build of its suite lacks it; "
                   "see LABELLED in tests/runner/suites.py")
    scripts = [job for tier in suites.Tier for job in suites.scripts(tier)]
    for job in scripts:
        if job.suite not in suites.SUITES:
            yield f"the job {job.name} belongs to no tier; add its suite to TIERS in tests/runner/suites.py"

    used = {top / word for job in tests + scripts for word in job.command}
    programs = {file.name for file in used}
    used |= {file for build in builds.values() for file in sources_of(programs, build)}
    # tests/applications/run finds these itself.
    used |= {file for file in top.glob("tests/applications/test_*") if os.access(file, os.X_OK)}
    for pattern in "**/test_*", "**/fuzz_*.c", "*/run":
        for file in sorted((top / "tests").glob(pattern)):
            name = str(file.relative_to(top))
            is_source = file.is_file() and file.suffix in ("", ".c", ".sh", ".py", ".js", ".mjs")
            if is_source and file not in used and not name.startswith(NOT_TESTS):
                yield f"{name} belongs to no tier; add it to a CMakeLists.txt or to tests/runner/suites.py"


def unknown_names(build: Path) -> Iterator[str]:
    """Yields a problem for each test that suites.py selects by a name that no test has."""
    named = suites.DEFAULT_CLUSTERS | {job.partition(".")[2] for job in (*suites.LATER_TIER, *suites.FEWER_MUTATIONS)}
    for name in sorted(named - {test.name for test in configured_tests(build)}):
        yield f"tests/runner/suites.py names the test {name}, which does not exist"


def main() -> str | None:
    with tempfile.TemporaryDirectory() as folder:
        builds = {preset: Path(folder, preset) for preset in PRESETS}
        for preset, build in builds.items():
            subprocess.run(["cmake", "--preset", preset, "-B", build], cwd=TOP, check=True, stdout=subprocess.DEVNULL)
        return "\n".join([*problems(TOP, builds), *unknown_names(builds["release"])]) or None


if __name__ == "__main__":
    sys.exit(main())
