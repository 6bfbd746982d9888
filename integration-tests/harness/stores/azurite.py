"""Azurite, the emulator of Azure Blob Storage, on loopback."""

import base64
import hmac
import http.client
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import closing
from email.utils import formatdate
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from harness import install
from harness.broker import free_ports
from harness.stores.object_store import BUCKET, PREFIX, SECRET_KEY, Store
from harness.waiting import until

ACCOUNT, ACCOUNT_KEY = "testaccount", base64.b64encode(SECRET_KEY.encode()).decode()


class Azurite(Store):
    """A server with one container and a static key. As a context manager it runs for the block."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="integration-azurite-"))
        self.port = free_ports(1)[0]

    def __enter__(self) -> "Azurite":
        command = [install.azurite(), "--blobHost", "127.0.0.1", "--blobPort", str(self.port), "--disableTelemetry", "--silent",
                   "--inMemoryPersistence"]
        env = {name: value for name, value in os.environ.items() if not name.startswith("AZURITE_")}
        env["AZURITE_ACCOUNTS"] = f"{ACCOUNT}:{ACCOUNT_KEY}"
        with open(self.directory / "azurite.log", "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            until("Azurite is ready", self.is_ready, 60)
            self.call("PUT", "", {"restype": "container"})
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"Azurite ended: {(self.directory / 'azurite.log').read_text()[-400:]}"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def settings(self) -> dict[str, object]:
        """Ottla's settings for the container. No request can leave the loopback interface."""
        return {
            "ottla.remote.storage.url": f"az://{BUCKET}/{PREFIX}",
            "ottla.remote.storage.metadata.endpoint": f"http://127.0.0.1:{self.port}",
            "rsm.config.storage.azure.endpoint.url": f"http://127.0.0.1:{self.port}/{ACCOUNT}",
            "rsm.config.storage.azure.account.name": ACCOUNT,
            "rsm.config.storage.azure.account.key": ACCOUNT_KEY,
        }

    def call(self, method: str, key: str, query: Mapping[str, str]) -> bytes:
        """Sends one request without a body, with Shared Key authorization."""
        path = quote(f"/{ACCOUNT}/{BUCKET}/{key}".rstrip("/"))
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        standard_headers = [""] * 11
        lines = [method, *standard_headers, *map(":".join, headers.items()), f"/{ACCOUNT}{path}", *map(":".join, sorted(query.items()))]
        signature = base64.b64encode(hmac.digest(SECRET_KEY.encode(), "\n".join(lines).encode(), "sha256")).decode()
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)) as connection:
            connection.request(method, f"{path}?{urlencode(query)}", None, {**headers, "authorization": f"SharedKey {ACCOUNT}:{signature}"})
            response = connection.getresponse()
            content = response.read()
        assert response.status < 300, f"{method} {path}: {response.status} {content[:300]!r}"
        return content

    def all_objects(self) -> dict[str, int]:
        page = ElementTree.fromstring(self.call("GET", "", {"restype": "container", "comp": "list"}))
        assert not page.findtext("NextMarker"), "the container has more than one page of blobs"
        return {blob.findtext("Name", ""): int(blob.findtext("Properties/Content-Length", "")) for blob in page.iter("Blob")}

    def parts(self, key: str) -> int:
        """The number of blocks in which a blob was uploaded."""
        return self.call("GET", key, {"comp": "blocklist", "blocklisttype": "committed"}).count(b"<Block>")
