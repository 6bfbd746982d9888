"""`docker compose -f docker/compose.cluster.yaml up --build` on a fresh copy of the checkout, on an engine without images.

The public base images are not pulled: the engine has no route to the outside, and the build argument RUST_IMAGE names
an image that is assembled locally (images/rust_image.py). The suite compiles Ottla from scratch and ignores $OTTLA_BIN.
It uses `docker-compose` where the Compose plugin is not installed.
"""

import re
import shutil
import sys
from pathlib import Path

import pytest
import tomllib

from harness import install
from harness.text import shorten
from harness.waiting import eventually
from images import rust_image
from images.engine import Engine

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.needs("compose", "rust-image"),
    pytest.mark.timeout(3600),
    pytest.mark.exclusive("shares the Docker engine and its fixed ports"),
]

HOME = Path(__file__).resolve().parents[2]
BUILD_SECONDS = 3000
NODES = {"node1": "1:2:3", "node2": "2:3:1", "node3": "3:1:2"}


def run(engine, *command, timeout=120):
    code, out = engine.run(*command, cwd=engine.directory / "clone", timeout=timeout)
    if code:
        raise AssertionError(f"{' '.join(map(str, command))}: {shorten(out, 6000)}")
    return out


def compose(engine, file, *command, **options):
    program = ["docker-compose"] if engine.run("docker", "compose", "version")[0] else ["docker", "compose"]
    return run(engine, *program, "-f", f"docker/{file}.yaml", *command, **options)


def up(engine, file, count):
    """Builds the image and waits until `count` containers of it are healthy."""
    out = compose(engine, file, "up", "--build", "--detach", timeout=BUILD_SECONDS)
    print(out, file=sys.stderr)
    # BuildKit repeats a step's line when its output is interleaved; the classic builder prints it once per build.
    builds = [*re.findall(r"^Step .*RUN binary=", out, re.M), *set(re.findall(r"^#\d+ .*RUN binary=", out, re.M))]
    assert len(builds) == 1, "builds"
    healthy = ["docker", "ps", "--quiet", "--filter", "ancestor=ottla:dev", "--filter", "health=healthy"]
    eventually(f"{count} healthy containers", lambda: len(run(engine, *healthy).split()), count, 120)


def on(engine, node, command):
    """Runs one of Kafka's tools in a node's container, against that node."""
    return compose(engine, "compose.cluster", "exec", "-T", node, "sh", "-c", f"{command} --bootstrap-server {node}:29092")


@pytest.fixture(scope="module")
def engine(cleanup):
    """An engine with the Rust image, and a copy of the checkout in its directory."""
    engine = Engine()
    cleanup.callback(engine.remove)
    engine.env["OTTLA_RUST_IMAGE"] = rust_image.NAME
    copy_tracked_files(engine.directory / "clone")
    rust_image.load(engine, engine.directory / "clone")
    return engine


def test_the_default_base_image_satisfies_rust_version(engine):
    [default] = re.findall(r"^FROM .*:-rust:(\d+)\.(\d+)", (engine.directory / "clone" / "docker" / "Dockerfile").read_text(), re.M)
    required = tomllib.loads((engine.directory / "clone" / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"].split(".")[:2]
    assert [*map(int, default)] >= [*map(int, required)], f"Rust {default} satisfies {required}"


def test_the_cluster_builds_and_every_node_produces_and_consumes(engine):
    try:
        up(engine, "compose.cluster", len(NODES))
        out = run(engine, sys.executable, HOME / "images" / "client.py", 9092, 9092)
        assert sorted(out.split()) == ["localhost:9092", "localhost:9093", "localhost:9094", "works"], "a client on the host"
        # Each node leads a topic of its own.
        for node, replicas in NODES.items():
            on(engine, node, f"kafka-topics.sh --create --topic {node} --replica-assignment {replicas}")
            on(engine, node, f"echo from-{node} | kafka-console-producer.sh --topic {node}")
            out = on(engine, node, f"kafka-console-consumer.sh --topic {node} --from-beginning --max-messages 1 --timeout-ms 30000")
            assert re.findall(r"^from-.*", out, re.M) == [f"from-{node}"], f"consumed on {node}"
    finally:
        print(compose(engine, "compose.cluster", "logs", "--no-color", "--tail", "30"), file=sys.stderr)
        compose(engine, "compose.cluster", "down", "--volumes")


def test_the_binary_is_static(engine):
    """docker/build would copy the libraries of a dynamically linked binary into the image."""
    assert run(engine, "docker", "run", "--rm", "--user", "0", "ottla:dev", "find", "/", "-xdev", "-name", "*.so*") == "", "libraries"


def test_the_other_compose_files_build_from_the_cache(engine):
    # Without the first build, each of these would compile Ottla again.
    run(engine, "docker", "image", "inspect", "ottla:dev")
    for file, count in {"compose": 1, "compose.secure": 3}.items():
        try:
            up(engine, file, count)
        finally:
            compose(engine, file, "down", "--volumes")
    # The other services of these files need public images.
    compose(engine, "compose-dashboards", "build", "kafka")
    compose(engine, "compose.tiered", "build", "kafka")
    # The mirror needs a source cluster.
    compose(engine, "compose.mirror", "build", "kafka")


def copy_tracked_files(target):
    for name in install.run("git", "ls-files", "-z", cwd=HOME.parent).split("\0"):
        if (HOME.parent / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(HOME.parent / name, target / name)
