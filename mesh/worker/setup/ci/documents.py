"""Loading a YAML file of CI within limits, however its anchors multiply it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from mesh.worker.git.clones.committed_files import table

#: Of one file, counting each use of an alias. Guesses.
VALUES_MAX: Final = 50_000
CHARACTERS_MAX: Final = 500_000
_DEPTH_MAX: Final = 30


class Unreadable(Exception):
    """The message completes "not read, since …"."""


def load(text: str) -> Mapping[str, Any]:
    """
    Return a file with every value as text, so that `on` and `3.10` stay as they are.

    A value with a tag, such as GitLab's `!reference`, becomes that tag. Raises Unreadable.
    """
    import yaml  # noqa: PLC0415 - slow to import

    values = 0
    characters = 0

    def build(node: yaml.Node, depth: int) -> object:
        nonlocal values, characters
        values += 1
        characters += len(node.tag) if node.tag.startswith("!") else len(node.value)
        if values > VALUES_MAX or characters > CHARACTERS_MAX or depth > _DEPTH_MAX:
            raise Unreadable("it is too large once its anchors are expanded")
        if node.tag.startswith("!"):
            return node.tag
        if isinstance(node, yaml.SequenceNode):
            return [build(inner, depth + 1) for inner in node.value]
        if isinstance(node, yaml.MappingNode):
            return _merged([(build(k, depth + 1), build(v, depth + 1)) for k, v in node.value])
        return node.value

    if len(text) > CHARACTERS_MAX:
        raise Unreadable(f"it has more than {CHARACTERS_MAX:,} characters")
    try:
        # Git's output was decoded by the locale, which need not be UTF-8.
        root = yaml.compose(text.encode(errors="surrogateescape").decode(), yaml.BaseLoader)
    except yaml.YAMLError, ValueError, RecursionError:
        raise Unreadable("it is not one valid YAML document in UTF-8") from None
    return table(build(root, 0)) if root else {}


def _merged(pairs: list[tuple[object, object]]) -> dict[str, object]:
    """Apply the merge key `<<`: a mapping's own keys win, and then the earlier of a list."""
    inherited: dict[str, object] = {}
    for key, value in pairs:
        if key == "<<":
            for parent in reversed(items(value)):
                inherited.update(table(parent))
    return inherited | {str(key): value for key, value in pairs if key != "<<"}


def items(value: object) -> list[object]:
    """Return one value or nested lists as a flat list."""
    if isinstance(value, list):
        return [item for inner in value for item in items(inner)]
    return [value] if value else []
