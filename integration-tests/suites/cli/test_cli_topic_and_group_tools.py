"""Ottla's versions of Kafka's tools for topics, records, groups and settings, beside Kafka's own on the same broker.

Each comparison runs the same arguments through both and compares what scripts read: standard output,
and whether the exit code is 0. Kafka's tools run one after the other in one JVM.

A line that begins with `!` is a failure after which only Ottla's tool exits with 1, as docs/reference/cli-behavior.md lists.
"""

import re
import shlex
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
from confluent_kafka import ShareConsumer

from harness import install
from harness.cli.tools import run_in_jvm
from harness.clients.streams_member import StreamsMember
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("system"),
    pytest.mark.suite("cli-topic-and-group-tools", "command"),
    pytest.mark.needs("tools", "ottla"),
    pytest.mark.timeout(900),
]


def run(command, stdin="", seconds=90):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds)
    return done.stdout, done.stderr, done.returncode


def arguments(node, name, words):
    server = ["--bootstrap-server", node.address]
    # Its subcommand comes first.
    return [words[0], *server, *words[1:]] if name == "kafka-cluster" else [*server, *words]


def ours(node, name, *words, stdin=""):
    return run([install.ottla(), name, *arguments(node, name, [str(word) for word in words])], stdin)


def theirs(node, name, *words, stdin=""):
    code, out, errors = run_in_jvm(name, *arguments(node, name, [str(word) for word in words]), stdin=stdin)
    return out, errors, code


def lines(text, ordered):
    """Lines to compare, sorted where Kafka's tool prints a hash map."""
    rows = [settings_in_order(row) for row in text.splitlines()]
    return rows if ordered else sorted(rows)


def settings_in_order(row):
    """`Configs: b=1,a=2`: the order is the broker's."""
    head, mark, settings = row.partition("Configs: ")
    return head + mark + ",".join(sorted(settings.split(",")))


def same(node, name, *words, stdin="", ordered=True):
    """Runs both and compares. Returns Ottla's output."""
    is_hidden_by_kafka, name = name.startswith("!"), name.removeprefix("!")
    got, errors, code = ours(node, name, *words, stdin=stdin)
    want, _, their_code = theirs(node, name, *words, stdin=stdin)
    assert lines(got, ordered) == lines(want, ordered), f"{name} {' '.join(map(str, words))}: {errors[-200:]}"
    is_expected = (code, their_code) == (1, 0) if is_hidden_by_kafka else (code == 0) == (their_code == 0)
    assert is_expected, f"{name} {' '.join(map(str, words))}: exit code {code}, Kafka's {their_code}"
    return got


def twice(node, name, first, second):
    """A change that can be made only once: by one tool to `first`, by the other to `second`."""
    got, errors, code = ours(node, name, *first)
    want, _, their_code = theirs(node, name, *second)
    hide = [(word, f"<{n}>") for words in (first, second) for n, word in enumerate(words) if "it-" in str(word)]
    for word, mark in hide:
        got, want = got.replace(word, mark), want.replace(word, mark)
    assert got == want, f"{name} {' '.join(map(str, first))}: {errors[-200:]}"
    assert (code, their_code) == (0, 0), "exit codes"


def create(node, name, partitions=1, *more):
    topic = fresh(f"command-{name}")
    out, errors, code = ours(node, "kafka-topics", "--create", "--topic", topic, "--partitions", partitions, *more)
    assert (out.splitlines()[-1], code) == (f"Created topic {topic}.", 0), errors
    return topic


def produce(node, topic, rows):
    out, errors, code = ours(
        node,
        "kafka-console-producer",
        "--topic",
        topic,
        "--reader-property",
        "parse.key=true",
        "--reader-property",
        "key.separator=:",
        stdin="".join(row + "\n" for row in rows),
    )
    assert (out, code) == ("", 0), errors


