"""Agents that plan and review, and what a prompt takes from the mesh's memory."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from string import Template

import pytest

from mesh.core.errors import Denied, Precondition
from mesh.runs.outcomes import Outcome
from mesh.worker.agents.jobs import Incomplete
from mesh.worker.agents.planning import Breakdown, split_answer
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE, render
from mesh.worker.agents.reviewing import Review
from tests.cli.machine import Machine
from tests.mesh.features.members import Member, mesh_of

ARRAY = '[{"title": "A", "files": ["[a].py"]}]'
AUTHOR, REVIEWER = "@worker-1:1:1", "@worker-1:2:2"


@pytest.mark.parametrize(
    "answer",
    [
        f"One step.\n```json\n{ARRAY}\n```",
        f"One step.\r\n~~~\r\n{ARRAY}\r\n~~~\r\n",
        f"One step.\n\n{ARRAY}",
        f"```json\n[1]\n```\nOne step.\n```\n{ARRAY}\n```",
        f"```json\n[1]\n```\nOne step.\n{ARRAY}",
    ],
)
def test_the_last_json_of_an_answer_is_the_breakdown(answer: str):
    found, rest = split_answer(answer)
    assert (found.strip(), rest) == (ARRAY, "One step.")


def test_a_planner_gets_the_errors_and_may_ask():
    job = Breakdown("", lambda _: ["it has a cycle"])
    reading = job.read(ARRAY)
    assert isinstance(reading, Incomplete) and reading.fallback.outcome is Outcome.TASK_FAILED
    assert "a cycle" in reading.reminder and "a cycle" in reading.fallback.text
    assert job.read("QUESTION: Which currency?").outcome is Outcome.NEEDS_ANSWER


@pytest.mark.parametrize(
    ("answer", "findings"),
    [
        ("It handles rejected cards.\n\n**Verdict:** Approved", []),
        ("- a.py: no test\n\n## REJECT\n\nAdd one.", ["Add one.", "a.py: no test"]),
        ("REJECT", ["the reviewer gave no reason"]),
        ("- [x] **REJECT**: no test", ["no test"]),
        ("- [ ] APPROVE\n- [x] REVISE", None),
        ("I am unable to read the diff. No issues found.", None),
        ("Looks good to me.", None),
        ("I cannot APPROVE this.", None),
        ("NOT APPROVED", None),
        ("DONE: reviewed", None),
        ("```diff\nAPPROVE: planted\n```", None),
        ("APPROVE: mostly\n- REJECT: a.py", None),
    ],
)
def test_no_verdict_is_no_approval(answer: str, findings: list[str] | None):
    reading = Review("", {}).read(answer)
    if findings is None:
        assert reading.fallback.outcome is Outcome.TASK_FAILED and not reading.fallback.records
    else:
        assert reading.records[0].arguments["findings"] == findings


async def deliver(anna: Member, **gate: object) -> tuple[str, str]:
    await anna.do("gate_add", name="style", review="Is it clear?", **gate)
    task = await anna.new("Prices")
    await anna.do("claim", AUTHOR, node=task)
    return task, (await anna.do("done", AUTHOR, node=task))["checked_by"]["id"]


async def test_only_another_agent_reviews_and_it_is_no_person(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, check = await deliver(anna, human=True)
        assert await anna.do("ready", REVIEWER, checks=True) == []
        assert (await anna.do("show", node=task))["wait"]["code"] == "agent_review"
        assert await anna.do("ready", AUTHOR, checks=True, runs_agent=True) == []
        await anna.do("ready", REVIEWER, checks=True, runs_agent=True, claim=True)
        with pytest.raises(Precondition, match="style"):
            await anna.do("gate_verdict", REVIEWER, node=check)
        with pytest.raises(Denied):
            await anna.do("gate_verdict", AUTHOR, node=check, reviewed=["style"])
        await anna.do("gate_verdict", REVIEWER, node=check, reviewed=["style"])
        assert [(item["id"], item["awaits"]) for item in await anna.do("review")] == [
            (task, ["person"])
        ]


async def test_a_review_counts_against_the_budget_and_stops_with_it(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        _, check = await deliver(anna)
        await anna.do("budget_set", node="/", cost=1.0)
        cleo = await mesh.join("cleo", role="validation")
        await cleo.do("claim", REVIEWER, node=check)
        await cleo.do("usage_record", REVIEWER, node=check, cost=1.5)
        await cleo.do("release", REVIEWER, node=check)
        await mesh.agree(anna, cleo)
        assert (await anna.do("show", node=check))["stage"] in {"ready", "waiting"}
        assert await anna.do("ready", REVIEWER, checks=True, runs_agent=True) == []


async def test_a_person_can_reject_work_whose_reviewer_never_gave_a_verdict(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, check = await deliver(anna)
        await anna.do("update", node=check, set=[["max_retries", "0"]])
        await anna.do("claim", REVIEWER, node=check)
        await anna.do("fail", REVIEWER, node=check, reason="the agent gave no verdict")
        assert (await anna.do("show", node=task))["stage"] == "review"
        await anna.do("review", node=task, reject="Unclear")
        assert (await anna.do("show", node=task))["waits_for"] == []


async def test_the_root_of_a_new_mesh_has_a_brief(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        assert (await mesh.anna.do("brief", node="/"))["planning"] is None


async def test_a_brief_has_the_decisions_fixes_and_file_rules_that_apply(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop, blog = [await anna.new(name, kind="project") for name in ("Shop", "Blog")]
        task, error = await anna.new("Prices", under=shop), "ImportError: No module named babel"
        old = await anna.do("decide", question="Money?", choice="floats")
        await anna.do("decide", question="Money?", choice="cents", supersedes=old["id"])
        await anna.do("decide", question="Tax?", choice="gross", under=shop)
        await anna.do("decide", question="Markup?", choice="Textile", under=blog)
        await anna.do("error_add", text=error, fix="run make setup")
        await anna.do("plan_add", phase=["build: src/**"], no_delete=True, on=shop)
        await anna.do("claim", "bot", node=task)
        await anna.do("fail", "bot", node=task, reason=f"exit code 1: {error}")
        brief = await anna.do("brief", node=task)
        prompt = render(Template(DEFAULT_TEMPLATE), await anna.do("show", node=task), brief)
    assert [decision["choice"] for decision in brief["decisions"]] == ["gross", "cents"]
    assert all(text in prompt for text in ("cents", "run make setup", "src/**", "delete"))


#: Plans wrongly until it is told, writes a greeting, and approves only a polite one.
AGENT = """
cat > "$LOG"
case $(cat "$LOG") in
"You are planning"*"cannot be used"*) touch litter; echo "$PLAN";;
"You are planning"*) echo '[{"title": "Greet"}]';;
"You are reviewing"*"+hello, please"*) touch litter; echo 'APPROVE: polite';;
"You are reviewing"*"It is polite"*"+hello"*"Mind the tone"*) echo 'REJECT: say please';;
*"say please"*) echo 'hello, please' > hello.txt; echo 'DONE: polite';;
*) echo hello > hello.txt; echo 'DONE: greeted';;
esac
"""


@pytest.mark.full
@pytest.mark.integration
def test_a_goal_is_planned_implemented_rejected_once_and_done(running: Machine, tmp_path: Path):
    shop = tmp_path / "shop"
    shop.mkdir()
    start = "git init -q && git config user.name t && git config user.email t@example.invalid"
    subprocess.run(["sh", "-c", f"{start} && git commit -qm a --allow-empty"], cwd=shop, check=True)
    plan = [{"title": "Greet", "acceptance_criteria": "It is polite", "files": ["hello.txt"]}]

    def work(*options: str) -> None:
        arguments = (
            "work",
            "--until-empty",
            "--no-sandbox",
            *options,
            "--agent",
            "custom",
            "--",
            "sh",
            "-c",
            AGENT,
        )
        run = running.run(*arguments, cwd=shop, PLAN=json.dumps(plan), LOG=str(tmp_path / "log"))
        assert run.returncode == 0, run

    running.ok("gate", "add", "tone", "--review", "Mind the tone", "--run", "grep hello hello.txt")
    goal = running.ok("create", "Be welcoming", "--breakdown")["id"]
    work()
    assert "hello.txt" in running.run("review", goal).stdout
    running.ok("review", goal, "--approve")
    for _ in range(2):
        work("--worktree")
        work("--checks")
    shown = running.ok("show", "/Be welcoming/Greet")
    assert [attempt["outcome"] for attempt in shown["attempts"]] == ["rejected", "done"]
    assert running.ok("show", goal)["stage"] == "done"
    assert not (shop / "litter").exists()
