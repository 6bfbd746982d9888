"""TLS: every client with a certificate and with a log-in, who is refused, new keys while clients work, and nodes that
talk over SASL_SSL."""

import json
import os
import socket
import ssl
import subprocess
import tempfile
import time
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

from harness.admin import applied, create_topic
from harness.broker import Broker, BrokerError, free_ports, request
from harness.cli.tools import run_in_jvm
from harness.clients import clients
from harness.cluster import Cluster
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("kcat", "java", "go", "node", "tools", "kafka")]

SECURITY = "org.apache.kafka.common.security"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SECRET = "a1b2c3d4"
API_VERSIONS = 18


class Files:
    """An authority, and what it signed, in a directory that goes with the suite."""

    def __init__(self):
        self.directory = tempfile.TemporaryDirectory(prefix="tls-")
        self.path = Path(self.directory.name)
        self.authority("ca")
        self.authority("other")
        (self.path / "names").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\n")
        self.sign("server", "localhost")
        self.sign("client", "alice")
        self.sign("stranger", "alice", "other")
        self.keytool("-importcert", "-noprompt", "-alias", "ca", "-file", "ca.crt", "-keystore", "trust.jks",
                     "-storetype", "JKS", "-storepass", SECRET)

    def __truediv__(self, name):
        return str(self.path / name)

    def run(self, *command):
        done = subprocess.run(command, cwd=self.path, capture_output=True, text=True)
        assert done.returncode == 0, f"{' '.join(command)}: {done.stderr}"

    def keytool(self, *words):
        self.run("keytool", *words)

    def authority(self, name):
        self.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days",
                 "90", "-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", f"/CN={name}", "-addext", "keyUsage=keyCertSign,cRLSign")

    def sign(self, name, subject, authority="ca", days=60):
        """A key with a certificate, as PEM in three files and as PKCS#12."""
        self.run("openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout",
                 f"{name}.key", "-out", f"{name}.csr", "-subj", f"/C=DE/O=Exam Ltd/CN={subject}")
        self.run("openssl", "x509", "-req", "-in", f"{name}.csr", "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key",
                 "-CAcreateserial", "-days", str(days), "-extfile", "names", "-out", f"{name}.crt")
        (self.path / f"{name}.pem").write_text(self.text(f"{name}.key") + self.text(f"{name}.crt"))
        self.run("openssl", "pkcs12", "-export", "-inkey", f"{name}.key", "-in", f"{name}.crt", "-name", "key", "-out",
                 f"{name}.p12.new", "-passout", f"pass:{SECRET}")
        os.rename(self.path / f"{name}.p12.new", self.path / f"{name}.p12")

    def text(self, name):
        return (self.path / name).read_text()


class Node(Broker):
    """A node with more listeners than the harness needs, by name and protocol."""

    def __init__(self, more, settings, kind=None):
        super().__init__(settings=settings, kind=kind)
        self.more = {name: (free_ports(1)[0], protocol) for name, protocol in more.items()}

    def at(self, listener):
        return f"127.0.0.1:{self.more[listener][0]}"

    def properties(self):
        found = super().properties()
        for name, (port, protocol) in self.more.items():
            for key in ("listeners", "advertised.listeners"):
                found[key] += f",{name}://127.0.0.1:{port}"
            found["listener.security.protocol.map"] += f",{name}:{protocol}"
        return {**found, **self.settings}


def key_settings(files):
    return {
        "ssl.keystore.location": files / "server.p12", "ssl.keystore.password": SECRET, "ssl.keystore.type": "PKCS12",
        "ssl.truststore.location": files / "ca.crt", "ssl.truststore.type": "PEM",
    }


@contextmanager
def connecting(**variables):
    """How the client programs connect."""
    before = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


@pytest.fixture(scope="module")
def files():
    files = Files()
    with files.directory:
        yield files


@pytest.fixture(scope="module")
def node(files):
    return Node({"OPEN": "SSL", "MUTUAL": "SSL", "LOGIN": "SASL_SSL"}, {
        **key_settings(files),
        "listener.name.mutual.ssl.client.auth": "required",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*?),.*$/$1/,DEFAULT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.login.plain.sasl.jaas.config": f'{SECURITY}.plain.PlainLoginModule required user_bob="{SECRET}";',
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:ANONYMOUS;User:alice;User:bob",
    }).start()


