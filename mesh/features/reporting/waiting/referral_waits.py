"""Why a ready task waits for a full reader's yes, here or on another machine."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from mesh.core.waits import Wait, new_wait
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.publishers import publishers
from mesh.features.splits.when_apart import member_name
from mesh.features.tasks.claiming.referrals import (
    LACKS_READER,
    LINK_HINT,
    UNLINKED,
    WITHOUT_COPIES,
    Decisions,
    awaits_copies,
    needs_referral,
    referral_obstacle,
    refusal_obstacle,
)
from mesh.operations.context import Context
from mesh.replica.rights import may_read

CODE: Final = "full_reader"
_ASK: Final = "a member that reads everything sees more: mesh why TASK"


def referral_wait(context: Context, task: WorknodeId) -> Wait | None:
    node = context.node
    if awaits_copies(node, task):
        return new_wait(CODE, f"it {WITHOUT_COPIES.why}", LINK_HINT, needs_person=False)
    if needs_referral(context, node.node_key, task) or referral_obstacle(context, task):
        return _own_wait(context, task)
    for member in publishers(node, LACKS_READER):
        is_reader = may_read(node.replica, member, task, node.now().wall_ms)
        is_up = not is_unresponsive(context, member)
        if is_reader and is_up and needs_referral(context, member, task):
            why = (
                f"to start on {member_name(context, member)}, it needs a yes from a full reader, "
                "and that machine has no link to one"
            )
            return new_wait(CODE, why, LINK_HINT, needs_person=False)
    return None


def _own_wait(context: Context, task: WorknodeId) -> Wait:
    decisions = context.services.get(Decisions)
    if not decisions.readers(context.node):
        return new_wait(CODE, f"it {UNLINKED.why}", LINK_HINT, needs_person=False)
    why = "needs a yes from a full reader, for a limit or task outside this machine's subtree"
    if refusal := decisions.refusal(context.node, task):
        why = refusal_obstacle(refusal.verdict).why
    return new_wait(CODE, f"it {why}", _ASK, needs_person=False)
