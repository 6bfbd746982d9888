"""Runs hard-lines.txt with Ottla's tools and with Kafka's, on twin clusters that are degraded or restrict the user.

It compares the exit code, the standard output, the effect and the time. The sample runs only the lines marked for it, and
ignores the time. SCENARIO selects states, and OTTLA_TOOLS_BIN tests the tools of another binary.
"""

import json
import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pytest

from harness.cli.command_lines import comparable, kafka, ottla, unmatched, without_measurements
from harness.cli.hard_clusters import STATES, USERS, HardCluster, running
from plugins.selection import selected_values

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.suite("cli-parity-degraded", "hard-lines"),
    pytest.mark.needs("tools"),
    pytest.mark.timeout(1200),
]

SAMPLE_STATES = ["offline", "application"]
ALIASES = {"all": [state for state in STATES if state != "frozen-defaults"], "users": list(USERS)}
IMPATIENT_STATES = ["frozen", "offline", "offline-no-elr", "missing"]
# Kafka's console consumers count their records in static fields.
EXCLUSIVE = {"kafka-console-consumer": threading.Lock(), "kafka-console-share-consumer": threading.Lock()}
TIMED_OUT = re.compile(r"TimeoutException|Timed out|timed out")
LOOKUP = re.compile(r"api=METADATA|api=FIND_COORDINATOR|node assignment|findAllBrokers|find brokers|listNodes|listTopics|describeTopic")
REPEAT_SECONDS = 100
# Replacements for stack traces, and for what differs between twins or runs.
VOLATILE = [
    (r"(?m)^[\w.]+Exception.*(?=\n\tat )|^\t(at \S+\(.*|\.\.\. \d+ more)$|^Caused by: .*", ""),
    (r"(TimeoutException|-> ERROR): .*", r"\1"),
    (r"(?<= command : ).*(Timed out|no response).*", "TIMEOUT"),
    (r"(?m)^(HighWatermark|MaxFollowerLag\w*):.*", r"\1"),
    (r'"directoryId": "\S+"', "DIRECTORY"),
    (r"\d{13}\s+\d+(?=\s+ledger-0)", "START DURATION"),
]
UNORDERED = re.compile(r"(?<=Isr: )\S+|(?<=for partitions ).*|(?<=CurrentObservers:).*")


@dataclass(frozen=True)
class Line:
    """A line of hard-lines.txt in one state."""

    command: str
    probe: str
    needs_failed_broker: bool
    documented: str


@dataclass
class Result:
    code: int
    output: str
    errors: str
    seconds: float
    effect: str = field(default="", init=False)


def includes(names: str, state: str) -> bool:
    return any(state in ALIASES.get(name, [name]) for name in names.split())


def steps(state: str, is_sample: bool) -> list[list[Line]]:
    """The lines of a state, in the groups that run concurrently."""
    found = []
    for step in Path(__file__).with_name("hard-lines.txt").read_text().split("\n---\n"):
        lines = []
        for states, section in re.findall(r"(?ms)^\[(.*?)\]$(.*?)(?=^\[|\Z)", step):
            for marks, text, notes in re.findall(r"(?m)^([*~]*) ?([a-z].*)((?:\n  !.*)*)", section):
                if includes(states, state) and ("*" in marks or not is_sample):
                    command, _, probe = text.partition(" => ")
                    documented = [aspects for aspects, names in re.findall(r"!(\S+) (.*)", notes) if includes(names, state)]
                    lines.append(Line(command, probe, "~" in marks, "".join(documented)))
        found.append(lines)
    return found


def is_unlucky(line: Line, printed: str) -> bool:
    """Whether Kafka's tool timed out in a call for which it chose the frozen broker at random."""
    return bool(TIMED_OUT.search(printed) and (not line.needs_failed_broker or LOOKUP.search(printed)))


def run_line(cluster: HardCluster, side: str, line: Line) -> Result:
    """Repeats an unlucky run of Kafka's tool, and counts only the time of the last run."""
    words, stdin = cluster.command(line.command)
    tool = kafka if side == "kafka" else partial(ottla, binary=os.environ.get("OTTLA_TOOLS_BIN"))
    may_repeat = side == "kafka" and cluster.state.startswith("frozen")
    with EXCLUSIVE.get(words[0], nullcontext()) if side == "kafka" else nullcontext():
        deadline = time.monotonic() + REPEAT_SECONDS
        while True:
            started = time.monotonic()
            code, out, errors = tool(words, stdin)
            if not (may_repeat and is_unlucky(line, out + errors) and time.monotonic() < deadline):
                return Result(code, cluster.anonymous(out), errors, time.monotonic() - started)


