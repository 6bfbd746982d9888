"""A short run of programs/txn_chaos.py: consume-transform-produce under SIGKILL."""

import pytest

from programs import txn_chaos

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.needs(*txn_chaos.PARTS),
    pytest.mark.exclusive("keeps the cores busy for minutes, under deadlines"),
]


def test_every_input_is_in_the_output_exactly_once():
    assert txn_chaos.main([]) == 0
