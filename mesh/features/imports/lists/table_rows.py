"""
Rows of a table as tasks, including the CSV exports of Jira and Linear.

Every cell ends up in a field or in `source_extra`, and every row is a task or reported as skipped.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from typing import Any, Final

from crdt.classes import define, field, frozen
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item, title_key
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.table_dates import AmbiguousDate, DateOrder, date_order, parse_date
from mesh.features.imports.lists.tables import Row, Table, find_tables
from mesh.features.imports.lists.vocabulary import (
    NO,
    YES,
    role_of,
    set_status,
    standard_word,
    unit_of,
)
from mesh.features.imports.statuses import CLOSED, status_of
from mesh.worknode.syntax.fuzzy_match import as_choice, is_deferred, priority_of
from mesh.worknode.syntax.text import parse_duration

_LINK_TYPES: Final = {"depends_on": "blocks", "blocks": "blocker-of", "related": "related"}
_LINK_ROLES: Final = ("parent", *_LINK_TYPES)
#: Column roles that may occur several times. For the others, only the first filled cell is used.
_REPEATABLE: Final = frozenset({"labels", "assignees", "skills", "comments", *_LINK_TYPES})
_DATES: Final = frozenset(
    {"due", "not_before", "created_at", "updated_at", "closed_at", "done", "cancelled"}
)
#: Columns that a spreadsheet template fills in even in its unused rows.
_PREFILLED: Final = frozenset({"id", "status", "priority", "done", "progress"})
#: One id in a cell such as `S1 S2`, `S1|S2` or `["S1", "S2"]`.
_LINK_WORD: Final = re.compile(r"[^\s,;|\[\]\"']+")
_TEXTS: Final = frozenset(
    {
        "description",
        "type",
        "close_reason",
        "acceptance_criteria",
        "design",
        "external_ref",
        "region",
    }
)
_FRACTION: Final = re.compile(r"0?[.,]\d+|[01]([.,]0+)?")
_READ_APART: Final = frozenset({"id", "title", "status_category"})
_RETRIES_MAX: Final = 1_000
#: An apostrophe that keeps a spreadsheet from reading text as a formula.
_GUARDED: Final = frozenset({"'=", "'+", "'-", "'@"})
_TOTAL: Final = re.compile(
    r"\W*((grand |sub-?)?totals?|sum|(gesamt|zwischen)?summe|(ins)?gesamt)"
    r"( (hours|days|effort|estimate|points|tasks|cost))?([^\w]+\d.{0,20})?\W*",
    re.IGNORECASE,
)
_AMOUNT: Final = re.compile(r"=.*|\W*|\W{0,3}\d[\d\W]*(?:[^\W\d]{1,8}[\d\W]*)?")


@frozen
class _Column:
    heading: str
    role: str = ""
    order: DateOrder = ""
    #: The unit of an estimate without one.
    unit: str = ""
    #: Progress is written as 0.4 rather than 40.
    is_fraction: bool = False
    #: Each cell holds one value, even if it has commas.
    is_single: bool = False
    #: Jira writes a due date as its midnight, and means the whole day.
    is_day: bool = False
    #: Links name the rows by this column, though its heading is unknown.
    is_linked: bool = False


def read_table(text: str) -> ParsedList:
    """
    Parse a CSV or Markdown table, and convert its rows to tasks to import.

    Raises:
        UsageError: There is no title, a quote is not closed, or a date is ambiguous.
    """
    parsed = ParsedList()
    #: Item ids by every id and title under which other rows may name them.
    ids: dict[str, str] = {}
    titles: dict[str, str] = {}
    untitled = []
    for table in find_tables(text, parsed):
        columns = _columns(table)
        for row in table.rows:
            reader = _RowReader(row, columns)
            if row.cells == table.header:
                parsed.skip(row.line, "the header, repeated")
            elif reader.is_total():
                parsed.skip(row.line, "a total, not a task", str(row))
            elif not reader.is_task():
                parsed.skip(row.line, "no title", str(row))
                untitled.append(str(row.line))
            else:
                item = parsed.add(reader.read())
                parsed.extra_columns |= dict.fromkeys(reader.extra)
                titles.setdefault(item.title.casefold(), item.id)
                for alias in reader.ids:
                    ids.setdefault(alias.casefold(), item.id)
    if untitled and not parsed.items:
        lines = ", ".join(untitled)[:200]
        raise UsageError(
            f"cannot import the table, because no row has a title: lines {lines}",
            hint="fill in the title column",
        )
    _resolve_links(parsed.items, titles | ids)
    parsed.skipped.sort(key=lambda remark: remark.line)
    return parsed


def _columns(table: Table) -> list[_Column]:
    names = list(map(as_choice, table.header))
    roles = list(map(role_of, table.header))
    is_jira = "summary" in names and bool({"issue_key", "work_item_key"} & set(names))
    is_linear = bool({"cycle_number", "parent_issue"} & set(names))
    if is_linear:
        # Linear's estimates are points, and an archived issue is no longer open.
        special = {"estimate": "", "archived": "cancelled"}
        roles = [special.get(name, role) for name, role in zip(names, roles, strict=True)]
    if "description" not in roles and roles.count("comments") == 1 and not is_jira:
        roles[roles.index("comments")] = "description"

    def cells(index: int) -> list[str]:
        return [
            row.cells[index] for row in table.rows if index < len(row.cells) and row.cells[index]
        ]

    dates = {index: cells(index) for index, role in enumerate(roles) if role in _DATES}
    common_order = date_order(cell for column in dates.values() for cell in column)
    linked = _linked_column(table, roles)
    columns = []
    for index, (heading, role) in enumerate(zip(table.header, roles, strict=True)):
        progress = cells(index) if role == "progress" else []
        column = _Column(
            heading or f"column {index + 1}",
            role,
            order=date_order(dates.get(index, ())) or common_order,
            unit=unit_of(heading) or ("s" if is_jira else ""),
            is_fraction=all(map(_FRACTION.fullmatch, progress)) and any(c[1:] for c in progress),
            is_single=role == "assignees" and (is_jira or is_linear),
            is_day=role == "due" and is_jira,
            is_linked=index == linked,
        )
        columns.append(column)
    return columns


def _linked_column(table: Table, roles: list[str]) -> int | None:
    """Return the unknown column by whose distinct values the links name other rows, if any."""
    rows = [row.cells + ("",) * (len(roles) - len(row.cells)) for row in table.rows]

    def values(index: int) -> list[str]:
        return [cells[index].casefold() for cells in rows if cells[index]]

    def values_of(*wanted: str) -> set[str]:
        return {it for index, role in enumerate(roles) if role in wanted for it in values(index)}

    known = values_of("id", "title")
    links = values_of(*_LINK_ROLES)
    unresolved = {name for cell in links for name in _names(cell, known)} - known
    counts = {}
    for index in (index for index, role in enumerate(roles) if not role):
        ids = set(values(index))
        # A row does not link to itself, so a copy of the links is no candidate.
        is_copy = any(
            values(index) == values(other)
            for other, role in enumerate(roles)
            if role in _LINK_ROLES
        )
        if len(ids) == len(values(index)) and not is_copy:
            counts[index] = len(ids & {name for cell in unresolved for name in _names(cell, ids)})
    best = max(counts, key=counts.__getitem__, default=None)
    return best if best is not None and counts[best] else None


@define
class _RowReader:
    row: Row
    columns: list[_Column]
    #: The filled cells that set a field.
    cells: list[tuple[_Column, str]] = field(factory=list, init=False)
    #: The first of them for each role.
    first: dict[str, str] = field(factory=dict, init=False)
    #: All other cells, by heading.
    extra: dict[str, list[str]] = field(factory=dict, init=False)
    #: Jira has two: rows are linked by key, and name their parent by number.
    ids: list[str] = field(factory=list, init=False)

    def __attrs_post_init__(self) -> None:
        for index, raw in enumerate(self.row.cells):
            if not raw:
                continue
            cell = raw[1:] if raw[:2] in _GUARDED else raw
            column = (
                self.columns[index] if index < len(self.columns) else _Column(f"column {index + 1}")
            )
            if column.role == "id" or column.is_linked:
                self.ids.append(cell)
            if column.role in _REPEATABLE or (column.role and column.role not in self.first):
                self.cells.append((column, cell))
                self.first.setdefault(column.role, cell)
            else:
                self.extra.setdefault(column.heading, []).append(cell)

    def is_total(self) -> bool:
        """Whether this is a spreadsheet's summary row: a label such as "Total", and amounts."""
        texts = [cell for cell in self.row.cells if not _AMOUNT.fullmatch(cell[:40])]
        is_numbered = "id" in self.first and self.first["id"] not in texts
        return len(texts) == 1 and not is_numbered and bool(_TOTAL.fullmatch(texts[0][:60]))

    def is_task(self) -> bool:
        has_content = bool(self.first.keys() - _PREFILLED or self.extra)
        return has_content and bool(self.first.keys() & {"title", "id"})

    def read(self) -> Item:
        key = self.first.get("id", "")
        item = Item(title_key(key), self.first.get("title", key), line=self.row.line)
        for column, cell in self.cells:
            is_valid = column.role in _READ_APART or _set_field(item, column, cell)
            if not is_valid:
                item.warnings.append(f"{column.role} {cell!r:.40} is not recognized, kept as text")
            # Two only influence the status. Earlier imports have stored the third in
            # `source_extra`.
            if not is_valid or column.role in {"status_category", "cancelled", "not_before"}:
                self.extra.setdefault(column.heading, []).append(cell)
        # A linked column is not the row's key, or adding the first link would duplicate all rows.
        if self.ids:
            item.fields["source_id"] = self.first.get("id", self.ids[0])
        self._resolve_status(item)
        extra = {name: cells if cells[1:] else cells[0] for name, cells in self.extra.items()}
        item.fields["source_extra"] = extra or None
        return item

    def _resolve_status(self, item: Item) -> None:
        """Set a task's status from the row's status, resolution, done and cancelled columns."""
        first = self.first
        status = item.fields.get("status")
        reason = first.get("close_reason", "")
        if status_of(first.get("status", "")) is None:
            # A workflow's own word, such as "Shipped".
            is_resolved = "closed_at" in item.fields or as_choice(reason) not in {"", "unresolved"}
            fallback = "completed" if is_resolved else status
            status = status_of(first.get("status_category", "")) or fallback
        if status != "cancelled" and _is_ticked(first.get("done", "")):
            status = "completed"
        if status not in CLOSED and _is_ticked(first.get("cancelled", "")):
            status = "cancelled"
        if status == "completed" and status_of(reason) == "cancelled":
            status = "cancelled"
        if status is not None:
            item.fields["status"] = status


