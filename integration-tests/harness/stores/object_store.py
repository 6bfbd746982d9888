"""The remote storage of tiered topics: an S3 server on loopback, or a directory."""

import hashlib
import hmac
import http.client
import os
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from unittest import SkipTest
from urllib.parse import quote
from xml.etree import ElementTree

from harness import install
from harness.broker import free_ports
from harness.faults.processes import freeze
from harness.waiting import until

BUCKET, PREFIX, REGION = "tiered", "logs", "us-east-1"
ACCESS_KEY, SECRET_KEY = "test-access-key", "test-secret-5f1c0a77"


class Store(ABC):
    """What a scenario can see of any back end."""

    @abstractmethod
    def all_objects(self) -> dict[str, int]:
        """The sizes of the objects, by key."""

    def objects(self) -> dict[str, int]:
        """The objects without those that describe a cluster, which change periodically and outlive its topics."""
        return {key: size for key, size in self.all_objects().items() if "ottla-clusters/" not in key}


class S3Server(Store):
    """An S3 server on loopback, with one bucket and static keys."""

    port: int
    ca: Path | None = None

    def settings(self, port: int | None = None) -> dict[str, object]:
        """Ottla's settings for the bucket, optionally through a proxy. No request can leave the loopback interface."""
        endpoint = f"{'https' if self.ca else 'http'}://127.0.0.1:{port or self.port}"
        return {
            "ottla.remote.storage.url": f"s3://{BUCKET}/{PREFIX}",
            "ottla.remote.storage.metadata.endpoint": endpoint,
            "rsm.config.storage.s3.endpoint.url": endpoint,
            "rsm.config.storage.s3.region": REGION,
            "rsm.config.storage.s3.path.style.access.enabled": "true",
            "rsm.config.storage.aws.access.key.id": ACCESS_KEY,
            "rsm.config.storage.aws.secret.access.key": SECRET_KEY,
        }

    def connect(self, timeout: float) -> http.client.HTTPConnection:
        if self.ca:
            return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=timeout, context=ssl.create_default_context(cafile=self.ca))
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=timeout)

    def call(self, method: str, key: str = "", body: bytes = b"", query: Mapping[str, str] | None = None) -> bytes:
        """Sends one request for the bucket or for one of its objects."""
        connection = self.connect(30)
        try:
            target, headers = signed(method, self.port, key, query or {})
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if key and response.status == 404:
            raise FileNotFoundError(f"{method} {target}: {content[:300]!r}")
        assert response.status < 300, f"{method} {target}: {response.status} {content[:300]!r}"
        return content

    def all_objects(self) -> dict[str, int]:
        found: dict[str, int] = {}
        while True:
            page = ElementTree.fromstring(self.call("GET", query={"list-type": "2", "start-after": max(found, default="")}))
            found |= {one.findtext("{*}Key", ""): int(one.findtext("{*}Size", "")) for one in page.iterfind("{*}Contents")}
            if page.findtext("{*}IsTruncated") != "true":
                return found

    def read(self, key: str) -> bytes:
        return self.call("GET", key)

    def write(self, key: str, content: bytes) -> None:
        self.call("PUT", key, content)

    def delete(self, key: str) -> None:
        self.call("DELETE", key)


