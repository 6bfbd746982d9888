"""Three brokers behind the proxy. Each change returns when it holds, on Ottla and on Apache Kafka."""

import socket
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from kafka.protocol.admin import (AlterPartitionReassignmentsRequest, CreateTopicsRequest, DescribeProducersRequest, ElectLeadersRequest,
                                  IncrementalAlterConfigsRequest, ListTransactionsRequest)
from kafka.protocol.consumer import ListOffsetsRequest
from kafka.protocol.metadata import MetadataRequest
from kafka.protocol.producer import InitProducerIdRequest, ProduceRequest, ProduceResponse
from kafka.record.default_records import DefaultRecordBatchBuilder

from harness.broker import free_ports
from harness.clients.errors.proxy import Proxy
from harness.cluster import Cluster, Node
from harness.mirror.proxy import receive, send
from harness.mirror.side import Side
from harness.waiting import eventually

SECONDS = 60
DAY_MS = 86_400_000
# Each broker leads two partitions, also after their replicas have changed places.
ASSIGNMENT = [[1, 2], [2, 3], [3, 1], [1, 3], [2, 1], [3, 2]]
SWAPPED = [replicas[::-1] for replicas in ASSIGNMENT]
PARTITIONS = range(len(ASSIGNMENT))
CONCURRENT_TRANSACTIONS = 51
# The resource types and the operation of IncrementalAlterConfigs.
TOPIC, BROKER, SET = 2, 4, 0
SETTINGS = {
    # Several situations stop one of two replicas, and expect Kafka's default.
    "min.insync.replicas": "1",
    "auto.leader.rebalance.enable": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "producer.id.expiration.check.interval.ms": 500,
    # A follower stays in the ISR for longer than a coordinator waits for it.
    "replica.lag.time.max.ms": 60_000,
}

Assignment = Sequence[Sequence[int]]


