"""
The plan of an import of a tracker's JSON lines: which writes bring the mesh up to the file.

Every issue is born under one import root with its source id as shared key, so that two imports,
also on two nodes at once, make one Worknode; its place in the hierarchy is a move. A field is
written when the source has changed it since the last import (`source_digests`), and with
the source's own time: of two exports that are imported apart the newer one stands. The plan reads a
replica and writes nothing: the caller submits one batch after the other.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from capability.values import Value
from crdt.cells import SET
from crdt.classes import define, field, frozen
from crdt.codec import encode
from crdt.hlc import milliseconds
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.features.imports.batches import BATCH_BYTES_MAX, BATCH_WRITES_MAX, Batch, Batcher
from mesh.features.imports.hierarchy import TEXT_LINKS, Hierarchy, newest
from mesh.features.imports.records import Issue, Remark, read_lines
from mesh.features.imports.report import Report
from mesh.features.imports.source_digests import SHADOW, SHADOW_PARENT, Shadow, mark, shadows
from mesh.worknode.compose import shared_key
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.names import is_archived
from mesh.worknode.reading import Readable, log, look, members, register
from mesh.worknode.text import node_value
from mesh.worknode.view import comment_key

#: After so many issues others get their turn, as in `mesh.features.tree.handlers`.
_TURN_ISSUES: Final = 50

#: Written anew with each later state of an issue, changed or not: an export from between two equal
#: states, imported on another machine, would stand else.
_STATE: Final = frozenset({"status", "source_status", "priority", "closed_at", "close_reason"})

ROOT_KIND: Final = "folder"


@frozen
class Source:
    """Where issues come from: the key and the title of the folder in which they are born."""

    key: bytes
    title: str
    #: Its ids name parents (`P.1` is a child of `P`), and `updated_at` dates what it says.
    is_tracker: bool = False


BEADS: Final = Source(b"beads", "beads import", is_tracker=True)


@define
class ImportPlan:
    """
    The batches of one import, in order, and its report.

    The caller applies each batch before it asks for the next: later ones look at what is there.
    """

    replica: Readable
    registry: KindRegistry
    under: WorknodeId
    hierarchy: Hierarchy
    report: Report
    source: Source = BEADS
    #: Issues that were looked at so far: each twice, for its fields and for its place.
    looked_at: int = field(default=0, init=False)
    _spaces: dict[str, dict[str, int]] = field(factory=dict, init=False)
    _created: set[str] = field(factory=set, init=False)
    _changed: set[str] = field(factory=set, init=False)
    #: Of issues that were imported on machines apart: parents that older exports gave them.
    _apart: dict[str, set[str]] = field(factory=dict, init=False)
    #: Issues of which this file says something older than what was imported before.
    _stale: set[str] = field(factory=set, init=False)

    def _space(self, issue: Issue, name: str) -> int:
        """The namespace of a field, by the kind of the issue."""
        spaces = self._spaces.get(issue.kind)
        if spaces is None:
            kind = self.registry.get(issue.kind)
            spaces = self._spaces[issue.kind] = {known.name: known.ns for known in kind.fields}
        return spaces.get(name, NS_PLAIN)

    def node(self, source_id: str) -> WorknodeId:
        """The Worknode of an issue, whether or not it exists yet."""
        return worknode_id(self.report.root, CLASS_SHARED, shared_key(source_id))

    def batches(self) -> Iterator[Batch]:
        """All batches of `steps`."""
        return (batch for batch in self.steps() if batch)

    def steps(self) -> Iterator[Batch]:
        """
        All batches: first issues with their fields and links, then the moves.

        Moves come second, since a parent may stand after its children in the file, and from the
        top down, so that an issue may become a child of what was below it. An empty one comes
        after so many issues, for others to have their turn: most may be as they were.
        """
        batcher = Batcher()
        if not self.replica.store.exists(self.report.root):
            yield from batcher.put(self._home())
        for number, issue in enumerate(self.hierarchy.issues.values(), 1):
            self.looked_at += 1
            yield from batcher.put(self._fields(issue))
            if number % _TURN_ISSUES == 0:
                yield ()
        yield from batcher.flush()
        for number, source_id in enumerate(self.hierarchy.top_down(), 1):
            self.looked_at += 1
            if number % _TURN_ISSUES == 0:
                yield ()
            if self._is_above_target(source_id):
                # Maybe only until the moves so far are applied.
                yield from batcher.flush()
            yield from batcher.put(self._place(source_id))
        yield from batcher.flush()
        yield from self._absent()
        self._count()

    def preview(self) -> Iterator[None]:
        """What `steps` would do, for the report alone; a pause comes after so many issues."""
        for number, issue in enumerate(self.hierarchy.issues.values(), 1):
            self._fields(issue)
            if issue.id not in self._created:
                self._place(issue.id)
            if number % _TURN_ISSUES == 0:
                yield
        self._count()

    def _home(self) -> list[Write]:
        return [
            Create(self.under, ROOT_KIND, shared_key=self.source.key),
            SetRegister(self.report.root, NS_PLAIN, "title", self.source.title),
        ]

    def _absent(self) -> Iterator[Batch]:
        """Find what an earlier import of this tracker brought in, and has left its file."""
        store, root = self.replica.store, self.report.root
        here = {self.node(source_id) for source_id in self.hierarchy.issues}
        projects = set(map(_project, self.hierarchy.issues))
        born = [item_id for item_id, birth in store.births.items() if birth.parent == root]
        for number, item_id in enumerate(born, 1):
            if number % _TURN_ISSUES == 0:
                yield ()
            if item_id in here or not store.exists(item_id) or is_archived(store, item_id):
                continue
            source_id = register(self.replica, item_id, NS_PLAIN, "source_id")
            if isinstance(source_id, str) and _project(source_id) in projects:
                self.report.absent.append(source_id)

    def _count(self) -> None:
        report, issues = self.report, len(self.hierarchy.issues)
        report.created, report.updated = len(self._created), len(self._changed)
        report.unchanged = issues - report.created - report.updated

    # -- fields ---------------------------------------------------------------------------------

    def _fields(self, issue: Issue) -> list[Write]:
        item_id = self.node(issue.id)
        writes: list[Write] = []
        is_new = not self.replica.store.exists(item_id)
        if is_new:
            version = self.registry.get(issue.kind).version
            key = shared_key(issue.id)
            writes.append(Create(self.report.root, issue.kind, shared_key=key, schema=version))
        found = shadows(self.replica, item_id)
        last = Shadow.joined(found) if found else None
        if last is not None and _is_older(issue, last):
            self._warn(issue, "older than what was imported before, left out")
            self._stale.add(issue.id)
            return []
        sets = self._sets(issue)
        parent = self.hierarchy.parents.get(issue.id, "")
        shadow = Shadow.of(issue.updated_ns, issue.registers, sets, parent)
        if last != shadow or len(found) > 1:
            self._apart[issue.id] = {each.parent for each in found[1:]} - {parent}
            writes += self._registers(issue, shadow, last)
            for name in sorted(sets.keys() | (last.sets.keys() if last else set())):
                writes += self._members(issue, name, sets.get(name, ()), last)
            writes.append(SetMulti(item_id, NS_PLAIN, SHADOW, shadow.to_value()))
            if register(self.replica, item_id, NS_PLAIN, SHADOW) is not None:
                # It was held so once, and would be taken for another machine's.
                writes.append(SetRegister(item_id, NS_PLAIN, SHADOW, None))
        writes += self._comments(item_id, issue)
        if is_new:
            self._created.add(issue.id)
        elif writes:
            self._changed.add(issue.id)
        return writes

    def _sets(self, issue: Issue) -> dict[str, Sequence[Value]]:
        """Labels, assignees and links by field."""
        sets: dict[str, Sequence[Value]] = dict(issue.sets)
        for name, targets in self.hierarchy.links.get(issue.id, {}).items():
            is_text = name == TEXT_LINKS
            sets[name] = [t if is_text else node_value(self.node(t)) for t in targets]
        return sets

    def _set(self, issue: Issue, ns: int, name: str, value: Value) -> SetRegister:
        """Write a field as of the source's time, yet later than what it takes the place of."""
        item_id = self.node(issue.id)
        if issue.updated_ns is None:
            return SetRegister(item_id, ns, name, value)
        replaced_ms = milliseconds(look(self.replica, item_id).stamp(ns, name))
        at_ms = max(issue.updated_ns // 1_000_000, replaced_ms + 1)
        return SetRegister(item_id, ns, name, value, at_ms)

    def _registers(self, issue: Issue, shadow: Shadow, last: Shadow | None) -> list[Write]:
        item_id, said = self.node(issue.id), issue.registers
        before = last.registers if last is not None else {}
        writes: list[Write] = []
        state = _STATE if self.source.is_tracker else frozenset()
        for name in sorted(said.keys() | before.keys() | state):
            value, ns = said.get(name), self._space(issue, name)
            is_held = encode(register(self.replica, item_id, ns, name)) == encode(value)
            is_new = before.get(name) != shadow.registers.get(name)
            if (is_new and not is_held) or (is_held and name in state):
                writes.append(self._set(issue, ns, name, value))
        return writes

    def _members(
        self, issue: Issue, name: str, said: Sequence[Value], last: Shadow | None
    ) -> list[Write]:
        item_id, ns = self.node(issue.id), self._space(issue, name)
        before = last.sets.get(name, frozenset()) if last is not None else frozenset()
        held = {mark(value): value for value in members(self.replica, item_id, ns, name, SET)}
        wanted = {mark(value): value for value in said}
        writes: list[Write] = [
            AddToSet(item_id, ns, name, value)
            for digest, value in wanted.items()
            if digest not in before and digest not in held
        ]
        writes += [
            RemoveFromSet(item_id, ns, name, value)
            for digest, value in held.items()
            if digest in before and digest not in wanted
        ]
        return writes

    def _comments(self, item_id: WorknodeId, issue: Issue) -> list[Write]:
        if not issue.comments:
            return []
        ns = self._space(issue, "comments")
        held = {comment_key(value) for _, _, value in log(self.replica, item_id, ns, "comments")}
        fresh: dict[bytes, Value] = {}
        for comment in issue.comments:
            fresh.setdefault(comment_key(comment), comment)
        return [
            Append(item_id, ns, "comments", comment)
            for key, comment in fresh.items()
            if key not in held
        ]

    # -- places ---------------------------------------------------------------------------------

    def _home_of(self, parent: str) -> WorknodeId:
        return self.node(parent) if parent else self.report.root

    def _target(self, source_id: str) -> WorknodeId:
        return self._home_of(self.hierarchy.parents.get(source_id, ""))

    def _is_above_target(self, source_id: str) -> bool:
        tree = self.replica.store.tree
        return tree.is_ancestor(self.node(source_id), self._target(source_id))

    def _place(self, source_id: str) -> list[Write]:
        """The move of one issue; none if the source has not moved it since the last import."""
        store = self.replica.store
        item_id, parent = self.node(source_id), self.hierarchy.parents.get(source_id, "")
        last = register(self.replica, item_id, NS_PLAIN, SHADOW_PARENT) or ""
        others = {self._home_of(other) for other in self._apart.get(source_id, ())}
        is_placed = last == parent and store.parent(item_id) not in others
        if is_placed or source_id in self._stale:
            return []
        if is_archived(store, item_id):
            self._warn(self.hierarchy.issues[source_id], "archived here, not moved")
            return []
        if self._is_above_target(source_id):
            self._warn(
                self.hierarchy.issues[source_id],
                f"stands above its new parent {parent} here, not moved",
            )
            return []
        if source_id not in self._created:
            self._changed.add(source_id)
        issue = self.hierarchy.issues[source_id]
        noted = self._set(issue, NS_PLAIN, SHADOW_PARENT, parent or None)
        target, place = self._target(source_id), store.parent(item_id)
        # Until lately ids did not say who the parent is: where people have put it since, it stays.
        is_arranged = source_id in self.hierarchy.implied and not last and place != self.report.root
        return [noted] if place == target or is_arranged else [Move(item_id, target), noted]

    def _warn(self, issue: Issue, reason: str) -> None:
        self.report.warnings.append(Remark(issue.line, f"{issue.id}: {reason}"))


def _project(source_id: str) -> str:
    """What the ids of one tracker begin with."""
    return source_id.rpartition("-")[0]


def _is_older(issue: Issue, last: Shadow) -> bool:
    if issue.updated_ns is None or last.updated_ms is None:
        return False
    return issue.updated_ns // 1_000_000 < last.updated_ms


def plan_import(
    replica: Readable,
    registry: KindRegistry,
    records: Iterable[Issue],
    *,
    under: WorknodeId,
    skipped: Sequence[Remark] = (),
    source: Source = BEADS,
) -> ImportPlan:
    """
    Plan the import of *records* below the Worknode *under*.

    Args:
        replica: What the mesh holds; read while the batches are made.
        registry: The kinds of this mesh.
        records: Issues of `read_lines`, in the order of the file.
        under: Where the import root is born. Another place is another import.
        skipped: What `read_lines` left out, for the report.
        source: What they come from.
    """
    issues, superseded = newest(records)
    root = worknode_id(under, CLASS_SHARED, source.key)

    def known(source_id: str) -> bool:
        return replica.store.exists(worknode_id(root, CLASS_SHARED, shared_key(source_id)))

    hierarchy = Hierarchy(issues, known, is_tracker=source.is_tracker)
    report = Report(root, list(skipped), superseded=superseded)
    for issue in issues.values():
        report.warnings += [Remark(issue.line, f"{issue.id}: {text}") for text in issue.warnings]
    report.warnings = sorted(report.warnings + hierarchy.remarks, key=lambda remark: remark.line)
    return ImportPlan(replica, registry, under, hierarchy, report, source)


__all__ = [
    "BATCH_BYTES_MAX",
    "BATCH_WRITES_MAX",
    "Batch",
    "ImportPlan",
    "Issue",
    "Remark",
    "Report",
    "Source",
    "plan_import",
    "read_lines",
]
