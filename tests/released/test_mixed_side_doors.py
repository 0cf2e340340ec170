"""Moved tasks and corrections of usage beside a node of 0.9.0."""

import os

import pytest

import mesh
from mesh.core.workers import job_session
from mesh.observe.processes import identity
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_a_yes_that_an_older_node_accepts_on_a_moved_task_is_asked_for_again(tmp_path):
    paid = []

    def refund(task):
        if task.confirm("Refund $9000?", approver=True):
            task.step("pay", paid.append, task.title)

    with mixed_mesh(tmp_path, "0.9.0") as (new, old), mesh.connect(home=new.home) as m:

        def serve():
            converge(new, old)
            m.serve(refund, under="/Finance", until_empty=True, replay=True)
            converge(new, old)

        for name in ("Marketing", "Finance"):
            new.ok("create", name, "--kind", "project")
        new.ok("grant", old.ok("status")["node_id"], "/Marketing", "--role", "validator")
        converge(new, old)
        task = old.ok("create", "Moved", "--under", "/Marketing")["id"]
        old.ok("move", task, "--under", "/Finance")
        serve()
        old.ok("answer", task, "yes")
        serve()
        (question,) = m.questions()
        assert (paid, question["moved"], "Asked again" in question["text"]) == ([], True, True)
        m.answer(task, "yes")
        serve()
        assert paid == ["Moved"]


def test_an_older_node_counts_a_correction_that_only_raises(tmp_path):
    with mixed_mesh(tmp_path, "0.9.0") as (new, old):
        task = new.ok("create", "Login")["id"]
        new.ok("budget", "set", "/", "--cost", "9", "--hard")
        new.ok("claim", task)
        new.ok("usage", "record", task, "--cost", "1")
        new.ok("done", task)
        command = ("--session", job_session(1, identity(os.getpid())))
        new.fails(6, *command, "usage", "correct", task, "--cost", "0")
        new.ok(*command, "usage", "correct", task, "--cost", "2")
        converge(new, old)
        assert [it.ok("budget", "show")[0]["used"]["cost_usd"] for it in (new, old)] == [2, 2]
