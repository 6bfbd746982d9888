"""The client libraries' own tests, and the brokers that they assume."""

import json
import re
import shlex
import sys
from dataclasses import asdict
from pathlib import Path

from harness import install

from kafka_suites import client_install, sandbox
from kafka_suites.client_worker import Invocation
from kafka_suites.java_suites import JVM_OPTIONS, jars
from kafka_suites.model import HERE, Suite, Test

WORKER = ("env", f"PYTHONPATH={HERE.parent}", sys.executable, "-m", "kafka_suites.client_worker")
BOOTSTRAP = "localhost:9092"
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true",
        "super.users": "User:ANONYMOUS"}


def as_tests(suite: str, invocations: list[Invocation]) -> list[Test]:
    return [Test(suite, each.name, WORKER, json.dumps(asdict(each)), batch=each.name) for each in invocations]


def listing(directory: Path, env: dict[str, str], *command: str) -> str:
    return str(install.run(*sandbox.command("env", "-C", str(directory), *(f"{key}={value}" for key, value in env.items()), *command)))


def kafka_tools(home: Path) -> str:
    """Writes the scripts of a Kafka distribution that librdkafka's tests call."""
    (home / "bin").mkdir(exist_ok=True)
    for name, main in {"kafka-topics.sh": "TopicCommand", "kafka-acls.sh": "AclCommand"}.items():
        command = shlex.join(["java", *JVM_OPTIONS, "-cp", f"{jars('4.4.0')}/*", f"org.apache.kafka.tools.{main}"])
        (home / "bin" / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (home / "bin" / name).chmod(0o755)
    return str(home)


def librdkafka() -> list[Test]:
    """The tests that need a broker, in quick mode."""
    source = client_install.librdkafka()
    directory = source / "tests"
    (directory / "test.conf").write_text(f"bootstrap.servers={BOOTSTRAP}\ntest.timeout.multiplier=3\n")
    table, = re.findall(r"struct test tests\[\] = \{(.*?)\n\};", (directory / "test.c").read_text(), re.DOTALL)
    names = [name for name, flags in re.findall(r"_TEST\(\s*(\w+)\s*,(.*?)\),\n", table, re.DOTALL)
             if not re.search(r"TEST_F_(LOCAL|MANUAL|KNOWN_ISSUE)\b", flags)]
    env = {**client_install.librdkafka_env(), "TEST_KAFKA_VERSION": "4.0.0", "BROKERS": BOOTSTRAP, "KAFKA_PATH": kafka_tools(source.parent)}
    # With Kafka's default delay, consumers that start together join the same generation, as the tests assume.
    settings = {**ACLS, "super.users": "User:nobody", "num.partitions": "4", "group.initial.rebalance.delay.ms": "3000"}
    return as_tests("librdkafka", [
        Invocation(name, ["./test-runner", "-L", "-Q", "-p1"], str(directory), {**env, "TESTS": name}, [1, 2, 3], settings,
                   passed=rf"\| {name} +\| +PASSED", skipped=rf"\| {name} +\| +SKIPPED", failure=r'^### Test ".*\n.*')
        for name in names])


def rust_rdkafka() -> list[Test]:
    source = client_install.rust_rdkafka()
    env = {**client_install.librdkafka_env(), "KAFKA_HOST": BOOTSTRAP, "KAFKA_VERSION": "4.0.0"}
    return as_tests("rust-rdkafka", [
        Invocation(f"{program.name}.{name}", [str(program), "--exact", name], str(source), env, [0], {"num.partitions": "3"},
                   passed=" 1 passed", skipped=" 1 ignored", failure=r"panicked at .*(?:\n.*){1,3}")
        for program in sorted((source / "bin").iterdir())
        for name in re.findall(r"^(\w+): test$", listing(source, env, str(program), "--list"), re.MULTILINE)])


def kafka_go() -> list[Test]:
    """The root package, whose unit tests cannot be told from the others. Subtests count with their test."""
    source = client_install.kafka_go()
    env = {"KAFKA_VERSION": "4.0.0"}
    settings = {**ACLS, "message.max.bytes": "200000000", "group.initial.rebalance.delay.ms": "3000", "sasl.enabled.mechanisms": "PLAIN",
                "listener.name.sasl.plain.sasl.jaas.config":
                    'org.apache.kafka.common.security.plain.PlainLoginModule required user_adminplain="admin-secret";'}
    return as_tests("kafka-go", [
        Invocation(name, ["./tests", "-test.v", f"-test.run=^{name}$"], str(source), env, [1], settings,
                   passed="^--- PASS", skipped="^--- SKIP", failure=r"--- FAIL: \S+|^panic: .*|Error: .*\n.*")
        for name in listing(source, env, "./tests", "-test.list=^Test").split()])


def kafka_python() -> list[Test]:
    """The integration tests, except those for TLS and SASL, which start Kafka themselves."""
    source = client_install.kafka_python()
    pytest = ["venv/bin/python", "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    # The newest release that the client knows.
    env = {"KAFKA_URI": f"kafka://{BOOTSTRAP}", "KAFKA_VERSION": "4.3.0", "KAFKA_ROOT": str(source)}
    found = re.findall(r"^test/integration/(\w+)\.py::(\w+)", listing(source, env, *pytest, "--co", "test/integration"), re.MULTILINE)
    return as_tests("kafka-python", [
        Invocation(f"{module}.{name}", [*pytest, "--timeout=120", f"test/integration/{module}.py::{name}"], str(source), env, [0],
                   {**ACLS, "num.partitions": "4", "group.min.session.timeout.ms": "1000"},
                   passed=r"^\d+ passed", skipped=r"^\d+ skipped", failure="^E  .*")
        for module, name in dict.fromkeys(found) if module not in ("test_ssl_integration", "test_sasl_integration")])


SUITES: dict[str, Suite] = {"librdkafka": librdkafka, "rust-rdkafka": rust_rdkafka, "kafka-go": kafka_go, "kafka-python": kafka_python}
