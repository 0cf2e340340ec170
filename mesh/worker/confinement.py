"""
Where a worker's commands meet their confinement, if they have one.

`Execution`, `Shell` and `Git` start each command in a `Cell`. The confinement belongs to the whole
process, so that no runner can be built without it. `mesh.worker.sandbox` implements it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import Final

from attrs import frozen

#: Names the folder that a `custom` agent keeps, and its place in a private home.
STATE_VARIABLE: Final = "MESH_TASK_STATE_DIR"
STATE_FOLDER: Final = ".mesh-state"


@frozen
class Resident:
    """
    The coding agent in a cell, which gets only that *agent*'s login.

    *keeping* is given the private home, and keeps the conversation in it while the cell is open.
    """

    agent: str
    keeping: Callable[[Path], AbstractContextManager[object]]


@frozen
class Seat:
    """The identity with which a confined command calls the node; *node* is its task."""

    session: str
    process: str
    node: str
    resident: Resident | None = None


class Cell:
    """The surroundings of one or more commands in one folder. This class restricts nothing."""

    def command(
        self, argv: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[Sequence[str], Mapping[str, str]]:
        """Return the command line and the environment that run *argv* in this cell."""
        return argv, environment

    def refusals(self) -> list[str]:
        """Return a line for each host that was refused so far, oldest first."""
        return []

    def outage(self) -> str | None:
        """Return why a coding agent could reach none of the hosts that it has tried, if so."""
        return None

    def has_tried_hosts(self) -> bool:
        """Whether a command is known to have connected to an allowed host, or tried to."""
        return False

    def has_new_login(self) -> bool:
        """Whether the user's login has been renewed since this cell got its first copy."""
        return False

    def exit_code(self, code: int) -> int:
        """Return the command's own exit code, which is negative after a signal."""
        return code


class Confinement:
    """Makes cells. This class restricts nothing."""

    #: What a confined agent needs to know; part of its prompt.
    briefing = ""

    @property
    def shows_worker(self) -> bool:
        """Whether commands can run this Python and these modules. A container may lack them."""
        return True

    @property
    def is_sealed(self) -> bool:
        """Whether commands are known to reach no server of this machine."""
        return False

    def shared_ports(self) -> list[str]:
        """Return the servers of this machine that are allowed to every command."""
        return []

    def cell(self, folder: Path, seat: Seat | None = None) -> AbstractContextManager[Cell]:  # noqa: ARG002
        """Open a cell for a task's command, or without a *seat* for a check, set-up or hook."""
        return nullcontext(Cell())

    def git_cell(
        self,
        folder: Path,  # noqa: ARG002
        arguments: Sequence[str],  # noqa: ARG002
        *,
        is_nested: bool = False,  # noqa: ARG002
    ) -> AbstractContextManager[Cell]:
        """
        Open a cell for one of the worker's own git commands in the worktree *folder*.

        *is_nested* means in a repository inside it, whose configuration a command has written.
        """
        return nullcontext(Cell())


UNCONFINED = Confinement()
_current = [UNCONFINED]


def current() -> Confinement:
    return _current[0]


def is_confined() -> bool:
    return current() is not UNCONFINED


def enforce(confinement: Confinement) -> None:
    """Make *confinement* that of every thread of this process, even of one that outlives it."""
    _current[0] = confinement
