"""Tenants that each run one task at a time, and locks."""

from __future__ import annotations

from tests.search.features import Feature
from tests.search.features.task_options import some_tasks
from tests.search.layout import MAIN, SWARM

APP = f"{SWARM}/App"


class Tenants(Feature):
    chance = 0.3

    @staticmethod
    def draw(dice, scenario):
        return {key: dice.choice(["acme", "globex"]) for key in some_tasks(dice, scenario, 0.7)}

    def set_up(self):
        founder = self.world.founder
        founder.set_tenants(founder.create("App", kind="swarm", under=SWARM), running=1)

    def prepare(self, task):
        if (tenant := self.settings.get(task.key)) and task.options["under"] == MAIN:
            task.options |= {"under": APP, "tenant": tenant}
            task.facts["tenant"] = tenant


class Locks(Feature):
    chance = 0.3

    @staticmethod
    def draw(dice, scenario):
        return some_tasks(dice, scenario, 0.5)

    def prepare(self, task):
        if task.key in self.settings:
            task.options["lock"] = "document"
            # A lock counts among siblings.
            task.facts["lock"] = f"{task.options['under']}/{task.options.get('tenant')}"
