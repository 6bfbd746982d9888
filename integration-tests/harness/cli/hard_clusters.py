"""Three-broker clusters in the states of hard-lines.txt. Two clusters in the same state have the same contents."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka import Producer

from harness.broker import free_ports
from harness.cli.command_lines import ottla, split
from harness.cluster import Cluster, Node
from harness.waiting import eventually, until

SECONDS = 90
# The ACLs of the user after whom a state is named.
USERS = {
    "application": ["--operation Read --operation Write --topic orders --topic input --topic load",
                    "--operation Read --group app --group new --group perf --group moved --group queue"],
    "monitor": ["--operation Describe --cluster --topic * --group * --transactional-id *"],
    "operator": ["--operation Create --topic fresh", "--operation Alter --topic grown --cluster",
                 "--operation Delete --topic scratch --topic trimmed --group gone --group trim",
                 "--operation AlterConfigs --operation Describe --topic tuned --topic swapped",
                 "--operation DescribeConfigs --operation Read --topic orders --topic ledger", "--operation Write --transactional-id tx"],
}
STATES = ["frozen-defaults", "frozen", "offline", "offline-no-elr", "missing", "reassigning", "uneven", *USERS]
SETTINGS = {
    # Nothing changes by itself: a frozen broker stays unfenced and in sync.
    "broker.session.timeout.ms": 3_600_000, "replica.lag.time.max.ms": 3_600_000, "auto.leader.rebalance.enable": "false",
    "auto.create.topics.enable": "false", "broker.heartbeat.interval.ms": 500, "min.insync.replicas": 1,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    "share.coordinator.state.topic.num.partitions": 1, "replica.fetch.max.bytes": 20_000,
    "group.share.heartbeat.interval.ms": 500, "group.share.min.heartbeat.interval.ms": 500,
}
IMPATIENT = "request.timeout.ms=2000\ndefault.api.timeout.ms=8000\nmax.block.ms=8000\ndelivery.timeout.ms=8000\n"
LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
# Broker 3 is the one that fails. It leads edge-1 and stale-0, and of the groups it coordinates only `far`.
TOPICS = {
    "__consumer_offsets": "1:2,3:1,2:1", "__transaction_state": "1:2,3:1,2:1", "__share_group_state": "1:2",
    "orders": "1:2,2:1", "edge": "1:2,3:2", "stale": "3:2", "strict": "1:3 --config min.insync.replicas=2", "swapped": "1:2",
    "bulk": "1:2", **dict.fromkeys(("barrier", "ledger", "input", "load", "scratch", "grown", "tuned", "trimmed"), "1"),
}
GROUPS = {"app": ["orders", "edge"], **{name: ["orders"] for name in ("far", "gone", "moved", "trim")}}
# The partitions of the JSON files that the lines name.
FILES = {
    "move": [{"topic": "bulk", "partition": 0, "replicas": [1, 3]}],
    "swap": [{"topic": "swapped", "partition": 0, "replicas": [2, 1]}],
    "trim": [{"topic": "trimmed", "partition": 0, "offset": 2}],
    "trim_edge": [{"topic": "edge", "partition": index, "offset": 1} for index in (0, 1)],
}


class HardCluster:
    """A cluster in one of the `STATES`. With `is_impatient`, the tools under test get short timeouts."""

    def __init__(self, state: str, is_impatient: bool) -> None:
        self.state, self.is_impatient, self.barriers = state, is_impatient, 0
        self.cluster = Cluster(["ottla"] * 3, ["ottla"], SETTINGS)
        self.live = list(self.cluster.brokers)
        self.ports = {node.id: self.listen_for_user(node) if state in USERS else node.port for node in self.live}
        if state == "offline-no-elr":
            self.cluster.controllers[0].features["eligible.leader.replicas.version"] = 0
        files = {name: json.dumps({"version": 1, "partitions": partitions}) for name, partitions in FILES.items()}
        files["topics"] = json.dumps({"version": 1, "topics": [{"topic": "stale"}]})
        files["client"] = IMPATIENT if is_impatient else ""
        if state in USERS:
            files["client"] += ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                                f'sasl.jaas.config={LOGIN} username="{state}" password="secret";\n')
        self.variables = {f"broker{node}": f"127.0.0.1:{port}" for node, port in self.ports.items()}
        self.variables["controller"] = self.cluster.controllers[0].controller_address
        for name, content in files.items():
            (self.cluster.directory / name).write_text(content)
            self.variables[name] = str(self.cluster.directory / name)

    def listen_for_user(self, node: Node) -> int:
        port, = free_ports(1)
        listeners = f"PLAINTEXT://{node.address},USERS://127.0.0.1:{port}"
        node.settings.update({
            "listeners": listeners, "advertised.listeners": listeners, "sasl.enabled.mechanisms": "PLAIN",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "listener.name.users.plain.sasl.jaas.config": f'{LOGIN} user_{self.state}="secret";'})
        return port

    def command(self, line: str) -> tuple[list[str], str]:
        """The words and the standard input of a line under test."""
        timeout = " --timeout 8000" if self.is_impatient and re.match(r"\w+-groups ", line) else ""
        return split(line, "--bootstrap-server {broker1} --command-config {client}" + timeout, self.variables)

    def run(self, line: str, node: Node | None = None) -> str:
        """Runs a line with Ottla's tools as a super user, and expects it to succeed. A probe may find its group deleted."""
        code, out, errors = ottla(*split(line, f"--bootstrap-server {(node or self.live[0]).address}", self.variables))
        assert code == 0 or ("--describe" in line and "GroupIdNotFoundException" in out), f"{line}: {out} {errors}: exit code"
        return out

    def anonymous(self, text: str) -> str:
        """Replaces the ports and paths of this cluster."""
        for node in self.cluster.nodes:
            text = re.sub(rf"\b({node.port}|{node.controller_port}|{self.ports.get(node.id, node.port)})\b", f"PORT{node.id}", text)
        return text.replace(str(self.cluster.directory), "")

    def settle(self) -> None:
        """Waits until the live brokers have replayed all metadata so far."""
        self.barriers += 1
        setting = f"retention.bytes={self.barriers}"
        self.run(f"configs --bootstrap-controller {{controller}} --topic barrier --alter --add-config {setting}")
        until("the metadata", lambda: all(setting in self.run("configs @ --topic barrier --describe", node) for node in self.live), SECONDS)

    def fill(self) -> None:
        eventually("three brokers", lambda: self.run("cluster list-endpoints @").count("unfenced"), 3, SECONDS)
        for topic, replicas in (TOPICS | ({"edge": "1,3"} if self.state.startswith("offline") else {})).items():
            self.run(f"topics @ --create --topic {topic} --replica-assignment {replicas}")
        self.settle()
        client = {"bootstrap.servers": self.cluster.address, "log_level": 0, "batch.num.messages": 1}
        transactional = Producer({**client, "transactional.id": "tx", "transaction.timeout.ms": 900_000})
        transactional.init_transactions(SECONDS)
        transactional.begin_transaction()
        transactional.produce("ledger", "open")
        plain = Producer({**client, "enable.idempotence": True})
        # orders-1 stays idle.
        for topic, partition in (("orders", 0), ("edge", 0), ("edge", 1), ("trimmed", 0)):
            for number in range(4):
                plain.produce(topic, f"{topic}-{partition}-{number}", partition=partition)
        for _ in range(50 if self.state == "reassigning" else 0):
            plain.produce("bulk", "x" * 20_000)
        assert (transactional.flush(SECONDS), plain.flush(SECONDS)) == (0, 0), "unsent records"
        for group, topics in GROUPS.items():
            self.run(f"consumer-groups @ --group {group} --reset-offsets --to-offset 1 --execute --topic {' --topic '.join(topics)}")
        for group in ("queue", "task"):
            self.run(f"share-groups @ --group {group} --reset-offsets --to-earliest --execute --topic orders")
        for acl in USERS.get(self.state, []):
            self.run(f"acls @ --add --allow-principal User:{self.state} {acl}")

    def degrade(self) -> None:
        _, second, third = self.cluster.brokers
        if self.state == "reassigning":
            self.run("reassign-partitions @ --execute --throttle 1 --reassignment-json-file {move}")
        elif self.state == "uneven":
            self.stop(third)
            self.restart(third)
        elif self.state == "missing":
            self.stop(third)
        elif self.state.startswith("offline"):
            # Broker 2 returns with a replica of stale-0 that only an unclean election can choose.
            self.stop(second)
            self.stop(third)
            self.restart(second)
        elif self.state.startswith("frozen"):
            self.live.remove(third)
            third.pause()
        self.settle()

    def stop(self, node: Node) -> None:
        self.live.remove(node)
        node.stop()
        until("the fencing", lambda: self.run("cluster list-endpoints @").count("unfenced") == len(self.live), SECONDS)

    def restart(self, node: Node) -> None:
        def is_in_sync() -> bool:
            partitions = re.findall(r"Leader: \d\tReplicas: (\S+)\tIsr: (\S+)", self.run("topics @ --describe"))
            return all(str(node.id) in isr for replicas, isr in partitions if str(node.id) in replicas)

        self.live.append(node.start())
        until(f"broker {node.id} in sync", is_in_sync, SECONDS)


@contextmanager
def running(state: str, is_impatient: bool) -> Iterator[HardCluster]:
    hard = HardCluster(state, is_impatient)
    try:
        hard.cluster.start()
        hard.fill()
        hard.degrade()
        yield hard
        if state.startswith("frozen"):
            assert hard.cluster.fencings(hard.cluster.brokers[2]) == [], "fencings of the frozen broker"
    finally:
        hard.cluster.remove()
