"""The checks that keep a node from swapping in a pruned database that would lose work."""

from __future__ import annotations

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Final

from capability.data_body import parse_op
from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import TRASH, WorknodeId
from capability.ops import OP_MOVE
from capability.pruning import Pruning
from mesh.core.errors import Precondition, Unavailable
from mesh.replica.pruning.choice import is_task
from mesh.replica.pruning.compose import Composed
from mesh.replica.repair.settled import has_diverged
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.status import status_of
from mesh.worknode.state.statehash import leaf
from mesh.worknode.state.task_state import ENDED


class PruningRefused(Precondition):
    """This node keeps its data, because the pruning would lose work."""


def own_log_differs() -> PruningRefused:
    return PruningRefused(
        "the pruning has another version of this node's own log, as after a restore or a copy",
        hint="stop the node, and run `mesh doctor --repair`; if that does not help, add --ticket",
    )


#: The way out when two copies of the keeper have pruned. The two sides' logs cannot be joined.
TWIN_REMEDY: Final = (
    "choose one copy of the keeper; on the other copy and on each member that has its pruning, run "
    "`mesh export > FILE`, then `mesh down`, and never start that home again; on the chosen copy, "
    "run `mesh down`, `mesh doctor --repair --accept-absent`, `mesh up`, and for each of those "
    "members `mesh forget NAME --everywhere`; let them join in new homes, and pass the lines of "
    "the missing tasks to `mesh import`"
)


def twin_pruning() -> PruningRefused:
    return PruningRefused(
        "the pruning does not build on the one that this node has, so two keepers have pruned",
        hint=f"after `mesh recover`, run that again here; otherwise {TWIN_REMEDY}",
    )


def check_floors(replica: Replica, pruning: Pruning) -> None:
    """Refuse a pruning that lowers a floor, or that contradicts this node's own lanes."""
    ledger = replica.entry_store.ledger
    manifest = pruning.manifest
    for key, (seq, _) in manifest.floors.items():
        if ledger.floor(key) > seq:
            raise twin_pruning()
    for number in (LANE_AUTHORITY, LANE_DATA):
        if (tip := manifest.floors.get((replica.author, number))) is None:
            continue
        lane = ledger.lane(replica.author, number)
        if lane is None or lane.lacks(tip[0]):
            if not replica.recovery.is_active:
                raise own_log_differs()
        elif not lane.holds(*tip):
            raise own_log_differs()


def check_own_tips(old: EntryStore, new: EntryStore) -> None:
    """On a restored node, refuse a pruning that shows its own last entries to be on a branch."""
    for key in ((old.author, LANE_AUTHORITY), (old.author, LANE_DATA)):
        lane = old.ledger.lane(*key)
        if lane is None or not 0 < len(lane) < new.ledger.floor(key):
            continue
        if has_diverged(new, old.read(old.table.number[lane.tip[1]])):
            raise own_log_differs()


def check_keys(old: EntryStore, new: EntryStore, wall_ms: int) -> None:
    """Wait for a key rather than exchange what this node reads for what it cannot read yet."""
    if new.locked and new.awaits_key(wall_ms) and len(old.store.origins):
        raise Unavailable("this node has no key for the pruning yet", hint="the node tries again")


def check_open_work(
    old: EntryStore, new: EntryStore, late: AbstractSet[WorknodeId], wall_ms: int
) -> Iterator[None]:
    """
    Refuse a pruning that drops a task which was open at its floors.

    Only a node that has every entry up to the floors can know that. Tasks that were reopened since,
    by the *late* writes or a revocation, do not count.
    """
    pruning = new.ledger.pruning
    assert pruning is not None
    if not reaches_floors(old, pruning):
        return
    subtrees = (*old.readers.of(old.author, wall_ms),)
    is_restricted = old.keychain.is_on and old.store.root not in subtrees
    for node in old.store.unfinished():
        yield
        # It has not seen the end of a task in a subtree that it has lost.
        if is_restricted and not old.store.authorization_origins().is_within(node, subtrees):
            continue
        if node in new.store.origins or not _is_open(old, node):
            continue
        # Restoring an archived ancestor reopens it, too.
        path = [it for it in lineage(old.store, node) if not new.store.exists(it)]
        if any(_has_unsettled_move(old, pruning, it) for it in lineage(old.store, node)[:-1]):
            continue
        if late.isdisjoint(path) and all(_is_settled(old, pruning, it) for it in path):
            raise PruningRefused(
                f"the pruning drops the task {node.hex()[:8]}, which is open on this node",
                hint="export what you need; if the task may go, cancel it and restart the node",
            )


