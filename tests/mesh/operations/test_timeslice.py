"""Background work gives way to a busy node, but only for as long as its patience lasts."""

from math import inf
from time import perf_counter

import pytest
import trio

from mesh.operations import timeslice
from mesh.operations.timeslice import TimeSlices


class NeverIdle:
    is_overloaded = False

    @property
    def busy_s(self):
        return perf_counter()

    async def settled(self):
        await trio.lowlevel.checkpoint()


@pytest.mark.parametrize(("patience_s", "waits"), [(inf, True), (0, False)])
async def test_work_that_is_out_of_patience_waits_for_no_idle_time(
    autojump_clock, monkeypatch, patience_s, waits
):
    monkeypatch.setattr(timeslice, "SLICE_S", 0)
    slices = TimeSlices(NeverIdle(), is_background=True, patience_s=patience_s)
    for _ in range(100):
        await slices.next()
    assert (autojump_clock.current_time() > 0) == waits
