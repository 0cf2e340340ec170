"""What every writing operation does to a task in each stage, at once and when a worker has come."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, TypedDict

from mesh.operations.specs import OPERATIONS
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, Call, calls_of_operation
from tests.twins.answers import Answers
from tests.twins.features import Feature
from tests.twins.twin import ASKING, DONE, FAILED, RECEIVING, Twin, open_twin

#: A task that has been sent the message for which it was waiting.
READY = "ready"
STAGES = (READY, RECEIVING, ASKING, FAILED, DONE)
_SHOWN = ("stage", "status", "fields", "flags", "archived", "result", "questions")
#: Values that are accepted where the generated ones are not, or that end a wait at once.
_VALUES = {
    "text": "yes", "value": '"yes"', "rate": "9/1m", "runs": 9, "until": "1h", "era": "0",
    "seconds": 0, "title": "Renamed", "percent": 99, "input": '["done", 1]', "who": "ana",
}  # fmt: skip
_CREATED_AT_ONCE = 12


class Effect(TypedDict):
    """What a call has done. `later` a worker has come, and `paid` is by the handler's own count."""

    refusal: str | None
    at_once: dict[str, Any]
    later: dict[str, Any]
    paid: int


def _calls_of(name: str) -> Iterator[Call]:
    """Yield an operation's plain call, and then its variants. All items that they name are one."""
    names = {it.name for it in OPERATIONS[name].arguments if it.type != "pairs"}
    values = {key: value for key, value in _VALUES.items() if key in names}
    if name in {"update", "edit"}:
        # A task cannot move below itself, which would spoil every call.
        values |= {"under": None, "type": None}
    for call in calls_of_operation(OPERATIONS[name]):
        yield Call(name, call.args | values).with_ids({PARENT: TARGET})


#: The calls of each writing operation that can name a task. The others concern no task.
CALLS = {
    name: calls
    for name, operation in OPERATIONS.items()
    if operation.effect == "write"
    if (calls := [it for it in _calls_of(name) if TARGET in json.dumps(it)])
}


def write_all(feature: Feature, stage: str, *, with_variants: bool) -> Answers:
    calls = [call for it in CALLS.values() for call in (it if with_variants else it[:1])]
    with open_twin(feature, rounds=2, round_s=0) as twin:
        elsewhere = twin.m.create("Elsewhere", kind="project", under=twin.swarm).id
        tried = list(_try(twin, calls, stage, elsewhere))
        twin.work_off()
        twin.learn_names()
        found: Answers = {name: {} for name in CALLS}
        for call, task, effect in tried:
            if effect["refusal"] is None:
                effect |= {"later": _shown(twin, task), "paid": twin.paid[task]}
            found[call.name][f"{call.args} {stage}"] = twin.names.values(effect)
        return found


def _try(
    twin: Twin, calls: list[Call], stage: str, elsewhere: str
) -> Iterator[tuple[Call, str, Effect]]:
    """Aim each call at a task in that *stage*. A task serves until a call is accepted."""
    tasks = _tasks_in(twin, stage)
    task = next(tasks)
    for call in calls:
        answer = twin.ask(call.name, **call.with_ids({TARGET: task, ELSEWHERE: elsewhere}).args)
        refusal = answer.get("refusal") if isinstance(answer, dict) else None
        at_once = {} if refusal else _shown(twin, task)
        yield call, task, Effect(refusal=refusal, at_once=at_once, later={}, paid=0)
        if refusal is None:
            task = next(tasks)


def _tasks_in(twin: Twin, stage: str) -> Iterator[str]:
    ending = RECEIVING if stage == READY else stage
    while True:
        tasks = [twin.create("Order", ending) for _ in range(_CREATED_AT_ONCE)]
        twin.work_off()
        for task in tasks:
            if stage == READY:
                twin.m.send(task, "hello")
            yield task


def _shown(twin: Twin, task: str) -> dict[str, Any]:
    shown = twin.ask("show", node=task)
    return {key: shown.get(key) for key in _SHOWN}
