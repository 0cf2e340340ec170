"""What a voter refuses, from whom, and that nothing has changed then."""

from __future__ import annotations

import pytest

from mesh.consensus import Append, Entry, Install, Installed, Snapshot
from mesh.consensus.leader import APPEND_BYTES_MAX, FLIGHTS_MAX
from mesh.consensus.log import ENTRY_BYTES, Log
from mesh.consensus.validation import (
    COMMAND_BYTES_MAX,
    LOG_BYTES_MAX,
    STATE_BYTES_MAX,
    UNDECIDED_MAX,
)
from mesh.core.errors import BackPressure, ProtocolViolation, StorageError, UsageError
from tests.mesh.consensus.alone import (
    LATE,
    append,
    entries,
    leader,
    matching,
    told,
    voter,
)
from tests.mesh.consensus.group import A, B, C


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
def test_what_no_voter_says_changes_nothing(message: Append | Install) -> None:
    raft = voter(1)
    with pytest.raises(ProtocolViolation):
        raft.handle(B, message, LATE)
    assert (raft.term, raft.leader, raft._log.last) == (1, None, 1)


def test_what_is_decided_cannot_be_replaced() -> None:
    raft = voter()
    raft.handle(B, append(1, 1, 1, commit=2), 0)
    with pytest.raises(ProtocolViolation):
        raft.handle(C, append(2, 2, after=(1, 1)), 0)
    assert raft.leader == B and raft.term == 1


def test_commands_have_a_size() -> None:
    raft, _ = leader()
    for size in (0, COMMAND_BYTES_MAX + 1):
        with pytest.raises(UsageError):
            raft.propose(bytes(size), LATE)
    assert raft.propose(bytes(COMMAND_BYTES_MAX), LATE)[0] == 2


def test_a_leader_without_answers_takes_so_many_proposals() -> None:
    raft, _ = leader()
    for _ in range(UNDECIDED_MAX - 1):
        raft.propose(b"x", LATE)
    with pytest.raises(BackPressure):
        raft.propose(b"x", LATE)
    raft.handle(B, matching(1, 2), LATE)
    raft.propose(b"x", LATE)


def test_a_log_that_nobody_compacts_is_full_one_day() -> None:
    raft, _ = leader()
    for _ in range(LOG_BYTES_MAX // (COMMAND_BYTES_MAX + ENTRY_BYTES)):
        index, _ = raft.propose(bytes(COMMAND_BYTES_MAX), LATE)
        raft.handle(B, matching(1, index), LATE)
    with pytest.raises(BackPressure):
        raft.propose(b"x", LATE)
    raft.compact(raft.commit, b"state")
    raft.propose(b"x", LATE)


def test_a_slow_follower_is_told_in_large_pieces_and_few_at_once() -> None:
    raft, _ = leader()
    raft.handle(B, matching(1, 1), LATE)
    raft.handle(C, matching(1, 1), LATE)
    sent = [told(raft.propose(bytes(1000), LATE)[1]) for _ in range(200)]
    assert sum(B in each for each in sent) == FLIGHTS_MAX
    effects = raft.handle(B, matching(1, 1 + FLIGHTS_MAX), LATE)
    batches = [e.message for e in effects if getattr(e, "to", None) == B]
    sizes = [sum(len(entry.command) for entry in batch.entries) for batch in batches]
    assert APPEND_BYTES_MAX * 0.9 < sizes[0] <= APPEND_BYTES_MAX
    assert sum(len(batch.entries) for batch in batches) == 200 - FLIGHTS_MAX


def test_only_what_is_decided_can_be_compacted() -> None:
    raft, _ = leader()
    with pytest.raises(UsageError):
        raft.compact(1, b"")
    raft.handle(B, matching(1, 1), LATE)
    with pytest.raises(UsageError):
        raft.compact(1, bytes(STATE_BYTES_MAX + 1))
    assert len(raft.compact(1, b"")) == 1
    assert raft.compact(1, b"") == [], "it is already"


def test_a_disk_that_lacks_an_entry_is_damaged() -> None:
    first, _, third = entries(1, 1, 1)
    with pytest.raises(StorageError):
        Log(Snapshot(0, 0, (A,), b""), (first, third))


def test_what_a_stopped_installation_left_behind_is_not_taken_up() -> None:
    log = Log(Snapshot(0, 0, (A,), b""), (*entries(1, 1), Entry(3, 0, b"")))
    assert log.last == 2
    old = Log(Snapshot(3, 2, (A,), b""), entries(1, 1, 1, 2))
    assert (old.last, old.last_term) == (4, 2)


def test_what_comes_from_who_is_told_nothing_has_no_effect() -> None:
    raft, _ = leader()
    assert raft.handle(b"stranger", matching(1, 1), LATE) == []
    assert raft.handle(b"stranger", Installed(1, 1, 1, 5), LATE) == []
    assert raft.handle(B, Installed(1, 1, 7, 5), LATE) == [], "no such snapshot is on its way"


def test_only_another_voter_can_be_handed_the_leadership() -> None:
    raft, _ = leader()
    for node in (A, b"stranger"):
        with pytest.raises(UsageError):
            raft.hand_over(node, LATE)
    assert raft.propose(b"x", LATE)[0] == 2
