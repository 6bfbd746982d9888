"""The lifetime that `Broker` and `Cluster` share."""

import re
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

from ._errors import StartError
from ._node import Node
from ._workspace import Workspace

_PORT_ZERO = re.compile(r":0(?=\s*(,|$))")
_Self = TypeVar("_Self", bound="Fixture")
_TIMEOUT_SECONDS_MAX = 86400


class Fixture:
    """Nodes that run until `close`, the end of a `with` block, garbage collection or the end of the process."""

    def __init__(self, timeout: float) -> None:
        if not isinstance(timeout, int | float) or not 0 < timeout <= _TIMEOUT_SECONDS_MAX:
            raise StartError(f"rejected timeout={timeout!r}: pass a positive number of seconds, at most {_TIMEOUT_SECONDS_MAX}")
        self._timeout = timeout
        self._nodes: list[Node] = []
        self._workspace = Workspace()
        weakref.finalize(self, self._workspace.close)

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Kills the nodes and deletes the temporary directory. The log stays available."""
        self._workspace.close()

    def shutdown(self) -> None:
        """Stops the nodes gracefully, then closes. Raises `Error` if a node has failed."""
        with self._workspace.in_use():
            try:
                self._stop_all()
            finally:
                self.close()

    def _stop_all(self) -> None:
        for node in self._nodes:
            node.stop(self._timeout)

    def _with_ports(self, addresses: str) -> str:
        """Replaces each port 0 with a reserved port, so that it survives a restart."""
        return _PORT_ZERO.sub(lambda _: f":{self._workspace.reserve_port()}", addresses)

    @contextmanager
    def _first_start(self) -> Iterator[None]:
        """Closes if the start fails or is interrupted."""
        try:
            try:
                self._workspace.open()
                yield
            except OSError as error:
                raise StartError(f"failed to start: {error}") from error
        except BaseException:
            self.close()
            raise
