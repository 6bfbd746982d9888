"""File systems whose writes a test can pause, as a snapshot or a throttled cloud volume does. They need root."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.faults import namespaces
from harness.faults.network import run

# From <linux/fs.h>.
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878


def enter_private_mounts() -> None:
    """Makes later mounts end with this process and its children. Call it before any thread starts."""
    namespaces.unshare(namespaces.CLONE_NEWNS, "a mount namespace needs root")
    run("mount", "--make-rprivate", "/")


class PausableVolume:
    """An ext4 file system on a loop device. `cleanup` unmounts it."""

    def __init__(self, image: Path, path: Path, gibibytes: int, cleanup: ExitStack) -> None:
        self.path = path
        with open(image, "wb") as file:
            file.truncate(gibibytes << 30)
        run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0", image)
        path.mkdir(parents=True)
        run("mount", "-o", "loop", image, path)
        cleanup.callback(run, "umount", "--lazy", path)
        (path / "lost+found").rmdir()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Blocks all writes. That begins with a sync, which adds to the pause."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, FIFREEZE, 0)
            try:
                yield
            finally:
                fcntl.ioctl(descriptor, FITHAW, 0)
        finally:
            os.close(descriptor)

    @contextmanager
    def dirty_limit(self, mebibytes: int) -> Iterator[None]:
        """Makes the kernel throttle the writers of this volume alone, once it has so many dirty pages. It needs Linux 6.2."""
        device = self.path.stat().st_dev
        settings = Path(f"/sys/class/bdi/{os.major(device)}:{os.minor(device)}")
        with ExitStack() as restore:
            for name in ("max_ratio", "strict_limit"):
                restore.callback((settings / name).write_text, (settings / name).read_text())
            (settings / "max_bytes").write_text(str(mebibytes << 20))
            (settings / "strict_limit").write_text("1")
            yield
