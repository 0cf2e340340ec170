"""
Stops: what keeps work waiting until a person acts, such as a pause or a question.

**A stop stands until a caller who has seen it lifts it.** The stops of an item are the members of
one hidden add-wins set, from which a node can remove only what has reached it. For example, Ben
brakes a project while Ana, who is offline, pauses and resumes it. Her resume removes only her own
pause, so the project is still braked when their machines meet. Pausing what is already paused puts
a new stop, which a resume must have seen too.

`RULES` says what each stop does. `standing` reads an item's stops, `barrier` finds the one that
keeps a task from something, and `put` and `lift` write them. A stop undoes nothing: work that has
landed on a machine which had not seen it stays done.

`put` and `lift` also write the registers `_pause`, `_question` and `status`, and leave a *mark* in
the same entry. A grant that is limited to fields can write only those registers, and no mark, as
did 0.5.0 and earlier. So every release reads the set only if the last write of the registers has a
mark. Otherwise the registers count, and there the clock decides. `mirror_writes` repairs them after
a race, since people and triggers read `status`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Flag, auto
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.values import Value
from crdt.cells import LOG, REGISTER, SET, CellKey, DotCell, dot_entry, dot_index
from crdt.classes import frozen
from mesh.core.writes import AddToSet, Append, RemoveFromSet, SetRegister, Write
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.delivery import QUESTION
from mesh.worknode.lifecycle.facts import Decided, Mirrored, Queued, SetAside
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.history import History, history_of
from mesh.worknode.lifecycle.legacy import last_status
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.lifecycle.writer import HistoryWriter
from mesh.worknode.state.record import CLAIMABLE, Worknode
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.state.task_state import CANCELLED, ENDED
from mesh.worknode.swarms import cancelled_swarms
from mesh.worknode.syntax.bookkeeping import STOP_MARKS, STOPS
from mesh.worknode.syntax.text import Json, from_json, to_json


@frozen
class Braked:
    """`mesh pause --now`."""


@frozen
class Paused:
    """`mesh pause`, or a project's status `paused`."""


@frozen
class Proposed:
    """A subtask whose breakdown is not approved."""


@frozen
class FollowUp:
    """A follow-up that is not approved."""


@frozen
class Asked:
    """
    A question without an answer.

    A caller who has seen it also lifts it by queueing the task again. It does not stand while the
    task is done, cancelled or failed.
    """

    text: str


@frozen
class Cancelled:
    """A cancellation. A project's is in the set, and a task's is derived from its history."""


@frozen
class CancelledGoal:
    """The cancellation of a goal, which is derived from its history."""


@frozen
class CancelledSwarm:
    """The cancellation of a swarm; see `mesh.worknode.swarms.cancelled_swarms`."""


Stop = Braked | Paused | Proposed | FollowUp | Asked | Cancelled | CancelledGoal | CancelledSwarm


class Activity(Flag):
    """What a stop can bar: offering a task, going on with its run, or landing its delivery."""

    OFFER = auto()
    RUN = auto()
    LANDING = auto()


OFFER = Activity.OFFER
RUN = Activity.RUN
LANDING = Activity.LANDING


class Rule(NamedTuple):
    """The stage of a task with the stop, whether those below inherit it, and what lifts it."""

    stage: Stage
    bars: Activity
    is_inherited: bool
    lifted_by: str


#: Of several stops on one item, people are told of the first.
RULES: Final[Mapping[type[Stop], Rule]] = {
    #                    stage               bars                   inherited  lifted by
    CancelledSwarm: Rule(Stage.CANCELLED,    OFFER | LANDING | RUN, True,      "reopen"),
    Asked:          Rule(Stage.NEEDS_ANSWER, OFFER | LANDING,       False,     "answer"),
    Braked:         Rule(Stage.PAUSED,       OFFER | LANDING | RUN, True,      "resume"),
    Paused:         Rule(Stage.PAUSED,       OFFER | LANDING,       True,      "resume"),
    FollowUp:       Rule(Stage.REVIEW,       OFFER | LANDING,       True,      "review"),
    Proposed:       Rule(Stage.PAUSED,       OFFER | LANDING,       True,      "review"),
    Cancelled:      Rule(Stage.CANCELLED,    OFFER | LANDING,       True,      "reopen"),
    CancelledGoal:  Rule(Stage.CANCELLED,    OFFER | LANDING | RUN, True,      "reopen"),
}  # fmt: skip

