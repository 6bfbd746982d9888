"""The fixtures `ottla_broker` and `ottla_cluster` and the marker `ottla`. pytest loads this module through an entry point."""

# Older versions of pytest load this module too, and lack the types in its annotations.
from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any

import pytest

from . import Broker, Cluster

_LOG_LINES_MAX = 100
_MARKER = ("ottla(config=None, topics=None, nodes=3, node_config=None, timeout=60, schema_registry=False): "
           "arguments for ottla_broker and ottla_cluster")
_CLUSTER_ONLY = {"nodes", "node_config"}

# The fixtures that currently hold a broker or a cluster.
_active: dict[pytest.FixtureDef[Any], Broker | Cluster] = {}


def pytest_configure(config: pytest.Config) -> None:
    """Registers the marker."""
    config.addinivalue_line("markers", _MARKER)


@pytest.fixture
def ottla_broker(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A broker for this test alone. `@pytest.mark.ottla(topics=[...], config={...})` gives it topics and settings."""
    arguments = _arguments(request)
    if "ottla_cluster" in request.fixturenames:
        arguments = {name: value for name, value in arguments.items() if name not in _CLUSTER_ONLY}
    elif names := sorted(_CLUSTER_ONLY & set(arguments)):
        pytest.fail(f"rejected {names[0]}= in the marker ottla: ottla_broker is one node; use ottla_cluster", pytrace=False)
    with Broker(**arguments) as broker:
        yield broker


@pytest.fixture
def ottla_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster of three nodes for this test alone. `@pytest.mark.ottla(nodes=5, config={...})` changes it."""
    with Cluster(**_arguments(request)) as cluster:
        yield cluster


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> Generator[None, Any, None]:
    """Records brokers and clusters, because a test's arguments lack those that it requested dynamically or for a failed fixture."""
    outcome = yield
    if outcome.excinfo is None and issubclass(type(outcome.get_result()), Broker | Cluster):
        _active[fixturedef] = outcome.get_result()
        request.addfinalizer(lambda: _active.pop(fixturedef, None))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the log of each fixture that is a broker or a cluster to the report of a failed test."""
    report = (yield).get_result()
    if not report.failed:
        return
    used = {fixture.argname: value for fixture, value in _active.items()
            if fixture.scope == "function" or fixture.argname in getattr(item, "fixturenames", ())}
    for name, value in {**used, **(getattr(item, "funcargs", None) or {})}.items():
        logs = {}
        # `isinstance` would also accept mocks with a spec.
        if issubclass(type(value), Broker):
            logs = {name: value.log()}
        elif issubclass(type(value), Cluster):
            logs = {f"{name}, node {node_id}": value.log(node_id) for node_id in value.node_ids}
        for title, log in logs.items():
            report.sections.append((f"Captured log of {title}", "\n".join(log.splitlines()[-_LOG_LINES_MAX:])))


def _arguments(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Merges the markers of the module, the class and the test; the closest wins, for `config` key by key."""
    merged: dict[str, Any] = {}
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.args or not set(marker.kwargs) <= {"config", "topics", "timeout", "schema_registry", *_CLUSTER_ONLY}:
            pytest.fail(f"rejected the arguments of the marker ottla: it takes only keywords, as in {_MARKER}", pytrace=False)
        config = {**merged.get("config", {}), **(marker.kwargs.get("config") or {})}
        merged = {**merged, **marker.kwargs, "config": config}
    return merged
