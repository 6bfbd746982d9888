"""Each test has its own clusters and mirrors. `--kind kafka` makes Apache Kafka the source."""

import itertools
import os
import shutil
from contextlib import ExitStack

import pytest

from harness import install
from harness.cluster import Cluster
from harness.mirror.commands import Mirror, between
from harness.mirror.side import Side
from plugins.selection import dashed
from programs import upgrade_test

KAFKA_3 = "3.9.1"
# Release 0.2.1, whose mirror omits transaction markers.
WITHOUT_MARKERS = "b8471a47"


@pytest.fixture
def logs(request):
    directory = install.LOGS / "mirror" / dashed(request.node.name)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


@pytest.fixture
def kind(request, monkeypatch):
    """What runs the source. As an indirect parameter, it is "ottla", "kafka-3.9" or "kafka-4.4"."""
    name = getattr(request, "param", request.config.option.kind)
    if name == "kafka-3.9":
        monkeypatch.setenv("KAFKA_BROKER_VERSION", KAFKA_3)
        install.install(["kafka"])
    return name.partition("-")[0]


@pytest.fixture
def old_binary():
    return os.environ.get("OTTLA_OLD_BIN") or str(upgrade_test.build(upgrade_test.resolve(WITHOUT_MARKERS)))


@pytest.fixture
def new_side(logs):
    """Creates a Side, which the test starts."""
    with ExitStack() as stack:
        def create(name, brokers=("ottla",), controllers=(), has_proxy=False, **options):
            side = Side(Cluster(brokers, controllers, **options))
            stack.callback(side.cluster.remove)
            stack.callback(side.cluster.keep_logs, logs, name)
            stack.callback(side.disconnect)
            if has_proxy:
                stack.callback(side.add_proxy().close)
            return side
        yield create


@pytest.fixture
def source(new_side, kind):
    return new_side("source", [kind], has_proxy=True).start()


@pytest.fixture
def destination(new_side):
    return new_side("destination", has_proxy=True).start()


@pytest.fixture
def new_mirror(logs):
    """Creates a Mirror from its arguments, which the test launches."""
    numbers = itertools.count(1)
    with ExitStack() as stack:
        def create(*words):
            mirror = Mirror(words, logs / f"mirror-{next(numbers)}.log")
            stack.callback(mirror.kill)
            return mirror
        yield create
    assert [log for log in logs.glob("mirror-*") if "panicked" in log.read_text(errors="replace")] == []


@pytest.fixture
def start_mirror(source, destination, new_mirror):
    """Launches a mirror from `source` to `destination`, by default of all topics."""
    return lambda *words: new_mirror(*(words or ["--all"]), *between(source, destination)).launch()
