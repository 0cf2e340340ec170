"""
The eight tools of the Model Context Protocol, each a whole job made of operations of the table.

They answer in text, as short as a model needs it, with short ids beside titles. What a model can
mend comes back as the tool's answer, with the next step in terms of these tools.
"""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Any, Final, TypedDict

from mesh.api.mcp.protocol import TOOLS, Call, answer, read
from mesh.core.errors import UsageError
from mesh.features.coding_agents.briefing import text_of
from mesh.features.tasks.eligibility import TaskFilter
from mesh.features.tasks.ready import offered
from mesh.operations.args import McpArgs
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.envelope import as_mesh_error
from mesh.worknode.error_fingerprint import SAME
from mesh.worknode.resolve import resolve

#: Of one answer; agents cut at some 25,000 tokens.
ANSWER_CHARACTERS_MAX: Final = 40_000
#: What the hints of commands are called here.
_STEPS: Final = (
    (re.compile(r"^(take another: )?mesh ready( --claim)?$"), "`ready` finds other work"),
    (re.compile(r"^mesh ready --explain$"), "`show` says what it waits for"),
    (re.compile(r"^mesh agents$"), "`prime` says what you hold"),
    (re.compile(r"`?mesh done`?"), "`finish`"),
    (re.compile(r"`?mesh list`?"), "`search`"),
)


class McpResult(TypedDict):
    """The JSON-RPC response; None for a notification."""

    reply: dict[str, object] | None


async def mcp(context: Context, args: McpArgs) -> McpResult:
    """Answer one message; `reply` is null where none is expected."""
    try:
        message = json.loads(args["message"])
    except (ValueError, RecursionError):
        message = None
    found = read(message)
    if not isinstance(found, Call):
        return {"reply": found}
    try:
        _check(found)
        text = await _DO[found.tool](_Desk(context, args), found.arguments)
    except Exception as error:  # noqa: BLE001 - what the model does not read it cannot mend
        told = as_mesh_error(error)
        hint = told.hint
        for pattern, step in _STEPS:
            hint = pattern.sub(step, hint)
        text = f"{told.message}; {hint}" if hint else told.message
        return {"reply": answer(found, text, is_error=True)}
    if len(text) > ANSWER_CHARACTERS_MAX:
        text = f"{text[:ANSWER_CHARACTERS_MAX]}\n… there is more: ask for less, or `show` one id"
    text += "".join(f"\nWarning: {warning}" for warning in context.warnings)
    return {"reply": answer(found, text)}


def _check(call: Call) -> None:
    tool = TOOLS[call.tool]
    for name in call.arguments:
        if name not in tool.arguments:
            known = ", ".join(tool.arguments) or "none"
            raise UsageError(f"{call.tool} has no argument {name!r:.60}", hint=f"it takes {known}")
    for name in tool.required:
        if name not in call.arguments:
            raise UsageError(f"{name} is missing", hint=f"{call.tool} needs it")


class _Desk:
    """Does operations for one caller."""

    def __init__(self, context: Context, args: McpArgs) -> None:
        self._context = context
        # `perform` reads the caller's identity from the arguments of each call.
        self._common = {
            "session": context.session,
            "process": context.process,
            "branch": args["branch"],
            "folder": args["folder"],
        }

    async def do(self, name: str, **given: Any) -> Any:
        """An operation of the table; what is None is not given."""
        taken = {argument.name for argument in OPERATIONS[name].arguments} | {"session"}
        common = {key: value for key, value in self._common.items() if key in taken}
        every = {**common, **given}
        arguments = {key: value for key, value in every.items() if value is not None}
        return await perform(self._context, OPERATIONS[name], arguments)

    async def offered(self, under: str | None, after: str | None, limit: int) -> list[Any]:
        """What is ready behind *after*; only what is shown is looked at as a whole."""
        context = self._context
        await context.node.settled()
        nodes = offered(context, TaskFilter(under=under))
        if after:
            last = resolve(context.node.replica, after)
            if last not in nodes:  # It is taken from the iterator with all before it.
                raise UsageError(f"{after!r:.60} is not ready any more", hint="begin without after")
        return [context.view(task_id) for task_id in islice(nodes, limit)]


# -- the tools ----------------------------------------------------------------------------------


async def _prime(desk: _Desk, _: dict[str, Any]) -> str:
    return text_of(await desk.do("prime"), commands="")


async def _ready(desk: _Desk, given: dict[str, Any]) -> str:
    if given.get("id"):
        return _whole(await desk.do("claim", node=given["id"]))
    if given.get("claim"):
        task = await desk.do("ready", claim=True, under=given.get("under"))
        return "Nothing is ready." if task is None else _whole(task)
    limit = given.get("limit", 10)
    found = await desk.offered(given.get("under"), given.get("after"), limit + 1)
    lines = [_line(one) for one in found[:limit]]
    if len(found) > limit:
        lines.append(f"There is more: after={found[limit - 1]['short']}")
    return "\n".join(lines) or "Nothing is ready."


async def _show(desk: _Desk, given: dict[str, Any]) -> str:
    found = await desk.do("show", node=given["id"])
    return _line(found) if given.get("detail") == "short" else _whole(found)


