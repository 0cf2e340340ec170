"""
The data that the search index stores about one item. Redacted secrets are left out.

One reader builds every row. A second one for routine items would save a replica under 3 %, and
would repeat the rules.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import IntEnum
from typing import Final, NamedTuple
from zlib import crc32

from capability.ids import TRASH, NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN, OP_RESULT
from capability.values import TAG_PAIRS, Value
from crdt.cells import LOG, REGISTER, SET, DotCell
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core import sessions
from mesh.features.agents.claim_views import claim_for_result, current_delivery, short_result
from mesh.features.agents.registry import agent_of, session_name
from mesh.features.agents.usage import Run, Used, is_counted, runs_of, took_s
from mesh.operations.token_scope import parent_before_trash
from mesh.replica.enforcement import Enforcement
from mesh.replica.replica import Replica
from mesh.worknode.backlog.task import Row, row_of
from mesh.worknode.items.schema import Kind
from mesh.worknode.items.task_families import payer_of
from mesh.worknode.items.view import Views, kind_of, status_of
from mesh.worknode.lifecycle.delivery import LAND, LANDED, PULL_RECORD
from mesh.worknode.lifecycle.duplicates import Duplication, duplication
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.history import history_of, is_plain
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lifecycle.status import status_of as replayed_status
from mesh.worknode.lookup.names import safe_name, title_of
from mesh.worknode.lookup.reading import FieldReader, read_fields
from mesh.worknode.lookup.unfinished import sibling_key
from mesh.worknode.outputs.files import is_internal
from mesh.worknode.resumption.parts import (
    has_ever_restarted,
    has_successor,
    is_closing,
    last_part,
    part_of,
)
from mesh.worknode.resumption.steps import divide_steps, has_steps
from mesh.worknode.state.record import CLAIMABLE, is_plain_output
from mesh.worknode.state.routine import TASK, routine_kind
from mesh.worknode.state.task_state import COMPLETED, ENDED, Step, is_ok
from mesh.worknode.swarms.batches import batch_of
from mesh.worknode.syntax.error_fingerprint import fingerprint_of
from mesh.worknode.syntax.fuzzy_match import as_choice, searchable, unaccented
from mesh.worknode.syntax.redaction import replace_secrets, secrets_of
from mesh.worknode.syntax.text import Json

#: Kinds that `recall` searches.
MEMORY_KINDS: Final = frozenset({"decision", "issue", "document", "report"})
#: Fields that have their own column.
_ELSEWHERE: Final = frozenset({"title", "status"})
#: Fields that a report adds up.
_SUMMED: Final = frozenset({"amount", "estimate"})
#: Thai, Japanese, Chinese and Korean, in which spaces do not separate all words.
_UNSPACED: Final = re.compile("[\u0e00-\u0e7f\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af]")
#: Characters of a name that `name_hash` covers; fewer than a path component keeps of a title.
_HASHED_CHARACTERS: Final = 60
#: git abbreviates a commit to at least so many digits.
COMMIT_DIGITS_MIN: Final = 7
#: The `name` of a Worknode that may have any name: it has no title.
ANY_NAME: Final = 0


class State(IntEnum):
    """An indexed item's state: not a task, or an open, unapproved, done or cancelled task."""

    OTHER = 0
    OPEN = 1
    #: Completed, but without an approval that a gate requires; see `mesh.replica.enforcement`.
    UNAPPROVED = 2
    DONE = 3
    CANCELLED = 4


FINISHED_STAGES: Final[Mapping[int, Stage]] = {
    State.DONE: Stage.DONE,
    State.CANCELLED: Stage.CANCELLED,
}


class Fate(IntEnum):
    """What became of a run's work."""

    #: It had nothing to land: it reviewed, planned or judged, or changed nothing.
    OTHER = 0
    PENDING = 1
    #: It is the result of a task that is done.
    LANDED = 2
    NOT_LANDED = 3


class Actor(NamedTuple):
    """Who performed an action: a node's public key, and an agent session on that node."""

    author: NodeKey
    session: bytes


