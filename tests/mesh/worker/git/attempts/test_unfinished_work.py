"""Work is delivered only if nothing is unresolved and the commit holds all of it."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.git.worktrees.worktree import Worktree
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.origins import files_on, push
from tests.mesh.worker.git.projects import sh
from tests.tiers import tiered

pytestmark = pytest.mark.integration
STASH = "echo a > shared; git stash -q; echo b > shared; git commit -qam b; git stash pop || true"


@pytest.mark.parametrize("afterwards", tiered(["true", "git commit -qam blind"], quick=1))
def test_a_conflict_that_the_agent_caused_is_not_delivered(
    worker: Workers, afterwards: str
) -> None:
    member = worker(branch="main")
    task = member.client.new("Stash")
    report = member.do(task, f"{STASH}; {afterwards}")
    assert report.outcome is Outcome.TASK_FAILED and "shared" in report.text
    resolved = member.do(task, 'test "$MESH_TASK_CONFLICTS" = shared; echo b > shared')
    assert resolved.outcome is Outcome.DONE


@pytest.mark.full
def test_a_soft_reset_onto_a_newer_target_does_not_undo_its_commits(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    task = member.client.new("Squash")
    checkout = member.begin(task)
    push(origin, "touch theirs")
    script = "touch mine; git add -A; git fetch -q; git reset -q --soft origin/main"
    sh(checkout.folder, f"{script}; git commit -qm squashed")
    report = member.end(checkout)
    assert report.outcome is Outcome.TASK_FAILED
    assert "undoes newer commits of others in theirs," in report.text
    commit = report.text.partition("from commit ")[2][:12]
    assert member.do(task, f"git checkout -q {commit} -- theirs").outcome is Outcome.DONE
    member.land()
    assert {"mine", "theirs"} <= set(sh(origin, "git ls-tree --name-only main").split())


@pytest.mark.parametrize("lock", ["index.lock", "HEAD.lock"])
def test_the_lock_of_a_killed_git_costs_no_attempt(worker: Workers, lock: str) -> None:
    member = worker()
    script = f'touch made "$(git rev-parse --git-dir)/{lock}"'
    report = member.do(member.client.new("Locked"), script)
    assert (report.outcome, report.done_arguments["files"]) == (Outcome.DONE, ["made"])


@pytest.mark.quick
def test_markers_in_an_example_are_no_conflict(worker: Workers) -> None:
    member = worker(branch="main")
    script = "printf '<<<<<<< HEAD\na\n=======\nb\n>>>>>>> feature\n' > guide.md"
    assert member.do(member.client.new("Guide"), script).outcome is Outcome.DONE


@pytest.mark.parametrize(
    ("attribute", "ours", "theirs", "resolution"),
    [
        ("-diff", "echo a > shared", "echo b > shared", "echo c > shared"),
        ("conflict-marker-size=12", "echo a > shared", "echo b > shared", "echo c > shared"),
        ("binary", "echo a > shared", "echo b > shared", "git checkout --theirs shared"),
        ("foo", r"printf 'a\0' > shared", r"printf 'b\0' > shared", "git add shared"),
        ("foo", "echo a > shared", "rm shared", "git rm -q shared"),
    ],
)
@pytest.mark.full
def test_a_conflict_stays_known_on_another_machine_until_it_is_resolved(
    worker: Workers, origin: Path, *, attribute: str, ours: str, theirs: str, resolution: str
) -> None:
    push(origin, f"echo 'shared {attribute}' > .gitattributes")
    member, other = worker("one", branch="main"), worker("two", branch="main")
    task = member.client.new("Task")
    member.do(task, ours, Outcome.TASK_FAILED)
    push(origin, theirs)
    is_listed = 'test "$MESH_TASK_CONFLICTS" = shared; git ls-files -u | grep -q shared'
    ignored = member.do(task, f"{is_listed}; touch unrelated")
    assert ignored.outcome is Outcome.TASK_FAILED and "shared" in ignored.text
    assert other.do(task, f"{is_listed}; {resolution}").outcome is Outcome.DONE
    other.land()
    assert other.client.stage(task) == "done"


@pytest.mark.parametrize(
    "then",
    tiered(
        ["true", "git add .; git commit -qm x", "git add .; git commit -qm x; cd ..; git add ."],
        quick=1,
    ),
)
def test_a_generated_repository_lands_as_files(worker: Workers, origin: Path, then: str) -> None:
    member = worker(branch="main")
    member.do(member.client.new("Client"), f"git init -q client; cd client; touch page; {then}")
    member.land()
    assert files_on(origin) == {"client/page"}
    assert list(member.clone.glob(".worktrees/*.repositories/client/1.git/HEAD"))


def test_a_clone_in_the_worktree_is_not_delivered(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    task = member.client.new("Read")
    report = member.do(task, f"git clone -q {origin} reference; touch made")
    assert report.outcome is Outcome.TASK_FAILED and "reference" in report.text
    member.do(task, "rm -rf reference")
    member.land()
    assert files_on(origin) == {"made"}


@pytest.mark.full
def test_a_submodule_lands_only_at_a_published_commit(
    worker: Workers, origin: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GIT_ALLOW_PROTOCOL", "file")
    library = origin.parent / "library.git"
    sh(origin.parent, f"git clone -q --bare seed {library}")
    push(origin, f"git submodule -q add {library} lib")
    member, other = worker("one", branch="main"), worker("two", branch="main")
    task = member.client.new("Library", set=[["max_retries", 9]])
    assert "uncommitted changes" in member.do(task, "echo new > lib/shared").text
    assert "its server" in member.do(task, "git -C lib commit -qam new").text
    elsewhere = other.begin(task)
    assert "cannot check out the submodules" in elsewhere.briefing
    elsewhere.resources.close()
    other.client.call("release", {"node": task})
    assert member.do(task, "git -C lib push -q origin HEAD:main").outcome is Outcome.DONE
    member.land()
    sh(origin.parent, "git clone -q --recurse-submodules origin.git fresh")
    assert (origin.parent / "fresh/lib/shared").read_text() == "new\n"


@pytest.mark.parametrize("by_agent", [False, True])
def test_files_outside_a_sparse_checkout_land(
    worker: Workers, origin: Path, by_agent: bool
) -> None:
    push(origin, "mkdir app docs; touch app/a docs/d")
    member, narrow = worker(branch="main"), "git sparse-checkout set --cone app"
    sh(member.clone, "true" if by_agent else narrow)
    start = narrow if by_agent else "test -e docs/d"
    member.do(member.client.new("Task"), f"{start}; mkdir sql; touch app/b sql/2")
    member.land()
    assert files_on(origin) == {"app/a", "app/b", "docs/d", "sql/2"}
    assert by_agent or not (member.clone / "docs").exists()


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("git-lfs"), reason="needs git-lfs")
def test_an_lfs_pointer_needs_its_content(worker: Workers) -> None:
    member = worker(branch="main")
    sh(member.clone, "git lfs install --local")
    task = member.client.new("Asset")
    pointer = "echo lost > ../lost; git lfs pointer --file ../lost > b.bin"
    report = member.do(task, f"git lfs track '*.bin'; echo real > a.bin; {pointer}")
    assert report.outcome is Outcome.TASK_FAILED and report.text.startswith("b.bin: a Git LFS")
    assert member.do(task, "echo found > b.bin").outcome is Outcome.DONE


def test_safecrlf_does_not_cost_the_work(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    sh(member.clone, "git config core.safecrlf true; git config core.autocrlf input")
    member.do(member.client.new("Batch file"), r"printf 'a\r\n' > run.bat")
    member.land()
    assert files_on(origin) == {"run.bat"}


def test_a_worktree_with_read_only_folders_is_removed(worker: Workers) -> None:
    repository = worker().workspace.repository
    worktree = Worktree.named(repository, "cache")
    worktree.add(repository.head())
    sh(worktree.folder, "mkdir -p a/b; touch a/b/c; chmod 500 a/b a")
    worktree.remove()
    assert list(worktree.folder.parent.iterdir()) == []


def test_a_task_that_gained_subtasks_waits_for_them(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    goal = member.client.new("Goal", set=[["max_retries", 0]])
    checkout = member.begin(goal)
    part = member.client.new("Part", under=goal)
    sh(checkout.folder, "touch outline")
    member.end(checkout)
    assert member.client.stage(goal) == "waiting"
    assert "made it" in member.client.show(goal)["fields"]["comments"][0]["text"]
    member.do(part, "touch part")
    member.land()
    member.do(goal, "test -e outline -a -e part")
    member.land()
    assert (member.client.stage(goal), files_on(origin)) == ("done", {"outline", "part"})
