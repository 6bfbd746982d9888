"""The operator's manual, executed from its own command blocks under load.

The cluster has five brokers in three racks, three dedicated controllers, TLS, SCRAM and ACLs. The procedures run on a
healthy cluster, with a dead broker, and with a dead controller. With a dead node, a procedure must work or refuse
with an exit status other than 0. Afterwards every acknowledged record must be in its topic once and in order.
"""

import json
import re
import shutil
import tempfile
import threading
from types import SimpleNamespace

import pytest

from harness.manual.machines import Machines, commands, unused_blocks
from harness.waiting import eventually, until
from harness.workloads import accounted

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("private_network"),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]

RACKS = {1: "a", 2: "b", 3: "c", 4: "a", 5: "b", 6: "c"}
BROKERS, CONTROLLERS = [1, 2, 3, 4, 5], [11, 12, 13]
NEW_BROKER, NEW_CONTROLLER = 6, 14
TOPICS, PARTITIONS = ["orders", "payments"], 6
# The suite `manual-recovery` accounts for the pages about recovery.
PAGES = ["CLUSTER", "OPERATIONS", "UPGRADING", "MIGRATION", "BACKUP", "TROUBLESHOOTING", "ACLS", "CONFIGURATION", "FAILOVER",
         "reference/operations", "reference/backups"]
# These start a single node; the suite `first-use` covers that.
ELSEWHERE = {("CONFIGURATION", "Configuration", 0)}
# crates/tools/cli/tests/cli/topic_limits.rs runs these.
ELSEWHERE |= {("ACLS", "Onboard a team", step) for step in range(5)}
# crates/tools/cli/tests/cli/console/offboarding.rs runs these.
ELSEWHERE |= {("ACLS", "Offboard a user", step) for step in range(3)}
# Fewer partitions and shorter intervals, for time only.
SETTINGS = "offsets.topic.num.partitions=6\nreplica.lag.time.max.ms=10000\nlog.segment.delete.delay.ms=1000\n"
# A refusal comes when the wait ends.
SHORT_WAIT = (r"--wait\b(?!=)", "--wait=8s")
used = set()