def _is_ticked(cell: str) -> bool:
    """Whether a cell in a column such as "Done" means yes: a word, a check mark or a date."""
    return as_choice(cell) in YES or bool(re.search(r"\d{4}|\d[/.-]\w+[/.-]\d\d", cell))


def _split(cell: str) -> list[str]:
    return [part for raw in re.split(r"[,;\n]", cell) if (part := raw.strip())]


def _set_field(item: Item, column: _Column, cell: str) -> bool:
    """Store a table cell in its column's field of *item*; return False if the value is invalid."""
    match role := column.role:
        case _ if role in _TEXTS:
            item.fields[role] = cell
        case "status":
            set_status(item, cell)
        case "done" | "cancelled":
            if (closed_ms := _date(item, column, cell)) is not None:
                item.fields.setdefault("closed_at", closed_ms)
            return closed_ms is not None or as_choice(cell) in YES | NO
        case "assignees" | "labels" | "skills":
            item.sets.setdefault(role, []).extend([cell] if column.is_single else _split(cell))
        case "depends_on" | "blocks" | "related":
            item.links.append((_LINK_TYPES[role], cell))
        case "parent":
            item.parent = cell
        case "comments":
            item.comments.append(_comment(item, column, cell))
        case _:
            value = _date(item, column, cell) if role in _DATES else _number(column, cell)
            if value is not None:
                item.fields[role] = value
            return value is not None or as_choice(cell) in {"", "no_priority"}
    return True


