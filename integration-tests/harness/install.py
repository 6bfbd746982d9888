"""Installs the clients that the suites use, by package name through their ordinary package managers.

Everything that can goes below one cache directory, so a second run installs nothing. System packages are announced.
Each part is keyed by the content of the files that pin its versions; changing a pin installs anew.
"""

import fcntl
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HOME = Path(__file__).resolve().parent.parent
CLIENTS = HOME / "clients"
LOGS = HOME.parent / ".build" / "integration-logs"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ottla-integration"

# Debian packages whose programs run from any directory. They are unpacked into the cache, which needs no root and starts no service.
UNPACKED = {"kcat": "kcat", "prometheus": "prometheus", "promtool": "prometheus", "qemu-aarch64-static": "qemu-user-static"}
if str(CACHE / "bin") not in os.environ["PATH"].split(os.pathsep):
    os.environ["PATH"] += f"{os.pathsep}{CACHE / 'bin'}"

# The S3 server, which Debian does not package.
MINIO_PACKAGE = "minio-server=2025.01.20.14.49.07"
# Ceph's gateway and what it runs on. The harness needs the files of each package here, even if the system has it.
CEPH_PACKAGES = ["radosgw", "ceph-mon", "ceph-osd", "ceph-base", "ceph-common"]
CEPH = CACHE / "debian" / "ceph"
# The emulator of Azure Blob Storage. The date pins its dependencies.
AZURITE_PACKAGE = ["azurite@3.38.0", "--before=2027-01-01"]
KUBERNETES_PACKAGES = ["kubernetes-helm=4.2.0", "kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd=3.4.16"]
# What a real node needs besides those.
KUBELET_PACKAGES = ["kubernetes-node=1.34.3", "coredns=1.8.4"]
RUNTIME_PACKAGES = ["containerd", "runc", "containernetworking-plugins"]
KUBELET, RUNTIME = CACHE / "kubelet", CACHE / "debian" / "containerd"
OPENTOFU_PACKAGE = "opentofu=1.11.5"

# Other programs looked for on PATH, and the Debian packages that bring them.
PROGRAMS = {
    "ss": ["iproute2"],
    "java": ["openjdk-25-jdk-headless"],
    "javac": ["openjdk-25-jdk-headless"],
    "mvn": ["maven"],
    "node": ["nodejs"],
    "chromium": ["chromium"],
    "chromedriver": ["chromium-driver"],
    "npm": ["npm"],
    "dockerd": ["docker.io"],
    "krb5kdc": ["krb5-kdc"],
    "kadmin.local": ["krb5-admin-server"],
    "kinit": ["krb5-user", "libsasl2-modules-gssapi-mit"],
    "docker-compose": ["docker-compose"],
    "mmdebstrap": ["mmdebstrap"],
    "go": ["golang-go"],
    "strace": ["strace"],
    "nc": ["netcat-openbsd"],
    "iptables": ["iptables"],
    "nft": ["nftables"],
    "ping": ["iputils-ping"],
    "iperf": ["iperf"],
    "aarch64-linux-gnu-gcc": ["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"],
    "qemu-aarch64": ["qemu-user"],
}

# Java knows nothing of $TMPDIR, and leaves native libraries behind when it is killed. This directory is removed at exit.
JAVA_FILES = tempfile.TemporaryDirectory(prefix="java-")
JAVA = ["java", "-XX:-UsePerfData", f"-Djava.io.tmpdir={JAVA_FILES.name}"]


class InstallError(Exception):
    """Something could not be installed; the message says what and what to do."""