class RunFacts(NamedTuple):
    """
    The timing, outcome and resource usage of one attempt at a task, as the index stores it.

    `actor` identifies the agent: a position in `Item.actors`, or a key of the table `actor` once
    stored.
    """

    actor: int
    #: The time that assigns the attempt to a reporting period, and the time of its last operation.
    at_ms: int
    last_ms: int
    is_counted: bool
    is_done: bool
    has_failed: bool
    is_agent: bool
    #: The value of a `Fate`.
    fate: int
    program: str | None
    model: str | None
    used: Used


class Completion(NamedTuple):
    """Who completed a task, and when. If the status was set by hand, `is_claimed` is false."""

    actor: int
    at_ms: int
    is_claimed: bool
    is_agent: bool
    took_s: int | None


class TaskRuns(NamedTuple):
    """What budgets and rates read of a task. The fields are those of `Item`."""

    scope: WorknodeId | None
    address: WorknodeId | None
    runs: list[RunFacts]
    payer: WorknodeId | None = None


@define
class Item:
    """The search index's data for one item: its columns and searchable text."""

    parent: WorknodeId | None
    #: The parent, or for an archived Worknode the one that it had before.
    scope: WorknodeId | None
    #: Sorts like `Store.siblings`.
    place: bytes
    #: Empty if the Worknode has no valid create operation.
    kind: str
    name: int
    #: The status as displayed, and normalized for comparison.
    status: Json
    choice: str | None
    has_ended: bool
    is_internal: bool
    created_hlc: int
    changed_hlc: int
    #: The title and, from the second line on, all other text, without accents.
    text: str
    #: The title with accents, if it is not the first line of `text`.
    title: str | None
    #: The title, text and error fingerprint for `recall`.
    words: tuple[str, str, str] | None = None
    tags: str = ""
    #: The key of its batch.
    batch: str | None = None
    state: State = State.OTHER
    #: For a part of a restarted task: the task, to which the part's runs belong.
    address: WorknodeId | None = None
    #: For a child or a hook with runs: the task to which those are charged.
    payer: WorknodeId | None = None
    #: Whether the rows of its parts have more of its runs.
    has_parts: bool = False
    #: Whether it is an open routine task.
    may_be_held: bool = False
    #: It exists to run the gates of its parent.
    is_check: bool = False
    priority: int = 0
    since_ms: int = 0
    ended_ms: int = 0
    gates: tuple[int, ...] = ()
    has_dependencies: bool = False
    #: Whether its work is to land on a branch.
    has_target: bool = False
    #: Whether it has ever had a pull request.
    is_proposed: bool = False
    #: For landed work, the `commit_key` of the target's commit and of the task's own.
    commit_keys: tuple[int | None, int | None] = (None, None)
    actors: list[Actor] = field(factory=list)
    runs: list[RunFacts] = field(factory=list)
    completion: Completion | None = None
    #: The actor and time of the claim with the accepted result, and the time of that result.
    result: tuple[int, int, int] | None = None
    #: Why the task counts as duplicated, the time of its last claim, and whether it has discarded
    #: steps.
    duplication: tuple[str, int, bool] | None = None
    amount: float | None = None
    estimate: int | None = None

    @property
    def task_runs(self) -> TaskRuns:
        return TaskRuns(self.scope, self.address, self.runs, self.payer)

    def actor(self, author: NodeKey, session: bytes) -> int:
        """Return the position of an agent (node key and session) in `actors`, adding it if new."""
        actor = Actor(author, session)
        if actor not in self.actors:
            self.actors.append(actor)
        return self.actors.index(actor)


