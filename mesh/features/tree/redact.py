"""`mesh redact`: hide a secret that was written to an item by mistake."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.writes import AddToSet, RemoveFromSet, Write
from mesh.features.index.service import index_of
from mesh.operations.args import RedactArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.texts import pointer_to
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.redaction import (
    REDACTIONS,
    REDACTIONS_MAX,
    SECRET_CHARS_MIN,
    redactions,
)


class Redaction(WorknodeSummary):
    """The response of `mesh redact`: the item, and whether the secret is hidden."""

    redacted: bool


async def redact(context: Context, args: RedactArgs) -> Redaction:
    secret = (args["secret"] or "").strip()
    if len(secret) < SECRET_CHARS_MIN:
        raise UsageError(
            f"the secret to hide has only {len(secret)} characters; at least {SECRET_CHARS_MIN} "
            "are needed",
            hint="include some of the text around it, and pass it on standard input with --file -",
        )
    # A buffered write is in no log entry until the buffer is flushed. That also takes a snapshot,
    # for which claims wait.
    if context.node.replica.pending.touches(resolve(context.node.replica, args["node"])):
        await context.node.seal()
    replica = context.node.replica
    item = resolve(replica, args["node"])
    redacted = redactions(replica)
    root = replica.store.root
    existing = [pointer for pointer, text in redacted.items() if text == secret]
    writes: list[Write] = []
    if args["undo"]:
        if not existing:
            raise NotFound(
                "this text is not redacted, so there is nothing to undo",
                hint="pass exactly the redacted text",
            )
        writes += [RemoveFromSet(root, *REDACTIONS[:2], pointer) for pointer in existing]
    elif not existing:
        if len(set(redacted.values())) >= REDACTIONS_MAX:
            raise Precondition(
                f"the mesh already has {REDACTIONS_MAX} redactions, which is the limit",
                hint="erase them with `mesh prune`, or remove one whose secret has been replaced: "
                "mesh redact ITEM --undo --file -",
            )
        writes.append(AddToSet(root, *REDACTIONS[:2], _pointer(replica, item, secret)))
    if writes:
        await context.submit(writes)
        await index_of(context.node).purge()
    return {
        **context.views().brief(item),
        "redacted": not args["undo"],
    }


def _pointer(replica: Replica, item: WorknodeId, secret: str) -> bytes:
    for n in replica.entry_store.touching(item):
        entry = replica.entry_store.read(n)
        if pointer := pointer_to(replica.entry_store, entry, secret, item):
            return pointer
    raise NotFound(
        f"the text does not occur in the history of {short_id(replica, item)}",
        hint="find the item with `mesh search`; for an attached file or log use `mesh file delete`",
    )
