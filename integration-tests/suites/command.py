"""The names of Kafka's tools that Ottla's command answers to, beside Kafka's own on the same broker.

Each comparison runs the same arguments through both and compares what scripts read: standard output,
and whether the exit code is 0. Kafka's tools run one after the other in one JVM.
"""

import os
import pty
import re
import select
import shlex
import shutil
import signal
import subprocess
import tempfile
import termios
import time
from pathlib import Path

from confluent_kafka import ShareConsumer
from harness.broker import Broker
from harness.report import Skip, expect, expect_in, fresh, run_scenarios, scenario, until
from harness.streams_member import StreamsMember
from harness.tools import run_in_jvm

# Its own: what is listed and described here nobody else has.
NODE = Broker()
OTTLA = shutil.which(os.environ.get("OTTLA_BIN", "ottla"))


def run(command, stdin="", seconds=90):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds)
    return done.stdout, done.stderr, done.returncode


def arguments(name, words):
    server = ["--bootstrap-server", NODE.address]
    # Its subcommand comes first.
    return [words[0], *server, *words[1:]] if name == "kafka-cluster" else [*server, *words]


def ours(name, *words, stdin=""):
    if OTTLA is None:
        raise Skip("OTTLA_BIN names no binary")
    return run([OTTLA, name, *arguments(name, [str(word) for word in words])], stdin)


def theirs(name, *words, stdin=""):
    code, out, errors = run_in_jvm(name, *arguments(name, [str(word) for word in words]), stdin=stdin)
    return out, errors, code


def lines(text, ordered):
    """Lines to compare, sorted where Kafka's tool prints a hash map."""
    rows = [settings_in_order(row) for row in text.splitlines()]
    return rows if ordered else sorted(rows)


def settings_in_order(row):
    """`Configs: b=1,a=2`: the order is the broker's."""
    head, mark, settings = row.partition("Configs: ")
    return head + mark + ",".join(sorted(settings.split(",")))


def same(name, *words, stdin="", ordered=True):
    """Runs both and compares. Returns Ottla's output."""
    got, errors, code = ours(name, *words, stdin=stdin)
    want, _, their_code = theirs(name, *words, stdin=stdin)
    expect(lines(got, ordered), lines(want, ordered), f"{name} {' '.join(map(str, words))}: {errors[-200:]}")
    expect(code == 0, their_code == 0, f"{name}: exit code {code}, Kafka's {their_code}; succeeded")
    return got


def twice(name, first, second):
    """A change that can be made only once: by one tool to `first`, by the other to `second`."""
    got, errors, code = ours(name, *first)
    want, _, their_code = theirs(name, *second)
    hide = [(word, f"<{n}>") for words in (first, second) for n, word in enumerate(words) if "it-" in str(word)]
    for word, mark in hide:
        got, want = got.replace(word, mark), want.replace(word, mark)
    expect(got, want, f"{name} {' '.join(map(str, first))}: {errors[-200:]}")
    expect((code, their_code), (0, 0), "exit codes")


def create(name, partitions=1, *more):
    topic = fresh(f"command-{name}")
    out, errors, code = ours("kafka-topics", "--create", "--topic", topic, "--partitions", partitions, *more)
    expect((out.splitlines()[-1], code), (f"Created topic {topic}.", 0), errors)
    return topic


def produce(topic, rows):
    out, errors, code = ours("kafka-console-producer", "--topic", topic, "--reader-property", "parse.key=true",
                             "--reader-property", "key.separator=:", stdin="".join(row + "\n" for row in rows))
    expect((out, code), ("", 0), errors)


@scenario
def topics_are_created_with_the_same_words():
    names = [(fresh(f"command-create-{n}"), fresh(f"command-create-k{n}")) for n in range(2)]
    for (first, second), more in zip(names, ([], ["--partitions", "3", "--config", "retention.ms=3600000"])):
        twice("kafka-topics", ["--create", "--topic", first, *more], ["--create", "--topic", second, *more])
    same("kafka-topics", "--create", "--topic", names[0][0])
    same("kafka-topics", "--create", "--topic", names[0][0], "--if-not-exists")
    same("kafka-topics", "--create", "--topic", fresh("command-bad"), "--config", "no.such=1")
    same("kafka-topics", "--create", "--topic", "ba d")


