"""Converts the user's topics to flags of `ottla start`, which validates and creates them."""

from collections.abc import Iterable, Mapping

from ._errors import StartError

Topics = Iterable[str] | Mapping[str, int]
"""Topics in the form `NAME[:PARTITIONS[:REPLICAS[:KEY=VALUE]...]]`, or partition counts by name. A single string is one topic."""


def topic_flags(topics: Topics | None) -> list[str]:
    """One flag for each topic."""
    if topics is None:
        return []
    entries: Iterable[object]
    if isinstance(topics, Mapping):
        entries = [f"{name}:{partitions}" for name, partitions in topics.items()]
    else:
        entries = [topics] if isinstance(topics, str | bytes) or not isinstance(topics, Iterable) else list(topics)
    for entry in entries:
        if not isinstance(entry, str) or "\0" in entry:
            raise StartError(f"rejected the topic {entry!r}: pass strings such as 'orders:3', or a dictionary of partition counts")
    return [f"--topic={entry}" for entry in entries]
