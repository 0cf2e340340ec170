"""The `list`, `search` and `tree` operations."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import aclosing
from functools import cache, partial
from itertools import chain, dropwhile, islice
from operator import itemgetter
from typing import Any, Final, NamedTuple, NewType, TypedDict

from attrs import evolve

from capability.ids import TRASH, WorknodeId
from crdt.classes import frozen
from crdt.hlc import COUNTER_BITS
from mesh.core.errors import Precondition, UsageError
from mesh.core.handler_names import skill_of
from mesh.features.agents.assignment import name_of, ownership_filter
from mesh.features.agents.principals import node_of
from mesh.features.index.service import Index, current_index, ready_index
from mesh.features.query.stage_words import is_stage_word, stage_filter, stages_named
from mesh.operations.arguments import any_of
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.operations.specs.tree import FILTERS, WORKNODES_MAX
from mesh.operations.timeslice import query_slices, refresh_backlog
from mesh.worknode.backlog.locks import has_lock
from mesh.worknode.items.compose import NEW
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.items.predicate import NULL_WORDS, FieldRef, Predicate, quoted, resolve_field
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import (
    LazyView,
    Views,
    WorknodeSummary,
    WorknodeView,
    handler_key,
    kind_of,
    status_of,
)
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import safe_name, short_id, title_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.outputs.files import is_internal
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.swarms.batches import batch_of, stored_key
from mesh.worknode.swarms.tenants import tenant_of
from mesh.worknode.syntax.fuzzy_match import (
    alternatives,
    as_choice,
    choice_of,
    priority_of,
    searchable,
    unaccented,
)
from mesh.worknode.syntax.text import Json, id_bytes, id_text, to_json
lazy from mesh.features.agents.worker_versions import last_run_filter
lazy from mesh.features.index import text as text_index
lazy from mesh.features.index.items import State, storable, tag
lazy from mesh.features.index.subtrees import (
    EVERYTHING,
    NOT_INTERNAL,
    TASKS,
    Listing,
    Where,
    descendants,
    inside,
    latest_ended,
    visit,
)
lazy from mesh.features.query.export import TABLE_HINT
lazy from mesh.operations.args import ListArgs, SearchArgs, TreeArgs

#: Views, or lines, to build between checkpoints.
_CHECKPOINT_VIEWS: Final = 50
_CHECKPOINT_LINES: Final = 500
#: How many rows beyond the limit to collect before sorting and truncating.
_SORT_SLACK_ROWS: Final = 1_000
#: How many candidates beyond twice the limit are looked at first. A guess.
_SPARE_CANDIDATES: Final = 10
#: The ids that one SQL statement names.
_NAMED_IDS_MAX: Final = 500
_CREATED_MS: Final = f"(created_hlc >> {COUNTER_BITS})"
#: The values that a sort puts last.
_UNSET: Final[tuple[Json, ...]] = (None, "", [])

AnyOf = str | tuple[str, ...] | None


@frozen
class _Line:
    """The columns that a short listing shows for one item."""

    kind: str
    title: str
    status: Json
    priority: Json


def _line_of(replica: Readable, node: WorknodeId, kinds: KindRegistry) -> _Line:
    """Return an item's kind, title, status and priority. Cost: a fifth of a view."""
    reader = read_fields(replica, node)
    name = kind_of(replica.store, node)
    kind = kinds.get(name)
    priority = kind.field("priority")
    return _Line(
        kind=name,
        title=title_of(replica, node, reader),
        status=status_of(reader, kind),
        priority=None if priority is None else to_json(reader.register(*priority.cell[:2])),
    )


class WorknodeLine(WorknodeSummary):
    """The summary of one item in a listing: id, title, status, priority and path."""

    priority: Json
    path: str
    stage: Stage | None


#: With `--fields`, the caller chooses the keys besides `id` and `short`.
ChosenFields = NewType("ChosenFields", dict[str, Json])
Listed = WorknodeView | WorknodeLine | ChosenFields


#: Kinds that the mesh creates beside the work, which a brief list omits unless asked for.
_AUXILIARY: Final = frozenset({"agent", "alert", "artefact", "folder", "message", "result"})
#: Rows of a `--brief` listing, which must leave room in an agent's context.
BRIEF_ROWS: Final = 20
_BRIEF_TITLE_CHARACTERS: Final = 120


