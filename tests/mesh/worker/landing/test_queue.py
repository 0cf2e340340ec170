"""The merge queue with real git: blame, predictions, receipts, squashing and waits."""

from __future__ import annotations

import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.features.landing import waits
from mesh.features.landing.receipts import landing_status, receipt_of
from mesh.worker.git.branches.trailers import landing_message
from mesh.worker.landing import target, turn_runner
from mesh.worker.landing.check_files import check_files
from mesh.worknode.items.resolve import resolve
from tests.mesh.worker.git.deliveries import wait_of
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.landing.observing import counting, state_of
from tests.waiting import wait_until

pytestmark = pytest.mark.full


AGENT = "@worker-1:1:1"


def read(nodes, function, task, node="anna"):
    async def run():
        replica = nodes.by_name[node].node.replica
        return function(replica, resolve(replica, task))

    return nodes.run(run)


def test_a_receipt_names_the_checked_tree_and_a_flake_costs_nothing(
    worker, origin, nodes, tmp_path
):
    check = f"test -e {tmp_path}/ran || {{ touch {tmp_path}/ran; false; }}"
    member = worker(branch="main", check=check)
    task = member.client.new("Task", set=[["max_retries", 0]])
    member.do(task, "touch made Makefile")
    member.land()
    receipt = read(nodes, receipt_of, task)
    assert [receipt["commit"], receipt["tree"]] == sh(
        origin, "git rev-parse main main^{tree}"
    ).split()
    assert (receipt["command"], receipt["outcome"], receipt["flaky"]) == (check, "passed", True)
    assert receipt["check_files"] == ["Makefile"]
    assert read(nodes, landing_status, task) == "checked"


def test_a_landing_without_a_check_or_a_change_is_not_checked(worker, nodes):
    member = worker(branch="main")
    for script, status in (("touch made", "unchecked"), ("true", "no_changes")):
        task = member.client.new(status)
        member.do(task, script)
        member.land()
        assert read(nodes, landing_status, task) == status


@pytest.mark.full
def test_a_failing_target_gets_one_repair_and_costs_no_attempt(worker, origin, nodes, tmp_path):
    check, runs = counting(tmp_path, "! ls bro*")
    member = worker(branch="main", check=check)
    push_as_person(origin, "touch broken")
    tasks = [member.client.new(name, set=[["max_retries", 0]]) for name in "ab"]
    for task in tasks:
        member.do(task, f"touch {task}")
    member.land()
    member.land()
    assert len(runs()) == 6, "twice for each merge, and twice for the target"
    repair = state_of(member)["repair"]["id"]
    for task in tasks:
        wait = wait_of(member, task)
        assert (wait["code"], wait["needs_person"]) == ("target_failing", True)
    agent = nodes.client(AGENT)
    assert agent.call("ready", {}) == []
    assert [task["id"] for task in agent.call("ready", {"repairs": True})] == [repair]
    assert [task["id"] for task in nodes.client().call("ready", {})] == [repair]

    member.do(repair, "touch useless")
    member.land()
    assert member.client.stage(repair) in {"waiting", "ready"}, "it is judged by its merge alone"
    member.do(repair, "rm broken useless")
    member.land()
    assert landed_titles(origin) == ["Fix the check on main", "a", "b"]
    assert state_of(member)["failing"] is None


@pytest.mark.full
def test_a_repair_that_changes_nothing_is_done_only_if_the_target_passes(worker, origin, tmp_path):
    member = worker(branch="main", check=f"test -e {tmp_path}/up || {{ echo no database; false; }}")
    member.do(member.client.new("Task"), "touch made")
    member.land()
    (queue,) = member.client.call("report", {"queue": True})["queues"]
    assert queue["problems"][0]["message"].endswith(": no database (exited with 1)")
    repair = state_of(member)["repair"]["id"]
    member.do(repair, "true")
    member.land()
    assert member.client.stage(repair) in {"waiting", "ready"}
    (tmp_path / "up").touch()
    member.do(repair, "true")
    member.land()
    assert (member.client.stage(repair), state_of(member)["failing"]) == ("done", None)


