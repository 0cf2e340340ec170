"""
Steps: the results that a task's runs have stored, so that a later run need not compute them again.

A step is a record in a hidden log of its task. It leaves memory with the task, and is pruned with
it.

**A run continues exactly one earlier run.** Its first record names that run, and how many of its
steps it had. Its *line* is that much of the earlier run's line, followed by its own steps. The next
run continues the line that has read the most yeses, so that nothing a person has approved is done
twice; then the longest; then the one that asked a question first. For example, a laptop stores
step 3 offline while a server takes the task over after step 2, and stores its own steps 3 and 4.
When they meet, the server's line is the longer, and the laptop's step 3 never enters it.

A line also has *notes*, which are records like steps: errors, the arguments of unfinished steps,
the anchors of questions and waits, and flags. Of these, only an anchor adds to a line's length. So
a late step does not displace a line that is waiting.

A *fresh start* discards all lines. Each line records the last fresh start that its first run knew,
as its `era`, so a step that arrives late cannot revive a discarded one. `rewinds` copies a line
into a new era.
"""

from __future__ import annotations

import json
from collections.abc import Container, Iterable
from itertools import accumulate
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import LOG, CellKey, DotCell, dot_entry
from crdt.classes import define, field, frozen
from crdt.codec import Value
from mesh.core import step_keys
from mesh.core.json_values import characters_of, pieces_of
from mesh.core.writes import Append, SetRegister, Write
from mesh.worknode.lifecycle.delivery import reopened_hlc
from mesh.worknode.lifecycle.facts import Cancelled, Delivered
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import Readable, log, register
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import CANCELLED, FREE, is_status_change
from mesh.worknode.syntax.text import Json, from_json, to_json

_LOG: Final = "_steps"
STEPS: Final[CellKey] = (NS_WORK, _LOG, LOG)
#: A register that a caller writes to start afresh. Only its timestamp counts.
_FRESH: Final = "_fresh_start"
#: A register with the text of the latest flag, so that a report need not read the steps.
_FLAG: Final = "_step_flag"
_FLAG_CHARACTERS_MAX: Final = 1_000
_YES: Final = '"yes"'
#: A long text is stored in pieces, under the keys `part` and `parts`. A piece of this length stays
#: below the limit of a value, even at four bytes a character.
_PIECE_CHARACTERS: Final = 15_000
#: A record of the log, after its timestamp and its signer.
type _Record = tuple[int, NodeKey, Value]


class Fork(NamedTuple):
    """The run that a line continues, and how many of that run's own steps it has."""

    run: str
    steps: int


class RecordId(NamedTuple):
    """A record's run, and its position among that run's records."""

    run: str
    number: int


@frozen(kw_only=True)
class Step:
    """
    A stored step.

    Attributes:
        run: A random name of its run. An attempt's number would not do, since machines that are
            apart use the same ones.
        number: Its position among that run's steps, from 0.
        key: What a later run finds it by.
        text: Its result as JSON.
        details: What the SDK needs beside that JSON to restore a typed result.
        arguments: A digest of its arguments; for an answer, the anchor of its question; for a
            `receive`, the mark of its message.
        within: The key of the step around it; empty if its worker has not said.
        is_doubtful: Another run could have given its key to another call.
        is_strict: It begins a line, and its run has had strict replay.
        marks: Say which emitted items stand with it; see `mesh.core.emitted`.
        original: For a copy, the record that a handler's run has stored.
        hlc: When it was stored.
    """

    run: str
    number: int
    attempt: int
    key: str
    name: str
    duration_ms: int
    text: str
    details: str = ""
    arguments: str = ""
    within: str = ""
    is_doubtful: bool = False
    is_strict: bool = False
    marks: str = ""
    original: RecordId | None = None
    hlc: int = 0

    @property
    def source(self) -> RecordId:
        """The original of a copy; otherwise the record itself."""
        return self.original or RecordId(self.run, self.number)


