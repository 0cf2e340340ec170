"""`mesh up` and `mesh down`: start and stop the node."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click

from cli import interrupts
from cli.app import App, format_error
from cli.parsing.addresses import HTTP, LISTEN, PEER
from cli.parsing.options import command
from cli.parsing.parameter_types import RegionType, SecondsType
from mesh.core.address_forms import HTTP_DEFAULT, LISTEN_DEFAULT, Address
from mesh.core.errors import LocalError, MeshError, Unknown
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN

region_option: Final = click.option(
    "--region",
    type=RegionType(),
    help="Set this node's location label, such as us-east. Its agents are offered the tasks with "
    "that label first.",
)


def running_options(function: Any) -> Any:
    """Add the click options that `mesh up` and `mesh join` share, such as --listen and --peer."""
    for option in (
        click.option("--foreground", is_flag=True, help="Run in this terminal until interrupted."),
        click.option(
            "--beat",
            type=SecondsType(BEAT_MS_MIN / 1000),
            metavar="S",
            help=f"Send a heartbeat to peers every S seconds. Default: {BEAT_MS / 1000:g}.",
        ),
        region_option,
        click.option(
            "--reset",
            is_flag=True,
            help="Discard the options, such as --listen and --peer, saved by earlier starts.",
        ),
        click.option(
            "--mdns/--no-mdns",
            default=None,
            help="Discover members on the local network. Default: yes.",
        ),
        click.option(
            "--relay",
            "relays",
            multiple=True,
            metavar="URL",
            help="Reach peers through this `mesh relay`, or through ssh://[USER@]HOST[:PORT], as "
            "when both are behind NAT; `none` turns it off. Default: the ticket's. Repeatable.",
        ),
        click.option(
            "--advertise",
            multiple=True,
            metavar="HOST:PORT",
            help="Tell peers to connect to this address, as behind NAT; `none` advertises nothing.",
        ),
        click.option(
            "--peer",
            "peers",
            type=PEER,
            multiple=True,
            metavar="HOST:PORT",
            help="Connect to the node at this address, or at ssh://HOST. Repeatable.",
        ),
        click.option(
            "--listen",
            type=LISTEN,
            multiple=True,
            metavar="HOST:PORT",
            help=f"Listen for peers here; port 0 picks a free one. Default: {LISTEN_DEFAULT}, "
            "on every interface.",
        ),
    ):
        function = option(function)
    return function


def _given(
    *,
    listen: tuple[Address, ...],
    mdns: bool | None,
    beat: float | None,
    region: str | None,
    http: tuple[Address, ...] | None = None,
    **network_flags: Any,
) -> dict[str, Any]:
    """Return the settings that the flags name."""
    from cli.daemon import network  # noqa: PLC0415 - beside its use

    plain = {"listen": listen or None, "mdns": mdns, "beat_s": beat, "region": region, "http": http}
    given = {name: value for name, value in plain.items() if value is not None}
    return network.parse(**network_flags) | given


def options_of(app: App, *, reset: bool, record: Path | None = None, **others: Any) -> Any:
    """Return the node's `Options` from the flags, environment, saved settings and defaults."""
    from cli.daemon import settings  # noqa: PLC0415 - beside its use
    from cli.daemon.main import Options  # noqa: PLC0415 - as above
    from mesh.storage.mounts import shared_mount_warning  # noqa: PLC0415 - as above

    flags = _given(**others)
    saved = settings.after_reset(app.home.path) if reset else settings.load(app.home.path)
    kept = [name for name in saved if settings.SETTINGS[name].is_up_option and name not in flags]
    if reset and kept:
        app.note(
            f"--reset does not change the linked {settings.FILE}, which sets {', '.join(kept)}; "
            "to remove a setting there: mesh config set NAME"
        )
    default: dict[str, Any] = {"listen": (LISTEN.convert(LISTEN_DEFAULT, None, None),)}
    effective = default | settings.effective_settings(saved) | flags
    settings.require_metrics_token(effective)
    for problem in settings.missing_requirements(effective):
        app.note(f"{problem.message}; {problem.hint}")
    if warning := shared_mount_warning(app.home.path):
        app.note(warning)
    return Options(
        home=str(app.home.path),
        record="" if record is None else str(record.absolute()),
        unsaved_settings=None if settings.is_saved(app.home.path, saved | flags) else saved | flags,
        **{name: value for name, value in effective.items() if name in Options._fields},
    )


def start_node(app: App) -> dict[str, Any]:
    """Start the node in the background, with its saved settings."""
    from cli.daemon import spawn  # noqa: PLC0415 - beside its use

    flags: dict[str, Any] = dict.fromkeys(("listen", "peers", "advertise", "relays"), ())
    options = options_of(app, **flags, mdns=None, reset=False, beat=None, region=None)
    return spawn.start(options, app.progress)


