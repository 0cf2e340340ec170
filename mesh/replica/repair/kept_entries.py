"""
What a repair keeps of a pruned log.

If the pruning or one of its entries is damaged, the repair lists what has survived in a
*provisional* pruning. No keeper signs that, so no peer follows it, and any real order replaces it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from attrs import evolve

from capability.entry import KIND_GENESIS, Entry
from capability.errors import FormError
from capability.ids import body_hash
from capability.keys import SeedSigner
from capability.lane import LaneKey
from capability.pruned_log import has_listed_body, kept_ids
from capability.pruning import Manifest, Order, PrunedKeys, Pruning, decode_pruning

#: The seed of the key that signs provisional prunings. It is no secret, and has no permission.
_PROVISIONAL_SEED: Final = bytes(32)
_NOTHING_KNOWN: Final = Manifest(0, {}, {}, b"", {}, PrunedKeys(), {}, {})


def pruned_log(
    stored: bytes, entries: Sequence[Entry], mesh_id: bytes
) -> tuple[Pruning, list[Entry]]:
    """Return the pruning for salvaged *entries*, and those to store, the kept ones first."""
    try:
        pruning = decode_pruning(stored)
    except FormError:
        kept = _up_to_last_gaps(entries)
        pruning = _provisional(None, kept, mesh_id)
    else:
        by_id = {entry.id: entry for entry in entries if has_listed_body(entry, pruning)}
        kept = [by_id[it] for it in kept_ids(pruning.manifest) if it in by_id]
        if len(kept) < pruning.manifest.count:
            pruning = _provisional(pruning, kept, mesh_id)
    beyond = (it for it in entries if it.header.seq > pruning.manifest.floor(*_lane_of(it)))
    return pruning, [*kept, *(entry for entry in beyond if not entry.is_blanked)]


def _lane_of(entry: Entry) -> LaneKey:
    return entry.header.author, entry.header.lane


def _up_to_last_gaps(entries: Sequence[Entry]) -> list[Entry]:
    """Return the entries up to the lowest floors that explain all gaps and blanked bodies."""
    by_position = {(_lane_of(entry), entry.header.seq): entry for entry in entries}
    floors: dict[LaneKey, int] = {}
    for (key, seq), entry in by_position.items():
        follows_gap = seq > 1 and (key, seq - 1) not in by_position
        if follows_gap or entry.is_blanked or entry.header.kind == KIND_GENESIS:
            floors[key] = max(seq, floors.get(key, 0))
    kept = (entry for (key, seq), entry in by_position.items() if seq <= floors.get(key, 0))
    return sorted(
        kept, key=lambda it: (it.header.kind != KIND_GENESIS, it.header.lane, it.header.seq)
    )


def _provisional(real: Pruning | None, kept: Sequence[Entry], mesh_id: bytes) -> Pruning:
    manifest = evolve(
        real.manifest if real else _NOTHING_KNOWN,
        floors={_lane_of(entry): (entry.header.seq, entry.id) for entry in kept},
        kept=b"".join(entry.id for entry in kept),
        blanked={entry.id: body_hash(entry.body) for entry in kept if entry.is_blanked},
    )
    generation, at_ms = (real.order.generation, real.order.at_ms) if real else (1, 0)
    signer = SeedSigner(_PROVISIONAL_SEED)
    order = Order.sign(signer, mesh_id, manifest.encode(), generation=generation, at_ms=at_ms)
    return Pruning(order, manifest)
