"""kcat, as people use it in shells."""

import json
import subprocess

import pytest

from harness.admin import create_topic
from harness.names import fresh

pytestmark = [pytest.mark.tier("conformance"), pytest.mark.needs("kcat")]

PROPERTIES = ["-X", "fetch.wait.max.ms=50", "-X", "reconnect.backoff.max.ms=500"]


def kcat(bootstrap, *arguments, stdin=b"", status=0):
    """Runs kcat and returns its stdout as text."""
    done = subprocess.run(
        ["kcat", "-b", bootstrap, *PROPERTIES, *map(str, arguments)],
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        timeout=60,
    )
    if (done.returncode == 0) != (status == 0):
        raise AssertionError(f"kcat {' '.join(map(str, arguments))}: exit status {done.returncode}: {done.stderr.decode()}")
    return (done.stdout if status == 0 else done.stdout + done.stderr).decode()


def produce(bootstrap, topic, *lines, options=()):
    kcat(bootstrap, "-P", "-t", topic, *options, stdin="".join(line + "\n" for line in lines).encode())


def consume(bootstrap, topic, *options):
    """The records as lines of kcat's -f, from the beginning to the end unless options say otherwise."""
    return kcat(bootstrap, "-C", "-q", "-e", "-t", topic, *options).splitlines()


def numbers(start, end):
    return [str(n) for n in range(start, end)]


def test_metadata_lists_brokers_topics_and_partitions(bootstrap):
    topic = create_topic(bootstrap, "kcat-list", 3)
    text = kcat(bootstrap, "-L")
    assert "broker" in text
    assert f'topic "{topic}" with 3 partitions' in text
    only = json.loads(kcat(bootstrap, "-L", "-J", "-t", topic))
    assert [entry["topic"] for entry in only["topics"]] == [topic]
    assert sorted(part["partition"] for part in only["topics"][0]["partitions"]) == [0, 1, 2]


def test_a_missing_topic_is_reported(bootstrap):
    topic = fresh("kcat-missing")
    text = kcat(bootstrap, "-C", "-e", "-t", topic, "-X", "allow.auto.create.topics=false", status=1)
    assert "Unknown topic" in text


def test_producing_creates_a_topic(bootstrap):
    topic = fresh("kcat-auto")
    produce(bootstrap, topic, "first")
    assert consume(bootstrap, topic) == ["first"]