#: The stops that the register `_pause` and the JSON results call a pause.
PAUSES: Final = (Braked, Paused, FollowUp, Proposed)
#: The cancellations that end the runs below them.
CALLING_OFF: Final = tuple(
    kind for kind, rule in RULES.items() if rule.stage is Stage.CANCELLED and RUN in rule.bars
)


class Barrier(NamedTuple):
    """A stop that applies to a task, and the item that has it: the task or an ancestor."""

    item: WorknodeId
    stop: Stop

    @property
    def rule(self) -> Rule:
        return RULES[type(self.stop)]


_STOPS: Final[CellKey] = (NS_PLAIN, STOPS, SET)
#: A mark is empty, unless its entry sets `agents_max` to 0: then it keeps the real limit.
_MARKS: Final[CellKey] = (NS_PLAIN, STOP_MARKS, LOG)
_STATUSES_OF_RUNS: Final = frozenset({"blocked", "failed", "in_progress"})
_PAUSE: Final = (NS_PLAIN, "_pause")
_QUESTION: Final = (NS_PLAIN, QUESTION)
_LIMIT: Final = (NS_PLAIN, "agents_max")
_TRACES: Final = frozenset({_STOPS, _MARKS, (*_PAUSE, REGISTER), (*_QUESTION, REGISTER)})
#: How the set stores a stop. A question is stored as `{"asked": TEXT}`.
_NAMES: Final[Mapping[Stop, str]] = {
    Braked(): "braked",
    Paused(): "paused",
    FollowUp(): "follow_up",
    Proposed(): "proposed",
    Cancelled(): "cancelled",
}
_BY_NAME: Final = {name: stop for stop, name in _NAMES.items()}


# -- reading --------------------------------------------------------------------------------------


def standing(store: Store, item: WorknodeId, status: str | None = None) -> tuple[Stop, ...]:
    """
    Return the stops that an item has itself, in the order of `RULES`, the oldest question first.

    A caller that knows the item's standing *status* saves reading it again.
    """
    record = _record(store, item)
    if status is None:
        status = _status(store, item)
    if status not in {"paused", CANCELLED} and record.cells.keys().isdisjoint(_TRACES):
        return ()
    others = _other_stops(store, item, status)
    if status == CANCELLED:
        others.add(CancelledGoal() if is_goal(record) else Cancelled())
    if cancelled_swarms.is_cancelled(record):
        others.add(CancelledSwarm())
    stops = [*_questions(store, item, status), *others]
    return tuple(stop for kind in RULES for stop in stops if isinstance(stop, kind))


def barrier(
    lineage: Iterable[tuple[WorknodeId, Iterable[Stop]]],
    activity: Activity,
    kinds: Collection[type[Stop]] = RULES,
) -> Barrier | None:
    """Return the nearest stop that bars *activity*, given those of a task and its ancestors."""
    for distance, (item, stops) in enumerate(lineage):
        for stop in stops:
            rule = RULES[type(stop)]
            applies = distance == 0 or rule.is_inherited
            if applies and activity in rule.bars and type(stop) in kinds:
                return Barrier(item, stop)
    return None


def is_braked(store: Store, item: WorknodeId) -> bool:
    """Return whether an item has the brake itself. This is cheap if it was never paused."""
    return (*_PAUSE, REGISTER) in _record(store, item).cells and Braked() in standing(store, item)


def lifts_brake(store: Store, item: WorknodeId, batch: Collection[Write]) -> bool:
    """Return whether the writes to an item lift its brake, by the set or by the registers."""
    if not is_braked(store, item):
        return False
    if RemoveFromSet(item, *_STOPS[:2], _encoded(Braked())) in batch:
        return True
    written = {(it.ns, it.name): to_json(it.value) for it in batch if isinstance(it, SetRegister)}
    status = _status(store, item)
    if STATUS in written and _pauses_by_status(store, item, status):
        status = str(written[STATUS])
    elif _PAUSE not in written:
        return False
    pause = written.get(_PAUSE, to_json(_record(store, item).value(*_PAUSE)))
    return Braked() not in _shown_pauses(pause, status)


