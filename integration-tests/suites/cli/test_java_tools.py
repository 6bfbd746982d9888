"""Kafka's own console tools."""

import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.broker import Broker
from harness.cli.tools import SECONDS, command, run_program, run_tool
from harness.names import fresh
from harness.waiting import until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("java-tools", "tools"),
    pytest.mark.needs("tools"),
    pytest.mark.timeout(600),
]


def tool(bootstrap, name, *arguments, status=0):
    """Runs an administrative tool against the broker and returns what it prints."""
    return run_tool(bootstrap, name, *arguments, status=status)


def program(bootstrap, name, *arguments, stdin=""):
    """Runs a tool that is a client against the broker and returns what it prints."""
    return run_program(bootstrap, name, *arguments, stdin=stdin)


def create(bootstrap, name, partitions=1, *more):
    topic = fresh(f"tools-{name}")
    assert "Created topic" in tool(bootstrap, "kafka-topics", "--create", "--topic", topic, "--partitions", partitions, *more)
    return topic


def produce(bootstrap, topic, lines, *more):
    program(bootstrap, "kafka-console-producer", "--topic", topic, *more, stdin="".join(line + "\n" for line in lines))


def consume(bootstrap, topic, count, *more):
    out = program(bootstrap, "kafka-console-consumer", "--topic", topic, "--max-messages", count, "--timeout-ms", 60000, *more)
    return out.splitlines()


def offsets(bootstrap, topic, *more):
    """Partition to offset as kafka-get-offsets prints them."""
    rows = [row.rsplit(":", 2) for row in tool(bootstrap, "kafka-get-offsets", "--topic", topic, *more).split()]
    return {int(partition): int(offset) for _, partition, offset in rows}


def table(text, *wanted):
    """The rows of a table that hold all the words, as lists of columns."""
    rows = [line.split() for line in text.splitlines()]
    return [row for row in rows if all(word in row for word in wanted)]


def file_of(tmp_path, value):
    """A file with a JSON value, for the tools that take one."""
    with tempfile.NamedTemporaryFile("w", suffix=".json", dir=tmp_path, delete=False) as file:
        json.dump(value, file)
    return file.name


# Topics.


@pytest.fixture
def data(target_nodes):
    if len(target_nodes) != 1:
        pytest.skip("the broker's files are not here")
    return target_nodes[0].data


def test_topics_create_describe_list_alter_delete(bootstrap):
    topic = create(bootstrap, "life", 2, "--config", "retention.ms=3600000")
    text = tool(bootstrap, "kafka-topics", "--describe", "--topic", topic)
    assert "PartitionCount: 2" in text
    assert "retention.ms=3600000" in text
    assert text.count("Leader: ") == 2, "partitions with a leader"
    # Kafka's tools fail if another suite deletes a topic that they have just listed, so they get the topic's name.
    assert topic in tool(bootstrap, "kafka-topics", "--describe", "--topics-with-overrides", "--topic", topic)
    tool(bootstrap, "kafka-topics", "--alter", "--topic", topic, "--partitions", 4)
    assert "PartitionCount: 4" in tool(bootstrap, "kafka-topics", "--describe", "--topic", topic)
    assert topic in tool(bootstrap, "kafka-topics", "--list", "--exclude-internal").split()
    assert "exist" in tool(bootstrap, "kafka-topics", "--create", "--topic", topic, status=1)
    tool(bootstrap, "kafka-topics", "--create", "--topic", topic, "--if-not-exists")
    tool(bootstrap, "kafka-topics", "--delete", "--topic", topic)
    until("deletion", lambda: topic not in tool(bootstrap, "kafka-topics", "--list").split())


def test_topics_with_an_assignment_of_replicas(bootstrap):
    topic = fresh("tools-assigned")
    tool(bootstrap, "kafka-topics", "--create", "--topic", topic, "--replica-assignment", "1,1,1")
    assert "PartitionCount: 3" in tool(bootstrap, "kafka-topics", "--describe", "--topic", topic)
    tool(bootstrap, "kafka-topics", "--alter", "--topic", topic, "--partitions", 5, "--replica-assignment", "1,1,1,1,1")
    for health in ("under-replicated", "under-min-isr", "unavailable"):
        assert tool(bootstrap, "kafka-topics", "--describe", f"--{health}-partitions", "--topic", topic) == "", f"{health} partitions"
    at_least = tool(bootstrap, "kafka-topics", "--describe", "--at-min-isr-partitions", "--topic", topic)
    assert at_least.count(topic) == 5, "partitions with the fewest replicas in sync"