def test_a_failure_of_a_confined_check_names_the_sandbox(worker, monkeypatch):
    member = worker(branch="main", check="false", repair=False)
    task = member.client.new("Task")
    member.do(task, "touch made")
    monkeypatch.setattr(target, "confinement", SimpleNamespace(is_confined=lambda: True))
    member.land()
    assert "`mesh sandbox`" in wait_of(member, task)["hint"]
    assert state_of(member)["failing"]["output"] == "(exited with 1 in the sandbox)"


@pytest.mark.full
def test_a_persons_fix_cancels_the_repair_also_after_a_restart(worker, origin):
    member = worker(branch="main", check="test ! -e broken")
    push_as_person(origin, "touch broken")
    task = member.client.new("Task")
    member.do(task, "touch made")
    member.land()
    repair = state_of(member)["repair"]["id"]
    member.client.call("update", {"node": task, "set": [["status", "cancelled"]]})
    push_as_person(origin, "rm broken")
    worker(branch="main", check="test ! -e broken").land()
    assert (member.client.stage(repair), state_of(member)["failing"]) == ("cancelled", None)


@pytest.mark.full
def test_a_marked_repair_that_changes_the_check_needs_a_person(worker, origin, nodes):
    push_as_person(origin, "echo false > check.sh")
    member = worker(branch="main", check="sh check.sh", repair=False)
    waiting = member.client.new("Waiting")
    member.do(waiting, "touch made")
    member.land()
    assert state_of(member)["failing"] and state_of(member)["repair"] is None
    repair = member.client.new("Repair", set=[["repairs", "main"]])
    member.do(repair, "echo true > check.sh")
    member.land()
    assert (member.client.stage(repair), landed_titles(origin)) == ("review", [])
    nodes.client().call("review", {"node": repair, "approve": True})
    member.land()
    assert landed_titles(origin) == ["Repair", "Waiting"]
    assert [a["kind"] for a in read(nodes, receipt_of, repair)["approvals"]] == ["reviewed"]


@pytest.mark.full
def test_a_machine_that_cannot_pass_pauses_and_others_land(
    worker, origin, nodes, tmp_path, monkeypatch
):
    options = {"branch": "main", "check": f"test ! -e {tmp_path}/lacks-tool"}
    good, bad = worker("one", "anna", **options), worker("two", "ben", **options)
    first, second = good.client.new("First"), good.client.new("Second", set=[["max_retries", 0]])
    good.do(first, "touch first")
    good.land()
    good.do(second, "touch second")
    nodes.agree()
    (tmp_path / "lacks-tool").touch()
    bad.land()
    nodes.agree()
    state = state_of(good)
    assert state["failing"] is None and [item["by"] for item in state["paused"]] == ["ben"]
    assert wait_of(good, second)["code"] == "lander_paused"
    (tmp_path / "lacks-tool").unlink()
    good.land()
    assert landed_titles(origin) == ["First", "Second"]
    bad.land()
    assert state_of(bad)["paused"] == []


@pytest.mark.full
def test_tasks_that_conflicted_on_one_file_take_turns_without_using_attempts(worker, origin):
    member = worker(branch="main")
    tasks = {member.client.new(name, set=[["max_retries", 0]]): name for name in "abcd"}
    runs = 0
    while ready := [task["id"] for task in member.client.call("ready", {})]:
        assert len(ready) == (1 if runs else 4)
        for task in ready:
            runs += 1
            name = tasks[task]
            member.do(
                task, f"sed -i '/^[<=>]/d' shared; grep -x {name} shared || echo {name} >> shared"
            )
        member.land()
    assert (runs, landed_titles(origin)) == (7, list("abcd"))


