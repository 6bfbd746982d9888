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

from harness import clients
from harness.admin import create_topic
from harness.broker import Broker, BrokerError, free_ports, request
from harness.cluster import Cluster
from harness.report import Skip, expect, expect_in, fresh, run_scenarios, scenario, scenarios, until
from harness.tools import run_in_jvm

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
        expect(done.returncode, 0, f"{' '.join(command)}: {done.stderr}")

    def keytool(self, *words):
        self.run("keytool", *words)

    def authority(self, name):
        self.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days",
                 "90", "-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", f"/CN={name}")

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


FILES = Files()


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


KEYS = {
    "ssl.keystore.location": FILES / "server.p12", "ssl.keystore.password": SECRET, "ssl.keystore.type": "PKCS12",
    "ssl.truststore.location": FILES / "ca.crt", "ssl.truststore.type": "PEM",
}
NODE = Node({"OPEN": "SSL", "MUTUAL": "SSL", "LOGIN": "SASL_SSL"}, {
    **KEYS,
    "listener.name.mutual.ssl.client.auth": "required",
    "ssl.principal.mapping.rules": "RULE:^CN=(.*?),.*$/$1/,DEFAULT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.login.plain.sasl.jaas.config": f'{SECURITY}.plain.PlainLoginModule required user_bob="{SECRET}";',
    "authorizer.class.name": AUTHORIZER,
    "super.users": "User:ANONYMOUS;User:alice;User:bob",
})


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


@scenarios("certificate-and-log-in", clients.COMMANDS)
def every_client(client):
    topic = create_topic(NODE.address, f"tls-{client}")
    records = [{"topic": topic, "key": f"{n:02x}", "value": "ab" * 1000 * n, "headers": []} for n in range(3)]
    with connecting(CLIENT_TLS=str(FILES.path)):
        clients.produce(client, NODE.at("MUTUAL"), records)
    with connecting(CLIENT_TLS=str(FILES.path), CLIENT_SASL=f"PLAIN bob {SECRET}"):
        got = clients.read(client, NODE.at("LOGIN"), [topic])
    expect([(record["key"], record["value"]) for record in got],
           [(record["key"], record["value"]) for record in records], client)


@scenario
def kafkas_tools_with_a_settings_file():
    path = FILES.path / "tool.properties"
    path.write_text(f"security.protocol=SSL\nssl.truststore.location={FILES / 'trust.jks'}\nssl.truststore.password={SECRET}\n"
                    f"ssl.keystore.location={FILES / 'client.p12'}\nssl.keystore.password={SECRET}\n")
    topic = fresh("tls-tool")
    for words in (["--create", "--topic", topic], ["--describe", "--topic", topic]):
        status, out, err = run_in_jvm("kafka-topics", "--bootstrap-server", NODE.at("MUTUAL"), "--command-config", path, *words)
        expect(status, 0, err)
        expect_in(topic, out)


def shake_hands(address, own=None, version=None, authority="ca"):
    """Connects and asks for ApiVersions. Returns the server's certificate, its version of TLS, and the answer."""
    context = ssl.create_default_context(cafile=FILES / f"{authority}.crt")
    if own:
        context.load_cert_chain(FILES / f"{own}.crt", FILES / f"{own}.key")
    if version:
        context.minimum_version = context.maximum_version = version
    host, port = address.split(":")
    with socket.create_connection((host, port), 10) as plain, context.wrap_socket(plain, server_hostname=host) as secure:
        return secure.getpeercert(), secure.version(), request(secure, API_VERSIONS, 0)


@scenario
def who_is_let_in():
    for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
        for listener, own, is_let_in in (
            ("OPEN", None, True), ("OPEN", "stranger", True), ("MUTUAL", "client", True),
            ("MUTUAL", None, False), ("MUTUAL", "stranger", False),
        ):
            try:
                got = shake_hands(NODE.at(listener), own, version)[1]
            except OSError as error:
                got = type(error).__name__
            expect(got == name, is_let_in, f"{listener} with {name} and certificate {own}: {got}")
    try:
        shake_hands(NODE.at("OPEN"), authority="other")
    except ssl.SSLCertVerificationError:
        pass
    else:
        raise AssertionError("a client of another authority trusts the server")


