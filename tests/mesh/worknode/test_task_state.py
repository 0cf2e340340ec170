"""Task state: each rule on its own, and all of them against a naive model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import permutations
from random import Random
from typing import NamedTuple

import pytest
from attrs import define, evolve, field
from hypothesis import given
from hypothesis import strategies as st

from capability.ops import OP_CLAIM, OP_REGISTER, OP_RELEASE, OP_RESULT
from crdt.cells import dot
from mesh.worknode.state.record import Worknode, pack_record, unpack_record
from mesh.worknode.state.task_state import ATTEMPTS_SKIPPED_MAX, Step, TaskState, token_of

CODES = {
    "claim": OP_CLAIM,
    "release": OP_RELEASE,
    "done": OP_RESULT,
    "fail": OP_RESULT,
    "status": OP_REGISTER,
}


class Action(NamedTuple):
    """One operation in a task's history. `cites` are indexes into that history."""

    agent: str
    operation: str
    attempt: int = 0
    status: str = ""
    cites: tuple[int, ...] = ()
    #: Whether a release may end another agent's claim.
    approves: bool = False


def claim(agent: str, attempt: int) -> Action:
    return Action(agent, "claim", attempt)


def done(agent: str, attempt: int) -> Action:
    return Action(agent, "done", attempt)


def fail(agent: str, attempt: int) -> Action:
    return Action(agent, "fail", attempt)


def release(agent: str, *cites: int, approves: bool = False) -> Action:
    return Action(agent, "release", cites=cites, approves=approves)


def set_status(status: str, *cites: int, agent: str = "pat") -> Action:
    return Action(agent, "status", status=status, cites=cites)


def author(action: Action) -> bytes:
    return action.agent.encode().ljust(32, b"\0")


def steps_of(history: Sequence[Action]) -> list[Step]:
    """Convert each action to its own entry, numbered and timestamped by its index."""
    steps = []
    for index, action in enumerate(history):
        value = {
            "claim": 45_000,
            "release": action.approves,
            "done": (True, None),
            "fail": (False, None),
            "status": action.status or None,
        }[action.operation]
        cites = tuple(dot(at + 1, 0) for at in action.cites)
        code, at = CODES[action.operation], dot(index + 1, 0)
        steps.append(Step(index + 1, at, code, b"", action.attempt, value, cites))
    return steps


def state_of(history: Sequence[Action], order: Sequence[int] | None = None) -> TaskState:
    """Return the task state of a replica that receives the actions in this *order*."""

    def entry_order(n: int) -> tuple[bytes, int, bytes]:
        return author(history[n - 1]), n, b""

    record, steps = Worknode(), steps_of(history)
    for at in range(len(history)) if order is None else order:
        record.step(steps[at])
        record.task_state(entry_order)
    return record.task_state(entry_order)


def summary(history: Sequence[Action], order: Sequence[int] | None = None) -> dict[str, object]:
    state = state_of(history, order)

    def at(step: Step | None) -> int | None:
        return None if step is None else step.hlc - 1

    return {
        "status": state.status,
        "holder": at(state.holder),
        "result": at(state.result),
        "alternates": [at(step) for step in state.alternates],
        "counts": (state.failures, state.takeovers, state.highest_attempt),
        "told": [state.outcomes[step.at] for step in steps_of(history)],
    }


# -- each rule on its own


ANN = claim("ann", 1)
DONE = (ANN, done("ann", 1))

