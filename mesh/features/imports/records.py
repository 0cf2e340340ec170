"""
Issues, the input of an import plan, and their parser for exports of the beads tracker.

Nothing in a file stops an import. A value of the wrong type is kept in `source_extra` and reported,
so only a document without an id is left out.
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
from mesh.features.imports.file_text import file_text
from mesh.features.imports.statuses import HELD, understood_status
from mesh.worknode.items.compose import TITLE_BYTES_MAX
from mesh.worknode.syntax.fuzzy_match import as_choice, choice_of, priority_of
from mesh.worknode.syntax.text import from_json, instant_value, parse_nanoseconds

#: Issues per file; further ones are reported and left out.
ISSUES_MAX: Final = 1_000_000
#: A longer source id is rejected.
ID_BYTES_MAX: Final = 1_024
#: Longer text continues in another field. This is the limit of a value, less its overhead.
KEPT_BYTES_MAX: Final = TEXT_BYTES_MAX - 1_024

#: Statuses by their names in beads.
STATUSES: Final[Mapping[str, str]] = {
    "open": "pending",
    "in_progress": "pending",
    "hooked": "pending",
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
#: Keys whose values are stripped of surrounding space.
_STRIPPED: Final = frozenset({"external_ref", "issue_type", "status"})
_INSTANTS: Final = {
    "created_at": "created_at",
    "updated_at": "updated_at",
    "closed_at": "closed_at",
    "due_at": "due",
    "defer_until": "not_before",
}
_READ: Final = frozenset(
    {"id", "title", "priority", "estimated_minutes", "assignee", "labels", "dependencies"}
    | {"comments", "parent"}
    | _TEXTS.keys()
    # Earlier imports have stored this one in `source_extra`, so it is in both places.
    | (_INSTANTS.keys() - {"defer_until"})
)
#: How Go writes an unset time.
_NO_TIME: Final = "0001-01-01T00:00:00"


class RemarkView(TypedDict):
    """A warning or skip reason about one line of an imported file, as JSON."""

    line: int
    reason: str


@frozen
class Remark:
    """A warning or skip reason about one line of an imported file."""

    line: int
    reason: str

    def to_json(self) -> RemarkView:
        """Return the line number and the message as a JSON object."""
        return {"line": self.line, "reason": self.reason}


#: In beads, the owner of such a link runs only if its target fails.
IF_FAILED: Final = "conditional-blocks"


@frozen
class Link:
    """A relation, such as `blocks`, from the issue *owner* to *target*, as the source names it."""

    type: str
    target: str
    owner: str

    @property
    def standard_type(self) -> str:
        return as_choice(self.type).replace("_", "-")


@frozen
class Issue:
    """One record to import, usually a task, with its fields converted to the mesh's value types."""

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
    """A line of an import file is not a valid issue; the message gives the reason."""


def read_lines(data: bytes) -> tuple[list[Issue], list[Remark]]:
    """
    Parse an export of the beads tracker; return its issues and the lines that were skipped.

    Raises:
        UsageError: The data is not text.
    """
    issues: list[Issue] = []
    skipped: list[Remark] = []
    for document in read_documents(file_text(data)):
        try:
            issue = read_issue(document)
        except BadLine as error:
            skipped.append(Remark(document.line, str(error)))
            continue
        if len(issues) < ISSUES_MAX:
            issues.append(issue)
        else:
            reason = f"beyond the limit of {ISSUES_MAX} issues per import"
            skipped.append(Remark(document.line, reason))
    return issues, skipped


