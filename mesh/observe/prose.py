"""
Masking what a task's command sends to the node, by command line, MCP or the SDK.

The client does it, since only its process knows the secrets. Ids, paths and files stay as they are.
Prose loses whatever may be a secret. Programs read data, such as custom fields and labels, so data
loses only what is a secret for certain, and the caller is warned.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from typing import Any, Final

from mesh.observe.masking import HIDDEN, Masker

#: The arguments of operations that hold prose.
_PROSE: Final = frozenset(
    {
        *("title", "description", "acceptance", "append", "text", "note", "about", "template"),
        *("result", "reason", "reject", "override", "findings", "review", "create", "matching"),
        *("question", "choice", "why", "rejected", "cause", "fix"),
    }
)
#: The built-in fields that hold prose. Any other field is data.
_PROSE_FIELDS: Final = frozenset(
    {
        *("title", "description", "acceptance", "acceptance_criteria", "design", "notes", "body"),
        *("comments", "close_reason", "question", "choice", "rationale", "alternatives", "error"),
        *("root_cause", "fix", "patch", "result"),
    }
)
#: The keys and fields inside all these that name an item or a file.
_NAMES: Final = frozenset(
    {
        *("id", "node", "under", "parent", "after", "on", "to", "key", "depends_on", "related"),
        *("discovered_from", "file", "files", "path", "paths", "folder", "branch", "commit"),
        *("method", "_meta"),
    }
)


def masked_arguments(
    arguments: Mapping[str, Any], warn: Callable[[str], None] = lambda _: None
) -> dict[str, Any]:
    """Return an operation's *arguments* with the secrets that this process knows hidden."""
    masking = _Masking(warn)
    # A typed result is data, like an input.
    kinds = {"result": "data"} if arguments.get("result_type") == "json" else {}
    return {name: masking.argument(kinds.get(name, name), it) for name, it in arguments.items()}


def masked_json(text: str) -> str:
    """Mask the prose in a JSON document, or all of a *text* that is none."""
    masking = _Masking(lambda _: None)
    return masking.document(text, masking.prose)


class _Masking:
    """One method for each kind of value in a call."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._for_prose = Masker(os.environ)
        self._for_data = Masker(os.environ, for_data=True)
        self._warn = warn

    def argument(self, name: str, value: object) -> object:
        match name, value:
            case (("set" | "add"), _):
                return self.fields(value)
            case (("plan" | "subtasks"), str(text)):
                return self.document(text, self.tasks)
            case "message", str(text):
                return self.document(text, self.prose)
            case (("data" | "input"), str(text)):
                return self.document(text, lambda document: self.data(name, document))
            case "meta", _:
                return self.data(name, value)
        return self.prose(value) if name in _PROSE else value

    def document(self, text: str, mask: Callable[[object], object]) -> str:
        try:
            masked = mask(document := json.loads(text))
            return text if masked == document else json.dumps(masked)
        except ValueError, RecursionError:
            return self._for_prose.mask(text)

    def prose(self, value: object) -> object:
        match value:
            case str():
                return self._for_prose.mask(value)
            case list() | tuple():
                return [self.prose(it) for it in value]
            case dict():
                return {key: self._member_of_prose(key, it) for key, it in value.items()}
        return value

    def _member_of_prose(self, key: str, value: object) -> object:
        if key in _NAMES:
            return value
        # The MCP tool `update` has its fields under this key.
        return self.fields(value) if key == "fields" else self.prose(value)

    def tasks(self, value: object) -> object:
        """Mask a batch or a breakdown, in which each task is an object of fields."""
        if isinstance(value, list):
            return [self.tasks(it) for it in value]
        return self.fields(value)

    def fields(self, value: object) -> object:
        """Mask an object of fields, or a list of [name, value]."""
        match value:
            case dict():
                return {name: self._field(name, it) for name, it in value.items()}
            case [str(name), it]:
                return [name, self._field(name, it)]
            case list() | tuple():
                return [self.fields(pair) for pair in value]
        return self.prose(value)

    def _field(self, name: str, value: object) -> object:
        if name in _NAMES:
            return value
        if name in {"tasks", "subtasks"} and isinstance(value, list):
            return self.tasks(value)
        return self.prose(value) if name in _PROSE_FIELDS else self.data(name, value)

    def data(self, name: str, value: object) -> object:
        match value:
            case str() if (masked := self._for_data.mask(value)) != value:
                self._warn(
                    f"a secret in {name!r:.60} is stored as {HIDDEN}, since every member can read "
                    "it; store the name of its variable or file instead"
                )
                return masked
            case list() | tuple():
                return [self.data(name, it) for it in value]
            case dict():
                return {key: self.data(name, it) for key, it in value.items()}
        return value
