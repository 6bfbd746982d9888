"""Selects tests by --tier, --only, --broker and SCENARIO."""

import os
import re
from pathlib import Path
from typing import Any

import pytest

TIERS = ("conformance", "system", "on-request")


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ottla")
    group.addoption("--only", metavar="SUITE,...", help="run these suites; `first-use` is suites/manual/test_first_use.py")
    group.addoption("--tier", choices=TIERS, help="run this tier (default: conformance and system)")
    group.addoption("--broker", metavar="HOST:PORT", help="test this broker, and leave out the tests that start their own")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    usable = [item for item in items if not config.option.broker or "bootstrap" in item.fixturenames]
    if config.option.only is not None:
        names, known = set(config.option.only.split(",")), {name for item in usable for name in suites_of(item)}
        if names - known:
            raise pytest.UsageError(f"no suite {min(names - known)!r} here; there are {', '.join(sorted(known))}")
        chosen = [item for item in usable if names & suites_of(item)]
    elif config.option.tier:
        chosen = [item for item in usable if tier_of(item) == config.option.tier]
    else:
        files = {Path(argument.partition("::")[0]).resolve() for argument in config.args}
        chosen = [item for item in usable if tier_of(item) != "on-request" or item.path in files]
    for item in chosen:
        if (marker := item.get_closest_marker("exclusive")) and not marker.args:
            raise pytest.UsageError(f"{item.nodeid}: pytest.mark.exclusive needs the reason why no other module may run beside it")
    scenario = dashed(os.environ.get("SCENARIO", ""))
    chosen = [item for item in chosen if scenario in dashed(item.name) or "scenario_filter" in item.fixturenames]
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = chosen


@pytest.fixture
def scenario_filter() -> str:
    """SCENARIO, for a test that passes it to another test run. SCENARIO never deselects such a test."""
    return os.environ.get("SCENARIO", "")


def selected_values(request: pytest.FixtureRequest, parameter: str) -> list[Any]:
    """The values of a parameter in the module's selected tests, for a fixture that runs their cases concurrently."""
    calls = [item.callspec for item in request.session.items if item.path == request.path and hasattr(item, "callspec")]
    return [call.params[parameter] for call in calls if parameter in call.params]


def dashed(name: str) -> str:
    """Turns `test_a_codec[gzip]` into `a-codec-gzip`."""
    return re.sub(r"[_\[]", "-", name.removeprefix("test_").removesuffix("]"))


def suites_of(item: pytest.Item) -> set[str]:
    marker = item.get_closest_marker("suite")
    return set(marker.args) if marker else {dashed(item.path.stem)}


def tier_of(item: pytest.Item) -> str:
    marker = item.get_closest_marker("tier")
    if marker is None or marker.args[0] not in TIERS:
        raise pytest.UsageError(f"{item.nodeid} needs pytest.mark.tier with one of: {', '.join(TIERS)}")
    if (marker.args[0] == "conformance") != (item.path.parent.name == "conformance"):
        raise pytest.UsageError(f"{item.nodeid}: suites/conformance must hold exactly the conformance tier")
    return str(marker.args[0])
