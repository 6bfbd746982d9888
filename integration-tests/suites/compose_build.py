"""`docker compose -f docker/compose.cluster.yaml up --build` on a fresh copy of the checkout, on an engine without images.

The public base images are not pulled: the engine has no route to the outside, and the build argument RUST_IMAGE names
an image that is assembled locally (images/rust_image.py). The suite compiles Ottla from scratch and ignores $OTTLA_BIN.
It uses `docker-compose` where the Compose plugin is not installed.
"""

import atexit
import os
import re
import shutil
import sys
import tomllib
from pathlib import Path

from harness import broker, install  # noqa: F401 - `broker` turns SIGTERM into a normal exit, which stops the engine
from harness.report import expect, run_scenarios, scenario, shorten, until
from images import rust_image
from images.engine import Engine

HOME = Path(__file__).resolve().parent.parent
BUILD_SECONDS = 3000
NODES = {"node1": "1:2:3", "node2": "2:3:1", "node3": "3:1:2"}
ENGINE = None
CLONE = None


def run(*command, timeout=120):
    code, out = ENGINE.run(*command, cwd=CLONE, timeout=timeout)
    if code:
        raise AssertionError(f"{' '.join(map(str, command))}: {shorten(out, 6000)}")
    return out


def compose(file, *command, **options):
    program = ["docker-compose"] if ENGINE.run("docker", "compose", "version")[0] else ["docker", "compose"]
    return run(*program, "-f", f"docker/{file}.yaml", *command, **options)


def up(file, count):
    """Builds the image and waits until `count` containers of it are healthy."""
    out = compose(file, "up", "--build", "--detach", timeout=BUILD_SECONDS)
    print(out, file=sys.stderr)
    # BuildKit repeats a step's line when its output is interleaved; the classic builder prints it once per build.
    builds = [*re.findall(r"^Step .*RUN binary=", out, re.M), *set(re.findall(r"^#\d+ .*RUN binary=", out, re.M))]
    expect(len(builds), 1, "builds")
    healthy = ["docker", "ps", "--quiet", "--filter", "ancestor=ottla:dev", "--filter", "health=healthy"]
    until(f"{count} healthy containers", lambda: len(run(*healthy).split()) == count, 120)


def on(node, command):
    """Runs one of Kafka's tools in a node's container, against that node."""
    return compose("compose.cluster", "exec", "-T", node, "sh", "-c", f"{command} --bootstrap-server {node}:29092")


@scenario
def the_default_base_image_satisfies_rust_version():
    [default] = re.findall(r"^FROM .*:-rust:(\d+)\.(\d+)", (CLONE / "docker" / "Dockerfile").read_text(), re.M)
    required = tomllib.loads((CLONE / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"].split(".")[:2]
    expect([*map(int, default)] >= [*map(int, required)], True, f"Rust {default} satisfies {required}:")


@scenario
def the_cluster_builds_and_every_node_produces_and_consumes():
    try:
        up("compose.cluster", len(NODES))
        out = run(sys.executable, HOME / "images" / "client.py", 9092, 9092)
        expect(sorted(out.split()), ["localhost:9092", "localhost:9093", "localhost:9094", "works"], "a client on the host")
        # Each node leads a topic of its own.
        for node, replicas in NODES.items():
            on(node, f"kafka-topics.sh --create --topic {node} --replica-assignment {replicas}")
            on(node, f"echo from-{node} | kafka-console-producer.sh --topic {node}")
            out = on(node, f"kafka-console-consumer.sh --topic {node} --from-beginning --max-messages 1 --timeout-ms 30000")
            expect(re.findall(r"^from-.*", out, re.M), [f"from-{node}"], f"consumed on {node}")
    finally:
        print(compose("compose.cluster", "logs", "--no-color", "--tail", "30"), file=sys.stderr)
        compose("compose.cluster", "down", "--volumes")


@scenario
def the_binary_is_static():
    """docker/build would copy the libraries of a dynamically linked binary into the image."""
    expect(run("docker", "run", "--rm", "--user", "0", "ottla:dev", "find", "/", "-xdev", "-name", "*.so*"), "", "libraries")


@scenario
def the_other_compose_files_build_from_the_cache():
    # Without the first build, each of these would compile Ottla again.
    run("docker", "image", "inspect", "ottla:dev")
    for file, count in {"compose": 1, "compose.secure": 3}.items():
        try:
            up(file, count)
        finally:
            compose(file, "down", "--volumes")
    # The other services of these files need public images.
    compose("compose-dashboards", "build", "kafka")
    compose("compose.tiered", "build", "kafka")


def copy_tracked_files(target):
    for name in install.run("git", "ls-files", "-z", cwd=HOME.parent).split("\0"):
        if (HOME.parent / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(HOME.parent / name, target / name)


def main():
    global ENGINE, CLONE
    if os.geteuid() != 0:
        print("SKIP compose-build: root is needed for namespaces", flush=True)
        return
    ENGINE = Engine()
    atexit.register(ENGINE.remove)
    ENGINE.env["OTTLA_RUST_IMAGE"] = rust_image.NAME
    CLONE = ENGINE.directory / "clone"
    copy_tracked_files(CLONE)
    rust_image.load(ENGINE, CLONE)
    run_scenarios()


main()
