"""Selects the tests, runs each in a sandbox of its own, and checks the results."""

import argparse
import json
import os
import subprocess
import sys
from dataclasses import asdict
from fnmatch import fnmatchcase
from pathlib import Path

from harness import install
from kafka_suites import sandbox
from kafka_suites.known_failures import KnownFailures
from kafka_suites.model import ROOT, Test
from kafka_suites.results import Results
from kafka_suites.runner import report, run
from kafka_ducktape.installation import HERE, PYTHON, Installation
from kafka_ducktape.nodes import KAFKA_HOME
from kafka_ducktape.sampling import SUITES, Case, sample

CAUSES = ("needs-jvm", "fails-on-kafka", "too-large", "difference")
DRIVER = ("env", f"PYTHONPATH={HERE.parent}:{KAFKA_HOME}/tests", str(PYTHON), "-u", "-W", "ignore", "-m", "kafka_ducktape.driver")


def parse_options(description: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser("run", description=description)
    parser.add_argument("source", type=Path, help="a Kafka source tree; only bin, config and tests are read")
    parser.add_argument("--only", nargs="+", default=["*/*"], metavar="SUITE[/PATTERN]",
                        help=f"such as 'core/transactions_test.*'; the suites are {', '.join(SUITES)}")
    parser.add_argument("--where", nargs="+", default=[], metavar="KEY=VALUE",
                        help="sample among the parameter sets with these values; the results are stored separately")
    parser.add_argument("--kind", choices=["ottla", "kafka"], default="ottla", help="with kafka, every failure is reported")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--resume", action="store_true", help="run only the tests without a result, or with an unexpected one")
    mode.add_argument("--report", action="store_true", help="run nothing, and check the stored results")
    mode.add_argument("--list", action="store_true", help="run nothing, and print the sampled parameters")
    options = parser.parse_args()
    options.only = [pattern if "/" in pattern else f"{pattern}/*" for pattern in options.only]
    return options


def select(installation: Installation, options: argparse.Namespace, known: KnownFailures) -> list[Case]:
    """Raises ValueError if a pattern or a list names a test that does not exist."""
    listing = subprocess.run(sandbox.command(*DRIVER, str(installation.source)), capture_output=True, text=True)
    if listing.returncode:
        raise ValueError(f"failed to list the tests in {installation.source}: {listing.stderr}")
    cases = [Case(**fields) for fields in json.loads(listing.stdout)]
    lines = [line.split() for line in (HERE / "samples.txt").read_text().splitlines() if line and not line.startswith("#")]
    preferred = {test: assignments for test, *assignments in lines}
    for test in [*known.entries, *preferred]:
        if not any(case.id == test and case.has(preferred.get(test, [])) for case in cases):
            raise ValueError(f"{' '.join([test, *preferred.get(test, [])])} is listed, but does not exist")
    sampled = sample([case for case in cases if case.has(options.where)], preferred)
    selected: dict[str, Case] = {}
    for pattern in options.only:
        matches = {case.symbol: case for case in sampled if fnmatchcase(case.id, pattern)}
        if not matches:
            raise ValueError(f"{' '.join([pattern, *options.where])} selects no test")
        selected |= matches
    return list(selected.values())


def main(description: str) -> int:
    options = parse_options(description)
    os.environ["INTEGRATION_KIND"] = options.kind
    try:
        listing = (HERE / "known-failures.toml").read_text() if options.kind == "ottla" else ""
        known = KnownFailures(listing, (ROOT / "docs/reference/kafka-differences.md").read_text(), CAUSES)
        installation = Installation(options.source)
        installation.install()
        cases = select(installation, options, known)
        if options.kind == "ottla" and not (options.report or options.list):
            os.environ["OTTLA_BIN"] = str(Path(install.ottla()).resolve(strict=True))
    except (ValueError, FileNotFoundError, install.InstallError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    if options.list:
        for case in cases:
            print(case.id, case.skip_reason() or " ".join(f"{key}={value}" for key, value in case.parameters.items()))
        return 0
    directory = ROOT / ".build" / "system-tests" / ",".join([options.kind, *sorted(options.where)])
    results = Results(directory)
    tests = [Test(case.suite, case.name, (*DRIVER, str(installation.source), str(directory / case.id)), json.dumps(asdict(case)), case.name)
             for case in cases]
    if not options.report:
        run([test for test in tests if not options.resume or known.mismatch(test.id, results.latest.get(test.id))], 1, results, known)
    errors = report(tests, results, known)
    for message in errors:
        print(f"error: {message}", file=sys.stderr)
    print(f"results and logs: {directory}")
    return 1 if errors else 0
