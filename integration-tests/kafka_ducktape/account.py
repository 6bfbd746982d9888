# mypy: disable-error-code="import-not-found", allow-subclassing-any
"""A ducktape cluster that reaches its nodes with nsenter instead of SSH."""

import ctypes
import json
import logging
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

from ducktape.cluster.cluster import ClusterNode
from ducktape.cluster.finite_subcluster import FiniteSubcluster
from ducktape.cluster.linux_remoteaccount import LinuxRemoteAccount
from ducktape.cluster.remoteaccount import RemoteAccountSSHConfig, RemoteCommandError, SSHOutputIter
from harness.faults.namespaces import CLONE_NEWNET

from kafka_ducktape.nodes import HOME, Node


class Cluster(FiniteSubcluster):
    def __init__(self, cluster_file: str) -> None:
        super().__init__([ClusterNode(Account(Node(**fields))) for fields in json.loads(Path(cluster_file).read_text())])


class Account(LinuxRemoteAccount):
    def __init__(self, node: Node) -> None:
        super().__init__(RemoteAccountSSHConfig(node.name, node.name), node.address, ssh_exception_checks=())
        self.node = node

    @property
    def sftp_client(self) -> "Files":
        return Files(self.node)

    @property
    def ssh_client(self) -> "PortForward":
        return PortForward(self.node)

    def ssh(self, cmd: str, allow_fail: bool = False) -> int:
        command = Command(self, cmd, combine_stderr=False)
        command.output.read()
        return command.wait(allow_fail)

    def ssh_output(self, cmd: str, allow_fail: bool = False, combine_stderr: bool = True) -> bytes:
        command = Command(self, cmd, combine_stderr)
        output = command.output.read()
        command.wait(allow_fail)
        return output

    def ssh_capture(self, cmd: str, allow_fail: bool = False, callback: Callable[[str], object] | None = None,
                    combine_stderr: bool = True) -> Any:
        command = Command(self, cmd, combine_stderr)

        def lines() -> Iterator[object]:
            for line in command.output:
                yield (callback or str)(line.decode())
            command.wait(allow_fail)

        return SSHOutputIter(lines)


class Command:
    """A shell command on a node. As with SSH, its output ends when its background processes have closed it too."""

    def __init__(self, account: Account, text: str, combine_stderr: bool) -> None:
        account._log(logging.DEBUG, f"Running command: {text}")
        self.account, self.text = account, text
        self.errors = tempfile.TemporaryFile()
        enter = ["nsenter", f"--target={account.node.pid}", "--net", "--mount", "--uts", "--pid", f"--wdns={HOME}"]
        # nsenter stops when its child gets SIGSTOP, so that child is a shell whose arguments match no process name.
        self.process = subprocess.Popen([*enter, "sh", "-c", 'bash -c "$NODE_COMMAND"; exit'], env={**os.environ, "NODE_COMMAND": text},
                                        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                        stderr=subprocess.STDOUT if combine_stderr else self.errors)
        assert self.process.stdout
        self.output = self.process.stdout

    def wait(self, allow_fail: bool) -> int:
        with self.output, self.errors:
            status = self.process.wait()
            if status and not allow_fail:
                self.errors.seek(0)
                raise RemoteCommandError(self.account, self.text, status, self.errors.read())
        return status


class Files:
    """The methods of paramiko's SFTPClient that ducktape calls."""

    def __init__(self, node: Node) -> None:
        self.path = node.path

    def get(self, source: str, target: str) -> None:
        shutil.copyfile(self.path(source), target)

    def put(self, source: str, target: str) -> None:
        shutil.copyfile(source, self.path(target))

    def open(self, path: str, mode: str) -> IO[Any]:
        return open(self.path(path), mode)

    def listdir(self, path: str) -> list[str]:
        return os.listdir(self.path(path))

    def mkdir(self, path: str, mode: int) -> None:
        os.mkdir(self.path(path), mode)

    def stat(self, path: str) -> os.stat_result:
        return os.stat(self.path(path))

    def lstat(self, path: str) -> os.stat_result:
        return os.lstat(self.path(path))


class Channel(socket.socket):
    origin_addr = "localhost"


class PortForward:
    """The methods of paramiko's SSHClient and Transport through which the driver receives the metrics of producers."""

    def __init__(self, node: Node) -> None:
        self.node = node

    def get_transport(self) -> "PortForward":
        return self

    def request_port_forward(self, host: str, port: int) -> None:
        def listen() -> socket.socket:
            with open(f"/proc/{self.node.pid}/ns/net") as namespace:
                if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                    raise OSError(ctypes.get_errno(), f"failed to enter the network namespace of {self.node.name}")
            return socket.create_server((host, port))

        # setns changes only the calling thread.
        with ThreadPoolExecutor(1) as thread:
            self.listener = thread.submit(listen).result()

    def accept(self, timeout: float) -> Channel | None:
        self.listener.settimeout(timeout)
        try:
            return Channel(fileno=self.listener.accept()[0].detach())
        except TimeoutError:
            return None

    def cancel_port_forward(self, host: str, port: int) -> None:
        self.listener.close()
