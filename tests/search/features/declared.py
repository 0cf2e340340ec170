"""Tasks of an app's handler, with `on_failure`. The app's loop runs beside each host's `serve`."""

from __future__ import annotations

from typing import Any

import mesh
from mesh.triggers.control import STAGGER_MS
from mesh.triggers.triggers import SETTLE_MS
from tests.search.features import Feature
from tests.search.features.task_options import some_tasks
from tests.search.layout import JOBS, SWARM

#: By then, a node has created each task of `on_failure`, and a worker has run it.
HOOKS_S = (SETTLE_MS + 3 * STAGGER_MS) / 1_000 + 5


class Declared(Feature):
    chance = 0.3

    @staticmethod
    def draw(dice, scenario):
        return some_tasks(dice, scenario, 0.6)

    def _app(self):
        app = mesh.App(SWARM.lstrip("/"))
        return app, mesh.Handler[dict[str, Any], dict[str, Any]](app, "job")

    def program(self, host):
        app, job = self._app()
        workers = self.world.workers

        async def handle(task, _):
            return await workers[host].handle(task)

        def handle_in_thread(task, _):
            return workers[host].handle_in_thread(task)

        @mesh.step
        async def undo(key: str, cause: str) -> None:
            hook = mesh.current_task().id
            workers[host].ledger.note("undone", key=key, cause=cause, hook=hook)

        @job.on_failure
        async def clean_up(task, failed, failure):
            await undo(failed["key"], failure.cause)

        job.implement(handle_in_thread if self.world.scenario["is_threaded"] else handle)

        async def serve(session):
            linger = self.world.serve_options.get("linger", 0)
            await app.serve(session, jobs=JOBS, linger=linger)

        return serve

    def prepare(self, task):
        if task.key in self.settings:
            task.create = self._submit

    def _submit(self, task):
        if "after" in task.options:
            return self.world.create_plain(task)
        founder = self.world.founder
        created = self._app()[1].submit(founder, task.job, **task.options)
        # People's acts find a task's key in its title.
        founder.update(created, set={"title": task.key})
        task.facts["has_on_failure"] = True
        return created

    def read_back(self):
        self.world.cluster.sleep(HOOKS_S)
