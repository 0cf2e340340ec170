"""What is asked of this node's authority: each request has its own module, and one reply."""

from __future__ import annotations

from capability.entry import decode_entry
from capability.lane import Place
from mesh.core.effects import Effect, Reply
from mesh.core.errors import LocalError, Precondition
from mesh.core.inputs import Adopt, IssueGrant, Now, Revoke, TakeIn
from mesh.replica.authority.adopt import adopt
from mesh.replica.authority.revoke import revoke
from mesh.replica.replica import Replica


def issue(
    replica: Replica, request: IssueGrant | Revoke | Adopt | TakeIn, now: Now
) -> list[Effect]:
    """Do what is asked of this node's authority; the reply has the ids of what was made."""
    made: object = None
    try:
        match request:
            case IssueGrant():
                effects, made = replica.issue_grant(request, now)
            case Revoke():
                effects, made = revoke(replica.writer, request, now)
            case Adopt():
                effects, made = adopt(replica.writer, request, now)
            case TakeIn():
                effects = _take_in(replica, request, now)
    except LocalError as error:
        return [Reply(request.request, error=error)]
    return [*effects, *replica.finish(), Reply(request.request, made)]


def _take_in(replica: Replica, request: TakeIn, now: Now) -> list[Effect]:
    """
    Hold entries that another key has signed here, and have them pushed as own ones are.

    Raises:
        Precondition: They do not go on with what is held; nothing changed.
    """
    first = decode_entry(request.entries[0])
    # Beside what is held it would fork that key's log, and nothing of either would count.
    if replica.held.ledger.continues(first.header, first.id) is not Place.NEXT:
        raise Precondition(
            "another node has already made this change", hint="see who leads now: mesh status"
        )
    outcome, effects, offence = replica.receive(request.entries, now)
    assert not offence, "what was signed here is well signed"
    replica.writer.fresh += outcome.held
    return effects
