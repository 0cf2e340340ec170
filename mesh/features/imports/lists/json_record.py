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
        """Pop the first of *keys* that has a string or number, as text; empty if there is none."""
        for key in keys:
            if type(value := self.rest.get(key)) in {str, int, float}:
                del self.rest[key]
                return str(int(value) if isinstance(value, float) and value.is_integer() else value)
        return ""

    def flag(self, key: str) -> bool:
        """Pop and return the Boolean at *key*; False if it is missing or of another type."""
        return isinstance(self.rest.get(key), bool) and self.rest.pop(key)

    def instant(self, *keys: str) -> int | None:
        """Pop the first of *keys* that has a timestamp, as Unix ms; None if there is none."""
        for key in keys:
            # Go writes an unset time as the year 1.
            is_unset = str(self.rest.get(key)).startswith("0001-01-01")
            if is_unset or (ms := instant(self.rest.get(key))) is not None:
                del self.rest[key]
                return None if is_unset else ms
        return None

    def objects(self, key: str) -> list[dict[str, Any]]:
        """
        Pop the value at *key* as a list of JSON objects; empty if it has another shape.

        The value may be a list, a single object, or a GraphQL connection with `nodes`.
        """
        value = self.rest.get(key)
        rows = value.get("nodes", [value]) if isinstance(value, dict) else value
        if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
            return []
        del self.rest[key]
        return rows

    def names(self, key: str, *name_keys: str) -> list[str]:
        """
        Pop the list at *key* as names; an object in it is named by one of *name_keys*.

        If any element has no name, the list stays unread and the result is empty.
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
