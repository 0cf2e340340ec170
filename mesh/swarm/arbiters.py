"""
Arbiters: before a claim, a node asks the one node that decides who may make it.

A task's arbiter is the asker (`mesh.swarm.askers`) that may read the task, and wins a rendezvous
hash of it. Nodes select their tasks by the same hash, so the claimant is usually its own arbiter.
For a task below a rate, the outermost item that has a rate takes its place, so that one node counts
all starts (`mesh.swarm.clearances`).

A question travels back along the route on which the arbiter's heartbeats arrive, and the answer
retraces the question's path. If a question cannot be forwarded, it returns to its asker, which
tries the next node in the hash's ranking. An arbiter that has not answered is *silent*: it is
skipped, and probed, until it answers in time. Probes are sent on a timer. If they waited for this
node's next claim, that claim would skip the arbiter, and count a rate on its own.

All this is soft state, and advisory. Without an answer a node claims all the same, and replay
chooses the winner. Each side of a partition has its own arbiters.

Voters would instead stop work in a partition. The askers are all nodes that have looked for work,
not those that are idle now, since nodes disagree far less about that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from attrs import evolve

from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.effects import Effect, Reply, Send
from mesh.core.inputs import Consult, Now, SeekWork, Withdraw
from mesh.core.ports import Peer
from mesh.swarm.arbiter_messages import PATH_MAX, Answer, Askers, Message, Purpose, Question
from mesh.swarm.askers import KnownAskers
from mesh.swarm.clearances import Clearances, Ruling, Verdict
from mesh.swarm.heartbeats import Beats
from mesh.swarm.shares import weight

#: The longest wait for an answer. It is long, since the wait is what slows an overloaded mesh down.
#: Added to the wait for a rival's claim, it stays below the time after which a caller gives up on
#: its node.
ANSWER_MS_MAX: Final = 10_000
#: The least time between two probes of a silent arbiter. A guess.
PROBE_MS: Final = 2_000
_NO_TASK: Final = WorknodeId(bytes(WORKNODE_BYTES))
_NO_RULING: Final = Ruling(Verdict.NONE)


@frozen
class Advice:
    """The reply to `Consult`. After a yes, the nodes in *barred* will not claim that attempt."""

    ruling: Ruling
    arbiter: NodeKey | None = None
    barred: tuple[NodeKey, ...] = ()


@frozen
class _Asked:
    """A question of this node that awaits its answer. A probe has no *item*."""

    item: Consult | None
    arbiter: NodeKey
    link: int
    due_ms: int


def _subject(item: Consult) -> WorknodeId:
    return item.counts[-1].subtree if item.counts else item.task


@define
class Arbiters:
    """One node's roles: it asks arbiters, serves as one, and forwards other nodes' questions."""

    beats: Beats
    askers: KnownAskers
    clearances: Clearances
    encode: Callable[[Message], bytes]
    #: The silent arbiters, and when each may be probed next.
    _silent: dict[NodeKey, int] = field(factory=dict)
    #: By number. The driver bounds the requests, and probes are paced.
    _asked: dict[int, _Asked] = field(factory=dict)
    _last_number: int = 0

    message_types: tuple[type, ...] = (Askers, Question, Answer)

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - protocol
        self.askers.opened(link)
        return self._review(now)

    def closed(self, link: int) -> None:
        self.askers.closed(link)

    def has_unlinked_asker(self) -> bool:
        """Whether some live asker has no direct link to this node."""
        return not self.askers.live.issubset(self.beats.links.values())

    def local(self, item: SeekWork | Consult | Withdraw, now: Now) -> list[Effect]:
        """Handle an input of this node's own claims."""
        self.askers.join(now)
        effects = self._review(now)
        if isinstance(item, Consult):
            effects += self._ask(item, now.mono_ms + ANSWER_MS_MAX, now)
        elif isinstance(item, Withdraw):
            question = Question(item.arbiter, (), 0, Purpose.WITHDRAW, item.task)
            if item.arbiter == self._own:
                self.clearances.withdraw(self._own, item.task)
            elif (link := self._way(question)) is not None:
                effects.append(self._send(link, question))
        return effects

    @property
    def _own(self) -> NodeKey:
        return self.beats.signer.public

    def _review(self, now: Now) -> list[Effect]:
        return [Send(link, self.encode(news)) for link, news in self.askers.review(now)]

    # -- asking ---------------------------------------------------------------------------------

    def is_own(self, task: WorknodeId, now: Now) -> bool:
        """Whether this node is the arbiter of a task without a rate, and so answers at once."""
        return self._first_in_rank(task, self.askers.live, now) == self._own

    def _first_in_rank(self, subject: WorknodeId, others: Iterable[NodeKey], now: Now) -> NodeKey:
        if may_read := self.beats.reading(now.wall_ms):
            # Any other node would never see the claims arrive.
            others = [node for node in others if may_read(node, subject)]
        return min((self._own, *others), key=lambda node: weight(node, subject))

    def _ask(self, item: Consult, due_ms: int, now: Now) -> list[Effect]:
        arbiter = self._first_in_rank(
            _subject(item), self.askers.live.difference(self._silent), now
        )
        if arbiter == self._own:
            ruling = self.clearances.decide(arbiter, item.task, item.attempt, item.counts, now)
            return [self._reply(item, arbiter, ruling, now)]
        question = Question(arbiter, (), 0, Purpose.CLAIM, item.task, item.attempt, item.counts)
        return self._begin(question, item, due_ms) or [Reply(item.request, Advice(_NO_RULING))]

    def _probe(self, now: Now) -> list[Effect]:
        self._silent = {node: ms for node, ms in self._silent.items() if node in self.askers.live}
        effects = []
        for node in [node for node, ms in self._silent.items() if ms <= now.mono_ms]:
            self._silent[node] = now.mono_ms + PROBE_MS
            probe = Question(node, (), 0, Purpose.PROBE, _NO_TASK)
            effects += self._begin(probe, None, now.mono_ms + ANSWER_MS_MAX)
        return effects

    def _begin(self, question: Question, item: Consult | None, due_ms: int) -> list[Effect]:
        """Send this node's question, and record it as open. Return no effects without a route."""
        if (link := self._way(question)) is None:
            return []
        self._last_number += 1
        self._asked[self._last_number] = _Asked(item, question.arbiter, link, due_ms)
        return [self._send(link, evolve(question, number=self._last_number))]

    def _answered(self, answer: Answer, now: Now) -> list[Effect]:
        asked = self._asked.pop(answer.number, None)
        if asked is None:
            return []
        if answer.ruling.verdict is Verdict.NONE:
            self._silent[asked.arbiter] = now.mono_ms + PROBE_MS
            return self._ask(asked.item, asked.due_ms, now) if asked.item else []
        self._silent.pop(asked.arbiter, None)
        return [self._reply(asked.item, asked.arbiter, answer.ruling, now)] if asked.item else []

    def _reply(self, item: Consult, arbiter: NodeKey, ruling: Ruling, now: Now) -> Reply:
        live = self.askers.live
        # The others ask the same arbiter only if they see the same askers, and pass over none.
        is_common = self.askers.is_settled(now) and arbiter == self._first_in_rank(
            _subject(item), live, now
        )
        barred = live.difference(self._silent) if is_common else ()
        return Reply(item.request, Advice(ruling, arbiter, tuple(sorted(barred))))

    @property
    def deadline(self) -> int | None:
        return min((*map(self._due_ms, self._asked.values()), *self._silent.values()), default=None)

    def _due_ms(self, asked: _Asked) -> int:
        return asked.due_ms if asked.link in self.askers.capable else 0

    def tick(self, now: Now) -> list[Effect]:
        """Spread news of askers, end the questions that can get no answer, and send due probes."""
        effects = self._review(now)
        for number, asked in list(self._asked.items()):
            if now.mono_ms < self._due_ms(asked):
                continue
            del self._asked[number]
            is_late = now.mono_ms >= asked.due_ms
            if is_late:
                self._silent[asked.arbiter] = now.mono_ms
            if asked.item and is_late:
                effects.append(Reply(asked.item.request, Advice(_NO_RULING)))
            elif asked.item:
                effects += self._ask(asked.item, asked.due_ms, now)
        return effects + self._probe(now)

    # -- peers' messages ------------------------------------------------------------------------

    def handle(self, link: int, message: Message, now: Now) -> list[Effect]:
        if isinstance(message, Askers):
            self.askers.learn(link, message)
            return self._review(now)
        if isinstance(message, Question):
            is_from_peer = message.path[-1] == self.beats.links.get(link)
            return self._on_question(message, now) if is_from_peer else []
        if message.path[-1] != self._own:
            return []
        if len(message.path) == 1:
            return self._answered(message, now)
        return self._send_back(evolve(message, path=message.path[:-1]))

    def _on_question(self, question: Question, now: Now) -> list[Effect]:
        asker = question.path[0]
        ruling = _NO_RULING
        if question.arbiter != self._own:
            if (link := self._way(question)) is not None:
                return [self._send(link, question)]
        elif question.purpose is Purpose.WITHDRAW:
            self.clearances.withdraw(asker, question.task)
        elif question.purpose is Purpose.PROBE:
            ruling = Ruling(Verdict.YES)
        else:
            task = question.task
            ruling = self.clearances.decide(asker, task, question.attempt, question.counts, now)
        if question.purpose is Purpose.WITHDRAW:
            return []
        return self._send_back(Answer(question.path, question.number, ruling))

    def _way(self, question: Question) -> int | None:
        """Return the link on which to send a question towards its arbiter, if there is one."""
        if len(question.path) >= PATH_MAX:
            return None
        links = {
            peer: link for link, peer in self.askers.capable.items() if peer not in question.path
        }
        if question.arbiter in links:
            return links[question.arbiter]
        source = self.beats.relays.source.get(question.arbiter)
        if source in links.values():
            return source
        # After a link has closed, the way may be unknown until the arbiter's next heartbeat.
        return next(iter(links.values()), None)

    def _send(self, link: int, question: Question) -> Send:
        return Send(link, self.encode(evolve(question, path=(*question.path, self._own))))

    def _send_back(self, answer: Answer) -> list[Effect]:
        links = [link for link, peer in self.beats.links.items() if peer == answer.path[-1]]
        return [Send(link, self.encode(answer)) for link in links[:1]]
