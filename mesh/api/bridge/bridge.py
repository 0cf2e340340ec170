"""
The bridge loop, which keeps the tasks of Claude Flow and the mesh in sync.

A task is free on at most one side, and moves in two steps: it is withdrawn from one side, then
offered on the other. In between nobody can claim it, so killing the bridge never leaves a task
available twice. The bridge stores no state; each run continues from what both sides show.

In this package, "here" and "ours" mean the mesh, and "there" and "theirs" mean Claude Flow.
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
from mesh.api.bridge.rows import BORN_HERE, Source, Task, changed, digest
from mesh.api.bridge.sharing import Turns, keep, percent
from mesh.api.bridge.stores import NewTask, Outcome, Store
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.helpers import Helpers
from mesh.api.sdk.session import Session
from mesh.core.errors import MeshError, NotFound, Unavailable, Unknown
from mesh.features.imports.items import Item, pack
from mesh.swarm.selection import HEARD_S
from mesh.worknode.compose import shared_key
from mesh.worknode.task_state import ENDED, FREE
from mesh.worknode.text import id_bytes, id_text

#: The session that claims tasks in the mesh while they are offered in Claude Flow.
SESSION: Final = "claude-flow"
#: The polling interval for Claude Flow's files. An estimate: tasks take minutes.
LOOK_S: Final = 0.5
#: Tasks fetched or moved in one step, so that events are handled between steps.
MOVED_MAX: Final = 100
_PAGE: Final = 5_000
_PRIORITIES: Final = ("critical", "high", "medium", "low", "low")

#: A task's state in the mesh: reserved for Claude Flow by its status or by the bridge's claim; or
#: else ready, waiting, claimed by an agent, or ended.
Here = Literal["kept", "claimed", "free", "waits", "held", "ended"]
_KEPT: Final = frozenset({"kept", "claimed"})


def here(view: Worknode) -> Here:
    """Return a task's state in the mesh, from the result of `show`."""
    claim, status = view.get("claim"), view.status or "pending"
    if status in ENDED or view["archived"]:
        return "ended"
    if claim is not None and claim["lease"] != "over":
        return "claimed" if claim["session"] == SESSION else "held"
    if status not in FREE:
        return "kept"
    return "waits" if view.get("why") else "free"


