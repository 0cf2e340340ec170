"""
The node's process, which `mesh up` and `mesh join` start (see `cli.daemon.spawn`).

Over a socket, the parent sends it the lock on the home, which it keeps, and the options as one JSON
line. It replies with the outcome of the start, so that the parent can report an error with a
remedy.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from cli.daemon.sd_notify import ServiceManager
from mesh.core.errors import LocalError, MeshError, Precondition
from mesh.core.limits import BEAT_MS
from mesh.core.progress import Report, report_progress_to

OnReady = Callable[[Mapping[str, Any]], None]

#: Garbage collection thresholds, raised from Python's 700. A node creates few cycles, and
#: collection took a seventh of the time spent applying entries. This costs 1 MB. It is set only
#: here, because an embedded node does not own its interpreter.
COLLECT_AFTER: Final = (50_000, 20, 100)
#: Within this time after a pruning, every service has moved to the new state.
_RELEASE_S: Final = 8.0
#: The commit thread waits this long for the interpreter's lock after each statement, while the
#: event loop computes. Python's default is 5 ms.
SWITCH_S: Final = 0.001
#: How often the node checks that its home still exists.
HOME_CHECK_S: Final = 10.0


class Options(NamedTuple):
    """The settings with which the node's process starts; see `mesh up --help`."""

    home: str
    listen: tuple[tuple[str, int], ...] = ()
    peers: tuple[tuple[str, int], ...] = ()
    #: None advertises the listening addresses.
    advertise: tuple[tuple[str, int], ...] | None = None
    #: Addresses of the web UI and the HTTP API.
    http: tuple[tuple[str, int], ...] = ()
    mdns: bool = True
    region: str = ""
    record: str = ""
    beat_s: float = BEAT_MS / 1000
    #: The folder for hourly backups; empty disables them.
    backup_folder: str = ""
    #: The address of the metrics endpoint; None disables it.
    metrics: tuple[str, int] | None = None
    #: The bearer token that callers of that endpoint must send; empty if only this machine calls.
    metrics_token: str = ""
    #: Relays through which to dial peers and accept them. None uses those of the ticket.
    relays: Sequence[str] | None = None
    #: The command that reaches those of `peers` that TCP does not.
    dial_command: str = ""
    #: The explicit settings, from this or an earlier start, to save once the node is running. None
    #: if they are already saved.
    unsaved_settings: dict[str, Any] | None = None

    def encode(self) -> str:
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, text: str) -> Options:
        found = json.loads(text)
        for key in ("listen", "peers", "advertise", "http"):
            if found[key] is not None:
                found[key] = tuple((str(host), int(port)) for host, port in found[key])
        if found["metrics"] is not None:
            found["metrics"] = tuple(found["metrics"])
        return cls(**found)


def import_services() -> None:
    """
    Import most of the services' code before `run`, while Ctrl-C still ends the process at once.

    Otherwise `run` does so once the node is ready, and a stop has to wait for it. That suits only
    a background node, whose parent is waiting to exit.
    """
    gc.disable()  # See `run`.
    # The health checks import nearly all services, and the monitor runs them at once.
    import_module("mesh.features.monitoring.checks")
    import_module("mesh.features.monitoring.monitor")


def run(options: Options, ready: OnReady, progress: Report = lambda _: None) -> None:
    """
    Run the node until it is asked to stop.

    Args:
        options: The node's options.
        ready: Called once, with `node_id` and `listen`, when the node accepts calls.
        progress: Called before that, from any thread, with the progress of a long start.

    Raises:
        MeshError: The node could not start or continue.
    """
    # Start-up creates no garbage, and collecting took a tenth of its time.
    gc.disable()
    import trio  # noqa: PLC0415 - the client commands import this module's `Options` alone

    from mesh.observe.limits import raise_open_files_limit  # noqa: PLC0415 - as above
    from mesh.storage.keyfile import disable_core_dumps  # noqa: PLC0415 - as above

    disable_core_dumps()
    raise_open_files_limit()
    manager = ServiceManager.take()
    is_starting = True

    def report(text: str) -> None:
        # A running node may reread its log after a failure, but no one waits for that here.
        if is_starting:
            manager.notify(f"STATUS={text}")
            progress(text)

    def started(data: Mapping[str, Any]) -> None:
        nonlocal is_starting
        is_starting = False
        ready(data)

    try:
        with report_progress_to(report):
            trio.run(_run_with_routes, options, manager, started, report)
    except BaseExceptionGroup as group:
        raise _first(group) from group


async def _run_with_routes(
    options: Options, manager: ServiceManager, ready: OnReady, report: Report
) -> None:
    from mesh.transport.routes import open_routes  # noqa: PLC0415 - as above

    async with open_routes(options.relays, options.peers, options.dial_command) as routes:
        await _run(options, manager, ready, report, routes)


