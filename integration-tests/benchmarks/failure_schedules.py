"""Runs failure schedules on an Ottla cluster and on an Apache Kafka cluster, with default settings. Needs root.

Prints a Markdown table of all stored results: the longest time without acknowledgements, the acknowledged records that
were lost, and the operator steps. Exits with 1 if a schedule gave no result. benchmarks/README.md describes the method.
"""

import argparse
import sys
from pathlib import Path

from benchmarks.suite import OUTPUT, BenchmarkError

from benchmarks.suite.failures import results, runner


def main() -> int:
    listing = "\n".join(f"  {name:22}{title}" for titles in runner.TITLES.values() for name, title in titles.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"schedules:\n{listing}",
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--system", choices=results.SYSTEMS, help="default: both")
    parser.add_argument("--only", default=",".join(runner.SCHEDULES), metavar="SCHEDULE,...", help="default: all")
    parser.add_argument("--jobs", type=int, default=1, help="Ottla clusters that run at the same time (default: 1)")
    parser.add_argument("--results", type=Path, default=OUTPUT / "failure-schedules", metavar="DIR",
                        help="stores results and logs in DIR/SYSTEM/SCHEDULE (default: .build/bench/failure-schedules)")
    parser.add_argument("--table", action="store_true", help="only print the stored results")
    parser.add_argument("--in-namespaces", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    names = list(dict.fromkeys(options.only.split(",")))
    if unknown := [name for name in names if name not in runner.SCHEDULES]:
        parser.error(f"unknown schedules: {', '.join(unknown)}")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.in_namespaces:
        runner.run_in_namespaces(options.system, options.only, options.results)
        return 0
    succeeded = True
    if not options.table:
        systems = [options.system] if options.system else list(results.SYSTEMS)
        runner.prepare(systems)
        for system in systems:
            succeeded &= runner.run_all(system, names, options.results, options.jobs if system == "ottla" else 1)
    print(results.table(options.results, runner.TITLES))
    return 0 if succeeded else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(str(error))
