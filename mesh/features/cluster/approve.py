"""Letting in who asks in this network: a code is compared, and then a ticket handed over."""

from __future__ import annotations

from typing import Any, Final

from mesh.core.errors import Conflict, Denied, NotFound, Precondition
from mesh.features.cluster.handlers import invite
from mesh.node.pairing import Offered
from mesh.operations.context import Context
from mesh.transport.discovery import Request
from mesh.transport.tcp import text_of

#: Whoever is let in uses its ticket at once.
_TTL: Final = "15m"


async def approve(context: Context, given: dict[str, Any]) -> Any:
    node, offered = context.node, context.node.offered
    if not context.is_running:
        raise Precondition("the node is not running, so it hears nobody", hint="start it: mesh up")
    if not given["code"]:
        if offered is not None:
            node.offered = None
            await offered.end()
        request = _wanted(node.requests, given["who"])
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
    if offered is None or (given["who"] and given["who"] != offered.name):
        raise Precondition("nobody waits for that code", hint="begin again: mesh approve")
    node.offered = None
    try:
        if _digits(given["code"]) != _digits(offered.code):
            raise Denied(
                "that is not the code: somebody may stand between the two machines",
                hint="let nobody in; try again, or carry a ticket over: mesh invite",
            )
        asked = {"role": given["role"], "under": given["under"], "ttl": _TTL}
        made = await invite(context, {**asked, "uses": 1, "no_address": False})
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
