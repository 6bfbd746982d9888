"""Several nodes with a static controller quorum."""

import base64
import os
import re
import time
from collections.abc import Mapping

from ._errors import Error, StartError
from ._fixture import Fixture
from ._metadata import broker_ids
from ._node import TIMEOUT_SECONDS, Node, wait_until_ready
from ._settings import REGISTRY_LISTENER, Config, as_text, registry_settings
from ._topics import Topics, topic_flags

_ANY_PORT = "127.0.0.1:0"
_VOTERS_MAX = 3
_POLL_SECONDS = 0.005
_METADATA_SECONDS_MAX = 2
# Matches a listener.security.protocol.map that gives the client listener TLS or SASL.
_SECURED = re.compile(r"(^|,)\s*PLAINTEXT\s*:\s*(SSL|SASL)", re.IGNORECASE)
_REJECTED = dict.fromkeys(
    ["log.dirs", "log.dir", "metadata.log.dir", "node.id", "broker.id", "process.roles", "listeners", "advertised.listeners",
     "controller.listener.names", "inter.broker.listener.name", "security.inter.broker.protocol", "controller.quorum.voters",
     "controller.quorum.bootstrap.servers"],
    "the cluster sets it for each node; remove it")
_REPLICATION_FACTORS = ["default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor",
                        "share.coordinator.state.topic.replication.factor"]
_MIN_ISRS = ["min.insync.replicas", "transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr"]


