# mypy: disable-error-code="import-not-found"
"""The tests run keytool five times whenever a service starts, which on one core uses up the time that they give a client to start."""

import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any


class Recorder:
    """An account that keeps the key store that is copied to it."""

    def __init__(self, hostname: str) -> None:
        self.hostname = hostname
        self.key_store = b""

    def copy_to(self, source: str, target: str) -> None:
        self.key_store = Path(source).read_bytes()

    def create_file(self, path: str, text: str) -> None:
        """Drops the TLS settings for ZooKeeper."""


def generate_once(hosts: list[str]) -> None:
    """Makes the tests generate the key stores of all hosts when they need the first, and reuse them."""
    from kafkatest.services.security.security_config import SecurityConfig, SslStores
    generate = SslStores.generate_and_copy_keystore
    # By CA and certified name: some tests certify a wrong name.
    generated: dict[tuple[bytes, str], bytes] = {}
    lock = threading.Lock()

    def copy(stores: Any, node: Any) -> None:
        ca = Path(stores.ca_crt_path).read_bytes()
        with lock:
            for host in hosts:
                other = SimpleNamespace(account=Recorder(host))
                if (key := (ca, stores.hostname(other))) not in generated:
                    generate(stores, other)
                    generated[key] = other.account.key_store
        with node.account.open(SecurityConfig.KEYSTORE_PATH, "wb") as file:
            file.write(generated[ca, stores.hostname(node)])

    SslStores.generate_and_copy_keystore = copy
