"""Ready tasks that no running worker takes, and other warnings."""

from __future__ import annotations

import json
import os
import time
from urllib.error import URLError

import pytest

from cli.daemon.worker_service import ServiceFiles
from cli.output import monitoring
from mesh.core.workers import job_session
from mesh.features.files import reach
from mesh.features.monitoring import channels
from mesh.features.reporting.problems import setup_needed
from mesh.features.runs import claim_reaper, paused_workers, takers
from mesh.observe.processes import identity
from mesh.storage.loop_registry import LoopRegistration, Trouble
from mesh.storage.worker_registry import Registration, timed_reason
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import problems
from tests.waiting import until

pytestmark = pytest.mark.full


REPOSITORY = "a" * 40


async def linked(anna):
    project = await anna.new("Shop", kind="project")
    await anna.do("link", node=project, repository=REPOSITORY)
    return project


async def wait_of(member, task):
    wait = (await member.do("why", node=task))[0]["wait"]
    return wait and (wait["code"], wait["needs_person"])


async def test_every_machine_names_exactly_the_tasks_that_a_worker_leaves(tmp_path, monkeypatch):
    monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, project = mesh.anna, await linked(mesh.anna)
        ben, job = await mesh.join("ben"), job_session(1, identity(os.getpid()), "")
        wanted = {"under": project, "repository": REPOSITORY, "respect_assignees": True}
        wanted |= {"skills": "python", "trust": ["me"]}
        await anna.do("worker_claim", job, **wanted)
        await takers.publish(anna.node)
        garden = await anna.new("Garden", kind="project")
        expected = {
            await anna.new("plain", under=project): None,
            await anna.new("its own", under=project, assignee=["anna"]): None,
            await anna.new("another's", under=project, assignee=["ben"]): ("assigned", False),
            await anna.new("gpu", under=project, set=[["skills", "gpu"]]): ("untaken", True),
            await ben.new("untrusted", under=project): ("untaken", True),
            await anna.new("stray"): ("outside", True),
            await anna.new("stray, assigned", assignee=["ben"]): ("outside", False),
            await anna.new("for people", under=garden): ("outside", False),
        }
        await mesh.agree(anna, ben)
        offered = {task["id"] for task in await anna.do("ready", job, **wanted)}
        assert offered == {task for task, wait in expected.items() if wait is None}
        for member in (anna, ben):
            assert {task: await wait_of(member, task) for task in expected} == expected
        causes = (await ben.do("report"))["causes"]
        assert sum(cause["count"] for cause in causes if not cause["is_alert"]) == 6
        assert len(await ben.do("warnings")) == 2


