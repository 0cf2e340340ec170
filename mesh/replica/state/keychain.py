"""
The keychain: the keys that this node holds, and what it opens with them.

They all come from shares in the log, so a restart, a backup or a repair needs no secret but the
node's key.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from capability.boxes import Encrypted, Opened, Position, decode_encrypted, is_encrypted, open_boxes
from capability.data_body import Data
from capability.entry import Entry
from capability.epochs import Epochs
from capability.errors import FormError
from capability.ids import TRASH, NodeKey, WorknodeId
from capability.key_shares import Share, heir_of
from capability.keys import Signer
from capability.ledger import Ledger
from capability.readers import Path, Readers, paths_of
from capability.tree_keys import LABEL_BYTES, ItemKey, TreeKey
from capability.verifier import data_of
from crdt.classes import define, field
from mesh.core.limits import SKEW_MS_MAX

#: The path of the box that only full readers open. An operation on any item counts there.
FULL_READERS: Final[Path] = (TRASH,)
#: Derived keys that are cached, at 0.5 kB each. A guess.
_CACHED_MAX: Final = 4_096


class HeldKey(NamedTuple):
    """The key of the subtree *scope*, which lies at the end of *path*."""

    scope: WorknodeId
    path: Path
    tree: TreeKey


#: The keys of each epoch, from the best giver's on.
type Held = Mapping[bytes, Sequence[HeldKey]]


@define(eq=False)
class Keychain:
    """The keys that were given to *recipient*. Without one, it has only the keys *lent*."""

    epochs: Epochs
    recipient: Signer | None = None
    #: Keys from outside this log, such as those of the node's former key.
    lent: Sequence[HeldKey] = ()
    #: Whether the mesh is encrypted: a full reader has shared a key.
    is_on: bool = False
    #: It is replaced, and never changed.
    held: Held = field(factory=dict)
    #: Whether `held` may change although no share for this node arrives.
    _is_open: bool = True
    _openers: dict[NodeKey, Signer] = field(factory=dict)
    _opened: dict[Share, tuple[TreeKey, Signer] | None] = field(factory=dict)
    _scope_paths: dict[WorknodeId, Path] = field(factory=dict)
    _trees: dict[tuple[bytes, Path], TreeKey] = field(factory=dict)
    _items: dict[tuple[bytes, bytes], ItemKey | None] = field(factory=dict)

    @classmethod
    def of(cls, ledger: Ledger, recipient: Signer, lent: Sequence[HeldKey] = ()) -> Keychain:
        """Return the keys that *ledger* has for *recipient*."""
        keychain = cls(Epochs(ledger, Readers(ledger), SKEW_MS_MAX), recipient, lent)
        keychain.refresh()
        return keychain

    # -- receiving keys -------------------------------------------------------------------------

    def refresh(self) -> None:
        """Read the authority entries that have arrived."""
        fresh = self.epochs.refresh()
        self.is_on = bool(self.epochs.givings)
        recipients = (share.recipient for giving in fresh for share in giving.keys.shares)
        if not self._is_open and self._openers.keys().isdisjoint(recipients):
            return
        self._is_open = False
        held: dict[bytes, list[HeldKey]] = {}
        for key in (*self._best_given(), *self.lent):
            same = held.setdefault(key.tree.epoch, [])
            if all(it.scope != key.scope for it in same):
                same.append(key)
            else:
                # A revocation may yet change which of several keys counts.
                self._is_open |= key not in same
        if held != self.held:
            self.held = held
            self._trees.clear()
            self._items.clear()

    def _best_given(self) -> Iterator[HeldKey]:
        """Yield the keys for this node and for their heirs; valid entries' first, then by rank."""
        found = []
        openers = [] if self.recipient is None else [self.recipient]
        self._openers = {it.public: it for it in openers}
        for opener in openers:
            for share, giving in self.epochs.shares_to.get(opener.public, ()):
                if (opened := self._open_share(share, opener)) is None:
                    continue
                tree, heir = opened
                found.append(
                    ((not self.epochs.counts(giving), giving.rank, giving.id), share, tree)
                )
                if heir.public not in self._openers:
                    self._openers[heir.public] = heir
                    openers.append(heir)
        for _, share, tree in sorted(found, key=lambda it: it[0]):
            path = self._path_to(share.scope)
            self._is_open |= path is None
            if path is not None and len(path) == len(tree.above):
                yield HeldKey(share.scope, path, tree)

    def _open_share(self, share: Share, opener: Signer) -> tuple[TreeKey, Signer] | None:
        if share not in self._opened:
            tree = share.open(opener, self.epochs.ledger.mesh_id)
            self._opened[share] = None if tree is None else (tree, heir_of(tree))
        return self._opened[share]

    def _path_to(self, scope: WorknodeId) -> Path | None:
        """Return the path that any grant states for *scope*; None until one has arrived."""
        links = self.epochs.ledger.links
        if scope not in self._scope_paths:
            for grant in (links.root, *(act.confers for act in links.acts.values())):
                if grant is not None and scope in grant.scopes:
                    self._scope_paths[scope] = paths_of(grant)[grant.scopes.index(scope)]
                    break
        return self._scope_paths.get(scope)

    def all_keys(self) -> list[HeldKey]:
        return [key for keys in self.held.values() for key in keys]

    # -- deriving keys --------------------------------------------------------------------------

    def tree_key(self, epoch: bytes, path: Path) -> TreeKey | None:
        """Return the key of the subtree at *path*, if this node has it."""
        if (found := self._trees.get((epoch, path))) is not None:
            return found
        keys = self.held.get(epoch, ())
        held = next((it for it in keys if path[: len(it.path)] == it.path), None)
        if held is None or held.path == path:
            return None if held is None else held.tree
        parent = self.tree_key(epoch, path[:-1])
        assert parent is not None, "it is within the same subtree"
        if len(self._trees) >= _CACHED_MAX:
            self._trees.clear()
        found = self._trees[epoch, path] = parent.below(path[-1:])
        return found

    def item_key(self, epoch: bytes, path: Path) -> ItemKey | None:
        """Return the key of the item at *path*, if it is in a subtree of this node or above one."""
        if (tree := self.tree_key(epoch, path)) is not None:
            return tree.item_key
        below = (it.tree for it in self.held.get(epoch, ()) if it.path[: len(path)] == path)
        tree = next(below, None)
        return None if tree is None else tree.key_for(tree.labels[: len(path) * LABEL_BYTES])

    def is_placed(self, key: ItemKey, path: Path) -> bool:
        """Whether *key* is that of the item at *path* or of an ancestor."""
        depth = len(key.labels) // LABEL_BYTES
        return depth <= len(path) and self.item_key(key.epoch, path[:depth]) == key

    def is_for_full_readers(self, key: ItemKey) -> bool:
        return len(key.labels) == LABEL_BYTES and self.is_placed(key, FULL_READERS)

    def covers(self, epoch: bytes, paths: Iterable[Path]) -> bool:
        return all(self.tree_key(epoch, path) is not None for path in paths)

    def current_epoch(self, wall_ms: int) -> bytes | None:
        """Return the best safe epoch whose root key this node has; None if a new one is due."""
        standing = self.epochs.standing(wall_ms)
        safe = (it for it in standing.ranked if it in standing.safe and it not in standing.ahead)
        return next((it for it in safe if self.covers(it, [()])), None)

    def key_for(self, epoch: bytes, labels: bytes) -> ItemKey | None:
        if (epoch, labels) not in self._items:
            if len(self._items) >= _CACHED_MAX:
                self._items.clear()
            self._items[epoch, labels] = _key_among(self.held.get(epoch, ()), labels)
        return self._items[epoch, labels]

    # -- opening --------------------------------------------------------------------------------

    def position_of(self, entry: Entry) -> Position:
        return Position(self.epochs.ledger.mesh_id, entry.header.author, entry.header.seq)

    def open(self, entry: Entry, held: Held | None = None) -> Opened | None:
        """Open an encrypted entry with the keys *held*; None if malformed, or of another epoch."""
        if (body := encrypted_body(entry)) is None:
            return None
        if not (keys := (self.held if held is None else held).get(body.epoch)):
            return None
        key_for = partial(self.key_for, body.epoch) if held is None else partial(_key_among, keys)
        return open_boxes(body, self.position_of(entry), key_for)

    def data_of(self, entry: Entry, held: Held | None = None) -> Data | None:
        """Return what this node reads of a data entry. The rest is padding."""
        if not is_encrypted(entry):
            return data_of(entry)
        opened = self.open(entry, held)
        return None if opened is None else opened.data()

    def epoch_of(self, entry: Entry) -> bytes | None:
        """Return the epoch of a well-formed encrypted entry; None for any other entry."""
        body = encrypted_body(entry)
        return None if body is None else body.epoch

    def opens_otherwise(self, body: Encrypted, held: Held) -> bool:
        """Whether the keys *held* give another key for some box than this node's present ones."""
        old, new = held.get(body.epoch, ()), self.held.get(body.epoch, ())
        return any(_opener(old, box.labels) != _opener(new, box.labels) for box in body.boxes)


def encrypted_body(entry: Entry) -> Encrypted | None:
    """Decode the public part of an entry; None if it is plain or malformed."""
    try:
        return decode_encrypted(entry.body) if is_encrypted(entry) else None
    except FormError:
        return None


def _opener(keys: Iterable[HeldKey], labels: bytes) -> HeldKey | None:
    related = (
        it for it in keys if labels.startswith(it.tree.labels) or it.tree.labels.startswith(labels)
    )
    return next(related, None)


def _key_among(keys: Iterable[HeldKey], labels: bytes) -> ItemKey | None:
    return next(filter(None, (it.tree.key_for(labels) for it in keys)), None)