def read_issue(document: Document) -> Issue:
    """
    Convert one JSON object from an export of the beads tracker to an issue to import.

    Raises:
        BadLine: The line could not be parsed, or the object has no usable id.
    """
    if document.reason:
        raise BadLine(document.reason)
    source = _Source(document.content, [])
    source_id = source.text("id")
    if not source_id:
        raise BadLine("not an issue: the JSON object has no id")
    if len(source_id.encode()) > ID_BYTES_MAX:
        raise BadLine(f"not a valid issue: it has an id longer than {ID_BYTES_MAX} bytes")
    registers: dict[str, Value] = {
        "title": _title(source, source_id),
        "source_id": source_id,
        "priority": _priority(source),
        "estimate": _estimate(source),
    }
    for key, name in _TEXTS.items():
        text = source.text(key) or ""
        registers |= split_text(name, text.strip() if key in _STRIPPED else text, source.warnings)
    times = {name: source.instant(key) for key, name in _INSTANTS.items()}
    for name, nanoseconds in times.items():
        if nanoseconds is not None:
            registers[name] = instant_value(nanoseconds // 1_000_000)
    assignee = (source.text("assignee") or "").strip()
    links = tuple(_links(source, source_id))
    registers["status"] = _status(source, registers.get("source_status"), links, source_id)
    if registers["status"] == "pending" and (condition := _condition(links, source_id)):
        # A dependency alone would start it after a success, such as a rollback after a deployment.
        registers["status"] = "blocked"
        source.warnings.append(
            f"it is to run only if {condition} fails, so it is blocked; `mesh reopen` starts it"
        )
    comments = tuple(_comments(source))
    labels = _labels(source)
    # Last, because it collects what the others could not read.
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
    """Typed access to one JSON object of an import; `invalid` collects keys with bad values."""

    document: Mapping[str, Any]
    warnings: list[str]
    handling: str = "kept in source_extra"
    invalid: dict[str, None] = attribute(factory=dict)

    def reject(self, key: str, expected: str) -> None:
        """Warn that the value of *key* is not of the *expected* type, and record it as invalid."""
        if key not in self.invalid:
            self.warnings.append(
                f"{key} is not {expected} but {self.document[key]!r:.40}, {self.handling}"
            )
        self.invalid[key] = None

    def text(self, key: str) -> str | None:
        value = self.document.get(key)
        if isinstance(value, int | float) and not isinstance(value, bool):
            value = str(value)
        if value is not None and not isinstance(value, str):
            self.reject(key, "text")
            return None
        return value or None

    def rows(self, key: str) -> list[Any]:
        rows = self.document.get(key)
        if rows is not None and not isinstance(rows, list):
            self.reject(key, "a list")
            return []
        return rows or []

    def instant(self, key: str) -> int | None:
        text = self.text(key)
        if text is None or text.startswith(_NO_TIME):
            return None
        parsed = _nanoseconds(text)
        if parsed is None:
            self.reject(key, "a timestamp")
        return parsed


def _nanoseconds(text: str) -> int | None:
    """Parse a timestamp to Unix nanoseconds, assuming UTC if it has no zone; None if invalid."""
    for zone in ("", "+00:00"):
        try:
            return parse_nanoseconds(text.strip() + zone)
        except ValueError, OverflowError:
            continue
    return None


def split_at_bytes(text: str, limit: int) -> tuple[str, str]:
    """Split *text* into a head of at most *limit* UTF-8 bytes and the rest, between characters."""
    if len(text) <= limit // 4:
        return text, ""
    head = text.encode()[:limit].decode(errors="ignore")
    return head, text[len(head) :]


def _title(source: _Source, source_id: str) -> str:
    line = " ".join((source.text("title") or "").split())
    title, rest = split_at_bytes(line, TITLE_BYTES_MAX)
    if rest:
        source.reject("title", f"{TITLE_BYTES_MAX} bytes or shorter")
    return title or source_id


def split_text(name: str, text: str, warnings: list[str]) -> dict[str, Value]:
    """Split *text* into field values within the size limit, named *name*, `name_2` and so on."""
    parts: dict[str, Value] = {}
    while text:
        part_name = f"{name}_{len(parts) + 1}" if parts else name
        parts[part_name], text = split_at_bytes(text, KEPT_BYTES_MAX)
    if len(parts) > 1:
        warnings.append(f"{name} is too long for one field; it continues in {name}_2")
    return parts


def _condition(links: Iterable[Link], source_id: str) -> str | None:
    """Return an issue without whose failure the issue *source_id* must not run."""
    own = (link for link in links if link.owner == source_id)
    return next((link.target for link in own if link.standard_type == IF_FAILED), None)


def _status(source: _Source, word: Value, links: Iterable[Link], source_id: str) -> str:
    if not isinstance(word, str):
        return "pending"
    if known := choice_of(word, STATUSES):
        return STATUSES[known]
    status = understood_status(word)
    if status is None:
        source.warnings.append(
            f"the status {word!r:.60} is not understood, so it is blocked; `mesh reopen` starts it"
        )
    # The dependency does the blocking, and ends by itself.
    has_dependency = any(it.owner == source_id and it.standard_type == "blocks" for it in links)
    if has_dependency and as_choice(word) == "blocked":
        return "pending"
    return status or HELD


def _priority(source: _Source) -> int | None:
    # Some versions of beads omit zeros, and beads itself reads a missing priority as 0.
    raw = source.document.get("priority")
    if raw is None:
        return 0
    parsed = None if isinstance(raw, bool) else priority_of(str(raw))
    if parsed is None or parsed > 4:
        source.reject("priority", "0 to 4")
        return None
    return parsed


def _estimate(source: _Source) -> int | None:
    raw = source.document.get("estimated_minutes")
    if raw is None:
        return None
    try:
        minutes = -1 if isinstance(raw, bool) else round(float(raw))
    except TypeError, ValueError, OverflowError:
        minutes = -1
    if not 0 <= minutes < 1 << 40:
        source.reject("estimated_minutes", "a number of minutes")
        return None
    return 60 * minutes


def _labels(source: _Source) -> tuple[Value, ...]:
    raw = source.document.get("labels")
    rows = raw.split(",") if isinstance(raw, str) else source.rows("labels")
    labels = {str(row).strip() for row in rows if isinstance(row, str | int | float)}
    if any(not isinstance(row, str | int | float) for row in rows):
        source.reject("labels", "a list of strings")
    return tuple(sorted(split_at_bytes(label, KEPT_BYTES_MAX)[0] for label in labels if label))


def _links(source: _Source, source_id: str) -> dict[Link, None]:
    """Return the dependency and parent links of an exported issue, in order and deduplicated."""
    links: dict[Link, None] = {}
    for row in source.rows("dependencies"):
        # `bd show --json` lists whole issues instead of links.
        row = {"depends_on_id": row} if isinstance(row, str) else row  # noqa: PLW2901
        if not isinstance(row, dict):
            source.reject("dependencies", "a list of links")
            continue
        target = row.get("depends_on_id") or row.get("id")
        type_ = row.get("type") if "depends_on_id" in row else row.get("dependency_type")
        owner = row.get("issue_id") or source_id
        if not isinstance(target, str) or not isinstance(owner, str):
            source.reject("dependencies", "a list of links")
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
            source.reject("comments", "a list of comments")
            continue
        record = {"text": row} if isinstance(row, str) else row
        comment = _Source(record, source.warnings, "left out of a comment")
        at = comment.instant("created_at")
        author = comment.text("author")
        rest = comment.text("text")
        pairs: list[Value] = []
        if at is not None:
            pairs.append(("at", instant_value(at // 1_000_000)))
        if author is not None:
            pairs.append(("author", split_at_bytes(author, TITLE_BYTES_MAX)[0]))
        # A long comment is split.
        while rest:
            text, rest = split_at_bytes(rest, KEPT_BYTES_MAX)
            yield (TAG_PAIRS, *pairs, ("text", text))


def _extra(source: _Source) -> Value:
    """
    Collect an issue's unrecognized or invalid JSON keys for its field `source_extra`.

    Values that are too large to store are left out with a warning.
    """
    rest: dict[str, Value] = {}
    sizes: dict[str, int] = {}
    for key, value in source.document.items():
        if value is None or (key in _READ and key not in source.invalid):
            continue
        try:
            rest[key] = from_json(value, depth=11)
            sizes[key] = len(encode((key, rest[key]))) + 8
        except (UsageError, CrdtError) as error:
            rest.pop(key, None)
            source.warnings.append(f"{key!r:.40} is left out: {error}")
    while sum(sizes.values()) > KEPT_BYTES_MAX:
        largest = max(sizes, key=lambda key: sizes[key])
        source.warnings.append(f"{largest!r:.40} of {sizes.pop(largest)} bytes is left out")
        del rest[largest]
    return (TAG_PAIRS, *sorted(rest.items())) if rest else None
