"""Inputs, typed results and today's SDK, with a node of 0.5.0."""

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_an_older_node_stores_values_and_is_polled(tmp_path):
    def handler(task):
        if task.title == "bad":
            raise mesh.Fail("for good")
        if task.title == "cancelled":
            there.ask("cancel", node=task.id)
        return task.input if task.title == "input" else "two\nlines" * 5_000

    with (
        mixed_mesh(tmp_path, "0.5.0") as (new, old),
        mesh.connect(home=new.home) as here,
        mesh.connect(home=old.home) as there,
    ):
        typed = here.create("typed", input=["x" * 40_000])
        here.serve(lambda task: {"n": len(task.input[0])}, until_empty=True)
        tasks = [here.create(title) for title in ("good", "bad", "cancelled")]
        converge(new, old)
        assert (here.result(typed), there.result(typed)) == ({"n": 40_000}, '{"n": 40000}')

        there.serve(handler, jobs=2, until_empty=True)
        assert [there.show(task).stage for task in tasks] == ["done", "failed", "cancelled"]
        assert here.result(tasks[0]) == there.result(tasks[0]) == "two\nlines" * 5_000

        task = here.create("input", input=1, set={"max_retries": 0})
        converge(new, old)
        with pytest.raises(mesh.Precondition):
            there.serve(handler, until_empty=True)
        with pytest.raises(mesh.Precondition):
            next(there.map([1]))
        converge(new, old)
        assert here.show(task).stage == "ready"
