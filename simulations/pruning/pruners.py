"""
Runs each host's rewrites in virtual time, as `mesh.node.pruning` does on a real node.

A rewrite takes up to seconds, so that writes, faults and crashes fall inside it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, Final

from attrs import define, evolve, field

from capability.ids import CLASS_SHARED, TRASH
from capability.pruning import Pruning
from crdt.hlc import milliseconds
from mesh.core.errors import MeshError, StorageError
from mesh.core.inputs import FetchKept, Seal, Swapped, Wanted
from mesh.replica.pruning.choice import Choice, Floors, is_task, prunable
from mesh.replica.pruning.compose import Composed, compose
from mesh.replica.pruning.exchange import Attempt
from mesh.replica.pruning.policy import select
from mesh.replica.pruning.rewrite import Rewrite, fetch_manifest, require_keeper, sign
from mesh.storage.memory import MemoryStore
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.state.record import STUB
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.syntax.redaction import secrets_of
from simulations.faults.sampling import log_uniform
from simulations.host import RESTART_US, Host
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Effect, Reply
    from mesh.core.inputs import Input
    from simulations.world import World

#: The keeper's choice for a horizon, in steps.
type Policy = Callable[[Host, int], Generator[None, None, Choice]]
type _Steps = Generator[Wanted | None, Any]

#: How long finished work stays.
PERIOD_MS: Final = 4_000
_SLICE_STEPS: Final = 40
#: The least and the greatest pause between a rewrite's slices, in µs.
_PAUSE_US: Final = (2_000, 200_000)
#: The chances of a crash after each slice, and between the rename and the reload.
_SLICE_CRASHES: Final = 0.005
_RENAME_CRASHES: Final = 0.1
#: The share of prunable items that `hasty` keeps, so that there is finished work to compare.
_SPARED: Final = 0.25


def hasty(keeper: Host, horizon_ms: int) -> Generator[None, None, Choice]:
    """Choose most of what has ended or is archived. The protocol must hold under any policy."""
    replica = keeper.running.replica
    store = replica.store
    floors = Floors.of(replica.entry_store)
    candidates = []
    for node in sorted(store.origins):
        if (creation := store.creation(node)) is None:
            continue
        record = store.worknodes[node]
        has_ended = creation[1].kind == STUB or status_of(record, store.task_state(node)) in ENDED
        is_over = has_ended or store.tree.is_ancestor(TRASH, node)
        is_old = milliseconds(record.updated[0]) < horizon_ms
        if is_over and is_old and keeper.world.random.random() >= _SPARED:
            candidates.append(node)
    keyed = {it for it in candidates if store.origins[it].key_class == CLASS_SHARED}
    tasks = {it for it in keyed if is_task(store, it)}
    gone = yield from prunable(replica.entry_store, floors, candidates)
    return Choice(floors, horizon_ms, gone, gone & tasks, {store.root})


def either(keeper: Host, horizon_ms: int) -> Generator[None, None, Choice]:
    """Choose by the real policy or by `hasty`, and erase what has been redacted."""
    replica = keeper.running.replica
    if keeper.world.random.random() < 0.5:
        choice = yield from hasty(keeper, horizon_ms)
    else:
        choice = (yield from select(replica, horizon_ms)).choice
    return evolve(choice, secrets=tuple(secrets_of(replica)))


@define(eq=False)
class _Job:
    """One host's work on one pruning."""

    host: Host
    steps: _Steps
    pause_us: int
    #: The number of the `FetchKept` in flight.
    request: int | None = None


