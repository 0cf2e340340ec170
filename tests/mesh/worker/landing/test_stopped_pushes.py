"""A lander dies around its push, and the task is then cancelled."""

from __future__ import annotations

import pytest

from mesh.worker.landing.push import Push
from mesh.worker.landing.turn_runner import TurnRunner
from tests.mesh.worker.git.projects import landed_titles, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]


class Died(BaseException):
    """Ends a turn as a crash does."""


def die(*_, **__):
    raise Died


def cancel_after_crash(worker, monkeypatch, step, level="task", **options):
    first = worker(branch="main", check="true", **options)
    if options.get("via") == "mesh":
        first.take_role()
    project = first.client.new("Project", type="project")
    task = first.client.new("Add a", under=project)
    first.do(task, "echo a > a")
    with monkeypatch.context() as patch, pytest.raises(Died):
        patch.setattr(*step, die)
        first.land()
    first.client.call("cancel", {"node": task if level == "task" else project})
    return task


@pytest.mark.parametrize(
    ("level", "node", "options"),
    [
        ("task", "ben", {}),
        ("project", "ben", {"squash": True}),
        ("task", "anna", {"via": "mesh"}),
    ],
)
def test_the_next_lander_records_the_push(worker, nodes, monkeypatch, *, level, node, options):
    task = cancel_after_crash(worker, monkeypatch, (TurnRunner, "_settle"), level, **options)
    second = worker("two", node, branch="main", check="true", **options)
    nodes.agree()
    second.land()
    shown = second.client.show(task)
    assert (shown["stage"], shown["landing"]["status"]) == ("done", "checked")
    assert [flag["message"] for flag in shown["flags"]] == ["landed despite cancellation"]


def test_a_claim_of_the_dead_lander_does_not_keep_the_task_cancelled(worker, nodes, monkeypatch):
    client = type(nodes.client())
    call = client.call
    monkeypatch.setattr(
        client, "call", lambda self, op, args: op == "landing_release" or call(self, op, args)
    )
    task = cancel_after_crash(worker, monkeypatch, (TurnRunner, "_settle"))
    second = worker("two", "ben", branch="main", check="true")
    nodes.agree()
    second.land()
    assert [flag["code"] for flag in second.client.show(task)["flags"]] == ["despite_cancellation"]


def test_a_receipt_without_a_push_leaves_the_task_cancelled(worker, origin, monkeypatch):
    task = cancel_after_crash(worker, monkeypatch, (Push, "send"))
    second = worker("two", branch="main", check="true")
    selection = {**second.lander.target.selection, "stopped": True}
    assert [item["id"] for item in second.client.call("landing_queue", selection)] == [task]
    second.land()
    assert (second.client.stage(task), landed_titles(origin)) == ("cancelled", [])
    assert sh(origin, "git branch --list 'mesh/*'")
