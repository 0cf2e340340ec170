"""Division of the free tasks between the agents of the mesh and those of Claude Flow."""

from __future__ import annotations

from typing import Final

from crdt.classes import define
from mesh.api.sdk.session import Session

#: The field of the import folder that holds the mesh's share, in percent. Changing it affects a
#: running bridge.
SHARE: Final = "share"
SHARE_DEFAULT: Final = 50
#: The last free task alternates between the sides, for longer each time. Estimates.
TURN_S_MIN: Final = 3.0
TURN_S_MAX: Final = 300.0


async def keep(mesh: Session, folder: str, share: int) -> None:
    """Store the percentage of tasks to offer to the mesh; it persists across restarts."""
    await mesh.update(folder, set={f"new:{SHARE}": share})


async def percent(mesh: Session, folder: str) -> int:
    """Return the percentage of tasks to offer to the mesh."""
    said = (await mesh.show(folder)).fields.get(SHARE)
    return said if type(said) is int and 0 <= said <= 100 else SHARE_DEFAULT


@define
class Turns:
    """Divides one store's free tasks, without knowing on which side agents are waiting."""

    _ends_s: float = 0.0
    _length_s: float = 0.0
    _is_here: bool = False

    def part(self, share: int, total: int, now: int, now_s: float) -> int:
        """
        Return how many of the *total* free tasks to offer to the mesh.

        Args:
            share: The mesh's share, in percent.
            total: The number of free tasks on both sides.
            now: How many of them are currently offered to the mesh.
            now_s: The current time, by any clock.
        """
        if share in {0, 100}:
            return total * share // 100
        if total == 1:
            return int(self._whose_turn(now_s))
        self._length_s = 0.0
        if not total:
            return 0
        wanted = min(max(1, round(total * share / 100)), total - 1)
        # Tolerate a small imbalance rather than move tasks, as long as both sides have some.
        return now if 0 < now < total and abs(now - wanted) <= total // 8 else wanted

    def _whose_turn(self, now_s: float) -> bool:
        """Whether it is the mesh's turn to be offered the last free task."""
        if not self._length_s or now_s > self._ends_s:
            self._length_s = min(max(TURN_S_MIN, 2 * self._length_s), TURN_S_MAX)
            self._ends_s, self._is_here = now_s + self._length_s, not self._is_here
        return self._is_here