class BriefRow(TypedDict):
    """An item in the compact `--brief` listing; `stage` is a task's state, else the kind."""

    short: str
    title: str
    stage: str
    priority: Json


class Brief(TypedDict):
    """The first rows of a listing, and how many more there are."""

    items: list[BriefRow]
    more: int


class TreeRow(WorknodeSummary):
    """An item in a tree listing, with its depth below the listing's top item."""

    depth: int


@frozen
class Query:
    """A query for tasks and other items; the attributes are the options of `mesh list`."""

    limit: int
    under: str | None = None
    kind: AnyOf = None
    status: AnyOf = None
    text: str | None = None
    where: str | None = None
    priority: AnyOf = None
    assignee: AnyOf = None
    label: AnyOf = None
    type: AnyOf = None
    description: AnyOf = None
    stage: AnyOf = None
    due: str | None = None
    batch: str | None = None
    worker_version: str | None = None
    error: str | None = None
    handler: AnyOf = None
    tenant: str | None = None
    lock: str | None = None
    by: str | None = None
    brief: bool = False
    sort: str | None = None
    fields: str | None = None
    past: str | None = None
    mine: bool = False
    unassigned: bool = False
    archived: bool = False
    astray: bool = False


async def list_(context: Context, args: ListArgs | SearchArgs) -> list[Listed] | Brief:
    query = _with_own_name(context, Query(**args))
    if (query.worker_version or query.error) and not (query.stage or query.status):
        query = evolve(query, stage=Stage.FAILED.value)
    if not query.brief:
        return await run_query(context, query)
    query = evolve(query, limit=WORKNODES_MAX, fields=None)
    rows = await run_query(evolve(context, is_short=True), query)
    if query.kind is None and query.text is None:
        rows = [row for row in rows if row["kind"] not in _AUXILIARY]
    return brief(context, [id_bytes(row["id"]) for row in rows], args["limit"])


def _with_own_name(context: Context, query: Query) -> Query:
    names = (name_of(context) if who in {"me", "@me"} else who for who in any_of(query.assignee))
    return evolve(query, assignee=tuple(names))


def filter_of(context: Context, args: Mapping[str, Any]) -> ItemFilter | None:
    """Return a test for the `FILTERS` in another operation's arguments; None if there are none."""
    given = {name: args[name] for name in (argument.name for argument in FILTERS) if args.get(name)}
    if not given:
        return None
    query = _with_own_name(context, Query(limit=0, **given))
    parsing = parse_context(context)
    item_filter = _filter(context, query, parsing)
    conditions = _conditions(query, parsing)
    _reject_unknown_names(parsing.registry, query)

    def matches(item: WorknodeId) -> bool:
        if item_filter is not None and not item_filter(item):
            return False
        view = LazyView(context.views(), item)
        return all(condition(view) for condition in conditions)

    return matches


def brief(context: Context, ids: Sequence[WorknodeId | None], limit: int) -> Brief:
    """
    Return compact rows for the first *limit* items of *ids*, and how many were left out.

    If *limit* is the default for listings, the smaller `BRIEF_ROWS` is used instead.
    """
    shown = ids[: BRIEF_ROWS if limit == WORKNODES_MAX else limit]
    views = [LazyView(context.views(), item) for item in shown if item is not None]
    items: list[BriefRow] = [
        {
            "short": view["short"],
            "title": view["title"][:_BRIEF_TITLE_CHARACTERS],
            "stage": view["stage"] or view["kind"],
            "priority": view["priority"],
        }
        for view in views
    ]
    return {"items": items, "more": len(ids) - len(shown)}


