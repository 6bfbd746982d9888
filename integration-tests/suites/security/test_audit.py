"""What an operator reads about clients: the audit log of a node with SASL and ACLs, and client-chosen names in a terminal."""

import contextlib
import http.client
import json
import os
import pty
import subprocess

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

from harness import install
from harness.broker import Broker, free_ports

pytestmark = pytest.mark.tier("system")

PASSWORD = "s3cret-value"


class Node(Broker):
    def __init__(self):
        super().__init__()
        self.sasl_port, self.audit = free_ports(1)[0], self.directory / "audit.log"

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",LOGIN://127.0.0.1:{self.sasl_port}"
        found["listener.security.protocol.map"] += ",LOGIN:SASL_PLAINTEXT"
        users = f'user_admin="{PASSWORD}" user_alice="{PASSWORD}"'
        return {
            **found,
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.login.plain.sasl.jaas.config": f"org.apache.kafka.common.security.plain.PlainLoginModule required {users};",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:ANONYMOUS",
            "ottla.audit.log.file": self.audit,
        }

    def client(self, user, password=PASSWORD):
        return AdminClient({"bootstrap.servers": f"127.0.0.1:{self.sasl_port}", "security.protocol": "SASL_PLAINTEXT", "log_level": 0,
                            "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password})


def wait(futures):
    for future in futures.values():
        with contextlib.suppress(KafkaException):
            future.result(30)


def post(node, path, body, cookie=""):
    """Returns the status and the session cookie."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30)) as connection:
        connection.request("POST", f"/api/v1/{path}", json.dumps(body), {"Cookie": cookie})
        response = connection.getresponse()
        return response.status, response.getheader("Set-Cookie", "").split(";")[0]


def use_console(node):
    assert post(node, "session", {"user": "alice", "password": "wrong-" + PASSWORD})[0] == 401, "a wrong password"
    for user, status in (("admin", 200), ("alice", 403)):
        _, cookie = post(node, "session", {"user": user, "password": PASSWORD})
        assert post(node, "topics/orders/messages", {"value": "x"}, cookie)[0] == status, f"{user} writes a record"


def test_authentications_denials_and_changes_are_audited():
    node = Node().start()
    try:
        admin, alice, intruder = node.client("admin"), node.client("alice"), node.client("alice", "wrong-" + PASSWORD)
        for client in (admin, admin, alice):
            wait(client.create_topics([NewTopic("orders", 1, 1)]))
        acl = (ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, "User:alice", "*", AclOperation.READ, AclPermissionType.ALLOW)
        wait(admin.create_acls([AclBinding(*acl)]))
        wait(admin.delete_acls([AclBindingFilter(*acl)]))
        with contextlib.suppress(KafkaException):
            intruder.list_topics(timeout=2)
        use_console(node)
        node.stop()
        text = node.audit.read_text()
    finally:
        node.remove()
    assert PASSWORD not in text, "a password is in the audit log"
    fields = ("event", "outcome", "principal", "address", "action", "resource_type", "resource_name")
    events = [tuple(event[field] for field in fields) for event in map(json.loads, text.splitlines())]
    wanted = [
        ("authentication", "success", "User:alice", "127.0.0.1", "PLAIN", None, None),
        ("authentication", "failure", None, "127.0.0.1", "PLAIN", None, None),
        ("authorization", "denied", "User:alice", "127.0.0.1", "CREATE", "TOPIC", "orders"),
        ("change", "success", "User:admin", "127.0.0.1", "CreateTopics", "TOPIC", "orders"),
        ("change", "failure", "User:admin", "127.0.0.1", "CreateTopics", "TOPIC", "orders"),
        ("change", "success", "User:admin", "127.0.0.1", "CreateAcls", "TOPIC", "orders"),
        ("change", "success", "User:admin", "127.0.0.1", "DeleteAcls", "TOPIC", "orders"),
        ("authentication", "success", "User:alice", "127.0.0.1", "CONSOLE", None, None),
        ("authentication", "failure", None, "127.0.0.1", "CONSOLE", None, None),
        ("change", "success", "User:admin", "127.0.0.1", "Produce", "TOPIC", "orders"),
        ("authorization", "denied", "User:alice", "127.0.0.1", "Produce", "TOPIC", "orders"),
    ]
    assert [event for event in wanted if event not in events] == [], f"events that are missing from {events}"


def on_terminal(command):
    ours, terminal = pty.openpty()
    try:
        subprocess.run(command, stdout=terminal, check=True, timeout=60)
        return os.read(ours, 1 << 16)
    finally:
        os.close(ours)
        os.close(terminal)


def test_kafka_tools_escape_names_and_records_on_a_terminal_and_keep_them_in_a_pipe():
    group = "a\x1b[31mb\nforged"
    node = Node().start()
    try:
        admin = node.client("admin")
        wait(admin.create_topics([NewTopic("orders", 1, 1)]))
        consumer = Consumer({"bootstrap.servers": node.address, "group.id": group, "log_level": 0})
        consumer.committed([TopicPartition("orders", 0)], 60)
        consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
        consumer.close()
        command = [install.ottla(), "kafka-consumer-groups", "--bootstrap-server", node.address, "--list"]
        assert subprocess.run(command, capture_output=True, check=True).stdout == f"{group}\n".encode(), "the output in a pipe"
        shown = on_terminal(command)
        assert (b"\x1b" in shown, b"[31mb\\nforged" in shown) == (False, True), f"the output on a terminal, {shown}"
        subprocess.run([install.ottla(), "topic", "produce", "orders", group, "-b", node.address], capture_output=True, check=True)
        command = [install.ottla(), "kafka-console-consumer", "--bootstrap-server", node.address, "--topic", "orders",
                   "--from-beginning", "--max-messages", "1"]
        assert subprocess.run(command, capture_output=True, check=True).stdout == f"{group}\n".encode(), "a record in a pipe"
        assert on_terminal(command) == rb"a\u{1b}[31mb\nforged" + b"\r\n", "a record on a terminal"
    finally:
        node.remove()
