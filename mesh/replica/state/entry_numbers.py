"""Local numbers by id. Those of old entries are looked for in their pages when somebody asks."""

from __future__ import annotations

from struct import iter_unpack
from typing import Any, Final

from capability.ids import ID_BYTES
from mesh.replica.state.paged_index import Past, numbers_of

#: Pages that are entered after a search in vain, 2 ms each. Peers may ask for what is not there as
#: often as they like: soon no page is left to be searched.
ENTERED_AT_ONCE: Final = 8


class Numbers(dict[bytes, int]):
    """Has what came since the start, and the pages in which something was looked for."""

    __slots__ = ("_left", "_past")

    def __init__(self, past: Past) -> None:
        super().__init__()
        self._past = past
        self._left = list(past.pages)

    def __missing__(self, entry_id: bytes) -> int:
        found: int | None = self.get(entry_id)
        if found is None:
            raise KeyError(entry_id)
        return found

    def __contains__(self, entry_id: object) -> bool:
        return isinstance(entry_id, bytes) and self.get(entry_id) is not None

    def get(self, entry_id: bytes, default: Any = None) -> Any:
        """The number of an entry that is held. Cost: O(1), or 50 µs for each page that is left."""
        found = super().get(entry_id)
        if found is None and self._left and len(entry_id) == ID_BYTES:
            found = self._search(entry_id)
        return default if found is None else found

    def whole(self) -> dict[bytes, int]:
        """The same with all entries, for whoever looks at each."""
        for page in self._left[:]:
            self._enter(page)
        return self

    def _search(self, entry_id: bytes) -> int | None:
        # What is asked for is mostly young.
        for page in self._left[::-1]:
            if entry_id in self._past.page(page).ids:
                self._enter(page)
                # The bytes may have been the end of one id and the beginning of the next.
                if (found := super().get(entry_id)) is not None:
                    return found
        for page in self._left[-ENTERED_AT_ONCE:]:
            self._enter(page)
        return None

    def _enter(self, page: int) -> None:
        ids = (one for (one,) in iter_unpack(f"{ID_BYTES}s", self._past.page(page).ids))
        self.update(zip(ids, numbers_of(page), strict=False))
        self._left.remove(page)