@define(eq=False)
class Pruners(Watcher):
    """Makes every host follow the orders that it is offered, and the keeper issue them."""

    world: World
    policy: Policy = either
    may_crash: bool = False
    _random: Random = field(init=False)
    _jobs: dict[Host, _Job] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self._random = Random(self.world.seed ^ 0x9121E)

    @property
    def is_idle(self) -> bool:
        return not any(host.is_honest for host in self._jobs)

    def issue(self, keeper: Host) -> None:
        """Begin a pruning, unless the keeper is down or already at one."""
        if keeper.is_up and keeper not in self._jobs:
            self._begin(keeper, self._issue(keeper))

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        del inputs, effects
        if host in self._jobs:
            return
        attempt = host.running.machines.prunings.attempt()
        if attempt is not None and host.now.mono_ms >= attempt.retry_ms:
            self._begin(host, self._follow(host, attempt))

    def started(self, host: Host) -> None:
        if self._jobs.pop(host, None):
            self.world.watch.fault_injected("crash_in_rewrite")

    def answered(self, host: Host, reply: Reply) -> None:
        job = self._jobs.get(host)
        if job is not None and job.request == reply.request:
            self.world.after(0, self._slice, job, reply.value, reply.error)

    def _begin(self, host: Host, steps: _Steps) -> None:
        job = self._jobs[host] = _Job(host, steps, round(log_uniform(self._random, *_PAUSE_US)))
        self.world.after(0, self._slice, job, None, None)

    def _slice(self, job: _Job, answer: object, error: MeshError | None) -> None:
        host = job.host
        if self._jobs.get(host) is not job or not host.is_up:
            return
        if host.is_committing or host.is_paused:
            self.world.after(job.pause_us, self._slice, job, answer, error)
            return
        try:
            wanted = job.steps.send(answer) if error is None else job.steps.throw(error)
            for _ in range(_SLICE_STEPS):
                wanted = wanted or next(job.steps)
        except StopIteration:
            self._jobs.pop(host, None)
            return
        if self._crashes(host, _SLICE_CRASHES):
            return
        if wanted is None:
            self.world.after(job.pause_us, self._slice, job, None, None)
        else:
            job.request = host.next_request()
            host.put(FetchKept(job.request, wanted))

    def _crashes(self, host: Host, chance: float) -> bool:
        if self.may_crash and self._random.random() < chance:
            host.die()
            self.world.after(RESTART_US, host.restart, host.incarnation)
        return not host.is_up

    def _issue(self, keeper: Host) -> _Steps:
        replica = keeper.running.replica
        try:
            require_keeper(replica)
            choice = yield from self.policy(keeper, keeper.now.wall_ms - PERIOD_MS)
            composed = yield from compose(replica.entry_store, choice)
            yield from self._prune(keeper, sign(replica, composed, keeper.now), composed)
        except MeshError as error:
            self.world.watch.pruning_failed(keeper, error)

    def _follow(self, host: Host, attempt: Attempt) -> _Steps:
        try:
            if attempt.pruning is None:
                attempt.pruning = yield from fetch_manifest(attempt.order)
            yield from self._prune(host, attempt.pruning, None)
        except MeshError as error:
            if host.running.machines.prunings.attempt() not in (attempt, None):
                return  # It follows the later order instead.
            attempt.fail(error, host.now)
            self.world.watch.pruning_failed(host, error)

    def _prune(self, host: Host, pruning: Pruning, composed: Composed | None) -> _Steps:
        target = MemoryStore()
        store = host.disk.store
        watch = self.world.watch
        assert isinstance(store, MemoryStore)
        rewrite = Rewrite(host.running.replica, pruning, target, lambda: host.now, composed)
        yield from rewrite.steps()
        if rewrite.secrets():
            host.put(Seal(host.next_request()))
        # A real node syncs the new file now, while more entries arrive.
        for _ in range(_SLICE_STEPS + 1):
            yield None
        if host.disk.is_full:
            watch.fault_injected("disk_full")
            raise StorageError("cannot write the new database: the simulated disk is full")
        metadata = rewrite.finish()
        watch.swapping(host, rewrite)
        store.replace_log_with(target)
        store.commit(metadata)
        if self._crashes(host, _RENAME_CRASHES):
            watch.fault_injected("crash_after_rename")
        else:
            host.reload(Swapped(tuple(sorted(rewrite.changed))))
