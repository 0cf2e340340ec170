"""
Placement: which members keep a copy of a file. Every node decides for itself, from the log.

Members are ranked per file by rendezvous hashing. The first ones fetch a missing copy at once, and
each further one waits a step longer. So a member that is full, too old or not allowed to confirm a
copy only delays replication, and nobody has to know why it did not act.

Source: Thaler and Ravishankar, "Using name-based mappings to increase hit rates", IEEE/ACM
Transactions on Networking, 1998.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable
from functools import lru_cache
from itertools import islice
from typing import Final

from capability.ids import NodeKey

#: Confirmed copies of each file, including the author's.
COPIES: Final = 3
#: How long a member waits for the one ranked before it: this, and the time that the file takes at
#: the speed below. Both are guesses.
STEP_S: Final = 10.0
SLOW_BYTES_PER_S: Final = 1024 * 1024
#: The files of a pack are ranked by one key, and arrive together.
_RANKS_CACHED: Final = 16


def copy_delay_s(
    own: NodeKey, digest: bytes, size: int, *, copies: int, candidates: Collection[NodeKey]
) -> float | None:
    """
    Return how many seconds this node waits before replicating a file; None if not needed.

    Members are ranked by rendezvous hashing. As many as there are copies missing start at once;
    the others wait longer with each rank.

    Args:
        own: This node, which has no copy.
        digest: The file's hash.
        size: The file's size.
        copies: How many members have confirmed that they store a copy.
        candidates: The reachable members that have none.
    """
    missing = COPIES - copies
    if missing <= 0:
        return None
    rank = _rank(own, digest, frozenset(candidates))
    return max(0, rank - missing + 1) * (STEP_S + size / SLOW_BYTES_PER_S)


def is_among_first(own: NodeKey, digest: bytes, count: int, candidates: Iterable[NodeKey]) -> bool:
    """Whether fewer than *count* candidates rank before *own*. Most nodes hash only a few."""
    own_score = _score(digest, own)
    better = (other for other in candidates if _score(digest, other) < own_score)
    return len(list(islice(better, count))) < count


def is_surplus(own: NodeKey, digest: bytes, holders: Collection[NodeKey]) -> bool:
    """
    Whether this node may drop its copy, because enough of *holders* rank before it.

    The best-ranked holders never drop theirs, so nodes that decide at the same time leave enough.
    """
    return _rank(own, digest, frozenset(holders)) >= COPIES


@lru_cache(_RANKS_CACHED)
def _rank(own: NodeKey, digest: bytes, others: frozenset[NodeKey]) -> int:
    own_score = _score(digest, own)
    return sum(_score(digest, other) < own_score for other in others)


def _score(digest: bytes, node: NodeKey) -> bytes:
    return hashlib.sha256(digest + node).digest()
