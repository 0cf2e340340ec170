"""
Masking the prose that a task's command sends to the node, by command line, MCP or the SDK.

The client does it, since only its process knows the secrets. Ids, paths and files stay as they are.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from typing import Any, Final

from mesh.observe.masking import Masker

#: The arguments of operations that hold prose, or fields that may.
_PROSE: Final = frozenset(
    {
        *("title", "description", "acceptance", "append", "text", "note", "about", "template"),
        *("result", "reason", "reject", "override", "findings", "review", "create", "matching"),
        *("question", "choice", "why", "rejected", "cause", "fix", "set", "add", "meta"),
    }
)
#: Those that hold JSON as text.
_JSON: Final = frozenset({"message", "plan", "subtasks", "data"})
#: The keys and fields inside all these that name an item or a file.
_NAMES: Final = frozenset(
    {
        *("id", "node", "under", "parent", "after", "on", "to", "key", "depends_on", "related"),
        *("discovered_from", "file", "files", "path", "paths", "folder", "branch", "commit"),
        *("method", "_meta"),
    }
)


def masked_arguments(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return an operation's *arguments* with the secrets that this process knows hidden."""
    masker, masked = Masker(os.environ), dict(arguments)
    for name, value in arguments.items():
        if name in _JSON and isinstance(value, str):
            masked[name] = masked_json(value)
        elif name in _PROSE:
            masked[name] = _masked(masker, value)
    return masked


def masked_json(text: str) -> str:
    """Mask the prose in a JSON document, or all of a *text* that is none."""
    masker = Masker(os.environ)
    try:
        masked = _masked(masker, document := json.loads(text))
        return text if masked == document else json.dumps(masked)
    except (ValueError, RecursionError):
        return masker.mask(text)


def _masked(masker: Masker, value: object) -> object:
    match value:
        case str():
            return masker.mask(value)
        case dict():
            return {key: it if key in _NAMES else _masked(masker, it) for key, it in value.items()}
        case [str(field), _] if field in _NAMES:
            return value
        case list() | tuple():
            return [_masked(masker, it) for it in value]
    return value