@frozen
class Line:
    """The steps that a new run gets, the oldest first, and what it has to record about them."""

    era: str
    steps: list[Step] = field(factory=list)
    end: Fork | None = None

    @property
    def era_of_children(self) -> str:
        """The era in the keys of its maps' children, which `mesh redrive --resume` carries over."""
        is_copy = bool(self.steps) and self.steps[0].key == step_keys.REWIND_KEY
        return self.steps[0].text.strip('"') if is_copy else self.era

    def recovered(self) -> set[str]:
        """Return the keys of the steps whose result is newer than their last error."""
        raised: set[str] = set()
        recovered: set[str] = set()
        for step in self.steps:
            if step_keys.is_error(step.key):
                raised.add(step_keys.step_key_of(step.key))
                recovered.discard(step_keys.step_key_of(step.key))
            elif step.key in raised:
                recovered.add(step.key)
        return recovered


@frozen
class DividedSteps:
    """
    What has become of the steps of a task's last era.

    Attributes:
        kept: The line that the task goes on with, or has ended with.
        discarded: The steps of the other lines, each with the node that has stored it. No notes.
        waits: The keys of the steps that only read a time, a message or an answer.
        started_on: If several nodes have created this part, the one whose start the line has.
    """

    kept: Line
    discarded: list[tuple[NodeKey, Step]]
    waits: frozenset[str]
    started_on: NodeKey | None

    def discarded_actions(self) -> list[tuple[NodeKey, Step]]:
        """Return the discarded steps that have run the user's code."""
        return [(signer, step) for signer, step in self.discarded if step.key not in self.waits]


class _Rank(NamedTuple):
    """What decides between two lines, the weightiest first."""

    yeses: int = 0
    length: int = 0
    questions: int = 0
    #: The negated timestamp of its last anchor.
    earliness: int = 0


@define
class _Run:
    signer: NodeKey
    era: str | None = None
    fork: Fork | None = None
    #: Its steps up to the first that is missing.
    steps: list[Step] = field(factory=list)

    @property
    def claim(self) -> tuple[NodeKey, int]:
        return self.signer, self.steps[0].attempt


class StepLog:
    """Decodes a task's records. Keep it between reads, and it decodes only the new ones."""

    def __init__(self) -> None:
        self._forget()

    def _forget(self) -> None:
        self._records: list[_Record] = []
        self._runs: dict[str, _Run] = {}
        self._pieces: dict[tuple[str, int, int], str] = {}
        self._heads: dict[tuple[str, int], tuple[int, dict[str, Json]]] = {}
        self._signers: dict[str, NodeKey] = {}

    def runs(self, records: list[_Record]) -> dict[str, _Run]:
        if records[: len(self._records)] != self._records:
            self._forget()
        for record in records[len(self._records) :]:
            self._add(*record)
        self._records = records
        for name, run in self._runs.items():
            while step := _step_of(self._heads.get((name, len(run.steps))), self._pieces):
                run.steps.append(step)
        return {name: run for name, run in self._runs.items() if run.steps}

    def _add(self, hlc: int, signer: NodeKey, value: Value) -> None:
        # A record that was sent twice is stored twice.
        match record := to_json(value):
            case {"run": str(name), "number": int(number), "part": int(index), "text": str(text)}:
                self._pieces.setdefault((name, number, index), text)
            case {"run": str(name), "number": int(number)} if (name, number) not in self._heads:
                self._heads[name, number] = hlc, record
                signer = self._signers.setdefault(name, signer)
                if number == 0 and (run := _run_of(record, signer)) is not None:
                    self._runs[name] = run


def has_steps(store: Store, task: WorknodeId) -> bool:
    return store.cell(task, STEPS) is not None


def last_step_hlc(store: Store, task: WorknodeId) -> int:
    """Return when a task's latest record was stored, in whichever line; 0 without one."""
    cell = store.cell(task, STEPS)
    if not isinstance(cell, DotCell):
        return 0
    return max((hlc for hlc, _ in cell.dots.values()), default=0)


def is_step_change(changed_fields: object) -> bool:
    """Whether an update of a task has only added to its steps."""
    return changed_fields == (_LOG,)