@scenario
def topics_are_listed_and_described():
    topic = create("describe", 3, "--config", "cleanup.policy=compact")
    expect_in(f"{topic}\n", same("kafka-topics", "--list"))
    expect_in("PartitionCount: 3", same("kafka-topics", "--describe", "--topic", topic))
    same("kafka-topics", "--list", "--topic", f"{topic[:-2]}.*", "--exclude-internal")
    same("kafka-topics", "--describe", "--topic", topic, "--unavailable-partitions")
    same("kafka-topics", "--describe", "--topic", topic, "--at-min-isr-partitions")
    same("kafka-topics", "--describe", "--topic", fresh("command-none"))
    same("kafka-topics", "--describe", "--topic", fresh("command-none"), "--if-exists")


@scenario
def topics_are_altered_and_deleted():
    topic = create("alter", 1)
    out, errors, code = ours("kafka-topics", "--alter", "--topic", topic, "--partitions", 4)
    expect((out, code), ("", 0), errors)
    expect_in("PartitionCount: 4", same("kafka-topics", "--describe", "--topic", topic))
    same("kafka-topics", "--alter", "--topic", topic, "--partitions", 2)
    out, errors, code = ours("kafka-topics", "--delete", "--topic", topic)
    expect((out, code), ("", 0), errors)
    until("deletion", lambda: topic not in ours("kafka-topics", "--list")[0].split())
    same("kafka-topics", "--delete", "--topic", topic)


@scenario
def console_tools_read_what_the_others_wrote():
    topic = create("console", 1)
    keyed = ["--reader-property", "parse.key=true", "--reader-property", "parse.headers=true"]
    for tool in (ours, theirs):
        rows = "h:1,g:2\tk1\tv1\nh:1\tk2\tv2\n"
        _, errors, code = tool("kafka-console-producer", "--topic", topic, "--compression-codec", "lz4", *keyed,
                               stdin=rows)
        expect(code, 0, errors)
    options = ["--topic", topic, "--from-beginning", "--max-messages", 4, "--timeout-ms", 20000]
    for name in ("key", "headers", "timestamp", "partition", "offset"):
        options += ["--formatter-property", f"print.{name}=true"]
    out = same("kafka-console-consumer", *options)
    expect(len(out.splitlines()), 4, "records")
    same("kafka-console-consumer", "--topic", topic, "--partition", 0, "--offset", 1, "--max-messages", 2)
    same("kafka-console-producer", "--topic", topic, "--reader-property", "parse.key=true", stdin="no separator\n")


@scenario
def groups_are_described_reset_and_deleted():
    topic, group = create("groups", 2), fresh("command-group")
    produce(topic, ["a:1", "b:2", "c:3", "d:4"])
    out, errors, code = ours("kafka-console-consumer", "--topic", topic, "--group", group, "--from-beginning",
                             "--max-messages", 3, "--timeout-ms", 20000)
    expect((len(out.splitlines()), code), (3, 0), errors)
    tool = "kafka-consumer-groups"
    expect_in(group, same(tool, "--list", ordered=False))
    same(tool, "--list", "--state", ordered=False)
    of = ["--describe", "--group", group]
    for more in ([], ["--offsets", "--verbose"], ["--state"], ["--members"], ["--members", "--verbose"]):
        same(tool, *of, *more, ordered=False)
    where = ["--group", group, "--topic", topic, "--reset-offsets"]
    for more in (["--to-earliest", "--dry-run"], ["--to-latest", "--execute"], ["--shift-by", "-1", "--dry-run"],
                 ["--to-offset", "100", "--dry-run"], ["--to-datetime", "2020-01-01T00:00:00.000", "--dry-run"],
                 ["--to-current", "--export", "--dry-run"]):
        same(tool, *where, *more, ordered=False)
    same(tool, "--describe", "--group", fresh("command-none"))
    same(tool, "--delete-offsets", "--group", group, "--topic", f"{topic}:0")
    out, errors, code = ours(tool, "--delete", "--group", group)
    expect((out, code), (f"Deletion of requested consumer groups ('{group}') was successful.\n", 0), errors)


