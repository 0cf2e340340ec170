"""
The subprocess that verifies, on a copy of the database, what a new node downloaded from a peer.

`mesh.node.bootstrap_verify` starts it. The state is checked first. Each entry includes its
predecessor's hash, so the last signature of a log authenticates all of it; the other signatures
matter only to peers, which receive entries one by one. Below the floors of a pruning, the keeper's
order authenticates the entries.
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
from capability.errors import CapabilityError, FormError
from capability.ids import NodeKey, WorknodeId
from capability.keys import SEED_BYTES, SeedSigner
from capability.ledger import Ledger
from capability.pruned_log import check_log
from mesh.core.errors import MeshError
from mesh.core.records import PutSnapshot
from mesh.node.clock import wall_ms
from mesh.replica.replica import RULES_VERSION
from mesh.replica.state import former_keys
from mesh.replica.state.compare import difference, same_waiting_ops
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.replica.state.keychain import Keychain
from mesh.replica.state.load import load_entry_store, read_proof
from mesh.replica.write.genesis import META_MESH
from mesh.storage import SqliteStore

STATE: Final = "state"
SIGNATURES: Final = "signatures"
#: Run at a low CPU priority.
_NICENESS: Final = 10
#: The copy has the node's keys of an encrypted mesh as if they were former keys of this one.
CHECKER: Final = SeedSigner(bytes(SEED_BYTES))


def main() -> None:
    """
    Verify a new node's downloaded data, and print the problems found as JSON.

    This is the entry point of a subprocess. Its arguments are the path of a database copy and the
    name of the check to run.
    """
    os.nice(_NICENESS)
    # Everything that the process allocates stays in use until it exits.
    gc.disable()
    print(json.dumps(find_problems(Path(sys.argv[1]), sys.argv[2])))  # noqa: T201 - read by the parent process


def find_problems(copy: Path, check: str) -> dict[str, str]:
    """
    Verify the log and state snapshot that a new node downloaded from a peer.

    Args:
        copy: A copy of the node's database, which is modified.
        check: `STATE` replays the log and compares the result with the snapshot; `SIGNATURES`
            verifies the signature of every log entry.

    Returns:
        A description of the first problem under the key `log` or `state`, depending on which is
            wrong. The other value is empty, and both are if there is no problem.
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
    """
    Describe how a downloaded state snapshot differs from a replay of the log; "" if equal.

    An invalid log raises an exception instead.
    """
    load = partial(
        load_entry_store,
        store,
        mesh_id=mesh_id,
        author=NodeKey(b""),
        wall_ms=wall_ms(),
        rules=RULES_VERSION,
        signer=CHECKER,
    )
    snapshot = store.snapshot() or (0, b"")
    store.commit([PutSnapshot(0, b"")])
    replayed = load()
    _check_pruning(replayed)
    for signed in _unchained_entries(replayed):
        verify_entry(signed, mesh_id)
    store.commit([PutSnapshot(*snapshot)])
    try:
        from_snapshot = load()
        if from_snapshot.saved_n != snapshot[0]:
            return "the snapshot cannot be read"
        # A malicious sender could otherwise leave another member's write pending forever.
        waiting_problem = (
            ""
            if same_waiting_ops(from_snapshot, replayed)
            else "the operations on items not yet received"
        )
        return difference(from_snapshot, replayed) or waiting_problem
    except Exception as error:  # noqa: BLE001 - a peer's snapshot can cause any error
        return f"the snapshot cannot be read: {error}"


def _check_pruning(replayed: EntryStore) -> None:
    """Raise FormError unless the keeper vouches for all gaps and blanked bodies."""
    pruning = replayed.ledger.pruning
    if pruning is not None and not replayed.ledger.is_keeper(pruning.order.keeper):
        raise FormError("the pruning is not signed by the keeper")
    check_log((stored.entry for stored in replayed.reader.entries()), pruning)


def _unchained_entries(entry_store: EntryStore) -> Iterator[Entry | SignedHeader]:
    """
    Yield the log entries whose signatures must be checked, as no later entry hashes them.

    These are the last entry of each author's log. Where an author signed conflicting entries, they
    include every entry on the other branches, and the headers stored as evidence of the conflict.
    """
    for key in entry_store.ledger.lanes():
        if lane := entry_store.ledger.lane(*key):
            yield from (
                entry_store.read(entry_store.table.number[entry_id])
                for entry_id in (lane.tip[1], *lane.branches)
            )
    for proof in entry_store.reader.proofs():
        yield from read_proof(proof)


def _log_problem(store: SqliteStore, mesh_id: bytes) -> str:
    """Describe the first invalid log entry or wrong row of the log's index; "" if there is none."""
    touching: dict[WorknodeId, list[int]] = {}
    keys = former_keys.decode(store.meta(former_keys.META), CHECKER, mesh_id)
    keychain = Keychain.of(Ledger(mesh_id), CHECKER, keys)
    for stored in store.entries():
        try:
            verify_entry(stored.entry, mesh_id)
        except CapabilityError as error:
            return f"entry {stored.n}: {error}"
        for node in dict.fromkeys(touched_by(keychain.data_of(stored.entry))):
            touching.setdefault(node, []).append(stored.n)
    for node, numbers in touching.items():
        if store.touching(node) != numbers:
            return f"the index of {node.hex()[:8]}"
    return ""
