"""The schema registry takes its TLS, users, tokens and ACLs from a Kafka listener."""

import base64
import json
import shlex
import ssl
import time
from urllib.parse import quote
from urllib.request import ProxyHandler, Request, build_opener
from uuid import UUID

import pytest
from confluent_kafka import Producer

from harness import install
from harness.broker import free_ports
from harness.mirror.tokens import UNSECURED_VALIDATOR
from harness.schemas.registry import Client, RegistryBroker, fixed
from harness.waiting import eventually, until

pytestmark = pytest.mark.tier("system")

MODULES = {"plain": 'plain.PlainLoginModule required user_writer="plain-secret"', "scram-sha-512": "scram.ScramLoginModule required",
           "oauthbearer": 'oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="node"'}


class Secured(RegistryBroker):
    """Its open listener, on which the tests administer it, comes first. The registry must not choose that one."""

    def __init__(self, protocol, settings):
        super().__init__(settings)
        self.protocol, self.secure_port = protocol, free_ports(1)[0]
        self.pem, self.audit = self.directory / "node.pem", self.directory / "audit.log"
        self.pem.write_text(install.run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "-", "-subj",
            "/CN=writer", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"))
        self.tls = ssl.create_default_context(cafile=self.pem)

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",SECURE://127.0.0.1:{self.secure_port}"
        found["listener.security.protocol.map"] += f",SECURE:{self.protocol}"
        for store in ("keystore", "truststore"):
            found.update({f"ssl.{store}.type": "PEM", f"ssl.{store}.location": self.pem})
        return {**found, "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS", "ottla.audit.log.file": self.audit}

    def client(self, authorization=None):
        return Client(self.registry.address, authorization, self.tls)


def basic(login):
    return "Basic " + base64.b64encode(login.encode()).decode()


def bearer(user, seconds):
    parts = [{"alg": "none"}, {"sub": user, "iat": int(time.time()) - 9000, "exp": int(time.time()) + seconds}]
    return "Bearer " + "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


def expect_writer(broker, client):
    assert client.register("orders-value", fixed(1))[0] == 403
    broker.cli("acl", "add", "writer", "write", "topic", "orders")
    eventually("the ACL", lambda: client.register("orders-value", fixed(1))[0], 200)
    assert client.call("DELETE", "/subjects/orders-value")[0] == 403


def test_passwords_and_tokens_are_checked_before_the_body():
    modules = {f"listener.name.secure.{name}.sasl.jaas.config": f"org.apache.kafka.common.security.{text};"
               for name, text in MODULES.items()}
    modules["listener.name.secure.oauthbearer.sasl.server.callback.handler.class"] = UNSECURED_VALIDATOR
    with Secured("SASL_SSL", {"sasl.enabled.mechanisms": ",".join(MODULES).upper(), **modules}) as broker:
        for authorization in (None, "Basic", basic("writer:wrong"), basic("ANONYMOUS:"), "Bearer x", bearer("writer", -3600)):
            assert broker.client(authorization).call("POST", "/subjects/orders-value/versions", [])[0] == 401, authorization
        expect_writer(broker, broker.client(basic("writer:plain-secret")))
        assert [broker.client(bearer(user, 3600)).call("GET", "/schemas/ids/1")[0] for user in ("writer", "other")] == [200, 403]

        (broker.directory / "password").write_text("scram:secret")
        broker.cli("user", "add", "reader", "--password-file", broker.directory / "password")
        reader = broker.client(basic("reader:scram:secret"))
        eventually("the user", lambda: reader.call("GET", "/subjects"), (200, []))
        broker.cli("user", "remove", "reader")
        eventually("the end of the cached login", lambda: reader.call("GET", "/subjects")[0], 401, 10)

        config = broker.directory / "client.properties"
        config.write_text(f"security.protocol=SASL_SSL\nssl.ca.location={broker.pem}\nsasl.mechanism=PLAIN\n"
                          "sasl.username=writer\nsasl.password=plain-secret\n")
        assert "orders-value" in broker.cli("schema", "list", "-C", config, "--registry", broker.registry.address)
        broker.stop()
        lines = [line for line in broker.audit.read_text().splitlines() if '"schema-registry"' in line and "User:writer" in line]
        assert [sum(text in line for line in lines) for text in ("RegisterSchema", "DELETE /subjects/orders-value")] == [1, 1]
        assert "plain-secret" not in broker.audit.read_text() + broker.log.read_text()


def test_a_client_certificate_names_the_user():
    with Secured("SSL", {"ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/"}) as broker:
        try:
            response = broker.client().call("GET", "/subjects")
        except OSError:
            response = None
        assert response is None, "without a certificate"
        broker.tls.load_cert_chain(broker.pem)
        expect_writer(broker, broker.client())


def with_password(settings: dict[str, str]) -> Secured:
    module = f"org.apache.kafka.common.security.{MODULES['plain']};"
    return Secured("SASL_SSL", {"sasl.enabled.mechanisms": "PLAIN", "listener.name.secure.plain.sasl.jaas.config": module, **settings})


def console_session(broker: Secured) -> Client:
    console = Client(f"127.0.0.1:{broker.admin_port}")
    login = json.dumps({"user": "writer", "password": "plain-secret"}).encode()
    request = Request(f"http://{console.address}/api/v1/session", login, console.headers)
    with build_opener(ProxyHandler({})).open(request, timeout=40) as response:
        console.headers["Cookie"] = response.headers["Set-Cookie"].split(";")[0]
    return console


def test_a_producer_uses_referenced_versions_but_adds_none() -> None:
    with with_password({"ottla.schema.registry.register.operation": "Alter"}) as broker:
        client, console = broker.client(basic("writer:plain-secret")), console_session(broker)
        order = {"schema": '["null","F"]', "references": [{"name": "F", "subject": "money", "version": 1}]}
        broker.cli("acl", "add", "writer", "alter", "topic", "*")
        eventually("the ACL", lambda: client.register("money", fixed(1))[0], 200)
        assert client.register("money", fixed(2))[0] == 200
        console.ok("POST", "/api/v1/schemas/orders-value", {**order, "apply": True})
        broker.cli("acl", "add", "writer", "write", "topic", "orders")
        broker.cli("acl", "remove", "writer", "alter", "topic", "*")

        def statuses(version: int) -> set[int]:
            return {client.call("GET", f"/subjects/money/versions/{version}")[0], client.call("GET", f"/schemas/ids/{version}")[0],
                    client.register("money", fixed(version))[0], console.call("GET", f"/api/v1/schemas/money/{version}")[0]}

        eventually("the removal", lambda: statuses(2), {403})
        assert statuses(1) == {200}
        assert console.ok("GET", "/api/v1/schemas/money/1")["versions"] == [1]
        assert client.register("orders-value", **order)[0] == 200
        assert client.register("orders-key", fixed(3))[0] == 403
        assert console.call("POST", "/api/v1/schemas/orders-key", {"schema": fixed(3), "apply": True})[0] == 403
        broker.cli("acl", "add", "*", "describe", "topic", "mon*", "--deny")
        eventually("the deny ACL", lambda: statuses(1), {403})


def test_a_deny_on_a_reference_stops_the_console_from_decoding_and_encoding() -> None:
    with with_password({}) as broker:
        client, console, path = broker.client(basic("writer:plain-secret")), console_session(broker), "/api/v1/topics/orders/messages"
        broker.cli("topic", "create", "orders")
        for topic in ("orders", "*"):
            broker.cli("acl", "add", "writer", "all", "topic", topic)
        eventually("the ACL", lambda: client.register("money", {"type": "enum", "name": "T0", "symbols": ["EUR"]})[0], 200)
        for depth, (subject, inner) in enumerate((("line", "money"), ("orders-value", "line"))):
            schema = {"type": "record", "name": f"T{depth + 1}", "fields": [{"name": "f", "type": f"T{depth}"}]}
            assert client.register(subject, schema, references=[{"name": f"T{depth}", "subject": inner, "version": 1}])[0] == 200
        broker.cli("acl", "remove", "writer", "all", "topic", "*")
        eventually("the removal", lambda: client.call("GET", "/subjects/money/versions")[0], 403)
        record = {"value": '{"f":{"f":"EUR"}}'}
        console.ok("POST", path, record)
        assert "EUR" in str(console.ok("GET", path))
        broker.cli("acl", "add", "writer", "read", "topic", "money", "--deny")
        eventually("the deny ACL", lambda: client.call("GET", "/schemas/ids/1")[0], 403)
        assert "not authorized" in str(console.ok("GET", path)["records"][0]["value"])
        assert console.call("POST", path, record)[0] == 403


def test_the_console_decodes_only_with_schemas_that_the_registry_serves_to_its_user() -> None:
    with with_password({}) as broker:
        client, console, path = broker.client(basic("writer:plain-secret")), console_session(broker), "/api/v1/topics/own/messages"
        broker.cli("topic", "create", "own")
        for topic in ("own", "payroll"):
            broker.cli("acl", "add", "writer", "all", "topic", topic)
        schema = {"type": "enum", "name": "Grade", "symbols": ["SECRET"]}
        eventually("the ACL", lambda: client.register("payroll-value", schema)[0], 200)
        guid = client.ok("GET", "/schemas/ids/1")["guid"]
        console.ok("POST", path, {"value": "\0\0\0\0\1\0", "value_schema": ""})
        producer = Producer({"bootstrap.servers": broker.address})
        producer.produce("own", b"\0", partition=0, headers={"__value_schema_id": b"\1" + UUID(guid).bytes})
        assert producer.flush(30) == 0

        def values() -> list[dict]:
            return [record["value"] for record in console.ok("GET", path)["records"]]

        def expect_hidden() -> None:
            assert [("not authorized" in value["problem"], value["encoding"]) for value in values()] == [(True, "binary")] * 2
            assert console.ok("GET", f"{path}?search=SECRET")["records"] == []

        assert [value["text"] for value in values()] == ['"SECRET"'] * 2
        broker.cli("acl", "remove", "writer", "all", "topic", "payroll")
        eventually("the removal", lambda: client.call("GET", "/schemas/ids/1")[0], 403)
        expect_hidden()

        # The id is now ambiguous, which the error must not reveal. A restart empties the console's cache.
        broker.cli("acl", "add", "writer", "all", "topic", "payroll")
        eventually("the ACL", lambda: client.register(":.hr:payroll-value", '"int"')[0], 200)
        broker.cli("acl", "remove", "writer", "all", "topic", "payroll")
        broker.stop()
        broker.start()
        console = console_session(broker)
        eventually("the registry", lambda: client.call("GET", "/schemas/ids/1")[0], 403)
        expect_hidden()
        assert ".hr" not in str(values())


def test_no_alias_or_context_lends_the_console_a_forbidden_schema() -> None:
    with with_password({}) as broker:
        client, console, path = broker.client(basic("writer:plain-secret")), console_session(broker), "/api/v1/topics/own/messages"
        broker.cli("topic", "create", "own")
        for topic in ("own*", "payroll"):
            broker.cli("acl", "add", "writer", "all", "topic", topic)
        grade = {"type": "enum", "name": "Grade", "symbols": ["SECRET"]}
        eventually("the ACL", lambda: client.register("payroll-value", grade)[0], 200)
        broker.cli("acl", "remove", "writer", "all", "topic", "payroll")
        eventually("the removal", lambda: client.call("GET", "/schemas/ids/1")[0], 403)
        assert client.register("own-key", {**grade, "symbols": ["OPEN"]})[1]["id"] == 2
        references = [{"name": "Grade", "subject": "own-key", "version": 1}]
        assert client.register("own-list", ["Grade", "null"], references=references)[1]["id"] == 3
        client.ok("PUT", "/config/own-key", {"alias": "payroll-value"})
        client.ok("PUT", "/config/own-alias", {"alias": "own-key"})
        for schema in ("own-alias", "own-list"):
            assert console.call("POST", path, {"value": '"SECRET"', "value_schema": schema})[0] == 403, schema

        def problems() -> list[str]:
            return [record["value"].get("problem", "") for record in console.ok("GET", path)["records"]]

        for value in ("\0\0\0\0\1\0", "\0\0\0\0\3\0\0"):
            console.ok("POST", path, {"value": value, "value_schema": ""})
        assert ["not authorized" in problem for problem in problems()] == [True, True]
        # The path of the cached schema 1 now leads to one that the user may read.
        assert client.register(":.x:own-value", '"int"')[1]["id"] == 1
        assert "SECRET" not in str(console.ok("GET", path))


def test_the_console_rejects_records_while_its_user_is_throttled() -> None:
    with with_password({}) as broker:
        console, path = console_session(broker), "/api/v1/topics/own/messages"
        broker.cli("topic", "create", "own")
        broker.cli("quota", "set", "--user", "writer", "producer_byte_rate=1000")
        broker.cli("acl", "add", "writer", "write", "topic", "own")
        eventually("the ACL", lambda: console.call("POST", path, {"value": "x"})[0], 200)
        console.ok("POST", path, {"value": "x" * 500_000})
        status, response = console.call("POST", path, {"value": "x"})
        assert (status, "User:writer has exceeded its quota" in response["error"]) == (429, True)


def test_an_import_fails_if_the_source_hides_subjects() -> None:
    with with_password({}) as old, RegistryBroker() as broker:
        client, config = old.client(basic("writer:plain-secret")), old.directory / "source.properties"
        config.write_text(f"basic.auth.user.info=writer:plain-secret\nssl.ca.location={old.pem}\n")
        command = ["schema", "import", "--from", f"https://{old.registry.address}", "--from-config", config]
        for rule in (["describe-configs", "cluster"], ["all", "topic", "shown"], ["all", "topic", "*"]):
            old.cli("acl", "add", "writer", *rule)
        until("the ACL", lambda: all(client.register(name, fixed(name))[0] == 200 for name in ("shown", "hidden")))
        assert client.call("PUT", "/ottla/max-id", {"maxId": 9})[0] == 403
        broker.cli(*command, "--dry-run")
        old.cli("acl", "add", "writer", "all", "topic", "hidden", "--deny")
        eventually("the deny ACL", lambda: client.ok("GET", "/subjects"), ["shown"])
        assert "hides schema 2" in broker.cli(*command, code=1)
        old.cli("acl", "remove", "writer", "all", "topic", "*")
        eventually("the removal", lambda: client.call("GET", "/subjects/other/versions")[0], 403)
        assert "may hide subjects" in broker.cli(*command, "--skip-conflicts", code=1)
        assert broker.registry.ok("GET", "/subjects") == ["shown"]


def test_the_cli_grants_any_subject_and_warns_of_likely_typos() -> None:
    with with_password({}) as broker:
        client = broker.client(basic("writer:plain-secret"))

        def check(subject: str, add: list[str], remove: list[str], warns: bool) -> None:
            path = f"/subjects/{quote(subject, safe='')}/versions"
            broker.cli(*add)
            eventually(f"the effect of {add}", lambda: client.call("GET", path)[0], 404)
            assert ["warning" in row for row in json.loads(broker.cli("acl", "list", "-o", "json"))] == [warns], subject
            broker.cli(*remove)
            eventually(f"the effect of {remove}", lambda: client.call("GET", path)[0], 403)

        assert "--literal" in broker.cli("acl", "add", "writer", "read", "topic", "a,b", "--deny", code=2)
        tool = ["kafka-acls", "--bootstrap-server", broker.address, "--allow-principal", "User:writer", "--force", "--topic"]
        for subject in ("shop/money.proto", "https://example.com/a.json", "orders/", "a,b", "Order Line", "urn:a", "a*", "a "):
            advice = shlex.split(broker.cli("acl", "why", "writer", "describe", "topic", subject).split("`")[1])[1:]
            check(subject, advice, ["remove" if word == "add" else word for word in advice], "." not in subject)
        for prefix, warns in (("shop/", False), ("a b:", True)):
            rule = ["writer", "describe", "topic", f"{prefix}*"]
            check(f"{prefix}x", ["acl", "add", *rule], ["acl", "remove", *rule], warns)
            for subject, pattern in ((f"{prefix}x.proto", "literal"), (prefix, "prefixed")):
                words = [*tool, subject, "--resource-pattern-type", pattern]
                check(f"{prefix}x.proto", [*words, "--add"], [*words, "--remove"], warns)
