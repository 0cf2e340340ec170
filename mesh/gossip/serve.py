"""Stateless responses to a peer's requests for entries. Each fits one message."""

from __future__ import annotations

from mesh.core.limits import WINDOW_BYTES
from mesh.core.ports import ReplicaPort
from mesh.gossip.limits import ENTRIES_MAX
from mesh.gossip.messages import Entries, ForkProof, Get, GetById, GetHeaders, Headers
from mesh.gossip.ranges import LaneKey

PullRequest = Get | GetById | GetHeaders


def respond(query: PullRequest, replica: ReplicaPort) -> Entries | Headers:
    """Build the response from the stored entries, reading about `WINDOW_BYTES` at most."""
    match query:
        case Get():
            return _ranges(query, replica)
        case GetById(request, ids):
            stored = replica.entries_by_id(ids, WINDOW_BYTES)
            return Entries(request, tuple(stored[:ENTRIES_MAX]), done=True)
        case GetHeaders(request, author, lane, seqs):
            headers = tuple(replica.header_at(author, lane, seq) for seq in seqs)
            return Headers(request, author, lane, headers)


def fork_proof(replica: ReplicaPort, key: LaneKey) -> ForkProof | None:
    """Return a message proving that a log's author signed two entries at one position, or None."""
    proof = replica.fork_proof(key[1], key[0])
    return None if proof is None else ForkProof(*proof)


def _ranges(get: Get, replica: ReplicaPort) -> Entries:
    # One entry may exceed the remaining budget, so a response is at most a window plus the largest
    # entry: half a message.
    budget = min(get.budget, WINDOW_BYTES)
    entries: list[bytes] = []
    for item in get.ranges:
        last = min(item.last, replica.row(item.author, item.lane).seq)
        if item.first > last:
            continue
        if budget <= 0:
            return Entries(get.request, tuple(entries), done=False)
        stored = replica.read_range(item.author, item.lane, item.first, last, budget)
        entries += stored[: ENTRIES_MAX - len(entries)]
        budget -= sum(map(len, stored))
        if stored and item.first + len(stored) - 1 < last:
            return Entries(get.request, tuple(entries), done=False)
    return Entries(get.request, tuple(entries), done=True)