def test_topics_that_cannot_be_are_refused(bootstrap):
    topic = create(bootstrap, "refused", 2)
    for words, error in (
            (("--create", "--topic", fresh("tools!")), "characters other than ASCII"),
            (("--create", "--topic", fresh("tools-few"), "--partitions", 0), "partition"),
            (("--create", "--topic", fresh("tools-many"), "--replication-factor", 9), "eplication factor"),
            (("--create", "--topic", fresh("tools-far"), "--replica-assignment", "77"), "broker 77"),
            (("--create", "--topic", fresh("tools-key"), "--config", "no.such=1"), "no.such"),
            (("--alter", "--topic", topic, "--partitions", 1), "must be greater"),
            (("--alter", "--topic", fresh("tools-missing"), "--partitions", 3), "does not exist"),
            (("--delete", "--topic", fresh("tools-missing")), "does not exist"),
            (("--describe", "--topic", fresh("tools-missing")), "does not exist")):
        assert error in tool(bootstrap, "kafka-topics", *words, status=1)
    assert tool(bootstrap, "kafka-topics", "--describe", "--topic", fresh("tools-missing"), "--if-exists") == ""


# Configuration.


def test_configs_of_a_topic(bootstrap):
    topic = create(bootstrap, "configs")
    where = ["--entity-type", "topics", "--entity-name", topic]
    tool(
        bootstrap,
        "kafka-configs",
        *where,
        "--alter",
        "--add-config",
        "retention.ms=7200000,max.message.bytes=2000000,cleanup.policy=[compact,delete]",
    )
    text = tool(bootstrap, "kafka-configs", *where, "--describe")
    for value in ("retention.ms=7200000", "max.message.bytes=2000000", "cleanup.policy=compact,delete"):
        assert value in text
    assert "DYNAMIC_TOPIC_CONFIG:retention.ms=7200000" in text
    assert "segment.bytes=1073741824" in tool(bootstrap, "kafka-configs", "--topic", topic, "--describe", "--all")
    tool(bootstrap, "kafka-configs", *where, "--alter", "--delete-config", "retention.ms")
    assert "retention.ms=7200000" not in tool(bootstrap, "kafka-configs", *where, "--describe"), "still set"
    for value in ("no.such=1", "retention.ms=long"):
        assert "InvalidConfigurationException" in tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", value, status=1)
    where[-1] = fresh("tools-missing")
    assert "UnknownTopicOrPartitionException" in tool(
        bootstrap, "kafka-configs", *where, "--alter", "--add-config", "retention.ms=1", status=1
    )


def test_configs_of_a_broker_and_of_all(bootstrap):
    one = ["--entity-type", "brokers", "--entity-name", "1"]
    every = ["--entity-type", "brokers", "--entity-default"]
    tool(bootstrap, "kafka-configs", *one, "--alter", "--add-config", "log.cleaner.backoff.ms=14000")
    tool(bootstrap, "kafka-configs", *every, "--alter", "--add-config", "log.cleaner.backoff.ms=13000")
    text = tool(bootstrap, "kafka-configs", *one, "--describe", "--all")
    synonyms = ("DYNAMIC_BROKER_CONFIG:log.cleaner.backoff.ms=14000, "
                "DYNAMIC_DEFAULT_BROKER_CONFIG:log.cleaner.backoff.ms=13000, DEFAULT_CONFIG:log.cleaner.backoff.ms=15000")
    assert f"log.cleaner.backoff.ms=14000 sensitive=false synonyms={{{synonyms}}}" in text
    tool(bootstrap, "kafka-configs", *one, "--alter", "--delete-config", "log.cleaner.backoff.ms")
    assert "log.cleaner.backoff.ms=13000" in tool(bootstrap, "kafka-configs", *every, "--describe")
    tool(bootstrap, "kafka-configs", *every, "--alter", "--delete-config", "log.cleaner.backoff.ms")
    assert "13000" not in tool(bootstrap, "kafka-configs", "--entity-type", "brokers", "--describe"), "still set"
    assert "InvalidRequestException" in tool(bootstrap, "kafka-configs", *one, "--alter", "--add-config", "log.dirs=/x", status=1)


