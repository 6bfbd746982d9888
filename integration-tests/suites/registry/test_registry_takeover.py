"""`ottla schema check-takeover` and `ottla schema import`, against a second Ottla and mocks of older registries."""

import json
import socket
import ssl
import struct
from typing import Any

import pytest

from harness import install
from harness.broker import request
from harness.schemas.old_registry import Entry, OldRegistry
from harness.schemas.registry import RegistryBroker, fixed
from harness.waiting import until

pytestmark = pytest.mark.tier("system")

SETTING = "ottla.schema.registry."
RULES = {"domainRules": [{"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true"}]}


def entry(subject: str, version: int, schema_id: int, **fields: object) -> Entry:
    return {"subject": subject, "version": version, "id": schema_id, "schema": fixed(schema_id), **fields}


def referrer(subject: str, schema_id: int, target: str, **fields: object) -> Entry:
    return entry(subject, 1, schema_id, schema='["null","F"]', references=[{"name": "F", "subject": target, "version": 1}], **fields)


def history() -> list[Entry]:
    return [referrer("a/b", 9, "money"), entry("money", 1, 3), entry("money", 4, 5, metadata={"properties": {"a": "b"}}, ruleSet=RULES),
            entry("again", 1, 6, deleted=True), entry("again", 2, 6), entry("gone", 1, 7, deleted=True), entry("hidden", 1, 8),
            referrer(":.shop:a", 3, "z"), entry(":.shop:z", 1, 1)]


def expect_versions(broker: RegistryBroker, entries: list[Entry]) -> None:
    def by_slot(items: list[Entry]) -> dict[object, object]:
        fields = ("id", "schema", "references", "metadata", "ruleSet", "deleted")
        return {(it["subject"], it["version"]): [it.get(name) or None for name in fields] for it in items}

    assert by_slot(broker.registry.ok("GET", "/schemas?deleted=true&subjectPrefix=:*:")) == by_slot(entries)


def run(broker: RegistryBroker, command: str, url: str, *flags: object, code: int = 0) -> Any:
    return json.JSONDecoder().raw_decode(broker.cli("schema", command, "--from", url, "-o", "json", *flags, code=code))[0]


def log(broker: RegistryBroker) -> str:
    return broker.cli("topic", "consume", "_schemas")


def join_election(broker: RegistryBroker, group: str) -> None:
    name, member, kind, protocol = (struct.pack(">h", len(text)) + text.encode() for text in (group, "", "sr", "v0"))
    join = name + struct.pack(">ii", 300_000, 300_000) + member + kind + b"\0\0\0\1" + protocol + bytes(4)
    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        until("a coordinator", lambda: request(connection, 10, 0, name)[:2] == bytes(2))
        until("a member", lambda: request(connection, 11, 2, join)[4:6] == bytes(2))


def test_an_import_copies_everything_and_can_be_repeated() -> None:
    with OldRegistry(history()) as old, RegistryBroker() as broker, RegistryBroker() as second:
        old.settings["config"] = {"": {"compatibilityLevel": "FULL"}, "hidden": {"alias": "money"}, "cash": {"alias": "money"},
                                  "planned": {"compatibilityLevel": "NONE"}}
        old.settings["mode"].update({"money": {"mode": "READONLY"}, "again": {"mode": "IMPORT"}})
        old.failures = [429, 503]
        assert run(broker, "import", old.url, "--dry-run")["new_versions"] == 9
        assert "_schemas" not in broker.cli("topic", "list")
        run(broker, "import", old.url, "--settings-of", "planned")
        expect_versions(broker, old.entries)
        assert broker.registry.ok("GET", "/config/planned") == {"compatibilityLevel": "NONE"}
        before = log(broker)
        assert (run(broker, "import", old.url)["existing_versions"], log(broker)) == (9, before)

        # The source changes, and a killed import has left a subject in IMPORT mode.
        broker.registry.ok("PUT", "/mode/:.shop:z?force=true", {"mode": "IMPORT"})
        broker.registry.ok("PUT", "/mode", {"mode": "READONLY"})
        old.entries += [entry("gone", 2, 7), entry("money", 5, 20)]
        old.entries[0]["deleted"] = old.entries[1]["deleted"] = True
        old.settings["config"][""] = {"compatibilityLevel": "FORWARD"}
        assert run(broker, "import", old.url)["new_versions"] == 2
        run(second, "import", broker.url)
        for copy in (broker, second):
            expect_versions(copy, old.entries)
            modes = [copy.registry.call("GET", f"/mode/{scope}")[1].get("mode") for scope in ("", "money", "again", "gone", ":.shop:z")]
            assert modes == ["READONLY", "READONLY", None, None, None]
            assert copy.registry.ok("GET", "/subjects/cash/versions/latest")["id"] == 20
            assert copy.registry.ok("GET", "/config/:.shop:z?defaultToGlobal=true") == {"compatibilityLevel": "FORWARD"}
        run(broker, "check-takeover", broker.url)


