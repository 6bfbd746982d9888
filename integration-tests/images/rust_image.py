"""A local substitute for the official Rust image, for builds without network access.

Like the slim variant of that image, it is a minimal Debian 12 with gcc and without apt's package lists. It adds the
host's Rust toolchain, the vendored crates, and an apt repository with the packages that docker/build downloads.
"""

import hashlib
import shutil
import tarfile
import tempfile
from pathlib import Path

from harness import install
from images.engine import Engine

NAME = "local-rust:bookworm"
DEBIAN = install.CACHE / "rust-image"
PACKAGES = ["bash-static", "busybox-static", "ca-certificates"]
CARGO_HOME = "/usr/local/cargo"
FILES = {
    f"{CARGO_HOME}/config.toml": '[source.crates-io]\nreplace-with = "vendor"\n[source.vendor]\ndirectory = "/vendor"\n',
    "/etc/apt/sources.list": "deb [trusted=yes] copy:/packages ./\n",
}


def download_debian() -> None:
    """Fills DEBIAN with the root file system and the apt repository, from the host's network."""
    install.run("mmdebstrap", "--variant=minbase", "--include=ca-certificates,gcc,libc6-dev",
                '--customize-hook=rm "$1/etc/apt/sources.list"', "bookworm", DEBIAN / "root.tar")
    repository = DEBIAN / "packages"
    repository.mkdir()
    install.run("apt-get", "download", *PACKAGES, cwd=repository)
    entries = []
    for downloaded in sorted(repository.iterdir()):
        # The version in the file name may contain a percent sign, which is special in a URI.
        package = downloaded.rename(repository / f"{downloaded.name.split('_')[0]}.deb")
        content = package.read_bytes()
        entries.append(f"{install.run('dpkg-deb', '--field', package)}Filename: ./{package.name}\n"
                       f"Size: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n")
    (repository / "Packages").write_text("\n".join(entries))


def load(engine: Engine, checkout: Path) -> None:
    """Imports the image into `engine` as NAME, with the crates that `checkout` depends on."""
    install.stamped(DEBIAN, Path(__file__), build=download_debian)
    toolchain = Path(install.run("rustc", "--print", "sysroot").strip())
    with tempfile.TemporaryDirectory(prefix="integration-rust-image-") as name:
        directory = Path(name)
        install.run("cargo", "vendor", "--offline", "--locked", directory / "vendor", cwd=checkout)
        archive = shutil.copy(DEBIAN / "root.tar", directory)
        with tarfile.open(archive, "a") as tar:
            tar.add(directory / "vendor", "vendor")
            tar.add(DEBIAN / "packages", "packages")
            for part in ("bin/cargo", "bin/rustc", "lib"):
                tar.add(toolchain / part, f"{CARGO_HOME}/{part}")
            for path, text in FILES.items():
                (directory / "file").write_text(text)
                tar.add(directory / "file", path)
        variables = f"ENV CARGO_HOME={CARGO_HOME} PATH={CARGO_HOME}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        code, out = engine.run("docker", "import", "--change", variables, archive, NAME)
        if code:
            raise AssertionError(f"failed to import {NAME}: {out}")
