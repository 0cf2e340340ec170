"""
Shares of a hard budget, for machines that are apart.

Each node publishes the subtrees of its workers. Whenever it hears from another machine that has a
worker, it notes what is left of the budget. Once that machine is silent, an equal share of that
amount is set aside for it. Both sides do so, and therefore stop at the limit together. The notes
are kept in a file, since a restart would otherwise divide what is left again.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.replica.rights import may_read
from mesh.replica.transient import forgotten, is_ephemeral, lasting_members
from mesh.storage.replacing import replace_file
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.system.node_profile import published_workers

#: A machine is apart after this many periods of silence, which leaves half a period to stop runs.
APART_BEATS: Final = 1.5
_APART_S_MIN: Final = 2.0
#: An older note only sets more aside, so the file is written this seldom while nobody is apart.
_SAVE_MS: Final = 60_000
_FILE: Final = "budget-shares.json"


class Share(NamedTuple):
    """What is set aside for *member*, by unit, since the wall time of the last contact."""

    member: NodeKey
    since_ms: int
    amounts: Mapping[str, int]


class _Contact(NamedTuple):
    at_ms: int
    #: The number of machines that had a worker.
    machines: int
    left: Mapping[str, int]


def workers_of(node: Node, member: NodeKey) -> dict[str, WorknodeId]:
    return published_workers(node.replica.store, member)


def silence_s_max(node: Node, member: NodeKey) -> float:
    beat = node.beats.last_beat(member)
    return max(_APART_S_MIN, APART_BEATS * (beat.beat_ms if beat else node.beats.beat_ms) / 1_000)


def is_near(node: Node, member: NodeKey) -> bool:
    silent_s = node.beats.last_heard_s(member, node.now())
    return silent_s is not None and silent_s <= silence_s_max(node, member)


@define(eq=False)
class BudgetShares:
    """One node's notes, by budget and machine."""

    node: Node
    _contacts: dict[str, _Contact] = field(factory=dict)
    #: The sign of life and the limits for which each note was made.
    _noted: dict[str, object] = field(factory=dict)
    _unsaved: set[str] = field(factory=set)
    _saved_ms: int | None = None
    #: The subtrees of each lasting member's workers, and the length of the log when it was read.
    _workers: dict[NodeKey, set[WorknodeId]] = field(factory=dict)
    _read_at: tuple[bytes, int] | None = None
    #: Whether this member may not write a profile, so that nobody sets anything aside for it.
    is_unpublished: bool = False

    @classmethod
    def of(cls, node: Node) -> BudgetShares:
        return node.services.get(cls, lambda: cls(node, _load(node)))

    def _members(self) -> dict[NodeKey, set[WorknodeId]]:
        replica = self.node.replica
        if self._read_at != replica.log_version:
            members = lasting_members(replica.entry_store)
            self._read_at = replica.log_version
            self._workers = {key: {*workers_of(self.node, key).values()} for key in members}
        return self._workers

    def is_anybody_apart(self) -> bool:
        """Whether any budget may have a share set aside, or leave this member none."""
        node = self.node
        others = (key for key, scopes in self._members().items() if scopes and key != node.node_key)
        return self.is_cut_off() or not all(is_near(node, member) for member in others)

    def is_cut_off(self) -> bool:
        """Whether this member can have no share, and hears no other lasting one."""
        node = self.node
        return (self.is_unpublished or is_ephemeral(node.replica, node.node_key)) and not any(
            is_near(node, member) for member in self._members() if member != node.node_key
        )

    def out_of_reach(
        self,
        subtree: WorknodeId,
        limits: Mapping[str, int],
        used: Mapping[str, int],
        since_ms: int,
        freed_since: Callable[[int], Mapping[str, int]],
    ) -> tuple[Share, ...]:
        """
        Update the notes on a budget, and return the shares of the machines that are apart.

        Its period began at *since_ms*. *freed_since* returns what has left the period since a time,
        which both sides would otherwise spend.
        """
        store = self.node.replica.store
        is_restricted = store.author in store.scopes.restricted
        if is_restricted and not may_read(
            self.node.replica, store.author, subtree, self.node.now().wall_ms
        ):
            # The full reader that this node asks sets the shares aside.
            return ()
        marks = forgotten(self.node.replica)
        above = lineage(store, subtree)
        holders = [
            member
            for member, scopes in self._members().items()
            if any(
                it in above or (store.exists(it) and subtree in lineage(store, it)) for it in scopes
            )
        ]
        left = {unit: limit - used[unit] for unit, limit in limits.items()}
        present = _Contact(self.node.now().wall_ms, len(holders), left)
        notes = {key: self._note(subtree, key, present, limits) for key in holders}
        apart = sorted((note.at_ms, key, note) for key, note in notes.items() if note)
        shares: list[Share] = []
        # A machine that left later shares what the earlier ones had left behind.
        for earlier, (at_ms, member, note) in enumerate(apart):
            if at_ms > max(since_ms, marks.get(member, 0)):
                machines = max(note.machines, len(holders)) - earlier
                freed = freed_since(at_ms)
                amounts = {}
                for unit in limits:
                    room = note.left[unit] + freed[unit] - sum(it.amounts[unit] for it in shares)
                    amounts[unit] = max(0, -(-room // machines))
                shares.append(Share(member, at_ms, amounts))
        return tuple(shares)

    def _note(
        self, subtree: WorknodeId, member: NodeKey, present: _Contact, limits: Mapping[str, int]
    ) -> _Contact | None:
        """Return the last contact with *member* if that is apart."""
        node = self.node
        key = f"{subtree.hex()} {member.hex()}"
        if member == node.node_key:
            return None
        is_heard = is_near(node, member)
        before = self._contacts.get(key)
        note = before or present
        if is_heard and self._noted.get(key) != (
            sign := (node.beats.heard[member].heard_ms, limits)
        ):
            note = present
            self._noted[key] = sign
        note = self._contacts[key] = note._replace(left={**present.left, **note.left})
        if note != before:
            self._unsaved.add(key)
        is_due = self._saved_ms is None or node.now().mono_ms >= self._saved_ms + _SAVE_MS
        has_grown = before is None or any(note.left.get(u, 0) > n for u, n in before.left.items())
        if key in self._unsaved and (is_due or has_grown or not is_heard):
            self._save()
        return None if is_heard else note

    def _save(self) -> None:
        self._unsaved, self._saved_ms = set(), self.node.now().mono_ms
        path = self.node.home.path / _FILE
        with suppress(OSError):
            replace_file(path, json.dumps(self._contacts))


def _load(node: Node) -> dict[str, _Contact]:
    with suppress(OSError, ValueError, TypeError, AttributeError):
        stored = json.loads((node.home.path / _FILE).read_bytes())
        return {
            key: _Contact(int(at_ms), int(machines), {unit: int(n) for unit, n in left.items()})
            for key, (at_ms, machines, left) in stored.items()
        }
    return {}
