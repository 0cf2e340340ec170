"""A provider's bad days, each with one worker and one large batch, and without other faults."""

from __future__ import annotations

import pytest
import trio
from attrs import evolve

from tests.nights.swarm.draw import Batch, Input, Worker
from tests.nights.swarm.ledger import End
from tests.nights.swarm.night import SwarmNight

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]
TASKS = 40


class Day(SwarmNight):
    """The provider is in the state that `trouble(provider)` returns, for *trouble_s*."""

    def __init__(self, folder, trouble, trouble_s, *, kind="async", requests=1, bad=()):
        super().__init__(0, folder, kinds=[])
        self._trouble, self._trouble_s = trouble, trouble_s
        inputs = tuple(
            Input(
                name=f"x{number}",
                batch="x",
                steps=tuple(self.random.uniform(1, 3) for _ in range(requests)),
                quirk="bad" if number in bad else None,
                says_last=False,
                tail_s=0,
                has_retries=True,
                after=None,
            )
            for number in range(TASKS)
        )
        self.workers = [
            Worker(name="w", machine=0, kind=kind, jobs=20, session="", is_stubborn=False)
        ]
        self.batches = [
            Batch(name="x", region="", machine=0, at_s=0, way="map", limit=None, inputs=inputs)
        ]

    async def _main(self, nursery):
        nursery.start_soon(self._have_trouble)
        await super()._main(nursery)

    async def _have_trouble(self):
        with self._trouble(self.provider):
            await trio.sleep(self._trouble_s)

    def unfinished(self):
        calls = self.ledger.calls
        return {name for name in self.inputs if calls[name][-1].end is not End.RETURNED}


def test_an_agent_of_four_calls_slows_down_to_a_rate_limit(tmp_path):
    day = Day(tmp_path, lambda it: it.rate_limit(1), 9_999, requests=4).run()
    assert day.unfinished() == set()
    assert day.provider.refusals[429] < 2 * TASKS
    assert day.ledger.charged(None) < 1.5 * 4 * TASKS


@pytest.mark.parametrize("kind", ["async", pytest.param("loops", marks=pytest.mark.slow)])
def test_a_backlog_outlasts_five_minutes_of_mixed_errors(tmp_path, kind):
    day = Day(tmp_path, lambda it: it.outage(), 300, kind=kind, bad={7, 30}).run()
    assert day.unfinished() == {"x7", "x30"}
    assert len(day.provider.refusals) > 2
    assert day.provider.refusals.total() < 50


@pytest.mark.slow
def test_tasks_that_arrive_eight_at_a_time_outlast_an_outage(tmp_path):
    day = Day(tmp_path, lambda it: it.outage(), 200)
    (whole,) = day.batches
    day.batches = [
        evolve(
            whole,
            name=name,
            at_s=10 * number,
            inputs=tuple(evolve(it, batch=name) for it in whole.inputs[number::5]),
        )
        for number, name in enumerate("vwxyz")
    ]
    assert day.run().unfinished() == set()
