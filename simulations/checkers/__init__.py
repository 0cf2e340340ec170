"""
Checkers: watchers that verify the invariants of honest hosts under any faults.

Equal replicas at the end of a run prove little: all of them may have lost the same write. So each
guarantee has a checker of its own, built on the base class in `checker`.

Each checker raises `Violation` when its invariant fails. Some check every step, some a sample, and
some only *at rest*, after the faults are healed and the hosts have converged. The names of those in
`CHECKERS` appear in JSON keys of `mesh sim`, so they must not change.

State and logs:

- `agreement`: hosts with the same entries have the same state.
- `authority`: no host applies an operation that no grant covers.
- `tree`: there is no cycle, and each item has one position. `caches` has no stale ancestors.
- `logs`: entries are stored in order, with plausible timestamps and without honest forks.
- `heads`: an entry's causal past includes what its author had applied.
- `pruning`: a pruned replica agrees with an unpruned one on what stays.

Writes:

- `writes`: no write that `acknowledgements` has recorded is lost or duplicated.
- `durability`: nothing is visible before it is on disk.
- `read_your_writes`: a host shows a write as soon as it acknowledges the write.
- `brief_holds`: a held write is due for the log within its limit.
- `events`: subscribers hear of every change.

Peers:

- `push`: each new entry is pushed or announced to every neighbour that may lack it.
- `authority_first`: a host takes a new peer's data only after that peer's authority entries.
- `synced`: a link is reported as in sync only for roots that the peer has sent.
- `settled_links`: around a hub, links stay open at rest, and dials become rare.
- `files`: downloaded files are intact, and no byte is fetched twice.
- `bounds`: every queue, buffer and cache stays within its limit.

Tasks:

- `task_state`: replay obeys its rules, such as that a lost claim stays lost.
- `starts`: a task is started twice only during a partition.
- `stale_claims`: a host hands out no task while it catches up.
- `takeovers`: a host waits the right time before it gives up on another's claims.
- `idle_agents`: no agent stays idle for long beside an available task.
- `fresh_progress`: connected hosts show a task's progress within seconds.
- `delegation`: the grants for helping another region are narrow and temporary.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from simulations.checkers.agreement import Agreement
from simulations.checkers.authority import Authority
from simulations.checkers.authority_first import AuthorityFirst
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
    AuthorityFirst,
)
CHECKERS: Final[dict[str, Callable[[World], Checker]]] = {cls.NAME: cls for cls in _CLASSES}

__all__ = ["CHECKERS", "Checker"]
