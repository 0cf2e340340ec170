"""
Generate the lists of keys in docs/reference/json.md from the result types of the operations.

Run `python -m tools.json_reference`. A test fails if the page is out of date.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from mesh.api.http.result_schemas import ResultSchemas, Schema, result_type
from mesh.operations.specs import OPERATIONS

PAGE: Final = Path(__file__).parent.parent / "docs/reference/json.md"
#: A comment with a list's name, and that list.
_LIST: Final = re.compile(r"(?P<comment><!-- (?P<name>\w+): generated.*\n\n)(?: *- .*\n)*")
#: An object with more keys gets a name, even if it occurs in only one place.
_INLINE_KEYS_MAX: Final = 12


def _references(schema: Schema) -> list[str]:
    """Return the name of each object that *schema* refers to directly."""
    return re.findall(r'"#/components/schemas/(\w+)"', json.dumps(schema))


class _Notation:
    """Writes schemas as the page does, so that each object and each set of values occurs once."""

    def __init__(self, results: Mapping[str, Schema], objects: Mapping[str, Schema]) -> None:
        self._objects = objects
        self._uses: Counter[str] = Counter()
        pending = [name for schema in results.values() for name in _references(schema)]
        while pending:
            name = pending.pop()
            self._uses[name] += 1
            if self._uses[name] == 1:
                pending += _references(objects[name])
        self._named = sorted(filter(self._needs_name, self._uses))
        #: The values of each key that has only a few, among the keys written so far.
        self._choices: dict[str, list[str]] = defaultdict(list)

    def _needs_name(self, name: str) -> bool:
        """Whether an object is shared, or is too large or too deep to be written in place."""
        schema = self._objects[name]
        is_deep = any(self._uses[inner] == 1 for inner in _references(schema))
        return self._uses[name] > 1 or is_deep or len(schema["properties"]) > _INLINE_KEYS_MAX

    def value(self, schema: Schema, place: str) -> str:
        """Return the objects in *schema*, or nothing for a plain value. *place* names its key."""
        match schema:
            case {"$ref": _}:
                (name,) = _references(schema)
                return name if name in self._named else f"{{{', '.join(self._keys(name, place))}}}"
            case {"anyOf": members}:
                texts = [self.value(member, place) for member in members]
                return " or ".join(dict.fromkeys(filter(None, texts)))
            case {"enum": values}:
                self._choices[place] += values
            case {"items": items} if text := self.value(items, place):
                return f"\\[{text}]"
            case {"additionalProperties": values}:
                return f"{{…: {text}}}" if (text := self.value(values, place)) else "{…}"
        return ""

    def _keys(self, name: str, place: str) -> list[str]:
        """Return the keys of an object, with the name of a shorter object for the first of them."""
        keys = self._properties(name)
        base, inherited = "", 0
        for other in self._named:
            first = self._properties(other)
            if inherited < len(first) < len(keys) and keys[: len(first)] == first:
                base, inherited = other, len(first)
        texts = [base] if base else []
        for key, schema in keys[inherited:]:
            value = self.value(schema, f"{place}.{key.rstrip('?')}")
            texts.append(f"`{key}`: {value}" if value else f"`{key}`")
        return texts

    def _properties(self, name: str) -> list[tuple[str, Schema]]:
        schema = self._objects[name]
        return [
            (key if key in schema["required"] else f"{key}?", value)
            for key, value in schema["properties"].items()
        ]

    def object_lines(self) -> Iterator[str]:
        """Yield each named object. A key whose object is written in place gets its own line."""
        for name in self._named:
            keys = self._keys(name, name)
            apart = [key for key in keys if "{" in key.replace("{…}", "")]
            yield f"- **{name}**: {', '.join(key for key in keys if key not in apart)}".rstrip()
            yield from (f"    - {key}" for key in apart)

    def value_lines(self) -> Iterator[str]:
        """Yield each set of values with its keys. Call this after everything else is written."""
        alike: dict[str, list[str]] = defaultdict(list)
        for place, values in sorted(self._choices.items()):
            alike[", ".join(f"`{value}`" for value in dict.fromkeys(values))].append(place)
        for text, places in alike.items():
            yield f"- {', '.join(places)}: {text}"


def _command_lines(results: Mapping[str, Schema], notation: _Notation) -> Iterator[str]:
    alike: dict[str, list[str]] = defaultdict(list)
    for command, schema in sorted(results.items()):
        alike[notation.value(schema, command)].append(f"`{command}`")
    for result, commands in alike.items():
        yield f"- {', '.join(commands)}: {result}"


def render() -> str:
    """Return the page with today's lists."""
    # Objects get their names in this order, and so have the same ones as in the OpenAPI document.
    schemas = ResultSchemas()
    every_result = {name: schemas.of(result_type(spec)) for name, spec in OPERATIONS.items()}
    results = {
        " ".join(spec.words): every_result[name]
        for name, spec in OPERATIONS.items()
        if spec.is_command and not spec.is_stream
    }
    notation = _Notation(results, schemas.components)
    lists = {
        "commands": list(_command_lines(results, notation)),
        "objects": list(notation.object_lines()),
        "values": list(notation.value_lines()),
    }
    return _LIST.sub(
        lambda found: found["comment"] + "".join(f"{line}\n" for line in lists[found["name"]]),
        PAGE.read_text(),
    )


if __name__ == "__main__":
    PAGE.write_text(render())
