"""
Substring search, in any language, with matches in titles first.

A trigram index narrows the search, and each candidate is verified. Terms of under three characters
have no trigram, and some builds of SQLite have no such index; then all texts are scanned.
So are, in every search, the texts whose trigrams are deferred.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from struct import Struct
from typing import Any, Final

from capability.ids import WORKNODE_BYTES, WorknodeId
from mesh.features.index.items import storable
from mesh.features.index.service import Index
from mesh.features.index.subtrees import EVERYTHING, PAGE_ROWS, Where, key_ranges
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.fuzzy_match import unaccented

#: The most terms of a query that are matched separately.
WORDS_MAX: Final = 32
#: Trigrams that are looked up; more would hardly narrow the search.
_TRIGRAMS_MAX: Final = 16
#: The sort key of a match: its rank, whether it has ended, its age, and its id.
_MATCH: Final = Struct(f">B?Q{WORKNODE_BYTES}s")
_NEWEST: Final = 2**64 - 1


async def search(
    index: Index,
    text: str,
    is_wanted: Callable[[WorknodeId, WorknodeId | None], bool],
    where: Where = EVERYTHING,
) -> Iterator[WorknodeId]:
    """
    Return the ids of the items that contain *text*, best match first.

    Items that contain all of its words, but not the exact phrase, come last. *is_wanted* filters
    the matches, given each one's id and parent. Memory: 26 bytes per match.
    """
    phrase = storable(unaccented(text))
    terms = sorted(phrase.split(), key=len, reverse=True)[:WORDS_MAX] or [phrase]
    query = (
        "SELECT id, parent, has_ended, changed_hlc, instr(text, ?), "
        "substr(text, 1, instr(text || char(10), char(10)) - 1) "
        f"FROM text CROSS JOIN item USING (key) WHERE kind != '' AND ({where.sql})"
        + " AND instr(text, ?)"
        * len(terms)
    )
    slices = TimeSlices(index.node)
    pages = []
    for keys in _candidates(index, terms):
        rows = index.rows(f"{query} AND {keys.sql}", phrase, *where.values, *terms, *keys.values)
        matches = (_sort_key(phrase, row) for row in rows if is_wanted(row[0], row[1]))
        pages.append(b"".join(sorted(matches)))
        await slices.next()
    await index.node.settled()
    return (match[-1] for match in merge(*map(_MATCH.iter_unpack, pages)))


def _candidates(index: Index, terms: Sequence[str]) -> Iterator[Where]:
    """
    Yield SQL conditions that together select the index rows that may contain all *terms*.

    Each selects a limited batch of rows, so that no single query takes long.
    """
    trigrams = list({term[at : at + 3]: None for term in terms for at in range(len(term) - 2)})
    if not trigrams:
        yield from (Where("text.key BETWEEN ? AND ?", keys) for keys in key_ranges(index))
        return
    # Quote each trigram, so that it cannot be read as a query operator.
    spread = trigrams[:: len(trigrams) // _TRIGRAMS_MAX + 1]
    match = " ".join('"' + trigram.replace('"', '""') + '"' for trigram in spread)
    # They are listed at once, since their trigrams may be added between two batches.
    deferred = [key for (key,) in index.rows("SELECT key FROM deferred")]
    for start in range(0, len(deferred), PAGE_ROWS):
        yield _among(deferred[start : start + PAGE_ROWS])
    query = "SELECT rowid FROM trigrams WHERE trigrams MATCH ? AND rowid > ? ORDER BY rowid LIMIT ?"
    last = 0
    scanned = set(deferred)
    while rows := index.rows(query, match, last, PAGE_ROWS):
        yield _among(key for (key,) in rows if key not in scanned)
        (last,) = rows[-1]


def _among(keys: Iterable[int]) -> Where:
    return Where(f"text.key IN ({','.join(map(str, keys))})")


def _sort_key(phrase: str, row: Sequence[Any]) -> bytes:
    node, _, has_ended, changed_hlc, has_phrase, title = row
    if phrase == title:
        rank = 0
    elif title.startswith(phrase):
        rank = 1
    elif phrase in title:
        rank = 2 if f" {phrase}" in title else 3
    else:
        rank = 4 if has_phrase else 5
    return _MATCH.pack(rank, has_ended, _NEWEST - changed_hlc, node)
