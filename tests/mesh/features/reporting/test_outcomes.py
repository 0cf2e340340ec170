"""Every view tells apart how a task landed, and flags what is unusual."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cli import overview
from cli.output import access, landing, query, tree
from mesh.api.http import rest
from mesh.core.errors import Conflict, NotFound
from mesh.features.reporting.finished import commits
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.reporting.deliveries import (
    BASE,
    accept,
    as_lander,
    commit_of,
    deliver,
    delivered,
    land,
    merge_of,
    problems,
)

pytestmark = pytest.mark.integration


async def texts(member: Member, task: str) -> list[str]:
    return [
        tree.show(await member.do("show", node=task)),
        query.report(await member.do("report", node=task)),
        landing.diff_summary(await member.do("diff", node=task)),
        access.audit(await member.do("audit", what=merge_of(task)[:8])),
    ]


@pytest.mark.parametrize(
    ("receipt", "status", "words"),
    [
        ({}, "checked", "landed on main, checked"),
        ({"outcome": "unchecked", "command": None}, "unchecked", "landed on main without a check"),
        ({"found": True}, "found", "found on main unchecked, then passed"),
        ({"found": True, "outcome": "failed"}, "found", "its check failed"),
        ({"flaky": True}, "checked", "flaky"),
        ({"check_files": ["check.sh"]}, "checked", "changes the check itself: check.sh"),
        (None, "no_receipt", "landed on main, no receipt"),
    ],
)
async def test_every_view_says_how_a_task_landed(
    tmp_path: Path, receipt: dict[str, Any] | None, status: str, words: str
) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task")
        await (accept(mesh.anna, task) if receipt is None else land(mesh.anna, task, **receipt))
        assert all(words in text for text in await texts(mesh.anna, task))
        summary = await mesh.anna.do("period_summary")
    assert summary["landings"] == {status: 1}
    assert summary["outcomes"][task]["landing"]["status"] == status


async def test_a_task_without_changes_is_not_reported_as_landed(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await delivered(mesh.anna, "task")
        await as_lander(mesh.anna, "accept", task, branch="main", commit=BASE)
        report = await mesh.anna.do("report")
        with pytest.raises(NotFound):
            await mesh.anna.do("audit", what=BASE)
    assert (report["last"][0]["landed_on"], report["landings"]) == (None, {"no_changes": 1})
    assert "(no changes)" in query.report(report)
    assert "landed" not in query.report(report)


async def test_an_answer_without_a_verdict_is_flagged(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new("task")
        await anna.do("claim", "agent", node=task)
        await anna.do("usage_record", "agent", node=task, agent="codex", no_verdict=True)
        await deliver(anna, task)
        assert [flag["code"] for flag in (await anna.do("show", node=task))["flags"]] == [
            "no_verdict"
        ]
        await land(anna, task)
        assert all("no verdict" in text for text in await texts(anna, task))


@pytest.mark.parametrize("code", ["check_failed", "despite_cancellation"])
async def test_work_that_should_not_be_on_the_target_needs_a_person_until_a_comment(
    tmp_path: Path, code: str
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await delivered(mesh.anna, "task")
        if code == "check_failed":
            await land(anna, task, found=True, outcome="failed")
        else:
            await as_lander(anna, "claim", task)
            await anna.do("cancel", node=task)
            await accept(anna, task)
        (cause,) = (await anna.do("report"))["causes"]
        assert (cause["code"], cause["needs_person"], cause["count"]) == (code, True, 1)
        assert len(await problems(anna, "tasks")) == 1
        await anna.do("comment", node=task, text="reverted")
        assert await problems(anna, "tasks") == []
        assert [flag["code"] for flag in (await anna.do("show", node=task))["flags"]] == [code]


async def test_the_report_lists_returns_in_its_period(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        landed, waiting = [await delivered(anna, title) for title in ("landed", "waiting")]
        for task in (landed, waiting):
            await as_lander(anna, "reject", task, reason="the check failed\noutput")
        await deliver(anna, landed)
        await land(anna, landed)
        report, earlier = await anna.do("report"), await anna.do("report", until="2020-01-01")
        front = [await anna.do(name) for name in ("prime", "backlog", "causes", "period_summary")]
    assert "1 done (1 landed and checked), 2 returned" in overview.text_of(*front)
    returned = {task["title"]: (task["returns"], task["reason"]) for task in report["returned"]}
    assert returned == dict.fromkeys(("landed", "waiting"), ({"check": 1}, "the check failed"))
    assert (earlier["returned"], earlier["landings"]) == ([], {})
    text = query.report(report)
    order = [text.index(part) for part in ("needs a person", "done: 1", "returned", "usage")]
    assert order == sorted(order)


async def test_audit_of_a_commit_gives_its_task_agent_check_and_approvals(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("gate_add", name="review", human=True)
        task = await delivered(anna, "task")
        await anna.do("review", node=task, approve=True, person=True)
        await land(anna, task)
        for commit in (merge_of(task), merge_of(task)[:7].upper(), commit_of(task)[:9]):
            audit = await anna.do("audit", what=commit)
            assert (audit["what"], audit["task"]["id"]) == ("commit", task)
        by_id = await anna.do("audit", what=task)
        assert (by_id["what"], by_id["entries"]) == ("worknode", audit["entries"])
        twin = await delivered(anna, "twin")
        await anna.do("review", node=twin, approve=True, person=True)
        await accept(anna, twin, commit=merge_of(task)[:12] + "0" * 28)
        with pytest.raises(Conflict):
            await anna.do("audit", what=merge_of(task)[:12])
    text = access.audit(audit)
    for words in ("author    anna", "agent     agent at anna", "make test: passed", "reviewed by"):
        assert words in text


async def test_audit_of_a_commit_reads_no_other_landed_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    landing_of = Mock(wraps=commits.landing_of)
    monkeypatch.setattr(commits, "landing_of", landing_of)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        tasks = [await delivered(anna, f"task {number}") for number in range(4)]
        for number, task in enumerate(tasks):
            await accept(anna, task, commit=f"{number}" * 40)
        assert (await anna.do("audit", what="2" * 40))["task"]["id"] == tasks[2]
        with pytest.raises(NotFound):
            await anna.do("audit", what="f" * 40)
        assert landing_of.call_count == 1
        await anna.do("reopen", node=tasks[2])
        with pytest.raises(NotFound):
            await anna.do("audit", what="2" * 40)


async def test_check_output_counts_only_from_the_lander(tmp_path: Path) -> None:
    async def attach(member: Member, text: str) -> None:
        path = tmp_path / f"{text}.log"
        path.write_text(text)
        meta = [["commit", commit_of(task)], ["code", "0"], ["command", "make test"]]
        await member.do("attach", node=task, files=[str(path)], role="check", meta=meta)

    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("task")
        await attach(anna, "by the agent")
        await deliver(anna, task)
        await as_lander(anna, "claim", task)
        assert (await anna.do("diff", node=task))["check"] is None
        await attach(anna, "by the lander")
        await mesh.agree(anna, ben)
        await attach(ben, "by another member")
        await mesh.agree(anna, ben)
        assert (await anna.do("diff", node=task))["check"]["output"] == "by the lander"


async def test_the_flat_http_view_keeps_a_users_field_named_flags(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task", set={"flags": "-O2"})
        flat = rest._task(await mesh.anna.do("show", node=task))
    assert (flat["flags"], "wait" in flat) == ("-O2", False)
