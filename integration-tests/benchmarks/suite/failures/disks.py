"""Disks that sync slowly, lose power, and have snapshots."""

import fcntl
import os
import struct
from contextlib import ExitStack

from harness.cluster import Node
from harness.faults.network import run
from benchmarks.suite.failures import BUILD, verify

# From <linux/ext4.h>.
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
VOLUME_BYTES = 2 << 30


class SlowFsync:
    """Loads slow_fsync.c into the node from its next start on. Unlike `faults.slow_disk`, the delay can change while it runs."""

    def __init__(self, node: Node) -> None:
        self.shared = node.directory / "slow-fsync"
        self.shared.write_bytes(struct.pack("qq", 0, 0))
        node.process_options["env"] = {**os.environ, "LD_PRELOAD": str(BUILD / "slow_fsync.so"), "SLOW_FSYNC": str(self.shared)}

    def set_delay(self, delay_ms: int) -> None:
        with open(self.shared, "r+b") as file:
            file.write(struct.pack("q", delay_ms))

    def delayed_calls(self) -> int:
        return int(struct.unpack("qq", self.shared.read_bytes())[1])


class Volume:
    """An ext4 file system on a loop device, as the node's log directory."""

    def __init__(self, node: Node, cleanup: ExitStack) -> None:
        self.path = node.data
        self.image, self.snapshot = node.directory / "volume.img", node.directory / "snapshot.img"
        # An unsynced file, which must not survive a power loss or a restore.
        self.marker = self.path / "marker"
        with open(self.image, "wb") as image:
            image.truncate(VOLUME_BYTES)
        run("mkfs.ext4", "-q", self.image)
        self.path.mkdir()
        self._mount()
        cleanup.callback(run, "umount", "--lazy", self.path)
        (self.path / "lost+found").rmdir()

    def sync(self) -> None:
        run("sync", "--file-system", self.path)

    def lose_power(self) -> None:
        """Discards everything that is not on the device. The node must be dead."""
        verify(self.path.is_mount(), f"{self.path} is a volume")
        with open(self.marker, "wb", buffering=0) as marker:
            marker.write(b"unsynced")
            fcntl.ioctl(marker, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        run("umount", self.path)
        self._mount()

    def take_snapshot(self) -> None:
        verify(self.path.is_mount(), f"{self.path} is a volume")
        try:
            run("fsfreeze", "--freeze", self.path)
            run("cp", "--sparse=always", self.image, self.snapshot)
        finally:
            run("fsfreeze", "--unfreeze", self.path)

    def restore_snapshot(self) -> None:
        self.marker.write_bytes(b"newer than the snapshot")
        run("umount", self.path)
        self.snapshot.replace(self.image)
        self._mount()

    def _mount(self) -> None:
        run("mount", "-o", "loop", self.image, self.path)
        verify(not self.marker.exists() or not self.marker.read_bytes(), f"{self.path} has lost its latest writes")
        self.marker.unlink(missing_ok=True)
