"""What a program on the host does with a broker in a container: client.py CONTAINER_PORT HOST_PORT.

Runs in the network of the container, where it passes connections to HOST_PORT on to CONTAINER_PORT as an
engine does with a published port. Prints the address that the broker tells, then `works`. $CLIENT_SETTINGS names a file
with more settings.
"""

import json
import os
import sys

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient
from images.publish import publish

SECONDS = 20


def main():
    container_port, host_port = map(int, sys.argv[1:])
    if container_port != host_port:
        publish(host_port, "127.0.0.1", container_port)
    server = {}
    if "CLIENT_SETTINGS" in os.environ:
        with open(os.environ["CLIENT_SETTINGS"]) as settings:
            server = json.load(settings)
    server |= {"bootstrap.servers": f"localhost:{host_port}", "broker.address.family": "v4"}
    told = AdminClient(server).list_topics(timeout=SECONDS).brokers.values()
    print(*(f"{broker.host}:{broker.port}" for broker in told), flush=True)
    producer = Producer({**server, "linger.ms": 0, "acks": "all"})
    producer.produce("topic", b"plain")
    if producer.flush(SECONDS):
        raise AssertionError("a record is not acknowledged")
    # librdkafka warns when it retries at a coordinator that has not yet learned of its new topic.
    producer = Producer({**server, "linger.ms": 0, "transactional.id": "id", "log_level": 3})
    producer.init_transactions(SECONDS)
    producer.begin_transaction()
    producer.produce("topic", b"transactional")
    producer.commit_transaction(SECONDS)
    consumer = Consumer({**server, "group.id": "group", "auto.offset.reset": "earliest",
                         "isolation.level": "read_committed"})
    consumer.subscribe(["topic"])
    got = []
    while len(got) < 2:
        message = consumer.poll(SECONDS)
        if message is None:
            raise AssertionError(f"{got} is all that a group gets")
        if message.error():
            raise AssertionError(message.error())
        got.append(message.value())
    consumer.commit(asynchronous=False)
    consumer.close()
    if sorted(got) != [b"plain", b"transactional"]:
        raise AssertionError(got)
    print("works")


main()