@pytest.mark.parametrize("name", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_codec(bootstrap, name):
    topic = create_topic(bootstrap, f"kcat-{name}")
    lines = [f"line {n} " + "x" * 50 for n in range(500)]
    produce(bootstrap, topic, *lines, options=["-z", name])
    assert consume(bootstrap, topic) == lines


@pytest.mark.parametrize("value", ["0", "1", "all"])
def test_acks(bootstrap, value):
    topic = create_topic(bootstrap, f"kcat-acks-{value}")
    produce(bootstrap, topic, *numbers(0, 100), options=["-X", f"acks={value}"])
    got = []
    while len(got) < 100:  # With acks=0 nothing says when the records are there.
        got += consume(bootstrap, topic, "-o", len(got), "-c", 100 - len(got))
    assert got == numbers(0, 100)


def test_idempotent_producing(bootstrap):
    topic = create_topic(bootstrap, "kcat-idempotent")
    produce(bootstrap, topic, *numbers(0, 1000), options=["-X", "enable.idempotence=true", "-X", "batch.num.messages=10"])
    assert consume(bootstrap, topic) == numbers(0, 1000)


def test_keys_and_headers(bootstrap):
    topic = create_topic(bootstrap, "kcat-keys")
    produce(bootstrap, topic, "k1:v1", "k2:v2", ":v3", options=["-K:", "-H", "a=1", "-H", "a=2", "-H", "b"])
    rows = consume(bootstrap, topic, "-f", "%k|%s|%h\\n")
    assert rows == ["k1|v1|a=1,a=2,b=NULL", "k2|v2|a=1,a=2,b=NULL", "|v3|a=1,a=2,b=NULL"]


def test_null_and_empty_values(bootstrap):
    topic = create_topic(bootstrap, "kcat-null")
    produce(bootstrap, topic, "a:", options=["-K:"])
    produce(bootstrap, topic, "b:", options=["-K:", "-Z"])
    produce(bootstrap, topic, "no key")
    assert consume(bootstrap, topic, "-f", "%K|%S|%k|%s\\n") == ["1|0|a|", "1|-1|b|", "-1|6||no key"]


def test_equal_keys_share_a_partition(bootstrap):
    topic = create_topic(bootstrap, "kcat-partitions", 4)
    produce(bootstrap, topic, *[f"key{n % 20}:{n}" for n in range(200)], options=["-K:"])
    seen = {}
    rows = [row.split() for row in consume(bootstrap, topic, "-f", "%k %p\\n")]
    for key, partition in rows:
        assert seen.setdefault(key, partition) == partition, f"partition of {key}"
    assert (len(rows), len(set(seen.values())) > 1) == (200, True)


def test_a_chosen_partition(bootstrap):
    topic = create_topic(bootstrap, "kcat-chosen", 3)
    produce(bootstrap, topic, "here", options=["-p", "2"])
    assert consume(bootstrap, topic, "-p", "2", "-f", "%p %o %s\\n") == ["2 0 here"]
    assert consume(bootstrap, topic, "-p", "0") == []


def test_starting_at_offsets(bootstrap):
    topic = create_topic(bootstrap, "kcat-offsets")
    produce(bootstrap, topic, *numbers(0, 20))
    for option, want in [("beginning", numbers(0, 20)), ("end", []), ("15", numbers(15, 20)), ("-3", numbers(17, 20))]:
        assert consume(bootstrap, topic, "-o", option) == want, f"-o {option}"


def test_starting_and_stopping_at_times(bootstrap):
    topic = create_topic(bootstrap, "kcat-times")
    stamps = []
    for n in range(3):
        produce(bootstrap, topic, str(n))
        stamps = [int(row) for row in consume(bootstrap, topic, "-f", "%T\\n")]
    assert stamps == sorted(stamps), "timestamps"
    assert consume(bootstrap, topic, "-o", f"s@{stamps[1]}") == ["1", "2"]
    assert consume(bootstrap, topic, "-o", f"s@{stamps[1]}", "-o", f"e@{stamps[2]}") == ["1"]
    query = kcat(bootstrap, "-Q", "-t", f"{topic}:0:{stamps[2]}")
    assert "offset 2" in query


def test_a_group_consumes_and_resumes(bootstrap):
    topic, group = create_topic(bootstrap, "kcat-group", 2), fresh("kcat-group")
    produce(bootstrap, topic, *[f"{n}:{n}" for n in range(60)], options=["-K:"])
    options = ["-q", "-X", "auto.offset.reset=earliest", "-G", group]
    first = kcat(bootstrap, "-c", 25, *options, topic).split()
    second = kcat(bootstrap, "-c", 35, *options, topic).split()
    assert (len(first), len(second)) == (25, 35), "records of both runs"
    assert sorted(first + second, key=int) == numbers(0, 60), "together"
    produce(bootstrap, topic, "late")
    assert kcat(bootstrap, "-c", 1, *options, topic).split() == ["late"]


def test_a_large_record(bootstrap):
    topic = create_topic(bootstrap, "kcat-large")
    data = "0123456789" * 92160
    kcat(bootstrap, "-P", "-t", topic, "-X", "message.max.bytes=1000000", stdin=data.encode())
    assert consume(bootstrap, topic)[0] == data, "equal 900 KB"


def test_a_record_beyond_the_limit_is_refused(bootstrap):
    topic = create_topic(bootstrap, "kcat-too-large", config={"max.message.bytes": "10000"})
    text = kcat(bootstrap, "-P", "-t", topic, stdin=b"x" * 20000, status=1)
    assert "Message size too large" in text
    produce(bootstrap, topic, "small")
    assert consume(bootstrap, topic) == ["small"]


def test_a_consumer_slower_than_the_producer(bootstrap):
    topic = create_topic(bootstrap, "kcat-slow")
    produce(bootstrap, topic, *numbers(0, 5000))
    small = ["-X", "fetch.message.max.bytes=1000", "-X", "queued.max.messages.kbytes=1", "-X", "queued.min.messages=1"]
    assert consume(bootstrap, topic, *small) == numbers(0, 5000)
