"""A JSON object that remembers which of its keys were read, so that the rest can be kept."""

from __future__ import annotations

from typing import Any

from mesh.features.imports.claude_flow.values import instant
from mesh.features.imports.items import Item
from mesh.features.imports.lists.parsed import ParsedList


class JsonRecord:
    """Each method consumes the first of *keys* whose value has the expected type."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.rest = {key: value for key, value in document.items() if not is_empty(value)}

    def text(self, *keys: str) -> str:
        """A string or a whole number, as text; empty if there is none."""
        for key in keys:
            if type(value := self.rest.get(key)) in {str, int, float}:
                del self.rest[key]
                return str(int(value) if isinstance(value, float) and value.is_integer() else value)
        return ""

    def flag(self, key: str) -> bool:
        """A Boolean; false if there is none."""
        return isinstance(self.rest.get(key), bool) and self.rest.pop(key)

    def instant(self, *keys: str) -> int | None:
        """An instant in ms."""
        for key in keys:
            # Go writes an unset time as the year 1.
            is_unset = str(self.rest.get(key)).startswith("0001-01-01")
            if is_unset or (ms := instant(self.rest.get(key))) is not None:
                del self.rest[key]
                return None if is_unset else ms
        return None

    def objects(self, key: str) -> list[dict[str, Any]]:
        """A list of objects, a GraphQL connection of them, or a single one."""
        value = self.rest.get(key)
        rows = value.get("nodes", [value]) if isinstance(value, dict) else value
        if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
            return []
        del self.rest[key]
        return rows

    def names(self, key: str, *name_keys: str) -> list[str]:
        """A list of strings, or of objects that each have one of *name_keys*."""
        rows = self.rest.get(key)
        names = [name_of(row, *name_keys) for row in rows] if isinstance(rows, list) else [""]
        if not all(names):
            return []
        del self.rest[key]
        return names

    def keep_rest(self, item: Item, parsed: ParsedList) -> None:
        """Store the unread keys in the item's `source_extra`."""
        item.fields["source_extra"] = self.rest or None
        parsed.extra_columns |= dict.fromkeys(self.rest)


def is_empty(value: object) -> bool:
    """Whether a JSON value carries no information. Zero does."""
    return value is None or value is False or value in ("", [], {})


def name_of(value: object, *keys: str) -> str:
    """The first of *keys* in an object; a string is its own name."""
    if isinstance(value, dict):
        return JsonRecord(value).text(*keys)
    return value if isinstance(value, str) else ""
