"""`mesh join`: join a mesh with a ticket and wait for the first full copy."""

from __future__ import annotations

import os
import select
import shlex
import stat
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from cli import interrupts
from cli.app import App, format_error
from cli.commands.init import host_name
from cli.commands.up_down import (
    changes_for_running_node,
    options_of,
    run_in_foreground,
    running_options,
)
from cli.output import reach
from cli.output.cluster import join_progress
from cli.output.render import one_line
from cli.parsing.options import command
from cli.parsing.parameter_types import SecondsType, read_text
from mesh.api import joining
from mesh.api.joining import copy_remedy, existing_files, raise_refusal, split_tickets
from mesh.core.addresses import is_ssh, ssh_hosts_in, text_of
from mesh.core.errors import (
    Denied,
    LocalError,
    MeshError,
    Precondition,
    StorageError,
    Unavailable,
    UsageError,
)
from mesh.core.local_network import local_network_problem
from mesh.core.relays import WEB, relays_in
from mesh.core.status_texts import KEY_REMEDY
from mesh.storage.errors import HomeInUse
from mesh.storage.home import Home

if TYPE_CHECKING:
    from cli.daemon.main import Options

TIMEOUT_S_DEFAULT: Final = 60.0
_POLL_S: Final = 0.1
#: Errors from binding the listener. That happens first, so no member has seen the node or ticket.
_BIND_ERRORS: Final = frozenset({"address_in_use", "address_unusable"})
_STDIN: Final = "-"
#: How long to wait for a ticket on a pipe, which a parent process may have left open and silent.
_PIPE_S: Final = 10.0
#: The limit for a ticket file or standard input: the most tickets that one `invite` prints.
_TICKET_CHARACTERS_MAX: Final = 4 * 1024 * 1024


@command("join")
@click.argument("ticket", required=False)
@click.option("--ticket-file", type=click.File("r"), help="Read the ticket from this file.")
@click.option("--name", metavar="NAME", help="Name this node. Default: the host name.")
@running_options
@click.option(
    "--timeout",
    type=SecondsType(0.1),
    default=TIMEOUT_S_DEFAULT,
    show_default=True,
    metavar="S",
    help="Wait this many seconds for the first full copy of the mesh's data.",
)
def join(
    app: App,
    *,
    ticket: str | None,
    ticket_file: Any,
    name: str | None,
    foreground: bool,
    timeout: float,
    **flags: Any,
) -> None:
    """
    Join an existing mesh with a TICKET from `mesh invite`, and copy the mesh's data.

    To keep the ticket out of your shell history, pass it on standard input (TICKET is -), in a
    file, or in MESH_TICKET. If there are several, an unused one is chosen. Without a ticket, this
    lists the meshes on the local network; a member then runs `mesh approve`, and you both compare a
    code. The command returns once this node is in sync with a member, and the node keeps running in
    the background. If it reaches nobody, repeat it with other options or a new ticket.
    """
    tickets = split_tickets(_ticket(app, ticket, ticket_file, name or host_name()))
    options = options_of(app, **flags)
    if not foreground and _is_running_for(app, tickets[-1]):
        status = app.call("status")
        is_confirmed = status["member"] and not status["provisional"]
        if not (is_confirmed or status["peers"]):
            # An earlier attempt has met nobody. A restart also takes over this one's environment.
            _stop(app)
        elif changes := changes_for_running_node(app, flags):
            from cli.daemon import network  # noqa: PLC0415 - beside its use

            network.apply(app, changes)
            data = wait_for_copy(app, timeout)
            app.done(data, _welcome(data))
            return
    options = _with_confirmed_relay(app, tickets[-1], options)
    from mesh.node.setup import OtherTicket  # noqa: PLC0415 - slow to import

    while True:
        try:
            _join(app, tickets.pop(), name or host_name(), options, timeout, foreground=foreground)
        except Denied, OtherTicket:
            if not tickets:
                raise
        else:
            return


