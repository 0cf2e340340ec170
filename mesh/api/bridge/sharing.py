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
    """
    Save the percentage of unclaimed tasks in *folder* that are offered to mesh agents.

    The rest go to the agents of Claude Flow, a separate orchestrator that shares the task list.
    """
    await mesh.update(folder, set={f"new:{SHARE}": share})


async def read_share(mesh: Session, folder: str) -> int:
    """
    Return the percentage of unclaimed tasks in *folder* that are offered to mesh agents.

    The rest go to the agents of Claude Flow, a separate orchestrator that shares the task list.
    """
    share = (await mesh.show(folder)).fields.get(SHARE)
    return share if type(share) is int and 0 <= share <= 100 else SHARE_DEFAULT


@define
class Divider:
    """
    Splits the unclaimed tasks of a list that two agent orchestrators share.

    They are the mesh and the third-party tool Claude Flow, and a task is offered to only one at a
    time. It is unknown which has idle agents, so a single remaining task alternates between them.
    """

    _ends_s: float = 0.0
    _length_s: float = 0.0
    _mesh_has_turn: bool = False

    def mesh_count(self, share: int, total: int, current: int, now_s: float) -> int:
        """
        Return how many unclaimed tasks to offer to mesh agents.

        The rest go to the agents of Claude Flow, a separate orchestrator that shares the task list.

        Args:
            share: The mesh's share, in percent.
            total: The number of unclaimed tasks in both systems.
            current: How many of them are currently offered to the mesh.
            now_s: A monotonic time, used to alternate a single last task between the two.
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
        Whether mesh agents are now offered the only unclaimed task that is left.

        It alternates between them and the agents of Claude Flow, a separate orchestrator that
        shares the task list. Each turn lasts twice as long as the previous one, up to a limit.
        """
        if not self._length_s or now_s > self._ends_s:
            self._length_s = min(max(TURN_S_MIN, 2 * self._length_s), TURN_S_MAX)
            self._ends_s, self._mesh_has_turn = now_s + self._length_s, not self._mesh_has_turn
        return self._mesh_has_turn