async def _run(
    options: Options, manager: ServiceManager, ready: OnReady, report: Report, routes: Any
) -> None:
    import trio  # noqa: PLC0415 - as above

    from mesh.api.http.listener import bind_web  # noqa: PLC0415 - as above
    from mesh.api.socket.server import bind_socket, serve  # noqa: PLC0415 - as above
    from mesh.features.backup.snapshots import save_rebuilt  # noqa: PLC0415 - as above
    from mesh.node.bootstrap import Bootstrap  # noqa: PLC0415 - as above
    from mesh.node.node import open_node  # noqa: PLC0415 - as above
    from mesh.transport import tcp  # noqa: PLC0415 - as above

    stop = trio.Event()
    async with open_node(
        options.home,
        listen=options.listen,
        peers=options.peers,
        mdns=options.mdns,
        region=options.region,
        record=Path(options.record) if options.record else None,
        advertise=options.advertise,
        beat_s=options.beat_s,
        routes=routes,
        bootstrap=Bootstrap(partial(_report_bootstrap, report)),
    ) as node:
        await save_rebuilt(node, report)
        web = await bind_web(node, options.http)
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                # Handle signals before reporting readiness: the caller may stop the node at once.
                await nursery.start(_stop_on_signals, node, stop)
                await nursery.start(watch_home, node.home.lock_path)
                if options.unsaved_settings is not None:
                    from cli.daemon import settings  # noqa: PLC0415 - it imports click

                    settings.save(node.home.path, options.unsaved_settings)
                if options.metrics is not None:
                    nursery.start_soon(_serve_metrics, node, options.metrics, options.metrics_token)
                nursery.start_soon(_ping_watchdog, manager)
                tunnels = [row["host"] for row in node.tunnel_rows()]
                ready(
                    {
                        "node_id": node.node_key.hex(),
                        "listen": [tcp.text_of(at) for at in node.listen_addresses],
                        "http": [tcp.text_of(at) for at in tcp.bound_addresses(web)],
                        "pid": os.getpid(),
                        **({"tunnels": tunnels} if tunnels else {}),
                    }
                )
                manager.notify("READY=1", f"STATUS=node {node.node_key.hex()[:8]} is up")
                # Import these after reporting readiness; calls queue at the socket meanwhile.
                _start_services(node, options.backup_folder, nursery)
                tune_interpreter()
                # Returns after `stop`, once the last responses are sent.
                await serve(node, listener, stop, web)
                manager.notify("STOPPING=1")
                nursery.cancel_scope.cancel()


def _report_bootstrap(report: Report, received: int) -> None:
    from cli.output.processes import size  # noqa: PLC0415 - only for a new member

    if received:
        report(f"received {size(received)} of the log")
    else:
        report("waiting for a member that is sending the log to other new members")


def tune_interpreter() -> None:
    """Enable garbage collection, exempting what was loaded at the start; switch threads often."""
    gc.set_threshold(*COLLECT_AFTER)
    gc.freeze()
    sys.setswitchinterval(SWITCH_S)
    gc.enable()


async def _free_pruned_state(node: Any) -> None:
    """Collect the state that a pruning has replaced. Full collections are otherwise very rare."""
    import trio  # noqa: PLC0415 - as above

    swaps = trio.Semaphore(0)
    node.pruner.after_swap.append(swaps.release)
    while True:
        await swaps.acquire()
        await trio.sleep(_RELEASE_S)
        gc.unfreeze()
        gc.collect()


def _start_services(node: Any, backup_folder: str, nursery: Any) -> None:
    from cli.daemon import settings  # noqa: PLC0415 - as above
    from mesh.api.background import run_with_restart, services  # noqa: PLC0415 - as above

    current = partial(settings.current, node.home.path)
    for name, run in services(node, current, backup_folder).items():
        nursery.start_soon(run_with_restart, node, name, run)
    nursery.start_soon(_free_pruned_state, node)


async def _serve_metrics(node: Any, address: tuple[str, int], token: str) -> None:
    from mesh.api.http.metrics import serve_metrics  # noqa: PLC0415 - only if metrics are enabled

    await serve_metrics(node, address, token)


async def watch_home(lock: Path, task_status: Any) -> None:
    """
    Watch the node's *lock* file; raise once its home is deleted, moved or replaced.

    No command can reach such a node. It would keep its port, and keep signing with a key that may
    be in use again from a backup.
    """
    import trio  # noqa: PLC0415 - as above

    # In a thread, so that a slow disk does not stall peer connections.
    inode = await trio.to_thread.run_sync(_file_at, lock)
    task_status.started()
    while True:
        await trio.sleep(HOME_CHECK_S)
        if await trio.to_thread.run_sync(_file_at, lock) != inode:
            raise Precondition(
                f"the home {lock.parent} was removed while its node was running",
                hint="put it back, or restore a backup, then: mesh up",
            )


