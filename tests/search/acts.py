"""What a person can do in a scenario. The ledger gets an `ack` for each call that has succeeded."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

from attrs import field, frozen

from mesh import MeshError
from mesh.core.workers import asks_unknown_outcome
from tests.judging.ledger import Ledger
from tests.judging.programs import key_of
from tests.search.layout import ELSEWHERE

OPEN = ("waiting", "ready", "running", "review", "needs_answer", "paused")
ENDED = ("done", "failed", "cancelled")


@frozen
class Person:
    """A person at one host, with its *session*."""

    session: Any
    ledger: Ledger
    #: Numbers the messages.
    numbers: Iterator[int] = field(factory=itertools.count)

    @contextmanager
    def trying(self, what: str, key: str, **facts: Any) -> Iterator[None]:
        """Note a call and its outcome. A refusal is an outcome like any other."""
        began = self.ledger.now()
        self.ledger.note("tries", what=what, key=key, **facts)
        try:
            yield
        except MeshError as error:
            is_internal = error.code in {"internal", "unknown"} or "internal" in error.message
            kind = "Unexpected" if is_internal else type(error).__name__
            self.ledger.note("error", method=what, subject=key, error=kind, message=error.message)
        else:
            self.ledger.note("ack", what=what, key=key, began=began, **facts)


#: Its arguments are the person, and the key and the id of the task.
Function = Callable[[Person, str, str], None]


@frozen(kw_only=True)
class Act:
    function: Function
    #: How often it is drawn. With 0, only a feature adds it to a scenario.
    weight: float
    #: The act is turned to a task in one of these stages, as far as the person's host knows.
    stages: Collection[str] = ()
    #: How often it concerns the whole swarm.
    chance_of_all: float = 0
    undone_by: str | None = None
    needs_founder: bool = False


ACTS: dict[str, Act] = {}


def act(**properties: Any) -> Callable[[Function], Function]:
    def register(function: Function) -> Function:
        ACTS[function.__name__] = Act(function=function, **properties)
        return function

    return register


def _operation(name: str, operation: str, arguments: dict[str, Any], **properties: Any) -> None:
    """Declare an act that is one operation on the task."""

    def perform(person: Person, key: str, task: str) -> None:
        with person.trying(name, key):
            person.session.ask(operation, node=task, **arguments)

    ACTS[name] = Act(function=perform, **properties)


_operation("cancel", "cancel", {}, weight=1.2, stages=OPEN, undone_by="reopen")
_operation("archive", "archive", {}, weight=0.3, stages=OPEN, undone_by="unarchive")
_operation("unarchive", "unarchive", {}, weight=0.3)
_operation("pause", "pause", {}, weight=1, stages=OPEN, chance_of_all=0.3, undone_by="resume")
_operation(
    "brake", "pause", {"now": True}, weight=0.8, stages=OPEN, chance_of_all=0.3, undone_by="resume"
)
_operation("resume", "resume", {}, weight=1.5, stages=["paused"], chance_of_all=0.3)
_operation("defer", "defer", {"until": "in 8 seconds"}, weight=0.5, stages=OPEN)
_operation("release", "release", {"force": True}, weight=0.3, stages=["running"])


@act(weight=1, stages=OPEN)
def move(person: Person, key: str, task: str) -> None:
    with person.trying("move", key):
        person.session.move(task, under=ELSEWHERE)


@act(weight=1.2, stages=ENDED)
def reopen(person: Person, key: str, task: str) -> None:
    # For an open task, the call would succeed and change nothing.
    stage = next((it.stage for it in person.session.list(kind="task") if it.id == task), None)
    if stage in ENDED:
        with person.trying(
            "reopen", key, has_failed=stage == "failed", resumes=stage == "cancelled"
        ):
            person.session.reopen(task)


@act(weight=1, stages=["failed"])
def redrive(person: Person, key: str, task: str) -> None:
    with person.trying("redrive", key):
        person.session.redrive(task)


@act(weight=0.3, stages=["failed"])
def fresh(person: Person, key: str, task: str) -> None:
    with person.trying("fresh", key):
        person.session.redrive(task, fresh=True)


@act(weight=8, stages=OPEN)
def send(person: Person, key: str, task: str) -> None:
    message = f"m{next(person.numbers)}"
    with person.trying("message", key, value=message):
        person.session.send(task, message, key=message)


@act(weight=4, chance_of_all=1)
def yes(person: Person, *_: str) -> None:
    _answer_all(person, "yes")


@act(weight=1, chance_of_all=1)
def no(person: Person, *_: str) -> None:
    _answer_all(person, "no")


def _answer_all(person: Person, word: str) -> None:
    for question in person.session.questions():
        key = key_of(person.session.show(question["task"])["title"])
        person.ledger.note("answers", key=key, id=question["id"], text=question["text"], word=word)
        is_repeat = word == "yes" and question.get("repeat")
        if is_repeat and asks_unknown_outcome(question["text"]):
            person.ledger.note("by_hand", action="answer for an interrupted task", key=key)
        with person.trying("answer", key):
            person.session.answer(question, "repeat" if is_repeat else word)


@act(weight=2, chance_of_all=1)
def approve(person: Person, *_: str) -> None:
    _review_all(person, "approve", approve=True)


@act(weight=1.2, chance_of_all=1)
def reject(person: Person, *_: str) -> None:
    _review_all(person, "reject", reject="again")


def _review_all(person: Person, what: str, **verdict: Any) -> None:
    for delivery in person.session.ask("review"):
        with person.trying(what, key_of(delivery["title"])):
            person.session.ask("review", node=delivery["id"], **verdict)


@act(weight=1.3, chance_of_all=1, needs_founder=True)
def prune(person: Person, key: str, _: str) -> None:
    with person.trying("prune", key):
        pruning = person.session.ask("prune", older_than="2s", yes=True)
        person.ledger.note("pruned", items=pruning.get("items"))
