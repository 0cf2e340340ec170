"""Below a majority, only the claim that the majority knows may end a run."""

import pytest

import mesh
from tests.majority.service import SWARM, service
from tests.virtual_commands import run_command

pytestmark = pytest.mark.full


def without_steps(app, task, node):
    app.work("judge", node, 1)
    return node


def after_a_caught_error(app, task, node):
    def judge():
        app.work("judge", node, 1)
        if node == "c":
            raise ConnectionError

    try:
        task.step("judge", judge)
    except ConnectionError:
        return "declined"
    return node


def by_a_restart(app, task, node):
    if task.input:
        return task.input
    app.work("judge", node, 1)
    if node == "c":
        task.restart(node)
    app.step(task, node, "ship", 20)
    return node


def by_a_question(app, task, node):
    app.work("judge", node, 1)
    if node == "c":
        task.confirm("Decline it?")
    app.step(task, node, "ship", 20)
    return node


def by_a_failure(app, task, node):
    app.work("judge", node, 1)
    if node == "c":
        raise mesh.Fail("no network")
    return node


@pytest.mark.parametrize(
    "way", [without_steps, after_a_caught_error, by_a_restart, by_a_question, by_a_failure]
)
def test_a_run_that_ends_just_after_a_cut_stores_no_end(way):
    with service() as app:
        app.serve("c", lambda task, node: way(app, task, node))
        (task,) = app.add("a", "job")
        app.first_call()
        app.cut("c")
        app.serve("a", lambda task, node: way(app, task, node))
        app.sleep(30)
        assert app.on("c").show(task.id).stage in {"ready", "waiting"}
        app.cluster.heal()
        app.sleep(25)
        assert app.on("a").result(task, 1) == "a"
        assert not app.on("a").questions()


def test_a_run_that_ends_after_the_heal_does_not_displace_the_takeover():
    with service() as app:

        def handler(task, node):
            app.work("judge", node, 40 if node == "c" else 30)
            return node

        app.serve("c", handler)
        (task,) = app.add("a", "job")
        app.first_call()
        app.cut("c")
        app.serve("a", handler)
        app.until(lambda: len(app.calls) == 2, 35)
        app.cluster.heal()
        assert app.on("a").result(task, 60) == "a"


def test_an_end_outlasts_a_short_loss_of_the_majority():
    with service() as app:
        app.serve("a", lambda task, node: without_steps(app, task, node))
        (task,) = app.add("a", "job")
        app.first_call()
        app.cluster.partition("a")
        app.sleep(2)
        app.cluster.heal()
        assert app.on("a").result(task, 10) == "a"
        assert app.began() == ["judge"]


def test_an_end_needs_a_new_answer_although_the_majority_has_all_steps():
    with service() as app:

        def handler(task, node):
            task.step("load", int)
            return without_steps(app, task, node)

        app.serve("c", handler)
        (task,) = app.add("a", "job")
        app.first_call()
        app.cut("c")
        app.serve("a", handler)
        assert app.on("a").result(task, 40) == "a"
        app.cluster.heal()
        app.sleep(20)
        assert app.on("a").result(task, 1) == "a"


def as_a_worker(m, task):
    calls = [["done", {"node": task, "result": "c"}]]
    finished = m.ask("worker_finish", node=task, attempt=1, calls=calls)
    assert (finished["is_performed"], finished["state"]) == (False, "withdrawn")


def as_an_agent(m, task):
    with pytest.raises(mesh.Conflict):
        m.ask("done", node=task, result="c")


def as_a_failing_agent(m, task):
    with pytest.raises(mesh.Conflict):
        m.ask("fail", node=task, reason="no network", final=True)


@pytest.mark.parametrize("end", [as_a_worker, as_an_agent, as_a_failing_agent])
def test_a_command_that_ends_just_after_a_cut_stores_no_end(end):
    with service() as app:
        (task,) = app.add("c", "job")
        m = app.on("c")
        m.ask("ready", claim=True, under=SWARM)
        app.cut("c")
        end(m, task.id)
        assert m.show(task.id).stage in {"ready", "waiting"}


@pytest.mark.parametrize(("word", "flags"), [("a", []), ("declined", ["runs_diverged"])])
def test_a_persons_other_result_from_the_minority_is_flagged(word, flags):
    with service() as app:
        (task,) = app.add("a", "job")
        app.cluster.converge()
        app.cluster.partition("c")
        assert run_command(app.cluster.home("c"), "done", task.id, "--result", word)[0] == 0
        app.serve("a", lambda _, node: node)
        assert app.on("a").result(task, 20) == "a"
        app.cluster.heal()
        app.cluster.converge()
        assert [flag["code"] for flag in app.on("a").show(task.id).get("flags", ())] == flags


def test_an_agent_whose_task_was_taken_over_cannot_deliver_after_the_heal():
    """apache/tooling-trusted-releases 1451: a stale worker overwrote the newer one's result."""
    with service() as app:
        (task,) = app.add("c", "job")
        m = app.on("c")
        m.ask("ready", claim=True, under=SWARM)
        app.cut("c")
        app.serve("a", lambda task, node: app.work("judge", node, 20) or node)
        app.until(lambda: app.calls, 35)
        app.cluster.heal()
        app.sleep(8)
        as_an_agent(m, task.id)
        assert app.on("a").result(task, 30) == "a"
