"""What `mesh status`, `mesh health` and the alerts say about pruning."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NotRequired, TypedDict

from mesh.features.agents.principals import member_refs
from mesh.features.pruning.service import LastFailure
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.pruning.safeguards import TWIN_REMEDY, PruningRefused
from mesh.replica.state.pruned_notes import is_converted
from mesh.worknode.syntax.text import iso
from mesh.worknode.system.node_profile import MemberRef
lazy from mesh.features.pruning import erasures, held_back, keeper, keeper_file, members, plan

#: Fewer failures in a row are usually a peer that has gone away. A guess.
FAILURES_MIN: Final = 3


class PruningProblem(TypedDict):
    """Why a pruning does not happen, and the next step."""

    subject: str
    found: str
    remedy: str


class PruningStatus(TypedDict):
    """The last pruning. Only the keeper knows `daily_s`, and how many `erasures` wait."""

    generation: int
    at: str | None
    daily_s: int | None
    erasures: int
    holders: list[MemberRef]
    problems: list[PruningProblem]
    #: Present once the mesh is encrypted. That counts as a generation, but sets no `at`.
    encrypted: NotRequired[bool]


def pruning_status(context: Context) -> PruningStatus | None:
    """Return None if no person has asked for a pruning, and the mesh is not encrypted."""
    node = context.node
    own = node.prunings.own
    daily_s = keeper_file.load(node).daily_s
    found = list(problems(node))
    waiting = erasures.waiting(node)
    if own is None and daily_s is None and not found and not waiting:
        return None
    pruned_ms = plan.last_pruned_ms(node)
    status: PruningStatus = {
        "generation": own.generation if own else 0,
        "at": iso(pruned_ms) if pruned_ms else None,
        "daily_s": daily_s,
        "erasures": len(waiting),
        "holders": member_refs(context, members.holders(node)),
        "problems": found,
    }
    if is_converted(node.replica.store):
        status["encrypted"] = True
    return status


def problems(node: Node) -> Iterator[PruningProblem]:
    if (attempt := node.prunings.attempt()) is not None and (error := attempt.error) is not None:
        is_refused = isinstance(error, PruningRefused)
        if is_refused or attempt.failures >= FAILURES_MIN:
            verb = "refuses" if is_refused else "cannot follow"
            found = f"this node {verb} a pruning, and keeps its data: {error.message}"
            yield {"subject": "follow", "found": found, "remedy": error.hint or "run mesh doctor"}
    if twins := keeper.twins(node):
        yield {
            "subject": "twin",
            "found": f"a copy of the keeper has pruned differently: {members.names(node, twins)}",
            "remedy": TWIN_REMEDY,
        }
    if (error := node.services.get(LastFailure).error) is not None:
        found = f"the automatic pruning has failed: {error.message}"
        yield {"subject": "keeper", "found": found, "remedy": error.hint or "run mesh doctor"}


def warn_of_pruning(context: Context) -> None:
    node = context.node
    for problem in problems(node):
        context.warn(f"{problem['found']}; {problem['remedy']}")
    if held := held_back.warning(node):
        context.warn(held)
    if (noted := keeper_file.load(node)).jumps and noted.daily_s is not None:
        start_ms, end_ms = noted.jumps[-1]
        context.warn(
            f"the daily pruning does not count the time from {iso(start_ms)} to {iso(end_ms)}, as "
            "this node was off or its clock jumped; if the clock is right: mesh prune "
            f"--older-than {noted.daily_s}s --daily"
        )
    if holders := members.holders(node):
        lag = "still hold pruned data" if plan.last_pruned_ms(node) else "have not encrypted yet"
        context.warn(
            f"these members {lag}: {members.names(node, holders)}; let them sync, or run "
            "`mesh health` there"
        )