async def run_query(context: Context, query: Query) -> list[Listed]:
    """Return the items that *query* selects, in the order that it asks for."""
    parsing = parse_context(context)
    item_filter = _filter(context, query, parsing)
    conditions = _conditions(query, parsing)
    columns = columns_of(query.fields, parsing)
    order = None if query.sort is None else Order.of(query.sort, parsing)
    is_brief = context.is_short and not (conditions or columns or order)
    hint = _index_condition(query, parsing.registry, conditions)
    if query.mine:
        hint &= await _may_be_mine(context)
    find = partial(_walk, context, query, hint)
    if order is not None and _sorts_by_index(query, order):
        find = partial(_by_creation, context, query, hint, order)
        order = None
    elif order is not None and query.past:
        find = partial(_sorted_after, context, query, hint, order)
    selection = _Selection(query.limit, item_filter, conditions, columns, order, is_brief=is_brief)
    # Most candidates usually match, so a page seldom needs more than the first few.
    most = 2 * query.limit + _SPARE_CANDIDATES if order is None else None
    candidates, is_cut = await find(most)
    rows = await selection.among(context, candidates)
    if is_cut and len(rows) < query.limit:
        candidates, _ = await find(None)
        rows = await selection.among(context, candidates)
    if not rows:
        _reject_unknown_names(parsing.registry, query)
        for name in (name for condition in conditions for name in condition.unknown):
            raise UsageError(
                f"nothing was found, and no kind of item has a field {name!r:.60}",
                hint=f"for a custom field, use {NEW}{name}",
            )
    for condition in conditions:
        condition.check_words(has_tested_all=len(rows) < query.limit)
    _warn_of_missing_values(context, columns, rows)
    _warn_if_full(context, rows, "narrow the query, or continue with --past and the last id")
    return rows


class _Candidates(NamedTuple):
    """The items that may match a query, with their depths, and whether there may be more."""

    items: Iterable[tuple[int, WorknodeId]]
    is_cut: bool = False


@frozen
class _Selection:
    """Tests a query's candidates, and builds its rows. `order` is None if they come in order."""

    limit: int
    item_filter: ItemFilter | None
    conditions: list[Predicate]
    columns: list[FieldRef]
    order: Order | None
    is_brief: bool

    async def among(
        self, context: Context, candidates: Iterable[tuple[int, WorknodeId]]
    ) -> list[Listed]:
        order = self.order
        make: ViewBuilder[WorknodeLine | LazyView] = short_line if self.is_brief else LazyView
        rows: list[Listed] = []
        async with aclosing(each_view(context, candidates, self.item_filter, make=make)) as views:
            async for _, view in views:
                if order is None and len(rows) >= self.limit:
                    break
                if not isinstance(view, LazyView):
                    rows.append(view)
                elif all(condition(view) for condition in self.conditions):
                    selected = self.columns if order is None else []
                    rows.append(_select_fields(view, selected) if selected else view.as_dict())
                if order is not None and len(rows) >= 2 * self.limit + _SORT_SLACK_ROWS:
                    rows = order.first(rows, self.limit)
        if order is None:
            return rows
        rows = order.first(rows, self.limit)
        return [_select_fields(view, self.columns) for view in rows] if self.columns else rows


def _warn_if_full(context: Context, rows: Sized, hint: str) -> None:
    if len(rows) == WORKNODES_MAX:
        context.warn(f"only the first {WORKNODES_MAX:,} items were read; {hint}")


def _warn_of_missing_values(
    context: Context, columns: list[FieldRef], rows: Sequence[Mapping[str, Json]]
) -> None:
    for name in {column.name for column in columns} & {"input", "result"}:
        if rows and all(row[name] is None for row in rows):
            context.warn(
                f"a task's input and result are not fields; `mesh show` has them, or {TABLE_HINT}"
            )


async def _walk(context: Context, query: Query, hint: Where, most: int | None) -> _Candidates:
    """Return at least the first *most* items that may match *query*; the caller filters further."""
    node = context.node
    past = resolve(node.replica, query.past) if query.past else None
    if past is not None:
        if not (query.text or query.astray) and (index := await ready_index(node)):
            return await _next_page(context, index, query, hint, most)
        hint = hint | Where("id = ?", (past,))
        most = None
    listing = Listing()
    if query.text:
        for match in await _search(context, query, _without_internal(query, hint), most):
            listing.add(0, match)
    elif query.astray:
        for orphan in node.astray.find():
            if query.kind or not is_internal(node.replica.store, orphan):
                listing.add(0, orphan)
    else:
        top = _top_of(context, query)
        listing = await descendants(node, top, hint, limit=most, internal_files=bool(query.kind))
    if past is not None:
        return _Candidates(_after(iter(listing), past, query.past or ""))
    return _Candidates(listing, is_cut=len(listing) == most)


