"""docs/examples/gitops as typed, and the Terraform provider for Kafka and topicctl against three nodes with TLS, SCRAM and ACLs.

The harness installs only OpenTofu. Put terraform-provider-kafka 0.13.1 (under that name) and topicctl 2.0.2 on PATH.
"""

import re
import shutil
import textwrap
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource

from harness import install
from harness.manual.gitops import EXAMPLE, PROVIDER, SecureCluster, Tofu, Topicctl, run
from harness.names import fresh
from harness.waiting import eventually

pytestmark = [pytest.mark.tier("on-request"), pytest.mark.needs("ottla", "opentofu")]

EXAMPLE_ADDRESSES = "10.0.0.1:9092,10.0.0.2:9092,10.0.0.3:9092"
DRIFT = 2
DAY_MS = "86400000"
# topicctl's `check` takes the cluster's default for a setting of the topic, so every file declares it.
MIN_ISR = {"min.insync.replicas": "2"}


@pytest.fixture(scope="module")
def cluster(pytestconfig, cleanup):
    cluster = SecureCluster(pytestconfig.option.kind)
    cleanup.callback(cluster.remove)
    cleanup.callback(cluster.keep_logs, install.LOGS, "gitops")
    return cluster.start()


@pytest.fixture
def tofu(cluster, tmp_path):
    if not (install.tofu().exists() and shutil.which(PROVIDER)):
        pytest.skip(f"needs micromamba, and {PROVIDER} on PATH")
    return Tofu(cluster, tmp_path)


@pytest.fixture
def topicctl(cluster, tmp_path):
    if not shutil.which("topicctl"):
        pytest.skip("needs topicctl on PATH")
    return Topicctl(cluster, tmp_path)


def topic(name, partitions=2, replicas=3, config=None):
    return {"name": name, "partitions": partitions, "replication_factor": replicas, "config": config or {}}


def acl(user, name, pattern="Literal", permission="Allow"):
    return {"acl_principal": f"User:{user}", "acl_host": "*", "acl_permission_type": permission, "acl_operation": "Read",
            "resource_type": "Topic", "resource_name": name, "resource_pattern_type_filter": pattern}


def admin_client(cluster):
    return AdminClient({"bootstrap.servers": ",".join(node.address for node in cluster.nodes if node.running()), "log_level": 0})


def partitions_of(cluster, name):
    """The topic's partitions in order; none if it does not exist."""
    found = admin_client(cluster).list_topics(timeout=30).topics.get(name)
    return [partition for _, partition in sorted(found.partitions.items())] if found else []


def replica_counts(cluster, name):
    return [len(partition.replicas) for partition in partitions_of(cluster, name)]


