"""Execution of an operation, shared by every interface: validate it and call its handler."""

from __future__ import annotations

from functools import cache, partial
from importlib import import_module
from typing import Any

from attrs import evolve

from capability.errors import CapabilityError
from mesh.core.errors import DamagedRecord, MeshError, NotFound, UsageError
from mesh.operations import provisional
from mesh.operations.access_log import log_access
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.empty_limits import require_limits
from mesh.operations.envelope import as_mesh_error, failure, status_of
from mesh.operations.spec import Handler, Operation
from mesh.operations.specs import OPERATIONS
from mesh.operations.token_scope import scoped_arguments
from mesh.storage.index_file import IndexReset
from mesh.worknode.items.resolve import resolve
from mesh.worknode.resumption.parts import address_of, current_part
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import id_text

__all__ = ["OPERATIONS", "handler_of", "perform"]


def handler_of(operation: Operation) -> Handler:
    """Return an operation's handler, importing it if necessary."""
    return (
        _import_handler(operation.handler)
        if isinstance(operation.handler, str)
        else operation.handler
    )


@cache
def _import_handler(handler: str) -> Handler:
    module, _, name = handler.partition(":")
    function: Handler = getattr(import_module(module), name)
    return function


async def perform(
    context: Context, operation: Operation, args: object, *, is_unread: bool = False
) -> Any:
    """
    Validate *args* and run the operation. With *is_unread*, the caller ignores the result.

    Returns:
        A JSON value. If an `is_multiple` argument has a list of values, a list with one result
            each. A value that failed has its `error` there, and does not stop the others.

    Raises:
        MeshError: The operation failed. After a UsageError, nothing was done.
    """
    require_limits(operation, args)
    arguments = scoped_arguments(context, operation, check(operation.arguments, args))
    node = context.node
    emit = context.emit
    context = evolve(
        context,
        emit=lambda item: emit(redacted(node.replica, item)),
        operation=operation.name,
        outer_operation=context.operation,
        is_unread=is_unread,
        is_short=arguments.pop("answer") == "short",
        session=arguments.pop("session") or "",
        process=arguments.pop("process", None) or "",
        is_person=arguments.pop("person", False),
        is_from_run=arguments.get("from_run", False),
    )
    log_access(context, operation.name, arguments)
    several = next((argument.name for argument in operation.arguments if argument.is_multiple), "")
    if not isinstance(arguments.get(several), tuple):
        return await _perform_one(context, operation, arguments)
    results = []
    for value in arguments[several]:
        try:
            results.append(await _perform_one(context, operation, {**arguments, several: value}))
        except (MeshError, CapabilityError) as error:
            converted = as_mesh_error(error)
            refused = {"error": failure(converted)["error"], "status": status_of(converted)}
            results.append({several: value, **refused})
    return results


async def _handle(context: Context, operation: Operation, arguments: dict[str, Any]) -> Any:
    if not operation.is_repeatable(arguments):
        return await handler_of(operation)(context, arguments)
    read = partial(_read, context, operation, arguments)
    if operation.is_long_poll or context.outer_operation:
        return await read()
    return await provisional.exactly(context, read, only_reads=True)


async def _read(context: Context, operation: Operation, arguments: dict[str, Any]) -> Any:
    """Call the handler of a read. Repeat it if the search index or the state was replaced."""
    pruning = context.node.prunings.own
    try:
        return await handler_of(operation)(context, arguments)
    except IndexReset:
        pass
    except Exception:
        # Items and local numbers that it had collected may be gone, which can raise anything.
        is_repeatable = not (operation.is_long_poll or operation.is_stream)
        if context.node.prunings.own == pruning or not is_repeatable:
            raise
        await context.node.settled()
    return await handler_of(operation)(context, arguments)


def _redirected(
    context: Context, operation: Operation, arguments: dict[str, Any]
) -> dict[str, Any]:
    """Return the *arguments* with the address or the part that `after_restart` asks for."""
    if operation.after_restart == "named" or not arguments["node"]:
        return arguments
    replica = context.node.replica
    try:
        named = resolve(replica, arguments["node"])
    except NotFound, UsageError:
        # Leave the error to the handler, which may refuse another argument first, or have a better
        # hint.
        return arguments
    choose = current_part if operation.after_restart == "part" else address_of
    chosen = choose(replica.store, named)
    return arguments if chosen == named else {**arguments, "node": id_text(chosen)}


async def _perform_one(context: Context, operation: Operation, arguments: dict[str, Any]) -> Any:
    if operation.effect == "read":
        # State that is applied but not yet durable could still be lost, so do not reveal it.
        await context.node.settled()
    try:
        result = await _handle(context, operation, _redirected(context, operation, arguments))
    except DamagedRecord as error:
        context.node.distrust(error)
        raise
    return redacted(context.node.replica, result)
