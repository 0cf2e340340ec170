"""
The notes of a pruning's manifest, which have sums for items. In an encrypted mesh they are boxed.

Each part of a note is then a register write in the box of its item, in a body that is no entry's.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import count

from capability.boxes import Position, decode_encrypted, open_boxes
from capability.errors import FormError
from capability.ids import ZERO_ID, NodeKey
from capability.ops import Register
from capability.pruning import BOXED
from mesh.replica.state.keychain import Keychain
from mesh.worknode.state.store import Store


def is_converted(store: Store) -> bool:
    """Whether the latest pruning has encrypted all that it keeps."""
    return store.manifest is not None and store.manifest.is_encrypted


def positions(mesh_id: bytes) -> Iterator[Position]:
    return (Position(mesh_id, NodeKey(ZERO_ID), number) for number in count())


def named(bodies: Iterable[bytes]) -> dict[str, bytes]:
    return {f"{BOXED}{number}": body for number, body in enumerate(bodies)}


def read_notes(notes: Mapping[str, bytes], keychain: Keychain) -> dict[str, list[bytes]]:
    """Return the parts of each note that this node can read."""
    parts = {name: [note] for name, note in notes.items() if not name.startswith(BOXED)}
    for position in positions(keychain.epochs.ledger.mesh_id):
        if (data := notes.get(f"{BOXED}{position.seq}")) is None:
            break
        with suppress(FormError):
            body = decode_encrypted(data)
            for op in open_boxes(body, position, partial(keychain.key_for, body.epoch)).ops:
                if op and isinstance(op.payload, Register) and isinstance(op.payload.value, bytes):
                    parts.setdefault(op.payload.name, []).append(op.payload.value)
    return parts
