"""One node across its restarts, run with `ottla start --for-tests --ready-json --exit-with-parent`."""

import json
import os
import selectors
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from ._binary import binary
from ._errors import Error, StartError
from ._settings import hide_secrets
from ._workspace import Child, Workspace

TIMEOUT_SECONDS = 60.0
_TAIL_LINES = 10
# A node closes its standard output by exiting, so its exit status follows at once.
_EXIT_SECONDS_MAX = 5


class Ready(TypedDict):
    """The fields of the readiness line that the package reads."""

    bootstrap_servers: str
    listeners: dict[str, str]
    admin: str | None
    schema_registry: str | None


class Node:
    """The caller holds `Workspace.in_use` while it starts, stops or kills a node."""

    def __init__(self, workspace: Workspace, name: str, data_dir: Path, settings: Mapping[str, str], flags: Sequence[str] = ()) -> None:
        if "," in str(data_dir) or str(data_dir) != str(data_dir).strip():
            raise StartError(f"rejected the data directory {str(data_dir)!r}: log.dirs cannot hold a comma or a trailing space")
        self.name = name
        self.data_dir = data_dir
        self.is_ready = False
        self._workspace = workspace
        settings, self._secrets = hide_secrets(settings)
        self._command = [str(binary()), "start", "--for-tests", "--ready-json", "--exit-with-parent", f"--data-dir={data_dir}", *flags,
                         *(f"--set={key}={value}" for key, value in settings.items())]
        self._log = f"{name.replace(' ', '-')}.log"
        self._log_start = 0
        self._child: Child | None = None
        self._output = b""
        self._ready: Ready | None = None
        self._failure: str | None = None

    @property
    def ready(self) -> Ready:
        """The most recent readiness line."""
        assert self._ready is not None, "a constructor returns only after its nodes were ready"
        return self._ready

    @property
    def pid(self) -> int | None:
        """The process id while the node runs."""
        child = self._child
        return child.process.pid if child and not self._has_exited(child) else None

    def log(self) -> str:
        """The log of all runs."""
        return self._workspace.read_log(self._log).decode(errors="replace")

    def failure(self) -> str | None:
        """Why the most recent run ended, unless it was stopped or killed on request."""
        child = self._child
        if child and self._has_exited(child) and not child.is_killed:
            return self._describe_exit(child.process.returncode)
        return self._failure

    def spawn(self, flags: Sequence[str] = ()) -> None:
        """Starts the process unless it runs, with `flags` for this run alone; `wait_until_ready` completes the start."""
        if self.pid is not None:
            return
        self.kill()
        self._log_start, self._output, self._failure = len(self._workspace.read_log(self._log)), b"", None
        environment = {**os.environ, **self._secrets, "OTTLA_TEMPORARY_DIR": str(self._workspace.directory)}
        try:
            self._child = self._workspace.spawn([*self._command, *flags], environment, self._log)
        except OSError as error:
            raise StartError(f"failed to start {self.name} with {self._command[0]}: {error}") from error

    def kill(self) -> None:
        """Sends SIGKILL and waits for the exit."""
        self._failure = self.failure()
        child, self._child, self.is_ready = self._child, None, False
        if child:
            child.kill()

    def stop(self, timeout: float) -> None:
        """Sends SIGTERM and waits for the graceful shutdown. Raises `Error` if the node has failed; it is stopped in any case."""
        try:
            if self._child and self.pid is not None and self.is_ready:
                self._child.process.terminate()
                if self._child.process.wait(timeout) == 0:
                    self.kill()
                    self._failure = None
        except subprocess.TimeoutExpired:
            raise Error(f"failed to stop {self.name} within {timeout:g} s, so it was killed; its log ends with:\n{self._tail()}") from None
        finally:
            self.kill()
        if self._failure:
            raise Error(f"{self.name} failed: {self._failure}")

    def fileno(self) -> int:
        """The node's standard output, for a selector."""
        assert self._child is not None
        return self._child.stdout.fileno()

    def read_ready_line(self) -> None:
        """Reads the available output, and sets `is_ready` once the line is complete."""
        assert self._child is not None
        chunk = self._child.stdout.read(65536)
        if not chunk:
            with suppress(subprocess.TimeoutExpired):
                self._child.process.wait(_EXIT_SECONDS_MAX)
            raise self.start_error(self.failure() or "it closed its standard output")
        self._output += chunk
        if b"\n" not in self._output:
            return
        try:
            ready = json.loads(self._output)
        except ValueError:
            ready = None
        if not isinstance(ready, dict) or ready.get("event") != "ready":
            raise self.start_error(f"{self._command[0]} printed {self._output[:200]!r} instead of the readiness line")
        self._ready = Ready(bootstrap_servers=ready["bootstrap_servers"], listeners=ready["listeners"], admin=ready["admin"],
                            schema_registry=ready.get("schema_registry"))
        self.is_ready = True

    def start_error(self, cause: str) -> StartError:
        """Kills the node and returns the error to raise."""
        self.kill()
        self._failure = cause
        return StartError(f"failed to start {self.name}: {cause}", self._run_log())

    def timeout_error(self, condition: str, timeout: float) -> StartError:
        """Like `start_error`, for a node that missed its deadline."""
        return self.start_error(f"{condition} after {timeout:g} s; raise `timeout` on a slow machine; its log ends with:\n{self._tail()}")

    def _has_exited(self, child: Child) -> bool:
        """A forked child cannot wait for the node, so `poll` would report an exit."""
        return (child.process.poll() if self._workspace.is_owner else child.process.returncode) is not None

    def _run_log(self) -> str:
        return self._workspace.read_log(self._log)[self._log_start:].decode(errors="replace")

    def _tail(self) -> str:
        return "\n".join(self._run_log().splitlines()[-_TAIL_LINES:])

    def _describe_exit(self, status: int) -> str:
        _, found, message = f"\n{self._run_log()}".rpartition("\nottla: ")
        if found:
            return message.strip()
        how = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
        return f"the process {how}; its log ends with:\n{self._tail()}"


def wait_until_ready(nodes: Sequence[Node], timeout: float) -> None:
    """Watches all nodes at once, because the others may be waiting for the one that fails."""
    deadline = time.monotonic() + timeout
    while starting := [node for node in nodes if not node.is_ready]:
        with selectors.DefaultSelector() as selector:
            for node in starting:
                selector.register(node, selectors.EVENT_READ, node)
            events = selector.select(deadline - time.monotonic())
        if not events:
            raise starting[0].timeout_error("it is not ready", timeout)
        for key, _ in events:
            key.data.read_ready_line()
