"""What people's compose files say of a Kafka service, in the styles of the images that they were written for.

`check` is the health check that such files have, `port` the container's port that is published.
"""

from dataclasses import dataclass, field

from images import keys
from images.keys import PASSWORD

PLAIN = "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT"
TWO = "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:HOST_PORT"
CONFLUENT = {
    "KAFKA_NODE_ID": "1", "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": PLAIN, "KAFKA_ADVERTISED_LISTENERS": TWO,
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1", "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1", "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller", "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:29093",
    "KAFKA_LISTENERS": "PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,PLAINTEXT_HOST://0.0.0.0:9092",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT", "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_JMX_PORT": "9101", "KAFKA_JMX_HOSTNAME": "localhost", "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk",
}
BITNAMI = {
    "KAFKA_CFG_NODE_ID": "0", "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:HOST_PORT",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@kafka:9093", "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "ALLOW_PLAINTEXT_LISTENER": "yes", "KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv",
}


@dataclass
class Service:
    """A service `kafka`."""

    name: str
    env: dict
    check: list
    command: list = None
    port: int = 9092
    # What is mounted, and what a client needs to know besides the address.
    files: dict = field(default_factory=dict)
    client: dict = field(default_factory=dict)


def shell(text):
    return ["/bin/sh", "-c", text]


LOGIN_FILE = f"""KafkaServer {{
  org.apache.kafka.common.security.plain.PlainLoginModule required
  username="broker" password="{PASSWORD}" user_broker="{PASSWORD}" user_alice="{PASSWORD}";
}};
"""
ALICE = {"sasl.username": "alice", "sasl.password": PASSWORD}
IN_BITNAMI = "/bitnami/kafka/config/certs"

SERVICES = [
    Service("apache-one-variable", {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:HOST_PORT"},
            shell("nc -z localhost HOST_PORT"), port="HOST_PORT"),
    Service("apache", {**CONFLUENT, "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs"},
            shell("/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:29092 --list"), ["/etc/kafka/docker/run"]),
    Service("confluent", CONFLUENT, shell("cub kafka-ready -b kafka:29092 1 20"), ["/etc/confluent/docker/run"]),
    Service("confluent-old", {
        "KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181", "KAFKA_ADVERTISED_LISTENERS": TWO,
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    }, shell("kafka-broker-api-versions --bootstrap-server kafka:29092 | grep -c 'id:'"),
        ["/etc/confluent/docker/run"], port="HOST_PORT"),
    Service("bitnami", BITNAMI, shell("kafka-topics.sh --bootstrap-server localhost:9092 --version"),
            ["/opt/bitnami/scripts/kafka/entrypoint.sh", "/opt/bitnami/scripts/kafka/run.sh"]),
    Service("kubernetes", {
        **BITNAMI, "KAFKA_PORT": "tcp://10.0.0.1:9092", "KAFKA_SERVICE_HOST": "10.0.0.1", "KAFKA_SERVICE_PORT": "9092",
        "KAFKA_PORT_9092_TCP": "tcp://10.0.0.1:9092", "KAFKA_PORT_9092_TCP_ADDR": "10.0.0.1",
        "KUBERNETES_SERVICE_HOST": "10.0.0.2",
    }, shell("cat /proc/net/tcp* | awk '{print $2}' | grep -i :2384"), ["/entrypoint.sh", "/run.sh"]),
    Service("old-host-name", {
        "KAFKA_ADVERTISED_HOST_NAME": "localhost", "KAFKA_ADVERTISED_PORT": "HOST_PORT",
        "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181", "KAFKA_CREATE_TOPICS": "first:3:1,second:1:1:compact",
    }, shell("kafka-topics.sh --bootstrap-server kafka:9092 --list | wc -l")),
    Service("arguments", {"KAFKA_NUM_PARTITIONS": "1"}, ["bash", "-c", "</dev/tcp/localhost/9092"],
            ["/etc/kafka/docker/run", "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:HOST_PORT",
             "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,"]),
    Service("confluent-tls", {
        **CONFLUENT, "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"{PLAIN},SSL:SSL",
        "KAFKA_LISTENERS": "PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,SSL://0.0.0.0:9092",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,SSL://localhost:HOST_PORT",
        "KAFKA_SSL_KEYSTORE_FILENAME": "kafka.keystore.jks", "KAFKA_SSL_KEYSTORE_CREDENTIALS": "credentials",
        "KAFKA_SSL_KEY_CREDENTIALS": "credentials",
    }, shell("kafka-topics --bootstrap-server kafka:29092 --list"), ["/etc/confluent/docker/run"],
        files={"/etc/kafka/secrets/kafka.keystore.jks": keys.store, "/etc/kafka/secrets/credentials": PASSWORD.encode() + b"\n"},
        client={"security.protocol": "SSL", "ssl.ca.pem": keys.certificate_text}),
    Service("confluent-login-file", {
        **CONFLUENT, "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"{PLAIN},SASL_PLAINTEXT:SASL_PLAINTEXT",
        "KAFKA_LISTENERS": "PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,SASL_PLAINTEXT://0.0.0.0:9092",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,SASL_PLAINTEXT://localhost:HOST_PORT",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
        "KAFKA_OPTS": "-Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf",
    }, shell("kafka-topics --bootstrap-server kafka:29092 --list"), ["/etc/confluent/docker/run"],
        files={"/etc/kafka/secrets/jaas.conf": LOGIN_FILE.encode()},
        client={"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", **ALICE}),
    Service("bitnami-tls-and-log-in", {
        **BITNAMI, "KAFKA_CFG_LISTENERS": "SASL_SSL://:9092,CONTROLLER://:9093",
        "KAFKA_CFG_ADVERTISED_LISTENERS": "SASL_SSL://localhost:HOST_PORT",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "SASL_SSL", "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
        "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256", "KAFKA_CONTROLLER_USER": "controller",
        "KAFKA_CONTROLLER_PASSWORD": PASSWORD, "KAFKA_INTER_BROKER_USER": "broker", "KAFKA_INTER_BROKER_PASSWORD": PASSWORD,
        "KAFKA_CLIENT_USERS": "bob,alice", "KAFKA_CLIENT_PASSWORDS": f"other,{PASSWORD}",
        "KAFKA_TLS_TYPE": "PEM", "KAFKA_TLS_CLIENT_AUTH": "none",
    }, shell("nc -z localhost 9092"), ["/opt/bitnami/scripts/kafka/entrypoint.sh", "/opt/bitnami/scripts/kafka/run.sh"],
        files={f"{IN_BITNAMI}/kafka.keystore.key": keys.key, f"{IN_BITNAMI}/kafka.keystore.pem": keys.certificate,
               f"{IN_BITNAMI}/kafka.truststore.pem": keys.certificate},
        client={"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", **ALICE, "ssl.ca.pem": keys.certificate_text}),
]
