"""The command as a client with a log-in: settings files, `acl`, `user`, and Kafka's tools for them beside its own.

The broker has a listener with SASL for the tests, and one without for the harness, whose clients may do everything.
"""

import base64
import json
import os
import re
import shlex
import socket
import ssl
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import confluent_kafka
import kafka
import pytest

from harness import install
from harness.broker import Broker, free_ports
from harness.cli.tools import run_in_jvm
from harness.names import fresh
from harness.waiting import eventually, until
from harness.web import Service, serving

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("kcat", "tools", "ottla")]

PASSWORD = "an admin's = secret"
SECURITY = "org.apache.kafka.common.security"
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]


class Secure(Broker):
    """A node with users, access rules and delegation tokens."""

    def __init__(self, settings):
        super().__init__(settings=settings)
        self.secure_address = f"127.0.0.1:{free_ports(1)[0]}"

    def properties(self):
        found = super().properties()
        for key in ("listeners", "advertised.listeners"):
            found[key] += f",SECURE://{self.secure_address}"
        found["listener.security.protocol.map"] += ",SECURE:SASL_PLAINTEXT"
        return found


def settings(node, name, mechanism, user, password, *more):
    """A file that Java's clients read, too. Returns its path."""
    module = f"{SECURITY}.plain.PlainLoginModule" if mechanism == "PLAIN" else f"{SECURITY}.scram.ScramLoginModule"
    path = node.directory / f"{name}.properties"
    path.write_text(
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nbootstrap.servers={node.secure_address}\n"
        f'sasl.jaas.config={module} required username="{user}" password="{password}" {" ".join(more)};\n'
    )
    return str(path)


def ottla(*words, stdin="", env=None):
    done = subprocess.run(
        [install.ottla(), *map(str, words)], input=stdin, capture_output=True, text=True, timeout=60, env={**os.environ, **(env or {})}
    )
    return done.stdout, done.stderr, done.returncode


def admin(node, *words, stdin=""):
    """The command as the administrator; it has to succeed."""
    out, errors, code = ottla("-C", settings(node, "admin", "PLAIN", "admin", PASSWORD), *words, stdin=stdin)
    assert code == 0, f"{shlex.join(map(str, words))}: {errors}"
    return out


def user(node, name, mechanism="SCRAM-SHA-512"):
    """A new user; returns the settings to log in with."""
    admin(node, "user", "add", name, stdin="a user's password\n")
    path = settings(node, name, mechanism, name, "a user's password")
    eventually("the user", lambda: ottla("-C", path, "topic", "list")[2], 0)
    return path


def tool(node, name, line):
    """What Ottla's tool and Kafka's print, sorted, without what follows Kafka's exceptions."""
    config = settings(node, "admin", "PLAIN", "admin", PASSWORD)
    words = [*shlex.split(line), "--bootstrap-server", node.secure_address, "--command-config", config]
    out, errors, code = ottla(name, *words)
    their_code, their_out, _ = run_in_jvm(name, *words)
    both = []
    for text in (out, their_out):
        rows = [row for row in text.splitlines() if not row.startswith(("\tat ", "java.", "org.", "Caused by"))]
        both.append(sorted(row.strip() for row in rows if row.strip()))
    return both, (code, their_code), errors