def install(parts):
    """Installs these `PARTS`."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for part in sorted(parts):
            PARTS[part]()


def ottla(is_static=False):
    """The path of the binary under test: $OTTLA_BIN, which is set for others if it had to be built."""
    root = HOME.parent
    if "OTTLA_BIN" not in os.environ and is_static:
        os.environ["OTTLA_BIN"] = run(root / "scripts" / "static-binary").splitlines()[-1]
    if "OTTLA_BIN" not in os.environ:
        run("cargo", "build", "--profile", "optimized", "--bin", "ottla", cwd=root)
        target = Path(os.environ.get("CARGO_TARGET_DIR", root / "target"))
        os.environ["OTTLA_BIN"] = str(target / "optimized" / "ottla")
    return os.environ["OTTLA_BIN"]


def venv_python():
    return CACHE / "venv" / "bin" / "python"


def jars(profile):
    """The class path of one Maven profile of clients/java/pom.xml."""
    return f"{jar_directory(profile)}/*"


def jar_directory(profile):
    """KAFKA_BROKER_VERSION names another release of the broker."""
    version = os.environ.get("KAFKA_BROKER_VERSION", "") if profile == "broker" else ""
    return CACHE / "jars" / (f"{profile}-{version}" if version else profile)


def run(*command, cwd=None, env=None):
    """Runs an installer; its output is shown only when it fails."""
    done = subprocess.run(
        [str(part) for part in command], cwd=cwd, env=env, text=True,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )
    if done.returncode != 0:
        raise InstallError(f"{' '.join(map(str, command))} failed:\n{done.stdout[-3000:]}")
    return done.stdout


def need(*programs):
    """Finds the programs on PATH, installing the missing ones with apt where that is possible."""
    missing = [program for program in programs if shutil.which(program) is None]
    if not missing:
        return
    names = sorted({package for program in missing for package in PROGRAMS.get(program) or [UNPACKED[program]]})
    hint = f"{', '.join(missing)} not found: install {', '.join(names)} (Debian names) and run again"
    if shutil.which("apt-get") is None:
        raise InstallError(hint)
    for program in missing:
        if program in UNPACKED:
            unpack(program)
    packages = [name for name in names if name not in UNPACKED.values()]
    if not packages:
        return
    print(f"installing system packages with apt-get: {' '.join(packages)}", file=sys.stderr, flush=True)
    apt = ["apt-get"] if os.geteuid() == 0 else ["sudo", "-n", "apt-get"]
    env = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    try:
        run(*apt, "update", env=env)
        run(*apt, "install", "-y", "--no-install-recommends", *packages, env=env)
    except (InstallError, FileNotFoundError) as error:
        raise InstallError(f"{hint}\n{error}") from error


def unpack_packages(target: Path, *packages: str) -> None:
    """Unpacks Debian packages, with the dependencies that the system lacks."""
    def build():
        with tempfile.TemporaryDirectory() as directory:
            for name in ("lists", "archives"):
                Path(directory, name, "partial").mkdir(parents=True)
            apt = ["apt-get", "-o", f"Dir::State::Lists={directory}/lists", "-o", f"Dir::Cache={directory}", "-o", "Debug::NoLocking=1"]
            run(*apt, "update")
            run(*apt, "install", "--download-only", "--reinstall", "-y", "--no-install-recommends", *packages)
            for archive in Path(directory, "archives").glob("*.deb"):
                run("dpkg-deb", "-x", archive, target)

    stamped(target, build=build)


def unpack(program):
    """Unpacks a program's package into the cache, and puts the program on PATH."""
    target = CACHE / "debian" / UNPACKED[program]
    unpack_packages(target, UNPACKED[program])
    libraries = os.pathsep.join(str(path) for path in target.glob("**/lib/*-linux-*"))
    script = CACHE / "bin" / program
    script.parent.mkdir(exist_ok=True)
    command = shlex.quote(str(target / "usr" / "bin" / program))
    script.write_text(f'#!/bin/sh\nLD_LIBRARY_PATH={shlex.quote(libraries)} exec {command} "$@"\n')
    script.chmod(0o755)


