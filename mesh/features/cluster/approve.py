"""Letting in who asks in this network: a code is compared, and then a ticket handed over."""

from __future__ import annotations

from typing import Final, TypedDict

from mesh.core.errors import Conflict, Denied, NotFound, Precondition
from mesh.features.cluster.handlers import invite
from mesh.node.pairing import Offered
from mesh.operations.args import ApproveArgs, InviteArgs
from mesh.operations.context import Context
from mesh.transport.discovery import Request
from mesh.transport.tcp import text_of

#: Whoever is let in uses its ticket at once.
_TTL: Final = "15m"


class ApproveResult(TypedDict):
    """A pairing request: the code to compare, and whether the node was admitted."""

    name: str
    address: str | None
    code: str
    done: bool


async def approve(context: Context, args: ApproveArgs) -> ApproveResult:
    node, offered = context.node, context.node.offered
    if not context.is_running:
        raise Precondition("the node is not running, so it hears nobody", hint="start it: mesh up")
    if not args["code"]:
        if offered is not None:
            node.offered = None
            await offered.end()
        request = _wanted(node.requests, args["who"])
        offered = await Offered.to(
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
        raise Precondition("nobody waits for that code", hint="begin again: mesh approve")
    node.offered = None
    try:
        if _digits(args["code"]) != _digits(offered.code):
            raise Denied(
                "that is not the code: somebody may stand between the two machines",
                hint="let nobody in; try again, or carry a ticket over: mesh invite",
            )
        made = await invite(
            context,
            InviteArgs(
                role=args["role"],
                under=args["under"],
                ttl=_TTL,
                uses=1,
                no_address=False,
                ephemeral=False,
            ),
        )
        await offered.admit(made["ticket"])
    finally:
        await offered.end()
    return {"name": offered.name, "address": None, "code": offered.code, "done": True}


def _digits(code: str) -> str:
    return "".join(filter(str.isdigit, code))


def _wanted(requests: tuple[Request, ...], who: str | None) -> Request:
    """The one request that is meant."""
    if not requests:
        raise Precondition(
            "nobody in this network asks to be let in", hint="there: mesh join; here: --mdns"
        )
    found = [each for each in requests if who in (None, each.name, text_of(each.address))]
    if not found:
        raise NotFound(f"{who!r:.80} does not ask to be let in", hint="mesh status names who does")
    if len(found) > 1:
        named = ", ".join(f"{each.name} at {text_of(each.address)}" for each in found)
        raise Conflict(f"{len(found)} ask to be let in: {named}", hint="name one, or its address")
    return found[0]
