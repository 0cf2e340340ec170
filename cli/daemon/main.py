"""
The node's process, which `mesh up` and `mesh join` start (`cli.daemon.prefork`).

On a socket the parent hands it the home's lock, which stays with this process, and the options as
one line of JSON. What became of the start goes back as one line, so that the parent can say it with
a remedy.
"""

from __future__ import annotations

import gc
import json
import os
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from cli.daemon.sd_notify import Supervisor
from mesh.core.errors import LocalError, MeshError, Precondition
from mesh.core.limits import BEAT_MS
from mesh.core.progress import Report, reported_to

Told = Callable[[Mapping[str, Any]], None]

#: Python looks for circles of garbage after so many new objects, and not after 700: a node makes
#: hardly any, and a seventh of the time in which it takes entries in went into that search. Costs
#: 1 MB. The interpreter is the host's where a node is embedded, so it is set here alone.
COLLECT_AFTER: Final = (50_000, 20, 100)
#: How often it looks whether its home is still its own. A guess.
HOME_S: Final = 10.0


class Options(NamedTuple):
    """How a node is to run; see `mesh up --help`."""

    home: str
    listen: tuple[tuple[str, int], ...] = ()
    peers: tuple[tuple[str, int], ...] = ()
    #: None: where it listens.
    advertise: tuple[tuple[str, int], ...] | None = None
    #: Where programs with tokens and the page come in.
    http: tuple[tuple[str, int], ...] = ()
    mdns: bool = True
    region: str = ""
    record: str = ""
    beat_s: float = BEAT_MS / 1000
    #: Where to write a back-up each hour; nowhere if it is empty.
    backup_folder: str = ""
    #: Where figures are to be had by HTTP, None: nowhere.
    metrics: tuple[str, int] | None = None
    #: What people have said of the above, now or at an earlier start; kept once the node runs.
    #: None if the home has it so already.
    said: dict[str, Any] | None = None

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


def run(options: Options, ready: Told, progress: Report = lambda _: None) -> None:
    """
    Run the node until it is asked to stop.

    Args:
        options: How it is to run.
        ready: Called once, when the node can be spoken to, with its `node_id` and `listen`.
        progress: Called before that, from any thread, with how far a long start has come.

    Raises:
        MeshError: It could not start, or could not go on.
    """
    # What is loaded until it runs is no garbage, and to look for some took a tenth of the start.
    gc.disable()
    import trio  # noqa: PLC0415 - the client commands import this module's `Options` alone

    from mesh.storage.keyfile import disable_core_dumps  # noqa: PLC0415 - as above

    disable_core_dumps()
    supervisor, is_starting = Supervisor.take(), True

    def report(text: str) -> None:
        # A node that runs reads its log again after a failure; nobody waits for that here.
        if is_starting:
            supervisor.tell(f"STATUS={text}")
            progress(text)

    def started(data: Mapping[str, Any]) -> None:
        nonlocal is_starting
        is_starting = False
        ready(data)

    try:
        with reported_to(report):
            trio.run(_run, options, supervisor, started, report)
    except BaseExceptionGroup as group:
        raise _first(group) from group


async def _run(options: Options, supervisor: Supervisor, ready: Told, report: Report) -> None:
    import trio  # noqa: PLC0415 - as above

    from mesh.api.background import lasting  # noqa: PLC0415 - as above
    from mesh.api.http.listener import bind_web  # noqa: PLC0415 - as above
    from mesh.api.socket.server import bind_socket, serve  # noqa: PLC0415 - as above
    from mesh.features.backup.snapshots import save_rebuilt  # noqa: PLC0415 - as above
    from mesh.node.bootstrap import borrow  # noqa: PLC0415 - as above
    from mesh.node.node import open_node  # noqa: PLC0415 - as above
    from mesh.transport import tcp  # noqa: PLC0415 - as above

    stop = trio.Event()
    await borrow(Path(options.home), options.peers, partial(_report_loan, report))
    async with open_node(
        options.home,
        listen=options.listen,
        peers=options.peers,
        mdns=options.mdns,
        region=options.region,
        record=Path(options.record) if options.record else None,
        advertise=options.advertise,
        beat_s=options.beat_s,
    ) as node:
        await save_rebuilt(node, report)
        web = await bind_web(node, options.http)
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                # Whoever reads that it is ready may stop it at once.
                await nursery.start(_stop_on_signals, stop)
                await nursery.start(stay_in, node.home.lock_path)
                if options.said is not None:
                    from cli.daemon import settings  # noqa: PLC0415 - it brings click along

                    settings.save(node.home.path, options.said)
                if options.metrics is not None:
                    nursery.start_soon(_serve_metrics, node, options.metrics)
                nursery.start_soon(_show_life, supervisor)
                ready(
                    {
                        "node_id": node.node_key.hex(),
                        "listen": [tcp.text_of(at) for at in node.listen_addresses],
                        "http": [tcp.text_of(at) for at in tcp.bound_addresses(web)],
                        "pid": os.getpid(),
                    }
                )
                supervisor.tell("READY=1", f"STATUS=node {node.node_key.hex()[:8]} is up")
                # Loaded while whoever has waited goes on; a call waits at the socket meanwhile.
                for what, run in _beside(node, options).items():
                    nursery.start_soon(lasting, node, what, run)
                collect_garbage()
                # Returns after `stop`, when it has given its last answers.
                await serve(node, listener, stop, web)
                supervisor.tell("STOPPING=1")
                nursery.cancel_scope.cancel()


def _report_loan(report: Report, came: int) -> None:
    from cli.output.processes import size  # noqa: PLC0415 - for a new member alone

    report(f"{size(came)} of the log have come")


