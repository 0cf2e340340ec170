"""
The bridge loop, which keeps the tasks of Claude Flow and the mesh in sync.

A task is free on at most one side, and moves in two steps: it is withdrawn from one side, then
offered on the other. In between nobody can claim it, so killing the bridge never leaves a task
available twice. The bridge stores no state; each run continues from what both sides show.

A task is complete on both sides or on neither. If Claude Flow finishes one that needs review, the
bridge delivers it as any agent would, and reserves its row until the mesh has decided.
"""

from __future__ import annotations

import base64
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import anyio
from anyio import to_thread

from capability.ids import CLASS_SHARED, worknode_id
from crdt.classes import define, field
from mesh.api.bridge.rows import MESH_ROW_PREFIX, Source, Task, changed, digest
from mesh.api.bridge.sharing import Divider, read_share, store_share
from mesh.api.bridge.stores import NOTE, FinalStatus, NewTask, Store
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.process.helpers import BackgroundTasks
from mesh.api.sdk.session import Session
from mesh.core.errors import MeshError, NotFound, PlanViolation, Pruned, Unavailable, Unknown
from mesh.features.imports.claude_flow.values import STATUSES
from mesh.features.imports.items import Item, pack
from mesh.swarm.selection import PROPAGATION_S
from mesh.worknode.items.compose import shared_key
from mesh.worknode.lifecycle.gates import VALIDATE
from mesh.worknode.lifecycle.goals import BREAKDOWN
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.syntax.text import id_bytes, id_text

#: The agent session under which the bridge claims mesh tasks while Claude Flow offers them.
SESSION: Final = "claude-flow"
#: The polling interval for Claude Flow's files. An estimate: tasks take minutes.
POLL_S: Final = 0.5
#: Tasks fetched or moved in one step, so that events are handled between steps.
MOVED_MAX: Final = 100
_PAGE_SIZE: Final = 5_000
_PRIORITIES: Final = ("critical", "high", "medium", "low", "low")

#: A task's state in the mesh: reserved for Claude Flow by its status or by the bridge's claim; or
#: else ready, waiting, claimed by an agent, parked (in review, landing or needs_answer), or ended.
#: A task is `pinned` if it is ready, but only a worker of the mesh can land it or break it down.
MeshState = Literal[
    "reserved_by_status",
    "reserved_by_claim",
    "free",
    "pinned",
    "waiting",
    "claimed",
    "parked",
    "ended",
]
_RESERVED: Final = frozenset({"reserved_by_status", "reserved_by_claim"})
_UNCLAIMED: Final = frozenset({"free", "pinned", "waiting"})
_PARKED: Final = frozenset({Stage.REVIEW, Stage.LANDING, Stage.NEEDS_ANSWER})


def _is_ended(view: Worknode) -> bool:
    stage = view.get("stage")
    return (
        stage is not None
        and stage not in _PARKED
        and (stage == Stage.CANCELLED or view.status in ENDED)
    )


def mesh_state(view: Worknode) -> MeshState:
    """Classify a task, as `mesh show` returns it, by who can work on it."""
    claim = view.get("claim")
    stage = view.get("stage")
    if stage is None or _is_ended(view):
        return "ended"
    if stage in _PARKED:
        return "parked"
    if claim is not None and claim["lease"] != "over":
        return "reserved_by_claim" if claim["session"] == SESSION else "claimed"
    if stage == Stage.RUNNING:
        return "reserved_by_status"
    if stage != Stage.READY:
        return "waiting"
    return "pinned" if view.get("target") or view.fields.get(BREAKDOWN) is True else "free"


def _is_delivered_by_bridge(view: Worknode) -> bool:
    """Return whether the task's latest delivery is a result of Claude Flow."""
    delivered = view.fields.get("delivered")
    return isinstance(delivered, dict) and str(delivered.get("by")).startswith(SESSION)


def _is_imported_as_ended(view: Worknode) -> bool:
    return STATUSES.get(str(view.fields.get("source_status"))) in ENDED


def _note(view: Worknode) -> str | None:
    """Return what the next agent must know: why the last attempt failed, and the answers."""
    answers = [
        f"{question['text']} Answer: {question['answer']['text']}"
        for question in view.get("questions") or ()
        if question["answer"]
    ]
    lines = [*filter(None, [view.get("failure")]), *answers]
    return NOTE + "\n".join(lines) if lines else None


