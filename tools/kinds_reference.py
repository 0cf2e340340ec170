"""
Generate the tables of fields and built-in kinds in docs/reference/kinds.md.

Run `python -m tools.kinds_reference`. A test fails if they are out of date.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from capability.ops import NS_SELF
from mesh.worknode.items.kinds import BUILT_IN_KINDS, COMMON
from mesh.worknode.items.schema import Field

PAGE: Final = Path(__file__).parent.parent / "docs/reference/kinds.md"
#: A comment with a table's name, and that table.
_TABLE: Final = re.compile(r"(?P<comment><!-- (?P<name>[\w ]+): generated.*\n\n)(?:\|.*\n)+")


def _names(fields: Iterable[Field]) -> str:
    return ", ".join(f"`{field.name}`" for field in fields)


def _common_rows() -> Iterator[str]:
    alike: dict[str, list[Field]] = defaultdict(list)
    for field in COMMON:
        value = f"{field.value}: {field.help}" if field.help else field.value
        alike[f"{field.type} | {value}"].append(field)
    yield "| Fields | Type | Value |"
    yield "| --- | --- | --- |"
    for types, fields in alike.items():
        yield f"| {_names(fields)} | {types} |"


def _statuses(status: Field) -> str:
    text = ", ".join(f"**{it}**" if it == status.default else it for it in status.choices)
    return f"*self*: {text}" if status.ns == NS_SELF else text


def _additional(fields: Iterable[Field]) -> str:
    added = [field for field in fields if field not in COMMON and field.name != "status"]
    shared = _names(field for field in added if field.ns != NS_SELF)
    own = _names(field for field in added if field.ns == NS_SELF)
    return "; ".join(filter(None, (shared, own and f"*self*: {own}")))


def _kind_rows() -> Iterator[str]:
    alike: dict[str, list[str]] = defaultdict(list)
    for kind in BUILT_IN_KINDS.values():
        (status,) = (field for field in kind.fields if field.name == "status")
        alike[f"{_statuses(status)} | {_additional(kind.fields)}"].append(kind.name)
    yield "| Kind | Statuses | Additional fields |"
    yield "| --- | --- | --- |"
    for cells, names in alike.items():
        yield f"| {', '.join(names)} | {cells} |"


def _filled(table: re.Match[str]) -> str:
    rows = {"Common fields": _common_rows, "Kinds": _kind_rows}[table["name"]]
    return table["comment"] + "".join(f"{row}\n" for row in rows())


def render() -> str:
    """Return the page with today's tables."""
    return _TABLE.sub(_filled, PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(render())
