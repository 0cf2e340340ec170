"""A node embedded in a trio program, with the same methods as a connected session."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio
from attrs import evolve

from capability.errors import CapabilityError
from crdt.classes import frozen
from mesh.api import settings
from mesh.api.background import run_with_restart, services
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.link import Caller
from mesh.api.sdk.process.helpers import BackgroundTasks
from mesh.api.sdk.process.termination import TERMINATION
from mesh.api.sdk.session import Session
from mesh.api.sdk.state import SessionState
from mesh.core.addresses import is_ssh
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.core.inputs import Address
from mesh.core.limits import BEAT_MS
from mesh.core.relays import WEB
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.node import node as plain
from mesh.observe.loading import collector_paused
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.envelope import as_mesh_error
from mesh.storage.mounts import shared_mount_warning
from mesh.transport.routes import TCP_ONLY, Routes
lazy from mesh.features.events.watch import EventStream
lazy from mesh.operations.args import WatchArgs

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

    from mesh.node.parts import Parts

#: A program is warned when it blocks its node for a heartbeat, within these bounds. Guesses.
_BLOCKED_S_MIN: Final = 1.0
_BLOCKED_S_MAX: Final = 5.0


class Node(plain.Node, Session):
    """A mesh node that runs in this process and has the SDK's methods; see `open_node`."""

    def __init__(self, parts: Parts, group: BackgroundTasks) -> None:
        plain.Node.__init__(self, parts)
        self.caller = Caller.of("")
        self.state = SessionState(self, group, self.home.path)
        self._has_reaped = False

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        spec = OPERATIONS.get(operation)
        if spec is None:
            raise NotFound(
                f"there is no operation named {operation!r:.60}",
                hint="`mesh help --all` lists the operations",
            )
        if spec.is_stream:
            raise UsageError(
                f"the operation {operation} is an endless stream, so it has no result to return",
                hint="iterate over `events()` instead",
            )
        if spec.acts and not self._has_reaped:
            self._has_reaped = True
            await self.settled()
            await release_dead_claims(self)
        # A long poll waits only for a caller whose departure cancels it.
        context = evolve(self._context(), has_listener=spec.is_long_poll)
        try:
            result = await perform(context, spec, arguments)
        except CapabilityError as error:
            raise as_mesh_error(error) from error
        for warning in context.warnings:
            log_warning(warning)
        return result

    async def follow(self, arguments: dict[str, Any]) -> EmbeddedEvents:
        checked = check(OPERATIONS["watch"].arguments, arguments)
        args = WatchArgs(
            node=checked["node"],
            cursor=checked["cursor"],
            types=checked["types"],
            limit=checked["limit"],
            outside=checked["outside"],
            marks=checked["marks"],
        )
        return EmbeddedEvents(EventStream.begin(self._context(), args))

    def _context(self) -> Context:
        return Context(self, is_running=True, stop=_refuse_to_stop)


@frozen(eq=False)
class EmbeddedEvents:
    """The event stream of a node that runs in this process."""

    stream: EventStream

    async def next(self) -> dict[str, Any]:
        return dict(await self.stream.next())

    async def aclose(self) -> None:
        self.stream.close()


def _refuse_to_stop() -> None:
    raise Precondition(
        "this node runs inside a Python program, so it cannot be stopped by a command",
        hint="end that program, or leave its `init`, `open_node` or `join` block",
    )


@asynccontextmanager
async def open_node(
    home: Path | str,
    *,
    listen: Sequence[Address] = plain.LISTEN,
    peers: Sequence[Address] = (),
    mdns: bool = True,
    name: str | None = None,
    region: str = "",
    record: Path | None = None,
    advertise: Sequence[Address] | None = None,
    is_offline: bool = False,
    beat_s: float = BEAT_MS / 1000,
    serve: bool = False,
    housekeeping: bool = False,
    programs: bool = False,
) -> AsyncIterator[Node]:
    """
    Run a node and its background services for the duration of an `async with` block.

    However the block ends, buffered writes are appended and peers are notified.

    Args:
        home: A home from `init_mesh` or `prepare_join`; locked while the node runs.
        listen: Where to accept peers; empty for a node that only dials. Port 0 picks a free one.
        peers: Addresses where peers may be listening, besides the remembered ones.
        mdns: Whether to announce this node and discover peers on the local network.
        name: Overrides the node's name for this run.
        region: A label for the node's location; its agents are offered tasks with that label first.
        record: A new folder in which to record all inputs, for replay.
        advertise: The addresses that peers should dial, if they differ from *listen*.
        is_offline: Never dial. With no listeners and no mDNS, the network is not used at all.
        beat_s: The heartbeat interval in seconds.
        serve: Serve the home's socket, so that `mesh` and `mesh.connect` work beside this program.
        housekeeping: Keep copies of attached files, and delete expired files and logs.
        programs: Start and supervise the programs that the `programs` setting allows.

    Raises:
        UsageError: `beat_s` is out of range, or `region` is not a valid name.
        NotFound: The home does not exist.
        Precondition: The home belongs to no mesh yet, or other users can access it.
        Conflict: Another process is using the home or one of the addresses.
        StorageError: The disk failed, or the database is damaged.
    """
    opening = plain.open_node(
        home, listen=listen, peers=peers, mdns=mdns, name=name, region=region, record=record,
        advertise=advertise, is_offline=is_offline, beat_s=beat_s, keeps_port=True,
        routes=await routes_of(Path(home), None, peers),
    )  # fmt: skip
    async with with_services(
        opening, serve=serve, housekeeping=housekeeping, programs=programs, alerts=not is_offline
    ) as node:
        if not is_offline:
            node.state.link.start(_warn_if_blocked, node, time.monotonic())
        yield node