@scenario
def a_certificate_stands_for_a_user():
    topic = create_topic(NODE.address, "tls-user")
    admin = AdminClient({"bootstrap.servers": NODE.address})
    deny = AclBinding(ResourceType.TOPIC, topic, ResourcePatternType.LITERAL, "User:carol", "*", AclOperation.WRITE,
                      AclPermissionType.ALLOW)
    admin.create_acls([deny])[deny].result(30)
    FILES.sign("carol", "carol")
    FILES.sign("dave", "dave")
    for user, want in (("carol", None), ("dave", "TOPIC_AUTHORIZATION_FAILED")):
        errors = []
        producer = Producer(librdkafka(NODE.at("MUTUAL"), user))
        producer.produce(topic, b"x", on_delivery=lambda error, _, errors=errors: errors.append(error and error.name()))
        producer.flush(30)
        expect(errors, [want], user)


def librdkafka(address, own):
    return {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": FILES / "ca.crt",
            "ssl.certificate.location": FILES / f"{own}.crt", "ssl.key.location": FILES / f"{own}.key"}


def serial(listener="OPEN"):
    return shake_hands(NODE.at(listener))[0]["serialNumber"]


def troubles(node=NODE):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/troubles", timeout=10) as answer:
        return [one["sentence"] for one in json.load(answer)["troubles"] if one["cause"] == "certificate"]


def needs_ottla():
    if NODE.kind != "ottla":
        raise Skip("Apache Kafka does not look at the files")


@scenario
def new_keys_come_into_force_while_clients_work():
    needs_ottla()
    topic = create_topic(NODE.address, "tls-renewed")
    errors, sent = [], 0
    producer = Producer({**librdkafka(NODE.at("MUTUAL"), "client"), "linger.ms": 5, "retries": 0, "error_cb": errors.append})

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

    first = serial()
    works(lambda: sent > 20)
    FILES.sign("server", "localhost")
    works(lambda: serial() != first)
    second = serial()
    # What cannot be used leaves the keys in force, and is told.
    good = (FILES.path / "server.p12").read_bytes()
    (FILES.path / "server.p12").write_bytes(good[:500])
    works(troubles)
    expect_in("server.p12", troubles()[0])
    FILES.sign("server", "somebody.else")
    works(lambda: "ssl.allow.dn.changes" in "".join(troubles()))
    expect(serial(), second, "the certificate's number")
    (FILES.path / "server.p12").write_bytes(good)
    works(lambda: not troubles())
    expect(producer.flush(30), 0, "unsent")
    expect(errors, [], "errors")


@scenario
def new_keys_by_a_setting_are_tried_first():
    FILES.sign("next", "localhost")
    before = serial()

    def alter(location):
        return run_in_jvm("kafka-configs", "--bootstrap-server", NODE.address, "--alter", "--entity-type", "brokers",
                          "--entity-name", "1", "--add-config", f"listener.name.open.ssl.keystore.location={location}")

    status, out, err = alter(FILES / "missing.p12")
    expect(status != 0, True, "a file that is not there is refused")
    expect_in("missing.p12", out + err)
    expect(serial(), before, "the certificate's number")
    status, out, err = alter(FILES / "next.p12")
    expect(status, 0, out + err)
    until("the new certificate", lambda: serial() != before)


@scenario
def a_short_lived_certificate_is_a_trouble_only_near_its_expiry():
    needs_ottla()
    FILES.sign("fresh", "localhost", days=1)
    FILES.sign("due", "localhost", days=0)
    node = Node({"FRESH": "SSL", "DUE": "SSL"}, {
        **KEYS, **{f"listener.name.{name}.ssl.keystore.location": FILES / f"{name}.p12" for name in ("fresh", "due")}})
    try:
        node.start()
        until("a trouble", lambda: troubles(node))
        expect([sentence for sentence in troubles(node) if "listener DUE" not in sentence], [], "other troubles")
    finally:
        node.remove()


