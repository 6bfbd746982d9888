"""Docker's engine in a network namespace of its own, whose 127.0.0.1 has the ports that containers publish."""

import os
import shutil
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from images.container import build


@contextmanager
def running_engine():
    """An engine with the images of this checkout."""
    with tempfile.TemporaryDirectory(prefix="integration-image-folders-", ignore_cleanup_errors=True) as folders:
        build(Path(folders))
        engine = Engine(Path(folders))
        try:
            yield engine
        finally:
            engine.remove()


class Engine:
    """A running engine with the images that `make image` builds, made of the folders of docker/build. Without
    `folders` it has no images."""

    # Testcontainers for Node reads the tag as a version.
    image = "ottla:8.1.0"

    def __init__(self, folders: Path | None = None):
        self.directory = Path(tempfile.mkdtemp(prefix="integration-engine-"))
        self.network = f"it-engine-{os.getpid()}"
        self.env = {
            **os.environ, "DOCKER_HOST": f"unix://{self.directory}/socket", "TESTCONTAINERS_RYUK_DISABLED": "true",
            # Testcontainers for Node leaves a file there.
            "TMPDIR": str(self.directory),
            # Else an image is pulled to find this address.
            "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
        }
        subprocess.run(["ip", "netns", "add", self.network], check=True)
        # Not `ip netns exec`, which hides the control groups.
        self.inside = ["nsenter", f"--net=/run/netns/{self.network}"]
        subprocess.run([*self.inside, "ip", "link", "set", "lo", "up"], check=True)
        self.log = self.directory / "log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [*self.inside, "dockerd", "--host", self.env["DOCKER_HOST"], "--data-root", self.directory / "data",
                 "--exec-root", self.directory / "run", "--pidfile", self.directory / "pid"],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=self.directory)
        try:
            self.wait()
            if folders:
                self.build_images(folders)
        except BaseException:
            self.remove()
            raise

    def build_images(self, folders: Path) -> None:
        for options in (["--target", "plain", "--tag", "ottla:dev-slim"], ["--tag", "ottla:dev", "--tag", self.image]):
            code, out = self.run("docker", "build", "--quiet", *options, folders)
            if code:
                raise AssertionError(out)

    def wait(self, seconds=60):
        deadline = time.monotonic() + seconds
        while self.run("docker", "version")[0]:
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise AssertionError(f"the engine does not start: {self.log.read_text()[-1500:]}")
            time.sleep(0.2)

    def run(self, *command, **options):
        """Runs a program that uses the engine, in its network."""
        done = subprocess.run([*self.inside, *map(str, command)], env=self.env, text=True, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
        return done.returncode, done.stdout

    def start(self, *command):
        """Starts a program in the engine's network, which ends with the caller's signal."""
        return subprocess.Popen([*self.inside, *map(str, command)], env=self.env, stdin=subprocess.DEVNULL)

    def remove(self):
        if self.process.poll() is None:
            left = self.run("docker", "ps", "--all", "--quiet")[1].split()
            if left:
                self.run("docker", "rm", "--force", "--volumes", *left)
            self.process.terminate()
            self.process.wait()
        subprocess.run(["ip", "netns", "delete", self.network], check=False)
        shutil.rmtree(self.directory, ignore_errors=True)