def accept(topic, group, count):
    """A member of a share group takes so many records and is done with them."""
    settings = {"bootstrap.servers": NODE.address, "group.id": group, "share.acknowledgement.mode": "explicit"}
    taken, end = 0, time.monotonic() + 30
    with ShareConsumer(settings) as member:
        member.subscribe([topic])
        while taken < count and time.monotonic() < end:
            for message in member.poll(1):
                member.acknowledge(message)
                taken += 1
            member.commit_sync()
    return taken


@scenario
def a_share_group_is_moved():
    topic, group = create("shared", 1), fresh("command-share")
    ours("kafka-console-producer", "--topic", topic, stdin="".join(f"{n}\n" for n in range(10)))
    ours("kafka-configs", "--alter", "--entity-type", "groups", "--entity-name", group, "--add-config",
         "share.auto.offset.reset=earliest")
    expect(accept(topic, group, 10), 10, "first")
    tool = [OTTLA, "share-group", "-b", NODE.address]
    expect_in(f"Group {group}: Empty, total lag 0", run([*tool, "lag", group])[0])
    expect_in("Offsets were reset.", run([*tool, "reset", group, "--to", "offset:4", "--execute"])[0])
    expect_in(f"Group {group}: Empty, total lag 6", run([*tool, "lag", group])[0])
    expect(accept(topic, group, 6), 6, "once more")
    listed = run([*tool, "list", "--type", "share"])[0].splitlines()
    expect([row.split()[0] for row in listed], ["GROUP", group], "share groups")