def _file_at(path: Path) -> tuple[int, int] | None:
    """Return the device and inode at *path*, or None if it does not exist."""
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_dev, found.st_ino


async def _ping_watchdog(manager: ServiceManager) -> None:
    """Ping the service manager's watchdog, which shows that the event loop is running."""
    import trio  # noqa: PLC0415 - as above

    while manager.ping_s:
        manager.notify("WATCHDOG=1")
        await trio.sleep(manager.ping_s)


async def _stop_on_signals(node: Any, stop: Any, task_status: Any) -> None:
    from cli.stop_requests import StopRequests  # noqa: PLC0415 - as above

    with StopRequests().received() as signals:
        task_status.started()
        if await anext(signals) == signal.SIGTERM:
            await _outlast_workers(node, signals)
        stop.set()
        async for _ in signals:
            continue


async def _outlast_workers(node: Any, signals: AsyncIterator[int]) -> None:
    """
    Keep the node up for the workers that have got SIGTERM too.

    A second request to stop ends the wait for the workers' graces.
    """
    import trio  # noqa: PLC0415 - as above

    from mesh.features.runs.graces import outlast_graces  # noqa: PLC0415 - as above
    from mesh.replica.transient import is_ephemeral  # noqa: PLC0415 - as above

    async def cancel_at_signal(scope: trio.CancelScope) -> None:
        await anext(signals)
        scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_at_signal, nursery.cancel_scope)
        await outlast_graces(node)
        nursery.cancel_scope.cancel()
    if is_ephemeral(node.replica, node.node_key):
        from mesh.features.cluster.handover import outlast_workers  # noqa: PLC0415 - rare

        await outlast_workers(node)


def _first(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Return the first error in nested exception groups, which is the one reported."""
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def main(arguments: Sequence[str] | None = None) -> int:
    """
    Run the node's background process, and return its exit code.

    The first argument is the file descriptor of a socket to the command that started it.
    """
    gc.disable()  # See `run`.
    from mesh.storage.home import Home, HomeLock  # noqa: PLC0415 - only in this process

    parent = socket.socket(fileno=int((sys.argv[1:] if arguments is None else arguments)[0]))
    locks = socket.recv_fds(parent, 1, 1)[1]
    with parent.makefile() as lines:
        options_line = lines.readline()
    if not locks or not options_line.endswith("\n"):
        return 0
    options = Options.decode(options_line)
    pipe = parent.detach()
    Home(Path(options.home)).keep(HomeLock(locks[0]))

    def send(document: Mapping[str, Any]) -> None:
        with suppress(ConnectionError):
            os.write(pipe, json.dumps(document).encode() + b"\n")

    def send_last(document: Mapping[str, Any]) -> None:
        nonlocal pipe
        if pipe >= 0:
            send(document)
            os.close(pipe)
            pipe = -1

    try:
        leave_working_directory()
        run(options, lambda data: send_last({"data": data}), lambda text: send({"progress": text}))
    except MeshError as error:
        send_last({"error": _described(error), "exit_code": error.exit_code})
        return error.exit_code
    except Exception as error:  # noqa: BLE001 - reported by the parent and in the log
        failure = LocalError(f"the node failed: {type(error).__name__}: {error}")
        send_last({"error": _described(failure), "exit_code": 1})
        _log(options, error)
        return 1
    return 0


def leave_working_directory() -> None:
    """Leave the caller's folder, which the node may outlive, and keep finding certificates."""
    with suppress(FileNotFoundError):  # The folder is gone already.
        if file := os.environ.get("SSL_CERT_FILE"):
            os.environ["SSL_CERT_FILE"] = str(Path(file).absolute())
        if folders := os.environ.get("SSL_CERT_DIR"):
            paths = [str(Path(it).absolute()) for it in folders.split(os.pathsep) if it]
            os.environ["SSL_CERT_DIR"] = os.pathsep.join(paths)
    os.chdir("/")


def _described(error: MeshError) -> dict[str, Any]:
    return {
        "code": error.code,
        "message": error.message,
        "hint": error.hint,
        "retryable": error.retryable,
    }


def _log(options: Options, error: Exception) -> None:
    import traceback  # noqa: PLC0415 - when it is needed

    from mesh.core.effects import Log  # noqa: PLC0415 - as above
    from mesh.observe.logs import NodeLog  # noqa: PLC0415 - as above
    from mesh.storage.home import Home  # noqa: PLC0415 - as above

    lines = "".join(traceback.format_exception(error))
    log = NodeLog.at(Home(Path(options.home)).log_path)
    log(Log("error", "node.failed", (("error", str(error)), ("trace", tuple(lines.split("\n"))))))
    log.close()


if __name__ == "__main__":
    sys.exit(main())
