"""How the Testcontainers modules start a Kafka image: environment, command, the file they copy in, the text
that they wait for. Each row does what one module does, with known ports in place of Docker's.

In files, HOST is the advertised address of the client's listener, NAME the container's host name.
"""

from dataclasses import dataclass, field, replace

from images import keys
from images.container import ADDRESS
from images.keys import PASSWORD

RUNNING = r"Transitioning from RECOVERY to RUNNING"
STARTED = r"Kafka Server started"
ZOOKEEPER_STARTED = r"\[KafkaServer id=\d+\] started"

STD = {
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "9223372036854775807",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
ID = "4L6g3nShT-eMCtK--X86sw"


def kraft(host="localhost"):
    return {
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@{host}:9094",
    }


def without(env, *names):
    return {name: value for name, value in env.items() if name not in names}


def loop(path, then=None):
    return f"while [ ! -f {path} ]; do sleep 0.1; done; {then or path}"


def script(*lines, shebang="#!/bin/bash", end="\n"):
    return "\n".join([shebang, *lines]) + end


# What several modules write into their files.
OLD_TAG_KRAFT = (
    "sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure",
    f"echo 'kafka-storage format --ignore-formatted -t \"{ID}\" -c /etc/kafka/kafka.properties' "
    ">> /etc/confluent/docker/configure",
)
EMPTY_ENSURE = "echo '' > /etc/confluent/docker/ensure "


def zookeeper(path):
    return (
        f"echo 'clientPort=2181' > {path}",
        f"echo 'dataDir=/var/lib/zookeeper/data' >> {path}",
        f"echo 'dataLogDir=/var/lib/zookeeper/log' >> {path}",
        f"zookeeper-server-start {path} &",
    )


@dataclass
class Module:
    """A way to start an image. `port` is the container's port of the client's listener."""

    name: str
    port: int
    command: list
    path: str
    text: str
    ready: str
    env: dict = field(default_factory=dict)
    mode: int = 0o777
    aliases: tuple = ()
    # Written by the image's user with a shell in the container, not copied in.
    by_user: bool = False
    # Copied in before the script.
    files: dict = field(default_factory=dict)
    # What a client needs to know besides the address.
    client: dict = field(default_factory=dict)


def java(name, run, listener=None):
    """The current classes of Java; a listener like `kafka:19092` is bound to that name."""
    extra = f",TC-0://{listener}" if listener else ""
    env = {
        **STD, **kraft(), "CLUSTER_ID": ID, "KAFKA_NODE_ID": "1",
        "KAFKA_LISTENERS": f"CONTROLLER://0.0.0.0:9094,PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093{extra}",
    }
    if listener:
        env["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",TC-0:PLAINTEXT"
    path = "/tmp/testcontainers_start.sh"
    text = script(
        f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://NAME:9093{extra}", f"{run} ")
    return Module(name, 9092, ["sh", "-c", loop(path)], path, text, RUNNING, env,
                  aliases=(listener.split(":")[0],) if listener else ())


def java_deprecated(name, with_kraft):
    path = "/tmp/testcontainers_start.sh"
    listeners = "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092"
    advertised = "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://NAME:9092"
    env = {**STD, "KAFKA_BROKER_ID": "1", "KAFKA_LISTENERS": listeners, "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
    steps = (EMPTY_ENSURE, *zookeeper("/tmp/zookeeper.properties"))
    if with_kraft:
        env = {**without(env, "KAFKA_ZOOKEEPER_CONNECT"), **kraft(), "CLUSTER_ID": ID, "KAFKA_NODE_ID": "1",
               "KAFKA_LISTENERS": f"{listeners},CONTROLLER://0.0.0.0:9094"}
        steps = (EMPTY_ENSURE, *OLD_TAG_KRAFT)
    return Module(name, 9093, ["sh", "-c", loop(path)], path,
                  script(advertised, *steps, "/etc/confluent/docker/run "),
                  RUNNING if with_kraft else ZOOKEEPER_STARTED, env)


def go():
    path = "/usr/sbin/testcontainers_start.sh"
    listeners = "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094"
    env = {**STD, **kraft(), "KAFKA_BROKER_ID": "1", "KAFKA_NODE_ID": "1", "KAFKA_LISTENERS": listeners,
           "KAFKA_REST_BOOTSTRAP_SERVERS": listeners}
    text = script(
        "source /etc/confluent/docker/bash-config",
        "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://NAME:9092",
        "echo Starting Kafka KRaft mode",
        OLD_TAG_KRAFT[0],
        "echo 'kafka-storage format --ignore-formatted -t \"$(kafka-storage random-uuid)\" "
        "-c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure",
        "echo '' > /etc/confluent/docker/ensure",
        "/etc/confluent/docker/configure",
        "/etc/confluent/docker/launch", end="")
    return Module("go", 9093, ["sh", "-c", loop(path, f"bash {path}")], path, text, RUNNING, env, mode=0o755)


def node():
    path = "/tmp/testcontainers_start.sh"
    env = {
        **without(STD, "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR"), **kraft(), "CLUSTER_ID": ID,
        "KAFKA_NODE_ID": "1", "KAFKA_BROKER_ID": "1", "KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false",
        "KAFKA_ADVERTISED_LISTENERS": "BROKER://localhost:9092",
        "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
    }
    text = script("export KAFKA_ADVERTISED_LISTENERS=BROKER://NAME:9092,PLAINTEXT://HOST",
                  "/etc/confluent/docker/run ")
    return Module("node", 9093, ["sh", "-c", f"echo 'Waiting for script...'; {loop(path)}"], path, text, RUNNING, env)


def node_with_sasl():
    """Its listener with TLS, whose user the script makes."""
    module, port = node(), 9096
    module.env["KAFKA_LISTENERS"] += f",SECURE://0.0.0.0:{port}"
    module.env["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",SECURE:SASL_SSL"
    module.env |= {
        "KAFKA_SSL_PROTOCOL": "TLSv1.2", "KAFKA_SSL_KEYSTORE_TYPE": "PKCS12", "KAFKA_SSL_KEYSTORE_PASSWORD": PASSWORD,
        "KAFKA_SSL_KEYSTORE_LOCATION": "/etc/kafka/secrets/server.keystore.pfx",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG":
            "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    }
    text = script("export KAFKA_ADVERTISED_LISTENERS=BROKER://NAME:9092,PLAINTEXT://localhost:9093,SECURE://HOST",
                  f"echo 'kafka-storage format --ignore-formatted -t \"{ID}\" -c /etc/kafka/kafka.properties --add-scram "
                  f"\"SCRAM-SHA-512=[name=user,password={PASSWORD}]\"' >> /etc/confluent/docker/configure",
                  "/etc/confluent/docker/run ")
    return replace(module, name="node-with-sasl", port=port, text=text,
                   files={"/etc/kafka/secrets/server.keystore.pfx": keys.store},
                   client={"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "user",
                           "sasl.password": PASSWORD, "ssl.ca.pem": keys.certificate_text})


def python(name, with_kraft):
    path = "/tc-start.sh"
    listeners = "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092"
    env = {**without(STD, "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR"),
           "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "10000000", "KAFKA_BROKER_ID": "1", "KAFKA_LISTENERS": listeners,
           "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT"}
    steps = (*zookeeper("zookeeper.properties"), "export KAFKA_ZOOKEEPER_CONNECT='localhost:2181'")
    if with_kraft:
        env = {**env, **kraft(), "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk", "KAFKA_NODE_ID": "1",
               "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": STD["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"],
               "KAFKA_LISTENERS": f"{listeners},CONTROLLER://0.0.0.0:9094"}
        steps = (OLD_TAG_KRAFT[0], "echo 'kafka-storage format --ignore-formatted -t MkU3OEVBNTcwNTJENDM2Qk "
                 "-c /etc/kafka/kafka.properties' >> /etc/confluent/docker/configure")
    text = script(*steps, "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://$(hostname -i):9092",
                  ". /etc/confluent/docker/bash-config", "/etc/confluent/docker/configure",
                  "/etc/confluent/docker/launch")
    return Module(name, 9093, ["sh", "-c", loop(path, f"sh {path}")], path, text,
                  STARTED if with_kraft else ZOOKEEPER_STARTED, env, mode=0o644)


def dotnet(name, apache):
    path = "/testcontainers.sh"
    env = {**STD, "CLUSTER_ID": ID, "KAFKA_BROKER_ID": "1", "KAFKA_NODE_ID": "1",
           "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
           "KAFKA_LISTENERS": "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094"}
    steps, run = (), "exec /etc/kafka/docker/run"
    if apache:
        env.update(kraft())
    else:
        env["KAFKA_ZOOKEEPER_CONNECT"] = "localhost:2181"
        steps, run = (EMPTY_ENSURE, *zookeeper("zookeeper.properties")), "exec /etc/confluent/docker/run"
    text = script(f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://{ADDRESS}:9093,", *steps, run)
    return Module(name, 9092, ["/bin/sh", "-c", loop(path)], path, text, RUNNING if apache else ZOOKEEPER_STARTED, env,
                  mode=0o755)


def rust():
    path = "/opt/kafka/testcontainers_start.sh"
    env = {**kraft(), "CLUSTER_ID": "5L6g3nShT-eMCtK--X86sw", "KAFKA_BROKER_ID": "1",
           "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094",
           "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": STD["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"],
           "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
           "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092,BROKER://localhost:9092"}
    text = script("export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://HOST,BROKER://localhost:9093",
                  "/etc/kafka/docker/run ", shebang="#!/usr/bin/env bash")
    return Module("rust", 9092, ["bash", "-c", loop(f"{path} ", f"chmod 755 {path} && {path}")], path, text, STARTED, env,
                  by_user=True)


STRIMZI_PROPERTIES = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9094
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://0.0.0.0:9092,BROKER1://0.0.0.0:9091,CONTROLLER://0.0.0.0:9094
advertised.listeners=PLAINTEXT://HOST,BROKER1://NAME:9091
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKER1:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=BROKER1
log.dirs=/tmp/default-log-dir
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
"""


def strimzi():
    path = "/testcontainers_start.sh"
    properties = "/opt/kafka/config/kraft/server.properties"
    text = script(f'bin/kafka-storage.sh format -t="{ID}" -c {properties} ', f"bin/kafka-server-start.sh {properties} ",
                  shebang="#!/bin/bash ")
    command = ["sh", "-c", f"while [ ! -x {path} ]; do sleep 0.1; done; {path}"]
    return Module("strimzi", 9092, command, path, text, RUNNING, {"LOG_DIR": "/tmp"}, mode=0o1274,
                  files={properties: STRIMZI_PROPERTIES})


MODULES = [
    java("java-apache", "/etc/kafka/docker/run"),
    java("java-apache-with-a-listener", "/etc/kafka/docker/run", "kafka:19092"),
    java("java-confluent", "/etc/confluent/docker/run"),
    java_deprecated("java-deprecated", with_kraft=False),
    java_deprecated("java-deprecated-kraft", with_kraft=True),
    go(),
    node(),
    node_with_sasl(),
    python("python", with_kraft=False),
    python("python-kraft", with_kraft=True),
    dotnet("dotnet-apache", apache=True),
    dotnet("dotnet-confluent", apache=False),
    rust(),
    strimzi(),
]
