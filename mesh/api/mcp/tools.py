"""
The eight MCP tools, each of which combines operations into one complete job.

Results are concise text, with short ids next to titles. An error that the model can fix is returned
as the tool's result, with its hint rephrased in terms of these tools.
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
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.ready import offered
from mesh.operations.args import McpArgs
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.envelope import as_mesh_error
from mesh.worknode.items.resolve import resolve
from mesh.worknode.syntax.error_fingerprint import SAME

#: The maximum length of a result. Agents truncate at about 25,000 tokens.
RESULT_CHARACTERS_MAX: Final = 40_000
#: Rewrites of CLI hints in terms of the tools.
_HINT_REWRITES: Final = (
    (re.compile(r"^[\w ]+: mesh ready( --claim)?$"), "`ready` finds other work"),
    (re.compile(r"^[\w ]+: mesh ready --explain$"), "`show` lists what it waits for"),
    (re.compile(r"^[\w ]+: mesh agents$"), "`prime` lists your claims"),
    (re.compile(r"`?mesh done`?"), "`finish`"),
    (re.compile(r"`?mesh list`?"), "`search`"),
)


class McpResult(TypedDict):
    """The JSON-RPC response; None for a notification."""

    reply: dict[str, object] | None


async def mcp(context: Context, args: McpArgs) -> McpResult:
    """Handle one MCP JSON-RPC message, and return its `reply`, which is None for a notification."""
    try:
        message = json.loads(args["message"])
    except ValueError, RecursionError:
        message = None
    result = read(message)
    if not isinstance(result, Call):
        return {"reply": result}
    try:
        _check(result)
        text = await _TOOL_HANDLERS[result.tool](_Client(context, args), result.arguments)
    except Exception as error:  # noqa: BLE001 - the model must see the error to fix it
        failure = as_mesh_error(error)
        hint = failure.hint
        for pattern, replacement in _HINT_REWRITES:
            hint = pattern.sub(replacement, hint)
        text = f"{failure.message}; {hint}" if hint else failure.message
        return {"reply": answer(result, text, is_error=True)}
    if len(text) > RESULT_CHARACTERS_MAX:
        text = f"{text[:RESULT_CHARACTERS_MAX]}\n… truncated: ask for less, or `show` one id"
    text += "".join(f"\nWarning: {warning}" for warning in context.warnings)
    return {"reply": answer(result, text)}


def _check(call: Call) -> None:
    tool = TOOLS[call.tool]
    for name in call.arguments:
        if name not in tool.arguments:
            names = ", ".join(tool.arguments) or "none"
            raise UsageError(
                f"the tool {call.tool} has no argument {name!r:.60}", hint=f"it takes {names}"
            )
    for name in tool.required:
        if name not in call.arguments:
            raise UsageError(
                f"the argument {name} is missing", hint=f"pass it to the tool {call.tool}"
            )


class _Client:
    """Runs API operations for the MCP tools, with the identity of the calling agent."""

    def __init__(self, context: Context, args: McpArgs) -> None:
        self._context = context
        # `perform` reads the caller's identity from the arguments of each call.
        self._common = {
            "session": context.session,
            "process": context.process,
            "branch": args["branch"],
            "folder": args["folder"],
        }

    async def do(self, name: str, **params: Any) -> Any:
        """Run the API operation *name* as the calling agent, omitting arguments that are None."""
        accepted = {argument.name for argument in OPERATIONS[name].arguments} | {"session"}
        common = {key: value for key, value in self._common.items() if key in accepted}
        merged = {**common, **params}
        arguments = {key: value for key, value in merged.items() if value is not None}
        return await perform(self._context, OPERATIONS[name], arguments)

    async def offered(self, under: str | None, after: str | None, limit: int) -> list[Any]:
        """Return up to *limit* tasks that are ready to claim, continuing after the task *after*."""
        context = self._context
        await context.node.settled()
        nodes = offered(context, TaskFilter(under=under))
        if after:
            last = resolve(context.node.replica, after)
            if last not in nodes:  # Consumes the iterator up to and including `last`.
                raise UsageError(
                    f"cannot continue the list after the task {after!r:.60}: it is no longer ready",
                    hint="start again without `after`",
                )
        return [context.view(task_id) for task_id in islice(nodes, limit)]


# -- the tools ----------------------------------------------------------------------------------


async def _prime(client: _Client, _: dict[str, Any]) -> str:
    return text_of(await client.do("prime"), commands="")


async def _ready(client: _Client, params: dict[str, Any]) -> str:
    if params.get("id"):
        return _details(await client.do("claim", node=params["id"]))
    if params.get("claim"):
        task = await client.do("ready", claim=True, under=params.get("under"))
        return "Nothing is ready." if task is None else _details(task)
    limit = params.get("limit", 10)
    result = await client.offered(params.get("under"), params.get("after"), limit + 1)
    lines = [_line(item) for item in result[:limit]]
    if len(result) > limit:
        lines.append(f"More results: after={result[limit - 1]['short']}")
    return "\n".join(lines) or "Nothing is ready."


async def _show(client: _Client, params: dict[str, Any]) -> str:
    result = await client.do("show", node=params["id"])
    return _line(result) if params.get("detail") == "short" else _details(result)


async def _create(client: _Client, params: dict[str, Any]) -> str:
    fields = [["description", params["description"]]] if params.get("description") else []
    priority = params.get("priority")
    created = await client.do(
        "create",
        title=params["title"],
        under=params.get("under"),
        priority=None if priority is None else str(priority),
        set=fields,
        after=params.get("after"),
    )
    return f"Created {_line(created)}"


async def _update(client: _Client, params: dict[str, Any]) -> str:
    node = params["id"]
    result = None
    changed = [[name, value] for name, value in (params.get("fields") or {}).items()]
    after = [["depends_on", other] for other in params.get("after") or ()]
    if params.get("answer") is not None:
        result = await client.do("answer", node=node, text=params["answer"])
    if params.get("progress") is not None:
        result = await client.do(
            "progress", node=node, percent=params["progress"], note=params.get("note")
        )
    elif params.get("note"):
        after.append(["comments", params["note"]])
    is_telling = params.get("tell") is not None or params.get("now")
    if changed or after or not (result or is_telling):
        result = await client.do("update", node=node, set=changed, add=after)
    lines = [f"Updated {_line(result)}"] if result else []
    if is_telling:
        task = await client.do("show", node=node)
        text = params.get("tell") or ""
        is_now = params.get("now")
        told = await client.do("tell", to=task["id"], text=text, now=is_now)
        lines.append(f"Told {task['short']}: {told['outlook'] or 'sent'}")
    return "\n".join(lines)


async def _finish(client: _Client, params: dict[str, Any]) -> str:
    node = params["id"]
    text = params.get("text")
    outcome = params["outcome"]
    match outcome:
        case "done":
            result = await client.do("done", node=node, result=text)
        case "failed":
            result = await client.do("fail", node=node, reason=text)
        case "released":
            result = await client.do("release", node=node, note=text)
        case "postponed":
            result = await client.do(
                "release", node=node, note=text, later=params.get("until", "1h")
            )
        case "asked":
            result = await client.do("ask", node=node, text=text)
        case _:
            raise UsageError(
                f"{outcome!r:.60} is not a valid outcome for the tool `finish`",
                hint="use done, failed, released, postponed or asked",
            )
    is_delivered = result.get("stage") in {"review", "landing"}
    summary = f"delivered, now in {result['stage']}" if is_delivered else outcome
    lines = [f"{summary.capitalize()}: {_line(result)}"]
    lines += [f"Known fix: {error['fix']}" for error in result.get("known", ())]
    if params.get("next"):
        lines.append("Next: " + await _ready(client, {"claim": True}))
    return "\n".join(lines)


async def _search(client: _Client, params: dict[str, Any]) -> str:
    text = params["text"]
    limit = params.get("limit", 10)
    errors = await client.do("error_find", text=text, limit=limit)
    if errors and errors[0]["likeness"] >= SAME:
        return "\n".join(map(_memory_line, errors))
    records = await client.do("recall", text=text, limit=limit)
    tasks = await client.do("search", text=text, limit=limit)
    lines = {item["id"]: _memory_line(item) for item in [*errors, *records]}
    lines |= {item["id"]: _line(item) for item in tasks if item["id"] not in lines}
    return "\n".join(list(lines.values())[:limit]) or "Nothing found."


async def _remember(client: _Client, params: dict[str, Any]) -> str:
    text = params["text"]
    why = params.get("why")
    if params.get("fix"):
        result = await client.do("error_add", text=text, fix=params["fix"], cause=why)
    elif params.get("choice"):
        result = await client.do(
            "decide",
            question=text,
            choice=params["choice"],
            why=why,
            rejected=params.get("rejected"),
        )
    else:
        result = await client.do("remember", text=f"{text}\n{why}" if why else text)
    return f"Recorded {_memory_line(result)}"


_TOOL_HANDLERS: Final[dict[str, Callable[[_Client, dict[str, Any]], Awaitable[str]]]] = {
    "prime": _prime,
    "ready": _ready,
    "show": _show,
    "create": _create,
    "update": _update,
    "finish": _finish,
    "search": _search,
    "remember": _remember,
}


# -- formatting ---------------------------------------------------------------------------------


def _line(item: dict[str, Any]) -> str:
    """Format a task or other item on one line: id, title, status, claimant and priority."""
    priority = "" if item["priority"] is None else f" P{item['priority']}"
    claim = item.get("claim") or {}
    by = (
        f" by {' '.join(claim['name'].split())}"
        if claim.get("lease") == "held" and not claim["won"]
        else ""
    )
    title = " ".join(item["title"].split())
    return f"{item['short']} {title} [{item['status'] or item['kind']}{by}]{priority}"


def _details(item: dict[str, Any]) -> str:
    """Format a task or other item as text, with all its fields."""
    lines = [_line(item), f"path: {item['path']}"]
    if item.get("why") and not (item["claim"] or {}).get("won"):
        lines.append(f"not ready: {item['why']}")
    for name, value in item["fields"].items():
        if name == "comments":
            lines += [f"comment by {comment['author']}: {comment['text']}" for comment in value]
        elif name not in {"title", "status", "priority"}:
            text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
            lines.append(f"{name}: {text}")
    if "input_preview" in item:
        lines.append(f"input: {item['input_preview']}")
    if item.get("failure") and not item["result"]:
        lines.append(f"failed before: {item['failure']}")
    lines += [f"escalated: {alert['title']}" for alert in item.get("escalations", ())]
    for one in item.get("corrections", ()):
        what = one["text"] or ", ".join(one["fields"])
        lines.append(f"{one['kind']} by {one['by']} ({one['state']}): {what}")
    if item.get("result"):
        lines.append(f"result: {item['result']['text'] or item['result']['document']}")
    return "\n".join(lines)


def _memory_line(item: dict[str, Any]) -> str:
    """Format a record of the agents' shared memory (a decision, error or note) on one line."""
    names = ("choice", "rationale", "fix", "root_cause", "body")
    details = (
        f"| {name}: {' '.join(item[name].split())[:500]}" for name in names if item.get(name)
    )
    parts = [item["short"], " ".join(item["title"].split()), *details]
    return " ".join(parts)
