"""The `recover` operation: take over a mesh whose founder's key is lost or stolen."""

from __future__ import annotations

from capability.ids import NodeKey
from mesh.core.errors import MeshError, Precondition, Unavailable
from mesh.core.inputs import TakeIn
from mesh.features.access.recovery_code import (
    FounderLegacy,
    Signing,
    founder_legacy,
    recovery_signer,
    require_unforked,
)
from mesh.features.access.removal import StayingMember, reach_of, staying_members
from mesh.features.access.revocation import Impact, impact_of, parse_since
from mesh.features.cluster.handlers import status_of
from mesh.features.pruning.keeper import renew_order
from mesh.operations.args import RecoverArgs
from mesh.operations.context import Context
from mesh.replica.authority.rotate import plan_takeover, sign_takeover
from mesh.replica.replica import Replica
from mesh.worknode.syntax.text import iso
from mesh.worknode.system.node_profile import MemberRef


class RecoverResult(Impact, FounderLegacy):
    """
    The result of taking control of a mesh after its creator's key was lost or stolen.

    This uses a secret recovery code. It is only a preview if `done` is false. `out` lists the nodes
    that lose grants, and `staying` those of them, or of their invitees, that keep other grants.
    """

    name: str
    mesh: str
    since: str | None
    out: list[MemberRef]
    staying: list[StayingMember]
    done: bool


async def recover(context: Context, args: RecoverArgs) -> RecoverResult:
    async with context.services.get(Signing).lock:
        return await _recover(context, args)


async def _recover(context: Context, args: RecoverArgs) -> RecoverResult:
    node = context.node
    await node.settled()
    signer = recovery_signer(node.replica, args["code"] or "")
    replica = node.replica
    now = node.now()
    if replica.writer.blocked:
        raise Precondition(
            f"cannot recover the mesh from a node that may not write: {replica.writer.blocked}",
            hint="run mesh doctor",
        )
    if replica.entry_store.ledger.is_retired_root(replica.author):
        raise Precondition(
            "this node's key was revoked by an earlier `mesh recover`",
            hint="run `mesh recover` on another member",
        )
    require_unforked(replica, signer)
    if not args["alone"] and not _is_connected_to_others(context):
        raise Precondition(
            "no other member is connected, so another member may already have used the recovery "
            "code to take control of the mesh",
            hint="start another member (`mesh up`), or use --alone if nobody else is recovering",
        )
    if not args["alone"]:
        _require_followed(context)
    since_ms = parse_since(args["since"], now.wall_ms)
    plan = plan_takeover(replica.entry_store, signer.public, replica.author, since_ms)
    if not plan.out and _has_recovered_with(replica, signer.public):
        raise Precondition(
            "this node already has full control of the mesh, so there is nothing to recover",
            hint="list the members: mesh peers",
        )
    label = context.labels()
    result: RecoverResult = {
        "name": node.name,
        "mesh": replica.name,
        "since": None if since_ms is None else iso(since_ms),
        "out": [{"node_id": key.hex(), "name": label(key)} for key in plan.out],
        "staying": [],
        **founder_legacy(context, plan.grants),
        **await impact_of(context, plan.lost),
        "done": False,
    }
    affected = {*plan.out, *reach_of(node, plan.grants).invitees} - {node.node_key}
    if args["yes"] and not args["dry_run"]:
        entries = sign_takeover(
            replica, signer, plan, since_ms=since_ms, reason=args["reason"], now=now
        )
        await node.request(lambda number: TakeIn(number, entries))
        result["done"] = True
        await _renew_pruning(context)
    result["staying"] = staying_members(context, affected, plan.grants)
    return result


def _require_followed(context: Context) -> None:
    """After the takeover, this node could no longer follow the former keeper's order."""
    attempt = context.node.prunings.attempt()
    if attempt is not None and attempt.error is None:
        raise Unavailable(
            "this node is still following a pruning that a peer has",
            hint="try again in a moment; if a thief signed that pruning, use --alone",
        )


async def _renew_pruning(context: Context) -> None:
    try:
        await renew_order(context.node)
    except MeshError as error:
        context.warn(
            "new members cannot join until this node has signed the last pruning again, which it "
            f"retries while it runs: {error.message}"
        )


def _is_connected_to_others(context: Context) -> bool:
    """
    Whether this node could have learned of a rival takeover with the mesh's recovery code.

    That secret code replaces the creator's lost key, and must not be used on two nodes
    concurrently. True if a member other than the creator is connected, or if there is no such
    member and so no possible rival.
    """
    ledger = context.node.replica.entry_store.ledger
    others = set(ledger.members()) - ledger.links.roots - {context.node.node_key}
    peers = status_of(context)["peers"]
    connected = {bytes.fromhex(peer["node_id"]) for peer in peers if peer["state"] == "connected"}
    return not others or bool(others & connected)


def _has_recovered_with(replica: Replica, key: NodeKey) -> bool:
    """Whether this node took control of the mesh with the recovery key *key*, and still has it."""
    ledger = replica.entry_store.ledger
    granted = (act for act in ledger.grants_held(replica.author) if act.header.author == key)
    return any(act.counts and not ledger.cuts_of(act.id) for act in granted)
