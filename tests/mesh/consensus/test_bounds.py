"""Input validation and limits of a Raft voter; refused input changes nothing."""

from __future__ import annotations

import pytest

from mesh.consensus import Append, Entry, Install, Installed, Snapshot
from mesh.consensus.leader import APPEND_BYTES_MAX, IN_FLIGHT_MAX
from mesh.consensus.log import ENTRY_BYTES, Log
from mesh.consensus.validation import (
    COMMAND_BYTES_MAX,
    LOG_BYTES_MAX,
    STATE_BYTES_MAX,
    UNCOMMITTED_MAX,
)
from mesh.core.errors import BackPressure, ProtocolViolation, StorageError, UsageError
from tests.mesh.consensus.group import A, B, C
from tests.mesh.consensus.single_voter import (
    LATE,
    append,
    entries,
    leader,
    matching,
    sent_by_voter,
    voter,
)


def said(*log: Entry, after: tuple[int, int] = (0, 0)) -> Append:
    return Append(2, 1, *after, log, 0)


@pytest.mark.parametrize(
    "message",
    [
        said(Entry(2, 1, b"")),
        said(Entry(1, 1, b""), Entry(3, 1, b"")),
        said(Entry(1, 3, b"")),
        said(Entry(1, 0, b"")),
        said(Entry(1, 2, b""), Entry(2, 1, b"")),
        Install(2, 1, Snapshot(1, 1, (), b""), 0, True),
        Install(2, 1, Snapshot(1, 1, (A, B), b""), 0, True),
        Install(2, 1, Snapshot(1, 1, (A, B, C), b"x"), STATE_BYTES_MAX, True),
    ],
)
def test_invalid_messages_change_nothing(message: Append | Install) -> None:
    raft = voter(1)
    with pytest.raises(ProtocolViolation):
        raft.handle(B, message, LATE)
    assert (raft.term, raft.leader, raft._log.last) == (1, None, 1)


def test_committed_entries_cannot_be_replaced() -> None:
    raft = voter()
    raft.handle(B, append(1, 1, 1, commit=2), 0)
    with pytest.raises(ProtocolViolation):
        raft.handle(C, append(2, 2, after=(1, 1)), 0)
    assert raft.leader == B and raft.term == 1


def test_command_size_is_limited() -> None:
    raft, _ = leader()
    for size in (0, COMMAND_BYTES_MAX + 1):
        with pytest.raises(UsageError):
            raft.propose(bytes(size), LATE)
    assert raft.propose(bytes(COMMAND_BYTES_MAX), LATE)[0] == 2


def test_unacknowledged_proposals_are_limited() -> None:
    raft, _ = leader()
    for _ in range(UNCOMMITTED_MAX - 1):
        raft.propose(b"x", LATE)
    with pytest.raises(BackPressure):
        raft.propose(b"x", LATE)
    raft.handle(B, matching(1, 2), LATE)
    raft.propose(b"x", LATE)


def test_uncompacted_log_has_a_limit() -> None:
    raft, _ = leader()
    for _ in range(LOG_BYTES_MAX // (COMMAND_BYTES_MAX + ENTRY_BYTES)):
        index, _ = raft.propose(bytes(COMMAND_BYTES_MAX), LATE)
        raft.handle(B, matching(1, index), LATE)
    with pytest.raises(BackPressure):
        raft.propose(b"x", LATE)
    raft.compact(raft.commit, b"state")
    raft.propose(b"x", LATE)


def test_slow_follower_gets_large_batches_with_few_in_flight() -> None:
    raft, _ = leader()
    raft.handle(B, matching(1, 1), LATE)
    raft.handle(C, matching(1, 1), LATE)
    sent = [sent_by_voter(raft.propose(bytes(1000), LATE)[1]) for _ in range(200)]
    assert sum(B in each for each in sent) == IN_FLIGHT_MAX
    effects = raft.handle(B, matching(1, 1 + IN_FLIGHT_MAX), LATE)
    batches = [e.message for e in effects if getattr(e, "to", None) == B]
    sizes = [sum(len(entry.command) for entry in batch.entries) for batch in batches]
    assert APPEND_BYTES_MAX * 0.9 < sizes[0] <= APPEND_BYTES_MAX
    assert sum(len(batch.entries) for batch in batches) == 200 - IN_FLIGHT_MAX


def test_only_committed_entries_can_be_compacted() -> None:
    raft, _ = leader()
    with pytest.raises(UsageError):
        raft.compact(1, b"")
    raft.handle(B, matching(1, 1), LATE)
    with pytest.raises(UsageError):
        raft.compact(1, bytes(STATE_BYTES_MAX + 1))
    assert len(raft.compact(1, b"")) == 1
    assert raft.compact(1, b"") == [], "it is already"


def test_missing_entry_on_disk_is_corruption() -> None:
    first, _, third = entries(1, 1, 1)
    with pytest.raises(StorageError):
        Log(Snapshot(0, 0, (A,), b""), (first, third))


def test_leftovers_of_an_interrupted_snapshot_install_are_ignored() -> None:
    log = Log(Snapshot(0, 0, (A,), b""), (*entries(1, 1), Entry(3, 0, b"")))
    assert log.last == 2
    old = Log(Snapshot(3, 2, (A,), b""), entries(1, 1, 1, 2))
    assert (old.last, old.last_term) == (4, 2)


def test_unexpected_responses_are_ignored() -> None:
    raft, _ = leader()
    assert raft.handle(b"stranger", matching(1, 1), LATE) == []
    assert raft.handle(b"stranger", Installed(1, 1, 1, 5), LATE) == []
    assert raft.handle(B, Installed(1, 1, 7, 5), LATE) == [], "no such snapshot is in flight"


def test_leadership_transfers_only_to_another_voter() -> None:
    raft, _ = leader()
    for node in (A, b"stranger"):
        with pytest.raises(UsageError):
            raft.transfer_leadership(node, LATE)
    assert raft.propose(b"x", LATE)[0] == 2