def stamped(target, *inputs, build):
    """Calls `build` unless `target` was built from the same inputs before."""
    digest = hashlib.sha256()
    for path in inputs:
        digest.update(path.read_bytes())
    stamp = target / ".stamp"
    if stamp.exists() and stamp.read_text() == digest.hexdigest():
        return
    print(f"installing {target.relative_to(CACHE)}", file=sys.stderr, flush=True)
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    build()
    stamp.write_text(digest.hexdigest())


def install_venv():
    requirements = CLIENTS / "python" / "requirements.txt"
    target = CACHE / "venv"

    def build():
        try:
            run(sys.executable, "-m", "venv", target)
        except InstallError:  # Debian keeps ensurepip in a package of its own.
            PROGRAMS["ensurepip"] = ["python3-venv"]
            need("ensurepip")
            run(sys.executable, "-m", "venv", target)
        run(target / "bin" / "pip", "install", "--disable-pip-version-check", "-r", requirements)

    stamped(target, requirements, build=build)


def install_pytest():
    """mypy reads pytest's types from here when it checks the Python package's plug-in."""
    install_venv()
    requirements = HOME.parent / "crates" / "tools" / "cli" / "python" / "tests" / "requirements.txt"
    target = CACHE / "pytest"

    def build():
        run(sys.executable, "-m", "venv", target)
        run(target / "bin" / "pip", "install", "--disable-pip-version-check", "-r", requirements)

    stamped(target, requirements, build=build)


def resolve_jars(profile):
    need("java", "javac", "mvn")
    pom = CLIENTS / "java" / "pom.xml"
    target = jar_directory(profile)
    version = target.name.removeprefix(profile).removeprefix("-")

    def build():
        run("mvn", "-q", "-B", "-f", pom, "-P", profile, "-DincludeScope=runtime",
            *([f"-Dkafka.version={version}"] if version else []),
            f"-DoutputDirectory={target}", "dependency:copy-dependencies")

    stamped(target, pom, build=build)


def install_java():
    resolve_jars("clients")
    target = CACHE / "java"
    sources = sorted((CLIENTS / "java").glob("*.java")) + sorted(examples().glob("*.java"))

    def build():
        run("javac", "-J-XX:-UsePerfData", "-cp", jars("clients"), "-d", target, *sources)

    stamped(target, CLIENTS / "java" / "pom.xml", *sources, build=build)


def install_streams():
    resolve_jars("streams")
    target = CACHE / "java-streams"
    sources = sorted((CLIENTS / "java" / "streams").glob("*.java"))

    def build():
        run("javac", "-J-XX:-UsePerfData", "-cp", jars("streams"), "-d", target, *sources)

    stamped(target, CLIENTS / "java" / "pom.xml", *sources, build=build)


def install_queue_worker() -> None:
    resolve_jars("clients")
    need("ss")
    target, source = CACHE / "queue-worker", CLIENTS / "queues" / "QueueWorker.java"
    stamped(target, source, build=lambda: run("javac", "-J-XX:-UsePerfData", "-cp", jars("clients"), "-d", target, source))


def install_dead_letter_writers() -> None:
    need("java", "javac", "mvn")
    name, pom = "dead-letter-writers", CLIENTS / "queues" / "pom.xml"
    resolve = ["mvn", "-q", "-B", "-f", pom, "-DincludeScope=runtime", f"-DoutputDirectory={jar_directory(name)}"]
    stamped(jar_directory(name), pom, build=lambda: run(*resolve, "dependency:copy-dependencies"))
    sources = sorted(pom.parent.glob("*Orders.java"))
    stamped(CACHE / name, pom, *sources, build=lambda: run("javac", "-J-XX:-UsePerfData", "-cp", jars(name), "-d", CACHE / name, *sources))