class ItemReader:
    """Extracts search index rows from a replica; valid only until the replica next changes."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._views = Views(replica)
        self._enforcement = Enforcement(replica)
        self._secrets = secrets_of(replica)
        self._renaming: dict[str, bool] = {}

    def read(self, node: WorknodeId) -> Item:
        """Extract the search index row of the item *node*, which may be archived."""
        store = self._replica.store
        reader = read_fields(self._replica, node)
        record = store.worknodes.get(node)
        creation = store.creation(node)
        name = kind_of(store, node)
        parent = store.parent(node)
        kind = self._views.kinds.get(name)
        status = status_of(reader, kind)
        title = title_of(self._replica, node, reader)
        others = [self._hide(text) for text in searchable_texts(reader)]
        if result := short_result(self._replica, node):
            others.append(self._hide(result))
        text = storable(unaccented("\n".join((title, *others))))
        accented = searchable(title)
        item = Item(
            parent=parent,
            scope=parent_before_trash(store, node) if parent == TRASH else parent,
            place=sibling_key(store, node),
            kind=name,
            name=name_hash(title),
            status=replace_secrets(status, self._secrets),
            choice=None if status is None else as_choice(self._hide(str(status))),
            has_ended=isinstance(status, str) and status in ENDED,
            is_internal=is_internal(store, node),
            created_hlc=creation[1].hlc if creation else 0,
            changed_hlc=record.updated[0] if record else 0,
            text=text,
            title=None if accented == text.partition("\n")[0] else storable(accented),
        )
        if name in MEMORY_KINDS:
            error = reader.register(NS_PLAIN, "error")
            fingerprint = (
                " ".join(fingerprint_of(self._hide(error))) if isinstance(error, str) else ""
            )
            item.words = spaced(title), spaced("\n".join(others)), fingerprint
        self._add_sums(item, node, reader, kind)
        if record and not is_plain_output(record) and (row := row_of(store, node)) is not None:
            item.gates, item.has_dependencies = row.gates, bool(row.needs or row.blocks)
            if row.is_task:
                self._add_task(item, node, reader, row)
        return item

    def parent_if_holdable(self, node: WorknodeId) -> WorknodeId | None:
        """Return the parent of an open routine task without buffered writes, or else None."""
        store = self._replica.store
        record = store.worknodes.get(node)
        if record is None or len(record.steps) > 1 or routine_kind(record) != TASK:
            return None
        is_open = replayed_status(record, record.task_state(store.order)) not in ENDED
        parent = store.parent(node)
        if not is_open or parent == TRASH or self._replica.pending.of_node(node):
            return None
        return parent

    def held_runs(self, task: WorknodeId, parent: WorknodeId) -> TaskRuns:
        """Return the runs of a held task. Their actors and fates mean nothing."""
        runs = [self._run(0, task, run, Fate.PENDING) for run in self._handlers_runs(task)]
        return TaskRuns(parent, None, runs, payer_of(self._replica.store, task) if runs else None)

    def runs_alone(self, node: WorknodeId) -> TaskRuns:
        """Return `Item.task_runs` of any item, at a part of the cost. It is like `held_runs`."""
        store = self._replica.store
        record = store.worknodes.get(node)
        parent = store.parent(node)
        scope = parent_before_trash(store, node) if parent == TRASH else parent
        if record is None or not record.steps or kind_of(store, node) not in CLAIMABLE:
            return TaskRuns(scope, None, [])
        part = part_of(store, node)
        runs = [self._run(0, node, run, Fate.PENDING) for run in self._handlers_runs(node)]
        return TaskRuns(scope, None if part is None else part.address, runs, payer_of(store, node))

    def _handlers_runs(self, task: WorknodeId) -> list[Run]:
        """Return a task's runs, except those that have only passed on the result of a part."""
        store = self._replica.store
        return [
            run
            for run in runs_of(self._replica, task)
            if run.reported.at_ms or not is_closing(store, task, run.claim.attempt)
        ]

    def _add_parts(self, item: Item, task: WorknodeId) -> None:
        part = part_of(self._replica.store, task)
        item.address = None if part is None else part.address
        item.has_parts = has_ever_restarted(self._replica.store, task)

    def _hide(self, text: str) -> str:
        return replace_secrets(text, self._secrets) if self._secrets else text

    def _add_sums(self, item: Item, node: WorknodeId, reader: FieldReader, kind: Kind) -> None:
        names = {key[1] for key in reader.cell_keys()}
        if _SUMMED.isdisjoint(names) and not self._has_renamed_fields(kind):
            return
        fields = self._views.fields(node, reader, kind)
        with suppress(KeyError, TypeError, ValueError):
            item.amount = float(fields["amount"])
        if isinstance(estimate := fields.get("estimate"), int):
            item.estimate = estimate

    def _has_renamed_fields(self, kind: Kind) -> bool:
        if kind.name not in self._renaming:
            self._renaming[kind.name] = any(one.renamed for one in kind.fields)
        return self._renaming[kind.name]

    def _add_task(self, item: Item, task: WorknodeId, reader: FieldReader, row: Row) -> None:
        replica = self._replica
        store = self._replica.store
        if row.status == COMPLETED and self._enforcement.is_unapproved(task):
            item.state = State.UNAPPROVED
        elif row.is_open:
            item.state = State.OPEN
            item.may_be_held = self.parent_if_holdable(task) is not None
        else:
            item.state = State.DONE if row.status == COMPLETED else State.CANCELLED
        item.priority = row.priority
        item.since_ms = row.since_ms
        item.ended_ms = row.ended_ms
        item.tags = "".join(
            tag(name, self._hide(str(member)))
            for name in ("labels", "assignees")
            for member in reader.members(NS_PLAIN, name, SET)
        )
        item.batch = batch.key if (batch := batch_of(replica, task)) else None
        item.has_target = (NS_PLAIN, LAND, REGISTER) in reader.cells
        item.is_proposed = (NS_PLAIN, PULL_RECORD, REGISTER) in reader.cells
        if (NS_PLAIN, LANDED, REGISTER) in reader.cells:
            landing = history_of(store, task).landing
            item.commit_keys = commit_key(landing.get("commit")), commit_key(landing.get("merged"))
        item.is_check = checked_task(store, task) is not None
        self._add_parts(item, task)
        item.runs = [
            self._run(self._actor(item, run.claim), task, run, self._fate(item, task, row, run))
            for run in self._handlers_runs(task)
        ]
        item.payer = payer_of(store, task) if item.runs else None
        state = store.task_state(task)
        item.duplication = self._duplication(task, row)
        if (result := state.result) is not None:
            at_ms = milliseconds(result.hlc)
            if item.address is None:
                item.result = self._result(item, task, result)
            claim = claim_for_result(replica, task, result)
            item.completion = Completion(
                self._actor(item, claim),
                at_ms,
                is_claimed=True,
                is_agent=is_by_agent(replica, task, claim),
                took_s=took_s(replica, task),
            )
        elif item.state is State.DONE:
            change = store.task_state(task).latest_status_change
            assert change is not None, "its status was set by hand"
            actor = item.actor(replica.author_of(change.at), b"")
            at_ms = milliseconds(change.hlc)
            item.completion = Completion(
                actor, at_ms, is_claimed=False, is_agent=False, took_s=None
            )

    def _result(self, item: Item, task: WorknodeId, result: Step) -> tuple[int, int, int]:
        """Return `Item.result`. A restarted task has that of its last part, which did the work."""
        replica = self._replica
        state = replica.store.task_state(task)
        if is_closing(replica.store, task, result.attempt):
            of_part = replica.store.task_state(last_part(replica, task))
            if of_part.result is not None:
                state, result = of_part, of_part.result
        author = replica.author_of(result.at)
        claim = state.claims[author, result.attempt]
        return item.actor(author, claim.session), milliseconds(claim.hlc), milliseconds(result.hlc)

    def _duplication(self, task: WorknodeId, row: Row) -> tuple[str, int, bool] | None:
        store = self._replica.store
        state = store.task_state(task)
        why = duplication(store.worknodes[task], state) if row.is_duplicated else None
        # Skip a task that is running, or each of its new steps would make the index read all of
        # its earlier steps again.
        may_have_two_lines = len(state.claims) > 1 and row.holder is None and has_steps(store, task)
        has_discarded = may_have_two_lines and bool(
            divide_steps(self._replica, task, ()).discarded_actions()
        )
        if why is None and not has_discarded:
            return None
        last_ms = max(milliseconds(one.hlc) for one in state.claims.values())
        return why or Duplication.STEPS_DISCARDED, last_ms, has_discarded

    def _actor(self, item: Item, claim: Step) -> int:
        return item.actor(self._replica.author_of(claim.at), claim.session)

    def _run(self, actor: int, task: WorknodeId, run: Run, fate: Fate) -> RunFacts:
        last = run.result or run.end
        program = run.reported.agent
        model = run.reported.model
        has_result = run.result is not None and is_ok(run.result)
        return RunFacts(
            actor=actor,
            at_ms=run.at_ms,
            last_ms=run.at_ms if last is None else max(run.at_ms, milliseconds(last.hlc)),
            is_counted=is_counted(self._replica, task, run),
            is_done=has_result and not has_successor(self._replica.store, task),
            has_failed=last is not None and last.code == OP_RESULT and not is_ok(last),
            is_agent=is_by_agent(self._replica, task, run.claim),
            fate=int(fate),
            program=program and self._hide(program),
            model=model and self._hide(model),
            used=run.used,
        )

    def _fate(self, item: Item, task: WorknodeId, row: Row, run: Run) -> Fate:
        replica = self._replica
        state = self._replica.store.task_state(task)
        if item.is_check or row.is_goal:
            return Fate.OTHER
        if has_successor(replica.store, task):
            return Fate.NOT_LANDED
        if run.result is not None and state.result is not None and run.result.at == state.result.at:
            if item.state is not State.DONE:
                return Fate.PENDING if row.is_open else Fate.NOT_LANDED
            is_delivered = not is_plain(replica.store.worknodes[task])
            landing = history_of(replica.store, task).landing if is_delivered else {}
            is_unchanged = landing and not landing.get("merged")
            return Fate.OTHER if is_unchanged else Fate.LANDED
        if run.is_delivered:
            delivery = current_delivery(replica, task) if row.parked else None
            own = replica.author_of(run.claim.at), run.claim.attempt
            is_pending = delivery and (replica.author_of(delivery.dot), delivery.attempt) == own
        else:
            is_pending = row.is_open and state.holder and state.holder.at == run.claim.at
        return Fate.PENDING if is_pending else Fate.NOT_LANDED