def _is_running_for(app: App, ticket: str) -> bool:
    """Whether this home's node is running, in the mesh of *ticket*."""
    from mesh.api.socket import client  # noqa: PLC0415 - beside its use
    from mesh.node.setup import read_ticket  # noqa: PLC0415 - slow to import

    try:
        if not client.is_served(app.home.find_socket()):
            return False
    except StorageError:
        return False  # Joining says what is wrong with the home.
    return bool(app.call("status")["mesh_id"] == read_ticket(ticket)[0].mesh.hex())


def _with_confirmed_relay(app: App, ticket: str, options: Options) -> Options:
    """Offer the SSH host in a ticket as a relay, unless another relay is named."""
    from capability.errors import CapabilityError  # noqa: PLC0415 - slow to import
    from capability.ticket import decode_ticket  # noqa: PLC0415 - as above
    from cli.daemon import settings  # noqa: PLC0415 - beside its use

    try:
        addresses = decode_ticket(ticket).addresses
    except CapabilityError:
        return options  # Joining reports it.
    hosts = ssh_hosts_in(map(text_of, addresses))
    if not hosts or relays_in(addresses) or options.relays or any(map(is_ssh, options.peers)):
        return options
    if app.is_json or not sys.stdin.isatty():
        app.note(f"the ticket names an SSH host, which is used only with --relay {hosts[0]}")
        return options
    question = f"the ticket names {hosts[0]}. Stay logged in there with ssh, to reach members?"
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
        return options
    relays = (str(hosts[0]),)
    saved = options.unsaved_settings
    saved = settings.load(app.home.path) if saved is None else saved
    return options._replace(relays=relays, unsaved_settings=saved | {"relays": relays})


def _join(
    app: App, ticket: str, name: str, options: Options, timeout_s: float, *, foreground: bool
) -> None:
    from capability.errors import CapabilityError  # noqa: PLC0415 - slow to import
    from mesh.node.clock import wall_ms  # noqa: PLC0415 - as above
    from mesh.node.setup import prepare_join  # noqa: PLC0415 - as above

    ticket = _exchanged(app, ticket, options, timeout_s)
    home = app.home
    home_existed = home.exists
    existing = existing_files(home.path)
    try:
        prepared = prepare_join(home.path, ticket, name, wall_ms())
    except HomeInUse as error:
        hint = f"if `mesh peers` lists a member, this machine has joined; otherwise {error.hint}"
        raise HomeInUse(error.message, hint=hint) from error
    except CapabilityError, Denied, Precondition:
        if not home_existed:
            delete_node_files(home, existing)
        raise
    if prepared.replaced:
        app.note(f"replaced the empty mesh {prepared.replaced} that was created here")
        home_existed = False
        existing = frozenset()
    try:
        (_join_in_foreground if foreground else _join_in_background)(app, options, timeout_s)
    except MeshError as error:
        if not home_existed and (isinstance(error, Denied) or error.code in _BIND_ERRORS):
            delete_node_files(home, existing)
        if prepared.keeps_ticket and isinstance(error, Denied):
            error.hint = f"{home.path} keeps its first ticket; join from another --home"
        raise


def _exchanged(app: App, ticket: str, options: Options, timeout_s: float) -> str:
    """Return *ticket*, or if it is reusable, the ordinary one that a member gives for it."""
    from mesh.node.setup import read_ticket  # noqa: PLC0415 - slow to import

    if not read_ticket(ticket)[0].is_reusable:
        return ticket
    import trio  # noqa: PLC0415 - as above

    from mesh.node.ticket_exchange import ticket_for  # noqa: PLC0415 - as above
    from mesh.transport.routes import open_routes  # noqa: PLC0415 - as above

    async def exchange() -> str | MeshError:
        async with open_routes(options.relays, options.peers, options.dial_command) as routes:
            try:
                return await ticket_for(
                    app.home.path,
                    ticket,
                    peers=options.peers,
                    mdns=options.mdns,
                    listen=options.listen,
                    routes=routes,
                    timeout_s=timeout_s,
                )
            except MeshError as error:
                return error  # Raised here, it would be wrapped in a group.

    app.progress("asking a member to admit this machine")
    if isinstance(result := trio.run(exchange), MeshError):
        raise result
    return result


