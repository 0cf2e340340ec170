"""
One voter's view of its group: Raft, the decided state, and signatures on the outcomes.

A voter signs an entry's outcome as soon as it has persisted the entry, so the leader has a majority
of signatures by the time the entry commits. The leader releases them only then, so signatures on an
entry that never commits do not become a certificate.

In a group of three, a voter that made the request itself knows the outcome as soon as it and the
leader have persisted the entry in the same term, because two are a majority.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.keys import Signer, verify
from crdt.classes import define, field, frozen
from mesh.consensus import (
    Committed,
    Entry,
    NotLeader,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    Raft,
    RaftMessage,
    Restored,
    SendMessage,
)
from mesh.consensus.effects import Effect as Step
from mesh.consensus.holdings import Claim, Ended, ExclusiveClaim, HandoverCommand, command_of
from mesh.consensus.log import NO_KEY
from mesh.consensus.messages import (
    ChangeRequest,
    ClaimRequest,
    HandoverRequest,
    OutcomeSignature,
    Request,
    Response,
    VoterMessage,
)
from mesh.consensus.persistence import SNAPSHOT_INTERVAL, GroupStorage, Meta
from mesh.consensus.registers import REGISTERS_MAX, Change, key_of
from mesh.consensus.registers import command_of as command_of_change
from mesh.consensus.state import Certifiable, State, requester_of
from mesh.core.effects import Effect, Persist
from mesh.core.errors import BackPressure
from mesh.core.inputs import Now

#: Requests per group that wait for a majority. Further ones are told to retry.
PENDING_MAX: Final = 256
#: Ended claims that one new claim can remove from the state. The limit keeps each decision small.
ENDED_MAX: Final = 16
#: The number of held tasks at which the search for ended ones starts.
CLEANUP_THRESHOLD: Final = 1_024
#: The number of stored field values at which the oldest start to be evicted.
EVICTION_THRESHOLD: Final = REGISTERS_MAX - 64
#: The group size at which the leader and one follower are a majority.
_FAST_PATH_VOTERS: Final = 3


@frozen
class MeshLog:
    """
    The lookups by which a group checks requests against the mesh's log.

    Attributes:
        is_over: Whether an agent's claim on a task is known to have ended.
        may_claim: Whether the node may claim the task, and this group is one that assigns it.
        may_hand_over: Whether a task's proposed voters are those configured for it.
        may_change: Whether the node may write the field, and its writes go through this group.
        decided: The index of the field's last decision; a maximal value if its writes now go
            through another group.
        is_closed: Whether nobody may start the task at this wall time, as when it has ended.
        is_held_elsewhere: Whether the log shows a claim of another node that has not ended.
    """

    is_over: Callable[[ExclusiveClaim], bool]
    may_claim: Callable[[NodeKey, ClaimRequest], bool]
    may_hand_over: Callable[[HandoverRequest], bool]
    may_change: Callable[[NodeKey, ChangeRequest], bool]
    decided: Callable[[ChangeRequest], int]
    is_closed: Callable[[WorknodeId, int], bool]
    is_held_elsewhere: Callable[[WorknodeId], bool]


@frozen
class Outgoing:
    """A consensus message and its recipient, which may be this node."""

    to: NodeKey
    message: VoterMessage


@define
class _Request:
    """A request in progress: its outcome, and the voters' signatures on that."""

    requester: NodeKey
    number: int
    is_change: bool = False
    term: int = 0
    #: The outcome, given the log so far.
    outcome: Certifiable | None = None
    is_decided: bool = False
    signatures: dict[NodeKey, bytes] = field(factory=dict)


