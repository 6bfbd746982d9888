"""Measures the container images: their compressed sizes, and the time that the broker adds to the start of a container.

Requires root, because the Docker engine runs in its own network namespace. Builds the static binary unless OTTLA_BIN is set.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness.broker import answers_metadata
from images.container import build
from images.engine import Engine

LAYERS = {"ottla:dev-slim": ["plain"], "ottla:dev": ["plain", "userland"]}
PORT = 9092
NAME = "image-startup"
OPTIONS = ["--name", NAME, "--publish", f"{PORT}:{PORT}"]


def docker(*command: str) -> None:
    subprocess.run(["docker", *command], check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


def measure(rounds: int) -> None:
    """Runs in the engine's network namespace."""
    for image in LAYERS:
        version, answer = [], []
        for _ in range(rounds):
            began = time.monotonic()
            docker("run", *OPTIONS, image, "ottla", "--version")
            version.append(1000 * (time.monotonic() - began))
            docker("rm", NAME)
            began = time.monotonic()
            # Docker's proxy accepts connections before the container is reachable, and then retries after a second.
            docker("run", "--detach", *OPTIONS, image)
            while not answers_metadata(PORT):
                time.sleep(0.001)
            answer.append(1000 * (time.monotonic() - began))
            docker("rm", "--force", NAME)
        added = statistics.median(answer) - statistics.median(version)
        print(f"{image}: `docker run` to the first Metadata {spread(answer)} ms, `ottla --version` {spread(version)} ms, "
              f"difference of the medians {added:.0f} ms", flush=True)


def spread(values: list[float]) -> str:
    return f"{min(values):.0f} / {statistics.median(values):.0f} / {max(values):.0f}"


def compressed(folder: Path) -> float:
    packed = subprocess.run(["tar", "-C", folder, "-cz", "."], check=True, stdout=subprocess.PIPE).stdout
    return len(packed) / 1e6


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--in-network", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.in_network:
        measure(options.rounds)
        return 0
    with tempfile.TemporaryDirectory(prefix="integration-image-folders-") as directory:
        folders = Path(directory)
        build(folders)
        for image, layers in LAYERS.items():
            print(f"{image}: {sum(compressed(folders / layer) for layer in layers):.1f} MB compressed")
        engine = Engine(folders)
        try:
            code, out = engine.run(sys.executable, "-m", "benchmarks.image_size_and_startup", "--in-network", "--rounds", options.rounds)
            print(out, end="")
            return int(code)
        finally:
            engine.remove()


if __name__ == "__main__":
    sys.exit(main())
