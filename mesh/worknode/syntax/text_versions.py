"""
Versions of long text fields, so that concurrent edits merge instead of overwriting each other.

An edit writes the register as usual, and a *version* into a hidden multi-value register: the digest
of the new text, followed by the ids of the versions that it was edited from. Several live versions
mean concurrent edits. Only then does a reader fetch their texts and common ancestor from the log.

The merge happens on read, and the next edit stores it. Nodes that wrote merges by themselves would
keep answering each other. A text written without a version, as at an item's creation or with
`--local`, replaces earlier ones like any register value. An import merges with edits, but not with
another import: of those, the register has the one that is the latest in their source.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b
from typing import Final

from capability import ops
from capability.ids import WorknodeId
from capability.values import Value
from crdt.cells import MULTI, Cell, CellKey, DotCell
from crdt.codec import encode
from crdt.text import merge
from mesh.core.writes import SetMulti

_PREFIX: Final = "_text:"
#: A log in the namespace of the text that it is about. A mark has `fields`, and `by` if a person
#: has changed them.
MARKS: Final = "_edits"
#: The fields that merge, each with the cell that holds its live versions.
VERSION_CELLS: Final[Mapping[str, CellKey]] = {
    name: (ops.NS_PLAIN, _PREFIX + name, MULTI)
    for name in ("description", "notes", "design", "acceptance_criteria", "body")
}
_DIGEST_BYTES: Final = 16
#: Ends the version of an import, in the place of a further parent.
_IMPORTED: Final = bytes(_DIGEST_BYTES)
#: Levels of merging several common ancestors with each other. Below them, the first one is used.
_DEPTH_MAX: Final = 4


def _digest(value: Value) -> bytes:
    return blake2b(encode(value), digest_size=_DIGEST_BYTES).digest()


def _parents(version: bytes) -> list[bytes]:
    starts = range(_DIGEST_BYTES, len(version), _DIGEST_BYTES)
    return [version[start : start + _DIGEST_BYTES] for start in starts]


def is_about_edit(operation: ops.Op) -> bool:
    """Return whether *operation* only records the ancestry or the author of another change."""
    payload = operation.payload
    if isinstance(payload, ops.Append):
        return payload.name == MARKS
    return isinstance(payload, ops.MultiValue) and payload.name.startswith(_PREFIX)


def live_versions(cells: Mapping[CellKey, Cell], name: str, stored: Value) -> list[bytes]:
    """
    Return the latest versions of a text field, oldest first; several mean concurrent edits.

    Returns an empty list if the current text, *stored*, was written without version tracking.
    """
    cell = cells.get(VERSION_CELLS[name])
    if not isinstance(cell, DotCell):
        return []
    stamped = sorted(
        (hlc, version) for hlc, version in cell.dots.values() if isinstance(version, bytes)
    )
    versions = list(dict.fromkeys(version for _, version in stamped))
    digest = _digest(stored or None)
    own = [version for version in versions if version.startswith(digest)]
    if any(version.endswith(_IMPORTED) for version in own):
        return [it for it in versions if it in own or not it.endswith(_IMPORTED)]
    return versions if own else []


def new_version(
    node: WorknodeId, name: str, text: Value, cells: Mapping[CellKey, Cell], stored: Value
) -> SetMulti:
    """
    Return the write that records which earlier versions of a text field *text* was edited from.

    Concurrent edits leave several current versions. The new one supersedes them all, like a merge
    commit.
    """
    # A text without a version counts as a version without parents.
    parents = live_versions(cells, name, stored) or [_digest(stored or None)]
    version = _digest(text or None) + b"".join(map(_digest, parents))
    return SetMulti(node, *VERSION_CELLS[name][:2], version)


def imported_version(
    node: WorknodeId, name: str, text: Value, cells: Mapping[CellKey, Cell], stored: Value
) -> SetMulti:
    """Like `new_version`, for a text that has changed in an import's source."""
    write = new_version(node, name, text, cells, stored)
    assert isinstance(write.value, bytes)
    return SetMulti(node, write.ns, write.name, write.value + _IMPORTED)


class TextHistory:
    """The edit history of one text field, rebuilt from the log to merge concurrent edits."""

    def __init__(self, name: str, operations: Iterable[ops.Op]) -> None:
        self._texts = {_digest(None): ""}
        versions: list[bytes] = []
        for operation in operations:
            match operation.payload:
                case ops.Register(ops.NS_PLAIN, field, str(text)) if field == name and text:
                    self._texts[_digest(text)] = text
                case ops.MultiValue(_, field, bytes(version)) if field == VERSION_CELLS[name][1]:
                    versions.append(version)
        self._versions = {_digest(version): version for version in (*self._texts, *versions)}

    def merged(self, versions: Sequence[bytes], depth: int = 0) -> str:
        """Return the three-way merge of concurrent text *versions*, like git's recursive merge."""
        text = self._text(versions[0])
        ancestors = self._ancestors(versions[0])
        for version in versions[1:] if depth < _DEPTH_MAX else ():
            own = self._ancestors(version)
            common = [self._versions[ancestor_id] for ancestor_id in ancestors & own]
            older = {parent for ancestor_id in common for parent in _parents(ancestor_id)}
            bases = sorted(
                ancestor_id for ancestor_id in common if _digest(ancestor_id) not in older
            )
            text = merge(self.merged(bases, depth + 1) if bases else "", text, self._text(version))
            ancestors |= own
        return text

    def _text(self, version: bytes) -> str:
        return self._texts.get(version[:_DIGEST_BYTES], "")

    def _ancestors(self, version: bytes) -> set[bytes]:
        """Return the ids of a text version and of those of its ancestors that this replica has."""
        known: set[bytes] = set()
        waiting = [_digest(version)]
        while waiting:
            current = waiting.pop()
            if current not in known and current in self._versions:
                known.add(current)
                waiting += _parents(self._versions[current])
        return known
