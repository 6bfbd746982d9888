"""Runs the same generated histories against Ottla and Apache Kafka, and compares what clients can observe.

Exits 1 if they differ in a way that docs/reference/kafka-differences.md does not list. OTTLA_BIN selects another binary.
"""

import argparse
import json
import random
import signal
import subprocess
import sys
from pathlib import Path

from harness import install

HOME = Path(__file__).resolve().parent
ROOT = HOME.parent.parent
AREAS = ["logs", "transactions", "classic", "consumer", "conversions", "share", "streams", "admin"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    # The third run then has three nodes. Twenty minutes may end before the fifth.
    parser.add_argument("--seed", type=int, default=random.randrange(2, 10**9, 5), help="the seed of the first run (default: random)")
    parser.add_argument("--minutes", type=float, default=20, help="start no round after this time (default 20)")
    parser.add_argument("--runs", type=int, default=10**6, help="at most this many runs; each starts brokers with new static settings")
    parser.add_argument("--rounds", type=int, default=8, help="rounds per run, divided by its nodes (default 8)")
    parser.add_argument("--jobs", type=int, default=16, help="concurrent histories per round (default 16)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="nodes per cluster (default: three if the seed is 4 modulo 5)")
    parser.add_argument("--areas", nargs="+", choices=AREAS, default=AREAS, help="draw histories of these areas only")
    parser.add_argument("--shrink", type=int, default=3, help="shrink this many failures, for about a minute each (default 3)")
    parser.add_argument("--replay", nargs="+", metavar="FILE", default=[], help="run these histories instead of generated ones")
    parser.add_argument("--subject", choices=("ottla", "kafka"), default="ottla", help="with kafka, Kafka is compared with itself")
    parser.add_argument("--output", default=str(ROOT / ".build" / "differential"), help="for histories, traces, logs and the report")
    return parser.parse_args()


def compile_sources() -> Path:
    """Returns the directory of the classes."""
    classes: Path = install.CACHE / "differential"
    sources = sorted((HOME / "src").glob("*.java"))
    javac = ["javac", "-J-XX:-UsePerfData", "-proc:none", "-Xlint:all,-path", "-Werror", "-cp", install.jars("broker"), "-d", classes]
    install.stamped(classes, install.CLIENTS / "java" / "pom.xml", *sources, build=lambda: install.run(*javac, *sources))
    return classes


def main() -> int:
    options = vars(parse_arguments())
    try:
        install.install(["venv", "kafka"])
        install.ottla()
        classes = compile_sources()
    except install.InstallError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    options.update(home=str(HOME), python=str(install.venv_python()), compatibility=str(ROOT / "docs/reference/kafka-differences.md"))
    java = [*install.JAVA, "-Xmx2G", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=OFF"]
    with subprocess.Popen([*java, "-cp", f"{classes}:{install.jars('broker')}", "differential.Main", json.dumps(options)]) as process:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: process.terminate())
        return process.wait()


if __name__ == "__main__":
    sys.exit(main())
