"""Operations on work: taking it, reporting on it, finishing it, giving it back."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Any, Final

import trio

from capability.ids import session_id
from capability.ops import NS_PLAIN, NS_WORK
from mesh.core.errors import BackPressure, Conflict, Denied, Precondition
from mesh.core.inputs import LOCAL
from mesh.core.writes import ClaimTask, FinishTask, ReleaseTask, SetRegister, Write
from mesh.features.agents.assignment import assignees, mine
from mesh.features.agents.claim_views import (
    LEASE_BEATS,
    Caller,
    claim_view,
    in_words,
    is_away,
    is_silent,
    told,
    way_on,
    who_holds,
    work_view,
)
from mesh.features.agents.registry import agent_writes, helped_write
from mesh.features.memory.handlers import comment_on, known_fixes
from mesh.features.policy.gates import deliver
from mesh.features.policy.plans import refuse_committed
from mesh.features.tasks.ready import count, explain, list_ready
from mesh.features.tasks.results import account_of
from mesh.features.tasks.selection import Find, best, find_elsewhere, is_elsewhere
from mesh.features.voting.voters import claim_writes, deciders
from mesh.operations.context import Context
from mesh.operations.timeslice import Turns, caught_up
from mesh.swarm.selection import heard_s
from mesh.worknode.names import short_id
from mesh.worknode.reading import look
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.store import STATUS
from mesh.worknode.text import instant_value, parse_duration
from mesh.worknode.view import kind_of

#: Tasks that one `ready --claim` tries to get; each was lost to somebody else. A guess.
_TRIES_MAX: Final = 16


# -- taking -------------------------------------------------------------------------------------


async def ready(context: Context, given: dict[str, Any]) -> Any:
    await caught_up(context.node, Turns(context.node))
    if given["claim"]:
        node = await claim_best(context, given)
        return None if node is None else work_view(context, node, given)
    return await (explain if given["explain"] else list_ready)(context, given)


async def claim_best(context: Context, given: dict[str, Any], find: Find = best) -> bytes | None:
    """Claim the best task that is to be had; None if there is none."""
    node, session = context.node, given["session"] or ""
    for _ in range(_TRIES_MAX):
        await node.settled()
        task, pause = find(context, given)
        if task is None:
            break
        promised = node.tasks.promised
        promised.add(task)
        with suppress(Conflict, Precondition):  # Somebody was faster.
            try:
                if pause:
                    await trio.sleep(pause)
                    await node.settled()
                await _claim(context, task, given)
            except Denied:
                # It may not work for others; that is no reason to stop waiting for its own.
                if find is not best or not is_elsewhere(context, task):
                    raise
                break
            finally:
                promised.discard(task)
            if node.beats.links:
                await trio.sleep(heard_s(node.beats))
                await node.settled()
                _refuse_lost(context, task, given)
            node.waiting.found(session)
            return task
    now_ms = node.now().mono_ms
    node.waiting.found_none(session, now_ms)
    await node.idle(node.waiting.count(now_ms))
    return None


async def steal(context: Context, given: dict[str, Any]) -> Any:
    """Take a task of another region, whatever there is to do in the own one."""
    if not context.node.beats.region:
        raise Precondition(
            "this node is in no region, so all tasks are its own",
            hint="say where it is: mesh up --region us-east",
        )
    node = await claim_best(context, given, find_elsewhere)
    return None if node is None else work_view(context, node, given)


async def claim(context: Context, given: dict[str, Any]) -> Any:
    node = resolve(context.node.replica, given["node"])
    await _claim(context, node, given)
    return work_view(context, node, given)


def _lease_ms(context: Context, given: dict[str, Any]) -> int:
    """How long the caller may be silent; people, who type at a terminal, for ever."""
    if given["offline"]:
        return 1_000 * parse_duration(given["offline"])
    return 0 if given["person"] else LEASE_BEATS * context.node.beats.beat_ms


async def _claim(context: Context, node: bytes, given: dict[str, Any]) -> None:
    """Claim *node* for the caller, or raise Conflict or Precondition, with nothing changed."""
    _refuse_marked(context, node, given)
    await _take(context, _claim_write(context, node, given), given)
    replica = context.node.replica
    holder = replica.store.course(node).holder
    if holder is None or not Caller.of(context, given).has_made(replica, holder):
        raise _held(context, node)


async def _take(context: Context, claim: ClaimTask, given: dict[str, Any], *more: Write) -> None:
    """Claim a task, with the permit of its voters if need be, and do *more* with it."""
    taking = context.node.tasks.taking
    taking.append(claim.node)
    try:
        # Who hangs up after his permit has the task, and others see it: it can be given back.
        with trio.CancelScope(shield=deciders(context, claim.node) is not None):
            writes = await claim_writes(context, claim, given)
            await _write(context, claim.node, [*writes, *more], given)
    finally:
        taking.remove(claim.node)


def _claim_write(context: Context, node: bytes, given: dict[str, Any]) -> ClaimTask:
    """Claims *node* if it is free, or takes it over from somebody silent."""
    replica, backlog = context.node.replica, context.node.tasks
    kind = kind_of(replica.store, node)
    if kind not in CLAIMABLE:
        raise Precondition(
            f"{short_id(replica, node)} is a {kind}, and only tasks are claimed",
            hint="mesh ready",
        )
    course = replica.store.course(node)
    lease_ms, holder = _lease_ms(context, given), course.holder
    if holder is not None and Caller.of(context, given).has_made(replica, holder):
        return ClaimTask(node, lease_ms)
    if holder is not None and not is_silent(context, node):
        raise _held(context, node, given)
    waits = backlog.waits(node, context.node.now().wall_ms)
    # Whoever names a task that has failed lately wants to try it now; and whoever has marked one as
    # begun has not claimed it by that, and goes on with it.
    may_claim = waits is None or waits.may_claim or waits.is_marked
    if waits is not None and holder is None and not may_claim:
        error = BackPressure if waits.is_full else Precondition
        short = short_id(replica, node)
        row = backlog.row(node)
        hint = way_on("" if waits.on or row is None else row.status, short)
        if waits.why == "waits for":
            first = short_id(replica, waits.on[0])
            hint = f"finish that, or go on without it: mesh dep waive {short} {first}"
        raise error(f"{short} {in_words(replica, waits)}", hint=hint)
    return ClaimTask(node, lease_ms, over=None if holder is None else holder.at)


def _refuse_marked(context: Context, node: bytes, given: dict[str, Any]) -> None:
    """Leave a task to those who are at it, as its status and its assignees say by hand."""
    replica = context.node.replica
    waits = context.node.tasks.waits(node, context.node.now().wall_ms)
    names = assignees(replica, node)
    if waits is None or not waits.is_marked or not names or mine(context, given)(node):
        return
    short = short_id(replica, node)
    raise Conflict(
        f"{short} {waits.why}, by {', '.join(names)}", hint=f"if not: mesh release {short}"
    )


def _held(
    context: Context, node: bytes, given: Mapping[str, Any] = MappingProxyType({})
) -> Conflict:
    replica = context.node.replica
    course, short = replica.store.course(node), short_id(replica, node)
    if course.holder is None:
        return Conflict(f"{short} is {course.status}", hint="take another: mesh ready --claim")
    hint = "take another: mesh ready --claim"
    if given.get("person"):
        # People know whether somebody is gone for good; an agent would help itself.
        hint += f"; if nobody is at it any more: mesh release --force {short}"
    is_gone = is_away(context, replica.table.authors[course.holder.at >> 16])
    away = ", whose machine is not heard" if is_gone else ""
    return Conflict(f"{short} is held by {who_holds(context, course.holder)}{away}", hint=hint)


async def _write(context: Context, node: bytes, writes: list[Write], given: dict[str, Any]) -> None:
    """Do *writes*, and say beside them who works, and where."""
    session, mesh = given["session"] or "", context.node
    process, region = given["process"] or "", mesh.beats.region
    who = agent_writes(mesh.replica, session, process, node_name=mesh.name, region=region)
    beside = [*who, *_branch(context, node, given)]
    if is_elsewhere(context, node) and any(isinstance(w, FinishTask) and w.ok for w in writes):
        beside.append(helped_write(mesh.replica, session, mesh.tasks.region(node)))
    try:
        await context.node.submit([*beside, *writes], session=session)
    except Denied:
        if not beside:
            raise
        # Whoever may work below one project only has no place among the agents.
        await context.node.submit(writes, session=session)
    except Conflict as error:
        raise _held(context, node) from error


# -- holding ------------------------------------------------------------------------------------


async def renew(context: Context, given: dict[str, Any]) -> Any:
    """Whether the caller's claim holds; the node's own beats keep it."""
    node = resolve(context.node.replica, given["node"])
    _refuse_lost(context, node, given)
    return work_view(context, node, given)


def _refuse_lost(context: Context, node: bytes, given: dict[str, Any]) -> None:
    """Tell a caller whose claim is over, and who may not have heard of it."""
    replica = context.node.replica
    course = replica.store.course(node)
    own = Caller.of(context, given).last_claim(replica, course)
    if own is None or own is course.holder:
        return
    now = "" if course.holder is None else f", {who_holds(context, course.holder)} works on it"
    raise Conflict(
        f"your claim on {short_id(replica, node)} is over: {told(course, own)}{now}",
        hint="stop; what is finished can still be delivered: mesh done",
    )


async def progress(context: Context, given: dict[str, Any]) -> Any:
    """Percent and a note; whoever has lost the task is told instead."""
    node = resolve(context.node.replica, given["node"])
    _refuse_lost(context, node, given)
    writes: list[Write] = [SetRegister(node, NS_WORK, "progress", given["percent"])]
    writes += [*_note(context, node, given), *_branch(context, node, given)]
    await context.node.submit(writes, session=given["session"] or "", level=LOCAL)
    return work_view(context, node, given)


def _note(context: Context, node: bytes, given: dict[str, Any]) -> list[Write]:
    """A comment, if one was given."""
    return [comment_on(context, given, node, given["note"])] if given["note"] else []


def _branch(context: Context, node: bytes, given: dict[str, Any]) -> list[Write]:
    """Where the work is, for whoever goes on with it."""
    branch = given.get("branch")
    known = look(context.node.replica, node).register(NS_PLAIN, "branch")
    return [SetRegister(node, NS_PLAIN, "branch", branch)] if branch not in (None, known) else []


async def release(context: Context, given: dict[str, Any]) -> Any:
    """Give a task back, so that others are offered it at once."""
    node = resolve(context.node.replica, given["node"])
    replica = context.node.replica
    holder = replica.store.course(node).holder
    waits = context.node.tasks.waits(node, context.node.now().wall_ms)
    is_marked = waits is not None and waits.is_marked
    if holder is None and not is_marked:
        raise Precondition(f"nobody holds {short_id(replica, node)}", hint="mesh agents")
    if (
        holder is not None
        and not given["force"]
        and not Caller.of(context, given).has_made(replica, holder)
    ):
        raise _held(context, node)
    free = SetRegister(node, *STATUS, "pending")
    writes: list[Write] = [free if is_marked else ReleaseTask(node, by_right=given["force"])]
    writes += _note(context, node, given)
    if given["later"]:
        until_ms = context.node.now().wall_ms + 1_000 * parse_duration(given["later"])
        writes.append(SetRegister(node, NS_PLAIN, "not_before", instant_value(until_ms)))
    await context.node.submit(writes, session=given["session"] or "")
    return work_view(context, node, given)


# -- ending -------------------------------------------------------------------------------------


async def done(context: Context, given: dict[str, Any]) -> Any:
    """Deliver the caller's work; a free task is claimed and finished in one."""
    node = resolve(context.node.replica, given["node"])
    session = given["session"] or ""
    await refuse_committed(context, given, node)
    claim = None if _may_deliver(context, node, given) else _claim_write(context, node, given)
    account = await account_of(context, node, given["result"], session)
    check = await deliver(context, given, node, account)
    finish = FinishTask(node, ok=True, account=account)
    if check is None and claim is None:
        await _write(context, node, [finish], given)
    elif check is None and claim is not None:
        # Last: what voters let somebody have, and he does not claim, nobody else gets.
        await _take(context, claim, given, finish)
    found = work_view(context, node, given)
    if check is not None:
        found["checked_by"] = {key: context.view(check)[key] for key in ("id", "short", "title")}
    if given["claim_next"]:
        other = await claim_best(context, given)
        found["next"] = None if other is None else work_view(context, other, given)
    return found


