"""`mesh help`: show a command's help, the exit codes, all commands, or a page of the manual."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import click

from cli.app import App
from cli.commands.manual import find_page
from cli.commands.signatures import expand
from cli.group import COMMANDS, write_commands
from cli.parsing.options import command
from mesh.core.errors import NotFound, UsageError

MEANINGS: Final[Mapping[int, str]] = {
    0: "success, including an empty result",
    1: "error: a failure that no other code describes",
    2: "usage: the command or an argument is invalid, or a name is ambiguous",
    3: "not found: no item, peer or mesh has that name",
    4: "conflict: it already exists, is in use, or another caller was first",
    5: "precondition: the current state of the node, item or ticket does not allow it",
    6: "denied: permission is missing",
    7: "unavailable or timed out; try again",
}


@command("help")
@click.argument("topic", required=False)
@click.option("--all", "show_all", is_flag=True, help="List every command.")
@click.option("--page", metavar="NAME", help="Print a page of the manual; `index` lists them.")
@click.pass_context
def help_(
    context: click.Context, app: App, topic: str | None, *, page: str | None, show_all: bool
) -> None:
    """Show help for a command or the topic `exit-codes`, or a page of the manual."""
    if page is not None:
        if topic is not None or show_all:
            raise UsageError("--page takes neither a topic nor --all", hint="omit one of them")
        text = expand(find_page(page).read_text(encoding="utf-8")).rstrip()
        app.done({"help": text}, text)
        return
    if show_all:
        if topic is not None:
            raise UsageError(f"--all takes no topic, got {topic!r:.60}", hint="omit one of them")
        formatter = context.make_formatter()
        write_commands(formatter, COMMANDS)
        listing = formatter.getvalue().strip()
        app.done({"help": listing}, listing)
        return
    if topic == "exit-codes":
        data = {str(code): meaning for code, meaning in MEANINGS.items()}
        app.done(data, "\n".join(f"{code}  {text}" for code, text in data.items()))
        return
    parent = context.parent
    assert parent is not None
    assert isinstance(parent.command, click.Group)
    if topic is None:
        app.done({"help": parent.get_help()}, parent.get_help())
        return
    found = parent.command.get_command(parent, topic)
    if found is None:
        raise NotFound(f"no command or topic {topic!r}", hint="`mesh help --all` lists them")
    text = found.get_help(click.Context(found, info_name=topic, parent=parent))
    app.done({"help": text}, text)
