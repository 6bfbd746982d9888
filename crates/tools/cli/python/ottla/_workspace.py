"""The temporary directory, ports and child processes of one broker or cluster.

Cleanup does not depend on this process. A node exits when its standard input closes, and a shell deletes the directory
when neither this process nor a node holds the shell's standard input. Both run in their own sessions, so a signal to
the test runner's process group does not reach them.
"""

import io
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ._errors import Error

_CLEANER = 'trap "" HUP INT TERM; PATH=$PATH:/bin:/usr/bin; read -r line; exec rm -rf -- "$1"'
_CLEANER_SECONDS_MAX = 5

# Held while descriptors open or close, and across a fork, so that a forked child can close all of them.
_descriptors_lock = threading.RLock()
_descriptors: "weakref.WeakSet[io.FileIO | socket.socket]" = weakref.WeakSet()
# Whether the holder of that lock is starting a process.
_is_spawning = False


class Child:
    """A child process and this process's ends of its standard input and output."""

    def __init__(self, process: "subprocess.Popen[bytes]", stdin: io.FileIO, stdout: io.FileIO) -> None:
        self.process = process
        self.stdin = stdin
        self.stdout = stdout
        self.is_killed = False

    def kill(self) -> None:
        """Sends SIGKILL unless the process has exited, waits for it and closes the pipes."""
        if self.process.poll() is None:
            self.is_killed = True
            self.process.kill()
        self.process.wait()
        _close(self.stdin, self.stdout)


class Workspace:
    """Owns resources from `open` until `close`. Only the process that created it may use it."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.gettempdir()).absolute() / f"ottla-{os.urandom(8).hex()}"
        self._owner = os.getpid()
        self._lock = threading.RLock()
        self._is_closed = False
        self._held: list[io.FileIO | socket.socket] = []
        self._children: list[Child] = []
        self._cleaner: subprocess.Popen[bytes] | None = None
        self._cleaner_fds: list[int] = []
        self._logs: dict[str, bytes] = {}

    @property
    def is_owner(self) -> bool:
        """False in a forked child."""
        return os.getpid() == self._owner

    def open(self) -> None:
        """Starts the cleaner before it creates the directory, so that the directory never exists without one."""
        with _descriptors_lock:
            theirs, ours = self._pipe()
            with theirs, _spawning():
                self._cleaner = subprocess.Popen(
                    ["/bin/sh", "-c", _CLEANER, "ottla-cleaner", self.directory],
                    stdin=theirs, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd="/", start_new_session=True)
            self._cleaner_fds = [ours.fileno()]
        self.directory.mkdir(mode=0o700)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Serializes the operations on a broker or cluster."""
        if not self.is_owner:
            raise Error(f"failed to control a node: process {self._owner} started it; a forked child can only connect to it")
        with self._lock:
            if self._is_closed:
                raise Error("failed to control a node: its broker or cluster is closed; create a new one")
            yield

    def reserve_port(self) -> int:
        """A port that nodes can bind repeatedly, and that the system gives to nobody else until `close`."""
        with _descriptors_lock:
            holder = socket.socket()
            self._hold(holder)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # BSD systems reject a second bind to exactly the same address. The socket never listens.
        holder.bind(("127.0.0.1" if sys.platform == "linux" else "0.0.0.0", 0))
        return int(holder.getsockname()[1])

    def spawn(self, command: list[str], environment: dict[str, str], log: str) -> Child:
        """Starts a node. Its standard error goes to a file, which cannot fill up like a pipe."""
        with _descriptors_lock, open(self.directory / log, "ab") as stderr:
            self._logs[log] = b""
            (their_stdin, stdin), (stdout, their_stdout) = self._pipe(), self._pipe()
            with their_stdin, their_stdout, _spawning():
                process = subprocess.Popen(command, env=environment, stdin=their_stdin, stdout=their_stdout, stderr=stderr,
                                           pass_fds=self._cleaner_fds, start_new_session=True)
            self._children.append(Child(process, stdin, stdout))
            return self._children[-1]

    def read_log(self, log: str) -> bytes:
        """The content of a log file, also after `close`."""
        try:
            return (self.directory / log).read_bytes()
        except FileNotFoundError:
            return self._logs.get(log, b"")

    def close(self) -> None:
        """Kills the nodes and deletes the directory. In a forked child it does nothing."""
        if not self.is_owner:
            return
        with self._lock:
            if self._is_closed:
                return
            self._is_closed = True
            try:
                for child in self._children:
                    child.kill()
                self._logs = {log: self.read_log(log) for log in self._logs}
            finally:
                # This also ends a node whose `spawn` was interrupted before it returned.
                _close(*self._held)
            if self._cleaner is not None:
                with suppress(subprocess.TimeoutExpired):
                    self._cleaner.wait(_CLEANER_SECONDS_MAX)
                self._cleaner.kill()
                self._cleaner.wait()
                shutil.rmtree(self.directory, ignore_errors=True)

    def _pipe(self) -> tuple[io.FileIO, io.FileIO]:
        read, write = os.pipe()
        ends = io.FileIO(read, "r"), io.FileIO(write, "w")
        self._hold(*ends)
        return ends

    def _hold(self, *descriptors: io.FileIO | socket.socket) -> None:
        self._held += descriptors
        _descriptors.update(descriptors)


def _close(*descriptors: io.FileIO | socket.socket) -> None:
    with _descriptors_lock:
        for descriptor in descriptors:
            descriptor.close()


@contextmanager
def _spawning() -> Iterator[None]:
    """gevent's `Popen` runs the fork hooks, which must not close the new process's pipes. The caller holds the lock."""
    global _is_spawning
    _is_spawning = True
    try:
        yield
    finally:
        _is_spawning = False


def _after_fork_in_child() -> None:
    """A child that held the pipes would keep the directory after its parent has exited."""
    try:
        if not _is_spawning:
            _close(*_descriptors)
    finally:
        _descriptors_lock.release()


os.register_at_fork(before=_descriptors_lock.acquire, after_in_parent=_descriptors_lock.release, after_in_child=_after_fork_in_child)
