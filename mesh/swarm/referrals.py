"""
Referrals: a restricted member asks a linked full reader about the limits that it cannot see.

A restricted member lacks the tasks outside its subtrees. So it cannot tell whether a limit above
them has room, or whether a prerequisite there is done. Unlike an arbiter's silence, that of a full
reader means no. A referral crosses one link, so the channel vouches for its answer.

This machine only carries the messages. The full reader's policy needs its index, so its node takes
each referral from here with `AwaitReferral`, and returns the decision with `Decided`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from enum import IntEnum
from typing import Annotated, Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.effects import Effect, Reply, Send
from mesh.core.inputs import AwaitReferral, Decided, Now, Refer
from mesh.core.message_codec import Size
from mesh.core.ports import Peer

#: The longest wait for a decision. A guess, as for a barrier.
DECISION_MS_MAX: Final = 5_000
#: The tasks of one referral, and the budgets of one decision. Guesses.
TASKS_MAX: Final = 1_024
BUDGETS_MAX: Final = 64
#: The referrals that wait for a full reader's policy. Further ones get no answer. A guess.
WAITING_MAX: Final = 256


class Purpose(IntEnum):
    """What a referral asks about its tasks."""

    #: May the asker claim them?
    CLAIM = 0
    #: Do its new claims stand, or have earlier ones taken their slots, locks or room?
    CONFIRM = 1
    #: May their runs go on?
    RENEW = 2


class Verdict(IntEnum):
    """A yes for one task, or what holds it back."""

    YES = 0
    #: A yes that must be renewed, since a hard budget covers the task.
    METERED = 1
    #: No full reader could tell.
    UNKNOWN = 2
    TAKEN = 3
    PREREQUISITE = 4
    LOCK = 5
    SLOT = 6
    BUDGET = 7
    RATE = 8
    #: The task's caller is paused.
    PAUSED = 9

    @property
    def is_yes(self) -> bool:
        return self in {Verdict.YES, Verdict.METERED}


@frozen
class Referral:
    """A restricted member's question. With *reserves*, the runs are Python's, which need room."""

    number: int
    purpose: Purpose
    reserves: bool
    tasks: Annotated[tuple[WorknodeId, ...], Size(1, TASKS_MAX)]


@frozen
class Decision:
    """
    The answer to referral *number*, with a verdict for each of its tasks.

    *elsewhere* has their hard budgets, each with the tokens and microdollars that are used or set
    aside outside the asker's subtrees. With those, the asker stops a run at the limit itself.
    """

    number: int
    verdicts: Annotated[tuple[Verdict, ...], Size(1, TASKS_MAX)]
    elsewhere: Annotated[tuple[tuple[WorknodeId, int, int], ...], Size(most=BUDGETS_MAX)] = ()


@frozen
class Case:
    """The reply to `AwaitReferral`."""

    link: int
    asker: NodeKey
    referral: Referral


@frozen
class _Asked:
    item: Refer
    link: int
    due_ms: int


@define
class Referrals:
    """Replies to a `Refer` with the peer's `Decision`, or with None if that does not come."""

    encode: Callable[[Referral | Decision], bytes]
    _links: dict[int, NodeKey] = field(factory=dict)
    #: This node's open referrals, by number. The driver bounds the requests.
    _asked: dict[int, _Asked] = field(factory=dict)
    _number: int = 0
    _cases: deque[Case] = field(factory=deque)
    #: The request that gets the next case.
    _taker: int | None = None
    #: The engine asks for this after every input.
    deadline: int | None = None

    message_types: tuple[type, ...] = (Referral, Decision)

    def ready(self, link: int, peer: Peer, now: Now) -> list[Effect]:  # noqa: ARG002 - protocol
        self._links[link] = peer.key
        return []

    def closed(self, link: int) -> None:
        self._links.pop(link, None)
        self._cases = deque(case for case in self._cases if case.link != link)
        self._note_deadline()

    def local(self, item: Refer | AwaitReferral | Decided, now: Now) -> list[Effect]:
        if isinstance(item, Refer):
            return self._refer(item, now)
        if isinstance(item, AwaitReferral):
            self._taker = item.request
            return self._hand_over()
        decision = Decision(item.number, tuple(map(Verdict, item.verdicts)), item.elsewhere)
        return [Send(item.link, self.encode(decision))] if item.link in self._links else []

    def _refer(self, item: Refer, now: Now) -> list[Effect]:
        link = next((link for link, peer in self._links.items() if peer == item.reader), None)
        if link is None:
            return [Reply(item.request)]
        self._number += 1
        self._asked[self._number] = _Asked(item, link, now.mono_ms + DECISION_MS_MAX)
        self._note_deadline()
        referral = Referral(self._number, Purpose(item.purpose), item.reserves, item.tasks)
        return [Send(link, self.encode(referral))]

    def handle(self, link: int, message: Referral | Decision, now: Now) -> list[Effect]:  # noqa: ARG002 - protocol
        if isinstance(message, Referral):
            if link in self._links and len(self._cases) < WAITING_MAX:
                self._cases.append(Case(link, self._links[link], message))
            return self._hand_over()
        asked = self._asked.get(message.number)
        if asked is None or asked.link != link or len(message.verdicts) != len(asked.item.tasks):
            return []
        del self._asked[message.number]
        self._note_deadline()
        return [Reply(asked.item.request, message)]

    def _hand_over(self) -> list[Effect]:
        if self._taker is None or not self._cases:
            return []
        reply = Reply(self._taker, self._cases.popleft())
        self._taker = None
        return [reply]

    def _due_ms(self, asked: _Asked) -> int:
        return asked.due_ms if asked.link in self._links else 0

    def _note_deadline(self) -> None:
        self.deadline = min(map(self._due_ms, self._asked.values()), default=None)

    def tick(self, now: Now) -> list[Effect]:
        if self.deadline is None or now.mono_ms < self.deadline:
            return []
        late = [number for number, it in self._asked.items() if self._due_ms(it) <= now.mono_ms]
        replies: list[Effect] = [Reply(self._asked.pop(number).item.request) for number in late]
        self._note_deadline()
        return replies