def install_aiven():
    """Aiven's tiered storage plug-in, with the class that it lacks on Kafka 4.4.0."""
    resolve_jars("broker")
    source = CLIENTS / "java" / "aiven"
    target = jar_directory("aiven")

    def build():
        run("mvn", "-q", "-B", "-f", source / "pom.xml", "-DincludeScope=runtime", f"-DoutputDirectory={target}",
            "dependency:copy-dependencies")
        with tempfile.TemporaryDirectory() as classes:
            run("javac", "-J-XX:-UsePerfData", "-d", classes, *source.glob("*.java"))
            run("jar", "-J-XX:-UsePerfData", "--create", "--file", target / "moved-classes.jar", "-C", classes, ".")

    stamped(target, *sorted(source.iterdir()), build=build)


def minio():
    """The path of the MinIO server, or None if there is none."""
    return shutil.which(CACHE / "minio" / "bin" / "minio") or shutil.which("minio")


def install_minio():
    """Without micromamba nothing is installed, and the scenarios that need MinIO use the one on PATH or are skipped."""
    if not (CACHE / "minio" / "bin" / "minio").exists() and shutil.which("micromamba"):
        print("installing minio", file=sys.stderr, flush=True)
        shutil.rmtree(CACHE / "minio", ignore_errors=True)
        run("micromamba", "create", "--quiet", "--yes", "--prefix", CACHE / "minio", "-c", "conda-forge", MINIO_PACKAGE)


def install_ceph() -> None:
    if shutil.which("apt-get") is None:
        raise InstallError("apt-get not found: the tests against Ceph need Debian's packages")
    unpack_packages(CEPH, *CEPH_PACKAGES)


def azurite():
    """The path of Azurite's blob service."""
    return CACHE / "azurite" / "node_modules" / ".bin" / "azurite-blob"


def install_azurite():
    need("node", "npm")
    stamp, pins = CACHE / "azurite" / ".stamp", " ".join(AZURITE_PACKAGE)
    if not (stamp.exists() and stamp.read_text() == pins):
        print("installing azurite", file=sys.stderr, flush=True)
        shutil.rmtree(stamp.parent, ignore_errors=True)
        run("npm", "install", "--no-fund", "--no-audit", "--ignore-scripts", "--prefix", stamp.parent, *AZURITE_PACKAGE)
        stamp.write_text(pins)


def kubernetes(program):
    """The path of helm, kubectl, etcd or a program of Kubernetes' control plane."""
    return CACHE / "kubernetes" / "bin" / program


def install_kubernetes():
    """Without micromamba nothing is installed, and the suites that need Kubernetes are skipped."""
    stamp, pins = CACHE / "kubernetes" / ".stamp", " ".join(KUBERNETES_PACKAGES)
    if shutil.which("micromamba") and not (stamp.exists() and stamp.read_text() == pins):
        print("installing kubernetes", file=sys.stderr, flush=True)
        shutil.rmtree(stamp.parent, ignore_errors=True)
        run("micromamba", "create", "--quiet", "--yes", "--prefix", stamp.parent, "-c", "conda-forge", *KUBERNETES_PACKAGES)
        stamp.write_text(pins)


def install_kubelet():
    """The programs of a real node. Debian's packages are only unpacked, so that no service starts."""
    install_kubernetes()
    if not shutil.which("micromamba"):
        return
    stamp, pins = KUBELET / ".stamp", " ".join(KUBELET_PACKAGES)
    if not (stamp.exists() and stamp.read_text() == pins):
        shutil.rmtree(KUBELET, ignore_errors=True)
        run("micromamba", "create", "--quiet", "--yes", "--prefix", KUBELET, "-c", "conda-forge", *KUBELET_PACKAGES)
        stamp.write_text(pins)
    need("nft", "ss")
    unpack_packages(RUNTIME, *RUNTIME_PACKAGES)


def tofu():
    """The path of OpenTofu."""
    return CACHE / "opentofu" / "bin" / "tofu"


