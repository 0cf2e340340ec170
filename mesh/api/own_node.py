"""`init` and `join`: a session on the program's own node, in synchronous or async code."""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import anyio
import trio
from attrs import evolve

from crdt.classes import field, frozen
from mesh.api import joining
from mesh.api.connection_warnings import relay_problems, report_relays, watch_connections
from mesh.api.embedded import Node, routes_of, with_services
from mesh.api.node_thread import NodeThread
from mesh.api.sdk.blocking import Blocking
from mesh.api.sdk.connection import Unopened
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.process.termination import TERMINATION
from mesh.api.sdk.session import Session
from mesh.core.errors import Denied, LocalError, Precondition, Unavailable, UsageError
from mesh.core.inputs import Address
from mesh.core.limits import BEAT_MS
from mesh.core.local_network import local_network_problem
from mesh.core.relays import WEB, read_relays
from mesh.core.status_texts import KEY_REMEDY
from mesh.node.bootstrap import Bootstrap
from mesh.node.clock import wall_ms
from mesh.node.first_sync import CONTACT_S_MAX, catch_up, receive_log
from mesh.node.node import LISTEN, open_node
from mesh.node.setup import OtherTicket, init_mesh, mesh_in, prepare_join
from mesh.observe.limits import raise_open_files_limit
from mesh.replica.transient import is_ephemeral
from mesh.replica.write.session_grants import REVOKED_HINT
from mesh.storage.home import Home, default_home
from mesh.storage.replacing import replace_file
from mesh.transport.routes import Routes
from mesh.worknode.syntax.text import iso
lazy from mesh.api.nearby_join import ticket_from_nearby
lazy from mesh.features.cluster.handover import hand_over, has_taker
lazy from mesh.node.ticket_exchange import ticket_for

_POLL_S: Final = 0.05
_SLOW_POLL_S: Final = 1.0
_GITIGNORE: Final = ".gitignore"
_NO_TICKET: Final = "pass the output of `mesh invite`, or found a mesh with mesh.init"
_BUSY_MEMBER: Final = "a member has answered, but is slow: raise `timeout_s`, and join again"
_NO_MEMBER: Final = (
    "start a member, name one in `peers`, or raise `timeout_s`; then join again. If no member can "
    "be dialled from here, run `mesh relay` on any server, and invite with its URL"
)


@frozen
class _Plan:
    """The arguments of `init` or `join` that concern the node."""

    tickets: str = field(repr=False)
    home: Path
    name: str
    region: str
    listen: Sequence[Address]
    peers: Sequence[Address]
    advertise: Sequence[Address] | None
    relays: Sequence[str] | None = field(repr=False)
    mdns: bool
    beat_s: float
    timeout_s: float
    #: Given by `init`: a home without a mesh founds one, and this receives its recovery code.
    on_founded: Callable[[str], None] | None = None

    def __attrs_post_init__(self) -> None:
        for address in (*self.listen, *self.peers, *(self.advertise or ())):
            _check_address(address)


class Membership(Unopened):
    """The context manager that `join` returns. It yields the same sessions as that of `connect`."""

    def __init__(self, plan: _Plan, session: str) -> None:
        self._plan = plan
        self._session = session
        self._stack = ExitStack()
        self._async_stack = AsyncExitStack()

    def __enter__(self) -> Blocking:
        with ExitStack() as stack:
            stack.enter_context(TERMINATION.session())
            thread = NodeThread(_running(self._plan))
            stack.callback(_stop, thread)
            thread.started.result()
            session = stack.enter_context(thread.connect(self._session))
            self._stack = stack.pop_all()
        return session

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    async def __aenter__(self) -> Session:
        async with AsyncExitStack() as stack:
            stack.enter_context(TERMINATION.session())
            thread = NodeThread(_running(self._plan))
            stack.push_async_callback(_stop_async, thread)
            await _outcome(thread.started)
            session = await stack.enter_async_context(thread.connect(self._session))
            self._async_stack = stack.pop_all()
        return session

    async def __aexit__(self, *_: object) -> None:
        await self._async_stack.aclose()


