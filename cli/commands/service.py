"""`mesh service`: have the node started with the machine, and again after a crash."""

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

#: A node may take so long to load its log before its service counts as started.
MANAGER_S_MAX: Final = 600.0
_PRINT: Final = "or start `mesh up --foreground` by what starts services here"
_LINGERS: Final = Path("/var/lib/systemd/linger")


def _of_system(function: Callable[..., Any]) -> Any:
    return click.option(
        "--system", is_flag=True, help="Of the machine, as root; else of this user."
    )(function)


@click.group("service", short_help="Have the node started with the machine, and after a crash.")
@global_options
def service() -> None:
    """Have systemd or launchd start the node, with the machine and after a crash."""


@command("install")
@_of_system
@click.option("--print", "is_printed", is_flag=True, help="Only print the file; nothing changes.")
def install(app: App, *, system: bool, is_printed: bool) -> None:
    """
    Write the service of this home, and start it.

    It starts the node as `mesh up` would: with what was said at earlier starts. `mesh down` stops
    it until the machine starts again.
    """
    home = _home(app)
    found = service_of(home.path, is_system=system)
    if is_printed:
        app.done({**_data(found), "text": found.text}, found.text.rstrip())
        return
    if home.lock_path.exists():
        # Two nodes on one home are refused, and a service would try again for ever.
        home.lock().release()
    try:
        found.path.parent.mkdir(parents=True, exist_ok=True)
        found.path.write_text(found.text, encoding="utf-8")
    except OSError as error:
        hint = "run it as root" if system else f"see that you may write in {found.path.parent}"
        raise LocalError(f"{found.path}: {error.strerror}", hint=hint) from error
    try:
        for words in found.install:
            _run(words)
    except BaseException:
        found.path.unlink(missing_ok=True)
        raise
    app.done(_data(found) | {"active": True}, f"✓ {found.name} is started\n  {found.path}")
    if not system and sys.platform != "darwin" and not _lingers():
        app.note("it runs while you are logged in; for always: loginctl enable-linger")


@command("status")
@_of_system
def status(app: App, *, system: bool) -> int:
    """Say whether the service is there and runs. Exit 1 if it does not."""
    found = service_of(_home(app).path, is_system=system)
    is_there = found.path.exists()
    result = _ask(found.status) if is_there else None
    active = result is not None and found.is_running(result.returncode, result.stdout)
    words = "runs" if active else "does not run" if is_there else "is not installed"
    app.done(_data(found) | {"active": active}, f"{found.name} {words}", code=int(not active))
    return int(not active)


@command("remove")
@_of_system
def remove(app: App, *, system: bool) -> None:
    """Stop the service and take its file away. The home stays."""
    found = service_of(_home(app).path, is_system=system)
    if not found.path.exists():
        raise NotFound(f"{found.path} is not there", hint="`mesh service install` writes it")
    for words in found.remove:
        _ask(words)
    try:
        found.path.unlink()
    except OSError as error:
        raise LocalError(f"{found.path}: {error.strerror}", hint="run it as root") from error
    for words in found.forget:
        _ask(words)
    app.done(_data(found) | {"active": False}, f"✓ {found.name} is removed; the home stays")


def _home(app: App) -> Home:
    # Root may install the service of another user's home, which `open` refuses to root.
    home = app.home
    return home if os.geteuid() == 0 and home.exists else home.open(home.path)


def _data(found: Service) -> dict[str, Any]:
    return {"name": found.name, "file": str(found.path), "installed": found.path.exists()}


def _lingers() -> bool:
    return (_LINGERS / os.environ.get("USER", "root")).exists()


def _ask(words: Sequence[str]) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(  # noqa: S603 - a fixed list, no shell
            words, capture_output=True, text=True, timeout=MANAGER_S_MAX, check=False
        )
    except FileNotFoundError as error:
        raise Unavailable(f"this machine has no {words[0]}", hint=_PRINT) from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(
            f"`{' '.join(words)}` has not ended within {MANAGER_S_MAX:g} s",
            hint="see `mesh status`",
        ) from error


def _run(words: Sequence[str]) -> None:
    done = _ask(words)
    if done.returncode:
        said = " ".join((done.stderr or done.stdout).split())
        raise LocalError(f"`{' '.join(words)}` failed: {said or done.returncode}", hint=_PRINT)


for each in (install, status, remove):
    service.add_command(each)
