"""A JSON object that remembers which of its keys were read, so that the rest can be kept."""

from __future__ import annotations

from typing import Any

from mesh.features.imports.claude_flow.values import instant
from mesh.features.imports.items import Item
from mesh.features.imports.lists.parsed import ParsedList


class JsonRecord:
    """
    A JSON object to import that tracks its unread keys, so that no data is lost.

    Each getter takes alternative key names, and removes and returns the first value of the expected
    type.
    """

    def __init__(self, document: dict[str, Any]) -> None:
        self.rest = {key: value for key, value in document.items() if not is_empty(value)}

    def text(self, *keys: str) -> str:
        """
        Remove and return, as text, the JSON object's first string or number under *keys*.

        The result is empty if there is none.
        """
        for key in keys:
            if type(value := self.rest.get(key)) in {str, int, float}:
                del self.rest[key]
                return str(int(value) if isinstance(value, float) and value.is_integer() else value)
        return ""

    def flag(self, key: str) -> bool:
        """Remove and return the JSON object's Boolean at *key*; False if there is none."""
        return isinstance(self.rest.get(key), bool) and self.rest.pop(key)

    def instant(self, *keys: str) -> int | None:
        """Remove and return, as Unix ms, the JSON object's first timestamp under *keys*, if any."""
        for key in keys:
            # Go writes an unset time as the year 1.
            is_unset = str(self.rest.get(key)).startswith("0001-01-01")
            if is_unset or (ms := instant(self.rest.get(key))) is not None:
                del self.rest[key]
                return None if is_unset else ms
        return None

    def objects(self, key: str) -> list[dict[str, Any]]:
        """
        Remove the value at *key* from this JSON object, and return it as a list of objects.

        The value may be a list, a single object, or a GraphQL connection with `nodes`. For any
        other shape, the result is empty.
        """
        value = self.rest.get(key)
        rows = value.get("nodes", [value]) if isinstance(value, dict) else value
        if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
            return []
        del self.rest[key]
        return rows

    def names(self, key: str, *name_keys: str) -> list[str]:
        """
        Remove the list at *key* from this JSON object, and return its elements' names.

        An element is a string, or an object with its name under one of *name_keys*. If any has no
        name, the list is left in place and the result is empty.
        """
        rows = self.rest.get(key)
        names = [name_of(row, *name_keys) for row in rows] if isinstance(rows, list) else [""]
        if not all(names):
            return []
        del self.rest[key]
        return names

    def keep_rest(self, item: Item, parsed: ParsedList) -> None:
        """Store the JSON keys that were not read in *item*'s catch-all field `source_extra`."""
        item.fields["source_extra"] = self.rest or None
        parsed.extra_columns |= dict.fromkeys(self.rest)


def is_empty(value: object) -> bool:
    """Whether a JSON value is null, false, or an empty string, list or object; 0 is not empty."""
    return value is None or value is False or value in ("", [], {})


def name_of(value: object, *keys: str) -> str:
    """Return a JSON object's text under the first of *keys* that it has, or a string itself."""
    if isinstance(value, dict):
        return JsonRecord(value).text(*keys)
    return value if isinstance(value, str) else ""
