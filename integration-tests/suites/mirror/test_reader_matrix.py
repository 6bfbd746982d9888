"""Every client reads every generated log that it can read on Apache Kafka. SEED selects other histories."""

import os
from contextlib import ExitStack

import pytest

from harness.clients.readers import reads
from harness.clients.readers.history import SHAPES, Shape
from harness.clients.readers.matrix import REFERENCE, Matrix
from harness.mirror.history import SEED

pytestmark = [pytest.mark.needs("ottla", "kafka", "kcat", "node", "readers"), pytest.mark.timeout(3600)]

# Each policy and trait occurs, and the clients are the least tolerant ones.
SAMPLE_SHAPES = [Shape("compact", False, False), Shape("compact,delete", True, False, may_overlap=False),
                 Shape("delete", True, True, may_overlap=False)]
SAMPLE_CLIENTS = ["KafkaJS", "kafka-go", "Sarama 1.43", "kafka-python 2.0"]


@pytest.fixture
def new_matrix(new_side, tmp_path):
    with ExitStack() as stack:
        yield lambda clients: Matrix(new_side, stack, tmp_path, clients)


def assert_like_kafka(matrix):
    problems = reads.unexplained(matrix.reads, REFERENCE)
    print(matrix.summary(), *problems, sep="\n", flush=True)
    assert not problems, f"{len(problems)} faults that {REFERENCE} does not show, such as {problems[0]}"
    assert matrix.empty_batches > 0, "no log had an empty batch"


@pytest.mark.tier("system")
@pytest.mark.suite("reader-sample")
@pytest.mark.timeout(900)
def test_the_least_tolerant_clients_read_a_sample(new_matrix, new_mirror):
    matrix = new_matrix(SAMPLE_CLIENTS)
    matrix.write(new_mirror, SAMPLE_SHAPES, SEED, rounds=3)
    matrix.read()
    assert_like_kafka(matrix)


@pytest.mark.tier("on-request")
def test_all_clients_read_all_logs(new_matrix, new_mirror):
    matrix = new_matrix(list(reads.CLIENTS))
    matrix.write(new_mirror, SHAPES, SEED, rounds=4)
    matrix.read()
    assert_like_kafka(matrix)


@pytest.mark.tier("on-request")
@pytest.mark.suite("mirror-upgrade")
def test_clients_read_the_logs_of_the_previous_release(old_binary, new_matrix, new_mirror, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(os.environ, "OTTLA_BIN", old_binary)
        matrix = new_matrix([])
        matrix.write(new_mirror, SHAPES, SEED, rounds=4)
    for side in (matrix.ottla, matrix.destination):
        side.node.stop()
        side.start()
    matrix.clients = SAMPLE_CLIENTS
    matrix.read()
    # Retention has deleted records of the old mirror topics, and clients cannot pass an empty batch at their end.
    copies = [read for read in matrix.reads if not read.place.has_aborted_records]
    matrix.reads = [read for read in matrix.reads if read.place.has_aborted_records]
    assert_like_kafka(matrix)
    print(*reads.unexplained(matrix.reads + copies, REFERENCE), sep="\n", flush=True)
    # kafka-go can still meet two empty batches in a row in a promoted topic.
    complete = [read for read in copies if not read.history.shape.expires and (read.client != "kafka-go" or "tiered" in read.place.name)]
    assert [problem for problem in reads.unexplained(matrix.reads + complete, REFERENCE) if "misses records" in problem] == []
