"""A Kafka broker for tests.

    with ottla.Broker() as broker:
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})

Each node is a child process that runs `ottla start` on loopback.
"""

from ._binary import binary
from ._broker import Broker
from ._cluster import Cluster
from ._errors import Error, StartError
from ._settings import Config
from ._topics import Topics

__all__ = ["Broker", "Cluster", "Config", "Error", "StartError", "Topics", "binary"]
