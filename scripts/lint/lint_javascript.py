"""Checks the types and the style of the console's page with TypeScript and ESLint."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import install

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "crates" / "host" / "console" / "src" / "page"


def main():
    install.install(["javascript"])
    tools = install.CACHE / "javascript"
    settings = ROOT / "scripts/lint/javascript"
    typed = subprocess.run([tools / "node_modules" / ".bin" / "tsc", "-p", settings])
    # ESLint looks only at files below its settings, and finds its parts beside them.
    with tempfile.TemporaryDirectory(dir=tools) as folder:
        for path in [settings / "eslint.config.js", *PAGE.glob("*.js"), *install.CLIENTS.glob("*/*.mjs")]:
            shutil.copy(path, folder)
        linted = subprocess.run([tools / "node_modules" / ".bin" / "eslint", "."], cwd=folder)
    return typed.returncode or linted.returncode


if __name__ == "__main__":
    sys.exit(main())
