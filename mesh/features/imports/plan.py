"""
The import plan: the writes that bring the mesh up to date with a source.

Every issue is created in one import folder, with its source id as shared key, and then moved to its
parent. So two imports, even on two nodes at once, create one Worknode. Issues are created in file
order, which is the order of the tree and of the backlog where nothing else decides.

A field is written only if the source has changed it since the last import (`source_digests`), with
the source's own time where it has one, so that the newer of two exports wins. The plan only reads
the replica; the caller submits the batches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from capability.values import Value
from crdt.cells import SET
from crdt.classes import define, field, frozen
from crdt.codec import encode
from crdt.hlc import milliseconds
from mesh.core.errors import UsageError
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
from mesh.features.imports.batches import Batch, Batcher
from mesh.features.imports.hierarchy import TEXT_LINKS, Hierarchy, newest
from mesh.features.imports.identity import imported_into
from mesh.features.imports.records import Issue, Remark
from mesh.features.imports.report import Report
from mesh.features.imports.source_digests import (
    DIGESTS_FIELD,
    PARENT_FIELD,
    SourceDigests,
    digest,
    stored_digests,
)
from mesh.features.imports.statuses import understood_status
from mesh.worknode.items.compose import shared_key
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.schema import Field
from mesh.worknode.items.view import comment_key
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import Readable, log, members, read_fields, register
from mesh.worknode.resumption.pruned import is_spent, was_created
from mesh.worknode.swarms.inputs import deferred_for_input
from mesh.worknode.syntax.fuzzy_match import is_deferred
from mesh.worknode.syntax.text import (
    instant_value,
    node_of,
    node_value,
    parse_decimal,
    parse_nanoseconds,
)
from mesh.worknode.syntax.text_versions import VERSION_CELLS, imported_version

#: Issues between two yields to the event loop, so that an import does not stall the node.
ISSUES_PER_STEP: Final = 50
#: Rewritten with every newer version of an issue, changed or not. Otherwise an export from between
#: two equal states, imported on another machine, would win.
_STATE: Final = frozenset({"status", "source_status", "priority", "closed_at", "close_reason"})

ROOT_KIND: Final = "folder"


@frozen
class Source:
    """The origin of imported issues, with the key and title of the folder that receives them."""

    key: bytes
    title: str
    #: Ids imply parents (`P.1` is a child of `P`), and `updated_at` dates each version.
    is_tracker: bool = False
    #: Where several projects share the folder: the project of a source id.
    project_of: Callable[[str], str] = field(default=lambda _: "")


BEADS: Final = Source(
    b"beads", "beads import", is_tracker=True, project_of=lambda key: key.rpartition("-")[0]
)


@define
class ImportPlan:
    """
    Computes the batches of writes for one import, and fills in the import's report.

    Apply each batch before requesting the next, because later batches depend on the resulting
    state.
    """

    replica: Readable
    registry: KindRegistry
    under: WorknodeId
    hierarchy: Hierarchy
    report: Report
    source: Source = BEADS
    #: Progress. Each issue is visited twice: for its fields and for its parent.
    visited: int = field(default=0, init=False)
    _schemas: dict[str, dict[str, Field]] = field(factory=dict, init=False)
    _created: set[str] = field(factory=set, init=False)
    _changed: set[str] = field(factory=set, init=False)
    #: For issues imported concurrently on several machines: their parents in the older exports.
    _older_parents: dict[str, set[str]] = field(factory=dict, init=False)
    #: Issues for which an earlier import had a newer version than this file.
    _stale: set[str] = field(factory=set, init=False)
    _pruned: list[Issue] = field(factory=list, init=False)
    #: Worknodes whose update was refused, with the reason.
    refused: dict[WorknodeId, str] = field(factory=dict, init=False)

    def node(self, source_id: str) -> WorknodeId:
        """Return the mesh id for the imported issue *source_id*, even before it is created."""
        return worknode_id(self.report.root, CLASS_SHARED, shared_key(source_id))

    def batches(self) -> Iterator[Batch]:
        """
        Yield the import's non-empty batches of writes.

        `steps` also yields empty ones, only to give an async caller a chance to run other work.
        """
        return (batch for batch in self.steps() if batch)

    def steps(self) -> Iterator[Batch]:
        """
        Yield the import's batches of writes: issues with their fields first, then parent moves.

        Moves come second because a parent may follow its children in the file. They go top down, so
        that an issue can become a child of its former descendant. An empty batch lets the caller
        yield to the event loop.
        """
        batcher = Batcher()
        if not self.replica.store.exists(self.report.root):
            yield from batcher.put(self._create_folder())
        for issue in self.hierarchy.issues.values():
            yield from self._visit()
            yield from batcher.put(self._fields(issue))
        yield from batcher.flush()
        for source_id in self.hierarchy.top_down():
            yield from self._visit()
            if self._is_above_target(source_id):
                # The pending moves may resolve this.
                yield from batcher.flush()
            yield from batcher.put(self._move(source_id))
        yield from batcher.flush()
        yield from self._finish_report()

    def preview(self) -> Iterator[Batch]:
        """
        Do a dry run of the import: fill in the report without writing anything.

        Only empty batches are yielded, to let the caller yield to the event loop.
        """
        for issue in self.hierarchy.issues.values():
            yield from self._visit()
            self._fields(issue)
            if issue.id not in self._created:
                self._move(issue.id)
        yield from self._finish_report()

    def _visit(self) -> Iterator[Batch]:
        self.visited += 1
        if self.visited % ISSUES_PER_STEP == 0:
            yield ()

    def _create_folder(self) -> list[Write]:
        return [
            Create(self.under, ROOT_KIND, shared_key=self.source.key),
            SetRegister(self.report.root, NS_PLAIN, "title", self.source.title),
        ]

    def _finish_report(self) -> Iterator[Batch]:
        """Complete the import report: add counts, and list imported issues the file now lacks."""
        report = self.report
        issues = self.hierarchy.issues
        project_of = self.source.project_of
        present = {self.node(key): issue for key, issue in issues.items()}
        for item_id, reason in self.refused.items():
            issue = present[item_id]
            self._changed.discard(issue.id)
            report.skipped.append(Remark(issue.line, f"{issue.id}: not updated: {reason}"))
        if self._pruned:
            others = f", like {len(self._pruned) - 1} more" if len(self._pruned) > 1 else ""
            self._warn(self._pruned[0], f"pruned here{others}; not imported again")
        report.created, report.updated = len(self._created), len(self._changed)
        report.unchanged = len(issues) - report.created - report.updated - len(self.refused)
        projects = set(map(project_of, issues))
        for number, item_id in enumerate(imported_into(self.replica, report.root), 1):
            if number % ISSUES_PER_STEP == 0:
                yield ()
            if item_id in present or is_archived(self.replica.store, item_id):
                continue
            source_id = register(self.replica, item_id, NS_PLAIN, "source_id")
            if isinstance(source_id, str) and project_of(source_id) in projects:
                report.absent.append(source_id)

    def _warn(self, issue: Issue, reason: str) -> None:
        self.report.warnings.append(Remark(issue.line, f"{issue.id}: {reason}"))

    # -- fields ---------------------------------------------------------------------------------

    def _schema(self, issue: Issue, name: str) -> Field | None:
        if issue.kind not in self._schemas:
            known = self.registry.get(issue.kind).fields
            self._schemas[issue.kind] = {definition.name: definition for definition in known}
        return self._schemas[issue.kind].get(name)

    def _namespace(self, issue: Issue, name: str) -> int:
        schema = self._schema(issue, name)
        return NS_PLAIN if schema is None else schema.ns

    def _fields(self, issue: Issue) -> list[Write]:
        item_id = self.node(issue.id)
        if is_spent(self.replica.store, item_id):
            self._pruned.append(issue)
            return []
        writes: list[Write] = []
        is_new = not self.replica.store.exists(item_id)
        if is_new:
            version = self.registry.get(issue.kind).version
            key = shared_key(issue.id)
            writes.append(Create(self.report.root, issue.kind, shared_key=key, schema=version))
        stored = stored_digests(self.replica, item_id)
        last = SourceDigests.joined(stored) if stored else None
        if last is not None and _is_older(issue, last):
            self._warn(issue, "older than the version imported before; left out")
            self._stale.add(issue.id)
            return []
        sets = self._sets(issue)
        parent = self.hierarchy.parents.get(issue.id, "")
        current = SourceDigests.of(issue.updated_ns, issue.registers, sets, parent)
        if last != current or len(stored) > 1:
            self._older_parents[issue.id] = {digests.parent for digests in stored[1:]} - {parent}
            writes += self._registers(issue, current, last)
            for name in sorted(sets.keys() | (last.sets.keys() if last else set())):
                writes += self._members(issue, name, sets.get(name, ()), last)
            writes.append(SetMulti(item_id, NS_PLAIN, DIGESTS_FIELD, current.to_value()))
            if register(self.replica, item_id, NS_PLAIN, DIGESTS_FIELD) is not None:
                # The first release's register would be mistaken for a concurrent import.
                writes.append(SetRegister(item_id, NS_PLAIN, DIGESTS_FIELD, None))
        writes += self._comments(item_id, issue)
        if is_new:
            self._created.add(issue.id)
            writes = deferred_for_input(item_id, writes)
        elif writes:
            self._changed.add(issue.id)
        return writes

    def _sets(self, issue: Issue) -> dict[str, Sequence[Value]]:
        """Return an issue's set-valued fields by name: its labels, assignees and links."""
        sets: dict[str, Sequence[Value]] = dict(issue.sets)
        for name, targets in self.hierarchy.links.get(issue.id, {}).items():
            links = [
                target if name == TEXT_LINKS else node_value(self.node(target))
                for target in targets
            ]
            sets[name] = [*sets.get(name, ()), *links]
        return sets

    def _set(self, issue: Issue, ns: int, name: str, value: Value) -> SetRegister:
        """
        Build a last-writer-wins field write, timestamped with the issue's update time.

        The timestamp is raised above that of the stored value if necessary, so that the write wins.
        """
        item_id = self.node(issue.id)
        if issue.updated_ns is None:
            return SetRegister(item_id, ns, name, value)
        replaced_ms = milliseconds(read_fields(self.replica, item_id).stamp(ns, name))
        at_ms = max(issue.updated_ns // 1_000_000, replaced_ms + 1)
        return SetRegister(item_id, ns, name, value, at_ms)

    def _registers(
        self, issue: Issue, current: SourceDigests, last: SourceDigests | None
    ) -> list[Write]:
        reader = read_fields(self.replica, self.node(issue.id))
        before = last.registers if last is not None else {}
        writes: list[Write] = []
        state = _STATE if self.source.is_tracker else frozenset()
        names = issue.registers.keys() | before.keys() | state
        # The status first: an issue too large for one batch must not appear as open in between.
        for name in sorted(names, key=lambda name: (name != "status", name)):
            value = self._typed_value(issue, name)
            ns = self._namespace(issue, name)
            is_stored = encode(reader.register(ns, name)) == encode(value)
            has_changed = before.get(name) != current.registers.get(name)
            if name == "status" and value == "blocked" and reader.register(ns, name) != "pending":
                # An earlier version read the same word as pending, and work has begun since.
                has_changed &= before.get("source_status") != current.registers.get("source_status")
                # A deferred or unknown status says nothing against work that has been done here.
                word = str(issue.registers.get("source_status"))
                if is_deferred(word) or understood_status(word) is None:
                    has_changed &= before.get(name) != digest("pending")
            if (has_changed and not is_stored) or (is_stored and name in state):
                writes.append(self._set(issue, ns, name, value))
                if last is not None and ns == NS_PLAIN and name in VERSION_CELLS:
                    # Without a version, it would replace an edit that this node has not seen.
                    replaced = reader.stored(ns, name)
                    item_id = self.node(issue.id)
                    writes.append(imported_version(item_id, name, value, reader.cells, replaced))
        return writes

    def _typed_value(self, issue: Issue, name: str) -> Value:
        """Return an issue's field value, parsing text if the field is an id, decimal or time."""
        value = issue.registers.get(name)
        schema = self._schema(issue, name)
        if schema is None or not isinstance(value, str):
            return value
        with suppress(UsageError, ValueError):
            if schema.value == "node" and value in self.hierarchy.issues:
                return node_value(self.node(value))
            if schema.value == "decimal":
                return parse_decimal(value)
            if schema.value == "instant":
                return instant_value(parse_nanoseconds(value) // 1_000_000)
        return value

    def _members(
        self, issue: Issue, name: str, values: Sequence[Value], last: SourceDigests | None
    ) -> list[Write]:
        item_id = self.node(issue.id)
        ns = self._namespace(issue, name)
        before = last.sets.get(name, frozenset()) if last is not None else frozenset()
        stored = {digest(value): value for value in members(self.replica, item_id, ns, name, SET)}
        wanted = {digest(value): value for value in values}
        writes: list[Write] = [
            AddToSet(item_id, ns, name, value)
            for key, value in wanted.items()
            if key not in before and key not in stored and not self._names_pruned(value)
        ]
        writes += [
            RemoveFromSet(item_id, ns, name, value)
            for key, value in stored.items()
            if key in before and key not in wanted
        ]
        return writes

    def _names_pruned(self, value: Value) -> bool:
        return (item := node_of(value)) is not None and is_spent(self.replica.store, item)

    def _comments(self, item_id: WorknodeId, issue: Issue) -> list[Write]:
        """
        Return the writes that append those of the issue's comments that are not stored yet.

        Comments are compared without their timestamps, which may differ between exports.
        """
        if not issue.comments:
            return []
        ns = self._namespace(issue, "comments")
        records = {value for _, _, value in log(self.replica, item_id, ns, "comments")}
        stored = Counter(map(comment_key, records))
        seen = Counter[bytes]()
        writes: list[Write] = []
        for comment in dict.fromkeys(issue.comments):
            key = comment_key(comment)
            seen[key] += 1
            # In a tracker's export, the same text by the same author is one comment.
            is_duplicate = self.source.is_tracker and seen[key] > 1
            if seen[key] > stored[key] and not is_duplicate:
                writes.append(Append(item_id, ns, "comments", comment))
        return writes

    # -- parents --------------------------------------------------------------------------------

    def _parent_node(self, parent: str) -> WorknodeId:
        return self.node(parent) if parent else self.report.root

    def _target(self, source_id: str) -> WorknodeId:
        return self._parent_node(self.hierarchy.parents.get(source_id, ""))

    def _is_above_target(self, source_id: str) -> bool:
        return self.replica.store.tree.is_ancestor(self.node(source_id), self._target(source_id))

    def _move(self, source_id: str) -> list[Write]:
        """Return the writes that move an issue whose parent in the source changed since import."""
        store = self.replica.store
        issue = self.hierarchy.issues[source_id]
        item_id = self.node(source_id)
        parent = self.hierarchy.parents.get(source_id, "")
        last = register(self.replica, item_id, NS_PLAIN, PARENT_FIELD) or ""
        older = {self._parent_node(other) for other in self._older_parents.get(source_id, ())}
        is_placed = last == parent and store.parent(item_id) not in older
        if is_placed or source_id in self._stale or is_spent(store, item_id):
            return []
        if is_archived(store, item_id):
            self._warn(issue, "archived here; not moved")
            return []
        if is_spent(store, self._target(source_id)):
            self._warn(issue, f"its parent {parent} was pruned here; not moved")
            return []
        if self._is_above_target(source_id):
            self._warn(issue, f"an ancestor of its new parent {parent} here; not moved")
            return []
        if source_id not in self._created:
            self._changed.add(source_id)
        record = self._set(issue, NS_PLAIN, PARENT_FIELD, parent or None)
        target = self._target(source_id)
        actual = store.parent(item_id)
        # The first release ignored parents implied by ids; keep what users have arranged since.
        is_arranged = (
            source_id in self.hierarchy.implied and not last and actual != self.report.root
        )
        return [record] if actual == target or is_arranged else [Move(item_id, target), record]


def _is_older(issue: Issue, last: SourceDigests) -> bool:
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
    Plan the import of *records*; the caller submits the resulting batches of writes.

    Args:
        replica: The local state, which is read while the batches are produced.
        registry: The kinds that this mesh defines.
        records: The issues, in file order.
        under: The parent of the import folder. Another parent makes a separate import.
        skipped: The lines that the parser left out, for the report.
        source: Where the issues come from.
    """
    issues, superseded = newest(records)
    root = worknode_id(under, CLASS_SHARED, source.key)

    def was_imported(source_id: str) -> bool:
        return was_created(replica.store, worknode_id(root, CLASS_SHARED, shared_key(source_id)))

    hierarchy = Hierarchy(issues, was_imported, is_tracker=source.is_tracker)
    report = Report(root, list(skipped), superseded=superseded)
    for issue in issues.values():
        report.warnings += [Remark(issue.line, f"{issue.id}: {text}") for text in issue.warnings]
    report.warnings = sorted(report.warnings + hierarchy.remarks, key=lambda remark: remark.line)
    return ImportPlan(replica, registry, under, hierarchy, report, source)
