"""The largest requests of each controller API, for a controller whose brokers are only registrations."""

import os
from collections.abc import Callable
from dataclasses import dataclass

from harness.broker import CLUSTER_ID

from benchmarks.suite import BenchmarkError
from benchmarks.suite.messages import Connection, Message

# A client's request has at most 200,000 items, counting those of nested arrays, and 16 MiB.
ITEMS = 199_000
NAME_BYTES = 32_000
LONG_NAMES = 500
# The controller's own limits.
NEW_PARTITIONS = 10_000
CHANGES = 100_000
RESOURCES, SETTINGS, DELETED_TOPICS, REASSIGNMENTS, LONG_LISTS = 30_000, 60_000, 50_000, 80_000, 135
# What a broker sends at most: 20,000 replicas, and the rest of the last topic.
ASSIGNED_REPLICAS = 30_000
CREDENTIALS = 30_000
BROKER_SETTINGS = 19_900
NEW_ACLS, ACL_FILTERS, FEATURE_UPDATES = 50_000, 10_000, 100
TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
ANY, LITERAL, READ, ALLOW = 1, 3, 3, 3
TIMEOUTS = {"timeoutMs": 300_000, "TimeoutMs": 300_000}
VERSIONS = {"CreateTopics": 7, "CreatePartitions": 3, "DeleteTopics": 6, "CreateAcls": 3, "DeleteAcls": 3, "AlterClientQuotas": 1,
            "AlterUserScramCredentials": 0, "IncrementalAlterConfigs": 1, "AlterConfigs": 2, "ElectLeaders": 2,
            "AlterPartitionReassignments": 0, "ListPartitionReassignments": 0, "UpdateFeatures": 1, "BrokerRegistration": 4,
            "BrokerHeartbeat": 1, "UnregisterBroker": 0, "AlterPartition": 2, "AssignReplicasToDirs": 0,
            "ControllerRegistration": 0}
FEATURES = ["metadata.version", "kraft.version", "transaction.version", "group.version", "eligible.leader.replicas.version",
            "share.version", "streams.version"]


def directory(broker: int) -> bytes:
    return bytes([broker]) * 16


def registration(broker: int, listeners: int = 1) -> Message:
    return {"BrokerId": broker, "ClusterId": CLUSTER_ID, "IncarnationId": os.urandom(16), "LogDirs": [directory(broker)],
            "Listeners": [{"Name": f"L{number}", "Host": "127.0.0.1"} for number in range(listeners)],
            "Features": [{"Name": name, "MaxSupportedVersion": 99} for name in FEATURES]}


