"""`mesh import`: other trackers' exports."""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cli.app import App
from cli.output.imports import imported
from cli.parsing.options import command, global_options
from mesh.core.errors import MeshError, UsageError

if TYPE_CHECKING:
    from mesh.features.imports.items import Item

#: The node's own bound on what it takes at once.
IMPORT_BYTES_MAX = 64 * 1024 * 1024
#: A large export on a slow disk takes minutes.
IMPORT_S_MAX = 3_600.0
#: An issue with a long description is one line.
_LINE_CHARACTERS_MAX = 1024 * 1024
#: Items of a list by which it is known again; of a longer one some from everywhere.
_LOOKED_AT = 200


class _Sources(click.Group):
    """The commands by source; a file that is named in place of one is a list."""

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        path = Path(args[0])
        if args[0] in self.commands:
            return super().resolve_command(context, args)
        if path.is_file():
            source = "beads" if _has_issues(path) else "list"
            return super().resolve_command(context, [source, *args])
        if path.suffix or len(path.parts) > 1:
            context.fail(f"there is no file {args[0]!r:.200}")
        return super().resolve_command(context, args)


def _has_issues(path: Path) -> bool:
    """Whether it begins with an issue as beads exports them, which no other source has."""
    with suppress(OSError, ValueError), path.open(encoding="utf-8-sig") as file:
        first = json.loads(file.readline(_LINE_CHARACTERS_MAX))
        return isinstance(first, dict) and first.keys() >= {"id", "title", "issue_type"}
    return False


class _ExportType(click.File):
    """A file; of a repository, or of its folder `.beads`, the export that is in it."""

    def convert(self, value: Any, param: Any, ctx: Any) -> Any:
        if isinstance(value, str) and Path(value).is_dir():
            names = ("issues.jsonl", ".beads/issues.jsonl", "beads.jsonl", ".beads/beads.jsonl")
            found = [path for name in names if (path := Path(value) / name).is_file()]
            if not found:
                self.fail(f"{value!r:.200} has no issues.jsonl: bd export -o issues.jsonl")
            value = str(found[0])
        return super().convert(value, param, ctx)


@click.group("import", cls=_Sources, short_help="Bring in another tracker's export, or a list.")
@global_options
def import_() -> None:
    """Bring in another tracker's export, or a list. Run twice, nothing doubles."""


@command("beads")
@click.argument("file", type=_ExportType("rb"))
@click.option("--under", metavar="NODE", help="Where it goes. Default: the root.")
def beads(app: App, file: Any, under: str | None) -> None:
    """Import FILE (or -, or a repository): issues as JSON lines. Bad lines are named."""
    data = _read(file)

    def told(progress: dict[str, Any]) -> None:
        app.progress(f"importing {progress['issues']} issues: {progress.get('percent', 0)}%")

    arguments = {"content": base64.b64encode(data).decode(), "under": under}
    found = app.call("import_beads", arguments, is_write=True, timeout_s=IMPORT_S_MAX, told=told)
    app.done(found, imported(found))


def _read(file: Any) -> bytes:
    data: bytes = file.read(IMPORT_BYTES_MAX + 1)
    if len(data) > IMPORT_BYTES_MAX:
        raise UsageError(
            f"the file has more than {IMPORT_BYTES_MAX} bytes", hint="import it in parts"
        )
    return data


@command("list")
@click.argument("file", type=click.File("rb"))
@click.option(
    "--format",
    "form",
    type=click.Choice(["csv", "markdown", "task-master"]),
    help="Default: what it looks like.",
)
@click.option("--under", metavar="NODE", help="Where it goes. Default: the root.")
@click.option("--dry-run", is_flag=True, help="Only say what would be done.")
def list_(app: App, file: Any, form: str | None, **where: Any) -> None:
    """Import FILE (or -): a table, a list in Markdown, tasks.json, or another mesh's export."""
    from cli.commands.csv_reimport import bring_back, lines_of, refuse_own  # noqa: PLC0415 - only here
    from mesh.features.imports.lists import read_list  # noqa: PLC0415 - as above
    from mesh.features.imports.lists.exported import is_export  # noqa: PLC0415 - as above
    from mesh.features.imports.lists.texts import decoded  # noqa: PLC0415 - as above

    path, data = Path(file.name), _read(file)
    if form in {None, "csv"} and (found := bring_back(app, data, where)):
        app.done(found, imported(found))
        return
    lines = lines_of(data) if form in {None, "csv"} else b""
    items = read_list(lines, path.name) if lines else read_list(data, path.name, form)
    if form is None and not lines and is_export(decoded(data)):
        refuse_own(app, items)
    # A file of the same name in another folder is another list.
    where["name"] = "/".join(path.absolute().parts[-2:]) if path.is_file() else "list"
    if path.is_file() and (former := _former(app, items, path.absolute(), where)):
        app.note(f"taken for {former} by another name; for a list of its own: --under NODE")
        where["name"] = former
    bring(app, items, where, [])


