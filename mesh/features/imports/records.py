"""
Documents of a tracker's export as issues: what each says, in values of the mesh.

Nothing in a file may stop an import, and nothing that stands there is lost for its form: a field
that cannot be read as what it is keeps its place among the keys that the mesh has no field for, and
is named. So only a document without an id is left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, TypedDict

from attrs import field as attribute

from capability.values import TAG_PAIRS, Value
from crdt.classes import define, frozen
from crdt.codec import encode
from crdt.errors import CrdtError
from mesh.core.errors import UsageError
from mesh.core.limits import TEXT_BYTES_MAX
from mesh.features.imports.documents import Document, read_documents
from mesh.worknode.compose import TITLE_BYTES_MAX
from mesh.worknode.fuzzy_match import choice_of, priority_of
from mesh.worknode.text import from_json, instant_value, parse_nanoseconds

#: Issues that one file may hold; what comes after is reported and left out.
ISSUES_MAX: Final = 1_000_000
#: Source ids beyond this are a mistake, not ids.
ID_BYTES_MAX: Final = 1_024
#: Longer texts go on in a further field. Below the bound of one value by its overhead.
KEPT_BYTES_MAX: Final = TEXT_BYTES_MAX - 1_024

#: The tracker's words for the state of an issue, and what they become here.
STATUSES: Final[Mapping[str, str]] = {
    "open": "pending",
    "in_progress": "pending",
    "closed": "completed",
    "tombstone": "cancelled",
}
_TEXTS: Final = {
    "description": "description",
    "design": "design",
    "acceptance_criteria": "acceptance_criteria",
    "notes": "notes",
    "external_ref": "external_ref",
    "close_reason": "close_reason",
    "issue_type": "type",
    "status": "source_status",
}
#: Of these spaces at the ends say nothing.
_WORDS: Final = frozenset({"external_ref", "issue_type", "status"})
_INSTANTS: Final = {
    "created_at": "created_at",
    "updated_at": "updated_at",
    "closed_at": "closed_at",
    "due_at": "due",
}
_READ: Final = frozenset(
    {"id", "title", "priority", "estimated_minutes", "assignee", "labels", "dependencies"}
    | {"comments", "parent"}
    | _TEXTS.keys()
    | _INSTANTS.keys()
)
#: How a time that nobody has set is written by programs in Go.
_NO_TIME: Final = "0001-01-01T00:00:00"


class RemarkView(TypedDict):
    """A `Remark` as JSON."""

    line: int
    reason: str


@frozen
class Remark:
    """What is to be said about one line of the file."""

    line: int
    reason: str

    def to_json(self) -> RemarkView:
        """The form of the command line's report."""
        return {"line": self.line, "reason": self.reason}


@frozen
class Link:
    """A dependency of the source: of the issue *owner* on *target*, by the source's word for it."""

    type: str
    target: str
    owner: str


@frozen
class Issue:
    """One document of the file, in values of the mesh."""

    line: int
    id: str
    updated_ns: int | None
    registers: Mapping[str, Value]
    sets: Mapping[str, tuple[Value, ...]]
    links: tuple[Link, ...]
    comments: tuple[Value, ...]
    warnings: tuple[str, ...] = attribute(default=())
    kind: str = "task"


class BadLine(ValueError):
    """A document cannot be taken for an issue; the message is the reason for people."""


def read_lines(source: bytes | Iterable[bytes]) -> tuple[list[Issue], list[Remark]]:
    """
    All issues of a file, and what was left out and why.

    Args:
        source: The whole file, or pieces of it of any size, such as a file opened in binary mode.
    """
    issues: list[Issue] = []
    skipped: list[Remark] = []
    for document in read_documents(source):
        try:
            issue = read_issue(document)
        except BadLine as error:
            skipped.append(Remark(document.line, str(error)))
            continue
        if len(issues) < ISSUES_MAX:
            issues.append(issue)
        else:
            reason = f"after the {ISSUES_MAX} issues that one import takes"
            skipped.append(Remark(document.line, reason))
    return issues, skipped


