"""How every door does an operation of the table: check, settle, call."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Any

from attrs import evolve

from capability.errors import CapabilityError
from mesh.core.errors import DamagedRecord, MeshError
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.envelope import as_mesh_error, failure, status_of
from mesh.operations.spec import Handler, Operation
from mesh.operations.specs import OPERATIONS
from mesh.operations.token_scope import scoped_arguments
from mesh.worknode.redaction import redacted

__all__ = ["OPERATIONS", "handler_of", "perform"]


def handler_of(operation: Operation) -> Handler:
    """The function behind a row, loaded if need be."""
    return _named(operation.handler) if isinstance(operation.handler, str) else operation.handler


@cache
def _named(handler: str) -> Handler:
    module, _, name = handler.partition(":")
    found: Handler = getattr(import_module(module), name)
    return found


async def perform(context: Context, operation: Operation, given: object) -> Any:
    """
    Check what was *given* and do it.

    Returns:
        A JSON value. Where several were given of what an operation takes one by one, a list with
        the answer for each; one that was refused has its `error` there, and the others are done.

    Raises:
        MeshError: What was wrong; for UsageError nothing was done.
    """
    arguments = scoped_arguments(context, operation, check(operation.arguments, given))
    node, emit = context.node, context.emit
    context = evolve(
        context,
        emit=lambda item: emit(redacted(node.replica, item)),
        operation=operation.name,
        outer_operation=context.operation,
        is_short=arguments.pop("answer") == "short",
        session=arguments.pop("session") or "",
        process=arguments.pop("process", None) or "",
        is_person=arguments.pop("person", False),
    )
    several = next((each.name for each in operation.arguments if each.is_several), "")
    if not isinstance(arguments.get(several), tuple):
        return await _perform_one(context, operation, arguments)
    found = []
    for one in arguments[several]:
        try:
            found.append(await _perform_one(context, operation, {**arguments, several: one}))
        except (MeshError, CapabilityError) as error:
            told = as_mesh_error(error)
            refused = {"error": failure(told)["error"], "status": status_of(told)}
            found.append({several: one, **refused})
    return found


async def _perform_one(context: Context, operation: Operation, arguments: dict[str, Any]) -> Any:
    if operation.effect == "read":
        # What is folded and not on disk may be gone in a moment, and nobody shall act on it.
        await context.node.settled()
    try:
        result = await handler_of(operation)(context, arguments)
    except DamagedRecord as error:
        context.node.distrust(error)
        raise
    return redacted(context.node.replica, result)