async def _next_page(
    context: Context, index: Index, query: Query, hint: Where, most: int | None
) -> _Candidates:
    """Like `_walk`, but begin at the item `query.past`, so that no earlier page is read."""
    assert query.past is not None
    listing = Listing()
    is_found = await visit(
        index,
        _top_of(context, query),
        "id",
        lambda depth, row: listing.add(depth, row[0]),
        where=_without_internal(query, hint),
        limit=most,
        after=resolve(context.node.replica, query.past),
    )
    if not is_found:
        raise _not_listed(query.past)
    return _Candidates(listing, is_cut=len(listing) == most)


async def _sorted_after(
    context: Context, query: Query, hint: Where, order: Order, _most: int | None
) -> _Candidates:
    """Like `_walk`, but only the items that *order* puts after the item `query.past`."""
    assert query.past is not None
    past = resolve(context.node.replica, query.past)
    with_past = hint | Where("id = ?", (past,))
    candidates = list((await _walk(context, evolve(query, past=None), with_past, None)).items)
    # The sort is stable, so the order of the walk decides among equal values.
    later = {item for _, item in _after(iter(candidates), past, query.past)}
    last = LazyView(context.views(), past).as_dict()

    def follows(item: WorknodeId) -> bool:
        view = LazyView(context.views(), item)
        return not order.precedes(view, last) if item in later else order.precedes(last, view)

    views = each_view(context, candidates, follows, make=lambda _, item: item)
    return _Candidates([candidate async for candidate in views])


def _without_internal(query: Query, hint: Where) -> Where:
    return hint if query.kind else hint & NOT_INTERNAL


def _top_of(context: Context, query: Query) -> WorknodeId:
    return TRASH if query.archived and not query.under else context.subtree(query.under)


def _sorts_by_index(query: Query, order: Order) -> bool:
    return order.by.name == "created" and not (query.text or query.astray)


async def _by_creation(
    context: Context, query: Query, hint: Where, order: Order, most: int | None
) -> _Candidates:
    """Like `_walk`, but in the order of creation, so that only the listed items are read."""
    index = await current_index(context.node)
    top = _top_of(context, query)
    rank = _CREATED_MS if order.is_reverse else f"-{_CREATED_MS}"
    past = resolve(context.node.replica, query.past) if query.past else None
    ties = None
    if past is not None:
        past_rank = f"(SELECT {rank} FROM item WHERE id = ?)"  # noqa: S608
        ties = Where(f"{rank} = {past_rank}", (past,)) & (hint | Where("id = ?", (past,)))
        hint = Where(f"{rank} < {past_rank}", (past,)) & hint
    where = _without_internal(query, hint)
    is_cut = False
    if most is not None:
        count, first = await latest_ended(index, top, where, most, time=rank)
        if is_cut := count > len(first) > 0:
            where = Where(f"{rank} >= ?", (first[-1][0],)) & where
    if ties is not None:
        where |= _without_internal(query, ties)
    rows: list[Sequence[Any]] = []
    await visit(index, top, f"id, {rank}", lambda _, row: rows.append(row), where=where)
    rows.sort(key=itemgetter(1), reverse=True)
    items = ((0, item) for item, _ in rows)
    return _Candidates(items if past is None else _after(items, past, query.past or ""), is_cut)


def _index_condition(query: Query, kinds: KindRegistry, conditions: list[Predicate]) -> Where:
    """Return an SQL condition that every match of *query* meets, to skip other items cheaply."""
    hint = _handlers_condition(query)
    if names := [kinds.canonical_name(kind) for kind in any_of(query.kind) if kind]:
        hint &= _among("kind", names)
    given = () if any(map(is_stage_word, any_of(query.status))) else any_of(query.status)
    for statuses in (given, *(condition.statuses for condition in conditions)):
        hint &= _statuses_condition(statuses, kinds)
    stages = stages_named(any_of(query.stage))
    if stages == {Stage.DONE}:
        hint &= Where(f"state = {State.DONE}")
    elif stages and Stage.DONE not in stages:
        # An archived task counts as cancelled.
        hint &= TASKS & Where(f"state {'!=' if Stage.CANCELLED in stages else '<'} {State.DONE}")
    if query.by is not None:
        hint &= TASKS
    if query.batch is not None:
        hint &= Where("batch = ?", (stored_key(query.batch),))
    others = Where(f"state = {State.OTHER}")
    priorities = [priority_of(text) for text in any_of(query.priority)]
    if priorities and None not in priorities:
        hint &= others | _among("priority", priorities)
    assignees = () if query.unassigned else query.assignee
    for name, values in (("labels", any_of(query.label)), ("assignees", any_of(assignees))):
        if values and all(v and v == v.strip() and v.lower() not in NULL_WORDS for v in values):
            sql = " OR ".join("instr(tags, ?)" for _ in values)
            # Only tasks have tags. Of the other items, only these come in thousands.
            is_rare = Where("kind NOT IN ('swarm', 'artefact', 'result')")
            untagged = others & (is_rare | _has_any_text(values))
            hint &= untagged | Where(f"({sql})", tuple(tag(name, value) for value in values))
    return hint


