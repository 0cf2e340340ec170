"""Starting from a snapshot and the log tail gives the same state as a full replay."""

from __future__ import annotations

from functools import partial
from random import Random
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.records import PutSnapshot
from mesh.replica.state import causality, paged_index
from mesh.replica.state.compare import difference, same_waiting_ops
from mesh.worknode.state import origin_index
from tests.mesh.replica.checks import deliver, observer
from tests.mesh.replica.histories import FUTURE_MS, history
from tests.mesh.replica.raw_writer import put
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.state.loading import loaded


@pytest.mark.full
@given(st.integers(0, 1 << 32), st.sampled_from((1, 3, paged_index.PAGE_ENTRIES)))
def test_snapshot_restart_equals_full_replay(number: int, page: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(paged_index, "PAGE_ENTRIES", page)
        patch.setattr(origin_index, "PAGE_ORIGINS", min(page, origin_index.PAGE_ORIGINS))
        _restart_both_ways(number)


def _restart_both_ways(number: int) -> None:
    generated = history(number)
    random = Random(number)
    node = observer(generated.mesh)
    for _ in range(random.randrange(1, 4)):
        subset = random.sample(generated.entries, random.randrange(len(generated.entries)))
        deliver(node, subset, generated.proofs[: random.randrange(4)], random)
        node.run(node.replica.snapshot(least=1))
        if random.random() < 0.5:
            node.reload()
        node.tick(random.choice((0, 1000, FUTURE_MS)))
        node.run(node.replica.wake(node.now))
    deliver(
        node,
        random.sample(generated.entries, len(generated.entries) // 2),
        generated.proofs,
        random,
    )
    assert node.store.snapshot() is not None
    from_snapshot = loaded(node)
    for author in set(from_snapshot.table.authors):
        heads = partial(
            causality.heads_of, from_snapshot, author, before=from_snapshot.table.last + 1
        )
        with mock.patch.object(causality, "_NEAR", from_snapshot.table.last):
            entry_by_entry = heads()
        with mock.patch.object(causality, "_NEAR", number % 3):
            assert heads() == entry_by_entry
    node.store.commit([PutSnapshot(0, b"")])
    assert difference(from_snapshot, loaded(node)) == ""


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda state: state.table.hlcs.fresh.append(1), "the hlcs of entries"),
        (lambda state: state.table.parked.add(1), "the parked entries"),
        (lambda state: state.store.origins.clear(), "the origins"),
        (lambda state: state.claims.open.add(b"n"), "the open claims"),
    ],
)
def test_difference_is_reported(change: object, expected: str) -> None:
    scenario = Scenario()
    first, other = loaded(scenario.node), loaded(scenario.node)
    assert difference(first, other) == ""
    change(other)  # type: ignore[operator]
    assert difference(first, other) == expected


def test_different_pending_dependencies_are_detected() -> None:
    scenario = Scenario()
    first, other = loaded(scenario.node), loaded(scenario.node)
    assert same_waiting_ops(first, other)
    other.fold.waiting[b"n"] = {(2, 0): None}
    assert not same_waiting_ops(first, other)


def test_different_value_is_a_different_state() -> None:
    scenario, other = Scenario(), Scenario()
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 1))])
    other.node.receive([other.bob.data(put(other.task, "f", 2))])
    first, second = loaded(scenario.node), loaded(other.node)
    second.table.ids.fresh[-1] = first.table.ids[first.table.last]
    second.ledger = first.ledger
    assert difference(first, second) == "the state"
