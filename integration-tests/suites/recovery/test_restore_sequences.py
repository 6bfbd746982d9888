"""Drawn sequences of backups, restores, rollbacks, drills, takeovers, undos, store moves and losses of the cluster, under load.

SEEDS=FIRST..END selects the sequences. WITHOUT names the steps, or their arguments, that a release lacks the commands for. With FROM_BIN,
that binary first writes a backup and two histories, and the sequence continues after an upgrade.
"""

import os
from contextlib import ExitStack
from unittest.mock import patch

import pytest

from harness.tiered.restore_sequence import plan, steps
from harness.tiered.restore_sequence.rehearsal import UndoTooLate
from harness.tiered.restore_sequence.site import Site

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("minio"), pytest.mark.timeout(900)]

# Two short sequences with most kinds of step. None of their undos depends on a deletion delay, or on the pace of a running owner's catalog.
DEFAULT_SEEDS = (2, 25)
UPGRADE = [plan.Step(name) for name in ("drill", "restart", "rebuild", "restore")]


@pytest.mark.parametrize("seed", range(*map(int, os.environ["SEEDS"].split(".."))) if "SEEDS" in os.environ else DEFAULT_SEEDS)
def test_seed(seed: int) -> None:
    earlier = os.environ.get("FROM_BIN")
    deployment, drawn = plan.draw(seed, os.environ.get("WITHOUT", "").split(","), is_single=bool(earlier))
    print(deployment, flush=True)
    with ExitStack() as cleanup:
        with patch.dict(os.environ, OTTLA_BIN=earlier or os.environ["OTTLA_BIN"]):
            site = Site(cleanup, seed, deployment)
            if earlier:
                steps.run(site, plan.Step("restore"))
                site.await_uploads(0, 1)
        try:
            for step in UPGRADE + drawn if earlier else drawn:
                steps.run(site, step)
        except UndoTooLate:
            pytest.fail("the sequence is incomplete: the undo took longer than the deletion delay")
