"""Raft's messages and effects, all plain values."""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.consensus.log import Entry, Snapshot


@frozen
class RequestVote:
    """
    Raft's RequestVote: the sender wants to lead `term`; its log ends at `index`, `log_term`.

    A PreVote only asks whether the vote would be granted. With `is_transfer`, the leader has handed
    over to this candidate, so it gets votes even though that leader is alive.
    """

    term: int
    index: int
    log_term: int
    is_pre_vote: bool
    is_transfer: bool


@frozen
class Vote:
    """
    The response to Raft's RequestVote.

    `term` is the voter's own term, except that a granted PreVote echoes the requested one.
    """

    term: int
    is_granted: bool
    is_pre_vote: bool


@frozen
class Append:
    """
    Raft's AppendEntries: the leader's log entries after `index`; none for a heartbeat.

    `log_term` is the term of the entry at `index`. `number` increases and is echoed in the
    response, which lets the leader recognize stale responses.
    """

    term: int
    number: int
    index: int
    log_term: int
    entries: tuple[Entry, ...]
    commit: int


@frozen
class Appended:
    """
    The response to Raft's AppendEntries: how far the follower's log matches the leader's.

    With `is_matching`, the logs agree up to `index`. Without it, they differ where the leader
    expected them to match; they may agree up to `index`, whose entry on the follower has
    `log_term`.
    """

    term: int
    number: int
    is_matching: bool
    index: int
    log_term: int


@frozen
class Install:
    """Raft's InstallSnapshot: one chunk of a snapshot, with the state's bytes from `offset` on."""

    term: int
    number: int
    snapshot: Snapshot
    offset: int
    is_last: bool


@frozen
class Installed:
    """The response to Raft's InstallSnapshot: how many bytes of the snapshot have arrived."""

    term: int
    number: int
    index: int
    offset: int


@frozen
class TimeoutNow:
    """Raft's leadership transfer: the leader asks the receiver to start an election at once."""

    term: int


RaftMessage = RequestVote | Vote | Append | Appended | Install | Installed | TimeoutNow


@frozen
class PersistVote:
    """An instruction to store Raft's current term and vote on disk before doing anything else."""

    term: int
    vote: NodeKey


@frozen
class PersistLog:
    """An instruction to store Raft log entries on disk, replacing any from their first index on."""

    entries: tuple[Entry, ...]


@frozen
class PersistSnapshot:
    """An instruction to store a new Raft snapshot. Log entries up to its index can be dropped."""

    snapshot: Snapshot


@frozen
class SendMessage:
    """An instruction to send a Raft message. It may be lost, duplicated, delayed or reordered."""

    to: NodeKey
    message: RaftMessage


@frozen
class Committed:
    """A notice that a Raft entry is committed; one per entry after the snapshot, in order."""

    entry: Entry


@frozen
class Restored:
    """An instruction to replace the Raft state machine's state with this snapshot."""

    snapshot: Snapshot


Effect = PersistVote | PersistLog | PersistSnapshot | SendMessage | Committed | Restored
