"""A single node that is both broker and controller."""

import os
from pathlib import Path

from ._errors import StartError
from ._fixture import Fixture
from ._node import TIMEOUT_SECONDS, Node, wait_until_ready
from ._settings import REGISTRY_LISTENER, Config, as_text, registry_settings
from ._topics import Topics, topic_flags

_REJECTED = {
    "log.dirs": "pass data_dir instead",
    "log.dir": "pass data_dir instead",
    "process.roles": "a Broker is both broker and controller",
    "security.inter.broker.protocol": "set inter.broker.listener.name instead",
}
_LISTENERS = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"


class Broker(Fixture):
    """Starts a broker on free loopback ports, and returns when it serves clients. Raises `StartError` otherwise.

    `config` has broker settings. The data is in a temporary directory, or in `data_dir`, which is never deleted.
    `timeout` limits each start and each graceful shutdown, in seconds. The ports stay the same across restarts.
    `topics`, such as `["orders:3", "audit"]` or `{"orders": 3}`, have leaders when the constructor returns.
    `schema_registry` serves the built-in schema registry at `schema_registry_url`.
    """

    def __init__(self, config: Config | None = None, data_dir: str | os.PathLike[str] | None = None, timeout: float = TIMEOUT_SECONDS,
                 *, topics: Topics | None = None, schema_registry: bool = False):
        settings = {"listeners": _LISTENERS, "ottla.admin.listener": "127.0.0.1:0", **registry_settings(schema_registry),
                    **as_text(config, _REJECTED)}
        # The broker would add this listener too, but on another port after each restart.
        if "controller.listener.names" not in settings and "CONTROLLER://" not in settings["listeners"].upper():
            settings["listeners"] += ",CONTROLLER://127.0.0.1:0"
        super().__init__(timeout)
        with self._first_start():
            for key in settings.keys() & {"listeners", "ottla.admin.listener", REGISTRY_LISTENER}:
                settings[key] = self._with_ports(settings[key])
            directory = self._workspace.directory / "data" if data_dir is None else _checked_data_dir(data_dir)
            self._node = Node(self._workspace, "the broker", directory, _with_inter_broker_listener(settings))
            self._nodes.append(self._node)
            self._node.spawn(topic_flags(topics))
            wait_until_ready([self._node], timeout)

    @property
    def bootstrap_servers(self) -> str:
        """The value for a client's `bootstrap.servers`."""
        return self._node.ready["bootstrap_servers"]

    @property
    def listeners(self) -> dict[str, str]:
        """The `host:port` of each listener, by name."""
        return dict(self._node.ready["listeners"])

    @property
    def admin_address(self) -> str | None:
        """The `host:port` of the health routes, the metrics and the console, unless that listener is disabled."""
        return self._node.ready["admin"]

    @property
    def schema_registry_url(self) -> str | None:
        """The value for a client's `schema.registry.url`, if the registry is enabled."""
        return self._node.ready["schema_registry"]

    @property
    def data_dir(self) -> Path:
        """The log directory."""
        return self._node.data_dir

    @property
    def pid(self) -> int | None:
        """The process id, or `None` while the broker does not run."""
        return self._node.pid

    def stop(self) -> None:
        """Shuts the broker down gracefully, and keeps its data and ports. Raises `Error` if it has failed."""
        with self._workspace.in_use():
            self._node.stop(self._timeout)

    def kill(self) -> None:
        """Ends the broker with SIGKILL, and keeps its data and ports."""
        with self._workspace.in_use():
            self._node.kill()

    def restart(self) -> None:
        """Stops the broker gracefully if it runs, starts it, and waits until it serves clients."""
        with self._workspace.in_use():
            if self.pid is not None:
                self.stop()
            self._node.spawn()
            wait_until_ready([self._node], self._timeout)

    def failure(self) -> str | None:
        """Why the broker exited, unless it runs or was stopped or killed on request."""
        return self._node.failure()

    def log(self) -> str:
        """The broker's log, across restarts."""
        return self._node.log()


def _checked_data_dir(data_dir: str | os.PathLike[str]) -> Path:
    """An empty path would select the working directory."""
    if not os.fspath(data_dir):
        raise StartError("rejected an empty data_dir: pass a directory, or None for a temporary one")
    return Path(data_dir).absolute()


def _with_inter_broker_listener(settings: dict[str, str]) -> dict[str, str]:
    """Names the first client listener if the default, PLAINTEXT, does not exist."""
    controllers = [name.strip().upper() for name in settings.get("controller.listener.names", "CONTROLLER").split(",")]
    names = [listener.partition("://")[0].strip().upper() for listener in settings["listeners"].split(",")]
    clients = [name for name in names if name and name not in controllers]
    if not clients or "PLAINTEXT" in clients:
        return settings
    return {"inter.broker.listener.name": clients[0], **settings}
