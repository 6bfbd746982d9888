"""`ottla topic redrive` with the dead letters of share groups, Connect and Spring. With `--kind kafka`, Apache Kafka is the broker."""

import os
import pty
import random
import struct
import subprocess
import time
from collections import Counter

import pytest
from confluent_kafka import AcknowledgeType, Producer

from harness import install
from harness.admin import create_topic
from harness.broker import Broker
from harness.queues.share_queue import Queue, ottla, produce, read
from harness.waiting import until

pytestmark = pytest.mark.tier("system")

COUNT = "ottla.redrive.count"
COPIES = {"errors.deadletterqueue.copy.record.enable": "true"}
HEADERS = [("trace", b"\xff\x00"), ("trace", b""), ("none", None)]


@pytest.fixture(scope="module")
def bootstrap():
    # Some records are dated 1970, so a time limit would delete them.
    return Broker(settings={"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1",
                            "log.retention.ms": "-1",
                            "group.share.heartbeat.interval.ms": "500", "group.share.min.heartbeat.interval.ms": "500"}).start().address


def connect_letter(origin, value, partition=0, **fields):
    headers = [("__connect.errors.topic", origin), ("__connect.errors.partition", str(partition)), ("__connect.errors.stage", "TASK_PUT")]
    return {"value": value, "headers": [*HEADERS, *headers], "partition": 0, **fields}


def redrive(bootstrap, *words, code=0):
    return ottla(bootstrap, "topic", "redrive", *words, code=code)


def command(bootstrap, *words):
    return [install.ottla(), "topic", "redrive", *words, "-b", bootstrap]


def values(bootstrap, topic):
    return [record["value"] for record in read(bootstrap, topic)]


def content(record):
    return record["partition"], record["key"], record["value"], record["headers"]


@pytest.mark.parametrize("settings", [{}, COPIES], ids=["references", "copies"])
def test_a_share_groups_records_return_with_their_bytes_and_count_their_redrives(bootstrap, settings):
    queue = Queue(bootstrap, f"jobs-{len(settings)}", settings, 3)
    produce(bootstrap, queue.topic, [{"partition": 2, "key": b"\x00k", "value": b"\xfe", "headers": HEADERS, "timestamp": 1000},
                                     {"partition": 1, "key": b"gone", "value": None}, {"partition": 0, "value": b""}])
    originals = read(bootstrap, queue.topic)
    for count in (b"1", b"2"):
        queue.reject(3)
        started = time.time() * 1000
        report, _ = redrive(bootstrap, queue.dead_letters, "--confirm", queue.topic)
        assert (report["written"], report["groups"], report["groups_complete"]) == (3, {queue.topic: [queue.group]}, True)
        copies = [record for record in read(bootstrap, queue.topic) if record["offset"] == int(count)]
        assert [content(copy) for copy in copies] == [content({**it, "headers": [*it["headers"], (COUNT, count)]}) for it in originals]
        assert min(copy["timestamp"] for copy in copies) >= started - 1
    assert redrive(bootstrap, queue.dead_letters, "--confirm", queue.topic)[0]["written"] == 0


@pytest.mark.ottla_only("the internal dead-letter topic")
def test_the_internal_topic_has_one_progress_for_each_group_and_origin(bootstrap):
    internal = "__share_group_dead_letters"
    settings = {"errors.deadletterqueue.topic.name": "", "share.delivery.count.limit": "2"}
    first, second = Queue(bootstrap, "exhausted-a", settings), Queue(bootstrap, "exhausted-b", settings)

    def exhaust(queue, pointers):
        produce(bootstrap, queue.topic, [{"value": b"task"}])
        released = []
        queue.work(lambda task: released.append(task) or AcknowledgeType.RELEASE, lambda: len(released) == 2)
        until("the internal topic", lambda: internal in str(ottla(bootstrap, "topic", "list", "--internal")))
        until("the pointer", lambda: len(read(bootstrap, internal)) == pointers)

    for pointers, queue in enumerate([first, second, first], 1):
        exhaust(queue, pointers)
    assert "needs --confirm" in redrive(bootstrap, internal, "--group", first.group, code=2)[1]
    runs = [(first, second, 0), (first, first, 2), (second, second, 1), (first, first, 0)]
    for group, origin, written in runs:
        assert redrive(bootstrap, internal, "--group", group.group, "--confirm", origin.topic)[0]["written"] == written