def step_batches(task: WorknodeId, step: Step, era: str, fork: Fork | None) -> list[list[Write]]:
    """Return the batches that store a step. A long one counts once its last batch has arrived."""
    text = step.text
    place = {"run": step.run, "number": step.number}
    details, *more_details = pieces_of(step.details) or [""]
    first = text[: _PIECE_CHARACTERS - characters_of(details)]
    starts = range(len(first), len(text), _PIECE_CHARACTERS)
    rest = [text[at : at + _PIECE_CHARACTERS] for at in starts]
    head: dict[str, Json] = {
        **place,
        "attempt": step.attempt,
        "key": step.key,
        "name": step.name,
        "ms": step.duration_ms,
        "text": first,
    }
    if rest:
        head["parts"] = len(rest)
    if more_details:
        head["parts_of_details"] = len(more_details)
        rest += more_details
    texts = {"details": details, "arguments": step.arguments, "within": step.within}
    head |= {name: it for name, it in texts.items() if it}
    if step.is_doubtful:
        head["doubtful"] = True
    if step.is_strict:
        head["strict"] = True
    if step.marks:
        head["marks"] = step.marks
    if step.original is not None:
        head["original"] = list(step.original)
    if step.number == 0:
        head |= {"era": era, "fork": fork and list(fork)}
    pieces = ({**place, "part": index, "text": piece} for index, piece in enumerate(rest))
    batches: list[list[Write]] = [
        [Append(task, NS_WORK, _LOG, from_json(record))] for record in (*pieces, head)
    ]
    if step.key == step_keys.FLAG_KEY:
        reason = str(json.loads(text))[:_FLAG_CHARACTERS_MAX]
        batches[-1].append(SetRegister(task, NS_PLAIN, _FLAG, reason))
    return batches


def flag_of(replica: Readable, task: WorknodeId) -> str | None:
    """Return why a run has doubted that its calls got their own results, if one has."""
    if not has_steps(replica.store, task):
        return None
    reason = register(replica, task, NS_PLAIN, _FLAG)
    return reason if isinstance(reason, str) else None


def fresh_start_write(task: WorknodeId) -> Write:
    return SetRegister(task, NS_PLAIN, _FRESH, True)


def era_of(replica: Readable, task: WorknodeId) -> str:
    """Return `fresh_start_hlc` in hexadecimal."""
    return f"{fresh_start_hlc(replica.store, task):x}"


def fresh_start_hlc(store: Store, task: WorknodeId) -> int:
    """
    Return the timestamp of a task's last fresh start; 0 without one.

    Apart from an explicit one, a task starts afresh whenever it runs again after it was completed,
    delivered or cancelled. So a reopening or rejection without an explicit one counts too.
    """
    record = store.worknodes.get(task)
    explicit = store.register(task, NS_PLAIN, _FRESH)
    changes = filter(is_status_change, record.steps if record else ())
    starts = [
        explicit.hlc if explicit is not None else 0,
        reopened_hlc(store.task_state(task)),
        *(fact.hlc for fact in history_of(store, task).of(Delivered)),
        *(change.hlc for change in changes if change.value == CANCELLED),
    ]
    return max(0, *starts)


def reopening_hlc(store: Store, task: WorknodeId) -> int:
    """Like `fresh_start_hlc`, but without the delivery or cancellation that has ended a task."""
    record = store.worknodes.get(task)
    explicit = store.register(task, NS_PLAIN, _FRESH)
    changes = list(filter(is_status_change, record.steps if record else ()))
    requeued = max((it.hlc for it in changes if it.value in FREE), default=0)
    # A machine that had not heard of a cancellation may have given the task back since. That is no
    # reopening, so the cancellation still stands.
    history = history_of(store, task)
    requeued = min([requeued, *(it.hlc for it in history.of(Cancelled) if history.stands(it))])
    return max(
        explicit.hlc if explicit is not None else 0,
        reopened_hlc(store.task_state(task)),
        *(it.hlc for it in changes if it.value == CANCELLED and it.hlc < requeued),
    )


def continued_line(
    replica: Readable, task: WorknodeId, confirmations: Container[str], read: StepLog | None = None
) -> Line:
    """
    Return the line that a new run continues. Cost: O(the task's steps).

    *confirmations* has the keys of the steps that are confirmations.
    """
    return _best_line(_runs(replica, task, read), era_of(replica, task), confirmations)


def line_in(replica: Readable, task: WorknodeId, era: str, confirmations: Container[str]) -> Line:
    """Return the line that wins in *era*."""
    return _best_line(_runs(replica, task), era, confirmations)


def final_line(replica: Readable, task: WorknodeId, confirmations: Container[str]) -> Line:
    """Return the line of a task whose work is over: that of its result, or of its last era."""
    return _final_line(replica, task, _runs(replica, task), confirmations)


