"""An outage of a registry, of the git server or of the mesh's network wastes no agent's run."""

import pytest

from mesh.core.errors import Unavailable
from mesh.runs.outcomes import Fault, Outcome
from mesh.worker.git.attempts import rival_branches
from mesh.worker.git.attempts.rival_branches import is_apart, tasks_of_rivals
from mesh.worker.git.remotes import server_link
from mesh.worker.landing import sweeper
from mesh.worker.project import acceptance
from mesh.worker.protocols import Abort
from mesh.worker.queue import turn
from mesh.worker.queue.schedule import Schedule
from tests.mesh.worker.git.origins import branches, files_on, push
from tests.mesh.worker.git.projects import sh


@pytest.fixture
def outage(tmp_path):
    """The registry is away while this file exists."""
    return tmp_path / "outage"


@pytest.fixture
def member(worker, outage):
    """A worker with a coding agent's checks. `stack` gives it those without an agent."""
    setup = f"test ! -e {outage} && test ! -e bad-lock"
    return worker(branch="main", check="! ls *.bad", setup=setup, stack=True)


def target(member):
    return member.client.call("landing_target", member.lander.target.identity)


def refusal_to_start(member, task):
    with pytest.raises(Abort) as refused:
        member.begin(task)
    return refused.value.report


def as_set_up(member):
    acceptance.accept(member.lander.repository, {})
    member.do(member.client.new("First"), "touch first")
    member.land()


def test_a_merge_whose_set_up_met_an_outage_gets_a_last_run_and_is_not_flaky():
    def end(*runs):
        machine = turn.Turn(Schedule(), has_check=True, patience_s=0)
        action = machine.handle(turn.Merged("target", "merge", is_predicted=False), 0)
        for run in runs:
            assert isinstance(action, turn.Check)
            action = machine.handle(run, 0)
        return action

    unprepared, passed = turn.Checked(1, is_setup=True), turn.Checked(0)
    assert end(unprepared, unprepared, passed, passed) == turn.Push(is_flaky=False)
    assert isinstance(end(unprepared, unprepared, passed, unprepared, passed), turn.Return)
    assert end(turn.Checked(1), passed) == turn.Push(is_flaky=True)


@pytest.mark.full
def test_a_repair_waits_out_the_outage_and_is_cancelled_if_the_target_passes(member, outage):
    member.do(task := member.client.new("Task"), "touch made")
    outage.touch()
    member.land()
    assert "the set-up `test" in member.client.show(task)["wait"]["message"]
    causes = [cause["message"] for cause in member.client.call("report", {})["causes"]]
    assert "main cannot be set up at" in str(causes) and "fails its check" not in str(causes)
    repair = target(member)["repair"]["id"]
    assert refusal_to_start(member, repair).outcome is Outcome.DEFERRED
    outage.unlink()
    assert "needs no repair" in refusal_to_start(member, repair).text
    member.land()
    assert (member.client.stage(repair), member.client.stage(task)) == ("cancelled", "done")


@pytest.mark.full
def test_a_repair_of_a_broken_target_starts(member, origin):
    member.do(member.client.new("Task"), "touch made")
    push(origin, "touch code.bad")
    member.land()
    member.do(target(member)["repair"]["id"], "rm code.bad")
    member.land()
    assert files_on(origin) == {"made"}


@pytest.mark.full
def test_a_failed_set_up_of_a_commit_that_has_passed_gets_no_repair(member, outage):
    as_set_up(member)
    member.do(member.client.new("Task"), "touch made")
    outage.touch()
    member.land()
    assert target(member)["failing"]["is_environment"] and target(member)["repair"] is None


@pytest.mark.full
def test_a_commit_that_breaks_the_set_up_is_told_from_an_outage(member, origin, outage):
    as_set_up(member)
    push(origin, "touch bad-lock")
    member.workspace.early_check.confirm_repair(member.client)
    outage.touch()
    with pytest.raises(Exception, match="may be an outage"):
        member.workspace.early_check.confirm_repair(member.client)


def downloading(worker, outage, *names):
    """A worker without a set-up, whose check downloads what it needs."""
    fetch = f"test ! -e {outage} || {{ echo 'Could not resolve host: registry.test'; exit 6; }}"
    return worker(*names, branch="main", check=f"{fetch}; ! ls *.bad", stack=True)


