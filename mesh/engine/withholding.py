"""
The one check on what leaves for a member that is no full reader: it gets no plain text.

A full reader's entry is plain if it was written before its author knew that the mesh is encrypted.
It reaches a restricted member only once the keeper's pruning has encrypted it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from attrs import evolve

from capability.entry import decode_entry
from capability.errors import FormError
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.engine.hello import is_member
from mesh.engine.status import LinkState
from mesh.engine.wire import TAGS, decode_message, encode_message
from mesh.gossip.messages import Entries, Push
from mesh.replica.bootstrap.sender import BootstrapData
from mesh.replica.pruning.exchange import Kept, Offer
from mesh.replica.replica import Replica
from mesh.replica.state.pruned_notes import is_converted

#: The tags of the messages that carry entries, state or a manifest.
_EXAMINED: Final = frozenset(
    bytes([TAGS[it]]) for it in (Push, Entries, Kept, Offer, BootstrapData)
)


def without_plain_text(
    effects: Iterable[Effect], links: Mapping[int, LinkState], replica: Replica, now: Now
) -> list[Effect]:
    """Return *effects* without what their recipients may not read."""
    kept: list[Effect] = []
    for effect in effects:
        match effect:
            case Send(link, data) if data[1:2] in _EXAMINED:
                is_free = _reads_all(links.get(link), replica, now)
                if (part := data if is_free else _readable_part(data, replica)) is not None:
                    kept.append(evolve(effect, data=part))
            case _:
                kept.append(effect)
    return kept


def _reads_all(state: LinkState | None, replica: Replica, now: Now) -> bool:
    if state is None:
        return False
    if is_member(replica, state.peer, now):
        return replica.entry_store.readers.reads_all(state.peer, now.wall_ms)
    return state.has_shown_read


def _readable_part(data: bytes, replica: Replica) -> bytes | None:
    match message := decode_message(data, size_max=MESSAGE_BYTES_MAX):
        case Push(entries) | Entries(entries=entries):
            if (rest := _encrypted_ones(entries, replica)) == entries:
                return data
            if isinstance(message, Push):
                return encode_message(evolve(message, entries=rest)) if rest else None
            return encode_message(evolve(message, entries=rest, done=True))
        case Kept(number, parts):
            is_safe = is_converted(replica.store) and _encrypted_ones(parts, replica) == parts
            return data if is_safe else encode_message(Kept(number, ()))
        case Offer():
            return data if is_converted(replica.store) else None
        case _:
            return encode_message(BootstrapData(b"", done=True))


def _encrypted_ones(parts: Sequence[bytes], replica: Replica) -> tuple[bytes, ...]:
    """Leave out each plain entry, and the rest of its lane, which could not be chained."""
    kept = []
    ended = set()
    for part in parts:
        try:
            entry = decode_entry(part, may_be_blanked=True)
        except FormError:
            kept.append(part)  # It is a part of a manifest.
            continue
        lane = entry.header.author, entry.header.lane
        if replica.entry_store.is_exposed(entry):
            ended.add(lane)
        elif lane not in ended:
            kept.append(part)
    return tuple(kept)
