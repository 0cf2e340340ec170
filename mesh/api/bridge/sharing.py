"""Division of the unclaimed tasks between the agents of the mesh and those of Claude Flow."""

from __future__ import annotations

from typing import Final

from crdt.classes import define
from mesh.api.sdk.session import Session

#: The field of the import folder that holds the mesh's share, in percent. Changing it affects a
#: running bridge.
SHARE: Final = "share"
SHARE_DEFAULT: Final = 50
#: The last unclaimed task alternates between the two systems, for longer each time. Estimates.
TURN_S_MIN: Final = 3.0
TURN_S_MAX: Final = 300.0


async def store_share(mesh: Session, folder: str, share: int) -> None:
    """Save the percentage of unclaimed tasks that mesh agents get; Claude Flow gets the rest."""
    await mesh.update(folder, set={f"new:{SHARE}": share})


async def read_share(mesh: Session, folder: str) -> int:
    """Return the percentage of unclaimed tasks that mesh agents get; Claude Flow gets the rest."""
    share = (await mesh.show(folder)).fields.get(SHARE)
    return share if type(share) is int and 0 <= share <= 100 else SHARE_DEFAULT


@define
class Divider:
    """
    Decides how many of one task file's unclaimed tasks go to the mesh and to Claude Flow.

    It does not know which system has idle agents, so a single remaining task alternates between
    them.
    """

    _ends_s: float = 0.0
    _length_s: float = 0.0
    _mesh_has_turn: bool = False

    def mesh_count(self, share: int, total: int, current: int, now_s: float) -> int:
        """
        Return how many unclaimed tasks to offer to mesh agents rather than to Claude Flow's.

        Args:
            share: The mesh's share, in percent.
            total: The number of unclaimed tasks in both systems.
            current: How many of them are currently offered to the mesh.
            now_s: The current time, by any clock.
        """
        if share in {0, 100}:
            return total * share // 100
        if total == 1:
            return int(self._is_mesh_turn(now_s))
        self._length_s = 0.0
        if not total:
            return 0
        wanted = min(max(1, round(total * share / 100)), total - 1)
        # Tolerate a small imbalance rather than move tasks, as long as both sides have some.
        return current if 0 < current < total and abs(current - wanted) <= total // 8 else wanted

    def _is_mesh_turn(self, now_s: float) -> bool:
        """
        Whether the mesh, rather than Claude Flow, is now offered the last unclaimed task.

        The task alternates between the two, and each turn lasts twice as long, up to a limit.
        """
        if not self._length_s or now_s > self._ends_s:
            self._length_s = min(max(TURN_S_MIN, 2 * self._length_s), TURN_S_MAX)
            self._ends_s, self._mesh_has_turn = now_s + self._length_s, not self._mesh_has_turn
        return self._mesh_has_turn
