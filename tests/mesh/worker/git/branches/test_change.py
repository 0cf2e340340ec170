"""Plans, gates, review and landing agree on what a task's change is."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core import reflog
from mesh.core.errors import PlanViolation
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.gates import run_gates
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.origins import files_on, patch_of, push
from tests.mesh.worker.git.projects import Nodes, Worker, sh
from tests.tiers import tiered

pytestmark = pytest.mark.integration


def last_attempt(member: Worker, task: str) -> dict[str, str]:
    return dict(member.client.show(task)["attempts"][-1])


@pytest.mark.parametrize("update", tiered(["merge --no-edit", "rebase"], quick=1))
def test_work_that_the_agent_pulled_in_is_not_its_change(
    worker: Workers, origin: Path, update: str
) -> None:
    member = worker(branch="main")
    member.client.call("plan_add", {"phase": ["build: src/**"]})
    task = member.client.new("Feature")
    checkout = member.begin(task)
    push(origin, "touch README")
    sh(checkout.folder, "mkdir src; touch src/a; git add .; git commit -qm a; git fetch -q")
    sh(checkout.folder, f"git {update} -q origin/main")
    assert member.end(checkout).done_arguments["files"] == ["src/a"]
    assert "README" not in patch_of(member, task)
    member.land()
    assert files_on(origin) == {"README", "src/a"}


def test_a_fast_forward_in_a_sandbox_is_not_the_tasks_work(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    checkout = member.begin(member.client.new("Feature"))
    push(origin, "touch README")
    move = f"git update-ref -m '{reflog.CONFINED}' HEAD origin/main; git reset -q --hard"
    sh(checkout.folder, f"git fetch -q; {move}; touch made")
    assert member.end(checkout).done_arguments["files"] == ["made"]


def test_a_plan_judges_the_work_of_every_attempt(worker: Workers) -> None:
    member = worker(branch="main")
    member.client.call("plan_add", {"phase": ["build: src/**"]})
    task = member.client.new("Feature")
    member.do(task, "touch deploy.yml", Outcome.TASK_FAILED)
    with pytest.raises(PlanViolation, match=r"deploy\.yml"):
        member.do(task, "mkdir src; touch src/a")
    member.do(task, "rm deploy.yml")
    assert member.client.stage(task) == "landing"


def test_the_lander_checks_the_plan_as_the_deliverer(worker: Workers, origin: Path) -> None:
    member, lander = worker("ada", branch="main"), worker("lander", branch="main")
    allowed, forbidden = member.client.new("Allowed"), member.client.new("Forbidden")
    member.do(allowed, "touch a")
    member.do(forbidden, "touch b")
    member.client.call("plan_add", {"agent": ["ada*: a", "lander*: b"]})
    lander.land()
    assert files_on(origin) == {"a"}
    assert "plan_violation: b is outside" in last_attempt(member, forbidden)["reason"]


@pytest.mark.full
def test_a_deletion_is_checked_at_delivery_and_by_the_lander(worker: Workers) -> None:
    member = worker(branch="main")
    early, late = member.client.new("Early"), member.client.new("Late")
    member.do(early, "git mv shared moved")
    member.client.call("plan_add", {"no_delete": True})
    member.land()
    assert "shared may not be deleted" in last_attempt(member, early)["reason"]
    checkout = member.begin(late)
    sh(checkout.folder, "rm shared")
    arguments = checkout.finish(Report(Outcome.DONE)).done_arguments
    with pytest.raises(PlanViolation, match="shared may not be deleted"):
        member.client.call("done", {"node": late, "folder": str(member.clone), **arguments})


def test_a_rejected_file_is_measured_again_without_a_worktree(
    worker: Workers, nodes: Nodes
) -> None:
    member, person = worker(), nodes.client()
    person.call("gate_add", {"name": "eyes", "human": True})
    task = member.client.new("Plain")
    for name in ("rejected", "harmless"):
        member.client.call("claim", {"node": task})
        commit = f"touch {name}; git add .; git commit -qm {name}"
        sh(member.clone, commit, GIT_AUTHOR_DATE="2020-01-01T00:00:00Z")
        member.client.call("done", {"node": task, "folder": str(member.clone)})
        (item,) = person.call("review", {})
        person.call("review", {"node": task, "reject": "no"})
    assert item["files"] == ["harmless", "rejected"]


def test_gates_measure_the_change_and_nothing_else(worker: Workers) -> None:
    member = worker()
    sh(member.clone, "printf 'def old():\n    pass\n' > old.py; git add .; git commit -qm old")
    member.client.call("gate_add", {"name": "docs", "documented": True})
    task = member.client.new("Large")
    member.do(task, "touch $(seq 201); printf 'def new():\n    pass\n' > new.py")
    check = member.client.call("gate_check", {"node": task})
    found = run_gates(member.clone, check["commit"], check["gates"], check["files"], check["bases"])
    assert found and all("new.py" in finding for finding in found)


@pytest.mark.parametrize("when", tiered(["running", "delivered", "failed"], quick=1))
def test_a_removed_commit_never_returns(worker: Workers, origin: Path, when: str) -> None:
    push(origin, "touch secret", "mistake")
    member = worker(branch="main")
    task = member.client.new("Greeting")
    checkout = member.begin(task)
    sh(checkout.folder, "touch greeting")
    if when == "running":
        sh(origin, "git update-ref refs/heads/main main~1")
        sh(member.clone, "git fetch -q")
    member.end(checkout, Outcome.TASK_FAILED if when == "failed" else Outcome.DONE)
    if when != "running":
        sh(origin, "git update-ref refs/heads/main main~1")
    if when == "failed":
        worker("two", branch="main").do(task, "test -e greeting -a ! -e secret")
    member.land()
    assert files_on(origin) == {"greeting"}
    assert "mistake" not in sh(origin, "git log --format=%s --all")
    assert "b/greeting" in patch_of(member, task)


@pytest.mark.full
def test_a_replayed_branch_lands_where_forced_pushes_are_forbidden(
    worker: Workers, origin: Path
) -> None:
    push(origin, "touch secret")
    member = worker(branch="main")
    task = member.client.new("Greeting")
    member.do(task, "touch greeting", Outcome.TASK_FAILED)
    sh(origin, "git update-ref refs/heads/main main~1; git config receive.denyNonFastForwards true")
    member.do(task, "true")
    worker("two", branch="main").land()
    assert files_on(origin) == {"greeting"}


@pytest.mark.full
def test_a_removed_commit_that_the_agent_merged_never_returns(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    checkout = member.begin(member.client.new("Greeting"))
    push(origin, "touch secret")
    sh(checkout.folder, "git pull -q origin main; touch greeting")
    sh(origin, "git update-ref refs/heads/main main~1")
    sh(member.clone, "git fetch -q")
    member.end(checkout)
    member.land()
    assert files_on(origin) == {"greeting"}


@pytest.mark.full
def test_a_replayed_patch_that_differs_is_reviewed_again(
    worker: Workers, origin: Path, nodes: Nodes
) -> None:
    push(origin, "touch secret")
    member, person = worker(branch="main"), nodes.client()
    person.call("gate_add", {"name": "eyes", "human": True})
    task = member.client.new("Both", set=[["max_retries", 0]])
    member.do(task, "echo a > a; echo b > b")
    person.call("review", {"node": task, "approve": True})
    sh(origin, "git update-ref refs/heads/main main~1")
    push(origin, "echo a > a")
    member.land()
    assert files_on(origin) == {"a"}
    member.do(task, "test -e b -a ! -e secret")
    assert person.stage(task) == "review"
    assert "b/b" in patch_of(member, task) and "b/a" not in patch_of(member, task)


@pytest.mark.full
def test_a_reopened_task_does_not_repeat_its_squashed_change(worker: Workers, origin: Path) -> None:
    member = worker(branch="main", squash=True)
    task = member.client.new("Twice")
    member.do(task, "touch first")
    member.land()
    push(origin, "rm first")
    member.client.call("update", {"node": task, "set": [["status", "pending"]]})
    member.do(task, "touch second")
    member.land()
    assert files_on(origin) == {"second"}


def test_commits_that_the_agent_pushed_stay_its_change(worker: Workers) -> None:
    member = worker(branch="main")
    script = "touch made; git add .; git commit -qm made; git push -q origin HEAD:main"
    assert member.do(member.client.new("Eager"), script).done_arguments["files"] == ["made"]


@pytest.mark.parametrize(
    "way", tiered(["field", "merge", "copy", "killed", "attempt", "prerequisite"], quick=1)
)
def test_the_users_unpublished_commits_stay_local(worker: Workers, origin: Path, way: str) -> None:
    member = worker(branch="main")
    sh(member.clone, "git checkout -qb private; touch draft; git add .; git commit -qm draft")
    private = sh(member.clone, "git rev-parse HEAD")
    before = [member.client.new("Before")] if way == "prerequisite" else []
    task = member.client.new("Task", after=before, set=[["branch", "private"]] * (way == "field"))
    if way in {"merge", "copy", "killed"}:
        checkout = member.begin(task)
        sh(
            checkout.folder,
            "git cherry-pick -x private" if way == "copy" else "git merge -q private",
        )
        checkout.checkpoint()
        if way != "killed":
            assert private[:12] in member.end(checkout).text
        checkout.resources.close()
    elif way == "attempt":
        worker().do(task, "touch local", Outcome.TASK_FAILED)
    elif way == "prerequisite":
        worker().do(before[0], "touch local")
    member.do(task, "touch made")
    member.land()
    assert files_on(origin) == {"made", *["local"] * (way in {"attempt", "prerequisite"})}
    assert sh(origin, f"git cat-file -e {private} || echo absent") == "absent"
    assert sh(member.clone, "git rev-parse private") == private


@pytest.mark.full
def test_a_published_branch_named_on_the_task_is_part_of_its_change(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    sh(member.clone, "git checkout -qb idea; touch idea; git add .; git commit -qm idea")
    sh(member.clone, "git push -q origin idea; touch draft; git add .; git commit -qm draft")
    task = member.client.new("Finish", set=[["branch", "idea"]])
    assert member.do(task, "touch made").done_arguments["files"] == ["idea", "made"]
    member.land()
    assert files_on(origin) == {"idea", "made"}


def test_a_refused_change_restarts_uncommitted(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    task = member.client.new("Leaky")
    member.do(task, "echo key > secret; touch made; git add .; git commit -qm leak")
    member.client.call("landing_claim", {"node": task})
    member.client.call("landing_reject", {"node": task, "reason": "secret", "cause": "refused"})
    checkout = member.begin(task)
    assert sh(checkout.folder, "git status --short") == "?? made\n?? secret"
    assert "refused" in checkout.briefing
    sh(checkout.folder, "rm secret")
    member.end(checkout)
    member.land()
    assert files_on(origin) == {"made"}
    assert sh(origin, "git log --full-history --format=%s --all -- secret") == ""


@pytest.mark.parametrize("node", ["anna", "ben"])
def test_only_the_deliverers_patch_is_shown(
    worker: Workers, nodes: Nodes, tmp_path: Path, node: str
) -> None:
    member, other = worker(branch="main"), nodes.client("other", node)
    task = member.client.new("Task")
    commit = member.do(task, "echo real > made").done_arguments["commit"]
    nodes.agree()
    (tmp_path / "fake").write_text("+harmless\n")
    for role in ("patch", "check"):
        meta = [["commit", commit], ["code", "0"]]
        other.call(
            "attach", {"node": task, "files": [str(tmp_path / "fake")], "role": role, "meta": meta}
        )
    nodes.agree()
    shown = member.client.call("diff", {"node": task})
    assert "+real" in shown["patch"] and shown["check"] is None


@pytest.mark.parametrize("end", ["merged", "squashed", "cancelled"])
def test_a_rebase_does_not_make_a_prerequisite_the_tasks_own_work(worker, origin, nodes, end):
    member = worker(branch="main", stack=True, squash=end == "squashed")
    lower = member.client.new("Lower")
    upper = member.client.new("Upper", after=[lower])
    member.do(lower, "echo lower > lower")
    member.client.call("ready", {"claim": True, **member.workspace.task_filter})
    checkout = member.begin(upper)
    push(origin, "echo newer > newer")
    sh(checkout.folder, "git pull -q --rebase origin main; cp lower upper")
    assert member.end(checkout).done_arguments["files"] == ["upper"]
    if end == "cancelled":
        nodes.client().call("cancel", {"node": lower})
    member.land()
    landed = files_on(origin)
    assert "lower" not in landed if end == "cancelled" else {"lower", "upper", "newer"} <= landed
