"""
Identity of rows that have no id: which of them did an earlier import create?

A reader keys such a row by its title, numbered if the title repeats. The numbers shift when rows
are added or removed, so the keys are provisional. Here each row is matched with a stored item by
title, parent and content, and takes over that item's key.
"""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from attrs import evolve

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN, NS_WORK
from capability.values import Value
from crdt.classes import define, field, frozen
from mesh.features.imports.hierarchy import PARENT
from mesh.features.imports.items import TitleKeys, title_key
from mesh.features.imports.records import Issue
from mesh.features.imports.source_digests import SourceDigests, stored_digests
from mesh.worknode.items.compose import shared_key
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.reading import Readable, read_fields

_NUMBERED: Final = re.compile(r" \(\d+\)$")
#: Fields that change as work proceeds, and so are of little use for identifying a row.
_PROGRESS: Final = frozenset({"status", "source_status", "progress", "closed_at", "updated_at"})


@frozen
class Fingerprint:
    """
    What is compared to recognize a record that was imported before.

    That is its key, its title and the hashes of its fields.
    """

    key: str
    kind: str
    title: str
    #: A number that the author gave it, such as spec-kit's `T012`.
    reference: str
    is_completed: bool
    digests: SourceDigests

    def content(self, ignored: frozenset[str] = frozenset()) -> Hashable:
        """
        Return hashes of an imported record's field values, to recognize it in a later import.

        The id that it has in the imported file is left out, as are the fields in *ignored*.
        """
        registers = self.digests.registers.items()
        digests = (pair for pair in registers if pair[0] != "source_id" and pair[0] not in ignored)
        return frozenset(digests), frozenset(self.digests.sets.get(name) for name in _SETS)


_SETS: Final = ("labels", "assignees")
#: Gives equal values for a row and its item, or None if it does not apply.
_Rule = Callable[[Fingerprint], Hashable | None]
#: Rules for rows that have stayed under their parent, strictest first.
_IN_PLACE: Final[tuple[_Rule, ...]] = (
    lambda item: (item.digests.parent, item.content()),
    lambda item: (item.digests.parent, item.content(_PROGRESS)),
    lambda item: (item.digests.parent, item.digests.registers.get("title")),
)
#: Rules for rows that were moved, renumbered, reworded or changed in case.
_CHANGED: Final[tuple[_Rule, ...]] = (
    lambda item: item.digests.registers.get("title"),
    lambda item: item.title.replace(item.reference, "", 1) if item.reference else None,
    lambda item: item.reference or None,
    lambda item: item.key if item.key == title_key(item.title) else None,
)


def is_keyed_by_title(issue: Issue) -> bool:
    """Whether a record has no id in the imported file, and so is identified by its title."""
    return title_key(str(issue.registers["title"])) in {issue.id, _NUMBERED.sub("", issue.id)}


def imported_into(replica: Readable, folder: WorknodeId) -> list[WorknodeId]:
    """Return the items that imports created in *folder*, even if moved since. Cost: O(items)."""
    store = replica.store
    created = (item for item, origin in store.origins.items() if origin.parent == folder)
    return list(filter(store.exists, created))


def stored_fingerprints(replica: Readable, folder: WorknodeId) -> Iterator[Fingerprint]:
    """Yield the title, key and field hashes of each item imported earlier into *folder*."""
    for item in imported_into(replica, folder):
        reader = read_fields(replica, item)
        digests = stored_digests(replica, item)
        key = _text(reader.register(NS_PLAIN, "source_id"))
        if digests and key and item == worknode_id(folder, CLASS_SHARED, shared_key(key)):
            yield Fingerprint(
                key,
                kind_of(replica.store, item),
                _text(reader.register(NS_PLAIN, "title")),
                _text(reader.register(NS_PLAIN, "external_ref")),
                reader.register(NS_WORK, "status") == "completed",
                digests[0],
            )


def title_id(folder: WorknodeId, title: str) -> WorknodeId:
    """Return the id that a row with this title gets if it matches no stored item."""
    return worknode_id(folder, CLASS_SHARED, shared_key(title_key(title)))


def spent_imports(
    replica: Readable, gone: Iterable[WorknodeId]
) -> Generator[None, None, set[WorknodeId]]:
    """
    Return the keys that keep imports from creating the items *gone* again, whatever their kind.

    A reworded row has kept its first key. Once its item is gone, only its title identifies it.
    """
    store = replica.store
    found = set()
    for item in store.in_page_order(gone):
        if store.origins[item].key_class == CLASS_SHARED and stored_digests(replica, item):
            found.add(item)
            title = _text(read_fields(replica, item).register(NS_PLAIN, "title"))
            alias = title_id(store.origins[item].parent, title) if title.strip() else item
            if alias not in store.origins:
                found.add(alias)
        yield
    return found