class Founding(Membership):
    """
    The context manager that `init` returns.

    Attributes:
        recovery_code: Set if entering the block has founded the mesh. It is also saved in the
            home, as `recovery/code`.
    """

    def __init__(self, plan: _Plan, session: str) -> None:
        super().__init__(evolve(plan, on_founded=self._keep), session)
        self.recovery_code: str | None = None

    def _keep(self, recovery_code: str) -> None:
        self.recovery_code = recovery_code
        # Inside the home it is hidden from sandboxes and from other users, and no backup has it.
        path = Home(self._plan.home).recovery_code_path
        path.parent.mkdir(mode=0o700, exist_ok=True)
        path.with_name(_GITIGNORE).write_text("*\n")
        replace_file(path, f"{recovery_code}\n", mode=0o600, is_durable=True)
        sys.stderr.write(
            f"mesh: move {path} off this machine; with that recovery code, another "
            "member can replace this one\n"
        )


def _stop(thread: NodeThread) -> None:
    """Wait until the node has handed over and stopped. An interrupt ends the hand-over."""
    thread.stop(at_once=not thread.started.done())
    try:
        thread.ended.result()
    finally:
        thread.stop(at_once=True)
        wait([thread.ended])


async def _stop_async(thread: NodeThread) -> None:
    thread.stop(at_once=not thread.started.done())
    with anyio.CancelScope(shield=True):
        try:
            await _outcome(thread.ended)
        finally:
            thread.stop(at_once=True)
            wait([thread.ended])


async def _outcome(future: Future[Any]) -> None:
    while not future.done():  # noqa: ASYNC110 - it belongs to another thread
        await anyio.sleep(_POLL_S)
    future.result()


def join(
    ticket: str | None = None,
    *,
    home: Path | str | None = None,
    session: str = "",
    name: str = "",
    region: str = "",
    listen: Sequence[Address] = LISTEN,
    peers: Sequence[Address] = (),
    advertise: Sequence[Address] | None = None,
    relay: str | Sequence[str] | None = None,
    mdns: bool = True,
    beat_s: float = BEAT_MS / 1000,
    timeout_s: float = 30.0,
) -> Membership:
    """
    Run a node on a thread of this program during a `with` or `async with` block, with a session.

    Entering joins the mesh if necessary, and syncs; a member also starts without any peer. Leaving
    waits until a permanent member has this node's writes and files, or else logs a warning.

    Args:
        ticket: The output of `mesh invite`. A home that is a member needs none. Without one, a
            program in a terminal asks to join a mesh on the local network, as `mesh join` does,
            and waits until a member runs `mesh approve`.
        home: The node's folder, for one program at a time. The default is that of `connect`.
        session: As for `connect`.
        name: The name with which the node joins; by default the host's.
        region: As for `open_node`.
        listen: As for `open_node`.
        peers: As for `open_node`.
        advertise: As for `open_node`.
        relay: The URL that `mesh relay` prints, several of them, or "none". By default, those that
            a command has saved in the home, or else those that the ticket names.
        mdns: As for `open_node`.
        beat_s: As for `open_node`.
        timeout_s: The longest wait for admission, for the sync, and for the hand-over. The
            download of a large mesh's state goes on for as long as its parts arrive.

    Raises:
        UsageError: The ticket is mistyped, or an argument is invalid.
        Precondition: The home is no member, and its ticket has expired, or it has got none.
        Denied: The ticket or the code was refused, or this node has been revoked or has expired.
        Unavailable: The first join reached no member in time. It can be repeated.
        Conflict: The home is in use, or belongs to another mesh.
    """
    if not isinstance(ticket, str | None):
        raise UsageError(
            f"the ticket is a {type(ticket).__name__}, not text",
            hint="pass the output of `mesh invite`; for a file, its read_text()",
        )
    plan = _Plan(
        (ticket or "").lstrip("\ufeff").strip(), _home_path(home), name or _host_name(),
        region, listen, peers, advertise, _relays(relay), mdns, beat_s, timeout_s,
    )  # fmt: skip
    return Membership(plan, session)


def init(
    *,
    home: Path | str | None = None,
    session: str = "",
    name: str = "",
    region: str = "",
    listen: Sequence[Address] = LISTEN,
    peers: Sequence[Address] = (),
    advertise: Sequence[Address] | None = None,
    relay: str | Sequence[str] | None = None,
    mdns: bool = True,
    beat_s: float = BEAT_MS / 1000,
    timeout_s: float = 30.0,
) -> Founding:
    """
    Run a node as `join` does, but found a mesh if the home has none.

    The arguments are those of `join`; *name* also names a new mesh.

    Raises:
        UsageError: An argument is invalid.
        Denied: This node has been revoked.
        Conflict: The home is in use.
    """
    plan = _Plan(
        "", _home_path(home), name or _host_name(),
        region, listen, peers, advertise, _relays(relay), mdns, beat_s, timeout_s,
    )  # fmt: skip
    return Founding(plan, session)


