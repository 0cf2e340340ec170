"""The anti-entropy state of one link. Every collection in it has a size limit."""

from __future__ import annotations

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.bounded import drop_oldest, put_newest
from mesh.core.limits import CONGESTED_MS_MAX, REPAIR_INTERVAL_MS, REPAIR_TIMEOUT_MS
from mesh.gossip.bisect import Bisection
from mesh.gossip.branch import BranchFetch
from mesh.gossip.catch_up import CatchUp
from mesh.gossip.exchange import PartSequence, RowMerge
from mesh.gossip.limits import (
    BISECTIONS_MAX,
    BRANCH_WALK_MS_MAX,
    BRANCH_WALK_MS_MIN,
    PROOFS_KNOWN_MAX,
    REPAIR_BACKOFF_MS_MAX,
    SETTLE_MS,
)
from mesh.gossip.messages import Range
from mesh.gossip.ranges import LaneKey, Wants
from mesh.gossip.serve import PullRequest


@frozen
class RootsRequest:
    """An unanswered request to compare frontiers, with the local roots at the time."""

    nonce: int
    roots: tuple[bytes, bytes]
    version: int
    since_ms: int


@frozen
class Window:
    """An unanswered request to a peer for entries: by range, or by id if *ranges* is empty."""

    request: int
    ranges: tuple[Range, ...]
    since_ms: int


@frozen
class LinkSync:
    """A status report on whether this node's logs are in sync with one connected peer's."""

    link: int
    peer: NodeKey
    #: The last comparison found the peer equal, and nothing has changed locally since.
    in_sync: bool
    #: Wall clock of the last comparison, None before the first one.
    compared_ms: int | None
    #: Whether a round of anti-entropy is in progress.
    busy: bool
    #: Lanes in which the peer is known to have more.
    behind: int
    #: This node has fetched all that the peer had when they connected.
    has_caught_up: bool = False


