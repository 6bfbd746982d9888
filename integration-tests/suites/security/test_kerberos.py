"""GSSAPI: clients and nodes that log in with tickets of a KDC, which this suite starts."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.admin import create_topic
from harness.broker import Broker, free_ports
from harness.clients import clients
from harness.cluster import Cluster
from harness.names import fresh
from harness.waiting import eventually, until

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("kcat", "java", "go", "kafka", "kdc")]

MODULE = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"
SERVICE = "kafka/localhost@EXAM"
KDC_SECONDS = 20
ENCRYPTION_TYPES = ["aes128-sha1", "aes256-sha1", "aes128-sha2", "aes256-sha2"]
# The loopback address in a form that MIT's KDC takes for a host name with a domain, which a referral requires.
DOTTED_HOST = "127.1"


class Realm:
    """A KDC with the realm EXAM and the realm OTHER, whose users EXAM trusts, in a temporary directory."""

    def __init__(self):
        self.directory = tempfile.TemporaryDirectory(prefix="realm-")
        self.path = Path(self.directory.name)
        port = free_ports(1)[0]
        (self.path / "krb5.conf").write_text(
            "[libdefaults]\n default_realm = EXAM\n dns_canonicalize_hostname = false\n rdns = false\n"
            f"[realms]\n EXAM = {{\n  kdc = 127.0.0.1:{port}\n }}\n OTHER = {{\n  kdc = 127.0.0.1:{port}\n }}\n")
        (self.path / "kdc.conf").write_text(
            f"[kdcdefaults]\n kdc_listen = 127.0.0.1:{port}\n kdc_tcp_listen = 127.0.0.1:{port}\n"
            f"[realms]\n EXAM = {{\n  database_name = {self.path}/principal\n  key_stash_file = {self.path}/stash\n"
            f"  acl_file = {self.path}/acl\n }}\n"
            f" OTHER = {{\n  database_name = {self.path}/other\n  key_stash_file = {self.path}/other-stash\n }}\n"
            f"[domain_realm]\n {DOTTED_HOST} = EXAM\n[logging]\n kdc = FILE:{self.path}/kdc.log\n")
        os.environ |= {
            "KRB5_CONFIG": f"{self.path}/krb5.conf", "KRB5_KDC_PROFILE": f"{self.path}/kdc.conf",
            "KRB5CCNAME": f"FILE:{self.path}/tickets",
            # A JVM does not look at the variable, and says on stderr what it found here.
            "JDK_JAVA_OPTIONS": f"-Djava.security.krb5.conf={self.path}/krb5.conf",
        }
        self.run("kdb5_util", "create", "-s", "-P", "master")
        for name in ("alice", "bob", "mallory", SERVICE):
            self.run("kadmin.local", "-q", f"addprinc -randkey {name}")
            self.new_key(name)
        self.run("kadmin.local", "setstr", "krbtgt/EXAM", "session_enctypes", ",".join(ENCRYPTION_TYPES))
        self.run("kdb5_util", "-r", "OTHER", "create", "-s", "-P", "master")
        for realm in ("EXAM", "OTHER"):
            self.run("kadmin.local", "-r", realm, "addprinc", "-pw", "trust", "krbtgt/EXAM@OTHER")
        self.process = subprocess.Popen(["krb5kdc", "-n", "-r", "EXAM", "-r", "OTHER"], stdin=subprocess.DEVNULL,
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        eventually("a ticket", lambda: self.kinit("alice").returncode, 0, KDC_SECONDS)

    def run(self, *command):
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == 0, f"{' '.join(command)}: {done.stderr}"

    def keytab(self, name):
        return self.path / f"{name.split('/')[0]}.keytab"

    def new_key(self, name):
        """A new key, also in the keytab. ktadd writes in several steps, and a node must not reload the file between them."""
        keytab, staged = self.keytab(name), self.keytab("staged")
        if keytab.exists():
            shutil.copy(keytab, staged)
        self.run("kadmin.local", "-q", f"ktadd -k {staged} {name}")
        staged.replace(keytab)

    def add(self, name, keytab, *options):
        """Adds a principal to its realm and its keys to a keytab. Returns the login module."""
        admin = ("kadmin.local", "-r", name.split("@")[1])
        self.run(*admin, "addprinc", "-randkey", name)
        self.run(*admin, "ktadd", "-k", str(self.keytab(keytab)), *options, name)
        return f'{MODULE} keyTab="{self.keytab(keytab)}" principal="{name}";'

    def kinit(self, name):
        return subprocess.run(["kinit", "-k", "-t", self.keytab(name), name], capture_output=True)

    def module(self, name):
        return f'{MODULE} keyTab="{self.keytab(name)}" principal="{name}";'

    def remove(self):
        self.process.terminate()
        self.process.wait()
        self.directory.cleanup()


class Node(Broker):
    """A node with one more listener, where clients log in with tickets."""

    def __init__(self, host, module):
        super().__init__()
        self.login_address = f"{host}:{free_ports(1)[0]}"
        self.module = module

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",TICKETS://{self.login_address}"
        return found | {
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TICKETS:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "kafka",
            "listener.name.tickets.gssapi.sasl.jaas.config": self.module,
            "sasl.kerberos.principal.to.local.rules": "RULE:[1:$1](bob)s/bob/robert/,RULE:[1:$1@$0](carol@OTHER)s/@.*//,DEFAULT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:alice;User:robert",
        }


def login(realm, name):
    os.environ["CLIENT_SASL"] = f"GSSAPI {name}@EXAM {realm.keytab(name)}"


def records(topic):
    return [{"topic": topic, "key": f"{n:02x}", "value": "ab" * 1000 * n, "headers": []} for n in range(3)]


# Those that can: the packages of the others come without Kerberos.


@pytest.fixture(scope="module", autouse=True)
def realm():
    realm = Realm()
    yield realm
    realm.remove()


@pytest.fixture(scope="module")
def node(realm):
    return Node("localhost", realm.module(SERVICE)).start()


@pytest.mark.parametrize("client", ["kcat", "java", "go"])
def test_tickets(realm, node, client):
    topic = create_topic(node.address, f"kerberos-{client}")
    login(realm, "alice")
    clients.produce(client, node.login_address, records(topic))
    # Another user by a rule.
    login(realm, "bob")
    assert len(clients.read(client, node.login_address, [topic])) == 3, "records"


def ottla(*words, **environment):
    command = [os.environ["OTTLA_BIN"], *map(str, words)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=os.environ | environment)


def settings(realm, node, text):
    path = realm.path / "client.properties"
    path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\n{text}\n", encoding="utf-8")
    return "-b", node.login_address, "--client-config", path


def test_the_command_logs_in_with_a_keytab_or_after_kinit(realm, node):
    topic = create_topic(node.address, "kerberos-command")
    assert realm.kinit("alice").returncode == 0, "kinit"
    cached = "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true;"
    for text in (f"sasl.jaas.config={realm.module('alice')}", cached, "",
                 f"sasl.kerberos.keytab={realm.keytab('alice')}\nsasl.kerberos.principal=alice"):
        done = ottla("topic", "list", *settings(realm, node, text))
        assert done.returncode == 0, done.stderr
        assert topic in done.stdout


@pytest.mark.parametrize("encryption_type", ENCRYPTION_TYPES)
def test_encryption_type(realm, node, encryption_type):
    """The exchange with the KDC checks encryption and decryption against MIT's implementation."""
    module = realm.add(f"weiß-{encryption_type}@EXAM", encryption_type, "-e", f"{encryption_type}:normal")
    done = ottla("topic", "list", *settings(realm, node, f"sasl.jaas.config={module}"))
    assert done.returncode == 0, done.stderr


