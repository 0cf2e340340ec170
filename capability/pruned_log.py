"""
Checks of a stored log against its pruning.

The author's signature does not cover a blanked body, so such a body is checked against the
manifest.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from capability.entry import DATA_KINDS, Entry
from capability.errors import FormError
from capability.ids import ID_BYTES, body_hash
from capability.keys import verify
from capability.pruning import Manifest, Pruning, decode_pruning


def signed_pruning(data: bytes, mesh_id: bytes) -> Pruning:
    """
    Decode a stored pruning and verify its signature. Raises FormError.

    This does not check that the signer is the mesh's keeper.
    """
    pruning = decode_pruning(data)
    if not pruning.order.is_signed(mesh_id, verify):
        raise FormError(f"the order of pruning {pruning.order.generation} has a bad signature")
    return pruning


def kept_ids(manifest: Manifest) -> Iterator[bytes]:
    return (manifest.kept[at : at + ID_BYTES] for at in range(0, len(manifest.kept), ID_BYTES))


def has_listed_body(entry: Entry, pruning: Pruning | None) -> bool:
    """Whether an entry's body is the one that *pruning* lists or, if unlisted, the signed one."""
    listed = None if pruning is None else pruning.manifest.blanked.get(entry.id)
    if listed is None:
        return not entry.is_blanked
    return entry.header.kind in DATA_KINDS and body_hash(entry.body) == listed


def check_log(entries: Iterable[Entry], pruning: Pruning | None, *, is_whole: bool = True) -> None:
    """
    Raise FormError unless a stored log agrees with its pruning.

    The log must begin with the kept entries, in the manifest's order, and every later entry must be
    above its lane's floor. If the log is still being downloaded (*is_whole* is false), only the
    bodies are checked.
    """
    kept = iter(()) if pruning is None else kept_ids(pruning.manifest)
    for n, entry in enumerate(entries, start=1):
        if not has_listed_body(entry, pruning):
            raise FormError(f"the body of entry {n} is neither signed nor listed by a pruning")
        header = entry.header
        listed = next(kept, None)
        floor = 0 if pruning is None else pruning.manifest.floor(header.author, header.lane)
        is_in_place = header.seq > floor if listed is None else entry.id == listed
        if is_whole and not is_in_place:
            raise FormError(f"entry {n} is not the one that the pruning keeps there")
    if is_whole and next(kept, None) is not None:
        raise FormError("entries that the pruning keeps are missing")