async def _may_be_mine(context: Context) -> Where:
    """A task that is done or open counts only if it has an assignee, or if this node holds it."""
    node = context.node
    await refresh_backlog(node, query_slices(node))
    held = list(node.tasks.claims.tasks([node.node_key]))
    any_assignee = tag("assignees", "").removesuffix('"')
    is_assigned = Where("instr(tags, ?)", (any_assignee,))
    if len(held) > _NAMED_IDS_MAX:
        return Where(f"state != {State.DONE}") | is_assigned
    return Where(f"state NOT IN ({State.OPEN}, {State.DONE})") | is_assigned | _among("id", held)


def _statuses_condition(statuses: Sequence[str], kinds: KindRegistry) -> Where:
    # A word can mean another status in each kind.
    choices = {
        as_choice(choice_of(status, kinds.statuses(name)) or status)
        for status in statuses
        for name in (*kinds.kinds, "?")
    }
    return _among("choice", list(choices)) if choices else EVERYTHING


def _handlers_condition(query: Query) -> Where:
    """A handler's tasks have its skill, which is part of their searchable text."""
    skills = [skill_of(name) for name in any_of(query.handler)]
    return _has_any_text(skills) if skills else EVERYTHING


def _has_any_text(values: Sequence[str]) -> Where:
    texts = tuple(storable(unaccented(value)) for value in values)
    has_any = " OR ".join("instr(text, ?)" for _ in texts)
    return Where(f"EXISTS (SELECT 1 FROM text WHERE text.key = item.key AND ({has_any}))", texts)  # noqa: S608


def _among(column: str, values: Sequence[object]) -> Where:
    return Where(f"{column} IN ({', '.join('?' * len(values))})", tuple(values))


def columns_of(names: str | None, parsing: ParseContext) -> list[FieldRef]:
    """Parse the field names of `--fields`."""
    return [
        resolve_field(name.strip(), parsing) for name in (names or "").split(",") if name.strip()
    ]


def parse_context(context: Context) -> ParseContext:
    """Return what parsing user input needs: kinds, the time, and item lookup by name."""
    replica = context.node.replica
    return ParseContext(
        registry=KindRegistry.from_store(replica.store),
        now_ms=context.node.now().wall_ms,
        zone=LocalZone(),
        find=partial(resolve, replica),
        warn=context.warn,
        is_strict=True,
    )


ItemFilter = Callable[[WorknodeId], bool]


def _filter(context: Context, query: Query, parsing: ParseContext) -> ItemFilter | None:
    """Return a cheap test of an item's kind, status and owner; None if *query* needs none."""
    kinds = parsing.registry
    statuses = any_of(query.status)
    names = {kinds.canonical_name(kind) for kind in any_of(query.kind) if kind}
    is_mine = ownership_filter(context) if query.mine else None
    is_in_stage = stage_filter(context, any_of(query.stage)) if any_of(query.stage) else None
    stage_words = list(filter(is_stage_word, statuses))
    has_stage_as_status = stage_filter(context, stage_words)
    is_in_batch = None if query.batch is None else partial(_is_in_batch, context, query.batch)
    has_last_run = last_run_filter(context, version=query.worker_version, error=query.error)
    is_of_tenant = None if query.tenant is None else partial(_is_of_tenant, context, query.tenant)
    is_locked = None if query.lock is None else partial(_has_lock, context, query.lock)
    is_by = None if query.by is None else _result_filter(context, query.by)
    given = (is_in_stage, is_mine, is_in_batch, has_last_run, is_of_tenant, is_locked, is_by)
    tests = [test for test in given if test]
    if not (statuses or names or tests):
        return None

    @cache
    def wanted_statuses(name: str) -> set[str]:
        """Map the statuses to their names in the kind *name*; a task's `done` is `completed`."""
        return {as_choice(choice_of(word, kinds.statuses(name)) or word) for word in statuses}

    def has_kind_and_status(item: WorknodeId) -> bool:
        line = _line_of(context.node.replica, item, kinds)
        if names and line.kind not in names:
            return False
        return not statuses or (
            (line.status is not None and as_choice(str(line.status)) in wanted_statuses(line.kind))
            or (bool(stage_words) and has_stage_as_status(item))
        )

    # The stage of an open task is in memory, so a test of it alone reads no record.
    tests = [has_kind_and_status, *tests] if statuses or names else tests
    return lambda item: all(test(item) for test in tests)