@pytest.mark.full
@pytest.mark.parametrize("faulty", [False, True])
def test_jobs_check_predicted_trees_at_once(worker, origin, tmp_path, monkeypatch, faulty):
    monkeypatch.setattr(turn_runner, "AWAIT_POLL_S", 0.02)
    gate = f"until test -e {tmp_path}/go; do sleep 0.05; done; test ! -s a"
    check, runs = counting(tmp_path, gate)
    member = worker(branch="main", check=check, check_jobs=3)
    tasks = [member.client.new(name, set=[["max_retries", 0]]) for name in "abc"]
    for task, name in zip(tasks, "abc", strict=True):
        member.do(task, f"echo bug > {name}" if faulty else f"touch {name}")
    thread = threading.Thread(target=member.land)
    thread.start()
    try:
        wait_until(lambda: len(runs()) == 3, within_s=90)
        assert sorted(runs()) == ["a b c shared", "a b shared", "a shared"]
    finally:
        (tmp_path / "go").touch()
        thread.join()
    assert landed_titles(origin) == list("bc" if faulty else "abc")
    assert member.client.stage(tasks[0]) == ("failed" if faulty else "done")
    assert {"b shared", "b c shared"} <= set(runs()) if faulty else len(runs()) == 3


@pytest.mark.full
def test_a_lander_waits_for_a_stalled_one_for_one_timeout(worker, origin):
    stalled, other = worker("one", branch="main"), worker("two", branch="main")
    first, second = stalled.client.new("First"), stalled.client.new("Second")
    for task in (first, second):
        stalled.do(task, f"touch {task}")
    stalled.client.call("landing_claim", {"node": first})
    impatient = worker("two", branch="main", check_timeout=1)
    impatient.land()
    assert landed_titles(origin) == ["Second"]
    stalled.client.call("landing_release", {"node": first})
    other.land()
    assert landed_titles(origin) == ["Second", "First"]


@pytest.mark.full
def test_a_refused_push_is_not_checked_again(worker, origin, tmp_path):
    hook = origin / "hooks" / "update"
    hook.write_text('#!/bin/sh\n[ "$1" != refs/heads/main ]\n')
    hook.chmod(0o755)
    check, runs = counting(tmp_path, "true")
    member = worker(branch="main", check=check)
    member.do(member.client.new("Task"), "touch made")
    for _ in range(2):
        member.land()
    hook.unlink()
    member.land()
    assert (len(runs()), landed_titles(origin)) == (1, ["Task"])


@pytest.mark.full
def test_a_squash_is_one_commit_with_the_template_and_lands_once(worker, origin, nodes):
    push_as_person(
        origin,
        r"mkdir .mesh; printf '\357\273\277feat: $title\r\n\r\nRef $id\r\n' > .mesh/commit.txt",
    )
    member = worker(branch="main", squash=True, check="true")
    task = member.client.new("Add it")
    report = member.do(task, "touch a; git add .; git commit -qm 1 --author 'A <a@x>'; touch b")
    call = member.client.call

    def dying(operation, arguments):
        if operation == "landing_accept":
            raise KeyboardInterrupt
        return call(operation, arguments)

    with pytest.raises(KeyboardInterrupt):
        member.lander.land_all(Wrapped(member.client, dying))
    member.landing.step(member.client)
    assert sh(origin, "git log --format=%s main").split("\n") == ["feat: Add it", "person", "start"]
    assert sh(origin, "git log -1 --format=%b main").split("\n") == [
        f"Ref {member.client.show(task)['short']}",
        "",
        "Co-authored-by: A <a@x>",
        f"Mesh-Task: {task}",
        f"Mesh-Commit: {report.done_arguments['commit']}",
    ]
    assert read(nodes, landing_status, task) == "checked"
    for repository in (origin, member.clone):
        assert sh(repository, "git branch --format='%(refname:short)'") == "main"


class Wrapped:
    def __init__(self, client, call):
        self.call, self.call_once, self.echo = call, client.call_once, client.echo
        self.clock = client.clock


@pytest.mark.full
def test_a_trailer_without_a_receipt_is_found_and_checked(worker, origin, nodes):
    member = worker(branch="main", check="test ! -e broken")
    task = member.client.new("Task")
    member.do(
        task,
        f"touch broken; git add .; git commit -qm 'Mesh-Task: {task}'; git push -q origin @:main",
    )
    member.land()
    assert read(nodes, landing_status, task) == "found"
    assert read(nodes, receipt_of, task)["outcome"] == "failed"
    assert state_of(member)["failing"] is not None