class Site(Machines):
    """The cluster of docs/CLUSTER.md with dedicated controllers and racks. `dead` is the node that stays down."""

    dead = None

    def set_up(self):
        nodes = " ".join(map(str, [*BROKERS, NEW_BROKER, *CONTROLLERS, NEW_CONTROLLER]))
        self.run(self.block("CLUSTER", "1. Create certificates and ids", nodes=("in 1 2 3", f"in {nodes}"),
                            controllers=(r"(\d)@10\.0\.0\.\d", r"1\1@10.0.0.1\1")))
        for node in CONTROLLERS:
            self.install(node)
        for node in BROKERS:
            self.install(node, options="")
        until("the cluster starts", lambda: all(b"ready after" in (self.home(node) / "log").read_bytes() for node in BROKERS), 90)
        self.run(self.block("CLUSTER", "4. Connect and verify"))
        self.connect()
        assert "hello" in self.run(self.block("CLUSTER", "5. Create a topic and a user", counted=("orders hello", "orders 99:0:hello")))
        self.run("ottla topic create payments -p 6\nottla topic create users\nottla acl add alice read,write topic payments\n"
                 "ottla acl add alice read group check")

    def install(self, node, options=None):
        """Configures, formats and starts a node. `options` replace those that found the cluster."""
        text = self.block("CLUSTER", "2. Configure each node").replace("node.id=1", f"node.id={node}")
        text = re.sub(r"(?m)^controller.quorum.bootstrap.servers=.*", "controller.quorum.bootstrap.servers="
                      + ",".join(f"10.0.0.{voter}:9093" for voter in CONTROLLERS), text.replace("://10.0.0.1:", f"://10.0.0.{node}:"))
        if node in RACKS:
            text = re.sub(r",CONTROLLER://[^,]*|,controller$", "", text, flags=re.MULTILINE) + f"broker.rack={RACKS[node]}\n"
        else:
            text = re.sub(r"CLIENT://[^,]*,|,INTERNAL://.*|(?<=roles=)broker,", "", text)
        # Without auto-join, the procedures have to change the voters themselves.
        text = text.replace("controller.quorum.auto.join.enable=true\n", "") + f"{SETTINGS}ottla.admin.listener=10.0.0.{node}:9644\n"
        (self.home(node) / "etc" / "server.properties").write_text(self.localize(text, node))
        for name in ("ca.pem", "cluster.env"):
            shutil.copy(self.workstation / name, self.home(node))
        shutil.copy(self.workstation / f"node{node}.pem", self.home(node) / "nodeN.pem")
        founding = r'--initial-controllers .*\n.*--add-scram.*'
        change = (founding, r"\g<0> --release-version 4.3") if options is None else (founding, options)
        self.run(self.block("CLUSTER", "3. Format and start each node", options=change), on=node, cwd=self.home(node))

    def partitions(self):
        """The replicas of every partition, by topic and index."""
        text = self.run("ottla kafka-topics $KAFKA --describe")
        found = re.findall(r"Topic: (\S+)\s+Partition: (\d+)\s+Leader: \S+\s+Replicas: ([\d,]+)", text)
        return {(topic, int(index)): [int(one) for one in replicas.split(",")] for topic, index, replicas in found}

    def replicas_on(self, broker):
        return sum(broker in replicas for replicas in self.partitions().values())

    def voters(self):
        text = self.run("ottla kafka-metadata-quorum $KAFKA describe --status")
        return sorted(voter["id"] for voter in json.loads(re.search(r"CurrentVoters:\s*(.*)", text)[1]))

    def expect_racks(self):
        for name, replicas in self.partitions().items():
            assert len({RACKS[broker] for broker in replicas}) == len(replicas), f"racks of {name}"

    def kill_and_wait(self, node):
        self.kill(node)
        until(f"node {node} is reported", lambda: "status 1" in self.run("ottla cluster health || echo status $?"), 60)

    def run_or_refuse(self, text, must_refuse, guarded):
        """Runs a procedure that stops the node `guarded`, or must refuse to."""
        before = self.pid(guarded)
        self.run(re.sub(*SHORT_WAIT, text) if must_refuse else text, on=guarded, status=int(must_refuse))
        assert (self.pid(guarded) == before) == must_refuse, f"node {guarded} kept running"


def settings_and_diagnosis(site):
    site.run(site.block("ACLS", "Managing ACLs") + "ottla acl add alice write topic orders\n", status=0)
    site.run(site.block("CONFIGURATION", "Retention and compaction") + site.block("CONFIGURATION", "Quotas"))
    health, doctor, bundle = site.block("TROUBLESHOOTING", "Troubleshooting", log=("FILE", str(site.home(1) / "log"))).splitlines()
    for command in (health, doctor):
        report = site.run(command, status=int(site.dead is not None))
        assert {None: "", 5: "broker-down", 13: "voter-down"}[site.dead] in report
    site.run(bundle, status=0 if site.dead is None else None)
    site.run(site.block("OPERATIONS", "Increase partitions"))


def restarts(site):
    """With a dead broker, broker 1 is needed for min ISR. With a dead controller, the other controllers are needed."""
    guarded = 11 if site.dead in CONTROLLERS else 1
    nodes = [guarded, *(node for node in BROKERS + CONTROLLERS if node != guarded)]
    is_degraded = site.dead is not None
    rolling = site.block("OPERATIONS", "Rolling restart", nodes=("in 1 2 3", "in " + " ".join(map(str, nodes))))
    site.run_or_refuse(rolling, is_degraded, guarded)
    site.run(site.block("OPERATIONS", "Rolling restart", 1), status=None if site.dead in BROKERS else 0)
    upgrade = "".join(site.steps("UPGRADING", "Rolling upgrade"))
    site.run_or_refuse(re.sub(r"node 1\b", f"node {guarded}", upgrade), is_degraded, guarded)
    check, doctor = site.block("MIGRATION", "Prepare", address=("kafka-1", "10.0.0.1"),
                               file=(" server.properties", " /etc/ottla/server.properties")).splitlines()
    site.run(check, status=int(is_degraded))
    for node in (1, 11):
        site.run(doctor, on=node)
    migrate = site.block("MIGRATION", "Migrate each node", address=("kafka-2", "10.0.0.2"), node=(r"node 1 (.*)", rf"node {guarded} \1"))
    site.run_or_refuse(migrate.strip() + (" --wait=8s" if is_degraded else ""), is_degraded, guarded)
    site.run(site.block("UPGRADING", "Feature levels and metadata.version"))
    assert "4.4" in re.search(r"metadata.version.*FinalizedVersionLevel: (\S+)", site.run("ottla kafka-features $KAFKA describe"))[1]