def test_conflicts_are_named_before_anything_is_written() -> None:
    entries = [entry("taken", 1, 10), entry("same-id", 1, 1), referrer("user", 11, "taken"), entry("broken", 1, 12, schema="{"),
               entry("alias", 1, 13), entry("fine", 1, 14)]
    with OldRegistry(entries) as old, RegistryBroker() as broker:
        broker.registry.register("taken", fixed("own"))
        broker.registry.ok("PUT", "/config/alias", {"alias": "taken"})
        before = log(broker)
        conflicts = run(broker, "import", old.url, code=1)["conflicts"]
        assert (sorted(text.split("'")[1] for text in conflicts), log(broker)) == (["alias", "broken", "same-id", "taken", "user"], before)
        run(broker, "import", old.url, "--skip-conflicts", code=1)
        assert broker.registry.ok("GET", "/subjects") == ["fine", "taken"]
        for query in ("", "?permanent=true"):
            broker.registry.ok("DELETE", f"/subjects/fine{query}")
        old.entries = [entry("reuse", 1, 14, schema='"int"')]
        assert "--force" in run(broker, "import", old.url, code=1)["conflicts"][0]
        assert broker.registry.call("GET", "/mode/reuse")[0] == 404
        run(broker, "import", old.url, "--force")
        broker.cli("schema", "import", "--from", f"{old.url}/wrong", code=1)


def test_an_import_reserves_the_ids_that_the_source_has_deleted() -> None:
    with RegistryBroker() as old, RegistryBroker() as broker:
        for context in ("", ":.shop:"):
            for name in ("kept", "gone"):
                old.registry.register(context + name, fixed(name))
            for query in ("", "?permanent=true"):
                old.registry.ok("DELETE", f"/subjects/{context}gone{query}")
        assert [len(run(broker, "import", old.url)["changes"]) for _ in range(2)] == [2, 0]
        assert broker.registry.ok("PUT", "/ottla/max-id", {"maxId": 1}) == {"maxId": 2}
        assert [broker.registry.register(name, fixed("new"))[1]["id"] for name in ("new", ":.shop:new")] == [3, 3]


def test_the_own_schemas_of_the_destination_keep_their_history_and_settings() -> None:
    with OldRegistry([entry("own", 1, 10), entry("own", 2, 11), entry("locked", 1, 12)], karapace=True) as old, RegistryBroker() as broker:
        registry = broker.registry
        registry.register("own", fixed("own"))
        registry.ok("PUT", "/mode/locked", {"mode": "READONLY"})
        registry.ok("PUT", "/mode?force=true", {"mode": "IMPORT"})
        old.settings["config"] = {scope: {"compatibilityLevel": "NONE"} for scope in ("", "own", "locked")}
        for flags, count, level in (([], 3, "BACKWARD"), (["--overwrite-settings"], 1, "NONE")):
            assert len(run(broker, "import", old.url, "--skip-conflicts", *flags, code=1)["conflicts"]) == count
            levels = [registry.ok("GET", f"/config/{scope}?defaultToGlobal=true")["compatibilityLevel"] for scope in old.settings["config"]]
            assert levels == [level, level, "NONE"]
            assert [registry.ok("GET", f"/mode/{scope}")["mode"] for scope in ("", "locked")] == ["IMPORT", "READONLY"]
            assert registry.ok("GET", "/subjects/own/versions") == [1]


