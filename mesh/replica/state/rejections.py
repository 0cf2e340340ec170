"""
Readable explanations of why an entry or an operation was rejected.

The internal reasons are keys of `refused` in `mesh status --json`, so they cannot be reworded.
Messages for people use the explanations here instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from capability.verdict import Reason

_EXPLANATIONS: Final[Mapping[str, str]] = {
    Reason.NOT_HELD: "this node has not received the log entry",
    Reason.NO_SUCH_GRANT: "the cited grant is not known on this node",
    Reason.LINK_MISSING: "a grant in the delegation chain is missing",
    Reason.NOT_A_ROOT: "no grant is cited, and the author is not a root key of the mesh",
    Reason.NEEDS_QUORUM: "signatures from several root keys are required",
    Reason.NOT_THE_AUDIENCE: "the cited grant was issued to another key",
    Reason.GRANT_VOID: "the cited grant is invalid",
    Reason.BASE_PINS: "the revocation uses a feature that this version does not support",
    Reason.LANE_ENDED: "the author's log was closed after too many invalid entries",
    Reason.NO_DELEGATE: "the issuer has no permission to delegate",
    Reason.WIDER_PERMS: "the grant has permissions that its issuer lacks",
    Reason.WIDER_SCOPE: "the grant covers items outside its issuer's scope",
    Reason.WIDER_TIME: "the grant's validity period exceeds its issuer's",
    Reason.WIDER_DEPTH: "the grant allows more levels of delegation than its issuer may pass on",
    Reason.TOO_DEEP: "the delegation chain is too long",
    Reason.SESSION_NOT_SELF: "a session grant must be issued to the issuer's own key",
    Reason.SESSION_UNNAMED: "a session grant must name its session",
    Reason.CAVEAT_GLOBS: "the grant restricts file paths, which this version cannot check",
    Reason.CAVEAT_PHASES: "the grant restricts phases, which this version cannot check",
    Reason.CAVEAT_COMPLEXITY: "the grant restricts complexity, which this version cannot check",
    Reason.CAVEAT_OPS: "the grant does not allow this type of operation",
    Reason.CAVEAT_FIELDS: "the grant does not allow writing this field",
    Reason.CAVEAT_SEQ: "the grant's limit on log entries is exceeded",
    Reason.CAVEAT_DEPTH: "the grant's limit on the length of the delegation chain is exceeded",
    Reason.CAVEAT_SESSION: "the grant is restricted to another session",
    Reason.CAVEAT_CHILD_PERMS: "the issuer may not delegate these permissions",
    Reason.CAVEAT_GRANTS: "the ticket or grant has been used the maximum number of times",
    Reason.CAVEAT_ISSUE_BEFORE: "the ticket or grant was used after its deadline",
    Reason.CAVEAT_RUNS: "the role runner writes only what a task's run stores",
    Reason.CAVEAT_UNKNOWN: "the grant has a restriction that this version does not know",
    # The reasons of `mesh.replica.state.authorize`.
    "the Worknode's birth key does not name the author": (
        "this write is allowed only on items that its author owns"
    ),
    "a key that is not the author's own needs WRITE on the parent": (
        "creating a task of a map, an imported item or another item with a key requires "
        "permission to write to its parent"
    ),
    "the root Worknode does not move": "the root item cannot be moved or archived",
    "a strict operation is stamped at sealing": (
        "this type of operation cannot have an earlier timestamp than its log entry"
    ),
    "inert in this version": "this version does not apply this type of operation",
}


def describe_rejection(reason: str) -> str:
    """Explain why an entry or operation was rejected; a clear *reason* is returned as it is."""
    return _EXPLANATIONS.get(reason, str(reason))
