"""What voters and claimants look up in their replica before a decision; see `MeshLog`."""

from __future__ import annotations

from functools import partial

from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_REGISTER, Op, Register
from capability.succession import read_voters
from crdt.codec import INT_MAX
from mesh.consensus.group import MeshLog
from mesh.consensus.holdings import ExclusiveClaim
from mesh.consensus.messages import ChangeRequest, ClaimRequest, HandoverRequest
from mesh.consensus.registers import check_change
from mesh.replica.replica import Replica
from mesh.replica.rights import is_revoked_from, may_claim, parked_claimant, would_be_valid
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.system.levels import latest_index, level_of
from mesh.worknode.system.voters import nearest_voters, void_holder


def mesh_log(replica: Replica) -> MeshLog:
    return MeshLog(
        partial(_is_over, replica),
        partial(_may_claim, replica),
        partial(_may_hand_over, replica),
        partial(_may_change, replica),
        partial(_decided, replica),
        partial(_is_closed, replica),
        partial(_is_held_elsewhere, replica),
    )


def _is_over(replica: Replica, holding: ExclusiveClaim) -> bool:
    """Whether the replica shows that a task's claim has ended: released, finished or taken over."""
    store = replica.store
    # Only `pruned_keys` shows that a task was pruned. A missing record proves nothing, since the
    # task may not have arrived yet.
    if holding.node in store.pruned_keys:
        return True
    record = store.worknodes.get(holding.node)
    state = store.task_state(holding.node)
    # Attempt numbers continue from those that earlier voters granted.
    bases = [] if record is None else [s.base for s in record.seats if s.lot == holding.lot]
    claim = state.claims.get((holding.holder, bases[0] + holding.index)) if bases else None
    if claim is None:
        # A revocation can void a claim, whose end then never arrives. A person decides instead.
        is_recorded = void_holder(store, holding.node) == holding.holder
        return is_recorded and is_revoked_from(replica, holding.holder, holding.node)
    if claim is state.holder:
        return False
    # A claim on an ended task may follow a reopening that has not arrived here yet.
    return not (state.is_ended and claim.at in state.late)


def _may_claim(replica: Replica, author: NodeKey, request: ClaimRequest) -> bool:
    """Whether *author* may claim the task, and the request names its current or past voters."""
    return _lot_matches(replica, request) and may_claim(replica, author, request.node)


def _is_closed(replica: Replica, task: WorknodeId, wall_ms: int) -> bool:
    """Whether the task has ended or waits for an answer, or a parked entry may say so."""
    store = replica.store
    if not store.exists(task):
        return False
    status = standing_status(history_of(store, task))
    if status in ENDED or store.task_state(task).is_ended:
        return True
    if stops.last_question(stops.standing(store, task, status)) is not None:
        return True
    return parked_claimant(replica, task, wall_ms) is not None


def _is_held_elsewhere(replica: Replica, task: WorknodeId) -> bool:
    holder = replica.store.task_state(task).holder
    return holder is not None and replica.author_of(holder.at) != replica.author


def _lot_matches(replica: Replica, request: ClaimRequest | HandoverRequest) -> bool:
    record = replica.store.worknodes.get(request.node)
    return record is not None and any(seat.lot == request.lot for seat in record.seats)


def _may_hand_over(replica: Replica, request: HandoverRequest) -> bool:
    """Whether a handover is from the task's current or past voters to the configured ones."""
    try:
        read_voters(request.keys)
    except FormError:
        # After a handover to a malformed list of voters, no claim of the task could ever be
        # decided.
        return False
    return (
        _lot_matches(replica, request)
        and nearest_voters(replica.store, request.node)[1] == request.keys
    )


def _may_change(replica: Replica, author: NodeKey, request: ChangeRequest) -> bool:
    """Whether the voters that the request names decide the field, and *author* may write it."""
    try:
        check_change(request)
    except FormError:
        return False
    name = request.name.decode()
    level = level_of(replica.store, request.node, name)
    voters = None if level is None else level.voters
    if voters is None or voters.lot != request.lot:
        return False
    return would_be_valid(
        replica, author, Op(OP_REGISTER, 0, request.node, (), Register(request.ns, name, None))
    )


def _decided(replica: Replica, request: ChangeRequest) -> int:
    """Return the index of the field's last decision, or `INT_MAX` if other voters now decide."""
    store = replica.store
    name = request.name.decode()
    level = level_of(store, request.node, name)
    if level is None or level.voters is None or level.voters.lot != request.lot:
        return INT_MAX
    return latest_index(store, request.node, level, request.ns, name)
