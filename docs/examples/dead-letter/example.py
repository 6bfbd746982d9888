"""What cannot be handled is set aside with the reason, and the rest goes on. example.py [--repaired] [HOST:PORT [TOPIC]]"""

import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient, NewTopic

# With --repaired, the consumer understands "twenty", and only handles the record that a redrive has written back.
is_repaired, arguments = "--repaired" in sys.argv, [word for word in sys.argv[1:] if word != "--repaired"]
broker, topic = (arguments + ["localhost:9092", "payments"][len(arguments):])[:2]
dead = f"{topic}.dead"
PAYMENTS, ATTEMPTS = ["10", "twenty", "30", ""], 3


def consumer_of(name, group):
    consumer = Consumer({"bootstrap.servers": broker, "group.id": f"{name}-{group}", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False})
    consumer.subscribe([name])
    return consumer


def next_of(consumer):
    while True:
        message = consumer.poll(1.0)
        if message is not None and message.error() is None:
            return message


def handle(message):
    """Fails for what is no number."""
    amount = 20 if is_repaired and message.value() == b"twenty" else int(message.value())
    print(f"paid {amount}")


def handle_or_set_aside(message, producer):
    for attempt in range(1, ATTEMPTS + 1):
        try:
            return handle(message)
        except ValueError as error:
            reason = str(error)
            time.sleep(0.05 * 2**attempt)  # In a consumer group, the backoff blocks the partition.
    # These are Kafka Connect's headers, in which `ottla topic redrive` finds the origin.
    failure = {"topic": message.topic(), "partition": message.partition(), "offset": message.offset(), "exception.message": reason}
    headers = [*(message.headers() or []), *((f"__connect.errors.{name}", str(value)) for name, value in failure.items())]
    producer.produce(dead, message.value(), key=message.key(), headers=headers)
    producer.flush()  # It must be there before the original counts as done.


admin = AdminClient({"bootstrap.servers": broker})
for created in admin.create_topics([NewTopic(topic, 1), NewTopic(dead, 1)]).values():
    error = created.exception()
    if error and error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
        raise error
producer = Producer({"bootstrap.servers": broker})
for payment in [] if is_repaired else PAYMENTS:
    producer.produce(topic, payment)
producer.flush()

consumer = consumer_of(topic, "cashier")
for _ in range(1 if is_repaired else len(PAYMENTS)):
    message = next_of(consumer)
    handle_or_set_aside(message, producer)
    consumer.commit(message, asynchronous=False)
consumer.close()

consumer = consumer_of(dead, "clerk")
for _ in range(0 if is_repaired else 2):
    message = next_of(consumer)
    failure = {name.removeprefix("__connect.errors."): value.decode() for name, value in message.headers()}
    print(f"set aside {message.value().decode()!r} from offset {failure['offset']}: {failure['exception.message']}")
consumer.close()
