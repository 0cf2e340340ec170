"""
Dictionaries with a bound on their size, for caches and for tables that peers can fill.

A dictionary keeps its keys in the order of insertion, so its first key is its oldest.
"""

from __future__ import annotations

from itertools import islice


def drop_oldest[Key, Value](table: dict[Key, Value], size_max: int) -> None:
    """Remove the oldest keys until at most *size_max* are left."""
    if len(table) > size_max:
        # One pass: each `iter` has to skip the places of all keys that were removed before.
        for key in list(islice(table, len(table) - size_max)):
            del table[key]


def put_newest[Key, Value](table: dict[Key, Value], key: Key, value: Value, size_max: int) -> None:
    """Set *key* and make it the newest, even if it was present. Then apply the bound."""
    table.pop(key, None)
    table[key] = value
    if len(table) > size_max:
        drop_oldest(table, size_max)
