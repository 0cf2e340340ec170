"""The loop of `mesh land` and `mesh work --land`: publish commits, land, and delete branches."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import Final

from attrs import Factory, define, field, frozen

from mesh.core.errors import Conflict, MeshError
from mesh.worker.connection import Connection
from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import VIA_MESH
from mesh.worker.landing import other_checks
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.publishing import Publisher
from mesh.worker.landing.reverter import Reverter
from mesh.worker.landing.role import RoleHolder
from mesh.worker.landing.sweeper import BranchSweeper
from mesh.worker.obstacles import LanderFailed, as_mesh_error, with_general_code
from mesh.worker.protocols import Client

#: How long `--until-empty` waits for other machines while nothing changes in the landing queue.
STALL_S: Final = 30.0
#: How often an idle lander looks at its timers, and polls a node that cannot tell of changes.
POLL_S: Final = 1.0


@frozen
class Host:
    """
    The process in which the loop runs.

    Attributes:
        is_closing: Whether the loop is to end.
        guard: Is held during each step.
        has_tasks: It also runs tasks, which no error of the lander may end.
    """

    is_closing: Callable[[], bool]
    guard: AbstractContextManager[object] = field(factory=nullcontext)
    has_tasks: bool = False


@define
class LandingJob:
    """
    A lander, and the upkeep of its clone. One thread at a time may use it.

    Attributes:
        role: With `--via mesh`, only a job that has this lands; the others just publish.
        before_step: Reconfigures the lander while no turn runs; returns whether it has.
        follows_check: Its check is the project's, or will be at the next step.
        waiting: How many deliveries `run` has left in the queue.
    """

    lander: Lander
    role: RoleHolder | None = None
    waiting: int = 0
    before_step: Callable[[], bool] = field(default=lambda: False, kw_only=True)
    follows_check: bool = field(default=False, kw_only=True)
    _queue: list[str] = field(factory=list)
    _stall_deadline_s: float = 0.0
    _sweeper: BranchSweeper = field(factory=BranchSweeper)
    _publisher: Publisher = field(
        init=False, default=Factory(lambda self: Publisher(self.lander.remote), takes_self=True)
    )
    _reverter: Reverter = field(
        init=False, default=Factory(lambda self: Reverter(self.lander), takes_self=True)
    )

    @property
    def repository(self) -> Repository:
        return self.lander.repository

    def run(self, connection: Connection, *, watch: bool, host: Host | None = None) -> None:
        """
        Take steps until stopped, or without *watch* until one of them decides nothing.

        With *watch*, the loop outlasts any trouble of its own machine. Other errors, such as the
        loss of the role, end it unless its *host* has tasks.
        """
        if host is None:
            host = Host(connection.stopping.is_set)
            with suppress(MeshError, OSError):
                leftovers.remove_checks(self.repository)
        lander = self.lander
        with lander.watch.following(connection, lander.target.selection):
            while not host.is_closing():
                change = lander.watch.next_change
                decided = lander.counts.total()
                turns = lander.turns
                has_failed = not self._try_step(connection, host, watch=watch)
                if lander.counts.total() == decided:
                    if not watch:
                        break
                    # A try that came to nothing may itself have changed the queue.
                    is_futile = has_failed or lander.turns != turns
                    (connection.stopping if is_futile else change).wait(POLL_S)
        if not host.has_tasks:
            with suppress(MeshError):
                self.waiting = len(lander.queue(connection))

    def _try_step(self, connection: Connection, host: Host, *, watch: bool) -> bool:
        """Return False after an error that the loop outlasts."""
        try:
            with host.guard:
                if not host.is_closing():
                    self.step(connection, connection.note)
        except (MeshError, OSError) as caught:
            error = as_mesh_error(caught)
            if not (host.has_tasks or (watch and isinstance(error, LanderFailed | GitError))):
                raise with_general_code(error) from None
            connection.note(f"landing: {error.message}")
            if error.code == Conflict.code and self.role is not None:
                with suppress(MeshError):
                    if not self.role.remote.role(connection)["is_mine"]:
                        self.role = None
            return False
        return True

    def step(self, client: Client, note: Callable[[str], None] | None = None) -> bool:
        """Do what can be done now; return whether a delivery is still expected to land."""
        lands = self.role is not None or self.lander.remote.via != VIA_MESH

        def warn() -> None:
            if lands and note is not None:
                checks = self.lander.check, self.lander.delivered_checks
                project = (
                    None if self.follows_check else other_checks.project_check(self.repository)
                )
                for line in other_checks.warnings(project, *checks):
                    note(line)

        def upkeep() -> None:
            try:
                self._keep_up(client, lands=lands)
            except (MeshError, OSError) as caught:
                # A conflict means that another machine has taken over the role.
                if (error := as_mesh_error(caught)).code == Conflict.code:
                    raise
                (note or client.echo)(f"landing: {error.message}")
            warn()

        self.before_step()
        upkeep()
        if lands:
            self.lander.land_all(client, upkeep)
            while self.before_step():
                self.lander.land_all(client, upkeep)
        return self._is_expecting(client)

    def _keep_up(self, client: Client, *, lands: bool) -> None:
        self._publisher.step(client)
        if self.role is not None:
            role = self.lander.watch.read("role", partial(self.role.remote.role, client))
            self.role.maintain(client, role)
        if lands:
            self._reverter.step(client)

    def is_expecting(self, client: Client) -> bool:
        """Return whether a delivery is still expected to land, here or on another machine."""
        if self.lander.watch.is_live and self._is_expecting(client):
            return True
        # The news of a delivery may be on its way.
        self.lander.watch.forget()
        return self._is_expecting(client)

    def _is_expecting(self, client: Client) -> bool:
        reverts = self._reverter.due(client)
        queue = self.lander.head(client)
        now_s = client.clock.now()
        waiting = [task["id"] for task in (*queue, *reverts)]
        is_moving = any(delivery["lander"] for delivery in queue)
        if waiting != self._queue or is_moving:
            self._queue, self._stall_deadline_s = waiting, now_s + STALL_S
        self._sweeper.step(client, self.lander)
        may_land = set(waiting) - set(self.lander.obstacles)
        return (
            is_moving
            or self.lander.route.is_expecting
            or (bool(may_land) and now_s < self._stall_deadline_s)
        )

    def restart_expecting(self) -> None:
        """Forget for how long the queue has not moved. Any thread may call this."""
        self._queue = []
