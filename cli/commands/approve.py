"""Pairing on the local network: `mesh join` without a ticket, and `mesh approve`."""

from __future__ import annotations

import sys
import time
from functools import partial
from typing import Any, Final

import trio

from cli.app import App
from cli.commands.cluster import show_conversion
from cli.output.cluster import reading
from cli.output.render import one_line
from cli.parsing.from_spec import handwritten
from mesh.core.errors import LocalError, Unavailable
from mesh.node.pairing import CONFIRM_S_MAX, PairingListener
from mesh.operations.spec import Operation
from mesh.transport import tcp
from mesh.transport.nearby import Nearby, Network, browse

#: Members announce themselves within a second; slower ones are found while the user reads.
_LISTEN_S: Final = 3.0
_POLL_S: Final = 0.1
#: Time allowed for creating the ticket.
_SLACK_S: Final = 30.0


def ticket_from_nearby(app: App, name: str) -> str:
    """
    Obtain a ticket from a node on the local network, by pairing with it.

    The users of both machines must confirm that their screens show the same code.

    Raises:
        Unavailable: No mesh was found.
        LocalError: The local user declined.
        Denied: The code was not confirmed.
    """
    try:
        with browse() as network:
            mesh = _choose(app, _discover(app, network))
            return trio.run(_request_ticket, app, network, mesh, name)
    except OSError as error:
        raise Unavailable(
            f"cannot search the local network for meshes: {error}",
            hint="ask a member for the output of `mesh invite`, then: mesh join TICKET",
        ) from error


def _discover(app: App, network: Network) -> list[Nearby]:
    until_s = time.monotonic() + _LISTEN_S
    while time.monotonic() < until_s:
        app.progress("looking for meshes on this network")
        time.sleep(_POLL_S)
    if found := network.meshes():
        return found
    raise Unavailable(
        "no mesh was found on this network",
        hint="ask a member for the output of `mesh invite`, then: mesh join TICKET",
    )


def _choose(app: App, found: list[Nearby]) -> Nearby:
    """Ask the user which of the meshes found on the local network to join."""
    for number, mesh in enumerate(found, 1):
        members = "1 member" if mesh.members == 1 else f"{mesh.members} members"
        app.note(f"  {number}  {one_line(mesh.name)}  ({members} here)")
    text = _prompt(f"join which? [1-{len(found)}] " if found[1:] else "join it? [y/N] ").lower()
    if not found[1:] and text in {"y", "yes", "1"}:
        return found[0]
    if found[1:] and text.isdigit() and 0 < int(text) <= len(found):
        return found[int(text) - 1]
    raise LocalError(
        "no mesh was joined, because none of those listed was chosen",
        hint="run `mesh join` again, or use a ticket: mesh join TICKET",
    )


async def _request_ticket(app: App, network: Network, mesh: Nearby, name: str) -> str:
    listeners = await trio.open_tcp_listeners(0, host=network.own[0])
    _, port = tcp.bound_addresses(listeners)[0]
    await trio.to_thread.run_sync(network.request_join, mesh.tag, name, port)
    app.note(f"Request sent to {one_line(mesh.name)}. On a member, run: mesh approve")

    async def confirm(mesh_name: str, by: str, code: str) -> bool:
        app.note(f"{one_line(by)} of {one_line(mesh_name)} responded. The code is  {code}")
        question = "does the other screen show the same? [y/N] "
        text = await trio.to_thread.run_sync(_prompt, question, abandon_on_cancel=True)
        return text.lower() in {"y", "yes"}

    return await PairingListener(confirm).ticket(listeners)


def _prompt(question: str) -> str:
    # Prompt on standard error, so that standard output remains a single document.
    print(question, end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip()


@handwritten("approve")
def approve(app: App, operation: Operation, args: dict[str, Any]) -> int:
    data = {"code": args.get("code"), "name": args.get("who")}
    if not data["code"]:
        data = app.call(operation.name, args)
        name = one_line(data["name"])
        if app.is_json or not sys.stdin.isatty():
            text = f"{name} shows a code. If it is  {data['code']}  run: mesh approve --code …"
            app.done(data, text)
            return 0
        app.note(f"{name} at {data['address']} wants to join. The code is  {data['code']}")
        if _prompt("does the other screen show the same? [y/N] ").lower() not in {"y", "yes"}:
            raise LocalError(
                "the machine was not admitted to the mesh, because the code was not confirmed",
                hint="if the codes differ, use a ticket instead: mesh invite",
            )
    app.progress("waiting for confirmation on the other machine")
    arguments = {**args, "who": data["name"], "code": data["code"]}
    done = app.call(
        operation.name,
        arguments,
        timeout_s=CONFIRM_S_MAX + _SLACK_S,
        is_write=True,
        on_item=partial(show_conversion, app),
    )
    app.done(done, f"✓ admitted {one_line(done['name'])}")
    if not app.is_json and (args.get("under") is not None or done.get("ancestors")):
        for line in reading(done):
            app.note(line)
    return 0
