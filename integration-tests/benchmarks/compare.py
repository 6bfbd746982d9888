"""Runs the same workloads on Ottla and on Apache Kafka, and saves the results as JSON under .build/bench/.

Builds the release binaries unless OTTLA_BIN and OTTLA_BENCH_BIN name them; OTTLA_COMMIT then names their commit.
With OTTLA_OLD_BIN, that binary also runs in each round, and a last table marks the figures in which Ottla is more than 5% worse.
The brokers keep their data under TMPDIR.
Exits with 1 if a section failed; the results of the other sections are kept.
"""

import argparse
import os
import resource
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.suite import (OUTPUT, BenchmarkError, bystanders, conditions, coordinators, floor, footprint, generator, kbench, load,
                              machine, regressions, setup, sustained)
from benchmarks.suite.results import KINDS, OLD, Results, Section
from benchmarks.suite.schedule import Plan

from harness import install


class Definition(NamedTuple):
    title: str
    function: Callable[[Section, Plan], None]
    workloads: Sequence[object]


SECTIONS = {
    "one-node": Definition("One node", load.one_node, load.ALL_ONE_NODE),
    "three-nodes": Definition("Three nodes", load.three_nodes, load.ALL_THREE_NODES),
    "conditions": Definition("Production conditions", conditions.conditions, conditions.WORKLOADS),
    "sustained": Definition("Sustained load", sustained.sustained, [sustained.NAME]),
    "footprint": Definition("Footprint", footprint.footprint, [footprint.NAME]),
    "coordinators": Definition("Transactions and groups", coordinators.coordinators, coordinators.WORKLOADS),
    "bystanders": Definition("Bystanders", bystanders.bystanders, bystanders.WORKLOADS),
}


def parse_arguments() -> tuple[argparse.Namespace, Plan]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", metavar="SECTION,...", default=",".join(SECTIONS), help=f"sections to run: {', '.join(SECTIONS)}")
    parser.add_argument("--workload", metavar="SUBSTRING", action="append", default=[],
                        help="run only the workloads whose name contains this text, in any case; may be repeated")
    parser.add_argument("--list", action="store_true", help="print the selected workloads and exit")
    parser.add_argument("--brokers", choices=[*KINDS, "both"], default="both", help="default: both; Ottla alone needs no warm-up")
    parser.add_argument("--seconds", type=float, help="duration of a measurement with the Java clients (default: 3 to 5)")
    parser.add_argument("--minutes", type=float, default=10, help="duration of the sustained load on each cluster (default 10)")
    parser.add_argument("--rounds", type=int, help="rounds per figure (default 3, or 1 with --smoke)")
    parser.add_argument("--smoke", action="store_true", help="check that the benchmarks work: tiny sizes and almost no warm-up")
    parser.add_argument("--report", action="store_true",
                        help="update docs/PERFORMANCE.md and its chart if no section failed; with --smoke, write them to .build/bench/")
    options = parser.parse_args()
    options.only = options.only.split(",")
    for name in options.only:
        if name not in SECTIONS:
            parser.error(f"unknown section {name!r}; choose from {', '.join(SECTIONS)}")
    if options.rounds is None:
        options.rounds = 1 if options.smoke else 3
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if options.minutes < 1 or (options.seconds is not None and options.seconds < 1):
        parser.error("--minutes and --seconds must be at least 1")
    if options.report and (options.workload or options.brokers != "both"):
        parser.error("--report needs whole sections on both brokers; omit --workload and --brokers")
    for substring in options.workload:
        if not any(substring.lower() in str(workload).lower() for name in options.only for workload in SECTIONS[name].workloads):
            parser.error(f"no workload in {', '.join(options.only)} contains {substring!r}; --list prints the names")
    kinds = list(KINDS) if options.brokers == "both" else [options.brokers]
    if "OTTLA_OLD_BIN" in os.environ and "ottla" in kinds:
        setup.require(os.environ["OTTLA_OLD_BIN"])
        kinds.append(OLD)
    plan = Plan(options.rounds, options.smoke, kinds, options.workload, options.minutes, options.seconds)
    options.only = [name for name in SECTIONS if name in options.only and any(map(plan.selects, SECTIONS[name].workloads))]
    return options, plan


def prepare(sections: list[str]) -> dict[str, str]:
    """Builds and installs everything before the first measurement, and returns the versions."""
    setup.require("openssl")
    setup.install_parts("kafka")
    commit = setup.commit()
    client, ottla = kbench.build(), setup.ottla()
    if {"three-nodes", "conditions", "sustained"} & set(sections):
        generator.build()
    if floor.IS_SUPPORTED and {"one-node", "three-nodes"} & set(sections):
        floor.build()
    if "coordinators" in sections:
        setup.ottla_bench()
    # The brokers inherit the limit. Kafka keeps several files open per partition.
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return {
        "Ottla": install.run(ottla, "--version").splitlines()[0].removeprefix("ottla "),
        "Commit": commit,
        "Apache Kafka": next(install.jar_directory("broker").glob("kafka_*.jar")).stem.split("-", 1)[1],
        "Java": install.run(*install.JAVA, "--version").splitlines()[0].rsplit(" 20", 1)[0],
        "librdkafka": install.run(client, "version").strip(),
    }


def run_section(name: str, plan: Plan, results: Results, path: Path) -> None:
    title, function, _ = SECTIONS[name]
    section = results.sections[name] = Section(title)
    start = time.monotonic()
    print(f"== {name}", flush=True)
    try:
        function(section, plan)
    except Exception as error:  # The other sections still run.
        traceback.print_exc()
        section.errors.append(f"{type(error).__name__}: {error}")
    except SystemExit:  # The harness raises it on SIGINT and SIGTERM.
        section.errors.append("interrupted")
        raise
    finally:
        generator.stop()
        section.seconds = time.monotonic() - start
        results.save(path)


def main() -> int:
    options, plan = parse_arguments()
    if options.list:
        print(*(f"{name}: {one}" for name in options.only for one in SECTIONS[name].workloads if plan.selects(one)), sep="\n")
        return 0
    results = Results(plan.smoke, plan.rounds, machine.hardware(), prepare(options.only))
    path = OUTPUT / f"{'smoke' if plan.smoke else 'results'}-{time.strftime('%Y%m%d-%H%M%S')}.json"
    print(f"saving results to {path}", flush=True)
    machine.touch_memory(plan.mib(2048))
    for name in options.only:
        run_section(name, plan, results, path)
    if OLD in plan.kinds:
        print(regressions.table(results))
    for name, section in results.sections.items():
        print(f"{'FAIL' if section.errors else 'PASS'} {name} ({section.seconds:.0f} s)", *section.errors, sep="\n  ")
    print(f"results: {path}\nbroker logs: {OUTPUT / 'logs'}", flush=True)
    if any(section.errors for section in results.sections.values()):
        return 1
    if options.report:
        output = ["--output", str(OUTPUT)] if plan.smoke else []
        return subprocess.run([sys.executable, "-m", "benchmarks.report", path, *output]).returncode
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
