"""`mesh join` without a ticket, and `mesh approve`: a person at each of two machines."""

from __future__ import annotations

import sys
import time
from typing import Any, Final

import trio

from cli.app import App
from cli.output.render import one_line
from cli.parsing.from_spec import by_hand
from mesh.core.errors import LocalError, Unavailable
from mesh.node.pairing import PEOPLE_S_MAX, Newcomer
from mesh.operations.spec import Operation
from mesh.transport import tcp
from mesh.transport.nearby import Nearby, Network, look

#: Members announce themselves within a second; a slow one is heard while people read.
_LISTEN_S: Final = 3.0
_POLL_S: Final = 0.1
#: A ticket is made, too.
_SLACK_S: Final = 30.0


def ticket_from_nearby(app: App, name: str) -> str:
    """
    The ticket that a member in this network gives to this machine, once two people have agreed.

    Raises:
        Unavailable: Nobody is heard.
        LocalError: The person here does not want it.
        Denied: The codes were not agreed on.
    """
    try:
        with look() as network:
            mesh = _chosen(app, _heard(app, network))
            return trio.run(_asked, app, network, mesh, name)
    except OSError as error:
        raise Unavailable(
            f"this network cannot be searched: {error}", hint="ask a member for `mesh invite`"
        ) from error


def _heard(app: App, network: Network) -> list[Nearby]:
    until_s = time.monotonic() + _LISTEN_S
    while time.monotonic() < until_s:
        app.progress("looking for meshes in this network")
        time.sleep(_POLL_S)
    if found := network.meshes():
        return found
    raise Unavailable(
        "no mesh is heard in this network",
        hint="ask a member for the output of `mesh invite`, then: mesh join TICKET",
    )


def _chosen(app: App, found: list[Nearby]) -> Nearby:
    """Which of them the person here means."""
    for number, mesh in enumerate(found, 1):
        members = "1 member" if mesh.members == 1 else f"{mesh.members} members"
        app.note(f"  {number}  {one_line(mesh.name)}  ({members} here)")
    said = _answer(f"join which? [1-{len(found)}] " if found[1:] else "join it? [y/N] ").lower()
    if not found[1:] and said in {"y", "yes", "1"}:
        return found[0]
    if found[1:] and said.isdigit() and 0 < int(said) <= len(found):
        return found[int(said) - 1]
    raise LocalError("nothing was done", hint="say which one, or take a ticket: mesh join TICKET")


async def _asked(app: App, network: Network, mesh: Nearby, name: str) -> str:
    listeners = await trio.open_tcp_listeners(0, host=network.own[0])
    _, port = tcp.bound_addresses(listeners)[0]
    await trio.to_thread.run_sync(network.ask, mesh.tag, name, port)
    app.note(f"{one_line(mesh.name)} is asked. A member lets this machine in by: mesh approve")

    async def agrees(named: str, by: str, code: str) -> bool:
        app.note(f"{one_line(by)} of {one_line(named)} answers. The code is  {code}")
        question = "does the other screen show the same? [y/N] "
        said = await trio.to_thread.run_sync(_answer, question, abandon_on_cancel=True)
        return said.lower() in {"y", "yes"}

    return await Newcomer(agrees).ticket(listeners)


def _answer(question: str) -> str:
    # On standard error, so that the answer on standard output stays one document.
    print(question, end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip()


@by_hand("approve")
def approve(app: App, operation: Operation, given: dict[str, Any]) -> int:
    data = {"code": given.get("code"), "name": given.get("who")}
    if not data["code"]:
        data = app.call(operation.name, given)
        name = one_line(data["name"])
        if app.is_json or not sys.stdin.isatty():
            said = f"{name} shows a code. If it is  {data['code']}  say: mesh approve --code …"
            app.done(data, said)
            return 0
        app.note(f"{name} at {data['address']} wants in. The code is  {data['code']}")
        if _answer("does the other screen show the same? [y/N] ").lower() not in {"y", "yes"}:
            raise LocalError("nobody was let in", hint="if the codes differ: mesh invite")
    app.progress("waiting for the person there")
    wanted = {**given, "who": data["name"], "code": data["code"]}
    done = app.call(operation.name, wanted, timeout_s=PEOPLE_S_MAX + _SLACK_S, is_write=True)
    app.done(done, f"✓ {one_line(done['name'])} is let in")
    return 0