@pytest.mark.full
def test_checks_run_outside_the_checkout_and_keep_only_named_caches(worker, origin, tmp_path):
    sh(clone(origin, "one"), "git config mesh.keep kept.cache")
    check = f"pwd >> {tmp_path}/where; ! ls x.cache && echo . | tee -a kept.cache > x.cache"
    member = worker(branch="main", check=check)
    for name in "ab":
        member.do(member.client.new(name), f"touch {name}")
        member.land()
    (folder,) = map(Path, set((tmp_path / "where").read_text().splitlines()))
    assert not folder.is_relative_to(member.clone)
    assert (folder / "kept.cache").read_text() == ".\n.\n"


def test_a_delivery_that_nobody_lands_says_so(worker, monkeypatch):
    member = worker(branch="main")
    task = member.client.new("Task")
    member.do(task, "touch made")
    assert wait_of(member, task)["code"] == "queued"
    monkeypatch.setattr(waits, "NO_LANDER_MS", 0)
    assert wait_of(member, task)["hint"] == "in a clone, run: mesh land main"
    member.client.call("landing_claim", {"node": task})
    assert wait_of(member, task)["code"] == "checking"


def test_time_in_review_is_not_time_in_the_queue(worker, nodes):
    member, person = worker(branch="main"), nodes.client()
    person.call("gate_add", {"name": "eyes", "human": True})
    task = member.client.new("Task")
    member.do(task, "touch made")
    delivered = person.call("why", {"node": task})[0]["wait"]["since"]
    wait_until(lambda: person.call("report", {})["until"] > delivered, within_s=90)
    person.call("review", {"node": task, "approve": True})
    assert wait_of(member, task)["since"] > delivered


def test_a_lander_between_two_turns_is_not_missing(worker, nodes, monkeypatch):
    member = worker(branch="main")
    first, second = member.client.new("First"), member.client.new("Second")
    for task in (first, second):
        member.do(task, f"touch {task}")
    monkeypatch.setattr(waits, "milliseconds", lambda _: 0)
    assert wait_of(member, second)["code"] == "no_lander"
    member.client.call("landing_claim", {"node": first})
    wait_until(lambda: wait_of(member, second)["code"] == "queued", within_s=90)
    member.client.call("landing_release", {"node": first})
    nodes.by_name["anna"].context.services.get(waits._Sightings).looked_ms = 0
    assert wait_of(member, second)["code"] == "queued"


def test_the_files_that_define_a_check(worker, origin):
    push_as_person(
        origin,
        "mkdir ci; printf 'test:\\n\\t@./ci/unit.sh\\n' > Makefile; echo 'tools/lint' > ci/run.sh",
    )
    member = worker(branch="main")
    changed = ["ci/run.sh", "ci/unit.sh", "tools/lint", "web/package.json", "tests/conftest.py"]
    innocent = ["src/app.py", "tests/test_app.py", "ci/deploy.sh"]
    commands = ["make test && ./ci/run.sh tests"]
    assert (
        check_files(member.lander.repository, "origin/main", changed + innocent, commands)
        == changed
    )


class NoTemplate:
    class git:  # noqa: N801
        @staticmethod
        def run(*_):
            return type("Result", (), {"output": ""})


@given(st.sampled_from(["", "Mesh-Task: other", "x\nMesh-Task: other"]), st.text(), st.booleans())
def test_any_title_gives_one_subject_and_one_task_trailer(prefix, title, squash):
    delivery = {"title": prefix + title, "short": "ab", "by": "x", "key": "key", "commit": "c"}
    lines = landing_message(NoTemplate, delivery, "tip", None if squash else "c").splitlines()
    assert lines[0] and not lines[0].startswith("Mesh-Task:")
    assert lines[1:] == ["", "Mesh-Task: key", *["Mesh-Commit: c"] * squash]
