"""A landing under another check than the worker's or the project's says so."""

from __future__ import annotations

import pytest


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
