"""A work queue: more workers than partitions, each task tried again until its limit. example.py [--repaired] [HOST:PORT [TOPIC]]"""

import sys
import threading
import time

from confluent_kafka import AcknowledgeType, Consumer, KafkaError, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

# With --repaired, the workers can do the broken task, and the program adds no tasks.
is_repaired, arguments = "--repaired" in sys.argv, [word for word in sys.argv[1:] if word != "--repaired"]
broker, topic = (arguments + ["localhost:9092", "jobs"][len(arguments):])[:2]
group, dead_letters = f"{topic}-workers", f"dlq.{topic}"
TASKS = [] if is_repaired else ["resize 1", "resize 2", "flaky 3", "broken 4", "nonsense", "resize 5"]
WORKERS = 3
lock, attempts, finished = threading.Lock(), {}, []


def handle(task, attempt):
    """What a task leads to: done, tried again by whoever is free, or given up at once."""
    if task == "nonsense":
        return AcknowledgeType.REJECT
    if (task.startswith("broken") and not is_repaired) or (task.startswith("flaky") and attempt < 3):
        return AcknowledgeType.RELEASE
    return AcknowledgeType.ACCEPT


def work(stop):
    """One of the workers: they may come and go, and are not bound to partitions."""
    settings = {"bootstrap.servers": broker, "group.id": group, "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while not stop.is_set():
            for message in consumer.poll(0.2):
                task, attempt = message.value().decode(), message.delivery_count()
                verdict = handle(task, attempt)
                consumer.acknowledge(message, verdict)
                with lock:
                    attempts[task] = attempt
                    finished.extend([task] if verdict == AcknowledgeType.ACCEPT else [])
            consumer.commit_sync()


admin = AdminClient({"bootstrap.servers": broker})
takes_them = {"errors.deadletterqueue.group.enable": "true"}
for created in admin.create_topics([NewTopic(topic, 1), NewTopic(dead_letters, 1, config=takes_them)]).values():
    error = created.exception()
    if error and error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
        raise error
rules = {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "4",
         "ottla.share.retry.backoff.ms": "200", "ottla.share.retry.backoff.max.ms": "5000",
         "errors.deadletterqueue.topic.name": dead_letters, "errors.deadletterqueue.copy.record.enable": "true"}
rules = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in rules.items()]
for altered in admin.incremental_alter_configs([ConfigResource(ResourceType.GROUP, group, incremental_configs=rules)]).values():
    altered.result()

given_up = Consumer({"bootstrap.servers": broker, "group.id": f"{topic}-audit", "auto.offset.reset": "earliest"})
given_up.subscribe([dead_letters])
producer = Producer({"bootstrap.servers": broker})
for task in TASKS:
    producer.produce(topic, task)
producer.flush()

stop = threading.Event()
workers = [threading.Thread(target=work, args=[stop]) for _ in range(WORKERS)]
for worker in workers:
    worker.start()
letters = {}
while not finished if is_repaired else len(letters) < 2 or len(finished) < 4:
    message = given_up.poll(0.2)
    if message is not None and message.error() is None:
        letters[message.value().decode()] = dict(message.headers())["__dlq.errors.message"].decode()
# librdkafka 2.16 never returns from close() if a worker's first assignment arrives during it. The other workers get
# theirs at about the time that the first one finishes these few tasks.
time.sleep(2)
stop.set()
for worker in workers:
    worker.join()
given_up.close()

for task in sorted(finished):
    print(f"done '{task}' after {attempts[task]}")
for task, reason in sorted(letters.items()):
    print(f"gave up '{task}' after {attempts[task]}: {reason}")
