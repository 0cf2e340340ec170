"""
Invariants of task state under any mix of claims, results, failures and partitions.

`TaskViews` takes a snapshot of each task that a commit changed on a host, and each checker applies
one rule to it, using both the task's operations (*steps*) and the state replayed from them. The
`read your writes` checker verifies that a manually set status is visible immediately.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, evolve, field, frozen

from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_CLAIM, OP_RELEASE, OP_RESULT
from crdt.cells import dot, dot_entry
from mesh.worknode.state import task_state as rules
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import Step, TaskState
from simulations.checkers.acknowledgements import Acknowledgements
from simulations.checkers.checker import Checker
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from simulations.host import Host
    from simulations.world import World

#: A timestamp later than any real one.
_LAST_HLC: Final = 2**62


@frozen
class TaskView:
    """One host's view of a task's steps and state, keyed by global ids so that views compare."""

    steps: Mapping[bytes, Step]
    cites: Mapping[bytes, frozenset[bytes]]
    authors: Mapping[bytes, NodeKey]
    status: str
    holder: bytes
    result: bytes
    alternates: frozenset[bytes]
    outcomes: frozenset[tuple[bytes, str]]

    def with_code(self, code: int) -> list[bytes]:
        return [name for name, step in self.steps.items() if step.code == code]

    def successes(self) -> set[bytes]:
        """Return the ids of the successful results."""
        return {name for name in self.with_code(OP_RESULT) if rules.is_ok(self.steps[name])}

    def open_claims(self) -> list[bytes]:
        """Return the ids of the claims on this task that have neither a release nor a result."""
        ended = {(self.authors[n], self.steps[n].attempt) for n in self.with_code(OP_RESULT)}
        released = {
            (self.authors[n], cited) for n in self.with_code(OP_RELEASE) for cited in self.cites[n]
        }
        return [
            name
            for name in self.with_code(OP_CLAIM)
            if (self.authors[name], self.steps[name].attempt) not in ended
            and (self.authors[name], name) not in released
        ]


def view_task(host: Host, node: WorknodeId) -> TaskView | None:
    """Take a snapshot of a task on *host*; None if it has no claim, result or status operation."""
    store = host.running.replica.store
    record = store.worknodes.get(node)
    if record is None or not record.steps:
        return None
    global_id = store.dot_id
    state = store.task_state(node)

    def name_of(step: Step | None) -> bytes:
        return b"" if step is None else global_id(step.at)

    steps = {global_id(step.at): step for step in record.steps}
    return TaskView(
        steps=steps,
        cites={
            at: frozenset(c if isinstance(c, bytes) else global_id(c) for c in step.cites)
            for at, step in steps.items()
        },
        authors={at: store.order(dot_entry(step.at))[0] for at, step in steps.items()},
        status=state.status,
        holder=name_of(state.holder),
        result=name_of(state.result),
        alternates=frozenset(map(name_of, state.alternates)),
        outcomes=frozenset((global_id(at), outcome) for at, outcome in state.outcomes.items()),
    )


Listener = Callable[["Host", WorknodeId, TaskView | None, TaskView], None]


@define(eq=False)
class TaskViews(Watcher):
    """Passes snapshots of a task, before and after, to listeners whenever it changes on a host."""

    world: World
    listeners: list[Listener] = field(factory=list)
    views: dict[int, dict[WorknodeId, TaskView]] = field(factory=dict)
    _changed: dict[int, set[WorknodeId]] = field(factory=dict)

    @classmethod
    def of(cls, world: World) -> TaskViews:
        """Return the world's single instance."""
        for watcher in world.watch.watchers:
            if isinstance(watcher, cls):
                return watcher
        instance = cls(world)
        world.watch.add(instance)
        return instance

    def started(self, host: Host) -> None:
        if self.world.beat_ms:  # Without heartbeats, there are no claims.
            store = host.running.replica.store
            self.views[host.number] = {}
            self._changed[host.number] = store.follow()
            self._changed[host.number].update(store.worknodes)

    def reloaded(self, host: Host) -> None:
        self.started(host)

    def committed(self, host: Host, effects: Sequence[Effect]) -> None:
        changed = self._changed.get(host.number)
        if not changed or not host.is_honest:
            return
        views = self.views[host.number]
        for node in sorted(changed):
            now = view_task(host, node)
            before = views.get(node)
            if now is not None and now != before:
                views[node] = now
                for listener in self.listeners:
                    listener(host, node, before, now)
        changed.clear()


@define(eq=False)
class _TaskChecker(Checker):
    """An invariant of a host's view of a task."""

    def __attrs_post_init__(self) -> None:
        TaskViews.of(self.world).listeners.append(self.check)

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        raise NotImplementedError


@define(eq=False)
class SameState(_TaskChecker):
    """
    Checks that hosts with the same operations on a task derive the same state for it.

    If all those operations set the status manually, the derived status must equal the stored field.
    """

    NAME: ClassVar[str] = "one course"

    _seen: dict[tuple[WorknodeId, frozenset[bytes]], TaskView] = field(factory=dict)

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        actual = (now.status, now.holder, now.result, now.alternates, now.outcomes)
        other = self._seen.setdefault((node, frozenset(now.steps)), now)
        expected = (other.status, other.holder, other.result, other.alternates, other.outcomes)
        what = (
            f"task {node.hex()[:8]} has the status and holder {actual[:2]}, but the same "
            f"operations gave a different state elsewhere: {expected[:2]}"
        )
        self.require(host, what, that=actual == expected)
        if all(rules.is_status_change(step) for step in now.steps.values()):
            shown = host.running.replica.store.value(node, *STATUS)
            what = f"task {node.hex()[:8]} is {now.status}, but its status field is {shown!r}"
            self.require(host, what, that=now.status == (shown or "pending"))


