"""
Items: the common format of all imported records, except those from the beads tracker.

Readers produce items in the command's process. They travel to the node as compressed JSON lines and
become the issues of an import plan there.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

from attrs import fields

from capability.errors import FormError
from capability.ids import CLASS_SHARED, worknode_id
from capability.limits import NAME_BYTES_MAX
from capability.values import TAG_PAIRS, Value, check_value
from crdt.classes import define, field
from crdt.codec import encode
from crdt.errors import CrdtError
from mesh.core.errors import UsageError
from mesh.features.imports.hierarchy import PARENT
from mesh.features.imports.records import (
    ID_BYTES_MAX,
    KEPT_BYTES_MAX,
    Issue,
    Link,
    split_at_bytes,
    split_text,
)
from mesh.worknode.items.compose import TITLE_BYTES_MAX, shared_key
from mesh.worknode.items.kinds import BUILT_IN_KINDS
from mesh.worknode.syntax.text import from_json, id_bytes, id_text, instant_value

#: The size of the items of one import, decompressed.
ITEMS_BYTES_MAX: Final = 1024 * 1024 * 1024
#: The field that holds the source's complete record.
LEGACY: Final = "legacy"
_LINES_PER_CHUNK: Final = 1_000


@define
class Item:
    """
    One record to import, such as a task, in a format that is the same for all sources.

    `fields` are single-valued fields by name, with times in Unix ms. `links` are (type, target id),
    with the types of `hierarchy.LINK_FIELDS`. A comment has `text`, and optionally `at` in ms,
    `author` and other keys. A node refuses an unknown attribute, so a new one needs an upgraded
    node.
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
        """Add *text* to the item's labels, unless it is empty or already present."""
        labels = self.sets.setdefault("labels", [])
        label = " ".join(str(text or "").split())
        if label and label not in labels:
            labels.append(label)


_ATTRIBUTES: Final = tuple(attribute.name for attribute in fields(Item))


def list_key(name: str) -> bytes:
    """Return the shared key of the folder that receives the list *name*."""
    return shared_key(f"items {name}")


def imported_id(under: str, key: bytes) -> str:
    """Return the id of the folder or item that an import creates with *key* below an item."""
    parent = id_bytes(under)
    assert parent is not None
    return id_text(worknode_id(parent, CLASS_SHARED, key))


def title_key(title: str) -> str:
    """
    Derive an import key from the title of a row that has no id.

    Do not change the result: repeated imports find the existing items by it.
    """
    return " ".join(title.split()).casefold()[:200]


@define
class TitleKeys:
    """Generates unique keys for imported rows from their titles, numbering any duplicates."""

    taken: set[str] = field(factory=set)
    _numbers: dict[str, int] = field(factory=dict, init=False)

    def next(self, title: str) -> str:
        """Return an unused import key derived from *title*, and mark it as used."""
        return self.unique(title_key(title))

    def unique(self, base: str) -> str:
        """Reserve and return the key *base*, or `base (2)` and so on if it is already used."""
        key = base
        while key in self.taken:
            self._numbers[base] = self._numbers.get(base, 1) + 1
            key = f"{base} ({self._numbers[base]})"
        self.taken.add(key)
        return key


def pack(items: Iterable[Item]) -> bytes:
    """Serialize items as compressed JSON lines for the node; unpaired surrogates become `?`."""
    compressor = zlib.compressobj(1)
    chunks = []
    lines = []
    for item in items:
        record = {name: getattr(item, name) for name in _ATTRIBUTES}
        lines.append(json.dumps(record, ensure_ascii=False, separators=(",", ":")))
        if len(lines) == _LINES_PER_CHUNK:
            chunks.append(compressor.compress(_encode(lines)))
            lines = []
    return b"".join((*chunks, compressor.compress(_encode(lines)), compressor.flush()))


