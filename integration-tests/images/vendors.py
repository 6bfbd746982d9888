"""Paths, users, init scripts and health checks that were written for other vendors' images."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from images import keys
from images.container import ALONE, Container
from images.modules import STARTED
from images.project import USER

SERVER = "--bootstrap-server localhost:9092"
ADMIN = "localhost:9644"
# A command line, its exit code and a part of its output.
LINES = [
    (f"./opt/kafka/bin/kafka-topics.sh {SERVER} --create --topic a", 0, ""),
    *((f"{home}/bin/kafka-topics.sh {SERVER} --list", 0, "a\n") for home in (".", "/kafka", "$KAFKA_HOME", "/opt/bitnami/kafka")),
    (f"kafka-run-class.sh kafka.tools.GetOffsetShell {SERVER} --topic a", 0, "a:0:0"),
    ("kafka-run-class kafka.tools.JmxTool", 1, "original image"),
    ("kafka-jmx.sh", 127, "original image"),
    ("zookeeper-shell localhost:2181 ls /", 127, "ottla health"),
    ("cub sr-ready localhost 8081 1", 2, "Confluent's image"),
    ("timeout 20s nc -z localhost 9092", 0, ""),
    ("echo | nc -q1 localhost 9092", 0, ""),
    ("netstat -ltnp | grep 9092", 0, "LISTEN"),
    ("A=b nohup printenv A && ! printenv UNSET", 0, "b"),
    ("cub kafka-ready --bootstrap_broker_list=localhost:1 1 1", 1, "localhost:1"),
    ("cub kafka-ready -c /opt/bitnami/kafka/config/producer.properties 1 20", 0, ""),
    ("echo bootstrap.servers=localhost:1 >/tmp/cub; cub kafka-ready -c /tmp/cub 1 2", 1, "fewer than 1"),
    ("list-topics", 127, "original image"),
    ("timeout 20 env A=b sh -c 'nc localhost 9092 -zv -w20'", 0, "open"),
    ("timeout 20 nc localhost 9 -z", 1, ""),
    ("echo nc | xargs echo sh", 0, "sh nc"),
    ("pgrep -lf 'kafka[.]Kafka'", 0, "1 ottla"),
    ("pgrep java", 1, "ottla health"),
    (f"curl -fsS http://{ADMIN}/metrics -m 20", 0, "# TYPE"),
    (f"curl -s -o /dev/null -w '%{{http_code}}' {ADMIN}/none", 0, "404"),
    (f"curl --fail {ADMIN}/none", 22, "404"),
    ("curl localhost:9", 7, "failed to connect"),
    (f"curl -X POST {ADMIN}", 2, "original image"),
]


@contextmanager
def running(folders: Path, mounts: dict[str, Path] | None = None, until: str = STARTED, **options: Any) -> Iterator[Container]:
    """A container whose log contains `until`."""
    setup = [f"mkdir -p $root{place}; mount --bind {source} $root{place}" for place, source in (mounts or {}).items()]
    container = Container(folders, setup="\n".join([ALONE, *setup]), **options)
    try:
        if until != STARTED:
            assert container.process.wait(60) != 0, "a failed start"
        container.wait(until, lambda: until in container.text())
        yield container
    finally:
        container.remove()


@contextmanager
def volume() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="integration-volume-") as name:
        os.chmod(name, 0o777)
        yield Path(name)


def shell(container: Container, line: str, code: int = 0) -> str:
    found, out = container.run("/bin/sh", "-c", line, user=USER, env=container.env, timeout=90)
    assert found == code, f"{line}: {out[-500:]}: exit status"
    return str(out)


def scripts_and_health_checks(folders: Path) -> None:
    with running(folders) as container:
        for line, code, text in LINES:
            assert text in shell(container, line, code)
        assert re.findall(".*(?:ottla: loaded|ignored).*", container.text()) == [], "notes about the image's own files"


def console_link_at_any_log_level(folders: Path) -> None:
    for level in ("INFO", "WARN", "OFF"):
        with running(folders, env={"KAFKA_LOG4J_ROOT_LOGLEVEL": level, "KAFKA_OTTLA_ADMIN_LISTENER": "0.0.0.0:9644"}) as container:
            assert re.findall(r"http://(\S+)/#token=\w+", container.text()) == [ADMIN], f"links at {level}"


def log_dir_applies_unless_data_exists(folders: Path) -> None:
    env = {"KAFKA_LOG_DIR": "/data"}
    with volume() as old, volume() as new:
        mounts = {"/var/lib/kafka/data": old, "/data": new}
        with running(folders, mounts) as container:
            shell(container, f"kafka-topics {SERVER} --create --topic kept")
        with running(folders, mounts, env=env) as container:
            assert "kept" in shell(container, f"kafka-topics {SERVER} --list")
            assert "KAFKA_LOG_DIR=/data: ignored" in container.text()
        with running(folders, {"/data": new}, env=env):
            assert (new / "meta.properties").exists(), "data on the volume"


def bitnami_volume_and_init_scripts(folders: Path) -> None:
    path = "/docker-entrypoint-initdb.d/a.sh"
    script = b"echo ran >> /bitnami/kafka/runs; echo num.partitions=7 >> $KAFKA_CONF_FILE"
    options = {"env": {"KAFKA_CFG_NODE_ID": "0"}, "files": {path: script}}
    with volume() as data:
        mounts = {"/bitnami/kafka": data}
        with running(folders, mounts, user="1001:0", **options) as container:
            assert "num.partitions=7" in shell(container, "cat /etc/kafka/kafka.properties")
        with running(folders, mounts, 'set `user: "1001"`', **options):
            pass
        with running(folders, mounts, user="1001:0", command=["/entrypoint.sh", "/run.sh"], **options) as container:
            assert (data / "runs").read_text() == "ran\nran\n", "runs of the script"
            assert "num.partitions=7" in shell(container, "cat /etc/kafka/kafka.properties")
    with running(folders, until=f"{path} failed with exit code 3", files={path: b"exit 3"}):
        pass
    with running(folders, env={"KAFKA_LISTENERS": "PLAINTEXT://:9092"}, files={path: b"exit 3"}) as container:
        assert "set KAFKA_INITSCRIPTS_DIR" in container.text()


def bitnami_client_files(folders: Path) -> None:
    config = "/opt/bitnami/kafka/config"
    topics = f"kafka-topics.sh {SERVER} --list --command-config {config}"
    env = {"KAFKA_CFG_LISTENERS": "CLIENT://localhost:9092", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT",
           "KAFKA_CLIENT_USERS": "app,other", "KAFKA_CLIENT_PASSWORDS_FILE": "/mnt/passwords",
           "KAFKA_INTER_BROKER_USER": "node", "KAFKA_INTER_BROKER_PASSWORD": "secret"}
    files = {"/mnt/passwords": b'a"b\\c $d&;second\n'}
    script = {"/docker-entrypoint-initdb.d/a.sh": f"echo acks=1 >>{config}/producer.properties".encode()}
    with running(folders, env=env, files=files | script) as container:
        shell(container, f"{topics}/producer.properties && {topics}/consumer.properties")
        text = shell(container, f"cat {config}/producer.properties")
        assert re.findall("SCRAM-SHA-512|acks=1", text) == ["SCRAM-SHA-512", "acks=1"], "the mechanism and the init script's line"
        assert shell(container, f"/usr/libexec/client-files && cat {config}/producer.properties") == text, "after another start"
    env |= {"KAFKA_CFG_LISTENERS": "APPS://localhost:9092", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "APPS:SASL_SSL",
            "KAFKA_CLIENT_LISTENER_NAME": "APPS", "KAFKA_CLIENT_SASL_MECHANISM": "PLAIN", "KAFKA_TLS_TYPE": "PEM"}
    stores = {"keystore.key": keys.key(), "keystore.pem": keys.certificate(), "truststore.pem": keys.certificate()}
    files |= {f"/bitnami/kafka/config/certs/kafka.{name}": content for name, content in stores.items()}
    script = {"/docker-entrypoint-initdb.d/a.sh": f"echo group.id=own >{config}/consumer.properties".encode()}
    with running(folders, env=env, files=files | script) as container:
        shell(container, f"{topics}/producer.properties && grep -x sasl.mechanism=PLAIN {config}/producer.properties")
        assert shell(container, f"cat {config}/consumer.properties") == "group.id=own\n", "the user's own file"
        assert "client.listener.name" not in container.text(), "a warning about an unknown setting"


def debezium_volume_and_variables(folders: Path) -> None:
    options = {"env": {"BROKER_ID": "2", "CREATE_TOPICS": "first:1:1"}, "command": ["/docker-entrypoint.sh", "start"]}
    with volume() as data:
        with running(folders, {"/kafka/data": data}, **options) as container:
            assert "node.id=2" in (data / "2" / "meta.properties").read_text()
            assert "first" in shell(container, f"kafka-topics {SERVER} --list")
        # Neither a missing id nor a role hides the data.
        env = {"NODE_ROLE": "controller", "KAFKA_CONTROLLER_QUORUM_VOTERS": "2@localhost:9093"}
        with running(folders, {"/kafka/data": data}, env=env) as container:
            assert "first" in shell(container, f"kafka-topics {SERVER} --list")


def example_configuration_starts(folders: Path) -> None:
    for file, flag in [("config/server.properties", "--standalone"), ("config/kraft/server.properties", "")]:
        line = f"kafka-storage.sh format {flag} -t $CLUSTER_ID -c {file} && kafka-server-start.sh {file}"
        with running(folders, command=["sh", "-c", line]) as container:
            shell(container, "ottla health")
            assert "To apply KAFKA_* variables" in container.text()


def cluster_id_need_not_be_a_uuid(folders: Path) -> None:
    for first, second in [("local-cluster", "local-cluster"), ("MkU3OEVBNTcwNTJENDM2Qg==", "other")]:
        with volume() as data:
            for given in (first, second):
                with running(folders, {"/var/lib/kafka/data": data}, env={"CLUSTER_ID": given}) as container:
                    assert first in shell(container, f"kafka-cluster cluster-id {SERVER}")
                    assert (f"cluster id {given}: ignored" in container.text()) == (given != first), "a note about the id"


def zookeeper_brokers_on_one_network(folders: Path) -> None:
    with running(folders, env={"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}) as container:
        second = "ottla container run KAFKA_PORT=9192 KAFKA_LOG_DIRS=/tmp/second KAFKA_OTTLA_ADMIN_LISTENER="
        assert "KAFKA_CONTROLLER_QUORUM_VOTERS" in shell(container, second, 1).splitlines()[-1]


def acl_authorizer_enforces_acls(folders: Path) -> None:
    env = {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181", "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}
    with volume() as data:
        for allow, code, text in [("false", 1, "uthoriz"), ("true", 0, "Created")]:
            with running(folders, {"/var/lib/kafka/data": data}, env={**env, "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": allow}) as container:
                assert text in shell(container, f"kafka-topics {SERVER} --create --topic a", code)
                assert "using StandardAuthorizer" in container.text()


def zookeeper_volume_is_rejected(folders: Path) -> None:
    with volume() as data:
        (data / "meta.properties").write_text("version=0\nbroker.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qk\n")
        (data / "meta.properties").chmod(0o666)
        with running(folders, {"/var/lib/kafka/data": data}, "migrate that cluster to KRaft") as container:
            assert "restore" not in container.text(), "advice for a corrupt file"


CASES = [
    scripts_and_health_checks, console_link_at_any_log_level, log_dir_applies_unless_data_exists, bitnami_volume_and_init_scripts,
    debezium_volume_and_variables, example_configuration_starts, acl_authorizer_enforces_acls, zookeeper_volume_is_rejected,
    cluster_id_need_not_be_a_uuid, zookeeper_brokers_on_one_network, bitnami_client_files,
]
