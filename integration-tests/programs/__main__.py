"""Installs the PARTS that a program needs, and calls its `main`."""

import importlib
import os
import sys
from pathlib import Path

import pytest


class Program:
    """Runs in place of a test session, so that pytest makes a failed `assert` show its values."""

    def __init__(self, name: str) -> None:
        self.module = f"programs.{name.replace('-', '_')}"

    def pytest_cmdline_main(self) -> int:
        pytest.register_assert_rewrite("harness", self.module)
        program = importlib.import_module(self.module)
        if not {"-h", "--help"} & set(sys.argv):
            importlib.import_module("harness.install").install(program.PARTS)
        return int(program.main() or 0)


if __name__ == "__main__":
    names = sorted(path.stem.replace("_", "-") for path in Path(__file__).parent.glob("[a-z]*.py"))
    del sys.argv[0]
    if not sys.argv or sys.argv[0] not in names:
        sys.exit(f"usage: programs/run {{{','.join(names)}}} [--help | OPTION...]")
    sys.exit(pytest.main(["-c", os.devnull, "--noconftest", "--capture=no"], [Program(sys.argv[0])]))
