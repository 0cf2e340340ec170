"""The options that every command has, before and after its name."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App

#: A command's function; a number that it returns is the exit code.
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
    """The options that stand before and after the name of any command."""
    for option in (
        click.option(
            "--session",
            metavar="NAME",
            expose_value=False,
            callback=_on_session,
            help="Act as this session of the node (MESH_SESSION).",
        ),
        click.option(
            "--json",
            "is_json",
            is_flag=True,
            expose_value=False,
            is_eager=True,
            callback=_on_json,
            help="One JSON document on standard output, nothing else there.",
        ),
        click.option(
            "--home",
            # Whether it can be read is for the home to say, who knows the remedy.
            type=click.Path(path_type=Path, readable=False),
            metavar="DIR",
            expose_value=False,
            callback=_on_home,
            help="The node's folder (MESH_HOME).",
        ),
    ):
        command = option(command)
    return command


def command(name: str, **settings: Any) -> Callable[[_Function], click.Command]:
    """A command with the global options; its function gets the `App` first."""

    def wrap(function: _Function) -> click.Command:
        make: Callable[..., click.Command] = click.command(name, **settings)
        return make(global_options(pass_app(function)))

    return wrap
