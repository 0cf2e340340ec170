"""`mesh join`: enter a mesh with a ticket, and wait for the first full copy."""

from __future__ import annotations

import os
import random
import re
import select
import stat
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from cli import interrupts
from cli.app import App, in_words
from cli.commands.init import host_name
from cli.commands.up_down import options_of, run_here, running_options
from cli.output.cluster import join_progress
from cli.parsing.addresses import Address
from cli.parsing.options import command
from cli.parsing.parameter_types import SecondsType, read_text
from mesh.core.errors import Denied, LocalError, MeshError, Precondition, Unavailable, UsageError
from mesh.storage import fscrypt
from mesh.storage.errors import HomeInUse
from mesh.storage.home import Home

if TYPE_CHECKING:
    from cli.daemon.main import Options

TIMEOUT_S_DEFAULT: Final = 60.0
_POLL_S: Final = 0.1
#: So long one member's refusal is not taken for that of all while others are being dialled.
_REFUSED_S_MIN: Final = 4.0
#: What a member says to a ticket that it does not accept (codes 1 to 4 of the goodbye).
_REFUSALS: Final = frozenset({1, 2, 3, 4})
#: Errors of a node that could not listen. It does that first, so nobody has seen it or its ticket.
_NOT_BEGUN: Final = frozenset({"address_in_use", "address_unusable"})
_STDIN: Final = "-"
#: So long a pipe is waited for: a program may have left one open that says nothing. A guess.
_PIPE_S: Final = 10.0
#: What a node makes in its home. The key last but for the lock: with another one what stands in the
#: database would be strange.
_MADE: Final = (
    "up.json",
    "config.toml",
    "tokens.json",
    "node.log",
    "mesh.db-journal",
    "mesh.db-shm",
    "mesh.db-wal",
    "mesh.db",
    "identity.key",
    "node.lock",
)
#: What is read of a file or of standard input: as many tickets as one command makes.
_TICKET_CHARACTERS_MAX: Final = 4 * 1024 * 1024
#: Where a ticket begins; in its middle the same letters follow others.
_BEGINNING: Final = re.compile(r'(?:^|[\s"])(?=wnjoin)', re.IGNORECASE)

#: What follows one in JSON, or in a file that has taken standard error as well.
_END: Final = re.compile(r'"|\n\s*valid until')


@command("join")
@click.argument("ticket", required=False)
@click.option("--ticket-file", type=click.File("r"), help="Read the ticket from this file.")
@click.option("--name", metavar="NAME", help="Of this node. Default: the host's.")
@running_options
@click.option(
    "--timeout",
    type=SecondsType(0.1),
    default=TIMEOUT_S_DEFAULT,
    show_default=True,
    metavar="S",
    help="How long to wait for the first full copy.",
)
def join(
    app: App,
    *,
    ticket: str | None,
    ticket_file: Any,
    name: str | None,
    listen: tuple[Address, ...],
    peers: tuple[Address, ...],
    advertise: tuple[str, ...],
    mdns: bool | None,
    reset: bool,
    beat: float | None,
    region: str | None,
    foreground: bool,
    timeout: float,
) -> None:
    """
    Enter a mesh with a TICKET, and copy it whole.

    The ticket may also come from standard input (TICKET is -), a file, or MESH_TICKET, so that it
    stays out of the shell's history; of several one that is free is used. Without one the meshes of
    this network are listed, and a member there lets this machine in (`mesh approve`) when both of
    you see the same code. Returns when this node holds what a member holds; the node goes on
    running in the background.
    """
    tickets = _several(_ticket(app, ticket, ticket_file, name or host_name()))
    options = options_of(
        app,
        listen=listen,
        peers=peers,
        advertise=advertise,
        mdns=mdns,
        reset=reset,
        beat=beat,
        region=region,
    )
    from mesh.node.setup import OtherTicket  # noqa: PLC0415 - the formats and their keys

    while True:
        try:
            _join(app, tickets.pop(), name or host_name(), options, timeout, foreground=foreground)
        except (Denied, OtherTicket):
            if not tickets:
                raise
        else:
            return


def _several(text: str) -> list[str]:
    """
    The tickets in *text*: lines of `mesh invite`, or its JSON.

    In any order, so that machines that share a file seldom try the same one at once.
    """
    found = {_END.split(part)[0].strip() for part in _BEGINNING.split(text)[1:]}
    return random.sample(sorted(found), len(found)) or [text]


