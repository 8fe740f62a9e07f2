"""Stands in for rclone on a directory, with the faults of real storage. The files fault-NAME switch them on.

outage       Every call fails.
lost-answer  The next upload is stored, and reported as failed.
torn-upload  The next upload of a numbered file stores half of it, and fails.
torn-base    The same for the next upload of a base.
late-listing A listing omits the files of the last 15 s.

A name can always be written only once.
"""
import os
import shutil
import sys
import time
from pathlib import Path

NO_DIRECTORY = 3


def happens_once(fault):
    try:
        os.unlink(f"fault-{fault}")
    except FileNotFoundError:
        return False
    return True


def upload(source, target):
    if target.exists():
        sys.exit("Failed to copyto: the name can be written only once")
    data = source.read_bytes()
    torn = happens_once({".segments": "torn-upload", "base": "torn-base"}.get(target.suffix or target.name))
    target.parent.mkdir(parents=True, exist_ok=True)
    part = Path(f"part-{os.getpid()}")
    part.write_bytes(data[:len(data) // 2] if torn else data)
    part.rename(target)
    if torn or happens_once("lost-answer"):
        sys.exit("Failed to copyto: connection reset")


def list_files(folder, options):
    if not folder.is_dir():
        sys.exit(NO_DIRECTORY)
    if "--no-traverse" in options:
        found = [path for path in [folder / sys.stdin.read()] if path.exists()]
    else:
        found = folder.glob("cluster-*/*/*" if "--recursive" in options else "*")
        if os.path.exists("fault-late-listing"):
            found = [path for path in found if path.is_dir() or path.stat().st_mtime < time.time() - 15]
    for path in found:
        print(f"{path.stat().st_size};{path.relative_to(folder)}{'/' * path.is_dir()}")


def main():
    options = sys.argv[1:sys.argv.index("--")]
    command, = (word for word in options if not word.startswith("-"))
    paths = [Path(word.removeprefix("far:")) for word in sys.argv[len(options) + 2:]]
    if os.path.exists("fault-outage"):
        sys.exit(f"Failed to {command}: connection refused")
    if command == "copyto":
        upload(*paths)
    elif command == "lsf":
        list_files(*paths, options)
    elif (file := paths[0] / sys.stdin.read()).exists():
        assert command == "cat"
        with file.open("rb") as source:
            shutil.copyfileobj(source, sys.stdout.buffer)


if __name__ == "__main__":
    main()