@define(eq=False)
class Reopened(_TaskChecker):
    """
    Checks that a completed task is reopened only by someone who knew that it was completed.

    The operation that changes the status must cite the id of one that reported the task's success,
    so a concurrent status change cannot undo finished work.
    """

    NAME: ClassVar[str] = "reopened knowingly"

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        # Steps can disappear after a fork or a revocation.
        if before is None or not before.result or not before.steps.keys() <= now.steps.keys():
            return
        added = now.steps.keys() - before.steps.keys()
        done = now.successes()
        # A reopening takes effect once both it and the result that it cites have arrived.
        cites_result = any(
            rules.is_status_change(step)
            and now.cites[global_id] & (done if global_id in added else done & added)
            for global_id, step in now.steps.items()
        )
        what = f"completed task {node.hex()[:8]} became {now.status} without being reopened"
        self.require(host, what, that=bool(now.result) or cites_result)


@define(eq=False)
class NoStaleCompletion(_TaskChecker):
    """Checks that work claimed before a task was reopened does not complete the task afterwards."""

    NAME: ClassVar[str] = "new work"

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        if not now.result:
            return
        store = host.running.replica.store
        state = store.task_state(node)
        result = now.steps[now.result]
        claim = state.claims[now.authors[now.result], result.attempt]
        reopened = [
            now.steps[global_id] for global_id, outcome in now.outcomes if outcome == rules.REOPENED
        ]
        is_new = all(
            rules.sort_key(reopening, store.order) < rules.sort_key(claim, store.order)
            for reopening in reopened
        )
        self.require(
            host,
            f"task {node.hex()[:8]} was completed by work claimed before it was reopened",
            that=is_new,
        )


@define(eq=False)
class ResultsKept(_TaskChecker):
    """
    Checks that no successful result is discarded when several agents finish the same task.

    That can happen after a partition or a reopening. At most one result completes the task, and the
    others must be kept as alternates. Only results without a matching claim are exempt.
    """

    NAME: ClassVar[str] = "results kept"

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        refused = {global_id for global_id, outcome in now.outcomes if outcome == rules.REFUSED}
        kept = now.alternates | {now.result} - {b""}
        self.require(
            host,
            f"a successful result of task {node.hex()[:8]} was discarded",
            that=kept == now.successes() - refused,
        )


@define(eq=False)
class Claimable(_TaskChecker):
    """
    Checks that no unfinished task is stuck: a claim with the next attempt number always wins it.

    Such a claim displaces any current holder at once, as in a takeover after an expired lease. The
    check applies one to a copy of the task's state.
    """

    NAME: ClassVar[str] = "claimable"

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        state = host.running.replica.store.task_state(node)
        if state.is_ended:
            return
        # Attribute it to the first entry; the author does not matter.
        claim = Step(_LAST_HLC, dot(1, 0), OP_CLAIM, b"", state.highest_attempt + 1, 0, ())
        trial: TaskState = evolve(
            state, claims=dict(state.claims), outcomes=dict(state.outcomes), alternates=[]
        )
        trial.apply(claim)
        self.require(
            host,
            f"a new claim cannot acquire the unfinished task {node.hex()[:8]}",
            that=trial.holder is claim,
        )


@define(eq=False)
class FencingTokens(_TaskChecker):
    """Checks that the current claim on a task has a greater fencing token than all others."""

    NAME: ClassVar[str] = "tokens"

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        store = host.running.replica.store
        state = store.task_state(node)
        if state.holder is None:
            return
        token = rules.token_of(state.holder, store.order)
        others = [
            rules.token_of(claim, store.order)
            for claim in state.claims.values()
            if claim is not state.holder
        ]
        what = (
            f"the holder of task {node.hex()[:8]} does not have the single greatest fencing token"
        )
        self.require(host, what, that=token > max(others, default=""))


@define(eq=False)
class LostClaimsStayLost(_TaskChecker):
    """
    Checks that a task claim never becomes valid again once its own node has seen it end.

    At the end of the run, only the holder of a task may still have an open claim on it.
    """

    NAME: ClassVar[str] = "told to stop"

    #: By host: its own claims that had ended after some commit.
    _ended: dict[int, set[bytes]] = field(factory=dict)

    def check(self, host: Host, node: WorknodeId, before: TaskView | None, now: TaskView) -> None:
        if host.running.replica.writer.blocked:
            return  # Its log is still being recovered.
        ended = self._ended.setdefault(host.number, set())
        what = f"a lost claim on task {node.hex()[:8]} became valid again"
        self.require(host, what, that=now.holder not in ended)
        own = (n for n in now.with_code(OP_CLAIM) if now.authors[n] == host.signer.public)
        ended.update(global_id for global_id in own if global_id != now.holder)

    def disk_replaced(self, host: Host, *, lost_data: bool = True) -> None:
        # What it reported to its agents may have been lost with its disk.
        self._ended.pop(host.number, None)

    def quiesced(self) -> None:
        restored = Acknowledgements.of(self.world).restored
        writable = {
            host.signer.public
            for host in self.world.honest
            if not host.running.replica.writer.write_barrier() and host.number not in restored
        }
        for host in self.world.honest:
            for node, view in TaskViews.of(self.world).views.get(host.number, {}).items():
                open_claims = [
                    name for name in view.open_claims() if view.authors[name] in writable
                ]
                what = f"task {node.hex()[:8]} has an unreleased claim that is not its holder's"
                self.require(host, what, that={*open_claims} <= {view.holder})


CLASSES: Final = (
    SameState,
    Reopened,
    NoStaleCompletion,
    ResultsKept,
    Claimable,
    FencingTokens,
    LostClaimsStayLost,
)
