"""After a scenario's last event: end all faults, help every task to its end, and read it back."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import suppress
from typing import Any

from mesh import MeshError, NotFound
from mesh.node.node import Node
from mesh.worknode.items.resolve import resolve
from mesh.worknode.state.statehash import leaf
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.folders import is_created_in
from tests.judging.history import ALL, History
from tests.judging.ledger import FILE_NAME, digest, internal_errors, read_ledger
from tests.judging.programs import key_of
from tests.search.layout import CATCH_UP_S, FOUNDER, SWARM
from tests.search.world import World

FINAL_STAGES = {"done", "cancelled"}
LOOK_PERIOD_S = 3
#: Longer than any sleep of a program, and than the wait for a lost call's outcome by a wrong clock.
SILENCE_S_MAX = 300
SETTLE_S_MAX = 1_200
REDRIVES_MAX = 4


def settle(world: World) -> None:
    """Do whatever a person must, until every task has ended or nothing happens any more."""
    has_lasting_fault = any(feature.has_lasting_fault() for feature in world.features)
    if has_lasting_fault:
        _wind_down(world)
        _finish_apart(world)
    world.heal()
    for host in world.cluster.names:
        world.start(host)
    world.cluster.sleep(CATCH_UP_S)
    if not has_lasting_fault:
        _wind_down(world)
    _finish(world)
    _outlast_wrong_clocks(world)


def _outlast_wrong_clocks(world: World) -> None:
    """The others park what a host has dated ahead, also after its clock has been corrected."""
    faults = History(read_ledger(world.ledger.folder)).faults
    ends_s = [fault.end + CATCH_UP_S for fault in faults if fault.kind == "clock"]
    if ends_s:
        world.cluster.sleep(max(0, max(ends_s) - time.time()))
        _finish(world)


def _wind_down(world: World) -> None:
    for feature in world.features:
        feature.wind_down()


def _finish_apart(world: World) -> None:
    _finish(world)
    since_s = time.time() - SILENCE_S_MAX
    for task in _open_tasks(world):
        world.note("stalled", host=FOUNDER, since=since_s, **_why_open(world, task))


def _resume_all(world: World) -> None:
    paused = History(read_ledger(world.ledger.folder)).acks("pause", "brake")
    for key in sorted({ack["key"] for ack in paused}):
        world.act("resume", FOUNDER, key)


def _finish(world: World) -> None:
    _resume_all(world)
    ledger_file = world.ledger.folder / FILE_NAME
    redrives: Counter[str] = Counter()
    began_s = changed_s = time.time()
    while tasks := _open_tasks(world):
        world.tend()
        size = ledger_file.stat().st_size
        world.act("yes", FOUNDER, ALL)
        world.act("approve", FOUNDER, ALL)
        # A pause from a host whose clock is ahead can arrive after the resumption.
        if any(task["stage"] == "paused" for task in tasks):
            _resume_all(world)
        for task in tasks:
            _help(world, task, redrives)
        world.cluster.sleep(LOOK_PERIOD_S)
        if ledger_file.stat().st_size > size:
            changed_s = time.time()
        if time.time() > min(changed_s + SILENCE_S_MAX, began_s + SETTLE_S_MAX):
            break
    world.cluster.sleep(LOOK_PERIOD_S)


def _help(world: World, task: Any, redrives: Counter[str]) -> None:
    key = key_of(task["title"])
    if task["stage"] == "failed" and redrives[task["id"]] < REDRIVES_MAX:
        redrives[task["id"]] += 1
        world.act("redrive", FOUNDER, key, task["id"])
        # Once its `on_failure` has begun, a declared task needs a fresh start.
        if "handler" in task and world.founder.show(task["id"]).stage == "failed":
            world.act("fresh", FOUNDER, key, task["id"])
    elif task["stage"] in {"waiting", "ready"}:
        shown = world.founder.show(task["id"])
        code = (shown["wait"] or {}).get("code")
        if code == "whole_budget":
            world.act("resume", FOUNDER, key, task["id"])
        elif code == "blocked" and _has_lost_its_grant(world, key):
            world.note("by_hand", action="reopen an exclusive task", key=key)
            with world.people[FOUNDER].trying("reopen", key, has_failed=False, resumes=False):
                world.founder.reopen(task["id"])
        elif code == "tickets_lost":
            world.founder.ask("resume", node=SWARM, once=True)
        elif code == "receiving" and not shown.get("unread_count"):
            world.act("send", FOUNDER, key, task["id"])


def _has_lost_its_grant(world: World, key: str) -> bool:
    """Whether the last holder of an exclusive task has had its rights ended."""
    history = History(read_ledger(world.ledger.folder))
    revoked = {host for it in history.faults if it.kind == "revoke" for host in it.hosts}
    return history.is_exclusive(key) and history.runs[key][-1].host in revoked


def _open_tasks(world: World) -> list[Any]:
    tasks = world.founder.list(under=SWARM, kind="task")
    return [it for it in tasks if it["stage"] not in FINAL_STAGES and not _is_held(world, it)]


def _is_held(world: World, task: Any) -> bool:
    """Whether a task waits, as documented, for a cancelled prerequisite or below such a task."""
    if task["stage"] != "waiting":
        return False
    reasons = world.founder.ask("why", node=task["id"])
    return any(it["stage"] == "cancelled" or "cancelled" in (it["why"] or "") for it in reasons)


def read_back(world: World) -> None:
    _read_what_is_open(world)
    for key, task in world.ids.items():
        views = {host: _view(person.session, task) for host, person in world.people.items()}
        world.note("views", key=key, by_host=views)
        world.note("final", key=key, **views[FOUNDER])
        if result_digest := views[FOUNDER].get("digest"):
            world.note("result", key=key, digest=result_digest)
    for feature in world.features:
        feature.read_back()
    with world.people[FOUNDER].trying("report", ALL):
        world.founder.ask("report")

    verdict = world.cluster.verdict()
    world.note("verdict", repeated=sorted({step for _, step in verdict.repeated}))
    world.note("settled", hashes=[_state_hash(world, host) for host in world.people], awaited=[])
    for host in world.cluster.names:
        with suppress(FileNotFoundError):
            log = (world.cluster.home(host) / "node.log").read_text(errors="replace")
            for error, count in internal_errors(log).items():
                world.note("internal_error", log=host, error=error, count=count)
    world.note("finished")


def _state_hash(world: World, host: str) -> str:
    """A restricted host counts as having the founder's state if its part of that is equal."""
    is_restricted = host in world.scenario.get("restricted", ())
    if is_restricted:
        own, whole = (world.cluster._thread(it).call(_leaves) for it in (host, FOUNDER))
        if differing := sorted(it for it in own.keys() | whole if own.get(it) != whole.get(it)):
            return f"{host} differs in {differing[:5]}"
    session = world.people[FOUNDER if is_restricted else host].session
    return str(session.ask("status")["state_hash"])


