"""What people are shown of the operations on Worknodes."""

from __future__ import annotations

import time
from collections import Counter
from itertools import groupby
from typing import Any, Final

from cli.output.budgets import history_lines
from cli.output.render import cut, done, fits, known, one_line, short, span, table
from mesh.core.limits import SKEW_MS_MAX

_EVENT_CHARACTERS: Final = 30
_ID_CHARACTERS: Final = 8
#: Of a time: `2026-11-20T13:29:08`.
_SECONDS_CHARACTERS: Final = 19
#: Fields that are spans of time, in seconds.
SPANS: Final = frozenset({"actual", "estimate", "expires_after", "max_duration", "span"})
#: Fields that are days and times, which people mean by the clock beside them.
_MOMENTS: Final = frozenset({"due", "not_before"})
_REVIEW_FIELDS: Final = frozenset({"delivered", "attested", "reviewed", "override"})


def create(data: dict[str, Any]) -> str:
    return done("exists already:" if data["existed"] else "created", data) + _unseen(data)


def update(data: dict[str, Any]) -> str:
    return done("updated", data) + _unseen(data)


def _unseen(data: dict[str, Any]) -> str:
    """A line where others hold the write back, since this log was once ahead of all clocks."""
    at = str(data["updated"]["at"])
    soon = time.gmtime(time.time() + SKEW_MS_MAX / 1000)
    if not at[:1].isdecimal() or at <= time.strftime("%Y-%m-%dT%H:%M:%S", soon):
        return ""
    return f"\n  stamped {at}, so others see it only then; mesh doctor says what to do"


def comment(data: dict[str, Any]) -> str:
    return done("commented on", data)


def move(data: dict[str, Any]) -> str:
    return f"{done('moved', data)}  now {one_line(data['path'])}"


def archive(data: dict[str, Any]) -> str:
    return done("archived", data)


def show(found: dict[str, Any]) -> str:
    """Everything of one."""
    created, updated = found["created"], found["updated"]
    lines = [
        one_line(found["title"] or "(no title)"),
        f"  id        {found['id']}",
        f"  kind      {one_line(found['kind'])}",
        f"  path      {one_line(found['path'])}",
        f"  status    {known(found['status'])}",
        *([f"  stage     {found['stage']}"] if found.get("stage") else []),
        f"  priority  {known(found['priority'])}",
        f"  created   {known(created['at'])} by {known(created['by'])}",
        f"  updated   {known(updated['at'])} by {known(updated['by'])}",
        f"  children  {found['children']}",
    ]
    lines += _course(found) + history_lines(found)
    for name, value in found["fields"].items():
        if name not in {"title", "status", "priority"}:
            lines += _field(one_line(name), _as_people_say(name, value))
    for name, level in found.get("levels", {}).items():
        lines.append(f"  {one_line(name)} is {how_written(level)}")
    return "\n".join(lines)


def how_written(level: dict[str, Any]) -> str:
    """What a field's level means for who writes it."""
    if level["now"] == "local":
        text = "seen here at once, by others some seconds later"
    elif level["now"] == "eventual":
        text = "written as usual"
    else:
        text = f"decided by a majority of {one_line(', '.join(level['decided_by']))}"
        text += "" if level["can_decide"] else ", which is not there now"
    return f"{text}: {level['why']}" if level["level"] == "auto" else text


def _course(found: dict[str, Any]) -> list[str]:
    """Of a task: who holds it or has done it, or why it cannot be started."""
    lines, claim, result = [], found.get("claim"), found.get("result")
    if claim is not None and claim["lease"] != "over":
        # A node of an earlier version does not say it.
        away = ", whose machine is not heard" if claim.get("away") else ""
        lines.append(f"  held by   {one_line(claim['name'])} since {claim['since']}{away}")
    if result is not None:
        lines.append(f"  done by   {one_line(result['by'])} in {span(found['took_s'] or 0)}")
        lines += _result("result", result)
        for other in found.get("alternates", ()):
            lines.append(f"  also by   {one_line(other['by'])} at {other['at']}")
            lines += _result("its result", other)
    elif found.get("why") and found["why"] != "is claimed":
        lines.append(f"  why       {found['why']}")
    if found.get("decided_by") is not None:
        lines.append(f"  decided   by a majority of {one_line(', '.join(found['decided_by']))}")
    if found.get("expected_s") is not None:
        lines.append(f"  takes     {span(found['expected_s'])}, by the tasks beside it")
    return lines