class Site:
    """The third broker is the one that fails."""

    def __init__(self, kind: str) -> None:
        self.kind, self.proxy = kind, Proxy()
        self.cluster = Cluster([kind] * 3, [kind], dict(SETTINGS), late_seconds=0.001)
        self.side = Side(self.cluster)
        self.nodes: dict[int, Node] = {node.id: node for node in self.cluster.brokers}
        self.faulty = self.nodes[3]
        for node, port in zip(self.nodes.values(), free_ports(3), strict=True):
            node.settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{port}"
            self.proxy.listen(node.id, port, node.port)
        self.bootstrap = self.nodes[1].settings["advertised.listeners"].removeprefix("PLAINTEXT://")

    def close(self) -> None:
        self.cluster.remove()
        self.proxy.close()

    def restore(self) -> None:
        """Undoes what a situation may have left."""
        if not self.faulty.running():
            self.faulty.start()
        self.set_expiration(DAY_MS)

    def ask(self, node_id: int, request: Any) -> Any:
        with socket.create_connection(("127.0.0.1", self.nodes[node_id].port), SECONDS) as connection:
            send(connection, encode(request))
            return request.header.get_response_class().decode(receive(connection), header=True)

    def create(self, topic: str, assignment: Assignment = ASSIGNMENT, config: Mapping[str, object] | None = None) -> None:
        creatable = CreateTopicsRequest.CreatableTopic
        new = creatable(name=topic, num_partitions=-1, replication_factor=-1,
                        assignments=[(index, list(replicas)) for index, replicas in enumerate(assignment)],
                        configs=[(key, str(value)) for key, value in (config or {}).items()])
        [result] = self.ask(1, CreateTopicsRequest[4](topics=[new], timeout_ms=1000 * SECONDS)).topics
        assert result.error_code == 0, result
        self.await_leaders(topic, assignment)

    def move(self, topic: str, assignment: Assignment) -> None:
        """Reassigns the partitions, and elects their first replicas."""
        partitions = [(index, list(replicas)) for index, replicas in enumerate(assignment)]
        reassigned = self.ask(1, AlterPartitionReassignmentsRequest[0](timeout_ms=1000 * SECONDS, topics=[(topic, partitions)]))
        assert not any(result.error_code for result in reassigned.responses[0].partitions), reassigned
        eventually(f"the replicas and ISRs of {topic}", lambda: [(it.replica_nodes, set(it.isr_nodes)) for it in self.partitions(topic)],
                   [(list(replicas), set(replicas)) for replicas in assignment], SECONDS)
        self.ask(1, ElectLeadersRequest[1](election_type=0, topic_partitions=[(topic, list(PARTITIONS))], timeout_ms=1000 * SECONDS))
        self.await_leaders(topic, assignment)

    def partitions(self, topic: str, node_id: int = 1) -> list[Any]:
        [found] = self.ask(node_id, MetadataRequest[7](topics=[(topic,)], allow_auto_topic_creation=False)).topics
        return sorted(found.partitions, key=lambda partition: partition.partition_index)

    def await_leaders(self, topic: str, assignment: Assignment) -> None:
        """Waits for each running broker that gets metadata."""
        leaders = [replicas[0] for replicas in assignment]
        informed = [node.id for node in self.nodes.values() if node.running() and (node is not self.faulty or self._metadata.is_set())]
        for node_id in informed:
            eventually(f"the leaders of {topic} on broker {node_id}",
                       lambda at=node_id: [partition.leader_id for partition in self.partitions(topic, at)], leaders, SECONDS)
        led = [(index, leader) for index, leader in enumerate(leaders) if leader in informed]
        eventually(f"the partitions of {topic} that are not served", lambda: [it for it in led if self._end(topic, *it) < 0], [], SECONDS)

    @contextmanager
    def stale_metadata(self) -> Iterator[None]:
        """The faulty broker learns of no change. Clients get their metadata from another one."""
        self._metadata.clear()
        self.proxy.metadata_node_id = 1
        try:
            yield
        finally:
            self._metadata.set()
            self.cluster.settle()
            self.proxy.metadata_node_id = None

    def alter(self, topic: str, config: Mapping[str, object], resource_type: int = TOPIC) -> None:
        entries = [(key, SET, str(value)) for key, value in config.items()]
        [result] = self.ask(1, IncrementalAlterConfigsRequest[0](resources=[(resource_type, topic, entries)])).responses
        assert result.error_code == 0, result
        self.cluster.settle()

    def set_expiration(self, millis: int) -> None:
        self.alter("", {"producer.id.expiration.ms": millis}, BROKER)

    def producer_ids(self, topic: str, assignment: Assignment) -> set[int]:
        """The producers that these replicas know."""
        found = set()
        for index, replicas in enumerate(assignment):
            for node_id in replicas:
                [result] = self.ask(node_id, DescribeProducersRequest[0](topics=[(topic, [index])])).topics[0].partitions
                assert result.error_code == 0, result
                found |= {producer.producer_id for producer in result.active_producers}
        return found

    def write(self, topic: str, node_id: int, indexes: Sequence[int], batches: Iterable[bytes]) -> None:
        """Appends each batch to these partitions of one leader."""
        def send_all() -> None:
            for frame in frames:
                send(connection, frame)

        frames = [encode(ProduceRequest[7](acks=1, timeout_ms=1000 * SECONDS, topic_data=[(topic, [(at, data) for at in indexes])]))
                  for data in batches]
        with socket.create_connection(("127.0.0.1", self.nodes[node_id].port), SECONDS) as connection:
            sender = threading.Thread(target=send_all)
            sender.start()
            responses = [receive(connection) for _ in frames]
            sender.join()
        last = ProduceResponse.decode(responses[-1], version=7, header=True)
        assert not any(result.error_code for result in last.responses[0].partition_responses), last

    def coordinator_id(self) -> int:
        return int(self.partitions("__transaction_state")[0].leader_id)

    def await_markers(self) -> None:
        request = ListTransactionsRequest[0](state_filters=["PrepareCommit"], producer_id_filters=[])
        eventually("the transactions without markers", lambda: self.ask(self.coordinator_id(), request).transaction_states, [], SECONDS)

    def abort_open_transactions(self, topic: str, transactional_ids: Iterable[str]) -> None:
        """A failed producer's transaction would hide the later records of the others."""
        coordinator = self.coordinator_id()
        for name in transactional_ids:
            request = InitProducerIdRequest[1](transactional_id=name, transaction_timeout_ms=60_000)
            assert self.ask(coordinator, request).error_code in (0, CONCURRENT_TRANSACTIONS)
        led = [(partition.partition_index, partition.leader_id) for partition in self.partitions(topic)]
        eventually("the partitions with open transactions",
                   lambda: [it for it in led if self._end(topic, *it, is_committed=True) != self._end(topic, *it)], [], SECONDS)

    def read(self, topic: str) -> list[list[str]]:
        """The committed values of each partition."""
        self.side.disconnect()
        records = self.side.read([topic])
        return [[record.value.decode() for record in records if record.partition == index] for index in PARTITIONS]

    @property
    def _metadata(self) -> threading.Event:
        event: threading.Event = self.cluster.controllers[0].proxy.is_flowing
        return event

    def _end(self, topic: str, index: int, node_id: int, is_committed: bool = False) -> int:
        request = ListOffsetsRequest[2](replica_id=-1, isolation_level=int(is_committed), topics=[(topic, [(index, -1)])])
        return int(self.ask(node_id, request).topics[0].partitions[0].offset)


def encode(request: Any) -> bytes:
    request.with_header(client_id="it")
    return bytes(request.encode(header=True))


def batch(key: bytes, value: bytes, producer_id: int = -1) -> bytes:
    """One record, as the first batch of a producer if it has an id."""
    first = -1 if producer_id < 0 else 0
    builder = DefaultRecordBatchBuilder(2, 0, False, producer_id, first, first, 1 << 20)
    builder.append(0, None, key, value, [])
    return bytes(builder.build())
