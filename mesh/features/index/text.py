"""
Substring search, in any language, with matches in titles first.

All texts are scanned, a page at a time. An index of trigrams would make each task cost more on
every node, whether or not anybody searches.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from heapq import merge
from itertools import islice
from struct import Struct
from typing import Any, Final

from capability.ids import WORKNODE_BYTES, WorknodeId
from mesh.features.index.items import storable
from mesh.features.index.service import Index
from mesh.features.index.subtrees import EVERYTHING, Where, key_ranges
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.syntax.fuzzy_match import unaccented

#: The most terms of a query that are matched separately.
WORDS_MAX: Final = 32
#: The characters of a term that narrow the scan. SQLite limits the length of a pattern.
_PATTERN_MAX: Final = 64
#: The sort key of a match: its rank, whether it has ended, its age, and its id.
_MATCH: Final = Struct(f">B?Q{WORKNODE_BYTES}s")
_NEWEST: Final = 2**64 - 1
_ALL: Final = -1
_TITLE: Final = "substr(text, 1, instr(text || char(10), char(10)) - 1)"
#: The phrase is the title, begins it, begins a word of it, is in it, is elsewhere, or is scattered.
_RANK: Final = f"""
    CASE instr({_TITLE}, ?1)
        WHEN 0 THEN CASE WHEN instr(text, ?1) THEN 4 ELSE 5 END
        WHEN 1 THEN {_TITLE} != ?1
        ELSE CASE WHEN instr({_TITLE}, ' ' || ?1) THEN 2 ELSE 3 END
    END
"""


async def search(
    index: Index,
    text: str,
    is_wanted: Callable[[WorknodeId, WorknodeId | None], bool],
    where: Where = EVERYTHING,
    limit: int | None = None,
) -> Iterator[WorknodeId]:
    """
    Return the ids of the first *limit* items that contain *text*, best match first.

    Items that contain all of its words, but not the exact phrase, come last. *is_wanted* filters
    the matches, given each one's id and parent. Memory: 26 bytes per match.
    """
    phrase = storable(unaccented(text))
    terms = sorted(phrase.split(), key=len, reverse=True)[:WORDS_MAX] or [phrase]
    query = (
        f"SELECT id, parent, {_RANK} AS rank, has_ended, changed_hlc "
        f"FROM text CROSS JOIN item USING (key) WHERE kind != '' AND ({where.sql})"
        " AND text.key BETWEEN ? AND ? AND text GLOB ?"
    )
    query += " AND instr(text, ?)" * len(terms)
    query += " ORDER BY rank, has_ended, changed_hlc DESC, id LIMIT ?"
    # GLOB only narrows the scan, which it does faster than `instr`.
    pattern = "*" + re.sub(r"[*?[]", r"[\g<0>]", terms[0][:_PATTERN_MAX]) + "*"
    slices = TimeSlices(index.node)
    pages = []
    # A page's best matches suffice, unless `is_wanted` rejects some.
    rows_max = _ALL if limit is None else limit
    for keys in key_ranges(index):
        read = partial(index.rows, query, phrase, *where.values, *keys, pattern, *terms)
        rows = read(rows_max)
        wanted = [row for row in rows if is_wanted(row[0], row[1])]
        if len(wanted) < len(rows) == rows_max:
            rows_max = _ALL
            wanted = [row for row in read(_ALL) if is_wanted(row[0], row[1])]
        pages.append(b"".join(map(_sort_key, wanted[:limit])))
        await slices.next()
    await index.node.settled()
    return islice((match[-1] for match in merge(*map(_MATCH.iter_unpack, pages))), limit)


def _sort_key(row: Sequence[Any]) -> bytes:
    node, _, rank, has_ended, changed_hlc = row
    return _MATCH.pack(rank, has_ended, _NEWEST - changed_hlc, node)