def _result_filter(context: Context, member: str) -> ItemFilter:
    key = node_of(context, member).node

    def is_by_member(item: WorknodeId) -> bool:
        replica = context.node.replica
        result = replica.store.task_state(item).result
        return result is not None and replica.author_of(result.at) == key

    return is_by_member


def _is_of_tenant(context: Context, name: str, item: WorknodeId) -> bool:
    replica = context.node.replica
    tenant = tenant_of(replica.store, item)
    return tenant is not None and tenant != item and title_of(replica, tenant) == name


def _has_lock(context: Context, name: str, item: WorknodeId) -> bool:
    return has_lock(context.node.replica.store, item, name)


def _is_in_batch(context: Context, key: str, item: WorknodeId) -> bool:
    batch = batch_of(context.node.replica, item)
    return batch is not None and batch.key == stored_key(key)


def _conditions(query: Query, parsing: ParseContext) -> list[Predicate]:
    """Return predicates for the query's `--where` text and for shorthands such as `--label`."""

    def each(template: str, values: AnyOf) -> list[str]:
        return [template.format(quoted(value)) for value in any_of(values)]

    assignees = each("assignees = {}", query.assignee)
    if query.unassigned:
        assignees.append("not assignees")
    alternatives_by_filter = (
        each("priority = {}", query.priority),
        assignees,
        each("labels = {}", query.label),
        each("description ~ {}", query.description),
        each("due <= {}", query.due),
        each("skills = {}", tuple(map(skill_of, any_of(query.handler)))),
        # An item without a type goes by its kind, so `--type task` finds plain tasks.
        each("type = {0} or (not type and kind = {0})", query.type),
    )
    texts = [" or ".join(texts) for texts in alternatives_by_filter if texts]
    return [Predicate(text, parsing) for text in (*any_of(query.where), *texts)]


@frozen
class Order:
    """A sort order by one field; items without that field come last."""

    by: FieldRef
    is_reverse: bool

    @classmethod
    def of(cls, text: str, parsing: ParseContext) -> Order:
        """Parse the value of `--sort`."""
        return cls(resolve_field(text.removeprefix("-"), parsing), text.startswith("-"))

    def first(self, views: list[Listed], limit: int) -> list[Listed]:
        """Stably sort the items in *views* by this order's field, and return the first *limit*."""
        with_value = [view for view in views if self.by.get(view) not in _UNSET]
        with_value.sort(key=lambda view: _key(self.by.get(view)), reverse=self.is_reverse)
        rest = [view for view in views if self.by.get(view) in _UNSET]
        return [*with_value, *rest][:limit]

    def precedes(self, view: Mapping[str, Json], other: Mapping[str, Json]) -> bool:
        """Whether `first` puts *view* before *other*, whichever of them it gets first."""
        value, others = self.by.get(view), self.by.get(other)
        if value in _UNSET or others in _UNSET:
            return value not in _UNSET
        return _key(others) < _key(value) if self.is_reverse else _key(value) < _key(others)


def _key(value: Json) -> tuple[int, float, str]:
    """Return a sort key that puts numbers before text, whatever the field's type."""
    if isinstance(value, int | float):
        return (0, value, "")
    return (1, 0, searchable(str(value)))


def _select_fields(view: Mapping[str, Json], columns: list[FieldRef]) -> ChosenFields:
    chosen = {column.name: column.get(view) for column in columns}
    return ChosenFields({"id": view["id"], "short": view["short"], **chosen})