def test_configs_of_loggers(bootstrap):
    where = ["--entity-type", "broker-loggers", "--entity-name", "1"]
    tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", "kafka.server.KafkaApis=WARN")
    assert "kafka.server.KafkaApis=WARN" in tool(bootstrap, "kafka-configs", *where, "--describe")
    tool(bootstrap, "kafka-configs", *where, "--alter", "--delete-config", "kafka.server.KafkaApis")
    assert "kafka.server.KafkaApis=INFO" in tool(bootstrap, "kafka-configs", *where, "--describe")
    assert "InvalidConfigurationException" in tool(
        bootstrap, "kafka-configs", *where, "--alter", "--add-config", "kafka.server.KafkaApis=LOUD", status=1
    )


def test_configs_of_a_group(bootstrap):
    where = ["--entity-type", "groups", "--entity-name", fresh("tools-configs")]
    tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", "consumer.session.timeout.ms=50000")
    assert "consumer.session.timeout.ms=50000" in tool(bootstrap, "kafka-configs", *where, "--describe")
    assert "InvalidConfigurationException" in tool(
        bootstrap, "kafka-configs", *where, "--alter", "--add-config", "consumer.session.timeout.ms=5", status=1
    )
    tool(bootstrap, "kafka-configs", *where, "--alter", "--delete-config", "consumer.session.timeout.ms")
    assert "50000" not in tool(bootstrap, "kafka-configs", *where, "--describe"), "still set"


def test_configs_of_users_are_scram_credentials(bootstrap):
    user = fresh("tools-user")
    where = ["--entity-type", "users", "--entity-name", user]
    tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", "SCRAM-SHA-256=[iterations=8192,password=pw]")
    tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", "SCRAM-SHA-512=[password=pw]")
    text = tool(bootstrap, "kafka-configs", *where, "--describe")
    assert f"'{user}' are SCRAM-SHA-256=iterations=8192, SCRAM-SHA-512=iterations=4096" in text
    # Both at once are too much for Kafka, though its tool asks so.
    both = "SCRAM-SHA-256=[password=p],SCRAM-SHA-512=[password=p]"
    is_kafka = os.environ.get("INTEGRATION_KIND") == "kafka"
    text = tool(bootstrap, "kafka-configs", *where, "--alter", "--add-config", both, status=int(is_kafka))
    assert ("DuplicateResourceException" if is_kafka else "Completed updating config") in text
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        tool(bootstrap, "kafka-configs", *where, "--alter", "--delete-config", mechanism)
    assert user not in tool(bootstrap, "kafka-configs", "--entity-type", "users", "--describe"), "still there"


def test_configs_of_clients_are_described(bootstrap):
    # The address is reserved for documentation (RFC 5737), so its quota limits no client.
    for entity, name, key in (("clients", fresh("tools-client"), "producer_byte_rate"), ("ips", "192.0.2.7", "connection_creation_rate")):
        def described(entity=entity, name=name):
            return [
                line for line in tool(bootstrap, "kafka-configs", "--entity-type", entity, "--describe").splitlines() if f"'{name}'" in line
            ]

        alter = ("kafka-configs", "--entity-type", entity, "--entity-name", name, "--alter")
        tool(bootstrap, *alter, "--add-config", f"{key}=4096")
        assert f"{key}=4096.0" in until(f"the quota of {name} is described", described)[0]
        tool(bootstrap, *alter, "--delete-config", key)
        until(f"the quota of {name} is gone", lambda: not described())


def test_configs_of_client_metrics(bootstrap):
    name = fresh("tools-metrics")
    tool(
        bootstrap,
        "kafka-client-metrics",
        "--alter",
        "--name",
        name,
        "--interval",
        2000,
        "--metrics",
        "org.apache.kafka.",
        "--match",
        "client_id=a",
    )
    text = tool(bootstrap, "kafka-client-metrics", "--describe", "--name", name)
    for value in ("interval.ms=2000", "metrics=org.apache.kafka.", "match=client_id=a"):
        assert value in text
    assert name in tool(bootstrap, "kafka-client-metrics", "--list").split()
    assert "interval.ms=2000" in tool(bootstrap, "kafka-configs", "--client-metrics", name, "--describe")
    assert "InvalidRequestException" in tool(
        bootstrap, "kafka-configs", "--client-metrics", name, "--alter", "--add-config", "interval.ms=1", status=1
    )
    tool(bootstrap, "kafka-client-metrics", "--delete", "--name", name)
    assert name not in tool(bootstrap, "kafka-client-metrics", "--list").split(), "still listed"