def install_opentofu():
    """Without micromamba nothing is installed, and the tests that need OpenTofu are skipped."""
    stamp = CACHE / "opentofu" / ".stamp"
    if shutil.which("micromamba") and not (stamp.exists() and stamp.read_text() == OPENTOFU_PACKAGE):
        print("installing opentofu", file=sys.stderr, flush=True)
        shutil.rmtree(stamp.parent, ignore_errors=True)
        run("micromamba", "create", "--quiet", "--yes", "--prefix", stamp.parent, "-c", "conda-forge", OPENTOFU_PACKAGE)
        stamp.write_text(OPENTOFU_PACKAGE)


def install_go():
    need("go")
    source = CLIENTS / "go"
    target = CACHE / "go"
    inputs = [path for directory in (source, examples()) for path in sorted(directory.glob("*"))
              if path.suffix in (".go", ".mod", ".sum")]

    def build():
        env = {**os.environ, "CGO_ENABLED": "0"}
        run("go", "build", "-o", target / "client", ".", cwd=source, env=env)
        run("go", "build", "-o", target / "quickstart", ".", cwd=examples(), env=env)

    stamped(target, *inputs, build=build)


def install_schema_libraries():
    """Adds Python's Avro, Protobuf and JSON Schema libraries to the virtual environment."""
    install_venv()
    requirements = CLIENTS / "schemas" / "requirements.txt"
    pip = [venv_python().with_name("pip"), "install", "--disable-pip-version-check"]
    stamped(CACHE / "venv" / "schema-libraries", requirements, build=lambda: run(*pip, "-r", requirements))


def install_schema_clients():
    need("java", "javac", "mvn", "node", "npm", "go")
    source, target = CLIENTS / "schemas", CACHE / "schemas"

    def build():
        run("mvn", "-q", "-B", "-f", source / "pom.xml", f"-DoutputDirectory={target / 'jars'}", "dependency:copy-dependencies")
        run("javac", "-J-XX:-UsePerfData", "-cp", f"{target / 'jars'}/*", "-d", target, source / "AvroVerdicts.java")
        for command in (["vet"], ["build", "-buildvcs=false", "-o", target / "go-client"]):
            run("go", *command, ".", cwd=source, env={**os.environ, "CGO_ENABLED": "0"})
        for name in ("package.json", "package-lock.json", "client.mjs"):
            shutil.copy(source / name, target)
        run("npm", "ci", "--no-fund", "--no-audit", "--ignore-scripts", cwd=target)

    stamped(target, *sorted(source.iterdir()), build=build)


def install_readers():
    """The programs of the reader matrix. Two releases of Sarama need two builds of the Go program."""
    need("go")
    install_venv()
    resolve_jars("clients")
    source, target = CLIENTS / "readers", CACHE / "readers"

    def build():
        run("mvn", "-q", "-B", "-f", source / "pom.xml", f"-DoutputDirectory={target / 'jars'}", "dependency:copy-dependencies")
        run("javac", "-J-XX:-UsePerfData", "-cp", f"{target / 'jars'}/*", "-d", target, source / "Reader.java")
        for name in ("go", "sarama-1.43"):
            run("go", "build", "-buildvcs=false", f"-modfile={name}.mod", "-o", target / name, ".", cwd=source,
                env={**os.environ, "CGO_ENABLED": "0"})
        run("go", "vet", ".", cwd=source, env={**os.environ, "CGO_ENABLED": "0"})
        run(venv_python().with_name("pip"), "install", "--disable-pip-version-check", "--target", target / "python",
            "-r", source / "requirements.txt")

    stamped(target, *sorted(path for path in source.iterdir() if path.is_file()), build=build)


def install_error_drivers() -> None:
    """The programs of the suite `client-errors`. The Go program shares the module of the readers."""
    need("go")
    install_venv()
    install_node()
    resolve_jars("clients")
    source, module, target = CLIENTS / "errors", CLIENTS / "readers", CACHE / "error-drivers"

    def build() -> None:
        run("javac", "-J-XX:-UsePerfData", "-cp", jars("clients"), "-d", target, source / "Driver.java")
        for command in (["vet"], ["build", "-buildvcs=false", "-o", target / "go"]):
            run("go", *command, source / "driver.go", cwd=module, env={**os.environ, "CGO_ENABLED": "0"})

    stamped(target, source / "Driver.java", source / "driver.go", module / "go.mod", CLIENTS / "java" / "pom.xml", build=build)


