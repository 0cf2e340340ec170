"""With --stack, a task starts on prerequisites that wait to land, and never lands their code."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.protocols import Abort
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.deliveries import take
from tests.mesh.worker.git.origins import files_on, patch_of, push
from tests.mesh.worker.git.projects import Nodes, Worker, sh
from tests.tiers import tiered

pytestmark = pytest.mark.integration
STRICT = [["max_retries", 0]]


def pair(member: Worker, script: str = "echo old > first") -> tuple[str, str]:
    """Deliver a task, and a second one that is stacked on it."""
    first = member.client.new("First")
    second = member.client.new("Second", after=[first], set=STRICT)
    member.do(first, script)
    assert take(member) == second
    member.do(second, "test -e first; touch second")
    return first, second


def send_back(member: Worker, task: str) -> None:
    member.client.call("landing_claim", {"node": task})
    member.client.call("landing_reject", {"node": task, "reason": "wrong"})


@pytest.mark.full
@pytest.mark.parametrize("squash", [False, True])
def test_an_offline_chain_lands_in_order(worker: Workers, origin: Path, squash: bool) -> None:
    member = worker(branch="main", check="true", stack=True, squash=squash)
    tasks: list[str] = []
    for number in range(5):
        tasks.append(member.client.new(f"Step {number}", after=tasks[-1:], set=STRICT))
    sh(member.clone, "git remote set-url origin ../unplugged")
    for number, task in enumerate(tasks):
        assert take(member) == task
        member.do(task, f"echo {number} >> shared")
        member.landing.step(member.client)
    assert {member.client.stage(task) for task in tasks} == {"landing"}
    push(origin, "touch meanwhile")
    sh(member.clone, "git remote set-url origin ../origin.git")
    member.landing.step(member.client)
    subjects = sh(origin, "git log --first-parent --reverse --format=%s main").split("\n")[2:]
    assert [subject[-6:] for subject in subjects] == [f"Step {number}" for number in range(5)]
    assert sh(origin, "git show main:shared").split() == ["start", *"01234"]
    assert patch_of(member, tasks[3]).endswith("\n 2\n+3\n")
    assert sh(origin, "git branch --format='%(refname:short)'") == "main"


@pytest.mark.full
def test_a_stack_lands_without_a_git_server(worker: Workers) -> None:
    member = worker("one", branch="main", via="mesh", stack=True)
    lander = worker("two", branch="main", via="mesh", squash=True)
    lander.take_role()
    _, second = pair(member)
    lander.land()
    assert (member.client.stage(second), files_on(lander.clone, "mesh/main")) == (
        "done",
        {"first", "second"},
    )


@pytest.mark.full
def test_only_approved_deliveries_for_the_same_target_are_stacked_on(
    worker: Workers, nodes: Nodes
) -> None:
    member, person = worker(branch="main", stack=True), nodes.client()
    first = member.client.new("First")
    person.call("gate_add", {"name": "eyes", "human": True, "on": first})
    epic = member.client.new("Epic", after=[first])
    part = member.client.new("Part", under=epic)
    member.do(first, "touch first")
    assert take(member) is None
    person.call("review", {"node": first, "approve": True})
    assert take(worker(branch="main")) is take(worker(branch="other", stack=True)) is None
    person.call("pause", {"node": epic})
    assert take(member) is None
    person.call("resume", {"node": epic})
    assert take(member) == part
    member.do(part, "test -e first; touch part")
    assert take(member) == epic
    member.do(epic, "test -e part")
    assert person.stage(epic) == "landing"


@pytest.mark.parametrize("squash", [False, True])
@pytest.mark.full
def test_a_dependant_waits_for_a_returned_prerequisite_and_lands_on_its_new_code(
    worker: Workers, origin: Path, squash: bool
) -> None:
    member = worker(branch="main", stack=True, squash=squash)
    first, second = pair(member, "echo old > first; touch wrong")
    third = member.client.new("Third", after=[second])
    send_back(member, first)
    member.land()
    assert (member.client.stage(second), files_on(origin)) == ("landing", set())
    assert take(member) != third
    member.do(first, "git reset -q --hard origin/main; echo new > first")
    member.land()
    assert (member.client.stage(second), files_on(origin)) == ("done", {"first", "second"})
    assert sh(origin, "git log --full-history --format=%s main -- wrong") == ""


@pytest.mark.parametrize("status", tiered(["cancelled", "failed"], quick=1))
def test_a_dependant_is_returned_when_its_prerequisite_ends(
    worker: Workers, origin: Path, status: str
) -> None:
    member = worker(branch="main", stack=True)
    first, second = pair(member)
    if status == "failed":
        member.client.call("update", {"node": first, "set": STRICT})
        send_back(member, first)
    else:
        member.client.call("update", {"node": first, "set": [["status", status]]})
    member.land()
    assert files_on(origin) == set()
    assert member.client.stage(second) == {"cancelled": "ready", "failed": "waiting"}[status]
    member.client.call("update", {"node": first, "set": [["status", "cancelled"]]})
    worker("two", branch="main").do(second, "test -e second -a ! -e first")
    member.land()
    assert files_on(origin) == {"second"}


@pytest.mark.full
def test_a_killed_stacked_attempt_drops_a_cancelled_prerequisite(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main", stack=True)
    first = member.client.new("First")
    second = member.client.new("Second", after=[first])
    member.do(first, "touch first")
    take(member)
    killed = member.begin(second)
    sh(killed.folder, "touch second")
    killed.resources.close()
    send_back(member, first)
    with pytest.raises(Abort) as waiting:
        member.begin(second)
    assert waiting.value.report.outcome is Outcome.DEFERRED
    member.client.call("release", {"node": second})
    member.client.call("update", {"node": first, "set": [["status", "cancelled"]]})
    member.do(second, "test ! -e first")
    member.land()
    assert files_on(origin) == {"second"}


@pytest.mark.full
def test_a_task_on_two_prerequisites_changes_only_its_own_files(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main", stack=True, squash=True)
    before = [member.client.new(name) for name in "ab"]
    task = member.client.new("Both", after=before)
    for name, other in zip("ab", before, strict=True):
        member.do(other, f"echo {name} > {name}")
    assert take(member) == task
    assert member.do(task, "echo both > a; rm b; touch c").done_arguments["files"] == [*"abc"]
    worker("two", branch="main", squash=True).land()
    assert (files_on(origin), sh(origin, "git show main:a")) == ({"a", "c"}, "both")


@pytest.mark.parametrize("has_landed", tiered([False, True], quick=1))
def test_a_task_waits_for_a_prerequisite_that_is_taken_back_just_after_the_claim(
    worker: Workers, has_landed: bool
) -> None:
    member = worker(branch="main", stack=True)
    first = member.client.new("First")
    second = member.client.new("Second", after=[first])
    member.do(first, "touch first")
    if has_landed:
        member.land()
    assert take(member) == second
    if has_landed:
        member.client.call("reopen", {"node": first})
    else:
        send_back(member, first)
    with pytest.raises(Abort) as waiting:
        member.begin(second)
    assert waiting.value.report.outcome is Outcome.DEFERRED
