"""
Dictionaries with a bound on their size, for caches and for tables that peers can fill.

A dictionary keeps its keys in the order of insertion, so its first key is its oldest.
"""

from __future__ import annotations

from typing import TypeVar

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


def drop_oldest(table: dict[_Key, _Value], size_max: int) -> None:
    """Remove the oldest keys until at most *size_max* are left."""
    while len(table) > size_max:
        del table[next(iter(table))]


def put_newest(table: dict[_Key, _Value], key: _Key, value: _Value, size_max: int) -> None:
    """Set *key* and make it the newest, even if it was present. Then apply the bound."""
    table.pop(key, None)
    table[key] = value
    drop_oldest(table, size_max)
