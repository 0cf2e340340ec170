"""What a pruning of an encrypted mesh adds: it encrypts each plain body, and its own notes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from capability.data_body import EMPTY_BODY, build_data, decode_data
from capability.entry import Entry
from capability.errors import FormError
from capability.ids import TRASH, NodeKey
from capability.ops import NS_PLAIN, OP_REGISTER, Op, Register
from mesh.core.errors import Unavailable
from mesh.core.limits import GROUP_BYTES_MAX
from mesh.replica.pruning.choice import Choice
from mesh.replica.state import pruned_notes
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write import boxing

_NO_KEYS: Final = "this node does not have all keys of the mesh yet, so nothing was pruned"


def epoch_of_pruning(entry_store: EntryStore, wall_ms: int) -> bytes:
    """Return the epoch for new boxes. Raises Unavailable if some box could not be rewritten."""
    keychain = entry_store.keychain
    current = keychain.current_epoch(wall_ms)
    if current is None or not all(keychain.covers(it, [()]) for it in keychain.held):
        raise Unavailable(_NO_KEYS, hint="try again while a full reader is connected")
    return current


def key_holders(entry_store: EntryStore, epoch: bytes) -> set[NodeKey]:
    """
    Return the members whose lanes and grants must stay.

    Keys depend on the entries that give them, and on the revocations that those name. The expiry
    of a member that holds *epoch* has yet to end that.
    """
    members = set()
    for giving in entry_store.keychain.epochs.givings:
        members |= {giving.header.author, *(author for author, _ in giving.keys.seen)}
        members |= {it.recipient for it in giving.keys.shares if it.epoch == epoch}
    return members


def converted(entry_store: EntryStore, entry: Entry, body: bytes, epoch: bytes) -> bytes:
    """Return the encrypted form of *body*, which is what stays of a plain entry."""
    try:
        data = decode_data(body)
    except FormError:
        return EMPTY_BODY
    return boxing.converted(entry_store, data, entry_store.keychain.position_of(entry), epoch)


def boxed_notes(entry_store: EntryStore, choice: Choice, epoch: bytes) -> dict[str, bytes]:
    """Return the notes of the manifest: those of *choice*, and the earlier ones that it leaves."""
    whole = {**entry_store.store.notes, **{name: [it] for name, it in choice.notes.items()}}
    notes = {name: [(TRASH, it) for it in parts] for name, parts in whole.items()}
    operations = [
        Op(OP_REGISTER, 0, item, (), Register(NS_PLAIN, name, part))
        for name, parts in sorted({**notes, **choice.note_parts}.items())
        for item, part in parts
    ]
    places = zip(
        _groups(entry_store, operations),
        pruned_notes.positions(entry_store.ledger.mesh_id),
        strict=False,
    )
    return pruned_notes.named(
        boxing.encrypted(entry_store, build_data(it), at, epoch) for it, at in places
    )


def _groups(entry_store: EntryStore, operations: Sequence[Op]) -> Iterator[list[Op]]:
    """Divide *operations* among at least one body."""
    group: list[Op] = []
    size = 0
    for op in operations:
        assert isinstance(op.payload, Register) and isinstance(op.payload.value, bytes)
        if size > GROUP_BYTES_MAX:
            yield group
            group, size = [], 0
        group.append(op)
        size += len(op.payload.value) + boxing.box_bytes(entry_store, [op])
    yield group