# The state that each line leaves is what the next one finds, for both tools.
ACLS = """
--list --topic {t}
--add --allow-principal User:a --operation Read --operation describe --topic {t} --topic {t}-2
--add --allow-principal User:a --operation Read --operation describe --topic {t} --topic {t}-2
--add --producer --idempotent --allow-principal User:b --topic {t} --transactional-id {t}
--add --consumer --allow-principal User:b --allow-principal User:c --topic {t} --group {t} --resource-pattern-type prefixed
--add --deny-principal User:d --deny-host 10.0.0.1 --operation All --cluster
--list --topic {t}
--list --topic {t}-2 --resource-pattern-type match
--list --topic {t} --group {t} --transactional-id {t} --cluster --resource-pattern-type any
--list --principal User:b --principal User:c
--remove --topic {t}-2 --force
--remove --topic {t} --allow-principal User:a --operation Read --force
--remove --deny-principal User:d --deny-host 10.0.0.1 --cluster --force
--remove --idempotent --producer --allow-principal User:b --topic {t} --force
--list --topic {t} --resource-pattern-type match
--remove --topic {t} --group {t} --resource-pattern-type prefixed --force
--list --topic {t} --group {t} --resource-pattern-type match
"""
WRONG_ACLS = """
--list --add
--add --topic {t}
--add --allow-principal a --topic {t}
--add --allow-principal User:a
--add --allow-principal User:a --group {t} --operation Write
--add --allow-principal User:a --topic {t} --resource-pattern-type match
--add --producer --allow-principal User:a --group {t}
--add --consumer --allow-principal User:a --topic {t}
--list --producer --topic {t}
"""