async def routes_of(home: Path, relays: Sequence[str] | None, peers: Sequence[Address]) -> Routes:
    """Return the routes of a node inside a program. Without *relays*, the saved ones apply."""
    if relays is None:
        # The services warn of an invalid file.
        relays = SavedSettings(home, warn=lambda _: None)().get("relays")
    # Only `mesh up` logs in to SSH hosts.
    relays = relays and [url for url in map(str, relays) if url.startswith(WEB)]
    return await TCP_ONLY.changed(relays=relays, peers=[at for at in peers if not is_ssh(at)])


@asynccontextmanager
async def with_services(
    opening: AbstractAsyncContextManager[plain.Node],
    *,
    serve: bool,
    housekeeping: bool,
    programs: bool = False,
    alerts: bool = True,
) -> AsyncIterator[Node]:
    """Run the node of *opening* with its background services; see `open_node`."""
    async with opening as running, _embedded(running) as (node, group):
        if warning := shared_mount_warning(node.home.path):
            log_warning(warning)
        await _start_services(
            node, group, housekeeping=housekeeping, programs=programs, alerts=alerts
        )
        async with _serving(node) if serve else nullcontext():
            yield node


async def _warn_if_blocked(node: Node, ran_s: float) -> None:
    """Warn when the node's thread has been held up, and again whenever that lasts twice as long."""
    limit_s = min(max(node.beats.beat_ms / 1000, _BLOCKED_S_MIN), _BLOCKED_S_MAX)
    while True:
        try:
            await trio.sleep(_BLOCKED_S_MIN)
        finally:
            # The blocking call may be the program's last.
            blocked_s, ran_s = time.monotonic() - ran_s, time.monotonic()
            if blocked_s > limit_s + _BLOCKED_S_MIN:
                limit_s = 2 * blocked_s
                log_warning(
                    f"this program blocked its node for about {blocked_s:.0f} s; without its "
                    "heartbeats, other agents may take over its tasks. Make blocking calls with "
                    "trio.to_thread.run_sync, or use mesh.join instead of open_node"
                )


@asynccontextmanager
async def _embedded(running: plain.Node) -> AsyncIterator[tuple[Node, TaskGroup]]:
    """Add the SDK's methods to *running*, and yield it with a group for its background tasks."""
    background = BackgroundTasks()
    node = Node(running._parts, background)  # noqa: SLF001 - it is the same node
    running.services.on_close(node.services.close)
    try:
        with TERMINATION.session():
            async with background:
                yield node, background.group
    finally:
        await node.leave()


async def _start_services(
    node: Node, group: TaskGroup, *, housekeeping: bool, programs: bool, alerts: bool
) -> None:
    saved = SavedSettings(node.home.path)
    with collector_paused():
        found = services(
            node,
            saved,
            saved().get("backup_folder", ""),
            housekeeping=housekeeping,
            programs=programs,
            alerts=alerts,
            is_embedded=True,
        )
    for name, run in found.items():
        group.start_soon(run_with_restart, node, name, run)
    # Services register themselves in their first step, and the caller's first call may need them.
    # Trio orders the tasks of one round arbitrarily, so this takes two.
    await trio.lowlevel.checkpoint()
    await trio.lowlevel.checkpoint()


@asynccontextmanager
async def _serving(node: Node) -> AsyncIterator[None]:
    """Serve the node's socket during the block, then let the calls in progress finish."""
    from mesh.api.http.listener import bind_web  # noqa: PLC0415 - only on request
    from mesh.api.socket import server  # noqa: PLC0415 - as above

    stop = trio.Event()
    stopped = trio.Event()

    async def run() -> None:
        await server.serve(node, listener, stop, web, on_down=_refuse_to_stop)
        stopped.set()

    # An error in the block is the program's, and no crash of the node.
    with server.bind_socket(node.home, outlasts_errors=False) as listener:
        # `mesh ui` has saved its address. The services warn of an invalid file.
        saved = SavedSettings(node.home.path, warn=lambda _: None)
        web = await bind_web(node, saved().get("http", ()))
        async with BackgroundTasks() as background:
            background.group.start_soon(run)
            yield
            stop.set()
            await stopped.wait()


class SavedSettings:
    """
    The current settings of `config.toml`, and the saved options, that apply to an embedded node.

    An invalid setting or file is ignored with a warning, since it must not stop the program.
    """

    def __init__(self, home: Path, warn: Callable[[str], None] = log_warning) -> None:
        self._home = home
        self._warn = warn
        self._last_problems: list[str] = []

    def __call__(self) -> dict[str, Any]:
        values: dict[str, Any] = {}
        problems: list[str] = []
        for path in settings.files(self._home):
            try:
                found = settings.read_file(path)
            except UsageError as error:
                problems.append(f"{path} is ignored: {error.__cause__}")
                continue
            for name, setting in settings.SETTINGS.items():
                try:
                    if setting.is_embedded and name in found:
                        values[name] = setting.read(found[name])
                except (ValueError, TypeError) as error:
                    problems.append(f"{name} in {path} is ignored: {error}")
        for problem in problems:
            if problem not in self._last_problems:
                self._warn(f"{problem}; correct it with `mesh config set`")
        self._last_problems = problems
        return values
