"""
The reader: which of a task's facts stand.

Each reopening of a completed task begins a *round*. A fact belongs to the last round that it had
seen, and only the deliveries and completions of the last round count.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from itertools import pairwise
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN, NS_WORK
from capability.values import Value
from crdt.cells import LOG, REGISTER, Dot, DotCell, RegisterCell, dot_entry
from mesh.worknode.delivery import DELIVERED, LAND, OVERRIDE, RESULT, REVIEWED
from mesh.worknode.goals import COMPLETED_BY, is_goal, subtasks_in
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.facts import LOGS, PREFIX_BYTES, Fact, Kind, member, stored_facts
from mesh.worknode.lifecycle.legacy import last_status, legacy_completion, legacy_facts
from mesh.worknode.record import Worknode
from mesh.worknode.review_claims import ATTEMPT_NOTES
from mesh.worknode.store import Store
from mesh.worknode.task_state import CANCELLED, COMPLETED, FREE, Step, TaskState
from mesh.worknode.text import Json, id_bytes, node_value, to_json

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
    """What a task's facts amount to. Without the *stored* ones, it is what 0.4.0 reads."""

    def __init__(self, record: Worknode, state: TaskState, stored: Iterable[Fact]) -> None:
        # The record keeps this object, and a cycle would keep both until a garbage collection.
        self.record, self.state = Worknode(cells=record.cells, steps=record.steps), state
        self.stored = list(stored)
        self._explained = {dot_entry(fact.dot) for fact in self.stored}
        derived = legacy_facts(record, state, self._explained)
        self.facts = sorted((*self.stored, *derived), key=lambda fact: fact.place)
        self._reopenings: list[tuple[Fact, int]] = []
        for fact in self.of(Kind.DECIDED):
            if "reopens" in fact.data:
                self._reopenings.append((fact, self._round_of(fact) + 1))
        self._round = max((number for _, number in self._reopenings), default=0)

    def of(self, *kinds: Kind) -> list[Fact]:
        return [fact for fact in self.facts if fact.kind in kinds]

    def register(self, name: str) -> Value:
        cell = self.record.cells.get((NS_PLAIN, name, REGISTER))
        return cell.value if isinstance(cell, RegisterCell) else None

    def _round_of(self, fact: Fact) -> int:
        return max((number for other, number in self._reopenings if fact.saw(other)), default=0)

    def is_recent(self, fact: Fact) -> bool:
        """Whether a fact belongs to the last round."""
        return not self._round or self._round_of(fact) == self._round

    def is_undone(self, fact: Fact) -> bool:
        return any(other.saw(fact) for other in self.of(Kind.UNDONE))

    @property
    def frontier(self) -> dict[bytes, int]:
        """What a fact that is written now has seen."""
        steps = ((s.hlc, self.state.order(dot_entry(s.at))[0]) for s in self.record.steps)
        stamps = sorted((*steps, *((fact.hlc, fact.author) for fact in self.facts)))
        return {author[:PREFIX_BYTES]: hlc for hlc, author in stamps}

    @property
    def is_partial(self) -> bool:
        """Whether the author of the last fact knew more than has arrived here."""
        seen, here = self.facts[-1].seen if self.facts else None, self.frontier
        return any(hlc > here.get(author, 0) for author, hlc in (seen or {}).items())

    @property
    def has_race(self) -> bool:
        """Whether some of its facts may have been written without knowing of each other."""
        if not self.stored:
            return False
        result = legacy_completion(self.record, self.state, self._explained)
        return not all(
            later.saw(earlier) and (later.author == earlier.author or not later.is_legacy)
            for earlier, later in pairwise([*self.facts, result] if result else self.facts)
        )

    @property
    def is_status_incidental(self) -> bool:
        """Whether the status was last set along with a delivery, and not for its own sake."""
        step = last_status(self.record, self.state)
        decisions = {dot_entry(fact.dot) for fact in self.of(Kind.DECIDED)}
        return step is not None and dot_entry(step.at) not in decisions

    # -- deliveries -----------------------------------------------------------------------------

    @cached_property
    def deliveries(self) -> Mapping[bytes, Delivery]:
        """All deliveries by key, the oldest first."""
        found: dict[bytes, Delivery] = {}
        attempts, target = {n for _, n in self.state.claims}, to_json(self.register(LAND))
        for fact in self.of(Kind.DELIVERED):
            document = fact.data.get("document")
            attempt = document.get("attempt") if isinstance(document, dict) else None
            # Users may have a field `delivered`, so require an attempt that was really claimed.
            if type(attempt) is int and attempt in attempts:
                found.pop(fact.about, None)
                about = [other for other in self.facts if other.about == fact.about]
                found[fact.about] = Delivery.of(fact, about, target)
        return found

    @cached_property
    def current(self) -> Delivery | None:
        """The delivery that has completed the task, or else the one that is in line to."""
        done, merged = self.completion, self.landing.get("merged")
        if done is not None and not done.is_legacy and done.kind is not Kind.DECIDED:
            named = self.deliveries.get(done.about)
        else:
            waiting = filter(self._is_waiting, reversed(list(self.deliveries.values())))
            named = min(waiting, key=lambda it: bool(it.missing_as_delivered), default=None)
        if not merged or not self.stored or (named and named.commit == merged):
            return named
        # A lander may find the landing of a delivery that has not reached its node.
        return self.approved_delivery(merged) or named

    @property
    def latest(self) -> Delivery | None:
        """The current delivery, or else the last one unless a lander has withdrawn it."""
        if self.current or self.register(DELIVERED) is None:
            return self.current
        return next(reversed(list(self.deliveries.values())), None)

    def approved_delivery(self, commit: Json) -> Delivery | None:
        """Return this round's last approved delivery of *commit*, even if it has ended since."""
        for it in reversed(list(self.deliveries.values())):
            if it.commit == commit and not it.missing_as_delivered and self.is_recent(it.fact):
                return it
        return None

    def _is_waiting(self, delivery: Delivery) -> bool:
        own = delivery.fact
        if not self.is_recent(own) or any(_ends(fact, own) for fact in reversed(self.facts)):
            return False
        is_breakdown = "subtasks" in delivery.document and not own.is_legacy
        return not is_breakdown or self._has_seen_last_plans(own)

    def result_of(self, delivery: Delivery | None) -> Value:
        """Return a delivery's result, which is in the work log with it."""
        if delivery is None:
            return None
        notes = self.record.cells.get((NS_WORK, ATTEMPT_NOTES, LOG))
        cell, entry = self.record.cells.get((NS_PLAIN, RESULT, REGISTER)), dot_entry(delivery.dot)
        is_own = (delivery.fact.author, delivery.attempt) in self.state.claims
        is_last = isinstance(cell, RegisterCell) and dot_entry(cell.dot) == entry
        if is_last or delivery.fact.is_legacy or not is_own:
            return self.register(RESULT)
        for dot, (_, note) in notes.dots.items() if isinstance(notes, DotCell) else ():
            if dot_entry(dot) == entry and member(note, "kind") == "summary":
                document = id_bytes(str(member(note, "document")))
                return node_value(document) if document else member(note, "text")
        return None

    @property
    def is_waived(self) -> bool:
        """Whether a person has overridden the gates in this round."""
        verdicts = self.of(Kind.REVIEWED)
        return any(it.data.get("name") == OVERRIDE and self.is_recent(it) for it in verdicts)

    # -- the end --------------------------------------------------------------------------------

    @cached_property
    def completion(self) -> Fact | None:
        """The fact by which the task is done, if it is."""
        standing = [fact for fact in self.stored if self._completes(fact)]
        if legacy := legacy_completion(self.record, self.state, self._explained):
            standing.append(legacy)

        def rank(fact: Fact) -> tuple[object, ...]:
            return bool(landing_in(fact).get("merged")), fact.kind is not Kind.DECIDED, fact.place

        return max(standing, key=rank, default=None)

    def _completes(self, fact: Fact) -> bool:
        if fact.kind is Kind.ACCEPTED:
            work = self.deliveries[fact.about].fact if fact.about in self.deliveries else fact
            return self._has_result(fact) and self.is_recent(work) and not self.is_undone(fact)
        is_met = fact.kind is Kind.JUDGED and fact.data.get("met") is True
        is_verdict = (is_met or fact.kind is Kind.SETTLED) and is_goal(self.record)
        if not (is_verdict or _status(fact) == COMPLETED) or not self.is_recent(fact):
            return False
        if any(it.saw(fact) and _status(it) != COMPLETED for it in self.of(Kind.DECIDED)):
            return False
        if not all(map(fact.saw, self.objections)):
            return False
        # A verdict is no work that would be lost, so it yields to whatever it has missed.
        is_informed = fact.ns == NS_PLAN or self._has_seen_last_plans(fact)
        return not is_verdict or (is_informed and self.cancellation is None)

    def _has_result(self, fact: Fact) -> bool:
        results = filter(None, (self.state.result, *self.state.alternates))
        return any(dot_entry(step.at) == dot_entry(fact.dot) for step in results)

    @property
    def landing(self) -> Mapping[str, Json]:
        """The landing by which the task is done; empty if there is none."""
        return landing_in(self.completion) if self.completion else {}

    @property
    def landings(self) -> list[Fact]:
        """The first record of each landing of any round, the oldest first."""
        first: dict[str, Fact] = {}
        for fact in self.of(Kind.ACCEPTED):
            is_valid = (fact.is_legacy or self._has_result(fact)) and not self.is_undone(fact)
            if is_valid and (landing := landing_in(fact)):
                first.setdefault(str(landing.get("commit")), fact)
        return list(first.values())

    @cached_property
    def cancellation(self) -> Fact | None:
        """The last cancellation that no caller who had seen it has lifted."""
        decisions = self.of(Kind.DECIDED, Kind.DROPPED)
        others = [it for it in decisions if _status(it) not in {CANCELLED, None}]
        for fact in reversed(decisions):
            if _status(fact) == CANCELLED and not any(it.saw(fact) for it in reversed(others)):
                return fact
            # A node's own rule also yields to a decision that it had not seen.
            is_dropped = fact.kind is Kind.DROPPED and not self.is_undone(fact)
            if is_dropped and all(map(fact.saw, others)):
                return fact
        return None

    @property
    def overridden(self) -> dict[str, Fact]:
        """A person's `cancellation`, `rejection` or `reopening` in spite of which it is done."""
        if (done := self.completion) is None:
            return {}
        found = {"cancellation": self.cancellation} if self.cancellation else {}
        verdicts = [it for it in self.of(Kind.REVIEWED) if it.data.get("name") in _BY_PEOPLE]
        answers = [self.current.fact if self.current else done]
        answers += [it for it in verdicts if it.about == answers[0].about and not _rejects(it)]
        for fact in filter(_rejects, (*verdicts, *self.of(Kind.PLANNED))):
            if not any(answer.saw(fact) for answer in answers):
                found["rejection"] = fact
        result = self.state.result if done.is_legacy else None
        for fact, _ in self._reopenings:
            # A run that had seen the reopening has a higher number.
            last = fact.data["reopens"]
            is_older = result is not None and type(last) is int and result.attempt <= last
            if is_older or not any(answer.saw(fact) for answer in answers):
                found["reopening"] = fact
        return found

    # -- goals ----------------------------------------------------------------------------------

    @cached_property
    def plans(self) -> list[list[Fact]]:
        """The approvals of breakdowns that nobody has rejected. Rivals share a list."""
        decisions, levels = self.of(Kind.PLANNED), dict[Dot, int]()
        rejected = {subtasks_in(fact.data) for fact in decisions if _rejects(fact)}
        approvals = [fact for fact in decisions if subtasks_in(fact.data) not in rejected]
        for fact in approvals:
            others = (
                it for it in approvals if it.data.get("subtasks") != fact.data.get("subtasks")
            )
            before = (levels[other.dot] + 1 for other in others if fact.saw(other))
            levels[fact.dot] = max(before, default=0)
        return [[it for it in approvals if levels[it.dot] == n] for n in sorted({*levels.values()})]

    def _has_seen_last_plans(self, fact: Fact) -> bool:
        return not self.plans or any(map(fact.saw, self.plans[-1]))

    @property
    def has_ended_last_plan(self) -> bool:
        """Whether the last breakdown has had its end, so that its subtasks complete nothing."""
        ends = (*self.of(Kind.SETTLED), *self.objections)
        is_marked = any(plan.hlc == self.register(COMPLETED_BY) for plan in self.plans[-1])
        return is_marked or any(map(self._has_seen_last_plans, ends))

    @property
    def objections(self) -> list[Fact]:
        """People's verdicts that the goal is not met."""
        return [it for it in self.of(Kind.JUDGED) if it.ns == NS_PLAN and not it.data.get("met")]

    @property
    def judgement(self) -> Fact | None:
        """The verdict that has completed the goal, or else the last that missed no objection."""
        if self.completion is not None and self.completion.kind is Kind.JUDGED:
            return self.completion
        objections = self.objections
        verdicts = reversed(self.of(Kind.JUDGED))
        return next(
            (it for it in verdicts if it in objections or all(map(it.saw, objections))), None
        )

    def is_met_in(self, claim: Step) -> bool:
        """Whether the judge of this claim found the goal met."""
        verdicts = ((it.author, it.data.get("attempt")) for it in self.of(Kind.JUDGED))
        return (self.state.order(dot_entry(claim.at))[0], claim.attempt) in verdicts

    @property
    def is_done_by_subtasks(self) -> bool:
        """Whether a completed task is a goal without work of its own, so that no gate applies."""
        if self.state.result is not None or not is_goal(self.record):
            return False
        decisions = self.of(Kind.PLANNED)
        return not all(map(_rejects, decisions)) or bool(decisions and self.of(Kind.JUDGED))


_BY_PEOPLE: Final = (REVIEWED, OVERRIDE)


def landing_in(fact: Fact) -> Mapping[str, Json]:
    landing = fact.data.get("landing") if fact.kind is Kind.ACCEPTED else None
    return landing if isinstance(landing, dict) else {}


def _status(fact: Fact) -> str | None:
    return str(fact.data.get("status") or "") if fact.kind is Kind.DECIDED else None


def _rejects(fact: Fact) -> bool:
    return bool(fact.data.get("rejects")) or fact.data.get("rejection") is not None


def _ends(fact: Fact, delivery: Fact) -> bool:
    """Whether *fact* ends a delivery: the one that it names, or one passed over for that."""
    match fact.kind:
        case Kind.REVIEWED:
            is_passed_over = not fact.is_legacy and fact.saw(delivery)
            return _rejects(fact) and (fact.about == delivery.about or is_passed_over)
        case Kind.PLANNED | Kind.JUDGED:
            return not fact.is_legacy and fact.saw(delivery)
        case Kind.DELIVERED | Kind.RETURNED:
            return fact.saw(delivery)
        case _:
            return _status(fact) in FREE and fact.saw(delivery)