def install_testcontainers():
    need("java", "javac", "mvn", "node", "npm", "go", "dockerd")
    source = HOME / "images" / "testcontainers"
    target = CACHE / "testcontainers"

    def build():
        run("mvn", "-q", "-B", "-f", source / "pom.xml", f"-DoutputDirectory={target / 'jars'}",
            "dependency:copy-dependencies")
        run("javac", "-cp", f"{target / 'jars'}/*", "-d", target / "java", source / "Modules.java")
        run("go", "build", "-o", target / "go", ".", cwd=source, env={**os.environ, "CGO_ENABLED": "0"})
        (target / "node").mkdir()
        shutil.copy(source / "package.json", target / "node")
        run("npm", "install", "--no-fund", "--no-audit", cwd=target / "node")
        run(sys.executable, "-m", "venv", target / "venv")
        run(target / "venv" / "bin" / "pip", "install", "--disable-pip-version-check", "-r", source / "requirements.txt")

    stamped(target, *sorted(source.iterdir()), build=build)


def install_javascript():
    need("node", "npm")
    source = HOME.parent / "scripts/lint/javascript"
    target = CACHE / "javascript"

    def build():
        shutil.copy(source / "package.json", target)
        run("npm", "install", "--no-fund", "--no-audit", "--no-package-lock", cwd=target)

    stamped(target, source / "package.json", build=build)


def install_rust_image():
    need("mmdebstrap")
    run("cargo", "fetch", "--locked", cwd=HOME.parent)


def install_browser():
    need("chromium", "chromedriver", "prometheus", "promtool")


def install_prometheus():
    need("prometheus")


def install_node():
    need("node", "npm")
    source = CLIENTS / "node"
    target = CACHE / "node"

    def build():
        for name in ("package.json", "package-lock.json"):
            shutil.copy(source / name, target / name)
        run("npm", "ci", "--no-fund", "--no-audit", cwd=target)

    stamped(target, source / "package.json", source / "package-lock.json", build=build)


def examples():
    """The example programs of the documentation, which the suites run."""
    return HOME.parent / "docs" / "examples" / "quickstart"


PARTS = {
    "ottla": ottla,
    "venv": install_venv,
    "pytest": install_pytest,
    "kcat": lambda: need("kcat"),
    "qemu": lambda: need("qemu-aarch64-static"),
    "strace": lambda: need("strace"),
    "kdc": lambda: need("krb5kdc", "kadmin.local", "kinit"),
    "compose": lambda: need("dockerd", "docker-compose"),
    "rust-image": install_rust_image,
    "tools": lambda: resolve_jars("tools"),
    "kafka": lambda: resolve_jars("broker"),
    "kafka-clients": lambda: resolve_jars("clients"),
    "java": install_java,
    "streams": install_streams,
    "connect": lambda: resolve_jars("connect"),
    "aiven": install_aiven,
    "queue-worker": install_queue_worker,
    "dead-letter-writers": install_dead_letter_writers,
    "azurite": install_azurite,
    "minio": install_minio,
    "ceph": install_ceph,
    "kubernetes": install_kubernetes,
    "kubelet": install_kubelet,
    "opentofu": install_opentofu,
    "go": install_go,
    "node": install_node,
    "readers": install_readers,
    "error-drivers": install_error_drivers,
    "schema-libraries": install_schema_libraries,
    "schema-clients": install_schema_clients,
    "browser": install_browser,
    "prometheus": install_prometheus,
    "javascript": install_javascript,
    "testcontainers": install_testcontainers,
}