# Records.


def test_console_producer_and_consumer(bootstrap):
    topic = create(bootstrap, "console")
    produce(
        bootstrap,
        topic,
        ["h:1\tk1\tv1", "h:2,h:3\tk2\tv2"],
        "--reader-property",
        "parse.key=true",
        "--reader-property",
        "parse.headers=true",
        "--compression-codec",
        "zstd",
    )
    show = [word for what in ("key", "headers", "offset", "partition")
            for word in ("--formatter-property", f"print.{what}=true")]
    rows = consume(bootstrap, topic, 2, "--from-beginning", *show)
    assert rows == ["Partition:0\tOffset:0\th:1\tk1\tv1", "Partition:0\tOffset:1\th:2,h:3\tk2\tv2"]
    assert consume(bootstrap, topic, 1, "--partition", 0, "--offset", 1) == ["v2"]
    assert consume(bootstrap, topic, 2, "--from-beginning", "--isolation-level", "read_committed") == ["v1", "v2"]


def test_offsets_and_deleted_records(bootstrap, tmp_path):
    topic = create(bootstrap, "offsets", 2)
    produce(bootstrap, topic, [str(n) for n in range(50)])
    ends = offsets(bootstrap, topic)
    assert sum(ends.values()) == 50, "offsets at the end"
    assert offsets(bootstrap, topic, "--time", "earliest") == {0: 0, 1: 0}
    assert offsets(bootstrap, topic, "--time", "1000") == {part: 0 for part, end in ends.items() if end}, "after the year 1970"
    last = offsets(bootstrap, topic, "--time", "max-timestamp")
    assert all(0 <= offset < ends[part] for part, offset in last.items()) and bool(last), "a latest timestamp"
    rows = tool(bootstrap, "kafka-get-offsets", "--topic-partitions", f"{topic}:0", "--exclude-internal-topics")
    assert rows.split() == [f"{topic}:0:{ends[0]}"]
    cut = {part: end // 2 for part, end in ends.items()}
    rows = [{"topic": topic, "partition": part, "offset": offset} for part, offset in cut.items()]
    path = file_of(tmp_path, {"partitions": rows, "version": 1})
    assert "low_watermark" in tool(bootstrap, "kafka-delete-records", "--offset-json-file", path)
    assert offsets(bootstrap, topic, "--time", "earliest") == cut
    path = file_of(tmp_path, {"partitions": [{"topic": topic, "partition": 0, "offset": 1000}], "version": 1})
    assert "OffsetOutOfRangeException" in tool(bootstrap, "kafka-delete-records", "--offset-json-file", path)


def test_verifiable_producer_and_consumer(bootstrap):
    topic, group = create(bootstrap, "verifiable", 2), fresh("tools-verifiable")
    lines = program(bootstrap, "kafka-verifiable-producer", "--topic", topic, "--max-messages", 50, "--acks", -1).splitlines()
    events = [json.loads(line) for line in lines]
    assert len([one for one in events if one["name"] == "producer_send_success"]) == 50, "acknowledgements"
    assert (events[-1]["sent"], events[-1]["acked"]) == (50, 50), "sent and acknowledged"
    lines = program(
        bootstrap, "kafka-verifiable-consumer", "--topic", topic, "--group-id", group, "--max-messages", 50, "--reset-policy", "earliest"
    ).splitlines()
    events = [json.loads(line) for line in lines]
    assert sum(one["count"] for one in events if one["name"] == "records_consumed") == 50, "consumed"
    commits = [one for one in events if one["name"] == "offsets_committed"]
    assert [one["success"] for one in commits] == [True] * len(commits), "commits"
    text = tool(bootstrap, "kafka-consumer-groups", "--describe", "--group", group)
    assert sum(int(row[3]) for row in table(text, topic)) == 50, "committed offsets"


def test_performance_tools(bootstrap):
    topic = create(bootstrap, "perf")
    text = program(
        bootstrap, "kafka-producer-perf-test", "--topic", topic, "--num-records", 20000, "--record-size", 100, "--throughput", -1
    )
    assert "20000 records sent" in text
    text = program(bootstrap, "kafka-consumer-perf-test", "--topic", topic, "--num-records", 20000, "--timeout", 60000)
    columns = text.splitlines()[-1].split(", ")
    assert int(columns[4]) >= 20000, "records consumed"
    text = program(
        bootstrap,
        "kafka-e2e-latency",
        "--topic",
        create(bootstrap, "e2e"),
        "--num-records",
        200,
        "--producer-acks",
        "all",
        "--record-size",
        100,
    )
    assert "Percentiles: 50th = " in text


# Groups.


def reset(bootstrap, group, *more):
    """The new offsets of a reset, by partition."""
    text = tool(bootstrap, "kafka-consumer-groups", "--group", group, "--reset-offsets", *more)
    return {int(row[2]): int(row[3]) for row in table(text, group) if row[0] == group}


def test_console_consumer_in_a_group_resumes(bootstrap):
    topic, group = create(bootstrap, "group", 1), fresh("tools-group")
    produce(bootstrap, topic, [str(n) for n in range(30)], "--compression-codec", "lz4")
    first = consume(bootstrap, topic, 10, "--group", group, "--from-beginning")
    second = consume(bootstrap, topic, 20, "--group", group)
    assert first + second == [str(n) for n in range(30)]
    text = tool(bootstrap, "kafka-consumer-groups", "--describe", "--group", group)
    assert table(text, topic)[0][3:6] == ["30", "30", "0"], "current offset, log end offset, lag"
    assert reset(bootstrap, group, "--topic", topic, "--to-offset", 25, "--execute") == {0: 25}
    assert consume(bootstrap, topic, 5, "--group", group) == [str(n) for n in range(25, 30)]


def test_groups_are_listed_by_state_and_type(bootstrap):
    topic, group = create(bootstrap, "listed", 1), fresh("tools-listed")
    reset(bootstrap, group, "--topic", topic, "--to-earliest", "--execute")
    for words, there in (((), True), (("--state",), True), (("--state", "empty"), True), (("--state", "stable"), False),
                         (("--type",), True), (("--type", "classic"), True), (("--type", "consumer"), False)):
        text = tool(bootstrap, "kafka-consumer-groups", "--list", *words)
        assert (group in text.split()) == there, f"{group} in the list with {words}"
    assert table(tool(bootstrap, "kafka-consumer-groups", "--list", "--state", "--type"), group) == [[group, "Classic", "Empty"]]
    assert table(tool(bootstrap, "kafka-groups", "--list"), group)[0][:2] == [group, "Classic"]
    assert "is valid" in tool(bootstrap, "kafka-consumer-groups", "--validate-regex", "a.*")
    assert "is invalid" in tool(bootstrap, "kafka-consumer-groups", "--validate-regex", "[")


def test_a_group_with_members_is_described_and_kept(bootstrap):
    topic, group = create(bootstrap, "members", 2), fresh("tools-members")
    member = subprocess.Popen(
        command(bootstrap, "kafka-verifiable-consumer", "--topic", topic, "--group-id", group, "--group-instance-id", "one",
                "--reset-policy", "earliest"),
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        describe = ["kafka-consumer-groups", "--describe", "--group", group]
        until("a stable group", lambda: table(tool(bootstrap, *describe, "--state"), group, "Stable"), SECONDS)
        assert "range" in tool(bootstrap, *describe, "--state")
        members = table(tool(bootstrap, *describe, "--members", "--verbose"), group)
        assert len(members) == 1, "members"
        assert f"{topic}:0,1" in " ".join(members[0])
        assert "one" in members[0]
        offsets_of = table(tool(bootstrap, *describe, "--offsets", "--verbose"), topic)
        assert len(offsets_of) == 2, "rows of offsets"
        assert "is inactive, but" in tool(
            bootstrap, "kafka-consumer-groups", "--group", group, "--reset-offsets", "--to-earliest", "--topic", topic, "--execute"
        )
        assert "GroupNotEmpty" in tool(bootstrap, "kafka-consumer-groups", "--delete", "--group", group)
        assert "GroupSubscribedToTopic" in tool(bootstrap, "kafka-consumer-groups", "--delete-offsets", "--group", group, "--topic", topic)
    finally:
        member.kill()
        member.wait()


def test_offsets_of_a_group_are_reset_in_every_way(bootstrap, tmp_path):
    topic, group = create(bootstrap, "reset", 2), fresh("tools-reset")
    produce(
        bootstrap, topic, [f"{n % 7}:{n}" for n in range(20)], "--reader-property", "parse.key=true", "--reader-property", "key.separator=:"
    )
    ends, starts = offsets(bootstrap, topic), {0: 0, 1: 0}
    where = ["--topic", topic, "--execute"]
    assert reset(bootstrap, group, "--topic", topic, "--to-latest", "--dry-run") == ends
    assert table(tool(bootstrap, "kafka-consumer-groups", "--list"), group) == [], "a dry run commits"
    assert reset(bootstrap, group, *where, "--to-latest") == ends
    assert reset(bootstrap, group, "--all-topics", "--execute", "--to-earliest") == starts
    assert reset(bootstrap, group, "--topic", f"{topic}:1", "--execute", "--to-offset", 1) == {1: 1}
    assert reset(bootstrap, group, "--topic", topic, "--to-current", "--dry-run") == {0: 0, 1: 1}
    assert reset(bootstrap, group, *where, "--shift-by", 100) == ends, "beyond the end"
    assert reset(bootstrap, group, *where, "--shift-by", -1) == {part: end - 1 for part, end in ends.items()}
    assert reset(bootstrap, group, *where, "--to-datetime", "2020-01-01T00:00:00.000") == starts
    assert reset(bootstrap, group, *where, "--to-datetime", "2090-01-01T00:00:00.000") == ends
    assert reset(bootstrap, group, *where, "--by-duration", "P1D") == starts
    plan = tool(
        bootstrap, "kafka-consumer-groups", "--group", group, "--reset-offsets", "--topic", topic, "--to-latest", "--export", "--dry-run"
    )
    path = file_of(tmp_path, None)
    Path(path).write_text(plan)
    assert reset(bootstrap, group, "--from-file", path, "--execute") == ends
    rows = table(tool(bootstrap, "kafka-consumer-groups", "--describe", "--group", group), topic)
    assert {int(row[2]): int(row[3]) for row in rows} == ends, "committed"


def test_offsets_and_groups_are_deleted(bootstrap):
    topic, group = create(bootstrap, "deleted", 2), fresh("tools-deleted")
    reset(bootstrap, group, "--topic", topic, "--to-earliest", "--execute")
    delete = ["kafka-consumer-groups", "--delete-offsets", "--group"]
    assert "Successful" in tool(bootstrap, *delete, group, "--topic", f"{topic}:0")
    rows = table(tool(bootstrap, "kafka-consumer-groups", "--describe", "--group", group), topic)
    assert [row[2] for row in rows] == ["1"], "partitions left"
    assert "UnknownTopicOrPartition" in tool(bootstrap, *delete, group, "--topic", fresh("tools-missing"))
    assert "group id does not exist" in tool(bootstrap, *delete, fresh("tools-missing"), "--topic", topic)
    assert "successful" in tool(bootstrap, "kafka-consumer-groups", "--delete", "--group", group)
    assert "GroupIdNotFound" in tool(bootstrap, "kafka-consumer-groups", "--delete", "--group", group)
    assert "GroupIdNotFound" in tool(bootstrap, "kafka-consumer-groups", "--describe", "--group", group)


# The cluster.


def test_log_directories(bootstrap):
    topic = create(bootstrap, "dirs")
    produce(bootstrap, topic, ["x" * 100])
    text = tool(bootstrap, "kafka-log-dirs", "--describe", "--topic-list", topic, "--broker-list", 1)
    assert int(re.search(rf'"partition":"{topic}-0","size":(\d+)', text).group(1)) > 100, "bytes"
    assert "do not exist" in tool(bootstrap, "kafka-log-dirs", "--describe", "--broker-list", 9, status=1)


def test_replicas_are_reassigned_to_where_they_are(bootstrap, tmp_path):
    topic = create(bootstrap, "reassigned", 2)
    topics = file_of(tmp_path, {"topics": [{"topic": topic}], "version": 1})
    text = tool(bootstrap, "kafka-reassign-partitions", "--generate", "--topics-to-move-json-file", topics, "--broker-list", 1)
    plan = file_of(tmp_path, json.loads(text.splitlines()[-1]))
    run = ["kafka-reassign-partitions", "--reassignment-json-file", plan]
    assert "Successfully started" in tool(bootstrap, *run, "--execute", "--throttle", 1000000)
    assert "is completed" in tool(bootstrap, *run, "--verify")
    config = tool(bootstrap, "kafka-configs", "--entity-type", "brokers", "--entity-name", 1, "--describe")
    assert "throttled" not in config, "a throttle that stays"
    tool(bootstrap, *run, "--cancel")
    assert "No partition reassignments" in tool(bootstrap, "kafka-reassign-partitions", "--list")
    far = file_of(tmp_path, {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [1, 9]}]})
    tool(bootstrap, "kafka-reassign-partitions", "--reassignment-json-file", far, "--execute", status=1)


