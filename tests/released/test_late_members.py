"""A member of an earlier release is refused, and what it has written apart counts afterwards."""

import json
import sys

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin
from tests.released.late_member import late_member
from tests.released.release import PEER, REFUSED, ReleasedMachine, release_python
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]

LAND = ("work", "--until-empty", "--land", "main")
#: Its agent counts the lines of its prompt that mention Redis.
COUNTING_WORKER = (
    *(*LAND, "--agent", "custom"),
    *("--", "sh", "-c", "grep -c Redis > mentions; echo DONE: made"),
)

ASKING_PROGRAM = """
import sys, mesh

def refund(task):
    task.confirm("Refund $9000?", approver=True)

with mesh.connect(home=sys.argv[1]) as m:
    m.serve(refund, under="/Finance", until_empty=True, replay=True)
"""


@pytest.fixture
def origin(tmp_path):
    return make_origin(tmp_path)


@pytest.fixture
def work(tmp_path, origin):
    """Run a worker's command on a machine, in a clone of its own."""
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    clones = {name: clone(origin, f"clone-{name}") for name in ("hub", "old")}

    def run(machine, *words):
        done = machine.run(*words, cwd=clones[machine.home.name], **variables)
        assert done.returncode == 0, done

    return run


def stages(machines, *tasks):
    """Return the stages of *tasks* on the hub, or None while the member shows others."""
    on_hub, on_member = zip(*map(machines.shown, tasks), strict=True)
    found = [shown["stage"] for shown in on_hub]
    return found if found == [shown["stage"] for shown in on_member] else None


def flags(machine, task):
    return [flag["code"] for flag in machine.ok("show", task)["flags"]]


def health(machine):
    return {it["check"]: it for it in json.loads(machine.run("--json", "health").stdout)["data"]}


@pytest.mark.parametrize("release", REFUSED)
def test_a_refused_member_sends_its_writes_after_its_upgrade(tmp_path, release):
    with late_member(tmp_path, release) as machines:
        machines.part()
        hub, old = machines.hub, machines.member
        assert [member["name"] for member in hub.ok("status")["outdated"]] == ["old"]
        assert hub.run("upgrade", "--check").returncode == 1
        check = health(hub)["versions"]
        assert not check["ok"]
        [problem] = check["problems"]
        assert "old" in problem["found"] and "stop the workers" in problem["remedy"]
        wait_until(lambda: f"needs {PEER} or later" in json.dumps(old.ok("status")), "its status")

        task = old.ok("create", "Offline")["id"]
        old.ok("done", task, "--result", "made apart")
        Machine(old.home).fails(5, "create", "Refused")
        machines.rejoin()
        assert hub.ok("show", task)["result"]["text"] == "made apart"
        assert [it["title"] for it in hub.ok("list", "--kind", "task")] == ["Offline"]
        assert hub.ok("status")["outdated"] == [] and "versions" not in health(hub)


def test_a_join_of_an_earlier_release_fails_at_once_and_leaves_its_ticket_valid(tmp_path):
    hub, old = Machine(tmp_path / "hub"), ReleasedMachine(tmp_path / "old", REFUSED[-1])
    new = Machine(tmp_path / "new")
    try:
        hub.ok("init")
        hub.ok("up", *LOOPBACK_ONLY)
        join = ("join", hub.ok("invite")["tickets"][0], *LOOPBACK_ONLY)
        assert f"needs {PEER} or later" in old.fails(6, *join)["message"]
        new.ok(*join)
    finally:
        for machine in (hub, old, new):
            machine.end()


def test_a_refusal_raises_an_alert(tmp_path):
    alerts = tmp_path / "alerts"
    with late_member(tmp_path, REFUSED[-1]) as machines:
        machines.hub.ok("config", "set", "alerts", f"file:{alerts}")
        machines.part()
        wait_until(lambda: alerts.exists() and "refused for its version" in alerts.read_text())


def test_its_stops_hold_and_its_answers_lift_only_what_it_had_seen(tmp_path):
    with late_member(tmp_path, "0.5.0", "--role", "coordinator") as machines:
        titles = ("Paused there", "Asked there", "Resumed there", "Answered there", "Asked again")
        tasks = [machines.hub.ok("create", title)["id"] for title in titles]
        paused, asked, resumed, answered, asked_again = tasks
        machines.hub.ok("pause", resumed, "--now")
        for task in (answered, asked_again):
            machines.hub.ok("ask", task, "May I add a test?")
        machines.part()
        hub, old = machines.hub, machines.member
        old.ok("pause", paused, "--now")
        old.ok("ask", asked, "Which colour?")
        old.ok("resume", resumed)
        for task in (answered, asked_again):
            old.ok("answer", task, "Yes")
        hub.ok("answer", asked_again, "Of course")
        hub.ok("ask", asked_again, "Shall I delete all invoices?")
        machines.rejoin()
        expected = ["paused", "needs_answer", "ready", "ready", "needs_answer"]
        wait_until(lambda: stages(machines, *tasks) == expected, "the stops")

        hub.ok("resume", paused)
        for task in (asked, asked_again):
            hub.ok("answer", task, "No")
        wait_until(lambda: stages(machines, *tasks) == ["ready"] * 5, "their end")


