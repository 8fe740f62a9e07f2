"""check_canary.py CANARY PLACE LIBRARY: checks that a race of canary.c fails a job of tests/run.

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


def main() -> None:
    canary, place, library = sys.argv[1:]
    code, log = run_job(canary, place, "none")
    assert code == 0, f"the job failed without a race:\n{log}"
    for access, function in ("store", "race"), ("memcpy", "memcpy"):
        code, log = run_job(canary, place, access)
        assert code != 0, f"the race through a {access} did not fail the job:\n{log}"
        for text in "ThreadSanitizer: data race", "'canary_shared'", f"#0 {function} ", library:
            assert text in log.replace("__interceptor_", ""), f"the log lacks {text!r}:\n{log}"


if __name__ == "__main__":
    main()
