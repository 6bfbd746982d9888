"""The cases: defects of a key store, and the way in which it reaches a node."""

import random
from dataclasses import dataclass

from harness.certificate_defects.issuer import DEFECTS

LISTENERS = ("CLIENT", "INTERNAL", "CONTROLLER")
# All listeners share the file, so only a setting can give one of them another key store.
WAYS = [("file", LISTENERS), *((load, listeners) for load in ("restart", "dynamic") for listeners in (LISTENERS, *zip(LISTENERS)))]


@dataclass(frozen=True)
class Case:
    defects: tuple[str, ...]
    load: str
    listeners: tuple[str, ...] = LISTENERS
    node: int = 1
    # Whether all nodes get such a key store, as from an automated renewal. Only `node` restarts.
    is_everywhere: bool = False

    @property
    def is_harmless(self) -> bool:
        """Whether every peer accepts the key store in the roles that it gets."""
        tolerated = {"expired-spare", *(["server-only"] if self.listeners == ("CLIENT",) else [])}
        return set(self.defects) <= tolerated

    def __str__(self) -> str:
        where = "everywhere" if self.is_everywhere else f"node{self.node}"
        listeners = "all" if self.listeners == LISTENERS else self.listeners[0].lower()
        return f"{'+'.join(self.defects) or 'sound'}-{self.load}-{listeners}-{where}"


def draw(seed: int) -> list[Case]:
    """Each defect with each way to load it. The seed chooses the order, the nodes and, for a third of the cases, a second defect."""
    source, cases = random.Random(seed), []
    for group, defects in DEFECTS.items():
        others = [other for name, members in DEFECTS.items() if name != group for other in members]
        for defect in defects:
            for load, listeners in WAYS:
                second = [source.choice(others)] if source.random() < 1 / 3 else []
                is_everywhere = load == "file" and source.random() < 0.5
                cases.append(Case((defect, *second), load, listeners, source.randint(1, 3), is_everywhere))
    source.shuffle(cases)
    return cases
