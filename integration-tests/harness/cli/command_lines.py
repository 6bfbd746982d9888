"""Runs a command line with Ottla's tools or with Kafka's, and makes their outputs comparable."""

import os
import re
import shlex
import subprocess
from collections.abc import Mapping

from harness.cli.tools import run_in_jvm

# With a frozen broker, a tool may use up several default timeouts.
SECONDS = 300
# What differs between two brokers or two runs: ids, times and epochs.
VOLATILE = re.compile(r"(?<=TopicId: )\S+|\b\d{13}\b|[0-9a-f]{8}-[0-9a-f-]{27}|(?<=Epoch: )\d+")
# Kafka's deprecation notices, and the groups that its consumers generate.
KAFKA_ONLY = re.compile(r"is deprecated|has been deprecated|^console-consumer-\d+( |$)")


def split(line: str, connection: str, variables: Mapping[str, object]) -> tuple[list[str], str]:
    """The words and the standard input of a line, in which @ stands for the `connection` options."""
    words = [word.format(**variables) for word in shlex.split("kafka-" + re.sub(r" @(?= |$)", f" {connection}", line))]
    if "<<<" not in words:
        return words, ""
    return words[:-2], words[-1].replace("\\n", "\n").replace("\\t", "\t").replace("\\r", "\r")


def ottla(words: list[str], stdin: str = "", binary: str | None = None) -> tuple[int, str, str]:
    done = subprocess.run([binary or os.environ["OTTLA_BIN"], *words], input=stdin, capture_output=True, text=True, timeout=SECONDS)
    return done.returncode, done.stdout, done.stderr


def kafka(words: list[str], stdin: str = "") -> tuple[int, str, str]:
    return run_in_jvm(*words, stdin=stdin, seconds=SECONDS)


def comparable(text: str) -> list[str]:
    """The lines that a script reads, without padding, and sorted because Kafka prints hash maps."""
    text = re.sub(r"(?<=Configs: )\S+", lambda found: ",".join(sorted(found[0].split(","))), VOLATILE.sub("*", text))
    return sorted(" ".join(row.split()) for row in text.splitlines() if row.strip() and not KAFKA_ONLY.search(row))


def without_measurements(text: str) -> str:
    """Hides the numbers of a performance tool, except the leading record count."""
    return re.sub(r"(?<=[ (:-])-?\d[\d.]*", "N", text)


def unmatched(got: list[str], want: list[str]) -> tuple[list[str], list[str]]:
    """The first rows that only one side has."""
    return [row for row in got if row not in want][:3], [row for row in want if row not in got][:3]
