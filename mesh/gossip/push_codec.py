"""
The compact forms of `Push` and `Have`, which are the most frequent messages.

`mesh.engine.wire` has the tags and framing. An announcement is flat: three small integers per lane
once its author has a number on the link.
"""

from __future__ import annotations

from typing import Final

from capability.errors import FormError
from capability.form import array, ascending, fixed, record, unsigned
from capability.ids import NodeKey
from capability.keys import PUBLIC_BYTES
from crdt.codec import Value
from mesh.core.message_codec import codec_of
from mesh.gossip.limits import (
    HAVE_AUTHORS_MAX,
    HAVES_MAX,
    HOPS_MAX,
)
from mesh.gossip.messages import (
    EncodedEntries,
    Have,
    HaveItem,
    Push,
    seq_max,
)

type Fields = tuple[Value, ...]

_read_entries: Final = codec_of(EncodedEntries).read


def write_push(push: Push) -> Fields:
    # Omit a hop count of 0, which most pushes in a small mesh have.
    return (push.entries, push.hops) if push.hops else (push.entries,)


def read_push(fields: Fields) -> Push:
    if len(fields) == 1:
        return Push(_read_entries(fields[0]))
    entries, hops = record(fields, 2, "push")
    return Push(_read_entries(entries), unsigned(hops, "hops", least=1, most=HOPS_MAX))


def write_have(have: Have) -> Fields:
    flat: list[int] = []
    for item in have.held:
        flat += (2 * item.number + item.lane, item.seq, item.hops)
    return (have.first, have.authors, tuple(flat))


def read_have(fields: Fields) -> Have:
    first, authors, flat = record(fields, 3, "have")
    keys = tuple(
        NodeKey(fixed(author, PUBLIC_BYTES, "author"))
        for author in array(authors, "authors", most=HAVE_AUTHORS_MAX)
    )
    most = HAVE_AUTHORS_MAX - len(keys) if keys else 0
    items = array(flat, "have", least=3, most=3 * HAVES_MAX)
    if len(items) % 3:
        raise FormError(
            f"an announcement needs three integers for each log, but has {len(items)} in total"
        )
    have_items = tuple(map(_read_have_item, items[::3], items[1::3], items[2::3], strict=False))
    ascending((2 * item.number + item.lane for item in have_items), "have")
    return Have(unsigned(first, "first", most=most), keys, have_items)


def _read_have_item(key: Value, seq: Value, hops: Value) -> HaveItem:
    number, lane = divmod(unsigned(key, "number", most=2 * HAVE_AUTHORS_MAX - 1), 2)
    return HaveItem(
        number,
        lane,
        unsigned(seq, "seq", least=1, most=seq_max(lane)),
        unsigned(hops, "hops", most=HOPS_MAX),
    )
