"""
The search index: a summary line and the searchable text of each Worknode.

It follows the store, so a query costs only what has changed since the last one. It matches
substrings in any language, and ranks matches in titles first.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN
from capability.values import TAG_PAIRS, Value
from crdt.cells import LOG, REGISTER, SET, DotCell
from crdt.classes import define, field, frozen
from mesh.worknode.fuzzy_match import unaccented
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import safe_name, short_id, title_of
from mesh.worknode.reading import FieldReader, Readable, read_fields
from mesh.worknode.redaction import redacted
from mesh.worknode.store import Store
from mesh.worknode.task_state import ENDED
from mesh.worknode.text import Json, id_text, to_json
from mesh.worknode.view import Views, kind_of, status_of

#: The most words of a query that are matched separately.
WORDS_MAX: Final = 32
#: Fields that have their own column in a list.
_ELSEWHERE: Final = frozenset({"title", "status"})


@frozen
class Line:
    """The columns of a Worknode in a list."""

    kind: str
    title: str
    status: Json
    priority: Json
    #: The timestamp of the last change.
    changed: int


@define(eq=False)
class SearchIndex:
    """The index of one store."""

    store: Store
    _lines: dict[WorknodeId, Line] = field(factory=dict, repr=False)
    #: The title and, from the second line on, all other text, without accents.
    _texts: dict[WorknodeId, str] = field(factory=dict, repr=False)
    _changed: set[WorknodeId] = field(init=False, repr=False)
    #: How often the index was cleared, and that count when it was last complete.
    _clears: int = 0
    _whole: int = -1

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()

    def line(self, replica: Readable, node: WorknodeId, kinds: KindRegistry) -> Line:
        """Return the current line of *node*. Cost: a third of a view, and nothing once cached."""
        self._look_at_kinds()
        known = self._lines.get(node)
        has_waiting = replica.pending.touches(node)
        if known is None or has_waiting or node in self._changed:
            reader = read_fields(replica, node)
            known = _line(replica, node, reader, kinds)
            text = "\n".join((known.title, *texts(reader)))
            self._texts[node] = unaccented(redacted(replica, text))
            self._changed.discard(node)
            # A pending write can be dropped without a change of the store.
            if has_waiting:
                self._lines.pop(node, None)
            else:
                self._lines[node] = known
        return known

    def _look_at_kinds(self) -> None:
        """Clear the index if the root has changed, since kinds define the default statuses."""
        if self.store.root in self._changed:
            self._lines.clear()
            self._changed.discard(self.store.root)
            self._clears += 1

    def refresh(self, replica: Readable) -> Iterator[None]:
        """Index what is missing or has changed, yielding after each Worknode."""
        self._look_at_kinds()
        kinds, clears = KindRegistry.from_store(self.store), self._clears
        if self._whole == clears:
            due = set(self._changed)
        else:
            missing = self.store.worknodes.keys() - self._lines.keys()
            due = missing | (self._changed & self._lines.keys())
        for node in (*due, *replica.pending.nodes()):
            self.line(replica, node, kinds)
            yield
        self._whole = clears

    def search(self, text: str) -> list[WorknodeId]:
        """
        Return the Worknodes that contain *text*, best first, and then those with all of its words.

        Call `refresh` first. The result may include archived Worknodes.
        """
        wanted = unaccented(text)
        words = sorted(wanted.split(), key=len, reverse=True)[:WORDS_MAX] or [wanted]
        found = [node for node, text in self._texts.items() if words[0] in text]
        for word in words[1:]:
            found = [node for node in found if word in self._texts[node]]
        ranked = []
        for node in found:
            line, text = self._lines.get(node), self._texts[node]
            name = text.partition("\n")[0]
            rank = _place(wanted, name) if wanted in name else 4 if wanted in text else 5
            is_ended, changed = (line.status in ENDED, line.changed) if line else (False, 0)
            ranked.append((rank, is_ended, -changed, node))
        return [node for _, _, _, node in sorted(ranked)]


def brief(views: Views, node: WorknodeId, line: Line) -> dict[str, Json]:
    """Return the keys of a view that a list displays."""
    short = short_id(views.replica, node)
    return {
        "id": id_text(node),
        "short": short,
        "kind": line.kind,
        "title": line.title,
        "status": line.status,
        "priority": line.priority,
        "path": views.place(node, safe_name(line.title) or short).path,
    }


def _place(wanted: str, name: str) -> int:
    """Rank how closely *wanted* matches the title that contains it; lower is better."""
    if wanted == name:
        return 0
    if name.startswith(wanted):
        return 1
    return 2 if f" {wanted}" in name else 3


def _line(replica: Readable, node: WorknodeId, reader: FieldReader, kinds: KindRegistry) -> Line:
    name = kind_of(replica.store, node)
    kind = kinds.get(name)
    record = replica.store.worknodes.get(node)
    priority = kind.field("priority")
    return Line(
        kind=name,
        title=title_of(replica, node, reader),
        status=status_of(reader, kind),
        priority=None if priority is None else to_json(reader.register(*priority.cell[:2])),
        changed=record.updated[0] if record is not None else 0,
    )


def texts(reader: FieldReader) -> Iterator[str]:
    """Yield all text that users wrote in a Worknode, except its title."""
    for ns, name, type_code in reader.cell_keys():
        if ns not in {NS_PLAIN, NS_COMMENT} or name in _ELSEWHERE or name.startswith("_"):
            continue
        values: list[Value] = []
        if type_code == REGISTER:
            values = [reader.register(ns, name)]
        elif type_code == SET:
            values = reader.members(ns, name, type_code)
        elif type_code == LOG and isinstance(cell := reader.cells.get((ns, name, LOG)), DotCell):
            values = [said for _, value in cell.dots.values() for said in _said(value)]
        yield from (value for value in values if isinstance(value, str))


def _said(record: Value) -> Iterator[Value]:
    if isinstance(record, tuple) and record[0] == TAG_PAIRS:
        yield from (pair[1] for pair in record[1:] if isinstance(pair, tuple) and pair[0] == "text")
    else:
        yield record