def ended_line(replica: Readable, task: WorknodeId, confirmations: Container[str]) -> Line:
    """Like `final_line`, but without steps that a reopening had discarded before the task ended."""
    line = final_line(replica, task, confirmations)
    reopened = f"{reopening_hlc(replica.store, task):x}"
    return line if _age_of(line.era) >= _age_of(reopened) else Line(reopened)


def _age_of(era: str) -> tuple[int, str]:
    """Return what sorts eras by their timestamps, even if a peer has stored a malformed one."""
    return len(era), era


def line_of_claim(
    replica: Readable, task: WorknodeId, claim: tuple[NodeKey, int], confirmations: Container[str]
) -> Line:
    """Like `final_line`, if the work has ended with the run of that node and attempt."""
    return _line_of_claim(replica.store, task, _runs(replica, task), claim, confirmations)


def divide_steps(
    replica: Readable,
    task: WorknodeId,
    confirmations: Container[str],
    restarted_on: NodeKey | None = None,
) -> DividedSteps:
    """
    Divide a task's steps into those of its line and the rest. Cost: O(the task's steps).

    If several nodes have restarted the task, *restarted_on* is the one whose input it went on with.
    That node's line is then the kept one, whichever line is longer.
    """
    runs = _runs(replica, task)
    if replica.store.task_state(task).is_ended:
        line = _final_line(replica, task, runs, confirmations)
    else:
        line = _best_line(runs, era_of(replica, task), confirmations)
    ranks = _ranks(runs, line.era, confirmations) if restarted_on else {}
    if own := [name for name in ranks if runs[name].signer == restarted_on]:
        line = _line_of(runs, line.era, max(reversed(own), key=lambda name: ranks[name][-1]))
    kept = {(step.run, step.number) for step in line.steps}
    stored = [(run.signer, it) for run in runs.values() if run.era == line.era for it in run.steps]
    discarded = [
        (signer, step)
        for signer, step in stored
        if (step.run, step.number) not in kept and not step_keys.is_note(step.key)
    ]
    starts = {step.run: signer for signer, step in stored if step.key == step_keys.START_KEY}
    winner = starts.get(line.steps[0].run) if len(starts) > 1 and line.steps else None
    return DividedSteps(line, discarded, waits_among(step for _, step in stored), winner)


def _final_line(
    replica: Readable, task: WorknodeId, runs: dict[str, _Run], confirmations: Container[str]
) -> Line:
    result = replica.store.task_state(task).result
    claim = None
    if result is not None:
        claim = replica.table.authors[dot_entry(result.at)], result.attempt
        # The member that approves a delivery writes its result.
        delivery = history_of(replica.store, task).current if len(runs) > 1 else None
        if delivery is not None and type(attempt := delivery.document.get("attempt")) is int:
            claim = replica.table.authors[dot_entry(delivery.fact.dot)], attempt
    return _line_of_claim(replica.store, task, runs, claim, confirmations)


def _line_of_claim(
    store: Store,
    task: WorknodeId,
    runs: dict[str, _Run],
    claim: tuple[NodeKey, int] | None,
    confirmations: Container[str],
) -> Line:
    eras = [run.era for run in runs.values() if run.era is not None]
    era = max(eras, key=_age_of, default="")
    if claim and store.task_state(task).status != CANCELLED:
        # That run's work can stand although another machine has begun a later era meanwhile.
        era = next((it.era for it in runs.values() if it.claim == claim and it.era), era)
    for name in _ranks(runs, era, confirmations) if claim else ():
        if runs[name].claim == claim:
            return _line_of(runs, era, name)
    return _best_line(runs, era, confirmations)


def is_yes(step: Step, confirmations: Container[str]) -> bool:
    return step.text == _YES and step.key in confirmations


def all_steps(replica: Readable, task: WorknodeId) -> list[tuple[str, Step]]:
    """Return the steps of all lines, each with its era."""
    runs = _runs(replica, task).values()
    return [(run.era, step) for run in runs if run.era is not None for step in run.steps]


def steps_by_signer(
    replica: Readable, task: WorknodeId, read: StepLog | None = None
) -> list[tuple[NodeKey, Step]]:
    """Return the steps and notes of all lines, each with the node that has stored it."""
    runs = _runs(replica, task, read).values()
    return [(run.signer, step) for run in runs for step in run.steps]


