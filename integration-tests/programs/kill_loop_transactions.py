"""Kills a broker under transactions with SIGKILL, again and again, and accounts for each of them.

    programs/run kill-loop-transactions [--rounds 50] [--producers 4] [--seed N]

Transactional librdkafka producers write a few records to every partition in each transaction, and commit
or abort, while the broker is killed at random moments and started again. At the end a reader of committed
records must find every record of a committed transaction exactly once, none of an aborted one, and all or
none of one whose end was never confirmed; and no transaction may hold up the readers. SIGKILL keeps the
page cache: what a power cut does is the business of the simulation and the storage tests.
"""

import argparse
import random
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import install
from harness.broker import Broker

PARTS = []
TOPIC = "kill-loop-transactions"
PARTITIONS = 3
RECORDS = 7
# A broker that is being started for longer than this is a failure by itself.
PATIENCE_S = 120


class Load:
    """One transactional id and what it knows of its transactions."""

    def __init__(self, number, address, seed):
        self.number, self.address = number, address
        self.random = random.Random(f"{seed} {number}")
        self.results = {}
        self.problem = None
        self.restarts = 0
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        try:
            producer = None
            while not self.stop.is_set() or not self.results:
                producer = producer or self.new_producer()
                if not self.transaction(producer):
                    producer = None
        except Exception as error:  # Whatever it is, the check names it.
            self.problem = repr(error)

    def new_producer(self):
        """Another instance of the same producer: it fences the one before."""
        self.restarts += 1
        producer = Producer({
            "bootstrap.servers": self.address, "transactional.id": f"load-{self.number}", "linger.ms": 1,
            "transaction.timeout.ms": 60_000, "reconnect.backoff.max.ms": 200, "log_level": 0,
        })
        again(lambda: producer.init_transactions(10))
        return producer

    def transaction(self, producer):
        """One transaction. False if the producer is of no use any more."""
        name = len(self.results)
        self.results[name] = "unknown"
        commit = self.random.random() < 0.7
        try:
            producer.begin_transaction()
            for i in range(RECORDS):
                producer.produce(TOPIC, f"{self.number}:{name}:{i}".encode(), partition=i % PARTITIONS)
                if self.random.random() < 0.1:
                    producer.poll(0.02)
            if commit:
                again(lambda: producer.commit_transaction(10))
            else:
                again(lambda: producer.abort_transaction(10))
            self.results[name] = "committed" if commit else "aborted"
            return True
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                return False
        try:
            again(lambda: producer.abort_transaction(10))
            self.results[name] = "aborted"
            return True
        except KafkaException:
            return False


def again(call):
    """Calls until it works; errors that another try does not mend are raised."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > until:
                raise


def read_committed(address):
    """The records that a reader of committed records finds, by (producer, transaction)."""
    consumer = Consumer({
        "bootstrap.servers": address, "group.id": "check", "enable.partition.eof": True,
        "isolation.level": "read_committed",
    })
    found = {}
    for partition in range(PARTITIONS):
        consumer.assign([TopicPartition(TOPIC, partition, 0)])
        while True:
            message = consumer.poll(30)
            if message is None:
                raise SystemExit(f"FAIL kill-loop-transactions: partition {partition} gives nothing for 30 s")
            if message.error():
                if message.error().code() == KafkaError._PARTITION_EOF:
                    end = consumer.get_watermark_offsets(TopicPartition(TOPIC, partition))[1]
                    if message.offset() < end:
                        raise SystemExit(f"FAIL kill-loop-transactions: partition {partition} is open at "
                                         f"{message.offset()}, its end is {end}")
                    break
                raise SystemExit(f"FAIL kill-loop-transactions: {message.error()}")
            number, name, i = map(int, message.value().split(b":"))
            found.setdefault((number, name), []).append(i)
    consumer.close()
    return found


def check(loads, found):
    """The problems, as sentences."""
    problems = [f"producer {load.number}: {load.problem}" for load in loads if load.problem]
    whole = list(range(RECORDS))
    for load in loads:
        for name, result in load.results.items():
            records = sorted(found.pop((load.number, name), []))
            fine = {"committed": [whole], "aborted": [[]], "unknown": [whole, []]}[result]
            if records not in fine:
                problems.append(f"producer {load.number}: transaction {name}, {result}, has records {records}")
    problems.extend(f"records of {key}, which nobody wrote" for key in found)
    return problems


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=50)
    parser.add_argument("--producers", type=int, default=4)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    install.ottla()
    print(f"seed {options.seed}")
    moments = random.Random(options.seed)
    # With an fsync for each the steps of a transaction are far enough apart to be killed between them.
    broker = Broker(settings={"log.flush.interval.messages": "1"}).start()
    try:
        admin = AdminClient({"bootstrap.servers": broker.address})
        topic = NewTopic(TOPIC, PARTITIONS, 1, config={"segment.bytes": "1048576"})
        admin.create_topics([topic])[TOPIC].result(30)
        loads = [Load(number, broker.address, options.seed) for number in range(options.producers)]
        for _ in range(options.rounds):
            time.sleep(moments.uniform(0.1, 1.5))
            broker.kill()
            broker.start()
        time.sleep(2)
        for load in loads:
            load.stop.set()
        for load in loads:
            load.thread.join(2 * PATIENCE_S)
        for load in loads:
            load.new_producer()  # Ends what its predecessor left open.
        problems = check(loads, read_committed(broker.address))
        counts = {}
        for load in loads:
            for result in load.results.values():
                counts[result] = counts.get(result, 0) + 1
        for problem in problems[:20]:
            print(f"FAIL kill-loop-transactions: {problem}")
        if not problems:
            print(f"PASS kill-loop-transactions: {options.rounds} kills, {counts}, each whole or not at all")
        return 1 if problems else 0
    finally:
        broker.remove()