def is_by_agent(replica: Replica, task: WorknodeId, claim: Step) -> bool:
    """Whether a claim on *task* was made by an automated agent rather than by a person."""
    if not replica.store.worknodes[task].is_exclusive:
        return claim.value != 0  # Only people's claims have no lease.
    # No claim on an exclusive task has a lease, so go by the session's name.
    agent = agent_of(replica, replica.author_of(claim.at), claim.session)
    return not sessions.is_person(session_name(replica, agent))


def storable(text: str) -> str:
    """Make *text* safe for SQLite: replace NUL, which ends its strings, and lone surrogates."""
    text = text.replace("\0", "\U0010ffff")
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


def spaced(text: str) -> str:
    """
    Normalize *text* for search, putting spaces around each Thai or CJK character.

    These scripts do not separate words, so each character is indexed as a token and a word is
    searched as a phrase.
    """
    return _UNSPACED.sub(r" \g<0> ", searchable(text))


def tag(field_name: str, value: str) -> str:
    """Encode one label or assignee as the substring that the index's `tags` column contains."""
    return field_name[0] + json.dumps(searchable(value)).replace('\\"', "\\u0022")


def name_hash(name: str) -> int:
    """Hash an item's title for path lookup; spellings that match in a path get the same hash."""
    return crc32(safe_name(searchable(name))[:_HASHED_CHARACTERS].encode())


def commit_key(commit: Json) -> int | None:
    """Hash a commit's id for lookup; all its abbreviations get the same hash."""
    if not isinstance(commit, str):
        return None
    return crc32(storable(commit[:COMMIT_DIGITS_MIN]).encode())


def searchable_texts(reader: FieldReader) -> Iterator[str]:
    """Yield all text that users wrote in an item's fields and comments, except its title."""
    for ns, name, type_code in reader.cell_keys():
        if ns not in {NS_PLAIN, NS_COMMENT} or name in _ELSEWHERE or name.startswith("_"):
            continue
        values: list[Value] = []
        if type_code == REGISTER:
            values = [reader.register(ns, name)]
        elif type_code == SET:
            values = reader.members(ns, name, type_code)
        elif type_code == LOG and isinstance(cell := reader.cells.get((ns, name, LOG)), DotCell):
            values = [text for _, value in cell.dots.values() for text in _log_texts(value)]
        yield from (value for value in values if isinstance(value, str))


def _log_texts(record: Value) -> Iterator[Value]:
    if isinstance(record, tuple) and record[0] == TAG_PAIRS:
        yield from (pair[1] for pair in record[1:] if isinstance(pair, tuple) and pair[0] == "text")
    else:
        yield record
