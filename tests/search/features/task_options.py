"""The features that some of a scenario's tasks have. Their settings name those tasks."""

from __future__ import annotations

from tests.search.features import Feature
from tests.search.layout import FOUNDER, SWARM


def some_tasks(dice, scenario, share):
    """Return the keys of about that share of the tasks, and at least one."""
    keys = [task["key"] for task in scenario["tasks"]]
    return [key for key in keys if dice.random() < share] or [dice.choice(keys)]


class Regions(Feature):
    chance = 0.9

    @staticmethod
    def draw(dice, scenario):
        return {key: dice.choice(["eu", "us"]) for key in some_tasks(dice, scenario, 0.6)}

    def prepare(self, task):
        if region := self.settings.get(task.key):
            task.options["set"]["region"] = region


class Expiry(Feature):
    chance = 0.35

    @staticmethod
    def draw(dice, scenario):
        return {key: dice.choice([15, 30]) for key in some_tasks(dice, scenario, 0.2)}

    def prepare(self, task):
        if seconds := self.settings.get(task.key):
            task.options["set"]["expires_after"] = f"{seconds}s"
            task.facts["expires_after_s"] = seconds


class Prerequisites(Feature):
    chance = 0.55

    @staticmethod
    def draw(dice, scenario):
        keys = [task["key"] for task in scenario["tasks"]]
        dependants = some_tasks(dice, {"tasks": scenario["tasks"][1:]}, 0.3)
        return {key: dice.choice(keys[: keys.index(key)]) for key in dependants}

    def prepare(self, task):
        needed = self.settings.get(task.key)
        if needed in self.world.ids:
            task.options["after"] = [self.world.ids[needed]]
            task.facts["after"] = needed


class Review(Feature):
    chance = 0.6

    @staticmethod
    def draw(dice, scenario):
        return some_tasks(dice, scenario, 0.25)

    def set_up(self):
        founder = self.world.founder
        self._swarm = founder.create("Reviewed", kind="swarm", under=SWARM).id
        founder.ask("gate_add", name="look", human=True, on=self._swarm)
        founder.ask("grant", who="b", role="validation")

    def prepare(self, task):
        if task.key in self.settings:
            task.options["under"] = self._swarm
            task.facts["is_gated"] = True


class Exclusive(Feature):
    chance = 0.4

    @staticmethod
    def draw(dice, scenario):
        return some_tasks(dice, scenario, 0.2)

    def set_up(self):
        founder = self.world.founder
        hosts = self.world.cluster.names
        others = hosts[1:] if len(hosts) > 2 else []
        # A restricted host can vote only in what it reads.
        under = SWARM if self.world.scenario.get("restricted") else None
        founder.ask("voters_add", who=FOUNDER, others=others, under=under)
        fields = {"exclusive": "always"}
        self._swarm = founder.create("Vault", kind="swarm", under=SWARM, set=fields).id

    def prepare(self, task):
        if task.key in self.settings and "is_gated" not in task.facts:
            task.options["under"] = self._swarm
            task.facts["retries"] = 0
            # It can have neither a restart nor a subtask with a key, and no budget stops its run.
            program = [it for it in task.job["program"] if it[0] not in {"restart", "subtask"}]
            task.job |= {"type": "exclusive", "program": program, "is_paid": False}


class ExclusiveRetries(Feature):
    """Without it, an exclusive task has its default of no retries."""

    chance = 0.5
    needs = "Exclusive"

    @staticmethod
    def draw(dice, scenario):
        return 3

    def prepare(self, task):
        if task.job["type"] == "exclusive":
            task.options["set"]["max_retries"] = task.facts["retries"] = self.settings
