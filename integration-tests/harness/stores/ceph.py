"""Ceph's S3 gateway on loopback, with one monitor and one OSD that keeps its data in memory."""

import os
import shutil
import subprocess
import tempfile
import uuid
from contextlib import closing
from pathlib import Path

from harness import install
from harness.broker import free_ports
from harness.stores.object_store import ACCESS_KEY, SECRET_KEY, S3Server
from harness.waiting import until

SECONDS = 180
CONFIG = """\
[global]
fsid = {fsid}
mon host = {monitor}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
admin socket =
run dir = {directory}
crash dir = {directory}
keyring = {directory}/keyring
log file = {directory}/$name.log
mon cluster log file = {directory}/cluster.log
plugin dir = {libraries}/ceph
erasure code dir = {libraries}/ceph/erasure-code
osd class dir = {libraries}/rados-classes
osd pool default size = 1
osd pool default pg num = 1
osd pool default pgp num = 1
osd crush chooseleaf type = 0
paxos propose interval = 0.1

[mon]
mon data = {directory}/mon
mon data avail crit = 0

[osd]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
osd data = {directory}/osd
osd objectstore = memstore

[client]
rgw data = {directory}
rgw frontends = beast endpoint=127.0.0.1:{port}
rgw thread pool size = 16
"""


class Ceph(S3Server):
    """As a context manager it runs for the block. The OSD chooses free ports by itself."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="integration-ceph-"))
        self.port, self.monitor_port = free_ports(2)
        self.daemons: dict[str, subprocess.Popen[bytes]] = {}
        [self.libraries] = install.CEPH.glob("usr/lib/*-linux-*")
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("CEPH_")} | {
            "CEPH_CONF": str(self.directory / "ceph.conf"),
            "LD_LIBRARY_PATH": os.pathsep.join(map(str, [*install.CEPH.glob("**/lib/*-linux-*"), self.libraries / "ceph"])),
            "PYTHONPATH": str(install.CEPH / "usr/lib/python3/dist-packages"),
        }

    def __enter__(self) -> "Ceph":
        try:
            self._start()
            self.call("PUT")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for daemon in self.daemons.values():
            daemon.kill()
            daemon.wait()
        install.LOGS.mkdir(parents=True, exist_ok=True)
        for log in self.directory.glob("*.log"):
            shutil.copy(log, install.LOGS / f"ceph-{log.name}")
        shutil.rmtree(self.directory)

    def _start(self) -> None:
        fsid, osd = str(uuid.uuid4()), str(uuid.uuid4())
        monitor = f"[v2:127.0.0.1:{self.monitor_port}]"
        config = CONFIG.format(fsid=fsid, monitor=monitor, directory=self.directory, libraries=self.libraries, port=self.port)
        (self.directory / "ceph.conf").write_text(config)
        (self.directory / "osd").mkdir()
        self._run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", monitor, "monmap")
        self._run("ceph-mon", "--id", "a", "--mkfs", "--monmap", "monmap")
        self._launch("ceph-mon", "--id", "a")
        self._run("ceph", "osd", "new", osd)
        self._run("ceph-osd", "--id", "0", "--mkfs", "--osd-uuid", osd)
        self._launch("ceph-osd", "--id", "0")
        self._run("radosgw-admin", "user", "create", "--uid=it", "--display-name=it", "--access-key", ACCESS_KEY, "--secret", SECRET_KEY)
        self._launch("radosgw")
        until("Ceph's gateway is ready", self._is_ready, SECONDS)

    def _run(self, program: str, *words: str) -> None:
        done = subprocess.run([install.CEPH / "usr/bin" / program, *words], cwd=self.directory, env=self.env, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=SECONDS)
        assert done.returncode == 0, f"{program}: exit {done.returncode}: {done.stderr}"

    def _launch(self, program: str, *words: str) -> None:
        with open(self.directory / "daemons.log", "ab") as log:
            self.daemons[program] = subprocess.Popen([install.CEPH / "usr/bin" / program, "-f", *words], cwd=self.directory, env=self.env,
                                                     stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _is_ready(self) -> bool:
        for program, daemon in self.daemons.items():
            assert daemon.poll() is None, f"{program} ended: {(self.directory / 'daemons.log').read_text()[-1000:]}"
        try:
            with closing(self.connect(5)) as connection:
                connection.request("GET", "/")
                return connection.getresponse().status == 200
        except OSError:
            return False
