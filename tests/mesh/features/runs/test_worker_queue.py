"""Workers that wait in the node, and what the node tells them about their claims."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from attrs import evolve

from mesh.core.errors import Precondition, Unavailable
from mesh.features.runs import first_claims, worker_queue
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.features.runs.worker_queue import WorkerQueue
from mesh.features.tasks.claiming import best_claims, claims
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.ready import offered
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until
from tests.work import counted as counted_calls

pytestmark = pytest.mark.full


async def title_claimed(member: Member, session: str, **arguments: Any) -> str | None:
    task = (await member.do("worker_claim", session, **arguments))["task"]
    return None if task is None else str(task["title"])


async def test_one_idle_worker_searches_per_event_and_one_wakes_per_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    searches, results = [], []

    async def counted(*arguments: Any, **options: Any) -> Any:
        searches.append(arguments[0].context.session)
        return await best_claims.claim_some(*arguments, **options)

    async def wait(number: int) -> None:
        results.append(await title_claimed(streamed, f"w{number}", seconds=60, process="1:1"))

    monkeypatch.setattr(worker_queue, "claim_some", counted)
    monkeypatch.setattr(worker_queue, "_FOLLOWER_POLL_S", 60)
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        anna = mesh.anna
        streamed = Member(evolve(anna.context, has_listener=True))
        held = await anna.new("held")
        await anna.do("claim", "other", node=held)
        for number in range(20):
            nursery.start_soon(wait, number)
        await until(lambda: len(searches) > 20)
        searches.clear()
        for number in range(5):
            await anna.do("update", node=held, set=[["title", f"held {number}"]])
        await until(lambda: bool(searches))
        assert len(set(searches)) == 1
        await anna.new("new")
        await until(lambda: bool(results))
        assert results == ["new"] and len(set(searches)) <= 2
        assert await anna.do("worker_recall", process="1:1") == {"recalled": 19}
    assert results == ["new", *[None] * 19]


async def test_lost_response_is_repeated_and_skipped_tasks_are_passed_over(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        first = await anna.new("first", priority="0")
        await anna.new("second")
        assert await title_claimed(anna, "a", skip=[first]) == "second"
        assert await title_claimed(anna, "a") == "second"
        assert await title_claimed(anna, "b") == "first"
        assert not (await anna.do("worker_claim", "c", until_empty=True))["empty"]


async def test_task_without_a_quorum_is_passed_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_quorum(real: Any, context: Any, claim: Any) -> Any:
        if id_text(claim.node) == exclusive:
            raise Unavailable("no majority")
        return await real(context, claim)

    monkeypatch.setattr(claims, "claim_writes", partial(no_quorum, vars(claims)["claim_writes"]))
    async with mesh_of(tmp_path) as mesh:
        exclusive = await mesh.anna.new("deploy", priority="0")
        await mesh.anna.new("plain")
        assert await title_claimed(mesh.anna, "a") == "plain"


async def test_task_is_withheld_until_its_command_has_ended(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("task")
        await title_claimed(anna, "a")
        await anna.do("release", "a", node=task)
        assert await title_claimed(anna, "b") is None
        await anna.do("worker_status", "a", node=task, attempt=1, finished=True)
        assert (await anna.do("worker_claim", "b"))["releases"] == 1
        assert not anna.node.services.get(WorkerQueue).waiters


async def test_status_distinguishes_the_command_s_own_reports_from_a_lost_claim(
    tmp_path: Path,
) -> None:
    cases: list[tuple[str, str, dict[str, Any], str]] = [
        ("renew", "a", {}, "held"),
        ("done", "a", {}, "completed"),
        ("fail", "a", {}, "failed"),
        ("release", "a", {}, "released"),
        ("ask", "a", {"text": "Which?"}, "blocked"),
        ("update", "a", {"set": [["status", "blocked"]]}, "blocked"),
        ("release", "b", {"force": True}, "withdrawn"),
        ("archive", "b", {}, "withdrawn"),
        ("update", "b", {"set": [["status", "cancelled"]]}, "withdrawn"),
        ("update", "b", {"set": [["max_duration", 0]]}, "withdrawn"),
    ]
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        for operation, session, arguments, expected in cases:
            task = await anna.new("task")
            await anna.do("claim", "a", node=task)
            await anna.do(operation, session, node=task, **arguments)
            await trio.sleep(0.002)
            await release_dead_claims(anna.node)
            status = await anna.do("worker_status", "a", node=task, attempt=1, finished=True)
            assert status["state"] == expected, (operation, arguments)


@pytest.mark.parametrize("claims_first", [True, False])
async def test_duplicate_that_finishes_after_a_partition_is_kept_as_an_alternate(
    tmp_path: Path, claims_first: bool
) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        await mesh.join("ben")

        async def claim_offline() -> None:
            async with open_node(tmp_path / "ben", listen=(), mdns=False, is_offline=True) as node:
                await Member(Context(node, is_running=False)).do("claim", "a", node=task)

        await mesh.close("ben")
        if claims_first:
            await claim_offline()
        await mesh.anna.do("done", "a", node=task, result="first")
        if not claims_first:
            await claim_offline()
        ben = await mesh.open("ben")
        await until(lambda: ben.node.replica.store.task_state(id_bytes(task)).result is not None)
        assert (await ben.do("worker_status", "a", node=task, attempt=1))["state"] == "superseded"
        view = await ben.do("done", "a", node=task, result="second")
        assert [result["text"] for result in (view["result"], *view["alternates"])] == [
            "first",
            "second",
        ]


async def fill(member: Member, under: str, count: int) -> None:
    for _ in range(count // 100):
        await member.do("batch", plan=json.dumps([{"title": "other"}] * 100), under=under)


async def test_a_search_for_work_does_not_read_other_projects(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, calls = mesh.anna, []
        mine, other = [await anna.new(title, kind="project") for title in ("mine", "other")]
        await anna.do("claim", "busy", node=await anna.new("running", under=mine))
        for count in (100, 400):
            await fill(anna, other, count)
            assert await title_claimed(anna, "idle", under=mine) is None
            with counted_calls() as work:
                assert not list(offered(anna.context, TaskFilter(under=mine)))
                assert not worker_queue._is_empty(anna.context, TaskFilter(under=mine))
            calls.append(work.calls)
        assert calls[1] <= calls[0]

        await anna.new("urgent", under=mine, priority="0")
        last = await anna.new("last", under=mine, priority="4")
        await anna.new("nested", under=await anna.new("folder", kind="project", under=mine))
        await anna.new("waits", under=mine, after=[last])
        everything = [task["title"] for task in await anna.do("ready", limit=1000)]
        titles = [task["title"] for task in await anna.do("ready", under=mine)]
        assert titles == [title for title in everything if title != "other"]
        assert sorted(titles) == ["last", "nested", "urgent"]


def calls_of_a_search(member):
    """The count is higher if a cache that follows the clock is renewed during the search."""
    with counted_calls() as work:
        assert not list(offered(member.context))
    return work.calls


@pytest.mark.parametrize(
    ("operation", "limit", "wider"),
    [
        ("budget_rate", {"rate": "1/1h"}, {"rate": "9/1h"}),
        ("budget_set", {"runs": 1, "hard": False}, {"runs": 9, "hard": False}),
        ("budget_set", {"runs": 1, "hard": True}, {"runs": 9, "hard": True}),
        ("update", {"set": [["agents_max", 1]]}, {"set": [["agents_max", 9]]}),
    ],
)
async def test_a_search_does_not_read_the_queue_behind_a_limit(tmp_path, operation, limit, wider):
    async with mesh_of(tmp_path) as mesh:
        anna, calls = mesh.anna, []
        limited, other = [await anna.new(title, kind="swarm") for title in ("limited", "free")]
        await anna.do(operation, node=limited, **limit)
        first = await anna.new("first", under=limited)
        await anna.do("claim", "busy", node=first)
        for count in (100, 400):
            await fill(anna, limited, count)
            assert await title_claimed(anna, "idle") is None
            calls.append(min(calls_of_a_search(anna) for _ in range(3)))
        assert calls[1] <= calls[0]

        await anna.new("last", under=other, priority="4")
        await anna.new("urgent", under=other, priority="0")
        await anna.new("plain")
        assert [task["title"] for task in await anna.do("ready")] == ["urgent", "plain", "last"]
        await anna.do(operation, node=limited, **wider)
        assert [await title_claimed(anna, name) for name in "ab"] == ["urgent", "other"]


async def test_a_worker_pauses_before_its_claim_only_if_another_node_with_agents_is_first(
    tmp_path, monkeypatch
):
    async def pauses_of_a_claim(name, author):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(title_claimed, streamed, name, seconds=60))
            await until(lambda: any(it._events for it in waiters))
            pauses.clear()
            await author.new(name)
        return len(pauses)

    pauses = []
    chance = SimpleNamespace(uniform=lambda *_: pauses.append(0) or 0)
    monkeypatch.setattr(first_claims, "random", chance)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        streamed = Member(evolve(anna.context, has_listener=True))
        waiters = anna.node.services.get(WorkerQueue).waiters
        await until(lambda: anna.node.beats.last_beat(ben.node.node_key))
        assert await pauses_of_a_claim("alone", ben) == 0

        await ben.do("claim", "agent", node=await ben.new("for ben"))
        await until(lambda: anna.node.tasks.claims_of(ben.node.node_key))
        assert await pauses_of_a_claim("rival", ben) > 0
        assert await pauses_of_a_claim("first", anna) == 0


@pytest.mark.parametrize(
    ("fields", "wanted"),
    [
        ({"skills": ["gpu"]}, {"skills": "cpu"}),
        ({"assignees": ["ben"]}, {"respect_assignees": True}),
    ],
)
async def test_an_idle_worker_does_not_reread_tasks_that_it_cannot_take(tmp_path, fields, wanted):
    async with mesh_of(tmp_path) as mesh:
        anna, calls = mesh.anna, []
        project = await anna.new("other", kind="project")
        for _ in range(2):
            plan = json.dumps([{"title": "other", **fields}] * 100)
            await anna.do("batch", plan=plan, under=project)
            assert await title_claimed(anna, "idle", **wanted) is None
            with counted_calls() as work:
                assert not list(
                    offered(anna.context, evolve(TaskFilter.of(wanted), remembers=True))
                )
                work.calls = 0
                assert not list(
                    offered(anna.context, evolve(TaskFilter.of(wanted), remembers=True))
                )
            calls.append(work.calls)
        assert calls[1] <= calls[0]

        last = (await anna.do("ready", limit=1000))[-1]["id"]
        await anna.do("update", node=last, set=[["title", "freed"]], remove=fields)
        assert await title_claimed(anna, "idle", **wanted) == "freed"


async def test_a_refusal_ends_with_a_change_above_the_task_or_of_the_worker_s_grant(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        mine, other = [await anna.new(title, kind="project") for title in ("mine", "other")]
        nested = await anna.new("nested", kind="project", under=other)
        await fill(anna, other, 100)
        await anna.new("moved", under=nested, priority="4")
        ben = await mesh.join("ben", role="worker", under=mine, reads_all=True)
        assert await title_claimed(ben, "a", under=mine) is None
        assert await title_claimed(ben, "b") is None

        await anna.do("grant", who="ben", role="worker", on=other)
        await mesh.agree(anna, ben)
        assert await title_claimed(ben, "b") == "other"
        await anna.do("move", node=nested, under=mine)
        await mesh.agree(anna, ben)
        assert await title_claimed(ben, "a", under=mine) == "moved"


async def test_a_task_that_is_offered_but_refused_does_not_occupy_a_worker(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, prepare = Member(evolve(mesh.anna.context, has_listener=True)), claims.prepare_claim
        refused = {id_bytes(await anna.new("stuck", priority="0"))}
        await anna.new("other")

        def refusing(context, task, *more):
            if task in refused:
                raise Precondition("the task is completed")
            return prepare(context, task, *more)

        monkeypatch.setattr(best_claims, "prepare_claim", refusing)
        assert await title_claimed(anna, "a", seconds=10) == "other"
        refused.clear()
        assert await title_claimed(anna, "b", seconds=10) == "stuck"