def test_topics_are_created_with_the_same_words(node):
    names = [(fresh(f"command-create-{n}"), fresh(f"command-create-k{n}")) for n in range(2)]
    for (first, second), more in zip(names, ([], ["--partitions", "3", "--config", "retention.ms=3600000"])):
        twice(node, "kafka-topics", ["--create", "--topic", first, *more], ["--create", "--topic", second, *more])
    same(node, "kafka-topics", "--create", "--topic", names[0][0])
    same(node, "kafka-topics", "--create", "--topic", names[0][0], "--if-not-exists")
    same(node, "kafka-topics", "--create", "--topic", fresh("command-bad"), "--config", "no.such=1")
    same(node, "kafka-topics", "--create", "--topic", "ba d")


def test_topics_are_listed_and_described(node):
    topic = create(node, "describe", 3, "--config", "cleanup.policy=compact")
    assert f"{topic}\n" in same(node, "kafka-topics", "--list")
    assert "PartitionCount: 3" in same(node, "kafka-topics", "--describe", "--topic", topic)
    same(node, "kafka-topics", "--list", "--topic", f"{topic[:-2]}.*", "--exclude-internal")
    same(node, "kafka-topics", "--describe", "--topic", topic, "--unavailable-partitions")
    same(node, "kafka-topics", "--describe", "--topic", topic, "--at-min-isr-partitions")
    same(node, "kafka-topics", "--describe", "--topic", fresh("command-none"))
    same(node, "kafka-topics", "--describe", "--topic", fresh("command-none"), "--if-exists")


def test_topics_are_altered_and_deleted(node):
    topic = create(node, "alter", 1)
    out, errors, code = ours(node, "kafka-topics", "--alter", "--topic", topic, "--partitions", 4)
    assert (out, code) == ("", 0), errors
    assert "PartitionCount: 4" in same(node, "kafka-topics", "--describe", "--topic", topic)
    same(node, "kafka-topics", "--alter", "--topic", topic, "--partitions", 2)
    out, errors, code = ours(node, "kafka-topics", "--delete", "--topic", topic)
    assert (out, code) == ("", 0), errors
    until("deletion", lambda: topic not in ours(node, "kafka-topics", "--list")[0].split())
    same(node, "kafka-topics", "--delete", "--topic", topic)


def test_console_tools_read_what_the_others_wrote(node):
    topic = create(node, "console", 1)
    keyed = ["--reader-property", "parse.key=true", "--reader-property", "parse.headers=true"]
    for tool in (ours, theirs):
        rows = "h:1,g:2\tk1\tv1\nh:1\tk2\tv2\n"
        _, errors, code = tool(node, "kafka-console-producer", "--topic", topic, "--compression-codec", "lz4", *keyed, stdin=rows)
        assert code == 0, errors
    options = ["--topic", topic, "--from-beginning", "--max-messages", 4, "--timeout-ms", 20000]
    for name in ("key", "headers", "timestamp", "partition", "offset"):
        options += ["--formatter-property", f"print.{name}=true"]
    out = same(node, "kafka-console-consumer", *options)
    assert len(out.splitlines()) == 4, "records"
    same(node, "kafka-console-consumer", "--topic", topic, "--partition", 0, "--offset", 1, "--max-messages", 2)
    same(node, "kafka-console-producer", "--topic", topic, "--reader-property", "parse.key=true", stdin="no separator\n")


