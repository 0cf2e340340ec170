"""Raft's messages and effects, all plain values."""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.consensus.log import Entry, Snapshot


@frozen
class RequestVote:
    """
    Raft's RequestVote: the sender wants to lead `term`; its log ends at `index`, `log_term`.

    A trial (PreVote) only asks whether the vote would be granted. A candidate that the leader has
    handed over to gets votes even though that leader is alive.
    """

    term: int
    index: int
    log_term: int
    is_pre_vote: bool
    is_transfer: bool


@frozen
class Vote:
    """Answers `RequestVote`. A granted PreVote has the requested term; others, the voter's."""

    term: int
    is_granted: bool
    is_pre_vote: bool


@frozen
class Append:
    """
    AppendEntries: the leader's entries after `index` in `log_term`. Empty for a heartbeat.

    `number` increases and is echoed in the response, which lets the leader recognize stale ones.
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
    The sender's log matches the leader's up to `index`.

    Without `is_matching`, the logs differ where the leader expected them to match. They may match
    up to `index`, whose entry here is in `log_term`.
    """

    term: int
    number: int
    is_matching: bool
    index: int
    log_term: int


@frozen
class Install:
    """A chunk of a snapshot, whose `state` contains only the bytes at `offset`."""

    term: int
    number: int
    snapshot: Snapshot
    offset: int
    is_last: bool


@frozen
class Installed:
    """The number of bytes received of the snapshot at `index`."""

    term: int
    number: int
    index: int
    offset: int


@frozen
class TimeoutNow:
    """The leader of `term` asks the receiver to start an election immediately."""

    term: int


RaftMessage = RequestVote | Vote | Append | Appended | Install | Installed | TimeoutNow


@frozen
class PersistVote:
    """Persist the term and vote before any later effect, replacing the previous ones."""

    term: int
    vote: NodeKey


@frozen
class PersistLog:
    """Persist these entries, dropping any stored at or after the first one's index."""

    entries: tuple[Entry, ...]


@frozen
class PersistSnapshot:
    """Persist this snapshot in place of the last. Entries up to its index can be dropped."""

    snapshot: Snapshot


@frozen
class SendMessage:
    """Send a message. It may be lost, duplicated, delayed or reordered."""

    to: NodeKey
    message: RaftMessage


@frozen
class Committed:
    """An entry is committed. Each entry after the snapshot is reported once, in order."""

    entry: Entry


@frozen
class Restored:
    """Tells the caller to replace its state machine's state with this snapshot."""

    snapshot: Snapshot


Effect = PersistVote | PersistLog | PersistSnapshot | SendMessage | Committed | Restored
