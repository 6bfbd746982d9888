"""KafkaJS: the scenarios of clients/node/suite.js."""

from contextlib import closing

import pytest

from harness import install
from harness.clients.client_scenarios import ScenarioProgram, scenario_names

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("node")]

NAMES = scenario_names("node/suite.js", r"^  '(.+?)': async")
COMMAND = ["node", str(install.CLIENTS / "node" / "suite.js")]


@pytest.fixture(scope="module")
def program(bootstrap):
    with closing(ScenarioProgram([*COMMAND, bootstrap], NAMES)) as program:
        yield program


@pytest.mark.parametrize("name", NAMES)
def test_scenario(program, name):
    assert program.run(name) == "ok"
