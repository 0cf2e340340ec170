"""The origin path of each item, which decides who reads it in an encrypted mesh."""

from __future__ import annotations

from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId
from capability.limits import LABELS_MAX
from capability.readers import Path
from crdt.classes import define, field
from mesh.worknode.state.store import Store

#: Paths that are cached. A guess: more than the open tasks of a busy node.
_PATHS_MAX: Final = 16_384
_PLAN: Final = "plan"


def extended(path: Path, child: WorknodeId) -> Path:
    """Return the path of *child*. No key depends on what is deeper than `LABELS_MAX`."""
    return path if len(path) >= LABELS_MAX else (*path, child)


@define(eq=False)
class OriginPaths:
    """Finds paths by the origins in *store*."""

    store: Store
    _known: dict[WorknodeId, Path] = field(factory=dict)

    def of(self, item: WorknodeId) -> Path | WorknodeId:
        """Return the path to *item*, or else the item on it whose origin is unknown."""
        if len(self._known) > _PATHS_MAX:
            self._known.clear()
        below = []
        while item != self.store.root and item not in self._known:
            if (origin := self.store.origins.get(item)) is None:
                return item
            below.append(item)
            item = origin.parent
        path = self._known.get(item, ())
        for child in reversed(below):
            path = self._known[child] = extended(path, child)
        return path

    def forget(self) -> None:
        """Call this when the store has lost an origin."""
        self._known.clear()

    def holder(self, item: WorknodeId) -> WorknodeId:
        """
        Return the item in whose box the operations on *item* go.

        That is the item itself, except for a plan: it binds all who work below its parent.
        """
        origin = self.store.origins.get(item)
        if origin is None or (origin.key_class, origin.key) != (CLASS_SHARED, _PLAN.encode()):
            return item
        creation = self.store.creation(item)
        return origin.parent if creation is not None and creation[1].kind == _PLAN else item
