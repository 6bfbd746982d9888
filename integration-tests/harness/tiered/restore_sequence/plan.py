"""Draws a deployment and its steps. A seed gives the same plan on every machine and with every release."""

import random
from collections.abc import Collection
from dataclasses import dataclass, field

LENGTH = 4
WEIGHTS = {"back_up": 1, "restart": 1, "restore": 2, "roll_back": 2, "rebuild": 1, "drill": 1, "take_over": 2, "move_store": 4,
           "rehearse": 4, "disable_tiering": 1}
# The steps that begin with the loss of the cluster.
RECOVERIES = {"take_over": 4, "restore": 1}
# The steps that may give up a history. Until the next upload the store has little evidence of that, so a loss follows more often.
FORKING = ("restore", "roll_back", "rehearse")
RARELY, EVENLY = (True, False, False, False), (True, False)
# The arguments of each step. A repeated value is more likely.
CHOICES: dict[str, dict[str, tuple[object, ...]]] = {
    "restore": {"short_delay": RARELY},
    "roll_back": {"skips_recovery": EVENLY, "short_delay": RARELY},
    "drill": {"other_prefix": RARELY},
    "take_over": {"other_prefix": RARELY, "short_delay": RARELY, "is_abrupt": EVENLY},
    "move_store": {"other_prefix": (True, False, False), "skipped": ("", "", "restart", "restart", "copy")},
    "rehearse": {"is_busy": RARELY, "appends": ("", "records", "segments", "segments"), "topic": ("kept", "kept", "deleted", "untiered"),
                 "cluster": ("running", "running", "stopped", "lost"), "is_abrupt": RARELY, "short_delay": RARELY,
                 "other_prefix": (True, *[False] * 7)},
}


@dataclass(frozen=True)
class Deployment:
    nodes: int
    is_s3: bool
    # One of `stores.Location.style`.
    style: str
    has_prefix: bool
    was_compacted: bool
    # Whether there is a second topic, whose tiering a step disables.
    has_archive: bool
    # With one size, the segments of two histories end at the same offsets.
    record_sizes: tuple[int, ...]


@dataclass
class Step:
    name: str
    arguments: dict[str, object] = field(default_factory=dict)
    # Whether the next step loses the cluster without waiting for another upload.
    precedes_loss: bool = False

    def __str__(self) -> str:
        arguments = [name if value is True else f"{name}={value}" for name, value in self.arguments.items() if value]
        return f"{self.name}({', '.join(arguments)}){', then the cluster is lost' * self.precedes_loss}"


def draw(seed: int, without: Collection[str], is_single: bool) -> tuple[Deployment, list[Step]]:
    """`without` names the steps and the arguments to leave out."""
    rng = random.Random(seed)

    def one_of(weights: dict[str, int]) -> list[Step]:
        names = [name for name in weights if name not in without]
        drawn = rng.choices(names, [weights[name] for name in names]) if names else []
        return [Step(name, {key: rng.choice(values) for key, values in CHOICES.get(name, {}).items() if key not in without})
                for name in drawn]

    steps: list[Step] = []
    for _ in range(LENGTH):
        steps += one_of(WEIGHTS)
        if rng.random() < (0.7 if steps[-1].name in FORKING else 0.2) and (recovery := one_of(RECOVERIES)):
            steps[-1].precedes_loss = True
            steps += recovery
    if steps[-1].name not in ("drill", "take_over"):
        steps += one_of({"drill": 1, "take_over": 1})
    nodes = 3 if seed % 4 == 0 and not is_single else 1
    return Deployment(
        nodes=nodes, is_s3=rng.random() < 0.3, style=rng.choice(["url", "key.prefix", "aiven"]), has_prefix=rng.random() < 0.6,
        was_compacted=rng.random() < 0.5 and nodes > 1, has_archive=any(step.name == "disable_tiering" for step in steps),
        record_sizes=rng.choice([(1500,), (10, 700, 4000)])), steps
