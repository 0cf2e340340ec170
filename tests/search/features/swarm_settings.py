"""The features that hold for the whole swarm."""

from __future__ import annotations

from tests.judging.programs import CALL_USD
from tests.search.features import Feature
from tests.search.layout import JOBS, MAIN, SWARM
from tests.search.programs import draw_inner_program


class Shares(Feature):
    chance = 0.55

    @staticmethod
    def draw(dice, scenario):
        return {"by_region": dice.random() < 0.7}

    def set_up(self):
        fields = {"when_apart": "share"}
        if self.settings["by_region"]:
            fields["share_by"] = "region"
        self.world.founder.update(SWARM, set=fields)
        self.world.note("shares", **self.settings)


class Budget(Feature):
    chance = 0.35

    @staticmethod
    def draw(dice, scenario):
        settings = {"calls": dice.choice([5, 9, 100]), "calls_per_task": dice.choice([None, 2, 3])}
        # Each run pays again for the requests outside steps, so it would meet that limit for ever.
        if any(it[0] == "request" for task in scenario["tasks"] for it in task["program"]):
            settings["calls_per_task"] = None
        return settings

    def set_up(self):
        per_task_usd = None
        if calls := self.settings["calls_per_task"]:
            per_task_usd = calls * CALL_USD
            self.world.note("limit_per_task", usd=per_task_usd)
        self._allow(self.settings["calls"], per_task=per_task_usd)

    def prepare(self, task):
        task.job["is_paid"] = True

    def wind_down(self):
        self._allow(1_000)

    def read_back(self):
        budget = self.world.founder.ask("budget_show", node=SWARM)[0]
        self.world.note("used", usd=budget["used"]["cost_usd"] or 0)

    def _allow(self, calls, **options):
        usd = round(calls * CALL_USD, 2)
        self.world.note("limit", usd=usd)
        self.world.founder.set_budget(SWARM, cost=usd, **options)


class Rate(Feature):
    chance = 0.2

    @staticmethod
    def draw(dice, scenario):
        return {"starts": dice.choice([2, 4]), "period_s": 4}

    def set_up(self):
        self.world.founder.set_rate(SWARM, "{starts}/{period_s}s".format(**self.settings))
        self.world.note("rate", **self.settings, lateness_s=0.2, jobs=JOBS)


class Schedule(Feature):
    """A schedule without overlap, whose tasks may outlast its period."""

    chance = 0.06

    @staticmethod
    def draw(dice, scenario):
        # The scenario is stretched over several firings.
        for event in scenario["events"]:
            event["at"] *= 4
        return [*draw_inner_program(dice), ["sleep", dice.choice([10, 65])], ["step", 1]]

    def begin(self):
        job = {"type": "alone", "program": self.settings}
        options = {"key": "alone", "under": MAIN, "input": job, "overlap": False}
        self._trigger = self.world.founder.schedule("* * * * *", "alone {time}", **options)

    def wind_down(self):
        self.world.founder.ask("trigger_remove", node=self._trigger["id"])