def test_karapace_is_imported_with_its_own_credentials() -> None:
    entries = [entry("a", 1, 1, deleted=True), entry("a", 2, 2, schema='{"type": "int"}', references=None), entry("b", 1, 3, deleted=True)]
    with RegistryBroker() as broker:
        pem, source, own = (broker.directory / name for name in ("old.pem", "source.properties", "own.properties"))
        pem.write_text(install.run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-", "-subj",
            "/CN=old", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"))
        source.write_text(f"bearer.auth.token=source\nssl.ca.location={pem}\n")
        own.write_text(f"bearer.auth.token=own\nschema.registry.ssl.ca.location={pem}\n")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(pem)
        with OldRegistry(entries, karapace=True, tls=tls) as old, OldRegistry([]) as other:
            assert "secret" not in broker.cli("schema", "import", "--from", old.url.replace("//", "//me:secret@"), "-C", own, code=3)
            for count in (3, 0):
                report = run(broker, "import", old.url, "--from-config", source)
                assert (report["new_versions"], report["changes"]) == (count, [])
            assert "with different formatting" in report["warnings"][0]
            expect_versions(broker, [entries[0], entry("a", 2, 2, schema='"int"'), entries[2]])
            run(broker, "import", old.url, "--from-config", source, "-C", own, "--registry", other.url, "--dry-run")
            assert (old.authorizations, other.authorizations) == ({"Bearer source"}, {"Bearer own"})


def test_the_check_names_each_difference_and_its_setting() -> None:
    settings = {f"{SETTING}listener": "", f"{SETTING}cors.allowed.origins": "https://a.test", "group.initial.rebalance.delay.ms": 0}
    with OldRegistry(history()) as old, RegistryBroker(settings) as broker:
        def failures(*flags: str) -> list[Entry]:
            return [row for row in run(broker, "check-takeover", old.url, *flags, code=1) if row["result"] != "ok"]

        old.settings["config"][""], old.origins = {"compatibilityLevel": "FULL"}, ["https://b.test"]
        broker.cli("topic", "create", "_schemas")
        broker.cli("topic", "produce", "_schemas", "-i", "json", stdin=old.records())
        join_election(broker, "old")
        topic = ["cleanup.policy=compact", "flush.messages=1"]
        server = ["rival.groups=old", "compatibility.level=FULL", "response.format=legacy",
                  "cors.allowed.origins=https://a.test,https://b.test"]
        before, flags = log(broker), ["--origin", "https://b.test"]
        command = f"ottla -b {broker.address} config set topic _schemas"
        assert [row["advice"] for row in failures(*flags)] == [f"run `{command} {it}`" for it in topic] + [
            f"set {SETTING}{it}" for it in server
        ]
        broker.cli("config", "set", "topic", "_schemas", *topic)
        flags += [f"--set={SETTING}{it}" for it in server]
        assert "All checks passed" in broker.cli("schema", "check-takeover", "--from", old.url, *flags)
        assert log(broker) == before

        old.entries += [entry(":.shop:broken", 1, 30, schema="{", deleted=True),
                        entry("hyphen", 1, 31, schema='{"type":"fixed","name":"F","namespace":"a-b","size":1}')]
        broker.cli("topic", "produce", "_schemas", "-i", "json", stdin='{"key": "?"}\n' + old.records())
        old.entries[6]["schema"] = '"long"'
        old.settings["config"]["money"], old.settings["mode"]["money"] = {"normalize": True}, {"mode": "READONLY"}
        assert [row["check"] for row in failures(*flags)] == [
            "records",
            "parsing",
            "versions",
            "ids",
            "lookups",
            "configs",
            "modes",
            "evolution",
        ]
        old.failures = [401] * 10
        assert [row["check"] for row in failures(*flags) if row["result"] == "UNKNOWN"] == ["group", "responses"]