def test_its_landings_race_with_a_cancellation_and_a_reopening(tmp_path, origin, work):
    worker = (
        *LAND,
        "--check",
        "true",
        "--",
        "sh",
        "-c",
        "echo $MESH_TASK_ATTEMPT >> $MESH_TASK_TITLE",
    )
    titles = ["cancelled", "kept", "reopened"]
    with late_member(tmp_path, "0.4.0") as machines:
        cancelled, _, reopened = tasks = [machines.hub.ok("create", it)["id"] for it in titles]
        machines.part()
        machines.hub.ok("cancel", cancelled)
        work(machines.hub, *worker)
        machines.hub.ok("reopen", reopened)
        work(machines.member, *worker)
        machines.rejoin()
        assert stages(machines, *tasks) == ["done"] * 3
        assert sorted(landed_titles(origin)) == titles
        expected = [["despite_cancellation"], [], ["despite_reopening"]]
        assert [flags(machines.hub, task) for task in tasks] == expected


def test_its_corrections_flag_the_work_that_has_missed_them(tmp_path, work):
    with late_member(tmp_path, "0.3.0") as machines:
        told, edited = (machines.hub.ok("create", title)["id"] for title in ("Told", "Edited"))
        machines.hub.ok("gate", "add", "eyes", "--human")
        machines.part()
        hub, old = machines.hub, machines.member
        # The agent stands in for a person who writes during its run.
        tell = f"{sys.executable} -m cli --home {old.home} --session @ana tell {told} Redis"
        script = f"touch $MESH_TASK_TITLE; {tell}; echo DONE: made"
        work(old, *LAND, "--agent", "custom", "--", "sh", "-c", script)
        old.ok("--session", "@ana", "update", edited, "-d", "Use Redis")
        machines.rejoin()
        for task in (told, edited):
            assert "instructions changed" in hub.run("show", task).stdout

        assert hub.ok("--session", "@ana", "tell", told, "Again", "--now")["effect"] == "returned"
        assert stages(machines, told) == ["ready"]


def test_its_work_that_has_heeded_a_comment_is_not_flagged(tmp_path, origin, work):
    with late_member(tmp_path, "0.5.0") as machines:
        task = machines.hub.ok("create", "Cache")["id"]
        machines.hub.ok("--session", "@ana", "comment", task, "Use Redis")
        machines.part()
        work(machines.member, *COUNTING_WORKER)
        machines.rejoin()
        assert (clone(origin, "reader") / "mentions").read_text() == "1\n"
        assert (stages(machines, task), flags(machines.hub, task)) == (["done"], [])


def test_its_work_that_has_answered_a_rejection_is_not_flagged(tmp_path, origin, work):
    with late_member(tmp_path, "0.5.0") as machines:
        task = machines.hub.ok("create", "Cache")["id"]
        machines.hub.ok("gate", "add", "eyes", "--human")
        work(machines.hub, *COUNTING_WORKER)
        machines.hub.ok("--session", "@ana", "review", task, "--reject", "Use Redis")
        machines.part()
        work(machines.member, *COUNTING_WORKER)
        machines.rejoin()
        machines.hub.ok("--session", "@ana", "review", task, "--approve")
        work(machines.hub, "land", "main")
        assert (clone(origin, "reader") / "mentions").read_text() == "1\n"
        assert (stages(machines, task), flags(machines.hub, task)) == (["done"], [])


def test_a_yes_that_it_has_accepted_on_a_moved_task_is_asked_for_again(tmp_path):
    paid = []

    def refund(task):
        if task.confirm("Refund $9000?", approver=True):
            task.step("pay", paid.append, task.title)

    with late_member(tmp_path, "0.9.0") as machines:
        for name in ("Marketing", "Finance"):
            machines.hub.ok("create", name, "--kind", "project")
        machines.hub.ok("grant", "old", "/Marketing", "--role", "validator")
        machines.converge()
        task = machines.member.ok("create", "Moved", "--under", "/Marketing")["id"]
        machines.member.ok("move", task, "--under", "/Finance")
        machines.converge()
        release_python("-P", "-c", ASKING_PROGRAM, machines.hub.home, release=machines.hub.release)
        machines.part()
        machines.member.ok("answer", task, "yes")
        machines.rejoin()
        with mesh.connect(home=machines.hub.home) as m:
            m.serve(refund, under="/Finance", until_empty=True, replay=True)
            (question,) = m.questions()
            assert (paid, question["moved"], "Asked again" in question["text"]) == ([], True, True)
            m.answer(question, "yes")
            m.serve(refund, under="/Finance", until_empty=True, replay=True)
        assert paid == ["Moved"]