@pytest.mark.parametrize("client", clients.COMMANDS)
def test_certificate_and_log_in(files, node, client):
    topic = create_topic(node.address, f"tls-{client}")
    records = [{"topic": topic, "key": f"{n:02x}", "value": "ab" * 1000 * n, "headers": []} for n in range(3)]
    with connecting(CLIENT_TLS=str(files.path)):
        clients.produce(client, node.at("MUTUAL"), records)
    with connecting(CLIENT_TLS=str(files.path), CLIENT_SASL=f"PLAIN bob {SECRET}"):
        got = clients.read(client, node.at("LOGIN"), [topic])
    assert [(record["key"], record["value"]) for record in got] == [(record["key"], record["value"]) for record in records], client


def test_kafkas_tools_with_a_settings_file(files, node):
    path = files.path / "tool.properties"
    path.write_text(f"security.protocol=SSL\nssl.truststore.location={files / 'trust.jks'}\nssl.truststore.password={SECRET}\n"
                    f"ssl.keystore.location={files / 'client.p12'}\nssl.keystore.password={SECRET}\n")
    topic = fresh("tls-tool")
    for words in (["--create", "--topic", topic], ["--describe", "--topic", topic]):
        status, out, err = run_in_jvm("kafka-topics", "--bootstrap-server", node.at("MUTUAL"), "--command-config", path, *words)
        assert status == 0, err
        assert topic in out


def client_context(files, own, authority="ca"):
    context = ssl.create_default_context(cafile=files / f"{authority}.crt")
    if own:
        context.load_cert_chain(files / f"{own}.crt", files / f"{own}.key")
    return context


def shake_hands(files, address, own=None, version=None, authority="ca"):
    """Connects and asks for ApiVersions. Returns the server's certificate, its version of TLS, and the answer."""
    context = client_context(files, own, authority)
    if version:
        context.minimum_version = context.maximum_version = version
    host, port = address.split(":")
    with socket.create_connection((host, port), 10) as plain, context.wrap_socket(plain, server_hostname=host) as secure:
        return secure.getpeercert(), secure.version(), request(secure, API_VERSIONS, 0)


def test_who_is_let_in(files, node):
    for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
        for listener, own, is_let_in in (
            ("OPEN", None, True), ("OPEN", "stranger", True), ("MUTUAL", "client", True),
            ("MUTUAL", None, False), ("MUTUAL", "stranger", False),
        ):
            try:
                got = shake_hands(files, node.at(listener), own, version)[1]
            except OSError as error:
                got = type(error).__name__
            assert (got == name) == is_let_in, f"{listener} with {name} and certificate {own}: {got}"
    try:
        shake_hands(files, node.at("OPEN"), authority="other")
    except ssl.SSLCertVerificationError:
        pass
    else:
        raise AssertionError("a client of another authority trusts the server")


def test_a_certificate_stands_for_a_user(files, node):
    topic = create_topic(node.address, "tls-user")
    admin = AdminClient({"bootstrap.servers": node.address})
    deny = AclBinding(ResourceType.TOPIC, topic, ResourcePatternType.LITERAL, "User:carol", "*", AclOperation.WRITE,
                      AclPermissionType.ALLOW)
    admin.create_acls([deny])[deny].result(30)
    files.sign("carol", "carol")
    files.sign("dave", "dave")
    for user, want in (("carol", None), ("dave", "TOPIC_AUTHORIZATION_FAILED")):
        errors = []
        producer = Producer(librdkafka(files, node.at("MUTUAL"), user))
        producer.produce(topic, b"x", on_delivery=lambda error, _, errors=errors: errors.append(error and error.name()))
        producer.flush(30)
        assert errors == [want], user


def librdkafka(files, address, own):
    return {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": files / "ca.crt",
            "ssl.certificate.location": files / f"{own}.crt", "ssl.key.location": files / f"{own}.key"}


def serial(files, node, listener="OPEN"):
    return shake_hands(files, node.at(listener))[0]["serialNumber"]


def troubles(node):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/troubles", timeout=10) as answer:
        return [one["sentence"] for one in json.load(answer)["troubles"] if one["cause"] == "certificate"]


