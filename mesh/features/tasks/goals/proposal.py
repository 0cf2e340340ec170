"""Reading the JSON in which an agent proposes the subtasks of a goal. It does no I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from attrs import evolve

from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.features.policy.file_scopes import parse_patterns
from mesh.worknode.items.compose import checked_title
from mesh.worknode.syntax.text import Json

#: Guesses: what a person can judge in one review, and what still fits into a prompt.
SUBTASKS_MAX: Final = 30
TEXT_CHARACTERS_MAX: Final = 8_000
#: All subtasks are created by one call, which takes 128 KiB.
PROPOSAL_BYTES_MAX: Final = 100_000
#: How deeply goals may nest, counting the outermost goal.
DEPTH_MAX: Final = 3
_ERRORS_MAX: Final = 10
_KEYS: Final = ("ref", "title", "description", "acceptance_criteria", "after", "files", "breakdown")
_ALIASES: Final = {
    "id": "ref",
    "acceptance": "acceptance_criteria",
    "depends_on": "after",
    "dependencies": "after",
}


@frozen
class Subtask:
    """A proposed subtask. `after` has the refs of others; a goal need not name `files`."""

    ref: str
    title: str
    description: str
    acceptance_criteria: str
    after: tuple[str, ...]
    files: tuple[str, ...]
    is_goal: bool


class InvalidProposal(UsageError):
    """A breakdown has `errors`."""

    def __init__(self, errors: Sequence[str]) -> None:
        self.errors = list(errors[:_ERRORS_MAX])
        super().__init__(
            f"the breakdown is invalid: {'; '.join(self.errors)}",
            hint="send the whole corrected array again",
        )


def parse_proposal(text: str, *, may_nest: bool) -> list[Subtask]:
    """Parse and validate a breakdown. Raises InvalidProposal, with the errors of every subtask."""
    subtasks = []
    errors = []
    for number, item in enumerate(_items(text), 1):
        try:
            subtasks.append(_subtask(item, str(number), may_nest=may_nest))
        except UsageError as error:
            errors.append(f"subtask {number}: {error.message}")
    if errors:
        raise InvalidProposal(errors)
    refs = {task.title: task.ref for task in subtasks} | {task.ref: task.ref for task in subtasks}
    subtasks = [
        evolve(task, after=tuple(dict.fromkeys(refs.get(name, name) for name in task.after)))
        for task in subtasks
    ]
    if errors := list(_graph_errors(subtasks)):
        raise InvalidProposal(errors)
    return subtasks


def _items(text: str) -> list[Json]:
    try:
        document = json.loads(text.removeprefix("\ufeff"), strict=False)
        size = len(json.dumps(document, ensure_ascii=False).encode())
    except (ValueError, RecursionError) as error:
        raise InvalidProposal([f"it is not valid JSON: {error}"]) from None
    if isinstance(document, dict) and "title" not in document:
        document = document.get("subtasks", document.get("tasks"))
    if not isinstance(document, list) or not document:
        raise InvalidProposal(["it must be a JSON array of at least one subtask"])
    if len(document) > SUBTASKS_MAX:
        raise InvalidProposal([f"it has {len(document)} subtasks; the limit is {SUBTASKS_MAX}"])
    if size > PROPOSAL_BYTES_MAX:
        raise InvalidProposal([f"it has {size} bytes; the limit is {PROPOSAL_BYTES_MAX}"])
    return document


def _subtask(item: Json, number: str, *, may_nest: bool) -> Subtask:
    if not isinstance(item, dict):
        raise _wrong("it must be an object")
    values = {_ALIASES.get(key, key): value for key, value in item.items() if value is not None}
    if unknown := [key for key in values if key not in _KEYS]:
        raise _wrong(f"the key {unknown[0]!r:.40} is not one of {', '.join(_KEYS)}")
    if len(values) < sum(value is not None for value in item.values()):
        raise _wrong("two of its keys mean the same")
    is_goal = values.get("breakdown", False)
    if not isinstance(is_goal, bool):
        raise _wrong("`breakdown` must be true or false")
    if is_goal and not may_nest:
        raise _wrong(f"it cannot be broken down later, as goals nest at most {DEPTH_MAX} deep")
    texts = {key: _texts(values.get(key, []), key) for key in _KEYS[:-1]}
    required = ("title", "acceptance_criteria", *(() if is_goal else ("files",)))
    if missing := [key for key in required if not texts[key]]:
        raise _wrong(f"it lacks {' and '.join(missing)}")
    files = ",".join(texts["files"])
    criteria = texts["acceptance_criteria"]
    if "{" in files or "\\" in files:
        raise _wrong("`files` takes neither braces nor backslashes; list each pattern, with /")
    return Subtask(
        " ".join(texts["ref"]) or number,
        checked_title(" ".join(texts["title"])),
        "\n".join(texts["description"]),
        criteria[0] if len(criteria) == 1 else "\n".join(f"- {line}" for line in criteria),
        tuple(texts["after"]),
        tuple(parse_patterns(files)) if files else (),
        is_goal,
    )


def _texts(value: Json, key: str) -> list[str]:
    items = value if isinstance(value, list) else [value]
    if not all(type(item) in (str, int) for item in items):
        raise _wrong(f"`{key}` must be a text or a list of texts")
    texts = [text for item in items if (text := str(item).strip())]
    if sum(len(text) + 3 for text in texts) > TEXT_CHARACTERS_MAX:
        raise _wrong(f"`{key}` is longer than {TEXT_CHARACTERS_MAX} characters")
    return texts


def _wrong(message: str) -> UsageError:
    return UsageError(message, hint="correct it")


def _graph_errors(subtasks: Sequence[Subtask]) -> Iterator[str]:
    refs = [task.ref for task in subtasks]
    titles = [task.title for task in subtasks]
    for key, names in (("ref", refs), ("title", titles)):
        for name in dict.fromkeys(name for name in names if names.count(name) > 1):
            yield f"several subtasks have the {key} {name!r:.60}"
    for task in subtasks:
        for name in task.after:
            if name not in refs:
                yield f"{task.title!r:.60} comes after {name!r:.60}, which is no subtask's ref"
    try:
        TopologicalSorter({task.ref: task.after for task in subtasks}).prepare()
    except CycleError as error:
        yield f"the dependencies form a cycle: {' → '.join(error.args[1]):.300}"
