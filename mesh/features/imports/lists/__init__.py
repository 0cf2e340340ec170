"""
Readers for tables, Markdown lists, JSON exports of other tools, and exports of another mesh.

A task list is usually written for people or for another tool, and follows no one schema. So the
readers are lenient: they keep what has no field of its own, and report what they skip. `read_list`
detects the format and calls its reader.

For all formats:

- `texts` normalizes line endings, and removes invisible characters.
- `vocabulary` translates other tools' column headings and priorities.
- `parsed` is a reader's result: the items, the warnings and the skipped parts.
- `ordering` decides which steps wait for which, if the list is read as a plan.

Tables:

- `tables` finds the delimiter and the header.
- `table_rows` turns rows into tasks, also those of Jira and Linear.
- `table_dates` parses dates, and infers whether the day or the month comes first.

Markdown:

- `markdown` splits the text into headings and bullets.
- `outlines` decides which of those become tasks, folders or descriptions, also for `--by-heading`.
- `checkboxes` reads a task's status from its checkbox.
- `criteria` finds the checkboxes that are acceptance criteria instead of steps.

JSON:

- `github`, `trello` and `task_master` each read the export of that tool.
- `json_record` tracks the keys that a reader has not used, so that their values can be kept.
- `exported` reads the output of `mesh export`, and leaves out what belongs to the original mesh.
"""

from __future__ import annotations

import json
from collections import Counter

from mesh.core.errors import UsageError
from mesh.features.imports.lists.exported import is_export, read_export
from mesh.features.imports.lists.github import is_github, read_github
from mesh.features.imports.lists.ordering import put_in_order
from mesh.features.imports.lists.outlines import read_outline
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.table_rows import read_table
from mesh.features.imports.lists.tables import starts_with_header
from mesh.features.imports.lists.task_master import read_task_master
from mesh.features.imports.lists.texts import decoded
from mesh.features.imports.lists.trello import is_trello, read_trello
from mesh.features.imports.lists.vocabulary import is_held
from mesh.features.imports.records import Remark

_JSON_READERS = {"github": read_github, "trello": read_trello, "task-master": read_task_master}


def read_list(
    data: bytes,
    name: str,
    format_: str | None = None,
    *,
    encoding: str | None = None,
    in_order: bool = False,
    by_heading: bool = False,
) -> ParsedList:
    """
    Parse a file of tasks to import.

    Args:
        data: The file's content.
        name: The file's name, which helps to detect the format.
        format_: `csv`, `markdown`, `github`, `trello` or `task-master`; None to detect it.
        encoding: That of a file without a byte order mark; None for UTF-8.
        in_order: Read it as a plan.
        by_heading: Make one task of each heading of that plan.

    Raises:
        UsageError: The file is not a list of tasks, or a value is ambiguous.
    """
    parsed = _read(decoded(data, encoding), name, format_, in_order=in_order, by_heading=by_heading)
    _warn_of_held(parsed)
    if in_order:
        put_in_order(parsed.items)
    return parsed


def _warn_of_held(parsed: ParsedList) -> None:
    held = Counter(item.fields["source_status"] for item in parsed.items if is_held(item))
    for name, count in held.items():
        tasks = "1 task is" if count == 1 else f"{count} tasks are"
        reason = (
            f"{tasks} blocked, because the status {name!r:.60} is not understood; change it to "
            "`To do` or `Done` and import again, or start a task with `mesh reopen`"
        )
        parsed.warnings.append(Remark(0, reason))


def _read(
    text: str, name: str, format_: str | None, *, in_order: bool, by_heading: bool
) -> ParsedList:
    if not text.strip():
        raise UsageError(f"nothing to import: {name} is empty")
    if format_ is None and is_export(text) and not by_heading:
        return read_export(text)
    format_ = format_ or _detect(text, name.lower().rpartition(".")[2])
    if by_heading and format_ != "markdown":
        raise UsageError(
            f"{name} is read as {format_}, which has no headings",
            hint="leave out --by-heading, or add --format markdown",
        )
    if format_ == "csv":
        return read_table(text)
    if format_ == "markdown":
        return read_outline(text, is_plan=in_order, by_heading=by_heading)
    return _read_json(text, format_)


def _detect(text: str, extension: str) -> str:
    if extension in {"csv", "tsv", "tab"}:
        return "csv"
    if extension in {"md", "markdown"}:
        return "markdown"
    if extension == "json" or (extension != "txt" and text.lstrip()[0] in "{["):
        return "json"
    # A table's cells may contain bullets, so look for its header first.
    return "csv" if starts_with_header(text) else "markdown"


def _read_json(text: str, format_: str) -> ParsedList:
    try:
        document = json.loads(text, strict=False)
    except (ValueError, RecursionError) as error:
        raise UsageError(
            f"the file is not valid JSON: {error}",
            hint="for JSON lines with one issue each, use `mesh import beads`",
        ) from None
    if format_ == "json":
        format_ = (
            "trello" if is_trello(document) else "github" if is_github(document) else "task-master"
        )
    return _JSON_READERS[format_](document)


__all__ = ["ParsedList", "read_list"]
