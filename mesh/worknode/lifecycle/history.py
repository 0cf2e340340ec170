"""
The reader: what the facts that stand amount to.

Each reopening of a completed task begins a *round*. A fact belongs to the last round that it had
seen, and only the deliveries and completions of the last round count. If two people reopen the
same completion while they are apart, they begin the same round.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from capability.values import Value
from crdt.cells import LOG, REGISTER, Dot, DotCell, dot_entry
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import DELIVERED, LAND, OVERRIDE, RESULT, REVIEWED
from mesh.worknode.lifecycle.encoding import LOGS, member, stored_facts
from mesh.worknode.lifecycle.endings import is_ended
from mesh.worknode.lifecycle.facts import (
    PREFIX_BYTES,
    Accepted,
    Approved,
    Cancelled,
    Closed,
    Completion,
    Decided,
    Delivered,
    Dropped,
    Fact,
    Judged,
    Met,
    Objected,
    PlanApproved,
    PlanRejected,
    Queued,
    Rejected,
    Settled,
)
from mesh.worknode.lifecycle.goals import COMPLETED_BY, is_goal
from mesh.worknode.lifecycle.legacy import last_status, legacy_completion, legacy_facts
from mesh.worknode.lifecycle.review_claims import ATTEMPT_NOTES
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import Step, TaskState
from mesh.worknode.syntax.text import Json, id_bytes, node_value, to_json

_TRACES: Final = frozenset({*LOGS, (NS_PLAIN, DELIVERED, REGISTER)})


def is_plain(record: Worknode) -> bool:
    """Whether a task has neither facts nor deliveries, which is cheaper to ask than its history."""
    return record.cells.keys().isdisjoint(_TRACES)


def history_of(store: Store, task: WorknodeId) -> History:
    """Return a task's history, valid until it changes. Cost: O(facts²), once for each change."""
    record = store.worknodes.get(task) or Worknode()
    if not isinstance(record.history, History):
        facts = stored_facts(record, store.order)
        record.history = History(record, record.task_state(store.order), facts)
    return record.history