def _may_deliver(context: Context, node: bytes, given: dict[str, Any]) -> bool:
    """Whether the caller has worked on *node*, holding it still or not, and not delivered yet."""
    replica = context.node.replica
    course, caller = replica.store.course(node), Caller.of(context, given)
    own = caller.last_claim(replica, course)
    results = [result for result in (course.result, *course.alternates) if result is not None]
    return own is not None and not any(
        result.attempt == own.attempt and caller.author == replica.table.authors[result.at >> 16]
        for result in results
    )


async def fail(context: Context, given: dict[str, Any]) -> Any:
    """Say that the work cannot be done this way; it is offered again after a while."""
    replica = context.node.replica
    node = resolve(replica, given["node"])
    _refuse_lost(context, node, given)
    if Caller.of(context, given).last_claim(replica, replica.store.course(node)) is None:
        short = short_id(replica, node)
        raise Conflict(f"you do not hold {short}", hint=f"mesh claim {short}, then mesh fail")
    writes: list[Write] = [FinishTask(node, ok=False, account=given["reason"])]
    await _write(context, node, writes, given)
    known = await known_fixes(context, given["reason"]) if given["reason"] else []
    return {**work_view(context, node, given), "known": known}


async def backlog(context: Context, given: dict[str, Any]) -> dict[str, int]:
    """How much there is to do."""
    return count(context, given)


# -- who ----------------------------------------------------------------------------------------


async def agents(context: Context, _: dict[str, Any]) -> Any:
    """Who holds what."""
    backlog = context.node.tasks
    nobody = Caller(b"", session_id(""))
    found = []
    for task in backlog.claimed():
        held = claim_view(context, task, nobody)
        assert held is not None, "it is claimed"
        author = bytes.fromhex(held["node_id"])
        beat = context.node.beats.last_beat(author)
        state = "away" if held["away"] else "working"
        shown = context.view(task)
        found.append(
            {
                "agent": held["agent"],
                "name": held["name"],
                "session": held["session"],
                "node": context.labels()(author) or held["node_id"][:8],
                "state": "silent" if held["lease"] == "silent" else state,
                "task": {key: shown[key] for key in ("id", "short", "title", "status")},
                "region": beat.region if beat is not None else None,
                "progress": shown["fields"].get("progress"),
                "since": held["since"],
                "lease": held["lease"],
            }
        )
    return found