def read_issue(document: Document) -> Issue:
    """
    One document as an issue.

    Raises:
        BadLine: It is none; the message says why.
    """
    if document.reason:
        raise BadLine(document.reason)
    source = _Source(document.found, list(document.warnings))
    source_id = source.text("id")
    if not source_id:
        raise BadLine("no id")
    if len(source_id.encode()) > ID_BYTES_MAX:
        raise BadLine(f"an id longer than {ID_BYTES_MAX} bytes")
    registers: dict[str, Value] = {
        "title": _title(source, source_id),
        "source_id": source_id,
        "priority": _priority(source),
        "estimate": _estimate(source),
    }
    for key, name in _TEXTS.items():
        registers |= _parts(source, key, name)
    times = {name: source.instant(key) for key, name in _INSTANTS.items()}
    for name, nanoseconds in times.items():
        if nanoseconds is not None:
            registers[name] = instant_value(nanoseconds // 1_000_000)
    registers["status"] = _status(registers.get("source_status"))
    assignee = (source.text("assignee") or "").strip()
    links, comments = tuple(_links(source, source_id)), tuple(_comments(source))
    labels = _labels(source)
    # The last one: it takes what the others could not read.
    registers["source_extra"] = _extra(source)
    return Issue(
        line=document.line,
        id=source_id,
        updated_ns=times["updated_at"],
        registers={name: value for name, value in registers.items() if value is not None},
        sets={"labels": labels, "assignees": (assignee,) if assignee else ()},
        links=links,
        comments=comments,
        warnings=tuple(source.warnings),
    )


@define
class _Source:
    """The keys of one document; what has another form than expected is noted as *odd*."""

    found: Mapping[str, Any]
    warnings: list[str]
    kept: str = "kept in source_extra"
    odd: dict[str, None] = attribute(factory=dict)

    def misfit(self, key: str, expected: str) -> None:
        """Keep what stands under *key* as it is, and say so."""
        if key not in self.odd:
            self.warnings.append(
                f"{key} is not {expected} but {self.found[key]!r:.40}, {self.kept}"
            )
        self.odd[key] = None

    def text(self, key: str) -> str | None:
        value = self.found.get(key)
        if isinstance(value, int | float) and not isinstance(value, bool):
            value = str(value)
        if value is not None and not isinstance(value, str):
            self.misfit(key, "a text")
            return None
        return value or None

    def rows(self, key: str) -> list[Any]:
        rows = self.found.get(key)
        if rows is not None and not isinstance(rows, list):
            self.misfit(key, "a list")
            return []
        return rows or []

    def instant(self, key: str) -> int | None:
        text = self.text(key)
        if text is None or text.startswith(_NO_TIME):
            return None
        found = _nanoseconds(text)
        if found is None:
            self.misfit(key, "an instant")
        return found


def _nanoseconds(text: str) -> int | None:
    """Of an instant; one without a zone is in UTC, as databases write them."""
    for zone in ("", "+00:00"):
        try:
            return parse_nanoseconds(text.strip() + zone)
        except (ValueError, OverflowError):
            continue
    return None


def cut(text: str, most: int) -> tuple[str, str]:
    """The beginning of *text* that has at most so many bytes, and the rest."""
    if len(text) <= most // 4:
        return text, ""
    head = text.encode()[:most].decode(errors="ignore")
    return head, text[len(head) :]


def _title(source: _Source, source_id: str) -> str:
    line = " ".join((source.text("title") or "").split())
    title, rest = cut(line, TITLE_BYTES_MAX)
    if rest:
        source.misfit("title", f"{TITLE_BYTES_MAX} bytes or shorter")
    return title or source_id


def _parts(source: _Source, key: str, name: str) -> Iterator[tuple[str, Value]]:
    """The field *name*; what is too long for one value goes on in `name_2` and so on."""
    rest, number = source.text(key), 1
    if key in _WORDS:
        rest = (rest or "").strip()
    while rest:
        text, rest = cut(rest, KEPT_BYTES_MAX)
        if number == 2:
            source.warnings.append(f"{key} is longer than one field holds: it goes on in {name}_2")
        yield name if number == 1 else f"{name}_{number}", text
        number += 1


def _status(said: Value) -> str:
    if not isinstance(said, str):
        return "pending"
    known = choice_of(said, STATUSES)
    return STATUSES[known] if known else "pending"


def _priority(source: _Source) -> int | None:
    # Exporters of the tracker left zeros out for a time, and its own reader takes absence as zero.
    given = source.found.get("priority")
    if given is None:
        return 0
    found = None if isinstance(given, bool) else priority_of(str(given))
    if found is None or found > 4:
        source.misfit("priority", "0 to 4")
        return None
    return found


def _estimate(source: _Source) -> int | None:
    given = source.found.get("estimated_minutes")
    if given is None:
        return None
    try:
        minutes = -1 if isinstance(given, bool) else round(float(given))
    except (TypeError, ValueError, OverflowError):
        minutes = -1
    if not 0 <= minutes < 1 << 40:
        source.misfit("estimated_minutes", "a number of minutes")
        return None
    return 60 * minutes


def _labels(source: _Source) -> tuple[Value, ...]:
    given = source.found.get("labels")
    rows = given.split(",") if isinstance(given, str) else source.rows("labels")
    labels = {str(row).strip() for row in rows if isinstance(row, str | int | float)}
    if any(not isinstance(row, str | int | float) for row in rows):
        source.misfit("labels", "a list of texts")
    return tuple(sorted(cut(label, KEPT_BYTES_MAX)[0] for label in labels if label))


def _links(source: _Source, source_id: str) -> dict[Link, None]:
    """All dependencies that the document names, in their order."""
    links: dict[Link, None] = {}
    for row in source.rows("dependencies"):
        # What the tracker prints for one issue names the others whole, not only by their ids.
        row = {"depends_on_id": row} if isinstance(row, str) else row  # noqa: PLW2901
        if not isinstance(row, dict):
            source.misfit("dependencies", "a list of links")
            continue
        target = row.get("depends_on_id") or row.get("id")
        type_ = row.get("type") if "depends_on_id" in row else row.get("dependency_type")
        owner = row.get("issue_id") or source_id
        if not isinstance(target, str) or not isinstance(owner, str):
            source.misfit("dependencies", "a list of links")
        elif target == owner:
            source.warnings.append("a dependency on itself is left out")
        else:
            links[Link(str(type_ or "blocks"), target, owner)] = None
    parent = source.text("parent")
    if parent and parent != source_id:
        links[Link("parent-child", parent, source_id)] = None
    return links


def _comments(source: _Source) -> Iterator[Value]:
    for row in source.rows("comments"):
        if not isinstance(row, dict | str):
            source.misfit("comments", "a list of comments")
            continue
        found = {"text": row} if isinstance(row, str) else row
        said = _Source(found, source.warnings, "left out of a comment")
        at, author, rest = said.instant("created_at"), said.text("author"), said.text("text")
        pairs: list[Value] = []
        if at is not None:
            pairs.append(("at", instant_value(at // 1_000_000)))
        if author is not None:
            pairs.append(("author", cut(author, TITLE_BYTES_MAX)[0]))
        # A long one becomes several.
        while rest:
            text, rest = cut(rest, KEPT_BYTES_MAX)
            yield (TAG_PAIRS, *pairs, ("text", text))


def _extra(source: _Source) -> Value:
    """What the file says and the mesh has no field for: kept as it stands."""
    rest: dict[str, Value] = {}
    sizes: dict[str, int] = {}
    for key, said in source.found.items():
        if said is None or (key in _READ and key not in source.odd):
            continue
        try:
            rest[key] = from_json(said, depth=11)
            sizes[key] = len(encode((key, rest[key]))) + 8
        except (UsageError, CrdtError) as error:
            rest.pop(key, None)
            source.warnings.append(f"{key!r:.40} is left out: {error}")
    while sum(sizes.values()) > KEPT_BYTES_MAX:
        largest = max(sizes, key=lambda key: sizes[key])
        source.warnings.append(f"{largest!r:.40} of {sizes.pop(largest)} bytes is left out")
        del rest[largest]
    return (TAG_PAIRS, *sorted(rest.items())) if rest else None
