"""A source that resembles production: its topics, its secure listener, and the mirror's user.

The mirror and its commands use the listener MIRROR. The harness and the applications are super users on the plaintext listener.
"""

import socket
import struct
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from confluent_kafka.admin import NewTopic
from kafka.record.default_records import DefaultRecordBatchBuilder

from harness.admin import applied
from harness.broker import request
from harness.mirror.proxy import PRODUCE
from harness.mirror.side import SECONDS, Side
from harness.schemas.registry import cli
from harness.stores.object_store import create_certificate
from harness.tiered import tiering
from harness.waiting import eventually
from harness.workloads import word_count

MIB = 1 << 20
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
# The permissions of docs/reference/mirror.md.
SOURCE_ACLS = ["read,describe-configs topic *", "describe group *"]
DESTINATION_ACLS = ["alter cluster", "create,read,write,alter,alter-configs topic *", "read group *"]

SETTINGS = tiering.PROMPT | {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    # Without the verification, a late write can begin a transaction that its coordinator does not know.
    "transaction.partition.verification.enable": "false",
    # All nodes and applications share the machine.
    "broker.session.timeout.ms": 30_000,
    "controller.quorum.fetch.timeout.ms": 15_000,
    "log.cleaner.backoff.ms": 2000,
    "log.retention.check.interval.ms": 2000,
    "remote.log.manager.task.interval.ms": 2000,
}

AT_LIMIT = [f"clicks-{number}" for number in range(4)]
COMPACTED = [f"profiles-{number}" for number in range(4)]
TIERED = [f"archive-{number}" for number in range(2)]
BUSY = [f"orders-{number}" for number in range(194)]
IDLE = [f"idle-{number}" for number in range(83)]
HANGING, RECREATED, PURGED, UNREADABLE, UNDESCRIBABLE = "payments", "sessions", "audit", "salaries", "contracts"
STREAMS = ["lines", "counts", "counting-words-repartition", "counting-counts-changelog"]
DENIALS = [f"read topic {UNREADABLE} --deny", f"describe-configs topic {UNDESCRIBABLE} --deny"]

# With the four topics of Streams and the four of Connect, there are 300.
CONFIGS: dict[str, dict[str, object]] = {
    **dict.fromkeys(AT_LIMIT, {"retention.bytes": 2 * MIB, "segment.bytes": MIB}),
    **dict.fromkeys(COMPACTED, {"cleanup.policy": "compact", "segment.ms": 10_000, "min.cleanable.dirty.ratio": 0.01}),
    **dict.fromkeys(TIERED, {"remote.storage.enable": "true", "local.retention.bytes": 1, "segment.bytes": MIB}),
    **dict.fromkeys([*BUSY, *IDLE, HANGING, RECREATED, PURGED, UNREADABLE, UNDESCRIBABLE], {}),
}


def secure(side: Side, ports: Iterable[tuple[int, int]]) -> None:
    """Adds TLS, SCRAM and the authorizer before the start. Each broker gets a port to listen on, and one to advertise."""
    files, addresses = side.cluster.directory / "tls", []
    ca = create_certificate(files)
    (files / "server.pem").write_text((files / "private.key").read_text() + (files / "public.crt").read_text())
    for node, (port, advertised_port) in zip(side.cluster.brokers, ports, strict=True):
        addresses.append(f"127.0.0.1:{advertised_port}")
        added = {"listeners": f"//127.0.0.1:{port}", "advertised.listeners": f"//{addresses[-1]}",
                 "listener.security.protocol.map": "SASL_SSL"}
        node.settings |= {key: f"{node.properties()[key]},MIRROR:{value}" for key, value in added.items()}
    (files / "client").write_text(f"bootstrap.servers={','.join(addresses)}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
                                  f"ssl.truststore.type=PEM\nssl.truststore.location={ca}\n")
    side.cluster.settings |= {
        "ssl.keystore.type": "PEM", "ssl.keystore.location": files / "server.pem", "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.mirror.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    }


def add_mirror_user(side: Side, acls: Sequence[str]) -> Path:
    """Returns the user's client configuration file."""
    password, path = f"password-{side.node.port}", side.cluster.directory / "tls" / "mirror.properties"
    cli("user", "add", "mirror", "-b", side.address, stdin=f"{password}\n")
    for acl in acls:
        cli("acl", "add", "mirror", *acl.split(), "-b", side.address)
    side.cluster.settle()
    path.write_text(f'{path.with_name("client").read_text()}sasl.jaas.config={SCRAM} username="mirror" password="{password}";\n')
    return path


def create_topics(side: Side) -> None:
    """Streams and Connect create their internal topics themselves."""
    def new(name: str, partitions: int, config: Mapping[str, object]) -> NewTopic:
        return NewTopic(name, partitions, 3, config={key: str(value) for key, value in config.items()})

    topics = [new(name, 1, config) for name, config in CONFIGS.items()]
    topics += [new("lines", word_count.PARTITIONS, {}), new("counts", word_count.PARTITIONS, {}), new("events", 1, {})]
    applied(side.address, side.admin.create_topics(topics, request_timeout=SECONDS))
    names = [topic.topic for topic in topics]
    eventually("the leaders", lambda: len(side.ends(names)), sum(topic.num_partitions for topic in topics), SECONDS)


def wait_until_tiered(side: Side) -> None:
    """Afterwards, the first records of each tiered topic are only in remote storage."""
    first_segments = [node.data / f"{topic}-0" / f"{0:020}.log" for node in side.cluster.brokers for topic in TIERED]
    eventually("the local first segments", lambda: [path for path in first_segments if path.exists()], [], SECONDS)


def hang_transaction(side: Side, topic: str) -> None:
    """Writes a transactional record to partition 0, for which no coordinator will ever write a marker."""
    def string(text: str) -> bytes:
        return struct.pack(">h", len(text)) + text.encode()

    builder = DefaultRecordBatchBuilder(magic=2, compression_type=0, is_transactional=True, producer_id=10**9, producer_epoch=0,
                                        base_sequence=0, batch_size=MIB)
    builder.append(0, None, b"hanging", b"never committed", [])
    batch = bytes(builder.build())
    body = string("gone") + struct.pack(">hii", -1, SECONDS * 1000, 1) + string(topic) + struct.pack(">iii", 1, 0, len(batch)) + batch
    leader = side.admin.list_topics(topic, SECONDS).topics[topic].partitions[0].leader
    [node] = [node for node in side.cluster.brokers if node.id == leader]
    with socket.create_connection((node.host, node.port), SECONDS) as connection:
        [error_code] = struct.unpack_from(">h", request(connection, PRODUCE, 3, body), 4 + len(string(topic)) + 8)
    assert error_code == 0, f"the transactional write to {topic} failed with error code {error_code}"