def test_the_command_reaches_a_service_in_another_realm(realm):
    node = Node(DOTTED_HOST, realm.add(f"kafka/{DOTTED_HOST}@EXAM", "dotted"))
    carol = settings(realm, node, f"sasl.jaas.config={realm.add('carol@OTHER', 'carol')}")
    mapped = realm.path / "mapped.conf"
    mapped.write_text((realm.path / "krb5.conf").read_text() + f"[domain_realm]\n {DOTTED_HOST} = EXAM\n")
    try:
        node.start()
        for how, config in (("by referral", realm.path / "krb5.conf"), ("by [domain_realm]", mapped)):
            done = ottla("topic", "list", *carol, KRB5_CONFIG=str(config))
            assert done.returncode == 0, f"{how}: {done.stderr}"
    finally:
        node.remove()


def test_who_has_no_right_or_no_ticket_is_told(realm, node):
    topic = create_topic(node.address, "kerberos-rights")
    denied = ottla("topic", "delete", "--yes", *settings(realm, node, f"sasl.jaas.config={realm.module('mallory')}"), topic)
    assert denied.returncode != 0, denied.stdout
    for text, why in (
        (f"sasl.jaas.config={realm.module('nobody').replace('nobody.keytab', 'alice.keytab')}", "no AES key for nobody@EXAM"),
        (f"sasl.kerberos.service.name=other\nsasl.jaas.config={realm.module('alice')}", "other/localhost@EXAM"),
    ):
        done = ottla("topic", "list", *settings(realm, node, text))
        assert why in done.stderr


def test_a_new_key_comes_into_force_and_old_tickets_hold(realm, node):
    login(realm, "alice")
    topic = create_topic(node.address, "kerberos-renewed")
    assert realm.kinit("alice").returncode == 0, "kinit"
    held = settings(realm, node, "")
    assert ottla("topic", "list", *held).returncode == 0, "before"
    realm.new_key(SERVICE)
    until("the new key", lambda: "loaded the Kerberos keytab" in node.log_tail() or node.kind == "kafka")
    assert ottla("topic", "list", *held).returncode == 0, "with a ticket of before"
    clients.produce("go", node.login_address, records(topic))


@pytest.mark.parametrize("controller", ["ottla", "kafka"])
def test_nodes_log_in(realm, node, controller):
    """Controllers and brokers of both kinds, which forward requests and copy records."""
    cluster = Cluster(["ottla", "kafka", "ottla"], [controller], {
        "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "kafka",
        "sasl.mechanism.inter.broker.protocol": "GSSAPI", "sasl.mechanism.controller.protocol": "GSSAPI",
        "listener.name.plaintext.gssapi.sasl.jaas.config": realm.module(SERVICE),
        "listener.name.controller.gssapi.sasl.jaas.config": realm.module(SERVICE),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:kafka;User:alice", "default.replication.factor": "3", "min.insync.replicas": "3",
    })
    login(realm, "alice")
    try:
        for member in cluster.nodes:
            member.host = "localhost"
        for member in cluster.nodes:
            member.launch()
        topic = fresh("kerberos-nodes")
        text = settings(realm, node, f"sasl.jaas.config={realm.module('alice')}")[2:]
        create = ("topic", "create", "-b", cluster.address, *text, "--partitions", 6, "--replicas", 3, topic)
        eventually("a topic on three brokers", lambda: ottla(*create).returncode, 0, 90)
        clients.produce("go", cluster.address, records(topic))
        assert len(clients.read("java", cluster.address, [topic])) == 3, "records"
    finally:
        cluster.remove()
