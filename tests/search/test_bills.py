"""Budgets that run out hold their bound, starve no task, and buy finished work."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.judging.checkers.bills import cents_of
from tests.search.running import play_in_child
from tests.search.scenarios import draw_scenario

WASTED_MAX = 0.1


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize(
    "last", [pytest.param(2, marks=pytest.mark.full), pytest.param(100, marks=pytest.mark.slow)]
)
def test_nine_tenths_of_each_later_period_buy_finished_tasks(player, last):
    cents = Counter()
    for seed in range(1, last + 1):
        outcome = player.submit(play_in_child, draw_scenario(seed, ["Bills"])).result()
        assert outcome.violations == [], f"See: python -m tests.search show {seed} --only Bills"
        cents.update(cents_of(outcome.history))
    assert cents["later_cents_wasted"] < WASTED_MAX * cents["later_cents_paid"]