def last_question(stops: Iterable[Stop]) -> str | None:
    texts = [stop.text for stop in stops if isinstance(stop, Asked)]
    return texts[-1] if texts else None


def _questions(store: Store, task: WorknodeId, status: str) -> list[Stop]:
    record = _record(store, task)
    if status in ENDED:
        return []
    if not _is_marked(store, record, _QUESTION):
        return _shown_questions(record, status)
    history = history_of(store, task)
    return [
        stop
        for entry, stop in _members(store, record)
        if isinstance(stop, Asked) and not _is_requeued(history, entry)
    ]


def _is_requeued(history: History, question_entry: int) -> bool:
    """
    Whether a caller who had seen a question has let the task go on without an answer.

    `mesh reopen` does that, and leaves the question in the set. A decision can tell only which
    facts it had seen, so the fact that set the status `blocked` in the question's entry stands in.
    """
    for blocking in history.of(Mirrored):
        if dot_entry(blocking.dot) == question_entry:
            return any(decision.saw(blocking) for decision in _decisions_to_go_on(history))
    return False


def _decisions_to_go_on(history: History) -> Iterator[Decided]:
    """Yield the decisions that queued or started a task, and left the set as it was."""
    entries_that_changed_the_set = _marks(history.record)
    for decision in history.of(Decided):
        if dot_entry(decision.dot) in entries_that_changed_the_set:
            # An answer also queues the task, but has removed exactly the questions that it saw.
            continue
        is_started = isinstance(decision, SetAside) and decision.status not in {"blocked", *ENDED}
        if is_started or isinstance(decision, Queued):
            yield decision


def _other_stops(store: Store, item: WorknodeId, status: str) -> set[Stop]:
    """Return an item's stops, except questions and a task's cancellation."""
    record = _record(store, item)
    if _counts_by_set(store, item, status):
        return {stop for _, stop in _members(store, record) if not isinstance(stop, Asked)}
    return _shown_pauses(to_json(record.value(*_PAUSE)), status)


def _counts_by_set(store: Store, item: WorknodeId, status: str) -> bool:
    """Whether the last write of the registers that show a pause has a mark."""
    record = _record(store, item)
    if _pauses_by_status(store, item, status):
        # No replica can keep a runner from writing these on a project.
        is_of_run = status in _STATUSES_OF_RUNS and has_marks(record)
        return is_of_run or _is_marked(store, record, _PAUSE, STATUS)
    return _is_marked(store, record, _PAUSE)


def _members(store: Store, record: Worknode) -> Iterator[tuple[int, Stop]]:
    """Yield the well-formed members of the set with their entries, the oldest first."""
    cell = record.cells.get(_STOPS)
    dots = cell.dots if isinstance(cell, DotCell) else {}
    for dot in sorted(dots, key=lambda at: _place(store, dots[at][0], at)):
        value = dots[dot][1]
        match to_json(value):
            # Removal is by value, so nobody could lift a stop that is encoded in another way.
            case {"asked": str(text)} if value == _encoded(Asked(text)):
                yield dot_entry(dot), Asked(text)
            case str(name) if name in _BY_NAME and value == name:
                yield dot_entry(dot), _BY_NAME[name]


def _encoded(stop: Stop) -> Value:
    return from_json({"asked": stop.text}) if isinstance(stop, Asked) else _NAMES[stop]


# -- writing --------------------------------------------------------------------------------------


def put(writer: HistoryWriter, stop: Stop) -> list[Write]:
    """Return the writes that put a stop on an item, which the same batch may create."""
    store = writer.store
    item = writer.task
    status = _status(store, item)
    if isinstance(stop, Asked):
        kept = _questions(store, item, status)
        return [*_set_writes(writer, (Asked,), kept, [stop]), *_show_question(writer, stop.text)]
    others = _other_stops(store, item, status)
    writes = _set_writes(writer, (*PAUSES, Cancelled), others, [stop])
    return [*writes, *_show_pauses(writer, {*others, stop})]


