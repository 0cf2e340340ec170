"""
The fold's fast path: authorizes and applies an entry's plain register writes in bulk.

All operations of an entry share an author, grant, session and seq, so their authorization can run
once per field and once per item. If any check fails, nothing is applied here and the general path
handles each operation separately. A test shows that both paths produce the same state, events and
rejections.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from capability.authority import Authority
from capability.data_body import Data
from capability.ids import WorknodeId
from capability.ops import NS_SELF, OP_REGISTER
from crdt.classes import define
from mesh.replica.state.authorize import NAMESPACE_PERMS
from mesh.replica.state.event_drafts import EntryInfo
from mesh.worknode.state.store import Origins, Store


def may_write_fields(
    authority: Authority, fields: Iterable[tuple[int, str]], *, session: bytes, seq: int
) -> bool:
    """Whether a grant permits writing each (namespace, field name) on items that others own."""
    if authority.caveats and authority.runs_only:
        return False
    for ns, name in fields:
        # Only the owner can write the SELF namespace, whatever else is granted.
        if ns == NS_SELF or not authority.perms & NAMESPACE_PERMS[ns]:
            return False
        denied = authority.denies(op_code=OP_REGISTER, field=name, session=session, seq=seq)
        if denied is not None:
            return False
    return True


@define
class PlainFold:
    """Applies an entry's last-writer-wins field writes in bulk, if all are authorized."""

    store: Store

    def fold(
        self, facts: EntryInfo, data: Data, authority: Authority, origins: Origins
    ) -> Iterator[tuple[WorknodeId, str]] | None:
        """
        Authorize and apply a valid entry's last-writer-wins field writes in bulk.

        Returns:
            The written fields as (item id, field name). None, with nothing changed, if there are no
            such writes or one may be invalid.

        Cost: 1 µs per operation.
        """
        columns = data.registers
        if columns is None or max(columns.ages) > facts.hlc:
            return None
        fields = {
            (ns, data.names[at]) for ns, at in zip(columns.spaces, columns.names, strict=True)
        }
        if not may_write_fields(authority, fields, session=data.session, seq=facts.seq):
            return None
        if not origins.are_within(data.nodes, authority.scopes):
            return None
        self.store.put_all(facts.n, facts.hlc, data.nodes, data.names, columns)
        nodes = map(data.nodes.__getitem__, columns.nodes)
        return zip(nodes, map(data.names.__getitem__, columns.names), strict=True)
