"""Deployments and rollbacks of code with `task.patched`; and repairs of tasks that have ended."""

from __future__ import annotations

from contextlib import suppress

from mesh import MeshError
from tests.search.acts import ENDED, Person, act
from tests.search.features import Feature

#: The events fall into this many seconds, like those of the scenario.
_SPAN_S = 32


def _event(dice, scenario, name, at, **more):
    host = dice.choice([*scenario["hosts"]])
    scenario["events"].append({"at": round(at, 2), "act": name, "host": host, **more})


class Patches(Feature):
    """Its settings name the hosts that begin with the new code. Each deployment swaps the code."""

    chance = 0.35

    @staticmethod
    def draw(dice, scenario):
        for task in scenario["tasks"]:
            task["program"].insert(dice.randrange(len(task["program"])), ["patch"])
        for _ in range(dice.randint(2, 4)):
            _event(dice, scenario, "deploy", dice.uniform(1, _SPAN_S))
        return [host for host in scenario["hosts"] if dice.random() < 0.5]

    def set_up(self):
        self.world.hosts_with_new_code.update(self.settings)


class Repairs(Feature):
    chance = 0.35

    @staticmethod
    def draw(dice, scenario):
        for task in scenario["tasks"]:
            at = dice.uniform(3, _SPAN_S)
            if dice.random() < 0.6:
                _event(dice, scenario, "cancel", at, key=task["key"])
            name = dice.choice(["carry_on", "rewind"])
            _event(dice, scenario, name, at + dice.uniform(1, 12), key=task["key"])
        return True


def _stored_steps(person: Person, task: str) -> list[str]:
    with suppress(MeshError):
        return [step["name"] for step in person.session.show(task).get("steps", ())]
    return []


@act(weight=0, stages=["cancelled"])
def carry_on(person: Person, key: str, task: str) -> None:
    with person.trying("rewind", key, kept=_stored_steps(person, task)):
        person.session.redrive(task, resume=True)


@act(weight=0, stages=ENDED)
def rewind(person: Person, key: str, task: str) -> None:
    """Run the last stored step again."""
    *kept, last = _stored_steps(person, task) or ["none"]
    with person.trying("rewind", key, kept=kept):
        person.session.redrive(task, from_step=last)