def collect_garbage() -> None:
    """From now on, and not among all that a start has loaded, which stays."""
    gc.set_threshold(*COLLECT_AFTER)
    gc.freeze()
    gc.enable()


def _beside(node: Any, options: Options) -> dict[str, Callable[[], Awaitable[None]]]:
    """What the node does by itself, by what it is for."""
    from cli.daemon import settings  # noqa: PLC0415 - as above
    from mesh.features.automation.expiry import watch_expiry  # noqa: PLC0415 - as above
    from mesh.features.automation.runner import control  # noqa: PLC0415 - as above
    from mesh.features.backup.schedule import back_up_hourly  # noqa: PLC0415 - as above
    from mesh.features.backup.snapshots import keep_saved  # noqa: PLC0415 - as above
    from mesh.features.files.log_publisher import publish_logs  # noqa: PLC0415 - as above
    from mesh.features.files.replication import replicate  # noqa: PLC0415 - as above
    from mesh.features.monitoring.monitor import watch_over  # noqa: PLC0415 - as above
    from mesh.features.processes.service import supervise  # noqa: PLC0415 - as above
    from mesh.features.tasks.claim_reaper import keep  # noqa: PLC0415 - as above
    from mesh.features.tasks.delegation import serve as delegate  # noqa: PLC0415 - as above

    now = partial(settings.now, node.home.path)
    found: dict[str, Callable[[], Awaitable[None]]] = {
        "sessions": partial(keep, node),
        "state": partial(keep_saved, node),
        "files": partial(
            replicate, node, lambda: now().get("files_quota_mb", settings.FILES_QUOTA_MB) << 20
        ),
        "logs": partial(publish_logs, node),
        "triggers": partial(control, node),
        "helpers": partial(delegate, node),
        "expiry": partial(watch_expiry, node),
        "processes": partial(supervise, node, lambda: now().get("programs", ())),
        "alerts": partial(watch_over, node, now, options.backup_folder),
    }
    if options.backup_folder:
        secret = partial(_said, now, "backup_passphrase_file")
        found["back-ups"] = partial(back_up_hourly, node, Path(options.backup_folder), secret)
    return found


def _said(now: Callable[[], Mapping[str, Any]], name: str) -> str:
    return str(now().get(name, ""))


async def _serve_metrics(node: Any, address: tuple[str, int]) -> None:
    from mesh.api.http.metrics import serve_metrics  # noqa: PLC0415 - only where it is asked for

    await serve_metrics(node, address)


async def stay_in(lock: Path, task_status: Any) -> None:
    """
    Return never, and fail once the home of this *lock* was deleted, moved or replaced.

    No command reaches such a node any more, and it would hold its port, and go on with a key that
    may run again from a back-up.
    """
    import trio  # noqa: PLC0415 - as above

    # In a thread: a slow disk must not hold up the links.
    held = await trio.to_thread.run_sync(_file_at, lock)
    task_status.started()
    while True:
        await trio.sleep(HOME_S)
        if await trio.to_thread.run_sync(_file_at, lock) != held:
            raise Precondition(
                f"the home {lock.parent} was taken away while its node ran",
                hint="put it back, or restore a back-up, then: mesh up",
            )


def _file_at(path: Path) -> tuple[int, int] | None:
    """Which file has this name; None if there is none."""
    try:
        found = path.stat()
    except FileNotFoundError:
        return None
    return found.st_dev, found.st_ino


async def _show_life(supervisor: Supervisor) -> None:
    """Tell the service manager that this loop still turns, as often as it asks for."""
    import trio  # noqa: PLC0415 - as above

    while supervisor.beat_s:
        supervisor.tell("WATCHDOG=1")
        await trio.sleep(supervisor.beat_s)


async def _stop_on_signals(stop: Any, task_status: Any) -> None:
    import trio  # noqa: PLC0415 - as above

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        task_status.started()
        async for _ in signals:
            stop.set()


def _first(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """The error that people are told: of several the first, out of all its groups."""
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def main(arguments: Sequence[str] | None = None) -> int:
    """The background process; its first argument is the number of its socket."""
    gc.disable()  # As `run` says.
    from mesh.storage.home import Home, HomeLock  # noqa: PLC0415 - for this process alone

    # The parent has its own to load meanwhile. What fails here fails again in `run`, and is told.
    with suppress(Exception):
        import_module("mesh.node.node")
    parent = socket.socket(fileno=int((sys.argv[1:] if arguments is None else arguments)[0]))
    locks = socket.recv_fds(parent, 1, 1)[1]
    with parent.makefile() as lines:
        told_line = lines.readline()
    if not locks or not told_line.endswith("\n"):
        return 0
    options, pipe = Options.decode(told_line), parent.detach()
    Home(Path(options.home)).keep(HomeLock(locks[0]))

    def say(document: Mapping[str, Any]) -> None:
        with suppress(ConnectionError):
            os.write(pipe, json.dumps(document).encode() + b"\n")

    def tell(document: Mapping[str, Any]) -> None:
        nonlocal pipe
        if pipe >= 0:
            say(document)
            os.close(pipe)
            pipe = -1

    try:
        # It outlives the folder in which the command was typed.
        os.chdir("/")
        run(options, lambda data: tell({"data": data}), lambda text: say({"progress": text}))
    except MeshError as error:
        tell({"error": _described(error), "exit_code": error.exit_code})
        return error.exit_code
    except Exception as error:  # noqa: BLE001 - the parent says it, or the log does
        told = LocalError(f"the node failed: {type(error).__name__}: {error}")
        tell({"error": _described(told), "exit_code": 1})
        _log(options, error)
        return 1
    return 0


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