def _reject_unknown_names(registry: KindRegistry, query: Query) -> None:
    """Raise UsageError if a query that found nothing names an unknown kind or status."""
    kinds = any_of(query.kind)
    for kind in kinds:
        registry.known(kind)
    each_kind: Sequence[str | None] = kinds or [None]
    known = [status for kind in each_kind for status in registry.statuses(kind)]
    has_stages = not kinds or not CLAIMABLE.isdisjoint(map(registry.canonical_name, kinds))
    for status in any_of(query.status) if known else ():
        if not (has_stages and is_stage_word(status)) and not any(
            choice_of(status, (one,)) for one in known
        ):
            hint = alternatives(status, known)
            raise UsageError(f"{status!r:.60} is not a known status", hint=hint)


def _after(
    candidates: Iterator[tuple[int, WorknodeId]], worknode_id: WorknodeId, name: str
) -> Iterator[tuple[int, WorknodeId]]:
    """Skip the *candidates* up to and including *worknode_id*, to resume a paginated listing."""
    rest = dropwhile(lambda item: item[1] != worknode_id, candidates)
    if next(rest, None) is None:
        raise _not_listed(name)
    return rest


def _not_listed(name: str) -> Precondition:
    return Precondition(
        f"cannot continue after {name!r:.200}: it is not in the results",
        hint="list from the first page again, without --past",
    )


async def tree(context: Context, args: TreeArgs) -> list[TreeRow]:
    under = context.subtree(args["node"])
    below = await descendants(
        context.node, under, depth_max=args["depth"], limit=args["limit"], internal_files=False
    )
    candidates = islice(chain([(0, under)], below), args["limit"])
    make: ViewBuilder[WorknodeSummary] = short_line if context.is_short else Views.view
    rows: list[TreeRow] = [
        {**view, "depth": depth} async for depth, view in each_view(context, candidates, make=make)
    ]
    _warn_if_full(context, rows, "name a smaller subtree, or pass --depth")
    return rows


type ViewBuilder[View] = Callable[[Views, WorknodeId], View]


async def each_view[View](
    context: Context,
    worknodes: Iterable[tuple[int, WorknodeId]],
    item_filter: ItemFilter | None = None,
    *,
    make: ViewBuilder[View],
) -> AsyncGenerator[tuple[int, View]]:
    """
    Yield (depth, JSON form) for each of the items that is visible and passes the filter.

    Other trio tasks run in between, so *worknodes* must not iterate over the live tree, which can
    change. Each JSON form reflects the state at the time it is built.
    """
    views = context.views()
    slices = query_slices(context.node)
    checkpoint_interval = _CHECKPOINT_LINES if make is short_line else _CHECKPOINT_VIEWS
    for number, (depth, worknode_id) in enumerate(worknodes, 1):
        if context.can_see(worknode_id) and (item_filter is None or item_filter(worknode_id)):
            yield depth, make(views, worknode_id)
        if number % checkpoint_interval == 0:
            await slices.next()
            await context.node.settled()
            # Fetch them again: after a failed commit the old replica shows data that is not on
            # disk.
            views = context.views()


def short_line(views: Views, worknode_id: WorknodeId) -> WorknodeLine:
    """Return an item's summary for a listing, which is cheaper to build than its full JSON."""
    line = _line_of(views.replica, worknode_id, views.kinds)
    short = short_id(views.replica, worknode_id)
    return {
        "id": id_text(worknode_id),
        "short": short,
        "kind": line.kind,
        "title": line.title,
        "status": line.status,
        "priority": line.priority,
        "stage": views.stage_of(worknode_id) if views.stage_of else None,
        "path": views.path_of(worknode_id, safe_name(line.title) or short).path,
        **handler_key(read_fields(views.replica, worknode_id)),
    }


async def _search(
    context: Context, query: Query, where: Where, limit: int | None
) -> Iterator[WorknodeId]:
    """Return the items with the query's text in its part of the tree, best match first."""
    assert query.text is not None
    search = partial(text_index.search, await current_index(context.node), query.text)
    if query.astray:
        orphans = frozenset(context.node.astray.find())
        return await search(lambda match, _: match in orphans, where, limit)
    is_inside = inside(context.node.replica.store, _top_of(context, query))
    return await search(lambda _, parent: is_inside(parent), where, limit)