def _result(name: str, result: dict[str, Any]) -> list[str]:
    if result["document"]:
        return [f"  {name:<9} mesh show {result['document'][:_ID_CHARACTERS]}"]
    return _field(name, result["text"]) if result["text"] else []


def _as_people_say(name: str, value: Any) -> Any:
    """A span as it is typed, a time by the clock of this machine, an object without its marks."""
    if name in SPANS and isinstance(value, int):
        return span(value)
    if name in _MOMENTS and isinstance(value, str):
        from datetime import datetime  # noqa: PLC0415 - most answers have no such field

        return f"{datetime.fromisoformat(value).astimezone():%a %Y-%m-%d %H:%M}"
    if name in _REVIEW_FIELDS and isinstance(value, dict) and "by" in value:
        return _review_record(name, value)
    if isinstance(value, dict):
        return ", ".join(f"{key}: {known(one)}" for key, one in value.items() if one != [])
    return value


def _review_record(name: str, record: dict[str, Any]) -> str:
    """A delivery, or a verdict on one, in a line."""
    delivery = record if name == "delivered" else record.get("delivered")
    commit = delivery.get("commit") if isinstance(delivery, dict) else None
    what = f"commit {str(commit)[:12]} " if commit else ""
    verdict = "rejected " if record.get("findings") else "approved " if "findings" in record else ""
    reason = f": {record['reason']}" if record.get("reason") else ""
    return f"{what}{verdict}by {record['by']}{reason}"


def _field(name: str, value: Any) -> list[str]:
    if isinstance(value, list):
        if all(isinstance(item, str) and len(item) < 40 for item in value):
            return [f"  {name:<9} {one_line(', '.join(value))}"]
        return [f"  {name}", *(f"    - {_item(item)}" for item in value)]
    if isinstance(value, str) and "\n" in value:
        return [f"  {name}", *(f"    {line}" for line in value.splitlines())]
    return [f"  {name:<9} {one_line(value)}"]


def _item(item: Any) -> str:
    if isinstance(item, dict) and "text" in item:
        item = f"{item.get('at', '')} {item.get('author', '')}: {item['text']}".strip()
    return str(item).replace("\n", "\n      ")


#: What the node says of each if it is not asked for more.
#: Stages that the status does not reveal; a listing shows them in its place.
_NOTABLE: Final = frozenset({"review", "landing", "needs_answer", "paused"})
_LINE: Final = frozenset({"kind", "path", "priority", "status", "title"})
#: Kinds of which each day of work leaves more than it has tasks.
_BESIDE: Final = frozenset({"agent", "alert", "artefact", "message", "result"})


def brief(found: dict[str, Any]) -> str:
    """The rows of a `--brief` listing, and a count of the rest."""
    lines = [
        (one["short"], known(one["priority"]), one["stage"], one_line(one["title"]))
        for one in found["items"]
    ]
    more = f"\nand {found['more']} more: filter, or raise --limit" if found["more"] else ""
    return (table(lines, ("ID", "P", "STAGE", "TITLE")) or "nothing found") + more


def list_(found: list[dict[str, Any]] | dict[str, Any]) -> str:
    """A table. What a mesh keeps beside the work is counted, unless there is nothing else."""
    if isinstance(found, dict):
        return brief(found)
    if found and not found[0].keys() >= _LINE:
        return _columns(found)
    beside = Counter(item["kind"] for item in found if item["kind"] in _BESIDE)
    if not beside or beside.total() == len(found):
        return rows(found)
    work = rows([item for item in found if item["kind"] not in _BESIDE])
    counts = ", ".join(f"{count} of kind {kind}" for kind, count in sorted(beside.items()))
    return f"{work}\nand {counts}: mesh list --kind {min(beside)}"


def rows(found: list[dict[str, Any]]) -> str:
    """A line for each; where it is too narrow for their places, the titles have the room."""
    header = ("ID", "P", "STATUS", "KIND", "TITLE", "UNDER")
    lines = [
        (
            short(item),
            known(item["priority"]),
            known(item["stage"] if item.get("stage") in _NOTABLE else item["status"]),
            one_line(item["kind"]),
            cut(one_line(item["title"])),
            cut(one_line(item["path"].rpartition("/")[0])),
        )
        for item in found
    ]
    if lines and not fits(lines, header):
        return table((line[:-1] for line in lines), header[:-1])
    return table(lines, header) or "nothing found"


