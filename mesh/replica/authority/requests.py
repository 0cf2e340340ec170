"""Dispatch of authority requests to their modules. Each request gets one reply."""

from __future__ import annotations

from capability.entry import LANE_AUTHORITY, decode_entry
from capability.lane import Placement
from mesh.core.effects import Effect, Reply
from mesh.core.errors import Denied, LocalError, Precondition
from mesh.core.inputs import Adopt, BeginEpoch, IssueGrant, Now, Revoke, TakeIn
from mesh.replica.authority.adopt import adopt
from mesh.replica.authority.revoke import revoke
from mesh.replica.replica import Replica


def issue(
    replica: Replica, request: IssueGrant | Revoke | Adopt | TakeIn | BeginEpoch, now: Now
) -> list[Effect]:
    """Carry out an authority request. The last effect replies with an error or the new ids."""
    result: object = None
    try:
        match request:
            case IssueGrant():
                effects, result = replica.issue_grant(request, now)
            case Revoke():
                effects, result = revoke(replica.writer, request, now)
            case Adopt():
                effects, result = adopt(replica.writer, request, now)
            case TakeIn():
                effects = _store_signed(replica, request, now)
            case BeginEpoch():
                effects = _begin_epoch(replica, now)
    except LocalError as error:
        return [Reply(request.request, error=error)]
    writer = replica.writer
    if replica.entry_store.keychain.is_on and writer.may_share(now):
        # In the same commit, so that no member learns of the change without its keys.
        effects += writer.rotate_if_exposed(now) + writer.give(writer.sharing.missing(now), now)
    return [*effects, *replica.finish(), Reply(request.request, result)]


def _begin_epoch(replica: Replica, now: Now) -> list[Effect]:
    writer = replica.writer
    writer.may_write(LANE_AUTHORITY)
    if replica.entry_store.keychain.current_epoch(now.wall_ms) is not None:
        return []
    if not writer.may_share(now):
        raise Denied("only a member that reads everything may encrypt the mesh")
    return writer.give(writer.sharing.new_epoch(now), now)


def _store_signed(replica: Replica, request: TakeIn, now: Now) -> list[Effect]:
    """
    Store and broadcast the entries that the recovery key signed here for a takeover.

    Raises:
        Precondition: They do not continue that key's stored lane. Nothing was changed.
    """
    first = decode_entry(request.entries[0])
    # A conflicting entry would fork that key's log and invalidate both branches.
    if replica.entry_store.ledger.continues(first.header, first.id) is not Placement.NEXT:
        raise Precondition(
            "another node has already used this recovery code to take over the mesh",
            hint="see which node controls the mesh now: mesh status",
        )
    outcome, effects, offence = replica.receive(request.entries, now)
    assert not offence, "locally signed entries have valid signatures"
    replica.writer.fresh += outcome.stored
    return effects
