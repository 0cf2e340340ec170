"""Calls of every operation that writes, aimed at the items of a scene."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from functools import cache
from itertools import starmap
from typing import Any

from mesh.api.mcp.protocol import TOOLS
from mesh.features.imports.items import Item, pack
from mesh.operations.spec import Operation
from mesh.operations.specs import OPERATIONS
from tests.mesh.api.generated_calls import (
    ELSEWHERE,
    TARGET,
    Call,
    calls_of_operation,
    tool_calls,
)
from tests.mesh.features.access.effects import LIST, Scene, step

#: The operations on the node itself that write no task or project, or only forget old ones.
#: `mcp` is tried through its tools.
NOT_TRIED = {
    *("network", "status", "peers", "forget", "sync", "backup", "upgrade", "leave", "handover"),
    *("down", "approve", "prune", "stats", "health", "index_check", "watch", "file_get", "mcp"),
    *("spawn", "register", "logs", "stop", "restart", "worker_recall", "loop_recall"),
    *("ui", "token_create", "token_list", "token_revoke"),
}
_ONE_TOKEN = [["", {"output_tokens": 1}]]
#: Values that are accepted where the generated ones are not.
_VALUES = {
    "text": "yes", "value": '"yes"', "rate": "9/1m", "runs": 9, "until": "now", "era": "0",
    "key": "call",
}  # fmt: skip


def tried_operations() -> Iterator[Operation]:
    for operation in OPERATIONS.values():
        claims = any(argument.name == "claim" for argument in operation.arguments)
        if claims or (operation.effect != "read" and operation.name not in NOT_TRIED):
            yield operation


def calls_at(scene: Scene, *, only_tools: bool) -> list[tuple[Call, str]]:
    """
    Return a scene's calls, which have placeholders, each with its target.

    Scenes of one effect have the same calls in the same order.
    """
    calls = [*_tool_calls(), *_tool_changes(scene)]
    if not only_tools:
        calls += [*operation_calls(), *_operation_changes(scene)]
    aimed = [(call, it) for it in (scene.task, scene.other or scene.project) for call in calls]
    return aimed if only_tools else [*aimed, *((it, scene.task) for it in _whole_documents(scene))]


@cache
def operation_calls() -> list[Call]:
    return [call for operation in tried_operations() for call in _calls_of(operation)]


def _calls_of(operation: Operation) -> Iterator[Call]:
    names = {argument.name for argument in operation.arguments if argument.type != "pairs"}
    values = {name: value for name, value in _VALUES.items() if name in names}
    if operation.is_long_poll and "seconds" in names:
        values["seconds"] = 0
    variants = [call.args | values for call in calls_of_operation(operation)]
    if operation.name in {"update", "edit"}:
        # A project cannot move below itself, which would spoil every call at it.
        variants = [{**args, "under": None, "type": None} for args in variants]
    variants += [variants[0] | {name: ELSEWHERE} for name in sorted(names & {"under", "on"})]
    return (Call(operation.name, args) for args in variants)


@cache
def _field_arguments() -> list[tuple[Call, str]]:
    """Return each argument that takes fields, with a plain call of its operation."""
    return [
        (next(_calls_of(operation)), argument.name)
        for operation in tried_operations()
        for argument in operation.arguments
        if argument.type == "pairs"
    ]


def _operation_changes(scene: Scene) -> Iterator[Call]:
    for call, name in _field_arguments():
        yield from (Call(call.name, call.args | {name: change}) for change in scene.changes)


@cache
def _tool_calls() -> list[Call]:
    return [*starmap(_mcp, tool_calls()), *_tools_with("string", "yes")]


def _tool_changes(scene: Scene) -> Iterator[Call]:
    return (call for change in scene.changes for call in _tools_with("object", change))


def _tools_with(json_type: str, value: object) -> Iterator[Call]:
    for name, tool in TOOLS.items():
        base = dict.fromkeys({"id", *tool.required} & set(tool.arguments), TARGET)
        for key, schema in tool.arguments.items():
            if schema["type"] == json_type and not tool.is_read:
                yield _mcp(name, base | {key: value})


def _mcp(tool: str, arguments: dict[str, Any]) -> Call:
    params = {"name": tool, "arguments": arguments}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    return Call("mcp", {"message": json.dumps(message)})


def _whole_documents(scene: Scene) -> Iterator[Call]:
    """Yield the calls whose changes are inside a document: imports, plans and reports."""
    for change in [{}, *scene.changes]:
        for key, kind in (("project", "project"), ("task", "task")):
            yield _import(scene, key, kind, change)
        yield Call("batch", {"plan": json.dumps([{"title": "new", **change}]), "under": scene.task})
        yield Call("create", {"title": "task", "under": scene.folder, "key": "task", "set": change})
    yield Call("create", {"title": "task", "under": scene.folder, "key": "task", "input": "3000"})
    # An estimate for less than the cost that was reported.
    usage = {"node": scene.task, "attempt": 1, "output_tokens": 1}
    yield Call("usage_record", {**usage, "cost": 0.01, "priced_tokens": 10**9})
    yield Call("loop_report", {"runs": [[scene.task, {"attempt": 1, "spent": _ONE_TOKEN}]]})
    for attempt in (1, 2):
        report = {"attempt": attempt, "step": step("first", "3000")}
        yield Call("loop_report", {"runs": [[scene.task, report]]})


def _import(scene: Scene, key: str, kind: str, change: dict[str, Any]) -> Call:
    fields = dict(change)
    comments = [fields.pop("comments")] if "comments" in fields else []
    item = Item(key, key, kind, fields=fields, comments=comments)
    content = base64.b64encode(pack([item])).decode()
    return Call("import_items", {"content": content, "name": LIST, "under": scene.home})
