"""The `approve` operation: admit a node on the local network after comparing a pairing code."""

from __future__ import annotations

from typing import Final, NotRequired, TypedDict

from mesh.core.errors import Conflict, Denied, NotFound, Precondition
from mesh.features.cluster.handlers import invite, invited_subtree
from mesh.features.cluster.restriction import restricts
from mesh.node.pairing import PairingOffer
from mesh.operations.args import ApproveArgs, InviteArgs
from mesh.operations.context import Context
from mesh.transport.discovery import Request
from mesh.transport.tcp import text_of

#: The ticket's lifetime; the admitted node uses it immediately.
_TTL: Final = "15m"


class ApproveResult(TypedDict):
    """A machine that asks to join, the code for people to compare, and whether it was admitted."""

    name: str
    address: str | None
    code: str
    done: bool
    #: Once it is admitted: as in the result of `mesh invite`.
    reads: NotRequired[list[str]]
    ancestors: NotRequired[list[str]]
    converted: NotRequired[bool]


async def approve(context: Context, args: ApproveArgs) -> ApproveResult:
    node = context.node
    offered = context.node.offered
    if not context.is_running:
        raise Precondition(
            "the node is not running, so it cannot receive join requests", hint="start it: mesh up"
        )
    if not args["code"]:
        # Refuse before two people have compared the code.
        restricts(context, invited_subtree(context, args["under"]), wants_all=args["reads_all"])
        if offered is not None:
            node.offered = None
            await offered.end()
        request = _find_request(node.requests, args["who"])
        offered = await PairingOffer.to(
            request.address, request.name, mesh=node.replica.name, by=node.name
        )
        node.offered = offered
        return {
            "name": offered.name,
            "address": text_of(request.address),
            "code": offered.code,
            "done": False,
        }
    if offered is None or (args["who"] and args["who"] != offered.name):
        raise Precondition(
            "no machine that asked to join is waiting for that confirmation code",
            hint="start again: mesh approve",
        )
    node.offered = None
    try:
        if _digits(args["code"]) != _digits(offered.code):
            raise Denied(
                "the code does not match the one for the joining machine: the connection may have "
                "been intercepted",
                hint="it was not admitted; try again, or send it a ticket from `mesh invite`",
            )
        invitation = await invite(context, _invitation_for(args))
        await offered.admit(invitation["ticket"])
    finally:
        await offered.end()
    return {
        "name": offered.name,
        "address": None,
        "code": offered.code,
        "done": True,
        "reads": invitation["reads"],
        "ancestors": invitation["ancestors"],
        "converted": invitation["converted"],
    }


def _invitation_for(args: ApproveArgs) -> InviteArgs:
    return InviteArgs(
        role=args["role"],
        under=args["under"],
        reads_all=args["reads_all"],
        ttl=_TTL,
        lasts=None,
        from_run=False,
        uses=1,
        no_address=False,
        ephemeral=False,
        reusable=False,
    )


def _digits(code: str) -> str:
    return "".join(filter(str.isdigit, code))


def _find_request(requests: tuple[Request, ...], who: str | None) -> Request:
    """
    Return the one pending request to join the mesh whose machine name or address is *who*.

    If *who* is None, there must be exactly one request.
    """
    if not requests:
        raise Precondition(
            "no node on this network is asking to join",
            hint="run `mesh join` on the other machine; a node with --no-mdns cannot hear it",
        )
    matches = [
        request for request in requests if who in (None, request.name, text_of(request.address))
    ]
    if not matches:
        raise NotFound(
            f"no machine named {who!r:.80} is asking to join",
            hint="`mesh status` lists the requests",
        )
    if len(matches) > 1:
        names = ", ".join(f"{request.name} at {text_of(request.address)}" for request in matches)
        raise Conflict(
            f"{len(matches)} nodes are asking to join: {names}",
            hint="choose one by name or address",
        )
    return matches[0]