RULES: dict[str, tuple[tuple[Action, ...], str, int | None, str]] = {
    # name: (history, status, index of the holder's claim, outcome of each action)
    "an empty history is pending": ((), "pending", None, ""),
    "a claim holds": ((ANN,), "claimed", 0, "holds"),
    "numbers may have gaps": ((claim("ann", ATTEMPTS_SKIPPED_MAX),), "claimed", 0, "holds"),
    "a claim cannot exhaust the numbers": ((claim("ann", 1_001),), "pending", None, "refused"),
    "of two equal claims the earlier holds": (
        (ANN, claim("bob", 1)), "claimed", 0, "holds, lost"),
    "the next number takes over": ((ANN, claim("bob", 2)), "claimed", 1, "taken over, holds"),
    "nobody claims what has ended": (
        (set_status("cancelled"), ANN), "cancelled", None, "counts, cancelled"),
    "a release frees": ((ANN, release("ann", 0)), "pending", None, "released, counts"),
    "a release does not free another agent's claim": (
        (ANN, release("bob", 0)), "claimed", 0, "holds, counts"),
    "a release with APPROVE frees another agent's claim": (
        (ANN, release("bob", 0, approves=True)), "pending", None, "released, counts"),
    "a release does not free a later claim": (
        (ANN, claim("ann", 2), release("ann", 0)), "claimed", 1, "taken over, holds, counts"),
    "a released blocked task stays blocked": (
        (ANN, set_status("blocked", 0), release("ann", 0)),
        "blocked", None, "released, counts, counts"),
    "work completes": (DONE, "completed", None, "completed, counts"),
    "any earlier claimant may finish": (
        (ANN, claim("bob", 2), done("ann", 1)), "completed", None, "taken over, completed, counts"),
    "an agent without a claim may not finish": (
        (ANN, done("bob", 1)), "claimed", 0, "holds, refused"),
    "the second result is an alternate": (
        (ANN, claim("bob", 2), done("ann", 1), done("bob", 2)),
        "completed", None, "taken over, completed, counts, alternate"),
    "a failure frees": ((ANN, fail("ann", 1)), "pending", None, "failed, counts"),
    "a failure of a lost claim does not free": (
        (ANN, claim("bob", 2), fail("ann", 1)), "claimed", 1, "taken over, holds, counts"),
    "setting in_progress keeps the holder": (
        (ANN, set_status("in_progress")), "in_progress", 0, "holds, counts"),
    "pending that cites the claim frees": (
        (ANN, set_status("pending", 0)), "pending", None, "freed, counts"),
    "pending that does not cite the claim does not free": (
        (ANN, set_status("pending")), "claimed", 0, "holds, claimed meanwhile"),
    "an unset status is pending": (
        (set_status("blocked"), set_status("")), "pending", None, "counts, counts"),
    "cancelling need not cite the claim": (
        (ANN, set_status("cancelled")), "cancelled", None, "cancelled, counts"),
    "a result survives a concurrent status": (
        (*DONE, set_status("cancelled")),
        "completed", None, "completed, counts, completed meanwhile"),
    "a result survives a repeated completion": (
        (*DONE, set_status("completed", 1)),
        "completed", None, "completed, counts, completed meanwhile"),
    "a status that cites the result reopens": (
        (*DONE, set_status("pending", 1)), "pending", None, "completed, counts, reopened"),
    "a status that cites an alternate reopens": (
        (ANN, claim("bob", 2), done("bob", 2), done("ann", 1), set_status("blocked", 3)),
        "blocked", None, "taken over, completed, counts, alternate, reopened"),
    "work from before a reopening does not complete": (
        (ANN, claim("bob", 2), done("ann", 1), set_status("pending", 2), done("bob", 2)),
        "pending", None, "taken over, completed, counts, reopened, alternate"),
    "work claimed after a reopening completes": (
        (*DONE, set_status("pending", 1), claim("bob", 2), done("bob", 2)),
        "completed", None, "completed, counts, reopened, completed, counts"),
    "a claim on what has ended uses up its number": (
        (*DONE, claim("bob", 2), set_status("pending", 1), claim("bob", 2)),
        "pending", None, "completed, counts, completed, reopened, lost"),
    "a claim that comes late undoes no work that was claimed after a reopening": (
        (*DONE, claim("bob", 2), set_status("pending", 1), claim("ann", 2), done("ann", 2)),
        "completed", None, "completed, counts, completed, reopened, lost, counts"),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES)
