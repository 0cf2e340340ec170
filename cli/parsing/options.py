"""The global options, accepted before or after a command's name."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App

#: A command's function. If it returns a number, that is the exit code.
_Function = Callable[..., int | None]

pass_app: Final[Callable[[_Function], _Function]] = click.make_pass_decorator(App, ensure=True)


def _on_home(context: click.Context, _: click.Parameter, value: Path | None) -> None:
    if value is not None:
        context.ensure_object(App).set_home(value)


def _on_json(context: click.Context, _: click.Parameter, value: bool) -> None:  # noqa: FBT001
    if value:
        context.ensure_object(App).is_json = True


def _on_session(context: click.Context, _: click.Parameter, value: str | None) -> None:
    if value is not None:
        context.ensure_object(App).session = value


def global_options(command: Callable[..., Any]) -> Any:
    """Add the global options --home, --json and --session to the click *command*."""
    for option in (
        click.option(
            "--session",
            metavar="NAME",
            expose_value=False,
            callback=_on_session,
            help="Act under this agent name (MESH_SESSION).",
        ),
        click.option(
            "--json",
            "is_json",
            is_flag=True,
            expose_value=False,
            is_eager=True,
            callback=_on_json,
            help="Print only one JSON document on standard output.",
        ),
        click.option(
            "--home",
            # Leave the readability check to `Home`, whose error has a remedy.
            type=click.Path(path_type=Path, readable=False),
            metavar="DIR",
            expose_value=False,
            callback=_on_home,
            help="Use DIR as the node's home (MESH_HOME).",
        ),
    ):
        command = option(command)
    return command


def command(name: str, **settings: Any) -> Callable[[_Function], click.Command]:
    """
    Declare a click command that accepts --home, --json and --session.

    Its function receives the `App`, which has those options' values, as its first argument.
    """

    def wrap(function: _Function) -> click.Command:
        make: Callable[..., click.Command] = click.command(name, **settings)
        return make(global_options(pass_app(function)))

    return wrap
