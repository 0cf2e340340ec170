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

from capability.ids import NodeKey
from capability.keys import Signer, verify
from crdt.classes import define, field, frozen
from mesh.consensus import (
    Decided,
    Entry,
    KeepLog,
    KeepSnapshot,
    KeepVote,
    NotLeader,
    Raft,
    RaftMessage,
    Restored,
    Tell,
)
from mesh.consensus.effects import Effect as Step
from mesh.consensus.holdings import Claim, Ended, Held, Leaving, command_of
from mesh.consensus.log import NO_KEY
from mesh.consensus.messages import Answer, Ask, AskChange, AskSuccession, Question, Said, Vouched
from mesh.consensus.persistence import COMPACTED_AFTER, Kept, Meta
from mesh.consensus.registers import REGISTERS_MAX, Change, key_of
from mesh.consensus.registers import command_of as command_of_change
from mesh.consensus.state import Came, State, asker_of
from mesh.core.effects import Effect, Persist
from mesh.core.errors import BackPressure

#: Requests per group that wait for a majority. Further ones are told to retry.
WAITING_MAX: Final = 256
#: Ended lots that one claim can remove from the state. The limit keeps each decision small.
ENDED_MAX: Final = 16
#: The number of held tasks at which the search for ended ones starts.
TIDY_FROM: Final = 1_024
#: The number of stored field values at which old ones start to fade.
FADING_FROM: Final = REGISTERS_MAX - 64
#: The group size at which the leader and one follower are a majority.
_TWO_DECIDE: Final = 3


@frozen
class MeshLog:
    """
    The lookups that voters make in the mesh's eventually consistent log.

    Attributes:
        is_over: Whether a holder's claim is known to have ended.
        may_claim: Whether the node's claim would be valid, and the lot matches the task.
        may_leave: Whether the requested voters are the ones configured for the task.
        may_change: Whether the node's change would be valid, and this group decides the field.
        decided: The field's last decision, or a maximal value if another group now decides it.
    """

    is_over: Callable[[Held], bool]
    may_claim: Callable[[NodeKey, Ask], bool]
    may_leave: Callable[[AskSuccession], bool]
    may_change: Callable[[NodeKey, AskChange], bool]
    decided: Callable[[AskChange], int]


@frozen
class Says:
    """A consensus message and its recipient, which may be this node."""

    to: NodeKey
    said: Said


@define
class _Request:
    """A local proposal, its outcome, and the signatures on it."""

    asker: NodeKey
    number: int
    is_change: bool = False
    term: int = 0
    #: The outcome, given the log so far.
    came: Came | None = None
    is_decided: bool = False
    signatures: dict[NodeKey, bytes] = field(factory=dict)


