"""Kafka's cluster, Streams and Connect tests, from its published test jars."""

import re
from functools import partial
from pathlib import Path

from harness import install

from kafka_suites import sandbox
from kafka_suites.model import CACHE, HERE, Suite, Test

POM = HERE / "pom.xml"
PACKAGE = "org.apache.kafka.common.test"
# The tests mostly wait, so the optimizing compiler and a concurrent collector would only cost CPU time.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
# Each suite's test jars, by the profile of pom.xml.
JARS = {
    "cluster": {"4.4.0": ["kafka_2.13", "kafka-server", "kafka-storage", "kafka-tools"], "4.3.1": ["kafka-clients-integration-tests"]},
    "streams": {"4.3.1": ["kafka-streams-integration-tests", "kafka-tools"]},
    "connect": {"4.4.0": ["connect-runtime"]},
}


def jars(version: str) -> Path:
    target = CACHE / f"jars-{version}"
    install.need("java", "javac", "mvn")
    install.stamped(target, POM, build=lambda: install.run(
        "mvn", "-q", "-B", "-f", POM, "-P", version, f"-DoutputDirectory={target}", "dependency:copy-dependencies"))
    return target


def adapter() -> Path:
    target, sources = CACHE / "adapter", sorted((HERE / "java").glob("*.java"))

    def build() -> None:
        # The excluded lints concern the manifests and annotations inside the jars.
        install.run("javac", *(f"-J{option}" for option in JVM_OPTIONS), "-Xlint:all,-path,-classfile", "-Werror", "-proc:none",
                    "-cp", f"{jars('4.4.0')}/*", "-d", target, *sources)
        services = target / "META-INF" / "services"
        services.mkdir(parents=True)
        (services / "org.junit.jupiter.api.extension.Extension").write_text(f"{PACKAGE}.SkipCondition\n")

    install.stamped(target, POM, *sources, build=build)
    return target


def java(version: str, main: str) -> tuple[str, ...]:
    agent, = jars(version).glob("mockito-core-*.jar")
    return ("java", *JVM_OPTIONS, "-ea", "-da:org.mockito...", "-Xms256m", "-Xmx2g", "-XX:ReservedCodeCacheSize=160m",
            f"-Djava.io.tmpdir={sandbox.TEMPORARY}", f"-Dlog4j2.configurationFile={HERE / 'java' / 'log4j2.properties'}",
            "-Dfile.encoding=UTF-8", f"-javaagent:{agent}", f"-Dkafka.jars={install.jars('broker')}",
            "-cp", f"{adapter()}:{jars(version)}/*", f"{PACKAGE}.{main}")


def selectors(suite: str, version: str) -> list[str]:
    listing = CACHE / f"tests-{suite}-{version}" / "selectors"
    files = [str(jars(version) / f"{name}-{version}-test.jar") for name in JARS[suite][version]]
    install.stamped(listing.parent, POM, HERE / "java" / "ListTests.java", Path(__file__),
                    build=lambda: listing.write_text(install.run(*sandbox.command(*java(version, "ListTests"), suite, *files))))
    return listing.read_text().splitlines()


def tests(suite: str) -> list[Test]:
    found: list[Test] = []
    for version in JARS[suite]:
        worker = ("env", f"SUITE={suite}", *java(version, "Worker"))
        # Some tests moved to another jar between the releases.
        newer = {test.name for test in found}
        for selector in selectors(suite, version):
            (owner, method), = re.findall(r"([\w$]+)#(.+)\(", selector)
            name = f"{owner}.{method}"
            if name not in newer:
                found.append(Test(suite, name, worker, selector, batch=name if suite == "cluster" else owner))
    return found


SUITES: dict[str, Suite] = {name: partial(tests, name) for name in JARS}
