"""Operations that show many Worknodes: list and tree."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping
from contextlib import aclosing
from functools import cache, partial
from itertools import chain, dropwhile, islice
from typing import Any, Final

import trio

from capability.ids import TRASH
from crdt.classes import frozen
from mesh.core.errors import Precondition, UsageError
from mesh.features.agents.assignment import mine
from mesh.features.query.search import catalogue, search
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.worknode.compose import NEW
from mesh.worknode.fuzzy_match import alternatives, as_choice, choice_of, searchable
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.parsing import Door
from mesh.worknode.predicate import Named, Predicate, named, quoted
from mesh.worknode.resolve import resolve
from mesh.worknode.search_index import brief
from mesh.worknode.view import Glance, Views, walk

#: After so many views, or lines, others get their turn.
_TURN_VIEWS: Final = 50
_TURN_LINES: Final = 500
#: So many more than are wanted are gathered before they are sorted and cut.
_SORTED_AT_ONCE: Final = 1_000
#: Options that are short for a condition, and on which field.
_SHORT: Final = {"priority": "priority", "assignee": "assignees", "label": "labels"}


async def list_(context: Context, given: dict[str, Any]) -> Any:
    door, limit = door_of(context), given["limit"]
    keeps, conditions = _filter(context, given, door), _conditions(given, door)
    columns = columns_of(given["fields"], door)
    order = None if given["sort"] is None else Order.of(given["sort"], door)
    every = await _walk(context, given)
    if order is None and not conditions and keeps is None:
        every = islice(every, limit)
    is_brief = context.is_short and not (conditions or columns or order)
    make = briefly(context) if is_brief else Glance
    found: list[dict[str, Any]] = []
    async with aclosing(each_view(context, every, keeps, make)) as views:
        async for _, view in views:
            if order is None and len(found) >= limit:
                break
            if all(condition(view) for condition in conditions):
                cut = columns if order is None else []
                found.append(view if is_brief else _cut(view, cut) if cut else view.whole())
            if order is not None and len(found) >= 2 * limit + _SORTED_AT_ONCE:
                found = order.first(found, limit)
    if not found:
        _refuse_unknown(door.registry, given)
        for name in (name for condition in conditions for name in condition.unknown):
            raise UsageError(
                f"nothing was found, and no kind has a field {name!r:.60}",
                hint=f"if it is one of yours: {NEW}{name}",
            )
    if order is None:
        return found
    found = order.first(found, limit)
    return [_cut(view, columns) for view in found] if columns else found


async def _walk(context: Context, given: dict[str, Any]) -> Iterator[tuple[int, bytes]]:
    """The Worknodes among which the wanted ones are, in their order."""
    found = await search(context, given) if given["text"] else None
    replica = context.node.replica
    under = TRASH if given["archived"] else replica.store.root
    every: Iterator[tuple[int, bytes]]
    if found is not None:
        every = ((0, node) for node in found)
    elif given["astray"]:
        every = ((0, node) for node in context.node.astray.find())
    else:
        every = walk(replica.store, resolve(replica, given["under"]) if given["under"] else under)
    if given["past"]:
        every = _past(every, resolve(replica, given["past"]), given["past"])
    return every


def columns_of(names: str | None, door: Door) -> list[Named]:
    """The fields that `--fields` names."""
    return [named(name.strip(), door) for name in (names or "").split(",") if name.strip()]


def door_of(context: Context) -> Door:
    """How this request is read: kinds, time, and names of other Worknodes."""
    replica = context.node.replica
    return Door(
        registry=KindRegistry.from_store(replica.store),
        now_ms=context.node.now().wall_ms,
        zone=LocalZone(),
        find=partial(resolve, replica),
    )


Keeps = Callable[[bytes], bool]


def _filter(context: Context, given: dict[str, Any], door: Door) -> Keeps | None:
    """What can be told before a Worknode's view is made; None if everything is wanted."""
    kinds, status = door.registry, given["status"]
    kind = given["kind"] and kinds.meant(given["kind"])
    is_mine = mine(context, given) if given["mine"] else None
    if status is None and kind is None and is_mine is None:
        return None

    @cache
    def meant(name: str) -> str:
        """What *status* is called by the Worknodes of this kind: a task that is done, completed."""
        return as_choice(choice_of(status, kinds.statuses(name)) or status)

    def keeps(node: bytes) -> bool:
        line = catalogue(context.node).line(context.node.replica, node, kinds)
        if kind is not None and line.kind != kind:
            return False
        if status is not None and (
            line.status is None or as_choice(str(line.status)) != meant(line.kind)
        ):
            return False
        return is_mine is None or is_mine(node)

    return keeps


