"""Steps that emit, with readers that follow them through all faults; and runs that linger."""

from __future__ import annotations

import threading
import time
from contextlib import suppress

from mesh import MeshError
from tests.mesh.api.sdk.streams import Page
from tests.search.features import Feature
from tests.search.features.task_options import some_tasks


class Streams(Feature):
    """Its settings name the host of each task's reader."""

    chance = 0.4

    @staticmethod
    def draw(dice, scenario):
        return {key: dice.choice([*scenario["hosts"]]) for key in some_tasks(dice, scenario, 0.6)}

    def set_up(self):
        self._pages = {}
        self._is_over = False

    def prepare(self, task):
        if (host := self.settings.get(task.key)) in self.world.cluster.names:
            task.job["emits"] = True
            self._pages[task.key] = Page()
            threading.Thread(target=self._follow, args=[task.key, host], daemon=True).start()

    def _follow(self, key, host):
        """Read like a browser, which comes back with its cursor."""
        page = self._pages[key]
        while not self._is_over:
            time.sleep(1)
            person = self.world.people.get(host)
            if person is None or key not in self.world.ids:
                continue
            with suppress(MeshError, RuntimeError):
                for item in person.session.stream(self.world.ids[key], after=page.cursor):
                    if self._is_over:
                        return
                    page.take(item)

    def read_back(self):
        self._is_over = True
        for key, page in self._pages.items():
            session = self.world.people[self.settings[key]].session
            task = self.world.ids[key]
            with suppress(MeshError):
                if session.show(task)["stage"] == "done":
                    trace = session.result(task, timeout_s=5)["trace"]
                    self._note(key, "live", page.read(session, task), trace)
                    self._note(key, "late", Page().read(session, task), trace)

    def _note(self, key, reader, page, trace):
        between = sum(not isinstance(it, str) for it in page.values)
        facts = {"text": page.text, "between": between, "gaps": page.kinds["gap"]}
        self.world.note("streamed", key=key, reader=reader, trace=trace, **facts)


class Linger(Feature):
    chance = 0.35

    @staticmethod
    def draw(dice, _scenario):
        return dice.choice([3, 10])

    def set_up(self):
        self.world.serve_options["linger"] = self.settings
