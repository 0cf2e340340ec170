"""What encryption asks of a grant that this node issues."""

from __future__ import annotations

from attrs import evolve

from capability.authority import Authority
from capability.bodies import READS_SCOPES
from capability.permissions import READ
from mesh.core.errors import Precondition
from mesh.core.inputs import IssueGrant
from mesh.replica.state.pruned_notes import is_converted
from mesh.worknode.state.store import Store


def as_issued_under(authority: Authority, request: IssueGrant, store: Store) -> IssueGrant:
    """
    Return *request* without READ if it is to be restricted, or *authority* is.

    Raises:
        Precondition: The mesh is not converted, so the grant's holder could receive nothing.
    """
    if authority.is_restricted:
        return evolve(request, perms=request.perms & ~READ)
    if READS_SCOPES not in request.caveats:
        return request
    if not is_converted(store):
        raise Precondition(
            "this mesh is not encrypted, so no member can be restricted to a subtree",
            hint="invite the first such member on the keeper: mesh invite --under ITEM",
        )
    return evolve(request, perms=request.perms & ~READ)
