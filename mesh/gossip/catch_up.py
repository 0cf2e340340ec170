"""
Catching up: fetching what a peer had when it connected.

Logs arrive author by author, so meanwhile a node may have a task without its result, and claims
must wait. The peer's first list of rows fixes the *targets*, the positions to reach, so later
writes do not prolong the wait. Claims also stop waiting if no missed entry arrives for `STALL_MS`,
and wait again when one does.

An unfinished catch-up outlives its link. So a brief loss of the connection does not let agents
claim tasks whose entries are incomplete, and a peer that keeps reconnecting without delivering does
not renew the wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.limits import (
    CONGESTED_MS_MAX,
    LINKS_MAX,
    REDIAL_MS_MAX,
    REPAIR_INTERVAL_MS,
    REPAIR_TIMEOUT_MS,
)
from mesh.core.ports import ReplicaPort
from mesh.gossip.ranges import LaneKey

#: Claims wait this long for the next missed entry: as long as anti-entropy waits for a response.
STALL_MS: Final = REPAIR_TIMEOUT_MS
#: A peer that reconnects within this time continues its unfinished catch-up. A guess.
RESUME_MS: Final = 60_000


@define(eq=False)
class CatchUp:
    """What this node still lacks of the logs that one peer had when it connected."""

    #: When claims stop waiting, unless a missed entry arrives.
    stalls_ms: int = 0
    #: When the peer first connected, or last delivered a missed entry.
    advanced_ms: int = 0
    closed_ms: int | None = None
    #: When the peer connected, none of this node's links had been open for `REPAIR_INTERVAL_MS`.
    #: The node then presumes that it is behind until it has the peer's rows.
    was_away: bool = True
    #: The last missed seq of each lane; at most `WANTS_MAX`.
    targets: dict[LaneKey, int] = field(factory=dict)
    #: The peer's list of rows has arrived, so the current round of anti-entropy fetches all of the
    #: targets.
    is_listed: bool = False
    is_complete: bool = False

    def complete(self) -> None:
        self.is_complete = True
        self.is_listed = True
        self.targets = {}

    def holds_claims(self, now_ms: int) -> bool:
        if self.is_complete or now_ms >= self.stalls_ms:
            return False
        if self.closed_ms is not None:
            return bool(self.targets) and now_ms < self.closed_ms + REDIAL_MS_MAX
        return bool(self.targets) or self.was_away


@define(eq=False)
class CatchUps:
    """The unfinished catch-ups of a node, by peer."""

    _replica: ReplicaPort
    #: One for each link, and at most `LINKS_MAX` whose links have closed.
    _unfinished: dict[NodeKey, CatchUp] = field(factory=dict)
    _opened_ms: dict[int, int] = field(factory=dict)

    def opened(self, link: int, peer: NodeKey, now_ms: int) -> CatchUp:
        """Begin or continue catching up with a peer that has connected."""
        self._forget_departed(now_ms)
        catch_up = CatchUp(stalls_ms=now_ms + STALL_MS, advanced_ms=now_ms)
        if (earlier := self._unfinished.get(peer)) is not None:
            catch_up.stalls_ms = earlier.stalls_ms
            catch_up.targets = earlier.targets
            catch_up.advanced_ms = earlier.advanced_ms
        self._unfinished[peer] = catch_up
        self._opened_ms[link] = now_ms
        catch_up.was_away = now_ms < min(self._opened_ms.values()) + REPAIR_INTERVAL_MS
        return catch_up

    def closed(self, link: int, catch_up: CatchUp, now_ms: int) -> None:
        del self._opened_ms[link]
        catch_up.closed_ms = now_ms

    def fetched(
        self, catch_up: CatchUp, stored: Sequence[tuple[NodeKey, int, int]], now_ms: int
    ) -> None:
        """Renew the wait if a response had missed entries, given as (author, lane, seq)."""
        if not any(seq <= catch_up.targets.get((lane, author), 0) for author, lane, seq in stored):
            return
        catch_up.advanced_ms = now_ms
        for other in self._unfinished.values():
            # A lane is fetched on one link at a time, so the other peers may have had no chance to
            # deliver. Renew the waits for them too.
            if other is catch_up or (other.targets and other.holds_claims(now_ms)):
                other.stalls_ms = now_ms + STALL_MS

    def arriving(self, catch_up: CatchUp, now_ms: int) -> None:
        """Keep claims waiting while a message arrives slowly: missed entries queue behind it."""
        if catch_up.holds_claims(now_ms) and now_ms < catch_up.advanced_ms + CONGESTED_MS_MAX:
            catch_up.stalls_ms = now_ms + STALL_MS

    def awaited(self, now_ms: int) -> list[NodeKey]:
        """Return the peers for which claims must wait. Amortized cost: O(unfinished catch-ups)."""
        self.refresh()
        return [peer for peer, it in self._unfinished.items() if it.holds_claims(now_ms)]

    def unlisted(self, now_ms: int) -> set[NodeKey]:
        """Return the peers that have just connected, and have yet to list their entries."""
        pending = self._unfinished.items()
        return {peer for peer, it in pending if not it.is_listed and now_ms < it.stalls_ms}

    def missing(self, peer: NodeKey) -> int:
        """Count the entries still to come from an awaited peer; 0 until its rows have arrived."""
        return sum(self._lacks(*target) for target in self._unfinished[peer].targets.items())

    def refresh(self) -> None:
        """Complete the catch-ups whose entries have all arrived, over whichever link."""
        for peer, catch_up in list(self._unfinished.items()):
            targets = catch_up.targets
            while targets and not self._lacks(*next(reversed(targets.items()))):
                targets.popitem()
            if catch_up.is_listed and not targets:
                catch_up.complete()
                del self._unfinished[peer]

    def _lacks(self, key: LaneKey, target: int) -> int:
        lane, author = key
        return max(target - self._replica.row(author, lane).seq, 0)

    def _forget_departed(self, now_ms: int) -> None:
        self.refresh()
        departed = sorted(
            (it.closed_ms, peer)
            for peer, it in self._unfinished.items()
            if it.closed_ms is not None
        )
        for newer, (closed_ms, peer) in enumerate(reversed(departed)):
            if newer >= LINKS_MAX or now_ms >= closed_ms + RESUME_MS:
                del self._unfinished[peer]