def _encode(lines: list[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode(errors="replace")


def unpack(data: bytes) -> list[Issue]:
    """
    Parse items from compressed JSON lines, and convert them to issues for the import.

    Raises:
        UsageError: The data is malformed or too large.
    """
    decompressor = zlib.decompressobj()
    try:
        text = decompressor.decompress(data, ITEMS_BYTES_MAX)
        if decompressor.unconsumed_tail:
            raise UsageError(
                f"the items to import exceed {ITEMS_BYTES_MAX} bytes",
                hint="split the file and import the parts separately",
            )
        return [_issue(Item(**json.loads(line))) for line in text.split(b"\n") if line]
    except (zlib.error, ValueError, TypeError, AttributeError, KeyError) as error:
        raise UsageError(
            f"the argument `content` is not valid compressed JSON lines of items: {error}",
            hint="import the file with `mesh import`, which produces this format",
        ) from None


def _issue(item: Item) -> Issue:
    if not item.id or len(item.id.encode()) > ID_BYTES_MAX:
        raise ValueError(
            f"the id of an imported item must have 1 to {ID_BYTES_MAX} bytes: {item.id!r:.40}"
        )
    title, rest = split_at_bytes(" ".join(item.title.split()), TITLE_BYTES_MAX)
    if rest:
        item.fields["source_title"] = item.title
        item.warnings.append("the title is too long; all of it is in source_title")
    registers: dict[str, Value] = {"title": title or item.id, "source_id": item.id}
    for name, value in item.fields.items():
        registers |= _registers(item, name, value)
    links = [*item.links, *([(PARENT, item.parent)] if item.parent else [])]
    if any(target == item.id for _, target in links):
        item.warnings.append("a link to itself is left out")
    if any(
        split_at_bytes(text, KEPT_BYTES_MAX)[1] for texts in item.sets.values() for text in texts
    ):
        item.warnings.append(f"a label or name is cut to {KEPT_BYTES_MAX} bytes")
    return Issue(
        line=item.line,
        id=item.id,
        updated_ns=None,
        registers=registers,
        sets={name: _members(texts) for name, texts in item.sets.items()},
        links=tuple(Link(type_, target, item.id) for type_, target in links if target != item.id),
        comments=tuple(part for comment in item.comments for part in _comment_parts(comment)),
        warnings=tuple(item.warnings),
        kind=item.kind,
    )


def _members(texts: Iterable[str]) -> tuple[Value, ...]:
    return tuple(sorted({split_at_bytes(text, KEPT_BYTES_MAX)[0] for text in texts if text}))


@cache
def _value_types(kind: str) -> Mapping[str, str]:
    return {
        field.name: field.value
        for field in (BUILT_IN_KINDS.get(kind) or BUILT_IN_KINDS["task"]).fields
    }


def _registers(item: Item, name: str, value: Any) -> dict[str, Value]:
    """
    Convert one imported field to the values to store, by field name.

    Text that is too long for one value continues in `name_2` and so on. An empty field gives no
    values.
    """
    name = split_at_bytes(name, NAME_BYTES_MAX - 8)[0]
    if value is None or value == "":
        return {}
    if type(value) is int and _value_types(item.kind).get(name) == "instant":
        return {name: instant_value(value)}
    if not isinstance(value, str):
        if (structured := _structured(value)) is not None:
            return {name: structured}
        value = json.dumps(value, ensure_ascii=False)
    return split_text(name, value, item.warnings)


def _structured(document: Any) -> Value:
    """Convert a JSON number, list or object to one field value; None if too large or invalid."""
    try:
        value = from_json(document)
        check_value(value)
        return value if len(encode(value)) <= KEPT_BYTES_MAX else None
    except UsageError, CrdtError, FormError:
        return None


def _comment_parts(comment: Mapping[str, Any]) -> Iterator[Value]:
    """Yield an imported comment as a stored record, or as several if it is too long for one."""
    header: dict[str, Value] = {}
    if type(comment.get("at")) is int:
        header["at"] = instant_value(comment["at"])
    if comment.get("author"):
        header["author"] = split_at_bytes(str(comment["author"]), TITLE_BYTES_MAX)[0]

    def record(text: str, more: Mapping[str, Value]) -> Value:
        return (TAG_PAIRS, *sorted({**header, **more, "text": text}.items()))

    rest = str(comment.get("text") or "-")
    extra: dict[str, Value] = {}
    for name, value in comment.items():
        if name in {"at", "author", "text"} or value is None:
            continue
        structured = _structured(value)
        if structured is None or len(encode((*extra.values(), structured))) > KEPT_BYTES_MAX:
            rest += f"\n\n{json.dumps(value, ensure_ascii=False)}"
        else:
            extra[name] = structured
    if extra and len(rest.encode()) + len(encode(tuple(extra.values()))) > KEPT_BYTES_MAX:
        yield record("-", extra)
        extra = {}
    while rest:
        text, rest = split_at_bytes(rest, KEPT_BYTES_MAX)
        yield record(text, extra)