async def test_only_a_linked_project_expects_a_worker_and_an_unknown_one_counts(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, loose = await anna.new("cart", under=await linked(anna)), await anna.new("loose")
        assert [await wait_of(anna, it) for it in (task, loose)] == [("no_worker", False), None]
        Registration(anna.node.home.path, identity(os.getpid())).write()
        assert await wait_of(anna, task) is None


async def test_a_loop_that_has_resumed_is_published_with_its_next_request(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        node = mesh.anna.node
        loop = LoopRegistration(node.home.path, identity(os.getpid()), 1)
        loop.create()
        loop.write(Trouble(pause="its key is wrong"))
        await paused_workers.publish(node)
        for trouble, paused in (loop.trouble(), 1), (Trouble(), 0):
            loop.write(trouble)
            await mesh.anna.do("loop_take", "w", owner=loop.process.text(), loop=1, seconds=0)
            assert paused_workers.paused_count(node, node.node_key) == paused


async def test_a_failing_service_and_channel_are_warnings_everywhere_until_they_end(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben, url = mesh.anna, await mesh.join("ben"), "https://chat.example/s3cret"
        service = ServiceFiles(anna.node.home.path, "work-shop")

        async def codes():
            await setup_needed.publish(anna.node)
            await mesh.agree(anna, ben)
            return sorted(cause["code"] for cause in await ben.do("causes"))

        service.note_failure("claude is not on PATH")
        channels.note_outcome(anna.node, url, URLError(ValueError(url)))
        channels.forget_others(anna.node, [url])
        assert await codes() == ["channel_failing", "service_failing"]
        results = {check["check"]: check["ok"] for check in await ben.do("health")}
        assert results["tasks"] and "services" not in results
        warnings = await ben.do("warnings")
        assert len(warnings) == 2 and "s3cret" not in str(warnings)
        service.delete()
        channels.forget_others(anna.node, [])
        assert await codes() == []


async def test_a_file_that_only_an_absent_machine_has_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(reach, "COPY_S_MAX", 0)
    (tmp_path / "spec.md").write_text("It has a cart.")
    async with mesh_of(tmp_path) as mesh:
        anna, ben, project = mesh.anna, await mesh.join("ben"), await linked(mesh.anna)
        goal = await anna.new("Shop", under=project, attach=[str(tmp_path / "spec.md")])
        assert "spec.md" in str(anna.context.warnings)
        task = await anna.new("cart", under=goal)
        await mesh.agree(anna, ben)
        assert await wait_of(ben, task) != ("file_away", True)
        await mesh.close("anna")
        # After a restart it need not wait for her heartbeats to be missed.
        await mesh.close("ben")
        assert await wait_of(await mesh.open("ben"), task) == ("file_away", True)


ALERT = {"mesh": "acme", "state": "raised", "severity": "high", "found": "é" * 3_000, "remedy": "r"}


def test_ntfy_gets_text_that_it_shows_as_a_message():
    """docs.ntfy.sh/publish: a body above 4,096 bytes, or not in UTF-8, becomes an attachment."""
    _, body = channels.webhook_body("https://ntfy.sh/topic", ALERT)
    assert len(body) <= 4_096 and body.decode().startswith("[acme]")


@pytest.mark.parametrize(
    ("host", "keys"),
    [
        ("chat.googleapis.com", {"text"}),
        ("prod-1.westus.logic.azure.com", {"text", "found", "attachments"}),
        ("hooks.example", {"text", "found"}),
    ],
)
def test_each_chat_gets_the_keys_that_it_takes(host, keys):
    _, body = channels.webhook_body(f"https://{host}/hook", ALERT)
    assert json.loads(body).keys() & {"text", "found", "attachments"} == keys


@pytest.mark.parametrize("stopped", ["new worker", "published worker", "loop", "node"])
async def test_a_stopped_agent_no_longer_counts_on_another_machine(tmp_path, monkeypatch, stopped):
    if stopped != "new worker":
        monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, project, process = mesh.anna, await linked(mesh.anna), identity(os.getpid())
        ben = await mesh.join("ben")
        if stopped == "loop":
            await ben.do("loop_take", "agent", owner=process.text(), request="1", seconds=0)
        else:
            for job in (1, 2):
                await ben.do("worker_claim", job_session(job, process, ""), repository=REPOSITORY)
        await takers.publish(ben.node)

        def beat():
            return anna.node.beats.last_beat(ben.node.node_key)

        await until(lambda: beat() and beat().idle)
        task = await anna.new("cart", under=project)
        await mesh.agree(anna, ben)
        assert await wait_of(anna, task) != ("no_worker", False)
        if stopped == "node":
            await mesh.close("ben")
            await until(anna.node.peers_gone)
        else:
            monkeypatch.setattr(takers, "is_running", lambda _: False)
            await claim_reaper._reap(ben.node)
            assert ben.node.waiting.count(ben.node.now().mono_ms) == 0
            await until(lambda: not beat().idle)
            await mesh.agree(anna, ben)
        assert await wait_of(anna, task) == ("no_worker", False)


async def advice(member, code):
    causes = [it for it in (await member.do("report"))["causes"] if it["code"] == code]
    return [(cause["count"], cause["needs_person"], cause["hint"]) for cause in causes]


async def test_no_machine_is_told_to_start_a_worker_that_is_running(tmp_path, monkeypatch):
    monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)
    async with mesh_of(tmp_path) as mesh:
        anna, project = mesh.anna, await linked(mesh.anna)
        ben, process = await mesh.join("ben"), identity(os.getpid())
        wanted = {"under": project, "repository": REPOSITORY, "runs_agent": True}

        async def start_job(**more):
            # While the project is paused, a job asks for work and gets none, as if it were busy.
            await anna.do("pause", node=project)
            await anna.do("worker_claim", job_session(1, process, ""), **wanted, **more)
            await anna.do("resume", node=project)
            await takers.publish(anna.node)
            await mesh.agree(anna, ben)

        await anna.do("gate_add", name="tests", run="make test", on=project)
        await anna.new("goal", under=project, breakdown=True)
        task = await anna.new("cart", under=project)
        await anna.do("claim", "agent", node=task)
        await anna.do("done", "agent", node=task)
        for code in ("goal", "validation"):
            assert "mesh work" in (await advice(anna, code))[0][2]
        await start_job()
        for member in (anna, ben):
            assert await advice(member, "goal") == [(1, False, "")]
            assert "mesh work" in (await advice(member, "validation"))[0][2]
        await start_job(checks=True)
        for member in (anna, ben):
            assert await advice(member, "validation") == [(1, False, "")]


async def test_a_usage_limit_needs_a_person_only_if_its_reset_is_unknown_or_long_past(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await anna.new("cart")
        worker, now_s = Registration(anna.node.home.path, identity(os.getpid())), time.time()
        for resumes_at_s, needs_person in ((None, True), (now_s + 60, False), (now_s - 9e3, True)):
            reason = timed_reason("limit: hit", resumes_at_s) if resumes_at_s else "limit: hit"
            worker.write(reason)
            await paused_workers.publish(anna.node)
            await mesh.agree(anna, ben)
            for member in (anna, ben):
                report = await member.do("report")
                (cause,) = report["causes"]
                assert (cause["needs_person"], bool(cause["hint"])) == (needs_person, needs_person)
                assert reason in cause["message"]
                assert bool(await problems(member, "workers")) == needs_person


async def test_a_young_worker_that_pauses_does_not_hide_the_other_one_beside_it(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        process = identity(os.getpid())
        loops = [LoopRegistration(anna.node.home.path, process, number) for number in (1, 2)]
        for loop in loops:
            loop.create()
            await anna.do("loop_take", "agent", owner=process.text(), loop=loop.number, request="1")
        loops[0].write(Trouble(pause="its tasks keep failing"))
        task = await anna.new("cart")
        await paused_workers.publish(anna.node)
        await takers.publish(anna.node)
        await mesh.agree(anna, ben)
        await until(lambda: ben.node.beats.last_beat(anna.node.node_key))
        assert (await ben.do("loop_outlook", node=task))["others"] == "unknown"


async def test_health_does_not_call_the_workers_ok_beside_a_warning_about_them(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        assert "ok   workers" in monitoring.health(await anna.do("health"))
        project = await linked(anna)
        tasks = [await anna.new(title, under=project) for title in ("cart", "total")]
        checks = await anna.do("health")
        assert "warn workers" in monitoring.health(checks) and all(it["ok"] for it in checks)
        assert all(task[:8] in anna.context.warnings[-1] for task in tasks)
