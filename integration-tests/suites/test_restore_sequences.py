"""Drawn sequences of backups, restores, rollbacks, drills, takeovers and store moves under load, with one skipped step each.

SEEDS=FIRST..END selects the sequences. WITHOUT names the steps that a release lacks the commands for. With FROM_BIN, that
binary first writes a backup and two histories, and the sequence continues after an upgrade.
"""

import os
import random
from contextlib import ExitStack
from unittest.mock import patch

import pytest

from harness.restore_sequence import SKIPPABLE, STEPS, Sequence

pytestmark = [pytest.mark.tier("system"), pytest.mark.timeout(900)]

LENGTH = 7


@pytest.mark.parametrize("seed", range(*map(int, os.environ.get("SEEDS", "1..3").split(".."))))
def test_seed(seed: int) -> None:
    rng, without, earlier = random.Random(seed), os.environ.get("WITHOUT", "").split(","), os.environ.get("FROM_BIN")
    steps = [(step, False) for step in rng.choices([step for step in STEPS if step not in without], k=LENGTH - 2)]
    steps.insert(rng.randint(0, len(steps)), (rng.choice([step for step in SKIPPABLE if step not in without]), True))
    steps.append((rng.choice(["drill", "take_over"]), False))
    with ExitStack() as cleanup:
        with patch.dict(os.environ, OTTLA_BIN=earlier or os.environ["OTTLA_BIN"]):
            site = Sequence(cleanup, rng, 3 if seed % 4 == 0 and not earlier else 1)
            if earlier:
                site.run("restore")
                site.await_uploads(0, 1)
        for step in ["drill", "restart", "rebuild", "restore"] if earlier else []:
            site.run(step)
        for step, is_careless in steps:
            site.is_careless = is_careless
            site.run(step)