def test_groups_are_described_reset_and_deleted(node):
    topic, group = create(node, "groups", 2), fresh("command-group")
    produce(node, topic, ["a:1", "b:2", "c:3", "d:4"])
    out, errors, code = ours(
        node, "kafka-console-consumer", "--topic", topic, "--group", group, "--from-beginning", "--max-messages", 3, "--timeout-ms", 20000
    )
    assert (len(out.splitlines()), code) == (3, 0), errors
    tool = "kafka-consumer-groups"
    assert group in same(node, tool, "--list", ordered=False)
    same(node, tool, "--list", "--state", ordered=False)
    of = ["--describe", "--group", group]
    for more in ([], ["--offsets", "--verbose"], ["--state"], ["--members"], ["--members", "--verbose"]):
        same(node, tool, *of, *more, ordered=False)
    where = ["--group", group, "--topic", topic, "--reset-offsets"]
    for more in (["--to-earliest", "--dry-run"], ["--to-latest", "--execute"], ["--shift-by", "-1", "--dry-run"],
                 ["--to-offset", "100", "--dry-run"], ["--to-datetime", "2020-01-01T00:00:00.000", "--dry-run"],
                 ["--to-current", "--export", "--dry-run"]):
        same(node, tool, *where, *more, ordered=False)
    same(node, f"!{tool}", "--describe", "--group", fresh("command-none"))
    same(node, tool, "--delete-offsets", "--group", group, "--topic", f"{topic}:0")
    out, errors, code = ours(node, tool, "--delete", "--group", group)
    assert (out, code) == (f"Deletion of requested consumer groups ('{group}') was successful.\n", 0), errors


def accept(node, topic, group, count):
    """A member of a share group takes so many records and is done with them."""
    settings = {"bootstrap.servers": node.address, "group.id": group, "share.acknowledgement.mode": "explicit"}
    taken, end = 0, time.monotonic() + 30
    with ShareConsumer(settings) as member:
        member.subscribe([topic])
        while taken < count and time.monotonic() < end:
            for message in member.poll(1):
                member.acknowledge(message)
                taken += 1
            member.commit_sync()
    return taken


def test_a_share_group_is_moved(node):
    topic, group = create(node, "shared", 1), fresh("command-share")
    ours(node, "kafka-console-producer", "--topic", topic, stdin="".join(f"{n}\n" for n in range(10)))
    ours(
        node,
        "kafka-configs",
        "--alter",
        "--entity-type",
        "groups",
        "--entity-name",
        group,
        "--add-config",
        "share.auto.offset.reset=earliest",
    )
    assert accept(node, topic, group, 10) == 10, "first"
    tool = [install.ottla(), "share-group", "-b", node.address]
    assert f"Group {group}: Empty, total lag 0" in run([*tool, "lag", group])[0]
    assert "Offsets were reset." in run([*tool, "reset", group, "--to", "offset:4", "--execute"])[0]
    assert f"Group {group}: Empty, total lag 6" in run([*tool, "lag", group])[0]
    assert accept(node, topic, group, 6) == 6, "once more"
    listed = run([*tool, "list", "--type", "share"])[0].splitlines()
    assert [row.split()[0] for row in listed] == ["GROUP", group], "share groups"


