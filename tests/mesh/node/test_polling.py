"""Pauses and error handling of the polling loop."""

from types import SimpleNamespace

import pytest
import trio

from mesh.core.errors import DamagedRecord, Unavailable
from mesh.node.polling import poll


async def test_pauses_and_errors(autojump_clock):
    logged, distrusted, times = [], [], []
    node = SimpleNamespace(log=logged.append, distrust=distrusted.append, next_change=trio.Event())
    busy, damage = Unavailable("busy"), DamagedRecord("damaged")
    outcomes = iter([1, busy, busy, None, busy, damage, KeyError("a bug")])

    async def step():
        times.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        if isinstance(outcome := next(outcomes), Exception):
            raise outcome
        return outcome

    with pytest.raises(KeyError):
        await poll(node, "a test", step, 10)
    assert times == [10, 11, 21, 31, 41, 51, 61]
    assert [line.event for line in logged] == ["service.retrying"] * 2
    assert distrusted == [damage]
