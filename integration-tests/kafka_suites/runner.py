"""Selects tests, distributes them over workers and reports."""

import argparse
import fcntl
import os
import queue
import sys
import threading
import time
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path

from harness import install

from kafka_suites import client_suites, java_suites
from kafka_suites.known_failures import KnownFailures
from kafka_suites.model import CACHE, HERE, ROOT, Result, Test
from kafka_suites.results import Results
from kafka_suites.sandbox import Worker

SUITES = java_suites.SUITES | client_suites.SUITES


def parse_options(description: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser("run", description=description)
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--only", nargs="+", default=list(SUITES), metavar="SUITE[/PATTERN]",
                           help=f"such as 'cluster/ShareConsumerTest.*'; the suites are {', '.join(SUITES)}")
    selection.add_argument("--short", action="store_true", help="only the tests in short.txt")
    parser.add_argument("--kind", choices=["ottla", "kafka"], default="ottla", help="with kafka, every failure is reported")
    parser.add_argument("--jobs", type=int, default=3, help="batches at a time (default: 3)")
    parser.add_argument("--resume", action="store_true", help="run only the tests without a result, or with an unexpected one")
    parser.add_argument("--report", action="store_true", help="run nothing, and check the stored results")
    options = parser.parse_args()
    if options.short:
        options.only = [line for line in (HERE / "short.txt").read_text().splitlines() if line and not line.startswith("#")]
    options.only = [pattern if "/" in pattern else f"{pattern}/*" for pattern in options.only]
    if unknown := {suite_of(pattern) for pattern in options.only} - set(SUITES):
        parser.error(f"unknown suite {', '.join(unknown)}; the suites are {', '.join(SUITES)}")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    return options


def suite_of(pattern: str) -> str:
    return pattern.partition("/")[0]


def discover(patterns: list[str]) -> list[Test]:
    """Installs the suites that the patterns name, and returns all their tests."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return [test for suite in dict.fromkeys(map(suite_of, patterns)) for test in SUITES[suite]()]


def work(batches: queue.SimpleQueue[list[Test] | None], results: Results, known: KnownFailures) -> None:
    worker = None
    while batch := batches.get():
        if worker is None or not worker.can_run(batch[0]):
            if worker:
                worker.kill()
            worker = Worker(batch[0].worker)
        began = time.monotonic()
        outcomes = worker.run(batch, results.log(batch[0]))
        for test in batch:
            result = Result.of([outcome for outcome in outcomes if outcome["test"] == test.name])
            results.record(test, result, time.monotonic() - began)
            is_known = result.status == "fail" and not known.mismatch(test.id, result)
            print(f"{'KNOWN' if is_known else result.status.upper()} {test.id}\n", end="", flush=True)
            if result.status == "fail" and test.batch != test.name:
                # A failed test may leave Streams applications or Connect workers running.
                worker.kill()
    if worker:
        worker.kill()


def run(tests: list[Test], jobs: int, results: Results, known: KnownFailures) -> None:
    results.forget(tests)
    batches: dict[tuple[str, str], list[Test]] = {}
    for test in tests:
        batches.setdefault((test.suite, test.batch), []).append(test)
    waiting: queue.SimpleQueue[list[Test] | None] = queue.SimpleQueue()
    for batch in [*batches.values(), *[None] * jobs]:
        waiting.put(batch)
    # A sandbox dies with the thread that started it, so an interrupt leaves nothing behind.
    threads = [threading.Thread(target=work, args=(waiting, results, known), daemon=True) for _ in range(jobs)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def report(tests: list[Test], results: Results, known: KnownFailures) -> list[str]:
    """Prints the counts of each suite, and returns the errors."""
    errors = []
    counts: dict[str, Counter[str]] = {test.suite: Counter() for test in tests}
    for test in tests:
        result = results.latest.get(test.id)
        if mismatch := known.mismatch(test.id, result):
            errors.append(f"{test.id} {mismatch[:500]}")
            counts[test.suite]["unexpected" if result else "not run"] += 1
        elif result:
            counts[test.suite][known.entries[test.id].cause if result.status == "fail" else result.status] += 1
    keys = ("pass", "skip", *known.causes, "unexpected", "not run")
    for suite, count in counts.items():
        print(f"{suite}: {count.total()} tests, " + ", ".join(f"{count[key]} {key}" for key in keys))
        if count["skip"] == count.total():
            errors.append(f"{suite} skipped all its tests")
    return errors


def main(description: str) -> int:
    options = parse_options(description)
    os.environ["INTEGRATION_KIND"] = options.kind
    try:
        listing = (HERE / "known-failures.toml").read_text() if options.kind == "ottla" else ""
        known = KnownFailures(listing, (ROOT / "docs/reference/kafka-differences.md").read_text())
        existing = discover(options.only)
        if options.kind == "kafka":
            install.resolve_jars("broker")
        elif not options.report:
            os.environ["OTTLA_BIN"] = str(Path(install.ottla()).resolve())
    except (ValueError, install.InstallError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    ids = {test.id for test in existing}
    other_suites = set(SUITES) - set(map(suite_of, options.only))
    errors = [f"{test} is listed, but does not exist" for test in known.entries if test not in ids and suite_of(test) not in other_suites]
    errors += [f"{pattern} selects no test" for pattern in options.only if not any(fnmatchcase(test, pattern) for test in ids)]
    tests = list(dict.fromkeys(test for pattern in options.only for test in existing if fnmatchcase(test.id, pattern)))
    results = Results(ROOT / ".build" / "kafka-suites" / options.kind)
    if not options.report:
        pending = [test for test in tests if not options.resume or known.mismatch(test.id, results.latest.get(test.id))]
        run(pending, options.jobs, results, known)
    errors += report(tests, results, known)
    for message in errors:
        print(f"error: {message}", file=sys.stderr)
    print(f"results and logs: {results.file.parent}")
    return 1 if errors else 0