class Minio(S3Server):
    """As a context manager it runs for the block."""

    def __init__(self, has_tls: bool = False) -> None:
        binary = install.minio()
        if binary is None:
            raise SkipTest("MinIO not found: put micromamba or minio on PATH")
        self.binary = binary
        self.directory = Path(tempfile.mkdtemp(prefix="integration-minio-"))
        self.port = free_ports(1)[0]
        self.ca = create_certificate(self.directory / "certs") if has_tls else None
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> "Minio":
        try:
            self.start()
            self.call("PUT")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def start(self, secret: str = SECRET_KEY, volume: str = "data") -> None:
        """With another `secret` the server rejects the brokers; another `volume` has no bucket."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("MINIO_")}
        env |= {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": secret, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                "HOME": str(self.directory)}
        command = [self.binary, "server", volume, "--address", f"127.0.0.1:{self.port}", "--certs-dir", "certs", "--quiet"]
        with open(self.directory / "minio.log", "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until("MinIO is ready", self.is_ready, 60)

    def is_ready(self) -> bool:
        assert self.process and self.process.poll() is None, f"MinIO ended: {(self.directory / 'minio.log').read_text()[-400:]}"
        connection = self.connect(5)
        try:
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    @contextmanager
    def down(self) -> Iterator[None]:
        self.kill()
        yield
        self.start()

    @contextmanager
    def replaced(self, secret: str = SECRET_KEY, volume: str = "data") -> Iterator[None]:
        with self.down():
            self.start(secret, volume)
            yield
            self.kill()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Connections are accepted, and no request gets a response."""
        assert self.process
        freeze(self.process)
        yield
        self.process.send_signal(signal.SIGCONT)

    def parts(self, key: str) -> int:
        """The number of parts in which an object was uploaded, which follows a dash in its ETag."""
        page = ElementTree.fromstring(self.call("GET", query={"list-type": "2", "prefix": key}))
        return int(page.findtext("{*}Contents/{*}ETag", "").strip('"').partition("-")[2] or 1)

    def uploading(self, key: str = "") -> list[str]:
        """The keys of the incomplete uploads of `key`, or of all that began since the server started."""
        page = ElementTree.fromstring(self.call("GET", query={"uploads": "", "prefix": key}))
        return [upload.findtext("{*}Key", "") for upload in page.iterfind("{*}Upload")]

    def incomplete_uploads(self) -> int:
        """Counts multipart uploads on disk: after a restart MinIO lists them only by exact key."""
        return len(list((self.directory / "data" / ".minio.sys" / "multipart").glob("*/*/xl.meta")))


class Directory(Store):
    """The root of a file system back end."""

    def __init__(self, root: Path) -> None:
        self.root = root

    def aiven_settings(self, chunk_bytes: int = 256 << 10) -> dict[str, object]:
        """The settings of Apache Kafka with Aiven's plug-in. Creates the directory, which the plug-in requires."""
        self.root.mkdir(exist_ok=True)
        return {
            "remote.log.storage.system.enable": "true",
            "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
            "remote.log.storage.manager.class.path": install.jars("aiven"),
            "remote.log.metadata.manager.listener.name": "PLAINTEXT",
            "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            "rsm.config.storage.root": self.root,
            "rsm.config.chunk.size": chunk_bytes,
        }

    def all_objects(self) -> dict[str, int]:
        """The sizes of the files, by relative path."""
        while True:
            paths = [Path(parent, name) for parent, _, names in os.walk(self.root) for name in names]
            try:
                return {str(path.relative_to(self.root)): path.stat().st_size for path in paths}
            except FileNotFoundError:  # The broker has deleted or renamed it.
                continue

    def read(self, key: str) -> bytes:
        return (self.root / key).read_bytes()

    def write(self, key: str, content: bytes) -> None:
        (self.root / key).parent.mkdir(parents=True, exist_ok=True)
        (self.root / key).write_bytes(content)

    def delete(self, key: str) -> None:
        (self.root / key).unlink(missing_ok=True)


def create_certificate(directory: Path) -> Path:
    """Creates a CA, and a certificate for 127.0.0.1 under the names that MinIO expects. Returns the CA's certificate."""
    directory.mkdir()
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2"
    ca = f"-keyout ca.key -out ca.crt -subj /CN={directory.name} -addext keyUsage=keyCertSign"
    server = ("-keyout private.key -out public.crt -subj /CN=minio -CA ca.crt -CAkey ca.key "
              "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE")
    for options in (ca, server):
        install.run(*request.split(), *options.split(), cwd=directory)
    return directory / "ca.crt"


def signed(method: str, port: int, key: str, query: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """The target and the headers of a request with AWS Signature Version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = quote(f"/{BUCKET}/{key}".rstrip("/"))
    parameters = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(query.items()))
    headers = {"host": f"127.0.0.1:{port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    request = "\n".join([method, path, parameters, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    digest = f"AWS4{SECRET_KEY}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        digest = hmac.digest(digest, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
    return f"{path}?{parameters}".rstrip("?"), headers