def test_a_group_with_a_member_is_described(node):
    topic, group = create(node, "member", 2), fresh("command-member")
    tool, of = "kafka-consumer-groups", ["--describe", "--group", group]
    member = subprocess.Popen(
        [install.ottla(), "kafka-console-consumer", "--bootstrap-server", node.address, "--topic", topic, "--group", group],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        until("a stable group", lambda: "Stable" in ours(node, tool, *of, "--state")[0])
        eventually("commits", lambda: committed(ours(node, tool, *of)[0], topic), ["0", "0"])
        for more in ([], ["--members"], ["--members", "--verbose"], ["--state"]):
            same(node, tool, *of, *more, ordered=False)
        same(node, f"!{tool}", "--delete", "--group", group)
        same(node, f"!{tool}", "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    finally:
        member.terminate()
    errors = member.communicate(timeout=30)[1]
    assert member.returncode == 143, f"exit code after SIGTERM; {errors}"
    until("an empty group", lambda: "Empty" in ours(node, tool, *of, "--state")[0], seconds=10)


def all_same(node, commands, **names):
    """Compares every line, and reports all that differ."""
    different = []
    for line in commands.format(**names).strip().splitlines():
        try:
            same(node, *shlex.split(line), ordered=False)
        except AssertionError as error:
            different.append(str(error))
    assert different == [], "lines that differ"


def share_group(node, name):
    """A share group that starts at the earliest offset."""
    group = fresh(f"command-{name}")
    ours(
        node,
        "kafka-configs",
        "--alter",
        "--entity-type",
        "groups",
        "--entity-name",
        group,
        "--add-config",
        "share.auto.offset.reset=earliest",
    )
    return group


def test_share_consumers_release_reject_and_accept(node):
    topic, group = create(node, "share-consumer", 1), share_group(node, "share-consumer")
    produce(node, topic, ["a:1", "b:2", "c:3"])
    words = ["kafka-console-share-consumer", "--topic", topic, "--group", group, "--timeout-ms", 30000, "--max-messages", 1,
             "--command-property", "share.acquire.mode=record_limit", "--command-property", "max.poll.records=1",
             "--formatter-property", "print.delivery=true", "--formatter-property", "print.offset=true"]
    for tool, more, want in ((ours, ["--release"], "Offset:0\tDelivery:1\t1\n"), (ours, ["--reject"], "Offset:0\tDelivery:2\t1\n"),
                             (ours, [], "Offset:1\tDelivery:1\t2\n"), (theirs, [], "Offset:2\tDelivery:1\t3\n")):
        out, errors, code = tool(node, *words, *more)
        assert (out, code) == (want, 0), errors
        assert "Processed a total of 1 messages" in errors


# {s} is a share group and {k} a streams group, both with a member; {c} is a consumer group. All read {t}.
ACTIVE_GROUPS = """
kafka-groups --list
kafka-share-groups --list --state stable
kafka-share-groups --describe --group {s} --verbose
kafka-share-groups --describe --group {s} --members --verbose
kafka-share-groups --describe --group {s} --state --verbose
kafka-share-groups --reset-offsets --group {s} --all-topics --to-latest --execute
!kafka-share-groups --delete-offsets --group {s} --topic {t}
!kafka-share-groups --delete --group {s} --group {k} --group {c}
kafka-streams-groups --list --state
kafka-streams-groups --describe --all-groups
kafka-streams-groups --describe --group {k} --verbose
kafka-streams-groups --describe --group {k} --members
kafka-streams-groups --describe --group {k} --members --verbose
kafka-streams-groups --describe --group {k} --state --verbose
kafka-streams-groups --describe --group {k} --topology
!kafka-streams-groups --reset-offsets --group {k} --all-input-topics --to-latest --execute
!kafka-streams-groups --delete --group {s} --group {k} --group {c}
"""
# The same groups without members.
EMPTY_GROUPS = """
kafka-consumer-groups --list --type
kafka-consumer-groups --describe --all-groups
!kafka-consumer-groups --describe --group {s}
kafka-consumer-groups --reset-offsets --all-groups --topic {t} --to-earliest --dry-run
kafka-consumer-groups --reset-offsets --group {s} --all-topics --to-earliest --execute
!kafka-consumer-groups --reset-offsets --group {s} --topic {t}:0 --to-earliest --execute
!kafka-consumer-groups --delete-offsets --group {s} --topic {t}
!kafka-share-groups --describe --group {c}
kafka-share-groups --describe --all-groups --state
!kafka-share-groups --reset-offsets --group {c} --topic {t}:0 --to-earliest --execute
!kafka-share-groups --reset-offsets --group {s} --topic {t}:7 --to-earliest --dry-run
kafka-share-groups --reset-offsets --group {s} --topic {t} --to-earliest
kafka-share-groups --reset-offsets --group {s} --topic {t}:0 --to-offset 1 --execute
kafka-share-groups --reset-offsets --group {s} --all-topics --to-current --dry-run --export
kafka-share-groups --describe --group {s}
!kafka-share-groups --delete-offsets --group {c} --topic {t}
!kafka-share-groups --delete-offsets --group {s} --topic no-such
kafka-streams-groups --describe --group {c}
kafka-streams-groups --describe --group {k}
kafka-streams-groups --describe --group {k} --state
kafka-streams-groups --reset-offsets --group {c} --all-input-topics --to-earliest --execute
!kafka-streams-groups --reset-offsets --group {s} --input-topic {t} --to-earliest --execute
kafka-streams-groups --reset-offsets --group {k} --input-topic {t}:0 --to-offset 1 --execute
kafka-streams-groups --reset-offsets --group {k} --all-input-topics --shift-by -1 --dry-run --export
kafka-streams-groups --delete-offsets --group {k} --input-topic {t}:0
"""


def test_each_group_tool_handles_its_own_type(node):
    topic, share, streams, consumer = (
        create(node, "types", 2),
        share_group(node, "types-s"),
        fresh("command-types-k"),
        fresh("command-types-c"),
    )
    names, changelog = {"t": topic, "s": share, "k": streams, "c": consumer}, f"{streams}-counts-changelog"
    produce(node, topic, ["a:1", "b:2", "c:3", "d:4"])
    for group in (consumer, streams):
        ours(node, "kafka-consumer-groups", "--reset-offsets", "--group", group, "--topic", topic, "--to-latest", "--execute")
    app = StreamsMember(node, streams, topic, changelog)
    member = subprocess.Popen(
        [install.ottla(), "kafka-console-share-consumer", "--bootstrap-server", node.address, "--topic", topic, "--group", share],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        until(
            "tasks",
            lambda: (
                app.heartbeat() == 0 and "ACTIVE" in ours(node, "kafka-streams-groups", "--describe", "--group", streams, "--members")[0]
            ),
        )
        until(
            "no lag",
            lambda: (
                [
                    row.split()[-1]
                    for row in ours(node, "kafka-share-groups", "--describe", "--group", share)[0].splitlines()
                    if topic in row.split()
                ]
                == ["0", "0"]
            ),
        )
        assert app.heartbeat() == 0, "heartbeat"
        all_same(node, ACTIVE_GROUPS, **names)
    finally:
        member.terminate()
    out, errors = member.communicate(timeout=60)
    assert (sorted(out.split()), member.returncode) == (["1", "2", "3", "4"], 143), errors
    assert app.leave() == 0, "leave"
    all_same(node, EMPTY_GROUPS, **names)
    assert "Successful" in ours(node, "kafka-share-groups", "--delete-offsets", "--group", share, "--topic", topic)[0]
    assert "has no offset information" in same(node, "kafka-share-groups", "--describe", "--group", share)
    assert "Successful" in ours(node, "kafka-streams-groups", "--delete-offsets", "--group", streams, "--all-input-topics")[0]
    assert changelog in ours(node, "kafka-topics", "--list")[0]
    ours(node, "kafka-streams-groups", "--delete", "--all-groups", "--delete-all-internal-topics")
    assert changelog not in ours(node, "kafka-topics", "--list")[0], "the changelog topic exists"
    ours(node, "kafka-consumer-groups", "--delete", "--all-groups")
    left = same(node, "kafka-groups", "--list", ordered=False)
    assert [group in left for group in (share, streams, consumer)] == [True, False, False], "groups that are left"
    assert "was successful" in ours(node, "kafka-share-groups", "--delete", "--group", share)[0]


def committed(text, topic):
    """The committed offsets of a topic's partitions as `--describe` prints them."""
    return [row.split()[3] for row in text.splitlines() if topic in row]


def test_settings_are_described_and_altered(node):
    topic = create(node, "configs", 1)
    where = ["--entity-type", "topics", "--entity-name", topic]
    same(node, "kafka-configs", *where, "--alter", "--add-config", "retention.ms=7200000,cleanup.policy=[compact,delete]")
    assert "  cleanup.policy=compact,delete sensitive=false" in same(node, "kafka-configs", *where, "--describe")
    same(node, "kafka-configs", "--topic", topic, "--alter", "--delete-config", "retention.ms")
    same(node, "kafka-configs", "--topic", topic, "--describe")
    same(node, "kafka-configs", "--entity-type", "brokers", "--entity-name", 1, "--describe")
    same(node, "kafka-configs", "--entity-type", "brokers", "--entity-default", "--describe")
    same(node, "kafka-configs", "--entity-type", "topics", "--entity-name", fresh("command-none"), "--describe")
    for tool in (ours, theirs):
        _, errors, code = tool(node, "kafka-configs", *where, "--alter", "--add-config", "no.such=1")
        assert code == 1, "exit code"
        assert "org.apache.kafka.common.errors.InvalidConfigurationException: " in errors


def test_quotas_are_described_and_altered(node):
    user = fresh("command-user")
    where = ["--entity-type", "users", "--entity-name", user]
    same(node, "kafka-configs", *where, "--alter", "--add-config", "producer_byte_rate=1024,consumer_byte_rate=2048")
    described = until("quotas", lambda: ours(node, "kafka-configs", *where, "--describe")[0])
    assert f"Quota configs for user-principal '{user}' are" in described
    same(node, "kafka-configs", *where, "--describe")
    out, errors, code = ours(node, "kafka-configs", *where, "--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate")
    assert (out, code) == (f"Completed updating config for user {user}.\n", 0), errors


def test_scram_users_are_described_and_altered(node):
    user = fresh("command-scram")
    where = ["--entity-type", "users", "--entity-name", user]
    same(node, "kafka-configs", *where, "--alter", "--add-config", "SCRAM-SHA-256=[iterations=4096,password=secret]")
    until("the user", lambda: ours(node, "kafka-configs", *where, "--describe")[0])
    assert "SCRAM-SHA-256=iterations=4096" in same(node, "kafka-configs", *where, "--describe")
    out, errors, code = ours(node, "kafka-configs", *where, "--alter", "--delete-config", "SCRAM-SHA-256")
    assert (out, code) == (f"Completed updating config for user {user}.\n", 0), errors


def test_the_cluster_and_its_versions(node):
    assert "Cluster ID: " in same(node, "kafka-cluster", "cluster-id")
    same(node, "kafka-cluster", "list-endpoints")
    same(node, "kafka-cluster", "list-endpoints", "--include-fenced-brokers")
    # Which version is usable is each client's own matter, and so are APIs newer than Kafka's tools.
    usable = re.compile(r" \[usable: \d+\]|UNKNOWN|[A-Za-z]+(?=\(\d+\): )")
    text = [set(usable.sub("", part(node, tool, "kafka-broker-api-versions")).split("\n")) for tool in (ours, theirs)]
    newer = {row for row in text[0] - text[1] if row.endswith(": UNSUPPORTED")}
    assert sorted(text[0] - newer) == sorted(text[1]), "versions"
    assert len(newer) <= 1, f"APIs that the broker lacks and Kafka's tools do not know: {newer}"
    assert "Produce(0): 0 to 13 [usable: 13]\n" in part(node, ours, "kafka-broker-api-versions")


def part(node, tool, name):
    out, errors, code = tool(node, name)
    assert code == 0, errors
    return out.replace(",\n", "\n")


def test_mistakes_have_the_same_exit_code(node):
    for name, *words in (("kafka-topics",), ("kafka-topics", "--list", "--describe"), ("kafka-topics", "--create"),
                         ("kafka-topics", "--nonsense"), ("kafka-consumer-groups",),
                         ("kafka-consumer-groups", "--describe"), ("kafka-configs",),
                         ("kafka-configs", "--entity-type", "foo", "--describe"), ("kafka-console-consumer",),
                         ("kafka-console-producer",)):
        code, their_code = ours(node, name, *words)[2], theirs(node, name, *words)[2]
        assert code == their_code, f"{name} {' '.join(words)}: exit code"


# Ordinary, repeated, empty and boundary values. {t} has two partitions and records, {u} one partition;
# {g} and {h} are groups with offsets; {d} is a directory of files.
SAME = r"""
kafka-topics --list --topic {t},{u}
kafka-topics --list --topic "{t}, {u} "
kafka-topics --list --topic "'{t}'"
kafka-topics --list --topic "^(?!__|{t}).*"
kafka-topics -list -topic={t}
kafka-topics --list --topic {t} --topic {u}
kafka-topics --list --topic ""
kafka-topics --list --topic none words
kafka-topics --list --partitions 3
kafka-topics --describe --topic "{t}, {u}" --exclude-internal
kafka-topics --describe --if-exists
kafka-topics --create --topic x --partitions 0
kafka-topics --create --topic x --partitions x
kafka-topics --create --topic x --replication-factor 0
kafka-topics --create --topic x --replication-factor 70000
kafka-topics --create --topic x --replica-assignment 1:1
kafka-topics --create --topic x --replica-assignment 1:2,1
kafka-topics --create --topic x --partitions 1 --replica-assignment 1
kafka-topics --create --topic x --config retention.ms
kafka-topics --create --topic x --config retention.ms=1=2
kafka-topics --delete --topic none,nothing --if-exists
kafka-consumer-groups --reset-offsets --group {g} --group {h} --all-topics --to-current --export --dry-run
kafka-consumer-groups --reset-offsets --group {g} --group {h} --from-file {d}/groups.csv --dry-run
!kafka-consumer-groups --reset-offsets --group none --from-file {d}/groups.csv --dry-run
kafka-consumer-groups --reset-offsets --group {g} --from-file {d}/trailing.csv --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration PT0.5S --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration p1dt0,5s --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration PT-1H --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-datetime 2020-01-01T00:00:00.000+0200 --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-offset -5 --dry-run
!kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-offset x --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {u} --shift-by 1 --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t}:x --to-latest --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t}:0,1 --to-latest --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-latest --to-earliest --dry-run
kafka-consumer-groups --reset-offsets --group {g} --group {g} --topic {t} --to-latest --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {u} --all-topics --to-latest --dry-run
kafka-consumer-groups --describe --group {g} --state --members
kafka-consumer-groups --describe --group {g} --topic {t}
kafka-consumer-groups --list --state Foo
kafka-consumer-groups --list --state empty,stable --type classic
!kafka-consumer-groups --list --timeout x
!kafka-consumer-groups --delete-offsets --group {h} --topic {u} --topic none
!kafka-consumer-groups --delete-offsets --group none --topic {t}
kafka-configs --topic {t} --alter --add-config retention.ms=1000,retention.ms=2000
kafka-configs --topic {t} --describe
kafka-configs --topic {t} --alter --add-config "retention.ms = 3000 , cleanup.policy = [ compact , delete ]"
kafka-configs --topic {t} --describe
kafka-configs --topic {t} --alter --add-config retention.ms=4000,
kafka-configs --topic {t} --alter --add-config ,retention.ms=4000
kafka-configs --topic {t} --alter --add-config retention.ms=1=2
kafka-configs --topic {t} --alter --add-config a=b --add-config c=d
kafka-configs --topic {t} --alter --add-config-file {d}/topic.properties
kafka-configs --topic {t} --alter --add-config-file {d}/topic.properties --add-config a=b
kafka-configs --topic {t} --describe
kafka-configs --topic {t} --alter --delete-config "cleanup.policy, retention.ms,"
kafka-configs --topic {t} --describe
kafka-configs --topic {t} --entity-type topics --describe
kafka-configs --entity-type topics --entity-default --describe
kafka-configs --entity-type brokers --entity-name x --describe
kafka-configs --user {t} --client c --alter --add-config producer_byte_rate=1e3
kafka-configs --user {t} --client c --describe
kafka-configs --user {t} --alter --add-config nosuch=1
kafka-configs --user {t} --alter --delete-config producer_byte_rate
kafka-console-producer --topic {u} --reader-property parse.headers=true << a:1,\tv1
kafka-console-producer --topic {u} --reader-property parse.headers=true << ,a:1\tv2
kafka-console-producer --topic {u} --reader-property parse.headers=true --reader-property ignore.error=true << a,b:2\tv3
kafka-console-producer --topic {u} --reader-property parse.headers=true --reader-property null.marker=N << N:1\tv4
kafka-console-producer --topic {u} --reader-property parse.headers=true --reader-property headers.separator=[;.] << a:1;b:2\tv5
kafka-console-producer --topic {u} --reader-property headers.delimiter=, << v6
kafka-console-producer --topic {u} --batch-size x << v7
kafka-console-producer --topic {u} --timeout 0 << v8
kafka-console-producer --topic {u} << v8\rv8a
kafka-console-producer --topic {u} --request-required-acks 2 << v9
kafka-console-consumer --topic {u} --partition 0 --offset EARLIEST --max-messages 10 --formatter-property print.headers=true
kafka-console-consumer --topic {u} --partition 0 --offset -1 --max-messages 1
kafka-console-consumer --topic {u} --partition 0 --from-beginning --max-messages 0
kafka-console-consumer --topic {u} --partition 0 --from-beginning --max-messages 2 --formatter-property print.value=false
kafka-console-consumer --topic {u} --from-beginning --max-messages 1 --command-property auto.offset.reset=latest
kafka-console-consumer --topic {u} --max-messages 1 --timeout-ms 20000 --command-config {d}/consumer.properties
kafka-console-consumer --topic {u} --max-messages 1 --command-config {d}/consumer.properties --group other
"""


def test_options_mean_the_same(node):
    topic, other = create(node, "options", 2), create(node, "options-other", 1)
    first, second = fresh("command-options-g"), fresh("command-options-h")
    produce(node, topic, ["a:1", "b:2", "c:3", "d:4"])
    for group in (first, second):
        out, errors, code = ours(
            node, "kafka-consumer-groups", "--reset-offsets", "--group", group, "--topic", topic, "--to-latest", "--execute"
        )
        assert (group in out, code) == (True, 0), errors
    different = []
    with tempfile.TemporaryDirectory() as directory:
        files = {"groups.csv": f"{first},{topic},0,1\n{second},{topic},1,1\n", "trailing.csv": f"{topic},0,1,\r\n",
                 "topic.properties": "# a comment\nretention.ms : 5000\ncleanup.policy=compact,\\\n  delete\n",
                 "consumer.properties": f"auto.offset.reset=earliest\ngroup.id={first}-c\n"}
        for name, text in files.items():
            (Path(directory) / name).write_text(text)
        for line in SAME.strip().splitlines():
            line = line.replace("{t}", topic).replace("{u}", other).replace("{d}", directory)
            line, _, stdin = line.replace("{g}", first).replace("{h}", second).partition(" << ")
            stdin = stdin.replace("\\t", "\t").replace("\\r", "\r") + "\n" if stdin else ""
            try:
                same(node, *shlex.split(line), stdin=stdin, ordered=False)
            except AssertionError as error:
                different.append(str(error))
    assert different == [], "lines that differ"


def test_a_link_with_a_tools_name_is_that_tool(node):
    topic = create(node, "link", 1)
    with tempfile.TemporaryDirectory() as directory:
        link = Path(directory) / "kafka-topics.sh"
        link.symlink_to(install.ottla())
        out, errors, code = run([str(link), "--bootstrap-server", node.address, "--list"])
        assert code == 0, errors
        assert topic in out.split()
