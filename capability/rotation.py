"""
Rotation: the recovery key replaces the root keys after one is lost or stolen.

The genesis contains the recovery key's hash, so the key needs no grant and cannot be revoked. Its
*rotation* entry sets a cutoff for the logs of the other root keys, whichever grant their entries
cite. Their earlier entries stay valid, and so do the members that they admitted. A rotation ranks
before everything else and depends only on the recovery key's own log. The first valid rotation
takes effect; none does while that log is forked at its position.

Source: docs/development/formats/log.md, rule 13.
"""

from __future__ import annotations

from collections.abc import Callable

from capability.bodies import Tip
from capability.forks import BranchChoice
from capability.ids import NodeKey
from capability.lane import Lane, LaneKey, Path
from capability.links import AuthorityEntry, Links
from crdt.classes import define, field

__all__ = ["Rotation"]


@define(eq=False)
class Rotation:
    """Tracks whether, and in which entry, the offline recovery key replaced the root keys."""

    links: Links
    act: AuthorityEntry | None = None
    #: Whether the effective rotation changed since the last call of `take_changed`.
    has_changed: bool = False
    _entries: list[AuthorityEntry] = field(factory=list)
    _tips: set[bytes] = field(factory=set)

    def add(self, act: AuthorityEntry) -> None:
        """Index a rotation, whether or not it is valid."""
        if act.rotate is not None:
            self._entries.append(act)
            ends = (tip for row in act.rows.values() for tip in (row.auth, row.data))
            self._tips.update(tip[1] for tip in ends if tip is not None)

    def on_change(self, act: AuthorityEntry) -> None:
        """Recompute which key rotation is in force after an entry's validity has changed."""
        if not act.rotates:
            return
        valid = (entry for entry in self._entries if entry.rotates and entry.counts)
        first = min(valid, key=lambda entry: entry.header.seq, default=None)
        if first is not self.act:
            self.act = first
            self.has_changed = True

    def take_changed(self) -> bool:
        """Return whether the key rotation in force has changed since the last call."""
        has_changed, self.has_changed = self.has_changed, False
        return has_changed

    def is_retired_root(self, author: NodeKey) -> bool:
        """Whether *author* is a root key that a rotation has replaced."""
        return self.act is not None and author in self.links.roots

    def is_tip(self, entry_id: bytes) -> bool:
        """Whether a key rotation names this entry as the last valid one of a replaced key."""
        return entry_id in self._tips

    def tip(self, key: LaneKey) -> Tip | None:
        """Return the last valid entry in a replaced root key's log, or None."""
        return None if self.act is None else self.act.tip(*key)

    def is_beyond(self, key: LaneKey, seq: int) -> bool:
        """Whether entry *seq* of a replaced root key's log is after the last valid one."""
        if not self.is_retired_root(key[0]):
            return False
        tip = self.tip(key)
        return tip is None or seq > tip[0]

    def choice(
        self, key: LaneKey, lane: Lane, fork_seq: int, covers: Callable[[Path], bool]
    ) -> BranchChoice:
        """Resolve a replaced root key's fork to the branch that the rotation names."""
        tip = self.tip(key)
        if tip is None or tip[0] < fork_seq or not lane.holds(*tip):
            return BranchChoice()
        path = lane.path(*tip)
        assert path is not None, "a stored entry has a path"
        return BranchChoice(path, least=path.seq) if covers(path) else BranchChoice()