def _columns(found: list[dict[str, Any]]) -> str:
    """Only what was asked for."""
    names = [name for name in found[0] if name not in {"id", "short"}]
    rows = [(short(one), *(_word(name, one[name]) for name in names)) for one in found]
    return table(rows, ("ID", *(name.upper() for name in names)))


def _word(name: str, value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(
            str(item.get("text") if isinstance(item, dict) else item) for item in value
        )
    return known(_as_people_say(name, value))


def search(found: list[dict[str, Any]]) -> str:
    """All of it: who looks for a text wants to know wherever it stands."""
    return _columns(found) if found and not found[0].keys() >= _LINE else rows(found)


def tree(found: list[dict[str, Any]]) -> str:
    """Indented by depth."""
    lines = []
    for item in found:
        status_ = f"  [{one_line(item['status'])}]" if item["status"] else ""
        title = one_line(item["title"] or "(no title)")
        lines.append(f"{'  ' * item['depth']}{short(item)}  {title}{status_}")
    return "\n".join(lines)


def history(rows: list[dict[str, Any]]) -> str:
    """One line for each write; what was written at once stands together where it is narrow."""
    header = ("AT", "BY", "DID", "FIELD", "VALUE", "")
    shown = [
        (
            row["at"],
            author(row["by"], row.get("session_name")),
            row["did"],
            row["field"] or "",
            cut(_written(row["value"], row.get("text"))),
            "" if row["counts"] and not row["reason"] else f"({row['reason'] or 'parked'})",
        )
        for row in rows
        if not _is_inner(row["field"] or "")
    ]
    if fits(shown, header):
        return table(shown, header) or "nothing was written"
    lines = []
    for (at, by), together in groupby(shown, key=lambda row: row[:2]):
        lines.append(f"{at}  {one_line(by)}")
        # Without a header of its own, and indented.
        lines.append(table((("", *row[2:]) for row in together), ("",) * 5).removeprefix("\n"))
    return "\n".join(lines)


def _is_inner(field: str) -> bool:
    """Whether the mesh keeps it for itself, with or without a namespace before it: `_decided`."""
    return any(part.startswith("_") for part in field.split(":")[:2])


def _written(value: Any, result: str | None) -> str:
    """A value on one line; of a comment its words, and of an attempt what came of it."""
    if result:
        value = f"{value}: {result}"
    if isinstance(value, dict) and "text" in value:
        value = value["text"]
    return "" if value is None else " ".join(str(value).split())


def watch(found: dict[str, Any]) -> str:
    """One line of `watch`: when, which, what of it, and who."""
    if found["type"] == "reset":
        return "… events are missing here; read the state anew"
    verb = one_line(found["type"]).removeprefix("node.")
    what = found.get("data") or ""
    if isinstance(what, list):
        what = ", ".join(str(one) for one in what if not _is_inner(str(one)))
    elif verb in {"moved", "archived"}:
        what = f"to {str(what)[:_ID_CHARACTERS]}"
    which = found.get("short") or (found.get("node") or "")[:_ID_CHARACTERS]
    title = cut(one_line(found.get("title") or ""), _EVENT_CHARACTERS)
    # To the second, so that the line fits a terminal.
    at = str(found["at"])[:_SECONDS_CHARACTERS]
    who = author(known(found["by"]), found.get("session"))
    return f"{at}  {which}  {verb} {one_line(what)}  {title}  ({who})"


def author(member: str, session: str | None) -> str:
    """Who did it: the session, where it has a name, and its node."""
    return f"{one_line(session)} at {one_line(member)}" if session else one_line(member)


def order(data: dict[str, Any]) -> str:
    """A sentence, with who and when."""
    words = {
        "before": "the first was known to whoever wrote the second",
        "after": "the second was known to whoever wrote the first",
        "same": "they are one write",
        "concurrent": "neither knew of the other",
    }
    lines = [f"{data['order']}: {words[data['order']]}"]
    lines += [f"  {one['at']}  {one['by']}" for one in (data["first"], data["second"])]
    return "\n".join(lines)