def _text(value: Value) -> str:
    return value if isinstance(value, str) else ""


def with_stored_keys(issues: Sequence[Issue], stored: Sequence[Fingerprint]) -> list[Issue]:
    """
    Give each record without an id the key of its match from an earlier import.

    A record without a match gets an unused key. This keeps a repeated import from creating
    duplicates.
    """
    rows = {issue.id: _fingerprint(issue) for issue in issues if is_keyed_by_title(issue)}
    fixed = {issue.id for issue in issues} - rows.keys()
    # By length first, so that "x (2)" comes before "x (10)".
    candidates = sorted(stored, key=lambda item: (len(item.key), item.key))
    matcher = _Matcher(rows, [item for item in candidates if item.key not in fixed])
    levels = _levels(rows)
    # A lenient rule must not take an item that a deeper row matches in place.
    for rules in (_IN_PLACE, _IN_PLACE + _CHANGED):
        for level in levels:
            for rule in rules:
                matcher.apply(rule, level)
    unused = TitleKeys(fixed | {item.key for item in stored})
    keys = {
        key: matcher.matches[key].key if key in matcher.matches else unused.next(row.title)
        for key, row in rows.items()
    }
    return [_rekeyed(issue, keys, matcher.warnings.get(issue.id)) for issue in issues]


def _fingerprint(issue: Issue) -> Fingerprint:
    registers = issue.registers
    parent = next((link.target for link in issue.links if link.type == PARENT), "")
    return Fingerprint(
        issue.id,
        issue.kind,
        _text(registers["title"]),
        _text(registers.get("external_ref")),
        registers.get("status") == "completed",
        SourceDigests.of(None, registers, issue.sets, parent),
    )


def _levels(rows: Mapping[str, Fingerprint]) -> list[list[str]]:
    """
    Group the ids of records to import by tree depth, so that parents are matched first.

    Records whose parents form a cycle come last.
    """
    children = defaultdict(list)
    for key, row in rows.items():
        children[row.digests.parent if row.digests.parent in rows else ""].append(key)
    levels = []
    level = children.pop("", [])
    while level:
        levels.append(level)
        level = [child for key in level for child in children.pop(key, ())]
    return [*levels, [key for keys in children.values() for key in keys]]


@define
class _Matcher:
    rows: Mapping[str, Fingerprint]
    stored: Sequence[Fingerprint]
    matches: dict[str, Fingerprint] = field(factory=dict)
    #: Warnings for open rows that only loosely match a completed item.
    warnings: dict[str, str] = field(factory=dict)
    _used: set[str] = field(factory=set)
    _indexes: dict[_Rule, dict[Hashable, deque[Fingerprint]]] = field(factory=dict)

    def apply(self, rule: _Rule, keys: Sequence[str]) -> None:
        """Pair each unmatched row in *keys* with a previously imported item equal under *rule*."""
        for key in keys:
            row = None if key in self.matches else self._with_stored_parent(self.rows[key])
            if row is None or (value := rule(row)) is None:
                continue
            queue = self._index(rule).get((row.kind, value), deque())
            while queue and queue[0].key in self._used:
                queue.popleft()
            if not queue:
                continue
            item = self.matches[key] = queue.popleft()
            self._used.add(item.key)
            if rule in _CHANGED and item.is_completed and not row.is_completed:
                self.warnings[key] = (
                    f"treated as the moved or edited {item.title!r:.80}, which is completed"
                )

    def _with_stored_parent(self, row: Fingerprint) -> Fingerprint:
        parent = row.digests.parent
        if parent not in self.rows:
            return row
        # An unmatched parent's provisional key may be another item's stored key.
        stored = self.matches[parent].key if parent in self.matches else "\0"
        return evolve(row, digests=evolve(row.digests, parent=stored))

    def _index(self, rule: _Rule) -> dict[Hashable, deque[Fingerprint]]:
        if rule not in self._indexes:
            index = self._indexes[rule] = {}
            for item in self.stored:
                index.setdefault((item.kind, rule(item)), deque()).append(item)
        return self._indexes[rule]


def _rekeyed(issue: Issue, keys: Mapping[str, str], warning: str | None) -> Issue:
    key = keys.get(issue.id, issue.id)
    registers = issue.registers
    if registers.get("source_id") == issue.id:
        registers = {**registers, "source_id": key}
    return evolve(
        issue,
        id=key,
        registers=registers,
        links=tuple(
            evolve(link, owner=key, target=keys.get(link.target, link.target))
            for link in issue.links
        ),
        warnings=(*issue.warnings, warning) if warning else issue.warnings,
    )
