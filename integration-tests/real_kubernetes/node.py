"""Starts and removes the node. The test process shares its network, which has no route to the outside, and its name server."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import install
from harness.faults import namespaces
from harness.waiting import eventually
from real_kubernetes import configuration, machine
from real_kubernetes.configuration import ADDRESS, CLIENT_NAME_SERVER, POD_NAME_SERVER, SERVICES

START_SECONDS = 300
MEMORY_BYTES = 4 << 30
BRIDGE_FILTER = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")


def obstacle() -> str | None:
    """Why this machine cannot run the node."""
    if "memory" not in machine.hierarchies():
        return "the node's isolation needs cgroup v1, but this machine has only cgroup v2"
    if not os.access(machine.mount_point("memory"), os.W_OK):
        return "the node needs a writable /sys/fs/cgroup; run the tests as root, outside a container or in a privileged one"
    if not BRIDGE_FILTER.exists():
        return "pods reach Services only with the kernel module br_netfilter; run `modprobe br_netfilter`"
    if not (install.KUBELET / "bin" / "kubelet").exists():
        return "Kubernetes is not installed; put micromamba on PATH"
    return None


class Node:
    """`directory` is the node's disk. The archives in its folder `images` are all the images that the node has."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        programs = [install.kubernetes(""), install.KUBELET / "bin", install.RUNTIME / "usr/bin", install.RUNTIME / "usr/sbin"]
        # Nothing of the user's configuration, proxies or plug-ins applies.
        self.env = {"PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]), "HOME": str(directory),
                    "KUBECONFIG": str(directory / "kubeconfig")}

    @contextmanager
    def running(self, logs: Path) -> Iterator["Node"]:
        """Moves the calling thread into the node's network for good. Call it before any other thread starts."""
        configuration.write(self.directory)
        self.enter_network()
        with cgroups() as groups, open(self.directory / "logs" / "machine.log", "wb") as log:
            def join() -> None:
                for group in groups:
                    (group / "cgroup.procs").write_text("0")

            command = ["unshare", "--mount", "--pid", "--cgroup", "--uts", "--ipc", "--mount-proc", "--fork", "--kill-child",
                       sys.executable, "-I", machine.__file__]
            process = subprocess.Popen(command, cwd=self.directory, env=self.env, preexec_fn=join, stdin=subprocess.DEVNULL,
                                       stdout=log, stderr=log)
            try:
                self.wait_until_ready(process)
                self.kubectl("create", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List",
                                                                   "items": configuration.storage(self.directory)}))
                yield self
            finally:
                process.send_signal(signal.SIGKILL)
                process.wait()
                shutil.copytree(self.directory / "logs", logs, dirs_exist_ok=True)

    def enter_network(self) -> None:
        outside = os.readlink("/proc/thread-self/ns/net")
        namespaces.enter_network(f"{POD_NAME_SERVER}/32", f"{CLIENT_NAME_SERVER}/32")
        namespaces.unshare(namespaces.CLONE_NEWNS, "a mount namespace needs root")
        assert os.readlink("/proc/thread-self/ns/net") != outside, "the network namespace is still the host's"
        # The route only leads the node's own packets to the rules of kube-proxy. Both ends of the link are in this namespace.
        for line in ("link add eth0 type veth peer name nowhere", f"address add {ADDRESS}/24 dev eth0", "link set eth0 up",
                     "link set nowhere up", f"route add {SERVICES} dev eth0"):
            subprocess.run(["ip", *line.split()], check=True)
        assert subprocess.check_output(["ip", "route", "show", "default"]) == b"", "the network has a default route"
        for setting in (Path("/proc/sys/net/ipv4/ip_forward"), BRIDGE_FILTER):
            setting.write_text("1")
        machine.mount("--make-rprivate", "/")
        for name in ("resolv.conf", "hosts"):
            machine.mount("--bind", self.directory / name, f"/etc/{name}")
        if Path("/run/nscd").is_dir():  # That daemon would resolve names outside.
            machine.mount("--types=tmpfs", "tmpfs", "/run/nscd")

    def wait_until_ready(self, process: subprocess.Popen[bytes]) -> None:
        def problem() -> str:
            assert process.poll() is None, f"the node has ended: {(self.directory / 'logs' / 'machine.log').read_text()[-2000:]}"
            command = ["kubectl", "wait", "--for=condition=Ready", f"node/{machine.NAME}", "--timeout=5s"]
            done = subprocess.run(command, env=self.env, capture_output=True, text=True)
            return done.stderr if done.returncode else ""

        eventually("a ready node", problem, "", START_SECONDS, interval=1)

    def kubectl(self, *arguments: str, text: str = "") -> str:
        done = subprocess.run(["kubectl", *arguments], env=self.env, input=text, capture_output=True, text=True, timeout=START_SECONDS)
        assert done.returncode == 0, f"kubectl {' '.join(arguments)}: {done.stderr}"
        return done.stdout


@contextmanager
def cgroups() -> Iterator[list[Path]]:
    """Creates a cgroup in each hierarchy, below this process's own, so that its limits still apply."""
    groups = {controllers: machine.mount_point(controllers) / path.lstrip("/") / f"ottla-kubernetes-{os.getpid()}"
              for controllers, path in machine.hierarchies().items()}
    try:
        for group in groups.values():
            group.mkdir()
        (groups["memory"] / "memory.limit_in_bytes").write_text(str(MEMORY_BYTES))
        if "cpuset" in groups:
            for name in ("cpuset.cpus", "cpuset.mems"):
                (groups["cpuset"] / name).write_text((groups["cpuset"].parent / name).read_text())
        yield list(groups.values())
    finally:
        for group in groups.values():
            eventually(f"the removal of {group}", lambda path=group: remove_cgroup(path), True, 60, interval=0.2)  # type: ignore[misc]


def remove_cgroup(group: Path) -> bool:
    """Returns false while it has processes."""
    try:
        for path, _, _ in os.walk(group, topdown=False):
            os.rmdir(path)
    except OSError:
        return False
    return True
