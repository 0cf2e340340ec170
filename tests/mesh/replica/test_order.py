"""P1: the same set of entries gives the same state, in any order and with duplicates."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.mesh.replica.checks import check_against, deliver, observable_state, observer, oracle_of
from tests.mesh.replica.histories import FUTURE_MS, history
from tests.mesh.replica.oracle import state_of
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.scenario import Scenario

pytestmark = pytest.mark.full


seeds = st.integers(0, 1 << 32)


@pytest.mark.full
@given(seeds)
def test_every_order_gives_the_specified_state(number: int) -> None:
    generated = history(number)
    random = Random(number)
    for _ in range(2):
        node = observer(generated.mesh)
        deliver(node, generated.entries, generated.proofs, random)
        check_against(oracle_of(generated, node), node)
        node.tick(FUTURE_MS)
        node.run(node.replica.wake(node.now))
        check_against(oracle_of(generated, node), node)


@pytest.mark.full
@given(seeds)
def test_a_restart_at_any_time_changes_nothing(number: int) -> None:
    generated = history(number)
    random = Random(number)
    node = observer(generated.mesh)
    for _ in range(3):
        subset = random.sample(generated.entries, random.randrange(len(generated.entries)))
        deliver(node, subset, generated.proofs[: random.randrange(4)], random)
        if random.randrange(2):
            node.run(node.replica.snapshot(least=1))
        before = observable_state(node)
        if random.randrange(2):
            node.reload()
            assert observable_state(node) == before
        node.tick(random.choice((0, 1000, FUTURE_MS)))
        node.run(node.replica.wake(node.now))
    deliver(node, generated.entries, generated.proofs, random)
    node.reload()
    check_against(oracle_of(generated, node), node)


def test_equal_stamps_are_settled_by_author_seq_and_index_and_not_by_arrival() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    stamp = scenario.first.header.hlc + 10
    high, low = sorted((scenario.bob, carol), key=lambda by: by.author, reverse=True)
    grant = scenario.root.grant(carol)
    writes = [
        low.data(put(scenario.task, "f", "low"), put(scenario.task, "g", "low"), hlc=stamp),
        high.data(put(scenario.task, "f", "high"), hlc=stamp),
        low.data(put(scenario.task, "g", "3", age=1), hlc=stamp + 1),
        low.data(put(scenario.task, "g", "4", age=2), put(scenario.task, "g", "5", age=2)),
    ]
    hashes = set()
    for order in permutations(range(len(writes))):
        node = observer(scenario.mesh)
        node.receive([*scenario.node.log()[1:], grant])
        for at in [*order, *order]:
            node.receive([writes[at]])
        state = state_of(node.replica)[scenario.task]
        values = {name: value for _, name, _, (_, _, value) in state[2][:2]}
        assert values == {"f": "high", "g": "5"}
        hashes.add(node.replica.state_hash())
    assert len(hashes) == 1


@pytest.mark.parametrize("number", range(3))
def test_long_histories_are_order_independent(number: int) -> None:
    generated = history(number, steps=120)
    node = observer(generated.mesh)
    deliver(node, generated.entries, generated.proofs, Random(number))
    check_against(oracle_of(generated, node), node)
