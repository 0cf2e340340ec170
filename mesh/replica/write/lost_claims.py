"""Giving back the claims of whose end this node's agents are told."""

from __future__ import annotations

from typing import Final

from capability.entry import LANE_DATA
from capability.ops import OP_RELEASE, Op, Release
from capability.permissions import WRITE
from mesh.core.effects import Effect, Log
from mesh.core.errors import Denied
from mesh.core.inputs import Now
from mesh.replica.write.task_ops import CoursePlanner
from mesh.replica.write.writer import Writer
from mesh.worknode.task_state import Step

#: Of a release and its echo, encoded, at most.
_BYTES: Final = 256


def give_back(writer: Writer, now: Now) -> list[Effect]:
    """
    Release each own claim that does not hold any more, in the session that has made it.

    The group stays open, as after a submit. Nothing is written before the log has gone on since the
    start, by a person's hand or by a peer's entries: a copy of a home must not write by itself.
    """
    held = writer.held
    held.claims.look()
    if not held.claims.over or held.table.last == held.found_n:
        return []
    if writer.bar() or writer.standing.has_forked(LANE_DATA):
        return []
    effects = writer.seal()
    for node, claim in held.claims.take_over():
        effects += _release(writer, node, claim, now)
    return effects


def _release(writer: Writer, node: bytes, claim: Step, now: Now) -> list[Effect]:
    store, session = writer.held.store, claim.session
    draft = Op(OP_RELEASE, 0, node, (), Release(((0, 0),)))
    try:
        authority = writer.standing.covering(
            [draft], session, now, births=store.judging_births(), ahead=1
        )
    except Denied as error:
        fields = (("worknode", node.hex()), ("reason", error.message))
        return [Log("warning", "claim.not_released", fields)]
    effects = writer.open(authority, session, 2, _BYTES, now)
    group = writer.group
    assert group is not None
    writer.put(group, Op(OP_RELEASE, 0, node, (), Release(group.cite([claim.at]))))
    if authority.perms & WRITE:
        planner = CoursePlanner(store, writer.author, session)
        writer.put(group, planner.echo(node, len(group.ops) - 1))
    group.size += _BYTES
    return effects
