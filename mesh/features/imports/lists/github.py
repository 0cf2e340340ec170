"""GitHub issues, from `gh issue list --json FIELDS` or from the REST API."""

from __future__ import annotations

import re
from typing import Any, Final

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.json_record import JsonRecord, name_of
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.vocabulary import set_status
from mesh.features.imports.records import Remark
from mesh.features.imports.statuses import status_of

_TYPICAL_KEYS: Final = frozenset({"number", "state", "body", "url", "closedAt", "stateReason"})
_TASK_MASTER_KEYS: Final = frozenset({"subtasks", "details", "testStrategy", "status"})
_URL: Final = re.compile(r"https?://[^/]+/([^/]+/[^/]+)/(?:issues|pull)/(\d+)")
_LINKS: Final = {"blockedBy": "blocks", "blocking": "blocker-of"}


def is_github(document: object) -> bool:
    """Whether a parsed JSON *document* looks like a GitHub issue or a list of them."""
    rows = document if isinstance(document, list) else [document]
    keys = {key for row in rows if isinstance(row, dict) for key in row}
    return "title" in keys and bool(keys & _TYPICAL_KEYS) and not keys & _TASK_MASTER_KEYS


def read_github(document: object) -> ParsedList:
    """
    Convert GitHub issues from JSON to items to import.

    An issue is identified by its number, and also by its repository if the file has several.

    Raises:
        UsageError: The document contains no issue.
    """
    rows = document if isinstance(document, list) else [document]
    parsed = ParsedList()
    issues = []
    for number, row in enumerate(rows, 1):
        if isinstance(row, dict) and (row.get("title") or row.get("number")):
            issues.append(row)
        else:
            parsed.skip(0, f"entry {number} has no title or number", str(row))
    if not issues:
        raise UsageError(
            "no GitHub issues in this JSON",
            hint=(
                "export them with: gh issue list --state all --json "
                "number,title,state,body,labels,comments"
            ),
        )
    repositories = {_address(row)[0] for row in issues} - {""}
    parsed.name = repositories.pop() if len(repositories) == 1 else ""
    children: dict[str, str] = {}
    for row in issues:
        record = JsonRecord(row)
        item = parsed.add(_item(record, _key(row, parsed.name)))
        children |= dict.fromkeys(_references(record, "subIssues", parsed.name), item.id)
        item.parent = next(iter(_references(record, "parent", parsed.name)), "")
        for key, type_ in _LINKS.items():
            item.links += [(type_, other) for other in _references(record, key, parsed.name)]
        record.keep_rest(item, parsed)
    _attach(parsed, children)
    if not any(row.keys() & {"state", "closed", "closedAt", "closed_at"} for row in issues):
        parsed.warnings.append(Remark(0, "no issue has a state, so all are open; export `state`"))
    return parsed


def _attach(parsed: ParsedList, children: dict[str, str]) -> None:
    """Set each GitHub sub-issue's parent to the issue that lists it, unless it has one."""
    items = {item.id: item for item in parsed.items}
    for child, parent in children.items():
        if child in items:
            items[child].parent = items[child].parent or parent
        else:
            items[parent].links.append(("sub-issue", child))


def _address(row: dict[str, Any]) -> tuple[str, str]:
    """Return the repository and number of a GitHub issue; each is empty if unknown."""
    url = _URL.fullmatch(name_of(row, "html_url", "url"))
    if url:
        return url[1], url[2]
    return name_of(row.get("repository"), "nameWithOwner"), name_of(row, "number")


def _key(row: dict[str, Any], own_repository: str) -> str:
    repository, number = _address(row)
    if not number:
        return name_of(row, "id")
    return f"{'' if repository == own_repository else repository}#{number}"


def _references(record: JsonRecord, key: str, own_repository: str) -> list[str]:
    return [_key(row, own_repository) or str(row) for row in record.objects(key)]


def _item(record: JsonRecord, key: str) -> Item:
    record.text("number")
    item = Item(key, record.text("title") or key)
    item.fields = {
        "description": record.text("body"),
        "external_ref": record.text("html_url", "url"),
        "type": name_of(record.rest.get("issueType"), "name"),
        "created_at": record.instant("createdAt", "created_at"),
        "updated_at": record.instant("updatedAt", "updated_at"),
        "closed_at": record.instant("closedAt", "closed_at"),
        "close_reason": record.text("stateReason", "state_reason").lower(),
    }
    is_closed = record.flag("closed") or item.fields["closed_at"] is not None
    state = record.text("state")
    set_status(item, state)
    if is_closed and status_of(state) is None:
        item.fields["status"] = "completed"
    item.fields.setdefault("status", "pending")
    if item.fields["status"] != "completed":
        item.fields["close_reason"] = None
    elif item.fields["close_reason"] in {"not_planned", "duplicate"}:
        item.fields["status"] = "cancelled"
    for label in record.names("labels", "name"):
        item.label(label)
    item.sets["assignees"] = record.names("assignees", "login", "name")
    for row in record.objects("comments"):
        comment = JsonRecord(row)
        author = name_of(row.get("author") or row.get("user"), "login", "name")
        at = comment.instant("createdAt", "created_at")
        item.comments.append({"at": at, "author": author, "text": comment.text("body")})
    return item
