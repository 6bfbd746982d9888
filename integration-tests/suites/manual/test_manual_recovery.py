"""The manual's recovery procedures, executed from their own command blocks.

Each scenario sets up the three nodes of docs/CLUSTER.md, destroys something and follows the manual. Afterwards the cluster must be healthy,
have three voters and the expected records, and accept new ones.
"""

import json
import re
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.manual.machines import Machines, commands, unused_blocks
from harness.waiting import eventually, until

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("private_network"),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]

NODES = [1, 2, 3]
RECOVERY = "DISASTER-RECOVERY"
PAGES = [RECOVERY, "REMOTE-RESTORE", "reference/recovery", "reference/remote-restore"]
RECORDS = ["one", "two", "three"]
# Fewer partitions and shorter intervals, for time only.
SETTINGS = """offsets.topic.num.partitions=3
rlmm.config.remote.log.metadata.topic.num.partitions=3
remote.log.manager.task.interval.ms=200
log.initial.task.delay.ms=0
ottla.log.scrub.interval.ms=1000
"""
used = set()


class Site(Machines):
    """The cluster of docs/CLUSTER.md."""

    def set_up(self, bucket):
        store = self.block("REMOTE-RESTORE", "Procedure", url=("s3://.*", bucket)) if bucket else ""
        self.set_up_three_nodes(SETTINGS + store)

    def write_records(self):
        """Writes with acks=all while all replicas are in sync."""
        self.run(f"ottla topic create orders -p 1\nottla cluster health --wait\nottla topic produce orders {' '.join(RECORDS)}")

    def records(self, options=""):
        return re.findall(r"^0:\d+ .* (\S+)$", self.run(f"ottla topic consume orders {options}"), re.MULTILINE)

    def health(self):
        return self.run("ottla cluster health", status=None)

    def quorum(self, field):
        return json.loads(re.search(rf"{field}:\s*(.*)", self.run("ottla kafka-metadata-quorum $KAFKA describe --status"))[1])

    def lose_disks(self, nodes):
        for node in nodes:
            self.kill(node)
            shutil.rmtree(self.home(node) / "data")

    def replace_disks(self, nodes):
        for node in nodes:
            assert "has rejoined the cluster and caught up." in self.run("".join(self.steps("OPERATIONS", "Replace a disk")), on=node)

    def recover(self, survivors, empty=()):
        stop, format_disk, collect, copy, plan, execute, start = self.steps(RECOVERY, "Recover a cluster")
        nodes = [*survivors, *empty]
        cluster_id = re.search(r"cluster.id=(.*)", (self.home(survivors[0]) / "data" / "meta.properties").read_text())[1]
        for text, machines in ((stop, nodes), (format_disk.replace("CLUSTER_ID", cluster_id), empty), (collect, nodes)):
            for node in machines:
                self.run(text, on=node)
        self.run(copy.replace("1 2 3", " ".join(map(str, nodes))))
        assert len({re.search(r"Recovery plan (\w+)", self.run(plan, on=node))[1] for node in nodes}) == 1, "plan ids"
        absent = ",".join(str(node) for node in NODES if node not in nodes)
        for text in (f"{execute.strip()} --without {absent}" if absent else execute, start):
            for node in nodes:
                self.run(text, on=node)

    def verify(self, records):
        assert "The cluster is healthy" in self.run("ottla cluster health --wait=90s")
        eventually("all nodes are voters", lambda: sorted(voter["id"] for voter in self.quorum("CurrentVoters")), NODES, 60)
        self.run("ottla topic produce orders after")
        assert self.records() == [*records, "after"], "records"


@contextmanager
def running(bucket=None):
    with tempfile.TemporaryDirectory() as directory:
        site = Site(directory, used)
        try:
            site.set_up(bucket)
            yield site
        except BaseException:
            site.print_logs()
            raise
        finally:
            site.kill_all()


@pytest.mark.parametrize("others", ["empty", "absent"])
def test_quorum_loss_is_recovered_with_two_nodes(others):
    with running() as site:
        site.write_records()
        site.lose_disks([2, 3])
        if others == "empty":
            site.recover([1], empty=[2, 3])
        else:
            site.recover([1])
            until("the survivor serves requests", lambda: "broker-down" in site.health(), 60)
            site.replace_disks([2, 3])
        site.verify(RECORDS)


def test_one_controller_continues():
    with running() as site:
        site.write_records()
        site.lose_disks([2, 3])
        show, execute, elect = site.steps("reference/recovery", "Continue with one controller")
        site.run(show + execute, on=1)
        eventually("the lost brokers are down", lambda: len(re.findall(r"(?m)^ *[23] +down", site.health())), 2, 60)
        site.run(elect)
        site.replace_disks([2, 3])
        site.run("ottla cluster health --wait\n" + site.block("OPERATIONS", "Rolling restart"))
        site.verify(RECORDS)


