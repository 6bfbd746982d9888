"""Three nodes mirror three nodes, while nodes and mirrors are killed, paused and cut off. SEED selects the history and the schedule."""

from contextlib import contextmanager

import pytest

from harness.faults import faults
from harness.faults.network import Network
from harness.mirror import chaos
from harness.mirror.commands import between

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.root, pytest.mark.needs("ottla", "kafka", "java"),
              pytest.mark.timeout(1200)]

# Longer than a broker's session and a mirror's lease.
FAULT_SECONDS = 7


@pytest.fixture
def network(kind):
    """Follows `kind`, because nothing can be installed from inside."""
    network = Network()
    yield network
    network.remove()


# Kafka 3.9 comes first, so that it is installed before the module leaves the host's network.
@pytest.mark.parametrize("kind", ["kafka-3.9", "kafka-4.4", "ottla"], indirect=True)
def test_three_clients_read_the_same_records(network, new_side, new_mirror, kind):
    @contextmanager
    def cut_off(victim):
        network.cut(victim.id)
        yield
        network.heal(victim.id)

    source = new_side("source", [kind] * 3, settings=chaos.SETTINGS, network=network).start()
    destination = new_side("destination", ["ottla"] * 3, settings=chaos.SETTINGS, network=network, first_id=11).start()
    mirrors = [new_mirror("--all", *between(source, destination)) for _ in range(2)]
    for number, mirror in enumerate(mirrors, 21):
        mirror.id, (mirror.host, mirror.inside) = number, network.join(number)
    chaos.run(source, destination, mirrors, [faults.kill, faults.pause, cut_off], FAULT_SECONDS)
