"""A node that is about to vanish waits until a permanent member has its work."""

import subprocess

import pytest

from mesh.core.workers import job_session
from mesh.features.cluster.handover import hand_over
from mesh.features.files.replication import replicate
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.observe.processes import inspect_process
from mesh.storage import local_agents
from tests.mesh.features.files.helpers import attach, blob
from tests.mesh.features.members import WAIT_S_MAX, mesh_of
from tests.waiting import until

NOTHING_LEFT = {"done": True, "writes": False, "files": []}


async def test_the_hand_over_waits_for_a_copy_of_each_file(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        runner = await mesh.join("runner", ephemeral=True)
        file = await attach(runner, await runner.new("build"), b"binary")
        assert (await hand_over(runner.node, 0))["files"] == [file["name"]]
        mesh.nursery.start_soon(replicate, mesh.anna.node)
        assert await hand_over(runner.node, WAIT_S_MAX) == NOTHING_LEFT
        assert blob(mesh.anna, file).read_bytes() == b"binary"


async def test_another_ephemeral_member_cannot_take_over(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        one, two = [await mesh.join(name, ephemeral=True) for name in ("one", "two")]
        await until(lambda: two.node.node_key in one.node.hellos())
        await one.new("early")
        assert await hand_over(one.node, WAIT_S_MAX) == NOTHING_LEFT
        await mesh.close("anna")
        assert await hand_over(one.node, 0) == NOTHING_LEFT
        await one.new("late")
        await mesh.agree(one, two)
        left = await one.do("handover", timeout=0.3, if_ephemeral=True)
        assert left == {"done": False, "writes": True, "files": []}


async def test_the_worker_of_a_permanent_member_does_not_wait(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.new("only here")
        assert await mesh.anna.do("handover", if_ephemeral=True) == NOTHING_LEFT


@pytest.mark.parametrize("is_worker", [True, False])
async def test_a_member_of_one_subtree_releases_a_dead_agents_claim(tmp_path, is_worker):
    async with mesh_of(tmp_path) as mesh:
        swarm = await mesh.anna.new("EU", kind="swarm")
        task = await mesh.anna.new("job", under=swarm)
        ben = await mesh.join("ben", role="worker", under=swarm)
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:  # noqa: ASYNC220
            process = inspect_process(child.pid).process
            session = job_session(1, process) if is_worker else "coder"
            await ben.do("claim", session, node=task, process=process.text())
            await release_dead_claims(ben.node)
            assert (await ben.do("show", node=task))["stage"] == "running"
        claiming = {claim.session for claim in ben.node.tasks.claims_of(ben.node.node_key).values()}
        local_agents.prune(ben.node.home.path, claiming, float("inf"))
        await mesh.close("ben")
        ben = await mesh.open("ben")
        await release_dead_claims(ben.node)
        assert (await ben.do("show", node=task))["stage"] == "ready"