def test_a_node_that_missed_a_recovery_accepts_the_loss():
    with running() as site:
        site.write_records()
        site.kill(3)
        site.recover([1, 2])
        until("the survivors serve requests", lambda: "broker-down" in site.health(), 60)
        site.run("ottla topic produce orders missed")
        site.run("systemctl start --no-block ottla", on=3)
        until("node 3 notices the divergence", (site.home(3) / "data" / "__cluster_metadata-0" / "controller-diverged").exists, 60)
        move, copy, start = site.steps("reference/recovery", "Accept the loss")
        site.run(move, on=3)
        site.run(copy.replace("node-1", f"node-{site.quorum('LeaderId')}"))
        site.run(start, on=3)
        site.verify([*RECORDS, "missed"])
        assert "missed" in site.run("ottla log dump --records /var/lib/ottla/orders-0/*.log", on=3)


def test_a_corrupt_replica_heals_and_can_also_be_replaced():
    with running() as site:
        site.write_records()
        segment = site.home(2) / "data" / "orders-0" / f"{0:020}.log"
        original = segment.read_bytes()
        with segment.open("r+b") as file:
            file.seek(70)
            file.write(b"X")
        until("the batch is repaired", lambda: segment.read_bytes() == original, 60)
        site.run(site.block(RECOVERY, "Diverged replica"), on=2)
        site.verify(RECORDS)
        assert "three" in site.run(f"ottla log dump --records {segment}")


def test_a_batch_that_all_replicas_have_lost_can_be_discarded():
    with running() as site:
        site.write_records()
        site.run("ottla topic produce orders lost && ottla topic produce orders later && ottla cluster health --wait")
        for node in NODES:
            segment = site.home(node) / "data" / "orders-0" / f"{0:020}.log"
            position = segment.read_bytes().index(b"lost")
            with segment.open("r+b") as file:
                file.seek(position)
                file.write(b"X")
        for node in NODES:
            assert "Discarded offsets" in site.run(site.block(RECOVERY, "Corrupt log"), on=node)
        site.verify([*RECORDS, "later"])


def test_one_machine_recovers_all_nodes_and_an_upgrade_follows():
    with running() as site:
        site.write_records()
        site.run("\n".join(["ottla topic create bills", *commands(site.block(RECOVERY, "Full disk"))]))
        site.kill_all()
        files = (r"(\d)\.properties", rf"{site.directory}/\1/etc/server.properties")
        site.run(site.block("reference/recovery", "Recover on one machine", files=files))
        for node in NODES:
            site.run("systemctl start --no-block ottla", on=node)
        site.verify(RECORDS)
        report = site.run("".join(site.steps("UPGRADING", "Rolling upgrade")))
        assert re.findall(r"(?m)^Version: \S+ on node\(s\) (.*)", report) == ["1, 2, 3"], "nodes with the same version"


def fill(bucket):
    """Leaves RECORDS and a group's offset in the bucket. A last record stays in the active segment, and is lost."""
    with running(bucket) as site:
        site.run("ottla topic create orders -p 1 -c remote.storage.enable=true -c segment.ms=1 -c retention.ms=86400000")
        site.run("\n".join(f"ottla topic produce orders {record}" for record in [*RECORDS, "uncopied"]))
        assert site.records("--group billing -n 1") == RECORDS[:1]
        until("the segments are copied", lambda: len(list(Path(bucket).rglob("*.rsm-manifest"))) == len(RECORDS), 60)
        until("the catalog has the group", lambda: any("billing" in path.read_text() for path in Path(bucket).rglob("offsets-*.json")), 60)


def test_empty_machines_restore_from_a_bucket():
    with tempfile.TemporaryDirectory() as bucket:
        fill(bucket)
        with running(bucket) as site:
            _store, listing, check, drill, take_ownership, verify = site.steps("REMOTE-RESTORE", "Procedure")
            for step, expected in ((listing, "orders"), (check, "planned"), (drill, "read-only")):
                assert expected in site.run(step, on=1)
            assert site.records() == RECORDS, "records of the drill"
            report = site.run(take_ownership, on=1)
            assert "restored" in report
            site.run(verify + re.search(r"`(ottla [^`]*topic alter .*)`", report)[1], on=1)
            assert site.records("--group billing -n 2") == RECORDS[1:], "records of the group"
            page, file = "reference/remote-restore", (" server.properties", " /etc/ottla/server.properties")
            assert "unchanged" in site.run(site.block(page, "Rebuild `__remote_log_metadata`", file=file), on=1)
            # A copy under another topic's name and id is stray.
            [original], stray_id = Path(bucket).glob("orders-*"), site.run("ottla storage random-uuid").strip()
            stray = shutil.copytree(original, Path(bucket, f"retired-{stray_id}"))
            site.run(site.block(page, "Stray segments", file=file, topic=("TOPIC_ID", stray_id)), on=1)
            assert list(stray.rglob("*.log")) == [], "stray segments"
            site.verify(RECORDS)


def test_no_command_block_was_left_out():
    assert unused_blocks(PAGES, used) == [], "blocks that did not run"