async def _leaves(node: Node) -> dict[str, object]:
    """Return the hash of each item of the swarm, by its id."""
    await node.seal()
    store = node.replica.store
    swarm = resolve(node.replica, SWARM)
    items = (it for it in list(store.origins) if is_created_in(store, it, swarm))
    return {id_text(it): leaf(store, it) for it in items if store.exists(it)}


def _read_what_is_open(world: World) -> None:
    founder = world.founder
    stuck = _open_tasks(world)
    for task in stuck:
        world.note("stuck", **_why_open(world, task))
    if stuck:
        return
    for part in founder.list(under=SWARM, kind="subtask"):
        if part["stage"] not in FINAL_STAGES and not _is_held(world, part):
            world.note("leftover", what=f"the part {part['path']}")
    for question in founder.questions():
        world.note("leftover", what=f"the question {question['text']!r}")


def _why_open(world: World, task: Any) -> dict[str, str]:
    why = "; ".join(str(reason["why"]) for reason in world.founder.ask("why", node=task["id"]))
    return {"key": key_of(task["title"]), "stage": task["stage"], "why": why}


def _view(session: Any, task: str) -> dict[str, Any]:
    """Return what one host shows of a task."""
    try:
        shown = session.show(task)
    except NotFound:
        # An archived task leaves no trace when it is pruned.
        return {"stage": "Pruned"}
    if shown["kind"] == "pruned_task":
        return {"stage": "Pruned"}
    view = {"stage": shown["stage"], "flags": sorted(it["code"] for it in shown.get("flags") or ())}
    if shown["stage"] != "done":
        return view
    try:
        result = session.result(task, timeout_s=5)
    except MeshError as error:
        return view | {"digest": f"{type(error).__name__}: {error}"}
    return view | {"digest": digest(result), "got": result["got"]}
