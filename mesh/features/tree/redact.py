"""`mesh redact`: hide a secret that was written to an item by mistake."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.features.index.service import index_of
from mesh.operations.args import RedactArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.names import short_id
from mesh.worknode.reading import read_fields
from mesh.worknode.redaction import (
    POINTER,
    REDACTED,
    REDACTIONS,
    REDACTIONS_MAX,
    SECRET_CHARS_MIN,
    redactions,
)
from mesh.worknode.resolve import resolve
from mesh.worknode.view import HIDDEN, WorknodeSummary


class Redaction(WorknodeSummary):
    """The response of `mesh redact`: whether the secret is hidden, and the fields rewritten."""

    redacted: bool
    overwritten: list[str]


async def redact(context: Context, args: RedactArgs) -> Redaction:
    secret = (args["secret"] or "").strip()
    if len(secret) < SECRET_CHARS_MIN:
        raise UsageError(
            f"the secret to hide has only {len(secret)} characters; at least {SECRET_CHARS_MIN} "
            "are needed",
            hint="include some of the text around it, and pass it on standard input with --file -",
        )
    # A buffered write is in no log entry until the buffer is flushed.
    await context.node.seal()
    replica = context.node.replica
    item = resolve(replica, args["node"])
    redacted = redactions(replica)
    root = replica.store.root
    existing = [pointer for pointer, text in redacted.items() if text == secret]
    overwrites = [] if args["undo"] else _overwrites(replica, item, secret)
    writes: list[Write] = [*overwrites]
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
        index_of(context.node).purge()
    return {
        **context.views().brief(item),
        "redacted": not args["undo"],
        "overwritten": [write.name for write in overwrites],
    }


def _pointer(replica: Replica, item: WorknodeId, secret: str) -> bytes:
    data = secret.encode()
    for n in replica.entry_store.touching(item):
        entry = replica.entry_store.read(n)
        if (offset := entry.body.find(data)) >= 0:
            return POINTER.pack(entry.id, offset, len(data))
    raise NotFound(
        f"the text does not occur in the history of {short_id(replica, item)}",
        hint="find the item with `mesh search`; for an attached file or log use `mesh file delete`",
    )


def _overwrites(replica: Replica, item: WorknodeId, secret: str) -> list[SetRegister]:
    """
    Return writes that replace a secret in an item's text fields with a placeholder.

    Nodes of version 0.1.0 do not support redaction, but they apply these ordinary writes.
    """
    fields = read_fields(replica, item)
    return [
        SetRegister(item, ns, name, text.replace(secret, REDACTED))
        for ns, name, type_code in fields.cell_keys()
        if (ns, type_code) == (NS_PLAIN, REGISTER)
        and not name.startswith(HIDDEN)
        and isinstance(text := fields.register(ns, name), str)
        and secret in text
    ]
