"""
Checkers: watchers that verify the invariants of honest hosts under any faults.

Each checker raises `Violation` when its invariant fails. Some check every step, some a sample, and
some only *at rest*, after the faults are healed and the hosts have converged. The names of those in
`CHECKERS` appear in JSON keys of `mesh sim`, so they must not change.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from simulations.checkers.agreement import Agreement
from simulations.checkers.authority import Authority
from simulations.checkers.bounds import Bounds
from simulations.checkers.checker import Checker
from simulations.checkers.durability import Durability
from simulations.checkers.events import Events
from simulations.checkers.heads import Heads
from simulations.checkers.logs import CausalOrder, NoFork, Timestamps
from simulations.checkers.push import Pushed
from simulations.checkers.read_your_writes import ReadYourWrites
from simulations.checkers.stale_claims import NoStaleClaims
from simulations.checkers.synced import InSync
from simulations.checkers.takeovers import TimelyTakeovers
from simulations.checkers.task_state import CLASSES as OF_TASKS
from simulations.checkers.tree import Tree
from simulations.checkers.writes import Acknowledged, ExactlyOnce

if TYPE_CHECKING:
    from simulations.world import World

_CLASSES: Final = (
    Agreement,
    Acknowledged,
    ExactlyOnce,
    Authority,
    CausalOrder,
    Heads,
    NoFork,
    Timestamps,
    Durability,
    InSync,
    Pushed,
    Tree,
    ReadYourWrites,
    Events,
    Bounds,
    *OF_TASKS,
    NoStaleClaims,
    TimelyTakeovers,
)
CHECKERS: Final[dict[str, Callable[[World], Checker]]] = {cls.NAME: cls for cls in _CLASSES}

__all__ = ["CHECKERS", "Checker"]
