"""franz-go: the scenarios of clients/go/suite.go."""

from contextlib import closing

import pytest

from harness import install
from harness.clients.client_scenarios import ScenarioProgram, scenario_names

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("go")]

NAMES = scenario_names("go/suite.go", r'^\t\{"(.+?)", ')
COMMAND = [str(install.CACHE / "go" / "client"), "suite"]


@pytest.fixture(scope="module")
def program(bootstrap):
    with closing(ScenarioProgram([*COMMAND, bootstrap], NAMES)) as program:
        yield program


@pytest.mark.parametrize("name", NAMES)
def test_scenario(program, name):
    assert program.run(name) == "ok"
