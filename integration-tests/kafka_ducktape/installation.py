"""Installs ducktape, and the jars of the release that a Kafka source tree belongs to."""

import fcntl
import re
import subprocess
import sys
import zipfile
from pathlib import Path

from harness import install
from kafka_suites import sandbox
from kafka_suites.java_suites import JVM_OPTIONS

HERE = Path(__file__).resolve().parent
CACHE: Path = install.CACHE / "system-tests"
PYTHON = CACHE / "venv" / "bin" / "python"
# The tests put these on the class path or the plugin path themselves.
CONNECT_PLUGINS = ("file", "test-plugins")
# The plugin discovery test migrates the file connectors of this release.
OLD_RELEASE = "3.5.2"
OLD_CONNECTORS = CACHE / f"connectors-{OLD_RELEASE}"
# Tools whose classes go into the class data archive. They find no broker, and end on their own or after TRAINING_SECONDS.
TRAINING = ["TopicCommand --describe", "VerifiableProducer --topic t", "consumer.ConsoleConsumer --topic t --timeout-ms 1"]
TRAINING_SECONDS = 8


class Installation:
    def __init__(self, source: Path) -> None:
        """Raises ValueError if `source` is not a Kafka source tree."""
        self.source = source.resolve()
        for name in ("tests/kafkatest/__init__.py", "bin/kafka-run-class.sh", "config/tools-log4j2.yaml"):
            if not (source / name).is_file():
                raise ValueError(f"{source} has no {name}; name the root of a source tree of Kafka 4")
        version = re.search(r"^__version__ = .(\d+\.\d+\.\d+)", (source / "tests/kafkatest/__init__.py").read_text(), re.MULTILINE)
        if not version:
            raise ValueError(f"failed to find the release in {source}/tests/kafkatest/__init__.py")
        self.release = version[1]
        self.jars = CACHE / f"jars-{self.release}"
        self.archive = CACHE / f"classes-{self.release}" / "classes.jsa"

    def install(self) -> None:
        if CACHE.resolve().parts[1] in ("mnt", "run", "tmp"):
            raise ValueError(f"the nodes cannot see {CACHE}; set XDG_CACHE_HOME to a directory outside /mnt, /run and /tmp")
        CACHE.mkdir(parents=True, exist_ok=True)
        with open(CACHE / ".lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            install.need("java", "mvn", "nc", "iptables", "ping", "iperf")
            install.stamped(CACHE / "venv", HERE / "requirements.txt", build=install_ducktape)
            install.stamped(self.jars, HERE / "pom.xml", build=self.resolve_jars)
            install.stamped(OLD_CONNECTORS, HERE / "pom.xml", build=install_old_connectors)
            install.stamped(self.archive.parent, HERE / "pom.xml", build=self.archive_classes)

    def resolve_jars(self) -> None:
        install.run("mvn", "-q", "-B", "-f", HERE / "pom.xml", f"-Dkafka.version={self.release}", f"-DoutputDirectory={self.jars}",
                    "dependency:copy-dependencies")
        # api-all contains the other api-* jars, and MiniKdc rejects a schema that it finds twice.
        for jar in set(self.jars.glob("api-*.jar")) - set(self.jars.glob("api-all-*.jar")):
            jar.unlink()
        for plugin in CONNECT_PLUGINS:
            jar, = self.jars.glob(f"connect-{plugin}-*.jar")
            (self.jars / plugin).mkdir()
            jar.rename(self.jars / plugin / jar.name)

    def archive_classes(self) -> None:
        """A test starts dozens of JVMs, which would spend most of their time loading classes."""
        java = ["java", *JVM_OPTIONS, "-cp", f"{self.jars}/*"]
        listing = self.archive.with_suffix(".txt")
        classes = []
        for tool in TRAINING:
            command = [*java, f"-XX:DumpLoadedClassList={listing}", f"-Dlog4j2.configurationFile={self.source}/config/tools-log4j2.yaml",
                       *f"org.apache.kafka.tools.{tool} --bootstrap-server localhost:9092".split()]
            subprocess.run(sandbox.command("timeout", "--kill-after=1", str(TRAINING_SECONDS), *command), capture_output=True)
            # The last line of a killed JVM may be incomplete.
            classes += [line.partition(" id: ")[0] for line in listing.read_text().splitlines()[:-1]]
        with zipfile.ZipFile(self.jars / f"kafka-clients-{self.release}.jar") as jar:
            classes += [name.removesuffix(".class") for name in jar.namelist() if name.endswith(".class") and "/shaded/" not in name]
        listing.write_text("".join(f"{name}\n" for name in dict.fromkeys(classes)))
        install.run(*java, "-Xshare:dump", f"-XX:SharedClassListFile={listing}", f"-XX:SharedArchiveFile={self.archive}")


def install_old_connectors() -> None:
    install.run("mvn", "-q", "-B", f"-Dartifact=org.apache.kafka:connect-file:{OLD_RELEASE}", f"-DoutputDirectory={OLD_CONNECTORS}",
                "dependency:copy", cwd=CACHE)


def install_ducktape() -> None:
    install.run(sys.executable, "-m", "venv", CACHE / "venv")
    install.run(PYTHON.with_name("pip"), "install", "--disable-pip-version-check", "-r", HERE / "requirements.txt")