def settings_of(cluster, name):
    """The settings that the topic overrides."""
    client = admin_client(cluster)
    (future,) = client.describe_configs([ConfigResource("topic", name)]).values()
    return {key: entry.value for key, entry in future.result(30).items() if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


def acls_of(cluster, user):
    """The user's ACLs, each as "PERMISSION OPERATIONS TYPE NAME"."""
    rows = [row.split() for row in cluster.ottla("acl", "list").splitlines()]
    return {" ".join(row[1:5]) for row in rows if row[0] == user}


def run_example(cluster, tofu):
    """Runs the README's commands in one shell, with only the addresses replaced."""
    for path in EXAMPLE.glob("*.tf"):
        shutil.copy(path, tofu.directory)
    (tofu.directory / "bin").mkdir()
    (tofu.directory / "bin" / "ottla").symlink_to(Path(install.ottla()).resolve())
    environment = {**tofu.offline, "OTTLA_CLIENT_CONFIG": str(cluster.client_config("admin")),
                   "PATH": f"{tofu.directory / 'bin'}:{tofu.offline['PATH']}"}
    text = (EXAMPLE / "README.md").read_text().replace(EXAMPLE_ADDRESSES, ",".join(cluster.secure_addresses))
    create_user, *steps = map(textwrap.dedent, re.findall(r"```sh\n(.*?) *```", text, re.DOTALL))
    for commands in (create_user, "".join(steps)):
        run(["bash", "-ec", commands], cwd=tofu.directory, env=environment)
        cluster.settle()
    tofu.environment |= {"KAFKA_SASL_USERNAME": "gitops", "KAFKA_SASL_PASSWORD": (tofu.directory / "gitops.password").read_text().strip()}


def test_the_example_runs_as_typed_and_its_guards_keep_the_records(cluster, tofu):
    run_example(cluster, tofu)
    tofu.run("fmt", "-check")
    assert replica_counts(cluster, "shop-orders") == [3] * 6
    for user in ("checkout", "billing"):
        cluster.add_user(user)
    checkout, billing = ([install.ottla(), "-C", cluster.client_config(user), "topic"] for user in ("checkout", "billing"))
    run([*checkout, "produce", "shop-orders", "first order"])
    run([*billing, "produce", "shop-orders", "denied"], exit_code=1)

    tofu.run("state", "rm", "kafka_topic.orders")
    tofu.run("import", "kafka_topic.orders", "shop-orders")
    tofu.run("plan", "-detailed-exitcode")

    topics = tofu.directory / "topics.tf"
    topics.write_text(topics.read_text().replace("= 6", "= 5"))
    assert "prevent_destroy" in tofu.apply(exit_code=1)
    topics.write_text(topics.read_text().replace("prevent_destroy = true", ""))
    assert "not authorized" in tofu.apply(exit_code=1)
    assert "first order" in run([*billing, "consume", "shop-orders", "--group", "billing-check", "-n", "1"])


def test_the_provider_changes_a_topic_in_place_and_reverts_drift(cluster, tofu):
    name = fresh("changed")
    tofu.run("init")
    for partitions, replicas, config in ((2, 3, {"retention.ms": "-1", "compression.type": "zstd"}),
                                         (3, 2, {"retention.ms": DAY_MS}),
                                         (3, 3, {})):
        tofu.declare(kafka_topic={"it": topic(name, partitions, replicas, config)})
        assert "0 destroyed" in tofu.converge()
        assert (replica_counts(cluster, name), settings_of(cluster, name)) == ([replicas] * partitions, config)
    cluster.ottla("config", "set", "topic", name, f"retention.ms={DAY_MS}")
    tofu.run("plan", "-detailed-exitcode", exit_code=DRIFT)
    tofu.converge()
    assert settings_of(cluster, name) == {}
    tofu.run("destroy", "-auto-approve")
    assert partitions_of(cluster, name) == []


def test_the_provider_manages_acls_quotas_and_users(cluster, tofu):
    user = fresh("managed")

    def converge(password, rate):
        tofu.declare(
            kafka_acl={"prefixed": acl(user, "logs-", "Prefixed"), "literal": acl(user, "logs-audit", permission="Deny")},
            kafka_quota={"it": {"entity_type": "user", "entity_name": user, "config": {"producer_byte_rate": rate}}},
            kafka_user_scram_credential={"it": {"username": user, "scram_mechanism": "SCRAM-SHA-512", "password": password}})
        tofu.converge()
        assert acls_of(cluster, user) == {"allow read topic logs-*", "deny read topic logs-audit"}
        assert f"producer_byte_rate={rate}" in cluster.ottla("quota", "list")
        run([install.ottla(), "-C", cluster.client_config(user, password), "topic", "list"])

    tofu.run("init")
    converge("first", 1_000_000)
    cluster.ottla("acl", "remove", user, "--execute")
    tofu.run("plan", "-detailed-exitcode", exit_code=DRIFT)
    converge("second", 2_000_000)
    tofu.run("destroy", "-auto-approve")
    assert [kind for kind in ("acl", "quota", "user") if user in cluster.ottla(kind, "list")] == []


def test_the_provider_reports_a_denied_change_of_settings(cluster, tofu):
    """The provider prints only the error message of the AlterConfigs response, not its code."""
    name = fresh("denied")
    cluster.add_user(name)
    cluster.ottla("acl", "add", name, "create,describe,describe-configs", "topic", name)
    tofu.environment["KAFKA_SASL_USERNAME"] = name
    tofu.run("init")
    tofu.declare(kafka_topic={"it": topic(name)})
    tofu.apply()
    tofu.declare(kafka_topic={"it": topic(name, config={"retention.ms": DAY_MS})})
    (error,) = re.findall("^Error: (.*)", tofu.apply(exit_code=1), re.MULTILINE)
    assert "authoriz" in error


def test_topicctl_changes_a_topic_and_bootstraps_its_file(cluster, topicctl, tmp_path):
    name = fresh("applied")
    for partitions, minutes in ((2, 600), (3, 1440)):
        path = topicctl.declare(name, partitions=partitions, replicationFactor=3, retentionMinutes=minutes, settings=MIN_ISR,
                                placement={"strategy": "any"})
        topicctl.apply(path)
        topicctl.run("check", path)
    cluster.ottla("config", "set", "topic", name, "retention.ms=999960000")
    assert "[retention.ms]" in topicctl.run("check", path, exit_code=1)
    topicctl.apply(path)
    assert (replica_counts(cluster, name), settings_of(cluster, name)) == ([3] * 3, {**MIN_ISR, "retention.ms": DAY_MS})
    path.unlink()
    topicctl.run("bootstrap", "--match", name, "--output", tmp_path)
    topicctl.run("check", path)
    topicctl.run("delete", "topic", name, stdin="yes\n")
    assert partitions_of(cluster, name) == []


def test_topicctl_moves_replicas_with_throttles_and_elects_leaders(cluster, topicctl):
    name = fresh("moved")
    run([install.ottla(), "kafka-topics", "--bootstrap-server", cluster.address, "--create", "--topic", name,
         "--replica-assignment", "1:2,1:2"])
    cluster.settle()
    cluster.ottla("topic", "produce", name, "a record")
    placement = {"strategy": "static", "staticAssignments": [[3, 2], [2, 1]]}
    path = topicctl.declare(name, partitions=2, replicationFactor=2, settings=MIN_ISR, placement=placement)
    output = topicctl.apply(path)
    assert "Applied throttles to brokers [1 2 3]" in output
    assert "Running leader elections" in output
    assert [(partition.leader, partition.replicas) for partition in partitions_of(cluster, name)] == [(3, [3, 2]), (2, [2, 1])]
    topicctl.run("check", path, "--check-leaders")
    assert "throttled" not in topicctl.run("get", "config", "3")


def test_topicctl_creates_and_deletes_acls(cluster, topicctl):
    user = fresh("granted")
    resource = {"type": "topic", "name": "logs", "principal": f"User:{user}", "host": "*", "permission": "allow"}
    acls = [{"resource": {**resource, "patternType": pattern}, "operations": ["read"]} for pattern in ("literal", "prefixed")]
    for declared in (acls, acls[:1]):
        topicctl.run("create", "acls", topicctl.declare("acls", acls=declared), "--skip-confirm")
        assert acls_of(cluster, user) == {"allow read topic logs", "allow read topic logs*"}
    topicctl.run("delete", "acls", "--resource-type", "topic", "--resource-pattern-type", "prefixed", "--resource-name", "logs",
                 "--principal", f"User:{user}", "--host", "*", "--operation", "read", "--permission-type", "allow", stdin="yes\n")
    assert acls_of(cluster, user) == {"allow read topic logs"}


@pytest.mark.ottla_only("the topic limits")
def test_both_tools_report_a_topic_limit(cluster, tofu, topicctl, request):
    name, limit = fresh("limited"), "ottla.topic.partitions.max"
    cluster.ottla("config", "set", "broker", "default", f"{limit}=10")
    request.addfinalizer(lambda: cluster.ottla("config", "unset", "broker", "default", limit))
    tofu.run("init")
    tofu.declare(kafka_topic={"it": topic(name, partitions=11)})
    assert "do not satisfy the configured policy" in tofu.apply(exit_code=1)
    path = topicctl.declare(name, partitions=11, replicationFactor=3, placement={"strategy": "any"})
    assert f"{limit}=10" in topicctl.apply(path, exit_code=1)
    assert partitions_of(cluster, name) == []


def test_the_provider_works_while_a_node_is_down(cluster, tofu, request):
    name, node = fresh("degraded"), cluster.nodes[0]
    tofu.run("init")
    tofu.declare(kafka_topic={"it": topic(name)})
    tofu.apply()
    node.stop()
    request.addfinalizer(node.start)
    eventually("the ISR sizes", lambda: [len(partition.isrs) for partition in partitions_of(cluster, name)], [2, 2])
    cluster.settle()
    tofu.run("plan", "-detailed-exitcode")
    tofu.declare(kafka_topic={"it": topic(name, partitions=3, config={"retention.ms": DAY_MS})}, kafka_acl={"it": acl(name, name)})
    tofu.converge()
    assert (replica_counts(cluster, name), acls_of(cluster, name)) == ([3] * 3, {f"allow read topic {name}"})
