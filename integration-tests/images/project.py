"""The containers that a file declares, in a network, as `docker compose` and Kubernetes start, check and stop them."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from harness.text import shorten
from harness.waiting import until
from images.network import Member, Network

# For a start with two cores for three nodes and their clients.
SECONDS = 60
FS_GROUP = 1000
# That of the image, for programs that are started in a container later.
USER = ("-S", "1000", "-G", "0")
GET = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=int(sys.argv[2]))"


class Project(Network):
    """Methods take the names of containers, or none for all."""

    def __init__(self, folders, containers):
        super().__init__(folders)
        self.declared = {one.name: one for one in containers}
        self.running = {}
        self.completed = set()

    def up(self, *names):
        """Starts new containers with the volumes that others left."""
        for name in names or self.declared:
            for one in self.declared[name].after:
                self.complete(one)
            for other in self.declared[name].after_healthy:
                self.wait("health", other)
            self.running[name] = self.member(self.declared[name])

    def member(self, one):
        """Starts a container."""
        volumes = {place: self.volume(volume, one.is_restricted) for place, volume in one.volumes.items()}
        return Member(self, one.name, one.names, one.ports, volumes, one.is_restricted, command=one.command,
                      groups=str(FS_GROUP) if one.is_restricted else "", env=one.env)

    def complete(self, one):
        """Runs a container to its end, unless it has done what it is for."""
        if one.name in self.completed:
            return
        member = self.member(one)
        code = member.process.wait(SECONDS)
        text = member.text()
        member.remove()
        assert code == 0, f"{one.name}: {text}: exit status"
        self.completed.add(one.name)

    def volume(self, name, is_of_kubernetes):
        """An engine gives a new one the mode of the image's folder; Kubernetes gives it to a group, and it may be a disk
        of its own with a folder that only root enters."""
        folder = self.directory / name
        if not folder.exists():
            folder.mkdir()
            if is_of_kubernetes:
                (folder / "lost+found").mkdir(0o700)
                os.chown(folder, 0, FS_GROUP)
            folder.chmod(0o2775 if is_of_kubernetes else 0o777)
        return folder

    def down(self, *names):
        """Stops containers at the same time, each within the time it has, and removes them."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.stop_one, names or list(self.declared)))

    def stop_one(self, name):
        member = self.running.pop(name)
        is_in_time = member.stop(self.declared[name].stop_seconds)
        text = member.text()
        member.remove()
        assert (is_in_time, "stopped in " in text) == (True, True), f"{name} stops in time, and in order: {text[-1500:]}"

    def passes(self, name, check):
        """Whether a check of a container passes: a command in it, or a page of it."""
        member, (test, limit) = self.running[name], self.declared[name].checks[check]
        if isinstance(test, str):
            return self.run(sys.executable, "-c", GET, f"http://{member.address}:{test}", limit)[0] == 0
        try:
            return member.run(*test, user=USER, timeout=limit)[0] == 0
        except subprocess.TimeoutExpired:
            return False

    def wait(self, check, *names):
        for name in names or self.declared:
            until(f"{check} of {name}", lambda name=name: self.passes(name, check), SECONDS)
            self.running[name].names += self.declared[name].services
        self.write_names()

    def tool(self, name, *command):
        """What a program in a container prints, which has to succeed."""
        code, out = self.running[name].run(*command, user=USER, timeout=SECONDS)
        if code:
            raise AssertionError(f"{' '.join(command)}: exit status {code}: {shorten(out)}")
        return out
