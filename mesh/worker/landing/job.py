"""What `mesh work --land` does beside its tasks: publish commits, land, and delete branches."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from attrs import Factory, define, field

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.git.checkout import WORKED
from mesh.worker.git.remote import VIA_MESH, Remote
from mesh.worker.git.repository import Busy, Repository
from mesh.worker.git.trailers import rewritten_deliveries
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.publishing import Publisher
from mesh.worker.protocols import Client

#: How long `--until-empty` waits for other machines while nothing changes in the landing queue.
STALL_S: Final = 30.0


@define
class LandingJob:
    """A worker's lander, and the upkeep of its clone. One thread at a time may use it."""

    lander: Lander
    _queue: list[str] = field(factory=list)
    _stall_deadline_s: float = 0.0
    _swept: str | None = None
    _publisher: Publisher = field(
        init=False, default=Factory(lambda self: Publisher(self.lander.remote), takes_self=True)
    )

    @property
    def repository(self) -> Repository:
        return self.lander.repository

    def step(self, client: Client) -> bool:
        """Do what can be done now; return whether a delivery is still expected to land."""
        self._publisher.step(client)
        if self.lander.remote.via != VIA_MESH:
            self.lander.land_all(client, lambda: self._publisher.step(client))
        return self.is_expecting(client)

    def is_expecting(self, client: Client) -> bool:
        """Return whether a delivery is still expected to land, here or on another machine."""
        queue = self.lander.queue(client)
        now_s, waiting = client.clock.now(), [delivery["id"] for delivery in queue]
        is_moving = any(delivery["lander"] for delivery in queue)
        if waiting != self._queue or is_moving:
            self._queue, self._stall_deadline_s = waiting, now_s + STALL_S
        self._delete_landed_branches(client, self.lander.remote)
        may_land = set(waiting) - set(self.lander.obstacles)
        return (
            is_moving
            or self.lander.is_expecting
            or (bool(may_land) and now_s < self._stall_deadline_s)
        )

    def _delete_landed_branches(self, client: Client, remote: Remote) -> None:
        """Delete the local branches of tasks that this clone worked on, once they are merged."""
        repository, worked = self.repository, self.repository.references(f"{WORKED}/")
        state = f"{self._queue} {worked} {sorted(self.lander.merged_elsewhere)}"
        if not worked or state == self._swept:
            return
        self._swept = state
        try:
            tip = remote.fetch(client)
        except MeshError:
            return
        rewritten = rewritten_deliveries(repository, tip) | self.lander.merged_elsewhere
        for reference in repository.references("refs/heads/mesh/"):
            task = reference.removeprefix("refs/heads/mesh/")[:ID_CHARACTERS]
            if f"{WORKED}/{task}" in worked:
                with (
                    suppress(Busy),
                    repository.lock(task, wait=False),
                    repository.lock("worktrees"),
                ):
                    has_landed = repository.resolve(reference) in rewritten
                    has_landed = has_landed or repository.contains(tip, reference)
                    # `git branch` refuses a branch that is checked out.
                    if has_landed and repository.git.succeeds("branch", "-D", reference[11:]):
                        repository.git("update-ref", "-d", f"{WORKED}/{task}")
