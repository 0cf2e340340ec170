"""A lander or writer that has ended is a waiting reason on every machine, and no other is."""

from __future__ import annotations

import subprocess

import pytest

from mesh.core.sessions import of_process
from mesh.features.landing import presence, waits
from mesh.features.runs import claim_reaper
from mesh.observe.processes import identity
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import BASE, REPOSITORY, commit_of, delivered
from tests.mesh.features.reporting.explanations import assert_said

pytestmark = pytest.mark.integration
MAIN = {"repository": REPOSITORY, "branch": "main"}
DUTY = {"repository": REPOSITORY, "duty": "pull requests for main"}


class Lander:
    """The calls of a lander, in the name of a process that can be killed."""

    def __init__(self, member, program="lander"):
        self.member, self.child = member, subprocess.Popen(["sleep", "600"])
        self.process = identity(self.child.pid)
        self.session = of_process(program, self.process)

    async def do(self, operation, **arguments):
        if operation in {"landing_claim", "forge_writer"}:
            arguments["process"] = self.process.text()
        return await self.member.do(operation, session=self.session, **arguments)

    async def poll(self, **selection):
        await self.do("landing_queue", **MAIN, **selection)
        await presence.publish(self.member.node)

    def end(self):
        self.child.kill()
        self.child.wait()

    async def kill(self):
        self.end()
        await claim_reaper.release_dead_claims(self.member.node)
        await presence.publish(self.member.node)


@pytest.fixture
def start(monkeypatch):
    monkeypatch.setattr(waits, "SUCCESSOR_MS", 0)
    started = []
    yield lambda *arguments: started.append(Lander(*arguments)) or started[-1]
    for lander in started:
        lander.end()


async def wait_of(member, task):
    return (await member.do("why", node=task))[0]["wait"]


async def code_of(member, task):
    return (await wait_of(member, task))["code"]


async def proposed(member, writer, *, needs_person=False):
    task = await delivered(member, "task", pull_request=True)
    await writer.do("forge_writer", **DUTY)
    await writer.poll(pull_request=True)
    record = {"number": 1, "url": "https://forge.test/1", "state": "open", "waits": "waits for CI"}
    fields = [*map(list, record.items()), ["needs_person", needs_person]]
    await writer.do("pull_request_record", node=task, delivered=commit_of(task), fields=fields)
    return task


def test_a_death_is_reported_within_a_minute():
    assert 1_000 * (presence.WATCH_S + claim_reaper.REAP_S) + waits.SUCCESSOR_MS < 60_000


