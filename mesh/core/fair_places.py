"""A limited number of places, of which no tenant can take all."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable


class FairPlaces:
    """
    Counts who holds the places of one kind.

    A tenant gets another place only while it holds fewer than remain free. So alone it gets half,
    and a newcomer finds room without any setting. A caller without a tenant may use all places.
    """

    def __init__(self, limit: int) -> None:
        self._free = limit
        self._held = Counter[Hashable]()

    def take(self, tenant: Hashable | None) -> bool:
        """Take a place for *tenant*; return False if it may have no further one."""
        if self._free <= (0 if tenant is None else self._held[tenant]):
            return False
        self._free -= 1
        self._held[tenant] += 1
        return True

    def give_back(self, tenant: Hashable | None) -> None:
        self._free += 1
        self._held[tenant] -= 1
        if not self._held[tenant]:
            del self._held[tenant]
