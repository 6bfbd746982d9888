"""TIERED_MEGABYTES (5,000) of transactions pass through TIERED_LOCAL_MEGABYTES (200) of local retention, while three nodes
and MinIO are killed in turn. The log has the sizes and the durations."""

import os

import pytest

from harness.tiered.tiering import kill_under_load

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.needs("java", "minio"),
    pytest.mark.timeout(3600),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]


def test_every_committed_record_is_read_once_and_deletion_empties_the_bucket() -> None:
    megabytes, local = int(os.environ.get("TIERED_MEGABYTES", 5000)), int(os.environ.get("TIERED_LOCAL_MEGABYTES", 200))
    kill_under_load("tiered-soak", megabytes, local, laps=3)
