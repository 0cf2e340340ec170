"""
The escalation controller: notifies recipients in turn about stuck work, a person last.

An escalation path is set on a subtree, and lists its stations with the delay between them. An
escalation is a Worknode of kind `alert`. Each station is notified once, by a message whose id is
derived from the alert and the station. The escalation ends when its subject is done, when its cause
no longer applies, or manually.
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
from mesh.triggers.control import Act, View, said_of, turn_ms
from mesh.triggers.effects import ESCALATES, MADE_BY, PERSON
from mesh.triggers.seen import Seen, is_open_task
from mesh.triggers.trigger import read_trigger
from mesh.worknode.names import above, is_archived, short_id, title_of
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.store import Store
from mesh.worknode.text import node_of, to_json
from mesh.worknode.view import kind_of, walk

KIND: Final = "alert"
#: The field that sets the escalation path for a subtree.
PATH: Final = "escalation"
#: Changed Worknodes scanned for escalations per step, which keeps a step to a few milliseconds.
CHANGED_AT_ONCE_MAX: Final = 2_000
_KEY: Final = b"worknode-mesh escalation"


@frozen
class Station:
    """One step of an escalation: a recipient, and the delay after the previous step."""

    to: str
    called: str
    after_s: int


def path_of(replica: Readable, node: WorknodeId) -> tuple[WorknodeId | None, list[Station]]:
    """Return the nearest of *node* and its ancestors that has escalation steps, and the steps."""
    for place in (node, *above(replica.store, node)):
        said = to_json(read_fields(replica, place).register(NS_PLAIN, PATH))
        if isinstance(said, list):
            return place, [station for one in said if (station := _station(one)) is not None]
    return None, []


def _station(said: object) -> Station | None:
    """Parse an escalation step. Any member can write one, so a malformed value gives None."""
    match said:
        case {"to": str(to), "called": str(called), "after_s": int(after_s)}:
            return Station(to, called, max(0, after_s))
    return None


@define(eq=False)
class Escalations:
    """The open escalations of one store."""

    store: Store
    _agenda: Agenda = field(factory=Agenda)
    #: Subject → its escalations.
    _about: dict[WorknodeId, set[WorknodeId]] = field(factory=dict)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()
        self._changed.update(self.store.unfinished())

    @property
    def deadline_ms(self) -> int | None:
        """When the next notification is due; immediately if changes are still unprocessed."""
        return 0 if self._changed else self._agenda.next_ms

    def decide(self, view: View, now: Now) -> list[Act]:
        """Return the notifications that are due and that no node has sent."""
        for _ in range(min(len(self._changed), CHANGED_AT_ONCE_MAX)):
            node = self._changed.pop()
            for alert in self._about.get(node, ()):
                self._agenda.put((alert, NO_WORKNODE), now.wall_ms)
            if kind_of(self.store, node) == KIND and _escalates(view.replica, node):
                self._agenda.put((node, NO_WORKNODE), now.wall_ms)
        if not self._changed:
            # An emptied set keeps its memory until it is cleared.
            self._changed.clear()
        if (self._agenda.next_ms or now.wall_ms + 1) > now.wall_ms:
            return []
        seen = Seen(view, now.wall_ms)
        acts: list[Act] = []
        while (item := self._agenda.take(now.wall_ms)) is not None:
            try:
                acts += self._look(seen, item[0])
            except Exception as error:  # noqa: BLE001 - what members have written ends no node
                acts.append(Act(item[0], item[0], (), said_of(error)))
        return acts

    def _look(self, seen: Seen, alert: WorknodeId) -> Iterator[Act]:
        replica = seen.view.replica
        about = _about(replica, alert)
        if read_fields(replica, alert).register(NS_WORK, "status") == "over" or is_archived(
            self.store, alert
        ):
            self._about.get(about or NO_WORKNODE, set()).discard(alert)
            return
        if about is not None:
            self._about.setdefault(about, set()).add(alert)
        place = self.store.parent(alert)
        assert place is not None, "it is not archived"
        if self._is_over(seen, alert, about, place):
            if self._is_turn(seen, alert, alert, seen.wall_ms - 1):
                yield Act(alert, place, (SetRegister(alert, NS_WORK, "status", "over"),))
            return
        at_ms = self._created_ms(alert)
        _, stations = path_of(replica, about or place)
        for number, station in enumerate(stations):
            at_ms += 1_000 * station.after_s
            if seen.wall_ms < at_ms:
                self._agenda.put((alert, NO_WORKNODE), at_ms)
                return
            key = digest(_KEY, alert + f"{number} {station.to}".encode())
            message = worknode_id(alert, CLASS_SHARED, key)
            if not self.store.exists(message) and self._is_turn(seen, alert, key, at_ms):
                writes = _call(replica, alert, message, key, station)
                call = title_of(replica, alert) if station.to.startswith(PERSON) else ""
                yield Act(alert, alert, writes, call=call)

    def _is_turn(self, seen: Seen, alert: WorknodeId, cause: bytes, at_ms: int) -> bool:
        due_ms = at_ms + turn_ms(seen.view, cause)
        # Retry later in case the write fails now.
        self._agenda.put(
            (alert, NO_WORKNODE), due_ms if seen.wall_ms < due_ms else seen.wall_ms + 60_000
        )
        return seen.wall_ms >= due_ms

    def _created_ms(self, alert: WorknodeId) -> int:
        creation = self.store.creation(alert)
        return 0 if creation is None else milliseconds(creation[1].hlc)

    def _is_over(
        self, seen: Seen, alert: WorknodeId, about: WorknodeId | None, place: WorknodeId
    ) -> bool:
        """Whether the escalation needs no further notifications."""
        replica = seen.view.replica
        made_by = node_of(read_fields(replica, alert).register(NS_PLAIN, MADE_BY))
        trigger = None if made_by is None else read_trigger(replica, made_by, is_any=True)
        if about is None:
            # An idle alert ends when activity resumes.
            return trigger is not None and trigger.type == "idle" and self._has_moved(alert, place)
        if is_archived(self.store, about) or not is_open_task(self.store, about):
            return True
        try:
            return trigger is not None and not seen.fulfils(trigger, about)
        except LocalError:
            return False

    def _has_moved(self, alert: WorknodeId, place: WorknodeId) -> bool:
        """Whether a task below *place* has changed since the alert."""
        since_ms = self._created_ms(alert)
        for _, node in walk(self.store, place):
            if is_open_task(self.store, node):
                record = self.store.worknodes.get(node)
                if record is not None and milliseconds(record.updated[0]) > since_ms:
                    return True
        return False


def _escalates(replica: Readable, alert: WorknodeId) -> bool:
    return read_fields(replica, alert).register(NS_PLAIN, ESCALATES) is True


def _about(replica: Readable, alert: WorknodeId) -> WorknodeId | None:
    related = read_fields(replica, alert).members(NS_PLAIN, "related", SET)
    return next(filter(None, map(node_of, related)), None)


def _call(
    replica: Readable, alert: WorknodeId, message: WorknodeId, key: bytes, station: Station
) -> tuple[Write, ...]:
    about = _about(replica, alert)
    text = title_of(replica, alert)
    if about is not None:
        text += f"\nmesh show {short_id(replica, about)}"
    text += f"\nmesh escalation end {short_id(replica, alert)} ends this"
    return (
        Create(alert, "message", shared_key=key),
        SetRegister(message, NS_PLAIN, "title", title_of(replica, alert)),
        SetRegister(message, NS_PLAIN, "body", text),
        SetRegister(message, NS_PLAIN, "sender", "the mesh"),
        SetRegister(message, NS_PLAIN, "_called", station.called),
        AddToSet(message, NS_PLAIN, "recipients", station.to),
    )