def test_replicas_move_between_log_directories(tmp_path):
    broker = Broker()
    first, second = str(broker.data), str(broker.directory / "second")
    broker.settings["log.dirs"] = f"{first},{second}"
    broker.start()

    def run(name, *arguments):
        return run_tool(broker.address, name, *arguments)

    try:
        topic = fresh("tools-moved")
        run("kafka-topics", "--create", "--topic", topic)
        run_program(broker.address, "kafka-console-producer", "--topic", topic, stdin="".join(f"{n}\n" for n in range(100)))
        there = [path for path in (first, second) if (Path(path) / f"{topic}-0").is_dir()]
        target = second if there == [first] else first
        plan = {"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [target]}
        plan = ["--reassignment-json-file", file_of(tmp_path, {"version": 1, "partitions": [plan]})]
        throttle = ["--replica-alter-log-dirs-throttle", 100000000]
        text = run("kafka-reassign-partitions", *plan, "--execute", *throttle)
        assert f"Successfully started moving log directory to {target}" in text
        until("the move", lambda: f"{topic}-0-1 completed successfully" in run("kafka-reassign-partitions", *plan, "--verify"))
        dirs = json.loads(run("kafka-log-dirs", "--describe", "--topic-list", topic).splitlines()[-1])["brokers"][0]["logDirs"]
        assert [one["logDir"] for one in dirs if one["partitions"]] == [target], "directories of the replica"
        assert f"{topic}:0:100" in run("kafka-get-offsets", "--topic", topic)
        text = run_program(broker.address, "kafka-console-consumer", "--topic", topic, "--from-beginning", "--max-messages", 100)
        assert text.split() == [str(n) for n in range(100)], "records"
        config = run("kafka-configs", "--entity-type", "brokers", "--entity-name", 1, "--describe")
        assert "throttled" not in config, "a throttle that stays"
    finally:
        broker.remove()


def test_transactions_are_listed_and_described(bootstrap):
    topic, name = create(bootstrap, "transactions"), fresh("tools-transactions")
    program(
        bootstrap,
        "kafka-producer-perf-test",
        "--topic",
        topic,
        "--num-records",
        200,
        "--record-size",
        10,
        "--throughput",
        -1,
        "--transactional-id",
        name,
        "--transaction-duration-ms",
        50,
    )
    # The coordinator responds to EndTxn before it writes the markers.
    until("the markers", lambda: not table(tool(bootstrap, "kafka-transactions", "list"), name, "PrepareCommit"))
    assert table(tool(bootstrap, "kafka-transactions", "list"), name)[0][3:] == ["CompleteCommit"], "the state in the list"
    assert table(tool(bootstrap, "kafka-transactions", "list", "--transactional-id-pattern", f"{name}.+"), name) == [], "of other ids"
    row = table(tool(bootstrap, "kafka-transactions", "describe", "--transactional-id", name), name)[0]
    assert (row[0], row[4]) == ("1", "CompleteCommit"), "coordinator and state"
    producers = tool(bootstrap, "kafka-transactions", "describe-producers", "--topic", topic, "--partition", 0)
    assert table(producers, row[2])[0][5] == "None", "the start of an open transaction"
    assert topic not in tool(bootstrap, "kafka-transactions", "find-hanging", "--broker-id", 1, "--topic", topic), "a hanging transaction"
    assert "Could not find any open transactions" in tool(
        bootstrap, "kafka-transactions", "abort", "--topic", topic, "--partition", 0, "--start-offset", 0, status=1
    )


def test_leaders_are_elected(bootstrap):
    topic = create(bootstrap, "elected")
    where = ["kafka-leader-election", "--topic", topic, "--partition", 0]
    assert "Valid replica already elected" in tool(bootstrap, *where, "--election-type", "preferred")
    assert "Valid replica already elected" in tool(bootstrap, *where, "--election-type", "unclean")
    tool(bootstrap, "kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
    where[2] = fresh("tools-missing")
    assert "UnknownTopicOrPartition" in tool(bootstrap, *where, "--election-type", "preferred", status=1)


def test_the_cluster(bootstrap):
    assert "Cluster ID: " in tool(bootstrap, "kafka-cluster", "cluster-id")
    host, port = bootstrap.rsplit(":", 1)
    assert table(tool(bootstrap, "kafka-cluster", "list-endpoints"), "1")[0][1:3] == [host, port], "host and port of broker 1"
    assert "BrokerIdNotRegistered" in tool(bootstrap, "kafka-cluster", "unregister", "--id", 99, status=1)
    text = tool(bootstrap, "kafka-broker-api-versions")
    for name in ("Produce(0)", "Fetch(1)", "Metadata(3)", "ApiVersions(18)", "CreateTopics(19)"):
        assert name in text


def test_the_quorum(bootstrap):
    status = tool(bootstrap, "kafka-metadata-quorum", "describe", "--status")
    assert re.search(r"LeaderId: +1\n", status) is not None, "node 1 leads"
    assert table(tool(bootstrap, "kafka-metadata-quorum", "describe", "--replication"), "Leader")[0][0] == "1", "the leader"
    tool(bootstrap, "kafka-metadata-quorum", "describe", "--replication", "--human-readable")


def test_features(bootstrap):
    text = tool(bootstrap, "kafka-features", "describe")
    for name in ("metadata.version", "kraft.version", "group.version", "transaction.version"):
        assert name in text
    assert "can be" in tool(bootstrap, "kafka-features", "downgrade", "--feature", "streams.version=0", "--dry-run")
    assert "nosuch.version" in tool(bootstrap, "kafka-features", "upgrade", "--feature", "nosuch.version=1", status=1)
    tool(bootstrap, "kafka-features", "upgrade", "--metadata", "4.0", status=1)


# Files.


def dump(bootstrap, *words):
    return tool(bootstrap, "kafka-dump-log", *words)


def files(data, directory, pattern="*.log"):
    return sorted(str(path) for path in (data / directory).glob(pattern))


def test_segments_are_dumped(bootstrap, data):
    topic = create(bootstrap, "dumped", 1, "--config", "segment.bytes=1048576", "--config", "index.interval.bytes=1")
    program(bootstrap, "kafka-producer-perf-test", "--topic", topic, "--num-records", 15000, "--record-size", 200, "--throughput", -1)
    logs = files(data, f"{topic}-0")
    text = dump(bootstrap, "--files", ",".join(logs), "--deep-iteration", "--print-data-log")
    assert len(logs) > 1, "several segments"
    assert re.findall(r"\| offset: (\d+)", text) == [str(n) for n in range(15000)], "offsets"
    assert "isvalid: false" not in text, "an invalid batch"
    indexes = ",".join(files(data, f"{topic}-0", "*index"))
    assert "passed sanity check" in dump(bootstrap, "--files", indexes, "--index-sanity-check")
    verified = dump(bootstrap, "--files", indexes, "--verify-index-only")
    for complaint in ("Found timestamp mismatch", "Mismatches in", "Non-consecutive", "Non-secutive"):
        assert complaint not in verified, complaint


def test_committed_offsets_are_dumped(bootstrap, data):
    topic, group = create(bootstrap, "dumped-group", 1), fresh("tools-dumped")
    reset(bootstrap, group, "--topic", topic, "--to-earliest", "--execute")
    logs = [path for index in range(50) for path in files(data, f"__consumer_offsets-{index}")]
    text = dump(bootstrap, "--files", ",".join(logs), "--offsets-decoder")
    commit = next(line for line in text.splitlines() if f'"group":"{group}"' in line and '"topic"' in line)
    assert f'"topic":"{topic}","partition":0' in commit
    assert '"version":"4","data":{"offset":0' in commit


def test_the_metadata_log_is_dumped(bootstrap, data):
    topic = create(bootstrap, "dumped-metadata")
    text = dump(bootstrap, "--files", ",".join(files(data, "__cluster_metadata-0")), "--cluster-metadata-decoder")
    assert f'"name":"{topic}"' in text, "the record of the topic"
    for path in files(data, "__cluster_metadata-0", "*.checkpoint"):
        text = dump(bootstrap, "--files", path, "--cluster-metadata-decoder")
        assert "SnapshotHeader" in text
        assert "SnapshotFooter" in text
