"""
Audit export: a file that can be verified without a node and without trusting its author.

It contains the whole authority log, the requested entries, and enough signed headers to prove which
entries precede a revocation cutoff. `tools/verify_audit.py` reads it;
docs/development/formats/state.md defines the format.
"""

from __future__ import annotations

import json
import os
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, Literal, NotRequired, TypedDict

import trio
from attrs import evolve

from capability.boxes import decode_encrypted
from capability.data_body import is_padding
from capability.disclosure import subkey_of
from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey, WorknodeId
from mesh.core.errors import Conflict, Precondition, StorageError
from mesh.features.access.history import Change
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.worknode.lookup.names import WorknodeRef
from mesh.worknode.syntax.text import iso

FORMAT: Final = "worknode-mesh audit 1"
#: Maximum entries and headers per file, which bounds its size and the export time. An estimate.
EXPORTED_MAX: Final = 200_000
_CHECKPOINT_ENTRIES: Final = 50


class AuditOperation(Change):
    """One operation of an audited log entry: the change, whether it is valid, and if not, why."""

    worknode: WorknodeRef | None
    counts: bool
    reason: str | None


class AuditEntry(TypedDict):
    """One log entry in an audit report, with its author, authorizing grant and validity."""

    entry: str
    at: str
    by: str
    node_id: str
    session: str | None
    session_name: str | None
    lane: Literal["work", "rights"]
    seq: int
    grant: str | None
    counts: bool
    reason: str | None
    did: list[AuditOperation]
    #: Present if a pruning removed operations or text, so that the keeper vouches for the body.
    blanked: NotRequired[bool]
    #: Present if it has encrypted operations that this node cannot read.
    unread: NotRequired[bool]


def as_signed(entry_store: EntryStore, n: int) -> Entry:
    """Return entry *n*. If a pruning has only encrypted it, that has its signed plain body."""
    entry = entry_store.read(n)
    body = entry_store.plain_body(entry)
    return entry if body is None else evolve(entry, body=body, is_blanked=False)


async def write_export(
    context: Context, target: Path, rows: Sequence[AuditEntry], metadata: dict[str, str]
) -> None:
    """
    Export audited log entries to a new JSON file, with the evidence to verify them offline.

    Raises:
        Conflict: *target* exists.
        Precondition: The file would have more than `EXPORTED_MAX` entries.
        StorageError: The file cannot be written.
    """
    replica = context.node.replica
    number = replica.table.number
    requested = [number[bytes.fromhex(row["entry"])] for row in rows]
    authority_entries = [n for n in range(1, replica.table.last + 1) if not replica.table.lanes[n]]
    headers = _supporting_headers(replica, requested)
    if (count := len(authority_entries) + len(requested) + len(headers)) > EXPORTED_MAX:
        raise Precondition(
            f"the audit export needs {count} log entries, but the limit is {EXPORTED_MAX}",
            hint="export fewer entries with --limit",
        )
    document = {
        "format": FORMAT,
        "mesh": replica.mesh_id.hex(),
        "made_at": iso(context.node.now().wall_ms),
        "made_by": replica.author.hex(),
        **metadata,
        "authority": [entry.hex() async for entry in _encoded(replica, authority_entries)],
        "proofs": [_fork_proof(replica, author, lane) for author, lane in replica.forked()],
        "headers": [
            [signed.header_bytes.hex(), signed.signature.hex()]
            for signed in (replica.entry_store.read(n).signed_header for n in headers)
        ],
        "births": _origins(replica, requested),
        "entries": [
            _exported(replica.entry_store, n, row) for n, row in zip(requested, rows, strict=True)
        ],
    }
    if (pruning := replica.entry_store.ledger.pruning) is not None:
        document["pruning"] = pruning.encode().hex()
    await trio.to_thread.run_sync(_write, target, json.dumps(document, indent=1))


def _exported(entry_store: EntryStore, n: int, row: AuditEntry) -> dict[str, object]:
    entry = as_signed(entry_store, n)
    exported: dict[str, object] = {
        "entry": entry.encode().hex(),
        "counts": row["counts"],
        "reason": row["reason"],
        "operations": [operation["counts"] for operation in row["did"]],
    }
    if "blanked" in row:
        exported["blanked"] = True
    data = entry_store.data_of(entry)
    if data is not None and data.keys is not None:
        boxes = decode_encrypted(entry.body).with_firsts()
        opened = ((box, data.keys[first]) for first, box in boxes)
        exported["keys"] = [key and subkey_of(box, key).hex() for box, key in opened]
        exported["indexes"] = [at for at, op in enumerate(data.ops) if not is_padding(op)]
    return exported


async def _encoded(replica: Replica, numbers: Iterable[int]) -> AsyncIterator[bytes]:
    entry_store = replica.entry_store
    for index, n in enumerate(numbers):
        yield entry_store.read(n).encode()
        if index % _CHECKPOINT_ENTRIES == _CHECKPOINT_ENTRIES - 1:
            await trio.lowlevel.checkpoint()
            entry_store.require_current()


def _supporting_headers(replica: Replica, requested: Sequence[int]) -> list[int]:
    """
    Return the additional log entries whose signed headers an audit export must include.

    These are an author's other entries from the first exported one onwards. A verifier needs that
    hash chain if the author's permissions were revoked, if its log has forked, or if `mesh adopt`
    made exported entries valid again after a revocation.
    """
    table = replica.table
    ledger = replica.entry_store.ledger
    first: dict[NodeKey, int] = {}
    for n in requested:
        if table.lanes[n] == LANE_DATA:
            first[table.authors[n]] = min(first.get(table.authors[n], 1 << 62), table.seqs[n])
    numbers: list[int] = []
    for author, seq in sorted(first.items()):
        log = ledger.lane(author, LANE_DATA)
        assert log is not None, "an entry of this log is stored"
        is_revoked = any(ledger.cuts_of(act.id) for act in ledger.grants_held(author))
        if is_revoked or log.fork_seq is not None or not table.adopted.isdisjoint(requested):
            numbers += [table.number[entry_id] for _, entry_id in log.stored_from(seq)]
    return sorted(set(numbers) - set(requested))


def _fork_proof(replica: Replica, author: NodeKey, lane: int) -> list[list[str]]:
    headers = replica.port.fork_proof(author, lane) or ()
    return [[header.header_bytes.hex(), header.signature.hex()] for header in headers]


def _origins(replica: Replica, requested: Sequence[int]) -> list[list[str | int]]:
    """
    Return the values from which the id of each item changed by exported entries was derived.

    These are its parent at creation and a key that is unique under that parent. Ancestors are
    included, so that a verifier can check that each item is in a subtree that its writer was
    permitted to change.
    """
    births = replica.store.origins
    origins: dict[WorknodeId, list[str | int]] = {}

    def path(worknode_id: WorknodeId) -> Iterator[WorknodeId]:
        while worknode_id not in origins and (origin := births.get(worknode_id)) is not None:
            yield worknode_id
            worknode_id = origin.parent

    for n in requested:
        for touched in touched_by(replica.entry_store.data_at(n)):
            for worknode_id in path(touched):
                origin = births[worknode_id]
                origins[worknode_id] = [
                    worknode_id.hex(),
                    origin.parent.hex(),
                    origin.key_class,
                    origin.key.hex(),
                ]
    return list(origins.values())


def _write(target: Path, text: str) -> None:
    try:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
        with os.fdopen(os.open(target, flags, 0o600), "w", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise Conflict(
            f"the export file {target} already exists", hint="choose another file name"
        ) from None
    except OSError as error:
        raise StorageError(f"cannot write the audit export {target}: {error.strerror}") from error
