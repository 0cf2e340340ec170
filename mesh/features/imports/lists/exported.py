"""
The JSON lines of `mesh export`, for import into another mesh.

Agents, messages, alerts and processes belong to the original mesh, and triggers would fire twice,
so they are left out and reported.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from capability.ops import NS_SELF
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.parsed import ParsedList
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.schema import Field
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.swarms.inputs import INPUT, details_fields, split_text
from mesh.worknode.syntax.text import parse_nanoseconds

_View = dict[str, Any]
_REQUIRED_KEYS: Final = frozenset({"id", "short", "kind", "title", "parent", "fields"})
_LOCAL_KINDS: Final = frozenset({"agent", "alert", "message", "process", "trigger"})
#: A claim in the original mesh is not a claim here.
_CLAIMED: Final = frozenset({"claimed", "in_progress"})
#: As in the title of a long result.
_RESULT_TITLE_CHARS_MAX: Final = 80
#: Link types by field.
_DEPENDENCIES: Final = {"depends_on": "blocks", "blocks": "blocker-of", "waived": "waived"}
_OTHER_LINKS: Final = {
    "related": "related",
    "discovered_from": "discovered-from",
    "also_child_of": "also-child-of",
}


def is_export(text: str) -> bool:
    """Whether the first line of *text* is a JSON line of `mesh export` output."""
    try:
        first = json.loads(text.lstrip().partition("\n")[0])
    except ValueError, RecursionError:
        return False
    return isinstance(first, dict) and first.keys() >= _REQUIRED_KEYS


def read_export(text: str) -> ParsedList:
    """
    Parse `mesh export` output for import. Each item's original id becomes its source id.

    Raises:
        UsageError: A line is truncated or malformed.
    """
    views = []
    for number, line in enumerate(text.split("\n"), 1):
        if line.strip():
            with _reading_line(number):
                view = json.loads(line)
                if missing := sorted(_REQUIRED_KEYS - view.keys()):
                    raise KeyError(missing[0])
                # Fail here, where the line is known, if a value has the wrong type.
                names = {key: view[key] and str(view[key]) for key in ("id", "kind", "parent")}
                views.append({**view, **names, "fields": dict(view["fields"]), "line": number})
    return read_views(views)


def read_views(views: list[_View]) -> ParsedList:
    """
    Convert the JSON objects of `mesh export` to items to import.

    Each object must also have the key `line`, its line number for error messages.
    """
    parsed = ParsedList()
    reasons = _left_out(views)
    imported = {view["id"] for view in views} - reasons.keys()
    for view in views:
        with _reading_line(view["line"]):
            if view["id"] in imported:
                parsed.add(_item(view, view["parent"] if view["parent"] in imported else ""))
                if text := (view.get("result") or {}).get("text"):
                    parsed.add(_result_document(view, text))
            elif reasons[view["id"]]:
                parsed.skip(view["line"], reasons[view["id"]], view["title"])
    return parsed


@contextmanager
def _reading_line(number: int) -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise UsageError(
            f"line {number} is not valid `mesh export` output: {error}",
            hint="create the file again with `mesh export`",
        ) from None


def _left_out(views: list[_View]) -> dict[str, str]:
    """
    Map the id of each exported item that will not be imported to the reason to report.

    The reason is empty if skipping the item loses no data.
    """
    reasons = {}
    with_work = {view["parent"] for view in views if view["kind"] not in _LOCAL_KINDS}
    without_work = {view["parent"] for view in views} - with_work
    for view in views:
        key = view["id"]
        fields = ", ".join(sorted(view["fields"].keys() - {"title", "name"}))
        if view["kind"] in _LOCAL_KINDS:
            reasons[key] = f"{view['kind']}s stay in their own mesh"
        elif not view["parent"]:
            # The import folder takes the place of the root.
            reasons[key] = f"the root's fields ({fields})" if fields else ""
        elif key in without_work and view["kind"] in {"folder", "container"} and not fields:
            reasons[key] = "a folder whose contents stay in their own mesh"
    return reasons


def _item(view: _View, parent: str) -> Item:
    fields = view["fields"]
    status = view["status"]
    item = item_of(view["id"], view["title"] or view["short"], view["kind"], parent, fields)
    item.line = view["line"]
    # Another kind's default status holds up no dependant, as it would once it is written.
    if view["kind"] in CLAIMABLE or "status" in fields:
        item.fields["status"] = "pending" if status in _CLAIMED else status
    if view["created"]["at"]:
        item.fields.setdefault("created_at", _milliseconds(view["created"]["at"]))
    if "input" in view:
        item.fields |= split_text(INPUT, _input_text(view["input"]))
        if isinstance(details := view.get("input_details"), str):
            item.fields |= details_fields(details)
    item.links += _links(fields, _DEPENDENCIES)
    return item


def _input_text(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False, allow_nan=False)
    return text.encode(errors="backslashreplace").decode()


def _result_document(task: _View, text: str) -> Item:
    """Keep a one-line result like a longer one, since the claim that it ended is not imported."""
    title = text.strip()[:_RESULT_TITLE_CHARS_MAX]
    item = Item(f"{task['id']}/result", title, "result", task["id"], fields={"body": text})
    item.line = task["line"]
    return item


def item_of(id_: str, title: str, kind: str, parent: str, fields: dict[str, Any]) -> Item:
    """Build an item to import from exported JSON *fields*, omitting status and dependencies."""
    schema = {field.name: field for field in KindRegistry().get(kind).fields}
    item = Item(id_, title, kind, parent, links=_links(fields, _OTHER_LINKS))
    for name, value in fields.items():
        field = schema.get(name, Field(name, value="any"))
        if name in {"title", "status", "comments", *_DEPENDENCIES, *_OTHER_LINKS}:
            continue
        if field.ns == NS_SELF or field.type == "counter":
            item.warnings.append(f"{name} ({value!r:.40}) applies only to its own mesh; left out")
        elif field.type == "set" and all(isinstance(member, str) for member in value):
            item.sets[name] = value
        else:
            item.fields[name] = _milliseconds(value) if field.value == "instant" else value
    for comment in fields.get("comments", ()):
        record = comment if isinstance(comment, dict) else {"text": comment}
        item.comments.append({**record, "at": _milliseconds(record.get("at"))})
    return item


def _links(fields: dict[str, Any], types: dict[str, str]) -> list[tuple[str, str]]:
    return [(type_, other) for name, type_ in types.items() for other in fields.get(name, ())]


def _milliseconds(value: Any) -> Any:
    """Convert an ISO 8601 timestamp to Unix milliseconds; return any other value unchanged."""
    try:
        return parse_nanoseconds(value) // 1_000_000
    except ValueError, TypeError:
        return value