def reaches_floors(old: EntryStore, pruning: Pruning) -> bool:
    """Whether a log has had every entry that the pruning covers."""
    earlier = old.ledger.pruning
    manifest = pruning.manifest
    # A manifest does not list the lanes that earlier prunings dropped.
    is_next = pruning.order.generation == (earlier.order.generation if earlier else 0) + 1
    if old.is_behind or not is_next:
        return False
    for key, tip in {**manifest.floors, **manifest.departed}.items():
        lane = old.ledger.lane(*key)
        if lane is None or not lane.holds(*tip):
            return False
    return True


def _is_open(old: EntryStore, node: WorknodeId) -> bool:
    store = old.store
    if not is_task(store, node) or store.tree.is_ancestor(TRASH, node):
        return False
    return status_of(store.worknodes[node], store.task_state(node)) not in ENDED


def _is_settled(old: EntryStore, pruning: Pruning, node: WorknodeId) -> bool:
    """Whether all entries that name an item are plainly valid, and none is beyond the floors."""
    return not any(_unsettled_entries(old, pruning, node))


def _has_unsettled_move(old: EntryStore, pruning: Pruning, node: WorknodeId) -> bool:
    """Whether an item, which may itself stay, could have been in the archive at the floors."""
    bodies = filter(None, map(old.data_at, _unsettled_entries(old, pruning, node)))
    operations = (parse_op(data, index) for data in bodies for index in range(len(data.ops)))
    return any(op is not None and op.code == OP_MOVE and op.node == node for op in operations)


def _unsettled_entries(old: EntryStore, pruning: Pruning, node: WorknodeId) -> Iterator[int]:
    table = old.table
    manifest = pruning.manifest
    for n in old.touching(node):
        key = table.authors[n], LANE_DATA
        last, _ = manifest.floors.get(key) or manifest.departed.get(key) or (0, b"")
        if not table.should_apply(n) or n in table.adopted or table.seqs[n] > last:
            yield n


def check_choice_stands(old: EntryStore, composed: Composed) -> None:
    """On the keeper, give up if a fork, revocation or adoption has changed what it chose by."""
    for key, (floor, _) in composed.choice.floors.tips.items():
        lane = old.ledger.lane(*key)
        if lane is not None and lane.fork_seq is not None and lane.fork_seq <= floor:
            raise Unavailable(
                f"the log of {key[0].hex()[:8]} forked during the pruning, so nothing was removed",
                hint="try again",
            )
    if old.reversals != composed.choice.floors.reversals:
        raise Unavailable(
            "some writes became invalid or were adopted during the pruning, so nothing was removed",
            hint="try again",
        )


def _parked(entry_store: EntryStore) -> set[bytes]:
    return {entry_store.table.ids[n] for n in entry_store.table.parked}


def check_kept_item(old: EntryStore, new: EntryStore, composed: Composed, node: WorknodeId) -> None:
    """On the keeper, refuse a pruning that changes an item which it is meant to keep."""
    if node in composed.choice.items:
        return
    if node in composed.erased:
        # A redacted word may be a status, such as "cancelled".
        is_same = _is_open(old, node) == _is_open(new, node)
        hint = "a redacted text is part of its state; stop hiding it with `mesh redact --undo`"
    else:
        is_same = leaf(old.store, node) == leaf(new.store, node)
        hint = "try again, and report it if it happens again"
    if is_same:
        return
    check_choice_stands(old, composed)
    # A late write may have to wait for a stub.
    if max(old.touching(node), default=0) <= composed.choice.floors.last:
        if _parked(old) != _parked(new):
            raise Unavailable(
                "some entries are ahead of this node's clock, so nothing was removed",
                hint="check the clocks, and try again",
            )
        raise PruningRefused(
            f"the pruning would change the item {node.hex()[:8]}, which is meant to stay",
            hint=f"nothing was removed; {hint}",
        )
