"""
Tables as people and spreadsheets save them: any delimiter, a title above the header, empty rows.

The header is the first row that names a title beside something else, or alone where none does. What
has no field here is kept as it stands. A date that may mean two days is decided by the others of
its column, or the import stops and asks.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Mapping
from datetime import date, timedelta
from io import StringIO
from itertools import islice
from typing import Any, Final

from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.texts import Names, clean, set_status
from mesh.features.imports.lists.words import YES, field_of, in_english, unit_of
from mesh.operations.local_time import LocalZone
from mesh.worknode.dates import parse_instant
from mesh.worknode.fuzzy_match import as_choice, priority_of
from mesh.worknode.text import parse_duration

#: Rows above the header: titles, dates, notes. A guess.
ABOVE_MAX: Final = 20
#: A cell as large as a file.
_CELL_CHARACTERS: Final = 1 << 26
_DELIMITERS: Final = ",;\t|"
#: Day and month in one order or the other; of two digits the year is one of this century.
_DATE: Final = re.compile(r"(\d{1,2})([/.-])(\d{1,2})\2(\d{4}|\d\d)(?!\d)(.*)")
_SHARE: Final = re.compile(r"0?[.,]\d+|[01]([.,]0+)?")
_RULED: Final = re.compile(r"[\s|:+-]*-[\s|:+-]*")
#: What a spreadsheet would take for a formula is written with an apostrophe before it.
_GUARDED: Final = frozenset({"'=", "'+", "'-", "'@"})
#: Days as spreadsheets count them, where a column of dates was saved as numbers: of this century.
_SERIAL: Final = re.compile(r"([34567]\d{4})([.,]\d+)?")
_SERIAL_FIRST: Final = date(1899, 12, 30)
#: What a form has in its empty rows, too: numbers, and what is chosen from a list.
_FORM: Final = frozenset({"id", "status", "priority", "done", "progress"})
#: Stands for an escaped delimiter while a table in Markdown is split.
_BAR: Final = "\ue000"

_Rows = tuple[tuple[int, tuple[str, ...]], ...]


@frozen
class _Table:
    """A header, and the rows below it with their lines."""

    header: tuple[str, ...]
    rows: _Rows

    def fields(self) -> list[str]:
        return [field_of(cell) for cell in self.header]

    def column(self, at: int) -> list[str]:
        return [cells[at] for _, cells in self.rows if at < len(cells) and cells[at]]


def read_table(text: str) -> list[Item]:
    """
    The rows of a table as tasks.

    Raises:
        UsageError: No column is a title, a quote does not end, or a date may mean two days.
    """
    said, delimiters = text, _DELIMITERS
    first, _, rest = text.partition("\n")
    if first.lower().startswith("sep=") and len(first.strip()) <= 5:
        said, delimiters = f"\n{rest}", first[4:5] or "\t"
    tables, failure = [], ""
    for delimiter in delimiters:
        try:
            tables += _split(said, delimiter)
        except csv.Error as error:
            failure = failure or str(error)
    if not tables:
        shown = " ".join(next(filter(str.strip, text.split("\n")), "").split())
        raise UsageError(
            failure or f"no column is a title: the table begins with {shown!r:.80}",
            hint="a quote that begins a cell must end it"
            if failure
            else "name one `title`, in the row above the tasks",
        )
    return _items(max(tables, key=lambda table: len(set(filter(None, table.fields())))))


def _split(text: str, delimiter: str) -> list[_Table]:
    """The table that this delimiter makes; none if nothing in it names a title."""
    csv.field_size_limit(_CELL_CHARACTERS)
    is_markdown = delimiter == "|" and "\n|" in f"\n{text}"
    if is_markdown:
        lines: Iterable[str] = text.replace("\\|", _BAR).split("\n")
        reader = csv.reader(lines, delimiter=delimiter, quoting=csv.QUOTE_NONE)
    else:
        reader = csv.reader(StringIO(text), delimiter=delimiter, strict=True)
    rows, begins = [], 1
    try:
        for found in reader:
            line, begins = begins, reader.line_num + 1
            cells = tuple(clean(cell.replace(_BAR, "|")) for cell in found)
            if any(cells) and not (is_markdown and _RULED.fullmatch("|".join(cells))):
                rows.append((line, cells))
    except csv.Error as error:
        raise csv.Error(f"line {begins}: {error}") from None
    named = [
        (at, cells)
        for at, (_, cells) in enumerate(islice(rows, ABOVE_MAX + 1))
        if "title" in map(field_of, cells)
    ]
    # A line such as "To do" above the table is no header.
    wide = (found for found in named if len(list(filter(None, found[1]))) > 1)
    begin = next(wide, named[0] if named else None)
    if begin is None:
        return []
    at, header = begin
    return [_Table(header, tuple(row for row in rows[at + 1 :] if row[1] != header))]


def _items(table: _Table) -> list[Item]:
    fields = table.fields()
    forms = {name: _form(name, table, at) for at, name in enumerate(fields) if name}
    items: list[Item] = []
    names, keys, untitled = Names(), dict[str, str](), list[str]()
    for line, cells in table.rows:
        row, extra = _sorted(table, fields, cells)
        if not row.keys() & {"title", "id"} or not (row.keys() - _FORM or extra):
            untitled.append(str(line))
            continue
        title = row.pop("title", "") or row["id"]
        item = Item(names.of(row.get("id") or title), title, line=line)
        for word in filter(None, (row.get("id"), title)):
            keys.setdefault(word.casefold(), item.id)
        for name, cell in row.items():
            if not _take(item, name, cell, forms[name]):
                extra[table.header[fields.index(name)]] = cell
                item.warnings.append(f"{name} {cell!r:.40} is not understood, kept as text")
        item.fields["source_extra"] = extra or None
        items.append(item)
    if untitled:
        lines = f"left out, as they have no title: lines {', '.join(untitled)[:200]}"
        if not items:
            raise UsageError(lines, hint="fill in the column of titles")
        items[0].warnings.append(lines)
    _link(items, keys)
    return items


def _sorted(
    table: _Table, fields: list[str], cells: Iterable[str]
) -> tuple[dict[str, str], dict[str, str]]:
    """The cells of a row by field, and those that have none by their heading."""
    row: dict[str, str] = {}
    extra: dict[str, str] = {}
    for at, cell in enumerate(cells):
        name = fields[at] if at < len(fields) else ""
        if cell and name and name not in row:
            row[name] = cell.removeprefix("'") if cell[:2] in _GUARDED else cell
        elif cell:
            head = table.header[at] if at < len(table.header) else ""
            extra[head or f"column {at + 1}"] = cell
    return row, extra


def _link(items: list[Item], keys: Mapping[str, str]) -> None:
    """Parents and dependencies are named by id or by title."""
    for item in items:
        # It waits by itself for what is named, and nobody need set it free afterwards.
        is_known = any(word.casefold() in keys for _, word in item.links)
        if is_known and item.fields.get("status") == "blocked":
            item.fields["status"] = "pending"
        item.links = [(type_, keys.get(word.casefold(), word)) for type_, word in item.links]
        item.parent = keys.get(item.parent.casefold(), item.parent)


def _several(cell: str) -> list[str]:
    return [found for part in re.split(r"[,;\n]", cell) if (found := part.strip())]


def _form(name: str, table: _Table, at: int) -> str:
    """
    What a column says of each of its cells.

    Whether days stand first or months, by the dates that can only mean one day; whether progress is
    a share of one; in which unit an estimate is.
    """
    cells = table.column(at)
    if name == "estimate":
        return unit_of(table.header[at])
    if name == "progress":
        is_share = all(map(_SHARE.fullmatch, cells)) and any(len(cell) > 1 for cell in cells)
        return "share" if is_share else ""
    found = {
        "day" if int(day[1]) > 12 else "month"
        for day in filter(None, map(_DATE.fullmatch, cells))
        if day[2] != "." and (int(day[1]) > 12 or int(day[3]) > 12)
    }
    return found.pop() if len(found) == 1 else ""


def _instant(cell: str, form: str) -> int | None:
    serial = _SERIAL.fullmatch(cell)
    if serial is not None:
        cell = str(_SERIAL_FIRST + timedelta(int(serial[1])))
    found = _DATE.fullmatch(cell)
    if found is not None:
        one, sign, other, year, clock = found.groups()
        year = f"20{year}" if len(year) == 2 else year
        is_day_first = form == "day" or sign == "."
        day, month = (one, other) if is_day_first else (other, one)
        cell = f"{one}{sign}{other}{sign}{year}{clock}"
        if form or sign == ".":
            cell = f"{year}-{int(month):02}-{int(day):02}{clock}"
    # Without a year it would be another day with each import.
    return parse_instant(cell, 0, LocalZone()) if re.search(r"\d{4}", cell) else None


def _take(item: Item, name: str, cell: str, form: str) -> bool:
    """Set one field; False if the cell cannot be read as what it is."""
    match name:
        case "description" | "id":
            item.fields["source_id" if name == "id" else name] = cell
        case "status":
            set_status(item, cell, in_english(cell))
        case "done":
            if as_choice(cell) in YES or re.search(r"\d{4}", cell):
                item.fields["status"] = "completed"
        case "assignees" | "labels":
            item.sets[name] = [*item.sets.get(name, ()), *_several(cell)]
        case "depends_on":
            item.links += [("blocks", each) for each in _several(cell)]
        case "parent":
            item.parent = cell
        case _:
            value = _value(item, name, cell, form)
            item.fields[name] = value
            return value is not None
    return True


def _value(item: Item, name: str, cell: str, form: str) -> Any:
    try:
        if name == "priority":
            found = priority_of(in_english(cell))
            return found if found is not None and found <= 4 else None
        if name == "estimate":
            number = re.sub(r"(\d),(\d)", r"\1.\2", cell)
            return parse_duration(number + form if number[-1].isdecimal() else number)
        if name == "progress":
            share = float(cell.removesuffix("%").replace(",", ".")) * (100 if form else 1)
            return round(share) if 0 <= share <= 100 else None
        return _instant(cell, form)
    except UsageError as error:
        if "two days" not in str(error):
            return None
        raise UsageError(f"line {item.line}: {error}", hint=error.hint) from None
    except ValueError:
        return None
