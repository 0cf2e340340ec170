"""Wire dots, which name operations by the references of an entry, as the dots of this replica."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from capability.entry import LANE_DATA
from capability.ledger import Ledger
from capability.ops import Claim, Op, Register, Release, Result, WireDot
from crdt.cells import Dot, dot
from crdt.classes import frozen
from crdt.codec import Value
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import Facts
from mesh.worknode.task_state import Step


def says_itself(op: Op) -> bool:
    """
    Whether a status only repeats, for nodes of older versions, what a step of its entry says.

    Claims, releases and results write the status that follows beside themselves, and cite
    themselves by it.
    """
    return any(r == 0 for r, _ in op.cites)


@frozen
class Dots:
    """Looks up what operations name."""

    table: EntryTable
    ledger: Ledger

    def named(
        self, dots: Iterable[WireDot], facts: Facts, refs: Sequence[bytes]
    ) -> list[tuple[Dot | None, bytes]]:
        """Each as (local dot if its entry is held, its name everywhere)."""
        found: list[tuple[Dot | None, bytes]] = []
        for r, index in dots:
            if r == 0:
                found.append((dot(facts.n, index), facts.id + index.to_bytes(2, "big")))
                continue
            entry_id = refs[r - 1] if r > 0 else self._own_ancestor(facts, -r)
            n = self.table.number.get(entry_id)
            at = None if n is None else dot(n, index)
            found.append((at, entry_id + index.to_bytes(2, "big")))
        return found

    def _own_ancestor(self, facts: Facts, back: int) -> bytes:
        """
        The id of the author's entry *back* places before this one, on this one's branch.

        Cost: O(1); off the main chain O(its branch).
        """
        lane = self.ledger.lane(facts.author, LANE_DATA)
        assert lane is not None and back < facts.seq
        here, entry_id = facts.seq, facts.id
        while here > facts.seq - back and entry_id in lane.branches:
            here, entry_id = here - 1, lane.branches[entry_id][1]
        return lane.at(facts.seq - back) if here > facts.seq - back else entry_id

    def step(
        self,
        op: Op,
        at: Dot,
        facts: Facts,
        refs: Sequence[bytes],
        *,
        session: bytes,
        may_release: bool,
    ) -> Step:
        """
        An operation as a step on the course of its Worknode.

        Args:
            op: A claim, release or result, or a write of the status.
            at: Its local dot.
            facts: Of its entry.
            refs: Of its entry.
            session: Of its entry.
            may_release: Whether its author may give back what others hold.
        """
        dots, attempt = op.cites, 0
        value: Value
        match op.payload:
            case Claim(attempt, lease_ms):
                dots, value = (), lease_ms
            case Release(kills):
                dots, value = kills, may_release
            case Result(attempt, ok, account):
                dots, value = (), (ok, account)
            case payload:
                assert isinstance(payload, Register), "a word is a write of the status"
                session, value = b"", payload.value
        cites = tuple(name if at is None else at for at, name in self.named(dots, facts, refs))
        return Step(facts.hlc - op.age, at, op.code, session, attempt, value, cites)