def _comment(item: Item, column: _Column, cell: str) -> dict[str, Any]:
    """Convert a table cell to a task comment, splitting Jira's `date;author;text` format."""
    parts = cell.split(";", 2)
    index = _date(item, column, parts[0]) if len(parts) == 3 else None
    return {"text": cell} if index is None else {"at": index, "author": parts[1], "text": parts[2]}


def _date(item: Item, column: _Column, cell: str) -> int | None:
    try:
        text = cell.removesuffix(" 12:00 AM") if column.is_day else cell
        return parse_date(text, column.order, is_start=column.role == "not_before")
    except AmbiguousDate as error:
        # Only these dates affect scheduling; the others can stay as text.
        if column.role in {"due", "not_before", "created_at"}:
            raise UsageError(
                f"cannot import the date on line {item.line}: {error.message}", hint=error.hint
            ) from None
        return None


def _number(column: _Column, cell: str) -> int | None:
    """Parse a cell as its column's priority, count, seconds or percentage; None if invalid."""
    try:
        if column.role == "priority":
            priority = priority_of(standard_word(cell))
            return priority if priority in range(5) else None
        if column.role == "max_retries":
            return int(cell) if int(cell) in range(_RETRIES_MAX + 1) else None
        if column.role in {"estimate", "actual", "max_duration", "expires_after"}:
            text = re.sub(r"(\d),(\d)", r"\1.\2", cell)
            return parse_duration(text + column.unit if text[-1].isdecimal() else text)
        percent = float(cell.removesuffix("%").replace(",", "."))
        percent *= 100 if column.is_fraction else 1
        return round(percent) if 0 <= percent <= 100 else None
    except UsageError, ValueError:
        return None


def _names(cell: str, ids: Container[str]) -> list[str]:
    """Split a cell of links into the ids or titles that it names."""
    # A title may contain commas, so try the whole cell first.
    if cell.casefold() in ids:
        return [cell]
    words = _LINK_WORD.findall(cell)
    return words if words and all(word.casefold() in ids for word in words) else _split(cell)


def _resolve_links(items: list[Item], ids: Mapping[str, str]) -> None:
    """Resolve the parents and links that table cells give by id or title to the items' keys."""
    for item in items:
        links = [(type_, name) for type_, cell in item.links for name in _names(cell, ids)]
        item.links = [(type_, ids.get(name.casefold(), name)) for type_, name in links]
        item.parent = ids.get(item.parent.casefold(), item.parent)
        # The dependency does the blocking, and ends by itself.
        has_dependency = any(type_ == "blocks" and name.casefold() in ids for type_, name in links)
        word = item.fields.get("source_status", "")
        says_blocked = status_of(word) == "blocked" and not is_deferred(word)
        if has_dependency and says_blocked and item.fields["status"] == "blocked":
            item.fields["status"] = "pending"
