"""The writes of a mesh that prunes: tasks that end soon, and later changes to them."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define

from capability.ids import CLASS_SHARED, TRASH, WorknodeId, worknode_id
from capability.ops import NS_COMMENT, NS_PLAIN, NS_PLAN, NS_WORK, Register
from capability.values import TAG_NODE
from mesh.core.inputs import LOCAL
from mesh.core.writes import (
    AddToSet,
    Append,
    ClaimTask,
    Create,
    FinishTask,
    Increment,
    Move,
    RemoveFromSet,
    SetRegister,
    Write,
)
from mesh.replica.pruning.choice import is_task
from mesh.replica.state.texts import pointer_to
from mesh.worknode.lifecycle import gates
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.redaction import REDACTIONS, redacted_entries
from mesh.worknode.syntax.text import from_json
from simulations.checkers.stale_claims import is_catching_up

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: The field into which secrets are pasted.
PASTED: Final = "pasted"
#: Keys of tasks and folders. They are few, so that hosts repeat them.
_KEYS: Final = 12
_FOLDERS: Final = 3


def items_of(host: Host) -> list[WorknodeId]:
    store = host.running.replica.store
    return sorted(filter(store.exists, store.origins))


@define(eq=False)
class Work:
    """Draws requests on the items that one host sees, which others may have pruned."""

    world: World
    random: Random
    _count: int = 0

    def write(self, host: Host) -> None:
        """Make one random request."""
        weights: dict[Callable[[Host, WorknodeId], None], int] = {
            self._create: 5,
            self._import: 3,
            self._subtask: 2,
            self.run_task: 14,
            self._comment: 3,
            self._report: 2,
            self._label: 2,
            self._move: 3,
            self._depend: 1,
            self._set_status: 3,
            self._paste: 2,
        }
        if host.number == 0:
            weights |= {self._gate: 2, self._redact: 5}
        self._count += 1
        (request,) = self.random.choices(list(weights), list(weights.values()))
        if items := items_of(host):
            request(host, self.random.choice(items))
        else:
            self._import(host, host.running.replica.store.root)

    def _new(self, parent: WorknodeId, kind: str) -> Create:
        return Create(parent, kind, nonce=self.random.randbytes(16))

    def _create(self, host: Host, item: WorknodeId) -> None:
        store = host.running.replica.store
        parent = store.root if is_task(store, item) else item
        kinds = self.random.choices(("task", "project"), (6, 1), k=self.random.randint(1, 3))
        self.world.submit(host, *(self._new(parent, kind) for kind in kinds))

    def _import(self, host: Host, _item: WorknodeId) -> None:
        store = host.running.replica.store
        name = b"folder %d" % self.random.randrange(_FOLDERS)
        folder = worknode_id(store.root, CLASS_SHARED, name)
        writes: list[Write] = [] if store.exists(folder) else [Create(store.root, "project", name)]
        for number in self.random.sample(range(_KEYS), 2):
            key = b"row %d" % number
            task = worknode_id(folder, CLASS_SHARED, key)
            writes += [Create(folder, "task", key), SetRegister(task, NS_PLAIN, "title", "a row")]
        self.world.submit(host, *writes)

    def _subtask(self, host: Host, item: WorknodeId) -> None:
        self.world.submit(host, self._new(item, "subtask"))

    def run_task(self, host: Host, _item: WorknodeId | None = None) -> None:
        """Claim a free task, and finish it a little later."""
        engine = host.running
        store = host.running.replica.store
        if is_catching_up(host) or engine.machines.prunings.holds_claims():
            return
        states = {it: store.task_state(it) for it in items_of(host) if is_task(store, it)}
        if free := [it for it, state in states.items() if not (state.holder or state.is_ended)]:
            task = self.random.choice(free)
            attempt = states[task].highest_attempt + 1
            self.world.submit(host, ClaimTask(task, 0))
            result = FinishTask(task, ok=self.random.random() < 0.9)
            report = {"attempt": attempt, "input_tokens": 1_000 + self._count}
            usage = Append(task, NS_WORK, "_usage", from_json(report))
            took_us = self.random.randrange(2_000_000)
            self.world.after(took_us, self.world.submit, host, usage, result)

    def _comment(self, host: Host, item: WorknodeId) -> None:
        self.world.submit(host, Append(item, NS_COMMENT, "comments", f"comment {self._count}"))

    def _report(self, host: Host, item: WorknodeId) -> None:
        seen = SetRegister(host.running.replica.store.root, NS_PLAIN, "seen", self._count)
        writes = [Increment(item, NS_WORK, "spent", 1)]
        # A revocation cannot restore a value that was dropped, and the first two are never revoked.
        self.world.submit(host, *writes, *([seen] if host.number < 2 else []), level=LOCAL)

    def _label(self, host: Host, item: WorknodeId) -> None:
        change = AddToSet if self.random.random() < 0.6 else RemoveFromSet
        title = SetRegister(item, NS_PLAIN, "title", f"title {self._count}")
        self.world.submit(host, change(item, NS_PLAIN, "labels", "urgent"), title)

    def _move(self, host: Host, item: WorknodeId) -> None:
        store = host.running.replica.store
        archived = sorted(store.tree.family(TRASH))
        moves = [Move(item, TRASH), Move(item, self.random.choice(items_of(host)))]
        moves += [Move(self.random.choice(archived), store.root)] if archived else []
        self.world.submit(host, self.random.choice(moves))

    def _depend(self, host: Host, item: WorknodeId) -> None:
        needed = TAG_NODE, self.random.choice(items_of(host))
        self.world.submit(host, AddToSet(item, NS_PLAIN, "depends_on", needed))

    def _set_status(self, host: Host, item: WorknodeId) -> None:
        store = host.running.replica.store
        if is_task(store, item):
            status = "pending" if store.task_state(item).is_ended else "cancelled"
            self.world.submit(host, SetRegister(item, *STATUS, status))

    def _paste(self, host: Host, item: WorknodeId) -> None:
        secret = f"password-{self._count:06}"
        comment = Append(item, NS_COMMENT, "comments", f"try {secret}")
        self.world.submit(host, SetRegister(item, NS_PLAIN, PASTED, secret), comment)

    def _gate(self, keeper: Host, item: WorknodeId) -> None:
        parent = keeper.running.replica.store.origins[item].parent
        on = item if parent == keeper.running.replica.store.root else parent
        rules = from_json({"human": True, "enforced": True})
        self.world.submit(keeper, SetRegister(on, NS_PLAN, f"{gates.PREFIX}{self._count}", rules))

    def _redact(self, keeper: Host, _item: WorknodeId) -> None:
        entries = keeper.running.replica.entry_store
        store = entries.store
        writes = []
        done = set(redacted_entries(store))
        for entry in (it.entry for it in keeper.disk.store.entries() if it.entry.id not in done):
            for op in filter(None, self.world.decoder.operations(entry)):
                if isinstance(op.payload, Register) and op.payload.name == PASTED and not op.age:
                    pointer = pointer_to(entries, entry, str(op.payload.value))
                    writes += [AddToSet(store.root, *REDACTIONS[:2], pointer)] if pointer else []
        if writes:
            self.world.submit(keeper, *writes)
