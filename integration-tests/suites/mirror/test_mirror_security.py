"""A mirror over TLS and SASL, with the documented permissions and with fewer. The harness is a super user on another listener."""

import re
from contextlib import closing

import pytest
from confluent_kafka.admin import AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from harness.broker import free_ports
from harness.mirror import checks, commands
from harness.mirror.checks import assert_mirrored, snapshot
from harness.mirror.side import SECONDS
from harness.object_store import create_certificate
from harness.registry import cli
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
SOURCE_ACLS = ["read,describe-configs topic orders", "describe group *"]
DESTINATION_ACLS = ["alter cluster", "write topic orders", "create,read,alter,alter-configs topic orders", "read group *",
                    "create,read,write topic __ottla_mirror"]


@pytest.fixture
def source(new_side, kind):
    source = start_secure(new_side("source", [kind]))
    for topic in ("orders", "secret"):
        source.create(topic)
        source.write(topic)
    return source


@pytest.fixture
def destination(new_side):
    return start_secure(new_side("destination"))


def start_secure(side):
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


def allow(side, name, *acls):
    for acl in acls:
        cli("acl", "add", name, *acl.split(), "-b", side.address)


def user(side, name, acls):
    """Adds a user, and returns its client configuration file."""
    password, path = f"password-{side.node.port}", side.cluster.directory / "tls" / f"{name}.properties"
    cli("user", "add", name, "-b", side.address, stdin=f"{password}\n")
    allow(side, name, *acls)
    path.write_text(f'{path.with_name("client").read_text()}sasl.jaas.config={SCRAM} username="{name}" password="{password}";\n')
    until("the ACLs", lambda: len(acls_of(side, name)) == sum(acl.count(",") + 1 for acl in acls), SECONDS)
    return path


def acls_of(side, name):
    wanted = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, f"User:{name}", None, AclOperation.ANY,
                              AclPermissionType.ANY)
    return set(side.admin.describe_acls(wanted).result(SECONDS))


def test_the_documented_permissions_suffice(source, destination, new_mirror):
    access = ["--from-config", user(source, "reader", SOURCE_ACLS), "-C", user(destination, "writer", DESTINATION_ACLS)]
    mirror = new_mirror("--all", *access).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    source.grow("orders", 2)
    source.delete_records("orders", 3)
    checks.wait_for_round(source, destination, "orders")
    assert_mirrored(source, destination, ["orders"])
    assert commands.rows("status", *access, code=None)["orders", 0]["lag_records"] == 0
    mirror.stop()
    source.commit("billing", "orders", 12)
    commands.run("promote", "orders", *access, "--quiet-ms", 300)
    assert destination.offsets("billing", "orders") == {0: 12}
    assert commands.rows("verify", *access)["orders", 0]["compared"] == 17
    assert "secret" not in destination.topics()
    assert acls_of(destination, "reader") == set()
    assert "password-" not in mirror.output()


def test_a_group_that_the_user_cannot_describe_prevents_a_promotion_only_with_offsets(source, destination, new_mirror):
    """ConsumerGroupDescribe fails if the user may not describe one of the group's topics."""
    def join(group):
        member = source.consumer(group, {"group.protocol": "consumer", "auto.offset.reset": "earliest"})
        member.subscribe(["secret"])
        assert member.poll(SECONDS).offset() == 0
        return closing(member)

    access = ["--from-config", user(source, "reader", SOURCE_ACLS), "-b", destination.address]
    source.commit("billing", "orders", 4)
    new_mirror("orders", *access).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    with join("unrelated"):
        with join("billing"):
            assert "billing" in commands.run("promote", "orders", *access, "--quiet-ms", 300, code=1).stderr
        promoted = commands.report("promote", "orders", *access, "--quiet-ms", 300)
    assert "unrelated" in " ".join(promoted["warnings"])
    assert destination.offsets("billing", "orders") == {0: 4}


@pytest.mark.parametrize("missing", DESTINATION_ACLS[:2], ids=["alter", "write"])
def test_a_user_without_a_permission_changes_nothing(source, destination, start_mirror, new_mirror, missing):
    mirror = start_mirror("orders")
    assert_mirrored(source, destination, ["orders"])
    mirror.stop()
    before = snapshot(destination, "orders", "billing")
    config = user(destination, "limited", [acl for acl in DESTINATION_ACLS if acl != missing])
    source.write("orders")
    source.delete_records("orders", 3)
    source.commit("billing", "orders", 5)
    if missing == "alter cluster":
        source.alter("orders", {"retention.ms": 123456789})
        source.grow("orders", 2)
        commands.run("promote", "orders", "--force", "-C", config, code=1)
    denied = new_mirror("orders", "--from", source.address, "-C", config).launch()
    until("the mirror reports the denial", lambda: re.search("(?i)authoriz|denied", denied.output()), SECONDS)
    assert snapshot(destination, "orders", "billing") == before


def test_a_wrong_password_ends_the_mirror(source, destination):
    config = user(source, "reader", SOURCE_ACLS)
    config.write_text(config.read_text().replace("password-", "wrong-"))
    done = commands.run("run", "--all", "--from-config", config, "-b", destination.address, code=None)
    assert done.returncode != 0 and "authenticat" in done.stderr.lower(), done.stderr


def test_acls_are_added_but_not_those_of_the_cluster(source, destination, new_mirror):
    allow(source, "app", "read topic orders", "write topic ord* --deny --host 127.0.0.9", "read group billing", "write txn pipe-*")
    allow(source, "operator", "alter cluster")
    allow(destination, "local", "read topic orders")
    reader = user(source, "reader", [*SOURCE_ACLS, "describe cluster"])
    new_mirror("--all", "--acls", "--from-config", reader, "-C", user(destination, "writer", DESTINATION_ACLS)).launch()
    until("the ACLs", lambda: acls_of(destination, "app") == acls_of(source, "app"), SECONDS)
    assert [len(acls_of(destination, name)) for name in ("app", "operator", "local")] == [4, 0, 1]
