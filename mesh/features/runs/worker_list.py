"""The list of every machine's workers and Python loops, for `mesh agents --workers`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, cached_property
from typing import Final, Literal, TypedDict

from capability.ids import NodeKey, WorknodeId, session_id
from crdt.hlc import milliseconds
from mesh.core.sessions import Process
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import agent_of, process_of
from mesh.features.runs.groups import name_of_group, swarm_in
from mesh.features.runs.own_workers import WorkerState, own_workers, state_of
from mesh.features.runs.paused_workers import WorkerId, pause_reasons, reason_of, worker_names
from mesh.features.runs.published_workers import FIELD, ListedWorker, listed, published_by
from mesh.features.runs.takers import stopped_machines
from mesh.operations.args import WorkerListArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import is_within
from mesh.replica.rights import may_read
from mesh.swarm.regions import still_idle
from mesh.worknode.lookup.names import WorknodeRef, path_of, reference
from mesh.worknode.syntax.text import id_text, iso
from mesh.worknode.system.node_profile import has_left

#: How long the workers of a machine that does not respond are listed. It may never come back.
AWAY_S_MAX: Final = 3_600
#: The runs that are listed for one worker, which are its oldest.
RUNS_MAX: Final = 20


class RunView(TypedDict):
    """A task that a worker holds. `step` is None outside a step, or if it is unknown here."""

    task: WorknodeRef
    since: str
    step: str | None
    step_since: str | None


class WorkerView(TypedDict):
    """
    A `mesh work` process, or a Python loop.

    Attributes:
        name: The process id, and for a loop also its number. If another worker of the machine has
            the same name, `@` and the process's start time follow.
        swarm: The path of the item below which it takes tasks, and `under` that item's id.
        skills: None if it takes tasks with any skills.
        jobs: None for `work()`, where the program decides how many tasks run at once.
        reason: Why it has paused.
        paused_groups: The first tenants, swarms or handlers whose tasks it has paused.
    """

    name: str
    node: str
    node_id: str
    kind: Literal["serve", "work()", "mesh work"]
    swarm: str
    under: str
    skills: list[str] | None
    state: WorkerState
    reason: str | None
    paused_groups: list[str]
    jobs: int | None
    busy: int
    version: str | None
    runs: list[RunView]


async def listing(context: Context, args: WorkerListArgs) -> list[WorkerView]:
    await refresh_backlog(context.node, TimeSlices(context.node))
    return all_workers(context, context.subtree(args["under"]))


def all_workers(context: Context, root: WorknodeId) -> list[WorkerView]:
    """Return the workers that may take tasks below *root*. Cost: O(workers + their claims)."""
    tenant = context.node.tasks.containers.tenant_of(root)
    return [machine.view(worker, tenant) for machine, worker in workers_for(context, root)]


def workers_for(context: Context, root: WorknodeId) -> Iterator[tuple[Machine, ListedWorker]]:
    """Yield the workers for *root*, with their machines. A token sees none above its subtree."""
    store = context.node.replica.store
    for machine in _machines(context):
        for worker in machine.workers():
            subtree = worker.subtree
            overlaps = is_within(store, subtree, root) or is_within(store, root, subtree)
            if overlaps and context.can_see(subtree):
                yield machine, worker


def running_steps(context: Context) -> dict[str, str]:
    """Return the names of all running steps that this node knows of, by the ids of their tasks."""
    workers = (worker for machine in _machines(context) for worker in machine.workers())
    return {step.task: step.name for worker in workers for step in worker.status.steps}


def _machines(context: Context) -> Iterator[Machine]:
    node = context.node
    now = node.now()
    stopped = stopped_machines(node)
    for author in publishers(node, FIELD):
        is_away = author in stopped or is_unresponsive(context, author)
        silent_s = node.beats.last_heard_s(author, now)
        if silent_s is None:
            silent_s = (now.mono_ms - node.began_ms) / 1_000
        is_gone = (is_away and silent_s > AWAY_S_MAX) or has_left(node.replica.store, author)
        if author == node.node_key or not is_gone:
            yield Machine(context, author, is_away=is_away)


class Machine:
    """Describes the workers of one member. It caches what it reads, so make one for each call."""

    def __init__(self, context: Context, author: NodeKey, *, is_away: bool) -> None:
        self._context = context
        self._node = context.node
        self._author = author
        self._is_own = author == context.node.node_key
        self.is_away = is_away

    def workers(self) -> Iterator[ListedWorker]:
        return iter(self._workers)

    @cached_property
    def _workers(self) -> list[ListedWorker]:
        if self._is_own:
            return list(listed(self._node, own_workers(self._node)))
        return list(published_by(self._node, self._author))

    @cached_property
    def _names(self) -> dict[WorkerId, str]:
        return worker_names([(worker.process, worker.number) for worker in self._workers])

    def _pause_reason(self, worker: ListedWorker) -> str | None:
        return reason_of((worker.process, worker.number), self._pauses)

    def view(self, worker: ListedWorker, tenant: WorknodeId | None = None) -> WorkerView:
        """Describe a worker. For a *tenant*, leave out the other customers' tasks and errors."""
        context = self._context
        replica = self._node.replica
        status = worker.status
        name = self._names[worker.process, worker.number]
        claims = self._claims_of(worker)
        # A frozen worker's status lacks the tasks that it was given as it froze.
        is_current = self._is_own and not worker.is_frozen
        busy = status.busy if is_current else min(len(claims), status.jobs or len(claims))
        reason = self._pause_reason(worker)
        shown = tenant or replica.store.root
        runs = [claim for claim in claims if is_within(replica.store, claim[1], shown)]
        state = state_of(is_frozen=worker.is_frozen, is_paused=bool(reason), busy=busy)
        return {
            "name": name,
            "node": context.labels()(self._author) or self._author.hex()[:8],
            "node_id": self._author.hex(),
            "kind": _kind(worker),
            "swarm": path_of(replica, worker.subtree),
            "under": id_text(worker.subtree),
            "skills": None if status.skills is None else [*filter(None, status.skills.split(","))],
            "state": "away" if self.is_away else state,
            # The reason may quote the error of any task, so it needs a view of the whole tree.
            "reason": reason if context.can_see(replica.store.root) and not tenant else None,
            "paused_groups": self._paused_groups(worker, shown),
            "jobs": status.jobs,
            "busy": busy,
            "version": status.version,
            "runs": [self._run(worker, *claim) for claim in runs[:RUNS_MAX]],
        }

    def _paused_groups(self, worker: ListedWorker, root: WorknodeId) -> list[str]:
        store = self._node.replica.store
        swarms = ((key, swarm_in(key)) for key in worker.status.paused_groups)
        inside = ((key, it) for key, it in swarms if it and is_within(store, it, root))
        visible = (key for key, swarm in inside if self._context.can_see(swarm))
        return sorted(filter(None, (name_of_group(self._node, key) for key in visible)))

    def free_jobs(self, worker: ListedWorker) -> int:
        """Return how many more tasks another machine's worker takes now. `work()` counts as one."""
        if worker.is_frozen or self._pause_reason(worker):
            return 0
        free = max(0, (worker.status.jobs or 1) - len(self._claims_of(worker)))
        node = self._node
        if may_read(node.replica, node.node_key, worker.subtree, node.now().wall_ms):
            return free
        # The worker may be busy with tasks that this node cannot see.
        beat = node.beats.last_beat(self._author)
        return free if beat and still_idle(beat, node.tasks) else 0

    def _run(self, worker: ListedWorker, claimed_ms: int, task: WorknodeId) -> RunView:
        task_text = id_text(task)
        step = next((it for it in worker.status.steps if it.task == task_text), None)
        return {
            "task": reference(self._node.replica, task),
            "since": iso(claimed_ms),
            "step": step.name if step else None,
            "step_since": iso(step.since_ms) if step else None,
        }

    def _claims_of(self, worker: ListedWorker) -> list[tuple[int, WorknodeId]]:
        """Return the tasks that *worker* holds, each with the time of its claim, oldest first."""
        named = worker.status.session
        claims = self._claims.get(session_id(named) if named else worker.process, [])
        store = self._node.replica.store
        is_unseen = store.author in store.scopes.restricted and not self._is_own
        if is_unseen and len(self._workers) == 1:
            # A restricted member lacks the records that tie a claim to a process.
            claims = claims or self._claims.get(None, [])
        return sorted(claim for claim in claims if is_within(store, claim[1], worker.subtree))

    @cached_property
    def _claims(self) -> dict[bytes | Process | None, list[tuple[int, WorknodeId]]]:
        """The machine's claims, listed under their session and under its process."""
        replica = self._node.replica
        process = cache(lambda key: process_of(replica, agent_of(replica, self._author, key)))
        claims: dict[bytes | Process | None, list[tuple[int, WorknodeId]]] = {}
        for task, claim in self._node.tasks.claims_of(self._author).items():
            for holder in (claim.session, process(claim.session)):
                claims.setdefault(holder, []).append((milliseconds(claim.hlc), task))
        return claims

    @cached_property
    def _pauses(self) -> dict[str, str]:
        return pause_reasons(self._node, self._author)


def _kind(worker: ListedWorker) -> Literal["serve", "work()", "mesh work"]:
    if worker.number is None:
        return "mesh work"
    return "work()" if worker.status.jobs is None else "serve"
