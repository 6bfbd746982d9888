"""What an operator does if a cluster does not recover by itself."""

from contextlib import ExitStack

from harness.cluster import Node
from benchmarks.suite.failures import concurrently, verify
from benchmarks.suite.failures.trial import Remedy, Trial, cli, log


def unclean_election(trial: Trial) -> Remedy:
    return _command(trial, "unclean election", "kafka-leader-election", "--election-type", "unclean", "--all-topic-partitions")


def delete_topic(trial: Trial, topic: str) -> Remedy:
    return _command(trial, "delete a topic", "kafka-topics", "--delete", "--topic", topic)


def add_disk_space(full_disks: ExitStack) -> Remedy:
    def apply() -> bool:
        full_disks.close()
        return True

    return Remedy("add disk space", apply)


def recover_metadata(trial: Trial) -> list[Remedy]:
    """Stops the surviving nodes, runs `storage recover`, and starts them. Kafka has no such command."""
    def apply() -> bool:
        nodes = [node for node in trial.cluster.nodes if node in trial.enabled]
        concurrently(Node.stop, nodes)
        configs = [word for node in nodes for word in ("--config", str(node.directory / "ottla.properties"))]
        lost = [f"--without={node.id}" for node in trial.cluster.nodes if node not in nodes]
        output = cli("storage", "recover", *configs, *lost, "--execute", seconds=60)
        verify(output is not None, "`storage recover` succeeds")
        log(str(output))
        trial.launch(*nodes)
        return True

    return [Remedy("`storage recover` with all nodes stopped", apply)] if trial.system == "ottla" else []


def _command(trial: Trial, name: str, *arguments: str) -> Remedy:
    return Remedy(name, lambda: cli(*arguments, "--bootstrap-server", trial.bootstrap(), seconds=15) is not None)
