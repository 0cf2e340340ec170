"""
Large meshes keep every invariant under random faults while their hosts gather bursts.

The scenarios' load is far too light for a host to gather, so here a single entry makes it busy.
"""

import os

import pytest

from mesh.gossip import bursts
from simulations.run import simulate
from simulations.scenarios import plan_of
from simulations.watch import Watcher
from tests.tiers import SEED

#: The scenario, and whether every second host relays at once, as releases up to 0.9.0 do.
CASES = [("wide", True), ("hub", False), ("wide", False), ("hub", True)]


class NeverBusy(bursts.Bursts):
    def is_busy(self, now_ms):
        return False


class Gatherers(Watcher):
    """Notes the hosts that have gathered, and in a mixed mesh keeps half of the hosts from it."""

    def __init__(self, *, is_mixed):
        self.is_mixed = is_mixed
        self.numbers = set()

    def started(self, host):
        if self.is_mixed and host.number % 2:
            host.running.broadcast._bursts = NeverBusy()

    def stepped(self, host, _inputs, _effects):
        if host.running.broadcast.is_gathering(host.now):
            self.numbers.add(host.number)


@pytest.fixture(autouse=True)
def _busy_at_once(monkeypatch):
    monkeypatch.setattr(bursts, "BUSY_ENTRIES_PER_S", 1)
    monkeypatch.setattr(bursts, "BUSY_PERIODS", 1)


def check(seed):
    scenario, is_mixed = CASES[seed % len(CASES)]
    gatherers = Gatherers(is_mixed=is_mixed)
    result = simulate(plan_of(scenario, seed=seed), watchers=[lambda _: gatherers])
    assert not result.violations, f"{SEED}={seed}"
    assert gatherers.numbers
    assert any(number % 2 for number in gatherers.numbers) != is_mixed


@pytest.mark.slow
@pytest.mark.parametrize("number", range(len(CASES)))
def test_gathering_breaks_no_invariant(number):
    check(int(os.environ[SEED]) + number)


@pytest.mark.slow
def test_new_seeds(campaign):
    for seed in campaign():
        check(seed)