def test_without_the_original_a_copy_lacks_its_headers_and_a_reference_fails(bootstrap):
    copies, references = Queue(bootstrap, "copied", COPIES), Queue(bootstrap, "referenced", {})
    for queue in (copies, references):
        produce(bootstrap, queue.topic, [{"key": b"k", "value": value, "headers": HEADERS} for value in (b"old", b"new")])
        queue.reject(2)
        ottla(bootstrap, "topic", "trim-prefix", queue.topic, "--offset", 1, "--execute")
    _, errors = redrive(bootstrap, copies.dead_letters, "--confirm", copies.topic, "--where", "header.a != b", code=1)
    assert "needs the application's headers" in errors
    for words in ["--dry-run"], []:
        report, errors = redrive(bootstrap, copies.dead_letters, "--confirm", copies.topic, *words, code=1)
        assert (report["written"], "--allow-loss" in errors, "--skip 0:0" in errors) == (0, True, True)
    report, errors = redrive(bootstrap, copies.dead_letters, "--confirm", copies.topic, "--allow-loss")
    assert (report["written"], report["without_headers"], "lacks the application's headers" in errors) == (2, 1, True)
    assert [(it["value"], len(it["headers"])) for it in read(bootstrap, copies.topic)] == [(b"new", 3), (b"old", 1), (b"new", 4)]
    report, errors = redrive(bootstrap, references.dead_letters, "--confirm", references.topic, code=1)
    assert (report["written"], "is gone" in errors, "--skip 0:0" in errors) == (0, True, True)
    redrive(bootstrap, references.dead_letters, "--confirm", references.topic, "--skip", "0:0")
    assert values(bootstrap, references.topic) == [b"new", b"new"]