@define
class Session:
    """The anti-entropy state of one ready link."""

    link: int
    peer: NodeKey
    #: The low bit of this side's exchange numbers, so that the two sides never clash.
    parity: int
    #: When roots are compared next.
    compare_ms: int = 0
    #: When to compare because of a local change; None if there was none.
    settle_ms: int | None = None
    blocked: bool = False
    roots_request: RootsRequest | None = None
    #: The expected response to this node's exchange.
    own_exchange: PartSequence | None = None
    #: The peer's exchange, which this node is answering.
    peer_exchange: RowMerge | None = None
    wants: Wants = field(factory=Wants)
    window: Window | None = None
    #: Until then, this link keeps its lanes even if other links are waiting for them.
    reserved_until_ms: int = 0
    fetch: Window | None = None
    bisection: Bisection | None = None
    #: Lanes queued for bisection, with a seq at which the copies differ.
    split: dict[LaneKey, int] = field(factory=dict)
    #: The pinned branch being fetched, and the queued lanes with their wanted tips.
    branch: BranchFetch | None = None
    branches: dict[LaneKey, tuple[int, bytes]] = field(factory=dict)
    #: How often each lane's branch walk timed out; at most `BISECTIONS_MAX` lanes.
    branch_timeouts: dict[LaneKey, int] = field(factory=dict)
    #: Requests held until the link drains; at most one of each class.
    deferred_requests: dict[type, PullRequest] = field(factory=dict)
    #: Digests of fork proofs that the peer was sent or has shown.
    proofs: dict[LaneKey, bytes] = field(factory=dict)
    busy: bool = False
    #: This node initiated an exchange in this round of anti-entropy.
    initiated: bool = False
    #: The peer fetched from this node in this round.
    served: bool = False
    #: This node has gained entries or a fork proof in this round.
    gained: bool = False
    #: When the round last made progress.
    progress_ms: int = 0
    #: When the link was last reported as congested.
    congested_ms: int = 0
    #: Do not initiate an exchange before this time.
    exchange_ms: int = 0
    #: Send no requests before this time: the peer did not deliver what it advertised.
    backoff_until_ms: int = 0
    failures: int = 0
    #: The next exchange sends all rows.
    full: bool = False
    equal_version: int | None = None
    catch_up: CatchUp = field(factory=CatchUp)
    #: Until then, the peer's pushes of data wait for its authority entries; 0 once those are here.
    authority_due_ms: int = 0
    compared_ms: int | None = None
    _number: int = 0

    def next_number(self) -> int:
        """Return an unused number to identify a request to this peer and match its response."""
        self._number += 1
        return self._number

    def exchange_number(self) -> int:
        return self.next_number() * 2 + self.parity

    def add_bisection(self, key: LaneKey, seq: int) -> None:
        """Queue a search for where a log first differs from the peer's copy, if there is room."""
        if seq > 0 and (key in self.split or len(self.split) < BISECTIONS_MAX):
            self.split[key] = seq

    def add_branch(self, key: LaneKey, tip: tuple[int, bytes]) -> None:
        """Queue a forked lane's selected branch, which ends at *tip*, unless the queue is full."""
        if key in self.branches or len(self.branches) < BISECTIONS_MAX:
            self.branches[key] = tip

    def next_branch(self, now_ms: int) -> BranchFetch:
        """Start downloading the queued branch that has timed out least often."""
        key = min(self.branches, key=lambda key: (self.branch_timeouts.get(key, 0), key))
        timeout_ms = min(BRANCH_WALK_MS_MIN << self.branch_timeouts.get(key, 0), BRANCH_WALK_MS_MAX)
        self.branch = BranchFetch(key, *self.branches.pop(key), now_ms + timeout_ms)
        return self.branch

    def branch_timed_out(self, key: LaneKey) -> None:
        """Record a branch's timeout. It is retried after the others, with twice the time."""
        # Sixteen doublings already exceed `BRANCH_WALK_MS_MAX`.
        self.branch_timeouts[key] = min(self.branch_timeouts.pop(key, 0) + 1, 16)
        drop_oldest(self.branch_timeouts, BISECTIONS_MAX)

    def mark_proof_known(self, key: LaneKey, proof: bytes) -> None:
        put_newest(self.proofs, key, proof, PROOFS_KNOWN_MAX)

    @property
    def has_work(self) -> bool:
        """Whether this round of anti-entropy still has requests to send or to wait for."""
        return bool(
            self.own_exchange
            or self.peer_exchange
            or self.window
            or self.bisection
            or self.split
            or self.branch
            or self.branches
            or self.wants
        )

    def compare_later(self, now_ms: int, interval_ms: int = REPAIR_INTERVAL_MS) -> None:
        """
        Schedule the next comparison of logs with this peer for *interval_ms* from now.

        The node with the higher key waits a little longer, so that one request serves both sides.
        """
        stagger_ms = interval_ms // 4 if self.parity else 0
        self.compare_ms = now_ms + interval_ms + stagger_ms
        self.settle_ms = None

    def frontier_changed(self, now_ms: int) -> None:
        """Schedule a comparison soon after the changes stop, at latest after the interval."""
        if self.settle_ms is None:
            # After a long quiet period, the next comparison may be far in the future.
            scheduled_ms = self.compare_ms
            self.compare_later(now_ms)
            self.compare_ms = min(scheduled_ms, max(self.compare_ms, self.exchange_ms))
        stagger_ms = SETTLE_MS // 2 if self.parity else 0
        self.settle_ms = max(now_ms + SETTLE_MS + stagger_ms, self.exchange_ms)

    def mark_listed(self, now_ms: int) -> None:
        """Note that a list of the peer's rows has ended. The first sets the catch-up's targets."""
        # During a backoff, rows add no wants, so the targets would be incomplete.
        if not self.catch_up.is_listed and now_ms >= self.backoff_until_ms:
            self.catch_up.targets = self.wants.targets()
            self.catch_up.is_listed = True

    def mark_progress(self, now_ms: int) -> None:
        """Mark this round of anti-entropy as active, and restart its timeout."""
        self.busy = True
        self.progress_ms = now_ms

    def failed(self, now_ms: int) -> None:
        """Back off from syncing with this peer; each consecutive failure doubles the pause."""
        pause = min(REPAIR_INTERVAL_MS << min(self.failures, 8), REPAIR_BACKOFF_MS_MAX)
        self.failures += 1
        self.exchange_ms = max(self.exchange_ms, now_ms + pause)
        self.compare_ms = self.exchange_ms

    def suspend_requests(self, now_ms: int) -> None:
        """Back off from syncing with this peer, and request no entries until the pause ends."""
        self.failed(now_ms)
        self.backoff_until_ms = self.exchange_ms

    def reset(self) -> None:
        """Drop the unfinished requests of this round of anti-entropy."""
        self.own_exchange = None
        self.peer_exchange = None
        self.window = None
        self.fetch = None
        self.bisection = None
        self.branch = None
        self.wants.clear()
        self.catch_up.is_listed = self.catch_up.is_complete
        self.split.clear()
        self.branches.clear()
        self.busy = False
        self.initiated = False
        self.gained = False
        self.served = False

    @property
    def timeout_ms(self) -> int:
        """When to abandon this round of anti-entropy, in monotonic ms."""
        # An exchange that the peer starts counts as progress, but must not postpone the timeout of
        # a request for entries that the peer has not answered.
        since = (
            self.progress_ms if self.window is None else min(self.progress_ms, self.window.since_ms)
        )
        return self._response_due_ms(since)

    def _response_due_ms(self, asked_ms: int) -> int:
        """Return when a response is overdue. Time behind a large transfer does not count."""
        congested_ms = min(self.congested_ms, asked_ms + CONGESTED_MS_MAX)
        return max(asked_ms, congested_ms) + REPAIR_TIMEOUT_MS

    @property
    def deadline(self) -> int:
        """When the next anti-entropy timer for this peer expires, in monotonic ms."""
        if self.busy:
            if not self.has_work:
                # The round is open only because the engine is verifying a fork. If the engine does
                # not report back, the next tick ends the round.
                return self.progress_ms
            due = self.timeout_ms
            waits = self.window is None and self.wants.free_ms and not self.blocked
            return min(due, self.wants.free_ms) if waits else due
        if self.roots_request is not None:
            return self._response_due_ms(self.roots_request.since_ms)
        return self.compare_ms if self.settle_ms is None else min(self.compare_ms, self.settle_ms)

    def status(self, version: int) -> LinkSync:
        equal = self.equal_version is not None and self.equal_version == version
        return LinkSync(
            self.link,
            self.peer,
            equal,
            self.compared_ms,
            self.busy,
            len(self.wants),
            self.catch_up.is_complete,
        )
