"""The stubs that a person has yet to look at, and what was written to them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, OP_RESULT
from crdt.cells import SET, Dot, dot_entry
from crdt.codec import Value
from crdt.hlc import milliseconds
from mesh.core.waits import Wait, new_wait
from mesh.features.agents.claim_views import ResultView
from mesh.operations.context import Context
from mesh.worknode.lifecycle.delivery import DELIVERED_ATTEMPTS, RESULT
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import members
from mesh.worknode.resumption.pruned import Stubs, erased_above, late_writes, needs_review
from mesh.worknode.state.task_state import is_ok
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import id_text, iso, node_of

#: The heading and the next step of each cause.
LATE: Final = {
    "pruned_reopened": (
        "reopened after it was pruned, so it does not run",
        "create a new task from the text in `mesh show {task}`; then: mesh close {task}",
    ),
    "pruned_written": (
        "written to after it was pruned",
        "see mesh show {task}; to dismiss it: mesh close {task}",
    ),
    "erased_written": (
        "an erased tenant has had late writes",
        "to erase these too, on the keeper: mesh prune {task}",
    ),
}
_NAMED_MAX: Final = 8


def unreviewed_stubs(context: Context) -> Iterator[tuple[WorknodeId, Wait]]:
    stubs = context.services.get(Stubs)
    stubs.refresh(context.node.replica.store)
    for stub in sorted(stubs.items):
        if (wait := stub_wait(context, stub)) is not None:
            yield stub, wait


def late_results(context: Context, stub: WorknodeId) -> list[ResultView]:
    """Return a stub's results and last delivery. The replay ignores those of pruned claims."""
    store = context.node.replica.store
    results = [
        _result_view(context, step.at, step.attempt, step.value[1])
        for step in sorted(store.worknodes[stub].steps, key=lambda step: step.hlc)
        if step.code == OP_RESULT and isinstance(step.value, tuple) and is_ok(step)
    ]
    cell = store.register(stub, NS_PLAIN, RESULT)
    creates = store.worknodes[stub].creates
    if cell is not None and dot_entry(cell.dot) not in map(dot_entry, creates):
        attempts = members(context.node.replica, stub, NS_PLAIN, DELIVERED_ATTEMPTS, SET)
        attempt = max((it for it in attempts if type(it) is int), default=0)
        return results or [_result_view(context, cell.dot, attempt, cell.value)]
    return results


def _result_view(context: Context, at: Dot, attempt: int, value: Value) -> ResultView:
    replica = context.node.replica
    author = replica.author_of(at)
    document = node_of(value)
    return {
        "by": context.labels()(author) or author.hex()[:8],
        "attempt": attempt,
        "at": iso(milliseconds(replica.table.hlcs[dot_entry(at)])),
        "text": redacted(replica, value) if isinstance(value, str) else None,
        "document": None if document is None else id_text(document),
    }


def stub_wait(context: Context, item: WorknodeId) -> Wait | None:
    replica = context.node.replica
    label = context.labels()
    if not needs_review(replica.store, item):
        return None
    if erased_above(replica.store, item) == item:
        message, hint = LATE["erased_written"]
        return new_wait("erased_written", message, hint.format(task=short_id(replica, item)))
    writes = list(late_writes(replica.store.worknodes[item]))
    names = list(dict.fromkeys(name for name, _ in writes))
    authors = {replica.author_of(at) for _, at in writes}
    machines = sorted(label(key) or key.hex()[:8] for key in authors)
    code = "pruned_reopened" if "reopening" in names else "pruned_written"
    message = f"late writes by {', '.join(machines[:_NAMED_MAX])}: {', '.join(names[:_NAMED_MAX])}"
    since_hlc = min(replica.table.hlcs[dot_entry(at)] for _, at in writes)
    hint = LATE[code][1].format(task=short_id(replica, item))
    return new_wait(code, message, hint, since=iso(milliseconds(since_hlc)))
