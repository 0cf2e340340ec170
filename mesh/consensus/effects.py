"""What Raft's voters say to each other, and what they want done. All are plain values."""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.consensus.log import Entry, Snapshot


@frozen
class AskVote:
    """
    The sender wants to lead `term`; its log ends with the entry `index` of `log_term`.

    A trial asks only whether there would be a vote (PreVote). Who was handed the leadership by the
    leader itself gets votes in spite of that leader.
    """

    term: int
    index: int
    log_term: int
    is_trial: bool
    is_handed: bool


@frozen
class Vote:
    """The answer; a trial's is of the term that was asked for if granted, else of the voter's."""

    term: int
    is_granted: bool
    is_trial: bool


@frozen
class Append:
    """
    The leader's entries after `index`, which is of `log_term`; none of them, and it is a beat.

    `number` grows, and comes back in the answer: what is answered was said no earlier than that.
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
    The sender's log is the leader's up to `index`.

    Without `is_matching` it is not so where the leader thought; it may be up to `index`, which is
    of `log_term` here.
    """

    term: int
    number: int
    is_matching: bool
    index: int
    log_term: int


@frozen
class Install:
    """A piece of a snapshot, whose `state` is only what stands at `offset`."""

    term: int
    number: int
    snapshot: Snapshot
    offset: int
    is_last: bool


@frozen
class Installed:
    """So many bytes of the snapshot at `index` are here."""

    term: int
    number: int
    index: int
    offset: int


@frozen
class TakeOver:
    """The leader of `term` wants the receiver to lead the next one, now."""

    term: int


RaftMessage = AskVote | Vote | Append | Appended | Install | Installed | TakeOver


@frozen
class KeepVote:
    """Keep both before anything that follows; they take the place of the last ones."""

    term: int
    vote: NodeKey


@frozen
class KeepLog:
    """Keep these; whatever was kept at and above the first one's index is dropped."""

    entries: tuple[Entry, ...]


@frozen
class KeepSnapshot:
    """Keep this in place of the last one; entries up to its index may be dropped."""

    snapshot: Snapshot


@frozen
class Tell:
    """Send it; it may be lost, doubled, late or out of order."""

    to: NodeKey
    message: RaftMessage


@frozen
class Decided:
    """An entry is committed. Each comes once, in order, after the snapshot's index."""

    entry: Entry


@frozen
class Restored:
    """The state machine begins anew from this state."""

    snapshot: Snapshot


Effect = KeepVote | KeepLog | KeepSnapshot | Tell | Decided | Restored