def backups(site):
    assert site.run("\n".join(commands(site.block("BACKUP", "Back up and restore a topic")))).rstrip().endswith("three")
    holder = next(broker for broker in site.partitions()["bills", 0] if broker != site.dead)
    site.run("\n".join(commands(site.block("BACKUP", "Back up and restore a node"))), on=holder)
    site.run("\n".join(commands(site.block("DISASTER-RECOVERY", "Full disk"))))


def reassignments(site):
    place, execute, verify = site.block("reference/operations", "Choose the placement yourself").splitlines()
    site.run(f"{place}\n{execute}")
    until("the reassignment completes", lambda: "is completed" in site.run(verify, status=None), 60)
    assert site.partitions()["orders", 0] == [1, 2, 4]
    site.install(NEW_BROKER, options="")
    until("the new broker starts", lambda: b"ready after" in (site.home(NEW_BROKER) / "log").read_bytes(), 60)
    site.run(site.block("OPERATIONS", "Partition reassignment and rebalancing"))
    site.expect_racks()
    assert site.replicas_on(NEW_BROKER) > 0, "the new broker has replicas"
    site.run("ottla topic replicas 2 orders --decrease")
    assert len(site.partitions()["orders", 0]) == 2, "replicas after the decrease"
    site.run(site.block("OPERATIONS", "Change the replication factor"))
    site.run(site.block("OPERATIONS", "Expand one node to three"))
    assert {len(replicas) for replicas in site.partitions().values()} == {3}
    site.expect_racks()


def replace_disk(site, node):
    site.kill(node)
    shutil.rmtree(site.home(node) / "data")
    check, mount, rebuild = site.steps("OPERATIONS", "Replace a disk")
    until("the quorum has a leader", lambda: "LeaderId" in site.run(check, on=node, status=None), 60)
    site.run(mount + rebuild, on=node)


def decommission(site):
    drain, remove, keep = site.steps("OPERATIONS", "Decommission a broker")
    site.run(drain)
    assert site.replicas_on(3) == 0, "replicas on the drained broker"
    site.run(keep)
    assert site.replicas_on(3) > 0, "the uncordoned broker has replicas"
    node = site.dead if site.dead in BROKERS else 5
    site.run(re.sub(r"\b3\b", str(node), drain + remove))
    assert site.replicas_on(node) == 0, "replicas on the removed broker"
    site.expect_racks()


def change_controllers(site):
    site.install(NEW_CONTROLLER, options="--no-initial-controllers")
    until("the new controller starts", lambda: b"ready after" in (site.home(NEW_CONTROLLER) / "log").read_bytes(), 60)
    site.run(site.block("OPERATIONS", "Add a controller"), on=NEW_CONTROLLER)
    assert site.voters() == [*CONTROLLERS, NEW_CONTROLLER]
    replace_disk(site, 13)
    assert site.voters() == [*CONTROLLERS, NEW_CONTROLLER]
    site.run("ottla cluster health --wait")