@pytest.mark.ottla_only("Apache Kafka does not look at the files")
def test_new_keys_come_into_force_while_clients_work(files, node):
    topic = create_topic(node.address, "tls-renewed")
    errors, sent = [], 0
    producer = Producer({**librdkafka(files, node.at("MUTUAL"), "client"), "linger.ms": 5, "retries": 0, "error_cb": errors.append})

    def works(condition):
        """Sends on until something is true."""
        nonlocal sent
        until_when = time.monotonic() + 30
        while not condition():
            if time.monotonic() > until_when:
                raise AssertionError("not within 30 s")
            producer.produce(topic, b"x" * 1000, on_delivery=lambda error, _: error and errors.append(error))
            sent += 1
            producer.poll(0.02)

    first = serial(files, node)
    works(lambda: sent > 20)
    files.sign("server", "localhost")
    works(lambda: serial(files, node) != first)
    second = serial(files, node)
    # What cannot be used leaves the keys in force, and is told.
    good = (files.path / "server.p12").read_bytes()
    (files.path / "server.p12").write_bytes(good[:500])
    works(lambda: troubles(node))
    assert "server.p12" in troubles(node)[0]
    files.sign("server", "somebody.else")
    works(lambda: "ssl.allow.dn.changes" in "".join(troubles(node)))
    assert serial(files, node) == second, "the certificate's number"
    (files.path / "server.p12").write_bytes(good)
    works(lambda: not troubles(node))
    assert producer.flush(30) == 0, "unsent"
    assert errors == [], "errors"


def test_new_keys_by_a_setting_are_tried_first(files, node):
    files.sign("next", "localhost")
    before = serial(files, node)

    def alter(location):
        return run_in_jvm("kafka-configs", "--bootstrap-server", node.address, "--alter", "--entity-type", "brokers",
                          "--entity-name", "1", "--add-config", f"listener.name.open.ssl.keystore.location={location}")

    status, out, err = alter(files / "missing.p12")
    assert status != 0, "a file that is not there is refused"
    assert "missing.p12" in out + err
    assert serial(files, node) == before, "the certificate's number"
    status, out, err = alter(files / "next.p12")
    assert status == 0, out + err
    until("the new certificate", lambda: serial(files, node) != before)


@pytest.mark.ottla_only("Apache Kafka does not look at the files")
def test_a_short_lived_certificate_is_a_trouble_only_near_its_expiry(files):
    files.sign("fresh", "localhost", days=1)
    files.sign("due", "localhost", days=0)
    node = Node({"FRESH": "SSL", "DUE": "SSL"}, {
        **key_settings(files), **{f"listener.name.{name}.ssl.keystore.location": files / f"{name}.p12" for name in ("fresh", "due")}})
    try:
        node.start()
        until("a trouble", lambda: troubles(node))
        assert [sentence for sentence in troubles(node) if "listener DUE" not in sentence] == [], "other troubles"
    finally:
        node.remove()


@pytest.mark.ottla_only("Apache Kafka does not look at the files")
def test_what_cannot_be_honoured_does_not_start(files):
    for settings, sentence in (
        ({"ssl.keystore.password": "wrong"}, f"ssl.keystore.location={files / 'server.p12'}: the store password is wrong"),
        ({"ssl.keystore.location": "/missing"}, "ssl.keystore.location=/missing: failed to read the file"),
        ({"listener.name.open.ssl.client.auth": "required", "ssl.truststore.location": ""}, "ssl.truststore.location"),
        ({"ssl.principal.mapping.rules": "RULE:x"}, "ssl.principal.mapping.rules"),
    ):
        node = Node({"OPEN": "SSL"}, {**key_settings(files), **settings})
        try:
            node.start()
        except BrokerError:
            assert sentence in node.log_tail()
        else:
            raise AssertionError(f"{settings}: it starts")
        finally:
            node.remove()


class Other(Node):
    """A broker of a cluster that has its controller elsewhere."""

    def format(self, config, role=()):
        super().format(config, role)


