"""Kafka's console tools: those that administer in one JVM, and clients each in its own."""

import base64
import subprocess
import threading
import uuid
from queue import Empty, SimpleQueue

from harness import install

JVM = [*install.JAVA, "-Xmx256M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
       "-cp", install.jars("tools")]
CLASSES = {
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "kafka-client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
    "kafka-cluster": "org.apache.kafka.tools.ClusterTool",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-share-consumer": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-consumer-perf-test": "org.apache.kafka.tools.ConsumerPerformance",
    "kafka-delegation-tokens": "org.apache.kafka.tools.DelegationTokenCommand",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-dump-log": "org.apache.kafka.tools.DumpLogSegments",
    "kafka-e2e-latency": "org.apache.kafka.tools.EndToEndLatency",
    "kafka-features": "org.apache.kafka.tools.FeatureCommand",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-groups": "org.apache.kafka.tools.GroupsCommand",
    "kafka-leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "kafka-producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "kafka-reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "kafka-storage": "kafka.tools.StorageTool",
    "kafka-streams-groups": "org.apache.kafka.tools.streams.StreamsGroupCommand",
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-transactions": "org.apache.kafka.tools.TransactionsCommand",
    "kafka-verifiable-consumer": "org.apache.kafka.tools.VerifiableConsumer",
    "kafka-verifiable-producer": "org.apache.kafka.tools.VerifiableProducer",
}
SECONDS = 120


class _Tools:
    """The JVM of the administrative tools (clients/tools/Tools.java)."""

    def __init__(self):
        source = install.CLIENTS / "tools" / "Tools.java"
        self.process = subprocess.Popen([*JVM, str(source)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.waiting: dict[str, SimpleQueue[list[bytes]]] = {}
        threading.Thread(target=self.dispatch, daemon=True).start()

    def dispatch(self) -> None:
        for line in self.process.stdout:
            run, *response = (base64.b64decode(word) for word in line.rstrip("\n").split(" "))
            self.waiting.pop(run.decode()).put(response)

    def run(self, words: list[str], seconds: float) -> tuple[int, str, str]:
        """The exit status and both outputs, given the class, its standard input and its arguments."""
        run = uuid.uuid4().hex
        response = self.waiting[run] = SimpleQueue()
        with _lock:
            print(*(base64.b64encode(word.encode()).decode() for word in [run, *words]), file=self.process.stdin, flush=True)
        try:
            status, out, err = response.get(timeout=seconds)
        except Empty:
            raise AssertionError(f"{words}: the JVM of the tools ended, or took more than {seconds} s") from None
        return int(status), out.decode(), err.decode()


_tools = []
_lock = threading.Lock()


def arguments_of(broker, name, arguments):
    words = [*map(str, arguments)]
    if name == "kafka-dump-log":
        return words
    if name == "kafka-cluster":  # Its subcommand comes first.
        return [words[0], "--bootstrap-server", broker, *words[1:]]
    return ["--bootstrap-server", broker, *words]


def run_in_jvm(name: str, *words: object, stdin: str = "", seconds: float = SECONDS) -> tuple[int, str, str]:
    """Runs a tool in the shared JVM, from any thread; returns its exit status and what it printed to both streams."""
    with _lock:
        if not _tools:
            _tools.append(_Tools())
    return _tools[0].run([CLASSES[name], stdin, *map(str, words)], seconds)


def stop_jvm() -> None:
    """Ends the shared JVM and waits for it, so that its CPU time counts as this process's."""
    with _lock:
        while _tools:
            process = _tools.pop().process
            process.terminate()
            process.wait()


def run_tool(broker, name, *arguments, status=0):
    """Runs a tool against a broker and returns what it prints; `status` other than 0 expects a failure."""
    words = arguments_of(broker, name, arguments)
    code, out, err = run_in_jvm(name, *words)
    if (code == 0) != (status == 0):
        raise AssertionError(f"{name} {' '.join(words)}: exit status {code}: {(out + err)[-500:]}")
    return out if status == 0 else out + err


def command(broker, name, *arguments):
    """The command line of a tool in a JVM of its own."""
    return [*JVM, CLASSES[name], *arguments_of(broker, name, arguments)]


def run_program(broker, name, *arguments, stdin=""):
    """Runs a tool that keeps state in its classes, or ends only with its process; returns what it prints."""
    done = subprocess.run(command(broker, name, *arguments), input=stdin, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True, timeout=SECONDS)
    if done.returncode != 0:
        raise AssertionError(f"{name} {' '.join(map(str, arguments))}: exit status {done.returncode}: "
                             f"{(done.stdout + done.stderr)[-500:]}")
    return done.stdout
