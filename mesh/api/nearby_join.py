"""Joining without a ticket: the dialogue on the new machine, for `mesh join` and `mesh.join`."""

from __future__ import annotations

import select
import sys
from collections.abc import Callable
from typing import Final

import trio

from mesh.core.errors import LocalError, Unavailable
from mesh.node.pairing import PairingListener
from mesh.transport import tcp
from mesh.transport.nearby import Nearby, Network, browse

#: Members announce themselves within a second; slower ones are found while the user reads.
_LISTEN_S: Final = 3.0
_POLL_S: Final = 0.1
_USE_TICKET: Final = "ask a member for the output of `mesh invite`, then: mesh join TICKET"

type Show = Callable[[str], None]


async def ticket_from_nearby(name: str, *, note: Show, progress: Show) -> str:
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
            mesh = await _choose(await _discover(network, progress), note)
            return await _request_ticket(network, mesh, name, note)
    except OSError as error:
        raise Unavailable(
            f"cannot search the local network for meshes: {error}", hint=_USE_TICKET
        ) from error


async def _discover(network: Network, progress: Show) -> list[Nearby]:
    with trio.move_on_after(_LISTEN_S):
        while True:
            progress("looking for meshes on this network")
            await trio.sleep(_POLL_S)
    if found := network.meshes():
        return found
    raise Unavailable("no mesh was found on this network", hint=_USE_TICKET)


async def _choose(found: list[Nearby], note: Show) -> Nearby:
    """Ask the user which of the meshes found on the local network to join."""
    for number, mesh in enumerate(found, 1):
        members = "1 member" if mesh.members == 1 else f"{mesh.members} members"
        note(f"  {number}  {_printable(mesh.name)}  ({members} here)")
    text = await _ask(f"join which? [1-{len(found)}] " if found[1:] else "join it? [y/N] ")
    if not found[1:] and text in {"y", "yes", "1"}:
        return found[0]
    if found[1:] and text.isdecimal() and 0 < int(text) <= len(found):
        return found[int(text) - 1]
    raise LocalError(
        "no mesh was joined, because none of those listed was chosen",
        hint="run `mesh join` again, or use a ticket: mesh join TICKET",
    )


async def _request_ticket(network: Network, mesh: Nearby, name: str, note: Show) -> str:
    listeners = await trio.open_tcp_listeners(0, host=network.own[0])
    _, port = tcp.bound_addresses(listeners)[0]
    await trio.to_thread.run_sync(network.request_join, mesh.tag, name, port)
    note(f"Request sent to {_printable(mesh.name)}. On a member, run: mesh approve")

    async def confirm(mesh_name: str, by: str, code: str) -> bool:
        note(f"{_printable(by)} of {_printable(mesh_name)} responded. The code is  {code}")
        return await _ask("does the other screen show the same? [y/N] ") in {"y", "yes"}

    return await PairingListener(confirm).ticket(listeners)


async def _ask(question: str) -> str:
    # Prompt on standard error, so that standard output remains a single document.
    sys.stderr.write(question)
    sys.stderr.flush()
    # A thread that waits for the line would outlast a cancellation, and take the program's input.
    while not select.select([sys.stdin], [], [], 0)[0]:  # noqa: ASYNC110
        await trio.sleep(_POLL_S)
    return sys.stdin.readline().strip().lower()


def _printable(name: str) -> str:
    """Anyone on the network may have sent *name*, so it must not control the terminal."""
    return "".join(it if it.isprintable() else "?" for it in name)