class Controller:
    """The active controller, with three unfenced brokers."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.epochs: dict[int, int] = {}
        self.topic_ids: list[bytes] = []
        for broker in (1, 2, 3):
            self.epochs[broker] = self.call("BrokerRegistration", registration(broker))["BrokerEpoch"]
            if self.call("BrokerHeartbeat", self.heartbeat(broker))["IsFenced"]:
                raise BenchmarkError(f"failed to unfence broker {broker}")

    def call(self, api: str, request: Message) -> Message:
        return self.connection.call(api, VERSIONS[api], TIMEOUTS | request)

    def sender(self, broker: int) -> Message:
        return {"BrokerId": broker, "BrokerEpoch": self.epochs[broker]}

    def heartbeat(self, broker: int, wants_fence: bool = False) -> Message:
        return self.sender(broker) | {"CurrentMetadataOffset": 1 << 40, "WantFence": wants_fence}

    def create_topics(self, count: int, partitions: int) -> list[str]:
        """Broker 1 leads each partition, and broker 2 follows it."""
        names = [f"t{number}" for number in range(count)]
        assignments = [{"PartitionIndex": index, "BrokerIds": [1, 2]} for index in range(partitions)]
        step = NEW_PARTITIONS // partitions
        for first in range(0, count, step):
            topics = [{"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments, "Configs": []}
                      for name in names[first:first + step]]
            self.topic_ids += [topic["TopicId"] for topic in self.call("CreateTopics", {"Topics": topics})["Topics"]]
        return names

    def create_large_topics(self, partitions: int) -> list[str]:
        return self.create_topics(partitions // NEW_PARTITIONS, NEW_PARTITIONS)

    def create_acls(self, acls: list[Message], step: int) -> None:
        for first in range(0, len(acls), step):
            self.call("CreateAcls", {"Creations": acls[first:first + step]})


def acl(name: str, host: str = "*") -> Message:
    return {"ResourceType": TOPIC, "ResourceName": name, "ResourcePatternType": LITERAL, "Principal": "User:a", "Host": host,
            "Operation": READ, "PermissionType": ALLOW}


def named_acls(count: int) -> list[Message]:
    return [acl(f"t{number}") for number in range(count)]


def host_acls(count: int, network: int = 10) -> list[Message]:
    return [acl("t", f"{network}.{number >> 16}.{number >> 8 & 255}.{number & 255}") for number in range(count)]


def long_acls(count: int) -> list[Message]:
    return [acl(f"{number:0{NAME_BYTES}}") for number in range(count)]


def acl_filter(shape: int = 0) -> Message:
    """Each bit of `shape` gives one field a value that no ACL has. Without any, the filter matches all ACLs."""
    codes = {"ResourceTypeFilter": 3, "PatternTypeFilter": 4, "Operation": 4, "PermissionType": 2}
    specific = codes | {"ResourceNameFilter": "x", "PrincipalFilter": "User:x", "HostFilter": "x"}
    return dict.fromkeys(codes, ANY) | {key: value for bit, (key, value) in enumerate(specific.items()) if shape >> bit & 1}


def more_host_acls(controller: Controller) -> Message:
    controller.create_acls(host_acls(CHANGES), 10_000)
    return {"Creations": host_acls(NEW_ACLS, network=11)}


def delete_acls(acls: Callable[[], list[Message]], step: int, filters: list[Message]) -> Callable[[Controller], Message]:
    def build(controller: Controller) -> Message:
        controller.create_acls(acls(), step)
        return {"Filters": filters}

    return build


def resource(kind: int, name: str, settings: dict[str, str], operation: int = 0) -> Message:
    configs = [{"Name": key, "ConfigOperation": operation, "Value": value} for key, value in settings.items()]
    return {"ResourceType": kind, "ResourceName": name, "Configs": configs}


def group_configs(count: int) -> Message:
    return {"Resources": [resource(GROUP, f"g{number}", {"consumer.session.timeout.ms": "50000"}) for number in range(count)]}


def topic_configs(controller: Controller) -> Message:
    settings = {"retention.ms": "1000", "segment.ms": "1000"}
    return {"Resources": [resource(TOPIC, name, settings) for name in controller.create_topics(RESOURCES, 1)]}


def appended_lists(controller: Controller) -> Message:
    value = ",".join(f"{number}:1" for number in range(4500))
    names = controller.create_topics(LONG_LISTS, 1)
    return {"Resources": [resource(TOPIC, name, {"leader.replication.throttled.replicas": value}, operation=2) for name in names]}


def broker_configs(count: int) -> Message:
    return {"Resources": [resource(BROKER, "", {f"plugin.key{number}": "1" for number in range(count)})]}


def subscriptions(count: int, pattern: str) -> Message:
    return {"Resources": [resource(CLIENT_METRICS, f"s{number}", {"match": f"client_id={pattern}"}) for number in range(count)]}


def new_topics(count: int) -> Message:
    settings = ["retention.ms", "retention.bytes", "segment.ms", "segment.bytes", "delete.retention.ms", "flush.ms"]
    configs = [{"Name": name, "Value": "2000000"} for name in settings[:SETTINGS // count]]
    return {"Topics": [{"Name": f"t{number}", "NumPartitions": 1, "ReplicationFactor": 3, "Assignments": [], "Configs": configs}
                       for number in range(count)]}


def more_partitions(controller: Controller) -> Message:
    return {"Topics": [{"Name": name, "Count": 2} for name in controller.create_topics(CHANGES, 1)]}


def deleted_topics(controller: Controller) -> Message:
    return {"Topics": [{"Name": name} for name in controller.create_topics(DELETED_TOPICS, 1)]}


def reassignments(controller: Controller) -> Message:
    partitions = [{"PartitionIndex": index, "Replicas": [3]} for index in range(NEW_PARTITIONS)]
    return {"Topics": [{"Name": name, "Partitions": partitions} for name in controller.create_large_topics(REASSIGNMENTS)]}


def listed_reassignments(controller: Controller) -> Message:
    controller.call("AlterPartitionReassignments", reassignments(controller))
    return {"Topics": [{"Name": "t0", "PartitionIndexes": [number % NEW_PARTITIONS]} for number in range(ITEMS // 2)]}


def fencing(controller: Controller) -> Message:
    controller.create_large_topics(CHANGES)
    return controller.heartbeat(1, wants_fence=True)


def unregistration(controller: Controller) -> Message:
    controller.create_large_topics(CHANGES)
    return {"BrokerId": 1}


def reordered_topics(controller: Controller) -> list[str]:
    names = controller.create_large_topics(CHANGES)
    partitions = [{"PartitionIndex": index, "Replicas": [2, 1]} for index in range(NEW_PARTITIONS)]
    for name in names:
        controller.call("AlterPartitionReassignments", {"Topics": [{"Name": name, "Partitions": partitions}]})
    return names


def listed_elections(controller: Controller) -> Message:
    return {"TopicPartitions": [{"Topic": name, "Partitions": list(range(NEW_PARTITIONS))} for name in reordered_topics(controller)]}


def all_elections(controller: Controller) -> Message:
    reordered_topics(controller)
    return {}


def isr_changes(controller: Controller) -> Message:
    controller.create_large_topics(CHANGES)
    partitions = [{"PartitionIndex": index, "NewIsr": [1]} for index in range(NEW_PARTITIONS)]
    return controller.sender(1) | {"Topics": [{"TopicId": topic, "Partitions": partitions} for topic in controller.topic_ids]}


def directory_assignments(controller: Controller) -> Message:
    controller.create_large_topics(ASSIGNED_REPLICAS)
    partitions = [{"PartitionIndex": index} for index in range(NEW_PARTITIONS)]
    topics = [{"TopicId": topic, "Partitions": partitions} for topic in controller.topic_ids]
    return controller.sender(1) | {"Directories": [{"Id": directory(9), "Topics": topics}]}


def quotas(count: int) -> Message:
    return {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": f"u{number}"}],
                         "Ops": [{"Key": "producer_byte_rate", "Value": 1000}]} for number in range(count)]}


def credentials(count: int) -> Message:
    return {"Deletions": [], "Upsertions": [{"Name": f"u{number}", "Mechanism": 2, "Iterations": 4096, "Salt": b"salt",
                                             "SaltedPassword": b"password"} for number in range(count)]}


@dataclass(frozen=True)
class Case:
    api: str
    description: str
    # Prepares the controller, and returns the request.
    build: Callable[[Controller], Message]


CASES = [
    Case("CreateTopics", f"{NEW_PARTITIONS:,} topics with 6 settings", lambda _: new_topics(NEW_PARTITIONS)),
    Case("CreateTopics", f"{ITEMS:,} topics", lambda _: new_topics(ITEMS)),
    Case("CreatePartitions", f"{CHANGES:,} topics", more_partitions),
    Case("DeleteTopics", f"{DELETED_TOPICS:,} topics", deleted_topics),
    Case("IncrementalAlterConfigs", f"{RESOURCES:,} topics with 2 settings", topic_configs),
    Case("IncrementalAlterConfigs", f"{RESOURCES:,} groups", lambda _: group_configs(RESOURCES)),
    Case("IncrementalAlterConfigs", f"{ITEMS // 2:,} groups", lambda _: group_configs(ITEMS // 2)),
    Case("IncrementalAlterConfigs", f"{LONG_LISTS} lists of 4,500 appended items", appended_lists),
    Case("IncrementalAlterConfigs", f"{BROKER_SETTINGS:,} keys of the brokers", lambda _: broker_configs(BROKER_SETTINGS)),
    Case("IncrementalAlterConfigs", "9 patterns with a repeated class", lambda _: subscriptions(9, r"\w{20}")),
    Case("IncrementalAlterConfigs", "4 patterns that fold all of Unicode", lambda _: subscriptions(4, r"(?i)[\Sa]")),
    Case("AlterConfigs", f"{RESOURCES:,} topics with 2 settings", topic_configs),
    Case("CreateAcls", f"{NEW_ACLS:,} ACLs", lambda _: {"Creations": named_acls(NEW_ACLS)}),
    Case("CreateAcls", f"{NEW_ACLS:,} hosts of one pattern, beside {CHANGES:,}", more_host_acls),
    Case("CreateAcls", f"{LONG_NAMES} names of 32 kB", lambda _: {"Creations": long_acls(LONG_NAMES)}),
    Case("DeleteAcls", f"{CHANGES:,} ACLs", delete_acls(lambda: named_acls(CHANGES), 10_000, [acl_filter()])),
    Case("DeleteAcls", f"{CHANGES:,} hosts of one pattern", delete_acls(lambda: host_acls(CHANGES), 10_000, [acl_filter()])),
    Case("DeleteAcls", f"{ACL_FILTERS:,} filters of all 127 shapes, beside {CHANGES:,} ACLs",
         delete_acls(lambda: named_acls(CHANGES), 10_000, [acl_filter(1 + number % 127) for number in range(ACL_FILTERS)])),
    Case("DeleteAcls", f"200 filters that match {LONG_NAMES} names of 32 kB",
         delete_acls(lambda: long_acls(LONG_NAMES), 100, [acl_filter()] * 200)),
    Case("AlterClientQuotas", f"{ITEMS // 3:,} users", lambda _: quotas(ITEMS // 3)),
    Case("AlterUserScramCredentials", f"{CREDENTIALS:,} users", lambda _: credentials(CREDENTIALS)),
    Case("AlterPartitionReassignments", f"{REASSIGNMENTS:,} partitions", reassignments),
    Case("ListPartitionReassignments", f"{ITEMS // 2:,} entries", listed_reassignments),
    Case("ElectLeaders", f"{CHANGES:,} listed partitions", listed_elections),
    Case("ElectLeaders", f"all of {CHANGES:,} partitions", all_elections),
    Case("UpdateFeatures", f"{FEATURE_UPDATES} features",
         lambda _: {"FeatureUpdates": [{"Feature": f"f{number}", "UpgradeType": 2} for number in range(FEATURE_UPDATES)]}),
    Case("AlterPartition", f"{CHANGES:,} partitions", isr_changes),
    Case("AssignReplicasToDirs", f"{ASSIGNED_REPLICAS:,} replicas", directory_assignments),
    Case("BrokerHeartbeat", f"fences the leader of {CHANGES:,} partitions", fencing),
    Case("UnregisterBroker", f"the leader of {CHANGES:,} partitions", unregistration),
    Case("BrokerRegistration", f"{ITEMS:,} listeners", lambda _: registration(4, ITEMS)),
    Case("ControllerRegistration", f"{ITEMS:,} listeners", lambda _: registration(4, ITEMS) | {"ControllerId": 4}),
]
