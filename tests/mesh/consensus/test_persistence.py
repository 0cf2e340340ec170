"""Raft persistence: an idle group that resumes has lost no vote, flushed or not."""

from __future__ import annotations

import pytest

from capability.errors import FormError
from mesh.consensus import Entry, PersistLog, PersistSnapshot, PersistVote, Saved, Snapshot
from mesh.consensus.persistence import SLOTS, GroupStorage

VOTERS = (b"a" * 32, b"b" * 32, b"c" * 32)


def test_persisted_state_is_reloaded() -> None:
    kept, disk = GroupStorage("voting:x"), {}
    entries = tuple(Entry(index, 1, bytes([index])) for index in range(1, 6))
    snapshot = Snapshot(2, 1, VOTERS, b"state")
    for effect in (PersistVote(3, VOTERS[1]), PersistLog(entries), PersistSnapshot(snapshot)):
        for record in kept.records(effect):
            disk[record.key] = record.value
    saved = Saved(term=3, vote=VOTERS[1], snapshot=snapshot, entries=entries[2:])
    # Both before the commit and after a restart.
    assert kept.load(lambda _: None, VOTERS) == saved
    assert GroupStorage("voting:x").load(disk.get, VOTERS) == saved


def test_shorter_log_replaces_a_longer_one() -> None:
    kept = GroupStorage("voting:x")
    kept.records(PersistLog(tuple(Entry(index, 1, b"") for index in range(1, 9))))
    kept.records(PersistLog((Entry(4, 2, b"new"),)))
    found = kept.load(lambda _: None, VOTERS).entries
    assert [(one.index, one.term) for one in found] == [(1, 1), (2, 1), (3, 1), (4, 2)]


def test_log_with_a_gap_is_rejected() -> None:
    kept = GroupStorage("voting:x")
    kept.records(PersistLog((Entry(SLOTS + 1, 1, b""),)))
    with pytest.raises(FormError):
        kept.load(lambda _: None, VOTERS)