@define(eq=False)
class Bridge:
    """One run of `mesh bridge`."""

    mesh: Session
    source: Source
    under: str | None
    say: Callable[[str], None]
    share: int | None
    #: The number of tasks that this run has seen finish on each side.
    counts: dict[str, int]
    _root: str = ""
    _stamp: tuple[object, ...] = ()
    _known: dict[str, bytes] = field(factory=dict)
    #: The shared tasks and their states in the mesh, by Worknode id.
    _tasks: dict[str, Task] = field(factory=dict)
    _here: dict[str, Here] = field(factory=dict)
    #: Worknodes that may have changed in the mesh.
    _news: set[str] = field(factory=set)
    _rings: anyio.Event = field(factory=anyio.Event)
    _said: set[str] = field(factory=set)
    _turns: dict[Path, Turns] = field(factory=dict)

    def tell(self, text: str) -> None:
        """Report a message, unless it was reported before."""
        if text not in self._said:
            self._said.add(text)
            self.say(text)

    async def run(self) -> None:
        """Run until cancelled, waiting whenever either side is unavailable."""
        async with Helpers() as helpers:
            helpers.group.start_soon(self._listen)
            while True:
                try:
                    await self.step()
                except MeshError as error:
                    # After a successful start, wait out a stopped node or a file that is being
                    # written.
                    if not self._tasks and not isinstance(error, Unavailable | Unknown):
                        raise
                    self.tell(f"waiting: {error.message}")
                    self._stamp, self._news = (), {*self._news, *self._tasks}
                with anyio.move_on_after(LOOK_S):
                    await self._rings.wait()

    async def _listen(self) -> None:
        while True:
            with suppress(MeshError):
                async with self.mesh.events() as events:
                    async for event in events:
                        if event.type == "reset":
                            self._news.update(self._tasks)
                        elif event.get("session") == SESSION:
                            continue  # Ignore the bridge's own changes.
                        elif event.node in self._tasks or event.type == "node.created":
                            self._news.add(event.node)
                        self._rings.set()
                        self._rings = anyio.Event()
            await anyio.sleep(LOOK_S)
            self._news.update(self._tasks)  # Events may have been missed.

    async def step(self) -> None:
        """Copy changes in both directions, and divide the free tasks between the sides."""
        if not self._root:
            await self._load_state()
        stamp = await to_thread.run_sync(self.source.stamp)
        if stamp != self._stamp:
            await self._bring()
            self._stamp = stamp
        news, self._news = self._news, set()
        for nodes in _parts(news):
            for view in await self._ask_each("show", nodes):
                await self._settle(Worknode(view))
        await self._share_out()

    async def _ask_each(self, operation: str, nodes: Iterable[str], **more: Any) -> list[Any]:
        """Perform an operation on several tasks; those that are refused are checked again later."""
        wanted = list(nodes)
        found = await self.mesh.ask(operation, node=wanted, **more) if wanted else []
        done = [one for one in found if "error" not in one]
        if operation != "show":
            self._news.update(set(wanted).difference(one["id"] for one in done))
        return done

    # -- from there -----------------------------------------------------------------------------

    async def _load_state(self) -> None:
        """Load the state that a previous run, or a person, left in the mesh."""
        self._root = (await self._import([], dry_run=True))["root"]
        views: list[Worknode] = []
        with suppress(NotFound):
            while views := await self.mesh.list(
                under=self._root, kind="task", past=views[-1] if views else None, limit=_PAGE
            ):
                for view in views:
                    is_over = view.status in ENDED
                    self._here[view.id] = "ended" if is_over else "kept"
                    # The status does not tell a task that the bridge keeps from a worker's claim.
                    if not is_over:
                        self._news.add(view.id)

    async def _import(self, items: list[Item], *, dry_run: bool = False) -> Any:
        content = base64.b64encode(pack(items)).decode()
        given = {"content": content, "name": "Claude Flow", "under": self.under}
        return await self.mesh.ask("import_items", dry_run=dry_run, **given)

    def _node(self, item: str) -> str:
        """Return the Worknode id of an imported item."""
        root = id_bytes(self._root)
        assert root is not None, "the node says whole ids"
        return id_text(worknode_id(root, CLASS_SHARED, shared_key(item)))

    async def _bring(self) -> None:
        picture = await to_thread.run_sync(self.source.look)
        for reason in picture.not_carried:
            self.tell(f"not carried: {reason}")
        found = {self._node(item): task for item, task in picture.tasks.items()}
        # Do not reopen a task finished in the mesh because a Claude Flow agent took it anyway.
        twice = {node for node, task in found.items() if task.there == "theirs"}
        twice = {node for node in twice if self._here.get(node) == "ended"}
        items = [
            item
            for item in changed(picture.items, self._known)
            if not twice or self._node(item.id) not in twice
        ]
        if items or not self._stamp:
            for remark in (await self._import(items))["skipped"]:
                self.tell(f"not carried: {remark['reason']}")
            self._known.update((item.id, digest(item)) for item in items)
            if not self._stamp and self.share is not None:
                await keep(self.mesh, self._root, self.share)
                self.share = None  # From now on the mesh's field is authoritative.
        for node, task in {**found, **picture.born_here}.items():
            before = self._tasks.get(node)
            has_changed = before is None or before.there != task.there
            if before is not None and has_changed:
                self.counts["there"] += task.there == "ended"
            # The import already shows a reserved task correctly.
            now = self._here.setdefault(node, "kept")
            is_shown = now in _KEPT and task.outcome is None
            if has_changed and not is_shown and not task.there == now == "ended":
                self._news.add(node)
            self._tasks[node] = task

    # -- from here ------------------------------------------------------------------------------

    async def _settle(self, view: Worknode) -> None:
        """Copy one task's state from the mesh to Claude Flow."""
        task = self._tasks.get(view.id) or await self._born(view)
        if task is None:
            return
        now = self._here[view.id] = here(view)
        if now in _KEPT and task.outcome is not None:
            await self._finish(view, task.outcome)
        if now in _KEPT or task.there == now == "ended":
            return
        if task.there == "free" and not await self._take([view.id]):
            # The task was freed in the mesh, but a Claude Flow agent took it first.
            self._stamp = ()
        elif task.there == "ours":
            await self._report(task, view, now)
        elif now in {"free", "waits"} and task.there == "theirs":
            await self.mesh.update(view, set={"status": "in_progress"})
            self._here[view.id] = "kept"
        else:
            self.tell(f"not carried: {view.title} is {view.status} here, and otherwise there")

    async def _report(self, task: Task, view: Worknode, now: Here) -> None:
        if now == "held":
            percent = view.fields.get("progress")
            if percent is not None:
                await to_thread.run_sync(task.store.tell, task.row, percent)
        elif now == "ended":
            status = view.status if view.status in ENDED else "cancelled"
            outcome = Outcome(status or "", await self._full_result(view))
            if await to_thread.run_sync(task.store.end, task.row, outcome):
                task.there = "ended"
                self.counts["here"] += 1

    async def _finish(self, view: Worknode, outcome: Outcome) -> None:
        """Record Claude Flow's outcome for a task that the import does not cover."""
        if self._here[view.id] == "claimed" and outcome.status == "completed":
            await self.mesh.done(view, result=outcome.text or None)
        else:
            await self.mesh.update(view, set={"status": outcome.status})
        self._here[view.id] = "ended"

    async def _full_result(self, view: Worknode) -> str:
        """Return a task's full result, even if it is stored as a document."""
        result = view.get("result") or {}
        if result.get("document"):
            fields = (await self.mesh.show(result["document"])).fields
            parts = [fields.get("body", "")]
            while (name := f"body_{len(parts) + 1}") in fields:
                parts.append(fields[name])
            return "".join(parts)
        return str(result.get("text") or "")

    async def _born(self, view: Worknode) -> Task | None:
        """Add a task created in the mesh to Claude Flow; return None if it is not to be shared."""
        is_own = view.kind == "task" and "source_id" not in view.fields
        if not is_own or here(view) == "ended" or not await self._is_below(view):
            return None
        store = await to_thread.run_sync(self.source.first)
        if store is None:
            self.tell("not carried: there is no store in which agents there could see new tasks")
            return None
        fields = view.fields
        new = NewTask(
            f"{BORN_HERE}{view.id}",
            view.title,
            str(fields.get("description", "")),
            _PRIORITIES[fields.get("priority", 2)],
        )
        await to_thread.run_sync(store.add, new)
        task = self._tasks[view.id] = Task(store, new.id, "ours")
        return task

    async def _is_below(self, view: Worknode) -> bool:
        parent = view["parent"]
        while parent is not None and parent != self._root:
            parent = (await self.mesh.show(parent))["parent"]
        return parent is not None

    # -- sharing --------------------------------------------------------------------------------

    async def _share_out(self) -> None:
        """Offer each side its share of the free tasks, per store, since agents see only one."""
        share = await percent(self.mesh, self._root)
        for store, rows in self._by_store(self._tasks):
            turns = self._turns.setdefault(store.path, Turns())
            await self._divide(list(rows.values()), share, turns)

    async def _divide(self, nodes: list[str], share: int, turns: Turns) -> None:
        rows = [(node, self._tasks[node].there, self._here.get(node)) for node in nodes]
        there = [node for node, side, now in rows if side == "free" and now in _KEPT]
        ours = [node for node, side, now in rows if side == "ours" and now == "free"]
        between = [node for node, side, now in rows if side == "ours" and now in _KEPT]
        total = len(there) + len(ours) + len(between)
        wanted = turns.part(share, total, len(ours), time.monotonic())
        room = max(0, wanted - len(ours))
        await self._offer_here([*between, *there][:room][:MOVED_MAX])
        extra = await self._withdraw(ours[wanted:][:MOVED_MAX])
        await self._offer_there([*between[room:][:MOVED_MAX], *extra])

    def _by_store(self, nodes: Iterable[str]) -> Iterator[tuple[Store, dict[str, str]]]:
        """Group tasks by store, mapping each store's row ids to Worknode ids."""
        found: dict[int, tuple[Store, dict[str, str]]] = {}
        for node in nodes:
            task = self._tasks[node]
            found.setdefault(id(task.store), (task.store, {}))[1][task.row] = node
        yield from found.values()

    async def _take(self, nodes: Iterable[str]) -> list[str]:
        """Reserve free Claude Flow tasks for the mesh, and return those that were still free."""
        taken = []
        for store, rows in self._by_store(nodes):
            for row in await to_thread.run_sync(store.take, list(rows)):
                self._tasks[rows[row]].there = "ours"
                taken.append(rows[row])
        return taken

    async def _offer_here(self, nodes: list[str]) -> None:
        free = [node for node in nodes if self._tasks[node].there == "free"]
        taken = [node for node in nodes if node not in free] + await self._take(free)
        # Check again: freeing a task that an agent has claimed would make it run twice.
        now = {view["id"]: here(Worknode(view)) for view in await self._ask_each("show", taken)}
        by_claim = [node for node in now if now[node] == "claimed"]
        by_status = [node for node in now if now[node] == "kept"]
        self._news.update(set(now).difference(by_claim, by_status))
        released = await self._ask_each("release", by_claim)
        set_free = await self._ask_each("update", by_status, set=[["status", "pending"]])
        self._here.update((one["id"], "free") for one in [*released, *set_free])

    async def _withdraw(self, nodes: list[str]) -> list[str]:
        """Withdraw unclaimed tasks from the mesh's agents, and return those withdrawn."""
        # A person's claim has no lease, so it survives however long this node is offline.
        held = [one["id"] for one in await self._ask_each("claim", nodes, person=True)]
        if held:
            # Another machine may have claimed one concurrently.
            await anyio.sleep(HEARD_S)
        kept = [one["id"] for one in await self._ask_each("renew", held)]
        self._here.update((node, "claimed") for node in kept)
        return kept

    async def _offer_there(self, nodes: list[str]) -> None:
        for store, rows in self._by_store(nodes):
            given = await to_thread.run_sync(store.give, list(rows))
            for row, node in rows.items():
                if row in given:
                    self._tasks[node].there = "free"
                else:
                    self._stamp = ()


def _parts(nodes: Iterable[str]) -> Iterator[list[str]]:
    every = sorted(nodes)
    return (every[at : at + MOVED_MAX] for at in range(0, len(every), MOVED_MAX))