def _conditions(given: dict[str, Any], door: Door) -> list[Predicate]:
    """`where`, and the options that are short for a condition."""
    texts = [] if given["where"] is None else [given["where"]]
    for option, name in _SHORT.items():
        if given[option] is not None:
            texts.append(f"{name} = {quoted(given[option])}")
    return [Predicate(text, door) for text in texts]


@frozen
class Order:
    """Views in the order of one field; those without it come last."""

    by: Named
    is_reverse: bool

    @classmethod
    def of(cls, text: str, door: Door) -> Order:
        """The order that `--sort` names."""
        return cls(named(text.removeprefix("-"), door), text.startswith("-"))

    def first(self, views: list[dict[str, Any]], limit: int) -> list[dict[str, Any]]:
        """The first of *views*, sorted; what is equal stays as it was."""
        have = [view for view in views if self.by.get(view) not in (None, "", [])]
        have.sort(key=lambda view: _key(self.by.get(view)), reverse=self.is_reverse)
        rest = [view for view in views if self.by.get(view) in (None, "", [])]
        return [*have, *rest][:limit]


def _key(value: Any) -> tuple[int, float, str]:
    """Numbers before texts, whatever else the field holds."""
    if isinstance(value, int | float):
        return (0, value, "")
    return (1, 0, searchable(str(value)))


def _cut(view: Mapping[str, Any], columns: list[Named]) -> dict[str, Any]:
    return {
        "id": view["id"],
        "short": view["short"],
        **{column.name: column.get(view) for column in columns},
    }


def _refuse_unknown(registry: KindRegistry, given: dict[str, Any]) -> None:
    """Where nothing was found: whether anything could have been, or a word was mistyped."""
    kind, status = given["kind"], given["status"]
    if kind is not None:
        registry.known(kind)
    known = registry.statuses(kind)
    if status is not None and known and not any(choice_of(status, (each,)) for each in known):
        raise UsageError(f"no status {status!r:.60}", hint=alternatives(status, known))


def _past(
    every: Iterator[tuple[int, bytes]], node: bytes, named: str
) -> Iterator[tuple[int, bytes]]:
    """What comes behind *node*."""
    rest = dropwhile(lambda item: item[1] != node, every)
    if next(rest, None) is None:
        raise Precondition(
            f"{named!r:.200} does not stand there now, so nothing comes behind it",
            hint="begin anew, without --past",
        )
    return rest


async def tree(context: Context, given: dict[str, Any]) -> Any:
    replica = context.node.replica
    under = resolve(replica, given["node"]) if given["node"] else replica.store.root
    below = walk(replica.store, under, depth_max=given["depth"])
    every = islice(chain([(0, under)], below), given["limit"])
    make = briefly(context) if context.is_short else Views.view
    return [{**view, "depth": depth} async for depth, view in each_view(context, every, make=make)]


Make = Callable[[Views, bytes], Any]


async def each_view(
    context: Context,
    nodes: Iterable[tuple[int, bytes]],
    keeps: Keeps | None = None,
    make: Make = Views.view,
) -> AsyncGenerator[tuple[int, Any], None]:
    """
    (depth, view) of those of *nodes* that are wanted, with turns for others in between.

    The walk is done at once, so that a move meanwhile can neither hide a Worknode nor show it
    twice; the views, which cost ten times as much, are made as things then are.
    """
    label = context.labels()
    views = Views(context.node.replica, label=label)
    turn = _TURN_VIEWS if make in {Views.view, Glance} else _TURN_LINES
    for number, (depth, node) in enumerate(list(nodes), 1):
        if keeps is None or keeps(node):
            yield depth, make(views, node)
        if number % turn == 0:
            await trio.lowlevel.checkpoint()
            await context.node.settled()
            # Asked anew: after a commit that failed the one before shows what is not on disk.
            views = Views(context.node.replica, label=label)


def briefly(context: Context) -> Make:
    """What people are shown of it, which is had at once."""

    def make(views: Views, node: bytes) -> dict[str, Any]:
        line = catalogue(context.node).line(views.replica, node, views.kinds)
        return brief(views, node, line)

    return make
