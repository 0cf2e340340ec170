"""A member of 0.10.0 stores an app's tasks and triggers, and routes those tasks by their skills."""

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.slow, pytest.mark.integration, pytest.mark.timeout(300)]


def test_an_older_members_redrive_does_not_run_what_on_failure_has_undone(tmp_path, caplog):
    app = mesh.App("Shop")
    calls = []

    @app.handler
    def sell(task: mesh.BlockingTask, order: int) -> None:
        calls.append("sell")
        raise mesh.Fail("declined")

    @sell.on_failure
    def undo(task: mesh.BlockingTask, order: int, failure: mesh.Failure) -> None:
        calls.append("undo")

    with mixed_mesh(tmp_path, "0.10.0") as (new, old), mesh.connect(home=new.home) as m:
        task = sell.submit(m, 7)
        sell.schedule(m, "@yearly", 8)
        converge(new, old)
        assert "would take this app's tasks" in caplog.text
        assert old.ok("ready", "--skills", "other") == []
        assert [it["id"] for it in old.ok("ready", "--skills", "handler:sell")] == [task]

        with m.events(under=app.swarm(m), types=["node.created"], cursor=0) as events:
            app.serve(m, until_empty=True)
            next(it for it in events if it.title.startswith("sell.on_failure "))
        app.serve(m, until_empty=True)
        converge(new, old)
        old.ok("redrive", task)
        converge(new, old)
        app.serve(m, until_empty=True)

        assert calls == ["sell", "undo"]
        assert m.show(task).stage == "failed"
        assert len(old.ok("trigger", "list")) == 2
