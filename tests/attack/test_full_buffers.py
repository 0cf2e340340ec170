"""Filling a node's pending buffers from many keys delays other authors but loses no entries."""

from __future__ import annotations

from unittest import mock

import pytest

from capability.entry import Entry
from tests.mesh.replica.raw_writer import inc, raw_writer
from tests.mesh.replica.scenario import Scenario

BUFFER_ENTRIES = 20


@pytest.fixture
def scenario() -> Scenario:
    with (
        mock.patch("mesh.replica.admission.DEFERRED_ENTRIES_MAX", BUFFER_ENTRIES),
        mock.patch("mesh.replica.admission.WAITING_ENTRIES_MAX", BUFFER_ENTRIES),
    ):
        return Scenario()


def lane(scenario: Scenario, name: str, *, granted: bool) -> list[Entry]:
    """Return three entries of a new author, with or without a grant that introduces it."""
    by = raw_writer(scenario.mesh, name)
    grant = scenario.root.grant(by)
    if granted:
        scenario.node.receive([grant])
    return [grant, *(by.data(inc(scenario.task, name, 1)) for _ in range(3))]


def test_entries_evicted_by_subkeys_arrive_in_order(scenario: Scenario) -> None:
    """Each key costs a grant, and each has more buffered entries than the honest author."""
    admission = scenario.node.replica.admission
    _, first, *later = lane(scenario, "ann", granted=True)
    scenario.node.receive(later)
    for number in range(3 * BUFFER_ENTRIES):
        scenario.node.receive(lane(scenario, f"sybil {number}", granted=True)[2:])
        assert len(admission.deferred) <= BUFFER_ENTRIES
    assert not any(entry.id in admission.deferred.entries for entry in later)
    # Anti-entropy delivers them in order from the head, which needs no buffer space.
    scenario.node.receive([first, *later])
    assert all(entry.id in scenario.node.replica.table.number for entry in later)


def test_entries_evicted_by_unknown_keys_arrive_with_their_grant(scenario: Scenario) -> None:
    admission = scenario.node.replica.admission
    grant, *entries = lane(scenario, "ann", granted=False)
    scenario.node.receive(entries[:1])
    for number in range(3 * BUFFER_ENTRIES):
        scenario.node.receive(lane(scenario, f"nobody {number}", granted=False)[1:])
        assert len(admission.waiting) <= BUFFER_ENTRIES
    assert entries[0].id not in admission.waiting.entries
    scenario.node.receive([grant, *entries])
    assert all(entry.id in scenario.node.replica.table.number for entry in entries)