@pytest.fixture(scope="module")
def node():
    node = Secure(settings={
        "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "listener.name.secure.plain.sasl.jaas.config":
            f'{SECURITY}.plain.PlainLoginModule required user_admin="{PASSWORD}";',
        **{f"listener.name.secure.scram-sha-{bits}.sasl.jaas.config": f"{SECURITY}.scram.ScramLoginModule required;"
           for bits in (256, 512)},
        "listener.name.secure.oauthbearer.sasl.server.callback.handler.class":
            f"{SECURITY}.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        "listener.name.secure.oauthbearer.sasl.jaas.config": f"{SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "delegation.token.secret.key": "a key for tokens",
    })
    yield node.start()
    node.stop()


def test_access_rules_are_changed_and_listed_with_the_same_words(node):
    topic = fresh("acls")
    for line in ACLS.strip().splitlines():
        line = line.replace("{t}", topic)
        if line.startswith("--list"):
            (got, want), codes, errors = tool(node, "kafka-acls", line)
            assert (got, codes) == (want, (0, 0)), f"{line}: {errors}"
            continue
        # A change can be made only once: Ottla's makes it, Kafka's finds it made.
        config = settings(node, "admin", "PLAIN", "admin", PASSWORD)
        words = [*shlex.split(line), "--bootstrap-server", node.secure_address, "--command-config", config]
        out, errors, code = ottla("kafka-acls", *words)
        assert code == 0, f"{line}: {errors}"
        again, want, _ = run_in_jvm("kafka-acls", *words)
        assert (again, "Adding" in want) == (0, False), f"{line}, by Kafka's tool afterwards"
    for line in WRONG_ACLS.strip().splitlines():
        _, codes, errors = tool(node, "kafka-acls", line.replace("{t}", topic))
        assert codes == (1, 1), f"{line}: {errors[:300]}"


def test_a_delegation_token_logs_in_until_it_is_over(node):
    config = ["--bootstrap-server", node.secure_address, "--command-config", settings(node, "admin", "PLAIN", "admin", PASSWORD)]

    def tokens(*words):
        out, errors, code = ottla("kafka-delegation-tokens", *words, *config)
        assert code == 0, errors
        return out

    created = tokens("--create", "--max-life-time-period", 3_600_000, "--renewer-principal", "User:a")
    token, hmac = next(row.split()[:2] for row in created.splitlines() if "User:admin" in row)
    until("the token", lambda: token in tokens("--describe", "--owner-principal", "User:admin"))
    (got, want), codes, errors = tool(node, "kafka-delegation-tokens", "--describe --owner-principal User:admin")
    assert (got, codes) == (want, (0, 0)), errors
    path = settings(node, "token", "SCRAM-SHA-256", token, hmac, 'tokenauth="true"')
    eventually("the log-in", lambda: ottla("-C", path, "topic", "list")[2], 0)
    assert "New expiry date" in tokens("--renew", "--hmac", hmac, "--renew-time-period", 600_000)
    assert "New expiry date" in tokens("--expire", "--hmac", hmac, "--expiry-time-period", -1)
    eventually("its end", lambda: ottla("-C", path, "topic", "list")[2], 1)


def test_a_user_may_do_what_the_rules_say_and_why_names_them(node):
    topic, name = fresh("why"), fresh("why-user")
    alone, path = user(node, name), settings(node, name, "SCRAM-SHA-256", name, "a user's password")
    admin(node, "topic", "create", topic)
    assert f" acl add {name} write topic {topic}`" in admin(node, "acl", "why", name, "write", "topic", topic)
    _, errors, code = ottla("-C", alone, "topic", "produce", topic, "refused")
    assert code != 0, f"a record without a right was taken: {errors}"
    admin(node, "acl", "add", name, "write", "topic", f"{topic[:-1]}*")
    assert f"{name} may write topic {topic}: " in admin(node, "acl", "why", name, "write", "topic", topic)
    eventually("the right", lambda: ottla("-C", path, "topic", "produce", topic, "taken")[2], 0)
    admin(node, "acl", "add", name, "write", "topic", topic, "--deny")
    assert "takes precedence" in admin(node, "acl", "why", name, "write", "topic", topic)
    until("the denial", lambda: ottla("-C", path, "topic", "produce", topic, "refused")[2] != 0)
    out = admin(node, "acl", "list", name)
    assert sorted(row.split()[1] for row in out.splitlines()[1:]) == ["allow", "deny"], out
    assert "add --execute" in admin(node, "acl", "remove", name)
    admin(node, "acl", "remove", name, "--execute")
    assert len(admin(node, "acl", "list", name).splitlines()) == 1, "lines"


def test_a_user_who_is_removed_cannot_log_in(node):
    name = fresh("gone")
    path = user(node, name)
    assert f"{name} " in admin(node, "user", "list")
    config = ["--bootstrap-server", node.secure_address, "--command-config", settings(node, "admin", "PLAIN", "admin", PASSWORD)]
    described = ottla("kafka-configs", "--describe", "--user", name, *config)[0]
    code, want, _ = run_in_jvm("kafka-configs", "--describe", "--user", name, *config)
    assert (sorted(described.split()), code) == (sorted(want.split()), 0), "kafka-configs"
    admin(node, "user", "remove", name)
    eventually("the removal", lambda: ottla("-C", path, "topic", "list")[2], 1)
    assert f"failed to authenticate to {node.secure_address} as {name}" in ottla("-C", path, "topic", "list")[1]
    assert ottla("-C", settings(node, "admin", "PLAIN", "admin", PASSWORD), "user", "remove", name)[2] == 4, "exit code"


def test_a_log_in_that_fails_is_told_as_that(node):
    good = settings(node, "admin", "PLAIN", "admin", PASSWORD)
    for what, address, path, want in (
            ("no log-in", node.secure_address, None, "requires SASL authentication with one of"),
            ("a wrong password", node.secure_address, settings(node, "wrong", "PLAIN", "admin", "no"), "as admin with PLAIN"),
            ("a log-in that is not asked for", node.address, good, "does not accept SASL authentication")):
        environment = {"OTTLA_CLIENT_CONFIG": path or ""}
        _, errors, code = ottla("-b", address, "topic", "list", env=environment)
        assert code == 1, f"{what}: {errors}"
        assert want in errors
        more = ["--command-config", path] if path else []
        out, errors, code = ottla("kafka-topics", "--bootstrap-server", address, "--list", *more)
        assert code == 1, f"{what}: {errors}"
        assert "SaslAuthenticationException" in errors


def token(name):
    """A bearer token without a signature."""
    now = int(time.time())
    parts = [{"alg": "none"}, {"sub": name, "iat": now, "exp": now + 600}]
    parts = [base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts]
    return f"{parts[0]}.{parts[1]}."


class Provider(Service):
    """Gives tokens to the client `me`, whose secret is `mine`."""

    def do_POST(self):
        asked = self.rfile.read(int(self.headers["Content-Length"])).decode()
        knows = self.headers["Authorization"] == f"Basic {base64.b64encode(b'me:mine').decode()}"
        answer = {"access_token": token("admin"), "expires_in": 600, "asked": asked} if knows else {"error": "invalid_client"}
        self.answer(200 if knows else 401, answer)


def test_a_bearer_token_comes_from_a_file_or_a_provider(node):
    file, path = node.directory / "token", node.directory / "bearer.properties"
    file.write_text(token("admin") + "\n")
    with serving(Provider) as provider:
        url = f"{provider}/token"
        for secret, at, want in (("", f"file://{file}", 0), ("mine", url, 0), ("another", url, 1)):
            known = f"sasl.oauthbearer.client.id=me\nsasl.oauthbearer.client.secret={secret}\n" if secret else ""
            path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{known}"
                            f"bootstrap.servers={node.secure_address}\nsasl.oauthbearer.token.endpoint.url={at}\n")
            out, errors, code = ottla("-C", path, "user", "list")
            assert code == want, f"{secret} {at}: {out}{errors}"
            assert ("invalid_client" if want else "") in errors


