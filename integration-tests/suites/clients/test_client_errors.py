"""No error that Ottla adds harms a client in a situation that is harmless on Apache Kafka."""

from contextlib import closing

import pytest

from harness import install
from harness.clients.errors import consumers, drivers, table
from harness.clients.errors.producers import Producers
from harness.clients.errors.site import Site
from harness.clients.errors.situations import SITUATIONS
from harness.clients.errors.table import Cell

pytestmark = [pytest.mark.needs("error-drivers"), pytest.mark.timeout(600)]

CLIENTS = list(drivers.COMMANDS)
IDLE = "expired-long-after-a-leader-change"


def cells(clients, faults, variants=("keys", "no keys")):
    return {Cell(client, variant): set(faults) for client in clients for variant in variants}


# Which of these a send of KafkaJS suffers depends on the partition at which its round robin starts.
MISPLACED = ("lost", "duplicated", "failed")
KAFKAJS_WITHOUT_KEYS = cells(["KafkaJS"], MISPLACED, ["no keys"])
CANNOT_CONTINUE = ("failed", "fatal")
KAFKAJS_BLOCKS = cells(["KafkaJS"], ["blocks other partitions"], ["consumer"])
# The faults that Ottla may have. `--kind kafka` checks that Kafka has at least one of them in each cell.
SHARED_WITH_KAFKA = {
    "first-batch-at-the-former-leader": cells(["KafkaJS"], MISPLACED),
    "behind-an-unknown-topic": KAFKAJS_WITHOUT_KEYS,
    "behind-a-leader-change": KAFKAJS_WITHOUT_KEYS,
    "behind-min-isr": KAFKAJS_WITHOUT_KEYS,
    "behind-a-batch-that-is-given-up": cells(CLIENTS, ["failed"]) | cells(["KafkaJS"], MISPLACED),
    "behind-a-full-disk": cells(["KafkaJS"], MISPLACED),
    "late-abort": cells(["KafkaJS"], CANNOT_CONTINUE),
    "blocked-markers": cells(["KafkaJS"], MISPLACED),
    "unreplicated-commit": cells(["KafkaJS", "kafka-python"], CANNOT_CONTINUE),
    "unreadable-segment": cells(["Sarama"], ["failed"], ["consumer"]),
    "unknown-remote-segment": KAFKAJS_BLOCKS,
}


@pytest.fixture(scope="module")
def shared_site(pytestconfig):
    with closing(Site(pytestconfig.option.kind)) as site:
        site.cluster.start()
        yield site
        site.cluster.keep_logs(install.LOGS, "client-errors")


@pytest.fixture
def site(shared_site):
    shared_site.restore()
    return shared_site


@pytest.fixture(scope="module")
def outcomes():
    found = {}
    yield found
    print(f"\n{table.render(found)}", flush=True)


def produce(site, situation, topic, clients):
    """Returns the outcome, and the errors that each client got in Produce responses."""
    with drivers.running(site, topic, clients) as new_instance:
        producers = Producers(site, topic, new_instance, clients)
        SITUATIONS[situation](site, topic, producers)
        outcome, errors = producers.judge(), producers.produce_errors()
    print(f"\n{topic}: the Produce errors were {errors}")
    return outcome, errors


def assert_no_worse_than_kafka(site, situation, outcome):
    shared = SHARED_WITH_KAFKA.get(situation, {})
    for cell, faults in outcome.items():
        for fault, example in faults.items():
            print(f"{situation}: {cell.client}, {cell.variant}: {fault}, such as {example}", flush=True)
    if site.kind == "kafka":
        assert [cell for cell, faults in shared.items() if faults.isdisjoint(outcome[cell])] == []
    else:
        assert [(*cell, fault) for cell, faults in outcome.items() for fault in faults if fault not in shared.get(cell, ())] == []


@pytest.mark.tier("system")
@pytest.mark.suite("idle-producer")
def test_an_expired_kafkajs_producer_gets_no_error_long_after_a_leader_change(site):
    outcome, errors = produce(site, IDLE, "idle", ["KafkaJS"])
    assert (outcome, errors) == ({Cell("KafkaJS", "keys"): {}, Cell("KafkaJS", "no keys"): {}}, {})


@pytest.mark.tier("on-request")
@pytest.mark.parametrize("situation", SITUATIONS)
def test_producers(site, outcomes, situation):
    outcomes[situation], errors = produce(site, situation, situation, CLIENTS)
    assert_no_worse_than_kafka(site, situation, outcomes[situation])
    if situation == IDLE:
        assert errors == {}


@pytest.mark.tier("on-request")
@pytest.mark.root
@pytest.mark.needs("strace")
@pytest.mark.parametrize("situation", consumers.FAULTS)
def test_consumers(site, outcomes, situation):
    with drivers.running(site, situation, CLIENTS) as new_instance:
        outcomes[situation] = consumers.read_through(site, situation, new_instance, CLIENTS, consumers.FAULTS[situation])
    assert_no_worse_than_kafka(site, situation, outcomes[situation])
