"""A container without an engine: the folders of the image under an overlay, in namespaces of their own."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from harness import install
from harness.leftovers import MARK

HOME = Path(__file__).resolve().parent.parent
ADDRESS = "172.17.0.2"
ALONE = f"ip addr add {ADDRESS}/32 dev lo"
# The first argument is what else a container needs of this machine, in its own namespaces and before its root.
SETUP = r"""
set -e
ip link set lo up
hostname "$2"
mount -t overlay overlay -o "lowerdir=$3/userland:$3/plain,upperdir=$4/upper,workdir=$4/work" "$4/root"
printf '127.0.0.1 localhost\n%s\n' "$5" > "$4/root/etc/hosts"
mount -t proc proc "$4/root/proc"
mount --bind /dev "$4/root/dev"
root=$4/root user=$6 groups=$7
eval "$1"
shift 7
exec chroot --userspec="$user" --groups="$groups" "$root" /bin/bash-static -c 'cd /opt/kafka && exec "$@"' sh "$@"
"""


def image_settings(folder=HOME.parent / "docker"):
    """ENV, USER and CMD of the drop-in image."""
    text = (folder / "Dockerfile").read_text().replace("\\\n", " ")
    words = " ".join(re.findall(r"^ENV (.*)", text, re.M)).split()
    command = re.findall(r'^CMD \["(.*)"\]', text, re.M)[-1].split('", "')
    return dict(word.split("=", 1) for word in words), re.findall(r"^USER (.*)", text, re.M)[-1], command


def build(folders):
    """The folders of the image, with the binary under test in place of a static one."""
    env = {**os.environ, "IMAGE_DIR": str(folders), "IMAGE_PACKAGES": str(install.CACHE / "debian")}
    done = subprocess.run([HOME.parent / "docker" / "build", "--folders"], env=env, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    if done.returncode:
        raise AssertionError(f"docker/build --folders: {done.stdout}")
    folders.chmod(0o755)


class Container:
    """One container. `aliases` are names of it in its network, `user` is `uid:gid`, `setup` is for SETUP, `files` are there
    from the start on."""

    def __init__(self, folders, command=None, env=None, aliases=(), user=None, groups="", name="0a1b2c3d4e5f",
                 setup=ALONE, files=None):
        image_env, image_user, image_command = image_settings()
        self.directory = Path(tempfile.mkdtemp(prefix="integration-image-"))
        for folder in ("upper", "work", "root"):
            (self.directory / folder).mkdir()
        self.directory.chmod(0o755)
        (self.directory / "upper").chmod(0o755)
        for path, content in (files or {}).items():
            target = self.directory / "upper" / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
            for folder in target.relative_to(self.directory / "upper").parents[:-1]:
                (self.directory / "upper" / folder).chmod(0o777)
        self.name = name
        self.log = self.directory / "log"
        self.command = ["bash", "-c", SETUP, "setup", setup, self.name, str(folders), str(self.directory),
                        " ".join([ADDRESS, self.name, *aliases]), user or image_user, groups,
                        *(command or image_command)]
        # With the mark of this part of the tests, by which a container that is left behind is found.
        mark = {MARK: os.environ[MARK]} if MARK in os.environ else {}
        self.env = {**image_env, "HOSTNAME": self.name, **(env or {}), **mark}
        self.start()

    def start(self):
        """Starts it, also again after an end, with the files that it has left."""
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [*self.unshare(), "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", *self.command],
                env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT)

    def unshare(self):
        """The beginning of the command line, which decides the network namespace."""
        return ["unshare", "--net"]

    def pid(self):
        """Process 1 of the container, by its number outside."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        found = int(self.wait("process 1", lambda: children.read_text().split())[0])
        # Until it is there, the process has this machine's root.
        own = Path(f"/proc/{found}/root/docker-entrypoint-initdb.d")
        self.wait("the container's root", own.exists)
        return found

    def put(self, path, content, mode):
        """Copies a file into the container as an engine does it: as root."""
        target = Path(f"/proc/{self.pid()}/root{path}")
        # Its process waits for the name, and must not find the file without its content and mode.
        part = target.with_name(f"{target.name}.part")
        part.write_bytes(content if isinstance(content, bytes) else content.encode())
        part.chmod(mode)
        part.rename(target)

    def text(self):
        return self.log.read_text(errors="replace")

    def wait(self, what, condition, seconds=30):
        deadline = time.monotonic() + seconds
        while not (found := condition()):
            if self.process.poll() is not None:
                raise AssertionError(f"{what}: ended with {self.process.returncode}: {self.text()[-1500:]}")
            if time.monotonic() > deadline:
                raise AssertionError(f"{what}: not within {seconds} s: {self.text()[-1500:]}")
            time.sleep(0.02)
        return found

    def run(self, *command, network_only=False, user=(), **options):
        """Runs a program in the container, or one of this machine in its network."""
        inside = ["nsenter", "-t", str(self.pid()), "-n"]
        if not network_only:
            inside += ["-m", "-p", "-u", "-r", "-w", *user, "--"]
        done = subprocess.run([*inside, *map(str, command)], text=True, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
        return done.returncode, done.stdout

    def kill(self):
        """SIGKILL to process 1, as `docker kill` does it."""
        os.kill(self.pid(), signal.SIGKILL)
        self.process.wait()

    def stop(self, seconds=10):
        """SIGTERM to process 1, as `docker stop` does it; returns whether all ended in time."""
        os.kill(self.pid(), signal.SIGTERM)
        try:
            self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            return False
        return True

    def remove(self):
        if self.process.poll() is None:
            # Process 1 has another user by now, so it does not end with `unshare`.
            children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
            for child in children.read_text().split():
                os.kill(int(child), signal.SIGKILL)
            self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)
