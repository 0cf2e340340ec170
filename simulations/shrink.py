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

from simulations.run import Plan, attempt, strikes_of
from simulations.scenarios import SCENARIOS, plan_of

#: The maximum number of runs per minimization, which takes a few minutes.
RUNS_MAX: Final = 60
#: How to start the simulator from a source checkout. An installed package has `mesh sim`.
PROGRAM: Final = "python -m simulations"


def invariant_of(violation: str) -> str:
    """Return the name of the invariant that a violation message refers to, which is its prefix."""
    return violation.partition(": ")[0]


def fails(plan: Plan, *, invariants: Collection[str] | None = None) -> bool:
    """Run a simulation, and return whether it violates any invariant, or one of *invariants*."""
    broken = {invariant_of(violation) for violation in attempt(plan).violations}
    return bool(broken if invariants is None else broken.intersection(invariants))


def shrink(plan: Plan, *, is_failing: Callable[[Plan], bool] = fails) -> Plan:
    """
    Minimize a failing simulation run: return *plan* with as few faults as still make it fail.

    At most `RUNS_MAX` runs are tried, and *plan* itself must fail. A run whose few faults all have
    no effect also fails, as `coverage`, so *is_failing* should test for the original invariant.
    """
    budget = [RUNS_MAX]

    def still_fails(candidate: Plan) -> bool:
        if budget[0] <= 0:
            return False
        budget[0] -= 1
        return is_failing(candidate)

    indexes = list(range(len(strikes_of(plan)))) if plan.only is None else list(plan.only)
    parts = 2
    while len(indexes) > 0 and parts <= max(2, len(indexes)):
        size = -(-len(indexes) // parts)
        for begin in range(0, len(indexes), size):
            rest = indexes[:begin] + indexes[begin + size :]
            if still_fails(evolve(plan, only=tuple(rest))):
                indexes = rest
                parts = max(parts - 1, 2)
                break
        else:
            if size <= 1:
                break
            parts = min(parts * 2, len(indexes))
    return evolve(plan, only=tuple(indexes))


def command_of(plan: Plan, program: str = PROGRAM) -> str:
    """Return the shell command that reproduces a simulation run, omitting default options."""
    minutes = str(plan.minutes).removesuffix(".0")
    arguments = [f"{program} {plan.scenario} --seed {plan.seed}"]
    arguments.append(f"--nodes {plan.nodes} --minutes {minutes}")
    defaults = plan_of(plan.scenario, nodes=plan.nodes) if plan.scenario in SCENARIOS else Plan()
    if plan.strikes is None and plan.faults != defaults.faults:
        arguments.append(f"--faults {','.join(plan.faults)}")
    if plan.all_kinds:
        arguments.append("--all-kinds")
    if not plan.strikes and plan.strikes is not None and defaults.strikes != ():
        arguments.append("--faults none")
    arguments += [f"--strike {quote(text)}" for text in plan.strike_specs]
    if plan.regions != defaults.regions:
        arguments.append(f"--regions {','.join(plan.regions)}")
    if plan.pace != defaults.pace:
        arguments.append(f"--pace {plan.pace}")
    if plan.overlay != defaults.overlay:
        arguments.append(f"--overlay {plan.overlay}")
    if plan.only is not None:
        arguments.append(f"--only {','.join(map(str, plan.only)) or 'none'}")
    if plan.signatures != "stand-in":
        arguments.append(f"--signatures {plan.signatures}")
    return " ".join(arguments)