def lift(writer: HistoryWriter, *kinds: type[Stop]) -> list[Write]:
    """
    Return the writes that lift the questions, or else some kinds of pause, that this node has.

    After a question the caller sets the task's next status, in the same batch.
    """
    store = writer.store
    item = writer.task
    record = _record(store, item)
    status = _status(store, item)
    if Asked in kinds:
        if (*_QUESTION, REGISTER) not in record.cells:
            return []
        return [*_set_writes(writer, (Asked,), ()), *_show_question(writer, None)]
    before = _other_stops(store, item, status)
    kept = {stop for stop in before if not isinstance(stop, kinds)}
    if kept == before and record.value(*_PAUSE) is None:
        return []
    return [*_set_writes(writer, (*PAUSES, Cancelled), kept), *_show_pauses(writer, kept)]


def lift_questions(writer: HistoryWriter, *, besides: Collection[str]) -> list[Write]:
    """Like `lift` for questions, but leave those whose text is among *besides*."""
    standing_now = _questions(writer.store, writer.task, _status(writer.store, writer.task))
    kept = [stop for stop in standing_now if isinstance(stop, Asked) and stop.text in besides]
    if not kept:
        return lift(writer, Asked)
    return [*_set_writes(writer, (Asked,), kept), *_show_question(writer, kept[-1].text)]


def copy_pauses(writer: HistoryWriter, original: WorknodeId) -> list[Write]:
    """Return the writes that give a new task the pauses of the one that it replaces."""
    pauses = {stop for stop in standing(writer.store, original) if isinstance(stop, PAUSES)}
    if not pauses:
        return []
    record = _record(writer.store, original)
    return [
        *_set_writes(writer, PAUSES, pauses),
        SetRegister(writer.task, *_PAUSE, from_json(to_json(record.value(*_PAUSE)))),
        *_mark(writer, {"agents_max": claims_max(record)}),
    ]


def explain_status(writer: HistoryWriter, batch: Collection[Write]) -> list[Write]:
    """
    Return the changes of the set that a caller's write of a project's status amounts to.

    `paused` and `cancelled` put a stop. Each status lifts the stops that it contradicts.
    """
    store = writer.store
    item = writer.task
    statuses = [it for it in batch if isinstance(it, SetRegister) and (it.ns, it.name) == STATUS]
    is_explained = any(isinstance(it, Append) and it.name == _MARKS[1] for it in batch)
    # An import dates its writes back, in order to be judged by the clock.
    if not statuses or statuses[-1].at_ms is not None or is_explained:
        return []
    if not shows_in_status(store, item):
        return []
    kept: set[Stop] = set()
    added: list[Stop] = []
    if statuses[-1].value == "paused":
        kept = _other_stops(store, item, _status(store, item)) - {Cancelled()}
        added = [Paused()]
    elif statuses[-1].value == CANCELLED:
        added = [Cancelled()]
    writes = _set_writes(writer, (*PAUSES, Cancelled), kept, added)
    if statuses[-1].value not in {"paused", "closed"} and writer.may_append:
        writes += cancelled_swarms.lift(_record(store, item), item)
    return [*writes, *_mark(writer)]


def _set_writes(
    writer: HistoryWriter,
    kinds: tuple[type[Stop], ...],
    kept: Collection[Stop],
    added: Collection[Stop] = (),
) -> list[Write]:
    """
    Leave *kept* and *added* as the set's only members of these *kinds*.

    That takes in what a write without a mark has put, and removes what it has lifted.
    """
    if not writer.may_append:
        return []
    store = writer.store
    item = writer.task
    members = [stop for _, stop in _members(store, _record(store, item)) if isinstance(stop, kinds)]
    gone = [stop for stop in members if stop not in kept and stop not in added]
    missing = sorted((stop for stop in kept if stop not in members and stop not in added), key=repr)
    return [
        *(RemoveFromSet(item, *_STOPS[:2], _encoded(stop)) for stop in dict.fromkeys(gone)),
        *(AddToSet(item, *_STOPS[:2], _encoded(stop)) for stop in (*missing, *added)),
    ]


