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


async def test_work_that_is_out_of_patience_gets_a_third_of_an_overloaded_node(
    autojump_clock, monkeypatch
):
    class Overloaded(NeverIdle):
        is_overloaded = True

        async def settled(self):
            await trio.sleep(0.05)

    slices = TimeSlices(Overloaded(), is_background=True, is_deferrable=True, patience_s=0)
    began_s = perf_counter()
    monkeypatch.setattr(timeslice, "perf_counter", lambda: began_s + trio.current_time())
    for _ in range(1_000):
        autojump_clock.jump(0.001)
        await slices.next()
    assert trio.current_time() == pytest.approx(3, rel=0.1)