@scenario
def what_cannot_be_honoured_does_not_start():
    needs_ottla()
    for settings, sentence in (
        ({"ssl.keystore.password": "wrong"}, f"ssl.keystore.location={FILES / 'server.p12'}: the store password is wrong"),
        ({"ssl.keystore.location": "/missing"}, "ssl.keystore.location=/missing: failed to read the file"),
        ({"listener.name.open.ssl.client.auth": "required", "ssl.truststore.location": ""}, "ssl.truststore.location"),
        ({"ssl.principal.mapping.rules": "RULE:x"}, "ssl.principal.mapping.rules"),
    ):
        node = Node({"OPEN": "SSL"}, {**KEYS, **settings})
        try:
            node.start()
        except BrokerError:
            expect_in(sentence, node.log_tail())
        else:
            raise AssertionError(f"{settings}: it starts")
        finally:
            node.remove()


class Other(Node):
    """A broker of a cluster that has its controller elsewhere."""

    def format(self, config, role=()):
        super().format(config, role)


# The second one is a broker of the first one's cluster.
@scenarios("nodes-talk-over-sasl-ssl", [("ottla", "ottla"), ("kafka", "ottla")])
def nodes_talk(first_kind, second_kind):
    module = f'{SECURITY}.plain.PlainLoginModule required username="node" password="{SECRET}" user_node="{SECRET}";'
    common = {
        **KEYS, "ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN",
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
        until("both brokers", lambda: len(admin.list_topics(timeout=10).brokers) == 2)
        topic = fresh("tls-nodes")
        admin.create_topics([NewTopic(topic, 4, 2, config={"min.insync.replicas": "2"})])[topic].result(30)
        # Requests that brokers forward, and records that they copy.
        records = [{"topic": topic, "key": f"{n:02x}", "value": "ab" * 5000, "headers": []} for n in range(50)]
        clients.produce("confluent", second.address, records)
        expect(len(clients.read("confluent", first.address, [topic])), 50, "records")
    finally:
        second.remove()
        first.remove()


@scenario
def three_nodes_get_new_keys_under_load():
    """All that anybody sends is encrypted, and everybody shows a certificate."""
    needs_ottla()
    cluster = Cluster(["ottla"] * 3, [], {
        **KEYS, "ssl.client.auth": "required", "listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:SSL",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*?),.*$/$1/", "authorizer.class.name": AUTHORIZER,
        "super.users": "User:localhost;User:alice", "default.replication.factor": "3", "min.insync.replicas": "2",
    })

    def serials():
        return {shake_hands(node.address, "client")[0]["serialNumber"] for node in cluster.nodes}

    def answer():
        try:
            return serials()
        except OSError:
            return None

    try:
        for node in cluster.nodes:
            node.launch()
        until("all nodes answer", answer, 60)
        settings = {**librdkafka(cluster.address, "client"), "log_level": 0}
        admin = AdminClient(settings)
        topic = fresh("tls-three")
        until("three brokers", lambda: len(admin.list_topics(timeout=10).brokers) == 3)
        admin.create_topics([NewTopic(topic, 6)])[topic].result(30)
        errors, sent = [], 0
        producer = Producer({**settings, "linger.ms": 5, "retries": 0, "error_cb": errors.append})
        with connecting(CLIENT_TLS=str(FILES.path)):
            java = clients.Background("java", "produce", cluster.address)

        def works(condition):
            nonlocal sent
            until_when = time.monotonic() + 60
            while not condition():
                expect(time.monotonic() < until_when, True, "within 60 s")
                producer.produce(topic, b"x" * 1000, on_delivery=lambda error, _: error and errors.append(error))
                java.send({"topic": topic, "key": f"{sent % 256:02x}", "value": "ab" * 1000, "headers": []})
                sent += 1
                producer.poll(0.02)

        works(lambda: sent > 100)
        for _ in range(2):
            before = serials()
            FILES.sign("server", "localhost")
            works(lambda before=before: not before & serials())
        expect(producer.flush(30), 0, "unsent")
        expect(errors, [], "errors")
        # The nodes trust each other's new keys, too: this one connects anew, and comes back into sync.
        cluster.nodes[0].kill()
        cluster.nodes[0].launch()
        until("all replicas in sync", lambda: all(
            len(part.isrs) == 3 for part in admin.list_topics(topic, timeout=10).topics[topic].partitions.values()), 60)
        expect([line for line in java.close() if "error" in line], [], "errors of Java's producer")
        with connecting(CLIENT_TLS=str(FILES.path)):
            expect(len(clients.read("confluent", cluster.address, [topic])), 2 * sent, "records")
    finally:
        cluster.remove()


NODE.start()
run_scenarios()
