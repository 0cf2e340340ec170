"""
The predicted merges that the turns of one lander share, and the landings that bear them out.

A merge is remembered by the tree onto which it was made. So it stays valid when the deliveries
ahead land as predicted, although the target then has other commits. A wrong prediction costs only a
check, since what is pushed is always a real merge.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from attrs import field, frozen

from mesh.core.errors import MeshError
from mesh.worker.clock import Clock
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.landing import vetting
from mesh.worker.landing.merge import Merger
from mesh.worker.protocols import Client

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery


#: Merges and landings that are remembered: those of several full windows.
REMEMBERED_MAX: Final = 256

#: A task and its delivered commit.
Key = tuple[str, str | None]


def key_of(delivery: QueuedDelivery) -> Key:
    return delivery["id"], delivery["commit"]


@frozen
class Prediction:
    """
    A *commit* with the tree that *footing* will have when some deliveries have landed.

    Attributes:
        included: The tasks among them that could be merged.
        trees: The tree after each of them, in their order.
    """

    footing: str
    commit: str
    included: frozenset[str] = frozenset()
    trees: Mapping[Key, str] = field(factory=dict)


class Pushed(NamedTuple):
    """A landing by this lander."""

    at_s: float
    commit: str
    tree: str


class Predictions:
    """Any thread may use it. No reference keeps its commits, so it must not be kept for long."""

    def __init__(self, remote: Remote, clock: Clock) -> None:
        self._remote = remote
        self._clock = clock
        self._lock = clock.lock()
        #: The merge of a delivery onto a tree, and its tree; None if it cannot be merged.
        self._merges: dict[tuple[str, Key, bool], tuple[str, str] | None] = {}
        self._pushed: dict[Key, Pushed] = {}

    def merge(
        self, client: Client, merger: Merger, start: Prediction, queue: Iterable[QueuedDelivery]
    ) -> Prediction:
        """Return *start* with the deliveries of *queue*, except those that cannot be merged."""
        commit = start.commit
        included = set(start.included)
        trees = dict(start.trees)
        tree = next(reversed(trees.values()), None) or merger.tree_of(commit)
        # Turns that start together need the same merges.
        with self._lock:
            merges = self._merges
            for other in queue:
                step = (tree, key_of(other), bool(other["stale"]))
                found = None
                with suppress(MeshError):
                    if included.issuperset(other["after"]):
                        if step not in merges and self._obtain(client, other):
                            base = self._rooted(commit, tree, start.footing)
                            _remember(merges, step, self._merge(merger, base, other))
                        found = merges.get(step)
                if found is not None:
                    included.add(other["id"])
                    commit, tree = (commit, tree) if found[1] == tree else found
                trees[key_of(other)] = tree
        return Prediction(start.footing, commit, frozenset(included), trees)

    def _obtain(self, client: Client, delivery: QueuedDelivery) -> bool:
        commit = delivery["commit"]
        return commit is not None and self._remote.obtain(client, delivery["id"], commit)

    def _rooted(self, commit: str, tree: str, footing: str) -> str:
        """Return *commit* with the history of *footing*, from which later tasks have started."""
        repository = self._remote.repository
        if repository.contains(commit, footing):
            return commit
        return repository.git("commit-tree", tree, "-p", commit, "-p", footing, "-m", "Merge")

    def _merge(self, merger: Merger, base: str, delivery: QueuedDelivery) -> tuple[str, str] | None:
        commit = vetting.predict(self._remote.repository, delivery, base)
        merge = None if commit is None else merger.merge(base, commit)
        return (merge, merger.tree_of(merge)) if isinstance(merge, str) else None

    def clear(self) -> None:
        """Forget the merges, in case one of them has made a turn fail."""
        self._merges = {}

    def pushed(self, delivery: QueuedDelivery, commit: str, tree: str) -> None:
        """Record a landing by this lander, before the node hears of it."""
        _remember(self._pushed, key_of(delivery), Pushed(self._clock.now(), commit, tree))

    def last_of(self, keys: Collection[Key]) -> Pushed | None:
        """Return the latest landing among *keys*; None unless this lander has pushed them all."""
        found = [pushed for key in keys if (pushed := self._pushed.get(key))]
        return max(found) if found and len(found) == len(keys) else None

    def still_hold(self, trees: Mapping[Key, str], ahead: Sequence[Key]) -> bool:
        """Whether the predicted deliveries are still *ahead*, or have landed with those *trees*."""
        keys = list(trees)
        landed = keys[: max(0, len(keys) - len(ahead))]
        return [*landed, *ahead] == keys and all(
            (pushed := self._pushed.get(key)) and pushed.tree == trees[key] for key in landed
        )


def _remember[K, V](known: dict[K, V], key: K, value: V) -> None:
    known[key] = value
    if len(known) > REMEMBERED_MAX:
        known.pop(next(iter(known)), None)
