"""The writer: an event becomes a fact, with the `status` and registers that match it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_APPROVAL, NS_PLAIN, NS_PLAN, NS_WORK
from capability.values import Value
from crdt.cells import REGISTER
from crdt.classes import frozen
from mesh.core.writes import AddToSet, Append, FinishTask, ReleaseTask, SetRegister, Write
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import (
    DELIVERED,
    DELIVERED_ATTEMPTS,
    HOLD,
    LAND,
    LANDED,
    RESULT,
    REVIEWED,
    Verdict,
)
from mesh.worknode.lifecycle.encoding import HISTORY, TESTS_REASON, Kind, encode_fact, member
from mesh.worknode.lifecycle.facts import PREFIX_BYTES
from mesh.worknode.lifecycle.gates import checked_task, gates_over
from mesh.worknode.lifecycle.goals import COMPLETED_BY, DECISION, JUDGEMENT, is_goal
from mesh.worknode.lifecycle.history import History, history_of, is_plain
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.state.task_state import CANCELLED, COMPLETED, FREE
from mesh.worknode.syntax.text import Json, from_json

#: The items below a task that its cancellation reads. With more, the clock decides what came later.
_BELOW_MAX: Final = 2_000
REASON: Final = "close_reason"
_REASON_CHARACTERS_MAX: Final = 4_000


def _reason_in(batch: Sequence[Write]) -> str | None:
    for write in batch:
        if isinstance(write, SetRegister) and write.name == REASON and isinstance(write.value, str):
            return write.value
    return None


@frozen
class HistoryWriter:
    """
    Builds the writes of the node *author* on one task. Submit each result in one batch.

    Attributes:
        may_append: False for a grant that is limited to certain fields, which writes no facts.
    """

    store: Store
    author: NodeKey
    task: WorknodeId
    may_append: bool = True

    @property
    def history(self) -> History:
        return history_of(self.store, self.task)

    def fact(
        self, kind: Kind, about: Delivery | None = None, ns: int = NS_WORK, /, **data: Json
    ) -> list[Write]:
        seen = self.history.frontier
        seen.pop(self.author[:PREFIX_BYTES], None)
        given = {name: value for name, value in data.items() if value is not None}
        value = encode_fact(kind, seen, about.fact.about if about else b"", given)
        return [Append(self.task, ns, HISTORY, value)] if self.may_append else []

    def _set(self, name: str, value: Json, ns: int = NS_PLAIN) -> Write:
        return SetRegister(self.task, ns, name, from_json(value))

    def _status(self, status: Value) -> Write:
        return SetRegister(self.task, *STATUS, status)

    def _is_tracked(self) -> bool:
        """Whether the task has facts, a target or gates, or is a goal."""
        record = self.store.worknodes[self.task]
        if not is_plain(record) or is_goal(record) or (NS_PLAIN, LAND, REGISTER) in record.cells:
            return True
        return bool(gates_over(self.store, self.task)) and not checked_task(self.store, self.task)

    # -- deliveries -----------------------------------------------------------------------------

    def delivered(self, document: Json, result: Value, *, releases: bool) -> list[Write]:
        target = self.history.register(LAND)
        writes: list[Write] = [
            *self.fact(Kind.DELIVERED, document=document, round=member(target, "round") or None),
            *self._shown(document),
            SetRegister(self.task, NS_PLAIN, RESULT, result),
            *([ReleaseTask(self.task)] if releases else []),
        ]
        if REVIEWED in document["needs"] or target:
            # To a reader of `status`, a delivered task must not look open.
            writes.append(self._status("in_progress"))
        return writes

    def reviewed(self, name: Verdict, by: str, findings: Sequence[str], **more: str) -> list[Write]:
        delivery = self.history.latest
        stored = {"by": by, "findings": findings, "delivered": delivery and delivery.document}
        data = {
            "name": name,
            "by": by,
            "rejects": bool(findings) or None,
            TESTS_REASON: more.get(TESTS_REASON),
        }
        fact = self.fact(Kind.REVIEWED, delivery, NS_APPROVAL, **data)
        return [*fact, self._set(name, {**stored, **more}, NS_APPROVAL)]

    def held(self, delivery: Delivery, hold: Mapping[str, Json]) -> list[Write]:
        register = self._set(HOLD, {**hold, "delivered": delivery.document})
        return [*self.fact(Kind.HELD, delivery, **hold), register]

    def withdrawn(self) -> list[Write]:
        """Return the current delivery without using an attempt. The caller holds the task."""
        fact = self.fact(Kind.RETURNED, self.history.current)
        return [*fact, self._set(DELIVERED, None), ReleaseTask(self.task)]

    def landed(self, delivery: Delivery | None, landing: Json, **more: Json) -> list[Write]:
        fact = self.fact(Kind.ACCEPTED, delivery, landing=landing, **more)
        if delivery and delivery is not self.history.current and not delivery.fact.is_legacy:
            fact += self._shown(delivery.document)
        return [*fact, self._set(LANDED, landing)]

    def restored(self, document: Json) -> list[Write]:
        """Let a lander claim a task for a delivery that had ended. This lifts no decision."""
        known = (it for it in self.history.deliveries.values() if not it.fact.is_legacy)
        if any(it.document == document for it in known):
            fact = self.fact(Kind.MIRRORED)
        else:
            # Only the register had it, which `legacy` does not read beside a fact.
            number = member(self.history.register(LAND), "round")
            fact = self.fact(Kind.DELIVERED, document=document, round=number)
        return [*fact, self._status("in_progress"), *self._shown(document)]

    def _shown(self, document: Json) -> list[Write]:
        attempt = AddToSet(self.task, NS_PLAIN, DELIVERED_ATTEMPTS, document.get("attempt"))
        return [self._set(DELIVERED, document), attempt]

    def unlanded(self, delivery: Delivery) -> list[Write]:
        """Queue a delivery again, since its target has lost its landing."""
        fact = self.fact(Kind.UNDONE, delivery)
        return [*fact, *self.restored(delivery.document), self._set(LANDED, None)]

    # -- statuses -------------------------------------------------------------------------------

    def decided(self, status: Value, reason: str | None = None) -> list[Write]:
        """Set a status as the caller's decision. An item that is no task gets no fact."""
        creation = self.store.creation(self.task)
        is_task = creation is not None and creation[1].kind in CLAIMABLE
        fact = self._decision(status, reason) if is_task else []
        why = [self._set(REASON, reason)] if reason else []
        return [*fact, self._status(status), *why]

    def queued(self) -> list[Write]:
        return self.decided("pending")

    def cancelled(self, reason: str | None = None) -> list[Write]:
        return self.decided(CANCELLED, reason)

    def marked(self, status: str) -> list[Write]:
        """Set a status that decides nothing, such as that of a question."""
        # Without a fact, these could later be read as a decision, even on a plain task.
        needs_fact = status in {"blocked", "failed"} or self._is_tracked()
        fact = self.fact(Kind.MIRRORED) if needs_fact else []
        return [*fact, self._status(status)]

    def created(self) -> list[Write]:
        """Open a task that another machine may have created too, and already worked on."""
        return [*self.fact(Kind.MIRRORED), self._status("pending")]

    def renewed(self) -> list[Write]:
        """Reset the counts of a task's failures, also in replay. This lifts no decision."""
        return [*self.fact(Kind.MIRRORED), self._status("pending")]

    def dropped(self, *, is_stray: bool = False) -> list[Write]:
        return [*self.fact(Kind.DROPPED, stray=is_stray), self._status(CANCELLED)]

    def rejected(self) -> list[Write]:
        """Cancel a subtask along with its breakdown."""
        return [*self.fact(Kind.DECIDED, status=CANCELLED), self._status(CANCELLED)]

    def undropped(self) -> list[Write]:
        return [*self.fact(Kind.UNDONE), self._status("pending")]

    def explain(self, batch: Sequence[Write]) -> list[Write]:
        """Return the facts that *batch* lacks for a result, or for a status set as any field."""
        logs = {it.ns for it in batch if isinstance(it, Append) and it.name == HISTORY}
        for write in reversed(batch):
            if isinstance(write, FinishTask):
                return self._finished(write, logs)
            if not isinstance(write, SetRegister) or (write.ns, write.name) != STATUS:
                continue
            # An import dates its writes back, in order to be judged by the clock.
            is_imported = write.at_ms is not None
            if not logs and not is_imported:
                return self._decision(write.value, _reason_in(batch))
        return []

    def _finished(self, finish: FinishTask, logs: set[int]) -> list[Write]:
        if finish.ok and logs == {NS_APPROVAL}:
            # The last approval completes the task, and a validator may lack WRITE.
            return self.fact(Kind.ACCEPTED, self.history.current, NS_APPROVAL)
        if not finish.ok:
            is_due = NS_APPROVAL not in logs and self._is_tracked()
            return self.fact(Kind.RETURNED, self.history.current) if is_due else []
        # A result that comes after the task is done is only an alternate.
        if logs or is_plain(self.store.worknodes[self.task]) or self.history.completion:
            return []
        return self.fact(Kind.ACCEPTED, self.history.current)

    def _decision(self, value: Value, reason: str | None) -> list[Write]:
        status = value if isinstance(value, str) else ""
        state = self.store.task_state(self.task)
        is_requeued = status in FREE and (state.claims or state.is_ended)
        if checked_task(self.store, self.task) or not (is_requeued or self._is_tracked()):
            return []
        is_reopened = status != COMPLETED and self.history.completion is not None
        return self.fact(
            Kind.DECIDED,
            status=status,
            reason=reason and reason[:_REASON_CHARACTERS_MAX],
            reopens=state.highest_attempt if is_reopened else None,
            finished=self._finished_below() if status == CANCELLED else None,
        )

    def _finished_below(self) -> str | None:
        below = [self.task]
        for item in below:
            below += self.store.tree.family(item)
            if len(below) > _BELOW_MAX:
                return None
        done = (it for it in sorted(below[1:]) if self.store.task_state(it).status == COMPLETED)
        return " ".join(task[:PREFIX_BYTES].hex() for task in done)

    # -- goals ----------------------------------------------------------------------------------

    def planned(self, decision: Mapping[str, Json]) -> list[Write]:
        """Decide on the current breakdown. That ends it without using an attempt."""
        fact = self.fact(Kind.PLANNED, self.history.current, NS_PLAN, **decision)
        return [*fact, self._set(DECISION, decision, NS_PLAN), self._status("pending")]

    def judged(self, verdict: Mapping[str, Json], *, is_person: bool) -> list[Write]:
        writes = self.fact(Kind.JUDGED, None, NS_PLAN if is_person else NS_WORK, **verdict)
        writes.append(self._set(JUDGEMENT, verdict, NS_PLAN if is_person else NS_PLAIN))
        if verdict.get("met") or is_person:
            writes += self._ended(COMPLETED if verdict.get("met") else "pending")
        return writes

    def settled(self) -> list[Write]:
        return [*self.fact(Kind.SETTLED), *self._ended(COMPLETED)]

    def _ended(self, status: str) -> list[Write]:
        """After these writes, the goal's present subtasks do not complete it again."""
        cell = self.store.register(self.task, NS_PLAN, DECISION)
        decided = cell.hlc if cell is not None else None
        return [self._set(COMPLETED_BY, decided), self._status(status)]