@define(eq=False)
class Bridge:
    """
    One run of `mesh bridge`, which lets mesh agents share a task list with Claude Flow's.

    Claude Flow is a third-party agent orchestrator that keeps its tasks in local files.
    """

    mesh: Session
    source: Source
    under: str | None
    say: Callable[[str], None]
    share: int | None
    #: The number of tasks that this run has seen finish in the mesh (`here`) and in Claude Flow
    #: (`there`).
    counts: dict[str, int]
    _root: str = ""
    _version: tuple[object, ...] = ()
    _digests: dict[str, bytes] = field(factory=dict)
    #: The shared tasks and their states in the mesh, by Worknode id.
    _tasks: dict[str, Task] = field(factory=dict)
    _states: dict[str, MeshState] = field(factory=dict)
    #: Worknodes that may have changed in the mesh.
    _dirty: set[str] = field(factory=set)
    _wakeup: anyio.Event = field(factory=anyio.Event)
    _reported: set[str] = field(factory=set)
    _dividers: dict[Path, Divider] = field(factory=dict)

    def notify(self, text: str) -> None:
        """Show a message to the user, unless this bridge run has shown the same one before."""
        if text not in self._reported:
            self._reported.add(text)
            self.say(text)

    async def run(self) -> None:
        """
        Sync tasks between the mesh and the Claude Flow agent orchestrator until cancelled.

        While either is unavailable, this keeps retrying.
        """
        async with BackgroundTasks() as helpers:
            helpers.group.start_soon(self._listen)
            while True:
                try:
                    await self.step()
                except MeshError as error:
                    # After a successful start, wait out a stopped node or a file that is being
                    # written.
                    if not self._tasks and not isinstance(error, Unavailable | Unknown):
                        raise
                    self.notify(f"waiting: {error.message}")
                    self._version, self._dirty = (), {*self._dirty, *self._tasks}
                with anyio.move_on_after(POLL_S):
                    await self._wakeup.wait()

    async def _listen(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.mesh.events() as events:
                    async for event in events:
                        if event.type == "reset":
                            self._dirty.update(self._tasks)
                        elif event.get("session") == SESSION:
                            continue  # Ignore the bridge's own changes.
                        elif event.node in self._tasks or event.type == "node.created":
                            self._dirty.add(event.node)
                        self._wakeup.set()
                        self._wakeup = anyio.Event()
            await anyio.sleep(POLL_S)
            self._dirty.update(self._tasks)  # Events may have been missed.

    async def step(self) -> None:
        """
        Sync task changes once between the mesh and Claude Flow, a separate agent orchestrator.

        Unclaimed tasks are then moved between the two, so that the agents of each system are
        offered their configured percentage.
        """
        if not self._root:
            await self._load_state()
        version = await to_thread.run_sync(self.source.version)
        if version != self._version:
            await self._import_changes()
            self._version = version
        dirty, self._dirty = self._dirty, set()
        for nodes in _batches(dirty):
            for view in await self._call_each("show", nodes):
                await self._sync_task(Worknode(view))
        await self._rebalance()

    async def _call_each(self, operation: str, nodes: Iterable[str], **more: Any) -> list[Any]:
        """
        Perform a mesh operation on each task in *nodes*, and return the successful results.

        A task whose write is refused is synchronized again in the next step.
        """
        node_ids = list(nodes)
        results = await self.mesh.ask(operation, node=node_ids, **more) if node_ids else []
        succeeded = [result for result in results if "error" not in result]
        for result in results:
            if "error" in result and result["error"]["code"] == Pruned.code:
                self._states[result["node"]] = "ended"
        if operation != "show":
            self._dirty.update(set(node_ids).difference(result["id"] for result in succeeded))
        return succeeded

    # -- from Claude Flow -----------------------------------------------------------------------

    async def _load_state(self) -> None:
        """
        Load the status of the mesh's tasks that are synced with the Claude Flow orchestrator.

        These are the tasks in the folder into which that tool's task files are imported.
        """
        self._root = (await self._import([], dry_run=True))["root"]
        views: list[Worknode] = []
        with suppress(NotFound):
            while views := await self.mesh.list(
                under=self._root, kind="task", past=views[-1] if views else None, limit=_PAGE_SIZE
            ):
                for view in views:
                    is_over = _is_ended(view)
                    self._states[view.id] = "ended" if is_over else "reserved_by_status"
                    # The status alone does not distinguish a task reserved for Claude Flow from one
                    # that a worker has claimed.
                    if not is_over:
                        self._dirty.add(view.id)

    async def _import(self, items: list[Item], *, dry_run: bool = False) -> Any:
        content = base64.b64encode(pack(items)).decode()
        args = {"content": content, "name": "Claude Flow", "under": self.under}
        return await self.mesh.ask("import_items", dry_run=dry_run, **args)

    def _node(self, item: str) -> str:
        """
        Return the id that a record from the Claude Flow orchestrator has as an item in the mesh.

        It is derived from *item*, the record's id in the import, so no lookup is needed.
        """
        root = id_bytes(self._root)
        assert root is not None, "the node returns full ids"
        return id_text(worknode_id(root, CLASS_SHARED, shared_key(item)))

    async def _import_changes(self) -> None:
        snapshot = await to_thread.run_sync(self.source.read)
        for reason in snapshot.unsynced:
            self.notify(f"not synchronized: {reason}")
        tasks = {self._node(item): task for item, task in snapshot.tasks.items()}
        # Do not reopen a task that ended in the mesh because its row is still held.
        already_done = {
            node
            for node, task in tasks.items()
            if task.flow_state != "ended" and self._states.get(node) == "ended"
        }
        items = [
            item
            for item in changed(snapshot.items, self._digests)
            if not already_done or self._node(item.id) not in already_done
        ]
        if items or not self._version:
            # A completion that the import may not write is delivered by `_sync_task`.
            delivered = {item for item, task in snapshot.tasks.items() if task.outcome}
            for remark in (await self._import(items))["skipped"]:
                if remark["reason"].partition(": ")[0] not in delivered:
                    self.notify(f"not synchronized: {remark['reason']}")
            # The import may have changed their status, and the bridge ignores its own events.
            nodes = (self._node(item.id) for item in items)
            self._dirty.update(node for node in nodes if self._states.get(node) in _UNCLAIMED)
            self._digests.update((item.id, digest(item)) for item in items)
            if not self._version and self.share is not None:
                await store_share(self.mesh, self._root, self.share)
                self.share = None  # From now on the mesh's field is authoritative.
        for node, task in {**tasks, **snapshot.created_in_mesh}.items():
            before = self._tasks.get(node)
            has_changed = before is None or before.flow_state != task.flow_state
            if before is not None and has_changed:
                self.counts["there"] += task.flow_state == "ended"
            # The import already shows a reserved task correctly.
            state = self._states.setdefault(node, "reserved_by_status")
            is_shown = state in _RESERVED and task.outcome is None
            if has_changed and not is_shown and not task.flow_state == state == "ended":
                self._dirty.add(node)
            self._tasks[node] = task

    # -- from the mesh --------------------------------------------------------------------------

    async def _sync_task(self, view: Worknode) -> None:
        """
        Reconcile a mesh task (*view*) with its copy in Claude Flow, a separate agent orchestrator.

        The system whose agents have the task wins: its outcome is copied to the other. A mismatch
        that cannot be resolved is reported to the user.
        """
        task = self._tasks.get(view.id) or await self._export_new_task(view)
        if task is None:
            return
        state = self._states[view.id] = mesh_state(view)
        if task.outcome is not None and await self._take_outcome(task, view, task.outcome):
            return
        if state in _RESERVED or task.flow_state == state == "ended":
            return
        if task.flow_state == "free" and not await self._reserve_for_mesh([view.id]):
            # The task was freed in the mesh, but a Claude Flow agent took it first.
            self._version = ()
        elif task.flow_state == "reserved_for_mesh":
            await self._copy_progress(task, view, state)
        elif state in _UNCLAIMED and task.flow_state == "taken":
            await self.mesh.update(view, set={"status": "in_progress"})
            self._states[view.id] = "reserved_by_status"
        elif view.get("stage") != Stage.NEEDS_ANSWER:
            self.notify(
                f"not synchronized: {view.title} is {view.status} in the mesh, but has another "
                "status in Claude Flow"
            )

    async def _copy_progress(self, task: Task, view: Worknode, state: MeshState) -> None:
        if state == "claimed":
            percent = view.fields.get("progress")
            if percent is not None:
                await to_thread.run_sync(task.store.set_progress, task.row, percent)
        elif state == "ended":
            status = view.status if view.status in ENDED else "cancelled"
            outcome = FinalStatus(status or "", await self._full_result(view))
            if await to_thread.run_sync(task.store.finish, task.row, outcome):
                task.flow_state = "ended"
                self.counts["here"] += 1

    async def _take_outcome(self, task: Task, view: Worknode, outcome: FinalStatus) -> bool:
        """
        Apply the outcome of a Claude Flow agent, unless the import has; return whether it did.

        The import cannot for a task that was created in the mesh, or that has gates or a plan.
        """
        state = self._states[view.id]
        is_completed = outcome.status == "completed"
        if state == "ended" or (not task.is_from_mesh and _is_imported_as_ended(view)):
            return False
        if state not in _RESERVED and is_completed and _is_delivered_by_bridge(view):
            await self._retake(task)  # The bridge stopped right after the delivery.
            return True
        if state not in _RESERVED and (task.is_from_mesh or state not in _UNCLAIMED):
            return False
        try:
            if is_completed:
                await self._deliver(view, outcome)
            else:
                await self.mesh.update(view, set={"status": outcome.status})
        except MeshError as error:
            if isinstance(error, Unavailable | Unknown):
                raise
            self.notify(f"not synchronized: {view.title}: {error.message}")
            self._dirty.add(view.id)
            return True
        self._states[view.id] = mesh_state(await self.mesh.show(view))
        if self._states[view.id] != "ended":
            await self._retake(task)
        return True

    async def _deliver(self, view: Worknode, outcome: FinalStatus) -> None:
        """Finish a task as an agent in the project's folder would."""
        if self._states[view.id] != "reserved_by_claim":
            await self._claim(view)
        path = self.source.path.absolute()
        # Claude Flow's agents work in the user's checkout, whose commits must never be landed.
        folder = None if view.get("target") else str(path if path.is_dir() else path.parent)
        try:
            await self.mesh.ask("done", node=view.id, result=outcome.text or None, folder=folder)
        except PlanViolation as error:
            await self.mesh.fail(view, reason=error.message)

    async def _claim(self, view: Worknode) -> None:
        # Only an assignee may claim a task that is marked as started, here by Claude Flow's agent.
        is_assigned = bool(view.fields.get("assignees"))
        if is_assigned:
            await self.mesh.ask("update", node=view.id, assignee=["me"])
        await self.mesh.ask("claim", node=view.id, person=True)
        if is_assigned:
            await self.mesh.ask("update", node=view.id, remove_assignee=["me"])

    async def _retake(self, task: Task) -> None:
        if await to_thread.run_sync(task.store.retake, task.row):
            task.flow_state = "reserved_for_mesh"
            task.outcome = None
        # Import the row now: later, its status could overwrite a reviewer's decision.
        await self._import_changes()

    async def _full_result(self, view: Worknode) -> str:
        """Return a task's result text, reassembling a long one from its separate document."""
        result = view.get("result") or {}
        if result.get("document"):
            fields = (await self.mesh.show(result["document"])).fields
            parts = [fields.get("body", "")]
            while (name := f"body_{len(parts) + 1}") in fields:
                parts.append(fields[name])
            return "".join(parts)
        return str(result.get("text") or "")

    async def _export_new_task(self, view: Worknode) -> Task | None:
        """
        Copy a task that was created in the mesh to the Claude Flow orchestrator's task file.

        Return the copy. Return None if the task has ended, came from Claude Flow or is outside the
        synced subtree, or if there is no writable task file.
        """
        is_own = view.kind == "task" and "source_id" not in view.fields
        # Only a validator can give a check its verdict.
        if VALIDATE in view.fields.get("skills", ()):
            return None
        if not is_own or mesh_state(view) == "ended" or not await self._is_below(view):
            return None
        store = await to_thread.run_sync(self.source.default_store)
        if store is None:
            self.notify(
                "not synchronized: Claude Flow has no task file to which new tasks can be added"
            )
            return None
        fields = view.fields
        new = NewTask(
            f"{MESH_ROW_PREFIX}{view.id}",
            view.title,
            str(fields.get("description", "")),
            _PRIORITIES[fields.get("priority", 2)],
        )
        await to_thread.run_sync(store.add, new)
        task = self._tasks[view.id] = Task(store, new.id, "reserved_for_mesh")
        return task

    async def _is_below(self, view: Worknode) -> bool:
        parent = view["parent"]
        while parent is not None and parent != self._root:
            parent = (await self.mesh.show(parent))["parent"]
        return parent is not None

    # -- sharing --------------------------------------------------------------------------------

    async def _rebalance(self) -> None:
        """
        Divide the unclaimed tasks between mesh agents and the Claude Flow orchestrator's agents.

        The mesh gets the configured percentage. Each of Claude Flow's task files is divided
        separately, because an agent sees only one file.
        """
        share = await read_share(self.mesh, self._root)
        for store, rows in self._by_store(self._tasks):
            divider = self._dividers.setdefault(store.path, Divider())
            await self._divide(list(rows.values()), share, divider)

    async def _divide(self, nodes: list[str], share: int, divider: Divider) -> None:
        rows = [(node, self._tasks[node].flow_state, self._states.get(node)) for node in nodes]
        free_in_flow = [node for node, side, state in rows if side == "free" and state in _RESERVED]
        free_in_mesh = [
            node for node, side, state in rows if side == "reserved_for_mesh" and state == "free"
        ]
        in_transit = [
            node for node, side, state in rows if side == "reserved_for_mesh" and state in _RESERVED
        ]
        total = len(free_in_flow) + len(free_in_mesh) + len(in_transit)
        wanted = divider.mesh_count(share, total, len(free_in_mesh), time.monotonic())
        room = max(0, wanted - len(free_in_mesh))
        await self._offer_to_mesh([*in_transit, *free_in_flow][:room][:MOVED_MAX])
        extra = await self._withdraw(free_in_mesh[wanted:][:MOVED_MAX])
        await self._offer_to_claude_flow([*in_transit[room:][:MOVED_MAX], *extra])

    def _by_store(self, nodes: Iterable[str]) -> Iterator[tuple[Store, dict[str, str]]]:
        """
        Group the tasks *nodes* by the file in which the Claude Flow orchestrator stores them.

        Each file is yielded with a map from the tasks' ids in that file to their ids in the mesh.
        """
        groups: dict[int, tuple[Store, dict[str, str]]] = {}
        for node in nodes:
            task = self._tasks[node]
            groups.setdefault(id(task.store), (task.store, {}))[1][task.row] = node
        yield from groups.values()

    async def _reserve_for_mesh(self, nodes: Iterable[str]) -> list[str]:
        """
        Stop the agents of Claude Flow, a separate orchestrator, from taking the tasks *nodes*.

        Each is marked as in progress in Claude Flow's task file, so that mesh agents can safely be
        offered it. Return the ids of those that no Claude Flow agent took first.
        """
        taken = []
        for store, rows in self._by_store(nodes):
            for row in await to_thread.run_sync(store.reserve, list(rows)):
                self._tasks[rows[row]].flow_state = "reserved_for_mesh"
                taken.append(rows[row])
        return taken

    async def _offer_to_mesh(self, nodes: list[str]) -> None:
        free = [node for node in nodes if self._tasks[node].flow_state == "free"]
        taken = [node for node in nodes if node not in free] + await self._reserve_for_mesh(free)
        # Check again: freeing a task that an agent has claimed would make it run twice.
        states = {
            view["id"]: mesh_state(Worknode(view)) for view in await self._call_each("show", taken)
        }
        by_claim = [node for node in states if states[node] == "reserved_by_claim"]
        by_status = [node for node in states if states[node] == "reserved_by_status"]
        self._dirty.update(set(states).difference(by_claim, by_status))
        released = await self._call_each("release", by_claim)
        set_free = await self._call_each("update", by_status, set=[["status", "pending"]])
        self._states.update((result["id"], "free") for result in [*released, *set_free])

    async def _withdraw(self, nodes: list[str]) -> list[str]:
        """
        Claim the tasks *nodes* so that mesh agents cannot; return the ids of those claimed.

        They can then be offered to the agents of Claude Flow, a separate orchestrator, without the
        risk of being done twice.
        """
        # A person's claim has no lease, so it survives however long this node is offline.
        claimed = [result["id"] for result in await self._call_each("claim", nodes, person=True)]
        if claimed:
            # Another machine may have claimed one concurrently.
            await anyio.sleep(PROPAGATION_S)
        confirmed = [result["id"] for result in await self._call_each("renew", claimed)]
        self._states.update((node, "reserved_by_claim") for node in confirmed)
        return confirmed

    async def _offer_to_claude_flow(self, nodes: list[str]) -> None:
        for view in await self._call_each("show", nodes):
            if note := _note(Worknode(view)):
                task = self._tasks[view["id"]]
                await to_thread.run_sync(task.store.leave_note, task.row, note)
        for store, rows in self._by_store(nodes):
            released = await to_thread.run_sync(store.release, list(rows))
            for row, node in rows.items():
                if row in released:
                    self._tasks[node].flow_state = "free"
                else:
                    self._version = ()


def _batches(nodes: Iterable[str]) -> Iterator[list[str]]:
    ordered = sorted(nodes)
    return (ordered[start : start + MOVED_MAX] for start in range(0, len(ordered), MOVED_MAX))
