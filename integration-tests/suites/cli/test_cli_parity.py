"""Runs command-lines.txt with Ottla's tools on one broker, and with Kafka's tools on its twin.

After each line, it compares the exit code, the standard output and the state of the two brokers.
"""

import os
import re
import socket
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from harness import install
from harness.broker import Broker
from harness.cli.command_lines import comparable, kafka, ottla, split, unmatched, without_measurements
from harness.cli.tools import JVM
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("cli-parity", "command-lines"),
    pytest.mark.needs("tools", "ottla"),
    pytest.mark.timeout(900),
]

SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS", "offsets.topic.num.partitions": "1",
            "group.consumer.heartbeat.interval.ms": "200", "group.consumer.min.heartbeat.interval.ms": "200"}
FILES = {
    "shared": "security.protocol=PLAINTEXT\ngroup.id=application\nauto.offset.reset=earliest\nacks=all\nlinger.ms=1\n"
              "session.timeout.ms=45000\nclient.dns.lookup=use_all_dns_ips\nbasic.auth.credentials.source=USER_INFO\n",
    "impatient": "request.timeout.ms=200\ndefault.api.timeout.ms=200\n",
    "offsets": "auto,0,3\n",
    "deletion": '{"version": 1, "partitions": [{"topic": "auto", "partition": 0, "offset": 2}]}',
    "reassignment": '{"version": 1, "partitions": [{"topic": "users", "partition": 0, "replicas": [1]}]}',
}
VARIABLES = {
    "clients": "org.apache.kafka.clients", "formatters": "org.apache.kafka.tools.consumer",
    "serialization": "org.apache.kafka.common.serialization", "long_line": "x" * 1_100_000,
    "many_lines": "".join(f"{number:099}\n" for number in range(2000)),
}
TOPICS = "topics @ --describe --exclude-internal"
RECORDS = [TOPICS, "get-offsets @ --exclude-internal-topics"]
GROUPS = [TOPICS, "consumer-groups @ --describe --group billing --group application --group next --group sticky "
                  "--group static --group perf --group other"]
# The commands that show the state which each tool can change.
PROBES = {
    "topics": [TOPICS], "reassign-partitions": [TOPICS], "leader-election": [TOPICS], "acls": ["acls @ --list"],
    "console-producer": RECORDS, "producer-perf-test": RECORDS, "delete-records": ["get-offsets @ --time earliest"],
    "console-consumer": GROUPS, "consumer-perf-test": GROUPS, "consumer-groups": GROUPS,
    "configs": [f"configs @ --describe --entity-type {kind}" for kind in
                ("topics", "brokers", "users", "clients", "users --entity-type clients", "groups --entity-name queue")],
}


class Twin(Broker):
    """One of the two brokers, with the values for the placeholders in command-lines.txt."""

    def __init__(self, variables):
        super().__init__(settings=SETTINGS)
        self.variables = variables


def parse(line: str, broker: Twin) -> tuple[list[str], str]:
    """The words and the standard input of a line."""
    return split(line, "--bootstrap-server {address}", {"address": broker.address, "port": broker.port, **broker.variables})


def rows(text: str, broker: Twin) -> list[str]:
    return comparable(text.replace(broker.address, "ADDRESS").replace(str(broker.data), "DATA"))


def state(line: str, broker: Twin) -> list[str]:
    tool, topic = line.split()[0], re.search(r"--topic (\S+)", line)
    probes = [parse(probe, broker)[0] for probe in PROBES.get(tool, [])]
    if "producer" in tool and topic:
        probes.append(["topic", "consume", topic[1], "-b", broker.address, "--format", r"%p %o %h %K %k %V %v\n"])
    return [row for probe in probes for row in rows(ottla(probe)[1], broker)]


def differences(ours, theirs, line: str) -> dict[str, object]:
    """Runs a line on both sides. Returns the details of each aspect that differs."""
    (code, out, errors), (their_code, their_out, their_errors) = ottla(*parse(line, ours)), kafka(*parse(line, theirs))
    found: dict[str, object] = {}
    if code != their_code:
        found["code"] = (code, errors[:200], their_code, their_errors[:200])
    if "-perf-test" in line:
        out, their_out = without_measurements(out), without_measurements(their_out)
    got, want = rows(out, ours), rows(their_out, theirs)
    if got != want:
        found["output"] = unmatched(got, want)
    try:
        until("the same state", lambda: state(line, ours) == state(line, theirs), seconds=3)
    except AssertionError:
        found["state"] = [row[:200] for row in sorted(set(state(line, ours)) ^ set(state(line, theirs)))[:4]]
    return found


@pytest.fixture(scope="module")
def variables(tmp_path_factory):
    directory = tmp_path_factory.mktemp("files")
    for name, content in FILES.items():
        (directory / name).write_text(content)
    # A port that refuses connections, and that no other test can take.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield {**VARIABLES, "closed": closed.getsockname()[1], **{name: directory / name for name in FILES}}


@pytest.fixture(scope="module")
def ours(variables):
    return Twin(variables).start()


@pytest.fixture(scope="module")
def theirs(variables):
    return Twin(variables).start()


def test_command_lines_have_the_same_exit_code_output_and_effect(ours, theirs) -> None:
    text = Path(__file__).with_name("command-lines.txt").read_text()
    lines = re.findall(r"(?m)^(?:!(\S+) )?([a-z].*)$", text)
    unexpected, same = [], 0
    for documented, line in lines:
        found = differences(ours, theirs, line)
        same += not found
        if ",".join(found) != documented:
            unexpected.append(f"{line}: {found or 'no longer differs'}")
    print(f"{same} of {len(lines)} command lines match")
    assert not unexpected, "\n".join(unexpected)


