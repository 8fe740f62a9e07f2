"""supervise.py BASE SECONDS COMMAND...: runs one job of the queue and measures it.

The command's output goes to BASE.log. Its exit code, wall time and CPU time go to BASE.result. It
gets a temporary directory of its own, which is removed if it passes. After SECONDS it is stopped.
A report of ThreadSanitizer from any process of the job is added to the log, and fails the job.
"""
import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
CLEANUP_S = 10
REPORTED = 66
SKIPPED = 77
STOPPED = 124
STOP_SIGNALS = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
SIGNALS = STOP_SIGNALS | {signal.SIGCHLD}


def wait(pid: int, seconds: float) -> int | None:
    """Reaps children until `pid` exits. Returns its exit code, or None on a timeout or a stop signal."""
    deadline = time.monotonic() + seconds
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == pid:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code
        if ended == 0:
            received = signal.sigtimedwait(SIGNALS, max(0, deadline - time.monotonic()))
            if received is None or received.si_signo in STOP_SIGNALS:
                return None


def kill_descendants() -> None:
    """Kills and reaps the processes that the job left behind, so that their CPU time counts too."""
    while children := subprocess.run(["pgrep", "-P", str(os.getpid())], stdout=subprocess.PIPE).stdout.split():
        for pid in map(int, children):
            os.kill(pid, signal.SIGKILL)
        os.wait()


def run(command: list[str], seconds: float) -> int:
    try:
        # With autogroup scheduling, Linux shares the CPU equally between sessions. So a job with
        # hundreds of threads does not starve the others.
        pid = os.posix_spawnp(command[0], command, os.environ, setsid=True, setsigmask=(),
                              setsigdef=STOP_SIGNALS | {signal.SIGPIPE, signal.SIGXFSZ})
    except OSError as error:
        print(f"FAIL cannot start {command[0]}: {error.strerror}")
        return 127
    code = wait(pid, seconds)
    if code is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGTERM)
        wait(pid, CLEANUP_S)
        print(f"FAIL the job was interrupted, or did not finish within {seconds:.0f} s")
    kill_descendants()
    return STOPPED if code is None else code


def run_and_collect_reports(command: list[str], seconds: float) -> int:
    # tests/lib/tsan.c finds this folder by the ids of a process's ancestors, so it needs no environment.
    folder = Path(f"/tmp/kluis-reports-{os.getpid()}")
    shutil.rmtree(folder, ignore_errors=True)
    try:
        folder.mkdir()
    except OSError as error:
        print(f"FAIL cannot create {folder}: {error.strerror}; remove it if an earlier run has left it behind")
        return 1
    folder.chmod(0o1777)
    code = run(command, seconds)
    reports = sorted((file for file in folder.iterdir() if file.is_file() and not file.is_symlink()),
                     key=os.path.getmtime)
    for report in reports:
        print(report.read_text(errors="replace"))
        print(f"FAIL ThreadSanitizer reported a problem in the process {report.name.partition('.')[2]}")
    shutil.rmtree(folder)
    return REPORTED if reports and code in (0, SKIPPED) else code


def main() -> int:
    base, seconds, *command = sys.argv[1:]
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    libc = ctypes.CDLL(None)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
    libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # CTest's pipe stays open in this process only, so it closes when the job has ended.
    os.dup(1)
    with open(f"{base}.log", "a") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    scratch = os.environ["TMPDIR"] = tempfile.mkdtemp(prefix="kluis-")
    os.chmod(scratch, 0o1777)  # Some tests run programs as another user.

    start = time.monotonic()
    code = run_and_collect_reports(command, float(seconds))
    wall = time.monotonic() - start
    interrupted = code == STOPPED and wall < float(seconds)
    used = os.times()
    cpu = used.children_user + used.children_system
    Path(f"{base}.result").write_text(f"{code} {wall:.1f} {cpu:.1f}\n")
    if os.listdir(scratch) and (not (code in (0, SKIPPED) or interrupted) or "KLUIS_KEEP" in os.environ):
        print(f"The temporary files are kept in {scratch}.")
    else:
        shutil.rmtree(scratch, ignore_errors=True)
    return code


if __name__ == "__main__":
    sys.exit(main())
