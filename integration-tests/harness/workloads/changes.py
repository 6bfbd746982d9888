"""Changes of a cluster while it works, by Kafka's tools: topics come and go, replicas and leaderships move."""

import json
import random
import threading
from collections import Counter

from harness.cli.tools import run_tool

# What replicas that are moved may be copied with.
BYTES_PER_SECOND = 5_000_000


class Changes(threading.Thread):
    """Does one change after the other until `stop` is set. What fails while a broker is down is counted.

    `moving` names topics and the brokers that each of their partitions may have as replicas:
    {topic: (partitions, replicas)}.
    """

    def __init__(self, cluster, moving, pause=2.0):
        super().__init__(daemon=True)
        self.address = cluster.address
        self.file = cluster.directory / "reassignment.json"
        self.brokers = [broker.id for broker in cluster.brokers]
        self.moving = moving
        self.pause = pause
        self.stop = threading.Event()
        self.done, self.failed = Counter(), []
        self.round = 0
        self.start()

    def run(self):
        while not self.stop.is_set():
            for change in (self.topics, self.reassign, self.elect):
                self.attempt(change)
                self.stop.wait(random.uniform(0, self.pause))

    def attempt(self, change):
        try:
            change()
            self.done[change.__name__] += 1
        except AssertionError as error:  # The tool failed.
            self.failed.append(f"{change.__name__}: {error}")

    def tool(self, name, *arguments):
        return run_tool(self.address, name, *arguments)

    def topics(self):
        """A topic is created, gets more partitions, and is deleted."""
        self.round += 1
        topic = f"passing-{self.round}"
        self.tool("kafka-topics", "--create", "--if-not-exists", "--topic", topic, "--partitions", 3,
                  "--replication-factor", len(self.brokers))
        self.tool("kafka-topics", "--alter", "--topic", topic, "--partitions", 5)
        self.tool("kafka-topics", "--delete", "--if-exists", "--topic", topic)

    def reassign(self):
        """Every partition gets other replicas, or the same in another order, throttled. Waits until that is done."""
        partitions = []
        for topic, (count, replicas) in self.moving.items():
            for partition in range(count):
                chosen = random.sample(self.brokers, replicas)
                partitions.append({"topic": topic, "partition": partition, "replicas": chosen})
        self.file.write_text(json.dumps({"version": 1, "partitions": partitions}))
        words = ["--reassignment-json-file", self.file]
        # `--verify` lifts the throttles when all is done.
        self.tool("kafka-reassign-partitions", "--execute", "--additional", "--throttle", BYTES_PER_SECOND, *words)
        while "still in progress" in self.tool("kafka-reassign-partitions", "--verify", *words):
            if self.stop.wait(1):
                break

    def elect(self):
        """The preferred replicas lead again."""
        self.tool("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")

    def finish(self):
        """Ends, and does each change once more now that all is well. Returns the problems, as sentences."""
        self.stop.set()
        self.join(300)
        self.stop.clear()
        return [problem for change in (self.topics, self.reassign, self.elect) for problem in self.insist(change)]

    def insist(self, change):
        """Does a change that may fail a few times: a broker may not have heard of the one before it."""
        known, done = len(self.failed), self.done[change.__name__]
        for _ in range(5):
            self.attempt(change)
            if self.done[change.__name__] > done:
                return []
        return self.failed[known:]
