"""Calls generated from the operation registry and the MCP tools, and the interfaces for them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

import trio

from cli.app import App
from cli.parsing import fast_path
from mesh.api.mcp.protocol import TOOLS
from mesh.api.sdk.session import Session
from mesh.api.socket import client
from mesh.core.errors import MeshError
from mesh.operations.envelope import STATUS
from mesh.operations.spec import Argument, Operation
from mesh.operations.specs import OPERATIONS
from tests.mesh.api.http.sites import Site

#: Placeholders for the item under test, its parent, and a project that has no rules.
TARGET, PARENT, ELSEWHERE = "<target>", "<parent>", "<elsewhere>"
GATE, PROGRAM = "tests", "/bin/true"
#: Field changes that would complete, free or redirect a target if no rule stopped them.
CHANGES: tuple[dict[str, Any], ...] = (
    {"status": "completed"},
    {"status": "pending"},
    {"status": "disabled"},
    {"labels": "code"},
    {"labels": "other"},
    {"condition": "priority = 4"},
    {"program": {"command": [PROGRAM, "changed"]}},
)
#: Values for text arguments, by name. Any other required text gets the target's id.
_TEXTS = {
    "name": GATE,
    "type": "event",
    "when": "priority = 4",
    "spawn": PROGRAM,
    "run": PROGRAM,
    "to": "all",
    "field": "status",
    "level": "eventual",
    "override": "because",
    "reject": "because",
    "kind": "trigger",
    "status": "completed",
    "content": json.dumps({"id": TARGET, "title": "imported", "status": "closed"}),
}
_ITEM_METAVARS = {"NODE", "WORKNODE", "TASK", "ITEM", "TRIGGER"}
#: Optional texts that are tried one at a time. All others in `_TEXTS` are always sent.
_ALTERNATIVES = {"override", "reject", "kind", "status"}


class Call(NamedTuple):
    """An operation, an MCP tool, or a REST method and path, with its arguments."""

    name: str
    args: dict[str, Any]

    def with_ids(self, ids: dict[str, str]) -> Call:
        """Return a copy of the call with ids in place of the placeholders."""
        text = json.dumps(self)
        for placeholder, worknode_id in ids.items():
            text = text.replace(placeholder, worknode_id)
        return Call(*json.loads(text))


def operation_calls() -> Iterator[Call]:
    """Yield the calls of every operation that writes."""
    for operation in OPERATIONS.values():
        if operation.effect == "write" or any(
            argument.name == "claim" for argument in operation.arguments
        ):
            yield from calls_of_operation(operation)


def calls_of_operation(operation: Operation) -> Iterator[Call]:
    """Yield a plain call, and one with each flag, field change and alternative option."""
    base = _base_arguments(operation)
    yield Call(operation.name, base)
    for argument in operation.arguments:
        for variant in _variants(argument):
            yield Call(operation.name, base | variant)


def _base_arguments(operation: Operation) -> dict[str, Any]:
    args: dict[str, Any] = {}
    for argument in operation.arguments:
        is_worknode = argument.name in (operation.subtree or ()) or bool(
            {argument.place, argument.value} & _ITEM_METAVARS
        )
        value: Any
        if argument.choices:
            value = argument.choices[0] if argument.required else None
            value = (
                _TEXTS[argument.name] if _TEXTS.get(argument.name) in argument.choices else value
            )
        elif argument.type in {"int", "number"}:
            value = (argument.least or 1) if argument.required else None
        elif is_worknode and argument.name in {"under", "on"}:
            value = ELSEWHERE if argument.required else PARENT
        elif argument.name in _TEXTS.keys() - _ALTERNATIVES:
            value = _TEXTS[argument.name]
        else:
            value = TARGET if argument.required or argument.place else None
        if value is not None and argument.type != "pairs":
            args[argument.name] = [value] if argument.type == "texts" else value
    return args


def _variants(argument: Argument) -> Iterator[dict[str, Any]]:
    if argument.type == "flag":
        yield {argument.name: True}
    elif argument.name == "kind":
        yield {"kind": "trigger", "set": {"type": "event", **CHANGES[-1]}}
    elif argument.name in _ALTERNATIVES:
        yield {argument.name: _TEXTS[argument.name]}
    elif argument.name == "set":
        yield from ({"set": change} for change in CHANGES)
    elif argument.type == "pairs":
        yield {argument.name: {"labels": "code"}}


def tool_calls() -> Iterator[Call]:
    """Yield every MCP tool that writes, with each choice, flag and field change."""
    for name, tool in TOOLS.items():
        if not tool.is_read:
            base = dict.fromkeys({"id", *tool.required} & set(tool.arguments), TARGET)
            yield Call(name, base)
            for key, schema in tool.arguments.items():
                by_type = {"boolean": (True,), "object": CHANGES}.get(schema["type"], ())
                yield from (
                    Call(name, base | {key: value}) for value in schema.get("enum", by_type)
                )


def rest_calls() -> Iterator[Call]:
    """Yield the REST requests that write."""
    for method in ("PUT", "PATCH"):
        for change in (*CHANGES, {"parent_id": ELSEWHERE}):
            yield Call(f"{method} /api/tasks/{TARGET}", change)
    yield Call(f"DELETE /api/tasks/{TARGET}", {})
    yield Call(f"POST /api/tasks/{TARGET}/complete", {})
    yield Call("POST /api/tasks", {"name": "new", "parent_id": PARENT})
    yield Call("POST /api/events", {"type": "custom", "about": TARGET})


class Interfaces(NamedTuple):
    """The interfaces of one running node. Each method sends a call and returns an HTTP status."""

    site: Site
    session: Session

    async def http(self, call: Call) -> int:
        return (await self.site.ask("POST", f"/v1/op/{call.name}", call.args)).status

    async def rest(self, call: Call) -> int:
        method, path = call.name.split()
        return (await self.site.ask(method, path, call.args)).status

    async def mcp_http(self, call: Call) -> int:
        response = await self.site.ask("POST", "/mcp", _message(call))
        return (
            _tool_status(json.loads(response.body)) if response.status == 200 else response.status
        )

    async def mcp_stdio(self, call: Call) -> int:
        response = await self.session.ask("mcp", message=json.dumps(_message(call)))
        return _tool_status(response["reply"])

    async def sdk(self, call: Call) -> int:
        try:
            await self.session.ask(call.name, **call.args)
        except MeshError as error:
            return STATUS[error.exit_code]
        return 200

    async def cli(self, call: Call) -> int:
        """Parse a command line and send it with the CLI's client (custom commands: unparsed)."""
        parsed = fast_path.parse(App(), list(_argv(call)))
        args = {**(call.args if parsed is None else parsed[1]), "session": "caller"}
        path = self.site.node.home.find_socket()
        try:
            await trio.to_thread.run_sync(partial(client.call, path, call.name, args, warn=len))
        except MeshError as error:
            return STATUS[error.exit_code]
        return 200


def _argv(call: Call) -> Iterator[str]:
    operation = OPERATIONS[call.name]
    yield from operation.words
    for argument in operation.arguments:
        value = call.args.get(argument.name)
        if isinstance(value, dict):
            value = [f"{name}={item}" for name, item in value.items()]
        for item in value if isinstance(value, list) else [] if value is None else [value]:
            yield from [] if argument.place else argument.options[-1:]
            yield from [] if argument.type == "flag" else [str(item)]


def _message(call: Call) -> dict[str, Any]:
    params = {"name": call.name, "arguments": call.args}
    return {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}


def _tool_status(reply: dict[str, Any]) -> int:
    if not reply["result"]["isError"]:
        return 200
    return 500 if "node.log" in reply["result"]["content"][0]["text"] else 400