def self_healing(site):
    """Broker 4 dies and returns; broker 1 shares its rack."""
    site.run(site.block("reference/operations", "Self-healing", delay=("delay.ms=\\d+", "delay.ms=3000")))
    site.kill(4)
    eventually("self-healing replaces the dead broker", lambda: site.replicas_on(4), 0, 120)
    site.expect_racks()
    site.run("systemctl start ottla", on=4)
    until("self-healing fills the broker again", lambda: site.replicas_on(4) > 0, 120)
    until("the moves complete", lambda: "reassigning" not in site.run("ottla topic list --internal"), 120)
    site.run("ottla cluster health --wait\nottla config set broker default ottla.self.healing.enable=false")
    until("the throttles are gone", lambda: "throttled" not in site.run("ottla kafka-topics $KAFKA --describe"))


def quorum_loss(site):
    for node in (12, 13, NEW_CONTROLLER):
        site.kill(node)
    until("quorum loss is reported", lambda: "o active controller" in site.run("ottla cluster health", status=1), 60)
    show, execute, elect = site.steps("reference/recovery", "Continue with one controller")
    site.run(f"{show}{execute}ottla cluster health --wait\n{elect}", on=11)
    assert site.voters() == [11]
    # The partition has a leader, so the election must change nothing.
    election = site.block("FAILOVER", "Offline partitions and unclean recovery", address=("--bootstrap-server HOST:9092", "$KAFKA"),
                          partition=("T --partition N", "orders --partition 1"))
    assert "already elected" in site.run(election)


def recover(site):
    """The producers keep running while all nodes are down."""
    nodes = [node for node in (11, *RACKS) if site.pid(node)]
    for node in nodes:
        site.kill(node)
    options = [f"--config {site.home(node)}/etc/server.properties" for node in nodes]
    options += [f"--without {node}" for node in RACKS if node not in nodes]
    site.run(site.block("reference/recovery", "Recover on one machine", nodes=(r"--config .*\.properties", " ".join(options))))
    for node in nodes:
        site.run("systemctl start ottla", on=node)


@pytest.mark.parametrize("condition", ["all-nodes-up", "a-dead-broker", "a-dead-controller"])
def test_every_procedure_works_or_refuses_and_loses_nothing_with(condition):
    with tempfile.TemporaryDirectory() as directory:
        site, loads = Site(directory, used), {}
        try:
            site.set_up()
            address = ",".join(f"10.0.0.{broker}:9092" for broker in BROKERS)
            security = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(site.workstation / "ca.pem"),
                        "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "alice",
                        "sasl.password": (site.workstation / "alice.password").read_text().strip()}
            site.dead = {"a-dead-broker": 5, "a-dead-controller": 13}.get(condition)
            if site.dead:
                site.kill_and_wait(site.dead)
            # This step withdraws alice's permission for a moment, so the load starts after it.
            settings_and_diagnosis(site)
            loads = {topic: [accounted.Load(number, address, topic, PARTITIONS, pause=1.0, security=security)
                             for number in range(PARTITIONS)] for topic in TOPICS}
            for step in (restarts, backups, reassignments, lambda site: replace_disk(site, 2), decommission, change_controllers,
                         self_healing, quorum_loss, recover):
                step(site)
            verify(loads, address, security)
        except BaseException:
            site.print_logs()
            raise
        finally:
            for load in sum(loads.values(), []):
                load.stop.set()
                load.producer.purge()
            site.kill_all()


def verify(loads, address, security):
    for load in sum(loads.values(), []):
        load.stop.set()
    hello = SimpleNamespace(number=99, topic="orders", acknowledged={0}, failed=[], thread=threading.Thread())
    for topic, producers in loads.items():
        for load in producers:
            load.finish()
            assert 0 < len(load.acknowledged) == load.sent, f"{topic}: all {load.sent} records are acknowledged"
        found = accounted.read_all(address, topic, PARTITIONS, security)
        assert accounted.check([*producers, hello] if topic == "orders" else producers, found) == [], "problems"
        print(f"{topic}: {sum(map(len, found.values()))} records accounted for", flush=True)


def test_no_command_block_was_left_out():
    assert unused_blocks(PAGES, used | ELSEWHERE) == [], "blocks that did not run"
