"""The value sets that need several zones, a load balancer or an object store, and what each promises beyond the common checks."""

import re
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager

from harness.stores import object_store
from harness.tiered.tiered_topic import EARLIEST_LOCAL
from pod_replay import checks, network
from pod_replay.api import Object
from pod_replay.proxy import Forwarder
from pod_replay.release import Access
from pod_replay.replay import PARTITIONS, TOPIC, Replay

ZONES = ["zone-a", "zone-b", "zone-c"]
EXTERNAL_DOMAIN, EXTERNAL_PORT = "kafka.example.com", 9095
# The listeners of controllers and of replication.
NODE_PORTS = (9093, 9094)


def secret(name: str, entries: dict[str, str]) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": entries}


class DedicatedRacks(Replay):
    def install(self) -> None:
        super().install()
        self.forbid_bootstrap()

    def check_value_set(self) -> None:
        zones = {number: self.cluster.zones[node.pod.pod["spec"]["nodeName"]] for number, node in self.release.nodes().items()}
        racks = {broker["broker"]: broker["rack"] for broker in self.release.info()["brokers"]}
        assert racks == {number: zone for number, zone in zones.items() if number not in self.voters}, "the brokers' racks"
        assert sorted(racks.values()) == sorted(ZONES * 2), "the brokers' zones"
        assert sorted(zones[voter] for voter in self.voters) == ZONES, "the controllers' zones"
        for partition in self.partitions():
            assert sorted(racks[broker] for broker in partition.replicas) == ZONES, f"the racks of partition {partition.id}"


class SecureExternal(Replay):
    """Half of the producers connect through the load balancers."""

    @contextmanager
    def surroundings(self) -> Iterator[None]:
        release, password = self.release, secrets.token_urlsafe()
        self.cluster.create(release.namespace, secret("ottla-tls", self.issue_certificate()),
                            secret("ottla-users", {"admin-password": password}))
        security = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.cluster.directory / "ca.crt"),
                    "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": password}
        release.internal.security = security
        release.accesses.append(Access(f"bootstrap.{EXTERNAL_DOMAIN}:{EXTERNAL_PORT}", security))
        release.overrides[r"external.bootstrapAnnotations.external-dns\.alpha\.kubernetes\.io/hostname"] = f"bootstrap.{EXTERNAL_DOMAIN}"
        yield

    def issue_certificate(self) -> dict[str, str]:
        """A CA and the nodes' certificate, with exactly the names that the value set asks for."""
        name, namespace, directory = self.release.name, self.release.namespace, self.cluster.directory
        names = f"DNS:*.{name}-nodes.{namespace}.svc,DNS:{name}.{namespace}.svc,DNS:*.{EXTERNAL_DOMAIN}"
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "90"]
        extensions = [f"subjectAltName={names}", "extendedKeyUsage=serverAuth,clientAuth", "basicConstraints=CA:FALSE"]
        for options in (["-subj", "/CN=replay-ca", "-keyout", "ca.key", "-out", "ca.crt"],
                        ["-subj", "/CN=ottla-node", "-keyout", "tls.key", "-out", "tls.crt", "-CA", "ca.crt", "-CAkey", "ca.key",
                         *(word for extension in extensions for word in ("-addext", extension))]):
            subprocess.run([*request, *options], cwd=directory, check=True, capture_output=True)
        return {file: (directory / file).read_text() for file in ("ca.crt", "tls.crt", "tls.key")}

    def install(self) -> None:
        super().install()
        self.forbid_bootstrap()

    def check_value_set(self) -> None:
        internal, external = self.release.accesses
        advertised = {(broker["host"], broker["port"]) for broker in self.release.info(external)["brokers"]}
        assert advertised == {(f"{pod.name}.{EXTERNAL_DOMAIN}", EXTERNAL_PORT) for pod in self.release.pods()}, "external addresses"
        tls_only = {"security.protocol": "SSL", "ssl.ca.location": internal.security["ssl.ca.location"]}
        for servers in (internal.servers, external.servers):
            self.expect_rejection(Access(servers), "requires TLS")
            self.expect_rejection(Access(servers, tls_only), "requires SASL")
            self.expect_rejection(Access(servers, internal.security | {"sasl.password": "wrong"}), "authentication failed")
        for port in NODE_PORTS:
            host = f"{self.release.name}-0.{self.release.name}-nodes.{self.release.namespace}.svc"
            self.expect_rejection(Access(f"{host}:{port}", tls_only), "requires a client certificate")
        self.release.ottla("kafka-configs", "--alter", "--user", "guest", "--add-config", "SCRAM-SHA-512=[password=guest-password]")
        guest = Access(external.servers, external.security | {"sasl.username": "guest", "sasl.password": "guest-password"})
        self.expect_rejection(guest, "TOPIC_AUTHORIZATION_FAILED")
        checks.service_monitor_scrapes_each_pod_once(self.release)

    def expect_rejection(self, access: Access, error: str) -> None:
        """Repeats the attempt, since a busy machine can make one fail for another reason."""
        def other_error() -> str:
            done = self.release.attempt("topic", "describe", TOPIC, access=access)
            assert done.returncode != 0, f"{access.servers} accepted a client that should get the error {error!r}"
            return "" if error in done.stderr else done.stderr + done.stdout

        self.cluster.until_resolved(f"the error {error!r} from {access.servers}", other_error)


class Tiered(Replay):
    """Only the active segments stay on the volumes, so the final reads come from MinIO."""

    topic_config = {"remote.storage.enable": "true", "segment.ms": 3000, "local.retention.bytes": 1, "retention.ms": -1}

    @contextmanager
    def surroundings(self) -> Iterator[None]:
        keys = {"access-key-id": object_store.ACCESS_KEY, "secret-access-key": object_store.SECRET_KEY}
        self.cluster.create(self.release.namespace, secret("ottla-s3", keys))
        self.cluster.names.others[f"minio.{self.release.namespace}.svc.{network.DOMAIN}"] = network.HOST
        self.release.overrides |= {"tieredStorage.url": f"s3://{object_store.BUCKET}/{object_store.PREFIX}",
                                   r"config.log\.retention\.check\.interval\.ms": 1000, r"config.log\.initial\.task\.delay\.ms": 0,
                                   r"config.ottla\.remote\.storage\.metadata\.endpoint": "http://minio:9000"}
        with object_store.Minio() as self.minio, closing(Forwarder((network.HOST, 9000), lambda: [("127.0.0.1", self.minio.port)])):
            yield

    def install(self) -> None:
        super().install()
        self.forbid_bootstrap()

    def check_value_set(self) -> None:
        def is_tiered() -> bool:
            offsets = self.release.attempt("kafka-get-offsets", "--topic", TOPIC, "--time", EARLIEST_LOCAL).stdout
            return len(re.findall(r":[1-9]\d*$", offsets, re.MULTILINE)) == PARTITIONS

        self.cluster.until("every partition has deleted local segments", is_tiered)
        segments = [key for key in self.minio.objects() if key.endswith(".log")]
        assert len(segments) >= PARTITIONS, f"MinIO holds too few segments: {list(self.minio.objects())}"


# Each with its own release name: the chart must work under any.
VALUE_SETS: dict[str, tuple[type[Replay], str]] = {
    "dedicated-racks": (DedicatedRacks, "events-2"),
    "secure-external": (SecureExternal, "ottla"),
    "tiered": (Tiered, "archive"),
}
