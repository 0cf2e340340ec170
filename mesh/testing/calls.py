"""
The calls of a task's runs, and which of them are calls of the same step.

Most steps have the same key in every run. An agent's steps do not: each side of a partition draws
its own tag for the agent's run, or its own ids for a graph's nodes, and the model may choose the
tools in another order. Such a call is *loose*. It repeats the earliest call of the same tool,
request or node whose outcome its own run has not inherited.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from attrs import evolve

from crdt.classes import define, field, frozen
from mesh.api.sdk.replay.scopes import Scope
from mesh.core.agent_steps import BEGIN_FUNCTION, CALL_FUNCTION, without_place, without_tag


@frozen
class StepCall:
    """
    One call of a step, of a tool in a graph's node, or of a handler (whose key is empty).

    Attributes:
        kind: What a loose call has in common with its repeats; empty for any other call.
        stored_key: The key under which its outcome is stored.
        may_be_retried: The call has raised by itself, so its retry is not a repeat.
    """

    key: str
    name: str
    at_s: float
    may_be_retried: bool
    kind: tuple[str, ...] = ()
    stored_key: str = ""


@frozen
class RunCalls:
    """The calls of one run, and the keys that earlier runs had stored for it."""

    calls: list[StepCall]
    inherited: frozenset[str] = frozenset()


@define(eq=False)
class Step:
    """The calls of one step, each with the number of its run."""

    name: str
    calls: list[tuple[int, StepCall]] = field(factory=list)

    def is_open_for(self, run: RunCalls) -> bool:
        """Whether this step has done work that *run* does not know of."""
        calls = [call for _, call in self.calls]
        if any(call.stored_key in run.inherited for call in calls):
            return False
        return not all(call.may_be_retried for call in calls)


def calls_of(step: Scope, at_s: float, *, may_be_retried: bool) -> Iterator[StepCall]:
    """Yield the call of *step*, and those of the tools that it has run as a graph's node."""
    is_record_of_graph = not (step.function_name or step.is_unit)
    if is_record_of_graph or step.function_name == BEGIN_FUNCTION:
        return  # These steps run none of the user's code.
    name = _name_of(step)
    kind = _kind_of(step)
    call = StepCall(step.key, name, at_s, may_be_retried, kind, step.record_key or step.key)
    yield call
    uses = Counter[str]()
    for tool in list(step.tools):
        uses[tool] += 1
        key = f"{step.key} {tool} {uses[tool]}"
        yield evolve(call, key=key, name=f"{name} / {tool}", kind=(*kind, f"tool {tool}"))


def _name_of(step: Scope) -> str:
    name = step.name
    for scope in step.lineage():
        if scope.function_name == CALL_FUNCTION:
            name = name.replace(scope.given_name, without_tag(scope.given_name))
    return name


def _kind_of(step: Scope) -> tuple[str, ...]:
    if step.parent is None:
        return ()
    around = _kind_of(step.parent)
    if step.function_name == CALL_FUNCTION:
        return (*(around or [step.parent.key]), without_place(without_tag(step.given_name)))
    if step.is_unit or around:
        return (*(around or [step.parent.key]), step.given_name)
    return ()


def steps_of(runs: Iterable[RunCalls]) -> list[Step]:
    """Sort the calls of a task's *runs* into steps, which get different names."""
    steps: list[Step] = []
    by_key: dict[str, Step] = {}
    by_kind: dict[tuple[str, ...], list[Step]] = {}
    uses = Counter[str]()
    for number, run in enumerate(runs):
        taken = {by_key[call.key] for call in run.calls if call.key in by_key}
        open_steps = {
            kind: [it for it in by_kind.get(kind, ()) if it not in taken and it.is_open_for(run)]
            for kind in {call.kind for call in run.calls if call.kind}
        }
        for call in run.calls:
            if call.key not in by_key and open_steps.get(call.kind):
                by_key[call.key] = open_steps[call.kind].pop(0)
            elif call.key not in by_key:
                uses[call.name] += 1
                suffix = f" ({uses[call.name]})" if uses[call.name] > 1 else ""
                step = by_key[call.key] = Step(call.name + suffix)
                steps.append(step)
                by_kind.setdefault(call.kind, []).append(step)
            by_key[call.key].calls.append((number, call))
    return steps
