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
from mesh.worknode.record import Worknode, pack_record, unpack_record
from mesh.worknode.task_state import ATTEMPTS_SKIPPED_MAX, Step, TaskState, token_of

CODES = {
    "claim": OP_CLAIM,
    "release": OP_RELEASE,
    "done": OP_RESULT,
    "fail": OP_RESULT,
    "word": OP_REGISTER,
}


class Act(NamedTuple):
    """One step of a story. `cites` are places in it."""

    who: str
    what: str
    attempt: int = 0
    status: str = ""
    cites: tuple[int, ...] = ()
    #: Whether a release may give back what others hold.
    approves: bool = False


def claim(who: str, attempt: int) -> Act:
    return Act(who, "claim", attempt)


def done(who: str, attempt: int) -> Act:
    return Act(who, "done", attempt)


def fail(who: str, attempt: int) -> Act:
    return Act(who, "fail", attempt)


def release(who: str, *cites: int, approves: bool = False) -> Act:
    return Act(who, "release", cites=cites, approves=approves)


def word(status: str, *cites: int, who: str = "pat") -> Act:
    return Act(who, "word", status=status, cites=cites)


def author(act: Act) -> bytes:
    return act.who.encode().ljust(32, b"\0")


def steps_of(story: Sequence[Act]) -> list[Step]:
    """Each act is an entry of its own, numbered and stamped by its place."""
    steps = []
    for place, act in enumerate(story):
        value = {
            "claim": 45_000,
            "release": act.approves,
            "done": (True, None),
            "fail": (False, None),
            "word": act.status or None,
        }[act.what]
        cites = tuple(dot(at + 1, 0) for at in act.cites)
        code, at = CODES[act.what], dot(place + 1, 0)
        steps.append(Step(place + 1, at, code, b"", act.attempt, value, cites))
    return steps


def course_of(story: Sequence[Act], order: Sequence[int] | None = None) -> TaskState:
    """What a replica makes of it that hears the acts in this *order*."""

    def place(n: int) -> tuple[bytes, int, bytes]:
        return author(story[n - 1]), n, b""

    record, steps = Worknode(), steps_of(story)
    for at in range(len(story)) if order is None else order:
        record.step(steps[at])
        record.course(place)
    return record.course(place)


def summary(story: Sequence[Act], order: Sequence[int] | None = None) -> dict[str, object]:
    course = course_of(story, order)

    def at(step: Step | None) -> int | None:
        return None if step is None else step.hlc - 1

    return {
        "status": course.status,
        "holder": at(course.holder),
        "result": at(course.result),
        "alternates": [at(step) for step in course.alternates],
        "counts": (course.failures, course.lapses, course.top),
        "told": [course.fates[step.at] for step in steps_of(story)],
    }


# -- one rule after the other


ANN = claim("ann", 1)
DONE = (ANN, done("ann", 1))

