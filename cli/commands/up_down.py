"""`mesh up` and `mesh down`: the node's process."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click

from cli import interrupts
from cli.app import App, in_words
from cli.parsing.addresses import ADDRESS, HTTP, HTTP_DEFAULT, LISTEN, LISTEN_DEFAULT, Address
from cli.parsing.options import command
from cli.parsing.parameter_types import RegionType, SecondsType
from mesh.core.errors import LocalError, Unknown
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN

region_option: Final = click.option(
    "--region",
    type=RegionType(),
    help="Where this node is: us-east. Its agents are offered the tasks of their region first.",
)


def running_options(function: Any) -> Any:
    """The options of `up` that `join` has as well."""
    for option in (
        click.option("--foreground", is_flag=True, help="Stay in this terminal until interrupted."),
        click.option(
            "--beat",
            type=SecondsType(BEAT_MS_MIN / 1000),
            metavar="S",
            help=f"How often others are told that this node is alive. Default: {BEAT_MS / 1000:g}.",
        ),
        region_option,
        click.option(
            "--reset", is_flag=True, help="Forget what was said of these at earlier starts."
        ),
        click.option(
            "--mdns/--no-mdns",
            default=None,
            help="Whether to look for members in the network. Default: yes.",
        ),
        click.option(
            "--advertise",
            multiple=True,
            metavar="HOST:PORT",
            help="What others are told to dial instead (behind NAT); `none` tells them nothing.",
        ),
        click.option(
            "--peer",
            "peers",
            type=ADDRESS,
            multiple=True,
            metavar="HOST:PORT",
            help="Where a member listens; may be repeated.",
        ),
        click.option(
            "--listen",
            type=LISTEN,
            multiple=True,
            metavar="HOST:PORT",
            help="Where to listen; port 0 takes any. "
            f"Default: {LISTEN_DEFAULT}, on every interface.",
        ),
    ):
        function = option(function)
    return function


def options_of(
    app: App,
    *,
    listen: tuple[Address, ...],
    peers: tuple[Address, ...],
    advertise: tuple[str, ...],
    mdns: bool | None,
    reset: bool,
    beat: float | None,
    region: str | None,
    http: tuple[Address, ...] | None = None,
    record: Path | None = None,
) -> Any:
    """The node's `Options`: as typed, else of the environment, of earlier starts, defaults."""
    from cli.daemon import settings  # noqa: PLC0415 - beside its use
    from cli.daemon.main import Options  # noqa: PLC0415 - as above

    said: dict[str, Any] = {}
    if advertise:
        told = () if advertise == ("none",) else advertise
        said["advertise"] = tuple(ADDRESS.convert(text, None, None) for text in told)
    given = {"listen": listen, "peers": peers}
    said |= {name: addresses for name, addresses in given.items() if addresses}
    plain = {"mdns": mdns, "beat_s": beat, "region": region}
    said |= {name: one for name, one in plain.items() if one is not None}
    if http is not None:
        said["http"] = http
    kept = settings.beside(app.home.path) if reset else settings.load(app.home.path)
    default: dict[str, Any] = {"listen": (LISTEN.convert(LISTEN_DEFAULT, None, None),)}
    holds = default | settings.holding(kept) | said
    for lack in settings.lacking(holds):
        app.note(f"{lack.message}; {lack.hint}")
    return Options(
        home=str(app.home.path),
        record="" if record is None else str(record.absolute()),
        said=None if settings.has(app.home.path, kept | said) else kept | said,
        **{name: one for name, one in holds.items() if name in Options._fields},
    )


