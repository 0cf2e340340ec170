"""
Keeps the agents of Claude Flow and those of the mesh at one list of tasks.

A task is free on one side at most, and goes to the other in two steps: it is taken where it was
free, then offered where it is to be. Between the two nobody has it, so a bridge that is killed
anywhere leaves nothing that two could take, and the next one goes on from what both sides say. It
keeps nothing of its own.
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

#: The session that holds here what agents there may take.
SESSION: Final = "claude-flow"
#: How often the files there are looked at. A guess: agents take minutes for a task.
LOOK_S: Final = 0.5
#: Tasks fetched or moved in one step, so that events are handled between steps.
MOVED_MAX: Final = 100
_PAGE: Final = 5_000
_PRIORITIES: Final = ("critical", "high", "medium", "low", "low")

#: Where a task is here: kept for the other side by its status, or by a claim of the bridge;
#: offered, waiting, held by an agent, or over.
Here = Literal["kept", "claimed", "free", "waits", "held", "ended"]
_KEPT: Final = frozenset({"kept", "claimed"})


def here(view: Worknode) -> Here:
    """Where a task is, by what `show` says of it."""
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
    #: Tasks that were done on either side, as far as this run has seen it.
    counts: dict[str, int]
    _root: str = ""
    _stamp: tuple[object, ...] = ()
    _known: dict[str, bytes] = field(factory=dict)
    #: By the id of their Worknodes: tasks of both sides, and where they are here.
    _tasks: dict[str, Task] = field(factory=dict)
    _here: dict[str, Here] = field(factory=dict)
    #: Worknodes that may have changed here.
    _news: set[str] = field(factory=set)
    _rings: anyio.Event = field(factory=anyio.Event)
    _said: set[str] = field(factory=set)
    _turns: dict[Path, Turns] = field(factory=dict)

    def tell(self, text: str) -> None:
        """Say something once."""
        if text not in self._said:
            self._said.add(text)
            self.say(text)

    async def run(self) -> None:
        """Go on until cancelled; whichever side is away is waited for."""
        async with Helpers() as helpers:
            helpers.group.start_soon(self._listen)
            while True:
                try:
                    await self.step()
                except MeshError as error:
                    # Once it has begun, it waits: for a node, or a file that is being written.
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
                            continue  # It knows what it does.
                        elif event.node in self._tasks or event.type == "node.created":
                            self._news.add(event.node)
                        self._rings.set()
                        self._rings = anyio.Event()
            await anyio.sleep(LOOK_S)
            self._news.update(self._tasks)  # Of what was said meanwhile nothing was heard.

    async def step(self) -> None:
        """Carry what is new, one way and the other, and share out what is free."""
        if not self._root:
            await self._look_around()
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
        """The answers for many tasks; those that were refused are looked at anew."""
        wanted = list(nodes)
        found = await self.mesh.ask(operation, node=wanted, **more) if wanted else []
        done = [one for one in found if "error" not in one]
        if operation != "show":
            self._news.update(set(wanted).difference(one["id"] for one in done))
        return done

    # -- from there -----------------------------------------------------------------------------

    async def _look_around(self) -> None:
        """What a run before this one, or people, have left here."""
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
        """The id of the Worknode that an item is."""
        root = id_bytes(self._root)
        assert root is not None, "the node says whole ids"
        return id_text(worknode_id(root, CLASS_SHARED, shared_key(item)))

    async def _bring(self) -> None:
        picture = await to_thread.run_sync(self.source.look)
        for reason in picture.not_carried:
            self.tell(f"not carried: {reason}")
        found = {self._node(item): task for item, task in picture.tasks.items()}
        # What is done here is not begun again because an agent there has taken it in spite of that.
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
                self.share = None  # From now on it is changed there.
        for node, task in {**found, **picture.born_here}.items():
            before = self._tasks.get(node)
            has_changed = before is None or before.there != task.there
            if before is not None and has_changed:
                self.counts["there"] += task.there == "ended"
            # What is kept here is shown by the import, and there is no more to do.
            now = self._here.setdefault(node, "kept")
            is_shown = now in _KEPT and task.outcome is None
            if has_changed and not is_shown and not task.there == now == "ended":
                self._news.add(node)
            self._tasks[node] = task

    # -- from here ------------------------------------------------------------------------------

    async def _settle(self, view: Worknode) -> None:
        """Say there what has become of one task here."""
        task = self._tasks.get(view.id) or await self._born(view)
        if task is None:
            return
        now = self._here[view.id] = here(view)
        if now in _KEPT and task.outcome is not None:
            await self._finish(view, task.outcome)
        if now in _KEPT or task.there == now == "ended":
            return
        if task.there == "free" and not await self._take([view.id]):
            # Somebody has set it free here, and an agent there was faster.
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
            outcome = Outcome(status or "", await self._account(view))
            if await to_thread.run_sync(task.store.end, task.row, outcome):
                task.there = "ended"
                self.counts["here"] += 1

    async def _finish(self, view: Worknode, outcome: Outcome) -> None:
        """Say here what became there of a task that no import brings."""
        if self._here[view.id] == "claimed" and outcome.status == "completed":
            await self.mesh.done(view, result=outcome.text or None)
        else:
            await self.mesh.update(view, set={"status": outcome.status})
        self._here[view.id] = "ended"

    async def _account(self, view: Worknode) -> str:
        """The result in full, also where it is a document."""
        result = view.get("result") or {}
        if result.get("document"):
            fields = (await self.mesh.show(result["document"])).fields
            parts = [fields.get("body", "")]
            while (name := f"body_{len(parts) + 1}") in fields:
                parts.append(fields[name])
            return "".join(parts)
        return str(result.get("text") or "")

    async def _born(self, view: Worknode) -> Task | None:
        """Show a task that was made here to the agents there; None if it is none of theirs."""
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
        """Offer each side its part of what is free; agents there see one store alone."""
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
        """The stores of some tasks, each with its rows and their Worknodes."""
        found: dict[int, tuple[Store, dict[str, str]]] = {}
        for node in nodes:
            task = self._tasks[node]
            found.setdefault(id(task.store), (task.store, {}))[1][task.row] = node
        yield from found.values()

    async def _take(self, nodes: Iterable[str]) -> list[str]:
        """Hold free tasks there for the mesh; those that nobody had taken before."""
        taken = []
        for store, rows in self._by_store(nodes):
            for row in await to_thread.run_sync(store.take, list(rows)):
                self._tasks[rows[row]].there = "ours"
                taken.append(rows[row])
        return taken

    async def _offer_here(self, nodes: list[str]) -> None:
        free = [node for node in nodes if self._tasks[node].there == "free"]
        taken = [node for node in nodes if node not in free] + await self._take(free)
        # Looked at once more: to set free what somebody holds would have it done twice.
        now = {view["id"]: here(Worknode(view)) for view in await self._ask_each("show", taken)}
        by_claim = [node for node in now if now[node] == "claimed"]
        by_status = [node for node in now if now[node] == "kept"]
        self._news.update(set(now).difference(by_claim, by_status))
        released = await self._ask_each("release", by_claim)
        set_free = await self._ask_each("update", by_status, set=[["status", "pending"]])
        self._here.update((one["id"], "free") for one in [*released, *set_free])

    async def _withdraw(self, nodes: list[str]) -> list[str]:
        """Take tasks from the agents here, as far as nobody has them."""
        # A person's claim: nobody is offered it, however long this node is silent.
        held = [one["id"] for one in await self._ask_each("claim", nodes, person=True)]
        if held:
            # Another machine may have taken one in the same moment.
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
