"""A shop on the secure cluster of docs/CLUSTER.md, whose applications keep running during five incidents.

`billing` reads `orders`, and `analytics` reads `clicks`. Each application has its own user, and each node a small disk.
"""

import itertools
import json
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from harness.manual.machines import Machines
from harness.waiting import until

NODES = (1, 2, 3)
DISK_MIB = 256
PASSWORD = "shop-secret"
RIGHTS = {
    "web": ["write topic orders", "write topic clicks", "write topic debug-logs"],
    "billing": ["read topic orders", "read group billing"],
    "analytics": ["read topic clicks", "read group analytics"],
    "reports": ["read topic catalog"],
}
Work = Callable[[int, threading.Event], None]


class Application:
    """Instances of `work`, each on a thread."""

    def __init__(self, work: Work, count: int = 1) -> None:
        self.work = work
        self.instances: list[tuple[threading.Thread, threading.Event]] = []
        self.scale(count)

    def scale(self, count: int) -> None:
        for thread, stop in self.instances[count:]:
            stop.set()
            thread.join()
        del self.instances[count:]
        for number in range(len(self.instances), count):
            stop = threading.Event()
            self.instances.append((threading.Thread(target=self.work, args=(number + 1, stop), daemon=True), stop))
            self.instances[-1][0].start()


class Shop(Machines):
    """Needs root, and a network namespace in which 10.0.0.0/24 is local."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, set())
        self.applications: dict[str, Application] = {}
        self.seconds_per_click = 0.0
        self.acknowledged_at = 0.0

    def open(self) -> None:
        for node in NODES:
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", self.home(node) / "data"], check=True)
        self.set_up_three_nodes("offsets.topic.num.partitions=6\ngroup.initial.rebalance.delay.ms=0\n")
        self.run("ottla topic create orders clicks -p 6\nottla topic create catalog debug-logs -p 3\n"
                 "for n in $(seq 400); do printf '%010000d\\n' $n; done | ottla topic produce catalog")
        for user, rights in RIGHTS.items():
            self.run(f"echo {PASSWORD} | ottla user add {user}\n" + "".join(f"ottla acl add {user} {right}\n" for right in rights))
        self.applications = {
            "web": Application(self.serve_customers),
            "billing": Application(self.bill, 2),
            "analytics": Application(self.analyze),
        }
        until("both groups commit in all partitions", lambda: sum(
            row["committed"] is not None for group in self.ottla("group lag") for row in group["partitions"]) == 12, 90)

    def close(self) -> None:
        for application in self.applications.values():
            application.scale(0)
        self.kill_all()
        for node in NODES:
            subprocess.run(["umount", "-l", self.home(node) / "data"], check=False)

    @property
    def admin_password(self) -> str:
        return str(re.findall(r"ADMIN_PASSWORD=(.*)", (self.workstation / "cluster.env").read_text())[0])

    def ottla(self, words: str) -> Any:
        """The JSON output of a command of the administrator, whatever its exit status."""
        return json.loads(self.run(f"ottla {words} -o json 2>/dev/null", status=None))

    def settings(self, user: str, client_id: str) -> dict[str, Any]:
        return {"bootstrap.servers": ",".join(f"10.0.0.{node}:9092" for node in NODES), "security.protocol": "SASL_SSL",
                "ssl.ca.location": str(self.workstation / "ca.pem"), "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user,
                "sasl.password": PASSWORD, "client.id": client_id, "log_level": 0, "reconnect.backoff.max.ms": 1000}

    def serve_customers(self, number: int, stop: threading.Event) -> None:
        def note(error: object, _: object) -> None:
            if error is None:
                self.acknowledged_at = time.monotonic()

        producer = Producer({**self.settings("web", f"web-{number}"), "message.timeout.ms": 10_000})
        for count in itertools.count():
            producer.produce("orders", json.dumps({"id": count, "cents": 100 + count % 900}), partition=count % 6, on_delivery=note)
            for click in range(6):
                producer.produce("clicks", json.dumps({"page": f"/item/{count % 40}"}), partition=click)
            producer.poll(0)
            if stop.wait(0.25):
                return

    def consume(self, group: str, topic: str, number: int, stop: threading.Event, process: Callable[[bytes], object]) -> None:
        """Pauses a partition at a record that it cannot process."""
        settings = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.offset.store": False, "fetch.wait.max.ms": 500}
        with closing(Consumer({**self.settings(group, f"{group}-{number}"), **settings})) as consumer:
            consumer.subscribe([topic])
            while not stop.is_set():
                if (message := consumer.poll(0.2)) is None or message.error():
                    continue
                try:
                    process(message.value())
                    consumer.store_offsets(message)
                except TypeError:
                    consumer.pause([TopicPartition(topic, message.partition())])
                except KafkaException:
                    pass  # A rebalance has taken the partition.

    def bill(self, number: int, stop: threading.Event) -> None:
        self.consume("billing", "orders", number, stop, lambda value: json.loads(value)["cents"] / 100)

    def analyze(self, number: int, stop: threading.Event) -> None:
        self.consume("analytics", "clicks", number, stop, lambda _: time.sleep(self.seconds_per_click))

    def export(self, _: int, stop: threading.Event) -> None:
        with closing(Consumer({**self.settings("reports", "price-export"), "group.id": "unused", "enable.auto.commit": False})) as consumer:
            while not stop.wait(1):
                consumer.assign([TopicPartition("catalog", partition, 0) for partition in range(3)])
                consumer.consume(400, 2)

    def log(self, number: int, stop: threading.Event) -> None:
        """Floods its topic until a write fails, and then writes little."""
        errors: list[object] = []
        producer = Producer({**self.settings("web", f"web-logger-{number}"), "message.timeout.ms": 5000})
        for count in itertools.count():
            size = 1000 if any(errors) else 500_000
            producer.produce("debug-logs", bytes(size), partition=count % 3, on_delivery=lambda error, _: errors.append(error))
            producer.flush(10)
            if stop.wait(any(errors) * 0.5):
                return

    def write_poison_record(self) -> None:
        self.run("""ottla topic produce orders --partition 4 '{"id":900001,"cents":"12.50"}'""")

    def deploy_analytics(self, seconds_per_click: float = 0.1) -> None:
        analytics = self.applications["analytics"]
        count = len(analytics.instances)
        analytics.scale(0)
        self.seconds_per_click = seconds_per_click
        analytics.scale(count)

    def start_noisy_client(self) -> None:
        self.applications["reports"] = Application(self.export)

    def fill_disks(self) -> None:
        self.applications["web-logger"] = Application(self.log)

    def lose_node(self, node: int) -> None:
        self.kill(node)
        for entry in (self.home(node) / "data").iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
