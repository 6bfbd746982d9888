"""The counts per record of `request-cost --instructions`, and their stored values."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from benchmarks.suite import BenchmarkError, page
from benchmarks.suite.callgraph import Profile

# The commit and its counts, by the number of nodes.
STORED = Path(__file__).with_suffix(".json")
READS = "partition reads on the leader"
STEPS = {
    "Fetch handler and sessions": r"ottla_broker::(request::api::fetch|clients::fetch_sessions)\b",
    "Produce handler": r"ottla_broker::(request::api::produce|log::append)\b",
    "Routing, contexts and authorization": r"ottla_broker::(request|clients|security)\b|ottla_security",
    "Metrics": r"ottla_broker::observability",
    "Encoding": r"ottla_protocol::(codec|frame|messages).*(encode|::write\b|encode_response)",
    "Decoding": r"ottla_protocol::(codec|frame|messages).*(decode|::read\b|::parse\b)",
    "Follower fetches": r"ottla_replication::(follower_fetch|fetch_session)",
    "Partitions": r"ottla_replication",
    "Validation and log": r"ottla_storage",
    "Waiters": r"ottla_runtime::wait",
    "Requests to other nodes": r"ottla_runtime::rpc|ottla_net::client|ottla_server::peers|ottla_broker::broker::adapter::Call",
    "Tokio, tasks and job queues": r"tokio|ottla_net::task|ottla_server::job_queues",
    "Connection driver": r"ottla_net|ottla_server::network",
    "Quorum and periodic work": r"ottla_(raft|health|local::lag|coordinator)|ottla_broker::(quorum|lifecycle|log|coordinator|share)\b",
}


def text(value: float | None) -> str:
    return "n/a" if value is None else f"{value:,.0f}" if value >= 1000 else f"{value:.1f}"


@dataclass
class Counts:
    # The leader's profile comes first.
    profiles: Sequence[Profile]
    records: float

    def by_node(self) -> dict[str, list[float] | None]:
        """A count is None if the profiles do not show its function."""
        def calls(pattern: str) -> list[float] | None:
            counted = [profile.calls_of(pattern) / self.records for profile in self.profiles]
            return counted if all(counted) else None

        reads = self.profiles[0].calls_of(r"<?ottla_replication::.*Partition>?::read") / self.records
        return {
            "instructions": [profile.instructions.total() / self.records for profile in self.profiles],
            "allocations": calls("malloc|calloc|realloc|posix_memalign"),
            "clock reads": calls("_*clock_gettime"),
            # The consumer and each follower must read the record. With one read missing, the compiler has inlined a call.
            READS: [reads] if reads > len(self.profiles) - 0.5 else None,
        }

    def by_role(self, values: Sequence[float] | None) -> list[str]:
        return [text(values[0]), text(mean(values[1:])) if values[1:] else "", text(sum(values))] if values else [text(None)] * 3

    def report(self) -> str:
        roles, counts = ["Leader", "Each follower", "All nodes"], self.by_node()
        all_stored = json.loads(STORED.read_text())
        stored, rows = all_stored.get(str(len(self.profiles)), {}), []
        for name, values in counts.items():
            change = f"{sum(values) / stored[name] - 1:+.1%}" if values and stored.get(name) else text(None)
            rows.append([name, *self.by_role(values), text(stored.get(name)), change])
        blocks = [page.table(["Per record", *roles, f"Stored ({stored.get('commit', 'none')})", "Change"], rows, 1)]
        if not stored:
            blocks.append(f"Values are stored only for --nodes {', '.join(all_stored)}.")
        if missing := [name for name, values in counts.items() if values is None]:
            blocks.append(f"Failed to count {', '.join(missing)}: the binary is stripped, or the function is inlined or renamed.")
        if self.profiles[0].calls_of("<?ottla_.*"):
            steps = [profile.by_step(STEPS) for profile in self.profiles]
            rows = [[step, *self.by_role([node[step] / self.records for node in steps])] for step in steps[0]]
            blocks.append(page.table(["Instructions per step", *roles], rows, 1))
        else:
            blocks.append("Failed to divide the instructions into steps: the binary is stripped.")
        return "\n\n".join(blocks)

    def store(self, commit: str) -> None:
        entry: dict[str, object] = {"commit": commit}
        for name, values in self.by_node().items():
            if values is None:
                raise BenchmarkError(f"failed to store the counts: {name} could not be counted")
            entry[name] = round(sum(values), 1)
        STORED.write_text(json.dumps(json.loads(STORED.read_text()) | {str(len(self.profiles)): entry}, indent=2) + "\n")