# -- the registers --------------------------------------------------------------------------------
#
# They show a question if `_question` has its text and the status is `blocked`. They tell the pauses
# apart by the shape of `_pause`, which shows the first of these that stands:
#
#   FollowUp           {"by_status": false, "follow_up": true}
#   Proposed           {"by_status": false}
#   Paused or Braked   {"by_status": …, "status": …, "agents_max": …}
#
# The brake adds `"now": true` to any shape. `status` and `agents_max` are what a resume restores.
# With `by_status`, as on a project, the pause lasts only while the status is `paused`. That status
# is also a pause by itself.


def has_marks(record: Worknode) -> bool:
    return _MARKS in record.cells


def pause_written_hlc(record: Worknode) -> int:
    """Return when an item was last paused or resumed; 0 if never."""
    cell = record.register(*_PAUSE)
    return cell.hlc if cell is not None else 0


def shows_in_status(store: Store, item: WorknodeId) -> bool:
    """Whether an item is no task, and has the status `paused` while it is paused."""
    kind = kind_of(store, item)
    return kind not in CLAIMABLE and "paused" in KindRegistry.from_store(store).statuses(kind)


def claims_max(record: Worknode) -> int | None:
    """Return an item's real `agents_max`. A pause of 0.11.0 or earlier sets that field to 0."""
    cell = record.register(*_LIMIT)
    if cell is None:
        return None
    mark = _marks(record).get(dot_entry(cell.dot))
    return _limit(cell.value, to_json(mark) or to_json(record.value(*_PAUSE)))


def _limit(field: Json, pause: Json) -> int | None:
    limit = pause.get("agents_max") if field == 0 and isinstance(pause, dict) else field
    return limit if type(limit) is int else None


def mirror_writes(writer: HistoryWriter) -> list[Write]:
    """Return the writes after which the registers show the stops that stand. They lift nothing."""
    if not writer.may_append:
        return []
    return (
        _mirror_questions(writer)
        or _mirror_pauses(writer)
        or cancelled_swarms.mirror_writes(_record(writer.store, writer.task), writer.task)
    )


def _mirror_questions(writer: HistoryWriter) -> list[Write]:
    store = writer.store
    task = writer.task
    history = writer.history
    record = _record(store, task)
    status = _status(store, task)
    if not _is_marked(store, record, _QUESTION) or status in ENDED or history.is_partial:
        return []
    text = last_question(_questions(store, task, status))
    if text is not None:
        is_shown = _shown_questions(record, status) == [Asked(text)]
        return [] if is_shown else _show_question(writer, text)
    # Another node may have shown a question again while it was being answered.
    blocking = last_status(record, history.state) if status == "blocked" else None
    if blocking is not None and dot_entry(blocking.at) in _marks(record):
        is_begun = history.current or history.state.holder
        unblocked = writer.marked("in_progress" if is_begun else "pending")
        return [*_show_question(writer, None), *unblocked]
    return []


def _mirror_pauses(writer: HistoryWriter) -> list[Write]:
    store = writer.store
    item = writer.task
    record = _record(store, item)
    status = _status(store, item)
    if not _counts_by_set(store, item, status):
        return []
    stops = _other_stops(store, item, status)
    pause = to_json(record.value(*_PAUSE))
    due_pause, due_status = _pause_registers(store, item, stops)
    is_shown = status == due_status and (
        _shown_pauses(pause, status) == _shown_pauses(due_pause, status)
    )
    keeps_limit = _limit(to_json(record.value(*_LIMIT)), pause) == claims_max(record)
    return [] if is_shown and keeps_limit else _show_pauses(writer, stops)


def _shown_questions(record: Worknode, status: str) -> list[Stop]:
    text = to_json(record.value(*_QUESTION))
    return [Asked(str(text))] if status == "blocked" and text is not None else []


def _show_question(writer: HistoryWriter, text: str | None) -> list[Write]:
    writes = [SetRegister(writer.task, *_QUESTION, text), *_mark(writer)]
    if text is None:
        return writes
    # This status comes with a `Mirrored` fact, so it decides nothing and lifts no cancellation.
    return [*writer.marked("blocked"), *writes]


