"""
Splitting text into tables: any common delimiter, lines above the header, empty rows, Markdown.

The header is the first row that names a title column beside another column, or else alone.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from io import StringIO
from itertools import islice
from typing import Final

from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.texts import clean
from mesh.features.imports.lists.vocabulary import role_of

#: Rows above the header, such as a title and notes. A guess.
ABOVE_MAX: Final = 20
#: Allows a cell as large as a file.
_CELL_CHARACTERS: Final = 1 << 26
_DELIMITERS: Final = ",;\t|"
#: The line below the header of a Markdown table.
_RULE: Final = re.compile(r"(?=.*-)(?=.*\|)[\s|:+-]+")
_UNESCAPED_BAR: Final = re.compile(r"(?<!\\)\|")


@frozen
class Row:
    """The cells of a row, and the line on which it starts."""

    line: int
    cells: tuple[str, ...]

    def __str__(self) -> str:
        return ", ".join(filter(None, self.cells))


@frozen
class Table:
    """A header and the rows below it."""

    header: tuple[str, ...]
    rows: list[Row]


def starts_with_header(text: str) -> bool:
    """Whether the first line is the header of a delimited table."""
    first = text.lstrip().partition("\n")[0]
    if first[:1] in "|#-*+":
        return False
    return any(_score(first, delimiter) > 1 for delimiter in _DELIMITERS)


def find_tables(text: str, parsed: ParsedList) -> list[Table]:
    """
    Find the CSV or Markdown tables in *text* that have a title column.

    All other lines are reported as skipped in *parsed*.

    Raises:
        UsageError: There is no such table, or a quote is not closed.
    """
    csv.field_size_limit(_CELL_CHARACTERS)
    delimiters = _DELIMITERS
    first, _, rest = text.partition("\n")
    if first.lower().startswith("sep=") and len(first.strip()) <= 5:
        text = f"\n{rest}"
        delimiters = first[4:5] or "\t"
    scores = {delimiter: _score(text, delimiter) for delimiter in delimiters}
    delimiter = max(scores, key=scores.__getitem__)
    is_markdown = "\n|" in f"\n{text}" or any(map(_RULE.fullmatch, text.split("\n")))
    if is_markdown and (delimiter == "|" or not scores[delimiter]):
        blocks = _markdown_blocks(text, parsed)
    else:
        blocks = [list(_delimited_rows(text, delimiter))]
    tables = [table for rows in blocks if (table := _table(rows, parsed)) is not None]
    if not tables:
        start = " ".join(next(filter(str.strip, text.split("\n")), "").split())
        raise UsageError(
            f"no title column: the table begins with {start!r:.80}",
            hint="add a header row with a column named `title`",
        )
    return tables


def _score(text: str, delimiter: str) -> int:
    """Score a candidate CSV *delimiter* by how many recognized header columns it yields."""
    rows: list[Row] = []
    with suppress(UsageError):
        rows.extend(islice(_delimited_rows(text, delimiter), ABOVE_MAX + 1))
    index = _header_index(rows)
    return 0 if index is None else len(set(map(role_of, rows[index].cells)) - {""})


def _delimited_rows(text: str, delimiter: str) -> Iterator[Row]:
    reader = csv.reader(StringIO(text), delimiter=delimiter, strict=True)
    line = 1
    try:
        for raw in reader:
            cells = tuple(map(clean, raw))
            if any(cells):
                yield Row(line, cells)
            line = reader.line_num + 1
    except csv.Error as error:
        hint = "a cell that starts with a quote must end with one"
        raise UsageError(
            f"cannot parse the table as CSV at line {line}: {error}", hint=hint
        ) from None


def _markdown_blocks(text: str, parsed: ParsedList) -> list[list[Row]]:
    """
    Split Markdown text into tables, and return the rows of each.

    A new table starts at a header row (one above a `|---|` line) that follows a line outside any
    table.
    """
    blocks: list[list[Row]] = [[]]
    lines = text.split("\n")
    for number, line in enumerate(lines, 1):
        rows = blocks[-1]
        if _RULE.fullmatch(line):
            if len(rows) > 1 and "|" not in lines[rows[-1].line - 2]:
                blocks.append([rows.pop()])
        elif "|" in line:
            cells = tuple(clean(cell.replace("\\|", "|")) for cell in _UNESCAPED_BAR.split(line))
            if any(cells):
                rows.append(Row(number, cells))
        elif line.strip():
            parsed.skip(number, "text outside the table", line.strip())
    return blocks


def _header_index(rows: list[Row]) -> int | None:
    candidates = []
    best_count = 0
    for index, row in enumerate(rows[: ABOVE_MAX + 1]):
        roles = set(map(role_of, row.cells)) - {""}
        # Below a header that lacks a title, a cell such as "Task" is data.
        if "title" in roles and len(roles) >= best_count:
            candidates.append(index)
        best_count = max(best_count, len(roles) if len(roles) > 2 else 0)
    # A lone "To do" above the table is not its header.
    wide = (index for index in candidates if sum(map(bool, rows[index].cells)) > 1)
    return next(wide, candidates[0] if candidates else None)


def _table(rows: list[Row], parsed: ParsedList) -> Table | None:
    index = _header_index(rows)
    for row in rows[:index]:
        reason = "in a table without a title column" if index is None else "above the header"
        parsed.skip(row.line, reason, str(row))
    return None if index is None else Table(rows[index].cells, rows[index + 1 :])
