"""
Why a delivery has not landed yet.

A worker or lander that cannot advance one records the reason on the task. Waiting for a turn, for
a check or for a lander is derived on read. The codes `checking` and `queued` mean that nothing is
wrong.
"""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.core.errors import Conflict
from mesh.core.waits import Wait, began_before
from mesh.core.workers import TARGET_FAILING
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import current_delivery, holder_name, is_lease_expired
from mesh.features.landing.presence import Presence, presences, publishes
from mesh.features.landing.queue_index import QueueIndex
from mesh.features.landing.role import has_lander
from mesh.features.landing.target_state import target_state
from mesh.features.memory.handlers import caller_name
from mesh.operations.args import LandingWaitArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import from_json, iso
lazy from mesh.features.landing.delivered import delivered_change
lazy from mesh.features.landing.forge_writer import writing_nodes
lazy from mesh.features.landing.pull_requests import describe, is_proposed, record_of
lazy from mesh.features.landing.records import WAITING, Target, mapping_at, target_of, text_in

PULL_REQUEST: Final = "pull_request"
#: A wait that should end by itself, such as an outage, needs a person after this long. A guess.
LASTING_MS: Final = 30 * 60_000
#: Landers look at the queue every few seconds, so after this long without a claim none is running.
NO_LANDER_MS: Final = 2 * 60_000
#: After a lander has ended, a service manager or another lander has this long to act.
SUCCESSOR_MS: Final = 30_000


def lander_claim(context: Context, task_id: WorknodeId) -> Step | None:
    """Return the claim on a delivered task, unless its lease has expired."""
    holder = context.node.tasks.current_claim(task_id)
    return None if holder is None or is_lease_expired(context, task_id) else holder


def wait_of(context: Context, task_id: WorknodeId) -> Wait | None:
    """Return why a task in the stage `landing` waits, or what holds up the commit of a review."""
    node = context.node
    now_ms = context.node.now().wall_ms
    stage = node.tasks.stage(task_id, now_ms)
    if stage not in {Stage.LANDING, Stage.REVIEW}:
        return None
    delivery = current_delivery(node.replica, task_id)
    target = target_of(node.replica, task_id)
    if delivery is None or target is None:
        return None
    stored = mapping_at(node.replica, task_id, WAITING)
    if stored.get("attempt") == delivery.attempt and type(at_ms := stored.get("at_ms")) is int:
        at_ms = min(max(at_ms, 0), now_ms)
        wait: Wait = {
            "code": str(stored.get("code")),
            "message": str(stored.get("message")),
            "hint": text_in(stored.get("hint")) or "",
            "needs_person": stored.get("needs_person") is True or now_ms - at_ms > LASTING_MS,
            "since": iso(at_ms),
            "by": text_in(stored.get("by")),
        }
        is_failing = wait["code"] == TARGET_FAILING
        if recorded := _on_failing_target(context, target, wait) if is_failing else wait:
            is_landing = stage is Stage.LANDING and lander_claim(context, task_id) is None
            return _unless_left(context, task_id, target, recorded) if is_landing else recorded
    if stage is Stage.REVIEW:
        return None
    return _derived(context, task_id, target, milliseconds(delivery.judged_hlc))


def troubled(context: Context) -> list[WorknodeId]:
    """
    Return the deliveries whose wait may need a person, without reading those of a moving queue.

    A derived wait gets worse only with age. So if the oldest of some alike deliveries is merely
    queued, and not because of a prerequisite, so are the others.
    """
    backlog = context.node.tasks
    found, groups = QueueIndex.of(context.node).alike()
    for group in groups:
        oldest = next((task for task in group if not backlog.links.prerequisites(task)), None)
        wait = oldest and wait_of(context, oldest)
        if not wait or wait["code"] != "queued":
            found += group
    return sorted(found, key=lambda task: (backlog.order.urgency(task), task))