# The second one is a broker of the first one's cluster.
@pytest.mark.parametrize(("first_kind", "second_kind"), [("ottla", "ottla"), ("kafka", "ottla")])
def test_nodes_talk_over_sasl_ssl(files, first_kind, second_kind):
    module = f'{SECURITY}.plain.PlainLoginModule required username="node" password="{SECRET}" user_node="{SECRET}";'
    common = {
        **key_settings(files), "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.inside.plain.sasl.jaas.config": module, "listener.name.controller.plain.sasl.jaas.config": module,
        "inter.broker.listener.name": "INSIDE", "authorizer.class.name": AUTHORIZER, "super.users": "User:node;User:ANONYMOUS",
        "listener.security.protocol.map": "CONTROLLER:SASL_SSL,PLAINTEXT:PLAINTEXT,INSIDE:SASL_SSL",
    }
    first = Node({"INSIDE": "SASL_SSL"}, common, first_kind)
    second = Other({"INSIDE": "SASL_SSL"}, {
        **common, "process.roles": "broker", "node.id": "2",
        "controller.quorum.bootstrap.servers": f"127.0.0.1:{first.controller_port}",
    }, second_kind)
    second.settings["listeners"] = f"PLAINTEXT://{second.address},INSIDE://{second.at('INSIDE')}"
    try:
        first.start()
        second.start()
        admin = AdminClient({"bootstrap.servers": first.address})
        eventually("both brokers", lambda: len(admin.list_topics(timeout=10).brokers), 2)
        topic = fresh("tls-nodes")
        applied(first.address, admin.create_topics([NewTopic(topic, 4, 2, config={"min.insync.replicas": "2"})]))
        # Requests that brokers forward, and records that they copy.
        records = [{"topic": topic, "key": f"{n:02x}", "value": "ab" * 5000, "headers": []} for n in range(50)]
        clients.produce("confluent", second.address, records)
        assert len(clients.read("confluent", first.address, [topic])) == 50, "records"
    finally:
        second.remove()
        first.remove()


@pytest.mark.ottla_only("Apache Kafka does not look at the files")
def test_three_nodes_get_new_keys_under_load(files):
    """All that anybody sends is encrypted, and everybody shows a certificate."""
    cluster = Cluster(["ottla"] * 3, [], {
        **key_settings(files), "ssl.client.auth": "required", "listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:SSL",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*?),.*$/$1/", "authorizer.class.name": AUTHORIZER,
        "super.users": "User:localhost;User:alice", "default.replication.factor": "3", "min.insync.replicas": "2",
    })

    def serials():
        return {shake_hands(files, node.address, "client")[0]["serialNumber"] for node in cluster.nodes}

    def answer():
        try:
            return serials()
        except OSError:
            return None

    try:
        for node in cluster.nodes:
            node.launch()
        until("all nodes answer", answer, 60)
        settings = {**librdkafka(files, cluster.address, "client"), "log_level": 0}
        admin = AdminClient(settings)
        topic = fresh("tls-three")
        eventually("three brokers", lambda: len(admin.list_topics(timeout=10).brokers), 3)
        applied(cluster.address, admin.create_topics([NewTopic(topic, 6)]), client_context(files, "client"))
        errors, sent = [], 0
        producer = Producer({**settings, "linger.ms": 5, "retries": 0, "error_cb": errors.append})
        with connecting(CLIENT_TLS=str(files.path)):
            java = clients.Background("java", "produce", cluster.address)

        def works(condition):
            nonlocal sent
            until_when = time.monotonic() + 60
            while not condition():
                assert time.monotonic() < until_when, "within 60 s"
                producer.produce(topic, b"x" * 1000, on_delivery=lambda error, _: error and errors.append(error))
                java.send({"topic": topic, "key": f"{sent % 256:02x}", "value": "ab" * 1000, "headers": []})
                sent += 1
                producer.poll(0.02)

        works(lambda: sent > 100)
        for _ in range(2):
            before = serials()
            files.sign("server", "localhost")
            works(lambda before=before: not before & serials())
        assert producer.flush(30) == 0, "unsent"
        assert errors == [], "errors"
        # The nodes trust each other's new keys, too: this one connects anew, and comes back into sync.
        cluster.nodes[0].kill()
        cluster.nodes[0].launch()
        until("the restarted node answers", answer, 60)  # Until then, a full ISR may predate the kill.
        until("all replicas in sync", lambda: all(
            len(part.isrs) == 3 for part in admin.list_topics(topic, timeout=10).topics[topic].partitions.values()), 60)
        assert [line for line in java.close() if "error" in line] == [], "errors of Java's producer"
        with connecting(CLIENT_TLS=str(files.path)):
            assert len(clients.read("confluent", cluster.address, [topic])) == 2 * sent, "records"
    finally:
        cluster.remove()