def test_internal_topics_are_formatted_as_in_kafka(ours) -> None:
    ottla(*parse(r"console-producer @ --topic formatted <<< 'x\n'", ours))
    ottla(*parse("console-consumer @ --topic formatted --from-beginning --max-messages 1 --group formatted", ours))
    count = int(ottla(*parse("get-offsets @ --topic __consumer_offsets", ours))[1].split(":")[2])
    for name in ("Offsets", "GroupMetadata"):
        words, _ = parse(f"console-consumer @ --topic __consumer_offsets --from-beginning --max-messages {count} "
                         f"--formatter {{formatters}}.{name}MessageFormatter", ours)
        got = ottla(words)[1]
        assert '"group":"formatted"' in got, f"{name} prints the group"
        assert got.replace("\n", "") == kafka(words)[1]


def test_every_property_of_kafkas_clients_is_classified_and_its_default_accepted(ours) -> None:
    listing = subprocess.check_output([*JVM, str(install.CLIENTS / "tools" / "ClientProperties.java")], text=True)
    properties = [row.split("\t") for row in listing.splitlines()]
    page = (Path(__file__).parents[3] / "docs/reference/client-properties.md").read_text()
    table = [row.split(" | ") for row in page.splitlines() if row.startswith("| `")]
    for client, definition, line in [
        ("admin", "admin", "topics @ --list"),
        ("producer", "producer", r"console-producer @ --topic defaults <<< 'x\n'"),
        ("consumer", "consumer", "console-consumer @ --topic defaults --partition 0 --offset 0 --max-messages 1"),
        ("share", "consumer", "console-share-consumer @ --topic defaults --max-messages 0"),
    ]:
        defaults = {name: value.replace("class ", "") for of, name, value in properties if of == definition}
        rules = {name: rule for names, clients, rule, *_ in table if clients == "all" or client in clients
                 for name in re.findall(r"`(.+?)`", names)}
        assert len(defaults) > 80, f"Kafka lists the {definition} properties"
        assert sorted(set(defaults) - set(rules)) == [], f"unclassified {client} properties"
        path = ours.directory / "defaults"
        path.write_text("no.such=1\n" + "".join(f"{name}={value}\n" for name, value in defaults.items()
                                                if client != "share" or rules[name] != "rejected"))
        words, stdin = parse(line, ours)
        code, _, errors = ottla([*words, "--command-config", str(path)], stdin)
        assert (code, re.findall(r"unknown client property (\S+)", errors)) == (0, ["no.such"]), errors


@pytest.mark.parametrize("name", ["roundrobin", "cooperative-sticky", "consumer"])
def test_a_group_is_shared_with_librdkafka(ours, name: str) -> None:
    """The tool joins first, so it is the leader and has to give up partitions."""
    settings = {"partition.assignment.strategy": name, "heartbeat.interval.ms": "100"}
    settings = {"group.id": name, **({"group.protocol": name} if name == "consumer" else settings)}
    ottla(*parse(f"topics @ --create --topic {name} --partitions 4", ours))
    words, _ = parse(f"console-consumer @ --topic {name}", ours)
    tool = subprocess.Popen([os.environ["OTTLA_BIN"], *words, *(f"--command-property={k}={v}" for k, v in settings.items())])
    other = Consumer({"bootstrap.servers": ours.address, **settings})

    def owners() -> list[str]:
        other.poll(0.05)
        text = ottla(*parse(f"consumer-groups @ --describe --group {name}", ours))[1]
        return sorted(row.split()[-1] for row in text.splitlines() if row.startswith(name))

    try:
        until("the tool owns all partitions", lambda: owners() == ["console-consumer"] * 4)
        other.subscribe([name])
        until("each owns half", lambda: owners() == ["console-consumer"] * 2 + ["rdkafka"] * 2)
        tool.terminate()
        until("the tool has left", lambda: owners() == ["rdkafka"] * 4)
    finally:
        other.close()
        tool.kill()
        tool.wait()


def test_a_pattern_deletes_neither_schemas_nor_internal_topics(ours) -> None:
    def listed() -> set[str]:
        return set(ottla(*parse("topics @ --list --topic _.*", ours))[1].split())

    for topic in ("_schemas", "__consumer_offsets", "_other"):
        ottla(*parse(f"topics @ --create --if-not-exists --topic {topic}", ours))
    until("the topics", lambda: "_other" in listed())
    protected = listed() - {"_other"}
    for pattern in ("_.*", "_schema[s]", "(a|_schemas|b).*"):
        code, _, errors = ottla(*parse(f"topics @ --delete --topic {pattern}", ours))
        assert code == 0, errors
        assert "WARN Skipped _schemas" in errors
    eventually("only protected topics", lambda: listed(), protected)
    assert ottla(*parse("topics @ --delete --topic _.*,_schemas", ours))[0] == 0
    until("the deletion by name", lambda: listed() == protected - {"_schemas"})


def test_tools_wait_for_a_broker_that_starts_later(ours) -> None:
    ours.stop()
    lines = ["topics @ --create --topic early", "console-producer @ --topic late",
             "console-consumer @ --topic late --from-beginning --max-messages 1 --timeout-ms 60000"]
    tools = [subprocess.Popen([os.environ["OTTLA_BIN"], *parse(line, ours)[0]], text=True, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE) for line in lines]
    for tool in tools:
        assert "WARN Retrying" in tool.stderr.readline()
    ours.start()
    assert [(tool.communicate("x\n")[0], tool.returncode) for tool in tools] == [("Created topic early.\n", 0), ("", 0), ("x\n", 0)]
