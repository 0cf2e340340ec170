"""
Checkers: watchers that verify the invariants of honest hosts under any faults.

Each checker raises `Violation` when its invariant fails. Some check every step, some a sample, and
some only *at rest*, after the faults are healed and the hosts have converged.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from simulations.checkers.agreement import Agreement
from simulations.checkers.authority import Unauthorised
from simulations.checkers.bounds import Bounds
from simulations.checkers.checker import Checker
from simulations.checkers.course import CLASSES as OF_TASKS
from simulations.checkers.lanes import NoFork, Order, Stamps
from simulations.checkers.outlets import Durability
from simulations.checkers.push import Pushed
from simulations.checkers.sessions import ReadYourWrites
from simulations.checkers.synced import InSync
from simulations.checkers.told import Told
from simulations.checkers.tree import Tree
from simulations.checkers.writes import Exact, Kept

if TYPE_CHECKING:
    from simulations.world import World

_CLASSES: Final = (
    Agreement,
    Kept,
    Exact,
    Unauthorised,
    Order,
    NoFork,
    Stamps,
    Durability,
    InSync,
    Pushed,
    Tree,
    ReadYourWrites,
    Told,
    Bounds,
    *OF_TASKS,
)
CHECKERS: Final[dict[str, Callable[[World], Checker]]] = {one.NAME: one for one in _CLASSES}

__all__ = ["CHECKERS", "Checker"]
