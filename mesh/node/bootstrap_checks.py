"""
The subprocess that verifies bootstrap data on a copy of the database.

`mesh.node.bootstrap_verify` starts it. The state is checked first. Each entry includes its
predecessor's hash, so the last signature of a log authenticates all of it; the other signatures
matter only to peers, which receive entries one by one.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from capability.entry import Entry, SignedHeader, verify_entry
from capability.errors import CapabilityError
from capability.ids import NodeKey, WorknodeId
from capability.verifier import data_of
from mesh.core.errors import MeshError
from mesh.core.records import PutSnapshot
from mesh.node.clock import wall_ms
from mesh.replica.replica import RULES_VERSION
from mesh.replica.state.compare import difference, same_waiting_ops
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.replica.state.load import load_entry_store, read_proof
from mesh.replica.write.genesis import META_MESH
from mesh.storage import SqliteStore

STATE: Final = "state"
SIGNATURES: Final = "signatures"
#: Run at a low CPU priority.
_NICENESS: Final = 10


def main() -> None:
    """Run the subprocess; its command-line arguments are those of `find_problems`."""
    os.nice(_NICENESS)
    # Everything that the process allocates stays in use until it exits.
    gc.disable()
    print(json.dumps(find_problems(Path(sys.argv[1]), sys.argv[2])))  # noqa: T201 - to who started it


def find_problems(copy: Path, check: str) -> dict[str, str]:
    """
    Return the problem found in the `log`, or else in the `state`; empty if there is none.

    Args:
        copy: A copy of the database, which is modified.
        check: `STATE` applies every entry; `SIGNATURES` verifies every signature.
    """
    with SqliteStore(copy) as store:
        mesh_id = store.meta(META_MESH) or b""
        try:
            if check == STATE:
                return {"log": "", "state": _state_problem(store, mesh_id)}
            return {"log": _log_problem(store, mesh_id), "state": ""}
        except (MeshError, CapabilityError, ValueError, LookupError, TypeError) as error:
            return {"log": f"{type(error).__name__}: {error}", "state": ""}


def _state_problem(store: SqliteStore, mesh_id: bytes) -> str:
    """Return how the received snapshot differs from a replay of the log, which must be valid."""
    load = partial(
        load_entry_store,
        store,
        mesh_id=mesh_id,
        author=NodeKey(b""),
        wall_ms=wall_ms(),
        rules=RULES_VERSION,
    )
    snapshot = store.snapshot() or (0, b"")
    store.commit([PutSnapshot(0, b"")])
    replayed = load()
    for signed in _unchained_entries(replayed):
        verify_entry(signed, mesh_id)
    store.commit([PutSnapshot(*snapshot)])
    try:
        from_snapshot = load()
        if from_snapshot.saved_n != snapshot[0]:
            return "it cannot be read"
        # A malicious sender could otherwise leave another member's write pending forever.
        waiting_problem = (
            ""
            if same_waiting_ops(from_snapshot, replayed)
            else "the operations that wait for an origin"
        )
        return difference(from_snapshot, replayed) or waiting_problem
    except Exception as error:  # noqa: BLE001 - whatever somebody else's snapshot leads to
        return f"it cannot be read: {error}"


def _unchained_entries(entry_store: EntryStore) -> Iterator[Entry | SignedHeader]:
    """Yield what no later entry authenticates: log heads, forked branches and fork proofs."""
    for key in entry_store.ledger.lanes():
        if lane := entry_store.ledger.lane(*key):
            yield from (
                entry_store.read(entry_store.table.number[entry_id])
                for entry_id in (lane.tip[1], *lane.branches)
            )
    for proof in entry_store.reader.proofs():
        yield from read_proof(proof)


def _log_problem(store: SqliteStore, mesh_id: bytes) -> str:
    """Return the first problem in the entries or their index."""
    touching: dict[WorknodeId, list[int]] = {}
    for stored in store.entries():
        try:
            verify_entry(stored.entry, mesh_id)
        except CapabilityError as error:
            return f"entry {stored.n}: {error}"
        for node in dict.fromkeys(touched_by(data_of(stored.entry))):
            touching.setdefault(node, []).append(stored.n)
    for node, numbers in touching.items():
        if store.touching(node) != numbers:
            return f"the index of {node.hex()[:8]}"
    return ""
