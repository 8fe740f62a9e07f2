"""check_tiers.py BUILD: fails if a test belongs to no tier of tests/run.

Every test in the CMake files of BUILD needs a label that a suite runs. Every test file must be compiled, or be part of
a job's command.
"""
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import suites
from ctest_files import TOP, configured_tests

# Benchmarks assert nothing, and canaries are input for the tidy checks.
NOT_TESTS = ("tests/bench/", "tests/tidy/canary/")


def problems(top: Path, build: Path) -> Iterator[str]:
    labels = {label for suite, (_, own) in suites.LABELLED.items() if suite in suites.SUITES for label in own}
    tests = list(configured_tests(build))
    for test in tests:
        if not test.labels or test.labels - labels:
            yield f"the test {test.name} belongs to no tier; give it only labels from: {' '.join(sorted(labels))}"
    scripts = [job for tier in suites.Tier for job in suites.scripts(tier)]
    for job in scripts:
        if job.suite not in suites.SUITES:
            yield f"the job {job.name} belongs to no tier; add its suite to TIERS in tests/runner/suites.py"

    used = {top / word for job in tests + scripts for word in job.command}
    used |= {Path(entry["file"]) for entry in json.loads((build / "compile_commands.json").read_text())}
    # tests/applications/run finds these itself.
    used |= {file for file in top.glob("tests/applications/test_*") if os.access(file, os.X_OK)}
    for pattern in "**/test_*", "**/fuzz_*.c", "*/run":
        for file in sorted((top / "tests").glob(pattern)):
            name = str(file.relative_to(top))
            is_source = file.is_file() and file.suffix in ("", ".c", ".sh", ".py", ".js", ".mjs")
            if is_source and file not in used and not name.startswith(NOT_TESTS):
                yield f"{name} belongs to no tier; add it to a CMakeLists.txt or to tests/runner/suites.py"


if __name__ == "__main__":
    sys.exit("\n".join(problems(TOP, Path(sys.argv[1]).resolve())) or 0)
