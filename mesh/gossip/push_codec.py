"""
Field encoding and validation of the messages that `Broadcast` uses.

`mesh.engine.wire` has the tags and framing. Announcements are the most frequent message, so they
are flat: three small integers per lane once its author has a number on the link.
"""

from __future__ import annotations

from capability.errors import FormError
from capability.form import array, ascending, binary, fixed, record, unsigned
from capability.ids import NodeKey
from capability.keys import PUBLIC_BYTES
from capability.limits import AUTHORITY_SEQ_MAX, ENTRY_BYTES_MAX, INT_MAX
from crdt.codec import Value
from mesh.gossip.limits import (
    ENTRIES_MAX,
    GRAFTS_MAX,
    HAVE_AUTHORS_MAX,
    HAVES_MAX,
    HOPS_MAX,
    PRUNES_MAX,
)
from mesh.gossip.messages import Graft, GraftItem, Have, HaveItem, Prune, Push

type Fields = tuple[Value, ...]


def seq_max(lane: int) -> int:
    """Return the highest seq allowed in *lane*."""
    return AUTHORITY_SEQ_MAX if lane == 0 else INT_MAX


def read_lane(value: Value) -> int:
    return unsigned(value, "lane", most=1)


def read_flag(value: Value, what: str) -> bool:
    if not isinstance(value, bool):
        raise FormError(f"{what}: expected a bool in this message field, got {value!r:.80}")
    return value


def read_encoded(value: Value) -> tuple[bytes, ...]:
    """Read a list of encoded entries, checking only their size."""
    items = array(value, "entries", most=ENTRIES_MAX)
    return tuple([binary(item, "entry", most=ENTRY_BYTES_MAX) for item in items])


def write_push(push: Push) -> Fields:
    # Omit a hop count of 0, which most pushes in a small mesh have.
    return (push.entries, push.hops) if push.hops else (push.entries,)


def read_push(fields: Fields) -> Push:
    if len(fields) == 1:
        return Push(read_encoded(fields[0]))
    entries, hops = record(fields, 2, "push")
    return Push(read_encoded(entries), unsigned(hops, "hops", least=1, most=HOPS_MAX))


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


def write_graft(graft: Graft) -> Fields:
    return (tuple((item.author, item.lane, item.after) for item in graft.missed),)


def read_graft(fields: Fields) -> Graft:
    (missed,) = record(fields, 1, "graft")
    read = tuple(map(_read_graft_item, array(missed, "graft", least=1, most=GRAFTS_MAX)))
    ascending(((item.author, item.lane) for item in read), "graft")
    return Graft(read)


def _read_graft_item(value: Value) -> GraftItem:
    author, lane, after = record(value, 3, "missed")
    number = read_lane(lane)
    return GraftItem(
        NodeKey(fixed(author, PUBLIC_BYTES, "author")),
        number,
        unsigned(after, "after", most=seq_max(number)),
    )


def write_prune(prune: Prune) -> Fields:
    return (prune.authors, prune.rest)


def read_prune(fields: Fields) -> Prune:
    authors, rest = record(fields, 2, "prune")
    all_others = read_flag(rest, "rest")
    keys = array(authors, "authors", least=0 if all_others else 1, most=PRUNES_MAX)
    read = tuple(NodeKey(fixed(author, PUBLIC_BYTES, "author")) for author in keys)
    ascending(read, "authors")
    return Prune(read, all_others)
