"""The Java client: the scenarios of clients/java/JavaSuite.java."""

from contextlib import closing

import pytest

from harness import install
from harness.clients.client_scenarios import ScenarioProgram, scenario_names

pytestmark = [pytest.mark.tier("conformance"), pytest.mark.needs("java")]

NAMES = scenario_names("java/JavaSuite.java", r'^ +all\.put\("(.+?)"')
COMMAND = [*install.JAVA, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
           "-cp", f"{install.jars('clients')}:{install.CACHE / 'java'}", "JavaSuite"]


@pytest.fixture(scope="module")
def program(bootstrap):
    with closing(ScenarioProgram([*COMMAND, bootstrap], NAMES)) as program:
        yield program


@pytest.mark.parametrize("name", NAMES)
def test_scenario(program, name):
    assert program.run(name) == "ok"
