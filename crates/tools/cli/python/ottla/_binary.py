"""Finds the `ottla` binary."""

import functools
import os
import shutil
from pathlib import Path

from ._errors import StartError


def binary() -> Path:
    """The binary that `OTTLA_BIN` names, or else the one that was installed with this package."""
    named = os.environ.get("OTTLA_BIN")
    if not named:
        return _installed()
    found = shutil.which(named)
    if found is None:
        raise StartError(f"failed to find the binary: OTTLA_BIN={named} is not an executable file; correct or unset OTTLA_BIN")
    return Path(found).absolute()


@functools.cache
def _installed() -> Path:
    """Reads the installer's record, because PATH lacks the directory of a virtual environment that is not activated."""
    import importlib.metadata  # This import is slow, and pytest loads the package in every session.

    try:
        files = importlib.metadata.files("ottla") or []
    except importlib.metadata.PackageNotFoundError:
        files = []
    # `pip install --target` moves the binary after it has written the record.
    moved = Path(__file__).parent.parent / "bin" / "ottla"
    for path in [moved, *(Path(file.locate()) for file in files if file.name == "ottla")]:
        if path.is_file():
            return path.resolve()
    raise StartError("failed to find the binary: it was not installed with this package; install the wheel, or set OTTLA_BIN")