RULES: dict[str, tuple[tuple[Act, ...], str, int | None, str]] = {
    # what: (story, status, who holds, what each act came to)
    "nothing was said": ((), "pending", None, ""),
    "a claim holds": ((ANN,), "claimed", 0, "holds"),
    "numbers may have gaps": ((claim("ann", ATTEMPTS_SKIPPED_MAX),), "claimed", 0, "holds"),
    "but are not used up": ((claim("ann", 1_001),), "pending", None, "refused"),
    "of two equal claims the earlier holds": (
        (ANN, claim("bob", 1)), "claimed", 0, "holds, lost"),
    "the next number takes over": ((ANN, claim("bob", 2)), "claimed", 1, "taken over, holds"),
    "nobody claims what has ended": (
        (word("cancelled"), ANN), "cancelled", None, "counts, cancelled"),
    "a release frees": ((ANN, release("ann", 0)), "pending", None, "released, counts"),
    "not what somebody else holds": ((ANN, release("bob", 0)), "claimed", 0, "holds, counts"),
    "but with the right to": (
        (ANN, release("bob", 0, approves=True)), "pending", None, "released, counts"),
    "not who holds by a later claim": (
        (ANN, claim("ann", 2), release("ann", 0)), "claimed", 1, "taken over, holds, counts"),
    "what is blocked stays so": (
        (ANN, word("blocked", 0), release("ann", 0)), "blocked", None, "released, counts, counts"),
    "work completes": (DONE, "completed", None, "completed, counts"),
    "whoever has claimed may finish": (
        (ANN, claim("bob", 2), done("ann", 1)), "completed", None, "taken over, completed, counts"),
    "who has not may not": ((ANN, done("bob", 1)), "claimed", 0, "holds, refused"),
    "the second result is an alternate": (
        (ANN, claim("bob", 2), done("ann", 1), done("bob", 2)),
        "completed", None, "taken over, completed, counts, alternate"),
    "a failure frees": ((ANN, fail("ann", 1)), "pending", None, "failed, counts"),
    "not by who has lost": (
        (ANN, claim("bob", 2), fail("ann", 1)), "claimed", 1, "taken over, holds, counts"),
    "a mark leaves the holder": ((ANN, word("in_progress")), "in_progress", 0, "holds, counts"),
    "who knows the holder frees": ((ANN, word("pending", 0)), "pending", None, "freed, counts"),
    "who does not frees nobody": (
        (ANN, word("pending")), "claimed", 0, "holds, claimed meanwhile"),
    "an unset status is pending": ((word("blocked"), word("")), "pending", None, "counts, counts"),
    "an end needs no knowledge": ((ANN, word("cancelled")), "cancelled", None, "cancelled, counts"),
    "a result outlasts who did not know it": (
        (*DONE, word("cancelled")), "completed", None, "completed, counts, completed meanwhile"),
    "and who only repeats it": (
        (*DONE, word("completed", 1)), "completed", None, "completed, counts, completed meanwhile"),
    "who knew it reopens": (
        (*DONE, word("pending", 1)), "pending", None, "completed, counts, reopened"),
    "who knew an alternate, too": (
        (ANN, claim("bob", 2), done("bob", 2), done("ann", 1), word("blocked", 3)),
        "blocked", None, "taken over, completed, counts, alternate, reopened"),
    "work from before a reopening does not complete": (
        (ANN, claim("bob", 2), done("ann", 1), word("pending", 2), done("bob", 2)),
        "pending", None, "taken over, completed, counts, reopened, alternate"),
    "but what was claimed after it does": (
        (*DONE, word("pending", 1), claim("bob", 2), done("bob", 2)),
        "completed", None, "completed, counts, reopened, completed, counts"),
    "a claim on what has ended uses up its number": (
        (*DONE, claim("bob", 2), word("pending", 1), claim("bob", 2)),
        "pending", None, "completed, counts, completed, reopened, lost"),
    "a claim that comes late undoes no work that was claimed after a reopening": (
        (*DONE, claim("bob", 2), word("pending", 1), claim("ann", 2), done("ann", 2)),
        "completed", None, "completed, counts, completed, reopened, lost, counts"),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES)
def test_rule(rule: str) -> None:
    story, status, holder, told = RULES[rule]
    found = summary(story)
    assert (found["status"], found["holder"]) == (status, holder)
    assert found["told"] == (told.split(", ") if told else [])
    assert found == naive(story)


def test_failures_and_takeovers_are_counted_until_a_forced_release() -> None:
    story = [ANN, fail("ann", 1), claim("bob", 2), claim("cec", 3)]
    assert course_of(story).failures == course_of(story).lapses == 1
    assert course_of([*story, word("pending", 3)]).failures == 0
    assert course_of([*story, word("pending", 3)]).lapses == 0


def test_the_holders_token_is_the_greatest() -> None:
    story = [ANN, claim("bob", 1), claim("cec", 2), claim("bob", 2)]
    course = course_of(story)

    def place(n: int) -> tuple[bytes, int, bytes]:
        return author(story[n - 1]), n, b""

    tokens = {token_of(step, place): step for step in course.claims.values()}
    assert len(tokens) == 4
    assert {len(token) for token in tokens} == {40}
    assert tokens[max(tokens)] is course.holder


# -- all of them, in any order


@define
class Task:
    """What a story has come to so far; acts are named by their places."""

    story: Sequence[Act]
    told: list[str] = field(factory=list)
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

    def holds(self, act: Act) -> bool:
        """Whether it is the holder's claim on which *act* reports."""
        return self.holder is not None and self.claims.get((act.who, act.attempt)) == self.holder

    def gives_back(self, act: Act) -> bool:
        if self.holder is None or self.holder not in act.cites:
            return False
        return act.approves or self.story[self.holder].who == act.who

    def undoes(self, act: Act) -> bool:
        """Whether a word knows a result that could complete the task now."""
        known = [n for n in (self.result, *self.alternates) if n in act.cites and n is not None]
        return act.status != "completed" and any(map(self.is_new, known))

    def is_new(self, n: int) -> bool:
        """Whether the work of result *n* was claimed after the last reopening."""
        return self.claims[self.story[n].who, self.story[n].attempt] > self.reopened


FREE, ENDED = ("", "pending", "ready"), ("completed", "failed", "cancelled", "expired")
When = Callable[[Task, Act], object]
Then = Callable[[Task, Act, int], dict[str, object]]


def same(_task: Task, _act: Act, _at: int) -> dict[str, object]:
    return {}