class Cluster(Fixture):
    """Starts brokers with the ids 1 to `nodes`, and returns when each lists all of them. Raises `StartError` otherwise.

    The first three are also controllers, and the replication factor is three, or `nodes` if that is less. `config` has
    settings for all nodes; `node_config` overrides them by node id. `timeout` limits each start and each graceful
    shutdown, in seconds. The ports stay the same across restarts.
    `topics`, such as `["orders:3", "audit"]` or `{"orders": 3}`, have leaders when the constructor returns.
    `schema_registry` serves the built-in schema registry at `schema_registry_url`.
    """

    def __init__(self, nodes: int = 3, config: Config | None = None, node_config: Mapping[int, Config] | None = None,
                 timeout: float = TIMEOUT_SECONDS, *, topics: Topics | None = None, schema_registry: bool = False):
        if nodes < 1:
            raise StartError(f"rejected nodes={nodes}: a cluster needs at least one node")
        self._ids = range(1, nodes + 1)
        self._voter_ids = self._ids[:_VOTERS_MAX]
        if unknown := [node_id for node_id in node_config or {} if node_id not in self._ids]:
            raise StartError(f"rejected the settings for node {unknown[0]!r}: the node ids are 1 to {nodes}")
        shared = {**registry_settings(schema_registry), **as_text(config, _REJECTED)}
        settings = [{**shared, **as_text((node_config or {}).get(node_id), _REJECTED)} for node_id in self._ids]
        self._is_secured = any(_SECURED.search(own.get("listener.security.protocol.map", "")) for own in settings)
        if flags := topic_flags(topics):
            flags.append(f"--wait-for-brokers={nodes}")
        super().__init__(timeout)
        with self._first_start():
            self._create_nodes(settings)
            for node in self._nodes:
                node.spawn(flags)
            self._wait_for(list(self._ids))

    @property
    def node_ids(self) -> list[int]:
        """The ids of all nodes, running or not."""
        return list(self._ids)

    @property
    def bootstrap_servers(self) -> str:
        """The value for a client's `bootstrap.servers`: the addresses of all nodes, running or not."""
        return ",".join(map(self.address, self._ids))

    @property
    def schema_registry_url(self) -> str | None:
        """The value for a client's `schema.registry.url`: the URLs of all nodes that have the registry, running or not."""
        return ",".join(filter(None, (self._node(node_id).ready["schema_registry"] for node_id in self._ids))) or None

    def address(self, node_id: int) -> str:
        """The `host:port` on which a node serves clients."""
        return self._node(node_id).ready["bootstrap_servers"]

    def admin_address(self, node_id: int) -> str | None:
        """The `host:port` of a node's health routes, metrics and console, unless that listener is disabled."""
        return self._node(node_id).ready["admin"]

    def pid(self, node_id: int) -> int | None:
        """A node's process id, or `None` while it does not run."""
        return self._node(node_id).pid

    def stop_node(self, node_id: int) -> None:
        """Shuts a node down gracefully, and keeps its data and ports. This takes seconds without a majority of the controllers."""
        with self._workspace.in_use():
            self._node(node_id).stop(self._timeout)

    def kill_node(self, node_id: int) -> None:
        """Ends a node with SIGKILL, and keeps its data and ports."""
        with self._workspace.in_use():
            self._node(node_id).kill()

    def start_node(self, node_id: int) -> None:
        """Starts a node unless it runs, and waits until all running nodes serve clients. Its replicas may rejoin their ISRs later.

        Without a majority of the controllers no node can become ready, so the call returns at once.
        """
        with self._workspace.in_use():
            self._node(node_id).spawn()
            if self._has_majority():
                self._wait_for([other for other in self._ids if other == node_id or self.pid(other) is not None])

    def restart_node(self, node_id: int) -> None:
        """Calls `stop_node` if the node runs, then `start_node`."""
        with self._workspace.in_use():
            if self.pid(node_id) is not None:
                self.stop_node(node_id)
            self.start_node(node_id)

    def failure(self, node_id: int) -> str | None:
        """Why a node exited, unless it runs or was stopped or killed on request."""
        return self._node(node_id).failure()

    def log(self, node_id: int) -> str:
        """A node's log, across restarts."""
        return self._node(node_id).log()

    def _node(self, node_id: int) -> Node:
        if node_id not in self._ids:
            raise Error(f"failed to find node {node_id!r}: the node ids are 1 to {len(self._ids)}")
        return self._nodes[node_id - 1]

    def _has_majority(self) -> bool:
        return 2 * sum(self.pid(node_id) is not None for node_id in self._voter_ids) > len(self._voter_ids)

    def _stop_all(self) -> None:
        """A controlled shutdown needs the quorum, so the nodes that outlive it are killed."""
        for node in reversed(self._nodes):
            if not self._has_majority():
                node.kill()
            node.stop(self._timeout)

    def _create_nodes(self, settings: list[dict[str, str]]) -> None:
        controllers = {node_id: self._with_ports(_ANY_PORT) for node_id in self._voter_ids}
        defaults = {**dict.fromkeys(_REPLICATION_FACTORS, str(len(controllers))),
                    **dict.fromkeys(_MIN_ISRS, "2" if len(controllers) == _VOTERS_MAX else "1"),
                    # A node that starts without a majority of the controllers waits for it, however long the test takes.
                    "initial.broker.registration.timeout.ms": str(2**31 - 1)}
        # Kafka's ids never start with a hyphen, which the leading zero byte rules out.
        cluster_id = base64.urlsafe_b64encode(b"\0" + os.urandom(15)).decode().rstrip("=")
        for node_id, overrides in zip(self._ids, settings, strict=True):
            listeners = f"PLAINTEXT://{self._with_ports(_ANY_PORT)}"
            if node_id in controllers:
                listeners += f",CONTROLLER://{controllers[node_id]}"
            managed = {
                "node.id": str(node_id),
                "process.roles": "broker,controller" if node_id in controllers else "broker",
                "listeners": listeners,
                "advertised.listeners": listeners,
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{voter}@{at}" for voter, at in controllers.items()),
                "controller.quorum.bootstrap.servers": "",
            }
            merged = {**defaults, **overrides, **managed}
            merged["ottla.admin.listener"] = self._with_ports(merged.get("ottla.admin.listener", _ANY_PORT))
            if REGISTRY_LISTENER in merged:
                merged[REGISTRY_LISTENER] = self._with_ports(merged[REGISTRY_LISTENER])
            directory = self._workspace.directory / f"data-{node_id}"
            self._nodes.append(Node(self._workspace, f"node {node_id}", directory, merged, [f"--cluster-id={cluster_id}"]))

    def _wait_for(self, node_ids: list[int]) -> None:
        """Waits until each of these nodes is ready and lists those that were starting. An error kills only one of the latter."""
        deadline = time.monotonic() + self._timeout
        starting = [node_id for node_id in node_ids if not self._node(node_id).is_ready]
        wait_until_ready([self._node(node_id) for node_id in starting], self._timeout)
        # The package cannot authenticate. The controller has unfenced every ready broker, so the metadata follows shortly.
        if self._is_secured:
            return
        for node_id in node_ids:
            while missing := self._unlisted(starting, node_id):
                for node in map(self._node, starting):
                    if failure := node.failure():
                        raise node.start_error(failure)
                if time.monotonic() > deadline:
                    raise self._node(missing[0]).timeout_error(f"the metadata of node {node_id} lacks it", self._timeout)
                time.sleep(_POLL_SECONDS)

    def _unlisted(self, starting: list[int], node_id: int) -> list[int]:
        """The starting brokers that a node's metadata lacks. A node that was ready need not respond: a test may have frozen it."""
        listed = broker_ids(self.address(node_id), _METADATA_SECONDS_MAX)
        if listed is None:
            return [node_id] if node_id in starting else []
        return [other for other in starting if other not in listed]
