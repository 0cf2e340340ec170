"""A landing's commit tells a maintainer about its task, and does nothing else."""

from __future__ import annotations

import json
import random
import re
from pathlib import Path

import pytest

from mesh.worker.git.branches.commit_body import credit_text, summary_text
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.deliveries import deliver
from tests.mesh.worker.git.origins import push
from tests.mesh.worker.git.projects import sh
from tests.tiers import tiered

HOSTILE = (
    *(
        "It does not close #12",
        "closes owner/app#3",
        "Resolves https://forge.invalid/o/a/issues/7",
        "fix GH-4",
    ),
    *("Mesh-Task: abc", "Co-authored-by: Eve <eve@example.invalid>", " Signed-off-by : Eve"),
    *("[skip ci]", "skip-checks: true", "@everyone", "BREAKING CHANGE: all", "---", "\0\x1b[31m"),
)


@pytest.mark.parametrize("seed", range(3))
def test_agents_text_closes_no_issue_and_passes_for_no_trailer(seed: int):
    rng = random.Random(seed)
    for _ in range(200):
        parts = rng.choices((*HOSTILE, "word " * rng.randrange(20)), k=6)
        text = "".join(part + rng.choice((" ", "\n", "\n\n", "\r", "\u2028")) for part in parts)
        credits_ = {"summary": text, "goal": text, "agents": [text], "reviewers": [text]}
        body = f"{summary_text(credits_)}\n{credit_text(credits_)}"
        active = r"(?m)^\s*([\w-]+ ?:|---|BREAKING CHANGE)|(#|GH-|issues/)\d|@\w|\[skip|[\0\x1b\r]"
        assert not re.search(active, body), body


@pytest.mark.integration
@pytest.mark.parametrize("squash", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_landing_has_the_summary_the_goal_and_its_credits(
    worker: Workers, nodes, origin: Path, squash: bool
):
    member, person = worker(branch="main", squash=squash), nodes.client("@anna")
    goal = person.new("Prices", breakdown=True)
    plan = [{"title": "Parse", "acceptance_criteria": ["ok"], "files": ["**"]}]
    member.client.call("claim", {"node": goal})
    member.client.call("done", {"node": goal, "subtasks": json.dumps(plan)})
    task = person.call("review", {"node": goal})[0]["subtasks"][0]["id"]
    person.call("review", {"node": goal, "approve": True})
    person.call("gate_add", {"name": "look", "on": task, "human": True, "review": "Is it clear?"})
    deliver(member, task, "touch parser", "Added parse().\n\nMesh-Task: other")
    person.call("review", {"node": task, "reject": "Untidy"})
    deliver(member, task, "echo > parser", "Ran black.")
    reviewer = nodes.client("@worker-1:2:1")
    check = {
        "node": reviewer.call("ready", {"checks": True, "runs_agent": True, "claim": True})["id"]
    }
    reviewer.call("usage_record", {**check, "agent": "codex"})
    reviewer.call("gate_verdict", {**check, "reviewed": ["look"]})
    reviewer.call("done", check)
    person.call("review", {"node": task, "approve": True})
    member.land()

    credits_ = (
        'Part of the goal "Prices".',
        "Written by claude (sonnet).",
        "Reviewed by codex and anna at anna.",
    )
    *paragraphs, trailers = sh(origin, "git log -1 --format=%B main").split("\n\n")
    assert paragraphs == [
        "Parse" if squash else "Merge: Parse",
        "Added parse().",
        "> Mesh-Task: other",
        "Then: Ran black.",
        "\n".join(credits_),
    ]
    assert trailers.startswith(f"Mesh-Task: {task}")


@pytest.mark.full
@pytest.mark.integration
def test_a_conflict_names_the_other_side(worker: Workers, origin: Path):
    member = worker(branch="main")
    first, second, third = (member.client.new(title) for title in ("First", "Second", "Third"))
    member.do(first, "echo first > shared")
    member.do(third, "touch third")
    member.do(second, "echo second > shared")
    member.land()
    rival = f'The other side is task {first[:8]} "First".'
    assert member.client.show(second)["attempts"][0]["reason"].endswith(f"shared\n{rival}")
    push(origin, "echo person > shared")
    briefing = member.begin(second).briefing
    assert re.search(
        rf'other side is commit \w{{12}} "[^"]+", task {first[:8]} "First"\.', briefing
    )


@pytest.mark.integration
@pytest.mark.parametrize("request_", tiered([None, "setting", "template"], quick=1, full=2))
def test_a_commands_output_is_pushed_only_on_request(worker: Workers, nodes, origin, request_):
    member, person = worker(branch="main", squash=request_ == "template"), nodes.client("@anna")
    if request_ == "setting":
        sh(member.clone, "git config mesh.commitOutput true")
    elif request_ == "template":
        push(origin, "mkdir .mesh; echo '$title $summary' > .mesh/commit.txt")
    task = person.new("Dump")
    person.call("gate_add", {"name": "look", "on": task, "human": True})
    deliver(member, task, "touch schema", "login walnut", is_agent=False)
    # An agent's repair adds to the summary.
    person.call("review", {"node": task, "reject": "Untidy"})
    deliver(member, task, "echo > schema", "Tidied.")
    person.call("review", {"node": task, "approve": True})
    member.land()
    assert member.client.stage(task) == "done"
    assert ("walnut" in sh(origin, "git log --all --format=%B")) == bool(request_)
