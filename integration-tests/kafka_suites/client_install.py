"""Fetches and builds the client libraries with their tests. Each function returns the directory of the source."""

import json
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from harness import install

from kafka_suites.model import CACHE

# This crate holds librdkafka's source and tests.
RDKAFKA_SYS = "4.10.0"
LIBRDKAFKA = "2.12.1"
RUST_RDKAFKA = "0.39.0"
KAFKA_GO = "v0.4.51"
KAFKA_PYTHON = "3.0.12"

# kafka-python's source distribution lacks this module, which has nothing to do with an external broker.
SERVICE_MODULE = """
class ExternalService:
    def __init__(self, host, port): self.host, self.port = host, port
    def open(self): pass
    def close(self): pass
    def dump_logs(self): pass
class SpawnedService: pass
"""


def built(name: str, build: Callable[[Path], None]) -> Path:
    source = CACHE / name / "source"
    install.stamped(source.parent, build=lambda: build(source))
    return source


def copy_crate(name: str, version: str, target: Path, directory: str = ".") -> None:
    project = target.with_name("fetch")
    install.run("cargo", "init", "--vcs", "none", project)
    install.run("cargo", "add", f"{name}@={version}", cwd=project)
    packages = json.loads(install.run("cargo", "metadata", "--quiet", "--format-version", "1", cwd=project))["packages"]
    manifest, = (package["manifest_path"] for package in packages if package["name"] == name)
    shutil.copytree(Path(manifest).parent / directory, target)


def librdkafka() -> Path:
    def build(source: Path) -> None:
        copy_crate("rdkafka-sys", RDKAFKA_SYS, source, "librdkafka")
        install.run("./configure", "--no-download", "--disable-optimization", "--disable-debug-symbols", "--disable-curl",
                    f"--prefix={source.parent}", cwd=source)
        install.run("make", "libs", "install-subdirs", cwd=source)
        install.run("make", "-C", "tests", "build", cwd=source)

    return built(f"librdkafka-{LIBRDKAFKA}", build)


def librdkafka_env() -> dict[str, str]:
    libraries = librdkafka().with_name("lib")
    return {"LD_LIBRARY_PATH": str(libraries), "PKG_CONFIG_PATH": str(libraries / "pkgconfig")}


def rust_rdkafka() -> Path:
    def build(source: Path) -> None:
        copy_crate("rdkafka", RUST_RDKAFKA, source)
        env = {**os.environ, **librdkafka_env(), "CARGO_TARGET_DIR": str(source / "target"), "CARGO_PROFILE_DEV_DEBUG": "false"}
        install.run("cargo", "test", "--no-run", "--features", "dynamic-linking", "--test", "test_*", cwd=source, env=env)
        (source / "bin").mkdir()
        for program in (source / "target" / "debug" / "deps").glob("test_*"):
            if not program.suffix:
                program.rename(source / "bin" / program.name.partition("-")[0])
        shutil.rmtree(source / "target")

    return built(f"rust-rdkafka-{RUST_RDKAFKA}", build)


def kafka_go() -> Path:
    def build(source: Path) -> None:
        install.need("go")
        module = json.loads(install.run("go", "mod", "download", "-json", f"github.com/segmentio/kafka-go@{KAFKA_GO}", cwd=source.parent))
        install.run("cp", "-r", "--no-preserve=mode", module["Dir"], source)
        install.run("go", "test", "-mod=mod", "-vet=off", "-c", "-o", "tests", ".", cwd=source, env={**os.environ, "CGO_ENABLED": "0"})

    return built(f"kafka-go-{KAFKA_GO}", build)


def kafka_python() -> Path:
    def build(source: Path) -> None:
        install.run(sys.executable, "-m", "venv", source / "venv")
        pip = source / "venv" / "bin" / "pip"
        install.run(pip, "install", "pytest", "pytest-timeout", "pytest-mock", "crc32c", "lz4", "python-snappy", "zstandard", "xxhash")
        install.run(pip, "download", "--no-deps", "--no-binary", "kafka-python", "-d", source.parent, f"kafka-python=={KAFKA_PYTHON}")
        install.run("tar", "--no-same-owner", "-xzf", *source.parent.glob("*.tar.gz"), "-C", source, "--strip-components", "1")
        # Without this file, `test` means the package of the standard library.
        (source / "test" / "__init__.py").touch()
        (source / "test" / "service.py").write_text(SERVICE_MODULE)

    return built(f"kafka-python-{KAFKA_PYTHON}", build)
