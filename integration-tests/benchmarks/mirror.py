"""Measures `ottla mirror run` between two Ottla nodes, and prints each result beside its target. It exits with 1 if one is missed.

`backlog` runs the mirror and then MirrorMaker 2, with round trips of 0 and 80 ms to the source. In each round, the same 1 KiB records
go to 12 partitions in batches of 16 KiB, behind an open transaction. The measurement lasts from its commit until the destination has
every record, so it excludes startup. Unmeasured rounds warm each copier up. Bytes are those of the record values, and the CPU time is
that of the copier's process without JIT compilation. The mirror has its defaults; suite/mirroring/copiers.py tunes MirrorMaker 2.
This part needs root, `ip` and /dev/net/tun.

`partitions` mirrors 1,000 and then 10,000 partitions, in topics of 100 with one group each. The first copy includes startup, topic
creation and 64 KiB per partition. In the steady phase, each partition gets a record every 10 s.

Both parts require the exact end offset of every partition, and `ottla mirror verify` compares the mirror's records.
"""

import argparse
import sys
from statistics import median

from benchmarks.suite import BenchmarkError, kbench, machine, page, setup
from benchmarks.suite.mirroring import backlog, partitions
from benchmarks.suite.mirroring.backlog import MIRROR, MIRROR_MAKER
from benchmarks.suite.results import number, ratio_text

from harness import install

CPU_RATIO_MAX, SCALING_RATIO_MAX, RSS_MIB_MAX = 0.25, 12, 256
# The default of each size, its value with --smoke, and its meaning.
SIZES = {
    "mib": (512, 8, "of a round's backlog; the run needs 20 times as much disk space"),
    "rounds": (3, 1, "of the warm-up, and at each round trip"),
    "tasks": (4, 4, "of MirrorMaker 2, each with its own connections"),
    "partitions": (10_000, 1000, "of the larger mirror, a multiple of 1,000; the smaller has a tenth"),
    "seconds": (40, 2, "of the steady phase"),
}


def verdict(is_met: bool) -> str:
    return "met" if is_met else "MISSED"


def print_table(columns: list[str], rows: list[list[str]]) -> bool:
    """Returns whether all rows meet their targets."""
    print(f"\n{page.table(['Metric', *columns, 'Ratio', 'Target', 'Result'], rows, 1)}\n", flush=True)
    return all(row[-1] == verdict(True) for row in rows)


def compare_copiers(workload: backlog.Workload) -> bool:
    install.install(["connect"])
    kbench.build()
    names, rows = [MIRROR_MAKER, MIRROR], []
    for round_trip_ms, rounds in backlog.measure(workload).items():
        cpu = [[one.cpu_seconds_per_gb for one in rounds[name]] for name in names]
        rate = [[one.mb_per_second for one in rounds[name]] for name in names]
        cpu_ratio, rate_ratio = (median(ours) / median(theirs) for theirs, ours in (cpu, rate))
        rows += [[f"CPU s/GB at {round_trip_ms} ms", *map(page.spread, cpu), ratio_text(cpu_ratio), f"≤ {CPU_RATIO_MAX}",
                  verdict(cpu_ratio <= CPU_RATIO_MAX)],
                 [f"MB/s at {round_trip_ms} ms", *map(page.spread, rate), ratio_text(rate_ratio), "≥ 1", verdict(rate_ratio >= 1)]]
    return print_table(names, rows)


def compare_partitions(count: int, steady_seconds: int) -> bool:
    def cells(small: float, large: float) -> list[str]:
        return [number(small), number(large), ratio_text(large / small)]

    def cpu_cells(small: float, large: float) -> list[str]:
        return [*cells(small, large), f"≤ {SCALING_RATIO_MAX}", verdict(large / small <= SCALING_RATIO_MAX)]

    counts = count // 10, count
    few, many = (partitions.measure(size, steady_seconds) for size in counts)
    return print_table([f"{size:,} partitions" for size in counts], [
        ["First copy, CPU s", *cpu_cells(few.first_copy_cpu_seconds, many.first_copy_cpu_seconds)],
        ["Steady, CPU ms/s", *cpu_cells(few.steady_cpu_ms_per_second, many.steady_cpu_ms_per_second)],
        ["Peak RSS, MiB", *cells(few.peak_rss_mib, many.peak_rss_mib), f"≤ {RSS_MIB_MAX} MiB", verdict(many.peak_rss_mib <= RSS_MIB_MAX)]])


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=["backlog", "partitions"])
    for name, (default, _, meaning) in SIZES.items():
        parser.add_argument(f"--{name}", type=int, help=f"{meaning} (default {default:,})")
    parser.add_argument("--compression", choices=["none", "gzip", "snappy", "lz4", "zstd"], default="none",
                        help="of the backlog on both clusters (default none, so MirrorMaker 2 does not recompress)")
    parser.add_argument("--smoke", action="store_true", help="check that the benchmark works: tiny sizes, and a missed target is no error")
    options = parser.parse_args()
    for name, (default, tiny, _) in SIZES.items():
        if getattr(options, name) is None:
            setattr(options, name, tiny if options.smoke else default)
        elif getattr(options, name) < 1:
            parser.error(f"--{name} must be at least 1")
    if options.partitions % 1000:
        parser.error("--partitions must be a multiple of 1,000")
    return options


def main() -> int:
    options = parse_options()
    setup.ottla()
    print("; ".join(machine.hardware().values()), flush=True)
    met = True
    if options.only != "partitions":
        met &= compare_copiers(backlog.Workload(options.mib, options.rounds, options.compression, options.tasks))
    if options.only != "backlog":
        met &= compare_partitions(options.partitions, options.seconds)
    return 0 if met or options.smoke else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchmarkError, install.InstallError) as error:
        sys.exit(f"error: {error}")