def _former(app: App, items: list[Item], path: Path, where: dict[str, Any]) -> str | None:
    """The name in this folder by which most of a list came in, if no file has that any more."""
    from mesh.features.imports.items import Item, pack  # noqa: PLC0415 - only here

    some = items[:: len(items) // _LOOKED_AT + 1]
    asked = {
        "content": base64.b64encode(pack(Item(one.id, one.title) for one in some)).decode(),
        "name": where["name"],
        "under": where["under"],
    }
    names: list[str] = []
    with suppress(MeshError):  # Of an earlier version, or a place that is told of by the import.
        names = app.call("import_known", asked)
    for name in names:
        folder, _, file = name.rpartition("/")
        if folder == path.parent.name and not path.with_name(file).exists():
            return name
    return None


@command("claude-flow")
@click.argument("path", type=click.Path(path_type=Path))
@click.option("--under", metavar="NODE", help="Where it goes. Default: the root.")
@click.option("--dry-run", is_flag=True, help="Only say what would be done.")
def claude_flow(app: App, path: Path, **where: Any) -> None:
    """Import what Claude Flow has at PATH: a project, a folder of projects, or one file."""
    from mesh.features.imports.claude_flow import read_all  # noqa: PLC0415 - only here

    found = read_all(path, lambda count: app.progress(f"reading {count} rows"))
    skipped = [{"line": 0, "reason": reason} for reason in found.skipped]
    bring(app, found.items, {"name": "Claude Flow", **where}, skipped, counts=found.counts)


@command("migrate")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--under", metavar="NODE", help="Where it goes. Default: the root.")
@click.option("--force", is_flag=True, help="Also what somebody works on.")
@click.option("--dry-run", is_flag=True, help="Only say what would be done.")
def migrate(app: App, file: Path, *, force: bool, **where: Any) -> None:
    """Move the tasks of FILE, as `mesh.connect("sqlite:FILE")` keeps them, into this mesh."""
    from mesh.api.sdk.sqlite.migrate import SOURCE, leave  # noqa: PLC0415 - only here

    # A mesh that is not there is said before the file is closed.
    app.call("status")
    items = leave(file, is_forced=force, is_dry=where["dry_run"])
    bring(app, items, {"name": SOURCE, **where}, [])


def bring(
    app: App, items: list[Item], where: dict[str, Any], skipped: list[dict[str, Any]], **more: Any
) -> None:
    """Hand items to the node, and show what became of them."""
    from mesh.features.imports.items import pack  # noqa: PLC0415 - only here

    data = pack(items)
    if len(data) > IMPORT_BYTES_MAX:
        raise UsageError(
            f"packed, this has more than {IMPORT_BYTES_MAX} bytes", hint="import it in parts"
        )

    def told(progress: dict[str, Any]) -> None:
        app.progress(f"importing {progress['issues']} items: {progress.get('percent', 0)}%")

    arguments = {"content": base64.b64encode(data).decode(), **where}
    done = app.call(
        "import_items",
        arguments,
        is_write=not where["dry_run"],
        timeout_s=IMPORT_S_MAX,
        told=told,
    )
    done |= {**more, "skipped": [*done["skipped"], *skipped], "dry_run": where["dry_run"]}
    app.done(done, imported(done))


import_.add_command(beads)
import_.add_command(list_)
import_.add_command(claude_flow)