def _join_in_foreground(app: App, options: Options, timeout_s: float) -> None:
    """Run the joining node in this process, while a thread waits for its first full sync."""
    waiter = _CopyWaiter(app, timeout_s)
    waiter.start()
    run_in_foreground(_QuietApp(app), options)
    if waiter.refusal is not None:
        raise waiter.refusal
    with waiter.reporting:
        if waiter.code is None:
            raise LocalError(
                "the node stopped before the first copy of the mesh's data was complete",
                hint="to continue: mesh up",
            )
    if waiter.code:
        raise click.exceptions.Exit(waiter.code)


def _join_in_background(app: App, options: Options, timeout_s: float) -> None:
    """Start the joining node as a background process, and wait for its first full sync."""
    from cli.daemon import network, spawn  # noqa: PLC0415 - beside their use

    interrupted = LocalError(
        f"{interrupts.INTERRUPTED}; the node continues joining in the background",
        hint="see `mesh status`, or stop it: mesh down",
    )
    try:
        with interrupts.exiting(interrupts.FAILED, *format_error(app, interrupted)):
            started = spawn.start(options, app.progress)
            data = wait_for_copy(app, timeout_s)
            if started.get("tunnels"):
                network.report_tunnels(app)
    except Denied:
        _stop(app)
        raise
    app.done(data, _welcome(data))


def _ticket(app: App, ticket: str | None, ticket_file: Any, name: str) -> str:
    is_from_file = ticket is None and ticket_file is not None
    if ticket and "wnjoin" not in ticket.lower() and os.path.isfile(ticket):  # noqa: PTH113 - any text
        raise UsageError(
            f"not a ticket, but the name of a file: {ticket!r:.80}",
            hint=f"to read the ticket from it: mesh join --ticket-file {shlex.quote(ticket)}",
        )
    if ticket == _STDIN:
        ticket = read_text(sys.stdin, characters_max=_TICKET_CHARACTERS_MAX)
    elif is_from_file:
        ticket = read_text(ticket_file, characters_max=_TICKET_CHARACTERS_MAX)
    ticket = ticket or os.environ.get("MESH_TICKET", "") or _piped()
    if ticket.strip():
        return ticket
    if is_from_file:
        raise UsageError(
            f"the ticket file {ticket_file.name} is empty",
            hint="`mesh invite` may have failed; on a member, run `mesh up` and invite again",
        )
    if not sys.stdin.isatty() or app.is_json:
        raise UsageError(
            "no ticket was given, and joining without one needs a terminal",
            hint="ask a member for the output of `mesh invite`, then: mesh join TICKET",
        )
    import trio  # noqa: PLC0415 - slow to import

    from mesh.api.nearby_join import ticket_from_nearby  # noqa: PLC0415 - as above

    return trio.run(partial(ticket_from_nearby, name, note=app.note, progress=app.progress))


def _piped() -> str:
    """Return the ticket piped to standard input, as in `mesh invite | mesh join`."""
    with suppress(OSError, ValueError):  # There may be no standard input.
        mode = os.fstat(sys.stdin.fileno()).st_mode
        is_redirected = stat.S_ISFIFO(mode) or stat.S_ISREG(mode)
        if is_redirected and select.select([sys.stdin], [], [], _PIPE_S)[0]:
            return read_text(sys.stdin, characters_max=_TICKET_CHARACTERS_MAX)
    return ""


def wait_for_copy(app: App, timeout_s: float, *, began_s: float | None = None) -> dict[str, Any]:
    """
    Wait until a newly joined node has copied the mesh's data and is in sync with a peer.

    Args:
        app: The command's state.
        timeout_s: The time limit. The status is checked at least once.
        began_s: The monotonic time from which the limit is measured. Default: now.

    Raises:
        Denied: The members reject the ticket.
        Unavailable: The copy did not finish in time; the node keeps trying.
    """
    began_s = time.monotonic() if began_s is None else began_s
    has_answer = False
    while True:
        status = app.call("status")
        has_answer |= any(peer["state"] == "connected" for peer in status["peers"])
        has_log = status["member"] and any(peer["in_sync"] for peer in status["peers"])
        if has_log and not status.get("key_wait"):
            keys = ("mesh_id", "node_id", "entries", "worknodes", "state_hash")
            is_restricted = status.get("reads", ["/"]) != ["/"]
            return {key: status[key] for key in ((*keys, "reads") if is_restricted else keys)}
        waited_s = time.monotonic() - began_s
        raise_refusal(status, waited_s)
        if waited_s >= timeout_s:
            raise _timeout_error(status, timeout_s, has_answer=has_answer)
        app.progress(join_progress(status, waited_s))
        # Poll quickly at first: usually only one message is outstanding.
        time.sleep(min(_POLL_S, waited_s / 10))


