"""Builds the wheel, installs it outside the checkout and runs crates/cli/python/tests against it, with one verdict per test.

maturin moves target/optimized/ottla away while it builds, so no other suite may run at the same time.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from harness import broker  # noqa: F401 - makes SIGTERM run the cleanup
from harness.report import shorten
from harness.wheels import ROOT, TESTS, install_in_new_venv, run, user_environment

VERDICTS = {"failure": "FAIL", "error": "FAIL", "skipped": "SKIP"}


def print_verdicts(report):
    for case in ElementTree.parse(report).iter("testcase"):
        name = "-".join(case.get("name").removeprefix("test_").replace("_", " ").split())
        problems = [child for child in case if child.tag in VERDICTS]
        for problem in problems:
            print(f"{VERDICTS[problem.tag]} {name}: {shorten(' '.join(problem.get('message', '').split()))}")
        if not problems:
            print(f"PASS {name} ({float(case.get('time')):.1f} s)")


def main():
    # The runner has built this profile, so Cargo has nothing to compile.
    env = user_environment(PROFILE="optimized")
    with tempfile.TemporaryDirectory(prefix="integration-wheel-") as directory:
        place = Path(directory)
        wheel = run(ROOT / "scripts" / "wheel", place, env=env).strip()
        python = install_in_new_venv(place / "venv", wheel, env)
        shutil.copytree(TESTS, place / "tests", ignore=shutil.ignore_patterns("__pycache__"))
        chosen = os.environ.get("SCENARIO", "").replace("-", "_")
        command = [python, "-m", "pytest", "--basetemp", place / "tmp", "--junit-xml", "report.xml", "-k", chosen, "tests"]
        code = subprocess.run(command, cwd=place, env=env, stdin=subprocess.DEVNULL, stdout=sys.stderr).returncode
        print_verdicts(place / "report.xml")
        return code


sys.exit(main())
