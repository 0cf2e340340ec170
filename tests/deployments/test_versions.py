"""Each run records its worker's version, and failed tasks are found by it or by their error."""

import pytest

import mesh

pytestmark = pytest.mark.full


@pytest.fixture
def deploy(desk, monkeypatch):
    def serve(version, handler, seconds=5):
        monkeypatch.setenv("MESH_WORKER_VERSION", version)
        desk.serve(handler, seconds)

    return serve


def fail(task):
    raise mesh.Fail(task.input)


def ids(items):
    return {it.id for it in items}


def test_each_run_records_its_version(desk, deploy):
    def chat(task):
        return [task.receive() for _ in range(2)]

    task = desk.create()
    for version in ("1", "", " two é "):
        deploy(version, chat)
        if version != " two é ":
            desk.m.send(task, version)
    attempts = desk.m.show(task)["attempts"]
    assert [it.get("worker_version") for it in attempts] == ["1", None, "two é"]
    assert ids(desk.m.list(worker_version="two é", status="completed")) == {task.id}
    assert desk.m.list(worker_version="two é") == []


def test_failed_tasks_are_chosen_by_their_last_run(desk, deploy):
    earlier = desk.create(input="KeyError: 'fee'")
    deploy("1", fail)
    keyed, other = (desk.create(input=it) for it in ("KeyError: 'fee'", "card declined"))
    deploy("2", fail)
    assert ids(desk.m.list(worker_version="2")) == {keyed.id, other.id}
    assert ids(desk.m.list(error="keyerror")) == {earlier.id, keyed.id}
    assert desk.m.redrive("/Shop", worker_version="3") == []
    assert desk.m.redrive(other, error="KeyError") == []
    assert ids(desk.m.redrive(worker_version="2", error="KeyError")) == {keyed.id}
    deploy("3", fail)
    assert ids(desk.m.list(worker_version="2")) == {other.id}


def test_a_restarted_task_is_found_by_the_run_of_its_last_part(desk, deploy):
    def handler(task):
        return fail(task) if task.input else task.restart(task.receive())

    task = desk.create()
    deploy("1", handler)
    desk.m.send(task, "bad")
    deploy("2", handler)
    assert ids(desk.m.list(worker_version="2", error="bad")) == {task.id}
    assert ids(desk.m.redrive("/Shop", worker_version="2")) == {task.id}


@pytest.mark.parametrize("option", ["worker_version", "error"])
def test_an_empty_filter_is_refused(desk, option):
    for call in (desk.m.list, lambda **it: desk.m.redrive("/Shop", **it)):
        with pytest.raises(mesh.UsageError, match="is empty"):
            call(**{option: ""})


@pytest.mark.parametrize("option", ["worker_version", "error", "handler"])
def test_a_task_file_refuses_a_filter_that_it_cannot_apply(tmp_path, option):
    with mesh.connect(f"sqlite:{tmp_path}/tasks.db") as m:
        m.create("Order")
        with pytest.raises(mesh.Precondition, match="does not support"):
            m.list(**{option: "2"})


def test_an_expired_task_is_found_by_its_reason(desk):
    task = desk.create(set={"expires_after": "5s"})
    desk.cluster.sleep(20)
    assert ids(desk.m.list(error="expired")) == ids(desk.m.redrive(error="expired")) == {task.id}
    assert desk.outcome(task) == ("ready", [])


def snoozing(desk):
    causes = desk.m.ask("report")["causes"]
    reported = [it["message"] for it in causes if it["code"] == "only_snoozing"]
    assert len(reported) == sum("only snoozed" in it for it in desk.m.ask("warnings"))
    return reported


def test_tasks_that_only_snooze_are_named_until_they_get_on(desk):
    def handler(task):
        desk.step(task, "version")
        if task.input == "polls":
            desk.step(task, f"look {task.attempt}")
        raise mesh.Snooze(60)

    desk.m.set_tenants(desk.swarm)
    stuck = [desk.create(tenant=name) for name in ("ana", "bo")]
    desk.create(input="polls")
    desk.serve(handler, 4 * 60 + 30)
    assert snoozing(desk) == []
    desk.serve(handler, 60)
    [message] = snoozing(desk)
    assert "/Shop " in message and ": 2 (" in message
    assert all(task.short in message for task in stuck)
    desk.serve(lambda task: task.receive(), 60)
    assert snoozing(desk) == []


@pytest.mark.parametrize("ask", [lambda it: it.confirm("Pay?"), lambda it: it.ask("Pay?")])
def test_an_answer_says_for_whom_it_was_given(desk, ask):
    tasks = [desk.create(), desk.create()]
    desk.serve(ask)
    desk.m.answer(tasks[0], "yes", by="ana@example.com")
    desk.m.answer(tasks[1], "yes")
    first, second = (desk.m.show(it)["questions"][0]["answer"] for it in tasks)
    assert (first["on_behalf_of"], first["signed_by"]) == ("ana@example.com", second["signed_by"])
    assert "on_behalf_of" not in second
    desk.serve(ask)
    assert desk.result(tasks[0]) == desk.result(tasks[1])


def test_a_name_gives_a_handler_no_right_to_confirm(desk):
    asking = desk.create()
    desk.serve(lambda task: task.confirm("Pay?"))
    other = desk.create(retries=0)
    desk.serve(lambda task: task.mesh.answer(asking, "yes", by="ana"))
    with pytest.raises(mesh.TaskFailed, match="only a person"):
        desk.result(other)
