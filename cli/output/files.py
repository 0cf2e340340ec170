"""Text output of the operations on files."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.output.processes import size
from cli.output.render import one_line, table
from mesh.core.durations import rounded_span

if TYPE_CHECKING:
    from mesh.features.files.handlers import Retention, SavedFile
    from mesh.features.files.views import FileView


def _done(verb: str, files: list[FileView]) -> str:
    return "\n".join(
        f"✓ {verb} {file['short']}  {one_line(file['name'])}  {size(file['size'])}"
        for file in files
    )


def file_name(file: FileView) -> str:
    return one_line(file["name"]) + (" (of a discarded run)" if file.get("discarded") else "")


def attach(data: list[FileView]) -> str:
    return _done("attached", data)


def file_list(data: list[FileView]) -> str:
    rows = [
        (file["short"], file_name(file), size(file["size"]), file["role"], *_storage(file))
        for file in data
    ]
    return table(rows, ("ID", "NAME", "SIZE", "ROLE", "KEPT", "COPIES")) or "no files"


def _storage(file: FileView) -> tuple[str, str]:
    if file["state"] != "available":
        return file["state"], "-"
    until = f"until {file['expires_at'][:10]}" if file["expires_at"] else "in use"
    return "pinned" if file["pinned"] else until, ", ".join(file["copies"]) or "none"


def file_get(data: SavedFile) -> str:
    return f"✓ saved {one_line(data['path'])}  {size(data['size'])}"


def file_pin(data: list[FileView]) -> str:
    return _done("pinned", data)


def file_unpin(data: list[FileView]) -> str:
    return _done("unpinned", data)


def file_delete(data: list[FileView]) -> str:
    return _done("deleted", data)


def file_keep(data: Retention) -> str:
    path = one_line(data["path"])
    period = (
        f"are kept for {rounded_span(data['keep_s'])} after their task ends "
        f"({rounded_span(data['keep_failed_s'])} if it failed)"
    )
    if data.get("is_set", True):
        return f"files in {path} {period}"
    return (
        f"attached files in {path} stay as long as their task\nlogs, patches and bundles {period}"
    )