def _join(
    app: App, ticket: str, name: str, options: Options, timeout_s: float, *, foreground: bool
) -> None:
    from capability.errors import CapabilityError  # noqa: PLC0415 - the formats and their keys
    from mesh.node.setup import prepare_join  # noqa: PLC0415 - as above

    home = app.home
    was_there = home.exists
    stood = _standing(home.path)
    try:
        made = prepare_join(home.path, ticket, name, time.time_ns() // 1_000_000)
    except (CapabilityError, Denied, Precondition):
        if not was_there:
            undo(home, stood)
        raise
    if made.replaced:
        app.note(f"the mesh {made.replaced} that was made here is replaced: it was empty")
        was_there, stood = False, frozenset()
    try:
        (_join_here if foreground else _join_behind)(app, options, timeout_s)
    except MeshError as error:
        if not was_there and (isinstance(error, Denied) or error.code in _NOT_BEGUN):
            undo(home, stood)
        raise


def _join_here(app: App, options: Options, timeout_s: float) -> None:
    """The node takes the process; whoever waits for the copy is beside it."""
    watch = _Watch(app, timeout_s)
    watch.start()
    run_here(_Quiet(app), options)
    if watch.refusal is not None:
        raise watch.refusal
    with watch.saying:
        if watch.code is None:
            raise LocalError("stopped before the first copy was whole", hint="go on: mesh up")
    if watch.code:
        raise click.exceptions.Exit(watch.code)


def _join_behind(app: App, options: Options, timeout_s: float) -> None:
    """The node gets a process of its own, which goes on whatever becomes of this one."""
    from cli.daemon import spawn  # noqa: PLC0415 - beside its use

    goes_on = LocalError(
        f"{interrupts.INTERRUPTED}; the node goes on joining in the background",
        hint="see `mesh status`, or stop it: mesh down",
    )
    try:
        with interrupts.ending(interrupts.FAILED, *in_words(app, goes_on)):
            spawn.start(options, app.progress)
            data = wait_for_copy(app, timeout_s)
    except Denied:
        _stop(app)
        raise
    app.done(data, _welcome(data))


def _ticket(app: App, ticket: str | None, ticket_file: Any, name: str) -> str:
    if ticket == _STDIN:
        ticket = read_text(sys.stdin, characters_max=_TICKET_CHARACTERS_MAX)
    elif ticket is None and ticket_file is not None:
        ticket = read_text(ticket_file, characters_max=_TICKET_CHARACTERS_MAX)
    ticket = ticket or os.environ.get("MESH_TICKET", "") or _piped()
    if ticket.strip():
        return ticket
    if not sys.stdin.isatty() or app.is_json:
        raise UsageError(
            "no ticket, and nobody is here to compare a code instead",
            hint="ask a member for the output of `mesh invite`, then: mesh join TICKET",
        )
    from cli.commands.approve import ticket_from_nearby  # noqa: PLC0415 - the network, when needed

    return ticket_from_nearby(app, name)


def _piped() -> str:
    """What `mesh invite | mesh join` hands over, though nobody has typed a `-`."""
    with suppress(OSError, ValueError):  # There may be no standard input.
        mode = os.fstat(sys.stdin.fileno()).st_mode
        is_handed = stat.S_ISFIFO(mode) or stat.S_ISREG(mode)
        if is_handed and select.select([sys.stdin], [], [], _PIPE_S)[0]:
            return read_text(sys.stdin, characters_max=_TICKET_CHARACTERS_MAX)
    return ""


def wait_for_copy(app: App, timeout_s: float, *, began_s: float | None = None) -> dict[str, Any]:
    """
    Wait until a member has said that this node holds what it holds.

    Args:
        app: Of the command.
        timeout_s: How long; whether it is so is asked once at least.
        began_s: Since when, by the monotonic clock; by default, since now.

    Raises:
        Denied: The members do not accept the ticket.
        Unavailable: Nobody could be reached in time; the node goes on trying.
    """
    began_s = time.monotonic() if began_s is None else began_s
    while True:
        status = app.call("status")
        if any(peer["in_sync"] for peer in status["peers"]):
            keys = ("mesh_id", "node_id", "entries", "worknodes", "state_hash")
            return {key: status[key] for key in keys}
        waited_s = time.monotonic() - began_s
        _raise_refusal(status, waited_s)
        if waited_s >= timeout_s:
            raise _not_in_time(status, timeout_s)
        app.progress(join_progress(status, waited_s))
        # Mostly it is a matter of one more message.
        time.sleep(min(_POLL_S, waited_s / 10))


def _raise_refusal(status: dict[str, Any], waited_s: float) -> None:
    tried = (*status["peers"], *(status.get("dials") or ()))
    if any(each["state"] == "connected" for each in tried):
        return
    # One member may be wrong, by its clock for one: the others are given the time of a dial.
    if waited_s < _REFUSED_S_MIN and any(each["state"] == "dialing" for each in tried):
        return
    for goodbye in status.get("goodbyes") or ():
        if goodbye["code"] in _REFUSALS:
            raise Denied(
                f"a member refuses this node: {goodbye['text']}",
                hint="a member makes new tickets: mesh invite",
            )


def _not_in_time(status: dict[str, Any], timeout_s: float) -> MeshError:
    hint = "the node goes on trying in the background: see `mesh status`; another way: --peer"
    if any(peer["state"] == "connected" for peer in status["peers"]):
        return Unavailable(f"the first copy is not whole after {timeout_s:g} s", hint=hint)
    tried = [
        f"{peer['address']} ({peer['last_error']})"
        for peer in (*status["peers"], *(status.get("dials") or ()))
        if peer.get("last_error") and peer.get("address")
    ]
    whom = f": {'; '.join(tried[:3])}" if tried else ""
    return Unavailable(f"no member could be reached within {timeout_s:g} s{whom}", hint=hint)


def _welcome(data: dict[str, Any]) -> str:
    return (
        f"✓ joined mesh {data['mesh_id'][:8]} as node {data['node_id'][:8]}: "
        f"{data['worknodes']} Worknodes, {data['entries']} entries\n"
        f"  state {data['state_hash'][:16]}, equal with a member"
    )


def _stop(app: App) -> None:
    from cli.daemon import spawn  # noqa: PLC0415 - beside its use

    app.call("down")
    spawn.wait_until_stopped(app.home)


def _standing(path: Path) -> frozenset[str]:
    return frozenset(name for name in _MADE if os.path.lexists(path / name))


def undo(home: Home, stood: frozenset[str] = frozenset()) -> None:
    """Take away what a node has made here, but for what *stood*: the place is free again."""
    path = home.path
    if made := [name for name in _MADE if name in _standing(path) - stood]:
        try:
            lock = home.lock()
        except HomeInUse:
            # Somebody else goes on from here meanwhile.
            return
        with lock, interrupts.held():
            for name in made:
                (path / name).unlink(missing_ok=True)
    # The next try would make a plain folder in the place of an encrypted one.
    whole = [path] if fscrypt.state(path) == fscrypt.OFF else []
    for folder in (path / "run", path / "processes", *whole):
        # It may be absent, and what somebody else keeps in it stays.
        with suppress(OSError):
            folder.rmdir()


class _Quiet(App):
    """In the foreground the result is the copy, not that the process runs."""

    def __init__(self, app: App) -> None:
        super().__init__()
        self.set_home(app.home.path)

    def done(self, data: object, text: str = "", *, code: int = 0) -> None: ...


class _Watch(threading.Thread):
    """
    Waits for the copy while the node has the main thread.

    Attributes:
        refusal: Why the members do not let this node in; the node is asked to stop then.
        saying: Held while what came of it is being said.
        code: The exit code of that, once it has been said.
    """

    def __init__(self, app: App, timeout_s: float) -> None:
        super().__init__(daemon=True)
        self._app = app
        self._timeout_s = timeout_s
        self.refusal: Denied | None = None
        self.saying = threading.Lock()
        self.code: int | None = None

    def run(self) -> None:
        from cli.app import print_error  # noqa: PLC0415 - beside its use

        began_s = time.monotonic()
        until_s = began_s + self._timeout_s
        while self._app.home.find_socket() is None and time.monotonic() < until_s:
            time.sleep(_POLL_S)
        try:
            data = wait_for_copy(self._app, self._timeout_s, began_s=began_s)
        except Denied as refusal:
            self.refusal = refusal
            # It may be on its way down already.
            with suppress(MeshError):
                self._app.call("down")
        except Unavailable as error:
            # The node goes on trying.
            with self.saying:
                print_error(self._app, error)
                self.code = error.exit_code
        except MeshError:
            # The node stops, and the command says so.
            return
        else:
            with self.saying:
                self._app.done(data, _welcome(data))
                self.code = 0
