"""`mesh service`: start the node at boot and restart it after a crash."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App
from cli.daemon.service_files import Service, service_of
from cli.parsing.options import command, global_options
from mesh.core.errors import LocalError, NotFound, Unavailable
from mesh.storage.home import Home

#: How long a node may take to load its log before the service counts as started.
MANAGER_S_MAX: Final = 600.0
_NO_MANAGER_HINT: Final = "instead, configure your service manager to run `mesh up --foreground`"
_LINGER_FOLDER: Final = Path("/var/lib/systemd/linger")


def _system_option(function: Callable[..., Any]) -> Any:
    return click.option(
        "--system", is_flag=True, help="Use the system service (as root), not the user's."
    )(function)


@click.group("service", short_help="Run the node as a system service.")
@global_options
def service() -> None:
    """Run the node under systemd or launchd, which start it at boot and after a crash."""


@command("install")
@_system_option
@click.option(
    "--print", "is_printed", is_flag=True, help="Print the service file without installing it."
)
def install(app: App, *, system: bool, is_printed: bool) -> None:
    """
    Install and start a system service that runs this node.

    Like `mesh up`, it starts the node with the saved settings. `mesh down` stops it until the next
    boot.
    """
    home = _home(app)
    unit = service_of(home.path, is_system=system)
    if is_printed:
        app.done({**_data(unit), "text": unit.text}, unit.text.rstrip())
        return
    if home.lock_path.exists():
        # Fail now if a node is running: the service would be refused and retry forever.
        home.lock().release()
    try:
        unit.path.parent.mkdir(parents=True, exist_ok=True)
        unit.path.write_text(unit.text, encoding="utf-8")
    except OSError as error:
        hint = "run as root" if system else f"check that {unit.path.parent} is writable"
        raise LocalError(
            f"cannot write the service file {unit.path}: {error.strerror}", hint=hint
        ) from error
    try:
        for argv in unit.install:
            _run(argv)
    except BaseException:
        unit.path.unlink(missing_ok=True)
        raise
    app.done(_data(unit) | {"active": True}, f"✓ {unit.name} is started\n  {unit.path}")
    if not system and sys.platform != "darwin" and not _lingers():
        app.note("it runs only while you are logged in; to change that: loginctl enable-linger")


@command("status")
@_system_option
def status(app: App, *, system: bool) -> int:
    """Show whether the node's service is installed and running. Exits with 1 if not running."""
    unit = service_of(_home(app).path, is_system=system)
    is_installed = unit.path.exists()
    result = _execute(unit.status) if is_installed else None
    active = result is not None and unit.is_running(result.returncode, result.stdout)
    state = "is running" if active else "is not running" if is_installed else "is not installed"
    app.done(_data(unit) | {"active": active}, f"{unit.name} {state}", code=int(not active))
    return int(not active)


@command("remove")
@_system_option
def remove(app: App, *, system: bool) -> None:
    """Stop and uninstall the node's systemd or launchd service. The node's data is kept."""
    unit = service_of(_home(app).path, is_system=system)
    if not unit.path.exists():
        raise NotFound(
            f"the service file {unit.path} does not exist",
            hint="create it with `mesh service install`",
        )
    for argv in unit.remove:
        _execute(argv)
    try:
        unit.path.unlink()
    except OSError as error:
        raise LocalError(
            f"cannot delete the service file {unit.path}: {error.strerror}",
            hint="run this command as root",
        ) from error
    for argv in unit.after_remove:
        _execute(argv)
    app.done(_data(unit) | {"active": False}, f"✓ removed {unit.name}; the home is kept")


def _home(app: App) -> Home:
    # Root may install the service of another user's home, which `open` refuses to root.
    home = app.home
    return home if os.geteuid() == 0 and home.exists else home.open(home.path)


def _data(unit: Service) -> dict[str, Any]:
    return {"name": unit.name, "file": str(unit.path), "installed": unit.path.exists()}


def _lingers() -> bool:
    return (_LINGER_FOLDER / os.environ.get("USER", "root")).exists()


def _execute(argv: Sequence[str]) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(  # noqa: S603 - a fixed list, no shell
            argv, capture_output=True, text=True, timeout=MANAGER_S_MAX, check=False
        )
    except FileNotFoundError as error:
        raise Unavailable(
            f"cannot manage the service: this machine has no `{argv[0]}` command",
            hint=_NO_MANAGER_HINT,
        ) from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(
            f"`{' '.join(argv)}` did not finish within {MANAGER_S_MAX:g} s",
            hint="check with `mesh status` whether the node is running",
        ) from error


def _run(argv: Sequence[str]) -> None:
    done = _execute(argv)
    if done.returncode:
        output = " ".join((done.stderr or done.stdout).split())
        raise LocalError(
            f"`{' '.join(argv)}` failed: {output or done.returncode}", hint=_NO_MANAGER_HINT
        )


for subcommand in (install, status, remove):
    service.add_command(subcommand)
