"""Kafka's tools for offsets, logs, the quorum, features and speed, by the names that Ottla's command answers to.

Each comparison runs the same arguments through Ottla's command and through Kafka's own, in one JVM for all.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness import install
from harness.broker import free_ports
from harness.cli.tools import arguments_of, run_in_jvm
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("cli-cluster-tools", "command-more"),
    pytest.mark.needs("tools", "ottla"),
]


def run(command, env=None, seconds=60):
    done = subprocess.run(command, capture_output=True, text=True, timeout=seconds, stdin=subprocess.DEVNULL,
                          env={**os.environ, **(env or {})})
    return done.returncode, done.stdout, done.stderr


def ours(node, name, *words, alone=False):
    words = [str(word) for word in words]
    return run([install.ottla(), name, *(words if alone else arguments_of(node.address, name, words))])


def theirs(node, name, *words, alone=False):
    return run_in_jvm(name, *(words if alone else arguments_of(node.address, name, words)))


def same(node, name, *words, hide=None, ordered=True, alone=False):
    """Runs both and compares output and success; `hide` is a pattern of what differs each time."""
    results = []
    for tool in (ours, theirs):
        code, out, errors = tool(node, name, *words, alone=alone)
        # Kafka's clients log to standard output, too.
        rows = [row for row in out.splitlines() if " ERROR [" not in row]
        rows = [re.sub(hide, "<>", row) for row in rows] if hide else rows
        results.append((rows if ordered else sorted(rows), code == 0, errors))
    (got, succeeded, errors), (want, they_succeeded, _) = results
    assert got == want, f"{name} {' '.join(map(str, words))}: {errors[-300:]}"
    assert succeeded == they_succeeded, f"{name} {' '.join(map(str, words))} succeeded"
    return "\n".join(got)


def filled(node, name, partitions=1, records=60, *more):
    """A topic with records that were written by the tool that measures."""
    topic = fresh(f"more-{name}")
    code, _, errors = ours(node, "kafka-topics", "--create", "--topic", topic, "--partitions", partitions, *more)
    assert code == 0, errors
    for _ in range(2):  # Two batches or more: the first has no entry in an index.
        code, out, errors = ours(
            node,
            "kafka-producer-perf-test",
            "--topic",
            topic,
            "--num-records",
            records // 2,
            "--throughput",
            -1,
            "--payload-monotonic",
            "--key-distribution",
            "range",
            "--record-key-range",
            7,
        )
        assert code == 0, errors
        assert f"{records // 2} records sent, " in out
    return topic


def file_of(directory, value):
    path = Path(directory) / "file.json"
    path.write_text(json.dumps(value))
    return path


def test_offsets_are_found_by_time_and_pattern(node):
    topic, tool = filled(node, "offsets", 3), "kafka-get-offsets"
    other = filled(node, "offsets-other", 1)
    for time in ("latest", "earliest", -3, 0, 99999999999999):
        same(node, tool, "--topic", topic, "--time", time)
    same(node, tool, "--topic", "more-offsets.*", "--partitions", "0,2")
    same(node, tool, "--topic-partitions", f"{topic}:1-,{other}:0")
    for words in (["--topic", "no-such"], ["--topic", topic, "--time", "noon"], ["--topic", topic, "--partitions", "x"],
                  ["--topic", topic, "--topic-partitions", topic]):
        same(node, tool, *words)


def test_log_directories_are_described(node):
    topic = filled(node, "dirs", 2)
    out = [
        ours(node, "kafka-log-dirs", "--describe", "--topic-list", topic)[1],
        theirs(node, "kafka-log-dirs", "--describe", "--topic-list", topic)[1],
    ]
    found = [json.loads(text.splitlines()[-1]) for text in out]
    for value in found:
        for broker in value["brokers"]:
            for directory in broker["logDirs"]:
                directory["partitions"].sort(key=lambda partition: partition["partition"])
    assert found[0] == found[1], "directories"
    assert [text.splitlines()[:-1] for text in out][0] == out[1].splitlines()[:-1], "lines before"
    assert len(found[0]["brokers"][0]["logDirs"][0]["partitions"]) == 2, "partitions"
    same(node, "kafka-log-dirs", "--describe", "--broker-list", 9)


def test_records_are_deleted(node):
    topics = [filled(node, "delete-one"), filled(node, "delete-two")]
    with tempfile.TemporaryDirectory() as directory:
        results = []
        for topic, tool in zip(topics, (ours, theirs)):
            partitions = [{"topic": topic, "partition": 0, "offset": 20}]
            path = file_of(directory, {"version": 1, "partitions": partitions})
            code, out, errors = tool(node, "kafka-delete-records", "--offset-json-file", path)
            results.append((code, out.replace(topic, "T"), errors))
        assert results[0][:2] == results[1][:2], results[0][2]
        assert "partition: T-0\tlow_watermark: 20" in results[0][1]
        for value in ({"version": 2, "partitions": []}, {"version": 1}, {"partitions": partitions * 2},
                      {"partitions": [{"topic": topic, "partition": 0, "offset": 1000}]}):
            same(node, "kafka-delete-records", "--offset-json-file", file_of(directory, value))


def test_partitions_are_reassigned(node):
    topic, tool = filled(node, "reassign", 2), "kafka-reassign-partitions"
    same(node, tool, "--list")
    with tempfile.TemporaryDirectory() as directory:
        path = file_of(directory, {"topics": [{"topic": topic}], "version": 1})
        proposed = same(node, tool, "--generate", "--topics-to-move-json-file", path, "--broker-list", 1)
        assert "Proposed partition reassignment configuration" in proposed
        parts = [{"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [str(node.data)]},
                 {"topic": topic, "partition": 1, "replicas": [1]}]
        plan = ["--reassignment-json-file", file_of(directory, {"version": 1, "partitions": parts})]
        throttles = ["--throttle", 100_000, "--replica-alter-log-dirs-throttle", 5_000_000]
        assert "Successfully started" in same(node, tool, "--execute", *plan, *throttles)
        same(node, tool, "--verify", "--preserve-throttles", *plan)
        settings = ["--describe", "--entity-type", "topics", "--entity-name", topic]
        assert "leader.replication.throttled.replicas=0:1,1:1" in ours(node, "kafka-configs", *settings)[1]
        assert "Clearing" in same(node, tool, "--verify", *plan)
        assert "throttled" not in ours(node, "kafka-configs", *settings)[1], "throttles are left"
        for wrong in ([], parts * 2, [{**parts[1], "replicas": [7]}], [{**parts[1], "partition": 7}],
                      [{**parts[0], "log_dirs": ["/no/such"]}]):
            words = ["--execute", "--reassignment-json-file", file_of(directory, {"partitions": wrong})]
            # Kafka's tool prints a stack trace on standard output.
            assert [tool_of(node, tool, *words)[0] for tool_of in (ours, theirs)] == [1, 1], f"exit codes for {wrong}"


def test_the_quorum_is_described(node):
    tool = "kafka-metadata-quorum"
    moving = r"\d+(?=\s*$)|\t\d+ *\t\d+ *\t\d+ *\t\d+ *\t"
    assert "CurrentVoters:" in same(node, tool, "describe", "--status", hide=moving)
    same(node, tool, "describe", "--replication", hide=moving)
    same(node, tool, "describe")
    missing = ["--controller-id", 77, "--controller-directory-id", "AAAAAAAAAAAAAAAAAAAAAQ"]
    same(node, tool, "remove-controller", *missing, "--dry-run")
    same(node, tool, "remove-controller", *missing)


def test_features_are_described_and_checked(node):
    tool = "kafka-features"
    assert "Feature: metadata.version" in same(node, tool, "describe", hide=r"Epoch: \d+")
    same(node, tool, "upgrade", "--feature", "group.version=1", "--dry-run")
    same(node, tool, "upgrade", "--feature", "group.version=99", "--dry-run")
    same(node, tool, "upgrade")
    same(node, tool, "version-mapping", "--release-version", "4.0", alone=True)
    same(
        node,
        tool,
        "feature-dependencies",
        "--feature",
        "eligible.leader.replicas.version=1",
        "--feature",
        "metadata.version=27",
        alone=True,
    )


def test_segments_and_indexes_are_dumped(node):
    topic = filled(node, "dump", 1, 400, "--config", "index.interval.bytes=0")
    node.stop()  # Indexes of an open segment are not on the disk yet.
    try:
        dumped_alike(node, node.data / f"{topic}-0")
    finally:
        node.start()


def dumped_alike(node, log):
    files = [f"{log}/00000000000000000000.{kind}" for kind in ("log", "index", "timeindex")]
    tool = "kafka-dump-log"
    assert "isvalid: true" in same(node, tool, "--files", ",".join(files), alone=True)
    assert "payload: 199" in same(node, tool, "--files", files[0], "--print-data-log", alone=True)
    same(node, tool, "--files", files[0], "--deep-iteration", "--skip-record-metadata", "--max-bytes", 100000, alone=True)
    metadata = [tool, "--cluster-metadata-decoder", "--files", node.data / "__cluster_metadata-0" / "00000000000000000000.log"]
    decoded = [[row.split(" payload: ") for row in run_it(node, *metadata, alone=True)[1].splitlines()] for run_it in (ours, theirs)]
    # The last batches are written while the tools read. Here a record has the fields of every version.
    for got, want in zip(*decoded):
        assert got[0] == want[0], "a record's line"
        for mine, kafkas in zip(got[1:], want[1:]):
            mine, kafkas = json.loads(mine), json.loads(kafkas)
            assert (mine["type"], mine["version"]) == (kafkas["type"], kafkas["version"]), "type and version"
            assert {key: mine["data"].get(key) for key in kafkas["data"] if not isinstance(kafkas["data"][key], list)} == {
                key: value for key, value in kafkas["data"].items() if not isinstance(value, list)
            }, "data"


def test_speed_is_printed_in_the_same_form(node):
    topic = filled(node, "speed", 1, 500)
    number = r"\d[\d.:-]*( \d\d:\d\d:\d\d:\d+)?"
    write = ["--topic", topic, "--num-records", 500, "--throughput", -1, "--record-size", 100]
    for more in ([], ["--warmup-records", 100]):
        assert "records sent" in same(node, "kafka-producer-perf-test", *write, *more, hide=number)
    same(node, "kafka-producer-perf-test", *write[:4])
    read = ["--topic", topic, "--num-records", 500]
    assert "start.time, end.time" in same(node, "kafka-consumer-perf-test", *read, hide=number)
    same(node, "kafka-consumer-perf-test", *read[:2])


def test_transactions_groups_and_metrics(node):
    topic = filled(node, "others", 1)
    for words in (["list"], ["describe-producers", "--topic", topic, "--partition", 0], ["find-hanging", "--topic", topic],
                  ["find-hanging"], ["abort", "--topic", topic, "--partition", 0, "--start-offset", 3],
                  ["describe", "--transactional-id", "no-such"]):
        same(node, "kafka-transactions", *words)
    same(node, "kafka-groups", "--list", ordered=False)
    same(node, "kafka-groups", "--list", "--group-type", "nonsense")
    same(node, "kafka-leader-election", "--election-type", "preferred", "--topic", topic, "--partition", 0)
    same(node, "kafka-leader-election", "--election-type", "unclean", "--topic", "no-such", "--partition", 0)
    metrics = ["--alter", "--name", "more", "--metrics", "org.apache.kafka.", "--interval", 30000]
    same(node, "kafka-client-metrics", *metrics)
    for words in (["--list"], ["--describe"], ["--describe", "--name", "no-such"], ["--delete", "--name", "more"]):
        same(node, "kafka-client-metrics", *words)


def test_controllers_change_settings_and_tell_of_moves(node):
    topic, broker = filled(node, "controllers"), ["--entity-type", "brokers", "--entity-name", 1]
    controllers = ["--bootstrap-controller", f"127.0.0.1:{node.controller_port}"]
    for name, *words in (
        ("kafka-configs", "--alter", *broker, "--add-config", "log.retention.ms=86400000"),
        ("kafka-configs", "--describe", *broker),
        ("kafka-configs", "--alter", *broker, "--delete-config", "log.retention.ms"),
        ("kafka-configs", "--describe", *broker),
        ("kafka-configs", "--alter", "--entity-type", "topics", "--entity-name", topic, "--add-config", "retention.ms=5000"),
        ("kafka-configs", "--describe", "--entity-type", "topics", "--bootstrap-server", node.address),
        ("kafka-reassign-partitions", "--list"),
        ("kafka-reassign-partitions", "--list", "--bootstrap-server", node.address),
    ):
        same(node, name, *controllers, *words, alone=True)
    _, out, _ = ours(node, "kafka-configs", "--describe", "--entity-type", "topics", "--entity-name", topic)
    assert "retention.ms=5000" in out
    with tempfile.TemporaryDirectory() as directory:
        plan = file_of(directory, {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [1]}]})
        # Kafka's tool leaves out the end of a line here.
        code, out, errors = ours(node, "kafka-reassign-partitions", *controllers, "--cancel", "--reassignment-json-file", plan, alone=True)
        assert code == 0, errors
        assert f"Clearing topic-level throttles on topic {topic}" in out


def test_a_broker_is_started_and_stopped_by_kafkas_names(node):
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        # A program of its own: the tool that stops ends what this program runs, and nothing else.
        (home / "bin").mkdir()
        shutil.copy(install.ottla(), home / "bin" / "ottla")
        start, stop, storage = (home / "bin" / f"kafka-{name}.sh" for name in ("server-start", "server-stop", "storage"))
        for link in (start, stop, storage):
            link.symlink_to("ottla")
        port, controller, admin = free_ports(3)
        config = home / "server.properties"
        config.write_text(f"process.roles=broker,controller\nnode.id=7\nlog.dirs={home}/data\n"
                          f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n"
                          f"controller.listener.names=CONTROLLER\nottla.admin.listener=127.0.0.1:{admin}\n"
                          f"controller.quorum.bootstrap.servers=127.0.0.1:{controller}\n")
        code, out, _ = run([stop])
        assert (code, out) == (1, "No kafka server to stop\n"), "nothing runs"
        code, _, errors = run([start, "-daemon", config])
        assert code == 1, "exit code without formatted directories"
        assert "is not formatted" in errors
        assert not (home / "logs").exists(), "a daemon started, so the exit code depended on its speed"
        code, _, errors = run([storage, "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", config, "--standalone"])
        assert code == 0, errors
        code, _, errors = run([start, "-daemon", config, "--override", "num.partitions=3"])
        assert code == 0, errors
        pid = int(re.search(r"process (\d+)", errors)[1])
        answers = [str(home / "bin" / "ottla"), "health", "-b", f"127.0.0.1:{port}"]
        eventually("an answer", lambda: run(answers)[0], 0)
        until("the ready line", lambda: "ready after" in (home / "logs" / "kafkaServer.out").read_text())
        for words in (["--node-id=8"], ["--process-role=broker"]):
            assert run([stop, *words])[0] == 0, "exit code when another is meant"
        assert run(answers)[0] == 0, "it still runs"
        code, out, errors = run([stop, "--node-id=7"])
        assert (code, out) == (0, ""), errors
        until("its end", lambda: not alive(pid))
        assert run([stop])[0] == 1, "exit code when it has ended"
    assert node.running(), "the broker of another program runs"


def alive(pid):
    """Whether a process runs; one that nobody waited for has ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except FileNotFoundError:
        return False
