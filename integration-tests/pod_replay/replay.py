"""Takes a release through a rolling update, a scale-up and lost volumes under load, and accounts for every record."""

import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import cycle

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, PartitionMetadata

from harness.workloads import accounted
from pod_replay import checks
from pod_replay.cluster import SECONDS
from pod_replay.release import Release

TOPIC, PARTITIONS = "load", 4
# About 130 records per second and partition.
PAUSE_SECONDS = 0.3
# A connection attempt to the address of a deleted pod gets no response, and librdkafka waits 30 s for one by default.
PRODUCER = {"socket.connection.setup.timeout.ms": 5000}
CHANGED_SETTING, CHANGED_VALUE = "log.retention.hours", 200


class Replay:
    """The value sets' own preparations and checks are subclasses, in value_sets.py."""

    topic_config: dict[str, object] = {}

    def __init__(self, release: Release) -> None:
        self.release, self.cluster = release, release.cluster
        self.loads: list[accounted.Load] = []
        self.voters: set[int] = set()

    @contextmanager
    def surroundings(self) -> Iterator[None]:
        """Provides what the value set expects in its namespace."""
        yield

    def check_value_set(self) -> None:
        """Checks what is specific to the value set, after the faults."""

    def steps(self) -> list[Callable[[], None]]:
        return [self.roll, self.scale_up, self.lose_volumes_of_a_broker, self.lose_volume_of_the_active_controller]

    def run(self) -> None:
        with self.cluster.namespace(self.release.namespace), self.surroundings():
            self.install()
            with self.load():
                for step in self.steps():
                    self.settle()
                    print(f"{time.strftime('%H:%M:%S')} step {step.__name__}", file=sys.stderr, flush=True)
                    step()
                self.settle()
            self.check_value_set()
            self.verify_records()

    def install(self) -> None:
        self.release.deploy("install", {"minReadySeconds": 1})
        self.voters = {member["node"] for member in self.release.info()["quorum"]["members"] if member["role"] != "observer"}
        assert len(self.voters) == 3, "voters"
        # The replication factor and the minimum ISR are the chart's defaults.
        config = [f"--config={key}={value}" for key, value in self.topic_config.items()]
        self.release.ottla("kafka-topics", "--create", "--topic", TOPIC, "--partitions", PARTITIONS, *config)
        assert [len(partition.replicas) for partition in self.partitions()] == [3] * PARTITIONS, "replicas per partition"
        described = self.release.ottla("kafka-topics", "--describe", "--topic", TOPIC)
        assert f"min.insync.replicas={checks.MIN_ISR}" in described, described

    def forbid_bootstrap(self) -> None:
        """The manual's step after the first start, which must restart no pod."""
        before = self.release.pods()
        self.release.deploy("upgrade", {"controllers.bootstrap": "false"})
        assert [pod.name for pod in self.release.pods() if pod not in before] == [], "pods that controllers.bootstrap=false restarted"

    @contextmanager
    def load(self) -> Iterator[None]:
        """Idempotent producers with acks=all, one per partition, spread over the release's listeners."""
        self.loads = [accounted.Load(number, access.servers, TOPIC, PARTITIONS, PAUSE_SECONDS, security=access.security | PRODUCER)
                      for number, access in zip(range(PARTITIONS), cycle(self.release.accesses))]
        try:
            yield
        except BaseException:
            for load in self.loads:
                load.producer.purge()
            raise
        finally:
            for load in self.loads:
                load.stop.set()
        for load in self.loads:
            load.finish()

    def settle(self) -> None:
        """Waits until the cluster is whole, and every producer gets new records acknowledged."""
        checks.wait_until_whole(self.release, self.voters)
        sent = [load.sent for load in self.loads]
        self.cluster.until("acknowledgements for every producer",
                           lambda: all(count in load.acknowledged or load.failed for load, count in zip(self.loads, sent)))
        assert [load.failed[0] for load in self.loads if load.failed] == [], "failed sends"
        gaps = [f"{load.take_gap()[0]:.1f} s" for load in self.loads]
        print(f"longest wait of each producer for an acknowledgement: {', '.join(gaps)}", file=sys.stderr)
        checks.network_policies_allow_the_traffic(self.release)
        checks.budgets_cover_each_pod_once(self.release)

    def partitions(self) -> list[PartitionMetadata]:
        def described() -> list[PartitionMetadata]:
            admin = AdminClient({**self.release.internal.config(), "allow.auto.create.topics": False})
            try:
                return list(admin.list_topics(TOPIC, 10).topics[TOPIC].partitions.values())
            except KafkaException:
                return []

        return self.cluster.until(f"the metadata of {TOPIC}", described)

    def brokers(self) -> set[int]:
        return {broker["broker"] for broker in self.release.info()["brokers"]}

    def roll(self) -> None:
        before = self.release.nodes()
        self.release.deploy("upgrade", {"config." + CHANGED_SETTING.replace(".", r"\."): CHANGED_VALUE})
        after = self.release.nodes()
        assert [node.pod.name for number, node in after.items() if node.pod is before[number].pod] == [], "pods that did not restart"
        for broker in self.brokers():
            settings = self.release.ottla("kafka-configs", "--describe", "--all", "--broker", broker)
            assert f" {CHANGED_SETTING}={CHANGED_VALUE} " in settings, f"broker {broker} lacks the new value of {CHANGED_SETTING}"
        for group in (self.voters, self.brokers()):
            names = {before[number].pod.name for number in group}
            for pod, ready in self.cluster.kubelet.terminations:
                if pod.namespace == self.release.namespace and pod.name in names:
                    assert names - {other.name for other in ready} == {pod.name}, f"pods that were not ready when {pod.name} stopped"
        checks.isr_never_fell_below_the_minimum(self.release)

    def run_in_pod(self, *arguments: str) -> None:
        """Runs the CLI in the first broker's pod, as the manual does."""
        container = self.release.nodes()[0].pod.container
        assert container
        has_passed, output = container.execute(["ottla", "-C", "/etc/ottla/cluster/admin.properties", *arguments], SECONDS)
        assert has_passed, f"ottla {' '.join(arguments)}: {output}"

    def scale_up(self) -> None:
        """Adds brokers, which restarts no other pod, and moves replicas to them."""
        values, brokers, pods = self.release.values(), self.brokers(), self.release.pods()
        count = len(brokers) + (len(values["racks"]["zones"]) or 1)
        self.release.deploy("upgrade", {"brokers.replicas": values["brokers"]["replicas"] + 1})
        assert [pod.name for pod in pods if pod not in self.release.pods()] == [], "pods that the scale-up restarted"
        self.cluster.until(f"{count} brokers", lambda: len(self.brokers()) == count)
        self.run_in_pod("cluster", "balance", "--execute")
        self.cluster.until("in-sync replicas on every broker",
                           lambda: {broker for partition in self.partitions() for broker in partition.isrs} == self.brokers())

    def lose_volumes_of_a_broker(self) -> None:
        """Each volume in turn, of a broker that is no controller, and that leads a partition if any of them does."""
        leaders = {partition.leader for partition in self.partitions()}
        broker = max(self.brokers() - self.voters, key=lambda number: number in leaders)
        for claim in self.release.nodes()[broker].directories:
            self.settle()
            self.lose_volume(broker, claim)

    def lose_volume_of_the_active_controller(self) -> None:
        leader = self.release.info()["quorum"]["leader"]
        directories = self.release.nodes()[leader].directories
        self.lose_volume(leader, next(claim for claim, meta in directories.items() if meta.with_name("__cluster_metadata-0").exists()))

    def lose_volume(self, number: int, claim: str) -> None:
        """The pod dies with its volume. The operator deletes the claim and the pod, and Kubernetes creates both again."""
        node = self.release.nodes()[number]
        node.pod.note(f"loses {claim}")
        node.pod.crash.set()
        self.cluster.until(f"the end of {node.pod.name}", node.pod.crashed.is_set)
        self.release.kubectl("delete", f"persistentvolumeclaim/{claim}", f"pod/{node.pod.name}", "--wait=false")
        self.cluster.until(f"the deletion of {claim}", lambda: not node.directories[claim].exists())
        self.cluster.until(f"the readiness of node {number}", lambda: any(
            pod.name == node.pod.name and pod is not node.pod and pod.is_ready
            for pod in self.cluster.kubelet.running(self.release.namespace)))
        members = self.release.info()["quorum"]["members"]
        assert {one["node"] for one in members if one["role"] != "observer"} == self.voters, "the voters when the new pod is ready"
        self.cluster.wait_for_rollout(self.release.namespace)
        self.cluster.until(f"node {number} in the ISRs", lambda: all(len(one.isrs) == len(one.replicas) for one in self.partitions()))

    def verify_records(self) -> None:
        """Reads the topic three times, with each replica as the leader once, so that every copy is verified."""
        checks.isr_never_fell_below_the_minimum(self.release)
        for turn, access in zip(range(3), cycle(reversed(self.release.accesses))):
            if turn:
                self.rotate_leaders()
            found = accounted.read_all(access.servers, TOPIC, PARTITIONS, access.security)
            assert accounted.check(self.loads, found) == [], "problems with the records"
        print(f"{sum(len(load.acknowledged) for load in self.loads)} acknowledged records are on every replica", file=sys.stderr)

    def rotate_leaders(self) -> None:
        wanted = {one.id: (one.replicas * 2)[one.replicas.index(one.leader) + 1:][:3] for one in self.partitions()}
        plan = self.cluster.directory / "reassignment.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": TOPIC, "partition": number, "replicas": replicas}
                                                                 for number, replicas in wanted.items()]}))
        self.release.ottla("kafka-reassign-partitions", "--execute", "--reassignment-json-file", plan)

        def elect() -> bool:
            self.release.attempt("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
            return all(one.leader == wanted[one.id][0] for one in self.partitions())

        self.cluster.until("the next replica leads each partition", elect)