class History:
    """
    What a task's facts amount to. Without the *stored* ones, it is what the registers say.

    Attributes:
        state: The replay of its claims, results and statuses, in the order of the clock.
        facts: The stored and the legacy facts, in the order of the clock.
    """

    def __init__(self, record: Worknode, state: TaskState, stored: Iterable[Fact]) -> None:
        # The record keeps this object, and a cycle would keep both until a garbage collection.
        self.record = Worknode(cells=record.cells, steps=record.steps)
        self.state = state
        self.stored = list(stored)
        self._explained = {dot_entry(fact.dot) for fact in self.stored}
        derived = legacy_facts(record, state, self._explained)
        self.facts = sorted((*self.stored, *derived), key=lambda fact: fact.place)
        #: Each reopening, with the number of the round that it begins.
        self._reopenings: list[tuple[Decided, int]] = []
        for decision in self.of(Decided):
            if decision.reopens is not None:
                self._reopenings.append((decision, self._round_of(decision) + 1))
        self._last_round = max((number for _, number in self._reopenings), default=0)

    def of[F: Fact](self, kind: type[F]) -> list[F]:
        """Return the facts of one kind, whether they stand or not, the oldest first."""
        return [fact for fact in self.facts if isinstance(fact, kind)]

    def stands(self, fact: Fact) -> bool:
        return not is_ended(fact, self.facts)

    def is_of_this_round(self, fact: Fact) -> bool:
        return self._round_of(fact) == self._last_round

    def _round_of(self, fact: Fact) -> int:
        seen = (number for reopening, number in self._reopenings if fact.saw(reopening))
        return max(seen, default=0)

    def register(self, name: str) -> Value:
        return self.record.value(NS_PLAIN, name)

    # -- done or cancelled ----------------------------------------------------------------------

    @cached_property
    def completion(self) -> Completion | None:
        """The fact by which the task is done, if it is."""
        candidates = [fact for fact in self.stored if isinstance(fact, Completion)]
        valid = [fact for fact in candidates if self._completes(fact)]
        if legacy := legacy_completion(self.record, self.state, self._explained):
            valid.append(legacy)
        return max(valid, key=_precedence, default=None)

    def _completes(self, fact: Completion) -> bool:
        if not self.stands(fact):
            return False
        if isinstance(fact, Accepted):
            # The round is that of the work, so a second record of a reopened landing is void.
            delivery = self.deliveries.get(fact.about)
            work = delivery.fact if delivery else fact
            return self._has_result(fact) and self.is_of_this_round(work)
        if not self.is_of_this_round(fact):
            return False
        if isinstance(fact, Closed):
            return True
        return is_goal(self.record) and self._completes_goal(fact)

    def _completes_goal(self, verdict: Met | Settled) -> bool:
        # If you cancel a goal offline while its judge accepts it, the goal stays cancelled.
        if self.cancellation is not None:
            return False
        if isinstance(verdict, Met) and verdict.is_by_person:
            return True
        # If further subtasks were approved meanwhile, the goal stays open for them.
        return self._has_seen_last_plans(verdict)

    def _has_result(self, fact: Accepted) -> bool:
        """Whether its entry has a result, for which its author needed a claim."""
        results = filter(None, (self.state.result, *self.state.alternates))
        return any(dot_entry(step.at) == dot_entry(fact.dot) for step in results)

    @cached_property
    def cancellation(self) -> Cancelled | Dropped | None:
        """The last cancellation that stands. The task may be done in spite of it."""
        for fact in reversed(self.facts):
            if isinstance(fact, (Cancelled, Dropped)) and self.stands(fact):
                return fact
        return None

    @property
    def landing(self) -> Mapping[str, Json]:
        """The landing by which the task is done; empty if there is none."""
        return self.completion.landing if isinstance(self.completion, Accepted) else {}

    @property
    def landings(self) -> list[Accepted]:
        """The first record of each landing of any round, the oldest first."""
        first: dict[str, Accepted] = {}
        for fact in self.of(Accepted):
            is_genuine = fact.is_legacy or self._has_result(fact)
            if fact.landing and is_genuine and self.stands(fact):
                first.setdefault(str(fact.landing.get("commit")), fact)
        return list(first.values())

    # -- decisions that finished work had missed ------------------------------------------------

    @property
    def overridden(self) -> dict[str, Fact]:
        """A person's `cancellation`, `rejection` or `reopening` in spite of which it is done."""
        if self.completion is None:
            return {}
        missed: dict[str, Fact] = {}
        if self.cancellation:
            missed["cancellation"] = self.cancellation
        answers = self._answers(self.completion)
        by_people = [fact for fact in self.of(Rejected) if fact.is_by_person]
        for rejection in (*by_people, *self.of(PlanRejected)):
            if not any(answer.saw(rejection) for answer in answers):
                missed["rejection"] = rejection
        for reopening, _ in self._reopenings:
            is_answered = any(answer.saw(reopening) for answer in answers)
            if not is_answered or self._has_legacy_result_before(reopening):
                missed["reopening"] = reopening
        for cancellation in self.of(Cancelled):
            reopenings = [fact for fact in self.of(Queued) if fact.saw(cancellation)]
            if reopenings and not any(_knew(work, it) for work in answers for it in reopenings):
                missed["reopening"] = reopenings[0]
        return missed

    def _answers(self, completion: Completion) -> Sequence[Fact]:
        """Return the finished work and people's approvals of it. Each answers what it had seen."""
        work = self.current.fact if self.current else completion
        approvals = [fact for fact in self.of(Approved) if fact.about == work.about]
        return [work, *(fact for fact in approvals if fact.name in {REVIEWED, OVERRIDE})]

    def _has_legacy_result_before(self, reopening: Decided) -> bool:
        """A legacy result does not say what it saw, but a later run has a higher number."""
        if self.completion is None or not self.completion.is_legacy:
            return False
        result = self.state.result
        return result is not None and result.attempt <= (reopening.reopens or 0)

    # -- deliveries -----------------------------------------------------------------------------

    @cached_property
    def deliveries(self) -> Mapping[bytes, Delivery]:
        """All deliveries by key, the oldest first."""
        found: dict[bytes, Delivery] = {}
        claimed = {attempt for _, attempt in self.state.claims}
        target = to_json(self.register(LAND))
        for fact in self.of(Delivered):
            attempt = fact.document.get("attempt")
            # Users may have a field `delivered`, so require an attempt that was really claimed.
            if type(attempt) is int and attempt in claimed:
                found.pop(fact.about, None)
                about = [other for other in self.facts if other.about == fact.about]
                found[fact.about] = Delivery.of(fact, about, target)
        return found

    @property
    def _deliveries_of_this_round(self) -> list[Delivery]:
        """Whether they stand or not, the latest first."""
        return [it for it in self.deliveries.values() if self.is_of_this_round(it.fact)][::-1]

    @cached_property
    def current(self) -> Delivery | None:
        """The delivery that has completed the task, or else the one that is in line to."""
        done = self.completion
        if done is None or done.is_legacy or isinstance(done, Closed):
            delivery = self._next_in_line()
        else:
            delivery = self.deliveries.get(done.about)
        merged = self.landing.get("merged")
        is_merged = delivery is not None and delivery.commit == merged
        if merged and self.stored and not is_merged:
            # A lander may find the landing of a delivery that has not reached its node.
            return self.approved_delivery(merged) or delivery
        return delivery

    def _next_in_line(self) -> Delivery | None:
        """Of the deliveries that wait, return the latest approved one, or else the latest."""
        waiting = [it for it in self._deliveries_of_this_round if self._is_waiting(it.fact)]
        for delivery in waiting:
            if delivery.is_approved:
                return delivery
        return waiting[0] if waiting else None

    def _is_waiting(self, fact: Delivered) -> bool:
        if not self.stands(fact):
            return False
        if "subtasks" in fact.document and not fact.is_legacy:
            # Nobody is asked about a breakdown whose rival was approved meanwhile.
            return self._has_seen_last_plans(fact)
        return True

    @property
    def latest(self) -> Delivery | None:
        """The current delivery, or else the last one unless a lander has withdrawn it."""
        if self.current:
            return self.current
        is_withdrawn = self.register(DELIVERED) is None
        if is_withdrawn or not self.deliveries:
            return None
        return list(self.deliveries.values())[-1]

    def approved_delivery(self, commit: Json) -> Delivery | None:
        """Return this round's last approved delivery of *commit*, even if it has ended since."""
        for delivery in self._deliveries_of_this_round:
            if delivery.is_approved and delivery.commit == commit:
                return delivery
        return None

    def result_of(self, delivery: Delivery | None) -> Value:
        """Return a delivery's result. The register has the last one, and the work log all."""
        if delivery is None:
            return None
        entry = dot_entry(delivery.dot)
        cell = self.record.register(NS_PLAIN, RESULT)
        is_last = cell is not None and dot_entry(cell.dot) == entry
        is_by_its_agent = (delivery.fact.author, delivery.attempt) in self.state.claims
        if is_last or delivery.fact.is_legacy or not is_by_its_agent:
            return self.register(RESULT)
        notes = self.record.cells.get((NS_WORK, ATTEMPT_NOTES, LOG))
        if not isinstance(notes, DotCell):
            return None
        for dot, (_, note) in notes.dots.items():
            if dot_entry(dot) == entry and member(note, "kind") == "summary":
                document = id_bytes(str(member(note, "document")))
                return node_value(document) if document else member(note, "text")
        return None

    @property
    def is_waived(self) -> bool:
        """Whether a person has overridden the gates in this round."""
        overrides = [fact for fact in self.of(Approved) if fact.name == OVERRIDE]
        return any(self.is_of_this_round(fact) for fact in overrides)

    # -- goals ----------------------------------------------------------------------------------

    @cached_property
    def plans(self) -> list[list[PlanApproved]]:
        """
        The approved breakdowns that stand, in generations, the oldest first.

        A breakdown is one generation after the last that its approver had seen. Those of one
        generation are rivals, of which only one runs.
        """
        approvals = [fact for fact in self.of(PlanApproved) if self.stands(fact)]
        generations: list[list[PlanApproved]] = []
        numbers: dict[Dot, int] = {}
        for plan in approvals:
            earlier = [it for it in approvals if it.subtasks != plan.subtasks and plan.saw(it)]
            number = numbers[plan.dot] = max((numbers[it.dot] + 1 for it in earlier), default=0)
            if number == len(generations):
                generations.append([])
            generations[number].append(plan)
        return generations

    def _has_seen_last_plans(self, fact: Fact) -> bool:
        """Whether it had seen one breakdown of the last generation, if there is any."""
        if not self.plans:
            return True
        return any(fact.saw(plan) for plan in self.plans[-1])

    @property
    def has_ended_last_plan(self) -> bool:
        """Whether the last breakdown was settled or objected to, so that it completes nothing."""
        if any(plan.hlc == self.register(COMPLETED_BY) for plan in self.plans[-1]):
            return True
        ends = (*self.of(Settled), *self.of(Objected))
        return any(self._has_seen_last_plans(fact) for fact in ends)

    @property
    def judgement(self) -> Judged | None:
        """The verdict that has completed the goal, or else the last that missed no objection."""
        if isinstance(self.completion, Met):
            return self.completion
        objections = self.of(Objected)
        for verdict in reversed(self.of(Judged)):
            if isinstance(verdict, Objected):
                return verdict
            if all(verdict.saw(objection) for objection in objections):
                return verdict
        return None

    def is_met_in(self, claim: Step) -> bool:
        """Whether the judge of this claim found the goal met."""
        judge = self._author_of(claim)
        return any(it.author == judge and it.attempt == claim.attempt for it in self.of(Judged))

    @property
    def is_done_by_subtasks(self) -> bool:
        """Whether a completed task is a goal without work of its own, so that no gate applies."""
        if self.state.result is not None or not is_goal(self.record):
            return False
        if self.of(PlanApproved):
            return True
        # A legacy goal has only its last decision, but a verdict shows that subtasks had run.
        return bool(self.of(PlanRejected) and self.of(Judged))

    # -- for the writer and the mirror ----------------------------------------------------------

    @property
    def frontier(self) -> dict[bytes, int]:
        """What a fact that is written now has seen."""
        stamps = [(step.hlc, self._author_of(step)) for step in self.record.steps]
        stamps += [(fact.hlc, fact.author) for fact in self.facts]
        return {author[:PREFIX_BYTES]: hlc for hlc, author in sorted(stamps)}

    def _author_of(self, step: Step) -> NodeKey:
        return self.state.order(dot_entry(step.at))[0]

    @property
    def is_partial(self) -> bool:
        """Whether the author of the last fact knew more than has arrived here."""
        seen = self.facts[-1].seen if self.facts else None
        if not seen:
            return False
        arrived = self.frontier
        return any(hlc > arrived.get(author, 0) for author, hlc in seen.items())

    @property
    def has_race(self) -> bool:
        """Whether some of its facts may have been written without knowing of each other."""
        if not self.stored:
            return False
        result = legacy_completion(self.record, self.state, self._explained)
        for earlier, later in pairwise([*self.facts, result] if result else self.facts):
            is_in_doubt = later.is_legacy and later.author != earlier.author
            if is_in_doubt or not later.saw(earlier):
                return True
        return False

    @property
    def is_status_incidental(self) -> bool:
        """Whether the status was last set along with a delivery, and not for its own sake."""
        step = last_status(self.record, self.state)
        decisions = {dot_entry(fact.dot) for fact in self.of(Decided)}
        return step is not None and dot_entry(step.at) not in decisions


def _knew(work: Fact, decision: Fact) -> bool:
    """
    Like `saw`, but legacy work has not seen a decision that another node has stored as a fact.

    A node that had that fact would have stored a fact with its own result too.
    """
    is_unaware = work.is_legacy and not decision.is_legacy and work.author != decision.author
    return work.saw(decision) and not is_unaware


def _precedence(completion: Completion) -> tuple[object, ...]:
    """Of several completions, a merge counts first and a mere `Closed` last; then the latest."""
    is_merge = isinstance(completion, Accepted) and bool(completion.landing.get("merged"))
    return is_merge, not isinstance(completion, Closed), completion.place
