"""The `rename` and `leave` operations, which update this node's profile for all members."""

from __future__ import annotations

from contextlib import suppress

from capability.limits import LABEL_BYTES_MAX
from capability.ops import NS_PLAIN, NS_SELF
from capability.values import Value
from mesh.core.errors import Conflict, Denied, Precondition, Unavailable, UsageError
from mesh.core.writes import ReleaseTask, SetRegister
from mesh.features.agents.principals import nodes_of
from mesh.features.agents.registry import agent_writes, local_agent
from mesh.features.cluster.handover import Handover, hand_over
from mesh.features.files.log_publisher import LogPublisher
from mesh.features.files.replication import sole_copies
from mesh.node.node import Node
from mesh.operations.args import LeaveArgs, RenameArgs
from mesh.operations.context import Context
from mesh.worknode.syntax.text import instant_value
from mesh.worknode.system.node_profile import LEFT, NAME, MemberRef, has_left, profile_id


class RenameResult(MemberRef):
    """The result of `mesh rename`: this node's id, and its new and previous names."""

    was: str


class LeaveResult(MemberRef):
    """
    The result of this node leaving the mesh; only a preview if `done` is false.

    `sole_copies` is the number of attached files that no other node is known to have.
    """

    mesh: str
    members: int
    home: str
    sole_copies: int
    done: bool


async def rename(context: Context, args: RenameArgs) -> RenameResult:
    node = context.node
    name = args["name"].strip()
    if not name.isprintable() or not 0 < len(name.encode()) <= LABEL_BYTES_MAX:
        raise UsageError(
            f"{args['name']!r:.80} is not a valid node name", hint="use a short, printable name"
        )
    if any(other.node != node.node_key for other in nodes_of(context, name)):
        raise Conflict(
            f"another member is already named {name!r:.80}", hint="`mesh peers` lists their names"
        )
    previous = node.name
    if name != previous:
        await _set_profile_field(node, NAME, name, title=name)
    return {"node_id": node.node_key.hex(), "name": name, "was": previous}


async def _set_profile_field(node: Node, field: str, value: Value, *, title: str = "") -> None:
    """Set a field of this node's profile, creating the profile if needed."""
    profile = profile_id(node.replica.store, node.node_key)
    writes = agent_writes(node.replica, "", "", node_name=title or node.name, region="")
    if title and not writes:
        writes.append(SetRegister(profile, NS_PLAIN, "title", title))
    await node.submit([*writes, SetRegister(profile, NS_SELF, field, value)])


async def leave(context: Context, args: LeaveArgs) -> LeaveResult:
    node = context.node
    ledger = node.replica.entry_store.ledger
    others = [key for key in ledger.members() if key != node.node_key]
    others = [key for key in others if not has_left(node.replica.store, key)]
    if not args["force"]:
        if not others:
            raise Precondition(
                "this node is the only member, so leaving would end the mesh",
                hint="to leave anyway, use --force",
            )
        if node.node_key in ledger.links.roots:
            raise Precondition(
                "this node should not leave: it founded the mesh, so only its key can revoke the "
                "members it invited",
                hint="give another node full control (`mesh grant NODE --role root`), then leave "
                "with --force",
            )
        if not context.is_running:
            raise Precondition(
                "the node is not running, so its latest writes would not reach other members",
                hint="start it (`mesh up`), or abandon the unsent writes with --force",
            )
    if ledger.pruning is not None and ledger.is_keeper(node.node_key):
        context.warn(
            "this node is the keeper: to prune again, run `mesh recover` on another member"
        )
    result: LeaveResult = {
        "node_id": node.node_key.hex(),
        "name": node.name,
        "mesh": node.replica.name,
        "members": len(others),
        "home": str(node.home.path),
        "sole_copies": len(await sole_copies(node)),
        "done": False,
    }
    if args["yes"]:
        # A node that may no longer write cannot announce its departure, but still leaves.
        with suppress(Denied, Precondition):
            await _release_claims(node)
            await LogPublisher.of(node).step(may_wait=False)
            await _set_profile_field(node, LEFT, instant_value(node.now().wall_ms))
        if not args["force"]:
            left = await hand_over(node, args["timeout"])
            if left["writes"] and not left["files"] and any(node.peers_with_own_log()):
                context.warn("only ephemeral members have this node's latest writes")
            elif not (left["done"] or node.replica.writer.session_grants.revocation_reason()):
                with suppress(Denied, Precondition):
                    await _set_profile_field(node, LEFT, None)
                raise _not_handed_over(left, args["timeout"])
            result["sole_copies"] = 0
        result["done"] = True
    return result


def _not_handed_over(left: Handover, timeout_s: float) -> Unavailable:
    if left["writes"]:
        return Unavailable(
            f"cannot leave the mesh: no member has all of this node's writes after {timeout_s:g} s",
            hint="check with `mesh peers` that a permanent member is connected, or abandon the "
            "unsent writes with --force",
        )
    names = ", ".join(f"{name!r:.80}" for name in left["files"][:3])
    return Unavailable(
        f"cannot leave the mesh: no other permanent member has a copy of {len(left['files'])} "
        f"file(s) yet, such as {names}",
        hint="keep a member with a current version and free file storage online and raise "
        "--timeout, or abandon the files with --force",
    )


async def _release_claims(node: Node) -> None:
    """Release every task that an agent on this node has claimed."""
    await node.settled()
    for task in node.tasks.claimed([node.node_key]):
        replica = node.replica
        claim = replica.store.task_state(task).holder
        if claim is not None and replica.author_of(claim.at) == node.node_key:
            await node.submit([ReleaseTask(task)], session=local_agent(node, claim.session).session)
