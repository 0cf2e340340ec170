"""
The machines that have a share of the backlog: those that have claimed a task lately.

The claims are read from the log, so both sides of a partition find the same machines, even after a
restart.
"""

from __future__ import annotations

from typing import Final

from capability.data_body import parse_op
from capability.entry import LANE_DATA
from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_CLAIM
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.inputs import Now
from mesh.replica.replica import Replica
from mesh.replica.rights import may_read
from mesh.replica.transient import current_members, is_ephemeral
from mesh.swarm.heartbeats import Beats
from mesh.swarm.selection import AWAY_BEATS
from mesh.swarm.shares import Shares

#: A machine keeps its share for this long after its last claim. A guess: a week's journey.
SHARE_MS: Final = 7 * 86_400_000
#: A machine that has just become unreachable may begin to work, so it has a share for this long
#: even without a recent claim. A guess.
_JUST_LOST_S: Final = 3_600.0
#: How many of a machine's latest entries are searched for a claim. A guess.
_ENTRIES_MAX: Final = 1_024
#: How long the list of members is cached. Listing costs O(grants), too much for each claim of a
#: burst.
_LISTED_MS: Final = 1_000


@define(eq=False)
class Claimants:
    """One node's cache of when each member last claimed a task."""

    #: By member: how much of its lane has been read, and the wall time of its last claim.
    _read: dict[NodeKey, tuple[int, int]] = field(factory=dict)
    _members: list[NodeKey] = field(factory=list)
    _listed_ms: int | None = None

    def shares(self, replica: Replica, beats: Beats, now: Now) -> Shares | None:
        """Return the shares; None while every machine that has one can be reached."""
        if self._listed_ms is None or not 0 <= now.mono_ms - self._listed_ms < _LISTED_MS:
            members = current_members(replica, ())
            self._members = [key for key in members if not is_ephemeral(replica, key)]
            self._listed_ms = now.mono_ms

        def has_share(member: NodeKey) -> bool:
            return now.wall_ms - self.claimed_ms(replica, member) < SHARE_MS

        near = []
        absent = []
        for member in self._members:
            silent_s = beats.last_heard_s(member, now)
            beat = beats.last_beat(member)
            away_ms = AWAY_BEATS * max(beats.beat_ms, beat.beat_ms if beat else 0)
            if beats.is_cut_off(member, now) and has_share(member):
                # The member has lost its link, so count it as absent now. If this node waited for
                # missed heartbeats, both sides would run the same tasks meanwhile.
                absent.append(member)
            elif silent_s is not None and 1_000 * silent_s <= away_ms:
                near.append(member)
            elif (silent_s is not None and silent_s < _JUST_LOST_S) or has_share(member):
                absent.append(member)
        if not absent:
            return None
        present = tuple(filter(has_share, near))

        def among_readers(task: WorknodeId) -> Shares:
            def is_reader(member: NodeKey) -> bool:
                return may_read(replica, member, task, now.wall_ms)

            readers = tuple(filter(is_reader, present))
            return Shares(readers or (replica.author,), tuple(filter(is_reader, absent)))

        narrowing = among_readers if replica.entry_store.ledger.links.has_restricted else None
        return Shares(present or (replica.author,), tuple(absent), narrowing)

    def claimed_ms(self, replica: Replica, member: NodeKey) -> int:
        """Return when a member last claimed a task. Cost: O(its new entries since then)."""
        entries = replica.entry_store
        lane = entries.ledger.lane(member, LANE_DATA)
        known, claimed_ms = self._read.get(member, (0, -SHARE_MS))
        if lane is None or entries.is_behind:
            return claimed_ms
        for seq in range(len(lane), known, -1)[:_ENTRIES_MAX]:
            number = replica.table.number.get(lane.at(seq))
            data = entries.data_at(number) if number else None
            operations = (parse_op(data, index) for index in range(len(data.ops))) if data else ()
            if any(it is not None and it.code == OP_CLAIM for it in operations):
                claimed_ms = milliseconds(lane.facts(seq)[0])
                break
        self._read[member] = len(lane), claimed_ms
        return claimed_ms
