"""
The keys of a plan that look like its structure, but would be stored as custom fields.

Such a plan would lose its order or its subtasks without a word, so it is refused.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final

from mesh.core.errors import Mistake
from mesh.worknode.items.compose import NEW
from mesh.worknode.syntax.text import Json

#: The keys under which other tools give a task a name.
NAMING: Final = frozenset({"id", "key", "name", "slug", "taskid"})
#: The right key for each of these words, whatever it holds.
_SYNONYMS: Final = {
    **dict.fromkeys(("after", "dependson", "depends", "dependency", "dependencies"), "after"),
    **dict.fromkeys(("deps", "blockedby", "prerequisites", "predecessors", "waitsfor"), "after"),
    **dict.fromkeys(("subtasks", "subtask", "childtasks"), "subtasks"),
    **dict.fromkeys(("parent", "parentid", "parenttask"), "parent"),
}
#: The right key for each of these words, if it names or holds tasks.
_LIKELY: Final = {
    **dict.fromkeys(("after", "needs", "requires"), "after"),
    **dict.fromkeys(("children", "tasks", "steps", "items"), "subtasks"),
    **dict.fromkeys(("under", "epic", "group", "partof"), "parent"),
    **dict.fromkeys(("before", "next", "then", "successors", "unblocks"), "later"),
}
_REMEDIES: Final = {
    "after": "list the tasks that come first under `after`",
    "later": "list this task under `after` in each task that comes later",
    "subtasks": "put the tasks that belong to it under `subtasks`",
    "parent": "name its parent under `parent`",
}


def word_of(key: str) -> str:
    """Return a key without its spelling: `blockedBy` and `Blocked by` are one word."""
    return re.sub(r"[\W_]", "", key).lower()


def name_of(value: Json) -> str:
    """Return a task's name in the form in which names are compared here."""
    return " ".join(str(value).split()).casefold()


def check_custom_key(title: str, key: str, value: Json, others: Collection[str]) -> None:
    """Refuse an undeclared *key* of the task *title*. *others* has the other tasks' names."""
    word = word_of(key)
    if key.startswith(NEW) or value in (None, "", [], {}):
        return
    meant = _SYNONYMS.get(word) or _LIKELY.get(word)
    # A lone number is more likely an amount than a task's name, as in `"points": 2`.
    is_amount = isinstance(value, int | float) and meant is None
    named = None if is_amount else next((it for it in _texts(value) if name_of(it) in others), None)
    if _holds_tasks(value, is_listing=meant == "subtasks"):
        problem, meant = "holds tasks", "after" if named and meant == "after" else "subtasks"
    elif named is not None:
        problem = f"names the task {named!r:.60}"
    elif word in _SYNONYMS or (word in {"children", "tasks"} and isinstance(value, list)):
        problem = "is no key of a plan"
    else:
        return
    raise Mistake(
        f"the key {key!r:.60} of {title!r:.60} {problem}, and would only be a custom field",
        hint=f"{_REMEDIES[meant or 'after']}; for a field of your own, write {NEW}{key:.60}",
    )


def _holds_tasks(value: Json, *, is_listing: bool) -> bool:
    objects = (it for it in _parts(value) if isinstance(it, dict))
    return any(is_listing or "title" in map(word_of, it) for it in objects)


def _texts(value: Json) -> Iterator[str]:
    """Yield what may be a task's name: each text or number, and the members of a text's list."""
    for part in _parts(value):
        if isinstance(part, str):
            yield from (part, *re.split(r"[,;\n]", part))
        elif type(part) is int:
            yield str(part)


def _parts(value: Json) -> Iterator[Json]:
    unread = [value]
    while unread:
        yield (part := unread.pop())
        if isinstance(part, dict | list):
            unread += part.values() if isinstance(part, dict) else part
