"""What a task waits for, and what came of it."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, Final

from mesh.core.errors import Precondition
from mesh.features.agents.claim_views import work_view
from mesh.features.tasks.results import BODY
from mesh.features.tree.handlers import show, update_sets
from mesh.operations.context import Context
from mesh.worknode.names import short_id, title_of
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text
from mesh.worknode.view import kind_of

#: Kinds that work leaves behind.
_DOCUMENTS: Final = frozenset({"artefact", "document", "report", "result"})
#: Worknodes that one answer has.
TREE_MAX: Final = 1_000
#: Characters of one text in an answer; `mesh show` has the whole.
TEXT_CHARACTERS_MAX: Final = 65_536


async def add(context: Context, given: dict[str, Any]) -> Any:
    """Also what was waived counts again."""
    node, other = _both(context, given)
    row = context.node.tasks.rows.get(node)
    if row is not None and other in row.waived:
        await update_sets(context, given, node, remove=(("waived", id_text(other)),))
    if other not in context.node.tasks.needs(node):
        await update_sets(context, given, node, add=(("depends_on", id_text(other)),))
    return await show(context, given)


async def remove(context: Context, given: dict[str, Any]) -> Any:
    node, other = _both(context, given)
    _refuse_free(context, node, other)
    if other in context.node.tasks.rows[node].needs:
        await update_sets(context, given, node, remove=(("depends_on", id_text(other)),))
    if node in context.node.tasks.rows[other].blocks:
        await update_sets(context, given, other, remove=(("blocks", id_text(node)),))
    return await show(context, given)


async def waive(context: Context, given: dict[str, Any]) -> Any:
    node, other = _both(context, given)
    _refuse_free(context, node, other)
    await update_sets(context, given, node, add=(("waived", id_text(other)),))
    return await show(context, given)


def _both(context: Context, given: dict[str, Any]) -> tuple[bytes, bytes]:
    context.node.tasks.refresh()
    replica = context.node.replica
    return resolve(replica, given["node"]), resolve(replica, given["on"])


def _refuse_free(context: Context, node: bytes, other: bytes) -> None:
    if other not in context.node.tasks.needs(node):
        replica = context.node.replica
        raise Precondition(
            f"{short_id(replica, node)} does not wait for {short_id(replica, other)}",
            hint=f"mesh dep tree {short_id(replica, node)}",
        )


async def tree(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """In depth first; what is needed twice stands once with all below it."""
    replica, backlog = context.node.replica, context.node.tasks
    backlog.refresh()
    todo = [(0, resolve(replica, given["node"]), False)]
    seen: set[bytes] = set()
    found: list[dict[str, Any]] = []
    while todo and len(found) < TREE_MAX:
        depth, node, is_waived = todo.pop()
        row = backlog.rows.get(node)
        if row is None:
            continue
        view = {**context.view(node), "depth": depth, "is_open": row.is_open, "waived": is_waived}
        found.append(view)
        if node not in seen:
            seen.add(node)
            needs = sorted(backlog.needs(node), key=backlog.urgency, reverse=True)
            todo += [(depth + 1, other, other in row.waived) for other in needs]
    return found


async def artifacts(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """Of those that it waited for first: that is what whoever begins reads."""
    node = resolve(context.node.replica, given["node"])
    needs = sorted(context.node.tasks.needs(node), key=context.node.tasks.urgency)
    every = chain.from_iterable(_left_by(context, task, given) for task in [*needs, node])
    return list(islice(every, TREE_MAX))


def _left_by(context: Context, task: bytes, given: dict[str, Any]) -> Iterator[dict[str, Any]]:
    replica = context.node.replica
    if not replica.store.exists(task):
        return
    view = work_view(context, task, given)
    of = {
        "task": {key: view[key] for key in ("id", "short", "title", "status")},
        "branch": view["fields"].get("branch"),
    }
    result = view["result"]
    if result is not None and result["text"]:
        line = {"title": result["text"], "kind": "result", "document": None}
        yield {**of, **line, "by": result["by"], "at": result["at"], "text": result["text"]}
    for other in replica.store.siblings(task):
        if kind_of(replica.store, other) in _DOCUMENTS:
            document = context.view(other)
            yield {
                **of,
                "title": title_of(replica, other),
                "kind": document["kind"],
                "document": document["id"],
                "by": document["created"]["by"],
                "at": document["created"]["at"],
                "text": _text(document["fields"]),
            }


def _text(fields: dict[str, Any]) -> str:
    """The parts of its body, one after the other, as far as an answer takes them."""
    names = [BODY, *(f"{BODY}_{number}" for number in range(2, 6))]
    parts = [fields[name] for name in names if isinstance(fields.get(name), str)]
    return "".join(parts)[:TEXT_CHARACTERS_MAX]