async def _create(desk: _Desk, given: dict[str, Any]) -> str:
    fields = [["description", given["description"]]] if given.get("description") else []
    priority = given.get("priority")
    made = await desk.do(
        "create",
        title=given["title"],
        under=given.get("under"),
        priority=None if priority is None else str(priority),
        set=fields,
        after=given.get("after"),
    )
    return f"Created {_line(made)}"


async def _update(desk: _Desk, given: dict[str, Any]) -> str:
    node, found = given["id"], None
    changed = [[name, value] for name, value in (given.get("fields") or {}).items()]
    after = [["depends_on", other] for other in given.get("after") or ()]
    if given.get("answer") is not None:
        found = await desk.do("answer", node=node, text=given["answer"])
    if given.get("progress") is not None:
        found = await desk.do(
            "progress", node=node, percent=given["progress"], note=given.get("note")
        )
    elif given.get("note"):
        after.append(["comments", given["note"]])
    if changed or after or found is None:
        found = await desk.do("update", node=node, set=changed, add=after)
    return f"Noted. {_line(found)}"


async def _finish(desk: _Desk, given: dict[str, Any]) -> str:
    node, text, outcome = given["id"], given.get("text"), given["outcome"]
    match outcome:
        case "done":
            found = await desk.do("done", node=node, result=text)
        case "failed":
            found = await desk.do("fail", node=node, reason=text)
        case "released":
            found = await desk.do("release", node=node, note=text)
        case "postponed":
            found = await desk.do("release", node=node, note=text, later=given.get("until", "1h"))
        case "asked":
            found = await desk.do("ask", node=node, text=text)
        case _:
            raise UsageError(
                f"no outcome {outcome!r:.60}", hint="done, failed, released, postponed or asked"
            )
    is_delivered = found.get("stage") in {"review", "landing"}
    became = f"delivered, now in {found['stage']}" if is_delivered else outcome
    lines = [f"{became.capitalize()}: {_line(found)}"]
    lines += [f"Solved before by: {known['fix']}" for known in found.get("known", ())]
    if given.get("next"):
        lines.append("Next: " + await _ready(desk, {"claim": True}))
    return "\n".join(lines)


async def _search(desk: _Desk, given: dict[str, Any]) -> str:
    text, limit = given["text"], given.get("limit", 10)
    errors = await desk.do("error_find", text=text, limit=limit)
    if errors and errors[0]["likeness"] >= SAME:
        return "\n".join(map(_said, errors))
    known = await desk.do("recall", text=text, limit=limit)
    tasks = await desk.do("search", text=text, limit=limit)
    lines = {one["id"]: _said(one) for one in [*errors, *known]}
    lines |= {one["id"]: _line(one) for one in tasks if one["id"] not in lines}
    return "\n".join(list(lines.values())[:limit]) or "Nothing found."


async def _remember(desk: _Desk, given: dict[str, Any]) -> str:
    text, why = given["text"], given.get("why")
    if given.get("fix"):
        found = await desk.do("error_add", text=text, fix=given["fix"], cause=why)
    elif given.get("choice"):
        found = await desk.do(
            "decide",
            question=text,
            choice=given["choice"],
            why=why,
            rejected=given.get("rejected"),
        )
    else:
        found = await desk.do("remember", text=f"{text}\n{why}" if why else text)
    return f"Kept for all: {_said(found)}"


_DO: Final[dict[str, Callable[[_Desk, dict[str, Any]], Awaitable[str]]]] = {
    "prime": _prime,
    "ready": _ready,
    "show": _show,
    "create": _create,
    "update": _update,
    "finish": _finish,
    "search": _search,
    "remember": _remember,
}


# -- texts --------------------------------------------------------------------------------------


def _line(one: dict[str, Any]) -> str:
    """A Worknode on one line."""
    priority = "" if one["priority"] is None else f" P{one['priority']}"
    held = one.get("claim") or {}
    by = (
        f" by {' '.join(held['name'].split())}"
        if held.get("lease") == "held" and not held["won"]
        else ""
    )
    title = " ".join(one["title"].split())
    return f"{one['short']} {title} [{one['status'] or one['kind']}{by}]{priority}"


def _whole(one: dict[str, Any]) -> str:
    """A Worknode with all that is written in it."""
    lines = [_line(one), f"path: {one['path']}"]
    if one.get("why") and not (one["claim"] or {}).get("won"):
        lines.append(f"not ready: {one['why']}")
    for name, value in one["fields"].items():
        if name == "comments":
            lines += [f"note of {each['author']}: {each['text']}" for each in value]
        elif name not in {"title", "status", "priority"}:
            shown = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
            lines.append(f"{name}: {shown}")
    if one.get("failure") and not one["result"]:
        lines.append(f"failed before: {one['failure']}")
    lines += [f"escalated: {alert['title']}" for alert in one.get("escalations", ())]
    if one.get("result"):
        lines.append(f"result: {one['result']['text'] or one['result']['document']}")
    return "\n".join(lines)


def _said(one: dict[str, Any]) -> str:
    """What is remembered, on one line."""
    names = ("choice", "rationale", "fix", "root_cause", "body")
    said = (f"| {name}: {' '.join(one[name].split())[:500]}" for name in names if one.get(name))
    parts = [one["short"], " ".join(one["title"].split()), *said]
    return " ".join(parts)
