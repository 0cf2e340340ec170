"""`mesh help`: show a command's help, the exit codes, all commands, or a page of the manual."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import click

from cli.app import App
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

#: The manual is beside the packages, both in a clone and in an installed wheel.
FOLDER: Final = Path(__file__).parents[2] / "docs"
#: Released pages that have been merged into others, whose names still work.
MERGED: Final = {
    "development/literature.md": "development/decisions.md",
    "guides/call-tools.md": "guides/resume-and-approve.md",
    "guides/run-a-fleet.md": "guides/join-machines.md",
    "reference/agents/git.md": "reference/agents/landing.md",
    "reference/agents/project-file.md": "reference/agents/setup.md",
    "reference/python/deployments.md": "reference/python/steps.md",
    "reference/python/once.md": "reference/python/steps.md",
    "reference/python/restarts.md": "reference/python/waiting.md",
    "reference/python/signals.md": "reference/python/failures.md",
    "reference/tasks/majority.md": "reference/tasks/splits.md",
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


def find_page(name: str) -> Path:
    """
    Return the page whose path ends with *name*, such as `queries` or `tasks/queries.md`.

    A link can be given as it stands in a page: leading `../` and an anchor are ignored.

    Raises:
        NotFound: No page has that name.
        UsageError: Several pages have it.
    """
    path = name.partition("#")[0].lstrip("./").removesuffix(".md")
    pages = sorted(page.relative_to(FOLDER).as_posix() for page in FOLDER.rglob("*.md"))
    matches = [page for page in (*pages, *MERGED) if f"/docs/{page}".endswith(f"/{path}.md")]
    if not matches:
        raise NotFound(
            f"the manual has no page {name!r:.60}", hint="`mesh help --page index` lists the pages"
        )
    if len(matches) > 1:
        raise UsageError(f"several pages are named {name!r}", hint=f"use {' or '.join(matches)}")
    return FOLDER / MERGED.get(matches[0], matches[0])