@command("up")
@running_options
@click.option(
    "--http",
    type=HTTP,
    is_flag=False,
    flag_value=HTTP_DEFAULT,
    metavar="[HOST:PORT]",
    help=f"Let in programs with tokens, on this machine; `none` closes it. Port: {HTTP_DEFAULT}.",
)
@click.option(
    "--record",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Write all that the node is told into DIR, for a replay. As private as the home.",
)
def up(
    app: App,
    *,
    listen: tuple[Address, ...],
    peers: tuple[Address, ...],
    advertise: tuple[str, ...],
    mdns: bool | None,
    reset: bool,
    beat: float | None,
    region: str | None,
    foreground: bool,
    http: tuple[Address, ...] | None,
    record: Path | None,
) -> None:
    """
    Start the node in the background; `mesh down` stops it.

    What is said of --listen, --peer, --advertise, --mdns, --http, --beat and --region holds for
    later starts as well.
    """
    app.home.open(app.home.path)
    options = options_of(
        app,
        listen=listen,
        peers=peers,
        advertise=advertise,
        mdns=mdns,
        reset=reset,
        beat=beat,
        region=region,
        http=http,
        record=record,
    )
    if foreground:
        run_here(app, options)
        return
    from cli.daemon import spawn  # noqa: PLC0415 - beside its use

    goes_on = LocalError(
        f"{interrupts.INTERRUPTED}; the node goes on starting in the background",
        hint="see `mesh status`, or stop it: mesh down",
    )
    with interrupts.ending(interrupts.FAILED, *in_words(app, goes_on)):
        data = spawn.start(options, app.progress)
    web = f"\n  programs come in at http://{data['http'][0]}" if data["http"] else ""
    app.done(data, f"✓ node {data['node_id'][:8]} is up at {', '.join(data['listen'])}{web}")
    if options.http and not data["http"]:
        app.note(
            "another program has the port of the page and of programs, so they cannot come in: "
            "mesh down, then mesh up --http 127.0.0.1:PORT with another one"
        )


def run_here(app: App, options: Any) -> None:
    """The node in this very process, until it is interrupted."""
    from cli.daemon import main as daemon  # noqa: PLC0415 - beside their use
    from cli.daemon import spawn  # noqa: PLC0415 - beside their use

    def ready(data: Mapping[str, Any]) -> None:
        app.done(data, f"node {data['node_id'][:8]} is up at {', '.join(data['listen'])}")
        if sys.stdin.isatty():
            app.note("Ctrl-C stops it")

    app.home.keep(spawn.take(app.home))
    daemon.run(options, ready, app.progress)
    if sys.stdin.isatty():
        # In a line of its own, behind the "^C" that the terminal shows.
        app.note("\nthe node is stopped")


@command("down")
def down(app: App) -> None:
    """Stop the node; what waits is written first, nothing is lost."""
    from cli.client import socket as client  # noqa: PLC0415 - beside their use
    from cli.daemon import spawn  # noqa: PLC0415 - beside their use

    home = app.home.open(app.home.path)
    data: dict[str, Any] = {"was_running": False}

    def ask(_: float = 0.0) -> bool:
        """Whether the node has been asked; one that starts can be, as soon as it is up."""
        nonlocal data
        socket_path = home.find_socket()
        if socket_path is not None:
            with contextlib.suppress(client.NotRunning):
                data = client.call(socket_path, "down", {}, warn=app.note)
        return bool(data["was_running"])

    if not ask() and spawn.wait_until_stopped(home, spawn.START_S_MAX, ask):
        app.done(data, "the node was not running")
        return

    def waits(since_s: float) -> None:
        app.progress(f"the node writes down what it knows ({since_s:.0f} s)")
        if since_s > spawn.STOP_S_MAX:
            app.note("the node is still closing: after much work it has much to write down")

    if not data["was_running"] or not spawn.wait_until_stopped(home, spawn.CLOSING_S_MAX, waits):
        pid = home.lock_path.read_text().strip() or "(unknown)"
        what = "has not stopped" if data["was_running"] else "has the home and cannot be asked"
        raise Unknown(
            f"process {pid} {what}",
            hint=f"wait, or end it: kill {pid}; what was acknowledged is safe",
        )
    app.done(data, "✓ the node is stopped")
