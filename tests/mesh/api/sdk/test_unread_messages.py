"""`mesh show` lists the messages that a task has yet to read."""

import pytest

from cli.output.steps import step_lines
from mesh.features.reporting.progress import step_views

pytestmark = pytest.mark.integration


def unread(m, task):
    return [it["value_preview"] for it in m.show(task).get("unread_messages", ())]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_message_is_listed_until_it_is_read(m, jobs, restarts):
    def handler(task):
        if task.input is None:
            task.receive()
            if restarts:
                task.restart("again")
        if task.confirm("Go on?"):
            task.receive()

    task = m.create("Order", under=jobs)
    assert "unread_count" not in m.show(task)
    for number in (1, 2, 3):
        m.send(task, number)
    assert unread(m, task) == ["1", "2", "3"]
    m.serve(handler, under=jobs, replay=True, until_empty=True)
    assert unread(m, task) == ["2", "3"]
    m.answer(*m.questions(under=task), "yes")
    m.serve(handler, under=jobs, replay=True, until_empty=True)
    assert (m.show(task).stage, unread(m, task)) == ("done", ["3"])
    m.reopen(task)
    assert unread(m, task) == ["1", "2", "3"]


def test_the_list_is_cut(m, jobs, monkeypatch):
    monkeypatch.setattr(step_views, "LISTED_MAX", 2)
    task = m.create("Order", under=jobs)
    for message in ("x" * 1_000, "second", "third"):
        m.send(task, message)
    head, first, second = step_lines(m.show(task))
    assert head == "  unread messages: the oldest 2 of 3"
    assert (first[-1], second.split()[-1]) == ("…", '"second"')