def test_console_tools_log_in_with_each_of_their_options(node):
    topic, path = fresh("console"), settings(node, "admin", "PLAIN", "admin", PASSWORD)
    pairs = [word for row in Path(path).read_text().splitlines() if row for word in ("--command-property", row)]
    admin(node, "topic", "create", topic)
    for number, more in enumerate((["--command-config", path], ["--producer.config", path], pairs)):
        _, errors, code = ottla(
            "kafka-console-producer", "--bootstrap-server", node.secure_address, "--topic", topic, *more, stdin=f"{number}\n"
        )
        assert code == 0, errors
    for more in (["--command-config", path], ["--consumer.config", path], pairs):
        out, errors, code = ottla(
            "kafka-console-consumer",
            "--bootstrap-server",
            node.secure_address,
            "--topic",
            topic,
            "--from-beginning",
            "--max-messages",
            3,
            "--timeout-ms",
            20000,
            *more,
        )
        assert (out, code) == ("0\n1\n2\n", 0), errors


def test_a_secure_node_is_made_by_one_command_and_its_files_are_for_clients(node):
    directory = node.directory / "secure"
    port, admin_port = free_ports(2)
    command = [install.ottla(), "start", "--secure", directory, "--set", f"ottla.admin.listener=127.0.0.1:{admin_port}"]
    address, java = f"localhost:{port}", str(directory / "java.properties")
    for more in (["--port", str(port)], []):  # The second start finds the directory.
        if not more:
            file = directory / "server.properties"
            file.write_text(re.sub(rf"(?m)^(listeners=.*)//[^:]*:{port}", rf"\1//:{port}", file.read_text()))
        with open(node.directory / "secure.log", "ab") as log:
            process = subprocess.Popen([*command, *more], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            eventually("the node", lambda: ottla("-C", java, "topic", "list")[2], 0)
            # Without a default data directory, the doctor does not check the host's free space.
            out, errors, code = ottla("-C", java, "doctor", "--admin", f"127.0.0.1:{admin_port}",
                                      env={"XDG_DATA_HOME": str(node.directory / "no-data")})
            assert code == 0, out + errors
            assert "DNS:localhost" in out
            written_and_read(directory, address, java, fresh(f"secure-{len(more)}"))
            assert "requires TLS" in ottla("-b", address, "topic", "list")[1]
            for config in ([], ["-C", java]):
                out, errors, code = ottla("health", "-b", address, *config)
                assert (out.split()[0].strip(":"), code) == ("serving", 0), errors
            # Only the edited file listens on that address.
            error = "Connection refused" if "--port" in more else "is not valid for 127.0.0.2"
            assert error in ottla("-b", f"127.0.0.2:{port}", "-C", java, "topic", "list")[1]
        finally:
            process.terminate()
            process.wait(30)


def written_and_read(directory, address, java, topic):
    """Each kind of client takes its file as it is."""
    # aiokafka takes Python's default context, which verifies certificates strictly.
    context = ssl.create_default_context(cafile=directory / "ca.pem")
    host, port = address.split(":")
    with socket.create_connection((host, port), 10) as plain:
        context.wrap_socket(plain, server_hostname=host).close()
    code, out, errors = run_in_jvm("kafka-topics", "--bootstrap-server", address, "--command-config", java, "--create",
                                   "--topic", topic)
    assert code == 0, f"kafka-topics: {out}{errors}"
    producer = confluent_kafka.Producer(json.loads((directory / "confluent-kafka.json").read_text()))
    producer.produce(topic, b"confluent")
    assert producer.flush(20) == 0, "records left"
    producer = kafka.KafkaProducer(**json.loads((directory / "kafka-python.json").read_text()))
    producer.send(topic, b"kafka-python").get(20)
    producer.close()
    kcat = ["kcat", "-F", directory / "kcat.conf", "-t", topic]
    subprocess.run([*kcat, "-P"], input="kcat\n", text=True, timeout=30, check=True)
    done = subprocess.run([*kcat, "-C", "-e", "-q"], capture_output=True, text=True, timeout=30)
    assert done.stdout == "confluent\nkafka-python\nkcat\n", done.stderr


@contextmanager
def secure_node(directory, *more):
    command = [install.ottla(), "start", "--secure", directory, "--set", "ottla.admin.listener=127.0.0.1:0", *more]
    log = directory.with_suffix(".log")
    with open(log, "wb") as file:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    try:
        until("the node", lambda: "ready after" in log.read_text())
        yield
    finally:
        process.terminate()
        process.wait(30)


def test_each_generated_user_is_revoked_as_the_manual_says(node):
    directory = node.directory / "revoked"
    server, admin_file, kcat = (directory / name for name in ("server.properties", "librdkafka.conf", "kcat.conf"))

    def password(path):
        return re.search(r"sasl.password=(.*)", path.read_text())[1]

    def variant(name, text):
        (directory / name).write_text(text)
        return directory / name

    def is_rejected(path):
        return "authentication failed" in ottla("-C", path, "topic", "list")[1]

    with secure_node(directory, "--port", str(free_ports(2)[0]), "--set", "delegation.token.secret.key=key"):
        old_admin, old_kcat = password(admin_file), password(kcat)
        old_node = re.search(r'user_ottla-node="(.*?)"', server.read_text())[1]
        assert len({old_admin, old_kcat, old_node}) == 3
        as_node = variant("old-node.conf", kcat.read_text().replace("=kcat", "=ottla-node").replace(old_kcat, old_node))
        assert [ottla("-C", path, "user", "list")[2] == 0 for path in (admin_file, as_node, kcat)] == [True, True, False]
        assert ottla("-C", kcat, "topic", "create", "orders")[2] == 0
        assert ottla("-C", kcat, "topic", "create", "_schemas")[2] != 0
        tool_options = ["--bootstrap-server", re.search(r"servers=(.*)", kcat.read_text())[1], "--command-config", admin_file]
        assert ottla("kafka-delegation-tokens", *tool_options, "--create", "--max-life-time-period", "-1")[2] == 0

        _, errors, code = ottla("-C", admin_file, "user", "add", "admin", stdin="changed\n")
        assert (code, "1 delegation token(s)" in errors, "PLAIN" in errors) == (0, True, False), errors
        as_admin = variant("new-admin.conf", admin_file.read_text().replace(old_admin, "changed"))
        eventually("the old password's end", lambda: is_rejected(admin_file), True)
        assert ottla("-C", as_admin, "acl", "remove", "kcat", "--execute")[2] == 0
        eventually("the end of the ACLs", lambda: "orders" in ottla("-C", kcat, "topic", "list")[0], False)
    server.write_text(server.read_text().replace(f' user_kcat="{old_kcat}"', "").replace(old_node, "another"))
    with secure_node(directory):
        as_plain_admin = variant("plain-admin.conf", admin_file.read_text().replace("SCRAM-SHA-512", "PLAIN"))
        for path in (admin_file, directory / "java.properties", as_plain_admin, kcat, as_node):
            assert is_rejected(path), path.name
        assert "kcat" not in ottla("-C", as_admin, "acl", "list")[0], "the restart restored the ACLs"
        assert ottla("-C", as_admin, "topic", "produce", "orders", "works")[2] == 0
