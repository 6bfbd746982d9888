"""A side with TLS, SCRAM and ACLs on the listener MIRROR. The harness is a super user on another listener."""

from collections.abc import Sequence
from pathlib import Path

from confluent_kafka.admin import AclBinding, AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from harness.broker import free_ports
from harness.mirror.side import SECONDS, Side
from harness.schemas.registry import cli
from harness.stores.object_store import create_certificate
from harness.waiting import until

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


def start_secure(side: Side) -> Side:
    """Each side has its own CA."""
    [port], files = free_ports(1), side.cluster.directory / "tls"
    ca = create_certificate(files)
    (files / "server.pem").write_text((files / "private.key").read_text() + (files / "public.crt").read_text())
    (files / "client").write_text(f"bootstrap.servers=127.0.0.1:{port}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
                                  f"ssl.truststore.type=PEM\nssl.truststore.location={ca}\n")
    side.add_listener("SASL_SSL", port, port)
    side.cluster.settings |= {
        "ssl.keystore.type": "PEM", "ssl.keystore.location": files / "server.pem", "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.mirror.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    }
    return side.start()


def allow(side: Side, name: str, *acls: str) -> None:
    for acl in acls:
        cli("acl", "add", name, *acl.split(), "-b", side.address)


def user(side: Side, name: str, acls: Sequence[str]) -> Path:
    """Adds a user, and returns its client configuration file."""
    password, path = f"password-{side.node.port}", side.cluster.directory / "tls" / f"{name}.properties"
    cli("user", "add", name, "-b", side.address, stdin=f"{password}\n")
    allow(side, name, *acls)
    path.write_text(f'{path.with_name("client").read_text()}sasl.jaas.config={SCRAM} username="{name}" password="{password}";\n')
    until("the ACLs", lambda: len(acls_of(side, name)) == sum(acl.count(",") + 1 for acl in acls), SECONDS)
    return path


def acls_of(side: Side, name: str) -> set[AclBinding]:
    wanted = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, f"User:{name}", None, AclOperation.ANY,
                              AclPermissionType.ANY)
    return set(side.admin.describe_acls(wanted).result(SECONDS))
