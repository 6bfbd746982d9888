"""Times maintenance operations on three distant brokers whose producers never pause, on Ottla and on Apache Kafka. Needs root.

Prints a Markdown table. Exits with 1 if an operation does not finish, or loses or duplicates a record.
benchmarks/README.md describes the method.
"""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path

from benchmarks.suite import OUTPUT, BenchmarkError

from benchmarks.suite.busy.cluster import ROUND_TRIPS_MS, BusyCluster, Timing
from benchmarks.suite.busy.schedules import SCHEDULES
from benchmarks.suite.failures import results, runner


def table(columns: dict[str, dict[str, Timing]]) -> str:
    operations = dict.fromkeys(operation for column in columns.values() for operation in column)
    rows = [["Seconds (longest gap)", *columns], ["---", *["---:"] * len(columns)]]
    rows += [[operation, *(str(column.get(operation, "not run")) for column in columns.values())] for operation in operations]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--system", choices=results.SYSTEMS, help="default: both")
    parser.add_argument("--latency", choices=ROUND_TRIPS_MS, help="the round trip between the brokers (default: each in turn)")
    parser.add_argument("--only", choices=SCHEDULES, help="default: all schedules")
    parser.add_argument("--timeout", type=float, default=60, metavar="SECONDS", help="the limit of each operation (default: 60)")
    parser.add_argument("--logs", type=Path, default=OUTPUT / "busy-operations", metavar="DIR",
                        help="stores the nodes' logs in DIR/SYSTEM/LATENCY (default: .build/bench/busy-operations)")
    options = parser.parse_args()
    systems = [options.system] if options.system else list(results.SYSTEMS)
    runner.prepare(systems)
    columns, problems = {}, []
    for latency in [options.latency] if options.latency else ROUND_TRIPS_MS:
        for system in systems:
            title = f"{system.title()}, {latency}"
            with ExitStack() as cleanup:
                cluster = BusyCluster(system, latency, options.timeout, options.logs / system / latency, cleanup)
                try:
                    cluster.start()
                    for name in [options.only] if options.only else SCHEDULES:
                        SCHEDULES[name](cluster)
                except BenchmarkError as error:
                    cluster.problems.append(str(error))
            columns[title] = cluster.timings
            problems += [f"{title}: {problem}" for problem in cluster.problems]
    print(table(columns), flush=True)
    for problem in problems:
        print(f"error: {problem}", file=sys.stderr)
    return int(bool(problems))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchmarkError as error:
        sys.exit(str(error))
