"""Applies the example patches to a scratch copy, and checks the result over the wire and with `make check`."""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from stability import cargo, listing

from . import wire

ROOT = Path(__file__).resolve().parents[2]
PATCHES = sorted(Path(__file__).with_name("patches").glob("*.patch"))
INTERFACES = "integration-tests/interfaces"
EDITS_MAX = {"topic-setting": 2, "metric": 2}


def run(directory: Path, *command: str | Path) -> None:
    if subprocess.run(command, cwd=directory).returncode:
        sys.exit(f"error: `{' '.join(map(str, command))}` failed in {directory}")


def copy_sources(copy: Path) -> None:
    """Copies the working tree without its ignored files into a new repository."""
    if copy.exists():
        shutil.rmtree(copy)
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True)
    for name in listed.split("\0"):
        if (ROOT / name).is_file() or (ROOT / name).is_symlink():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
    run(copy, "git", "init", "--quiet")


def apply(patch: Path, copy: Path) -> str:
    """Returns a summary, in which an edit is a run of adjacent changed lines."""
    run(copy, "git", "apply", patch)
    name = patch.stem.partition("-")[2]
    hunks, files = re.subn(r"(?m)^--- .*\n\+\+\+ .*\n", "", patch.read_text())
    edits = len(re.findall(r"(?m)(?:^[+-].*\n)+", hunks))
    if edits > EDITS_MAX.get(name, edits):
        sys.exit(f"error: {patch.name} has {edits} edits; at most {EDITS_MAX[name]} are allowed")
    return f"{name:16} edits: {edits:2}, files: {files}"


def check_released_entries(copy: Path) -> None:
    for path in sorted((ROOT / INTERFACES).glob("*.txt")):
        extended = listing.read(copy / INTERFACES / path.name)
        for subject, facts in listing.read(path).items():
            if lost := facts - extended.get(subject, set()):
                sys.exit(f"error: the rehearsal changed released entries of {subject} in {path.name}: {sorted(lost)}")


def main() -> None:
    argparse.ArgumentParser(prog="scripts/rehearsal/run", description=__doc__).parse_args()
    scratch = ROOT / ".build" / "rehearsal"
    # The copy must not replace the binaries of the real build.
    os.environ["CARGO_TARGET_DIR"] = os.environ["CARGO_BUILD_BUILD_DIR"] = str(scratch / "target")
    copy = scratch / "source"
    copy_sources(copy)
    summaries = [apply(patch, copy) for patch in PATCHES]
    run(copy, "git", "add", "--all")
    wire.check(cargo.binary(copy))
    run(copy, "make", "record-interfaces", "check")
    check_released_entries(copy)
    print("\n".join([*summaries, f"The rehearsal passed. {scratch} holds the copy and its build, and is safe to delete."]))


if __name__ == "__main__":
    main()