def _unless_left(context: Context, task_id: WorknodeId, target: Target, wait: Wait) -> Wait:
    """Return a recorded *wait*, corrected if the lander that would end it has itself ended."""
    replica = context.node.replica
    landers = list(presences(context, task_id, target))
    cell = replica.store.register(task_id, NS_PLAIN, WAITING)
    last = _last_lander(context, target, landers)
    # A lander whose node publishes no presence may have recorded it, and be waiting to try again.
    if last is None or not (cell is not None and publishes(context, replica.author_of(cell.dot))):
        return wait
    missing = _no_lander(context, target, wait, last)
    if wait["needs_person"]:
        return {**wait, "hint": "; then, ".join(filter(None, (wait["hint"], missing["hint"])))}
    return {**missing, "message": f"{missing['message']}; before that: {wait['message']}"}


def _last_lander(context: Context, target: Target, landers: list[Presence]) -> Presence | None:
    """Return the lander that ended last, if none is left and none has come in time."""
    if not landers or any(lander.is_running for lander in landers):
        return None
    last = max(landers, key=lambda lander: lander.ended_ms)
    if abs(context.node.now().wall_ms - last.ended_ms) < SUCCESSOR_MS:
        return None
    others = writing_nodes(context) if target["pull_request"] else _claimants(context, target)
    return last if all(publishes(context, other) for other in others) else None


def _no_lander(context: Context, target: Target, wait: Wait, last: Presence | None) -> Wait:
    branch = target["branch"]
    command = f"mesh land {branch}{' --via mesh' if target['via'] == 'mesh' else ''}"
    command += " --pull-request --watch" if target["pull_request"] else ""
    command += " --check COMMAND" if target["checked"] else ""
    message = f"no lander is running for {branch}"
    place = "in a clone"
    if last is not None:
        machine = context.labels()(last.author) or last.author.hex()[:8]
        kind = "writer" if target["pull_request"] else "lander"
        message += f": the {kind} on {machine} "
        message += "has stopped" if last.ended_ms else "cannot be reached"
        place += f" on {machine}" if target["via"] == "mesh" else ""
    hint = f"{place}, run: {command}"
    return {**wait, "code": "no_lander", "message": message, "hint": hint, "needs_person": True}


def _on_failing_target(context: Context, target: Target, wait: Wait) -> Wait | None:
    """Add the state of the repair to *wait*; None if the target has passed since."""
    state = target_state(context, target["repository"] or "", target["branch"])
    if state["passed_at"] is not None and began_before(wait, state["passed_at"]):
        return None
    repair = state["repair"]
    if repair is None:
        return {**wait, "needs_person": True}
    is_moving = repair["stage"] in {Stage.RUNNING, Stage.LANDING}
    hint = f"its repair, task {repair['short']}, is in the stage {repair['stage']}"
    if not is_moving:
        hint += f": see `mesh why {repair['short']}`, or push a fix to {target['branch']}"
    return {**wait, "hint": hint, "needs_person": not is_moving}


def _derived(context: Context, task_id: WorknodeId, target: Target, queued_ms: int) -> Wait:
    node = context.node
    branch = target["branch"]

    def wait(code: str, message: str, by: str | None = None) -> Wait:
        since = iso(queued_ms)
        return Wait(code=code, message=message, hint="", needs_person=False, since=since, by=by)

    if (claim := lander_claim(context, task_id)) is not None:
        name = holder_name(context, claim)
        checking = wait("checking", f"{name} is landing it on {branch}", by=name)
        return {**checking, "since": iso(milliseconds(claim.hlc))}
    landers = list(presences(context, task_id, target))
    last = _last_lander(context, target, landers)
    if target["pull_request"] and (on_forge := _on_forge(context, task_id, wait("", ""))):
        # One pass of a writer is meant to leave pull requests to their reviewers.
        if last is None or (last.has_resigned and on_forge["needs_person"]):
            return on_forge
        return _no_lander(context, target, on_forge, last)
    delivery = current_delivery(node.replica, task_id)
    if delivery is not None and (after := delivered_change(context, task_id, delivery)["after"]):
        return wait("queued", f"it lands after {', '.join(other[:8] for other in after[:5])}")
    is_mesh = target["via"] == "mesh"
    has_role = not is_mesh or has_lander(context, target["repository"] or "", branch)
    queued = wait("queued", f"it is in the queue of {branch}")
    age_ms = node.now().wall_ms - queued_ms
    if not has_role or (last is not None and age_ms >= SUCCESSOR_MS):
        return _no_lander(context, target, queued, last)
    if _claimants(context, target) or age_ms < NO_LANDER_MS:
        return queued
    running = next((lander for lander in landers if lander.is_running), None)
    if running is None:
        return _no_lander(context, target, queued, None)
    if age_ms < LASTING_MS:
        return queued
    machine = context.labels()(running.author) or running.author.hex()[:8]
    stalled = wait("stalled", f"the lander on {machine} is running, but takes no delivery")
    hint = "look at that lander's output; if it hangs, restart it"
    return {**stalled, "hint": hint, "needs_person": True}


