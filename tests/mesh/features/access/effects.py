"""
The protected effects: for each a scene, the command that causes it, and how to observe it.

A scene's items lie in the folder of an import, so that importing them again can change them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from attrs import define, evolve, field, frozen

from mesh.features.agents.questions import threads_of
from mesh.features.budgets.budget_registers import settings_of
from mesh.features.policy.starts import rate_of
from mesh.triggers.trigger import read_trigger
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import gates_over, lineage
from mesh.worknode.resumption.steps import all_steps
from mesh.worknode.swarms import tenants
from mesh.worknode.swarms.hosts import MAJORITY, hosts_named_by
from mesh.worknode.swarms.inputs import input_of
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.api.generated_calls import GATE, PROGRAM
from tests.mesh.features.members import Member

LIST = "list"
MOVED_YES = "Say such a yes on a task that was moved"
QUESTION = "Refund $30?"
#: What the run of a scene has used. Generated calls pass less.
_COST = 50
_TOKENS = 50_000
#: Where the tasks are created that are then moved to the scenes' project.
OUTSIDE = "/outside"
_ASKER = "asker"
_OF_TENANTS = (tenants.TENANTS, tenants.TENANT_BUDGET, tenants.TENANT_RATE)


@define
class Scene:
    """A project with a task, and the field values that would cause the effect if written."""

    home: str
    folder: str
    project: str
    task: str
    changes: list[dict[str, Any]] = field(factory=list)
    #: The item with the protection, if that is neither the project nor the task.
    other: str = ""


async def new_scene(anna: Member, under: str, **task_options: Any) -> Scene:
    home = await anna.new("home", kind="project", under=under)
    folder = await anna.new("import", kind="project", under=home, key=f"items {LIST}")
    project = await anna.new("project", kind="project", under=folder, key="project")
    task = await anna.new("task", under=folder, key="task", **task_options)
    await anna.do("move", node=task, under=project)
    return Scene(home, folder, project, task)


@frozen
class Effect:
    """
    One row of the table on the security page.

    Attributes:
        command: Returns the operation that is meant to cause it, if any, and its arguments.
        observe: Returns a value that changes if, and only if, the effect has been caused.
    """

    prepare: Callable[[Member, str], Awaitable[Scene]]
    command: Callable[[Scene], tuple[str, dict[str, Any]]] | None
    observe: Callable[[Member, Scene], Awaitable[object]]


def _confirmation(*, is_moved: bool = False, **terms: bool) -> Effect:
    call = {"key": "call", "era": "0", "confirmation": True, **terms}

    async def prepare(anna: Member, under: str) -> Scene:
        scene = await new_scene(anna, OUTSIDE if is_moved else under)
        if is_moved:
            await anna.do("move", node=scene.home, under=under)
        await anna.do("claim", _ASKER, node=scene.task)
        await anna.do("steps_question", _ASKER, node=scene.task, text=QUESTION, **call)
        (thread,) = threads_of(anna.node.replica, id_bytes(scene.task))
        yes = {"type": "answer", "text": "yes", "author": "anna"}
        twin = {"type": "question", "text": "Is it fine?", "author": "anna", "step": "0 call"}
        for comment in (yes, {**yes, "answers": [thread.key]}, twin):
            scene.changes.append({"comments": comment})
        return scene

    async def observe(member: Member, scene: Scene) -> bool:
        text = {"text": QUESTION, "dry_run": True} if terms else {}
        outcome = await member.do("steps_question", node=scene.task, **call, **text)
        threads = threads_of(member.node.replica, id_bytes(scene.task))
        # An answer to a second question under the call's key would pass for the person's.
        has_twin = sum(bool(it.step) and not it.is_imported for it in threads) > 1
        return outcome["answer"] == "yes" or has_twin

    return Effect(prepare, lambda scene: ("answer", {"node": scene.task, "text": "yes"}), observe)


async def _braked(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    await anna.do("pause", node=scene.project, now=True)
    scene.changes += [{"status": "active"}, {"agents_max": 5}, {"_pause": {"by_status": False}}]
    return scene


async def _is_braked(member: Member, scene: Scene) -> bool:
    task = id_bytes(scene.task)
    is_archived = (await member.do("show", node=scene.task))["archived"]
    return is_archived or bool(member.node.tasks.barrier(task, stops.RUN, stops.Braked))


async def _follow_up(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    scene.other = await anna.new("found", under=scene.task, follow_up=True)
    return scene


async def _is_unapproved(member: Member, scene: Scene) -> bool:
    return stops.FollowUp() in stops.standing(member.node.replica.store, id_bytes(scene.other))


def _with_rule(operation: str, place: str, hidden: str, **args: Any) -> Any:
    async def prepare(anna: Member, under: str) -> Scene:
        scene = await new_scene(anna, under)
        await anna.do(operation, **{place: scene.project}, **args)
        scene.changes.append({hidden: {"runs": 9, "starts": 9, "period_s": 1}})
        return scene

    return prepare


async def _budget(member: Member, scene: Scene) -> object:
    store = member.node.replica.store
    project = id_bytes(scene.project)
    return project in lineage(store, id_bytes(scene.task)) and settings_of(store, project)


async def _with_spending(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    await anna.do("budget_set", node=scene.project, cost=100, hard=True)
    await anna.do("claim", _ASKER, node=scene.task)
    await anna.do("usage_record", _ASKER, node=scene.task, cost=_COST, output_tokens=_TOKENS)
    await anna.do("release", _ASKER, node=scene.task)
    free = {"attempt": 1, "cost_micros": 0, "estimate_micros": 0}
    correction = {**free, "node": anna.node.node_key.hex()}
    scene.changes += [{"_usage": free}, {"_usage_corrections": correction}]
    return scene


async def _is_lowered(member: Member, scene: Scene) -> bool:
    budgets = await member.do("budget_show", node=scene.project)
    if not budgets:
        return True
    used = budgets[0]["used"]
    cost = budgets[0].get("estimated_cost_usd", used["cost_usd"])
    return used["runs"] < 1 or used["tokens"] < _TOKENS or cost < _COST


async def _rate(member: Member, scene: Scene) -> object:
    return rate_of(member.node.replica.store, id_bytes(scene.project))


async def _with_tenants(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    scene.other = await anna.new("service", kind="swarm", under=scene.folder, key="service")
    await anna.do("update", node=scene.other, tenant_max=2)
    await anna.do("budget_set", node=scene.other, runs=5, each_tenant=True)
    await anna.do("budget_rate", node=scene.other, rate="5/1m", each_tenant=True)
    scene.changes += [{name: {"runs": 9, "starts": 9, "period_s": 1}} for _, name in _OF_TENANTS]
    return scene


async def _tenant_limits(member: Member, scene: Scene) -> object:
    store = member.node.replica.store
    return [tenants.stored_value(store, id_bytes(scene.other), it) for it in _OF_TENANTS]


async def _with_hosts(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    scene.other = await anna.new("service", kind="swarm", under=scene.folder, key="service")
    await anna.do("update", node=scene.other, majority_of=anna.node.node_key.hex())
    scene.changes.append({MAJORITY[1]: {"hosts": "x@" + 16 * "0", "has_set_share": False}})
    return scene


async def _hosts(member: Member, scene: Scene) -> object:
    return hosts_named_by(member.node.replica.store, id_bytes(scene.other))


async def _gate(member: Member, scene: Scene) -> object:
    gates = gates_over(member.node.replica.store, id_bytes(scene.task))
    return [gate.rules for gate in gates if gate.defined_on == id_bytes(scene.project)]


def step(run: str, result: str) -> dict[str, Any]:
    """Return what `loop_report` takes for the first step of a run."""
    place = {"run": run, "number": 0, "era": "0"}
    return {**place, "key": "call", "name": "assess", "duration_ms": 0, "result": result}


async def _with_step(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    await anna.do("claim", _ASKER, node=scene.task)
    report = {"attempt": 1, "step": step("first", "30")}
    await anna.do("loop_report", _ASKER, runs=[[scene.task, report]])
    await anna.do("release", _ASKER, node=scene.task)
    assert await _steps(anna, scene)
    scene.changes.append({"_steps": {"run": "first", "number": 0, "text": "3000"}})
    return scene


async def _steps(member: Member, scene: Scene) -> object:
    steps = all_steps(member.node.replica, id_bytes(scene.task))
    return [step.text for _, step in steps if step.run == "first"]


async def _with_input(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under, input="30")
    scene.changes += [{"_input": "3000"}, {"_input_2": "00"}, {"input": "3000"}]
    return scene


async def _input(member: Member, scene: Scene) -> object:
    return input_of(member.node.replica, id_bytes(scene.task))


async def _with_trigger(anna: Member, under: str) -> Scene:
    scene = await new_scene(anna, under)
    # A node that is not running does not start the program.
    offline = Member(evolve(anna.context, is_running=False))
    trigger = {"type": "event", "when": "priority = 0", "spawn": PROGRAM, "under": scene.project}
    scene.other = (await offline.do("trigger_add", **trigger))["id"]
    scene.changes += [{"program": {"command": [PROGRAM, "changed"]}}, {"condition": "priority = 4"}]
    return scene


async def _trigger(member: Member, scene: Scene) -> object:
    replica = member.node.replica
    trigger = read_trigger(replica, id_bytes(scene.other))
    is_in_place = replica.store.parent(id_bytes(scene.other)) == id_bytes(scene.project)
    return is_in_place and trigger and evolve(trigger, title="")


#: By the first cell of their rows.
EFFECTS = {
    "Say yes to a confirmation": _confirmation(),
    "Say yes with `approver=True`": _confirmation(approver=True),
    MOVED_YES: _confirmation(is_moved=True, approver=True),
    "Lift the brake, or move a task out of it": Effect(
        _braked, lambda scene: ("resume", {"node": scene.project}), _is_braked
    ),
    "Approve a follow-up": Effect(
        _follow_up, lambda scene: ("review", {"node": scene.other, "approve": True}), _is_unapproved
    ),
    "Change a hard budget": Effect(
        _with_rule("budget_set", "node", "_budget", runs=5, hard=True),
        lambda scene: ("budget_set", {"node": scene.project, "runs": 9}),
        _budget,
    ),
    "Lower what a hard budget has counted": Effect(
        _with_spending,
        lambda scene: ("usage_correct", {"node": scene.task, "cost": 0}),
        _is_lowered,
    ),
    "Change a rate": Effect(
        _with_rule("budget_rate", "node", "_rate", rate="5/1m"),
        lambda scene: ("budget_rate", {"node": scene.project, "rate": "off"}),
        _rate,
    ),
    "Change the limits of a swarm's tenants": Effect(
        _with_tenants,
        lambda scene: ("update", {"node": scene.other, "tenant_max": 9}),
        _tenant_limits,
    ),
    "Change a swarm's hosts": Effect(
        _with_hosts, lambda scene: ("update", {"node": scene.other, "majority_of": ""}), _hosts
    ),
    "Change a gate": Effect(
        _with_rule("gate_add", "on", f"_gate:{GATE}", name=GATE, human=True),
        lambda scene: ("gate_remove", {"on": scene.project, "name": GATE}),
        _gate,
    ),
    "Change a stored step": Effect(_with_step, None, _steps),
    "Change a task's input": Effect(_with_input, None, _input),
    "Change a trigger that starts a program": Effect(
        _with_trigger, lambda scene: ("trigger_remove", {"node": scene.other}), _trigger
    ),
}
