"""check_canary.py CANARY [PLACE LIBRARY]: checks that the races of a canary fail a job of tests/run.

The arguments PLACE and LIBRARY are for canary.c. buffer_canary.c needs none.
The job hides the race as well as it can. It clears the canary's environment, and ignores its output and exit code.
"""
import subprocess
import sys
import tempfile
from pathlib import Path

SUPERVISE = Path(__file__).resolve().parents[1] / "runner/supervise.py"


def run_job(*command: str) -> tuple[int, str]:
    """Returns the job's exit code and log."""
    with tempfile.TemporaryDirectory() as folder:
        code = subprocess.call([sys.executable, SUPERVISE, f"{folder}/job", "100",
                                "sh", "-c", 'env -i "$@" 2>/dev/null; true', "sh", *command])
        return code, Path(folder, "job.log").read_text()


def expect_race(command: list[str], function: str, *texts: str) -> None:
    code, log = run_job(*command)
    assert code != 0, f"the race of {command} did not fail the job:\n{log}"
    for text in "ThreadSanitizer: data race", f"#0 {function} ", *texts:
        assert text in log.replace("__interceptor_", ""), f"the log lacks {text!r}:\n{log}"


def main(canary: str, place: str = "", library: str = "") -> None:
    if place:
        code, log = run_job(canary, place, "none")
        assert code == 0, f"the job failed without a race:\n{log}"
        for access, function in ("store", "race"), ("memcpy", "memcpy"):
            expect_race([canary, place, access], function, "'canary_shared'", library)
    else:
        expect_race([canary, "free"], "free", "libcrypto.so")
        expect_race([canary, "mapped"], "share")


if __name__ == "__main__":
    main(*sys.argv[1:])
