"""
Lists as people keep them: tables, outlines, task-master's file and another mesh's export.

They are told by what is in them.
"""

from __future__ import annotations

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.exported import is_export, read_export
from mesh.features.imports.lists.outlines import read_outline
from mesh.features.imports.lists.tables import read_table
from mesh.features.imports.lists.task_master import read_task_master
from mesh.features.imports.lists.texts import decoded

FORMATS = ("csv", "markdown", "task-master")


def read_list(data: bytes, name: str, form: str | None = None) -> list[Item]:
    """
    The tasks of a file.

    Args:
        data: Its bytes, in any of the usual encodings.
        name: Its name, which tells the format where *form* does not.
        form: One of `FORMATS`.

    Raises:
        UsageError: It is no such list, or a value may mean two things; the message says where.
    """
    text = decoded(data)
    if not text.strip():
        raise UsageError(f"{name} is empty")
    if form is None and is_export(text):
        return read_export(text)
    ending = name.lower().rpartition(".")[2]
    is_json = ending == "json" or text.lstrip()[0] in "{["
    if form is None and is_json and ending not in {"md", "markdown", "csv", "txt"}:
        form = "task-master"
    if form == "task-master":
        return read_task_master(text)
    if form == "csv" or (form is None and ending in {"csv", "tsv", "tab"}):
        return read_table(text)
    return read_outline(text)


__all__ = ["FORMATS", "read_list"]
