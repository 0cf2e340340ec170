"""A landing under another check than the worker's or the project's says so."""

from __future__ import annotations

import pytest

from mesh.worker.project.acceptance import accept

pytestmark = pytest.mark.full


@pytest.mark.parametrize(("check", "differs"), [("true lint", True), ("true  test ", False)])
def test_a_lander_with_another_check_warns_and_its_landing_is_flagged(worker, check, differs):
    one, two = (
        worker("one", branch="main", check="true test"),
        worker("two", branch="main", check=check),
    )
    task, notes = one.client.new("Task"), []
    one.do(task, "touch made")
    two.landing.step(two.client, notes.append)
    shown = one.client.show(task)
    assert shown["landing"]["status"] == "checked"
    assert [flag["code"] for flag in shown["flags"]] == ["check_differs"] * differs
    assert bool(notes) == differs
    for text in (*notes, *(flag["message"] for flag in shown["flags"])):
        assert "`true lint`" in text and "`true test`" in text


@pytest.mark.parametrize("check", ["true lint", None])
def test_a_lander_warns_at_its_start_if_the_project_has_another_check(worker, check):
    member, notes = worker(branch="main", check=check), []
    accept(member.workspace.repository, {"check": "true test"})
    member.landing.step(member.client, notes.append)
    assert notes and all("the project has `true test`" in note for note in notes)
    task = member.client.new("Task")
    member.do(task, "touch made")
    member.land()
    (flag,) = member.client.show(task)["flags"]
    assert "`true test`" in flag["message"] and (check or "no check") in flag["message"]
