"""
The open group: local writes that will become one signed entry.

A group is a maximal run of writes with the same grant and session. Its operations are applied
immediately under a provisional local number, so that the next write sees them. Sealing assigns the
entry's id. Nothing else is applied between opening and sealing.
"""

from __future__ import annotations

from collections.abc import Sequence

from capability.authority import Authority
from capability.data_body import Data, build_data, encode_data
from capability.ids import WorknodeId
from capability.limits import REFS_MAX
from capability.ops import Op, WireDot
from crdt import tree
from crdt.cells import Dot, dot_entry, dot_index
from crdt.classes import define, field
from mesh.core.limits import GROUP_BYTES_MAX, GROUP_OPS_MAX
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import EntryInfo, EventDrafts
from mesh.replica.state.fold import Context


@define
class Group:
    """The already applied operations of an entry that is not signed yet."""

    facts: EntryInfo
    session: bytes
    authority: Authority
    table: EntryTable
    ops: list[Op] = field(factory=list)
    #: The latest entries seen from other authors. They come first among the references.
    heads: tuple[bytes, ...] = ()
    refs: list[bytes] = field(init=False)
    moves: list[tuple[tree.Move[WorknodeId], int, Dot]] = field(factory=list)
    #: (request, created ids) to answer once the entry is durable.
    replies: list[tuple[int, tuple[WorknodeId, ...]]] = field(factory=list)
    sealed_slots: list[int] = field(factory=list)
    size: int = 0
    #: The epoch in which it is encrypted; None in a plain mesh.
    epoch: bytes | None = None
    events: EventDrafts = field(init=False)
    context: Context = field(init=False)
    _ref_at: dict[bytes, int] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.refs = list(self.heads)
        self._ref_at = {head: at for at, head in enumerate(self.heads, 1)}
        self.events = EventDrafts(self.facts, self.session)
        self.context = Context(self.facts, self.session, self.refs, self.authority, [], self.events)

    def fits(self, authority: Authority, session: bytes, writes: int, size: int) -> bool:
        """Whether more writes can join the batch: same grant and session, within size limits."""
        return (
            authority.leaf == self.authority.leaf
            and session == self.session
            and len(self.ops) + writes <= GROUP_OPS_MAX
            and self.size + size <= GROUP_BYTES_MAX
            and len(self.refs) < REFS_MAX // 2
        )

    def cite(self, dots: Sequence[Dot]) -> tuple[WireDot, ...]:
        """Convert local *dots* to their wire form, adding references to other entries as needed."""
        return tuple(sorted((self._reference(dot_entry(at)), dot_index(at)) for at in dots))

    def _reference(self, n: int) -> int:
        if n == self.facts.n:
            return 0
        entry_id = self.table.ids[n]
        at = self._ref_at.get(entry_id)
        if at is None:
            self.refs.append(entry_id)
            at = self._ref_at[entry_id] = len(self.refs)
        return at

    def body(self) -> tuple[bytes, tuple[WorknodeId, ...]]:
        """Return the plain body and the items that it touches."""
        data = self.data()
        return encode_data(data), data.nodes

    def data(self) -> Data:
        return build_data(
            self.ops, session=self.session, refs=tuple(self.refs), nheads=len(self.heads)
        )