def run_side(state: str, side: str, is_sample: bool) -> list[tuple[Line, Result]]:
    """Runs the lines of a state on a new cluster."""
    results = []
    threads = {"frozen-defaults": 24, "frozen": 8}.get(state, 3)
    with running(state, state in IMPATIENT_STATES and not is_sample) as cluster, ThreadPoolExecutor(threads) as pool:
        for lines in filter(None, steps(state, is_sample)):
            done = list(zip(lines, pool.map(partial(run_line, cluster, side), lines)))
            cluster.settle()
            for line, result in done:
                result.effect = cluster.anonymous(cluster.run(line.probe)) if line.probe else ""
            results += done
    return results


def sort_objects(fields: dict[str, object]) -> dict[str, object]:
    """Sorts the keys of a JSON object, and its lists of objects."""
    return {key: sorted(value, key=str) if isinstance(value, list) and all(isinstance(one, dict) for one in value) else value
            for key, value in sorted(fields.items())}


def rows(text: str) -> list[str]:
    for pattern, replacement in VOLATILE:
        text = re.sub(pattern, replacement, text)
    text = UNORDERED.sub(lambda found: ",".join(sorted(re.findall(r"[\w-]+", found[0]))), text)
    return comparable(re.sub(r'(?m)^\{".*\}$', lambda found: json.dumps(json.loads(found[0], object_hook=sort_objects)), text))


def output_rows(line: Line, text: str) -> list[str]:
    if "-perf-test" in line.command:
        # A slow run also prints its progress.
        text = without_measurements(re.sub(r"(?m)^.* max latency\.$", "", text))
    if "--generate" in line.command:
        # Kafka's proposal starts at a random broker.
        text = text.replace('"replicas":[2,1]', '"replicas":[1,2]')
    return rows(text)


def differences(line: Line, ours: Result, theirs: Result, is_sample: bool) -> dict[str, object]:
    """The details of each aspect that differs."""
    found: dict[str, object] = {}
    if ours.code != theirs.code:
        found["code"] = (ours.code, ours.errors[:200], theirs.code, theirs.errors[:200])
    for aspect, got, want in (("output", output_rows(line, ours.output), output_rows(line, theirs.output)),
                              ("effect", rows(ours.effect), rows(theirs.effect))):
        if got != want:
            found[aspect] = unmatched(got, want)
    if ours.seconds > 2 * theirs.seconds + 5 and not is_sample:
        found["time"] = f"{ours.seconds:.1f} s, Kafka's {theirs.seconds:.1f} s"
    return found


def run_states(states: list[str], is_sample: bool):
    """Runs both sides of all states concurrently, and yields a function that compares those of one state."""
    def compare(state: str) -> None:
        unexpected = []
        for (line, ours), (_, theirs) in zip(sides[state, "ottla"].result(), sides[state, "kafka"].result()):
            found = differences(line, ours, theirs, is_sample)
            matches.append(not found)
            if ",".join(found) != line.documented:
                unexpected.append(f"{line.command}: {found or 'no longer differs'}")
        assert not unexpected, "\n".join(unexpected)

    matches = []
    kafka(["kafka-topics", "--version"])  # The start of the JVM does not count as a tool's time.
    with ThreadPoolExecutor(8) as pool:
        sides = {(state, side): pool.submit(run_side, state, side, is_sample) for state in states for side in ("kafka", "ottla")}
        yield compare
    print(f"{sum(matches)} of {len(matches)} pairs match")


@pytest.fixture(scope="module")
def compare_sample(request):
    yield from run_states(selected_values(request, "sample_state"), is_sample=True)


@pytest.fixture(scope="module")
def compare_all(request):
    yield from run_states(selected_values(request, "state"), is_sample=False)


@pytest.mark.tier("system")
@pytest.mark.suite("hard-lines-sample")
@pytest.mark.timeout(300)
@pytest.mark.parametrize("sample_state", SAMPLE_STATES)
def test_sample(compare_sample, sample_state):
    compare_sample(sample_state)


@pytest.mark.exclusive("compares the time of the tools")
@pytest.mark.parametrize("state", STATES)
def test_all_lines(compare_all, state):
    compare_all(state)