@pytest.mark.full
@pytest.mark.parametrize("is_set_up", [True, False])
def test_a_commit_that_has_passed_gets_no_repair_while_no_lander_reaches_a_host(
    worker, nodes, origin, outage, is_set_up
):
    anna, ben = (
        downloading(worker, outage, "one", "anna"),
        downloading(worker, outage, "two", "ben"),
    )
    if is_set_up:
        acceptance.accept(anna.lander.repository, {})
        acceptance.accept(ben.lander.repository, {})
    anna.do(anna.client.new("First"), "touch first")
    anna.land()
    outage.touch()
    for member, name in ((anna, "a"), (ben, "b")):
        member.do(member.client.new(name), f"touch {name}")
        member.land()
        assert target(member)["failing"]["is_environment"] and target(member)["repair"] is None
    assert target(ben)["failing"]["by"] == "ben"
    outage.unlink()
    downloading(worker, outage, "one", "anna").land()
    assert files_on(origin) == {"first", "a", "b"}


@pytest.mark.full
def test_a_new_commit_that_cannot_reach_a_host_is_told_from_an_outage(worker, origin, outage):
    check = f"test ! -e {outage} -a ! -e bad-url || {{ echo 'Connection refused'; exit 7; }}"
    member = worker(branch="main", check=check, stack=True)
    as_set_up(member)
    push(origin, "touch bad-url")
    member.workspace.early_check.confirm_repair(member.client)
    outage.touch()
    with pytest.raises(Unavailable, match="may be an outage"):
        member.workspace.early_check.confirm_repair(member.client)


@pytest.mark.full
def test_an_outage_uses_no_attempt_of_a_task_with_earlier_work(member, outage):
    member.do(task := member.client.new("Task"), "touch made", Outcome.TASK_FAILED)
    outage.touch()
    assert refusal_to_start(member, task).fault is Fault.MACHINE


@pytest.mark.full
def test_an_outage_is_not_taken_for_a_failure_of_the_old_tests(worker, origin, outage):
    push(origin, "echo 1 > test_a")
    # The outage begins as the merge passes.
    check = f"test -e {outage}.over || touch {outage}"
    member = worker(branch="main", check=check, setup=f"test ! -e {outage}", tests=["test_*"])
    member.do(task := member.client.new("Task"), "echo 2 >> test_a")
    member.land()
    assert "the old tests cannot run" in member.client.show(task)["wait"]["message"]
    outage.rename(f"{outage}.over")
    member.land()
    assert (member.client.stage(task), member.client.show(task)["flags"]) == ("done", [])


@pytest.mark.full
def test_an_agent_starts_from_a_landing_that_its_node_knows_of(worker, origin, monkeypatch):
    monkeypatch.setattr(server_link, "RETRY_S", 600.0)
    laptop, desktop = worker("laptop", branch="main"), worker("desktop", branch="main")
    origin.rename(away := origin.with_name("away"))
    laptop.end(laptop.begin(laptop.client.new("Offline")))
    away.rename(origin)
    push(origin, "touch unannounced")
    # Without the news of a landing, the server is still left alone.
    assert not (laptop.begin(laptop.client.new("Quiet")).folder / "unannounced").exists()
    desktop.do(desktop.client.new("Landed"), "touch landed")
    desktop.land()
    assert (laptop.begin(laptop.client.new("Next")).folder / "landed").exists()


@pytest.mark.full
def test_only_another_machines_fresh_branch_marks_a_task(worker, nodes, monkeypatch):
    anna, ben = worker("one", "anna", branch="main"), worker("two", "ben", branch="main")
    theirs, running, own = map(anna.client.new, ("Theirs", "Running", "Own"))
    assert not is_apart(nodes.client(node="anna"))
    with nodes.cut_off("ben"):
        anna.do(theirs, "touch theirs")
        for member, task in ((anna, running), (ben, own)):
            checkout = member.begin(task)
            sh(checkout.folder, "touch unfinished")
            checkout.checkpoint()
        assert is_apart(ben.client)
        assert set(tasks_of_rivals(ben.lander.remote, ben.client)) == {theirs, running}
        monkeypatch.setattr(rival_branches, "FRESH_S", -1)
        assert tasks_of_rivals(ben.lander.remote, ben.client) == []


@pytest.mark.full
def test_the_branch_of_a_cancelled_task_stays_and_is_named_once(member, origin, monkeypatch):
    monkeypatch.setattr(sweeper, "PAUSE_S", 0.0)
    member.do(task := member.client.new("Unwanted"), "touch made")
    member.client.call("cancel", {"node": task})
    for _ in range(4):
        member.landing.step(member.client)
    (line,) = [line for line in member.client.lines if "to delete it" in line]
    sh(member.clone, line.partition("to delete it: ")[2])
    assert branches(origin) == ["main"]
