"""A task's view lists what its caller may do, and a status cannot do what the commands refuse."""

import pytest
from attrs import evolve

from mesh.core.errors import MeshError, Precondition
from mesh.features.reporting.actions import TASK_ACTIONS, Subject
from mesh.operations.token_scope import tokens_of
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import Member, browser_secret, mesh_of
from tests.mesh.features.reporting.scenes import ROLES, SCENES, task_in
from tests.tiers import tiered


def in_browser(member):
    node = member.node
    token = tokens_of(node).find(browser_secret(node, "@pat"), node.now().wall_ms)
    return Member(evolve(member.context, token=token))


async def actions_of(member, task):
    return (await member.do("show", node=task))["actions"]


async def take(member, name, task):
    """Call an action for real, unless it does not suit; return whether it has changed the task."""
    action, item, node = TASK_ACTIONS[name], id_bytes(task), member.node
    subject = Subject(member.context, item, node.tasks.stage(item, node.now().wall_ms), None)
    if not action.suits(subject):
        return False
    await node.seal()
    before = node.replica.port.own_heads(node.node_key)
    person = {"person": True} if action.operation in {"claim", "review", "close"} else {}
    try:
        await member.do(action.operation, **action.arguments(subject), **person)
    except MeshError:
        return False
    await node.seal()
    return node.replica.port.own_heads(node.node_key) != before


@pytest.mark.timeout(300)
@pytest.mark.parametrize("role", tiered(ROLES, quick=0, full=2))
async def test_exactly_the_listed_actions_succeed(tmp_path, role):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        ben = in_browser(await mesh.join("ben", role=role))
        wrong = []
        for scene in SCENES:
            task = await task_in(anna, scene)
            await mesh.agree(anna, ben)
            before = ben.node.replica.state_hash()
            listed = await actions_of(ben, task)
            assert ben.node.replica.state_hash() == before
            others = [name for name in TASK_ACTIONS if name not in listed]
            wrong += [(scene, name, "missing") for name in others if await take(ben, name, task)]
            tasks = {name: await task_in(anna, scene) for name in listed}
            await mesh.agree(anna, ben)
            wrong += [(scene, it, "refused") for it in listed if not await take(ben, it, tasks[it])]
        assert wrong == []


async def test_a_token_gets_only_the_actions_that_it_allows(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await task_in(anna, "ready")
        assert "actions" not in await anna.do("show", node=task)
        for may, expected in (
            (["read"], []),
            (["show"], []),
            (["show", "cancel", "comment"], ["cancel", "comment"]),
        ):
            caller = await anna.with_token(name="-".join(may), may=may)
            assert await actions_of(caller, task) == expected
        assert (await anna.do("show", node=task))["stage"] == "ready"


@pytest.mark.parametrize("status", ["pending", "blocked", "failed"])
@pytest.mark.parametrize("scene", ["commit_in_review", "landing", "landed_revert"])
async def test_a_status_neither_takes_a_delivery_back_nor_repeats_a_revert(tmp_path, scene, status):
    async with mesh_of(tmp_path) as mesh:
        task = await task_in(mesh.anna, scene)
        with pytest.raises(Precondition):
            await mesh.anna.do("update", node=task, status=status)
        assert (await mesh.anna.do("show", node=task))["stage"] == SCENES[scene][0]


async def test_a_status_still_cancels_a_delivery(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await task_in(mesh.anna, "landing")
        await mesh.anna.do("update", node=task, status="cancelled")
        assert (await mesh.anna.do("show", node=task))["stage"] == "cancelled"
