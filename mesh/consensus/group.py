"""
One group of voters as one of them sees it: Raft, what was decided, and signatures under it.

A voter signs what an entry will come to as soon as it has the entry on disk, so that the leader has
a majority's signatures when it has their word that it is decided. It hands them out only then: what
was signed, and is not decided after all, nobody else has seen. One of three voters that has asked
itself knows as soon as the leader has the entry on disk, too, in the same term: two are a majority.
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

#: Requests of a group that wait for a majority. More are told to try again.
WAITING_MAX: Final = 256
#: Lots that one claim lets the voters forget. The bound keeps a single decision small.
ENDED_MAX: Final = 16
#: So many tasks are held before those that ended are looked for.
TIDY_FROM: Final = 1_024
#: So many fields are known by value before some fade.
FADING_FROM: Final = REGISTERS_MAX - 64
#: Of so many voters the leader and one other are a majority.
_TWO_DECIDE: Final = 3


@frozen
class MeshLog:
    """
    What voters look up where all replicas have it, sooner or later.

    `is_over`: whether a holder is known to have let go.
    `may_claim`: whether a claim of this node on this task would count, and the lot is the task's.
    `may_leave`: whether the voters that it asks for are those that are named for the task.
    `may_change`: whether this node's change of a field would, and whether it is theirs to decide.
    `decided`: the last decision about such a field; beyond all if it is not theirs any more.
    """

    is_over: Callable[[Held], bool]
    may_claim: Callable[[NodeKey, Ask], bool]
    may_leave: Callable[[AskSuccession], bool]
    may_change: Callable[[NodeKey, AskChange], bool]
    decided: Callable[[AskChange], int]


@frozen
class Says:
    """To be told to a node: by its link, or to this one itself."""

    to: NodeKey
    said: Said


@define
class _Request:
    """What was proposed here, what came of it, and the signatures under that."""

    asker: NodeKey
    number: int
    is_change: bool = False
    term: int = 0
    #: What it comes to, as far as the log stands already.
    came: Came | None = None
    is_decided: bool = False
    signatures: dict[NodeKey, bytes] = field(factory=dict)


@define
class Group:
    """
    What this voter knows of its group.

    `log` is what the mesh's own log says.
    """

    signer: Signer
    voters: tuple[NodeKey, ...]
    log: MeshLog
    raft: Raft
    kept: Kept
    state: State = field(factory=State)
    #: What will be if the log is decided as it stands here up to the entry `foreseen`; 0: unknown.
    ahead: State = field(factory=State)
    foreseen: int = 0
    requests: dict[int, _Request] = field(factory=dict)
    #: The same of what this node has asked the leader for.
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
        """Go on from what is on disk. Raises FormError if that is damaged."""
        saved = kept.load(meta, voters)
        raft = Raft.load(signer.public, saved, rng, now_ms)
        found = cls(signer, voters, log, raft, kept, used_ms=now_ms)
        found.state = State.decode(saved.snapshot.state)
        found.applied = found.compacted = saved.snapshot.index
        return found

    # -- requests -------------------------------------------------------------------------------

    def asked(self, asker: NodeKey, ask: Question, now_ms: int) -> list[Effect | Says]:
        """A node wants something to be decided."""
        match ask:
            case Ask():
                return self.ask(asker, ask, now_ms)
            case AskChange():
                return self.change(asker, ask, now_ms)
            case AskSuccession():
                return self.leave_to(asker, ask, now_ms)

    def ask(self, asker: NodeKey, ask: Ask, now_ms: int) -> list[Effect | Says]:
        """A node wants a task for one of its sessions, or takes that back."""
        if ask.wants and not self.log.may_claim(asker, ask):
            # Its claim would not count, and nobody shall wait for it.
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
        """A node wants others to decide about a task from now on."""
        if not self.log.may_leave(ask):
            return []
        if (answer := self._cannot(asker, ask, now_ms)) is not None:
            return answer
        leaving = Leaving(ask.lot, self._over(ask.lot), ask.keys)
        return self._propose(command_of(leaving), _Request(asker, ask.number), now_ms)

    def _cannot(self, asker: NodeKey, ask: Question, now_ms: int) -> list[Effect | Says] | None:
        """What is said at once to who asks what cannot be proposed here; None if it can."""
        self.used_ms = now_ms
        if not self.raft.is_leader or len(self.requests) >= WAITING_MAX:
            return [Says(asker, Answer(ask.number, leader=self.raft.leader or NO_KEY))]
        return [] if self._is_under_way(asker, ask.number) else None

    def _over(self, lot: bytes) -> int:
        """The decision who holds a task, if its holder is known to have let go."""
        known = self.state.holdings.held.get(lot)
        return known.index if known is not None and self.log.is_over(known) else 0

    def change(self, asker: NodeKey, ask: AskChange, now_ms: int) -> list[Effect | Says]:
        """A node wants a field to hold something else."""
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
            # He, or this node, has not seen the last decision yet, and will in a moment.
            return [Says(asker, Answer(ask.number))]
        change = Change(asker, ask, is_last=ask.after == last, ended=ended)
        request = _Request(asker, ask.number, is_change=True)
        return self._propose(command_of_change(change), request, now_ms)

    def _published(self) -> Iterator[Ended]:
        """Fields that were not changed for long, whose values are in the mesh's log."""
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
        """Whether it was asked before, and is not decided yet, as on a slow disk."""
        for index, known in self.requests.items():
            if (known.asker, known.number) == (asker, number):
                if known.is_decided:
                    # Signatures were lost on their way, and are gathered anew.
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
        """Another voter has come to the same, and signed it."""
        own = None if said.index in self.requests else self.own.get(said.index)
        request = own or self.requests.get(said.index)
        if request is None or request.came is None or request.term != said.term:
            return []
        if not verify(voter, request.came.signed, said.signature):
            return []
        request.signatures[voter] = said.signature
        # Each of them has kept it in this term, the leader among them.
        request.is_decided |= own is not None
        return self._answer(said.index, request)

    def leave(self, reachable: Collection[NodeKey], now_ms: int) -> list[Effect | Says]:
        """Let one of those who can be reached lead, if this voter does."""
        gone = {self.signer.public, *self.raft.missing(now_ms)}
        heirs = [key for key in self.voters if key in reachable and key not in gone]
        if not (self.raft.is_leader and heirs):
            return []
        return self._do(self.raft.hand_over(heirs[0], now_ms))

    # -- raft -----------------------------------------------------------------------------------

    def hear(self, sender: NodeKey, message: RaftMessage, now_ms: int) -> list[Effect | Says]:
        """What another voter has said."""
        return self._do(self.raft.handle(sender, message, now_ms))

    def tick(self, now_ms: int) -> list[Effect | Says]:
        """Time has passed."""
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
            # Whoever leads now is asked again. Of a change nobody knows yet whether it is made.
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
            # Whoever has asked asks again.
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
        """Sign what *entries*, which are being kept, come to if they are decided."""
        first, leader, own = entries[0].index, self.raft.leader, self.signer.public
        if not self.foreseen or first != self.foreseen + 1:
            # Others stood there, or nobody has looked yet.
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
                # Nobody waits for what an earlier leader was asked.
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