@define
class Group:
    """
    This voter's part in one group.

    It runs Raft, applies committed commands, and collects the voters' signatures on each outcome.
    `log` provides lookups in the mesh's log.
    """

    signer: Signer
    voters: tuple[NodeKey, ...]
    log: MeshLog
    raft: Raft
    storage: GroupStorage
    state: State = field(factory=State)
    #: The speculative state if the log commits up to entry `speculated_index`; 0 means unknown.
    speculative: State = field(factory=State)
    speculated_index: int = 0
    requests: dict[int, _Request] = field(factory=dict)
    #: The requests that this node has sent to the leader.
    own_requests: dict[int, _Request] = field(factory=dict)
    applied: int = 0
    compacted: int = 0
    used_ms: int = 0

    @classmethod
    def load(
        cls,
        signer: Signer,
        voters: tuple[NodeKey, ...],
        *,
        log: MeshLog,
        storage: GroupStorage,
        meta: Meta,
        rng: random.Random,
        now_ms: int,
    ) -> Group:
        """Restore this node's Raft group state from disk. Raises FormError if it is damaged."""
        saved = storage.load(meta, voters)
        raft = Raft.load(signer.public, saved, rng, now_ms)
        group = cls(signer, voters, log, raft, storage, used_ms=now_ms)
        group.state = State.decode(saved.snapshot.state)
        group.applied = group.compacted = saved.snapshot.index
        return group

    # -- requests -------------------------------------------------------------------------------

    def on_request(self, requester: NodeKey, query: Request, now: Now) -> list[Effect | Outgoing]:
        """Handle a node's request for a decision."""
        match query:
            case ClaimRequest():
                return self._request_claim(requester, query, now)
            case ChangeRequest():
                return self._request_change(requester, query, now.mono_ms)
            case HandoverRequest():
                return self._request_handover(requester, query, now.mono_ms)

    def _request_claim(
        self, requester: NodeKey, query: ClaimRequest, now: Now
    ) -> list[Effect | Outgoing]:
        """Propose a claim on a task, or its withdrawal."""
        if query.wants and not self.log.may_claim(requester, query):
            # The claim would be invalid, and must not block others.
            return []
        if (response := self._early_response(requester, query, now.mono_ms)) is not None:
            return response
        if query.wants and self.log.is_closed(query.node, now.wall_ms):
            # Either the requester lacks the task's end, or this node lacks a reopening. The
            # requester asks again until one of them has caught up, or the request times out.
            return [Outgoing(requester, Response(query.number))]
        claim = Claim(
            lot=query.lot,
            node=query.node,
            holder=requester,
            session=query.session,
            number=query.number,
            over=self._ended_index(query.lot),
            is_alone=query.is_alone,
            wants=query.wants,
            ended=tuple(self._ended()),
        )
        return self._propose(command_of(claim), _Request(requester, query.number), now.mono_ms)

    def _request_handover(
        self, requester: NodeKey, query: HandoverRequest, now_ms: int
    ) -> list[Effect | Outgoing]:
        """Propose to hand a task over to other voters."""
        if not self.log.may_hand_over(query):
            return []
        if (response := self._early_response(requester, query, now_ms)) is not None:
            return response
        handover = HandoverCommand(query.lot, self._ended_index(query.lot), query.keys)
        return self._propose(command_of(handover), _Request(requester, query.number), now_ms)

    def _early_response(
        self, requester: NodeKey, query: Request, now_ms: int
    ) -> list[Effect | Outgoing] | None:
        """
        Return the response to a request that cannot be proposed to Raft now; None if it can.

        The requester is redirected if this node is not the leader or is overloaded. A duplicate of
        a pending request gets no response.
        """
        self.used_ms = now_ms
        if not self.raft.is_leader or len(self.requests) >= PENDING_MAX:
            return [Outgoing(requester, Response(query.number, leader=self.raft.leader or NO_KEY))]
        return [] if self._is_pending(requester, query.number) else None

    def _ended_index(self, lot: bytes) -> int:
        """
        Return the Raft log index of a task's last claim if that claim has ended; else 0.

        *lot* is the task's lookup key in the Raft state.
        """
        known = self.state.holdings.held.get(lot)
        return known.index if known is not None and self.log.is_over(known) else 0

    def _request_change(
        self, requester: NodeKey, query: ChangeRequest, now_ms: int
    ) -> list[Effect | Outgoing]:
        """Propose a compare-and-set of a field."""
        if not self.log.may_change(requester, query):
            return []
        if (response := self._early_response(requester, query, now_ms)) is not None:
            return response
        fields = self.state.registers
        key = key_of(query)
        last = self.log.decided(query)
        ended = tuple(self._published())
        if key not in fields.known and (
            query.after != fields.evicted.get(key, last)
            or len(fields.known) >= REGISTERS_MAX + len(ended)
        ):
            # The requester or this node has not seen the last decision yet, but soon will.
            return [Outgoing(requester, Response(query.number))]
        change = Change(requester, query, is_last=query.after == last, ended=ended)
        request = _Request(requester, query.number, is_change=True)
        return self._propose(command_of_change(change), request, now_ms)

    def _published(self) -> Iterator[Ended]:
        """Yield old fields that are in the mesh's log, to evict them from a nearly full state."""
        known = self.state.registers.known
        if len(known) < EVICTION_THRESHOLD:
            return
        published = (
            Ended(key, register.index)
            for key, register in known.items()
            if self.log.decided(register.ask) >= register.index
        )
        yield from islice(published, ENDED_MAX)

    def _is_pending(self, requester: NodeKey, number: int) -> bool:
        """Whether this request repeats one that Raft has not committed yet, as on a slow disk."""
        for index, known in self.requests.items():
            if (known.requester, known.number) == (requester, number):
                if known.is_decided:
                    # Signatures were lost in transit, so collect them again.
                    del self.requests[index]
                return not known.is_decided
        return False

    def _propose(self, command: bytes, request: _Request, now_ms: int) -> list[Effect | Outgoing]:
        try:
            index, steps = self.raft.propose(command, now_ms)
        except NotLeader as other:
            return [
                Outgoing(request.requester, Response(request.number, leader=other.leader or NO_KEY))
            ]
        except BackPressure:
            return [Outgoing(request.requester, Response(request.number))]
        self.requests[index], request.term = request, self.raft.term
        return self._apply(steps)

    def _ended(self) -> Iterator[Ended]:
        if len(self.state.holdings.held) < CLEANUP_THRESHOLD:
            return
        count = 0
        for holding in self.state.holdings.held.values():
            if self.log.is_over(holding):
                yield Ended(holding.lot, holding.index)
                count += 1
            if count == ENDED_MAX:
                return

    def on_signature(self, voter: NodeKey, vote: OutcomeSignature) -> list[Effect | Outgoing]:
        """Record a Raft member's signature on a request's result; reply once a majority signed."""
        own = None if vote.index in self.requests else self.own_requests.get(vote.index)
        request = own or self.requests.get(vote.index)
        if request is None or request.outcome is None or request.term != vote.term:
            return []
        if not verify(voter, request.outcome.signed, vote.signature):
            return []
        request.signatures[voter] = vote.signature
        # Each of them, including the leader, has persisted it in this term.
        request.is_decided |= own is not None
        return self._respond_if_certified(vote.index, request)

    def transfer_leadership(
        self, reachable: Collection[NodeKey], now_ms: int
    ) -> list[Effect | Outgoing]:
        """If this node is the Raft leader, transfer leadership to a reachable group member."""
        excluded = {self.signer.public, *self.raft.missing(now_ms)}
        successors = [key for key in self.voters if key in reachable and key not in excluded]
        if not (self.raft.is_leader and successors):
            return []
        return self._apply(self.raft.transfer_leadership(successors[0], now_ms))

    # -- raft -----------------------------------------------------------------------------------

    def on_raft_message(
        self, sender: NodeKey, message: RaftMessage, now_ms: int
    ) -> list[Effect | Outgoing]:
        """Handle a Raft message from another voter."""
        return self._apply(self.raft.handle(sender, message, now_ms))

    def tick(self, now_ms: int) -> list[Effect | Outgoing]:
        """Run Raft's timers."""
        return self._apply(self.raft.tick(now_ms))

    def _apply(self, steps: list[Step]) -> list[Effect | Outgoing]:
        effects: list[Effect | Outgoing] = []
        for step in steps:
            match step:
                case PersistVote() | PersistSnapshot():
                    effects.append(Persist(self.storage.records(step)))
                case PersistLog(entries=entries):
                    effects += [
                        Persist(self.storage.records(step)),
                        *self._sign_speculatively(entries),
                    ]
                case SendMessage(to=to, message=message):
                    effects.append(Outgoing(to, message))
                case Committed(entry=entry):
                    effects += self._on_committed(entry)
                case Restored(snapshot=snapshot):
                    self.state = State.decode(snapshot.state)
                    self.applied = self.compacted = snapshot.index
                    self.speculated_index = 0
                    self.own_requests.clear()
        if self.applied >= self.compacted + SNAPSHOT_INTERVAL:
            self.compacted = self.applied
            effects += self._apply(self.raft.compact(self.applied, self.state.encode()))
        if not self.raft.is_leader and self.requests:
            # Redirect to the new leader, except for changes, whose outcome is still unknown.
            retries = [r for r in self.requests.values() if not r.is_change]
            effects += [Outgoing(r.requester, Response(r.number)) for r in retries]
            self.requests.clear()
        return effects

    def _on_committed(self, entry: Entry) -> list[Effect | Outgoing]:
        self.applied = entry.index
        self.own_requests.pop(entry.index, None)
        outcome = self.state.apply(entry.index, entry.command) if entry.command else None
        request = self.requests.get(entry.index)
        if request is None:
            return []
        if outcome is None:
            # The requester will retry.
            del self.requests[entry.index]
            return []
        if not isinstance(outcome, Certifiable):
            del self.requests[entry.index]
            return [Outgoing(request.requester, Response(request.number, holder=outcome.holder))]
        request.outcome = outcome
        request.is_decided = True
        if self.signer.public not in request.signatures:
            request.signatures[self.signer.public] = self.signer.sign(outcome.signed)
        return self._respond_if_certified(entry.index, request)

    def _sign_speculatively(self, entries: tuple[Entry, ...]) -> list[Outgoing]:
        """
        Sign the outcomes that *entries* will have if committed.

        Signing early lets the leader have a majority's signatures by the time an entry commits.
        """
        first = entries[0].index
        leader = self.raft.leader
        own = self.signer.public
        if not self.speculated_index or first != self.speculated_index + 1:
            # The speculative state is missing, or was based on entries since replaced.
            self.speculative = self.state.copy()
            for entry in self.raft.between(self.applied, first - 1):
                self.speculative.apply(entry.index, entry.command)
        self.speculated_index = entries[-1].index
        outgoing = []
        for entry in entries:
            outcome = self.speculative.apply(entry.index, entry.command) if entry.command else None
            if not isinstance(outcome, Certifiable):
                continue
            request = self.requests.get(entry.index)
            if request is not None:
                request.outcome = outcome
                to = request.requester if len(self.voters) == _FAST_PATH_VOTERS else own
            else:
                # Nobody is waiting for a request made to an earlier leader.
                to = leader if leader is not None and entry.term == self.raft.term else own
            if to == own or to not in self.voters:
                continue
            signature = self.signer.sign(outcome.signed)
            outgoing.append(Outgoing(to, OutcomeSignature(entry.index, entry.term, signature)))
            if request is None:
                requester, number = requester_of(entry.command)
                request = _Request(requester, number, term=entry.term, outcome=outcome)
                if requester == own:
                    self.own_requests[entry.index] = request
            request.signatures[own] = signature
        return outgoing

    def _respond_if_certified(self, index: int, request: _Request) -> list[Effect | Outgoing]:
        is_signed = len(request.signatures) > len(self.voters) // 2
        if request.outcome is None or not (request.is_decided and is_signed):
            return []
        self.requests.pop(index, None)
        self.own_requests.pop(index, None)
        permit = request.outcome.permit(tuple(sorted(request.signatures.items())))
        leader = NO_KEY if self.raft.is_leader else self.raft.leader or NO_KEY
        response = Response(request.number, permit, request.outcome.holder, leader)
        return [Outgoing(request.requester, response)]
