"""
Sharing: a full reader begins epochs, and gives each member the keys that it lacks.

There is no protocol. Each full reader computes the same shares from the log, so they take turns,
and a duplicate does no harm.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import batched
from typing import Final

from capability.epochs import Standing
from capability.errors import CapabilityError
from capability.ids import NodeKey, WorknodeId, digest, domain_of
from capability.key_shares import Keys, Share, heir_of
from capability.keys import Signer
from capability.limits import LABELS_MAX, SHARES_MAX
from capability.readers import Path
from capability.tree_keys import TreeKey
from crdt.classes import define, field, frozen
from crdt.codec import encode
from mesh.core.inputs import Now
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.transient import permanent_members
from mesh.replica.write.genesis import META_RECOVERY_KEY

#: How long a node waits for each full reader that ranks before it, and for how many at most.
_TURN_MS: Final = 1_000
_TURNS_MAX: Final = 10


@frozen
class Duty:
    """The *shares* that members lack of the epoch *current*, or of earlier ones."""

    current: bytes
    shares: Sequence[Share]


@define(eq=False)
class Sharing:
    """Finds what this node should give, and when. The writer signs it."""

    entry_store: EntryStore
    signer: Signer
    #: When it is this node's turn, in monotonic ms.
    due_ms: int | None = None
    #: The authors of shares that are not what their key gives, and how many were taken.
    wrong_givers: dict[NodeKey, None] = field(factory=dict)
    _taken: int = 0
    _expected: dict[tuple[bytes, WorknodeId, NodeKey], Share | None] = field(factory=dict)
    _heirs: dict[tuple[bytes, WorknodeId], NodeKey] = field(factory=dict)
    #: The last result of `missing`, and the standing and keys that it is for.
    _missing: tuple[object, object, Duty | None] = (None, None, None)

    def due(self, linked: Collection[NodeKey], now: Now) -> Duty | None:
        """Return what to give now: at once to a *linked* member, and otherwise in turn."""
        keychain = self.entry_store.keychain
        is_stale = keychain.current_epoch(now.wall_ms) is None and self.may_begin(now)
        duty = None if is_stale else self.missing(now)
        if duty is None and not is_stale:
            self.due_ms = None
            return None
        if self.due_ms is None:
            self.due_ms = now.mono_ms + _TURN_MS * self._turn(now)
        # The log of an author of keys stays for ever, so an ephemeral machine leaves it to others.
        is_near = duty is not None and any(it.recipient in linked for it in duty.shares)
        if now.mono_ms < self.due_ms and not (is_near and self._is_permanent(self.signer.public)):
            return None
        self.due_ms = None
        return duty or self.new_epoch(now)

    def take_wrong_givers(self) -> list[NodeKey]:
        """Return those that were found since the last call."""
        fresh = [*self.wrong_givers][self._taken :]
        self._taken += len(fresh)
        return fresh

    def _is_permanent(self, member: NodeKey) -> bool:
        return member in permanent_members(self.entry_store)

    def _turn(self, now: Now) -> int:
        readers = self.entry_store.readers
        full = (it for it in readers.all(now.wall_ms) if readers.reads_all(it, now.wall_ms))
        own = self.signer.public
        if not self._is_permanent(own):
            return 2 * _TURNS_MAX
        return min(1 + sum(it < own and self._is_permanent(it) for it in full), _TURNS_MAX)

    # -- epochs ---------------------------------------------------------------------------------

    def may_begin(self, now: Now) -> bool:
        """Whether this node is a full reader with a key. A newcomer waits for the one in use."""
        is_full = self.entry_store.readers.reads_all(self.signer.public, now.wall_ms)
        return is_full and bool(self.entry_store.keychain.held)

    def must_begin(self, now: Now) -> bool:
        """Whether a revoked member would read what this full reader writes with its keys."""
        keychain = self.entry_store.keychain
        standing = keychain.epochs.standing(now.wall_ms)
        usable = (keychain.covers(it, [()]) for it in standing.uncut if it not in standing.ahead)
        return not any(usable) and self.may_begin(now)

    def new_epoch(self, now: Now) -> Duty:
        """Return this node's own share of a new epoch. The others then count as missing."""
        entry_store = self.entry_store
        mesh_id = entry_store.ledger.mesh_id
        # The engine has no randomness. Only this node can make the signature, which stays here.
        seed = domain_of("epoch-secret") + encode((mesh_id, entry_store.clock.tick(now.wall_ms)))
        root = TreeKey.of_root(digest(domain_of("epoch-secret"), self.signer.sign(seed)), mesh_id)
        return Duty(
            root.epoch, [Share.of(root, entry_store.store.root, self.signer.public, mesh_id)]
        )

    def bodies(self, duty: Duty, now: Now) -> Iterator[bytes]:
        seen = self.entry_store.keychain.epochs.seen(now.wall_ms)
        for shares in batched(duty.shares, SHARES_MAX, strict=False):
            yield Keys.of(duty.current, seen, shares).encode()

    # -- shares ---------------------------------------------------------------------------------

    def missing(self, now: Now) -> Duty | None:
        """Return the shares that are missing and that this node can give. Cost: usually O(1)."""
        keychain = self.entry_store.keychain
        standing = keychain.epochs.standing(now.wall_ms)
        if self._missing[0] is not standing or self._missing[1] is not keychain.held:
            self._missing = standing, keychain.held, self._find_missing(standing, now)
        return self._missing[2]

    def _find_missing(self, standing: Standing, now: Now) -> Duty | None:
        current = self.entry_store.keychain.current_epoch(now.wall_ms)
        if current is None or not self.may_begin(now):
            return None
        # A right whose expiry has caused the epoch must not get it, even by a slower clock.
        at_ms = max(now.wall_ms, standing.begun_ms[current])
        readers = dict(self.entry_store.readers.all(at_ms))
        if (recovery := self._recovery_key()) is not None:
            readers[recovery] = {self.entry_store.store.root: ()}
        subtrees = {scope: path for it in readers.values() for scope, path in it.items()}
        subtrees = {scope: path for scope, path in subtrees.items() if len(path) <= LABELS_MAX}
        shares = [
            it for pair in subtrees.items() for it in self._for_heir(standing, current, *pair)
        ]
        for member, own in readers.items():
            for scope in own.keys() & subtrees.keys():
                share = self._share(current, scope, subtrees[scope], member)
                if share is not None and not self._is_given(share):
                    shares.append(share)
        return Duty(current, shares) if shares else None

    def _recovery_key(self) -> NodeKey | None:
        """Return the public recovery key, if the founder's home or the log has it."""
        ledger = self.entry_store.ledger
        known = (
            NodeKey(self.entry_store.reader.meta(META_RECOVERY_KEY) or b""),
            *self.entry_store.keychain.epochs.shares_to,
            *(author for author, _ in ledger.lanes()),
        )
        return next(
            (it for it in known if ledger.links.is_root(it) and it not in ledger.links.roots), None
        )

    def _for_heir(
        self, standing: Standing, current: bytes, scope: WorknodeId, path: Path
    ) -> Iterator[Share]:
        """Yield the shares with which the current key of a subtree leads to all its others."""
        keychain = self.entry_store.keychain
        heir = self._heir(current, scope, path)
        reached: set[bytes] = set()
        for epoch in (current, *standing.ranked):
            if epoch in reached or epoch in standing.ahead or not keychain.covers(epoch, [()]):
                continue
            if epoch != current and (share := self._share(epoch, scope, path, heir)):
                yield share
            reached.add(epoch)
            queue = [epoch]
            for at in queue:
                for given, _ in keychain.epochs.shares_to.get(self._heir(at, scope, path), ()):
                    right = self._share(given.epoch, scope, path, given.recipient)
                    if given == right and given.epoch not in reached:
                        reached.add(given.epoch)
                        queue.append(given.epoch)

    def _heir(self, epoch: bytes, scope: WorknodeId, path: Path) -> NodeKey:
        if (epoch, scope) not in self._heirs:
            tree = self.entry_store.keychain.tree_key(epoch, path)
            assert tree is not None
            self._heirs[epoch, scope] = heir_of(tree).public
        return self._heirs[epoch, scope]

    def _share(self, epoch: bytes, scope: WorknodeId, path: Path, to: NodeKey) -> Share | None:
        """Return the right share; None without the epoch's key, or if *to* is no public key."""
        keychain = self.entry_store.keychain
        if (epoch, scope, to) not in self._expected and keychain.covers(epoch, [()]):
            tree = keychain.tree_key(epoch, path)
            assert tree is not None
            self._expected[epoch, scope, to] = None
            with suppress(CapabilityError):
                mesh_id = self.entry_store.ledger.mesh_id
                self._expected[epoch, scope, to] = Share.of(tree, scope, to, mesh_id)
        return self._expected.get((epoch, scope, to))

    def _is_given(self, share: Share) -> bool:
        epochs = self.entry_store.keychain.epochs
        is_given = False
        for given, giving in epochs.shares_to.get(share.recipient, ()):
            if given == share:
                is_given = is_given or epochs.counts(giving)
            elif (given.epoch, given.scope) == (share.epoch, share.scope):
                self.wrong_givers[giving.header.author] = None
        return is_given
