"""After a split, the report lists what the handlers have repeated, and flags contradictions."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import contextmanager
from functools import partial

import pytest

import mesh
from cli.output.query import report as report_text
from cli.output.steps import step_lines
from mesh.testing import Cluster

pytestmark = pytest.mark.full

NODES = ("paris", "ohio")


@contextmanager
def service(handler, seed=1):
    """Yield a cluster whose nodes serve `handler(node, task)`, and a session on each node."""

    def serve(node, m):
        m.serve(partial(handler, node), under="/Orders", replay=True, jobs=2)

    with (
        Cluster(NODES, virtual=True, seed=seed, beat_s=3) as cluster,
        cluster.connect("paris") as paris,
        cluster.connect("ohio") as ohio,
    ):
        paris.create("Orders", kind="swarm")
        cluster.converge()
        for node in NODES:
            cluster.start(node, partial(serve, node))
        yield cluster, paris, ohio


def heal(cluster):
    cluster.heal()
    cluster.sleep(20)
    cluster.converge()


@pytest.mark.parametrize("is_pruned", [False, True])
def test_the_report_counts_the_tasks_whose_steps_the_handlers_have_repeated(is_pruned):
    calls = []

    def process(node, task):
        def call(step):
            time.sleep(0.3)
            calls.append((task.id, step, node))
            return node

        task.step("scan", call, "scan")
        task.sleep(3 * task.input)
        task.step("index", call, "index")
        task.sleep(30)
        return task.step("publish", call, "publish")

    with service(process, seed=1 + is_pruned) as (cluster, paris, ohio):
        paris.cancel(paris.create("Old", under="/Orders", input=0))
        urgent = partial(paris.create, under="/Orders", priority="high")
        tasks = [urgent(f"Scan {n}", input=n).id for n in range(0, 21, 2)]
        cluster.sleep(25)
        if is_pruned:
            assert paris.ask("prune", older_than="1s", yes=True)["items"]
            cluster.converge()
        cluster.partition("paris", "ohio")
        cluster.sleep(30)
        heal(cluster)
        cluster.sleep(50)
        twice = {it for it, times in Counter(it[:2] for it in calls).items() if times > 1}
        repeated = {task for task, _ in twice}
        assert 3 <= len(repeated) < len(tasks)
        for m in (paris, ohio):
            report = m.ask("report")
            assert report["by_stage"]["done"] == len(tasks)
            assert report["with_discarded_steps"] == len(repeated)
            assert repeated <= {it["id"] for it in report["duplicated"]}
            listed = report["discarded_steps"]
            assert {(task, it["name"]) for task in listed for it in listed[task]} == twice
            assert (report["flagged"], report["causes"]) == ([], [])
        for task, steps in listed.items():
            shown = paris.show(task)
            assert shown["discarded_steps"] == steps
            kept = {it["name"]: it["result_preview"].strip('"') for it in shown["steps"]}
            assert all({it["machine"], kept[it["name"]]} == set(NODES) for it in steps)
            assert f"on {steps[0]['machine']}" in "\n".join(step_lines(shown))
        # The lines are wrapped at the width of the terminal.
        text = " ".join(report_text(report).split())
        assert f"of which {len(repeated)} with discarded steps" in text
        assert "discarded on " in text
        assert f"mesh update {paris.show('/Orders').short} --set when_apart=share" in text
        summary = paris.ask("period_summary")
        assert summary["discarded_steps"] == listed


def test_the_remedy_names_each_swarm_with_repeats():
    def process(_, task):
        task.step("scan", time.sleep, 1)

    with service(process) as (cluster, paris, ohio):
        swarms = [paris.create(it, kind="swarm", under="/Orders") for it in ("Public", "Internal")]
        cluster.converge()
        cluster.partition("paris", "ohio")
        for m in (paris, ohio):
            for swarm in swarms:
                m.create("Scan", under=swarm.id, key="scan")
        cluster.sleep(60)
        heal(cluster)
        command = paris.ask("report")["remedy_for_repeats"].partition("mesh update ")[2]
        assert set(command.partition(" --set")[0].split()) == {it.short for it in swarms}


def other_step(_, task):
    task.step("ship" if task.receive(timeout=15) else "cancel", bool)


def other_argument(_, task):
    task.step("tell", str, task.receive(timeout=15))


def other_result(_, task):
    return "paid" if task.receive(timeout=15) else "unpaid"


def failure(node, task):
    task.sleep(15)
    if node == "ohio":
        raise mesh.Fail("the file is out of reach")


def same_path(node, task):
    task.sleep(15)
    task.sleep(1)
    # The run that ends first is kept, although the other makes more rounds.
    for _ in node:
        task.step("poll", time.sleep, 1)
    return task.step("write", str, node)


@pytest.mark.parametrize(
    ("handler", "said"),
    [
        (other_step, "took another path, and ran "),
        (other_argument, "another outcome of receive, then tell"),
        (other_result, "another outcome of receive, and another result"),
        (failure, "it has failed on ohio"),
        (same_path, None),
    ],
)
def test_a_discarded_run_needs_a_person_if_it_contradicts_the_other(handler, said):
    with service(handler) as (cluster, paris, ohio):
        task = paris.create("Order 17", under="/Orders", priority="high")
        cluster.sleep(5)
        cluster.partition("paris", "ohio")
        if handler not in {failure, same_path}:
            paris.send(task, {"paid": 30})
        cluster.sleep(30)
        heal(cluster)
        shown = ohio.show(task)
        flags = [it["message"] for it in shown["flags"] if it["code"] == "runs_diverged"]
        assert (shown.stage, [said in it for it in flags]) == ("done", [True] * bool(said))

        assert cluster.verdict().flagged == ({shown["path"]: flags} if said else {})

        def needs_person():
            return "runs_diverged" in {it["code"] for it in paris.ask("report")["causes"]}

        assert needs_person() == bool(said)
        paris.ask("comment", node=task.id, text="refunded")
        assert not needs_person()


def test_a_failed_task_that_a_person_requeues_on_any_machine_has_no_flag():
    def handler(_, task):
        task.step("look", bool)
        task.sleep(1)
        if task.title not in mended:
            raise mesh.Fail("not yet")
        task.step("act", bool)

    mended = set()
    with service(handler) as (cluster, paris, ohio):
        tasks = [paris.create(f"Order {n}", under="/Orders") for n in range(4)]
        cluster.sleep(10)
        assert {paris.show(it).stage for it in tasks} == {"failed"}
        mended.update(it.title for it in tasks)
        for m, task in zip([paris, ohio] * 2, tasks, strict=True):
            m.ask("redrive", node=task.id)
        cluster.sleep(10)
        assert [(it.stage, it["flags"]) for it in map(paris.show, tasks)] == [("done", [])] * 4
        assert paris.ask("report")["with_discarded_steps"] == 0


def test_after_restarts_on_both_sides_the_steps_of_the_side_that_lost_are_discarded():
    def chat(_, task):
        while (turn := task.receive(name="turn")) != "stop":
            task.step(turn, calls.append, turn)
            if turn.endswith("!"):
                task.restart()

    calls = []
    with service(chat) as (cluster, paris, ohio):
        task = paris.create("Chat", under="/Orders")
        cluster.sleep(5)
        cluster.partition("paris", "ohio")
        # Paris has more steps in the first part, and Ohio in the second, which decides.
        for m, turns in ((paris, ("a1", "a2", "a3!")), (ohio, ("b1!", "b2", "b3"))):
            for turn in turns:
                m.send(task, turn)
                cluster.sleep(2)
        heal(cluster)
        listed = paris.ask("report")["discarded_steps"].values()
        twice = {turn for turn, times in Counter(calls).items() if times > 1}
        assert {it["name"] for steps in listed for it in steps} == twice == {"a1", "a2", "a3!"}