def _on_forge(context: Context, task_id: WorknodeId, wait: Wait) -> Wait | None:
    """Fill in *wait* for a delivery that is in its pull request, or cannot have one yet."""
    replica = context.node.replica
    delivery = current_delivery(replica, task_id)
    record = record_of(replica, task_id)
    if record is not None and is_proposed(replica, task_id, delivery):
        message = f"{describe(record)} {record['waits']}"
        since = iso(record["at_ms"])
        wait = {**wait, "hint": record["url"], "needs_person": record["needs_person"]}
        return {**wait, "code": PULL_REQUEST, "message": message, "since": since}
    if delivery is not None and (after := delivered_change(context, task_id, delivery)["after"]):
        names = ", ".join(other[:8] for other in after[:5])
        message = f"its pull request waits for {names} to land"
        if record is not None and record["is_stacked"]:
            message = f"{describe(record)} is updated after those of {names}"
        return {**wait, "code": "queued", "message": message}
    return None


@define
class _Sightings:
    """When this node last looked for landers' claims, and last saw each node's on a branch."""

    looked_ms: int = 0
    seen_ms: dict[str, dict[NodeKey, int]] = field(factory=dict)


def _claimants(context: Context, target: Target) -> list[NodeKey]:
    """Return the nodes that lately had a claim for *target*. A lander has none between turns."""
    node = context.node
    sightings = context.services.get(_Sightings)
    now_ms = node.now().wall_ms
    if abs(now_ms - sightings.looked_ms) >= min(1_000, NO_LANDER_MS):
        sightings.looked_ms = now_ms
        for task in QueueIndex.of(node).claimed():
            if (claim := lander_claim(context, task)) and (other := target_of(node.replica, task)):
                author = node.replica.author_of(claim.at)
                sightings.seen_ms.setdefault(other["branch"], {})[author] = now_ms
    seen_ms = sightings.seen_ms.get(target["branch"], {})
    return [author for author, at_ms in seen_ms.items() if now_ms - at_ms <= NO_LANDER_MS]


def clear_writes(context: Context, task_id: WorknodeId) -> list[Write]:
    """Return the write that ends a recorded wait, if there is one."""
    is_waiting = mapping_at(context.node.replica, task_id, WAITING)
    return [SetRegister(task_id, NS_PLAIN, WAITING, None)] if is_waiting else []


async def record(context: Context, args: LandingWaitArgs) -> Wait | None:
    """
    Record why a task's work cannot advance, or without a code that it advances again.

    Landers call this after every try. A repetition writes nothing, even if it is worded otherwise,
    so that the wait keeps its age.
    """
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    # A worker finds that it cannot publish a commit just before it delivers it.
    attempt = current_delivery(replica, task_id) or replica.store.task_state(task_id).holder
    if attempt is None:
        short = short_id(replica, task_id)
        raise Conflict(f"task {short} has no work that could wait", hint=f"see: mesh show {short}")
    stored = mapping_at(replica, task_id, WAITING)
    wait = {name: value for name, value in args.items() if name != "node"}
    wait["attempt"] = attempt.attempt
    writes = clear_writes(context, task_id) if args["code"] is None else []
    is_repeated = all(stored.get(key) == wait[key] for key in ("code", "attempt", "needs_person"))
    if is_repeated and args["code"] == TARGET_FAILING:
        # The stored wait has lapsed if the target has passed in between.
        shown = wait_of(context, task_id)
        is_repeated = shown is not None and shown["code"] == TARGET_FAILING
    if args["code"] is not None and not is_repeated:
        wait |= {"by": caller_name(context), "at_ms": context.node.now().wall_ms}
        writes = [SetRegister(task_id, NS_PLAIN, WAITING, from_json(wait))]
    if writes:
        await context.submit(writes)
    return wait_of(context, task_id)