@define
class Group:
    """This voter's state in one group. `log` provides lookups in the mesh's log."""

    signer: Signer
    voters: tuple[NodeKey, ...]
    log: MeshLog
    raft: Raft
    kept: Kept
    state: State = field(factory=State)
    #: The speculative state if the log commits up to entry `foreseen`; 0 means unknown.
    ahead: State = field(factory=State)
    foreseen: int = 0
    requests: dict[int, _Request] = field(factory=dict)
    #: The requests that this node has sent to the leader.
    own: dict[int, _Request] = field(factory=dict)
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
        kept: Kept,
        meta: Meta,
        rng: random.Random,
        now_ms: int,
    ) -> Group:
        """Restore the group from storage. Raises FormError if the data is damaged."""
        saved = kept.load(meta, voters)
        raft = Raft.load(signer.public, saved, rng, now_ms)
        found = cls(signer, voters, log, raft, kept, used_ms=now_ms)
        found.state = State.decode(saved.snapshot.state)
        found.applied = found.compacted = saved.snapshot.index
        return found

    # -- requests -------------------------------------------------------------------------------

    def asked(self, asker: NodeKey, ask: Question, now_ms: int) -> list[Effect | Says]:
        """Handle a node's request for a decision."""
        match ask:
            case Ask():
                return self.ask(asker, ask, now_ms)
            case AskChange():
                return self.change(asker, ask, now_ms)
            case AskSuccession():
                return self.leave_to(asker, ask, now_ms)

    def ask(self, asker: NodeKey, ask: Ask, now_ms: int) -> list[Effect | Says]:
        """Handle a request for a task, or its withdrawal."""
        if ask.wants and not self.log.may_claim(asker, ask):
            # The claim would be invalid, and must not block others.
            return []
        if (answer := self._cannot(asker, ask, now_ms)) is not None:
            return answer
        claim = Claim(
            lot=ask.lot,
            node=ask.node,
            holder=asker,
            session=ask.session,
            number=ask.number,
            over=self._over(ask.lot),
            is_alone=ask.is_alone,
            wants=ask.wants,
            ended=tuple(self._ended()),
        )
        return self._propose(command_of(claim), _Request(asker, ask.number), now_ms)

    def leave_to(self, asker: NodeKey, ask: AskSuccession, now_ms: int) -> list[Effect | Says]:
        """Handle a request to hand a task over to other voters."""
        if not self.log.may_leave(ask):
            return []
        if (answer := self._cannot(asker, ask, now_ms)) is not None:
            return answer
        leaving = Leaving(ask.lot, self._over(ask.lot), ask.keys)
        return self._propose(command_of(leaving), _Request(asker, ask.number), now_ms)

    def _cannot(self, asker: NodeKey, ask: Question, now_ms: int) -> list[Effect | Says] | None:
        """Return the immediate response if the request cannot be proposed here; else None."""
        self.used_ms = now_ms
        if not self.raft.is_leader or len(self.requests) >= WAITING_MAX:
            return [Says(asker, Answer(ask.number, leader=self.raft.leader or NO_KEY))]
        return [] if self._is_under_way(asker, ask.number) else None

    def _over(self, lot: bytes) -> int:
        """Return the index of the decision that assigned a task if that claim has ended, or 0."""
        known = self.state.holdings.held.get(lot)
        return known.index if known is not None and self.log.is_over(known) else 0

    def change(self, asker: NodeKey, ask: AskChange, now_ms: int) -> list[Effect | Says]:
        """Handle a request to change a field."""
        if not self.log.may_change(asker, ask):
            return []
        if (answer := self._cannot(asker, ask, now_ms)) is not None:
            return answer
        fields, key = self.state.registers, key_of(ask)
        last, ended = self.log.decided(ask), tuple(self._published())
        if key not in fields.known and (
            ask.after != fields.faded.get(key, last)
            or len(fields.known) >= REGISTERS_MAX + len(ended)
        ):
            # The requester or this node has not seen the last decision yet, but soon will.
            return [Says(asker, Answer(ask.number))]
        change = Change(asker, ask, is_last=ask.after == last, ended=ended)
        request = _Request(asker, ask.number, is_change=True)
        return self._propose(command_of_change(change), request, now_ms)

    def _published(self) -> Iterator[Ended]:
        """Yield the oldest decided fields whose values are in the mesh's log, to forget them."""
        known = self.state.registers.known
        if len(known) < FADING_FROM:
            return
        found = (
            Ended(key, register.index)
            for key, register in known.items()
            if self.log.decided(register.ask) >= register.index
        )
        yield from islice(found, ENDED_MAX)

    def _is_under_way(self, asker: NodeKey, number: int) -> bool:
        """Whether the request is a retry of one that is still undecided, as on a slow disk."""
        for index, known in self.requests.items():
            if (known.asker, known.number) == (asker, number):
                if known.is_decided:
                    # Signatures were lost in transit, so collect them again.
                    del self.requests[index]
                return not known.is_decided
        return False

    def _propose(self, command: bytes, request: _Request, now_ms: int) -> list[Effect | Says]:
        try:
            index, steps = self.raft.propose(command, now_ms)
        except NotLeader as other:
            return [Says(request.asker, Answer(request.number, leader=other.leader or NO_KEY))]
        except BackPressure:
            return [Says(request.asker, Answer(request.number))]
        self.requests[index], request.term = request, self.raft.term
        return self._do(steps)

    def _ended(self) -> Iterator[Ended]:
        if len(self.state.holdings.held) < TIDY_FROM:
            return
        count = 0
        for held in self.state.holdings.held.values():
            if self.log.is_over(held):
                yield Ended(held.lot, held.index)
                count += 1
            if count == ENDED_MAX:
                return

    def vouched(self, voter: NodeKey, said: Vouched) -> list[Effect | Says]:
        """Record another voter's signature on an outcome."""
        own = None if said.index in self.requests else self.own.get(said.index)
        request = own or self.requests.get(said.index)
        if request is None or request.came is None or request.term != said.term:
            return []
        if not verify(voter, request.came.signed, said.signature):
            return []
        request.signatures[voter] = said.signature
        # Each of them, including the leader, has persisted it in this term.
        request.is_decided |= own is not None
        return self._answer(said.index, request)

    def leave(self, reachable: Collection[NodeKey], now_ms: int) -> list[Effect | Says]:
        """If this voter leads, transfer leadership to a reachable voter."""
        gone = {self.signer.public, *self.raft.missing(now_ms)}
        heirs = [key for key in self.voters if key in reachable and key not in gone]
        if not (self.raft.is_leader and heirs):
            return []
        return self._do(self.raft.hand_over(heirs[0], now_ms))

    # -- raft -----------------------------------------------------------------------------------

    def hear(self, sender: NodeKey, message: RaftMessage, now_ms: int) -> list[Effect | Says]:
        """Handle a Raft message from another voter."""
        return self._do(self.raft.handle(sender, message, now_ms))

    def tick(self, now_ms: int) -> list[Effect | Says]:
        """Run Raft's timers."""
        return self._do(self.raft.tick(now_ms))

    def _do(self, steps: list[Step]) -> list[Effect | Says]:
        found: list[Effect | Says] = []
        for step in steps:
            match step:
                case KeepVote() | KeepSnapshot():
                    found.append(Persist(self.kept.records(step)))
                case KeepLog(entries=entries):
                    found += [Persist(self.kept.records(step)), *self._foresee(entries)]
                case Tell(to=to, message=message):
                    found.append(Says(to, message))
                case Decided(entry=entry):
                    found += self._decided(entry)
                case Restored(snapshot=snapshot):
                    self.state = State.decode(snapshot.state)
                    self.applied = self.compacted = snapshot.index
                    self.foreseen = 0
                    self.own.clear()
        if self.applied >= self.compacted + COMPACTED_AFTER:
            self.compacted = self.applied
            found += self._do(self.raft.compact(self.applied, self.state.encode()))
        if not self.raft.is_leader and self.requests:
            # Redirect to the new leader, except for changes, whose outcome is still unknown.
            again = [r for r in self.requests.values() if not r.is_change]
            found += [Says(r.asker, Answer(r.number)) for r in again]
            self.requests.clear()
        return found

    def _decided(self, entry: Entry) -> list[Effect | Says]:
        self.applied = entry.index
        self.own.pop(entry.index, None)
        came = self.state.apply(entry.index, entry.command) if entry.command else None
        request = self.requests.get(entry.index)
        if request is None:
            return []
        if came is None:
            # The requester will retry.
            del self.requests[entry.index]
            return []
        if not isinstance(came, Came):
            del self.requests[entry.index]
            return [Says(request.asker, Answer(request.number, holder=came.holder))]
        request.came, request.is_decided = came, True
        if self.signer.public not in request.signatures:
            request.signatures[self.signer.public] = self.signer.sign(came.signed)
        return self._answer(entry.index, request)

    def _foresee(self, entries: tuple[Entry, ...]) -> list[Says]:
        """Sign the outcomes that *entries*, which are being persisted, will have if committed."""
        first, leader, own = entries[0].index, self.raft.leader, self.signer.public
        if not self.foreseen or first != self.foreseen + 1:
            # The speculative state is missing, or was based on entries since replaced.
            self.ahead = self.state.copy()
            for entry in self.raft.between(self.applied, first - 1):
                self.ahead.apply(entry.index, entry.command)
        self.foreseen, said = entries[-1].index, []
        for entry in entries:
            came = self.ahead.apply(entry.index, entry.command) if entry.command else None
            if not isinstance(came, Came):
                continue
            request = self.requests.get(entry.index)
            if request is not None:
                request.came = came
                to = request.asker if len(self.voters) == _TWO_DECIDE else own
            else:
                # Nobody is waiting for a request made to an earlier leader.
                to = leader if leader is not None and entry.term == self.raft.term else own
            if to == own or to not in self.voters:
                continue
            signature = self.signer.sign(came.signed)
            said.append(Says(to, Vouched(entry.index, entry.term, signature)))
            if request is None:
                asker, number = asker_of(entry.command)
                request = _Request(asker, number, term=entry.term, came=came)
                if asker == own:
                    self.own[entry.index] = request
            request.signatures[own] = signature
        return said

    def _answer(self, index: int, request: _Request) -> list[Effect | Says]:
        is_signed = len(request.signatures) > len(self.voters) // 2
        if request.came is None or not (request.is_decided and is_signed):
            return []
        self.requests.pop(index, None)
        self.own.pop(index, None)
        permit = request.came.permit(tuple(sorted(request.signatures.items())))
        leader = NO_KEY if self.raft.is_leader else self.raft.leader or NO_KEY
        answer = Answer(request.number, permit, request.came.holder, leader)
        return [Says(request.asker, answer)]