def _shown_pauses(pause: Json, status: str) -> set[Stop]:
    """Return the stops that a value of `_pause` and a status stand for."""
    if not isinstance(pause, dict):
        return {Paused()} if status == "paused" else set()
    if pause.get("by_status") and status != "paused":
        return set()
    brake: set[Stop] = {Braked()} if pause.get("now") is True else set()
    if pause.get("follow_up") is True:
        return {FollowUp(), *brake}
    if pause.keys() - {"now"} == {"by_status"}:
        return {Proposed(), *brake}
    return brake or {Paused()}


def _pause_registers(store: Store, item: WorknodeId, stops: set[Stop]) -> tuple[Json, str]:
    """Return the value of `_pause` and the status that stand for *stops*."""
    unpaused = _unpaused_status(store, item, stops)
    brake = {"now": True} if Braked() in stops else {}
    if FollowUp() in stops:
        return {"by_status": False, "follow_up": True, **brake}, unpaused
    if Proposed() in stops:
        return {"by_status": False, **brake}, unpaused
    if Paused() in stops or Braked() in stops:
        by_status = _pauses_by_status(store, item, _status(store, item))
        restored = {"status": unpaused or None, "agents_max": claims_max(_record(store, item))}
        return {"by_status": by_status, **restored, **brake}, "paused" if by_status else unpaused
    return None, unpaused


def _pauses_by_status(store: Store, item: WorknodeId, status: str) -> bool:
    """Whether the status shows an item's pause. On any kind, a caller may have set it by hand."""
    return status == "paused" or shows_in_status(store, item)


def _unpaused_status(store: Store, item: WorknodeId, stops: set[Stop]) -> str:
    """Return the status that an item has once it is resumed."""
    if Cancelled() in stops and shows_in_status(store, item):
        return CANCELLED
    if (status := _status(store, item)) != "paused":
        return status
    pause = to_json(_record(store, item).value(*_PAUSE))
    if isinstance(pause, dict) and pause.get("status") != "paused":
        return str(pause.get("status") or "")
    return "active"


def _show_pauses(writer: HistoryWriter, stops: set[Stop]) -> list[Write]:
    store = writer.store
    item = writer.task
    record = _record(store, item)
    pause, status = _pause_registers(store, item, stops)
    limit = claims_max(record)
    writes: list[Write] = [SetRegister(item, *_PAUSE, from_json(pause))]
    if status != _status(store, item) or status == "paused":
        writes += writer.decided(status or None)
    if to_json(record.value(*_LIMIT)) == 0:
        writes.append(SetRegister(item, *_LIMIT, limit))
    return [*writes, *_mark(writer)]


def _mark(writer: HistoryWriter, kept: Json = None) -> list[Write]:
    """A grant that is limited to certain fields writes only the registers, and no mark."""
    return [Append(writer.task, *_MARKS[:2], from_json(kept))] if writer.may_append else []


def _marks(record: Worknode) -> dict[int, Value]:
    """Return the marks by the number of their entry."""
    cell = record.cells.get(_MARKS)
    dots = cell.dots if isinstance(cell, DotCell) else {}
    return {dot_entry(dot): value for dot, (_, value) in sorted(dots.items())}


def _is_marked(store: Store, record: Worknode, *registers: tuple[int, str]) -> bool:
    """Whether the last write to any of *registers* has a mark."""
    cells = [cell for key in registers if (cell := record.register(*key))]
    last = max(cells, key=lambda cell: _place(store, cell.hlc, cell.dot), default=None)
    return last is not None and dot_entry(last.dot) in _marks(record)


def _place(store: Store, hlc: int, dot: int) -> tuple[int, tuple[bytes, int, bytes], int]:
    return hlc, store.order(dot_entry(dot)), dot_index(dot)


def _record(store: Store, item: WorknodeId) -> Worknode:
    return store.worknodes.get(item) or Worknode()


def _status(store: Store, item: WorknodeId) -> str:
    if kind_of(store, item) in CLAIMABLE:
        return standing_status(history_of(store, item))
    status = to_json(_record(store, item).value(*STATUS))
    return status if isinstance(status, str) else ""
