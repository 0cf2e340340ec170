"""A task's commit has its own work, and all of it: not the developer's stash or the set-up's."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.runs.outcomes import Outcome
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full

STASH = "echo private >> shared; echo private > plan; git stash -qu"
SET_UP = (
    "echo mirror >> shared; echo mirror > new.lock; mkdir -p built; echo '*' > built/.gitignore"
)


@pytest.mark.parametrize(
    "script",
    [
        # Saving nothing, and then popping: SHAFT_ENGINE 4130 and claude-code 75164.
        "git stash -q; git stash pop -q",
        "git stash apply -q",
        "git stash pop -q; rm plan; git commit -qam Work; git revert --no-edit HEAD",
    ],
)
def test_the_developers_stash_is_neither_published_nor_dropped(worker, origin, script):
    member = worker(branch="main")
    before = sh(member.clone, f"{STASH}; git stash list")
    checkout = member.begin(member.client.new("Task"))
    sh(checkout.folder, f"{script}; touch cart")
    checkout.checkpoint()
    report = member.end(checkout)
    assert report.outcome is Outcome.TASK_FAILED and "stash" in report.text
    assert sh(member.clone, "git stash list") == before
    assert "private" not in sh(origin, "git log -p --all")


def test_a_cleared_stash_is_restored_but_not_one_that_the_developer_pops(worker):
    member = worker(branch="main")
    before = sh(member.clone, f"echo older > old; git stash -qu; {STASH}; git stash list")
    assert member.do(member.client.new("Task"), "git stash clear").outcome is Outcome.DONE
    assert sh(member.clone, "git stash list") == before
    report = member.do(member.client.new("Task"), f"touch cart; git -C {member.clone} stash pop")
    assert report.outcome is Outcome.DONE
    assert len(sh(member.clone, "git stash list").splitlines()) == 1


def test_a_stash_whose_changes_have_landed_holds_no_task(worker, origin):
    member = worker(branch="main")
    sh(member.clone, "echo more >> shared; git stash -q")
    push_as_person(origin, "echo more >> shared")
    assert member.do(member.client.new("Task"), "echo last >> shared").outcome is Outcome.DONE


@pytest.mark.parametrize("ending", ["true", "git add -A; git commit -qm Work"])
def test_what_the_set_up_has_changed_is_left_out(worker, origin, ending):
    member = worker(branch="main", setup=SET_UP)
    checkout = member.begin(member.client.new("Task"))
    sh(checkout.folder, f"touch cart; {ending}")
    report = member.end(checkout)
    assert report.done_arguments["files"] == ["cart"] and not checkout.folder.exists()
    assert "new.lock, shared" in report.text and "built" not in report.text


def test_it_is_left_out_after_a_kill_but_not_if_the_task_has_edited_it(worker):
    member = worker(branch="main", setup=SET_UP)
    killed = member.begin(task := member.client.new("Task"))
    killed.resources.close()
    member.client.call("release", {"node": task})
    assert member.do(task, "echo own >> new.lock").done_arguments["files"] == ["new.lock"]


def test_a_new_ignored_file_is_named_kept_and_given_to_the_next_attempt(worker, origin):
    # A tracked file that is ignored was lost in agent-orchestrator 2453.
    push_as_person(origin, r"printf 'lib/\n__pycache__\nshared\n' >> .gitignore")
    member = worker(branch="main")
    script = "mkdir -p web/lib __pycache__; echo 42 > web/lib/price.js; touch __pycache__/a"
    task = member.client.new("Task")
    member.do(task, f"{script}; echo edit >> shared", Outcome.TASK_FAILED)
    report = member.do(task, "test -e web/lib/price.js; touch page")
    assert report.done_arguments["files"] == ["page", "shared"]
    assert "change: web/lib/price.js. They are in " in report.text
    kept = Path(report.text.rpartition("They are in ")[2].removesuffix("."))
    assert (kept / "web/lib/price.js").read_text() == "42\n"