@scenario
def a_group_with_a_member_is_described():
    topic, group = create("member", 2), fresh("command-member")
    tool, of = "kafka-consumer-groups", ["--describe", "--group", group]
    member = subprocess.Popen([OTTLA or "ottla", "kafka-console-consumer", "--bootstrap-server", NODE.address, "--topic",
                               topic, "--group", group], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    try:
        until("a stable group", lambda: "Stable" in ours(tool, *of, "--state")[0])
        until("commits", lambda: committed(ours(tool, *of)[0], topic) == ["0", "0"])
        for more in ([], ["--members"], ["--members", "--verbose"], ["--state"]):
            same(tool, *of, *more, ordered=False)
        same(tool, "--delete", "--group", group)
        same(tool, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    finally:
        member.terminate()
    errors = member.communicate(timeout=30)[1]
    expect(member.returncode, 143, f"exit code after SIGTERM; {errors}")
    until("an empty group", lambda: "Empty" in ours(tool, *of, "--state")[0], seconds=10)


def all_same(commands, **names):
    """Compares every line, and reports all that differ."""
    different = []
    for line in commands.format(**names).strip().splitlines():
        try:
            same(*shlex.split(line), ordered=False)
        except AssertionError as error:
            different.append(str(error))
    expect(different, [], "lines that differ")


def share_group(name):
    """A share group that starts at the earliest offset."""
    group = fresh(f"command-{name}")
    ours("kafka-configs", "--alter", "--entity-type", "groups", "--entity-name", group, "--add-config",
         "share.auto.offset.reset=earliest")
    return group


@scenario
def share_consumers_release_reject_and_accept():
    topic, group = create("share-consumer", 1), share_group("share-consumer")
    produce(topic, ["a:1", "b:2", "c:3"])
    words = ["kafka-console-share-consumer", "--topic", topic, "--group", group, "--timeout-ms", 30000, "--max-messages", 1,
             "--command-property", "share.acquire.mode=record_limit", "--command-property", "max.poll.records=1",
             "--formatter-property", "print.delivery=true", "--formatter-property", "print.offset=true"]
    for tool, more, want in ((ours, ["--release"], "Offset:0\tDelivery:1\t1\n"), (ours, ["--reject"], "Offset:0\tDelivery:2\t1\n"),
                             (ours, [], "Offset:1\tDelivery:1\t2\n"), (theirs, [], "Offset:2\tDelivery:1\t3\n")):
        out, errors, code = tool(*words, *more)
        expect((out, code), (want, 0), errors)
        expect_in("Processed a total of 1 messages", errors)


# {s} is a share group and {k} a streams group, both with a member; {c} is a consumer group. All read {t}.
ACTIVE_GROUPS = """
kafka-groups --list
kafka-share-groups --list --state stable
kafka-share-groups --describe --group {s} --verbose
kafka-share-groups --describe --group {s} --members --verbose
kafka-share-groups --describe --group {s} --state --verbose
kafka-share-groups --reset-offsets --group {s} --all-topics --to-latest --execute
kafka-share-groups --delete-offsets --group {s} --topic {t}
kafka-share-groups --delete --group {s} --group {k} --group {c}
kafka-streams-groups --list --state
kafka-streams-groups --describe --all-groups
kafka-streams-groups --describe --group {k} --verbose
kafka-streams-groups --describe --group {k} --members
kafka-streams-groups --describe --group {k} --members --verbose
kafka-streams-groups --describe --group {k} --state --verbose
kafka-streams-groups --describe --group {k} --topology
kafka-streams-groups --reset-offsets --group {k} --all-input-topics --to-latest --execute
kafka-streams-groups --delete --group {s} --group {k} --group {c}
"""
# The same groups without members.
EMPTY_GROUPS = """
kafka-consumer-groups --list --type
kafka-consumer-groups --describe --all-groups
kafka-consumer-groups --describe --group {s}
kafka-consumer-groups --reset-offsets --all-groups --topic {t} --to-earliest --dry-run
kafka-consumer-groups --reset-offsets --group {s} --all-topics --to-earliest --execute
kafka-consumer-groups --reset-offsets --group {s} --topic {t}:0 --to-earliest --execute
kafka-consumer-groups --delete-offsets --group {s} --topic {t}
kafka-share-groups --describe --group {c}
kafka-share-groups --describe --all-groups --state
kafka-share-groups --reset-offsets --group {c} --topic {t}:0 --to-earliest --execute
kafka-share-groups --reset-offsets --group {s} --topic {t}:7 --to-earliest --dry-run
kafka-share-groups --reset-offsets --group {s} --topic {t} --to-earliest
kafka-share-groups --reset-offsets --group {s} --topic {t}:0 --to-offset 1 --execute
kafka-share-groups --reset-offsets --group {s} --all-topics --to-current --dry-run --export
kafka-share-groups --describe --group {s}
kafka-share-groups --delete-offsets --group {c} --topic {t}
kafka-share-groups --delete-offsets --group {s} --topic no-such
kafka-streams-groups --describe --group {c}
kafka-streams-groups --describe --group {k}
kafka-streams-groups --describe --group {k} --state
kafka-streams-groups --reset-offsets --group {c} --all-input-topics --to-earliest --execute
kafka-streams-groups --reset-offsets --group {s} --input-topic {t} --to-earliest --execute
kafka-streams-groups --reset-offsets --group {k} --input-topic {t}:0 --to-offset 1 --execute
kafka-streams-groups --reset-offsets --group {k} --all-input-topics --shift-by -1 --dry-run --export
kafka-streams-groups --delete-offsets --group {k} --input-topic {t}:0
"""


@scenario
def each_group_tool_handles_its_own_type():
    topic, share, streams, consumer = create("types", 2), share_group("types-s"), fresh("command-types-k"), fresh("command-types-c")
    names, changelog = {"t": topic, "s": share, "k": streams, "c": consumer}, f"{streams}-counts-changelog"
    produce(topic, ["a:1", "b:2", "c:3", "d:4"])
    for group in (consumer, streams):
        ours("kafka-consumer-groups", "--reset-offsets", "--group", group, "--topic", topic, "--to-latest", "--execute")
    app = StreamsMember(NODE, streams, topic, changelog)
    member = subprocess.Popen([OTTLA, "kafka-console-share-consumer", "--bootstrap-server", NODE.address, "--topic", topic,
                               "--group", share], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        until("tasks", lambda: app.heartbeat() == 0 and "ACTIVE" in ours("kafka-streams-groups", "--describe", "--group", streams,
                                                                         "--members")[0])
        until("no lag", lambda: [row.split()[-1] for row in ours("kafka-share-groups", "--describe", "--group", share)[0].splitlines()
                                 if topic in row.split()] == ["0", "0"])
        expect(app.heartbeat(), 0, "heartbeat")
        all_same(ACTIVE_GROUPS, **names)
    finally:
        member.terminate()
    out, errors = member.communicate(timeout=60)
    expect((sorted(out.split()), member.returncode), (["1", "2", "3", "4"], 143), errors)
    expect(app.leave(), 0, "leave")
    all_same(EMPTY_GROUPS, **names)
    expect_in("Successful", ours("kafka-share-groups", "--delete-offsets", "--group", share, "--topic", topic)[0])
    expect_in("has no offset information", same("kafka-share-groups", "--describe", "--group", share))
    expect_in("Successful", ours("kafka-streams-groups", "--delete-offsets", "--group", streams, "--all-input-topics")[0])
    expect_in(changelog, ours("kafka-topics", "--list")[0])
    ours("kafka-streams-groups", "--delete", "--all-groups", "--delete-all-internal-topics")
    expect(changelog in ours("kafka-topics", "--list")[0], False, "the changelog topic exists")
    ours("kafka-consumer-groups", "--delete", "--all-groups")
    left = same("kafka-groups", "--list", ordered=False)
    expect([group in left for group in (share, streams, consumer)], [True, False, False], "groups that are left")
    expect_in("was successful", ours("kafka-share-groups", "--delete", "--group", share)[0])


@scenario
def top_takes_keys_follows_the_size_and_restores_the_terminal():
    topic = create("top", 1)
    for key, code in ((b"q", 0), (b"\x03", 130)):
        keyboard, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (24, 80))
        mode, seen = termios.tcgetattr(terminal), bytearray()
        top = subprocess.Popen([OTTLA, "top", "--admin", f"{NODE.host}:{NODE.admin_port}"], stdin=terminal, stdout=terminal,
                               env={**os.environ, "TERM": "xterm"})

        def shows(text):
            while select.select([keyboard], [], [], 0)[0]:
                seen.extend(os.read(keyboard, 65536))
            return text.encode() in seen

        try:
            until("the footer", lambda: shows("\x1b[24;1H") and shows("q quit"))
            expect((shows("\x1b[25;1H"), shows("\n")), (False, False), "output below the last line")
            termios.tcsetwinsize(terminal, (90, 200))
            top.send_signal(signal.SIGWINCH)
            os.write(keyboard, b"3")
            until("the topics on the larger screen", lambda: shows("\x1b[90;1H") and shows(topic))
            os.write(keyboard, key)
            until("the normal screen", lambda: shows("\x1b[?1049l"))
            expect((top.wait(30), termios.tcgetattr(terminal)), (code, mode), "exit code and terminal mode")
        finally:
            top.kill()
            top.wait()
            os.close(keyboard)
            os.close(terminal)


def committed(text, topic):
    """The committed offsets of a topic's partitions as `--describe` prints them."""
    return [row.split()[3] for row in text.splitlines() if topic in row]


@scenario
def settings_are_described_and_altered():
    topic = create("configs", 1)
    where = ["--entity-type", "topics", "--entity-name", topic]
    same("kafka-configs", *where, "--alter", "--add-config", "retention.ms=7200000,cleanup.policy=[compact,delete]")
    expect_in("  cleanup.policy=compact,delete sensitive=false", same("kafka-configs", *where, "--describe"))
    same("kafka-configs", "--topic", topic, "--alter", "--delete-config", "retention.ms")
    same("kafka-configs", "--topic", topic, "--describe")
    same("kafka-configs", "--entity-type", "brokers", "--entity-name", 1, "--describe")
    same("kafka-configs", "--entity-type", "brokers", "--entity-default", "--describe")
    same("kafka-configs", "--entity-type", "topics", "--entity-name", fresh("command-none"), "--describe")
    for tool in (ours, theirs):
        _, errors, code = tool("kafka-configs", *where, "--alter", "--add-config", "no.such=1")
        expect(code, 1, "exit code")
        expect_in("org.apache.kafka.common.errors.InvalidConfigurationException: ", errors)


@scenario
def quotas_are_described_and_altered():
    user = fresh("command-user")
    where = ["--entity-type", "users", "--entity-name", user]
    same("kafka-configs", *where, "--alter", "--add-config", "producer_byte_rate=1024,consumer_byte_rate=2048")
    described = until("quotas", lambda: ours("kafka-configs", *where, "--describe")[0])
    expect_in(f"Quota configs for user-principal '{user}' are", described)
    same("kafka-configs", *where, "--describe")
    out, errors, code = ours("kafka-configs", *where, "--alter", "--delete-config", "producer_byte_rate,consumer_byte_rate")
    expect((out, code), (f"Completed updating config for user {user}.\n", 0), errors)


@scenario
def scram_users_are_described_and_altered():
    user = fresh("command-scram")
    where = ["--entity-type", "users", "--entity-name", user]
    same("kafka-configs", *where, "--alter", "--add-config", "SCRAM-SHA-256=[iterations=4096,password=secret]")
    until("the user", lambda: ours("kafka-configs", *where, "--describe")[0])
    expect_in("SCRAM-SHA-256=iterations=4096", same("kafka-configs", *where, "--describe"))
    out, errors, code = ours("kafka-configs", *where, "--alter", "--delete-config", "SCRAM-SHA-256")
    expect((out, code), (f"Completed updating config for user {user}.\n", 0), errors)


@scenario
def the_cluster_and_its_versions():
    expect_in("Cluster ID: ", same("kafka-cluster", "cluster-id"))
    same("kafka-cluster", "list-endpoints")
    same("kafka-cluster", "list-endpoints", "--include-fenced-brokers")
    # Which version is usable is each client's own matter, and so are APIs newer than Kafka's tools.
    usable = re.compile(r" \[usable: \d+\]|UNKNOWN|[A-Za-z]+(?=\(\d+\): )")
    text = [set(usable.sub("", part(tool, "kafka-broker-api-versions")).split("\n")) for tool in (ours, theirs)]
    newer = {row for row in text[0] - text[1] if row.endswith(": UNSUPPORTED")}
    expect(sorted(text[0] - newer), sorted(text[1]), "versions")
    expect(len(newer) <= 1, True, f"APIs that the broker lacks and Kafka's tools do not know: {newer}")
    expect_in("Produce(0): 0 to 13 [usable: 13]\n", part(ours, "kafka-broker-api-versions"))


def part(tool, name):
    out, errors, code = tool(name)
    expect(code, 0, errors)
    return out.replace(",\n", "\n")


@scenario
def mistakes_have_the_same_exit_code():
    for name, *words in (("kafka-topics",), ("kafka-topics", "--list", "--describe"), ("kafka-topics", "--create"),
                         ("kafka-topics", "--nonsense"), ("kafka-consumer-groups",),
                         ("kafka-consumer-groups", "--describe"), ("kafka-configs",),
                         ("kafka-configs", "--entity-type", "foo", "--describe"), ("kafka-console-consumer",),
                         ("kafka-console-producer",)):
        code, their_code = ours(name, *words)[2], theirs(name, *words)[2]
        expect(code, their_code, f"{name} {' '.join(words)}: exit code")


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
kafka-consumer-groups --reset-offsets --group none --from-file {d}/groups.csv --dry-run
kafka-consumer-groups --reset-offsets --group {g} --from-file {d}/trailing.csv --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration PT0.5S --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration p1dt0,5s --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --by-duration PT-1H --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-datetime 2020-01-01T00:00:00.000+0200 --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-offset -5 --dry-run
kafka-consumer-groups --reset-offsets --group {g} --topic {t} --to-offset x --dry-run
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
kafka-consumer-groups --list --timeout x
kafka-consumer-groups --delete-offsets --group {h} --topic {u} --topic none
kafka-consumer-groups --delete-offsets --group none --topic {t}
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


@scenario
def options_mean_the_same():
    topic, other = create("options", 2), create("options-other", 1)
    first, second = fresh("command-options-g"), fresh("command-options-h")
    produce(topic, ["a:1", "b:2", "c:3", "d:4"])
    for group in (first, second):
        out, errors, code = ours("kafka-consumer-groups", "--reset-offsets", "--group", group, "--topic", topic,
                                 "--to-latest", "--execute")
        expect((group in out, code), (True, 0), errors)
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
                same(*shlex.split(line), stdin=stdin, ordered=False)
            except AssertionError as error:
                different.append(str(error))
    expect(different, [], "lines that differ")


@scenario
def a_link_with_a_tools_name_is_that_tool():
    if OTTLA is None:
        raise Skip("OTTLA_BIN names no binary")
    topic = create("link", 1)
    with tempfile.TemporaryDirectory() as directory:
        link = Path(directory) / "kafka-topics.sh"
        link.symlink_to(OTTLA)
        out, errors, code = run([str(link), "--bootstrap-server", NODE.address, "--list"])
        expect(code, 0, errors)
        expect_in(topic, out.split())


@scenario
def a_directory_is_formatted_as_kafkas_tool_formats_it():
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory) / "server.properties"
        config.write_text(f"process.roles=broker,controller\nnode.id=1\nlog.dirs={directory}/data\n"
                          "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:9093\n"
                          "advertised.listeners=PLAINTEXT://localhost:9092\n"
                          "controller.listener.names=CONTROLLER\n"
                          "controller.quorum.bootstrap.servers=127.0.0.1:9093\n")
        tool = [OTTLA, "kafka-storage"]
        out, _, code = run([*tool, "info", "-c", str(config)])
        expect((out, code), (f"Found problem:\n  {directory}/data does not exist\n\n", 1))
        format_it = [*tool, "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(config), "--standalone"]
        out, errors, code = run(format_it)
        expect(code, 0, errors)
        expect_in(f"Formatting dynamic metadata voter directory {directory}/data with metadata.version 4.4-IV2.", out)
        expect(run(format_it)[2], 1, "exit code of a second time")
        out, errors, code = run([*format_it, "--ignore-formatted"])
        expect((out, code), ("All of the log directories are already formatted.\n", 0), errors)
        out, errors, code = run([*tool, "info", "-c", str(config)])
        expect(code, 0, errors)
        expect_in("Found metadata: {cluster.id=MkU3OEVBNTcwNTJENDM2Qg, directory.id=", out)
        expect(len(run([*tool, "random-uuid"])[0].strip()), 22, "characters")


@scenario
def controllers_of_a_new_quorum_are_formatted_with_one_list():
    ids = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A"]
    controllers = ",".join(f"{node}@127.0.0.1:{9092 + node}:{directory}" for node, directory in enumerate(ids, 1))
    with tempfile.TemporaryDirectory() as directory:
        def format_node(node, *options):
            config = Path(directory) / f"{node}.properties"
            config.write_text(f"process.roles=controller\nnode.id={node}\nlog.dirs={directory}/{node}\n"
                              f"listeners=CONTROLLER://127.0.0.1:{9092 + node}\ncontroller.listener.names=CONTROLLER\n"
                              "controller.quorum.bootstrap.servers=127.0.0.1:9093\n")
            return run([OTTLA, "kafka-storage", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(config), *options])

        for node, own in enumerate(ids, 1):
            out, errors, code = format_node(node, "-I", controllers)
            expect(code, 0, errors)
            expect_in(f"Formatting dynamic metadata voter directory {directory}/{node} with", out)
            expect_in(f"directory.id={own}\n", Path(directory, str(node), "meta.properties").read_text())
        out, errors, code = format_node(3, "-N")
        expect(code, 0, errors)
        expect_in(f"Formatting metadata directory {directory}/3 with", out)
        out, errors, code = format_node(4, "-N", "-s")
        expect(code, 1)
        expect_in("argument --standalone/-s: not allowed with argument --no-initial-controllers/-N", errors)


if __name__ == "__main__":
    NODE.start()
    try:
        run_scenarios()
    finally:
        NODE.stop()
        NODE.remove()