def test_a_record_of_a_recreated_topic_is_not_taken_for_the_original(bootstrap):
    origin, letters = create_topic(bootstrap, "recreated"), create_topic(bootstrap, "recreated.dead")
    produce(bootstrap, origin, [{"value": b"unrelated"}])
    headers = {"__dlq.errors.topic": origin, "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
    earlier = int(time.time() * 1000) - 60_000
    produce(bootstrap, letters, [{"value": b"copied", "headers": headers}, {"headers": headers, "timestamp": earlier}])
    report, errors = redrive(bootstrap, letters, "--confirm", origin, "--allow-loss", code=1)
    assert (report["without_headers"], "may have been recreated" in errors) == (1, True)
    redrive(bootstrap, letters, "--confirm", origin, "--trust-offsets")
    assert values(bootstrap, origin) == [b"unrelated", b"copied", b"unrelated"]


def test_a_recreated_topic_with_older_timestamps_is_noticed_by_the_groups_state(bootstrap):
    queue = Queue(bootstrap, "refilled", {})
    produce(bootstrap, queue.topic, [{"value": b"failed"}])
    queue.reject(1)
    ottla(bootstrap, "topic", "delete", queue.topic)
    ottla(bootstrap, "topic", "create", queue.topic, "-p", 1)
    produce(bootstrap, queue.topic, [{"value": b"unrelated", "timestamp": 1000}])
    _, errors = redrive(bootstrap, queue.dead_letters, "--confirm", queue.topic, code=1)
    assert ("may have been recreated" in errors, values(bootstrap, queue.topic)) == (True, [b"unrelated"])


def test_markers_are_passed_over_and_aborted_originals_fail_as_one_range(bootstrap):
    origin, letters = create_topic(bootstrap, "rolled-back"), create_topic(bootstrap, "rolled-back.dead")
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": origin})
    producer.init_transactions(60)
    for sent, end in [([b"good"], producer.commit_transaction), ([b"bad"] * 3, producer.abort_transaction), ([b"open"], None)]:
        producer.begin_transaction()
        for value in sent:
            producer.produce(origin, value)
        producer.flush(30)
        if end:
            end(30)
    position = {"__dlq.errors.topic": origin, "__dlq.errors.partition": "0"}
    produce(bootstrap, letters, [{"headers": {**position, "__dlq.errors.offset": str(offset)}} for offset in range(7)])
    report, errors = redrive(bootstrap, letters, "--confirm", origin, "--dry-run", code=1)
    assert (report["written"], report["markers"], "aborted transaction" in errors, "--skip 0:2-4 " in errors) == (1, 1, True, True)
    report, errors = redrive(bootstrap, letters, "--confirm", origin, "--skip", "0:2-4", code=1)
    assert (report["written"], report["markers"], "may still be aborted" in errors) == (1, 2, True)
    producer.commit_transaction(30)
    until("the commit marker", lambda: values(bootstrap, origin).count(b"open"))
    assert redrive(bootstrap, letters, "--confirm", origin)[0]["written"] == 1


@pytest.mark.ottla_only("a mirror topic, which has gaps for aborted records")
def test_the_copy_of_an_original_in_a_gap_needs_consent(bootstrap):
    source = Broker().start().address
    origin, letters = create_topic(source, "gapped"), create_topic(bootstrap, "gapped.dead")
    producer = Producer({"bootstrap.servers": source, "transactional.id": origin})
    producer.init_transactions(60)
    for value, end in [(b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce(origin, value)
        producer.flush(30)
        end(30)
    with subprocess.Popen([install.ottla(), "mirror", "run", origin, "--from", source, "-b", bootstrap]) as mirror:
        try:
            until("the copy", lambda: origin in str(ottla(bootstrap, "topic", "list")) and values(bootstrap, origin))
        finally:
            mirror.terminate()
    ottla(bootstrap, "mirror", "promote", origin, "--force")
    letter = connect_letter(origin, b"aborted")
    produce(bootstrap, letters, [{**letter, "headers": [*letter["headers"], ("__connect.errors.offset", "0")]}])
    report, errors = redrive(bootstrap, letters, "--confirm", origin, code=1)
    assert (report["written"], "may be an aborted one" in errors) == (0, True)
    assert redrive(bootstrap, letters, "--confirm", origin, "--allow-loss")[0]["written"] == 1


def test_a_run_repeats_what_another_has_written_only_with_its_option(bootstrap):
    origin, letters = create_topic(bootstrap, "repeated"), create_topic(bootstrap, "repeated.dead")
    produce(bootstrap, letters, [connect_letter(origin, b"a"), connect_letter(origin, b"b"), {"value": b"c"}])
    assert redrive(bootstrap, letters, "--confirm", origin, "--where", "value = none")[0]["written"] == 0
    assert redrive(bootstrap, letters, "--confirm", origin, code=1)[0]["written"] == 2
    for words in [], ["--dry-run"], ["--group-prefix", "other-"]:
        _, errors = redrive(bootstrap, letters, "--to", origin, *words, code=1)
        assert "--skip 0:0-1;" in errors and "--allow-repeats" in errors
    redrive(bootstrap, letters, "--to", origin, "--skip", "0:0-1")
    assert values(bootstrap, origin) == [b"a", b"b", b"c"]


def test_the_advised_skip_leaves_out_only_what_filtered_runs_have_written(bootstrap):
    origin, letters = create_topic(bootstrap, "scattered"), create_topic(bootstrap, "scattered.dead")
    produce(bootstrap, letters, [connect_letter(origin, b"%d" % n, key=key.encode()) for n, key in enumerate("aabcab")])
    for key in "ac":
        redrive(bootstrap, letters, "--confirm", origin, "--where", f"key = {key}")
    _, errors = redrive(bootstrap, letters, "--confirm", origin, code=1)
    redrive(bootstrap, letters, "--confirm", origin, "--skip", errors.split("--skip ")[1].split(";")[0])
    assert values(bootstrap, origin) == [b"0", b"1", b"4", b"3", b"2", b"5"]


def test_a_streams_dead_letter_is_completed_and_a_filter_needs_no_excluded_origin(bootstrap):
    origin, letters = create_topic(bootstrap, "streams"), create_topic(bootstrap, "streams.dead")
    produce(bootstrap, origin, [{"key": b"k", "value": b"v", "headers": HEADERS}])
    position = {"__streams.errors.partition": "0", "__streams.errors.offset": "0"}
    produce(bootstrap, letters, [{"headers": {"__streams.errors.topic": topic, **position}} for topic in ("unconfirmed", origin)])
    redrive(bootstrap, letters, "--confirm", origin, "--where", f"value = v and header.__streams.errors.topic = {origin}")
    assert [content(it) for it in read(bootstrap, origin)][1:] == [(0, b"k", b"v", [*HEADERS, (COUNT, b"1")])]


def test_a_filter_sees_the_original_and_has_its_own_progress(bootstrap):
    queue = Queue(bootstrap, "filtered", {})
    produce(bootstrap, queue.topic, [{"value": b'{"n":%d}' % n, "headers": {"tenant": "ab"[n % 2]}} for n in range(6)])
    queue.reject(6)
    run = [queue.dead_letters, "--confirm", queue.topic, "--where"]
    for words, written in [(["header.tenant = a", "--dry-run"], 3), (["header.tenant = a", "-n", 2], 2), (["header.tenant = a"], 1),
                           (["header.tenant = a"], 0), (["value.n >= 4", "--allow-repeats"], 2)]:
        assert redrive(bootstrap, *run, *words)[0]["written"] == written, words
    assert values(bootstrap, queue.topic)[6:] == [b'{"n":%d}' % n for n in (0, 2, 4, 4, 5)]


def test_springs_records_keep_their_partition_in_the_origin_and_follow_their_key_elsewhere(bootstrap):
    origin, other, control = (create_topic(bootstrap, name, 5) for name in ("spring", "elsewhere", "control"))
    letters, keys = create_topic(bootstrap, "spring-dlt"), [b"key %d" % n for n in range(20)]
    headers = [("kafka_dlt-original-topic", origin), ("kafka_dlt-original-partition", struct.pack(">i", 4)),
               ("kafka_dlt-exception-message", "x")]
    produce(bootstrap, letters, [{"key": key, "value": b"v", "headers": [*headers, *HEADERS]} for key in keys])
    assert "Spring's copy" in redrive(bootstrap, letters, "--confirm", origin, code=1)[1]
    redrive(bootstrap, letters, "--confirm", origin, "--allow-loss")
    assert [content(it) for it in read(bootstrap, origin)] == [(4, key, b"v", [*HEADERS, (COUNT, b"1")]) for key in keys]
    redrive(bootstrap, letters, "--confirm", origin, "--to", other, "--allow-repeats", "--allow-loss")
    producer = Producer({"bootstrap.servers": bootstrap, "partitioner": "murmur2_random"})
    for key in keys:
        producer.produce(control, b"v", key)
    assert producer.flush(30) == 0
    assert [content(it)[:2] for it in read(bootstrap, other)] == [content(it)[:2] for it in read(bootstrap, control)]


@pytest.mark.parametrize("forgery", ["unconfirmed", "internal", "partition", "none"])
def test_a_forged_origin_stops_only_its_partition(bootstrap, forgery):
    origin, victim = create_topic(bootstrap, f"{forgery}-origin"), create_topic(bootstrap, f"{forgery}-victim")
    letters = create_topic(bootstrap, f"{forgery}.dead", 2)
    forged, reason = {"unconfirmed": (connect_letter(victim, b"x"), "not confirmed"),
                      "internal": (connect_letter("__consumer_offsets", b"x"), "internal topic"),
                      "partition": (connect_letter(origin, b"x", 7), "partition 7"),
                      "none": ({"value": b"x", "partition": 0}, "no origin")}[forgery]
    produce(bootstrap, letters, [connect_letter(origin, b"a"), forged, connect_letter(origin, b"c"),
                                 {**connect_letter(origin, b"b"), "partition": 1}])
    run = [letters, "--confirm", f"{origin},__consumer_offsets"]
    for words, written in (["--dry-run"], 2), ([], 2), ([], 0):
        report, _ = redrive(bootstrap, *run, *words, code=1)
        failures = [(it["partition"], it["offset"], reason in it["reason"]) for it in report["failures"]]
        assert (report["written"], failures) == (written, [(0, 1, True)])
    redrive(bootstrap, *run, "--skip", "0:1")
    assert (values(bootstrap, origin), values(bootstrap, victim)) == ([b"a", b"b", b"c"], [])


def test_the_prompt_confirms_only_the_names_that_the_user_types(bootstrap):
    origin, victim, letters = (create_topic(bootstrap, name) for name in ("typed", "untyped", "typed.dead"))
    produce(bootstrap, letters, [connect_letter(origin, b"a"), connect_letter(victim, b"b")])
    for typed, written in [("yes", []), (origin, [b"a"])]:
        keyboard, terminal = pty.openpty()
        os.write(keyboard, f"{typed}\n".encode())
        done = subprocess.run(command(bootstrap, letters), stdin=terminal, capture_output=True, timeout=60)
        os.close(keyboard)
        os.close(terminal)
        assert (done.returncode, values(bootstrap, origin), values(bootstrap, victim)) == (1, written, []), done.stderr


def test_a_rejected_record_has_no_written_successor_and_a_compacted_target_needs_its_option(bootstrap):
    origin = create_topic(bootstrap, "strict", 2, {"cleanup.policy": "compact", "max.message.bytes": "2000"})
    letters, sent = create_topic(bootstrap, "strict.dead"), [b"%d" % n for n in range(12)]
    sent[3] = random.Random(0).randbytes(3000)
    sent[9] = b"compressible" * 200
    produce(bootstrap, letters, [connect_letter(origin, value, n // 10, key=None if n == 7 else b"%d" % n) for n, value in enumerate(sent)])
    _, errors = redrive(bootstrap, letters, "--confirm", origin, code=1)
    assert ("--allow-compacted" in errors, "--skip" in errors, "\\n" in errors) == (True, False, False)
    run = [letters, "--confirm", origin, "--allow-compacted"]
    for words, failed in ([], 3), ([], 3), (["--skip", "0:3"], 7):
        assert [it["offset"] for it in redrive(bootstrap, *run, *words, code=1)[0]["failures"]] == [failed]
        assert values(bootstrap, origin) == [value for value in sent[:failed] if len(value) < 3000]
    _, errors = redrive(bootstrap, *run, "--skip", "0:7,0:70")
    assert ("--skip 0:70 matches no dead letter" in errors, "--skip 0:7 matches" in errors) == (True, False)
    assert values(bootstrap, origin) == sent[:3] + sent[4:7] + sent[8:]


def test_aborted_dead_letters_are_not_written_and_open_ones_are_reported(bootstrap):
    target, letters = create_topic(bootstrap, "committed"), create_topic(bootstrap, "committed.dead")
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": letters})
    producer.init_transactions(60)
    for value, end in [(b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce(letters, value)
        producer.flush(30)
        report, errors = redrive(bootstrap, letters, "--to", target)
        assert (report["written"], report["remaining"] > 0, "open transaction" in errors) == (0, True, True)
        end(30)
    until("the commit marker", lambda: redrive(bootstrap, letters, "--to", target)[0]["written"])
    assert values(bootstrap, target) == [b"committed"]


def test_a_run_keeps_its_rate_and_ends_while_dead_letters_arrive(bootstrap):
    target, letters = create_topic(bootstrap, "paced"), create_topic(bootstrap, "paced.dead")
    produce(bootstrap, letters, [{"value": b"%d" % n} for n in range(40)])
    sent = 40
    with subprocess.Popen(command(bootstrap, letters, "--to", target, "--rate", "20")) as process:
        while process.poll() is None:
            produce(bootstrap, letters, [{"value": b"%d" % n} for n in range(sent, sent + 5)])
            sent += 5
            time.sleep(0.1)
    written = read(bootstrap, target)
    assert (process.returncode, 40 <= len(written) < sent) == (0, True)
    assert written[39]["timestamp"] - written[0]["timestamp"] >= 1800
    redrive(bootstrap, letters, "--to", target)
    assert values(bootstrap, target) == [b"%d" % n for n in range(sent)]


def test_an_interrupted_run_reports_and_commits_what_it_wrote(bootstrap):
    target, letters = create_topic(bootstrap, "interrupted"), create_topic(bootstrap, "interrupted.dead")
    sent = [b"%d" % n for n in range(1000)]
    produce(bootstrap, letters, [{"value": value} for value in sent])
    with subprocess.Popen(command(bootstrap, letters, "--to", target, "--rate", "20"), stdout=subprocess.PIPE, text=True) as process:
        until("a write", lambda: ottla(bootstrap, "topic", "describe", target)[0][0]["partitions"][0]["end_offset"])
        process.terminate()
        output, _ = process.communicate(timeout=60)
    assert (process.returncode, f"{len(values(bootstrap, target))} record(s) written" in output) == (143, True)
    redrive(bootstrap, letters, "--to", target)
    assert values(bootstrap, target) == sent


def test_runs_that_are_killed_lose_nothing_and_repeat_at_most_100_records_each(bootstrap):
    origin, letters = create_topic(bootstrap, "killed", 3), create_topic(bootstrap, "killed.dead", 2)
    sent, rng = [b"%d" % n for n in range(6000)], random.Random(96)
    produce(bootstrap, letters, [{**connect_letter(origin, value, rng.randrange(3)), "partition": n % 2} for n, value in enumerate(sent)])

    def size():
        return sum(row["end_offset"] for row in ottla(bootstrap, "topic", "describe", origin)[0][0]["partitions"])

    kills = 0
    while kills < 12:
        before = size()
        with subprocess.Popen(command(bootstrap, letters, "--confirm", origin, "--rate", "3000")) as process:
            until("a write", lambda before=before, process=process: size() > before or process.poll() is not None)
            time.sleep(rng.random() / 20)
            process.kill()
        if process.returncode == 0:
            break
        kills += 1
    redrive(bootstrap, letters, "--confirm", origin)
    copies = Counter(values(bootstrap, origin))
    print(f"{kills} kills, {copies.total() - len(sent)} duplicates")
    assert (kills > 0, set(copies) == set(sent), copies.total() - len(sent) <= 100 * kills) == (True, True, True)
