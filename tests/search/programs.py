"""Draws the programs of a scenario's tasks, which `tests.judging.programs` runs."""

from __future__ import annotations

from random import Random

from tests.judging.programs import Program
from tests.search.layout import MAPS

#: The weights of the instructions that a subtask or the task of a map may have too.
INNER = {"step": 5, "sleep": 2, "receive": 3, "confirm": 1.5}
OUTER = INNER | {"map": 1, "subtask": 0.7, "stumble": 0.4, "fail": 0.4}
RESTART_WEIGHT = 4


def draw_program(dice: Random, lengths: tuple[int, int], *, has_restarts: bool) -> Program:
    return _draw(dice, OUTER, dice.randint(*lengths), has_restarts=has_restarts)


def draw_inner_program(dice: Random, *, has_restarts: bool = False) -> Program:
    return _draw(dice, INNER, dice.randint(1, 2), has_restarts=has_restarts)


def _draw(dice: Random, weights: dict[str, float], length: int, *, has_restarts: bool) -> Program:
    # No person sends a message to an inner task, so its `receive` needs a timeout.
    timeouts_s = [0, 5, 15] if weights is INNER else [0, 5, 15, None]
    arguments = {
        "step": lambda: [dice.choice([0, 1, 3, 6])],
        "sleep": lambda: [dice.choice([2, 6, 12])],
        "receive": lambda: [dice.choice(timeouts_s)],
        "confirm": lambda: [dice.choice([None, None, 8])],
        "map": lambda: [MAPS, dice.randint(1, 2), inner()],
        "subtask": lambda: [dice.choice(["id", "address"]), inner()],
    }

    def inner() -> Program:
        return draw_inner_program(dice, has_restarts=has_restarts)

    choices = weights | {"restart": RESTART_WEIGHT if has_restarts else 0}
    names = dice.choices(list(choices), list(choices.values()), k=length)
    program = [[name, *arguments.get(name, list)()] for name in names]
    return [*program, ["step", dice.choice([0, 2])]]