def _home_path(home: Path | str | None) -> Path:
    return (default_home() if home is None else Path(home).expanduser()).absolute()


def _host_name() -> str:
    return platform.node().partition(".")[0] or "node"


def _relays(relay: str | Sequence[str] | None) -> tuple[str, ...] | None:
    if relay is None:
        return None
    named = relay if isinstance(relay, list | tuple) else () if relay == "none" else (relay,)
    hint = "pass the first line of the output of `mesh relay`"
    try:
        relays = read_relays(named)
    except ValueError as error:
        raise UsageError(str(error), hint=hint) from None
    if not all(url.startswith(WEB) for url in relays):
        raise UsageError("a node inside a program cannot use an SSH host as its relay", hint=hint)
    return relays


def _check_address(address: object) -> None:
    if not isinstance(address, tuple) or [*map(type, address)] != [str, int]:
        raise UsageError(
            f"{address!r:.80} is not a pair of a host and a port",
            hint='pass a list such as [("10.0.0.5", 7340)]',
        )


@asynccontextmanager
async def _running(plan: _Plan) -> AsyncIterator[Node]:
    raise_open_files_limit()
    tickets = joining.split_tickets(plan.tickets)
    async with AsyncExitStack() as stack:
        while True:
            try:
                node = await stack.enter_async_context(_joined(plan, tickets.pop()))
                break
            except Denied:
                if not tickets:
                    raise
        yield node
        deadline_s = trio.current_time() + plan.timeout_s
        await _hand_over(node, plan.timeout_s)
        if not is_ephemeral(node.replica, node.node_key):
            # A short program would otherwise never have the log.
            await receive_log(node, deadline_s)


@asynccontextmanager
async def _joined(plan: _Plan, ticket: str) -> AsyncIterator[Node]:
    """Yield a node that is a member. A refusal leaves a new home as it was."""
    if not ticket and plan.on_founded is None and mesh_in(plan.home) is None:
        ticket = await _approved_ticket(plan)
    home = Home(plan.home)
    existing = joining.existing_files(plan.home)
    is_new, is_own_folder = not home.exists, not os.path.lexists(plan.home)  # noqa: ASYNC240
    try:
        routes = await routes_of(plan.home, plan.relays, plan.peers)
        await _prepare(plan, ticket, routes)
        if is_own_folder:
            # A relative home is often inside a checkout, and it holds the node's key.
            (plan.home / _GITIGNORE).write_text("*\n")
        opening = open_node(
            plan.home, listen=plan.listen, peers=plan.peers, advertise=plan.advertise,
            mdns=plan.mdns, region=plan.region, beat_s=plan.beat_s, routes=routes,
            bootstrap=Bootstrap(silence_s_max=plan.timeout_s), keeps_port=True,
        )  # fmt: skip
        async with with_services(opening, serve=True, housekeeping=True) as node:
            await _sync(node, plan.timeout_s, is_new=is_new and bool(ticket))
            _check_expiry(node, has_ticket=bool(ticket))
            is_new = False
            if plan.relays:
                await report_relays(node, plan.timeout_s)
            node.state.link.start(partial(watch_connections, needs_peer=not plan.on_founded), node)
            yield node
    except Denied, Precondition:
        if is_new and is_own_folder:
            (plan.home / _GITIGNORE).unlink(missing_ok=True)
        if is_new:
            joining.delete_node_files(home, existing)
        raise


async def _prepare(plan: _Plan, ticket: str, routes: Routes) -> None:
    if ticket:
        ticket = await ticket_for(
            plan.home, ticket, peers=plan.peers, mdns=plan.mdns, listen=plan.listen,
            routes=routes, timeout_s=plan.timeout_s,
        )  # fmt: skip
        # A program may be given a new ticket at each start.
        with suppress(OtherTicket):
            prepare_join(plan.home, ticket, plan.name, wall_ms())
    elif plan.on_founded is not None and mesh_in(plan.home) is None:
        plan.on_founded(init_mesh(plan.home, plan.name, wall_ms()).recovery_code)


async def _approved_ticket(plan: _Plan) -> str:
    """Get a ticket from a member on the local network. That needs a person at each machine."""
    problem = f"{plan.home} belongs to no mesh, and no ticket was given"
    if not plan.mdns:
        raise Precondition(problem, hint=_NO_TICKET)
    if not _has_terminal():
        hint = f"{_NO_TICKET}; to join on the local network, start the program in a terminal"
        raise Precondition(problem, hint=hint)
    try:
        return await ticket_from_nearby(plan.name, note=_tell, progress=lambda _: None)
    except Denied:
        raise
    except LocalError as error:
        raise Precondition(f"{problem}; {error.message}", hint=_NO_TICKET) from None


