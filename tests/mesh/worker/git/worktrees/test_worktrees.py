"""Worktrees never lose work, and never touch the user's checkout."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mesh.core.branches import branch_of
from mesh.runs.outcomes import Outcome
from mesh.worker.protocols import Abort
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import Worker, sh

pytestmark = pytest.mark.integration


def files_of(worker: Worker, task: str) -> set[str]:
    branch = worker.client.show(task)["fields"]["branch"]
    return set(sh(worker.clone, f"git ls-tree -r --name-only {branch}").split()) - {
        ".gitignore",
        "shared",
    }


@pytest.mark.quick
def test_leftover_changes_are_committed_and_named(worker: Workers, origin: Path) -> None:
    member = worker()
    sh(member.clone, "echo mine >> shared")
    task = member.client.new("Write it")
    member.do(task, "echo x > made; echo y > junk.cache")
    assert files_of(member, task) == {"made"}
    assert member.client.stage(task) == "done"
    assert member.client.call("diff", {"node": task})["patch"] is None, "nothing leaves the machine"
    assert "made" in member.client.lines[0] and "junk" not in member.client.lines[0]
    assert sh(member.clone, "git status --short; ls -A .worktrees") == "M shared"
    assert sh(origin, "git branch --format='%(refname:short)'") == "main"


def test_a_task_starts_from_its_prerequisites_also_through_an_epic(worker: Workers) -> None:
    member = worker()
    epic = member.client.new("Epic")
    first, second = member.client.new("First", under=epic), member.client.new("Second")
    parent = member.client.new("Parent", after=[epic])
    last = member.client.new("Last", under=parent, after=[second])
    member.do(first, "touch first")
    member.do(second, "touch second")
    member.client.call("done", {"node": epic})
    member.do(last, "test -e first -a -e second; touch last")
    assert files_of(member, last) == {"first", "second", "last"}


def test_a_task_waits_for_a_commit_that_is_in_another_clone(worker: Workers) -> None:
    member, other = worker("one"), worker("two")
    first = member.client.new("First")
    second = member.client.new("Second", after=[first])
    commit = member.do(first, "touch first").done_arguments["commit"]
    with pytest.raises(Abort) as waiting:
        other.begin(second)
    assert waiting.value.report.outcome is Outcome.DEFERRED
    assert commit[:12] in waiting.value.report.text
    sh(other.clone, "git fetch -q ../one 'refs/heads/mesh/*:refs/remotes/one/mesh/*'")
    other.do(second, "test -e first")


def test_conflicting_prerequisites_are_left_to_the_agent(worker: Workers) -> None:
    member = worker()
    before = [member.client.new(name) for name in "abc"]
    for name, task in zip("abc", before, strict=True):
        member.do(task, f"echo {name} > shared; touch {name}")
    task = member.client.new("Combine", after=before)
    ignored = member.do(task, 'test "$MESH_TASK_CONFLICTS" = shared')
    assert ignored.outcome is Outcome.TASK_FAILED and "markers are left in shared" in ignored.text
    resolved = member.do(task, 'test "$MESH_TASK_CONFLICTS" = shared; echo abc > shared')
    assert resolved.outcome is Outcome.DONE
    assert files_of(member, task) == {"a", "b", "c"}


@pytest.mark.parametrize("order", ["sort", "sort -r"])
def test_markers_between_prerequisites_count_in_any_order(worker: Workers, order: str) -> None:
    member = worker()
    before = [member.client.new(name) for name in "ab"]
    for name, task in zip("ab", before, strict=True):
        member.do(task, f"echo {name} > shared")
    report = member.do(
        member.client.new("Combine", after=before),
        f"set -- $(git rev-parse HEAD MERGE_HEAD | {order}); git reset -q --hard $1\n"
        "git merge $2 || git add shared; git commit -qm merged",
    )
    assert report.outcome is Outcome.TASK_FAILED and "markers are left in shared" in report.text


def test_a_retry_elsewhere_continues_the_pushed_branch(worker: Workers) -> None:
    member = worker("one")
    task = member.client.new("Long")
    member.do(
        task,
        "touch half; git add half; git commit -qm half; git push -q origin HEAD",
        Outcome.TASK_FAILED,
    )
    worker("two").do(task, "test -e half")


@pytest.mark.parametrize(
    "script",
    [
        "git checkout -q --detach main; touch made; git add made; git commit -qm made",
        "git checkout -q -b other main; touch made",
        "touch made; git add made; git commit -qm made; git checkout -q --detach main",
    ],
)
def test_work_outside_the_branch_is_brought_back(worker: Workers, script: str) -> None:
    member = worker()
    task = member.client.new("Wander")
    member.do(task, f"touch early; git add early; git commit -qm early; {script}")
    assert files_of(member, task) == {"early", "made"}


def test_work_that_cannot_be_brought_back_is_saved_and_fails_the_attempt(worker: Workers) -> None:
    member = worker()
    script = "echo a > shared; git commit -qam a; git checkout -q --detach main; echo b > shared"
    report = member.do(member.client.new("Wander"), script)
    assert report.outcome is Outcome.TASK_FAILED
    saved = next(word for word in report.text.split() if ".saved-" in word)
    assert sh(member.clone, f"git show {saved}:shared") == "b"


@pytest.mark.parametrize("damage", ["none", "deleted", "stale", "unlinked"])
def test_the_folder_of_a_killed_attempt_is_recovered(worker: Workers, damage: str) -> None:
    member = worker()
    sh(member.clone, "echo 'half a thought' >> shared")
    task = member.client.new("Killed")
    killed = member.begin(task)
    sh(killed.folder, "touch committed; git add .; git commit -qm c; touch loose")
    sh(killed.folder, 'touch "$(git rev-parse --git-dir)/index.lock"')
    killed.resources.close()
    if damage in {"deleted", "stale"}:
        shutil.rmtree(killed.folder)
    if damage == "stale":
        (killed.folder / ".cache").mkdir(parents=True)
    if damage == "unlinked":
        (killed.folder / ".git").unlink()
    member.do(task, "touch later; git add -A; git commit -qm later")
    assert files_of(member, task) == {"committed", "later"} | (
        {"loose"} if damage == "none" else set()
    )
    assert sh(member.clone, "git rev-list --count main; git status --short") == "1\n M shared"
    assert damage != "unlinked" or Path(f"{killed.folder}.stale-1/loose").exists()


def test_agent_settings_are_present_and_never_committed(worker: Workers) -> None:
    member = worker()
    sh(
        member.clone,
        "echo old > .mcp.json; git add .mcp.json; git commit -qm mcp; echo secret > .mcp.json",
    )
    sh(
        member.clone,
        "mkdir .claude; echo secret | tee .claude/settings.json .env; git config mesh.copy .env",
    )
    task = member.client.new("Configured")
    script = """
        for file in .mcp.json .claude/settings.json .env; do grep -q secret $file; done
        touch made; git add -A; git commit -qm made; echo edited >> .env
    """
    commit = member.do(task, script).done_arguments["commit"]
    assert files_of(member, task) == {".mcp.json", "made"}
    assert sh(member.clone, f"git show {commit}:.mcp.json") == "old"
    assert sh(member.clone, "cat .worktrees/*.settings/.env") == "secret\nedited"


def test_submodules_are_checked_out_and_work_in_them_is_kept(worker: Workers) -> None:
    member = worker()
    sh(
        member.clone,
        "git -c protocol.file.allow=always submodule -q add ../seed lib; git commit -qm lib",
    )
    member.do(member.client.new("Read"), "test -e lib/shared")
    assert sh(member.clone, "ls -A .worktrees") == ""
    report = member.do(member.client.new("Edit"), "cd lib; echo new > shared; git commit -qam new")
    assert "Kept" in report.text
    assert sh(member.clone, "git -C .worktrees/*/lib log -1 --format=%s") == "new"


def test_the_set_up_command_runs_first_and_its_failure_is_the_workers(worker: Workers) -> None:
    sh(worker().clone, "git config mesh.setup 'touch built.cache'")
    member = worker()
    member.do(member.client.new("Built"), "test -e built.cache")
    broken = worker(setup="echo no compiler; exit 3")
    with pytest.raises(Abort) as failure:
        broken.begin(member.client.new("Unbuilt"))
    assert failure.value.report.outcome is Outcome.WORKER_FAILED
    assert "no compiler" in failure.value.report.text


@pytest.mark.parametrize("name", ["--orphan", "main", "@{-1}", "*"])
def test_a_branch_named_on_the_task_cannot_mislead_git(worker: Workers, name: str) -> None:
    member = worker()
    task = member.client.new("--help\nMesh-Task: x", set=[["branch", name]])
    member.do(task, "touch made")
    assert member.client.show(task)["fields"]["branch"] == f"mesh/{task[:8]}-help-mesh-task-x"
    assert sh(member.clone, "git rev-list --count main; git status --short") == "1"


def test_the_agents_own_done_waits_for_the_commit(worker: Workers) -> None:
    member = worker()
    task = member.client.new("Eager")
    checkout = member.begin(task)
    member.client.call("done", {"node": task, "result": "my own words"})
    assert member.client.stage(task) == "running"
    sh(checkout.folder, "touch afterwards")
    member.end(checkout)
    assert member.client.stage(task) == "done"
    (document,) = member.client.call("list", {"under": task})
    assert document["fields"]["body"].startswith("my own words\n\nCommitted leftover changes")


@settings(max_examples=50, derandomize=True)
@given(st.text())
def test_any_title_gives_a_plain_branch_name(title: str) -> None:
    name = branch_of("abcdefgh234", title).removeprefix("mesh/abcdefgh")
    assert all(c in "-0123456789abcdefghijklmnopqrstuvwxyz" for c in name)