def waits_among(steps: Iterable[Step]) -> frozenset[str]:
    """Return the keys of the *steps* that only read a time, a message or an answer."""
    keys = set()
    for step in steps:
        if step_keys.is_anchor(step.key):
            keys.add(step_keys.step_key_of(step.key))
        if step_keys.taken_message(step.arguments) is not None:
            keys.add(step.key)
    return frozenset(keys)


def _best_line(runs: dict[str, _Run], era: str, confirmations: Container[str]) -> Line:
    ranks = _ranks(runs, era, confirmations)
    if not ranks:
        return Line(era)
    # Of equal lines, the one whose run began last wins.
    return _line_of(runs, era, max(reversed(ranks), key=lambda name: ranks[name][-1]))


def _ranks(
    runs: dict[str, _Run], era: str, confirmations: Container[str]
) -> dict[str, list[_Rank]]:
    """Return for each usable run the rank of its line before its first step, and after each."""

    def after(rank: _Rank, step: Step) -> _Rank:
        if step_keys.is_anchor(step.key):
            return _Rank(rank.yeses, rank.length + 1, rank.questions + 1, -step.hlc)
        if step_keys.is_note(step.key):
            return rank
        yeses = rank.yeses + is_yes(step, confirmations)
        return _Rank(yeses, rank.length + 1, rank.questions, rank.earliness)

    # A run is stored after the run that it continues, so one pass finds all ranks.
    ranks: dict[str, list[_Rank]] = {}
    for name, run in runs.items():
        if run.era != era:
            continue
        if run.fork is None:
            inherited = _Rank()
        elif run.fork.steps < len(ranks.get(run.fork.run, ())):
            inherited = ranks[run.fork.run][run.fork.steps]
        else:
            # Some of the earlier steps have not arrived, and the line cannot be used yet.
            continue
        ranks[name] = list(accumulate(run.steps, after, initial=inherited))
    return ranks


def _line_of(runs: dict[str, _Run], era: str, last_run: str) -> Line:
    end = Fork(last_run, len(runs[last_run].steps))
    pieces = []
    fork: Fork | None = end
    while fork is not None:
        pieces.append(runs[fork.run].steps[: fork.steps])
        fork = runs[fork.run].fork
    return Line(era, [step for piece in reversed(pieces) for step in piece], end)


def _runs(replica: Readable, task: WorknodeId, read: StepLog | None = None) -> dict[str, _Run]:
    """Return the runs that have stored a step, in the order of their first."""
    return (read or StepLog()).runs(log(replica, task, NS_WORK, _LOG))


def _run_of(first: dict[str, Json], signer: NodeKey) -> _Run | None:
    match first:
        case {"era": str(era), "fork": None}:
            return _Run(signer, era)
        case {"era": str(era), "fork": [str(run), int(steps)]} if steps > 0:
            return _Run(signer, era, Fork(run, steps))
    return None


def _step_of(
    head: tuple[int, dict[str, Json]] | None, pieces: dict[tuple[str, int, int], str]
) -> Step | None:
    match head:
        case (
            int(hlc),
            {
                "run": str(run),
                "number": int(number),
                "attempt": int(attempt),
                "key": str(key),
                "name": str(name),
                "ms": int(ms),
                "text": str(text),
            } as record,
        ):
            count = record.get("parts", 0)
            more = record.get("parts_of_details", 0)
        case _:
            return None
    if (
        type(count) is not int
        or type(more) is not int
        or not 0 <= count <= count + more <= len(pieces)
    ):
        return None
    rest = [pieces.get((run, number, index)) for index in range(count + more)]
    if None in rest:
        return None
    whole = "".join([text, *filter(None, rest[:count])])
    return Step(
        run=run, number=number, attempt=attempt, key=key, name=name, duration_ms=ms, text=whole,
        arguments=str(record.get("arguments", "")), within=str(record.get("within", "")),
        is_doubtful="doubtful" in record, marks=str(record.get("marks", "")), hlc=hlc,
        is_strict="strict" in record, original=_original_of(record),
        details="".join([str(record.get("details", "")), *filter(None, rest[count:])]),
    )  # fmt: skip


def _original_of(record: dict[str, Json]) -> RecordId | None:
    match record.get("original"):
        case [str(run), int(number)]:
            return RecordId(run, number)
    return None