async def test_a_delivery_after_the_last_lander_died_says_so_everywhere(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        first, second = start(anna), start(anna, "worker")
        await first.poll()
        entries = anna.node.replica.table.last
        await first.poll()
        assert anna.node.replica.table.last == entries
        await second.poll()
        await first.kill()
        early = await delivered(anna, "early")
        assert await code_of(anna, early) == "queued"
        await second.kill()
        late = await delivered(ben, "late")
        await mesh.agree(anna, ben)
        await assert_said(ben, late, "the lander on anna has stopped", "mesh land main")
        await start(ben).poll()
        await mesh.agree(anna, ben)
        assert await code_of(anna, early) == "queued"


async def test_a_restart_in_time_is_not_reported(tmp_path, start, monkeypatch):
    monkeypatch.setattr(waits, "SUCCESSOR_MS", 600_000)
    async with mesh_of(tmp_path) as mesh:
        task, lander = await delivered(mesh.anna, "task"), start(mesh.anna)
        await lander.poll()
        await lander.kill()
        assert await code_of(mesh.anna, task) == "queued"


async def test_a_death_with_a_claim_or_in_an_outage_is_reported(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        anna, lander = mesh.anna, start(mesh.anna)
        claimed, offline, refused = [await delivered(anna, title) for title in "abc"]
        await lander.poll()
        await lander.do("landing_wait", node=offline, code="offline", message="no route")
        refusal = {"code": "credentials", "message": "denied", "needs_person": True}
        await lander.do("landing_wait", node=refused, **refusal)
        await lander.do("landing_claim", node=claimed)
        assert await code_of(anna, claimed) == "checking"
        await lander.kill()
        found = [await wait_of(anna, task) for task in (claimed, offline, refused)]
        assert [wait["code"] for wait in found] == ["no_lander", "no_lander", "credentials"]
        assert all("mesh land main" in wait["hint"] for wait in found)


async def test_a_busy_lander_is_not_missing_but_may_stall(tmp_path, start, monkeypatch):
    monkeypatch.setattr(waits, "NO_LANDER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await delivered(anna, "task")
        await start(anna).poll(under=await anna.new("elsewhere", kind="project"))
        assert await code_of(anna, task) == "no_lander"
        await start(anna).poll()
        assert await code_of(anna, task) == "queued"
        monkeypatch.setattr(waits, "LASTING_MS", 0)
        assert await code_of(anna, task) == "stalled"


async def test_a_death_while_the_node_was_down_is_noticed(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        task, lander = await delivered(mesh.anna, "task"), start(mesh.anna)
        await lander.poll()
        await mesh.close("anna")
        lander.end()
        anna = await mesh.open("anna")
        await presence.publish(anna.node)
        assert await code_of(anna, task) == "no_lander"


async def test_only_the_holder_of_the_role_counts_with_via_mesh(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        holder, task = start(anna), await delivered(anna, "task", via="mesh")
        await holder.do("lander_assume", **MAIN, commit=BASE)
        for process in (holder, start(anna, "worker"), start(ben)):
            await process.poll(via="mesh")
        await mesh.agree(anna, ben)
        assert await code_of(ben, task) == "queued"
        await holder.kill()
        await mesh.agree(anna, ben)
        assert (await wait_of(ben, task))["hint"].startswith("in a clone on anna")


async def test_a_killed_writer_is_reported_and_replaced_at_once(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        writer = start(anna)
        task = await proposed(anna, writer, needs_person=True)
        await start(anna, "worker").poll(pull_request=True)  # It has no token.
        assert await code_of(anna, task) == "pull_request"
        await writer.kill()
        await mesh.agree(anna, ben)
        await assert_said(ben, task, "the writer on anna has stopped", "--pull-request")
        # This node publishes nothing, like a released one.
        assert (await start(ben).do("forge_writer", **DUTY))["is_mine"]
        await mesh.agree(anna, ben)
        assert await code_of(anna, task) == "pull_request"


@pytest.mark.parametrize(("needs_person", "code"), [(True, "pull_request"), (False, "no_lander")])
async def test_a_writer_may_exit_once_it_is_a_persons_turn(tmp_path, start, needs_person, code):
    async with mesh_of(tmp_path) as mesh:
        writer = start(mesh.anna)
        task = await proposed(mesh.anna, writer, needs_person=needs_person)
        await writer.do("forge_writer", **DUTY, resign=True)
        await writer.kill()
        assert await code_of(mesh.anna, task) == code


async def test_a_lander_on_a_node_that_publishes_nothing_is_not_missing(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        dead, released = start(anna), start(ben)
        tasks = [await delivered(ben, title) for title in "abc"]
        await dead.poll()
        await dead.kill()
        await released.do("landing_wait", node=tasks[0], code="offline", message="no route")
        await mesh.agree(anna, ben)
        assert await code_of(anna, tasks[0]) == "offline"
        await released.do("landing_claim", node=tasks[1])
        await mesh.agree(anna, ben)
        anna.context.services.get(waits._Sightings).looked_ms = 0
        assert await code_of(anna, tasks[2]) == "queued"


async def test_a_delivery_on_which_landers_keep_dying_is_held(tmp_path, start):
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task")
        for _ in range(claim_reaper.LANDER_DEATHS_MAX):
            lander = start(mesh.anna)
            await lander.do("landing_claim", node=task)
            await lander.kill()
        wait = await wait_of(mesh.anna, task)
        assert wait["code"] == "held" and "has died 5 times" in wait["message"]
