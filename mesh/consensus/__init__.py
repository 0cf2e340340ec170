"""
Majority decisions by a named group of voters, for exclusive tasks and consensus fields.

Most of the mesh needs no coordination. Where two concurrent winners are unacceptable, a group runs
Raft (`raft`, `election`, `leader`, `log`) over a small state machine: task holders (`holdings`) and
compare-and-set fields (`registers`).

Each voter signs the outcome of a decision (`group`). A majority of signatures forms a quorum
certificate, called a permit, which the requester writes to the ordinary log, so any replica can
verify it without asking the voters. `voting` connects groups and requests to the engine. A *lot* is
the key by which the voters identify a task or field. A decision's *index* is its position in the
group's Raft log, which is separate from the mesh's log.

`state` combines the holders and the fields into that state machine. `effects` has Raft's own
messages and effects, and `validation` rejects malformed messages and proposals. `messages` has what
voters and requesters send each other, `persistence` what a voter stores, and `codec` the encoding
of both. `errors` has a voter's refusals.
"""

from mesh.consensus.effects import (
    Append,
    Appended,
    Committed,
    Effect,
    Install,
    Installed,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    RaftMessage,
    RequestVote,
    Restored,
    SendMessage,
    TimeoutNow,
    Vote,
)
from mesh.consensus.errors import NotLeader
from mesh.consensus.log import Entry, Saved, Snapshot
from mesh.consensus.raft import Raft

__all__ = [
    "Append",
    "Appended",
    "Committed",
    "Effect",
    "Entry",
    "Install",
    "Installed",
    "NotLeader",
    "PersistLog",
    "PersistSnapshot",
    "PersistVote",
    "Raft",
    "RaftMessage",
    "RequestVote",
    "Restored",
    "Saved",
    "SendMessage",
    "Snapshot",
    "TimeoutNow",
    "Vote",
]
