"""A network of containers without an engine: they find each other by name, and a host has the ports they publish."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from harness.waiting import until
from images.container import Container

HOME = Path(__file__).resolve().parent.parent
GATEWAY = "172.18.0.1"


class Network:
    """A bridge in a network namespace of its own, which is the host of the containers."""

    def __init__(self, folders):
        self.folders = folders
        self.directory = Path(tempfile.mkdtemp(prefix="integration-network-"))
        self.directory.chmod(0o755)
        self.hosts = self.directory / "hosts"
        self.members = []
        self.links = 0
        self.host = subprocess.Popen(["unshare", "--net", "sleep", "infinity"], stdin=subprocess.DEVNULL)
        wait_for_namespace(self.host.pid)
        self.configure(self.host.pid, "link set lo up", f"link add containers address {mac(GATEWAY)} type bridge",
                       f"addr add {GATEWAY}/16 dev containers", "link set containers up")
        self.write_names()

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if error:
            for member in self.members:
                print(f"--- {member.name}\n{member.text()[-3000:]}", file=sys.stderr)
        for member in list(self.members):
            member.remove()
        self.host.kill()
        self.host.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    @staticmethod
    def configure(pid, *lines):
        """Runs `ip` in the network of a process."""
        subprocess.run(["nsenter", "-t", str(pid), "-n", "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)

    def connect(self, member):
        """Gives a container the lowest free address, as an engine does: after a new start it may be another's."""
        taken = {other.address for other in self.members if other is not member}
        member.address = next(one for one in (f"172.18.0.{number}" for number in range(2, 255)) if one not in taken)
        self.links += 1
        wait_for_namespace(member.process.pid)
        self.configure(self.host.pid, f"link add c{self.links} type veth peer name eth0 netns {member.process.pid}",
                       f"link set c{self.links} master containers up")
        self.configure(member.process.pid, f"link set eth0 address {mac(member.address)} up",
                       f"addr add {member.address}/16 dev eth0",
                       f"route add default via {GATEWAY}")
        self.write_names()

    def write_names(self):
        """The file that all containers have as /etc/hosts. Who does not run has no name."""
        lines = [f"{member.address} {member.name} {' '.join(member.names)}" for member in self.members if member.address]
        self.hosts.write_text("\n".join(["127.0.0.1 localhost", *lines, ""]))

    def start(self, *command):
        """Starts a program of this machine on the host."""
        return subprocess.Popen(["nsenter", "-t", str(self.host.pid), "-n", *map(str, command)], stdin=subprocess.DEVNULL)

    def run(self, *command, **options):
        """Runs a program of this machine on the host."""
        done = subprocess.run(["nsenter", "-t", str(self.host.pid), "-n", *map(str, command)], text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
        return done.returncode, done.stdout


class Member(Container):
    """A container in a network. `ports` are pairs of the host's and its own, `volumes` folders by their place in it."""

    def __init__(self, network, name, names=(), ports=(), volumes=None, is_read_only=False, **options):
        self.network, self.names, self.ports = network, list(names), ports
        self.address, self.publishers = None, []
        setup = ["until ip route | grep -q ^default; do sleep 0.01; done", f"mount --bind {network.hosts} $root/etc/hosts"]
        setup += [f"mount --bind {folder} $root{place}" for place, folder in (volumes or {}).items()]
        if is_read_only:
            setup.append("mount -o remount,bind,ro $root")
        network.members.append(self)
        super().__init__(network.folders, name=name, setup="\n".join(setup), **options)

    def start(self):
        super().start()
        self.network.connect(self)
        self.publishers = [self.network.start(sys.executable, HOME / "images" / "publish.py", port, self.address, own)
                           for port, own in self.ports]

    def leave(self):
        """What an engine does when a container has ended."""
        for publisher in self.publishers:
            publisher.kill()
            publisher.wait()
        self.publishers, self.address = [], None
        self.network.write_names()

    def kill(self):
        super().kill()
        self.leave()

    def stop(self, seconds=10):
        is_in_time = super().stop(seconds)
        self.leave()
        return is_in_time

    def remove(self):
        super().remove()
        self.network.members.remove(self)
        self.leave()


def mac(address):
    """One for each address, as an engine has it: others remember for half a minute who had an address."""
    return "02:42:" + ":".join(f"{int(part):02x}" for part in address.split("."))


def wait_for_namespace(pid):
    """Until a process that was started with `unshare --net` has done that."""
    own = os.readlink("/proc/self/ns/net")
    until("a network namespace", lambda: os.readlink(f"/proc/{pid}/ns/net") != own, 10)