#: What is done, if, what it comes to, what the holder is told, what is different then. The first
#: row counts; where it comes to "reopened", the next one that fits does as well.
TABLE: tuple[tuple[str, When, str, str, Then], ...] = (
    ("claim", lambda t, a: a.attempt > t.top + 1_000, "refused", "", same),
    ("claim", lambda t, _: t.status in ENDED, "{status}", "",
        lambda t, a, _: {"top": max(t.top, a.attempt)}),
    ("claim", lambda t, a: a.attempt <= t.top, "lost", "", same),
    ("claim", lambda t, _: t.holder is None, "holds", "",
        lambda _t, a, at: {"status": "claimed", "holder": at, "top": a.attempt}),
    ("claim", lambda *_: True, "holds", "taken over", lambda t, a, at: {
        "status": "claimed", "holder": at, "top": a.attempt, "lapses": t.lapses + 1}),
    ("release", Task.gives_back, "counts", "released", lambda t, *_: {"status": t.free()}),
    ("fail", Task.holds, "counts", "failed",
        lambda t, *_: {"status": t.free(), "failures": t.failures + 1}),
    ("done", lambda t, a: (a.who, a.attempt) not in t.claims, "refused", "", same),
    ("done", lambda t, a: t.result is not None or t.claims[a.who, a.attempt] < t.reopened,
        "alternate", "",
        lambda t, _, at: {"alternates": [*t.alternates, at]}),
    ("done", lambda *_: True, "counts", "completed",
        lambda _t, _a, at: {"status": "completed", "result": at}),
    ("word", lambda t, a: t.result is not None and not t.undoes(a), "completed meanwhile", "",
        same),
    ("word", lambda t, _: t.result is not None, "reopened", "", lambda t, _, at: {
        "alternates": [*t.alternates, t.result], "result": None, "reopened": at}),
    ("word", lambda t, a: a.status in FREE and t.holder is not None and t.holder not in a.cites,
        "claimed meanwhile", "", same),
    ("word", lambda _, a: a.status in FREE, "counts", "freed",
        lambda _t, a, _: {"status": a.status or "pending", "failures": 0, "lapses": 0}),
    ("word", lambda _, a: a.status in ENDED, "counts", "{new}",
        lambda _t, a, _: {"status": a.status}),
    ("word", lambda *_: True, "counts", "", lambda _t, a, _: {"status": a.status}),
    ("", lambda *_: True, "counts", "", same),
)  # fmt: skip


def naive(story: Sequence[Act]) -> dict[str, object]:
    """The rules of docs/internals/formats/log.md as a decision table."""
    task = Task(story)
    for at, act in enumerate(story):
        came_to = ""
        for what, when, comes_to, holder_is_told, then in TABLE:
            if not act.what.startswith(what) or not when(task, act):
                continue
            came_to = came_to or comes_to.format(status=task.status)
            changes = then(task, act, at)
            if holder_is_told:
                if task.holder is not None:
                    task.told[task.holder] = holder_is_told.format(new=act.status)
                task.holder = None
            task = evolve(task, **changes)
            if comes_to != "reopened":
                break
        task.told.append(came_to)
        if act.what == "claim" and came_to != "refused":
            task.claims[act.who, act.attempt] = at
    return {
        "status": task.status,
        "holder": task.holder,
        "result": task.result,
        "alternates": task.alternates,
        "counts": (task.failures, task.lapses, task.top),
        "told": task.told,
    }


ACTS = st.builds(
    Act,
    who=st.sampled_from(["ann", "bob", "cec"]),
    what=st.sampled_from(["claim", "claim", "release", "done", "fail", "word", "word"]),
    attempt=st.sampled_from([1, 2, 3, 4, 1_500]),
    status=st.sampled_from(["", "pending", "in_progress", "blocked", "completed", "cancelled"]),
    cites=st.sets(st.integers(0, 11), max_size=3).map(lambda found: tuple(sorted(found))),
    approves=st.booleans(),
)
STORIES = st.lists(ACTS, max_size=12).map(
    lambda story: [
        act._replace(cites=tuple(at for at in act.cites if at < place))
        for place, act in enumerate(story)
    ]
)


@given(STORIES, st.randoms(use_true_random=False))
def test_replicas_agree_on_task_state_in_any_order(story: list[Act], random: Random) -> None:
    order = list(range(len(story)))
    random.shuffle(order)
    assert summary(story, order) == summary(story) == naive(story)


def test_every_order_of_a_race_gives_the_same_state() -> None:
    story = [ANN, claim("bob", 1), done("bob", 1), release("bob", 1), word("pending", 0)]
    for order in permutations(range(len(story))):
        assert summary(story, order) == naive(story)


@given(STORIES)
def test_packed_record_keeps_its_steps(story: list[Act]) -> None:
    record = Worknode(steps=steps_of(story))
    assert unpack_record(pack_record(record)) == record
