"""
The JSON objects of docs/reference/json.md, with their common keys as attributes.

They are dictionaries, so that nothing of an answer is hidden, and all of it can be written as JSON.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import date
from typing import Any, TypeAlias


class Worknode(dict[str, Any]):
    """
    A Worknode as it was when it was asked for.

    `node["fields"]`, `node["claim"]` and whatever else `mesh show --json` has are keys of it.
    """

    __slots__ = ()

    @property
    def id(self) -> str:
        """What names it on every machine, for ever."""
        return str(self["id"])

    @property
    def short(self) -> str:
        """The beginning of its id, as people are shown it."""
        return str(self["short"])

    @property
    def title(self) -> str:
        return str(self["title"] or "")

    @property
    def kind(self) -> str:
        return str(self["kind"])

    @property
    def status(self) -> str | None:
        found = self["status"]
        return None if found is None else str(found)

    @property
    def stage(self) -> str | None:
        """Where a task is in its lifecycle, such as `ready`, `review` or `done`."""
        found = self.get("stage")
        return None if found is None else str(found)

    @property
    def fields(self) -> dict[str, Any]:
        """All that was set; `title` and `status` are among them."""
        found: dict[str, Any] = self["fields"]
        return found


#: How a Worknode is named: by itself, its id, the beginning of that, or its path.
Named: TypeAlias = Mapping[str, Any] | str


class Event(dict[str, Any]):
    """
    Something that has happened; its keys are those of `mesh watch --json`.

    Of the type `reset`, which comes when events are missing, only the cursor is there.
    """

    __slots__ = ()

    @property
    def type(self) -> str:
        return str(self["type"])

    @property
    def cursor(self) -> int:
        """Its number on this node: what follows comes after it."""
        return int(self["cursor"])

    @property
    def node(self) -> str:
        """The id of the Worknode that it is about."""
        return str(self.get("node") or "")

    @property
    def title(self) -> str:
        return str(self.get("title") or "")

    @property
    def data(self) -> Any:
        """The kind, the names of the fields, or the new parent."""
        return self.get("data")


def name_of(node: Named | None) -> str | None:
    """The argument by which an operation finds *node*."""
    return node if node is None or isinstance(node, str) else str(node["id"])


def joined(skills: Iterable[str] | None) -> str | None:
    """The argument `skills`; without any, only what asks for none is meant."""
    return None if skills is None else ",".join(skills)


def pairs(fields: Mapping[str, Any] | None, *, is_each: bool = False) -> list[list[Any]] | None:
    """
    *fields* as operations take them.

    Args:
        fields: By name a value; a Worknode stands for its id, and dates may be those of Python.
        is_each: Whether a list means several members, and not one value.
    """
    found: list[list[Any]] = []
    for name, value in (fields or {}).items():
        several = (
            value if is_each and isinstance(value, list | tuple | set | frozenset) else [value]
        )
        found += [[name, as_json(one)] for one in several]
    return found or None


def as_json(value: Any) -> Any:
    """A value as JSON has it: a day or an instant as its text."""
    if isinstance(value, Worknode):
        return name_of(value)
    return value.isoformat() if isinstance(value, date) else value


def assigned(
    tasks: Iterable[Mapping[str, Any]], working: Iterable[Mapping[str, Any]], who: Named
) -> list[Any]:
    """
    Those of *tasks* that somebody holds, or is assigned to.

    Args:
        tasks: As `list` has them.
        working: What `agents` says.
        who: The agent as a Worknode, its id, or its name.
    """
    names = {who} if isinstance(who, str) else {str(who["id"]), str(who["title"])}
    # "ada at laptop" is ada, too.
    names |= {name.partition(" at ")[0] for name in names}
    held = set()
    for one in working:
        called = {one["agent"], one["name"], one["session"]}
        if names & called:
            names |= called
            held.add(one["task"]["id"])
    return [
        task
        for task in tasks
        if task["id"] in held or names.intersection(task["fields"].get("assignees") or ())
    ]