@command("up")
@running_options
@click.option(
    "--http",
    type=HTTP,
    is_flag=False,
    flag_value=HTTP_DEFAULT,
    metavar="[HOST:PORT]",
    help=f"Serve the HTTP API on this machine; `none` turns it off. Default port: {HTTP_DEFAULT}.",
)
@click.option(
    "--record",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Record the node's inputs in DIR, to replay them when debugging. Keep DIR as private as "
    "the node's home.",
)
def up(app: App, *, foreground: bool, **flags: Any) -> None:
    """
    Start the node in the background; `mesh down` stops it.

    --listen, --peer, --advertise, --relay, --mdns, --http, --beat and --region are saved for later
    starts. --peer, --advertise and --relay also apply to a node that is running.
    """
    from cli.daemon import network, spawn  # noqa: PLC0415 - beside their use

    app.home.open(app.home.path)
    if not foreground and (changes := changes_for_running_node(app, flags)):
        network.apply(app, changes)
        network.report_tunnels(app)
        data = _running(app)
        app.done(data, f"✓ node {data['node_id'][:8]} was running, and now uses these options")
        return
    options = options_of(app, **flags)
    if foreground:
        run_in_foreground(app, options)
        return
    interrupted = LocalError(
        f"{interrupts.INTERRUPTED}; the node continues starting in the background",
        hint="see `mesh status`, or stop it: mesh down",
    )
    with interrupts.exiting(interrupts.FAILED, *format_error(app, interrupted)):
        data = spawn.start(options, app.progress)
        if data.get("tunnels"):
            network.report_tunnels(app)
    web = f"\n  HTTP API at http://{data['http'][0]}" if data["http"] else ""
    app.done(data, f"✓ node {data['node_id'][:8]} is up at {', '.join(data['listen'])}{web}")
    if options.http and not data["http"]:
        app.note(
            "another program has the port, so the web UI and HTTP API are off: mesh down, then "
            "mesh up --http 127.0.0.1:PORT with another port"
        )


def _running(app: App) -> dict[str, Any]:
    """Describe the running node with the keys that a start reports."""
    from cli.daemon import settings  # noqa: PLC0415 - beside its use

    status = app.call("status")
    http = settings.current(app.home.path).get("http", ())
    return {
        "node_id": status["node_id"],
        "listen": status["listen"],
        "http": settings.to_file_format(http),
        "pid": int(app.home.lock_path.read_text()),
    }


def changes_for_running_node(app: App, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings to apply if the node is running, and *flags* need no restart."""
    from cli.daemon import network, settings  # noqa: PLC0415 - beside their use
    from mesh.api.socket import client  # noqa: PLC0415 - as above

    given = _given(**{key: flags[key] for key in flags.keys() - {"reset", "record"}})
    changes = {name: given.pop(name) for name in network.NAMES if name in given}
    if not changes or flags["reset"] or flags.get("record"):
        return {}
    if not client.is_served(app.home.find_socket()):
        return {}
    return changes if given.items() <= settings.current(app.home.path).items() else {}


def run_in_foreground(app: App, options: Any) -> None:
    """Run the node in this process until it is interrupted or stopped."""
    from cli.daemon import main as daemon  # noqa: PLC0415 - beside their use
    from cli.daemon import spawn  # noqa: PLC0415 - beside their use

    def ready(data: Mapping[str, Any]) -> None:
        app.done(data, f"node {data['node_id'][:8]} is up at {', '.join(data['listen'])}")
        if sys.stdin.isatty():
            app.note("Ctrl-C stops it")

    app.home.keep(spawn.lock_home(app.home))
    daemon.import_services()
    daemon.run(options, ready, app.progress)
    if sys.stdin.isatty():
        # Start a new line after the terminal's "^C".
        app.note("\nthe node is stopped")


@command("down")
def down(app: App) -> None:
    """Stop the node. Pending writes are saved first."""
    from cli.daemon import spawn  # noqa: PLC0415 - beside their use
    from mesh.api.socket import client  # noqa: PLC0415 - beside their use

    home = app.home.open(app.home.path)
    data: dict[str, Any] = {"was_running": False}

    def request_stop(_: float = 0.0) -> bool:
        """Ask the node to stop, and return whether it responded; a starting node cannot yet."""
        nonlocal data
        socket_path = home.find_socket() or home.find_socket_of_first_release()
        if socket_path is not None:
            with contextlib.suppress(client.NotRunning):
                data = client.call(socket_path, "down", {}, warn=app.note)
        return bool(data["was_running"])

    if not request_stop() and spawn.wait_until_stopped(home, spawn.START_S_MAX, request_stop):
        # `mesh health` fails for as long as the socket of a killed node is there.
        with contextlib.suppress(MeshError), home.lock():
            if (stale := home.find_socket()) is not None:
                stale.unlink(missing_ok=True)
        app.done(data, "the node was not running")
        return

    def show_progress(elapsed_s: float) -> None:
        app.progress(f"the node is saving its state ({elapsed_s:.0f} s)")
        if elapsed_s > spawn.STOP_S_MAX:
            app.note("the node is still stopping: it has a lot of state to save")

    if not data["was_running"] or not spawn.wait_until_stopped(
        home, spawn.CLOSING_S_MAX, show_progress
    ):
        pid = home.lock_path.read_text().strip() or "(unknown)"
        raise Unknown(
            f"the node (process {pid}) has not stopped"
            if data["was_running"]
            else f"process {pid} has locked the home and is not responding",
            hint=f"wait, or stop it: kill {pid}; acknowledged writes are safe",
        )
    app.done(data, "✓ the node is stopped")