def _has_terminal() -> bool:
    # A service may have no such streams, and those of a notebook or an IDE have no descriptor.
    with suppress(AttributeError, OSError, ValueError):
        return os.isatty(sys.stdin.fileno())
    return False


def _tell(text: str) -> None:
    sys.stderr.write(f"{text}\n")


async def _sync(node: Node, timeout_s: float, *, is_new: bool) -> None:
    has_met_a_member = any(view.last_seen_ms for view in node.known_peers())
    status = node.status()
    is_confirmed = status["member"] and not status["provisional"]
    if is_new or not (is_confirmed or has_met_a_member):
        await _first_copy(node, timeout_s, is_new=is_new)
    await catch_up(node, timeout_s)
    if reason := node.replica.writer.session_grants.revocation_reason():
        raise Denied(reason, hint=REVOKED_HINT)


def _check_expiry(node: Node, *, has_ticket: bool) -> None:
    """Refuse a ticket that cannot renew an expired membership. Without one, reading still works."""
    ledger = node.replica.entry_store.ledger
    until_ms = ledger.member_until(node.node_key)
    if ledger.is_current_root(node.node_key) or not 0 < until_ms <= node.now().wall_ms:
        return
    problem = f"the membership of {node.home.path} expired at {iso(until_ms)}"
    remedy = "a ticket admits only a new node, so join with a new home"
    if has_ticket:
        raise Denied(problem, hint=remedy)
    log_warning(f"{problem}, so it can neither write nor sync; {remedy}")


async def _first_copy(node: Node, timeout_s: float, *, is_new: bool) -> None:
    began_s = trio.current_time()
    while True:
        status: dict[str, Any] = node.status()
        has_log = status["member"] and any(sync.has_caught_up for sync in node.link_syncs())
        if has_log and not status["key_wait"]:
            return
        waited_s = trio.current_time() - began_s
        if has_log and waited_s >= timeout_s:
            raise Unavailable(status["key_wait"], hint=KEY_REMEDY)
        try:
            joining.raise_refusal(status, waited_s)
        except Denied as error:
            hint = f"{node.home.path} keeps its first ticket; use a new home and a new ticket"
            raise (error if is_new else Denied(error.message, hint=hint)) from None
        if waited_s >= timeout_s:
            # Those on a relay say the most.
            dials = sorted(status["dials"], key=lambda one: not one["address"].startswith(WEB))
            tried = (f"; {one['address']}: {one['last_error']}" for one in dials[:3])
            has_answer = any(view.last_seen_ms for view in node.known_peers())
            remedy = joining.copy_remedy(status) or local_network_problem(status, sys.platform)
            hint = remedy or next(relay_problems(node), _NO_MEMBER)
            raise Unavailable(
                f"no member has sent the mesh's data within {timeout_s:g} s{''.join(tried)}",
                hint=_BUSY_MEMBER if has_answer else hint,
            )
        # The status is costly, and many nodes that join at once may share the member's machine.
        await trio.sleep(min(max(_POLL_S, waited_s / 5), _SLOW_POLL_S))


async def _hand_over(node: Node, timeout_s: float) -> None:
    """Hand over. A permanent member keeps its home, so it waits only while it has a peer."""
    if len(node.replica.entry_store.ledger.members()) == 1:
        return
    deadline_s = trio.current_time() + timeout_s
    must_wait = is_ephemeral(node.replica, node.node_key)
    while True:
        wait_s = min(CONTACT_S_MAX, deadline_s - trio.current_time())
        left = await hand_over(node, wait_s, stays=not must_wait)
        if left["done"]:
            return
        if node.replica.writer.session_grants.revocation() is not None:
            log_warning(
                "this node was revoked, so the mesh rejects its latest writes, unless an admin "
                f"runs: mesh adopt {node.node_key.hex()[:8]}"
            )
            return
        if trio.current_time() >= deadline_s or not (must_wait or await has_taker(node, left)):
            break
        await trio.sleep(_POLL_S)
    writes = ["its latest writes"] if left["writes"] else []
    what = ", ".join(writes + left["files"][:3])
    log_warning(
        f"this node stops before a permanent member has confirmed {what}; "
        f"keep {node.home.path}, and they are sent at its next start"
    )