def test_rule(rule: str) -> None:
    history, status, holder, outcomes = RULES[rule]
    result = summary(history)
    assert (result["status"], result["holder"]) == (status, holder)
    assert result["told"] == (outcomes.split(", ") if outcomes else [])
    assert result == naive(history)


def test_failures_and_takeovers_are_counted_until_a_forced_release() -> None:
    history = [ANN, fail("ann", 1), claim("bob", 2), claim("cec", 3)]
    assert state_of(history).failures == state_of(history).takeovers == 1
    assert state_of([*history, set_status("pending", 3)]).failures == 0
    assert state_of([*history, set_status("pending", 3)]).takeovers == 0


def test_the_holders_token_is_the_greatest() -> None:
    history = [ANN, claim("bob", 1), claim("cec", 2), claim("bob", 2)]
    state = state_of(history)

    def entry_order(n: int) -> tuple[bytes, int, bytes]:
        return author(history[n - 1]), n, b""

    tokens = {token_of(step, entry_order): step for step in state.claims.values()}
    assert len(tokens) == 4
    assert {len(token) for token in tokens} == {40}
    assert tokens[max(tokens)] is state.holder


# -- all of them, in any order


@define
class Model:
    """The naive model's state so far; actions are identified by their index."""

    history: Sequence[Action]
    outcomes: list[str] = field(factory=list)
    status: str = "pending"
    holder: int | None = None
    result: int | None = None
    alternates: list[int] = field(factory=list)
    claims: dict[tuple[str, int], int] = field(factory=dict)
    top: int = 0
    reopened: int = -1
    failures: int = 0
    lapses: int = 0

    def free(self) -> str:
        return "blocked" if self.status == "blocked" else "pending"

    def holds(self, action: Action) -> bool:
        """Return whether *action* reports on the holder's claim."""
        return (
            self.holder is not None
            and self.claims.get((action.agent, action.attempt)) == self.holder
        )

    def releases(self, action: Action) -> bool:
        if self.holder is None or self.holder not in action.cites:
            return False
        return action.approves or self.history[self.holder].agent == action.agent

    def undoes(self, action: Action) -> bool:
        """Return whether a status change cites a result that could complete the task now."""
        known = [n for n in (self.result, *self.alternates) if n in action.cites and n is not None]
        return action.status != "completed" and any(map(self.is_new, known))

    def is_new(self, n: int) -> bool:
        """Whether the work of result *n* was claimed after the last reopening."""
        return self.claims[self.history[n].agent, self.history[n].attempt] > self.reopened


FREE, ENDED = ("", "pending", "ready"), ("completed", "failed", "cancelled", "expired")
When = Callable[[Model, Action], object]
Then = Callable[[Model, Action, int], dict[str, object]]


def unchanged(_task: Model, _action: Action, _at: int) -> dict[str, object]:
    return {}


