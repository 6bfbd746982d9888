"""The fixtures and the marker, in pytest sessions of their own."""

from pathlib import Path

import pytest

pytestmark = pytest.mark.usefixtures("sandbox")


@pytest.fixture
def session(pytester, monkeypatch):
    """Runs a test module."""
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent))

    def run(source, *arguments):
        pytester.makepyfile(source)
        return pytester.runpytest_subprocess("--strict-markers", *arguments)
    return run


def test_fifty_tests_run_in_parallel_with_a_broker_each(session):
    session("""
        import pytest
        from workload import consume, produce

        @pytest.mark.parametrize("number", range(50))
        def test_own_records(ottla_broker, number):
            produce(ottla_broker.bootstrap_servers, "orders", [b"%d" % number])
            assert consume(ottla_broker.bootstrap_servers, "orders", "group", 1) == [b"%d" % number]
        """, "-n", "10").assert_outcomes(passed=50)


def test_the_closest_marker_wins_for_each_setting(session):
    session("""
        import pytest
        from confluent_kafka.admin import AdminClient, ConfigResource

        pytestmark = pytest.mark.ottla(config={"num.partitions": 5, "auto.create.topics.enable": False})

        @pytest.mark.ottla(config={"num.partitions": 7}, nodes=2)
        def test_settings(ottla_broker, ottla_cluster):
            assert ottla_cluster.node_ids == [1, 2]
            for fixture in (ottla_broker, ottla_cluster):
                admin = AdminClient({"bootstrap.servers": fixture.bootstrap_servers})
                [future] = admin.describe_configs([ConfigResource("broker", "1")]).values()
                assert [future.result()[key].value for key in ("num.partitions", "auto.create.topics.enable")] == ["7", "false"]
        """).assert_outcomes(passed=1)


def test_a_failed_test_shows_the_logs_and_a_bad_marker_its_cause(session):
    result = session("""
        import pytest

        def test_fails(ottla_broker, ottla_cluster):
            assert False

        @pytest.mark.ottla(config={"num.partitions": "many"})
        def test_setting(ottla_broker): ...

        @pytest.mark.ottla(nodes=3)
        def test_nodes(ottla_broker): ...

        @pytest.mark.ottla(settings={})
        def test_keyword(ottla_broker): ...
        """)
    result.assert_outcomes(failed=1, errors=3)
    result.stdout.fnmatch_lines([
        "E *StartError: failed to start the broker: *num.partitions*", "rejected nodes= in the marker*", "*takes only keywords*",
        "*Captured log of ottla_broker*", "*ready after*", "*Captured log of ottla_cluster, node 3*", "*ready after*"])


def test_a_failure_shows_the_logs_of_the_brokers_that_the_test_uses_indirectly(session):
    result = session("""
        import ottla, pytest

        @pytest.fixture(scope="session")
        def shared():
            with ottla.Broker() as broker:
                yield broker

        @pytest.fixture
        def topic(shared, ottla_broker):
            assert False

        def test_setup(topic): ...

        def test_dynamic(request):
            assert not request.getfixturevalue("ottla_broker")

        def test_unrelated():
            assert False
        """)
    result.assert_outcomes(failed=2, errors=1)
    assert [result.stdout.str().count(f"Captured log of {name}") for name in ("shared", "ottla_broker")] == [1, 2]
