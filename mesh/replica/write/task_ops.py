"""
Validation and encoding of a local session's task operations: claim, release and finish.

The outcome depends on who currently holds the task, so it is checked here, where writes are
serialized, rather than in a handler.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from capability import ops
from capability.ids import NodeKey, WorknodeId
from capability.ops import Op, WireDot
from capability.permissions import APPROVE
from crdt.cells import Dot, dot_entry
from crdt.classes import define, field
from crdt.codec import INT_MAX
from mesh.core.errors import Conflict, Denied, Precondition, UsageError
from mesh.core.writes import ClaimTask, FinishTask, ReleaseTask, SetRegister, TaskWrite
from mesh.worknode.resumption.pruned import is_stub, pruned_error
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.state.task_state import COMPLETED, LOST, Step, TaskState

#: Converts local dots to their wire form, ascending.
Citer = Callable[[Sequence[Dot]], tuple[WireDot, ...]]

#: The reasons for a claim's end after which its work may still be delivered.
_LATE: Final = frozenset({LOST, "taken over", "released", "freed", COMPLETED})


@define
class TaskOpPlanner:
    """
    Validates a request's claims, releases and results, and converts them to operations.

    *session* is the session's id; empty for the node itself.
    """

    store: Store
    author: NodeKey
    session: bytes
    #: Attempts that this request claims, which its later writes may finish.
    claimed: dict[WorknodeId, int] = field(factory=dict)
    #: Claims and results that its status writes undo.
    undone: set[Dot] = field(factory=set)
    #: Whether a status write targets a task that has been claimed. Such a task's status comes from
    #: its claim history, which ignores buffered writes.
    is_on_claimed: bool = False
    #: Whether it takes a task from another node, which needs APPROVE.
    overrides: bool = False

    def undoes(self, n: int) -> bool:
        """Whether a status write in this request undoes a claim or result in entry *n*."""
        return any(dot_entry(at) == n for at in self.undone)

    def check(self, write: TaskWrite) -> None:
        """
        Validate a claim, release or result against the task's state, without writing it.

        Raises:
            Conflict: Another agent has claimed the task, or this one lacks the claim that it needs.
            Precondition: The task has ended.
            UsageError: The lease is out of range.
        """
        task_state = self.store.task_state(write.node)
        match write:
            case ClaimTask(node=node, lease_ms=lease_ms, over=over):
                if not 0 <= lease_ms <= INT_MAX:
                    raise UsageError(f"a lease of {lease_ms} ms is out of range")
                if is_stub(self.store, node):
                    raise pruned_error(self.store, node)
                if task_state.is_ended:
                    raise Precondition(
                        f"the task is {task_state.status}, so it cannot be claimed",
                        hint="list the available tasks: mesh ready",
                    )
                holder = task_state.holder
                if holder is not None and holder.at != over and not self.is_own(holder):
                    raise Conflict(
                        "another agent has claimed the task",
                        hint="list the available tasks: mesh ready",
                    )
                self.claimed[node] = write.attempt or task_state.highest_attempt + 1
            case ReleaseTask(by_right=by_right):
                holder = task_state.holder
                if holder is None or not (by_right or self.is_own(holder)):
                    raise Conflict("this session has no current claim on the task")
                self.overrides |= self.store.order(dot_entry(holder.at))[0] != self.author
            case FinishTask(node=node, ok=ok):
                if self._attempt(task_state, node, ok=ok) is None:
                    raise Conflict("this session has not claimed the task")

    def check_permission(self, perms: int) -> None:
        """Raise Denied if the request releases another node's claim and *perms* lacks APPROVE."""
        if self.overrides and not perms & APPROVE:
            raise Denied(
                "releasing another agent's task needs the permission APPROVE, which this node "
                "does not have for it",
                hint="ask a member with that permission to release it",
            )

    def is_own(self, claim: Step) -> bool:
        """Whether this session made *claim*."""
        author = self.store.order(dot_entry(claim.at))[0]
        return author == self.author and claim.session == self.session

    def _attempt(self, task_state: TaskState, node: WorknodeId, *, ok: bool) -> int | None:
        """
        Return the number of the task attempt that this session's result belongs to, or None.

        That is its current claim or, for a success, its latest ended claim that has no result yet.
        """
        if task_state.holder is not None and self.is_own(task_state.holder):
            return task_state.holder.attempt
        if node in self.claimed:
            return self.claimed[node]
        if not ok:
            return None
        own = (claim for claim in task_state.claims.values() if self.is_own(claim))
        late = (claim.attempt for claim in own if task_state.outcomes[claim.at] in _LATE)
        # Claims that were made during a partition share their attempt number.
        done = {
            result.attempt
            for result in (*task_state.alternates, task_state.result)
            if result and self.store.order(dot_entry(result.at))[0] == self.author
        }
        return max((attempt for attempt in late if attempt not in done), default=None)

    def operation(self, write: TaskWrite, cite: Citer) -> Op | None:
        """Convert a validated task claim, release or result to an operation; None for a no-op."""
        task_state = self.store.task_state(write.node)
        node = write.node
        holder = task_state.holder
        match write:
            case ClaimTask(lease_ms=lease_ms):
                if holder is not None and self.is_own(holder):
                    return None
                return Op(
                    ops.OP_CLAIM,
                    0,
                    node,
                    (),
                    ops.Claim(write.attempt or task_state.highest_attempt + 1, lease_ms),
                )
            case ReleaseTask():
                if holder is None:  # A LOCAL status write that was just sealed has ended the claim.
                    return None
                return Op(ops.OP_RELEASE, 0, node, (), ops.Release(cite([holder.at])))
            case FinishTask(ok=ok, account=account):
                attempt = self._attempt(task_state, node, ok=ok)
                if attempt is None:
                    return None
                return Op(ops.OP_RESULT, 0, node, (), ops.Result(attempt, ok, account))

    def status_write(self, write: SetRegister, cite: Citer, age: int) -> Op:
        """
        Return the operation for setting a task's status by hand, undoing its result or claim.

        If the agent that has claimed the task sets it to completed, this is a successful result
        instead.
        """
        task_state = self.store.task_state(write.node)
        value = write.value
        target = task_state.result or task_state.holder
        self.is_on_claimed |= task_state.highest_attempt > 0
        if target is None:
            return Op(ops.OP_REGISTER, age, write.node, (), ops.Register(*STATUS, value))
        if value == COMPLETED and target is task_state.holder and self.is_own(target):
            result = ops.Result(target.attempt, ok=True, value=None)
            return Op(ops.OP_RESULT, 0, write.node, (), result)
        self.undone.add(target.at)
        cites = cite([target.at])
        return Op(ops.OP_REGISTER, age, write.node, cites, ops.Register(*STATUS, value))
