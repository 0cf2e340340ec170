"""
Items: what any source has, said in one form, and read as the issues of an import.

A reader of files makes items; they travel to the node as lines of JSON, packed, and the plan that
imports a tracker's lines imports them. So each source has only its own reading.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

from attrs import fields

from capability.errors import FormError
from capability.limits import NAME_BYTES_MAX
from capability.values import TAG_PAIRS, Value, check_value
from crdt.classes import define, field
from crdt.codec import encode
from crdt.errors import CrdtError
from mesh.core.errors import UsageError
from mesh.features.imports.records import ID_BYTES_MAX, KEPT_BYTES_MAX, Issue, Link, cut
from mesh.worknode.compose import TITLE_BYTES_MAX
from mesh.worknode.kinds import SHIPPED
from mesh.worknode.text import from_json, instant_value

#: What the packed items of one import may unpack to.
ITEMS_BYTES_MAX: Final = 1024 * 1024 * 1024
#: The field that holds a source's own record whole.
LEGACY: Final = "legacy"
_PARENT: Final = "parent-child"
_LINES_A_PIECE: Final = 1_000


@define
class Item:
    """
    One thing of a source.

    `fields` are registers by name, instants in ms; `sets` are labels and the like. `links` are
    (type, id of the target) with the types of the `hierarchy` module. Comments are objects
    of `text`, and maybe `at` in ms, `author` and `legacy`.
    """

    id: str
    title: str
    kind: str = "task"
    parent: str = ""
    line: int = 0
    fields: dict[str, Any] = field(factory=dict)
    sets: dict[str, list[str]] = field(factory=dict)
    links: list[tuple[str, str]] = field(factory=list)
    comments: list[dict[str, Any]] = field(factory=list)
    warnings: list[str] = field(factory=list)

    def label(self, text: object) -> None:
        """Add a label, once; nothing if there is no text."""
        labels = self.sets.setdefault("labels", [])
        said = " ".join(str(text or "").split())
        if said and said not in labels:
            labels.append(said)


_NAMES: Final = tuple(each.name for each in fields(Item))


def pack(items: Iterable[Item]) -> bytes:
    """The items as they travel. Half of a surrogate pair, which no text may have, becomes `?`."""
    packer, packed, lines = zlib.compressobj(1), [], []
    for item in items:
        said = {name: getattr(item, name) for name in _NAMES}
        lines.append(json.dumps(said, ensure_ascii=False, separators=(",", ":")))
        if len(lines) == _LINES_A_PIECE:
            packed.append(packer.compress(_bytes(lines)))
            lines = []
    return b"".join((*packed, packer.compress(_bytes(lines)), packer.flush()))


def _bytes(lines: list[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode(errors="replace")


def unpack(data: bytes) -> list[Issue]:
    """
    The issues that packed items stand for.

    Raises:
        UsageError: These are no packed items, or too many.
    """
    unpacker = zlib.decompressobj()
    try:
        text = unpacker.decompress(data, ITEMS_BYTES_MAX)
        if unpacker.unconsumed_tail:
            raise UsageError(f"items of more than {ITEMS_BYTES_MAX} bytes", hint="import in parts")
        return [_issue(Item(**json.loads(line))) for line in text.split(b"\n") if line]
    except (zlib.error, ValueError, TypeError, AttributeError, KeyError) as error:
        raise UsageError(f"these are no packed items: {error}") from None


def _issue(item: Item) -> Issue:
    if not item.id or len(item.id.encode()) > ID_BYTES_MAX:
        raise ValueError(f"an id has 1 to {ID_BYTES_MAX} bytes: {item.id!r:.40}")
    title = cut(" ".join(item.title.split()), TITLE_BYTES_MAX)[0]
    registers: dict[str, Value] = {"title": title or item.id, "source_id": item.id}
    for name, said in item.fields.items():
        registers |= dict(_register(item, name, said))
    links = [Link(type_, target, item.id) for type_, target in item.links if target != item.id]
    if item.parent and item.parent != item.id:
        links.append(Link(_PARENT, item.parent, item.id))
    return Issue(
        line=item.line,
        id=item.id,
        updated_ns=None,
        registers=registers,
        sets={name: _members(said) for name, said in item.sets.items()},
        links=tuple(links),
        comments=tuple(made for said in item.comments for made in _comments(said)),
        warnings=tuple(item.warnings),
        kind=item.kind,
    )


def _members(said: Iterable[str]) -> tuple[Value, ...]:
    return tuple(sorted({cut(text, KEPT_BYTES_MAX)[0] for text in said if text}))


@cache
def _values(kind: str) -> Mapping[str, str]:
    known = SHIPPED.get(kind) or SHIPPED["task"]
    return {field.name: field.value for field in known.fields}


def _register(item: Item, name: str, said: Any) -> Iterator[tuple[str, Value]]:
    name = cut(name, NAME_BYTES_MAX - 8)[0]
    if said is None or said == "":
        return
    if type(said) is int and _values(item.kind).get(name) == "instant":
        yield name, instant_value(said)
        return
    if not isinstance(said, str):
        value = _whole(said)
        if value is not None:
            yield name, value
            return
        said = json.dumps(said, ensure_ascii=False)
    yield from _parts(name, said)


def _parts(name: str, text: str) -> Iterator[tuple[str, Value]]:
    """A text; what is too long for one field goes on in `name_2` and so on."""
    number = 1
    while text:
        head, text = cut(text, KEPT_BYTES_MAX)
        yield name if number == 1 else f"{name}_{number}", head
        number += 1


def _whole(said: Any) -> Value:
    """Numbers, lists and objects as they are; None if one value cannot hold them."""
    try:
        value = from_json(said)
        check_value(value)
        return value if len(encode(value)) <= KEPT_BYTES_MAX else None
    except (UsageError, CrdtError, FormError):
        return None


def _comments(said: Mapping[str, Any]) -> Iterator[Value]:
    pairs: list[Value] = []
    if type(said.get("at")) is int:
        pairs.append(("at", instant_value(said["at"])))
    if said.get("author"):
        pairs.append(("author", cut(str(said["author"]), TITLE_BYTES_MAX)[0]))
    legacy = said.get(LEGACY)
    rest, kept = str(said.get("text") or "-"), None if legacy is None else _whole(legacy)
    if legacy is not None and kept is None:
        rest = f"{rest}\n\n{json.dumps(legacy, ensure_ascii=False)}"
    if kept is not None and len(rest.encode()) + len(encode(kept)) <= KEPT_BYTES_MAX:
        yield (TAG_PAIRS, *pairs, (LEGACY, kept), ("text", rest))
        return
    if kept is not None:
        yield (TAG_PAIRS, *pairs, (LEGACY, kept), ("text", "-"))
    # A long one becomes several.
    while rest:
        text, rest = cut(rest, KEPT_BYTES_MAX)
        yield (TAG_PAIRS, *pairs, ("text", text))
