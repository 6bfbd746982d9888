"""A mirror over TLS and SASL, with the documented permissions and with fewer. The harness is a super user on another listener."""

import re
from contextlib import closing

import pytest

from harness.mirror import checks, commands
from harness.mirror.access import acls_of, allow, start_secure, user
from harness.mirror.checks import assert_mirrored, snapshot
from harness.mirror.side import SECONDS
from harness.waiting import until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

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
    assert commands.report("promote", "orders", *access, "--quiet-ms", 300)["warnings"] == []
    assert destination.offsets("billing", "orders") == {0: 12}
    assert "topics may be missing" in commands.run("verify", *access, code=1).stderr
    assert commands.rows("verify", "orders", *access)["orders", 0]["compared"] == 17
    assert "secret" not in destination.topics()
    assert acls_of(destination, "reader") == set()
    assert "password-" not in mirror.output()


def test_a_group_that_the_user_cannot_describe_needs_consent_and_with_offsets_prevents_a_promotion(source, destination, new_mirror):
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
            assert "billing" in commands.run("promote", "orders", *access, "--quiet-ms", 300, "--allow-loss", code=1).stderr
        assert "unrelated" in commands.run("promote", "orders", *access, "--quiet-ms", 300, code=1).stderr
        promoted = commands.report("promote", "orders", *access, "--quiet-ms", 300, "--allow-loss")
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


@pytest.mark.parametrize("acl, warnings", [
    ("describe group visible", ["groups may be missing", "topics may be missing"]),
    ("describe cluster", ["may not describe the source's topic secret"]),
], ids=["one-group", "cluster"])
def test_each_command_warns_of_what_the_permissions_hide(source, destination, new_mirror, acl, warnings):
    access = ["--from-config", user(source, "reader", [SOURCE_ACLS[0], acl]), "-b", destination.address]
    new_mirror("--all", *access).launch()
    checks.wait_for_ends(source, destination, ["orders"])
    planned = ["promote", "--all", *access, "--quiet-ms", 300]
    errors = commands.run(*planned, code=1).stderr
    assert [text for text in [*warnings, "grant", "--allow-loss"] if text not in errors] == []
    assert destination.config("orders")["ottla.mirror.state"] == "active"
    for words in (["status", *access], ["status", "-b", destination.address], [*planned, "--allow-loss"],
                  ["promote", "--all", "--force", "-b", destination.address]):
        errors = commands.run(*words).stderr
        assert [warning for warning in warnings if warning not in errors] == [], words


def test_the_advice_for_the_source_names_its_own_option(source, destination, tmp_path):
    settings = dict(line.split("=", 1) for line in user(source, "reader", SOURCE_ACLS).read_text().splitlines())
    without_sasl = settings | {"security.protocol": "SSL"}
    (config := tmp_path / "source").write_text("".join(f"{key}={value}\n" for key, value in without_sasl.items()))
    errors = commands.run("run", "--all", "--from-config", config, "-b", destination.address, code=None).stderr
    assert ("--from-config" in errors, "--client-config" in errors) == (True, False), errors
    config.write_text("".join(f"primary.{key}={value}\n" for key, value in settings.items()))
    assert "primary.security.protocol" in commands.run("run", "--all", "--from-config", config, "-b", destination.address, code=2).stderr


def test_acls_are_added_but_not_those_of_the_cluster(source, destination, new_mirror):
    allow(source, "app", "read topic orders", "write topic ord* --deny --host 127.0.0.9", "read group billing", "write txn pipe-*")
    allow(source, "operator", "alter cluster")
    allow(destination, "local", "read topic orders")
    reader = user(source, "reader", [*SOURCE_ACLS, "describe cluster"])
    new_mirror("--all", "--acls", "--from-config", reader, "-C", user(destination, "writer", DESTINATION_ACLS)).launch()
    until("the ACLs", lambda: acls_of(destination, "app") == acls_of(source, "app"), SECONDS)
    assert [len(acls_of(destination, name)) for name in ("app", "operator", "local")] == [4, 0, 1]