def _timeout_error(status: dict[str, Any], timeout_s: float, *, has_answer: bool) -> MeshError:
    hint = "the node keeps trying in the background: see `mesh status`"
    if has_answer and (wait := status.get("key_wait")):
        return Unavailable(wait, hint=f"{KEY_REMEDY}. Until then {hint}")
    if has_answer:
        return Unavailable(f"the first copy is not complete after {timeout_s:g} s", hint=hint)
    why = next(reach.tunnel_problems(status), None) or reach.why_unreachable(status)
    # A relay's failures are the same for every address on it.
    tried = [
        f"{peer['address']} ({peer['last_error']})"
        for peer in (*status["peers"], *(status.get("dials") or ()))
        if peer.get("last_error") and peer.get("address")
        if not (why and peer["address"].startswith(WEB))
    ]
    causes = "; ".join([*tried[:3], *(why[:1] if why else ())])
    remedy = copy_remedy(status) or local_network_problem(status, sys.platform)
    remedy = remedy or (why[1] if why else reach.GENERAL_REMEDY)
    return Unavailable(
        f"no member could be reached within {timeout_s:g} s{causes and ': '}{causes}",
        hint=f"{remedy}. Until then {hint}",
    )


def _welcome(data: dict[str, Any]) -> str:
    # A restricted member's state differs from the others', so its hash would only mislead.
    state = f"state {data['state_hash'][:16]}"
    if "reads" in data:
        state = f"reads {one_line(', '.join(data['reads']))}"
    return (
        f"✓ joined mesh {data['mesh_id'][:8]} as node {data['node_id'][:8]}: "
        f"{data['worknodes']} items, {data['entries']} entries\n"
        f"  {state}, in sync with a member"
    )


def _stop(app: App) -> None:
    from cli.daemon import spawn  # noqa: PLC0415 - beside its use

    app.call("down")
    spawn.wait_until_stopped(app.home)


def delete_node_files(home: Home, existing: frozenset[str] = frozenset()) -> None:
    with interrupts.deferred():
        joining.delete_node_files(home, existing)


class _QuietApp(App):
    """An `App` that prints no result, to hide the node's start-up message during `mesh join`."""

    def __init__(self, app: App) -> None:
        super().__init__()
        self.set_home(app.home.path)

    def done(self, data: object, text: str = "", *, code: int = 0) -> None: ...


class _CopyWaiter(threading.Thread):
    """
    A thread that waits for a joining node's first full sync, and prints the outcome.

    The node runs in the main thread meanwhile.

    Attributes:
        refusal: Why the members refused this node, which is then asked to stop.
        reporting: Held while the outcome is being printed.
        code: The exit code, once the outcome has been printed.
    """

    def __init__(self, app: App, timeout_s: float) -> None:
        super().__init__(daemon=True)
        self._app = app
        self._timeout_s = timeout_s
        self.refusal: Denied | None = None
        self.reporting = threading.Lock()
        self.code: int | None = None

    def run(self) -> None:
        from cli.app import print_error  # noqa: PLC0415 - beside its use

        began_s = time.monotonic()
        deadline_s = began_s + self._timeout_s
        while self._app.home.find_socket() is None and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)
        try:
            data = wait_for_copy(self._app, self._timeout_s, began_s=began_s)
        except Denied as refusal:
            self.refusal = refusal
            # The node may already be stopping.
            with suppress(MeshError):
                self._app.call("down")
        except Unavailable as error:
            # The node keeps trying.
            with self.reporting:
                print_error(self._app, error)
                self.code = error.exit_code
        except MeshError:
            # The node is stopping, and the main thread reports why.
            return
        else:
            with self.reporting:
                self._app.done(data, _welcome(data))
                self.code = 0
