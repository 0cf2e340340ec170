"""
One run of a graph, as a step of the current task.

| In the line | Name |
| --- | --- |
| The step, whose argument is the input. It is stored when the graph has ended | `graph support` |
| The key of the run that this one follows on its thread | `graph support / thread` |
| A record with a checkpoint | `graph support / checkpoint` |
| A record with a node's writes | `graph support / tools` |

A run's records have keys that follow from their numbers. A resumed run loads those of the earlier
runs on its thread, then its own, and lets LangGraph go on from the last checkpoint.
"""

from __future__ import annotations

import copy
import json
import threading
import uuid
from collections.abc import Sequence
from functools import cached_property, partial
from typing import Any, Final, NamedTuple

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.types import Command, Interrupt, Send

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.journal import Journal
from mesh.api.sdk.replay.digests import Uncompared
from mesh.api.sdk.replay.line import Record
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.work import ClaimedTask
from mesh.integrations.attributes import fitted
from mesh.integrations.langchain_callbacks import Account
from mesh.integrations.langgraph.checkpoints import ROOT, Change, Checkpoints, Saver, reading
from mesh.integrations.langgraph.interrupts import Interview
from mesh.integrations.langgraph.nodes import GRAPH_KEY, Graph, Nodes

NO_BREAKPOINTS: Final = (
    "a resumed graph would pass interrupt_before and interrupt_after without a person, so call "
    "interrupt() in a node, or use HumanInTheLoopMiddleware"
)
#: Threads may start their first graphs at the same instant.
_creating: Final = threading.Lock()
#: LangGraph's channels that say which nodes run next.
_EDGE_PREFIX: Final = "branch:to:"
_SENDS: Final = "__pregel_tasks"
#: The start of the JSON that a `thread` step stores. That step links a run to the previous one.
_LINK_START: Final = '{"graph": '
#: The format's number, in a run's first record. 0.9.0 neither writes nor reads that number.
_FORMAT: Final = 2


class Call(NamedTuple):
    """What the handler has passed to a graph."""

    input: Any
    config: RunnableConfig
    thread_id: object
    context: object


class Runs(Nodes):
    """
    The runs of graphs in one run of a task.

    Attributes:
        latest: The latest run on each thread, by the thread's id.
    """

    def __init__(self, journal: Journal) -> None:
        super().__init__(journal)
        self.latest: dict[str, GraphRun] = {}
        self._predecessors: dict[str, str] | None = None

    @classmethod
    def of(cls, task: ClaimedTask) -> Runs:
        journal = Journal(task)
        with _creating:
            if not isinstance(journal.scope.find_unit, cls):
                journal.scope.find_unit = cls(journal)
            return journal.scope.find_unit

    @property
    def predecessors(self) -> dict[str, str]:
        """Maps each stored run's key to the previous run's key, or else to its thread's name."""
        if self._predecessors is None:
            texts = (it for it in self.journal.results.values() if it.startswith(_LINK_START))
            links = (it for it in map(json.loads, texts) if it.keys() == {"graph", "follows"})
            self._predecessors = {str(it["graph"]): str(it["follows"]) for it in links}
        return self._predecessors

    def end_of_thread(self, key: str) -> str:
        """
        Return the key of the last stored run on the thread of *key*, or *key* if none follows it.

        The handler may not have called that run this time, if the run is inside a stored step.
        """
        successors = {earlier: later for later, earlier in self.predecessors.items()}
        while key in successors:
            key = successors.pop(key)
        return key

    def runs_before(self, key: str) -> list[str]:
        """Return the keys of the earlier runs on the thread of the run *key*, the oldest first."""
        remaining = self.predecessors.copy()
        keys = []
        previous = remaining.pop(key)
        # The first run's predecessor is the thread's name, which has no predecessor itself.
        while previous in remaining:
            keys.append(previous)
            previous = remaining.pop(previous)
        return keys[::-1]


