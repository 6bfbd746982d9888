"""Sources that differ from Apache Kafka in their settings, APIs or tokens. The proxy imitates them; no hosted service takes part."""

import re

import pytest
from kafka.protocol.admin import DescribeConfigsResponse
from kafka.protocol.metadata import ApiVersionsResponse

from harness.mirror import checks, commands, tokens
from harness.mirror.checks import assert_mirrored
from harness.mirror.commands import proxied
from harness.mirror.side import SECONDS
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("ottla")]

OFFSET_FOR_LEADER_EPOCH, SASL_AUTHENTICATE = 23, 36
UNLIMITED_MS, INT_MAX = "9223372036854", str(2**31 - 1)
# The source's value and the destination's.
ADAPTED = {
    "delete.retention.ms": ("-1", UNLIMITED_MS),
    "segment.ms": ("-1", UNLIMITED_MS),
    "max.compaction.lag.ms": ("-1", UNLIMITED_MS),
    "message.timestamp.before.max.ms": ("-1", UNLIMITED_MS),
    "message.timestamp.after.max.ms": ("-1", UNLIMITED_MS),
    "segment.bytes": (str(4 << 30), INT_MAX),
    "max.message.bytes": (str(4 << 30), INT_MAX),
    "compression.type": ("none", "uncompressed"),
}


def describe_as(source, values):
    """Makes the proxy report these settings, by topic."""
    def change(response):
        for result in response.results:
            for config in result.configs:
                config.value = values.get(result.resource_name, {}).get(config.name, config.value)

    source.proxy.on_response[DescribeConfigsResponse] = change


def test_settings_with_a_clear_meaning_are_adapted(source, destination, new_mirror):
    def settings(topic):
        config = destination.config(topic)
        return {key: config[key] for key in ADAPTED}

    reported, expected = ({key: pair[side] for key, pair in ADAPTED.items()} for side in (0, 1))
    for topic in ("created", "altered"):
        source.create(topic, 1, {"cleanup.policy": "compact"})
        source.write(topic)
    describe_as(source, {"created": reported})
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    until("the topic or an error", lambda: "created" in destination.topics() or "INVALID_CONFIG" in mirror.output(), SECONDS)
    assert "INVALID_CONFIG" not in mirror.output()
    assert_mirrored(source, destination, ["created", "altered"])
    assert settings("created") == expected
    describe_as(source, {"created": reported, "altered": reported})
    eventually("the new settings", lambda: settings("altered"), expected, SECONDS)
    commands.run("promote", "--all", *proxied(source, destination), "--quiet-ms", 300)
    commands.run("verify", *proxied(source, destination))
    destination.write("created")


def test_another_rejected_setting_is_named_with_its_topic(source, destination, new_mirror):
    def error_of(topic):
        return until(f"the error of {topic}", lambda: re.search(rf".*topic {topic}\b.*vendor-time.*", mirror.output()), SECONDS)[0]

    odd = {"message.timestamp.type": "vendor-time"}
    for topic in ("new", "existing"):
        source.create(topic)
        source.write(topic)
    describe_as(source, {"new": odd})
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    assert_mirrored(source, destination, ["existing"])
    describe_as(source, {"new": odd, "existing": odd})
    for error in map(error_of, ("new", "existing")):
        print(error, flush=True)
        assert "message.timestamp.type" in error and "source" in error and "up-to-date" not in error, error
    source.write("existing")
    assert_mirrored(source, destination, ["existing"])
    describe_as(source, {})
    assert_mirrored(source, destination, ["new"])


@pytest.mark.parametrize("versions", [range(0), range(1)], ids=["absent", "version-0"])
def test_a_source_without_a_required_api_fails_at_the_start(source, destination, new_mirror, versions):
    def limit(response):
        response.api_keys = [api for api in response.api_keys if api.api_key != OFFSET_FOR_LEADER_EPOCH or versions]
        for api in response.api_keys:
            if api.api_key == OFFSET_FOR_LEADER_EPOCH:
                api.min_version, api.max_version = versions[0], versions[-1]

    source.create("orders")
    source.write("orders")
    source.proxy.on_response[ApiVersionsResponse] = limit
    mirror = new_mirror("--all", *proxied(source, destination)).launch()
    until("the exit or a copy", lambda: mirror.process.poll() is not None or "orders" in destination.topics(), SECONDS)
    assert "orders" not in destination.topics()
    assert mirror.process.returncode == 1 and "OffsetForLeaderEpoch" in mirror.output(), mirror.output()


def test_an_opaque_token_is_read_from_its_file_at_each_authentication(new_side, destination, new_mirror, kind, cleanup, tmp_path):
    """The proxy stands for a vendor's broker: it replaces the opaque token with a JWT of the same length."""
    def validate(api_key, body):
        if api_key != SASL_AUTHENTICATE or not (found := re.search(b"auth=Bearer ([^\1]*)\1", body)):
            return body
        received.append(found[1].decode())
        return body.replace(found[1], jwt.encode())

    def rotate(name):
        token = name.ljust(len(jwt), "_")
        (tmp_path / "new").write_text(f"{token}\n")
        (tmp_path / "new").rename(tmp_path / "token")
        return token

    jwt, received = tokens.unsigned("mirror"), []
    source = new_side("source", [kind], settings=tokens.SETTINGS | {"listener.name.mirror.oauthbearer.connections.max.reauth.ms": 5000})
    cleanup.callback(source.add_proxy("SASL_PLAINTEXT").close)
    source.proxy.on_request = validate
    source.start().create("orders")
    source.write("orders")
    (tmp_path / "source.properties").write_text(tokens.client_properties(tmp_path / "token"))
    first = rotate("first")
    mirror = new_mirror("--all", "--from-config", tmp_path / "source.properties", *proxied(source, destination)).launch()
    checks.wait_for_round(source, destination, "orders")
    assert set(received) == {first}
    second = rotate("second")
    until("a re-authentication", lambda: second in received, SECONDS)
    third = rotate("third")
    source.node.stop()
    received.clear()
    source.start()
    checks.wait_for_round(source, destination, "orders")
    assert set(received) == {third}
    assert [token for token in (first, second, third) if token in mirror.output()] == []