#: Columns: operation, condition, its outcome, the holder's outcome, and the state change. The first
#: matching row applies; if its outcome is "reopened", the next matching one applies too.
TABLE: tuple[tuple[str, When, str, str, Then], ...] = (
    ("claim", lambda t, a: a.attempt > t.top + 1_000, "refused", "", unchanged),
    ("claim", lambda t, _: t.status in ENDED, "{status}", "",
        lambda t, a, _: {"top": max(t.top, a.attempt)}),
    ("claim", lambda t, a: a.attempt <= t.top, "lost", "", unchanged),
    ("claim", lambda t, _: t.holder is None, "holds", "",
        lambda _t, a, at: {"status": "claimed", "holder": at, "top": a.attempt}),
    ("claim", lambda *_: True, "holds", "taken over", lambda t, a, at: {
        "status": "claimed", "holder": at, "top": a.attempt, "lapses": t.lapses + 1}),
    ("release", Model.releases, "counts", "released", lambda t, *_: {"status": t.free()}),
    ("fail", Model.holds, "counts", "failed",
        lambda t, *_: {"status": t.free(), "failures": t.failures + 1}),
    ("done", lambda t, a: (a.agent, a.attempt) not in t.claims, "refused", "", unchanged),
    ("done", lambda t, a: t.result is not None or t.claims[a.agent, a.attempt] < t.reopened,
        "alternate", "",
        lambda t, _, at: {"alternates": [*t.alternates, at]}),
    ("done", lambda *_: True, "counts", "completed",
        lambda _t, _a, at: {"status": "completed", "result": at}),
    ("status", lambda t, a: t.result is not None and not t.undoes(a), "completed meanwhile", "",
        unchanged),
    ("status", lambda t, _: t.result is not None, "reopened", "", lambda t, _, at: {
        "alternates": [*t.alternates, t.result], "result": None, "reopened": at}),
    ("status", lambda t, a: a.status in FREE and t.holder is not None and t.holder not in a.cites,
        "claimed meanwhile", "", unchanged),
    ("status", lambda _, a: a.status in FREE, "counts", "freed",
        lambda _t, a, _: {"status": a.status or "pending", "failures": 0, "lapses": 0}),
    ("status", lambda _, a: a.status in ENDED, "counts", "{new}",
        lambda _t, a, _: {"status": a.status}),
    ("status", lambda *_: True, "counts", "", lambda _t, a, _: {"status": a.status}),
    ("", lambda *_: True, "counts", "", unchanged),
)  # fmt: skip


def naive(history: Sequence[Action]) -> dict[str, object]:
    """Apply the rules of docs/development/formats/log.md as a decision table."""
    task = Model(history)
    for at, action in enumerate(history):
        outcome = ""
        for operation, when, new_outcome, holder_outcome, then in TABLE:
            if not action.operation.startswith(operation) or not when(task, action):
                continue
            outcome = outcome or new_outcome.format(status=task.status)
            changes = then(task, action, at)
            if holder_outcome:
                if task.holder is not None:
                    task.outcomes[task.holder] = holder_outcome.format(new=action.status)
                task.holder = None
            task = evolve(task, **changes)
            if new_outcome != "reopened":
                break
        task.outcomes.append(outcome)
        if action.operation == "claim" and outcome != "refused":
            task.claims[action.agent, action.attempt] = at
    return {
        "status": task.status,
        "holder": task.holder,
        "result": task.result,
        "alternates": task.alternates,
        "counts": (task.failures, task.lapses, task.top),
        "told": task.outcomes,
    }


ACTIONS = st.builds(
    Action,
    agent=st.sampled_from(["ann", "bob", "cec"]),
    operation=st.sampled_from(["claim", "claim", "release", "done", "fail", "status", "status"]),
    attempt=st.sampled_from([1, 2, 3, 4, 1_500]),
    status=st.sampled_from(["", "pending", "in_progress", "blocked", "completed", "cancelled"]),
    cites=st.sets(st.integers(0, 11), max_size=3).map(lambda cited: tuple(sorted(cited))),
    approves=st.booleans(),
)
HISTORIES = st.lists(ACTIONS, max_size=12).map(
    lambda history: [
        action._replace(cites=tuple(at for at in action.cites if at < place))
        for place, action in enumerate(history)
    ]
)


@pytest.mark.full
@given(HISTORIES, st.randoms(use_true_random=False))
def test_replicas_agree_on_task_state_in_any_order(history: list[Action], random: Random) -> None:
    order = list(range(len(history)))
    random.shuffle(order)
    assert summary(history, order) == summary(history) == naive(history)


def test_every_order_of_a_race_gives_the_same_state() -> None:
    history = [ANN, claim("bob", 1), done("bob", 1), release("bob", 1), set_status("pending", 0)]
    for order in permutations(range(len(history))):
        assert summary(history, order) == naive(history)


@given(HISTORIES)
def test_packed_record_keeps_its_steps(history: list[Action]) -> None:
    record = Worknode(steps=steps_of(history))
    assert unpack_record(pack_record(record)) == record
