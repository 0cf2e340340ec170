"""
Failure minimization: remove strikes for as long as the run still fails.

Source: Zeller, Hildebrandt, Simplifying and isolating failure-inducing input, IEEE TSE 28(2), 2002
    (the ddmin algorithm, complements only).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from shlex import quote
from typing import Final

from attrs import evolve

from simulations.checkers import CHECKERS
from simulations.run import Plan, attempt, strikes_of
from simulations.scenarios import SCENARIOS, plan_of

#: The maximum number of runs per minimization, which takes a few minutes.
RUNS_MAX: Final = 60


def promise_of(violation: str) -> str:
    """Return the name of the invariant that a violation message refers to."""
    name = violation.partition(": ")[0]
    return name if name in (*CHECKERS, "convergence", "coverage", "crash") else "livelock"


def fails(plan: Plan, *, promises: Collection[str] | None = None) -> bool:
    """Whether *plan* violates an invariant; only those in *promises* count, if given."""
    broken = {promise_of(violation) for violation in attempt(plan).violations}
    return bool(broken if promises is None else broken.intersection(promises))


def shrink(plan: Plan, *, is_failing: Callable[[Plan], bool] = fails) -> Plan:
    """
    Return the failing plan with the fewest strikes found in at most `RUNS_MAX` runs.

    *plan* itself must fail. A few strikes that all have no effect violate `coverage`, so
    *is_failing* should test for the original invariant.
    """
    budget = [RUNS_MAX]

    def still_fails(candidate: Plan) -> bool:
        if budget[0] <= 0:
            return False
        budget[0] -= 1
        return is_failing(candidate)

    places = list(range(len(strikes_of(plan)))) if plan.only is None else list(plan.only)
    parts = 2
    while len(places) > 0 and parts <= max(2, len(places)):
        size = -(-len(places) // parts)
        for begin in range(0, len(places), size):
            rest = places[:begin] + places[begin + size :]
            if still_fails(evolve(plan, only=tuple(rest))):
                places, parts = rest, max(parts - 1, 2)
                break
        else:
            if size <= 1:
                break
            parts = min(parts * 2, len(places))
    return evolve(plan, only=tuple(places))


def command_of(plan: Plan) -> str:
    """Return the command that reproduces *plan*, omitting the scenario's defaults."""
    minutes = str(plan.minutes).removesuffix(".0")
    words = [f"python -m simulations {plan.scenario} --seed {plan.seed}"]
    words.append(f"--nodes {plan.nodes} --minutes {minutes}")
    named = plan_of(plan.scenario, nodes=plan.nodes) if plan.scenario in SCENARIOS else Plan()
    if plan.strikes is None and plan.faults != named.faults:
        words.append(f"--faults {','.join(plan.faults)}")
    if plan.all_kinds:
        words.append("--all-kinds")
    if not plan.strikes and plan.strikes is not None and named.strikes != ():
        words.append("--faults none")
    words += [f"--strike {quote(text)}" for text in plan.asked]
    if plan.regions != named.regions:
        words.append(f"--regions {','.join(plan.regions)}")
    if plan.pace != named.pace:
        words.append(f"--pace {plan.pace}")
    if plan.overlay != named.overlay:
        words.append(f"--overlay {plan.overlay}")
    if plan.only is not None:
        words.append(f"--only {','.join(map(str, plan.only)) or 'none'}")
    if plan.signatures != "stand-in":
        words.append(f"--signatures {plan.signatures}")
    return " ".join(words)
