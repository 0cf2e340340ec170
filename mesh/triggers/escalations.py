"""
The escalation controller: notifies recipients in turn about stuck work, a person last.

An escalation path is set on a subtree, and lists its recipients with the delay between them. An
escalation is an item of kind `alert`. Each recipient is notified once, by a message whose id is
derived from the alert and the step. The escalation ends when its subject is done, when its cause no
longer applies, or manually.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, digest, worknode_id
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from crdt.classes import define, field, frozen
from crdt.hlc import milliseconds
from mesh.core.errors import LocalError
from mesh.core.inputs import Now
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.triggers.agenda import NO_WORKNODE, Agenda
from mesh.triggers.conditions import ConditionEvaluator, is_open_task
from mesh.triggers.control import Action, View, describe_error, stagger_ms
from mesh.triggers.effects import ESCALATES, PERSON
from mesh.triggers.trigger import read_trigger
from mesh.worknode.items.overlaps import CREATED_BY
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import ancestors_of, is_archived, short_id, title_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.lookup.unfinished import unfinished_below
from mesh.worknode.resumption.pruned import was_created
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import node_of, to_json

KIND: Final = "alert"
#: The field that sets the escalation path for a subtree.
PATH: Final = "escalation"
#: Changed items scanned for escalations per step, which keeps a step to a few milliseconds.
CHANGES_PER_STEP_MAX: Final = 2_000
_KEY: Final = b"worknode-mesh escalation"


@frozen
class EscalationStep:
    """One step of an escalation: a recipient, and the delay after the previous step."""

    to: str
    called: str
    after_s: int


def path_of(replica: Readable, node: WorknodeId) -> tuple[WorknodeId | None, list[EscalationStep]]:
    """Return the nearest of *node* and its ancestors that has escalation steps, and the steps."""
    for scope in (node, *ancestors_of(replica.store, node)):
        value = to_json(read_fields(replica, scope).register(NS_PLAIN, PATH))
        if isinstance(value, list):
            return scope, [step for item in value if (step := _parse_step(item)) is not None]
    return None, []


def _parse_step(value: object) -> EscalationStep | None:
    """Parse an escalation step. Any member can write one, so a malformed value gives None."""
    match value:
        case {"to": str(to), "called": str(label), "after_s": int(after_s)}:
            return EscalationStep(to, label, max(0, after_s))
    return None


@define(eq=False)
class Escalations:
    """The controller that notifies one recipient after another about each unresolved alert."""

    store: Store
    _agenda: Agenda = field(factory=Agenda)
    #: Subject → its escalations.
    _by_subject: dict[WorknodeId, set[WorknodeId]] = field(factory=dict)
    #: When this node first saw that an open alert's problem is over. Its turn counts from then.
    _resolved_ms: dict[WorknodeId, int] = field(factory=dict)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()
        self._changed.update(self.store.unfinished())

    @property
    def deadline_ms(self) -> int | None:
        """When the next escalation notice is due, in ms; 0 if changed items await processing."""
        return 0 if self._changed else self._agenda.next_ms

    def decide(self, view: View, now: Now) -> list[Action]:
        """Return actions that send the due escalation notices and close resolved alerts."""
        for _ in range(min(len(self._changed), CHANGES_PER_STEP_MAX)):
            node = self._changed.pop()
            for alert in self._by_subject.get(node, ()):
                self._agenda.put((alert, NO_WORKNODE), now.wall_ms)
            if kind_of(self.store, node) == KIND and _escalates(view.replica, node):
                self._agenda.put((node, NO_WORKNODE), now.wall_ms)
        if not self._changed:
            # An emptied set keeps its memory until it is cleared.
            self._changed.clear()
        if (self._agenda.next_ms or now.wall_ms + 1) > now.wall_ms:
            return []
        evaluator = ConditionEvaluator(view, now.wall_ms)
        actions: list[Action] = []
        while (item := self._agenda.take(now.wall_ms)) is not None:
            try:
                actions += self._evaluate(evaluator, item[0])
            except Exception as error:  # noqa: BLE001 - invalid data from a member must not stop the node
                actions.append(Action(item[0], item[0], (), describe_error(error)))
        return actions

    def _evaluate(self, evaluator: ConditionEvaluator, alert: WorknodeId) -> Iterator[Action]:
        replica = evaluator.view.replica
        subject = _subject_of(replica, alert)
        resolved_ms = self._resolved_ms.pop(alert, evaluator.wall_ms - 1)
        if read_fields(replica, alert).register(NS_WORK, "status") == "over" or is_archived(
            self.store, alert
        ):
            self._by_subject.get(subject or NO_WORKNODE, set()).discard(alert)
            return
        if subject is not None:
            self._by_subject.setdefault(subject, set()).add(alert)
        scope = self.store.parent(alert)
        assert scope is not None, "it is not archived"
        if self._is_resolved(evaluator, alert, subject, scope):
            self._resolved_ms[alert] = resolved_ms
            if self._is_turn(evaluator, alert, alert, resolved_ms):
                yield Action(alert, scope, (SetRegister(alert, NS_WORK, "status", "over"),))
            return
        at_ms = self._created_ms(alert)
        _, steps = path_of(replica, subject or scope)
        for number, step in enumerate(steps):
            at_ms += 1_000 * step.after_s
            if evaluator.wall_ms < at_ms:
                self._agenda.put((alert, NO_WORKNODE), at_ms)
                return
            key = digest(_KEY, alert + f"{number} {step.to}".encode())
            message = worknode_id(alert, CLASS_SHARED, key)
            if not was_created(self.store, message) and self._is_turn(evaluator, alert, key, at_ms):
                writes = _notification_writes(replica, alert, message, key, step)
                call = title_of(replica, alert) if step.to.startswith(PERSON) else ""
                yield Action(alert, alert, writes, call=call)

    def _is_turn(
        self, evaluator: ConditionEvaluator, alert: WorknodeId, cause: bytes, at_ms: int
    ) -> bool:
        due_ms = at_ms + stagger_ms(evaluator.view, alert, cause)
        # Retry later in case the write fails now.
        self._agenda.put(
            (alert, NO_WORKNODE),
            due_ms if evaluator.wall_ms < due_ms else evaluator.wall_ms + 60_000,
        )
        return evaluator.wall_ms >= due_ms

    def _created_ms(self, alert: WorknodeId) -> int:
        creation = self.store.creation(alert)
        return 0 if creation is None else milliseconds(creation[1].hlc)

    def _is_resolved(
        self,
        evaluator: ConditionEvaluator,
        alert: WorknodeId,
        subject: WorknodeId | None,
        scope: WorknodeId,
    ) -> bool:
        """Whether the problem behind an alert is over, so that its escalation can stop."""
        replica = evaluator.view.replica
        created_by = node_of(read_fields(replica, alert).register(NS_PLAIN, CREATED_BY))
        trigger = None if created_by is None else read_trigger(replica, created_by, is_any=True)
        if subject is None:
            # An idle alert ends when activity resumes.
            return (
                trigger is not None and trigger.type == "idle" and self._has_activity(alert, scope)
            )
        if is_archived(self.store, subject) or not is_open_task(self.store, subject):
            return True
        try:
            return trigger is not None and not evaluator.matches(
                trigger, subject, evaluator.wall_ms
            )
        except LocalError:
            return False

    def _has_activity(self, alert: WorknodeId, scope: WorknodeId) -> bool:
        """Whether an unfinished task below *scope* has changed since *alert*, which resolves it."""
        since_ms = self._created_ms(alert)
        for node in unfinished_below(self.store, scope):
            if is_open_task(self.store, node):
                record = self.store.worknodes.get(node)
                if record is not None and milliseconds(record.updated[0]) > since_ms:
                    return True
        return False


def _escalates(replica: Readable, alert: WorknodeId) -> bool:
    return read_fields(replica, alert).register(NS_PLAIN, ESCALATES) is True


def _subject_of(replica: Readable, alert: WorknodeId) -> WorknodeId | None:
    related = read_fields(replica, alert).members(NS_PLAIN, "related", SET)
    return next(filter(None, map(node_of, related)), None)


def _notification_writes(
    replica: Readable, alert: WorknodeId, message: WorknodeId, key: bytes, step: EscalationStep
) -> tuple[Write, ...]:
    subject = _subject_of(replica, alert)
    text = title_of(replica, alert)
    if subject is not None:
        text += f"\nmesh show {short_id(replica, subject)}"
    text += f"\nto end this escalation: mesh escalation end {short_id(replica, alert)}"
    return (
        Create(alert, "message", shared_key=key),
        SetRegister(message, NS_PLAIN, "title", title_of(replica, alert)),
        SetRegister(message, NS_PLAIN, "body", text),
        SetRegister(message, NS_PLAIN, "sender", "the mesh"),
        SetRegister(message, NS_PLAIN, "_called", step.called),
        AddToSet(message, NS_PLAIN, "recipients", step.to),
    )
