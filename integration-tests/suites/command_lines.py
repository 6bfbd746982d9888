"""Runs command-lines.txt with Ottla's tools on one broker, and with Kafka's tools on its twin.

After each line, it compares the exit code, the standard output and the state of the two brokers.
"""

import os
import re
import socket
import subprocess
from pathlib import Path

from confluent_kafka import Consumer
from harness import install
from harness.broker import Broker
from harness.command_lines import comparable, kafka, ottla, split, unmatched, without_measurements
from harness.report import expect, expect_in, run_scenarios, scenario, scenarios, until
from harness.tools import JVM

SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS", "offsets.topic.num.partitions": "1",
            "group.consumer.heartbeat.interval.ms": "200", "group.consumer.min.heartbeat.interval.ms": "200"}
OURS, THEIRS = Broker(settings=SETTINGS), Broker(settings=SETTINGS)
FILES = {
    "shared": "security.protocol=PLAINTEXT\ngroup.id=application\nauto.offset.reset=earliest\nacks=all\nlinger.ms=1\n"
              "session.timeout.ms=45000\nclient.dns.lookup=use_all_dns_ips\nbasic.auth.credentials.source=USER_INFO\n",
    "impatient": "request.timeout.ms=200\ndefault.api.timeout.ms=200\n",
    "offsets": "auto,0,3\n",
    "deletion": '{"version": 1, "partitions": [{"topic": "auto", "partition": 0, "offset": 2}]}',
    "reassignment": '{"version": 1, "partitions": [{"topic": "users", "partition": 0, "replicas": [1]}]}',
}
# A port that refuses connections, and that no other suite can take.
CLOSED = socket.socket()
CLOSED.bind(("127.0.0.1", 0))
VARIABLES = {
    "closed": CLOSED.getsockname()[1],
    "clients": "org.apache.kafka.clients", "formatters": "org.apache.kafka.tools.consumer",
    "serialization": "org.apache.kafka.common.serialization", "long_line": "x" * 1_100_000,
    "many_lines": "".join(f"{number:099}\n" for number in range(2000)), **{name: OURS.directory / name for name in FILES},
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


def parse(line: str, broker: Broker) -> tuple[list[str], str]:
    """The words and the standard input of a line."""
    return split(line, "--bootstrap-server {address}", {"address": broker.address, "port": broker.port, **VARIABLES})


def rows(text: str, broker: Broker) -> list[str]:
    return comparable(text.replace(broker.address, "ADDRESS").replace(str(broker.data), "DATA"))


def state(line: str, broker: Broker) -> list[str]:
    tool, topic = line.split()[0], re.search(r"--topic (\S+)", line)
    probes = [parse(probe, broker)[0] for probe in PROBES.get(tool, [])]
    if "producer" in tool and topic:
        probes.append(["topic", "consume", topic[1], "-b", broker.address, "--format", r"%p %o %h %K %k %V %v\n"])
    return [row for probe in probes for row in rows(ottla(probe)[1], broker)]


def differences(line: str) -> dict[str, object]:
    """Runs a line on both sides. Returns the details of each aspect that differs."""
    (code, out, errors), (their_code, their_out, their_errors) = ottla(*parse(line, OURS)), kafka(*parse(line, THEIRS))
    found: dict[str, object] = {}
    if code != their_code:
        found["code"] = (code, errors[:200], their_code, their_errors[:200])
    if "-perf-test" in line:
        out, their_out = without_measurements(out), without_measurements(their_out)
    got, want = rows(out, OURS), rows(their_out, THEIRS)
    if got != want:
        found["output"] = unmatched(got, want)
    try:
        until("the same state", lambda: state(line, OURS) == state(line, THEIRS), seconds=3)
    except AssertionError:
        found["state"] = [row[:200] for row in sorted(set(state(line, OURS)) ^ set(state(line, THEIRS)))[:4]]
    return found


@scenario
def command_lines_have_the_same_exit_code_output_and_effect() -> None:
    text = Path(__file__).with_name("command-lines.txt").read_text()
    lines = re.findall(r"(?m)^(?:!(\S+) )?([a-z].*)$", text)
    unexpected = same = 0
    for documented, line in lines:
        found = differences(line)
        same += not found
        if ",".join(found) != documented:
            unexpected += 1
            print(f"FAIL {line}: {found or 'no longer differs'}", flush=True)
    print(f"{same} of {len(lines)} command lines match")
    expect(unexpected, 0, "unexpected results:")


@scenario
def internal_topics_are_formatted_as_in_kafka() -> None:
    ottla(*parse(r"console-producer @ --topic formatted <<< 'x\n'", OURS))
    ottla(*parse("console-consumer @ --topic formatted --from-beginning --max-messages 1 --group formatted", OURS))
    count = int(ottla(*parse("get-offsets @ --topic __consumer_offsets", OURS))[1].split(":")[2])
    for name in ("Offsets", "GroupMetadata"):
        words, _ = parse(f"console-consumer @ --topic __consumer_offsets --from-beginning --max-messages {count} "
                         f"--formatter {{formatters}}.{name}MessageFormatter", OURS)
        got = ottla(words)[1]
        expect('"group":"formatted"' in got, True, f"{name} prints the group:")
        expect(got.replace("\n", ""), kafka(words)[1])


@scenario
def every_property_of_kafkas_clients_is_classified_and_its_default_accepted() -> None:
    listing = subprocess.check_output([*JVM, str(install.CLIENTS / "tools" / "ClientProperties.java")], text=True)
    properties = [row.split("\t") for row in listing.splitlines()]
    page = (Path(__file__).parents[2] / "docs/reference/client-properties.md").read_text()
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
        expect(len(defaults) > 80, True, f"Kafka lists the {definition} properties:")
        expect(sorted(set(defaults) - set(rules)), [], f"unclassified {client} properties:")
        path = OURS.directory / "defaults"
        path.write_text("no.such=1\n" + "".join(f"{name}={value}\n" for name, value in defaults.items()
                                                if client != "share" or rules[name] != "rejected"))
        words, stdin = parse(line, OURS)
        code, _, errors = ottla([*words, "--command-config", str(path)], stdin)
        expect((code, re.findall(r"unknown client property (\S+)", errors)), (0, ["no.such"]), errors)


@scenarios("a-group-is-shared-with-librdkafka", ["roundrobin", "cooperative-sticky", "consumer"])
def a_group_is_shared_with_librdkafka(name: str) -> None:
    """The tool joins first, so it is the leader and has to give up partitions."""
    settings = {"partition.assignment.strategy": name, "heartbeat.interval.ms": "100"}
    settings = {"group.id": name, **({"group.protocol": name} if name == "consumer" else settings)}
    ottla(*parse(f"topics @ --create --topic {name} --partitions 4", OURS))
    words, _ = parse(f"console-consumer @ --topic {name}", OURS)
    tool = subprocess.Popen([os.environ["OTTLA_BIN"], *words, *(f"--command-property={k}={v}" for k, v in settings.items())])
    other = Consumer({"bootstrap.servers": OURS.address, **settings})

    def owners() -> list[str]:
        other.poll(0.05)
        text = ottla(*parse(f"consumer-groups @ --describe --group {name}", OURS))[1]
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


@scenario
def a_pattern_deletes_neither_schemas_nor_internal_topics() -> None:
    def listed() -> set[str]:
        return set(ottla(*parse("topics @ --list --topic _.*", OURS))[1].split())

    for topic in ("_schemas", "__consumer_offsets", "_other"):
        ottla(*parse(f"topics @ --create --if-not-exists --topic {topic}", OURS))
    until("the topics", lambda: "_other" in listed())
    protected = listed() - {"_other"}
    for pattern in ("_.*", "_schema.", "(a|_schemas|b).*"):
        code, _, errors = ottla(*parse(f"topics @ --delete --topic {pattern}", OURS))
        expect(code, 0, errors)
        expect_in("WARN Skipped _schemas", errors)
    until("only protected topics", lambda: listed() == protected)
    expect(ottla(*parse("topics @ --delete --topic _.*,_schemas", OURS))[0], 0)
    until("the deletion by name", lambda: listed() == protected - {"_schemas"})


@scenario
def tools_wait_for_a_broker_that_starts_later() -> None:
    OURS.stop()
    lines = ["topics @ --create --topic early", "console-producer @ --topic late",
             "console-consumer @ --topic late --from-beginning --max-messages 1 --timeout-ms 60000"]
    tools = [subprocess.Popen([os.environ["OTTLA_BIN"], *parse(line, OURS)[0]], text=True, stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE) for line in lines]
    for tool in tools:
        expect_in("WARN Retrying", tool.stderr.readline())
    OURS.start()
    expect([(tool.communicate("x\n")[0], tool.returncode) for tool in tools], [("Created topic early.\n", 0), ("", 0), ("x\n", 0)])


if __name__ == "__main__":
    for file, content in FILES.items():
        (OURS.directory / file).write_text(content)
    try:
        OURS.start()
        THEIRS.start()
        run_scenarios()
    finally:
        OURS.remove()
        THEIRS.remove()
