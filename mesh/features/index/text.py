"""
Substring search, in any language, with matches in titles first.

All texts are scanned, a page at a time. An index of trigrams would make each task cost more on
every node, whether or not anybody searches.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from struct import Struct
from typing import Any, Final

from capability.ids import WORKNODE_BYTES, WorknodeId
from mesh.features.index.items import storable
from mesh.features.index.service import Index
from mesh.features.index.subtrees import EVERYTHING, Where, key_ranges
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.fuzzy_match import unaccented

#: The most terms of a query that are matched separately.
WORDS_MAX: Final = 32
#: The characters of a term that narrow the scan. SQLite limits the length of a pattern.
_PATTERN_MAX: Final = 64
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
        " AND text.key BETWEEN ? AND ? AND text GLOB ?"
    )
    query += " AND instr(text, ?)" * len(terms)
    # GLOB only narrows the scan, which it does faster than `instr`.
    pattern = "*" + re.sub(r"[*?[]", r"[\g<0>]", terms[0][:_PATTERN_MAX]) + "*"
    slices = TimeSlices(index.node)
    pages = []
    for keys in key_ranges(index):
        rows = index.rows(query, phrase, *where.values, *keys, pattern, *terms)
        matches = (_sort_key(phrase, row) for row in rows if is_wanted(row[0], row[1]))
        pages.append(b"".join(sorted(matches)))
        await slices.next()
    await index.node.settled()
    return (match[-1] for match in merge(*map(_MATCH.iter_unpack, pages)))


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