class GraphRun:
    """
    One call of a durable graph. Its coroutines run in the session's event loop.

    Attributes:
        graph: The user's graph, with this run's checkpointer.
        input: What LangGraph is to be given next.
        has_begun: An earlier run of the task has given the input to the graph.
    """

    def __init__(self, runs: Runs, graph: Any, call: Call, provider: str) -> None:
        self.journal = runs.journal
        self._runs = runs
        self.graph = graph
        self.input = call.input
        self.scope = self.journal.call(
            f"graph {graph.get_name()}", _without_ids(call.input), Uncompared(call.context)
        )
        self._nodes = Graph(self.scope, Account(self.journal, provider))
        self._call = call
        self.checkpoints = Checkpoints()
        self._earlier_checkpoints = 0
        self.has_begun = False
        self._is_loaded = False
        self._is_stored = False
        self._records = 0
        self._refusal: Exception | None = None
        self._interviews: dict[str, Interview] = {}

    @cached_property
    def _thread_id(self) -> str:
        """The id that the graph's nodes see. Available once the step has begun."""
        if self._call.thread_id is not None:
            return str(self._call.thread_id)
        key = self.scope.key
        # 0.9.0 used the step's key. Such a run keeps that id, since its nodes may have used it.
        if self._nodes.is_from_0_9:
            return key
        # Stores and servers keep data under this id, so no run of another task may have it.
        return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{self.journal.task_id} {key}"))

    @property
    def config(self) -> RunnableConfig:
        """What LangGraph is given with the input. Available once the step has begun."""
        config = self._call.config
        return {
            **config,
            "configurable": {**(config.get("configurable") or {}), "thread_id": self._thread_id},
            "metadata": {**(config.get("metadata") or {}), GRAPH_KEY: self.scope.key},
        }

    # -- beginning and ending -------------------------------------------------------------------

    async def begin(self) -> None:
        """Load what earlier runs have stored. `end` must follow, even after an error."""
        self._is_stored = await self.journal.begin(self.scope)
        self._nodes.is_from_0_9 = self._is_from_0_9()
        await self._continue_thread()
        self._earlier_checkpoints = len(self.checkpoints.ids(ROOT))
        self._records = self._load(self.scope.key)
        self._is_loaded = True
        # LangGraph stores a command as writes, and any other input as a checkpoint.
        has_checkpoint = len(self.checkpoints.ids(ROOT)) > self._earlier_checkpoints
        self.has_begun = has_checkpoint or (self._records > 0 and isinstance(self.input, Command))
        # The graph's own `copy` loses the class of its output.
        self.graph = copy.copy(self.graph)
        self.graph.checkpointer = Saver(self.checkpoints, self, self._thread_id)
        self._runs.graphs[self.scope.key] = self._nodes
        if self.has_begun:
            self.input = None

    def _is_from_0_9(self) -> bool:
        first = self.journal.results.get(_record_key(self.scope.key, 0))
        with reading():
            return first is not None and "format" not in json.loads(first)

    async def _continue_thread(self) -> None:
        runs = self._runs
        key = self.scope.key
        latest = runs.latest.get(self._thread_id)
        if latest is not None and not latest.scope.has_ended:
            raise Fail(
                f"two runs of a graph use the thread {self._thread_id!r} at once; give each its "
                "own thread_id or none, or close the stream of the earlier run"
            )
        runs.latest[self._thread_id] = self
        last = runs.end_of_thread(latest.scope.key if latest else f"thread {self._thread_id}")
        link = await self.journal.step(self.scope, "thread", {"graph": key, "follows": last})
        with reading():
            runs.predecessors[key] = link["follows"]
        if latest is not None and latest.is_intact and link["follows"] == latest.scope.key:
            self.checkpoints = latest.checkpoints
            return
        for earlier in runs.runs_before(key):
            self._load(earlier)

    def _load(self, run_key: str) -> int:
        """Add the records of a run to the checkpoints, and return their number."""
        number = 0
        while (text := self.journal.results.get(_record_key(run_key, number))) is not None:
            with reading():
                self.checkpoints.add(json.loads(text))
            number += 1
        return number

    def history(self) -> list[Any]:
        """Return this graph run's states, as stored by the task's earlier runs, oldest first."""
        own = len(self.checkpoints.ids(ROOT)) - self._earlier_checkpoints
        return list(self.graph.get_state_history(self.config, limit=own))[::-1] if own else []

    async def resume(self) -> None:
        """Answer the interrupts of an earlier run, whose nodes would otherwise run once more."""
        if self.has_begun:
            self._require_pending_nodes()
            await self._answer(self.graph.get_state(self.config).interrupts)

    def _require_pending_nodes(self) -> None:
        """
        Raise Fail if the last checkpoint continues at a node that the graph no longer has.

        LangGraph would drop that node's work, and end normally.
        """
        last = self.graph.checkpointer.get_tuple(self.config)
        if self._is_stored or last is None:
            return
        written = [(channel, value) for _, channel, value in last.pending_writes]
        for channel, value in [*last.checkpoint["channel_values"].items(), *written]:
            for node in _nodes_started_by(channel, value):
                if node not in self.graph.nodes:
                    raise Fail(
                        f"the stored graph goes on at the node {node!r}, which this program's "
                        "graph lacks; restore that node, and run: mesh redrive TASK"
                    )

    async def has_ended(self) -> bool:
        """After LangGraph has returned: store the end of the run, or answer its interrupts."""
        state = self.graph.get_state(self.config)
        if state.interrupts:
            await self._answer(state.interrupts)
            return False
        if state.next:
            raise Fail(f"the graph has paused in {', '.join(state.next)}; {NO_BREAKPOINTS}")
        if not self._is_stored:
            await self.journal.finish(self.scope)
        return True

    async def _answer(self, interrupts: Sequence[Interrupt]) -> None:
        if answers := {it.id: await self._interview(it.id).answer(it) for it in interrupts}:
            self.input = Command(resume=answers)

    def _interview(self, interrupt_id: str) -> Interview:
        if interrupt_id not in self._interviews:
            unit = self.scope.unit("interrupt", interrupt_id)
            self._interviews[interrupt_id] = Interview(self.journal, unit)
        return self._interviews[interrupt_id]

    async def end(self, error: BaseException | None) -> None:
        self._runs.graphs.pop(self.scope.key, None)
        for unit in list(self._nodes.units.values()):
            self.journal.end_unit(unit)
        await self.journal.end(self.scope, error)

    # -- the checkpointer's log -----------------------------------------------------------------

    def note_read(self, namespace: str, *, is_blocking: bool) -> None:
        if not namespace:
            return
        if is_blocking and self._runs.current() is not None:
            require_thread(self.journal)
        self._nodes.namespaces.add(namespace)

    def write(self, change: Change) -> None:
        self.journal.perform(partial(self._store, change))

    async def awrite(self, change: Change) -> None:
        await self.journal.aperform(partial(self._store, change))

    async def _store(self, change: Change) -> None:
        unit = self._nodes.units.pop(change.task_id, None) if change.task_id else None
        try:
            await self.journal.store(self._next_record(change, unit), unit)
        finally:
            if unit is not None:
                self.journal.end_unit(unit)

    def _next_record(self, change: Change, unit: Scope | None) -> Record:
        if self._refusal is not None:
            raise self._refusal
        head = change.head | ({"format": _FORMAT} if self._records == 0 else {})

        def fits(values: list[Any]) -> bool:
            return self.journal.can_store(self.checkpoints.draft_of(Change(head, values)))

        value = self.checkpoints.record_of(Change(head, fitted(change.values, fits)))
        kind = "writes" if change.task_id else "checkpoint"
        name = unit.name if unit else self.scope.inner_name(kind)
        key = _record_key(self.scope.key, self._records)
        try:
            record = self.journal.record(key, name, value, unit)
        except Fail as refusal:
            # Later records would need the cells of this one.
            self._refusal = refusal
            raise
        self.checkpoints.add(value)
        self._records += 1
        if unit is not None:
            unit.record_key = key
        return record

    @property
    def is_intact(self) -> bool:
        """Whether `checkpoints` matches the records that the line has for this run's thread."""
        return self._is_loaded and self._refusal is None


def require_thread(journal: Journal) -> None:
    if not journal.can_block:
        raise Fail(
            "async code has called invoke or stream on a graph, which would block the event loop; "
            "await ainvoke or astream"
        )


def _nodes_started_by(channel: str, value: object) -> list[str]:
    if channel.startswith(_EDGE_PREFIX):
        return [channel.removeprefix(_EDGE_PREFIX)]
    if channel != _SENDS:
        return []
    sends = value if isinstance(value, list) else [value]
    return [it.node for it in sends if isinstance(it, Send)]


def _record_key(run_key: str, number: int) -> str:
    return Scope(key=run_key).inner_key(f"record {number}")


def _without_ids(given: Any) -> Any:
    """Return an input without the random ids of its messages, to compare it between runs."""
    if isinstance(given, BaseMessage):
        return [given.type, given.content]
    if isinstance(given, dict):
        is_message = "role" in given and "content" in given
        return {key: _without_ids(it) for key, it in given.items() if key != "id" or not is_message}
    if isinstance(given, list | tuple):
        return [_without_ids(it) for it in given]
    return given
